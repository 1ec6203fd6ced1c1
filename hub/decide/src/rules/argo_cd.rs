//! Finds the cluster whose agent must keep Argo CD's components, which it may have applied before the hub skipped them.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{
    State,
    app_of_apps::{self, SKIP_ARGO_CD_SETTING},
    feature::Feature,
    names::cluster_aliases,
};
use windlass_model::resource::{IN_CLUSTER_SERVER, Kind, SETTINGS_CONFIG_MAP};
use windlass_protocol::agent_feature::VERIFIED_RELEASES_FACT;

/// A hub or an agent that would ignore [`SKIP_ARGO_CD_SETTING`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipObstacle {
    #[error("an older hub would apply and prune Argo CD's components before state version 8; upgrade all hubs first")]
    OlderHub,
    #[error(
        "the agent of cluster {0} may be an older version, which would still apply and delete Argo CD's components; upgrade \
         the agent first, and wait until it has connected or reported"
    )]
    OlderAgent(String),
}

/// Returns whether an `argocd-cm` makes Applications skip Argo CD's components.
#[must_use]
pub fn is_skipped_in(settings: &Value) -> bool {
    json::text(settings, &["data", SKIP_ARGO_CD_SETTING]).trim() == "true"
}

/// Returns the reason why the setting cannot be turned on. An older agent finishes the work that it already has.
///
/// An agent is current only if its own facts show that. An older hub does not record that this feature is missing.
#[must_use]
pub fn skip_obstacle(state: &State) -> Option<SkipObstacle> {
    if !state.has(Feature::ParentSettings) {
        return Some(SkipObstacle::OlderHub);
    }
    let mut clusters = state.objects(Kind::Cluster, None).filter(|(_, object)| runs_in(state, &object.uid));
    clusters.find_map(|(key, object)| {
        let cluster = object.value();
        let has_fact = |name: &str| json::at(&cluster, &["status", "facts", name]).is_some();
        // A kit has the hub's version.
        let has_joined =
            state.cluster(&object.uid).is_some_and(|it| it.key.is_some()) && state.pending_kit(&object.uid).is_none();
        let may_be_older = (has_joined || has_fact("agentVersion")) && !has_fact(VERIFIED_RELEASES_FACT);
        may_be_older.then(|| SkipObstacle::OlderAgent(key.name.name.clone()))
    })
}

/// Returns whether `argocd-cm` makes Applications skip Argo CD's components.
pub(crate) fn is_skipped(state: &State) -> bool {
    let settings = state.object(&state.control_key(Kind::ConfigMap, SETTINGS_CONFIG_MAP));
    settings.and_then(|it| it.data_text(SKIP_ARGO_CD_SETTING)).is_some_and(|text| text.trim() == "true")
}

/// Returns whether the cluster with this UID is `in-cluster`, under any name.
pub(crate) fn runs_in(state: &State, cluster: &str) -> bool {
    cluster_aliases(state, cluster).iter().any(|alias| alias.trim_end_matches('/') == IN_CLUSTER_SERVER)
}

/// Returns the namespace of the Argo CD that is spared on the cluster with this UID. A parent deploys to `in-cluster`.
#[must_use]
pub fn spared_namespace(state: &State, cluster: &str) -> Option<String> {
    let is_spared = is_skipped(state) && (cluster == app_of_apps::CLUSTER || runs_in(state, cluster));
    is_spared.then(|| state.control_namespace().to_owned())
}
