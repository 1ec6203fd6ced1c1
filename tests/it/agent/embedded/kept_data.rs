//! Tests that the deletion of an Application takes neither other data nor the agent with it.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_agent::cluster::EmbeddedCluster;
use windlass_engine::{DryRun, Metadata as _};
use windlass_formats::time::Millis;
use windlass_model::manifest::{self, ResourceKey};
use windlass_protocol::{
    message::Cascade,
    rules::{ApplicationRules, ClusterRules},
};
use windlass_tests::{Workdir, scenario};

use crate::agent::{
    hub::{FakeHub, FakeHubState},
    lifecycle::{automated, deployment},
};

fn object(kind: &str, namespace: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": namespace}})
}

fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

fn claim(namespace: &str) -> Value {
    let mut claim = object("PersistentVolumeClaim", namespace, "orders");
    claim["spec"] = json!({"resources": {"requests": {"storage": "1Gi"}}});
    claim
}

fn named(name: &str) -> Value {
    let mut claim = claim("default");
    claim["metadata"]["name"] = json!(name);
    claim
}

fn stateful_set(name: &str) -> Value {
    let mut database = deployment("db:1");
    database["kind"] = json!("StatefulSet");
    database["metadata"]["name"] = json!(name);
    database["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
    database
}

/// Returns a hub whose Application `shop` is a preview.
fn world_with_a_preview() -> Result<Arc<FakeHubState>> {
    let (world, now) = (FakeHubState::new()?, Millis::parse_rfc3339("2026-01-01T00:00:00Z").context("a time")?);
    let preview =
        ApplicationRules { uid: "uid-shop".to_owned(), preview_since: Some(now), ..ApplicationRules::default() };
    let rules = ClusterRules { applications: [("argocd/shop".to_owned(), preview)].into(), ..ClusterRules::default() };
    world.set_schedule(now, rules.document()?);
    Ok(world)
}

/// Returns an object unless it is gone or being deleted.
fn live(cluster: &EmbeddedCluster, manifest: &Value) -> Option<Value> {
    let found = cluster.with(|cluster| cluster.get(&ResourceKey::of(manifest)).map(|object| Value::clone(object)));
    found.filter(|object| !object.is_terminating())
}

#[test]
fn a_deleted_application_keeps_each_namespace_with_other_data() -> Result<()> {
    scenario(async {
        let (folder, cluster) = (Workdir::new("agent-kept-data")?, EmbeddedCluster::new(21));
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let mut manifests = ["own", "claims", "databases", "settings"].map(namespace).to_vec();
        manifests.push(claim("own"));
        let bundle = world.assign("shop", &manifests, automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "the first sync", |receipt| receipt.applied == Some(bundle.digest)).await?;

        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "databases.example.com"},
            "spec": {
                "group": "example.com", "scope": "Namespaced", "names": {"kind": "Database", "plural": "databases"},
                "versions": [{"name": "v1"}],
            },
        });
        let mut database = object("Database", "databases", "orders");
        database["apiVersion"] = json!("example.com/v1");
        // An owner without data must not hide the data below it.
        let owner =
            cluster.with(|cluster| cluster.apply(&object("ConfigMap", "databases", "owner"), "kubectl", DryRun::No))?;
        database["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner["metadata"]["uid"]}]);
        for other in [&definition, &database, &claim("claims"), &object("ConfigMap", "settings", "notes")] {
            windlass_tests::wait_until(windlass_tests::WAIT_DEADLINE, "an object of another tool", async || {
                cluster.with(|cluster| cluster.apply(other, "kubectl", DryRun::No))?;
                Ok(Some(()))
            })
            .await?;
        }
        world.end("shop", Cascade::Background);
        let kept = world.ended("shop").await?;
        ensure!(kept == "Namespace claims, Namespace databases", "the report names {kept:?}");

        for (name, data) in [("claims", claim("claims")), ("databases", database)] {
            ensure!(live(&cluster, &data).is_some(), "the data in {name} was deleted");
            let kept = live(&cluster, &namespace(name)).with_context(|| format!("{name} was deleted"))?;
            let reason = manifest::annotation(&kept, "windlass.io/kept").unwrap_or_default();
            ensure!(reason.contains("shop"), "{name} does not show why it was kept: {kept}");
        }
        for name in ["own", "settings"] {
            ensure!(live(&cluster, &namespace(name)).is_none(), "{name} was kept without other data");
        }
        agent.stop().await
    })
}

