//! Simulated users. They create, change, sync and delete Applications and ApplicationSets, add and remove clusters, and
//! push commits.
//!
//! Each write goes to a random hub, with the version read from that hub as its precondition, like a patch.

use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, Precondition, State,
    command::{Part, Undeletion, Write},
};
use windlass_model::{
    ids::{Digest, NamespacedName, uuid_v4},
    resource::{APPROVED_ANNOTATION, Kind, RESOURCES_FINALIZER, UNDELETE_HOLD_ANNOTATION, WITHHELD_ANNOTATION},
};

use super::{World, event::Event, gated_rollouts::FLEET_LABEL, hub::Waiter, restores::RestoreStage};
use crate::Trouble;

const SUBJECT: &str = "user:admin";
pub(super) const NAMESPACE: &str = "argocd";

/// Returns the UID of the Cluster with this name, if it is registered.
pub(super) fn cluster_uid<'s>(state: &'s State, name: &str) -> Option<&'s str> {
    let object = state.object(&ObjectKey::new(Kind::Cluster, "", name))?;
    state.cluster(&object.uid).map(|_| &*object.uid)
}

impl World {
    /// Performs one random user action and schedules the next.
    pub(crate) fn client(&mut self) {
        let mean = self.time.profile.client_pause;
        let pause = self.time.around(mean);
        if !self.time.faults {
            return;
        }
        self.time.after(pause, Event::Client);
        let Some(hub) = self.any_hub().filter(|_| !matches!(self.restore, RestoreStage::Idle)) else { return };
        if self.trouble.is_some_and(Trouble::is_in_rings) {
            return self.release_in_rings(hub);
        }
        if self.has_tenant() && self.time.random.chance_per_mille(250) {
            return self.change_data_or_tenant(hub);
        }
        match self.time.random.below_u64(20) {
            0..=2 => self.create_application(hub),
            3..=4 => self.change_policy(hub),
            5 => self.move_application(hub),
            6 => self.delete_application(hub),
            7..=10 => self.sync_application(hub),
            11..=12 => self.change_set(hub),
            13 => self.change_clusters(hub),
            _ => {
                let what = self.git.change(&mut self.time.random);
                self.coverage.commits += 1;
                self.time.note(format_args!("commit {} {what}", self.git.head()));
            }
        }
    }

    pub(crate) fn any_hub(&mut self) -> Option<u64> {
        let up: Vec<u64> = self.hubs.iter().filter(|(_, node)| node.up).map(|(id, _)| *id).collect();
        self.time.random.try_pick(&up).copied()
    }

    /// Proposes a write under a user's name, which is required for approvals to take effect.
    pub(crate) fn write(&mut self, hub: u64, write: Write, preconditions: Vec<Precondition>) {
        let (Write::Create { key, .. } | Write::Replace { key, .. } | Write::Delete { key }) = &write;
        self.time.note(format_args!("client at hub {hub} writes {key}"));
        self.propose(hub, (SUBJECT, Command::Write { writes: vec![write] }), preconditions, Waiter::Client);
    }

    pub(super) fn create(&mut self, hub: u64, key: ObjectKey, body: &Value) {
        let uid = uuid_v4(self.time.random.bytes16());
        self.write(hub, Write::Create { key, uid, body: body.to_string(), sealed: None }, Vec::new());
    }

