//! Tests for rollout checks against a mock Prometheus server on loopback.

use std::{collections::BTreeMap, sync::Mutex};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};
use windlass_model::ids::{NamespacedName, Ordinal};
use windlass_protocol::{
    checks::{AssignedChecks, CheckDefinition, CheckResult},
    message::ReceiptUpload,
    rules::{ApplicationRules, ClusterRules},
};

use super::*;
use crate::{config::Cloud, executor::requested_checks::requested_checks, limits::Limits, reporter::Cursor};

/// Starts a server with a fixed response. It records each request line, and the authorization and `x-` headers.
async fn server(status: u16, body: String) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let seen = Arc::new(Mutex::new(Vec::new()));
    let heard = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (mut request, mut part) = (String::new(), [0; 4096]);
            while !request.contains("\r\n\r\n") {
                let read = stream.read(&mut part).await.unwrap();
                request.push_str(&String::from_utf8_lossy(&part[..read]));
            }
            let is_told = |line: &&str| ["GET", "authorization", "x-"].iter().any(|start| line.starts_with(start));
            heard.lock().unwrap().extend(request.lines().filter(is_told).map(str::to_owned));
            let length = body.len();
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n");
            // The client may disconnect before it has read the whole body.
            let _ = stream.write_all(format!("{head}{body}").as_bytes()).await;
        }
    });
    (address, seen)
}

fn at(url: &str) -> EndpointConfig {
    EndpointConfig { url: url.to_owned(), ..EndpointConfig::default() }
}

fn question(endpoint: &str, query: &str, path: &str) -> CheckDefinition {
    let text = str::to_owned;
    CheckDefinition {
        name: format!("of-{endpoint}"),
        endpoint: text(endpoint),
        query: text(query),
        path: text(path),
        job: None,
    }
}

/// Returns cluster rules that request the same checks for each of `applications`.
fn rules(applications: &[&str], questions: Vec<CheckDefinition>) -> ClusterRules {
    let asked = AssignedChecks { questions: "q".to_owned(), ordinal: Ordinal(7) };
    let said = ApplicationRules { uid: "u".to_owned(), asked: Some(asked), ..ApplicationRules::default() };
    ClusterRules {
        applications: applications.iter().map(|name| (format!("argocd/{name}"), said.clone())).collect(),
        checks: BTreeMap::from([("q".to_owned(), questions)]),
        ..ClusterRules::default()
    }
}

