//! Blocking HTTP requests outside the Git protocol, for Git LFS. They share the limits of the current operation.

use serde::de::DeserializeOwned;
use windlass_outgoing::{Request, Response, TimeLimit};

use super::http::failure_error;
use crate::{SourceError, git::fetch::Server};

/// The maximum size of a JSON response. A download link has only a few kilobytes.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 1 << 20;

impl Server<'_> {
    pub(crate) fn send(self, request: Request) -> Result<Response, SourceError> {
        let client = self.client.of(self.remote)?;
        let sent = self.guard.wait(client.send(request.time(TimeLimit::External)))?;
        sent.map_err(|failure| failure_error(&self.remote.label, None, &failure))
    }

    pub(crate) fn content(self, mut response: Response, most: u64) -> Result<Vec<u8>, SourceError> {
        let mut content = Vec::new();
        while let Some(chunk) = self.guard.wait(response.chunk())?.map_err(|error| self.unreachable(error.reason))? {
            self.guard.received(chunk.len())?;
            content.extend_from_slice(&chunk);
            if u64::try_from(content.len()).unwrap_or(u64::MAX) > most {
                return Err(
                    self.protocol_error(format!("the server's response is larger than the expected {most} bytes"))
                );
            }
        }
        Ok(content)
    }

    pub(crate) fn json<T: DeserializeOwned>(self, response: Response) -> Result<T, SourceError> {
        // Discard the parser's message, which could quote a token.
        serde_json::from_slice(&self.content(response, RESPONSE_BYTES_MAX)?)
            .map_err(|_| self.protocol_error("the server's response is not JSON in the expected format"))
    }

    pub(crate) fn unreachable(self, reason: impl Into<String>) -> SourceError {
        SourceError::Unreachable { repository: self.remote.label.clone(), reason: reason.into() }
    }

    pub(crate) fn unauthorized(self, reason: impl Into<String>) -> SourceError {
        SourceError::Unauthorized { repository: self.remote.label.clone(), reason: reason.into() }
    }

    pub(crate) fn protocol_error(self, reason: impl Into<String>) -> SourceError {
        SourceError::Protocol { repository: self.remote.label.clone(), reason: reason.into() }
    }
}
