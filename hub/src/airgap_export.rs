//! Builds one air-gapped site's share of an export: its blobs and its signed index.
//!
//! Invariant: the index comes from one state, and every blob that its assignments refer to is either sent before the
//! index or was confirmed by the site's latest report. Earlier exports are never relied on, so any of them may be lost.

mod descriptions;
mod forecast;
mod preview;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use serde_json::Value;
use tokio::sync::{Semaphore, mpsc};
use windlass_airgap::export::{
    BlobEntry, ExportOrder, ExportRequest, FORMAT_VERSION, Frame, INDEX_BYTES_MAX, PackError, SiteIndex, reads_format,
};
use windlass_decide::{
    agents::{agent_upgrade, desired, rules::CommonRules, site_description},
    planner,
};
use windlass_encryption::Recipient;
use windlass_formats::{command, json};
use windlass_hub_api::BackendError;
use windlass_hub_core::{
    Command, ObjectKey, State,
    air_gap::{DeliveryChange, IN_TRANSIT_MAX},
    deletions::DeletionCommand,
};
use windlass_hub_state::{blobs::Bundles, calendar, replica::Replica, trust::Trust};
use windlass_model::{
    ids::{Digest, Epoch, Generation},
    resource::Kind,
};
use windlass_protocol::{
    codec,
    message::{Assignment, BundleIndex, Delta, WANT_MAX},
    session::BLOB_BYTES_MAX,
};

pub(crate) use self::descriptions::describe_sites;
use crate::gateway::rules::with_reported_resources;

/// The maximum number of sites that one hub exports at the same time.
const EXPORTS_MAX: usize = 8;
/// The size of manifests at which a batch is closed. An export keeps about three batches in memory.
const BATCH_BYTES: usize = 4 << 20;
/// The time for which a client may read nothing before its export is abandoned.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The components of a hub that exports need.
#[derive(Clone, Debug)]
pub(crate) struct Exporter {
    replica: Replica,
    bundles: Bundles,
    trust: Arc<Trust>,
    permits: Arc<Semaphore>,
}

/// An air-gapped Cluster in one state.
struct ExportedSite {
    state: Arc<State>,
    name: String,
    uid: String,
    desired: Delta,
}

/// A blob that a site's desired state refers to.
#[derive(Clone, Copy)]
struct NeededBlob {
    digest: Digest,
    size: usize,
    is_secret: bool,
}

/// An export that has passed all checks, and whose blobs have not been sent yet.
struct PreparedExport {
    site: ExportedSite,
    index: SiteIndex,
    carried: Vec<NeededBlob>,
    recipient: Option<Recipient>,
    /// The requesting user and their address.
    by: (String, String),
}

impl Exporter {
    pub(crate) fn new(replica: Replica, bundles: Bundles, trust: Arc<Trust>) -> Self {
        Self { replica, bundles, trust, permits: Arc::new(Semaphore::new(EXPORTS_MAX)) }
    }

