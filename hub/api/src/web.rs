//! The web page: the files of `hub/ui` as they are, for anybody. They hold no data; the page asks the API as every client does.

use std::{collections::BTreeMap, sync::LazyLock};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header, request::Parts};
use windlass_protocol::ids::Digest;

use crate::server::response;

macro_rules! embedded {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../../ui/", $name)))),*] };
}

/// Name and text of every file; a test holds this against the folder.
pub(super) const FILES: &[(&str, &str)] = embedded![
    "base.css",
    "icon.svg",
    "index.html",
    "lib/address.js",
    "lib/api.js",
    "lib/cells.js",
    "lib/dialog.js",
    "lib/diff.js",
    "lib/dom.js",
    "lib/editor.js",
    "lib/lazy.js",
    "lib/live.js",
    "lib/manifest.js",
    "lib/parts.js",
    "lib/rights.js",
    "lib/status.js",
    "lib/view.js",
    "lib/words.js",
    "lib/yaml.js",
    "main.js",
    "start.js",
    "views.css",
    "views/accounts.js",
    "views/application-table.js",
    "views/application.js",
    "views/applications.js",
    "views/audit.js",
    "views/cluster.js",
    "views/commit.js",
    "views/fleet.js",
    "views/history.js",
    "views/join.js",
    "views/login.js",
    "views/logs.js",
    "views/operations.js",
    "views/repositories.js",
    "views/resource.js",
    "views/rollout.js",
    "views/rollouts.js",
    "views/sets.js",
    "views/settings.js",
    "views/tree.js",
    "views/warnings.js",
];

/// First segments of the addresses that the page shows by itself; Argo CD's links are among them.
const VIEWS: [&str; 9] =
    ["", "applications", "applicationsets", "audit", "clusters", "login", "rollouts", "settings", "user-info"];

/// Nothing inline and nothing from elsewhere. Without any policy of Trusted Types, browsers refuse to read a text as HTML at all.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

/// Text and entity tag by name. The tag is of the content, so that all hubs of a release agree.
static TAGGED: LazyLock<BTreeMap<&str, (&str, String)>> = LazyLock::new(|| {
    FILES.iter().map(|(name, text)| (*name, (*text, format!("\"{}\"", Digest::of(text.as_bytes()))))).collect()
});

/// The file that a request asks for; `None` for a request of the API.
pub(super) fn file(parts: &Parts) -> Option<Response<Body>> {
    let name = name_of(parts.uri.path()).filter(|_| matches!(parts.method, Method::GET | Method::HEAD))?;
    let (text, tag) = TAGGED.get(name)?;
    let known = parts.headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok()).unwrap_or_default();
    let (code, text) = if known.contains(tag) { (StatusCode::NOT_MODIFIED, "") } else { (StatusCode::OK, *text) };
    let mut response =
        response::typed(code, HeaderValue::from_static(media(name)), Bytes::from_static(text.as_bytes()));
    let headers = response.headers_mut();
    headers.insert(header::ETAG, HeaderValue::from_str(tag).ok()?);
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    Some(response)
}

fn name_of(path: &str) -> Option<&str> {
    let is_view = path.split('/').nth(1).is_some_and(|first| VIEWS.contains(&first)) && !path.starts_with("//");
    if is_view { Some("index.html") } else { path.strip_prefix("/ui/") }
}

fn media(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}
