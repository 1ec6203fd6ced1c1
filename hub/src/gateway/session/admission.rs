//! Admits the agent of a session, ends the session when another process replaces it, and reports the reason to the agent.
//!
//! Invariant: a hub keeps an admitted session only while its state names that process and this hub.

use std::time::Duration;

use anyhow::bail;
use windlass_hub_core::wording;
use windlass_protocol::{
    ids::Incarnation,
    message::{Dismissal, HubControl, Occupancy, Retry},
};

use super::{Answer, Session};
use crate::gateway::outbox::Admission;

/// Time limit of the fresh read before an agent is refused permanently.
const BARRIER: Duration = Duration::from_secs(2);

/// The agent is not admitted.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
struct Refusal {
    reason: String,
    retry: Retry,
    /// The typed reason, for agents that know it.
    dismissal: Option<Dismissal>,
}

impl Session {
    pub(super) async fn admit(&mut self, incarnation: Incarnation) -> anyhow::Result<()> {
        if self.gateway.is_cut_off() {
            return Err(refused("this hub has lost the others"));
        }
        if self.takes_dismissals && incarnation == Incarnation::ZERO {
            let dismissal = Some(self.probe().await?);
            return Err(Refusal { reason: "probe of a standby".to_owned(), retry: Retry::Later, dismissal }.into());
        }
        self.incarnation = incarnation;
        self.admissible().await?;
        let (outbox, cluster) = (self.gateway.outbox.clone(), self.cluster.clone());
        let admission = Admission { cluster, incarnation, serial: self.serial, key: self.key };
        self.waiting = Some(Box::pin(async move { Answer::Admitted(outbox.connected(admission).await) }));
        Ok(())
    }

    /// A refusal stops the agent, so it needs a fresh read: a replica that is behind may not know what another hub has signed.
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
            Refusal { reason, retry: refusal.retry(), dismissal }.into()
        })
    }

    /// Returns the response to a probe. Every response that makes the standby act comes from a fresh read.
    async fn probe(&mut self) -> anyhow::Result<Dismissal> {
        let response = self.gateway.replica.state().probe(&self.cluster, &self.key);
        if matches!(response, Dismissal::Standby { occupancy: Occupancy::Active, .. }) {
            return Ok(response);
        }
        self.catch_up().await?;
        Ok(self.gateway.replica.state().probe(&self.cluster, &self.key))
    }

    async fn catch_up(&mut self) -> anyhow::Result<()> {
        match tokio::time::timeout(BARRIER, self.gateway.replica.read_barrier()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(refused(&error.to_string())),
            Err(_) => Err(refused("the hub could not read what is current in time")),
        }
    }

    /// Fails if the state names another key, a newer process or another hub for an admitted session.
    pub(super) fn ensure_current(&self) -> anyhow::Result<()> {
        if !self.admitted {
            return Ok(());
        }
        let state = self.gateway.replica.state();
        if let Some(dismissal) = state.dismissal(&self.cluster, &self.key, self.incarnation) {
            bail!("the agent is no longer admitted: {dismissal:?}");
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
            // The state has admitted this session, so a reason against it is newer and needs no fresh read.
            let dismissal = self.gateway.replica.state().dismissal(&self.cluster, &self.key, self.incarnation);
            return dismissal.filter(|_| self.takes_dismissals).map(HubControl::Dismissed);
        }
        Some(match error.downcast_ref::<Refusal>() {
            Some(Refusal { dismissal: Some(dismissal), .. }) if self.takes_dismissals => {
                HubControl::Dismissed(*dismissal)
            }
            Some(refusal) => HubControl::Refused { reason: refusal.reason.clone(), retry: refusal.retry },
            None => HubControl::Refused { reason: error.to_string(), retry: Retry::Later },
        })
    }
}

/// Returns whether a session ended with the response to a probe, which is routine.
pub(in crate::gateway) fn is_probe(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Refusal { dismissal: Some(Dismissal::Standby { .. }), .. }))
}

/// Returns the refusal after which the agent tries another hub, or comes back later.
pub(super) fn refused(reason: &str) -> anyhow::Error {
    Refusal { reason: reason.to_owned(), retry: Retry::Later, dismissal: None }.into()
}
