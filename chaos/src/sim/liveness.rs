//! The liveness phase. Faults stop, a final commit changes every manifest, and the hub state, clusters and agent disks
//! must converge within a time limit.

use serde_json::Value;
use windlass_decide::status::blockers::OUTDATED_APPLICATIONS;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, status};
use windlass_model::{
    application_status::ApplicationStatus,
    ids::{NamespacedName, RequestId},
    resource::{ApplicationSpec, Kind, WITHHELD_ANNOTATION, parse},
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::message::Assignment;

use super::{World, bad_agent, client::cluster_uid, event::Event, kubernetes, tracked_by};

/// The time limit for convergence. It allows for the engine's longest sync backoff (3 minutes) and self-heal delay (5
/// minutes).
const BOUND: Millis = Millis::from_secs(900);
/// The interval between convergence checks.
const CONVERGENCE_CHECK_INTERVAL: Millis = Millis::from_secs(5);
/// The pause before the final commit, which lets pending user and planner proposals complete.
const QUIET: Millis = Millis::from_secs(20);

/// Returns whether an Application was never installed, and its deletion waits for its ApplicationSet's approval. After a hold, the
/// hub does not install such an Application.
fn is_dropped_before_installation(state: &State, key: &ObjectKey) -> bool {
    let withholds = |set: &ObjectRecord| {
        let value = set.value();
        let mut outdated =
            json::at(&value, &["status", OUTDATED_APPLICATIONS]).and_then(Value::as_array).into_iter().flatten();
        set.has_annotation(WITHHELD_ANNOTATION) && outdated.any(|name| *name == key.name.name)
    };
    state.has_due_change(&key.name)
        && state.assignment(&key.name).is_some_and(|record| record.released.is_none())
        && state.objects(Kind::ApplicationSet, None).any(|(_, set)| withholds(set))
}

impl World {
    /// Stops injecting faults and waits for the fleet to converge.
    pub(crate) fn liveness(&mut self) {
        self.time.faults = false;
        self.time.note(format_args!("faults end"));
        let quiet = self.time.now.plus(QUIET);
        self.heal_all();
        self.run_until(quiet);
        self.git.renew();
        self.time.note(format_args!("last commit {}", self.git.head()));
        let end = self.time.now.plus(BOUND);
        let mut problem = String::new();
        while self.failure.is_none() && self.time.now < end {
            let look = self.time.now.plus(CONVERGENCE_CHECK_INTERVAL);
            self.heal_all();
            self.run_until(look);
            match self.converged() {
                Ok(()) => {
                    self.time.note(format_args!("everything has converged"));
                    self.run_final_checks();
                    return;
                }
                Err(why) => problem = why,
            }
        }
        if self.failure.is_none() {
            let rule = "after faults stop, every cluster must reach the state in Git without intervention";
            self.fail("everything converges", rule, problem);
        }
    }

    fn run_until(&mut self, end: Millis) {
        while self.failure.is_none() && self.time.now < end {
            self.step();
        }
    }

    /// Starts stopped hubs and agents, registers missing clusters, and resumes or approves what waits.
    fn heal_all(&mut self) {
        let hubs: Vec<u64> = self.hubs.keys().copied().collect();
        for hub in hubs {
            self.start_hub(hub);
            self.apply_soon(hub);
        }
        let names: Vec<String> = self.agents.keys().cloned().collect();
        for name in names {
            if self.agents.get(&name).is_some_and(|agent| !agent.is_running()) {
                self.start_agent(&name);
            }
            let leader = self.leader;
            let known = self.hubs.get(&leader).is_some_and(|node| cluster_uid(&node.state, &name).is_some());
            if !known {
                self.add_cluster(leader, &name);
            }
        }
        self.invite();
        self.resume_holds();
        self.unblock_rollouts();
        self.approve_swaps();
    }

    /// Runs the final checks: all acknowledged writes are in the log, and all replicas are equal.
    fn run_final_checks(&mut self) {
        let requests: Vec<RequestId> = self.log.iter().map(|envelope| envelope.request).collect();
        let mut findings = vec![self.invariants.acknowledged.in_log(&requests)];
        for (id, node) in &self.hubs {
            findings.push(self.invariants.replicas.equal(*id, node.applied.saturating_sub(1), &node.state));
        }
        for finding in findings {
            self.record_check(finding);
        }
        self.coverage.entries = self.log.len() as u64;
        self.coverage.acknowledged = self.invariants.acknowledged.len() as u64;
        self.coverage.operations_run = self.invariants.operations.count();
    }

    fn converged(&self) -> Result<(), String> {
        let Some(node) = self.hubs.get(&self.leader) else { return Err("no leader".to_owned()) };
        let behind = self.hubs.iter().find(|(_, node)| node.applied < self.log.len());
        if let Some((id, node)) = behind {
            return Err(format!("hub {id} has applied only {} of {} log entries", node.applied, self.log.len()));
        }
        let state = &node.state;
        for (name, agent) in self.agents.iter().filter(|(name, _)| !self.is_bad(name)) {
            let uid = agent.cluster_uid().unwrap_or_default();
            let Some(record) = state.cluster(uid) else {
                return Err(format!("the agent of cluster {name} is not enrolled"));
            };
            if record.session.is_none() {
                return Err(format!("the agent of cluster {name} is not connected"));
            }
            if !record.tombstones.is_empty() {
                let pending: Vec<String> = record.tombstones.values().map(|it| it.application.to_string()).collect();
                return Err(format!("cluster {name} has not finished deleting {}", pending.join(", ")));
            }
            if record.acknowledged != record.generation || agent.disk.position.1 != record.generation {
                let (acknowledged, newest) = (record.acknowledged, record.generation);
                let disk = agent.disk.position.1;
                return Err(format!(
                    "cluster {name} is at generation {newest}, but its agent acknowledged {acknowledged} and has \
                     {disk} on disk"
                ));
            }
            self.cluster_converged(state, name, uid)?;
        }
        for (key, record) in state.objects(Kind::Application, None) {
            let is_exempt = self.waits_for_bad(state, key, record) || self.targets_tenant(record);
            if is_exempt || is_dropped_before_installation(state, key) {
                continue;
            }
            if record.deleting {
                return Err(format!("{key} is still being deleted"));
            }
            self.application_converged(state, key, record).map_err(|why| format!("{key}: {why}"))?;
        }
        Ok(())
    }

    /// Returns whether an Application is on the misbehaving agent's cluster or is still being removed from it. Such an
    /// Application need not converge.
    fn waits_for_bad(&self, state: &State, key: &ObjectKey, record: &ObjectRecord) -> bool {
        if !self.is_bad(bad_agent::BAD) {
            return false;
        }
        let gives_up = |uid: &str| {
            let ends = state.endings_of(uid).any(|(name, _)| *name == key.name)
                || state.due_deletions(uid).any(|name| *name == key.name);
            ends || state
                .cluster(uid)
                .is_some_and(|cluster| cluster.tombstones.values().any(|tombstone| tombstone.application == key.name))
        };
        let value = record.value();
        json::text(&value, &["spec", "destination", "name"]) == bad_agent::BAD
            || self.bad_cluster().is_some_and(gives_up)
    }

    fn application_converged(&self, state: &State, key: &ObjectKey, object: &ObjectRecord) -> Result<(), String> {
        let value = object.value();
        let spec = value.get("spec").cloned().unwrap_or_default();
        let spec = parse::<ApplicationSpec>("spec", &spec).map_err(|error| error.to_string())?.value;
        let path = spec.source.as_ref().map(|source| source.path.clone()).unwrap_or_default();
        let rendered = self.git.render(self.git.head(), &path)?;
        let record = state.assignment(&key.name).ok_or("the Application is not assigned to a cluster")?;
        let digest = Some(rendered.bundle.digest);
        if record.target.as_ref().map(|target| target.digest) != digest {
            return Err("the target bundle is not from the latest commit".to_owned());
        }
        if record.released != record.target {
            let block = state.ledger().track(&key.name).and_then(|(_, _, track)| track.block);
            return Err(format!("the target bundle has not been rolled out (quarantine: {block:?})"));
        }
        let agent = self.agents.get(&spec.destination.name).ok_or("no such cluster")?;
        if agent.cluster_uid() != Some(&record.cluster) {
            return Err("assigned to another cluster".to_owned());
        }
        self.on_disk(
            agent.disk.assignments.get(&key.name).map(|(assignment, _)| assignment),
            &record.assignment(&key.name),
        )?;
        let sync = status::sync_status(record);
        let health = status::health_status(record);
        if ApplicationStatus::of(&value).sync().status() != Some(sync) {
            return Err("status.sync does not match the agent's status report".to_owned());
        }
        let Some(automated) = spec.automated() else {
            // A sync that was requested while rendering failed runs with the first bundle that renders.
            let operation = record.receipt.as_ref().and_then(|receipt| receipt.operation.as_ref());
            let asked = operation.is_some_and(|it| it.id.is_some() && Some(it.bundle) == digest);
            let expected = sync == SyncStatus::OutOfSync || (sync == SyncStatus::Synced && asked);
            return if expected {
                Ok(())
            } else {
                Err(format!("unexpected sync status {} without automated sync", sync.as_str()))
            };
        };
        let tracked = agent.cluster.objects().filter(|(_, live)| tracked_by(live) == record.tracking_name);
        let has_lost_inventory = self.clusters_with_leftovers.contains(&spec.destination.name);
        // Without its inventory, an agent finds only the kinds that the bundle still has.
        let is_unseen = |kind: &str| {
            has_lost_inventory && sync == SyncStatus::Synced && rendered.kinds.iter().all(|it| it.kind != kind)
        };
        let seen = Vec::from_iter(tracked.map(|(object, _)| object.kind.as_str()).filter(|kind| !is_unseen(kind)));
        let leftover = seen.len() > rendered.kinds.len();
        // It also keeps a claim that the hub has not released since, because the hub may be older than that data.
        let is_stateless = |kind: &str| kind != "PersistentVolumeClaim";
        let has_only_claims_left = seen.iter().filter(|kind| is_stateless(kind)).count()
            == rendered.kinds.iter().filter(|it| is_stateless(&it.kind)).count();
        // An agent that loses its disk during a rollout keeps the resources that the rollout may have taken over.
        let may_keep = has_lost_inventory && (state.is_tracked(&key.name) || has_only_claims_left);
        let prunes = automated.prune && !may_keep;
        let expected = if leftover && !prunes { SyncStatus::OutOfSync } else { SyncStatus::Synced };
        if sync != expected || health != HealthStatus::Healthy {
            let receipt = &record.receipt;
            return Err(format!("{sync:?} and {health:?}, leftovers: {leftover}, last receipt {receipt:?}"));
        }
        if leftover && prunes {
            return Err("resources that are no longer in Git were not pruned".to_owned());
        }
        self.objects_converged(&path, &record.namespace, &spec.destination.name)
    }

    fn on_disk(&self, disk: Option<&Assignment>, wanted: &Assignment) -> Result<(), String> {
        match disk {
            // The agent is not notified of changes to the last good bundle or of finished operations, so its copy may
            // be older in those fields.
            Some(disk) if without_unsent_changes(disk, wanted) == *wanted => Ok(()),
            Some(disk) => {
                Err(format!("the assignment on the agent's disk is outdated: found {disk:?}, expected {wanted:?}"))
            }
            None => Err("the assignment is not on the agent's disk".to_owned()),
        }
    }

    /// Checks that the cluster's live resources match every manifest of the latest commit.
    fn objects_converged(&self, path: &str, namespace: &str, cluster: &str) -> Result<(), String> {
        let directory = self
            .git
            .tree(self.git.head())
            .and_then(|tree| tree.get(path))
            .ok_or("the source directory is missing from the latest commit")?;
        let agent = self.agents.get(cluster).ok_or("no such cluster")?;
        for manifest in directory.manifests.values() {
            let mut key = windlass_model::manifest::ResourceKey::of(manifest);
            namespace.clone_into(&mut key.namespace);
            let live = agent.cluster.get(&key).ok_or_else(|| format!("{key} is not on {cluster}"))?;
            if !kubernetes::matches_manifest(live, manifest) {
                return Err(format!("{key} on cluster {cluster} does not match the latest commit: {live}"));
            }
        }
        Ok(())
    }

    /// Checks that every tracked resource on a cluster belongs to an Application that is assigned to that cluster.
    fn cluster_converged(&self, state: &State, name: &str, uid: &str) -> Result<(), String> {
        let Some(agent) = self.agents.get(name) else { return Ok(()) };
        // Resources remain on a removed cluster, and on one whose agent lost its inventory before a tombstone arrived.
        if self.clusters_with_leftovers.contains(name) {
            return Ok(());
        }
        for (object, live) in agent.cluster.objects() {
            let application = tracked_by(live);
            let owner = state.assignment(&NamespacedName::new("argocd", application));
            let assigned = owner.is_some_and(|record| record.cluster == uid);
            if !application.is_empty() && !assigned {
                return Err(format!("{object} on {name} is still tracked by {application}"));
            }
        }
        Ok(())
    }

    /// Processes the next event.
    pub(crate) fn step(&mut self) {
        let Some(event) = self.time.next() else {
            self.time.after(CONVERGENCE_CHECK_INTERVAL, Event::Tick);
            return;
        };
        self.coverage.events += 1;
        self.handle(event);
    }
}

/// Returns the on-disk assignment with the fields that the agent is not notified about aligned with `wanted`, so that
/// the two can be compared.
fn without_unsent_changes(disk: &Assignment, wanted: &Assignment) -> Assignment {
    let operation = disk.operation.clone().filter(|_| wanted.operation.is_some());
    Assignment { last_good: wanted.last_good.clone(), operation, ..disk.clone() }
}
