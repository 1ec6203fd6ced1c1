//! Tests of the HTTP client: address rules, redirects, TLS, retries and limits.

use tokio::net::TcpListener;

use super::*;
use crate::http::RESPONSE_BYTES_MAX;

fn webhook(url: &str) -> Service {
    service("webhook", &json!({"url": url, "headers": [{"name": "X-Key", "value": "hunter2"}]}))
}

fn post() -> Message {
    Message { part: json!({"method": "POST", "body": "text"}).as_object().unwrap().clone(), ..Message::default() }
}

async fn send(addresses: Addresses, service: &Service) -> Outcome {
    Sender::new(addresses).send(&delivery(service, "", &post()), &Certificates::new()).await
}

fn redirect(status: u16, location: &str) -> Value {
    json!([{"path": "/first", "status": status, "headers": {"Location": location}}])
}

/// Sends a request with a credential and without a body, which may follow a redirect to another server.
async fn get(addresses: Addresses, url: String) -> Result<u16, String> {
    let headers = vec![("x-key".to_owned(), "hunter2".to_owned())];
    let request = Request { method: "GET".into(), url, headers, body: String::new(), timeout: None };
    let sender = Sender::new(addresses);
    let response = Box::pin(crate::http::send(&sender.client, request)).await;
    response.map(|it| it.status).map_err(|failure| format!("{failure:?}"))
}

#[tokio::test]
async fn blocked_addresses_get_no_request_by_number_name_or_redirect() {
    let mock = Mock::start(&Value::Null).await;
    for url in [mock.url("/"), mock.url("/").replace("127.0.0.1", "localhost")] {
        assert_fails(&send(Addresses::within(Vec::new()), &webhook(&url)).await, "outgoing.private_networks");
    }
    let allowed = Mock::start_on("127.0.0.2", &redirect(307, &mock.url("/"))).await;
    let only_first = Addresses::within(vec!["127.0.0.2/32".parse().unwrap()]);
    assert!(get(only_first, allowed.url("/first")).await.unwrap_err().contains("outgoing.private_networks"));
    assert_eq!((allowed.requests().len(), mock.requests().len()), (1, 0));
}

#[tokio::test]
async fn credentials_follow_a_redirect_only_within_their_server() {
    let same = Mock::start(&redirect(308, "/second")).await;
    assert_eq!(send(Addresses::default(), &webhook(&same.url("/first"))).await, SENT);
    let expected = json!({"method": "POST", "path": "/second", "headers": {"x-key": "hunter2"}, "text": "text"});
    assert_eq!(same.requests()[1], expected);

    let other = Mock::start(&Value::Null).await;
    let first = Mock::start(&redirect(307, &other.url("/second"))).await;
    let advice = format!("final URL at {}", other.url("/").trim_end_matches('/'));
    assert_fails(&send(Addresses::default(), &webhook(&first.url("/first"))).await, &advice);
    assert_eq!(other.requests().len(), 0);
    get(Addresses::default(), first.url("/first")).await.unwrap();
    assert_eq!(other.requests()[0]["headers"], json!({}));

    let endless = Mock::start(&redirect(307, "/first")).await;
    assert_fails(&send(Addresses::default(), &webhook(&endless.url("/first"))).await, "more than 5");
}

#[tokio::test]
async fn a_key_in_the_body_follows_no_redirect_to_another_server() {
    let other = Mock::start(&Value::Null).await;
    let moved = json!([{"path": "/v2/enqueue", "status": 307, "headers": {"Location": other.url("/")}}]);
    let first = Mock::start(&moved).await;
    let pager =
        service("pagerdutyv2", &json!({"apiURL": first.url("/"), "serviceKeys": {"ops": "example-routing-key"}}));
    let (sender, message) = (Sender::new(Addresses::default()), Message::plain("m"));
    assert_fails(&sender.send(&delivery(&pager, "ops", &message), &Certificates::new()).await, "final URL");
    assert_eq!((first.requests().len(), other.requests().len()), (1, 0));
}

