//! Tests of the Argo CD gateway: the paths, response formats and status codes that integrations rely on.

use serde_json::{Value, json};

use super::fixture::Hub;

fn application(path: &str) -> Value {
    json!({"metadata": {"name": "web"}, "spec": {"project": "default",
        "source": {"repoURL": "https://127.0.0.1:1/x.git", "path": path},
        "destination": {"name": "east", "namespace": "web"}}})
}

#[tokio::test]
async fn responses_match_argo_cd() {
    let hub = Hub::start().await;
    let cluster =
        json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "east"}, "spec": {}});
    hub.create("/apis/windlass.io/v1alpha1/clusters", &cluster).await;
    let login = |password: &str| json!({"username": "admin", "password": password});
    let patch =
        json!({"name": "web", "patch": json!({"spec": {"source": {"path": "b"}}}).to_string(), "patchType": "merge"});
    let elsewhere = json!({"metadata": {"name": "x"}, "spec": {"project": "none", "source": {"repoURL": "r", "path": "p"},
        "destination": {"name": "east", "namespace": "x"}}});
    let (app, apps) = ("/api/v1/applications/web", "/api/v1/applications");
    for (method, path, body, code, pointer, expected) in [
        ("POST", "/api/v1/session", login("wrong"), 401, "/error", json!("Invalid username or password")),
        ("GET", "/api/v1/session/userinfo", Value::Null, 200, "/username", json!("admin")),
        ("GET", "/api/version", Value::Null, 200, "/Compiler", json!("rustc")),
        ("GET", apps, Value::Null, 200, "/items", json!([])),
        ("POST", apps, application("a"), 200, "/spec/source/path", json!("a")),
        ("POST", apps, application("b"), 400, "/code", json!(3)),
        ("POST", "/api/v1/applications?upsert=true", application("b"), 200, "/spec/source/path", json!("b")),
        ("POST", apps, elsewhere, 400, "/code", json!(3)),
        ("GET", app, Value::Null, 200, "/metadata/name", json!("web")),
        (
            "GET",
            "/api/v1/applications?fields=items.metadata.name",
            Value::Null,
            200,
            "/items/0/metadata/name",
            json!("web"),
        ),
        ("GET", "/api/v1/applications?projects=other", Value::Null, 200, "/items", json!([])),
        ("PATCH", app, patch, 200, "/spec/source/path", json!("b")),
        ("PUT", app, application("c"), 200, "/spec/source/path", json!("c")),
        ("GET", "/api/v1/applications/web/resource-tree", Value::Null, 200, "/nodes", json!([])),
        ("GET", "/api/v1/applications/none", Value::Null, 404, "/code", json!(5)),
        ("GET", "/api/v1/projects/default", Value::Null, 200, "/metadata/name", json!("default")),
        ("GET", "/api/v1/projects/none", Value::Null, 404, "/code", json!(5)),
        ("GET", "/api/v1/clusters", Value::Null, 200, "/items/0/name", json!("east")),
        ("GET", "/api/v1/clusters/east?id.type=name", Value::Null, 200, "/server", json!("windlass://east")),
        ("GET", "/api/v1/repositories", Value::Null, 200, "/items", json!([])),
        ("GET", "/api/v1/applicationsets", Value::Null, 200, "/items", json!([])),
        ("DELETE", "/api/v1/applications/web?cascade=false", Value::Null, 200, "", json!({})),
        ("GET", app, Value::Null, 404, "/code", json!(5)),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = hub.request(method, path, "application/json", body).await;
        assert_eq!(answer.code, code, "{method} {path}: {}", answer.body);
        assert_eq!(answer.body.pointer(pointer), Some(&expected), "{method} {path}: {}", answer.body);
    }
}

#[tokio::test]
async fn a_manual_operation_replaces_only_an_automated_sync() {
    let hub = Hub::start().await;
    let cluster =
        json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "east"}, "spec": {}});
    hub.create("/apis/windlass.io/v1alpha1/clusters", &cluster).await;
    let app = "/api/v1/applications/web";
    let made = hub.request("POST", "/api/v1/applications", "application/json", application("a").to_string()).await;
    assert_eq!(made.code, 200, "{}", made.body);
    let object = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/web";
    for (by, code) in [(json!({"username": "eve"}), 400), (json!({"automated": true}), 200)] {
        let state = json!({"phase": "Running", "startedAt": "2026-01-01T00:00:00Z", "operation": {"initiatedBy": by}});
        let history = json!([{"id": 0, "deployedAt": "2026-01-01T00:00:00Z", "revision": "0123456789012345678901234567890123456789"}]);
        let patch = json!({"status": {"operationState": state, "history": history}}).to_string();
        let written = hub.request("PATCH", &format!("{object}/status"), "application/merge-patch+json", patch).await;
        assert_eq!(written.code, 200, "{}", written.body);
        for (verb, body) in [("sync", json!({})), ("rollback", json!({"id": 0}))] {
            let response = hub.request("POST", &format!("{app}/{verb}"), "application/json", body.to_string()).await;
            assert_eq!(response.code, code, "{verb}: {}", response.body);
            let taken_back = json!({"operation": null}).to_string();
            let taken_back = hub.request("PATCH", object, "application/merge-patch+json", taken_back).await;
            assert_eq!(taken_back.code, 200, "{}", taken_back.body);
        }
    }
}

#[tokio::test]
async fn one_of_two_concurrent_syncs_is_rejected() {
    let hub = Hub::start().await;
    let cluster =
        json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "east"}, "spec": {}});
    hub.create("/apis/windlass.io/v1alpha1/clusters", &cluster).await;
    let made = hub.request("POST", "/api/v1/applications", "application/json", application("a").to_string()).await;
    assert_eq!(made.code, 200, "{}", made.body);
    let sync = |prune: bool| {
        hub.request("POST", "/api/v1/applications/web/sync", "application/json", json!({"prune": prune}).to_string())
    };
    let (one, other) = tokio::join!(sync(true), sync(false));
    let mut codes = [one.code, other.code];
    codes.sort_unstable();
    assert_eq!(codes, [200, 400], "{} {}", one.body, other.body);
}

#[tokio::test]
async fn unauthenticated_requests_get_401() {
    let hub = Hub::start().await;
    for path in ["/api/v1/applications", "/api/v1/clusters", "/api/v1/stream/applications", "/api/v1/repositories"] {
        let request = http::Request::get(path).body(axum::body::Body::empty()).unwrap();
        assert_eq!(hub.send(request).await.status(), 401, "{path}");
    }
}
