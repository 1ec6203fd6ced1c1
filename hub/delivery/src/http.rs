//! The HTTP client for notification services. Errors never contain a URL, because its path or query can be a secret.

use std::{
    collections::BTreeMap,
    error::Error,
    io,
    iter::successors,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use reqwest::{
    Client, Method, StatusCode, Url,
    header::{self, HeaderMap, HeaderName, HeaderValue},
    redirect::Policy,
};
use tokio::time::timeout;
use windlass_notify::services::{Failure, HttpOptions, Request, Response};
use windlass_outgoing::{Addresses, describe};
use windlass_transport::servers::{self, ExtraRoots};

use crate::{CONNECT_TIME_MAX, Certificates, trust_advice};

/// The time limit of one request, including its redirects and its response.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(20);
const REDIRECTS_MAX: usize = 5;
/// The number of bytes after which a response is no longer read. A page of GitHub's longest comments fits.
pub(crate) const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The maximum number of cached clients. Each has its own TLS settings and connection pool.
const CLIENTS_MAX: usize = 64;

/// How a client verifies the certificate of a server.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Trust {
    System,
    /// The system's CAs and these PEM certificates.
    Also(String),
    Unverified,
}

/// A cache of HTTP clients, which are created on first use.
pub(crate) struct Clients {
    addresses: Addresses,
    clients: Mutex<BTreeMap<Trust, Client>>,
}

/// One request in a chain of redirects.
struct Hop {
    method: Method,
    url: Url,
    headers: HeaderMap,
    body: String,
}

impl Clients {
    pub(crate) fn new(addresses: Addresses) -> Self {
        Self { addresses, clients: Mutex::default() }
    }

    pub(crate) async fn send(
        &self,
        request: Request,
        options: HttpOptions,
        certificates: &Certificates,
    ) -> Result<Response, Failure> {
        let limit = request.timeout.unwrap_or(REQUEST_TIME_MAX);
        let response = timeout(limit, self.follow(Hop::first(request)?, options, certificates)).await;
        response.unwrap_or_else(|_| Err(Failure::temporary(format!("no response within {} s", limit.as_secs()))))
    }

    async fn follow(
        &self,
        mut hop: Hop,
        options: HttpOptions,
        certificates: &Certificates,
    ) -> Result<Response, Failure> {
        for _ in 0..=REDIRECTS_MAX {
            self.addresses.check_host(&hop.url).map_err(Failure::permanent)?;
            let host = hop.url.host_str().unwrap_or_default();
            let trust = match certificates.get(host) {
                _ if options.insecure_skip_verify => Trust::Unverified,
                Some(roots) => Trust::Also(roots.clone()),
                None => Trust::System,
            };
            let mut request = self.client(trust)?.request(hop.method.clone(), hop.url.clone());
            if hop.body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(&hop.method) {
                request = request.header(header::CONTENT_LENGTH, 0);
            }
            let request = request.headers(hop.headers.clone()).body(hop.body.clone());
            let response = request.send().await.map_err(|error| failure(&error, host))?;
            let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
            match response.headers().get(header::LOCATION).filter(|_| is_redirect) {
                Some(location) => hop = hop.redirect(response.status(), location)?,
                None => return read(response).await.map_err(|error| failure(&error, host)),
            }
        }
        Err(Failure::permanent(format!("the server redirected the request more than {REDIRECTS_MAX} times")))
    }

    fn client(&self, trust: Trust) -> Result<Client, Failure> {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(&trust) {
            return Ok(client.clone());
        }
        let builder = servers::http_client()
            .user_agent("windlass-hub")
            .connect_timeout(CONNECT_TIME_MAX)
            .pool_idle_timeout(Duration::from_secs(30))
            .pool_max_idle_per_host(4)
            .redirect(Policy::none())
            .dns_resolver(Arc::new(self.addresses.clone()));
        let builder = match &trust {
            Trust::System => builder,
            Trust::Unverified => builder.tls_danger_accept_invalid_certs(true),
            Trust::Also(roots) => {
                let tls = servers::client(roots, ExtraRoots::System, None).map_err(|error| {
                    Failure::permanent(format!("the server's certificates in argocd-tls-certs-cm are invalid: {error}"))
                })?;
                builder.tls_backend_preconfigured(tls)
            }
        };
        let client = builder
            .build()
            .map_err(|error| Failure::temporary(format!("failed to create the HTTP client: {}", describe(&error))))?;
        if clients.len() >= CLIENTS_MAX {
            clients.pop_first();
        }
        clients.insert(trust, client.clone());
        Ok(client)
    }
}

impl Hop {
    fn first(request: Request) -> Result<Self, Failure> {
        let method = Method::from_bytes(request.method.as_bytes());
        let method = method.map_err(|_| Failure::permanent("the HTTP method is invalid"))?;
        let url = Url::parse(&request.url);
        let url = url.map_err(|error| Failure::permanent(format!("the service's URL is invalid: {error}")))?;
        let mut headers = HeaderMap::new();
        for (name, value) in &request.headers {
            let (Ok(parsed), Ok(mut value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
            else {
                return Err(Failure::permanent(format!("the header {name} has characters that HTTP does not allow")));
            };
            value.set_sensitive(true);
            headers.insert(parsed, value);
        }
        Ok(Self { method, url, headers, body: request.body })
    }

    /// Returns the next request. As in Argo CD, only the statuses 307 and 308 repeat the method and the body.
    fn redirect(mut self, status: StatusCode, location: &HeaderValue) -> Result<Self, Failure> {
        let target = location.to_str().ok().and_then(|location| self.url.join(location).ok());
        let target = target.ok_or_else(|| Failure::permanent("the server sent a redirect to an invalid URL"))?;
        if target.scheme() != "https" && target.scheme() != self.url.scheme() {
            return Err(Failure::permanent("the server sent a redirect to a URL that does not use HTTPS"));
        }
        let is_upgrade = target.host() == self.url.host() && target.port().is_none() && self.url.port().is_none();
        if target.origin() != self.url.origin() && !is_upgrade {
            // Any configured header can be a credential.
            let content_type = self.headers.remove(header::CONTENT_TYPE);
            self.headers = content_type.map(|value| (header::CONTENT_TYPE, value)).into_iter().collect();
        }
        if !matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
            self.headers.remove(header::CONTENT_TYPE);
            (self.method, self.body) = (Method::GET, String::new());
        }
        Ok(Self { url: target, ..self })
    }
}

/// Reads a response. A long body is cut instead of rejected, because the status shows whether the message arrived.
async fn read(mut response: reqwest::Response) -> reqwest::Result<Response> {
    let headers = response.headers().iter();
    let headers =
        headers.filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned()))).collect();
    let mut body = Vec::new();
    while body.len() < RESPONSE_BYTES_MAX
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    Ok(Response { status: response.status().as_u16(), headers, body })
}

fn failure(error: &reqwest::Error, host: &str) -> Failure {
    let reason = format!("the request to {host} failed: {}", describe(error));
    let mut causes = successors(error.source(), |&cause| cause.source());
    let is_blocked = causes
        .any(|cause| cause.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == io::ErrorKind::PermissionDenied));
    if servers::is_unknown_issuer(error) {
        Failure::temporary(format!("{reason}; {}", trust_advice(host)))
    } else if is_blocked || error.is_builder() {
        Failure::permanent(reason)
    } else {
        Failure::temporary(reason)
    }
}
