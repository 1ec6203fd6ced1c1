//! How much of a failed change candidates have that waited behind it: the state has only the digests of bundles.

use windlass_protocol::{
    ids::{Digest, NamespacedName},
    message::ResourceRef,
};

use super::repeats::{Repetition, failed_in_sync, repeats};
use crate::{
    command::{Compared, ENVELOPE_OBJECTS_MAX},
    state::State,
};

/// Bundles to be compared for an Application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// Those to read, the newest first.
    pub bundles: Vec<Digest>,
    application: NamespacedName,
    candidate: Digest,
    failed_in_sync: bool,
}

/// What is to be answered before a Rollout begins; as many as one command takes.
#[must_use]
pub fn comparisons(state: &State) -> Vec<Comparison> {
    let waiting = state.uncompared().filter_map(|(application, candidate, held)| {
        let good = state.assignment(application)?.released.as_ref().map(|good| good.digest);
        let bundles = [candidate, held.repeats.as_ref()?.digest].into_iter().chain(good).collect();
        let failed_in_sync = failed_in_sync(state, held);
        Some(Comparison { bundles, application: application.clone(), candidate, failed_in_sync })
    });
    waiting.take(ENVELOPE_OBJECTS_MAX).collect()
}

impl Comparison {
    /// `contents` are those of [`Self::bundles`]; none where they cannot be read, which clears nobody.
    #[must_use]
    pub fn answer(self, contents: &[&[ResourceRef]]) -> Compared {
        let repetition = match contents {
            [new, failed] => repeats(&[], failed, new, self.failed_in_sync),
            [new, failed, good] => repeats(good, failed, new, self.failed_in_sync),
            _ => Repetition::Part,
        };
        Compared { application: self.application, candidate: self.candidate, repetition }
    }
}
