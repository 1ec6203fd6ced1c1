//! This hub's replica of the state. The only way to change the state is to propose a command to Raft, directly or
//! through the leader.
//!
//! Wall-clock time, request IDs and UIDs are generated here, so that the state machine needs no clock or randomness.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use ring::rand::{SecureRandom, SystemRandom};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};
use windlass_decide::change_plan::Draft;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Envelope, Precondition, Rejection, Reply, STATE_VERSION, STATE_VERSION_MIN, State, command::EncodeError,
};
use windlass_model::ids::{RequestId, StateRevision, uuid_v4};
use windlass_raft::{
    LinkError, PROPOSAL_TIME_MAX, ProposeError, RaftNode, ReadError,
    peers::{FORWARDED_PROPOSALS_MAX, Peers},
};

use crate::{
    clock,
    live::{LiveState, decode_reply, encode_reply},
    peer_requests::{PeerRequest, PeerResponse, send_request},
};

/// Total time for which a proposal is retried across elections and lost connections. Its request ID makes retries
/// idempotent. An attempt that is in progress continues while a majority responds.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPT_PAUSE: Duration = Duration::from_millis(50);
/// Timeout for requesting a read index from the leader, which may have lost its quorum or its connection.
const LEADER_REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum time that a follower waits to apply a write that it forwarded, so that clients can read their own writes.
/// After that it responds anyway.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(2);

/// This hub's handle for reading the replicated state and proposing changes to it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Replica {
    live: Arc<LiveState>,
    raft: RaftNode,
    peers: Option<Peers>,
    /// Limits the proposals that are being forwarded to the leader.
    forwarded: Arc<Semaphore>,
    random: SystemRandom,
    /// Set in a [rehearsal](Self::rehearsal), whose commands change only this copy.
    draft: Option<Arc<Mutex<Draft>>>,
}

/// An error from proposing a command. For some variants, the command may still be applied.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommandError {
    /// The state machine rejected the command. Nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Raft could not commit the command, for example because there is no leader or quorum, or because of overload.
    #[error(transparent)]
    Unavailable(#[from] ProposeError),
    /// The command is too large, or it or its result could not be encoded or decoded.
    #[error("the command cannot be encoded: {0}")]
    Encoding(String),
    /// The operating system's random number generator failed.
    #[error("the operating system's random number generator failed")]
    Random,
}

impl From<EncodeError> for CommandError {
    fn from(error: EncodeError) -> Self {
        match error {
            EncodeError::NeedsUpgrade => Self::Rejected(Rejection::Precondition(error.to_string())),
            EncodeError::Codec(error) => Self::Encoding(error.to_string()),
        }
    }
}

impl Replica {
    /// Creates a replica for a running Raft node and its state. It cannot forward requests to the leader until
    /// [`Self::with_peers`] is called.
    #[must_use]
    pub fn new(live: Arc<LiveState>, raft: RaftNode) -> Self {
        Self {
            live,
            raft,
            peers: None,
            forwarded: Arc::new(Semaphore::new(FORWARDED_PROPOSALS_MAX)),
            random: SystemRandom::new(),
            draft: None,
        }
    }

    /// Returns a replica that starts at `state`, and applies commands to a private copy instead of proposing them.
    #[must_use]
    pub fn rehearsal(&self, state: &Arc<State>) -> Self {
        let draft = Some(Arc::new(Mutex::new(Draft::for_forecast(state))));
        Self { live: Arc::new(LiveState::private_copy(state)), draft, ..self.clone() }
    }

    #[must_use]
    pub const fn is_rehearsal(&self) -> bool {
        self.draft.is_some()
    }

    /// Returns the result of a rehearsal's commands.
    #[must_use]
    pub fn rehearsed(&self) -> Option<Draft> {
        Some(self.draft.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    /// Enables forwarding of proposals and reads to the leader through `peers`.
    #[must_use]
    pub fn with_peers(self, peers: Peers) -> Self {
        Self { peers: Some(peers), ..self }
    }

    /// Returns the state as of the newest entry that this hub has applied.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.live.state()
    }

    /// Returns this hub's copy of the state, which also provides change notifications.
    #[must_use]
    pub fn live(&self) -> &LiveState {
        &self.live
    }

    #[must_use]
    pub const fn raft(&self) -> &RaftNode {
        &self.raft
    }

    /// Returns the transport to the other hubs, if there is one.
    #[must_use]
    pub const fn peers(&self) -> Option<&Peers> {
        self.peers.as_ref()
    }

    /// Returns whether this hub is the Raft leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        let status = self.raft.status();
        let status = status.borrow();
        status.leader == Some(status.node)
    }

