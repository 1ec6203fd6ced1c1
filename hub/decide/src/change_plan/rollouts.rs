//! Adds the steps, canaries and quarantines of gated rollouts to a plan. The rollout rules themselves compute them.

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectKey, State, gating::PolicyIndex, rollouts::ScopeId, state::Owner};
use windlass_model::{ids::NamespacedName, job_checks::JOB_TEMPLATE_ANNOTATION, windows::Calendar};
use windlass_rollout::{Comparison, IdleReason, KeptFields, MemberState, PeerState, Rollout, RolloutId, Scope, Step};

use super::{ApplicationAction, Finding, PlanBuilder, PlanRollout, PlanStep, ProblemType};
use crate::{
    planner::{Renders, removal_gate::RemovalGate},
    rollouts::{Controller, Preview, scope_title, some, step_coverage::unordered_set_warning},
    status::wording,
};

/// The maximum number of canaries that are named for one step.
const CANARIES_MAX: usize = 100;

/// A change whose rollouts are to be shown.
#[derive(Clone, Copy)]
pub struct PlannedChange<'a> {
    pub live: &'a State,
    pub draft: &'a State,
    /// The results for the Applications in `changed`.
    pub renders: &'a Renders,
    /// The Applications that get another version. Only these are counted and named in steps.
    pub changed: &'a BTreeSet<NamespacedName>,
    /// The results of [`Self::open_comparisons`].
    pub repetitions: &'a BTreeMap<Comparison, KeptFields>,
    pub calendar: &'a dyn Calendar,
    /// Returns whether the caller may read an Application.
    pub may_read: &'a dyn Fn(&NamespacedName) -> bool,
}

impl std::fmt::Debug for PlannedChange<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlannedChange").field("changed", self.changed).finish_non_exhaustive()
    }
}

/// The scopes that a change affects, each with one of the affected Applications.
type AffectedScopes<'a> = BTreeMap<ScopeId, &'a NamespacedName>;

impl PlannedChange<'_> {
    /// Returns the comparisons that decide whether the change is quarantined. Without a result, it is assumed not to be.
    #[must_use]
    pub fn open_comparisons(&self) -> BTreeSet<Comparison> {
        let mut scopes = affected_scopes(self.draft, self.changed);
        let has_quarantine = |scope: &Scope| scope.rollouts().any(|(_, rollout)| rollout.quarantine.is_some());
        scopes.retain(|id, _| self.draft.ledger().scope(id).is_some_and(has_quarantine));
        self.preview(&scopes).comparisons
    }

    fn preview(&self, scopes: &AffectedScopes<'_>) -> Preview {
        let mut controller = Controller::new(self.draft);
        self.repetitions.iter().for_each(|(comparison, result)| controller.remember(*comparison, result.clone()));
        controller.preview(self.draft, self.renders, self.calendar, scopes.keys().collect())
    }
}

fn affected_scopes<'a>(state: &State, names: &'a BTreeSet<NamespacedName>) -> AffectedScopes<'a> {
    let policies = PolicyIndex::of(state);
    names.iter().filter_map(|name| Some((ScopeId::from(&policies.of_application(state, name)?.0), name))).collect()
}

/// Returns the rollouts that a preview has started in a scope.
fn new_rollouts<'a>(state: &State, id: &ScopeId, scope: &'a Scope) -> Vec<(RolloutId, &'a Rollout)> {
    let newest = state.ledger().scope(id).map(|scope| scope.header().newest).unwrap_or_default();
    scope.rollouts().filter(|(number, _)| *number > newest).map(|(number, rollout)| (number, &**rollout)).collect()
}

impl PlanBuilder {
    /// Warns once for each Job check that changed Applications of its step would skip.
    fn warn_of_skipped_jobs(&mut self, change: &PlannedChange<'_>, owner: &ObjectKey, scope: &Scope, id: RolloutId) {
        let steps = scope.rollout(id).into_iter().flat_map(|rollout| rollout.steps.iter().enumerate());
        for (index, step) in steps {
            for (check, job) in step.rules.checks.iter().filter_map(|it| Some((&it.question.name, it.question.job()?)))
            {
                let members = scope.members(id).filter(|(name, it)| it.step == index && change.changed.contains(*name));
                let has_job = |name: &NamespacedName| self.job_templates.get(name).is_none_or(|it| it.contains(job));
                let Some(names) = some(members.map(|(name, _)| name).filter(|name| !has_job(name))) else { continue };
                let message = format!(
                    "step {} skips the check {check} on {names}, for lack of a Job annotated {JOB_TEMPLATE_ANNOTATION}: {job}",
                    step.name
                );
                let is_everywhere = scope.members(id).all(|(name, member)| member.step != index || !has_job(name));
                let stops = is_everywhere
                    && step.rules.checks.iter().any(|it| it.question.name == *check && !it.passes_without_data);
                self.warn(owner, if stops { format!("{message}, so the rollout stops there") } else { message });
            }
        }
    }

