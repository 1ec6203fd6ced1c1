//! Decides whether this agent process may write to its cluster.
//!
//! Two authorities must agree. The Lease in the cluster admits one process, even when no hub is reachable ([`lease`]). A hub can
//! withdraw that right at any time, and decides alone when the agent may not use Leases.
//!
//! Invariants of [`Writer::permit`]:
//!
//! 1. Of the processes that use the Lease, at most one has a permit at any time.
//! 2. A process never has a permit while its checkpoint may be older than the one in the Lease ([`stamp`]). It records
//!    each change of assignments or rules in the Lease before it writes from that change.
//! 3. A revoked or removed process has no permit until its identity is valid again. A superseded process has none until it gets
//!    the Lease from another process, or a hub reports that the other process is gone.
//! 4. A checkpoint that missed the work of another process is discarded, never continued: it would repeat finished operations
//!    and recreate the resources of deleted Applications.
//! 5. A Cluster that is removed and added again has the same Lease. A process of one of the two never writes from its checkpoint
//!    after the other has had the Lease, and takes the Lease back only after a hub has accepted its identity.
//!
//! All times are readings of this process's monotonic clock. No timestamp of another machine is compared with them.

pub mod lease;
pub mod stamp;
pub mod trial;

use windlass_formats::time::Millis;
use windlass_model::ids::{Epoch, Generation};
use windlass_protocol::message::Occupancy;

use self::{
    lease::{LeaseState, ObservedRenewal},
    stamp::{CheckpointStamp, CheckpointVersion},
    trial::Trial,
};

/// How long a hub's report that no agent is connected is ignored after all hubs were unreachable. The active agent
/// waits up to 30 s between attempts to reconnect.
const RECONNECT_GRACE: Millis = Millis(35_000);

/// The version of a cluster's desired state. Versions are ordered by epoch, then by generation.
pub type Position = (Epoch, Generation);

/// The current role of an agent process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The process reconciles and has the session with a hub. Each write still needs a [`Writer::permit`].
    Active,
    /// The process only watches the Lease and probes the hubs.
    Standby,
    /// The process does nothing, because its identity was revoked.
    Stopped,
}

/// The reason why a write is not permitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteBlock {
    /// The role is not [`Role::Active`].
    NotActive,
    /// The Lease could not be acquired or renewed in time.
    LeaseUnconfirmed,
    /// The Lease does not yet record the desired-state version that the write is based on.
    NotRecorded,
    /// The local checkpoint has an older desired state than the Lease records.
    Behind { checkpoint: Position, lease: Position },
}

/// The reason why a process waits for a hub to report that the cluster has no other agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deferral {
    /// The process cannot read the Lease. It connects only to report that, so it must not displace a working agent.
    LeaseUnknown,
    /// Another process was active after this one.
    Displaced,
}

/// The last decision of a hub about this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    /// No hub has decided since the process started or acquired the Lease. Any session that a hub has belongs to a
    /// predecessor.
    Pending,
    Admitted,
    Superseded,
    Revoked,
}

/// The state machine that decides whether this agent process may write to its cluster.
#[derive(Clone, Debug)]
pub struct Writer {
    /// The name of this process in the Lease; `None` for a simulated cluster, which has no Lease.
    name: Option<String>,
    /// The uid of the Cluster, once the identity is known.
    cluster: Option<String>,
    /// The uid of another Cluster that the Lease was last seen to belong to.
    other_cluster: Option<String>,
    /// The string that names the Lease. It stays the same when the Cluster is removed and added again.
    lease_scope: String,
    admission: Admission,
    deferral: Option<Deferral>,
    lease: LeaseState,
    sighting: Option<ObservedRenewal>,
    /// The time since which the API server has denied every request for the Lease.
    denied_since: Option<Millis>,
    /// The newest desired-state version seen in the Lease.
    recorded: Position,
    /// The newest desired-state version in the local checkpoint.
    position: Position,
    /// The stamp that was last seen in the Lease.
    recorded_stamp: Option<CheckpointStamp>,
    /// The stamp of the local checkpoint.
    stamp: CheckpointStamp,
    /// The desired-state version up to which the checkpoint has missed no work of another process. `None` while the
    /// checkpoint is empty.
    continuous_to: Option<Position>,
    must_discard: bool,
    has_reached_hub: bool,
    vacant_since: Option<Millis>,
    trusts_vacancy_at: Millis,
    /// The time until which this process leaves the Lease to its successor after a handover.
    yields_until: Millis,
    /// The time since which the free Lease has been seen to name another process as its successor.
    reserved_since: Option<Millis>,
    /// `None` unless the process is a Pod that takes part in rolling updates.
    trial: Option<Trial>,
    /// Whether no hub can replace a discarded checkpoint.
    is_air_gapped: bool,
}

