//! Watches the workload's objects in the clusters, and records when each one last changed.
//!
//! All times come from these watches and not from a product's status, so that every product is timed in the same way.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::StreamExt as _;
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject, GroupVersionKind},
};
use kube_runtime::{WatchStreamExt as _, watcher};
use serde_json::Value;
use tokio::task::JoinSet;
use windlass_tests::wait_until;

use crate::repository::{ALL_OBJECTS, OBJECTS};

/// The timeout for each step of a product.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(1_800);
pub(crate) const CONFIG_MAP: &str = "ConfigMap";
pub(crate) const DEPLOYMENT: &str = "Deployment";
const KINDS: [(&str, &str); OBJECTS] = [
    ("", CONFIG_MAP),
    ("apps", DEPLOYMENT),
    ("networking.k8s.io", "NetworkPolicy"),
    ("", "Service"),
    ("", "ServiceAccount"),
];

/// The fields of an object that commits and manual edits change.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fields {
    pub(crate) release: String,
    pub(crate) overlay: String,
    pub(crate) replicas: Option<u64>,
}

/// The latest state of one object.
#[derive(Debug)]
pub(crate) struct Observation {
    pub(crate) fields: Fields,
    /// The time at which the object was created or its `fields` last changed.
    pub(crate) since: Instant,
}

type Observations = HashMap<(String, &'static str), Observation>;

/// The watches on all clusters, which stop when this value is dropped.
#[derive(Default)]
pub(crate) struct Observer {
    observations: Arc<Mutex<Observations>>,
    watches: JoinSet<()>,
}

impl Observer {
    /// Starts to watch one more cluster.
    pub(crate) fn watch(&mut self, client: &Client) {
        for (group, kind) in KINDS {
            let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
            let api: Api<DynamicObject> = Api::all_with(client.clone(), &resource);
            self.watches.spawn(record(api, kind, Arc::clone(&self.observations)));
        }
    }

    /// Waits until exactly `count` objects match, and returns the time at which the last of them changed. `matches`
    /// receives the kind and the state of an object.
    pub(crate) async fn wait_for(&self, count: usize, matches: impl Fn(&str, &Observation) -> bool) -> Result<Instant> {
        wait_until(STEP_TIMEOUT, "the objects in the clusters", async || {
            let observations = lock(&self.observations);
            let matching = observations.iter().filter(|((_, kind), state)| matches(kind, state));
            let times: Vec<Instant> = matching.map(|(_, state)| state.since).collect();
            ensure!(times.len() == count, "{} objects match, and {count} should", times.len());
            Ok(Some(times.into_iter().max().unwrap_or_else(Instant::now)))
        })
        .await
    }
}

fn lock(observations: &Mutex<Observations>) -> MutexGuard<'_, Observations> {
    observations.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn record(api: Api<DynamicObject>, kind: &'static str, observations: Arc<Mutex<Observations>>) {
    let mut events = pin!(watcher(api, watcher::Config::default().labels(ALL_OBJECTS)).default_backoff());
    while let Some(event) = events.next().await {
        let since = Instant::now();
        match event {
            Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object)) => {
                let (key, fields) = ((object.metadata.namespace.unwrap_or_default(), kind), read_fields(&object.data));
                let mut observations = lock(&observations);
                if observations.get(&key).is_none_or(|known| known.fields != fields) {
                    observations.insert(key, Observation { fields, since });
                }
            }
            Ok(watcher::Event::Delete(object)) => {
                lock(&observations).remove(&(object.metadata.namespace.unwrap_or_default(), kind));
            }
            Ok(watcher::Event::Init | watcher::Event::InitDone) => {}
            Err(error) => {
                eprintln!("warning: the watch of {kind} failed, so the current time may be too high: {error}")
            }
        }
    }
}

fn read_fields(object: &Value) -> Fields {
    let read = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
    let release = read("/data/release").or_else(|| read("/spec/template/spec/containers/0/env/0/value"));
    Fields {
        release: release.unwrap_or_default().to_owned(),
        overlay: read("/data/overlay").unwrap_or_default().to_owned(),
        replicas: object.pointer("/spec/replicas").and_then(Value::as_u64),
    }
}
