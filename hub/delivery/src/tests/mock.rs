//! An HTTP server that records requests, in the format of the recorded cases of Argo CD.

use std::sync::{Arc, Mutex};

use axum::{
    Router,
    body::Body,
    http::{HeaderMap, Method, Response, Uri},
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinHandle};

/// The headers that any client adds.
const COMMON_HEADERS: [&str; 5] = ["accept", "accept-encoding", "content-length", "host", "user-agent"];

#[derive(Default)]
struct Log {
    /// The prepared responses: `status`, `headers` and `body`, for a `method` and `path`, at most `times` times.
    replies: Vec<Value>,
    requests: Vec<Value>,
}

pub(super) struct Mock {
    pub(super) address: String,
    log: Arc<Mutex<Log>>,
    task: JoinHandle<()>,
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Mock {
    pub(super) async fn start(replies: &Value) -> Self {
        Self::start_on("127.0.0.1", replies).await
    }

    pub(super) async fn start_on(host: &str, replies: &Value) -> Self {
        let listener = TcpListener::bind((host, 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let replies = replies.as_array().cloned().unwrap_or_default();
        let log = Arc::new(Mutex::new(Log { replies, requests: Vec::new() }));
        let shared = Arc::clone(&log);
        let router = Router::new().fallback(move |method: Method, uri: Uri, headers: HeaderMap, body: String| {
            std::future::ready(shared.lock().unwrap().respond(&method, &uri.to_string(), &headers, &body))
        });
        Self { address, log, task: tokio::spawn(async { axum::serve(listener, router).await.unwrap() }) }
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns the `method`, `path`, `headers` and `text` of each request.
    pub(super) fn requests(&self) -> Vec<Value> {
        self.log.lock().unwrap().requests.clone()
    }
}

impl Log {
    fn respond(&mut self, method: &Method, path: &str, headers: &HeaderMap, body: &str) -> Response<Body> {
        let own = headers.iter().filter(|(name, _)| !COMMON_HEADERS.contains(&name.as_str()));
        let headers: Value = own.map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        self.requests.push(json!({"method": method.as_str(), "path": path, "headers": headers, "text": body}));
        let prepared = self.replies.iter_mut().find(|reply| {
            reply["method"].as_str().is_none_or(|wanted| wanted == method.as_str())
                && path.contains(reply["path"].as_str().unwrap_or_default())
                && reply["times"] != 0
        });
        let reply = prepared.map_or(Value::Null, |reply| {
            reply["times"] = reply["times"].as_u64().map(|times| times - 1).into();
            reply.clone()
        });
        let body = match &reply["body"] {
            Value::String(text) => text.clone(),
            Value::Null if path.contains("/slack/") => {
                json!({"ok": true, "channel": "C01", "ts": format!("1700000000.{:06}", self.requests.len())})
                    .to_string()
            }
            Value::Null if path.ends_with("/access_tokens") => json!({"token": "installation-token"}).to_string(),
            Value::Null => "{}".to_owned(),
            body => body.to_string(),
        };
        let mut response = Response::builder().status(u16::try_from(reply["status"].as_u64().unwrap_or(200)).unwrap());
        for (name, value) in reply["headers"].as_object().into_iter().flatten() {
            response = response.header(name, value.as_str().unwrap());
        }
        response.body(body.into()).unwrap()
    }
}
