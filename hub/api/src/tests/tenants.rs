//! Tests of a hub that the tenants `shop` and `bank` share, accessed by the account `guest` under different RBAC
//! policies.

mod browsing;
mod fleet_tokens;
mod freezes;
mod isolation;
mod notifications;
mod parents;
mod passwords;
mod prunes;
mod records;
mod recovery;
mod repetitions;
mod reused_names;
mod visibility;

use axum::body::Body;
use http::{Request, header};
use serde_json::{Value, json};
use windlass_hub_core::Command;

use super::{fixture::*, watches::Lines};

const ARGO: &str = "/apis/argoproj.io/v1alpha1";
const PROJECTS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";
const SETTINGS: &str = "/api/v1/namespaces/argocd/configmaps";
const HUB_SECRETS: &str = "/api/v1/namespaces/argocd/secrets";
const SHOP: &str = "/apis/argoproj.io/v1alpha1/namespaces/shop/applications/web";
const BANK: &str = "/apis/argoproj.io/v1alpha1/namespaces/bank/applications/web";
/// The permissions that a tenant typically has.
const OWNER: &[&str] = &["*, *, shop/*", "namespaces, *, shop", "projects, *, shop"];

impl Hub {
    async fn shared(lines: &[&str]) -> Self {
        let hub = Self::start().await;
        for tenant in ["shop", "bank"] {
            let named = |spec: Value| json!({"metadata": {"name": tenant}, "spec": spec});
            hub.create("/api/v1/namespaces", &named(json!({}))).await;
            hub.create(PROJECTS, &named(json!({"sourceNamespaces": [tenant], "sourceRepos": [url(tenant)]}))).await;
            hub.create(CLUSTERS, &named(json!({"project": tenant}))).await;
            hub.create(&format!("{ARGO}/namespaces/{tenant}/applications"), &app("web", tenant)).await;
            hub.create(APPLICATIONS, &app(tenant, tenant)).await;
            hub.create(HUB_SECRETS, &repository(tenant, tenant)).await;
            let token = json!({"metadata": {"name": "token"}, "stringData": {"token": "hunter2"}});
            hub.create(&format!("/api/v1/namespaces/{tenant}/secrets"), &token).await;
        }
        hub.create(SETTINGS, &json!({"metadata": {"name": "argocd-rbac-cm"}})).await;
        hub.grant(lines).await;
        hub
    }

    /// Replaces the RBAC policy with these rules for `guest`.
    async fn grant(&self, lines: &[&str]) {
        let line = |line: &&str| format!("p, guest, {line}{}\n", if line.ends_with("deny") { "" } else { ", allow" });
        self.set_policy("policy.csv", &lines.iter().map(line).collect::<String>()).await;
    }

    async fn set_policy(&self, key: &str, text: &str) {
        assert_eq!(self.merge(&format!("{SETTINGS}/argocd-rbac-cm"), &json!({"data": {key: text}})).await.code, 200);
    }

    async fn guest(&self, method: &str, path: &str, body: &Value) -> TestResponse {
        let request = Request::builder().method(method).uri(path).header(header::AUTHORIZATION, "Bearer guest-token");
        let request = request.header(
            header::CONTENT_TYPE,
            if method == "PATCH" { "application/merge-patch+json" } else { "application/json" },
        );
        let body = if body.is_null() { String::new() } else { body.to_string() };
        read(self.send(request.body(Body::from(body)).unwrap()).await).await
    }

    async fn sees(&self, path: &str) -> Vec<String> {
        let list = self.guest("GET", path, &Value::Null).await;
        let name = |item: &Value| {
            ["namespace", "name"].map(|field| item["metadata"][field].as_str().unwrap_or_default()).join("/")
        };
        list.body["items"].as_array().unwrap_or_else(|| panic!("{path}: {}", list.body)).iter().map(name).collect()
    }

    async fn refuses(&self, method: &str, path: &str, body: &Value, words: &str) {
        let answer = self.guest(method, path, body).await;
        assert!(
            answer.code == 403 && answer.failure().contains(words),
            "{method} {path} {body}: {} {}",
            answer.code,
            answer.body
        );
    }

    async fn allows(&self, method: &str, path: &str, body: &Value) -> Value {
        let answer = self.guest(method, path, body).await;
        assert!(answer.code < 300, "{method} {path} {body}: {}", answer.body);
        answer.body
    }
}

fn url(tenant: &str) -> String {
    format!("https://git.example/{tenant}")
}

fn app(name: &str, project: &str) -> Value {
    let mut app = application(name);
    app["spec"]["project"] = json!(project);
    app
}

