//! Tests of who may end the wait of a prune.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn approving_the_prune_of_named_data_needs_the_permission_to_delete_it() {
    let hub = Hub::shared(&["applications, get, */*", "applications, sync, */*"]).await;
    let path = format!("{APPLICATIONS}/shop?dryRun=All");
    let sync = |kind: &str, options: &[&str]| {
        let resources = json!([{"kind": kind, "namespace": "shop", "name": "orders"}]);
        json!({"operation": {"sync": {"prune": true, "resources": resources, "syncOptions": options}}})
    };
    let approval = sync("PersistentVolumeClaim", &["ApprovePrune=true"]);
    hub.allows("PATCH", &path, &sync("PersistentVolumeClaim", &[])).await;
    hub.allows("PATCH", &path, &sync("ConfigMap", &["ApprovePrune=true"])).await;
    hub.refuses("PATCH", &path, &approval, "delete").await;
    let own = "applications, delete//PersistentVolumeClaim/shop/orders, */*";
    hub.grant(&["applications, get, */*", "applications, sync, */*", own]).await;
    hub.allows("PATCH", &path, &approval).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocker_names_only_the_objects_that_the_caller_may_read() {
    use windlass_model::{
        ids::NamespacedName,
        status::blocker::{Blocker, Reason},
    };

    let hub = Hub::shared(OWNER).await;
    let blocker = Blocker::new(Reason::UnknownReceiver, "waits for Application bank/web, which fails");
    let blocker = blocker.caused_by("Application", &NamespacedName::new("bank", "web"));
    // The API accepts only the form in which Windlass 0.4.0 stored a blocker.
    let stored = json!({"type": "PrunePending", "message": json!(blocker).to_string()});
    let patch = json!({"status": {"conditions": [stored]}});
    assert_eq!(hub.merge(&format!("{SHOP}/status"), &patch).await.code, 200);
    let hidden = hub.allows("GET", SHOP, &Value::Null).await["status"].take();
    assert_eq!(hidden["blockers"][0]["reason"], "UnknownReceiver");
    assert_eq!(hidden["conditions"][0]["message"], "waits for Application (name hidden), which fails");
    assert!(!hidden.to_string().contains("bank"), "{hidden}");
    hub.grant(&["applications, get, */*"]).await;
    let shown = hub.allows("GET", SHOP, &Value::Null).await["status"].take();
    assert_eq!(shown["blockers"][0]["object"], json!({"kind": "Application", "namespace": "bank", "name": "web"}));
}
