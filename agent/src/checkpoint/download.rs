//! The checkpoint's part in a download: the record of the waiting Applications, partial blobs, and bases for deltas.
//!
//! While Applications are waiting, the stored position stays at the last complete generation, so any hub resends their
//! assignments. The records here keep their blobs from garbage collection and their resources from deletion.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{MutexGuard, PoisonError},
};

use serde::{Deserialize, Serialize};
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
};
use windlass_protocol::{
    message::{BlobPart, BundleIndex, DeltaBase, WantedBlob},
    session::{BLOB_BYTES_MAX, DesiredChange, DownloadStart, DownloadingApplication, PlannedBlob},
};

use super::{
    Checkpoint, CheckpointError, POSITION, Position, RestoredState, StoredAssignment, StoredPosition, assignment_key,
    encode, partial::PartialFiles,
};

/// The key of the record with the newest position of which only some assignments are stored.
pub(super) const NEWEST_POSITION: &str = "download/position";
/// The key of the record with the waiting Applications.
pub(super) const WAITING: &str = "download/applications";

/// The waiting Applications, each with its namespace and new bundles.
#[derive(Debug, Serialize, Deserialize)]
enum StoredDownload {
    V1(Vec<(NamespacedName, String, Vec<Digest>)>),
}

/// The key of a record and its new content, or `None` to remove it.
type RecordWrite = (String, Option<Vec<u8>>);

impl RestoredState {
    /// Returns the newest position of which any assignment is stored.
    pub(crate) fn newest_position(&self) -> Position {
        self.position.max(self.partial_position)
    }
}

/// Returns the records that store a change's position and its waiting Applications.
pub(super) fn position_records(change: &DesiredChange) -> Result<Vec<RecordWrite>, CheckpointError> {
    let position = Some(encode(&StoredPosition::V1(Position { epoch: change.epoch, generation: change.to }))?);
    if change.downloading.is_empty() {
        return Ok(vec![
            (POSITION.to_owned(), position),
            (NEWEST_POSITION.to_owned(), None),
            (WAITING.to_owned(), None),
        ]);
    }
    let waiting = change.downloading.iter();
    let waiting = waiting.map(|(name, it)| (name.clone(), it.namespace.clone(), it.bundles.keys().copied().collect()));
    let waiting = Some(encode(&StoredDownload::V1(waiting.collect()))?);
    Ok(vec![(NEWEST_POSITION.to_owned(), position), (WAITING.to_owned(), waiting)])
}

impl Checkpoint {
    /// Loads the records of an unfinished download. `forget` is called for each damaged record.
    pub(super) fn restore_download(
        &self,
        restored: &mut RestoredState,
        forget: &mut dyn FnMut(&str, &CheckpointError) -> Result<(), CheckpointError>,
    ) -> Result<(), CheckpointError> {
        match self.partial_position() {
            Ok(position) => restored.partial_position = position,
            Err(error) => forget(NEWEST_POSITION, &error)?,
        }
        match self.waiting_applications() {
            Ok(waiting) => restored.downloading = waiting,
            Err(error) => forget(WAITING, &error)?,
        }
        Ok(())
    }

    pub(super) fn partial_position(&self) -> Result<Position, CheckpointError> {
        let stored = self.read_record::<StoredPosition>(NEWEST_POSITION)?;
        Ok(stored.map(|StoredPosition::V1(position)| position).unwrap_or_default())
    }

    /// Returns the waiting Applications, without the resources of their bundles.
    fn waiting_applications(&self) -> Result<BTreeMap<NamespacedName, DownloadingApplication>, CheckpointError> {
        let Some(StoredDownload::V1(waiting)) = self.read_record(WAITING)? else { return Ok(BTreeMap::new()) };
        let applications = waiting.into_iter().map(|(name, namespace, bundles)| {
            (name, DownloadingApplication { namespace, bundles: bundles.into_iter().map(|it| (it, None)).collect() })
        });
        Ok(applications.collect())
    }

    /// Returns the bundles that are being downloaded, which garbage collection must keep.
    pub(super) fn downloading_bundles(&self) -> Result<BTreeSet<Digest>, CheckpointError> {
        let mut bundles = self.pinned_bundles().clone();
        bundles.extend(self.waiting_applications()?.into_values().flat_map(|it| it.bundles.into_keys()));
        Ok(bundles)
    }