    pub(super) fn replace(&mut self, hub: u64, key: ObjectKey, record: &ObjectRecord, body: &Value) {
        let (uid, revision) = (record.uid.clone(), Some(record.revision));
        let precondition = Precondition::Object { key: key.clone(), uid, revision };
        self.write(
            hub,
            Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None },
            vec![precondition],
        );
    }

    /// Picks a random object of `kind` from a hub's replica, skipping generated objects and those being deleted.
    fn some(&mut self, hub: u64, kind: Kind) -> Option<(ObjectKey, std::sync::Arc<ObjectRecord>)> {
        let state = &self.hubs.get(&hub)?.state;
        let found = state.objects(kind, None).filter(|(_, record)| record.owners.is_empty() && !record.deleting);
        let found: Vec<_> = found.map(|(key, record)| (key.clone(), std::sync::Arc::clone(record))).collect();
        self.time.random.try_pick(&found).cloned()
    }

    fn some_cluster(&mut self) -> String {
        let names: Vec<String> = self.agents.keys().cloned().collect();
        self.time.random.try_pick(&names).cloned().unwrap_or_default()
    }

    fn create_application(&mut self, hub: u64) {
        let name = format!("a{}", self.time.random.below_u64(self.time.profile.applications.max(1)));
        let path = format!("apps/{name}");
        self.git.ensure(&path);
        let cluster = self.some_cluster();
        let policy = self.some_policy();
        let finalizers = match self.time.random.below_u64(3) {
            0 => json!([]),
            1 => json!([RESOURCES_FINALIZER]),
            _ => json!([format!("{RESOURCES_FINALIZER}/foreground")]),
        };
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "namespace": NAMESPACE, "finalizers": finalizers},
            "spec": spec(&path, &cluster, &name, &policy),
        });
        self.create(hub, ObjectKey::new(Kind::Application, NAMESPACE, name), &body);
    }

    /// Returns a random `syncPolicy`: manual, or automated with random `prune` and `selfHeal`.
    fn some_policy(&mut self) -> Value {
        if self.time.random.chance_per_mille(350) {
            return json!({});
        }
        let (prune, heal) = (self.time.random.chance_per_mille(600), self.time.random.chance_per_mille(600));
        json!({"automated": {"prune": prune, "selfHeal": heal}})
    }

    fn change_policy(&mut self, hub: u64) {
        let policy = self.some_policy();
        let Some((key, record)) = self.some(hub, Kind::Application) else { return };
        let mut value = record.value();
        json::set(&mut value, &["spec", "syncPolicy"], policy);
        self.coverage.policies += 1;
        self.replace(hub, key, &record, &value);
    }

    fn move_application(&mut self, hub: u64) {
        let cluster = self.some_cluster();
        let Some((key, record)) = self.some(hub, Kind::Application) else { return };
        let mut value = record.value();
        json::set(&mut value, &["spec", "destination", "name"], json!(cluster));
        self.coverage.moves += 1;
        self.replace(hub, key, &record, &value);
    }

    fn delete_application(&mut self, hub: u64) {
        let Some((key, record)) = self.some(hub, Kind::Application) else { return };
        self.coverage.deletes += 1;
        self.invariants.data.delete_application(record.uid.clone());
        self.delete_object(hub, key, &record);
    }

    pub(super) fn delete_object(&mut self, hub: u64, key: ObjectKey, record: &ObjectRecord) {
        let precondition = Precondition::Object { key: key.clone(), uid: record.uid.clone(), revision: None };
        self.write(hub, Write::Delete { key }, vec![precondition]);
    }

    fn sync_application(&mut self, hub: u64) {
        let prune = self.time.random.chance_per_mille(500);
        let Some((key, record)) = self.some(hub, Kind::Application) else { return };
        self.request_sync(hub, key, &record, prune);
    }

    pub(super) fn request_sync(&mut self, hub: u64, key: ObjectKey, record: &ObjectRecord, prune: bool) {
        let mut value = record.value();
        let operation = json!({"initiatedBy": {"username": "admin"}, "sync": {"prune": prune}});
        json::set(&mut value, &["operation"], operation);
        self.coverage.operations_asked += 1;
        self.replace(hub, key, record, &value);
    }

    /// Creates, changes or deletes the simulation's only ApplicationSet.
    fn change_set(&mut self, hub: u64) {
        let key = ObjectKey::new(Kind::ApplicationSet, NAMESPACE, "fleet");
        let known = self.hubs.get(&hub).and_then(|node| node.state.object(&key).cloned());
        if let Some(record) = known.as_ref().filter(|_| self.time.random.chance_per_mille(100)) {
            self.coverage.deletes += 1;
            for cluster in self.agents.keys() {
                self.invariants.data.drop_application(format!("fleet-{cluster}"));
            }
            return self.delete_object(hub, key, record);
        }
        if let Some(record) = known.as_ref()
            && self.answer_set(hub, &key, record)
        {
            return;
        }
        let mut elements = Vec::new();
        let clusters: Vec<String> = self.agents.keys().cloned().collect();
        for cluster in clusters {
            if self.time.random.chance_per_mille(700) {
                self.git.ensure(&format!("sets/fleet-{cluster}"));
                elements.push(json!({"cluster": cluster}));
            } else if known.is_some() {
                self.invariants.data.drop_application(format!("fleet-{cluster}"));
            }
        }
        let template = json!({
            "metadata": {"name": "fleet-{{cluster}}"},
            "spec": spec("sets/fleet-{{cluster}}", "{{cluster}}", "fleet", &json!({"automated": {"prune": true, "selfHeal": true}})),
        });
        let hold = *self.time.random.try_pick(&["0", "3s", "20s"]).unwrap_or(&"0");
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "fleet", "namespace": NAMESPACE, "annotations": {UNDELETE_HOLD_ANNOTATION: hold}},
            "spec": {"generators": [{"list": {"elements": elements}}], "template": template},
        });
        self.coverage.sets += 1;
        match known {
            None => self.create(hub, key, &body),
            Some(record) => {
                let mut value = record.value();
                json::set(&mut value, &["spec"], body.get("spec").cloned().unwrap_or_default());
                self.replace(hub, key, &record, &value);
            }
        }
    }

    /// Randomly approves the ApplicationSet's pending deletions or restores deleted Applications. Returns whether it
    /// did either.
    fn answer_set(&mut self, hub: u64, key: &ObjectKey, record: &ObjectRecord) -> bool {
        let mut value = record.value();
        let withheld = json::text(&value, &["metadata", "annotations", WITHHELD_ANNOTATION]).to_owned();
        if !withheld.is_empty() && self.time.random.chance_per_mille(400) {
            json::set(&mut value, &["metadata", "annotations", APPROVED_ANNOTATION], json!(withheld));
            self.coverage.approvals += 1;
            self.replace(hub, key.clone(), record, &value);
            return true;
        }
        let Some(node) = self.hubs.get(&hub) else { return false };
        let names: Vec<String> = node.state.withdrawals(&record.uid).map(|(name, _)| name.name.clone()).collect();
        if names.is_empty() || !self.time.random.chance_per_mille(300) {
            return false;
        }
        let random = &mut self.time.random;
        let applications = names.into_iter().map(|name| Undeletion { name, uid: uuid_v4(random.bytes16()) }).collect();
        let rollout = NamespacedName::new(NAMESPACE, format!("undelete-{:08x}", random.below_u64(u64::from(u32::MAX))));
        let (set, set_uid, rollout_uid) = (key.clone(), record.uid.clone(), uuid_v4(random.bytes16()));
        self.coverage.undeletes += 1;
        let command = Command::Undelete { set, set_uid, applications, rollout, rollout_uid };
        self.propose(hub, (SUBJECT, command), Vec::new(), Waiter::Client);
        true
    }

    /// Picks a random cluster and registers it if it is missing. Otherwise occasionally removes it.
    fn change_clusters(&mut self, hub: u64) {
        let name = self.some_cluster();
        let key = ObjectKey::new(Kind::Cluster, "", name.as_str());
        let known = self.hubs.get(&hub).and_then(|node| node.state.object(&key).cloned());
        match known {
            None => self.add_cluster(hub, &name),
            Some(record) if self.time.random.chance_per_mille(150) => {
                self.coverage.clusters_removed += 1;
                self.clusters_with_leftovers.insert(name);
                self.delete_object(hub, key, &record);
            }
            Some(_) => {}
        }
    }

    pub(crate) fn add_cluster(&mut self, hub: u64, name: &str) {
        let key = ObjectKey::new(Kind::Cluster, "", name);
        let mut body =
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}, "spec": {}});
        if self.is_in_first_fleet(name) || self.has_tenant() {
            json::set(&mut body, &["metadata", "labels", FLEET_LABEL], json!("true"));
        }
        if self.is_tenants_cluster(name) {
            return self.add_tenants_cluster(hub, key, body);
        }
        self.create(hub, key, &body);
    }

    /// Creates join tokens for agents whose cluster is registered but which have not enrolled for it.
    pub(crate) fn invite(&mut self) {
        let Some(hub) = self.any_hub() else { return };
        let names: Vec<String> = self.agents.keys().cloned().collect();
        for name in names {
            let wall = self.wall_of(hub);
            let Some(node) = self.hubs.get(&hub) else { return };
            let Some(uid) = cluster_uid(&node.state, &name).map(str::to_owned) else { continue };
            let Some(agent) = self.agents.get_mut(&name) else { continue };
            if agent.cluster_uid() == Some(uid.as_str()) || agent.token.is_some() {
                continue;
            }
            let hash = Digest(blow_up(self.time.random.bytes16()));
            agent.token = Some(hash);
            let command =
                Command::AddToken { hash, cluster: name.clone(), expires_at: wall.plus(Millis::from_secs(3_600)) };
            self.propose(hub, (SUBJECT, command), Vec::new(), Waiter::Client);
            self.time.after(Millis(200), Event::Enrol(name));
        }
    }
}

fn blow_up(bytes: [u8; 16]) -> [u8; 32] {
    Digest::of(&bytes).0
}

pub(super) fn spec(path: &str, cluster: &str, namespace: &str, policy: &Value) -> Value {
    json!({
        "project": "default",
        "source": {"repoURL": "https://git.sim/fleet", "path": path, "targetRevision": "HEAD"},
        "destination": {"name": cluster, "namespace": format!("ns-{namespace}")},
        "syncPolicy": policy,
    })
}
