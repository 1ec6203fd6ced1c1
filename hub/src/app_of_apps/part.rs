//! Syncs an Application that has both objects in the hub's own API and resources for the `in-cluster` agent.
//!
//! The hub runs the whole sync as one operation. For each sync wave with resources for the agent, it gives the engine a
//! synthetic object of kind `Part`. Applying a `Part` sends the agent all of its resources up to that wave, and the
//! `Part` becomes healthy when the agent reports them healthy. The hub's and the agent's waves therefore wait for each
//! other, while the agent only sees a series of growing bundles. `request` passes an operation on, `follow` keeps the
//! agent's target and policy current, `status` joins the two reports, and `phase` decides when the operation ends.

mod follow;
mod phase;
mod request;
mod status;

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_decide::{agents::version_table::AGENT_VERSIONS, planner::Applications};
use windlass_engine::{
    Apply, DryRun, Failure, FailureReason, GroupKind, Kinds, Outcome, Reconciler, Scope, StatusView,
    health::WAIT_READY_ANNOTATION,
    hook::{self, Role},
    order::{self, Phase, WAVE_ANNOTATION},
    prepare,
};
use windlass_formats::{json as fields, time::Millis};
use windlass_hub_core::{
    Command, ObjectKey, State,
    app_of_apps::{PartRelease, PartUpdate, Shares, WaveState},
    cluster_modes::observe::ObservedCluster,
    state::AssignmentRecord,
};
use windlass_hub_state::blobs::{BundleError, Bundles};
use windlass_model::{
    ids::{Digest, Incarnation, Ordinal},
    manifest::ResourceKey,
    permitted::KindPattern,
    resource::{BY_STEP_OPTION, RESYNC_OPTION},
    status::{HealthStatus, ResourceStatus, SyncStatus},
};
use windlass_protocol::message::{
    Assignment, AssignmentPolicy, AssignmentReceipt, Automated, BundleRef, Operation, RetryPolicy,
};
use windlass_store::blobs::BlobLease;

use super::port::HubApiAdapter;

const GROUP: &str = windlass_model::manifest::WAVE_KIND.0;
const VERSION: &str = "v1alpha1";
const KIND: &str = windlass_model::manifest::WAVE_KIND.1;
const OPTIONS_ANNOTATION: &str = "argocd.argoproj.io/sync-options";
/// The sync options with which a requested sync writes an unchanged `Part`, so that the agent corrects drift.
const ALWAYS_WRITTEN: &str = "Replace=true,ApplyOutOfSyncOnly=false";
/// The sync option that marks a part whose policy has caught up with its parent's, so that any later difference is an edit.
const FOLLOWS_OPTION: &str = "windlass.io/follows=true";
/// The number of bundles whose waves are cached. It covers the target, the released bundle and one that is being
/// synced.
const BUNDLES_MAX: usize = 4;

/// The sync waves that the agent applies, for each recent bundle of one Application.
#[derive(Debug, Default)]
pub(super) struct AgentWaves {
    bundles: Vec<(Digest, Vec<AgentWave>)>,
    /// Whether the parent's automated sync has been edited since the agent's policy was last derived from it.
    pub(super) is_edited: bool,
    /// Whether the last update of the agent's assignment has failed.
    pub(super) is_behind: bool,
    /// The bundle that could not be assigned for a comparison, because `in-cluster` is not registered.
    unassignable: Option<Digest>,
    /// The last requested operation, which the assignment drops when it ends.
    asked: Option<Operation>,
    /// The ordinal and the `parameters` of the last wave that was seen applied, so that later drift does not reopen its sync.
    confirmed: Option<(Ordinal, u64)>,
    /// Whether the wave's state depends on a per-resource status that could not be read.
    pub(super) lacks_detail: bool,
}

