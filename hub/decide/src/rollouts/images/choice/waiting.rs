//! Decides how long `--wait` waits: for the version of each service that it saw first, or for a newer one.

use std::collections::{BTreeMap, BTreeSet};

use super::{Choice, Replacement};
use crate::rollouts::images::{Image, ImageState};

/// The newest version of a service that the earlier step is still verifying.
#[derive(Clone, Debug)]
pub struct AwaitedVersion {
    pub image: Image,
    pub state: ImageState,
    /// The target Application, and its image that the version would replace.
    place: (String, Image),
    /// The states of the service's other versions.
    others: BTreeMap<Image, ImageState>,
}

impl AwaitedVersion {
    pub(super) fn new(application: &str, (slot, offer): Replacement<'_>) -> Self {
        let others = slot.offers.iter().flatten().filter(|it| it.image != offer.image);
        Self {
            image: offer.image.clone(),
            state: offer.state,
            place: (application.to_owned(), slot.from.clone()),
            others: others.map(|it| (it.image.clone(), it.state)).collect(),
        }
    }
}

/// The versions that were in progress when a wait began, each as the set of the versions that preceded it.
#[derive(Debug)]
pub struct VersionWait(BTreeMap<(String, Image), BTreeSet<Image>>);

impl VersionWait {
    #[must_use]
    pub fn begin(first: &Choice) -> Self {
        Self(first.awaited.iter().map(|it| (it.place.clone(), it.others.keys().cloned().collect())).collect())
    }

    /// Returns a version of a service for which neither the first version nor a later one has an outcome yet.
    #[must_use]
    pub fn remaining<'c>(&self, now: &'c Choice) -> Option<&'c AwaitedVersion> {
        now.awaited.iter().find(|awaited| {
            let Some(earlier) = self.0.get(&awaited.place) else { return false };
            let mut later = awaited.others.iter().filter(|(image, _)| !earlier.contains(*image));
            !later.any(|(_, state)| *state == ImageState::Verified || state.is_withdrawn())
        })
    }
}
