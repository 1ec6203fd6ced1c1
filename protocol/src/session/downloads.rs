//! The desired state that an agent has received but not stored yet, and the blobs that each Application still lacks.
//!
//! Invariant: an assignment leaves this list only when all of its blobs are on disk, and every change that is taken
//! from the list names all Applications that remain in it. A newer assignment replaces a waiting one, so the blobs of a
//! superseded revision are no longer requested.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
};

use super::{DesiredChange, SessionError};
use crate::{
    codec,
    message::{Assignment, BundleIndex, Delta, DownloadProgress, ResourceRef, Tombstone},
};

/// The assumed size of a bundle index in bytes. The real size is unknown until the index arrives.
const INDEX_BYTES_ASSUMED: u64 = 1024;
/// The maximum number of Application names in a [`DownloadProgress`].
const PROGRESS_NAMES_MAX: usize = 10;

/// An Application whose new assignment is waiting for blobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DownloadingApplication {
    /// The default namespace of its manifests.
    pub namespace: String,
    /// The new bundles with their resources, or `None` for a bundle whose index is not available.
    pub bundles: BTreeMap<Digest, Option<Arc<Vec<ResourceRef>>>>,
}

impl DownloadingApplication {
    /// Returns whether the new bundles may contain a resource that `is_such` accepts.
    #[must_use]
    pub fn may_want(&self, is_such: &dyn Fn(&ResourceKey) -> bool) -> bool {
        // An index has the namespace as rendered, and the scope of the kind is unknown here.
        let matches = |key: &ResourceKey| {
            let namespace = if key.namespace.is_empty() { self.namespace.clone() } else { String::new() };
            is_such(key) || is_such(&ResourceKey { namespace, ..key.clone() })
        };
        self.bundles
            .values()
            .any(|resources| resources.as_ref().is_none_or(|all| all.iter().any(|it| matches(&it.key))))
    }
}

/// A blob that is not on disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct MissingBlob<'a> {
    pub(super) digest: Digest,
    pub(super) application: &'a NamespacedName,
    /// The manifest's entry in its bundle, or `None` for a bundle index.
    pub(super) resource: Option<&'a ResourceRef>,
}

impl MissingBlob<'_> {
    pub(super) fn size(&self) -> u64 {
        self.resource.map_or(INDEX_BYTES_ASSUMED, |resource| u64::from(resource.size))
    }
}

/// The changes to one Application, which are stored together.
#[derive(Debug, Default)]
struct PendingApplication {
    assignment: Option<Assignment>,
    tombstones: Vec<Tombstone>,
    /// The bundles of `assignment` that are not known to be on disk.
    bundles: BTreeSet<Digest>,
}

#[derive(Debug, Default)]
struct PendingBundle {
    /// The bundle's resources, once its index is available.
    resources: Option<Arc<Vec<ResourceRef>>>,
    /// The positions in `resources` of the manifests that were missing at the last [`Downloads::refresh`].
    lacking: Vec<usize>,
}

/// The Applications whose changes are not stored yet.
#[derive(Debug, Default)]
pub(super) struct Downloads {
    applications: BTreeMap<NamespacedName, PendingApplication>,
    bundles: BTreeMap<Digest, PendingBundle>,
    /// The blobs that are not on disk, and whether each is a Secret.
    missing: BTreeMap<Digest, bool>,
    /// The bundles whose manifests are being looked up on disk, oldest first.
    lookups: VecDeque<Digest>,
    /// The list of a full delta, until the first change is taken.
    known: Option<BTreeSet<NamespacedName>>,
    is_full_state: bool,
    /// The bundles that this session has checkpointed for each Application. They stay on disk while the assignment
    /// references them. If one turns out to be corrupted, the agent starts a new session.
    stored: BTreeMap<NamespacedName, BTreeSet<Digest>>,
    /// The bundle that each stored assignment applies.
    applied: BTreeMap<NamespacedName, Digest>,
    /// The size of the manifests that have arrived since the list was last empty.
    received_bytes: u64,
}

