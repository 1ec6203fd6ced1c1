//! Tests of `State::apply`, including properties that must be true after any sequence of commands.

mod agent_upgrade;
mod app_of_apps;
mod deletion_safeguard;
mod disconnection;
mod exact_lookups;
mod fleet_tokens;
mod hubs;
mod keys;
mod notifications;
mod operation_times;
mod owners;
pub(crate) mod plans;
mod quarantine;
mod replacements;
mod report_batches;
mod returns;
mod revision_sweep;
mod rules;
mod signatures;
mod sites;
mod status;
mod status_work;
mod sync_counts;
pub(crate) mod visible_changes;

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Effect, Envelope, ObjectKey, Precondition, Rejection, Reply, State,
    command::{Part, PlannedChange, SessionChange, TargetChange, Write},
    deletions::DeletionCommand,
    snapshot,
};
use windlass_model::{
    ids::{Digest, Generation, Incarnation, NamespacedName, Ordinal, ReceiptSeq, RequestId, StateRevision},
    resource::{Kind, RESOURCES_FINALIZER, RolloutCause, RolloutPhase},
    status::{HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::message::{
    Assignment, AssignmentPolicy, AssignmentReceipt, Automated, BundleRef, Cascade, Operation, OperationReport, Receipt,
};

use crate::agents::desired;

pub(crate) const CLUSTER: &str = "cluster-uid";

/// A state and a simulated hub that proposes commands to it.
#[derive(Default)]
pub(crate) struct Hub {
    pub(crate) is_resolver_stopped: bool,
    pub(crate) state: State,
    pub(crate) requests: u64,
    pub(crate) effects: Vec<Effect>,
    /// The wall-clock time of the proposing hub.
    pub(crate) clock: Millis,
}

impl Hub {
    pub(crate) fn new() -> Self {
        Self::at_version(windlass_hub_core::STATE_VERSION)
    }

    pub(crate) fn at_version(version: u32) -> Self {
        let clock = Millis::from_secs(1_000);
        let mut hub = Self { clock, ..Self::default() };
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        let bootstrap = Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids };
        hub.apply(bootstrap).unwrap();
        hub.apply(Command::RaiseVersion { version }).unwrap();
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "east"}});
        hub.create(Kind::Cluster, "", "east", CLUSTER, cluster).unwrap();
        let (hash, serial) = (Digest::of(b"first"), [9; 16]);
        let expires_at = Millis::from_secs(2_000);
        hub.apply(Command::AddToken { hash, cluster: "east".to_owned(), expires_at }).unwrap();
        hub.apply(Command::RedeemToken { hash, key: Digest([9; 32]), serial }).unwrap();
        let (cluster, incarnation) = (CLUSTER.to_owned(), Incarnation(1));
        let changes = vec![
            SessionChange::Connected { cluster: cluster.clone(), incarnation, serial },
            SessionChange::Disconnected { cluster, incarnation },
        ];
        hub.apply(Command::Batch { hub: 1, sessions: changes, receipts: Vec::new() }).unwrap();
        hub
    }

    pub(crate) fn envelope(&mut self, command: Command, preconditions: Vec<Precondition>) -> Envelope {
        self.requests += 1;
        let mut request = [0; 16];
        request[..8].copy_from_slice(&self.requests.to_le_bytes());
        Envelope {
            request: RequestId(request),
            subject: "user:test".to_owned(),
            source: "test".to_owned(),
            proposed_at: self.clock,
            preconditions,
            command,
        }
    }

    /// Applies a command, and then resolves the dependencies as the leader does.
    pub(crate) fn apply(&mut self, command: Command) -> Result<Reply, Rejection> {
        let result = self.apply_alone(command);
        if self.is_resolver_stopped {
            return result;
        }
        let mut effects = std::mem::take(&mut self.effects);
        for command in windlass_hub_core::dependencies::resolver::DependencyResolver::new(&self.state).all_commands() {
            self.apply_alone(command).unwrap();
            effects.append(&mut self.effects);
        }
        self.effects = effects;
        result
    }

    pub(crate) fn apply_alone(&mut self, command: Command) -> Result<Reply, Rejection> {
        let envelope = self.envelope(command, Vec::new());
        let applied = self.state.apply(&envelope);
        self.effects = applied.effects;
        applied.result
    }

    pub(crate) fn create(
        &mut self,
        kind: Kind,
        namespace: &str,
        name: &str,
        uid: &str,
        body: Value,
    ) -> Result<Reply, Rejection> {
        let key = ObjectKey::new(kind, namespace, name);
        let write = Write::Create { key, uid: uid.to_owned(), body: body.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] })
    }

    pub(crate) fn application(&mut self, name: &str, uid: &str, finalizers: &[&str]) {
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "finalizers": finalizers},
            "spec": {"destination": {"name": "east"}},
        });
        self.create(Kind::Application, "argocd", name, uid, body).unwrap();
    }

    pub(crate) fn delete(&mut self, name: &str) {
        let key = ObjectKey::new(Kind::Application, "argocd", name);
        self.apply(Command::Write { writes: vec![Write::Delete { key }] }).unwrap();
        self.send_deletions();
    }

    /// Creates the tombstones of the due deletions, as an export does. The cluster has no session that would.
    pub(crate) fn send_deletions(&mut self) {
        if self.state.due_deletions(CLUSTER).next().is_some() {
            let earlier = std::mem::take(&mut self.effects);
            self.apply(DeletionCommand::Export { cluster: CLUSTER.to_owned() }.into()).unwrap();
            self.effects.splice(..0, earlier);
        }
    }

    pub(crate) fn target(&mut self, name: &str, uid: &str, content: &str, automated: bool) -> Result<Reply, Rejection> {
        let rollout = NamespacedName::new("argocd", format!("r{}", self.requests));
        self.activate(rollout, ObjectKey::new(Kind::Application, "argocd", name), change(name, uid, content, automated))
    }

    pub(crate) fn activate(
        &mut self,
        rollout: NamespacedName,
        owner: ObjectKey,
        change: TargetChange,
    ) -> Result<Reply, Rejection> {
        let (rollout_uid, changes) = (format!("uid-{}", rollout.name), vec![self.planned(change)]);
        self.apply(Command::Activate { rollout, rollout_uid, owner, cause: RolloutCause::Commit, parts: 0, changes })
    }

    /// Wraps a change as if it had been planned against the current state.
    pub(crate) fn planned(&self, change: TargetChange) -> PlannedChange {
        let key = ObjectKey::application(&change.application);
        let target = self.state.assignment(&change.application).and_then(|record| record.target.as_ref());
        let generation = self.state.object(&key).map(|record| record.generation).unwrap_or_default();
        PlannedChange { generation, replaces: target.map(|bundle| bundle.digest), change }
    }

    pub(crate) fn receipt(
        &mut self,
        seq: u64,
        name: &str,
        content: &str,
        health: HealthStatus,
    ) -> Result<Reply, Rejection> {
        let application = NamespacedName::new("argocd", name);
        let record = self.state.assignment(&application).cloned();
        let digest = Some(Digest::of(content.as_bytes()));
        let receipt = AssignmentReceipt {
            application,
            uid: record.as_ref().map(|record| record.uid.clone()).unwrap_or_default(),
            ordinal: record.map(|record| record.ordinal).unwrap_or_default(),
            target: digest,
            applied: digest,
            sync: SyncStatus::Synced,
            health,
            worst_health: health,
            message: String::new(),
            operation: None,
            detail: None,
            observed_at: Millis(0),
            health_of_existing: None,
        };
        self.receipts(seq, Receipt::V1(receipt))
    }

    pub(crate) fn receipts(&mut self, seq: u64, receipt: Receipt) -> Result<Reply, Rejection> {
        let (incarnation, up_to) = (Incarnation(1), ReceiptSeq(seq));
        self.apply(Command::Receipts { cluster: CLUSTER.to_owned(), incarnation, up_to, receipts: vec![receipt] })
    }

    pub(crate) fn object(&self, name: &str) -> Option<Value> {
        let record = self.state.object(&ObjectKey::new(Kind::Application, "argocd", name))?;
        Some(record.value())
    }

    pub(crate) fn generation(&self) -> Generation {
        self.state.cluster(CLUSTER).unwrap().generation
    }
}

