//! Tests of watches: objects that start or stop matching, bookmarks, and expired revisions.

use std::time::Duration;

use axum::body::Body;
use http::{Request, header};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use windlass_raft::Replicated;

use super::fixture::*;
use crate::ApiLimits;

/// A reader for the events of a running watch.
pub(super) struct Lines {
    body: Body,
    rest: Vec<u8>,
}

impl Lines {
    pub(super) async fn open(hub: &Hub, path: &str) -> Self {
        Self::open_as(hub, "admin", path).await
    }

    pub(super) async fn open_as(hub: &Hub, account: &str, path: &str) -> Self {
        let request = Request::get(path).header(header::AUTHORIZATION, format!("Bearer {account}-token"));
        let response = hub.send(request.body(Body::empty()).unwrap()).await;
        assert_eq!(response.status(), 200, "{path}");
        Self { body: response.into_body(), rest: Vec::new() }
    }

    /// Returns the next event, or `None` when the watch has ended.
    pub(super) async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let frame = tokio::time::timeout(TIMEOUT, self.body.frame()).await.expect("an event in time")?;
            self.rest.extend_from_slice(&frame.unwrap().into_data().unwrap());
        }
    }

    /// Returns the type of the next event, and its object's name and label `a`.
    async fn seen(&mut self) -> (String, String, String) {
        let event = self.next().await.expect("an event");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let metadata = &event["object"]["metadata"];
        (text(&event["type"]), text(&metadata["name"]), text(&metadata["labels"]["a"]))
    }

    pub(super) async fn expect(&mut self, kind: &str, name: &str, label: &str) {
        assert_eq!(self.seen().await, (kind.to_owned(), name.to_owned(), label.to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_start_and_stop_matching_a_watch() {
    let hub = Hub::start().await;
    hub.create(CONFIG_MAPS, &config_map("old")).await;
    let label = async |name: &str, label: Value| {
        hub.merge(&format!("{CONFIG_MAPS}/{name}"), &json!({"metadata": {"labels": {"a": label}}})).await;
    };
    let mut all = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=true")).await;
    let mut labelled = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&labelSelector=a=1")).await;
    let mut named = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&fieldSelector=metadata.name=new")).await;
    let mut elsewhere = Lines::open(&hub, "/api/v1/namespaces/argocd/configmaps?watch=1").await;
    all.expect("ADDED", "old", "").await;
    label("old", json!("1")).await;
    label("old", json!("2")).await;
    hub.create(CONFIG_MAPS, &config_map("new")).await;
    label("old", json!("1")).await;
    hub.delete(&format!("{CONFIG_MAPS}/old"), &Value::Null).await;
    hub.create("/api/v1/namespaces/argocd/configmaps", &config_map("there")).await;
    for (kind, name, value) in [
        ("MODIFIED", "old", "1"),
        ("MODIFIED", "old", "2"),
        ("ADDED", "new", ""),
        ("MODIFIED", "old", "1"),
        ("DELETED", "old", "1"),
    ] {
        all.expect(kind, name, value).await;
    }
    for (kind, value) in [("ADDED", "1"), ("DELETED", "2"), ("ADDED", "1"), ("DELETED", "1")] {
        labelled.expect(kind, "old", value).await;
    }
    named.expect("ADDED", "new", "").await;
    elsewhere.expect("ADDED", "there", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_resumes_from_the_revision_of_a_list() {
    let hub = Hub::start().await;
    hub.create(CONFIG_MAPS, &config_map("old")).await;
    let list = hub.get(CONFIG_MAPS).await.body;
    let revision = list["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    hub.create(CONFIG_MAPS, &config_map("new")).await;
    let mut watch = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&resourceVersion={revision}")).await;
    watch.expect("ADDED", "new", "").await;

    let streaming = "watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan";
    let mut watch = Lines::open(&hub, &format!("{CONFIG_MAPS}?{streaming}")).await;
    watch.expect("ADDED", "new", "").await;
    watch.expect("ADDED", "old", "").await;
    let bookmark = watch.next().await.unwrap();
    assert_eq!(bookmark["type"], "BOOKMARK");
    assert_eq!(bookmark["object"]["metadata"]["annotations"], json!({"k8s.io/initial-events-end": "true"}));
    hub.create(CONFIG_MAPS, &config_map("newer")).await;
    watch.expect("ADDED", "newer", "").await;
    for (query, message) in [
        ("sendInitialEvents=true", "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"),
        ("resourceVersionMatch=NotOlderThan", "is forbidden for watch unless sendInitialEvents is provided"),
        ("sendInitialEvents=1&resourceVersionMatch=Exact", "supported values: \"NotOlderThan\""),
    ] {
        let refused = hub.get(&format!("{CONFIG_MAPS}?watch=1&{query}")).await;
        assert_eq!(refused.code, 422, "{query}");
        assert!(refused.failure().contains(message), "{}", refused.failure());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_from_an_expired_revision_gets_410() {
    let hub = Hub::start().await;
    hub.create(CONFIG_MAPS, &config_map("old")).await;
    // After restoring a snapshot, a hub has no record of earlier changes.
    let mut snapshot = Vec::new();
    hub.live.snapshot().write(&mut snapshot).unwrap();
    hub.live.restore(&mut snapshot.as_slice()).unwrap();
    let mut watch = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&resourceVersion=1")).await;
    let event = watch.next().await.unwrap();
    assert_eq!(
        (&event["type"], &event["object"]["code"], &event["object"]["reason"]),
        (&json!("ERROR"), &json!(410), &json!("Expired"),)
    );
    assert_eq!(watch.next().await, None);
    let now = hub.replica.state().meta().revision;
    let mut watch = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&resourceVersion={now}")).await;
    hub.create(CONFIG_MAPS, &config_map("new")).await;
    watch.expect("ADDED", "new", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_are_limited_in_number_and_duration() {
    let limits = ApiLimits { watches: 1, bookmark_every: Duration::from_millis(10), ..ApiLimits::default() };
    let hub = Hub::with_limits(limits).await;
    let path = format!("{CONFIG_MAPS}?watch=1&allowWatchBookmarks=true&timeoutSeconds=1");
    let mut watch = Lines::open(&hub, &path).await;
    let refused = hub.get(&path).await;
    assert_eq!((refused.code, &refused.body["reason"]), (429, &json!("TooManyRequests")));
    assert_eq!(refused.headers[header::RETRY_AFTER], "1");
    let mut bookmarks = 0;
    while let Some(event) = watch.next().await {
        assert_eq!(event["type"], "BOOKMARK");
        bookmarks += 1;
    }
    assert!(bookmarks > 1);
    drop(watch);
    Lines::open(&hub, &path).await.next().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_watch_sends_its_columns_once() {
    let hub = Hub::start().await;
    hub.create(CONFIG_MAPS, &config_map("a")).await;
    let request = Request::get(format!("{CONFIG_MAPS}?watch=1"))
        .header(header::AUTHORIZATION, "Bearer admin-token")
        .header(header::ACCEPT, "application/json;as=Table;v=v1;g=meta.k8s.io");
    let body = hub.send(request.body(Body::empty()).unwrap()).await.into_body();
    let mut watch = Lines { body, rest: Vec::new() };
    let first = watch.next().await.unwrap();
    assert_eq!(first["object"]["columnDefinitions"].as_array().unwrap().len(), 3);
    assert_eq!(first["object"]["rows"][0]["cells"][0], "a");
    hub.create(CONFIG_MAPS, &config_map("b")).await;
    let second = watch.next().await.unwrap();
    assert_eq!(second["object"]["columnDefinitions"], json!([]));
    assert_eq!(second["object"]["rows"][0]["cells"][0], "b");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_objects_are_sent_in_several_batches() {
    let hub = Hub::start().await;
    let before = hub.create(CONFIG_MAPS, &config_map("0")).await["metadata"]["resourceVersion"].take();
    for name in 1..=5 {
        let large = json!({"metadata": {"name": name.to_string()}, "data": {"a": "x".repeat(600_000)}});
        hub.create(CONFIG_MAPS, &large).await;
    }
    for (first, from) in [(0, "0"), (1, before.as_str().unwrap())] {
        let mut lines = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1&resourceVersion={from}")).await;
        for name in first..=5 {
            lines.expect("ADDED", &name.to_string(), "").await;
            assert!(lines.rest.len() < 1_500_000, "one piece has {} more bytes", lines.rest.len());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_one_application_reports_a_deletion_since_the_clients_read() {
    let hub = Hub::start().await;
    let all = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
    let read = hub.create(all, &application("web")).await;
    let version = read["metadata"]["resourceVersion"].as_str().unwrap();
    let path = format!("/api/v1/stream/applications?name=web&resourceVersion={version}");
    let next = async |lines: &mut Lines| {
        let event = lines.next().await.unwrap();
        assert_eq!(event["result"]["application"]["metadata"]["name"], "web");
        event["result"]["type"].clone()
    };
    assert_eq!(next(&mut Lines::open(&hub, &path).await).await, "ADDED");

    hub.delete(&format!("{all}/web"), &Value::Null).await;
    let mut late = Lines::open(&hub, &path).await;
    let mut fresh = Lines::open(&hub, "/api/v1/stream/applications?name=web").await;
    assert_eq!(next(&mut late).await, "DELETED");
    hub.create(all, &application("web")).await;
    assert_eq!(next(&mut late).await, "ADDED");
    assert_eq!(next(&mut fresh).await, "ADDED");
}

#[tokio::test(flavor = "multi_thread")]
async fn late_details_make_only_the_watchers_of_applications_list_again() {
    let hub = Hub::start().await;
    let mut applications = Lines::open(&hub, &format!("{APPLICATIONS}?watch=1")).await;
    let mut config_maps = Lines::open(&hub, &format!("{CONFIG_MAPS}?watch=1")).await;
    hub.late_details.send_replace(());
    assert_eq!(applications.next().await.unwrap()["object"]["code"], 410);
    hub.create(CONFIG_MAPS, &config_map("new")).await;
    assert_eq!(config_maps.next().await.unwrap()["type"], "ADDED");
}
