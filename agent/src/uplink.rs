//! The way to the hubs: enrols, tries every hub once in random order, then stays and backs off; keeps one session running.
//!
//! A finished handshake means nothing: only the hub's hello does. That no hub can be reached never stops the executor. A
//! refusal is reported to the writer before anything else is done, so that writes stop at once.

mod enrol;
mod renew;
mod round;
mod session;
mod standby;

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};
use windlass_engine::writer::Role;
use windlass_protocol::{
    ids::Incarnation,
    message::{Dismissal, GoAway, Retry},
};
use windlass_transport::{
    backoff::{Backoff, BackoffLimits},
    endpoint::{ClientTls, Closed, Connection, Dialer},
};

use self::{
    renew::{Renewed, is_expired, is_untrusted},
    round::{Leaving, round},
};
use crate::{
    checkpoint::{Checkpoint, CheckpointError, Position},
    cluster::ClusterPort,
    config::Config,
    executor::{Command, Shared},
    identity::{IdentityPlace, IdentityRecord, RecordError, Revocation},
    term::Term,
    writer::SharedWriter,
};

/// What the agent says about its program.
pub(crate) const SOFTWARE: &str = concat!("windlass-agent/", env!("CARGO_PKG_VERSION"));

/// Everything that a session needs.
#[derive(Debug)]
pub(crate) struct Uplink {
    config: Config,
    place: IdentityPlace,
    port: Arc<dyn ClusterPort>,
    checkpoint: Checkpoint,
    shared: Arc<Shared>,
    commands: mpsc::Sender<Command>,
    position: Position,
    random: SystemRandom,
    /// It has, or had, an identity: there may be assignments on the disk.
    is_enrolled: bool,
    writer: SharedWriter,
    /// The newest incarnation that a hub has reported.
    newest: Incarnation,
    /// The certificate was renewed after the last refusal, so it cannot be the reason for the next one.
    has_proven_key: bool,
    /// The reason why the hubs do not accept the identity, even if it is not stored yet.
    revocation: Option<Revocation>,
    /// What the last session knew of the cluster.
    facts: Option<serde_json::Value>,
    /// Why what the hub sent could not be kept; told at the next occasion.
    disk_error: Option<String>,
}

/// How a session ended.
#[derive(Debug)]
enum Ended {
    /// The hub gives this process no session, for a typed reason.
    Dismissed(Dismissal),
    /// The hub sent us away.
    Away(GoAway),
    /// The hub does not admit us.
    Refused { reason: String, retry: Retry },
    /// Everything has to be sent again.
    Repair,
    /// The connection or the protocol failed; `connected` if the hub had admitted us.
    Failed { error: anyhow::Error, connected: bool },
}

/// What to do after a session, or an attempt.
#[derive(Clone, Copy, Debug)]
enum Next {
    /// Try the next hub; after the last one, wait.
    Wait,
    /// Dial the same hub at once.
    Again,
    /// Wait as after a first failure, then try all.
    Reset,
    /// Dial another hub at once.
    Leave,
}

impl Uplink {
    pub(crate) fn new(
        config: Config,
        place: IdentityPlace,
        port: Arc<dyn ClusterPort>,
        checkpoint: Checkpoint,
        writer: SharedWriter,
    ) -> Self {
        let Term { shared, commands, position } = Term::idle(&config);
        let random = SystemRandom::new();
        Self {
            config,
            place,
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
            disk_error: None,
        }
    }

    /// Keeps a session during each term, and probes the hubs between terms, until the caller drops the future.
    ///
    /// # Errors
    /// The agent was never enrolled and cannot be: there is nothing to work on.
    pub(crate) async fn run(
        mut self,
        dialer: &Dialer,
        mut terms: watch::Receiver<Option<Term>>,
    ) -> anyhow::Result<Infallible> {
        let mut record = match self.enrolled_identity(dialer).await {
            Ok(record) => record,
            Err(error) if !self.is_enrolled => return Err(error),
            Err(error) => {
                tracing::error!(error = format!("{error:#}"), "the agent works on without a hub");
                return pending().await;
            }
        };
        loop {
            let term = terms.borrow_and_update().clone();
            let work = async {
                match term {
                    Some(term) => Box::pin(self.dial_on(dialer, &mut record, term)).await,
                    None => Box::pin(self.stand_by(dialer, &mut record)).await,
                }
            };
            tokio::select! {
                biased;
                changed = terms.changed() => changed?,
                never = work => match never {},
            }
        }
    }

