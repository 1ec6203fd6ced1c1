//! The HTTP client for gix's protocol code. Every read is limited by a [`Guard`], and credentials are sent only to
//! their own server. gix's own HTTP backend can neither abort a slow transfer nor keep a secret out of its URL.
//!
//! As in Git, redirects are followed only for the first request, at most five times, never from HTTPS to HTTP, and only
//! if the end of the path stays the same.

use std::{
    any::Any,
    io::{self, BufRead, Read, Write},
    sync::{Arc, Mutex, PoisonError},
};

use bytes::{Buf, Bytes};
use gix::protocol::transport::client::blocking_io::http::{GetResponse, Http, PostBodyDataKind, PostResponse};
use windlass_formats::command;
use windlass_outgoing::{
    Addresses, Cause, Connection, Failure, FailureKind, Method, Purpose, Redirects, Request, Response, StatusCode,
    TimeLimit, Trust, Url, github,
};

use super::guard::Guard;
use crate::{
    IdentityEnvironment, SourceError,
    credentials::{
        identity::Identities,
        repository::{Credentials, Remote, RepositoryLocation},
    },
};

/// The HTTP client for repositories, with the tokens that it has obtained for them.
#[derive(Debug)]
pub(crate) struct Client {
    http: windlass_outgoing::Client,
    pub(crate) addresses: Addresses,
    pub(crate) tokens: github::Tokens,
    pub(crate) identities: Identities,
}

impl Client {
    pub(crate) fn new(addresses: Addresses, environment: IdentityEnvironment) -> Self {
        Self {
            http: windlass_outgoing::Client::new(Purpose::Tenant(addresses.clone())),
            addresses,
            tokens: github::Tokens::default(),
            identities: Identities::new(environment),
        }
    }

    /// Returns the client for requests on behalf of `remote`. The repository's TLS settings apply only to its own
    /// server, and its proxy applies to all. Other servers get the CAs that were added for their hosts.
    pub(crate) fn of(&self, remote: &Remote) -> Result<windlass_outgoing::Client, SourceError> {
        let unusable = |reason| SourceError::Unauthorized { repository: remote.label.clone(), reason };
        let own = remote.access.connection().map_err(unusable)?;
        let others =
            Connection { proxy: own.proxy.clone(), private_hosts: own.private_hosts.clone(), ..Connection::default() };
        // A proxy's owner may have the key of an added CA. Access control considers that only for the repository's own host.
        let is_unchecked_proxy = own.proxy.is_some() && remote.access.roots.is_empty();
        let roots = if is_unchecked_proxy { Arc::default() } else { Arc::clone(&remote.access.host_roots) };
        let host = remote.location.host().to_owned();
        // Git LFS can use another port of the repository's host.
        let origin = match &remote.location {
            RepositoryLocation::Http(url) if remote.chart.is_some() => Some(url.origin()),
            _ => None,
        };
        Ok(self.http.for_account(remote.fingerprint()).with_connections(move |url| {
            let is_own =
                url.host_str() == Some(host.as_str()) && origin.as_ref().is_none_or(|own| *own == url.origin());
            let added = url.host_str().and_then(|host| roots.get(host)).filter(|roots| !roots.is_empty());
            let trust = added.cloned().map_or(Trust::System, Trust::Also);
            if is_own { own.clone() } else { Connection { trust, ..others.clone() } }
        }))
    }

    /// Returns the HTTP backend for one gix operation on the repository at `origin`.
    pub(crate) fn session(
        self: &Arc<Self>,
        remote: &Arc<Remote>,
        origin: &Url,
        credentials: Option<&Credentials>,
        guard: &Guard,
    ) -> GitHttp {
        GitHttp {
            client: Arc::clone(self),
            remote: Arc::clone(remote),
            guard: guard.clone(),
            session: Arc::new(Mutex::new(Session {
                origin: origin.clone(),
                authorizations: remote.git_authorizations(credentials),
                attempt: 0,
                subject: credentials.map(Credentials::subject),
                redirected: None,
            })),
        }
    }
}

