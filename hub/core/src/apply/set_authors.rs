//! Records who wrote each ApplicationSet without a parent and each repository Secret, when the state version is raised to 8.
//!
//! Earlier versions did not store the author's rights, and a parent that was deleted without cascade left no mark. The audit
//! log is the only evidence.

use std::collections::BTreeMap;

use serde_json::json;
use windlass_formats::json;
use windlass_model::{
    application::project_or_default,
    ids::NamespacedName,
    resource::{Kind, SECRET_TYPE_LABEL},
};

use super::Transaction;
use crate::{
    app_of_apps::{AUTHOR_ANNOTATION, Author, PARENT_PROJECT_ANNOTATION, bound_parent, hub_object_grants},
    audit,
    command::Reply,
    state::{ObjectKey, State},
};

/// The writers of one object since its creation.
#[derive(Default)]
struct Writers {
    /// Whether the audit log still has the creation.
    is_complete: bool,
    /// Whether a user other than the account `admin` is among them.
    has_user: bool,
    parent: Option<NamespacedName>,
}

/// Returns the writers of each object of a kind, by its name in the audit log.
fn writers(state: &State, kind: Kind) -> BTreeMap<&str, Writers> {
    let mut all: BTreeMap<&str, Writers> = BTreeMap::new();
    for decision in state.audit.values().map(|link| &link.decision).filter(|it| it.verdict == "allowed") {
        let (verb, object) = (audit::input(decision, "verb"), audit::input(decision, "object"));
        if !object.starts_with(kind.info().name) || !matches!(verb, "create" | "update") {
            continue;
        }
        let own = all.entry(object).or_default();
        if verb == "create" {
            *own = Writers { is_complete: true, ..Writers::default() };
        }
        match decision.by.strip_prefix("application:").and_then(|name| name.split_once('/')) {
            Some((namespace, name)) => own.parent = Some(NamespacedName::new(namespace, name)),
            None => own.has_user |= decision.by != "admin",
        }
    }
    all
}

impl Transaction {
    /// Stores the limits that the leader has derived. An object whose author has been recorded since stays as it is.
    pub(super) fn store_authors(&mut self, marks: &[(ObjectKey, String, String)]) -> Reply {
        for (key, uid, mark) in marks {
            let Some(record) = self.state.object(key).filter(|it| it.uid == *uid).cloned() else { continue };
            if !Author::User.has_written(&record) && !Author::Unknown.has_written(&record) {
                continue;
            }
            let (mut value, path) = (record.value(), ["metadata", "annotations", AUTHOR_ANNOTATION]);
            if mark.is_empty() {
                json::remove(&mut value, &path);
            } else {
                json::set(&mut value, &path, json!(mark));
            }
            self.put(key, value, record.sealed.clone());
        }
        Reply::default()
    }

    /// Marks each ApplicationSet that is not bound to a parent, unless only the account `admin` has written it.
    pub(super) fn record_set_authors(&mut self) {
        let state = self.state.clone();
        let (all, unknown) = (writers(&state, Kind::ApplicationSet), Writers::default());
        for (key, record) in state.objects(Kind::ApplicationSet, None) {
            let mut value = record.value();
            let own = all.get(key.to_string().as_str()).unwrap_or(&unknown);
            let template = project_or_default(json::text(&value, &["spec", "template", "spec", "project"])).to_owned();
            // Only an administrator or a trusted parent could write a templated project.
            if record.has_annotation(PARENT_PROJECT_ANNOTATION) || template.contains("{{") {
                continue;
            }
            match &own.parent {
                Some(parent) => {
                    let parent = state.object(&ObjectKey::application(parent));
                    let project = parent.map_or(template.as_str(), |parent| parent.project());
                    json::set(&mut value, &["metadata", "annotations", PARENT_PROJECT_ANNOTATION], json!(project));
                }
                None if !own.is_complete => Author::Unknown.mark(&mut value),
                None if own.has_user => Author::User.mark(&mut value),
                None => continue,
            }
            self.put(key, value, None);
        }
    }

    /// Marks each repository Secret, unless only the account `admin` and parents that may write every Secret have written it.
    /// Its values are encrypted, so the mark does not depend on them.
    pub(super) fn record_repository_authors(&mut self) {
        let state = self.state.clone();
        let (all, unknown) = (writers(&state, Kind::Secret), Writers::default());
        let may_write_all = |parent: &NamespacedName| {
            let parent = state.object(&ObjectKey::application(parent));
            parent.is_some_and(|parent| hub_object_grants(&state, parent.project()).iter().any(|grant| grant == "*"))
        };
        for (key, record) in state.objects(Kind::Secret, Some(state.control_namespace())) {
            let secret_type = record.labels.get(SECRET_TYPE_LABEL).map(String::as_str);
            if !matches!(secret_type, Some("repository" | "repo-creds")) || Author::Restricted.has_written(record) {
                continue;
            }
            let mut value = record.value();
            let own = all.get(key.to_string().as_str()).unwrap_or(&unknown);
            let bound = bound_parent(&state, &value).map(|(parent, _)| parent).filter(|_| !own.is_complete);
            let author = match own.parent.as_ref().or(bound.as_ref()) {
                Some(parent) if !may_write_all(parent) => Author::Restricted,
                _ if !own.is_complete => Author::Unknown,
                _ if own.has_user => Author::User,
                _ => continue,
            };
            author.mark(&mut value);
            self.put(key, value, record.sealed.clone());
        }
    }
}
