//! Tells the changes of cluster values in the ledger's records from the changes of commits.

use std::sync::Arc;

use windlass_model::ids::NamespacedName;

use crate::{Entry, Member, MemberState, Rollout, RolloutId, Scope, Stage, Track, Version};

impl Version {
    /// Returns whether both versions read a key of the same cluster, and got different values.
    #[must_use]
    pub fn has_other_values(&self, other: &Self) -> bool {
        let mut values = self.extension.cluster_values.iter();
        values.any(|(key, own)| other.extension.cluster_values.get(key).is_some_and(|other| other != own))
            && self.placement.cluster == other.placement.cluster
    }

    /// Returns whether cluster values are the only inputs in which two versions differ.
    pub fn differs_only_in_values(&self, other: &Self) -> bool {
        let values = || self.extension.cluster_values.values().chain(other.extension.cluster_values.values());
        self.has_other_values(other)
            && self.inputs.difference(&other.inputs).iter().all(|input| values().any(|value| *value == input))
    }
}

impl Track {
    /// Returns the cluster whose values are the Application's only unfinished change.
    pub fn cluster_with_new_values(&self) -> Option<&str> {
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
    pub fn runs_commit_with_later_values(&self, id: RolloutId, application: &NamespacedName, member: &Member) -> bool {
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
    pub fn late_version(&self, id: RolloutId, application: &NamespacedName) -> Option<Arc<Version>> {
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

    pub fn has_other_cluster(&self, id: RolloutId, cluster: &str) -> bool {
        self.members(id).any(|(_, member)| member.cluster().is_some_and(|own| own != cluster))
    }

    /// Returns whether a member has other cluster values than its Application had after its last completed rollout.
    pub fn carries_values(&self, application: &NamespacedName, version: &Version) -> bool {
        !version.extension.cluster_values.is_empty()
            && self
                .track(application)
                .and_then(|it| it.settled())
                .is_some_and(|it| version.has_other_values(&it.version))
    }
}

/// Returns whether a rollout cannot continue, and a member that has not verified the change may be the reason.
fn is_stopped_by(rollout: &Rollout, member: &Member) -> bool {
    let is_stopped = matches!(rollout.stage, Stage::Halted(_)) || rollout.wait.is_blocked();
    let is_missing = matches!(member.state, MemberState::Unrendered | MemberState::Quarantined);
    (is_stopped && (member.failure.is_some() || (is_missing && member.selection.contains(&rollout.step))))
        || (rollout.is_plain() && member.state == MemberState::Failed)
}