/// Converts the failure of a request to an error. `subject` describes the credentials that were sent, if any.
pub(crate) fn failure_error(label: &str, subject: Option<&str>, failure: &Failure) -> SourceError {
    let (repository, reason) = (label.to_owned(), failure.to_string());
    match (&failure.cause, failure.status) {
        (_, Some(status)) if failure.kind == FailureKind::Refused => {
            let detail = if failure.detail.is_empty() { String::new() } else { format!(" ({})", failure.detail) };
            SourceError::Unauthorized { repository, reason: refusal(subject, status) + &detail }
        }
        (_, Some(StatusCode::NOT_FOUND | StatusCode::GONE)) => SourceError::NotFound { repository },
        (Cause::Settings, _) => SourceError::Unauthorized { repository, reason },
        (Cause::Redirect | Cause::Malformed | Cause::TooLarge, _) => SourceError::Protocol { repository, reason },
        (Cause::UnknownIssuer(host), _) => {
            // The wording must differ from the one that `is_unknown_ca_of_release_02` recognizes.
            let reason = format!(
                "the server's certificate is signed by an unknown CA ({reason}); if you trust that CA, run `{}`",
                command!("windlass cert add-tls {} --from ca.pem", host)
            );
            SourceError::Unreachable { repository, reason }
        }
        _ => SourceError::Unreachable { repository, reason },
    }
}

fn refusal(subject: Option<&str>, status: StatusCode) -> String {
    match (subject, status.as_u16()) {
        (Some(subject), 401) => format!("the server refuses the credentials of {subject}"),
        (None, 401) => {
            "the server requires credentials, and the hub has none that this project may use. Check the URL, and \
                        add credentials with `windlass repo add`. If they exist, see \"Credentials are not used\" in \
                        the troubleshooting guide"
                .to_owned()
        }
        (Some(subject), status) => format!("the server denied access to {subject} (HTTP {status})"),
        (None, status) => format!("the server denied access without credentials (HTTP {status})"),
    }
}

/// The implementation of gix's `Http` trait. A request is sent when its response is first read.
#[derive(Debug)]
pub(crate) struct GitHttp {
    client: Arc<Client>,
    remote: Arc<Remote>,
    guard: Guard,
    session: Arc<Mutex<Session>>,
}

/// The state that the requests of one Git operation share: the form of credentials in use, and the redirect target.
struct Session {
    origin: Url,
    /// The `Authorization` values to try, in order. `None` is an anonymous request.
    authorizations: Vec<Option<String>>,
    attempt: usize,
    subject: Option<String>,
    redirected: Option<String>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("origin", &self.origin.as_str()).finish_non_exhaustive()
    }
}

impl Session {
    /// Returns the `Authorization` value for `url`. Returns `None` for another server, and for HTTP if the repository
    /// uses HTTPS.
    fn authorization(&self, url: &Url) -> Option<&str> {
        let same_host = url.host_str() == self.origin.host_str();
        let same_origin =
            url.scheme() == self.origin.scheme() && url.port_or_known_default() == self.origin.port_or_known_default();
        let upgraded = self.origin.scheme() == "http"
            && url.scheme() == "https"
            && self.origin.port().is_none()
            && url.port().is_none();
        (same_host && (same_origin || upgraded))
            .then(|| self.authorizations.get(self.attempt).and_then(Option::as_deref))
            .flatten()
    }
}

/// One HTTP request and its response.
struct Exchange {
    client: Arc<Client>,
    remote: Arc<Remote>,
    guard: Guard,
    session: Arc<Mutex<Session>>,
    method: Method,
    url: String,
    /// The part of `url` after the repository's base URL.
    tail: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    state: State,
}

enum State {
    Prepared,
    Received(Response),
    Ended,
}

impl Exchange {
    const MAX_REDIRECTS: usize = 5;
    /// The maximum size of a request body, which contains the `want` and `have` lines of one negotiation round. Normal
    /// requests are far smaller.
    const MAX_REQUEST: usize = 64 << 20;

    /// Sends the request unless it was already sent. Returns the response headers as `name: value` lines.
    fn send(&mut self) -> Result<Vec<u8>, SourceError> {
        if !matches!(self.state, State::Prepared) {
            return Ok(Vec::new());
        }
        self.state = State::Ended;
        let response = self.execute()?;
        let mut lines = Vec::new();
        for (name, value) in response.headers() {
            lines.extend_from_slice(name.as_str().as_bytes());
            lines.extend_from_slice(b": ");
            lines.extend_from_slice(value.as_bytes());
            lines.push(b'\n');
        }
        self.state = State::Received(response);
        Ok(lines)
    }

