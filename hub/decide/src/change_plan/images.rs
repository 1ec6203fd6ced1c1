//! Warns of the images in a plan that the earlier step has not verified, or that undo a user's decision.

use std::collections::BTreeMap;

use windlass_hub_core::{ObjectKey, gating::PolicyIndex};
use windlass_rollout::Render;

use super::{Finding, PlannedChange, ProblemType};
use crate::rollouts::images::{ImageChange, ImageReader, ImageRequirement, Pipelines};

impl PlannedChange<'_> {
    /// Returns the warnings for each Application. They are valid only if `reader` has no unread bundles afterwards.
    #[must_use]
    pub fn image_warnings(&self, reader: &ImageReader<'_>) -> Vec<(ObjectKey, Finding)> {
        let (state, policies) = (self.draft, PolicyIndex::of(self.draft));
        let rendered = self.changed.iter().filter_map(|name| {
            let render = self.renders.render(name, state.object(&ObjectKey::application(name))?);
            if let Render::Done(version) = render { Some((name, version)) } else { None }
        });
        let rendered: Vec<_> = rendered.collect();
        let mut pipelines = Pipelines::new(state, &policies, reader);
        pipelines.planned = rendered.iter().map(|(name, version)| (*name, &**version)).collect();
        let mut groups: BTreeMap<ObjectKey, Vec<ImageChange<'_>>> = BTreeMap::new();
        for (application, to) in &rendered {
            let Some(owner) = pipelines.owner(application) else { continue };
            let from = state.ledger().track(application).and_then(|(.., track)| Some(&*track.running()?.version));
            groups.entry(owner).or_default().push(ImageChange { application, from, to, is_canary: false });
        }
        let mut warnings = Vec::new();
        for changes in groups.values() {
            let Some(first) = changes.first().map(|change| change.application) else { continue };
            let Some(pipeline) = pipelines.of(first) else { continue };
            let is_strict =
                pipelines.requirement(changes.iter().map(|change| change.application)) == ImageRequirement::Strict;
            let checked = pipeline.new_images(changes).and_then(|new| {
                let (found, cautions) = (pipeline.check(&new, None, true), pipeline.cautions(&new, is_strict));
                Ok((found?, cautions?))
            });
            let Ok((found, cautions)) = checked else {
                let why = "the images cannot be checked, because the RolloutPolicy or some manifests cannot be read";
                warnings.push((first, format!("{why}: see `windlass image list`")));
                continue;
            };
            warnings.extend(cautions);
            for (name, finding) in found {
                let effect = match pipelines.requirement([name].into_iter()).blocks(finding.state) {
                    true if finding.state.is_withdrawn() => {
                        "; the step will wait for an approval by a user with the permission override (requireVerifiedImages)"
                    }
                    true => "; the step will wait for the verification or an approval (requireVerifiedImages)",
                    false => "",
                };
                warnings.push((name, format!("{finding}{effect}")));
            }
        }
        let warnings = warnings.into_iter();
        warnings.map(|(name, text)| (ObjectKey::application(name), Finding::new(ProblemType::Warning, text))).collect()
    }
}
