//! OpenAPI: what `kubectl explain`, `apply` and `--validate` ask for before they trust the server with the work, and what
//! generators of clients read.
//!
//! Version 3 is one document per group and version, named by its hash, so that clients keep it for ever. Version 2 is one
//! document, as JSON and as gnostic's protobuf. All are made once, at the first request, from the schemas in `protocol`.

mod gnostic;
mod operations;
mod schemas;

use std::{collections::BTreeMap, sync::LazyLock};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use serde_json::{Map, Value, json};

use self::schemas::Dialect;
use super::discovery;
use crate::server::{error::ApiError, media, response};

const V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const JSON: &str = "application/json";
const TITLE: &str = "Windlass";
/// A document that is named by its hash never changes.
const FOR_EVER: HeaderValue = HeaderValue::from_static("public, immutable, max-age=31536000");
const ASK_AGAIN: HeaderValue = HeaderValue::from_static("no-cache, private");

/// A document and the hash of its text.
#[derive(Debug)]
struct Document {
    text: Bytes,
    hash: String,
}

impl Document {
    fn new(text: impl Into<Bytes>) -> Self {
        let text = text.into();
        let hash = blake3::hash(&text).to_hex().chars().take(32).collect();
        Self { text, hash }
    }

    /// The document, or nothing for a client that has it.
    fn answer(&self, headers: &HeaderMap, media: &'static str, cache: HeaderValue) -> Response<Body> {
        let tag = format!("\"{}\"", self.hash);
        let known = headers.get(header::IF_NONE_MATCH).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let known = known.split(',').any(|one| one.trim().trim_start_matches("W/") == tag);
        let (code, text) =
            if known { (StatusCode::NOT_MODIFIED, Bytes::new()) } else { (StatusCode::OK, self.text.clone()) };
        let mut response = response::typed(code, HeaderValue::from_static(media), text);
        let fields = response.headers_mut();
        fields.insert(header::CACHE_CONTROL, cache);
        fields.insert(header::VARY, HeaderValue::from_static("Accept"));
        if let Ok(tag) = HeaderValue::from_str(&tag) {
            fields.insert(header::ETAG, tag);
        }
        response
    }
}

/// `/openapi/v2`
pub(crate) fn v2(headers: &HeaderMap) -> Result<Response<Body>, ApiError> {
    let accepted = media::accepted(headers);
    let is_protobuf = |media: &media::MediaType<'_>| {
        matches!(media.name, V2_PROTOBUF | "application/com.github.proto-openapi.spec.v2@v1.0+protobuf")
    };
    let is_json = |media: &media::MediaType<'_>| matches!(media.name, "application/json" | "*/*" | "application/*");
    match accepted.iter().find(|media| is_protobuf(media) || is_json(media)) {
        Some(media) if is_protobuf(media) => Ok(V2.1.answer(headers, V2_PROTOBUF, ASK_AGAIN)),
        None if !accepted.is_empty() => {
            Err(ApiError::new(StatusCode::NOT_ACCEPTABLE, "NotAcceptable", "only JSON and protobuf are served"))
        }
        _ => Ok(V2.0.answer(headers, JSON, ASK_AGAIN)),
    }
}

/// Version 2 as JSON and as protobuf.
static V2: LazyLock<(Document, Document)> = LazyLock::new(|| {
    let (mut paths, mut definitions) = (Map::new(), Map::new());
    for (group, _) in discovery::served() {
        paths.extend(operations::of_group(Dialect::V2, group));
        definitions.extend(Dialect::V2.of_group(group));
    }
    let document = json!({
        "swagger": "2.0", "info": {"title": TITLE, "version": env!("CARGO_PKG_VERSION")},
        "paths": paths, "definitions": definitions,
    });
    (Document::new(document.to_string()), Document::new(gnostic::encode(&document)))
});

/// `/openapi/v3`
pub(crate) fn v3() -> Response<Body> {
    let mut paths = Map::new();
    for ((group, version), document) in V3.iter() {
        let path = path(group, version);
        let url = format!("/openapi/v3/{path}?hash={}", document.hash);
        paths.insert(path, json!({"serverRelativeURL": url}));
    }
    response::json(StatusCode::OK, &json!({"paths": paths}))
}

fn path(group: &str, version: &str) -> String {
    if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") }
}

/// Documents by group and version: they only change with the build.
static V3: LazyLock<BTreeMap<(&str, &str), Document>> = LazyLock::new(|| {
    let text = |group| Document::new(document(group).to_string());
    discovery::served().map(|served| (served, text(served.0))).collect()
});

/// `/openapi/v3/apis/GROUP/VERSION`; `hash` is the one that the client read in the index.
pub(crate) fn v3_of(
    group: &str,
    version: &str,
    hash: Option<&str>,
    headers: &HeaderMap,
) -> Result<Response<Body>, ApiError> {
    let document = V3.get(&(group, version)).ok_or_else(ApiError::no_such_path)?;
    let Some(hash) = hash else { return Ok(document.answer(headers, JSON, ASK_AGAIN)) };
    if hash == document.hash {
        return Ok(document.answer(headers, JSON, FOR_EVER));
    }
    // The index that the client holds is older than this build.
    let mut response = response::json(StatusCode::MOVED_PERMANENTLY, &json!({}));
    let place = format!("/openapi/v3/{}?hash={}", path(group, version), document.hash);
    if let Ok(place) = HeaderValue::from_str(&place) {
        response.headers_mut().insert(header::LOCATION, place);
    }
    Ok(response)
}

fn document(group: &str) -> Value {
    json!({
        "openapi": "3.0.0", "info": {"title": TITLE, "version": env!("CARGO_PKG_VERSION")},
        "paths": operations::of_group(Dialect::V3, group),
        "components": {
            "schemas": Dialect::V3.of_group(group),
            "securitySchemes": {"BearerToken": {"type": "http", "scheme": "bearer"}},
        },
        "security": [{"BearerToken": []}],
    })
}

#[cfg(test)]
mod tests;
