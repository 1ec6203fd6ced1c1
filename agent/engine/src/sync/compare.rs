//! The standing comparison of one bundle with the cluster: one verdict an object, renewed only where something changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_protocol::{
    ids::Digest,
    manifest::{self, ResourceKey},
};

use super::world::{Known, World};
use crate::{
    customizations::Customizations,
    diff::{self, Difference, IgnoreRules, Ignored},
    discovery::GroupKind,
    extension::Extension,
    metadata::Metadata as _,
    options::SyncOptions,
    packed::{self, Packed},
    pair::{self, Owner},
    scope::{Item, Placed},
    takeover,
};

/// A bundle in its place, and how the cluster compares with it.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) placed: Placed,
    customizations: Arc<Customizations>,
    verdicts: BTreeMap<ResourceKey, Verdict>,
}

/// How one object compares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Live is as desired.
    Synced,
    /// Desired and not there.
    Missing,
    /// It differs, or is not tracked by us yet.
    Different(Difference),
    /// Another application tracks it.
    Shared(String),
    /// Not observed (yet); why.
    Unknown(String),
}

impl Verdict {
    /// Whether nothing is missing but the marks by which we know our objects: another tool made it as Git has it.
    pub(super) fn only_marks(&self) -> bool {
        let Self::Different(difference) = self else { return false };
        difference.fields.keys().all(|pointer| marks().contains(pointer))
    }
}

/// Where our marks are.
fn marks() -> [String; 2] {
    let pointer = |field: &str, key: &str| format!("/metadata/{field}/{}", key.replace('/', "~1"));
    [pointer("annotations", manifest::TRACKING_ANNOTATION), pointer("labels", manifest::OWNER_LABEL)]
}

/// What a comparison depends on besides the cluster.
pub(super) struct Criteria<'a> {
    pub(super) ignore: &'a IgnoreRules,
    pub(super) extension: &'a dyn Extension,
    pub(super) differences_max: usize,
    pub(super) options: &'a SyncOptions,
}

impl Comparison {
    pub(super) fn new(
        placed: Placed,
        customizations: Arc<Customizations>,
        world: &World,
        criteria: &Criteria<'_>,
    ) -> Self {
        let verdicts = placed
            .items
            .iter()
            .map(|(key, item)| (key.clone(), verdict(item, placed.autoscaled.contains(key), world, criteria)));
        let verdicts = verdicts.collect();
        Self { placed, customizations, verdicts }
    }

    /// Renews the verdicts of these objects.
    pub(super) fn update(&mut self, changed: &BTreeSet<ResourceKey>, world: &World, criteria: &Criteria<'_>) {
        for key in changed {
            if let Some(item) = self.placed.items.get(key) {
                let is_autoscaled = self.placed.autoscaled.contains(key);
                self.verdicts.insert(key.clone(), verdict(item, is_autoscaled, world, criteria));
            }
        }
    }

    pub(super) fn verdicts(&self) -> impl Iterator<Item = (&ResourceKey, &Verdict)> {
        self.verdicts.iter()
    }

    /// Each object with how it compares.
    pub(super) fn items(&self) -> impl Iterator<Item = (&Item, &Verdict)> {
        // Both have the same keys.
        self.placed.items.values().zip(self.verdicts.values())
    }

    pub(super) fn verdict(&self, key: &ResourceKey) -> Option<&Verdict> {
        self.verdicts.get(key)
    }

    /// Whether every object is known.
    pub(super) fn is_known(&self) -> bool {
        !self.verdicts.values().any(|verdict| matches!(verdict, Verdict::Unknown(_)))
    }

    /// Whether the settings leave the kind of an object alone.
    pub(super) fn excludes(&self, key: &ResourceKey) -> bool {
        self.customizations.excludes(&key.group, &key.kind)
    }

    /// Whether something has to run when the application ends.
    pub(super) fn has_end_hooks(&self) -> bool {
        self.placed.hooks.iter().any(|(_, phases)| phases.iter().any(|phase| !phase.is_of_sync()))
    }

    /// Whether an object is part of the bundle in any role, or of a kind that is left alone.
    pub(super) fn desires(&self, key: &ResourceKey) -> bool {
        self.has(key) || self.placed.skipped.contains(key) || self.excludes(key)
    }

    /// Whether a manifest of the bundle makes an object.
    pub(super) fn has(&self, key: &ResourceKey) -> bool {
        self.placed.items.contains_key(key) || self.placed.hooks.iter().any(|(item, _)| item.key == *key)
    }
}

/// How an object compares. Ignored fields are taken from both sides; what the API server made of the manifest is no difference.
pub(super) fn verdict(item: &Item, is_autoscaled: bool, world: &World, criteria: &Criteria<'_>) -> Verdict {
    if item.is_forbidden {
        return Verdict::Missing;
    }
    let live = match world.find(&item.key) {
        Known::Live(live) => live,
        Known::Absent => return Verdict::Missing,
        Known::Unknown => {
            let reason = world.error(&GroupKind::of(&item.key));
            return Verdict::Unknown(reason.unwrap_or("not yet observed").to_owned());
        }
    };
    if let Owner::Other(other) = &live.owner {
        return Verdict::Shared(other.clone());
    }
    let mut ignored = criteria.ignore.of(&item.key);
    if is_autoscaled {
        ignored.pointers.push(diff::REPLICAS.to_owned());
    }
    let (desired, parsed) = match parse_pair(&item.manifest, &live.object, &ignored, criteria.extension) {
        Ok(pair) => pair,
        Err(error) => return Verdict::Unknown(error),
    };
    let difference = difference(&desired, &parsed, criteria);
    let known = world.baselines.get(&item.key).filter(|(sent, _)| *sent == sent_digest(&item.manifest));
    let difference = match known {
        Some((_, fields)) => difference.without(fields),
        None => difference,
    };
    let mut difference = difference;
    if known.is_some_and(|(_, fields)| fields.contains_key(diff::REPLICAS)) {
        // An autoscaler from elsewhere kept its number when the manifest was applied, and goes on changing it.
        difference.fields.remove(diff::REPLICAS);
    }
    let [tracking, owner] = marks();
    if pair::tracked_by(&live.object).is_none() {
        difference.fields.insert(tracking, Digest::of(b""));
    }
    // The label finds an object after the checkpoint is lost, so it is restored. An object that we never wrote is not changed
    // just to get it.
    if live.object.owner_label().is_none() && is_written_by_us(&live.object.parse_fields(&["metadata"])) {
        difference.fields.insert(owner, Digest::of(b""));
    }
    if difference.is_empty() { Verdict::Synced } else { Verdict::Different(difference) }
}

/// Parses a manifest and its live object for a comparison, without their ignored fields.
pub(super) fn parse_pair(
    desired: &Packed,
    live: &Packed,
    ignored: &Ignored,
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

/// Whether our field manager has an entry in managedFields.
fn is_written_by_us(live: &Value) -> bool {
    let entries = windlass_protocol::json::at(live, &["metadata", "managedFields"]).and_then(Value::as_array);
    let ours = |entry: &Value| windlass_protocol::json::text(entry, &["manager"]) == manifest::FIELD_MANAGER;
    entries.is_some_and(|entries| entries.iter().any(ours))
}

/// Names the manifest of an item in a baseline.
pub(super) fn sent_digest(manifest: &Packed) -> Digest {
    Digest::of(manifest.text().as_bytes())
}
