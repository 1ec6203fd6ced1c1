//! Lists the resources that the changed Applications own and that their manifests lack.
//!
//! The diff does not show those that left the manifests earlier, or those that a new Application adopts by its name.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, bail};
use tokio::time::timeout;
use windlass_engine::{
    Metadata as _,
    site::plan::{ImportEffects, bundles_to_apply, prune_preview},
    tracking,
};
use windlass_model::manifest::ResourceKey;

use super::changes::resources;
use crate::{
    checkpoint::{Checkpoint, RestoredState},
    cluster::{self, ClusterError, ClusterPort, Freshness},
    config::ClusterConfig,
    limits::Limits,
    site::Site,
};

/// The time allowed for listing the cluster's objects.
const SEARCH_DEADLINE: Duration = Duration::from_secs(120);

/// The live resources of Applications by their tracking name, or the reason why they are unknown.
pub(super) type AdoptedResources = Result<BTreeMap<String, BTreeSet<ResourceKey>>, String>;

/// Searches the cluster for the resources of the Applications that the agent has not synced yet.
pub(super) async fn find_adopted(site: &Site, effects: &ImportEffects) -> anyhow::Result<AdoptedResources> {
    let stored = site.checkpoint.run(Checkpoint::restore).await?;
    let new = effects.changed_assignments().filter(|it| {
        stored.resume.get(&(it.application.clone(), it.uid.clone())).is_none_or(|point| point.applied.is_none())
    });
    let names: BTreeSet<String> = new.map(|assignment| assignment.tracking_name.clone()).collect();
    if names.is_empty() {
        return Ok(Ok(BTreeMap::new()));
    }
    let search = async {
        match (&site.running, &site.config.cluster) {
            (Some(running), _) => search(running.port.as_ref(), &names).await,
            // The user's default kubeconfig may be for another cluster.
            (None, config @ (ClusterConfig::Kubeconfig { path: Some(_), .. } | ClusterConfig::InCluster)) => {
                let port = Box::pin(cluster::connect(config, &site.config.limits)).await?;
                search(&port, &names).await
            }
            (None, _) => bail!("no agent is running; start it, or pass its --config"),
        }
    };
    let found = timeout(SEARCH_DEADLINE, Box::pin(search)).await.context("the API server did not respond");
    Ok(found.and_then(std::convert::identity).map_err(|error| format!("{error:#}")))
}

async fn search(
    port: &dyn ClusterPort,
    names: &BTreeSet<String>,
) -> anyhow::Result<BTreeMap<String, BTreeSet<ResourceKey>>> {
    let (discovery, mut found) = (port.discovery(Freshness::Cached).await?, BTreeMap::<_, BTreeSet<_>>::new());
    for resource in discovery.preferred().filter(|resource| resource.watchable) {
        // The resources that Argo CD has created lack the owner label, so no selector finds them.
        let objects = match port.list_packed(resource, "", "", |object| object.without_content()).await {
            Ok(objects) => objects,
            Err(error @ (ClusterError::Unreachable(_) | ClusterError::Timeout(_))) => return Err(error.into()),
            Err(error) if error.is_unauthorized() => return Err(error.into()),
            // The agent does not discover the objects of a kind that it cannot list.
            Err(_) => continue,
        };
        for object in objects.iter().filter(|object| !tracking::is_controlled(*object)) {
            if let Some(name) = tracking::tracked_by(object).filter(|name| names.contains(*name)) {
                found.entry(name.to_owned()).or_default().insert(object.key());
            }
        }
    }
    Ok(found)
}

/// Returns a paragraph for each changed Application that owns resources which its manifests lack.
pub(super) fn describe(
    effects: &ImportEffects,
    (stored, adopted): (&RestoredState, &AdoptedResources),
    disk: &Checkpoint,
    limits: &Limits,
) -> Vec<String> {
    let unknown = adopted.as_ref().err().map(|reason| {
        format!("\nWarning: cannot list the existing resources that new Applications adopt and may prune: {reason}\n")
    });
    let paragraphs = effects.changed_assignments().filter_map(|assignment| {
        let point = stored.resume.get(&(assignment.application.clone(), assignment.uid.clone()));
        let mut live: BTreeSet<_> =
            point.into_iter().flat_map(|it| it.inventory.iter()).map(|item| ResourceKey::clone(&item.key)).collect();
        // A new agent looks for the resources that its predecessor reported.
        let last = effects.rules.of(&assignment.application, &assignment.uid).last.filter(|_| point.is_none());
        live.extend(last.iter().flat_map(|last| last.resources.keys()).cloned());
        live.extend(adopted.iter().filter_map(|found| found.get(&assignment.tracking_name)).flatten().cloned());
        // No sync prunes the Jobs of rollout checks.
        live.retain(|key| point.is_none_or(|it| it.job_runs.iter().all(|run| *run.job != *key)));
        // An unreadable bundle is not applied.
        let bundles = bundles_to_apply(assignment).into_iter().filter_map(|it| resources(disk, Some(it), limits).ok());
        let bundles: Vec<BTreeSet<ResourceKey>> = bundles.map(|bundle| bundle.into_keys().collect()).collect();
        let prunable = prune_preview(live, &assignment.namespace, &bundles);
        let lines: Vec<String> = prunable.iter().map(|key| format!("  {key}\n")).collect();
        let application = &assignment.application;
        (!lines.is_empty()).then(|| format!("\n{application}: a sync that prunes may delete:\n{}", lines.concat()))
    });
    let mut paragraphs: Vec<String> = paragraphs.collect();
    if !paragraphs.is_empty() {
        paragraphs.push(format!("\n{}\n", windlass_model::status::FORECAST_LIMITS));
    }
    unknown.into_iter().chain(paragraphs).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::manifest::TRACKING_ANNOTATION;

    use super::*;
    use crate::cluster::{EmbeddedCluster, Target, Write, WriteOptions};

    #[tokio::test]
    async fn the_resources_of_an_earlier_application_with_the_same_name_are_found() {
        let port = EmbeddedCluster::new(0);
        let resource = port.discovery(Freshness::Cached).await.unwrap().find("", "Namespace", None).unwrap().clone();
        for name in ["shop", "till"] {
            let metadata =
                json!({"name": name, "annotations": {TRACKING_ANNOTATION: format!("{name}:/Namespace:/{name}")}});
            let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
            let target = Target { resource: resource.clone(), namespace: String::new(), name: name.to_owned() };
            port.write(&target, Write::Create(&object), WriteOptions::default()).await.unwrap();
        }
        let found = search(&port, &BTreeSet::from(["shop".to_owned()])).await.unwrap();
        assert_eq!(Vec::from_iter(found.values().flatten().map(ToString::to_string)), ["Namespace shop"]);
    }
}
