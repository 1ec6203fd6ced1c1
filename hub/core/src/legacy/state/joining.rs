//! Decides what the Applications of newly added clusters get. A commit that other Applications of the ApplicationSet
//! already run from the same source needs no further verification.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use windlass_formats::json;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{Kind, RolloutPhase},
    sources,
    status::HealthStatus,
};
use windlass_protocol::message::BundleRef;

use crate::{
    app_of_apps,
    applications::is_skipped,
    feature::Feature,
    gating::{PolicyIndex, Rolling},
    state::{MemberState, ObjectKey, Owner, RolloutRecord, State},
};

/// The maximum number of a Rollout's verified members that are searched for one with the same sources.
const SEARCHED_MEMBERS_MAX: usize = 100;

/// A new Application that can get an already verified commit while the newest commit is in progress or blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewApplication {
    pub application: NamespacedName,
    /// The last commit that the other Applications were rolled out to successfully.
    pub revision: String,
    /// The Rollout that verified this commit.
    pub rollout: NamespacedName,
}

/// The repository, chart, path and target revision of each source of an Application.
type SourceLocations = Vec<[String; 4]>;

/// The RollingSync steps of an ApplicationSet and its successful Rollouts, newest first.
#[derive(Default)]
struct CompletedRollouts<'a> {
    rolling: Option<Rolling>,
    rollouts: Vec<(&'a NamespacedName, &'a RolloutRecord)>,
}

