//! An HTTP server on loopback that records requests and responds as Slack does.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};
use windlass_tests::{WAIT_DEADLINE, wait_until};

/// The timestamp of every Slack message.
pub(super) const THREAD: &str = "1700000000.000001";

#[derive(Clone, Debug)]
pub(crate) struct RecordedRequest {
    path: String,
    /// The request line and the headers.
    pub(super) head: String,
    pub(super) body: String,
}

impl RecordedRequest {
    /// Returns a field of a form, or an empty string.
    pub(super) fn field(&self, name: &str) -> String {
        let url = reqwest::Url::parse(&format!("form:?{}", self.body)).unwrap();
        url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned()).unwrap_or_default()
    }
}

#[derive(Default)]
struct Script {
    /// The status for each path prefix. Other paths get 200.
    statuses: BTreeMap<&'static str, u16>,
    accepted: Vec<RecordedRequest>,
}

pub(crate) struct MockService {
    pub(crate) url: String,
    script: Arc<Mutex<Script>>,
}

impl MockService {
    pub(crate) async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mock = Self { url: format!("http://{}", listener.local_addr()?), script: Arc::default() };
        let script = Arc::clone(&mock.script);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(respond(stream, Arc::clone(&script)));
            }
        });
        Ok(mock)
    }

    pub(super) fn answer(&self, prefix: &'static str, status: u16) {
        self.script.lock().unwrap().statuses.insert(prefix, status);
    }

    /// Returns the requests below a path that got the status 200.
    pub(crate) fn accepted(&self, prefix: &str) -> Vec<RecordedRequest> {
        self.script
            .lock()
            .unwrap()
            .accepted
            .iter()
            .filter(|request| request.path.starts_with(prefix))
            .cloned()
            .collect()
    }

    /// Waits until exactly `count` requests below a path were accepted, and returns them.
    pub(super) async fn until(&self, prefix: &str, count: usize) -> Result<Vec<RecordedRequest>> {
        wait_until(WAIT_DEADLINE, format!("{count} requests to {prefix}"), async || {
            let requests = self.accepted(prefix);
            ensure!(requests.len() == count, "{requests:?}");
            Ok(Some(requests))
        })
        .await
    }
}

async fn respond(stream: TcpStream, script: Arc<Mutex<Script>>) -> Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head).await? > 0, "the client closed the connection");
    }
    let length = head.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await?;
    let (path, body) = (head.split(' ').nth(1).context("no path")?.to_owned(), String::from_utf8(body)?);
    let status = {
        let mut script = script.lock().unwrap();
        let status = script.statuses.iter().find(|(prefix, _)| path.starts_with(**prefix)).map_or(200, |it| *it.1);
        script.accepted.extend((status == 200).then_some(RecordedRequest { path, head, body }));
        status
    };
    let body = json!({"ok": status == 200, "channel": "C01", "ts": THREAD}).to_string();
    let response =
        format!("HTTP/1.1 {status} Mock\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
    Ok(stream.write_all(response.as_bytes()).await?)
}
