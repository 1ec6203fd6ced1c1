//! The conditions of an Application that follow from the current state.

use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    State,
    state::{ObjectKey, QuarantineRecord},
    status::cluster_values::{has_deployed, of_bundle},
    status_inputs::StatusInputs,
};
use windlass_model::{
    application_status::ApplicationStatus,
    ids::NamespacedName,
    status::{Condition, conditions},
};
use windlass_rollout::Sources;

use crate::agent_upgrade;

/// Computes the conditions that an Application shows in addition to the stored ones.
pub trait ComputedConditions {
    /// Returns the conditions that the hub computes on read. They do not include the planner's or the agent's
    /// conditions.
    #[must_use]
    fn conditions(&self, now: Millis) -> Vec<Condition>;

    /// Returns the types of the same conditions, without the explanation that is too slow for a whole fleet.
    #[must_use]
    fn condition_types(&self, now: Millis) -> Vec<String>;
}

impl ComputedConditions for StatusInputs<'_> {
    fn conditions(&self, now: Millis) -> Vec<Condition> {
        compute(self, now, State::why_waiting)
    }

    fn condition_types(&self, now: Millis) -> Vec<String> {
        compute(self, now, |_, _| String::new()).into_iter().map(|condition| condition.kind).collect()
    }
}

/// `why_waiting` explains a waiting commit that no rollout tracks, which can read all ApplicationSets.
fn compute(
    inputs: &StatusInputs<'_>,
    now: Millis,
    why_waiting: fn(&State, &NamespacedName) -> String,
) -> Vec<Condition> {
    let mut conditions = Vec::new();
    if let (Some(since), Some(silence)) = (inputs.unreachable_since, inputs.unreachable_message()) {
        let message = format!("{silence}, {}", age(now.since(since)));
        let last_transition_time = Some(since.rfc3339());
        // Argo CD uses the same condition type for an unreachable cluster.
        conditions.push(Condition { last_transition_time, ..Condition::new(conditions::COMPARISON_ERROR, message) });
    }
    conditions.extend(age_condition(inputs, now));
    if let Some(held) = inputs.quarantine {
        let is_legacy = inputs.stored.is_some_and(|(state, _)| state.has_legacy_rollouts());
        let message = held
            .legacy_message(inputs.may_retry)
            .filter(|_| is_legacy)
            .unwrap_or_else(|| rollback_message(inputs, held, is_legacy));
        let last_transition_time = Some(held.at.rfc3339());
        conditions.push(Condition { last_transition_time, ..Condition::new(conditions::QUARANTINED, message) });
    }
    if let (Some((state, application)), Some(target)) =
        (inputs.waiting, inputs.assignment.and_then(|record| record.target.as_ref()))
    {
        if inputs.is_rerendered {
            conditions.push(rendering_changed(application, &target.revision));
        } else if state.restraint(application).is_none()
            && inputs.track.is_none_or(|track| track.pending().is_none() && !track.is_leaving())
        {
            let why = if inputs.track.is_some() {
                "waits for its rollout to begin".to_owned()
            } else {
                why_waiting(state, application)
            };
            conditions.push(Condition::new(conditions::ROLLOUT_PENDING, format!("commit {} {why}", target.revision)));
        }
    }
    let held = inputs.stored.and_then(|(state, application)| crate::rollouts::holds::condition(state, application));
    if let Some((state, application)) = inputs
        .stored
        .filter(|(state, application)| state.application_hold(application).is_none())
        .filter(|_| inputs.track.is_some_and(|it| it.is_leaving() || inputs.quarantine.is_none()))
    {
        conditions.extend(crate::rollouts::condition(state, application));
    }
    conditions.extend(held);
    if let Some((state, application)) = inputs.stored {
        conditions.extend(crate::projects::verification::condition(state, application));
        conditions.extend(crate::freezes::condition(state, application));
        conditions.extend(crate::freezes::rollback_condition(state, application));
        conditions.extend(crate::deletions::condition(state, application));
        conditions.extend(agent_upgrade::conditions(state, application, inputs.cluster));
        conditions.extend(windlass_hub_core::dependencies::condition(state, application));
        conditions.extend(state.notification_conditions(application));
    }
    conditions.extend(values_condition(inputs));
    conditions
}

