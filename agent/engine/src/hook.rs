//! Resource hooks, which run in a phase of a sync and are not compared with the cluster. Argo CD's annotations take
//! precedence over Helm's.

pub(crate) mod deletion;

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    ids::Digest,
    job_checks::JOB_TEMPLATE_ANNOTATION,
    manifest::{self, HOOK_RUN_ANNOTATION},
};

use crate::{metadata::Metadata, order::Phase};

/// Argo CD's hook annotation.
pub const HOOK_ANNOTATION: &str = "argocd.argoproj.io/hook";
/// Argo CD's delete policy annotation.
pub const DELETE_POLICY_ANNOTATION: &str = "argocd.argoproj.io/hook-delete-policy";
/// The finalizer that keeps a hook until its result is saved. Without it, a Job with `ttlSecondsAfterFinished` could
/// disappear and look as if it had never run.
pub const FINALIZER: &str = "windlass.io/hook";
/// Argo CD's hook finalizer. It remains on hooks that were running when Windlass replaced Argo CD.
const ARGO_FINALIZER: &str = "argocd.argoproj.io/hook-finalizer";

/// The way a sync treats a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// An ordinary resource.
    Resource,
    /// A hook that runs in these phases.
    Hook(Vec<Phase>),
    /// A manifest that is not applied, compared or pruned: a `Skip` hook, a Helm test or rollback hook, or the Job of a
    /// rollout check.
    Skipped,
}

/// Returns whether a manifest is a resource, a hook or skipped, according to its annotations.
#[must_use]
pub fn role(manifest: &impl Metadata) -> Role {
    if job_template(manifest).is_some() {
        return Role::Skipped;
    }
    if let Some(list) = manifest.control_annotation(HOOK_ANNOTATION) {
        return phases(list, argo_phase);
    }
    match manifest.control_annotation("helm.sh/hook") {
        None => Role::Resource,
        Some(list) if list.split(',').any(|hook| hook.trim() == "crd-install") => Role::Resource,
        Some(list) => phases(list, helm_phase),
    }
}

/// Returns the name of the template, if an object is the Job template of a rollout check or was created from one.
pub(crate) fn job_template(object: &impl Metadata) -> Option<&str> {
    let is_job = object.kind() == "Job" && object.group_version().0 == "batch";
    is_job.then(|| object.control_annotation(JOB_TEMPLATE_ANNOTATION)).flatten()
}

fn phases(list: &str, phase: fn(&str) -> Option<Phase>) -> Role {
    let mut phases: Vec<_> = list.split(',').filter_map(|name| phase(name.trim())).collect();
    phases.sort_unstable();
    phases.dedup();
    if phases.is_empty() { Role::Skipped } else { Role::Hook(phases) }
}

fn argo_phase(name: &str) -> Option<Phase> {
    match name {
        "PreSync" => Some(Phase::PreSync),
        "Sync" => Some(Phase::Sync),
        "PostSync" => Some(Phase::PostSync),
        "SyncFail" => Some(Phase::SyncFail),
        "PreDelete" => Some(Phase::PreDelete),
        "PostDelete" => Some(Phase::PostDelete),
        _ => None,
    }
}

fn helm_phase(name: &str) -> Option<Phase> {
    match name {
        "pre-install" | "pre-upgrade" => Some(Phase::PreSync),
        "post-install" | "post-upgrade" => Some(Phase::PostSync),
        "pre-delete" => Some(Phase::PreDelete),
        "post-delete" => Some(Phase::PostDelete),
        _ => None,
    }
}

/// The parsed `hook-delete-policy` of a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletePolicy {
    /// Whether the hook is deleted after it succeeds (`HookSucceeded`).
    pub succeeded: bool,
    /// Whether the hook is deleted after it fails (`HookFailed`).
    pub failed: bool,
    /// Whether the previous hook is deleted before a new one is created (`BeforeHookCreation`).
    pub before_creation: bool,
    /// Whether the manifest states no policy.
    pub is_default: bool,
}

/// Returns a hook's delete policy. The default is `BeforeHookCreation`.
#[must_use]
pub fn delete_policy(manifest: &impl Metadata) -> DeletePolicy {
    let list = manifest.control_annotation(DELETE_POLICY_ANNOTATION);
    let list = list.or_else(|| manifest.control_annotation("helm.sh/hook-delete-policy")).unwrap_or_default();
    let has = |argo: &str, helm: &str| list.split(',').map(str::trim).any(|entry| entry == argo || entry == helm);
    let succeeded = has("HookSucceeded", "hook-succeeded");
    let failed = has("HookFailed", "hook-failed");
    let before = has("BeforeHookCreation", "before-hook-creation");
    let is_default = !(before || succeeded || failed);
    DeletePolicy { succeeded, failed, before_creation: before || is_default, is_default }
}

