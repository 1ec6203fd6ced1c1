//! The deliberate differences from Argo CD 3.4.3. `tests/README.md` lists the same ones.

use serde_json::Value;
use windlass_formats::json::{at, text};
use windlass_model::{
    manifest,
    status::HealthStatus::{self, Degraded, Healthy, Progressing},
};

/// Returns whether Windlass reports `ours` on purpose where Argo CD reports `theirs`.
pub(super) fn is_deliberate(object: &Value, ours: HealthStatus, theirs: Option<HealthStatus>) -> bool {
    follows_later_release(object, ours)
        || is_transient(object, ours)
        || (theirs == Some(Healthy) && is_stricter(object, ours))
        || assumes_api_defaults(object)
}

/// Fixes that Argo CD made after 3.4.3. Only these return Healthy for a valid object where 3.4.3 does not.
fn follows_later_release(object: &Value, ours: HealthStatus) -> bool {
    let status = |field: &str| text(object, &["status", field]);
    match (manifest::group_version(object).0, manifest::kind(object), ours) {
        ("", "Pod", Healthy | Degraded) => {
            manifest::annotation(object, "argocd.argoproj.io/ignore-restart-policy") == Some("true")
        }
        ("autoscaling", _, Degraded) => {
            let annotated = manifest::annotation(object, "autoscaling.alpha.kubernetes.io/conditions");
            let annotated: Value = annotated.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
            let mut all = list(object, "/status/conditions").chain(list(&annotated, ""));
            all.any(|it| ["Failed", "Invalid", "Ambiguous"].iter().any(|bad| text(it, &["reason"]).starts_with(bad)))
        }
        ("customize.core.cnrm.cloud.google.com", _, Healthy | Degraded) => at(object, &["status", "healthy"]).is_some(),
        ("operators.coreos.com", "Subscription", Healthy) => {
            text(object, &["spec", "installPlanApproval"]) == "Manual"
                && status("state") == "UpgradePending"
                && !status("installedCSV").is_empty()
        }
        (_, "PromotionStrategy", Healthy) => list(object, "/status/environments").any(|it| {
            let active = text(it, &["active", "dry", "sha"]);
            let note = text(it, &["proposed", "note", "drySha"]);
            !note.is_empty() && note != active && text(it, &["proposed", "dry", "sha"]) == active
        }),
        ("cluster.x-k8s.io", "Cluster", Progressing) => {
            matches!(status("phase"), "Pending" | "Provisioning")
                && condition(object, "Ready", "False").is_some_and(|it| it["severity"] != "Error")
        }
        (_, "AWSManagedControlPlane", Degraded) => !status("failureMessage").is_empty(),
        (_, "AWSManagedControlPlane", Progressing) => {
            is_outdated(object, &object["status"]) || condition(object, "EKSControlPlaneUpdating", "True").is_some()
        }
        _ => false,
    }
}

/// States that pass without intervention. Degraded would fail a sync, and Healthy would start the next wave too early.
fn is_transient(object: &Value, ours: HealthStatus) -> bool {
    let has_reason = |kind, reason: &str| condition(object, kind, "False").is_some_and(|it| it["reason"] == reason);
    let has_outdated = |holder| list(holder, "/conditions").any(|it| is_outdated(object, it));
    let parts = || list(object, "/status/listeners").chain(list(object, "/status/parents"));
    ours == Progressing
        && match (manifest::group_version(object).0, manifest::kind(object)) {
            (_, "CustomResourceDefinition") => {
                let is_about_names = |it: &Value| it["type"] == "NamesAccepted" || it["type"] == "Established";
                has_reason("Established", "Installing") || !list(object, "/status/conditions").any(is_about_names)
            }
            (_, "ApplicationSet") => has_reason("ResourcesUpToDate", "Planning"),
            ("gateway.networking.k8s.io", "Gateway" | "GRPCRoute") => {
                parts().chain([&object["status"]]).any(has_outdated)
            }
            ("promoter.argoproj.io", _) => {
                ["Ready", "Reconciled"].iter().any(|it| condition(object, it, "Unknown").is_some())
            }
            _ => false,
        }
}

/// Objects that Argo CD reports as Healthy although their status is missing or reports a failure.
fn is_stricter(object: &Value, ours: HealthStatus) -> bool {
    let (group, _) = manifest::group_version(object);
    match (manifest::kind(object), ours) {
        (_, Progressing) if group.ends_with(".crossplane.io") || group.ends_with(".upbound.io") => {
            let has = |field: &&str| at(object, &["spec", field]).is_some();
            object["status"].is_null() && ["forProvider", "package", "versions"].iter().any(has)
        }
        ("Job", Progressing) => condition(object, "Complete", "True").is_none(),
        ("ZookeeperCluster", Progressing) => object["status"]["readyReplicas"].is_null(),
        ("HelmRelease", Degraded) => condition(object, "Ready", "True").is_none(),
        ("IngressController", Degraded | Progressing) => condition(object, "Degraded", "True").is_some(),
        ("Keycloak", Degraded) => condition(object, "HasErrors", "True").is_some(),
        _ => false,
    }
}

/// Objects without a field that the API server always sets. Windlass assumes its default, and Argo CD reports Unknown.
fn assumes_api_defaults(object: &Value) -> bool {
    let lacks_phase = text(object, &["status", "phase"]).is_empty();
    match manifest::kind(object) {
        "Pod" => lacks_phase || !["Always", "OnFailure", "Never"].contains(&text(object, &["spec", "restartPolicy"])),
        "PersistentVolumeClaim" => lacks_phase,
        _ => false,
    }
}

/// Returns whether Argo CD's result depends on the iteration order of a map: Gloo reports one state per namespace.
pub(super) fn is_random_in_argo_cd(object: &Value) -> bool {
    let statuses = at(object, &["status", "statuses"]).and_then(Value::as_object);
    let states: Vec<&Value> = statuses.into_iter().flat_map(|it| it.values()).map(|it| &it["state"]).collect();
    states.windows(2).any(|pair| pair[0] != pair[1])
}

fn list<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
}

fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    list(object, "/status/conditions").find(|it| it["type"] == kind && it["status"] == status)
}

fn is_outdated(object: &Value, holder: &Value) -> bool {
    holder.get("observedGeneration").is_some_and(|observed| *observed != object["metadata"]["generation"])
}
