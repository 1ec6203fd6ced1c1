//! Masks the passwords in URLs where a response leaves the hub, so that no handler can forget it.
//!
//! The internal requests of the Argo CD gateway do not pass here, and see the stored URLs.

use std::borrow::Cow;

use axum::body::{Body, HttpBody as _, to_bytes};
use bytes::Bytes;
use futures::TryStreamExt as _;
use http::{Response, header};
use windlass_decide::access::{Need, Permission};
use windlass_model::repository_url::mask_passwords;

use super::{entry::ApiRequest, error::ApiError, route::Route};

/// The query parameter with which an administrator reads the stored URLs.
const REVEAL_PASSWORDS: &str = "revealPasswords";

/// The extension of a response that is sent as it is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unmasked;

impl Unmasked {
    /// Returns the extension if the response to a request must not be masked.
    pub(super) fn of(route: &Route, request: &ApiRequest) -> Option<Self> {
        // Clients verify the hashes of audit records, which are masked before they are stored.
        let is_hashed = matches!(route, Route::AuditRecords | Route::RolloutDecisions);
        (is_hashed || reveals_passwords(request)).then_some(Self)
    }
}

/// Returns whether an administrator has requested the stored URLs, to export them.
pub(crate) fn reveals_passwords(request: &ApiRequest) -> bool {
    request.query.flag(REVEAL_PASSWORDS) && request.rights.have(&Permission::Need(Need::everything()))
}

/// Returns a JSON response without the passwords in its URLs.
///
/// A stream must end its chunks between strings. A handler that compresses its body must mask it first.
pub(super) async fn masked(response: Response<Body>) -> Response<Body> {
    let headers = response.headers();
    let media = headers.get(header::CONTENT_TYPE).and_then(|media| media.to_str().ok()).unwrap_or_default();
    let is_json = ["application/json", "text/event-stream"].iter().any(|known| media.starts_with(known));
    let is_fixed = headers.contains_key(header::CONTENT_ENCODING) || headers.contains_key(header::CONTENT_LENGTH);
    if !is_json || is_fixed || response.extensions().get::<Unmasked>().is_some() {
        return response;
    }
    let (parts, body) = response.into_parts();
    if body.size_hint().exact().is_none() {
        return Response::from_parts(parts, Body::from_stream(body.into_data_stream().map_ok(masked_chunk)));
    }
    match to_bytes(body, usize::MAX).await {
        Ok(bytes) => Response::from_parts(parts, Body::from(masked_chunk(bytes))),
        Err(error) => ApiError::internal(format!("failed to encode the response: {error}")).response(),
    }
}

fn masked_chunk(chunk: Bytes) -> Bytes {
    let masked = match std::str::from_utf8(&chunk).map(mask_passwords) {
        Ok(Cow::Owned(masked)) => Some(masked),
        Ok(Cow::Borrowed(_)) | Err(_) => None,
    };
    masked.map_or(chunk, Bytes::from)
}
