//! `POST applications/NAME/overwrites`: the objects that would overwrite an edit of an Application's spec. It changes
//! nothing. The result reveals parts of the parent's manifests, so the route requires `update`. Argo CD has no such route.

use serde_json::{Value, json};
use windlass_decide::planner::overwrites::{Overwrite, SpecEdit};
use windlass_hub_core::ObjectKey;
use windlass_model::ids::NamespacedName;

use super::{
    ArgoResult, applications,
    error::ArgoError,
    request::{self, ArgoRequest},
};

/// Returns `{"items": [{"kind", "namespace", "name", "when"}]}` for the body `{"spec": {...}}`.
pub(super) async fn list(gate: &ArgoRequest<'_>, name: &str, input: &Value) -> ArgoResult {
    let spec = input.get("spec").filter(|spec| spec.is_object());
    let spec = spec.ok_or_else(|| ArgoError::invalid("the body field `spec` must contain the edited spec"))?;
    let (state, name) = (gate.api.context.replica.state(), NamespacedName::new(gate.namespace(), name));
    let record = state.object(&ObjectKey::application(&name)).ok_or_else(|| applications::not_found(&name.name))?;
    let edit = SpecEdit::new(&state, &name, record, spec.clone());
    let mut found = Vec::from_iter(edit.overwritten_by_set());
    if let Some(parent) = edit.parent() {
        match gate.api.context.backend.manifests(&parent).await {
            Ok(manifests) => found.extend(edit.overwritten_by_parent(&parent, &manifests)),
            Err(_) => found.push(Overwrite::by_unreadable_parent(&parent)),
        }
    }
    let item = |Overwrite { by, when }: Overwrite| {
        let NamespacedName { namespace, name } = by.name;
        json!({"kind": by.kind.info().name, "namespace": namespace, "name": name, "when": when})
    };
    Ok(request::json(&json!({"items": found.into_iter().map(item).collect::<Vec<_>>()})))
}
