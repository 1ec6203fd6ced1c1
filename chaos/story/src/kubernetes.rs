//! A simulated Kubernetes API server on loopback, with just enough of the API for an agent.
//!
//! The agent's embedded cluster would lose its objects in a restart, and could only be read through the product. This
//! server outlives the agent, and records every write at the moment at which it happens.

mod store;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result};
use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{Query, State},
    http::{HeaderMap, Method, StatusCode, Uri, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::watch, time::sleep};

use self::store::{Key, Refusal, Store, Write};
use crate::history::Recorder;

/// The time that a Deployment takes to become ready or to fail, and that a hook runs.
const START_DELAY: Duration = Duration::from_millis(300);
/// The lifetime of a watch whose request sets no timeout.
const WATCH_SECONDS: u64 = 300;

/// The served resources: the API group, the plural name and the kind.
const RESOURCES: [(&str, &str, &str); 11] = [
    ("", "namespaces", "Namespace"),
    ("", "configmaps", "ConfigMap"),
    ("", "persistentvolumeclaims", "PersistentVolumeClaim"),
    ("", "pods", "Pod"),
    ("", "secrets", "Secret"),
    ("", "events", "Event"),
    ("apps", "deployments", "Deployment"),
    ("apps", "replicasets", "ReplicaSet"),
    ("batch", "jobs", "Job"),
    ("batch", "cronjobs", "CronJob"),
    ("coordination.k8s.io", "leases", "Lease"),
];

type Parameters = BTreeMap<String, String>;

/// A simulated cluster. Clones refer to the same cluster.
#[derive(Clone, Debug)]
pub(crate) struct Kubernetes {
    address: SocketAddr,
    store: Arc<Mutex<Store>>,
    is_down: watch::Sender<bool>,
}

