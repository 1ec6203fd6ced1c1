//! The rules document: the settings, sync windows and per-Application flags that an agent needs in addition to its
//! assignments.
//!
//! The hub computes one document per cluster and sends it before the assignments that it affects. The agent stores it
//! on disk. It is JSON in which all fields are optional and unknown ones are ignored, so it needs no version. The
//! default of a new field must preserve the previous agent behaviour.

mod deletion_waits;
mod held;
mod retired_fields;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    deletion_cause::{DeletionOrigin, StepApproval},
    generated_values::SeparateMarks,
    ids::{Digest, NamespacedName, OperationId, Ordinal},
    manifest::ResourceKey,
    permitted::Permitted,
    resource::ConfirmConnection,
    status::{HealthStatus, ResourceOrigin, ResourceStatus, SyncStatus},
    windows::SyncWindowSchedule,
};

pub use self::{
    deletion_waits::{DeletionWaits, KeptResources},
    held::HoldRules,
    retired_fields::deserialize_stored,
};
use crate::{
    checks::{AssignedChecks, CheckDefinition, CheckLimits},
    message::{ComparisonState, OperationReport},
};

/// The maximum size of an encoded rules document. Settings take up to 1 MiB, and 1,000 Applications about 0.5 MiB. A
/// new field must keep the total below this limit, by rejecting oversized input when it is written to the API.
pub const RULES_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The maximum size of each string in [`ApplicationRules::approved_release`] and [`ApplicationRules::deletion_origin`].
/// An Application has only one of the two, so that 1,000 Applications fit into a document.
pub const ORIGIN_TEXT_BYTES_MAX: usize = 70;

/// The maximum size of all [`ApprovedSwap::resources`] together.
pub const SWAP_BYTES_MAX: usize = 700;

/// The settings and per-Application rules that the agent of one cluster must follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterRules {
    /// The unparsed entries of the `argocd-cm` ConfigMap that control how resources are handled.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// The rules of each Application that has any, including Applications that are being deleted, keyed by
    /// `namespace/name`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub applications: BTreeMap<String, ApplicationRules>,
    /// The current permissions of each project that has an Application being deleted or about to arrive, keyed by project name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub projects: BTreeMap<String, Permitted>,
    /// The resources that deleted Applications keep for a receiver. It is set while the cluster has a tombstone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_waits: Option<DeletionWaits>,
    /// The lists of rollout checks, keyed by the name that [`ApplicationRules::asked`] refers to.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", serialize_with = "crate::checks::serialize_for_agents")]
    pub checks: BTreeMap<String, Vec<CheckDefinition>>,
    /// The settings of the projects that monitor orphaned resources, keyed by project name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub orphans: BTreeMap<String, windlass_model::orphans::OrphanRules>,
    /// The keys and kinds that each project may use for SOPS files, keyed by project name. Other projects may use no key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sops: BTreeMap<String, windlass_model::sops::SopsPolicy>,
    /// The keys of the cluster's key groups, encrypted to the agent's age key, keyed by group name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub group_keys: BTreeMap<String, String>,
    /// The groups from which the cluster may have been removed. `group_keys` omits them, and the agent keeps the keys that it has.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed_groups: BTreeSet<String>,
    /// The namespace whose Secrets the hub mirrors from this cluster. The agent resolves no reference to a Secret there.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mirrored_namespace: String,
    /// Whether the Cluster is in observe mode.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub observes: bool,
    /// Whether the agent publishes the cluster's values.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub publishes_values: bool,
    /// Set while the hub holds or does not know some of the agent's Applications.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<HoldRules>,
    /// Whether the hub has held every Application after its last restore, so that it sends no release from the backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_restored_with_holds: bool,
    /// The tracking names of the frozen Applications, whose resources no other Application may take over.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub frozen_owners: Arc<BTreeSet<String>>,
    /// The namespace of an Argo CD installation. The agent neither prunes nor deletes it or Argo CD's components.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub argo_cd_namespace: Option<String>,
    /// The time after which a sync is terminated, including its retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_timeout: Option<Millis>,
}

