//! `State::apply`: the only way in which the state changes. Total and deterministic: it never panics on input, it returns a
//! [`Rejection`] and changes nothing, or it changes everything that the command says and tells the effects.
//!
//! An envelope is applied to a cheap clone that replaces the state only on success. What follows from a change (status of an
//! Application, progress of a Rollout) is computed once, at the end of the envelope.

mod applications;
mod audit;
mod idempotency;
mod membership;
mod objects;
mod rollout;

pub use self::{
    applications::plans::{PLAN_PARTS_MAX, ROLLOUT_MEMBERS_MAX},
    membership::keys::HELD_KEYS_MAX,
};

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_protocol::{
    ids::{Generation, NamespacedName},
    resource::Kind,
    time::Millis,
};

use crate::{
    command::{
        Command, ENVELOPE_OBJECTS_MAX, Envelope, Precondition, ReceiptBatch, Rejection, Reply, SessionChange,
        TargetChange,
    },
    effect::Effect,
    gating::Governed,
    state::{ObjectKey, State},
    status::operation::Reported,
};

/// A tick moves `state.now` by at most this much, whatever a leader believes: a paused leader cannot end a soak early.
pub const TICK_MAX: Millis = Millis::from_secs(10);

/// What an envelope has brought about.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The answer for the proposer.
    pub result: Result<Reply, Rejection>,
    /// What shells may be asked to do; empty after a rejection or a repetition.
    pub effects: Vec<Effect>,
}

impl State {
    /// Applies one committed envelope.
    pub fn apply(&mut self, envelope: &Envelope) -> Applied {
        if let Some(result) = self.answered(envelope) {
            return Applied { result, effects: Vec::new() };
        }
        let mut transaction = Transaction::new(self, envelope.proposed_at);
        let result = transaction.run(envelope);
        let effects = match &result {
            Ok(_) => {
                *self = transaction.state;
                transaction.effects
            }
            Err(_) => Vec::new(),
        };
        self.meta.applied += 1;
        // Ticks are idempotent enough: remembering them would fill the memory with what nobody repeats.
        if !matches!(envelope.command, Command::Tick { .. }) {
            self.remember(envelope, &result);
        }
        Applied { result, effects }
    }
}

/// One envelope in the making.
#[derive(Debug)]
struct Transaction {
    state: State,
    effects: Vec<Effect>,
    /// Wall time for timestamps: the proposer's, but never before what an earlier proposer said.
    wall: Millis,
    /// Applications whose status must be computed again.
    dirty_applications: BTreeSet<NamespacedName>,
    /// What agents have newly said of operations, to be told in the same change.
    reported: BTreeMap<NamespacedName, Vec<Reported>>,
    /// What the planner found for some of them, to be told in the same change.
    planned: BTreeMap<NamespacedName, TargetChange>,
    /// Clusters, by uid, whose agents must hear of a new generation.
    desired: BTreeMap<String, Generation>,
    /// Clusters whose status must be computed again, by uid.
    dirty_clusters: BTreeSet<String>,
    /// Rollouts whose object must be written again.
    dirty_rollouts: BTreeSet<NamespacedName>,
    /// Rollouts with gates that may move on.
    dirty_gates: BTreeSet<NamespacedName>,
    /// Clusters, by uid, whose agents have to ask for other checks.
    ruled: BTreeSet<String>,
    /// Whose changes follow a policy; read when the first one is asked about.
    governed: Option<Arc<Governed>>,
    /// Who asks.
    subject: String,
    /// Objects that show something new although their text stays: they get a revision at their next [`Self::put`].
    touched: BTreeSet<ObjectKey>,
    /// New objects that are told of once they are whole, and not before.
    unfinished: BTreeSet<ObjectKey>,
    /// Writes of one of the hub's own tasks: what people may do, it may not always.
    guarded: bool,
}

impl Transaction {
    fn new(state: &State, proposed_at: Millis) -> Self {
        let mut state = state.clone();
        state.meta.wall = state.wall_of(proposed_at);
        let wall = state.meta.wall;
        Self {
            state,
            effects: Vec::new(),
            wall,
            dirty_applications: BTreeSet::new(),
            reported: BTreeMap::new(),
            planned: BTreeMap::new(),
            desired: BTreeMap::new(),
            dirty_clusters: BTreeSet::new(),
            dirty_rollouts: BTreeSet::new(),
            dirty_gates: BTreeSet::new(),
            ruled: BTreeSet::new(),
            governed: None,
            subject: String::new(),
            touched: BTreeSet::new(),
            unfinished: BTreeSet::new(),
            guarded: false,
        }
    }

    fn run(&mut self, envelope: &Envelope) -> Result<Reply, Rejection> {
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
        self.guarded = by_hub && matches!(envelope.command, Command::Write { .. });
        if let Command::Clock { node } = envelope.command {
            self.note_clock(node, envelope.proposed_at);
        }
        self.subject.clone_from(&envelope.subject);
        self.record_deeds(envelope);
        let mut reply = self.command(&envelope.command, &envelope.subject)?;
        self.settle();
        let epoch = self.state.meta.epoch;
        let desired = std::mem::take(&mut self.desired).into_iter();
        self.effects.extend(desired.map(|(cluster, generation)| Effect::Desired { cluster, epoch, generation }));
        let clusters = std::mem::take(&mut self.ruled);
        self.effects.extend((!clusters.is_empty()).then_some(Effect::Rules { clusters }));
        reply.revision = self.state.meta.revision;
        reply.bodies = self.state.bodies(&envelope.command);
        Ok(reply)
    }

