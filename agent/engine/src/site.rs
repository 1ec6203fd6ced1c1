//! The stored record of an Application's releases, from which its agent rolls back without a hub. An air-gapped site
//! always has the record, and a connected one while a release lacks its [`Confirmation`].

pub mod plan;

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, Epoch, Generation, OperationId, Ordinal},
    resource::{BY_STEP_OPTION, ConfirmConnection},
};
use windlass_protocol::{
    message::{Assignment, BundleRef, Operation},
    sync_rules::SyncRules,
};

/// The number of an Application's syncs for which a site remembers that a user started them.
pub const USER_SYNCS_MAX: usize = 32;

/// The digest of the empty bundle that precedes a first installation. No hub and no disk has that bundle.
pub(crate) static NOT_INSTALLED: LazyLock<Digest> = LazyLock::new(|| Digest::of(b"windlass: not installed"));

/// Returns whether a rollout has requested an operation, as it does for an Application without automated sync.
pub(crate) fn is_by_step(operation: &Operation) -> bool {
    operation.sync_options.iter().any(|option| option == BY_STEP_OPTION)
}

/// The current release of an Application and the version that a rollback restores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteReleases {
    /// The hub's ordinal of `current`.
    pub ordinal: Ordinal,
    pub current: SiteVersion,
    /// The version of the desired state that released `current`, which identifies the import.
    pub import: (Epoch, Generation),
    pub trial: ReleaseTrial,
    /// The newest other version that was healthy at this site. The hub's last good bundle may never have arrived here.
    pub previous: Option<SiteVersion>,
    pub rollback: Option<SiteRollback>,
    /// Set exactly on a connected cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
}

/// The new connection to a hub that a release needs in order to stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Confirmation {
    pub times: ConfirmConnection,
    /// Whether a sync may have changed the cluster since the last confirmation.
    pub has_changes: bool,
    /// The time for which no attempt to connect has succeeded. An agent that keeps crashing must still reach the timeout.
    pub failed_for: Millis,
}

/// A bundle with the destination namespace and the sync rules that it was released with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteVersion {
    pub bundle: BundleRef,
    pub namespace: String,
    pub namespace_labels: Vec<(String, String)>,
    pub namespace_annotations: Vec<(String, String)>,
    /// The rules are `None` in a version that an agent of the previous Windlass version has replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<SyncRules>,
}

/// The progress of a release towards being verified at the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ReleaseTrial {
    /// The release is not applied or not healthy.
    Unhealthy,
    /// The release is healthy, and its soak has not finished.
    Soaking,
    /// The release has been healthy for the whole soak. Only a user rolls it back.
    Verified,
    /// A user has cancelled a rollback, so only a user rolls the release back again. It is not healthy yet.
    Kept,
}

/// A rollback from [`SiteReleases::current`] to [`SiteReleases::previous`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteRollback {
    pub reason: String,
    /// The time of day at which the rollback was decided.
    pub at: Millis,
    /// The newest operation that the hub had requested at that time, or that a rollout has requested since.
    pub operation: OperationId,
    /// The agent's count of operations at that time. Later operations carry out the rollback.
    pub sequence: u64,
    /// Whether a user has requested the rollback, so that it ignores sync windows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_requested: bool,
    /// Whether no sync of the release had begun, so that the rollback only blocks it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub precedes_sync: bool,
}

impl SiteVersion {
    /// Returns the released version of an assignment.
    #[must_use]
    pub fn of(assignment: &Assignment) -> Option<Self> {
        Some(Self {
            bundle: assignment.released.clone()?,
            namespace: assignment.namespace.clone(),
            namespace_labels: assignment.policy.namespace_labels.clone(),
            namespace_annotations: assignment.policy.namespace_annotations.clone(),
            rules: Some(SyncRules::of(&assignment.policy, "")),
        })
    }

