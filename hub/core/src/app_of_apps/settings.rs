//! The settings of `argocd-cm` for parents.
//!
//! Invariant: an upgraded hub keeps its behaviour until an administrator sets a key. Only a hub cluster that is marked as new
//! has other defaults.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::resource::Kind;

use crate::{
    feature::Feature,
    state::{ObjectKey, State},
};

/// The key that selects the ConfigMaps and Secrets that go to the hub: `references` or `prefix`.
pub const ROUTING_SETTING: &str = "windlass.routing";
/// The key that selects the child Applications that a sync wave waits for: `all`, `automated` or `none`.
pub const WAIT_SETTING: &str = "windlass.waitForChildren";
/// The key that keeps Applications for `in-cluster` from applying and pruning Argo CD's workloads and CRDs.
pub const SKIP_ARGO_CD_SETTING: &str = "windlass.skipArgoCDComponents";
/// The key of `argocd-cm` that names the source, as `CLUSTER/NAMESPACE`.
pub const MIRROR_SETTING: &str = "windlass.mirrorSecrets";
/// The key that lists, separated by commas, the Secrets that the mirror copies in addition to the labelled ones.
pub const MIRRORED_NAMES_SETTING: &str = "windlass.mirrorSecretNames";
/// The annotation that `windlass-hub init` puts on the Namespace `default`. It selects the defaults of a new hub.
pub const PARENT_DEFAULTS_ANNOTATION: &str = "windlass.io/app-of-apps-defaults";

/// The child Applications that a parent's sync waves wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwaitedChildren {
    All,
    /// Those that will be synced without a user's action.
    Automated,
    /// None, as in Argo CD without a health check for Applications. Children then have no health in their parent.
    None,
}

impl AwaitedChildren {
    /// Reads the setting. An invalid value has no effect.
    #[must_use]
    pub fn of(state: &State) -> Self {
        match setting(state, WAIT_SETTING).as_deref() {
            Some("all") => Self::All,
            Some("automated") => Self::Automated,
            Some("none") => Self::None,
            _ if has_new_defaults(state) => Self::Automated,
            _ => Self::All,
        }
    }
}

fn setting(state: &State, key: &str) -> Option<String> {
    state.argo_setting(key).filter(|_| state.has(Feature::ParentSettings)).map(|value| value.trim().to_owned())
}

pub(super) fn has_new_defaults(state: &State) -> bool {
    let namespace = state.object(&ObjectKey::new(Kind::Namespace, "", "default"));
    state.has(Feature::ParentSettings) && namespace.is_some_and(|it| it.has_annotation(PARENT_DEFAULTS_ANNOTATION))
}

/// Returns the keys and values with which a hub behaves like the Argo CD installation that has this `argocd-cm`.
#[must_use]
pub fn imported_settings(argo_cd_settings: &Value) -> [(&'static str, &'static str); 3] {
    let text = |key| json::text(argo_cd_settings, &["data", key]);
    let customizations = windlass_formats::yaml::value(text("resource.customizations")).unwrap_or_default();
    let has_health_check = !text("resource.customizations.health.argoproj.io_Application").trim().is_empty()
        || !json::text(&customizations, &["argoproj.io/Application", "health.lua"]).trim().is_empty();
    let awaited = if has_health_check { "automated" } else { "none" };
    [(ROUTING_SETTING, "references"), (WAIT_SETTING, awaited), (SKIP_ARGO_CD_SETTING, "true")]
}
