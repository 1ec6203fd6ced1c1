//! Lists in pages, revisions, compression, limits per account, Events.

use std::{io::Read as _, time::Duration};

use axum::body::Body;
use flate2::read::GzDecoder;
use http::{Request, header};
use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::{fixture::*, watches::Lines};
use crate::ApiLimits;

fn names(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().unwrap();
    items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_share_one_snapshot_and_expire_as_in_kubernetes() {
    let hub = Hub::start().await;
    for index in 0..5 {
        hub.create(CONFIG_MAPS, &config_map(&format!("m{index}"))).await;
    }
    let first = hub.get(&format!("{CONFIG_MAPS}?limit=2")).await.body;
    assert_eq!(
        (names(&first), &first["metadata"]["remainingItemCount"]),
        (vec!["m0".to_owned(), "m1".to_owned()], &json!(3))
    );
    // Later pages must not reflect these changes.
    hub.delete(&format!("{CONFIG_MAPS}/m3"), &Value::Null).await;
    hub.create(CONFIG_MAPS, &config_map("m9")).await;
    let token = first["metadata"]["continue"].as_str().unwrap();
    let second = hub.get(&format!("{CONFIG_MAPS}?limit=2&continue={token}")).await.body;
    assert_eq!(names(&second), ["m2", "m3"]);
    assert_eq!(second["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
    let token = second["metadata"]["continue"].as_str().unwrap();
    let third = hub.get(&format!("{CONFIG_MAPS}?limit=2&continue={token}")).await.body;
    assert_eq!((names(&third), third["metadata"].get("continue")), (vec!["m4".to_owned()], None));

    // A token for a revision whose snapshot is no longer retained, as after a restart.
    use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
    let old = URL_SAFE_NO_PAD.encode(json!({"v": "meta.k8s.io/v1", "rv": "1", "start": "default/m2"}).to_string());
    let gone = hub.get(&format!("{CONFIG_MAPS}?limit=2&continue={old}")).await;
    assert_eq!((gone.code, &gone.body["reason"]), (410, &json!("Expired")));
    assert!(gone.failure().contains("too old to display a consistent list result"));
    let on = gone.body["metadata"]["continue"].as_str().unwrap();
    assert_eq!(names(&hub.get(&format!("{CONFIG_MAPS}?continue={on}")).await.body), ["m4", "m9"]);

    let selected = hub.get(&format!("{CONFIG_MAPS}?limit=1&fieldSelector=metadata.name!=m0")).await.body;
    assert_eq!((names(&selected), selected["metadata"].get("remainingItemCount")), (vec!["m1".to_owned()], None));
    assert!(selected["metadata"]["continue"].is_string());
    let table =
        hub.get_as(&format!("{CONFIG_MAPS}?limit=1"), "application/json;as=Table;v=v1;g=meta.k8s.io").await.body;
    assert_eq!((table["rows"].as_array().unwrap().len(), &table["metadata"]["remainingItemCount"]), (1, &json!(4)));
    let deleted = hub.delete(&format!("{CONFIG_MAPS}?limit=2"), &Value::Null).await.body;
    assert_eq!(deleted["metadata"]["remainingItemCount"], 3);
    assert_eq!(names(&hub.get(CONFIG_MAPS).await.body), ["m2", "m4", "m9"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn revisions_are_matched_by_kubernetes_rules() {
    let hub = Hub::start().await;
    hub.create(CONFIG_MAPS, &config_map("a")).await;
    let now = hub.replica.state().meta().revision.0;
    let ahead = now + 1_000;
    for (query, code, part) in [
        (format!("resourceVersion={now}&resourceVersionMatch=Exact"), 200, ""),
        (format!("resourceVersion={now}&resourceVersionMatch=NotOlderThan"), 200, ""),
        (
            "resourceVersion=1&resourceVersionMatch=Exact".to_owned(),
            410,
            "The resourceVersion for the provided list is too old.",
        ),
        ("resourceVersion=1&limit=1".to_owned(), 410, "The resourceVersion for the provided list is too old."),
        ("resourceVersion=1".to_owned(), 200, ""),
        (
            "resourceVersionMatch=Exact".to_owned(),
            422,
            "resourceVersionMatch is forbidden unless resourceVersion is provided",
        ),
        (
            "resourceVersion=0&resourceVersionMatch=Exact".to_owned(),
            422,
            "\"exact\" is forbidden for resourceVersion \"0\"",
        ),
        ("resourceVersion=1&resourceVersionMatch=Other".to_owned(), 422, "Unsupported value: \"Other\""),
        ("sendInitialEvents=true".to_owned(), 422, "sendInitialEvents is forbidden for list"),
        ("resourceVersion=x".to_owned(), 400, "Invalid value"),
        ("limit=x".to_owned(), 400, "invalid syntax"),
        ("fieldSelector=spec.x=1".to_owned(), 400, "field label not supported: spec.x"),
        ("timeout=x".to_owned(), 400, "invalid timeout specified in the request URL"),
        (format!("resourceVersion={ahead}&timeout=10ms"), 504, "Timeout: request did not complete"),
    ] {
        let answer = hub.get(&format!("{CONFIG_MAPS}?{query}")).await;
        assert_eq!(answer.code, code, "{query}: {}", answer.body);
        assert!(code == 200 || answer.failure().contains(part), "{query}: {}", answer.failure());
    }
    let late = hub.get(&format!("{CONFIG_MAPS}/a?resourceVersion={ahead}")).await;
    assert_eq!(late.failure(), format!("Timeout: Timeout: Too large resource version: {ahead}, current: {now}"));
    assert_eq!(late.body["details"]["causes"][0]["reason"], "ResourceVersionTooLarge");
    assert_eq!((late.code, &late.body["details"]["retryAfterSeconds"]), (504, &json!(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lists_are_streamed_and_compressed() {
    let hub = Hub::start().await;
    for index in 0..6 {
        let mut body = config_map(&format!("m{index}"));
        body["data"]["a"] = json!("x".repeat(60_000));
        hub.create(CONFIG_MAPS, &body).await;
    }
    let plain = hub.get(CONFIG_MAPS).await;
    assert_eq!((names(&plain.body).len(), plain.headers.get(header::CONTENT_ENCODING)), (6, None));
    let request = Request::get(CONFIG_MAPS)
        .header(header::AUTHORIZATION, "Bearer admin-token")
        .header(header::ACCEPT_ENCODING, "gzip");
    let response = hub.send(request.body(Body::empty()).unwrap()).await;
    assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    assert!(bytes.len() < 60_000);
    let mut text = String::new();
    GzDecoder::new(bytes.as_ref()).read_to_string(&mut text).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), plain.body);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_account_cannot_use_all_watch_slots() {
    let limits = ApiLimits { watches: 2, watches_per_account: 1, ..ApiLimits::default() };
    let hub = Hub::with_limits(limits).await;
    let path = format!("{CONFIG_MAPS}?watch=1");
    let _held = Lines::open(&hub, &path).await;
    let refused = hub.get(&path).await;
    assert_eq!((refused.code, &refused.headers[header::RETRY_AFTER]), (429, &"1".parse().unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn creating_an_application_emits_an_event() {
    let hub = Hub::start().await;
    let made = hub.create(APPLICATIONS, &application("web")).await;
    let events = "/api/v1/namespaces/argocd/events";
    let uid = made["metadata"]["uid"].as_str().unwrap();
    let selector = format!("involvedObject.name=web,involvedObject.uid={uid},involvedObject.kind=Application");
    let mut watch = Lines::open(&hub, &format!("{events}?watch=1&fieldSelector={selector}")).await;
    let event = tokio::time::timeout(Duration::from_secs(20), watch.next()).await.unwrap().unwrap();
    let object = &event["object"];
    assert_eq!(
        (&event["type"], &object["reason"], &object["type"]),
        (&json!("ADDED"), &json!("ResourceCreated"), &json!("Normal"))
    );
    assert_eq!((&object["count"], &object["source"]["component"]), (&json!(1), &json!("windlass-hub")));
    assert_eq!(object["message"], "created application");
    let normal = hub.get(&format!("{events}?fieldSelector=type=Warning")).await.body;
    assert_eq!(normal["items"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn creating_and_editing_a_project_emit_events() {
    let hub = Hub::start().await;
    let projects = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";
    hub.create(projects, &json!({"metadata": {"name": "shop"}, "spec": {}})).await;
    assert_eq!(hub.merge(&format!("{projects}/shop"), &json!({"spec": {"description": "a"}})).await.code, 200);
    let mut watch = Lines::open(&hub, "/api/v1/events?watch=1&fieldSelector=involvedObject.name=shop").await;
    for _ in 0..2 {
        assert_eq!(watch.next().await.unwrap()["type"], "ADDED");
    }
    let list = hub.get("/api/v1/projects/shop/events").await.body;
    let items = list["items"].as_array().unwrap();
    for (reason, message) in [("ResourceCreated", "created project"), ("ResourceUpdated", "updated project")] {
        assert!(items.iter().any(|event| event["reason"] == reason && event["message"] == message), "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn access_reviews_report_an_accounts_permissions() {
    let hub = Hub::start().await;
    let ask = async |token: &str, path: &str, spec: Value| {
        let request = Request::post(format!("/apis/authorization.k8s.io/v1/{path}"))
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Body::from(json!({"spec": spec}).to_string()));
        read(hub.send(request.unwrap()).await).await
    };
    let list = json!({"resourceAttributes": {"verb": "list", "group": "argoproj.io", "resource": "applications"}});
    let review = json!({"resourceAttributes":
        {"verb": "create", "group": "authorization.k8s.io", "resource": "selfsubjectaccessreviews"}});
    let path = json!({"nonResourceAttributes": {"verb": "get", "path": "/apis/x"}});
    for (token, spec, allowed) in [
        ("admin-token", &list, true),
        ("guest-token", &list, false),
        ("guest-token", &review, true),
        ("guest-token", &path, true),
    ] {
        let answer = ask(token, "selfsubjectaccessreviews", spec.clone()).await;
        assert_eq!((answer.code, &answer.body["status"]["allowed"]), (201, &json!(allowed)), "{token} {spec}");
    }
    let mut other = list.clone();
    other["user"] = json!("guest");
    let answer = ask("admin-token", "subjectaccessreviews", other.clone()).await;
    assert_eq!((answer.code, &answer.body["status"]["allowed"]), (201, &json!(false)));
    assert_eq!(ask("guest-token", "subjectaccessreviews", other).await.code, 403);
    let rules = ask("guest-token", "selfsubjectrulesreviews", json!({"namespace": "default"})).await.body;
    assert_eq!(rules["status"]["resourceRules"].as_array().unwrap().len(), 2);
}