/// One sync wave of the agent: the synthetic `Part` object and the bundle of all resources up to that wave.
#[derive(Debug)]
struct AgentWave {
    manifest: Value,
    bundle: Digest,
    has_hooks: bool,
    min_agent_version: Option<windlass_model::version::ProductVersion>,
    /// Protects the bundle's blobs from garbage collection until the replicated state references them.
    lease: BlobLease,
}

impl AgentWave {
    fn reference(&self, revision: String) -> BundleRef {
        BundleRef { digest: self.bundle, revision, min_agent_version: self.min_agent_version }
    }
}

pub(super) fn register_kind(kinds: &mut Kinds) {
    kinds.insert(GroupKind::new(GROUP, KIND), Scope::Cluster, VERSION);
}

pub(super) fn is_part(key: &ResourceKey) -> bool {
    key.group == GROUP && key.kind == KIND
}

pub(super) fn is_part_kind(kind: &GroupKind) -> bool {
    kind.group == GROUP && kind.kind == KIND
}

/// Returns the assignment with the synthetic `Part` kind permitted, so that no AppProject has to list it. The agent
/// still checks the resources inside each `Part` against the project.
pub(super) fn permit(mut assignment: Assignment) -> Assignment {
    let part = KindPattern { group: GROUP.to_owned(), kind: KIND.to_owned() };
    assignment.policy.permitted.cluster_allow.push(part);
    assignment
}

fn is_sync_hook(manifest: &Value) -> bool {
    let is_synced = |phase: &Phase| matches!(phase, Phase::PreSync | Phase::Sync | Phase::PostSync);
    matches!(hook::role(manifest), Role::Hook(phases) if phases.iter().any(is_synced))
}

/// Returns the error for a sync of selected resources of which the agent applies one. A `Part` cannot be divided.
pub(super) fn selection_error(asked: Option<&Operation>, view: &StatusView) -> Option<String> {
    let is_current = |id| view.operation.as_ref().is_some_and(|report| report.id == Some(id));
    let asked = asked.filter(|it| !it.resources.is_empty() && is_current(it.id))?;
    let keys: Vec<ResourceKey> = view.resources.iter().map(ResourceStatus::key).collect();
    let is_own = |key: &ResourceKey| {
        keys.iter().any(|own| own == key || *key == ResourceKey { namespace: String::new(), ..own.clone() })
    };
    let other = asked.resources.iter().find(|key| !is_own(key)).filter(|_| keys.iter().any(is_part))?;
    Some(format!(
        "cannot select {other}: this Application also has objects on the hub, and only those can be selected. Sync the whole \
         Application"
    ))
}

/// Returns the agent's manifests for each of its sync waves: all resources up to that wave, plus that wave's hooks.
///
/// `hubs` lists the waves of the hub's own objects. PreSync and PostSync hooks get an extra wave before and after all
/// other waves.
fn waves(manifests: &[Value], hubs: impl Iterator<Item = i64>) -> Vec<(i64, Vec<Value>)> {
    let roles: Vec<(Role, i64)> = manifests.iter().map(|it| (hook::role(it), order::wave(it))).collect();
    let is_in = |role: &Role, phase: Phase| matches!(role, Role::Hook(phases) if phases.contains(&phase));
    let placed = |role: &Role| *role == Role::Resource || is_in(role, Phase::Sync);
    let mut at: Vec<i64> = roles.iter().filter(|(role, _)| placed(role)).map(|(_, wave)| *wave).collect();
    let every: Vec<i64> = hubs.chain(at.iter().copied()).collect();
    let (first, last) = (every.iter().min().copied().unwrap_or(0) - 1, every.iter().max().copied().unwrap_or(0) + 1);
    at.extend(roles.iter().any(|(role, _)| is_in(role, Phase::PreSync)).then_some(first));
    at.extend(roles.iter().any(|(role, _)| is_in(role, Phase::PostSync)).then_some(last));
    if at.is_empty() {
        // Send an empty bundle, so that the agent learns that it has no resources left.
        at.push(0);
    }
    at.sort_unstable();
    at.dedup();
    let runs = |role: &Role, wave: i64, now: i64| match role {
        Role::Resource => wave <= now,
        Role::Skipped => true,
        Role::Hook(_) => {
            (is_in(role, Phase::PreSync) && now == first)
                || (is_in(role, Phase::Sync) && now == wave)
                || (is_in(role, Phase::PostSync) && now == last)
                || is_in(role, Phase::SyncFail)
                || is_in(role, Phase::PreDelete)
                || is_in(role, Phase::PostDelete)
        }
    };
    let up_to = |now: i64| {
        let chosen = manifests.iter().zip(&roles).filter(|(_, (role, wave))| runs(role, *wave, now));
        chosen.map(|(manifest, _)| manifest.clone()).collect()
    };
    at.into_iter().map(|now| (now, up_to(now))).collect()
}

