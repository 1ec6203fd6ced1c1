//! Sends a response to the hub in parts, with credit-based flow control and a limit on its size or rate.

use std::time::Duration;

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep_until, timeout},
};
use windlass_protocol::ask::{AGENT_RESPONSE_BYTES_MAX, AskError, AskFailure, AskReply, PART_BYTES, STALL_SECONDS};
use windlass_transport::stream::FrameSender;

/// The rate limit for a followed log or a terminal. Above it, the agent pauses reading from the API server.
const FOLLOW_BYTES_PER_SECOND: usize = 1024 * 1024;
/// How long to wait for flow-control credit from the hub before the response is aborted.
const STALL: Duration = Duration::from_secs(STALL_SECONDS);

/// A buffered writer for the parts of one response.
pub(super) struct ResponseWriter<'a> {
    send: &'a mut FrameSender,
    credit: &'a Semaphore,
    follows: bool,
    /// The maximum size of a response that is not open-ended.
    bytes_max: usize,
    buffer: Vec<u8>,
    /// The bytes sent in total or, for a followed log, in the current second.
    sent: usize,
    second: Instant,
}

impl<'a> ResponseWriter<'a> {
    pub(super) fn new(send: &'a mut FrameSender, credit: &'a Semaphore, follows: bool) -> Self {
        Self {
            send,
            credit,
            follows,
            bytes_max: AGENT_RESPONSE_BYTES_MAX,
            buffer: Vec::new(),
            sent: 0,
            second: Instant::now(),
        }
    }

    /// Replaces the size limit, for a response that the hub streams instead of buffering it.
    pub(super) const fn set_size_limit(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    /// Notifies the hub that the request is accepted and that a response follows.
    pub(super) async fn accept(&mut self) -> Result<(), AskError> {
        self.frame(&AskReply::Accepted).await
    }

    /// Appends a line to the response, and flushes once the buffer contains a full part.
    pub(super) async fn line(&mut self, line: Vec<u8>) -> Result<(), AskError> {
        let after = self.sent.saturating_add(self.buffer.len()).saturating_add(line.len());
        if !self.follows && after > self.bytes_max {
            let message = format!(
                "the response exceeds the limit of {} MiB; request fewer resources or log lines",
                self.bytes_max >> 20
            );
            return Err(AskError::new(AskFailure::Invalid, message));
        }
        self.buffer.extend_from_slice(&line);
        self.buffer.push(b'\n');
        if self.buffer.len() >= PART_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Returns whether the buffer has data for [`Self::flush`] to send.
    pub(super) const fn has_buffered(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Sends the buffered data, waiting for credit before each part.
    pub(super) async fn flush(&mut self) -> Result<(), AskError> {
        let buffer = std::mem::take(&mut self.buffer);
        for part in buffer.chunks(PART_BYTES) {
            self.pace(part.len()).await;
            match timeout(STALL, self.credit.acquire()).await {
                Ok(Ok(permit)) => permit.forget(),
                _ => {
                    let message =
                        format!("the response was aborted because the client read nothing for {STALL_SECONDS} s");
                    return Err(AskError::new(AskFailure::Timeout, message));
                }
            }
            self.frame(&AskReply::Part { content: part.to_vec() }).await?;
        }
        Ok(())
    }

    async fn pace(&mut self, bytes: usize) {
        self.sent = self.sent.saturating_add(bytes);
        if !self.follows {
            return;
        }
        let next = self.second + Duration::from_secs(1);
        if Instant::now() >= next {
            (self.second, self.sent) = (Instant::now(), bytes);
        } else if self.sent > FOLLOW_BYTES_PER_SECOND {
            sleep_until(next).await;
            (self.second, self.sent) = (next, bytes);
        }
    }

    async fn frame(&mut self, frame: &AskReply) -> Result<(), AskError> {
        self.send.send(frame).await.map_err(|error| AskError::new(AskFailure::Unreachable, error.to_string()))
    }
}
