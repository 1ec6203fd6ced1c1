//! The order in which the Applications of a step received their images, and the hotfixes among those.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_model::ids::NamespacedName;
use windlass_rollout::{RolloutId, Version};

use super::{Image, ImageGap, ImageNotes, ImageReader, evidence::StepEvidence, pipeline::Pipeline};

/// The versions that some Applications of a step have been given.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageHistory {
    /// The Applications with this history, each as `NAMESPACE/NAME`.
    pub applications: Vec<String>,
    /// The images and charts of each change, oldest first. Git specifies the last one.
    pub changes: Vec<BTreeSet<Image>>,
}

impl Pipeline<'_> {
    /// Returns the distinct histories of the wanted Applications of a step.
    pub(super) fn histories(&self, step: usize, is_wanted: &dyn Fn(&NamespacedName) -> bool) -> Vec<ImageHistory> {
        let mut all: BTreeMap<Vec<BTreeSet<Image>>, Vec<String>> = BTreeMap::new();
        for name in self.applications(step).filter(|name| is_wanted(name)) {
            let Some((_, scope, track)) = self.state.ledger().track(name) else { continue };
            // The track forgets a version that was rolled back or never became healthy, but its rollout has it.
            let members =
                scope.rollouts().filter_map(|(id, _)| Some((id, scope.member(id, name)?.version.as_deref()?)));
            let mut versions: Vec<(RolloutId, &Version)> =
                track.history.iter().map(|entry| (entry.rollout, &*entry.version)).chain(members).collect();
            versions.sort_by_key(|(id, _)| *id);
            let versions = versions.into_iter().map(|(_, version)| version).chain(track.target.as_deref());
            let mut changes = Vec::from_iter(versions.filter_map(|version| readable(self.reader, version)));
            changes.dedup();
            all.entry(changes).or_default().push(name.to_string());
        }
        all.into_iter().map(|(changes, applications)| ImageHistory { applications, changes }).collect()
    }

    /// Returns the versions that have arrived in a step although none of the steps `earlier` had them.
    ///
    /// The evidence is the finding at the time of the arrival, or a manual sync. That the earlier steps do not know a
    /// version now is not enough, because their histories are limited.
    pub(super) fn hotfixes(&self, step: usize, earlier: &[&StepEvidence<'_>]) -> BTreeSet<Image> {
        let (mut found, mut rollouts) = (BTreeSet::new(), BTreeSet::new());
        for name in self.applications(step).filter(|_| !earlier.is_empty()) {
            let Some((_, scope, track)) = self.state.ledger().track(name) else { continue };
            // The first version of an Application fixes nothing.
            let is_update = |id: RolloutId| scope.member(id, name).is_some_and(|member| member.previous.is_some());
            rollouts.extend(scope.rollouts().filter(|(id, _)| is_update(*id)).filter_map(|(_, it)| it.name.as_ref()));
            if let Some(synced) = track.running().filter(|entry| entry.is_manual) {
                let others = track.history.iter().filter(|it| !it.is_manual).map(|it| &it.version).chain(&track.target);
                let known = BTreeSet::from_iter(others.filter_map(|it| readable(self.reader, it)).flatten());
                found.extend(readable(self.reader, &synced.version).unwrap_or_default().difference(&known).cloned());
            }
        }
        let name = self.steps.get(step).map(|(it, _)| &it.name);
        let notes = rollouts.into_iter().filter_map(|rollout| ImageNotes::stored(self.state, rollout));
        found.extend(notes.flat_map(ImageNotes::into_untested).filter(|it| Some(&it.step) == name).map(|it| it.image));
        found.retain(|image| !earlier.iter().any(|evidence| evidence.knows(image)));
        found
    }
}

fn readable(reader: &ImageReader<'_>, version: &Version) -> Option<BTreeSet<Image>> {
    let mut gap: Option<ImageGap> = None;
    let images = reader.images(version, &mut gap);
    gap.is_none().then(|| images.into_iter().collect())
}