/// Returns whether a hook is only configuration that stays in the cluster, such as a ConfigMap or a Role. Such hooks
/// run no code, so a rollback can safely apply them again.
pub(crate) fn is_configuration_only(hook: &impl Metadata) -> bool {
    let is_read = matches!(
        (hook.group_version().0, hook.kind()),
        ("", "ConfigMap" | "Secret" | "ServiceAccount" | "LimitRange" | "ResourceQuota")
            | ("networking.k8s.io", "NetworkPolicy")
            | ("rbac.authorization.k8s.io", _)
    );
    is_read && !delete_policy(hook).succeeded
}

/// Returns the object to create for one run of a hook, with the run annotation and the finalizer. A hook with
/// `generateName` gets a name derived from `run`.
///
/// `run` identifies the Application, the operation, the attempt and the hook's position. The name is therefore the same
/// after a crash, and "already exists" means that this run has already created the hook.
#[must_use]
pub fn instance(manifest: &Value, run: &str) -> Value {
    let mut object = manifest.clone();
    json::set(&mut object, &["metadata", "annotations", HOOK_RUN_ANNOTATION], Value::from(run));
    let mut finalizers = manifest::finalizers(manifest);
    finalizers.push(FINALIZER);
    json::set(&mut object, &["metadata", "finalizers"], Value::from(finalizers));
    if manifest::name(manifest).is_empty() {
        let prefix = json::text(manifest, &["metadata", "generateName"]);
        let name = format!("{prefix}{}", Digest::of(run.as_bytes()).short());
        json::remove(&mut object, &["metadata", "generateName"]);
        json::set(&mut object, &["metadata", "name"], Value::from(name));
    }
    object
}

/// Returns whether a live object has the hook finalizer of Windlass or Argo CD.
#[must_use]
pub fn has_hook_finalizer(live: &impl Metadata) -> bool {
    live.finalizers().iter().any(|name| is_hook_finalizer(name))
}

/// Returns the merge patch that removes the hook finalizers. The patch fails if the object has changed since it was
/// read.
#[must_use]
pub fn finalizer_removal_patch(live: &Value) -> Value {
    let kept: Vec<&str> = manifest::finalizers(live).into_iter().filter(|name| !is_hook_finalizer(name)).collect();
    json!({"metadata": {
        "uid": json::text(live, &["metadata", "uid"]),
        "resourceVersion": json::text(live, &["metadata", "resourceVersion"]),
        "finalizers": kept,
    }})
}

fn is_hook_finalizer(finalizer: &str) -> bool {
    finalizer == FINALIZER || finalizer == ARGO_FINALIZER
}

/// Whether a hook's containers have started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookStart {
    /// A container is running or has run.
    Begun,
    /// No container has run yet, but one may start at any time.
    Waiting,
    /// The containers cannot start, for example because an image or a ConfigMap is missing.
    Stuck,
}

/// Returns whether a hook has started. `pods` are the Pods that it controls; a hook that is itself a Pod needs none.
#[must_use]
pub fn start(hook: &Value, pods: &[Arc<Value>]) -> HookStart {
    let counted = ["succeeded", "failed"]
        .iter()
        .any(|field| json::at(hook, &["status", field]).and_then(Value::as_i64).is_some_and(|count| count > 0));
    if counted {
        return HookStart::Begun;
    }
    let own = (manifest::kind(hook) == "Pod").then_some(hook);
    let starts: Vec<HookStart> = own.into_iter().chain(pods.iter().map(|pod| &**pod)).map(start_of_pod).collect();
    if starts.contains(&HookStart::Begun) {
        HookStart::Begun
    } else if starts.contains(&HookStart::Stuck) {
        HookStart::Stuck
    } else {
        HookStart::Waiting
    }
}

fn start_of_pod(pod: &Value) -> HookStart {
    let containers = |field: &str| json::at(pod, &["status", field]).and_then(Value::as_array).into_iter().flatten();
    let all: Vec<&Value> = containers("initContainerStatuses").chain(containers("containerStatuses")).collect();
    let has_run = |container: &&Value| {
        let state = |path: &[&str]| json::at(container, path).is_some_and(Value::is_object);
        let restarts = json::at(container, &["restartCount"]).and_then(Value::as_i64).unwrap_or(0);
        restarts > 0
            || state(&["state", "running"])
            || state(&["state", "terminated"])
            || state(&["lastState", "terminated"])
    };
    let phase = json::text(pod, &["status", "phase"]);
    if all.iter().any(has_run) || matches!(phase, "Succeeded" | "Failed") || (phase == "Running" && all.is_empty()) {
        return HookStart::Begun;
    }
    let cannot = |container: &&Value| CANNOT_START.contains(&json::text(container, &["state", "waiting", "reason"]));
    if all.iter().any(cannot) { HookStart::Stuck } else { HookStart::Waiting }
}

