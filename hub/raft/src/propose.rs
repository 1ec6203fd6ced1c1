//! Queues proposed commands and writes them to the Raft log in batches.
//!
//! openraft appends and syncs one entry at a time, so each entry carries all commands that arrived while the previous
//! entry was being written. A batch is never delayed to collect more commands.

use std::{sync::Arc, time::Duration};

use openraft::error::{ClientWriteError, Fatal, ForwardToLeader};
use tokio::sync::{OwnedRwLockWriteGuard, OwnedSemaphorePermit, RwLock, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::types::{Commands, NodeId, Peer, Raft};

/// The longest time that a proposal waits for slow links. It is below the API's request timeout, so that a client
/// learns that the outcome is unknown.
pub const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(50);

/// An error from proposing a command.
///
/// After [`ProposeError::Timeout`] or [`ProposeError::Stopped`], the command may still be applied. A retry must then
/// use the same request ID so that it is not applied twice.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader. The command was not applied.
    #[error("this hub is not the leader{}", leader_hint(leader.as_ref(), address.as_deref()))]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
        /// The leader's peer address, if known.
        address: Option<String>,
    },
    /// Too many proposals are pending. The command was not applied.
    #[error("the hub is overloaded: too many writes are pending (limit {limit}); try again later")]
    Overloaded { limit: &'static str },
    /// The command exceeds the size limit and was not applied.
    #[error("the write is too large: it is {size} bytes, and the limit raft.command_bytes is {maximum}")]
    TooLarge { size: usize, maximum: usize },
    /// The proposal timed out, probably because there is no quorum. The command may still be applied.
    #[error("timed out waiting for a quorum of hubs; the change may or may not take effect")]
    Timeout,
    /// This node stopped. The other nodes may still apply the command.
    #[error("this hub stopped ({reason}); the change may or may not take effect")]
    Stopped {
        /// The reason why the node stopped.
        reason: String,
    },
}

pub(super) fn leader_hint(leader: Option<&NodeId>, address: Option<&str>) -> String {
    match (leader, address) {
        (Some(node), Some(address)) => format!("; the leader is node {node} at {address}"),
        (Some(node), None) => format!("; the leader is node {node}"),
        (None, _) => ", and there is no leader at the moment".into(),
    }
}

/// Returns the leader's ID and address from openraft's "forward to leader" error.
pub(super) fn leader_of(forward: ForwardToLeader<NodeId, Peer>) -> (Option<NodeId>, Option<String>) {
    (forward.leader_id, forward.leader_node.map(|peer| peer.address))
}

pub(super) fn stop_reason(fatal: &Fatal<NodeId>) -> String {
    match fatal {
        Fatal::Stopped => "the hub is shutting down".into(),
        other => other.to_string(),
    }
}

type Reply = oneshot::Sender<Result<Vec<u8>, ProposeError>>;

struct Proposal {
    command: Arc<[u8]>,
    reply: Reply,
    /// Permits for the count and size limits. They are kept until the command completes, so the limits cover all
    /// pending commands and not only queued ones.
    permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
}

/// Batches concurrently proposed commands into one Raft log entry.
pub(super) struct Proposer {
    queue: mpsc::Sender<Proposal>,
    commands: Arc<Semaphore>,
    kibibytes: Arc<Semaphore>,
    command_bytes_max: usize,
    /// Pauses proposals: submitting a batch takes the read lock, and pausing takes the write lock.
    gate: Arc<RwLock<()>>,
}

impl Proposer {
    /// Returns a proposer and the future that writes its batches, which the caller must spawn.
    pub(super) fn start(
        raft: Raft,
        in_flight_max: usize,
        in_flight_bytes_max: usize,
        command_bytes_max: usize,
        stop: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let in_flight_max = in_flight_max.clamp(1, Semaphore::MAX_PERMITS);
        let (queue, proposals) = mpsc::channel(in_flight_max);
        let proposer = Self {
            queue,
            commands: Arc::new(Semaphore::new(in_flight_max)),
            kibibytes: Arc::new(Semaphore::new((in_flight_bytes_max >> 10).clamp(1, Semaphore::MAX_PERMITS))),
            command_bytes_max,
            gate: Arc::default(),
        };
        let gate = Arc::clone(&proposer.gate);
        (proposer, write_groups(raft, proposals, gate, stop))
    }