    /// Runs the rollout rules on the draft.
    pub fn add_rollouts(&mut self, change: &PlannedChange<'_>) {
        let (draft, mut assigned) = (change.draft, BTreeMap::new());
        let scopes = affected_scopes(draft, change.changed);
        let (preview, policies) = (change.preview(&scopes), PolicyIndex::of(draft));
        for (id, member) in &scopes {
            let owner = Owner::from(id).key;
            let unordered = draft.object(&owner).and_then(|set| unordered_set_warning(draft, &owner, set));
            unordered.into_iter().for_each(|message| self.warn(&owner, message));
            let Some(scope) = preview.scopes.get(id) else { continue };
            if preview.comparisons.is_empty() {
                self.add_quarantines(change, id, scope);
            } else if scope.rollouts().any(|(_, rollout)| rollout.quarantine.is_some()) {
                self.warn(&owner, "the plan cannot determine whether a quarantine blocks the change".to_owned());
            }
            if self.warn_if_hidden(draft, &policies, id, member) {
                continue;
            }
            for (number, rollout) in new_rollouts(draft, id, scope) {
                let steps = describe_steps(change, &preview, (id, number), &mut assigned);
                self.add_rollout(id, rollout, steps);
                self.warn_of_skipped_jobs(change, &owner, scope, number);
            }
        }
        self.warn_of_restraints(change);
        self.add_deletions(change, &mut assigned);
        for application in &mut self.plan.applications {
            application.step = assigned.remove(&application.name);
            // A step syncs its Applications, or has the gate `manual sync`.
            application.manual_sync &= application.step.is_none();
        }
        for rollout in &mut self.plan.rollouts {
            rollout.steps.retain(|step| step.applications + step.deletions > 0);
            rollout.unaffected_steps.retain(|name| rollout.steps.iter().all(|step| step.name != *name));
        }
        self.plan.rollouts.retain(|rollout| !rollout.steps.is_empty());
    }

    fn warn(&mut self, object: &ObjectKey, message: String) {
        self.add_findings(object, vec![Finding::new(ProblemType::Warning, message)]);
    }

    /// Warns about the changed Applications that are frozen or held. A new one is frozen only in the draft.
    fn warn_of_restraints(&mut self, change: &PlannedChange<'_>) {
        let names = self.plan.applications.iter().filter_map(|it| it.name.split_once('/'));
        let mut names: BTreeSet<_> = names.map(|(namespace, name)| NamespacedName::new(namespace, name)).collect();
        names.extend(change.changed.iter().cloned());
        for name in names {
            if let Some(why) = change.draft.restraint_message(&name).or_else(|| change.live.restraint_message(&name)) {
                self.warn(&ObjectKey::application(&name), format!("the change waits: {why}"));
            }
        }
    }

    /// Adds a warning if no rollout can start in a scope now. Returns whether that is the case.
    fn warn_if_hidden(&mut self, state: &State, policies: &PolicyIndex, id: &ScopeId, member: &NamespacedName) -> bool {
        let obstacle = match policies.policy_for(state, member) {
            Err(wait) => wording::translate(&wait.why).into_owned(),
            Ok(_) if state.ledger().scope(id).and_then(Scope::pause).is_some() => {
                "a user has paused its rollouts".to_owned()
            }
            Ok(_) => return false,
        };
        let message = format!("the rollout of {} cannot be shown: {obstacle}", Owner::from(id).key);
        self.warn(&ObjectKey::application(member), message);
        true
    }

    /// Warns about Applications whose new version is quarantined, and about others whose quarantine ends.
    fn add_quarantines(&mut self, change: &PlannedChange<'_>, id: &ScopeId, scope: &Scope) {
        let title = |number: RolloutId| scope.rollout(number).and_then(|it| Some(it.name.as_ref()?.to_string()));
        for (name, track) in scope.tracks().filter(|(_, track)| track.pending().is_some()) {
            let earlier = change.draft.ledger().scope(id).and_then(|scope| scope.track(name)?.block);
            let message = match (change.changed.contains(name), earlier, track.block) {
                (true, _, Some(block)) => format!(
                    "the change is not deployed, because it keeps a change that failed, or was rolled back or aborted, in \
                     rollout {}",
                    title(block.rollout).unwrap_or_default()
                ),
                (false, Some(block), None) if (change.may_read)(name) => format!(
                    "the change ends the quarantine of rollout {}, so this Application gets the base branch's manifests",
                    title(block.rollout).unwrap_or_default()
                ),
                _ => continue,
            };
            self.warn(&ObjectKey::application(name), message);
        }
    }

    fn add_rollout(&mut self, id: &ScopeId, rollout: &Rollout, steps: Vec<PlanStep>) {
        let owner = Owner::from(id).key;
        let idle = |reason: IdleReason| {
            let idle = rollout.extension.idle_steps.iter().filter(|step| step.reason == reason);
            idle.map(|step| step.name.clone()).collect::<Vec<_>>()
        };
        for step in idle(IdleReason::Empty) {
            self.warn(
                &owner,
                format!("step {step} selects none of its Applications, so it tests nothing and may stop the rollout"),
            );
        }
        let unaffected_steps = idle(IdleReason::Unaffected);
        self.plan.rollouts.push(PlanRollout { owner: owner.to_string(), steps, unaffected_steps });
    }

