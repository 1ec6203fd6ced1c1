//! The differences between an Application's spec and its assignment: the sync rules that no rollout has released yet,
//! the sources that rendered its bundles before an edit, the requests that came from Git, and the change that a restraint
//! has postponed. Most Applications have no such record.

use serde::{Deserialize, Serialize};
use windlass_formats::{json::Json, time::Millis};
use windlass_ledger::{Placement, Sources, Version};
use windlass_model::{
    application_status::ApplicationStatus,
    ids::{Digest, NamespacedName},
};
use windlass_protocol::message::{AssignmentPolicy, Automated, BundleRef};

use super::{AssignmentRecord, ObjectKey, State};
use crate::feature::Feature;

/// The end of the year 9999, which stands for an upgrade that has not finished.
const NOT_UPGRADED: Millis = Millis::from_secs(253_402_300_799);
/// The maximum number of earlier sources of one Application. An assignment refers to at most nine bundles.
const EARLIER_MAX: usize = 10;
/// The maximum size of those sources, which keeps the record far below the limit of a snapshot record.
const EARLIER_BYTES_MAX: usize = 1024 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SpecRecord {
    pub(crate) uid: String,
    /// The settings that the spec requests, if the assignment has more restrictive ones.
    pub(crate) requested: Option<RequestedSettings>,
    /// The sources of the bundles that the current spec has not rendered, oldest first.
    pub(crate) earlier: Vec<EarlierSources>,
    /// Whether an ApplicationSet or a parent wrote the annotation `deletion-approved` while the Application was gated.
    pub(crate) has_approval_from_git: bool,
    /// Whether a parent wrote the last `operation` while the Application was gated.
    pub(crate) has_operation_from_git: bool,
    pub(crate) postponed: Option<PostponedChange>,
}

/// The change of an Application without a rollout policy that the planner stored during a restraint. The planner proposes
/// it again once the restraint has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PostponedChange {
    /// The destination that the spec requests.
    pub(crate) placement: Placement,
    /// The target that would have been released.
    pub(crate) target: Option<Digest>,
}

/// The fields of an [`AssignmentPolicy`] that a release restricts, as the spec writes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RequestedSettings {
    automated: Option<Automated>,
    sync_options: Vec<String>,
    ignore_differences: Vec<Json>,
    parameters: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EarlierSources {
    sources: Sources,
    bundles: Vec<BundleRef>,
}

impl RequestedSettings {
    pub(crate) fn of(policy: &AssignmentPolicy) -> Self {
        Self {
            automated: policy.automated,
            sync_options: policy.sync_options.clone(),
            ignore_differences: policy.ignore_differences.clone(),
            parameters: policy.parameters,
        }
    }
}

impl SpecRecord {
    /// Records that `sources` rendered those of `bundles` whose sources are not known yet.
    pub(crate) fn attribute(&mut self, sources: Sources, mut bundles: Vec<BundleRef>) {
        bundles.sort();
        bundles.dedup();
        bundles.retain(|bundle| self.earlier.iter().all(|known| !known.bundles.contains(bundle)));
        if !bundles.is_empty() {
            self.earlier.push(EarlierSources { sources, bundles });
        }
        let bytes = |all: &[EarlierSources]| all.iter().map(|it| it.sources.bytes()).sum::<usize>();
        while self.earlier.len() > EARLIER_MAX || bytes(&self.earlier) > EARLIER_BYTES_MAX {
            self.earlier.remove(0);
        }
    }

    pub(crate) fn retain_bundles(&mut self, is_kept: impl Fn(&BundleRef) -> bool) {
        self.earlier.iter_mut().for_each(|known| known.bundles.retain(&is_kept));
        self.earlier.retain(|known| !known.bundles.is_empty());
    }
}

impl State {
    pub(crate) fn spec_record(&self, application: &NamespacedName, uid: &str) -> Option<&SpecRecord> {
        self.specs.get(application).map(|record| &**record).filter(|record| record.uid == uid)
    }

    /// Returns the policy that an assignment will have once all edits of its spec are released.
    #[must_use]
    pub fn requested_policy(&self, application: &NamespacedName, record: &AssignmentRecord) -> AssignmentPolicy {
        match self.spec_record(application, &record.uid).and_then(|known| known.requested.clone()) {
            Some(RequestedSettings { automated, sync_options, ignore_differences, parameters }) => {
                AssignmentPolicy { automated, sync_options, ignore_differences, parameters, ..(*record.policy).clone() }
            }
            None => (*record.policy).clone(),
        }
    }

    pub(crate) fn postponed_change(&self, application: &NamespacedName) -> Option<&PostponedChange> {
        let known = self.specs.get(application)?;
        known.postponed.as_ref().filter(|_| self.assignment(application).is_some_and(|it| it.uid == known.uid))
    }

    /// Returns the destination that a restrained Application without a rollout policy was last planned with.
    #[must_use]
    pub fn postponed_placement(&self, application: &NamespacedName) -> Option<&Placement> {
        self.postponed_change(application).map(|change| &change.placement)
    }

