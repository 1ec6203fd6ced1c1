//! The rules that an agent gets for an Application whose rollout is not complete.

use std::collections::BTreeMap;

use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::{
    ids::{Digest, NamespacedName},
    job_checks::{JobOutcome, run_id},
    status::HealthStatus,
};
use windlass_protocol::{
    checks::CheckLimits,
    rules::{ApplicationRules, SiteRules},
};
use windlass_rollout::OnFailure;

/// Adds the rules for the agent of `cluster`.
pub(crate) fn add_agent_rules(
    state: &State,
    cluster: &str,
    application: &NamespacedName,
    rules: &mut ApplicationRules,
) {
    let runs_it = state.on_agent(application).is_some_and(|record| record.cluster == cluster)
        || state.assignment(application).is_some_and(|record| record.cluster == cluster);
    rules.rolled_back = rolled_back_target(state, application);
    if let Some((_, scope, track)) = state.ledger().track(application).filter(|_| runs_it) {
        let guard = &track.guard;
        (rules.rollback_target, rules.keeps_data, rules.min_ready) =
            (guard.rollback_target, guard.keeps_data, guard.min_ready);
        rules.user_rollback = track.user_rollback();
        rules.approved_swap.clone_from(&guard.approved_swap);
        // The agent's share of a parent counts its releases separately, and follows whatever the hub syncs.
        if state.assignment(application).is_some_and(|record| record.cluster == cluster) {
            rules.suspended = guard.suspended;
        }
        let member = guard.checks.and_then(|(rollout, _)| scope.member(rollout, application));
        if let Some(recorded) = member.map(|member| &member.extension) {
            let started = recorded.started_jobs.iter().map(|(check, job)| (check, (job, JobOutcome::Running)));
            let results = recorded.jobs.iter().filter(|(_, job)| !job.name.is_empty());
            let jobs: BTreeMap<_, _> =
                started.chain(results.map(|(check, it)| (check, (&it.name, it.outcome)))).collect();
            rules.finished_jobs = jobs.into_values().map(|(job, outcome)| (run_id(job).to_owned(), outcome)).collect();
        }
        let step = guard.checks.filter(|_| state.air_gap(cluster).is_some());
        let step = step.and_then(|(rollout, step)| scope.rollout(rollout)?.rules(step));
        let checks = step.into_iter().flat_map(|step| &step.checks);
        for check in checks {
            let (min, max, passes_without_data) = (check.min.clone(), check.max.clone(), check.passes_without_data);
            rules.check_limits.insert(check.question.name.clone(), CheckLimits { min, max, passes_without_data });
        }
    }
}

fn rolled_back_target(state: &State, application: &NamespacedName) -> Option<Digest> {
    let target = state.assignment(application)?.target.as_ref()?.digest;
    let is_blocked = state.ledger().track(application).is_some_and(|(.., it)| it.is_rolled_back && it.block.is_some());
    let is_quarantined =
        state.has_quarantines() && state.quarantine(&ObjectKey::application(application), &target).is_some();
    if is_blocked || is_quarantined { Some(target) } else { None }
}

/// Returns the rules by which an air-gapped site rolls back an Application. They are those of the step that released its
/// version, or of the newest rollout's last step if that rollout is no longer stored.
pub(crate) fn site_rules(state: &State, application: &NamespacedName) -> SiteRules {
    let of_step = || {
        let (_, scope, track) = state.ledger().track(application)?;
        let rollout = scope.rollout(track.reached).or_else(|| Some(scope.rollouts().next_back()?.1))?;
        let step = scope.member(track.reached, application).map(|member| member.step);
        let rules = rollout.rules(step.unwrap_or_else(|| rollout.steps.len().saturating_sub(1)))?;
        let rolls_back = !rollout.is_plain() && rules.on_failure == OnFailure::Rollback && !track.is_rolled_back;
        Some(SiteRules { rolls_back, deadline: rules.deadline, soak: rules.soak.max(rules.min_ready) })
    };
    of_step().unwrap_or_default()
}

/// Returns whether the agent's last report attributes none of an Application's health problems to its current bundle.
pub(crate) fn has_no_attributed_failure(state: &State, application: &NamespacedName) -> bool {
    let release = super::fleet::observation(state, application).and_then(|observation| observation.release.as_ref());
    release.is_some_and(|release| release.health == HealthStatus::Healthy)
}
