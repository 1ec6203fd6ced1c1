//! Writes `core/v1` Events about Applications, ApplicationSets, AppProjects, Rollouts and Clusters, for `kubectl describe`
//! and `kubectl get events`. Only the leader writes them. A repeated Event increases `count`. At most [`BATCH_EVENTS`] are
//! written per second, in one command, and at most [`EVENTS_MAX`] are kept, for one hour.
//!
//! Events are best effort and never delay other work: the least important Events beyond the limits are dropped, and a failed
//! write is not retried. The routine Events of a change to many Applications are not written, but derived when they are read.

mod deletions;
mod queue;

use std::time::Duration;

use serde_json::{Value, json};
use tokio::{sync::broadcast::error::RecvError, time::Instant};
use tokio_util::sync::CancellationToken;
use windlass_decide::{
    planner::stored_time::if_past,
    status::{
        event_messages::{self, EventContent},
        event_objects::{EVENT_TTL, EventDraft, Importance},
    },
};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    Change, ChangeType, Command, Effect, ObjectKey, ObjectRecord, State,
    command::{Part, Write},
};
use windlass_hub_state::{blobs::Bundles, replica::Replica};
use windlass_model::resource::Kind;

use self::{deletions::FinishedSyncs, queue::EventQueue};

/// The maximum number of Events in one Raft command. One such command is written per second.
const BATCH_EVENTS: usize = 50;
/// The maximum number of stored Events, including those that users create.
const EVENTS_MAX: usize = 2_000;
/// The number of Events that remain after pruning an excess. The margin avoids a scan of all Events for each new one.
const EVENTS_LEFT: usize = 1_500;
/// The maximum number of Events that are queued for writing.
const PENDING_MAX: usize = 1_000;
/// How far an Event's time may be in the future before the Event expires at once. Clients write Events by their own clocks.
const EVENT_SKEW_MAX: Millis = Millis::from_secs(3_600);
/// The interval between two writes of queued Events.
const PERIOD: Duration = Duration::from_secs(1);
/// The interval between two checks for expired Events.
const EXPIRE_EVERY: Duration = Duration::from_secs(30);

/// The Events and finished syncs that wait for the next write.
#[derive(Debug, Default)]
struct Backlog {
    events: EventQueue,
    syncs: FinishedSyncs,
    /// Whether Events were created since their number was last checked.
    has_grown: bool,
}

