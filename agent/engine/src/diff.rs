//! Compares a live object with its manifest, using the semantics of server-side apply. Every field in the manifest must
//! match. Fields that other managers add are ignored, except inside a list or map that is replaced as a whole. A field
//! that Windlass owns but the manifest no longer sets is a difference.
//!
//! An exact comparison also finds what the API server did to the manifest, such as a default inside an atomic list. The
//! caller subtracts those differences, which it learns from the response to a write or a dry run. Results contain only
//! JSON pointers and digests, never field values.

mod approximate;
mod claim_labels;
mod defaults;
mod fields;
mod ignore;
mod known_types;
mod lists;
mod replicas;
mod respect;
mod selectors;
mod unapplied;
mod walk;

use serde_json::Value;
use windlass_model::ids::Digest;

pub(crate) use self::{
    approximate::is_without_effect,
    claim_labels::has_claim_labels,
    ignore::remove as remove_pointer,
    lists::{DuplicateKey, duplicate_keys, list_keys},
    replicas::{changes_replicas, has_no_replicas, leave_replicas, stops_at_zero},
    selectors::{SelectorHistory, selector_keys},
    unapplied::{can_omit_edits, without_unapplied_edits},
};
pub use self::{
    claim_labels::keep_immutable_labels,
    ignore::{IgnoreRules, IgnoredFields},
    known_types::KnownTypeFields,
    replicas::{REPLICAS, controls_replicas, keep_replicas},
    respect::WriteMethod,
};
use self::{fields::OwnedFields, walk::DiffWalker};
use crate::normalize::pointer_step;

/// The JSON pointer length, in bytes, at which a search stops descending.
const POINTER_MAX: usize = 4096;

/// The differences that a comparison reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    Exact,
    /// Omits whatever the API server may have caused: dropped zero values, defaults, reformatted quantities and the order
    /// of keyed lists. It misses real edits too, so it never decides whether a changed manifest is written.
    Approximate,
}

/// One field in which a live object differs from its manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldDifference {
    /// The field's position in the manifest, or in the live object if the manifest lacks it.
    pub pointer: String,
    /// The digest of the pointer, the manifest's value and the live value.
    pub(crate) digest: Digest,
    pub(crate) kind: DifferenceKind,
    /// Whether the object lacks the field, although the manifest has more than an empty map or list for it.
    pub(crate) is_missing: bool,
}

impl FieldDifference {
    pub(crate) fn is_replica_count(&self) -> bool {
        self.pointer == REPLICAS
    }

    /// Returns whether the live value is the result of a deployment, so that no other writer has caused the difference.
    pub(crate) const fn is_owned(&self) -> bool {
        matches!(self.kind, DifferenceKind::Owned | DifferenceKind::Leftover)
    }

    /// Returns whether one of the two fields is or contains the other.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|difference| format!("{}/", difference.pointer));
        own.starts_with(&other) || other.starts_with(&own)
    }
}

/// The ownership of a differing field, which shows who can have caused the difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DifferenceKind {
    /// The tool that applied the object still owns the field, so no other manager has changed it.
    Owned,
    /// Another manager has changed the field, or it was never applied.
    Unowned,
    /// Windlass owns the field, but the manifest does not set it.
    Leftover,
    /// An earlier commit set the field, the manifest does not, and another writer owns it. Only a takeover removes it.
    Inherited,
    /// A user has added the key to a selector.
    ManualSelectorKey,
}

/// Compares a normalized manifest with a live object. Remove ignored fields from both first.
///
/// `deployed` is the field set of the tools that deployed the object, if Windlass has not written it.
#[must_use]
pub fn compare(
    desired: &Value,
    live: &Value,
    deployed: Option<&Value>,
    precision: Precision,
    known_types: &KnownTypeFields,
) -> Vec<FieldDifference> {
    let applied = deployed.map_or_else(|| fields::owned_by_us(live), OwnedFields::of);
    let mut found = DiffWalker::run(desired, live, applied, DifferenceKind::Leftover, precision, known_types);
    if deployed.is_some() {
        // Another tool's ownership does not show that Git has ever set a field.
        found.retain(|difference| difference.kind != DifferenceKind::Leftover);
    }
    found
}

/// Returns the live fields in the `fieldsV1` set `fields` that the manifest does not set.
pub(crate) fn leftovers(desired: &Value, live: &Value, fields: &Value, precision: Precision) -> Vec<FieldDifference> {
    let fields = crate::takeover::within(fields, live);
    let (owned, untyped) = (OwnedFields::of(&fields), KnownTypeFields::default());
    let mut found = DiffWalker::run(desired, live, owned, DifferenceKind::Inherited, precision, &untyped);
    found.retain(|difference| difference.kind == DifferenceKind::Inherited);
    found
}

#[cfg(test)]
mod tests;
