//! Test fixtures: a Git HTTP server and a configuration for `Sources`.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    body::{Body, Bytes, to_bytes},
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use http::{HeaderMap, StatusCode, header};
use tokio::sync::watch;

use crate::{RefState, Repository, SourceConfig, Sources};

pub(crate) use super::work::Work;

/// Returns a configuration whose intervals are so long that polls only run on a refresh.
pub(crate) fn config(dir: &Path) -> SourceConfig {
    SourceConfig {
        poll_period: Duration::from_secs(3600),
        retry_delay: Duration::from_secs(3600),
        ..SourceConfig::new(dir)
    }
}

pub(crate) fn start() -> (tempfile::TempDir, Sources) {
    let dir = tempfile::tempdir().unwrap();
    let sources = start_in(config(dir.path()));
    (dir, sources)
}

pub(crate) fn start_in(config: SourceConfig) -> Sources {
    windlass_transport::install_crypto_provider();
    Sources::start(config)
}

/// Waits for the first state that satisfies `fits`. The timeout only turns a hang into a failure.
pub(crate) async fn until(receiver: &mut watch::Receiver<RefState>, fits: impl FnMut(&RefState) -> bool) -> RefState {
    tokio::time::timeout(Duration::from_secs(60), receiver.wait_for(fits))
        .await
        .expect("the expected state is reached within 60 s")
        .expect("the poller is still running")
        .clone()
}

pub(crate) async fn checked(receiver: &mut watch::Receiver<RefState>) -> RefState {
    until(receiver, |state| state.read_at.is_some()).await
}

/// How the test server responds to requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Behaviour {
    Serve,
    /// Responds with 401 unless the `Authorization` header has this value.
    Demand(String),
    /// Sends one byte every 20 ms, so that a single packet takes minutes.
    Drip,
    /// Like `Drip`, but only for POST requests.
    DripAnswers,
    /// Sends the headers and then never sends a body.
    Silence,
    Fail(u16),
    RedirectTo(String),
    /// Uses protocol version 0 and omits these capabilities.
    Without(&'static [&'static str]),
}

