//! The simulated agent disk. Writes are atomic batches, and blobs become durable only with the next checkpoint.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_engine::ResumePoint;
use windlass_model::ids::{Digest, Epoch, Generation, NamespacedName};
use windlass_protocol::{
    codec,
    history::{HistoryMark, RunningApplication},
    message::{Assignment, BundleIndex, Tombstone},
    rules::ClusterRules,
    session::{BLOB_BYTES_MAX, DesiredChange},
};

use crate::sim::event::Key;

/// The agent data that survives a crash: checkpoint, blobs and resume points.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) position: (Epoch, Generation),
    pub(crate) mark: Option<HistoryMark>,
    /// Each assignment, and whether it is orphaned (unknown to the hub's current epoch).
    pub(crate) assignments: BTreeMap<NamespacedName, (Assignment, bool)>,
    pub(crate) tombstones: BTreeMap<Key, Tombstone>,
    pub(crate) resume: BTreeMap<Key, ResumePoint>,
    /// The rules that the hub last sent. Only their dependencies are used.
    pub(crate) rules: ClusterRules,
    blobs: BTreeMap<Digest, Arc<Vec<u8>>>,
    staged: BTreeMap<Digest, Arc<Vec<u8>>>,
}

impl Disk {
    /// Returns the blob with this digest, whether it is durable or only staged.
    pub(crate) fn blob(&self, digest: Digest) -> Option<&Arc<Vec<u8>>> {
        self.staged.get(&digest).or_else(|| self.blobs.get(&digest))
    }

    pub(crate) fn stage(&mut self, digest: Digest, content: Vec<u8>) {
        self.staged.insert(digest, Arc::new(content));
    }

    /// Discards the blobs that were not yet checkpointed, as a crash does.
    pub(crate) fn lose_staged(&mut self) {
        self.staged.clear();
    }

    /// Makes the staged blobs durable and then stores `change` atomically. Returns the assignments that became
    /// orphaned.
    pub(crate) fn accept(&mut self, change: &DesiredChange) -> Result<BTreeSet<NamespacedName>, String> {
        self.blobs.append(&mut self.staged);
        if let Some(missing) = change.content.iter().find(|digest| !self.blobs.contains_key(digest)) {
            return Err(format!("content {missing} is not on the disk"));
        }
        self.position = (change.epoch, change.to);
        let mut orphans = BTreeSet::new();
        if let Some(known) = &change.known {
            for (name, (assignment, orphaned)) in &mut self.assignments {
                let named = known.contains(name) || change.assignments.contains_key(name);
                let key = (name.clone(), assignment.uid.clone());
                let ends = self.tombstones.contains_key(&key)
                    || change.tombstones.iter().any(|it| (&it.application, &it.uid) == (name, &key.1));
                if !named && !ends {
                    *orphaned = true;
                    orphans.insert(name.clone());
                }
            }
        }
        for (name, assignment) in &change.assignments {
            self.assignments.insert(name.clone(), (assignment.clone(), false));
        }
        for tombstone in &change.tombstones {
            let key = (tombstone.application.clone(), tombstone.uid.clone());
            self.tombstones.insert(key, tombstone.clone());
        }
        Ok(orphans)
    }

    /// Returns the releases of the Applications that are not being deleted.
    pub(crate) fn releases(&self) -> Vec<RunningApplication> {
        let all = self.assignments.iter().map(|(name, (it, _))| ((name.clone(), it.uid.clone()), it));
        let releases = all.filter(|(key, _)| !self.tombstones.contains_key(key)).map(|(key, assignment)| {
            let progress = self.resume.get(&key).map(|it| (it.applied.as_ref().map(|it| it.digest), it.last_requested));
            RunningApplication::new(assignment.clone(), &self.rules, progress.unwrap_or_default())
        });
        releases.collect()
    }

    /// Removes a deleted assignment. Its tombstone remains until the hub acknowledges the deletion.
    pub(crate) fn forget(&mut self, key: &Key) {
        self.resume.remove(key);
        if self.assignments.get(&key.0).is_some_and(|(assignment, _)| assignment.uid == key.1) {
            self.assignments.remove(&key.0);
        }
    }

    /// Returns the manifests of a bundle.
    pub(crate) fn bundle(&self, digest: Digest) -> Result<Vec<Value>, String> {
        let missing = |digest: Digest| format!("content {digest} is not on the disk of this agent");
        let index = self.blob(digest).ok_or_else(|| missing(digest))?;
        let BundleIndex::V1 { resources } =
            codec::from_bytes(index, BLOB_BYTES_MAX).map_err(|error| error.to_string())?;
        let read = |digest: Digest| {
            let content = self.blob(digest).ok_or_else(|| missing(digest))?;
            serde_json::from_slice(content).map_err(|error| error.to_string())
        };
        resources.into_iter().map(|resource| read(resource.digest)).collect()
    }
}