pub(crate) fn bundle(content: &str) -> BundleRef {
    BundleRef::new(Digest::of(content.as_bytes()), format!("commit-of-{content}"))
}

pub(crate) fn change(name: &str, uid: &str, content: &str, automated: bool) -> TargetChange {
    let automated = automated.then_some(Automated { prune: true, self_heal: true, allow_empty: false });
    TargetChange {
        application: NamespacedName::new("argocd", name),
        uid: uid.to_owned(),
        cluster: Some(CLUSTER.to_owned()),
        tracking_name: name.to_owned(),
        namespace: "shop".to_owned(),
        target: Some(bundle(content)),
        policy: AssignmentPolicy { automated, ..AssignmentPolicy::default() },
        conditions: Vec::new(),
        blockers: Vec::new(),
        notes: Default::default(),
        source_type: "Directory".to_owned(),
        images: Vec::new(),
    }
}

pub(crate) fn at<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

#[test]
fn a_change_is_deployed_and_verified_by_a_status_report() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "u1", "v1", true).unwrap();
    let application = NamespacedName::new("argocd", "web");
    let record = hub.state.assignment(&application).unwrap();
    assert_eq!((record.ordinal, record.released.clone()), (Ordinal(1), Some(bundle("v1"))));
    assert_eq!(record.last_good, None);
    let value = hub.object("web").unwrap();
    assert_eq!((at(&value, "/status/sync/status"), at(&value, "/status/health/status")), ("OutOfSync", "Missing"));

    hub.receipt(1, "web", "v1", HealthStatus::Progressing).unwrap();
    let rollout = hub.state.assignment(&application).unwrap().rollout.clone().unwrap();
    assert_eq!(hub.state.rollout(&rollout).unwrap().phase, RolloutPhase::Progressing);
    hub.receipt(2, "web", "v1", HealthStatus::Healthy).unwrap();
    let value = hub.object("web").unwrap();
    assert_eq!((at(&value, "/status/sync/status"), at(&value, "/status/health/status")), ("Synced", "Healthy"));
    assert_eq!(at(&value, "/status/sync/revision"), "commit-of-v1");
    assert_eq!(hub.state.rollout(&rollout).unwrap().phase, RolloutPhase::Succeeded);
    assert_eq!(hub.state.assignment(&application).unwrap().last_good, Some(bundle("v1")));

    // A later change that fails does not move `last_good`.
    hub.target("web", "u1", "v2", true).unwrap();
    hub.receipt(3, "web", "v2", HealthStatus::Degraded).unwrap();
    let record = hub.state.assignment(&application).unwrap();
    assert_eq!(record.last_good, Some(bundle("v1")));
    assert_eq!(hub.state.rollout(record.rollout.as_ref().unwrap()).unwrap().phase, RolloutPhase::Degraded);
}

