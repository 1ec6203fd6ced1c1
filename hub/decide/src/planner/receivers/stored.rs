//! Reads the receivers and the waits that the state shows, for a forecast. Only the leader knows the evaluations in progress.

use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps, applications::is_skipped};
use windlass_model::{application_status::ApplicationStatus, ids::NamespacedName, status::blocker::Reason};

use super::{Claim, Delay, Reach, Receiver};
use crate::{
    planner::{Applications, sets},
    status::blockers,
};

/// Returns an Application as a receiver, if only a user or an outside service can make its manifests known.
#[must_use]
pub fn application(
    (state, applications): (&State, &Applications),
    name: &NamespacedName,
    reach: &Reach,
) -> Option<Receiver> {
    let key = ObjectKey::application(name);
    let record = state.object(&key).filter(|record| !record.deleting)?;
    let is_paused = is_skipped(record) || applications.stays_paused(state, name, record);
    let is_refused = record.status_flags().has_invalid_spec;
    if !is_paused && !is_refused && !state.status_inputs(name, &record.uid).is_failing() {
        return None;
    }
    let mut claim = Claim::of_application(state, record, reach);
    let is_read = !is_paused && !is_refused && ApplicationStatus::of(&record.value()).unreadable_source().is_none();
    if is_read {
        claim.readable.extend(claim.repositories.iter().cloned());
    }
    let has_agent = state.assignment(name).is_some_and(|known| known.cluster != app_of_apps::CLUSTER);
    let delay = if is_read && has_agent { Delay::Unrendered } else { Delay::Stopped };
    Some(Receiver { key, delay, reach: reach.clone(), claim })
}

/// Returns an ApplicationSet as a receiver, if its Applications do not match its generators.
#[must_use]
pub fn set(state: &State, key: &ObjectKey, record: &ObjectRecord) -> Option<Receiver> {
    let receiver = || Receiver::creator(key.clone(), Delay::Stopped, Claim::of_set(state, record));
    sets::is_stopped(&record.value()).then(receiver)
}

/// Returns the objects whose deletion waits for a rollout or a freeze.
#[must_use]
pub fn dropped(state: &State) -> Vec<ObjectKey> {
    let wanted = state.deletions().filter(|(_, it)| it.wanted_by.is_some()).map(|(_, it)| it.object.clone());
    let tracks = state.ledger().scopes().flat_map(|(_, scope)| scope.tracks());
    wanted.chain(tracks.filter(|(_, track)| track.is_leaving()).map(|(name, _)| ObjectKey::application(name))).collect()
}

/// Returns the Application of an earlier rollout step whose prune an Application waits for.
#[must_use]
pub fn earlier_step(state: &State, name: &NamespacedName) -> Option<NamespacedName> {
    let record = state.object(&ObjectKey::application(name)).filter(|record| has_wait(record))?;
    let cause = blockers::stored(&record.value()).into_iter().find(|it| it.reason == Reason::EarlierStep)?.object?;
    Some(NamespacedName::new(cause.namespace, cause.name))
}

/// Returns whether some prunes of an Application wait for a receiver.
#[must_use]
pub fn has_wait(application: &ObjectRecord) -> bool {
    let flags = application.status_flags();
    flags.has_pending_prune || flags.has_delayed_prune
}
