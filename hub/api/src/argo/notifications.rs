//! Argo CD's endpoints that list the names of notification services, templates and triggers.

use serde_json::{Value, json};
use windlass_notify::{Scope, Secrets, Settings, StringMap};

use super::{
    ArgoResult,
    error::ArgoError,
    request::{self, ArgoRequest},
};
use crate::kubernetes::notification_settings;

/// Handles `GET /api/v1/notifications/KIND`. As in Argo CD, every signed-in user may read the names.
pub(super) fn list(gate: &ArgoRequest<'_>, kind: &str) -> ArgoResult {
    let context = &gate.api.context;
    let built_in = || Settings::parse(Scope::Central { self_service: false }, &StringMap::new(), &Secrets::new());
    let settings = notification_settings::central(&context.replica.state(), &context.sealer).unwrap_or_else(built_in);
    let names: Vec<&str> = match kind {
        "services" => settings.service_names().collect(),
        "templates" => settings.templates().map(|(name, _)| name).collect(),
        "triggers" => settings.triggers().map(|(name, _)| name).collect(),
        _ => return Err(ArgoError::no_such_path()),
    };
    let items: Vec<Value> = names.into_iter().map(|name| json!({"name": name})).collect();
    Ok(request::json(&json!({"items": items})))
}
