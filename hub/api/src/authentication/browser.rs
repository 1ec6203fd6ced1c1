//! Cookies, and what keeps the pages of other sites from using them.

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};

use super::accounts::{
    sessions::{Purpose, Ticket},
    vault::Vault,
};
use crate::server::error::ApiError;

/// With the prefix `__Host-`, no other host of the domain can set it.
#[derive(Clone, Copy)]
pub(super) struct Cookie {
    name: &'static str,
    same_site: &'static str,
}

pub(super) const SESSION: Cookie = Cookie { name: "__Host-windlass-session", same_site: "Strict" };
/// It has to come along when the provider sends the browser back.
pub(super) const FLOW: Cookie = Cookie { name: "__Host-windlass-flow", same_site: "Lax" };
/// Why single sign-on has failed, until the page has shown it. No parameter of its address: anybody can make a link.
pub(super) const REFUSAL: Cookie = Cookie { name: "__Host-windlass-refusal", same_site: "Strict" };
const CSRF: &str = "x-csrf-token";

pub(super) fn cookie(headers: &HeaderMap, cookie: Cookie) -> Option<&str> {
    // By bytes: other programs of the domain may set cookies that are not ASCII.
    let pairs = headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok());
    pairs.find_map(|pair| pair.trim().strip_prefix(cookie.name)?.strip_prefix('='))
}

/// Zero seconds delete it.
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

/// The same for all of a session, so that tabs do not outdate each other's.
pub(super) fn csrf_token(vault: &Vault, ticket: &Ticket) -> Result<String, ApiError> {
    Ok(vault.proof(CSRF, &ticket.session)?.to_string())
}

pub(super) fn require_csrf_token(vault: &Vault, headers: &HeaderMap, ticket: &Ticket) -> Result<(), ApiError> {
    let given = headers.get(CSRF).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if vault.is_proven(CSRF, &ticket.session, given) {
        return Ok(());
    }
    let message = "with a cookie, this method needs the header X-CSRF-Token: csrfToken of GET /auth/session";
    Err(ApiError::new(StatusCode::FORBIDDEN, "Forbidden", message))
}

/// Whether a browser says that a page of another origin asks. Scripts send neither header.
pub(crate) fn is_cross_site(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    headers.get(header::HOST).is_none_or(|host| origin.as_bytes().strip_prefix(b"https://") != Some(host.as_bytes()))
}

pub(crate) fn require_same_site(headers: &HeaderMap) -> Result<(), ApiError> {
    if is_cross_site(headers) {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "Forbidden", "pages of other sites may not ask this"));
    }
    Ok(())
}
