//! Downloads from the servers of charts: bounded in time, rate and size. Whoever asks says which servers see credentials.

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use reqwest::{Response, Url};
use tokio::time::{Instant, timeout_at};

use crate::{SourceConfig, SourceError, network::http::describe};

/// Redirects that are followed, as for Git.
const REDIRECTS_MAX: usize = 5;

/// How one repository's servers are asked.
pub(super) struct Transfer<'a> {
    pub(super) label: &'a str,
    pub(super) config: &'a SourceConfig,
    /// For the repository's own server, with its certificate and what else it wants.
    pub(super) own: (&'a Url, reqwest::Client),
    /// For those that it sends to.
    pub(super) others: reqwest::Client,
}

/// One file that is wanted.
pub(super) struct Wish<'w> {
    pub(super) url: &'w Url,
    pub(super) headers: HeaderMap,
    /// `Authorization` for a URL, which may be one that the server redirects to.
    pub(super) authorization: &'w (dyn Fn(&Url) -> Option<String> + Send + Sync),
    pub(super) limit: Limit,
}

/// Bytes that are taken, and the limit that says so.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    pub(super) name: &'static str,
    pub(super) bytes: u64,
}

/// A server's answer; the content only of one that is a success.
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) content: Vec<u8>,
    /// Where it came from in the end.
    pub(super) url: Url,
}

impl Transfer<'_> {
    pub(super) async fn get(&self, wish: Wish<'_>) -> Result<Answer, SourceError> {
        let mut url = wish.url.clone();
        for _ in 0..=REDIRECTS_MAX {
            let response = self.ask(&url, &wish).await?;
            let status = response.status();
            let target = response.headers().get(header::LOCATION).and_then(|target| target.to_str().ok());
            if status.is_redirection() && status != StatusCode::NOT_MODIFIED {
                let next = target.and_then(|target| url.join(target).ok());
                let next = next.ok_or_else(|| self.refuse("the server redirects to nowhere"))?;
                let is_weaker = url.scheme() == "https" && next.scheme() != "https";
                if is_weaker || !matches!(next.scheme(), "http" | "https") {
                    return Err(self.refuse("the server redirects to an insecure address"));
                }
                url = next;
                continue;
            }
            let headers = response.headers().clone();
            let content = if status.is_success() { self.receive(response, wish.limit).await? } else { Vec::new() };
            return Ok(Answer { status, headers, content, url });
        }
        Err(self.refuse("the server redirects too often"))
    }

    async fn ask(&self, url: &Url, wish: &Wish<'_>) -> Result<Response, SourceError> {
        self.config.addresses.check_host(url).map_err(|reason| self.unreachable(reason))?;
        let client = if url.origin() == self.own.0.origin() { &self.own.1 } else { &self.others };
        let mut request = client.get(url.clone()).headers(wish.headers.clone());
        if let Some(value) = (wish.authorization)(url) {
            let mut value = HeaderValue::from_str(&value).map_err(|_| SourceError::Unauthorized {
                repository: self.label.to_owned(),
                reason: "the credentials hold characters that no HTTP header can carry".to_owned(),
            })?;
            value.set_sensitive(true);
            request = request.header(header::AUTHORIZATION, value);
        }
        let until = Instant::now() + self.config.stall_window;
        let sent = timeout_at(until, request.send()).await.map_err(|_| self.stalled())?;
        sent.map_err(|error| {
            let reason = describe(&error);
            let speaks_http = url.scheme() == "https" && reason.contains("InvalidContentType");
            let tip = "; a registry that speaks http needs insecureOCIForceHttp in its repository (`windlass repo add --insecure-oci-force-http`)";
            self.unreachable(if speaks_http { reason + tip } else { reason })
        })
    }

    /// Of each window of time, a part of the content has to come.
    async fn receive(&self, mut response: Response, limit: Limit) -> Result<Vec<u8>, SourceError> {
        let mut content = Vec::new();
        let (mut window, mut before) = (Instant::now() + self.config.stall_window, 0);
        loop {
            let length = u64::try_from(content.len()).unwrap_or(u64::MAX);
            if length > limit.bytes {
                let Limit { name, bytes } = limit;
                return Err(SourceError::TooLarge { repository: self.label.to_owned(), limit: name, allowed: bytes });
            }
            match timeout_at(window, response.chunk()).await {
                Ok(Ok(Some(chunk))) => content.extend_from_slice(&chunk),
                Ok(Ok(None)) => return Ok(content),
                Ok(Err(error)) => return Err(self.unreachable(describe(&error))),
                Err(_) if length - before < self.config.stall_min_bytes => return Err(self.stalled()),
                Err(_) => (window, before) = (Instant::now() + self.config.stall_window, length),
            }
        }
    }

    pub(super) fn refuse(&self, reason: impl Into<String>) -> SourceError {
        SourceError::Protocol { repository: self.label.to_owned(), reason: reason.into() }
    }

    pub(super) fn unreachable(&self, reason: String) -> SourceError {
        SourceError::Unreachable { repository: self.label.to_owned(), reason }
    }

    fn stalled(&self) -> SourceError {
        SourceError::Stalled {
            repository: self.label.to_owned(),
            bytes: self.config.stall_min_bytes,
            seconds: self.config.stall_window.as_secs(),
        }
    }
}

/// One header.
pub(super) fn with_header(name: HeaderName, value: &'static str) -> HeaderMap {
    HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
}
