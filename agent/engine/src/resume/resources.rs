//! The stored record of each resource that is to go, or whose past limits a later prune.
//!
//! Invariant: an earlier sync influences the deletion of a resource only through this record. A resource whose record is
//! empty has no entry.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize, Serializer};
use windlass_model::{ids::Digest, manifest::ResourceKey, postponed::PostponedPrune};

use super::earlier_lists::StoredRecords;

/// The way in which a resource came to the Application. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Origin {
    #[default]
    Unrecorded,
    /// The last status report before the loss of a checkpoint shows that no rollout took the resource over.
    Own,
    /// A rollout may have taken the resource over before the agent lost its checkpoint. Only a user prunes it.
    MayBeTakenOver,
    /// The resource existed before a rollout took it over. Until that revision is verified, a prune only untracks it.
    TakenOver,
}

/// A stored reason why the prune of a resource waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PruneHold {
    /// The rollout could still be rolled back, or the Application was frozen.
    Rollback,
    /// A sync has left the prune out. Automated pruning repeats it once the cause has ended.
    LeftOut,
    /// The resource is part of a large prune, which still needs an approval once its sync has created other resources.
    LargePrune,
    /// An earlier Windlass version had yet to prune the resource. Only a user prunes it.
    Upgrade,
    /// The resource is from before the hub's last restore, and no released bundle has contained it since.
    Restore,
    /// The data has returned to the cluster after its prune. Only an approval by name prunes it again.
    ClusterRestore,
    /// The resource was found outside Git. If Windlass has never written it, only a user prunes it.
    Leftover,
}

/// The approval of data that a release replaces with an empty copy. A later variant decides for the whole sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SwapStage {
    /// The copy was created without an approval, as Windlass 0.3.0 did. Only the prune waits.
    Unapproved,
    Approved,
    /// No sync starts until an approval names the resource.
    Waiting,
}

/// The stored facts about the deletion of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceRecord {
    #[serde(skip_serializing_if = "is_default")]
    pub origin: Origin,
    /// Whether the resource has data, and the hub has released it since the resume point was created.
    #[serde(skip_serializing_if = "is_default")]
    pub is_known_to_hub: bool,
    /// The first released revision that lacked the resource.
    #[serde(skip_serializing_if = "is_default")]
    pub removed_by: Option<String>,
    /// Whether the resource has data, and its deletion had begun when it was last read.
    #[serde(skip_serializing_if = "is_default")]
    pub is_terminating: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub holds: BTreeSet<PruneHold>,
    #[serde(skip_serializing_if = "is_default")]
    pub swap: Option<SwapStage>,
    /// The bundle whose sync was confirmed without this prune. While it is released, only a user prunes the resource.
    #[serde(skip_serializing_if = "is_default")]
    pub unconfirmed_in: Option<Digest>,
    /// The request of a parent's sync to prune the resource, which waits for a rollout.
    #[serde(skip_serializing_if = "is_default")]
    pub postponed: Option<Box<PostponedPrune>>,
}

static NO_RECORD: ResourceRecord = ResourceRecord {
    origin: Origin::Unrecorded,
    is_known_to_hub: false,
    removed_by: None,
    is_terminating: false,
    holds: BTreeSet::new(),
    swap: None,
    unconfirmed_in: None,
    postponed: None,
};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl ResourceRecord {
    #[must_use]
    pub fn has(&self, hold: PruneHold) -> bool {
        self.holds.contains(&hold)
    }

    /// Records an origin, unless the present one protects the resource more. Returns whether the record has changed.
    pub fn raise_origin(&mut self, origin: Origin) -> bool {
        let is_higher = origin > self.origin;
        if is_higher {
            self.origin = origin;
        }
        is_higher
    }

    /// Forgets the origin if it is `origin`. Returns whether it was.
    pub(crate) fn clear_origin(&mut self, origin: Origin) -> bool {
        let is_same = self.origin == origin;
        if is_same {
            self.origin = Origin::Unrecorded;
        }
        is_same
    }

    /// Forgets the removal of a resource that is gone or back in Git. Returns whether a wait has ended.
    pub(crate) fn forget_removal(&mut self) -> bool {
        let count = self.holds.len();
        // These two end with the rollout and with the restored hub's release.
        self.holds.retain(|hold| matches!(hold, PruneHold::Rollback | PruneHold::Restore));
        self.removed_by = None;
        let was_unconfirmed = self.unconfirmed_in.take().is_some();
        self.swap.take().is_some() || was_unconfirmed || self.holds.len() != count
    }
}

