//! Sends log entries to one follower over a link of any speed.
//!
//! openraft gives a request one heartbeat interval, including its transfer, and then repeats it. A request that needs
//! longer would never arrive. The transfer therefore runs in a task of its own, and each repetition waits for that task
//! and sends only a heartbeat.

use std::{sync::Arc, time::Duration};

use openraft::{
    LogId,
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use tokio_util::task::AbortOnDropHandle;

use super::{LinkError, PeerLink, decode_response, unexpected};
use crate::{
    types::{Config, NodeId, Vote},
    wire::{Envelope, Request, Response},
};

/// The slowest link over which a transfer finishes: 512 kbit/s.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;

type AppendResult = Result<AppendEntriesResponse<NodeId>, LinkError>;

/// The sender of log entries to one follower.
pub(super) struct Appender {
    link: Arc<dyn PeerLink>,
    envelope: Envelope,
    transfer: Option<Transfer>,
}

/// A request with entries whose response openraft has not received yet.
struct Transfer {
    vote: Vote,
    previous: Option<LogId<NodeId>>,
    last: LogId<NodeId>,
    task: AbortOnDropHandle<AppendResult>,
}

impl Appender {
    pub(super) fn new(link: Arc<dyn PeerLink>, envelope: Envelope) -> Self {
        Self { link, envelope, transfer: None }
    }

    /// Sends a request, or waits for an earlier one that starts with the same entry. It may be cancelled at any time.
    pub(super) async fn append(&mut self, request: AppendEntriesRequest<Config>, limit: Duration) -> AppendResult {
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            return self.send(request, limit).await;
        };
        let (vote, previous) = (request.vote, request.prev_log_id);
        let transfer = match self.transfer.take().filter(|it| it.vote == vote && it.previous == previous) {
            Some(running) => {
                // The follower would start an election if it heard nothing during the transfer.
                drop(tokio::spawn(self.send(AppendEntriesRequest { entries: Vec::new(), ..request }, limit)));
                running
            }
            None => {
                let task = AbortOnDropHandle::new(tokio::spawn(self.send(request, limit)));
                Transfer { vote, previous, last, task }
            }
        };
        let transfer = self.transfer.insert(transfer);
        let (sent, result) = (transfer.last, (&mut transfer.task).await);
        self.transfer = None;
        match result.map_err(|error| LinkError::Failed(error.to_string()))?? {
            // The log has grown since the transfer started.
            AppendEntriesResponse::Success if sent < last => Ok(AppendEntriesResponse::PartialSuccess(Some(sent))),
            response => Ok(response),
        }
    }

    /// Sends one request. The time for its transfer is added to `limit`.
    fn send(
        &self,
        request: AppendEntriesRequest<Config>,
        limit: Duration,
    ) -> impl Future<Output = AppendResult> + use<> {
        let (link, bytes) = (Arc::clone(&self.link), Request::Append(request).encode(&self.envelope));
        let size = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        let limit = limit.saturating_add(Duration::from_millis(size.saturating_mul(1_000) / BYTES_PER_SECOND_MIN));
        async move {
            match decode_response(&link.call(bytes.into(), limit).await?)? {
                Response::Append(response) => Ok(response),
                _ => Err(unexpected()),
            }
        }
    }
}
