//! Tests every sync option on the Application and on a resource, where the resource takes precedence.

use serde_json::{Value, json};
use windlass_engine::{ApplyMode, Propagation, Work, action::Validation, options::OPTIONS_ANNOTATION};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::{ResourceKey, TRACKING_ANNOTATION},
    status::{OperationPhase, SyncStatus},
};
use windlass_protocol::message::Cascade;

use crate::driver::*;

const MINUTE: Millis = Millis(60_000);

/// A sync option under test: its enabling and disabling values, and a probe that detects whether it is in effect.
struct Row {
    on: &'static str,
    off: &'static str,
    shows: fn(&Options) -> bool,
}

/// The sync options of the Application and of one resource.
struct Options {
    application: Vec<String>,
    object: String,
}

impl Options {
    fn driver(&self) -> Driver {
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.policy.sync_options.clone_from(&self.application);
        driver
    }

    fn object(&self, object: Value) -> Value {
        if self.object.is_empty() { object } else { annotated(object, OPTIONS_ANNOTATION, &self.object) }
    }

    /// Returns the write request that a sync makes for one resource.
    fn write(&self) -> (ApplyMode, Validation) {
        let mut driver = self.driver();
        driver.release(&[self.object(config("a", "1"))]);
        driver.run(MINUTE);
        let Some(Work::Apply(apply)) = driver.works.first() else { panic!("{:?}", driver.log) };
        (apply.mode.clone(), apply.validation)
    }

    /// Removes the resource from Git while adding another one in a later wave.
    fn prune(&self) -> Driver {
        let mut driver = self.driver();
        let other = wave(config("other", "1"), 2);
        driver.release(&[self.object(config("a", "1")), other]);
        driver.run(MINUTE);
        driver.writes();
        driver.works.clear();
        driver.release(&[wave(config("other", "2"), 2)]);
        driver.run(MINUTE);
        driver
    }

    /// Runs a manual sync of a resource that differs only in an ignored field.
    fn ignored(&self) -> Driver {
        let mut driver = self.driver();
        driver.assignment.policy.automated = None;
        driver.assignment.policy.ignore_differences =
            vec![json!({"kind": "ConfigMap", "jsonPointers": ["/data/value"]}).into()];
        driver.release(&[self.object(config("a", "1"))]);
        driver.sync(|_| {});
        driver.run(MINUTE);
        let key = ResourceKey::of(driver.live("ConfigMap", "a").unwrap());
        driver.cluster.patch(&key, &json!({"data": {"value": "theirs"}}), "operator").unwrap();
        driver.run(MINUTE);
        driver.writes();
        driver.sync(|_| {});
        driver.run(MINUTE);
        driver
    }
}

const TABLE: &[Row] = &[
    Row { on: "Validate=false", off: "Validate=true", shows: |it| it.write().1 == Validation::Ignore },
    Row { on: "Replace=true", off: "Replace=false", shows: |it| it.write().0 == ApplyMode::Replace },
    Row { on: "ServerSideApply=false", off: "ServerSideApply=true", shows: |it| it.write().0 == ApplyMode::ClientSide },
    Row { on: "Force=true", off: "Force=false", shows: is_made_anew },
    Row { on: "Prune=false", off: "Prune=true", shows: |it| it.prune().live("ConfigMap", "a").is_some() },
    Row { on: "Prune=confirm", off: "Prune=true", shows: |it| it.prune().live("ConfigMap", "a").is_some() },
    Row {
        on: "PruneLast=true",
        off: "PruneLast=false",
        shows: |it| it.prune().log == ["apply ConfigMap default/other", "delete ConfigMap default/a"],
    },
    Row {
        on: "PrunePropagationPolicy=orphan",
        off: "PrunePropagationPolicy=foreground",
        shows: |it| {
            let works = it.prune().works;
            works.iter().any(|work| matches!(work, Work::Delete { propagation: Propagation::Orphan, .. }))
        },
    },
    Row { on: "Delete=false", off: "Delete=true", shows: survives_the_end },
    Row { on: "Delete=confirm", off: "Delete=true", shows: survives_the_end },
    Row { on: "ApplyOutOfSyncOnly=true", off: "ApplyOutOfSyncOnly=false", shows: |it| it.ignored().log.is_empty() },
    Row {
        on: "RespectIgnoreDifferences=true",
        off: "RespectIgnoreDifferences=false",
        shows: |it| it.ignored().live("ConfigMap", "a").unwrap()["data"]["value"] == "theirs",
    },
    Row { on: "FailOnSharedResource=true", off: "FailOnSharedResource=false", shows: refuses_to_share },
    Row {
        on: "SkipDryRunOnMissingResource=true",
        off: "SkipDryRunOnMissingResource=false",
        shows: waits_for_a_definition,
    },
];

