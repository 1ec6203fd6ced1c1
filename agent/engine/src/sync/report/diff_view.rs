//! Builds the diff view of a resource: its desired, live and predicted state, with Secret values masked.

use serde_json::{Map, Value};
use windlass_formats::json;
use windlass_model::{
    live_object::LiveObject,
    manifest::{APPLIED_ANNOTATION, OWNER_LABEL},
    secrets,
};

use super::managed::{DesiredManifest, ManagedObject};
use crate::{extension::Extension, metadata::Metadata as _, packed::Packed};

/// The predicted record of a resource whose write changes no other field.
const CHANGED_RECORD: &str = "(the resource differs from its manifest, but a sync changes no other field)";

impl ManagedObject {
    /// Returns the resource's diff view, with Secret values masked. `predicted` is the result of a dry-run apply;
    /// without it, the live object is used as the prediction.
    #[must_use]
    pub fn shown(&self, predicted: Option<&Value>, extension: &dyn Extension) -> LiveObject {
        let mut target = self.target.as_ref().map(DesiredManifest::parse);
        let live = self.live.as_ref().map(Packed::parse);
        // A resource from Argo CD is in sync without the label, but `argocd app diff` compares these two objects itself.
        if let Some(target) = &mut target
            && !self.modified
            && live.as_ref().is_some_and(|live| live.owner_label().is_none())
        {
            json::remove(target, &["metadata", "labels", OWNER_LABEL]);
            if json::at(target, &["metadata", "labels"]).and_then(Value::as_object).is_some_and(Map::is_empty) {
                json::remove(target, &["metadata", "labels"]);
            }
        }
        let normalized = live.as_ref().map(|live| self.normalized(live, extension));
        let mut predicted = target.as_ref().map(|target| match (predicted, &normalized) {
            (Some(predicted), _) => self.normalized(predicted, extension),
            (None, Some(normalized)) => normalized.clone(),
            (None, None) => target.clone(),
        });
        if let Some(predicted) = predicted.as_mut().filter(|it| self.modified && normalized.as_ref() == Some(it)) {
            // An empty diff would contradict the status.
            json::set(predicted, &["metadata", "annotations", APPLIED_ANNOTATION], Value::from(CHANGED_RECORD));
        }
        let mut object = LiveObject {
            key: self.key.clone(),
            target,
            live,
            normalized,
            predicted,
            hook: self.hook,
            modified: self.modified,
            withheld: self.withheld.clone(),
        };
        secrets::mask_states(&mut object, self.ours, &[]);
        object
    }

    /// Returns the diff view for another manifest than the resource's own. `predicted` is the result of its dry-run apply.
    /// The resource must have no secret values.
    #[must_use]
    pub fn shown_as(&self, target: &Value, predicted: &Value, extension: &dyn Extension) -> LiveObject {
        let mut object = self.shown(None, extension);
        object.target = Some(target.clone());
        object.predicted = Some(self.normalized(predicted, extension));
        object.modified = object.predicted != object.normalized;
        object
    }
}