    /// Pauses the submission of batches until the returned guard is dropped.
    pub(super) async fn pause(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.gate).write_owned().await
    }

    /// Queues a command and returns a receiver for its result.
    pub(super) fn queue(
        &self,
        command: Vec<u8>,
    ) -> Result<oneshot::Receiver<Result<Vec<u8>, ProposeError>>, ProposeError> {
        let size = command.len();
        if size > self.command_bytes_max {
            return Err(ProposeError::TooLarge { size, maximum: self.command_bytes_max });
        }
        let overloaded = |limit| move |_| ProposeError::Overloaded { limit };
        let kibibytes = u32::try_from(size.div_ceil(1_024)).unwrap_or(u32::MAX);
        let count = Arc::clone(&self.commands).try_acquire_owned().map_err(overloaded("raft.in_flight"))?;
        let bytes = Arc::clone(&self.kibibytes)
            .try_acquire_many_owned(kibibytes)
            .map_err(overloaded("raft.in_flight_bytes"))?;
        let (reply, answer) = oneshot::channel();
        let proposal = Proposal { command: command.into(), reply, permits: (count, bytes) };
        // The queue's capacity equals the in-flight limit, so it can be closed but should never be full.
        self.queue.try_send(proposal).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded { limit: "raft.in_flight" },
            mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped { reason: "the hub is shutting down".into() },
        })?;
        Ok(answer)
    }
}

async fn write_groups(
    raft: Raft,
    mut proposals: mpsc::Receiver<Proposal>,
    gate: Arc<RwLock<()>>,
    stop: CancellationToken,
) {
    let pipeline = Arc::new(Semaphore::new(PIPELINE));
    let mut carried = None;
    loop {
        let first = match carried.take() {
            Some(proposal) => proposal,
            None => tokio::select! {
                () = stop.cancelled() => return,
                proposal = proposals.recv() => match proposal {
                    Some(proposal) => proposal,
                    None => return,
                },
            },
        };
        let slot = tokio::select! {
            () = stop.cancelled() => return,
            slot = Arc::clone(&pipeline).acquire_owned() => match slot {
                Ok(slot) => slot,
                Err(_) => return,
            },
        };
        let mut bytes = first.command.len();
        let mut group = vec![first];
        while group.len() < GROUP_COMMANDS {
            let Ok(next) = proposals.try_recv() else {
                break;
            };
            bytes += next.command.len();
            if bytes > GROUP_BYTES {
                carried = Some(next);
                break;
            }
            group.push(next);
        }
        let open = tokio::select! {
            () = stop.cancelled() => return,
            open = gate.read() => open,
        };
        // Submit here and not in the spawned task, so that batches keep their order.
        let commands = Commands(group.iter().map(|proposal| Arc::clone(&proposal.command)).collect());
        let written = raft.client_write_ff(commands).await;
        drop(open);
        tokio::spawn(async move {
            let outcome = match written {
                Err(fatal) => Err(ProposeError::Stopped { reason: stop_reason(&fatal) }),
                Ok(answers) => match answers.await {
                    Ok(Ok(response)) => Ok(response.data.0),
                    Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                        let (leader, address) = leader_of(forward);
                        Err(ProposeError::NotLeader { leader, address })
                    }
                    Ok(Err(ClientWriteError::ChangeMembershipError(error))) => {
                        Err(ProposeError::Stopped { reason: error.to_string() })
                    }
                    Err(_) => Err(ProposeError::Stopped { reason: "the hub is shutting down".into() }),
                },
            };
            drop(slot);
            answer(group, outcome);
        });
    }
}

fn answer(group: Vec<Proposal>, outcome: Result<Vec<Vec<u8>>, ProposeError>) {
    let mut answers = match &outcome {
        Ok(answers) => answers.iter(),
        Err(_) => [].iter(),
    };
    for proposal in group {
        let one = match &outcome {
            Err(error) => Err(error.clone()),
            Ok(_) => answers.next().cloned().ok_or_else(|| ProposeError::Stopped {
                reason: "internal error: the Raft state machine returned no result for the command".into(),
            }),
        };
        drop(proposal.permits);
        // The caller may have timed out and dropped the receiver.
        drop(proposal.reply.send(one));
    }
}

/// Maximum number of uncommitted entries: one is synced locally while the previous one is replicated. A higher value
/// would only make batches smaller, because openraft syncs entries one at a time.
const PIPELINE: usize = 2;
/// Maximum number of commands in one log entry.
const GROUP_COMMANDS: usize = 500;
/// Maximum total size of the commands in one log entry. A single larger command gets an entry of its own.
/// A consistent read waits until the committed entries are applied, so large commands are not combined.
const GROUP_BYTES: usize = 48 << 10;
