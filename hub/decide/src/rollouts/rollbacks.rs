//! Describes a user's rollback: which steps it changes, and which Applications it cannot bring back now.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use windlass_hub_core::{
    dependencies::Dependant,
    state::{ObjectKey, Wait, awaits_consent},
};
use windlass_model::{ids::NamespacedName, resource::Decision, windows::Moment};
use windlass_rollout::{Action, Member, MemberState, Scope, Track};

use super::{RolloutView, messages::some};
use crate::projects::windows;

/// The maximum number of Applications that are named in one list.
const NAMED_MAX: usize = 200;

/// The fields of an explanation that concern rollbacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackStatus {
    /// The steps in which Applications run the rollout's version, or are still returning from it.
    pub running_in: Vec<String>,
    /// The Applications whose rollback waits for a sync window.
    pub queued: ApplicationNames,
    /// The effect of the rollback that the request names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<RollbackPreview>,
}

/// The effect that a rollback would have now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RollbackPreview {
    pub steps: Vec<StepRollback>,
    /// The Applications whose rollback would wait for a sync window.
    pub queued: ApplicationNames,
    /// The Applications that keep their version although one of their dependencies returns.
    pub dependants: ApplicationNames,
    /// The Applications that the undone rollouts have deleted. A rollback does not create them again.
    pub deleted: ApplicationNames,
}

/// The Applications of one step, grouped by what happens to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StepRollback {
    pub name: String,
    pub groups: Vec<RollbackGroup>,
}

/// Applications that run one revision, and that return to the same one or stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RollbackGroup {
    pub from: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Whether the Applications have yet to apply `from`, which they still get.
    pub pending: bool,
    pub applications: usize,
}

/// A number of Applications, and the first of them that the reader may see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ApplicationNames {
    pub count: usize,
    pub names: Vec<String>,
}

/// A test of whether the reader may see an Application.
type Visibility<'a> = &'a dyn Fn(&NamespacedName) -> bool;

impl ApplicationNames {
    fn of<'a>(names: impl IntoIterator<Item = &'a NamespacedName>, is_visible: Visibility<'_>) -> Self {
        let all: BTreeSet<&NamespacedName> = names.into_iter().collect();
        let visible = all.iter().filter(|name| is_visible(name)).take(NAMED_MAX);
        Self { count: all.len(), names: visible.map(ToString::to_string).collect() }
    }
}

impl<'a> RolloutView<'a> {
    /// Returns the state of the rollout's rollback. `planned` is an action with the scope that it would result in.
    #[must_use]
    pub fn rollback_status(
        &self,
        moment: Moment<'_>,
        planned: Option<(Action, &Scope)>,
        is_visible: Visibility<'_>,
    ) -> RollbackStatus {
        let steps: BTreeSet<usize> = self.scope.steps_running(self.id).collect();
        RollbackStatus {
            running_in: steps.into_iter().map(|step| self.step_name(step).to_owned()).collect(),
            queued: ApplicationNames::of(self.queued_rollbacks(moment), is_visible),
            preview: planned.map(|(action, after)| self.preview_rollback(moment, action, after, is_visible)),
        }
    }