#[test]
fn an_agent_does_not_delete_itself_with_its_application() -> Result<()> {
    scenario(async {
        let (folder, cluster) = (Workdir::new("agent-kept-self")?, EmbeddedCluster::new(22));
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let own = hub.agent_config(folder.path()).namespace;
        let parts = [namespace(&own), object("ServiceAccount", &own, "windlass-agent")];
        let other = object("ConfigMap", &own, "dashboard");
        let bundle = world.assign("agent", &[parts.as_slice(), std::slice::from_ref(&other)].concat(), automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("agent", "the first sync", |receipt| receipt.applied == Some(bundle.digest)).await?;
        world.end("agent", Cascade::Background);
        world.ended("agent").await?;
        ensure!(parts.iter().all(|part| live(&cluster, part).is_some()), "the agent deleted a part of itself");
        ensure!(live(&cluster, &other).is_none(), "the other resource was not deleted");
        agent.stop().await
    })
}

#[test]
fn a_deleted_preview_takes_its_own_claims_and_no_volume_of_another_claim() -> Result<()> {
    scenario(async {
        let (folder, cluster) = (Workdir::new("agent-kept-claims")?, EmbeddedCluster::new(23));
        let world = world_with_a_preview()?;
        let hub = FakeHub::start(&world)?;
        let volume = |claim: &str| {
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": claim},
                "spec": {"claimRef": {"namespace": "default", "name": claim}}})
        };
        let database = stateful_set("web");
        let mut early = named("own");
        early["metadata"]["annotations"] = json!({"argocd.argoproj.io/sync-wave": "-1"});
        let bundle = world.assign("shop", &[database, early, volume("own"), volume("theirs")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "the first sync", |receipt| receipt.applied == Some(bundle.digest)).await?;
        let mut marked = named("data-web-1");
        marked["metadata"]["annotations"] = json!({"helm.sh/resource-policy": "keep"});
        for other in [&named("theirs"), &named("data-web-0"), &marked] {
            cluster.with(|cluster| cluster.apply(other, "kube-controller-manager", DryRun::No))?;
        }
        world.end("shop", Cascade::Background);
        let kept = world.ended("shop").await?;
        ensure!(kept == "PersistentVolume theirs", "the report names {kept:?}");
        for (object, stays) in
            [(volume("theirs"), true), (marked, true), (volume("own"), false), (named("data-web-0"), false)]
        {
            ensure!(live(&cluster, &object).is_some() == stays, "{object}");
        }
        agent.stop().await
    })
}

#[test]
fn a_preview_renames_its_stateful_set_without_an_approval_and_leaves_no_claim() -> Result<()> {
    scenario(async {
        let (folder, cluster) = (Workdir::new("agent-renamed-preview")?, EmbeddedCluster::new(24));
        let world = world_with_a_preview()?;
        let hub = FakeHub::start(&world)?;
        let bundle = world.assign("shop", &[stateful_set("old")], automated());
        let agent = hub.start_agent(folder.path(), &cluster);
        world.receipt("shop", "the first sync", |receipt| receipt.applied == Some(bundle.digest)).await?;
        for other in [&named("data-old-0"), &named("theirs")] {
            cluster.with(|cluster| cluster.apply(other, "kube-controller-manager", DryRun::No))?;
        }
        let bundle = world.assign("shop", &[stateful_set("new")], automated());
        world.receipt("shop", "the renaming", |receipt| receipt.applied == Some(bundle.digest)).await?;
        windlass_tests::wait_until(windlass_tests::WAIT_DEADLINE, "the prune", async || {
            Ok(live(&cluster, &stateful_set("old")).is_none().then_some(()))
        })
        .await?;
        ensure!(live(&cluster, &named("data-old-0")).is_none(), "the claim of the old StatefulSet stays");
        ensure!(live(&cluster, &named("theirs")).is_some(), "another claim was deleted");
        agent.stop().await
    })
}
