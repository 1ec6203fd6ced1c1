//! The hub connection of a standby process. It probes the hubs without displacing the active agent, and keeps the
//! [`Writer`](windlass_engine::writer::Writer) consistent with the stored identity.

use std::time::Duration;

use anyhow::Context as _;
use tokio::time::{sleep, timeout};
use windlass_engine::writer::Role;
use windlass_model::ids::Incarnation;
use windlass_protocol::{
    handshake,
    message::{AgentControl, Dismissal, HubControl, StreamOpen},
};
use windlass_transport::{
    endpoint::{CloseCode, Dialer},
    identity::TrustBundle,
};

use super::{
    AGENT_SOFTWARE, HELLO_DEADLINE, LATER_ATTEMPT, Uplink, connect,
    renew::{RenewalResult, is_expired, is_untrusted},
    round::round,
    session::open,
};
use crate::identity::{IdentityRecord, Revocation};

/// The pause between probes while a hub's response can make this process active, or no hub responds.
const PROBE_SOON: Duration = Duration::from_secs(2);
/// The pause between probes while the Lease has another holder. A fleet of standbys must not load the hubs with handshakes.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between probes of a revoked identity. A hub that is restored from a backup may accept it again.
const REVOKED_INTERVAL: Duration = Duration::from_secs(600);
/// Most processes become active within this time of their start, and need no probe.
const FIRST_PROBE: Duration = Duration::from_millis(500);
/// The timeout for reloading the stored identity. If it expires, the copy in memory is used.
const RELOAD_DEADLINE: Duration = Duration::from_secs(2);

impl Uplink {
    /// Probes the hubs until the caller drops the future.
    pub(super) async fn stand_by(&mut self, dialer: &Dialer, record: &mut IdentityRecord) -> ! {
        // A revocation cancels the task that received it, so it is stored here.
        self.store_revocation(record).await;
        sleep(FIRST_PROBE).await;
        let mut failures = 0_u32;
        loop {
            self.reload_identity(record).await;
            failures = if self.probe_hubs(dialer, record).await { 0 } else { failures.saturating_add(1) };
            self.store_revocation(record).await;
            let awaits_hub = self.writer.read(|writer, _| writer.awaits_hub());
            let pause = match self.writer.role() {
                Role::Stopped => REVOKED_INTERVAL,
                Role::Active | Role::Standby if failures > 0 => PROBE_SOON.saturating_mul(failures).min(PROBE_INTERVAL),
                Role::Active | Role::Standby if awaits_hub => PROBE_SOON,
                Role::Active | Role::Standby => PROBE_INTERVAL,
            };
            sleep(pause).await;
        }
    }

    /// Stops this process from writing to the cluster, because a hub has rejected its key.
    pub(super) fn revoke(&mut self, revocation: Revocation) {
        if self.writer.role() != Role::Stopped {
            self.writer.update(|writer, _| writer.handle_revoked());
            tracing::error!("{revocation}");
        }
        self.revocation = Some(revocation);
    }

    /// Updates the writer with the record's cluster identity or revocation.
    pub(super) fn adopt_identity(&mut self, record: &IdentityRecord) {
        self.publish_identity(record);
        let Some(enrolled) = &record.enrolled else { return };
        crate::telemetry::set_cluster(&enrolled.cluster);
        self.revocation = None;
        match record.revocation {
            Some(revocation) => self.revoke(revocation),
            None => {
                let roots = TrustBundle::from_pem(&enrolled.roots).ok();
                let domain = roots.as_ref().map_or("", |roots| roots.trust_domain().as_str());
                let lease_scope = format!("{domain}/{}", enrolled.cluster);
                self.writer.update(|writer, _| writer.handle_identity(&enrolled.cluster_uid, &lease_scope));
            }
        }
    }

    /// Reloads the identity from the shared Secret, in which another replica may have stored a certificate, an
    /// enrolment or a revocation.
    pub(super) async fn reload_identity(&mut self, record: &mut IdentityRecord) {
        let Ok(Ok(Some(stored))) = timeout(RELOAD_DEADLINE, self.identity_storage.reload()).await else { return };
        let is_other_key = !stored.has_key_of(record);
        // A revocation that could not be stored still applies.
        if is_other_key || self.revocation.is_none() || self.revocation == record.revocation {
            record.replace_with(stored);
            self.adopt_identity(record);
        }
    }

