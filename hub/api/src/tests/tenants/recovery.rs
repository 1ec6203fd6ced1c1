//! Tests of the permissions to review and to resume held Applications.

use windlass_hub_core::holds::HoldCommand;

use super::*;

const RECOVERY: &str = "/apis/windlass.io/v1alpha1/recovery";

/// Returns each item of a response as its name, and its obstacle or `resumed`.
fn outcomes(response: &TestResponse) -> Vec<String> {
    let items = response.body["status"]["items"].as_array().unwrap_or_else(|| panic!("{}", response.body));
    let outcome = |item: &Value| {
        let state = if item["resumed"] == true { "resumed" } else { item["obstacle"].as_str().unwrap() };
        format!("{} {state}", item["name"].as_str().unwrap())
    };
    items.iter().map(outcome).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_reviews_and_resumes_only_its_own_applications() {
    let hub = Hub::shared(&["applications, get, shop/*", "applications, sync, shop/*"]).await;
    hub.replica.propose("hub", "", Vec::new(), HoldCommand::Begin.into()).await.unwrap();
    let send =
        async |verb: &str, spec: Value| hub.guest("POST", &format!("{RECOVERY}/{verb}"), &json!({"spec": spec})).await;
    let both = |state: &str| ["argocd/shop", "shop/web"].map(|name| format!("{name} {state}"));
    let review = send("review", json!({})).await;
    assert_eq!(outcomes(&review), both("SourceUnread"));
    assert_eq!(review.body["status"]["partial"], true);
    let forced = json!({"all": true, "force": true});
    assert_eq!(outcomes(&send("resume", forced.clone()).await), both("Forbidden"));

    hub.grant(OWNER).await;
    let other = json!({"applications": [{"namespace": "bank", "name": "web"}]});
    for (spec, code) in [
        (json!({"selection": other, "force": true}), 404),
        (json!({"force": true}), 400),
        (json!({"selection": {"selector": ""}, "force": true}), 400),
        (json!({"selection": {"projects": "misspelled"}, "all": true}), 400),
    ] {
        assert_eq!(send("resume", spec.clone()).await.code, code, "{spec}");
    }
    assert_eq!(outcomes(&send("resume", json!({"all": true})).await), both("SourceUnread"));
    assert_eq!(outcomes(&send("resume", forced).await), both("resumed"));
    let left = hub.post(&format!("{RECOVERY}/review"), &json!({})).await;
    assert_eq!(outcomes(&left), ["argocd/bank SourceUnread", "bank/web SourceUnread"]);
}
