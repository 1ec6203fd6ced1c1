//! Tests that neither a restore nor a reused account name brings a credential back.

use super::*;
use crate::accounts::{confirm_admin_password, suspend_credentials};

const RESUME: &str = "/apis/windlass.io/v1alpha1/recovery/resume";

/// Waits until the hub has a password in one of its lists.
async fn recorded(hub: &Hub, list: &str) {
    let mut revisions = hub.live.revision();
    while hub.get(&format!("{CONFIG_MAPS}/windlass-account-passwords")).await.body["data"][list].is_null() {
        tokio::time::timeout(TIMEOUT, revisions.changed()).await.unwrap().unwrap();
    }
}

async fn suspend(hub: &Hub) {
    let (state, now) = (hub.replica.state(), hub.replica.time_of_day());
    for command in suspend_credentials(&state, &hub.context.sealer, now, true).unwrap() {
        hub.replica.propose("hub", "", Vec::new(), command).await.unwrap();
    }
}

#[tokio::test]
async fn a_password_ends_with_its_account_but_may_arrive_before_it() {
    let hub = hub().await;
    let early = json!({"accounts.bob.password": bcrypt::hash(PASSWORD, 4).unwrap()});
    hub.merge(&format!("{SECRETS}/argocd-secret"), &json!({"stringData": early})).await;
    recorded(&hub, "bound").await;
    let session = token(log_in(&hub, "alice", PASSWORD).await);
    hub.merge(&format!("{CONFIG_MAPS}/argocd-cm"), &json!({"data": {"accounts.alice": null}})).await;
    recorded(&hub, "ended").await;

    set(&hub, "accounts.alice", "login").await;
    set(&hub, "accounts.bob", "login").await;
    assert_eq!((log_in(&hub, "alice", PASSWORD).await.code, whose(&hub, &session).await.as_str()), (401, "401"));
    assert_eq!(log_in(&hub, "bob", PASSWORD).await.code, 200);
    let input = json!({"name": "alice", "newPassword": "battery staple"});
    assert_eq!(with_token(&hub, "admin-token", "PUT /api/v1/account/password", input).await.code, 200);
    assert_eq!(log_in(&hub, "alice", "battery staple").await.code, 200);
}

#[tokio::test]
async fn a_suspended_credential_works_only_after_an_administrator_confirms_it() {
    let hub = hub().await;
    let issue = async |id: &str| token(hub.post("/api/v1/account/ci/token", &json!({"id": id})).await);
    let resume = async |spec: Value| hub.post(RESUME, &json!({"spec": spec})).await;
    let (leaked, nightly) = (issue("leaked").await, issue("nightly").await);
    suspend(&hub).await;
    let fresh = issue("fresh").await;
    assert_eq!([whose(&hub, &fresh).await, whose(&hub, "admin-token").await], ["ci", "admin"]);
    assert_eq!(resume(json!({"all": true})).await.code, 200);
    assert_eq!(resume(json!({"credentials": ["token/ci/nightly", "token/ci/misspelt"]})).await.code, 404);
    for suspended in [leaked.as_str(), nightly.as_str(), "guest-token"] {
        assert_eq!(whose(&hub, suspended).await, "401");
        assert_eq!(call(&hub, "POST /auth/token", &[], json!({"token": suspended})).await.code, 401);
    }
    assert_eq!(log_in(&hub, "alice", PASSWORD).await.code, 401);

    let left = resume(json!({"credentials": ["token/ci/nightly", "password/alice"]})).await;
    assert_eq!(
        left.body["status"]["credentials"]["suspended"],
        json!(["password/admin", "password/ci", "primary-token/guest", "token/ci/leaked"])
    );
    assert_eq!([whose(&hub, &nightly).await, whose(&hub, &leaked).await], ["ci", "401"]);
    assert_eq!([log_in(&hub, "alice", PASSWORD).await.code, log_in(&hub, "admin", PASSWORD).await.code], [200, 401]);

    let policy = json!({"policy.csv": "g, ci, role:readonly"});
    let metadata = json!({"name": "argocd-rbac-cm"});
    hub.post(CONFIG_MAPS, &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": policy}))
        .await;
    let all = json!({"confirmCredentials": true});
    assert_eq!(with_token(&hub, &nightly, &format!("POST {RESUME}"), json!({"spec": all})).await.code, 403);
    assert_eq!(hub.delete("/api/v1/account/ci/token/leaked", &Value::Null).await.code, 200);
    assert_eq!(resume(all).await.body["status"]["credentials"]["suspended"], json!([]));
    assert_eq!([whose(&hub, "guest-token").await, whose(&hub, &leaked).await], ["guest", "401"]);
}

#[tokio::test]
async fn the_password_that_an_operator_supplies_confirms_only_itself() {
    let hub = hub().await;
    suspend(&hub).await;
    for (given, code) in [("another password", 401), (PASSWORD, 200)] {
        confirm_admin_password(hub.replica.clone(), hub.context.sealer.clone(), given.to_owned()).await.unwrap();
        assert_eq!(log_in(&hub, "admin", PASSWORD).await.code, code, "{given}");
    }
    assert_eq!(log_in(&hub, "alice", PASSWORD).await.code, 401);
}
