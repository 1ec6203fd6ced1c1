//! Determines which commits and inputs one scope has brought through one step.

use std::collections::{BTreeMap, BTreeSet};

use super::{Peer, PeerApplication, PeerState};
use crate::{
    Input, MemberState, Outcome, PinnedRevision, Render, RolloutId, Scope, Stage, Track, Version, Wait,
    commits::{CommitRecord, UNKNOWN_REVISION, planned_commits},
};

/// The reason why a step has not passed, and the rollout that contains or blocks the change.
pub(super) type Obstacle = (PeerState, Option<RolloutId>);

/// The result of one commit for one Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CommitState {
    Passed,
    /// The step has passed a later commit instead.
    LeftOut,
    /// The Application cannot get the commit. As within one rollout, the others of the step can verify it.
    Missed(Option<RolloutId>),
    Unpassed(Obstacle),
}

/// The progress of the Applications that one scope has in one step.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The different histories of the Applications. Usually the same commits change all of them.
    pub(super) histories: BTreeSet<Vec<(u64, CommitState)>>,
    /// The inputs that an Application is to get, and that none has passed the step with.
    pub(super) untested: BTreeMap<Input, Obstacle>,
    /// The inputs of Applications without a render. Whatever replaces them is untested.
    pub(super) unrendered: BTreeMap<Input, Obstacle>,
    pub(super) revisions: BTreeSet<PinnedRevision>,
    /// Set if the ledger or the planner does not know the newest change yet.
    pub(super) delay: Option<PeerState>,
    /// Whether an Application has missed no unknown commit. Otherwise none can show that a change does not affect the step.
    has_witness: bool,
}

impl Progress {
    pub(super) fn of(peer: &Peer<'_>, applications: &[&PeerApplication<'_>]) -> Self {
        let mut progress = Self { delay: (!peer.is_consistent).then_some(PeerState::Gathering), ..Self::default() };
        let mut verifiers = Vec::new();
        for application in applications {
            for revision in application.revisions.iter() {
                if !progress.revisions.contains(revision) {
                    progress.revisions.insert(revision.clone());
                }
            }
            match peer.scope.track(application.name) {
                Some(track) if track.target.as_ref().is_some_and(|target| target.extension.is_absent) => {}
                Some(track) => {
                    let Some(version) = progress.add(peer.scope, application, track) else { continue };
                    let masked = masked_inputs(peer.scope, application, track, version);
                    progress.untested.extend(&masked);
                    verifiers.push((track, version, masked));
                }
                None => progress.delay = Some(PeerState::Rendering),
            }
        }
        if !progress.has_witness && !progress.histories.is_empty() {
            progress.delay = progress.delay.or(Some(PeerState::Untested));
        }
        for (track, version, masked) in verifiers {
            if !progress.untested.is_empty() {
                let tested = version.inputs.iter().filter(|input| !masked.contains_key(input));
                tested.for_each(|input| _ = progress.untested.remove(&input));
            }
            // An Application that once read an old value has verified the value that replaces it.
            if !progress.unrendered.is_empty() && track.target.as_ref().is_some_and(|it| it.is_same(version)) {
                let replaced = track.inputs().filter(|input| !version.inputs.contains(*input));
                replaced.for_each(|input| _ = progress.unrendered.remove(&input));
            }
        }
        progress
    }

    /// Adds an Application. Returns the newest version that has passed the step with it.
    fn add<'a>(
        &mut self,
        scope: &'a Scope,
        application: &PeerApplication<'_>,
        track: &'a Track,
    ) -> Option<&'a Version> {
        if !is_recorded(application, track) {
            self.delay = Some(PeerState::Rendering);
        }
        let (passed, obstacle) = (passed_versions(scope, application, track), obstacle(scope, application, track));
        let (mut history, mut newest, mut has_missed_unknown) = (Vec::new(), None, false);
        for record in track.extension.commits.records().iter().rev() {
            let version = passed.iter().find(|(id, version)| *id >= record.since && record.produced(version));
            let state = match (version, newest) {
                (Some(_), _) => CommitState::Passed,
                (None, Some(_)) => CommitState::LeftOut,
                (None, None) if is_missed(scope, application, track, *record) => CommitState::Missed(obstacle.1),
                (None, None) => CommitState::Unpassed(obstacle),
            };
            has_missed_unknown |= newest.is_none() && record.is_unknown();
            newest = newest.or_else(|| version.map(|(_, version)| *version));
            history.push((record.commit, state));
        }
        self.has_witness |= !has_missed_unknown || track.is_leaving();
        history.reverse();
        self.histories.insert(history);
        let settled = track.settled().map(|entry| &*entry.version);
        let newest = newest.or_else(|| settled.filter(|settled| passed.iter().any(|(_, it)| it.is_same(settled))));
        let Some(target) = &track.target else { return newest };
        if newest.is_none_or(|newest| !newest.is_same(target)) {
            self.untested.extend(target.inputs.iter().map(|input| (input, obstacle)));
        }
        let state = match application.render {
            Render::Failed => PeerState::Untested,
            Render::Pending => PeerState::Rendering,
            Render::Done(_) => return newest,
        };
        self.unrendered.extend(target.inputs.iter().map(|input| (input, (state, None))));
        newest
    }

    /// Returns the reasons why the step has not passed with each commit. A commit may appear more than once.
    pub(super) fn unpassed_commits(&self) -> impl Iterator<Item = (u64, Obstacle)> + '_ {
        let states = || self.histories.iter().flatten().copied();
        let verified = states().filter(|(_, state)| matches!(state, CommitState::Passed | CommitState::LeftOut));
        let verified: BTreeSet<u64> = verified.map(|(commit, _)| commit).collect();
        states().filter_map(move |(commit, state)| match state {
            CommitState::Passed | CommitState::LeftOut => None,
            CommitState::Missed(_) if verified.contains(&commit) => None,
            CommitState::Missed(rollout) => Some((commit, (PeerState::Untested, rollout))),
            CommitState::Unpassed(obstacle) => Some((commit, obstacle)),
        })
    }
}