    /// Checks an [`ExportRequest`], and returns the encoded [`Frame`]s of the export.
    pub(crate) async fn export(
        &self,
        by: (&str, &str),
        cluster: &str,
        request: Value,
    ) -> Result<BoxStream<'static, Bytes>, BackendError> {
        let request: Option<ExportRequest> = serde_json::from_value(request)
            .map_err(|error| BackendError::Invalid(format!("invalid export request: {error}")))?;
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            BackendError::Unavailable(format!("this hub is already running {EXPORTS_MAX} exports: try again later"))
        })?;
        let prepared = Box::pin(self.prepare_with_deletions(by, cluster, request.unwrap_or_default())).await?;
        let (this, (sender, receiver)) = (self.clone(), mpsc::channel(1));
        tokio::spawn(async move {
            let _permit = permit;
            let cluster = prepared.site.name.clone();
            let last = this.send_blobs_and_sign(prepared, &sender).await.map_or_else(
                |error| {
                    tracing::warn!(cluster, %error, "an export for an air-gapped cluster failed");
                    Frame::Failure(error.to_string())
                },
                Frame::Index,
            );
            // A client that has gone cannot be told.
            let _ = sender.send_timeout(Bytes::from(last.encode()), STALL_TIMEOUT).await;
        });
        Ok(Box::pin(stream::unfold(receiver, |mut receiver| async move { Some((receiver.recv().await?, receiver)) })))
    }

    /// Returns an air-gapped Cluster in the newest state. An outdated state could contain a revision that was rolled
    /// back, so this fails without a majority.
    async fn site(&self, name: &str) -> Result<ExportedSite, BackendError> {
        self.replica.read_barrier().await.map_err(unavailable)?;
        let state = self.replica.state();
        let uid = state.object(&ObjectKey::new(Kind::Cluster, "", name)).map(|object| object.uid.clone());
        let uid = uid.ok_or_else(|| BackendError::NotFound(format!("clusters.windlass.io {name:?} not found")))?;
        if !state.is_air_gapped(&uid) {
            return Err(BackendError::Invalid(format!(
                "cluster {name:?} is not air-gapped: run `{}` first",
                command!("windlass cluster set {} --air-gapped", name)
            )));
        }
        let mut parts = desired::delta(&state, &uid, Epoch::ZERO, Generation::ZERO);
        let awaiting_values = planner::awaiting_site_values(&state, &uid);
        agent_upgrade::withhold_from_export(&state, &uid, &awaiting_values, &mut parts);
        let assignments: Vec<Assignment> =
            parts.iter_mut().flat_map(|part| std::mem::take(&mut part.assignments)).collect();
        let desired = Delta { assignments, ..parts.pop().unwrap_or_default() };
        Ok(ExportedSite { state, name: name.to_owned(), uid, desired })
    }

    /// Prepares an export, and commits the tombstones of the site's due deletions. They can no longer be cancelled after
    /// that, so the export is checked without them first.
    async fn prepare_with_deletions(
        &self,
        by: (&str, &str),
        name: &str,
        request: ExportRequest,
    ) -> Result<PreparedExport, BackendError> {
        let checked = self.prepare(by, self.site(name).await?, request.clone()).await?;
        let ExportedSite { state, uid, .. } = &checked.site;
        if state.due_deletions(uid).next().is_none() || agent_upgrade::is_unsupported(state, uid) {
            return Ok(checked);
        }
        self.replica.propose(by.0, by.1, Vec::new(), DeletionCommand::Export { cluster: uid.clone() }.into()).await?;
        let site = self.site(name).await?;
        // The tombstones advance the generation, but need no images.
        let is_covered =
            |pulled: Generation| site.state.assignments_of(&site.uid).all(|(_, it)| it.changed_at <= pulled);
        let generation = request.generation.filter(|pulled| !is_covered(*pulled));
        self.prepare(by, site, ExportRequest { generation, ..request }).await
    }

    async fn prepare(
        &self,
        (subject, source): (&str, &str),
        site: ExportedSite,
        request: ExportRequest,
    ) -> Result<PreparedExport, BackendError> {
        let name = site.name.clone();
        let agent_key = site.state.cluster(&site.uid).and_then(|record| record.key).ok_or_else(|| {
            BackendError::Invalid(format!(
                "cluster {name:?} has no agent yet: run `windlass-agent report` at the site, and import that report \
                 with `windlass airgap import`; or start the site with `windlass airgap kit`"
            ))
        })?;
        check_kit(&site, &request)?;
        if request.generation.is_some_and(|generation| generation != site.desired.to) {
            return Err(BackendError::Invalid(format!(
                "the desired state of cluster {name:?} changed while its images were pulled: run the export again"
            )));
        }
        let object = site.state.object(&ObjectKey::new(Kind::Cluster, "", name.as_str())).map(|it| it.value());
        if json::at(&object.unwrap_or_default(), &["status", "facts"]).is_some_and(|facts| !reads_format(facts)) {
            return Err(BackendError::Invalid(format!(
                "the agent of cluster {name:?} cannot read the export format {FORMAT_VERSION}, according to its last \
                 report: upgrade the hubs to the agent's Windlass version"
            )));
        }
        let needed = self.needed_blobs(&site).await?;
        let (state, record) = (&site.state, site.state.air_gap(&site.uid));
        let is_confirmed = |blob: &NeededBlob| record.is_some_and(|it| it.inventory.blobs.contains(&blob.digest));
        let (omitted, carried): (Vec<NeededBlob>, Vec<NeededBlob>) =
            needed.into_values().partition(|blob| !request.full && is_confirmed(blob));
        let recipient = carried.iter().any(|blob| blob.is_secret).then(|| site.recipient()).transpose()?;
        let rules = CommonRules::new(state).document(state, &site.uid, calendar::moment(state));
        let mut rules = rules.map_err(|error| BackendError::Invalid(error.to_string()))?;
        // An agent that has lost its checkpoint can import only an export that omits nothing.
        if omitted.is_empty() {
            rules = Box::pin(with_reported_resources(rules, &self.bundles, state, &site.uid)).await;
        }
        let history = state.cluster_history(&site.uid);
        let offset = history.map_or(0, |history| history.export_offset);
        let index = SiteIndex {
            cluster: site.name.clone(),
            cluster_uid: site.uid.clone(),
            agent_key,
            order: ExportOrder { epoch: state.meta().epoch, sequence: state.meta().applied.saturating_add(offset) },
            created_at: self.replica.time_of_day(),
            report: record.map_or(0, |it| it.report),
            chain: String::new(),
            roots: String::new(),
            hubs: state.hub_addresses(),
            rules: String::from_utf8(rules.content.to_vec()).map_err(internal)?,
            desired: site.desired.clone(),
            blobs: BTreeMap::new(),
            omitted: omitted.iter().map(|blob| blob.digest).collect(),
            images: request.images,
            agent_binary: request.agent_binary,
            history: Some(history.map(|it| it.marks.clone()).unwrap_or_default()),
        };
        Ok(PreparedExport { site, index, carried, recipient, by: (subject.to_owned(), source.to_owned()) })
    }

    /// Returns the bundle indexes and manifests that the site's assignments refer to.
    async fn needed_blobs(&self, site: &ExportedSite) -> Result<BTreeMap<Digest, NeededBlob>, BackendError> {
        let mut bundles: BTreeSet<Digest> = BTreeSet::new();
        for assignment in &site.desired.assignments {
            bundles.extend(applicable_bundles(assignment));
            bundles.extend(assignment.target.iter().chain(&assignment.last_good).map(|bundle| bundle.digest));
        }
        let (bundles, mut needed) = (Vec::from_iter(bundles), BTreeMap::new());
        for digests in bundles.chunks(WANT_MAX) {
            for (digest, content) in self.read(site, digests.to_vec()).await? {
                let BundleIndex::V1 { resources } =
                    codec::from_bytes::<BundleIndex>(&content, BLOB_BYTES_MAX).map_err(internal)?;
                needed.insert(digest, NeededBlob { digest, size: content.len(), is_secret: false });
                for resource in resources {
                    let (digest, size) = (resource.digest, usize::try_from(resource.size).unwrap_or(BLOB_BYTES_MAX));
                    needed.insert(digest, NeededBlob { digest, size, is_secret: resource.sealed });
                }
            }
        }
        Ok(needed)
    }

    /// Returns the content of each blob, in the order of `digests`.
    async fn read(
        &self,
        site: &ExportedSite,
        digests: Vec<Digest>,
    ) -> Result<Vec<(Digest, Arc<Vec<u8>>)>, BackendError> {
        let served = self.bundles.clone().serve(Arc::clone(&site.state), site.uid.clone(), digests).await;
        let mut contents = Vec::new();
        for (digest, content) in served.map_err(unavailable)? {
            let missing = || unavailable(format!("no reachable hub has the manifest {digest}: run the export again"));
            contents.push((digest, content.ok_or_else(missing)?));
        }
        Ok(contents)
    }

    /// Sends the blobs, records the export, and returns the signed index.
    async fn send_blobs_and_sign(
        &self,
        prepared: PreparedExport,
        sender: &mpsc::Sender<Bytes>,
    ) -> Result<String, BackendError> {
        let PreparedExport { site, mut index, carried, recipient, by } = prepared;
        for batch in batches(carried) {
            let digests: Vec<Digest> = batch.iter().map(|blob| blob.digest).collect();
            let contents = self.read(&site, digests).await?;
            let recipient = recipient.clone();
            let packing = tokio::task::spawn_blocking(move || pack(&batch, &contents, recipient.as_ref()));
            let (entries, frames) = packing.await.map_err(internal)?.map_err(internal)?;
            index.blobs.extend(entries);
            let sent = sender.send_timeout(Bytes::from(frames), STALL_TIMEOUT).await;
            sent.map_err(|_| unavailable("the client stopped reading the export"))?;
        }
        let signer = self.trust.file_signer();
        (index.chain, index.roots) = (signer.chain, signer.roots);
        let text = index.sign(&signer.key).map_err(internal)?;
        if text.len() > INDEX_BYTES_MAX {
            let message = format!("the site's index has {} bytes, but the limit is {INDEX_BYTES_MAX}", text.len());
            return Err(BackendError::Invalid(message));
        }
        // This command also gives the next export a greater order, even if nothing else changes.
        let command = site.export_command(&index)?;
        self.replica.propose(&by.0, &by.1, Vec::new(), command).await?;
        Ok(text)
    }
}

