//! The gateway that agents connect to. It enrols new agents, runs one session per admitted agent and tracks
//! connections.
//!
//! Sessions are level-triggered: a session is woken when its cluster's desired state may have changed, and then reads
//! the current state. An agent's claims about its identity are checked against the replicated state.

mod ask;
mod balance;
mod bandwidth;
mod contact;
mod enrol;
mod outbox;
mod registry;
mod revert;
mod review;
pub(crate) mod rules;
mod session;
mod too_old;
mod watch;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio_util::{sync::CancellationToken, task::TaskTracker};
use windlass_decide::agents::rules::{AffectedClusters, affected_clusters};
use windlass_hub_core::{Effect, State};
use windlass_hub_state::{blobs::Bundles, fitness::Fitness, replica::Replica, sealing::Sealer, trust::Trust};
use windlass_protocol::message::GoAway;
use windlass_transport::{
    endpoint::{CloseCode, Connection, Listener, Peer},
    identity::Subject,
};

pub(crate) use self::enrol::new_join_token;
pub use self::{
    ask::AgentRequests,
    registry::{Registry, SessionCommand},
};
use self::{
    outbox::{Outbox, RaftCommandLog},
    revert::RevertWatch,
    rules::RulesCache,
    too_old::TooOldLog,
};

/// The QUIC close code that the hub uses when it ends a session.
pub(crate) const CLOSE_SESSION: CloseCode = CloseCode(CloseCode::FIRST_FREE);
/// How long to wait for the last frame to be delivered before closing a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long agents have to disconnect after the hub announces its shutdown.
const DRAIN: Duration = Duration::from_secs(3);
/// How long shutdown waits for the last batch of session changes to be committed.
const LAST_BATCH: Duration = Duration::from_millis(500);

/// The server for agent connections, with the components that all sessions share. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Gateway {
    pub replica: Replica,
    pub trust: Arc<Trust>,
    pub bundles: Bundles,
    pub registry: Arc<Registry>,
    /// This hub's node id.
    pub node: u64,
    /// This hub's addresses for agents, used until the replicated state lists hub addresses.
    hubs: Arc<[String]>,
    fitness: Fitness,
    outbox: Arc<Outbox>,
    rules: Arc<RulesCache>,
    too_old: Arc<TooOldLog>,
    revert: Arc<RevertWatch>,
    /// Whether this hub has been without a leader for too long. No agents are admitted while it is set.
    cut_off: Arc<AtomicBool>,
}

impl Gateway {
    /// Creates the gateway. Agents receive `hubs` as the hub addresses until the state lists some.
    #[must_use]
    pub fn new(
        replica: Replica,
        trust: Arc<Trust>,
        sealer: Arc<Sealer>,
        bundles: Bundles,
        registry: Arc<Registry>,
        fitness: Fitness,
        hubs: Vec<String>,
    ) -> Self {
        let node = replica.raft().identity().node;
        let ledger = RaftCommandLog { replica: replica.clone(), subject: format!("hub:{node}") };
        let outbox = Arc::new(Outbox::new(node, Box::new(ledger), Arc::clone(&registry)));
        Self {
            replica,
            trust,
            bundles,
            registry,
            node,
            hubs: hubs.into(),
            fitness,
            outbox,
            rules: Arc::default(),
            too_old: Arc::default(),
            revert: Arc::new(RevertWatch::new(sealer)),
            cut_off: Arc::default(),
        }
    }

    /// Accepts agent connections until shutdown, then asks the connected agents to move to another hub.
    pub async fn run(self, mut listener: Listener, shutdown: CancellationToken) {
        let stop = CancellationToken::new();
        let force = CancellationToken::new();
        let parts = TaskTracker::new();
        parts.spawn(self.clone().follow_effects(stop.clone()));
        parts.spawn(watch::run(self.clone(), stop.clone()));
        let outbox_stop = CancellationToken::new();
        let outbox = tokio::spawn(Arc::clone(&self.outbox).run(outbox_stop.clone()));
        let sessions = TaskTracker::new();
        loop {
            let connection = tokio::select! {
                () = shutdown.cancelled() => break,
                connection = listener.accept() => match connection {
                    Some(connection) => connection,
                    None => break,
                },
            };
            sessions.spawn(self.clone().serve(connection, force.clone()));
        }
        sessions.close();
        self.registry.leave(GoAway::Drain, None);
        if tokio::time::timeout(DRAIN, sessions.wait()).await.is_err() {
            force.cancel();
            let _ = tokio::time::timeout(2 * CLOSE_TIMEOUT, sessions.wait()).await;
        }
        stop.cancel();
        outbox_stop.cancel();
        if tokio::time::timeout(LAST_BATCH, outbox).await.is_err() {
            tracing::info!(
                "timed out recording agent disconnections during shutdown; they will be recorded after the next \
                 start"
            );
        }
        let control = listener.control();
        control.close(CloseCode::DONE, "the hub is shutting down");
        // Wait until the agents have been notified and the socket is released.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, control.wait_idle()).await;
    }

