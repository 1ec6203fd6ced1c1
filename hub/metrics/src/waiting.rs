//! The metrics of situations that last until a user acts, and that no other metric shows.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use windlass_decide::{
    quotas::StoredContent, rollouts::RolloutView, status::ComputedConditions as _, step_coverage::unordered_sets,
};
use windlass_formats::time::Millis;
use windlass_hub_core::State;
use windlass_metrics::Exposition;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
};

use crate::fields::ApplicationFields;

/// Returns the number of Applications by project and type of condition. `compute` returns the computed conditions of one.
///
/// A change of those raises the resource version. An Application without any is therefore skipped until that has happened
/// or is due.
pub(crate) fn count_conditions<'a>(
    state: &'a State,
    content: &dyn StoredContent,
    mut compute: impl FnMut(&NamespacedName, &str) -> Vec<String>,
) -> BTreeMap<(&'a str, String), u64> {
    let applications = state.objects(Kind::Application, None);
    let details: BTreeSet<Digest> =
        applications.filter_map(|(key, record)| detail_of(state, &key.name, &record.uid)).collect();
    let reported = content.reported_conditions(&details);
    let mut counts: BTreeMap<(&str, String), u64> = BTreeMap::new();
    let unannounced = state.unannounced_applications();
    for (key, record) in state.objects(Kind::Application, None) {
        let Some(fields) = ApplicationFields::of(record) else { continue };
        let is_announced = unannounced.as_ref().is_some_and(|names| !names.contains(&key.name));
        // A restore holds all Applications at once, and the state of a deletion depends on the time.
        let is_settled = is_announced && !record.deleting && !state.is_withheld(&key.name);
        let mut kinds: BTreeSet<String> = BTreeSet::new();
        if !(is_settled && fields.is_unconditional(record)) {
            kinds.extend(compute(&key.name, &record.uid));
            if is_settled && kinds.is_empty() {
                fields.mark_unconditional(record);
            }
        }
        kinds.extend(fields.conditions(record).iter().cloned());
        if !reported.is_empty() {
            let of_agent = detail_of(state, &key.name, &record.uid).and_then(|detail| reported.get(&detail));
            kinds.extend(of_agent.into_iter().flatten().map(|kind| (*kind).to_owned()));
        }
        for kind in kinds {
            *counts.entry((&*fields.project, kind)).or_default() += 1;
        }
    }
    counts
}

/// Writes the number of Applications with each type of condition.
pub(crate) fn write_conditions(
    out: &mut Exposition<'_>,
    state: &State,
    content: &dyn StoredContent,
    now: Millis,
) -> fmt::Result {
    let counts = count_conditions(state, content, |name, uid| state.status_inputs(name, uid).condition_types(now));
    let mut samples = out.gauges("windlass_application_conditions", "The number of Applications with a condition.")?;
    for ((project, kind), count) in counts {
        samples.add(&[("project", project), ("type", kind.as_str())], count)?;
    }
    Ok(())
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
    out.gauge("windlass_clusters_pending_approval", help, state.pending_clusters().count())
}