    fn execute(&mut self) -> Result<Response, SourceError> {
        let mut url = self.parse_url(&self.url)?;
        let body = Bytes::from(std::mem::take(&mut self.body));
        let mut redirects = 0;
        loop {
            let response = self.attempt(&url, body.clone())?;
            let status = response.status();
            let Some(failure) = response.failure() else {
                if redirects > 0 {
                    let base = url.as_str().strip_suffix(&self.tail).map(str::to_owned);
                    self.session().redirected = base;
                }
                return Ok(response);
            };
            let redirected = status.is_redirection() && self.method == Method::GET && redirects < Self::MAX_REDIRECTS;
            if redirected {
                redirects += 1;
                url = self.redirect(&url, &response)?;
            } else if self.next_authorization(status) {
                tracing::debug!(
                    repository = self.guard.label(),
                    "the Git server refused the request; retrying with the same credentials in another form of \
                     Authorization header"
                );
            } else {
                return Err(self.failed(failure));
            }
        }
    }

    fn attempt(&self, url: &Url, body: Bytes) -> Result<Response, SourceError> {
        let client = self.client.of(&self.remote).map_err(|error| self.guard.fail(error))?;
        let request = Request::new(self.method.clone(), url.clone()).body(body);
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let request = request.authorization(self.session().authorization(url));
        let request = request.redirects(Redirects::Never).time(TimeLimit::External);
        self.guard.wait(client.send(request))?.map_err(|failure| self.failed(&failure))
    }

    fn redirect(&self, from: &Url, response: &Response) -> Result<Url, SourceError> {
        let refuse = |reason: &str| {
            self.guard
                .fail(SourceError::Protocol { repository: self.guard.label().to_owned(), reason: reason.to_owned() })
        };
        let target = response
            .header("location")
            .and_then(|location| from.join(location).ok())
            .ok_or_else(|| refuse("the server sent a redirect without a valid Location header"))?;
        if !matches!(target.scheme(), "http" | "https") || (from.scheme() == "https" && target.scheme() == "http") {
            return Err(refuse("the server redirects to an insecure address"));
        }
        if !target.username().is_empty() || target.password().is_some() || !target.as_str().ends_with(&self.tail) {
            return Err(refuse("the server redirects to a URL that is not a Git repository"));
        }
        Ok(target)
    }

    fn next_authorization(&self, status: StatusCode) -> bool {
        let mut session = self.session();
        // Some servers hide a private repository from anonymous requests instead of asking for credentials.
        let is_hidden = matches!(status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)
            && session.authorizations.get(session.attempt).is_some_and(Option::is_none);
        let more = (status == StatusCode::UNAUTHORIZED || is_hidden)
            && self.method == Method::GET
            && session.attempt + 1 < session.authorizations.len();
        if more {
            session.attempt += 1;
        }
        more
    }

    /// Returns the next chunk of the response body, or an empty chunk at its end.
    fn read(&mut self) -> Result<Bytes, SourceError> {
        let State::Received(response) = &mut self.state else {
            return Ok(Bytes::new());
        };
        let chunk = self.guard.wait(response.chunk())?;
        match chunk {
            Ok(Some(chunk)) => {
                self.guard.received(chunk.len())?;
                Ok(chunk)
            }
            Ok(None) => {
                self.state = State::Ended;
                Ok(Bytes::new())
            }
            Err(failure) => Err(self.failed(&failure)),
        }
    }

    fn failed(&self, failure: &Failure) -> SourceError {
        self.guard.fail(failure_error(self.guard.label(), self.session().subject.as_deref(), failure))
    }

    fn parse_url(&self, url: &str) -> Result<Url, SourceError> {
        Url::parse(url).map_err(|error| {
            self.guard.fail(SourceError::Url { repository: self.guard.label().to_owned(), reason: error.to_string() })
        })
    }

