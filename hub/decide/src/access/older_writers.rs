//! Reads from the audit log which users have written each Secret and ApplicationSet, and whether the RBAC policy has changed since.

use std::collections::BTreeMap;

use windlass_hub_core::{
    ObjectKey, State,
    audit::{self, POLICY_CONFIG_MAP},
};
use windlass_model::resource::Kind;

/// The positions in the audit log of one user's first and last write.
type WritePositions = (usize, usize);

/// The writes of Secrets, of ApplicationSets and of the policy in the audit log. Objects have their names from that log.
#[derive(Debug, Default)]
pub(super) struct WriteHistory {
    /// The users who have written each object since its creation, or since the first change of an ApplicationSet's spec that
    /// is still in the log.
    objects: BTreeMap<String, BTreeMap<String, WritePositions>>,
    /// The position of the last change of the RBAC ConfigMap and of each AppProject.
    policy_changes: BTreeMap<String, usize>,
    /// The position of each user's last change of the RBAC ConfigMap.
    policy_editors: BTreeMap<String, usize>,
}

/// A user who has written an object.
pub(super) struct ObjectWriter<'a> {
    /// The name in the audit log.
    pub(super) name: &'a str,
    /// Whether the current policy is the one that has allowed the writes.
    pub(super) has_same_policy: bool,
}

impl WriteHistory {
    pub(super) fn read(state: &State) -> Self {
        let policy = state.control_key(Kind::ConfigMap, POLICY_CONFIG_MAP).to_string();
        let mut history = Self::default();
        let allowed = state.decisions_after(0).map(|link| &link.decision).filter(|it| it.verdict == "allowed");
        for (position, decision) in allowed.enumerate() {
            let (verb, object) = (audit::input(decision, "verb"), audit::input(decision, "object"));
            if !matches!(verb, "create" | "update" | "delete") {
                continue;
            }
            if object == policy {
                history.policy_editors.insert(decision.by.clone(), position);
            }
            if object == policy || object.starts_with(Kind::AppProject.info().name) {
                history.policy_changes.insert(object.to_owned(), position);
            }
            let is_set = object.starts_with(Kind::ApplicationSet.info().name);
            if verb == "create" && (is_set || object.starts_with(Kind::Secret.info().name)) {
                history.objects.insert(object.to_owned(), BTreeMap::new());
            }
            // The user who changes a spec becomes its author, as in a write after the upgrade.
            if is_set && audit::input(decision, "changed").split("; ").any(|change| change.starts_with("spec.")) {
                history.objects.entry(object.to_owned()).or_default();
            }
            // The upgrade itself evaluates the parents.
            if let Some(writers) = history.objects.get_mut(object).filter(|_| !decision.by.starts_with("application:"))
            {
                writers.entry(decision.by.clone()).or_insert((position, position)).1 = position;
            }
        }
        history
    }

    /// Returns the users who have written an object of `projects`, or `None` if the log no longer has all of them. A user who
    /// has changed the RBAC ConfigMap afterwards is an administrator, and is left out.
    pub(super) fn writers(&self, state: &State, key: &ObjectKey, projects: &[String]) -> Option<Vec<ObjectWriter<'_>>> {
        let projects = projects.iter().map(|project| state.control_key(Kind::AppProject, project.as_str()));
        let sources = projects.chain([state.control_key(Kind::ConfigMap, POLICY_CONFIG_MAP)]);
        let changed_at = sources.filter_map(|source| self.policy_changes.get(&source.to_string()).copied()).max();
        let mut writers = Vec::new();
        for (name, (first, last)) in self.objects.get(&key.to_string())? {
            if self.policy_editors.get(name).is_none_or(|edited_at| edited_at < last) {
                writers.push(ObjectWriter { name, has_same_policy: changed_at.is_none_or(|at| at < *first) });
            }
        }
        Some(writers)
    }
}