#[tokio::test]
async fn a_redirect_that_would_drop_the_body_is_a_failure() {
    for status in [301, 302, 303] {
        let mock = Mock::start(&redirect(status, "/sign-in")).await;
        assert_fails(&send(Addresses::default(), &webhook(&mock.url("/first"))).await, "redirect");
        assert_eq!(mock.requests().len(), 1);
    }
}

#[tokio::test]
async fn a_web_page_acknowledges_a_webhook_only_without_a_redirect() {
    let (sender, certificates) = (Sender::new(Addresses::default()), Certificates::new());
    for (status, message) in [(302, Message::plain("m")), (307, post())] {
        let moved = json!({"path": "/first", "status": status, "headers": {"Location": "/page"}});
        let mock = Mock::start(&json!([moved, {"path": "/page", "body": "\u{feff}<html>Sign in</html>"}])).await;
        let (redirected, direct) = (webhook(&mock.url("/first")), webhook(&mock.url("/page")));
        assert_fails(&sender.send(&delivery(&redirected, "", &message), &certificates).await, "sign-in");
        assert_eq!(sender.send(&delivery(&direct, "", &message), &certificates).await, SENT);
    }
}

#[tokio::test]
async fn only_configured_retries_happen_immediately() {
    let reply = |status: u16| json!([{"status": status, "headers": {"Retry-After": "0"}, "body": "hunter2"}]);
    for (status, settings, attempts) in [(503, Value::Null, 1), (503, json!(2), 3), (404, json!(2), 1)] {
        let mock = Mock::start(&reply(status)).await;
        let hook = service("webhook", &json!({"url": mock.url("/"), "retryMax": settings}));
        let reason = format!("the webhook returned HTTP {status}");
        assert_eq!(
            send(Addresses::default(), &hook).await,
            Outcome::Retry { reason, retry_after: Some(Duration::ZERO) }
        );
        assert_eq!(mock.requests().len(), attempts);
    }
    let mock = Mock::start(&reply(500)).await;
    let (sender, hook) = (Sender::new(Addresses::default()), webhook(&mock.url("/")));
    assert_retries(&sender.send_with_retries(&delivery(&hook, "", &post()), &Certificates::new()).await, "HTTP 500");
    assert_eq!(mock.requests().len(), 4);
}

#[tokio::test]
async fn a_broken_connection_is_reported_without_the_url() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hook = webhook(&format!("http://{}/t0k?sig=s1g", listener.local_addr().unwrap()));
    let (outcome, ()) = tokio::join!(send(Addresses::default(), &hook), async { drop(listener.accept().await) });
    assert_retries(&outcome, "the request to 127.0.0.1 failed");
    assert!(!["t0k", "s1g"].iter().any(|secret| format!("{outcome:?}").contains(secret)), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_never_responds_is_given_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, sender) = (listener.local_addr().unwrap(), Sender::new(Addresses::default()));
    let alertmanager = service("alertmanager", &json!({"targets": [address.to_string()]}));
    let outcome = sender.send(&delivery(&alertmanager, "", &Message::plain("m")), &Certificates::new()).await;
    assert_retries(&outcome, "no response within 3 s");
}

#[tokio::test]
async fn a_long_response_is_cut() {
    let mock = Mock::start(&json!([{"body": "x".repeat(3 * usize::try_from(RESPONSE_BYTES_MAX).unwrap())}])).await;
    let request =
        Request { method: "GET".into(), url: mock.url("/"), headers: Vec::new(), body: String::new(), timeout: None };
    let sender = Sender::new(Addresses::default());
    let response = crate::http::send(&sender.client, request).await.unwrap();
    assert!((RESPONSE_BYTES_MAX..2 * RESPONSE_BYTES_MAX).contains(&(response.body.len() as u64)));
}

#[tokio::test]
async fn https_needs_a_trusted_certificate_unless_verification_is_off() {
    let Some(server) = Mailpit::start("--ui-tls-cert server.pem --ui-tls-key server.key").await else { return };
    let url = format!("https://127.0.0.1:{}/livez", server.http_port);
    let (sender, message, none) = (Sender::new(Addresses::default()), Message::default(), Certificates::new());
    let unverified = service("webhook", &json!({"url": url, "insecureSkipVerify": true}));
    assert_eq!(sender.send(&delivery(&unverified, "", &message), &none).await, SENT);
    assert_eq!(sender.send(&delivery(&webhook(&url), "", &message), &server.certificates).await, SENT);
    assert_retries(&sender.send(&delivery(&webhook(&url), "", &message), &none).await, "windlass cert add-tls");
}