/// The rules that the agent must follow for one Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApplicationRules {
    /// The Application's `metadata.uid`. The rules do not apply to another Application with the same name.
    pub uid: String,
    /// Whether reconciliation is skipped entirely: no comparison, sync, self-heal, prune or deletion.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skip_reconcile: bool,
    /// Whether the agent must not change any resource, filled in from [`ClusterRules::observes`].
    #[serde(skip)]
    pub observes: bool,
    /// Whether the hub holds or does not know the Application, filled in from [`ClusterRules::hold`].
    #[serde(skip)]
    pub is_held: bool,
    /// Whether the Application is being deleted but can still be restored. Automated sync and self-heal are suspended,
    /// because another Application may have taken over its resources.
    #[serde(rename = "held", skip_serializing_if = "std::ops::Not::not")]
    pub is_in_undelete_period: bool,
    /// Whether the Application's latest commit failed to render, so that its desired resources are unknown.
    #[serde(rename = "unread", skip_serializing_if = "std::ops::Not::not")]
    pub has_render_failure: bool,
    /// Whether signature verification failed. The agent then applies no new bundle, because it may have been signed
    /// with a key that was since revoked.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unverified: bool,
    /// The only released bundle that the agent may newly apply, if the project requires signatures. Rules arrive before
    /// their assignment, so the end of `unverified` alone would also free the previous bundle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_release: Option<Digest>,
    /// The lowest ID of a requested sync whose own bundle has passed the project's current signature requirement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_verified_operation: Option<OperationId>,
    /// The time at which a user approved deletions that require confirmation. For an Application that is being deleted,
    /// it is set only if the approval came after the deletion request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_approved: Option<Millis>,
    /// The periods in which the project's sync windows block syncs, or `None` if no window applies to the Application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub windows: Option<SyncWindowSchedule>,
    /// The identity that syncs impersonate, or `None` to use the agent's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acts_as: Option<SyncIdentity>,
    /// The Application's current project. It is set only during deletion, when the agent's assignment is no longer
    /// updated.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub project: String,
    /// The current permissions of `project`, filled in from [`ClusterRules::projects`].
    #[serde(skip)]
    pub permitted: Option<Permitted>,
    /// The last status that the hub has for the Application. It is sent only to an agent that requests the full state,
    /// for example after losing its disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Box<LastReportedStatus>>,
    /// The rollout checks to run while the Application's step soaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asked: Option<AssignedChecks>,
    /// Those of them that run a Job, filled in from [`ClusterRules::checks`].
    #[serde(skip)]
    pub job_checks: Vec<CheckDefinition>,
    /// The outcomes that the hub has recorded for those Jobs, by [`windlass_model::job_checks::run_id`]. A Job that had not
    /// finished is listed too. An agent without its newest checkpoint would otherwise repeat a Job that was deleted.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub finished_jobs: BTreeMap<String, windlass_model::job_checks::JobOutcome>,
    /// The limits of those checks, by name. They are set only for air-gapped sites.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub check_limits: BTreeMap<String, CheckLimits>,
    /// The digest of the bundle that a rollback would restore, or has restored. It is a digest and not a flag, because
    /// rules arrive before their assignment and must also be correct for the previous one.
    #[serde(rename = "wayBack", skip_serializing_if = "Option::is_none")]
    pub rollback_target: Option<Digest>,
    /// The digest of the bundle that a user's rollback has restored. Sync windows treat its sync as a manual one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_rollback: Option<Digest>,
    /// Whether the Application's version is not that of a succeeded rollout. The agent then prunes nothing that may
    /// hold data automatically, because a rollback could not restore the data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_data: bool,
    /// Whether the hub has yet to evaluate an Application to which resources may have moved. Nothing that may hold data
    /// is pruned meanwhile.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_pending_prune: bool,
    /// Whether the change that removed resources also broke a related Application. Nothing is pruned meanwhile.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_delayed_prune: bool,
    /// Whether that delay only lasts until the hub has evaluated a related Application, so that a sync should await it.
    #[serde(rename = "evaluating", skip_serializing_if = "std::ops::Not::not")]
    pub is_evaluating_receiver: bool,
    /// Whether data waits until a user fixes another Application, so that a sync should not await its prune. It is not
    /// set together with `is_evaluating_receiver`.
    #[serde(rename = "repair", skip_serializing_if = "std::ops::Not::not")]
    pub awaits_repair: bool,
    /// Whether a prune that waits for a receiver leaves the Application Synced. It does not at an air-gapped site.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stays_synced: bool,
    /// The approval with which a rollout released the running version. It is part of the cause of deletions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approved_release: Option<Box<ApprovedRelease>>,
    /// The user or commit behind the deletion of the Application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_origin: Option<Box<DeletionOrigin>>,
    /// The time for which a container that the current release started must run without a restart. It is set from the
    /// release until the Application's step has passed, and is never zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_ready: Option<Millis>,
    /// The rules for rollbacks at the site. They are set only for the Applications of an air-gapped cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteRules>,
    /// The release that the agent undoes unless it can open a new connection to a hub afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<ConfirmationRules>,
    /// The bundles that were rolled back at the hub, which an air-gapped site must not deploy on its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<Digest>,
    /// The Application's dependencies and dependants, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dependencies: Option<Box<crate::dependencies::DependencyRules>>,
    /// The limits of a frozen Application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freeze: Option<FreezeRules>,
    /// The last release that must not begin, because its rollout is paused or was aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Ordinal>,
    /// The data that a user has allowed a rollout to replace with an empty copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approved_swap: Option<Box<ApprovedSwap>>,
    /// The target from which the Application was rolled back. The agent only reports it to a hub that has lost this fact.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rolled_back: Option<Digest>,
    /// The creation time of an Application that is the preview of a pull request. Its data is disposable, unless it is marked to stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview_since: Option<Millis>,
    /// The generated values of a bundle that has no marks of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub marks: Option<Arc<SeparateMarks>>,
    /// The frozen Applications of the cluster, filled in from [`ClusterRules::frozen_owners`].
    #[serde(skip)]
    pub frozen_owners: Arc<BTreeSet<String>>,
    /// The namespace of the Argo CD whose components are kept, filled in from [`ClusterRules::argo_cd_namespace`].
    #[serde(skip)]
    pub argo_cd_namespace: Option<String>,
    /// The time after which a sync is terminated, filled in from [`ClusterRules::sync_timeout`].
    #[serde(skip)]
    pub sync_timeout: Option<Millis>,
}