/// The waiting reasons that the kubelet reports for a container that cannot be started.
const CANNOT_START: &[&str] = &[
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "ErrImageNeverPull",
    "CreateContainerConfigError",
    "CreateContainerError",
    "RunContainerError",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn with(annotations: Value) -> Value {
        json!({"metadata": {"generateName": "migrate-", "annotations": annotations}})
    }

    #[test]
    fn roles_follow_argo_then_helm() {
        assert_eq!(role(&json!({})), Role::Resource);
        assert_eq!(
            role(&with(json!({HOOK_ANNOTATION: "PostSync, PreSync"}))),
            Role::Hook(vec![Phase::PreSync, Phase::PostSync])
        );
        assert_eq!(role(&with(json!({HOOK_ANNOTATION: "Skip"}))), Role::Skipped);
        assert_eq!(role(&with(json!({"helm.sh/hook": "pre-install,pre-upgrade"}))), Role::Hook(vec![Phase::PreSync]));
        assert_eq!(role(&with(json!({"helm.sh/hook": "crd-install"}))), Role::Resource);
        assert_eq!(role(&with(json!({"helm.sh/hook": "test"}))), Role::Skipped);
        assert_eq!(role(&with(json!({"helm.sh/hook": "pre-delete"}))), Role::Hook(vec![Phase::PreDelete]));
        let both = with(json!({"helm.sh/hook": "pre-install", HOOK_ANNOTATION: "Sync"}));
        assert_eq!(role(&both), Role::Hook(vec![Phase::Sync]));
    }

    #[test]
    fn generated_hook_names_depend_on_the_run() {
        let first = instance(&with(json!({})), "shop/7/0/0");
        assert_eq!(first, instance(&with(json!({})), "shop/7/0/0"));
        assert_ne!(manifest::name(&first), manifest::name(&instance(&with(json!({})), "shop/8/0/0")));
        assert!(manifest::name(&first).starts_with("migrate-"));
        assert!(delete_policy(&with(json!({}))).before_creation);
        assert!(!delete_policy(&with(json!({DELETE_POLICY_ANNOTATION: "HookSucceeded"}))).before_creation);
    }

    #[test]
    fn the_hook_finalizer_is_added_and_removed() {
        let mut hook = with(json!({}));
        hook["metadata"]["finalizers"] = json!(["example.com/own"]);
        let mut live = instance(&hook, "shop/7/0/0");
        assert!(has_hook_finalizer(&live) && !has_hook_finalizer(&hook));
        live["metadata"]["finalizers"].as_array_mut().unwrap().push(json!(ARGO_FINALIZER));
        assert_eq!(finalizer_removal_patch(&live)["metadata"]["finalizers"], json!(["example.com/own"]));
    }

    #[test]
    fn the_start_of_a_hook_is_read_from_its_pods() {
        let job = json!({"kind": "Job", "status": {"active": 1}});
        let check = |status: Value, expected: HookStart| {
            let pod = json!({"kind": "Pod", "status": status});
            assert_eq!(start(&job, &[Arc::new(pod.clone())]), expected, "{pod}");
            assert_eq!(start(&pod, &[]), expected, "{pod}");
        };
        check(json!({"phase": "Pending"}), HookStart::Waiting);
        check(json!({"phase": "Running"}), HookStart::Begun);
        let waiting = |reason: &str| json!({"state": {"waiting": {"reason": reason}}});
        check(json!({"phase": "Pending", "containerStatuses": [waiting("ContainerCreating")]}), HookStart::Waiting);
        check(json!({"phase": "Pending", "containerStatuses": [waiting("ImagePullBackOff")]}), HookStart::Stuck);
        // An init container that ran may have changed something already.
        let done = json!({"state": {"terminated": {"exitCode": 0}}});
        let status = json!({"phase": "Pending", "initContainerStatuses": [done], "containerStatuses": [waiting("ErrImagePull")]});
        check(status, HookStart::Begun);
        assert_eq!(start(&job, &[]), HookStart::Waiting);
        assert_eq!(start(&json!({"kind": "Job", "status": {"failed": 1}}), &[]), HookStart::Begun);
    }
}