    /// Returns whether an Application must be planned again, because the restraint that postponed its change has ended.
    #[must_use]
    pub fn has_due_change(&self, application: &NamespacedName) -> bool {
        self.postponed_change(application).is_some() && self.restraint(application).is_none()
    }

    /// Returns whether only a restraint has kept an Application's target from being released.
    pub(crate) fn has_postponed_target(&self, application: &NamespacedName) -> bool {
        let target = self.assignment(application).and_then(|record| record.target.as_ref());
        self.postponed_change(application).is_some_and(|change| change.target == target.map(|it| it.digest))
            && self.is_waiting(application)
            && !self.has_deferred_target(application)
    }

    /// Returns the `policy.parameters` of the spec that was planned last. The assignment has those of its release.
    #[must_use]
    pub fn requested_parameters(&self, application: &NamespacedName, record: &AssignmentRecord) -> u64 {
        let requested = self.spec_record(application, &record.uid).and_then(|known| known.requested.as_ref());
        requested.map_or(record.policy.parameters, |requested| requested.parameters)
    }

    /// Returns whether an Application's annotation `deletion-approved` confirms nothing, because it has passed no gate.
    #[must_use]
    pub fn has_approval_from_git(&self, application: &NamespacedName, uid: &str) -> bool {
        self.spec_record(application, uid).is_some_and(|known| known.has_approval_from_git)
    }

    /// Returns whether a gated Application's `operation` was written by its parent instead of a user.
    #[must_use]
    pub fn has_operation_from_git(&self, application: &NamespacedName, uid: &str) -> bool {
        self.spec_record(application, uid).is_some_and(|known| known.has_operation_from_git)
    }

    /// Returns the time of the upgrade since which a gated Application's releases record their sources, if it is older.
    fn sources_recorded_since(&self, application: &NamespacedName) -> Option<Millis> {
        let earlier = self.version_ends.iter().filter(|(version, _)| !Feature::ReleaseSpecs.is_in(**version));
        let upgrade = if self.has(Feature::ReleaseSpecs) { earlier.map(|(_, end)| **end).max()? } else { NOT_UPGRADED };
        let object = self.object(&ObjectKey::application(application)).filter(|_| self.is_tracked(application))?;
        object.created_at().is_none_or(|created| created <= upgrade).then_some(upgrade)
    }

    /// Returns the time up to which an Application's history entries name the source that its spec had at the time of the
    /// sync. That can be an edit that was waiting at a gate.
    #[must_use]
    pub fn unverified_sources_until(
        &self,
        application: &NamespacedName,
        status: ApplicationStatus<'_>,
    ) -> Option<Millis> {
        status.unverified_sources_until().max(self.sources_recorded_since(application))
    }

    /// Returns whether a bundle belongs to a release from before sources were recorded, and the spec no longer renders it.
    pub(crate) fn lacks_sources(
        &self,
        application: &NamespacedName,
        record: &AssignmentRecord,
        digest: Digest,
    ) -> bool {
        let is_unknown = |version: &&Version| version.bundle.digest == digest && version.sources().is_none();
        self.has(Feature::ReleaseSpecs)
            && self.sources_recorded_since(application).is_some()
            && record.target.as_ref().is_none_or(|target| target.digest != digest)
            && self.recorded_versions(application, &record.uid).iter().any(is_unknown)
    }

    /// Returns the sources that rendered a bundle at a revision. `None` means those of the current spec.
    #[must_use]
    pub fn sources_of(
        &self,
        (application, uid): (&NamespacedName, &str),
        digest: Digest,
        revision: &str,
    ) -> Option<&Sources> {
        let is_it = |bundle: &BundleRef| bundle.digest == digest && bundle.revision == revision;
        let versions = self.recorded_versions(application, uid);
        let recorded = |is_it: &dyn Fn(&BundleRef) -> bool| {
            versions.iter().copied().filter(|version| is_it(&version.bundle)).find_map(Version::sources)
        };
        let earlier = || {
            let earlier = &self.spec_record(application, uid)?.earlier;
            earlier.iter().find(|known| known.bundles.iter().any(is_it)).map(|known| &known.sources)
        };
        // A sync can be shown at a later commit with the same manifests, which no version has.
        let target = self.assignment(application).and_then(|record| record.target.as_ref());
        let is_replaced = target.is_some_and(|target| target.digest != digest);
        recorded(&is_it).or_else(earlier).or_else(|| recorded(&|bundle| is_replaced && bundle.digest == digest))
    }

    /// Returns the versions that an Application has run, newest first, and those that rollouts have for it.
    pub(crate) fn recorded_versions(&self, application: &NamespacedName, uid: &str) -> Vec<&Version> {
        let Some((_, scope, track)) = self.ledger().track(application).filter(|(.., track)| track.uid == uid) else {
            return Vec::new();
        };
        let open = scope.rollouts().filter(|(id, rollout)| !rollout.is_finished() || *id >= track.reached);
        let members = open.filter_map(|(id, _)| scope.member(id, application)?.version.as_deref());
        track.history.iter().rev().map(|entry| &*entry.version).chain(members).collect()
    }
}