#[test]
fn an_unchanged_target_changes_nothing_for_the_agent() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "u1", "v1", true).unwrap();
    let generation = hub.generation();
    hub.target("web", "u1", "v1", true).unwrap();
    assert_eq!(hub.generation(), generation);
    assert_eq!(hub.state.rollouts().count(), 1);
}

#[test]
fn outdated_plans_and_preconditions_change_nothing() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "another-uid", "v1", true).unwrap();
    assert!(hub.state.assignment(&NamespacedName::new("argocd", "web")).is_none());
    let key = ObjectKey::new(Kind::Application, "argocd", "web");
    let stale = Precondition::Object { key: key.clone(), uid: "u0".to_owned(), revision: None };
    let envelope = hub.envelope(Command::Write { writes: vec![Write::Delete { key }] }, vec![stale]);
    assert!(matches!(hub.state.apply(&envelope).result, Err(Rejection::Conflict { .. })));
    assert!(hub.object("web").is_some());
}

#[test]
fn a_retried_request_gets_the_original_response() {
    let mut hub = Hub::new();
    let key = ObjectKey::new(Kind::ConfigMap, "default", "a");
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}).to_string();
    let write = Write::Create { key, uid: "u".to_owned(), body, sealed: None };
    let envelope = hub.envelope(Command::Write { writes: vec![write] }, Vec::new());
    let first = hub.state.apply(&envelope);
    let hash = snapshot::hash(&hub.state);
    let second = hub.state.apply(&envelope);
    assert_eq!(first.result, second.result);
    assert!(second.effects.is_empty());
    assert_eq!(snapshot::hash(&hub.state), hash);
    let remembered = hub.state.internals().requests.get(&envelope.request).unwrap().result.clone().unwrap();
    assert!(remembered.bodies.is_empty(), "written objects are not stored a second time");
}

