//! Tests that the values in a cluster's ConfigMap reach the Applications on that cluster, and no others.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_engine::DryRun;
use windlass_hub_core::{
    ObjectKey,
    command::{Part, Write},
};
use windlass_model::resource::Kind;
use windlass_tests::{GitRepo, GitServer, WAIT_DEADLINE, scenario, wait_until};

use crate::embedded::{InProcessAgent, InProcessFleet};

fn application(name: &str, repository: &GitRepo) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
        "spec": {
            "project": "default",
            "source": {
                "repoURL": repository.url(), "path": ".", "targetRevision": "main",
                "clusterValues": {"substitute": ["DOMAIN"]},
            },
            "destination": {"name": name, "namespace": "web"},
            "syncPolicy": {"automated": {}, "syncOptions": ["CreateNamespace=true"]},
        },
    })
}

fn publish(agent: &InProcessAgent, domain: &str) -> Result<()> {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "windlass-system"}});
    let metadata = json!({"name": "windlass-values", "namespace": "windlass-system"});
    let values = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"DOMAIN": domain}});
    for object in [namespace, values] {
        agent.cluster.with(|cluster| cluster.apply(&object, "terraform", DryRun::No))?;
    }
    Ok(())
}

fn cluster(fleet: &InProcessFleet, name: &str) -> Result<Value> {
    Ok(fleet.node.replica.state().object(&ObjectKey::new(Kind::Cluster, "", name)).context("the Cluster")?.value())
}

async fn opt_in(fleet: &InProcessFleet, name: &str) -> Result<()> {
    let (key, mut object) = (ObjectKey::new(Kind::Cluster, "", name), cluster(fleet, name)?);
    object["spec"]["publishValues"] = json!(true);
    fleet.write(Write::Replace { key, part: Part::Main, body: object.to_string(), sealed: None }).await
}

fn host(agent: &InProcessAgent) -> Value {
    agent.config_map("web", "web").map(|map| map["data"]["host"].clone()).unwrap_or_default()
}

async fn deployed(agent: &InProcessAgent, expected: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, expected.to_owned(), async || Ok((host(agent) == expected).then_some(()))).await
}

async fn blocked(fleet: &InProcessFleet, name: &str, reason: &str) -> Result<()> {
    let check = |application: &Value| {
        ensure!(application["status"]["conditions"].to_string().contains(reason), "no {reason}");
        Ok(())
    };
    fleet.until(name, check).await.map(drop)
}

#[test]
fn cluster_values_reach_only_their_own_cluster_and_never_render_as_empty() -> Result<()> {
    scenario(async {
        let fleet = InProcessFleet::start(Duration::from_millis(200)).await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("web")?;
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"host": "web.${DOMAIN}"}});
        repository.write("web.yaml", &map.to_string())?;
        repository.commit_and_push("web")?;
        let east = fleet.join(1, "east", "https://east.example.com").await?;
        let west = fleet.join(2, "west", "https://west.example.com").await?;
        publish(&east, "east.example")?;
        publish(&west, "west.example")?;
        for name in ["east", "west"] {
            fleet.create(Kind::Application, &application(name, &repository)).await?;
            blocked(&fleet, name, "does not set spec.publishValues").await?;
        }

        opt_in(&fleet, "east").await?;
        deployed(&east, "web.east.example").await?;
        ensure!(
            host(&west).is_null() && cluster(&fleet, "west")?["status"]["values"].is_null(),
            "west has not opted in"
        );
        opt_in(&fleet, "west").await?;
        deployed(&west, "web.west.example").await?;

        publish(&east, "two words")?;
        publish(&west, "new.example,*.example")?;
        blocked(&fleet, "east", "a value must have").await?;
        deployed(&west, "web.new.example,*.example").await?;
        ensure!(host(&east) == "web.east.example", "the last release must stay");
        ensure!(!cluster(&fleet, "east")?.to_string().contains("two words"), "an invalid value has left the cluster");
        fleet.stop().await;
        Ok(())
    })
}
