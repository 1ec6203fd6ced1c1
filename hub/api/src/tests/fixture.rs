//! An in-process API server and a small client for tests.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use axum::{Router, body::Body};
use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::BodyExt;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use windlass_decide::{
    access::PlanAccess,
    change_plan::{ChangePlan, PlanRequest},
    hubs::recovery::ObjectChange,
};
use windlass_engine::sync::ManagedObject;
use windlass_formats::time::Millis;
use windlass_hub_core::{Command, ObjectKey, STATE_VERSION};
use windlass_hub_state::{fitness::Fitness, live::LiveState, replica::Replica, sealing::Sealer};
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::ask::{AskError, AskFailure};
use windlass_raft::{NoPeers, Peer, RaftConfig, RaftNode, Role};
use windlass_source::Addresses;
use windlass_store::{Identity, Store, StoreId, StoreOptions};
use windlass_transport::{clock::system_time, identity::RootPin};

use crate::{
    authentication::accounts::{ADMIN_ACCOUNT, new_accounts},
    *,
};

pub(super) const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
pub(super) const SETS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applicationsets";
pub(super) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(super) const SECRETS: &str = "/api/v1/namespaces/default/secrets";
pub(super) const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

/// The timeout that keeps a failing test from hanging.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Hub {
    pub(super) router: Router,
    pub(super) context: ApiContext,
    pub(super) replica: Replica,
    pub(super) live: Arc<LiveState>,
    pub(super) operator_key_file: PathBuf,
    pub(super) late_details: tokio::sync::watch::Sender<()>,
    _directory: TempDir,
}

/// A response with its complete body.
#[derive(Debug)]
pub(super) struct TestResponse {
    pub(super) code: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: Value,
}

impl TestResponse {
    /// Returns the `Status` in the body as `reason: message`.
    pub(super) fn failure(&self) -> String {
        format!("{}: {}", self.body["reason"].as_str().unwrap_or("-"), self.body["message"].as_str().unwrap_or("-"))
    }
}

impl Hub {
    pub(super) async fn start() -> Self {
        Self::with_limits(ApiLimits::default()).await
    }

    pub(super) async fn with_limits(limits: ApiLimits) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let id = StoreId::from_bytes([7; 16]);
        let identity = Identity { cluster: id, node: 1, store: id };
        let store = Store::create(&directory.path().join("store"), identity, &StoreOptions::default()).unwrap();
        let live = Arc::new(LiveState::default());
        let config = RaftConfig::new(directory.path().join("snapshots"));
        let raft = RaftNode::start(config, store, live.clone(), Arc::new(NoPeers)).await.unwrap();
        let peer = Peer { name: "hub-1".to_owned(), address: "hub-1:7444".to_owned() };
        raft.bootstrap(BTreeMap::from([(1, peer)])).await.unwrap();
        let mut status = raft.status();
        tokio::time::timeout(TIMEOUT, status.wait_for(|status| status.role == Role::Leader)).await.unwrap().unwrap();
        let replica = Replica::new(Arc::clone(&live), raft);
        let sealer = Arc::new(Sealer::new(&[9; 32]).unwrap());
        initialize(&replica, &sealer).await;
        // The leader's background tasks. They end with the test's runtime.
        tokio::spawn(windlass_hub_planner::collect_owned(replica.clone(), CancellationToken::new()));
        tokio::spawn(windlass_hub_planner::write_events(replica.clone(), None, CancellationToken::new()));
        tokio::spawn(accounts::sweep(replica.clone(), Arc::clone(&sealer), CancellationToken::new()));
        let operator_key_file = directory.path().join("operator.key");
        windlass_hub_state::trust::write_private(&operator_key_file, "09".repeat(32).as_bytes()).unwrap();
        let late_details = tokio::sync::watch::Sender::new(());
        let context = ApiContext {
            dex_server: None,
            confirm_key_groups: false,
            anonymous_access: false,
            cli_file: Some(directory.path().join("windlass")),
            fitness: Fitness::new(replica.clone(), Arc::clone(&sealer), Millis::default),
            replica: replica.clone(),
            sealer,
            operator_key_file: operator_key_file.clone(),
            backend: Arc::new(Stub(late_details.clone())),
            limits,
            addresses: Addresses::default(),
        };
        let router = ApiServer::new(context.clone()).router();
        Self { router, context, replica, live, operator_key_file, late_details, _directory: directory }
    }

    /// Sends a request without adding credentials.
    pub(super) async fn send(&self, request: Request<Body>) -> http::Response<Body> {
        TowerToHyperService::new(self.router.clone()).call(request).await.unwrap()
    }

    /// Sends a request as `admin`. `content` is the media type of the body.
    pub(super) async fn request(
        &self,
        method: &str,
        path: &str,
        content: &str,
        body: impl Into<Bytes>,
    ) -> TestResponse {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::AUTHORIZATION, "Bearer admin-token")
            .header(header::CONTENT_TYPE, content)
            .body(Body::from(body.into()))
            .unwrap();
        read(self.send(request).await).await
    }

    pub(super) async fn get(&self, path: &str) -> TestResponse {
        self.request("GET", path, "", "").await
    }

    pub(super) async fn get_as(&self, path: &str, accept: &str) -> TestResponse {
        let request = Request::get(path)
            .header(header::AUTHORIZATION, "Bearer admin-token")
            .header(header::ACCEPT, accept)
            .body(Body::empty())
            .unwrap();
        read(self.send(request).await).await
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.request("POST", path, "application/json", body.to_string()).await
    }

    pub(super) async fn merge(&self, path: &str, patch: &Value) -> TestResponse {
        self.request("PATCH", path, "application/merge-patch+json", patch.to_string()).await
    }

    pub(super) async fn delete(&self, path: &str, options: &Value) -> TestResponse {
        let body = if options.is_null() { String::new() } else { options.to_string() };
        self.request("DELETE", path, "application/json", body).await
    }

    /// Creates an object and asserts that the request succeeds.
    pub(super) async fn create(&self, path: &str, body: &Value) -> Value {
        let answer = self.post(path, body).await;
        assert_eq!(answer.code, 201, "{}", answer.body);
        answer.body
    }
}

