//! Tests of provider queries against a fake SCM provider on loopback.

mod fake_provider;

use axum::{
    body::Body,
    response::{IntoResponse, Redirect},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::StatusCode;
use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Envelope, ObjectKey,
    command::{Part, Write},
};
use windlass_model::{
    ids::RequestId,
    resource::{Kind, PluginGenerator},
};
use windlass_test_support::soon;

use self::fake_provider::{FakeProvider, PULLS};
use super::*;

/// A replicated state that tests can write to.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<(State, u128)>>);

impl Store {
    fn new() -> Self {
        let store = Self::default();
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        store.apply(Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "fleet.example".to_owned(), uids });
        store
    }

    fn apply(&self, command: Command) {
        let (state, requests) = &mut *self.0.lock().unwrap();
        *requests += 1;
        let envelope = Envelope {
            request: RequestId(requests.to_be_bytes()),
            subject: "user:test".to_owned(),
            source: "test".to_owned(),
            proposed_at: Millis::from_secs(2_000_000_000),
            preconditions: Vec::new(),
            command,
        };
        state.apply(&envelope).result.unwrap();
    }

    fn write(&self, kind: Kind, namespace: &str, name: &str, data: &Value) {
        let key = ObjectKey::new(kind, namespace, name);
        let info = kind.info();
        let body = json!({
            "apiVersion": "v1", "kind": info.name, "metadata": {"namespace": namespace, "name": name}, "data": data,
        });
        let (body, sealed) = (body.to_string(), None);
        let exists = self.0.lock().unwrap().0.object(&key).is_some();
        let write = if exists {
            Write::Replace { key, part: Part::Main, body, sealed }
        } else {
            Write::Create { key, uid: format!("{namespace}-{name}"), body, sealed }
        };
        self.apply(Command::Write { writes: vec![write] });
    }

    fn secret(&self, namespace: &str, name: &str, token: &str) {
        self.write(Kind::Secret, namespace, name, &json!({"token": STANDARD.encode(token)}));
    }

    fn providers(&self, settings: ProviderSettings) -> Providers {
        self.providers_within(settings, Addresses::default())
    }

    fn providers_within(&self, settings: ProviderSettings, addresses: Addresses) -> Providers {
        let store = self.clone();
        let now = CurrentState(Box::new(move || Arc::new(store.0.lock().unwrap().0.clone())));
        Providers::new(now, Arc::new(Sealer::new(&[7; 32]).unwrap()), settings, addresses)
    }
}

/// Runs a query once, as a preview does.
async fn ask(providers: &Providers, request: &Request) -> Result<ProviderResponse, ProviderError> {
    soon(providers.now(request)).await
}

