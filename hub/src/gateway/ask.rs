//! Sends on-demand requests, such as for Pod logs or live resources, to agents ([`windlass_protocol::ask`]).
//!
//! Each request uses its own stream on the agent's connection, or is forwarded to the hub that the agent is connected
//! to. The caller pulls the response, so a slow reader buffers only a limited number of parts, and dropping the
//! response cancels the request. Authorization is the API server's job.

mod slots;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt as _, unfold};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};
use windlass_formats::{fair::FairPermit, json};
use windlass_hub_api::{AgentResponseStream, ScopedRequest};
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_planner::RollCall;
use windlass_hub_state::replica::Replica;
use windlass_model::{
    ids::NamespacedName,
    resource::{ClusterPhase, Kind},
};
use windlass_protocol::{
    ask::{
        AskControl, AskError, AskFailure, AskReply, AskRequest, AskScope, FIRST_RESPONSE_SECONDS, PART_BYTES,
        RequestedApplication, STALL_SECONDS,
    },
    codec::{self, Layout},
};
use windlass_raft::{LinkError, peers::PeerStream};
use windlass_transport::{
    endpoint::Connection,
    stream::{FrameReceiver, FrameSender},
};

use self::slots::{RequestSlots, Requester};
use super::Registry;

/// The timeout for an agent's first reply: the agent's own deadline plus time for the round trip.
const ANSWER_DEADLINE: Duration = Duration::from_secs(FIRST_RESPONSE_SECONDS + 2);
/// The timeout between two parts of a response, except when following logs.
const PART_DEADLINE: Duration = Duration::from_secs(STALL_SECONDS);
/// The time by which an open-ended response may exceed its limit. The hub then ends it, in case the agent does not.
const FOLLOW_GRACE: Duration = Duration::from_secs(60);
/// The maximum size of a request that is forwarded to another hub. It contains at most the resource keys of one
/// Application.
const FORWARD_BYTES_MAX: usize = 1 << 20;
/// The maximum size of one response frame that is forwarded between hubs.
const REPLY_BYTES_MAX: usize = PART_BYTES + 64 * 1024;

/// A client for sending requests to the agent of one session. Clones share the concurrency limits.
#[derive(Clone, Debug)]
pub(super) struct AgentClient {
    connection: Connection,
    layout: Layout,
    slots: RequestSlots,
}

/// A request for an agent, forwarded to the hub that the agent is connected to.
#[derive(Debug, Serialize, Deserialize)]
enum Forward {
    /// Reserved. No supported hub sends it.
    V1,
    V2 {
        cluster: String,
        request: Box<ScopedRequest>,
        /// Always true. A hub of 0.4.0 then refuses the request if its agent would ignore the scope.
        must_be_enforced: bool,
    },
}

/// Routes requests to an agent, whichever hub it is connected to. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AgentRequests {
    replica: Replica,
    registry: Arc<Registry>,
}

/// A response that is being received from an agent. It occupies its concurrency permits until it is dropped.
struct ResponseReader {
    control: FrameSender,
    replies: FrameReceiver,
    follows: bool,
    until: Instant,
    /// The number of parts delivered to the caller for which the agent has not yet been given new flow-control credit.
    owed: u32,
    _permits: Vec<FairPermit>,
}

impl AgentClient {
    pub(super) fn new(connection: Connection, layout: Layout) -> Self {
        Self { connection, layout, slots: RequestSlots::new() }
    }

    /// Sends a request, and returns the response stream once the agent has accepted it.
    async fn ask(
        self,
        cluster: &str,
        by: &Requester,
        ScopedRequest { request, scope }: ScopedRequest,
    ) -> Result<AgentResponseStream, AskError> {
        let (follows, permits) = (request.follows(), self.slots.acquire(cluster, by, &request)?);
        let opening = async {
            let (mut control, mut replies) = self.connection.open_bi().await?;
            // On a slow link, status reports and desired state take priority.
            control.set_priority(-1);
            control.set_layout(self.layout);
            if let Some(of) = request.of() {
                control.send(&AskRequest::Scope { of: of.clone(), scope }).await?;
            }
            control.send(&request).await?;
            let first = replies.recv::<AskReply>().await?;
            Ok::<_, windlass_transport::stream::StreamError>((control, replies, first))
        };
        let (control, replies, first) = match timeout(ANSWER_DEADLINE, opening).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => return Err(broken(cluster, &error.to_string())),
            Err(_) => {
                let message =
                    format!("the agent of cluster {cluster} did not respond within {FIRST_RESPONSE_SECONDS} s");
                return Err(AskError::new(AskFailure::Timeout, message));
            }
        };
        match first {
            Some(AskReply::Accepted) => {}
            Some(AskReply::Failed { reason, message }) => return Err(AskError { reason, message }),
            _ => return Err(broken(cluster, "the connection was interrupted before the agent's first reply")),
        }
        let until = Instant::now() + Duration::from_secs(request.follow_seconds()) + FOLLOW_GRACE;
        let reading = ResponseReader { control, replies, follows, until, owed: 0, _permits: permits };
        let cluster = cluster.to_owned();
        Ok(unfold(Some(reading), move |reading| read(reading, cluster.clone())).boxed())
    }
}

