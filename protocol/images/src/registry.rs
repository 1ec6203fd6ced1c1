//! Reads and writes the manifests and blobs of images in a registry.
//!
//! A request times out only if it makes no progress.

mod blobs;

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use serde_json::{Value, json};
use windlass_outgoing::{
    Attempts, Cause, Client, Connection, Failure, FailureKind, Method, Purpose, Redirects, Request, Response,
    StatusCode, TimeLimit, Trust, Url,
    registry::{self, FindLogin, MANIFEST_BYTES_MAX},
};

use crate::{
    ImageError, credentials,
    digest::Digest,
    manifest::{Manifest, OCI_INDEX},
};

/// The time after which a transfer without progress fails.
const STALL_TIME_MAX: Duration = Duration::from_secs(60);
/// The attempts at a request that fails for a transient reason, and the longest `Retry-After` for which it waits.
const ATTEMPTS: Attempts = Attempts::new(4, Duration::from_secs(120));
/// The maximum number of pages in a list of referrers.
const REFERRER_PAGES_MAX: usize = 16;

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
        let client = Client::new(Purpose::Operator);
        let Some(path) = &self.ca_file else { return Ok(client) };
        let pem = std::fs::read_to_string(path).map_err(ImageError::file(path))?;
        if !pem.contains("-----BEGIN CERTIFICATE-----") {
            return Err(ImageError::Client(format!("{} contains no PEM certificate", path.display())));
        }
        let connection = Connection::trusting(Trust::Also(pem.into()));
        let checked = client.check_settings(connection.clone());
        checked.map_err(|failure| ImageError::Client(format!("{}: {failure}", path.display())))?;
        Ok(client.with_connection(connection))
    }
}

/// A client for the images of one registry.
#[derive(Debug)]
pub(crate) struct Registry {
    client: Client,
    api: registry::Registry,
    host: String,
    has_tls: bool,
    /// Whether a list of referrers was denied since the caller last cleared this.
    pub(crate) has_denied_referrers: bool,
}

impl Registry {
    pub(crate) fn new(client: Client, host: &str, options: &RegistryOptions) -> Result<Self, ImageError> {
        let has_tls = !options.plain_http.iter().any(|plain| plain == host);
        let server = Url::parse(&format!("{}://{host}", if has_tls { "https" } else { "http" }));
        let invalid = |_| ImageError::Invalid { subject: "registry", value: host.to_owned(), expected: "HOST[:PORT]" };
        let (path, name) = (options.docker_config.clone(), host.to_owned());
        let find_login: FindLogin = Box::new(move || {
            let (path, name) = (path.clone(), name.clone());
            Box::pin(async move {
                let Some(path) = path else { return Ok(None) };
                credentials::find(&path, &name).await.map_err(|error| match error {
                    ImageError::Credentials { reason, .. } => Failure::new(Cause::Settings, reason),
                    other => Failure::new(Cause::Settings, other.to_string()),
                })
            })
        });
        let time = TimeLimit::Progress { window: STALL_TIME_MAX, bytes_min: 1 };
        let api = registry::Registry::new(client.clone(), &server.map_err(invalid)?, find_login, time);
        Ok(Self {
            client,
            api: api.with_attempts(ATTEMPTS),
            host: host.to_owned(),
            has_tls,
            has_denied_referrers: false,
        })
    }

    /// Fetches a manifest by tag or digest. In the latter case, checks its content.
    pub(crate) async fn manifest(&mut self, repository: &str, reference: &str) -> Result<Manifest, ImageError> {
        let response = self.fetch(repository, self.api.manifest_request(Method::GET, repository, reference)).await?;
        let manifest = Manifest::parse(self.read(repository, response).await?)?;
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
        let request = self.api.manifest_request(Method::HEAD, repository, reference);
        let found = self.api.find(repository, request).await.map_err(|failure| self.error(repository, failure))?;
        Ok(found.map(|response| response.header("docker-content-digest")?.parse().ok()))
    }

