//! Records which Clusters a tenant has owned, and which projects have been deleted.
//!
//! The command that ends the ownership records it, so no later state shows a tenant's cluster as a shared one.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    manifest,
    resource::{ClusterPrivacy, FORMER_TENANT_ANNOTATION, Kind, PRIVATE_CLUSTERS_ANNOTATION, is_tenant},
};

use super::Transaction;
use crate::{feature::Feature, fleet_tokens::removed_project_name, state::ObjectKey};

const MARK: [&str; 3] = ["metadata", "annotations", FORMER_TENANT_ANNOTATION];

impl Transaction {
    /// Marks the Clusters that the replacement of a Cluster or an AppProject takes from a tenant.
    pub(super) fn keep_clusters_private(&mut self, key: &ObjectKey, old: &Value, new: &mut Value) {
        if self.is_recorded_project(key) {
            let is_shared = manifest::annotation(new, PRIVATE_CLUSTERS_ANNOTATION) == Some("false");
            if is_tenant(old) && !is_shared && !ClusterPrivacy::of_project(new).is_private() {
                self.mark_clusters_of(old);
            }
        } else if key.kind == Kind::Cluster && self.records_former_tenants() {
            let (stored, written) = (json::at(old, &MARK), json::at(new, &MARK).filter(|it| it.is_string()));
            if written.is_some() && written != stored {
                return;
            }
            let (from, to) = (json::text(old, &["spec", "project"]), json::text(new, &["spec", "project"]));
            let has_left = from != to && self.is_private_project(from) && !self.is_private_project(to);
            let tenant = if has_left { from } else { json::text(old, &MARK) };
            if !tenant.is_empty() {
                json::set(new, &MARK, json!(tenant));
            }
        }
    }

    pub(super) fn note_removed_project(&mut self, key: &ObjectKey, project: &Value) {
        if self.is_recorded_project(key) {
            self.mark_clusters_of(project);
            self.remember_removed_name(&removed_project_name(&key.name.name));
        }
    }

    fn mark_clusters_of(&mut self, project: &Value) {
        if !ClusterPrivacy::of_project(project).is_private() {
            return;
        }
        let (state, name) = (self.state.clone(), manifest::name(project));
        for (key, record) in state.objects(Kind::Cluster, None).filter(|(_, record)| record.project() == name) {
            let mut cluster = record.value();
            // The record of a Cluster without a project names `default`.
            if json::text(&cluster, &["spec", "project"]) == name {
                json::set(&mut cluster, &MARK, json!(name));
                self.put(key, cluster, None);
            }
        }
    }

    fn is_private_project(&self, name: &str) -> bool {
        let project = self.state.object(&self.state.control_key(Kind::AppProject, name));
        project.is_some_and(|it| ClusterPrivacy::of_project(&it.value()).is_private())
    }

    fn is_recorded_project(&self, key: &ObjectKey) -> bool {
        key.kind == Kind::AppProject
            && key.name.namespace == self.state.control_namespace()
            && self.records_former_tenants()
    }

    /// Returns whether the state version is at least 9, the one that has named fields.
    fn records_former_tenants(&self) -> bool {
        self.state.has(Feature::NamedFields)
    }
}
