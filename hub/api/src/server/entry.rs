//! The entry point of every request: authentication, concurrency limits, dispatch to a handler, and the access log.

use std::{fmt, sync::Arc, time::Instant};

use axum::{Router, body::Body, extract::State as Shared};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, request::Parts};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use windlass_decide::{
    access::{Identity, Rights},
    hubs::fitness::Problem,
    settings::sub_path::SubPath,
};
use windlass_formats::percent;
use windlass_hub_core::ObjectKey;
use windlass_raft::Majority;

use super::{
    body,
    concurrency::{ApiLoad, ConcurrencyLimit, Permit},
    context::ApiContext,
    download,
    error::ApiError,
    masking::{self, Unmasked},
    recorder::AuditRecorder,
    response,
    route::{PublicRoute, ResourceTarget, Review, Route, TargetPart},
    serve::Remote,
    slots::{ANONYMOUS_NETWORKS_MIN, RequestSlot},
    upgrade,
};
use crate::{
    administration::directory::{HUBS_HEADER, HubDirectory},
    argo,
    authentication::{Authenticator, refuse_anonymous_write},
    authorization::{self, ForArgo, PolicyCache},
    kubernetes::{
        definitions, discovery, encoded_events::EncodedEvents, key_groups, openapi, pins::PinnedSnapshots, query::Query,
    },
    subresources::{
        forecasts::{self, Confirmed, REHEARSALS_MAX},
        live::terminal,
        plan::UPLOADS_MAX,
    },
};

/// The HTTP API server of one hub.
pub struct ApiServer {
    pub(crate) context: ApiContext,
    pub(crate) authenticator: Authenticator,
    pub(crate) policies: Arc<PolicyCache>,
    pub(crate) recorder: Arc<AuditRecorder>,
    pub(super) in_flight: ConcurrencyLimit,
    /// The limit on requests that need no credentials, by client network.
    pub(super) anonymous: ConcurrencyLimit,
    pub(crate) watches: ConcurrencyLimit,
    pub(crate) terminals: ConcurrencyLimit,
    /// The state snapshots that are retained for the later pages of paginated lists.
    pub(crate) snapshots: Arc<PinnedSnapshots>,
    /// A cache of encoded watch events, shared by all watches.
    pub(crate) encoded_events: Arc<EncodedEvents>,
    pub(crate) connection_states: argo::connection_states::ConnectionStates,
    /// Lets one write at a time through for each project that grows within a quota.
    pub(crate) quota_checks: windlass_formats::fair::FairPool,
    pub(crate) rehearsals: windlass_formats::fair::FairPool,
    pub(crate) plan_uploads: windlass_formats::fair::FairPool,
    pub(crate) key_groups: key_groups::GroupEvidence,
    pub(crate) webhooks: ConcurrencyLimit,
    pub(crate) downloads: ConcurrencyLimit,
    pub(crate) directory: Mutex<HubDirectory>,
}

impl fmt::Debug for ApiServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiServer").field("limits", &self.context.limits).finish_non_exhaustive()
    }
}

/// An authenticated request, without its body.
#[derive(Debug)]
pub(crate) struct ApiRequest {
    pub(crate) method: Method,
    pub(crate) headers: HeaderMap,
    pub(crate) query: Query,
    pub(crate) path: String,
    /// Whether the Argo CD gateway made this request on a client's behalf. See [`ForArgo`].
    pub(crate) is_for_argo: bool,
    pub(crate) identity: Identity,
    pub(crate) rights: Arc<Rights>,
    /// The caller's user name, copied from `identity`.
    pub(crate) account: String,
    /// The author that is recorded for commands proposed by this request, such as `user:admin`.
    pub(crate) subject: String,
    /// The client's IP address, which is recorded with the commands that this request proposes.
    pub(crate) source: String,
    /// Cancelled when the server shuts down, which ends watches.
    pub(crate) stopping: CancellationToken,
    /// The slot that this request occupies in the concurrency limit for requests or for watches.
    pub(crate) permit: Option<Arc<Permit>>,
    pub(crate) remote: Option<Remote>,
    /// Set if the request is part of a forecast or an action.
    pub(crate) confirmed: Option<Confirmed>,
}

