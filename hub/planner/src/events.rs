//! Writes `core/v1` Events about Applications, ApplicationSets, Rollouts and Clusters, for `kubectl describe` and
//! `kubectl get events`. Only the leader writes them. A repeated Event increases `count`. At most [`BATCH_EVENTS`] are
//! written per second, in one command, and at most [`EVENTS_MAX`] are kept, for one hour.
//!
//! Events are best effort and never delay other work: Events beyond the limits are dropped, and a failed write is not
//! retried.

mod deletions;

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};
use tokio::{sync::broadcast::error::RecvError, time::Instant};
use tokio_util::sync::CancellationToken;
use windlass_decide::{
    event_messages::{self, EventContent},
    stored_time::if_past,
};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    Command, Effect, ObjectKey, State,
    command::{Part, Write},
};
use windlass_hub_state::{blobs::Bundles, replica::Replica};
use windlass_model::{ids::StateRevision, resource::Kind};

use self::deletions::FinishedSyncs;

/// The maximum number of Events in one Raft command. One such command is written per second.
const BATCH_EVENTS: usize = 50;
/// The maximum number of stored Events, including those that users create.
const EVENTS_MAX: usize = 2_000;
/// The number of Events that remain after pruning an excess. The margin avoids a scan of all Events for each new one.
const EVENTS_LEFT: usize = 1_500;
/// The maximum number of Events that are queued for writing.
const PENDING_MAX: usize = 1_000;
/// How long an Event is kept: one hour, as in Kubernetes.
const EVENT_TTL: Millis = Millis::from_secs(3_600);
/// How far an Event's time may be in the future before the Event expires at once. Clients write Events by their own clocks.
const EVENT_SKEW_MAX: Millis = Millis::from_secs(3_600);
/// The interval between two writes of queued Events.
const PERIOD: Duration = Duration::from_secs(1);
/// The interval between two checks for expired Events.
const EXPIRE_EVERY: Duration = Duration::from_secs(30);
/// The namespace for Events about cluster-scoped objects, as in Kubernetes.
const CLUSTER_NAMESPACE: &str = "default";
const COMPONENT: &str = "windlass-hub";

/// A queued Event, with the number of times that it occurred.
#[derive(Debug)]
struct PendingEvent {
    involved: Value,
    namespace: String,
    name: String,
    note: EventContent,
    count: u64,
    first: Millis,
    last: Millis,
}

/// Writes Events for object changes while this hub is the leader, until shutdown. Without `bundles`, there are no Events
/// about the resources that a sync has deleted.
pub async fn write_events(replica: Replica, bundles: Option<Bundles>, shutdown: CancellationToken) {
    let mut syncs = FinishedSyncs::default();
    let mut effects = replica.live().effects();
    let mut pending = BTreeMap::new();
    let mut flush_at = Instant::now() + PERIOD;
    let mut expire_at = Instant::now() + EXPIRE_EVERY;
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            received = effects.recv() => match received {
                Ok(effects) if replica.is_leader() => {
                    let (state, now) = (replica.state(), replica.time_of_day());
                    effects.iter().for_each(|effect| note(&state, &mut pending, &mut syncs, effect, now));
                }
                // Events are best effort, so missed changes are not reconstructed from the state.
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            () = tokio::time::sleep_until(flush_at) => {
                flush_at = Instant::now() + PERIOD;
                if !replica.is_leader() {
                    pending.clear();
                    syncs = FinishedSyncs::default();
                    continue;
                }
                if let Some(bundles) = &bundles {
                    for event in syncs.deletion_events(&replica.state(), bundles, replica.time_of_day()).await {
                        enqueue(&mut pending, event);
                    }
                }
                flush(&replica, &mut pending).await;
                let crowded = replica.state().objects(Kind::Event, None).count() > EVENTS_MAX;
                if crowded || Instant::now() >= expire_at {
                    expire_at = Instant::now() + EXPIRE_EVERY;
                    expire(&replica).await;
                }
            }
        }
    }
}

fn note(
    state: &State,
    pending: &mut BTreeMap<String, PendingEvent>,
    syncs: &mut FinishedSyncs,
    effect: &Effect,
    now: Millis,
) {
    let Effect::Object(change) = effect else { return };
    // Drop further Events when the queue is full, as it is when a whole fleet changes at once.
    let is_full = pending.len() >= PENDING_MAX;
    // Rollouts are few, and their progress is logged even then.
    if is_full && change.key.kind != Kind::Rollout {
        return;
    }
    let origin = state.deletion(&change.object.uid).map(|record| &record.origin);
    for note in event_messages::of_change(change, origin) {
        log_event(&change.key, &note);
        if note.reason == event_messages::OPERATION_COMPLETED {
            syncs.add(change);
        }
        enqueue(pending, PendingEvent::new(&change.key, &change.object.uid, change.revision, note, now));
    }
}

