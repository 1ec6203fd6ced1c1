//! Checks which repositories a tenant can browse, and which Helm values it can read.

use windlass_formats::percent;

use super::*;

fn path(url: &str, rest: &str) -> String {
    format!("/api/v1/repositories/{}/{rest}", percent::encode(url))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_is_browsed_only_in_a_project_of_the_caller_that_permits_it() {
    let hub = Hub::shared(OWNER).await;
    let (own, foreign) = (url("shop"), url("bank"));
    for part in ["refs", "apps", "helmcharts", "oci-tags"] {
        assert_eq!(hub.allows("GET", &path(&own, part), &Value::Null).await["project"], "shop");
        for query in ["", "?appProject=shop", "?appProject=bank"] {
            hub.refuses("GET", &path(&foreign, &format!("{part}{query}")), &Value::Null, "permission denied").await;
        }
    }
    let input = json!({"appProject": "shop", "source": {"repoURL": foreign, "path": "web"}});
    assert_eq!(hub.allows("POST", &path(&own, "appdetails"), &input).await["url"], own);
    hub.refuses("POST", &path(&foreign, "appdetails"), &input, "does not permit the repository").await;

    // A repository that is registered for the project needs no entry in `sourceRepos`.
    let mut secret = repository("extra", "shop");
    secret["stringData"]["url"] = json!(url("extra"));
    hub.create(HUB_SECRETS, &secret).await;
    hub.allows("GET", &path(&url("extra"), "refs"), &Value::Null).await;

    hub.grant(&["applications, update, shop/shop"]).await;
    hub.allows("GET", &path(&own, "apps?appName=shop"), &Value::Null).await;
    hub.refuses("GET", &path(&own, "apps?appName=other"), &Value::Null, "permission denied").await;
    hub.grant(&["applications, get, shop/*", "repositories, get, *"]).await;
    hub.refuses("POST", &path(&own, "appdetails"), &input, "permission denied").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_editor_gets_the_helm_values_themselves() {
    const VALUES: &str = "/api/v1/applications/web/helm-values?appNamespace=shop";
    let hub = Hub::shared(&["applications, get, shop/*", "applications, update, shop/web"]).await;
    let mut item = json!({"name": "password", "origin": {"kind": "ValueFile", "name": "prod.yaml"}});
    assert_eq!(hub.allows("GET", VALUES, &Value::Null).await["items"], json!([item]));
    hub.grant(OWNER).await;
    item["value"] = json!("hunter2");
    assert_eq!(hub.allows("GET", VALUES, &Value::Null).await["items"], json!([item]));
    hub.refuses("GET", "/api/v1/applications/bank/helm-values", &Value::Null, "permission denied").await;
}
