//! Tests of who may create fleet tokens and decide the Cluster requests of their agents.

use windlass_decide::agents::replacements::{RequestOutcome, decide_request};
use windlass_hub_core::fleet_tokens::{FleetCommand, FleetEnrolment};
use windlass_model::ids::Digest;

use super::*;

const TOKENS: &str = "/apis/windlass.io/v1alpha1/fleettokens";
const REQUESTS: &str = "/apis/windlass.io/v1alpha1/clusterrequests";

fn token(project: &str) -> Value {
    json!({"metadata": {"name": project}, "spec": {
        "expirationSeconds": 600, "namePattern": "*", "maxUses": 1, "project": project, "requireApproval": true,
    }})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_token_needs_the_permission_to_create_every_cluster() {
    let hub = Hub::shared(OWNER).await;
    hub.refuses("POST", TOKENS, &token("shop"), "clusters, create, *").await;
    hub.refuses("GET", TOKENS, &Value::Null, "clusters, get, *").await;
    hub.grant(&["clusters, create, *", "clusters, create, shop/windlass://prod-*, deny"]).await;
    hub.refuses("POST", TOKENS, &token("shop"), "clusters, create, *").await;
    hub.grant(&["clusters, create, *"]).await;
    hub.allows("POST", TOKENS, &token("shop")).await;
    let mut misspelt = token("bank");
    misspelt["spec"]["requireAproval"] = json!(true);
    assert_eq!(hub.post(TOKENS, &misspelt).await.code, 422);
    hub.grant(&["clusters, get, *"]).await;
    assert_eq!(hub.sees(TOKENS).await, ["/shop"]);
    hub.refuses("DELETE", &format!("{TOKENS}/shop"), &Value::Null, "clusters, create, *").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_decides_only_the_requests_for_its_project() {
    let hub = Hub::shared(OWNER).await;
    let decision = |tenant: &str| json!({"spec": {"key": Digest::of(tenant.as_bytes())}});
    for tenant in ["shop", "bank"] {
        let created = hub.create(TOKENS, &token(tenant)).await;
        let enrolment = FleetEnrolment {
            hash: Digest::of(created["status"]["token"].as_str().unwrap().as_bytes()),
            cluster: format!("{tenant}-1"),
            labels: [].into(),
            key: Digest::of(tenant.as_bytes()),
            serial: [1; 16],
            uid: format!("uid-{tenant}"),
        };
        hub.replica.propose("agent:unknown", "", Vec::new(), FleetCommand::Redeem(enrolment).into()).await.unwrap();
    }
    assert_eq!(hub.sees(REQUESTS).await, ["/shop-1"]);
    for verb in ["approve", "reject"] {
        hub.refuses("POST", &format!("{REQUESTS}/bank-1/{verb}"), &decision("bank"), "permission denied").await;
    }
    let approve = format!("{REQUESTS}/shop-1/approve");
    assert_eq!(hub.guest("POST", &approve, &decision("bank")).await.code, 404);
    hub.allows("POST", &approve, &decision("shop")).await;
    assert_eq!(hub.sees(CLUSTERS).await, ["/shop", "/shop-1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_an_agent_needs_the_permission_and_the_review_of_its_cluster() {
    let hub = Hub::shared(OWNER).await;
    for tenant in ["shop", "bank"] {
        let created = hub.create(TOKENS, &token(tenant)).await;
        let enrolment = FleetEnrolment {
            hash: Digest::of(created["status"]["token"].as_str().unwrap().as_bytes()),
            cluster: tenant.to_owned(),
            labels: [].into(),
            key: Digest::of(tenant.as_bytes()),
            serial: [1; 16],
            uid: "unused".to_owned(),
        };
        let outcome = decide_request(&hub.replica.state(), &enrolment, "", hub.replica.time_of_day());
        let Some(RequestOutcome::Store { write, .. }) = outcome else { panic!("{outcome:?}") };
        hub.replica.propose("agent:unknown", "", write.preconditions, write.command).await.unwrap();
    }
    assert_eq!(hub.sees(REQUESTS).await, ["/shop"]);
    let listed = hub.allows("GET", REQUESTS, &Value::Null).await;
    let uid = &listed["items"][0]["spec"]["existing"]["uid"];
    let decision =
        |tenant: &str, uid: &Value| json!({"spec": {"key": Digest::of(tenant.as_bytes()), "clusterUid": uid}});
    for verb in ["approve", "reject"] {
        hub.refuses("POST", &format!("{REQUESTS}/bank/{verb}"), &decision("bank", uid), "permission denied").await;
    }
    let approve = format!("{REQUESTS}/shop/approve");
    assert_eq!(hub.guest("POST", &approve, &decision("shop", &Value::Null)).await.code, 422);
    hub.allows("POST", &approve, &decision("shop", uid)).await;
    assert!(hub.sees(REQUESTS).await.is_empty());
}
