//! Tests of steps whose checks run Jobs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use windlass_hub_core::ObjectKey;
use windlass_model::{
    job_checks::JobOutcome,
    manifest::ResourceKey,
    status::{HealthStatus, conditions},
};
use windlass_protocol::{
    checks::{CheckResult, JobResult},
    message::{BundleRef, Receipt},
};
use windlass_rollout::{Action, Input, Refusal};

use super::{APPROVAL, CANARY, Site, app, site};
use crate::{
    change_plan::{ChangePlan, PlanBuilder, PlannedChange},
    planner::ApplicationRender,
    projects::windows::tests::Hours,
    rollouts::RolloutView,
    tests::apply::bundle,
};

const CHECKS: &str = r#""checks": [{"name": "test", "job": "smoke"}]"#;

fn with_job_check(on_failure: &str) -> Site {
    let gates = format!(r#""onFailure": "{on_failure}", {CHECKS}"#);
    site(&CANARY.replace(r#""soak": "60s""#, &gates))
}

/// Returns a site whose canary is healthy with `v2`, and is asked for a Job.
pub(super) fn checked(on_failure: &str) -> Site {
    let mut site = with_job_check(on_failure);
    site.commit("v2");
    site.work(60);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    site
}

fn run(site: &Site) -> String {
    site.rules("a").asked.unwrap().questions
}

fn report_for(site: &mut Site, run: &str, outcome: JobOutcome) {
    let job = ResourceKey { namespace: "shop".to_owned(), name: "smoke-1".to_owned(), ..ResourceKey::default() };
    let answer = CheckResult::Job(Box::new(JobResult::new(run, outcome, "").of_job(&job)));
    let ordinal = site.state().assignment(&app("a")).unwrap().ordinal;
    let (application, uid, check) = (app("a"), "a".to_owned(), "test".to_owned());
    site.send("a", Receipt::Checked { application, uid, ordinal, check, answer });
    site.run();
    site.work(60);
}

pub(super) fn report(site: &mut Site, outcome: JobOutcome) {
    let run = run(site);
    report_for(site, &run, outcome);
}

fn shown(site: &Site) -> Vec<JobOutcome> {
    site.explain(&site.newest()).checks.into_iter().filter_map(|check| Some(check.job?.outcome)).collect()
}

#[test]
fn one_job_decides_the_step_and_its_result_stays_visible() {
    for (outcome, runs) in [
        (JobOutcome::Succeeded, "v2 v2 v2 v2"),
        (JobOutcome::Skipped, "v2 v1 v1 v1"),
        (JobOutcome::Failed, "v1 v1 v1 v1"),
        (JobOutcome::Running, "v2 v1 v1 v1"),
        (JobOutcome::NoResult, "v2 v1 v1 v1"),
    ] {
        let mut site = checked("rollback");
        report(&mut site, outcome);
        site.restart_from_snapshot();
        assert_eq!((site.runs().as_str(), shown(&site)), (runs, vec![outcome]));
        assert_eq!(site.message().contains("check test has run on no Application"), outcome == JobOutcome::Skipped);
    }
}

#[test]
fn an_application_keeps_its_place_in_max_update_until_its_job_has_passed() {
    let mut site = site(&format!(r#"{{"steps": [{{"name": "all", "maxUpdate": 1, "deadline": "5m", {CHECKS}}}]}}"#));
    site.commit("v2");
    site.work(60);
    report(&mut site, JobOutcome::Running);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    report(&mut site, JobOutcome::Succeeded);
    assert_eq!(site.runs(), "v2 v2 v1 v1");
    site.work(400);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v1 v1", "Degraded"));
}

#[test]
fn an_application_is_verified_only_after_its_job_has_passed() {
    let mut site = checked("rollback");
    for (outcome, expected) in [(JobOutcome::Running, (0, 1)), (JobOutcome::Succeeded, (1, 0))] {
        report(&mut site, outcome);
        let steps = site.explain(&site.newest()).steps;
        assert_eq!((steps[0].proven, steps[0].on_way), expected);
    }
}

#[test]
fn the_agent_learns_of_a_job_that_has_no_result_yet() {
    let mut site = checked("pause");
    assert!(site.rules("a").finished_jobs.is_empty());
    report(&mut site, JobOutcome::Running);
    site.restart_from_snapshot();
    assert_eq!(site.rules("a").finished_jobs.get("1"), Some(&JobOutcome::Running));
    report(&mut site, JobOutcome::Failed);
    assert_eq!(site.rules("a").finished_jobs.get("1"), Some(&JobOutcome::Failed));
}

#[test]
fn verify_requests_new_jobs_and_continues_a_stopped_rollout() {
    let mut site = checked("pause");
    let first = run(&site);
    report(&mut site, JobOutcome::Failed);
    assert_eq!(site.phase(), "Degraded");
    assert_eq!(site.rules("a").finished_jobs.get("1"), Some(&JobOutcome::Failed));
    assert!(site.message().contains("windlass rollout verify NAME"), "{}", site.message());
    site.decide("verify");
    site.work(10);
    assert_ne!(run(&site), first);
    report_for(&mut site, &first, JobOutcome::Succeeded);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v1 v1 v1", "Progressing"), "that Job is outdated");
    report(&mut site, JobOutcome::Succeeded);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
}

#[test]
fn a_second_job_of_the_same_run_cannot_undo_a_failure() {
    let mut site = checked("pause");
    report(&mut site, JobOutcome::Failed);
    // The hub forgets the results of an Application that was unhealthy.
    site.report("a", HealthStatus::Progressing);
    site.report("a", HealthStatus::Healthy);
    report(&mut site, JobOutcome::Succeeded);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v1 v1 v1", "Degraded"));
    assert_eq!(shown(&site), [JobOutcome::Failed]);
}

#[test]
fn verify_repeats_the_step_that_has_just_passed() {
    for (outcome, runs) in [(JobOutcome::Succeeded, "v2 v1 v1 v1"), (JobOutcome::Failed, "v1 v1 v1 v1")] {
        let mut site = site(&APPROVAL.replace(r#""canary"}}"#, &format!(r#""canary"}}}}, {CHECKS}"#)));
        site.commit("v2");
        site.work(60);
        let first = run(&site);
        report(&mut site, JobOutcome::Succeeded);
        let phase = site.phase();
        site.decide("verify");
        site.work(10);
        assert_ne!(run(&site), first);
        report(&mut site, outcome);
        assert_eq!((site.runs().as_str(), shown(&site)), (runs, vec![outcome]));
        assert_eq!(site.phase() == phase, outcome == JobOutcome::Succeeded, "{}", site.message());
    }
}

#[test]
fn verify_after_the_end_shows_the_new_result_and_deploys_nothing() {
    let mut site = checked("rollback");
    let first = run(&site);
    report(&mut site, JobOutcome::Succeeded);
    assert!(RolloutView::find(site.state(), &site.newest()).unwrap().outlook().verifiable);
    site.decide("verify");
    assert_ne!(run(&site), first);
    assert_eq!((shown(&site), site.rules("b").asked), (vec![JobOutcome::Pending], None));
    report(&mut site, JobOutcome::Failed);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
    assert_eq!((shown(&site), site.rules("a").asked), (vec![JobOutcome::Failed], None));
    assert!(site.message().contains("check test has failed on argocd/a"), "{}", site.message());
    site.decide("verify");
    site.work(3_600);
    assert_eq!((shown(&site), site.rules("a").asked), (vec![JobOutcome::NoResult], None));
}

#[test]
fn verify_after_a_rollback_points_to_retry() {
    let mut site = checked("rollback");
    report(&mut site, JobOutcome::Failed);
    let name = site.newest();
    let view = RolloutView::find(site.state(), &name).unwrap();
    assert!(!view.outlook().verifiable);
    let message = view.refusal_message(Action::Verify, Refusal::Finished);
    assert!(message.contains("windlass rollout retry"), "{message}");
}

#[test]
fn a_check_that_may_run_nowhere_is_recorded_as_skipped() {
    let checks = CHECKS.replace(r#""job""#, r#""noData": "pass", "job""#);
    let policy = CANARY.replace(r#""soak": "60s""#, &format!(r#""minReady": "0s", {checks}"#));
    let mut site = site(&policy);
    site.commit("v2");
    site.work(60);
    report(&mut site, JobOutcome::Skipped);
    assert_eq!((site.runs().as_str(), shown(&site)), ("v2 v2 v2 v2", vec![JobOutcome::Skipped]));
    assert!(site.message().contains("check test was skipped on argocd/a"), "{}", site.message());
}

/// Returns the warnings about Jobs in the plan for a change to all Applications, which have these templates.
fn plan_warnings(site: &Site, templates: &[&str]) -> Vec<String> {
    let (state, mut renders, mut changed) = (site.state(), site.renders.clone(), BTreeSet::new());
    let mut builder = PlanBuilder::new(ChangePlan::default());
    for name in ["a", "b", "c", "d"] {
        let record = state.object(&ObjectKey::application(&app(name))).unwrap();
        let mut change = site.git[name].clone();
        change.target = Some(BundleRef { revision: "proposed".to_owned(), ..bundle("v2") });
        renders.record(&app(name), record, ApplicationRender::of(record, &change, &[], &[Input::of(&["v2"])]));
        builder.add_job_templates(&app(name), templates.iter().copied().map(str::to_owned).collect());
        changed.insert(app(name));
    }
    builder.add_rollouts(&PlannedChange {
        live: state,
        draft: state,
        renders: &renders,
        changed: &changed,
        repetitions: &BTreeMap::new(),
        calendar: &Hours,
        may_read: &|_| true,
    });
    let messages = builder.finish().problems.into_iter().map(|problem| problem.message);
    messages.filter(|message| message.contains("Job")).collect()
}

#[test]
fn a_plan_warns_of_a_missing_template() {
    let site = with_job_check("rollback");
    let skipped = "step canary skips the check test on argocd/a, for lack of a Job annotated windlass.io/check: smoke, so the rollout stops there";
    assert_eq!(plan_warnings(&site, &["other"]), [skipped]);
    assert_eq!(plan_warnings(&site, &["smoke"]), Vec::<String>::new());
}

#[test]
fn a_rollout_names_the_agent_upgrade_that_it_waits_for() {
    let mut site = with_job_check("rollback");
    site.report_facts("a", json!({"agentVersion": "0.4.0"}));
    site.commit("v2+newer");
    // The second wait passes the deadline.
    for seconds in [10, 900] {
        site.wait(seconds);
        let name = site.newest();
        let explanation = site.explain(&name);
        let canary = explanation.members.iter().find(|it| it.application == "argocd/a").unwrap();
        for why in [&explanation.rollout.why, &canary.wait.why] {
            assert!(why.contains(conditions::AGENT_UPGRADE_REQUIRED), "{why}");
        }
        assert!(!RolloutView::find(site.state(), &name).unwrap().outlook().automatic);
    }
}