fn is_made_anew(options: &Options) -> bool {
    let mut driver = options.driver();
    let job = |image: &str| {
        options.object(json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "work"},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": image}]}}}}))
    };
    driver.release(&[job("one")]);
    driver.run(MINUTE);
    driver.release(&[job("two")]);
    driver.run(MINUTE);
    driver.phase().0 == OperationPhase::Succeeded
}

fn survives_the_end(options: &Options) -> bool {
    let mut driver = options.driver();
    driver.release(&[options.object(config("a", "1"))]);
    driver.run(MINUTE);
    driver.reconciler.end(Cascade::Background);
    driver.run(MINUTE);
    driver.live("ConfigMap", "a").is_some()
}

fn refuses_to_share(options: &Options) -> bool {
    let mut driver = options.driver();
    let mut theirs = config("a", "1");
    theirs["metadata"]["namespace"] = json!("default");
    let tracking = ResourceKey::of(&theirs).tracking_id("other");
    driver
        .cluster
        .apply(&annotated(theirs, TRACKING_ANNOTATION, &tracking), "other", windlass_engine::DryRun::No)
        .unwrap();
    driver.release(&[options.object(config("a", "2")), config("b", "1")]);
    driver.run(MINUTE);
    let refused = driver.phase().1.starts_with("Shared resource found");
    assert_eq!(driver.live("ConfigMap", "b").is_none(), refused, "all or nothing: {:?}", driver.phase());
    refused
}

fn waits_for_a_definition(options: &Options) -> bool {
    let mut driver = options.driver();
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "one"}});
    driver.release(&[config("operator", "1"), wave(options.object(widget), 1)]);
    driver.run(MINUTE);
    driver.live("ConfigMap", "operator").is_some()
}

#[test]
fn resource_options_override_application_options() {
    for Row { on, off, shows } in TABLE {
        let check = |application: &str, object: &str, expected: bool| {
            let application = Some(application.to_owned()).filter(|text| !text.is_empty()).into_iter().collect();
            let options = Options { application, object: object.to_owned() };
            let place = format!("{on}: application {:?}, object {object:?}", options.application);
            assert_eq!(shows(&options), expected, "{place}");
        };
        check("", "", false);
        check(on, "", true);
        check("", on, true);
        check(on, off, false);
        check(off, on, true);
    }
}

#[test]
fn a_wave_of_a_parent_does_not_recreate_the_resources_of_earlier_waves() {
    let mut driver = Driver::new(None);
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}});
    driver.release(&[annotated(map, OPTIONS_ANNOTATION, "Replace=true,Force=true")]);
    let [created, kept, recreated] = [0, 1, 0].map(|wave| {
        let option = format!("{}={wave}", windlass_model::resource::FROM_WAVE_OPTION);
        driver.sync(|operation| operation.sync_options.push(option.clone()));
        driver.run(MINUTE);
        driver.live("ConfigMap", "a").unwrap()["metadata"]["uid"].clone()
    });
    assert_eq!(created, kept);
    assert_ne!(kept, recreated);
}

