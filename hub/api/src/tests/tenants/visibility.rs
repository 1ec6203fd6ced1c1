//! Checks what the routes of Argo CD's API admit, and what a tenant can learn about objects that it may not read.

use super::*;
use crate::argo::{permission::Access, routes};

#[tokio::test(flavor = "multi_thread")]
async fn every_rest_route_enforces_its_declared_permission() {
    let hub = Hub::shared(&[]).await;
    for (pattern, access) in routes::permissions().filter(|(_, access)| !matches!(access, Access::Public)) {
        let (method, path) = pattern.split_once(' ').unwrap();
        let method = if method == "*" { "GET" } else { method };
        let path = format!("/api/v1/{}", path.replace("/**", "").replace('*', "bank"));
        let anonymous = Request::builder().method(method).uri(&path).body(Body::empty()).unwrap();
        assert_eq!(hub.send(anonymous).await.status(), 401, "{pattern}");
        if !matches!(access, Access::SignedIn) {
            hub.refuses(method, &path, &Value::Null, "permission denied").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forbidden_application_looks_like_a_missing_one() {
    let hub = Hub::shared(&[]).await;
    let codes = async |method: &str, path: &str| {
        let forbidden = hub.guest(method, &path.replace("NAME", "bank"), &Value::Null).await;
        let missing = hub.guest(method, &path.replace("NAME", "none"), &Value::Null).await;
        assert_eq!(forbidden.failure(), missing.failure().replace("none", "bank"), "{method} {path}");
        [forbidden.code, missing.code]
    };
    hub.grant(OWNER).await;
    for (method, part) in [("GET", ""), ("DELETE", ""), ("POST", "/sync"), ("GET", "/logs"), ("GET", "/manifests")] {
        assert_eq!(codes(method, &format!("/api/v1/applications/NAME{part}")).await, [403; 2]);
        assert_eq!(codes(method, &format!("/api/v1/applications/NAME{part}?project=shop")).await, [404; 2]);
    }
    hub.grant(&["applications, \"{get,sync,delete}\", shop/*", "clusters, get, shop/*"]).await;
    for (method, part) in [("GET", ""), ("PATCH", ""), ("DELETE", ""), ("GET", "/events"), ("GET", "/manifests")] {
        assert_eq!(codes(method, &format!("{APPLICATIONS}/NAME{part}")).await, [403; 2]);
    }
    assert_eq!(codes("GET", &format!("{CLUSTERS}/NAME")).await, [403; 2]);
    // A creation would reveal only the names that the caller may create.
    hub.grant(&["applications, *, shop/web-*", "clusters, *, shop/windlass://web-*"]).await;
    for kind in [APPLICATIONS, CLUSTERS] {
        assert_eq!(codes("GET", &format!("{kind}/NAME")).await, [403; 2]);
        assert_eq!(hub.guest("GET", &format!("{kind}/web-1"), &Value::Null).await.code, 404);
    }
    hub.grant(&["applications, get, *"]).await;
    assert_eq!(hub.guest("GET", "/api/v1/applications/none", &Value::Null).await.code, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn overwrites_are_shown_only_to_an_editor() {
    let hub = Hub::shared(&["applications, get, shop/*"]).await;
    let (path, edit) = ("/api/v1/applications/shop/overwrites", json!({"spec": app("shop", "shop")["spec"]}));
    hub.refuses("POST", path, &edit, "applications, update, shop/shop").await;
    hub.grant(OWNER).await;
    hub.allows("POST", path, &edit).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_gets_the_connection_state_of_the_stored_url() {
    const CHECKS: &str = "/apis/windlass.io/v1alpha1/repositorychecks";
    let hub = Hub::shared(&["repositories, get, shop/*"]).await;
    for (name, stored, shown, status) in [
        ("a", "https://ci:right@git.test/a", "https://git.test/a", "Successful"),
        ("b", "https://charts.test/b?sig=right", "https://charts.test/b?***", "Successful"),
        ("c", "https://ci:hunter2@git.test/c?sig=hunter2", "https://git.test/c?***", "Failed"),
    ] {
        let mut secret = repository(name, "shop");
        secret["stringData"] = json!({"url": stored, "project": "shop"});
        hub.create(HUB_SECRETS, &secret).await;
        let list = hub.allows("GET", "/api/v1/repositories", &Value::Null).await;
        let item = list["items"].as_array().unwrap().iter().find(|item| item["repo"] == shown);
        assert_eq!(item.unwrap()["connectionState"]["status"], status, "{list}");

        let mut request = json!({"secretName": name, "spec": {"url": shown, "project": "shop"}});
        let check = hub.allows("POST", CHECKS, &request).await;
        assert_eq!(check["status"]["connection"], status, "{check}");
        assert!(!format!("{list}{check}").contains("hunter2"), "{list}{check}");
        request["secretName"] = json!("bank");
        assert_eq!(hub.guest("POST", CHECKS, &request).await.code, 404);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn masked_annotations_stay_masked_on_clusters() {
    let hub = Hub::shared(&["clusters, get, shop/*"]).await;
    let data = json!({"resource.sensitive.mask.annotations": "api-key"});
    hub.create(SETTINGS, &json!({"metadata": {"name": "argocd-cm"}, "data": data})).await;
    let own = format!("{CLUSTERS}/shop");
    hub.merge(&own, &json!({"metadata": {"annotations": {"api-key": "hunter2"}}})).await;
    let mut shown = vec![Lines::open_as(&hub, "guest", &format!("{CLUSTERS}?watch=1")).await.next().await.unwrap()];
    for path in [own.as_str(), CLUSTERS, "/api/v1/clusters"] {
        shown.push(hub.allows("GET", path, &Value::Null).await);
    }
    for form in ["Table", "PartialObjectMetadata"] {
        let request = Request::get(&own).header(header::AUTHORIZATION, "Bearer guest-token");
        let request = request.header(header::ACCEPT, format!("application/json;as={form};g=meta.k8s.io;v=v1"));
        shown.push(read(hub.send(request.body(Body::empty()).unwrap()).await).await.body);
    }
    for text in shown.iter().map(Value::to_string) {
        assert!(text.contains("++++++++") && !text.contains("hunter2"), "{text}");
    }
    hub.grant(OWNER).await;
    assert_eq!(hub.allows("GET", &own, &Value::Null).await["metadata"]["annotations"]["api-key"], "hunter2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_reads_its_shared_clusters_but_no_policy_of_the_control_namespace() {
    let hub = Hub::shared(&["applications, *, shop/shop/*", "namespaces, *, shop", "projects, *, shop"]).await;
    let (project, details) = (format!("{PROJECTS}/shop"), "/api/v1/projects/shop/detailed");
    let spec = json!({"destinations": [{"name": "eu", "namespace": "shop"}]});
    hub.merge(&project, &json!({"metadata": {"annotations": {"windlass.io/tenant": "true"}}, "spec": spec})).await;
    hub.create(CLUSTERS, &json!({"metadata": {"name": "eu", "labels": {"env": "prod"}}, "spec": {}})).await;
    let policies = |scope: &str| format!("/apis/windlass.io/v1alpha1{scope}/rolloutpolicies");
    for scope in ["/namespaces/argocd", "/namespaces/shop"] {
        hub.create(&policies(scope), &json!({"metadata": {"name": "slow"}, "spec": {"steps": [{"name": "all"}]}}))
            .await;
    }
    assert_eq!(hub.sees(&policies("")).await, ["shop/slow"]);
    hub.refuses("GET", &policies("/namespaces/argocd"), &Value::Null, "").await;
    let shared = json!([{"metadata": {"name": "eu", "labels": {"env": "prod"}}, "status": {"recipient": ""}}]);
    assert_eq!(hub.allows("GET", details, &Value::Null).await["sharedClusters"], shared);
    let widened = json!({"metadata": {"annotations": {"windlass.io/own-cluster-resources": "*/*"}}});
    hub.refuses("PATCH", &project, &widened, "administrator").await;
    let private = json!({"metadata": {"annotations": {"windlass.io/private-clusters": "true"}}});
    hub.refuses("PATCH", &project, &private, "administrator").await;

    hub.grant(&["applications, get, bank/bank", "projects, get, shop"]).await;
    assert_eq!(hub.sees(&policies("")).await[0], "argocd/slow");
    assert_eq!(hub.allows("GET", details, &Value::Null).await["sharedClusters"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_gets_the_manifests_of_a_history_entry_with_other_sources() {
    let hub = Hub::shared(&["applications, get, shop/*"]).await;
    let (path, source) =
        (format!("{APPLICATIONS}/shop"), json!({"repoURL": "https://git.example/shop", "path": "old"}));
    let history = json!([
        {"id": 0, "revision": "a", "source": source, "deployedAt": "2026-01-01T00:00:00Z"},
        {"id": 1, "revisions": ["b", "c"], "sources": [source, source], "deployedAt": "2026-01-02T00:00:00Z"},
    ]);
    assert_eq!(hub.merge(&format!("{path}/status"), &json!({"status": {"history": history}})).await.code, 200);
    let get = async |query: &str| hub.guest("GET", &format!("{path}/manifests?{query}"), &Value::Null).await;
    // The test's backend returns the Application that it was given.
    let spec = get("history=0").await.body["items"][0]["spec"].clone();
    assert_eq!((&spec["source"]["path"], &spec["source"]["targetRevision"]), (&json!("old"), &json!("a")));
    let spec = get("history=1").await.body["items"][0]["spec"].clone();
    assert_eq!((&spec["source"], &spec["sources"][1]["targetRevision"]), (&Value::Null, &json!("c")));
    assert_eq!(get("history=2").await.code, 404);
    assert_eq!(get("history=0&revision=b").await.code, 400);
}
