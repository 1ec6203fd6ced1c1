//! Replaces the author marks `user` and `unknown`, which the upgrade to state version 8 writes, with their limits.
//!
//! Those marks depend on the current policy, so revoking the rights of the last possible author would lift the limits.

use serde_json::Value;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps::Author};
use windlass_model::resource::Kind;

use super::{
    authors::may_lack_adoption,
    grants::{ASSUMED_PROJECT, NO_ADOPTION, ParentGrants},
    routes::RouteAuthors,
};

/// Returns the key, the UID and the new mark of each older ApplicationSet and repository Secret. `unseal` returns a Secret
/// with its values, or `None` if it cannot be decrypted, which makes it restricted.
pub fn resolve_older_authors(
    state: &State,
    unseal: &dyn Fn(&ObjectRecord) -> Option<Value>,
) -> Vec<(ObjectKey, String, String)> {
    let (routes, mut marks) = (RouteAuthors::default(), Vec::new());
    let secrets = state.objects(Kind::Secret, Some(state.control_namespace()));
    for (key, record) in state.objects(Kind::ApplicationSet, None).chain(secrets) {
        if !Author::User.has_written(record) && !Author::Unknown.has_written(record) {
            continue;
        }
        let mark = if key.kind == Kind::ApplicationSet {
            set_limits(state, key, &record.value()).join(",")
        } else if unseal(record).is_none_or(|secret| routes.is_restricted(state, key, &secret)) {
            Author::Restricted.as_str().to_owned()
        } else {
            String::new()
        };
        marks.push((key.clone(), record.uid.clone(), mark));
    }
    marks
}

fn set_limits(state: &State, key: &ObjectKey, set: &Value) -> Vec<String> {
    let adoption = may_lack_adoption(state, key, set).then(|| NO_ADOPTION.to_owned());
    let project = ParentGrants::of_set(state, set).and_then(|grants| grants.project);
    adoption.into_iter().chain(project.map(|project| format!("{ASSUMED_PROJECT}{project}"))).collect()
}
