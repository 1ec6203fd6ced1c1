//! The command's part of the built-in registry: it sends an export's images to the agent, and prints the nodes' settings.

use std::{collections::BTreeSet, io::Read as _};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::de::DeserializeOwned;
use windlass_images::{Blob, CarriedImages, DiskSpace, Pins, Removal, built_in_settings, origins_of};

use super::images::{ImagePush, describe};
use crate::{
    control::{Client, Request},
    site::registry::{RegistryAccess, RegistryRequest},
};

/// The number of bytes of a layer in one request.
const CHUNK_BYTES: u64 = 1 << 20;
/// The estimated space for a layer, in multiples of its size: the registry's copy, containerd's, and the unpacked files at
/// twice that size.
const SPACE_FACTOR: u64 = 4;

const OLDER_AGENT: &str = "the running agent is older than this command; upgrade it, or use its own binary";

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

/// Returns the settings with which nodes pull images from the built-in registry.
pub(super) async fn node_settings(control: &mut Client) -> Result<String> {
    let access: Option<RegistryAccess> = call(control, RegistryRequest::Access).await?;
    let (address, password, has_tls) = access
        .and_then(|access| Some((access.address?, access.password, access.has_tls)))
        .context("this agent serves no images; set listen_registry in its configuration, and restart it")?;
    // The request is as old as these settings.
    let known = call::<DiskSpace>(control, RegistryRequest::Space).await;
    known.context(OLDER_AGENT)?;
    Ok(built_in_settings(address, has_tls, &password))
}

/// Returns a line about the space for `bytes` of new layers. Fails if less than `threshold` percent would stay free.
fn check_eviction(DiskSpace { free, total }: DiskSpace, bytes: u64, threshold: u64, is_forced: bool) -> Result<String> {
    let (needed, reserved) = (bytes.saturating_mul(SPACE_FACTOR), total / 100 * threshold);
    let is_enough = bytes == 0 || free >= needed.saturating_add(reserved);
    let [needed, reserved, free] = [needed, reserved, free].map(|size| size.div_ceil(1 << 20));
    let figures = format!(
        "the new layers need about {needed} MiB once a node on this host has unpacked them; the disk has {free} MiB free, \
         and the kubelet evicts Pods below {reserved} MiB ({threshold} %)"
    );
    ensure!(
        is_enough || is_forced,
        "{figures}. Nothing was imported. Free some space, pass this node's --eviction-threshold, or pass --force"
    );
    Ok(format!("{}: {figures}.\n", if is_enough { "Space" } else { "Warning" }))
}

/// Verifies the images that a signed index pins and, except in a dry run, stores them. Returns the text for the user.
pub(super) async fn deliver(
    control: &mut Client,
    push: &ImagePush<'_>,
    pins: &Pins,
    is_outdated: bool,
) -> Result<String> {
    let ImagePush { args, export, is_dry_run, has_password, .. } = *push;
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
    let space = match call(control, RegistryRequest::Space).await {
        Ok(space) => check_eviction(space, bytes, args.eviction_threshold, args.force)?,
        Err(_) => format!("Warning: the eviction threshold is not checked, because {OLDER_AGENT}.\n"),
    };
    let summary = summary + &space;
    let known: BTreeSet<String> = call(control, RegistryRequest::Origins).await?;
    let settings = if !has_password {
        String::new()
    } else if origins_of(pins).is_subset(&known) {
        "The nodes' settings are unchanged; `windlass-agent registry` prints them.\n".to_owned()
    } else if known.is_empty() {
        node_settings(control)
            .await
            .unwrap_or_else(|error| format!("Warning: cannot print the nodes' settings: {error}.\n"))
    } else {
        "Some images are from a new registry. Nodes that have the file _default/hosts.toml need no change; for others, \
         `windlass-agent registry` prints it.\n"
            .to_owned()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_layers_must_leave_the_threshold_free_unless_forced() {
        let disk = DiskSpace { free: 190, total: 1_000 };
        let cases = [(10, 15, false), (11, 15, false), (11, 5, false), (11, 15, true), (0, 50, false)];
        let results = cases.map(|(bytes, threshold, force)| check_eviction(disk, bytes, threshold, force).is_ok());
        assert_eq!(results, [true, false, true, true, true]);
    }
}
