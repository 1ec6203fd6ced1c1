//! Turns the last surviving hub into the only member of a new hub cluster, after a majority is lost for good.
//!
//! The new state is the survivor's snapshot with its whole log applied, followed by the changes of a restore: a new
//! hub cluster ID, a higher epoch and no other member. The hub keeps its node ID, keys, certificates and blobs, so
//! agents reconnect as usual. [`swap`] replaces the Raft files, and [`fence`] stops old members that come back.

pub(crate) mod fence;
pub(crate) mod swap;

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

use anyhow::{Context as _, bail, ensure};
use tokio::runtime::Handle;
use windlass_formats::time::Millis;
use windlass_hub_core::{Envelope, State};
use windlass_hub_state::{
    live::{LiveState, snapshot_source},
    sealing::Sealer,
    trust::{Trust, operator_key},
};
use windlass_model::ids::Epoch;
use windlass_raft::{NodeId, Peer, StoredLog, peers::is_hub_running, write_initial_snapshot};
use windlass_store::{Identity, Store, StoreError, StoreId, StoreOptions, StoreView};
use windlass_transport::clock::system_time;

use self::swap::Swap;
use crate::{
    backup::{AdminAccess, FirstHub, take_over},
    config::Config,
    group::announce::announcement,
    init::write_kubeconfig,
};

/// The confirmation of a recovery, written `CLUSTER/NODE`. It names one member of one hub cluster, so a code that stays
/// in a script or a shell's history cannot start a second recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecoveryCode {
    cluster: StoreId,
    node: NodeId,
}

/// The error for a string that is not a [`RecoveryCode`].
#[derive(Debug, thiserror::Error)]
#[error("expected HUB_CLUSTER_ID/NODE_ID, as printed by `windlass-hub recover` on the surviving hub")]
pub(crate) struct InvalidCode;

impl RecoveryCode {
    pub(crate) const fn of(identity: Identity) -> Self {
        Self { cluster: identity.cluster, node: identity.node }
    }
}

impl fmt::Display for RecoveryCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster, self.node)
    }
}

impl FromStr for RecoveryCode {
    type Err = InvalidCode;

    fn from_str(text: &str) -> Result<Self, InvalidCode> {
        let (cluster, node) = text.split_once('/').ok_or(InvalidCode)?;
        Ok(Self { cluster: cluster.parse().map_err(|_| InvalidCode)?, node: node.parse().map_err(|_| InvalidCode)? })
    }
}

/// Recovers the stopped hub in `config.data` and logs the result. The caller must have the operator's confirmation.
///
/// A minority of running hubs does not prevent it, because the caller cannot stop other Pods. They stop afterwards.
///
/// # Errors
/// Fails if a majority of the members is running, or if the hub's data cannot be read or replaced.
pub(crate) async fn recover(config: &Config) -> anyhow::Result<()> {
    let (config, runtime) = (config.clone(), Handle::current());
    let recovering = tokio::task::spawn_blocking(move || {
        swap::resume(&config.data)?;
        let locks = Exclusive::lock(&config)?;
        let survivor = Survivor::open(&config)?;
        let survey = survivor.survey(&runtime)?;
        if survey.is_majority_running() {
            survey.require_others_lost()?;
        }
        let recovered = survivor.recover(locks, AdminAccess::Keep)?;
        tracing::warn!(
            last_write = %survey.last_write,
            hub_cluster = %recovered.cluster,
            epoch = %recovered.epoch,
            "recovered this hub as the only member of a new hub cluster; later writes are lost. Applications are held: \
             run `windlass recovery review`"
        );
        Ok(())
    });
    recovering.await?
}

/// The relation between a recovery code and a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CodeMatch {
    /// The code names this hub, which has not been recovered yet.
    Pending,
    /// This hub has already been recovered with the code.
    Done,
    /// The code names another hub, or the directory contains no hub.
    OtherHub,
}

