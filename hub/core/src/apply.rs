//! `State::apply`, the only way to change the replicated state.
//!
//! It is deterministic and never panics on input. It either returns a [`Rejection`] and changes nothing, or carries out
//! the whole command and returns its effects.
//!
//! An envelope is applied to a cheap clone, which replaces the state only on success. Derived data, such as the status
//! of an Application or the progress of a Rollout, is computed once, at the end of the envelope.
//!
//! Hubs of different Windlass versions must store identical bytes, so never reword text that this module can store.
//! `windlass_decide::status::wording` translates it when it is read.

mod announcements;
mod applications;
mod audit;
mod cluster_modes;
mod dependencies;
mod former_tenants;
mod freezes;
mod holds;
mod idempotency;
mod key_group_bindings;
mod key_group_witnesses;
pub mod membership;
mod notifications;
mod objects;
mod parent_bindings;
mod rollout;
mod set_authors;
mod statuses;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Generation, NamespacedName},
    resource::Kind,
};

pub use self::{
    applications::{
        assignments::ASSIGNMENTS_PER_CLUSTER_MAX,
        plans::{PLAN_PARTS_MAX, ROLLOUT_MEMBERS_MAX},
    },
    membership::{hubs::HUBS_MAX, keys::LOADED_KEYS_MAX},
};
use crate::{
    command::{
        Command, ENVELOPE_OBJECTS_MAX, Envelope, Precondition, ReceiptBatch, Rejection, Reply, SessionChange,
        TargetChange,
    },
    effect::Effect,
    feature::Feature,
    gating::PolicyIndex,
    state::{ObjectKey, State},
    status::operation::OperationUpdate,
};

/// The maximum amount by which one tick advances `state.now`. The limit keeps a leader whose process was suspended from
/// ending a soak early.
pub const TICK_MAX: Millis = Millis::from_secs(10);

/// The result and the effects of applying one envelope.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The response for the hub that proposed the envelope.
    pub result: Result<Reply, Rejection>,
    /// Actions for the code outside the state machine. Empty if the request was rejected or was a duplicate.
    pub effects: Vec<Effect>,
}

impl State {
    /// Applies one committed envelope.
    pub fn apply(&mut self, envelope: &Envelope) -> Applied {
        if let Some(result) = self.remembered_result(envelope) {
            return Applied { result, effects: Vec::new() };
        }
        // Hubs correct the time of their proposals themselves, except in the report of their clock.
        let is_uncorrected = matches!(envelope.command, Command::Clock { .. }) && self.has(Feature::OutvotedClocks);
        let proposed_at = if is_uncorrected { self.time_by(envelope.proposed_at) } else { envelope.proposed_at };
        let mut transaction = Transaction::new(self, proposed_at);
        let result = transaction.run(self, envelope);
        let effects = match &result {
            Ok(_) => {
                *self = transaction.state;
                transaction.effects
            }
            Err(_) => Vec::new(),
        };
        self.meta.applied += 1;
        // Ticks are never retried, so remembering their request IDs would only waste memory.
        if !matches!(envelope.command, Command::Tick { .. }) {
            self.remember_result(envelope, &result);
        }
        Applied { result, effects }
    }
}