#[test]
fn a_healthy_bundle_with_unpruned_resources_becomes_the_rollback_target() {
    let last_good = |version: u32| {
        let mut hub = Hub::running(true);
        hub.state.meta_mut().version = version;
        let name = NamespacedName::new("argocd", "web");
        hub.target("web", "u1", "v2", true).unwrap();
        let record = hub.state.assignment(&name).unwrap().clone();
        let digest = Some(Digest::of(b"v2"));
        let known = record.receipt.clone().unwrap();
        let (ordinal, sync) = (record.ordinal, SyncStatus::OutOfSync);
        let receipt = AssignmentReceipt { ordinal, target: digest, applied: digest, sync, ..known };
        hub.receipts(9, Receipt::V1(receipt)).unwrap();
        hub.state.assignment(&name).unwrap().last_good.clone()
    };
    assert_eq!(last_good(windlass_hub_core::STATE_VERSION), Some(bundle("v2")));
    assert_eq!(last_good(5), Some(bundle("v1")));
}

#[test]
fn deletion_status_depends_on_the_state_version() {
    let health = |version: u32| {
        let mut hub = Hub::new();
        hub.state.meta_mut().version = version;
        hub.application("web", "u1", &[RESOURCES_FINALIZER]);
        hub.target("web", "u1", "v1", true).unwrap();
        let before = hub.status("/health/status");
        hub.delete("web");
        (before, hub.status("/health/status"))
    };
    let (before, after) = health(5);
    assert_eq!(before, after);
    assert_ne!(after, "Unknown");
    assert_eq!(health(windlass_hub_core::STATE_VERSION).1, "Unknown");
}

#[test]
fn a_comparison_is_awaited_only_from_a_connected_agent_that_has_not_reported_on_the_target() {
    let mut hub = Hub::new();
    let awaits = |hub: &Hub| hub.state.status_inputs(&NamespacedName::new("argocd", "shop"), "a1").awaits_comparison();
    hub.application("shop", "a1", &[]);
    hub.target("shop", "a1", "v1", true).unwrap();
    assert!(!awaits(&hub), "the agent is not connected");
    let serial = hub.state.cluster(CLUSTER).unwrap().serial.unwrap();
    let connected = SessionChange::Connected { cluster: CLUSTER.to_owned(), incarnation: Incarnation(1), serial };
    hub.apply(Command::Batch { hub: 1, sessions: vec![connected], receipts: Vec::new() }).unwrap();
    assert!(awaits(&hub));
    hub.receipt(1, "shop", "v1", HealthStatus::Healthy).unwrap();
    assert!(!awaits(&hub));
    hub.target("shop", "a1", "v2", true).unwrap();
    assert!(awaits(&hub), "the report is about an earlier target");
}

#[test]
fn the_images_of_the_target_are_shown_only_while_an_agent_reports_on_it() {
    let (mut hub, name) = (Hub::new(), NamespacedName::new("argocd", "shop"));
    let shown = |hub: &Hub| {
        let (mut read, inputs) = (hub.object("shop").unwrap(), hub.state.status_inputs(&name, "a1"));
        crate::status::add_computed_conditions(&mut read, &inputs, Millis(0));
        read["status"]["summary"]["images"].is_array()
    };
    hub.application("shop", "a1", &[RESOURCES_FINALIZER]);
    let change = TargetChange { images: vec!["shop:1".to_owned()], ..change("shop", "a1", "v1", true) };
    hub.activate(NamespacedName::new("argocd", "first"), ObjectKey::application(&name), change).unwrap();
    assert!(!shown(&hub));
    hub.receipt(1, "shop", "v1", HealthStatus::Healthy).unwrap();
    assert!(shown(&hub));
    hub.delete("shop");
    assert!(!shown(&hub));
}

#[test]
fn deletion_waits_for_the_agent() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[RESOURCES_FINALIZER, "example.com/other"]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.delete("web");
    let value = hub.object("web").expect("the deletion waits for the agent");
    assert!(at(&value, "/status/conditions/0/message").starts_with("AgentUnreachable"), "{value}");
    let delta = desired::delta(&hub.state, CLUSTER, hub.state.meta().epoch, Generation(1));
    assert_eq!(delta[0].tombstones.len(), 1);
    assert_eq!(delta[0].tombstones[0].cascade, Cascade::Background);

    let ended =
        Receipt::Ended { application: NamespacedName::new("argocd", "web"), uid: "u1".to_owned(), kept: String::new() };
    hub.receipts(1, ended).unwrap();
    let value = hub.object("web").expect("another finalizer keeps the object");
    assert_eq!(value["metadata"]["finalizers"], json!(["example.com/other"]));
    assert!(hub.state.cluster(CLUSTER).unwrap().tombstones.is_empty());
}

