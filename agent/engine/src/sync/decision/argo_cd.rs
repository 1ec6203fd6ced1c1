//! Keeps the agent from changing the components of an Argo CD that the hub skips. A bundle from before the setting still
//! contains them, and a self-heal, a rollback or a deletion can use that bundle.
//!
//! Invariant: every request passes [`refusal`] before it leaves the reconciler, so none applies or deletes a component.

use serde_json::Value;
use windlass_model::{
    argo_cd::{Component, is_controller},
    manifest::ResourceKey,
};

use crate::{
    action::{Failure, FailureReason, Work},
    sync::{comparison::view::View, inputs::record::Record},
};

/// The reason why an object is neither applied nor deleted.
pub(crate) const KEPT: &str = "it belongs to Argo CD, and windlass.skipArgoCDComponents is set";

/// Returns the failure of a request that would apply, replace or delete a component.
pub(crate) fn refusal(view: View<'_>, record: &Record, work: &Work) -> Option<Failure> {
    let (key, is_refused) = match work {
        Work::Delete { key, .. } => (key, view.cache.is_of_argo_cd(key)),
        Work::Apply(apply) => {
            let deletes = work.deletion_cause().is_some() && view.cache.is_of_argo_cd(&apply.key);
            (&apply.key, deletes || is_skipped_by_hub(view, record, &apply.key, &apply.manifest))
        }
        // `Untrack` and `LetGo` remove only Windlass's own metadata.
        Work::Untrack { .. }
        | Work::LetGo { .. }
        | Work::Observe { .. }
        | Work::RefreshKinds
        | Work::Pods { .. }
        | Work::Persist(_) => return None,
    };
    is_refused.then(|| Failure::new(FailureReason::Rejected, format!("cannot change {key}: {KEPT}")))
}

/// Returns whether the hub would now omit this manifest from the bundle of the running operation.
pub(crate) fn is_skipped_by_hub(view: View<'_>, record: &Record, key: &ResourceKey, manifest: &Value) -> bool {
    let Some(namespace) = view.inputs.rules.argo_cd_namespace.as_deref() else { return false };
    let Some(component) = Component::of(manifest) else { return false };
    let comparison = record.running.as_ref().and_then(|running| view.bundles.comparison(running.bundle.digest));
    let has_controller = comparison.is_some_and(|comparison| {
        comparison.items().any(|(item, _)| {
            item.key.namespace == namespace
                && matches!(item.key.kind.as_str(), "ArgoCD" | "Deployment" | "StatefulSet")
                && is_controller(&item.manifest.parse())
        })
    });
    component.is_installed(&key.kind, key.namespace == namespace, has_controller)
}
