//! The [`ClusterPort`] for a real Kubernetes cluster, built on the kube crate.
//!
//! Objects are read and written as JSON, so manifests never pass through `k8s-openapi` types. Requests have a
//! concurrency limit and a timeout. Watches have their own timeout, because a connection can fail without any error.

mod connection;
pub(super) mod credential;
mod discovery;
mod exec;
mod list;
mod logs;
mod secret;
mod slow_write;
mod unlabelled;
mod watch;

use std::{collections::BTreeSet, future::Future, sync::Arc, time::Duration};

pub use connection::{ConnectError, connect};
use futures::future::BoxFuture;
use kube::{
    Client,
    api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, Preconditions, PropagationPolicy},
    client::Body,
    core::{Request, params::ValidationDirective},
};
pub use secret::SecretStore;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, value::RawValue};
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};
use windlass_engine::{Metadata as _, Packed, Propagation, packed::CanonicalJson};
use windlass_formats::{json, percent};
use windlass_model::{manifest::TRACKING_ANNOTATION, status::KUBERNETES_VERSION_FACT};

use self::{discovery::DiscoveryCache, list::PageEnd};
use super::{
    Change, ClusterError, ClusterPort, DeleteOptions, Deletion, Dependent, Discovery, ExecRequest, ExecSession,
    Freshness, LogLines, LogRequest, ObjectFilter, ResourceType, Rights, Target, WatchGuard, Write, WriteOptions,
    is_inherited,
};
use crate::limits::Limits;

const JSON_PATCH: &str = "application/json-patch+json";
/// The User-Agent header, which identifies the agent in the cluster's audit log.
const USER_AGENT: &str = concat!("windlass-agent/", env!("CARGO_PKG_VERSION"));
/// The page size for listing names. It is large because these lists contain only metadata.
const NAMES_PAGE: u32 = 2_000;

type BuiltRequest = Result<http::Request<Vec<u8>>, kube::core::request::Error>;

/// A client for a real Kubernetes cluster. Cheap to clone.
#[derive(Clone)]
pub struct KubernetesCluster {
    client: Client,
    /// The user to impersonate in requests for objects, if any.
    user: Option<Arc<str>>,
    shared: Arc<ClientState>,
}

/// The request limits and discovery cache that all clones of a [`KubernetesCluster`] share.
struct ClientState {
    requests: Semaphore,
    discovery: DiscoveryCache,
    request_deadline: Duration,
    list_page: u32,
    watch_deadline: Duration,
}

impl std::fmt::Debug for KubernetesCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KubernetesCluster").finish_non_exhaustive()
    }
}

impl KubernetesCluster {
    /// Wraps a kube client, applying the request limits in `limits`.
    #[must_use]
    pub fn new(client: Client, limits: &Limits) -> Self {
        let shared = ClientState {
            requests: Semaphore::new(Limits::count(limits.api_requests)),
            discovery: DiscoveryCache::default(),
            request_deadline: Limits::seconds(limits.api_request_seconds),
            list_page: u32::try_from(limits.list_page).unwrap_or(u32::MAX),
            watch_deadline: Limits::seconds(limits.watch_seconds),
        };
        Self { client, user: None, shared: Arc::new(shared) }
    }

    /// Returns a client for the same cluster with a separate concurrency limit, so its requests do not queue behind
    /// this client's.
    #[must_use]
    pub fn with_own_limits(&self, limits: &Limits) -> Self {
        Self::new(self.client.clone(), limits)
    }

    /// Runs one request within the concurrency limit and the request timeout.
    async fn bounded<T, E>(&self, request: impl Future<Output = Result<T, E>>) -> Result<T, ClusterError>
    where
        ClusterError: From<E>,
    {
        let _permit = self.shared.requests.acquire().await;
        self.timed(request).await
    }

    /// Runs one request within the request timeout.
    async fn timed<T, E>(&self, request: impl Future<Output = Result<T, E>>) -> Result<T, ClusterError>
    where
        ClusterError: From<E>,
    {
        let deadline = self.shared.request_deadline;
        match timeout(deadline, request).await {
            Ok(answer) => answer.map_err(ClusterError::from),
            Err(_) => Err(ClusterError::Timeout(deadline.as_secs())),
        }
    }

