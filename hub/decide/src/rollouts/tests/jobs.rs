//! Tests of steps whose checks run Jobs.

use serde_json::json;
use windlass_model::{job_checks::JobOutcome, manifest::ResourceKey, status::conditions};
use windlass_protocol::{
    checks::{CheckResult, JobResult},
    message::Receipt,
};

use super::{CANARY, Site, app, site};
use crate::rollouts::{RolloutView, needs_job_checks};

fn with_job_check(on_failure: &str) -> Site {
    let gates = format!(r#""onFailure": "{on_failure}", "checks": [{{"name": "test", "job": "smoke"}}]"#);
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
        (JobOutcome::Skipped, "v2 v2 v2 v2"),
        (JobOutcome::Failed, "v1 v1 v1 v1"),
        (JobOutcome::Running, "v2 v1 v1 v1"),
        (JobOutcome::NoResult, "v2 v1 v1 v1"),
    ] {
        let mut site = checked("rollback");
        report(&mut site, outcome);
        site.restart_from_snapshot();
        assert_eq!((site.runs().as_str(), shown(&site)), (runs, vec![outcome]));
        assert_eq!(site.message().contains("check test was skipped on argocd/a"), outcome == JobOutcome::Skipped);
    }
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
    assert!(!RolloutView::find(site.state(), &site.newest()).unwrap().outlook().verifiable);
}

#[test]
fn only_a_template_in_a_step_with_a_job_needs_the_agent_feature() {
    assert!(!needs_job_checks(checked("rollback").state(), &app("a")));
    let mut site = with_job_check("rollback");
    site.commit("v2+job");
    site.work(60);
    assert_eq!(["a", "b"].map(|name| needs_job_checks(site.state(), &app(name))), [true, false]);
    report(&mut site, JobOutcome::Failed);
    assert!(!needs_job_checks(site.state(), &app("a")), "a rollback is never withheld");
}

#[test]
fn an_older_agent_skips_the_check_only_without_a_template() {
    for (content, is_skipped) in [("v2", true), ("v2+job", false)] {
        let mut site = with_job_check("rollback");
        site.report_facts("a", json!({"missingFeatures": ["job-checks"]}));
        site.commit(content);
        site.work(120);
        assert_eq!(site.content("b") == content, is_skipped, "{content}");
        assert_eq!(site.message().contains("check test was skipped on argocd/a"), is_skipped, "{content}");
    }
}

#[test]
fn a_withheld_release_with_a_secret_reference_is_reported_although_the_target_has_none() {
    let mut site = site(CANARY);
    site.commit("v2+reference");
    site.work(300);
    site.report_facts("b", json!({"missingFeatures": ["secret-references"]}));
    site.commit("v3");
    assert_eq!(site.content("b"), "v2+reference");
    assert!(site.condition("b", conditions::AGENT_UPGRADE_REQUIRED).contains("secret-references"));
}