    /// Adds the deletions that wait for a step. The draft has already carried them out, so the live state is evaluated.
    fn add_deletions(&mut self, change: &PlannedChange<'_>, assigned: &mut BTreeMap<String, String>) {
        let (live, gate) = (change.live, RemovalGate::new(change.live));
        let deleted = self.plan.applications.iter().filter(|it| it.action == ApplicationAction::Delete);
        let deleted =
            deleted.filter_map(|it| it.name.split_once('/').map(|(left, name)| NamespacedName::new(left, name)));
        let deleted: BTreeSet<NamespacedName> = deleted.filter(|name| gate.is_gated(name)).collect();
        let (scopes, policies, mut controller) =
            (affected_scopes(live, &deleted), PolicyIndex::of(live), Controller::new(live));
        controller.assume_removed(deleted.iter().cloned());
        let preview = controller.preview(live, &Renders::default(), change.calendar, scopes.keys().collect());
        for (id, member) in &scopes {
            let Some(scope) = preview.scopes.get(id) else { continue };
            if self.warn_if_hidden(live, &policies, id, member) {
                continue;
            }
            let owner = Owner::from(id).key.to_string();
            // The base branch may already delete an Application, which then waits in an earlier rollout.
            let newest = live.ledger().scope(id).map(|scope| scope.header().newest).unwrap_or_default();
            for (number, rollout) in scope.rollouts().rev().filter(|(number, it)| *number > newest || it.is_open()) {
                if self.plan.rollouts.iter().all(|known| known.owner != owner) {
                    // A deletion waits only for the approval and the window of its step.
                    let steps = rollout.steps.iter().map(|step| empty_step(step, false)).collect();
                    self.plan.rollouts.push(PlanRollout { owner: owner.clone(), steps, unaffected_steps: Vec::new() });
                }
                let Some(shown) = self.plan.rollouts.iter_mut().rfind(|known| known.owner == owner) else { continue };
                for (name, member) in scope.removals(number).filter(|(name, _)| deleted.contains(*name)) {
                    let is_listed = assigned.contains_key(&name.to_string());
                    let Some(step) = rollout.steps.get(member.step).filter(|_| !is_listed) else { continue };
                    if shown.steps.iter().all(|known| known.name != step.name) {
                        shown.steps.push(empty_step(step, false));
                    }
                    if let Some(known) = shown.steps.iter_mut().find(|it| it.name == step.name) {
                        known.deletions += 1;
                        let mut missing = empty_step(step, false).gates;
                        missing.retain(|gate| !known.gates.contains(gate));
                        known.gates.extend(missing);
                    }
                    assigned.insert(name.to_string(), step.name.clone());
                }
            }
        }
    }
}

/// Returns all steps of a rollout, and records the step of each changed Application in `assigned`.
fn describe_steps(
    change: &PlannedChange<'_>,
    preview: &Preview,
    (id, number): (&ScopeId, RolloutId),
    assigned: &mut BTreeMap<String, String>,
) -> Vec<PlanStep> {
    let Some((scope, rollout)) = preview.scopes.get(id).and_then(|it| Some((it, it.rollout(number)?))) else {
        return Vec::new();
    };
    let mut shown: Vec<PlanStep> = rollout.steps.iter().map(|step| empty_step(step, true)).collect();
    let mut testable = BTreeSet::new();
    for (name, member) in scope.members(number).filter(|(_, member)| member.state != MemberState::Quarantined) {
        testable.extend((!preview.unavailable.contains(name)).then_some(member.step));
        let Some(step) = shown.get_mut(member.step).filter(|_| change.changed.contains(name)) else { continue };
        step.applications += 1;
        if member.is_canary() && step.canaries.len() < CANARIES_MAX {
            step.canaries.push(name.to_string());
        }
        assigned.insert(name.to_string(), step.name.clone());
    }
    for (index, step) in shown.iter_mut().enumerate().filter(|(_, step)| step.applications > 0) {
        if let Some(awaited) = preview.awaited.get(&(id.clone(), number, index)) {
            let blocked = if awaited.state > PeerState::Progressing { ", which is blocked" } else { "" };
            step.waits.push(format!("step {} of {}{blocked}", awaited.step, scope_title(&awaited.scope)));
        }
        if !testable.contains(&index) {
            step.waits.push("its Applications, which are all paused or unreachable".to_owned());
        }
    }
    shown
}

fn empty_step(Step { name, rules, .. }: &Step, deploys: bool) -> PlanStep {
    let mut gates = Vec::new();
    gates.extend((rules.approval || (!deploys && rules.needs_approval_to_delete())).then(|| "approval".to_owned()));
    gates.extend((deploys && rules.is_manual()).then(|| "manual sync".to_owned()));
    gates.extend(rules.window.is_some().then(|| "window".to_owned()));
    if deploys {
        gates.extend((rules.soak > Millis(0)).then(|| format!("soak {} s", rules.soak.0.div_ceil(1_000))));
        gates.extend(rules.checks.iter().map(|check| format!("check {}", check.question.name)));
    }
    PlanStep { name: name.clone(), gates, ..PlanStep::default() }
}
