//! Refuses sync rules that do not fit into the record of a gated Application.
//!
//! One record that exceeds a Raft log entry would stop every rollout of its scope. The Application is therefore treated
//! like one with an invalid spec, and keeps its assignment.

use windlass_hub_core::{
    command::TargetChange,
    state::{ObjectKey, State},
};
use windlass_model::ids::NamespacedName;
use windlass_rollout::{IGNORED_BYTES_MAX, OPTIONS_BYTES_MAX, OversizedRules, SyncRules};

/// Returns the limit that an Application's record would exceed if it had to store `rules` too.
pub(super) fn exceeded_by(state: &State, name: &NamespacedName, rules: &SyncRules) -> Option<OversizedRules> {
    let assigned = state.assignment(name).map(|record| SyncRules::of(&record.policy, ""));
    let track = state.ledger().track(name).map(|(.., track)| track);
    let versions = track.into_iter().flat_map(|it| it.history.iter().map(|entry| &entry.version).chain(&it.target));
    OversizedRules::of(versions.filter_map(|version| version.rules()).chain(&assigned).chain([rules]))
}

/// Returns the message that refuses a planned change, if its Application is gated and its rules are too large.
pub(crate) fn oversized_rules_message(state: &State, change: &TargetChange) -> Option<String> {
    let name = &change.application;
    if change.cluster.is_none() || !state.is_tracked(name) {
        return None;
    }
    let rules = SyncRules::of(&change.policy, state.object(&ObjectKey::application(name))?.depends_on());
    let (fields, bytes, limit) = match exceeded_by(state, name, &rules)? {
        OversizedRules::Ignored(bytes) => ("the ignoreDifferences", bytes, IGNORED_BYTES_MAX),
        OversizedRules::Options(bytes) => ("the sync options and dependencies", bytes, OPTIONS_BYTES_MAX),
    };
    Some(format!(
        "{fields} of the spec and of the deployed versions take {bytes} bytes, and the limit for a rollout is {limit} \
         bytes: shorten them. If the deployed versions alone exceed the limit, deploy the shorter spec without a policy"
    ))
}
