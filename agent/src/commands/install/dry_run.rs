//! `windlass-agent install --dry-run`: lists the files that would change, and makes a dry run of the kit's import.
//!
//! Invariant: the kit's keys are not stored. A host without an agent is left without a data directory.

use std::{
    fs,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use windlass_airgap::kit::Kit;

use super::{InstallArgs, host::Host};
use crate::{
    checkpoint::DATABASE,
    commands::import::{self, ImportArgs, KitTrial},
    config::{ClusterConfig, Config},
    control::{Client, Request},
    site::create_data_directory,
};

/// An empty data directory, which is deleted when the value is dropped.
struct TemporaryData(PathBuf);

impl TemporaryData {
    /// Creates the directory on the disk that `data` will be on, so that the check of the free space applies.
    fn near(data: &Path) -> Result<Self> {
        let path = existing_ancestor(data).join(format!(".windlass-dry-run-{}", std::process::id()));
        fs::DirBuilder::new().mode(0o700).create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self(path))
    }

    /// Takes the space of a file that the installation would add to the same disk, so that the checks count it.
    fn reserve(&self, file: &Path, content: &[u8]) -> Result<()> {
        let disk = |path: &Path| fs::metadata(existing_ancestor(path)).ok().map(|found| found.dev());
        if file.exists() || disk(file) != disk(&self.0) {
            return Ok(());
        }
        fs::write(self.0.join("reserved"), content)
            .with_context(|| format!("the disk has no room for {}", file.display()))
    }
}

fn existing_ancestor(path: &Path) -> &Path {
    // The last ancestor of a relative path is empty.
    path.ancestors().find(|path| path.exists()).unwrap_or_else(|| Path::new("."))
}

impl Drop for TemporaryData {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "failed to delete the directory of the dry run");
        }
    }
}

/// Makes a dry run if the host has no agent yet and will store images, so that a lack of space leaves nothing behind.
pub(super) async fn check_new_host(args: &InstallArgs, (kit, index): (&Kit, &str), host: &Host) -> Result<()> {
    if host.config.listen_registry.is_some() && !host.config.data.join(DATABASE).exists() {
        Box::pin(run(args.clone(), (kit, index.to_owned()), host)).await?;
    }
    Ok(())
}

pub(super) async fn run(args: InstallArgs, (kit, index): (&Kit, String), host: &Host) -> Result<String> {
    let mut steps = Vec::new();
    let is_changed = Box::pin(host.write_files(kit, true, &mut steps)).await?;
    steps.push(host.service.describe_start(&host.config, is_changed).await?);
    let cluster = ClusterConfig::Kubeconfig { path: Some(args.kubeconfig), context: args.context };
    let mut config = Config { cluster, ..host.config.clone() };
    let is_temporary = !config.data.join(DATABASE).exists();
    let temporary = is_temporary.then(|| TemporaryData::near(&config.data)).transpose()?;
    if let Some(temporary) = &temporary {
        temporary.reserve(&host.service.binary, &kit.binary)?;
        (config.data, config.checkpoint_key_file) = (temporary.0.clone(), None);
        create_data_directory(&config)?;
    }
    let mut control = Box::pin(Client::open(config.clone(), None)).await?;
    let knows_kits = control.call::<serde_json::Value>(Request::KitId).await;
    knows_kits.context("the running agent cannot check a kit; stop it for the dry run")?;
    let trial = KitTrial { keys: Box::new(kit.secrets.keys.clone()), index, is_temporary };
    let import = ImportArgs::of_kit(args.directory, args.images, Some(trial));
    let changes = Box::pin(import::run(import, &config, &mut control)).await?;
    Ok(format!("{}\n\n{changes}\nNothing was installed (dry run).", steps.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_takes_the_space_of_a_new_binary_only() {
        let host = tempfile::tempdir().unwrap();
        let temporary = TemporaryData::near(&host.path().join("var/data")).unwrap();
        let sizes =
            || Vec::from_iter(fs::read_dir(&temporary.0).unwrap().map(|it| it.unwrap().metadata().unwrap().len()));
        fs::write(host.path().join("installed"), "agent").unwrap();
        temporary.reserve(&host.path().join("installed"), b"agent").unwrap();
        assert!(sizes().is_empty());
        temporary.reserve(&host.path().join("bin/new"), b"agent").unwrap();
        assert_eq!(sizes(), [5]);
    }
}
