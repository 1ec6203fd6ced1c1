//! Tests that a restarted hub asks to confirm the members of a key group only if it is configured to.

use serde_json::{Value, json};

use super::fixture::*;
use crate::ApiServer;

const RECORDS: &str = "/api/v1/namespaces/argocd/configmaps";

/// Writes a copy of this many keys to a Cluster, as every CLI does. `target` is its name and the query.
async fn give_keys(hub: &Hub, target: &str, generation: usize) -> TestResponse {
    let copy = json!({"generation": generation, "wrapped": format!("{generation} keys for {target}")});
    let patch = json!({"metadata": {"annotations": {"key-group.windlass.io/prod": copy.to_string()}}});
    hub.merge(&format!("{CLUSTERS}/{target}"), &patch).await
}

async fn set_entry(hub: &Hub, cluster: &str, entry: &str) -> u16 {
    let patch = json!({"data": {format!("holder.{cluster}"): entry}});
    hub.merge(&format!("{RECORDS}/windlass-key-group-prod"), &patch).await.code
}

async fn verified(hub: &Hub) -> Value {
    hub.get("/hub/status?keyGroups=true").await.body["status"]["verifiedKeyGroups"].take()
}

/// Creates and rotates the group `prod` as an earlier CLI does, and then restarts the API.
async fn restarted_with(members: &[&str]) -> Hub {
    let mut hub = Hub::start().await;
    hub.create(RECORDS, &json!({"metadata": {"name": "windlass-key-group-prod"}, "data": {"generation": "1"}})).await;
    for member in members {
        hub.create(CLUSTERS, &json!({"metadata": {"name": member}})).await;
        assert_eq!(give_keys(&hub, member, 1).await.code, 200);
        assert_eq!(set_entry(&hub, member, "").await, 200);
        assert_eq!(give_keys(&hub, member, 2).await.code, 200);
    }
    assert_eq!(verified(&hub).await, json!(["prod"]));
    hub.router = ApiServer::new(hub.context.clone()).router();
    hub
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_a_restart_changes_nothing() {
    for members in [&["west"][..], &["east", "west"]] {
        let hub = restarted_with(members).await;
        assert_eq!(verified(&hub).await, json!(["prod"]));
        assert_eq!(give_keys(&hub, "west?restoredKeys=true", 4).await.code, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_cli_confirms_only_a_member_that_it_adds() {
    let hub = restarted_with(&["east", "west"]).await;
    assert_eq!(set_entry(&hub, "west", "unconfirmed").await, 200);
    assert_eq!(set_entry(&hub, "west", "").await, 403);
    assert_eq!(give_keys(&hub, "west", 1).await.code, 200);
    assert_eq!(set_entry(&hub, "west", "").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_the_setting_only_a_confirmation_verifies_a_member() {
    let mut hub = restarted_with(&["east", "west"]).await;
    hub.context.confirm_key_groups = true;
    hub.router = ApiServer::new(hub.context.clone()).router();
    assert_eq!(hub.get("/hub/status").await.body["status"]["confirmsKeyGroups"], true);
    for member in ["east", "west"] {
        assert_eq!(verified(&hub).await, json!([]));
        assert_eq!(give_keys(&hub, member, 3).await.code, 403);
        assert_eq!(give_keys(&hub, member, 1).await.code, 403, "an import must not make the copy fresh");
        let labelled = json!({"metadata": {"labels": {"env": "prod"}}});
        assert_eq!(hub.merge(&format!("{CLUSTERS}/{member}"), &labelled).await.code, 200);
        assert_eq!(give_keys(&hub, &format!("{member}?confirmMember=true"), 3).await.code, 200);
    }
    assert_eq!(verified(&hub).await, json!(["prod"]));
    assert_eq!(give_keys(&hub, "west", 4).await.code, 200);
}