/// Divides a parent's manifests. `running` is the bundle that the agent has, which a restored hub may lack.
async fn divide(
    bundles: &Bundles,
    manifests: Vec<Value>,
    (namespace, control): (&str, &str),
    running: Option<Digest>,
) -> Shares {
    let running = match running {
        Some(digest) => bundles.manifests(&digest).await.unwrap_or_default(),
        None => Vec::new(),
    };
    Shares::of(manifests, namespace, control, &running)
}

/// Stores the bundle that the agent has after a complete sync of a parent's manifests.
pub(crate) async fn store_share(
    bundles: &Bundles,
    manifests: Vec<Value>,
    namespaces: (&str, &str),
    running: Option<Digest>,
) -> Result<(Digest, BlobLease), BundleError> {
    let Shares { hub: own, agent, kept_by_agent, .. } = divide(bundles, manifests, namespaces, running).await;
    let rest = [agent, kept_by_agent].concat();
    let (bundles, (_, last)) = (bundles.clone(), waves(&rest, own.iter().map(order::wave)).pop().unwrap_or_default());
    let storing = tokio::task::spawn_blocking(move || bundles.put(&last));
    storing.await.map_err(|error| BundleError::Worker(error.to_string()))?
}

impl AgentWaves {
    /// Returns the manifests that the hub's engine applies: objects of the hub's API, plus one `Part` per wave of the
    /// agent.
    pub(super) async fn split(
        &mut self,
        port: &HubApiAdapter,
        bundle: &Digest,
        manifests: Vec<Value>,
        parent: &Assignment,
    ) -> Result<Vec<Value>, BundleError> {
        let (state, is_empty) = (port.replica.state(), manifests.is_empty());
        let part = state.parent(&parent.application).and_then(|record| record.part.as_ref());
        let running = part.and_then(|part| part.released.as_ref().or(part.target.as_ref())).map(|it| it.digest);
        let namespaces = (parent.namespace.as_str(), state.control_namespace());
        let Shares { hub: mut own, agent, kept_by_hub, kept_by_agent } =
            divide(&port.bundles, manifests, namespaces, running).await;
        own.iter_mut().for_each(super::children::unhook_setting);
        let hub_waves: Vec<i64> = own.iter().map(order::wave).collect();
        own.extend(kept_by_hub);
        if is_empty || (agent.is_empty() && part.is_none()) {
            return Ok(own);
        }
        let bundles = port.bundles.clone();
        let waves = waves(&[agent, kept_by_agent].concat(), hub_waves.into_iter());
        let traits: Vec<_> =
            waves.iter().map(|(_, all)| (all.iter().any(is_sync_hook), AGENT_VERSIONS.of_manifests(all))).collect();
        let storing = tokio::task::spawn_blocking(move || {
            let store = |(wave, manifests): (i64, Vec<Value>)| bundles.put(&manifests).map(|stored| (wave, stored));
            waves.into_iter().map(store).collect::<Result<Vec<_>, _>>()
        });
        let stored = storing.await.map_err(|error| BundleError::Worker(error.to_string()))??;
        // With hooks, every wave runs again if one of them changes.
        let has_hooks = traits.iter().any(|(has_hooks, _)| *has_hooks);
        let last = stored.last().filter(|_| has_hooks).map(|(_, (bundle, _))| bundle.to_string());
        let stage = |((wave, (bundle, lease)), (has_hooks, min_agent_version)): ((i64, (Digest, BlobLease)), _)| {
            let annotations = json!({
                WAVE_ANNOTATION: wave.to_string(), WAIT_READY_ANNOTATION: "true", OPTIONS_ANNOTATION: ALWAYS_WRITTEN,
            });
            let manifest = json!({
                "apiVersion": format!("{GROUP}/{VERSION}"), "kind": KIND,
                "metadata": {"name": format!("in-cluster-wave-{wave}"), "annotations": annotations},
                "spec": {"bundle": bundle.to_string(), "last": last.as_deref().unwrap_or("none")},
            });
            AgentWave { manifest, bundle, has_hooks, min_agent_version, lease }
        };
        let stages: Vec<AgentWave> = stored.into_iter().zip(traits).map(stage).collect();
        own.extend(stages.iter().map(|stage| stage.manifest.clone()));
        self.bundles.retain(|(known, _)| known != bundle);
        self.bundles.push((*bundle, stages));
        let excess = self.bundles.len().saturating_sub(BUNDLES_MAX);
        self.bundles.drain(..excess);
        Ok(own)
    }