impl ApiServer {
    #[must_use]
    pub fn new(context: ApiContext) -> Self {
        let limits = &context.limits;
        Self {
            authenticator: Authenticator::new(&context),
            in_flight: ConcurrencyLimit::new(limits.in_flight, limits.in_flight_per_account),
            anonymous: ConcurrencyLimit::new(limits.in_flight, limits.in_flight.div_ceil(ANONYMOUS_NETWORKS_MIN)),
            watches: ConcurrencyLimit::new(limits.watches, limits.watches_per_account),
            terminals: ConcurrencyLimit::new(terminal::TERMINALS_PER_HUB, terminal::TERMINALS_PER_ACCOUNT),
            downloads: ConcurrencyLimit::new(download::DOWNLOADS_MAX, download::DOWNLOADS_PER_NETWORK),
            policies: Arc::default(),
            directory: Mutex::default(),
            recorder: AuditRecorder::new(context.replica.clone()),
            snapshots: Arc::default(),
            encoded_events: Arc::default(),
            connection_states: argo::connection_states::ConnectionStates::default(),
            quota_checks: windlass_formats::fair::FairPool::limited(usize::MAX, 1),
            rehearsals: windlass_formats::fair::FairPool::limited(REHEARSALS_MAX.0, REHEARSALS_MAX.1),
            plan_uploads: windlass_formats::fair::FairPool::limited(UPLOADS_MAX.0, UPLOADS_MAX.1),
            key_groups: key_groups::GroupEvidence::default(),
            // One client network cannot take the last slot.
            webhooks: ConcurrencyLimit::new(limits.webhooks.saturating_add(1), limits.webhooks),
            context,
        }
    }

    #[must_use]
    pub fn load(&self) -> ApiLoad {
        ApiLoad::new(&self.in_flight, &self.watches, self.context.limits.object_bytes)
    }

    /// Returns a router that handles every path through its fallback, so other routes can be added to it. Unknown paths
    /// get a Kubernetes `Status` error. Must be called inside a tokio runtime.
    pub fn router(self) -> Router {
        let server = Arc::new(self);
        tokio::spawn(key_groups::list_copies_at_start(Arc::downgrade(&server)));
        Router::new().fallback(entry).with_state(server)
    }

    pub(crate) fn sub_path(&self) -> SubPath {
        SubPath::of(&self.context.replica.state())
    }

    /// Handles a request. Returns the response and the caller's user name, which is empty if the caller was not
    /// authenticated.
    pub(crate) async fn handle(&self, parts: Parts, body: Body) -> (Result<Response<Body>, ApiError>, String) {
        let Some(route) = Route::of(parts.uri.path()) else {
            // Authenticate first, so that a 404 does not reveal to anonymous clients which paths exist.
            return match self.authenticate(&parts).await {
                Ok(identity) => (Err(ApiError::no_such_path()), identity.name),
                Err(error) => (Err(error), String::new()),
            };
        };
        if let Route::Public(route) = route {
            return (self.handle_public(route, parts, body).await, String::new());
        }
        let slot = parts.extensions.get::<RequestSlot>().cloned();
        let request = match self.authenticated_request(parts).await {
            Ok(request) => request,
            Err(error) => return (Err(error), String::new()),
        };
        let account = request.account.clone();
        let wants_hubs = request.headers.contains_key(HUBS_HEADER);
        let unmasked = Unmasked::of(&route, &request);
        let mut result = self.handle_authenticated(&route, request, slot, body).await;
        if let (Some(unmasked), Ok(response)) = (unmasked, &mut result) {
            response.extensions_mut().insert(unmasked);
        }
        if wants_hubs && let Ok(response) = &mut result {
            let hubs = Box::pin(self.hubs_header()).await;
            response.headers_mut().extend(hubs.map(|hubs| (HUBS_HEADER, hubs)));
        }
        (result, account)
    }

    async fn handle_public(&self, route: PublicRoute, parts: Parts, body: Body) -> Result<Response<Body>, ApiError> {
        match route {
            PublicRoute::Webhook => self.webhook(parts, body).await,
            PublicRoute::Badge => self.badge(&parts.uri).await,
            PublicRoute::Download => Box::pin(self.download_cli(&parts)).await,
            PublicRoute::SignIn(route) => {
                let _slot = self.anonymous_slot(&parts.extensions)?;
                Box::pin(self.sign_in(route, parts, body)).await
            }
            PublicRoute::Version => {
                let version = discovery::version(&self.context.replica.state());
                Ok(response::json(StatusCode::OK, &version))
            }
            PublicRoute::Ready => Ok(match self.not_ready_reason() {
                Some(reason) => response::plain(StatusCode::SERVICE_UNAVAILABLE, reason),
                None => response::plain(StatusCode::OK, "ok"),
            }),
            PublicRoute::Health => Ok(response::plain(StatusCode::OK, "ok")),
        }
    }

