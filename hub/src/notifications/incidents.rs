//! Decides what keeps an incident open at its service for exactly as long as its problem lasts.
//!
//! Triggers send the first and the last message of an incident. Either can be given up, a recovery can have no trigger,
//! and Alertmanager forgets its alerts. The leader therefore records each incident, and regularly compares the record
//! with the problem and with what the service has acknowledged.
//!
//! This module does no I/O and reads no clock. Its times are those of the replicated clock.

use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_hub_core::notifications::IncidentRecord;
use windlass_notify::services::{INCIDENT_LIFE, IncidentAction, ServiceKind, StateChange};

/// The interval at which each incident is compared with its problem, and repeated to Alertmanager.
pub(super) const CHECK_PERIOD: Millis = Millis::from_secs(60);
/// The delays from one message of an incident to the next, while the service acknowledges none.
const RESEND: Backoff<Millis> = Backoff::doubling(Millis::from_secs(60), Millis::from_secs(600));
/// How long the end of an incident is repeated to Alertmanager. A repetition that was delayed can arrive after the end.
const END_REPETITION_TIME: Millis = Millis::from_secs(300);
/// The time after which the end of an incident is given up.
const RESOLVE_TIME_MAX: Millis = Millis::from_secs(3 * 24 * 3_600);
/// The maximum number of earlier alerts whose end is repeated for one incident.
const EARLIER_ALERTS_MAX: usize = 8;

/// The state of an incident's problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProblemState {
    Lasts,
    /// The problem lasts but the destination no longer subscribes to it, or the state is not known yet.
    Unreported,
    Ended,
}

/// The next step for an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    /// Queue a message that opens or resolves the incident.
    Send,
    /// Send the alert to Alertmanager again, outside the queue.
    Repeat,
    Forget,
}

/// Returns the record with the intention that the incident is open, or that it is resolved.
pub(super) fn intend(mut record: IncidentRecord, is_open: bool, now: Millis) -> IncidentRecord {
    if record.is_open == is_open {
        return record;
    }
    // After an acknowledged end, the next alert gets a new identity.
    let is_new = is_open && (record.is_settled || record.is_partly_resolved);
    if is_new && !record.is_settled {
        replace_alert(&mut record, now);
    }
    IncidentRecord {
        is_open,
        since: now,
        message: None,
        is_settled: false,
        messages: 0,
        identity: record.identity.filter(|_| !is_new),
        is_confirmed: record.is_confirmed && !is_new,
        is_partly_resolved: false,
        is_reported: false,
        ..record
    }
}

/// Frees the identity for a new outage, although a replica has missed the end of its alert.
fn replace_alert(record: &mut IncidentRecord, now: Millis) {
    record.is_confirmed = false;
    if let Some(identity) = record.identity.take()
        && record.earlier_alerts.len() < EARLIER_ALERTS_MAX
    {
        record.earlier_alerts.insert(identity, now);
    }
}

/// Returns whether a record was recovered after a restore, and the hubs have sent no message about it since.
pub(super) const fn is_recovered(record: &IncidentRecord) -> bool {
    record.is_open && record.has_expired && record.is_settled && !record.is_confirmed
}

/// Forgets the earlier alerts that have ended by themselves.
pub(super) fn expire_earlier_alerts(record: &mut IncidentRecord, now: Millis) {
    record.earlier_alerts.retain(|_, replaced_at| now.since(*replaced_at) < INCIDENT_LIFE);
}

/// Returns the record after the message `number` was queued.
pub(super) fn queued(record: IncidentRecord, action: IncidentAction, number: u64, now: Millis) -> IncidentRecord {
    let record = intend(record, action == IncidentAction::Open, now);
    let messages = record.messages.saturating_add(1);
    // A guess can be older than the labels of a real outage.
    let identity = record.identity.filter(|_| !(record.is_guess && record.is_open));
    IncidentRecord {
        message: Some(number),
        is_settled: false,
        sent_at: now,
        messages,
        identity,
        is_guess: false,
        ..record
    }
}

/// Returns the record after the service has acknowledged the message `number`.
pub(super) fn acknowledged(
    mut record: IncidentRecord,
    number: u64,
    change: &StateChange,
    now: Millis,
) -> IncidentRecord {
    match change {
        StateChange::Set(identity) => {
            record.earlier_alerts.remove(identity);
            (record.identity, record.is_confirmed, record.has_expired) = (Some(identity.clone()), true, false);
        }
        StateChange::Keep if record.is_open => replace_alert(&mut record, now),
        StateChange::Remove if record.is_open => (record.identity, record.is_confirmed) = (None, false),
        StateChange::Remove => record.is_confirmed = false,
        StateChange::Keep => record.is_partly_resolved = true,
    }
    // `Keep` means that a replica of Alertmanager has missed the end.
    let is_settled = record.message == Some(number) && *change != StateChange::Keep;
    IncidentRecord { is_settled, sent_at: now, ..record }
}

/// The circumstances of an incident.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances {
    pub(super) problem: ProblemState,
    /// The type of the destination's service, unless the settings lack it.
    pub(super) service: Option<ServiceKind>,
    /// Whether the newest message of the incident waits in the queue.
    pub(super) is_queued: bool,
    pub(super) now: Millis,
}

/// Returns the next step. The record must already have the intention to resolve a problem that has ended.
pub(super) fn next_step(record: &IncidentRecord, circumstances: Circumstances) -> Step {
    let Circumstances { problem, service, is_queued, now } = circumstances;
    let is_due =
        record.messages.checked_sub(1).is_none_or(|earlier| now.since(record.sent_at) >= RESEND.delay(earlier));
    let may_send = !record.is_settled && !is_queued && is_due && service.is_some_and(ServiceKind::tracks_incidents);
    let may_repeat = service == Some(ServiceKind::Alertmanager) && !record.has_expired;
    match (record.is_open, record.is_settled) {
        (true, _) if problem != ProblemState::Lasts => Step::Wait,
        (true, _) if may_send => Step::Send,
        (true, _) if may_repeat && record.is_confirmed => Step::Repeat,
        (false, true) if may_repeat && now.since(record.sent_at) < END_REPETITION_TIME => Step::Repeat,
        (false, true) if record.earlier_alerts.is_empty() => Step::Forget,
        (false, false) if !is_queued && now.since(record.since) > RESOLVE_TIME_MAX => Step::Forget,
        (false, false) if may_send => Step::Send,
        _ => Step::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_outage_has_a_new_identity_although_a_replica_has_missed_the_end() {
        let now = Millis(0);
        let opening = queued(IncidentRecord::default(), IncidentAction::Open, 0, now);
        let open = acknowledged(opening, 0, &StateChange::Set("old".to_owned()), now);
        let ending = queued(open, IncidentAction::Resolve, 1, now);
        let miss_end = |record| acknowledged(record, 1, &StateChange::Keep, now);
        let reopen = |record| queued(record, IncidentAction::Open, 2, now);
        assert_eq!(miss_end(ending.clone()).identity.as_deref(), Some("old"));
        assert_eq!(reopen(ending.clone()).identity.as_deref(), Some("old"));
        for mut record in [reopen(miss_end(ending.clone())), miss_end(reopen(ending))] {
            assert!(record.identity.is_none() && record.earlier_alerts.contains_key("old"));
            assert!(
                acknowledged(record.clone(), 2, &StateChange::Set("old".to_owned()), now).earlier_alerts.is_empty()
            );
            expire_earlier_alerts(&mut record, INCIDENT_LIFE);
            assert!(record.earlier_alerts.is_empty());
        }
    }
}
