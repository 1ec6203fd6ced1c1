//! The interface between the services and the code that does their I/O: requests, responses and outcomes.

use std::{collections::BTreeSet, fmt, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_formats::{json, percent, time::Millis};

use super::{
    email::{Mail, MailServer},
    github::GithubApp,
    message::{IncidentAction, Message},
    settings::Service,
};

/// The longest wait that a service can request with `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The maximum size of the state that a delivery stores.
pub(super) const STATE_BYTES_MAX: usize = 4 << 10;
/// The bytes with which some servers start a UTF-8 page.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// One message for one destination.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    pub service: &'a Service,
    pub recipient: &'a str,
    pub message: &'a Message,
    /// The state that an earlier delivery stored under [`Message::state_key`].
    pub state: Option<&'a str>,
}

/// The result of an attempt to deliver a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Sent {
        state: StateChange,
    },
    /// The service has accepted the message, but in another form than the settings ask for.
    Adjusted {
        warning: String,
        state: StateChange,
    },
    /// The attempt failed, but a later one can succeed.
    Retry {
        reason: String,
        /// The minimum wait that the service requested.
        retry_after: Option<Duration>,
    },
    /// The message cannot be delivered with these settings.
    Failed {
        reason: String,
    },
}

/// The change to the state under [`Message::state_key`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateChange {
    Keep,
    Set(String),
    Remove,
}

impl StateChange {
    pub(super) fn set(state: String) -> Self {
        if state.len() <= STATE_BYTES_MAX { Self::Set(state) } else { Self::Remove }
    }

    /// Remembers the identity of an alert for as long as its incident is open.
    pub(super) fn for_incident(message: &Message, identity: Option<String>) -> Self {
        match (message.incident_action(), identity) {
            (Some(IncidentAction::Open), Some(identity)) => Self::set(identity),
            (Some(IncidentAction::Resolve), _) => Self::Remove,
            _ => Self::Keep,
        }
    }
}

/// The error of one step of a delivery.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("{reason}")]
    Temporary { reason: String, retry_after: Option<Duration> },
    #[error("{reason}")]
    Permanent { reason: String },
}

impl Failure {
    #[must_use]
    pub fn temporary(reason: impl Into<String>) -> Self {
        Self::Temporary { reason: reason.into(), retry_after: None }
    }

    #[must_use]
    pub fn permanent(reason: impl Into<String>) -> Self {
        Self::Permanent { reason: reason.into() }
    }

    /// Appends a remark to the reason.
    #[must_use]
    pub fn with_remark(mut self, remark: &str) -> Self {
        let (Self::Temporary { reason, .. } | Self::Permanent { reason }) = &mut self;
        *reason = format!("{reason}; {remark}");
        self
    }

    /// Removes the credentials of a service from the reason.
    pub(super) fn redacted(mut self, service: &Service) -> Self {
        let (Self::Temporary { reason, .. } | Self::Permanent { reason }) = &mut self;
        *reason = service.redact(reason);
        self
    }

    /// Returns the failure that decides about a retry: the temporary one with the shortest pause, if any.
    pub(super) fn most_hopeful(failures: impl IntoIterator<Item = Self>) -> Option<Self> {
        failures.into_iter().min_by_key(|failure| match failure {
            Self::Temporary { retry_after, .. } => (false, *retry_after),
            Self::Permanent { .. } => (true, None),
        })
    }
}

/// The result of a service's `send` function.
pub(super) type Sent = Result<StateChange, Failure>;

/// The parts of a message that the service has acknowledged, such as one recipient of a mail. A retry skips them.
pub type DeliveredParts = BTreeSet<String>;

/// The start of each entry among the delivered parts that stands for an additional write to GitHub.
pub(super) const EXTRA_WRITE: &str = "extra write ";

/// Removes the record of the writes that an attempt has needed beyond [`Message::github_writes`], and returns their
/// number.
pub fn take_extra_writes(parts: &mut DeliveredParts) -> usize {
    let before = parts.len();
    parts.retain(|part| !part.starts_with(EXTRA_WRITE));
    before - parts.len()
}

/// The I/O that a delivery needs.
pub trait Transport: Send {
    /// Sends an HTTP request and follows its redirects. A response with any status is a success.
    fn request(&mut self, request: Request) -> impl Future<Output = Result<Response, Failure>> + Send;

    /// Submits a mail to an SMTP server. Returns the recipients that the server has refused, each with the reason.
    fn send_mail(
        &mut self,
        server: &MailServer,
        mail: &Mail,
    ) -> impl Future<Output = Result<Vec<(String, Failure)>, Failure>> + Send;

    /// Returns the wall-clock time.
    fn now(&self) -> Millis;

    /// Returns an access token of a GitHub App's installation.
    fn github_token(&mut self, app: &GithubApp) -> impl Future<Output = Result<String, Failure>> + Send;

    /// Discards a token that GitHub has rejected.
    fn forget_github_token(&mut self, app: &GithubApp);

    /// Returns the parts that this and earlier attempts have delivered.
    fn delivered_parts(&mut self) -> &mut DeliveredParts;

