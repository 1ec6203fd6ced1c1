//! The built-in resource actions (`restart`, `scale` and others) that Argo CD provides.
//!
//! Most actions are merge patches with a UID precondition. As in Argo CD, self-heal may revert an action such as
//! `scale`.

mod operators;

use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::manifest::{self, ResourceKey};
use windlass_protocol::ask::ActionOffer;

/// The Pod template annotation that `kubectl rollout restart` sets to trigger a restart.
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
/// The highest replica count that the `scale` action accepts.
const REPLICAS_MAX: u64 = 10_000;
/// The maximum length of a generated Job name, which leaves room for the suffix of its Pods.
const JOB_NAME_MAX: usize = 52;

/// The write that performs a resource action.
#[derive(Clone, Debug, PartialEq)]
pub enum ActionWrite {
    /// A merge patch for the resource. Its `status` may belong to a subresource.
    Patch(Value),
    /// An object to create from the resource's template.
    Create(Value),
}

/// Returns the built-in actions for a resource, and whether each is currently disabled.
#[must_use]
pub fn available_actions(key: &ResourceKey, live: &Value) -> Vec<ActionOffer> {
    let flag = |field: &str| json::at(live, &["spec", field]) == Some(&Value::Bool(true));
    let offer = |name: &str, disabled: bool| ActionOffer { name: name.to_owned(), disabled, params: Vec::new() };
    let scale = || ActionOffer { params: vec!["replicas".to_owned()], ..offer("scale", false) };
    match (key.group.as_str(), key.kind.as_str()) {
        ("apps", "Deployment") => {
            let paused = flag("paused");
            vec![offer("pause", paused), offer("restart", false), offer("resume", !paused), scale()]
        }
        ("apps", "StatefulSet") => vec![offer("restart", false), scale()],
        ("apps", "DaemonSet") => vec![offer("restart", false)],
        ("batch", "CronJob") => {
            let suspended = flag("suspend");
            vec![offer("create-job", false), offer("resume", !suspended), offer("suspend", suspended)]
        }
        ("batch", "Job") => {
            let suspended = flag("suspend");
            let over = !json::text(live, &["status", "completionTime"]).is_empty();
            vec![offer("resume", !suspended || over), offer("suspend", suspended || over)]
        }
        _ => {
            let actions = operators::actions(key, live).into_iter().map(|(name, disabled)| match name {
                "paused-replicas" => ActionOffer { name: name.to_owned(), disabled, ..scale() },
                _ => offer(name, disabled),
            });
            actions.collect()
        }
    }
}