    /// Sends a request and parses its JSON response.
    async fn send<T: DeserializeOwned>(&self, request: BuiltRequest) -> Result<T, ClusterError> {
        self.bounded(async { parse_body(self.open(request).await?).await }).await
    }

    /// Sends a request and returns the body of a successful response. The caller applies [`Self::bounded`].
    async fn open(&self, request: BuiltRequest) -> Result<Body, ClusterError> {
        Ok(self.exchange(request).await?.1)
    }

    /// Like [`Self::open`], but also returns the status and the headers.
    async fn exchange(&self, request: BuiltRequest) -> Result<(http::response::Parts, Body), ClusterError> {
        let mut request = request.map_err(|error| ClusterError::Unreadable(error.to_string()))?;
        request.headers_mut().insert(http::header::USER_AGENT, http::HeaderValue::from_static(USER_AGENT));
        self.impersonate(&mut request)?;
        let (head, body) = self.client.send(request.map(Body::from)).await?.into_parts();
        if head.status.is_client_error() || head.status.is_server_error() {
            return Err(refusal(&head, &body.collect_bytes().await?));
        }
        Ok((head, body))
    }

    /// Adds the impersonation header to a request if this client impersonates a user.
    fn impersonate(&self, request: &mut http::Request<Vec<u8>>) -> Result<(), ClusterError> {
        if let Some(user) = &self.user {
            let user =
                http::HeaderValue::from_str(user).map_err(|error| ClusterError::Unreadable(error.to_string()))?;
            request.headers_mut().insert("impersonate-user", user);
        }
        Ok(())
    }

    async fn get_object(&self, target: &Target) -> Result<Option<Packed>, ClusterError> {
        Ok(self.get_untrimmed(target).await?.map(|json| pack_live(&target.resource, json)))
    }

    async fn get_untrimmed<T: DeserializeOwned>(&self, target: &Target) -> Result<Option<T>, ClusterError> {
        let path = collection(&target.resource, &target.namespace);
        // An object with an invalid name cannot exist.
        let Ok(name) = valid_name(target) else { return Ok(None) };
        match self.send(Request::new(path).get(name, &GetParams::default())).await {
            Ok(object) => Ok(Some(object)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Passes the metadata of each object to `take`, using paginated metadata-only requests.
    async fn list_metadata(
        &self,
        resource: &ResourceType,
        namespace: &str,
        mut take: impl FnMut(CanonicalJson) + Send,
    ) -> Result<(), ClusterError> {
        let mut params = ListParams::default().limit(NAMES_PAGE);
        loop {
            let request = Request::new(collection(resource, namespace)).list_metadata(&params);
            match self.read_page(request, &mut take).await? {
                PageEnd::Continue(token) => params = params.continue_token(&token),
                PageEnd::Last { .. } => return Ok(()),
            }
        }
    }

    async fn write_object(
        &self,
        target: &Target,
        write: Write<'_>,
        options: WriteOptions,
    ) -> Result<CanonicalJson, ClusterError> {
        let request = Request::new(collection(&target.resource, &target.namespace));
        let name = valid_name(target)?;
        let patch_params = PatchParams {
            dry_run: options.dry_run,
            force: matches!(write, Write::Apply(_) | Write::ApplyPacked(_)),
            field_manager: Some(options.field_manager().to_owned()),
            field_validation: match (options.strict, write) {
                (true, _) => Some(ValidationDirective::Strict),
                (false, Write::Apply(_) | Write::ApplyPacked(_)) => Some(ValidationDirective::Ignore),
                (false, _) => None,
            },
        };
        let post_params =
            PostParams { dry_run: options.dry_run, field_manager: Some(options.field_manager().to_owned()) };
        let request = match write {
            Write::Apply(manifest) => request.patch(name, &patch_params, &Patch::Apply(manifest)),
            Write::ApplyPacked(manifest) => RawValue::from_string(manifest.text().into_owned())
                .map_err(kube::core::request::Error::SerializeBody)
                .and_then(|manifest| request.patch(name, &patch_params, &Patch::Apply(manifest))),
            Write::Merge(patch) => request.patch(name, &patch_params, &Patch::Merge(patch)),
            Write::MergeStatus(patch) => request.patch_subresource("status", name, &patch_params, &Patch::Merge(patch)),
            Write::Strategic(patch) => request.patch(name, &patch_params, &Patch::Strategic(patch)),
            // kube accepts JSON patches only as types from another crate. The body is the same, so only change the
            // content type.
            Write::Operations(patch) => request.patch(name, &patch_params, &Patch::Merge(patch)).map(|mut request| {
                request.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(JSON_PATCH));
                request
            }),
            Write::Create(manifest) => request
                .create(&post_params, manifest.to_string().into_bytes())
                .map(|request| validated(request, options)),
            Write::Replace(manifest) => request
                .replace(name, &post_params, manifest.to_string().into_bytes())
                .map(|request| validated(request, options)),
        };
        let written: CanonicalJson = self.send_write(target, request).await?;
        Ok(written.into_live_object(&target.resource.api_version(), &target.resource.kind))
    }

    async fn delete_object(&self, target: &Target, options: &DeleteOptions) -> Result<Deletion, ClusterError> {
        let params = DeleteParams {
            propagation_policy: Some(match options.propagation {
                Propagation::Foreground => PropagationPolicy::Foreground,
                Propagation::Background => PropagationPolicy::Background,
                Propagation::Orphan => PropagationPolicy::Orphan,
            }),
            preconditions: options
                .uid
                .as_ref()
                .map(|uid| Preconditions { uid: Some(uid.clone()), resource_version: None }),
            grace_period_seconds: options.at_once.then_some(0),
            ..DeleteParams::default()
        };
        let path = collection(&target.resource, &target.namespace);
        let Ok(name) = valid_name(target) else { return Ok(Deletion::NotThere) };
        match self.send_write::<IgnoredAny>(target, Request::new(path).delete(name, &params)).await {
            Ok(_) => Ok(Deletion::Accepted),
            Err(error) if error.is_not_found() => Ok(Deletion::NotThere),
            // Both a failed uid precondition and a concurrent change return 409. Read the object to distinguish them.
            Err(error) if error.code() == 409 && options.uid.is_some() => match self.get_object(target).await? {
                Some(live) if options.uid.as_deref() == Some(live.uid()) => Err(error),
                _ => Ok(Deletion::NotThere),
            },
            Err(error) => Err(error),
        }
    }
}

impl ClusterPort for KubernetesCluster {
    fn names<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
    ) -> BoxFuture<'a, Result<BTreeSet<String>, ClusterError>> {
        Box::pin(async move {
            let mut names = BTreeSet::new();
            let take = |item: CanonicalJson| names.extend([Packed::from_json(&item).name().to_owned()]);
            self.list_metadata(resource, namespace, take).await?;
            Ok(names)
        })
    }