impl Writer {
    /// Returns the initial state for a new process. `checkpoint` is `None` if the checkpoint is empty.
    #[must_use]
    pub fn new(name: Option<String>, checkpoint: Option<Position>) -> Self {
        Self {
            lease: if name.is_some() { LeaseState::Pending } else { LeaseState::Denied },
            name,
            cluster: None,
            other_cluster: None,
            lease_scope: String::new(),
            admission: Admission::Pending,
            deferral: None,
            sighting: None,
            denied_since: None,
            recorded: Position::default(),
            position: checkpoint.unwrap_or_default(),
            recorded_stamp: None,
            stamp: CheckpointStamp::default(),
            continuous_to: checkpoint,
            must_discard: false,
            has_reached_hub: false,
            vacant_since: None,
            trusts_vacancy_at: Millis(0),
            yields_until: Millis(0),
            reserved_since: None,
            trial: None,
            is_air_gapped: false,
        }
    }

    /// Returns whether the process is currently active, a standby or stopped.
    #[must_use]
    pub fn role(&self) -> Role {
        let has_turn = !matches!(self.lease, LeaseState::Pending | LeaseState::Foreign) && self.deferral.is_none();
        if self.admission == Admission::Revoked {
            Role::Stopped
        } else if has_turn && self.cluster.is_some() && !self.must_discard {
            Role::Active
        } else {
            Role::Standby
        }
    }

    /// Checks whether a write based on the desired-state version `decided_at` is allowed. Returns the time at which the
    /// permission expires, if it does.
    ///
    /// # Errors
    /// The reason why the write must not start or continue.
    pub fn permit(&self, decided_at: CheckpointVersion, now: Millis) -> Result<Option<Millis>, WriteBlock> {
        if self.role() != Role::Active {
            return Err(WriteBlock::NotActive);
        }
        let until = match self.lease {
            LeaseState::Held { until } if now < until => Some(until),
            LeaseState::Denied => None,
            LeaseState::Held { .. } | LeaseState::Pending | LeaseState::Unreachable | LeaseState::Foreign => {
                return Err(WriteBlock::LeaseUnconfirmed);
            }
        };
        if self.position < self.recorded {
            return Err(WriteBlock::Behind { checkpoint: self.position, lease: self.recorded });
        }
        if until.is_some() && !self.is_recorded(decided_at) {
            return Err(WriteBlock::NotRecorded);
        }
        Ok(until)
    }

    /// Returns the uid of the Cluster, once the identity is known.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// Returns whether the caller must stop the executor, empty the checkpoint, and then call
    /// [`Self::handle_discarded`].
    #[must_use]
    pub const fn must_discard(&self) -> bool {
        self.must_discard
    }