impl Downloads {
    pub(super) fn set_stored_assignments(&mut self, assignments: &[Assignment]) {
        self.applied =
            assignments.iter().filter_map(|it| Some((it.application.clone(), applied_bundle(it)?))).collect();
    }

    /// Adds a complete delta, and returns the bundle indexes to load from disk.
    pub(super) fn add(&mut self, delta: Delta) -> Vec<Digest> {
        if let Some(known) = delta.known {
            self.applications.clear();
            (self.known, self.is_full_state) = (Some(known.into_iter().collect()), true);
        }
        for tombstone in delta.tombstones {
            let pending = self.applications.entry(tombstone.application.clone()).or_default();
            if pending.assignment.take_if(|assignment| assignment.uid == tombstone.uid).is_some() {
                pending.bundles.clear();
            }
            pending.tombstones.retain(|earlier| earlier.uid != tombstone.uid);
            pending.tombstones.push(tombstone);
        }
        for assignment in delta.assignments {
            let stored = self.stored.get(&assignment.application);
            let pending = self.applications.entry(assignment.application.clone()).or_default();
            pending.bundles = bundles(&assignment).filter(|it| stored.is_none_or(|all| !all.contains(it))).collect();
            pending.assignment = Some(assignment);
        }
        let needed = self.remove_unneeded();
        let new: Vec<Digest> = needed.into_iter().filter(|digest| !self.bundles.contains_key(digest)).collect();
        self.bundles.extend(new.iter().map(|digest| (*digest, PendingBundle::default())));
        new
    }

    /// Drops the bundles and blobs that no waiting Application needs, and returns the needed bundles.
    fn remove_unneeded(&mut self) -> BTreeSet<Digest> {
        let needed: BTreeSet<Digest> = self.applications.values().flat_map(|it| it.bundles.iter().copied()).collect();
        self.bundles.retain(|digest, _| needed.contains(digest));
        let manifests = self.bundles.values().flat_map(PendingBundle::lacking).map(|resource| resource.digest);
        let blobs: BTreeSet<Digest> = manifests.chain(needed.iter().copied()).collect();
        self.missing.retain(|digest, _| blobs.contains(digest));
        if self.applications.is_empty() && self.known.is_none() {
            (self.is_full_state, self.received_bytes) = (false, 0);
        }
        needed
    }

    pub(super) fn handle_index_missing(&mut self, digest: Digest) {
        if self.bundles.get(&digest).is_some_and(|bundle| bundle.resources.is_none()) {
            self.missing.insert(digest, false);
        }
    }

    /// Reads `content` if it is an awaited bundle index, and returns the manifests to look up on disk.
    pub(super) fn read_index(&mut self, digest: Digest, content: &[u8]) -> Result<Option<Vec<Digest>>, SessionError> {
        let Some(bundle) = self.bundles.get_mut(&digest).filter(|it| it.resources.is_none()) else { return Ok(None) };
        let BundleIndex::V1 { resources } = codec::from_bytes(content, super::BLOB_BYTES_MAX)
            .map_err(|error| SessionError::BadIndex { digest, message: error.to_string() })?;
        let manifests: BTreeSet<Digest> = resources.iter().map(|resource| resource.digest).collect();
        bundle.resources = Some(Arc::new(resources));
        if manifests.is_empty() {
            return Ok(None);
        }
        self.lookups.push_back(digest);
        Ok(Some(manifests.into_iter().collect()))
    }

    /// Records the result of the oldest lookup.
    pub(super) fn handle_manifests_missing(&mut self, missing: Vec<Digest>) {
        let Some(bundle) = self.lookups.pop_front().and_then(|digest| self.bundles.get_mut(&digest)) else { return };
        let mut missing: BTreeSet<Digest> = missing.into_iter().collect();
        for (position, resource) in bundle.resources.iter().flat_map(|all| all.iter()).enumerate() {
            if missing.remove(&resource.digest) {
                bundle.lacking.push(position);
                self.missing.insert(resource.digest, resource.sealed);
            }
        }
    }

