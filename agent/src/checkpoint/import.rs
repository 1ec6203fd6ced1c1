//! The checkpoint's part in an import: the record of the last export, and the blobs that reports have confirmed.
//!
//! Invariant: a blob that a report lists stays on disk until an export that is based on a later report is imported. Any
//! export that the site can still accept may therefore omit the blobs of the report that it is based on.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use windlass_airgap::export::ExportOrder;
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::{
    history::HistoryMark,
    rules::{ClusterRules, RulesDocument},
    session::DesiredChange,
};

use super::{Checkpoint, CheckpointError, RULES, encode};

/// The key of the record of the last import.
const LAST_IMPORT: &str = "import/last";
/// The key of the record with the confirmed blobs.
const CONFIRMED: &str = "import/confirmed";
/// The maximum number of confirmed blobs that are kept. Those of the oldest reports are released first.
const CONFIRMED_MAX: usize = 500_000;

/// The last export that the site imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImportRecord {
    pub(crate) cluster_uid: String,
    pub(crate) order: ExportOrder,
    /// The number of the report that the export was based on.
    pub(crate) report: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum StoredImport {
    V1(ImportRecord),
}

/// Each confirmed blob, after the number of the newest report that lists it.
#[derive(Debug, Serialize, Deserialize)]
enum StoredConfirmations {
    V1(Vec<(u64, Digest)>),
}

impl Checkpoint {
    /// Waits for the disk work in progress, such as a write of a session that has just been stopped.
    pub(crate) async fn finish_work(&self) {
        drop(self.inner.work.write().await);
    }

    /// Returns the last import, or `None` if there was none or its record is damaged.
    pub(crate) fn last_import(&self) -> Result<Option<ImportRecord>, CheckpointError> {
        Ok(ignore_damage(self.read_record(LAST_IMPORT))?.map(|StoredImport::V1(record)| record))
    }

    /// Stores the rules, the desired state and the record of an export in one batch. Returns the parsed rules and the
    /// orphaned Applications.
    pub(crate) fn import(
        &self,
        record: ImportRecord,
        rules: &RulesDocument,
        change: &DesiredChange,
        mark: Option<HistoryMark>,
    ) -> Result<(ClusterRules, BTreeSet<NamespacedName>), CheckpointError> {
        let (parsed, rules) = self.rules_to_store(rules)?;
        let mut confirmed = self.confirmations()?;
        confirmed.retain(|(report, _)| *report >= record.report);
        let mut records = vec![
            (RULES.to_owned(), Some(rules.content.to_vec())),
            (CONFIRMED.to_owned(), Some(encode(&StoredConfirmations::V1(confirmed))?)),
            (LAST_IMPORT.to_owned(), Some(encode(&StoredImport::V1(record))?)),
        ];
        records.extend(mark.map(Self::mark_record).transpose()?);
        let orphaned = self.accept_with(change, records, Some(&parsed))?;
        Ok((parsed, orphaned))
    }

    /// Returns the intact blobs that the desired state references, and keeps them for exports based on this report.
    pub(crate) fn confirm_blobs(&self, report: u64) -> Result<BTreeSet<Digest>, CheckpointError> {
        let mut intact = self.referenced_blobs(BTreeSet::new())?;
        for digest in self.unreadable(intact.iter().copied())? {
            intact.remove(&digest);
        }
        let mut confirmed: Vec<(u64, Digest)> = intact.iter().map(|digest| (report, *digest)).collect();
        confirmed.extend(self.confirmations()?.into_iter().filter(|(_, digest)| !intact.contains(digest)));
        confirmed.truncate(CONFIRMED_MAX);
        self.commit(&[(CONFIRMED.to_owned(), Some(encode(&StoredConfirmations::V1(confirmed))?))])?;
        Ok(intact)
    }

    /// Passes each blob of the stored releases to `visit`, including the releases that a rollback restores. Returns whether
    /// all of them could be read.
    pub(crate) fn visit_manifests(&self, mut visit: impl FnMut(&[u8])) -> Result<bool, CheckpointError> {
        let mut is_complete = true;
        for digest in self.referenced_blobs(BTreeSet::new())? {
            match self.blob(digest)? {
                Some(content) => visit(&content),
                None => is_complete = false,
            }
        }
        Ok(is_complete)
    }

    /// Returns those of `digests` whose blobs are missing or damaged. It reads each blob.
    pub(crate) fn unreadable(
        &self,
        digests: impl IntoIterator<Item = Digest>,
    ) -> Result<BTreeSet<Digest>, CheckpointError> {
        let mut unreadable = BTreeSet::new();
        for digest in digests {
            if self.blob(digest)?.is_none() {
                unreadable.insert(digest);
            }
        }
        Ok(unreadable)
    }

    /// Returns the confirmed blobs with their report numbers, newest first.
    pub(super) fn confirmations(&self) -> Result<Vec<(u64, Digest)>, CheckpointError> {
        let stored = ignore_damage(self.read_record(CONFIRMED))?;
        Ok(stored.map(|StoredConfirmations::V1(confirmed)| confirmed).unwrap_or_default())
    }
}

/// Treats a damaged record as absent. An error would block every later import, which is the only way to repair it.
pub(super) fn ignore_damage<T>(read: Result<Option<T>, CheckpointError>) -> Result<Option<T>, CheckpointError> {
    match read {
        Err(error @ CheckpointError::Damaged { .. }) => {
            tracing::warn!(%error, "ignoring a damaged record of the agent's checkpoint");
            Ok(None)
        }
        read => read,
    }
}