/// The limits of a frozen Application. The agent heals it, and starts and prunes only what the hub has permitted during
/// the freeze.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FreezeRules {
    /// The last release that must not start. A later one is a rollback or a permitted sync.
    pub ordinal: Ordinal,
    /// The last requested operation that must not start.
    pub operation: OperationId,
    /// Whether a user has deleted the Application during the freeze.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub permits_deletion: bool,
}

/// The old resources that some bundles may replace with empty copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApprovedSwap {
    /// Rules arrive before their assignment, so the approval must not extend to whichever bundle is released.
    pub bundles: BTreeSet<Digest>,
    /// The texts for [`ResourceKey::from_selector`], of at most [`SWAP_BYTES_MAX`] together.
    pub resources: BTreeSet<String>,
}

/// A bundle that a rollout released after an approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ApprovedRelease {
    pub bundle: Digest,
    pub approval: StepApproval,
}

/// The rules by which the agent of an air-gapped cluster rolls back an Application without a hub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteRules {
    /// Whether the agent rolls back a failed release automatically. A user can always request a rollback.
    pub rolls_back: bool,
    /// The time for which the Application may stay unhealthy before the release has failed.
    pub deadline: Millis,
    /// The time for which the Application must stay healthy before later problems no longer cause a rollback.
    pub soak: Millis,
}

/// The request to confirm a release with a new connection to a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmationRules {
    /// The release to confirm. Rules arrive before their assignment, and the previous release may be a rollback.
    pub ordinal: Ordinal,
    pub times: ConfirmConnection,
}

/// The last status that an agent reported for an Application, which the hub sends back after the agent loses its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LastReportedStatus {
    /// The digest of the bundle of the last successful full sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<Digest>,
    /// The digest of the bundle with which `resources` were compared. Older hubs send none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Digest>,
    /// The Application's latest operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationReport>,
    /// Whether all unhealthy resources were already unhealthy before `applied` was synced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_sick_before: bool,
    /// Whether rollout steps start the Application's syncs, so that a rebuilt cluster needs no user for its first sync.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_synced_by_steps: bool,
    /// The resources in the report. Older hubs send none.
    #[serde(skip_serializing_if = "ReportedResources::is_empty")]
    pub resources: ReportedResources,
}

