//! The agent's connection to the hubs. It enrols, tries each hub once in random order, backs off if all fail, and keeps
//! one session open.
//!
//! A session exists only once the hub has sent its hello message; a completed handshake is not enough. The executor
//! keeps running while no hub is reachable. If a hub rejects the agent, the writer is notified first, so that writes
//! stop immediately.

mod air_gap;
mod confirmation;
mod enrol;
mod metrics;
mod renew;
mod round;
mod session;
mod standby;
mod uploads;

use std::{future::pending, sync::Arc, time::Duration};

use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};
use windlass_engine::writer::Role;
use windlass_model::ids::Incarnation;
use windlass_protocol::{
    handshake::AGENT_SOFTWARE,
    message::{Dismissal, GoAway},
};
use windlass_transport::{
    backoff::ReconnectBackoff,
    endpoint::{ClientTls, Closed, Connection, DialError, Dialer},
};

pub(crate) use self::{air_gap::UplinkPause, metrics::UplinkMetrics};
use self::{
    renew::{RenewalResult, is_expired, is_untrusted},
    round::{ReconnectLimiter, round},
};
use crate::{
    checkpoint::{Checkpoint, CheckpointError, Position},
    cluster::ClusterPort,
    cluster_values::ValuesFollower,
    config::Config,
    executor::{Command, ExecutorShared},
    identity::{IdentityRecord, IdentityStorage, RecordError, Revocation},
    term::Term,
    writer::SharedWriter,
};

/// The agent's connection to the hubs, with the state that persists between sessions.
#[derive(Debug)]
pub(crate) struct Uplink {
    config: Config,
    identity_storage: Arc<IdentityStorage>,
    port: Arc<dyn ClusterPort>,
    checkpoint: Checkpoint,
    shared: Arc<ExecutorShared>,
    commands: mpsc::Sender<Command>,
    position: Position,
    random: SystemRandom,
    /// Whether the agent has ever enrolled, in which case the checkpoint may contain assignments.
    is_enrolled: bool,
    writer: SharedWriter,
    /// The newest incarnation that a hub has reported.
    newest: Incarnation,
    /// Whether the certificate was renewed since the last rejection. If so, an outdated certificate cannot explain the
    /// next rejection.
    has_proven_key: bool,
    /// The reason why the hubs do not accept the identity, even if it is not stored yet.
    revocation: Option<Revocation>,
    /// The most recently read cluster facts, such as the Kubernetes version.
    facts: Option<serde_json::Value>,
    /// The public age key, once it has been read.
    recipient: Option<String>,
    metrics: Arc<UplinkMetrics>,
    access: watch::Sender<Option<confirmation::HubAccess>>,
}

/// The reason why a session with a hub ended.
#[derive(Debug)]
enum SessionEnd {
    /// The hub rejected this process with a typed reason, such as a revoked identity.
    Dismissed(Dismissal),
    /// The hub requested that the agent connect to another hub.
    Away(GoAway),
    /// The hub refused the session, for a reason that does not concern the agent's identity.
    Refused(String),
    /// The checkpoint lacks a blob, so the agent must reconnect and fetch the full desired state.
    Repair,
    /// The connection or the protocol failed. `connected` is true if the hub had already accepted the session.
    Failed { error: anyhow::Error, connected: bool },
}

/// The next step after a session or a connection attempt has ended.
#[derive(Clone, Copy, Debug)]
enum NextAttempt {
    /// Try the next hub, or back off if this was the last one.
    Wait,
    /// Reconnect to the same hub immediately.
    Again,
    /// Reset the backoff, wait for its first delay, and then try all hubs.
    Reset,
    /// Connect to another hub immediately.
    Leave,
    /// Reconnect when the checkpoint can be written again. Another hub would send the same data.
    AwaitDisk,
}

impl Uplink {
    fn follow_values(&self) -> ValuesFollower {
        let is_enabled = self.shared.publishes_values.subscribe();
        ValuesFollower::start(Arc::clone(&self.port), self.config.namespace.clone(), is_enabled)
    }

    pub(crate) fn new(
        config: Config,
        place: Arc<IdentityStorage>,
        port: Arc<dyn ClusterPort>,
        checkpoint: Checkpoint,
        writer: SharedWriter,
    ) -> Self {
        let Term { shared, commands, position } = Term::idle(&config);
        let random = SystemRandom::new();
        Self {
            config,
            identity_storage: place,
            port,
            checkpoint,
            shared,
            commands,
            position,
            random,
            is_enrolled: false,
            writer,
            newest: Incarnation::ZERO,
            has_proven_key: false,
            revocation: None,
            facts: None,
            recipient: None,
            metrics: Arc::default(),
            access: watch::Sender::default(),
        }
    }