    /// Returns whether restoring this version in place of `other` would change neither the resources nor the rules.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        let rules = self.rules.as_ref().zip(other.rules.as_ref());
        rules.is_none_or(|(own, other)| own.restricted_by(other) == *other)
            && (self.bundle.digest, &self.namespace, &self.namespace_labels, &self.namespace_annotations)
                == (other.bundle.digest, &other.namespace, &other.namespace_labels, &other.namespace_annotations)
    }
}

impl SiteReleases {
    /// Returns the digests of the bundles that must stay on the agent's disk.
    pub fn bundles(&self) -> impl Iterator<Item = Digest> + '_ {
        self.previous.iter().chain([&self.current]).map(|version| version.bundle.digest)
    }

    /// Returns whether `assignment` still has the release that this record describes.
    pub(crate) fn describes(&self, assignment: &Assignment) -> bool {
        let released = assignment.released.as_ref().map(|bundle| bundle.digest);
        assignment.ordinal == self.ordinal && released == Some(self.current.bundle.digest)
    }

    /// Records the rules of the current release, and returns whether anything has changed. As at the hub, a permission
    /// that they lack is also taken from the previous version.
    pub(crate) fn follow_rules(&mut self, assignment: &Assignment) -> bool {
        let rules = SyncRules::of(&assignment.policy, "");
        if self.current.rules.as_ref() == Some(&rules) {
            return false;
        }
        if let Some(previous) = self.previous.as_mut().and_then(|version| version.rules.as_mut()) {
            *previous = previous.restricted_by(&rules);
        }
        self.current.rules = Some(rules);
        true
    }

    /// Returns whether `assignment` releases the current version, possibly under another ordinal, as a restored hub does.
    fn has_same_manifests(&self, assignment: &Assignment) -> bool {
        // If the two versions have the same bundle, their sync rules are all that distinguishes them.
        let compares_rules = self.previous.as_ref().is_some_and(|it| it.bundle.digest == self.current.bundle.digest);
        let is_current = |version: SiteVersion| {
            (!compares_rules || version.rules == self.current.rules)
                && SiteVersion { rules: None, ..version }.is_same(&self.current)
        };
        self.describes(assignment) || SiteVersion::of(assignment).is_some_and(is_current)
    }

    /// Returns the assignment to reconcile in place of the hub's, or `None` if no rollback applies to it. A release of
    /// other manifests or a user's new request for a sync ends a rollback. On a connected cluster, so does a rollout's retry.
    #[must_use]
    pub fn rolled_back(&self, assignment: &Assignment) -> Option<Assignment> {
        let (rollback, previous) = self.rollback.as_ref().zip(self.previous.clone())?;
        let is_connected = self.confirmation.is_some();
        let requested =
            assignment.operation.as_ref().filter(|it| it.id > rollback.operation && (is_connected || !is_by_step(it)));
        if !self.has_same_manifests(assignment)
            || (is_connected && assignment.ordinal > self.ordinal)
            || requested.is_some_and(|operation| !operation.dry_run && !operation.terminate)
        {
            return None;
        }
        let is_first_installation = previous.bundle.digest == *NOT_INSTALLED;
        let mut assignment = Assignment {
            released: Some(previous.bundle.clone()),
            last_good: Some(previous.bundle),
            namespace: previous.namespace,
            operation: requested.cloned(),
            ..assignment.clone()
        };
        let policy = &mut assignment.policy;
        (policy.namespace_labels, policy.namespace_annotations) =
            (previous.namespace_labels, previous.namespace_annotations);
        if let Some(rules) = &previous.rules {
            rules.restrict(policy);
        }
        // An automated sync without pruning or self-heal applies the bundle exactly once.
        let automated = policy.automated.get_or_insert_default();
        // Without pruning, only the resources that the installation is known to have created are deleted.
        automated.prune &= !is_first_installation;
        // The cluster has already run the restored bundle, and no user could end that wait.
        automated.allow_empty |= is_connected;
        Some(assignment)
    }
}