impl ExportedSite {
    /// Returns the bundle that the site last reported as applied for an Application.
    fn reported_bundle(&self, assignment: &Assignment) -> Option<Digest> {
        self.state.on_agent(&assignment.application)?.receipt.as_ref()?.applied
    }

    /// Returns the command that records an export.
    fn export_command(&self, index: &SiteIndex) -> Result<Command, BackendError> {
        let (state, generation) = (&self.state, self.desired.to);
        let description = site_description::describe(&CommonRules::new(state), state, &self.uid, &index.roots);
        let releases = self.desired.assignments.iter().filter_map(|assignment| {
            let released =
                assignment.released.as_ref().filter(|it| Some(it.digest) != self.reported_bundle(assignment));
            Some((assignment.application.clone(), released?.clone()))
        });
        let change = DeliveryChange::Exported {
            number: (index.order.epoch, index.order.sequence),
            generation,
            description: description.map_err(internal)?,
            releases: releases.take(IN_TRANSIT_MAX).collect(),
        };
        Ok(change.command(&self.uid))
    }

    /// Returns the key to which the site's Secrets are encrypted.
    fn recipient(&self) -> Result<Recipient, BackendError> {
        let object = self.state.object(&ObjectKey::new(Kind::Cluster, "", self.name.as_str()));
        let cluster = object.map(|object| object.value()).unwrap_or_default();
        json::text(&cluster, &["status", "recipient"]).parse::<Recipient>().map_err(|_| {
            BackendError::Invalid(format!(
                "cannot encrypt the Secrets for cluster {:?}, because it has no valid age key in status.recipient: \
                 run `windlass-agent report` at the site, and import that report with `windlass airgap import`",
                self.name
            ))
        })
    }
}

