//! A platform whose Applications have claims and Secrets, and a tenant that owns one of the clusters.
//!
//! The platform's users aim Applications at every cluster, by name and with a cluster generator whose label the tenant has
//! copied. The tenant is deleted without its cluster, and returns under the same names.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::{Command, ObjectKey, ObjectRecord, Precondition, STATE_VERSION, command::Write};
use windlass_model::{
    ids::{Digest, uuid_v4},
    resource::{APPROVE_PRUNE_OPTION, Kind, TENANT_ANNOTATION, UNDELETE_HOLD_ANNOTATION},
};

use super::{
    World,
    client::{NAMESPACE, spec},
    gated_rollouts::FLEET_LABEL,
};
use crate::{Plant, Trouble, invariants::check_tenant_content};

/// The tenant's project, and its cluster.
const TENANT: &str = "lodger";
const CLUSTER: &str = "c3";
/// The source directory that the platform deploys to all its clusters.
const BASE: &str = "platform/base";

fn project_key() -> ObjectKey {
    ObjectKey::new(Kind::AppProject, NAMESPACE, TENANT)
}

fn project() -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
        "metadata": {"name": TENANT, "namespace": NAMESPACE, "annotations": {TENANT_ANNOTATION: "true"}},
        "spec": {"permitOnlyProjectScopedClusters": true},
    })
}

impl World {
    pub(super) fn has_tenant(&self) -> bool {
        self.trouble == Some(Trouble::Tenants)
    }

    pub(super) fn is_tenants_cluster(&self, name: &str) -> bool {
        self.has_tenant() && name == CLUSTER
    }

    /// Returns whether an Application's destination is the tenant's cluster, so that it must not be deployed.
    pub(super) fn targets_tenant(&self, application: &ObjectRecord) -> bool {
        self.is_tenants_cluster(json::text(&application.value(), &["spec", "destination", "name"]))
    }

    /// Creates the tenant, and the ApplicationSet that deploys a Secret to every labelled cluster.
    pub(super) fn begin_tenancy(&mut self) {
        let hub = self.leader;
        // Earlier state versions keep no record of a deleted tenant.
        self.propose_and_apply(hub, Command::RaiseVersion { version: STATE_VERSION });
        let uid = uuid_v4(self.time.random.bytes16());
        let write = Write::Create { key: project_key(), uid, body: project().to_string(), sealed: None };
        self.propose_and_apply(hub, Command::Write { writes: vec![write] });
        self.git.add_secret(BASE);
        let synced = json!({"automated": {"prune": true, "selfHeal": true}});
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "base", "namespace": NAMESPACE, "annotations": {UNDELETE_HOLD_ANNOTATION: "0"}},
            "spec": {
                "generators": [{"clusters": {"selector": {"matchLabels": {FLEET_LABEL: "true"}}}}],
                "template": {"metadata": {"name": "base-{{name}}"}, "spec": spec(BASE, "{{name}}", "base", &synced)},
            },
        });
        self.create(hub, ObjectKey::new(Kind::ApplicationSet, NAMESPACE, "base"), &set);
    }

    /// Registers the tenant's cluster. If the tenant was deleted, creates its project instead, and a later call continues.
    pub(super) fn add_tenants_cluster(&mut self, hub: u64, key: ObjectKey, mut body: Value) {
        let owner = self.hubs.get(&hub).and_then(|node| node.state.object(&project_key()));
        let Some(owner) = owner.map(|record| record.uid.clone()) else {
            return self.create(hub, project_key(), &project());
        };
        if self.plant != Some(Plant::ForgetsOwners) {
            json::set(&mut body, &["spec", "project"], json!(TENANT));
        }
        let uid = uuid_v4(self.time.random.bytes16());
        let exists = Precondition::Object { key: project_key(), uid: owner, revision: None };
        self.write(hub, Write::Create { key, uid, body: body.to_string(), sealed: None }, vec![exists]);
    }

    /// Performs a random user action: a commit that removes a claim or breaks a directory, the deletion of the tenant, or
    /// the removal or registration of its cluster.
    pub(super) fn change_data_or_tenant(&mut self, hub: u64) {
        let cluster = ObjectKey::new(Kind::Cluster, "", CLUSTER);
        let Some(node) = self.hubs.get(&hub) else { return };
        let [project, registered] = [&project_key(), &cluster].map(|key| node.state.object(key).cloned());
        match (self.time.random.below_u64(10), project, registered) {
            (0..=3, ..) => {
                let Some(claim) = self.git.remove_claim(&mut self.time.random) else { return };
                self.time.note(format_args!("commit {} removes the claim {claim}", self.git.head()));
                self.invariants.data.remove_claim(claim);
            }
            (4..=6, ..) => {
                self.git.break_or_fix(&mut self.time.random);
                self.time.note(format_args!("commit {} breaks or fixes a directory", self.git.head()));
            }
            (_, _, None) => self.add_cluster(hub, CLUSTER),
            (7..=8, Some(project), Some(_)) => {
                self.coverage.tenants_deleted += 1;
                self.delete_object(hub, project_key(), &project);
            }
            (9, _, Some(registered)) => self.delete_object(hub, cluster, &registered),
            _ => {}
        }
    }

    /// Approves the swaps that wait. An agent sees one if a commit removes a claim while another claim is missing.
    pub(super) fn approve_swaps(&mut self) {
        let processes = self.agents.values().filter_map(|agent| agent.process.as_ref());
        let with_claims = processes.filter(|_| self.trouble == Some(Trouble::Tenants));
        for (name, old) in with_claims.flat_map(|process| process.waiting_swaps()).collect::<Vec<_>>() {
            let key = ObjectKey::application(&name);
            let Some(record) = self.hubs.get(&self.leader).and_then(|node| node.state.object(&key).cloned()) else {
                continue;
            };
            let mut value = record.value();
            let sync = json!({"prune": true, "syncOptions": [APPROVE_PRUNE_OPTION], "resources": old});
            json::set(&mut value, &["operation"], json!({"initiatedBy": {"username": "admin"}, "sync": sync}));
            self.replace(self.leader, key, &record, &value);
        }
    }

    /// Checks the blobs of a change that an agent is about to store.
    pub(super) fn check_received_content(&mut self, cluster: &str, content: &BTreeSet<Digest>) {
        if self.is_tenants_cluster(cluster) {
            self.coverage.tenant_checkpoints += 1;
            let mut blobs = content.iter().filter_map(|digest| self.blobs.get(digest));
            let finding = blobs.try_for_each(|blob| check_tenant_content(cluster, blob));
            self.record_check(finding);
        }
    }
}