    fn dependents<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Dependent>, ClusterError>> {
        Box::pin(async move {
            let mut dependents = Vec::new();
            let take = |item: CanonicalJson| dependents.extend(Dependent::from_json(&resource.kind, item.as_str()));
            self.list_metadata(resource, namespace, take).await?;
            Ok(dependents)
        })
    }

    fn inherited<'a>(&'a self, resource: &'a ResourceType) -> BoxFuture<'a, Result<Vec<Packed>, ClusterError>> {
        Box::pin(async move {
            let mut objects = Vec::new();
            let take = |item: CanonicalJson| {
                if item.as_str().contains(TRACKING_ANNOTATION) {
                    // The items have the kind PartialObjectMetadata.
                    let mut object = Packed::from_json(&item).parse();
                    json::set(&mut object, &["apiVersion"], Value::from(resource.api_version()));
                    json::set(&mut object, &["kind"], Value::from(resource.kind.as_str()));
                    objects.extend(Some(Packed::of(&object).without_content()).filter(is_inherited));
                }
            };
            self.list_metadata(resource, "", take).await?;
            Ok(objects)
        })
    }

    fn free_request_slots(&self) -> Option<usize> {
        Some(self.shared.requests.available_permits())
    }

    fn acting_as(&self, user: &str) -> Arc<dyn ClusterPort> {
        Arc::new(Self { user: Some(user.into()), ..self.clone() })
    }

