//! Updates the TLS configuration of a running hub's listeners when the trusted roots change or its certificate ages or is
//! not valid yet.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use tokio_util::sync::CancellationToken;
use windlass_hub_core::Effect;
use windlass_raft::peers::{PeerTls, Peers};
use windlass_transport::{
    endpoint::{ListenerControl, PeerAdmission, ServerTls},
    https::HttpsControl,
};

use super::Trust;
use crate::{clock, replica::Replica, sealing::Sealer, wake::Wakeup};

/// Interval between checks for changed roots. Polling is needed because installing a snapshot sends no change
/// notification.
const PERIOD: Duration = Duration::from_secs(5);

/// The listeners that present this hub's TLS certificate.
#[derive(Debug)]
pub struct Listeners {
    pub agents: ListenerControl,
    pub api: HttpsControl,
    pub peers: Option<Peers>,
    /// The host names to include in the certificate for agents and API clients.
    pub names: Vec<String>,
}

/// Keeps this hub's keys and listener certificates in line with the trusted roots in the state, until `shutdown` is
/// cancelled.
pub async fn follow_trust_bundle(
    trust: Arc<Trust>,
    sealer: Arc<Sealer>,
    replica: Replica,
    listeners: Listeners,
    shutdown: CancellationToken,
) {
    let mut effects = replica.live().effects();
    loop {
        if let Err(error) = follow(&trust, &sealer, &replica, &listeners) {
            tracing::error!(
                error = format!("{error:#}"),
                "failed to renew this hub's certificates under the hub cluster's current root certificates"
            );
        }
        let deadline = Wakeup::new(&replica).next_beat(PERIOD);
        loop {
            let batch = tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep_until(deadline) => break,
                batch = effects.recv() => batch,
            };
            match batch {
                Ok(batch) if !batch.iter().any(|effect| matches!(effect, Effect::Trust { .. })) => {}
                Ok(_) | Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => break,
                Err(tokio::sync::broadcast::error::RecvError::Closed) => return,
            }
        }
    }
}

fn follow(trust: &Trust, sealer: &Sealer, replica: &Replica, listeners: &Listeners) -> anyhow::Result<()> {
    let state = replica.state();
    let (node, now) = (replica.raft().identity().node, replica.time_of_day());
    let is_due = trust.is_renewal_due(now) || trust.is_premature(clock::latest_time(&state));
    if !trust.follow(state.trust(), sealer, node, now, replica.new_serial()?)? && !is_due {
        return Ok(());
    }
    let identity = trust.hub_identity(node, &listeners.names, now, replica.new_serial()?)?;
    let tls = ServerTls::new(identity, trust.bundle(), PeerAdmission::Enrolment)?;
    listeners.agents.update_tls(&tls).context("cannot update the TLS certificate of the agent listener")?;
    listeners.api.update_tls(&tls).context("cannot update the TLS certificate of the API listener")?;
    if let Some(peers) = &listeners.peers {
        let certificate = trust.hub_identity(node, &[], now, replica.new_serial()?)?;
        peers
            .set_tls(&PeerTls { certificate, bundle: trust.bundle() })
            .context("cannot update the TLS certificate of the hub-to-hub listener")?;
    }
    tracing::info!(version = state.trust().version, "renewed this hub's TLS certificates");
    Ok(())
}
