//! Writes `core/v1` Events about Applications, ApplicationSets, Rollouts and Clusters, so that `kubectl describe` and
//! `kubectl get events` tell what happened. Leader only, best effort, and cheap: repetitions become a count, at most
//! [`BATCH_EVENTS`] are written a second in one command, at most [`EVENTS_MAX`] are kept, for an hour.
//!
//! Never in anybody's way: what does not fit is forgotten, and a write that Raft does not take at once is not repeated.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};
use tokio::{sync::broadcast::error::RecvError, time::Instant};
use tokio_util::sync::CancellationToken;
use windlass_hub_core::{
    Command, Effect, ObjectKey, State,
    command::{Part, Write},
    notes::{self, Note},
};
use windlass_hub_state::replica::{Replica, wall_clock};
use windlass_protocol::{ids::StateRevision, json, resource::Kind, time::Millis};

/// Events of one command, and so of one second.
const BATCH_EVENTS: usize = 50;
/// Events kept, users' included.
const EVENTS_MAX: usize = 2_000;
/// What is left of too many, so that there is no need to look at all of them with the next one.
const EVENTS_LEFT: usize = 1_500;
/// Events that wait to be written.
const PENDING_MAX: usize = 1_000;
/// Kubernetes keeps Events for an hour.
const KEPT: Millis = Millis::from_secs(3_600);
/// Between two writes.
const PERIOD: Duration = Duration::from_secs(1);
/// Between two looks for Events that are too old.
const EXPIRE_EVERY: Duration = Duration::from_secs(30);
/// Objects without a namespace have their Events here, as in Kubernetes.
const CLUSTER_NAMESPACE: &str = "default";
const COMPONENT: &str = "windlass-hub";

/// Several occurrences of one thing.
#[derive(Debug)]
struct Pending {
    involved: Value,
    namespace: String,
    name: String,
    note: Note,
    count: u64,
    first: Millis,
    last: Millis,
}

/// Writes Events until shutdown.
pub async fn write_events(replica: Replica, shutdown: CancellationToken) {
    let mut effects = replica.live().effects();
    let mut pending = BTreeMap::new();
    let mut flush_at = Instant::now() + PERIOD;
    let mut expire_at = Instant::now() + EXPIRE_EVERY;
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            received = effects.recv() => match received {
                Ok(effects) if replica.leads() => effects.iter().for_each(|effect| note(&mut pending, effect)),
                // Events are news: what was missed is not worth reading the state for.
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            () = tokio::time::sleep_until(flush_at) => {
                flush_at = Instant::now() + PERIOD;
                if !replica.leads() {
                    pending.clear();
                    continue;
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

fn note(pending: &mut BTreeMap<String, Pending>, effect: &Effect) {
    let Effect::Object(change) = effect else { return };
    // When a whole fleet changes, nobody reads an Event of each.
    if pending.len() >= PENDING_MAX {
        return;
    }
    let now = wall_clock();
    for note in notes::of_change(change) {
        let one = Pending::new(&change.key, &change.object.uid, change.revision, note, now);
        match pending.get_mut(&one.name) {
            Some(known) => {
                known.count = known.count.saturating_add(1);
                known.last = now;
            }
            None => drop(pending.insert(one.name.clone(), one)),
        }
    }
}

/// Writes an Event of what no change of the object tells.
pub(super) async fn tell(replica: &Replica, key: &ObjectKey, note: Note) {
    let state = replica.state();
    let Some(record) = state.object(key) else { return };
    let one = Pending::new(key, &record.uid, record.revision, note, wall_clock());
    flush(replica, &mut BTreeMap::from([(one.name.clone(), one)])).await;
}

impl Pending {
    fn new(key: &ObjectKey, uid: &str, revision: StateRevision, note: Note, now: Millis) -> Self {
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

/// The same thing about the same object has the same name: that is how repetitions are counted.
fn event_name(key: &ObjectKey, uid: &str, note: &Note) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in [uid, &note.reason, &note.message] {
        hasher.update(part.as_bytes());
        hasher.update(&[0]);
    }
    let hash = hasher.finalize().to_hex();
    let name: String = key.name.name.chars().take(200).collect();
    format!("{name}.{}", hash.get(..16).unwrap_or_default())
}

async fn flush(replica: &Replica, pending: &mut BTreeMap<String, Pending>) {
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
        tracing::debug!(%error, "some events are not written");
    }
}

fn write(state: &State, one: Pending, uid: String) -> Write {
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

/// Deletes Events that are too old, and the oldest of too many.
async fn expire(replica: &Replica) {
    let state = replica.state();
    let found = tokio::task::spawn_blocking(move || expired(&state, wall_clock())).await.unwrap_or_default();
    for batch in found.chunks(BATCH_EVENTS * 4) {
        let writes = batch.iter().map(|key| Write::Delete { key: key.clone() }).collect();
        if let Err(error) = replica.propose("hub", "events", Vec::new(), Command::Write { writes }).await {
            tracing::debug!(%error, "old events stay a while");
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
            (time.unwrap_or_default().to_owned(), key)
        })
        .collect();
    // Times of one form sort as they passed.
    events.sort();
    let oldest = Millis(now.0.saturating_sub(KEPT.0)).rfc3339();
    let excess = if events.len() > EVENTS_MAX { events.len().saturating_sub(EVENTS_LEFT) } else { 0 };
    let old = |(index, (time, _)): &(usize, &(String, &ObjectKey))| *index < excess || *time < oldest;
    events.iter().enumerate().filter(old).map(|(_, (_, key))| (*key).clone()).collect()
}
