//! Replaces the author marks `user` and `unknown`, which the upgrade to state version 8 writes, with their limits.
//!
//! Those marks depend on the audit log, which discards its oldest records.

use serde_json::Value;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps::Author};
use windlass_model::resource::Kind;

use super::{
    authors::AuthorEvidence,
    grants::{ASSUMED_PROJECT, NO_ADOPTION, has_administrators_spec},
    routes::RouteAuthors,
    sets,
};

/// Returns the key, the UID and the new mark of each older ApplicationSet and repository Secret. `unseal` returns a Secret
/// with its values, or `None` if it cannot be decrypted, which makes it restricted.
pub fn resolve_older_authors(
    state: &State,
    unseal: &dyn Fn(&ObjectRecord) -> Option<Value>,
) -> Vec<(ObjectKey, String, String)> {
    let (routes, evidence, mut marks) = (RouteAuthors::default(), AuthorEvidence::default(), Vec::new());
    let secrets = state.objects(Kind::Secret, Some(state.control_namespace()));
    for (key, record) in state.objects(Kind::ApplicationSet, None).chain(secrets) {
        if !Author::User.has_written(record) && !Author::Unknown.has_written(record) {
            continue;
        }
        let mark = if key.kind == Kind::ApplicationSet {
            set_limits(state, &evidence, key, &record.value()).join(",")
        } else if unseal(record).is_none_or(|secret| routes.is_restricted(state, key, &secret)) {
            Author::Restricted.as_str().to_owned()
        } else {
            String::new()
        };
        marks.push((key.clone(), record.uid.clone(), mark));
    }
    marks
}

fn set_limits(state: &State, evidence: &AuthorEvidence, key: &ObjectKey, set: &Value) -> Vec<String> {
    let adoption = evidence.may_lack_adoption(state, key, set).then(|| NO_ADOPTION.to_owned());
    let may_be_by_parent = Author::of(set) == Some(Author::Unknown)
        && !has_administrators_spec(state, set)
        && !evidence.has_writers(state, key);
    let project = sets::projects(set).into_iter().next().filter(|_| may_be_by_parent);
    adoption.into_iter().chain(project.map(|project| format!("{ASSUMED_PROJECT}{project}"))).collect()
}