/// Returns the next part of a response and the state for the following call. An error ends the stream.
async fn read(
    reading: Option<ResponseReader>,
    cluster: String,
) -> Option<(Result<Bytes, AskError>, Option<ResponseReader>)> {
    let mut reading = reading?;
    match reading.next().await {
        Ok(Some(AskReply::Part { content })) => {
            reading.owed += 1;
            Some((Ok(content.into()), Some(reading)))
        }
        Ok(Some(AskReply::End)) => None,
        Ok(Some(AskReply::Failed { reason, message })) => Some((Err(AskError { reason, message }), None)),
        Ok(Some(AskReply::Accepted)) => {
            Some((Err(broken(&cluster, "protocol error: the agent accepted the request twice")), None))
        }
        Ok(None) => Some((
            Err(broken(&cluster, "the connection was interrupted before the agent's response was complete")),
            None,
        )),
        Err(message) => Some((Err(broken(&cluster, &message)), None)),
    }
}

impl ResponseReader {
    async fn next(&mut self) -> Result<Option<AskReply>, String> {
        if self.owed > 0 {
            let parts = std::mem::take(&mut self.owed);
            // The agent stops reading once it has sent everything, but the parts that it sent can still be received.
            let _ = self.control.send(&AskControl::More { parts }).await;
        }
        let until = if self.follows { self.until } else { Instant::now() + PART_DEADLINE };
        match timeout_at(until, self.replies.recv::<AskReply>()).await {
            Ok(reply) => reply.map_err(|error| error.to_string()),
            Err(_) => Err("timed out waiting for more data from the agent".to_owned()),
        }
    }
}

impl AgentRequests {
    /// Creates a router that uses `registry` for local sessions and `replica` to reach other hubs.
    #[must_use]
    pub const fn new(replica: Replica, registry: Arc<Registry>) -> Self {
        Self { replica, registry }
    }

    /// Sends a request to the agent of the Cluster with UID `cluster`. Returns the response stream once the agent has
    /// accepted it.
    ///
    /// # Errors
    /// Fails if the agent is not connected to any hub or rejects the request.
    pub async fn ask(&self, cluster: &str, request: ScopedRequest) -> Result<AgentResponseStream, AskError> {
        let state = self.replica.state();
        let name = state.cluster(cluster).map_or(cluster, |record| record.name.as_str());
        if let Some(asker) = self.registry.agent_client(cluster) {
            let by = Requester::of(&state, cluster, &request.request);
            return asker.ask(name, &by, request).await;
        }
        let node = self.replica.raft().identity().node;
        let holder = state.cluster(cluster).and_then(|record| record.session).filter(|holder| *holder != node);
        match (holder, self.replica.peers()) {
            (Some(holder), Some(peers)) => {
                let forward =
                    Forward::V2 { cluster: cluster.to_owned(), request: Box::new(request), must_be_enforced: true };
                let bytes = self
                    .replica
                    .state()
                    .layout()
                    .encode(&forward, FORWARD_BYTES_MAX)
                    .map_err(|error| AskError::new(AskFailure::Invalid, error.to_string()))?;
                let opening = peers.stream(holder, bytes.into(), ANSWER_DEADLINE + Duration::from_secs(2));
                let stream = opening.await.map_err(|error| lost(name, holder, &error))?;
                pass_on(stream, name.to_owned(), holder).await
            }
            _ => Err(unreachable(&state, cluster)),
        }
    }

    /// Returns the function with which rollouts find out whether an agent is still there.
    #[must_use]
    pub fn roll_call(self) -> RollCall {
        let agents = Arc::new(self);
        Arc::new(move |cluster| {
            let agents = Arc::clone(&agents);
            Box::pin(async move {
                // No Application has this name, so the agent answers without a request to its API server.
                let of = RequestedApplication { application: NamespacedName::new("", ""), uid: String::new() };
                let request = ScopedRequest { request: AskRequest::Tree { of }, scope: AskScope::default() };
                agents.ask(&cluster, request).await.err().is_none_or(|error| error.reason == AskFailure::NotFound)
            })
        })
    }

