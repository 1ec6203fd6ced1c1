//! Restores a backup into an empty directory as the first hub of a new hub cluster.
//!
//! The new hub cluster has its own cluster ID, store and issuing key, and keeps the old trust domain and root CA. Its
//! state is the backup's state after [`Command::Restored`], which raises the epoch, advances the revision past any that
//! the old hubs can have issued, and makes this hub the only member.
//!
//! All files are built in a temporary subdirectory and then moved into place. The store is moved last, so `serve` never
//! starts on a partial restore.

use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use serde_json::json;
use windlass_decide::hubs::recovery::RestoredCredentials;
use windlass_formats::{json, time::Millis};
use windlass_hub_api::accounts::{
    ADMIN_ACCOUNT, AdminToken, list_credentials, new_accounts, open_accounts, token_hash,
};
use windlass_hub_core::{
    Command, Envelope, State,
    command::{HubAnnouncement, Write},
    holds::HoldCommand,
    snapshot, state,
};
use windlass_hub_state::{live::snapshot_source, sealing::Sealer, trust::Trust};
use windlass_model::{
    backup::Header,
    ids::{Digest, Epoch, RequestId, StateRevision},
};
use windlass_raft::{Peer, write_initial_snapshot};
use windlass_store::{
    Identity, Store, StoreId, StoreOptions,
    blobs::{BlobDigest, BlobOptions, BlobStore},
    disk,
};
use windlass_transport::identity::RootPin;

use super::{
    BackupError, StateHash,
    credentials::{self, BackupTokens},
    notifications,
    records::{End, Record, RecordReader},
};
use crate::{
    config::{AUTOMATIC_BACKUPS, Config},
    group::announce::announcement,
    init::{RESTORING, write_kubeconfig},
};

/// The subdirectories of a restore, in the order in which they are moved into place. `store` completes the restore.
const PARTS: [&str; 4] = ["blobs", "trust", "snapshots", "store"];
const NODE: u64 = 1;
/// The size at which a batch of restored blobs is written. Each batch costs one file and one fsync.
const BATCH_BYTES: usize = 16 << 20;
const BATCH_BLOBS: usize = 10_000;

/// The result of a successful restore.
#[derive(Debug)]
pub struct RestoreSummary {
    /// The header of the restored backup.
    pub header: Header,
    pub cluster_id: String,
    pub epoch: Epoch,
    pub revision: StateRevision,
    /// The fingerprint of the root CA that agents pin. A restore does not change it.
    pub pin: RootPin,
    /// The number of blobs restored.
    pub blobs: u64,
    /// The number of referenced blobs that the backup did not contain.
    pub missing: u64,
    /// The new admin token and the path of its kubeconfig, if a new token was requested.
    pub admin: Option<(AdminToken, PathBuf)>,
    /// The credentials from the backup that are valid or suspended.
    pub credentials: RestoredCredentials,
}

/// Whether a restore keeps the admin token from the backup or replaces it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AdminAccess {
    /// Keep the admin token from the backup.
    #[default]
    Keep,
    NewToken,
}

/// The parts of a backup that a restore replaces or leaves out.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions {
    pub access: AdminAccess,
    pub tokens: BackupTokens,
    pub omits_notifications: bool,
}

/// Restores a backup into `config.data` as the first hub of a new hub cluster. Blocks the calling thread.
///
/// # Errors
/// Fails if the directory is not empty or the backup cannot be read. A partial restore is removed.
pub fn restore(
    config: &Config,
    sealer: &Arc<Sealer>,
    input: impl Read,
    options: RestoreOptions,
    now: Millis,
) -> Result<RestoreSummary, BackupError> {
    check_target(config)?;
    // Check the key before creating any files.
    let reader = RecordReader::start(input, sealer)?;
    let made = !config.data.exists();
    let partial = config.data.join(RESTORING);
    let result = (|| {
        clear(&config.data)?;
        disk::create_directory(&partial)?;
        let aside = Config { data: partial.clone(), ..config.clone() };
        let restored = fill(&aside, sealer, reader, options, now)?;
        publish(&config.data, &partial)?;
        Ok(restored)
    })();
    match result {
        Ok(mut restored) => {
            if let Some((token, path)) = &mut restored.admin {
                let roots = config.data.join("trust/root.pem");
                let roots = fs::read_to_string(&roots).map_err(BackupError::file("read", &roots))?;
                *path = write_kubeconfig(config, &roots, token)?;
            }
            Ok(restored)
        }
        Err(error) => {
            // Report the original error. The next attempt removes any files that cannot be removed now.
            let _ = clear(&config.data);
            if made {
                let _ = fs::remove_dir(&config.data);
            }
            Err(error)
        }
    }
}

