//! An in-memory fake of the hub's API, with merge patches, lists, watches and simulated sync operations.

use std::{
    collections::{BTreeMap, VecDeque},
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::State,
    http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri},
};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    runtime::{Builder, Runtime},
    sync::watch,
};
use windlass_decide::change_plan::{ACTIONS_PATH, FORECASTS_PATH};
use windlass_formats::json;

pub(super) const TOKEN: &str = "good-token";

/// The member that every response lists. Nothing listens there.
pub(super) const OTHER_HUB: &str = "127.0.0.1:1";
/// A path that the fake hub does not serve.
pub(super) const UNKNOWN_PATH: &str = "/apis/windlass.io/v1alpha1/unknown";
const ACCOUNTS: &str = "/apis/windlass.io/v1alpha1/accounts";

/// A function that simulates the hub's reaction to a patch by modifying the patched object.
pub(super) type Reaction = fn(&mut Value);

/// A fake hub that serves its API on a loopback port.
#[derive(Debug)]
pub(super) struct Hub {
    pub(super) url: String,
    store: Arc<Store>,
    /// A separate runtime, so that dropping the hub closes its connections.
    runtime: Option<Runtime>,
}

#[derive(Debug)]
struct Store {
    objects: Mutex<BTreeMap<String, Value>>,
    revision: watch::Sender<u64>,
    requests: Mutex<Vec<String>>,
    /// Queued writes that simulate another client. Each read of the object at the front of the queue triggers one
    /// write.
    meanwhile: Mutex<VecDeque<(String, Value)>>,
    /// Writes that are moved to `meanwhile` after the next patch.
    later: Mutex<Vec<(String, Value)>>,
    reaction: Reaction,
    /// Whether responses are marked as possibly stale.
    is_behind: AtomicBool,
    /// The results of the next forecasts and actions. The last one is repeated.
    next_forecasts: Mutex<VecDeque<Value>>,
    /// The requests of each forecast.
    forecasts: Mutex<Vec<Vec<Value>>>,
    /// The confirmation of each action.
    confirmations: Mutex<Vec<String>>,
}

