//! Keeps a change of one cluster's values from restarting, holding or rolling back the rollouts of other clusters.
//!
//! - A change of values alone gets a rollout for its cluster, for which no other rollout waits.
//! - It waits while the Application is in a rollout with other clusters, which a new rollout would replace.
//! - A commit carries such a change along. If the Application then fails, it is rolled back alone.
//! - It never brings back a commit that a user has aborted or rolled back, and never keeps one from being rolled back.
//!
//! No rule here takes an Application out of its step, so a cluster cannot make a commit skip a gate.

use std::{collections::BTreeMap, sync::Arc};

use windlass_model::ids::NamespacedName;

use super::{Pass, start::Changes};
use crate::{Entry, Inputs, Member, MemberState, OnFailure, Rollout, RolloutId, Scope, Stage, Track, Version};

impl Version {
    /// Returns whether both versions read a key of the same cluster, and got different values.
    #[must_use]
    pub fn has_other_values(&self, other: &Self) -> bool {
        let mut values = self.extension.cluster_values.iter();
        values.any(|(key, own)| other.extension.cluster_values.get(key).is_some_and(|other| other != own))
            && self.placement.cluster == other.placement.cluster
    }

    /// Returns whether cluster values are the only inputs in which two versions differ.
    pub(crate) fn differs_only_in_values(&self, other: &Self) -> bool {
        let values = || self.extension.cluster_values.values().chain(other.extension.cluster_values.values());
        self.has_other_values(other)
            && self.inputs.difference(&other.inputs).iter().all(|input| values().any(|value| *value == input))
    }
}

impl Track {
    /// Returns the cluster whose values are the Application's only unfinished change.
    fn cluster_with_new_values(&self) -> Option<&str> {
        let (target, settled) = self.target.as_ref().zip(self.settled())?;
        let running = &self.running()?.version;
        let is_only = target.differs_only_in_values(&settled.version)
            && (target.is_same(running) || target.differs_only_in_values(running));
        is_only.then_some(target.placement.cluster.as_str())
    }
}

impl Scope {
    /// Returns the rollout of other clusters whose end an Application's new cluster values wait for.
    #[must_use]
    pub fn rollout_before_values(&self, application: &NamespacedName, track: &Track) -> Option<RolloutId> {
        let target = track.target.as_ref().filter(|target| !target.extension.cluster_values.is_empty())?;
        let is_for_values = match &self.member(track.last, application)?.version {
            Some(version) => target.differs_only_in_values(version),
            // The commit has not changed, so a missing value has probably arrived.
            None => self.rollout(track.last)?.revision == target.bundle.revision,
        };
        if !is_for_values {
            return None;
        }
        let mut awaited = None;
        for (id, rollout) in self.rollouts().filter(|(_, rollout)| rollout.is_open()) {
            let Some(member) = self.member(id, application) else { continue };
            if is_stopped_by(rollout, member) {
                // The new values may be the fix.
                return None;
            }
            if self.has_other_cluster(id, &target.placement.cluster) {
                awaited = Some(id);
            }
        }
        awaited
    }

    /// Returns whether an Application still runs the commit of the rollout `id`, although its cluster values have
    /// changed since.
    pub(crate) fn runs_commit_with_later_values(
        &self,
        id: RolloutId,
        application: &NamespacedName,
        member: &Member,
    ) -> bool {
        let Some((track, own)) = self.track(application).zip(member.version.as_deref()) else { return false };
        let is_commit = |entry: &Entry| {
            entry.rollout > id && (own.is_same(&entry.version) || own.differs_only_in_values(&entry.version))
        };
        // The member's change may consist of values alone.
        let is_earlier = |entry: &Entry| entry.rollout < id && entry.version.differs_only_in_values(own);
        !own.extension.cluster_values.is_empty()
            && self.rollout(id).is_some_and(|it| !it.extension.is_for_values)
            && track.running().is_some_and(is_commit)
            && !track.history.iter().any(is_earlier)
    }