impl Kubernetes {
    /// Starts a server that runs until the runtime is dropped.
    pub(crate) async fn start(name: &str, recorder: Recorder) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("failed to listen for a simulated cluster")?;
        let cluster = Self {
            address: listener.local_addr()?,
            store: Arc::new(Mutex::new(Store::new(name, recorder))),
            is_down: watch::Sender::new(false),
        };
        let router = Router::new().fallback(respond).with_state(cluster.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        Ok(cluster)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn kubeconfig(&self) -> String {
        json!({"apiVersion": "v1", "kind": "Config", "current-context": "simulated",
            "clusters": [{"name": "simulated", "cluster": {"server": self.url()}}],
            "users": [{"name": "agent", "user": {}}],
            "contexts": [{"name": "simulated", "context": {"cluster": "simulated", "user": "agent"}}]})
        .to_string()
    }

    /// Scales the main Deployment of a namespace like `kubectl scale`. Returns whether the Deployment exists.
    pub(crate) async fn scale(&self, namespace: &str, replicas: u64) -> bool {
        let key = Key { plural: "deployments".to_owned(), namespace: namespace.to_owned(), name: "web".to_owned() };
        let is_found = self.store().write(&key, Write::Patch, &json!({"spec": {"replicas": replicas}}), false).is_ok();
        self.clone().run_controller(key).await;
        is_found
    }

    pub(crate) fn has(&self, [plural, namespace, name]: [&str; 3]) -> bool {
        let key = Key { plural: plural.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() };
        self.store().get(&key).is_ok()
    }

    /// Returns the images that the Deployments of a namespace have had, oldest first.
    pub(crate) fn images(&self, namespace: &str) -> Vec<String> {
        self.store().images(namespace)
    }

    /// Makes the server end its watches and refuse all requests, or ends that outage.
    pub(crate) fn set_down(&self, is_down: bool) {
        self.is_down.send_replace(is_down);
    }

    /// Patches an object as another controller does, and returns the result.
    pub(crate) fn patch(&self, [plural, namespace, name]: [&str; 3], patch: &Value) -> Value {
        let key = Key { plural: plural.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() };
        self.store().write(&key, Write::Patch, patch, false).unwrap_or_default()
    }

    /// Writes the ConfigMap whose keys the agent publishes.
    pub(crate) fn publish_values(&self, data: &Value) {
        let (namespace, name) = ("windlass-system".to_owned(), "windlass-values".to_owned());
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
        // Applying an object without a resource version cannot be refused.
        let _ =
            self.store().write(&Key { plural: "configmaps".to_owned(), namespace, name }, Write::Apply, &map, false);
    }

    /// Returns the ConfigMaps and Deployments.
    pub(crate) fn workloads(&self) -> Vec<Value> {
        let lists = ["configmaps", "deployments"].map(|plural| {
            self.store().list(&Key { plural: plural.to_owned(), namespace: String::new(), name: String::new() }, "")
        });
        lists.iter().flat_map(|list| crate::views::items(list, "/items")).cloned().collect()
    }

    /// Returns the ConfigMaps and claims of a namespace.
    pub(crate) fn objects_in(&self, namespace: &str) -> Vec<Value> {
        let lists = ["configmaps", "persistentvolumeclaims"].map(|plural| {
            self.store()
                .list(&Key { plural: plural.to_owned(), namespace: namespace.to_owned(), name: String::new() }, "")
        });
        lists.iter().flat_map(|list| crate::views::items(list, "/items")).cloned().collect()
    }

    /// Creates a Secret, as an installer does.
    pub(crate) fn install_secret(&self, secret: &Value) {
        let [namespace, name] =
            ["/metadata/namespace", "/metadata/name"].map(|it| crate::views::text(secret, it).to_owned());
        let _ = self.store().write(&Key { plural: "secrets".to_owned(), namespace, name }, Write::Apply, secret, false);
    }

    /// Returns a Secret, or null if it does not exist.
    pub(crate) fn secret(&self, namespace: &str, name: &str) -> Value {
        let key = Key { plural: "secrets".to_owned(), namespace: namespace.to_owned(), name: name.to_owned() };
        self.store().get(&key).unwrap_or_default()
    }

    fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run_controller(self, key: Key) {
        sleep(START_DELAY).await;
        match key.plural.as_str() {
            "pods" => self.store().finish_hook(&key),
            "jobs" => self.store().finish_job(&key),
            _ => self.store().update_deployment_status(&key),
        }
    }

    /// Streams the changes after the request's `resourceVersion`.
    fn watch(self, collection: Key, parameters: &Parameters) -> Response {
        let number = |name: &str| parameters.get(name).and_then(|text| text.parse::<u64>().ok());
        let selector = parameters.get("labelSelector").cloned().unwrap_or_default();
        let (changed, mut is_down) = (self.store().subscribe(), self.is_down.subscribe());
        let start = (self, collection, selector, changed, number("resourceVersion").unwrap_or_default());
        let lines = stream::unfold(start, async |(cluster, collection, selector, mut changed, mut version)| {
            changed.wait_for(|newest| *newest > version).await.ok()?;
            let lines = cluster.store().changes(&collection, &selector, &mut version);
            Some((lines, (cluster, collection, selector, changed, version)))
        });
        let lifetime = Duration::from_secs(number("timeoutSeconds").unwrap_or(WATCH_SECONDS));
        let end = tokio::time::timeout(lifetime, async move { is_down.wait_for(|is_down| *is_down).await.is_ok() });
        let lines = lines.filter(|lines| std::future::ready(!lines.is_empty())).take_until(end);
        Body::from_stream(lines.map(Ok::<_, !>)).into_response()
    }
}

async fn respond(
    State(cluster): State<Kubernetes>,
    method: Method,
    uri: Uri,
    Query(parameters): Query<Parameters>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if *cluster.is_down.borrow() {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    if let Some(document) = discovery(uri.path()) {
        return Json(document).into_response();
    }
    if uri.path() == "/healthz" {
        return if cluster.store().serves_users() { StatusCode::OK } else { StatusCode::BAD_GATEWAY }.into_response();
    }
    let Some(mut key) = route(uri.path()) else { return refuse(Refusal::NotFound) };
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let is_apply = headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"application/apply-patch"));
    let is_dry_run = parameters.contains_key("dryRun") || body.get("dryRun").is_some();
    if method == Method::POST {
        crate::views::text(&body, "/metadata/name").clone_into(&mut key.name);
    }
    let result = match method {
        Method::GET if parameters.contains_key("watch") => return cluster.watch(key, &parameters),
        Method::GET if key.name.is_empty() => {
            Ok(cluster.store().list(&key, parameters.get("labelSelector").map_or("", String::as_str)))
        }
        Method::GET => return cluster.store().get(&key).map_or_else(refuse, |object| Json(object).into_response()),
        Method::POST => cluster.store().write(&key, Write::Create, &body, is_dry_run),
        Method::PUT => cluster.store().write(&key, Write::Replace, &body, is_dry_run),
        Method::PATCH => {
            cluster.store().write(&key, if is_apply { Write::Apply } else { Write::Patch }, &body, is_dry_run)
        }
        Method::DELETE => cluster.store().delete(&key, &body, is_dry_run),
        _ => Err(Refusal::Invalid),
    };
    if matches!(key.plural.as_str(), "deployments" | "jobs" | "pods") && !key.name.is_empty() {
        tokio::spawn(cluster.run_controller(key));
    }
    result.map_or_else(refuse, |object| Json(object).into_response())
}