/// The records of one Application. Its fields are part of the resume point's JSON object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", from = "StoredRecords")]
pub struct ResourceRecords {
    #[serde(rename = "resources", serialize_with = "as_pairs", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) records: BTreeMap<ResourceKey, ResourceRecord>,
    /// Whether [`ResourceRecord::is_known_to_hub`] has been recorded from the start. Data without it is then kept.
    #[serde(skip_serializing_if = "is_default")]
    pub tracks_hub: bool,
    /// Whether prunes that wait have been recorded from the start, which Windlass has done since 0.3.0.
    #[serde(skip_serializing_if = "is_default")]
    pub tracks_waits: bool,
    /// Set from the loss of a checkpoint during a rollout until the cluster has been read. Every resource without
    /// [`Origin::Own`] may have been taken over.
    #[serde(skip_serializing_if = "is_default")]
    pub lacks_origins: bool,
}

/// A JSON object has only strings as keys.
fn as_pairs<S: Serializer>(records: &BTreeMap<ResourceKey, ResourceRecord>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(records)
}

impl ResourceRecords {
    /// Returns the records of a new resume point.
    pub(crate) fn blank() -> Self {
        Self { tracks_hub: true, tracks_waits: true, ..Self::default() }
    }

    #[must_use]
    pub fn get(&self, key: &ResourceKey) -> &ResourceRecord {
        self.records.get(key).unwrap_or(&NO_RECORD)
    }

    /// Returns the sorted keys of the records that match.
    pub fn keys(&self, matches: impl Fn(&ResourceRecord) -> bool) -> impl Iterator<Item = &ResourceKey> {
        self.records.iter().filter(move |(_, record)| matches(record)).map(|(key, _)| key)
    }

    /// Returns the resources whose prune waits for `hold`.
    pub fn held(&self, hold: PruneHold) -> impl Iterator<Item = &ResourceKey> {
        self.keys(move |record| record.has(hold))
    }

    pub(crate) fn kept_for_rollback(&self) -> impl Iterator<Item = &ResourceKey> {
        self.held(PruneHold::Rollback)
    }

    /// Returns the prunes that wait for a rollout, sorted by key.
    pub fn postponed(&self) -> impl Iterator<Item = &PostponedPrune> {
        self.records.values().filter_map(|record| record.postponed.as_deref())
    }

    /// Returns whether a sync must wait for the approval of a swap.
    pub(crate) fn awaits_swap_approval(&self) -> bool {
        self.swap_stage() == Some(SwapStage::Waiting)
    }

    pub(crate) fn is_swap_approved(&self) -> bool {
        self.swap_stage() == Some(SwapStage::Approved)
    }

    fn swap_stage(&self) -> Option<SwapStage> {
        self.records.values().filter_map(|record| record.swap).max()
    }

    /// Changes the record of one resource, and returns the result of `change`.
    pub fn update<T>(&mut self, key: &ResourceKey, change: impl FnOnce(&mut ResourceRecord) -> T) -> T {
        let (key, mut record) =
            self.records.remove_entry(key).unwrap_or_else(|| (key.clone(), ResourceRecord::default()));
        let result = change(&mut record);
        if record != NO_RECORD {
            self.records.insert(key, record);
        }
        result
    }

    /// Changes every record. Returns whether `change` has returned true for any.
    pub fn update_all(&mut self, mut change: impl FnMut(&ResourceKey, &mut ResourceRecord) -> bool) -> bool {
        let mut is_changed = false;
        self.records.retain(|key, record| {
            is_changed |= change(key, record);
            *record != NO_RECORD
        });
        is_changed
    }

    /// Makes the prunes of these resources wait. Returns whether any did not wait for `hold` before.
    pub fn hold<'a>(&mut self, hold: PruneHold, keys: impl IntoIterator<Item = &'a ResourceKey>) -> bool {
        let mut is_changed = false;
        for key in keys {
            if !self.get(key).has(hold) {
                is_changed |= self.update(key, |record| record.holds.insert(hold));
            }
        }
        is_changed
    }

    /// Ends a hold of the resources that match, and returns them.
    pub fn release(&mut self, hold: PruneHold, matches: impl Fn(&ResourceKey) -> bool) -> Vec<ResourceKey> {
        let keys: Vec<ResourceKey> = self.held(hold).filter(|key| matches(key)).cloned().collect();
        for key in &keys {
            self.update(key, |record| record.holds.remove(&hold));
        }
        keys
    }

    /// Records the origin of these resources.
    pub fn note_origin<'a>(&mut self, origin: Origin, keys: impl IntoIterator<Item = &'a ResourceKey>) {
        for key in keys {
            self.update(key, |record| record.raise_origin(origin));
        }
    }

    /// Moves every swap to `stage`, because one sync carries out all of them.
    pub(crate) fn set_swap_stage(&mut self, stage: SwapStage) {
        for swap in self.records.values_mut().filter_map(|record| record.swap.as_mut()) {
            *swap = stage;
        }
    }
}