/// The working copy of the state while one envelope is being applied.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) state: State,
    effects: Vec<Effect>,
    /// The wall-clock time for timestamps: the proposer's time, adjusted so that it does not run backwards.
    pub(crate) wall: Millis,
    /// The same time in RFC 3339 format.
    wall_text: String,
    /// Applications whose status must be recomputed.
    pub(crate) dirty_applications: BTreeSet<NamespacedName>,
    /// New operation reports from agents, which are written to the Application's status at the end of the envelope.
    reported: BTreeMap<NamespacedName, Vec<OperationUpdate>>,
    /// Planner results, which are written to the Application's status at the end of the envelope.
    planned: BTreeMap<NamespacedName, TargetChange>,
    /// The new generation of the desired state for each cluster whose agent must be notified, by cluster UID.
    desired: BTreeMap<String, Generation>,
    /// UIDs of the clusters whose status must be recomputed.
    dirty_clusters: BTreeSet<String>,
    /// Rollouts whose API object must be rewritten.
    dirty_rollouts: BTreeSet<NamespacedName>,
    /// Gated Rollouts of [`crate::legacy`] that must be evaluated again, because they may be able to proceed.
    pub(crate) dirty_gates: BTreeSet<NamespacedName>,
    /// UIDs of the clusters whose agents need updated rules, such as the checks to run.
    pub(crate) clusters_with_new_rules: BTreeSet<String>,
    /// A cache of which Applications follow a rollout policy. It is filled on first use.
    governed: Option<Arc<PolicyIndex>>,
    /// The user or component that sent the command.
    pub(crate) subject: String,
    /// Objects whose computed status has changed although their stored JSON has not. The next [`Self::put`] gives them
    /// a new resource version anyway.
    touched: BTreeSet<ObjectKey>,
    changed: announcements::ChangedRecords,
    /// New objects whose watch event is delayed until they are complete.
    unfinished: BTreeSet<ObjectKey>,
    /// Whether the command is a write by one of the hub's own tasks, which are denied some writes that users may make.
    is_hub_write: bool,
}

impl Transaction {
    pub(crate) fn new(state: &State, proposed_at: Millis) -> Self {
        let mut state = state.clone();
        state.meta.wall = state.wall_of(proposed_at);
        let wall = state.meta.wall;
        Self {
            state,
            effects: Vec::new(),
            wall,
            wall_text: wall.rfc3339(),
            dirty_applications: BTreeSet::new(),
            reported: BTreeMap::new(),
            planned: BTreeMap::new(),
            desired: BTreeMap::new(),
            dirty_clusters: BTreeSet::new(),
            dirty_rollouts: BTreeSet::new(),
            dirty_gates: BTreeSet::new(),
            clusters_with_new_rules: BTreeSet::new(),
            governed: None,
            subject: String::new(),
            touched: BTreeSet::new(),
            changed: announcements::ChangedRecords::default(),
            unfinished: BTreeSet::new(),
            is_hub_write: false,
        }
    }

    /// Returns the index of the rollout policies in effect.
    pub(crate) fn governed(&mut self) -> Arc<PolicyIndex> {
        self.governed.get_or_insert_with(|| Arc::new(PolicyIndex::of(&self.state))).clone()
    }

    fn run(&mut self, before: &State, envelope: &Envelope) -> Result<Reply, Rejection> {
        let (since, now) = (envelope.command.since_version(), self.state.meta.version);
        // An empty state has no version yet: its first entry sets it.
        if since > now && now > 0 {
            return Err(Rejection::Precondition(format!(
                "this needs state version {since}, the group has {now}: upgrade every hub first"
            )));
        }
        for precondition in &envelope.preconditions {
            self.check(precondition)?;
        }
        let by_hub = envelope.subject == "hub" || envelope.subject.starts_with("hub:");
        self.is_hub_write = by_hub && matches!(envelope.command, Command::Write { .. });
        if let Command::Clock { node } = envelope.command {
            self.note_clock(node, envelope.proposed_at);
        }
        self.subject.clone_from(&envelope.subject);
        self.audit_command(envelope);
        let mut reply = self.command(envelope)?;
        self.settle_freezes(&envelope.command);
        self.settle_dependencies(&envelope.command);
        self.announce_cluster_modes();
        self.record_stops();
        self.settle();
        self.announce_computed_statuses(before, &envelope.command);
        self.tag_generations(envelope.request);
        let epoch = self.state.meta.epoch;
        let desired = std::mem::take(&mut self.desired).into_iter();
        self.effects.extend(desired.map(|(cluster, generation)| Effect::Desired { cluster, epoch, generation }));
        let clusters = std::mem::take(&mut self.clusters_with_new_rules);
        self.effects.extend((!clusters.is_empty()).then_some(Effect::Rules { clusters }));
        reply.revision = self.state.meta.revision;
        reply.bodies = self.state.bodies(&envelope.command);
        Ok(reply)
    }