    fn discovery(&self, freshness: Freshness) -> BoxFuture<'_, Result<Arc<Discovery>, ClusterError>> {
        Box::pin(self.discover(freshness))
    }

    fn facts(&self) -> BoxFuture<'_, Result<Value, ClusterError>> {
        Box::pin(async {
            let version = self.bounded(self.client.apiserver_version()).await?;
            Ok(serde_json::json!({KUBERNETES_VERSION_FACT: version.git_version, "platform": version.platform}))
        })
    }

    fn can_write(&self) -> BoxFuture<'_, Result<bool, ClusterError>> {
        Box::pin(async {
            let attributes = serde_json::json!({"group": "*", "resource": "*", "verb": "patch"});
            let review = serde_json::json!({"spec": {"resourceAttributes": attributes}}).to_string();
            let request = Request::new("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews");
            let request =
                request.create(&PostParams::default(), review.into_bytes()).map_err(kube::Error::BuildRequest)?;
            let answer: Value = self.bounded(self.client.request(request)).await?;
            Ok(json::at(&answer, &["status", "allowed"]) == Some(&Value::Bool(true)))
        })
    }

    fn rights<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<Rights, ClusterError>> {
        #[derive(Deserialize)]
        struct RulesReview {
            status: Rights,
        }
        Box::pin(async move {
            // A review needs a namespace. One that cannot exist has no Roles, so only the cluster-wide rules remain.
            let namespace = if namespace.is_empty() { "all.namespaces" } else { namespace };
            let review = serde_json::json!({"spec": {"namespace": namespace}}).to_string();
            let request = Request::new("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews");
            let review: RulesReview = self.send(request.create(&PostParams::default(), review.into_bytes())).await?;
            Ok(review.status)
        })
    }

    fn probe(&self) -> BoxFuture<'_, Result<bool, ClusterError>> {
        Box::pin(self.is_discovery_outdated())
    }

    fn reported_apis(&self) -> tokio::sync::watch::Receiver<Option<Arc<Discovery>>> {
        self.shared.discovery.result.subscribe()
    }

    fn get<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>> {
        Box::pin(async { Ok(self.get_object(target).await?.as_ref().map(Packed::parse)) })
    }

    fn get_packed<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Packed>, ClusterError>> {
        Box::pin(self.get_object(target))
    }

    fn get_whole<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Option<Value>, ClusterError>> {
        Box::pin(self.get_untrimmed(target))
    }

    fn list<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
        selector: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>> {
        Box::pin(async move {
            let objects = self.list_objects(resource, namespace, selector, std::convert::identity).await?;
            Ok(objects.iter().map(Packed::parse).collect())
        })
    }

    fn list_packed<'a>(
        &'a self,
        resource: &'a ResourceType,
        namespace: &'a str,
        selector: &'a str,
        reduce: fn(Packed) -> Packed,
    ) -> BoxFuture<'a, Result<Vec<Packed>, ClusterError>> {
        Box::pin(self.list_objects(resource, namespace, selector, reduce))
    }

    fn write<'a>(
        &'a self,
        target: &'a Target,
        write: Write<'a>,
        options: WriteOptions,
    ) -> BoxFuture<'a, Result<Value, ClusterError>> {
        Box::pin(async move {
            let written = self.write_object(target, write, options).await?;
            serde_json::from_str(written.as_str()).map_err(|error| ClusterError::Unreadable(error.to_string()))
        })
    }

    fn write_packed<'a>(
        &'a self,
        target: &'a Target,
        write: Write<'a>,
        options: WriteOptions,
    ) -> BoxFuture<'a, Result<Packed, ClusterError>> {
        Box::pin(async move { Ok(Packed::from_json(&self.write_object(target, write, options).await?)) })
    }

    fn delete<'a>(
        &'a self,
        target: &'a Target,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<Deletion, ClusterError>> {
        Box::pin(self.delete_object(target, options))
    }

    fn logs<'a>(&'a self, request: &'a LogRequest) -> BoxFuture<'a, Result<LogLines, ClusterError>> {
        Box::pin(self.open_logs(request))
    }

    fn exec<'a>(&'a self, request: &'a ExecRequest) -> BoxFuture<'a, Result<ExecSession, ClusterError>> {
        Box::pin(self.open_exec(request))
    }

    fn events<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        uid: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, ClusterError>> {
        Box::pin(self.list_events(namespace, name, uid))
    }

    fn watch(&self, resource: &ResourceType, changes: mpsc::Sender<Change>) -> WatchGuard {
        let task = watch::Watch::new(self.clone(), resource.clone(), changes);
        WatchGuard::new(tokio::spawn(task.run()).abort_handle())
    }

    fn watch_unlabelled(
        &self,
        resource: &ResourceType,
        filter: ObjectFilter,
        changes: mpsc::Sender<Change>,
    ) -> WatchGuard {
        let task = unlabelled::UnlabelledWatch::new(self.clone(), resource.clone(), filter, changes);
        WatchGuard::new(tokio::spawn(task.run()).abort_handle())
    }
}