    /// Returns the index of the manifests that refer to this one, or `None` if the registry lacks that API or lists none.
    pub(crate) async fn referrers(
        &mut self,
        repository: &str,
        digest: &Digest,
    ) -> Result<Option<Manifest>, ImageError> {
        let mut request = self.api.request(Method::GET, repository, &format!("referrers/{digest}"));
        let mut entries = Vec::new();
        for number in 0..REFERRER_PAGES_MAX {
            let sent = self.api.send(repository, request).await;
            let response = match sent.map_err(|failure| self.error(repository, failure))?.success() {
                Err(failure) if number == 0 => {
                    // Some registries that lack the API deny it, so the search continues with the tags.
                    self.has_denied_referrers |= failure.kind == FailureKind::Refused;
                    return Ok(None);
                }
                response => response.map_err(|failure| self.error(repository, failure))?,
            };
            let next = response.next_page().map_err(|failure| self.error(repository, failure))?;
            let page: Value = serde_json::from_slice(&self.read(repository, response).await?).unwrap_or_default();
            entries.extend(page.get("manifests").and_then(Value::as_array).into_iter().flatten().cloned());
            let Some(next) = next else {
                let has_entries = !entries.is_empty();
                let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries});
                return has_entries.then(|| Manifest::parse(index.to_string().into())).transpose();
            };
            request = Request::get(next);
        }
        Err(self.invalid(format!("its list of referrers has more than {REFERRER_PAGES_MAX} pages")))
    }

    /// Fetches a blob that is at most as large as a manifest.
    pub(crate) async fn small_blob(&mut self, repository: &str, digest: &Digest) -> Result<Bytes, ImageError> {
        let response = self.fetch(repository, self.blob_request(Method::GET, repository, digest)).await?;
        let content = self.read(repository, response).await?;
        if Digest::of(&content) != *digest {
            return Err(self.invalid(format!("the content of {digest} does not match its digest")));
        }
        Ok(content)
    }

    pub(crate) async fn put_manifest(
        &mut self,
        repository: &str,
        reference: &str,
        manifest: &Manifest,
    ) -> Result<(), ImageError> {
        // Registries with immutable tags refuse even a push that changes nothing.
        let request = self.api.manifest_request(Method::HEAD, repository, reference);
        let current = self.api.send(repository, request).await.map_err(|failure| self.error(repository, failure))?;
        let digest = manifest.digest.to_string();
        if current.status().is_success() && current.header("docker-content-digest") == Some(digest.as_str()) {
            return Ok(());
        }
        let request = self.api.request(Method::PUT, repository, &format!("manifests/{reference}"));
        let request = request.header("content-type", manifest.media_type).body(manifest.bytes.clone());
        self.fetch(repository, request).await.map(drop)
    }

    /// Returns the request for a blob. A registry's storage may use plain HTTP, because blobs are checked.
    fn blob_request(&self, method: Method, repository: &str, digest: &Digest) -> Request {
        self.api.request(method, repository, &format!("blobs/{digest}")).redirects(Redirects::Unprotected)
    }

    async fn fetch(&mut self, repository: &str, request: Request) -> Result<Response, ImageError> {
        Box::pin(self.api.fetch(repository, request)).await.map_err(|failure| self.error(repository, failure))
    }

    /// Returns a body that is at most as large as a manifest.
    async fn read(&self, repository: &str, response: Response) -> Result<Bytes, ImageError> {
        let reply = response.read(MANIFEST_BYTES_MAX).await;
        reply.map(|reply| reply.body.into()).map_err(|failure| self.error(repository, failure))
    }

    fn error(&self, repository: &str, failure: Failure) -> ImageError {
        let (registry, Failure { kind, cause, status, retry_after, reason, detail }) = (self.host.clone(), failure);
        let hint = match (cause, status, retry_after) {
            _ if kind == FailureKind::Refused => {
                let reason = if detail.is_empty() { reason } else { detail };
                return ImageError::Denied { registry, repository: repository.to_owned(), reason };
            }
            (_, Some(StatusCode::TOO_MANY_REQUESTS), Some(pause)) => {
                return ImageError::Limited { registry, seconds: pause.as_secs() };
            }
            (Cause::Status, Some(status), _) => {
                let message =
                    if detail.is_empty() { status.canonical_reason().unwrap_or_default().to_owned() } else { detail };
                return ImageError::Status { registry, status: status.as_u16(), message };
            }
            (Cause::Settings, ..) => return ImageError::Credentials { registry, reason },
            _ if kind == FailureKind::Invalid => return ImageError::Response { registry, reason },
            (Cause::UnknownIssuer(_), ..) => ". Pass the certificate of its CA with --registry-ca",
            (Cause::Connection, ..) if self.has_tls => {
                ". Check that it is reachable. A self-signed certificate needs --registry-ca. Without TLS, pass --plain-http HOST \
                 to an export, or --registry http://HOST at a site"
            }
            _ => "",
        };
        ImageError::Connection { registry, reason: reason + hint }
    }

    fn invalid(&self, reason: impl Into<String>) -> ImageError {
        ImageError::Response { registry: self.host.clone(), reason: reason.into() }
    }
}
