//! Admits the agent of a session, ends the session when another process replaces it, and reports the reason to the agent.
//!
//! Invariant: a hub keeps an admitted session only while its state names that process and this hub.

use std::time::Duration;

use anyhow::{Context as _, bail};
use windlass_decide::status::wording;
use windlass_model::ids::Incarnation;
use windlass_protocol::{
    handshake::IncompatibleVersions,
    history::HistoryClaim,
    message::{AgentControl, Dismissal, Hello, HubControl, Occupancy, Retry},
    session::SessionError,
};

use super::{OutboxResult, Session};
use crate::gateway::outbox::Admission;

/// The timeout for catching up with the leader before an agent is rejected permanently.
const BARRIER: Duration = Duration::from_secs(2);

/// The error that ends a session whose agent is not admitted.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
struct Refusal {
    reason: String,
    /// The typed reason, if it concerns the agent's identity or role. Without one, the agent retries later.
    dismissal: Option<Dismissal>,
}

impl Session {
    /// Passes the agent's hello to the state machine, which requests the admission.
    pub(super) async fn receive_hello(&mut self, hello: Hello, incarnation: Incarnation) -> anyhow::Result<()> {
        let claim = HistoryClaim::of(&hello);
        match self.machine.handle_control(AgentControl::Hello { hello, incarnation }) {
            Err(SessionError::Incompatible(IncompatibleVersions::TooOld(too_old))) => {
                self.incarnation = incarnation;
                self.dismiss_replaced().await?;
                self.record_refused_version(&too_old).await;
                return Err(too_old.into());
            }
            result => result?,
        }
        if incarnation != Incarnation::ZERO {
            self.claim = claim.context("protocol error: the agent's hello has no history")?;
        }
        Ok(())
    }

    /// Dismisses a too old agent that is revoked, or that another process has superseded with a session. A refusal would
    /// let it go on writing to the cluster.
    async fn dismiss_replaced(&mut self) -> anyhow::Result<()> {
        if self.replacement().is_none() {
            return Ok(());
        }
        self.catch_up().await?;
        match self.replacement() {
            None => Ok(()),
            dismissal => Err(Refusal { reason: "the hub no longer accepts this agent".to_owned(), dismissal }.into()),
        }
    }

    fn replacement(&self) -> Option<Dismissal> {
        let state = self.gateway.replica.state();
        let has_session = state.cluster(&self.cluster).is_some_and(|record| record.session.is_some());
        match state.dismissal(&self.cluster, &self.key, self.incarnation) {
            Some(Dismissal::Superseded { .. }) if !has_session || self.incarnation == Incarnation::ZERO => None,
            dismissal => dismissal,
        }
    }

    pub(super) async fn admit(&mut self, incarnation: Incarnation) -> anyhow::Result<()> {
        if self.gateway.is_cut_off() {
            return Err(refused("this hub has lost contact with the leader hub"));
        }
        if incarnation == Incarnation::ZERO {
            let dismissal = Some(self.probe().await?);
            return Err(Refusal { reason: "probe of a standby".to_owned(), dismissal }.into());
        }
        self.incarnation = incarnation;
        self.admissible().await?;
        if self.gateway.fitness.redirects(&self.cluster) {
            return Err(refused("this hub has a problem, and another hub has none: see `windlass hub status`"));
        }
        // This comes first, because the admission sends the deletions that are due.
        Box::pin(self.compare_history()).await?;
        let (outbox, cluster) = (self.gateway.outbox.clone(), self.cluster.clone());
        let admission = Admission { cluster, incarnation, serial: self.serial, key: self.key };
        self.waiting = Some(Box::pin(async move { OutboxResult::Admitted(outbox.connected(admission).await) }));
        Ok(())
    }

    /// Checks that the agent's key and certificate are accepted.
    ///
    /// A rejection stops the agent, so this hub catches up with the leader before rejecting. A lagging replica may not
    /// know a certificate that another hub has just issued.
    pub(super) async fn admissible(&mut self) -> anyhow::Result<()> {
        let state = self.gateway.replica.state();
        if state.admit_key(&self.cluster, &self.serial, &self.key, self.incarnation).is_ok() {
            return Ok(());
        }
        drop(state);
        self.catch_up().await?;
        let state = self.gateway.replica.state();
        state.admit_key(&self.cluster, &self.serial, &self.key, self.incarnation).map_err(|refusal| {
            let dismissal = state.dismissal(&self.cluster, &self.key, self.incarnation);
            let dismissal = Some(dismissal.unwrap_or(Dismissal::OutdatedCertificate));
            let reason = wording::translate(&refusal.to_string()).into_owned();
            Refusal { reason, dismissal }.into()
        })
    }

    /// Returns the response to a standby agent's probe. Catches up with the leader first, unless the response leaves
    /// the agent on standby.
    async fn probe(&mut self) -> anyhow::Result<Dismissal> {
        let response = self.gateway.replica.state().probe(&self.cluster, &self.key);
        if matches!(response, Dismissal::Standby { occupancy: Occupancy::Active, .. }) {
            return Ok(response);
        }
        self.catch_up().await?;
        Ok(self.gateway.replica.state().probe(&self.cluster, &self.key))
    }

    pub(super) async fn catch_up(&mut self) -> anyhow::Result<()> {
        match tokio::time::timeout(BARRIER, self.gateway.replica.read_barrier()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(refused(&error.to_string())),
            Err(_) => Err(refused("timed out waiting for this hub to catch up with the leader")),
        }
    }

    /// Returns an error if this admitted session has been replaced by another key, a newer agent process or a session
    /// on another hub.
    pub(super) fn ensure_current(&self) -> anyhow::Result<()> {
        if !self.admitted {
            return Ok(());
        }
        let state = self.gateway.replica.state();
        if let Some(dismissal) = state.dismissal(&self.cluster, &self.key, self.incarnation) {
            let reason = match dismissal {
                Dismissal::Revoked => "an agent with another key has enrolled for the cluster",
                Dismissal::Removed => "the Cluster was deleted",
                Dismissal::OutdatedCertificate => "a newer certificate has replaced the agent's certificate",
                _ => "another agent process has taken over",
            };
            bail!("the hub no longer accepts this agent: {reason}");
        }
        let hub = state.cluster(&self.cluster).and_then(|record| record.session);
        match hub.filter(|hub| *hub != self.gateway.node) {
            Some(hub) => bail!("the agent has a newer session with hub {hub}"),
            None => Ok(()),
        }
    }

    /// Returns the last frame of a session that ends with `error`, if the agent needs one.
    pub(super) fn last_frame(&self, error: &anyhow::Error) -> Option<HubControl> {
        if self.admitted {
            // The local state already includes this session's admission, so any dismissal in it is newer and can be
            // trusted.
            let dismissal = self.gateway.replica.state().dismissal(&self.cluster, &self.key, self.incarnation);
            return dismissal.map(HubControl::Dismissed);
        }
        Some(match error.downcast_ref::<Refusal>() {
            Some(Refusal { dismissal: Some(dismissal), .. }) => HubControl::Dismissed(*dismissal),
            _ => HubControl::Refused { reason: error.to_string(), retry: Retry::Later },
        })
    }
}

/// Returns whether a session ended with the response to a probe, which is routine.
pub(in crate::gateway) fn is_probe(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Refusal { dismissal: Some(Dismissal::Standby { .. }), .. }))
}

/// Returns a temporary rejection, after which the agent tries another hub or retries later.
pub(super) fn refused(reason: &str) -> anyhow::Error {
    Refusal { reason: reason.to_owned(), dismissal: None }.into()
}
