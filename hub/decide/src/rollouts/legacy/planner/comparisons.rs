//! Checks whether pending bundles repeat a failed change. The planner does this because the state contains only bundle
//! digests.

use windlass_hub_core::{
    command::{ENVELOPE_OBJECTS_MAX, Repetition, RepetitionResult},
    state::{QuarantineRecord, SYNC_FAILED, State},
};
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::message::ResourceRef;

use super::repeats::repeats;

/// A request to compare an Application's pending bundle with a failed bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The bundles to load: the pending one, the failed one and, if there is one, the deployed one.
    pub bundles: Vec<Digest>,
    application: NamespacedName,
    candidate: Digest,
    failed_in_sync: bool,
}

/// Returns the comparisons that are needed before a Rollout can start, up to the number that fits in one command.
#[must_use]
pub fn comparisons(state: &State) -> Vec<Comparison> {
    if !state.has_legacy_rollouts() {
        return Vec::new();
    }
    let waiting = state.uncompared().filter_map(|(application, candidate, held)| {
        let good = state.assignment(application)?.released.as_ref().map(|good| good.digest);
        let bundles = [candidate, held.repeats.as_ref()?.digest].into_iter().chain(good).collect();
        let failed_in_sync = failed_in_sync(state, held);
        Some(Comparison { bundles, application: application.clone(), candidate, failed_in_sync })
    });
    waiting.take(ENVELOPE_OBJECTS_MAX).collect()
}

impl Comparison {
    /// Compares the `contents` of [`Self::bundles`]. If they could not be loaded, pass an empty slice; the result is
    /// then a partial repetition.
    #[must_use]
    pub fn answer(self, contents: &[&[ResourceRef]]) -> RepetitionResult {
        let repetition = match contents {
            [new, failed] => repeats(&[], failed, new, self.failed_in_sync),
            [new, failed, good] => repeats(good, failed, new, self.failed_in_sync),
            _ => Repetition::Part,
        };
        RepetitionResult { application: self.application, candidate: self.candidate, repetition }
    }
}

/// Returns whether the Rollout behind a quarantine was rolled back because a sync failed.
fn failed_in_sync(state: &State, held: &QuarantineRecord) -> bool {
    let gates = held.rollout().and_then(|name| state.gates(&name));
    gates.is_some_and(|gates| gates.failed.values().any(|words| words.contains(SYNC_FAILED)))
}
