//! Records who wrote each ApplicationSet without a parent, when the state version is raised to 8.
//!
//! Earlier versions did not store the author's rights, and a parent that was deleted without cascade left no mark. The audit
//! log is the only evidence.

use std::collections::BTreeMap;

use serde_json::json;
use windlass_formats::json;
use windlass_model::{application::project_or_default, ids::NamespacedName, resource::Kind};

use super::Transaction;
use crate::{
    app_of_apps::{Author, PARENT_PROJECT_ANNOTATION},
    audit,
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

/// Returns the writers of each ApplicationSet, by its name in the audit log.
fn writers(state: &State) -> BTreeMap<&str, Writers> {
    let mut all: BTreeMap<&str, Writers> = BTreeMap::new();
    for decision in state.audit.values().map(|link| &link.decision).filter(|it| it.verdict == "allowed") {
        let (verb, object) = (audit::input(decision, "verb"), audit::input(decision, "object"));
        if !object.starts_with(Kind::ApplicationSet.info().name) || !matches!(verb, "create" | "update") {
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
    /// Marks each ApplicationSet that is not bound to a parent, unless only the account `admin` has written it.
    pub(super) fn record_set_authors(&mut self) {
        let state = self.state.clone();
        let (all, unknown) = (writers(&state), Writers::default());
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
}