/// Checks that the data directory is empty, except for the operator key, automatic backups and an interrupted restore.
fn check_target(config: &Config) -> Result<(), BackupError> {
    let directory = &config.data;
    if let Some(identity) = Store::peek(&directory.join("store"))? {
        let found = format!("node {} of hub cluster {}", identity.node, identity.cluster);
        return Err(BackupError::NotEmpty { directory: directory.clone(), found });
    }
    let interrupted = directory.join(RESTORING).exists();
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(BackupError::file("list", directory)(error)),
    };
    for entry in entries {
        let path = entry.map_err(BackupError::file("list", directory))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let ours = name == RESTORING || (interrupted && PARTS.contains(&name.as_str()));
        if path != config.operator_key_file && name != "lost+found" && name != AUTOMATIC_BACKUPS && !ours {
            return Err(BackupError::NotEmpty { directory: directory.clone(), found: name });
        }
    }
    Ok(())
}

/// Removes the files of an interrupted restore. Does nothing unless the `.restoring` subdirectory exists.
fn clear(directory: &Path) -> Result<(), BackupError> {
    let partial = directory.join(RESTORING);
    if !partial.exists() {
        return Ok(());
    }
    for path in PARTS.iter().map(|part| directory.join(part)).chain([partial]) {
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(BackupError::file("remove", path)(error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Moves the restored subdirectories from `partial` into `directory`, with the store last.
fn publish(directory: &Path, partial: &Path) -> Result<(), BackupError> {
    for part in PARTS {
        let from = partial.join(part);
        disk::sync_directory(&from)?;
        fs::rename(&from, directory.join(part)).map_err(BackupError::file("rename", &from))?;
        disk::sync_directory(directory)?;
    }
    fs::remove_dir(partial).map_err(BackupError::file("remove", partial))?;
    disk::sync_directory(directory)?;
    Ok(())
}

fn fill<R: Read>(
    config: &Config,
    sealer: &Arc<Sealer>,
    reader: RecordReader<R>,
    options: RestoreOptions,
    now: Millis,
) -> Result<RestoreSummary, BackupError> {
    let Content { header, mut state, end } = read(&config.data.join("blobs"), reader)?;
    let serial = sealer.random()?.iter().take(16).fold(0_u128, |serial, byte| serial << 8 | u128::from(*byte)) >> 1;
    let trust = Trust::restore(&config.trust(), sealer, state.trust(), NODE, now, serial)?;
    let identity = Identity { cluster: StoreId::random()?, node: NODE, store: StoreId::random()? };
    let hub = announcement(config, Some(NODE), config.agent_addresses());
    let founder = FirstHub { identity, key: trust.issuer_digest(), hub: &hub, now };
    let admin = take_over(sealer, &mut state, founder, options.access)?;
    if options.omits_notifications {
        for command in notifications::removals(&state) {
            apply_command(sealer, &mut state, now, command)?;
        }
    }
    let may_be_copy = state.succession() == windlass_hub_core::holds::Succession::Unconfirmed;
    for command in windlass_hub_api::accounts::suspend_credentials(&state, sealer, now, may_be_copy)? {
        apply_command(sealer, &mut state, now, command)?;
    }
    let revokes = options.tokens == BackupTokens::Revoke;
    if revokes {
        for command in credentials::revocations(&state, sealer)? {
            apply_command(sealer, &mut state, now, command)?;
        }
        state.revoke_join_tokens();
    }
    let is_replaced = |account: &str| if account == ADMIN_ACCOUNT { admin.is_some() } else { revokes };
    let mut credentials = list_credentials(&state, sealer, now)?;
    credentials.primary_tokens.retain(|account| !is_replaced(account));
    let (epoch, revision) = (state.meta().epoch, state.meta().revision);
    let peer = Peer { name: hub.name, address: hub.address };
    write_initial_snapshot(&config.data.join("snapshots"), NODE, peer, snapshot_source(Arc::new(state)))?;
    Store::create(&config.data.join("store"), identity, &StoreOptions::default())?.close();
    Ok(RestoreSummary {
        header,
        cluster_id: identity.cluster.to_string(),
        epoch,
        revision,
        pin: trust.pin(),
        blobs: end.blobs,
        missing: end.missing,
        admin: admin.map(|token| (token, PathBuf::new())),
        credentials,
    })
}

struct Content {
    header: Header,
    state: State,
    end: End,
}

/// Reads a whole backup, loading the state into memory and writing the blobs to the `blobs` directory.
fn read<R: Read>(blobs: &Path, mut reader: RecordReader<R>) -> Result<Content, BackupError> {
    let largest = super::records::RECORD_BYTES_MAX;
    let options = BlobOptions { blob_bytes_max: largest, batch_bytes_max: largest.saturating_mul(2) };
    let blobs = BlobStore::open(blobs, options)?;
    let (mut state, mut hash, mut root) = (snapshot::Reader::default(), StateHash::default(), None);
    let (mut seen, mut batch, mut batch_bytes) = (End::default(), Vec::new(), 0);
    let end = loop {
        match reader.next()? {
            Record::Trust(material) => root = Some(material.roots),
            Record::State(record) => {
                hash.record(&record);
                seen.records += 1;
                state.record(&record)?;
            }
            Record::Blob(digest, content) => {
                seen.blobs += 1;
                seen.blob_bytes += content.len() as u64;
                batch_bytes += content.len();
                batch.push((BlobDigest(digest.0), Bytes::from(content)));
                if batch_bytes >= BATCH_BYTES || batch.len() >= BATCH_BLOBS {
                    drop(blobs.put_batch(std::mem::take(&mut batch))?);
                    batch_bytes = 0;
                }
            }
            Record::End(end) => break end,
        }
    };
    drop(blobs.put_batch(batch)?);
    let header = reader.header().clone();
    let whole = (End { missing: end.missing, ..seen }) == end && hash.finish() == header.state_hash;
    if !whole {
        return Err(BackupError::damaged(
            "the number of records in the backup differs from the number in its final record",
        ));
    }
    let state = state.finish()?;
    if root.as_ref() != Some(&state.trust().roots) {
        return Err(BackupError::damaged(
            "the root certificate in the backup's header differs from the one in the backed-up hub state",
        ));
    }
    Ok(Content { header, state, end })
}

/// The identity and addresses of the first hub of the restored hub cluster.
pub(crate) struct FirstHub<'a> {
    pub(crate) identity: Identity,
    pub(crate) key: Digest,
    pub(crate) hub: &'a HubAnnouncement,
    pub(crate) now: Millis,
}

/// Updates the restored state for the new hub cluster. Returns a new admin token if `access` requests one.
pub(crate) fn take_over(
    sealer: &Sealer,
    state: &mut State,
    founder: FirstHub<'_>,
    access: AdminAccess,
) -> Result<Option<AdminToken>, BackupError> {
    let apply = |state: &mut State, command: Command| apply_command(sealer, state, founder.now, command);
    let known = windlass_hub_core::STATE_VERSION;
    let hub = state::HubRecord {
        store: *founder.identity.store.as_bytes(),
        name: founder.hub.name.clone(),
        address: founder.hub.address.clone(),
        agents: founder.hub.agents.clone(),
        key: founder.key,
        software: founder.hub.software.clone(),
        state_version: known,
        joined_at: founder.now,
        removed: false,
    };
    let Identity { cluster, node, .. } = founder.identity;
    apply(state, Command::Restored { cluster_id: cluster.to_string(), node, hub })?;
    // The version can be raised at once, because this hub is the only member.
    apply(state, Command::RaiseVersion { version: known })?;
    apply(state, HoldCommand::Begin.into())?;
    if access == AdminAccess::Keep {
        return Ok(None);
    }
    let token = AdminToken::new(sealer.random()?);
    let write = replace_admin_token(state, sealer, &token)?;
    apply(state, Command::Write { writes: vec![write] })?;
    Ok(Some(token))
}

/// Returns the write that replaces the admin token and leaves other accounts unchanged.
fn replace_admin_token(state: &State, sealer: &Sealer, token: &AdminToken) -> Result<Write, BackupError> {
    let Some(mut secret) = open_accounts(state, sealer)? else {
        let uid = Digest(sealer.random()?).to_string();
        return Ok(new_accounts(sealer, state.control_namespace(), uid, &[(ADMIN_ACCOUNT, token.expose())])?);
    };
    json::set(&mut secret, &["data", ADMIN_ACCOUNT], json!(token_hash(token.expose())));
    credentials::replace_accounts(state, sealer, secret)
}

/// Applies a command to a state that no hub serves yet.
fn apply_command(sealer: &Sealer, state: &mut State, now: Millis, command: Command) -> Result<(), BackupError> {
    let random = sealer.random()?;
    let mut request = [0; 16];
    request.iter_mut().zip(random).for_each(|(to, from)| *to = from);
    let envelope = Envelope {
        request: RequestId(request),
        subject: "hub".to_owned(),
        source: "restore".to_owned(),
        proposed_at: now,
        preconditions: Vec::new(),
        command,
    };
    state.apply(&envelope).result?;
    Ok(())
}