/// Finishes an interrupted recovery in the data directory, then compares the directory with `code`.
pub(crate) fn match_code(data: &Path, code: RecoveryCode) -> anyhow::Result<CodeMatch> {
    swap::resume(data)?;
    let store = data.join("store");
    Ok(match Store::peek(&store)? {
        Some(identity) if RecoveryCode::of(identity) == code => CodeMatch::Pending,
        Some(identity) if identity.node == code.node && fence::predecessors(&store)?.contains(&code.cluster) => {
            CodeMatch::Done
        }
        Some(_) | None => CodeMatch::OtherHub,
    })
}

/// The data that a hub would keep in a recovery, and the status of the other members.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) identity: Identity,
    /// The time of the newest write on this hub's disk, by the clock of the hub that proposed it.
    pub(crate) last_write: Millis,
    /// The number of log entries that this hub does not know to be committed.
    pub(crate) unconfirmed_entries: usize,
    pub(crate) others: BTreeMap<NodeId, OtherHub>,
}

/// Another member of the survivor's hub cluster.
#[derive(Debug)]
pub(crate) struct OtherHub {
    pub(crate) peer: Peer,
    pub(crate) is_running: bool,
}

impl Survey {
    /// Returns whether this hub and the hubs that respond are more than half of the members.
    fn is_majority_running(&self) -> bool {
        let lost = self.others.values().filter(|hub| !hub.is_running).count();
        2 * lost <= self.others.len()
    }

    /// Fails if another member is running, because it may have newer writes or be part of a majority.
    pub(crate) fn require_others_lost(&self) -> anyhow::Result<()> {
        let running = self.others.iter().filter(|(_, hub)| hub.is_running);
        let running: Vec<String> = running.map(|(node, hub)| format!("node {node} at {}", hub.peer.address)).collect();
        ensure!(
            running.is_empty(),
            "cannot recover this hub while other hubs respond: {}. Run `windlass hub status` against them. If they \
             have a leader, no recovery is needed: replace the lost hubs. Otherwise stop all surviving hubs, and \
             recover only the one with the newest last write. In a StatefulSet, leave the Pods running, and name that \
             Pod in the annotation windlass.io/recover-from",
            running.join(", ")
        );
        Ok(())
    }
}

/// The result of a recovery.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) cluster: StoreId,
    pub(crate) epoch: Epoch,
    /// The path of the kubeconfig with the new admin token, if one was requested.
    pub(crate) kubeconfig: Option<PathBuf>,
}

/// A hub's data directory, opened for reading. All methods block on disk IO.
#[derive(Debug)]
pub(crate) struct Survivor {
    config: Config,
    identity: Identity,
    sealer: Arc<Sealer>,
    trust: Trust,
    log: StoredLog,
}

/// The locks that keep a hub and other recoveries out of the data directory.
#[derive(Debug)]
pub(crate) struct Exclusive {
    swap: Swap,
    store: Store,
}

impl Exclusive {
    /// Locks the data directory, and verifies the store as a starting hub does.
    pub(crate) fn lock(config: &Config) -> anyhow::Result<Self> {
        let swap = Swap::lock(&config.data)?;
        let options = StoreOptions { expect_node: config.node, ..StoreOptions::default() };
        match Store::open(&config.data.join("store"), &options) {
            Ok(store) => Ok(Self { swap, store }),
            Err(StoreError::Locked { .. }) => bail!(
                "cannot recover {} while its hub is running: stop the hub first. In a StatefulSet, set the \
                 annotation windlass.io/recover-from instead",
                config.data.display()
            ),
            Err(error) => Err(error.into()),
        }
    }
}

