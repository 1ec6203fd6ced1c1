//! The container images of `windlass-agent import`. The command's own process pushes them to the site's registry,
//! or sends them to the agent's built-in one.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use windlass_airgap::export::ExportOrder;
use windlass_formats::glob::{Dialect, Glob, GlobError};
use windlass_images::{Delivery, DeliverySummary, Inventory, Pins, RegistryOptions, SiteRegistry};

use super::registry;
use crate::{
    control::{Client, Request},
    site::registry::RegistryRequest,
};

/// The kubelet's default for `imagefs.available`, which is the highest of its thresholds.
const EVICTION_PERCENT: u64 = 15;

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
    /// Neither push nor check images, because they reach the site's nodes in another way.
    #[arg(long)]
    skip_images: bool,
    /// Do not check the images whose name matches this glob, because they reach the nodes in another way; can be
    /// repeated.
    #[arg(long = "skip-image", value_name = "GLOB", value_parser = parse_glob)]
    unchecked: Vec<Glob>,
    /// The share of the built-in registry's disk that must stay free, so that the kubelet evicts no Pods.
    #[arg(long, env = "WINDLASS_EVICTION_THRESHOLD", value_name = "PERCENT", default_value_t = EVICTION_PERCENT)]
    #[arg(value_parser = clap::value_parser!(u64).range(..=100))]
    pub(super) eviction_threshold: u64,
    /// Store the images even if less than --eviction-threshold stays free.
    #[arg(long)]
    pub(super) force: bool,
}

fn parse_glob(pattern: &str) -> Result<Glob, GlobError> {
    Glob::new(pattern, Dialect::Text)
}

impl RegistryArgs {
    /// Returns whether the flags leave the images to the agent's built-in registry, if it has one.
    pub(super) const fn is_unset(&self) -> bool {
        self.registry.is_none() && !self.skip_images
    }

    fn connection(&self) -> Result<(SiteRegistry, RegistryOptions)> {
        // The flag is parsed here, because clap would repeat a password in its error message.
        let site: SiteRegistry = self
            .registry
            .as_deref()
            .context(
                "the export contains images: name the site's registry with --registry, or pass --skip-images, or start the \
                 agent with --listen-registry",
            )?
            .parse()?;
        let docker_config = RegistryOptions::default_docker_config();
        Ok((site, RegistryOptions { docker_config, ca_file: self.registry_ca.clone(), plain_http: Vec::new() }))
    }
}

/// The push of an export's images.
pub(super) struct ImagePush<'a> {
    pub(super) args: &'a RegistryArgs,
    pub(super) export: &'a Path,
    pub(super) is_dry_run: bool,
    /// Whether the images go to the agent's built-in registry.
    pub(super) is_built_in: bool,
    /// Whether the built-in registry has the password that the nodes will need.
    pub(super) has_password: bool,
}

/// Returns a line for each image, and one for each tag in `moved`.
pub(super) fn describe(pins: &Pins, moved: &[String]) -> String {
    let images = pins.iter().map(|(name, digest)| format!("  {name} {digest}\n"));
    let moves = moved.iter().map(|name| {
        format!("Warning: the tag {name} moves to another image, which new Pods may run, even after a rollback\n")
    });
    images.chain(moves).collect()
}

impl ImagePush<'_> {
    /// Returns whether the site has a registry to push to.
    pub(super) const fn has_registry(&self) -> bool {
        self.is_built_in || (self.args.registry.is_some() && !self.args.skip_images)
    }

    /// Checks that the export or the site's registry has each `needed` image. The built-in registry keeps the images of
    /// the export from then on.
    pub(super) async fn check(
        &self,
        (order, pins): (ExportOrder, &Pins),
        mut needed: BTreeSet<String>,
        control: &mut Client,
    ) -> Result<()> {
        if self.is_built_in && !self.is_dry_run {
            let request = RegistryRequest::Begin { order, needed: needed.clone(), pins: pins.clone() };
            registry::call::<()>(control, request).await?;
        }
        needed.retain(|name| !self.args.unchecked.iter().any(|glob| glob.matches(name)));
        if !self.has_registry() || needed.is_empty() {
            return Ok(());
        }
        let missing: BTreeSet<String> = if self.is_built_in {
            registry::call(control, RegistryRequest::Missing { needed, pins: pins.clone() }).await?
        } else {
            let (site, options) = self.args.connection()?;
            Box::pin(site.missing_images(needed, pins, options)).await?
        };
        let missing = Vec::from_iter(missing).join(", ");
        ensure!(
            missing.is_empty(),
            "the export changes workloads whose images are neither in it nor in the site's registry: {missing}. Nothing \
             was imported. First import an export that has these images, even an older one. If they reach the nodes in \
             another way, name them with --skip-image, or pass --skip-images"
        );
        Ok(())
    }

    /// Verifies the images that a signed index pins and, except in a dry run, pushes them. Returns the text for the user.
    pub(super) async fn run(&self, pins: &Pins, keeps_tags: bool, control: &mut Client) -> Result<String> {
        if pins.is_empty() {
            let note = "The export contains no images, so nothing is pushed to the registry.\n";
            return Ok(self.args.registry.as_ref().map(|_| note.to_owned()).unwrap_or_default());
        }
        if self.args.skip_images {
            return Ok(format!("Skipped the export's images ({}).\n", pins.len()));
        }
        if self.is_built_in {
            return Box::pin(registry::deliver(control, self, pins, keeps_tags)).await;
        }
        let (site, options) = self.args.connection()?;
        let inventory: Inventory = control.call(Request::ImageInventory).await?;
        let mut delivery = Delivery::plan(pins, self.export, inventory, &site, options).await?;
        if keeps_tags {
            delivery.keep_tags().await?;
        }
        let moved = Box::pin(delivery.moved_tags()).await?;
        let DeliverySummary { images, layers, bytes } = delivery.summary();
        if !self.is_dry_run {
            let inventory = delivery.push().await?;
            control.call::<()>(Request::SaveImageInventory(inventory)).await?;
        }
        Ok(format!(
            "{} images: {images}; new layers: {layers} ({bytes} bytes)\n{}\n\
             Each node needs these mirror settings:\n\n{}\n",
            if self.is_dry_run { "Would push" } else { "Pushed" },
            describe(pins, &moved),
            site.mirror_settings(pins)
        ))
    }
}