    /// Records that a replica of a service has not responded.
    fn note_unreachable(&mut self, _replica: String) {}

    /// Returns whether [`Self::note_unreachable`] was recently called for a replica, by any delivery.
    fn is_unreachable(&self, _replica: &str) -> bool {
        false
    }
}

/// An HTTP request. Its URL, headers and body can all contain credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    pub method: String,
    pub url: String,
    pub headers: Vec<(String, String)>,
    pub body: String,
    /// The time limit, if the service's settings have one.
    pub timeout: Option<Duration>,
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request").field("method", &self.method).finish_non_exhaustive()
    }
}

impl Request {
    pub(super) fn new(method: &str, url: String, body: String) -> Self {
        Self { method: method.to_owned(), url, headers: Vec::new(), body, timeout: None }
    }

    pub(super) fn json(method: &str, url: String, body: &Value) -> Self {
        Self::new(method, url, body.to_string()).header("content-type", "application/json")
    }

    pub(super) fn form(url: String, fields: &[(&str, String)]) -> Self {
        Self::new("POST", url, encode_query(fields)).header("content-type", "application/x-www-form-urlencoded")
    }

    /// Sets a header, and replaces an earlier one of the same name.
    pub(super) fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
        self.headers.push((name.to_ascii_lowercase(), value.into()));
        self
    }

    pub(super) fn bearer(self, token: &str) -> Self {
        self.header("authorization", format!("Bearer {token}"))
    }
}

/// Returns the `Authorization` header for the field `basicAuth` of a service's settings.
pub(super) fn basic_authorization(login: &Value) -> String {
    let [username, password] = ["username", "password"].map(|name| json::text(login, &[name]));
    format!("Basic {}", STANDARD.encode(format!("{username}:{password}")))
}

/// Encodes a query string or a form as Go's `url.Values` does, but keeps the order of the fields.
pub(super) fn encode_query(fields: &[(&str, impl AsRef<str>)]) -> String {
    let encode = |value: &str| percent::encode(value).replace("%20", "+");
    fields.iter().map(|(name, value)| format!("{name}={}", encode(value.as_ref()))).collect::<Vec<_>>().join("&")
}

/// Joins a URL and a path with exactly one slash.
pub(super) fn join_url(base: &str, path: &str) -> String {
    format!("{}/{}", base.trim_end_matches('/'), path.trim_start_matches('/'))
}

/// An HTTP response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// Whether the response reports an exceeded rate limit.
    pub is_throttled: bool,
    /// The pause that the response requests.
    pub retry_after: Option<Duration>,
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the body as JSON, or null if it is not JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    pub(super) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns whether the response is successful and its body is markup, as that of a sign-in form is.
    #[must_use]
    pub fn is_web_page(&self) -> bool {
        let body = self.body.as_slice();
        self.is_success() && body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body).trim_ascii_start().starts_with(b"<")
    }

    pub(super) fn retry_after(&self) -> Option<Duration> {
        self.retry_after.map(|pause| pause.min(RETRY_AFTER_MAX))
    }

    /// Returns the JSON body of a response that acknowledges the request. A web page does not: it comes from a proxy or
    /// a sign-in form, whatever its status is.
    pub(super) fn success(&self, server: &str) -> Result<Value, Failure> {
        if !self.is_success() {
            return Err(self.failure(self.describe(server)));
        }
        if self.is_web_page() {
            return Err(Failure::temporary(format!(
                "a web page was returned instead of an acknowledgement by {server}; check the service's URL, and that \
                 it needs no sign-in"
            )));
        }
        Ok(self.json())
    }

    /// Describes an unsuccessful response by its status and the error message in its JSON body. Other bodies are left
    /// out, because they can repeat the request, or come from a server that the reader has no access to.
    pub(super) fn describe(&self, server: &str) -> String {
        const MESSAGES: [&[&str]; 4] = [&["error", "message"], &["message"], &["description"], &["error"]];
        let body = self.json();
        let message = MESSAGES.iter().map(|path| json::text(&body, path)).find(|text| !text.is_empty());
        let first_error = body.pointer("/errors/0").and_then(|error| error.get("message").unwrap_or(error).as_str());
        let details: String = message.into_iter().chain(first_error).map(|text| format!(": {text}")).collect();
        format!("{server} returned HTTP {}{details}", self.status)
    }

    /// Returns a failure that is temporary or permanent according to the status. A proxy returns 404 while the service
    /// behind it is being deployed.
    pub(super) fn failure(&self, reason: String) -> Failure {
        match self.status {
            _ if self.is_throttled => Failure::Temporary { reason, retry_after: self.retry_after() },
            404 | 408 | 429 | 500 | 502.. => Failure::Temporary { reason, retry_after: self.retry_after() },
            401 | 403 => Failure::permanent(format!("{reason}; check the credentials in the service's settings")),
            _ => Failure::Permanent { reason },
        }
    }
}

/// Converts a wait that a service requested, in seconds.
pub(super) fn limit_wait(seconds: u64) -> Duration {
    Duration::from_secs(seconds).min(RETRY_AFTER_MAX)
}
