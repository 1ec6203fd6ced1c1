//! Tests with a mock OCI registry that requires a token, paginates its tags and redirects to another server for
//! archives. The end-to-end chart tests use a real registry.

use std::sync::{Arc, Mutex};

use axum::{
    Router,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use http::{StatusCode, header};
use serde_json::json;

use super::{
    charts::{chart, hex},
    fixture::start,
};
use crate::{Chart, Credentials, Repository, SourceError};

struct Registry {
    /// The `host:port` of the registry and of the blob store.
    addresses: [String; 2],
    archive: Vec<u8>,
    /// The number of requests to the blob store that carried credentials.
    leaked: Mutex<usize>,
}

type Answer = fn(&Registry, &Request) -> Response;

async fn serve() -> Arc<Registry> {
    let own = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [&own, &other].map(|listener| listener.local_addr().unwrap().to_string());
    let state = Arc::new(Registry { addresses, archive: chart("1.1.0"), leaked: Mutex::default() });
    let servers: [(_, Answer); 2] = [(own, registry), (other, store)];
    for (listener, answer) in servers {
        let handle =
            move |State(state): State<Arc<Registry>>, request: Request| async move { answer(&state, &request) };
        let router = Router::new().fallback(handle).with_state(Arc::clone(&state));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    }
    state
}

fn registry(state: &Registry, request: &Request) -> Response {
    let own = &state.addresses[0];
    let authorization = request.headers().get(header::AUTHORIZATION).map(|value| value.to_str().unwrap());
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    if path == "/token" {
        let is_asked = query == "service=registry&scope=repository%3Ateam%2Fweb%3Apull";
        return match authorization {
            Some("Basic dTpw") if is_asked => json!({"token": "opened"}).to_string().into_response(),
            _ => StatusCode::UNAUTHORIZED.into_response(),
        };
    }
    match path {
        "/v2/public/web/tags/list" => return json!({"tags": []}).to_string().into_response(),
        "/v2/public/misspelt/tags/list" => return StatusCode::NOT_FOUND.into_response(),
        _ => {}
    }
    if authorization != Some("Bearer opened") {
        let challenge =
            format!("Bearer realm=\"http://{own}/token\",service=\"registry\",scope=\"repository:team/web:pull\"");
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, challenge)]).into_response();
    }
    let digest = hex(&state.archive);
    match (path, query) {
        ("/v2/team/web/tags/list", "") => {
            let next = "</v2/team/web/tags/list?last=1.0.0>; rel=\"next\"";
            ([(header::LINK, next)], json!({"name": "team/web", "tags": ["1.0.0", "latest"]}).to_string())
                .into_response()
        }
        ("/v2/team/web/tags/list", "last=1.0.0") => json!({"tags": ["1.1.0"]}).to_string().into_response(),
        ("/v2/team/web/manifests/1.1.0", _) => {
            let kind = "application/vnd.cncf.helm.chart.content.v1.tar+gzip";
            let layers = [
                json!({"mediaType": "application/vnd.cncf.helm.chart.provenance.v1.prov", "digest": "sha256:0"}),
                json!({"mediaType": kind, "digest": format!("sha256:{digest}")}),
            ];
            json!({"schemaVersion": 2, "layers": layers}).to_string().into_response()
        }
        ("/v2/team/web/manifests/1.0.0", _) => json!({"schemaVersion": 2, "layers": []}).to_string().into_response(),
        (path, _) if path == format!("/v2/team/web/blobs/sha256:{digest}") => {
            let target = format!("http://{}/blob?signature=secret", state.addresses[1]);
            (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, target)]).into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

fn store(state: &Registry, request: &Request) -> Response {
    *state.leaked.lock().unwrap() += usize::from(request.headers().contains_key(header::AUTHORIZATION));
    state.archive.clone().into_response()
}

#[tokio::test]
async fn the_registry_token_is_not_sent_to_other_servers() {
    let state = serve().await;
    let chart = Chart { name: "web".to_owned(), is_plain: true, ..Chart::default() };
    let repository = Repository::new(format!("oci://{}/team", state.addresses[0])).with_chart(chart);
    let (_dir, sources) = start();
    let refused = sources.resolve(&repository, "1.x").await.unwrap_err();
    assert!(matches!(refused, SourceError::Unauthorized { .. }), "{refused}");
    let credentials = Credentials::Basic { username: "u".to_owned(), password: "p".to_owned() };
    let repository = repository.with_credentials(credentials);
    let version = sources.resolve(&repository, "1.x").await.unwrap();
    assert_eq!(version.as_str(), "1.1.0");
    let tree = sources.tree(&repository, &version).await.unwrap();
    assert!(tree.read("Chart.yaml").unwrap().is_some());
    assert_eq!(*state.leaked.lock().unwrap(), 0);
    let other = sources.resolve(&repository, "1.0.0").await.unwrap_err();
    assert!(other.to_string().contains("is not a Helm chart"), "{other}");
}

#[tokio::test]
async fn an_anonymous_check_lists_tags_only_for_the_type_oci() {
    let (state, (_dir, sources)) = (serve().await, start());
    for (path, has_oci_type, passes) in
        [("public/web", true, true), ("public/misspelt", true, false), ("team/web", true, false), ("team", false, true)]
    {
        let chart = Chart { is_oci: true, is_plain: true, has_oci_type, ..Chart::default() };
        let repository = Repository::new(format!("oci://{}/{path}", state.addresses[0])).with_chart(chart);
        assert_eq!(sources.check(&repository).await.is_ok(), passes, "{path}");
    }
}
