//! Tests of the handling of forecasts and actions. The fixture's backend forecasts only the written objects.

use serde_json::{Value, json};
use windlass_decide::change_plan::{ACTIONS_PATH, FORECASTS_PATH};
use windlass_model::confirmed_deletions::ConfirmedDeletions;

use super::fixture::*;

async fn send(hub: &Hub, path: &str, requests: &Value, confirmation: &Value) -> Value {
    let response = hub.post(path, &json!({"spec": {"requests": requests, "confirmation": confirmation}})).await;
    assert_eq!(response.code, 200, "{}", response.body);
    response.body["status"].clone()
}

fn deletion(name: &str) -> Value {
    json!({"method": "DELETE", "path": format!("{CONFIG_MAPS}/{name}")})
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_of_a_forecast_sees_the_earlier_ones_and_none_is_stored() {
    let hub = Hub::start().await;
    let before = hub.replica.state().meta().revision;
    let create = json!({"method": "POST", "path": CONFIG_MAPS, "body": config_map("a")});
    let forecast = send(&hub, FORECASTS_PATH, &json!([create, create, deletion("b")]), &json!("")).await;
    assert_eq!(forecast["objects"], json!([{"kind": "ConfigMap", "name": "default/a", "action": "Create"}]));
    let refusals =
        forecast["refusals"].as_array().unwrap().iter().map(|it| (it["request"].clone(), it["code"].clone()));
    assert_eq!(refusals.collect::<Vec<_>>(), [(json!(1), json!(409)), (json!(2), json!(404))]);
    assert_eq!((&forecast["harmful"], hub.replica.state().meta().revision), (&json!(false), before));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_deletes_only_the_objects_of_its_confirmation() {
    let hub = Hub::start().await;
    for name in ["a", "b"] {
        hub.create(CONFIG_MAPS, &config_map(name)).await;
    }
    let (one, both) = (json!([deletion("a")]), json!([deletion("a"), deletion("b")]));
    let confirmation = send(&hub, FORECASTS_PATH, &one, &json!("")).await["confirmation"].clone();
    let refused = send(&hub, ACTIONS_PATH, &both, &confirmation).await;
    assert_eq!((&refused["responses"], &refused["changed"]["harmful"]), (&json!([]), &json!(true)));
    assert_eq!(hub.get(&format!("{CONFIG_MAPS}/a")).await.code, 200);

    // The new confirmation also covers fewer deletions.
    let wider = &refused["changed"]["confirmation"];
    assert_eq!(send(&hub, ACTIONS_PATH, &one, wider).await["responses"][0]["code"], 200);
    assert_eq!(hub.get(&format!("{CONFIG_MAPS}/a")).await.code, 404);

    hub.create(CONFIG_MAPS, &config_map("a")).await;
    assert!(send(&hub, ACTIONS_PATH, &one, wider).await["changed"].is_object(), "a recreated object is another one");
    let damaged = hub.post(ACTIONS_PATH, &json!({"spec": {"requests": one, "confirmation": "yes"}})).await;
    assert_eq!(damaged.code, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_whose_handler_has_other_effects_is_refused() {
    let hub = Hub::start().await;
    for (method, path) in [
        ("DELETE", "/api/v1/applications/a/resource"),
        ("POST", "/apis/windlass.io/v1alpha1/hubs/1/lead"),
        ("POST", "/apis/windlass.io/v1alpha1/clusters/c/export"),
        ("POST", FORECASTS_PATH),
        ("GET", CONFIG_MAPS),
    ] {
        let result = send(&hub, ACTIONS_PATH, &json!([{"method": method, "path": path}]), &json!("")).await;
        let message = result["responses"][0]["body"]["message"].as_str().unwrap();
        assert!(message.contains("has no forecast"), "{method} {path}: {message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_sync_of_an_action_is_limited_to_its_forecast() {
    let hub = Hub::start().await;
    let patch = json!({"operation": {"sync": {"prune": true}}});
    for name in ["direct", "confirmed"] {
        hub.create(APPLICATIONS, &application(name)).await;
    }
    assert_eq!(hub.merge(&format!("{APPLICATIONS}/direct"), &patch).await.body["operation"].get("info"), None);
    let path = format!("{APPLICATIONS}/confirmed");
    let request =
        json!({"method": "PATCH", "path": path, "contentType": "application/merge-patch+json", "body": patch});
    let result = send(&hub, ACTIONS_PATH, &json!([request]), &json!("")).await;
    let nothing = ConfirmedDeletions::of([]).to_info_value();
    assert_eq!(
        result["responses"][0]["body"]["operation"]["info"],
        json!([{"name": ConfirmedDeletions::INFO, "value": nothing}])
    );
}