    /// Returns the members that are rolled back and whose agents must wait for a sync window.
    pub(super) fn queued_rollbacks(&self, moment: Moment<'_>) -> Vec<&'a NamespacedName> {
        let is_queued = |(name, member): &(&NamespacedName, &Member)| {
            let is_back = matches!(member.state, MemberState::RollingBack | MemberState::RolledBack);
            let track = self.scope.track(name).filter(|track| is_back && track.is_rolled_back);
            let object = self.state.object(&ObjectKey::application(name));
            track.zip(object).is_some_and(|(track, object)| {
                !self.has_applied(name, track, member)
                    && windows::block_rollback(self.state, name, object, track, moment)
            })
        };
        self.members().filter(is_queued).map(|(name, _)| name).collect()
    }

    /// Returns the message of a rollback that the leader has found suspended for Applications with sync windows.
    pub(super) fn window_wait(&self) -> Option<Wait> {
        let is_suspended = |(name, member): &(&NamespacedName, &Member)| {
            let object = self.state.object(&ObjectKey::application(name));
            member.state == MemberState::RollingBack
                && member.since.is_none()
                && !self.state.assignment(name).is_some_and(|record| awaits_consent(record))
                && object.is_some_and(|object| !windows::of_application(self.state, object, &name.name).is_empty())
        };
        let names = some(self.members().filter(is_suspended).map(|(name, _)| name))?;
        let wait = Wait::new(format!("a sync window blocks the rollback of {names}"));
        Some(self.offer(wait, Decision::Rollback, "applies the rollback now, if the window allows manual syncs"))
    }

    /// Returns whether a member's cluster has the version that a rollback has restored.
    fn has_applied(&self, application: &NamespacedName, track: &Track, member: &Member) -> bool {
        let restored = track.running().map(|entry| entry.version.bundle.digest);
        let receipt = self.state.assignment(application).and_then(|record| record.receipt.as_ref());
        // If only the destination or the rules differ, the digest in an earlier report shows nothing.
        let has_other_manifests = member.version.as_ref().map(|version| version.bundle.digest) != restored;
        receipt.is_some_and(|it| it.applied == restored && (has_other_manifests || it.ordinal == track.ordinal))
    }

    fn preview_rollback(
        &self,
        moment: Moment<'_>,
        action: Action,
        after: &Scope,
        is_visible: Visibility<'_>,
    ) -> RollbackPreview {
        let ids = after.rollouts().rev().map(|(id, _)| id);
        let undone = ids.filter(|id| if action == Action::RollBackTo { *id > self.id } else { *id == self.id });
        let undone: Vec<_> = undone.filter_map(|id| RolloutView::new(self.state, self.scope_id, after, id)).collect();
        let (mut seen, mut returning) = (BTreeSet::new(), BTreeSet::new());
        let mut steps = BTreeMap::<(usize, &str), BTreeMap<(&str, Option<&str>, bool), usize>>::new();
        for view in &undone {
            for (name, member) in view.members().filter(|(name, _)| seen.insert(*name)) {
                let old = self.scope.track(name).and_then(|track| track.running());
                let Some((old, new)) = old.zip(after.track(name).and_then(|track| track.running())) else { continue };
                let to = (!old.version.is_same(&new.version)).then_some(new.version.bundle.revision.as_str());
                returning.extend(to.map(|_| name));
                let groups = steps.entry((member.step, view.step_name(member.step))).or_default();
                let receipt = self.state.assignment(name).and_then(|record| record.receipt.as_ref());
                let is_pending = to.is_none() && receipt.is_none_or(|it| it.applied != Some(old.version.bundle.digest));
                *groups.entry((old.version.bundle.revision.as_str(), to, is_pending)).or_default() += 1;
            }
        }
        let group = |((from, to, pending), applications): ((&str, Option<&str>, bool), usize)| RollbackGroup {
            from: from.to_owned(),
            to: to.map(str::to_owned),
            pending,
            applications,
        };
        let removals = undone.iter().flat_map(|view| after.removals(view.id));
        let deleted = removals.filter(|(name, member)| self.has_removal_begun(name, member));
        RollbackPreview {
            steps: steps
                .into_iter()
                .map(|((_, name), groups)| StepRollback {
                    name: name.to_owned(),
                    groups: groups.into_iter().map(group).collect(),
                })
                .collect(),
            queued: ApplicationNames::of(undone.iter().flat_map(|view| view.queued_rollbacks(moment)), is_visible),
            dependants: ApplicationNames::of(self.dependants_left(&returning), is_visible),
            deleted: ApplicationNames::of(deleted.map(|(name, _)| name), is_visible),
        }
    }

    /// Returns the installed Applications that depend on one of `returning` and do not return with it.
    fn dependants_left(&self, returning: &BTreeSet<&NamespacedName>) -> Vec<&'a NamespacedName> {
        let state = self.state;
        let clusters: BTreeSet<&'a str> =
            returning.iter().filter_map(|name| Some(state.assignment(name)?.cluster.as_str())).collect();
        let neighbours = clusters.into_iter().flat_map(|cluster| state.assignments_of(cluster));
        let is_left = |name: &NamespacedName| {
            let required = Dependant::of(state, name).map(|dependant| dependant.requires()).unwrap_or_default();
            !returning.contains(name) && required.iter().any(|dependency| returning.contains(dependency))
        };
        neighbours.filter(|(name, record)| record.released.is_some() && is_left(name)).map(|(name, _)| name).collect()
    }

    /// Returns a suffix that names the first step of a user's rollback, if earlier steps were not rolled back.
    pub(super) fn rollback_extent(&self) -> String {
        let accepted = self.rollout.decisions.iter().filter(|record| record.refusal.is_none());
        let first = accepted.filter_map(|record| match record.action {
            Action::RollBackStep(step) => Some(step),
            Action::Decide(_) | Action::RollBackTo | Action::Verify | Action::ApproveSwap => None,
        });
        let first = first.min().filter(|first| self.scope.steps_running(self.id).any(|step| step < *first));
        first.map(|step| format!(" from step {} on", self.step_name(step))).unwrap_or_default()
    }

    /// Returns a suffix that names `retry`, if a user has rolled back the change on this Application. The newer commit
    /// may be a fix that keeps a harmless part of the change.
    pub(super) fn retry_hint(&self, application: &NamespacedName) -> String {
        let rejection = self.scope.member(self.id, application).and_then(|member| member.extension.rejection);
        let command = self.command(Decision::Retry);
        rejection.map(|_| format!("; if that commit is the fix, run `{command}`")).unwrap_or_default()
    }
}
