//! Decides when alerts are repeated to each Alertmanager.
//!
//! A repetition never runs at the same time as a queued message to its destination, or it could fire an alert that the
//! message has just resolved. This module does no I/O, and its time is the leader's monotonic clock.

use std::collections::BTreeMap;

use windlass_formats::time::Millis;
use windlass_hub_core::notifications::{Destination, IncidentRecord, Notifications, Subject};

use super::{outbox::Share, pacing::CONCURRENT_MAX};

/// The number of alerts at which a request is full.
const ALERTS_MAX: usize = 200;

/// An alert that is due for a repetition.
#[derive(Clone, Debug)]
pub(super) struct DueAlert {
    pub(super) subject: Subject,
    pub(super) destination: Destination,
    pub(super) is_open: bool,
    /// Whether this is the end of the incident's earlier alerts instead of its current one.
    pub(super) is_earlier: bool,
    /// The notification, as JSON.
    pub(super) content: String,
}

impl DueAlert {
    /// Returns the identities to repeat. The incident may have ended or started again since the alert became due.
    fn identities(&self, record: &IncidentRecord) -> Vec<String> {
        if self.is_earlier {
            return record.earlier_alerts.keys().filter(|it| record.identity.as_ref() != Some(*it)).cloned().collect();
        }
        let is_current = record.is_open == self.is_open && record.is_confirmed == self.is_open;
        record.identity.iter().filter(|_| is_current).cloned().collect()
    }
}

/// One request with repeated alerts.
#[derive(Clone, Debug)]
pub(super) struct Repetition {
    pub(super) destination: Destination,
    /// The notifications as JSON, each with the identity of its alert.
    pub(super) alerts: Vec<(String, String)>,
}

#[derive(Debug, Default)]
struct Turn {
    due: BTreeMap<(Subject, bool), DueAlert>,
    /// The start of the request in progress.
    started_at: Option<Millis>,
    /// The time until which the destination belongs to its queued messages.
    rests_until: Millis,
}

impl Turn {
    fn is_waiting(&self, now: Millis) -> bool {
        self.started_at.is_none() && !self.due.is_empty() && self.rests_until <= now
    }
}

/// The repetitions of all destinations.
#[derive(Debug, Default)]
pub(super) struct Repetitions(BTreeMap<Destination, Turn>);

impl Repetitions {
    pub(super) fn add(&mut self, alerts: Vec<DueAlert>) {
        for alert in alerts {
            let key = (alert.subject.clone(), alert.is_earlier);
            self.0.entry(alert.destination.clone()).or_default().due.insert(key, alert);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether no queued message may be sent to a destination now.
    pub(super) fn reserves(&self, destination: &Destination, now: Millis) -> bool {
        self.0.get(destination).is_some_and(|turn| turn.started_at.is_some() || turn.is_waiting(now))
    }

    /// Returns the repetitions to start now. Their destinations are reserved until [`Self::finish`].
    pub(super) fn start(
        &mut self,
        records: &Notifications,
        now: Millis,
        is_idle: impl Fn(&Destination) -> bool,
    ) -> Vec<Repetition> {
        self.0.retain(|_, turn| turn.started_at.is_some() || !turn.due.is_empty());
        let mut running: BTreeMap<Share, usize> = BTreeMap::new();
        for (to, _) in self.0.iter().filter(|(_, turn)| turn.started_at.is_some()) {
            *running.entry(Share::of(to)).or_default() += 1;
        }
        let mut repetitions = Vec::new();
        for (to, turn) in self.0.iter_mut().filter(|(to, turn)| turn.is_waiting(now) && is_idle(to)) {
            let running = running.entry(Share::of(to)).or_default();
            if *running >= CONCURRENT_MAX {
                continue;
            }
            let mut alerts = Vec::new();
            while alerts.len() < ALERTS_MAX {
                let Some((_, alert)) = turn.due.pop_first() else { break };
                let Some(record) = records.incident(&alert.subject, to) else { continue };
                alerts.extend(alert.identities(record).into_iter().map(|identity| (alert.content.clone(), identity)));
            }
            if !alerts.is_empty() {
                *running += 1;
                turn.started_at = Some(now);
                repetitions.push(Repetition { destination: to.clone(), alerts });
            }
        }
        repetitions
    }

    /// Leaves the destination to its queued messages for as long as the repetition has taken.
    pub(super) fn finish(&mut self, destination: &Destination, now: Millis) {
        if let Some(turn) = self.0.get_mut(destination) {
            turn.rests_until = now.plus(now.since(turn.started_at.take().unwrap_or(now)));
        }
    }
}
