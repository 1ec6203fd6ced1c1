//! The container images of `windlass-agent import`. The command's own process pushes them to the site's registry.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use windlass_images::{Delivery, DeliverySummary, Inventory, Pins, RegistryOptions, SiteRegistry};

use crate::control::{Client, Request};

/// The flags that select the site's registry.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct RegistryArgs {
    /// The site's registry for the export's images, as [http://]HOST[:PORT][/PATH]; uses the credentials of `docker
    /// login`.
    #[arg(long, env = "WINDLASS_REGISTRY", value_name = "URL", hide_env_values = true)]
    registry: Option<String>,
    /// A PEM file with additional CA certificates for the registry.
    #[arg(long, value_name = "FILE", requires = "registry")]
    registry_ca: Option<PathBuf>,
    /// Do not push the export's images, because they reach the site's nodes in another way.
    #[arg(long)]
    skip_images: bool,
}

/// Verifies the images that a signed index pins and, except in a dry run, pushes them. Returns the text for the user.
pub(super) async fn push(
    args: &RegistryArgs,
    pins: &Pins,
    export: &Path,
    is_dry_run: bool,
    control: &mut Client,
) -> Result<String> {
    if pins.is_empty() {
        let note = "The export contains no images, so nothing is pushed to the registry.\n";
        return Ok(args.registry.as_ref().map(|_| note.to_owned()).unwrap_or_default());
    }
    if args.skip_images {
        return Ok(format!("Skipped the export's images ({}).\n", pins.len()));
    }
    // The flag is parsed here, because clap would repeat a password in its error message.
    let site: SiteRegistry = args
        .registry
        .as_deref()
        .context("the export contains images: name the site's registry with --registry, or pass --skip-images")?
        .parse()?;
    let options = RegistryOptions {
        docker_config: RegistryOptions::default_docker_config(),
        ca_file: args.registry_ca.clone(),
        plain_http: Vec::new(),
    };
    let inventory: Inventory = control.call(Request::ImageInventory).await?;
    let delivery = Delivery::plan(pins, export, inventory, &site, options).await?;
    let DeliverySummary { images, layers, bytes } = delivery.summary();
    if !is_dry_run {
        let inventory = delivery.push().await?;
        control.call::<()>(Request::SaveImageInventory(inventory)).await?;
    }
    let list: Vec<String> = pins.iter().map(|(name, digest)| format!("  {name} {digest}\n")).collect();
    Ok(format!(
        "{} images: {images}; new layers: {layers} ({bytes} bytes)\n{}\n\
         Each node needs these mirror settings:\n\n{}\n",
        if is_dry_run { "Would push" } else { "Pushed" },
        list.concat(),
        site.mirror_settings(pins)
    ))
}
