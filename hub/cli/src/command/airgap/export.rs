//! `airgap export`: writes the desired state of air-gapped clusters to a directory.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail};
use clap::{ArgGroup, Args};
use http_body_util::BodyExt as _;
use windlass_airgap::{
    export::{ExportPreview, ExportRequest, ExportWriter, Frame, FrameDecoder, PART_BYTES_MAX, SiteIndex, WriteError},
    kit::write_binary,
};
use windlass_model::{
    ids::Digest,
    images::IMAGES_ANNOTATION,
    resource::{ClusterPhase, Kind},
    views::ClusterRef,
};
use windlass_protocol::message::{Cascade, Tombstone};

use super::{
    images::{ImageExport, ImageOptions, PullOptions},
    warnings::read_agent,
};
use crate::{
    client::{Client, Query, path},
    failure::Failure,
    output::{Output, Table, clean},
};

/// The size of a mebibyte in bytes.
const MIB: u64 = 1 << 20;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("sites").required(true).args(["clusters", "selector"])))]
pub(crate) struct Export {
    /// Name of an air-gapped cluster to export; can be repeated
    #[arg(long = "cluster", value_name = "NAME")]
    clusters: Vec<String>,
    /// Export all enrolled air-gapped clusters that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Directory to write to; it must not contain a finished export
    #[arg(short, long, value_name = "DIR")]
    output: PathBuf,
    /// Include everything, even if the site's last report confirmed it
    #[arg(long)]
    full: bool,
    /// Allow a site that has not reported yet, and encrypt its Secrets to its kit
    #[arg(long, conflicts_with = "selector")]
    to_kit: bool,
    /// Maximum size of one file with manifests, in MiB [default: just below 4096]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=4096))]
    part_size: Option<u64>,
    /// Add this binary of windlass-agent, which `windlass-agent upgrade` installs at the site
    #[arg(long, value_name = "FILE")]
    agent_binary: Option<PathBuf>,
    #[command(flatten)]
    images: ImageOptions,
}

impl Export {
    /// Returns the options for the export in a kit.
    pub(super) fn for_kit(cluster: &str, directory: &Path, pull: PullOptions) -> Self {
        let (clusters, images) = (vec![cluster.to_owned()], ImageOptions { images: true, pull });
        Self {
            clusters,
            selector: None,
            output: directory.to_owned(),
            full: true,
            to_kit: true,
            part_size: None,
            agent_binary: None,
            images,
        }
    }
}

pub(super) async fn run(client: &Client, options: Export, output: &mut Output) -> Result<()> {
    let directory = options.output.clone();
    let (bytes, failed) = Box::pin(write(client, options, output)).await?;
    output.print_message(format!(
        "wrote the export to {}, with {bytes} bytes of manifests; carry the directory to each site, and run \
         `windlass-agent import DIR --data DATA` there",
        directory.display()
    ));
    if !failed.is_empty() {
        let message = format!("the export omits these clusters, because of the errors above: {}", failed.join(", "));
        return Err(Failure::new(message).into());
    }
    Ok(())
}

/// Writes an export with at least one site. Returns the size of its manifests, and the clusters that it omits.
pub(super) async fn write(client: &Client, options: Export, output: &mut Output) -> Result<(u64, Vec<String>)> {
    let clusters = match &options.selector {
        Some(selector) => select(client, selector, output).await?,
        None => options.clusters.iter().cloned().collect(),
    };
    let part_bytes = options.part_size.map_or(PART_BYTES_MAX, |size| size * MIB);
    let agent = options.agent_binary.map(|path| read_agent(&path, &options.images.pull.platforms)).transpose()?;
    let mut images = ImageExport::new(options.images, &options.output)?;
    let mut writer = ExportWriter::create(&options.output, part_bytes)?;
    let mut table = Table::new(&["CLUSTER", "EXPORT", "APPS", "INCLUDED", "OMITTED"]);
    let (mut deletions, mut notes, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    if let Some(binary) = &agent {
        let checksum = write_binary(&options.output, binary)?;
        notes.push(format!("added the agent (SHA-256 {checksum}); install it with `windlass-agent upgrade DIR`"));
    }
    let agent_binary = agent.as_deref().map(Digest::of);
    let request =
        ExportRequest { full: options.full, to_kit: options.to_kit, agent_binary, ..ExportRequest::default() };
    for cluster in &clusters {
        let site = SiteExport { client, cluster, request: &request };
        match Box::pin(site.write(&mut writer, images.as_mut(), output)).await {
            Ok((index, site_notes)) => {
                notes.extend(site_notes);
                deletions.extend(index.desired.tombstones.iter().map(|it| deletion_message(cluster, it)));
                let counts = [index.desired.assignments.len(), index.blobs.len(), index.omitted.len()];
                let cells = [index.cluster, index.order.to_string()];
                table.row(cells.into_iter().chain(counts.map(|count| count.to_string())));
            }
            // Without any site, the directory stays unfinished, and the command can be repeated with it.
            Err(error) if failed.len() + 1 == clusters.len() || error.is::<WriteError>() => return Err(error),
            Err(error) => {
                output.print_message(clean(&format!("{error:#}")));
                failed.push(cluster.clone());
            }
        }
    }
    if let Some(images) = images {
        images.finish(output)?;
    }
    let bytes: u64 = writer.finish()?.iter().sum();
    output.table(&table)?;
    for deletion in deletions {
        output.line(deletion)?;
    }
    for note in notes {
        output.print_message(note);
    }
    Ok((bytes, failed))
}

/// The export of one site.
struct SiteExport<'a> {
    client: &'a Client,
    cluster: &'a str,
    request: &'a ExportRequest,
}

