//! The event types of the simulation.

use std::sync::Arc;

use windlass_engine::{Action, ActionId, LiveChange, Outcome};
use windlass_hub_core::Envelope;
use windlass_model::{
    ids::{Incarnation, NamespacedName, RequestId},
    manifest::ResourceKey,
};

/// Identifies an assignment on an agent by Application name and UID.
pub(crate) type Key = (NamespacedName, String);

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A proposal is appended to the Raft log.
    Append(Arc<Envelope>),
    /// This hub applies pending log entries.
    Apply(u64),
    /// A proposal times out, and its outcome is unknown to the proposer.
    GiveUp {
        hub: u64,
        request: RequestId,
    },
    /// This hub's planner runs one pass.
    Plan(u64),
    /// This hub's rollout controller runs one pass.
    Control(u64),
    /// This hub reconciles its open sessions with the replicated state.
    Review(u64),
    /// This hub proposes its batched session changes and status reports.
    Flush(u64),
    /// The leader proposes the elapsed time, which is how time advances for replicas.
    Tick,
    /// This hub learns that it is no longer the leader.
    StepDown(u64),
    /// This stopped hub restarts from its snapshot.
    StartHub(u64),
    /// A simulated user performs a random action; see `client`.
    Client,
    /// A random fault is injected; see `fault`.
    Fault,
    /// The misbehaving agent sends an invalid frame; see `mischief`.
    Misbehave,
    /// This hub reports its clock if needed; see `clocks`.
    TellClock(u64),
    /// The hub cluster is restored from a backup.
    Restore,
    /// The next step of a run with a backup; see `restores`.
    RestoreStage,
    StartAgent(String),
    /// This agent redeems its join token.
    Enrol(String),
    Dial {
        agent: String,
        incarnation: Incarnation,
    },
    /// The earliest timer of an agent's reconcilers or session expires.
    Wake {
        agent: String,
        incarnation: Incarnation,
    },
    Deliver {
        link: u64,
        frame: Frame,
    },
    /// A hub detects that this connection is lost.
    NoticeLoss(u64),
    /// An agent's request reaches its API server.
    Perform {
        agent: String,
        incarnation: Incarnation,
        key: Key,
        action: Box<Action>,
    },
    /// The API server's response reaches the agent.
    Outcome {
        agent: String,
        incarnation: Incarnation,
        key: Key,
        action: ActionId,
        outcome: Box<Outcome>,
    },
    /// An agent runs the rollout checks for its cluster.
    Ask {
        agent: String,
        incarnation: Incarnation,
    },
    /// A watch event reaches the agent.
    Watch {
        agent: String,
        incarnation: Incarnation,
        change: Box<LiveChange>,
    },
    /// A cluster's Deployment controller updates a resource's status.
    Settle {
        agent: String,
        key: ResourceKey,
    },
    /// A resource that was marked for deletion is removed from the cluster.
    Vanish {
        agent: String,
        key: ResourceKey,
        uid: String,
    },
}

/// An encoded message on one stream of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) stream: Stream,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stream {
    AgentControl,
    AgentBlobs,
    AgentReceipts,
    HubControl,
    HubBlobs,
    HubReceipts,
}