fn vector(value: &str) -> String {
    format!(r#"{{"status":"success","data":{{"resultType":"vector","result":[{{"value":[1,"{value}"]}}]}}}}"#)
}

#[tokio::test]
async fn each_check_result_is_reported_once_per_application() {
    windlass_transport::install_crypto_provider();
    let folder = tempfile::tempdir().unwrap();
    let token_file = folder.path().join("token");
    std::fs::write(&token_file, "s3cret\n").unwrap();
    let (prometheus, seen) = server(200, vector("0.25")).await;
    let (shop, _) = server(503, "down".to_owned()).await;
    let endpoints = BTreeMap::from([
        ("prometheus".to_owned(), EndpointConfig { token_file: Some(token_file), ..at(&prometheus) }),
        ("shop".to_owned(), at(&shop)),
    ]);
    let shared = Arc::new(ExecutorShared::new(&Limits::default()));
    let shutdown = CancellationToken::new();
    let running = tokio::spawn(run(endpoints, Arc::clone(&shared), None, shutdown.clone()));
    let questions =
        vec![question("prometheus", "rate(a[5m])", ""), question("shop", "", "/ok"), question("mimir", "a", "")];
    shared.wanted.send_replace(requested_checks(&rules(&["a", "b"], questions)));
    while shared.reporter().len() < 6 {
        shared.reports.notified().await;
    }
    let uploads = shared.reporter().next_upload(&mut Cursor::default()).unwrap();
    let [ReceiptUpload::Receipts { receipts }] = uploads.as_slice() else { panic!("{uploads:?}") };
    let told = receipts.iter().map(|(_, receipt)| match receipt {
        Receipt::Checked { application, ordinal: Ordinal(7), check, answer, .. } => {
            format!("{} {check}: {answer}", application.name)
        }
        other => panic!("{other:?}"),
    });
    let answers = |name: &str| {
        let missing =
            "no answer: the agent has no endpoint \"mimir\" in its configuration; add it with --endpoint mimir=URL";
        [
            format!("{name} of-mimir: {missing}"),
            format!("{name} of-prometheus: 0.25"),
            format!("{name} of-shop: HTTP 503"),
        ]
    };
    let mut told: Vec<String> = told.collect();
    told.sort();
    assert_eq!(told, [answers("a"), answers("b")].concat());
    let asked = seen.lock().unwrap().clone();
    assert_eq!(asked, ["GET /api/v1/query?query=rate%28a%5B5m%5D%29 HTTP/1.1", "authorization: Bearer s3cret"]);
    shutdown.cancel();
    running.await.unwrap();
}

#[tokio::test]
async fn a_hanging_endpoint_delays_neither_other_endpoints_nor_the_shutdown() {
    windlass_transport::install_crypto_provider();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hanging = at(&format!("http://{}", listener.local_addr().unwrap()));
    let endpoints = BTreeMap::from([
        ("hanging".to_owned(), EndpointConfig { timeout_seconds: Some(45), ..hanging }),
        ("healthy".to_owned(), at(&server(200, vector("1")).await.0)),
    ]);
    let (shared, shutdown) = (Arc::new(ExecutorShared::new(&Limits::default())), CancellationToken::new());
    let running = tokio::spawn(run(endpoints, Arc::clone(&shared), None, shutdown.clone()));
    let mut questions = ["a", "b", "c", "d", "e"].map(|query| question("hanging", query, "")).to_vec();
    shared.wanted.send_replace(requested_checks(&rules(&["a"], questions.clone())));
    let _connection = listener.accept().await.unwrap();
    questions.push(question("healthy", "up", ""));
    shared.wanted.send_replace(requested_checks(&rules(&["a"], questions)));
    shared.reports.notified().await;
    shutdown.cancel();
    running.await.unwrap();
    let uploads = shared.reporter().next_upload(&mut Cursor::default()).unwrap();
    let [ReceiptUpload::Receipts { receipts }] = uploads.as_slice() else { panic!("{uploads:?}") };
    let is_only_healthy = matches!(receipts.as_slice(), [(_, Receipt::Checked { check, .. })] if check == "of-healthy");
    assert!(is_only_healthy, "{receipts:?}");
}

#[tokio::test]
async fn an_error_never_quotes_a_credential() {
    windlass_transport::install_crypto_provider();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("key");
    std::fs::write(&file, "s3cret\n").unwrap();
    let session = "IQoJb3JpZ2luX2Vj/EXAMPLE+session==";
    let echo = format!("token:{session} start:{} key:s3cret param:parameter-key", &session[..16]);
    let (url, _) = server(403, serde_json::json!({"message": echo}).to_string()).await;
    let key = serde_json::json!({"AccessKeyId": "id", "SecretAccessKey": "secret", "Token": session});
    let (container, _) = server(200, key.to_string()).await;
    let config = EndpointConfig {
        identity: Some(Cloud::Aws),
        region: Some("eu-west-1".to_owned()),
        header_files: BTreeMap::from([("X-Api-Key".to_owned(), file)]),
        ..at(&format!("{url}?key=parameter-key"))
    };
    let environment = |name: &str| (name == "AWS_CONTAINER_CREDENTIALS_FULL_URI").then(|| container.clone());
    let endpoint = CheckRunner::new("a", Some(&config)).endpoint(&environment).await.unwrap();
    let answer = endpoint.check(&question("a", "up", "")).await;
    assert_eq!(answer.to_string(), "no answer: HTTP 403: token:*** start:*** key:*** param:***");
}

#[tokio::test]
async fn a_request_carries_the_parameters_headers_and_basic_authentication_of_its_endpoint() {
    windlass_transport::install_crypto_provider();
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "open sesame\r\n").unwrap();
    let (thanos, seen) = server(200, vector("1")).await;
    let config = EndpointConfig {
        username: Some("Aladdin".to_owned()),
        password_file: Some(secret.clone()),
        headers: BTreeMap::from([("X-Scope-OrgID".to_owned(), "shop".to_owned())]),
        header_files: BTreeMap::from([("X-Api-Key".to_owned(), secret)]),
        ..at(&format!("{thanos}/thanos?partial_response=false"))
    };
    let answer = Endpoint::new(&config).await.unwrap().check(&question("a", "up", "")).await;
    assert_eq!(answer.to_string(), "1");
    let mut lines = seen.lock().unwrap().clone();
    lines.sort();
    let expected = [
        "GET /thanos/api/v1/query?partial_response=false&query=up HTTP/1.1",
        "authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==",
        "x-api-key: open sesame",
        "x-scope-orgid: shop",
    ];
    assert_eq!(lines, expected);
}