#[test]
fn the_audit_log_says_once_what_a_deletion_kept() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[RESOURCES_FINALIZER]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.delete("web");
    for number in [1, 2] {
        let (application, kept) = (NamespacedName::new("argocd", "web"), "Namespace shop".to_owned());
        hub.receipts(number, Receipt::Ended { application, uid: "u1".to_owned(), kept }).unwrap();
    }
    assert!(hub.object("web").is_none());
    let records = hub.state.decisions_after(0).filter(|link| format!("{link:?}").contains("Namespace shop"));
    assert_eq!(records.count(), 1);
}

#[test]
fn an_agent_that_lost_its_disk_gets_the_assignment_that_it_must_delete() {
    let mut hub = Hub::new();
    hub.state.meta_mut().version = windlass_hub_core::STATE_VERSION;
    hub.application("web", "u1", &[RESOURCES_FINALIZER]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.receipt(1, "web", "v1", HealthStatus::Healthy).unwrap();
    hub.target("web", "u1", "v2", true).unwrap();
    hub.delete("web");
    let epoch = hub.state.meta().epoch;
    let told = |hub: &Hub, generation| desired::delta(&hub.state, CLUSTER, epoch, generation).remove(0).assignments;
    let assignment = told(&hub, Generation::ZERO).remove(0);
    let released = assignment.released.map(|bundle| bundle.digest);
    assert_eq!(
        (assignment.uid.as_str(), released),
        ("u1", Some(Digest::of(b"v1"))),
        "the deletion uses the hooks that were deployed"
    );
    assert!(hub.state.bundles().any(|digest| digest == Digest::of(b"v1")), "the deployed bundle is kept");
    assert!(told(&hub, Generation(1)).is_empty(), "an agent with its disk already has the assignment");

    let ended =
        Receipt::Ended { application: NamespacedName::new("argocd", "web"), uid: "u1".to_owned(), kept: String::new() };
    hub.receipts(2, ended).unwrap();
    assert!(told(&hub, Generation::ZERO).is_empty());
}

#[test]
fn lost_renewals_do_not_invalidate_the_certificate_in_use() {
    let mut hub = Hub::new();
    hub.state.meta_mut().version = windlass_hub_core::STATE_VERSION;
    let record = hub.state.cluster(CLUSTER).unwrap().clone();
    let (used, key) = (record.serial.unwrap(), record.key.unwrap());
    for serial in [[21; 16], [22; 16], [23; 16]] {
        hub.apply(Command::RenewCertificate { cluster: CLUSTER.to_owned(), key, serial }).unwrap();
        hub.state.admit(CLUSTER, &used, record.incarnation).unwrap();
    }
    let serial = [23; 16];
    let connected = SessionChange::Connected { cluster: CLUSTER.to_owned(), incarnation: record.incarnation, serial };
    hub.apply(Command::Batch { hub: 1, sessions: vec![connected], receipts: Vec::new() }).unwrap();
    assert!(hub.state.admit(CLUSTER, &used, record.incarnation).is_err(), "its successor was used");
}

#[test]
fn deletion_without_a_finalizer_orphans_the_resources() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.delete("web");
    assert!(hub.object("web").is_none());
    let tombstones = &hub.state.cluster(CLUSTER).unwrap().tombstones;
    assert_eq!(tombstones.values().map(|tombstone| tombstone.cascade).collect::<Vec<_>>(), [Cascade::Orphan]);
}

#[test]
fn removing_the_finalizer_orphans_the_remaining_resources() {
    let mut hub = Hub::new();
    hub.state.meta_mut().version = windlass_hub_core::STATE_VERSION;
    hub.application("web", "u1", &[RESOURCES_FINALIZER]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.delete("web");
    let told = hub.state.cluster(CLUSTER).unwrap().generation;
    let mut value = hub.object("web").expect("the deletion waits for the agent");
    value["metadata"]["finalizers"] = json!([]);
    let key = ObjectKey::new(Kind::Application, "argocd", "web");
    hub.apply(Command::Write {
        writes: vec![Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None }],
    })
    .unwrap();
    assert!(hub.object("web").is_none());
    let delta = desired::delta(&hub.state, CLUSTER, hub.state.meta().epoch, told);
    let cascades: Vec<Cascade> = delta[0].tombstones.iter().map(|tombstone| tombstone.cascade).collect();
    assert_eq!(cascades, [Cascade::Orphan], "the agent gets the new deletion mode");
}