/// The resources that an agent reported for an Application. They tell the agent where to look; the tracking annotation
/// of each live resource still determines its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReportedResources {
    /// The resources that were in the manifests.
    pub desired: Vec<ResourceKey>,
    /// The resources that had left the manifests, and were not pruned.
    pub extraneous: Vec<ResourceKey>,
    /// Those of both lists that an unverified revision has created.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub created: Vec<ResourceKey>,
    /// Those of both lists that an unverified revision may have taken over.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub taken_over: Vec<ResourceKey>,
    /// Those of `desired` that were OutOfSync.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub differing: Vec<ResourceKey>,
    /// Those of `differing` that existed. Older hubs send none, so no missing resource is taken for an existing one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub modified: Vec<ResourceKey>,
    /// The resources with edits that wait for a manual sync, each with its [`ResourceStatus::unapplied`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unapplied: Vec<(ResourceKey, Box<str>)>,
    /// The hooks that existed, which are in no other list. The Application's deletion removes them, even if they have left
    /// the manifests. Older hubs send none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hooks: Vec<ResourceKey>,
    #[serde(skip_serializing_if = "ComparisonState::is_empty")]
    pub comparison: ComparisonState,
}

impl ReportedResources {
    /// Returns the resources of a status, without those that the agent could not compare.
    #[must_use]
    pub fn of(resources: &[ResourceStatus]) -> Self {
        let known = resources.iter().filter(|resource| !resource.hook && resource.status != SyncStatus::Unknown);
        let keys = |is_extraneous: bool| -> Vec<ResourceKey> {
            known
                .clone()
                .filter(|resource| resource.requires_pruning == is_extraneous)
                .map(ResourceStatus::key)
                .collect()
        };
        let from = |origin| known.clone().filter(|it| it.origin == Some(origin)).map(ResourceStatus::key).collect();
        let (created, taken_over) = (from(ResourceOrigin::Created), from(ResourceOrigin::MayBeTakenOver));
        let differing = known.clone().filter(|it| it.status == SyncStatus::OutOfSync && !it.requires_pruning);
        let exists = |it: &&ResourceStatus| it.health.as_ref().is_none_or(|it| it.status != HealthStatus::Missing);
        let modified = differing.clone().filter(exists).map(ResourceStatus::key).collect();
        let differing = differing.map(ResourceStatus::key).collect();
        let unapplied = resources.iter().filter_map(|it| Some((it.key(), it.unapplied.clone()?))).collect();
        Self {
            desired: keys(false),
            extraneous: keys(true),
            created,
            taken_over,
            differing,
            modified,
            unapplied,
            hooks: resources.iter().filter(|it| it.hook).map(ResourceStatus::key).collect(),
            comparison: ComparisonState::default(),
        }
    }

    /// Returns whether no resource and no run is listed.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.desired.is_empty()
            && self.extraneous.is_empty()
            && self.hooks.is_empty()
            && self.comparison.runs.is_empty()
    }

    /// Returns the keys of the listed resources, without the hooks.
    pub fn keys(&self) -> impl Iterator<Item = &ResourceKey> {
        self.desired.iter().chain(&self.extraneous)
    }

    /// Returns the keys of everything that the Application may own.
    pub fn inventory(&self) -> impl Iterator<Item = &ResourceKey> {
        self.keys().chain(&self.hooks)
    }
}

/// The identity that an Application's syncs impersonate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SyncIdentity {
    /// A Kubernetes user name, such as `system:serviceaccount:NAMESPACE:NAME`.
    User(String),
    /// Impersonation is required but no identity could be determined, so syncs are blocked. Contains the reason.
    Nobody(String),
}

/// An encoded [`ClusterRules`], as it is sent to the agent and stored on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RulesDocument {
    /// The digest of `content`.
    pub digest: Digest,
    /// The rules, encoded as JSON.
    pub content: Arc<[u8]>,
}

/// The error for a rules document that exceeds [`RULES_BYTES_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the settings for the cluster's agent take {size} bytes, which exceeds the limit of {RULES_BYTES_MAX} \
         bytes"
)]
pub struct RulesTooLarge {
    size: usize,
}

