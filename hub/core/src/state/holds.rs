//! The holds of a hub that may be behind its agents, after a restore or after its data directory was reverted.
//!
//! Invariant: no release, operation, approval or deletion from before a hold reaches an agent.
//!
//! ```text
//!          ┌─ continues: the agent runs Git's version ──► released = that version
//! held ────┤
//!          └─ a user resumes ─┬─ the hub has the agent's manifests ──► released = those
//!                             └─ it does not ──► withheld until the next release
//! ```
//!
//! A hold makes the hub forget what it had released, so nothing is left to send, to roll back to or to catch up with.
//! The leader decides which Applications continue, in `hub/decide/src/rollouts/holds.rs`.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, Epoch, Generation, NamespacedName},
    resource::Kind,
};
use windlass_protocol::{
    history::{History, HistoryClaim, HistoryMark, RunningApplication, RunningReport},
    message::{Assignment, BundleRef, Tombstone},
};

use crate::{
    Command,
    feature::Feature,
    state::{Map, ObjectKey, State},
};

/// The hold of one Application or ApplicationSet. It is stored with named fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hold {
    pub uid: String,
    pub cause: HoldCause,
    /// The wall-clock time at which the hold began.
    pub since: Millis,
    pub agent: AgentReport,
    /// The newest target that was rendered after the hold began.
    pub rendered: Option<Digest>,
    /// The bundles that the hubs keep, because the agent may run one of them.
    pub known: Vec<BundleRef>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldCause {
    /// The hubs were restored from a backup, or recovered from one survivor.
    Restore,
    /// The cluster's agent has a desired state that the hubs have no record of.
    UnknownHistory,
    /// The Application is new, and its agent may have one of the same name from a lost history.
    Namesake,
}

/// The release that an agent has reported for a held Application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentReport {
    /// The agent has not connected since the hold began, or is of an earlier Windlass version.
    Unknown,
    /// The agent does not have the Application. It may have lost its checkpoint.
    Absent,
    Runs(Box<RunningApplication>),
}

impl Hold {
    /// Returns the assignment in the agent's checkpoint. For an app-of-apps parent, that is the agent's share.
    #[must_use]
    pub fn running(&self) -> Option<&Assignment> {
        match &self.agent {
            AgentReport::Runs(running) => Some(&running.assignment),
            AgentReport::Unknown | AgentReport::Absent => None,
        }
    }

    /// Returns the bundle that the agent may apply.
    #[must_use]
    pub fn running_bundle(&self) -> Option<&BundleRef> {
        self.running()?.released.as_ref()
    }

    /// Returns whether the hubs keep the manifests of [`Self::running_bundle`].
    #[must_use]
    pub fn has_manifests(&self) -> bool {
        self.running_bundle().is_some_and(|running| self.known.iter().any(|it| it.digest == running.digest))
    }
}

/// The history of one cluster's desired state. It is stored with named fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterHistory {
    pub marks: History,
    /// An agent with an earlier generation gets the full state.
    pub full_since: Generation,
    /// Whether the cluster has had a hold, so that its agent may have Applications that the hubs do not know.
    pub was_held: bool,
    /// The key of the cluster's agent when the last hold began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_key: Option<Digest>,
    /// Whether the agent has not listed its releases since the last hold began.
    pub is_unlisted: bool,
    /// The amount that keeps the order of exports above that of exports from a lost history.
    pub export_offset: u64,
    /// The first generation that got a mark.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_marked: Option<Generation>,
    /// The key groups from which the cluster was removed, until it is added again. A hold delays no such removal.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub left_groups: BTreeSet<String>,
}

/// The evidence that restored hubs have replaced the hubs of their backup, and are not a copy beside them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succession {
    /// An agent of the earlier hubs has returned.
    Confirmed,
    /// None of those agents has returned.
    Unconfirmed,
    /// The earlier hubs had no agent, or all were removed or replaced.
    Unknown,
}

/// A command about holds. An item that is outdated is skipped. This enum is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldCommand {
    /// Holds every Application and ApplicationSet of a restored state.
    Begin,
    /// Holds the Applications of a cluster, unless the hubs know the history that its agent claims.
    Diverged { cluster: String, claim: HistoryClaim },
    /// Records one part of the list of an agent's releases.
    Report { cluster: String, report: RunningReport },
    /// Records that these targets were rendered during the hold.
    Rendered { targets: Vec<(NamespacedName, Digest)> },
    /// Ends the holds of objects for which that changes nothing in any cluster.
    Continue { objects: Vec<Continuation> },
    /// Ends holds for a user.
    Resume { objects: Vec<Resumption> },
}

/// One object in [`HoldCommand::Continue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    pub object: ObjectKey,
    pub uid: String,
    /// The target of an Application, which becomes its released and last good bundle. `None` for an ApplicationSet.
    pub bundle: Option<Digest>,
}

