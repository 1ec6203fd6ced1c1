//! Requests to the provider, by the hub's one HTTP stack and within its rules for what goes out.

use std::{error::Error, net::IpAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse};
use reqwest::{Url, redirect::Policy};
use windlass_source::Addresses;
use windlass_transport::servers::{self, Others};

use super::{OidcError, config::wrong};

/// Somebody waits for each of them.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
/// Many times a set of keys, or a token with hundreds of groups; a session has to fit into an entry of the log.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

pub(super) struct Http {
    client: reqwest::Client,
    addresses: Addresses,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("{0}")]
    Address(String),
    #[error("its answer has more than {ANSWER_BYTES_MAX} bytes")]
    TooLarge,
    #[error(transparent)]
    Request(#[from] reqwest::Error),
}

impl Http {
    pub(super) fn new(root_ca: Option<&str>, addresses: Addresses) -> Result<Self, OidcError> {
        let mut builder = reqwest::Client::builder()
            .user_agent("windlass-hub")
            .timeout(REQUEST_TIME_MAX)
            .redirect(Policy::none())
            .dns_resolver(Arc::new(addresses.clone()));
        if let Some(pem) = root_ca {
            let tls = servers::client(pem, Others::Nobody, None);
            builder =
                builder.tls_backend_preconfigured(tls.map_err(|_| wrong("rootCA", "must be certificates in PEM"))?);
        }
        Ok(Self { client: builder.build().map_err(|error| unavailable(&error))?, addresses })
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let request = reqwest::Request::try_from(request)?;
        if !is_protected(request.url()) {
            return Err(HttpError::Address(format!("{} is not https", request.url())));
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

/// Whether nobody is in between: TLS, or this machine.
pub(super) fn is_protected(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    url.scheme() == "https" || (url.scheme() == "http" && is_local)
}

/// The outer layers only say that a request failed.
pub(super) fn unavailable(error: &(dyn Error + 'static)) -> OidcError {
    let innermost = std::iter::successors(Some(error), |error| (*error).source()).last();
    OidcError::Unavailable(innermost.map(ToString::to_string).unwrap_or_default())
}
