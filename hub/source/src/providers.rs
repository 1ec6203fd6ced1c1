//! Sends the HTTP requests of an [`QueryRun`], a generator's query to an SCM provider or plugin. Limits their number,
//! size and duration, and blocks addresses that an ApplicationSet's author must not reach.
//!
//! Redirects are followed only within the same origin, so credentials never reach another server.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::{StreamExt as _, stream::FuturesUnordered};
use reqwest::{
    Url,
    header::{self, HeaderValue},
    redirect::Policy,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout_at},
};
use windlass_generate::provider::{
    Authorization, Call, Connection, HEADERS, Method, Objects as Lookup, ProviderError, ProviderResponse, QueryRun,
    Reads, Request, Response,
};
use windlass_outgoing::{Addresses, describe, github_app};
use windlass_transport::{
    clock::system_time,
    servers::{self, ExtraRoots},
};

/// The maximum number of concurrent requests for one provider query. SCM providers ask clients to keep this low.
const CALLS_PER_INQUIRY: usize = 4;
/// The maximum number of concurrent requests for all provider queries. With the body size limit, this bounds memory
/// use.
const CALLS: usize = 32;
/// The maximum size of a response body. It fits 100 pull requests with the longest descriptions that GitHub allows.
const BODY_BYTES_MAX: usize = 16 << 20;
/// The timeout of one provider query, including all its requests.
const INQUIRY_TIME_MAX: Duration = Duration::from_secs(900);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// The number of attempts for a GET request that fails with a network error or a 5xx status. The delay triples after
/// each attempt.
const ATTEMPTS: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(500);
const REDIRECTS_MAX: usize = 5;
/// The maximum number of cached HTTP clients, one for each combination of TLS settings.
const CLIENTS_MAX: usize = 64;

/// The HTTP client that ApplicationSet generators use to query SCM providers and plugins.
#[derive(Debug)]
pub struct Client {
    allowed: Vec<String>,
    addresses: Addresses,
    calls: Semaphore,
    /// The cached clients, keyed by the `insecure` flag and the additional CA certificates.
    clients: Mutex<BTreeMap<(bool, Option<String>), reqwest::Client>>,
}

impl Client {
    pub fn new(allowed: Vec<String>, addresses: Addresses) -> Self {
        Self { allowed, addresses, calls: Semaphore::new(CALLS), clients: Mutex::default() }
    }

    /// Sends all requests of a provider query and returns its result.
    pub async fn inquire(&self, mut inquiry: QueryRun) -> Result<ProviderResponse, ProviderError> {
        let connection = inquiry.connection().clone();
        self.check(&connection.api)?;
        let client = self.client(&connection)?;
        let response_time = Duration::from_secs(connection.timeout_seconds);
        let end = Instant::now() + INQUIRY_TIME_MAX;
        let mut open = FuturesUnordered::new();
        loop {
            while open.len() < CALLS_PER_INQUIRY
                && let Some(call) = inquiry.next_call()
            {
                let client = client.clone();
                open.push(async move { (call.id, self.send(&client, &call, response_time).await) });
            }
            match timeout_at(end, open.next()).await {
                Ok(Some((id, response))) => inquiry.handle(id, &response?)?,
                Ok(None) => return inquiry.finish(),
                Err(_) => {
                    let reason = format!("the query timed out after {} s", INQUIRY_TIME_MAX.as_secs());
                    return Err(ProviderError::Unreachable { call: connection.api, reason });
                }
            }
        }
    }

    fn check(&self, api: &str) -> Result<(), ProviderError> {
        if api.is_empty() || self.allowed.is_empty() || self.allowed.iter().any(|allowed| allowed == api) {
            return Ok(());
        }
        let allowed = self.allowed.join(", ");
        let message = format!("scm provider {api:?} not allowed, must use one of the following: {allowed}");
        Err(ProviderError::Field { field: "api".to_owned(), message })
    }

