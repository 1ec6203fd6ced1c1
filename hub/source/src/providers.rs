//! Sends the HTTP requests of an [`QueryRun`], a generator's query to an SCM provider or plugin. Limits their number,
//! size and duration, and blocks addresses that an ApplicationSet's author must not reach.
//!
//! Redirects are followed only within the same origin, so credentials never reach another server.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};
use windlass_formats::time::Millis;
use windlass_generate::provider::{
    AppInstallation, Authorization, Call, Connection, HEADERS, Method, Objects as Lookup, ProviderError,
    ProviderResponse, QueryRun, Reads, Request, Reset, Response,
};
use windlass_outgoing::{
    self as outgoing, Addresses, Attempts, Cause, Failure, FailureKind, PrivateHosts, Purpose, Redirects, TimeLimit,
    Trust, Url, basic,
    github::{Installation, InstallationId, Tokens},
};

/// The maximum number of concurrent requests for one provider query. SCM providers ask clients to keep this low.
const CALLS_PER_INQUIRY: usize = 4;
/// The maximum number of concurrent requests for all provider queries. With the body size limit, this bounds memory
/// use.
const CALLS: usize = 32;
/// The maximum size of a response body. It fits 100 pull requests with the longest descriptions that GitHub allows.
const BODY_BYTES_MAX: u64 = 16 << 20;
/// The timeout of one provider query, including all its requests.
const INQUIRY_TIME_MAX: Duration = Duration::from_secs(900);
/// The attempts at a GET request while the server is unavailable.
const ATTEMPTS: Attempts = Attempts::new(3, Duration::ZERO);

/// The HTTP client that ApplicationSet generators use to query SCM providers and plugins.
#[derive(Debug)]
pub struct Client {
    allowed: Vec<String>,
    http: outgoing::Client,
    calls: Semaphore,
}

impl Client {
    pub fn new(allowed: Vec<String>, addresses: Addresses) -> Self {
        Self { allowed, http: outgoing::Client::new(Purpose::Tenant(addresses)), calls: Semaphore::new(CALLS) }
    }

