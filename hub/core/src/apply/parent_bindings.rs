//! Converts the access that parents have through tracking annotations, when the state version is raised to 8.
//!
//! It is part of that command so that it happens exactly once: a second conversion would undo `windlass proj untrust`.

use serde_json::json;
use windlass_formats::json;
use windlass_model::resource::Kind;

use super::Transaction;
use crate::{
    app_of_apps::{
        self, BOUND_KINDS, HUB_OBJECTS, KEPT_SETTINGS, PARENT_ANNOTATION, PARENT_PROJECT_ANNOTATION,
        annotation_patterns, binding, is_hub_setting, is_revoked, is_trusted, patterns,
    },
    feature::Feature,
    state::ObjectKey,
};

impl Transaction {
    /// Binds each tracked object to its parent's UID. For a setting, it grants the access to the parent's project instead.
    pub(super) fn bind_to_parents(&mut self, previous: u32) {
        if Feature::BoundParents.is_in(previous) || !self.state.has(Feature::BoundParents) {
            return;
        }
        let state = self.state.clone();
        for (key, record) in BOUND_KINDS.into_iter().flat_map(|kind| state.objects(kind, None)) {
            let Some(name) = record.parent(state.control_namespace()) else { continue };
            let is_parent = state.assignment(name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
            let Some(parent) = state.object(&ObjectKey::application(name)).filter(|_| is_parent) else { continue };
            if !matches!(key.kind, Kind::ConfigMap | Kind::Secret) || !is_hub_setting(&key.name.name) {
                let mut value = record.value();
                json::set(
                    &mut value,
                    &["metadata", "annotations", PARENT_ANNOTATION],
                    json!(binding(name, &parent.uid)),
                );
                if key.kind == Kind::ApplicationSet {
                    let path = ["metadata", "annotations", PARENT_PROJECT_ANNOTATION];
                    json::set(&mut value, &path, json!(parent.project()));
                }
                self.put(key, value, record.sealed.clone());
            } else if key.name.namespace == state.control_namespace() {
                self.keep_setting(parent.project(), &key.name.name);
            }
        }
        self.record_set_authors();
        self.record_repository_authors();
    }

    fn keep_setting(&mut self, project: &str, setting: &str) {
        let is_listed = annotation_patterns(&self.state, project, HUB_OBJECTS).iter().any(|listed| listed == setting);
        if is_listed || is_trusted(&self.state, project) || is_revoked(&self.state, project) {
            return;
        }
        let key = self.state.control_key(Kind::AppProject, project);
        let Some(mut value) = self.state.object(&key).map(|record| record.value()) else { return };
        let mut kept = patterns(&value, KEPT_SETTINGS);
        kept.push(setting.to_owned());
        json::set(&mut value, &["metadata", "annotations", KEPT_SETTINGS], json!(kept.join(",")));
        self.put(&key, value, None);
    }
}