    /// Returns the reason why this hub is not ready to serve requests, or `None` if it is ready.
    fn not_ready_reason(&self) -> Option<&'static str> {
        let status = self.context.replica.raft().status();
        let status = status.borrow();
        let majority = self.context.replica.raft().majority();
        if status.leader.is_none() {
            return Some(if majority == Majority::Lost {
                Problem::MAJORITY_LOST
            } else {
                "this hub does not know of a Raft leader"
            });
        }
        let is_member = status.voters.contains_key(&status.node) || status.learners.contains_key(&status.node);
        if !is_member {
            let has_joined = status.applied.is_some();
            return Some(if has_joined {
                "this hub was removed from the hub cluster"
            } else {
                "this hub is still joining the hub cluster"
            });
        }
        match majority {
            Majority::Lost => Some(Problem::MAJORITY_LOST),
            Majority::Pending => {
                Some("this hub has just started, and has not been in contact with a majority of the voting hubs yet")
            }
            Majority::Confirmed if upgrade::is_ending_upgrade(&self.context.replica.state(), status.node) => {
                Some("this hub is raising the version of the hubs' replicated state")
            }
            Majority::Confirmed => self
                .context
                .sealer
                .key_id()
                .err()
                .map(|_| "this hub does not have the current operator key (the key that encrypts the hubs' data)"),
        }
    }

    /// Returns the caller's identity. An internal request carries it as an extension, which external clients cannot
    /// set.
    async fn authenticate(&self, parts: &Parts) -> Result<Identity, ApiError> {
        match parts.extensions.get::<Identity>() {
            Some(identity) => Ok(identity.clone()),
            None => self.identify(&parts.headers, &parts.method, parts.extensions.get()).await,
        }
    }

    pub(crate) async fn authenticated_request(&self, parts: Parts) -> Result<ApiRequest, ApiError> {
        let identity = self.authenticate(&parts).await?;
        let account = identity.name.clone();
        let remote = parts.extensions.get::<Remote>();
        Ok(ApiRequest {
            query: Query::of(&parts.uri)?,
            path: parts.uri.path().to_owned(),
            is_for_argo: parts.extensions.get::<ForArgo>().is_some(),
            subject: format!("user:{}", identity.label()),
            rights: self.policies.rights(&self.context.replica.state(), &identity),
            account,
            identity,
            source: remote.map(|remote| remote.address.to_string()).unwrap_or_default(),
            stopping: remote.map(|remote| remote.stopping.clone()).unwrap_or_default(),
            // The watches of a multiplexed request share one slot, which is passed as an extension.
            permit: parts.extensions.get().cloned(),
            remote: remote.cloned(),
            confirmed: parts.extensions.get().cloned(),
            method: parts.method,
            headers: parts.headers,
        })
    }

    async fn handle_authenticated(
        &self,
        route: &Route,
        mut request: ApiRequest,
        slot: Option<RequestSlot>,
        body: Body,
    ) -> Result<Response<Body>, ApiError> {
        if !matches!(route, Route::Review(Review::Access | Review::Rules | Review::Identity)) {
            refuse_anonymous_write(&request.identity, &request.method)?;
        }
        if let Route::Resource(target) = route
            && request.method == Method::GET
            && request.query.flag("watch")
        {
            request.permit = Some(self.acquire_watch_slot(&request)?);
            drop(self.authorize(route, &mut request, body).await?);
            return self.watch(request, target).await;
        }
        let RequestSlot(place) = self.request_slot(slot.as_ref(), &request.account)?;
        request.permit = Some(Arc::clone(&place));
        refuse_unsupported_dry_run(route, &request)?;
        let body = self.authorize(route, &mut request, body).await?;
        let Route::Resource(target) = route else { return self.handle_non_resource(route, request, body).await };
        let limit = self.context.limits.request_timeout;
        let limit = request.query.timeout()?.map_or(limit, |requested| requested.min(limit));
        match tokio::time::timeout(limit, self.handle_resource(&request, target, body)).await {
            Ok(answer) => answer,
            Err(_) => {
                let words = "Timeout: request did not complete within requested timeout - context deadline exceeded";
                let error = ApiError::timeout(words);
                Err(if request.method == Method::GET { error } else { error.without_retry() })
            }
        }
    }

    async fn handle_non_resource(
        &self,
        route: &Route,
        request: ApiRequest,
        body: Body,
    ) -> Result<Response<Body>, ApiError> {
        match route {
            Route::Review(review) => {
                let bytes = self.read_body(body).await?;
                self.review(*review, &request, &bytes)
            }
            Route::Credential(route) => Box::pin(self.credentials(&request, route, body))
                .await
                .inspect_err(|error| self.audit_failure(&request, error)),
            Route::HubBackup => self.hub_backup(&request).await,
            Route::HubStatus => self.hub_status(&request).await,
            Route::HubToken => self.hub_token(&request, body).await,
            Route::RepositoryCheck => self.repository_check(&request, body).await,
            Route::Plan => self.plan(&request, body).await,
            Route::Forecast => forecasts::forecast(self, &request, body).await,
            Route::Action => forecasts::act(self, &request, body).await,
            Route::RecoveryReview => Box::pin(self.review_holds(&request, body)).await,
            Route::RecoveryResume => Box::pin(self.resume_holds(&request, body)).await,
            Route::Images => Box::pin(self.images(&request)).await,
            Route::RolloutDecisions => self.rollout_decisions(&request).await,
            Route::AuditRecords => self.audit_records(&request).await,
            Route::NotificationDeliveries => self.notification_deliveries(&request).await,
            Route::HubTrust(step) => self.hub_trust(&request, *step, body).await,
            Route::HubDiagnostics => self.hub_diagnostics(&request).await,
            Route::HubKeys => self.hub_keys(&request).await,
            Route::RotateHubKey => self.rotate_hub_key(&request, body).await,
            Route::HubAction { node, action } => self.hub_action(&request, node, *action).await,
            Route::JoinToken { cluster } => self.join_token(&request, cluster, body).await,
            Route::Export { cluster } => self.export(&request, cluster, body).await,
            Route::Fleet(route) => self.fleet(&request, route, body).await,
            Route::Freezes(id) => Box::pin(self.freezes(&request, id.as_deref(), body)).await,
            Route::SiteKit { cluster } => self.site_kit(&request, cluster, body).await,
            Route::SiteReport { cluster } => self.import_report(&request, cluster, body).await,
            Route::Manifests { namespace, name } => self.manifests(&request, namespace, name, body).await,
            Route::Live { namespace, name, part } => self.handle_live(&request, namespace, name, *part, body).await,
            Route::Generate { namespace } => self.generate(&request, namespace, body).await,
            Route::Confirmation { namespace, name } => self.confirmation(&request, namespace, name).await,
            Route::RolloutDiff { namespace, name } => self.rollout_diff(&request, namespace, name).await,
            Route::Explanation { namespace, name } => self.explanation(&request, namespace, name).await,
            Route::CancelDeletion { namespace, name } => self.cancel_deletion(&request, namespace, name).await,
            Route::Undelete { namespace, name } => self.undelete(&request, namespace, name, body).await,
            _ if request.method != Method::GET => Err(ApiError::method_not_allowed()),
            Route::CoreVersions => Ok(discovery::core_versions(&request.headers)),
            Route::Groups => Ok(discovery::groups(&request.headers)),
            Route::Group(group) => discovery::group(group),
            Route::GroupVersion { group, version } => discovery::group_version(group, version),
            Route::Definitions(name) => definitions::read(name.as_deref(), &request.query),
            Route::OpenApiV2 => openapi::v2(&request.headers),
            Route::OpenApiV3 => Ok(openapi::v3()),
            Route::OpenApiV3Of { group, version } => {
                openapi::v3_of(group, version, request.query.get("hash"), &request.headers)
            }
            Route::Resource(_) | Route::Public(_) | Route::Terminal { .. } => Err(ApiError::no_such_path()),
        }
    }

    async fn handle_resource(
        &self,
        request: &ApiRequest,
        target: &ResourceTarget,
        body: Body,
    ) -> Result<Response<Body>, ApiError> {
        let namespace = target.namespace.as_deref().unwrap_or_default();
        let key = target.name.as_deref().map(|name| ObjectKey::new(target.kind, namespace, name));
        match (&request.method, key) {
            (&Method::GET, None) => self.list(request, target).await,
            (&Method::GET, Some(key)) => self.get(request, &key).await,
            (&Method::POST, None) if !target.spans_namespaces() => {
                let bytes = self.read_body(body).await?;
                self.create(request, target.kind, namespace, &bytes).await
            }
            (&Method::PUT, Some(key)) => {
                let bytes = self.read_body(body).await?;
                self.replace(request, &key, target.part, &bytes).await
            }
            (&Method::PATCH, Some(key)) => {
                let bytes = self.read_body(body).await?;
                self.patch(request, &key, target.part, &bytes).await
            }
            (&Method::DELETE, Some(key)) if target.part == TargetPart::Whole => {
                let bytes = self.read_body(body).await?;
                self.delete(request, &key, &bytes).await
            }
            (&Method::DELETE, None) if !target.spans_namespaces() => {
                let bytes = self.read_body(body).await?;
                self.delete_collection(request, target, &bytes).await
            }
            _ => Err(ApiError::method_not_allowed()),
        }
    }

    pub(crate) async fn read_body(&self, body: Body) -> Result<Bytes, ApiError> {
        let limits = &self.context.limits;
        let read = body::read(body, limits.body_bytes, limits.body_timeout).await;
        let is_too_large = |error: &ApiError| error.code == StatusCode::PAYLOAD_TOO_LARGE;
        read.map_err(|error| if is_too_large(&error) { error.with_limit_name("limits.object_bytes") } else { error })
    }
}

