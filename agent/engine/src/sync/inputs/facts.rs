//! The facts about a live object's content that decisions need repeatedly. They are extracted while the object is parsed for its
//! health, so that a loop over all objects parses none.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json::{self, text};
use windlass_model::{data_kinds::spec_has_data, manifest};

use crate::{diff, metadata::Metadata as _, takeover};

/// The maximum number of images in an Application's status, as in [`manifest::images`].
const IMAGES_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct LiveFacts {
    images: Box<[String]>,
    /// The object is a Service whose health depends on the Pods that it selects.
    pub(crate) needs_ready_pods: bool,
    pub(crate) spec_has_data: bool,
    pub(crate) has_claim_templates: bool,
    pub(crate) has_replicas: bool,
    pub(crate) is_scaled_to_zero: bool,
    /// Another tool owns fields that a sync would take over.
    pub(crate) can_be_taken_over: bool,
    /// Fields have another owner than Windlass's server-side apply.
    pub(crate) has_other_writers: bool,
    pub(crate) has_selector: bool,
}

impl LiveFacts {
    pub(crate) fn of(live: &Value) -> Self {
        Self {
            images: manifest::images([live]).into(),
            needs_ready_pods: needs_ready_pods(live),
            spec_has_data: spec_has_data(live),
            has_claim_templates: has_claim_templates(live),
            has_replicas: live.pointer(diff::REPLICAS).is_some(),
            is_scaled_to_zero: diff::has_no_replicas(live),
            can_be_taken_over: takeover::is_possible(live),
            has_other_writers: takeover::has_other_writers(live),
            has_selector: !diff::selector_keys(live).is_empty(),
        }
    }

    pub(crate) fn has_images(&self) -> bool {
        !self.images.is_empty()
    }
}

/// Returns whether the object is a Service that has a selector and routes only to ready Pods.
fn needs_ready_pods(live: &Value) -> bool {
    let is_service = live.kind() == "Service" && live.group_version().0.is_empty();
    let has_selector =
        || json::at(live, &["spec", "selector"]).and_then(Value::as_object).is_some_and(|it| !it.is_empty());
    is_service
        && has_selector()
        && text(live, &["spec", "type"]) != "ExternalName"
        && json::at(live, &["spec", "publishNotReadyAddresses"]) != Some(&Value::Bool(true))
}

/// Returns whether Kubernetes creates claims for a workload, and names them after it.
pub(crate) fn has_claim_templates(object: &Value) -> bool {
    json::at(object, &["spec", "volumeClaimTemplates"]).and_then(Value::as_array).is_some_and(|it| !it.is_empty())
}

/// Returns the sorted images of the objects.
pub(crate) fn images<'a>(objects: impl Iterator<Item = &'a LiveFacts>) -> Vec<String> {
    let images: BTreeSet<&String> = objects.flat_map(|facts| &facts.images).collect();
    images.into_iter().take(IMAGES_MAX).cloned().collect()
}