#[test]
fn namespaces_and_crds_are_never_recreated() {
    let mut driver = Driver::new(None);
    let namespace = |label: &str| {
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team", "labels": {"tier": label}}});
        annotated(namespace, OPTIONS_ANNOTATION, "Replace=true,Force=true")
    };
    driver.release(&[namespace("a")]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    let uid = driver.live("Namespace", "team").unwrap()["metadata"]["uid"].clone();
    driver.release(&[namespace("b")]);
    driver.sync(|operation| operation.force = true);
    driver.run(MINUTE);
    assert_eq!(driver.live("Namespace", "team").unwrap()["metadata"]["uid"], uid);
    assert_eq!(driver.live("Namespace", "team").unwrap()["metadata"]["labels"]["tier"], "b");
}

/// A HorizontalPodAutoscaler for a workload, created outside the Application.
fn autoscaler(kind: &str) -> Value {
    json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "theirs", "namespace": "default"},
        "spec": {"maxReplicas": 20, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": kind, "name": "web"}}})
}

#[test]
fn an_external_autoscaler_keeps_replicas_that_are_removed_from_git() {
    let options: [&[&str]; 5] =
        [&[], &["Replace=true"], &["Replace=true", "Force=true"], &["ServerSideApply=false"], &["Validate=false"]];
    for (kind, options) in
        ["Deployment", "StatefulSet", "ReplicaSet"].into_iter().flat_map(|it| options.map(|o| (it, o)))
    {
        for (has_scaled, in_git) in [(false, None), (true, None), (true, Some(8))] {
            let mut driver = Driver::new(None);
            driver.assignment.policy.sync_options = options.iter().map(|option| (*option).to_owned()).collect();
            let workload = |replicas: Option<u64>, image: &str| {
                let mut workload = deployment("web", image);
                workload["kind"] = json!(kind);
                workload["spec"]["replicas"] = json!(replicas);
                workload
            };
            driver.release(&[workload(Some(8), "web:1")]);
            driver.sync(|_| {});
            driver.run(MINUTE);
            driver.cluster.apply(&autoscaler(kind), "kubectl", windlass_engine::DryRun::No).unwrap();
            if has_scaled {
                let key = ResourceKey::of(driver.live(kind, "web").unwrap());
                driver.cluster.patch(&key, &json!({"spec": {"replicas": 12}}), "kube-controller-manager").unwrap();
            }
            for image in ["web:2", "web:3"] {
                driver.release(&[workload(in_git, image)]);
                driver.sync(|_| {});
                driver.run(MINUTE);
                let live = driver.live(kind, "web").unwrap();
                let place = format!("{kind} {options:?} has scaled: {has_scaled}, in Git: {in_git:?}");
                assert_eq!(live["spec"]["replicas"], if has_scaled { 12 } else { 8 }, "{place}");
                assert_eq!(live["spec"]["template"]["spec"]["containers"][0]["image"], image, "{place}");
                assert_eq!(driver.status().sync, SyncStatus::Synced, "{place}");
            }
        }
    }
}

#[test]
fn server_defaults_are_no_drift_with_any_write_method() {
    let options: [&[&str]; 4] = [&[], &["Replace=true"], &["Replace=true", "Force=true"], &["ServerSideApply=false"]];
    for options in options {
        let mut driver = Driver::new(Some(ALL));
        driver.assignment.policy.sync_options = options.iter().map(|option| (*option).to_owned()).collect();
        // A standard default, and a mutation that is specific to this cluster.
        driver.admission = Some(|object| {
            object["type"] = json!("Opaque");
            object["metadata"]["annotations"]["example.com/seen"] = json!("yes");
        });
        let secret = |value: &str| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"a": value}});
        for value in ["YQ==", "Yg=="] {
            driver.release(&[secret(value)]);
            driver.run(Millis(3_600_000));
            assert_eq!(driver.status().sync, SyncStatus::Synced, "{options:?}: {:?}", driver.status().resources);
            assert_eq!(driver.writes(), ["apply Secret default/s"], "{options:?}");
        }
    }
}

#[test]
fn duplicate_keys_are_reported_and_a_wrongly_merged_list_is_out_of_sync() {
    let mut driver = Driver::new(None);
    let web = |values: [&str; 2]| {
        let mut web = deployment("web", "web:1");
        let env = values.map(|value| json!({"name": "A", "value": value}));
        web["spec"]["template"]["spec"]["containers"][0]["env"] = json!(env);
        web
    };
    driver.release(&[web(["1", "2"])]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert_eq!(driver.status().sync, SyncStatus::Synced);
    let list = "/spec/template/spec/containers/0/env";
    let warning = format!(
        "apps/Deployment default/web: {list} has duplicate entries for key [name=\"A\"], which server-side apply refuses"
    );
    assert!(driver.status().conditions().iter().any(|it| it.message == warning), "{:?}", driver.status().conditions());
    // Merging by key combines the second element with the first.
    driver.admission = Some(|object| {
        object["spec"]["template"]["spec"]["containers"][0]["env"] =
            json!([{"name": "A", "value": "3"}, {"name": "A", "value": "2"}]);
    });
    driver.release(&[web(["1", "3"])]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    let status = driver.status();
    assert_eq!(status.sync, SyncStatus::OutOfSync);
    assert!(status.resources[0].message.starts_with(&format!("differs: {list}/0/value, {list}/1/value. ")));
    driver.admission = None;
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert_eq!(driver.status().sync, SyncStatus::Synced);
}

#[test]
fn a_replace_keeps_cluster_assigned_fields() {
    let mut driver = Driver::new(None);
    driver.assignment.policy.sync_options = vec!["Replace=true".to_owned()];
    let claim = |label: &str| {
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "labels": {"tier": label}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
    };
    driver.admission = Some(|object| object["spec"]["storageClassName"] = json!("fast"));
    driver.release(&[claim("a")]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    driver.admission = None;
    let key = ResourceKey::of(driver.live("PersistentVolumeClaim", "data").unwrap());
    driver.cluster.patch(&key, &json!({"spec": {"volumeName": "pv-1"}}), "kube-controller-manager").unwrap();
    driver.release(&[claim("b")]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
    let live = driver.live("PersistentVolumeClaim", "data").unwrap();
    assert_eq!((&live["spec"]["volumeName"], &live["metadata"]["labels"]["tier"]), (&json!("pv-1"), &json!("b")));
    assert_eq!(driver.status().sync, SyncStatus::Synced);
}
