//! Tests for credential renewal, using a plugin that prints a file and a mock API server on loopback.

use std::{fs, path::PathBuf};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::cluster::ClusterError;

/// An interval between plugin runs that is longer than any test.
const LONG_PAUSE: Duration = Duration::from_secs(3_600);

struct Fixture {
    folder: tempfile::TempDir,
    config: Config,
    _server: AbortOnDropHandle<()>,
}

impl Fixture {
    async fn new() -> Self {
        windlass_transport::install_crypto_provider();
        let folder = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = Config::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap());
        let server = tokio::spawn(serve(listener, folder.path().join("accepted")));
        Self { folder, config, _server: AbortOnDropHandle::new(server) }
    }

    async fn client(&self, pause: Duration) -> Client {
        let script = r#"cd "$FOLDER" && echo >>runs && cat credential && test ! -e broken"#;
        let env = json!([{"name": "FOLDER", "value": self.folder.path()}]);
        let plugin = serde_json::from_value(json!({"command": "sh", "args": ["-c", script], "env": env})).unwrap();
        client(self.config.clone(), plugin, pause).await.unwrap()
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.folder.path().join(name), content).unwrap();
    }

    fn issue(&self, token: &str, expires_at: Option<Millis>) {
        let status = json!({"token": token, "expirationTimestamp": expires_at.map(Millis::rfc3339)});
        self.write("credential", &json!({"status": status}).to_string());
    }

    fn runs(&self) -> usize {
        fs::read(self.folder.path().join("runs")).unwrap().len()
    }
}

/// Responds with the token of each request: 200 if the file `accepted` contains it, otherwise 401.
async fn serve(listener: TcpListener, accepted: PathBuf) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let (mut lines, mut token) = (BufReader::new(&mut stream).lines(), String::new());
        while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
            token.extend(line.strip_prefix("authorization: Bearer "));
        }
        let is_accepted = fs::read_to_string(&accepted).unwrap().split(' ').any(|known| known == token);
        let (code, body) = (if is_accepted { 200 } else { 401 }, json!(token).to_string());
        let response =
            format!("HTTP/1.1 {code} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

async fn used_token(client: &Client) -> Result<Value, ClusterError> {
    Ok(client.request(Request::get("/").body(Vec::new()).unwrap()).await?)
}

#[tokio::test]
async fn a_rejected_token_is_replaced_once_for_all_requests() {
    for expires_at in [None, Some(clock::wall().plus(Millis::from_secs(86_400)))] {
        let fixture = Fixture::new().await;
        fixture.issue("first", expires_at);
        fixture.write("accepted", "first");
        let client = fixture.client(LONG_PAUSE).await;
        assert_eq!(used_token(&client).await, Ok(json!("first")));
        fixture.issue("second", expires_at);
        assert_eq!(used_token(&client).await, Ok(json!("first")));
        fixture.write("accepted", "second");
        for token in futures::future::join_all((0..8).map(|_| used_token(&client))).await {
            assert_eq!(token, Ok(json!("second")));
        }
        assert_eq!(fixture.runs(), 2);
    }
}

#[tokio::test]
async fn a_plugin_with_only_rejected_tokens_is_not_run_for_every_request() {
    let fixture = Fixture::new().await;
    fixture.issue("wrong", None);
    fixture.write("accepted", "right");
    let client = fixture.client(LONG_PAUSE).await;
    for _ in 0..5 {
        assert!(used_token(&client).await.unwrap_err().is_unauthorized());
    }
    assert_eq!(fixture.runs(), 1);
}

#[tokio::test]
async fn an_expiring_credential_is_replaced_before_the_server_rejects_it() {
    assert_eq!(renewal_time(Millis(1_000), Millis(11_000)), Millis(9_000));
    let fixture = Fixture::new().await;
    fixture.issue("first", Some(clock::wall()));
    fixture.write("accepted", "first second");
    let client = fixture.client(Duration::ZERO).await;
    fixture.issue("second", None);
    assert_eq!(used_token(&client).await, Ok(json!("second")));
}

#[tokio::test]
async fn a_failing_plugin_is_reported_without_its_output_and_tried_again() {
    let fixture = Fixture::new().await;
    fixture.issue("hunter2", None);
    fixture.write("accepted", "hunter2");
    fixture.write("broken", "");
    let client = fixture.client(Duration::ZERO).await;
    let error = used_token(&client).await.unwrap_err();
    let message = error.to_string();
    assert!(error.is_unauthorized() && message.contains("exit status: 1") && !message.contains("hunter2"), "{message}");
    fs::remove_file(fixture.folder.path().join("broken")).unwrap();
    assert_eq!(used_token(&client).await, Ok(json!("hunter2")));
}

#[tokio::test]
async fn a_missing_plugin_is_an_error_at_the_start() {
    let fixture = Fixture::new().await;
    let plugin = json!({"command": fixture.folder.path().join("missing"), "installHint": "Install it"});
    let result = client(fixture.config.clone(), serde_json::from_value(plugin).unwrap(), LONG_PAUSE).await;
    let message = result.err().unwrap().to_string();
    assert!(message.contains("cannot be started") && message.ends_with("Install it"), "{message}");
}
