//! Tests of reading without credentials.

use axum::body::Body;
use http::{Request, header};
use serde_json::{Value, json};

use super::fixture::*;
use crate::ApiServer;

const SETTINGS: &str = "/api/v1/namespaces/argocd/configmaps";
const HUB_SECRETS: &str = "/api/v1/namespaces/argocd/secrets";

/// Starts a hub with one Application. Returns it, and whether its `argocd-cm` got a warning.
async fn start(is_configured: bool, setting: &str, default_role: &str) -> (Hub, bool) {
    let mut hub = Hub::start().await;
    hub.context.anonymous_access = is_configured;
    hub.router = ApiServer::new(hub.context.clone()).router();
    hub.create(APPLICATIONS, &application("a")).await;
    let [mut policy, mut settings] = ["argocd-rbac-cm", "argocd-cm"].map(config_map);
    policy["data"] = json!({"policy.default": default_role});
    settings["data"] = json!({"users.anonymous.enabled": setting});
    hub.create(SETTINGS, &policy).await;
    let has_warning = hub.post(SETTINGS, &settings).await.headers.contains_key(header::WARNING);
    (hub, has_warning)
}

async fn call(hub: &Hub, method: &str, path: &str, body: &Value) -> TestResponse {
    let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, media);
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    read(hub.send(request.body(body).unwrap()).await).await
}

async fn get(hub: &Hub, path: &str) -> TestResponse {
    call(hub, "GET", path, &Value::Null).await
}

#[tokio::test]
async fn anonymous_reading_needs_both_settings_and_a_default_role() {
    for (is_configured, setting, role, code) in [
        (false, "true", "role:readonly", 401),
        (true, "false", "role:readonly", 401),
        (true, "true", "", 403),
        (true, "true", "role:readonly", 200),
    ] {
        let (hub, has_warning) = start(is_configured, setting, role).await;
        assert_eq!(has_warning, !is_configured);
        for path in [APPLICATIONS, "/api/v1/applications/a"] {
            assert_eq!(get(&hub, path).await.code, code, "{is_configured} {setting} {role} {path}");
        }
        let session = get(&hub, "/auth/session").await.body;
        assert_eq!((&session["loggedIn"], session["anonymous"] == true), (&json!(false), code != 401));
    }
}

#[tokio::test]
async fn an_anonymous_administrator_changes_nothing_and_reads_no_secret() {
    let (hub, _) = start(true, "true", "role:admin").await;
    for (kind, field) in [("cluster", "server"), ("repository", "url")] {
        let metadata = json!({"name": kind, "labels": {"argocd.argoproj.io/secret-type": kind}});
        hub.create(HUB_SECRETS, &json!({"metadata": metadata, "stringData": {field: "https://a.example"}})).await;
    }
    let cluster_secret = format!("{HUB_SECRETS}/cluster");
    let accounts = "/apis/windlass.io/v1alpha1/accounts";
    for path in [HUB_SECRETS, &cluster_secret, accounts, "/apis/windlass.io/v1alpha1/hubbackup"] {
        assert_eq!(get(&hub, path).await.code, 403, "{path}");
    }
    assert_eq!(get(&hub, "/api/v1/repositories").await.body["items"], json!([]));
    let own = format!("{APPLICATIONS}/a");
    for (method, path, body) in [
        ("POST", APPLICATIONS, application("b")),
        ("PATCH", &own, json!({"metadata": {"annotations": {"argocd.argoproj.io/refresh": "hard"}}})),
        ("DELETE", &own, Value::Null),
        ("POST", "/api/v1/applications/a/sync", json!({})),
        ("GET", "/api/v1/applications/a?refresh=hard", Value::Null),
    ] {
        assert_eq!(call(&hub, method, path, &body).await.code, 403, "{method} {path}");
    }
    for (verb, is_allowed) in [("list", true), ("create", false)] {
        let spec = json!({"resourceAttributes": {"verb": verb, "group": "argoproj.io", "resource": "applications"}});
        let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
        assert_eq!(call(&hub, "POST", path, &json!({"spec": spec})).await.body["status"]["allowed"], is_allowed);
    }
    let invalid = Request::get(APPLICATIONS).header(header::AUTHORIZATION, "Bearer expired").body(Body::empty());
    assert_eq!(hub.send(invalid.unwrap()).await.status(), 401);
}
