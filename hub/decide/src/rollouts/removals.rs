//! Describes to users the deletions that ApplicationSets and parents are waiting for.

use windlass_hub_core::{
    gating::PolicyIndex,
    state::{ObjectKey, ObjectRecord, State, Wait},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{Decision, Kind, WITHHELD_ANNOTATION},
    status::blocker::{Blocker, Ending, Reason},
};
use windlass_rollout::{Member, MemberState, Removal, Scope, ScopeId};

use super::{RolloutView, messages::some};
use crate::status::explain::{MemberProgress, MemberReport};

/// The states in which a deletion counts as a member of its step.
pub(super) const COUNTED: [MemberProgress; 4] =
    [MemberProgress::Waiting, MemberProgress::Progressing, MemberProgress::Deleted, MemberProgress::NotUpdated];

/// Returns the blocker of an Application that waits for its deletion.
pub(super) fn blocker(
    state: &State,
    (id, scope): (&ScopeId, &Scope),
    application: &NamespacedName,
    removal: &Removal,
) -> Blocker {
    const PENDING: Reason = Reason::DeletionPending;
    let view = |rollout| RolloutView::new(state, id, scope, rollout);
    let paused = scope.pause().and_then(|(rollout, pause)| Some((view(rollout)?, pause)));
    let waiting = scope.rollouts_removing(application).next_back().and_then(view);
    // Until a rollout has the deletion, the hub may still find that the Application has moved to another owner.
    let shortcut = if scope.controls_removal(application) {
        format!(". To delete it and its resources without a rollout, run `windlass app delete {application}`")
    } else {
        String::new()
    };
    let why = if let Some((view, pause)) = paused {
        let resume = view.command(Decision::Resume);
        view.blocker(PENDING, format!("is blocked, because {} has paused the rollouts: run `{resume}`", pause.by))
            .ended_by(resume)
    } else if let Some(release) = &removal.release {
        let wait = released_wait(state, application);
        let message = format!("was released by rollout {}, and {}", release.rollout, wait.why);
        Blocker { command: wait.ways.into_iter().next().map(|way| way.command), ..Blocker::new(PENDING, message) }
    } else if let Some(view) = removal.stopped_by.and_then(view) {
        let retry = view.command(Decision::Retry);
        let message = format!("is blocked, because rollout {} was aborted or rolled back: run `{retry}`", view.name);
        view.blocker(PENDING, message).ended_by(retry)
    } else if let Some(view) = waiting {
        let step = scope.removal(view.id, application).map_or(0, |member| member.step);
        view.step_blocker(
            [PENDING; 2],
            step,
            &format!("waits for step {} of rollout {}", view.step_name(step), view.name),
        )
    } else {
        let policies = PolicyIndex::of(state);
        let message = match policies.policy_for(state, application) {
            Err(why) => format!("is blocked: {why}"),
            Ok(_) if policies.of_application(state, application).is_none() => {
                "is blocked, because the AppProject that named the RolloutPolicy no longer exists".to_owned()
            }
            Ok(_) => "waits for its rollout to begin".to_owned(),
        };
        Blocker::new(PENDING, message)
    };
    let cause = if removal.revision.is_empty() { "An edit".to_owned() } else { format!("Commit {}", removal.revision) };
    let message = format!(
        "{cause} removed this Application. Its deletion {}. To keep the Application, revert that change{shortcut}",
        why.message
    );
    Blocker { message, ends: if why.command.is_some() { Ending::Manually } else { why.ends }, ..why }
}

/// Returns why a released deletion has not begun. The text continues "the deletion".
fn released_wait(state: &State, application: &NamespacedName) -> Wait {
    let record = state.object(&ObjectKey::application(application));
    let withholds = |set: &ObjectRecord| {
        record.is_some_and(|it| it.owners.contains(&set.uid)) && set.has_annotation(WITHHELD_ANNOTATION)
    };
    match state.objects(Kind::ApplicationSet, Some(&application.namespace)).find(|(_, set)| withholds(set)) {
        Some((set, _)) => {
            Wait::new(format!("needs an approval, because the deletion safeguard of {set} has stopped it"))
                .or(format!("windlass appset approve {}", set.name), "")
        }
        None => Wait::new(NOT_BEGUN),
    }
}