impl Hub {
    pub(super) async fn start(reaction: Reaction) -> Self {
        let store = Arc::new(Store {
            objects: Mutex::default(),
            revision: watch::channel(1).0,
            requests: Mutex::default(),
            meanwhile: Mutex::default(),
            later: Mutex::default(),
            reaction,
            is_behind: AtomicBool::new(false),
            next_forecasts: Mutex::default(),
            forecasts: Mutex::default(),
            confirmations: Mutex::default(),
        });
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let bound = runtime.spawn(TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))));
        let listener = bound.await.unwrap().unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let router = Router::new().fallback(handle_request).with_state(Arc::clone(&store));
        runtime.spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { url, store, runtime: Some(runtime) }
    }

    /// Sets whether responses are marked as possibly stale, as by a hub without a leader.
    pub(super) fn set_behind(&self, is_behind: bool) {
        self.store.is_behind.store(is_behind, Ordering::SeqCst);
    }

    /// Stores an object at an API path, as if another client had written it.
    pub(super) fn put(&self, path: &str, object: Value) {
        self.store.put(path, object);
    }

    pub(super) fn remove(&self, path: &str) {
        self.store.remove(path);
    }

    /// Queues a write that happens right after a read of the object. Each read triggers at most one queued write.
    pub(super) fn put_after_read(&self, path: &str, object: Value) {
        self.store.meanwhile.lock().unwrap().push_back((path.to_owned(), object));
    }

    /// Queues a write that happens right after the first read that follows the next patch.
    pub(super) fn put_after_patch(&self, path: &str, object: Value) {
        self.store.later.lock().unwrap().push((path.to_owned(), object));
    }

    pub(super) fn object(&self, path: &str) -> Option<Value> {
        self.store.objects.lock().unwrap().get(path).cloned()
    }

    pub(super) fn set_forecasts(&self, forecasts: &[Value]) {
        *self.store.next_forecasts.lock().unwrap() = forecasts.iter().cloned().collect();
    }

    pub(super) fn forecasts(&self) -> Vec<Vec<Value>> {
        self.store.forecasts.lock().unwrap().clone()
    }

    pub(super) fn confirmations(&self) -> Vec<String> {
        self.store.confirmations.lock().unwrap().clone()
    }

    /// Returns the method and path of every request that changes something, also of those that an action has carried out.
    pub(super) fn writes(&self) -> Vec<String> {
        let requests = self.store.requests.lock().unwrap();
        requests
            .iter()
            .filter(|line| !line.starts_with("GET ") && !line.ends_with("/selfsubjectreviews"))
            .cloned()
            .collect()
    }

    /// Returns the number of requests for the hub's version.
    pub(super) fn version_requests(&self) -> usize {
        self.store.requests.lock().unwrap().iter().filter(|line| *line == "GET /version").count()
    }

    /// Waits until a client has started a watch.
    pub(super) async fn watched(&self) {
        let mut revision = self.store.revision.subscribe();
        while self.store.revision.receiver_count() < 2 {
            // `watch_objects` signals each new watch with a change. One of the receivers belongs to this function.
            revision.changed().await.unwrap();
        }
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Store {
    fn put(&self, path: &str, mut object: Value) -> Value {
        let mut objects = self.objects.lock().unwrap();
        self.revision.send_modify(|revision| {
            *revision += 1;
            json::set(&mut object, &["metadata", "resourceVersion"], json!(revision.to_string()));
            objects.insert(path.to_owned(), object.clone());
        });
        object
    }

    fn remove(&self, path: &str) -> Option<Value> {
        let gone = self.objects.lock().unwrap().remove(path);
        self.revision.send_modify(|revision| *revision += 1);
        gone
    }

    fn below(&self, collection: &str) -> BTreeMap<String, Value> {
        let prefix = format!("{collection}/");
        let objects = self.objects.lock().unwrap();
        objects
            .iter()
            .filter(|(path, _)| path.starts_with(&prefix))
            .map(|(path, value)| (path.clone(), value.clone()))
            .collect()
    }
}

async fn handle_request(
    State(store): State<Arc<Store>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response<Body> {
    let is_behind = store.is_behind.load(Ordering::SeqCst);
    let mut response = if [FORECASTS_PATH, ACTIONS_PATH].contains(&uri.path()) {
        forecast_or_act(&store, uri.path(), &headers, &body).await
    } else {
        respond(store, method, uri, headers, body)
    };
    response.headers_mut().insert("windlass-hubs", HeaderValue::from_static(OTHER_HUB));
    if is_behind {
        response.headers_mut().insert("windlass-read", HeaderValue::from_static("follower"));
    }
    response
}

async fn forecast_or_act(store: &Arc<Store>, path: &str, headers: &HeaderMap, body: &[u8]) -> Response<Body> {
    let spec = serde_json::from_slice::<Value>(body).unwrap()["spec"].take();
    let (requests, confirmation) = (spec["requests"].as_array().unwrap(), json::text(&spec, &["confirmation"]));
    let forecast = {
        let mut next = store.next_forecasts.lock().unwrap();
        if next.len() > 1 { next.pop_front() } else { next.front().cloned() }.unwrap_or_else(|| json!({}))
    };
    if path == FORECASTS_PATH {
        store.forecasts.lock().unwrap().push(requests.clone());
        return reply(&json!({"status": forecast}));
    }
    store.confirmations.lock().unwrap().push(confirmation.to_owned());
    if forecast["harmful"] == true && forecast["confirmation"] != confirmation {
        return reply(&json!({"status": {"changed": forecast}}));
    }
    let mut responses = Vec::new();
    for request in requests {
        let (method, uri) = (json::text(request, &["method"]).parse(), json::text(request, &["path"]).parse());
        let body = Bytes::from(request["body"].to_string());
        let response = respond(Arc::clone(store), method.unwrap(), uri.unwrap(), headers.clone(), body);
        let code = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        responses.push(json!({"code": code, "body": serde_json::from_slice::<Value>(&body).unwrap()}));
    }
    reply(&json!({"status": {"responses": responses}}))
}

fn respond(store: Arc<Store>, method: Method, uri: Uri, headers: HeaderMap, body: Bytes) -> Response<Body> {
    let path = uri.path().to_owned();
    let query = uri.query().unwrap_or_default();
    store.requests.lock().unwrap().push(format!("{method} {path}{}{query}", if query.is_empty() { "" } else { "?" }));
    let allowed = headers.get("authorization").is_some_and(|value| value == &format!("Bearer {TOKEN}"));
    if !allowed {
        return status(StatusCode::UNAUTHORIZED, "Unauthorized", "the token is unknown");
    }
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    if let Some(response) = fixed_route(&store, &path) {
        return response;
    }
    match method {
        Method::GET if query.contains("watch=true") || query.contains("watch=1") => watch_objects(store, path),
        Method::GET if path.starts_with(ACCOUNTS) => accounts(&store, &path),
        Method::GET if is_collection(&path) => list(&store, &path, query),
        Method::GET if path.ends_with("/syncwindows") => {
            let name = path.trim_start_matches("/api/v1/projects/").trim_end_matches("/syncwindows");
            let project = format!("/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects/{name}");
            let mut windows = store.objects.lock().unwrap().get(&project).map(|it| it["spec"]["syncWindows"].clone());
            for window in windows.iter_mut().filter_map(Value::as_array_mut).flatten() {
                window["active"] = json!(true);
            }
            found(windows.map(|windows| json!({"windows": windows})), &path)
        }
        Method::GET => {
            let object = store.objects.lock().unwrap().get(&path).cloned();
            let mut meanwhile = store.meanwhile.lock().unwrap();
            if meanwhile.front().is_some_and(|(place, _)| *place == path)
                && let Some((_, theirs)) = meanwhile.pop_front()
            {
                store.put(&path, theirs);
            }
            found(object, &path)
        }
        Method::POST if path.ends_with("/token") => reply(&json!({"kind": "JoinToken", "status": {"token": "wj.1",
            "expirationTimestamp": "2030-01-01T00:00:00Z", "rootPin": "sha256:aa", "hubs": ["hub:7443"],
            "asked": body["spec"]["expirationSeconds"]}})),
        Method::POST if path.ends_with("/repositorychecks") => {
            let credentials = body["spec"]["credentials"].clone();
            let good = credentials.is_null() || credentials["password"] == json!("right");
            let (connection, message) = if good { ("Successful", "") } else { ("Failed", "the server refuses them") };
            reply(&json!({"kind": "RepositoryCheck", "status": {"connection": connection, "message": message}}))
        }
        Method::POST if path.ends_with("/selfsubjectreviews") => {
            let admin = json!({"status": {"userInfo": {"username": "admin", "groups": ["system:authenticated"]}}});
            reply(&store.objects.lock().unwrap().get(&path).cloned().unwrap_or(admin))
        }
        Method::POST if path.ends_with("/generate") => {
            reply(&json!({"kind": "List", "items": [{"metadata": {"namespace": "argocd", "name": "generated"}}]}))
        }
        Method::POST => {
            let path = format!("{path}/{}", json::text(&body, &["metadata", "name"]));
            if store.objects.lock().unwrap().contains_key(&path) {
                return status(StatusCode::CONFLICT, "AlreadyExists", "\"it\" already exists");
            }
            reply(&store.put(&path, body))
        }
        Method::PUT => put(&store, &path, body),
        Method::PATCH => patch(&store, &path, &body),
        Method::DELETE
            if let Some(name) = path.strip_prefix("/api/v1/applications/").filter(|it| !it.contains('/')) =>
        {
            found(store.remove(&format!("/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/{name}")), &path)
        }
        Method::DELETE => found(store.remove(&path), &path),
        _ => status(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", "not allowed"),
    }
}

/// Serves the paths that need no stored object. A test can replace their responses.
fn fixed_route(store: &Store, path: &str) -> Option<Response<Body>> {
    let default = match path {
        "/version" => json!({"gitVersion": "v9.9.9"}),
        "/api/v1/session/userinfo" => json!({}),
        "/apis/windlass.io/v1alpha1/rolloutdecisions" => json!({"items": []}),
        UNKNOWN_PATH => {
            return Some(status(StatusCode::NOT_FOUND, "NotFound", "the server could not find the requested resource"));
        }
        _ => return None,
    };
    Some(reply(store.objects.lock().unwrap().get(path).unwrap_or(&default)))
}

/// Serves the accounts that have a primary token.
fn accounts(store: &Store, path: &str) -> Response<Body> {
    let secret = store.objects.lock().unwrap().get("/api/v1/namespaces/argocd/secrets/windlass-accounts").cloned();
    let names = secret.iter().filter_map(|it| it["data"].as_object()).flat_map(|data| data.keys());
    let mut all =
        names.map(|name| json!({"name": name, "enabled": true, "capabilities": ["apiKey"], "tokens": [{"id": name}]}));
    match path.strip_prefix(ACCOUNTS).and_then(|rest| rest.strip_prefix('/')) {
        Some(name) => found(all.find(|account| account["name"] == name), path),
        None => reply(&json!({"items": all.collect::<Vec<_>>()})),
    }
}

/// Replaces an object, or returns a conflict if its `resourceVersion` is outdated.
fn put(store: &Store, path: &str, object: Value) -> Response<Body> {
    let Some(live) = store.objects.lock().unwrap().get(path).cloned() else { return found(None, path) };
    let version = |object: &Value| json::text(object, &["metadata", "resourceVersion"]).to_owned();
    if version(&object) != version(&live) {
        return status(StatusCode::CONFLICT, "Conflict", "\"it\" has been modified");
    }
    reply(&store.put(path, object))
}

fn patch(store: &Store, path: &str, patch: &Value) -> Response<Body> {
    let Some(mut object) = store.objects.lock().unwrap().get(path).cloned() else { return found(None, path) };
    let version = |object: &Value| json::text(object, &["metadata", "resourceVersion"]).to_owned();
    if !version(patch).is_empty() && version(patch) != version(&object) {
        return status(StatusCode::CONFLICT, "Conflict", "\"it\" has been modified");
    }
    merge(&mut object, patch);
    let answer = store.put(path, object.clone());
    (store.reaction)(&mut object);
    store.put(path, object);
    store.meanwhile.lock().unwrap().extend(store.later.lock().unwrap().drain(..));
    reply(&answer)
}

/// Applies an RFC 7396 merge patch.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in patch {
        if value.is_null() {
            target.as_object_mut().unwrap().remove(key);
        } else {
            merge(&mut target[key.as_str()], value);
        }
    }
}

fn list(store: &Store, path: &str, query: &str) -> Response<Body> {
    // Two pages, so that paging is exercised by every list.
    let mut items: Vec<Value> = store.below(path).into_values().collect();
    let revision = store.revision.borrow().to_string();
    let (token, from) = if query.contains("continue=") { ("", 1) } else { ("second page", 0) };
    let token = if items.len() > 1 { token } else { "" };
    if !token.is_empty() {
        items.truncate(1);
    }
    let items: Vec<Value> = items.into_iter().skip(from).collect();
    reply(&json!({"kind": "List", "metadata": {"resourceVersion": revision, "continue": token}, "items": items}))
}

/// Serves a watch that resends every object of the collection on any change. Level-triggered clients tolerate the
/// duplicates.
fn watch_objects(store: Arc<Store>, path: String) -> Response<Body> {
    let revision = store.revision.subscribe();
    // Wake up `Hub::watched`.
    store.revision.send_modify(|_| {});
    let known = store.below(&path);
    let events = stream::unfold((store, revision, known), move |(store, mut revision, known)| {
        let path = path.clone();
        async move {
            revision.changed().await.ok()?;
            let now = store.below(&path);
            let mut lines = String::new();
            for object in now.values() {
                lines.push_str(&json!({"type": "MODIFIED", "object": object}).to_string());
                lines.push('\n');
            }
            for (path, object) in &known {
                if !now.contains_key(path) {
                    lines.push_str(&json!({"type": "DELETED", "object": object}).to_string());
                    lines.push('\n');
                }
            }
            Some((Ok::<_, std::io::Error>(Bytes::from(lines)), (store, revision, now)))
        }
    });
    Response::new(Body::from_stream(events.boxed()))
}

fn is_collection(path: &str) -> bool {
    [
        "applications",
        "applicationsets",
        "appprojects",
        "clusters",
        "rollouts",
        "secrets",
        "rolloutpolicies",
        "configmaps",
        "namespaces",
    ]
    .iter()
    .any(|name| path.ends_with(name))
}

fn found(object: Option<Value>, path: &str) -> Response<Body> {
    match object {
        Some(object) => reply(&object),
        None => status(StatusCode::NOT_FOUND, "NotFound", &format!("{path:?} not found")),
    }
}

fn reply(value: &Value) -> Response<Body> {
    Response::new(Body::from(value.to_string()))
}

fn status(code: StatusCode, reason: &str, message: &str) -> Response<Body> {
    let body = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason, "message": message,
        "code": code.as_u16()});
    let mut response = reply(&body);
    *response.status_mut() = code;
    response
}
