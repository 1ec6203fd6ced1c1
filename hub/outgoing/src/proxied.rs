//! Keeps a tenant's request from reaching a metadata service through a proxy.
//!
//! A tenant's DNS server can give the proxy another address than the hub. The proxy therefore gets a host name only if an
//! administrator has chosen it, or if the server must present a certificate for it, which no metadata service can. The rule
//! applies to every proxy, because a tenant can name an administrator's proxy as its own.

use reqwest::{
    Url,
    header::{HOST, HeaderMap, HeaderValue},
};

use crate::{Addresses, Cause, Connection, Failure, Trust};

const ADVICE: &str = "use HTTPS with a verified certificate, or ask an administrator to register the repository, list \
     the provider in providers.allowed, or exempt the host from the proxy";

/// Returns the URL to request through a proxy. If it has an address instead of the name, adds the name to `headers`.
pub(crate) async fn proxied_url(
    addresses: &Addresses,
    connection: &Connection,
    url: &Url,
    headers: &mut HeaderMap,
) -> Result<Url, Failure> {
    // The operator's own proxy decides which private networks an administrator's host may be in.
    let widened = (connection.is_host_trusted && connection.proxy.is_none()).then(|| addresses.with_all_private());
    let addresses = widened.as_ref().unwrap_or(addresses);
    let checked = addresses.check_proxied(url).await.map_err(|reason| Failure::new(Cause::Address, reason))?;
    let (is_tls, mut target) = (url.scheme() == "https", url.clone());
    let is_safe = connection.is_host_trusted || (is_tls && connection.trust != Trust::Unverified);
    let Some(name) = url.domain().filter(|_| !is_safe) else { return Ok(target) };
    if is_tls {
        // With an address in the URL, the server would not get its name in the TLS handshake.
        let reason = format!("unverified TLS to {name} is not allowed through a proxy: {ADVICE}");
        return Err(Failure::new(Cause::Address, reason));
    }
    if checked.is_none_or(|address| target.set_ip_host(address).is_err()) {
        // The lookup may succeed later, so the request can be retried.
        let reason = format!("the hub cannot resolve {name}, which plain HTTP through a proxy requires: {ADVICE}");
        return Err(Failure::new(Cause::Connection, reason));
    }
    let server = url.port().map_or_else(|| name.to_owned(), |port| format!("{name}:{port}"));
    if let Ok(server) = HeaderValue::from_str(&server) {
        headers.entry(HOST).or_insert(server);
    }
    Ok(target)
}