/// The causes that can delay a released deletion without a user.
const NOT_BEGUN: &str = "begins when the deletion budget allows it, its data cannot have moved to another Application (see \
     the conditions of its ApplicationSet or parent) and, if a parent prunes a whole ApplicationSet or parent, all \
     Applications in it are released";

impl<'a> RolloutView<'a> {
    /// Returns the Applications that the rollout deletes.
    pub fn removals(&self) -> impl Iterator<Item = (&'a NamespacedName, &'a Member)> + use<'a> {
        self.scope.removals(self.id).map(|(name, member)| (name, &**member))
    }

    /// Returns the Applications that the rollout updates, followed by those that it deletes.
    pub fn members_and_removals(&self) -> impl Iterator<Item = (&'a NamespacedName, &'a Member)> + use<'a> {
        self.members().chain(self.removals())
    }

    /// Names the deletions that the rollout has yet to release, or that have not begun.
    pub(super) fn removal_note(&self) -> Wait {
        let names = |progress: MemberProgress| {
            some(self.removals().filter(|(name, it)| self.removal_progress(name, it) == progress).map(|(name, _)| name))
        };
        let waiting = names(MemberProgress::Waiting).map(|names| format!("the rollout deletes {names}"));
        let released = names(MemberProgress::Progressing).map(|names| format!("the deletion of {names} has not begun"));
        let stopped = names(MemberProgress::NotUpdated).map(|names| format!("the rollout has not deleted {names}"));
        let note = waiting.into_iter().chain(released).chain(stopped).collect::<Vec<_>>().join("; ");
        let due = self.removals().find(|(name, it)| self.removal_progress(name, it) == MemberProgress::Progressing);
        Wait { ways: due.map(|(name, _)| released_wait(self.state, name).ways).unwrap_or_default(), ..Wait::new(note) }
    }

    /// Returns the number of deletions that a step, or all steps, have in these states.
    pub(super) fn count_removals(&self, step: Option<usize>, states: &[MemberProgress]) -> usize {
        let own = self.removals().filter(|(_, member)| step.is_none_or(|step| member.step == step));
        own.filter(|(name, member)| states.contains(&self.removal_progress(name, member))).count()
    }

    fn removal_progress(&self, application: &NamespacedName, member: &Member) -> MemberProgress {
        let is_living = || self.state.object(&ObjectKey::application(application)).is_some_and(|it| !it.deleting);
        match member.state {
            MemberState::Waiting => MemberProgress::Waiting,
            MemberState::Updating if is_living() => MemberProgress::Progressing,
            MemberState::Updating | MemberState::Gone => MemberProgress::Deleted,
            MemberState::Quarantined => MemberProgress::NotUpdated,
            _ => MemberProgress::Superseded,
        }
    }

    /// Returns the deletions for `rollout explain`.
    pub(super) fn removal_reports(&self) -> impl Iterator<Item = MemberReport> + '_ {
        self.removals().map(|(name, member)| {
            let (state, step) = (self.removal_progress(name, member), self.step_name(member.step));
            let why = match state {
                MemberProgress::Waiting => format!("will be deleted when step {step} starts"),
                MemberProgress::Progressing => {
                    format!("the deletion is released, and {}", released_wait(self.state, name).why)
                }
                MemberProgress::NotUpdated => "not deleted, because a rollout was aborted or rolled back".to_owned(),
                _ => String::new(),
            };
            let uid = member.version.as_ref().map_or("", |version| version.placement.cluster.as_str());
            MemberReport {
                application: name.to_string(),
                cluster: self.state.cluster(uid).map_or(uid, |cluster| &cluster.name).to_owned(),
                step: step.to_owned(),
                state,
                stuck: false,
                wait: Wait::new(why),
            }
        })
    }
}
