//! The agent's built-in registry: its credential, the requests that fill it, and the search for the images in use.
//!
//! Invariant: layers are removed only after both the stored releases and the cluster's workloads were read completely.

use std::{collections::BTreeSet, fmt, future::pending, io::ErrorKind, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::timeout;
use windlass_airgap::export::ExportOrder;
use windlass_formats::{hex, json};
use windlass_images::{Blob, ImageError, ImageStore, LastImport, Pins, RegistryListener};
use windlass_model::images;
use windlass_transport::{https::SingleCertificate, secret_files};

use super::Site;
use crate::{
    checkpoint::Checkpoint,
    cluster::{ClusterPort, Freshness},
    config::Config,
    identity::write_file,
};

/// The file in the data directory with the [`RegistryAccess`].
pub(crate) const FILE: &str = "registry.json";
const PASSWORD_BYTES: usize = 24;
/// The time allowed for listing all workloads of the cluster.
const LIST_DEADLINE: Duration = Duration::from_secs(30);
/// The kinds whose objects run images, or can do so at any time.
const WORKLOADS: [(&str, &str); 6] = [
    ("", "Pod"),
    ("apps", "Deployment"),
    ("apps", "StatefulSet"),
    ("apps", "DaemonSet"),
    ("batch", "Job"),
    ("batch", "CronJob"),
];

/// The address and the password of the registry. `Debug` hides the password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RegistryAccess {
    /// `None` if the agent last ran without the registry. The nodes' password stays valid for a later start.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) password: String,
    #[serde(default)]
    pub(crate) has_tls: bool,
}

impl fmt::Debug for RegistryAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryAccess").field("address", &self.address).finish_non_exhaustive()
    }
}

/// A request of a subcommand about the built-in registry.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RegistryRequest {
    /// Returns the [`RegistryAccess`], if the agent has a registry.
    Access,
    /// Returns the original registries of the images.
    Origins,
    /// Returns those of the `needed` images that neither `pins` nor the registry has.
    Missing { needed: BTreeSet<String>, pins: Pins },
    /// Returns the names whose tags point at other images now.
    MovedTags(Pins),
    /// Keeps the images of an import from being removed until it has finished.
    Begin { order: ExportOrder, needed: BTreeSet<String>, pins: Pins },
    /// Returns whether the registry has an intact copy of a blob.
    Has(Blob),
    /// Checks that the disk has room for this many bytes.
    CheckSpace(u64),
    /// Returns the free and the total space on the registry's disk.
    Space,
    /// Writes a part of a blob, which is given in Base64.
    Write { blob: Blob, offset: u64, bytes: String },
    /// Points the tags at the images of an export.
    Publish { pins: Pins, is_outdated: bool },
    /// Returns the layers that a report can list.
    Layers,
    /// Removes the layers that nothing needs.
    RemoveUnused,
}

/// The registry of a running agent.
#[derive(Debug)]
pub(crate) struct BuiltInRegistry(Option<(RegistryListener, ImageStore, RegistryAccess, Option<SingleCertificate>)>);

impl BuiltInRegistry {
    /// Binds the configured address, and records it for the subcommands.
    pub(crate) fn bind(config: &Config) -> anyhow::Result<Self> {
        let Some(listener) = config.listen_registry.map(RegistryListener::bind).transpose()? else {
            if config.data.join(FILE).exists()
                && let Err(error) = record_address(config, None)
            {
                tracing::warn!(error = format!("{error:#}"), "failed to record that the registry is off");
            }
            return Ok(Self(None));
        };
        let (tls, access) = (load_certificate(config)?, record_address(config, Some(listener.address()))?);
        Ok(Self(Some((listener, ImageStore::new(&config.data), access, tls))))
    }

    /// Serves the images until the caller drops the future.
    pub(crate) async fn serve(self) -> ! {
        match self.0 {
            Some((listener, store, access, tls)) => listener.serve(store, &access.password, tls).await,
            None => pending().await,
        }
    }
}

