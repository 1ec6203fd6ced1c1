//! Tests of an Application's live subresources when no agent is connected.

use serde_json::json;
use windlass_formats::time::Millis;

use super::fixture::*;

#[tokio::test(flavor = "multi_thread")]
async fn live_requests_without_an_agent_report_the_cause() {
    let hub = Hub::start().await;
    let path = format!("{APPLICATIONS}/web");
    for part in ["logs", "managedresources", "events", "resourcetree", "actions?kind=Pod&resourceName=p"] {
        let answer = hub.get(&format!("{path}/{part}")).await;
        assert_eq!((answer.code, answer.failure().starts_with("NotFound")), (404, true), "{part}: {answer:?}");
    }
    hub.create(APPLICATIONS, &application("web")).await;
    let answer = hub.get(&format!("{path}/logs?follow=true")).await;
    assert_eq!(answer.code, 404);
    assert!(answer.failure().contains("not assigned to a cluster"), "{answer:?}");
    for (query, what) in [("logs?tailLines=x", "tailLines"), ("actions", "resourceName")] {
        let answer = hub.get(&format!("{path}/{query}")).await;
        assert_eq!(answer.code, 400, "{answer:?}");
        assert!(answer.failure().contains(what), "{answer:?}");
    }
    assert_eq!(hub.post(&format!("{path}/logs"), &json!({})).await.code, 405);
    let tree = hub.get(&format!("{path}/resourcetree")).await;
    assert_eq!(tree.body, json!({"nodes": [], "orphanedNodes": [], "hosts": []}));
}

#[tokio::test(flavor = "multi_thread")]
async fn application_events_come_from_the_hub() {
    let hub = Hub::start().await;
    let made = hub.create(APPLICATIONS, &application("web")).await;
    let event = |name: &str, about: &str, uid: &serde_json::Value| {
        json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": name, "namespace": "argocd"}, "reason": "R",
            "involvedObject": {"kind": "Application", "namespace": "argocd", "name": about, "uid": uid},
        })
    };
    let events = "/api/v1/namespaces/argocd/events";
    hub.create(events, &event("one", "web", &made["metadata"]["uid"])).await;
    hub.create(events, &event("other", "api", &json!("x"))).await;
    hub.create(events, &event("earlier", "web", &json!("of another life"))).await;
    let list = hub.get(&format!("{APPLICATIONS}/web/events")).await.body;
    assert_eq!(list["kind"], "EventList");
    let items = list["items"].as_array().unwrap().iter().filter(|item| item["reason"] != "ResourceCreated");
    let names: Vec<_> = items.map(|item| &item["metadata"]["name"]).collect();
    assert_eq!(names, ["one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_were_not_stored_are_derived_from_the_status() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("web")).await;
    // Later than any Event that the hub stores during the test.
    let soon = hub.replica.time_of_day().plus(Millis::from_secs(600)).rfc3339();
    let entry = |revision: &str, time: &str| json!({"id": 0, "revision": revision, "deployedAt": time});
    let history = [entry("old", "2020-01-01T00:00:00Z"), entry("abc", &soon), entry("def", &soon)];
    let patched = hub.merge(&format!("{APPLICATIONS}/web/status"), &json!({"status": {"history": history}})).await;
    assert_eq!(patched.code, 200, "{patched:?}");
    let events = "/api/v1/namespaces/argocd/events";
    let stored = json!({
        "metadata": {"name": "web.1"}, "reason": "OperationCompleted", "message": "Sync operation to abc succeeded",
        "lastTimestamp": soon, "involvedObject": {"kind": "Application", "name": "web", "uid": patched.body["metadata"]["uid"]},
    });
    hub.create(events, &stored).await;
    let selected = |name: &str| format!("{events}?fieldSelector=involvedObject.name={name},reason=OperationCompleted");
    let both = ["Sync operation to abc succeeded", "Sync operation to def succeeded"];
    for (path, count) in [
        (format!("{APPLICATIONS}/web/events"), 2),
        (selected("web") + "&limit=500", 2),
        (selected("web") + "&limit=1", 1),
        (selected("other"), 0),
        (events.to_owned(), 1),
    ] {
        let list = hub.get(&path).await.body;
        let completed = list["items"].as_array().unwrap().iter().filter(|item| item["reason"] == "OperationCompleted");
        let messages: Vec<&str> = completed.map(|item| item["message"].as_str().unwrap()).collect();
        assert_eq!(messages, both[..count], "{path}");
    }
}
