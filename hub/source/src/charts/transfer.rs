//! HTTP downloads from chart servers, with limits on time, rate and size. The caller decides which servers receive
//! credentials.

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use reqwest::{Response, Url};
use tokio::time::{Instant, timeout_at};

use super::throttle::Throttle;
use crate::{
    SourceConfig, SourceError, credentials::repository::Fingerprint, describe, network::http::describe_send_error,
};

/// The maximum number of redirects to follow. Git requests have the same limit.
const REDIRECTS_MAX: usize = 5;

/// The HTTP clients and limits for downloads on behalf of one Helm repository.
pub(super) struct Transfer<'a> {
    pub(super) label: &'a str,
    pub(super) config: &'a SourceConfig,
    /// The repository's URL, and the client with the repository's TLS settings.
    pub(super) own: (&'a Url, reqwest::Client),
    /// The client for other servers that the repository redirects or links to.
    pub(super) others: reqwest::Client,
    pub(super) throttle: &'a Throttle,
    pub(super) fingerprint: Fingerprint,
}

/// A request to download one file.
pub(super) struct DownloadRequest<'w> {
    pub(super) url: &'w Url,
    pub(super) headers: HeaderMap,
    /// Returns the `Authorization` value for a URL. It is called again for each redirect target.
    pub(super) authorization: &'w (dyn Fn(&Url) -> Option<String> + Send + Sync),
    pub(super) limit: SizeLimit,
}

/// The maximum size of a response body, and the name of that limit for error messages.
#[derive(Clone, Copy)]
pub(super) struct SizeLimit {
    pub(super) name: &'static str,
    pub(super) bytes: u64,
}

/// An HTTP response. `content` is empty unless the status is 2xx.
pub(super) struct DownloadResponse {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) content: Vec<u8>,
    /// The final URL, after redirects.
    pub(super) url: Url,
}

impl Transfer<'_> {
    pub(super) async fn get(&self, wish: DownloadRequest<'_>) -> Result<DownloadResponse, SourceError> {
        self.request(&Method::GET, wish).await
    }

    pub(super) async fn request(
        &self,
        method: &Method,
        wish: DownloadRequest<'_>,
    ) -> Result<DownloadResponse, SourceError> {
        let mut url = wish.url.clone();
        for _ in 0..=REDIRECTS_MAX {
            self.throttle.check(&url, self.fingerprint).map_err(|reason| self.unreachable(reason))?;
            let response = self.send(method, &url, &wish).await?;
            let status = response.status();
            self.throttle
                .record(&url, self.fingerprint, (status, response.headers()))
                .map_err(|reason| self.unreachable(reason))?;
            let target = response.headers().get(header::LOCATION).and_then(|target| target.to_str().ok());
            if status.is_redirection() && status != StatusCode::NOT_MODIFIED {
                let next = target.and_then(|target| url.join(target).ok());
                let next = next
                    .ok_or_else(|| self.protocol_error("the server sent a redirect without a valid Location header"))?;
                let is_weaker = url.scheme() == "https" && next.scheme() != "https";
                if is_weaker || !matches!(next.scheme(), "http" | "https") {
                    return Err(self.protocol_error("the server redirects to an insecure address"));
                }
                url = next;
                continue;
            }
            let headers = response.headers().clone();
            let content = if status.is_success() { self.receive(response, wish.limit).await? } else { Vec::new() };
            return Ok(DownloadResponse { status, headers, content, url });
        }
        Err(self.protocol_error("the server sent too many redirects"))
    }

    async fn send(&self, method: &Method, url: &Url, wish: &DownloadRequest<'_>) -> Result<Response, SourceError> {
        self.config.addresses.check_host(url).map_err(|reason| self.unreachable(reason))?;
        let client = if url.origin() == self.own.0.origin() { &self.own.1 } else { &self.others };
        let mut request = client.request(method.clone(), url.clone()).headers(wish.headers.clone());
        if let Some(value) = (wish.authorization)(url) {
            let mut value = HeaderValue::from_str(&value).map_err(|_| SourceError::Unauthorized {
                repository: self.label.to_owned(),
                reason: "the credentials contain characters that are not allowed in an HTTP header".to_owned(),
            })?;
            value.set_sensitive(true);
            request = request.header(header::AUTHORIZATION, value);
        }
        let until = Instant::now() + self.config.stall_window;
        let sent = timeout_at(until, request.send()).await.map_err(|_| self.stalled())?;
        sent.map_err(|error| {
            let reason = describe_send_error(&error);
            let speaks_http = url.scheme() == "https" && reason.contains("InvalidContentType");
            let tip = "; if the registry uses plain HTTP, set insecureOCIForceHttp on the repository (`windlass repo \
                 add --insecure-oci-force-http`)";
            self.unreachable(if speaks_http { reason + tip } else { reason })
        })
    }

    /// Reads a response body. Fails if it exceeds `limit`, or if fewer than `stall_min_bytes` arrive in one
    /// `stall_window`.
    async fn receive(&self, mut response: Response, limit: SizeLimit) -> Result<Vec<u8>, SourceError> {
        let mut content = Vec::new();
        let (mut window, mut before) = (Instant::now() + self.config.stall_window, 0);
        loop {
            let length = u64::try_from(content.len()).unwrap_or(u64::MAX);
            if length > limit.bytes {
                let SizeLimit { name, bytes } = limit;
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

    pub(super) fn protocol_error(&self, reason: impl Into<String>) -> SourceError {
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

/// Returns a header map that contains only the given header.
pub(super) fn with_header(name: HeaderName, value: &'static str) -> HeaderMap {
    HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
}