    /// Reads the identity and redeems a new join token, if there is one.
    async fn enrolled_identity(&mut self, dialer: &Dialer) -> anyhow::Result<IdentityRecord> {
        let mut backoff = Backoff::new(BackoffLimits::default());
        loop {
            let mut record = self.identity(&mut backoff).await;
            self.adopt_identity(&record);
            if record.must_enrol(self.config.token.as_ref()) {
                self.look_before_enrolling().await?;
            }
            self.is_enrolled = record.enrolled.is_some();
            match self.enrol(dialer, &mut record, &mut backoff).await {
                Ok(()) => {
                    self.adopt_identity(&record);
                    return Ok(record);
                }
                Err(error) if matches!(error.downcast_ref(), Some(RecordError::Replaced)) => {
                    tracing::info!("another replica is enrolling; its identity is used");
                    sleep(backoff.next_delay(self.number())).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Gives this process an incarnation above every one that it knows of.
    async fn raise_incarnation(&mut self, record: &mut IdentityRecord) {
        record.raise_incarnation(Incarnation(self.newest.next().0.saturating_add(self.number() % INCARNATION_SPREAD)));
        // A hub reports the incarnation that a later process must exceed, so a failure here must not delay the session.
        if !matches!(timeout(STORE_DEADLINE, self.place.write(record)).await, Ok(Ok(()))) {
            tracing::warn!("failed to store the new incarnation of the agent");
        }
    }

    /// Keeps a session for the executor of one term.
    async fn dial_on(&mut self, dialer: &Dialer, record: &mut IdentityRecord, term: Term) -> Infallible {
        (self.shared, self.commands, self.position) = (term.shared, term.commands, term.position);
        self.has_proven_key = false;
        self.reload_identity(record).await;
        // The receipts of each term are numbered from one, which a hub accepts only from a new incarnation.
        self.raise_incarnation(record).await;
        let mut backoff = Backoff::new(BackoffLimits::default());
        let mut leaving = Leaving::default();
        let (mut prefer, mut avoid) = (None, None);
        loop {
            let hubs = self.hubs(record);
            let mut next = Next::Wait;
            for hub in round(&hubs, self.number(), prefer.take().as_deref(), avoid.as_deref()) {
                self.writer.until(|writer| writer.role() == Role::Active).await;
                // A dead hub must not hold up an agent that has others.
                let patience = if backoff.failures() == 0 && hubs.len() > 1 { FIRST_ATTEMPT } else { LATER_ATTEMPT };
                let ended = self.session(dialer, &hub, record, patience).await;
                next = self.judge(dialer, &hub, record, ended).await;
                match next {
                    Next::Wait => continue,
                    Next::Again => prefer = Some(hub),
                    Next::Reset => backoff.reset(),
                    Next::Leave => {
                        backoff.reset();
                        if hubs.len() == 1 || !leaving.is_calm(Instant::now()) {
                            next = Next::Reset;
                        }
                        avoid = Some(hub);
                    }
                }
                break;
            }
            if matches!(next, Next::Wait | Next::Reset) {
                let delay = backoff.next_delay(self.number());
                tracing::debug!(seconds = delay.as_secs_f32(), "dialling again later");
                sleep(delay).await;
            }
        }
    }

    /// What follows from the end of a session.
    async fn judge(&mut self, dialer: &Dialer, hub: &str, record: &mut IdentityRecord, ended: Ended) -> Next {
        match ended {
            Ended::Dismissed(dismissal) => self.handle_dismissal(dialer, hub, record, dismissal).await,
            Ended::Refused { reason, retry: Retry::Never } => {
                // An older hub gives no typed reason. It renews the certificate of a superseded agent, but not of a revoked one.
                self.writer.update(|writer, _| writer.handle_refused());
                tracing::warn!(hub, reason, "the hub refuses this agent");
                if std::mem::take(&mut self.has_proven_key) {
                    self.handle_superseded(hub, record).await;
                    return Next::Wait;
                }
                self.renew_certificate(dialer, hub, record).await
            }
            Ended::Refused { reason, retry: Retry::Later } => {
                tracing::warn!(hub, reason, "not admitted now");
                Next::Wait
            }
            Ended::Away(reason) => {
                tracing::info!(hub, ?reason, "leaving this hub");
                Next::Leave
            }
            Ended::Repair => Next::Again,
            Ended::Failed { error, connected } => {
                tracing::warn!(hub, error = format!("{error:#}"), "no session");
                if let Some(CheckpointError::Store { .. }) = error.downcast_ref() {
                    // All hubs would send the same again.
                    self.disk_error = Some(format!("{error:#}"));
                    return Next::Wait;
                }
                if matches!(error.downcast_ref(), Some(RecordError::Replaced)) {
                    self.reload_identity(record).await;
                }
                if connected {
                    // Each of its agents finds a dead hub silent at a moment of its own: no crowd that has to be spread.
                    return if is_silent(&error) { Next::Leave } else { Next::Reset };
                }
                if !is_expired(record) && !is_untrusted(&error) {
                    return Next::Wait;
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
    ) -> Next {
        match dismissal {
            Dismissal::Revoked => self.revoke(Revocation::Revoked),
            Dismissal::Removed => self.revoke(Revocation::Removed),
            Dismissal::OutdatedCertificate if std::mem::take(&mut self.has_proven_key) => {}
            Dismissal::OutdatedCertificate => return self.renew_certificate(dialer, hub, record).await,
            Dismissal::Superseded { newest } | Dismissal::Standby { newest, .. } => {
                let is_news = std::mem::replace(&mut self.newest, newest) < newest;
                self.handle_superseded(hub, record).await;
                if is_news {
                    return Next::Again;
                }
            }
        }
        Next::Wait
    }

    async fn handle_superseded(&mut self, hub: &str, record: &mut IdentityRecord) {
        self.writer.update(|writer, now| writer.handle_superseded(now));
        if self.writer.role() == Role::Active {
            self.raise_incarnation(record).await;
        } else {
            tracing::warn!(hub, "this agent is superseded by another process with its identity, and becomes a standby");
        }
    }

    /// Requests a certificate with the key alone. The key may still be the right one: responses get lost, backups are older.
    async fn renew_certificate(&mut self, dialer: &Dialer, hub: &str, record: &mut IdentityRecord) -> Next {
        match self.renew_as_stranger(dialer, hub, record).await {
            Ok(Renewed::Yes) => {
                self.has_proven_key = true;
                return Next::Again;
            }
            Ok(Renewed::Never(reason)) => {
                tracing::warn!(hub, reason, "the hub renews no certificate for this key");
                self.revoke(Revocation::Revoked);
            }
            Err(error) => tracing::warn!(hub, error = format!("{error:#}"), "certificate not renewed"),
        }
        Next::Wait
    }

    /// Reads the identity; a cluster that keeps it in a Secret may be away for a while.
    async fn identity(&self, backoff: &mut Backoff) -> IdentityRecord {
        loop {
            match self.place.begin(self.config.token.is_some()).await {
                Ok(record) => {
                    if let Some(path) = &self.config.missing_token {
                        tracing::info!(path = %path.display(), "no join token is read: its file is not there");
                    }
                    return record;
                }
                Err(error) => {
                    let error = anyhow::Error::from(error);
                    tracing::error!(error = format!("{error:#}"), "no identity yet");
                    sleep(backoff.next_delay(self.number())).await;
                }
            }
        }
    }

    /// Configured hubs first, then those that the hub named.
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

    async fn session(&mut self, dialer: &Dialer, hub: &str, record: &mut IdentityRecord, patience: Duration) -> Ended {
        let connection = match timeout(patience, connect(dialer, hub, record)).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => return Ended::Failed { error, connected: false },
            Err(_) => {
                let error = anyhow::anyhow!("{hub} did not answer within {} s", patience.as_secs());
                return Ended::Failed { error, connected: false };
            }
        };
        session::run(self, &connection, hub, record).await
    }

    fn number(&self) -> u64 {
        let mut bytes = [0; 8];
        if self.random.fill(&mut bytes).is_err() {
            tracing::warn!("the system gives no random numbers");
        }
        u64::from_le_bytes(bytes)
    }
}

/// Whether a session failed because nothing was heard of the hub any more.
fn is_silent(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| matches!(cause.downcast_ref::<Closed>(), Some(Closed::TimedOut)))
}

async fn connect(dialer: &Dialer, hub: &str, record: &IdentityRecord) -> anyhow::Result<Connection> {
    let Some((identity, bundle)) = record.identity()? else {
        anyhow::bail!("this agent has no identity");
    };
    Ok(dialer.dial(hub, &ClientTls::enrolled(bundle, identity)).await?)
}

/// The range of the random step above a hub's newest incarnation. Two standbys with slow clocks must not choose the same one.
const INCARNATION_SPREAD: u64 = 1_000;
/// Time limit of storing a new incarnation.
const STORE_DEADLINE: Duration = Duration::from_secs(2);
/// A hub that accepted the connection but says nothing is left after this.
const HELLO_DEADLINE: Duration = Duration::from_secs(15);
/// A handshake with the first hubs that are tried, while there are others.
const FIRST_ATTEMPT: Duration = Duration::from_secs(3);
/// Beyond the dialer's own limits: a name with several addresses is tried with all.
const LATER_ATTEMPT: Duration = Duration::from_secs(40);

#[cfg(test)]
mod tests {
    use windlass_transport::stream::StreamError;

    use super::*;

    #[test]
    fn a_silent_hub_is_told_from_one_that_ended_the_session() {
        let ended = |how: Closed| anyhow::Error::from(StreamError::from(how)).context("the control stream");
        assert!(is_silent(&ended(Closed::TimedOut)));
        assert!(!is_silent(&ended(Closed::Reset)));
        assert!(!is_silent(&anyhow::anyhow!("the hub ended the control stream")));
    }
}
