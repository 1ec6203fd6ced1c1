//! The metrics of situations that last until a user acts, and that no other metric shows.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use windlass_decide::{
    agents::report_facts::ReportFacts,
    rollouts::{RolloutView, step_coverage::unordered_sets},
    settings::quotas::StoredContent,
    status::{
        ComputedConditions as _, Findings,
        blockers::{self, Owners, SetBlockers},
    },
};
use windlass_formats::time::Millis;
use windlass_hub_core::State;
use windlass_metrics::Exposition;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
    status::blocker::{Blocker, Reason},
};

use crate::fields::ApplicationFields;

/// The numbers of Applications by project.
#[derive(Debug, Default)]
pub(crate) struct Counts<'a> {
    pub(crate) conditions: BTreeMap<(&'a str, String), u64>,
    pub(crate) blockers: BTreeMap<(&'a str, Reason), u64>,
}

/// Counts the conditions and blockers. `compute` returns the computed ones of one Application.
///
/// A change of those raises the resource version. An Application without any is therefore skipped until that has happened
/// or is due.
pub(crate) fn count<'a>(
    state: &'a State,
    content: &dyn StoredContent,
    mut compute: impl FnMut(&NamespacedName, &str) -> Findings,
) -> Counts<'a> {
    let (reported, sets) = (reports(state, content), SetBlockers::default());
    let (owners, mut counts) = (Owners::new(state, content, &sets), Counts::default());
    let unannounced = state.unannounced_applications();
    for (key, record) in state.objects(Kind::Application, None) {
        let Some(fields) = ApplicationFields::of(record) else { continue };
        let is_announced = unannounced.as_ref().is_some_and(|names| !names.contains(&key.name));
        // A restore holds all Applications at once, and the state of a deletion depends on the time.
        let is_settled = is_announced && !record.deleting && !state.is_withheld(&key.name);
        let is_skipped = is_settled && fields.is_unconditional(record);
        let mut found = if is_skipped { Findings::default() } else { compute(&key.name, &record.uid) };
        if is_settled && found.conditions.is_empty() {
            fields.mark_unconditional(record);
        }
        let of_agent = Some(&reported).filter(|all| !all.is_empty());
        let of_agent = of_agent.and_then(|all| all.get(&detail_of(state, &key.name, &record.uid)?));
        let mut kinds: BTreeSet<String> = found.conditions.into_iter().map(|condition| condition.kind).collect();
        kinds.extend(fields.conditions(record).iter().map(|it| blockers::shown_condition_type(record, it).to_owned()));
        kinds.extend(of_agent.iter().flat_map(|facts| &facts.conditions).map(|kind| (*kind).to_owned()));
        for kind in kinds {
            *counts.conditions.entry((&*fields.project, kind)).or_default() += 1;
        }
        if !fields.conditions(record).is_empty() {
            found.blockers.extend(blockers::stored(&record.value()));
        }
        let of_agent = of_agent.iter().flat_map(|facts| &facts.reasons).map(|reason| Blocker::of(*reason)).collect();
        let all = blockers::collect(&owners, (key, record), found.blockers, of_agent);
        for reason in all.iter().map(|blocker| blocker.reason).collect::<BTreeSet<_>>() {
            *counts.blockers.entry((&*fields.project, reason)).or_default() += 1;
        }
    }
    counts
}

/// Writes the number of Applications with each type of condition and each reason of a blocker.
pub(crate) fn write_conditions(
    out: &mut Exposition<'_>,
    state: &State,
    content: &dyn StoredContent,
    now: Millis,
) -> fmt::Result {
    let counts = count(state, content, |name, uid| state.status_inputs(name, uid).findings(now));
    let mut samples = out.gauges("windlass_application_conditions", "The number of Applications with a condition.")?;
    for ((project, kind), count) in counts.conditions {
        samples.add(&[("project", project), ("type", kind.as_str())], count)?;
    }
    let mut samples = out.gauges("windlass_application_blockers", "The number of Applications with a blocker.")?;
    for ((project, reason), count) in counts.blockers {
        samples.add(&[("project", project), ("reason", reason.as_str())], count)?;
    }
    Ok(())
}

/// Returns the facts of the Applications' detailed status reports, for the reports that have any.
pub(crate) fn reports(state: &State, content: &dyn StoredContent) -> BTreeMap<Digest, Arc<ReportFacts>> {
    let applications = state.objects(Kind::Application, None);
    content.reports(&applications.filter_map(|(key, record)| detail_of(state, &key.name, &record.uid)).collect())
}

/// Returns the digest of the agent's detailed status report on an Application.
fn detail_of(state: &State, application: &NamespacedName, uid: &str) -> Option<Digest> {
    let assignment = state.assignment(application).filter(|assignment| assignment.uid == uid)?;
    assignment.receipt.as_ref()?.detail.filter(|_| !state.has_details_of_replaced_agent(application))
}

pub(crate) fn write(out: &mut Exposition<'_>, state: &State) -> fmt::Result {
    let help = "An ApplicationSet with the condition RolloutOrderWarning.";
    let mut samples = out.gauges("windlass_appset_order_warning", help)?;
    for set in unordered_sets(state) {
        samples.add(&[("namespace", set.namespace.as_str()), ("name", set.name.as_str())], true)?;
    }
    let help = "The number of Applications whose rollback has missed its deadline.";
    let mut samples = out.gauges("windlass_rollout_stuck_rollbacks", help)?;
    for (key, _) in state.objects(Kind::Rollout, None) {
        let stuck = RolloutView::find(state, &key.name).map_or(0, |view| view.stuck_rollbacks());
        if stuck > 0 {
            samples.add(&[("namespace", key.name.namespace.as_str()), ("name", key.name.name.as_str())], stuck)?;
        }
    }
    let (mut held, mut samples) =
        (0_usize, out.gauges("windlass_application_deleting", "An Application that is being deleted.")?);
    for (key, record) in state.objects(Kind::Application, None) {
        held += usize::from(state.application_hold(&key.name).is_some());
        if record.deleting {
            samples.add(&[("namespace", key.name.namespace.as_str()), ("name", key.name.name.as_str())], true)?;
        }
    }
    out.gauge(
        "windlass_applications_held",
        "The number of Applications that wait for a review after a recovery.",
        held,
    )?;
    let help = "The number of agents that wait for an approval to join.";
    out.gauge(
        "windlass_clusters_pending_approval",
        help,
        windlass_decide::agents::replacements::count_waiting_agents(state),
    )
}
