//! A test client for the hub API. Each request returns one [`ApiResponse`]; the client never retries or hides a failure.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::Value;

/// The timeout of one request. It is longer than a leader election but shorter than the hub's own timeout, so that a
/// paused hub does not block a client for long.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The response header with which a hub marks a read as possibly stale.
const READ_HEADER: &str = "windlass-read";

/// The addresses and credentials of all hubs in a hub cluster. It is cheap to clone and contains no connections.
#[derive(Clone, Debug)]
pub struct HubAccess {
    inner: Arc<AccessInner>,
}

struct AccessInner {
    roots: Vec<Certificate>,
    token: String,
    hubs: Vec<String>,
}

impl std::fmt::Debug for AccessInner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Keep the token out of logs.
        f.debug_struct("Inner").field("hubs", &self.hubs).finish_non_exhaustive()
    }
}

/// An HTTP client for all hubs in a hub cluster.
#[derive(Clone, Debug)]
pub struct Api {
    access: HubAccess,
    client: Client,
}

/// The result of one API request.
#[derive(Clone, Debug)]
pub enum ApiResponse {
    /// The request succeeded.
    Ok {
        body: Value,
        /// `follower` or `stale`, if the hub marked the read as possibly stale.
        label: Option<String>,
    },
    /// The hub rejected the request and changed nothing.
    Refused {
        code: u16,
        /// The `reason` of the Kubernetes `Status` in the response.
        reason: String,
        message: String,
        /// The staleness label, as in [`Self::Ok`]. A "not found" response can be stale too.
        label: Option<String>,
    },
    /// The request certainly had no effect: the connection failed, or the hub returned 429.
    NotDone(String),
    /// The request may or may not have taken effect: there was no response, or a server error.
    Unknown(String),
}

impl HubAccess {
    /// Reads the credentials from the admin kubeconfig. `hubs` lists the `host:port` address of every hub.
    ///
    /// # Errors
    /// Fails if the kubeconfig is invalid or lacks the CA certificate or the token.
    pub fn new(kubeconfig: &str, hubs: Vec<String>) -> Result<Self> {
        windlass_transport::install_crypto_provider();
        let config = windlass_formats::yaml::value(kubeconfig).context("the kubeconfig is not YAML")?;
        let text = |pointer: &str| {
            config.pointer(pointer).and_then(Value::as_str).context("the field is missing from the kubeconfig")
        };
        let authority = text("/clusters/0/cluster/certificate-authority-data")
            .context("failed to read certificate-authority-data")?;
        let roots =
            STANDARD.decode(authority).context("certificate-authority-data in the kubeconfig is not valid base64")?;
        let roots = Certificate::from_pem_bundle(&roots)
            .context("certificate-authority-data in the kubeconfig is not a PEM certificate")?;
        let token = text("/users/0/user/token").context("failed to read the user's token")?.to_owned();
        Ok(Self { inner: Arc::new(AccessInner { roots, token, hubs }) })
    }

    /// Returns the number of hubs.
    #[must_use]
    pub fn hubs(&self) -> usize {
        self.inner.hubs.len()
    }

    /// Creates a client with its own connection pool.
    ///
    /// # Errors
    /// Fails if TLS cannot be set up.
    pub fn connect(&self) -> Result<Api> {
        self.connect_with_timeout(REQUEST_TIMEOUT)
    }

    /// Creates a client whose requests may take up to `timeout`.
    ///
    /// # Errors
    /// Fails if TLS cannot be set up.
    pub fn connect_with_timeout(&self, timeout: Duration) -> Result<Api> {
        let client = Client::builder()
            .tls_certs_only(self.inner.roots.clone())
            .connect_timeout(REQUEST_TIMEOUT)
            .timeout(timeout)
            .build()
            .context("failed to create the HTTP client")?;
        Ok(Api { access: self.clone(), client })
    }
}

impl Api {
    /// Returns the number of hubs.
    #[must_use]
    pub fn hubs(&self) -> usize {
        self.access.hubs()
    }

    /// Sends one request to the hub with the zero-based index `hub`.
    pub async fn send(&self, hub: usize, method: Method, path: &str, body: Option<&Value>) -> ApiResponse {
        let Some(address) = self.access.inner.hubs.get(hub) else {
            return ApiResponse::NotDone(format!("there is no hub {hub}"));
        };
        let mut request = self.client.request(method, format!("https://{address}{path}"));
        request = request.bearer_auth(&self.access.inner.token);
        if let Some(body) = body {
            request = request.header("Content-Type", "application/json").body(body.to_string());
        }
        let response = match request.send().await {
            Ok(response) => response,
            Err(error) if error.is_connect() => return ApiResponse::NotDone(describe(&error)),
            Err(error) => return ApiResponse::Unknown(describe(&error)),
        };
        let code = response.status();
        let label = response.headers().get(READ_HEADER).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let body: Value = match response.bytes().await {
            // Endpoints such as `/readyz` return plain text, not JSON.
            Ok(bytes) => serde_json::from_slice(&bytes)
                .unwrap_or_else(|_| Value::String(String::from_utf8_lossy(&bytes).into_owned())),
            // For an error response the status code is enough, even if the body is truncated.
            Err(error) if code.is_success() => return ApiResponse::Unknown(describe(&error)),
            Err(_) => Value::Null,
        };
        classify(code, body, label)
    }