impl SiteExport<'_> {
    /// Adds the site to the export. Returns its index, and the changes and warnings to print.
    async fn write(
        &self,
        writer: &mut ExportWriter,
        images: Option<&mut ImageExport>,
        output: &mut Output,
    ) -> Result<(SiteIndex, Vec<String>)> {
        let (client, cluster) = (self.client, self.cluster);
        let mut request = self.request.clone();
        let site = preview(client, cluster).await.with_context(|| format!("cannot export cluster '{cluster}'"))?;
        let mut notes = Vec::new();
        if !site.changes.is_empty() {
            notes.push(format!("cluster '{cluster}': changes since its last report:"));
            notes.extend(site.changes.iter().map(|change| format!("  {}", clean(change))));
        }
        notes.extend(site.warnings.iter().map(|warning| format!("warning: cluster '{cluster}': {}", clean(warning))));
        if let Some(images) = images {
            notes.extend(site.unlisted_images.iter().map(|field| {
                format!(
                    "warning: cluster '{cluster}': {} is not exported; if it is an image, list it in the annotation \
                     {IMAGES_ANNOTATION}",
                    clean(field)
                )
            }));
            let packed = Box::pin(images.pack(site, &mut request, output)).await;
            packed.with_context(|| format!("cannot export the images of cluster '{cluster}'"))?;
        } else if (site.has_pending_kit || !site.image_layers.is_empty()) && !site.new_images.is_empty() {
            notes.push(missing_images_message(cluster, &site.new_images));
        }
        let index = download(client, cluster, &request, writer).await;
        Ok((index.with_context(|| format!("cannot export cluster '{cluster}'"))?, notes))
    }
}

/// Returns the warning for a site that gets its images from exports, if this one has none.
fn missing_images_message(cluster: &str, images: &BTreeSet<String>) -> String {
    let names: Vec<&str> = images.iter().map(String::as_str).collect();
    format!(
        "warning: cluster '{cluster}': the export needs images that the site has not reported running ({}); unless an \
         earlier export delivers them, export again with --images",
        clean(&names.join(", "))
    )
}

/// Returns the line that names one deletion in an export.
fn deletion_message(cluster: &str, tombstone: &Tombstone) -> String {
    let effect = match tombstone.cascade {
        Cascade::Orphan => "and keeps its resources",
        Cascade::Background | Cascade::Foreground => "with its resources",
    };
    format!("cluster '{cluster}': the export deletes the Application {} {effect}", tombstone.application)
}

/// Returns the hub's description of the next export of a cluster.
pub(crate) async fn preview(client: &Client, cluster: &str) -> Result<ExportPreview> {
    let preview = client.get(&export_path(cluster)).await?;
    serde_json::from_value(preview).context("cannot read the hub's description of the export")
}

/// Returns the names of the clusters that match `selector` and can be exported, and reports the skipped ones.
async fn select(client: &Client, selector: &str, output: &mut Output) -> Result<BTreeSet<String>> {
    let matching = client.strict().list(Kind::Cluster, None, &Query { selector: Some(selector.to_owned()) }).await?;
    let (mut selected, mut connected) = (BTreeSet::new(), 0_usize);
    for cluster in matching.iter().map(ClusterRef::new) {
        let name = cluster.metadata().name();
        if !cluster.spec().is_air_gapped() {
            connected += 1;
        } else if cluster.status().phase() == ClusterPhase::Pending {
            output.print_message(format!("skipped cluster '{name}', because its first report has not been imported"));
        } else {
            selected.insert(name.to_owned());
        }
    }
    if connected > 0 {
        output.print_message(format!("skipped the matching clusters that are not air-gapped ({connected})"));
    }
    if selected.is_empty() {
        let message =
            format!("no enrolled air-gapped cluster matches {selector:?}: see `windlass cluster list -o wide`");
        return Err(Failure::new(message).into());
    }
    Ok(selected)
}

/// Adds the blobs and the index of one cluster to the export. The request times out only if no data arrives.
async fn download(
    client: &Client,
    cluster: &str,
    request: &ExportRequest,
    writer: &mut ExportWriter,
) -> Result<SiteIndex> {
    let request = serde_json::to_value(request)?;
    let mut body = client.create_stream(&export_path(cluster), &request).await?;
    let mut decoder = FrameDecoder::default();
    while let Some(piece) = client.with_timeout(body.frame()).await? {
        // Flatten the cause, because a broken pipe in an error's chain would exit with 0.
        let piece = piece.map_err(|error| Failure::new(format!("the download was interrupted: {error}")))?;
        let Some(bytes) = piece.data_ref() else { continue };
        for frame in decoder.push(bytes)? {
            match frame {
                Frame::Blob(stored) => writer.add_blob(&stored)?,
                Frame::Index(text) => return Ok(writer.add_index(&text)?),
                Frame::Failure(message) => bail!("{}", clean(&message)),
            }
        }
    }
    bail!("the hub ended the download before the export was complete: run the command again")
}

fn export_path(cluster: &str) -> String {
    format!("{}/export", path(Kind::Cluster, None, Some(cluster)))
}