/// One object in [`HoldCommand::Resume`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumption {
    pub object: ObjectKey,
    pub uid: String,
    /// Whether the object is resumed although it is being deleted.
    pub confirms_deletion: bool,
    /// Whether the proposer has stored and replicated the bundle that the agent runs.
    pub has_manifests: bool,
}

impl From<HoldCommand> for Command {
    fn from(command: HoldCommand) -> Self {
        Self::Hold { command: Box::new(command) }
    }
}

impl HoldCommand {
    /// Returns the verb and the object of each audit record.
    pub(crate) fn describe(&self, state: &State) -> Vec<(&'static str, String)> {
        match self {
            Self::Begin => vec![("hold", "hubs".to_owned())],
            Self::Diverged { cluster, claim } => {
                let record = state.cluster(cluster).filter(|_| !state.knows_history(cluster, claim));
                record.map(|record| ("hold", format!("Cluster {}", record.name))).into_iter().collect()
            }
            Self::Resume { objects } => {
                let resumed = objects.iter().filter(|it| state.may_resume(it));
                resumed.map(|it| ("resume", it.object.to_string())).collect()
            }
            Self::Report { .. } | Self::Rendered { .. } | Self::Continue { .. } => Vec::new(),
        }
    }
}

/// The part of the state that belongs to holds. It is empty below state version 8.
#[derive(Clone, Debug, Default)]
pub(crate) struct HoldState {
    pub(crate) objects: Map<ObjectKey, Hold>,
    /// The Applications that were resumed without a release that the hubs could send.
    pub(crate) unreleased: Map<NamespacedName, ()>,
    /// The histories, by Cluster UID.
    pub(crate) histories: Map<String, ClusterHistory>,
    /// The newest epoch that began with holds.
    pub(crate) epoch: Option<Epoch>,
}

/// One record of a snapshot. It is stored with named fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HoldRecord {
    Object(ObjectKey, Hold),
    Unreleased(NamespacedName),
    History(String, ClusterHistory),
    Epoch(Epoch),
}

impl HoldState {
    pub(crate) fn records(&self) -> impl Iterator<Item = HoldRecord> + '_ {
        let objects = self.objects.iter().map(|(key, hold)| HoldRecord::Object(key.clone(), (**hold).clone()));
        let histories = self.histories.iter().map(|(uid, it)| HoldRecord::History(uid.clone(), (**it).clone()));
        let unreleased = self.unreleased.keys().cloned().map(HoldRecord::Unreleased);
        objects.chain(unreleased).chain(histories).chain(self.epoch.map(HoldRecord::Epoch))
    }

    pub(crate) fn load(&mut self, record: HoldRecord) {
        match record {
            HoldRecord::Object(key, hold) => self.objects.insert_mut(key, Arc::new(hold)),
            HoldRecord::Unreleased(name) => self.unreleased.insert_mut(name, Arc::new(())),
            HoldRecord::History(uid, history) => self.histories.insert_mut(uid, Arc::new(history)),
            HoldRecord::Epoch(epoch) => self.epoch = Some(epoch),
        }
    }

    /// Returns the bundles that garbage collection must keep.
    pub(crate) fn bundles(&self) -> impl Iterator<Item = Digest> + '_ {
        self.objects.values().flat_map(|hold| &hold.known).map(|bundle| bundle.digest)
    }
}

impl HoldRecord {
    pub(crate) fn bundles(&self) -> Vec<Digest> {
        match self {
            Self::Object(_, hold) => hold.known.iter().map(|bundle| bundle.digest).collect(),
            Self::Unreleased(_) | Self::History(..) | Self::Epoch(_) => Vec::new(),
        }
    }
}

impl State {
    /// Returns the hold of an Application or ApplicationSet.
    #[must_use]
    pub fn hold(&self, object: &ObjectKey) -> Option<&Hold> {
        self.holds.objects.get(object).map(|hold| &**hold)
    }

    #[must_use]
    pub fn application_hold(&self, application: &NamespacedName) -> Option<&Hold> {
        // This avoids copying the name in scans of a fleet without holds.
        if self.holds.objects.is_empty() { None } else { self.hold(&ObjectKey::application(application)) }
    }

    /// Returns all held Applications and ApplicationSets.
    pub fn holds(&self) -> impl Iterator<Item = (&ObjectKey, &Hold)> {
        self.holds.objects.iter().map(|(key, hold)| (key, &**hold))
    }

    /// Returns why an Application is held and the next step, as a clause about "the Application".
    #[must_use]
    pub fn hold_message(&self, application: &NamespacedName) -> Option<String> {
        let cause = match self.application_hold(application)?.cause {
            HoldCause::Restore => "the hub was restored or recovered",
            HoldCause::UnknownHistory => "its agent has a desired state that the hub has no record of",
            HoldCause::Namesake => "its agent may run one of the same name that the hub has lost",
        };
        Some(format!("the Application is held, because {cause}: run `windlass recovery review`"))
    }

