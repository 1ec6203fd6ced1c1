//! Copies the leader's render cache to the other hubs, so that a new leader renders only what has changed.
//!
//! A follower requests the results that are new since its last request, one page at a time. The leader never waits for
//! that. Pages are protected and validated like the file in `cache_file`, so a missing or outdated copy only costs renders.

use std::{io, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use windlass_hub_state::{replica::Replica, wake::Wakeup};
use windlass_protocol::codec;

use super::{
    Renderer,
    cache_file::{RESULTS_MIN, ReadBuild, encode_line, executable_digest, insert_lines, open, seal},
};

/// The start of a request. It shares the bulk channel with blob requests, of which none starts with the byte 255. An
/// older hub therefore refuses it.
const REQUEST_PREFIX: &[u8] = b"\xffrenders 1";
/// The interval at which a follower requests new results. Commits within it share one transfer.
const PERIOD: Duration = Duration::from_secs(30);
/// The pause after a page, as a multiple of its duration. It leaves most of the link and the CPU time to deployments.
const REST: u32 = 4;
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
const PAGE_RESULTS_MAX: usize = 500;
/// The maximum size of a page's results before compression. A single result that is larger is not copied.
const PAGE_BYTES_MAX: usize = 1 << 20;
const MESSAGE_BYTES_MAX: usize = 2 * PAGE_BYTES_MAX;

/// The position up to which a follower has copied a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CacheCursor {
    /// The ID of the process that has numbered the results.
    process: [u8; 32],
    after: u64,
}

impl CacheCursor {
    /// Returns the request for the page at this position.
    pub(super) fn request(self) -> io::Result<Bytes> {
        let cursor = codec::to_bytes(&self, MESSAGE_BYTES_MAX).map_err(io::Error::other)?;
        Ok(Bytes::from([REQUEST_PREFIX, cursor.as_slice()].concat()))
    }
}

/// The content of a response, before it is encrypted. An empty response means that there are no new results.
#[derive(Serialize, Deserialize)]
struct CachePage {
    next: CacheCursor,
    #[serde(with = "codec::as_bytes")]
    compressed_lines: Vec<u8>,
}

/// Both sides of the copying of render caches between hubs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RenderCacheCopier {
    renderer: Renderer,
    process: [u8; 32],
    pub(super) build: ReadBuild,
}

impl RenderCacheCopier {
    #[must_use]
    pub fn new(renderer: Renderer) -> Self {
        // If two processes have the same ID, a follower merely skips some results.
        let process = renderer.surroundings.sealer.random().unwrap_or_default();
        Self { renderer, process, build: executable_digest }
    }

    /// Returns whether a bulk request from another hub is meant for [`Self::serve_peer`].
    #[must_use]
    pub fn is_request(request: &[u8]) -> bool {
        request.starts_with(REQUEST_PREFIX)
    }

    /// Handles another hub's request for a page.
    ///
    /// # Errors
    /// Returns the error message to send to that hub.
    pub async fn serve_peer(&self, request: Bytes) -> Result<Bytes, String> {
        let copier = self.clone();
        let page = tokio::task::spawn_blocking(move || copier.encode_page(&request)).await;
        page.map_err(io::Error::other).flatten().map(Bytes::from).map_err(|error| error.to_string())
    }

    /// Copies the leader's new results while another hub is the leader, until shutdown.
    pub async fn follow(self, replica: Replica, shutdown: CancellationToken) {
        let following = async {
            let (mut wakeup, mut cursor) = (Wakeup::new(&replica), CacheCursor::default());
            loop {
                wakeup.until(|now| now.leader.is_some() && !now.is_leader).await;
                wakeup.beat(PERIOD).await;
                if let Err(error) = self.catch_up(&replica, &mut cursor).await {
                    tracing::debug!(%error, "failed to copy the leader's render cache; will retry");
                }
            }
        };
        shutdown.run_until_cancelled(Box::pin(following)).await;
    }

    async fn catch_up(&self, replica: &Replica, cursor: &mut CacheCursor) -> io::Result<()> {
        loop {
            let (leader, began) = (replica.raft().status().borrow().leader, Instant::now());
            let (Some(peers), Some(leader), false) = (replica.peers(), leader, replica.is_leader()) else {
                return Ok(());
            };
            let request = cursor.request()?;
            let response = peers.bulk(leader, request, PAGE_TIMEOUT).await.map_err(io::Error::other)?;
            let copier = self.clone();
            let inserted = tokio::task::spawn_blocking(move || copier.insert_page(&response)).await;
            let Some(next) = inserted.map_err(io::Error::other).flatten()? else { return Ok(()) };
            *cursor = next;
            sleep(began.elapsed() * REST).await;
        }
    }

    /// Returns the response to a request.
    pub(super) fn encode_page(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        let cursor = request.strip_prefix(REQUEST_PREFIX).unwrap_or_default();
        let cursor: CacheCursor = codec::from_bytes(cursor, MESSAGE_BYTES_MAX).map_err(io::Error::other)?;
        let mut after = if cursor.process == self.process { cursor.after } else { 0 };
        let results = self.renderer.cache.results_after(after, PAGE_RESULTS_MAX);
        if results.is_empty() || self.renderer.cache.count() < RESULTS_MIN {
            return Ok(Vec::new());
        }
        let mut lines: Vec<u8> = Vec::new();
        for (number, digest, result) in results {
            let line = encode_line(digest, &result)?.filter(|line| line.len() <= PAGE_BYTES_MAX).unwrap_or_default();
            if lines.len() + line.len() > PAGE_BYTES_MAX {
                break;
            }
            lines.extend(line);
            after = number;
        }
        let compressed_lines = windlass_compression::compress_delta_quickly(&[], &lines).map_err(io::Error::other)?;
        let page = CachePage { next: CacheCursor { process: self.process, after }, compressed_lines };
        seal(&self.renderer, self.build, &codec::to_bytes(&page, MESSAGE_BYTES_MAX).map_err(io::Error::other)?)
    }

    /// Adds the results of a response to the cache. Returns the next position, or `None` if there were no new results.
    pub(super) fn insert_page(&self, response: &[u8]) -> io::Result<Option<CacheCursor>> {
        if response.is_empty() {
            return Ok(None);
        }
        let opened = open(&self.renderer, self.build, response)?;
        let page: CachePage = codec::from_bytes(&opened, MESSAGE_BYTES_MAX).map_err(io::Error::other)?;
        let lines = windlass_compression::decompress(&page.compressed_lines, PAGE_BYTES_MAX);
        insert_lines(&self.renderer, &lines.map_err(io::Error::other)?)?;
        Ok(Some(page.next))
    }
}
