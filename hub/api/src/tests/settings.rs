//! Checks that a write changes only its target object, and that every setting or parameter without effect causes a
//! warning.

use http::header;
use serde_json::{Value, json};
use windlass_formats::percent;

use super::fixture::{APPLICATIONS, CLUSTERS, Hub, TestResponse, application};

const CONTROL: &str = "/api/v1/namespaces/argocd";

async fn rest(hub: &Hub, request: &str, body: Value) -> TestResponse {
    let (method, path) = request.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    hub.request(method, &format!("/api/v1/{path}"), "application/json", body).await
}

fn warnings(answer: &TestResponse) -> Vec<&str> {
    answer.headers.get_all(header::WARNING).iter().map(|warning| warning.to_str().unwrap()).collect()
}

#[track_caller]
fn assert_warns(answer: &TestResponse, fragment: &str) {
    let warnings = warnings(answer);
    assert!(answer.code < 300, "{}", answer.body);
    assert_eq!(warnings.iter().filter(|warning| warning.contains(fragment)).count(), 1, "{warnings:?}");
}

fn cluster(name: &str, labels: &Value) -> Value {
    json!({"metadata": {"name": name, "labels": labels}, "spec": {"project": "default"}})
}

#[tokio::test]
async fn write_credentials_never_touch_read_credentials() {
    let hub = Hub::start().await;
    let url = "https://git.example/shop";
    for (root, field) in [("repocreds", "url"), ("repositories", "repo")] {
        let credentials = |user: &str| json!({field: url, "username": user, "password": "right"});
        assert_eq!(rest(&hub, &format!("POST {root}"), credentials("reader")).await.code, 200);
        let one = format!("write-{root}/{}", percent::encode(url));
        for request in [
            format!("POST write-{root}?upsert=true"),
            format!("PUT {one}"),
            format!("DELETE {one}"),
            format!("GET write-{root}"),
        ] {
            assert_eq!(rest(&hub, &request, credentials("writer")).await.code, 501, "{request}");
        }
        assert_eq!(rest(&hub, &format!("GET {root}"), Value::Null).await.body["items"][0]["username"], "reader");
    }
}

