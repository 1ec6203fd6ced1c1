//! Opens the checkpoint, and keeps a subcommand from opening it in a way that would lock the agent out.
//!
//! With another key, every stored manifest would appear damaged and be removed. As another user, the subcommand would
//! create files that the agent cannot read.

use std::{
    fs,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::PathBuf,
};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};
use windlass_formats::command;

use crate::{
    checkpoint::{self, Checkpoint, DATABASE},
    config::{Config, IdentityStore},
    identity::IdentityStorage,
};

/// The file in the data directory with the [`KeyLocations`] of the last agent process.
const FILE: &str = "key-locations.json";

/// The settings that determine where an agent's keys are.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyLocations {
    checkpoint_key_file: Option<PathBuf>,
    /// The namespace of the identity Secret.
    namespace: Option<String>,
}

impl KeyLocations {
    fn of(config: &Config) -> Self {
        let file = config.checkpoint_key_file.as_ref();
        Self {
            checkpoint_key_file: file.map(|file| std::path::absolute(file).unwrap_or_else(|_| file.clone())),
            namespace: match &config.identity {
                IdentityStore::Folder => None,
                IdentityStore::Secret { namespace } => Some(namespace.clone()),
            },
        }
    }

    fn describe(&self) -> String {
        let file = self.checkpoint_key_file.as_ref().map(|file| command!("--checkpoint-key-file {}", file.display()));
        let secret = self.namespace.as_ref().map(|namespace| command!("--in-cluster --namespace {}", namespace));
        let flags: Vec<String> = file.into_iter().chain(secret).map(String::from).collect();
        if flags.is_empty() { "neither --checkpoint-key-file nor --in-cluster".to_owned() } else { flags.join(" ") }
    }
}

/// Opens the checkpoint with the configured key.
pub(crate) async fn open_checkpoint(config: &Config, identity: &IdentityStorage) -> anyhow::Result<Checkpoint> {
    let secret = match identity {
        IdentityStorage::Secret(secret) => Some(secret),
        IdentityStorage::Folder(_) => None,
    };
    let key = checkpoint::external_key(config.checkpoint_key_file.as_deref(), secret).await?;
    let (folder, cache) = (config.data.clone(), config.limits.checkpoint_cache_bytes);
    tokio::task::spawn_blocking(move || Checkpoint::open_with_key(&folder, cache, key))
        .await
        .context(
            "the agent cannot load its checkpoint (the desired state on its disk), because the loading task failed",
        )?
        .context("cannot load the agent's checkpoint (the desired state on its disk)")
}

/// Records where the running agent keeps its keys. A full disk must not stop the agent, so a failure is only logged.
pub(crate) fn remember_storage(config: &Config) {
    let (path, json) = (config.data.join(FILE), serde_json::to_vec(&KeyLocations::of(config)).unwrap_or_default());
    if fs::read(&path).ok().as_ref() != Some(&json)
        && let Err(error) = fs::write(&path, json)
    {
        tracing::warn!(path = %path.display(), %error, "failed to record where the agent's keys are stored");
    }
}

/// Prepares the data directory of a site whose agent has never run. An existing one is not changed.
pub(crate) fn create_data_directory(config: &Config) -> anyhow::Result<()> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(config.data.join(DATABASE));
    created.with_context(|| format!("cannot create the data directory {}", config.data.display()))
}

/// Checks that an agent has used the data directory, and that this process has that agent's user and keys.
pub(super) fn check_access(config: &Config) -> anyhow::Result<()> {
    let data = config.data.display();
    if config.data.join(DATABASE).try_exists().is_ok_and(|exists| !exists) {
        bail!(
            "{data} is not the data directory of an agent: pass the agent's --data or --config; at a new site, start \
             the agent, or run `windlass-agent report` with --cluster and --root-pin"
        );
    }
    let owner = |path: PathBuf| fs::metadata(path).ok().map(|found| found.uid());
    if let (Some(agent), Some(user)) = (owner(config.data.join(DATABASE)), owner("/proc/self".into()))
        && agent != user
    {
        bail!(
            "no agent is running, and the files in {data} belong to user {agent}; start the agent, or run the \
             command as that user"
        );
    }
    let stored = fs::read(config.data.join(FILE)).ok().and_then(|json| serde_json::from_slice(&json).ok());
    match stored.filter(|stored: &KeyLocations| *stored != KeyLocations::of(config)) {
        Some(stored) => bail!(
            "no agent is running, and the agent of {data} last ran with {}; start the agent, or run the command with \
             the same settings",
            stored.describe()
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subcommand_needs_the_agents_directory_and_key_file() {
        let data = tempfile::tempdir().unwrap();
        let command = Config::embedded(data.path().to_owned(), Vec::new(), None, None);
        assert!(check_access(&command).unwrap_err().to_string().contains("is not the data directory"));
        create_data_directory(&command).unwrap();
        check_access(&command).unwrap();
        let agent = Config { checkpoint_key_file: Some("/etc/key".into()), ..command.clone() };
        remember_storage(&agent);
        check_access(&agent).unwrap();
        let error = check_access(&command).unwrap_err().to_string();
        assert!(error.contains("--checkpoint-key-file /etc/key"), "{error}");
    }
}
