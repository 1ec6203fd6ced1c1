//! Implements `windlass-hub init`, which creates a single-hub cluster with its trust domain, root CA and admin account.
//!
//! A directory that already contains a hub is never initialized again.

use std::{collections::BTreeMap, os::unix::fs::DirBuilderExt as _, path::PathBuf, sync::Arc};

use anyhow::{Context as _, bail};
use ring::rand::{SecureRandom as _, SystemRandom};
use windlass_hub_api::accounts::{ADMIN_ACCOUNT, AdminPassword, AdminToken, new_accounts};
use windlass_hub_core::{Command, STATE_VERSION};
use windlass_hub_state::{
    live::LiveState,
    replica::Replica,
    sealing::Sealer,
    trust::{ADMIN_KUBECONFIG, Trust, TrustError, kubeconfig, operator_key, write_private},
};
use windlass_raft::{NoPeers, Peer, RaftConfig, RaftNode};
use windlass_store::{Identity, Store, StoreId, StoreOptions, disk};
use windlass_transport::{clock::system_time, identity::RootPin, secret_files};

use crate::{
    admin_access::{initial_password, request_own_certificate},
    config::{Config, reachable},
    group::announce::announcement,
};

/// The subdirectory of the data directory in which a restore builds its files. `init` refuses to run while it exists.
pub(crate) const RESTORING: &str = ".restoring";
const FIRST_NODE: u64 = 1;

/// The credentials and file paths that `init` created.
#[derive(Debug)]
pub struct InitSummary {
    /// The fingerprint of the root CA, which agents use to verify the hub when they enrol.
    pub pin: RootPin,
    pub trust_domain: String,
    /// The admin's bearer token. Only the kubeconfig stores it in plain text.
    pub admin_token: AdminToken,
    /// The path of the kubeconfig that contains the admin token.
    pub kubeconfig: PathBuf,
    /// The path of the operator key file, if `init` created it.
    pub operator_key: Option<PathBuf>,
}

/// Creates a new hub cluster in `config.data`, with this hub as its only member.
///
/// # Errors
/// Fails if the directory already contains a hub or an interrupted restore, or if a file cannot be created.
pub async fn init(config: &Config) -> anyhow::Result<InitSummary> {
    let store_folder = config.data.join("store");
    if let Some(identity) = Store::peek(&store_folder)? {
        bail!(
            "{} already contains node {} of hub cluster {}: start it with `windlass-hub serve`, or choose another \
             --data directory",
            config.data.display(),
            identity.node,
            identity.cluster
        );
    }
    if config.data.join(RESTORING).exists() {
        bail!(
            "{} contains an interrupted restore: run `windlass-hub restore` again, or empty the directory",
            config.data.display()
        );
    }
    let random = SystemRandom::new();
    let password = initial_password(config, random_bytes(&random)?)?;
    disk::check_free(&config.data, disk::START_BYTES)?;
    // The directory will contain private keys and all API objects.
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&config.data);
    made.with_context(|| format!("cannot create {}", config.data.display()))?;
    secret_files::protect(&config.data);
    let made_key = !config.operator_key_file.exists();
    let sealer = operator_key(&config.trust(), Some(random_bytes(&random)?))?;
    let cluster = StoreId::random()?;
    let short: String = cluster.to_string().chars().take(12).collect();
    let trust_domain = config.trust_domain.clone().unwrap_or_else(|| format!("windlass-{short}"));
    let serial_random = random.clone();
    let serial = move || u128::from_be_bytes(random_bytes(&serial_random).unwrap_or([1; 16])) >> 1;
    let trust = Trust::create(&config.trust(), &sealer, &trust_domain, FIRST_NODE, system_time(), serial)?;
    let identity = Identity { cluster, node: FIRST_NODE, store: StoreId::random()? };
    let store = tokio::task::spawn_blocking(move || Store::create(&store_folder, identity, &StoreOptions::default()))
        .await
        .context("the thread that creates the Raft store failed")??;
    let admin_token = AdminToken::new(random_bytes(&random)?);
    bootstrap_raft(config, store, &trust, &trust_domain, &sealer, &admin_token, password).await?;
    let kubeconfig = write_kubeconfig(config, trust.bundle().pem(), &admin_token)?;
    let operator_key = made_key.then(|| config.operator_key_file.clone());
    Ok(InitSummary { pin: trust.pin(), trust_domain, admin_token, kubeconfig, operator_key })
}

