//! Watches the Applications of one ApplicationSet, as `kubectl get --watch` does, until they are Synced.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use windlass_formats::json;

use super::fixture::PHASE_TIMEOUT;
use crate::cluster::{api::Api, fleet::APPLICATIONS};

#[derive(Deserialize)]
struct WatchEvent<'a> {
    #[serde(borrow)]
    object: WatchedObject<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WatchedObject<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
    #[serde(borrow)]
    status: Status<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata<'a> {
    name: &'a str,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status<'a> {
    #[serde(borrow)]
    sync: SyncResult<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SyncResult<'a> {
    status: &'a str,
    revision: &'a str,
}

/// A watch that starts with the next change.
pub(super) struct SyncWatch {
    api: Api,
    path: String,
    response: reqwest::Response,
}

/// The times, since the start of a delivery, at which the API showed Applications as Synced.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SyncTimes {
    pub(super) first: Duration,
    pub(super) last: Duration,
    /// The number of times that the watch fell too far behind and had to start again.
    pub(super) restarts: u64,
}

impl SyncWatch {
    pub(super) async fn start(api: &Api, set: &str) -> Result<Self> {
        let path = format!("{APPLICATIONS}?labelSelector=set%3D{set}");
        // An abandoned first page would make the hub keep this state for the further pages.
        let list = api.get(0, &format!("{APPLICATIONS}?fieldSelector=metadata.name%3Dnone")).await?;
        let version = json::text(&list, &["metadata", "resourceVersion"]);
        let response = api.stream(0, &format!("{path}&watch=1&resourceVersion={version}"), PHASE_TIMEOUT).await?;
        Ok(Self { api: api.clone(), path, response })
    }

    /// Waits until `count` Applications have been Synced at `commit`.
    pub(super) async fn wait(mut self, count: usize, commit: &str, begun: Instant) -> Result<SyncTimes> {
        let (mut synced, mut times) = (BTreeSet::<String>::new(), SyncTimes::default());
        let mut buffer: Vec<u8> = Vec::new();
        while synced.len() < count {
            let progress = || format!("only {} of {count} Applications are Synced at {commit}", synced.len());
            ensure!(begun.elapsed() < PHASE_TIMEOUT, "timed out: {}", progress());
            let Some(chunk) = self.response.chunk().await.with_context(progress)? else {
                self.response = self.api.stream(0, &format!("{}&watch=1", self.path), PHASE_TIMEOUT).await?;
                times.restarts += 1;
                buffer.clear();
                continue;
            };
            buffer.extend_from_slice(&chunk);
            let complete = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |position| position + 1);
            let rest = buffer.split_off(complete);
            // An error event has another shape, and the watch ends after it.
            let events = serde_json::Deserializer::from_slice(&buffer).into_iter::<WatchEvent<'_>>();
            for WatchedObject { metadata, status } in events.map_while(Result::ok).map(|event| event.object) {
                if (status.sync.status, status.sync.revision) == ("Synced", commit) {
                    times.last = begun.elapsed();
                    times.first = if synced.is_empty() { times.last } else { times.first };
                    synced.insert(metadata.name.to_owned());
                }
            }
            buffer = rest;
        }
        Ok(times)
    }
}
