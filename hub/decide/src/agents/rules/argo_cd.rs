//! Finds the cluster whose agent must keep Argo CD's components, which it may have applied before the hub skipped them.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, Precondition, State,
    app_of_apps::{self, SKIP_ARGO_CD_SETTING},
    command::{Part, Write},
    feature::Feature,
    names::cluster_aliases,
};
use windlass_model::resource::{IN_CLUSTER_SERVER, Kind, SETTINGS_CONFIG_MAP};
use windlass_protocol::agent_feature::VERIFIED_RELEASES_FACT;

use super::older_agents::may_have_older_agent;

/// The annotation of the control Namespace that counts the writes with a [`SkipGuard`].
const GUARD_ANNOTATION: &str = "windlass.io/guarded-writes";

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

/// Returns the reason why `new`, the replacement of an object, would put the setting next to a hub or an agent that ignores it.
/// An older agent finishes the work that it already has.
///
/// Only `argocd-cm` and an existing Cluster can do that. A cluster Secret with the URL of `in-cluster` describes only a Cluster
/// that has this URL or this name already, or a new one.
#[must_use]
pub fn write_obstacle(state: &State, key: &ObjectKey, new: &Value) -> Option<SkipObstacle> {
    if *key == state.control_key(Kind::ConfigMap, SETTINGS_CONFIG_MAP) {
        return if is_skipped_in(new) && !is_skipped(state) { skip_obstacle(state) } else { None };
    }
    let stored = state.object(key).filter(|_| key.kind == Kind::Cluster)?;
    let is_moved = lists_in_cluster(new) && !runs_in(state, &stored.uid);
    let is_unsafe = is_moved && is_skipped(state) && may_have_older_agent(state, &stored.uid);
    is_unsafe.then(|| SkipObstacle::OlderAgent(key.name.name.clone()))
}

/// The additions to a command that let it commit only while the result of [`write_obstacle`] is still true.
///
/// A precondition cannot require that `argocd-cm` is absent, and the revision of a Cluster changes with its status. Each write
/// that could invalidate the result for another one therefore changes the control Namespace, on condition that none has since.
#[derive(Debug)]
pub struct SkipGuard {
    pub preconditions: Vec<Precondition>,
    /// The change of the control Namespace.
    pub write: Write,
}

impl SkipGuard {
    /// Returns the guard for `writes` with the preconditions `given`, or `None` if they need none.
    ///
    /// # Errors
    /// Returns the obstacle to a write in `state`.
    pub fn of(state: &State, given: &[Precondition], writes: &[Write]) -> Result<Option<Self>, SkipObstacle> {
        let (mut preconditions, mut is_needed) = (Vec::new(), false);
        let settings = state.control_key(Kind::ConfigMap, SETTINGS_CONFIG_MAP);
        for write in writes {
            let (Write::Create { key, body, .. } | Write::Replace { key, part: Part::Main, body, .. }) = write else {
                continue;
            };
            if *key != settings && key.kind != Kind::Cluster {
                continue;
            }
            let new: Value = serde_json::from_str(body).unwrap_or_default();
            if let Some(obstacle) = write_obstacle(state, key, &new) {
                return Err(obstacle);
            }
            let Some(clusters) = exposed_clusters(state, given, key, &new) else { continue };
            // An older agent could join meanwhile.
            preconditions.extend(clusters);
            is_needed = true;
        }
        let key = ObjectKey::new(Kind::Namespace, "", state.control_namespace());
        let Some(record) = state.object(&key).filter(|_| is_needed) else { return Ok(None) };
        preconditions.push(unchanged(&key, record));
        let (mut namespace, path) = (record.value(), ["metadata", "annotations", GUARD_ANNOTATION]);
        let count = json::text(&namespace, &path).parse::<u64>().unwrap_or_default().wrapping_add(1);
        json::set(&mut namespace, &path, Value::String(count.to_string()));
        let write = Write::Replace { key, part: Part::Main, body: namespace.to_string(), sealed: None };
        Ok(Some(Self { preconditions, write }))
    }

    /// Returns whether one of the preconditions fails in `state`.
    #[must_use]
    pub fn is_outdated(&self, state: &State) -> bool {
        self.preconditions.iter().any(|precondition| {
            let Precondition::Object { key, .. } = precondition;
            state.object(key).is_none_or(|record| unchanged(key, record) != *precondition)
        })
    }
}

/// Returns `None` unless a write of `argocd-cm` or a Cluster could turn the setting on, or make a Cluster `in-cluster` whose agent
/// is not known to be current. Otherwise returns the preconditions on the Clusters that the setting would newly apply to.
fn exposed_clusters(state: &State, given: &[Precondition], key: &ObjectKey, new: &Value) -> Option<Vec<Precondition>> {
    let stored = state.object(key);
    // Without this precondition, the write could restore a value that another write has just removed.
    let is_pinned = stored.is_some_and(|record| {
        let mut all = given.iter();
        all.any(|Precondition::Object { key: of, revision, .. }| of == key && *revision == Some(record.revision))
    });
    if key.kind == Kind::Cluster {
        let record = stored.filter(|record| lists_in_cluster(new) && !has_current_agent(record))?;
        return if runs_in(state, &record.uid) {
            (!is_pinned).then(Vec::new)
        } else {
            Some(vec![unchanged(key, record)])
        };
    }
    if !is_skipped_in(new) || (is_pinned && is_skipped(state)) {
        return None;
    }
    let is_new = !is_skipped(state);
    let clusters = state.objects(Kind::Cluster, None).filter(|_| is_new);
    let exposed = clusters.filter(|(_, record)| runs_in(state, &record.uid) && !has_current_agent(record));
    Some(exposed.map(|(key, record)| unchanged(key, record)).collect())
}

fn unchanged(key: &ObjectKey, record: &ObjectRecord) -> Precondition {
    Precondition::Object { key: key.clone(), uid: record.uid.clone(), revision: Some(record.revision) }
}

fn has_current_agent(cluster: &ObjectRecord) -> bool {
    json::at(&cluster.value(), &["status", "facts", VERIFIED_RELEASES_FACT]).is_some()
}

fn lists_in_cluster(cluster: &Value) -> bool {
    let servers = json::at(cluster, &["spec", "servers"]).and_then(Value::as_array).into_iter().flatten();
    servers.filter_map(Value::as_str).any(is_in_cluster)
}

/// Returns the reason why the setting cannot be turned on.
pub(crate) fn skip_obstacle(state: &State) -> Option<SkipObstacle> {
    if !state.has(Feature::ParentSettings) {
        return Some(SkipObstacle::OlderHub);
    }
    let mut clusters = state.objects(Kind::Cluster, None).filter(|(_, object)| runs_in(state, &object.uid));
    let (key, _) = clusters.find(|(_, object)| may_have_older_agent(state, &object.uid))?;
    Some(SkipObstacle::OlderAgent(key.name.name.clone()))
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