fn repository(name: &str, project: &str) -> Value {
    json!({
        "metadata": {"name": name, "labels": {"argocd.argoproj.io/secret-type": "repository"}},
        "stringData": {"url": url(project), "project": project, "password": "hunter2"},
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_sees_only_its_own_objects() {
    let hub = Hub::shared(OWNER).await;
    assert_eq!(hub.sees(&format!("{ARGO}/applications")).await, ["argocd/shop", "shop/web"]);
    assert_eq!(hub.sees("/api/v1/applications").await, ["argocd/shop", "shop/web"]);
    assert_eq!(hub.sees("/api/v1/secrets").await, ["argocd/shop", "shop/token"]);
    assert_eq!(hub.sees("/api/v1/namespaces").await, ["/argocd", "/shop"]);
    assert_eq!(hub.sees(PROJECTS).await, ["argocd/shop"]);
    assert_eq!(hub.sees(CLUSTERS).await, ["/shop"]);
    assert_eq!(hub.sees("/api/v1/configmaps").await, [""; 0]);
    let page = hub.allows("GET", &format!("{ARGO}/applications?limit=1"), &Value::Null).await;
    assert_eq!(
        (&page["items"][0]["metadata"]["name"], &page["metadata"]["remainingItemCount"]),
        (&json!("shop"), &Value::Null)
    );
    for tenant in ["shop", "bank"] {
        let about =
            json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "namespace": "argocd", "name": tenant});
        hub.create(
            "/api/v1/namespaces/argocd/events",
            &json!({"metadata": {"name": tenant}, "involvedObject": about, "reason": "Test"}),
        )
        .await;
    }
    assert_eq!(hub.sees("/api/v1/events?fieldSelector=reason=Test").await, ["argocd/shop"]);
    // The Events that are derived from an Application's status need the same permission.
    for (tenant, count) in [("shop", 1), ("bank", 0)] {
        let history = json!([{"id": 0, "revision": "abc", "deployedAt": hub.replica.time_of_day().rfc3339()}]);
        let patched =
            hub.merge(&format!("{APPLICATIONS}/{tenant}/status"), &json!({"status": {"history": history}})).await;
        assert_eq!(patched.code, 200, "{patched:?}");
        let selector =
            format!("involvedObject.namespace=argocd,involvedObject.name={tenant},reason=OperationCompleted");
        assert_eq!(hub.sees(&format!("/api/v1/events?fieldSelector={selector}")).await.len(), count, "{tenant}");
    }
    for part in ["", "/manifests", "/logs", "/events", "/resourcetree", "/managedresources"] {
        let there = hub.guest("GET", &format!("{BANK}{part}"), &Value::Null).await;
        let absent = hub.guest("GET", &format!("{BANK}2{part}"), &Value::Null).await;
        assert_eq!((there.code, there.failure()), (403, absent.failure().replace("web2", "web")));
    }
    assert_eq!(hub.guest("GET", &format!("{SHOP}2"), &Value::Null).await.code, 404);
    hub.allows("DELETE", APPLICATIONS, &Value::Null).await;
    assert_eq!(
        hub.get(APPLICATIONS).await.body["items"].as_array().unwrap().len(),
        1,
        "the Application of the tenant bank must remain"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_of_an_application_needs_its_own_action() {
    let hub = Hub::shared(&[]).await;
    let source = application("")["spec"]["source"].clone();
    let history = json!([{"id": 1, "revision": "old", "source": source, "deployedAt": "2026-01-01T00:00:00Z"}]);
    assert_eq!(hub.merge(&format!("{SHOP}/status"), &json!({"status": {"history": history}})).await.code, 200);
    let sync = |sync: Value| json!({"operation": {"sync": sync}});
    let cases: [(Value, &[&str]); 7] = [
        (json!({"metadata": {"annotations": {"argocd.argoproj.io/refresh": "hard"}}}), &["get"]),
        (sync(json!({})), &["get", "sync"]),
        (sync(json!({"revision": "old", "source": source})), &["get", "rollback"]),
        (
            sync(json!({"revision": "old", "source": {"repoURL": "https://git.example/mine"}})),
            &["get", "sync", "override"],
        ),
        (json!({"spec": {"syncPolicy": {"automated": {}}}}), &["update"]),
        (json!({"spec": {"source": {"path": "b"}}, "operation": {"sync": {}}}), &["update", "sync"]),
        (json!({"metadata": {"finalizers": ["resources-finalizer.argocd.argoproj.io"]}}), &["get", "delete"]),
    ];
    for (patch, actions) in cases {
        for without in actions.iter().chain([&""]) {
            let given: Vec<&str> =
                actions.iter().copied().filter(|action| action != without).chain(["create"]).collect();
            hub.grant(&[&format!("applications, \"{{{}}}\", shop/*", given.join(","))]).await;
            let answer = hub.guest("PATCH", &format!("{SHOP}?dryRun=All"), &patch).await;
            assert_eq!(
                answer.code,
                if without.is_empty() { 200 } else { 403 },
                "{patch} with {given:?}: {}",
                answer.body
            );
        }
    }
    hub.grant(&["applications, get, shop/*", "applications, rollback, shop/*"]).await;
    for (field, more) in [
        ("syncOptions", json!(["Replace=true"])),
        ("syncStrategy", json!({"hook": {"force": true}})),
        ("resources", json!([{"kind": "Secret", "name": "db"}])),
    ] {
        hub.refuses("PATCH", SHOP, &sync(json!({"revision": "old", field: more})), "applications, sync").await;
    }
    for (line, verb, is_allowed) in [("sync", "sync", false), ("{get,sync}", "rollback", true)] {
        hub.grant(&[&format!("applications, \"{line}\", shop/*")]).await;
        let attributes = json!({"verb": verb, "resource": "applications", "namespace": "shop", "name": "web"});
        let input = json!({"spec": {"resourceAttributes": attributes}});
        let review = hub.allows("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &input).await;
        let path = format!("/api/v1/account/can-i/applications/{verb}/shop%2Fshop%2Fweb");
        let said = hub.allows("GET", &path, &Value::Null).await;
        assert_eq!((review["status"]["allowed"] == true, said["value"] == "yes"), (is_allowed, is_allowed), "{verb}");
    }
    hub.grant(&["applications, get, shop/*", "applications, sync, shop/*", "applications, rollback, *, deny"]).await;
    hub.refuses("PATCH", SHOP, &sync(json!({"revision": "old"})), "applications, rollback, shop/shop/web").await;
    hub.refuses(
        "PATCH",
        &format!("{SHOP}/status"),
        &json!({"status": {"history": []}}),
        "the hub writes an object's status",
    )
    .await;
    let forged =
        hub.allows("PATCH", SHOP, &json!({"operation": {"sync": {}, "initiatedBy": {"username": "admin"}}})).await;
    assert_eq!(forged["operation"]["initiatedBy"]["username"], "guest");
    hub.allows("DELETE", "/api/v1/applications/web/operation?appNamespace=shop", &Value::Null).await;
    hub.merge(
        &format!("{PROJECTS}/shop"),
        &json!({"metadata": {"annotations": {"windlass.io/rollout-policy": "careful"}}}),
    )
    .await;
    hub.refuses("POST", "/api/v1/applications/shop/sync", &json!({}), "bypasses RolloutPolicy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_actions_and_live_deletions_need_their_own_permissions() {
    let hub = Hub::shared(&[]).await;
    let restart = json!({"group": "apps", "kind": "Deployment", "resourceName": "d", "action": "restart"});
    for (method, part, body, line) in [
        ("GET", "logs", Value::Null, "logs, get, shop/shop/web"),
        ("POST", "actions", restart, "applications, action/apps/Deployment/restart, shop/shop/web"),
        (
            "DELETE",
            "managedresources?kind=Pod&namespace=n&resourceName=p",
            Value::Null,
            "applications, delete//Pod/n/p, shop/shop/web",
        ),
    ] {
        hub.grant(&["applications, \"{get,update,delete,sync}\", */*"]).await;
        hub.refuses(method, &format!("{SHOP}/{part}"), &body, line).await;
        hub.grant(&["applications, get, */*", line]).await;
        assert!(
            hub.guest(method, &format!("{SHOP}/{part}"), &body).await.failure().contains("not assigned to a cluster"),
            "{part}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_is_filtered_by_permissions_and_ends_when_they_change() {
    let hub = Hub::shared(OWNER).await;
    let mut watch = Lines::open_as(&hub, "guest", &format!("{APPLICATIONS}?watch=1")).await;
    watch.expect("ADDED", "shop", "").await;
    hub.set_policy("policy.others.csv", "g, somebody, role:admin").await;
    let moved =
        |project: &str, label: &str| json!({"metadata": {"labels": {"a": label}}, "spec": {"project": project}});
    hub.merge(&format!("{APPLICATIONS}/bank"), &moved("bank", "1")).await;
    hub.merge(&format!("{APPLICATIONS}/shop"), &moved("bank", "private")).await;
    hub.merge(&format!("{APPLICATIONS}/bank"), &moved("shop", "2")).await;
    watch.expect("DELETED", "shop", "").await;
    watch.expect("ADDED", "bank", "2").await;
    hub.grant(&["applications, get, shop/none"]).await;
    assert_eq!(watch.next().await.unwrap()["object"]["code"], 410);

    let mut watch = Lines::open_as(&hub, "guest", &format!("{APPLICATIONS}?watch=1")).await;
    hub.merge(&format!("{HUB_SECRETS}/windlass-accounts"), &json!({"data": {"guest": null}})).await;
    assert_eq!(watch.next().await, None, "the watch must end when its token is revoked");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_user_gets_no_secret_values() {
    let hub = Hub::shared(&[]).await;
    hub.set_policy("policy.default", "role:readonly").await;
    let listed = hub.allows("GET", "/api/v1/secrets", &Value::Null).await;
    let watched = Lines::open_as(&hub, "guest", &format!("{HUB_SECRETS}?watch=1")).await.next().await.unwrap();
    for secret in [&listed["items"][0], &watched["object"]] {
        assert_eq!((&secret["data"]["project"], &secret["data"]["password"]), (&json!("YmFuaw=="), &json!("++++++++")));
    }
    assert!(!listed.to_string().contains("aHVudGVyMg"));
    hub.refuses("PATCH", &format!("{HUB_SECRETS}/bank"), &json!({}), "repositories, update").await;
    hub.refuses("GET", "/apis/windlass.io/v1alpha1/hubbackup", &Value::Null, "administrator access").await;
}
