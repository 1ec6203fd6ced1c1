//! The command's part of the built-in registry: it sends an export's images to the agent, and prints the nodes' settings.

use std::{collections::BTreeSet, io::Read as _};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::de::DeserializeOwned;
use windlass_images::{Blob, CarriedImages, Pins, Removal, SiteRegistry, origins_of};

use super::images::{ImagePush, describe};
use crate::{
    control::{Client, Request},
    site::registry::{RegistryAccess, RegistryRequest},
};

/// The number of bytes of a layer in one request.
const CHUNK_BYTES: u64 = 1 << 20;

pub(super) const EXAMPLES: &str = "\
Examples:
  # Print the settings for containerd, k3s and RKE2
  windlass-agent registry --data ./agent";

pub(super) async fn call<T: DeserializeOwned>(control: &mut Client, request: RegistryRequest) -> Result<T> {
    Box::pin(control.call(Request::Registry(request))).await
}

/// Returns whether the agent has a built-in registry.
pub(super) async fn is_on(control: &mut Client) -> Result<bool> {
    Ok(call::<Option<RegistryAccess>>(control, RegistryRequest::Access).await?.is_some())
}

/// Returns the settings with which nodes pull the stored images, and those of `pins`, from the built-in registry.
pub(super) async fn node_settings(control: &mut Client, pins: &Pins) -> Result<String> {
    let access: Option<RegistryAccess> = call(control, RegistryRequest::Access).await?;
    let (address, password, has_tls) = access
        .and_then(|access| Some((access.address?, access.password, access.has_tls)))
        .context("this agent serves no images; set listen_registry in its configuration, and restart it")?;
    let mut origins: BTreeSet<String> = call(control, RegistryRequest::Origins).await?;
    origins.extend(origins_of(pins));
    if origins.is_empty() {
        return Ok("No images have been imported, so the nodes need no settings yet.\n".to_owned());
    }
    let (host, note) = if address.ip().is_unspecified() {
        (format!("AGENT-HOST:{}", address.port()), "Replace AGENT-HOST with the address of the agent's host. ")
    } else if address.ip().is_loopback() {
        (
            address.to_string(),
            "Only a node on the agent's host can reach the registry; for others, change listen_registry. ",
        )
    } else {
        (address.to_string(), "")
    };
    let settings = SiteRegistry::built_in(host, has_tls).node_settings(&origins, Some(&password));
    let trust = if has_tls { "Each node must trust the CA of the registry's certificate. " } else { "" };
    Ok(format!("{note}{trust}Each node needs these settings, in files that only root can read:\n\n{settings}"))
}

/// Verifies the images that a signed index pins and, except in a dry run, stores them. Returns the text for the user.
pub(super) async fn deliver(
    control: &mut Client,
    push: &ImagePush<'_>,
    pins: &Pins,
    is_outdated: bool,
) -> Result<String> {
    let ImagePush { export, is_dry_run, has_password, .. } = *push;
    let images = CarriedImages::read(export, pins)?;
    // The manifests come first, because they keep their layers from being removed.
    if !is_dry_run {
        let manifests = find_lacking(control, &images, &images.manifests).await?;
        send_all(control, &images, &manifests).await?;
    }
    let layers = find_lacking(control, &images, &images.layers).await?;
    let moved: Vec<String> =
        if is_outdated { Vec::new() } else { call(control, RegistryRequest::MovedTags(pins.clone())).await? };
    let (count, bytes) = (pins.len(), total_size(&layers));
    let summary = format!("images: {count}; new layers: {} ({bytes} bytes)\n{}", layers.len(), describe(pins, &moved));
    let known: BTreeSet<String> = call(control, RegistryRequest::Origins).await?;
    let settings = if !has_password {
        "The nodes need settings, which the installation prints.\n".to_owned()
    } else if origins_of(pins).is_subset(&known) {
        "The nodes' settings are unchanged; `windlass-agent registry` prints them.\n".to_owned()
    } else {
        node_settings(control, pins).await?
    };
    if is_dry_run {
        return Ok(format!("Would store {summary}\n{settings}\n"));
    }
    send_all(control, &images, &layers).await?;
    call::<()>(control, RegistryRequest::Publish { pins: pins.clone(), is_outdated }).await?;
    Ok(format!("Stored {summary}\n{settings}\n"))
}

fn total_size(blobs: &[Blob]) -> u64 {
    blobs.iter().map(|blob| blob.size).fold(0, u64::saturating_add)
}

/// Returns the blobs that the registry lacks, after checking that the export has them and that the disk has room.
async fn find_lacking(control: &mut Client, images: &CarriedImages, blobs: &BTreeSet<Blob>) -> Result<Vec<Blob>> {
    let mut lacking = Vec::new();
    for blob in blobs {
        if !call::<bool>(control, RegistryRequest::Has(blob.clone())).await? {
            images.verify(blob)?;
            lacking.push(blob.clone());
        }
    }
    call::<()>(control, RegistryRequest::CheckSpace(total_size(&lacking))).await?;
    Ok(lacking)
}

async fn send_all(control: &mut Client, images: &CarriedImages, blobs: &[Blob]) -> Result<()> {
    for blob in blobs {
        send(control, images, blob).await.with_context(|| format!("cannot store the image data {}", blob.digest()))?;
    }
    Ok(())
}

async fn send(control: &mut Client, images: &CarriedImages, blob: &Blob) -> Result<()> {
    let (mut reader, mut offset) = (images.reader(blob), 0);
    loop {
        let mut chunk = Vec::new();
        let count = u64::try_from((&mut reader).take(CHUNK_BYTES).read_to_end(&mut chunk)?)?;
        ensure!(count > 0 || blob.size == 0, "its file in the export has become shorter");
        call::<()>(control, RegistryRequest::Write { blob: blob.clone(), offset, bytes: STANDARD.encode(chunk) })
            .await?;
        offset += count;
        if offset >= blob.size {
            return Ok(());
        }
    }
}

/// Returns the digests of the intact layers that the site's releases use.
pub(super) async fn present_layers(control: &mut Client) -> Result<BTreeSet<String>> {
    let mut present = BTreeSet::new();
    for layer in call::<Vec<Blob>>(control, RegistryRequest::Layers).await? {
        if call::<bool>(control, RegistryRequest::Has(layer.clone())).await? {
            present.insert(layer.digest());
        }
    }
    Ok(present)
}

/// Removes the layers that nothing needs, and returns a line for the user if there is something to say.
pub(super) async fn remove_unused(control: &mut Client) -> String {
    match call::<Removal>(control, RegistryRequest::RemoveUnused).await {
        Ok(Removal { files: 0, .. }) => String::new(),
        Ok(Removal { files, bytes }) => format!("Removed {files} unused image files ({bytes} bytes).\n"),
        Err(error) => format!("Unused images were not removed: {error:#}.\n"),
    }
}
