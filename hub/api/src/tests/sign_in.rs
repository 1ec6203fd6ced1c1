//! Tests of local accounts, tokens and sessions, including credentials that must be rejected.

mod revival;

use axum::body::Body;
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http::{Request, header};
use ring::hmac;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use windlass_model::resource::Kind;

use super::fixture::{Hub, TIMEOUT, TestResponse, read};
use crate::Remote;

const CONFIG_MAPS: &str = "/api/v1/namespaces/argocd/configmaps";
const SECRETS: &str = "/api/v1/namespaces/argocd/secrets";
const PROJECTS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";
const WHO: &str = "POST /apis/authentication.k8s.io/v1/selfsubjectreviews";
const PASSWORD: &str = "correct horse";

/// Starts a hub where `alice` has the `login` capability and `ci` has `apiKey`. Both accounts and `admin` have the
/// password [`PASSWORD`].
async fn hub() -> Hub {
    let (hub, hash) = (Hub::start().await, bcrypt::hash(PASSWORD, 4).unwrap());
    let data = json!({"accounts.alice": "login", "accounts.ci": "apiKey"});
    hub.create(
        CONFIG_MAPS,
        &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": data}),
    )
    .await;
    let data = json!({"admin.password": hash, "accounts.alice.password": hash, "accounts.ci.password": hash});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "argocd-secret"}, "stringData": data});
    hub.create(SECRETS, &secret).await;
    hub
}

async fn set(hub: &Hub, key: &str, value: &str) {
    assert_eq!(hub.merge(&format!("{CONFIG_MAPS}/argocd-cm"), &json!({"data": {key: value}})).await.code, 200);
}

async fn call(hub: &Hub, line: &str, headers: &[(&str, &str)], body: Value) -> TestResponse {
    let (method, path) = line.split_once(' ').unwrap();
    let address = std::net::IpAddr::from([127, 0, 0, 1]).into();
    let remote = Remote { address, certificate: None, stopping: CancellationToken::new() };
    let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    read(hub.send(request.extension(remote).body(Body::from(body.to_string())).unwrap()).await).await
}

async fn with_token(hub: &Hub, token: &str, line: &str, body: Value) -> TestResponse {
    call(hub, line, &[("authorization", &format!("Bearer {token}"))], body).await
}

/// Returns the authenticated user name, or the HTTP status code if authentication fails.
async fn who(hub: &Hub, headers: &[(&str, &str)]) -> String {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let answer = call(hub, WHO, headers, review).await;
    answer.body["status"]["userInfo"]["username"].as_str().map_or_else(|| answer.code.to_string(), str::to_owned)
}

async fn whose(hub: &Hub, token: &str) -> String {
    who(hub, &[("authorization", &format!("Bearer {token}"))]).await
}

async fn log_in(hub: &Hub, name: &str, password: &str) -> TestResponse {
    call(hub, "POST /api/v1/session", &[], json!({"username": name, "password": password})).await
}

fn token(answer: TestResponse) -> String {
    answer.body["token"].as_str().unwrap_or_else(|| panic!("{answer:?}")).to_owned()
}

fn cookie(answer: &TestResponse) -> &str {
    answer.headers[header::SET_COOKIE].to_str().unwrap().split(';').next().unwrap()
}

fn kept(hub: &Hub, prefix: &str) -> Vec<String> {
    let state = hub.replica.state();
    state
        .objects(Kind::Secret, None)
        .map(|(key, _)| key.name.name.clone())
        .filter(|it| it.starts_with(prefix))
        .collect()
}

