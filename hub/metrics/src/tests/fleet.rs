//! Builds the state of a fleet whose ApplicationSets follow a rollout policy. The benchmark uses it too.

use std::{fmt, sync::Arc};

use serde_json::{Value, json};
use windlass_decide::{
    planner::{self, ApplicationRender, PlanLimits, Plans, Renders, SetOutcome, SetRender},
    rollouts::Controller,
};
use windlass_formats::time::Millis;
use windlass_generate::GeneratorRun;
use windlass_hub_core::{
    Command, Envelope, ObjectKey, STATE_VERSION, State,
    command::{ReceiptBatch, SessionChange, TargetChange, Write},
};
use windlass_metrics::{Exporter, Exposition};
use windlass_model::{
    ids::{Digest, Incarnation, NamespacedName, ReceiptSeq, RequestId},
    resource::{Kind, RolloutCause, SyncWindow},
    status::{HealthStatus, OperationPhase, SyncStatus},
    windows::Calendar,
};
use windlass_protocol::message::{AssignmentPolicy, AssignmentReceipt, Automated, BundleRef, OperationReport, Receipt};
use windlass_rollout::Input;

use super::{FleetSettings, SyncHistory, write_fleet};

/// The time of every scrape, which is later than every command.
pub(crate) const SCRAPE_TIME: Millis = Millis::from_secs(5_000);

/// An exporter of one state.
pub(crate) struct Leader(pub(crate) Arc<State>, pub(crate) FleetSettings);

impl Exporter for Leader {
    type Memory = SyncHistory;

    fn write(&self, out: &mut Exposition<'_>, history: &mut SyncHistory) -> fmt::Result {
        let usage =
            write_fleet(out, &self.0, &windlass_decide::settings::quotas::Unmeasured, &self.1, history, SCRAPE_TIME)?;
        out.limits(&usage.limits)
    }
}

struct NoCalendar;

impl Calendar for NoCalendar {
    fn next(&self, _: &SyncWindow, _: Millis) -> Result<Option<Millis>, String> {
        Ok(None)
    }

    fn last(&self, _: &SyncWindow, _: Millis) -> Result<Option<Millis>, String> {
        Ok(None)
    }
}

/// Connected clusters `c0`, `c1` and so on, each with the Application `SET-CLUSTER` of every ApplicationSet.
pub(crate) struct Fleet {
    pub(crate) state: State,
    renders: Renders,
    controller: Controller,
    requests: u64,
    clusters: Vec<String>,
}

fn application(set: &str, cluster: &str) -> NamespacedName {
    NamespacedName::new("argocd", format!("{set}-{cluster}"))
}

