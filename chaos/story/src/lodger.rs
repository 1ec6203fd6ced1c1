//! A tenant whose cluster has the label with which the platform selects the clusters for its Secret. An administrator later
//! deletes the tenant, and leaves the cluster.

use anyhow::Result;
use reqwest::Method;
use serde_json::{Value, json};
use windlass_test_host::{START_DEADLINE, wait_until};

use crate::{
    blueprint::EAST,
    hub::path_of,
    manifests::{ARGO, LODGER, REGISTRY, merged, open_project},
    repository::Repository,
    site::Site,
    teams::object,
    world::World,
};

fn project() -> Value {
    let fields = json!({"metadata": {"annotations": {"windlass.io/tenant": "true"}},
        "spec": {"permitOnlyProjectScopedClusters": true}});
    merged(object(ARGO, "AppProject", "argocd", LODGER), &fields)
}

/// Starts the tenant's cluster, and deploys the Secret. Returns when a cluster of the platform has it.
pub(crate) fn start(world: &World) -> Result<Site> {
    let labelled = json!({"metadata": {"labels": {REGISTRY: "yes"}}});
    world.apply(&project())?;
    let cluster = merged(json!({"metadata": {"name": LODGER}, "spec": {"project": LODGER}}), &labelled);
    let site = world.start_site(&world.hub.token, &cluster)?;
    world.wait_for_connection(LODGER, true)?;
    world.patch_cluster(EAST, &labelled)?;

    let mut repository = Repository::create(&world.directory, REGISTRY)?;
    let secret = merged(object("v1", "Secret", REGISTRY, REGISTRY), &json!({"data": {"password": "cHVsbA=="}}));
    repository.add([(format!("{REGISTRY}/secret.yaml"), secret.to_string())])?;
    let destinations = json!([{"name": "*", "server": "*", "namespace": REGISTRY}]);
    world.apply(&merged(open_project(REGISTRY), &json!({"spec": {"destinations": destinations}})))?;
    let template = json!({"metadata": {"name": REGISTRY.to_owned() + "-{{name}}"},
        "spec": {"project": REGISTRY, "source": {"repoURL": repository.url, "targetRevision": "main", "path": REGISTRY},
            "destination": {"name": "{{name}}", "namespace": REGISTRY},
            "syncPolicy": {"automated": {"prune": true}, "syncOptions": ["CreateNamespace=true"]}}});
    let generator = json!({"clusters": {"selector": {"matchLabels": {REGISTRY: "yes"}}}});
    let spec = json!({"spec": {"generators": [generator], "template": template}});
    world.apply(&merged(object(ARGO, "ApplicationSet", "argocd", REGISTRY), &spec))?;
    let east = &world.site(EAST)?.cluster;
    world.runtime.block_on(wait_until(START_DEADLINE, "the platform's Secret", async || {
        Ok((!east.secret(REGISTRY, REGISTRY).is_null()).then_some(()))
    }))?;
    Ok(site)
}

/// Deletes the tenant's project as kubectl does. It may be gone already, or a restore may have brought it back.
pub(crate) fn delete(world: &World) -> Result<()> {
    let path = path_of(&project());
    world.runtime.block_on(world.hub.request(&world.hub.token, Method::DELETE, &path, &Value::Null)).map(drop)
}
