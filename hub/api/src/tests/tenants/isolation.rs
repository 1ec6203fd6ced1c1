//! Checks that a tenant cannot reach another tenant's objects through any field that refers to an object by name.

use super::*;

fn set(project: &str, generator: &Value) -> Value {
    let template = json!({"metadata": {"name": "x"}, "spec": app("", project)["spec"]});
    json!({"kind": "ApplicationSet", "metadata": {"name": "set"}, "spec": {"generators": [generator], "template": template}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_escalate_its_permissions() {
    let hub = Hub::shared(OWNER).await;
    let project = format!("{PROJECTS}/shop");
    hub.refuses(
        "PATCH",
        &format!("{SETTINGS}/argocd-rbac-cm"),
        &json!({"data": {"policy.default": "role:admin"}}),
        "denied",
    )
    .await;
    hub.refuses("POST", SETTINGS, &config_map("argocd-cm"), "denied").await;
    hub.refuses("POST", HUB_SECRETS, &repository("argocd-secret", "shop"), "administrator access").await;
    hub.refuses("PATCH", &format!("{HUB_SECRETS}/windlass-accounts"), &json!({}), "denied").await;
    for annotation in ["windlass.io/hub-objects", "windlass.io/child-projects"] {
        hub.refuses("PATCH", &project, &json!({"metadata": {"annotations": {annotation: "*"}}}), annotation).await;
    }
    hub.refuses("PATCH", &project, &json!({"spec": {"sourceNamespaces": ["*"]}}), "sourceNamespaces").await;
    hub.refuses(
        "PATCH",
        &project,
        &json!({"spec": {"destinations": [{"server": "*", "namespace": "*"}]}}),
        "destination in-cluster",
    )
    .await;
    let policies =
        ["p, proj:shop:all, *, *, *, allow", "p, proj:shop:all, hubs, *, *, allow", "p, guest, *, *, *, allow"];
    let roles = json!([{"name": "all", "groups": ["guest"], "policies": policies}, {"name": "g", "policies": ["g, guest, role:admin"]}]);
    hub.allows("PATCH", &project, &json!({"spec": {"roles": roles}})).await;
    for path in [
        BANK,
        "/apis/windlass.io/v1alpha1/hubbackup",
        "/apis/windlass.io/v1alpha1/auditrecords",
        "/api/v1/namespaces/bank/secrets",
    ] {
        hub.refuses("GET", path, &Value::Null, "denied").await;
    }
    let policy = json!({"metadata": {"name": "careful"}, "spec": {"soak": "1s"}});
    hub.refuses("POST", "/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies", &policy, "projects, create, *")
        .await;
    hub.allows("POST", "/apis/windlass.io/v1alpha1/namespaces/shop/rolloutpolicies", &policy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_cannot_be_created_in_or_moved_to_another_tenant() {
    let hub = Hub::shared(OWNER).await;
    let (own, to_bank) = (format!("{APPLICATIONS}/shop"), json!({"spec": {"project": "bank"}}));
    hub.refuses("PATCH", &own, &to_bank, "applications, create, bank/shop").await;
    hub.refuses("PATCH", &format!("{APPLICATIONS}/bank"), &json!({"spec": {"project": "shop"}}), "denied").await;
    hub.refuses("POST", APPLICATIONS, &app("new", "bank"), "bank/new").await;
    hub.refuses("POST", &format!("{own}/manifests"), &app("shop", "bank"), "bank/shop").await;
    hub.refuses("POST", &format!("{ARGO}/namespaces/bank/applications"), &app("new", "shop"), "denied").await;
    let uid = hub.create(SETS, &set("bank", &json!({"list": {"elements": []}}))).await["metadata"]["uid"].clone();
    let owner = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "name": "other", "uid": uid});
    hub.refuses("PATCH", &own, &json!({"metadata": {"ownerReferences": [owner]}}), "ownerReferences").await;
    hub.refuses("POST", &format!("{SETS}/set/undelete"), &json!({}), "denied").await;

    for project in ["bank", ""] {
        hub.refuses(
            "PATCH",
            &format!("{HUB_SECRETS}/shop"),
            &json!({"stringData": {"project": project}}),
            "repositories, create",
        )
        .await;
        let check = json!({"spec": {"url": url("bank"), "project": project}});
        hub.refuses("POST", "/apis/windlass.io/v1alpha1/repositorychecks", &check, "repositories, create").await;
    }
    hub.refuses("POST", &format!("{CLUSTERS}/bank/token"), &json!({}), "denied").await;
    for server in ["windlass://bank", "https://kubernetes.default.svc/"] {
        hub.refuses("PATCH", &format!("{CLUSTERS}/shop"), &json!({"spec": {"servers": [server]}}), "is reserved").await;
    }
    hub.refuses(
        "POST",
        CLUSTERS,
        &json!({"metadata": {"name": "in-cluster"}, "spec": {"project": "shop"}}),
        "is reserved",
    )
    .await;
    hub.allows("POST", CLUSTERS, &json!({"metadata": {"name": "edge"}, "spec": {"project": "shop"}})).await;
    hub.grant(&["applications, update, shop/*", "applications, create, bank/*"]).await;
    hub.allows("PATCH", &own, &to_bank).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_repository_request_names_only_the_missing_permission() {
    let hub = Hub::shared(OWNER).await;
    for (path, field) in [("repositories", "repo"), ("repositories?validate=false", "repo"), ("repocreds", "url")] {
        let answer = hub.guest("POST", &format!("/api/v1/{path}"), &json!({field: url("other")})).await;
        let message = answer.body["message"].as_str().unwrap();
        assert!(answer.code == 403 && message.contains("permission denied: repositories, create"), "{message}");
        assert!(!message.contains("secrets") && !message.contains("/apis/"), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn generators_read_only_what_their_author_could() {
    let hub = Hub::shared(OWNER).await;
    let git = |url: &str| json!({"git": {"repoURL": url, "revision": "main", "files": [{"path": "*"}]}});
    let forge = |field: &str, value: Value| json!({"scmProvider": {"github": {"organization": "o", field: value}}});
    let token = |name: &str| forge("tokenRef", json!({"secretName": name, "key": "password"}));
    let list = json!({"list": {"elements": []}});
    let nested = |generator: Value| json!({"matrix": {"generators": [list, generator]}});
    let roots =
        json!({"pullRequest": {"gitlab": {"project": "p", "caRef": {"configMapName": "argocd-rbac-cm", "key": "k"}}}});
    for (project, generator, words) in [
        ("{{p}}", list.clone(), "applicationsets, create"),
        ("shop/{{p}}", list.clone(), "project is templated"),
        (
            "shop",
            json!({"list": {"elements": [], "template": {"metadata": {}, "spec": app("", "bank")["spec"]}}}),
            "bank/set",
        ),
        ("shop", token("bank"), "Secret argocd/bank"),
        ("shop", nested(token("{{name}}")), "a generator refers to"),
        ("shop", forge("appSecretName", json!("bank")), "Secret argocd/bank"),
        ("shop", roots, "administrator access"),
        ("shop", json!({"plugin": {"configMapRef": {"name": "p"}}}), "plugin generator"),
        (
            "shop",
            json!({"clusterDecisionResource": {"configMapRef": "p", "name": "n"}}),
            "clusterDecisionResource generator",
        ),
    ] {
        hub.refuses("POST", SETS, &set(project, &generator), words).await;
        hub.refuses("POST", &format!("{SETS}/generate"), &set(project, &generator), words).await;
    }
    let own = format!("{ARGO}/namespaces/shop/applicationsets?dryRun=All");
    hub.allows("POST", SETS, &set("shop", &nested(git(&url("bank"))))).await;
    let bare = hub.allows("PATCH", &format!("{SETS}/set"), &json!({"metadata": {"annotations": null}})).await;
    assert_eq!(bare["metadata"]["annotations"]["windlass.io/project-repositories-only"], "true");
    let oci = json!({"oci": {"repoURL": "oci://registry.example/bank", "revision": "v1", "files": [{"path": "*"}]}});
    let made = hub.allows("POST", &own, &set("shop", &nested(oci))).await;
    assert_eq!(made["metadata"]["annotations"]["windlass.io/project-repositories-only"], "true");
    hub.allows("POST", &own, &set("shop", &token("token"))).await;
    let made = hub.allows("POST", &own, &set("shop", &nested(json!({"clusters": {}})))).await;
    let state = hub.replica.state();
    let all = windlass_decide::planner::Applications::cluster_views(&state);
    let seen = windlass_decide::access::sets::own_clusters(&state, &made, &all).unwrap();
    assert_eq!(seen.iter().map(|cluster| &cluster.name).collect::<Vec<_>>(), ["shop"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_clusters_url_is_rejected_in_any_spelling() {
    let hub = Hub::shared(OWNER).await;
    hub.merge(&format!("{CLUSTERS}/bank"), &json!({"spec": {"servers": ["https://bank"]}})).await;
    hub.refuses(
        "PATCH",
        &format!("{CLUSTERS}/shop"),
        &json!({"spec": {"servers": ["https://bank/"]}}),
        "another cluster",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dangling_owners_masked_values_and_impersonation_are_rejected() {
    let hub = Hub::shared(&["applications, get, bank/*", "applications, update, bank/*"]).await;
    let path = format!("{APPLICATIONS}/bank");
    let gone = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "name": "old", "uid": "gone"});
    hub.refuses("PATCH", &path, &json!({"metadata": {"ownerReferences": [gone]}}), "delete").await;
    let masked = json!({"data": {"password": "++++++++"}});
    assert_eq!(hub.merge(&format!("{HUB_SECRETS}/bank"), &masked).await.code, 422);
    let request =
        Request::get(&path).header(header::AUTHORIZATION, "Bearer guest-token").header("Impersonate-User", "ann");
    assert!(read(hub.send(request.body(Body::empty()).unwrap()).await).await.failure().contains("--as"));
}
