//! Tests of the Jobs that a rollout step runs as checks.

use serde_json::{Value, json};
use windlass_engine::{Propagation, sync::SiteRollbackProgress};
use windlass_formats::time::Millis;
use windlass_model::{
    job_checks::{JOB_TEMPLATE_ANNOTATION, JobOutcome, run_id},
    manifest::ResourceKey,
    permitted::KindPattern,
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::{
    checks::{AssignedChecks, CheckDefinition, CheckLimits, CheckResult},
    message::{Cascade, Receipt},
    rules::{ApplicationRules, FreezeRules, SiteRules},
};

use crate::driver::*;

const MINUTE: Millis = Millis(60_000);
const OVER_A_DAY: Millis = Millis::from_secs(90_000);

pub(crate) fn manifests(web: &str, test: &str) -> [Value; 2] {
    let metadata = json!({"name": "smoke", "annotations": {JOB_TEMPLATE_ANNOTATION: "smoke"}});
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": test}]});
    let job =
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {"template": {"spec": pod}}});
    [deployment("web", web), job]
}

pub(crate) fn rules(driver: &Driver, run: &str) -> ApplicationRules {
    ApplicationRules {
        asked: Some(AssignedChecks { questions: run.to_owned(), ordinal: driver.assignment.ordinal }),
        job_checks: vec![CheckDefinition::of_job("test", "smoke")],
        ..ApplicationRules::default()
    }
}

/// Runs the reconciler with these rules, and returns the outcome that it then reports.
fn outcome_with(driver: &mut Driver, rules: ApplicationRules) -> Option<JobOutcome> {
    driver.reconciler.handle_rules(rules);
    driver.run(MINUTE);
    match driver.reconciler.take_job_results(driver.now).pop()? {
        Receipt::Checked { answer: CheckResult::Job(job), .. } => Some(job.outcome),
        other => panic!("{other:?}"),
    }
}

fn outcome(driver: &mut Driver, run: &str) -> Option<JobOutcome> {
    let rules = rules(driver, run);
    outcome_with(driver, rules)
}

fn released(web: &str, test: &str) -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&manifests(web, test));
    driver.run(MINUTE);
    driver
}

fn jobs(driver: &Driver) -> Vec<ResourceKey> {
    driver.cluster.iter().filter(|(key, _)| key.kind == "Job").map(|(key, _)| key.clone()).collect()
}

fn created(driver: &Driver) -> usize {
    driver.log.iter().filter(|line| line.starts_with("apply batch/Job")).count()
}

#[test]
fn a_job_runs_once_for_each_run_and_is_cleaned_up() {
    let mut driver = released("ok:1", "ok:1");
    assert_eq!(created(&driver), 0, "a sync does not apply the template");
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::Succeeded));
    assert_eq!(outcome_with(&mut driver, ApplicationRules::default()), None);
    driver.restart();
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::Succeeded));
    driver.disk = None;
    driver.restart();
    assert_eq!((outcome(&mut driver, "first"), created(&driver)), (Some(JobOutcome::Succeeded), 1));
    assert_eq!(outcome(&mut driver, "second"), Some(JobOutcome::Succeeded));
    assert_eq!((created(&driver), jobs(&driver).len()), (2, 1));
    assert_eq!(outcome(&mut driver, "other_checks-second"), Some(JobOutcome::Succeeded));
    assert_eq!(outcome_with(&mut driver, ApplicationRules::default()), None);
    assert_eq!(jobs(&driver).len(), 1, "its log outlasts the rollout");
    driver.run(OVER_A_DAY);
    assert_eq!(outcome(&mut driver, "second"), Some(JobOutcome::Succeeded));
    assert_eq!((created(&driver), jobs(&driver).len()), (2, 0));
}

#[test]
fn a_job_outlasts_its_time_to_live_until_the_hub_has_decided() {
    let mut manifests = manifests("ok:1", "bad:1");
    manifests[1]["spec"]["ttlSecondsAfterFinished"] = json!(0);
    let mut driver = Driver::new(Some(ALL));
    driver.release(&manifests);
    driver.run(MINUTE);
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::Failed));
    driver.run(OVER_A_DAY);
    // The hub requests no checks while an Application is unhealthy.
    driver.reconciler.handle_rules(ApplicationRules { keeps_data: true, ..ApplicationRules::default() });
    driver.run(OVER_A_DAY);
    driver.disk = None;
    driver.restart();
    assert_eq!((outcome(&mut driver, "first"), created(&driver)), (Some(JobOutcome::Failed), 1));
    assert_eq!(outcome_with(&mut driver, ApplicationRules::default()), None);
    driver.run(Millis(61 * MINUTE.0));
    assert!(jobs(&driver).is_empty());
}

