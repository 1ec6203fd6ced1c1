//! The OpenAPI documents, which `kubectl explain`, `kubectl apply`, client-side validation and client generators read.
//!
//! Version 3 has one document per group and version. Its URL contains its hash, so clients can cache it forever.
//! Version 2 is a single document, served as JSON or as gnostic protobuf. Each is built on first use from the schemas
//! in `protocol`.

mod gnostic;
mod operations;
mod schemas;

use std::{collections::BTreeMap, sync::LazyLock};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use serde_json::{Map, Value, json};

use self::schemas::Dialect;
pub(super) use self::schemas::structural_schema;
use super::discovery;
use crate::server::{error::ApiError, media, response};

const V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const JSON: &str = "application/json";
const TITLE: &str = "Windlass";
/// The `Cache-Control` value for a document whose URL contains its hash, and which therefore never changes.
const CACHE_FOREVER: HeaderValue = HeaderValue::from_static("public, immutable, max-age=31536000");
const REVALIDATE: HeaderValue = HeaderValue::from_static("no-cache, private");

/// A serialized OpenAPI document and its content hash.
#[derive(Debug)]
struct OpenApiDocument {
    text: Bytes,
    hash: String,
}

impl OpenApiDocument {
    fn new(text: impl Into<Bytes>) -> Self {
        let text = text.into();
        let hash = blake3::hash(&text).to_hex().chars().take(32).collect();
        Self { text, hash }
    }

    /// Returns the document, or HTTP 304 if `If-None-Match` shows that the client already has it.
    fn response(&self, headers: &HeaderMap, media: &'static str, cache: HeaderValue) -> Response<Body> {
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

/// Returns the OpenAPI 2 document for `/openapi/v2`, as JSON or protobuf.
pub(crate) fn v2(headers: &HeaderMap) -> Result<Response<Body>, ApiError> {
    let accepted = media::accepted(headers);
    let is_protobuf = |media: &media::MediaType<'_>| {
        matches!(media.name, V2_PROTOBUF | "application/com.github.proto-openapi.spec.v2@v1.0+protobuf")
    };
    let is_json = |media: &media::MediaType<'_>| matches!(media.name, "application/json" | "*/*" | "application/*");
    match accepted.iter().find(|media| is_protobuf(media) || is_json(media)) {
        Some(media) if is_protobuf(media) => Ok(V2.1.response(headers, V2_PROTOBUF, REVALIDATE)),
        None if !accepted.is_empty() => Err(ApiError::new(
            StatusCode::NOT_ACCEPTABLE,
            "NotAcceptable",
            "the OpenAPI document is available only as JSON or protobuf",
        )),
        _ => Ok(V2.0.response(headers, JSON, REVALIDATE)),
    }
}

/// The OpenAPI 2 document, as JSON and as protobuf.
static V2: LazyLock<(OpenApiDocument, OpenApiDocument)> = LazyLock::new(|| {
    let (mut paths, mut definitions) = (Map::new(), Map::new());
    for (group, _) in discovery::served() {
        paths.extend(operations::of_group(Dialect::V2, group));
        definitions.extend(Dialect::V2.of_group(group));
    }
    let document = json!({
        "swagger": "2.0", "info": {"title": TITLE, "version": env!("CARGO_PKG_VERSION")},
        "paths": paths, "definitions": definitions,
    });
    (OpenApiDocument::new(document.to_string()), OpenApiDocument::new(gnostic::encode(&document)))
});

/// Returns the index of the OpenAPI 3 documents, for `/openapi/v3`.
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

/// The OpenAPI 3 documents by group and version. They are fixed for a given build.
static V3: LazyLock<BTreeMap<(&str, &str), OpenApiDocument>> = LazyLock::new(|| {
    let text = |group| OpenApiDocument::new(document(group).to_string());
    discovery::served().map(|served| (served, text(served.0))).collect()
});

/// Returns the OpenAPI 3 document for `/openapi/v3/apis/GROUP/VERSION`. `hash` is the hash that the client found in the
/// index.
pub(crate) fn v3_of(
    group: &str,
    version: &str,
    hash: Option<&str>,
    headers: &HeaderMap,
) -> Result<Response<Body>, ApiError> {
    let document = V3.get(&(group, version)).ok_or_else(ApiError::no_such_path)?;
    let Some(hash) = hash else { return Ok(document.response(headers, JSON, REVALIDATE)) };
    if hash == document.hash {
        return Ok(document.response(headers, JSON, CACHE_FOREVER));
    }
    // The client's index is from another build, so redirect it to the current document.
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