    async fn serve(self, connection: Connection, force: CancellationToken) {
        let remote = connection.remote_address();
        match connection.peer().clone() {
            Peer::Unauthenticated => {
                if let Err(error) = Box::pin(enrol::serve(&self, &connection)).await {
                    tracing::debug!(%remote, %error, "agent enrolment failed");
                }
                connection.close(CloseCode::DONE, "done");
            }
            Peer::Authenticated(identity) => match &identity.subject {
                Subject::Cluster { name, uid } => {
                    // Both futures are large. The boxes keep each type of connection from paying for the other.
                    let result = Box::pin(session::serve(&self, &connection, uid, &identity, force)).await;
                    match result {
                        Ok(()) => tracing::info!(cluster = name, %remote, "agent session ended"),
                        Err(error) if session::is_probe(&error) => {
                            tracing::debug!(cluster = name, %remote, "told a standby agent whether it may become active");
                        }
                        Err(error) => match error.downcast_ref() {
                            Some(too_old) => self.too_old.record(name, too_old),
                            None => {
                                tracing::info!(cluster = name, %remote, error = format!("{error:#}"), "agent session ended");
                            }
                        },
                    }
                    connection.close(CLOSE_SESSION, "the session ended");
                }
                Subject::Hub { .. } => {
                    connection.close(CloseCode::IDENTITY, "this port is for agents; hubs must connect to the peer port")
                }
            },
        }
    }

    /// Returns whether this hub has been without a leader for too long to serve agents.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.cut_off.load(Ordering::Relaxed)
    }

    /// Returns the root certificates (PEM) that agents should trust, and the hub addresses that they should connect to.
    fn trusted(&self, state: &State) -> (String, Vec<String>) {
        let record = state.trust();
        let roots = if record.version > 0 { record.roots.clone() } else { self.trust.bundle().pem().to_owned() };
        let hubs = state.hub_addresses();
        (roots, if hubs.is_empty() { self.hubs.to_vec() } else { hubs })
    }

    /// Forwards state changes to the affected sessions. If changes were missed, makes every session reread the state.
    async fn follow_effects(self, stop: CancellationToken) {
        let mut effects = self.replica.live().effects();
        loop {
            let batch = tokio::select! {
                () = stop.cancelled() => return,
                batch = effects.recv() => batch,
            };
            match batch {
                Ok(batch) => batch.iter().for_each(|effect| self.route(effect)),
                Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => {
                    self.registry.send_all(&SessionCommand::StateChanged);
                    self.registry.send_all(&SessionCommand::Trust);
                    self.registry.send_all(&SessionCommand::Rules);
                }
                Err(tokio::sync::broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    /// Makes an agent report again why a deletion waits, if a write to the Application has removed that condition.
    fn request_deletion_report(&self, change: &windlass_hub_core::effect::Change) {
        let object = &change.object;
        let had_error = || change.previous.as_ref().is_some_and(|it| it.deleting && it.status_flags().has_error);
        if !object.deleting || object.status_flags().has_error || !had_error() {
            return;
        }
        if let Some(cluster) = self.replica.state().ending_cluster(&change.key.name, &object.uid) {
            self.registry.send(cluster, &SessionCommand::Refresh { application: change.key.name.clone(), hard: false });
        }
    }

    fn route(&self, effect: &Effect) {
        if let Effect::Object(change) = effect {
            self.request_deletion_report(change);
        }
        if let Effect::Object(change) = effect
            && bandwidth::is_changed_by(change)
        {
            self.registry.send(&change.object.uid, &SessionCommand::Rules);
        }
        match effect {
            Effect::Object(change) => match affected_clusters(&self.replica.state(), change) {
                AffectedClusters::All => self.registry.send_all(&SessionCommand::Rules),
                AffectedClusters::These(clusters) => {
                    clusters.iter().for_each(|cluster| self.registry.send(cluster, &SessionCommand::Rules));
                }
            },
            Effect::Hashes(_) => {}
            Effect::Rules { clusters } => {
                clusters.iter().for_each(|cluster| self.registry.send(cluster, &SessionCommand::Rules));
            }
            Effect::Hubs | Effect::Trust { .. } => self.registry.send_all(&SessionCommand::Trust),
            Effect::Desired { cluster, .. } | Effect::Admitted { cluster } => {
                self.registry.send(cluster, &SessionCommand::StateChanged)
            }
            Effect::Disconnect { cluster, keep_serial, reason } => {
                let command = SessionCommand::Disconnect { keep_serial: *keep_serial, reason: reason.clone() };
                self.registry.send(cluster, &command);
            }
            Effect::Refresh { cluster, application, hard } => {
                let command = SessionCommand::Refresh { application: application.clone(), hard: *hard };
                self.registry.send(cluster, &command);
            }
        }
    }
}