pub(crate) struct Server {
    state: Arc<ServerState>,
    address: std::net::SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

struct ServerState {
    root: PathBuf,
    behaviour: Mutex<Behaviour>,
    listings: AtomicUsize,
    requests: AtomicUsize,
    authorized: AtomicUsize,
}

impl Server {
    /// Serves every repository below `root`.
    pub(crate) async fn start(root: &Path) -> Self {
        let state = Arc::new(ServerState {
            root: root.to_owned(),
            behaviour: Mutex::new(Behaviour::Serve),
            listings: AtomicUsize::new(0),
            requests: AtomicUsize::new(0),
            authorized: AtomicUsize::new(0),
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new().fallback(answer).with_state(Arc::clone(&state));
        let task = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { state, address, task }
    }

    pub(crate) fn router(&self) -> Router {
        Router::new().fallback(answer).with_state(Arc::clone(&self.state))
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    pub(crate) fn repository(&self) -> Repository {
        Repository::new(self.url("repo/.git"))
    }

    pub(crate) fn behave(&self, behaviour: Behaviour) {
        *self.state.behaviour.lock().unwrap() = behaviour;
    }

    /// Returns the number of requests for `info/refs`. Each listing or fetch makes one.
    pub(crate) fn listings(&self) -> usize {
        self.state.listings.load(Ordering::SeqCst)
    }

    pub(crate) fn requests(&self) -> usize {
        self.state.requests.load(Ordering::SeqCst)
    }

    /// Returns the number of requests that had an `Authorization` header.
    pub(crate) fn authorized(&self) -> usize {
        self.state.authorized.load(Ordering::SeqCst)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn answer(State(state): State<Arc<ServerState>>, request: Request) -> Response {
    state.requests.fetch_add(1, Ordering::SeqCst);
    if request.uri().path().ends_with("/info/refs") {
        state.listings.fetch_add(1, Ordering::SeqCst);
    }
    let authorization = request.headers().get(header::AUTHORIZATION).cloned();
    if authorization.is_some() {
        state.authorized.fetch_add(1, Ordering::SeqCst);
    }
    let behaviour = state.behaviour.lock().unwrap().clone();
    let advertisement = [(header::CONTENT_TYPE, "application/x-git-upload-pack-advertisement")];
    match behaviour {
        Behaviour::Serve => backend(&state.root, request).await,
        Behaviour::Demand(expected) => {
            if authorization.is_some_and(|value| value == expected.as_str()) {
                return backend(&state.root, request).await;
            }
            (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic realm=\"git\"")]).into_response()
        }
        Behaviour::Without(capabilities) => without(&state.root, request, capabilities).await,
        Behaviour::Drip => (advertisement, drip()).into_response(),
        Behaviour::DripAnswers if request.method() == http::Method::POST => {
            let result = [(header::CONTENT_TYPE, "application/x-git-upload-pack-result")];
            (result, drip()).into_response()
        }
        Behaviour::DripAnswers => backend(&state.root, request).await,
        Behaviour::Silence => {
            let nothing = futures::stream::pending::<Result<Bytes, !>>();
            (advertisement, Body::from_stream(nothing)).into_response()
        }
        Behaviour::Fail(status) => StatusCode::from_u16(status).unwrap().into_response(),
        Behaviour::RedirectTo(base) => {
            let path = request.uri().path_and_query().unwrap().as_str().to_owned();
            let target = format!("{base}{path}");
            (StatusCode::MOVED_PERMANENTLY, [(header::LOCATION, target)]).into_response()
        }
    }
}

/// Serves `router` on loopback until the test ends. Returns the base URL.
pub(crate) async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    url
}

/// Hides capabilities of the real server, and rejects requests that use them anyway.
async fn without(root: &Path, request: Request, capabilities: &[&str]) -> Response {
    use gix::bstr::ByteSlice as _;

    let (mut parts, body) = request.into_parts();
    parts.headers.remove("git-protocol");
    let body = to_bytes(body, usize::MAX).await.unwrap();
    if capabilities.iter().any(|name| body.contains_str(name)) {
        return StatusCode::BAD_REQUEST.into_response();
    }
    let (parts, body) = backend(root, Request::from_parts(parts, body.into())).await.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap().to_vec();
    Response::from_parts(
        parts,
        capabilities.iter().fold(body, |body, name| body.replace(name, "x".repeat(name.len()))).into(),
    )
}

/// Returns a body that announces a 32 KiB packet and then sends it one byte at a time.
fn drip() -> Body {
    let state = (tokio::time::interval(Duration::from_millis(20)), b"8000".iter());
    let bytes = futures::stream::unfold(state, |(mut ticks, mut length)| async {
        ticks.tick().await;
        let byte = length.next().copied().unwrap_or(b'x');
        Some((Ok::<_, !>(Bytes::from(vec![byte])), (ticks, length)))
    });
    Body::from_stream(bytes)
}

/// Handles a request by running `git http-backend` as a CGI script.
async fn backend(root: &Path, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, 64 << 20).await.unwrap();
    let text =
        |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
    // With an absolute path, the child is spawned without first forking this large process.
    let mut child = tokio::process::Command::new("/usr/bin/env")
        .args(["git", "http-backend"])
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .env("GIT_PROJECT_ROOT", root)
        .env("GIT_HTTP_EXPORT_ALL", "1")
        .env("PATH_INFO", parts.uri.path())
        .env("QUERY_STRING", parts.uri.query().unwrap_or_default())
        .env("REQUEST_METHOD", parts.method.as_str())
        .env("CONTENT_TYPE", text("content-type"))
        .env("CONTENT_LENGTH", body.len().to_string())
        .env("GIT_PROTOCOL", text("git-protocol"))
        .env("REMOTE_ADDR", "127.0.0.1")
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("these tests need git to be installed");
    let mut stdin = child.stdin.take().unwrap();
    tokio::spawn(async move {
        use tokio::io::AsyncWriteExt;
        // git can exit before it has read all input.
        let _ = stdin.write_all(&body).await;
    });
    let output = child.wait_with_output().await.unwrap().stdout;
    let split = output.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
    let mut headers = HeaderMap::new();
    let mut status = StatusCode::OK;
    for line in std::str::from_utf8(&output[..split]).unwrap().lines() {
        let (name, value) = line.split_once(':').unwrap();
        if name == "Status" {
            status = StatusCode::from_u16(value.trim()[..3].parse().unwrap()).unwrap();
        } else {
            headers.insert(http::HeaderName::try_from(name).unwrap(), value.trim().parse().unwrap());
        }
    }
    (status, headers, output[split + 4..].to_vec()).into_response()
}
