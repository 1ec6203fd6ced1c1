//! The resource actions for the kinds of Argo Rollouts, Argo Workflows, External Secrets and KEDA. Their names and
//! effects are those of Argo CD.

use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::manifest::{self, ResourceKey};

const KEDA_PAUSED: &str = "autoscaling.keda.sh/paused";
const KEDA_REPLICAS: &str = "autoscaling.keda.sh/paused-replicas";
/// The label that assigns a Workflow to one of several controllers.
const INSTANCE_LABEL: &str = "workflows.argoproj.io/controller-instanceid";

/// Returns the name of each action for a resource, and whether it is disabled.
pub(super) fn actions(key: &ResourceKey, live: &Value) -> Vec<(&'static str, bool)> {
    let annotation = |name| json::at(live, &["metadata", "annotations", name]);
    let is_paused = annotation(KEDA_PAUSED).is_some_and(|value| value == "true");
    match (key.group.as_str(), key.kind.as_str()) {
        ("argoproj.io", "Rollout") => ArgoRollout(live).actions(),
        ("argoproj.io", "CronWorkflow") => vec![("create-workflow", false)],
        ("external-secrets.io", "ExternalSecret") => {
            let interval = json::at(live, &["spec", "refreshInterval"]);
            let is_zero =
                |it: &Value| it == 0 || it.as_str().is_some_and(|it| it.trim_end_matches(char::is_alphabetic) == "0");
            vec![(
                "refresh",
                interval.is_some_and(is_zero) && json::text(live, &["spec", "refreshPolicy"]) != "OnChange",
            )]
        }
        ("keda.sh", "ScaledObject") => {
            let is_stopped = is_paused || annotation(KEDA_REPLICAS).is_some();
            vec![("pause", is_stopped), ("paused-replicas", is_paused), ("resume", !is_stopped)]
        }
        ("keda.sh", "ScaledJob") => vec![("pause", is_paused), ("resume", !is_paused)],
        _ => Vec::new(),
    }
}

/// Returns the merge patch for one of the resource's [`actions`] that changes it.
pub(super) fn patch(key: &ResourceKey, live: &Value, action: &str, replicas: u64, now: Millis) -> Value {
    let annotations = match action {
        _ if key.kind == "Rollout" => return ArgoRollout(live).patch(action, now),
        "refresh" => json!({"force-sync": now.rfc3339()}),
        "pause" => json!({KEDA_PAUSED: "true"}),
        "paused-replicas" => json!({KEDA_REPLICAS: replicas.to_string()}),
        _ => json!({KEDA_PAUSED: null, KEDA_REPLICAS: null}),
    };
    json!({"metadata": {"annotations": annotations}})
}

/// Returns a Workflow that runs a CronWorkflow once.
pub(super) fn workflow(key: &ResourceKey, cron: &Value, now: Millis) -> Value {
    let minute: String = now.rfc3339().chars().filter(char::is_ascii_digit).take("YYYYMMDDhhmm".len()).collect();
    let owner = json!({
        "apiVersion": manifest::api_version(cron), "kind": key.kind, "name": key.name,
        "uid": json::text(cron, &["metadata", "uid"]),
    });
    let mut workflow = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow",
        "metadata": {"name": format!("{}-{minute}", key.name), "namespace": key.namespace, "ownerReferences": [owner]},
        "spec": json::at(cron, &["spec", "workflowSpec"]),
    });
    for field in ["labels", "annotations", "finalizers"] {
        if let Some(own) = json::at(cron, &["spec", "workflowMetadata", field]) {
            json::set(&mut workflow, &["metadata", field], own.clone());
        }
    }
    for (field, name, value) in [
        ("labels", "workflows.argoproj.io/cron-workflow", Some(key.name.as_str())),
        ("labels", INSTANCE_LABEL, manifest::label(cron, INSTANCE_LABEL)),
        ("annotations", "workflows.argoproj.io/scheduled-time", Some(now.rfc3339().as_str())),
    ] {
        value.into_iter().for_each(|value| json::set(&mut workflow, &["metadata", field, name], value.into()));
    }
    workflow
}

/// A live Rollout of Argo Rollouts.
#[derive(Clone, Copy)]
struct ArgoRollout<'a>(&'a Value);

impl<'a> ArgoRollout<'a> {
    fn status(self, field: &str) -> Option<&'a Value> {
        json::at(self.0, &["status", field])
    }

    fn is_set(self, path: [&str; 2]) -> bool {
        json::at(self.0, &path) == Some(&Value::Bool(true))
    }

    /// Returns the number of canary steps, if the Rollout has any.
    fn steps(self) -> Option<u64> {
        u64::try_from(json::at(self.0, &["spec", "strategy", "canary", "steps"])?.as_array()?.len()).ok()
    }

    /// Returns the index of the step after the current one, unless all steps are complete.
    fn next_step(self) -> Option<u64> {
        let current = self.status("currentStepIndex").and_then(Value::as_u64).unwrap_or_default();
        (current < self.steps()?).then(|| current + 1)
    }

    /// Returns whether the controller knows `status.promoteFull`. Older ones write a hash as the observed generation.
    fn can_promote_fully(self) -> bool {
        let observed =
            self.status("observedGeneration").and_then(|it| it.as_u64().or_else(|| it.as_str()?.parse().ok()));
        observed.is_some() && observed <= json::at(self.0, &["metadata", "generation"]).and_then(Value::as_u64)
    }

    fn actions(self) -> Vec<(&'static str, bool)> {
        let (is_aborted, is_held) = (self.is_set(["status", "abort"]), self.is_set(["spec", "paused"]));
        let is_promoted = self.status("currentPodHash") == self.status("stableRS");
        let is_paused = self.status("pauseConditions").and_then(Value::as_array).map_or(is_held, |it| !it.is_empty());
        let is_blue_green = json::at(self.0, &["spec", "strategy", "blueGreen"]).is_some();
        vec![
            ("abort", is_promoted || is_aborted),
            ("pause", is_promoted || is_aborted || is_held),
            ("promote-full", is_promoted || (is_blue_green && !self.can_promote_fully())),
            ("restart", false),
            ("resume", !is_paused),
            ("retry", is_promoted || !is_aborted),
            ("skip-current-step", self.next_step().is_none()),
        ]
    }

    fn patch(self, action: &str, now: Millis) -> Value {
        match action {
            "abort" => json!({"status": {"abort": true}}),
            "retry" => json!({"status": {"abort": null}}),
            "pause" => json!({"spec": {"paused": true}}),
            "restart" => json!({"spec": {"restartAt": now.rfc3339()}}),
            "promote-full" if self.can_promote_fully() => json!({"status": {"promoteFull": true}}),
            "promote-full" => json!({"status": {"abort": null, "currentStepIndex": self.steps()}}),
            "skip-current-step" => json!({"status": {"pauseConditions": null, "currentStepIndex": self.next_step()}}),
            _ if self.is_set(["spec", "paused"]) => {
                json!({"spec": {"paused": false}, "status": {"pauseConditions": null}})
            }
            _ => json!({"status": {"pauseConditions": null}}),
        }
    }
}
