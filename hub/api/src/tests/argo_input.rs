//! Tests the input that Argo CD's API refuses, and the status fields in which it differs from the Kubernetes API.

use serde_json::{Value, json};

use super::fixture::{APPLICATIONS, Hub, TestResponse, application};

const PROJECTS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";

async fn update_project(hub: &Hub, spec: Value) -> TestResponse {
    let body = json!({"project": {"metadata": {"name": "team"}, "spec": spec}});
    hub.request("PUT", "/api/v1/projects/team", "application/json", body.to_string()).await
}

fn assert_refused(response: &TestResponse, fragment: &str) {
    assert!(response.code == 400 && response.body.to_string().contains(fragment), "{fragment}: {}", response.body);
}

#[tokio::test]
async fn an_invalid_project_is_refused() {
    let hub = Hub::start().await;
    let policy = |rule: &str| json!({"roles": [{"name": "ci", "policies": [format!("p, {rule}")]}]});
    let window = json!({"kind": "deny", "schedule": "0 0 1 1 *", "duration": "1h", "clusters": ["*"]});
    for (spec, fragment) in [
        (json!({"sourceRepos": ["a", "a"]}), "source repository 'a' already exists"),
        (json!({"destinations": [{"server": "*", "namespace": "!*"}]}), "denies everything"),
        (json!({"roles": [{"name": "a:b"}]}), "invalid role name"),
        (json!({"roles": [{"name": "ci", "groups": ["a,b"]}]}), "must be quoted"),
        (policy("proj:team:ci, applications, get"), "the format must be"),
        (policy("proj:team:other, applications, get, team/*, allow"), "the subject must be"),
        (policy("proj:team:ci, apps, get, team/*, allow"), "unknown resource"),
        (policy("proj:team:ci, applications, fly, team/*, allow"), "unknown action"),
        (policy("proj:team:ci, applications, get, other/*, allow"), "the object must have"),
        (policy("proj:team:ci, applications, get, team/*, perhaps"), "the effect must be"),
        (json!({"syncWindows": [window, window]}), "already exists"),
        (json!({"syncWindows": [{"kind": "deny", "schedule": "0 0 1 1 *", "duration": "1h"}]}), "requires one of"),
    ] {
        let project = json!({"project": {"metadata": {"name": "team"}, "spec": spec}});
        assert_refused(&hub.post("/api/v1/projects", &project).await, fragment);
    }
}

#[tokio::test]
async fn a_stored_problem_does_not_block_other_edits_of_a_project() {
    let hub = Hub::start().await;
    hub.create(PROJECTS, &json!({"metadata": {"name": "team"}, "spec": {"sourceRepos": ["a", "a"]}})).await;
    assert_eq!(update_project(&hub, json!({"sourceRepos": ["b", "a", "a"]})).await.code, 200);
    assert_refused(&update_project(&hub, json!({"sourceRepos": ["b", "b"]})).await, "'b' already exists");
}

#[tokio::test]
async fn an_update_of_a_project_keeps_its_applications_permitted() {
    let hub = Hub::start().await;
    hub.create("/apis/windlass.io/v1alpha1/clusters", &json!({"metadata": {"name": "c"}, "spec": {}})).await;
    let spec = |repository: &str, namespace: &str| json!({"sourceRepos": [repository], "destinations": [{"name": "*", "namespace": namespace}]});
    hub.create(PROJECTS, &json!({"metadata": {"name": "team"}, "spec": spec("*", "*")})).await;
    let mut member = application("web");
    member["spec"]["project"] = json!("team");
    hub.create(APPLICATIONS, &member).await;
    assert_refused(&update_project(&hub, spec("other", "*")).await, "1 applications source became invalid");
    assert_refused(&update_project(&hub, spec("*", "other")).await, "1 applications destination became invalid");
    assert_eq!(update_project(&hub, spec("https://git.example/r", "n")).await.code, 200);
}

#[tokio::test]
async fn an_unknown_project_type_or_label_prefix_is_refused() {
    let hub = Hub::start().await;
    let template = json!({"metadata": {"name": "web"}, "spec": {"project": "absent"}});
    let set = json!({"metadata": {"name": "sites"}, "spec": {"generators": [], "template": template}});
    assert_refused(&hub.post("/api/v1/applicationsets", &set).await, "references project absent");
    let repository = json!({"repo": "https://git.example/r", "type": "svn"});
    assert_refused(&hub.post("/api/v1/repositories?validate=false", &repository).await, "git, helm or oci");
    let cluster = json!({"name": "east", "server": "https://east.example", "labels": {"a/b/c": "d"}});
    assert_refused(&hub.post("/api/v1/clusters", &cluster).await, "a/b/c");
}

#[tokio::test]
async fn several_sources_have_no_joined_revision() {
    let hub = Hub::start().await;
    hub.create(APPLICATIONS, &application("web")).await;
    let at = "2026-01-01T00:00:00Z";
    let history = json!([
        {"id": 0, "deployedAt": at, "revision": "a"},
        {"id": 1, "deployedAt": at, "revision": "a,b", "revisions": ["a", "b"]},
    ]);
    let written = hub.merge(&format!("{APPLICATIONS}/web/status"), &json!({"status": {"history": history}})).await;
    assert_eq!(written.body["status"]["history"][1]["revision"], "a,b", "{}", written.body);
    let shown = &hub.get("/api/v1/applications/web").await.body["status"]["history"];
    assert_eq!((shown[0].get("revision"), shown[1].get("revision")), (Some(&json!("a")), None));
    assert_eq!(shown[1]["revisions"], json!(["a", "b"]));
}

#[tokio::test]
async fn a_misspelt_permission_query_is_refused_for_administrators_too() {
    let hub = Hub::start().await;
    assert_eq!(hub.get("/api/v1/account/can-i/applications/sync/*").await.body["value"], "yes");
    assert_refused(&hub.get("/api/v1/account/can-i/applications/fly/*").await, "has no action");
    assert_refused(&hub.get("/api/v1/account/can-i/aplications/get/*").await, "unknown resource");
}
