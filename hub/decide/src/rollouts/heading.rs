//! Finds the change that a rollout has yet to release to an Application, and whether a user must act before that.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use windlass_hub_core::state::State;
use windlass_model::ids::NamespacedName;
use windlass_rollout::{Member, MemberState, Rollout, RolloutId, Scope, ScopeId, Stage, Version, Wait};

/// The cause of a delay between a request and its effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The words that continue "waits for".
    pub(crate) cause: String,
    /// Whether the effect needs another command.
    pub(crate) needs_user: bool,
}

impl Delay {
    pub(crate) fn automatic(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), needs_user: false }
    }

    pub(crate) fn manual(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), needs_user: true }
    }
}

/// The next change of an Application.
#[derive(Debug)]
pub(crate) struct Heading<'a> {
    pub(crate) scope: &'a ScopeId,
    pub(crate) rollout: RolloutId,
    /// An absent version is a deletion.
    pub(crate) version: &'a Arc<Version>,
    pub(crate) delay: Delay,
}

/// The first step of a rollout that needs a user, and the cause.
type Stop = Option<(usize, String)>;

/// Reads the headings in one state.
#[derive(Debug)]
pub(crate) struct Headings<'a> {
    state: &'a State,
    stops: RefCell<BTreeMap<(&'a ScopeId, RolloutId), Stop>>,
}

impl<'a> Headings<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self { state, stops: RefCell::default() }
    }

    /// Returns the newest change that an Application gets without a command, or else the newest one that waits for a user.
    pub(crate) fn of(&self, name: &NamespacedName) -> Option<Heading<'a>> {
        let (id, scope, track) = self.state.ledger().track(name)?;
        let mut waiting = None;
        for (number, rollout) in scope.rollouts().rev() {
            let Some(member) = scope.removal(number, name).or_else(|| scope.member(number, name)) else { continue };
            let Some(version) = &member.version else { continue };
            let is_blocked = member.hold.is_some()
                || (track.block.is_some() && track.target.as_ref().is_some_and(|target| member.deploys(target)));
            let is_due = matches!(member.state, MemberState::Waiting | MemberState::Deferred)
                && (rollout.is_open() || rollout.offers(member.step))
                && (member.is_removal() || (number >= track.reached && !track.runs(version) && !is_blocked));
            if !is_due {
                continue;
            }
            let heading =
                Heading { scope: id, rollout: number, version, delay: self.delay((id, scope), number, member) };
            if !heading.delay.needs_user {
                return Some(heading);
            }
            waiting = waiting.or(Some(heading));
        }
        waiting
    }

    fn delay(&self, (id, scope): (&'a ScopeId, &Scope), number: RolloutId, member: &Member) -> Delay {
        let Some(rollout) = scope.rollout(number).filter(|_| scope.pause().is_none()) else {
            return Delay::manual("the end of the rollout's pause");
        };
        let mut stops = self.stops.borrow_mut();
        let stop = stops.entry((id, number)).or_insert_with(|| first_stop(scope, number, rollout));
        if let Some((_, cause)) = stop.as_ref().filter(|(step, _)| *step <= member.step) {
            return Delay::manual(cause.clone());
        }
        match rollout.steps.get(member.step) {
            Some(step) if step.rules.is_manual() => Delay::manual(format!("a manual sync in step {}", step.name)),
            Some(step) => Delay::automatic(format!("its turn in step {}", step.name)),
            None => Delay::automatic("its turn in the rollout"),
        }
    }
}

fn first_stop(scope: &Scope, number: RolloutId, rollout: &Rollout) -> Stop {
    if !rollout.is_open() {
        return None;
    }
    let current = rollout.step_name();
    if matches!(rollout.stage, Stage::Halted(_)) || rollout.wait.is_blocked() {
        return Some((rollout.step, format!("a decision about step {current}, which has stopped")));
    }
    if rollout.wait == Wait::Approval {
        return Some((rollout.step, format!("the approval of step {current}")));
    }
    let is_approved = rollout.stage == Stage::Running || rollout.run.is_approved || rollout.run.is_promoted;
    let first = rollout.step + usize::from(is_approved);
    // A step without members passes without its approval.
    let members = scope.member_classes(number).map(|(class, _)| class.step);
    let steps = members.chain(scope.removals(number).map(|(_, member)| member.step));
    let gated =
        steps.filter(|step| *step >= first && rollout.rules(*step).is_some_and(|rules| rules.approval)).min()?;
    Some((gated, format!("the approval of step {}", rollout.steps.get(gated)?.name)))
}
