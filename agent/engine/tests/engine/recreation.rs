//! Tests when a sync deletes a resource in order to create it again.

use serde_json::{Value, json};
use windlass_engine::{applied::RECORD_ANNOTATION, options::OPTIONS_ANNOTATION};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    status::{OperationPhase, SyncStatus},
};

use crate::{driver::*, rollback::claim};

const LONG: Millis = Millis(600_000);

fn job(image: &str) -> Value {
    let mut job = hook("migrate", "", image);
    job["metadata"]["annotations"] = json!({});
    job
}

fn stored_in(class: &str) -> Value {
    let mut claim = claim("data", "1Gi");
    claim["spec"]["storageClassName"] = json!(class);
    claim
}

fn uid(driver: &Driver, manifest: &Value) -> Value {
    let key = ResourceKey::of(manifest);
    driver.live(&key.kind, &key.name).unwrap()["metadata"]["uid"].clone()
}

#[test]
fn only_an_annotation_or_a_name_recreates_data_and_protected_resources() {
    // Each row has the manifest, its own options, the Application's options, the flags, and the refusal if there is one.
    let rows = [
        (job as fn(&str) -> Value, "", "Force=true", "", ""),
        (job, "", "", "force", ""),
        (job, "", "", "", "immutable"),
        (job, "Delete=false", "Force=true", "", "protected"),
        (job, "Prune=confirm", "", "force", "protected"),
        (job, "Force=true", "Prune=false", "", ""),
        (stored_in, "", "Force=true,Replace=true", "", "--resource and --force"),
        (stored_in, "", "Force=true", "resource", "may contain data"),
        (stored_in, "", "Replace=true", "force", "may contain data"),
        (stored_in, "", "", "force resource", ""),
        (stored_in, "", "", "force resources", "may contain data"),
        (stored_in, "Force=true", "", "", ""),
    ];
    for (manifest, own, options, flags, refusal) in rows {
        let mut driver = Driver::new(None);
        driver.assignment.policy.sync_options = options.split(',').map(str::to_owned).collect();
        let uids = ["old", "new"].map(|version| {
            let manifest = annotated(manifest(version), OPTIONS_ANNOTATION, own);
            driver.release(std::slice::from_ref(&manifest));
            driver.sync(|request| {
                request.force = flags.contains("force");
                request.resources.extend(flags.contains("resource").then(|| ResourceKey::of(&manifest)));
                request.resources.extend(flags.contains("resources").then(|| ResourceKey::of(&config("a", "1"))));
            });
            driver.run(LONG);
            uid(&driver, &manifest)
        });
        let (phase, message) = driver.phase();
        let row = format!("{own:?} {options:?} {flags:?}: {message}");
        assert_eq!(
            (uids[0] != uids[1], phase == OperationPhase::Succeeded),
            (refusal.is_empty(), refusal.is_empty()),
            "{row}"
        );
        assert!(message.contains(refusal), "{row}");
    }
}

#[test]
fn a_commit_runs_an_unchanged_job_again_only_for_its_own_annotation() {
    for (own, runs_again) in [("", false), ("Force=true", true), ("Force=true,ApplyOutOfSyncOnly=true", false)] {
        let job = annotated(job("migrate:1"), OPTIONS_ANNOTATION, own);
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.policy.sync_options = vec!["Force=true".to_owned(), "Replace=true".to_owned()];
        let uids = ["1", "2"].map(|value| {
            driver.release(&[job.clone(), config("a", value)]);
            driver.run(LONG);
            uid(&driver, &job)
        });
        assert_eq!(uids[0] != uids[1], runs_again, "{own}");
    }
}

#[test]
fn a_failed_dry_run_repeats_no_job_and_withholds_no_edit() {
    // Without a record and a baseline, only a dry run can explain the image.
    let forced =
        |job| annotated(annotated(job, RECORD_ANNOTATION, "false"), OPTIONS_ANNOTATION, "Force=true,Replace=true");
    for is_rejected in [true, false] {
        let mut driver = Driver::new(Some(ALL));
        driver.admission = Some(|job| job["spec"]["template"]["spec"]["containers"][0]["image"] = json!("mirror"));
        driver.release(&[forced(job("migrate:1"))]);
        driver.run(LONG);
        driver.admission = None;
        if is_rejected {
            driver.cluster.faults.reject("Job", "migrate", "the webhook is down");
        }
        driver.disk.as_mut().unwrap().baselines.clear();
        driver.restart();
        driver.writes();
        driver.run(LONG);
        assert!(driver.tried.iter().any(|line| line.ends_with("failed")));
        assert_eq!((driver.writes(), driver.status().sync), (vec![], SyncStatus::Unknown));
        driver.cluster.faults.accept("Job", "migrate");
        let mut edited = forced(job("migrate:1"));
        edited["spec"]["template"]["spec"]["hostUsers"] = json!(false);
        driver.release(&[edited]);
        driver.run(LONG);
        assert_eq!(driver.writes(), ["apply batch/Job default/migrate"]);
    }
}

#[test]
fn a_retry_does_not_interrupt_a_running_job() {
    let mut driver = Driver::new(Some(ALL));
    driver.assignment.policy.retry.limit = 2;
    driver.cluster.faults.reject("ConfigMap", "a", "exceeded quota");
    driver.release(&[annotated(job("missing"), OPTIONS_ANNOTATION, "Force=true,Replace=true"), config("a", "1")]);
    driver.run(LONG);
    assert_eq!(
        (driver.count("apply ConfigMap default/a failed"), driver.count("apply batch/Job default/migrate")),
        (3, 1)
    );
}

#[test]
fn a_forced_replace_keeps_a_service_account_and_its_dry_run_names_what_it_deletes() {
    let manifests =
        [json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "agent"}}), config("a", "1")];
    let mut driver = crate::exact_writes::deployed(&manifests);
    for dry_run in [true, false] {
        driver.sync(|request| {
            request.force = true;
            request.dry_run = dry_run;
            request.sync_options = vec!["Replace=true".to_owned()];
        });
        driver.run(LONG);
        let results = driver.status().sync_result.to_vec();
        let recreated = results.iter().filter(|result| result.message.contains("recreated")).map(|it| &it.kind);
        assert_eq!(recreated.collect::<Vec<_>>(), ["ConfigMap"], "{results:?}");
    }
}