fn numbers(answer: &ProviderResponse) -> Vec<&str> {
    answer.iter().map(|one| one["number"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn results_are_cached_and_refreshed_by_a_webhook() {
    let forge = FakeProvider::start().await;
    forge.pulls(&[1, 2]);
    let providers = Store::new().providers(ProviderSettings::default());
    let request = forge.request(None);
    let mut versions = BTreeMap::from([(request.key(), 0)]);

    assert_eq!(providers.last(&request), (0, Err(ProviderError::Pending)));
    soon(providers.changed()).await;
    let (version, answer) = providers.last(&request);
    assert_eq!(numbers(&answer.unwrap()), ["1", "2"]);
    providers.update(&mut versions);
    assert_eq!(versions[&request.key()], version);
    assert_eq!(forge.count(), 1);

    // A closed pull request is removed only after a second response confirms it.
    forge.pulls(&[2]);
    assert_eq!(providers.announce("acme/other", None), 0);
    assert_eq!(providers.announce("Acme/Shop", None), 1);
    soon(providers.changed()).await;
    let (newer, answer) = providers.last(&request);
    assert_eq!(numbers(&answer.unwrap()), ["2"]);
    assert!(newer > version);
    assert_eq!(forge.count(), 3);

    // A failure is an error, not an empty list.
    forge.set(PULLS, || StatusCode::UNAUTHORIZED.into_response());
    providers.wake(versions.keys());
    soon(providers.changed()).await;
    let error = providers.last(&request).1.unwrap_err();
    assert!(matches!(error, ProviderError::Unauthorized { .. }), "{error}");

    // No ApplicationSet uses the query any more.
    providers.retain(&BTreeSet::new());
    assert_eq!(providers.announce("acme/shop", None), 0);
}

#[tokio::test]
async fn a_new_secret_is_tried_at_once() {
    let forge = FakeProvider::start().await;
    forge.pulls(&[1]);
    let store = Store::new();
    let providers = store.providers(ProviderSettings::default());
    let request = forge.request(Some("scm"));
    assert_eq!(providers.last(&request).1, Err(ProviderError::Pending));
    soon(providers.changed()).await;
    let error = providers.last(&request).1.unwrap_err().to_string();
    assert!(error.contains("Secret default/scm: does not exist"), "{error}");
    assert_eq!(forge.count(), 0);
    store.secret("default", "scm", "s3cret");
    soon(providers.changed()).await;
    assert_eq!(numbers(&providers.last(&request).1.unwrap()), ["1"]);
    assert_eq!(forge.asked.lock().unwrap()[0].1["authorization"], "Bearer s3cret");
}

#[tokio::test]
async fn server_errors_are_retried_and_client_errors_are_not() {
    let forge = FakeProvider::start().await;
    let providers = Store::new().providers(ProviderSettings::default());
    for (status, times) in [(502, 3), (403, 1), (404, 1)] {
        forge.asked.lock().unwrap().clear();
        forge.set(PULLS, move || StatusCode::from_u16(status).unwrap().into_response());
        let error = ask(&providers, &forge.request(None)).await.unwrap_err();
        assert!(error.to_string().contains(&status.to_string()), "{error}");
        assert_eq!(forge.count(), times, "{status}");
    }
}

#[tokio::test]
async fn an_error_quotes_the_message_of_each_provider_without_the_token() {
    let forge = FakeProvider::start().await;
    let store = Store::new();
    store.secret("default", "scm", "s3cret");
    let providers = store.providers(ProviderSettings::default());
    let message = "invalid token: s3cret";
    for body in [
        json!({"message": message}),
        json!({"error": message}),
        json!({"type": "error", "error": {"message": message}}),
        json!({"errors": [{"message": message}]}),
    ] {
        forge.set(PULLS, move || (StatusCode::UNAUTHORIZED, body.to_string()).into_response());
        let error = ask(&providers, &forge.request(Some("scm"))).await.unwrap_err().to_string();
        assert!(error.contains("invalid token: ***") && !error.contains("s3cret"), "{error}");
    }
}

#[tokio::test]
async fn the_next_page_is_found_in_every_form_of_link() {
    let forge = FakeProvider::start().await;
    let providers = Store::new().providers(ProviderSettings::default());
    forge.pulls(&[2]);
    let second = forge.replies.lock().unwrap()[PULLS].clone();
    forge.set(&PULLS.replace("&page=1", "&page=2"), move || second());
    forge.pulls(&[1]);
    let first = forge.replies.lock().unwrap()[PULLS].clone();
    for next in ["<http://other.test/?page=2>; rel=\"next\"", "</?page=2>; rel=next"] {
        let first = Arc::clone(&first);
        forge.set(PULLS, move || {
            let mut response = first();
            for link in ["</docs>; rel=\"deprecation\"", next] {
                response.headers_mut().append("link", http::HeaderValue::from_static(link));
            }
            response
        });
        assert_eq!(numbers(&ask(&providers, &forge.request(None)).await.unwrap()), ["1", "2"], "{next}");
    }
}

#[tokio::test]
async fn a_pause_applies_to_every_query_with_the_same_token() {
    const SECONDARY: &str = r#"{"message": "You have exceeded a secondary rate limit."}"#;
    for (status, header, body) in [
        (StatusCode::TOO_MANY_REQUESTS, ("retry-after", "600"), ""),
        (StatusCode::SERVICE_UNAVAILABLE, ("retry-after", "600"), ""),
        (StatusCode::FORBIDDEN, ("x-ratelimit-remaining", "0"), ""),
        (StatusCode::FORBIDDEN, ("x-ratelimit-remaining", "9"), SECONDARY),
    ] {
        let (forge, store) = (FakeProvider::start().await, Store::new());
        for (name, token) in [("one", "s3cret"), ("same", "s3cret"), ("other", "an0ther")] {
            store.secret("default", name, token);
        }
        let providers = store.providers(ProviderSettings::default());
        forge.set(PULLS, move || (status, [header, ("x-ratelimit-reset", "99999999999")], body).into_response());
        for (secret, requests) in [("one", 1), ("same", 1), ("other", 2)] {
            let error = ask(&providers, &forge.request(Some(secret))).await.unwrap_err();
            assert!(matches!(error, ProviderError::RateLimited { .. }), "{error}");
            assert_eq!(forge.count(), requests, "{status} {secret}");
        }
    }
}

#[tokio::test]
async fn malformed_and_oversized_responses_are_errors() {
    let forge = FakeProvider::start().await;
    let providers = Store::new().providers(ProviderSettings::default());
    forge.set(PULLS, || "<html>maintenance</html>".into_response());
    let error = ask(&providers, &forge.request(None)).await.unwrap_err();
    assert!(matches!(error, ProviderError::Unreadable { .. }), "{error}");
    forge.set(PULLS, || {
        let piece = bytes::Bytes::from(vec![b' '; 1 << 16]);
        Body::from_stream(futures::stream::repeat_with(move || Ok::<_, std::io::Error>(piece.clone()))).into_response()
    });
    let error = ask(&providers, &forge.request(None)).await.unwrap_err();
    assert!(error.to_string().contains("16777216 bytes"), "{error}");
}

#[tokio::test]
async fn a_plugin_uses_the_timeout_from_its_config_map() {
    let forge = FakeProvider::start().await;
    let store = Store::new();
    store.secret("argocd", "argocd-secret", "strong");
    let url = format!("http://{}", forge.address);
    store.write(
        Kind::ConfigMap,
        "argocd",
        "plugin",
        &json!({"baseUrl": url, "token": "$token", "requestTimeout": "1"}),
    );
    let providers = store.providers(ProviderSettings::default());
    let spec = json!({"configMapRef": {"name": "plugin"}});
    let request = Request::plugin("default", "shop", &serde_json::from_value::<PluginGenerator>(spec).unwrap());
    let place = "/api/v1/getparams.execute";
    forge.set(place, || json!({"output": {"parameters": [{"number": "7"}]}}).to_string().into_response());
    assert_eq!(numbers(&ask(&providers, &request).await.unwrap()), ["7"]);
    forge.set(place, || {
        Body::from_stream(futures::stream::pending::<Result<Vec<u8>, std::io::Error>>()).into_response()
    });
    let error = ask(&providers, &request).await.unwrap_err();
    assert!(error.to_string().contains("within 1 s"), "{error}");
    let asked = forge.asked.lock().unwrap();
    assert_eq!((asked.len(), &asked[0].1["authorization"]), (2, &"Bearer strong".parse().unwrap()));
}

#[tokio::test]
async fn tokens_are_not_sent_to_other_servers() {
    let (forge, other) = (FakeProvider::start().await, FakeProvider::start().await);
    let store = Store::new();
    store.secret("default", "scm", "s3cret");
    let providers = store.providers(ProviderSettings::default());
    forge.pulls(&[1]);
    other.pulls(&[2]);
    let moved = forge.replies.lock().unwrap()[PULLS].clone();
    forge.set("/moved", move || moved());
    forge.set(PULLS, || Redirect::permanent("/moved").into_response());
    assert_eq!(numbers(&ask(&providers, &forge.request(Some("scm"))).await.unwrap()), ["1"]);
    let elsewhere = format!("http://{}{PULLS}", other.address);
    forge.set(PULLS, move || Redirect::permanent(&elsewhere).into_response());
    let error = ask(&providers, &forge.request(Some("scm"))).await.unwrap_err();
    assert!(error.to_string().contains("unexpected status 308"), "{error}");
    assert_eq!(other.count(), 0);
}

#[tokio::test]
async fn settings_restrict_providers_and_secrets() {
    let forge = FakeProvider::start().await;
    forge.pulls(&[1]);
    let store = Store::new();
    store.secret("default", "scm", "s3cret");
    let settings = |allowed: &str| ProviderSettings { allowed: vec![allowed.to_owned()], labelled_secrets_only: true };
    let providers = store.providers(settings("https://git.acme.io"));
    let error = ask(&providers, &forge.request(None)).await.unwrap_err().to_string();
    assert!(error.ends_with("not allowed, must use one of the following: https://git.acme.io"), "{error}");
    let providers = store.providers(settings(&format!("http://{}", forge.address)));
    assert_eq!(numbers(&ask(&providers, &forge.request(None)).await.unwrap()), ["1"]);
    let error = ask(&providers, &forge.request(Some("scm"))).await.unwrap_err().to_string();
    assert!(error.contains("lacks the label"), "{error}");
    // The address filter applies before any connection is made.
    let requests = forge.count();
    let providers = store.providers_within(ProviderSettings::default(), Addresses::within(Vec::new()));
    let error = ask(&providers, &forge.request(None)).await.unwrap_err().to_string();
    assert!(error.contains("outgoing.private_networks"), "{error}");
    assert_eq!(forge.count(), requests);
}

#[tokio::test]
async fn a_tenants_generator_reaches_only_listed_private_hosts() {
    let forge = FakeProvider::start().await;
    forge.pulls(&[1]);
    let request = Request { namespace: "shop".to_owned(), ..forge.request(None) };
    let api = format!("http://{}", forge.address);
    for (hosts, allowed, is_reached) in [("", None, false), ("127.0.0.0/8", None, true), ("", Some(api), true)] {
        let annotations = json!({"windlass.io/tenant": "true", "windlass.io/private-hosts": hosts});
        let metadata = json!({"namespace": "argocd", "name": "shop", "annotations": annotations});
        let body =
            json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": metadata, "spec": {}});
        let (store, key) = (Store::new(), ObjectKey::new(Kind::AppProject, "argocd", "shop"));
        let write = Write::Create { key, uid: "shop".to_owned(), body: body.to_string(), sealed: None };
        store.apply(Command::Write { writes: vec![write] });
        let settings = ProviderSettings { allowed: allowed.into_iter().collect(), ..ProviderSettings::default() };
        let answer = ask(&store.providers(settings), &request).await;
        assert_eq!(answer.is_ok(), is_reached, "{hosts}: {answer:?}");
    }
    assert_eq!(forge.count(), 2);
}
