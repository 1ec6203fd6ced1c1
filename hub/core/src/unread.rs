//! What is accepted and has no effect yet, or another one than it seems. It is said when it is written, and stands as a condition where
//! an object has a status.

use serde_json::Value;
use windlass_protocol::{
    json,
    resource::{AppProjectSpec, ApplicationSpec, Kind, SETTINGS_CONFIG_MAP},
    status::{Condition, conditions},
};

use crate::{
    ObjectKey, audit,
    gating::{Policy, Rolling},
};

/// Type of the conditions.
pub const CONDITION: &str = conditions::UNSUPPORTED_WARNING;
/// Beginning of the annotations that ask for notifications.
const SUBSCRIBE: &str = "notifications.argoproj.io/subscribe";
/// Texts without which an object has nothing of this kind: a look that spares parsing it.
const SIGNS: [&str; 3] = [SUBSCRIBE, "orphanedResources", "sourceHydrator"];
const NO_STEPS: &str = "spec.steps: there is no step, so that everybody gets a change at once, but for ApplicationSets with steps of their \
                        own";

/// What of an object has no effect, or another one than it seems; one sentence each.
#[must_use]
pub fn sentences(key: &ObjectKey, object: &Value) -> Vec<String> {
    let mut said = of_kind(key, object);
    if matches!(key.kind, Kind::AppProject | Kind::Application | Kind::ApplicationSet) {
        said.extend(crate::gating::slips::sentences(object));
    }
    said
}

