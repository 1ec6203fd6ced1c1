//! The unverified images of a rollout, as the leader stores them in the Rollout's status.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{ids::NamespacedName, resource::Kind};

use super::{Image, ImageState};

/// The maximum number of findings that the warnings name.
const WARNINGS_MAX: usize = 5;

/// A version that `step` would get although the earlier step `source` has not verified it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ImageFinding {
    pub(crate) step: String,
    pub(super) image: Image,
    pub(super) source: String,
    pub(crate) state: ImageState,
}

impl fmt::Display for ImageFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { step, image, source, state } = self;
        write!(f, "step {step} gets the {} {image}, which {} in step {source}", image.kind(), state.predicate())
    }
}

/// The unverified images of a rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageNotes {
    pub(crate) findings: Vec<ImageFinding>,
    /// Whether the policy or some manifests cannot be read.
    pub(crate) unchecked: bool,
    /// The index of the step that needs an approval because of `requireVerifiedImages`.
    pub(crate) blocked_step: Option<usize>,
    /// Whether that step would get an image that has failed or was rolled back in the earlier step.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_override: bool,
    /// Whether any verification in an Application's history opens the gate. It is false if a hub that read only the
    /// recent ones has closed it, so that an upgrade deploys nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reads_history: bool,
}

impl ImageNotes {
    /// The field of a Rollout's status.
    pub(crate) const FIELD: &'static str = "unverifiedImages";

    /// Returns the notes of a Rollout object.
    #[must_use]
    pub fn of(rollout: &Value) -> Self {
        json::at(rollout, &["status", Self::FIELD]).and_then(|it| Self::deserialize(it).ok()).unwrap_or_default()
    }

    /// Returns `None` if the Rollout object does not exist.
    pub(crate) fn stored(state: &State, rollout: &NamespacedName) -> Option<Self> {
        Some(Self::of(&state.object(&ObjectKey { kind: Kind::Rollout, name: rollout.clone() })?.brief_status()))
    }

    /// Returns one clause for each of the first findings, and one that counts the others.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let unchecked = "the images cannot be checked, because the RolloutPolicy or some manifests cannot be read";
        let mut clauses = Vec::from_iter(self.findings.iter().take(WARNINGS_MAX).map(ToString::to_string));
        match self.findings.len().saturating_sub(WARNINGS_MAX) {
            0 => {}
            1 => clauses.push("1 more image is not verified".to_owned()),
            more => clauses.push(format!("{more} more images are not verified")),
        }
        clauses.extend(self.unchecked.then(|| unchecked.to_owned()));
        clauses
    }

    /// Returns the findings that may be hotfixes: the earlier step had no outcome for them when they arrived.
    pub(super) fn into_untested(self) -> impl Iterator<Item = ImageFinding> {
        self.findings.into_iter().filter(|it| it.state == ImageState::Unverified)
    }
}