    pub(crate) fn metrics(&self) -> Arc<UplinkMetrics> {
        Arc::clone(&self.metrics)
    }

    /// Keeps a session open while this process is the active agent, and probes the hubs otherwise. Runs until the
    /// caller drops the future.
    ///
    /// # Errors
    /// Fails if the agent has never enrolled and cannot enrol, because it then has nothing to manage.
    async fn run(&mut self, dialer: &Dialer, mut terms: watch::Receiver<Option<Term>>) -> anyhow::Result<!> {
        let mut record = match self.enrolled_identity(dialer).await {
            Ok(record) => record,
            Err(error) if !self.is_enrolled => return Err(error),
            Err(error) => {
                tracing::error!(
                    error = format!("{error:#}"),
                    "enrolment failed; the agent keeps applying its stored desired state, but will not connect to \
                     a hub until it is restarted"
                );
                return pending().await;
            }
        };
        loop {
            let term = terms.borrow_and_update().clone();
            let confirm = Box::pin(confirmation::run(term.clone(), self.access.subscribe()));
            let work = async {
                match term {
                    Some(term) => Box::pin(self.dial_on(dialer, &mut record, term)).await,
                    None => Box::pin(self.stand_by(dialer, &mut record)).await,
                }
            };
            tokio::select! {
                biased;
                changed = terms.changed() => changed?,
                never = confirm => match never {},
                never = work => match never {},
            }
        }
    }

