//! Questions to agents ([`windlass_protocol::ask`]): each on a stream that this hub opens in the session, or through the hub that
//! holds the session.
//!
//! An answer is pulled by its reader: who reads nothing costs a bounded number of parts, and dropping the answer cancels the
//! question. Nothing here touches the streams of the session itself. Who may ask is for the API to say.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt as _, unfold};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout, timeout_at},
};
use windlass_hub_api::{Answer, ScopedRequest};
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::replica::Replica;
use windlass_protocol::{
    ask::{
        ANSWER_SECONDS, ASKS_MAX, AskControl, AskError, AskFailure, AskReply, AskRequest, AskScope, FOLLOW_SECONDS,
        FOLLOWS_MAX, PART_BYTES, STALL_SECONDS,
    },
    codec, json,
    resource::{ClusterPhase, Kind},
};
use windlass_raft::{LinkError, peers::PeerStream};
use windlass_transport::{
    endpoint::Connection,
    stream::{FrameReceiver, FrameSender},
};

use super::Registry;

/// Beyond the agent's own deadline, for the way there and back.
const ANSWER_DEADLINE: Duration = Duration::from_secs(ANSWER_SECONDS + 2);
/// An agent that has begun to answer a question with an end says something within this time.
const PART_DEADLINE: Duration = Duration::from_secs(STALL_SECONDS);
/// A followed log has an end, whatever the agent thinks.
const FOLLOW_DEADLINE: Duration = Duration::from_secs(FOLLOW_SECONDS + 60);
/// A question between hubs: keys of one application at most.
const FORWARD_BYTES_MAX: usize = 1 << 20;
/// One frame of an answer between hubs.
const REPLY_BYTES_MAX: usize = PART_BYTES + 64 * 1024;
/// From this state version on, every hub of the group decodes [`Forward::V2`].
const SCOPED_FORWARD_VERSION: u32 = 7;

/// The way to ask the agent of one session. Clones share the bounds.
#[derive(Clone, Debug)]
pub(super) struct Asker {
    connection: Connection,
    /// The agent has the capability.
    knows: bool,
    /// The agent accepts [`AskRequest::Scope`].
    enforces_scope: bool,
    all: Arc<Semaphore>,
    follows: Arc<Semaphore>,
}

/// A question that another hub passes on.
#[derive(Debug, Serialize, Deserialize)]
enum Forward {
    V1 { cluster: String, request: Box<AskRequest> },
    V2 { cluster: String, request: Box<ScopedRequest> },
}

/// Asks agents wherever their sessions are. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Questions {
    replica: Replica,
    registry: Arc<Registry>,
}

/// An answer on its way; holds the places that it takes.
struct Reading {
    control: FrameSender,
    replies: FrameReceiver,
    follows: bool,
    until: Instant,
    /// A part was handed out: its place is free again when the next is wanted.
    owed: u32,
    _places: (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>),
}

impl Asker {
    pub(super) fn new(connection: Connection, knows: bool, enforces_scope: bool) -> Self {
        let (all, follows) = (Semaphore::new(ASKS_MAX), Semaphore::new(FOLLOWS_MAX));
        Self { connection, knows, enforces_scope, all: Arc::new(all), follows: Arc::new(follows) }
    }

    /// Sends a request with its scope. An agent that does not enforce scopes gets only requests whose result the hub can filter.
    async fn ask_scoped(self, cluster: &str, scoped: ScopedRequest) -> Result<Answer, AskError> {
        let ScopedRequest { request, scope, must_be_enforced } = scoped;
        if must_be_enforced && !self.enforces_scope {
            let project = &scope.permitted.project;
            let limit = if scope.user.is_some() { "service account" } else { "permitted kinds and namespaces" };
            let message = format!(
                "the agent of cluster {cluster} cannot limit this request to the {limit} of project {project}: upgrade the agent"
            );
            return Err(AskError::new(AskFailure::TooOld, message));
        }
        let scope = self.enforces_scope.then_some(scope);
        self.ask(cluster, request, scope).await
    }

