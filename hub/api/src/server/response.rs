//! Helpers that build responses: JSON bodies and `Warning` headers.

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use serde_json::Value;
use windlass_model::repository_url::mask_passwords;

/// The maximum number of `Warning` headers in one response. Clients and servers limit the total size of headers.
const WARNINGS_MAX: usize = 20;
const WARNING_BYTES_MAX: usize = 250;

/// The response header that marks a read as possibly out of date. Its value is `follower` or `stale`.
pub(crate) const READ_HEADER: HeaderName = HeaderName::from_static("windlass-read");

pub(crate) fn json(code: StatusCode, value: &Value) -> Response<Body> {
    json_text(code, value.to_string())
}

pub(crate) fn json_text(code: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    typed(code, HeaderValue::from_static("application/json"), text.into())
}

pub(crate) fn plain(code: StatusCode, text: &'static str) -> Response<Body> {
    typed(code, HeaderValue::from_static("text/plain; charset=utf-8"), Bytes::from_static(text.as_bytes()))
}

pub(crate) fn typed(code: StatusCode, media: HeaderValue, body: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, media);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}

/// The warnings of a response, stored as an extension so that the Argo CD gateway can forward them.
#[derive(Clone, Debug)]
pub(crate) struct Warnings(pub(crate) Vec<String>);

/// Adds `Warning` headers (RFC 7234, code 299), which kubectl prints. If there are too many, the last header reports
/// how many were omitted.
pub(crate) fn warn(response: &mut Response<Body>, warnings: &[String]) {
    if warnings.is_empty() {
        return;
    }
    response.extensions_mut().insert(Warnings(warnings.to_vec()));
    let shown = if warnings.len() > WARNINGS_MAX { WARNINGS_MAX - 1 } else { warnings.len() };
    let omitted = (shown < warnings.len()).then(|| {
        format!(
            "{} more warnings are not shown; run `windlass lint` on the manifest to see all of them",
            warnings.len() - shown
        )
    });
    for warning in warnings.iter().take(shown).chain(&omitted) {
        let text: String = mask_passwords(warning)
            .chars()
            .map(|char| if char.is_ascii() && !char.is_ascii_control() { char } else { '?' })
            .collect();
        let text: String = text.chars().take(WARNING_BYTES_MAX).collect();
        let text = text.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{text}\"")) {
            response.headers_mut().append(header::WARNING, value);
        }
    }
}

/// Sets a field of a JSON object. Does nothing if the value is not an object.
pub(crate) fn put(object: &mut Value, field: &str, value: Value) {
    if let Value::Object(map) = object {
        map.insert(field.to_owned(), value);
    }
}
