//! Converts the requests of notification services, and their responses and failures, for the hub's HTTP client.

use windlass_notify::services::{Failure, HttpOptions, Request, Response};
use windlass_outgoing::{
    self as outgoing, Cause, Client, Connection, FailureKind, Method, Redirects, TimeLimit, Trust,
};

use crate::{Certificates, Sender, trust_advice};

/// The number of bytes after which a response is no longer read. A page of GitHub's longest comments fits.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 8 << 20;

/// Returns a client that verifies servers as a service's options specify.
pub(crate) fn for_service(sender: &Sender, options: HttpOptions, certificates: &Certificates) -> Client {
    let (certificates, private_hosts) = (certificates.clone(), sender.private_hosts.clone());
    sender.client.with_connections(move |url| {
        let trust = match certificates.get(url.host_str().unwrap_or_default()) {
            _ if options.insecure_skip_verify => Trust::Unverified,
            Some(roots) => Trust::Also(roots.as_str().into()),
            None => Trust::System,
        };
        Connection {
            trust,
            is_host_trusted: options.is_central,
            private_hosts: private_hosts.clone(),
            ..Connection::default()
        }
    })
}

pub(crate) async fn send(client: &Client, request: Request) -> Result<Response, Failure> {
    let method = Method::from_bytes(request.method.as_bytes());
    let method = method.map_err(|_| Failure::permanent("the HTTP method is invalid"))?;
    let sent = outgoing::Request::parse(method, &request.url).map_err(|error| failure(&error))?;
    let first = sent.url().clone();
    let service = format!("the request to {} failed", first.host_str().unwrap_or_default());
    // A body can contain a credential, in any encoding.
    let sent = if request.body.is_empty() { sent } else { sent.redirects(Redirects::SameServer) };
    // Any configured header can be a credential.
    let mut sent = request.headers.iter().fold(sent.body(request.body), |sent, (name, value)| {
        if name.eq_ignore_ascii_case("content-type") { sent.header(name, value) } else { sent.secret(name, value) }
    });
    if let Some(time) = request.timeout {
        sent = sent.time(TimeLimit::Total(time));
    }
    let failed = |error: outgoing::Failure| failure(&error.of_service(&service));
    let response = client.send(sent).await.map_err(failed)?;
    let is_redirected = response.url().host_str() != first.host_str() || response.url().path() != first.path();
    let is_throttled = response.failure().is_some_and(|failure| failure.kind == FailureKind::Throttled);
    let retry_after = response.failure().and_then(|failure| failure.retry_after);
    // A long body is cut instead of rejected, because the status shows whether the message has arrived.
    let reply = response.read_start(RESPONSE_BYTES_MAX).await.map_err(failed)?;
    let response = Response { status: reply.status.as_u16(), is_throttled, retry_after, body: reply.body };
    // A webhook may respond with a page of its own, but a page at another address is usually a sign-in form.
    if is_redirected && response.is_web_page() {
        return Err(Failure::permanent(format!(
            "{service}: a redirect led to a web page; configure the final URL, and check that it needs no sign-in"
        )));
    }
    Ok(response)
}

pub(crate) fn failure(error: &outgoing::Failure) -> Failure {
    match (error.kind, &error.cause) {
        (_, Cause::UnknownIssuer(host)) => Failure::temporary(format!("{error}; {}", trust_advice(host))),
        (FailureKind::Throttled | FailureKind::Unavailable, _) => {
            Failure::Temporary { reason: error.to_string(), retry_after: error.retry_after }
        }
        (FailureKind::Refused | FailureKind::Invalid, _) => {
            Failure::permanent(error.with_advice("the service's settings"))
        }
    }
}