impl ClusterRules {
    /// Returns the rules for the Application with this name and UID, or the defaults if there are none.
    #[must_use]
    pub fn of(&self, application: &NamespacedName, uid: &str) -> ApplicationRules {
        let rules = self.applications.get(&application.to_string()).filter(|rules| rules.uid == uid);
        let rules = rules.cloned().unwrap_or_default();
        let is_paused = self.hold.as_ref().is_some_and(|hold| hold.paused.contains(uid));
        let checks = rules.asked.as_ref().and_then(|asked| self.checks.get(&asked.questions));
        ApplicationRules {
            job_checks: checks.into_iter().flatten().filter(|check| check.job().is_some()).cloned().collect(),
            permitted: self.projects.get(&rules.project).cloned(),
            skip_reconcile: is_paused || rules.skip_reconcile,
            observes: self.observes,
            argo_cd_namespace: self.argo_cd_namespace.clone(),
            sync_timeout: self.sync_timeout,
            frozen_owners: Arc::clone(&self.frozen_owners),
            is_held: self.hold.as_ref().is_some_and(|hold| !hold.current.contains(uid)),
            ..rules
        }
    }

    /// Encodes the rules. Equal rules produce equal bytes.
    ///
    /// # Errors
    /// Fails if the document exceeds [`RULES_BYTES_MAX`].
    pub fn document(&self) -> Result<RulesDocument, RulesTooLarge> {
        // Serializing maps with string keys cannot fail.
        let content = serde_json::to_vec(self).unwrap_or_default();
        if content.len() > RULES_BYTES_MAX {
            return Err(RulesTooLarge { size: content.len() });
        }
        Ok(RulesDocument { digest: Digest::of(&content), content: content.into() })
    }
}

impl Default for RulesDocument {
    /// Returns the document with no rules.
    fn default() -> Self {
        let content = b"{}";
        Self { digest: Digest::of(content), content: Arc::from(content.as_slice()) }
    }
}

impl RulesDocument {
    /// Wraps encoded rules that were received or read from disk, and computes their digest.
    #[must_use]
    pub fn new(content: Vec<u8>) -> Self {
        Self { digest: Digest::of(&content), content: content.into() }
    }