/// One page of a list response, with its items as untyped JSON.
#[derive(Debug, Deserialize)]
struct Page {
    metadata: PageMetadata,
    /// The listed objects. The API server sends null for an empty metadata-only list.
    items: Option<Vec<Value>>,
}

#[derive(Debug, Deserialize)]
struct PageMetadata {
    #[serde(default, rename = "resourceVersion")]
    resource_version: String,
    #[serde(default, rename = "continue")]
    next: Option<String>,
}

/// Returns the API path for the objects of a type in a namespace, or in all namespaces if `namespace` is empty.
fn collection(resource: &ResourceType, namespace: &str) -> String {
    let root = if resource.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", resource.group) };
    let version = &resource.version;
    let plural = &resource.plural;
    if resource.namespaced && !namespace.is_empty() {
        let namespace = percent::encode(namespace);
        format!("{root}/{version}/namespaces/{namespace}/{plural}")
    } else {
        format!("{root}/{version}/{plural}")
    }
}

/// Returns the object's name, which kube encodes for the request's path. Rejects the names that Kubernetes forbids in
/// paths; the API server validates the rest.
fn valid_name(target: &Target) -> Result<&str, ClusterError> {
    let (kind, name) = (&target.resource.kind, &target.name);
    if matches!(name.as_str(), "." | "..") || name.contains(['/', '%']) {
        return Err(ClusterError::Refused {
            code: 422,
            reason: "Invalid".to_owned(),
            message: format!(
                "{kind} {name:?} is invalid: metadata.name: Invalid value: {name:?}: may not be '.' or '..' or contain '/' or '%'"
            ),
        });
    }
    Ok(name)
}

async fn parse_body<T: DeserializeOwned>(body: Body) -> Result<T, ClusterError> {
    serde_json::from_slice(&body.collect_bytes().await?).map_err(|error| ClusterError::Unreadable(error.to_string()))
}

/// Packs an object from the API server; see [`CanonicalJson::into_live_object`].
fn pack_live(resource: &ResourceType, json: CanonicalJson) -> Packed {
    Packed::from_json(&json.into_live_object(&resource.api_version(), &resource.kind))
}

/// Adds the `fieldValidation` parameter to a create or replace request, because kube has no option for it.
fn validated(request: http::Request<Vec<u8>>, options: WriteOptions) -> http::Request<Vec<u8>> {
    let (mut head, body) = request.into_parts();
    let validation = if options.strict { "Strict" } else { "Ignore" };
    let separator = if head.uri.query().is_some() { '&' } else { '?' };
    if let Ok(uri) = format!("{}{separator}fieldValidation={validation}", head.uri).parse() {
        head.uri = uri;
    }
    http::Request::from_parts(head, body)
}