    /// Returns the version that an Application runs, if that is the commit of the rollout `id` and the Application
    /// could render it only after a missing cluster value had arrived.
    fn late_version(&self, id: RolloutId, application: &NamespacedName) -> Option<Arc<Version>> {
        let rollout = self.rollout(id).filter(|it| !it.extension.is_for_values)?;
        let track = self.track(application)?;
        let running = &track.running().filter(|entry| entry.rollout > id)?.version;
        let is_like = |entry: &Entry| entry.version.is_same(running) || entry.version.differs_only_in_values(running);
        let has_commit = |entry: &Entry| entry.version.bundle.revision == rollout.revision && is_like(entry);
        let is_late = !running.extension.cluster_values.is_empty()
            && track.history.iter().any(has_commit)
            && !track.history.iter().any(|entry| entry.rollout <= id && is_like(entry));
        is_late.then(|| Arc::clone(running))
    }

    fn has_other_cluster(&self, id: RolloutId, cluster: &str) -> bool {
        self.members(id).any(|(_, member)| cluster_of(member).is_some_and(|own| own != cluster))
    }

    /// Returns whether a member has other cluster values than its Application had after its last completed rollout.
    pub(crate) fn carries_values(&self, application: &NamespacedName, version: &Version) -> bool {
        !version.extension.cluster_values.is_empty()
            && self
                .track(application)
                .and_then(|it| it.settled())
                .is_some_and(|it| version.has_other_values(&it.version))
    }
}