fn of_kind(key: &ObjectKey, object: &Value) -> Vec<String> {
    let spec = || object.get("spec").cloned().unwrap_or_default();
    match key.kind {
        Kind::AppProject => serde_json::from_value(spec()).map(|spec| project(&spec)).unwrap_or_default(),
        Kind::Application => {
            let annotations = json::at(object, &["metadata", "annotations"]).and_then(Value::as_object);
            let subscribes = annotations.is_some_and(|map| map.keys().any(|name| name.starts_with(SUBSCRIBE)));
            let notifications =
                subscribes.then(|| format!("annotations {SUBSCRIBE}...: notifications are not sent yet"));
            let spec = serde_json::from_value(spec()).map(|spec| application(&spec)).unwrap_or_default();
            notifications.into_iter().chain(spec).collect()
        }
        Kind::ApplicationSet => {
            let problem = Rolling::read(json::at(object, &["spec", "strategy"]).unwrap_or(&Value::Null)).err();
            problem.map(|problem| format!("{problem}: changes of this set are held")).into_iter().collect()
        }
        Kind::RolloutPolicy => {
            let spec = object.get("spec").unwrap_or(&Value::Null);
            let problems = Policy::problems(spec).into_iter();
            let problems = problems.map(|problem| format!("{problem}: changes that follow this policy are held"));
            let advice = Policy::advice(spec).into_iter().map(|advice| advice.at.to_string());
            let steps = json::at(object, &["spec", "steps"]).and_then(Value::as_array);
            let no_steps = steps.filter(|steps| steps.is_empty()).map(|_| NO_STEPS.to_owned());
            problems.chain(no_steps).chain(advice).collect()
        }
        Kind::ConfigMap => match key.name.name.as_str() {
            "argocd-notifications-cm" => vec!["argocd-notifications-cm: notifications are not sent yet".to_owned()],
            SETTINGS_CONFIG_MAP => audit::retention_in(object).err().into_iter().chain(settings(object)).collect(),
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// Keys of `argocd-cm` that seem to keep somebody out.
fn settings(object: &Value) -> impl Iterator<Item = String> {
    let keys = object.get("data").and_then(Value::as_object).into_iter().flat_map(|data| data.keys());
    keys.filter_map(|key| match key.split('.').collect::<Vec<_>>().as_slice() {
        ["globalProjects"] => Some(format!("{key}: no project inherits anything: write the rules into each project")),
        ["accounts", _] | ["accounts", _, .., "enabled"] | ["admin", "enabled"] => None,
        ["accounts" | "admin", ..] => {
            Some(format!("{key}: is not read: there are accounts.NAME, accounts.NAME.enabled and admin.enabled"))
        }
        _ => None,
    })
}

/// The same as conditions; cheap for the many objects that have none.
#[must_use]
pub fn conditions(key: &ObjectKey, body: &str, object: impl FnOnce() -> Value) -> Vec<Condition> {
    let has_sign = || SIGNS.iter().any(|sign| body.contains(sign)) || crate::gating::slips::may_have(body);
    if !matches!(key.kind, Kind::AppProject | Kind::Application) || !has_sign() {
        return Vec::new();
    }
    sentences(key, &object()).into_iter().map(|sentence| Condition::new(CONDITION, sentence)).collect()
}

/// Names every field: who adds one says here whether it is read.
fn project(spec: &AppProjectSpec) -> Vec<String> {
    let AppProjectSpec {
        description: _,
        source_repos: _,
        destinations: _,
        cluster_resource_whitelist: _,
        cluster_resource_blacklist: _,
        namespace_resource_whitelist: _,
        namespace_resource_blacklist: _,
        roles: _,
        sync_windows: _,
        source_namespaces: _,
        orphaned_resources,
        permit_only_project_scoped_clusters: _,
        destination_service_accounts: _,
        signature_keys: _,
    } = spec;
    orphaned_resources
        .iter()
        .map(|_| "spec.orphanedResources: orphaned resources are not reported yet".to_owned())
        .collect()
}

/// Names every field, too.
fn application(spec: &ApplicationSpec) -> Option<String> {
    let ApplicationSpec {
        project: _,
        source: _,
        sources: _,
        destination: _,
        sync_policy: _,
        ignore_differences: _,
        info: _,
        revision_history_limit: _,
        source_hydrator,
    } = spec;
    source_hydrator.is_some().then(|| "spec.sourceHydrator: manifests are not hydrated yet".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(kind: Kind, name: &str, object: &Value, expected: &[&str]) {
        let key = ObjectKey::new(kind, "argocd", name);
        let said = sentences(&key, object);
        assert!(said.len() == expected.len(), "{said:?}");
        assert!(said.iter().zip(expected).all(|(said, start)| said.starts_with(start)), "{said:?}");
        if matches!(kind, Kind::AppProject | Kind::Application) {
            assert_eq!(conditions(&key, &object.to_string(), || object.clone()).len(), expected.len(), "{object}");
        }
    }

    #[test]
    fn what_only_seems_to_gate_is_named() {
        let with = |field: &str, key: &str| json!({"metadata": {field: {key: "careful"}}});
        for key in ["windlass.io/rolloutPolicy", "windlass.io/rollout-polcy", "rollout-policy"] {
            for kind in [Kind::Application, Kind::ApplicationSet, Kind::AppProject] {
                check(kind, "a", &with("annotations", key), &["metadata.annotations."]);
            }
            let set = json!({"spec": {"template": with("annotations", key)}});
            check(Kind::ApplicationSet, "s", &set, &["spec.template.metadata.annotations."]);
        }
        check(Kind::Application, "a", &with("labels", "windlass.io/rollout-policy"), &["metadata.labels."]);
        check(Kind::Application, "a", &with("annotations", "windlass.io/rollout-policy"), &[]);
        check(Kind::Application, "a", &with("annotations", "example.com/rollout-policy"), &[]);
        for kind in [Value::Null, json!("rollingSync")] {
            let set = json!({"spec": {"strategy": {"type": kind, "rollingSync": {"steps": [{}]}}}});
            check(Kind::ApplicationSet, "s", &set, &["spec.strategy.type"]);
        }
    }

    #[test]
    fn what_has_no_effect_is_named() {
        let spec =
            json!({"spec": {"roles": [{"name": "dev"}], "orphanedResources": {"warn": true}, "sourceRepos": ["*"]}});
        check(Kind::AppProject, "p", &spec, &["spec.orphanedResources"]);
        check(Kind::AppProject, "p", &json!({"spec": {"sourceRepos": ["*"], "syncWindows": []}}), &[]);
        let subscribed =
            json!({"metadata": {"annotations": {"notifications.argoproj.io/subscribe.on-sync-failed.slack": "ops"}}});
        check(Kind::Application, "a", &subscribed, &["annotations notifications.argoproj.io/subscribe"]);
        let set =
            |step: Value| json!({"spec": {"strategy": {"type": "RollingSync", "rollingSync": {"steps": [step]}}}});
        check(Kind::ApplicationSet, "s", &set(json!({"maxUpdate": "10%"})), &[]);
        check(
            Kind::ApplicationSet,
            "s",
            &set(json!({"maxUpdate": "many"})),
            &["spec.strategy.rollingSync.steps[0].max"],
        );
        check(
            Kind::ConfigMap,
            "argocd-cm",
            &json!({"data": {"windlass.audit-records": "90d"}}),
            &["windlass.audit-records"],
        );
        check(Kind::ConfigMap, "argocd-cm", &json!({}), &[]);
        check(Kind::RolloutPolicy, "p", &json!({"spec": {"steps": [{"take": 1}]}}), &[]);
        check(Kind::RolloutPolicy, "p", &json!({"spec": {"soak": "1h"}}), &[]);
        check(Kind::RolloutPolicy, "p", &json!({"spec": {"steps": [{"takes": 1}]}}), &["spec.steps[0].takes: "]);
        let three = json!({"spec": {"soak": "long", "steps": [{"takes": 1}, {"take": "many"}]}});
        let fields = ["spec.soak: ", "spec.steps[0].takes: ", "spec.steps[1].take: "];
        check(Kind::RolloutPolicy, "p", &three, &fields);
        check(Kind::RolloutPolicy, "p", &json!({"spec": {"steps": [{}, {}]}}), &["spec.steps[1]: is always empty"]);
        check(Kind::RolloutPolicy, "p", &json!({"spec": {"steps": []}}), &["spec.steps: there is no step"]);
    }
}
