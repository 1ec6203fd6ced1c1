//! Compares the rules with the `trigger` and `life` cases that were recorded from Argo CD.
//!
//! The replies of services are not simulated, because retries are the hub's responsibility.

use std::{fs, sync::Arc};

use serde_json::Value;
use windlass_formats::yaml;
use windlass_notify::{
    ApplicationInput, Evaluation, NOTIFIED_ANNOTATION, NoRepository, Notification, ProblemKind, Scope, Secrets,
    Settings, StringMap, services::ServiceKind,
};

use crate::{
    harness::{CENTRAL, NOW, Timeline, application, input, texts},
    skip,
};

fn cases(kind: &str) -> Vec<(String, Value)> {
    let Some(folder) = skip::shared("reference/notification-cases") else { return Vec::new() };
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let cases = files.filter(|path| path.extension().is_some_and(|extension| extension == "yaml")).map(|path| {
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        (name, yaml::value(&fs::read_to_string(path).unwrap()).unwrap())
    });
    let cases: Vec<_> = cases.filter(|(_, case)| case["kind"] == kind).collect();
    assert!(!cases.is_empty());
    cases
}

fn string_map(value: &Value) -> StringMap {
    serde_json::from_value::<Option<StringMap>>(value.clone()).unwrap().unwrap_or_default()
}

