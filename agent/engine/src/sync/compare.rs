//! The cached comparison of one bundle with the cluster. Only resources that have changed are compared again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_model::{
    ids::Digest,
    manifest::{self, ResourceKey},
};

use super::{
    live_cache::{CacheLookup, LiveCache},
    live_objects::KnownPresence,
    walk::lookup_sorted,
};
use crate::{
    customizations::Customizations,
    diff::{self, Difference, IgnoreRules, IgnoredFields},
    discovery::GroupKind,
    extension::Extension,
    metadata::Metadata as _,
    neighbours::may_own_data,
    options::SyncOptions,
    packed::{self, Packed},
    scope::{ResolvedBundle, ResolvedManifest, SharedKey},
    takeover,
    tracking::{self, Owner},
};

static SYNCED: ResourceComparison = ResourceComparison::Synced;

/// A bundle's resolved manifests, and the result of comparing each with the cluster.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) placed: ResolvedBundle,
    customizations: Arc<Customizations>,
    /// The results of the items in `placed` that are not in sync. Every item is compared when the comparison is created.
    unsynced: BTreeMap<ResourceKey, ResourceComparison>,
    /// The resources that wait for a jq result, or behind one that does.
    postponed: BTreeSet<ResourceKey>,
    /// The sorted keys of the resources whose deletion may destroy data. Every decision reads them.
    pub(super) with_data: Box<[SharedKey]>,
    /// The result of [`LiveCache::has_all`].
    pub(super) presence: KnownPresence,
}

/// The result of comparing one manifest with the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ResourceComparison {
    /// The live object matches the manifest.
    Synced,
    /// The resource does not exist in the cluster.
    Missing,
    /// The live object differs from the manifest, or lacks the tracking metadata.
    Different(Difference),
    /// The named other Application tracks the live object.
    Shared(String),
    /// The resource could not be compared. Contains the message for the user.
    Unknown(UnknownReason, String),
}

/// The reason why a resource could not be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnknownReason {
    /// The live object has not been read, or cannot be read.
    Unread,
    /// A jq expression in `ignoreDifferences` failed.
    IgnoreFailed,
    /// The result of a jq expression is not ready.
    Postponed,
}

impl ResourceComparison {
    /// Returns whether the live object matches the manifest except for Windlass's tracking metadata, as it does after a
    /// migration from another tool.
    pub(super) fn differs_only_in_tracking(&self) -> bool {
        let Self::Different(difference) = self else { return false };
        difference.fields.keys().all(|pointer| tracking_pointers().contains(pointer))
    }
}

/// Returns the JSON pointers of the tracking annotation and the owner label.
fn tracking_pointers() -> [String; 2] {
    let pointer = |field: &str, key: &str| format!("/metadata/{field}/{}", key.replace('/', "~1"));
    [pointer("annotations", manifest::TRACKING_ANNOTATION), pointer("labels", manifest::OWNER_LABEL)]
}

/// The settings that affect a comparison.
pub(super) struct Criteria<'a> {
    pub(super) ignore: &'a IgnoreRules,
    pub(super) extension: &'a dyn Extension,
    pub(super) differences_max: usize,
    pub(super) options: &'a SyncOptions,
}

impl Comparison {
    /// Compares a bundle with the cluster. A manifest that is in sync in `earlier`, an up-to-date comparison with the same
    /// criteria, is not compared again.
    pub(super) fn new(
        placed: ResolvedBundle,
        customizations: Arc<Customizations>,
        earlier: Option<&Self>,
        cache: &LiveCache,
        criteria: &Criteria<'_>,
    ) -> Self {
        let mut postponed = BTreeSet::new();
        let no_items = BTreeMap::new();
        let before = lookup_sorted(earlier.map_or(&no_items, |it| &it.placed.items), placed.keys());
        let items = placed.items.values().zip(before).zip(cache.find_all(placed.keys()));
        let unsynced = items.filter_map(|((item, before), known)| {
            let key: &ResourceKey = &item.key;
            let is_autoscaled = placed.autoscaled.contains(key);
            let had_in_sync =
                |it: &Self| it.placed.autoscaled.contains(key) == is_autoscaled && !it.unsynced.contains_key(key);
            let is_unchanged = before.is_some_and(|before| Arc::ptr_eq(before, item) || before == item);
            if is_unchanged && earlier.is_some_and(had_in_sync) && matches!(known, CacheLookup::Live(_)) {
                return None;
            }
            let verdict = verdict_in_turn(item, is_autoscaled, cache, criteria, &mut postponed);
            (verdict != ResourceComparison::Synced).then(|| (key.clone(), verdict))
        });
        let unsynced = unsynced.collect();
        let with_data = placed.items.keys().filter(|key| may_own_data(key)).cloned().collect();
        Self { placed, customizations, unsynced, postponed, with_data, presence: KnownPresence::default() }
    }