/// Returns the write that performs `action` on the resource.
///
/// # Errors
/// Returns a message for the user if the action is unknown, or if a parameter is missing or invalid.
pub fn plan_action(
    key: &ResourceKey,
    live: &Value,
    action: &str,
    parameters: &[(String, String)],
    now: Millis,
) -> Result<ActionWrite, String> {
    let Some(offer) = available_actions(key, live).into_iter().find(|offer| offer.name == action) else {
        return Err(format!("{key} has no action {action:?}"));
    };
    let replicas = if offer.params.is_empty() { 0 } else { replicas(parameters)? };
    let mut patch = match action {
        "create-job" => return Ok(ActionWrite::Create(job_from_cron_job(key, live, now))),
        "create-workflow" => return Ok(ActionWrite::Create(operators::workflow(key, live, now))),
        _ if !matches!(key.group.as_str(), "apps" | "batch") => operators::patch(key, live, action, replicas, now),
        "restart" => json!({"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: now.rfc3339()}}}}}),
        "scale" => json!({"spec": {"replicas": replicas}}),
        "pause" => json!({"spec": {"paused": true}}),
        // Kubernetes omits `paused` when it is false.
        _ if key.kind == "Deployment" => json!({"spec": {"paused": null}}),
        _ => json!({"spec": {"suspend": action == "suspend"}}),
    };
    // The UID prevents patching a different object that has since been created with the same name.
    json::set(&mut patch, &["metadata", "uid"], json::text(live, &["metadata", "uid"]).into());
    Ok(ActionWrite::Patch(patch))
}

fn replicas(parameters: &[(String, String)]) -> Result<u64, String> {
    let given = parameters.iter().find(|(name, _)| name == "replicas").map(|(_, value)| value.trim().parse::<u64>());
    match given {
        Some(Ok(replicas)) if replicas <= REPLICAS_MAX => Ok(replicas),
        _ => Err(format!("parameter \"replicas\" must be an integer from 0 to {REPLICAS_MAX}")),
    }
}

/// Returns a Job built from the CronJob's template, like `kubectl create job --from=cronjob`.
fn job_from_cron_job(key: &ResourceKey, cron: &Value, now: Millis) -> Value {
    let template = json::at(cron, &["spec", "jobTemplate"]).cloned().unwrap_or_default();
    let stem: String = key.name.chars().take(JOB_NAME_MAX - 11).collect();
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {
            "name": format!("{stem}-{}", now.as_secs()), "namespace": key.namespace,
            "annotations": {"cronjob.kubernetes.io/instantiate": "manual"},
            "ownerReferences": [{
                "apiVersion": manifest::api_version(cron), "kind": key.kind, "name": key.name,
                "uid": json::text(cron, &["metadata", "uid"]), "controller": true, "blockOwnerDeletion": true,
            }],
        },
        "spec": json::at(&template, &["spec"]).cloned().unwrap_or_default(),
    });
    for field in ["labels", "annotations"] {
        let Some(Value::Object(own)) = json::at(&template, &["metadata", field]) else { continue };
        for (name, value) in own {
            json::set(&mut job, &["metadata", field, name], value.clone());
        }
    }
    job
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(group: &str, kind: &str) -> ResourceKey {
        ResourceKey { group: group.to_owned(), kind: kind.to_owned(), namespace: "n".to_owned(), name: "x".to_owned() }
    }

    #[test]
    fn available_actions_depend_on_kind_and_state() {
        let names = |kind: &ResourceKey, live: &Value| -> Vec<(String, bool)> {
            available_actions(kind, live).into_iter().map(|offer| (offer.name, offer.disabled)).collect()
        };
        let all = |list: [(&str, bool); 4]| list.map(|(name, disabled)| (name.to_owned(), disabled)).to_vec();
        let deployment = key("apps", "Deployment");
        let expected = all([("pause", false), ("restart", false), ("resume", true), ("scale", false)]);
        assert_eq!(names(&deployment, &json!({"spec": {}})), expected);
        let expected = all([("pause", true), ("restart", false), ("resume", false), ("scale", false)]);
        assert_eq!(names(&deployment, &json!({"spec": {"paused": true}})), expected);
        assert!(names(&key("", "ConfigMap"), &json!({})).is_empty());
    }

    #[test]
    fn action_patches_have_a_uid_precondition() {
        let live = json!({"apiVersion": "apps/v1", "metadata": {"uid": "u"}, "spec": {}});
        let deployment = key("apps", "Deployment");
        let deed = |action: &str, parameters: &[(String, String)]| {
            plan_action(&deployment, &live, action, parameters, Millis::from_secs(1_000_000_000))
        };
        let restarted = json!({"metadata": {"uid": "u"}, "spec": {"template": {"metadata": {"annotations": {
            RESTARTED_AT: "2001-09-09T01:46:40Z"}}}}});
        assert_eq!(deed("restart", &[]), Ok(ActionWrite::Patch(restarted)));
        let three = [("replicas".to_owned(), "3".to_owned())];
        assert_eq!(
            deed("scale", &three),
            Ok(ActionWrite::Patch(json!({"metadata": {"uid": "u"}, "spec": {"replicas": 3}})))
        );
        assert!(deed("scale", &[]).unwrap_err().contains("replicas"));
        assert!(deed("explode", &[]).unwrap_err().contains("explode"));
    }

    #[test]
    fn a_paused_canary_can_be_resumed_skipped_promoted_or_aborted() {
        let live = json!({
            "metadata": {"uid": "u", "generation": 2},
            "spec": {"strategy": {"canary": {"steps": [{"setWeight": 20}, {"pause": {}}]}}},
            "status": {
                "observedGeneration": "2", "currentStepIndex": 1, "currentPodHash": "new", "stableRS": "old",
                "pauseConditions": [{"reason": "CanaryPauseStep"}],
            },
        });
        let rollout = key("argoproj.io", "Rollout");
        let disabled = available_actions(&rollout, &live).into_iter().filter(|offer| offer.disabled);
        assert_eq!(disabled.map(|offer| offer.name).collect::<Vec<_>>(), ["retry"]);
        for (action, status) in [
            ("resume", json!({"pauseConditions": null})),
            ("skip-current-step", json!({"pauseConditions": null, "currentStepIndex": 2})),
            ("promote-full", json!({"promoteFull": true})),
            ("abort", json!({"abort": true})),
        ] {
            let expected = ActionWrite::Patch(json!({"metadata": {"uid": "u"}, "status": status}));
            assert_eq!(plan_action(&rollout, &live, action, &[], Millis(0)), Ok(expected));
        }
    }

    #[test]
    fn a_scaler_is_paused_at_a_replica_count() {
        let (scaler, live) = (key("keda.sh", "ScaledObject"), json!({"metadata": {"uid": "u"}}));
        let two = [("replicas".to_owned(), "2".to_owned())];
        let expected = json!({"metadata": {"uid": "u", "annotations": {"autoscaling.keda.sh/paused-replicas": "2"}}});
        assert_eq!(plan_action(&scaler, &live, "paused-replicas", &two, Millis(0)), Ok(ActionWrite::Patch(expected)));
        assert!(plan_action(&scaler, &live, "restart", &[], Millis(0)).unwrap_err().contains("has no action"));
    }

    #[test]
    fn jobs_are_built_from_the_cron_job_template() {
        let cron = json!({"apiVersion": "batch/v1", "metadata": {"uid": "u"}, "spec": {"jobTemplate": {
            "metadata": {"labels": {"a": "b"}}, "spec": {"template": {"spec": {}}}}}});
        let job = job_from_cron_job(&key("batch", "CronJob"), &cron, Millis::from_secs(7));
        assert_eq!(manifest::name(&job), "x-7");
        assert_eq!(manifest::label(&job, "a"), Some("b"));
        assert_eq!(json::text(&job, &["metadata", "annotations", "cronjob.kubernetes.io/instantiate"]), "manual");
        assert_eq!(job["metadata"]["ownerReferences"][0]["uid"], "u");
        assert_eq!(job["spec"], json!({"template": {"spec": {}}}));
    }
}