/// Runs a query twice with a cloud identity, whose credentials come from `variables`. Returns the last request.
async fn query_with_identity(cloud: Cloud, variables: &[(&str, &str)]) -> Vec<String> {
    windlass_transport::install_crypto_provider();
    let (url, seen) = server(200, vector("1")).await;
    let region = (cloud == Cloud::Aws).then(|| "eu-west-1".to_owned());
    let mut runner = CheckRunner::new("a", Some(&EndpointConfig { identity: Some(cloud), region, ..at(&url) }));
    let environment = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, it)| (*it).to_owned());
    for _ in 0..2 {
        seen.lock().unwrap().clear();
        let endpoint = runner.endpoint(&environment).await.unwrap();
        assert_eq!(endpoint.check(&question("a", "a + b", "")).await.to_string(), "1");
    }
    let mut lines = seen.lock().unwrap().clone();
    lines.sort();
    lines
}

#[tokio::test]
async fn a_query_is_signed_for_amazons_prometheus() {
    let key = r#"{"AccessKeyId": "id", "SecretAccessKey": "secret", "Token": "session"}"#;
    let (container, issued) = server(200, key.to_owned()).await;
    let lines = query_with_identity(Cloud::Aws, &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &container)]).await;
    let [request, authorization, _date, session] = lines.as_slice() else { panic!("{lines:?}") };
    assert_eq!([request, session], ["GET /api/v1/query?query=a%20%2B%20b HTTP/1.1", "x-amz-security-token: session"]);
    let scope = "/eu-west-1/aps/aws4_request, SignedHeaders=host;x-amz-date;x-amz-security-token, Signature=";
    assert!(authorization.contains("Credential=id/") && authorization.contains(scope), "{authorization}");
    assert_eq!(issued.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_query_has_the_token_for_googles_prometheus() {
    let (metadata, issued) = server(200, r#"{"access_token": "t", "expires_in": 3599}"#.to_owned()).await;
    let lines = query_with_identity(Cloud::Gcp, &[("GCE_METADATA_HOST", metadata.trim_start_matches("http://"))]).await;
    assert_eq!(lines[1], "authorization: Bearer t");
    assert_eq!(issued.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_has_its_own_timeout() {
    windlass_transport::install_crypto_provider();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let endpoint = Endpoint::new(&EndpointConfig { timeout_seconds: Some(40), ..at(&url) }).await.unwrap();
    let start = Instant::now();
    let answer = endpoint.check(&question("a", "a", "")).await.to_string();
    assert!(answer.contains("within 40 s") && start.elapsed().as_secs() == 40, "{answer}");
}

#[tokio::test]
async fn an_oversized_response_is_rejected() {
    windlass_transport::install_crypto_provider();
    let (large, _) = server(200, " ".repeat((1 << 20) + 1)).await;
    let endpoint = Endpoint::new(&at(&large)).await.unwrap();
    let answer = endpoint.check(&question("a", "a", "")).await;
    assert!(matches!(&answer, CheckResult::Unanswered(why) if why.contains("1048576 bytes")), "{answer}");
}

#[test]
fn a_newer_result_replaces_an_unsent_one() {
    let shared = ExecutorShared::new(&Limits::default());
    let answer = |check: &str, status: u16| Receipt::Checked {
        application: NamespacedName::new("argocd", "a"),
        uid: "u".to_owned(),
        ordinal: Ordinal(1),
        check: check.to_owned(),
        answer: CheckResult::Status(status),
    };
    for status in 200..260 {
        shared.reporter().checked(vec![answer("one", status), answer("two", status)]);
    }
    assert_eq!(shared.reporter().len(), 2);
}