impl Pass<'_> {
    /// Starts one rollout for each cluster whose values are the only change of some seeds, and removes those seeds.
    pub(super) fn start_value_rollouts(&mut self, seeds: &mut Vec<NamespacedName>, changes: &Changes) {
        let mut groups: BTreeMap<(String, &str), Vec<NamespacedName>> = BTreeMap::new();
        seeds.retain(|name| {
            let cluster = self.scope.track(name).and_then(|track| track.cluster_with_new_values());
            let Some((cluster, revision)) = cluster.zip(self.rendered_revision(name)) else { return true };
            groups.entry((cluster.to_owned(), revision)).or_default().push(name.clone());
            false
        });
        for ((_, revision), names) in groups {
            self.start(names, changes, revision);
        }
    }

    /// Returns whether the values of one cluster are the only change of all these Applications.
    pub(super) fn is_value_change(&self, names: &[NamespacedName]) -> bool {
        let mut clusters = names.iter().map(|name| self.scope.track(name)?.cluster_with_new_values());
        clusters.next().flatten().is_some_and(|first| clusters.all(|cluster| cluster == Some(first)))
    }

    /// Records the versions of members that received a rollout's commit only with a cluster value that arrived later,
    /// so that a rollback from the step `first` on includes them.
    pub(super) fn record_late_versions(&mut self, id: RolloutId, first: usize) {
        let is_unrendered = |it: &Member| it.version.is_none() && it.state != MemberState::Gone && it.step >= first;
        for (name, _) in self.members(id, is_unrendered) {
            if let Some(version) = self.scope.late_version(id, &name) {
                self.edit_member(id, &name, |member| member.version = Some(version));
            }
        }
    }

    pub(super) fn uses_values(&self, application: &NamespacedName) -> bool {
        let target = self.scope.track(application).and_then(|track| track.target.as_ref());
        target.is_some_and(|target| !target.extension.cluster_values.is_empty())
            || self.fleet.has_new_or_missing_values(application)
    }

    /// Returns whether a version is the commit that a user has stopped in the rollout `id`, with any cluster values.
    pub(super) fn is_stopped_commit(
        &self,
        id: RolloutId,
        application: &NamespacedName,
        member: &Member,
        version: &Version,
    ) -> bool {
        let Some(rollout) = self.scope.rollout(id).filter(|it| !it.extension.is_for_values) else { return false };
        let Some(track) = self.scope.track(application) else { return false };
        if let Some(own) = &member.version {
            // The member's change may consist of values alone.
            let is_earlier = |entry: &Entry| entry.rollout < id && entry.version.differs_only_in_values(own);
            return own.differs_only_in_values(version) && !track.history.iter().any(is_earlier);
        }
        // The stopped commit does not concern this Application.
        if track.running().is_some_and(|it| it.version.is_same(version) || it.version.differs_only_in_values(version)) {
            return false;
        }
        // Without a version of its own, the other members show whether Git still has the stopped change.
        let mut rendered = self.scope.members(id).filter_map(|(name, other)| {
            let (own, target) = other.version.as_ref().zip(self.scope.track(name)?.target.as_ref())?;
            Some((other, own.is_same(target) || own.differs_only_in_values(target)))
        });
        let (mut has_kept, mut has_replaced) = (false, false);
        let is_read = rendered.any(|(other, is_kept)| {
            (has_kept, has_replaced) = (has_kept || is_kept, has_replaced || !is_kept);
            is_kept && other.changed_inputs().any(|input| version.inputs.contains(input))
        });
        let is_same_commit = rollout.revision == version.bundle.revision;
        if version.extension.cluster_values.is_empty() {
            // Any later commit or edit may be the one that has fixed the render, and so counts as a new change.
            return track.reached <= id && is_same_commit && (has_kept || !has_replaced);
        }
        track.reached <= id && (is_read || (has_kept && !has_replaced) || is_same_commit)
    }

    /// Updates the inputs of an Application's stopped versions after a commit that left its manifests as they were. Otherwise
    /// that commit would count as a fix when a value changes. `old` and `new` are its target before and after the commit.
    /// The versions of finished commits are updated too, because a user may still roll them back.
    pub(super) fn follow_stopped_inputs(&mut self, application: &NamespacedName, old: &Version, new: &Version) {
        if new.extension.cluster_values.is_empty() || !old.is_same(new) {
            return;
        }
        for id in self.rollouts(|rollout| rollout.quarantine.is_some() || rollout.is_finished()) {
            let is_finished = self.scope.rollout(id).is_some_and(|it| it.is_finished() && !it.extension.is_for_values);
            let member = self.scope.member(id, application);
            let stopped = member.filter(|it| is_finished || it.hold.is_some() || it.extension.rejection.is_some());
            let own = stopped.and_then(|member| member.version.clone());
            let Some(own) = own.filter(|own| own.is_same(old) || own.differs_only_in_values(old)) else { continue };
            let files = new.inputs.iter().filter(|input| new.extension.cluster_values.values().all(|it| it != input));
            let inputs: Inputs = files.chain(own.extension.cluster_values.values().copied()).collect();
            let version = Arc::new(Version { inputs, ..(*own).clone() });
            self.edit_member(id, application, |member| member.version = Some(version));
        }
    }

    /// Keeps members that failed with new cluster values from counting against a rollout of other clusters.
    pub(super) fn excuse_value_failures(&mut self, id: RolloutId, rollout: &Rollout) {
        let is_new = |it: &Member| it.state == MemberState::Failed && it.has_counted_failure() && it.hold.is_none();
        for (name, member) in self.members(id, is_new) {
            let Some(version) = member.version.as_ref().filter(|it| self.scope.carries_values(&name, it)) else {
                continue;
            };
            let cluster = version.placement.cluster.as_str();
            if !self.scope.has_other_cluster(id, cluster) || self.is_commit_suspected(id, &member) {
                continue;
            }
            self.edit_member(id, &name, |member| member.failure.iter_mut().for_each(|it| it.counted_in = None));
            if rollout.rules(member.step).is_some_and(|rules| rules.on_failure == OnFailure::Rollback) {
                self.roll_back_alone(id, &name, &member);
            }
        }
    }

    /// Returns whether a second cluster has failed with a shared change that no Application has verified. Otherwise a bad
    /// commit could reach every cluster whose values have changed, one after the other.
    fn is_commit_suspected(&self, id: RolloutId, failed: &Member) -> bool {
        let members = || self.scope.members(id).map(|(_, member)| member);
        let is_verified = |input| members().any(|it| it.state == MemberState::Verified && it.change.contains(input));
        let shared = self.shared_inputs(id);
        let mut untested = failed.changed_inputs().filter(|input| shared.contains(input) && !is_verified(*input));
        untested.any(|input| {
            members()
                .any(|it| it.failure.is_some() && it.change.contains(input) && cluster_of(it) != cluster_of(failed))
        })
    }
}

fn cluster_of(member: &Member) -> Option<&str> {
    member.version.as_ref().map(|version| version.placement.cluster.as_str())
}

/// Returns whether a rollout cannot continue, and a member that has not verified the change may be the reason.
fn is_stopped_by(rollout: &Rollout, member: &Member) -> bool {
    let is_stopped = matches!(rollout.stage, Stage::Halted(_)) || rollout.wait.is_blocked();
    let is_missing = matches!(member.state, MemberState::Unrendered | MemberState::Quarantined);
    (is_stopped && (member.failure.is_some() || (is_missing && member.selection.contains(&rollout.step))))
        || (rollout.is_plain() && member.state == MemberState::Failed)
}
