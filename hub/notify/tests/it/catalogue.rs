//! The built-in triggers and templates for Applications.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_notify::{
    NoRepository, Notification,
    services::{IncidentAction, ServiceKind},
};

use crate::harness::{HOOK, NOTHING, NOW, Timeline, application, healthy, render, settings};

const SLACK: (&str, &str) = ("service.slack", "token: t");
const GITHUB: (&str, &str) = ("service.github", "{appID: 1, installationID: 2, privateKey: first}");

fn subscribed(trigger: &str) -> Timeline {
    Timeline::new(settings(&[SLACK]).with_default_url("https://hub.example.com/"))
        .subscribe(&format!("{trigger}.slack"), "ops")
}

/// Returns the indexes of the states for which the trigger sends.
fn sending(trigger: &str, states: &[(&str, &str, &str)]) -> Vec<usize> {
    let mut timeline = subscribed(trigger);
    let sends = |(_, (phase, revision, health)): &(usize, &(&str, &str, &str))| {
        !timeline.triggers(application(phase, revision, health)).is_empty()
    };
    states.iter().enumerate().filter(sends).map(|(index, _)| index).collect()
}

#[test]
fn a_rollback_is_a_deployment_and_a_replaced_pod_is_not() {
    let states = [
        ("Succeeded", "c1", "Progressing"),
        ("Succeeded", "c1", "Healthy"),
        ("Succeeded", "c1", "Progressing"),
        ("Running", "c1", "Healthy"),
        ("Succeeded", "c1", "Healthy"),
        ("Failed", "c2", "Degraded"),
        ("Succeeded", "c1", "Healthy"),
    ];
    assert_eq!(sending("on-deployed", &states), [1, 6]);
    assert_eq!(sending("on-created", &states), [0]);
}

#[test]
fn a_second_outage_is_announced_and_a_crash_loop_is_one_outage() {
    let states =
        ["Healthy", "Degraded", "Progressing", "Degraded", "Healthy", "Progressing", "Healthy", "Degraded", "Healthy"];
    let states = states.map(|health| ("Succeeded", "c1", health));
    assert_eq!(sending("on-health-degraded", &states), [1, 7]);
    assert_eq!(sending("on-health-recovered", &states), [4, 8]);
}

#[test]
fn a_failure_is_announced_again_only_after_a_success() {
    let states = ["Failed", "Running", "Error", "Succeeded", "Failed"].map(|phase| (phase, "c1", "Healthy"));
    assert_eq!(sending("on-sync-failed", &states), [0, 4]);
}

#[test]
fn each_source_of_several_causes_a_deployment_and_one_key_remains() {
    let mut timeline = subscribed("on-deployed");
    for revisions in [["a", "x"], ["a", "y"], ["b", "y"]] {
        let mut application = healthy();
        application["status"]["operationState"]["syncResult"] = json!({"revisions": revisions});
        let sent = timeline.evaluate(application).notifications;
        assert!(render(&timeline.central, &sent[0]).contains(&format!("Revision: {}", revisions.join(", "))));
    }
    assert_eq!(timeline.keys.len(), 1);
}

#[test]
fn a_commit_that_is_not_synced_announces_nothing() {
    let mut timeline = subscribed("on-deployed");
    let mut application = healthy();
    assert_eq!(timeline.triggers(application.clone()), ["on-deployed"]);
    application["status"]["sync"]["revision"] = "c2".into();
    assert_eq!(timeline.triggers(application), NOTHING);
}

#[test]
fn a_recovery_resolves_the_incident_of_the_outage() {
    let degraded = application("Succeeded", "c1", "Degraded");
    assert_eq!(subscribed("on-health-degraded").evaluate(degraded.clone()).notifications[0].incident, None);
    let mut timeline = subscribed("on-health-degraded").subscribe("on-health-recovered.slack", "ops");
    let [opened, resolved] = [degraded, healthy()].map(|state| timeline.evaluate(state).notifications.remove(0));
    let [opened, resolved] = [opened.incident.unwrap(), resolved.incident.unwrap()];
    assert_eq!((opened.action, resolved.action), (IncidentAction::Open, IncidentAction::Resolve));
    assert_eq!(opened.key, resolved.key);
}

#[test]
fn an_alert_has_the_labels_of_its_application_unless_its_template_sets_them() {
    let own = ("template.app-sync-failed", "alertmanager: {labels: {cluster: north, severity: page}}");
    let service = ("service.alertmanager", "targets: [am.test]");
    for (data, cluster, severity) in [(&[service][..], "oslo", "error"), (&[service, own][..], "north", "page")] {
        let mut timeline = Timeline::new(settings(data).with_default_installation("live"))
            .subscribe("on-sync-failed.alertmanager", "");
        let mut failed = application("Failed", "c1", "Healthy");
        failed["spec"]["project"] = json!("retail");
        let sent = timeline.evaluate(failed).notifications.remove(0);
        let message = timeline.central.prepare(&sent, NOW, Arc::new(NoRepository)).unwrap().message;
        let labels: Value = serde_json::from_str(&message.alert_identity(ServiceKind::Alertmanager).unwrap()).unwrap();
        let values = ["installation", "application", "project", "cluster", "severity"].map(|name| &labels[name]);
        assert_eq!(values, ["live", "shop", "retail", cluster, severity]);
    }
}

#[test]
fn removing_the_key_of_a_notification_repeats_it() {
    for trigger in ["on-deployed", "on-health-recovered", "on-created"] {
        let mut timeline = subscribed(trigger);
        let states = [application("Succeeded", "c1", "Degraded"), healthy()];
        let sent: Vec<_> = states.into_iter().flat_map(|state| timeline.evaluate(state).notifications).collect();
        timeline.keys.remove(&sent[0].key).unwrap();
        assert_eq!(timeline.triggers(healthy()), [trigger]);
    }
}