    /// Sends a webhook as a Git provider would, authenticated only by `headers`.
    ///
    /// # Errors
    /// Fails if the hub is unreachable or rejects the webhook.
    pub async fn deliver(&self, hub: usize, headers: &[(&'static str, &str)], body: &Value) -> Result<()> {
        let address = self.access.inner.hubs.get(hub).with_context(|| format!("there is no hub {hub}"))?;
        let mut request = self.client.post(format!("https://{address}/api/webhook")).body(body.to_string());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.send().await?.error_for_status()?;
        Ok(())
    }

    /// Sends a `GET` request and returns the response body.
    ///
    /// # Errors
    /// Fails unless the hub responds with success.
    pub async fn get(&self, hub: usize, path: &str) -> Result<Value> {
        self.send(hub, Method::GET, path, None).await.ok().with_context(|| format!("GET {path} at hub {}", hub + 1))
    }

    /// Downloads a large response, such as a long list, with the timeout `within` instead of the default.
    ///
    /// # Errors
    /// Fails if the request fails or times out.
    pub async fn download(&self, hub: usize, path: &str, within: Duration) -> Result<Vec<u8>> {
        Ok(self.stream(hub, path, within).await?.bytes().await?.into())
    }

    /// Starts a request whose response the caller reads in pieces, such as a watch. It ends after `within`.
    ///
    /// # Errors
    /// Fails unless the hub responds with success.
    pub async fn stream(&self, hub: usize, path: &str, within: Duration) -> Result<reqwest::Response> {
        self.stream_as(hub, path, "*/*", within).await
    }

    /// Like [`Self::stream`], with an `Accept` header.
    pub async fn stream_as(&self, hub: usize, path: &str, accept: &str, within: Duration) -> Result<reqwest::Response> {
        let address = self.access.inner.hubs.get(hub).with_context(|| format!("there is no hub {hub}"))?;
        let request = self.client.get(format!("https://{address}{path}")).header("Accept", accept).timeout(within);
        Ok(request.bearer_auth(&self.access.inner.token).send().await?.error_for_status()?)
    }

    /// Returns the metrics that a hub serves on a port of the loopback interface.
    pub async fn metrics(&self, port: u16, within: Duration) -> Result<String> {
        let request = self.client.get(format!("http://127.0.0.1:{port}/metrics")).timeout(within);
        Ok(request.send().await?.error_for_status()?.text().await?)
    }

    /// Returns the status of the hub cluster as reported by one hub.
    pub async fn status(&self, hub: usize) -> Result<Value> {
        let answer = self.get(hub, "/hub/status").await?;
        Ok(answer.get("status").cloned().unwrap_or_default())
    }

    /// Succeeds if the hub is serving requests and knows the leader.
    pub async fn ready(&self, hub: usize) -> Result<()> {
        self.get(hub, "/readyz").await.map(drop)
    }
}

impl ApiResponse {
    /// Returns the body of a successful response, or an error that describes the failure.
    pub fn ok(self) -> Result<Value> {
        match self {
            Self::Ok { body, .. } => Ok(body),
            Self::Refused { code, reason, message, .. } => {
                bail!("the hub rejected the request: {code} {reason}: {message}")
            }
            Self::NotDone(cause) => bail!("the request was not processed: {cause}"),
            Self::Unknown(cause) => bail!("the outcome of the request is unknown: {cause}"),
        }
    }
}

fn classify(code: StatusCode, body: Value, label: Option<String>) -> ApiResponse {
    let text = |field: &str| body.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
    let (reason, message) = (text("reason"), text("message"));
    if code.is_success() {
        return ApiResponse::Ok { body, label };
    }
    let said = format!("{code} {reason}: {message}");
    match code {
        // Rate limiting rejects the request before anything is proposed to Raft.
        StatusCode::TOO_MANY_REQUESTS => ApiResponse::NotDone(said),
        // A hub also returns 503 if it shuts down while the command is in progress.
        _ if code.is_server_error() => ApiResponse::Unknown(said),
        _ => ApiResponse::Refused { code: code.as_u16(), reason, message, label },
    }
}

/// Formats an error and its causes, outermost first.
fn describe(error: &reqwest::Error) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(error) = source {
        text.push_str(": ");
        text.push_str(&error.to_string());
        source = error.source();
    }
    text
}
