//! Tests that a sync or a deletion affects only the Application that its user reviewed.

use serde_json::{Value, json};

use super::fixture::{APPLICATIONS, Hub, application};

/// The commit to which the fixture's backend resolves the target revision.
const NEWEST: &str = "commit-of-";

/// Creates an Application whose status shows `revision`, and returns the parameters that describe it.
async fn create(hub: &Hub, name: &str, revision: &str) -> Vec<(&'static str, String)> {
    let created = hub.create(APPLICATIONS, &application(name)).await;
    let status = json!({"status": {"sync": {"status": "OutOfSync", "revision": revision}}});
    assert_eq!(hub.merge(&format!("{APPLICATIONS}/{name}/status"), &status).await.code, 200);
    let text = |field: &str| created["metadata"][field].as_str().unwrap().to_owned();
    vec![
        ("expectedUID", text("uid")),
        ("expectedCreationTimestamp", text("creationTimestamp")),
        ("expectedGeneration", created["metadata"]["generation"].to_string()),
        ("expectedRevision", revision.to_owned()),
    ]
}

async fn sync(hub: &Hub, name: &str, expected: &[(&str, String)]) -> u16 {
    let body = Value::from_iter(expected.iter().cloned());
    hub.post(&format!("/api/v1/applications/{name}/sync"), &body).await.code
}

async fn delete(hub: &Hub, name: &str, cascade: bool, expected: &[(&str, String)]) -> u16 {
    let query: Vec<String> = expected.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let path = format!("/api/v1/applications/{name}?cascade={cascade}&{}", query.join("&"));
    hub.request("DELETE", &path, "application/json", "").await.code
}

#[tokio::test]
async fn nothing_changes_unless_every_expectation_is_met() {
    let hub = Hub::start().await;
    let (right, path) = (create(&hub, "web", NEWEST).await, format!("{APPLICATIONS}/web"));
    let before = hub.get(&path).await.body;
    for wrong_ones in 1..(1 << right.len()) {
        let mut expected = right.clone();
        let wrong = expected.iter_mut().enumerate().filter(|(index, _)| wrong_ones & (1 << index) != 0);
        wrong.for_each(|(_, (_, value))| value.push('0'));
        assert_eq!(sync(&hub, "web", &expected).await, 400, "{expected:?}");
        assert_eq!(delete(&hub, "web", true, &expected).await, 400, "{expected:?}");
        assert_eq!(delete(&hub, "web", false, &expected).await, 400, "{expected:?}");
        assert_eq!(hub.get(&path).await.body, before);
    }
    assert_eq!(sync(&hub, "web", &right).await, 200);
    let after = hub.get(&path).await.body;
    let info = &after["operation"]["info"];
    assert_eq!(
        (&info[0]["value"], &info[1]["value"]),
        (&json!(NEWEST), &json!(after["metadata"]["generation"].to_string()))
    );
    for (name, cascade) in [("cascaded", true), ("orphaned", false)] {
        assert_eq!(delete(&hub, name, cascade, &create(&hub, name, NEWEST).await).await, 200);
        let left = hub.get(&format!("{APPLICATIONS}/{name}")).await;
        assert!(left.code == 404 || left.body["metadata"]["deletionTimestamp"].is_string(), "{}", left.body);
    }
}

#[tokio::test]
async fn a_sync_is_refused_if_git_is_ahead_of_the_status() {
    let hub = Hub::start().await;
    assert_eq!(sync(&hub, "web", &create(&hub, "web", "older").await).await, 400);
    assert_eq!(hub.get(&format!("{APPLICATIONS}/web")).await.body.get("operation"), None);
}

#[tokio::test]
async fn a_deletion_and_a_concurrent_edit_never_both_succeed() {
    let hub = Hub::start().await;
    for delay in 0..20 {
        let name = format!("web-{delay}");
        let (expected, path) = (create(&hub, &name, NEWEST).await, format!("{APPLICATIONS}/{name}"));
        let edit = async {
            for _ in 0..delay {
                tokio::task::yield_now().await;
            }
            hub.merge(&path, &json!({"spec": {"destination": {"namespace": "moved"}}})).await
        };
        let (deleted, edited) = tokio::join!(delete(&hub, &name, false, &expected), edit);
        let was_edited_first = edited.code == 200 && edited.body["metadata"].get("deletionTimestamp").is_none();
        assert_eq!(deleted == 200, !was_edited_first, "{deleted} {}", edited.body);
    }
}