    fn command(&mut self, command: &Command, subject: &str) -> Result<Reply, Rejection> {
        let done = |()| Reply::default();
        match command {
            Command::Bootstrap { cluster_id, trust_domain, uids } => {
                self.bootstrap(cluster_id, trust_domain, uids).map(done)
            }
            Command::Tick { elapsed } => {
                let elapsed = (*elapsed).min(TICK_MAX);
                self.state.meta.now = self.state.meta.now.plus(elapsed);
                self.end_holds();
                self.forget_plans();
                self.forget_records();
                self.pass_gates(elapsed);
                Ok(Reply::default())
            }
            Command::RaiseVersion { version } => self.raise_version(*version).map(done),
            Command::Write { writes } => {
                if writes.len() > ENVELOPE_OBJECTS_MAX {
                    let count = writes.len();
                    return Err(Rejection::Invalid(format!(
                        "{count} writes in one command; the limit is {ENVELOPE_OBJECTS_MAX}"
                    )));
                }
                self.write_all(writes).map(done)
            }
            Command::AddToken { hash, cluster, expires_at } => self.add_token(*hash, cluster, *expires_at),
            Command::RedeemToken { hash, key, serial } => self.redeem_token(hash, *key, *serial),
            Command::RenewCertificate { cluster, key, serial } => self.renew_certificate(cluster, *key, *serial),
            Command::Operate { application, uid, operation } => {
                self.operate(application, uid, operation, subject).map(done)
            }
            Command::RefuseOperation { application, uid, message } => {
                self.refuse_operation(application, uid, message).map(done)
            }
            Command::Refreshed { application, uid, hard } => self.refreshed(application, uid, *hard).map(done),
            Command::Receipts { cluster, incarnation, up_to, receipts } => {
                self.receipts(cluster, *incarnation, *up_to, receipts).map(done)
            }
            Command::Withdraw { set, set_uid, parts, part, total, changes } => {
                let scope = applications::sets::Scope { parts, part: *part, total: *total };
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
            Command::Rerendered { results } => self.record_rerendered(results).map(done),
            Command::Compared { compared } => self.note_compared(compared).map(done),
            Command::Join { joined } => self.join(joined).map(done),
            Command::Silence { changes } => self.silence(changes).map(done),
            Command::Begin { owner, rollout, rollout_uid, taken } => {
                self.begin(owner, (rollout, rollout_uid), taken).map(done)
            }
            Command::Advance { rollout, step, next } => {
                let place = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
                self.advance(rollout, place(*step), place(*next)).map(done)
            }
            Command::Opening { rollout, step, opening } => {
                self.note_opening(rollout, usize::try_from(*step).unwrap_or(usize::MAX), opening).map(done)
            }
            Command::Closed { rollout, members } => self.note_closures(rollout, members).map(done),
            hubs => self.hub_command(hubs),
        }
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
            // Noted with the time of its envelope.
            Command::Clock { .. } => Ok(Reply::default()),
            // Recorded with those of every command.
            Command::Audit { deeds } => within_limit(deeds.len()).map(done),
            Command::HoldKeys { node, keys } => self.hold_keys(*node, keys).map(done),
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
            // Named one by one, so that the compiler finds a new one; it is carried out here or above.
            Command::Bootstrap { .. }
            | Command::Tick { .. }
            | Command::RaiseVersion { .. }
            | Command::Write { .. }
            | Command::AddToken { .. }
            | Command::RedeemToken { .. }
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
            | Command::Rerendered { .. }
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

    /// Each part stands alone: a refused one (an agent that was superseded meanwhile) changes nothing and holds up nobody.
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
            // The state before stays where a part is refused: receipts check before they change.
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

    /// Computes what follows from the changes of this envelope, each once.
    fn settle(&mut self) {
        while let Some(rollout) = self.dirty_gates.pop_first() {
            self.weigh(&rollout);
        }
        for application in std::mem::take(&mut self.dirty_applications) {
            self.settle_application(&application);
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
        let previous = self.state.meta.version;
        self.state.meta.version = previous.max(version);
        self.mark_targets_outdated(previous);
        Ok(())
    }
}

/// Refuses a command that changes more Applications than an entry may.
fn within_limit(count: usize) -> Result<(), Rejection> {
    if count <= ENVELOPE_OBJECTS_MAX {
        return Ok(());
    }
    Err(Rejection::Invalid(format!("{count} Applications in one command; the limit is {ENVELOPE_OBJECTS_MAX}")))
}

/// Kubernetes' sentence for a lost race.
pub const MODIFIED: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

/// `applications.argoproj.io`, as Kubernetes names kinds in errors.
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

#[cfg(test)]
mod tests;