/// Returns the bundles that the agent may apply: the released one, and the one of a requested sync.
fn applicable_bundles(assignment: &Assignment) -> Vec<Digest> {
    let requested = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
    assignment.released.iter().chain(requested).map(|bundle| bundle.digest).collect()
}

/// Splits blobs into batches that are read and sent together.
fn batches(blobs: Vec<NeededBlob>) -> Vec<Vec<NeededBlob>> {
    let (mut batches, mut open, mut bytes) = (Vec::new(), Vec::new(), 0_usize);
    for blob in blobs {
        open.push(blob);
        bytes += blob.size;
        if bytes >= BATCH_BYTES || open.len() >= WANT_MAX {
            batches.push(std::mem::take(&mut open));
            bytes = 0;
        }
    }
    batches.extend((!open.is_empty()).then_some(open));
    batches
}

/// Returns the index entries and the encoded frames of a batch. `recipient` is set whenever the batch has a Secret.
fn pack(
    batch: &[NeededBlob],
    contents: &[(Digest, Arc<Vec<u8>>)],
    recipient: Option<&Recipient>,
) -> Result<(BTreeMap<Digest, BlobEntry>, Vec<u8>), PackError> {
    let (mut entries, mut frames) = (BTreeMap::new(), Vec::new());
    for (blob, (digest, content)) in batch.iter().zip(contents) {
        let (entry, stored) = BlobEntry::pack(content, recipient.filter(|_| blob.is_secret))?;
        entries.insert(*digest, entry);
        frames.extend(Frame::Blob(stored).encode());
    }
    Ok((entries, frames))
}

fn unavailable(error: impl ToString) -> BackendError {
    BackendError::Unavailable(error.to_string())
}

fn internal(error: impl ToString) -> BackendError {
    BackendError::Internal(error.to_string())
}

/// Refuses an export for a kit that may have been revoked.
fn check_kit(site: &ExportedSite, request: &ExportRequest) -> Result<(), BackendError> {
    let name = &site.name;
    if site.state.has_restored_kit(&site.uid) {
        return Err(BackendError::Invalid(format!(
            "the kit of cluster {name:?} predates a restore of the hub, so it may have been revoked since: import \
             the site's report with --key first, or run `windlass airgap revoke-kit`"
        )));
    }
    if let Some(kit) = site.state.pending_kit(&site.uid).filter(|_| !request.to_kit) {
        return Err(BackendError::Invalid(format!(
            "cluster {name:?} has not reported yet, so anyone with the kit {} could decrypt the export: import the \
             site's report first, or pass --to-kit if that kit was neither lost nor revoked",
            kit.id.short()
        )));
    }
    Ok(())
}
