//! Re-encrypts this hub's data when the operator key is rotated.
//!
//! The hub rereads its key file periodically, and the replicated state selects the current key. When that changes, the
//! leader re-encrypts the Secrets in the state. Each hub re-encrypts its own blobs and keys, and takes new snapshots to
//! drop old log entries. Every pass continues the remaining work, so an interruption is harmless.
//!
//! Each hub records in the state which keys it has and which key its disk uses. Once all hubs have finished, only old
//! backups need the old key.
//!
//! A hub reports a new key only after it has stored its older keys encrypted with it, and a rotation requires those
//! reports. Every hub can therefore restart with only the new key from the moment of the rotation.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use windlass_hub_core::{
    Command,
    command::{ENVELOPE_BYTES_MAX, ENVELOPE_OBJECTS_MAX, ReencryptedSecret},
    state::{KeyId, LoadedKeys},
};
use windlass_hub_state::{
    blobs::Bundles,
    membership,
    replica::Replica,
    sealing::{Sealer, outdated},
    trust::{StoredKeys, Trust},
    wake,
};

/// The interval at which the key file is reread and re-encryption continues.
const PERIOD: Duration = Duration::from_secs(5);
/// How long to wait after a key change for writes that used the old key to commit or fail. It is three times the
/// proposal timeout.
const SETTLED: Duration = Duration::from_secs(30);
/// The maximum total size of the re-encrypted Secrets in one command.
const RESEALED_BYTES: usize = ENVELOPE_BYTES_MAX / 2;

/// The components whose data is re-encrypted when the operator key changes.
#[derive(Debug)]
pub(crate) struct KeyKeeper {
    /// The path of the operator key file.
    pub(crate) file: PathBuf,
    pub(crate) sealer: Arc<Sealer>,
    pub(crate) trust: Arc<Trust>,
    pub(crate) bundles: Bundles,
    pub(crate) replica: Replica,
}

/// The progress of re-encrypting this hub's disk with a new operator key.
#[derive(Debug)]
struct Renewal {
    key: KeyId,
    since: Instant,
    /// The index of the last Raft log entry that may contain data encrypted with an older key.
    clean_after: Option<u64>,
}

/// Keeps this hub's data encrypted with the current operator key, until shutdown.
pub(crate) async fn keep_keys(keeper: KeyKeeper, shutdown: CancellationToken) {
    let (mut renewal, mut stored, mut told) = (None, StoredKeys::default(), String::new());
    loop {
        let looked = shutdown.run_until_cancelled(keeper.reconcile(&mut renewal, &mut stored)).await;
        let Some(looked) = looked else { return };
        let problem = looked.err().map(|error| format!("{error:#}")).unwrap_or_default();
        if !problem.is_empty() && problem != told {
            tracing::error!(
                error = problem,
                "this hub cannot use the current operator key (the key that encrypts the hubs' data)"
            );
        }
        told = problem;
        if shutdown.run_until_cancelled(wake::beat(&keeper.replica, PERIOD)).await.is_none() {
            return;
        }
    }
}

impl KeyKeeper {
    async fn reconcile(&self, renewal: &mut Option<Renewal>, stored: &mut StoredKeys) -> anyhow::Result<()> {
        self.sealer.refresh(&self.file);
        let followed = self.follow(renewal).await;
        let held = self.trust.keep_previous_keys(&self.sealer, &self.replica.state(), stored)?;
        self.publish_keys(held).await?;
        followed?;
        self.sealer.require_in_file().with_context(|| self.file.display().to_string())
    }

    async fn follow(&self, renewal: &mut Option<Renewal>) -> anyhow::Result<()> {
        let key = match self.sealer.key_id() {
            Ok(key) => key,
            Err(error) => {
                self.transfer_leadership().await;
                return Err(error.into());
            }
        };
        if self.replica.is_leader() {
            self.reseal_secrets(key).await?;
        }
        if self.trust.disk_key(key)? == key {
            *renewal = None;
            return Ok(());
        }
        self.renew_disk(key, renewal).await
    }

