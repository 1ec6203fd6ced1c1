//! Tests a canary of the real Argo Rollouts controller inside a gated rollout.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{GitRepo, Process, WAIT_DEADLINE, Workdir, built, scenario, wait_until};

use crate::{
    fleet::{Fleet, same},
    rollbacks::{create_gated, until_phase},
};

fn push_canary(repository: &GitRepo, image: &str) -> Result<()> {
    let labels = json!({"app": "web"});
    let pauses = [(20, json!({})), (60, json!({"duration": "1h"})), (80, json!({}))];
    let steps =
        Vec::from_iter(pauses.iter().flat_map(|(weight, it)| [json!({"setWeight": weight}), json!({"pause": it})]));
    let rollout = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout", "metadata": {"name": "web"},
        "spec": {
            "replicas": 5, "selector": {"matchLabels": labels}, "strategy": {"canary": {"steps": steps}},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": image}]}},
        },
    });
    repository.write("web.json", &rollout.to_string())?;
    repository.commit_and_push(image).map(drop)
}

/// Waits until the controller reports this phase and step for `image`, and returns the canary.
async fn until_canary(fleet: &Fleet, image: &str, phase: &str, step: u64) -> Result<Value> {
    wait_until(WAIT_DEADLINE, format!("the canary of {image} to be {phase} at step {step}"), async || {
        let request = http::Request::get("/apis/argoproj.io/v1alpha1/namespaces/shop/rollouts/web").body(Vec::new())?;
        let canary: Value = fleet.first()?.plane.client().request(request).await?;
        same(&canary, "/spec/template/spec/containers/0/image", image)?;
        same(&canary, "/status/observedGeneration", canary["metadata"]["generation"].to_string())?;
        same(&canary, "/status/phase", phase)?;
        same(&canary, "/status/currentStepIndex", step)?;
        Ok(Some(canary))
    })
    .await
}

/// Runs an action once the controller is idle. After a write, it replaces its cached canary, and so loses a newer patch.
async fn run_action(fleet: &Fleet, controller: &Process, action: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, "an idle controller", async || {
        let get = ["get", "-n", "shop", "rollout/web", "-o", "jsonpath={.metadata.resourceVersion}"];
        let version = format!("resourceVersion={} ", fleet.first()?.plane.kubectl(&get).await?.trim());
        let is_idle = |line: &str| line.contains("No status changes") && line.contains(&version);
        Ok(controller.log()?.lines().any(is_idle).then_some(()))
    })
    .await?;
    let (code, printed) = fleet.hub.windlass(&["app", "actions", "run", "shop", action, "--kind", "Rollout"]).await?;
    ensure!(code == 0, "{action}: {printed}");
    Ok(())
}

#[test]
fn a_paused_canary_waits_for_its_actions_and_an_abort_rolls_back() -> Result<()> {
    scenario(async {
        let program = built("rollouts", "rollouts-controller")?;
        let (fleet, home) = (Fleet::start(["east"]).await?, Workdir::new("argo-rollouts")?);
        let (plane, repository) = (&fleet.first()?.plane, fleet.repository("shop")?);
        let crds = program.with_file_name("crds");
        plane.kubectl(&["create", "--kustomize", crds.to_str().context("the path of the CRDs")?]).await?;
        let mut command = Command::new(&program);
        // The controller would listen on all interfaces, and keeps running if it cannot.
        command.args(["--leader-elect=false", "--metricsPort=-1", "--healthzPort=-1", "--kubeconfig"]);
        command.arg(plane.kubeconfig()).env("POD_NAMESPACE", "default");
        let controller = Process::start("argo-rollouts", home.path(), command)?.into_peer();
        push_canary(&repository, "web:1")?;
        create_gated(&fleet, &repository, json!({"minReady": "0s"})).await?;
        until_phase(&fleet, "Succeeded", 1).await?;

        push_canary(&repository, "web:2")?;
        until_canary(&fleet, "web:2", "Paused", 1).await?;
        fleet.hub.until("shop", |application| same(application, "/status/health/status", "Suspended")).await?;
        until_phase(&fleet, "Progressing", 1).await?;
        run_action(&fleet, &controller, "resume").await?;
        until_canary(&fleet, "web:2", "Paused", 3).await?;
        run_action(&fleet, &controller, "skip-current-step").await?;
        until_canary(&fleet, "web:2", "Paused", 5).await?;
        run_action(&fleet, &controller, "promote-full").await?;
        until_phase(&fleet, "Succeeded", 2).await?;
        let stable = until_canary(&fleet, "web:2", "Healthy", 6).await?["status"]["stableRS"].clone();

        push_canary(&repository, "web:3")?;
        until_canary(&fleet, "web:3", "Paused", 1).await?;
        run_action(&fleet, &controller, "abort").await?;
        until_phase(&fleet, "RolledBack", 1).await?;
        same(&until_canary(&fleet, "web:2", "Healthy", 6).await?, "/status/stableRS", stable)?;

        run_action(&fleet, &controller, "restart").await?;
        wait_until(WAIT_DEADLINE, "the restart", async || {
            Ok(until_canary(&fleet, "web:2", "Healthy", 6).await?.pointer("/status/restartedAt").cloned())
        })
        .await?;
        Ok(())
    })
}
