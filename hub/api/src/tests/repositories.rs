//! Tests of Argo CD's endpoints for repositories, on Secrets that other clients have written.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_formats::percent;

use super::fixture::Hub;

const SECRETS: &str = "/api/v1/namespaces/argocd/secrets";
const URL: &str = "https://git.example/team";

/// Returns the names of the Secrets with this Argo CD secret type.
async fn secret_names(hub: &Hub, secret_type: &str) -> Vec<Value> {
    let selector = percent::encode(&format!("argocd.argoproj.io/secret-type={secret_type}"));
    let list = hub.get(&format!("{SECRETS}?labelSelector={selector}")).await.body;
    list["items"].as_array().unwrap().iter().map(|secret| secret["metadata"]["name"].clone()).collect()
}

#[tokio::test]
async fn secrets_with_any_name_are_updated_and_removed_and_keep_the_fields_of_the_cli() {
    let hub = Hub::start().await;
    for (route, field, secret_type, name) in [
        ("/api/v1/repositories", "repo", "repository", "repo-1234567890"),
        ("/api/v1/repositories", "repo", "repository", "repo-0a1b2c3d4e"),
        ("/api/v1/repocreds", "url", "repo-creds", "creds-1234567890"),
        ("/api/v1/repocreds", "url", "repo-creds", "creds-0a1b2c3d4e"),
    ] {
        let metadata = json!({"name": name, "labels": {"argocd.argoproj.io/secret-type": secret_type}});
        let data = json!({"url": URL, "type": "git", "useAwsIdentity": "true", "password": "old", "proxy": "http://p"});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
        hub.create(SECRETS, &secret).await;

        let wanted = json!({field: format!("{URL}.git"), "username": "ci"});
        assert_eq!(hub.post(route, &wanted).await.code, 400, "{name}");
        let updated = hub
            .post(&format!("{route}?upsert=true{}", if field == "repo" { "&validate=false" } else { "" }), &wanted)
            .await;
        assert_eq!((updated.code, &updated.body[field]), (200, &json!(URL)), "{}", updated.body);
        assert_eq!(secret_names(&hub, secret_type).await, [name]);
        let stored = hub.get(&format!("{SECRETS}/{name}")).await.body;
        let keys: Vec<&String> = stored["data"].as_object().unwrap().keys().collect();
        assert_eq!(keys, ["password", "type", "url", "useAwsIdentity", "username"]);
        assert_eq!(stored["data"]["username"], STANDARD.encode("ci"));

        let removed = hub.delete(&format!("{route}/{}", percent::encode(&format!("{URL}/"))), &json!({})).await;
        assert_eq!(removed.code, 200, "{}", removed.body);
        assert!(secret_names(&hub, secret_type).await.is_empty());
    }
}

#[tokio::test]
async fn an_upsert_renews_a_signature_unless_it_is_masked() {
    let hub = Hub::start().await;
    let signed = |signature: &str| format!("https://charts.example/stable?{signature}");
    for (signature, is_upsert, code, stored) in [
        ("sig=1", false, 200, "sig=1"),
        ("sig=2", false, 400, "sig=1"),
        ("sig=2", true, 200, "sig=2"),
        ("***", true, 200, "sig=2"),
    ] {
        let route = format!("/api/v1/repositories?validate=false&upsert={is_upsert}");
        let response = hub.post(&route, &json!({"repo": signed(signature), "type": "helm"})).await;
        assert_eq!(response.code, code, "{}", response.body);
        let names = secret_names(&hub, "repository").await;
        assert_eq!(names.len(), 1);
        let secret = hub.get(&format!("{SECRETS}/{}", names[0].as_str().unwrap())).await.body;
        assert_eq!(secret["data"]["url"], STANDARD.encode(signed(stored)));
    }
}

#[tokio::test]
async fn an_upsert_replaces_the_password_in_a_url_unless_it_has_none() {
    let hub = Hub::start().await;
    let url = |login: &str| format!("https://{login}git.example/shop");
    for (login, stored) in [("ci:old@", "ci:old@"), ("ci:new@", "ci:new@"), ("", "ci:new@"), ("***@", "ci:new@")] {
        let response = hub.post("/api/v1/repositories?validate=false&upsert=true", &json!({"repo": url(login)})).await;
        let names = secret_names(&hub, "repository").await;
        assert_eq!((response.code, names.len()), (200, 1), "{}", response.body);
        let secret = hub.get(&format!("{SECRETS}/{}", names[0].as_str().unwrap())).await.body;
        assert_eq!(secret["data"]["url"], STANDARD.encode(url(stored)));
    }
}