    pub(super) fn is_missing(&self, digest: Digest) -> bool {
        self.missing.contains_key(&digest)
    }

    /// Verifies a received blob. Returns whether it is still needed, in which case the caller must store it.
    pub(super) fn handle_blob(&mut self, digest: Digest, content: &[u8]) -> Result<bool, SessionError> {
        let Some(is_secret) = self.missing.remove(&digest) else { return Ok(false) };
        // Only the hub has the key to verify a Secret's digest. Checksums still protect the transfer.
        if !is_secret && Digest::of(content) != digest {
            return Err(SessionError::WrongContent(digest));
        }
        if !self.bundles.contains_key(&digest) {
            self.received_bytes = self.received_bytes.saturating_add(content.len() as u64);
        }
        Ok(true)
    }

    /// Updates each bundle's list of missing manifests. It takes time for all of them, so it is not done per blob.
    pub(super) fn refresh(&mut self) {
        for PendingBundle { resources, lacking } in self.bundles.values_mut() {
            let Some(resources) = resources else { continue };
            lacking.retain(|position| resources.get(*position).is_some_and(|it| self.missing.contains_key(&it.digest)));
        }
    }

    fn is_ready(&self, pending: &PendingApplication) -> bool {
        let is_complete = |bundle: &PendingBundle| bundle.resources.is_some() && bundle.lacking.is_empty();
        pending.bundles.iter().all(|digest| self.bundles.get(digest).is_some_and(is_complete))
    }

    pub(super) fn is_any_ready(&self) -> bool {
        self.applications.values().any(|pending| self.is_ready(pending))
    }

    pub(super) fn are_all_ready(&self) -> bool {
        self.applications.values().all(|pending| self.is_ready(pending))
    }