    /// Handles a request that another hub forwarded for an agent connected to this hub. Returns encoded [`AskReply`]
    /// frames.
    ///
    /// # Errors
    /// Returns a message for the other hub if the request cannot be decoded.
    pub async fn serve_peer(&self, request: Bytes) -> Result<BoxStream<'static, Bytes>, String> {
        let layout = Layout::of(&request);
        let forward: Forward = layout.decode(&request).map_err(|error| {
            format!("cannot decode the agent request forwarded by another hub ({error}); upgrade the older hub")
        })?;
        let Forward::V2 { cluster, request, .. } = forward else {
            return Err(
                "another hub has forwarded an agent request without its project's limits; upgrade that hub".to_owned()
            );
        };
        let state = self.replica.state();
        let name = state.cluster(&cluster).map_or(&cluster, |record| &record.name);
        let answer = match self.registry.agent_client(&cluster) {
            Some(agent) => agent.ask(name, &Requester::of(&state, &cluster, &request.request), *request).await,
            None => Err(unreachable(&state, &cluster)),
        };
        let frame = move |reply: AskReply| Bytes::from(layout.encode(&reply, REPLY_BYTES_MAX).unwrap_or_default());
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

/// Waits until the agent connected to hub `holder` has accepted a forwarded request, then returns its response stream.
async fn pass_on(mut stream: PeerStream, name: String, holder: u64) -> Result<AgentResponseStream, AskError> {
    let first = timeout(ANSWER_DEADLINE + Duration::from_secs(2), reply(&mut stream, &name, holder)).await;
    let message = || format!("the agent of cluster {name} is connected to hub {holder}, which did not respond in time");
    match first.map_err(|_| AskError::new(AskFailure::Timeout, message()))?? {
        AskReply::Accepted => {}
        AskReply::Failed { reason, message } => return Err(AskError { reason, message }),
        AskReply::Part { .. } | AskReply::End => {
            return Err(broken(&name, "the connection to the agent's hub was interrupted before the first reply"));
        }
    }
    let next = move |stream: Option<PeerStream>| {
        let name = name.clone();
        async move {
            let mut stream = stream?;
            match reply(&mut stream, &name, holder).await {
                Ok(AskReply::Part { content }) => Some((Ok(Bytes::from(content)), Some(stream))),
                Ok(AskReply::End) => None,
                Ok(AskReply::Failed { reason, message }) => Some((Err(AskError { reason, message }), None)),
                Ok(AskReply::Accepted) => {
                    Some((Err(broken(&name, "protocol error: the agent accepted the request twice")), None))
                }
                Err(error) => Some((Err(error), None)),
            }
        }
    };
    Ok(unfold(Some(stream), next).boxed())
}

async fn reply(stream: &mut PeerStream, name: &str, holder: u64) -> Result<AskReply, AskError> {
    match stream.next().await {
        Ok(Some(frame)) => codec::decode_payload(&frame).map_err(|error| broken(name, &error.to_string())),
        Ok(None) => {
            Err(broken(name, "the connection to the agent's hub was interrupted before the response was complete"))
        }
        Err(error) => Err(lost(name, holder, &error)),
    }
}

fn broken(cluster: &str, how: &str) -> AskError {
    let message = format!("the response from the agent of cluster {cluster} was interrupted: {how}");
    AskError::new(AskFailure::Unreachable, message)
}

fn lost(cluster: &str, holder: u64, error: &LinkError) -> AskError {
    let message =
        format!("the agent of cluster {cluster} is connected to hub {holder}, which cannot be reached: {error}");
    AskError::new(AskFailure::Unreachable, message)
}

/// Returns the error for a cluster whose agent is not connected, with the time of disconnection if it is known.
fn unreachable(state: &State, cluster: &str) -> AskError {
    let Some(record) = state.cluster(cluster) else {
        return AskError::new(AskFailure::Unreachable, "the cluster is no longer registered");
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
        // Until the disconnection is recorded, the timestamp is the time at which the agent connected.
        let since = if status("phase") == ClusterPhase::Connected.as_str() {
            String::new()
        } else {
            format!(" (since {since})")
        };
        format!("the agent of cluster {name} is not connected{since}")
    };
    AskError::new(AskFailure::Unreachable, message)
}