    /// Compares the `changed` resources again. They must include the postponed ones.
    pub(super) fn update(&mut self, changed: &BTreeSet<ResourceKey>, cache: &LiveCache, criteria: &Criteria<'_>) {
        self.postponed.clear();
        for key in changed {
            if let Some(item) = self.placed.items.get(key) {
                let is_autoscaled = self.placed.autoscaled.contains(key);
                match verdict_in_turn(item, is_autoscaled, cache, criteria, &mut self.postponed) {
                    ResourceComparison::Synced => self.unsynced.remove(key),
                    verdict => self.unsynced.insert(key.clone(), verdict),
                };
            }
        }
    }

    pub(super) const fn postponed(&self) -> &BTreeSet<ResourceKey> {
        &self.postponed
    }

    /// Returns the resources that are not in sync, sorted by key.
    pub(super) fn unsynced(&self) -> impl Iterator<Item = (&ResourceKey, &ResourceComparison)> {
        self.unsynced.iter()
    }

    /// Returns whether every resource is in sync.
    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Returns each manifest with its comparison result.
    pub(super) fn items(&self) -> impl Iterator<Item = (&ResolvedManifest, &ResourceComparison)> {
        let verdicts = lookup_sorted(&self.unsynced, self.placed.keys());
        self.placed.items.values().zip(verdicts).map(|(item, verdict)| (&**item, verdict.unwrap_or(&SYNCED)))
    }

    pub(super) fn verdict(&self, key: &ResourceKey) -> Option<&ResourceComparison> {
        self.unsynced.get(key).or_else(|| self.placed.items.contains_key(key).then_some(&SYNCED))
    }

    /// Returns whether every resource could be compared.
    pub(super) fn is_known(&self) -> bool {
        !self.unsynced.values().any(|verdict| matches!(verdict, ResourceComparison::Unknown(..)))
    }

    /// Returns whether `argocd-cm` excludes the resource's kind.
    pub(super) fn excludes(&self, key: &ResourceKey) -> bool {
        self.customizations.excludes(&key.group, &key.kind)
    }

    /// Returns whether the bundle has `PreDelete` or `PostDelete` hooks.
    pub(super) fn has_end_hooks(&self) -> bool {
        self.placed.hooks.iter().any(|(_, phases)| phases.iter().any(|phase| !phase.is_of_sync()))
    }

    /// Returns whether the resource must not be pruned, because it is in the bundle (even as a hook or skipped
    /// manifest) or its kind is excluded.
    pub(super) fn desires(&self, key: &ResourceKey) -> bool {
        self.has(key) || self.placed.skipped.contains(key) || self.excludes(key)
    }

    /// Returns whether the bundle contains this key as a resource or a hook.
    pub(super) fn has(&self, key: &ResourceKey) -> bool {
        self.placed.items.contains_key(key) || self.placed.hooks.iter().any(|(item, _)| *item.key == *key)
    }
}

/// Returns the result of [`verdict`], or adds the resource to `postponed` once a jq result is not ready.
fn verdict_in_turn(
    item: &ResolvedManifest,
    is_autoscaled: bool,
    cache: &LiveCache,
    criteria: &Criteria<'_>,
    postponed: &mut BTreeSet<ResourceKey>,
) -> ResourceComparison {
    let is_ready = || !criteria.extension.has_postponed();
    is_ready().then(|| verdict(item, is_autoscaled, cache, criteria)).filter(|_| is_ready()).unwrap_or_else(|| {
        postponed.insert(ResourceKey::clone(&item.key));
        let message = "not compared yet, because the project's jqPathExpressions are slow; simplify them";
        ResourceComparison::Unknown(UnknownReason::Postponed, message.to_owned())
    })
}

