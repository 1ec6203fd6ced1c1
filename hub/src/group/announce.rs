//! Keeps this hub's name, addresses and version up to date in the replicated state.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use windlass_hub_core::{Command, STATE_VERSION, command::HubAnnouncement};
use windlass_hub_state::{
    membership::SOFTWARE,
    replica::Replica,
    wake::{Input, Wakeup},
};
use windlass_model::ids::Digest;

use crate::config::Config;

/// The interval at which the hub retries an announcement.
const PERIOD: Duration = Duration::from_secs(1);

/// Returns this hub's name, addresses and version, for its record in the replicated state.
#[must_use]
pub fn announcement(config: &Config, node: Option<u64>, agents: Vec<String>) -> HubAnnouncement {
    let name = config.name.clone().unwrap_or_else(|| match node {
        Some(node) => format!("hub-{node}"),
        None => String::new(),
    });
    HubAnnouncement {
        name,
        address: config.advertise_peers.clone().unwrap_or_default(),
        agents,
        software: SOFTWARE.to_owned(),
        state_version: STATE_VERSION,
    }
}

/// Proposes `hub` whenever this hub's record in the replicated state differs from it, until shutdown.
pub async fn announce(replica: Replica, key: Digest, hub: HubAnnouncement, shutdown: CancellationToken) {
    let identity = replica.raft().identity();
    let (mut wakeup, mut refused) = (Wakeup::new(&replica), false);
    loop {
        let known = replica.state().hub(identity.node).cloned();
        let current = known.is_some_and(|record| {
            record.removed
                || (record.name == hub.name
                    && record.address == hub.address
                    && record.agents == hub.agents
                    && record.software == hub.software
                    && record.state_version == hub.state_version)
        });
        let leader = replica.raft().status().borrow().leader.is_some();
        if !current && leader {
            let store = *identity.store.as_bytes();
            let command = Command::AnnounceHub { node: identity.node, store, key, hub: hub.clone() };
            if let Err(error) = replica.propose("hub", "announce", Vec::new(), command).await
                && !std::mem::replace(&mut refused, true)
            {
                tracing::warn!(%error, "failed to publish this hub's addresses and version to the hub cluster; retrying");
            }
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(PERIOD), if !current && leader => {}
            _ = wakeup.wait(Input::Changes, None), if current || !leader => {}
        }
    }
}
