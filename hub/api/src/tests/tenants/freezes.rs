//! Tests of who may begin, end and override a freeze.

use windlass_hub_core::freeze::{Freeze, FreezeCommand, FreezeReach};

use super::*;

const FREEZES: &str = "/apis/windlass.io/v1alpha1/freezes";

async fn frozen(hub: &Hub) -> Value {
    hub.get(FREEZES).await.body["items"][0]["applications"].clone()
}

fn path_of(freeze: &Value) -> String {
    format!("{FREEZES}/{}", freeze["id"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_never_freezes_the_applications_of_another() {
    let (hub, everything) = (Hub::shared(OWNER).await, json!({"reason": "sale"}));
    hub.refuses("POST", FREEZES, &json!({"reason": "sale", "project": "bank"}), "override, bank/*").await;
    let freeze = hub.allows("POST", FREEZES, &everything).await;
    for project in ["shop", "bank"] {
        hub.create(APPLICATIONS, &app(&format!("{project}-new"), project)).await;
    }
    assert_eq!(frozen(&hub).await, json!(["argocd/shop", "argocd/shop-new", "shop/web"]));
    hub.allows("DELETE", &path_of(&freeze), &Value::Null).await;

    hub.grant(&["applications, get, */*", "applications, override, shop/*"]).await;
    hub.refuses("POST", FREEZES, &everything, "override, bank/").await;
    hub.grant(&["applications, *, shop/shop"]).await;
    assert_eq!(hub.allows("POST", FREEZES, &everything).await["coversNewApplications"], false);
    hub.create(APPLICATIONS, &app("later", "shop")).await;
    assert_eq!(frozen(&hub).await, json!(["argocd/shop"]));
    for invalid in [json!({}), json!({"reason": "x", "projct": "shop"}), json!({"reason": "x", "selector": "a b"})] {
        assert_eq!(hub.post(FREEZES, &invalid).await.code, 422, "{invalid}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selector_must_match_a_visible_application_unless_it_may_be_empty() {
    let hub = Hub::shared(OWNER).await;
    let cluster =
        hub.create(CLUSTERS, &json!({"metadata": {"name": "c", "labels": {"env": "prod"}}, "spec": {}})).await;
    crate::tests::deletes::deploy(&hub, "till", &[], cluster["metadata"]["uid"].as_str().unwrap()).await;
    for (field, selector) in [("selector", "env=prod"), ("clusterSelector", "env=test"), ("clusterSelector", "a b")] {
        assert_eq!(hub.post(FREEZES, &json!({"reason": "x", field: selector})).await.code, 422, "{field} {selector}");
    }
    let by_cluster = json!({"reason": "x", "clusterSelector": "env=prod"});
    assert_eq!(hub.guest("POST", FREEZES, &by_cluster).await.code, 422, "the tenant cannot see the Application");
    let freeze = hub.create(FREEZES, &by_cluster).await;
    assert_eq!((&freeze["applications"], &freeze["clusterSelector"]), (&json!(["argocd/till"]), &json!("env=prod")));
    let empty = hub.create(FREEZES, &json!({"reason": "x", "selector": "env=prod", "allowEmpty": true})).await;
    assert_eq!(empty["applicationCount"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_sees_its_part_of_a_freeze_and_cannot_end_it() {
    let hub = Hub::shared(OWNER).await;
    let other = hub.create(FREEZES, &json!({"reason": "audit", "project": "bank"})).await;
    let all = hub.create(FREEZES, &json!({"reason": "incident", "until": "1h"})).await;
    let listed = hub.allows("GET", FREEZES, &Value::Null).await;
    assert_eq!(listed["items"].as_array().unwrap().len(), 1);
    assert_eq!(listed["items"][0]["applications"], json!(["argocd/shop", "shop/web"]));
    assert_eq!(listed["items"][0]["mayEnd"], false);
    assert_eq!(hub.get(FREEZES).await.body["items"][0]["mayEnd"], true);
    assert_eq!(hub.guest("DELETE", &path_of(&other), &Value::Null).await.code, 404);
    hub.refuses("DELETE", &path_of(&all), &Value::Null, "override").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_or_deletion_needs_override_in_the_project_that_was_frozen() {
    let hub = Hub::shared(&["applications, *, */*", "applications, override, shop/*, deny"]).await;
    let (path, source) = (format!("{APPLICATIONS}/shop"), application("")["spec"]["source"].clone());
    let history = json!([{"id": 1, "revision": "old", "source": source, "deployedAt": "2026-01-01T00:00:00Z"}]);
    assert_eq!(hub.merge(&format!("{path}/status"), &json!({"status": {"history": history}})).await.code, 200);
    hub.create(FREEZES, &json!({"reason": "sale", "project": "shop"})).await;
    let sync = |sync: Value| json!({"operation": {"sync": sync}});
    for harmless in [json!({"dryRun": true}), json!({"revision": "old", "source": source})] {
        hub.allows("PATCH", &format!("{path}?dryRun=All"), &sync(harmless)).await;
    }
    let mut new = app("new", "shop");
    new["operation"] = json!({"sync": {}});
    hub.refuses("POST", APPLICATIONS, &new, "frozen").await;
    for project in ["shop", "bank"] {
        hub.allows("PATCH", &path, &json!({"spec": {"project": project}})).await;
        hub.refuses("PATCH", &path, &sync(json!({})), "frozen by admin (sale)").await;
        hub.refuses("PATCH", &path, &sync(json!({"revision": "old"})), "frozen").await;
        hub.refuses("POST", "/api/v1/applications/shop/sync", &json!({}), "frozen").await;
        hub.refuses("DELETE", &path, &Value::Null, "frozen").await;
        hub.refuses("DELETE", "/api/v1/applications/shop", &Value::Null, "frozen").await;
    }
    hub.grant(&["applications, *, */*"]).await;
    hub.allows("PATCH", &path, &sync(json!({}))).await;
    hub.allows("DELETE", &path, &Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_freeze_that_has_lost_its_applications_stays_hidden_from_other_tenants() {
    let hub = Hub::shared(OWNER).await;
    for (author, visible) in [("user:bob", 0), ("user:guest", 1)] {
        let reach = FreezeReach { applications: ["deleted".to_owned()].into(), ..FreezeReach::default() };
        let freeze = Freeze { reason: "breach".to_owned(), reach, ..Freeze::default() };
        let command = FreezeCommand::begin(format!("id{visible}"), freeze);
        hub.replica.propose(author, "", Vec::new(), command.into()).await.unwrap();
        assert_eq!(hub.sees(FREEZES).await.len(), visible, "{author}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ending_or_overriding_a_freeze_needs_the_reach_of_its_author() {
    let (hub, shop) = (Hub::shared(OWNER).await, json!({"reason": "incident", "project": "shop"}));
    let (sync, dry_run) = (json!({"operation": {"sync": {}}}), format!("{SHOP}?dryRun=All"));
    let freeze = hub.create(FREEZES, &shop).await;
    hub.refuses("DELETE", &path_of(&freeze), &Value::Null, "override").await;
    hub.refuses("PATCH", &dry_run, &sync, "frozen by admin").await;
    hub.grant(&["applications, *, */*"]).await;
    hub.allows("DELETE", &path_of(&freeze), &Value::Null).await;

    let both = ["applications, *, shop/*", "applications, *, bank/*"];
    hub.grant(&both).await;
    let freeze = hub.allows("POST", FREEZES, &shop).await;
    assert_eq!(frozen(&hub).await, json!(["argocd/shop", "shop/web"]));
    hub.grant(OWNER).await;
    hub.refuses("DELETE", &path_of(&freeze), &Value::Null, "override").await;
    hub.refuses("PATCH", &dry_run, &sync, "author of the freeze").await;
    hub.grant(&both).await;
    hub.allows("PATCH", &dry_run, &sync).await;
    hub.allows("DELETE", &path_of(&freeze), &Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_application_cannot_take_over_or_delete_the_namespace_of_a_frozen_one() {
    let hub = Hub::shared(&["applications, *, default/*"]).await;
    let cluster = hub.create(CLUSTERS, &json!({"metadata": {"name": "c"}, "spec": {}})).await;
    crate::tests::deletes::deploy(&hub, "till", &[], cluster["metadata"]["uid"].as_str().unwrap()).await;
    hub.merge(&format!("{APPLICATIONS}/till"), &json!({"metadata": {"labels": {"tier": "prod"}}})).await;
    hub.create(APPLICATIONS, &application("other")).await;
    hub.create(FREEZES, &json!({"reason": "sale", "selector": "tier=prod"})).await;
    for (namespace, is_refused) in [("shop", true), ("elsewhere", false)] {
        let operation = json!({"sync": {"syncOptions": [windlass_model::resource::OVERRIDE_OPTION]}});
        let sync = json!({"spec": {"destination": {"namespace": namespace}}, "operation": operation});
        let resource =
            format!("/api/v1/applications/other/resource?version=v1&kind=Namespace&resourceName={namespace}");
        for (method, path, body) in
            [("PATCH", format!("{APPLICATIONS}/other?dryRun=All"), sync), ("DELETE", resource, Value::Null)]
        {
            let response = hub.guest(method, &path, &body).await;
            assert_eq!(response.code == 403, is_refused, "{method} {namespace}: {}", response.body);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_review_denies_the_sync_of_a_frozen_application_without_override() {
    let hub = Hub::shared(&["applications, get, shop/*", "applications, sync, shop/*"]).await;
    let attributes = json!({"verb": "sync", "resource": "applications", "namespace": "argocd", "name": "shop"});
    let input = json!({"spec": {"resourceAttributes": attributes}});
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let may_sync = async || hub.allows("POST", path, &input).await["status"]["allowed"] == true;
    assert!(may_sync().await);
    hub.create(FREEZES, &json!({"reason": "sale", "project": "shop"})).await;
    assert!(!may_sync().await);
    hub.grant(&["applications, *, */*"]).await;
    assert!(may_sync().await);
}
