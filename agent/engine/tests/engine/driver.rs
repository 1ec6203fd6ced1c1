//! Connects a reconciler to a simulated cluster. It performs actions immediately, advances virtual time from event to
//! event, and checks invariants at every action.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use windlass_engine::{
    DryRun, Environment, Failure, FailureReason, LiveChange, Outcome, Packed, Reconciler, ResumePoint, StatusView,
    Work, resume::Cause, sim::SimulatedCluster, tracking,
};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName, OperationId, Ordinal},
    manifest::{self, ResourceKey, TRACKING_ANNOTATION},
    permitted::{KindPattern, Permitted},
    status::{HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::message::{Assignment, AssignmentPolicy, Automated, BundleRef, Operation, RetryPolicy};

/// A test harness with one Application on one simulated cluster.
pub(crate) struct Driver {
    pub(crate) cluster: SimulatedCluster,
    pub(crate) reconciler: Reconciler,
    pub(crate) assignment: Assignment,
    pub(crate) now: Millis,
    /// The last resume point that was saved.
    pub(crate) disk: Option<ResumePoint>,
    /// The rules with which the agent restarts.
    pub(crate) stored_rules: Option<windlass_protocol::rules::ApplicationRules>,
    /// The reason with which saving the resume point fails, if it does.
    pub(crate) save_failure: Option<FailureReason>,
    /// Whether the last attempt to save the resume point failed.
    is_unsaved: bool,
    pub(crate) bundles: BTreeMap<Digest, Vec<Value>>,
    /// The writes that reached the API server, such as `apply apps/Deployment shop/web`.
    pub(crate) log: Vec<String>,
    /// The dry runs, in the same format as `log`.
    pub(crate) tried: Vec<String>,
    /// The requests behind the entries of `log` and `tried`.
    pub(crate) works: Vec<Work>,
    /// The number of actions so far.
    pub(crate) actions: usize,
    /// The number of the action at which the agent crashes, and whether that action is performed first.
    pub(crate) crash_at: Option<(usize, bool)>,
    /// A simulated mutating webhook, which is called for every applied manifest.
    pub(crate) admission: Option<fn(&mut Value)>,
    /// If not empty, the Pods returned for every workload, in place of those in the cluster.
    pub(crate) pods: Vec<Arc<Value>>,
    /// Whether deletions are postponed, as the hub does for an app-of-apps parent.
    pub(crate) postpones: bool,
    environment: Arc<Environment>,
    /// The reason for which the deletion of the object with this name is refused.
    pub(crate) refuses: Option<(&'static str, FailureReason)>,
    /// The facts with which every deletion is confirmed, as in the agent.
    pub(crate) cluster_facts: Option<windlass_engine::may_delete::ClusterFacts>,
    /// The name of an object that is rejected while the ConfigMap with the second name exists.
    pub(crate) conflicts: Option<(&'static str, &'static str)>,
    /// The prefix of the names whose writes get no response until [`Self::time_out`] is called.
    pub(crate) hangs: Option<&'static str>,
    /// Whether API discovery gets no response until [`Self::time_out`] is called.
    pub(crate) is_discovery_slow: bool,
    /// The kind whose lists are forbidden.
    pub(crate) unlistable: Option<&'static str>,
    hanging: Vec<windlass_engine::ActionId>,
    /// The manifests that bundles share, by their text, as in the agent. With `None`, no bundle reuses any earlier result.
    pub(crate) loaded: Option<BTreeMap<String, Packed>>,
    started: bool,
}

/// Returns an assignment without automated sync or retries.
pub(crate) fn assignment() -> Assignment {
    let all = KindPattern { group: "*".to_owned(), kind: "*".to_owned() };
    let permitted = Permitted {
        project: "default".to_owned(),
        cluster_allow: vec![all],
        namespaces: vec!["*".to_owned()],
        ..Permitted::default()
    };
    Assignment {
        application: NamespacedName::new("argocd", "shop"),
        uid: "app-uid".to_owned(),
        tracking_name: "shop".to_owned(),
        namespace: "default".to_owned(),
        target: None,
        released: None,
        last_good: None,
        ordinal: Ordinal(0),
        policy: AssignmentPolicy {
            permitted,
            retry: RetryPolicy { limit: 0, ..RetryPolicy::default() },
            ..AssignmentPolicy::default()
        },
        operation: None,
    }
}

pub(crate) const ALL: Automated = Automated { prune: true, self_heal: true, allow_empty: false };

impl Driver {
    pub(crate) fn new(automated: Option<Automated>) -> Self {
        let mut assignment = assignment();
        assignment.policy.automated = automated;
        let environment = Arc::new(Environment::default());
        Self {
            cluster: SimulatedCluster::new(7, Millis(1_000)),
            reconciler: Reconciler::new(assignment.clone(), None, Arc::clone(&environment)),
            assignment,
            now: Millis(1_000),
            disk: None,
            stored_rules: None,
            save_failure: None,
            is_unsaved: false,
            bundles: BTreeMap::new(),
            log: Vec::new(),
            tried: Vec::new(),
            works: Vec::new(),
            actions: 0,
            crash_at: None,
            admission: None,
            pods: Vec::new(),
            postpones: false,
            environment,
            refuses: None,
            cluster_facts: None,
            conflicts: None,
            hangs: None,
            is_discovery_slow: false,
            unlistable: None,
            hanging: Vec::new(),
            loaded: Some(BTreeMap::new()),
            started: false,
        }
    }

    /// Makes no prune a large one, for a test whose Application is so small that its claim is most of it.
    pub(crate) fn without_large_prunes(mut self) -> Self {
        let settings = windlass_engine::Settings { prune_percent: 100, ..Default::default() };
        self.environment = Arc::new(Environment { settings, ..Environment::default() });
        self.restart();
        self
    }

    /// Makes these manifests the target and the released bundle.
    pub(crate) fn release(&mut self, manifests: &[Value]) -> Digest {
        let digest = Digest::of(Value::from(manifests.to_vec()).to_string().as_bytes());
        self.bundles.insert(digest, manifests.to_vec());
        let bundle = BundleRef::new(digest, digest.short());
        self.assignment.target = Some(bundle.clone());
        self.assignment.released = Some(bundle);
        self.assignment.ordinal = self.assignment.ordinal.next();
        self.assign();
        digest
    }

    pub(crate) fn assign(&mut self) {
        self.reconciler.handle_assignment(self.assignment.clone());
    }

    /// Requests a sync, whose parameters `change` may edit.
    pub(crate) fn sync(&mut self, change: impl FnOnce(&mut Operation)) {
        let id = self.assignment.operation.as_ref().map_or(OperationId(1), |operation| operation.id.next());
        let mut operation = Operation {
            id,
            bundle: None,
            prune: false,
            dry_run: false,
            force: false,
            resources: Vec::new(),
            sync_options: Vec::new(),
            terminate: false,
            initiated_by: "test".to_owned(),
            confirmed_deletions: None,
            ends_running: false,
        };
        change(&mut operation);
        self.assignment.operation = Some(operation);
        self.assign();
    }

    /// Restarts the agent from its last saved resume point.
    pub(crate) fn restart(&mut self) {
        self.reconciler = Reconciler::new(self.assignment.clone(), self.disk.clone(), Arc::clone(&self.environment));
        if let Some(rules) = &self.stored_rules {
            self.reconciler.handle_rules(rules.clone());
        }
        self.started = false;
    }

    /// Restarts the agent, and collects all its first actions before delivering any outcome.
    pub(crate) fn restart_slowly(&mut self) {
        self.restart();
        self.started = true;
        self.reconciler.handle_kinds(self.cluster.kinds());
        let actions: Vec<_> = std::iter::from_fn(|| self.reconciler.poll_action(self.now)).collect();
        for action in actions {
            self.perform(action);
        }
    }

    /// Runs the reconciler and the cluster for `duration` of virtual time.
    pub(crate) fn run(&mut self, duration: Millis) {
        let until = self.now.plus(duration);
        for _ in 0..100_000 {
            self.turn();
            let next = [self.reconciler.poll_timeout(), self.cluster.next_event_at()].into_iter().flatten().min();
            match next.filter(|next| *next <= until) {
                Some(next) if next > self.now => self.now = next,
                // A timeout that is due makes progress in the next turn.
                Some(_) => self.now = self.now.plus(Millis(1)),
                None => {
                    self.now = until;
                    self.turn();
                    return;
                }
            }
            if self.now >= until {
                return;
            }
        }
        panic!(
            "too many steps at {:?}, next timeout {:?}: {:#?}",
            self.now,
            self.reconciler.poll_timeout(),
            self.status()
        );
    }

    /// Lets the hanging writes run out of time one by one, and returns their number.
    pub(crate) fn time_out(&mut self) -> usize {
        let hanging = std::mem::take(&mut self.hanging);
        for action in &hanging {
            let failure = Failure::new(FailureReason::TimedOut, "the webhook hangs");
            self.reconciler.handle_outcome(*action, Outcome::Failed(failure), self.now);
            self.turn();
        }
        hanging.len()
    }

    /// Processes all events and actions at the current time.
    fn turn(&mut self) {
        for _ in 0..10_000 {
            self.cluster.advance(self.now);
            let mut busy = false;
            if !self.started {
                self.started = true;
                self.reconciler.handle_kinds(self.cluster.kinds());
                busy = true;
            }
            while let Some(change) = self.cluster.poll_change() {
                // The agent filters events with `wants`, so the reconciler must work without the others.
                let unwanted = match &change {
                    LiveChange::Present(object) => {
                        let tracking = manifest::annotation(object, TRACKING_ANNOTATION);
                        !self.reconciler.wants(&ResourceKey::of(object), tracking)
                    }
                    LiveChange::Gone { .. } | LiveChange::Vanished { .. } => false,
                };
                if unwanted {
                    continue;
                }
                self.reconciler.handle_live(change);
                busy = true;
            }
            for digest in self.reconciler.missing_bundles() {
                if let Some(manifests) = self.bundles.get(&digest) {
                    if self.loaded.is_none() {
                        self.reconciler.forget_replaced_bundle();
                    }
                    let load = |manifest: &Value| match &mut self.loaded {
                        Some(loaded) => {
                            loaded.entry(manifest.to_string()).or_insert_with(|| Packed::of(manifest)).clone()
                        }
                        None => Packed::of(manifest),
                    };
                    self.reconciler.handle_packed_desired(digest, Ok(manifests.iter().map(load).collect()));
                    busy = true;
                }
            }
            while let Some(action) = self.reconciler.poll_action(self.now) {
                busy = true;
                if !self.perform(action) {
                    break;
                }
            }
            if !busy {
                return;
            }
        }
        panic!("the engine never becomes idle: {:?}", self.log.iter().rev().take(20).collect::<Vec<_>>());
    }

    /// Performs one action. Returns `false` if the agent crashed.
    fn perform(&mut self, action: windlass_engine::Action) -> bool {
        self.actions += 1;
        let crash = self.crash_at.filter(|(at, _)| *at == self.actions);
        if crash.is_some_and(|(_, after)| !after) {
            self.restart();
            return false;
        }
        self.check(&action.work);
        if let Work::Persist(point) = &action.work {
            self.is_unsaved = self.save_failure.is_some();
            if let Some(reason) = self.save_failure {
                self.reconciler.handle_outcome(action.id, Outcome::Failed(Failure::new(reason, "no space")), self.now);
                return true;
            }
            // Round-trip through JSON, as the agent stores it.
            let text = serde_json::to_string(point).unwrap();
            self.disk = Some(serde_json::from_str(&text).unwrap());
        }
        if matches!((&action.work, self.hangs), (Work::Apply(apply), Some(prefix)) if apply.key.name.starts_with(prefix))
            || (self.is_discovery_slow && matches!(action.work, Work::RefreshKinds))
        {
            self.hanging.push(action.id);
            return true;
        }
        let outcome = match (&action.work, self.admission) {
            (Work::Apply(apply), Some(admission)) => {
                let mut apply = apply.clone();
                admission(Arc::make_mut(&mut apply.manifest));
                self.cluster.perform(&Work::Apply(apply))
            }
            (Work::Observe { kind, .. }, _) if self.unlistable == Some(&kind.kind) => {
                Outcome::Failed(Failure::new(FailureReason::Forbidden, "listing is forbidden"))
            }
            (Work::Pods { .. }, _) if !self.pods.is_empty() => Outcome::Observed(self.pods.clone()),
            (Work::Apply(apply), _)
                if self
                    .conflicts
                    .is_some_and(|(new, old)| apply.key.name == new && self.live("ConfigMap", old).is_some()) =>
            {
                Outcome::Failed(Failure::new(FailureReason::Rejected, "the host is already defined"))
            }
            (Work::Delete { .. }, _) if self.postpones => {
                Outcome::Failed(Failure::new(FailureReason::Postponed, "gated"))
            }
            (Work::Delete { key, .. }, _) if let Some((_, reason)) = self.refuses.filter(|it| it.0 == key.name) => {
                Outcome::Failed(Failure::new(reason, "it is needed"))
            }
            (Work::Delete { permit, .. }, _)
                if let Some(Err(blockers)) = self.cluster_facts.as_ref().map(|facts| permit.confirm(facts)) =>
            {
                Outcome::Failed(Failure::blocked(blockers, *permit))
            }
            (work, _) => self.cluster.perform(work),
        };
        self.note(&action.work, &outcome);
        if crash.is_some() {
            self.restart();
            return false;
        }
        if matches!(action.work, Work::RefreshKinds) {
            self.reconciler.handle_kinds(self.cluster.kinds());
        }
        self.reconciler.handle_outcome(action.id, outcome, self.now);
        true
    }

    /// Asserts the invariants that apply to every write and deletion.
    fn check(&self, work: &Work) {
        let mut point = self.disk.clone().unwrap_or_default();
        if self.is_unsaved && matches!(work, Work::Apply(_) | Work::Delete { .. } | Work::Untrack { .. }) {
            point = self.reconciler.resume_point();
            let cause = point.running.as_ref().map(|running| &running.cause);
            assert!(matches!(cause, Some(Cause::Heal(_))), "{cause:?} writes although its progress is not saved");
        }
        match work {
            Work::Delete { key, uid, .. } => {
                let inventory = self.reconciler.resume_point().inventory;
                let item = inventory.iter().find(|item| *item.key == *key);
                assert!(
                    item.is_some_and(|item| Some(&*item.uid) == uid.as_deref()),
                    "deletes {key}, which is not in the inventory"
                );
                let live = self.cluster.get(key);
                let tracked = live.is_none_or(|live| tracking::tracked_by(live).is_none_or(|name| name == "shop"));
                assert!(tracked, "deletes {key} of another application");
            }
            // The Job of a check is created outside an operation.
            Work::Apply(apply) if point.job_runs.iter().any(|run| *run.job == apply.key) => {}
            // So is the deleted record of a Helm release.
            Work::Apply(apply)
                if apply.mode == windlass_engine::ApplyMode::Create
                    && apply.manifest["type"] == "windlass.io/release" => {}
            Work::Apply(apply) if apply.key.kind != "Namespace" && apply.dry_run == DryRun::No => {
                assert!(point.running.is_some(), "applies {} without an operation on the disk", apply.key);
                let known = point.inventory.iter().any(|item| *item.key == apply.key);
                assert!(known, "creates {} before it is in the inventory on the disk", apply.key);
            }
            _ => {}
        }
    }

    fn note(&mut self, work: &Work, outcome: &Outcome) {
        let (verb, key) = match work {
            Work::Apply(apply) => ("apply", &apply.key),
            Work::Delete { key, .. } => ("delete", key),
            Work::Untrack { key, .. } => ("untrack", key),
            // These requests are not logged, because they change no resource content.
            Work::Observe { .. } | Work::RefreshKinds | Work::Persist(_) | Work::LetGo { .. } | Work::Pods { .. } => {
                return;
            }
        };
        self.works.push(work.clone());
        let failed = if matches!(outcome, Outcome::Failed(_)) { " failed" } else { "" };
        let is_trial = matches!(work, Work::Apply(apply) if apply.dry_run != DryRun::No);
        let log = if is_trial { &mut self.tried } else { &mut self.log };
        log.push(format!("{verb} {key}{failed}"));
    }

    pub(crate) fn status(&self) -> StatusView {
        self.reconciler.status()
    }

    pub(crate) fn assert_state(&self, sync: SyncStatus, health: HealthStatus) {
        let status = self.status();
        assert_eq!((status.sync, status.health), (sync, health), "{status:#?}");
    }

    pub(crate) fn live(&self, kind: &str, name: &str) -> Option<&Arc<Value>> {
        self.cluster.iter().find(|(key, _)| key.kind == kind && key.name == name).map(|(_, object)| object)
    }

    /// Returns the objects that the Application tracks as strings, without fields that differ between runs.
    pub(crate) fn managed(&self) -> Vec<String> {
        let ours = self.cluster.iter().filter(|(_, object)| tracking::tracked_by(object) == Some("shop"));
        ours.map(|(key, object)| {
            let mut object = (**object).clone();
            let metadata = object["metadata"].as_object_mut().unwrap();
            for field in ["uid", "resourceVersion", "creationTimestamp", "managedFields"] {
                metadata.remove(field);
            }
            if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
                annotations.remove(manifest::HOOK_RUN_ANNOTATION);
            }
            if let Some(status) = object.get_mut("status").and_then(Value::as_object_mut) {
                status.remove("completionTime");
            }
            format!("{key} {object}")
        })
        .collect()
    }

    /// Returns the phase and message of the latest operation.
    pub(crate) fn phase(&self) -> (OperationPhase, String) {
        let operation = self.status().operation.unwrap();
        (operation.phase, operation.message)
    }

    /// Returns how often `line` occurs in the log.
    pub(crate) fn count(&self, line: &str) -> usize {
        self.log.iter().filter(|known| *known == line).count()
    }

    pub(crate) fn writes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.log)
    }
}

pub(crate) fn config(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value}})
}

pub(crate) fn deployment(name: &str, image: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {"replicas": 2,
        "progressDeadlineSeconds": 30, "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "main", "image": image}]}}}})
}

pub(crate) fn hook(name: &str, phase: &str, image: &str) -> Value {
    json!({"apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": name, "annotations": {"argocd.argoproj.io/hook": phase}},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": image}]}}}})
}

pub(crate) fn annotated(mut manifest: Value, key: &str, value: &str) -> Value {
    manifest["metadata"]["annotations"][key] = json!(value);
    manifest
}

pub(crate) fn wave(manifest: Value, wave: i64) -> Value {
    annotated(manifest, "argocd.argoproj.io/sync-wave", &wave.to_string())
}