    /// Decodes the rules.
    ///
    /// # Errors
    /// Fails if the content is not JSON or a field has the wrong type.
    pub fn rules(&self) -> Result<ClusterRules, serde_json::Error> {
        let retired: retired_fields::RetiredFields = serde_json::from_slice(&self.content)?;
        Ok(retired.convert(serde_json::from_slice(&self.content)?))
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::ids::Ordinal;

    use super::*;

    /// An unknown field is ignored, so an agent of another version would silently lose a rule with a changed name.
    #[test]
    fn wire_names_that_differ_from_the_rust_names_are_kept() {
        let sent = serde_json::json!({"uid": "u", "held": true, "unread": true, "wayBack": Digest::of(b"")});
        let rules = ApplicationRules::deserialize(&sent).unwrap();
        assert!(rules.is_in_undelete_period && rules.has_render_failure && !rules.is_held);
        assert_eq!(serde_json::to_value(rules).unwrap(), sent);
    }

    #[test]
    fn rules_grow_without_a_version() {
        let newer = br#"{"settings":{"a":"b"},"moon":{"phase":3},"applications":{"argocd/shop":{"uid":"u","skipReconcile":true,"x":1}}}"#;
        let rules = RulesDocument::new(newer.to_vec()).rules().unwrap();
        assert_eq!(rules.settings["a"], "b");
        let shop = NamespacedName::new("argocd", "shop");
        assert!(rules.of(&shop, "u").skip_reconcile);
        assert!(
            !rules.of(&shop, "another").skip_reconcile,
            "rules must not apply to another Application with the same name"
        );
    }

    #[test]
    fn empty_rules_encode_to_the_default_document() {
        assert_eq!(ClusterRules::default().document().unwrap(), RulesDocument::default());
    }

    #[test]
    fn an_oversized_document_is_rejected() {
        let settings = BTreeMap::from([("key".to_owned(), "x".repeat(RULES_BYTES_MAX))]);
        let error = ClusterRules { settings, ..ClusterRules::default() }.document().unwrap_err();
        assert!(error.to_string().contains("4194304"), "{error}");
    }

    /// Returns the largest rules of an Application on a connected cluster.
    fn largest_rules(is_deleting: bool) -> ApplicationRules {
        let (text, bundle) = (|| "t".repeat(ORIGIN_TEXT_BYTES_MAX), Digest::of(b""));
        let approval = || StepApproval { user: text(), rollout: text(), step: text() };
        let origin = DeletionOrigin { user: text(), owner: text(), revision: text(), approval: Some(approval()) };
        let outcome = windlass_model::job_checks::JobOutcome::Succeeded;
        ApplicationRules {
            rolled_back: (!is_deleting).then_some(bundle),
            // A preview needs no approval of a swap.
            preview_since: is_deleting.then_some(Millis(u64::MAX)),
            suspended: Some(Ordinal(4)),
            approved_swap: (!is_deleting).then(|| {
                Box::new(ApprovedSwap {
                    bundles: [bundle, Digest::of(b"newer")].into(),
                    resources: ["r".repeat(SWAP_BYTES_MAX)].into(),
                })
            }),
            uid: "u".repeat(36),
            skip_reconcile: true,
            observes: true,
            is_held: true,
            is_in_undelete_period: true,
            has_render_failure: true,
            unverified: true,
            verified_release: (!is_deleting).then_some(bundle),
            first_verified_operation: (!is_deleting).then_some(OperationId(u64::MAX)),
            deletion_approved: Some(Millis(u64::MAX)),
            windows: None,
            acts_as: Some(SyncIdentity::User("u".repeat(320))),
            project: "p".repeat(if is_deleting { 253 } else { 0 }),
            permitted: None,
            last: None,
            asked: Some(AssignedChecks { questions: format!("{0}-{0}", bundle.short()), ordinal: Ordinal(u64::MAX) }),
            job_checks: Vec::new(),
            finished_jobs: (0..10).map(|run| (format!("{run:0>12}"), outcome)).collect(),
            check_limits: BTreeMap::new(),
            rollback_target: Some(bundle),
            user_rollback: Some(bundle),
            keeps_data: true,
            has_pending_prune: true,
            has_delayed_prune: true,
            is_evaluating_receiver: !is_deleting,
            awaits_repair: false,
            stays_synced: !is_deleting,
            approved_release: (!is_deleting).then(|| Box::new(ApprovedRelease { bundle, approval: approval() })),
            deletion_origin: is_deleting.then(|| Box::new(origin)),
            min_ready: Some(Millis(u64::MAX)),
            site: None,
            confirmation: (!is_deleting).then_some(ConfirmationRules {
                ordinal: Ordinal(u64::MAX),
                times: ConfirmConnection { after: Millis(u64::MAX), timeout: Millis(u64::MAX) },
            }),
            withdrawn: Vec::new(),
            dependencies: None,
            marks: None,
            frozen_owners: Arc::default(),
            argo_cd_namespace: None,
            sync_timeout: None,
            freeze: Some(FreezeRules {
                ordinal: Ordinal(u64::MAX),
                operation: OperationId(u64::MAX),
                permits_deletion: true,
            }),
        }
    }

    /// Checks that the largest input that the API and the per-cluster limits allow fits into a document. Dependencies
    /// can add 1 MiB, which does not fit if every other field is at its limit too. A site has more fields, so fewer such
    /// Applications fit, and a larger export is refused.
    #[test]
    fn the_largest_inputs_fit() {
        let limits = CheckLimits { min: Some("0.001".into()), max: Some("0.999".into()), passes_without_data: true };
        for (is_site, is_deleting) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut rules = ClusterRules::default();
            rules.settings.insert("resource.exclusions".to_owned(), "x".repeat(1024 * 1024));
            let count = if is_site { 600 } else { 1_000 };
            for number in 0..count {
                let name = format!("{}/{number:0>253}", "n".repeat(63));
                let mut own = largest_rules(is_deleting);
                if is_site {
                    own.confirmation = None;
                    own.check_limits = (0..10).map(|check| (format!("{check:0>63}"), limits.clone())).collect();
                    own.site = Some(SiteRules { rolls_back: true, deadline: Millis(u64::MAX), soak: Millis(u64::MAX) });
                    own.withdrawn = vec![Digest::of(b""); if is_deleting { 0 } else { 8 }];
                }
                rules.applications.insert(name, own);
            }
            assert_eq!(rules.document().err().map(|error| error.to_string()), None, "{is_site} {is_deleting}");
        }
    }
}