    /// Returns a live `Part` object for each wave up to the one that was last sent to the agent.
    pub(super) fn live(&self, state: &State, assignment: &Assignment) -> Vec<Arc<Value>> {
        let record = state.parent(&assignment.application).filter(|record| record.uid == assignment.uid);
        let Some(part) = record.and_then(|record| record.part.as_ref()) else { return Vec::new() };
        let given = part.released.as_ref().map(|bundle| bundle.digest);
        let at = |stages: &[AgentWave]| stages.iter().position(|stage| Some(stage.bundle) == given);
        let found = self.bundles.iter().rev().find_map(|(_, stages)| Some((stages, at(stages)?)));
        let Some((stages, current)) = found else { return Vec::new() };
        let object = |(index, stage): (usize, &AgentWave)| {
            let mut object =
                prepare::prepare(&stage.manifest, &ResourceKey::of(&stage.manifest), &assignment.tracking_name);
            fields::set(&mut object, &["metadata", "uid"], json!(format!("{}/{index}", assignment.uid)));
            let ready = json!({"type": "Ready", "status": "True"});
            let condition = if index < current { ready } else { condition(part, self.wave_state(part)) };
            fields::set(&mut object, &["status"], json!({"conditions": [condition]}));
            Arc::new(object)
        };
        stages.iter().take(current + 1).enumerate().map(object).collect()
    }

    pub(super) const fn has_waves(&self) -> bool {
        !self.bundles.is_empty()
    }

    /// Returns whether a requested sync has begun, but must send no wave until a report on it is committed. A termination
    /// ends an unreported operation at once, without waiting for the agent. `last_sent` is this leader's last committed report.
    pub(super) fn awaits_first_report(
        &self,
        port: &HubApiAdapter,
        machine: &Reconciler,
        last_sent: Option<&AssignmentReceipt>,
    ) -> bool {
        let parent = machine.assignment();
        let is_syncing = self.has_waves() && machine.is_operating() && !machine.is_ending();
        let Some(asked) = parent.operation.as_ref().filter(|_| is_syncing) else { return false };
        let state = port.replica.state();
        let stored = state.assignment(&parent.application).and_then(|record| record.receipt.as_ref());
        let mut reports = last_sent.into_iter().chain(stored).filter_map(|receipt| receipt.operation.as_ref());
        let is_reported = reports.any(|report| report.id == Some(asked.id));
        !is_reported && running_request(machine).is_some()
    }