    fn command(&mut self, Envelope { command, subject, source, .. }: &Envelope) -> Result<Reply, Rejection> {
        let done = |()| Reply::default();
        match command {
            Command::Bootstrap { cluster_id, trust_domain, uids } => {
                self.bootstrap(cluster_id, trust_domain, uids).map(done)
            }
            Command::Tick { elapsed } => Ok(self.tick(*elapsed)),
            Command::SetControlNamespace { name, uids } => self.set_control_namespace(name, uids).map(done),
            Command::RaiseVersion { version } => self.raise_version(*version).map(done),
            Command::Write { writes } if writes.len() > ENVELOPE_OBJECTS_MAX => {
                let count = writes.len();
                Err(Rejection::Invalid(format!("{count} writes in one command; the limit is {ENVELOPE_OBJECTS_MAX}")))
            }
            Command::Write { writes } => self.write_all(writes).map(done),
            Command::AddToken { hash, cluster, expires_at } => self.add_token(*hash, cluster, *expires_at),
            Command::RedeemToken { hash, key, serial } => self.redeem_token(hash, *key, *serial),
            Command::RenewCertificate { cluster, key, serial } => self.renew_certificate(cluster, *key, *serial),
            Command::Fleet { command } => self.fleet_command(command, source),
            Command::AirGap { command } => self.air_gap_command(command).map(done),
            Command::Hold { command } => self.hold_command(command).map(done),
            Command::Deletion { command } => self.deletion_command(command).map(done),
            Command::Freeze { command } => self.freeze_command(command).map(done),
            Command::Operate { application, uid, operation, notes } => {
                self.operate_with_notes(application, uid, (operation, notes), subject).map(done)
            }
            Command::RefuseOperation { application, uid, message } => {
                self.refuse_operation(application, uid, message).map(done)
            }
            Command::Refreshed { application, uid, hard } => self.refreshed(application, uid, *hard).map(done),
            Command::Receipts { cluster, incarnation, up_to, receipts } => {
                self.receipts(cluster, *incarnation, *up_to, receipts).map(done)
            }
            Command::Withdraw { set, set_uid, parts, part, total, changes } => {
                let scope = applications::sets::WithdrawalScope { parts, part: *part, total: *total };
                self.withdraw(set, set_uid, &scope, changes).map(done)
            }
            Command::Undelete { set, set_uid, applications, rollout, rollout_uid } => {
                self.undelete(set, set_uid, applications, (rollout, rollout_uid)).map(done)
            }
            Command::Stage { plan, part, changes } => self.stage(plan, *part, changes).map(done),
            Command::Activate { rollout, rollout_uid, owner, cause, parts, changes } => {
                let plan =
                    applications::plans::Activation { rollout, uid: rollout_uid, owner, cause: *cause, parts: *parts };
                self.activate(&plan, changes).map(done)
            }
            Command::Proceed { plan, part } => self.proceed(plan, *part).map(done),
            Command::Tried { tried } => self.tried(tried).map(done),
            Command::AdvanceRevisions { advance } => self.tried(&advance.records(&self.state)).map(done),
            Command::StageTransition { .. } | Command::Transition { .. } | Command::ContinueTransition { .. } => {
                self.transition_command(command).map(done)
            }
            Command::Dependencies { changes } => self.store_dependencies(changes).map(done),
            Command::PluginRun { change } => self.record_plugin_run(change, None).map(done),
            Command::PluginRunWithRemotes { change, remotes } => {
                self.record_plugin_run(change, Some(*remotes)).map(done)
            }
            Command::Rerendered { results } => self.record_rerendered(results).map(done),
            Command::Notifications { serial, writes } => self.store_notifications(*serial, writes).map(done),
            Command::Silence { changes } => self.silence(changes).map(done),
            Command::Begin { .. }
            | Command::Advance { .. }
            | Command::Opening { .. }
            | Command::Closed { .. }
            | Command::Compared { .. }
            | Command::Join { .. } => self.legacy_command(command).map(done),
            hubs => self.hub_command(hubs),
        }
    }

