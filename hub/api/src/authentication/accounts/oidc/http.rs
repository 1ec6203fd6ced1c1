//! The HTTP client for requests to the identity provider. It enforces the hub's restrictions on outbound connections.

use std::{error::Error, net::IpAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse};
use reqwest::{Url, redirect::Policy};
use windlass_source::Addresses;
use windlass_transport::servers::{self, ExtraRoots};

use super::{DEX_PATH, OidcConfig, OidcError, config::wrong};

/// The timeout of a request to the identity provider. It is short because a user is waiting.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// The maximum size of a response from the identity provider. It is ample for a key set or a token with hundreds of
/// groups, and keeps a session within one Raft log entry.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

pub(super) struct Http {
    client: reqwest::Client,
    addresses: Addresses,
    /// The Dex server that receives all requests, whatever host their URLs name.
    dex_server: Option<Url>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("{0}")]
    Address(String),
    #[error("the response is larger than {ANSWER_BYTES_MAX} bytes")]
    TooLarge,
    #[error(transparent)]
    Request(#[from] reqwest::Error),
}

impl Http {
    pub(super) fn new(config: &OidcConfig, addresses: Addresses) -> Result<Self, OidcError> {
        // The address of Dex comes from the configuration file, which the limits for user-supplied URLs do not cover.
        let dex_server = config.dex_server.clone();
        let addresses = if dex_server.is_some() { Addresses::default() } else { addresses };
        let mut builder = servers::http_client()
            .user_agent("windlass-hub")
            .timeout(REQUEST_TIME_MAX)
            .redirect(Policy::none())
            .dns_resolver(Arc::new(addresses.clone()));
        if dex_server.is_some() {
            builder = builder.no_proxy();
        }
        if let Some(pem) = config.root_ca.as_deref() {
            let tls = servers::client(pem, ExtraRoots::Nobody, None);
            builder = builder
                .tls_backend_preconfigured(tls.map_err(|_| wrong("rootCA", "must contain PEM-encoded certificates"))?);
        }
        Ok(Self { client: builder.build().map_err(|error| unavailable(&error))?, addresses, dex_server })
    }

    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut request = reqwest::Request::try_from(request)?;
        if let Some(server) = &self.dex_server {
            let (given, mut url) = (request.url(), server.clone());
            if !given.path().starts_with(DEX_PATH) {
                return Err(HttpError::Address(format!("{given} is not below {DEX_PATH}")));
            }
            url.set_path(given.path());
            url.set_query(given.query());
            *request.url_mut() = url;
        } else if !is_protected(request.url()) {
            return Err(HttpError::Address(format!("{} does not use HTTPS", request.url())));
        }
        self.addresses.check_host(request.url()).map_err(HttpError::Address)?;
        let mut answer = self.client.execute(request).await?;
        let mut response = HttpResponse::new(Vec::new());
        *response.status_mut() = answer.status();
        *response.headers_mut() = answer.headers().clone();
        while let Some(chunk) = answer.chunk().await? {
            if response.body().len() + chunk.len() > ANSWER_BYTES_MAX {
                return Err(HttpError::TooLarge);
            }
            response.body_mut().extend_from_slice(&chunk);
        }
        Ok(response)
    }
}

impl<'c> AsyncHttpClient<'c> for Http {
    type Error = HttpError;
    type Future = BoxFuture<'c, Result<HttpResponse, HttpError>>;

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