/// Compares one manifest with its live object. Ignored fields, and changes that the API server made when it stored the
/// manifest, are not differences.
pub(super) fn verdict(
    item: &ResolvedManifest,
    is_autoscaled: bool,
    cache: &LiveCache,
    criteria: &Criteria<'_>,
) -> ResourceComparison {
    if item.is_forbidden {
        return ResourceComparison::Missing;
    }
    let live = match cache.find(&item.key) {
        CacheLookup::Live(live) => live,
        CacheLookup::Absent => return ResourceComparison::Missing,
        CacheLookup::Unknown => {
            let reason = cache.error(&GroupKind::of(&item.key));
            return ResourceComparison::Unknown(
                UnknownReason::Unread,
                reason.unwrap_or("the resource has not been read from the cluster yet").to_owned(),
            );
        }
    };
    if let Owner::Other(other) = &live.owner {
        return ResourceComparison::Shared(other.clone());
    }
    let mut ignored = criteria.ignore.of(&item.key);
    if is_autoscaled {
        ignored.pointers.push(diff::REPLICAS.to_owned());
    }
    let (desired, parsed) = match parse_pair(&item.manifest, &live.object, &ignored, criteria.extension) {
        Ok(pair) => pair,
        Err(error) => return ResourceComparison::Unknown(UnknownReason::IgnoreFailed, error),
    };
    let difference = difference(&desired, &parsed, criteria);
    let known = cache.baseline(&item.key).filter(|(sent, _)| *sent == sent_digest(&item.manifest));
    let difference = match known {
        Some((_, fields)) => difference.without(fields),
        None => difference,
    };
    let mut difference = difference;
    if known.is_some_and(|(_, fields)| fields.contains_key(diff::REPLICAS)) {
        // An autoscaler outside this Application controlled the replica count at the last apply, and keeps changing it.
        difference.fields.remove(diff::REPLICAS);
    }
    let [tracking, owner] = tracking_pointers();
    if tracking::tracked_by(&live.object).is_none() {
        difference.fields.insert(tracking, Digest::of(b""));
    }
    // The label is needed to find an object after the checkpoint is lost, so it is restored. An object that Windlass
    // never wrote is not changed just to add it.
    if live.object.owner_label().is_none() && is_written_by_us(&live.object.parse_fields(&["metadata"])) {
        difference.fields.insert(owner, Digest::of(b""));
    }
    if difference.is_empty() { ResourceComparison::Synced } else { ResourceComparison::Different(difference) }
}

/// Parses a manifest and its live object for a comparison, without their ignored fields.
pub(super) fn parse_pair(
    desired: &Packed,
    live: &Packed,
    ignored: &IgnoredFields,
    extension: &dyn Extension,
) -> Result<(Value, Value), String> {
    if ignored.is_empty() {
        return Ok(packed::parse_for_comparison(desired, live));
    }
    let (mut desired, mut live) = (desired.parse(), live.parse());
    ignored.strip(&mut desired, &mut live, extension)?;
    Ok((desired, live))
}

fn difference(desired: &Value, live: &Value, criteria: &Criteria<'_>) -> Difference {
    let inherited = takeover::migrates(desired, criteria.options).then(|| takeover::inherited(live, desired)).flatten();
    match inherited {
        Some(inherited) => diff::compare_inherited(desired, live, &inherited, criteria.differences_max),
        None => diff::compare(desired, live, None, criteria.differences_max),
    }
}

/// Returns whether `managedFields` has an entry for the Windlass field manager.
fn is_written_by_us(live: &Value) -> bool {
    let entries = windlass_formats::json::at(live, &["metadata", "managedFields"]).and_then(Value::as_array);
    let ours = |entry: &Value| windlass_formats::json::text(entry, &["manager"]) == manifest::FIELD_MANAGER;
    entries.is_some_and(|entries| entries.iter().any(ours))
}

/// Returns the digest that identifies a manifest in a baseline.
pub(super) fn sent_digest(manifest: &Packed) -> Digest {
    Digest::of(manifest.text().as_bytes())
}