#[tokio::test]
async fn a_github_app_signs_once_for_several_messages() {
    if !skip::has_program("openssl") {
        return;
    }
    let mock = Mock::start(&Value::Null).await;
    let part = json!({"repoURLPath": "https://git.test/a/b", "revisionPath": "c0ffee", "status": {"state": "success"}});
    let message = Message { part: part.as_object().unwrap().clone(), ..Message::default() };
    let github = |key: &str| {
        service(
            "github",
            &json!({"appID": 1, "installationID": 2, "privateKey": key, "enterpriseBaseURL": mock.url("")}),
        )
    };
    let (sender, none) = (Sender::new(Addresses::default()), Certificates::new());
    let valid = github(&openssl(Path::new("."), "genrsa 2048"));
    for _ in 0..2 {
        assert_eq!(sender.send(&delivery(&valid, "", &message), &none).await, SENT);
    }
    assert_fails(&sender.send(&delivery(&github("invalid"), "", &message), &none).await, "privateKey is not an RSA");
    let paths: Vec<Value> = mock.requests().iter().map(|request| request["path"].clone()).collect();
    let status = "/api/v3/repos/a/b/statuses/c0ffee";
    assert_eq!(paths, ["/api/v3/app/installations/2/access_tokens", status, status]);
}

#[tokio::test]
async fn the_secondary_rate_limit_of_github_is_a_pause() {
    if !skip::has_program("openssl") {
        return;
    }
    let limit = json!({"message": "You have exceeded a secondary rate limit."});
    let mock = Mock::start(&json!([{"path": "/statuses/", "status": 403, "body": limit}])).await;
    let part = json!({"repoURLPath": "https://git.test/a/b", "revisionPath": "c0ffee", "status": {"state": "success"}});
    let message = Message { part: part.as_object().unwrap().clone(), ..Message::default() };
    let key = openssl(Path::new("."), "genrsa 2048");
    let github = service(
        "github",
        &json!({"appID": 1, "installationID": 2, "privateKey": key, "enterpriseBaseURL": mock.url("")}),
    );
    let outcome = Sender::new(Addresses::default()).send(&delivery(&github, "", &message), &Certificates::new()).await;
    assert!(matches!(outcome, Outcome::Retry { retry_after: Some(wait), .. } if wait.as_secs() == 60), "{outcome:?}");
}

#[tokio::test]
async fn a_pause_of_github_applies_to_all_recipients_of_the_installation() {
    if !skip::has_program("openssl") {
        return;
    }
    let mock = Mock::start(&json!([{"path": "/statuses/", "status": 429, "headers": {"Retry-After": "600"}}])).await;
    let key = openssl(Path::new("."), "genrsa 2048");
    let settings = json!({"appID": 1, "installationID": 2, "privateKey": key, "enterpriseBaseURL": mock.url("/")});
    let part = json!({"repoURLPath": "https://git.test/a/b", "revisionPath": "c0ffee", "status": {"state": "success"}});
    let message = Message { part: part.as_object().unwrap().clone(), ..Message::default() };
    let (sender, github) = (Sender::new(Addresses::default()), service("github", &settings));
    for recipient in ["shop", "blog"] {
        let outcome = sender.send(&delivery(&github, recipient, &message), &Certificates::new()).await;
        assert!(matches!(outcome, Outcome::Retry { retry_after: Some(_), .. }), "{outcome:?}");
    }
    // One request for the token, and one for the first status.
    assert_eq!(mock.requests().len(), 2);
}

#[tokio::test]
async fn a_tenants_service_needs_a_listed_private_host() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hook = webhook(&format!("http://{}/", listener.local_addr().unwrap()));
    let sender = Sender::new(Addresses::default()).limited_to(Some(PrivateHosts::new("chat.test")));
    let outcome = sender.send(&delivery(&hook, "", &post()), &Certificates::new()).await;
    assert_fails(&outcome, "windlass.io/private-hosts");
}
