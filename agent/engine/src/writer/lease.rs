//! Leader election between agent processes with a Kubernetes Lease. The caller reads the Lease, calls
//! [`Writer::plan_lease`], writes the result with the `resourceVersion` that it read, and reports the outcome.
//!
//! The holder stops writing [`PERMIT_DURATION`] after it began its last successful renewal. Another process takes the Lease only
//! after it has seen that same renewal for [`LEASE_DURATION`], which is longer. Neither step needs synchronized clocks.

use windlass_formats::time::Millis;

use super::{Admission, Deferral, Position, Role, Writer, stamp::CheckpointStamp};

/// A standby takes over after this long without a renewal. Of the 20 s allowed for a failover, this leaves 7 s to
/// connect and fetch.
pub const LEASE_DURATION: Millis = Millis(13_000);
/// The holder may write for this long after a renewal. The 3 s until the Lease expires are for requests in flight.
pub const PERMIT_DURATION: Millis = Millis(10_000);
/// A standby requests the Lease when its holder has had no session for this long, although the hubs are reachable.
const HANDOVER_AFTER: Millis = Millis(10_000);
/// Other standbys leave a released Lease to the standby that requested it for this long.
pub const RESERVATION: Millis = Millis(3_000);

/// The content of the Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The uid of the Cluster of the last holder. [`Self::position`] applies to that Cluster only.
    pub cluster: Option<String>,
    /// The name of the process that holds the Lease, or `None` after it was released.
    pub holder: Option<String>,
    /// The time of the last renewal on the holder's clock. It is only ever compared for equality.
    pub renewed: String,
    pub duration: Millis,
    /// The newest desired state that any holder may have written from.
    pub position: Position,
    /// The checkpoint with that state. It is `None` if a holder that predates stamps has had the Lease since.
    pub stamp: Option<CheckpointStamp>,
    /// Whether the holder cannot write until a hub sends it newer desired state.
    pub is_holder_behind: bool,
    /// A standby that requests the Lease from the holder.
    pub successor: Option<String>,
    /// The identifier of the holder's Pod template, if it has one.
    pub pod_template: Option<String>,
    /// Whether that template has passed its [`trial`](super::trial).
    pub has_passed_trial: bool,
}

/// The relation of this process to the Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseState {
    /// The first attempt has not finished.
    Pending,
    /// No attempt has reached the API server.
    Unreachable,
    /// This process is the last known holder, and may write until the given time.
    Held { until: Millis },
    /// The Lease belongs to another process, or this process has given it up.
    Foreign,
    /// The API server denies the use of the Lease.
    Denied,
}

/// A renewal by another process, and the time at which it expires on this process's clock.
#[derive(Clone, Debug)]
pub(super) struct ObservedRenewal {
    holder: String,
    renewed: String,
    expires: Millis,
}

impl Writer {
    /// Processes the Lease that was just read (`None` if it does not exist), and returns the content to write, if any.
    ///
    /// `timestamp` is the value for [`LeaseRecord::renewed`].
    pub fn plan_lease(&mut self, found: Option<&LeaseRecord>, timestamp: &str, now: Millis) -> Option<LeaseRecord> {
        let name = self.name.clone()?;
        if let Some(found) = found {
            self.observe(found, &name, now);
            let is_requested = found.successor.as_ref().is_some_and(|successor| *successor != name);
            if found.holder.as_ref() == Some(&name) && (is_requested || self.role() == Role::Stopped) {
                self.yields_until = now.plus(LEASE_DURATION);
                return self.plan_release(found);
            }
        }
        if self.role() == Role::Stopped || now < self.yields_until {
            self.lose_lease();
            return None;
        }
        // A deleted Lease is waited for, too: its holder may write until its permit ends.
        if self.sees_live_holder(now) {
            let found = found.filter(|found| found.successor.is_none() && self.deserves_handover(found, now))?;
            return Some(LeaseRecord { successor: Some(name), ..found.clone() });
        }
        let is_reserved = self.is_reserved_for_other(found, now);
        if is_reserved || self.awaits_unleased_agent() || (self.other_cluster.is_some() && !self.has_reached_hub) {
            self.lose_lease();
            return None;
        }
        Some(LeaseRecord {
            cluster: self.cluster.clone(),
            holder: Some(name),
            renewed: timestamp.to_owned(),
            duration: LEASE_DURATION,
            position: self.recorded.max(self.position),
            stamp: self.stamp_to_record(),
            is_holder_behind: self.role() == Role::Active && self.position < self.recorded,
            successor: None,
            pod_template: self.trial.as_ref().map(|trial| trial.template.clone()),
            has_passed_trial: self.trial.as_ref().is_some_and(|trial| trial.is_passed),
        })
    }

    /// Ends this process's permit, and returns the content that releases the Lease if this process is its holder.
    pub fn plan_release(&mut self, found: &LeaseRecord) -> Option<LeaseRecord> {
        self.lose_lease();
        let is_own = found.holder.is_some() && found.holder == self.name;
        is_own.then(|| LeaseRecord { holder: None, is_holder_behind: false, ..found.clone() })
    }

