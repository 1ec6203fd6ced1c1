//! A client for the OCI distribution API.
//!
//! A request times out only if it makes no progress. Credentials are sent only to their registry and its token service.

mod authentication;
mod blobs;

use std::{collections::BTreeMap, error::Error, iter::successors, path::PathBuf, time::Duration};

use bytes::Bytes;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url, header};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_transport::{
    clock::system_time,
    servers::{self, ExtraRoots},
};

use self::authentication::Authorization;
use crate::{
    ImageError,
    digest::Digest,
    manifest::{MANIFEST_BYTES_MAX, MEDIA_TYPES, Manifest, OCI_INDEX},
    name::DOCKER_HUB,
};

/// The time after which a transfer without progress fails.
const STALL_TIME_MAX: Duration = Duration::from_secs(60);
/// The number of attempts at a request that fails for a transient reason.
const ATTEMPTS_MAX: u32 = 4;
/// The delays between the attempts of one operation.
const RETRY: Backoff<Duration> = Backoff::doubling(Duration::from_millis(250), Duration::from_secs(1));
/// The longest `Retry-After` for which a request waits.
const RETRY_AFTER_SECONDS_MAX: u64 = 120;
/// The maximum number of pages in a list of referrers.
const REFERRER_PAGES_MAX: usize = 16;
/// The number of characters that are shown of a registry's error message.
const MESSAGE_CHARS_MAX: usize = 300;

/// The settings for connections to registries.
#[derive(Clone, Debug, Default)]
pub struct RegistryOptions {
    /// Docker's configuration file, which contains the credentials.
    pub docker_config: Option<PathBuf>,
    /// A PEM file with certificates that are trusted in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// The registries, as `HOST[:PORT]`, that do not use TLS.
    pub plain_http: Vec<String>,
}

impl RegistryOptions {
    /// Returns the path of Docker's configuration file, from `DOCKER_CONFIG` or the home directory.
    #[must_use]
    pub fn default_docker_config() -> Option<PathBuf> {
        let configured = std::env::var_os("DOCKER_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from);
        Some(configured.or_else(|| Some(std::env::home_dir()?.join(".docker")))?.join("config.json"))
    }

    pub(crate) fn client(&self) -> Result<Client, ImageError> {
        windlass_transport::install_crypto_provider();
        let mut builder = servers::http_client().user_agent(concat!("windlass/", env!("CARGO_PKG_VERSION")));
        if let Some(path) = &self.ca_file {
            let pem = std::fs::read_to_string(path).map_err(ImageError::file(path))?;
            if !pem.contains("-----BEGIN CERTIFICATE-----") {
                return Err(ImageError::Client(format!("{} contains no PEM certificate", path.display())));
            }
            let tls = servers::client(&pem, ExtraRoots::System, None);
            let tls = tls.map_err(|error| ImageError::Client(format!("{}: {error}", path.display())))?;
            builder = builder.tls_backend_preconfigured(tls);
        }
        builder.build().map_err(|error| ImageError::Client(error.to_string()))
    }
}

/// A client for one registry.
#[derive(Debug)]
pub(crate) struct Registry {
    client: Client,
    host: String,
    base: Url,
    docker_config: Option<PathBuf>,
    /// The latest authorization for each repository.
    authorizations: BTreeMap<String, Authorization>,
    /// Whether a list of referrers was denied since the caller last cleared this.
    pub(crate) has_denied_referrers: bool,
}

impl Registry {
    pub(crate) fn new(client: Client, host: &str, options: &RegistryOptions) -> Result<Self, ImageError> {
        let scheme = if options.plain_http.iter().any(|plain| plain == host) { "http" } else { "https" };
        let api_host = if host == DOCKER_HUB { "registry-1.docker.io" } else { host };
        let base = Url::parse(&format!("{scheme}://{api_host}/v2/")).map_err(|_| ImageError::Invalid {
            subject: "registry",
            value: host.to_owned(),
            expected: "HOST[:PORT]",
        })?;
        let docker_config = options.docker_config.clone();
        Ok(Self {
            client,
            host: host.to_owned(),
            base,
            docker_config,
            authorizations: BTreeMap::new(),
            has_denied_referrers: false,
        })
    }

    /// Fetches a manifest by tag or digest. In the latter case, checks its content.
    pub(crate) async fn manifest(&mut self, repository: &str, reference: &str) -> Result<Manifest, ImageError> {
        let request = self.request(Method::GET, repository, &format!("manifests/{reference}"));
        let response = self.send(repository, request.header(header::ACCEPT, MEDIA_TYPES.join(", "))).await?;
        let response = self.require_success(repository, response).await?;
        let manifest = Manifest::parse(self.read(response).await?)?;
        if reference.parse::<Digest>().is_ok_and(|digest| digest != manifest.digest) {
            return Err(self.invalid(format!("the content of {reference} does not match its digest")));
        }
        Ok(manifest)
    }