    fn tick(&mut self, elapsed: Millis) -> Reply {
        let elapsed = elapsed.min(TICK_MAX);
        self.state.meta.now = self.state.meta.now.plus(elapsed);
        self.end_holds();
        self.review_deletions_after(elapsed);
        self.forget_plans();
        self.forget_records();
        self.legacy_tick(elapsed);
        Reply::default()
    }

    fn hub_command(&mut self, command: &Command) -> Result<Reply, Rejection> {
        let done = |()| Reply::default();
        match command {
            Command::AddHubToken { hash, expires_at } => self.add_hub_token(*hash, *expires_at).map(done),
            Command::AdmitHub { hash, key, store, hub } => self.admit_hub(hash, *key, *store, hub),
            Command::AnnounceHub { node, store, key, hub } => self.announce_hub(*node, *store, *key, hub).map(done),
            Command::RemoveHub { node } => self.remove_hub(*node).map(done),
            Command::SetTrust { trust } => self.set_trust(trust).map(done),
            Command::StateHash { node, applied, hash } => {
                self.state_hash(*node, *applied, *hash);
                Ok(Reply::default())
            }
            // `run` has already recorded the envelope's time.
            Command::Clock { .. } => Ok(Reply::default()),
            // `run` has already written the audit records, as it does for every command.
            Command::Audit { deeds } => within_limit(deeds.len()).map(done),
            Command::ReportKeys { node, keys } => self.record_loaded_keys(*node, keys).map(done),
            Command::ChangeKey { change } => self.change_key(change).map(done),
            Command::Reseal { secrets } => self.reseal(secrets).map(done),
            Command::Restored { cluster_id, node, hub } => self.restored(cluster_id, *node, hub).map(done),
            Command::Batch { hub, sessions, receipts } => self.batch(*hub, sessions, receipts).map(done),
            Command::KeepParent { application, uid, incarnation, resume } => {
                self.keep_parent(application, uid, *incarnation, resume).map(done)
            }
            Command::AssignPart { application, uid, incarnation, cluster, bundle, policy } => {
                self.assign_part(application, uid, *incarnation, (cluster, bundle, policy)).map(done)
            }
            Command::FollowPart { update } => self.follow_part(update).map(done),
            Command::StoreAuthors { marks } => Ok(self.store_authors(marks)),
            // Listed explicitly, so that the compiler reports a new command that neither function handles.
            Command::Bootstrap { .. }
            | Command::Tick { .. }
            | Command::RaiseVersion { .. }
            | Command::SetControlNamespace { .. }
            | Command::Write { .. }
            | Command::AddToken { .. }
            | Command::RedeemToken { .. }
            | Command::Fleet { .. }
            | Command::AirGap { .. }
            | Command::Deletion { .. }
            | Command::Freeze { .. }
            | Command::Hold { .. }
            | Command::RenewCertificate { .. }
            | Command::Operate { .. }
            | Command::RefuseOperation { .. }
            | Command::Refreshed { .. }
            | Command::Receipts { .. }
            | Command::Withdraw { .. }
            | Command::Undelete { .. }
            | Command::Stage { .. }
            | Command::Activate { .. }
            | Command::Proceed { .. }
            | Command::Tried { .. }
            | Command::AdvanceRevisions { .. }
            | Command::Rerendered { .. }
            | Command::PluginRun { .. }
            | Command::PluginRunWithRemotes { .. }
            | Command::Dependencies { .. }
            | Command::StageTransition { .. }
            | Command::Transition { .. }
            | Command::ContinueTransition { .. }
            | Command::Notifications { .. }
            | Command::Compared { .. }
            | Command::Join { .. }
            | Command::Silence { .. }
            | Command::Begin { .. }
            | Command::Advance { .. }
            | Command::Opening { .. }
            | Command::Closed { .. }
            | Command::Reserved7
            | Command::Reserved8 => Err(Rejection::Invalid("not a command of hubs".to_owned())),
        }
    }