    /// Sends all requests of a provider query and returns its result. `private_hosts` limits the query of a tenant.
    pub async fn inquire(
        &self,
        mut inquiry: QueryRun,
        private_hosts: Option<PrivateHosts>,
    ) -> Result<ProviderResponse, ProviderError> {
        let connection = inquiry.connection().clone();
        self.check(&connection.api)?;
        let client = self.client(&connection, private_hosts)?;
        let token = match inquiry.installation() {
            Some(installation) => Some(Box::pin(installation_token(&client, installation)).await?),
            None => None,
        };
        // An app gets a new token for each query, but its rate limit belongs to the installation.
        let app_account = inquiry.installation().map(|AppInstallation { app, id, owner, .. }| {
            format!("{}\n{}\n{}", app.id, app.private_key, id.as_ref().unwrap_or(owner))
        });
        let response_time = Duration::from_secs(connection.timeout_seconds);
        let end = Instant::now() + INQUIRY_TIME_MAX;
        let mut open = FuturesUnordered::new();
        loop {
            while open.len() < CALLS_PER_INQUIRY
                && let Some(mut call) = inquiry.next_call()
            {
                call.authorization = token.clone().or(call.authorization);
                let client = client.for_account(app_account.clone().unwrap_or_else(|| account(&call)));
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

    fn client(
        &self,
        connection: &Connection,
        private_hosts: Option<PrivateHosts>,
    ) -> Result<outgoing::Client, ProviderError> {
        let settings = outgoing::Connection::trusting(match &connection.roots {
            _ if connection.insecure => Trust::Unverified,
            Some(roots) => Trust::Also(roots.as_str().into()),
            None => Trust::System,
        });
        let invalid = |failure: Failure| ProviderError::Field { field: "caRef".to_owned(), message: failure.reason };
        self.http.check_settings(settings.clone()).map_err(invalid)?;
        let listed: Vec<Url> = self.allowed.iter().filter_map(|api| Url::parse(api).ok()).collect();
        // Without `api`, the host is a public service or an administrator's plugin.
        let is_fixed = connection.api.is_empty() && !connection.insecure;
        Ok(self.http.with_connections(move |url| {
            let is_host_trusted = is_fixed || listed.iter().any(|api| api.host_str() == url.host_str());
            let private_hosts = private_hosts.clone().filter(|_| !is_host_trusted);
            outgoing::Connection { is_host_trusted, private_hosts, ..settings.clone() }
        }))
    }

    /// Sends a request. A GET request is retried after a network error or a 5xx status, but not after a timeout.
    async fn send(&self, client: &outgoing::Client, call: &Call, limit: Duration) -> Result<Response, ProviderError> {
        let _place = self.calls.acquire().await;
        let mut attempts = ATTEMPTS;
        loop {
            let (result, failure) = match Box::pin(exchange(client, call, limit)).await {
                Ok((response, failure)) => (Ok(response), failure),
                Err(failure) => {
                    (Err(ProviderError::Unreachable { call: call.name(), reason: failure.to_string() }), Some(failure))
                }
            };
            if let Some(Failure { kind: FailureKind::Throttled, retry_after: Some(pause), .. }) = &failure {
                return Err(ProviderError::RateLimited { call: call.name(), reset: reset_after(*pause) });
            }
            let is_repeatable = |failure: &Failure| {
                call.method == Method::Get
                    && failure.kind == FailureKind::Unavailable
                    && failure.cause != Cause::Timeout
            };
            let Some(failure) = failure.filter(is_repeatable) else { return result };
            if !attempts.wait_after(&failure).await {
                return result;
            }
        }
    }
}

/// Returns the credentials that the rate limit of a request belongs to.
fn account(call: &Call) -> String {
    match &call.authorization {
        Some(Authorization::Header(_, value)) => value.clone(),
        Some(Authorization::Basic { username, password }) => basic(username, password),
        None => String::new(),
    }
}

fn reset_after(pause: Duration) -> Reset {
    Reset::After(Millis::from_secs(pause.as_secs()))
}

/// Requests the token of a GitHub App for one query.
async fn installation_token(
    client: &outgoing::Client,
    given: &AppInstallation,
) -> Result<Authorization, ProviderError> {
    let AppInstallation { app, api, id, owner } = given;
    let id = id.as_deref().map_or(InstallationId::OfOwner(owner), InstallationId::Known);
    let installation =
        Installation { api, app_id: &app.id, private_key: &app.private_key, key_setting: "githubAppPrivateKey", id };
    match Tokens::default().get(client, &installation).await {
        Ok(token) => Ok(Authorization::Header("authorization", format!("Bearer {token}"))),
        Err(Failure { kind: FailureKind::Throttled, retry_after, .. }) => {
            let reset = retry_after.map_or(Reset::Unknown, reset_after);
            Err(ProviderError::RateLimited { call: api.clone(), reset })
        }
        Err(failure) => {
            let reason = failure.with_advice("githubAppID and githubAppPrivateKey, and that the app is installed");
            Err(ProviderError::Unreachable { call: api.clone(), reason })
        }
    }
}

/// Sends one request. Returns the response, and the failure that its status reports.
async fn exchange(
    client: &outgoing::Client,
    call: &Call,
    limit: Duration,
) -> Result<(Response, Option<Failure>), Failure> {
    let method = if call.method == Method::Get { outgoing::Method::GET } else { outgoing::Method::POST };
    let mut request = outgoing::Request::parse(method, &call.url)?.header("accept", "application/json");
    request = match &call.authorization {
        Some(Authorization::Header(name, value)) => request.secret(name, value),
        Some(Authorization::Basic { username, password }) => request.secret("authorization", basic(username, password)),
        None => request,
    };
    if let Some(body) = &call.body {
        request = request.header("content-type", "application/json").body(body.clone());
    }
    let response = client.send(request.redirects(Redirects::SameOrigin).time(TimeLimit::Total(limit))).await?;
    let (status, failure) = (response.status().as_u16(), response.failure().cloned());
    let header = |name: &&str| Some(((*name).to_owned(), response.header(name)?.to_owned()));
    let headers = HEADERS.iter().filter_map(header).collect();
    let next_link = response.next_link();
    let is_read = call.reads == Reads::Everything || failure.is_some();
    let body = if is_read { response.read(BODY_BYTES_MAX).await?.body } else { Vec::new() };
    let message = failure.as_ref().map(|failure| failure.detail.clone()).unwrap_or_default();
    Ok((Response { status, headers, next_link, body, message }, failure))
}

/// Runs one provider query with default settings and no hub. Used for local previews.
///
/// # Errors
/// Fails if the generator's settings are invalid or a request to the provider fails.
pub async fn query_once(request: &Request, objects: &(dyn Lookup + Sync)) -> Result<ProviderResponse, ProviderError> {
    Client::new(Vec::new(), Addresses::default()).inquire(QueryRun::new(request, objects)?, None).await
}