    /// Asks; returns when the agent has accepted.
    async fn ask(self, cluster: &str, request: AskRequest, scope: Option<AskScope>) -> Result<Answer, AskError> {
        if !self.knows {
            let message = format!("the agent of cluster {cluster} is too old for this: upgrade it");
            return Err(AskError::new(AskFailure::TooOld, message));
        }
        let place = |places: Arc<Semaphore>, what: &str, most: usize| {
            places.try_acquire_owned().map_err(|_| {
                let message = format!("{most} {what} of cluster {cluster} are under way: try again when one has ended");
                AskError::new(AskFailure::Limit, message)
            })
        };
        let follows = request.follows();
        let one = place(self.all, "questions to the agent", ASKS_MAX)?;
        let two = if follows { Some(place(self.follows, "followed logs", FOLLOWS_MAX)?) } else { None };
        let opening = async {
            let (mut control, mut replies) = self.connection.open_bi().await?;
            // Behind receipts and desired state where the link is narrow.
            control.set_priority(-1);
            if let Some(scope) = scope {
                control.send(&AskRequest::Scope { of: request.of().clone(), scope }).await?;
            }
            control.send(&request).await?;
            let first = replies.recv::<AskReply>().await?;
            Ok::<_, windlass_transport::stream::StreamError>((control, replies, first))
        };
        let (control, replies, first) = match timeout(ANSWER_DEADLINE, opening).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => return Err(broken(cluster, &error.to_string())),
            Err(_) => {
                let message = format!("the agent of cluster {cluster} did not answer within {ANSWER_SECONDS} s");
                return Err(AskError::new(AskFailure::Timeout, message));
            }
        };
        match first {
            Some(AskReply::Accepted) => {}
            Some(AskReply::Failed { reason, message }) => return Err(AskError { reason, message }),
            _ => return Err(broken(cluster, "it ended without an answer")),
        }
        let until = Instant::now() + FOLLOW_DEADLINE;
        let reading = Reading { control, replies, follows, until, owed: 0, _places: (one, two) };
        let cluster = cluster.to_owned();
        Ok(unfold(Some(reading), move |reading| read(reading, cluster.clone())).boxed())
    }
}

/// The next part; after an error nothing follows.
async fn read(reading: Option<Reading>, cluster: String) -> Option<(Result<Bytes, AskError>, Option<Reading>)> {
    let mut reading = reading?;
    match reading.next().await {
        Ok(Some(AskReply::Part { content })) => {
            reading.owed += 1;
            Some((Ok(content.into()), Some(reading)))
        }
        Ok(Some(AskReply::End)) => None,
        Ok(Some(AskReply::Failed { reason, message })) => Some((Err(AskError { reason, message }), None)),
        Ok(Some(AskReply::Accepted)) => Some((Err(broken(&cluster, "it accepted twice")), None)),
        Ok(None) => Some((Err(broken(&cluster, "it ended in the middle")), None)),
        Err(message) => Some((Err(broken(&cluster, &message)), None)),
    }
}

impl Reading {
    async fn next(&mut self) -> Result<Option<AskReply>, String> {
        if self.owed > 0 {
            let parts = std::mem::take(&mut self.owed);
            // An agent that has sent everything does not listen any more: what it has sent is still there.
            let _ = self.control.send(&AskControl::More { parts }).await;
        }
        let until = if self.follows { self.until } else { Instant::now() + PART_DEADLINE };
        match timeout_at(until, self.replies.recv::<AskReply>()).await {
            Ok(reply) => reply.map_err(|error| error.to_string()),
            Err(_) => Err("it says nothing any more".to_owned()),
        }
    }
}

impl Questions {
    /// Over this node's sessions and those of the others.
    #[must_use]
    pub const fn new(replica: Replica, registry: Arc<Registry>) -> Self {
        Self { replica, registry }
    }

    /// Asks the agent of the Cluster with this uid; returns when it has accepted.
    ///
    /// # Errors
    /// [`AskError`] when no hub holds its session, or it does not accept.
    pub async fn ask(&self, cluster: &str, request: ScopedRequest) -> Result<Answer, AskError> {
        let state = self.replica.state();
        let name = state.cluster(cluster).map_or(cluster, |record| record.name.as_str());
        if let Some(asker) = self.registry.asker(cluster) {
            return asker.ask_scoped(name, request).await;
        }
        let node = self.replica.raft().identity().node;
        let holder = state.cluster(cluster).and_then(|record| record.session).filter(|holder| *holder != node);
        match (holder, self.replica.peers()) {
            (Some(holder), Some(peers)) => {
                // An older hub refuses V2, so a request that must be enforced never reaches the agent without its scope.
                let forward = if request.must_be_enforced || state.meta().version >= SCOPED_FORWARD_VERSION {
                    Forward::V2 { cluster: cluster.to_owned(), request: Box::new(request) }
                } else {
                    Forward::V1 { cluster: cluster.to_owned(), request: Box::new(request.request) }
                };
                let bytes = codec::to_bytes(&forward, FORWARD_BYTES_MAX)
                    .map_err(|error| AskError::new(AskFailure::Invalid, error.to_string()))?;
                let opening = peers.stream(holder, bytes.into(), ANSWER_DEADLINE + Duration::from_secs(2));
                let stream = opening.await.map_err(|error| lost(name, holder, &error))?;
                pass_on(stream, name.to_owned(), holder).await
            }
            _ => Err(unreachable(&state, cluster)),
        }
    }