pub(super) async fn read(response: http::Response<Body>) -> TestResponse {
    let (parts, body) = response.into_parts();
    let bytes = tokio::time::timeout(TIMEOUT, body.collect()).await.unwrap().unwrap().to_bytes();
    let text = || Value::String(String::from_utf8_lossy(&bytes).into_owned());
    let body = serde_json::from_slice(&bytes).unwrap_or_else(|_| text());
    TestResponse { code: parts.status.as_u16(), headers: parts.headers, body }
}

/// Initializes the state as `windlass-hub init` does, with the accounts `admin` and `guest`.
async fn initialize(replica: &Replica, sealer: &Sealer) {
    let uids = (0..3).map(|_| replica.new_uid().unwrap()).collect();
    let (cluster_id, trust_domain) = ("c".to_owned(), "fleet.example".to_owned());
    let bootstrap = Command::Bootstrap { cluster_id, trust_domain, uids };
    replica.propose("init", "", Vec::new(), bootstrap).await.unwrap();
    replica.propose("init", "", Vec::new(), Command::RaiseVersion { version: STATE_VERSION }).await.unwrap();
    let accounts = [(ADMIN_ACCOUNT, "admin-token"), ("guest", "guest-token")];
    let write = new_accounts(sealer, "argocd", replica.new_uid().unwrap(), &accounts).unwrap();
    replica.propose("init", "", Vec::new(), Command::Write { writes: vec![write] }).await.unwrap();
}

/// A backend that returns fixed responses.
struct Stub(tokio::sync::watch::Sender<()>);

impl Backend for Stub {
    fn stored_content(&self) -> &dyn windlass_decide::settings::quotas::StoredContent {
        &windlass_decide::settings::quotas::Unmeasured
    }

