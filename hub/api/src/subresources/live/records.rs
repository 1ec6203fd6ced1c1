//! Parses an agent's response as newline-delimited JSON. A chunk of the response may end in the middle of a line.

use std::collections::VecDeque;

use futures::stream::{BoxStream, StreamExt as _, unfold};
use serde::de::DeserializeOwned;
use windlass_protocol::ask::{AskError, AskFailure, LineSplitter};

use super::failure;
use crate::{AgentResponseStream, server::error::ApiError};

/// The maximum number of lines in a buffered agent response. A longer response fails the request.
pub(super) const LINES_MAX: usize = 10_000;
/// The maximum size of a buffered agent response. An agent that respects its own limit never reaches it.
const BYTES_MAX: usize = 4 * windlass_protocol::ask::AGENT_RESPONSE_BYTES_MAX;

/// A reader that parses each line of an agent's response as a JSON value.
pub(super) struct Records {
    parts: AgentResponseStream,
    lines: LineSplitter,
    waiting: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl Records {
    pub(super) fn of(parts: AgentResponseStream) -> Self {
        Self { parts, lines: LineSplitter::default(), waiting: VecDeque::new(), bytes: 0 }
    }

    async fn next<T: DeserializeOwned>(&mut self) -> Option<Result<T, AskError>> {
        loop {
            if let Some(line) = self.waiting.pop_front() {
                let unreadable = |error: serde_json::Error| {
                    AskError::new(AskFailure::Unavailable, format!("failed to parse the agent's response: {error}"))
                };
                return Some(serde_json::from_slice(&line).map_err(unreadable));
            }
            match self.parts.next().await? {
                Ok(part) => {
                    self.bytes = self.bytes.saturating_add(part.len());
                    match self.lines.push(&part) {
                        Ok(lines) => self.waiting.extend(lines),
                        Err(error) => return Some(Err(error)),
                    }
                }
                Err(error) => return Some(Err(error)),
            }
        }
    }

    pub(super) fn stream<T: DeserializeOwned + Send + 'static>(self) -> BoxStream<'static, Result<T, AskError>> {
        let next = |mut records: Self| async move { records.next().await.map(|record| (record, records)) };
        unfold(self, next).boxed()
    }

    pub(super) async fn collect<T: DeserializeOwned>(mut self) -> Result<Vec<T>, ApiError> {
        let mut records = Vec::new();
        while let Some(record) = self.next().await {
            records.push(record.map_err(failure)?);
            if records.len() > LINES_MAX || self.bytes > BYTES_MAX {
                return Err(ApiError::too_large(BYTES_MAX));
            }
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::json;
    use windlass_protocol::ask::LogLine;

    use super::*;
    use crate::subresources::live::log_entry;

    #[tokio::test]
    async fn records_span_chunks_and_end_with_an_error() {
        let parts = [
            Ok(Bytes::from_static(b"{\"pod\":\"w\",\"time\":\"2026-01-02T03:04:05.5Z\",")),
            Ok(Bytes::from_static(b"\"content\":\"one\"}\n{\"pod\":\"w\",")),
            Ok(Bytes::from_static(b"\"content\":\"two\"}\n")),
            Err(AskError::new(AskFailure::Unreachable, "gone")),
        ];
        let records = Records::of(futures::stream::iter(parts).boxed());
        let lines: Vec<Result<LogLine, AskError>> = records.stream().collect().await;
        assert_eq!(lines.len(), 3);
        let first = log_entry(lines[0].as_ref().unwrap());
        let expected = json!({
            "content": "one", "timeStamp": "2026-01-02T03:04:05Z", "timeStampStr": "2026-01-02T03:04:05.5Z",
            "last": false, "podName": "w",
        });
        assert_eq!(first, expected);
        assert_eq!(lines[1].as_ref().unwrap().content, "two");
        assert_eq!(failure(lines[2].clone().unwrap_err()).reason, "AgentUnreachable");
    }
}
