//! Tests the behaviour of the Argo CD gateway that a comparison with the real Argo CD cannot show.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::header;
use serde_json::{Value, json};

use super::fixture::{APPLICATIONS, Hub, TestResponse, application};

async fn rest(hub: &Hub, method: &str, path: &str, body: &Value) -> TestResponse {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    hub.request(method, &format!("/api/v1/{path}"), "application/json", body).await
}

#[tokio::test]
async fn an_upgraded_hub_cascades_only_after_the_setting_is_changed() {
    let hub = Hub::start().await;
    let delete = async |name: &str| {
        let mut web = application(name);
        web["metadata"]["finalizers"] = json!(["example.com/keep"]);
        hub.create(APPLICATIONS, &web).await;
        rest(&hub, "DELETE", &format!("applications/{name}?propagationPolicy=foreground"), &Value::Null).await
    };
    let before = delete("before").await;
    let warning = before.headers[header::WARNING].to_str().unwrap();
    assert!(before.code == 200 && warning.contains("windlass.cascade-by-default"), "{warning}");
    let settings = json!({"metadata": {"name": "argocd-cm"}, "data": {"windlass.cascade-by-default": "true"}});
    hub.create("/api/v1/namespaces/argocd/configmaps", &settings).await;
    let after = delete("after").await;
    assert!(after.code == 200 && !after.headers.contains_key(header::WARNING), "{}", after.body);
}

#[tokio::test]
async fn a_sync_is_refused_only_if_the_repository_has_answered() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("web")).await;
    let absent = rest(&hub, "POST", "applications/web/sync", &json!({"revision": "absent"})).await;
    assert!(absent.code == 400 && absent.body["code"] == 9, "{}", absent.body);
    assert_eq!(hub.get(&format!("{APPLICATIONS}/web")).await.body.get("operation"), None);
    let waiting = rest(&hub, "POST", "applications/web/sync", &json!({"revision": "unreachable"})).await;
    assert!(waiting.code == 200 && waiting.headers.contains_key(header::WARNING), "{}", waiting.body);
}

#[tokio::test]
async fn secrets_in_uploaded_files_are_masked() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("web")).await;
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"a": "hunter2"}});
    let chunk = json!({"chunk": {"chunk": STANDARD.encode(secret.to_string())}});
    let body = format!("{}\n{chunk}", json!({"query": {"name": "web"}}));
    let answer = hub.request("POST", "/api/v1/applications/manifestsWithFiles", "application/json", body).await;
    let manifest = answer.body["manifests"][0].as_str().unwrap();
    assert!(manifest.contains("Secret") && !manifest.contains("hunter2"), "{manifest}");
}

#[tokio::test]
async fn an_application_without_a_project_is_shown_in_the_default_project() {
    let hub = Hub::start().await;
    let mut bare = application("web");
    windlass_formats::json::remove(&mut bare, &["spec", "project"]);
    hub.create(APPLICATIONS, &bare).await;
    assert_eq!(rest(&hub, "GET", "applications/web", &Value::Null).await.body["spec"]["project"], "default");
    assert_eq!(rest(&hub, "GET", "applications", &Value::Null).await.body["items"][0]["spec"]["project"], "default");
    assert_eq!(hub.get(&format!("{APPLICATIONS}/web")).await.body["spec"].get("project"), None);
}

#[tokio::test]
async fn a_project_with_an_invalid_service_account_entry_is_refused() {
    let hub = Hub::start().await;
    for (server, namespace, account, code) in [
        ("!production", "web", "deployer", 400),
        ("*", "!kube-system", "deployer", 400),
        ("*", "[[web*", "deployer", 400),
        ("*", "web", " ", 400),
        ("*", "web", "bank/deployer", 400),
        ("*", "team-*", "bank:deployer", 200),
    ] {
        let entry = json!({"server": server, "namespace": namespace, "defaultServiceAccount": account});
        let project = json!({"metadata": {"name": "shop"}, "spec": {"destinationServiceAccounts": [entry]}});
        let response = rest(&hub, "POST", "projects", &json!({"project": project})).await;
        assert_eq!(response.code, code, "{entry}: {}", response.body);
        assert_eq!(response.body.to_string().contains("has an invalid format"), code == 400, "{}", response.body);
    }
}

#[tokio::test]
async fn the_local_cluster_is_named_once_without_upsert() {
    let (hub, server) = (Hub::start().await, "https://kubernetes.default.svc");
    let stored = json!({"metadata": {"name": "in-cluster"}, "spec": {"servers": [server]}});
    hub.create("/apis/windlass.io/v1alpha1/clusters", &stored).await;
    for (name, project, code) in [("local", "shop", 400), ("local", "", 200), ("local", "", 200), ("other", "", 400)] {
        let wanted = json!({"server": server, "name": name, "project": project, "labels": {"ring": "0"}});
        let response = rest(&hub, "POST", "clusters", &wanted).await;
        assert_eq!(response.code, code, "{wanted}: {}", response.body);
    }
    let cluster = rest(&hub, "GET", "clusters/local?id.type=name", &Value::Null).await.body;
    assert_eq!((&cluster["server"], &cluster["labels"]), (&json!(server), &json!({"ring": "0"})));
}