/// Writes Events for object changes while this hub is the leader, until shutdown. Without `bundles`, there are no Events
/// about the resources that a sync has deleted.
pub async fn write_events(replica: Replica, bundles: Option<Bundles>, shutdown: CancellationToken) {
    let mut effects = replica.live().effects();
    let mut backlog = Backlog::default();
    let mut flush_at: Option<Instant> = None;
    let mut expire_at = Instant::now() + EXPIRE_EVERY;
    loop {
        if flush_at.is_none() && !backlog.is_empty() {
            flush_at = Some(Instant::now() + PERIOD);
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            received = effects.recv() => match received {
                Ok(effects) if replica.is_leader() => {
                    let (state, now) = (replica.state(), replica.time_of_day());
                    effects.iter().for_each(|effect| backlog.note(&state, bundles.as_ref(), effect, now));
                }
                // Events are best effort, so missed changes are not reconstructed from the state.
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            () = tokio::time::sleep_until(flush_at.unwrap_or(expire_at)) => {
                flush_at = None;
                let is_due = Instant::now() >= expire_at;
                if is_due {
                    expire_at = Instant::now() + EXPIRE_EVERY;
                }
                if !replica.is_leader() {
                    backlog = Backlog::default();
                    continue;
                }
                if let Some(bundles) = &bundles {
                    for event in backlog.syncs.deletion_events(&replica.state(), bundles, replica.time_of_day()).await {
                        backlog.events.push(event);
                    }
                }
                flush(&replica, &mut backlog.events).await;
                let has_grown = std::mem::take(&mut backlog.has_grown);
                if is_due || (has_grown && replica.state().objects(Kind::Event, None).count() > EVENTS_MAX) {
                    expire(&replica).await;
                }
            }
        }
    }
}

impl Backlog {
    fn is_empty(&self) -> bool {
        self.events.is_empty() && self.syncs.is_empty() && !self.has_grown
    }

    fn note(&mut self, state: &State, bundles: Option<&Bundles>, effect: &Effect, now: Millis) {
        let Effect::Object(change) = effect else { return };
        self.has_grown |= change.kind() == Kind::Event && change.change == ChangeType::Added;
        if !self.needs_reading(state, bundles, change) {
            return;
        }
        let origin = state.deletion(&change.object.uid).map(|record| &record.origin);
        for note in event_messages::of_change(change, origin) {
            log_event(&change.key, &note);
            if note.reason == event_messages::OPERATION_COMPLETED && bundles.is_some() {
                self.syncs.add(change);
            }
            self.events.push(EventDraft::new(&change.key, &change.object.uid, change.revision, note, now));
        }
    }

    /// Returns whether a change may cause an Event that would be queued or logged. It parses no JSON in the usual case.
    fn needs_reading(&mut self, state: &State, bundles: Option<&Bundles>, change: &Change) -> bool {
        if change.kind() == Kind::Rollout && change.change != ChangeType::Deleted {
            self.events.count_rollout(&change.key.name, Instant::now());
        }
        let is_in_large_change =
            change.kind() == Kind::Application && self.events.count_change(&change.key.name, Instant::now());
        // The progress of Rollouts is logged even if the queue is full.
        if !self.events.has_room_for(Importance::Warning) {
            return change.kind() == Kind::Rollout;
        }
        !is_in_large_change
            || change.change == ChangeType::Deleted
            || change.object.deleting
            || change.object.has_failed_operation()
            || bundles.is_some_and(|bundles| self.syncs.may_add_deletions(state, bundles, change))
    }
}

/// Logs every Event of a Rollout, and the warnings about other objects.
fn log_event(key: &ObjectKey, event: &EventContent) {
    let EventContent { reason, message, warning } = event;
    match (key.kind, warning) {
        (Kind::Rollout, false) => tracing::info!(rollout = %key.name, reason, "{message}"),
        (Kind::Rollout, true) => tracing::warn!(rollout = %key.name, reason, "{message}"),
        (Kind::Application, true) => tracing::warn!(application = %key.name, reason, "{message}"),
        (Kind::ApplicationSet, true) => tracing::warn!(applicationset = %key.name, reason, "{message}"),
        (Kind::Cluster, true) => tracing::warn!(cluster = %key.name, reason, "{message}"),
        _ => {}
    }
}

/// Writes an Event immediately. Use this for an occurrence that does not change the object itself.
pub(super) async fn write_event(replica: &Replica, key: &ObjectKey, note: EventContent) {
    let state = replica.state();
    let Some(record) = state.object(key) else { return };
    let mut pending = EventQueue::default();
    pending.push(EventDraft::new(key, &record.uid, record.revision, note, replica.time_of_day()));
    flush(replica, &mut pending).await;
}

async fn flush(replica: &Replica, pending: &mut EventQueue) {
    if pending.is_empty() {
        return;
    }
    let state = replica.state();
    let mut writes = Vec::new();
    while writes.len() < BATCH_EVENTS {
        let Some(one) = pending.pop() else { break };
        let gone = |namespace: &str| {
            let found = state.object(&ObjectKey::new(Kind::Namespace, "", namespace));
            found.is_none_or(|namespace| namespace.deleting)
        };
        if gone(&one.namespace) {
            continue;
        }
        let Ok(uid) = replica.new_uid() else { return };
        writes.push(write(&state, one, uid));
    }
    if writes.is_empty() {
        return;
    }
    if let Err(error) = replica.propose("hub", "events", Vec::new(), Command::Write { writes }).await {
        tracing::debug!(%error, "failed to write a batch of Events; the batch is dropped");
    }
}

fn write(state: &State, one: EventDraft, uid: String) -> Write {
    let key = ObjectKey::new(Kind::Event, one.namespace.as_str(), one.name.as_str());
    if let Some(record) = state.object(&key) {
        let mut value = record.value();
        let count = value.get("count").and_then(Value::as_u64).unwrap_or(1).saturating_add(one.count);
        json::set(&mut value, &["count"], json!(count));
        json::set(&mut value, &["lastTimestamp"], json!(one.last.rfc3339()));
        json::set(&mut value, &["involvedObject"], one.involved);
        return Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    }
    Write::Create { key, uid, body: one.to_object().to_string(), sealed: None }
}

/// Deletes expired Events, and the oldest of the least important ones if there are too many.
async fn expire(replica: &Replica) {
    let (state, now) = (replica.state(), replica.time_of_day());
    let found = tokio::task::spawn_blocking(move || expired(&state, now)).await.unwrap_or_default();
    for batch in found.chunks(BATCH_EVENTS * 4) {
        let writes = batch.iter().map(|key| Write::Delete { key: key.clone() }).collect();
        if let Err(error) = replica.propose("hub", "events", Vec::new(), Command::Write { writes }).await {
            tracing::debug!(%error, "failed to delete expired Events; will retry later");
            return;
        }
    }
}

/// The fields of a stored Event that decide when it is deleted.
#[derive(Clone, Copy, Debug)]
struct Retention {
    importance: Importance,
    time: Option<Millis>,
}

impl Retention {
    fn of(record: &ObjectRecord) -> Self {
        let parse = || {
            let value = record.value();
            let times = [&["lastTimestamp"][..], &["eventTime"], &["metadata", "creationTimestamp"]];
            let time = times.iter().find_map(|path| Millis::parse_rfc3339(json::text(&value, path)));
            Self { importance: Importance::of_stored(&value), time }
        };
        record.derived(parse).copied().unwrap_or_else(parse)
    }
}

fn expired(state: &State, now: Millis) -> Vec<ObjectKey> {
    let mut events = Vec::new();
    for (key, record) in state.objects(Kind::Event, None).filter(|(_, record)| !record.deleting) {
        let Retention { importance, time } = Retention::of(record);
        let time = time.and_then(|time| if_past(time, now.plus(EVENT_SKEW_MAX)));
        let is_current = time.is_some_and(|time| time.plus(EVENT_TTL) >= now);
        // Expired Events have no importance, so they sort first.
        events.push((is_current.then_some(importance), time, key));
    }
    events.sort();
    let excess = if events.len() > EVENTS_MAX { events.len().saturating_sub(EVENTS_LEFT) } else { 0 };
    let count = events.partition_point(|(importance, ..)| importance.is_none()).max(excess);
    events.into_iter().take(count).map(|(.., key)| key.clone()).collect()
}

#[cfg(test)]
mod tests;
