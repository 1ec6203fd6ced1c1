//! Protects the generated values of a bundle that 0.4.0 has rendered without marks. The marks alone are no reason for a new
//! bundle, whose sync would run the hooks.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_decide::planner::{RenderableApplication, RenderedSources};
use windlass_hub_core::State;
use windlass_hub_state::blobs::Bundles;
use windlass_model::{
    generated_values::{self, GeneratedField, SeparateMarks},
    ids::Digest,
    manifest::ResourceKey,
};

/// The maximum number of separate marks. Those of all Applications share the rules document of their cluster.
const FIELDS_MAX: usize = 64;

/// A render with generated values, divided into the bundle without the marks, and the marks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Unmarked {
    digest: Digest,
    fields: Vec<(ResourceKey, GeneratedField)>,
}

impl Unmarked {
    /// Returns `None` if the manifests have no marks.
    pub(super) fn of(manifests: &[Value], bundles: &Bundles) -> Option<Self> {
        let mut plain = manifests.iter().any(generated_values::is_marked).then(|| manifests.to_vec())?;
        plain.iter_mut().for_each(generated_values::remove_marks);
        let mut fields = Vec::new();
        for secret in manifests {
            fields.extend(GeneratedField::of(secret).into_iter().map(|field| (ResourceKey::of(secret), field)));
        }
        fields.truncate(FIELDS_MAX);
        Some(Self { digest: bundles.encode(&plain).ok()?.digest, fields })
    }

    /// Keeps the stored bundle if it lacks only the marks, and gives the marks to a released bundle of an earlier version.
    pub(super) fn apply(&self, state: &State, application: &RenderableApplication, observed: &mut RenderedSources) {
        let name = application.application();
        let assignment = state.assignment(name);
        let target = assignment.and_then(|it| it.target.as_ref()).map(|it| it.digest);
        let is_stored = state.newest_version(name).map(|it| it.bundle.digest).or(target) == Some(self.digest);
        if is_stored {
            observed.bundle.digest = self.digest;
        }
        if is_stored || state.rendering(name, application.uid()).is_some() {
            let released = assignment.and_then(|it| it.released.as_ref()).map(|it| it.digest);
            observed.marks = released.or(target).map(|bundle| SeparateMarks { bundle, fields: self.fields.clone() });
        }
    }
}