    /// Waits until [`Self::state`] includes every write that any hub acknowledged before this call.
    ///
    /// # Errors
    /// Returns [`ReadError`] if there is no leader or quorum, or this hub does not catch up in time.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        if self.is_rehearsal() {
            return Ok(());
        }
        let leader = self.raft.status().borrow().leader;
        let node = self.raft.identity().node;
        let (Some(peers), Some(leader)) = (&self.peers, leader.filter(|leader| *leader != node)) else {
            return self.raft.read_index().await.map(drop);
        };
        let not_leader = || ReadError::NotLeader { leader: Some(leader), address: None };
        match send_request(peers, leader, &PeerRequest::ReadIndex, LEADER_REQUEST_TIMEOUT).await {
            Ok(PeerResponse::Index(index)) => {
                let reached = self.raft.wait_applied(index, CATCH_UP_TIME_MAX).await;
                if reached { Ok(()) } else { Err(not_leader()) }
            }
            Ok(PeerResponse::Unknown(_)) => Err(ReadError::NoQuorum),
            _ => Err(not_leader()),
        }
    }

    /// Proposes a command and returns its result. `subject` is the acting user, such as `user:admin`, and `source` is
    /// the client address or the name of a hub task.
    ///
    /// # Errors
    /// Returns [`CommandError`]. After [`ProposeError::Timeout`] or [`ProposeError::Stopped`], the command may still be
    /// applied.
    pub async fn propose(
        &self,
        subject: &str,
        source: &str,
        preconditions: Vec<Precondition>,
        command: Command,
    ) -> Result<Reply, CommandError> {
        let (version, layout) = {
            let state = self.state();
            (state.meta().version, state.layout())
        };
        if command.since_version() > version.max(STATE_VERSION_MIN) {
            return Err(EncodeError::NeedsUpgrade.into());
        }
        let envelope = self.envelope(subject, source, preconditions, command)?;
        let encoded = envelope.encode(layout)?;
        if let Some(draft) = &self.draft {
            let mut draft = draft.lock().unwrap_or_else(PoisonError::into_inner);
            let reply = draft.propose(&envelope)?;
            self.live.replace(draft.state().clone());
            return Ok(reply);
        }
        drop(envelope);
        let answer = self.propose_anywhere(encoded).await?;
        let reply = decode_reply(&answer).map_err(CommandError::Encoding)??;
        self.catch_up(reply.revision).await;
        Ok(reply)
    }

    /// Proposes a command from an unauthenticated client. The command is first tried on a copy of the state, so that
    /// rejected commands do not fill the Raft log.
    ///
    /// # Errors
    /// Same as [`Self::propose`].
    pub async fn propose_unauthenticated(
        &self,
        subject: &str,
        source: &str,
        command: Command,
    ) -> Result<Reply, CommandError> {
        let envelope = self.envelope(subject, source, Vec::new(), command.clone())?;
        let refusal = || State::clone(&self.state()).apply(&envelope).result.err();
        if refusal().is_some() {
            // This replica may be stale, so catch up and check again before rejecting.
            let not_leader = |_| ProposeError::NotLeader { leader: None, address: None };
            self.read_barrier().await.map_err(not_leader)?;
            if let Some(refusal) = refusal() {
                return Err(refusal.into());
            }
        }
        self.propose(subject, source, Vec::new(), command).await
    }

    /// Appends a log entry that another hub has forwarded to this leader, and returns its encoded result.
    ///
    /// # Errors
    /// Returns [`ProposeError`] if Raft cannot commit the entry.
    pub async fn propose_forwarded(&self, entry: Vec<u8>) -> Result<Vec<u8>, ProposeError> {
        let state = self.state();
        if state.hubs().all(|(_, hub)| hub.state_version <= STATE_VERSION) {
            return self.raft.propose(entry).await;
        }
        match Envelope::accept_from_newer_hub(&entry, state.layout()) {
            Ok(entry) => self.raft.propose(entry).await,
            Err(error) => Ok(encode_reply(&Err(Rejection::Precondition(error.to_string())))),
        }
    }

    fn envelope(
        &self,
        subject: &str,
        source: &str,
        preconditions: Vec<Precondition>,
        command: Command,
    ) -> Result<Envelope, CommandError> {
        Ok(Envelope {
            request: RequestId(self.random_bytes()?),
            subject: subject.to_owned(),
            source: source.to_owned(),
            proposed_at: clock::proposal_time(&self.state(), &command),
            preconditions,
            command,
        })
    }

    /// Proposes an encoded envelope to the current leader, retrying with the same request ID after timeouts and leader
    /// changes.
    async fn propose_anywhere(&self, encoded: Vec<u8>) -> Result<Vec<u8>, ProposeError> {
        let start = Instant::now();
        let deadline = start + PROPOSE_TIMEOUT;
        let (mut status, mut leaves) = (self.raft.status(), self.raft.status());
        let mut open = false;
        loop {
            let known = status.wait_for(|status| status.leader.is_some());
            let leader = match timeout_at(deadline, known).await {
                Ok(Ok(status)) => status.leader,
                Ok(Err(_)) => return Err(ProposeError::Stopped { reason: "the hub is shutting down".into() }),
                Err(_) => None,
            };
            let Some(leader) = leader else {
                return Err(if open {
                    ProposeError::Timeout
                } else {
                    ProposeError::NotLeader { leader: None, address: None }
                });
            };
            // A dead leader never responds, so retry as soon as the leader changes.
            let outcome = tokio::select! {
                outcome = self.propose_at(leader, &encoded) => outcome,
                _ = leaves.wait_for(|status| status.leader != Some(leader)) => Err(ProposeError::Timeout),
                () = self.raft.proposal_timeout(start, PROPOSE_TIMEOUT) => Err(ProposeError::Timeout),
            };
            match outcome {
                Err(error @ (ProposeError::NotLeader { .. } | ProposeError::Timeout)) => {
                    open |= error == ProposeError::Timeout;
                    if Instant::now() + ATTEMPT_PAUSE >= deadline {
                        return Err(if open { ProposeError::Timeout } else { error });
                    }
                    tokio::time::sleep(ATTEMPT_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn propose_at(&self, leader: u64, encoded: &[u8]) -> Result<Vec<u8>, ProposeError> {
        if leader == self.raft.identity().node {
            return self.raft.propose(encoded.to_vec()).await;
        }
        let not_leader = || ProposeError::NotLeader { leader: Some(leader), address: None };
        let Some(peers) = &self.peers else { return Err(not_leader()) };
        let _place = self.forwarded.acquire().await.map_err(|_| not_leader())?;
        // A repetition would only send the command over the same link again, so this request has all of the time.
        match send_request(peers, leader, &PeerRequest::Propose(encoded.to_vec()), PROPOSAL_TIME_MAX).await {
            Ok(PeerResponse::Answer(answer)) => Ok(answer),
            Ok(PeerResponse::Overloaded) => Err(ProposeError::Overloaded { limit: "raft.in_flight" }),
            Ok(PeerResponse::TooLarge { size, maximum }) => Err(ProposeError::TooLarge {
                size: usize::try_from(size).unwrap_or(usize::MAX),
                maximum: usize::try_from(maximum).unwrap_or(usize::MAX),
            }),
            Ok(PeerResponse::NotLeader) | Err(LinkError::Unreachable(_) | LinkError::Refused(_)) => Err(not_leader()),
            // The leader may have received and proposed the command.
            Ok(_) | Err(LinkError::Failed(_)) => Err(ProposeError::Timeout),
        }
    }

    /// Waits briefly until this hub has applied `revision`, so that the caller can read its own write.
    async fn catch_up(&self, revision: StateRevision) {
        let mut revisions = self.live.revision();
        // A timeout is not an error: the write is already committed.
        let _ = tokio::time::timeout(CATCH_UP_TIME_MAX, revisions.wait_for(|now| *now >= revision)).await;
    }

    /// Returns the [wall-clock time](clock::time_of_day) for the current state.
    #[must_use]
    pub fn time_of_day(&self) -> Millis {
        clock::time_of_day(&self.state())
    }

    /// Generates a random `metadata.uid`.
    ///
    /// # Errors
    /// Returns [`CommandError::Random`] if the random number generator fails.
    pub fn new_uid(&self) -> Result<String, CommandError> {
        Ok(uuid_v4(self.random_bytes()?))
    }

    /// Generates a certificate serial number that is positive and at most 20 octets long (RFC 5280, section 4.1.2.2).
    ///
    /// # Errors
    /// Returns [`CommandError::Random`] if the random number generator fails.
    pub fn new_serial(&self) -> Result<u128, CommandError> {
        Ok(u128::from_be_bytes(self.random_bytes()?) >> 1 | 1)
    }

    /// Returns `N` cryptographically secure random bytes.
    ///
    /// # Errors
    /// Returns [`CommandError::Random`] if the random number generator fails.
    pub fn random_bytes<const N: usize>(&self) -> Result<[u8; N], CommandError> {
        let mut bytes = [0; N];
        self.random.fill(&mut bytes).map_err(|_| CommandError::Random)?;
        Ok(bytes)
    }
}

/// Converts a duration to milliseconds, saturating on overflow.
pub fn millis(duration: Duration) -> Millis {
    Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}