/// Parses the path of an object, or of a collection, whose name is empty.
fn route(path: &str) -> Option<Key> {
    let segments: Vec<&str> = path.split_once("/v1/")?.1.split('/').collect();
    let (namespace, plural, name) = match segments.as_slice() {
        ["namespaces", namespace, plural] => (*namespace, *plural, ""),
        ["namespaces", namespace, plural, name] => (*namespace, *plural, *name),
        [plural] => ("", *plural, ""),
        [plural, name] => ("", *plural, *name),
        _ => return None,
    };
    let key = Key { plural: plural.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() };
    RESOURCES.iter().any(|(_, served, _)| *served == plural).then_some(key)
}

/// Returns the version or the aggregated discovery document at `path`.
fn discovery(path: &str) -> Option<Value> {
    let groups: &[&str] = match path.trim_end_matches('/') {
        "/version" => {
            return Some(json!({"major": "1", "minor": "33", "gitVersion": "v1.33.0", "platform": "simulated"}));
        }
        "/api" => &[""],
        "/apis" => &["apps", "batch", "coordination.k8s.io"],
        _ => return None,
    };
    let items = groups.iter().map(|group| {
        let resources = RESOURCES.iter().filter(|(of, ..)| of == group).map(|(_, plural, kind)| {
            json!({"resource": plural, "responseKind": {"group": group, "version": "v1", "kind": kind},
                "scope": if *plural == "namespaces" { "Cluster" } else { "Namespaced" },
                "verbs": ["get", "list", "watch", "create", "update", "patch", "delete"]})
        });
        json!({"metadata": {"name": group}, "versions": [{"version": "v1", "resources": Vec::from_iter(resources)}]})
    });
    Some(
        json!({"apiVersion": "apidiscovery.k8s.io/v2", "kind": "APIGroupDiscoveryList", "items": Vec::from_iter(items)}),
    )
}

fn refuse(refusal: Refusal) -> Response {
    let code = match refusal {
        Refusal::NotFound => StatusCode::NOT_FOUND,
        Refusal::AlreadyExists | Refusal::Conflict => StatusCode::CONFLICT,
        Refusal::Invalid => StatusCode::UNPROCESSABLE_ENTITY,
    };
    let reason = format!("{refusal:?}");
    let status = json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": reason, "message": reason,
        "code": code.as_u16()});
    (code, Json(status)).into_response()
}
