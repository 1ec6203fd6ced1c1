//! Warnings about notification settings and subscriptions, which `windlass-hub-core` cannot parse.
//!
//! A bad key is stored anyway, because it disables only itself.

use serde_json::Value;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::sealing::Sealer;
use windlass_notify::{
    CONFIG_MAP, SECRET, Scope, Secrets, Settings, StringMap, check_annotations, is_self_service_enabled,
};
use windlass_protocol::{
    json,
    resource::{CONTROL_NAMESPACE, Kind},
};

use crate::authentication::accounts::vault;

const PARAMETERS_CONFIG_MAP: &str = "argocd-cmd-params-cm";

/// Returns the warnings about `argocd-notifications-cm`, or about the subscription annotations of another object.
pub(crate) fn warnings(state: &State, sealer: &Sealer, key: &ObjectKey, object: &Value) -> Vec<String> {
    let problems = match key.kind {
        Kind::ConfigMap if key.name.name == CONFIG_MAP => {
            if key.name.namespace != CONTROL_NAMESPACE && !allows_self_service(state) {
                return vec![format!(
                    "{key} has no effect until an administrator sets notificationscontroller.selfservice.enabled: \
                     \"true\" in {PARAMETERS_CONFIG_MAP}"
                )];
            }
            let data = strings(object, &["data"]);
            // Without the Secret, references are not checked, because it is often applied right after the ConfigMap.
            match secrets(state, sealer, &key.name.namespace) {
                Some(secrets) => {
                    Settings::parse(Scope::Central { self_service: false }, &data, &secrets).problems().to_vec()
                }
                None => Settings::check(&data),
            }
        }
        Kind::Application | Kind::ApplicationSet | Kind::AppProject | Kind::Cluster => {
            check_annotations(&strings(object, &["metadata", "annotations"]))
        }
        _ => Vec::new(),
    };
    problems.iter().map(ToString::to_string).collect()
}

fn secrets(state: &State, sealer: &Sealer, namespace: &str) -> Option<Secrets> {
    let values = vault::texts(sealer, state.object(&ObjectKey::new(Kind::Secret, namespace, SECRET))?).ok()?;
    Some(values.into_iter().map(|(key, value)| (key, value.into_bytes())).collect())
}

fn allows_self_service(state: &State) -> bool {
    let parameters = state.object(&ObjectKey::new(Kind::ConfigMap, CONTROL_NAMESPACE, PARAMETERS_CONFIG_MAP));
    parameters.is_some_and(|record| is_self_service_enabled(&strings(&record.value(), &["data"])))
}

fn strings(object: &Value, path: &[&str]) -> StringMap {
    let entries = json::at(object, path).and_then(Value::as_object).into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}
