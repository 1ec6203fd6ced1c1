//! HTTP as values: the request that comes next, and what is read of its response.

use std::collections::{BTreeMap, VecDeque};

use serde::de::DeserializeOwned;
use serde_json::Value;
use windlass_protocol::{json, time::Millis};

use super::{
    GithubApp, ProviderError,
    error::{Reset, Said},
};

/// Headers that a shell must pass on; all others may be dropped.
pub const HEADERS: [&str; 7] = [
    "link",
    "x-next-page",
    "x-total-count",
    "retry-after",
    "x-ratelimit-remaining",
    "x-ratelimit-reset",
    "ratelimit-reset",
];

/// Requests of one question: 10,000 repositories with a branch and a path each fit.
const CALLS_MAX: usize = 25_000;
/// Characters of a server's message that are repeated.
const SAID_MAX: usize = 200;
/// What GitHub asks for after a secondary limit that names no time.
const SECONDARY_WAIT: Millis = Millis::from_secs(60);

/// A request to send. Several may be under way at a time.
#[derive(Clone, PartialEq, Eq)]
pub struct Call {
    /// Names it among those of its question.
    pub id: usize,
    pub method: Method,
    /// Where; holds no secret.
    pub url: String,
    /// Goes to the origin of `url` only.
    pub authorization: Option<Authorization>,
    /// JSON.
    pub body: Option<String>,
    /// What is wanted of the response.
    pub reads: Reads,
}

/// How a [`Call`] shows who asks.
#[derive(Clone, PartialEq, Eq)]
pub enum Authorization {
    /// Name and value of a header.
    Header(&'static str, String),
    /// `Authorization: Bearer` with a JWT (RS256) that the app's key signs: `iss` is its id, `iat` and `exp` are at most ten
    /// minutes apart.
    App(GithubApp),
}

/// Method of a [`Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// GET; may be repeated.
    Get,
    /// POST with a JSON body.
    Post,
}

/// What is wanted of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// Status, headers and body.
    Everything,
    /// The status: the body may be a large file and need not be read.
    Status,
}

/// A response, whatever its status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// At least those of [`HEADERS`], names in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Header(name, _) => f.debug_tuple("Header").field(name).finish_non_exhaustive(),
            Self::App(app) => f.debug_tuple("App").field(app).finish(),
        }
    }
}

impl std::fmt::Debug for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Call").field("id", &self.id).field("call", &self.name()).finish_non_exhaustive()
    }
}

impl Call {
    /// Method and URL, for messages.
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

    /// The number of the page that follows, as the server gives it: in GitLab's own header, or in the `Link` with `rel="next"`.
    /// Only the number is taken: a link may name another host, which must never get the token.
    pub(super) fn next_page(&self) -> Option<u64> {
        if let Some(page) = self.number("x-next-page") {
            return Some(page);
        }
        let links = self.header("link")?;
        let next = links.split(',').find(|link| link.split(';').skip(1).any(|part| part.trim() == "rel=\"next\""))?;
        let url = next.split(';').next()?.trim().trim_start_matches('<').trim_end_matches('>');
        let (_, query) = url.split_once('?')?;
        query.split('&').find_map(|pair| pair.strip_prefix("page="))?.parse().ok()
    }

    /// How many entries there are on all pages, if the server says so.
    pub(super) fn total(&self) -> Option<u64> {
        self.number("x-total-count")
    }

    /// The content of a success.
    pub(super) fn read<T: DeserializeOwned>(&self, call: &str) -> Result<T, ProviderError> {
        self.check(call)?;
        serde_json::from_slice(&self.body)
            .map_err(|error| ProviderError::Unreadable { call: call.to_owned(), message: error.to_string() })
    }

    /// Whether it is a success.
    pub(super) fn check(&self, call: &str) -> Result<(), ProviderError> {
        let (call, status) = (call.to_owned(), self.status);
        if (200..300).contains(&status) {
            return Ok(());
        }
        if let Some(reset) = self.rate_limit() {
            return Err(ProviderError::RateLimited { call, reset });
        }
        let message = self.said();
        Err(match status {
            401 => ProviderError::Unauthorized { call, message },
            403 => ProviderError::Forbidden { call, message },
            404 => ProviderError::NotFound { call, message },
            500.. => ProviderError::Failed { call, status, message },
            _ => ProviderError::Status { call, status, message },
        })
    }

    /// GitHub answers 403 or 429 with `x-ratelimit-remaining: 0`, or `retry-after` for its secondary limits; GitLab 429 with
    /// `retry-after` and `ratelimit-reset`.
    fn rate_limit(&self) -> Option<Reset> {
        let exhausted = self.number("x-ratelimit-remaining") == Some(0) || self.header("retry-after").is_some();
        // A secondary limit may show in the message alone. `x-ratelimit-reset` beside it is about the primary one.
        if !exhausted && matches!(self.status, 403 | 429) && self.said().0.contains("secondary rate limit") {
            return Some(Reset::After(SECONDARY_WAIT));
        }
        if self.status != 429 && !(self.status == 403 && exhausted) {
            return None;
        }
        let milliseconds = |seconds: u64| Millis(seconds.saturating_mul(1000));
        let after = self.number("retry-after").map(|seconds| Reset::After(milliseconds(seconds)));
        let at = || self.number("x-ratelimit-reset").or_else(|| self.number("ratelimit-reset"));
        Some(after.or_else(|| at().map(|seconds| Reset::At(milliseconds(seconds)))).unwrap_or(Reset::Unknown))
    }

    /// `message` or `error` of a JSON body; nothing else is repeated.
    fn said(&self) -> Said {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let text = [json::text(&body, &["message"]), json::text(&body, &["error"])];
        let text = text.into_iter().find(|text| !text.is_empty()).unwrap_or_default();
        Said(text.chars().filter(|c| !c.is_control()).take(SAID_MAX).collect())
    }
}

/// The requests of one question: those that wait, and what each response means.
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

    /// Adds a request whose response means `step`. Its id is set here.
    pub(super) fn push(&mut self, mut call: Call, step: S) -> Result<(), ProviderError> {
        if self.asked == CALLS_MAX {
            return Err(ProviderError::Limit { name: "requests to the provider for one answer", limit: CALLS_MAX });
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

    /// The name of a request and what its response means; `None` for one that is not open.
    pub(super) fn take(&mut self, id: usize) -> Option<(String, S)> {
        self.open.remove(&id)
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty()
    }
}