#[tokio::test]
async fn repositories_whose_secret_names_collide_are_both_stored() {
    let hub = Hub::start().await;
    for repository in [json!({"repo": "foobar"}), json!({"repo": "foo", "project": "bar"})] {
        let created = hub.post("/api/v1/repositories?validate=false", &repository).await;
        assert_eq!(created.code, 200, "{}", created.body);
    }
    assert_eq!(secret_names(&hub, "repository").await, ["repo-3214735720", "repo-3214735720-1"]);
}

#[tokio::test]
async fn a_host_key_is_added_once_and_replaced_only_with_upsert() {
    let hub = Hub::start().await;
    let add = async |key_byte: u8, query: &str| {
        let key = STANDARD.encode([&b"\0\0\0\x0bssh-ed25519\0\0\0\x20"[..], &[key_byte; 32]].concat());
        let item = json!({
            "serverName": "git.example", "certType": "ssh", "certSubType": "ssh-ed25519", "certData": STANDARD.encode(key),
        });
        let response = hub.post(&format!("/api/v1/certificates{query}"), &json!({"items": [item]})).await;
        (response.code, response.body["items"].as_array().map(Vec::len))
    };
    assert_eq!(add(1, "").await, (200, Some(1)));
    assert_eq!(add(1, "").await, (200, Some(0)));
    assert_eq!(add(2, "").await, (400, None));
    assert_eq!(add(2, "?upsert=true").await, (200, Some(1)));
    let removed = hub.delete("/api/v1/certificates?hostNamePattern=git.*", &json!({})).await;
    assert_eq!(removed.body["items"].as_array().unwrap().len(), 1, "{}", removed.body);
    assert_eq!(hub.get("/api/v1/certificates").await.body["items"], json!([]));
}

#[tokio::test]
async fn a_repository_is_stored_only_if_it_can_be_reached() {
    let hub = Hub::start().await;
    for (password, code, count) in [("wrong", 400, 0), ("right", 200, 1)] {
        let created =
            hub.post("/api/v1/repositories", &json!({"repo": URL, "username": "ci", "password": password})).await;
        assert_eq!((created.code, secret_names(&hub, "repository").await.len()), (code, count), "{}", created.body);
    }
}

#[tokio::test]
async fn a_repository_without_credentials_reports_those_of_its_template() {
    let hub = Hub::start().await;
    assert_eq!(hub.post("/api/v1/repocreds", &json!({"url": URL, "username": "ci", "password": "p"})).await.code, 200);
    for (url, user, expected) in [(URL, "", json!(true)), (URL, "own", Value::Null), ("https://other", "", Value::Null)]
    {
        let url = format!("{url}/{user}r");
        hub.post("/api/v1/repositories?validate=false", &json!({"repo": url, "username": user})).await;
        let read = hub.get(&format!("/api/v1/repositories/{}", percent::encode(&url))).await;
        assert_eq!((read.code, &read.body["inheritedCreds"]), (200, &expected), "{url}");
    }
}

#[tokio::test]
async fn saving_a_repository_as_it_was_read_keeps_and_shows_no_password() {
    let hub = Hub::start().await;
    let (url, proxy) = ("https://ci:hunter2@git.example/team", "http://ci:hunter2@proxy.example");
    let repository = json!({"repo": url, "username": "ci", "password": "right", "proxy": proxy});
    let mut shown = hub.post("/api/v1/repositories?validate=false", &repository).await.body;
    assert_eq!((&shown["repo"], &shown["proxy"]), (&json!(URL), &json!("http://***@proxy.example")));

    let secret = format!("{SECRETS}/{}", secret_names(&hub, "repository").await[0].as_str().unwrap());
    let save = async |body: &Value| {
        let path = format!("/api/v1/repositories/{}", percent::encode(URL));
        let saved = hub.request("PUT", &path, "application/json", body.to_string()).await;
        assert_eq!(saved.code, 200, "{}", saved.body);
        hub.get(&secret).await.body["data"].clone()
    };
    let stored = save(&shown).await;
    for (key, value) in [("url", url), ("proxy", proxy), ("password", "right")] {
        assert_eq!(stored[key], STANDARD.encode(value), "{key}");
    }
    shown["password"] = json!("");
    assert_eq!(save(&shown).await.get("password"), None);
}