fn load_certificate(config: &Config) -> anyhow::Result<Option<SingleCertificate>> {
    let Some((chain, key)) = config.registry_certificate_file.as_ref().zip(config.registry_key_file.as_ref()) else {
        return Ok(None);
    };
    let read = |path: &Path| std::fs::read(path).with_context(|| format!("cannot read {}", path.display()));
    let certificate = SingleCertificate::from_pem(&read(chain)?, &read(key)?);
    certificate.map(Some).context("cannot use registry_certificate_file and registry_key_file")
}

pub(crate) fn read_access(data: &Path) -> anyhow::Result<Option<RegistryAccess>> {
    let path = data.join(FILE);
    match secret_files::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|_| {
            anyhow!("{} is damaged; delete it, restart the agent, and give the nodes the new password", path.display())
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Refuses to start serving plain HTTP on a network address. A registry that already does continues, because its nodes are
/// configured for it.
fn check_plaintext(address: SocketAddr, stored: Option<&RegistryAccess>) -> anyhow::Result<()> {
    let is_in_use = stored.is_some_and(|it| !it.has_tls && it.address.is_some_and(|known| known.ip() == address.ip()));
    ensure!(
        address.ip().is_loopback() || is_in_use,
        "cannot serve images on {address} without TLS, because other hosts could read the password and replace images: set \
         registry_certificate_file and registry_key_file, or registry_allow_plaintext"
    );
    Ok(())
}

/// Stores the registry's address, and creates its password on first use.
fn record_address(config: &Config, address: Option<SocketAddr>) -> anyhow::Result<RegistryAccess> {
    let (data, has_tls) = (config.data.as_path(), config.registry_certificate_file.is_some());
    let stored = read_access(data)?;
    if let Some(address) = address.filter(|_| !has_tls && !config.registry_allow_plaintext) {
        check_plaintext(address, stored.as_ref())?;
    }
    let password = match stored {
        Some(stored) if (stored.address, stored.has_tls) == (address, has_tls) => return Ok(stored),
        Some(stored) => stored.password,
        None => {
            let mut random = [0; PASSWORD_BYTES];
            SystemRandom::new().fill(&mut random).map_err(|_| anyhow!("the system's random source has failed"))?;
            hex::encode(&random)
        }
    };
    let access = RegistryAccess { address, password, has_tls };
    let written = write_file(data, FILE, &serde_json::to_vec(&access)?);
    written.map(|()| access).with_context(|| format!("cannot write {}", data.join(FILE).display()))
}

/// Returns the registry that the agent serves, or will serve when it starts.
fn access(site: &Site) -> anyhow::Result<Option<RegistryAccess>> {
    match (site.config.listen_registry, &site.running) {
        (None, Some(_)) => Ok(None),
        (Some(address), None) => record_address(&site.config, Some(address)).map(Some),
        _ => Ok(read_access(&site.config.data)?.filter(|access| access.address.is_some())),
    }
}

async fn with_store<T: Send + 'static>(
    site: &Site,
    work: impl FnOnce(&ImageStore, LastImport) -> Result<T, ImageError> + Send + 'static,
) -> anyhow::Result<T> {
    let import = site.checkpoint.run(Checkpoint::last_import).await?;
    let last = import.map(|it| LastImport { export: (it.order.epoch.0, it.order.sequence), report: it.report });
    let store = ImageStore::new(&site.config.data);
    Ok(tokio::task::spawn_blocking(move || work(&store, last.unwrap_or_default())).await??)
}

/// Returns the result of a request.
pub(crate) async fn handle(site: &Site, request: RegistryRequest) -> anyhow::Result<Value> {
    Ok(match request {
        RegistryRequest::Access => json!(access(site)?),
        RegistryRequest::Origins => json!(with_store(site, |store, _| store.origins()).await?),
        RegistryRequest::Missing { needed, pins } => {
            json!(with_store(site, move |store, _| store.missing_images(&needed, &pins)).await?)
        }
        RegistryRequest::MovedTags(pins) => json!(with_store(site, move |store, _| store.moved_tags(&pins)).await?),
        RegistryRequest::Begin { order, needed, pins } => {
            let export = (order.epoch.0, order.sequence);
            with_store(site, move |store, last| store.begin_import(last, export, &pins, &needed)).await?;
            Value::Null
        }
        RegistryRequest::Has(blob) => json!(with_store(site, move |store, _| Ok(store.has(&blob))).await?),
        RegistryRequest::CheckSpace(bytes) => {
            with_store(site, move |store, _| store.check_space(bytes)).await?;
            Value::Null
        }
        RegistryRequest::Space => json!(with_store(site, |store, _| store.space()).await?),
        RegistryRequest::Write { blob, offset, bytes } => {
            let bytes = STANDARD.decode(bytes)?;
            with_store(site, move |store, _| store.write(&blob, offset, &bytes)).await?;
            Value::Null
        }
        RegistryRequest::Publish { pins, is_outdated } => {
            with_store(site, move |store, _| store.publish(&pins, is_outdated)).await?;
            Value::Null
        }
        RegistryRequest::Layers => {
            let (names, _) = stored_images(site).await?;
            json!(with_store(site, move |store, last| store.layers_in_use(last, &names)).await?)
        }
        RegistryRequest::RemoveUnused => {
            let names = Box::pin(images_in_use(site)).await?;
            json!(with_store(site, move |store, last| store.remove_unused(last, &names)).await?)
        }
    })
}

/// Returns the layers that a report lists. The built-in registry keeps them for the exports that are based on the report.
pub(super) async fn confirm_layers(
    site: &Site,
    report: u64,
    found: Option<BTreeSet<String>>,
) -> Option<BTreeSet<String>> {
    if matches!(access(site), Ok(None)) {
        return found;
    }
    let confirmed = with_store(site, move |store, last| store.confirm(last, report, found.unwrap_or_default())).await;
    Some(confirmed.unwrap_or_else(|error| {
        tracing::warn!(error = format!("{error:#}"), "the report lists no image layers");
        BTreeSet::new()
    }))
}

async fn images_in_use(site: &Site) -> anyhow::Result<BTreeSet<String>> {
    let running = site.running.as_ref().context("only a running agent can list the cluster's Pods")?;
    let (mut names, is_complete) = stored_images(site).await?;
    ensure!(is_complete, "a stored manifest cannot be read; import an export that was made with --full");
    let live = timeout(LIST_DEADLINE, live_images(running.port.as_ref())).await;
    let live = live.unwrap_or_else(|_| Err(anyhow!("the API server did not respond")));
    names.extend(live.context("cannot list the cluster's workloads")?);
    Ok(names)
}

/// Returns the images of all stored releases, including those for rollbacks, and whether every manifest could be read.
async fn stored_images(site: &Site) -> anyhow::Result<(BTreeSet<String>, bool)> {
    let found = site.checkpoint.run(|disk| {
        let mut names = BTreeSet::new();
        let is_complete = disk.visit_manifests(|content| {
            names.extend(serde_json::from_slice::<Value>(content).iter().flat_map(images::find));
        })?;
        Ok((names, is_complete))
    });
    Ok(found.await?)
}

async fn live_images(port: &dyn ClusterPort) -> anyhow::Result<BTreeSet<String>> {
    let (discovery, mut names) = (port.discovery(Freshness::Cached).await?, BTreeSet::new());
    for (group, kind) in WORKLOADS {
        let resource = discovery.find(group, kind, None)?;
        for packed in port.list_packed(resource, "", "", std::convert::identity).await? {
            let object = packed.parse();
            names.extend(images::find(&object));
            // A container keeps running its image after the tag has moved.
            let lists = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];
            let statuses = lists.into_iter().filter_map(|list| json::at(&object, &["status", list])?.as_array());
            names.extend(statuses.flatten().map(|status| json::text(status, &["imageID"]).to_owned()));
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_on_a_network_address_continues_but_does_not_begin() {
        let (network, loopback) = ("192.0.2.1:7445".parse().unwrap(), "127.0.0.1:7445".parse().unwrap());
        let stored =
            |address, has_tls| Some(RegistryAccess { address: Some(address), password: String::new(), has_tls });
        for (address, stored, is_allowed) in [
            (loopback, None, true),
            (network, None, false),
            (network, stored(loopback, false), false),
            (network, stored(network, true), false),
            (network, stored(network, false), true),
        ] {
            assert_eq!(check_plaintext(address, stored.as_ref()).is_ok(), is_allowed, "{address} after {stored:?}");
        }
    }
}