async fn swept(hub: &Hub, prefix: &str) {
    let mut revisions = hub.live.revision();
    while !kept(hub, prefix).is_empty() {
        tokio::time::timeout(TIMEOUT, revisions.changed()).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_password_needs_an_enabled_account_that_may_log_in() {
    let hub = hub().await;
    let refusal = log_in(&hub, "alice", "wrong").await;
    assert_eq!(refusal.code, 401);
    for (name, password) in [("nobody", PASSWORD), ("ci", PASSWORD), ("guest", PASSWORD), ("admin", "guest-token")] {
        assert_eq!(log_in(&hub, name, password).await.body, refusal.body, "{name}");
    }
    for (name, key, value) in [("alice", "accounts.alice.enabled", "nope"), ("admin", "admin.enabled", "false")] {
        let session = token(log_in(&hub, name, PASSWORD).await);
        assert_eq!(whose(&hub, &session).await, name);
        set(&hub, key, value).await;
        assert_eq!((whose(&hub, &session).await.as_str(), log_in(&hub, name, PASSWORD).await.code), ("401", 401));
    }
    set(&hub, "accounts.guest.enabled", "false").await;
    assert_eq!([whose(&hub, "guest-token").await, whose(&hub, "admin-token").await], ["401", "admin"]);
    let listed = hub.get("/apis/windlass.io/v1alpha1/accounts").await;
    assert!(listed.headers[header::WARNING].to_str().unwrap().contains("accounts.alice.enabled"));
}

#[tokio::test]
async fn the_audit_log_records_token_ids_and_uses_of_revoked_tokens() {
    let hub = hub().await;
    let tokens = "/apis/windlass.io/v1alpha1/accounts/ci/tokens";
    let nightly = token(hub.post(tokens, &json!({"id": "nightly"})).await);
    assert_eq!(hub.delete(&format!("{tokens}/nightly"), &json!({})).await.code, 200);
    assert_eq!(whose(&hub, &nightly).await, "401");
    let records = hub.get("/apis/windlass.io/v1alpha1/auditrecords").await.body.to_string();
    for words in ["tokens of ci: nightly", r#"\"nightly\" -> \"\""#, "unknown, revoked or expired"] {
        assert!(records.contains(words), "{words}: {records}");
    }
    assert!(!records.contains(&nightly));
}

#[tokio::test]
async fn a_password_without_an_account_causes_a_warning() {
    let hub = hub().await;
    let data = json!({"accounts.bob.password": bcrypt::hash(PASSWORD, 4).unwrap()});
    hub.merge(&format!("{SECRETS}/argocd-secret"), &json!({"stringData": data})).await;
    let listed = hub.get("/apis/windlass.io/v1alpha1/accounts").await;
    assert!(listed.headers[header::WARNING].to_str().unwrap().contains("bob.password belongs to no account"));
}

#[tokio::test]
async fn a_repository_secret_named_argocd_secret_sets_no_password() {
    let hub = hub().await;
    let label = json!({"metadata": {"labels": {"argocd.argoproj.io/secret-type": "repository"}}});
    assert_eq!(hub.merge(&format!("{SECRETS}/argocd-secret"), &label).await.code, 200);
    assert_eq!(log_in(&hub, "admin", PASSWORD).await.code, 401);
}

#[tokio::test]
async fn guesses_are_bounded_by_name_and_address_and_tokens_still_pass() {
    let hub = hub().await;
    for name in ["admin", "nobody"] {
        let answers = futures::future::join_all((0..8).map(|_| log_in(&hub, name, "wrong"))).await;
        assert_eq!(answers.iter().filter(|answer| answer.code == 401).count(), 5, "{name}");
        assert_eq!(log_in(&hub, name, PASSWORD).await.code, 429);
    }
    let answers = futures::future::join_all((0..8).map(|_| log_in(&hub, "alice", PASSWORD))).await;
    assert!(
        answers.iter().all(|answer| answer.code == 200),
        "successful sign-ins must not count toward the limit: {answers:?}"
    );
    for number in 0..30 {
        log_in(&hub, &format!("user{number}"), "wrong").await;
    }
    for _ in 0..60 {
        assert_eq!(whose(&hub, "wrong").await, "401");
    }
    assert_eq!((log_in(&hub, "alice", PASSWORD).await.code, whose(&hub, "wrong").await.as_str()), (429, "429"));
    assert_eq!(claims(&token(log_in(&hub, "admin", "admin-token").await))["sub"], "admin:login");
}

#[tokio::test]
async fn a_password_change_needs_the_old_password_and_ends_sessions() {
    let hub = hub().await;
    set(&hub, "passwordPattern", " ").await;
    let session = token(log_in(&hub, "alice", PASSWORD).await);
    for (name, current, new, code) in [
        ("admin", PASSWORD, "battery staple", 403),
        ("", "wrong", "battery staple", 400),
        ("", &session, "battery staple", 400),
        ("", PASSWORD, "a b", 400),
        ("", PASSWORD, "batterystaple", 400),
        ("", PASSWORD, "battery staple", 200),
    ] {
        let input = json!({"name": name, "currentPassword": current, "newPassword": new});
        let answer = with_token(&hub, &session, "PUT /api/v1/account/password", input).await;
        assert_eq!(answer.code, code, "{new}: {answer:?}");
    }
    assert_eq!((whose(&hub, &session).await.as_str(), log_in(&hub, "alice", PASSWORD).await.code), ("401", 401));
    // The session must be deleted, or restoring the old password would revive it.
    swept(&hub, "windlass-session-").await;
    assert_eq!(log_in(&hub, "alice", "battery staple").await.code, 200);
    assert_eq!(log_in(&hub, "admin", PASSWORD).await.code, 200, "other keys of the Secret stay");
}

#[tokio::test]
async fn a_cookie_writes_only_with_its_csrf_token_and_ends_at_logout() {
    let hub = hub().await;
    let alice = json!({"username": "alice", "password": PASSWORD});
    let begin = async |site| call(&hub, "POST /auth/session", &[("sec-fetch-site", site)], alice.clone()).await;
    assert_eq!(begin("cross-site").await.code, 403);
    let (first, other) = (begin("same-origin").await, begin("same-origin").await);
    assert!(first.headers[header::SET_COOKIE].to_str().unwrap().ends_with("HttpOnly; Secure; SameSite=Strict"));
    let [csrf, other_csrf] = [&first, &other].map(|it| ("x-csrf-token", it.body["csrfToken"].as_str().unwrap()));
    let renewed = call(&hub, "GET /auth/session", &[("cookie", cookie(&first))], json!({})).await;
    let own = ("cookie", cookie(&renewed));
    assert_eq!(call(&hub, "GET /api/v1/session/userinfo", &[own], json!({})).await.body["username"], "alice");
    assert_eq!([who(&hub, &[own]).await, who(&hub, &[own, other_csrf]).await], ["403", "403"]);
    assert_eq!(call(&hub, "DELETE /auth/session", &[own], json!({})).await.code, 403);
    assert_eq!(who(&hub, &[own, csrf]).await, "alice");
    assert_eq!(call(&hub, "DELETE /auth/session", &[own, csrf], json!({})).await.body, json!({"logoutURL": null}));
    assert_eq!(who(&hub, &[("cookie", cookie(&first)), csrf]).await, "401");
    assert_eq!(call(&hub, "GET /auth/session", &[own], json!({})).await.body["loggedIn"], false);
    assert_eq!(who(&hub, &[("cookie", cookie(&other)), other_csrf]).await, "alice");
}

#[tokio::test]
async fn the_argo_cd_cookie_works_for_scripts_but_not_cross_site() {
    let hub = hub().await;
    let session = log_in(&hub, "admin", PASSWORD).await;
    let (own, write) = (("cookie", cookie(&session)), "POST /api/v1/account/ci/token");
    for (from, code) in
        [(("user-agent", "curl"), 200), (("sec-fetch-site", "same-site"), 401), (("origin", "null"), 401)]
    {
        assert_eq!(call(&hub, write, &[own, from], json!({})).await.code, code, "{from:?}");
    }
    assert_eq!(call(&hub, "DELETE /api/v1/session", &[own], json!({})).await.code, 200);
    assert_eq!(call(&hub, write, &[own], json!({})).await.code, 401);
}

#[tokio::test]
async fn the_logout_of_the_argocd_cli_ends_the_session() {
    let hub = hub().await;
    let token = token(log_in(&hub, "alice", PASSWORD).await);
    let cookie = format!("argocd.token={token}");
    let own = ("cookie", cookie.as_str());
    assert_eq!(call(&hub, "POST /auth/logout", &[own, ("sec-fetch-site", "cross-site")], json!({})).await.code, 403);
    assert_eq!(whose(&hub, &token).await, "alice");
    assert_eq!(call(&hub, "POST /auth/logout", &[own], json!({})).await.code, 200);
    assert_eq!(whose(&hub, &token).await, "401");
}

#[tokio::test]
async fn a_ticket_has_one_purpose_and_cannot_be_extended() {
    let hub = hub().await;
    let given = call(&hub, "POST /auth/token", &[], json!({"username": "alice", "password": PASSWORD})).await.body;
    let [short, renewal] = ["token", "refreshToken"].map(|field| given[field].as_str().unwrap());
    assert_eq!([whose(&hub, renewal).await, whose(&hub, &short.replacen('.', ".9", 1)).await], ["401", "401"]);
    for field in ["token", "refreshToken"] {
        assert_eq!(call(&hub, "POST /auth/token", &[], json!({field: short})).await.code, 401, "{field}");
    }
    let next = token(call(&hub, "POST /auth/token", &[], json!({"refreshToken": renewal})).await);
    assert_eq!(whose(&hub, &next).await, "alice");
}

#[tokio::test]
async fn tokens_expire_and_are_revoked_one_by_one_with_their_sessions() {
    let hub = hub().await;
    let issue = async |name: &str, body: Value| hub.post(&format!("/api/v1/account/{name}/token"), &body).await;
    let brief = token(issue("ci", json!({"expiresIn": "1"})).await);
    let (one, two) = tokio::join!(issue("ci", json!({"id": "one"})), issue("ci", json!({"expiresIn": 3600})));
    let (one, two) = (token(one), token(two));
    for (name, body) in [("ci", json!({"id": "one"})), ("ci", json!({"expiresIn": -1})), ("alice", json!({}))] {
        assert_eq!(issue(name, body).await.code, 400);
    }
    assert_eq!(with_token(&hub, &two, "POST /api/v1/account/ci/token", json!({})).await.code, 403);
    // Once a one-second session has been cleaned up, the one-second token has expired too.
    set(&hub, "users.session.duration", "1s").await;
    let session = token(log_in(&hub, "alice", PASSWORD).await);
    swept(&hub, "windlass-session-").await;
    assert_eq!([whose(&hub, &brief).await, whose(&hub, &session).await], ["401", "401"]);

    set(&hub, "users.session.duration", "1h").await;
    let session = token(call(&hub, "POST /auth/token", &[], json!({"token": one})).await);
    assert_eq!([whose(&hub, &one).await, whose(&hub, &session).await], ["ci", "ci"]);
    assert_eq!(hub.delete("/api/v1/account/ci/token/one", &Value::Null).await.code, 200);
    assert_eq!([whose(&hub, &one).await, whose(&hub, &session).await, whose(&hub, &two).await], ["401", "401", "ci"]);
    set(&hub, "accounts.ci", "login").await;
    assert_eq!(whose(&hub, &two).await, "401");
    assert_eq!(hub.delete("/api/v1/account/admin/token/admin", &Value::Null).await.code, 400);
}

#[tokio::test]
async fn no_edit_moves_a_token_to_another_role() {
    let hub = hub().await;
    let roles = async |roles: Value| {
        assert_eq!(hub.merge(&format!("{PROJECTS}/default"), &json!({"spec": {"roles": roles}})).await.code, 200);
    };
    let issue = async || hub.post("/api/v1/projects/default/roles/ci/token", &json!({"id": "one"})).await;
    assert_eq!(issue().await.code, 404);
    roles(json!([{"name": "ci"}])).await;
    let made = issue().await;
    let boss = json!({"name": "boss", "jwtTokens": [{"id": "one", "iat": made.body["issuedAt"]}]});
    let first = token(made);
    assert_eq!(whose(&hub, &first).await, "proj:default:ci");
    roles(json!([boss])).await;
    assert_eq!(whose(&hub, &first).await, "401");
    swept(&hub, "windlass-tokens-").await;
    roles(json!([{"name": "ci"}, boss])).await;
    assert_eq!(whose(&hub, &first).await, "401", "a new role of the same name");

    let second = token(issue().await);
    let path = format!("{SECRETS}/{}", kept(&hub, "windlass-tokens-")[0]);
    let content = STANDARD.decode(hub.get(&path).await.body["data"]["content"].as_str().unwrap()).unwrap();
    let content = String::from_utf8(content).unwrap();
    assert!(!content.contains(&second));
    for (content, expected) in [(content.replace("\"ci\"", "\"boss\""), "401"), (content, "proj:default:ci")] {
        assert_eq!(hub.merge(&path, &json!({"stringData": {"content": content}})).await.code, 200);
        assert_eq!(whose(&hub, &second).await, expected);
    }
    assert_eq!(hub.delete("/api/v1/projects/default/roles/ci/token/0?id=one", &Value::Null).await.code, 200);
    assert_eq!(whose(&hub, &second).await, "401");
}

fn claims(token: &str) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap()).unwrap()
}

