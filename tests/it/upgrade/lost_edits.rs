//! Tests that an upgraded agent finds the edits that its predecessor did not write, and leaves them to a user.

use std::{fs, os::unix::fs::symlink};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{Workdir, scenario};

use super::{hub_of_0_2, no_writes::link_current_build};
use crate::fleet::{AgentOptions, Fleet, FleetBuilder, automated, same};

const HUB: &str = "windlass-hub";
const AGENT: &str = "windlass-agent";
const CONTEXT: &str = "/spec/template/spec/containers/0/securityContext";

/// Returns a Deployment whose CPU request and `hostNetwork` the API server stores differently.
fn deployment(name: &str, context: &Value) -> String {
    let container =
        json!({"name": "main", "image": "web:1", "resources": {"requests": {"cpu": 0.5}}, "securityContext": context});
    let template =
        json!({"metadata": {"labels": {"app": name}}, "spec": {"hostNetwork": false, "containers": [container]}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}).to_string()
}

/// Replaces the agent's process and checkpoint, and keeps its keys, as the replacement of its Pod does.
async fn replace_pod(fleet: &mut Fleet) -> Result<()> {
    let site = &mut fleet.sites[0];
    site.agent.terminate().await?;
    for folder in ["data/state", "data/blobs"] {
        fs::remove_dir_all(site.directory().join(folder))?;
    }
    site.agent.restart()
}

async fn await_unapplied_edits(fleet: &Fleet, revision: &str) -> Result<()> {
    let is_found = |application: &Value| {
        same(application, "/status/sync/revision", revision)?;
        same(application, "/status/sync/status", "OutOfSync")?;
        let conditions = application["status"]["conditions"].as_array().cloned().unwrap_or_default();
        ensure!(conditions.len() == 1 && conditions[0]["type"] == "UnappliedEdits");
        same(application, "/status/operationState/phase", "Succeeded")
    };
    fleet.hub.until("shop", is_found).await.map(drop)
}

#[test]
fn a_lost_edit_waits_for_a_manual_sync() -> Result<()> {
    let Some(released) = hub_of_0_2() else { return Ok(()) };
    let folder = Workdir::new("lost-edits")?;
    // The current hub refuses an agent of that version, so both are upgraded.
    let (hub, agent) = (folder.join(HUB), folder.join(AGENT));
    symlink(&released, &hub)?;
    symlink(released.with_file_name(AGENT), &agent)?;
    scenario(async {
        let options = AgentOptions { binary: Some(agent.clone()), ..AgentOptions::default() };
        let mut fleet = FleetBuilder::new().hub_program(hub.clone()).start_fleet(["east"], options).await?;
        let repository = fleet.repository("shop")?;
        let (plain, hardened) = (json!({"runAsUser": 1}), json!({"runAsUser": 1, "allowPrivilegeEscalation": false}));
        for name in ["web", "worker"] {
            repository.write(&format!("{name}.json"), &deployment(name, &plain))?;
        }
        fleet.hub.apply(&fleet.application("shop", &repository, ".", automated(true, true))?).await?;
        fleet.hub.settled("shop", &repository.commit_and_push("deploy")?).await?;
        repository.write("web.json", &deployment("web", &hardened))?;
        let lost = repository.commit_and_push("harden web")?;
        fleet.hub.settled("shop", &lost).await?;
        let before = fleet.first()?.look.list("deployments", "shop").await?;

        link_current_build(&hub, HUB)?;
        fleet.hub.restart().await?;
        link_current_build(&agent, AGENT)?;
        replace_pod(&mut fleet).await?;
        await_unapplied_edits(&fleet, &lost).await?;
        ensure!(fleet.first()?.look.list("deployments", "shop").await? == before, "the upgrade changed a resource");
        let (_, listed) =
            fleet.hub.windlass(&["app", "list", "-A", "--condition", "UnappliedEdits", "-o", "name"]).await?;
        ensure!(listed.contains("shop"), "{listed}");
        let (code, diff) = fleet.hub.windlass(&["app", "diff", "shop"]).await?;
        ensure!(code == 1 && diff.contains("allowPrivilegeEscalation: false") && !diff.contains("worker"), "{diff}");

        repository.write("worker.json", &deployment("worker", &hardened))?;
        let other = repository.commit_and_push("harden worker")?;
        replace_pod(&mut fleet).await?;
        let site = fleet.first()?;
        site.look.until("deployments", "shop", "worker", |it| same(it, CONTEXT, hardened.clone())).await?;
        await_unapplied_edits(&fleet, &other).await?;
        site.plane.kubectl(&["-n", "shop", "set", "image", "deployment/web", "main=web:2"]).await?;
        let image = "/spec/template/spec/containers/0/image";
        let web = site.look.until("deployments", "shop", "web", |it| same(it, image, "web:1")).await?;
        same(&web, CONTEXT, plain)?;
        await_unapplied_edits(&fleet, &other).await?;

        let (code, output) = fleet.hub.windlass(&["app", "sync", "shop"]).await?;
        ensure!(code == 0, "{output}");
        fleet.hub.settled("shop", &other).await?;
        same(&site.look.get("deployments", "shop", "web").await?, CONTEXT, hardened)
    })
}