    /// Returns whether the process is Ready: it has reached a hub, or it is active with a checkpoint to work from. A Pod
    /// of a rolling update also needs its [`trial`].
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let is_working = match self.role() {
            Role::Active => self.has_reached_hub || self.continuous_to.is_some(),
            Role::Standby => self.has_reached_hub,
            Role::Stopped => false,
        };
        is_working && self.may_replace_pods()
    }

    /// Returns whether the next response of a hub may change the role, so that probes should be frequent.
    #[must_use]
    pub fn awaits_hub(&self) -> bool {
        self.lease != LeaseState::Foreign || self.vacant_since.is_some() || self.awaits_unleased_agent()
    }

    /// Returns the string that names the Lease, once the identity is known.
    #[must_use]
    pub fn lease_scope(&self) -> &str {
        &self.lease_scope
    }

    /// Records a valid agent identity: one that was loaded, enrolled, or accepted again by a hub. `cluster` is the UID
    /// of its Cluster.
    pub fn handle_identity(&mut self, cluster: &str, lease_scope: &str) {
        let is_other = self.cluster.as_deref().is_some_and(|known| known != cluster);
        if is_other || self.admission == Admission::Revoked {
            *self = Self {
                must_discard: true,
                trial: self.trial.take(),
                is_air_gapped: self.is_air_gapped,
                ..Self::new(self.name.take(), None)
            };
        }
        self.cluster = Some(cluster.to_owned());
        lease_scope.clone_into(&mut self.lease_scope);
    }

    /// Records that a desired-state version was saved to the checkpoint. Call this before the executor receives that
    /// state.
    pub fn handle_accepted(&mut self, position: Position) {
        self.position = self.position.max(position);
        if self.continuous_to.is_none() || self.lease == LeaseState::Denied {
            self.continuous_to = Some(self.position);
        }
        self.evaluate_trial();
    }

    /// Records that the checkpoint has been emptied.
    pub fn handle_discarded(&mut self) {
        self.must_discard = false;
        self.position = Position::default();
        self.continuous_to = None;
    }

    /// Records that a hub accepted this process's session.
    pub fn handle_admitted(&mut self) {
        self.has_reached_hub = true;
        self.vacant_since = None;
        if self.admission != Admission::Revoked {
            self.admission = Admission::Admitted;
        }
        self.evaluate_trial();
    }

    /// Records that the agent's identity was revoked or its Cluster was removed.
    pub const fn handle_revoked(&mut self) {
        self.admission = Admission::Revoked;
        self.must_discard = true;
    }

    /// Records that a hub has seen a newer incarnation (process number) of this agent. If the role stays active, that
    /// incarnation belongs to an earlier holder of the Lease, and the caller reconnects with a higher number.
    pub fn handle_superseded(&mut self, now: Millis) {
        self.has_reached_hub = true;
        if self.admission == Admission::Revoked || (self.admission == Admission::Pending && self.holds_lease(now)) {
            return;
        }
        // The Lease is kept. The other process works without it, and a third one would displace that process in turn.
        self.admission = Admission::Superseded;
        self.deferral = Some(Deferral::Displaced);
        self.must_discard = true;
    }

    /// Records a hub's report on whether another agent is connected.
    pub fn handle_probed(&mut self, occupancy: Occupancy, now: Millis) {
        self.has_reached_hub = true;
        let is_vacant = occupancy == Occupancy::Vacant && now >= self.trusts_vacancy_at;
        self.vacant_since = is_vacant.then(|| self.vacant_since.unwrap_or(now));
        self.observe_occupancy(occupancy, is_vacant);
        let could_write = self.holds_lease(now) || self.lease == LeaseState::Denied;
        let is_free = match self.deferral {
            Some(Deferral::LeaseUnknown) => occupancy == Occupancy::Vacant,
            Some(Deferral::Displaced) => is_vacant || (occupancy == Occupancy::Blocked && could_write),
            None => false,
        };
        if is_free && self.lease != LeaseState::Foreign {
            self.deferral = None;
            self.vacant_since = None;
        }
    }

    /// Records that no hub responded in a round of connection attempts.
    pub const fn handle_hubs_unreachable(&mut self, now: Millis) {
        self.vacant_since = None;
        self.trusts_vacancy_at = now.plus(RECONNECT_GRACE);
    }
}

#[cfg(test)]
mod tests;
