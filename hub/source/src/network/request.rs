//! Single requests beside Git's own protocol, from a blocking thread and within the bounds of its operation.

use http::{Method, header};
use reqwest::{RequestBuilder, Response, Url};
use serde::de::DeserializeOwned;

use crate::{SourceError, describe, git::fetch::Server};

/// A token or a link takes a few kilobytes.
pub(crate) const ANSWER_BYTES_MAX: u64 = 1 << 20;

impl Server<'_> {
    pub(crate) fn request(self, method: Method, url: &Url) -> Result<RequestBuilder, SourceError> {
        self.client.addresses.check_host(url).map_err(|reason| self.unreachable(reason))?;
        let client = self.client.to(url, self.remote)?;
        Ok(client.request(method, url.clone()).header(header::USER_AGENT, "windlass-hub"))
    }

    pub(crate) fn send(self, request: RequestBuilder) -> Result<Response, SourceError> {
        self.guard.wait(request.send())?.map_err(|error| self.unreachable(describe(&error)))
    }

    pub(crate) fn content(self, mut response: Response, most: u64) -> Result<Vec<u8>, SourceError> {
        let mut content = Vec::new();
        while let Some(chunk) =
            self.guard.wait(response.chunk())?.map_err(|error| self.unreachable(describe(&error)))?
        {
            self.guard.received(chunk.len())?;
            content.extend_from_slice(&chunk);
            if u64::try_from(content.len()).unwrap_or(u64::MAX) > most {
                return Err(self.strange(format!("the server sends more than the {most} bytes that are expected")));
            }
        }
        Ok(content)
    }

    pub(crate) fn json<T: DeserializeOwned>(self, response: Response) -> Result<T, SourceError> {
        // What the parser says may quote a token.
        serde_json::from_slice(&self.content(response, ANSWER_BYTES_MAX)?)
            .map_err(|_| self.strange("the server's answer is not the JSON that is expected"))
    }

    pub(crate) fn unreachable(self, reason: impl Into<String>) -> SourceError {
        SourceError::Unreachable { repository: self.remote.label.clone(), reason: reason.into() }
    }

    pub(crate) fn refused(self, reason: impl Into<String>) -> SourceError {
        SourceError::Unauthorized { repository: self.remote.label.clone(), reason: reason.into() }
    }

    pub(crate) fn strange(self, reason: impl Into<String>) -> SourceError {
        SourceError::Protocol { repository: self.remote.label.clone(), reason: reason.into() }
    }
}
