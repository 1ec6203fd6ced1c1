//! Decides when alerts are repeated to each Alertmanager.
//!
//! A repetition never runs at the same time as a queued message to its destination, or it could fire an alert that the
//! message has just resolved. This module does no I/O, and its time is the leader's monotonic clock.

use std::collections::BTreeMap;

use windlass_formats::time::Millis;
use windlass_hub_core::notifications::{Destination, Notifications, Subject};

use super::{outbox::Share, pacing::CONCURRENT_MAX};

/// The maximum number of alerts in one request.
const ALERTS_MAX: usize = 200;

/// An alert that is due for a repetition.
#[derive(Clone, Debug)]
pub(super) struct DueAlert {
    pub(super) subject: Subject,
    pub(super) destination: Destination,
    pub(super) is_open: bool,
    /// The notification, as JSON.
    pub(super) content: String,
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
    due: BTreeMap<Subject, DueAlert>,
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
            self.0.entry(alert.destination.clone()).or_default().due.insert(alert.subject.clone(), alert);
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
            // The incident may have ended or started again since the alert became due.
            let current = std::iter::from_fn(|| turn.due.pop_first()).filter_map(|(subject, alert)| {
                let record = records.incident(&subject, to).filter(|it| it.is_open == alert.is_open)?;
                Some((alert.content, record.identity.clone().filter(|_| record.is_confirmed == alert.is_open)?))
            });
            let alerts: Vec<_> = current.take(ALERTS_MAX).collect();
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