    /// Returns whether the agent of a held Application has a freeze that the hub does not know. Resuming would end it.
    #[must_use]
    pub fn has_lost_freeze(&self, application: &NamespacedName) -> bool {
        let report = self.application_hold(application).map(|hold| &hold.agent);
        matches!(report, Some(AgentReport::Runs(running)) if running.is_frozen) && self.frozen(application).is_none()
    }

    /// Returns whether an Application's assignment is kept from its agent, which then works from its own checkpoint.
    #[must_use]
    pub fn is_withheld(&self, application: &NamespacedName) -> bool {
        self.application_hold(application).is_some() || self.holds.unreleased.contains_key(application)
    }

    /// Returns whether a tombstone is kept from its agent.
    #[must_use]
    pub fn is_tombstone_withheld(&self, tombstone: &Tombstone) -> bool {
        self.application_hold(&tombstone.application).is_some_and(|hold| hold.uid == tombstone.uid)
    }

    /// Returns whether an Application's target cannot be one from before its hold.
    #[must_use]
    pub fn has_fresh_target(&self, application: &NamespacedName) -> bool {
        self.application_hold(application).is_none_or(|hold| {
            let target = self.assignment(application).and_then(|record| record.target.as_ref());
            target.is_some_and(|target| hold.rendered == Some(target.digest))
        })
    }

    /// Returns whether ending an object's hold would let a deletion proceed: its own, or that of its owner.
    #[must_use]
    pub fn needs_deletion_confirmation(&self, object: &ObjectKey) -> bool {
        match object.kind == Kind::Application {
            true => self.is_deletion_requested(&object.name),
            false => self.object(object).is_some_and(|record| record.deleting),
        }
    }

    pub(crate) fn may_resume(&self, Resumption { object, uid, confirms_deletion, .. }: &Resumption) -> bool {
        self.hold(object).is_some_and(|hold| hold.uid == *uid)
            && (*confirms_deletion || !self.needs_deletion_confirmation(object))
    }

    /// Returns whether the current epoch began with holds, so that agents need no protection of their own.
    #[must_use]
    pub fn is_restored_with_holds(&self) -> bool {
        self.holds.epoch == Some(self.meta.epoch)
    }

    #[must_use]
    pub fn succession(&self) -> Succession {
        let mut succession = Succession::Unknown;
        for (uid, history) in self.holds.histories.iter().filter(|(_, history)| history.held_key.is_some()) {
            // An agent that has joined since then proves nothing.
            let Some(cluster) = self.cluster(uid).filter(|cluster| cluster.key == history.held_key) else { continue };
            // An agent of an earlier Windlass version never lists its releases.
            if !history.is_unlisted || cluster.session.is_some() {
                return Succession::Confirmed;
            }
            succession = Succession::Unconfirmed;
        }
        succession
    }

    /// Returns the history of the cluster with this UID.
    #[must_use]
    pub fn cluster_history(&self, cluster: &str) -> Option<&ClusterHistory> {
        self.holds.histories.get(cluster).map(|history| &**history)
    }

    /// Returns whether a generation of a cluster came after the upgrade to state version 8.
    #[must_use]
    pub fn follows_upgrade(&self, cluster: &str, generation: Generation) -> bool {
        self.cluster_history(cluster).and_then(|history| history.first_marked).is_some_and(|first| generation > first)
    }

    /// Returns the mark of a cluster's newest generation.
    #[must_use]
    pub fn history_mark(&self, cluster: &str) -> Option<HistoryMark> {
        self.cluster_history(cluster)?.marks.newest(self.meta.epoch)
    }

    /// Returns whether the desired state that an agent claims comes from this state. That is not checked for an earlier
    /// epoch, because the restore that ended it has held the cluster.
    #[must_use]
    pub fn knows_history(&self, cluster: &str, claim: &HistoryClaim) -> bool {
        let Some(record) = self.cluster(cluster).filter(|_| self.has(Feature::Holds)) else { return true };
        if claim.epoch != self.meta.epoch {
            return claim.epoch < self.meta.epoch;
        }
        let is_known = |mark: HistoryMark| self.cluster_history(cluster).is_some_and(|it| it.marks.contains(&mark));
        claim.generation <= record.generation && claim.mark.is_none_or(is_known)
    }

    /// Returns whether an agent shows no mark although its cluster has some, so that its generation proves nothing.
    #[must_use]
    pub fn needs_full_state(&self, cluster: &str, claim: Option<&HistoryClaim>) -> bool {
        claim.is_none_or(|claim| claim.mark.is_none()) && self.history_mark(cluster).is_some()
    }

    /// Returns whether the hubs need the list of the releases of a cluster's agent.
    #[must_use]
    pub fn awaits_releases(&self, cluster: &str) -> bool {
        self.cluster_history(cluster).is_some_and(|history| {
            history.is_unlisted
                || (history.was_held && self.assignments_of(cluster).any(|(it, _)| self.application_hold(it).is_some()))
        })
    }
}