    fn wave_state<'a>(&self, part: &'a AssignmentRecord) -> WaveState<'a> {
        part.wave_state(self.confirmed == Some((part.ordinal, part.policy.parameters)))
    }

    /// Finds the wave whose bundle digest is `bundle`. Returns the digest of the full bundle, the wave, and whether it
    /// is the last wave.
    fn find(&self, bundle: &str) -> Option<(&Digest, &AgentWave, bool)> {
        self.bundles.iter().rev().find_map(|(whole, stages)| {
            let index = stages.iter().position(|stage| stage.bundle.to_string() == bundle)?;
            Some((whole, stages.get(index)?, index + 1 == stages.len()))
        })
    }

    /// Returns the wave with all of the agent's resources in the bundle `whole`.
    fn last_wave(&self, whole: &Digest) -> Option<&AgentWave> {
        self.bundles.iter().find(|(known, _)| known == whole)?.1.last()
    }

    /// Returns whether the agent has not confirmed that the cluster matches its share of `whole`. Between the first and the
    /// last wave, it compares only a part of that share.
    fn may_differ(&self, part: Option<&AssignmentRecord>, whole: &Digest, stage: &AgentWave) -> bool {
        let Some((_, stages)) = self.bundles.iter().find(|(known, _)| known == whole) else { return true };
        let share = stages.last().map(|last| last.bundle);
        match part.and_then(|part| part.receipt.as_ref()).filter(|receipt| receipt.target == share) {
            Some(receipt) => receipt.sync != SyncStatus::Synced,
            None => stages.first().is_some_and(|first| first.bundle == stage.bundle),
        }
    }

    /// Applies a `Part` object by assigning the bundle of its wave to the `in-cluster` agent.
    pub(super) async fn apply(
        &self,
        port: &HubApiAdapter,
        machine: &Reconciler,
        apply: &Apply,
        now: Millis,
        incarnation: Incarnation,
    ) -> Outcome {
        let failed = |reason, message: String| Outcome::Failed(Failure::new(reason, message));
        if apply.dry_run != DryRun::No {
            return Outcome::Applied(Arc::clone(&apply.manifest));
        }
        let wanted = fields::text(&apply.manifest, &["spec", "bundle"]);
        let Some((whole, stage, is_last)) = self.find(wanted) else {
            return failed(
                FailureReason::Rejected,
                format!(
                    "cannot send this sync wave to the agent of the Cluster in-cluster: the rendered manifests \
                     {wanted} are no longer cached"
                ),
            );
        };
        let (assignment, state) = (machine.assignment(), port.replica.state());
        let application = assignment.application.clone();
        let key = ObjectKey::application(&application);
        let cluster = state.object(&key).and_then(|record| Applications::new(&state).cluster_of(record));
        let Some(cluster) = cluster else {
            return failed(
                FailureReason::Rejected,
                "cannot apply the Application's Kubernetes resources: they belong in the Cluster named \
                     in-cluster, which is not registered"
                    .to_owned(),
            );
        };
        let (asked, observed) = (running_request(machine), ObservedCluster::with_uid(&state, &cluster));
        // Otherwise the request would wait, and the cutover would deploy it. A rollout step waits for the other tool.
        if let Some(observed) = observed
            && asked.is_some_and(|asked| !asked.sync_options.iter().any(|option| option == BY_STEP_OPTION))
            && self.may_differ(state.on_agent(&application), whole, stage)
        {
            return failed(FailureReason::Rejected, observed.message());
        }
        if let Err(error) = port.bundles.replicate([&stage.lease]).await {
            return failed(FailureReason::Unavailable, error.to_string());
        }
        if has_unseen_termination(&port.replica.state(), assignment) {
            return failed(FailureReason::Conflict, format!("the sync of {application} was terminated"));
        }
        let command = release(&state, machine, (whole, stage, is_last), cluster, (incarnation, now));
        if let Err(error) = port.propose(command).await {
            return Outcome::Failed(error);
        }
        let mut live = self.live(&port.replica.state(), assignment).into_iter();
        let applied = live.find(|live| fields::text(live, &["spec", "bundle"]) == wanted);
        applied.map_or_else(
            || failed(FailureReason::Conflict, "another hub became the leader during the sync".to_owned()),
            Outcome::Applied,
        )
    }
}

