//! Tests of passwords in the URLs of Applications, and of syncs that would decrypt Helm values.

use super::*;

const STORED: &str = "https://ci:hunter2@git.example/shop";
const MASKED: &str = "https://***@git.example/shop";

async fn hub_with_password() -> Hub {
    let hub = Hub::shared(OWNER).await;
    hub.allows("PATCH", SHOP, &json!({"spec": {"source": {"repoURL": STORED}}})).await;
    hub
}

async fn stored_url(hub: &Hub) -> Value {
    hub.get(&format!("{SHOP}?revealPasswords=true")).await.body["spec"]["source"]["repoURL"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_role_reads_the_password_in_an_applications_url() {
    let hub = hub_with_password().await;
    let list = format!("{ARGO}/namespaces/shop/applications");
    let mut shown = vec![
        Lines::open_as(&hub, "guest", &format!("{list}?watch=1")).await.next().await.unwrap(),
        hub.allows("GET", &format!("{SHOP}?revealPasswords=true"), &Value::Null).await,
    ];
    for path in [SHOP, list.as_str(), "/api/v1/applications"] {
        shown.extend([hub.get(path).await.body, hub.allows("GET", path, &Value::Null).await]);
    }
    for text in shown.iter().map(Value::to_string) {
        assert!(text.contains(MASKED) && !text.contains("hunter2"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_is_written_back_keeps_the_password_in_its_url() {
    let hub = hub_with_password().await;
    let mut read = hub.allows("GET", SHOP, &Value::Null).await;
    read["spec"]["source"]["path"] = json!("edited");
    hub.allows("PUT", SHOP, &read).await;
    assert_eq!(stored_url(&hub).await, STORED);

    let moved = json!({"spec": {"source": {"repoURL": "https://***@other.example/shop"}}});
    assert_eq!(hub.guest("PATCH", SHOP, &moved).await.code, 400);
    assert_eq!(stored_url(&hub).await, STORED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_password_in_helm_values_is_read_only_with_an_audit_record() {
    let hub = Hub::shared(OWNER).await;
    let values = "url: postgres://shop:hunter2@db/orders\n";
    hub.allows("PATCH", SHOP, &json!({"spec": {"source": {"helm": {"values": values}}}})).await;
    let mut read = hub.get(SHOP).await.body;
    assert!(!read.to_string().contains("hunter2"), "{read}");
    let field = &mut read["spec"]["source"]["helm"]["values"];
    *field = json!(format!("{}replicas: 2\n", field.as_str().unwrap()));
    hub.allows("PUT", SHOP, &read).await;

    let is_audited =
        async || hub.get("/apis/windlass.io/v1alpha1/auditrecords").await.body.to_string().contains("reveal-passwords");
    assert!(!is_audited().await);
    let stored = hub.get(&format!("{SHOP}?revealPasswords=true")).await.body;
    assert_eq!(stored["spec"]["source"]["helm"]["values"], format!("{values}replicas: 2\n"));
    assert!(is_audited().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_gets_the_stored_password_only_in_its_own_project() {
    let hub = hub_with_password().await;
    let mut read = hub.allows("GET", SHOP, &Value::Null).await;
    let path = format!("{SHOP}/manifests?revealPasswords=true");
    // The backend of the tests returns the Application that it was asked to render.
    assert_eq!(hub.post(&path, &read).await.body["items"][0]["spec"]["source"]["repoURL"], STORED);
    read["spec"]["project"] = json!("default");
    assert_eq!(hub.post(&path, &read).await.code, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn syncing_another_revision_with_decrypted_values_needs_override() {
    let hub = Hub::shared(&["applications, get, shop/*", "applications, sync, shop/*"]).await;
    hub.merge(SHOP, &json!({"spec": {"source": {"helm": {"valueFiles": ["secrets://prod.yaml"]}}}})).await;
    for is_dry in [true, false] {
        let sync = json!({"operation": {"sync": {"revision": "unreviewed", "dryRun": is_dry}}});
        hub.refuses("PATCH", SHOP, &sync, "override").await;
    }
    hub.allows("PATCH", SHOP, &json!({"operation": {"sync": {}}})).await;
}
