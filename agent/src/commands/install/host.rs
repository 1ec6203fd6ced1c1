//! The files that a kit installs on a host.
//!
//! Invariant: a kit never replaces the binary, the unit or the settings of an agent that has enrolled, because that agent may
//! have been upgraded or configured since. Only a binary that predates kits is replaced, because it could not enrol.

use std::{
    fs,
    os::unix::fs::{DirBuilderExt as _, chown},
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;
use windlass_airgap::kit::{Kit, KitSecrets, REGISTRY_DEFAULT, knows_kits};
use windlass_images::RegistryListener;

use super::{
    InstallArgs,
    kubeconfig::AdminAccess,
    service::{AgentService, replace_file, service_user},
};
use crate::{
    cluster::SERVICE_ACCOUNT,
    config::Config,
    control,
    identity::IdentityStorage,
    site::registry::{self, RegistryAccess},
};

/// The plan for one host.
pub(super) struct Host {
    pub(super) service: AgentService,
    /// The configuration with which the command reaches the agent's data.
    pub(super) config: Config,
    admin: AdminAccess,
    copies_kubeconfig: bool,
    is_enrolled: bool,
    keeps_settings: bool,
}

impl Host {
    /// Checks that the kit can be installed on this host. It changes nothing.
    pub(super) async fn inspect(
        args: &InstallArgs,
        config: Config,
        kit: &KitSecrets,
        admin: AdminAccess,
    ) -> Result<Self> {
        let (service, existing) = AgentService::locate(args.prefix.as_deref(), &config)?;
        let (data, file) = (service.data.clone(), service.settings.display());
        let enrolment = IdentityStorage::Folder(data.clone()).enrolment().await?;
        if let Some(other) = enrolment.as_ref().filter(|enrolled| enrolled.cluster_uid != kit.cluster_uid) {
            let own = format!("{} (UID {})", kit.cluster, kit.cluster_uid);
            let other = format!("{} (UID {})", other.cluster, other.cluster_uid);
            bail!("the kit is for the Cluster {own}, but {} belongs to the agent of {other}", data.display());
        }
        // A certificate comes with its key, which is among the other settings.
        let keeps_settings = existing.air_gapped && (enrolment.is_some() || !existing.others.is_empty());
        let registry_certificate_file = existing.registry_certificate_file.filter(|_| keeps_settings);
        ensure!(
            config.registry_certificate_file.is_none() || config.registry_certificate_file == registry_certificate_file,
            "to serve the images over TLS, set registry_certificate_file and registry_key_file in {file} after the \
             installation"
        );
        let (mut listen_registry, copy) = (existing.listen_registry, &service.kubeconfig);
        if keeps_settings {
            let is_same = args.listen_registry.is_none_or(|address| Some(address) == listen_registry);
            ensure!(is_same, "to change the registry's address, edit listen_registry in {file} and restart the agent");
            let is_own = existing.kubeconfig.as_ref() == Some(copy);
            ensure!(is_own, "{file} does not name the kubeconfig {}; change it, or move it away", copy.display());
        } else {
            listen_registry =
                args.images.is_unset().then(|| args.listen_registry.or(kit.registry).unwrap_or(REGISTRY_DEFAULT));
        }
        let registry_allow_plaintext = if keeps_settings {
            config.registry_allow_plaintext || existing.others.contains_key("registry_allow_plaintext")
        } else {
            // The kit's author has accepted the kit's own address.
            let exposed = listen_registry.filter(|address| !address.ip().is_loopback());
            let is_accepted =
                args.registry_allow_plaintext || config.registry_allow_plaintext || exposed == kit.registry;
            ensure!(
                exposed.is_none() || is_accepted,
                "--listen-registry would serve the images without TLS, so other hosts could read the password and replace \
                 images: pass --registry-allow-plaintext, or keep the default address and set up TLS in {file} afterwards"
            );
            exposed.is_some()
        };
        if !control::is_served(&data).await? {
            listen_registry.map(RegistryListener::bind).transpose().context("pass another --listen-registry")?;
        }
        let key_file =
            existing.checkpoint_key_file.or_else(|| config.checkpoint_key_file.clone().filter(|_| !keeps_settings));
        let (checkpoint_key_file, root_pin) =
            (key_file.map(std::path::absolute).transpose()?, Some(kit.root_pin.clone()));
        Ok(Self {
            service,
            config: Config {
                air_gapped: true,
                root_pin,
                data,
                listen_registry,
                checkpoint_key_file,
                registry_certificate_file,
                registry_allow_plaintext,
                ..config
            },
            admin,
            copies_kubeconfig: args.copy_kubeconfig,
            is_enrolled: enrolment.is_some(),
            keeps_settings,
        })
    }

    /// Creates the service's user and its ServiceAccount, and writes the files, except in a dry run. Returns whether a file differs.
    pub(super) async fn write_files(&self, kit: &Kit, is_dry_run: bool, done: &mut Vec<String>) -> Result<bool> {
        let AgentService { binary, kubeconfig, unit, .. } = &self.service;
        let credentials = if self.copies_kubeconfig {
            self.admin.copy()
        } else if let Some(installed) = Box::pin(self.admin.installed_account(kubeconfig)).await {
            installed
        } else if is_dry_run {
            let (namespace, name) = SERVICE_ACCOUNT;
            done.push(format!("Would create the ServiceAccount {namespace}/{name} with the role cluster-admin"));
            String::new()
        } else {
            let created = Box::pin(self.admin.create_account(kubeconfig, done)).await;
            created.context("cannot set up the agent's ServiceAccount (--copy-kubeconfig needs none)")?
        };
        let user = (unit.is_ok() && !is_dry_run).then(|| service_user(done)).transpose()?;
        let mut settings =
            format!("air_gapped = true\ndata = {}\nkubeconfig = {}\n", quoted(&self.config.data), quoted(kubeconfig));
        settings.extend(self.config.listen_registry.map(|address| format!("listen_registry = \"{address}\"\n")));
        if self.config.registry_allow_plaintext {
            settings.push_str("registry_allow_plaintext = true\n");
        }
        settings.extend(
            self.config.checkpoint_key_file.iter().map(|file| format!("checkpoint_key_file = {}\n", quoted(file))),
        );
        let other = fs::read(binary).ok().filter(|installed| *installed != kit.binary);
        let keeps_binary = self.is_enrolled && other.is_some_and(|installed| !predates_kit(&installed, &kit.binary));
        let mut files = vec![
            (binary, kit.binary.as_slice(), (0o755, None), keeps_binary),
            (kubeconfig, credentials.as_bytes(), (0o600, user), false),
            (&self.service.settings, settings.as_bytes(), (0o644, None), self.keeps_settings),
        ];
        files.extend(unit.as_ref().ok().map(|unit| (unit, kit.unit.as_bytes(), (0o644, None), self.is_enrolled)));
        let mut is_changed = false;
        for (path, content, access, is_kept) in files {
            if (is_kept && path.exists()) || fs::read(path).is_ok_and(|stored| stored == content) {
                done.push(format!("{} {}", if is_dry_run { "Would keep" } else { "Kept" }, path.display()));
            } else if is_dry_run {
                done.push(format!("Would write {}", path.display()));
                is_changed = true;
            } else {
                replace_file(path, content, access).with_context(|| format!("cannot write {}", path.display()))?;
                done.push(format!("Wrote {}", path.display()));
                is_changed = true;
            }
        }
        if !is_dry_run {
            // The kubeconfig may be from an installation without systemd.
            chown(kubeconfig, user, None)
                .with_context(|| format!("cannot change the owner of {}", kubeconfig.display()))?;
        }
        if keeps_binary {
            let advice = "export with --agent-binary, and run `windlass-agent upgrade DIR`";
            done.push(format!("Warning: the installed agent differs from the kit's. To upgrade it, {advice}."));
        }
        self.adopt_registry(&kit.secrets, is_dry_run, user, done).map(|()| is_changed)
    }

    /// Gives a new registry the password that was printed with the kit. An existing one keeps the password that its nodes have.
    fn adopt_registry(
        &self,
        kit: &KitSecrets,
        is_dry_run: bool,
        user: Option<u32>,
        done: &mut Vec<String>,
    ) -> Result<()> {
        let Config { data, listen_registry: address @ Some(_), .. } = &self.config else { return Ok(()) };
        let access = RegistryAccess { address: kit.registry, password: kit.keys.registry_password(), has_tls: false };
        let stored = registry::read_access(data)?;
        if *address != kit.registry || stored.as_ref().is_some_and(|stored| *stored != access) {
            let warning = "Warning: the nodes need the settings that `windlass-agent registry` prints, not the kit's.";
            done.push(warning.to_owned());
        }
        if stored.is_none() && !is_dry_run {
            // systemd gives a new directory to the service's user.
            fs::DirBuilder::new().recursive(true).mode(0o700).create(data)?;
            let path = data.join(registry::FILE);
            replace_file(&path, &serde_json::to_vec(&access)?, (0o600, user))
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}

/// Returns whether the installed binary knows no kits, although the kit's does.
fn predates_kit(installed: &[u8], offered: &[u8]) -> bool {
    !knows_kits(installed) && knows_kits(offered)
}

/// Returns a path as a TOML string, which has the syntax of one in JSON.
fn quoted(path: &Path) -> String {
    json!(path.to_string_lossy()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_binary_that_knows_no_kits_is_outdated() {
        let current = b"1 WINDLASS_AGENT_LISTEN_REGISTRY";
        assert!(predates_kit(b"WINDLASS_AGENT_LISTEN_METRICS", current));
        assert!(!predates_kit(b"2 WINDLASS_AGENT_LISTEN_REGISTRY", current) && !predates_kit(current, b"another"));
    }
}