#[tokio::test]
async fn a_repository_is_selected_by_url_and_project() {
    let hub = Hub::start().await;
    let url = "https://git.example/shop";
    let one = format!("repositories/{}", percent::encode(url));
    let entry = |project: &str, user: &str| json!({"repo": url, "project": project, "username": user});
    for project in ["", "a", "b"] {
        assert_eq!(rest(&hub, "POST repositories?validate=false", entry(project, "old")).await.code, 200);
    }
    for project in ["", "a", "b"] {
        assert_eq!(rest(&hub, &format!("PUT {one}"), entry(project, &format!("new-{project}"))).await.code, 200);
    }
    assert_eq!(rest(&hub, &format!("PUT {one}"), entry("c", "other")).await.code, 404);
    assert_eq!(rest(&hub, &format!("DELETE {one}"), Value::Null).await.code, 200);
    assert_eq!(rest(&hub, &format!("PUT {one}"), json!({"repo": url, "username": "global"})).await.code, 404);
    assert_eq!(rest(&hub, &format!("DELETE {one}"), Value::Null).await.code, 400, "two projects have it");
    let left = rest(&hub, "GET repositories", Value::Null).await.body;
    let mut left: Vec<_> =
        left["items"].as_array().unwrap().iter().map(|it| format!("{} {}", it["project"], it["username"])).collect();
    left.sort();
    assert_eq!(left, [r#""a" "new-a""#, r#""b" "new-b""#]);
}

#[tokio::test]
async fn a_cluster_update_changes_only_the_named_fields() {
    let hub = Hub::start().await;
    hub.create(CLUSTERS, &cluster("east", &json!({"ring": "1"}))).await;
    let put =
        async |query: &str, body: Value| rest(&hub, &format!("PUT clusters/east?id.type=name{query}"), body).await;
    let state =
        |answer: TestResponse| json!([answer.body["labels"], answer.body["annotations"], answer.body["project"]]);
    let body = json!({"labels": {}, "annotations": {"a": "b"}, "project": "", "name": "west"});
    assert_eq!(state(put("&updatedFields=annotations", body).await), json!([{"ring": "1"}, {"a": "b"}, "default"]));
    for (query, body) in [
        ("&updatedFields=label", json!({"labels": {}})),
        ("&updateFields=annotations", json!({"labels": {}})),
        ("", json!({"labels": {}, "server": "https://west"})),
        ("&name=west", json!({"labels": {}})),
    ] {
        assert_eq!(put(query, body).await.code, 400, "{query}");
    }
    let unchanged = put("", rest(&hub, "GET clusters/east?id.type=name", Value::Null).await.body).await;
    assert_eq!((warnings(&unchanged).len(), &unchanged.body["labels"]), (0, &json!({"ring": "1"})));
    assert_warns(&put("", json!({"shard": 2})).await, "shard");
    let cleared = put("&updatedFields=labels&updatedFields=project", json!({})).await;
    assert_eq!(state(cleared), json!([{}, {"a": "b"}, ""]));
}

#[tokio::test]
async fn a_cluster_is_returned_as_it_was_written_except_for_its_credentials() {
    let hub = Hub::start().await;
    let config = json!({"awsAuthConfig": {"clusterName": "prod"}, "tlsClientConfig": {"insecure": true}});
    for (request, name) in [("POST clusters", "gke_acme_eu"), ("PUT clusters/gke_acme_eu?id.type=name", "gke_acme_us")]
    {
        let wanted =
            json!({"server": "https://eks", "name": name, "annotations": {"a": "b"}, "shard": 1, "config": config});
        let mut sent = wanted.clone();
        sent["config"]["bearerToken"] = json!("not-to-be-stored");
        let written = rest(&hub, request, sent).await;
        assert_eq!(written.code, 200, "{}", written.body);
        let read = rest(&hub, &format!("GET clusters/{name}?id.type=name"), Value::Null).await.body;
        assert!(wanted.as_object().unwrap().iter().all(|(field, value)| read[field] == *value), "{read}");
        let stored = hub.get(&format!("{CLUSTERS}/gke-acme-eu")).await;
        assert!(stored.code == 200 && !stored.body.to_string().contains("not-to-be-stored"));
    }
}

#[tokio::test]
async fn a_cluster_gets_neither_the_name_of_another_nor_a_proxy_password() {
    let hub = Hub::start().await;
    for name in ["blue", "green"] {
        hub.create(CLUSTERS, &cluster(name, &json!({}))).await;
    }
    for (request, body, code) in [
        ("PUT clusters/blue?id.type=name", json!({"name": "Old"}), 200),
        ("PUT clusters/green?id.type=name", json!({"name": "Old"}), 400),
        ("PUT clusters/green?id.type=name", json!({"name": "blue"}), 400),
        ("POST clusters", json!({"server": "https://new", "name": "Old"}), 400),
        ("POST clusters", json!({"server": "https://new", "config": {"proxyUrl": "http://u:p@proxy"}}), 400),
        ("PUT clusters/green?id.type=name", json!({"config": {"proxyUrl": "http://u:p@proxy"}}), 400),
        ("PUT clusters/green?id.type=name", json!({"config": {"proxyUrl": "http://proxy"}}), 200),
    ] {
        assert_eq!(rest(&hub, request, body.clone()).await.code, code, "{request} {body}");
    }
}

#[tokio::test]
async fn the_hubs_annotations_are_neither_returned_nor_removed() {
    let hub = Hub::start().await;
    let projects = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";
    for (collection, root, query, annotation) in [
        (CLUSTERS, "clusters", "?id.type=name", "windlass.io/kube-system-uid"),
        (projects, "projects", "", "windlass.io/kept-settings"),
    ] {
        hub.create(collection, &json!({"metadata": {"name": "a", "annotations": {annotation: "x"}}, "spec": {}})).await;
        let read = rest(&hub, &format!("GET {root}/a{query}"), Value::Null).await.body;
        assert!(!read.to_string().contains(&format!("\"{annotation}\"")), "{read}");
        let body = if root == "projects" { json!({"project": read}) } else { read };
        assert_eq!(rest(&hub, &format!("PUT {root}/a{query}"), body).await.code, 200);
        assert_eq!(hub.get(&format!("{collection}/a")).await.body["metadata"]["annotations"][annotation], "x");
    }
}

#[tokio::test]
async fn a_cluster_and_its_secret_stay_linked() {
    let hub = Hub::start().await;
    let labels = json!({"argocd.argoproj.io/secret-type": "cluster", "ring": "1"});
    let uid = hub.create(CLUSTERS, &cluster("east", &labels)).await["metadata"]["uid"].clone();
    let mut secret =
        json!({"metadata": {"name": "s", "labels": labels}, "stringData": {"name": "east", "server": "https://east"}});
    let (manifest, path) = (secret.to_string(), format!("{CONTROL}/secrets/s"));
    secret["metadata"]["annotations"] = json!({"windlass.io/cluster": uid});
    hub.create(&format!("{CONTROL}/secrets"), &secret).await;
    let replaced = hub.request("PUT", &path, "application/json", manifest).await;
    assert_eq!(replaced.body["metadata"]["annotations"]["windlass.io/cluster"], uid);

    let updated = rest(&hub, "PUT clusters/east?id.type=name", json!({"labels": {"zone": "a"}})).await;
    assert_eq!(warnings(&updated), [""; 0]);
    let expected = json!({"argocd.argoproj.io/secret-type": "cluster", "zone": "a"});
    assert_eq!(updated.body["labels"], json!({"zone": "a"}));
    assert_eq!(hub.get(&path).await.body["metadata"]["labels"], expected);
    let direct = hub.merge(&format!("{CLUSTERS}/east"), &json!({"metadata": {"labels": {"zone": "b"}}})).await;
    assert_warns(&direct, "come from the Secret argocd/s");
    assert_eq!(rest(&hub, "DELETE clusters/east?id.type=name", Value::Null).await.code, 200);
    assert_eq!(hub.get(&path).await.code, 404, "the Secret has the cluster's credentials");
}

#[tokio::test]
async fn a_write_to_an_application_of_another_project_is_refused() {
    let hub = Hub::start().await;
    let created = hub.create(APPLICATIONS, &application("web")).await;
    let resource = "kind=Service&resourceName=web&project=other";
    for (request, body) in [
        ("POST applications/web/sync".to_owned(), json!({"project": "other"})),
        ("POST applications/web/rollback".to_owned(), json!({"project": "other", "id": 0})),
        ("PATCH applications/web".to_owned(), json!({"project": "other", "patchType": "merge", "patch": "{}"})),
        ("PUT applications/web?project=other&validate=false".to_owned(), application("web")),
        ("POST applications?project=other&validate=false&upsert=true".to_owned(), application("web")),
        (format!("DELETE applications/web/resource?{resource}"), Value::Null),
        (format!("POST applications/web/resource?{resource}"), json!("{}")),
        (format!("POST applications/web/resource/actions?{resource}"), json!("restart")),
        ("POST applications/web/resource/actions/v2".to_owned(), json!({"project": "other", "action": "restart"})),
    ] {
        assert_eq!(rest(&hub, &request, body).await.code, 404, "{request}");
    }
    for (request, code) in [
        ("PUT applications/web?appNamespace=default&validate=false", 404),
        ("DELETE applications/web?propagationPolicy=orphan", 400),
        ("DELETE applications/web?dryRun=true", 400),
    ] {
        let body = if request.starts_with("PUT") { application("web") } else { Value::Null };
        assert_eq!(rest(&hub, request, body).await.code, code, "{request}");
    }
    let dry = hub.delete(&format!("{APPLICATIONS}/web/managedresources?{resource}&dryRun=All"), &Value::Null).await;
    assert!(dry.code == 400 && dry.failure().contains("dryRun"), "{}", dry.body);
    assert_eq!(hub.get(&format!("{APPLICATIONS}/web")).await.body["metadata"], created["metadata"]);
    assert_eq!(rest(&hub, "POST applications/web/sync", json!({"project": "default"})).await.code, 200);
}

#[tokio::test]
async fn settings_without_effect_are_reported_on_write_and_afterwards() {
    let hub = Hub::start().await;
    let mut web = application("web");
    web["spec"]["syncPolicy"] = json!({"syncOptions": ["CreateNamspace=true"]});
    let created = rest(&hub, "POST applications?validate=false&colour=red", web).await;
    assert_warns(&created, "did you mean `CreateNamespace=true`?");
    assert_warns(&created, "query parameter `colour`");
    let listed = hub.get(APPLICATIONS).await.body;
    assert_eq!(listed["items"][0]["status"]["conditions"][0]["type"], "UnsupportedWarning");
    let sync = rest(&hub, "POST applications/web/sync", json!({"syncOptions": ["Prune=no"]})).await;
    assert_warns(&sync, "Prune=no");

    let keys: serde_json::Map<_, _> = (0..30).map(|index| (format!("ui.key{index}"), json!("hunter2"))).collect();
    let settings = json!({"metadata": {"name": "argocd-cm"}, "data": keys});
    assert_warns(
        &hub.post(&format!("{CONTROL}/configmaps?fieldValidation=Ignore"), &settings).await,
        "11 more warnings",
    );
    let repository = json!({"repo": "https://git.example/shop", "password": "hunter2", "forceHttpBasicAuth": true});
    let registered = rest(&hub, "POST repositories?validate=false", repository).await;
    assert_warns(&registered, "not supported");

    let stored = rest(&hub, "GET settings/warnings", Value::Null).await.body;
    assert_eq!(stored["items"].as_array().unwrap().len(), 31, "{stored}");
    assert!(stored.to_string().contains("forceHttpBasicAuth") && !stored.to_string().contains("hunter2"));
    let request = http::Request::get("/api/v1/settings/warnings").header(header::AUTHORIZATION, "Bearer guest-token");
    let guest = super::fixture::read(hub.send(request.body(axum::body::Body::empty()).unwrap()).await).await;
    assert_eq!(guest.body["items"], json!([]));
}

#[tokio::test]
async fn a_bad_notification_key_is_stored_and_reported() {
    let hub = Hub::start().await;
    let settings = |data: Value| json!({"metadata": {"name": "argocd-notifications-cm"}, "data": data});
    let data = json!({"trigger.broken": "- when: app.(\n  send: [t]", "template.t": "message: text"});
    let answer = hub.post(&format!("{CONTROL}/configmaps"), &settings(data)).await;
    assert_warns(&answer, "trigger.broken");
    assert!(!warnings(&answer).concat().contains("template.t"));
    assert!(hub.get("/api/v1/settings/warnings").await.body.to_string().contains("trigger.broken"));
    assert_warns(&hub.post("/api/v1/namespaces/default/configmaps", &settings(json!({}))).await, "selfservice.enabled");

    let mut subscribed = application("shop");
    subscribed["metadata"]["annotations"] = json!({"notifications.argoproj.io/subscriptions": "not: a list"});
    assert_warns(&hub.post(APPLICATIONS, &subscribed).await, "notifications.argoproj.io/subscriptions");
}

#[tokio::test(flavor = "multi_thread")]
async fn notification_services_are_checked_with_their_secret() {
    let hub = Hub::start().await;
    let secret = json!({"metadata": {"name": "argocd-notifications-secret"}, "stringData": {"url": "not a URL"}});
    assert_eq!(hub.post(&format!("{CONTROL}/secrets"), &secret).await.code, 201);
    let data = json!({"service.slack": "token: $absent", "service.webhook.ops": "url: $url"});
    let settings = json!({"metadata": {"name": "argocd-notifications-cm"}, "data": data});
    let answer = hub.post(&format!("{CONTROL}/configmaps"), &settings).await;
    assert_warns(&answer, "absent");
    assert_warns(&answer, "service.webhook.ops");
    assert!(!warnings(&answer).concat().contains("not a URL"));

    let annotations = json!({"notifications.argoproj.io/subscribe.on-cluster-disconected.slack": "ops"});
    let east = json!({"metadata": {"name": "east", "annotations": annotations}});
    assert_warns(&hub.post("/apis/windlass.io/v1alpha1/clusters", &east).await, "on-cluster-disconnected");
}

#[tokio::test]
async fn a_rollback_replaces_a_waiting_sync_only_on_request_and_inherits_nothing_from_it() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("web")).await;
    let history = json!([{"id": 0, "revision": "abc", "deployedAt": "2026-01-01T00:00:00Z"}]);
    hub.merge(&format!("{APPLICATIONS}/web/status"), &json!({"status": {"history": history}})).await;
    let sync = json!({"prune": true, "strategy": {"hook": {"force": true}}});
    assert_eq!(rest(&hub, "POST applications/web/sync", sync).await.code, 200);
    for refused in [
        json!({}),
        json!({"terminateOperation": true, "dryRun": true}),
        json!({"terminateOperation": true, "keepResources": true, "prune": true}),
    ] {
        assert_eq!(rest(&hub, "POST applications/web/rollback", refused.clone()).await.code, 400, "{refused}");
    }
    let body = json!({"terminateOperation": true, "keepResources": true, "infos": [{"name": "ticket", "value": "7"}]});
    let started = rest(&hub, "POST applications/web/rollback", body).await;
    assert_eq!((started.code, warnings(&started)), (200, Vec::new()), "{}", started.body);
    let operation = &started.body["operation"];
    assert_eq!(operation["sync"], json!({"revision": "abc", "syncStrategy": {"apply": {}}}));
    let names = Vec::from_iter(operation["info"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()));
    assert_eq!(
        names,
        ["windlass.io/history-id", "windlass.io/keep-resources", "windlass.io/terminate-operation", "ticket"]
    );
}
