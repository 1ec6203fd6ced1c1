//! Checks that a tenant's cluster and a new project get nothing that was meant for another object with their name.

use super::*;

const TAKEN: &str = "another project deploys to";

fn cluster(name: &str, servers: &[&str]) -> Value {
    json!({"metadata": {"name": name}, "spec": {"project": "shop", "servers": servers}})
}

async fn annotate(hub: &Hub, project: &str, annotations: Value) {
    let patch = json!({"metadata": {"annotations": annotations}});
    assert_eq!(hub.merge(&format!("{PROJECTS}/{project}"), &patch).await.code, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_take_a_destination_of_another_project() {
    let hub = Hub::shared(OWNER).await;
    annotate(&hub, "shop", json!({"windlass.io/tenant": "true"})).await;
    let destinations = json!([
        {"name": "north", "namespace": "*"},
        {"server": "windlass://south", "namespace": "*"},
        {"server": "https://west.example", "namespace": "*"},
    ]);
    hub.create(PROJECTS, &json!({"metadata": {"name": "ops"}, "spec": {"destinations": destinations}})).await;
    for taken in [cluster("north", &[]), cluster("south", &[]), cluster("till", &["https://west.example/"])] {
        hub.refuses("POST", CLUSTERS, &taken, TAKEN).await;
    }
    let url = json!({"spec": {"servers": ["https://west.example"]}});
    hub.refuses("PATCH", &format!("{CLUSTERS}/shop"), &url, TAKEN).await;
    let secret = json!({
        "metadata": {"name": "north", "labels": {"argocd.argoproj.io/secret-type": "cluster"}},
        "stringData": {"name": "north", "server": "https://till.example", "project": "shop"},
    });
    hub.refuses("POST", HUB_SECRETS, &secret, TAKEN).await;

    for name in ["east", "kiosk"] {
        let mut waiting = app(name, "default");
        waiting["spec"]["destination"] = json!({"name": name, "namespace": "web"});
        hub.create(APPLICATIONS, &waiting).await;
    }
    // The wildcards of `default` do not reach the tenant before the opt-in.
    hub.allows("POST", CLUSTERS, &cluster("kiosk", &[])).await;
    annotate(&hub, "default", json!({"windlass.io/tenant-clusters": "*"})).await;
    hub.refuses("POST", CLUSTERS, &cluster("east", &[]), TAKEN).await;
    hub.allows("POST", CLUSTERS, &cluster("till", &[])).await;
    hub.create(CLUSTERS, &cluster("north", &[])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_project_inherits_only_with_the_consent_of_an_administrator() {
    let hub = Hub::shared(OWNER).await;
    annotate(&hub, "shop", json!({"windlass.io/tenant": "true"})).await;
    assert_eq!(hub.delete(&format!("{PROJECTS}/shop"), &json!({})).await.code, 200);
    let shared = json!({"metadata": {"annotations": {"windlass.io/former-tenant": ""}}});
    hub.refuses("PATCH", &format!("{CLUSTERS}/shop"), &shared, "administrator").await;

    let mut project = json!({"metadata": {"name": "shop", "annotations": {"windlass.io/tenant": "true"}}, "spec": {}});
    let refused = hub.post(PROJECTS, &project).await;
    let names_all = ["argocd/shop", "shop/token", "Cluster"].iter().all(|it| refused.failure().contains(it));
    assert!(refused.code == 422 && names_all && !refused.failure().contains("bank"), "{}", refused.body);
    let by_guest = json!({"metadata": {"name": "shop", "annotations": {"windlass.io/inherit": "true"}}, "spec": {}});
    hub.refuses("POST", PROJECTS, &by_guest, "administrator").await;
    project["metadata"]["annotations"]["windlass.io/inherit"] = json!("true");
    hub.create(PROJECTS, &project).await;
}
