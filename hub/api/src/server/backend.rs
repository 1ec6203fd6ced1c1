//! The [`Backend`] trait, through which the API reaches blobs, Git repositories, agents, keys and backups.

use std::{fmt, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_decide::{
    access::PlanAccess,
    change_plan::{BoundForecast, ChangePlan, Draft, PlanRequest},
    hubs::recovery::ObjectChange,
    settings::quotas::StoredContent,
};
use windlass_engine::sync::ManagedObject;
use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::replica::CommandError;
pub use windlass_hub_state::repositories::RepositoryFields;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::ApplicationSource,
};
use windlass_protocol::ask::{AskError, AskRequest, AskScope};
use windlass_source::Authorship;
use windlass_transport::identity::RootPin;

/// The services that the API needs from the rest of the hub. Data in the replicated state is read directly, not through
/// this trait.
pub trait Backend: Send + Sync {
    /// Returns the manifests and Secrets that quotas count.
    fn stored_content(&self) -> &dyn StoredContent;

    /// Returns an Application's detailed status report as the JSON of a [`windlass_protocol::message::Detail`], or
    /// `None` if this hub cannot get it. It may read a file or wait for another hub, so call it on a blocking thread.
    fn detail(&self, digest: &Digest) -> Option<String>;

    /// Returns a signal that changes when reports have arrived that [`Self::detail`] could not return.
    fn late_details(&self) -> tokio::sync::watch::Receiver<()>;

    /// Stores detailed status reports on a majority of the hubs. They are protected from garbage collection until the
    /// result is dropped.
    fn store_details(&self, details: Vec<(Digest, Vec<u8>)>) -> BoxFuture<'_, Result<Box<dyn Send>, BackendError>>;

