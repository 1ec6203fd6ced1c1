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