impl Survivor {
    /// Reads the hub's keys and log. The hub may be running.
    pub(crate) fn open(config: &Config) -> anyhow::Result<Self> {
        let store = config.data.join("store");
        let identity = Store::peek(&store)?.with_context(|| {
            format!(
                "{} contains no hub data: run this command on a surviving hub, or restore a backup with \
                 `windlass-hub restore`",
                config.data.display()
            )
        })?;
        let sealer = operator_key(&config.trust(), None)?;
        let trust = Trust::load(&config.trust(), &sealer)?;
        let log = StoredLog::read(&StoreView::open(&store)?, &config.data.join("snapshots"))?;
        Ok(Self { config: config.clone(), identity, sealer, trust, log })
    }

    /// Finds this hub's last write, and dials the other members on `runtime`.
    pub(crate) fn survey(&self, runtime: &Handle) -> anyhow::Result<Survey> {
        let others = self.log.members().into_iter().filter(|(node, _)| *node != self.identity.node);
        let probes = others.map(|(node, peer)| async move {
            let is_running = is_hub_running(&peer.address, self.trust.pin()).await?;
            anyhow::Ok((node, OtherHub { peer, is_running }))
        });
        let others = runtime.block_on(futures::future::try_join_all(probes));
        let others = others.context("cannot check whether the other hubs are running")?.into_iter().collect();
        // Avoid loading the state if possible: a running hub in the same container already has it in memory.
        let last = self.log.last_command().map(Envelope::decode);
        let last_write = match last {
            Some(Ok(envelope)) => envelope.proposed_at,
            Some(Err(_)) | None => self.replay()?.state().meta().wall,
        };
        Ok(Survey { identity: self.identity, last_write, unconfirmed_entries: self.log.unconfirmed_entries(), others })
    }

    /// Makes this hub the only member of a new hub cluster. After an error or a crash, the directory either is
    /// unchanged or contains a complete recovery that [`swap::resume`] finishes.
    pub(crate) fn recover(self, locks: Exclusive, access: AdminAccess) -> anyhow::Result<Recovered> {
        let live = self.replay()?;
        let mut state = State::clone(&live.state());
        let node = self.identity.node;
        let known = state.hub(node).cloned().with_context(|| {
            format!("node {node} had not finished joining, so it has no complete copy of the data: restore a backup")
        })?;
        self.sealer.follow(live);
        self.sealer.key_id().context("the operator key file lacks the hub cluster's current key")?;
        let identity = Identity { cluster: StoreId::random()?, node, store: StoreId::random()? };
        // The command may be run without the hub's addresses. A starting hub announces any change.
        let mut hub = announcement(&self.config, Some(node), known.agents.clone());
        (hub.name, hub.address) = (known.name.clone(), known.address.clone());
        let first = FirstHub { identity, key: self.trust.issuer_digest(), hub: &hub, now: system_time() };
        let token = take_over(&self.sealer, &mut state, first, access)?;
        let epoch = state.meta().epoch;

        let Exclusive { swap, store } = locks;
        let staging = swap.stage()?;
        let mut staged = Config { data: staging.clone(), ..self.config.clone() };
        if staged.api.advertise.is_empty() {
            staged.api.advertise.clone_from(&hub.agents);
        }
        let written = token.map(|token| write_kubeconfig(&staged, self.trust.bundle().pem(), &token)).transpose()?;
        let peer = Peer { name: hub.name, address: hub.address };
        write_initial_snapshot(&staging.join("snapshots"), node, peer, snapshot_source(Arc::new(state)))?;
        Store::create(&staging.join("store"), identity, &StoreOptions::default())?.close();
        fence::record_predecessor(&self.config.data.join("store"), self.identity.cluster, &staging.join("store"))?;
        swap.commit(store)?;
        let kubeconfig = written.and_then(|path| Some(self.config.data.join(path.file_name()?)));
        Ok(Recovered { cluster: identity.cluster, epoch, kubeconfig })
    }

    fn replay(&self) -> anyhow::Result<Arc<LiveState>> {
        let live = Arc::new(LiveState::default());
        self.log.replay(live.as_ref())?;
        Ok(live)
    }
}

#[cfg(test)]
mod tests;
