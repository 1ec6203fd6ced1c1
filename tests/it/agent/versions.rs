//! Tests that an agent follows the versions of a CRD on a real API server, and finds the resources that Argo CD has left.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_model::status::SyncStatus;
use windlass_tests::{ControlPlane, WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::{
    hub::{FakeHub, FakeHubState},
    lifecycle::{automated, config_map, start_agent},
};

/// Returns a CRD whose versions each have one more field than the one before. Those below `first_served` are not served.
fn definition(count: usize, first_served: usize) -> Value {
    let version = |number: usize| {
        let fields: Value = (1..=number).map(|field| (format!("f{field}"), json!({"type": "string"}))).collect();
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}});
        json!({"name": format!("v{number}"), "served": number >= first_served, "storage": number == count,
            "schema": {"openAPIV3Schema": schema}})
    };
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"},
            "versions": Vec::from_iter((1..=count).map(version))}})
}

fn widget(version: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("example.com/{version}"), "kind": "Widget", "metadata": {"name": "one"}, "spec": spec})
}

#[test]
fn an_agent_follows_the_versions_of_a_custom_resource() -> Result<()> {
    scenario(async {
        let (plane, folder) = (ControlPlane::start("versions").await?, Workdir::new("agent-versions")?);
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        let agent = start_agent(&hub, folder.path(), &plane);
        for manifests in [
            vec![definition(1, 1), widget("v1", json!({"f1": "a"}))],
            vec![definition(2, 1), widget("v2", json!({"f1": "a", "f2": "b"}))],
        ] {
            let bundle = world.assign("shop", &manifests, automated());
            world
                .receipt("shop", "the sync", |it| it.applied == Some(bundle.digest) && it.sync == SyncStatus::Synced)
                .await?;
        }
        world.change("shop", |assignment| assignment.policy.automated = None);
        world.acknowledged(world.generation()).await?;
        plane.apply(&definition(3, 3).to_string()).await?;
        wait_until(WAIT_DEADLINE, "an edit in the only served version", async || {
            let patch = ["patch", "widgets.v3.example.com", "one", "--type=merge", r#"--patch={"spec":{"f2":"x"}}"#];
            plane.kubectl(&patch).await.map(Some)
        })
        .await?;
        world.wait_for_detail("shop", "/spec/f2").await?;
        agent.stop().await
    })
}

#[test]
fn an_agent_lists_the_resources_that_argo_cd_has_left() -> Result<()> {
    scenario(async {
        let (plane, folder) = (ControlPlane::start("leftovers").await?, Workdir::new("agent-leftovers")?);
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "old"}});
        for (mut object, id) in [(config_map("one", "a"), "ConfigMap:default/one"), (secret, "Secret:default/old")] {
            object["metadata"]["annotations"] = json!({"argocd.argoproj.io/tracking-id": format!("shop:/{id}")});
            plane.apply(&object.to_string()).await?;
        }
        let world = FakeHubState::new()?;
        let hub = FakeHub::start(&world)?;
        world.assign("shop", &[config_map("one", "b")], automated());
        let agent = start_agent(&hub, folder.path(), &plane);
        world.wait_for_detail("shop", "LeftByArgoCd").await?;
        ensure!(plane.kubectl(&["get", "secret", "old"]).await.is_ok(), "the takeover has pruned a resource");
        agent.stop().await
    })
}