    async fn store_revocation(&mut self, record: &mut IdentityRecord) {
        if record.revocation == self.revocation {
            return;
        }
        let mut changed = record.clone();
        changed.revocation = self.revocation;
        match self.identity_storage.write(&changed).await {
            Ok(()) => *record = changed,
            Err(error) => tracing::warn!(%error, "failed to store whether the agent's identity is revoked"),
        }
    }

    /// Probes one hub after the other, and returns whether one of them responded.
    async fn probe_hubs(&mut self, dialer: &Dialer, record: &mut IdentityRecord) -> bool {
        for hub in round(&self.hubs(record), self.number(), None, None) {
            match self.probe_hub(dialer, &hub, record).await {
                Ok(()) => return true,
                Err(error) => tracing::warn!(
                    hub,
                    error = format!("{error:#}"),
                    "the standby agent failed to ask the hub whether it may become active"
                ),
            }
        }
        self.writer.update(|writer, now| writer.handle_hubs_unreachable(now));
        false
    }

    async fn probe_hub(&mut self, dialer: &Dialer, hub: &str, record: &mut IdentityRecord) -> anyhow::Result<()> {
        match probe(dialer, hub, record).await {
            Ok(HubControl::Dismissed(Dismissal::Standby { newest, occupancy })) => {
                self.newest = newest;
                self.reinstate(record).await;
                self.writer.update(|writer, now| writer.handle_probed(occupancy, now));
            }
            Ok(HubControl::Dismissed(Dismissal::Revoked)) => self.revoke(Revocation::Revoked),
            Ok(HubControl::Dismissed(Dismissal::Removed)) => self.revoke(Revocation::Removed),
            Ok(HubControl::Refused { reason, .. }) => anyhow::bail!("{reason}"),
            Ok(_) => anyhow::bail!(
                "the hub sent an unexpected response when the standby agent asked whether it may become active"
            ),
            Err(error) if is_expired(record, self.shared.time.now()) || is_untrusted(&error) => {
                self.prove_key(dialer, hub, record).await?
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Requests a new certificate, which a hub issues only for the cluster's current key.
    async fn prove_key(&mut self, dialer: &Dialer, hub: &str, record: &mut IdentityRecord) -> anyhow::Result<()> {
        match self.renew_without_certificate(dialer, hub, record).await? {
            RenewalResult::Yes => self.reinstate(record).await,
            RenewalResult::Never(reason) => {
                tracing::warn!(hub, reason, "the hub refused to renew the certificate for this agent's key");
                self.revoke(Revocation::Revoked);
            }
        }
        Ok(())
    }

    /// Ends a revocation, because a hub has accepted the key.
    async fn reinstate(&mut self, record: &mut IdentityRecord) {
        if self.revocation.take().is_some() {
            tracing::info!("a hub accepts this agent's identity again");
            self.store_revocation(record).await;
            record.revocation = None;
            self.adopt_identity(record);
        }
    }
}

/// Sends a hello message with incarnation zero, which marks it as a probe, and returns the hub's first response.
async fn probe(dialer: &Dialer, hub: &str, record: &IdentityRecord) -> anyhow::Result<HubControl> {
    let connection = connect(dialer, hub, record, LATER_ATTEMPT).await?;
    let (mut send, mut receive) = open(&connection, StreamOpen::Control).await?;
    // A hub reads the hello only after all streams of a session are open.
    let _streams = (open(&connection, StreamOpen::Blobs).await?, open(&connection, StreamOpen::Receipts).await?);
    send.send(&AgentControl::Hello { hello: handshake::hello(AGENT_SOFTWARE), incarnation: Incarnation::ZERO }).await?;
    let response = receive.recv_within::<HubControl>(connection.scaled_timeout(HELLO_DEADLINE)).await?;
    connection.close(CloseCode::DONE, "done");
    response.context("the hub closed the control stream of the agent's connection")
}