/// Queues an Event, or counts it if it is a repetition.
fn enqueue(pending: &mut BTreeMap<String, PendingEvent>, event: PendingEvent) {
    if pending.len() >= PENDING_MAX {
        return;
    }
    match pending.get_mut(&event.name) {
        Some(known) => {
            known.count = known.count.saturating_add(1);
            known.last = event.last;
        }
        None => drop(pending.insert(event.name.clone(), event)),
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
    let one = PendingEvent::new(key, &record.uid, record.revision, note, replica.time_of_day());
    flush(replica, &mut BTreeMap::from([(one.name.clone(), one)])).await;
}

impl PendingEvent {
    fn new(key: &ObjectKey, uid: &str, revision: StateRevision, note: EventContent, now: Millis) -> Self {
        let info = key.kind.info();
        let mut involved = json!({
            "apiVersion": info.api_version(), "kind": info.name, "name": key.name.name,
            "uid": uid, "resourceVersion": revision.to_string(),
        });
        if !key.name.namespace.is_empty() {
            json::set(&mut involved, &["namespace"], json!(key.name.namespace));
        }
        let namespace = if key.name.namespace.is_empty() { CLUSTER_NAMESPACE } else { &key.name.namespace };
        let name = event_name(key, uid, &note);
        Self { involved, namespace: namespace.to_owned(), name, note, count: 1, first: now, last: now }
    }
}

/// Returns the name of an Event. The same reason and message for the same object produce the same name, so repetitions
/// are counted in one Event.
fn event_name(key: &ObjectKey, uid: &str, note: &EventContent) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in [uid, &note.reason, &note.message] {
        hasher.update(part.as_bytes());
        hasher.update(&[0]);
    }
    let hash = hasher.finalize().to_hex();
    let name: String = key.name.name.chars().take(200).collect();
    // Each part of a name must end with a letter or digit.
    let name = name.trim_end_matches(['.', '-']);
    format!("{name}.{}", hash.get(..16).unwrap_or_default())
}

async fn flush(replica: &Replica, pending: &mut BTreeMap<String, PendingEvent>) {
    if pending.is_empty() {
        return;
    }
    let state = replica.state();
    let mut writes = Vec::new();
    while writes.len() < BATCH_EVENTS {
        let Some((_, one)) = pending.pop_first() else { break };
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

fn write(state: &State, one: PendingEvent, uid: String) -> Write {
    let key = ObjectKey::new(Kind::Event, one.namespace.as_str(), one.name.as_str());
    if let Some(record) = state.object(&key) {
        let mut value = record.value();
        let count = value.get("count").and_then(Value::as_u64).unwrap_or(1).saturating_add(one.count);
        json::set(&mut value, &["count"], json!(count));
        json::set(&mut value, &["lastTimestamp"], json!(one.last.rfc3339()));
        json::set(&mut value, &["involvedObject"], one.involved);
        return Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    }
    let body = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": one.name, "namespace": one.namespace},
        "involvedObject": one.involved, "reason": one.note.reason, "message": one.note.message,
        "type": if one.note.warning { "Warning" } else { "Normal" }, "count": one.count,
        "firstTimestamp": one.first.rfc3339(), "lastTimestamp": one.last.rfc3339(), "eventTime": null,
        "source": {"component": COMPONENT}, "reportingComponent": COMPONENT, "reportingInstance": "",
    });
    Write::Create { key, uid, body: body.to_string(), sealed: None }
}

/// Deletes expired Events, and the oldest ones if there are too many.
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

fn expired(state: &State, now: Millis) -> Vec<ObjectKey> {
    let mut events: Vec<(String, &ObjectKey)> = state
        .objects(Kind::Event, None)
        .filter(|(_, record)| !record.deleting)
        .map(|(key, record)| {
            let value = record.value();
            let times = [&["lastTimestamp"][..], &["eventTime"], &["metadata", "creationTimestamp"]];
            let time = times.iter().map(|path| json::text(&value, path)).find(|time| !time.is_empty());
            let is_past = |time: Millis| if_past(time, now.plus(EVENT_SKEW_MAX)).is_some();
            let time = time.filter(|time| Millis::parse_rfc3339(time).is_none_or(is_past));
            (time.unwrap_or_default().to_owned(), key)
        })
        .collect();
    // RFC 3339 timestamps in the same format sort chronologically.
    events.sort();
    let oldest = Millis(now.0.saturating_sub(EVENT_TTL.0)).rfc3339();
    let excess = if events.len() > EVENTS_MAX { events.len().saturating_sub(EVENTS_LEFT) } else { 0 };
    let old = |(index, (time, _)): &(usize, &(String, &ObjectKey))| *index < excess || *time < oldest;
    events.iter().enumerate().filter(old).map(|(_, (_, key))| (*key).clone()).collect()
}

#[cfg(test)]
mod tests;