    /// Records that the API server has stored `record`. `planned_at` is the time given to [`Self::plan_lease`].
    pub fn handle_lease_written(&mut self, record: &LeaseRecord, planned_at: Millis) {
        self.denied_since = None;
        if record.holder.is_none() || record.holder != self.name {
            return;
        }
        self.recorded_stamp = record.stamp;
        if !matches!(self.lease, LeaseState::Held { .. }) {
            if self.admission != Admission::Revoked && self.role() != Role::Active {
                self.admission = Admission::Pending;
            }
            self.must_discard |= self.has_missed_work();
            self.deferral = None;
            self.sighting = None;
            self.vacant_since = None;
            self.reserved_since = None;
            self.begin_trial(planned_at);
        }
        self.lease = LeaseState::Held { until: planned_at.plus(PERMIT_DURATION) };
        self.recorded = self.recorded.max(record.position);
        self.continuous_to = self.continuous_to.map(|known| known.max(record.position.min(self.position)));
    }

    /// Records that a Lease request did not reach the API server. An existing write permit stays valid until it
    /// expires.
    pub fn handle_lease_unreachable(&mut self) {
        self.denied_since = None;
        if self.lease == LeaseState::Pending {
            self.lease = LeaseState::Unreachable;
            self.deferral.get_or_insert(Deferral::LeaseUnknown);
        }
    }

    /// Records that the API server denied access to the Lease. If the denial persists, the hub alone selects the active
    /// agent.
    pub fn handle_lease_denied(&mut self, now: Millis) {
        // An API server that starts denies requests until it has loaded its roles, so a Lease that worked is not abandoned at once.
        let is_lasting = now.since(*self.denied_since.get_or_insert(now)) >= LEASE_DURATION;
        if self.lease == LeaseState::Denied
            || self.sees_live_holder(now)
            || !(is_lasting || self.lease == LeaseState::Pending)
        {
            return;
        }
        let was_held = matches!(self.lease, LeaseState::Held { .. });
        self.must_discard |= self.lease == LeaseState::Foreign || (!was_held && self.has_missed_work());
        self.deferral.take_if(|deferral| *deferral == Deferral::LeaseUnknown);
        self.lease = LeaseState::Denied;
        self.continuous_to = self.continuous_to.map(|_| self.position);
    }

    /// Returns whether the API server denies the use of the Lease.
    #[must_use]
    pub fn is_lease_denied(&self) -> bool {
        self.lease == LeaseState::Denied
    }

    /// Returns whether this process is the last known holder, even if its permit has ended.
    #[must_use]
    pub const fn is_lease_holder(&self) -> bool {
        matches!(self.lease, LeaseState::Held { .. })
    }

    /// Returns whether the Lease must be written before its next regular renewal.
    #[must_use]
    pub fn is_lease_outdated(&self) -> bool {
        let has_changed = self.position > self.recorded || self.stamp_to_record() != self.recorded_stamp;
        self.is_lease_holder() && (has_changed || self.role() == Role::Stopped)
    }

    pub(super) fn holds_lease(&self, now: Millis) -> bool {
        matches!(self.lease, LeaseState::Held { until } if now < until)
    }

    fn observe(&mut self, found: &LeaseRecord, name: &str, now: Millis) {
        self.observe_cluster(found);
        self.observe_trial(found);
        if found.holder.is_some() {
            self.reserved_since = None;
        }
        let Some(holder) = found.holder.as_ref().filter(|holder| *holder != name) else {
            self.sighting = None;
            if found.holder.is_none() && self.is_lease_holder() {
                // Another process has had the Lease since the last renewal.
                self.lose_lease();
            }
            return;
        };
        if self.sighting.as_ref().is_none_or(|seen| seen.holder != *holder || seen.renewed != found.renewed) {
            let expires = now.plus(found.duration.max(LEASE_DURATION));
            self.sighting = Some(ObservedRenewal { holder: holder.clone(), renewed: found.renewed.clone(), expires });
        }
        if self.sees_live_holder(now) {
            self.denied_since = None;
            self.lose_lease();
        }
    }

    fn observe_cluster(&mut self, found: &LeaseRecord) {
        let other = found.cluster.clone().filter(|uid| Some(uid) != self.cluster.as_ref());
        if other.is_none() {
            self.recorded = self.recorded.max(found.position);
            self.recorded_stamp = found.stamp;
        } else if other != self.other_cluster {
            // One of the two Clusters was removed, and only a hub knows which.
            self.must_discard |= self.continuous_to.is_some();
            self.has_reached_hub = false;
            self.vacant_since = None;
        }
        self.other_cluster = other;
    }

    fn is_reserved_for_other(&mut self, found: Option<&LeaseRecord>, now: Millis) -> bool {
        let is_promised =
            found.is_some_and(|it| it.holder.is_none() && it.successor.is_some() && it.successor != self.name);
        is_promised && now.since(*self.reserved_since.get_or_insert(now)) < RESERVATION
    }

    const fn lose_lease(&mut self) {
        self.lease = LeaseState::Foreign;
        self.deferral = Some(Deferral::Displaced);
    }

    fn sees_live_holder(&self, now: Millis) -> bool {
        self.sighting.as_ref().is_some_and(|seen| now < seen.expires)
    }

    /// Returns whether this process could do work that the holder cannot: reach a hub, heal from a current checkpoint, or
    /// try a new Pod template.
    fn deserves_handover(&self, found: &LeaseRecord, now: Millis) -> bool {
        let is_current = self.continuous_to.is_some() && !self.has_missed_work() && !self.must_discard;
        self.vacant_since.is_some_and(|since| now.since(since) >= HANDOVER_AFTER)
            || (found.is_holder_behind && is_current)
            || self.is_trial_due(found, now)
    }
}