/// Returns whether the ledger has recorded an Application's newest render, and the commit that caused it.
fn is_recorded(application: &PeerApplication<'_>, track: &Track) -> bool {
    match &application.render {
        Render::Pending => true,
        Render::Failed => track.has_unrendered(application.failed_revision.as_deref().unwrap_or(UNKNOWN_REVISION)),
        Render::Done(version) => {
            let known = &track.extension.unaligned_commits;
            track.target.as_ref().is_some_and(|target| target.is_same(version))
                && !track.lacks_commit()
                && (known.is_empty() || planned_commits(&application.revisions).iter().all(|it| known.contains(it)))
        }
    }
}

/// Returns the versions that have passed an Application's step and have not been undone, each with its rollout.
fn passed_versions<'a>(
    scope: &'a Scope,
    application: &PeerApplication<'_>,
    track: &'a Track,
) -> Vec<(RolloutId, &'a Version)> {
    // Health alone is not enough, because it is also recorded after a rollout was aborted during its soak.
    let completed = track.history.iter().filter(|entry| entry.is_settled || (entry.is_manual && entry.is_healthy));
    let mut passed: Vec<_> = completed.map(|entry| (entry.rollout, &*entry.version)).collect();
    // An Application that runs its target after a completed rollout has nothing to verify.
    let running = track.running().filter(|_| !track.is_unsettled());
    passed.extend(running.map(|entry| (RolloutId(u64::MAX), &*entry.version)));
    for (id, rollout) in scope.rollouts() {
        let member = scope.member(id, application.name).filter(|it| rollout.offers(it.step) && !is_left(it.state));
        passed.extend(member.and_then(|member| member.version.as_deref()).map(|version| (id, version)));
    }
    // A user's rollback of one Application leaves its history and its rollout as they are.
    for (id, _) in scope.rollouts().filter(|(_, rollout)| rollout.quarantine.is_some()) {
        if let Some(member) = scope.member(id, application.name).filter(|it| it.extension.rejection.is_some()) {
            passed.retain(|(rollout, version)| *rollout > id || !member.deploys(version));
        }
    }
    passed
}