#[test]
fn removing_a_cluster_completes_its_pending_deletions() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[RESOURCES_FINALIZER]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.delete("web");
    assert!(hub.object("web").is_some());
    let key = ObjectKey::new(Kind::Cluster, "", "east");
    hub.apply(Command::Write { writes: vec![Write::Delete { key }] }).unwrap();
    assert!(hub.object("web").is_none());
    assert!(hub.effects.iter().any(|effect| matches!(effect, Effect::Disconnect { keep_serial: None, .. })));
}

#[test]
fn an_operation_is_numbered_and_leaves_the_object() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "u1", "v1", false).unwrap();
    let rollout = hub.state.rollouts().next().unwrap().1.clone();
    assert_eq!(
        rollout.phase,
        RolloutPhase::Succeeded,
        "an Application without automated sync does not block its rollout"
    );
    let mut value = hub.object("web").unwrap();
    value["operation"] = json!({"sync": {}});
    let key = ObjectKey::new(Kind::Application, "argocd", "web");
    let body = value.to_string();
    let write = Write::Replace { key, part: Part::Main, body, sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    let operation = Operation {
        id: windlass_model::ids::OperationId(99),
        bundle: None,
        prune: false,
        dry_run: false,
        force: false,
        resources: Vec::new(),
        sync_options: Vec::new(),
        terminate: false,
        initiated_by: String::new(),
        confirmed_deletions: None,
        ends_running: false,
    };
    let application = NamespacedName::new("argocd", "web");
    hub.apply(Command::Operate {
        application: application.clone(),
        uid: "u1".to_owned(),
        operation,
        notes: Default::default(),
    })
    .unwrap();
    assert_eq!(hub.object("web").unwrap().get("operation"), None);
    let operation = hub.state.assignment(&application).unwrap().operation.clone().unwrap();
    assert_eq!((operation.id.0, operation.initiated_by.as_str()), (1, "user:test"));

    // A finished operation is not sent again to an agent that has lost its local state.
    hub.receipt(1, "web", "v1", HealthStatus::Healthy).unwrap();
    let receipt = hub.state.assignment(&application).unwrap().receipt.clone().unwrap();
    let report = |phase| OperationReport {
        id: Some(operation.id),
        bundle: Digest([1; 32]),
        phase,
        message: String::new(),
        started_at: Millis::from_secs(1),
        finished_at: None,
        retries: 0,
        code: None,
    };
    for (seq, phase, is_asked) in [(2, OperationPhase::Running, true), (3, OperationPhase::Succeeded, false)] {
        let receipt = AssignmentReceipt { operation: Some(report(phase)), ..receipt.clone() };
        hub.receipts(seq, Receipt::V1(receipt)).unwrap();
        let assignment = hub.state.assignment(&application).unwrap().assignment(&application);
        assert_eq!(assignment.operation.is_some(), is_asked, "{phase:?}");
    }
}

#[test]
fn a_token_does_not_follow_its_cluster_to_another_project() {
    let mut hub = Hub::new();
    let (hash, key) = (Digest::of(b"kept"), ObjectKey::new(Kind::Cluster, "", "east"));
    let expires_at = hub.clock.plus(Millis::from_secs(600));
    hub.apply(Command::AddToken { hash, cluster: "east".to_owned(), expires_at }).unwrap();
    for (spec, stays) in [(json!({"servers": ["https://east"]}), true), (json!({"project": "other"}), false)] {
        let mut cluster = hub.state.object(&key).unwrap().value();
        cluster["spec"] = spec;
        let write = Write::Replace { key: key.clone(), part: Part::Main, body: cluster.to_string(), sealed: None };
        hub.apply(Command::Write { writes: vec![write] }).unwrap();
        assert_eq!(hub.state.token(&hash).is_some(), stays);
    }
}

#[test]
fn tokens_admit_one_key_until_they_expire() {
    let mut hub = Hub::new();
    let hash = Digest::of(b"secret");
    let expires_at = Millis::from_secs(2_000);
    hub.apply(Command::AddToken { hash, cluster: "east".to_owned(), expires_at }).unwrap();
    let redeem = |key: u8, serial: u8| Command::RedeemToken { hash, key: Digest([key; 32]), serial: [serial; 16] };
    let reply = hub.apply(redeem(1, 1)).unwrap();
    assert_eq!(reply.cluster, Some(("east".to_owned(), CLUSTER.to_owned())));
    assert!(hub.apply(redeem(2, 2)).is_err(), "another key");
    hub.apply(redeem(1, 3)).expect("the same key may fetch its certificate again");
    let (first, third) = ([1; 16], [3; 16]);
    hub.state.admit(CLUSTER, &first, Incarnation(1)).expect("until the new certificate is used");
    let connected =
        SessionChange::Connected { cluster: CLUSTER.to_owned(), incarnation: Incarnation(2), serial: third };
    hub.apply(Command::Batch { hub: 1, sessions: vec![connected], receipts: Vec::new() }).unwrap();
    assert!(hub.effects.contains(&Effect::Admitted { cluster: CLUSTER.to_owned() }), "older sessions are ended");
    assert!(hub.state.admit(CLUSTER, &first, Incarnation(2)).is_err(), "the old certificate");
    assert!(hub.state.admit(CLUSTER, &third, Incarnation(1)).is_err(), "an older process");
    assert!(hub.state.admit("nobody", &third, Incarnation(2)).is_err());

    let mut late = hub.envelope(redeem(1, 4), Vec::new());
    late.proposed_at = Millis::from_secs(3_000);
    assert!(hub.state.apply(&late).result.is_err(), "expired");
}

