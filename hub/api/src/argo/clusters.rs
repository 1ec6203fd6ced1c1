//! Argo CD's cluster endpoints. Windlass stores no cluster credentials, so responses omit those fields.

use axum::body::Body;
use serde_json::{Value, json};
use windlass_decide::{
    planner::cluster_secrets::secret_of,
    settings::{
        cluster_settings::{PUBLIC_SETTINGS, SETTINGS_ANNOTATION},
        secret_mirror::MIRRORED_FROM_ANNOTATION,
    },
};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, fleet_tokens::FLEET_TOKEN_ANNOTATION};
use windlass_model::{
    cluster_apis::{KnownApis, UNREADABLE_APIS},
    manifest::{self, TRACKING_ANNOTATION},
    resource::{CLUSTER_ALIAS_ANNOTATION, ClusterPhase, KUBE_SYSTEM_ANNOTATION, Kind, SECRET_TYPE_LABEL, own_server},
    sops::GROUP_ANNOTATION_PREFIX,
    views::ClusterRef,
};

use super::{
    ArgoResult, cluster_create, cluster_update,
    error::{ArgoError, Code},
    request::{self, ArgoRequest, collection, object},
};

/// The error message for requests that rotate a cluster's credentials.
const ADD_CLUSTER_HINT: &str = "Windlass stores no cluster credentials, because each cluster's agent connects to the hub. To add a cluster, \
     run `windlass cluster add`";

/// The annotation of a Cluster that was created without a name, so that its name is its URL. Unlike an alias, it needs no
/// administrator.
pub(super) const UNNAMED_ANNOTATION: &str = "windlass.io/argocd-unnamed";
/// Dispatches requests under `/api/v1/clusters`.
pub(super) async fn dispatch(gate: &ArgoRequest<'_>, path: &[&str], body: Body) -> ArgoResult {
    match (gate.method.as_str(), path) {
        ("GET", []) => {
            let (server, name) = (gate.query("server"), gate.query("name"));
            let named = match gate.query("id.type") {
                "name" | "name_escaped" => ("", gate.query("id.value")),
                _ => (gate.query("id.value"), ""),
            };
            let clusters = stored(gate).await?;
            let found = clusters.iter().filter(|it| matches(it, server, name) && matches(it, named.0, named.1));
            let items: Vec<Value> = found.map(to_argo_cluster).collect();
            Ok(request::json(&json!({"metadata": {}, "items": items})))
        }
        ("POST", []) => {
            Ok(request::json(&to_argo_cluster(&cluster_create::create(gate, &gate.body(body).await?).await?)))
        }
        ("POST", [_, "rotate-auth"]) => Err(ArgoError::precondition(ADD_CLUSTER_HINT)),
        ("GET", [id]) => Ok(request::json(&with_all_apis(gate, &find(gate, id).await?).await?)),
        ("PUT", [id]) => {
            let (body, current) = (gate.body(body).await?, find(gate, id).await?);
            // Protobuf cannot distinguish an empty field from an absent one.
            let body = if gate.is_grpc() { cluster_update::with_all_fields(&body) } else { body };
            Ok(request::json(&to_argo_cluster(&cluster_update::update(gate, &current, &body).await?)))
        }
        ("DELETE", [id]) => {
            delete(gate, manifest::name(&find(gate, id).await?)).await?;
            Ok(request::json(&json!({})))
        }
        // The agent watches its cluster, so the hub has no cache to invalidate.
        ("POST", [id, "invalidate-cache"]) => {
            find(gate, id).await.map(|cluster| request::json(&to_argo_cluster(&cluster)))
        }
        _ => Err(ArgoError::no_such_path()),
    }
}

/// Deletes a Cluster, and the Secret with its credentials. A Secret that a parent or the mirror writes stays, because a new copy
/// would register the cluster again.
async fn delete(gate: &ArgoRequest<'_>, name: &str) -> Result<(), ArgoError> {
    let state = gate.api.context.replica.state();
    let secret =
        state.object(&ObjectKey::new(Kind::Cluster, "", name)).and_then(|it| secret_of(&state, it)).filter(|key| {
            state.object(key).is_some_and(|it| {
                !it.has_annotation(MIRRORED_FROM_ANNOTATION) && !it.has_annotation(TRACKING_ANNOTATION)
            })
        });
    gate.delete(&object(Kind::Cluster, "", name), &json!({})).await?;
    if let Some(secret) = secret.map(|key| key.name.name.clone())
        && gate.delete(&object(Kind::Secret, gate.control_namespace(), &secret), &json!({})).await.is_err()
    {
        gate.warn(format!(
            "failed to delete the cluster's Secret {secret}: delete it on the hub, with `kubectl --context windlass`"
        ));
    }
    Ok(())
}