    /// Applies session changes and status reports from many agents. A rejected part, such as one from a superseded
    /// agent, is skipped and does not affect the other parts.
    fn batch(&mut self, hub: u64, sessions: &[SessionChange], receipts: &[ReceiptBatch]) -> Result<(), Rejection> {
        let count = sessions.len() + receipts.iter().map(|batch| batch.receipts.len()).sum::<usize>();
        if count > ENVELOPE_OBJECTS_MAX {
            return Err(Rejection::Invalid(format!(
                "{count} changes in one batch; the limit is {ENVELOPE_OBJECTS_MAX}"
            )));
        }
        for change in sessions {
            self.session(hub, change);
        }
        for batch in receipts {
            // Ignoring the error is safe, because `receipts` validates before it changes anything.
            let _ = self.receipts(&batch.cluster, batch.incarnation, batch.up_to, &batch.receipts);
        }
        Ok(())
    }

    fn check(&self, precondition: &Precondition) -> Result<(), Rejection> {
        let Precondition::Object { key, uid, revision } = precondition;
        let record = self.state.object(key).ok_or_else(|| not_found(key))?;
        if !uid.is_empty() && *uid != record.uid {
            let message =
                format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {}", record.uid);
            return Err(conflict(key, message));
        }
        if revision.is_some_and(|revision| revision != record.revision) {
            return Err(conflict(key, MODIFIED.to_owned()));
        }
        Ok(())
    }

    /// Evaluates the Rollouts and recomputes the statuses that this envelope has marked as changed.
    fn settle(&mut self) {
        self.legacy_settle();
        for application in std::mem::take(&mut self.dirty_applications) {
            self.touch_site_of(&application);
            self.settle_application(&application);
            self.changed.applications.insert(application);
        }
        for rollout in std::mem::take(&mut self.dirty_rollouts) {
            self.settle_rollout(&rollout);
        }
        for cluster in std::mem::take(&mut self.dirty_clusters) {
            self.settle_cluster(&cluster);
        }
    }

    fn raise_version(&mut self, version: u32) -> Result<(), Rejection> {
        if let Some((node, hub)) = self.state.hubs().find(|(_, hub)| hub.state_version < version) {
            let theirs = hub.state_version;
            return Err(Rejection::Precondition(format!(
                "node {node} understands state version {theirs} only, not {version}: upgrade it first"
            )));
        }
        if version > crate::STATE_VERSION {
            let ours = crate::STATE_VERSION;
            return Err(Rejection::Precondition(format!("state version {version} is newer than this build's {ours}")));
        }
        self.legacy_raise(version);
        let previous = self.state.meta.version;
        self.state.meta.version = previous.max(version);
        self.mark_targets_outdated(previous);
        self.set_notification_baseline(previous);
        self.refresh_sites(previous);
        self.bind_to_parents(previous);
        self.bind_key_groups(previous);
        Ok(())
    }
}

/// Rejects a command that changes more Applications than one log entry may.
pub(crate) fn within_limit(count: usize) -> Result<(), Rejection> {
    if count <= ENVELOPE_OBJECTS_MAX {
        return Ok(());
    }
    Err(Rejection::Invalid(format!("{count} Applications in one command; the limit is {ENVELOPE_OBJECTS_MAX}")))
}

/// Kubernetes' error message for a write with an outdated resource version.
pub const MODIFIED: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

/// Returns the name that Kubernetes uses for a kind in errors, such as `applications.argoproj.io`.
fn plural(kind: Kind) -> String {
    let info = kind.info();
    if info.group.is_empty() { info.plural.to_owned() } else { format!("{}.{}", info.plural, info.group) }
}

fn not_found(key: &ObjectKey) -> Rejection {
    Rejection::NotFound { kind: plural(key.kind), name: key.name.name.clone() }
}

fn conflict(key: &ObjectKey, message: String) -> Rejection {
    Rejection::Conflict { kind: plural(key.kind), name: key.name.name.clone(), message }
}