/// Converts an HTTP error response to a [`ClusterError`]. The body may be plain text instead of a Status object, for
/// example from a proxy or for an API path that does not exist yet.
fn refusal(head: &http::response::Parts, body: &[u8]) -> ClusterError {
    let code = head.status.as_u16();
    let status: Value = serde_json::from_slice(body).unwrap_or_default();
    let message = match json::text(&status, &["message"]) {
        "" if status.is_object() => json::text(&status, &["reason"]).to_owned(),
        "" => String::from_utf8_lossy(body).trim().chars().take(TEXT_MAX).collect(),
        message => message.to_owned(),
    };
    let message = if message.is_empty() { head.status.to_string() } else { message };
    let header = head.headers.get(http::header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let seconds = header.or_else(|| json::at(&status, &["details", "retryAfterSeconds"])?.as_u64()).unwrap_or(0);
    if seconds > 0 && (code == 429 || code >= 500) {
        return ClusterError::Busy { code, message, pause: Duration::from_secs(seconds), is_withheld: false };
    }
    ClusterError::Refused { code, reason: json::text(&status, &["reason"]).to_owned(), message }
}

impl From<kube::Error> for ClusterError {
    fn from(error: kube::Error) -> Self {
        translate(error)
    }
}

fn translate(error: kube::Error) -> ClusterError {
    match error {
        kube::Error::Api(status) => ClusterError::Refused {
            code: status.code,
            reason: status.reason.clone(),
            message: if status.message.is_empty() { status.reason } else { status.message },
        },
        kube::Error::SerdeError(error) => ClusterError::Unreadable(error.to_string()),
        kube::Error::Auth(error) => ClusterError::Unreachable(format!("authentication failed: {error}")),
        other => ClusterError::Unreachable(chain(&other)),
    }
}

/// The maximum number of characters kept from a plain-text error response.
const TEXT_MAX: usize = 1_000;

/// Returns an error's message followed by those of its causes. Wrappers that only name a library layer, such as
/// "ServiceError" and "client error (Connect)", are omitted.
fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut parts: Vec<String> = Vec::new();
    for cause in std::iter::successors(Some(error), |&outer| outer.source()).take(9) {
        let is_wrapper = windlass_transport::servers::is_client_wrapper(cause)
            || matches!(
                cause.downcast_ref::<kube::Error>(),
                Some(kube::Error::Service(_) | kube::Error::HyperError(_))
            );
        let part = cause.to_string();
        if !is_wrapper && !parts.iter().any(|known| known.contains(&part)) {
            parts.push(part);
        }
    }
    parts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_follow_scope_and_group() {
        let deployment = ResourceType {
            group: "apps".into(),
            version: "v1".into(),
            kind: "Deployment".into(),
            plural: "deployments".into(),
            namespaced: true,
            watchable: true,
        };
        assert_eq!(collection(&deployment, "shop"), "/apis/apps/v1/namespaces/shop/deployments");
        assert_eq!(collection(&deployment, ""), "/apis/apps/v1/deployments");
        let node = ResourceType { version: "v1".into(), plural: "nodes".into(), ..ResourceType::default() };
        assert_eq!(collection(&node, "ignored"), "/api/v1/nodes");
    }

    #[test]
    fn a_name_cannot_change_the_request_path() {
        let named = |name: &str| {
            let target = Target { resource: ResourceType::default(), namespace: String::new(), name: name.to_owned() };
            let request = Request::new("").get(valid_name(&target)?, &GetParams::default()).unwrap();
            Ok::<_, ClusterError>(request.uri().to_string())
        };
        assert_eq!(named("my settings").unwrap(), "/my%20settings");
        assert_eq!(named("system:node?dryRun").unwrap(), "/system:node%3FdryRun");
        for name in [".", "..", "web/status", "50%"] {
            assert_eq!(named(name).unwrap_err().code(), 422, "{name}");
        }
    }

    #[test]
    fn error_responses_keep_their_retry_delay() {
        let check = |code: u16, after: Option<&str>, body: &str, expected: ClusterError| {
            let mut response = http::Response::builder().status(code);
            if let Some(after) = after {
                response = response.header(http::header::RETRY_AFTER, after);
            }
            let (head, ()) = response.body(()).unwrap().into_parts();
            assert_eq!(refusal(&head, body.as_bytes()), expected);
        };
        let busy = |code, message: &str, seconds| ClusterError::Busy {
            is_withheld: false,
            code,
            message: message.into(),
            pause: Duration::from_secs(seconds),
        };
        check(429, Some("3"), "Too many requests, please try again later.\n", {
            busy(429, "Too many requests, please try again later.", 3)
        });
        let body = r#"{"kind": "Status", "message": "leader changed", "reason": "InternalError", "details": {"retryAfterSeconds": 1}}"#;
        check(500, None, body, busy(500, "leader changed", 1));
        let refused = |code, reason: &str, message: &str| ClusterError::Refused {
            code,
            reason: reason.into(),
            message: message.into(),
        };
        check(404, None, "404 page not found\n", refused(404, "", "404 page not found"));
        check(422, None, r#"{"message": "wrong", "reason": "Invalid"}"#, refused(422, "Invalid", "wrong"));
        check(502, None, "", refused(502, "", "502 Bad Gateway"));
    }

    #[test]
    fn a_connection_error_is_reported_without_its_wrapper() {
        let error = kube::Error::Service(Box::new(std::io::Error::other("connection refused")));
        assert_eq!(translate(error), ClusterError::Unreachable("connection refused".to_owned()));
    }
}