    fn plan(
        &self,
        _: Arc<windlass_hub_core::State>,
        request: PlanRequest,
        access: PlanAccess,
        _: String,
    ) -> BoxFuture<'_, Result<ChangePlan, BackendError>> {
        Box::pin(async move {
            Ok(ChangePlan { repo_url: request.repo_url, partial: access.is_partial(), ..ChangePlan::default() })
        })
    }

    fn forecast(
        &self,
        (live, acted): (Arc<windlass_hub_core::State>, windlass_decide::change_plan::Draft),
        access: PlanAccess,
        _: String,
    ) -> BoxFuture<'_, Result<windlass_decide::change_plan::BoundForecast, BackendError>> {
        let rehearsal = windlass_decide::change_plan::Rehearsal::new(live, acted);
        let bound = windlass_decide::change_plan::ForecastBuilder::new(&rehearsal, &access, [0; 32]).finish();
        Box::pin(async move { Ok(bound) })
    }

    fn hub_objects<'a>(
        &'a self,
        _application: &'a NamespacedName,
    ) -> BoxFuture<'a, Result<Vec<(ObjectKey, ManagedObject)>, BackendError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn running_manifests<'a>(&'a self, _: &'a NamespacedName) -> BoxFuture<'a, Option<RunningManifests>> {
        Box::pin(async { None })
    }

    fn set_changes<'a>(&'a self, _: &'a ObjectKey) -> BoxFuture<'a, Result<Vec<ObjectChange>, BackendError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn detail(&self, _: &Digest) -> Option<String> {
        None
    }

    fn late_details(&self) -> tokio::sync::watch::Receiver<()> {
        self.0.subscribe()
    }

    fn complete_facts<'a>(
        &'a self,
        _: &'a str,
        (facts, _): (Value, Option<windlass_model::cluster_apis::ApiReport>),
    ) -> BoxFuture<'a, Result<Value, BackendError>> {
        Box::pin(async move { Ok(facts) })
    }

    fn store_details(&self, _: Vec<(Digest, Vec<u8>)>) -> BoxFuture<'_, Result<Box<dyn Send>, BackendError>> {
        let nothing: Box<dyn Send> = Box::new(());
        Box::pin(async move { Ok(nothing) })
    }

    fn manifests<'a>(&'a self, _: &'a NamespacedName) -> BoxFuture<'a, Result<Vec<Value>, BackendError>> {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"a": "eA=="}});
        Box::pin(async { Ok(vec![secret]) })
    }

    fn images(
        &self,
        query: windlass_decide::rollouts::images::ImageQuery,
    ) -> BoxFuture<'_, Option<Arc<[windlass_decide::rollouts::images::Image]>>> {
        Box::pin(async move {
            Some([windlass_decide::rollouts::images::Image::parse(&format!("web@{}", query.bundle))].into())
        })
    }

    fn bundle<'a>(&'a self, digest: &'a Digest) -> BoxFuture<'a, Result<Vec<Value>, BackendError>> {
        let data = json!({"a": digest.to_string()});
        Box::pin(async move {
            Ok(vec![json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": data})])
        })
    }

    fn authorship<'a>(
        &'a self,
        _: &'a str,
        source: &'a windlass_model::resource::ApplicationSource,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Option<windlass_source::Authorship>, BackendError>> {
        let said = windlass_source::Authorship { message: source.repo_url.clone(), ..Default::default() };
        let is_away = source.repo_url.ends_with("away");
        Box::pin(async move { if is_away { Err(BackendError::Unavailable("away".into())) } else { Ok(Some(said)) } })
    }

    fn preview<'a>(
        &'a self,
        _: &'a NamespacedName,
        application: Value,
        _: &'a str,
    ) -> BoxFuture<'a, Result<(Vec<Value>, Vec<String>), BackendError>> {
        Box::pin(async { Ok((vec![application], Vec::new())) })
    }

    fn preview_files<'a>(
        &'a self,
        _: &'a NamespacedName,
        _: Value,
        archive: Vec<u8>,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, BackendError>> {
        Box::pin(async move { Ok(vec![serde_json::from_slice(&archive).unwrap()]) })
    }

    fn resolve<'a>(
        &'a self,
        _: &'a NamespacedName,
        _: &'a Value,
        revision: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, BackendError>> {
        Box::pin(async move {
            match revision {
                "absent" => Err(BackendError::Invalid("no such branch".to_owned())),
                "unreachable" => Err(BackendError::Unavailable("connection refused".to_owned())),
                _ => Ok(vec![format!("commit-of-{revision}")]),
            }
        })
    }

    fn generate<'a>(&'a self, _: &'a str, set: Value) -> BoxFuture<'a, Result<ApplicationSetPreview, BackendError>> {
        let list = json!({"items": [set]}).to_string().into();
        Box::pin(async { Ok(ApplicationSetPreview { list, warnings: vec!["one is refused".to_owned()] }) })
    }

    fn browse<'a>(
        &'a self,
        project: &'a str,
        source: windlass_model::resource::ApplicationSource,
        _: RepositoryListing,
    ) -> BoxFuture<'a, Result<Value, BackendError>> {
        Box::pin(async move { Ok(json!({"project": project, "url": source.repo_url})) })
    }

    fn helm_values<'a>(
        &'a self,
        _: &'a NamespacedName,
        _: &'a Value,
        _: usize,
    ) -> BoxFuture<'a, Result<(String, Vec<HelmValue>), BackendError>> {
        let origin = json!({"kind": "ValueFile", "name": "prod.yaml"});
        let value = HelmValue { name: "password".to_owned(), origin, value: Some(json!("hunter2")) };
        Box::pin(async { Ok(("1.0.0".to_owned(), vec![value])) })
    }

    fn check_repository<'a>(
        &'a self,
        url: &'a str,
        given: RepositoryFields,
    ) -> BoxFuture<'a, Result<Option<String>, BackendError>> {
        let is_right = given.text("password") == "right" || url.contains(":right@") || url.ends_with("=right");
        Box::pin(async move { Ok((!is_right).then(|| format!("repository {url}: no"))) })
    }

    fn deliver_webhook(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, Result<String, BackendError>> {
        let event = headers.get("X-GitHub-Event").map(|value| value.to_str().unwrap().to_owned());
        Box::pin(async move {
            let event = event.ok_or_else(|| BackendError::Unauthorized("no event".to_owned()))?;
            Ok(format!("{event} with {} bytes", body.len()))
        })
    }

    fn join_token<'a>(
        &'a self,
        (subject, _): (&'a str, &'a str),
        cluster: &'a str,
        expires_in: Duration,
    ) -> BoxFuture<'a, Result<JoinToken, BackendError>> {
        let token = format!("{cluster} for {subject} in {} s", expires_in.as_secs());
        let (root_pin, hubs) = ("sha256:00".to_owned(), vec!["hub:7443".to_owned()]);
        Box::pin(async { Ok(JoinToken { token, expires_at: system_time(), root_pin, hubs }) })
    }

    fn export_preview<'a>(&'a self, cluster: &'a str) -> BoxFuture<'a, Result<Value, BackendError>> {
        Box::pin(async move { Ok(Value::from(cluster)) })
    }

    fn export<'a>(
        &'a self,
        by: (&'a str, &'a str),
        cluster: &'a str,
        request: Value,
    ) -> BoxFuture<'a, Result<BoxStream<'static, Bytes>, BackendError>> {
        let answer = Bytes::from(format!("{cluster} for {} with {request}", by.0));
        let frames: BoxStream<'static, Bytes> = Box::pin(futures::stream::iter([answer]));
        Box::pin(async move { Ok(frames) })
    }

    fn root_pin(&self) -> RootPin {
        format!("sha256:{}", "0".repeat(64)).parse().unwrap()
    }

    fn api_addresses(&self) -> Vec<String> {
        vec!["hub:7443".to_owned()]
    }

    fn diagnostics(&self) -> BoxFuture<'_, Result<Value, BackendError>> {
        Box::pin(async { Ok(json!({"settings": "", "metrics": ""})) })
    }

    fn sessions(&self) -> usize {
        3
    }

    fn ask_agent<'a>(&'a self, _: &'a str, _: ScopedRequest) -> BoxFuture<'a, Result<AgentResponseStream, AskError>> {
        Box::pin(async { Err(AskError::new(AskFailure::Unreachable, "the agent is not connected")) })
    }

    fn backup(&self) -> BoxFuture<'_, Result<BackupStream, BackendError>> {
        let pieces = futures::stream::iter([Ok(Bytes::from_static(b"first ")), Ok(Bytes::from_static(b"second"))]);
        Box::pin(async move {
            Ok(BackupStream {
                name: "20260102-030405.windlass-backup".to_owned(),
                warning: None,
                chunks: Box::pin(pieces),
            })
        })
    }
}

pub(super) fn application(name: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
        "spec": {
            "project": "default", "source": {"repoURL": "https://git.example/r", "path": "a"},
            "destination": {"name": "c", "namespace": "n"},
        },
    })
}

pub(super) fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "1"}})
}

pub(super) const CREATED: u16 = StatusCode::CREATED.as_u16();
