//! Tests of deep links and the banner. The browser tests cover the links of live resources.

use axum::body::Body;
use http::{Request, header};
use serde_json::{Value, json};

use super::fixture::{APPLICATIONS, Hub, TestResponse, application, read};

async fn configure(hub: &Hub, data: Value) -> TestResponse {
    hub.post("/api/v1/namespaces/argocd/configmaps", &json!({"metadata": {"name": "argocd-cm"}, "data": data})).await
}

fn warnings(response: &TestResponse) -> Vec<&str> {
    response.headers.get_all(header::WARNING).iter().map(|value| value.to_str().unwrap()).collect()
}

#[tokio::test]
async fn links_are_rendered_if_their_condition_is_true() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("web")).await;
    let links = json!([
        {"title": "Logs", "url": "https://logs.example/{{.cluster.name}}/{{.app.metadata.name | upper}}",
            "description": "All logs", "icon.class": "fa-book", "if": "application.spec.project == 'default'"},
        {"title": "Hidden", "url": "https://other.example", "if": "app.spec.project == 'other'"},
        {"title": "Unsafe", "url": "{{.app.spec.source.path}}"},
    ]);
    let of_project = "- title: Wiki\n  url: https://wiki.example/{{.project.metadata.name}}";
    let written = configure(&hub, json!({"application.links": links.to_string(), "project.links": of_project})).await;
    assert_eq!((written.code, warnings(&written)), (201, vec![]));
    let found = hub.get("/api/v1/applications/web/links?namespace=argocd").await;
    let logs = json!({"title": "Logs", "url": "https://logs.example/c/WEB", "description": "All logs", "iconClass": "fa-book"});
    assert_eq!(found.body, json!({"items": [logs]}));
    assert!(matches!(warnings(&found)[..], [one] if one.contains("Unsafe")), "{:?}", found.headers);
    assert_eq!(hub.get("/api/v1/applications/web/links?namespace=other").await.code, 404);
    let found = hub.get("/api/v1/projects/default/links").await;
    assert_eq!(found.body, json!({"items": [{"title": "Wiki", "url": "https://wiki.example/default"}]}));
}

#[tokio::test]
async fn each_invalid_entry_gets_a_warning_and_disables_only_itself() {
    let hub = Hub::start().await;
    let links = json!([
        {"title": "a", "url": "https://a.example/{{"},
        {"title": "b", "url": "https://b.example", "if": "1 +"},
        {"title": "c", "url": "https://c.example", "when": "false"},
        {"title": "d", "url": "https://user:hunter2@d.example"},
        {"title": "good", "url": "https://good.example"},
    ]);
    let data = json!({"project.links": links.to_string(), "resource.links": "title: a", "ui.bannerurl": "data:,x"});
    let written = configure(&hub, data).await;
    assert_eq!(warnings(&written).len(), 6, "{:?}", written.headers);
    assert!(!warnings(&written).concat().contains("hunter2"));
    assert_eq!(hub.get("/api/v1/settings/warnings").await.body["items"].as_array().unwrap().len(), 6);
    let found = hub.get("/api/v1/projects/default/links").await;
    assert_eq!(found.body, json!({"items": [{"title": "good", "url": "https://good.example"}]}));
    assert_eq!(hub.get("/api/v1/settings/banner").await.body["uiBannerURL"], "");
}

#[tokio::test]
async fn a_user_without_permissions_gets_the_banner_but_no_links() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("web")).await;
    configure(&hub, json!({"ui.bannercontent": "Freeze", "ui.bannerpermanent": "true"})).await;
    let as_guest = async |path: &str| {
        let request = Request::get(format!("/api/v1/{path}")).header(header::AUTHORIZATION, "Bearer guest-token");
        read(hub.send(request.body(Body::empty()).unwrap()).await).await
    };
    for path in ["settings", "settings/banner"] {
        let body = as_guest(path).await.body;
        assert_eq!((&body["uiBannerContent"], &body["uiBannerPermanent"]), (&json!("Freeze"), &json!(true)));
        let anonymous =
            read(hub.send(Request::get(format!("/api/v1/{path}")).body(Body::empty()).unwrap()).await).await;
        assert_eq!(anonymous.body.get("uiBannerContent"), None);
    }
    for path in ["applications/web/links", "applications/web/resource/links", "projects/default/links"] {
        assert_eq!(as_guest(path).await.code, 403, "{path}");
    }
}
