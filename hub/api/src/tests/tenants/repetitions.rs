//! Tests of what a script finds when it repeats a request, or reads its Event at once.

use super::*;

#[tokio::test]
async fn only_a_user_who_may_update_a_repository_can_repeat_its_password() {
    let hub = Hub::shared(&[]).await;
    let add = async |password: &str| {
        let wanted = json!({"repo": url("shop"), "project": "shop", "password": password});
        hub.guest("POST", "/api/v1/repositories?validate=false", &wanted).await.code
    };
    hub.grant(&["repositories, get, shop/*", "repositories, create, shop/*"]).await;
    assert_eq!([add("hunter2").await, add("guess").await, add("++++++++").await], [400; 3]);
    hub.grant(&["repositories, *, shop/*"]).await;
    assert_eq!([add("hunter2").await, add("guess").await], [200, 400]);
}

#[tokio::test]
async fn the_event_of_a_write_is_listed_at_once_to_those_who_may_read_it() {
    let hub = Hub::shared(&["applications, get, shop/*"]).await;
    let events = "/api/v1/namespaces/argocd/events";
    let count = |list: TestResponse, kind: &str, name: &str, reason: &str| {
        let is_it = |it: &&Value| {
            it["involvedObject"]["kind"] == kind && it["involvedObject"]["name"] == name && it["reason"] == reason
        };
        list.body["items"].as_array().unwrap().iter().filter(is_it).count()
    };
    for (project, visible) in [("shop", 1), ("bank", 0)] {
        let name = format!("new-{project}");
        hub.create(APPLICATIONS, &app(&name, project)).await;
        assert_eq!(count(hub.get(events).await, "Application", &name, "ResourceCreated"), 1);
        let own = hub.get(&format!("/api/v1/applications/{name}/events")).await;
        assert_eq!(count(own, "Application", &name, "ResourceCreated"), 1);
        let list = hub.guest("GET", events, &Value::Null).await;
        assert_eq!(count(list, "Application", &name, "ResourceCreated"), visible);
        assert_eq!(count(hub.get("/api/v1/namespaces/shop/events").await, "Application", &name, "ResourceCreated"), 0);
    }
    assert_eq!(hub.delete(&format!("{APPLICATIONS}/new-shop"), &json!({})).await.code, 200);
    assert_eq!(count(hub.get(events).await, "Application", "new-shop", "ResourceDeleted"), 1);
    assert_eq!(hub.merge(&format!("{PROJECTS}/shop"), &json!({"spec": {"description": "new"}})).await.code, 200);
    assert_eq!(count(hub.get("/api/v1/projects/shop/events").await, "AppProject", "shop", "ResourceUpdated"), 1);
}
