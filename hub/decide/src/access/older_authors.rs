//! Replaces the author marks `user` and `unknown`, which the upgrade to state version 8 writes, with their limits.
//!
//! Those marks depend on the current policy, so revoking the rights of the last possible author would lift the limits.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State,
    app_of_apps::{AUTHOR_ANNOTATION, Author},
    command::{Part, Precondition, Write},
};
use windlass_model::resource::Kind;

use super::{
    authors::may_lack_adoption,
    grants::{ASSUMED_PROJECT, NO_ADOPTION, ParentGrants},
    routes::RouteAuthors,
};

const MARK: [&str; 3] = ["metadata", "annotations", AUTHOR_ANNOTATION];

/// Returns the writes that store the limits of older ApplicationSets and repository Secrets. `unseal` returns a Secret
/// with its values, or `None` if it cannot be decrypted, which makes it restricted.
pub fn resolve_older_authors(
    state: &State,
    unseal: &dyn Fn(&ObjectRecord) -> Option<Value>,
) -> Vec<(Precondition, Write)> {
    let (routes, mut writes) = (RouteAuthors::default(), Vec::new());
    let secrets = state.objects(Kind::Secret, Some(state.control_namespace()));
    for (key, record) in state.objects(Kind::ApplicationSet, None).chain(secrets) {
        if !Author::User.has_written(record) && !Author::Unknown.has_written(record) {
            continue;
        }
        let mut value = record.value();
        let limits = if key.kind == Kind::ApplicationSet { set_limits(state, key, &value) } else { Vec::new() };
        if key.kind == Kind::Secret && unseal(record).is_none_or(|secret| routes.is_restricted(state, key, &secret)) {
            Author::Restricted.mark(&mut value);
        } else if limits.is_empty() {
            json::remove(&mut value, &MARK);
        } else {
            json::set(&mut value, &MARK, limits.join(",").into());
        }
        writes.push((
            Precondition::Object { key: key.clone(), uid: record.uid.clone(), revision: Some(record.revision) },
            Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None },
        ));
    }
    writes
}

fn set_limits(state: &State, key: &ObjectKey, set: &Value) -> Vec<String> {
    let adoption = may_lack_adoption(state, key, set).then(|| NO_ADOPTION.to_owned());
    let project = ParentGrants::of_set(state, set).and_then(|grants| grants.project);
    adoption.into_iter().chain(project.map(|project| format!("{ASSUMED_PROJECT}{project}"))).collect()
}