    /// Returns the facts to store for the Cluster with this UID, from those that its agent has reported and its APIs.
    fn complete_facts<'a>(
        &'a self,
        cluster: &'a str,
        reported: (Value, Option<windlass_model::cluster_apis::ApiReport>),
    ) -> BoxFuture<'a, Result<Value, BackendError>>;

    /// Returns the desired and live state of the objects that an Application manages in the hub's own API
    /// (app-of-apps).
    fn hub_objects<'a>(
        &'a self,
        application: &'a NamespacedName,
    ) -> BoxFuture<'a, Result<Vec<(ObjectKey, ManagedObject)>, BackendError>>;

    /// Returns an Application's rendered target manifests. Secret values are not masked: the API masks them.
    fn manifests<'a>(&'a self, application: &'a NamespacedName) -> BoxFuture<'a, Result<Vec<Value>, BackendError>>;

    /// Returns the manifests of a stored bundle. Secret values are not masked: the API masks them.
    fn bundle<'a>(&'a self, digest: &'a Digest) -> BoxFuture<'a, Result<Vec<Value>, BackendError>>;

    /// Returns the container images that a query asks for, or `None` if they cannot be read.
    fn images(
        &self,
        query: windlass_decide::rollouts::images::ImageQuery,
    ) -> BoxFuture<'_, Option<Arc<[windlass_decide::rollouts::images::Image]>>>;

    /// Renders an Application's manifests at `revision`, or at its own target revision if `revision` is empty. Nothing
    /// is stored, and Secret values are not masked.
    fn preview<'a>(
        &'a self,
        name: &'a NamespacedName,
        application: Value,
        revision: &'a str,
    ) -> BoxFuture<'a, Result<ManifestsWithWarnings, BackendError>>;

    /// Renders an Application's first source from a gzipped tar file with this SHA-256 checksum. Secret values are not
    /// masked.
    fn preview_files<'a>(
        &'a self,
        name: &'a NamespacedName,
        application: Value,
        archive: Vec<u8>,
        checksum: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, BackendError>>;

    /// Returns the commit or chart version of each source of an Application at `revision`, or at its own target
    /// revision if `revision` is empty. [`BackendError::Invalid`] means that the Application cannot be synced to it.
    fn resolve<'a>(
        &'a self,
        name: &'a NamespacedName,
        application: &'a Value,
        revision: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, BackendError>>;

    /// Returns the author, date and message of a commit, read with the repository access of `project`. Returns `None`
    /// if the revision is not a Git commit.
    fn authorship<'a>(
        &'a self,
        project: &'a str,
        source: &'a ApplicationSource,
        revision: &'a str,
    ) -> BoxFuture<'a, Result<Option<Authorship>, BackendError>>;

    /// Lists the repository of `source` with the credentials of `project`, and returns the response of Argo CD's API. The
    /// caller must have checked that the project permits the repository.
    fn browse<'a>(
        &'a self,
        project: &'a str,
        source: ApplicationSource,
        listing: RepositoryListing,
    ) -> BoxFuture<'a, Result<Value, BackendError>>;

    /// Returns the resolved target revision and the Helm values of the Application's source with this index.
    fn helm_values<'a>(
        &'a self,
        name: &'a NamespacedName,
        application: &'a Value,
        index: usize,
    ) -> BoxFuture<'a, Result<(String, Vec<HelmValue>), BackendError>>;

    /// Returns the Applications that an ApplicationSet would generate, without storing anything.
    fn generate<'a>(
        &'a self,
        namespace: &'a str,
        set: Value,
    ) -> BoxFuture<'a, Result<ApplicationSetPreview, BackendError>>;

    /// Returns the manifests that the agent of a held Application runs, or `None` if the hub cannot reproduce them.
    fn running_manifests<'a>(&'a self, name: &'a NamespacedName) -> BoxFuture<'a, Option<RunningManifests>>;

    /// Returns the changes that a stored ApplicationSet would make to its Applications, without storing anything.
    fn set_changes<'a>(&'a self, set: &'a ObjectKey) -> BoxFuture<'a, Result<Vec<ObjectChange>, BackendError>>;

    /// Returns the effect that merging a change would have on `live`, without storing anything.
    fn plan(
        &self,
        live: Arc<State>,
        request: PlanRequest,
        access: PlanAccess,
        tenant: String,
    ) -> BoxFuture<'_, Result<ChangePlan, BackendError>>;

    /// Returns the effect of the requests that have turned the live state into the draft, without storing anything.
    fn forecast(
        &self,
        states: (Arc<State>, Draft),
        access: PlanAccess,
        tenant: String,
    ) -> BoxFuture<'_, Result<BoundForecast, BackendError>>;

    /// Tests the connection to a repository. Returns the problem, or `None` if the connection works.
    fn check_repository<'a>(
        &'a self,
        url: &'a str,
        given: RepositoryFields,
    ) -> BoxFuture<'a, Result<Option<String>, BackendError>>;

    /// Verifies and handles one webhook from a Git provider, and returns the message for the response. The request has
    /// not been authenticated or validated yet.
    fn deliver_webhook(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, Result<String, BackendError>>;

    /// Creates a join token with which an agent can register for a Cluster until the token expires. `by` is the
    /// requesting user and their address.
    fn join_token<'a>(
        &'a self,
        by: (&'a str, &'a str),
        cluster: &'a str,
        expires_in: Duration,
    ) -> BoxFuture<'a, Result<JoinToken, BackendError>>;

    /// Describes the next export of the air-gapped Cluster with this name.
    fn export_preview<'a>(&'a self, cluster: &'a str) -> BoxFuture<'a, Result<Value, BackendError>>;

    /// Starts an export of the air-gapped Cluster with this name. `by` is the requesting user and their address. An
    /// error after the start is reported within the stream.
    fn export<'a>(
        &'a self,
        by: (&'a str, &'a str),
        cluster: &'a str,
        request: Value,
    ) -> BoxFuture<'a, Result<BoxStream<'static, Bytes>, BackendError>>;

    /// Returns the fingerprint of the root certificate, which joining agents and hubs use to verify this hub.
    fn root_pin(&self) -> RootPin;

    /// Returns the `host:port` addresses at which users reach this hub.
    fn api_addresses(&self) -> Vec<String>;

    /// Returns the number of agents that are connected to this hub.
    fn sessions(&self) -> usize;

    /// Returns this hub's `settings` and `metrics` as the fields of an object. Neither contains a credential.
    fn diagnostics(&self) -> BoxFuture<'_, Result<Value, BackendError>>;

    /// Sends a request to the agent of the Cluster with the UID `cluster`, through the hub that the agent is connected
    /// to. Returns once the agent has accepted the request (see [`windlass_protocol::ask`]). The caller must have
    /// authorized the request.
    fn ask_agent<'a>(
        &'a self,
        cluster: &'a str,
        request: ScopedRequest,
    ) -> BoxFuture<'a, Result<AgentResponseStream, AskError>>;

    /// Starts a backup of the hub cluster's current state.
    fn backup(&self) -> BoxFuture<'_, Result<BackupStream, BackendError>>;
}

