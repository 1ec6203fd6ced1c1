//! The HTTP client for requests to the identity provider. It enforces the hub's restrictions on outbound connections.

use std::{error::Error, net::IpAddr, time::Duration};

use futures::future::BoxFuture;
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse};
use windlass_outgoing::{
    Addresses, Cause, Client, Connection, Failure, Purpose, Redirects, Request, TimeLimit, Trust, Url,
};

use super::{OidcConfig, OidcError, config::wrong};

/// The timeout of a request to the identity provider. It is short because a user is waiting.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// The maximum size of a response from the identity provider. It is ample for a key set or a token with hundreds of
/// groups, and keeps a session within one Raft log entry.
const ANSWER_BYTES_MAX: u64 = 256 * 1024;

pub(super) struct Http {
    client: Client,
    /// The Dex server that receives all requests, whatever host their URLs name.
    dex_server: Option<Url>,
    issuer_path: String,
}

impl Http {
    pub(super) fn new(config: &OidcConfig, addresses: Addresses) -> Result<Self, OidcError> {
        // The address of Dex comes from the configuration file, which the limits for user-supplied URLs do not cover.
        let dex_server = config.dex_server.clone();
        let client = Client::new(if dex_server.is_some() { Purpose::Sidecar } else { Purpose::Tenant(addresses) });
        let trust = config.root_ca.as_deref().map_or(Trust::System, |pem| Trust::Only(pem.into()));
        let connection = Connection { trust, is_host_trusted: true, ..Connection::default() };
        client
            .check_settings(connection.clone())
            .map_err(|_| wrong("rootCA", "must contain PEM-encoded certificates"))?;
        Ok(Self { client: client.with_connection(connection), dex_server, issuer_path: config.issuer_path() })
    }

    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let (parts, body) = request.into_parts();
        let mut request = Request::parse(parts.method.clone(), &parts.uri.to_string())?;
        let given = request.url().clone();
        if let Some(mut url) = self.dex_server.clone() {
            if !given.path().starts_with(&self.issuer_path) {
                return Err(Failure::new(Cause::Address, format!("{given} is not below {}", self.issuer_path)));
            }
            url.set_path(given.path());
            url.set_query(given.query());
            request = Request::new(parts.method, url);
        } else if !is_protected(&given) {
            return Err(Failure::new(Cause::Address, format!("{given} does not use HTTPS")));
        }
        let request = request.headers(parts.headers).body(body);
        let request = request.redirects(Redirects::Never).time(TimeLimit::Total(REQUEST_TIME_MAX));
        let reply = Box::pin(self.client.send(request)).await?.read(ANSWER_BYTES_MAX).await?;
        let mut response = HttpResponse::new(reply.body);
        *response.status_mut() = reply.status;
        *response.headers_mut() = reply.headers;
        Ok(response)
    }
}

impl<'c> AsyncHttpClient<'c> for Http {
    type Error = Failure;
    type Future = BoxFuture<'c, Result<HttpResponse, Failure>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(self.send(request))
    }
}

/// Returns whether a URL is safe from interception: it uses HTTPS, or HTTP to a loopback address.
pub(super) fn is_protected(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    url.scheme() == "https" || (url.scheme() == "http" && is_local)
}

/// Returns an `Unavailable` error with the innermost cause of `error`. The outer causes only report that a request
/// failed.
pub(super) fn unavailable(error: &(dyn Error + 'static)) -> OidcError {
    let innermost = std::iter::successors(Some(error), |error| (*error).source()).last();
    OidcError::Unavailable(innermost.map(ToString::to_string).unwrap_or_default())
}