async fn entry(Shared(api): Shared<Arc<ApiServer>>, mut request: Request<Body>) -> Response<Body> {
    if let Some(uri) = without_sub_path(&api.sub_path(), request.uri()) {
        *request.uri_mut() = uri;
    }
    match argo::grpc::GrpcProtocol::of(&request) {
        Some(protocol) => Box::pin(argo::grpc::handle(api, protocol, request)).await,
        None => respond(api, request).await,
    }
}

/// Returns the URI at the root that a URI below the sub-path stands for. Handlers see only such URIs.
fn without_sub_path(sub_path: &SubPath, uri: &Uri) -> Option<Uri> {
    let path = sub_path.strip(uri.path())?;
    let target = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// Handles an HTTP request, or a gRPC call that has been translated to one.
pub(crate) async fn respond(api: Arc<ApiServer>, request: Request<Body>) -> Response<Body> {
    let started = Instant::now();
    let (parts, body) = request.into_parts();
    if let Err(error) = api.context.require_migrated(parts.uri.path()) {
        return error.response();
    }
    if let Some(file) = crate::web::file(&parts, &api) {
        return file;
    }
    let (method, path) = (parts.method.clone(), parts.uri.path().to_owned());
    let (credentials, remote) = (argo::credentials(&parts), parts.extensions.get().cloned());
    let (result, account) = match argo::path(&path) {
        _ if crate::authentication::is_dex_path(&path) => {
            (Box::pin(api.forward_to_dex(parts, body)).await, String::new())
        }
        Some(segments) => {
            let (response, account) = api.argo(segments, parts, body).await;
            (Ok(response), account)
        }
        None if path == crate::kubernetes::multiplex::PATH => api.handle_multiplexed_watch(parts).await,
        None if path == terminal::PATH => {
            let credentials = argo::with_cookie_token(&parts.headers);
            Box::pin(Arc::clone(&api).handle_terminal(parts, credentials)).await
        }
        None => api.handle(parts, body).await,
    };
    // The log masks a repository's URL in the path only if it is decoded.
    let path = percent::decode(&path);
    let response = result.unwrap_or_else(|error| {
        if error.code.is_server_error() {
            tracing::warn!(%method, path, code = error.code.as_u16(), error = error.message, "request failed");
        }
        error.response()
    });
    let response = masking::masked(response).await;
    let elapsed_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    tracing::debug!(%method, path, code = response.status().as_u16(), account, elapsed_ms, "request");
    if account.is_empty() { response } else { authorization::end_when_unauthorized(api, credentials, remote, response) }
}

/// Rejects `dryRun` on routes that do not implement it and would make the change anyway.
fn refuse_unsupported_dry_run(route: &Route, request: &ApiRequest) -> Result<(), ApiError> {
    let is_safe = matches!(
        route,
        Route::Resource(_)
            | Route::Credential(_)
            | Route::Review(_)
            | Route::Generate { .. }
            | Route::Manifests { .. }
            | Route::RepositoryCheck
            | Route::Plan
    );
    if is_safe || request.method == Method::GET || request.query.get("dryRun").is_none() {
        return Ok(());
    }
    Err(ApiError::bad_request(format!("dryRun is not supported for {}: nothing was changed", request.path)))
}

/// Fails with HTTP 405 unless the request uses `method`.
pub(crate) fn require_method(request: &ApiRequest, method: &Method) -> Result<(), ApiError> {
    if request.method == *method { Ok(()) } else { Err(ApiError::method_not_allowed()) }
}