/// Returns all clusters that the caller may read, in Argo CD's format.
pub(super) async fn all(gate: &ArgoRequest<'_>) -> Result<Vec<Value>, ArgoError> {
    Ok(stored(gate).await?.iter().map(to_argo_cluster).collect())
}

/// Returns the Cluster objects that the caller may read.
pub(super) async fn stored(gate: &ArgoRequest<'_>) -> Result<Vec<Value>, ArgoError> {
    let mut list = gate.get(&collection(Kind::Cluster, "")).await?;
    Ok(request::items(&mut list))
}

/// Returns the Cluster object with an ID. An object's name takes precedence over an alias.
async fn find(gate: &ArgoRequest<'_>, id: &str) -> Result<Value, ArgoError> {
    let by_name = matches!(gate.query("id.type"), "name" | "name_escaped");
    let (server, name) = if by_name { ("", id) } else { (id, "") };
    let found = stored(gate).await?.into_iter().filter(|cluster| !id.is_empty() && matches(cluster, server, name));
    let found = found.min_by_key(|cluster| manifest::name(cluster) != name);
    let found = found.ok_or_else(|| ArgoError::new(Code::NotFound, format!("cluster {id:?} not found")))?;
    if !matches(&found, gate.query("server"), gate.query("name")) {
        return Err(ArgoError::invalid(format!(
            "the query parameter `name` or `server` does not match cluster {id:?}"
        )));
    }
    Ok(found)
}

/// Returns whether a Cluster object has this URL, and this name or alias. An empty argument matches every Cluster.
pub(super) fn matches(cluster: &Value, server: &str, name: &str) -> bool {
    (server.is_empty() || server_of(cluster).trim_end_matches('/') == server.trim_end_matches('/'))
        && ["", manifest::name(cluster), given_name(cluster)].contains(&name)
}

fn server_of(cluster: &Value) -> String {
    let servers = ClusterRef::new(cluster).spec().servers();
    servers.first().map_or_else(|| own_server(manifest::name(cluster)), |server| (*server).to_owned())
}

/// Returns the name that a cluster has in Argo CD's API.
fn given_name(cluster: &Value) -> &str {
    let alias = manifest::annotation(cluster, CLUSTER_ALIAS_ANNOTATION).filter(|alias| !alias.is_empty());
    let server = manifest::annotation(cluster, UNNAMED_ANNOTATION)
        .and_then(|_| json::at(cluster, &["spec", "servers"])?.get(0)?.as_str());
    alias.or(server).unwrap_or_else(|| manifest::name(cluster))
}

/// Returns whether the hub or Argo CD writes a label or annotation. Responses omit those, and updates keep them, so that a
/// client reads exactly the metadata that it wrote.
pub(super) fn is_managed_key(key: &str) -> bool {
    [CLUSTER_ALIAS_ANNOTATION, MIRRORED_FROM_ANNOTATION, SECRET_TYPE_LABEL, SETTINGS_ANNOTATION, UNNAMED_ANNOTATION]
        .contains(&key)
        || [FLEET_TOKEN_ANNOTATION, KUBE_SYSTEM_ANNOTATION].contains(&key)
        || key.starts_with(GROUP_ANNOTATION_PREFIX)
}

