//! Tests with a mock registry that requires tokens, breaks downloads and declines mounts. The end-to-end tests use a
//! real registry.

mod referrers;

use std::{
    io,
    sync::{Arc, Mutex},
};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, stream};
use serde_json::json;
use tempfile::TempDir;

use crate::{ImageError, RegistryOptions, digest::Digest, layout::Layout, manifest::Descriptor, registry::Registry};

const CONTENT: &[u8] = b"the content of a layer";

/// A registry and a blob store. The name of a repository selects the behaviour of the store.
struct Mock {
    registry: String,
    store: String,
    uploaded: Mutex<Vec<u8>>,
    /// The statuses with which the next uploads fail.
    upload_failures: Mutex<Vec<StatusCode>>,
}

async fn respond(State(mock): State<Arc<Mock>>, request: Request) -> Response {
    let headers = request.headers().clone();
    let header = |name: header::HeaderName| headers.get(name).map(|value| value.to_str().unwrap().to_owned());
    let (authorization, range) = (header(header::AUTHORIZATION), header(header::RANGE));
    let (path, query) = (request.uri().path().to_owned(), request.uri().query().unwrap_or_default().to_owned());
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match (segments.as_slice(), authorization.as_deref()) {
        (["token"], Some("Basic dTpw")) if query == "service=mock&scope=a&scope=b" => {
            json!({"access_token": "opened"}).to_string().into_response()
        }
        (["store", behaviour], None) => serve_blob(behaviour, range.as_deref()),
        (["v2", "strict", "blobs", "uploads", ""], Some("Bearer opened")) if !query.is_empty() => {
            StatusCode::FORBIDDEN.into_response()
        }
        (["v2", _, "blobs", "uploads", ""], Some("Bearer opened")) => {
            (StatusCode::ACCEPTED, [(header::LOCATION, "/upload?state=1")]).into_response()
        }
        (["v2", repository, "blobs", _], Some("Bearer opened")) => {
            let location = format!("http://{}/store/{repository}", mock.store);
            (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response()
        }
        (["v2", _, "manifests", _], Some("Bearer opened")) => json!({"manifests": []}).to_string().into_response(),
        (["upload"], Some("Bearer opened")) => {
            let body = to_bytes(request.into_body(), CONTENT.len()).await.unwrap();
            if let Some(status) = mock.upload_failures.lock().unwrap().pop() {
                return (status, r#"{"errors": [{"code": "DENIED", "message": "over quota"}]}"#).into_response();
            }
            *mock.uploaded.lock().unwrap() = body.to_vec();
            StatusCode::CREATED.into_response()
        }
        _ => {
            let challenge = format!("Bearer realm=\"http://{}/token\",service=\"mock\",scope=\"a b\"", mock.registry);
            (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, challenge)]).into_response()
        }
    }
}

fn serve_blob(behaviour: &str, range: Option<&str>) -> Response {
    match (behaviour, range) {
        ("resumes", Some("bytes=5-")) => (StatusCode::PARTIAL_CONTENT, &CONTENT[5..]).into_response(),
        ("restarts", Some(_)) | ("intact", _) => CONTENT.into_response(),
        ("wrong", _) => CONTENT.to_ascii_uppercase().into_response(),
        ("endless", _) => Body::from_stream(stream::repeat(CONTENT).map(Ok::<_, io::Error>)).into_response(),
        _ => {
            // Yielding lets the server send the first bytes before it closes the connection.
            let failure = stream::once(async {
                tokio::task::yield_now().await;
                Err(io::Error::other("broken"))
            });
            Body::from_stream(stream::iter([Ok(&CONTENT[..5])]).chain(failure)).into_response()
        }
    }
}

async fn start() -> (Arc<Mock>, Registry, TempDir) {
    let own = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [registry, store] = [&own, &other].map(|listener| listener.local_addr().unwrap().to_string());
    let mock = Arc::new(Mock { registry, store, uploaded: Mutex::default(), upload_failures: Mutex::default() });
    for listener in [own, other] {
        let router = Router::new().fallback(respond).with_state(Arc::clone(&mock));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.json");
    std::fs::write(&path, json!({"auths": {mock.registry.as_str(): {"auth": "dTpw"}}}).to_string()).unwrap();
    let options = RegistryOptions { docker_config: Some(path), ca_file: None, plain_http: vec![mock.registry.clone()] };
    let registry = Registry::new(options.client().unwrap(), &mock.registry, &options).unwrap();
    (mock, registry, directory)
}

fn layer() -> Descriptor {
    serde_json::from_value(json!({"digest": Digest::of(CONTENT), "size": CONTENT.len()})).unwrap()
}

/// The store responds only to requests without credentials, so this also checks that a redirect drops the token.
#[tokio::test]
async fn a_broken_download_continues_with_or_without_ranges() {
    let (_mock, mut registry, directory) = start().await;
    for repository in ["resumes", "restarts"] {
        let layout = Layout::new(directory.path().join(repository));
        registry.download(repository, &layer(), &layout).await.unwrap();
        assert!(layout.verify(&layer()).unwrap());
    }
}

#[tokio::test]
async fn content_that_does_not_match_its_digest_is_refused() {
    let (_mock, mut registry, directory) = start().await;
    let layout = Layout::new(directory.path().to_owned());
    for repository in ["wrong", "endless"] {
        let result = registry.download(repository, &layer(), &layout).await;
        assert!(matches!(result, Err(ImageError::Response { .. })), "{result:?}");
        assert!(!layout.verify(&layer()).unwrap());
    }
    let result = registry.manifest("web", &layer().digest.to_string()).await;
    assert!(matches!(result, Err(ImageError::Response { .. })), "{result:?}");
}

#[tokio::test]
async fn a_declined_or_refused_mount_is_replaced_by_a_copy() {
    for repository in ["web", "strict"] {
        let (mock, mut registry, directory) = start().await;
        *mock.upload_failures.lock().unwrap() = vec![StatusCode::UNAUTHORIZED, StatusCode::SERVICE_UNAVAILABLE];
        registry.mount(repository, &layer(), "intact", &Layout::new(directory.path().to_owned())).await.unwrap();
        assert_eq!(*mock.uploaded.lock().unwrap(), CONTENT);
    }
}

#[tokio::test]
async fn a_refused_mount_prefers_the_layout_and_a_refused_upload_keeps_its_reason() {
    let (mock, mut registry, directory) = start().await;
    let layout = Layout::new(directory.path().to_owned());
    registry.download("intact", &layer(), &layout).await.unwrap();
    registry.mount("strict", &layer(), "wrong", &layout).await.unwrap();
    assert_eq!(*mock.uploaded.lock().unwrap(), CONTENT);
    *mock.upload_failures.lock().unwrap() = vec![StatusCode::UNAUTHORIZED; 2];
    let error = registry.upload("web", &layer(), &layout).await.unwrap_err().to_string();
    assert!(error.contains("DENIED: over quota"), "{error}");
}

#[test]
fn an_architecture_may_have_the_name_that_uname_prints() {
    let platform = |text: &str| text.parse::<crate::Platform>().unwrap();
    assert!(platform("linux/aarch64").selects(&platform("linux/arm64/v8")));
    assert!(!platform("linux/x86_64").selects(&platform("linux/arm64")));
}