/// Returns the message of the `Quarantined` condition after a user's rollback.
fn rollback_message(inputs: &StatusInputs<'_>, held: &QuarantineRecord, is_legacy: bool) -> String {
    let QuarantineRecord { revision, by, .. } = held;
    if is_value_rollback(inputs) {
        return format!(
            "The cluster values of revision {revision} were rolled back by {by} and will not be synced \
             automatically. Fix the ConfigMap windlass-values on the cluster. To deploy these values anyway, \
             sync manually"
        );
    }
    let target = inputs.assignment.and_then(|record| record.target.as_ref());
    if let Some(newer) = target.map(|it| &it.revision).filter(|newer| !is_legacy && *newer != revision) {
        return format!(
            "Revision {revision} was rolled back by {by}. Revision {newer} may still contain its changes and \
             will not be synced automatically, because new cluster values do not end a rollback. Push a commit \
             that changes the manifests. To deploy this revision anyway, sync manually"
        );
    }
    format!(
        "Revision {revision} was rolled back by {by} and will not be synced automatically. Push a commit \
         that changes the manifests. To deploy this revision anyway, sync manually"
    )
}

/// Returns whether the target differs from the release only in cluster values, so that other values end its quarantine.
fn is_value_rollback(inputs: &StatusInputs<'_>) -> bool {
    let Some(((state, name), record)) = inputs.stored.zip(inputs.assignment) else { return false };
    let Some((released, target)) = record.released.as_ref().zip(record.target.as_ref()) else { return false };
    let Some(application) = state.object(&ObjectKey::application(name)).map(|it| it.value()) else { return false };
    let Some(sources) = application.get("spec").map(Sources::of) else { return false };
    let is_same_commit = ApplicationStatus::of(&application).history().iter().any(|entry| {
        has_deployed(entry, released.digest)
            && json::text(entry, &["revision"]) == target.revision
            && Sources::of(entry) == sources
    });
    let old = of_bundle(&application, released.digest, &record.cluster);
    let new = of_bundle(&application, target.digest, &record.cluster);
    is_same_commit && old.zip(new).is_some_and(|(old, new)| old != new)
}

/// Returns the condition of an Application whose release is withheld because of its cluster values.
fn values_condition(inputs: &StatusInputs<'_>) -> Option<Condition> {
    let ((state, name), record) = inputs.stored.zip(inputs.assignment)?;
    let message = "The release is withheld, because it has cluster values that the cluster's agent does not report. Check \
                   the ConfigMap windlass-values, or sync manually to deploy the current values";
    crate::planner::awaits_agent_values(state, name, record)
        .then(|| Condition::new(conditions::ROLLOUT_PENDING, message.to_owned()))
}

/// Returns the age of the status while the Application's cluster is between two scheduled connections, or
/// is air-gapped.
fn age_condition(inputs: &StatusInputs<'_>, now: Millis) -> Option<Condition> {
    let cluster = inputs.cluster.filter(|cluster| cluster.session.is_none())?;
    let (state, application) = inputs.stored?;
    let uid = &state.on_agent(application)?.cluster;
    if let Some(site) = state.air_gap(uid).filter(|site| site.report > 0) {
        let (name, age) = (&cluster.name, age(now.since(site.imported_at)));
        let running = inputs.reported_revision_message().map(|running| format!("; {running}")).unwrap_or_default();
        let message =
            format!("the status is from the last report of the air-gapped cluster {name}, imported {age} ago{running}");
        let last_transition_time = Some(site.imported_at.rfc3339());
        return Some(Condition { last_transition_time, ..Condition::new(conditions::STATUS_OUTDATED, message) });
    }
    let absence = state.between_connections(uid)?;
    let age = age(now.since(absence.last_contact));
    let message = format!("the status is {age} old: {}", absence.message(&cluster.name));
    let last_transition_time = Some(absence.last_contact.rfc3339());
    Some(Condition { last_transition_time, ..Condition::new(conditions::STATUS_OUTDATED, message) })
}

fn rendering_changed(application: &NamespacedName, revision: &str) -> Condition {
    let message = format!(
        "since the upgrade, Windlass renders commit {revision} differently, to match Argo CD. The new manifests are not deployed \
         automatically: review them with `windlass app diff {application}`, then run `windlass app sync {application}` or commit a \
         change to them"
    );
    Condition::new(conditions::RENDERING_CHANGED, message)
}

/// Formats a duration in one unit, such as `90 s`, `4 min` or `3 days`.
fn age(time: Millis) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