    /// Returns the missing blobs, the most urgent first: those of rollbacks, then those of the Application that lacks
    /// the fewest bytes. A blob that several Applications lack is listed for each.
    pub(super) fn missing_blobs(&self) -> Vec<MissingBlob<'_>> {
        let mut groups = Vec::new();
        for (application, pending) in &self.applications {
            let mut blobs = Vec::new();
            for (digest, bundle) in pending.bundles.iter().filter_map(|it| self.bundles.get_key_value(it)) {
                if bundle.resources.is_none() {
                    blobs.push(MissingBlob { digest: *digest, application, resource: None });
                }
                blobs.extend(bundle.lacking().map(|it| MissingBlob {
                    digest: it.digest,
                    application,
                    resource: Some(it),
                }));
            }
            // Every deletion waits for a missing index, so indexes precede all manifests except those of rollbacks.
            let has_indexes = blobs.iter().all(|blob| blob.resource.is_some());
            let is_rollback = pending.assignment.as_ref().is_some_and(|assignment| self.is_rollback(assignment));
            let bytes: u64 = blobs.iter().map(MissingBlob::size).sum();
            groups.push(((!is_rollback, has_indexes, bytes), blobs));
        }
        groups.sort_by_key(|(rank, _)| *rank);
        groups.into_iter().flat_map(|(_, blobs)| blobs).collect()
    }

    /// Returns whether an assignment moves a deployed Application to a bundle other than its target.
    fn is_rollback(&self, assignment: &Assignment) -> bool {
        let (next, target) = (applied_bundle(assignment), assignment.target.as_ref().map(|bundle| bundle.digest));
        let current = self.applied.get(&assignment.application).copied();
        current.is_some() && next.is_some() && next != current && next != target
    }

    /// Removes the Applications that have all of their blobs, and returns them as a change without a position.
    pub(super) fn take_ready(&mut self) -> DesiredChange {
        let mut change = DesiredChange { known: self.known.take(), ..DesiredChange::default() };
        change.continues_full_state = self.is_full_state && change.known.is_none();
        for (name, pending) in std::mem::take(&mut self.applications) {
            let is_ready = self.is_ready(&pending);
            if let Some(known) = change.known.as_mut().filter(|_| !is_ready) {
                // A waiting Application is not orphaned, even if it is only waiting to be deleted.
                known.insert(name.clone());
            }
            if is_ready {
                self.move_into(&mut change, name, pending);
                continue;
            }
            self.applications.insert(name, pending);
        }
        self.remove_unneeded();
        change.downloading = self.waiting_applications();
        change
    }

    /// Returns the waiting Applications with their new bundles.
    pub(super) fn waiting_applications(&self) -> BTreeMap<NamespacedName, DownloadingApplication> {
        let resources = |digest: &Digest| self.bundles.get(digest).and_then(|bundle| bundle.resources.clone());
        let describe = |pending: &PendingApplication| DownloadingApplication {
            namespace: pending.assignment.as_ref().map(|it| it.namespace.clone()).unwrap_or_default(),
            bundles: pending.bundles.iter().map(|digest| (*digest, resources(digest))).collect(),
        };
        self.applications.iter().map(|(name, pending)| (name.clone(), describe(pending))).collect()
    }

    fn move_into(&mut self, change: &mut DesiredChange, name: NamespacedName, pending: PendingApplication) {
        for digest in pending.bundles {
            let resources = self.bundles.get(&digest).and_then(|bundle| bundle.resources.as_deref());
            let mut manifests: BTreeSet<Digest> = resources.into_iter().flatten().map(|it| it.digest).collect();
            // Building a set is faster than inserting, so only the smaller one is inserted.
            if manifests.len() > change.content.len() {
                std::mem::swap(&mut manifests, &mut change.content);
            }
            change.content.extend(manifests);
            change.content.insert(digest);
        }
        change.tombstones.extend(pending.tombstones);
        self.stored.remove(&name);
        self.applied.remove(&name);
        if let Some(assignment) = pending.assignment {
            self.stored.insert(name.clone(), bundles(&assignment).collect());
            self.applied.extend(applied_bundle(&assignment).map(|digest| (name.clone(), digest)));
            change.assignments.insert(name, assignment);
        }
    }

    /// Returns the progress, or `None` if no Application is waiting. `partly_received` returns the received share of a
    /// manifest of the given size.
    pub(super) fn progress(&self, partly_received: impl Fn(Digest, u64) -> u64) -> Option<DownloadProgress> {
        let manifests = self.bundles.values().flat_map(PendingBundle::lacking).filter(|it| self.is_missing(it.digest));
        let sizes: BTreeMap<Digest, u64> = manifests.map(|it| (it.digest, u64::from(it.size))).collect();
        let partial: u64 = sizes.iter().map(|(digest, size)| partly_received(*digest, *size)).sum();
        (!self.applications.is_empty()).then(|| DownloadProgress {
            applications: self.applications.len(),
            names: self.applications.keys().take(PROGRESS_NAMES_MAX).map(ToString::to_string).collect(),
            received_bytes: self.received_bytes.saturating_add(partial),
            total_bytes: self.received_bytes.saturating_add(sizes.values().sum()),
        })
    }
}

impl PendingBundle {
    fn lacking(&self) -> impl Iterator<Item = &ResourceRef> {
        self.lacking.iter().filter_map(|position| self.resources.as_ref()?.get(*position))
    }
}

/// Returns the digests of the bundles that an assignment needs on disk.
fn bundles(assignment: &Assignment) -> impl Iterator<Item = Digest> {
    let operation = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
    let named = [assignment.target.as_ref(), assignment.released.as_ref(), operation];
    named.into_iter().flatten().map(|bundle| bundle.digest)
}

/// Returns the digest of the bundle that the agent applies for an assignment.
fn applied_bundle(assignment: &Assignment) -> Option<Digest> {
    let operation = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
    operation.or(assignment.released.as_ref()).map(|bundle| bundle.digest)
}