#[test]
fn a_deleted_job_is_not_repeated_after_the_loss_of_the_checkpoint() {
    let mut driver = released("ok:1", "bad:1");
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::Failed));
    let job = jobs(&driver).remove(0);
    driver.cluster.delete(&job, None, Propagation::Background).unwrap();
    driver.disk = None;
    driver.restart();
    assert_eq!((outcome(&mut driver, "first"), created(&driver)), (Some(JobOutcome::NoResult), 1));
    assert_eq!((outcome(&mut driver, "second"), created(&driver)), (Some(JobOutcome::Failed), 2));
}

#[test]
fn a_job_that_arrives_with_the_first_release_runs() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&manifests("ok:1", "ok:1"));
    driver.restart();
    assert_eq!((outcome(&mut driver, "first"), created(&driver)), (Some(JobOutcome::Succeeded), 1));
}

#[test]
fn a_job_that_the_hub_has_recorded_is_not_repeated_without_a_checkpoint() {
    let mut driver = released("ok:1", "ok:1");
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::Succeeded));
    let job = jobs(&driver).remove(0);
    driver.cluster.delete(&job, None, Propagation::Background).unwrap();
    let finished_jobs = [(run_id(&job.name).to_owned(), JobOutcome::Succeeded)].into();
    let rules = ApplicationRules { finished_jobs, ..rules(&driver, "first") };
    driver.disk = None;
    driver.restart();
    assert_eq!((outcome_with(&mut driver, rules), created(&driver)), (Some(JobOutcome::Succeeded), 1));
}

#[test]
fn a_job_that_the_hub_has_seen_running_is_not_repeated_from_an_older_checkpoint() {
    let mut active = released("ok:1", "ok:1");
    assert_eq!(outcome(&mut active, "first"), Some(JobOutcome::Succeeded));
    let finished_jobs = [(run_id(&jobs(&active)[0].name).to_owned(), JobOutcome::Running)].into();
    let mut standby = released("ok:1", "ok:1");
    let rules = ApplicationRules { finished_jobs, ..rules(&standby, "first") };
    assert_eq!((outcome_with(&mut standby, rules), created(&standby)), (Some(JobOutcome::NoResult), 0));
}

#[test]
fn a_crash_at_any_action_creates_one_job() {
    for action in 1..=8 {
        for is_performed in [false, true] {
            let mut driver = released("ok:1", "ok:1");
            driver.crash_at = Some((driver.actions + action, is_performed));
            outcome(&mut driver, "first");
            driver.crash_at = None;
            assert_eq!((outcome(&mut driver, "first"), created(&driver)), (Some(JobOutcome::Succeeded), 1), "{action}");
        }
    }
}

#[test]
fn a_failed_job_leaves_the_application_healthy_and_is_deleted_with_it() {
    let mut driver = released("ok:1", "bad:1");
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::Failed));
    driver.assert_state(SyncStatus::Synced, HealthStatus::Healthy);
    driver.release(&[deployment("web", "ok:0")]);
    driver.run(MINUTE);
    assert_eq!(jobs(&driver).len(), 1, "its log outlasts a rollback");
    driver.reconciler.end(Cascade::Background);
    driver.run(MINUTE);
    assert!(jobs(&driver).is_empty());
}

#[test]
fn a_job_that_cannot_start_or_disappears_never_passes() {
    let mut driver = released("ok:1", "missing:1");
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::Pending));
    let job = jobs(&driver).remove(0);
    driver.cluster.delete(&job, None, Propagation::Background).unwrap();
    assert_eq!((outcome(&mut driver, "first"), created(&driver)), (Some(JobOutcome::NoResult), 1));
    assert_eq!(outcome(&mut driver, "second"), Some(JobOutcome::Pending));
    driver.release(&manifests("ok:2", "ok:1"));
    driver.run(MINUTE);
    assert!(jobs(&driver).is_empty(), "the unfinished Job of a replaced release is deleted");
}