    fn session(&self) -> std::sync::MutexGuard<'_, Session> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl GitHttp {
    fn prepare<H: AsRef<str>>(
        &self,
        method: Method,
        url: &str,
        base_url: &str,
        headers: impl IntoIterator<Item = H>,
    ) -> Arc<Mutex<Exchange>> {
        let parse = |line: H| {
            line.as_ref().split_once(':').map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()))
        };
        Arc::new(Mutex::new(Exchange {
            client: Arc::clone(&self.client),
            remote: Arc::clone(&self.remote),
            guard: self.guard.clone(),
            session: Arc::clone(&self.session),
            method,
            url: url.to_owned(),
            tail: url.strip_prefix(base_url).unwrap_or(url).to_owned(),
            headers: headers.into_iter().filter_map(parse).collect(),
            body: Vec::new(),
            state: State::Prepared,
        }))
    }
}

impl Http for GitHttp {
    type Headers = HeaderLines;
    type ResponseBody = Body;
    type PostBody = RequestBody;

    fn get(
        &mut self,
        url: &str,
        base_url: &str,
        headers: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> gix::Result<GetResponse<HeaderLines, Body>> {
        let exchange = self.prepare(Method::GET, url, base_url, headers);
        Ok(GetResponse { headers: HeaderLines::new(&exchange), body: Body::new(&exchange) })
    }

    fn post(
        &mut self,
        url: &str,
        base_url: &str,
        headers: impl IntoIterator<Item = impl AsRef<str>>,
        _body: PostBodyDataKind,
    ) -> gix::Result<PostResponse<HeaderLines, Body, RequestBody>> {
        let exchange = self.prepare(Method::POST, url, base_url, headers);
        Ok(PostResponse {
            headers: HeaderLines::new(&exchange),
            body: Body::new(&exchange),
            post_body: RequestBody(exchange),
        })
    }

    fn configure(&mut self, _config: &dyn Any) -> gix::Result {
        Ok(())
    }

    fn redirected_base_url(&self) -> Option<String> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner).redirected.clone()
    }
}

/// A reader for the response headers, one per line.
pub(crate) struct HeaderLines {
    exchange: Arc<Mutex<Exchange>>,
    lines: Option<io::Cursor<Vec<u8>>>,
}

impl HeaderLines {
    fn new(exchange: &Arc<Mutex<Exchange>>) -> Self {
        Self { exchange: Arc::clone(exchange), lines: None }
    }

    fn lines(&mut self) -> io::Result<&mut io::Cursor<Vec<u8>>> {
        if self.lines.is_none() {
            let lines = lock(&self.exchange).send().map_err(to_io)?;
            self.lines = Some(io::Cursor::new(lines));
        }
        Ok(self.lines.get_or_insert_default())
    }
}

impl Read for HeaderLines {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.lines()?.read(buffer)
    }
}

impl BufRead for HeaderLines {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.lines()?.fill_buf()
    }

    fn consume(&mut self, amount: usize) {
        if let Some(lines) = &mut self.lines {
            lines.consume(amount);
        }
    }
}

/// A reader for the response body.
pub(crate) struct Body {
    exchange: Arc<Mutex<Exchange>>,
    buffer: Bytes,
}

impl Body {
    fn new(exchange: &Arc<Mutex<Exchange>>) -> Self {
        Self { exchange: Arc::clone(exchange), buffer: Bytes::new() }
    }
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut available = self.fill_buf()?;
        let read = available.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

impl BufRead for Body {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.buffer.is_empty() {
            let mut exchange = lock(&self.exchange);
            exchange.send().map_err(to_io)?;
            self.buffer = exchange.read().map_err(to_io)?;
        }
        Ok(&self.buffer)
    }

    fn consume(&mut self, amount: usize) {
        self.buffer.advance(amount.min(self.buffer.len()));
    }
}

/// A writer for the request body, which is buffered until the response is first read.
pub(crate) struct RequestBody(Arc<Mutex<Exchange>>);

impl Write for RequestBody {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut exchange = lock(&self.0);
        if exchange.body.len() + bytes.len() > Exchange::MAX_REQUEST {
            return Err(io::Error::other("the request exceeds 64 MiB"));
        }
        exchange.body.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn lock(exchange: &Mutex<Exchange>) -> std::sync::MutexGuard<'_, Exchange> {
    exchange.lock().unwrap_or_else(PoisonError::into_inner)
}

fn to_io(error: SourceError) -> io::Error {
    io::Error::other(error)
}