/// An error from a [`Backend`]. Its message is sent to the client unless the variant states otherwise.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackendError {
    /// Reported as HTTP 404.
    #[error("{0}")]
    NotFound(String),
    /// Reported as HTTP 422.
    #[error("{0}")]
    Invalid(String),
    /// Reported as HTTP 401. The message is logged but not sent to the client.
    #[error("{0}")]
    Unauthorized(String),
    /// Reported as HTTP 503, so the client may retry.
    #[error("{0}")]
    Unavailable(String),
    /// A Raft command was rejected or could not be committed.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// Reported as HTTP 500. The message is logged but not sent to the client.
    #[error("{0}")]
    Internal(String),
}

/// The part of a repository that [`Backend::browse`] lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepositoryListing {
    /// The branches and tags of a Git repository.
    References,
    /// The directories that an Application can deploy.
    Directories,
    /// The versions of the source's chart, or of all charts if it names none.
    Charts,
    /// The tags of an OCI artifact.
    Tags,
    /// The tool that renders the source, and the values of its chart.
    Details,
}

/// One value that a chart gets.
#[derive(Clone, Debug)]
pub struct HelmValue {
    pub name: String,
    /// The input that has set the value, as `{"kind", "name"}`.
    pub origin: Value,
    /// The value, or `None` if it is encrypted. The API removes it for a caller who may not see it.
    pub value: Option<Value>,
}

/// Rendered manifests, and the warnings of their sources.
pub(crate) type ManifestsWithWarnings = (Vec<Value>, Vec<String>);

/// A preview of the Applications that an ApplicationSet would generate.
#[derive(Clone, Debug, Default)]
pub struct ApplicationSetPreview {
    /// The generated Applications as a JSON `ApplicationList`. The bytes count toward the memory limit for previews
    /// until they are dropped.
    pub list: Bytes,
    /// Warnings about Applications that would be rejected, and about likely mistakes in the ApplicationSet.
    pub warnings: Vec<String>,
}

/// The manifests that the agent of a held Application runs. Secret values are not masked: the API masks them.
pub struct RunningManifests {
    pub manifests: Vec<Value>,
    /// Set if the manifests were rendered again. It keeps them on a majority of the hubs until it is dropped.
    pub lease: Option<Box<dyn Send + Sync>>,
}

impl fmt::Debug for RunningManifests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunningManifests").finish_non_exhaustive()
    }
}

/// A new join token, with the other information that an agent needs to connect.
#[derive(Clone)]
pub struct JoinToken {
    /// The secret token, which is shown to the user only once.
    pub token: String,
    pub expires_at: Millis,
    /// The fingerprint of the root certificate, as `sha256:...`.
    pub root_pin: String,
    /// The addresses of the hubs, as `host:port`.
    pub hubs: Vec<String>,
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

/// A backup that is being streamed. If the last item is an error, the backup is incomplete.
pub struct BackupStream {
    /// The suggested file name, which contains the time of the backup.
    pub name: String,
    /// A message about the manifests that the backup lacks.
    pub warning: Option<String>,
    pub chunks: BoxStream<'static, io::Result<Bytes>>,
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupStream").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A request to an agent, with the restrictions of the Application's project.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScopedRequest {
    pub request: AskRequest,
    pub scope: AskScope,
}

/// An agent's response as a stream of chunks, which ends after an error. Dropping the stream cancels the request.
pub type AgentResponseStream = BoxStream<'static, Result<Bytes, AskError>>;