/// Returns the inputs that failed on an Application, and that `passed` reads without testing them. Another input, such as an
/// overlay that pins an image, has restored the manifests from before the failure, and `passed` still has that input.
fn masked_inputs(
    scope: &Scope,
    application: &PeerApplication<'_>,
    track: &Track,
    passed: &Version,
) -> BTreeMap<Input, Obstacle> {
    let masked = scope.rollouts().filter_map(|(id, rollout)| {
        let culprits = rollout.quarantine.as_ref()?;
        let failed = scope.member(id, application.name).filter(|it| it.has_counted_failure())?.version.as_ref()?;
        // A version has the inputs of its newest render.
        let restored = &track.history.iter().rfind(|it| it.is_healthy && it.rollout < id)?.version.inputs;
        let is_pinned = restored.iter().any(|input| !failed.inputs.contains(input) && passed.inputs.contains(input));
        let masked = culprits.iter().filter(move |input| is_pinned && restored.contains(*input));
        Some(masked.map(move |input| (input, (PeerState::Stopped, Some(id)))))
    });
    masked.flatten().collect()
}

/// Returns whether a rollout has continued without giving a member its version.
const fn is_left(state: MemberState) -> bool {
    matches!(state, MemberState::Quarantined | MemberState::Excluded | MemberState::Superseded)
}

/// Returns whether a commit could not be attempted on an Application, so that it has not failed there either.
fn is_missed(scope: &Scope, application: &PeerApplication<'_>, track: &Track, record: CommitRecord) -> bool {
    let is_excluded = scope.member(track.last, application.name).is_some_and(|it| it.state == MemberState::Excluded);
    let block = crate::final_block(scope, application.name, track);
    // A shared change has left the Application out, because its own change failed earlier.
    let is_set_aside = track.is_rolled_back
        && track.block.is_none()
        && scope.rollouts().any(|(id, rollout)| {
            let Some(member) = scope.member(id, application.name) else { return false };
            member.state == MemberState::Quarantined
                && rollout.offers(member.step)
                && scope.rollouts().all(|(other, _)| {
                    other < record.since || scope.member(other, application.name).is_none_or(|it| it.hold.is_none())
                })
                && id >= record.since
        });
    record.is_unrendered() || is_excluded || is_set_aside || block.is_some_and(|block| block.rollout < record.since)
}

/// Returns why an Application's target has not passed its step.
fn obstacle(scope: &Scope, application: &PeerApplication<'_>, track: &Track) -> Obstacle {
    if let Some(block) = crate::final_block(scope, application.name, track) {
        return (PeerState::Stopped, Some(block.rollout));
    }
    let member = scope.member(track.last, application.name);
    let has_target = member.zip(track.target.as_ref()).is_some_and(|(member, target)| member.deploys(target));
    let rollout = scope.rollout(track.last).filter(|_| has_target);
    let has_stopped = rollout.is_some_and(|rollout| match rollout.stage {
        Stage::Waiting | Stage::Running => rollout.wait.is_blocked(),
        Stage::Halted(_) | Stage::Undoing(_) | Stage::Ended(Outcome::RolledBack(_) | Outcome::Aborted(_)) => true,
        Stage::Ended(Outcome::Succeeded | Outcome::Superseded | Outcome::Retried) => false,
    });
    let state = match rollout.map(|rollout| &rollout.wait) {
        _ if application.is_excluded => PeerState::Stopped,
        _ if !has_stopped => PeerState::Progressing,
        Some(Wait::Unverified(_)) if rollout.is_some_and(|it| it.stage == Stage::Running) => PeerState::Untested,
        _ => PeerState::Stopped,
    };
    (state, rollout.map(|_| track.last))
}