fn signed(key: &[u8], claims: &Value) -> String {
    let text = [&json!({"alg": "HS256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
}

async fn add_role(hub: &Hub) {
    let roles = json!({"spec": {"roles": [{"name": "ci"}]}});
    assert_eq!(hub.merge(&format!("{PROJECTS}/default"), &roles).await.code, 200);
}

#[tokio::test]
async fn tokens_are_jwts_whose_claims_cannot_be_edited() {
    let hub = hub().await;
    add_role(&hub).await;

    let body = json!({"id": "one", "expiresIn": 3600});
    let role = token(hub.post("/api/v1/projects/default/roles/ci/token", &body).await);
    for (new, subject, user) in [
        (token(hub.post("/api/v1/account/ci/token", &body).await), "ci:apiKey", "ci"),
        (role.clone(), "proj:default:ci", "proj:default:ci"),
        (token(log_in(&hub, "alice", PASSWORD).await), "alice:login", "alice"),
        (token(log_in(&hub, "admin", "admin-token").await), "admin:login", "admin"),
    ] {
        let mut read = claims(&new);
        assert_eq!([&read["iss"], &read["sub"]], ["argocd", subject]);
        assert_eq!(whose(&hub, &new).await, user);
        read["exp"] = json!(read["exp"].as_u64().unwrap() + 1);
        let edited = new.replace(new.split('.').nth(1).unwrap(), &URL_SAFE_NO_PAD.encode(read.to_string()));
        assert_eq!(whose(&hub, &edited).await, "401", "{subject}");
        assert_eq!(call(&hub, "POST /auth/token", &[], json!({"refreshToken": new})).await.code, 401);
    }

    let listed = json!([{"id": "one", "iat": claims(&role)["iat"], "exp": claims(&role)["exp"]}]);
    let project = hub.get("/api/v1/projects/default").await.body;
    assert_eq!(project["spec"]["roles"][0]["jwtTokens"], listed);
    assert_eq!(project["status"]["jwtTokensByRole"]["ci"]["items"], listed);
    let updated = with_token(&hub, "admin-token", "PUT /api/v1/projects/default", json!({"project": project})).await;
    assert_eq!(updated.body["spec"]["roles"][0]["jwtTokens"], listed);
    assert_eq!(hub.get(&format!("{PROJECTS}/default")).await.body["spec"]["roles"], json!([{"name": "ci"}]));
}

#[tokio::test]
async fn an_imported_token_needs_the_imported_key_and_a_listed_id() {
    let hub = hub().await;
    add_role(&hub).await;
    let items = json!([{"id": "one", "issuedAt": 5}, {"id": "7", "issuedAt": 7}, {"id": "past", "issuedAt": 5, "expiresAt": 6}]);
    let body = json!({"signingKey": STANDARD.encode("key"), "items": items});
    for holder in ["/apis/windlass.io/v1alpha1/accounts/ci".to_owned(), format!("{PROJECTS}/default/roles/ci")] {
        let line = format!("PUT {holder}/tokens");
        assert_eq!(with_token(&hub, "guest-token", &line, body.clone()).await.code, 403);
        for imported in [2, 0] {
            assert_eq!(with_token(&hub, "admin-token", &line, body.clone()).await.body, json!({"imported": imported}));
        }
    }
    let argo = |subject: &str, id: &str| json!({"iss": "argocd", "sub": subject, "jti": id, "iat": 7});
    for (claims, user) in [
        (argo("ci:apiKey", "one"), "ci"),
        (argo("ci", "one"), "ci"),
        (argo("proj:default:ci", "one"), "proj:default:ci"),
        (argo("proj:default:ci", ""), "proj:default:ci"),
        (argo("proj:default:ci", "unlisted"), "401"),
        (argo("ci:apiKey", "past"), "401"),
        (argo("ci:login", "one"), "401"),
        (argo("admin:apiKey", "one"), "401"),
        (json!({"iss": "argocd", "sub": "ci:apiKey", "jti": "one", "exp": 9}), "401"),
    ] {
        assert_eq!(whose(&hub, &signed(b"key", &claims)).await, user, "{claims}");
        assert_eq!(whose(&hub, &signed(b"other", &claims)).await, "401", "{claims}");
    }
    let one = signed(b"key", &argo("ci:apiKey", "one"));
    let session = token(call(&hub, "POST /auth/token", &[], json!({"token": one})).await);
    assert_eq!(whose(&hub, &session).await, "ci");
    assert_eq!(hub.delete("/api/v1/account/ci/token/one", &Value::Null).await.code, 200);
    assert_eq!([whose(&hub, &one).await, whose(&hub, &session).await], ["401", "401"]);
}

#[tokio::test]
async fn a_repeated_import_revokes_tokens_and_restores_none() {
    let hub = hub().await;
    add_role(&hub).await;
    let import = async |ids: &[&str]| {
        let items: Vec<Value> = ids.iter().map(|id| json!({"id": id, "issuedAt": 5})).collect();
        let body = json!({"signingKey": STANDARD.encode("key"), "items": items, "complete": true});
        with_token(&hub, "admin-token", "PUT /apis/windlass.io/v1alpha1/accounts/ci/tokens", body).await.body
    };
    let user = async |id: &str| {
        whose(&hub, &signed(b"key", &json!({"iss": "argocd", "sub": "ci:apiKey", "jti": id, "iat": 5}))).await
    };
    let all = ["kept", "unlisted", "deleted"];
    let repeated =
        json!({"signingKey": STANDARD.encode("key"), "items": [{"id": "kept", "issuedAt": 5}], "repeated": true});
    let answer = with_token(&hub, "admin-token", "PUT /apis/windlass.io/v1alpha1/accounts/ci/tokens", repeated).await;
    assert_eq!((answer.body, user("kept").await), (json!({"imported": 0, "withheld": ["kept"]}), "401".to_owned()));
    assert_eq!(import(&all).await, json!({"imported": 3}));
    let none = json!({"signingKey": STANDARD.encode("key"), "items": [], "complete": true});
    let dry =
        with_token(&hub, "admin-token", "PUT /apis/windlass.io/v1alpha1/accounts/ci/tokens?dryRun=All", none).await;
    assert_eq!((dry.body, user("kept").await), (json!({"imported": 0, "revoked": 3}), "ci".to_owned()));
    assert_eq!(hub.delete("/api/v1/account/ci/token/deleted", &Value::Null).await.code, 200);
    assert_eq!(import(&["kept", "deleted"]).await, json!({"imported": 0, "revoked": 1, "skipped": 1}));
    assert_eq!(import(&all).await, json!({"imported": 0, "skipped": 2}));
    assert_eq!([user("kept").await, user("unlisted").await, user("deleted").await], ["ci", "401", "401"]);

    // The import also creates a deleted account again.
    hub.merge(&format!("{CONFIG_MAPS}/argocd-cm"), &json!({"data": {"accounts.ci": null}})).await;
    let is_revocation = |name: &String| name.starts_with("windlass-tokens-revoked-");
    let tokens = kept(&hub, "windlass-tokens-").into_iter().find(|name| !is_revocation(name));
    if let Some(name) = tokens {
        swept(&hub, &name).await;
    }
    set(&hub, "accounts.ci", "apiKey").await;
    assert_eq!(import(&all).await, json!({"imported": 0, "skipped": 3}));
}

#[tokio::test]
async fn one_account_cannot_take_all_sessions() {
    let hub = hub().await;
    let other = token(log_in(&hub, "alice", PASSWORD).await);
    for _ in 0..102 {
        assert_eq!(call(&hub, "POST /auth/session", &[], json!({"token": "guest-token"})).await.code, 200);
    }
    assert_eq!((kept(&hub, "windlass-session-").len(), whose(&hub, &other).await.as_str()), (101, "alice"));
}

#[tokio::test]
async fn single_sign_on_reports_bad_settings_and_rejects_external_redirects() {
    let hub = hub().await;
    for (config, words) in [
        ("", "has no oidc.config"),
        ("[", "YAML map"),
        ("{issuer: 'ftp://127.0.0.1', clientID: a}", "issuer must be an https"),
        ("{issuer: 'https://127.0.0.1:1'}", "clientID is required"),
        ("{issuer: 'https://127.0.0.1:1', clientID: '$windlass-accounts:admin'}", "clientID refers to a key"),
    ] {
        set(&hub, "oidc.config", config).await;
        let failure = hub.get("/auth/login").await.failure();
        assert!(failure.contains(words), "{config}: {failure}");
    }
    for url in ["https://a.example", "//a.example", "/%5Ca.example", "/%09/a.example"] {
        assert!(hub.get(&format!("/auth/login?return_url={url}")).await.failure().contains("return_url"), "{url}");
    }
}