/// Refuses a name of another Cluster, and a setting that no response could contain. `own` is the Cluster that the request is for.
pub(super) fn check_wanted(gate: &ArgoRequest<'_>, own: &str, wanted: &Value) -> Result<(), ArgoError> {
    if json::text(wanted, &["config", "proxyUrl"]).contains('@') {
        return Err(ArgoError::invalid(
            "config.proxyUrl contains credentials, which the hub neither stores nor returns: remove them. The field has no \
             effect, because the agent connects to the hub",
        ));
    }
    let (state, name) = (gate.api.context.replica.state(), json::text(wanted, &["name"]));
    let is_taken = state.objects(Kind::Cluster, None).any(|(key, record)| {
        key.name.name != own
            && (key.name.name == name || record.has_annotation_where(CLUSTER_ALIAS_ANNOTATION, |alias| alias == name))
    });
    if is_taken && !name.is_empty() {
        return Err(ArgoError::invalid(format!(
            "another Cluster has the name {name:?}, or had it when it was created: choose another name"
        )));
    }
    Ok(())
}

pub(super) fn to_argo_cluster(object: &Value) -> Value {
    let cluster = ClusterRef::new(object);
    let (metadata, spec, status) = (cluster.metadata(), cluster.spec(), cluster.status());
    let (phase, is_stale) = (status.phase(), status.is_stale());
    let connection = match phase.known().filter(|_| !is_stale) {
        Some(ClusterPhase::Connected | ClusterPhase::Scheduled) => "Successful",
        Some(ClusterPhase::Disconnected | ClusterPhase::Revoked) => "Failed",
        Some(ClusterPhase::Pending | ClusterPhase::AirGapped) | None => "Unknown",
    };
    let message = match connection {
        _ if is_stale => {
            format!(
                "this status may be outdated, because the hub cannot reach a majority of the hubs; the agent's \
                 last known phase is {phase}"
            )
        }
        "Successful" => String::new(),
        _ => format!("the agent is {phase}"),
    };
    let connection = json!({
        "status": connection,
        "message": message,
        "attemptedAt": status.last_transition_time(),
    });
    let version = status.facts().kubernetes_version();
    let map = |field: Option<&Value>| {
        let mut entries = field.and_then(Value::as_object).cloned().unwrap_or_default();
        entries.retain(|key, value| !is_managed_key(key) && (key != "managed-by" || *value != "argocd.argoproj.io"));
        entries
    };
    let mut shown = json!({
        "name": given_name(object), "server": server_of(object), "project": spec.project(),
        "namespaces": spec.namespaces(), "clusterResources": spec.allows_cluster_resources(),
        "labels": map(metadata.labels()), "annotations": map(metadata.annotations()),
        "config": {"tlsClientConfig": {"insecure": false}},
        "connectionState": connection, "serverVersion": version,
        "info": {
            "connectionState": connection, "serverVersion": version, "cacheInfo": {}, "apiVersions": KnownApis::listed_in(status.facts().as_json()).names(),
            "applicationsCount": status.assignments().unwrap_or_default(),
        },
    });
    let text = manifest::annotation(object, SETTINGS_ANNOTATION).unwrap_or_default();
    let settings: Value = serde_json::from_str(text).unwrap_or_default();
    for path in PUBLIC_SETTINGS {
        if let Some(value) = json::at(&settings, path) {
            json::set(&mut shown, path, value.clone());
        }
    }
    shown
}

/// Returns a Cluster in Argo CD's format with all of its APIs, which its facts may abbreviate.
async fn with_all_apis(gate: &ArgoRequest<'_>, cluster: &Value) -> Result<Value, ArgoError> {
    let mut shown = to_argo_cluster(cluster);
    if let Some(digest) = KnownApis::blob_in(ClusterRef::new(cluster).status().facts().as_json()) {
        let backend = std::sync::Arc::clone(&gate.api.context.backend);
        let read = move || serde_json::from_str::<KnownApis>(&backend.detail(&digest)?).ok();
        let Ok(Some(known)) = tokio::task::spawn_blocking(read).await else {
            return Err(ArgoError::new(Code::Unavailable, UNREADABLE_APIS));
        };
        json::set(&mut shown, &["info", "apiVersions"], known.names().into());
    }
    Ok(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_version_comes_from_the_agent() {
        let cluster = json!({"metadata": {"name": "east"}, "status": {"facts": {"kubernetesVersion": "v1.34.1"}}});
        let shown = to_argo_cluster(&cluster);
        assert_eq!((&shown["serverVersion"], &shown["info"]["serverVersion"]), (&json!("v1.34.1"), &json!("v1.34.1")));
    }
}