#[test]
fn no_job_starts_without_health_permission_or_a_template() {
    let mut unhealthy = released("bad:1", "ok:1");
    assert_eq!((outcome(&mut unhealthy, "first"), created(&unhealthy)), (Some(JobOutcome::Pending), 0));

    let mut driver = released("ok:1", "ok:1");
    let frozen = ApplicationRules { freeze: Some(FreezeRules::default()), ..rules(&driver, "first") };
    assert_eq!(outcome_with(&mut driver, frozen), Some(JobOutcome::Pending));
    let observed = ApplicationRules { observes: true, ..rules(&driver, "first") };
    assert_eq!(outcome_with(&mut driver, observed), Some(JobOutcome::Pending));
    let kind = KindPattern { group: "batch".to_owned(), kind: "Job".to_owned() };
    driver.assignment.policy.permitted.namespace_deny.push(kind);
    driver.assign();
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::NoResult));
    driver.release(&[deployment("web", "ok:2")]);
    assert_eq!((outcome(&mut driver, "first"), created(&driver)), (Some(JobOutcome::Skipped), 0));
}

#[test]
fn a_site_rolls_back_a_release_whose_job_fails() {
    for (test, expected) in [("ok:1", None), ("bad:1", Some(SiteRollbackProgress::Applied))] {
        let site = Some(SiteRules { rolls_back: true, deadline: Millis(10 * MINUTE.0), soak: Millis(0) });
        let mut driver = Driver::new(Some(ALL));
        driver.reconciler.handle_rules(ApplicationRules { site, ..ApplicationRules::default() });
        let rollback_target = Some(driver.release(&manifests("ok:1", "ok:1")));
        driver.run(MINUTE);
        driver.release(&manifests("ok:2", test));
        let check_limits = [("test".to_owned(), CheckLimits::default())].into();
        let rules =
            ApplicationRules { site, rollback_target, check_limits, keeps_data: true, ..rules(&driver, "first") };
        outcome_with(&mut driver, rules);
        driver.run(MINUTE);
        assert_eq!((driver.reconciler.site_rollback().unwrap().progress, created(&driver)), (expected, 1));
    }
}

#[test]
fn a_pod_that_is_deleted_or_evicted_does_not_fail_the_release() {
    let killed = json!([{"name": "main", "state": {"terminated": {"exitCode": 137}}}]);
    for (metadata, conditions, expected) in [
        (json!({"name": "p"}), json!([]), JobOutcome::Failed),
        (json!({"name": "p", "deletionTimestamp": "2026-01-01T00:00:00Z"}), json!([]), JobOutcome::NoResult),
        (json!({"name": "p"}), json!([{"type": "DisruptionTarget", "status": "True"}]), JobOutcome::NoResult),
    ] {
        let mut driver = released("ok:1", "bad:1");
        let status = json!({"conditions": conditions, "containerStatuses": killed});
        driver.pods = vec![json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": status}).into()];
        assert_eq!(outcome(&mut driver, "first"), Some(expected));
    }
}

#[test]
fn a_job_keeps_its_failed_pod() {
    let mut manifests = manifests("ok:1", "ok:1");
    manifests[1]["spec"]["template"]["spec"]["restartPolicy"] = json!("OnFailure");
    let mut driver = Driver::new(Some(ALL));
    driver.release(&manifests);
    driver.run(MINUTE);
    assert_eq!(outcome(&mut driver, "first"), Some(JobOutcome::Succeeded));
    let (_, job) = driver.cluster.iter().find(|(key, _)| key.kind == "Job").unwrap();
    assert_eq!(job["spec"]["template"]["spec"]["restartPolicy"], "Never");
}

#[test]
fn a_check_ends_with_its_own_containers_while_a_sidecar_runs() {
    for (code, expected) in [(0, JobOutcome::Succeeded), (1, JobOutcome::Failed)] {
        let mut driver = released("ok:1", "missing:1");
        let mut outcome_in = |state: Value| {
            let containers = json!([{"name": "proxy", "state": {"running": {}}}, {"name": "main", "state": state}]);
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "status": {"containerStatuses": containers}});
            driver.pods = vec![pod.into()];
            outcome(&mut driver, "first")
        };
        assert_eq!(outcome_in(json!({"running": {}})), Some(JobOutcome::Running));
        assert_eq!(outcome_in(json!({"terminated": {"exitCode": code}})), Some(expected));
    }
}
