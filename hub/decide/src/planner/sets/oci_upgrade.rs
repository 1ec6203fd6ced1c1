//! Keeps an upgrade from starting an `oci` generator, which hubs before 0.4.0 stored but did not run.
//!
//! An ApplicationSet that such a hub has evaluated waits until its spec changes or a user refreshes it. The decision is
//! stored in its status, where an older leader leaves it unchanged.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_generate::{GenerateCause, GenerateError};
use windlass_hub_core::{
    command::{Part, Write},
    state::ObjectKey,
};
use windlass_model::manifest;

use super::report::stored_condition;
use crate::projects::set_projects::{REFRESH_ANNOTATION, generators};

const STATUS_FIELD: [&str; 2] = ["status", "ociGenerator"];

/// The stored decision.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OciStatus {
    /// The generation that was written for an older hub, or `None` once the generators may run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    waiting_generation: Option<u64>,
}

/// The next step for the generators of an ApplicationSet.
#[derive(Debug)]
pub enum OciUpgrade {
    Run,
    /// The run must fail with this error.
    Wait(Box<GenerateError>),
    /// The write must be committed before the generators run.
    Record(Box<Write>),
}

impl OciUpgrade {
    /// Decides for a stored ApplicationSet. `is_edited` is whether this leader has already run an earlier spec of it.
    #[must_use]
    pub fn of(key: &ObjectKey, set: &Value, generation: u64, is_edited: bool) -> Self {
        if generators(set).iter().all(|(kind, _)| *kind != "oci") {
            return Self::Run;
        }
        let is_requested = is_edited || manifest::annotation(set, REFRESH_ANNOTATION).is_some();
        let stored = json::at(set, &STATUS_FIELD).and_then(|status| OciStatus::deserialize(status).ok());
        let waiting_generation = match stored.map(|status| status.waiting_generation) {
            Some(None) => return Self::Run,
            Some(Some(waiting)) if waiting == generation && !is_requested => {
                let cause = GenerateCause::AwaitsRefresh;
                return Self::Wait(Box::new(GenerateError { generator: None, kind: "", cause }));
            }
            None if !is_requested && stored_condition(set, "ParametersGenerated").is_some() => Some(generation),
            Some(Some(_)) | None => None,
        };
        let mut new = set.clone();
        json::set(&mut new, &STATUS_FIELD, json!(OciStatus { waiting_generation }));
        let body = new.to_string();
        Self::Record(Box::new(Write::Replace { key: key.clone(), part: Part::Status, body, sealed: None }))
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::resource::Kind;

    use super::*;

    /// Stores the decision as the planner does, and returns whether the generators run.
    fn runs(set: &mut Value, generation: u64, is_edited: bool) -> bool {
        let key = ObjectKey::new(Kind::ApplicationSet, "argocd", "shop");
        if let OciUpgrade::Record(write) = OciUpgrade::of(&key, set, generation, is_edited)
            && let Write::Replace { body, .. } = *write
        {
            *set = serde_json::from_str(&body).unwrap();
        }
        let next = OciUpgrade::of(&key, set, generation, false);
        assert!(!matches!(next, OciUpgrade::Record(_)), "{next:?}");
        matches!(next, OciUpgrade::Run)
    }

    fn set(kind: &str) -> Value {
        json!({"spec": {"generators": [{"matrix": {"generators": [{"list": {}}, {kind: {}}]}}]}})
    }

    fn evaluated(mut set: Value) -> Value {
        let condition = json!({"type": "ParametersGenerated", "status": "False", "reason": "", "message": ""});
        json::set(&mut set, &["status", "conditions"], json!([condition]));
        set
    }

    #[test]
    fn an_oci_generator_of_an_older_hub_waits_for_an_edit_or_a_refresh() {
        let mut waiting = evaluated(set("oci"));
        assert!(!runs(&mut waiting, 3, false) && !runs(&mut waiting, 3, false));
        assert!(runs(&mut waiting.clone(), 4, false));
        json::set(&mut waiting, &["metadata", "annotations", REFRESH_ANNOTATION], json!("true"));
        assert!(runs(&mut waiting, 3, false));
        json::remove(&mut waiting, &["metadata"]);
        assert!(runs(&mut waiting, 3, false));
    }

    #[test]
    fn a_new_oci_generator_does_not_wait() {
        let mut new = set("oci");
        assert!(runs(&mut new, 1, false));
        assert!(runs(&mut evaluated(new), 1, false));
        assert!(runs(&mut evaluated(set("oci")), 2, true));
        assert!(runs(&mut evaluated(set("git")), 1, false));
    }
}
