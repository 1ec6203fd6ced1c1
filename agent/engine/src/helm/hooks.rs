//! Turns Helm's hooks into hooks that run for their own event, one at a time.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::manifest;

use crate::{
    hook::{self, HOOK_ANNOTATION},
    metadata::Metadata,
    order::{Phase, WAVE_ANNOTATION},
};

/// The annotation with the [`HelmEvent`] of a hook.
const EVENT_ANNOTATION: &str = "windlass.io/helm-event";
const HELM_ANNOTATION: &str = "helm.sh/hook";

/// The syncs in which a hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HelmEvent {
    /// The first sync of a revision that succeeds, and those before it.
    Release,
    Rollback,
    /// Both. The hook writes the release's record.
    Record,
}

impl HelmEvent {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Rollback => "rollback",
            Self::Record => "record",
        }
    }

    pub(crate) fn of(hook: &impl Metadata) -> Option<Self> {
        let text = hook.control_annotation(EVENT_ANNOTATION)?;
        [Self::Release, Self::Rollback, Self::Record].into_iter().find(|event| event.as_str() == text)
    }

    /// Makes a manifest a hook of this event.
    pub(super) fn mark(self, manifest: &mut Value, phases: &[Phase], wave: i32) {
        annotate(manifest, EVENT_ANNOTATION, self.as_str().to_owned());
        place(manifest, phases, wave);
    }
}

/// The change that a revision makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Install,
    Upgrade,
    /// The revision already runs.
    Nothing,
}

fn annotate(manifest: &mut Value, key: &str, value: String) {
    json::set(manifest, &["metadata", "annotations", key], value.into());
}

fn place(manifest: &mut Value, phases: &[Phase], wave: i32) {
    annotate(manifest, HOOK_ANNOTATION, phases.iter().map(|phase| phase.as_str()).collect::<Vec<_>>().join(","));
    if manifest::annotation(manifest, WAVE_ANNOTATION).is_none() {
        annotate(manifest, WAVE_ANNOTATION, wave.to_string());
    }
}

/// Returns whether Helm's rules decide when a manifest is applied. Argo CD's annotation takes precedence.
fn is_helm_hook(manifest: &Value) -> bool {
    let is_event = |name: &str| name.trim().starts_with("pre-") || name.trim().starts_with("post-");
    manifest::annotation(manifest, HOOK_ANNOTATION).is_none()
        && hook::job_template(manifest).is_none()
        && manifest::annotation(manifest, HELM_ANNOTATION).is_some_and(|list| list.split(',').any(is_event))
}

/// Returns the manifests with one hook for each event that can occur.
#[must_use]
pub fn for_change(manifests: Vec<Value>, change: Change) -> Vec<Value> {
    let (mut hooks, mut result): (Vec<Value>, Vec<Value>) = manifests.into_iter().partition(is_helm_hook);
    hooks.sort_by_cached_key(|hook| {
        let weight = manifest::annotation(hook, "helm.sh/hook-weight").and_then(|it| it.trim().parse::<i64>().ok());
        (weight.unwrap_or_default(), manifest::name(hook).to_owned())
    });
    let own = match change {
        Change::Install => Some("install"),
        Change::Upgrade => Some("upgrade"),
        Change::Nothing => None,
    };
    let of_sync = [Phase::PreSync, Phase::PostSync];
    let events = [
        (own, Some(HelmEvent::Release), of_sync),
        (Some("rollback"), Some(HelmEvent::Rollback), of_sync),
        (Some("delete"), None, [Phase::PreDelete, Phase::PostDelete]),
    ];
    for (hook, wave) in hooks.into_iter().zip(0..) {
        for (name, event, [before, after]) in events {
            let has = |time: &str| {
                name.is_some_and(|it| manifest::annotation_has(&hook, HELM_ANNOTATION, &format!("{time}-{it}")))
            };
            let phases =
                Vec::from_iter([has("pre").then_some(before), has("post").then_some(after)].into_iter().flatten());
            if phases.is_empty() {
                continue;
            }
            let mut copy = hook.clone();
            match event {
                Some(event) => event.mark(&mut copy, &phases, wave),
                None => place(&mut copy, &phases, wave),
            }
            result.push(copy);
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::order;

    #[test]
    fn hooks_run_for_their_event_by_weight_and_name() {
        let hook = |name: &str, events: &str, weight: &str| json!({"kind": "Job", "metadata": {"name": name, "annotations": {HELM_ANNOTATION: events, "helm.sh/hook-weight": weight}}});
        let mut of_argo_cd = hook("argo", "pre-upgrade", "7");
        annotate(&mut of_argo_cd, HOOK_ANNOTATION, "Sync".to_owned());
        let all = [
            hook("b", "pre-install", "0"),
            hook("a", "pre-install, post-upgrade", "0"),
            hook("c", "pre-upgrade,post-rollback,pre-delete", "-1"),
            of_argo_cd,
        ];
        let plan = |change| {
            let describe = |it: Value| {
                let phases = manifest::annotation(&it, HOOK_ANNOTATION).unwrap();
                format!("{} {phases} {}", manifest::name(&it), order::wave(&it))
            };
            for_change(all.to_vec(), change).into_iter().map(describe).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(plan(Change::Install), "argo Sync 7, c PostSync 0, c PreDelete 0, a PreSync 1, b PreSync 2");
        assert_eq!(plan(Change::Upgrade), "argo Sync 7, c PreSync 0, c PostSync 0, c PreDelete 0, a PostSync 1");
        assert_eq!(plan(Change::Nothing), "argo Sync 7, c PostSync 0, c PreDelete 0");
    }
}
