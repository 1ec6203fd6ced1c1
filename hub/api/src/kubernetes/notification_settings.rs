//! Warnings about notification settings and subscriptions, which `windlass-hub-core` cannot parse.
//!
//! A bad key is stored anyway, because it disables only itself.

use serde_json::Value;
use windlass_decide::projects;
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::sealing::Sealer;
use windlass_model::resource::Kind;
use windlass_notify::{
    CONFIG_MAP, SECRET, Scope, Secrets, Settings, StringMap, check_annotations, is_self_service_enabled,
};

use crate::authentication::accounts::vault;

const SUBSCRIPTION_PREFIX: &str = "notifications.argoproj.io/subscri";
const PARAMETERS_CONFIG_MAP: &str = "argocd-cmd-params-cm";

/// Returns the warnings about `argocd-notifications-cm`, or about the subscription annotations of another object.
pub(crate) fn warnings(state: &State, sealer: &Sealer, key: &ObjectKey, object: &Value) -> Vec<String> {
    let problems = match key.kind {
        Kind::ConfigMap if key.name.name == CONFIG_MAP => {
            let is_tenant = projects::is_tenant(state, &key.name.namespace);
            if key.name.namespace != state.control_namespace() && !is_tenant && !allows_self_service(state) {
                return vec![format!(
                    "{key} has no effect until an administrator sets notificationscontroller.selfservice.enabled: \
                     \"true\" in {PARAMETERS_CONFIG_MAP}"
                )];
            }
            parse(state, sealer, &key.name.namespace, object).map_or_else(
                // Without the Secret, references are not checked, because it is often applied right afterwards.
                || Settings::check(&strings(object, &["data"])),
                |settings| settings.problems().to_vec(),
            )
        }
        Kind::Application | Kind::ApplicationSet | Kind::AppProject | Kind::Cluster => {
            let annotations = strings(object, &["metadata", "annotations"]);
            // Only an Application has a condition for undefined names. A tenant may define those of the other kinds.
            let tenant = if key.kind == Kind::AppProject { &key.name.name } else { &key.name.namespace };
            let has_own = || allows_self_service(state) || projects::is_tenant(state, tenant);
            let is_central = || key.kind == Kind::Cluster || (key.kind != Kind::Application && !has_own());
            let is_subscribed = annotations.keys().any(|name| name.starts_with(SUBSCRIPTION_PREFIX));
            let settings = (is_subscribed && is_central()).then(|| central(state, sealer)).flatten();
            settings.map_or_else(|| check_annotations(&annotations), |it| it.check_subscriptions(&annotations))
        }
        _ => Vec::new(),
    };
    problems.iter().map(ToString::to_string).collect()
}

/// Parses a ConfigMap with the Secret of its namespace. Returns `None` if there is no such Secret.
fn parse(state: &State, sealer: &Sealer, namespace: &str, config_map: &Value) -> Option<Settings> {
    let values = vault::texts(sealer, state.object(&ObjectKey::new(Kind::Secret, namespace, SECRET))?).ok()?;
    let secrets: Secrets = values.into_iter().map(|(key, value)| (key, value.into_bytes())).collect();
    let scope = Scope::Central { self_service: allows_self_service(state) };
    Some(Settings::parse(scope, &strings(config_map, &["data"]), &secrets))
}

/// Returns the settings of the control namespace, or `None` if it has no ConfigMap for them.
pub(crate) fn central(state: &State, sealer: &Sealer) -> Option<Settings> {
    let config_map = state.object(&ObjectKey::new(Kind::ConfigMap, state.control_namespace(), CONFIG_MAP))?.value();
    let without_secret =
        || Settings::parse(Scope::Central { self_service: false }, &strings(&config_map, &["data"]), &Secrets::new());
    Some(parse(state, sealer, state.control_namespace(), &config_map).unwrap_or_else(without_secret))
}

fn allows_self_service(state: &State) -> bool {
    let parameters = state.object(&ObjectKey::new(Kind::ConfigMap, state.control_namespace(), PARAMETERS_CONFIG_MAP));
    parameters.is_some_and(|record| is_self_service_enabled(&strings(&record.value(), &["data"])))
}

fn strings(object: &Value, path: &[&str]) -> StringMap {
    let entries = json::at(object, path).and_then(Value::as_object).into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}