/// Returns whether a parent has a termination that its reconciler lacks.
fn has_unseen_termination(state: &State, seen: &Assignment) -> bool {
    let asked = state.assignment(&seen.application).and_then(|record| record.operation.as_ref());
    asked.is_some_and(|asked| asked.terminate && seen.operation.as_ref().is_none_or(|it| it.id < asked.id))
}

/// Returns the command that gives a wave of the bundle `whole` to the agent of the Cluster with the UID `cluster`.
fn release(
    state: &State,
    machine: &Reconciler,
    (whole, stage, is_last): (&Digest, &AgentWave, bool),
    cluster: String,
    (incarnation, now): (Incarnation, Millis),
) -> Command {
    let (assignment, asked) = (machine.assignment(), running_request(machine));
    let is_observed = ObservedCluster::with_uid(state, &cluster).is_some();
    let application = assignment.application.clone();
    let named = [assignment.target.as_ref(), assignment.released.as_ref()].into_iter().flatten();
    let revision = named.filter(|bundle| bundle.digest == *whole).map(|bundle| bundle.revision.clone()).next();
    let bundle = stage.reference(revision.unwrap_or_default());
    let part = state.on_agent(&application);
    let operation =
        request::for_wave(asked, &assignment.policy, order::wave(&stage.manifest), is_last).filter(|_| !is_observed);
    // A cutover must not run the hooks of manifests that the cluster already has.
    let resyncs = (stage.has_hooks || asked.is_some() || operation.is_some()) && !is_observed;
    let mut policy = policy(machine, (whole, &stage.bundle), (is_last, resyncs), now);
    if operation.is_some() {
        policy.automated = assignment.policy.automated.map(|own| Automated {
            prune: own.prune && is_last,
            self_heal: own.self_heal && is_last,
            allow_empty: true,
        });
    } else if !is_observed {
        policy.sync_options.extend(part.and_then(|part| part.repetition_option(stage.bundle)));
    }
    policy.sync_options.push(FOLLOWS_OPTION.to_owned());
    let (uid, seen) = (assignment.uid.clone(), assignment.operation.as_ref().map(|it| it.id).unwrap_or_default());
    let release = Some(PartRelease { operation, seen });
    let update = PartUpdate { application, uid, incarnation, cluster, target: bundle, policy, release };
    Command::FollowPart { update: Box::new(update) }
}

/// Returns the request for the current sync, or `None` if the sync is automated.
fn running_request(machine: &Reconciler) -> Option<&Operation> {
    let id = machine.status().operation?.id?;
    machine.assignment().operation.as_ref().filter(|asked| asked.id == id)
}

/// Returns the sync policy for one wave, which makes the agent apply it automatically.
///
/// Only the last wave contains all resources, so only that wave may prune and self-heal.
fn policy(
    machine: &Reconciler,
    (whole, wave): (&Digest, &Digest),
    (is_last, resyncs): (bool, bool),
    now: Millis,
) -> AssignmentPolicy {
    let (assignment, asked) = (machine.assignment(), running_request(machine));
    let automated = assignment.policy.automated.unwrap_or_default();
    let prune = asked.map_or(automated.prune, |asked| asked.prune);
    let approved = assignment.policy.prune_approval.as_deref() == Some(&*whole.to_string());
    let mut sync_options = assignment.policy.sync_options.clone();
    sync_options.extend(resyncs.then(|| RESYNC_OPTION.to_owned()));
    AssignmentPolicy {
        sync_options,
        automated: Some(Automated {
            prune: prune && is_last,
            self_heal: automated.self_heal && is_last,
            // The hub has already checked `allowEmpty` against the full bundle.
            allow_empty: true,
        }),
        // If an earlier wave fails, the hub retries the whole operation, so the agent must not retry it too.
        retry: if is_last { assignment.policy.retry } else { RetryPolicy { limit: 0, ..assignment.policy.retry } },
        held: None,
        prune_approval: approved.then(|| wave.to_string()),
        // A new value makes the agent start a new attempt even if the manifests are unchanged.
        parameters: now.0,
        ..assignment.policy.clone()
    }
}