    /// Returns `None` if the registry lacks a manifest, and otherwise its digest if the registry states it. Registries do
    /// not count this request as a pull.
    pub(crate) async fn find_manifest(
        &mut self,
        repository: &str,
        reference: &str,
    ) -> Result<Option<Option<Digest>>, ImageError> {
        let request = self.request(Method::HEAD, repository, &format!("manifests/{reference}"));
        let response = self.send(repository, request.header(header::ACCEPT, MEDIA_TYPES.join(", "))).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let response = self.require_success(repository, response).await?;
        let digest = response.headers().get("docker-content-digest").and_then(|value| value.to_str().ok());
        Ok(Some(digest.and_then(|digest| digest.parse().ok())))
    }

    /// Returns the index of the manifests that refer to this one, or `None` if the registry lacks that API or lists none.
    pub(crate) async fn referrers(
        &mut self,
        repository: &str,
        digest: &Digest,
    ) -> Result<Option<Manifest>, ImageError> {
        let mut request = self.request(Method::GET, repository, &format!("referrers/{digest}"));
        let mut entries = Vec::new();
        for number in 0..REFERRER_PAGES_MAX {
            let response = match self.send(repository, request).await {
                Ok(response) if number == 0 && !response.status().is_success() => {
                    // Some registries that lack the API deny it, so the search continues with the tags.
                    self.has_denied_referrers |=
                        matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
                    return Ok(None);
                }
                Err(ImageError::Status { status: 501, .. }) => return Ok(None),
                response => self.require_success(repository, response?).await?,
            };
            // Credentials are sent with the next request, so it must go to this registry.
            let next = next_page(&response).filter(|url| url.origin() == self.base.origin());
            let page: Value = serde_json::from_slice(&self.read(response).await?).unwrap_or_default();
            entries.extend(page.get("manifests").and_then(Value::as_array).into_iter().flatten().cloned());
            let Some(next) = next else {
                let has_entries = !entries.is_empty();
                let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries});
                return has_entries.then(|| Manifest::parse(index.to_string().into())).transpose();
            };
            request = self.client.get(next);
        }
        Err(self.invalid(format!("its list of referrers has more than {REFERRER_PAGES_MAX} pages")))
    }

    /// Fetches a blob that is at most as large as a manifest.
    pub(crate) async fn small_blob(&mut self, repository: &str, digest: &Digest) -> Result<Bytes, ImageError> {
        let request = self.request(Method::GET, repository, &format!("blobs/{digest}"));
        let response = self.send(repository, request).await?;
        self.read(self.require_success(repository, response).await?).await
    }

    pub(crate) async fn put_manifest(
        &mut self,
        repository: &str,
        reference: &str,
        manifest: &Manifest,
    ) -> Result<(), ImageError> {
        // Registries with immutable tags refuse even a push that changes nothing.
        let path = format!("manifests/{reference}");
        let request = self.request(Method::HEAD, repository, &path).header(header::ACCEPT, MEDIA_TYPES.join(", "));
        let current = self.send(repository, request).await?;
        let digest = current.headers().get("docker-content-digest").and_then(|value| value.to_str().ok());
        if current.status().is_success() && digest == Some(manifest.digest.to_string().as_str()) {
            return Ok(());
        }
        let request = self.request(Method::PUT, repository, &path).header(header::CONTENT_TYPE, manifest.media_type);
        let response = self.send(repository, request.body(manifest.bytes.clone())).await?;
        self.require_success(repository, response).await.map(drop)
    }

    fn request(&self, method: Method, repository: &str, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{repository}/{path}", self.base))
    }

    /// Sends a request whose body is not a stream, and repeats it after transient failures.
    async fn send(&mut self, repository: &str, request: RequestBuilder) -> Result<Response, ImageError> {
        let mut attempts = Attempts::default();
        loop {
            match self.send_authorized(repository, &request).await {
                Ok(response) => return Ok(response),
                Err(error) => attempts.wait_or_fail(error).await?,
            }
        }
    }

    /// Sends a request. After a challenge, authenticates and repeats the request once.
    async fn send_authorized(&mut self, repository: &str, request: &RequestBuilder) -> Result<Response, ImageError> {
        let copy = || request.try_clone().ok_or_else(|| ImageError::Client("a request cannot be repeated".to_owned()));
        let mut response = self.execute(self.authorize(repository, copy()?)).await?;
        // A challenge after a redirect comes from another server, which must not choose where credentials are sent.
        if response.status() == StatusCode::UNAUTHORIZED && response.url().origin() == self.base.origin() {
            self.authenticate(repository, response.headers()).await?;
            response = self.execute(self.authorize(repository, copy()?)).await?;
        }
        if response.status().is_server_error() || response.status() == StatusCode::TOO_MANY_REQUESTS {
            return self.require_success(repository, response).await;
        }
        Ok(response)
    }

    async fn execute(&self, request: RequestBuilder) -> Result<Response, ImageError> {
        let result = timeout(STALL_TIME_MAX, request.send()).await.map_err(|_| self.stalled(STALL_TIME_MAX))?;
        result.map_err(|error| self.connection_error(error))
    }

    async fn next_chunk(&self, response: &mut Response) -> Result<Option<Bytes>, ImageError> {
        let result = timeout(STALL_TIME_MAX, response.chunk()).await.map_err(|_| self.stalled(STALL_TIME_MAX))?;
        result.map_err(|error| self.connection_error(error))
    }

    /// Returns a body that is at most as large as a manifest.
    async fn read(&self, mut response: Response) -> Result<Bytes, ImageError> {
        let mut body = Vec::new();
        while let Some(chunk) = self.next_chunk(&mut response).await? {
            if body.len() + chunk.len() > MANIFEST_BYTES_MAX {
                return Err(self.invalid(format!("it exceeds {MANIFEST_BYTES_MAX} bytes")));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }

    async fn require_success(&self, repository: &str, response: Response) -> Result<Response, ImageError> {
        let (status, registry) = (response.status(), self.host.clone());
        if status.is_success() {
            return Ok(response);
        }
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            return Err(ImageError::Denied { registry, repository: repository.to_owned() });
        }
        let delay =
            response.headers().get(header::RETRY_AFTER).and_then(|it| retry_seconds(it.to_str().ok()?, system_time()));
        if let Some(seconds) = delay.filter(|_| status == StatusCode::TOO_MANY_REQUESTS) {
            return Err(ImageError::Limited { registry, seconds });
        }
        let body = self.read(response).await.unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = body.pointer("/errors/0/message").and_then(Value::as_str).or_else(|| status.canonical_reason());
        let message = message.unwrap_or_default().chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect();
        Err(ImageError::Status { registry, status: status.as_u16(), message })
    }

    fn connection_error(&self, error: reqwest::Error) -> ImageError {
        // The URL of a redirect can contain a signature.
        let error = error.without_url();
        let outermost: &(dyn Error + 'static) = &error;
        let cause = successors(Some(outermost), |&outer| outer.source()).last().unwrap_or(outermost);
        let hint = if servers::is_unknown_issuer(outermost) {
            ". Pass the certificate of its CA with --registry-ca"
        } else if error.is_connect() && self.base.scheme() == "https" {
            ". Check that it is reachable and uses TLS. A self-signed certificate needs --registry-ca"
        } else {
            ""
        };
        ImageError::Connection { registry: self.host.clone(), reason: format!("{cause}{hint}") }
    }

    fn stalled(&self, time: Duration) -> ImageError {
        let reason = format!("no progress for {} seconds", time.as_secs());
        ImageError::Connection { registry: self.host.clone(), reason }
    }

    fn invalid(&self, reason: impl Into<String>) -> ImageError {
        ImageError::Response { registry: self.host.clone(), reason: reason.into() }
    }
}

/// Parses a `Retry-After` value: a number of seconds, or a date such as `Wed, 21 Oct 2026 07:28:00 GMT`.
pub(crate) fn retry_seconds(value: &str, now: Millis) -> Option<u64> {
    let words: Vec<&str> = value.split_whitespace().collect();
    let [_, day, month, year, time, "GMT"] = words.as_slice() else { return value.parse().ok() };
    let month = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(' ').position(|name| name == *month)? + 1;
    Some(Millis::parse_rfc3339(&format!("{year}-{month:02}-{day}T{time}Z"))?.since(now).0.div_ceil(1_000))
}

/// Returns the address of the next page of a list.
fn next_page(response: &Response) -> Option<Url> {
    let links = response.headers().get(header::LINK)?.to_str().ok()?;
    let (address, _) = links.split(',').filter_map(|link| link.split_once('>')).find(|(_, it)| it.contains("next"))?;
    response.url().join(address.trim().strip_prefix('<')?).ok()
}

/// The number of consecutive failures of one operation.
#[derive(Default)]
struct Attempts(u32);

impl Attempts {
    /// Waits until the next attempt is due, or returns the error if it is permanent or no attempt is left.
    async fn wait_or_fail(&mut self, error: ImageError) -> Result<(), ImageError> {
        let requested = match &error {
            ImageError::Limited { seconds, .. } if *seconds <= RETRY_AFTER_SECONDS_MAX => Some(*seconds),
            _ => None,
        };
        if (requested.is_none() && !error.is_transient()) || self.0 + 1 >= ATTEMPTS_MAX {
            return Err(error);
        }
        sleep(RETRY.delay(self.0).max(Duration::from_secs(requested.unwrap_or(0)))).await;
        self.0 += 1;
        Ok(())
    }
}
