//! HTTP requests and responses as plain values, so that provider logic needs no network.

use std::collections::{BTreeMap, VecDeque};

use serde::de::DeserializeOwned;
use windlass_formats::time::Millis;

use super::{
    ProviderError,
    error::{Reset, ServerMessage},
};

/// The response headers that the caller must include in a [`Response`]. It may drop all others.
pub const HEADERS: [&str; 3] = ["x-next-page", "x-total-count", "ratelimit-reset"];

/// The maximum number of HTTP requests per query. It fits 10,000 repositories with one branch and one path check each.
const CALLS_MAX: usize = 25_000;
/// The maximum number of characters quoted from a server's error message.
const MESSAGE_CHARS_MAX: usize = 200;

/// An HTTP request for the caller to send. Several may be in flight at once.
#[derive(Clone, PartialEq, Eq)]
pub struct Call {
    /// The ID that matches the response to this request. It is unique within one query.
    pub id: usize,
    pub method: Method,
    /// The request URL, which contains no credentials.
    pub url: String,
    /// The credentials, which must be sent only to the origin of `url`.
    pub authorization: Option<Authorization>,
    /// The JSON request body, if any.
    pub body: Option<String>,
    /// The parts of the response that are needed.
    pub reads: Reads,
}

/// The credentials of a [`Call`].
#[derive(Clone, PartialEq, Eq)]
pub enum Authorization {
    /// The name and value of an HTTP header that carries a token.
    Header(&'static str, String),
    /// HTTP basic authentication.
    Basic { username: String, password: String },
}

/// The HTTP method of a [`Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// A GET request, which is safe to retry.
    Get,
    /// A POST request with a JSON body.
    Post,
}

/// The parts of an HTTP response that the caller must read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// The status, headers and body.
    Everything,
    /// Only the status. The body may be a large file and can be skipped.
    Status,
}

/// An HTTP response with any status code.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// The response headers with lowercase names. It must include any that are listed in [`HEADERS`].
    pub headers: BTreeMap<String, String>,
    /// The target of the `Link` with the relation `next`, if there is one.
    pub next_link: Option<String>,
    pub body: Vec<u8>,
    /// The server's error code and message, without the secrets of the request. Errors quote it instead of the body.
    pub message: String,
}

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Header(name, _) => f.debug_tuple("Header").field(name).finish_non_exhaustive(),
            Self::Basic { username, .. } => f.debug_tuple("Basic").field(username).finish_non_exhaustive(),
        }
    }
}

impl std::fmt::Debug for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Call").field("id", &self.id).field("call", &self.name()).finish_non_exhaustive()
    }
}

impl Call {
    /// Returns the method and URL, for error messages.
    #[must_use]
    pub fn name(&self) -> String {
        let method = match self.method {
            Method::Get => "GET",
            Method::Post => "POST",
        };
        format!("{method} {}", self.url)
    }
}

impl Response {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.header(name)?.parse().ok()
    }

    /// Returns the next page number from GitLab's `x-next-page` header or from the `Link` with `rel="next"`.
    ///
    /// The link itself is not followed, because it could point to another host, which must not receive the token.
    /// Fails if the response announces a next page without a number above `current`, because an incomplete list would
    /// delete Applications.
    pub(super) fn next_page(&self, current: u64, call: &str) -> Result<Option<u64>, ProviderError> {
        let linked = |link: &str| -> Option<u64> {
            let (_, query) = link.split_once('?')?;
            query.split('&').find_map(|pair| pair.strip_prefix("page="))?.parse().ok()
        };
        if self.header("x-next-page").is_none() && self.next_link.is_none() {
            return Ok(None);
        }
        let number = self.number("x-next-page").or_else(|| self.next_link.as_deref().and_then(linked));
        number.filter(|number| *number > current).map(Some).ok_or_else(|| ProviderError::Unreadable {
            call: call.to_owned(),
            message: "the link to the next page has no higher page number".to_owned(),
        })
    }

    /// Returns the total number of entries on all pages, if the server reports it.
    pub(super) fn total(&self) -> Option<u64> {
        self.number("x-total-count")
    }

    /// Checks the status, then parses the JSON body.
    pub(super) fn read<T: DeserializeOwned>(&self, call: &str) -> Result<T, ProviderError> {
        self.check(call)?;
        serde_json::from_slice(&self.body)
            .map_err(|error| ProviderError::Unreadable { call: call.to_owned(), message: error.to_string() })
    }

    /// Returns the matching error unless the status is 2xx.
    pub(super) fn check(&self, call: &str) -> Result<(), ProviderError> {
        let (call, status) = (call.to_owned(), self.status);
        if (200..300).contains(&status) {
            return Ok(());
        }
        if let Some(reset) = self.rate_limit() {
            return Err(ProviderError::RateLimited { call, reset });
        }
        let message = self.server_message();
        Err(match status {
            401 => ProviderError::Unauthorized { call, message },
            403 => ProviderError::Forbidden { call, message },
            404 => ProviderError::NotFound { call, message },
            500.. => ProviderError::Failed { call, status, message },
            _ => ProviderError::Status { call, status, message },
        })
    }

    /// Returns when the rate limit resets, or `None` if the status is not 429. The caller handles a response that
    /// requests a pause, so only GitLab's own header remains.
    fn rate_limit(&self) -> Option<Reset> {
        let at = self.number("ratelimit-reset").map(|seconds| Reset::At(Millis(seconds.saturating_mul(1000))));
        (self.status == 429).then_some(at.unwrap_or(Reset::Unknown))
    }

    fn server_message(&self) -> ServerMessage {
        ServerMessage(self.message.chars().take(MESSAGE_CHARS_MAX).collect())
    }
}

/// The queued and in-flight HTTP requests of one query. Each has a value of type `S` that determines how its response
/// is handled.
#[derive(Debug)]
pub(super) struct Calls<S> {
    asked: usize,
    waiting: VecDeque<Call>,
    open: BTreeMap<usize, (String, S)>,
}

impl<S> Calls<S> {
    pub(super) const fn new() -> Self {
        Self { asked: 0, waiting: VecDeque::new(), open: BTreeMap::new() }
    }

    /// Assigns an ID to a request and queues it. `take` returns `step` when the response arrives.
    pub(super) fn push(&mut self, mut call: Call, step: S) -> Result<(), ProviderError> {
        if self.asked == CALLS_MAX {
            return Err(ProviderError::Limit { name: "requests to the provider", limit: CALLS_MAX });
        }
        call.id = self.asked;
        self.asked += 1;
        self.open.insert(call.id, (call.name(), step));
        self.waiting.push_back(call);
        Ok(())
    }

    pub(super) fn next(&mut self) -> Option<Call> {
        self.waiting.pop_front()
    }

    /// Removes an outstanding request and returns its description and step, or `None` if the ID is unknown.
    pub(super) fn take(&mut self, id: usize) -> Option<(String, S)> {
        self.open.remove(&id)
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty()
    }
}