/// Returns the `Ready` or `Stalled` condition of the current `Part`, based on the agent's last status report.
fn condition(part: &AssignmentRecord, wave: WaveState<'_>) -> Value {
    let Some(receipt) = part.receipt.as_ref().filter(|receipt| receipt.ordinal == part.ordinal) else {
        return json!({"type": "Ready", "status": "False", "message": "waiting for the agent of the Cluster named in-cluster"});
    };
    if let WaveState::Failed(failed) = wave {
        return json!({"type": "Stalled", "status": "True", "message": failed.message});
    }
    // The agent may be left with a demand that it may not start.
    let is_demanded = part.repeated_after().is_some() || part.policy.sync_options.iter().any(|it| it == RESYNC_OPTION);
    let is_withdrawn = is_demanded && wave != WaveState::Applied && !part.may_deploy_wave(wave);
    if is_withdrawn || wave == WaveState::Terminated {
        let message =
            "the sync ended before the agent of the Cluster named in-cluster applied its resources: sync again";
        return json!({"type": "Stalled", "status": "True", "message": message});
    }
    let (kind, status) = match receipt.health {
        _ if wave != WaveState::Applied => ("Ready", "False"),
        HealthStatus::Healthy => ("Ready", "True"),
        HealthStatus::Degraded => ("Stalled", "True"),
        _ => ("Ready", "False"),
    };
    json!({"type": kind, "status": status, "message": receipt.message})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(name: &str, wave: i64, hook: &str) -> Value {
        let mut annotations = json!({WAVE_ANNOTATION: wave.to_string()});
        if !hook.is_empty() {
            fields::set(&mut annotations, &[hook::HOOK_ANNOTATION], json!(hook));
        }
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "annotations": annotations}})
    }

    fn check(manifests: &[Value], hubs: &[i64], expected: &[(i64, &[&str])]) {
        let found = waves(manifests, hubs.iter().copied());
        let names = |list: &[Value]| list.iter().map(|it| fields::text(it, &["metadata", "name"]).to_owned()).collect();
        let found: Vec<(i64, Vec<String>)> = found.iter().map(|(wave, list)| (*wave, names(list))).collect();
        let expected: Vec<(i64, Vec<String>)> = expected
            .iter()
            .map(|(wave, names)| (*wave, names.iter().map(|name| (*name).to_owned()).collect()))
            .collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn the_agent_gets_bundles_that_grow() {
        let all = [manifest("a", 0, ""), manifest("b", 2, ""), manifest("c", 2, "")];
        check(&all, &[1], &[(0, &["a"]), (2, &["a", "b", "c"])]);
        // An agent without resources must still receive an empty bundle.
        check(&[], &[1], &[(0, &[])]);
    }

    #[test]
    fn hooks_run_once_and_around_the_waves_of_the_hub() {
        let all = [
            manifest("before", 0, "PreSync"),
            manifest("a", 1, ""),
            manifest("beside", 1, "Sync"),
            manifest("after", 0, "PostSync"),
            manifest("failed", 0, "SyncFail"),
        ];
        let expected: [(i64, &[&str]); 3] =
            [(-6, &["before", "failed"]), (1, &["a", "beside", "failed"]), (5, &["a", "after", "failed"])];
        check(&all, &[-5, 4], &expected);
    }
}