fn secrets(value: &Value) -> Secrets {
    string_map(value).into_iter().map(|(key, value)| (key, value.into_bytes())).collect()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[test]
fn conditions_have_the_results_of_argo_cd() {
    for (name, case) in cases("trigger") {
        let settings = Settings::parse(CENTRAL, &string_map(&case["settings"]), &secrets(&case["secret"]));
        let input = ApplicationInput { project: case.get("project"), ..input(&case["application"]) };
        let results = settings.run_trigger(case["trigger"].as_str().unwrap(), &input).unwrap();
        if case["argo"].get("error").is_some() {
            assert!(
                settings.problems().iter().any(|problem| matches!(problem.kind, ProblemKind::Invalid { .. })),
                "{name}"
            );
            assert!(results.iter().all(|condition| condition.result == Ok(true)), "{name}");
            continue;
        }
        assert_eq!(results.len(), items(&case["argo"]["verdicts"]).count(), "{name}");
        for (condition, verdict) in results.iter().zip(items(&case["argo"]["verdicts"])) {
            assert_eq!(verdict["is"], condition.result == Ok(true), "{name}: {condition:?}");
        }
        let errors = results.iter().filter(|condition| condition.result.is_err()).count();
        assert_eq!(errors, items(&case["argo"]["evaluationErrors"]).count(), "{name}");
    }
}

fn timeline(case: &Value, data: &StringMap) -> Timeline {
    let scope = Scope::Central { self_service: case.get("namespaces").is_some() };
    let mut timeline = Timeline::new(Settings::parse(scope, data, &secrets(&case["secret"])));
    timeline.project = case.get("project").cloned();
    timeline.tenant = case["namespaces"].as_object().into_iter().flatten().next().map(|(namespace, tenant)| {
        let scope = Scope::Tenant { namespace: namespace.clone() };
        Settings::parse(scope, &string_map(&tenant["settings"]), &secrets(&tenant["secret"]))
    });
    timeline
}

/// Returns the body of a webhook's request, or the channel and text of a Slack message.
fn describe(timeline: &Timeline, notification: &Notification) -> String {
    let settings = if notification.tenant.is_some() { timeline.tenant.as_ref().unwrap() } else { &timeline.central };
    let prepared = settings.prepare(notification, NOW, Arc::new(NoRepository)).unwrap();
    let message = prepared.message;
    assert_eq!(message.warnings, [""; 0]);
    match prepared.service.kind() {
        // Argo CD does not escape the text for a missing value.
        ServiceKind::Slack => {
            format!("{} {}", prepared.recipient, message.text.replace("&lt;no value&gt;", "<no value>"))
        }
        _ => message.part.get("body").and_then(Value::as_str).map_or(message.text, str::to_owned),
    }
}

fn describe_request(request: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    request
        .get("form")
        .map_or_else(|| text(&request["text"]), |form| format!("{} {}", text(&form["channel"]), text(&form["text"])))
}

/// Changes Argo CD's requests in one step to those that the case specifies as better.
fn apply_better(name: &str, step: usize, expected: &mut Vec<String>, sent: &[String], evaluation: &Evaluation) {
    match (name, step) {
        ("life-catalogue-degraded-twice", 3) => expected.push("health-degraded".to_owned()),
        ("life-catalogue-deployed-times", 0) => expected.push("deployed".to_owned()),
        // In the second case, the hub's queue repeats the notification of the first step.
        ("life-condition-edited" | "life-failure-is-repeated", 1) => expected.clear(),
        ("life-guide-production", _) => {
            let for_webhook = expected.iter().map(|text| text.split_once(' ').unwrap().1.to_owned());
            expected.extend(for_webhook.collect::<Vec<_>>());
        }
        ("life-guide-real-error", _) => {
            assert!(sent[0].contains("\"till\" is invalid"), "{sent:?}");
            expected.push(sent[0].clone());
        }
        ("life-unknown-names", _) => assert_eq!(evaluation.problems.len(), 3, "{:?}", texts(&evaluation.problems)),
        _ => {}
    }
}

#[test]
fn applications_send_the_messages_of_argo_cd() {
    for (name, case) in cases("life") {
        let mut data = string_map(&case["settings"]);
        let mut keys = windlass_notify::Keys::new();
        for (index, (step, argo)) in items(&case["steps"]).zip(items(&case["argo"]["steps"])).enumerate() {
            data.extend(string_map(&step["settings"]));
            let mut timeline = Timeline { keys, ..timeline(&case, &data) };
            let evaluation = timeline.evaluate(step["application"].clone());
            let mut sent: Vec<String> = evaluation.notifications.iter().map(|one| describe(&timeline, one)).collect();
            let mut expected: Vec<String> = items(&argo["requests"]).map(describe_request).collect();
            apply_better(&name, index, &mut expected, &sent, &evaluation);
            sent.sort();
            expected.sort();
            assert_eq!(sent, expected, "{name}, step {index}");
            if ["better", "catalogue", "replies"].iter().all(|field| case.get(field).is_none()) {
                let state: Vec<&str> = items(&argo["state"]).filter_map(Value::as_str).collect();
                assert_eq!(Vec::from_iter(evaluation.keys.keys()), state, "{name}, step {index}");
            }
            keys = evaluation.keys;
        }
    }
}

#[test]
fn nothing_that_argo_cd_has_recorded_is_sent_after_an_import() {
    for (name, case) in cases("life") {
        let mut data = string_map(&case["settings"]);
        for (index, (step, argo)) in items(&case["steps"]).zip(items(&case["argo"]["steps"])).enumerate() {
            data.extend(string_map(&step["settings"]));
            let state: Vec<&str> = items(&argo["state"]).filter_map(Value::as_str).collect();
            let keys: windlass_notify::Keys = state.iter().map(|key| ((*key).to_owned(), 1)).collect();
            let mut timeline = timeline(&case, &data);
            timeline.annotations.insert(NOTIFIED_ANNOTATION.to_owned(), serde_json::to_string(&keys).unwrap());
            for notification in timeline.evaluate(step["application"].clone()).notifications {
                let trigger = format!("{}:[", notification.trigger);
                assert!(!state.iter().any(|key| key.contains(&trigger)), "{name}, step {index}: {}", notification.key);
            }
        }
    }
}

#[test]
fn the_showcase_works_as_written() {
    let Some(folder) = skip::shared("showcase/config") else { return };
    let read = |name: &str| yaml::value(&fs::read_to_string(folder.join(name)).unwrap()).unwrap();
    let data = string_map(&read("argocd-notifications-cm.yaml")["data"]);
    let settings = Settings::parse(CENTRAL, &data, &secrets(&read("argocd-notifications-secret.yaml")["stringData"]));
    assert_eq!(Settings::check(&data), settings.problems());
    let [problem] = settings.problems() else { panic!("{:?}", texts(settings.problems())) };
    assert!(matches!(problem.kind, ProblemKind::TypeAsService { .. }), "{problem}");
    let mut timeline = Timeline::new(settings);
    for (phase, health, trigger) in [
        ("Succeeded", "Healthy", "on-deployed"),
        ("Succeeded", "Degraded", "on-health-degraded"),
        ("Failed", "Degraded", "on-sync-failed"),
    ] {
        let mut application = application(phase, "c1", health);
        application["metadata"]["labels"]["environment"] = "production".into();
        let evaluation = timeline.evaluate(application);
        assert_eq!((evaluation.notifications.len(), evaluation.problems.len()), (2, 0));
        for notification in &evaluation.notifications {
            assert_eq!(notification.trigger, trigger);
            assert!(describe(&timeline, notification).contains("shop"));
        }
    }
}
