//! Finds the cluster whose agent must keep Argo CD's components, which it may have applied before the hub skipped them.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{
    State,
    app_of_apps::{self, SKIP_ARGO_CD_SETTING},
    names::cluster_aliases,
};
use windlass_model::resource::{IN_CLUSTER_SERVER, Kind, SETTINGS_CONFIG_MAP};

/// Returns whether an `argocd-cm` makes Applications skip Argo CD's components.
#[must_use]
pub fn is_skipped_in(settings: &Value) -> bool {
    json::text(settings, &["data", SKIP_ARGO_CD_SETTING]).trim() == "true"
}

fn is_in_cluster(server: &str) -> bool {
    server.trim_end_matches('/') == IN_CLUSTER_SERVER
}

/// Returns whether `argocd-cm` makes Applications skip Argo CD's components.
pub(crate) fn is_skipped(state: &State) -> bool {
    let settings = state.object(&state.control_key(Kind::ConfigMap, SETTINGS_CONFIG_MAP));
    settings.and_then(|it| it.data_text(SKIP_ARGO_CD_SETTING)).is_some_and(|text| text.trim() == "true")
}

/// Returns whether the cluster with this UID is `in-cluster`, under any name.
pub(crate) fn runs_in(state: &State, cluster: &str) -> bool {
    cluster_aliases(state, cluster).iter().any(|alias| is_in_cluster(alias))
}

/// Returns the namespace of the Argo CD that is spared on the cluster with this UID. A parent deploys to `in-cluster`.
#[must_use]
pub fn spared_namespace(state: &State, cluster: &str) -> Option<String> {
    let is_spared = is_skipped(state) && (cluster == app_of_apps::CLUSTER || runs_in(state, cluster));
    is_spared.then(|| state.control_namespace().to_owned())
}
