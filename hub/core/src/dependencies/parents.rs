//! Determines whether an app-of-apps parent has written a child's spec. A commit can change a dependency through that
//! spec, so the dependency is not rendered from the commit until then.

use std::{cell::RefCell, collections::BTreeMap};

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{ids::NamespacedName, manifest, resource::Kind, status::HealthStatus};

use crate::{
    app_of_apps,
    state::{ObjectKey, State},
};

const WAVE_ANNOTATION: &str = "argocd.argoproj.io/sync-wave";

/// The first sync wave with an unhealthy child, for each parent. Finding it reads all children, so one envelope does that
/// once.
#[derive(Debug, Default)]
pub(crate) struct ParentWaves(RefCell<BTreeMap<NamespacedName, Option<i64>>>);

/// Returns the ancestors of an Application, each with the Application or ApplicationSet in between that it writes.
pub(super) fn ancestors(state: &State, application: &NamespacedName) -> Vec<(NamespacedName, ObjectKey)> {
    let parents = app_of_apps::ancestors(state, application);
    let written = |child: &NamespacedName| {
        let key = ObjectKey::application(child);
        let has_parent = state.object(&key).is_some_and(|it| it.parent(state.control_namespace()).is_some());
        if has_parent { key } else { app_of_apps::owner(state, &key) }
    };
    parents.iter().cloned().zip(std::iter::once(application).chain(&parents).map(written)).collect()
}

fn wave(object: &Value) -> i64 {
    manifest::annotation(object, WAVE_ANNOTATION).and_then(|wave| wave.trim().parse().ok()).unwrap_or_default()
}

impl ParentWaves {
    /// Returns whether a parent's target has reached `child`. `is_same_commit` is whether the dependant's commit produced
    /// that target.
    pub(super) fn has_written(
        &self,
        state: &State,
        parent: &NamespacedName,
        child: &ObjectKey,
        is_same_commit: bool,
    ) -> bool {
        let Some((assignment, child_value)) = state.assignment(parent).zip(state.object(child).map(|it| it.value()))
        else {
            return true;
        };
        // A new spec clears the conditions of an ApplicationSet, until its Applications are generated again.
        let conditions = json::at(&child_value, &["status", "conditions"]).and_then(Value::as_array);
        if child.kind == Kind::ApplicationSet && conditions.is_none_or(Vec::is_empty) {
            return false;
        }
        let (target, receipt) = (assignment.target.as_ref().map(|it| it.digest), assignment.receipt.as_ref());
        if receipt.is_some_and(|receipt| receipt.applied == target) {
            return true;
        }
        match receipt.and_then(|receipt| receipt.operation.as_ref()).filter(|it| Some(it.bundle) == target) {
            None => false,
            // A failure from an earlier commit must not block every dependant until it is fixed.
            Some(operation) if operation.phase.is_final() => !is_same_commit,
            // The hub reports a running sync when it waits for a wave, which may contain the dependant.
            Some(_) => self.awaited_wave(state, parent).is_some_and(|awaited| wave(&child_value) <= awaited),
        }
    }

    fn awaited_wave(&self, state: &State, parent: &NamespacedName) -> Option<i64> {
        *self.0.borrow_mut().entry(parent.clone()).or_insert_with(|| {
            let all = state.objects(Kind::Application, None);
            let children = all.filter(|(_, it)| it.parent(state.control_namespace()) == Some(parent));
            let awaited = app_of_apps::AwaitedChildren::of(state);
            let unready = children
                .filter(|(key, it)| app_of_apps::is_awaited(state, awaited, &key.name, it))
                .filter(|(key, _)| !app_of_apps::is_back_edge(state, parent, key))
                .filter(|(key, it)| app_of_apps::readiness(state, &key.name, it).status != HealthStatus::Healthy);
            unready.map(|(_, it)| wave(&it.value())).min()
        })
    }
}
