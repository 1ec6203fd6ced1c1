//! What the API asks of the rest of this hub: blobs, Git, agents, keys and backups lie behind one trait.

use std::{fmt, io, time::Duration};

use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_engine::sync::Managed;
use windlass_hub_core::ObjectKey;
use windlass_hub_state::replica::CommandError;
use windlass_protocol::{
    ask::{AskError, AskRequest, AskScope},
    ids::{Digest, NamespacedName},
    resource::ApplicationSource,
    time::Millis,
};
use windlass_source::Authorship;
use windlass_transport::identity::RootPin;

pub use windlass_hub_state::repositories::RepositoryFields;

/// The rest of this hub, as the API needs it. What the replicated state answers is not asked here.
pub trait Backend: Send + Sync {
    /// The detail of an assignment, as JSON of [`windlass_protocol::message::Detail`], or `None` where it is not here (yet). May
    /// read a file; called on a thread that may block.
    fn detail(&self, digest: &Digest) -> Option<String>;

    /// What an Application has in the hub's own API, desired beside live.
    fn hub_objects<'a>(
        &'a self,
        application: &'a NamespacedName,
    ) -> BoxFuture<'a, Result<Vec<(ObjectKey, Managed)>, BackendError>>;

    /// The target manifests of an Application, in clear; the API masks the data of Secrets.
    fn manifests<'a>(&'a self, application: &'a NamespacedName) -> BoxFuture<'a, Result<Vec<Value>, BackendError>>;

    /// What an Application would deploy, in clear, at a revision or at its own (""); nothing is stored.
    fn preview<'a>(
        &'a self,
        name: &'a NamespacedName,
        application: Value,
        revision: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Value>, BackendError>>;

    /// Of a revision of a source, read as a project may; `None` where that is no commit of Git.
    fn authorship<'a>(
        &'a self,
        project: &'a str,
        source: &'a ApplicationSource,
        revision: &'a str,
    ) -> BoxFuture<'a, Result<Option<Authorship>, BackendError>>;

    /// The Applications that a set would make; nothing is stored.
    fn generate<'a>(&'a self, namespace: &'a str, set: Value) -> BoxFuture<'a, Result<MadeBySet, BackendError>>;

    /// What is wrong with a repository, `None` when it answers.
    fn check_repository<'a>(
        &'a self,
        url: &'a str,
        given: RepositoryFields,
    ) -> BoxFuture<'a, Result<Option<String>, BackendError>>;

    /// Checks and acts on one delivery of a Git host; the text is the answer's body. Nobody has checked anything about it before.
    fn deliver_webhook(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, Result<String, BackendError>>;

    /// A token that admits the agent of a Cluster until it expires. `by` is who asked for it, and from where.
    fn join_token<'a>(
        &'a self,
        by: (&'a str, &'a str),
        cluster: &'a str,
        expires_in: Duration,
    ) -> BoxFuture<'a, Result<JoinToken, BackendError>>;

    /// What agents and hubs check before they trust.
    fn root_pin(&self) -> RootPin;

    /// Number of agents that are connected to this node.
    fn sessions(&self) -> usize;

    /// Asks the agent of the Cluster with this uid, through whichever hub holds its session; returns when it has accepted. See
    /// [`windlass_protocol::ask`]. Whether the account may ask was decided before.
    fn ask_agent<'a>(&'a self, cluster: &'a str, request: ScopedRequest) -> BoxFuture<'a, Result<Answer, AskError>>;

    /// A backup of the group as it is when this is called.
    fn backup(&self) -> BoxFuture<'_, Result<BackupStream, BackendError>>;
}

/// Why the rest of the hub has no answer. The texts go to the client.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackendError {
    /// Answered as 404.
    #[error("{0}")]
    NotFound(String),
    /// Answered as 422.
    #[error("{0}")]
    Invalid(String),
    /// Answered as 401; the text stays in the hub.
    #[error("{0}")]
    Unauthorized(String),
    /// Answered as 503: the client may try again.
    #[error("{0}")]
    Unavailable(String),
    /// A command was not applied.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// Answered as 500; the text goes into the log.
    #[error("{0}")]
    Internal(String),
}

/// What an ApplicationSet would make.
#[derive(Clone, Debug, Default)]
pub struct MadeBySet {
    /// An `ApplicationList` as JSON. It occupies memory of the previews until it is dropped.
    pub list: Bytes,
    /// Which Applications are refused, and what its author may have meant otherwise.
    pub warnings: Vec<String>,
}

/// A new join token, and what an agent needs beside it.
#[derive(Clone)]
pub struct JoinToken {
    /// The secret; shown once.
    pub token: String,
    pub expires_at: Millis,
    /// `sha256:...` of the root.
    pub root_pin: String,
    /// `host:port` of hubs.
    pub hubs: Vec<String>,
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

/// A backup on its way: an error as its last piece means that it has no end.
pub struct BackupStream {
    /// The name for the file: when it was made.
    pub name: String,
    pub pieces: BoxStream<'static, io::Result<Bytes>>,
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupStream").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A request with the limits of the Application's project.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScopedRequest {
    pub request: AskRequest,
    pub scope: AskScope,
    /// The hub cannot filter the result, so the request fails if the agent does not enforce the scope.
    pub must_be_enforced: bool,
}

/// The parts of an agent's answer, as they come; an error is the last. Dropping it cancels the question.
pub type Answer = BoxStream<'static, Result<Bytes, AskError>>;
