//! The container images of `airgap export`. The CLI pulls them, so the hub needs no access to image registries.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::Result;
use clap::{ArgGroup, Args};
use windlass_airgap::export::{ExportPreview, ExportRequest};
use windlass_formats::glob::{Dialect, Glob, GlobError};
use windlass_images::{Packer, Pins, Platform, RegistryOptions};

use crate::output::{Output, clean};

/// The fields of [`PullOptions`].
const PULL_FLAGS: [&str; 6] = ["platforms", "skipped", "plain_http", "registry_ca", "image_mirror", "image_archive"];

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("pull").multiple(true).requires("images").args(PULL_FLAGS)))]
pub(super) struct ImageOptions {
    /// Add the container images of the manifests, with the credentials of `docker login`
    #[arg(long)]
    pub(super) images: bool,
    #[command(flatten)]
    pub(super) pull: PullOptions,
}

#[derive(Args, Clone, Debug)]
pub(super) struct PullOptions {
    /// Add only this platform of images that are named by tag, such as linux/amd64; can be repeated [default: all]
    #[arg(long = "platform", value_name = "OS/ARCH")]
    pub(super) platforms: Vec<Platform>,
    /// Omit the images whose name in the manifests matches this glob; can be repeated
    #[arg(long = "skip-image", value_name = "GLOB", value_parser = parse_glob)]
    skipped: Vec<Glob>,
    /// Connect to this registry without TLS; can be repeated
    #[arg(long, value_name = "HOST[:PORT]")]
    plain_http: Vec<String>,
    /// PEM file with additional CA certificates for registries
    #[arg(long, value_name = "FILE")]
    registry_ca: Option<PathBuf>,
    /// Pull the images of a registry from its mirror, such as docker.io=harbor.example/hub; can be repeated
    #[arg(long, value_name = "REGISTRY=URL")]
    image_mirror: Vec<String>,
    /// OCI layout (a directory or tar file) to read images from instead of their registry; can be repeated
    #[arg(long, value_name = "PATH")]
    image_archive: Vec<PathBuf>,
}

fn parse_glob(pattern: &str) -> Result<Glob, GlobError> {
    Glob::new(pattern, Dialect::Text)
}

/// The images of one export.
pub(super) struct ImageExport {
    packer: Packer,
    skipped: Vec<Glob>,
}

impl ImageExport {
    /// Returns `None` without `--images`.
    pub(super) fn new(options: ImageOptions, directory: &Path) -> Result<Option<Self>> {
        options.images.then(|| Self::of(options.pull, directory)).transpose()
    }

    pub(super) fn of(options: PullOptions, directory: &Path) -> Result<Self> {
        let PullOptions { platforms, skipped, plain_http, registry_ca: ca_file, image_mirror, image_archive } = options;
        let registries =
            RegistryOptions { docker_config: RegistryOptions::default_docker_config(), ca_file, plain_http };
        let mut packer = Packer::new(directory, registries, platforms)?;
        image_mirror.iter().try_for_each(|rule| packer.add_mirror(rule))?;
        image_archive.iter().try_for_each(|path| packer.add_archive(path))?;
        Ok(Self { packer, skipped })
    }

    /// Downloads all layers of a site's images, which a later export to the same directory then reuses.
    pub(super) async fn download(&mut self, site: &ExportPreview, output: &mut Output) -> Result<()> {
        for name in site.images.iter().filter(|name| !self.skipped.iter().any(|glob| glob.matches(name))) {
            output.print_message(format!("downloading image {}", clean(name)));
            self.packer.pack(name, &BTreeSet::new(), &mut Pins::new()).await?;
        }
        Ok(())
    }

    /// Packs the images of one site, and adds their digests to the request, for the hub to sign.
    pub(super) async fn pack(
        &mut self,
        mut site: ExportPreview,
        request: &mut ExportRequest,
        output: &mut Output,
    ) -> Result<()> {
        request.generation = Some(site.generation);
        if request.full {
            site.image_layers.clear();
        }
        for name in &site.images {
            if self.skipped.iter().any(|glob| glob.matches(name)) {
                output.print_message(format!(
                    "skipped image {}; unless the site's registry has it, pass --skip-image to the import too",
                    clean(name)
                ));
                continue;
            }
            let source = self.packer.source_of(name).map(|source| format!(" from {source}")).unwrap_or_default();
            output.print_message(format!("packing image {}{source}", clean(name)));
            self.packer.pack(name, &site.image_layers, &mut request.images).await?;
            for warning in self.packer.take_warnings() {
                output.print_message(format!("warning: {}", clean(&warning)));
            }
        }
        Ok(())
    }

    pub(super) fn finish(self, output: &mut Output) -> Result<()> {
        let summary = self.packer.finish()?;
        output.print_message(format!(
            "images: {}; layers included: {} ({} bytes); layers omitted, because the sites have them: {}",
            summary.images, summary.layers, summary.bytes, summary.omitted_layers
        ));
        if summary.foreign_layers > 0 {
            output.print_message(format!(
                "skipped {} foreign layers, such as Windows base layers, which registries do not distribute; a node \
                 that runs those images must already have them, and the site's registry must permit them",
                summary.foreign_layers
            ));
        }
        Ok(())
    }
}