    /// Answers another hub, for a session that is here; the frames are [`AskReply`]s.
    ///
    /// # Errors
    /// A sentence for the caller when the question cannot be read.
    pub async fn serve_peer(&self, request: Bytes) -> Result<BoxStream<'static, Bytes>, String> {
        let forward: Forward = codec::from_bytes(&request, FORWARD_BYTES_MAX)
            .map_err(|error| format!("the question to an agent cannot be decoded ({error}); upgrade the older hub"))?;
        let state = self.replica.state();
        let (Forward::V1 { cluster, .. } | Forward::V2 { cluster, .. }) = &forward;
        let name = state.cluster(cluster).map_or(cluster, |record| &record.name).clone();
        let answer = match (self.registry.asker(cluster).ok_or_else(|| unreachable(&state, cluster)), forward) {
            (Err(error), _) => Err(error),
            (Ok(asker), Forward::V1 { request, .. }) => asker.ask(&name, *request, None).await,
            (Ok(asker), Forward::V2 { request, .. }) => asker.ask_scoped(&name, *request).await,
        };
        let frame = |reply: AskReply| Bytes::from(codec::to_bytes(&reply, REPLY_BYTES_MAX).unwrap_or_default());
        let failed = |AskError { reason, message }| AskReply::Failed { reason, message };
        Ok(match answer {
            Err(error) => futures::stream::iter([frame(failed(error))]).boxed(),
            Ok(parts) => {
                let first = futures::stream::iter([frame(AskReply::Accepted)]);
                let parts = parts.map(move |part| match part {
                    Ok(content) => frame(AskReply::Part { content: content.to_vec() }),
                    Err(error) => frame(failed(error)),
                });
                first.chain(parts).chain(futures::stream::iter([frame(AskReply::End)])).boxed()
            }
        })
    }
}

/// Waits until the other hub's agent has accepted, then hands on its parts.
async fn pass_on(mut stream: PeerStream, name: String, holder: u64) -> Result<Answer, AskError> {
    let first = timeout(ANSWER_DEADLINE + Duration::from_secs(2), reply(&mut stream, &name, holder)).await;
    let message = || format!("hub {holder}, which holds the session of cluster {name}, did not answer in time");
    match first.map_err(|_| AskError::new(AskFailure::Timeout, message()))?? {
        AskReply::Accepted => {}
        AskReply::Failed { reason, message } => return Err(AskError { reason, message }),
        AskReply::Part { .. } | AskReply::End => return Err(broken(&name, "it ended without an answer")),
    }
    let next = move |stream: Option<PeerStream>| {
        let name = name.clone();
        async move {
            let mut stream = stream?;
            match reply(&mut stream, &name, holder).await {
                Ok(AskReply::Part { content }) => Some((Ok(Bytes::from(content)), Some(stream))),
                Ok(AskReply::End) => None,
                Ok(AskReply::Failed { reason, message }) => Some((Err(AskError { reason, message }), None)),
                Ok(AskReply::Accepted) => Some((Err(broken(&name, "it accepted twice")), None)),
                Err(error) => Some((Err(error), None)),
            }
        }
    };
    Ok(unfold(Some(stream), next).boxed())
}

async fn reply(stream: &mut PeerStream, name: &str, holder: u64) -> Result<AskReply, AskError> {
    match stream.next().await {
        Ok(Some(frame)) => codec::from_bytes(&frame, REPLY_BYTES_MAX).map_err(|error| broken(name, &error.to_string())),
        Ok(None) => Err(broken(name, "it ended in the middle")),
        Err(error) => Err(lost(name, holder, &error)),
    }
}

fn broken(cluster: &str, how: &str) -> AskError {
    let message = format!("the answer of the agent of cluster {cluster} broke off: {how}");
    AskError::new(AskFailure::Unreachable, message)
}

fn lost(cluster: &str, holder: u64, error: &LinkError) -> AskError {
    let message = format!("hub {holder}, which holds the session of cluster {cluster}, cannot be asked: {error}");
    AskError::new(AskFailure::Unreachable, message)
}

/// Nobody holds a session: since when.
fn unreachable(state: &State, cluster: &str) -> AskError {
    let Some(record) = state.cluster(cluster) else {
        return AskError::new(AskFailure::Unreachable, "the cluster is not known any more");
    };
    let name = &record.name;
    let object = state.object(&ObjectKey::new(Kind::Cluster, "", name.as_str())).map(|object| object.value());
    let status = |field: &str| {
        let value = object.as_ref().map(|object| json::text(object, &["status", field]));
        value.unwrap_or_default().to_owned()
    };
    let since = status("lastTransitionTime");
    let message = if status("phase") == ClusterPhase::Pending.as_str() || since.is_empty() {
        format!("no agent of cluster {name} has connected yet")
    } else {
        // While the end of the session is not noted yet, that time is the one of its begin.
        let since = if status("phase") == ClusterPhase::Connected.as_str() {
            String::new()
        } else {
            format!(" (since {since})")
        };
        format!("the agent of cluster {name} is not connected{since}")
    };
    AskError::new(AskFailure::Unreachable, message)
}