impl Fleet {
    pub(crate) fn new(clusters: usize) -> Self {
        let (state, clusters) = (State::default(), (0..clusters).map(|number| format!("c{number}")).collect());
        let mut fleet =
            Self { controller: Controller::new(&state), state, renders: Renders::default(), requests: 0, clusters };
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        fleet.apply(Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids });
        fleet.apply(Command::RaiseVersion { version: STATE_VERSION });
        let steps = json!([{"name": "tenth", "take": "10%"}, {"name": "rest"}]);
        fleet.create(Kind::RolloutPolicy, "careful", json!({"spec": {"steps": steps}}));
        for name in fleet.clusters.clone() {
            fleet.create(Kind::Cluster, &name, json!({}));
            let (hash, serial) = (Digest::of(name.as_bytes()), [9; 16]);
            fleet.apply(Command::AddToken { hash, cluster: name.clone(), expires_at: Millis::from_secs(2_000) });
            fleet.apply(Command::RedeemToken { hash, key: hash, serial });
            let connected = SessionChange::Connected { cluster: name, incarnation: Incarnation(1), serial };
            fleet.apply(Command::Batch { hub: 1, sessions: vec![connected], receipts: Vec::new() });
        }
        fleet
    }

    pub(crate) fn apply(&mut self, command: Command) {
        self.requests += 1;
        let envelope = Envelope {
            request: RequestId(u128::from(self.requests).to_le_bytes()),
            subject: "hub".to_owned(),
            source: "test".to_owned(),
            proposed_at: Millis::from_secs(1_000),
            preconditions: Vec::new(),
            command,
        };
        self.state.apply(&envelope).result.unwrap();
    }

    /// Creates an object whose UID is its name.
    pub(crate) fn create(&mut self, kind: Kind, name: &str, mut body: Value) {
        let info = kind.info();
        windlass_formats::json::set(&mut body, &["apiVersion"], json!(format!("{}/v1alpha1", info.group)));
        windlass_formats::json::set(&mut body, &["kind"], json!(info.name));
        windlass_formats::json::set(&mut body, &["metadata", "name"], json!(name));
        let key = ObjectKey::new(kind, if info.namespaced { "argocd" } else { "" }, name);
        let write = Write::Create { key, uid: name.to_owned(), body: body.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] });
    }

    /// Adds an ApplicationSet, and rolls the revision `v1` out to all its Applications.
    pub(crate) fn deploy(&mut self, set: &str) {
        let metadata = json!({"annotations": {"windlass.io/rollout-policy": "careful"}, "labels": {"team": "shop"}});
        self.create(
            Kind::ApplicationSet,
            set,
            json!({"metadata": metadata, "spec": {"generators": [], "template": {}}}),
        );
        for cluster in self.clusters.clone() {
            let owners =
                json!([{"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "name": set, "uid": set}]);
            let spec = json!({
                "project": "default", "destination": {"name": cluster, "namespace": set},
                "source": {"repoURL": "https://git.example.org/Platform/fleet.git", "path": set, "targetRevision": "main"},
                "syncPolicy": {"automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"]},
            });
            let metadata = json!({"ownerReferences": owners, "labels": {"app.kubernetes.io/name": set}});
            self.create(
                Kind::Application,
                &application(set, &cluster).name,
                json!({"metadata": metadata, "spec": spec}),
            );
        }
        let key = ObjectKey::new(Kind::ApplicationSet, "argocd", set);
        let run =
            SetRender::of(&key, self.state.object(&key).unwrap(), &GeneratorRun::from(Ok(Vec::new())), Vec::new());
        self.renders.record_set(&self.state, run, SetOutcome::Applied);
        self.commit(set, "v1");
        for _ in 0..3 {
            self.report(set, OperationPhase::Succeeded);
            self.proceed();
            (0..10).for_each(|_| self.apply(Command::Tick { elapsed: Millis::from_secs(10) }));
            self.proceed();
        }
    }

    /// Starts the rollout of a revision, which reaches a tenth of the Applications.
    pub(crate) fn commit(&mut self, set: &str, revision: &str) {
        let mut plans = Plans::new(&self.state, RolloutCause::Commit, PlanLimits::default());
        let (plan, mut commands) = (format!("plan-{}", self.requests), Vec::new());
        for cluster in &self.clusters {
            let name = application(set, cluster);
            let record = self.state.object(&ObjectKey::application(&name)).unwrap();
            let change = TargetChange {
                application: name.clone(),
                uid: record.uid.clone(),
                cluster: Some(cluster.clone()),
                tracking_name: name.name.clone(),
                namespace: set.to_owned(),
                target: Some(BundleRef::new(Digest::of(revision.as_bytes()), revision.to_owned())),
                policy: AssignmentPolicy { automated: Some(Automated::default()), ..AssignmentPolicy::default() },
                conditions: Vec::new(),
                blockers: Vec::new(),
                notes: Default::default(),
                source_type: "Directory".to_owned(),
                images: Vec::new(),
            };
            self.renders.record(
                &name,
                record,
                ApplicationRender::of(record, &change, &[], &[Input::of(&[set, revision])]),
            );
            let planned = planner::change_to_propose(&self.state, record, change).unwrap();
            commands
                .extend(plans.add(record, planned, |_| (NamespacedName::new("argocd", plan.clone()), plan.clone())));
        }
        commands.extend(plans.finish());
        commands.into_iter().for_each(|command| self.apply(command));
        while let Some(command) = planner::proceed(&self.state) {
            self.apply(command);
        }
        self.proceed();
    }

    fn proceed(&mut self) {
        loop {
            let uid = format!("uid-{}", self.requests);
            let work = self.controller.pass(&self.state, &self.renders, &NoCalendar, &|| uid.clone());
            let commands: Vec<_> = work.commands.into_iter().flatten().collect();
            if commands.is_empty() {
                return;
            }
            commands.into_iter().for_each(|command| self.apply(command));
        }
    }

    /// Reports a finished sync for each Application that has not applied its released bundle.
    pub(crate) fn report(&mut self, set: &str, phase: OperationPhase) {
        let (up_to, now) = (ReceiptSeq(self.requests + 1), Millis::from_secs(self.requests));
        let batch = |cluster: &String| {
            let record = self.state.assignment(&application(set, cluster))?;
            let (bundle, before) =
                (record.released.as_ref()?.digest, record.receipt.as_ref().and_then(|it| it.applied));
            let (message, finished_at) = ("the sync has ended".to_owned(), Some(now));
            let has_succeeded = phase == OperationPhase::Succeeded;
            let receipt = AssignmentReceipt {
                application: application(set, cluster),
                uid: record.uid.clone(),
                ordinal: record.ordinal,
                target: Some(bundle),
                applied: if has_succeeded { Some(bundle) } else { before },
                sync: if has_succeeded { SyncStatus::Synced } else { SyncStatus::OutOfSync },
                health: HealthStatus::Healthy,
                worst_health: HealthStatus::Healthy,
                message: String::new(),
                operation: Some(OperationReport {
                    id: None,
                    bundle,
                    phase,
                    message,
                    started_at: now,
                    finished_at,
                    retries: 0,
                    code: None,
                }),
                detail: Some(Digest::of(set.as_bytes())),
                observed_at: Millis(0),
                health_of_existing: None,
            };
            let (cluster, receipts) = (cluster.clone(), vec![Receipt::V1(receipt)]);
            (before != Some(bundle)).then_some(ReceiptBatch { cluster, incarnation: Incarnation(1), up_to, receipts })
        };
        let batches: Vec<ReceiptBatch> = self.clusters.iter().filter_map(batch).collect();
        for part in batches.chunks(500) {
            self.apply(Command::Batch { hub: 1, sessions: Vec::new(), receipts: part.to_vec() });
        }
    }
}