#[test]
fn two_clusters_cannot_claim_one_url() {
    let mut hub = Hub::new();
    let cluster = |name: &str| {
        json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name},
            "spec": {"servers": ["https://a"]},
        })
    };
    hub.create(Kind::Cluster, "", "a", "ua", cluster("a")).unwrap();
    let error = hub.create(Kind::Cluster, "", "b", "ub", cluster("b")).unwrap_err();
    assert!(error.to_string().contains("belongs to the cluster \"a\""), "{error}");
}

#[test]
fn a_namespace_is_needed_and_protected() {
    let mut hub = Hub::new();
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}});
    let missing = hub.create(Kind::ConfigMap, "nowhere", "a", "u", config.clone()).unwrap_err();
    assert_eq!(missing.to_string(), "namespaces \"nowhere\" not found");
    hub.create(Kind::ConfigMap, "default", "a", "u", config).unwrap();
    let key = ObjectKey::new(Kind::Namespace, "", "argocd");
    assert!(hub.apply(Command::Write { writes: vec![Write::Delete { key }] }).is_err());
}

#[test]
fn outdated_status_reports_are_ignored() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.receipt(5, "web", "v1", HealthStatus::Healthy).unwrap();
    hub.receipt(4, "web", "v1", HealthStatus::Degraded).unwrap();
    assert_eq!(
        at(&hub.object("web").unwrap(), "/status/health/status"),
        "Healthy",
        "an older sequence number is ignored"
    );
    hub.receipt(6, "web", "v1", HealthStatus::Degraded).unwrap();
    assert_eq!(at(&hub.object("web").unwrap(), "/status/health/status"), "Degraded");
}

/// One step of a random sequence of commands.
#[derive(Clone, Debug)]
enum Step {
    Create(u8),
    Target(u8, u8),
    Delete(u8),
    Receipt(u8, u8),
    Ended(u8),
    Tick(u32),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..4_u8).prop_map(Step::Create),
        (0..4_u8, 0..3_u8).prop_map(|(app, content)| Step::Target(app, content)),
        (0..4_u8).prop_map(Step::Delete),
        (0..4_u8, 0..3_u8).prop_map(|(app, content)| Step::Receipt(app, content)),
        (0..4_u8).prop_map(Step::Ended),
        any::<u32>().prop_map(Step::Tick),
    ]
}

fn run(hub: &mut Hub, seq: &mut u64, step: &Step) {
    let name = |app: u8| format!("app{app}");
    let key = |app: u8| ObjectKey::new(Kind::Application, "argocd", name(app));
    let uid = |hub: &Hub, app: u8| hub.state.object(&key(app)).map(|record| record.uid.clone()).unwrap_or_default();
    // Commands may be rejected. Only the resulting state is checked.
    match step {
        Step::Create(app) if hub.state.object(&key(*app)).is_none() => {
            let uid = format!("u{}", hub.requests);
            hub.application(&name(*app), &uid, &[RESOURCES_FINALIZER]);
        }
        Step::Create(_) => {}
        Step::Target(app, content) => {
            let uid = uid(hub, *app);
            let _ = hub.target(&name(*app), &uid, &content.to_string(), true);
        }
        Step::Delete(app) => {
            let _ = hub.apply(Command::Write { writes: vec![Write::Delete { key: key(*app) }] });
        }
        Step::Receipt(app, content) => {
            *seq += 1;
            let _ = hub.receipt(*seq, &name(*app), &content.to_string(), HealthStatus::Healthy);
        }
        Step::Ended(app) => {
            *seq += 1;
            let ended = Receipt::Ended { application: key(*app).name, uid: uid(hub, *app), kept: String::new() };
            let _ = hub.receipts(*seq, ended);
        }
        Step::Tick(elapsed) => {
            let _ = hub.apply(Command::Tick { elapsed: Millis(u64::from(*elapsed)) });
        }
    }
}

