//! Sends log entries and heartbeats to one follower over a link of any speed.
//!
//! openraft gives a request one heartbeat interval, including its transfer, and then repeats it. A request that needs
//! longer would never be answered. Each request therefore runs in a task of its own, and a repetition waits for that
//! task. Heartbeats continue during a transfer, and openraft receives their responses too.

use std::{iter, sync::Arc, time::Duration};

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{LinkError, PeerLink, decode_response, unexpected};
use crate::{
    types::{Config, LogId, NodeId, Vote},
    wire::{Envelope, Request, Response},
};

/// Time that a follower has to store entries after they have arrived.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a heartbeat, which may wait behind a transfer in the queue of a router.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of unanswered heartbeats to one follower: half of the concurrent Raft requests.
const HEARTBEATS_MAX: usize = 16;

pub(crate) type AppendResult = Result<AppendEntriesResponse<NodeId>, LinkError>;

/// The leader's vote and the entry that precedes those of a request. A response applies to one position only.
type Position = (Vote, Option<LogId>);

/// The sender of log entries and heartbeats to one follower.
pub(super) struct Appender {
    link: Arc<dyn PeerLink>,
    envelope: Envelope,
    transfer: Option<Transfer>,
    heartbeats: JoinSet<(Position, AppendResult)>,
    last_sent: Instant,
}

/// A request with entries whose response openraft has not received yet.
struct Transfer {
    position: Position,
    last: LogId,
    task: AbortOnDropHandle<AppendResult>,
}

impl Appender {
    pub(super) fn new(link: Arc<dyn PeerLink>, envelope: Envelope) -> Self {
        Self { link, envelope, transfer: None, heartbeats: JoinSet::new(), last_sent: Instant::now() }
    }

    /// Sends a request, or waits for an earlier one at the same position. It may be cancelled at any time.
    pub(super) async fn append(&mut self, request: AppendEntriesRequest<Config>, interval: Duration) -> AppendResult {
        let position = (request.vote, request.prev_log_id);
        let result = if let Some(last) = request.entries.last().map(|entry| entry.log_id) {
            self.transfer_entries(request, last, interval).await
        } else {
            self.send_heartbeat(request);
            next_response(&mut self.heartbeats, position).await
        };
        if matches!(result, Err(_) | Ok(AppendEntriesResponse::Conflict)) {
            // The other heartbeats would repeat this result when it is no longer true.
            self.heartbeats.detach_all();
        }
        result
    }

    /// Sends a heartbeat once per `interval` until the follower reports a newer vote, and returns that vote.
    pub(super) async fn keep_alive(mut self, vote: Vote, interval: Duration) -> Vote {
        loop {
            let next = Instant::now() + interval;
            let request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
            let response = timeout_at(next, self.append(request, interval)).await;
            if let Ok(Ok(AppendEntriesResponse::HigherVote(newer))) = response {
                return newer;
            }
            sleep_until(next).await;
        }
    }

    async fn transfer_entries(
        &mut self,
        request: AppendEntriesRequest<Config>,
        last: LogId,
        interval: Duration,
    ) -> AppendResult {
        let position = (request.vote, request.prev_log_id);
        let transfer = if let Some(running) = self.transfer.take().filter(|it| it.position == position) {
            if self.last_sent.elapsed() >= interval / 2 {
                self.send_heartbeat(AppendEntriesRequest { entries: Vec::new(), ..request });
            }
            running
        } else {
            self.last_sent = Instant::now();
            let sending = send_append(Arc::clone(&self.link), self.envelope, request, STORE_TIMEOUT);
            Transfer { position, last, task: AbortOnDropHandle::new(tokio::spawn(sending)) }
        };
        let transfer = self.transfer.insert(transfer);
        let result = loop {
            tokio::select! {
                biased;
                joined = &mut transfer.task => break joined.unwrap_or_else(|error| Err(LinkError::Failed(error.to_string()))),
                response = next_response(&mut self.heartbeats, position) => match response {
                    // No new entry has arrived yet, but the follower has confirmed the leader.
                    Ok(AppendEntriesResponse::Success) if position.1.is_some() => {
                        return Ok(AppendEntriesResponse::PartialSuccess(position.1));
                    }
                    // The follower would reject the entries too.
                    Ok(AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_)) => break response,
                    Ok(AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_)) | Err(_) => {}
                },
            }
        };
        let sent = transfer.last;
        self.transfer = None;
        match result? {
            // The log has grown since the transfer started.
            AppendEntriesResponse::Success if sent < last => Ok(AppendEntriesResponse::PartialSuccess(Some(sent))),
            response => Ok(response),
        }
    }

    fn send_heartbeat(&mut self, request: AppendEntriesRequest<Config>) {
        if self.heartbeats.len() < HEARTBEATS_MAX {
            self.last_sent = Instant::now();
            let position = (request.vote, request.prev_log_id);
            let sending = send_append(Arc::clone(&self.link), self.envelope, request, HEARTBEAT_TIMEOUT);
            self.heartbeats.spawn(async move { (position, sending.await) });
        }
    }
}

/// Waits for the response to a heartbeat at `position`, and discards all older responses. Cancel-safe.
async fn next_response(heartbeats: &mut JoinSet<(Position, AppendResult)>, position: Position) -> AppendResult {
    while let Some(first) = heartbeats.join_next().await {
        let finished = iter::once(first).chain(iter::from_fn(|| heartbeats.try_join_next()));
        if let Some((_, result)) = finished.flatten().filter(|(sent_at, _)| *sent_at == position).last() {
            return result;
        }
    }
    std::future::pending().await
}

/// Sends one request and returns its response.
pub(crate) async fn send_append(
    link: Arc<dyn PeerLink>,
    envelope: Envelope,
    request: AppendEntriesRequest<Config>,
    limit: Duration,
) -> AppendResult {
    let bytes = Request::Append(request).encode(&envelope);
    match decode_response(&link.call(bytes.into(), limit).await?)? {
        Response::Append(response) => Ok(response),
        _ => Err(unexpected()),
    }
}