    /// Reads the identity and redeems a new join token, if there is one.
    async fn enrolled_identity(&mut self, dialer: &Dialer) -> anyhow::Result<IdentityRecord> {
        let mut backoff = ReconnectBackoff::default();
        loop {
            let mut record = self.identity(&mut backoff).await;
            self.adopt_identity(&record);
            if record.must_enrol(self.config.token.as_ref()) {
                self.check_cluster_is_not_a_hub().await?;
            }
            self.is_enrolled = record.enrolled.is_some();
            match self.enrol(dialer, &mut record, &mut backoff).await {
                Ok(()) => {
                    self.adopt_identity(&record);
                    return Ok(record);
                }
                Err(error) if matches!(error.downcast_ref(), Some(RecordError::Replaced)) => {
                    tracing::info!(
                        "another agent replica is enrolling; this replica will use the identity that the other \
                         replica receives"
                    );
                    sleep(backoff.next_delay(self.number())).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Raises this process's incarnation number above all known ones, so that hubs treat it as the newest agent
    /// process.
    async fn raise_incarnation(&mut self, record: &mut IdentityRecord) {
        record.raise_incarnation(Incarnation(self.newest.next().0.saturating_add(self.number() % INCARNATION_SPREAD)));
        // A failed write must not delay the session. A later process can learn the incarnation number from a hub.
        if !matches!(timeout(STORE_DEADLINE, self.identity_storage.write(record)).await, Ok(Ok(()))) {
            tracing::warn!(
                "failed to save the counter that distinguishes this agent process from earlier ones; \
                     connecting to the hub anyway"
            );
        }
    }

    /// Keeps a session open for the executor of one term, reconnecting as needed.
    async fn dial_on(&mut self, dialer: &Dialer, record: &mut IdentityRecord, term: Term) -> ! {
        (self.shared, self.commands, self.position) = (term.shared, term.commands, term.position);
        self.has_proven_key = false;
        self.reload_identity(record).await;
        // Each term numbers its status reports from one, which a hub accepts only from a new incarnation.
        self.raise_incarnation(record).await;
        let mut backoff = ReconnectBackoff::default();
        let mut leaving = ReconnectLimiter::default();
        let (mut prefer, mut avoid) = (None, None);
        loop {
            let hubs = self.hubs(record);
            let (mut next, mut pause) = (NextAttempt::Wait, Duration::ZERO);
            for hub in round(&hubs, self.number(), prefer.take().as_deref(), avoid.as_deref()) {
                sleep(pause).await;
                self.writer.until(|writer| writer.role() == Role::Active).await;
                // Use a short timeout at first, so that a dead hub does not delay trying the others.
                let connect_timeout =
                    if backoff.failures() == 0 && hubs.len() > 1 { FIRST_ATTEMPT } else { LATER_ATTEMPT };
                let started = Instant::now();
                let ended = self.session(dialer, &hub, record, connect_timeout).await;
                pause = match ended {
                    SessionEnd::Failed { connected: false, .. } => {
                        backoff.pause_after_attempt(started.elapsed(), hubs.len(), self.number())
                    }
                    _ => Duration::ZERO,
                };
                next = self.handle_session_end(dialer, &hub, record, ended).await;
                match next {
                    NextAttempt::Wait => continue,
                    NextAttempt::Again => prefer = Some(hub),
                    NextAttempt::Reset => backoff.reset(),
                    NextAttempt::AwaitDisk => drop(timeout(DISK_PAUSE, self.checkpoint.until_writable()).await),
                    NextAttempt::Leave => {
                        backoff.reset();
                        if hubs.len() == 1 || !leaving.may_reconnect_now(Instant::now()) {
                            next = NextAttempt::Reset;
                        }
                        avoid = Some(hub);
                    }
                }
                break;
            }
            if matches!(next, NextAttempt::Wait) && backoff.failures() == 0 {
                // This fails only if the term has ended.
                let _ = self.commands.send(Command::HubAsked).await;
            }
            if matches!(next, NextAttempt::Wait | NextAttempt::Reset) {
                let delay = backoff.next_delay(self.number());
                tracing::debug!(seconds = delay.as_secs_f32(), "waiting before reconnecting to a hub");
                sleep(delay).await;
            }
        }
    }

    /// Handles the end of a session, and returns the next step.
    async fn handle_session_end(
        &mut self,
        dialer: &Dialer,
        hub: &str,
        record: &mut IdentityRecord,
        ended: SessionEnd,
    ) -> NextAttempt {
        match ended {
            SessionEnd::Dismissed(dismissal) => self.handle_dismissal(dialer, hub, record, dismissal).await,
            SessionEnd::Refused(reason) => {
                tracing::warn!(hub, reason, "the hub cannot accept this agent now; retrying");
                NextAttempt::Wait
            }
            SessionEnd::Away(reason) => {
                let reason = match reason {
                    GoAway::NoQuorum => "the hub has been without a Raft leader for too long",
                    GoAway::Drain => "the hub is shutting down",
                    GoAway::Rebalance => "the hub has too many agents, or has a problem",
                };
                tracing::info!(hub, reason, "the hub closed the session; connecting to another hub");
                NextAttempt::Leave
            }
            SessionEnd::Repair => NextAttempt::Again,
            SessionEnd::Failed { error, .. } if close_reason(&error) == Some(&Closed::QuicAvailable) => {
                tracing::info!(hub, "the hub is reachable over QUIC again; reconnecting");
                NextAttempt::Again
            }
            SessionEnd::Failed { error, connected } => {
                tracing::warn!(hub, error = format!("{error:#}"), "the connection to the hub failed; retrying");
                if is_disk_failure(&error) {
                    return NextAttempt::AwaitDisk;
                }
                if matches!(error.downcast_ref(), Some(RecordError::Replaced)) {
                    self.reload_identity(record).await;
                }
                if connected {
                    // Agents time out on a dead hub at different moments, so they can reconnect without jitter.
                    return if is_timeout(&error) { NextAttempt::Leave } else { NextAttempt::Reset };
                }
                if !is_expired(record, self.shared.time.now()) && !is_untrusted(&error) {
                    return NextAttempt::Wait;
                }
                self.renew_certificate(dialer, hub, record).await
            }
        }
    }

    async fn handle_dismissal(
        &mut self,
        dialer: &Dialer,
        hub: &str,
        record: &mut IdentityRecord,
        dismissal: Dismissal,
    ) -> NextAttempt {
        match dismissal {
            Dismissal::Revoked => self.revoke(Revocation::Revoked),
            Dismissal::Removed => self.revoke(Revocation::Removed),
            Dismissal::OutdatedCertificate if std::mem::take(&mut self.has_proven_key) => {}
            Dismissal::OutdatedCertificate => return self.renew_certificate(dialer, hub, record).await,
            Dismissal::Superseded { newest } | Dismissal::Standby { newest, .. } => {
                let is_news = std::mem::replace(&mut self.newest, newest) < newest;
                self.handle_superseded(hub, record).await;
                if is_news {
                    return NextAttempt::Again;
                }
            }
        }
        NextAttempt::Wait
    }

    async fn handle_superseded(&mut self, hub: &str, record: &mut IdentityRecord) {
        self.writer.update(|writer, now| writer.handle_superseded(now));
        if self.writer.role() == Role::Active {
            self.raise_incarnation(record).await;
        } else {
            tracing::warn!(
                hub,
                "this agent is superseded by a newer process with the same identity, and becomes a standby"
            );
        }
    }

    /// Requests a new certificate, authenticating with the private key alone. The key may still be current if a renewal
    /// response was lost or a backup was restored.
    async fn renew_certificate(&mut self, dialer: &Dialer, hub: &str, record: &mut IdentityRecord) -> NextAttempt {
        match self.renew_without_certificate(dialer, hub, record).await {
            Ok(RenewalResult::Yes) => {
                self.has_proven_key = true;
                return NextAttempt::Again;
            }
            Ok(RenewalResult::Never(reason)) => {
                tracing::warn!(hub, reason, "the hub refused to renew the certificate for this agent's key");
                self.revoke(Revocation::Revoked);
            }
            Err(error) => tracing::warn!(hub, error = format!("{error:#}"), "failed to renew the agent's certificate"),
        }
        NextAttempt::Wait
    }

    /// Loads the identity record, retrying until it succeeds. The API server that stores the identity Secret may be
    /// temporarily unreachable.
    async fn identity(&self, backoff: &mut ReconnectBackoff) -> IdentityRecord {
        loop {
            match self.identity_storage.begin(self.config.token.is_some()).await {
                Ok(record) => {
                    if let Some(path) = &self.config.missing_token {
                        tracing::info!(path = %path.display(), "the join token file does not exist; continuing without a token");
                    }
                    return record;
                }
                Err(error) => {
                    let error = anyhow::Error::from(error);
                    tracing::error!(error = format!("{error:#}"), "cannot load the agent's identity; retrying");
                    sleep(backoff.next_delay(self.number())).await;
                }
            }
        }
    }

    /// Returns the configured hub addresses, followed by those that a hub has sent, without duplicates.
    fn hubs(&self, record: &IdentityRecord) -> Vec<String> {
        let named = record.enrolled.iter().flat_map(|enrolled| enrolled.hubs.iter());
        let mut hubs: Vec<String> = Vec::new();
        for hub in self.config.hubs.iter().chain(named) {
            if !hubs.contains(hub) {
                hubs.push(hub.clone());
            }
        }
        hubs
    }

    async fn session(
        &mut self,
        dialer: &Dialer,
        hub: &str,
        record: &mut IdentityRecord,
        connect_timeout: Duration,
    ) -> SessionEnd {
        let connection = match connect(dialer, hub, record, connect_timeout).await {
            Ok(connection) => connection,
            Err(error) => return SessionEnd::Failed { error, connected: false },
        };
        session::run(self, &connection, hub, record).await
    }

    fn number(&self) -> u64 {
        let mut bytes = [0; 8];
        if self.random.fill(&mut bytes).is_err() {
            tracing::warn!("the operating system provides no random numbers; reconnection delays are not randomized");
        }
        u64::from_le_bytes(bytes)
    }
}

/// Returns whether a session failed because the connection to the hub timed out.
fn is_timeout(error: &anyhow::Error) -> bool {
    close_reason(error) == Some(&Closed::TimedOut)
}

/// Returns whether a session failed because of the agent's own disk.
fn is_disk_failure(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(CheckpointError::is_disk_failure)
}

fn close_reason(error: &anyhow::Error) -> Option<&Closed> {
    error.chain().find_map(|cause| cause.downcast_ref::<Closed>())
}

/// Connects to a hub with the agent's certificate, and fails if that takes longer than `within`.
async fn connect(dialer: &Dialer, hub: &str, record: &IdentityRecord, within: Duration) -> anyhow::Result<Connection> {
    let Some((identity, bundle)) = record.identity()? else {
        anyhow::bail!("this agent has no certificate yet");
    };
    let tls = ClientTls::enrolled(bundle, identity);
    let dialled = timeout(within, dialer.dial(hub, &tls)).await;
    Ok(dialled.unwrap_or_else(|_| Err(DialError::NoResponse { address: hub.to_owned() }))?)
}

/// The range of the random increment above the newest known incarnation number. It keeps two standbys with slow clocks
/// from choosing the same number.
const INCARNATION_SPREAD: u64 = 1_000;
/// The pause between sessions while the checkpoint cannot be written. It is long enough for a standby to take over.
const DISK_PAUSE: Duration = Duration::from_secs(30);
/// The timeout for storing a new incarnation number.
const STORE_DEADLINE: Duration = Duration::from_secs(2);
/// The time allowed for a hub to send its hello message after the handshake, on a fast link.
const HELLO_DEADLINE: Duration = Duration::from_secs(15);
/// The connection timeout for the first round of attempts if there are several hubs.
const FIRST_ATTEMPT: Duration = Duration::from_secs(3);
/// The connection timeout for all other attempts. It leaves time for every address of a host name, for the TCP
/// fallback, and for a handshake on a slow link.
const LATER_ATTEMPT: Duration = Duration::from_secs(90);

#[cfg(test)]
mod tests {
    use windlass_transport::stream::StreamError;

    use super::*;

    #[test]
    fn a_timeout_is_distinguished_from_a_closed_session() {
        let ended = |how: Closed| anyhow::Error::from(StreamError::from(how)).context("the control stream");
        assert!(is_timeout(&ended(Closed::TimedOut)));
        assert!(!is_timeout(&ended(Closed::Reset)));
        assert!(!is_timeout(&anyhow::anyhow!("the hub ended the control stream")));
    }
}