/// Bootstraps Raft and commits the initial entries: the cluster ID, the root CA, this hub and the admin account.
async fn bootstrap_raft(
    config: &Config,
    store: Store,
    trust: &Trust,
    trust_domain: &str,
    sealer: &Sealer,
    admin_token: &AdminToken,
    password: Option<AdminPassword>,
) -> anyhow::Result<()> {
    let identity = store.identity();
    let live = Arc::new(LiveState::default());
    let raft_config = RaftConfig::new(config.data.join("snapshots"));
    let raft = RaftNode::start(raft_config, store, Arc::clone(&live) as _, Arc::new(NoPeers)).await?;
    let address = config.advertise_peers.clone().unwrap_or_default();
    raft.bootstrap(BTreeMap::from([(FIRST_NODE, Peer { name: "hub-1".to_owned(), address })])).await?;
    let replica = Replica::new(live, raft.clone());
    let uids = (0..3).map(|_| replica.new_uid()).collect::<Result<_, _>>()?;
    let (cluster_id, trust_domain) = (identity.cluster.to_string(), trust_domain.to_owned());
    let bootstrap = Command::Bootstrap { cluster_id, trust_domain, uids };
    replica.propose("hub", "init", Vec::new(), bootstrap).await?;
    // `Bootstrap` is replayed from old logs, so it always starts at the oldest state version.
    replica.propose("hub", "init", Vec::new(), Command::RaiseVersion { version: STATE_VERSION }).await?;
    let namespace = config.control_namespace.as_str();
    if namespace != windlass_model::resource::CONTROL_NAMESPACE {
        let uids = [replica.new_uid()?, replica.new_uid()?];
        let command = Command::SetControlNamespace { name: namespace.to_owned(), uids };
        replica.propose("hub", "init", Vec::new(), command).await?;
    }
    let record = Trust::founding_record(&config.trust())?;
    replica.propose("hub", "init", Vec::new(), Command::SetTrust { trust: record }).await?;
    let announce = Command::AnnounceHub {
        node: FIRST_NODE,
        store: *identity.store.as_bytes(),
        key: trust.issuer_digest(),
        hub: announcement(config, Some(FIRST_NODE), config.agent_addresses()),
    };
    replica.propose("hub", "init", Vec::new(), announce).await?;
    let mut writes =
        vec![new_accounts(sealer, namespace, replica.new_uid()?, &[(ADMIN_ACCOUNT, admin_token.expose())])?];
    if let Some(password) = password {
        writes.push(password.to_write(sealer, namespace, replica.new_uid()?)?);
    }
    writes.push(windlass_decide::settings::enable_cascade_by_default());
    replica.propose("hub", "init", Vec::new(), Command::Write { writes }).await?;
    // The raise has started a snapshot, which must not outlive this function.
    raft.save_snapshot().await;
    raft.shutdown().await;
    Ok(())
}

/// Writes the admin kubeconfig into the data directory and returns its path. The server is the first address that is
/// advertised to users, or the listen address.
///
/// # Errors
/// Returns [`TrustError::Io`] if the file cannot be written.
pub(crate) fn write_kubeconfig(config: &Config, roots: &str, token: &AdminToken) -> Result<PathBuf, TrustError> {
    let server = config.api.advertise.first().cloned().unwrap_or_else(|| reachable(config.listen_api).to_string());
    let path = config.data.join(ADMIN_KUBECONFIG);
    write_private(
        &path,
        kubeconfig(&format!("https://{server}"), roots, token.expose(), &config.control_namespace).as_bytes(),
    )?;
    request_own_certificate(config)?;
    Ok(path)
}

fn random_bytes<const N: usize>(random: &SystemRandom) -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    random.fill(&mut bytes).ok().context("failed to get random bytes from the operating system")?;
    Ok(bytes)
}
