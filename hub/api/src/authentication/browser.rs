//! Browser cookies and the protection against cross-site request forgery (CSRF).

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};

use super::accounts::{
    sessions::{Purpose, Ticket},
    vault::Vault,
};
use crate::server::error::ApiError;

/// The name and `SameSite` attribute of a cookie. Names start with `__Host-`, so other hosts in the same domain cannot
/// set the cookie.
#[derive(Clone, Copy)]
pub(super) struct Cookie {
    name: &'static str,
    same_site: &'static str,
}

pub(super) const SESSION: Cookie = Cookie { name: "__Host-windlass-session", same_site: "Strict" };
/// The cookie with the state of a single sign-on flow. It is `Lax`, so that the browser sends it when the identity
/// provider redirects back.
pub(super) const FLOW: Cookie = Cookie { name: "__Host-windlass-flow", same_site: "Lax" };
/// The cookie that passes a single sign-on error to the login page. A URL parameter is not used, because an attacker
/// could put any text into a link.
pub(super) const REFUSAL: Cookie = Cookie { name: "__Host-windlass-refusal", same_site: "Strict" };
const CSRF: &str = "x-csrf-token";

pub(super) fn cookie(headers: &HeaderMap, cookie: Cookie) -> Option<&str> {
    // Split the header as bytes, because other services in the domain may set cookies that are not ASCII.
    let pairs = headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok());
    pairs.find_map(|pair| pair.trim().strip_prefix(cookie.name)?.strip_prefix('='))
}

/// Sets a cookie that expires after `seconds`. Zero deletes the cookie.
pub(super) fn set_cookie(response: &mut Response<Body>, Cookie { name, same_site }: Cookie, value: &str, seconds: u64) {
    let line = format!("{name}={value}; Max-Age={seconds}; Path=/; HttpOnly; Secure; SameSite={same_site}");
    if let Ok(line) = HeaderValue::from_str(&line) {
        response.headers_mut().append(header::SET_COOKIE, line);
    }
}

pub(super) fn ticket(vault: &Vault, headers: &HeaderMap) -> Option<Ticket> {
    Ticket::read(vault, Purpose::Cookie, cookie(headers, SESSION)?)
}

pub(super) fn set_ticket(response: &mut Response<Body>, vault: &Vault, ticket: &Ticket) -> Result<(), ApiError> {
    set_cookie(response, SESSION, &ticket.write(vault)?, ticket.until.saturating_sub(vault.now()));
    Ok(())
}

/// Returns the CSRF token of a session. It stays the same for the whole session, so that browser tabs do not invalidate
/// each other's token.
pub(super) fn csrf_token(vault: &Vault, ticket: &Ticket) -> Result<String, ApiError> {
    Ok(vault.mac(CSRF, &ticket.session)?.to_string())
}

pub(super) fn require_csrf_token(vault: &Vault, headers: &HeaderMap, ticket: &Ticket) -> Result<(), ApiError> {
    let given = headers.get(CSRF).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if vault.verify_mac(CSRF, &ticket.session, given) {
        return Ok(());
    }
    let message = "missing or invalid X-CSRF-Token header: a write that uses the session cookie must send the csrfToken \
         from GET /auth/session";
    Err(ApiError::new(StatusCode::FORBIDDEN, "Forbidden", message))
}

/// Returns whether `Sec-Fetch-Site` or `Origin` shows that the request comes from a page of another origin. Clients
/// other than browsers send neither header.
pub(crate) fn is_cross_site(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    headers.contains_key(header::ORIGIN) && !is_own_origin(headers, "https://")
}

/// Returns whether `Origin` consists of `scheme` and the requested host.
fn is_own_origin(headers: &HeaderMap, scheme: &str) -> bool {
    let origin = headers.get(header::ORIGIN).and_then(|origin| origin.as_bytes().strip_prefix(scheme.as_bytes()));
    origin.is_some() && origin == headers.get(header::HOST).map(HeaderValue::as_bytes)
}

pub(crate) fn require_same_site(headers: &HeaderMap) -> Result<(), ApiError> {
    if !is_cross_site(headers) {
        return Ok(());
    }
    let message = if is_own_origin(headers, "http://") {
        "the web UI needs HTTPS, because its session cookie is never sent unencrypted: open the https:// address"
    } else {
        "cross-site requests are not allowed"
    };
    Err(ApiError::new(StatusCode::FORBIDDEN, "Forbidden", message))
}
