//! Finds the Applications that rely on Argo CD Image Updater, which cannot use the hub.

use serde::Deserialize as _;
use serde_json::Value;
use windlass_formats::{
    glob::{self, Dialect},
    json,
};
use windlass_model::{manifest, resource::LabelSelector};

use crate::fields;

pub(super) const ADVICE: &str = "relies on Argo CD Image Updater, whose version 1.x cannot use the hub: update its images with \
     Kargo, Renovate or CI (how-to/promote-images.md)";
const IMAGE_LIST_ANNOTATION: &str = "argocd-image-updater.argoproj.io/image-list";

/// Returns whether an Application or a template has the updater's annotation, or one of `updaters` selects it.
pub(super) fn is_updated(application: &Value, updaters: &[&Value]) -> bool {
    let selects = |reference: &Value| {
        let selector = reference.get("labelSelectors").and_then(|selector| LabelSelector::deserialize(selector).ok());
        // With `useAnnotations`, only annotated Applications are updated.
        reference.get("useAnnotations") != Some(&Value::Bool(true))
            && glob::matches(json::text(reference, &["namePattern"]), manifest::name(application), Dialect::Text)
            && selector.is_none_or(|selector| selector.matches(|key: &str| manifest::label(application, key)))
    };
    manifest::annotation(application, IMAGE_LIST_ANNOTATION).is_some()
        || updaters.iter().any(|updater| fields::items(updater, &["spec", "applicationRefs"]).any(selects))
}