    fn client(&self, connection: &Connection) -> Result<reqwest::Client, ProviderError> {
        let key = (connection.insecure, connection.roots.clone());
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }
        let error = |field: &str, message| ProviderError::Field { field: field.to_owned(), message };
        let mut builder = servers::http_client();
        if let Some(roots) = connection.roots.as_ref().filter(|_| !connection.insecure) {
            let tls =
                servers::client(roots, ExtraRoots::System, None).map_err(|wrong| error("caRef", wrong.to_string()))?;
            builder = builder.tls_backend_preconfigured(tls);
        }
        let client = builder
            .user_agent("windlass-hub")
            .connect_timeout(CONNECT_TIME_MAX)
            .pool_max_idle_per_host(CALLS_PER_INQUIRY)
            .redirect(Policy::none())
            .dns_resolver(Arc::new(self.addresses.clone()))
            .tls_danger_accept_invalid_certs(connection.insecure)
            .build()
            .map_err(|wrong| error("HTTP client", describe(&wrong)))?;
        if clients.len() == CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(key, client.clone());
        Ok(client)
    }

    /// Sends a request. A GET request is retried after a network error or a 5xx status, but not after a timeout.
    async fn send(&self, client: &reqwest::Client, call: &Call, limit: Duration) -> Result<Response, ProviderError> {
        let url = Url::parse(&call.url).map_err(|error| unreachable(call, error.to_string()))?;
        self.addresses.check_host(&url).map_err(|reason| unreachable(call, reason))?;
        let _place = self.calls.acquire().await;
        let (mut attempt, mut pause) = (1, ATTEMPT_PAUSE);
        loop {
            let end = Instant::now() + limit;
            let response = timeout_at(end, exchange(client, call, url.clone())).await;
            let passes = match &response {
                Ok(Ok(response)) => response.status >= 500,
                Ok(Err(_)) => true,
                Err(_) => false,
            };
            if !passes || call.method == Method::Post || attempt == ATTEMPTS {
                let too_slow = || unreachable(call, format!("no response within {} s", limit.as_secs()));
                return response.unwrap_or_else(|_| Err(too_slow()));
            }
            sleep(pause).await;
            (attempt, pause) = (attempt + 1, pause * 3);
        }
    }
}

fn unreachable(call: &Call, reason: impl Into<String>) -> ProviderError {
    ProviderError::Unreachable { call: call.name(), reason: reason.into() }
}

/// Sends one request, following redirects of a GET request within the same origin.
async fn exchange(client: &reqwest::Client, call: &Call, mut url: Url) -> Result<Response, ProviderError> {
    for _ in 0..=REDIRECTS_MAX {
        let mut request = match call.method {
            Method::Get => client.get(url.clone()),
            Method::Post => client.post(url.clone()),
        };
        request = request.header(header::ACCEPT, "application/json");
        if let Some(authorization) = &call.authorization {
            let (name, value) = match authorization {
                Authorization::Header(name, value) => (*name, value.clone()),
                Authorization::Basic { username, password } => {
                    ("authorization", format!("Basic {}", STANDARD.encode(format!("{username}:{password}"))))
                }
                Authorization::App(app) => (
                    "authorization",
                    github_app::bearer(&app.id, &app.private_key, system_time())
                        .map_err(|error| unreachable(call, format!("githubAppPrivateKey {error}")))?,
                ),
            };
            let value = HeaderValue::from_str(&value);
            let mut value = value.map_err(|_| {
                unreachable(call, "the token contains characters that are not allowed in an HTTP header")
            })?;
            value.set_sensitive(true);
            request = request.header(name, value);
        }
        if let Some(body) = &call.body {
            request = request.header(header::CONTENT_TYPE, "application/json").body(body.clone());
        }
        let response = request.send().await.map_err(|error| unreachable(call, describe(&error)))?;
        match redirect(&url, &response).filter(|_| call.method == Method::Get) {
            Some(next) => url = next,
            None => return read(call, response).await,
        }
    }
    Err(unreachable(call, format!("more than {REDIRECTS_MAX} redirects")))
}

/// Returns the target of a redirect if it has the same origin as `from`.
fn redirect(from: &Url, response: &reqwest::Response) -> Option<Url> {
    let location = response.headers().get(header::LOCATION).filter(|_| response.status().is_redirection())?;
    from.join(location.to_str().ok()?).ok().filter(|to| to.origin() == from.origin())
}

async fn read(call: &Call, mut response: reqwest::Response) -> Result<Response, ProviderError> {
    let header = |name: &&str| Some(((*name).to_owned(), response.headers().get(*name)?.to_str().ok()?.to_owned()));
    let (status, headers) = (response.status(), HEADERS.iter().filter_map(header).collect());
    let mut body = Vec::new();
    if call.reads == Reads::Everything || !status.is_success() {
        while let Some(chunk) = response.chunk().await.map_err(|error| unreachable(call, describe(&error)))? {
            if body.len() + chunk.len() > BODY_BYTES_MAX {
                return Err(unreachable(call, format!("the response is larger than {BODY_BYTES_MAX} bytes")));
            }
            body.extend_from_slice(&chunk);
        }
    }
    Ok(Response { status: status.as_u16(), headers, body })
}

/// Runs one provider query with default settings and no hub. Used for local previews.
///
/// # Errors
/// Fails if the generator's settings are invalid or a request to the provider fails.
pub async fn query_once(request: &Request, objects: &(dyn Lookup + Sync)) -> Result<ProviderResponse, ProviderError> {
    Client::new(Vec::new(), Addresses::default()).inquire(QueryRun::new(request, objects)?).await
}
