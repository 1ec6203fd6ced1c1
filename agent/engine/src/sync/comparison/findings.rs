//! The results of comparing one resource with the cluster.

use std::collections::BTreeSet;

use crate::applied::Fingerprint;

/// The maximum number of differing fields that are named for one resource.
const FIELDS_NAMED_MAX: usize = 20;

/// The result of comparing one manifest with the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ResourceComparison {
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
pub(crate) enum UnknownReason {
    /// The live object has not been read, or cannot be read.
    Unread,
    /// A jq expression in `ignoreDifferences` failed.
    IgnoreFailed,
    /// The result of a jq expression is not ready.
    Postponed,
    /// The dry run that the comparison needs has not finished.
    DryRun,
}

/// The way in which a live object differs from its manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Difference {
    /// The JSON pointers of the first differing fields. Empty if only the record shows that the manifest has changed.
    pub(crate) fields: String,
    /// Whether only Windlass's tracking metadata is missing.
    pub(crate) is_only_tracking: bool,
    /// Whether the last write did not remove the difference, so that self-heal must not repeat it.
    pub(crate) has_survived_write: bool,
    /// Whether a write that no user requested must leave out the resource's unapplied edits.
    pub(crate) keeps_unapplied_edits: bool,
}

/// A finding about a resource that starts no sync and blocks none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Remark {
    /// The manifest with this fingerprint counts as applied, but the object lacks a part of it.
    Unapplied(Fingerprint, Difference),
    /// The object lacks values of the manifest, and a write would not restore them. The fields exclude the replica count.
    Accepted(Acceptance, Difference),
    /// The manifest asks for a Service with an address, and the API server keeps `clusterIP: None`.
    Headless,
    /// The comparison lacks its dry run. Unless it has found a difference anyway, the resource is shown as Unknown.
    Approximate(Doubt),
}

/// The causes of a resource's accepted differences. Without either of these, the cause is a mutating webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Acceptance {
    /// The live replica count, if an autoscaler outside the Application controls it or may do so.
    pub(crate) replicas: Option<i64>,
    /// Whether the API server drops a field, usually because the CRD does not have it yet.
    pub(crate) has_dropped_field: bool,
    /// Whether the object lacks a value, for that cause or because of a webhook or a feature gate.
    pub(crate) lacks_value: bool,
}

/// The reason why a resource was compared without the dry run that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    Observed,
    /// The manifest counts as applied, so its dry run is not urgent.
    Queued,
    /// The dry run failed with this message. The fingerprint is that of the manifest, if it counts as applied.
    Failed(String, Option<Fingerprint>),
}

/// How far the bundle that is being compared has been deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BundleStage {
    Unreleased,
    /// The agent may apply the bundle.
    Released,
    /// The bundle was synced last. An object that needed no write still has the record of an earlier manifest.
    Applied,
}

impl Difference {
    pub(crate) fn of<'a>(pointers: impl Iterator<Item = &'a str>) -> Self {
        let pointers: BTreeSet<&str> = pointers.collect();
        let more = (pointers.len() > FIELDS_NAMED_MAX).then_some("...");
        let named: Vec<&str> = pointers.into_iter().take(FIELDS_NAMED_MAX).chain(more).collect();
        Self { fields: named.join(", "), ..Self::default() }
    }
}

impl Remark {
    /// Returns whether the resource is shown as OutOfSync, although no automated sync writes it.
    pub(crate) const fn is_out_of_sync(&self) -> bool {
        matches!(self, Self::Unapplied(..) | Self::Headless | Self::Accepted(Acceptance { lacks_value: true, .. }, _))
    }

    /// Returns whether the resource has or may have unapplied edits, which only a user's sync writes.
    pub(crate) const fn needs_manual_sync(&self) -> bool {
        matches!(self, Self::Unapplied(..) | Self::Approximate(Doubt::Queued | Doubt::Failed(_, Some(_))))
    }
}

impl ResourceComparison {
    /// Returns whether the live object matches the manifest except for Windlass's tracking metadata.
    pub(crate) const fn differs_only_in_tracking(&self) -> bool {
        matches!(self, Self::Different(Difference { is_only_tracking: true, .. }))
    }
}
