//! Decides which existing Applications an ApplicationSet may adopt.
//!
//! Invariant: an ApplicationSet gains an Application only if no other controller owns it, and only in the template's project
//! unless the author of the ApplicationSet's current spec is an administrator. The write itself is then authorized like any other.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::{
    app_of_apps::{is_trusted, limiting_project},
    state::{ObjectRecord, State},
};
use windlass_model::{application, ids::Digest, manifest, resource::Kind};

use crate::projects::set_projects;

/// The annotation of an ApplicationSet with the digest of a spec that an administrator wrote. Only the API sets it, and
/// any other spec invalidates it.
pub const ADMINISTRATOR_SPEC: &str = "windlass.io/administrator-spec";
const PATH: [&str; 3] = ["metadata", "annotations", ADMINISTRATOR_SPEC];

/// The reason why an ApplicationSet may not adopt an Application.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdoptionRefused {
    #[error("already exists and is not owned by this ApplicationSet")]
    Owned,
    #[error(
        "already exists in another project: move it to the template's project, or let an administrator change this \
         ApplicationSet's spec"
    )]
    OtherProject,
}

/// Checks that `set` may adopt an Application for which its template specifies `project`.
pub(crate) fn check(state: &State, set: &Value, existing: &ObjectRecord, project: &str) -> Result<(), AdoptionRefused> {
    if existing.deleting || existing.owner_flags().has_controller {
        Err(AdoptionRefused::Owned)
    } else if existing.project() == application::project_or_default(project) || is_by_administrator(state, set) {
        Ok(())
    } else {
        Err(AdoptionRefused::OtherProject)
    }
}

/// Sets [`ADMINISTRATOR_SPEC`] on an ApplicationSet that a client writes, whatever value the client sent.
///
/// The annotation is omitted if the namespace has no Application for which it could matter.
pub fn record_author(state: &State, namespace: &str, old: Option<&Value>, new: &mut Value, is_administrator: bool) {
    let digest = match old.filter(|old| old.get("spec") == new.get("spec")) {
        Some(old) => manifest::annotation(old, ADMINISTRATOR_SPEC).map(str::to_owned),
        None => (is_administrator && has_foreign_orphan(state, namespace, new)).then(|| spec_digest(new)),
    };
    match digest {
        Some(digest) => json::set(new, &PATH, json!(digest)),
        None => drop(json::remove(new, &PATH)),
    }
}

/// Returns whether `new` has a value of [`ADMINISTRATOR_SPEC`] that the stored ApplicationSet does not have.
pub(crate) fn claims_administrator(old: Option<&Value>, new: &Value) -> bool {
    let claimed = json::text(new, &PATH);
    !claimed.is_empty() && old.is_none_or(|old| json::text(old, &PATH) != claimed)
}

/// Returns whether an administrator wrote the spec. A parent is one only while its project is trusted.
pub(crate) fn is_by_administrator(state: &State, set: &Value) -> bool {
    manifest::annotation(set, ADMINISTRATOR_SPEC).is_some_and(|digest| digest == spec_digest(set))
        && limiting_project(state, set).is_none_or(|project| is_trusted(state, project))
}

fn spec_digest(set: &Value) -> String {
    Digest::of(set.get("spec").map(Value::to_string).unwrap_or_default().as_bytes()).to_string()
}

/// Returns whether the namespace has an Application without a controller outside the ApplicationSet's only project.
fn has_foreign_orphan(state: &State, namespace: &str, set: &Value) -> bool {
    let projects = set_projects::projects(set);
    let mut applications = state.objects(Kind::Application, Some(namespace));
    applications.any(|(_, record)| {
        projects.iter().any(|project| project != record.project()) && !record.owner_flags().has_controller
    })
}