impl State {
    /// Returns those of `applications` that have nothing deployed and can get a commit which their ApplicationSet has
    /// already verified.
    pub(crate) fn newcomers<'a>(&self, applications: impl Iterator<Item = &'a NamespacedName>) -> Vec<NewApplication> {
        let has_nothing = |name: &&NamespacedName| {
            self.assignment(name).is_some_and(|record| {
                record.released.is_none() && record.target.is_some() && record.cluster != app_of_apps::CLUSTER
            })
        };
        let mut new = applications.filter(has_nothing).peekable();
        if !self.has_legacy_rollouts() || new.peek().is_none() || !self.has(Feature::Newcomers) {
            return Vec::new();
        }
        let governed = PolicyIndex::of(self);
        let mut sets: BTreeMap<ObjectKey, CompletedRollouts<'_>> = BTreeMap::new();
        let newcomer = |name: &NamespacedName| {
            let object = self.object(&ObjectKey::application(name)).filter(|it| !it.deleting && !is_skipped(it));
            let (owner, _) = governed.of_application(self, name).filter(|_| object.is_some())?;
            let completed = sets
                .entry(owner.key.clone())
                .or_insert_with(|| self.completed(&governed, &owner, name).unwrap_or_default());
            if completed.rollouts.is_empty() || !self.has_step(completed.rolling.as_ref(), name) {
                return None;
            }
            let place = self.source_locations(name)?;
            let mut found =
                completed.rollouts.iter().filter_map(|(of, rollout)| Some((of, self.proven_at(rollout, &place)?)));
            let (rollout, revision) = found.next()?;
            Some(NewApplication { application: name.clone(), revision, rollout: (*rollout).clone() })
        };
        new.filter_map(newcomer).collect()
    }

    /// Returns the successful Rollouts of an ApplicationSet, or `None` if it is paused, is being deleted or only
    /// deploys manually.
    fn completed(
        &self,
        governed: &PolicyIndex,
        owner: &Owner,
        member: &NamespacedName,
    ) -> Option<CompletedRollouts<'_>> {
        let set = self.object(&owner.key).filter(|set| owner.key.kind == Kind::ApplicationSet && !set.deleting)?;
        // An invalid policy blocks changes, but deploying what the other Applications already run is not a change.
        let releases = governed.policy_for(self, member).ok().is_none_or(|policy| policy.updates_automatically());
        if self.pause_of(owner).is_some() || !releases {
            return None;
        }
        let is_completed = |(name, rollout): &(&NamespacedName, &RolloutRecord)| {
            rollout.phase == RolloutPhase::Succeeded && owner.has(self.gates(name), rollout)
        };
        let rollouts = self.rollouts().map(|(name, rollout)| (name, &**rollout));
        let mut rollouts: Vec<_> = rollouts.filter(is_completed).collect();
        rollouts.sort_by_key(|(_, rollout)| Reverse(rollout.created_at));
        Some(CompletedRollouts { rolling: Rolling::of(set).ok().flatten().filter(Rolling::has_steps), rollouts })
    }

    /// Returns the commit that a Rollout verified on a member with the sources `place`.
    fn proven_at(&self, rollout: &RolloutRecord, place: &SourceLocations) -> Option<String> {
        let proven =
            rollout.members().filter(|member| rollout.done.get(&member.application) == Some(MemberState::Proven));
        let mut alike = proven.take(SEARCHED_MEMBERS_MAX).filter_map(|member| {
            let good = self.assignment(&member.application)?.last_good.as_ref()?;
            let is_good = good.digest == member.digest && self.source_locations(&member.application)? == *place;
            is_good.then(|| good.revision.clone())
        });
        alike.next()
    }

    /// Returns whether all `applications` are new and only get what healthy Applications of the same ApplicationSet
    /// already run, with no commit in progress.
    pub(in crate::legacy) fn are_joining(&self, owner: &Owner, applications: &[NamespacedName]) -> bool {
        // A new Application may already have received an earlier commit, but not through a Rollout.
        let is_new = |name: &NamespacedName| self.assignment(name).is_some_and(|record| record.rollout.is_none());
        if owner.key.kind != Kind::ApplicationSet || !applications.iter().all(is_new) {
            return false;
        }
        let joining: BTreeSet<&NamespacedName> = applications.iter().collect();
        let members = self.members_of(owner);
        let others: Vec<&NamespacedName> = members.iter().filter(|name| !joining.contains(name)).collect();
        if !others.iter().all(|name| self.runs_its_target(name)) {
            return false;
        }
        let healthy = others.into_iter().filter(|name| {
            let receipt = self.assignment(name).and_then(|record| record.receipt.as_ref());
            receipt.is_some_and(|receipt| receipt.health == HealthStatus::Healthy)
        });
        let known: BTreeSet<SourceLocations> = healthy.filter_map(|name| self.source_locations(name)).collect();
        applications.iter().all(|name| self.source_locations(name).is_some_and(|place| known.contains(&place)))
    }

    /// Returns the new Applications that must not start a Rollout of their own, because existing Applications with the
    /// same sources are still waiting for the commit or were rolled back from it. They get the last verified commit
    /// instead.
    pub(super) fn followers(&self, owner: &Owner, applications: &[&NamespacedName]) -> BTreeSet<NamespacedName> {
        // A new Application may already have received an earlier commit, but not through a Rollout.
        let is_new = |name: &&&NamespacedName| self.assignment(name).is_some_and(|record| record.rollout.is_none());
        let is_alone = owner.key.kind == Kind::ApplicationSet && applications.iter().all(|name| is_new(&name));
        if !is_alone || applications.is_empty() || !self.has(Feature::Newcomers) {
            return BTreeSet::new();
        }
        let is_busy = |name: &&NamespacedName| {
            let record = self.assignment(name).filter(|record| record.rollout.is_some());
            record.is_some_and(|record| self.silent(&record.cluster).is_none()) && !self.runs_its_target(name)
        };
        let members = self.members_of(owner);
        let unproven: BTreeSet<SourceLocations> =
            members.iter().filter(is_busy).filter_map(|name| self.source_locations(name)).collect();
        let follows =
            |name: &&&NamespacedName| self.source_locations(name).is_some_and(|place| unproven.contains(&place));
        applications.iter().filter(follows).map(|name| (*name).clone()).collect()
    }

    fn runs_its_target(&self, application: &NamespacedName) -> bool {
        let digest = |bundle: &Option<BundleRef>| -> Option<Digest> { bundle.as_ref().map(|bundle| bundle.digest) };
        self.assignment(application)
            .is_some_and(|record| record.target.is_some() && digest(&record.target) == digest(&record.released))
    }

    fn source_locations(&self, application: &NamespacedName) -> Option<SourceLocations> {
        let value = self.object(&ObjectKey::application(application))?.value();
        let place = |source| {
            ["repoURL", "chart", "path", "targetRevision"].map(|field| json::text(source, &[field]).to_owned())
        };
        Some(sources::of_application(&value).iter().map(place).collect())
    }
}
