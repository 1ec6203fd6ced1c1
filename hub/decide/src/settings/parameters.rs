//! The keys of `argocd-cmd-params-cm` that change which Applications are deployed and how ApplicationSets update them.
//!
//! An absent key restricts nothing. An invalid value selects the behaviour that changes the fewest Applications.

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::state::State;
use windlass_model::resource::{ApplicationsSync, Kind};

use crate::projects::matches_namespace;

/// The ConfigMap with the flags of Argo CD's own components.
pub const PARAMETERS_CONFIG_MAP: &str = "argocd-cmd-params-cm";
pub(crate) const POLICY: &str = "applicationsetcontroller.policy";
pub(crate) const POLICY_OVERRIDE: &str = "applicationsetcontroller.enable.policy.override";
pub const APPLICATION_NAMESPACES: &str = "application.namespaces";
pub const SET_NAMESPACES: &str = "applicationsetcontroller.namespaces";
pub(crate) const PRESERVED_ANNOTATIONS: &str = "applicationsetcontroller.global.preserved.annotations";
pub(crate) const PRESERVED_LABELS: &str = "applicationsetcontroller.global.preserved.labels";
pub(crate) const SYNC_TIMEOUT: &str = "controller.sync.timeout.seconds";

/// The parsed keys of `argocd-cmd-params-cm`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters {
    control_namespace: String,
    policy: Option<ApplicationsSync>,
    allows_override: Option<bool>,
    application_namespaces: Option<Vec<String>>,
    set_namespaces: Option<Vec<String>>,
    /// The annotations that every ApplicationSet preserves on its Applications.
    pub(crate) preserved_annotations: Vec<String>,
    /// The labels that every ApplicationSet preserves on its Applications.
    pub(crate) preserved_labels: Vec<String>,
    /// The time after which a sync is terminated.
    pub(crate) sync_timeout: Option<Millis>,
}

impl Parameters {
    /// Reads the stored ConfigMap.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let record = state.object(&state.control_key(Kind::ConfigMap, PARAMETERS_CONFIG_MAP));
        Self::parse(state.control_namespace(), &record.map(|record| record.value()).unwrap_or_default())
    }

    pub(crate) fn parse(control_namespace: &str, config_map: &Value) -> Self {
        let text = |key: &str| json::at(config_map, &["data", key]).and_then(Value::as_str).map(str::trim);
        let list = |key: &str| {
            let items = text(key)?.split(',').map(str::trim).filter(|item| !item.is_empty());
            Some(items.map(str::to_owned).collect::<Vec<_>>())
        };
        let policy = text(POLICY).filter(|policy| !policy.is_empty());
        Self {
            control_namespace: control_namespace.to_owned(),
            policy: policy.map(|policy| parse_policy(policy).unwrap_or(ApplicationsSync::CreateOnly)),
            allows_override: text(POLICY_OVERRIDE).and_then(|value| value.to_ascii_lowercase().parse().ok()),
            application_namespaces: list(APPLICATION_NAMESPACES),
            set_namespaces: list(SET_NAMESPACES),
            preserved_annotations: list(PRESERVED_ANNOTATIONS).unwrap_or_default(),
            preserved_labels: list(PRESERVED_LABELS).unwrap_or_default(),
            sync_timeout: text(SYNC_TIMEOUT).and_then(parse_timeout).filter(|timeout| *timeout > Millis(0)),
        }
    }

    /// Returns the changes that an ApplicationSet may make. `own` is its `spec.syncPolicy.applicationsSync`.
    #[must_use]
    pub fn applications_sync(&self, own: Option<ApplicationsSync>) -> ApplicationsSync {
        let allows_override = self.allows_override.unwrap_or_else(|| self.policy.is_none());
        own.filter(|_| allows_override).or(self.policy).unwrap_or_default()
    }

    /// Returns the reason why the Applications of a namespace are not deployed, if there is one.
    #[must_use]
    pub fn application_denial(&self, namespace: &str) -> Option<String> {
        self.denial(self.application_namespaces.as_deref()?, APPLICATION_NAMESPACES, namespace)
    }

    /// Returns the reason why the ApplicationSets of a namespace change no Application, if there is one.
    #[must_use]
    pub fn set_denial(&self, namespace: &str) -> Option<String> {
        self.denial(self.set_namespaces.as_deref()?, SET_NAMESPACES, namespace)
    }

    fn denial(&self, patterns: &[String], key: &str, namespace: &str) -> Option<String> {
        let is_enabled =
            namespace == self.control_namespace || patterns.iter().any(|pattern| matches_namespace(pattern, namespace));
        (!is_enabled).then(|| {
            format!("namespace '{namespace}' is not enabled: add it to {key} in the ConfigMap {PARAMETERS_CONFIG_MAP}")
        })
    }
}

/// Parses a value of `controller.sync.timeout.seconds`.
pub(crate) fn parse_timeout(text: &str) -> Option<Millis> {
    text.parse::<u32>().ok().map(|seconds| Millis::from_secs(seconds.into()))
}

/// Parses a value of `applicationsetcontroller.policy` or `spec.syncPolicy.applicationsSync`.
pub(crate) fn parse_policy(text: &str) -> Option<ApplicationsSync> {
    serde_json::from_value(Value::String(text.to_owned())).ok()
}

#[cfg(test)]
mod tests {
    use ApplicationsSync::{CreateDelete, CreateOnly, CreateUpdate, Sync};
    use serde_json::json;

    use super::*;

    fn parameters(data: &Value) -> Parameters {
        Parameters::parse("gitops", &json!({"data": data}))
    }

    #[test]
    fn a_set_overrides_the_policy_only_where_that_is_allowed() {
        for (data, without_own, with_own) in [
            (json!({}), Sync, CreateDelete),
            (json!({POLICY: ""}), Sync, CreateDelete),
            (json!({POLICY: "create-update"}), CreateUpdate, CreateUpdate),
            (json!({POLICY: "create-update", POLICY_OVERRIDE: "True"}), CreateUpdate, CreateDelete),
            (json!({POLICY_OVERRIDE: "false"}), Sync, Sync),
            (json!({POLICY: "create-updat"}), CreateOnly, CreateOnly),
        ] {
            let found = [None, Some(CreateDelete)].map(|own| parameters(&data).applications_sync(own));
            assert_eq!(found, [without_own, with_own], "{data}");
        }
    }

    #[test]
    fn only_a_present_key_restricts_namespaces() {
        let enabled = |data: Value| {
            ["gitops", "team-a", "shop"].map(|namespace| parameters(&data).application_denial(namespace).is_none())
        };
        assert_eq!(enabled(json!({})), [true, true, true]);
        assert_eq!(enabled(json!({SET_NAMESPACES: ""})), [true, true, true]);
        assert_eq!(enabled(json!({APPLICATION_NAMESPACES: ""})), [true, false, false]);
        assert_eq!(enabled(json!({APPLICATION_NAMESPACES: "other, team-*"})), [true, true, false]);
        assert_eq!(enabled(json!({APPLICATION_NAMESPACES: "/^sh.p$/"})), [true, false, true]);
    }

    #[test]
    fn only_a_positive_number_is_a_sync_timeout() {
        for (value, expected) in [(" 90 ", Some(Millis(90_000))), ("0", None), ("", None), ("-1", None), ("5m", None)] {
            assert_eq!(parameters(&json!({SYNC_TIMEOUT: value})).sync_timeout, expected, "{value}");
        }
    }
}