/// Returns whether the indexes of assignments and tombstones agree with a scan of all records.
fn finds_every_assignment(state: &State) -> bool {
    let clusters = state.clusters().map(|(uid, _)| uid.as_str());
    let living = state.objects(Kind::Application, None).filter(|(_, record)| !record.deleting);
    let unassigned = living.map(|(key, _)| &key.name).filter(|name| state.assignment(name).is_none());
    state.clusters_with_tombstones().eq(state.clusters().filter(|(_, record)| !record.tombstones.is_empty()))
        && state.unassigned_applications().eq(unassigned)
        && clusters.chain(["gone"]).all(|uid| {
            let all = state.assignments().filter(|(_, record)| record.cluster == uid);
            state.assignments_of(uid).eq(all)
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Counters never decrease, a snapshot restores the same state, and each delta contains every changed assignment.
    #[test]
    fn histories_keep_the_invariants(steps in proptest::collection::vec(step(), 1..60)) {
        let mut hub = Hub::new();
        let mut seq = 0;
        for step in &steps {
            let before = hub.state.clone();
            run(&mut hub, &mut seq, step);
            let (old, new) = (before.meta(), hub.state.meta());
            prop_assert!(old.revision <= new.revision && old.now <= new.now && old.wall <= new.wall);
            prop_assert!(new.now.since(old.now) <= windlass_hub_core::apply::TICK_MAX);
            prop_assert!(before.cluster(CLUSTER).unwrap().generation <= hub.generation());
            for (name, record) in before.assignments() {
                match hub.state.assignment(name) {
                    Some(now) => prop_assert!(now.uid != record.uid || now.ordinal >= record.ordinal),
                    // A removed assignment must have a tombstone.
                    None => {
                        let tombstones = &hub.state.cluster(CLUSTER).unwrap().tombstones;
                        prop_assert!(tombstones.values().any(|tombstone| tombstone.uid == record.uid));
                    }
                }
            }
            let from = before.cluster(CLUSTER).unwrap().generation;
            let parts = desired::delta(&hub.state, CLUSTER, new.epoch, from);
            let told: Vec<_> = parts.iter().flat_map(|part| &part.assignments).map(|one| &one.application).collect();
            // A change of `last_good` alone is not sent. The agent gets it with the next change.
            let seen = |state: &State, name: &NamespacedName| {
                state.assignment(name).map(|record| Assignment { last_good: None, ..record.assignment(name) })
            };
            for (name, _) in hub.state.assignments() {
                let changed = seen(&before, name) != seen(&hub.state, name);
                prop_assert!(!changed || told.contains(&name), "{name} changed but is not in the agent's delta");
            }
            prop_assert!(finds_every_assignment(&hub.state));
        }
        let mut records = Vec::new();
        snapshot::write::<snapshot::SnapshotError>(&hub.state, |record| {
            records.push(record);
            Ok(())
        }).unwrap();
        let restored = snapshot::read(records.iter().map(Vec::as_slice)).unwrap();
        prop_assert_eq!(snapshot::hash(&restored), snapshot::hash(&hub.state));
        prop_assert!(finds_every_assignment(&restored));
        prop_assert!(snapshot::read(records.iter().take(records.len() - 1).map(Vec::as_slice)).is_err());
    }
}

#[test]
fn changed_resource_details_raise_the_resource_version() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.receipt(1, "web", "v1", HealthStatus::Healthy).unwrap();
    let name = NamespacedName::new("argocd", "web");
    let receipt = hub.state.assignment(&name).unwrap().receipt.clone().unwrap();
    let report = |hub: &mut Hub, seq: u64, detail: &str| {
        let detail = Some(Digest::of(detail.as_bytes()));
        hub.receipts(seq, Receipt::V1(AssignmentReceipt { detail, ..receipt.clone() })).unwrap();
        hub.state.object(&ObjectKey::new(Kind::Application, "argocd", "web")).unwrap().revision
    };
    let first = report(&mut hub, 2, "one");
    assert_eq!(report(&mut hub, 3, "one"), first, "the details are unchanged");
    let second = report(&mut hub, 4, "two");
    assert_eq!(second.0, first.0 + 1, "one revision for one changed object");
}