#[test]
fn a_failure_names_the_cluster_revision_and_error() {
    let mut timeline = subscribed("on-sync-failed");
    let mut failed = application("Failed", "c2", "Healthy");
    failed["status"]["operationState"]["message"] = "Job \"migrate\" failed".into();
    let sent = timeline.evaluate(failed).notifications;
    assert_eq!(
        render(&timeline.central, &sent[0]),
        "Application shop failed to sync.\nCluster: oslo\nRevision: c2\nError: Job \"migrate\" failed\n\
         https://hub.example.com/applications/team/shop"
    );
}

#[test]
fn application_templates_render_without_a_status_or_url() {
    let settings = settings(&[HOOK]);
    let new = json!({"metadata": {"namespace": "team", "name": "say \"hi\""}, "spec": {}});
    let names: Vec<&str> = settings.templates().map(|(name, _)| name).filter(|name| name.starts_with("app-")).collect();
    assert_eq!(names.len(), 9);
    for name in names {
        let destination = windlass_notify::Destination::parse("hook");
        let notification = Notification::manual(destination, vec![name.to_owned()], &new, None, NOW);
        let preview = settings.preview(&notification, NOW, Arc::new(NoRepository)).unwrap();
        assert!(!preview.to_string().contains("<no value>"), "{preview}");
        let part = settings.prepare(&notification, NOW, Arc::new(NoRepository)).unwrap().message.part;
        let body: Value = serde_json::from_str(part["body"].as_str().unwrap()).unwrap();
        assert_eq!((&part["method"], &body["text"]), (&json!("POST"), &preview["message"]));
    }
}

#[test]
fn a_broken_override_does_not_fall_back_to_the_catalogue() {
    for broken in [("trigger.on-deployed", "[{when: 'a ='}]"), ("template.app-deployed", "message: '{{'")] {
        let evaluation =
            Timeline::new(settings(&[SLACK, broken])).subscribe("on-deployed.slack", "ops").evaluate(healthy());
        assert_eq!(evaluation.notifications, []);
        assert_eq!(evaluation.problems[0].key, broken.0);
    }
}

#[test]
fn a_commit_is_red_for_exactly_as_long_as_a_problem_lasts() {
    let triggers = ["on-sync-succeeded", "on-health-degraded", "on-sync-status-unknown"];
    let mut timeline = Timeline::new(settings(&[GITHUB]));
    for trigger in triggers {
        timeline = timeline.subscribe(&format!("{trigger}.github"), "");
    }
    let [succeeded, degraded, _] = triggers;
    for (sync, health, expected) in [
        ("Synced", "Degraded", Some(degraded)),
        ("Synced", "Progressing", None),
        ("Unknown", "Degraded", None),
        ("Synced", "Degraded", None),
        ("Synced", "Healthy", Some(succeeded)),
        ("Unknown", "Healthy", None),
        ("Synced", "Healthy", None),
    ] {
        let mut state = application("Succeeded", "c1", health);
        state["status"]["sync"]["status"] = sync.into();
        assert_eq!(timeline.triggers(state), expected.as_slice(), "{sync} {health}");
    }
}

#[test]
fn a_revision_is_degraded_only_after_its_sync() {
    let states = [
        ("Succeeded", "c1", "Degraded"),
        ("Running", "c2", "Degraded"),
        ("Succeeded", "c2", "Degraded"),
        ("Running", "c3", "Degraded"),
        ("Succeeded", "c3", "Healthy"),
    ];
    assert_eq!(sending("on-health-degraded", &states), [0, 2]);
    let mut timeline = Timeline::new(settings(&[GITHUB]))
        .subscribe("on-health-degraded.github", "")
        .subscribe("on-sync-running.github", "");
    let sent =
        states.map(|(phase, revision, health)| timeline.triggers(application(phase, revision, health)).join(" "));
    assert_eq!(sent, ["on-health-degraded", "on-sync-running", "on-health-degraded", "on-sync-running", ""]);
}

#[test]
fn the_current_commit_status_is_sent_once_more_after_an_upgrade() {
    let triggers = ["on-sync-succeeded", "on-health-degraded"];
    for (health, expected) in [("Healthy", "on-sync-succeeded github"), ("Degraded", "on-health-degraded github")] {
        let mut timeline = Timeline::new(settings(&[GITHUB, SLACK]));
        for trigger in triggers {
            timeline =
                timeline.subscribe(&format!("{trigger}.github"), "").subscribe(&format!("{trigger}.slack"), "ops");
            for destination in ["github:", "slack:ops"] {
                timeline.keys.insert(format!("c1:builtin//{trigger}:{destination}"), 1);
            }
        }
        assert_eq!(timeline.deliveries(application("Succeeded", "c1", health)), [expected]);
    }
}

#[test]
fn a_label_is_shared_unless_its_prefix_is_the_installation() {
    for (data, is_shared) in [
        (&[GITHUB][..], true),
        (&[GITHUB, ("context", "{statusPrefix: cd, installation: live}")][..], true),
        (&[GITHUB, ("context", "{statusPrefix: live, installation: live}")][..], false),
    ] {
        let mut timeline = Timeline::new(settings(data)).subscribe("on-deployed.github", "");
        let sent = timeline.evaluate(healthy()).notifications.remove(0);
        let message = timeline.central.prepare(&sent, NOW, Arc::new(NoRepository)).unwrap().message;
        assert_eq!(message.shares_status, is_shared);
    }
}
