//! Tests that a refusal keeps the service's own code and message, and never shows a signature.

use std::{future::ready, sync::Arc};

use axum::Router;
use http::{StatusCode, Uri};
use windlass_render::{MemoryTree, MountedTree};

use super::fixture::start;
use crate::{Chart, Remotes, Repository};

const QUERY: &str = "sig=hunter2";
const EXPIRED: &str = "AccessDenied: Request has expired";

fn respond(uri: &Uri) -> (StatusCode, &'static str) {
    let body = match (uri.path(), uri.query()) {
        ("/listed/index.yaml", _) => {
            return (StatusCode::OK, "entries:\n  web:\n  - urls:\n    - web.tgz\n    version: 1.0.0\n");
        }
        (_, Some(QUERY)) => "<Error><Code>AccessDenied</Code><Message>Request has expired</Message></Error>",
        _ => r#"{"errors": [{"code": "DENIED", "message": "not authorized"}]}"#,
    };
    (StatusCode::FORBIDDEN, body)
}

/// Starts a server that refuses everything but one index, and returns its address.
async fn serve() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router: Router = Router::new().fallback(|uri: Uri| ready(respond(&uri)));
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    address
}

#[tokio::test]
async fn a_refused_chart_keeps_the_reason() {
    let (address, (_dir, sources)) = (serve().await, start());
    for (url, words) in [
        (format!("oci://{address}/team"), "(DENIED: not authorized)".to_owned()),
        (format!("http://{address}/refused?{QUERY}"), format!("the signed URL (HTTP 403) ({EXPIRED})")),
        (format!("http://{address}/listed?{QUERY}"), format!("403 Forbidden ({EXPIRED})")),
    ] {
        let chart = Chart { name: "web".to_owned(), is_plain: true, ..Chart::default() };
        let error = sources.resolve(&Repository::new(url).with_chart(chart), "1.0.0").await.unwrap_err().to_string();
        assert!(error.contains(&words) && !error.contains(QUERY), "{error}");
    }
}

#[tokio::test]
async fn a_refused_signed_file_keeps_the_reason() {
    let (address, (_dir, sources)) = (serve().await, start());
    let (remotes, mut mounted) = (Remotes::new(sources), MountedTree::new(Arc::new(MemoryTree::default())));
    let url = format!("http://{address}/files/a.yaml?{QUERY}");
    let error = remotes.mount(&url, &|url| Repository::new(url), &mut mounted).await.unwrap_err().to_string();
    assert!(error.contains(EXPIRED) && !error.contains(QUERY), "{error}");
}