    /// Keeps a bundle from garbage collection until the next change is stored.
    pub(crate) fn pin_bundle(&self, digest: Digest) {
        self.pinned_bundles().insert(digest);
    }

    pub(super) fn pinned_bundles(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.inner.pinned_bundles.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the information that a new session needs to continue a download.
    ///
    /// # Errors
    /// Fails if a read fails.
    pub(crate) fn download_start(&self) -> Result<DownloadStart, CheckpointError> {
        let Position { epoch, generation } = self.partial_position()?;
        // The assignments only determine the order of downloads, so a damaged one can be skipped.
        let records = self.scan::<StoredAssignment>("assignment/")?.into_iter().filter_map(|it| it.record.ok());
        Ok(DownloadStart {
            newest: (epoch, generation),
            assignments: records.map(|StoredAssignment::V1 { assignment, .. }| assignment).collect(),
            prefixes: self.with_partial_files(|files| files.load())?,
            is_all_or_nothing: false,
        })
    }

    /// Adds a part to a partly received blob.
    ///
    /// # Errors
    /// Fails if the write fails.
    pub(crate) fn save_part(&self, part: &BlobPart) -> Result<(), CheckpointError> {
        self.with_partial_files(|files| files.save(part))
    }

    /// Makes all stored blobs durable, and then removes the saved parts of one.
    ///
    /// # Errors
    /// Fails if a disk operation fails.
    pub(crate) fn remove_parts(&self, digest: Digest) -> Result<(), CheckpointError> {
        self.inner.blobs.sync()?;
        self.with_partial_files(|files| files.remove(digest))
    }

    fn with_partial_files<T>(
        &self,
        work: impl FnOnce(&PartialFiles<'_>) -> io::Result<T>,
    ) -> Result<T, CheckpointError> {
        let files = self.inner.blobs.partial_files();
        work(&files).map_err(|error| CheckpointError::Store {
            what: "cannot read or write the partly downloaded manifests",
            path: files.folder.clone(),
            source: error.into(),
        })
    }

    /// Returns the request for each blob, with its previous version as the base if that is on disk.
    ///
    /// # Errors
    /// Fails if a read fails.
    pub(crate) fn offer_bases(&self, blobs: Vec<PlannedBlob>) -> Result<Vec<WantedBlob>, CheckpointError> {
        let mut keys: BTreeMap<&NamespacedName, Vec<&ResourceKey>> = BTreeMap::new();
        for blob in &blobs {
            keys.entry(&blob.application).or_default().extend(blob.resource.iter().map(|resource| &resource.key));
        }
        let bases = keys.into_iter().filter_map(|(application, keys)| {
            let index = self.base_index(application)?;
            Some((application.clone(), (index, self.base_manifests(index, &keys).unwrap_or_default())))
        });
        let bases: BTreeMap<NamespacedName, (Digest, BTreeMap<ResourceKey, Digest>)> = bases.collect();
        let mut wanted = Vec::new();
        for PlannedBlob { digest, application, resource, resume } in blobs {
            let previous = bases.get(&application).and_then(|(index, manifests)| match &resource {
                None => Some(*index),
                Some(resource) => manifests.get(&resource.key).copied(),
            });
            let base = match previous {
                Some(previous) => self.blob(previous)?.map(|content| DeltaBase::new(previous, &content)),
                None => None,
            };
            wanted.push(WantedBlob { digest, base, resume });
        }
        Ok(wanted)
    }

    /// Returns the digest of an Application's stored bundle, if its assignment is readable.
    fn base_index(&self, application: &NamespacedName) -> Option<Digest> {
        let StoredAssignment::V1 { assignment, .. } = self.read_record(&assignment_key(application)).ok()??;
        // The hub keeps the applied bundle, but not a target that was superseded.
        Some(assignment.released.or(assignment.target)?.digest)
    }

    /// Returns the digests of the manifests with these keys, if the bundle is readable. Secrets are omitted, because the
    /// size of a delta would reveal how much of the old value remains.
    fn base_manifests(&self, index: Digest, keys: &[&ResourceKey]) -> Option<BTreeMap<ResourceKey, Digest>> {
        if keys.is_empty() {
            return None;
        }
        let resources = BundleIndex::find(&self.blob(index).ok()??, BLOB_BYTES_MAX, keys).ok()?;
        Some(resources.into_iter().filter(|it| !it.sealed).map(|it| (it.key, it.digest)).collect())
    }
}