    /// Transfers leadership to a hub that has the current operator key. Without it, this hub cannot decrypt repository
    /// credentials and so cannot plan.
    async fn transfer_leadership(&self) {
        let state = self.replica.state();
        let Some(key) = state.group_key().filter(|_| self.replica.is_leader()) else { return };
        let voters = self.replica.raft().status().borrow().voters.clone();
        let holds = |node: &u64| state.held_keys(*node).is_some_and(|keys| keys.held.contains(&key.id));
        for node in voters.into_keys().filter(holds) {
            match membership::yield_leadership(&self.replica, Some(node)).await {
                Ok(()) => return,
                Err(reason) => tracing::warn!(
                    node,
                    reason,
                    "failed to transfer leadership to a hub that has the current encryption key (operator key)"
                ),
            }
        }
    }

    /// Re-encrypts with `key` all Secrets in the state that use an older operator key.
    async fn reseal_secrets(&self, key: KeyId) -> anyhow::Result<()> {
        let state = self.replica.state();
        let (mut secrets, mut bytes) = (Vec::new(), 0);
        for (name, record, sealed) in outdated(&state, key) {
            let resealed = self.sealer.reseal_secret(key, &name.name, sealed)?;
            if secrets.len() == ENVELOPE_OBJECTS_MAX || bytes + resealed.len() > RESEALED_BYTES {
                self.propose_secrets(std::mem::take(&mut secrets)).await?;
                bytes = 0;
            }
            bytes += resealed.len();
            let (key, uid, revision) = (name.clone(), record.uid.clone(), record.revision);
            secrets.push(ReencryptedSecret { key, uid, revision, sealed: resealed });
        }
        self.propose_secrets(secrets).await
    }

    async fn propose_secrets(&self, secrets: Vec<ReencryptedSecret>) -> anyhow::Result<()> {
        if secrets.is_empty() {
            return Ok(());
        }
        let count = secrets.len();
        self.replica.propose("hub", "keys", Vec::new(), Command::Reseal { secrets }).await?;
        tracing::info!(count, "re-encrypted Secrets with the current operator key");
        Ok(())
    }

    /// Performs the next step of re-encrypting this hub's disk with `key`. The hub's issuing key is re-encrypted last,
    /// which marks completion.
    async fn renew_disk(&self, key: KeyId, renewal: &mut Option<Renewal>) -> anyhow::Result<()> {
        let renewal = match renewal {
            Some(renewal) if renewal.key == key => renewal,
            other => other.insert(Renewal { key, since: Instant::now(), clean_after: None }),
        };
        self.trust.begin_reencryption(key)?;
        let bundles = self.bundles.clone();
        tokio::task::spawn_blocking(move || bundles.reseal(key)).await??;
        if renewal.since.elapsed() < SETTLED || outdated(&self.replica.state(), key).next().is_some() {
            return Ok(());
        }
        let status = self.replica.raft().status().borrow().clone();
        // The reported applied index can lag behind the state in which no Secret needed an older key.
        let clean_after = *renewal.clean_after.get_or_insert_with(|| status.last_log.unwrap_or_default());
        if status.purged.is_none_or(|purged| purged < clean_after) {
            // This takes two snapshots, because the log is only purged up to the older one.
            self.replica.raft().compact().await;
            return Ok(());
        }
        self.trust.finish_reencryption(&self.sealer, key)?;
        tracing::info!(key_id = %key, "finished re-encrypting this hub's data with the current operator key");
        Ok(())
    }

    /// Records in the replicated state which operator keys this hub has, if the record is out of date.
    async fn publish_keys(&self, held: Vec<KeyId>) -> anyhow::Result<()> {
        let (state, node) = (self.replica.state(), self.replica.raft().identity().node);
        let disk = self.sealer.key_id().map_or_else(|_| self.trust.sealed_with(), |key| self.trust.disk_key(key))?;
        let keys = LoadedKeys { held, disk };
        let is_known = state.held_keys(node) == Some(&keys) || state.hub(node).is_none_or(|hub| hub.removed);
        let command = Command::ReportKeys { node, keys };
        let has_leader = self.replica.raft().status().borrow().leader.is_some();
        if is_known || !has_leader {
            return Ok(());
        }
        if let Err(error) = self.replica.propose("hub", "keys", Vec::new(), command).await {
            tracing::debug!(%error, "failed to tell the other hubs which operator keys (encryption keys) this hub has; retrying");
        }
        Ok(())
    }
}
