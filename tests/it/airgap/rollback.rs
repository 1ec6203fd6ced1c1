//! Rollbacks at an air-gapped site, and what the hub learns of them from reports.

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{Centre, Plant};

/// Carries reports until the rollout of `commit` is in `phase`.
async fn await_rollout(centre: &Centre, plant: &Plant, commit: &str, phase: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("a rollout that is {phase}"), async || {
        centre.carry_report(plant, &[]).await?;
        let rollouts = centre.hub.look.list("rollouts", "argocd").await?;
        let is_there = rollouts.iter().any(|it| it["spec"]["revision"] == commit && it["status"]["phase"] == phase);
        ensure!(is_there, "{}", json!(rollouts));
        Ok(Some(()))
    })
    .await
}

/// Exports `commit` and imports it at the site.
async fn deliver(centre: &Centre, plant: &Plant, commit: &str) -> Result<()> {
    centre.hub.push_event(centre.repository.url(), commit).await?;
    let (export, _) = centre.export(plant, "out", commit).await?;
    plant.import(&export, &[]).await.map(drop)
}

/// Waits until a dry run of `rollback` prints `line`.
async fn await_dry_run(plant: &Plant, line: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, line, async || {
        let printed = plant.run(&["rollback", "--dry-run"]).await?;
        ensure!(printed.contains(line), "{printed}");
        Ok(Some(()))
    })
    .await
}

#[test]
fn a_site_rolls_back_on_request_and_after_a_failure() -> Result<()> {
    scenario(async {
        let centre = Centre::start().await?;
        let first = centre.commit("one")?;
        let mut plant = centre.enrol("plant-7").await?;
        plant.start(&["--air-gapped", "--cluster", "embedded"]).await?;
        deliver(&centre, &plant, &first).await?;
        centre.await_synced(&plant, &first).await?;
        let refused = plant.run(&["rollback"]).await.map_err(|error| format!("{error:#}"));
        ensure!(refused.as_ref().is_err_and(|message| message.contains("no earlier healthy version")), "{refused:?}");

        let second = centre.commit("two")?;
        deliver(&centre, &plant, &second).await?;
        centre.await_synced(&plant, &second).await?;
        let printed = plant.run(&["rollback"]).await?;
        ensure!(printed.contains(&format!("rolled back from {second} to {first}")), "{printed}");
        wait_until(WAIT_DEADLINE, "the rollback in the history", async || {
            centre.carry_report(&plant, &[]).await?;
            let status = centre.hub.look.get("applications", "argocd", "plant-7").await?["status"].clone();
            let history = status["history"].as_array().cloned().unwrap_or_default();
            ensure!(history.len() == 3 && history[2]["revision"] == first.as_str(), "{status}");
            ensure!(status["operationState"]["phase"] == "Failed", "{status}");
            Ok(Some(()))
        })
        .await?;
        plant.start(&["--air-gapped", "--cluster", "embedded"]).await?;
        await_dry_run(&plant, &format!("already rolled back to {first}")).await?;
        centre.carry_report(&plant, &[]).await?;
        plant.run(&["rollback", "plant-7", "--cancel"]).await?;
        centre.await_synced(&plant, &second).await?;
        let printed = plant.run(&["sync", "plant-7"]).await?;
        ensure!(printed.contains(&format!("synced to {second}")), "{printed}");
        let status = plant.run(&["status"]).await?;
        ensure!(status.contains("argocd/plant-7") && status.contains("Healthy"), "{status}");
        centre.carry_report(&plant, &[]).await?;
        let audit = centre.run(&["audit", "list"]).await?;
        ensure!(audit.lines().filter(|line| line.contains("site:plant-7")).count() == 3, "{audit}");
        deliver(&centre, &plant, &second).await?;
        let refused = plant.run(&["rollback"]).await.map_err(|error| format!("{error:#}"));
        ensure!(refused.as_ref().is_err_and(|message| message.contains("deployed no revision")), "{refused:?}");

        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy",
            "metadata": {"name": "careful", "namespace": "argocd"}, "spec": {"deadline": "5s"},
        });
        centre.hub.apply(&policy).await?;
        let annotations = json!({"windlass.io/rollout-policy": "careful"});
        centre.hub.patch("plant-7", &json!({"metadata": {"annotations": annotations}})).await?;
        let pod =
            json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "bad"}]}});
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
            "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": pod},
        });
        centre.repository.write("web/deployment.yaml", &deployment.to_string())?;
        let broken = centre.commit("three")?;
        deliver(&centre, &plant, &broken).await?;
        await_dry_run(&plant, &format!("already rolled back to {second}")).await?;
        await_rollout(&centre, &plant, &broken, "RolledBack").await?;
        let explained = centre.run(&["rollout", "explain", "plant-7"]).await?;
        ensure!(explained.contains("rolled back at the site"), "{explained}");

        // The export with the hub's own rollback ends the site's.
        deliver(&centre, &plant, &second).await?;
        wait_until(WAIT_DEADLINE, "the end of the site's rollback", async || {
            centre.carry_report(&plant, &[]).await?;
            let status = centre.hub.look.get("applications", "argocd", "plant-7").await?["status"].clone();
            let conditions = status["conditions"].to_string();
            ensure!(status["health"]["status"] == "Healthy" && !conditions.contains("RolledBackAtSite"), "{status}");
            Ok(Some(()))
        })
        .await
    })
}

#[test]
fn a_named_root_replaces_the_roots_that_a_site_trusts() -> Result<()> {
    scenario(async {
        let centre = Centre::start().await?;
        let commit = centre.commit("one")?;
        let plant = centre.enrol("plant-7").await?;
        deliver(&centre, &plant, &commit).await?;
        let printed = centre.run(&["cluster", "add", "plant-8", "--air-gapped"]).await?;
        let pin = printed.split_whitespace().find(|word| word.starts_with("sha256:")).unwrap_or_default();
        let (export, _) = centre.export(&plant, "out", &commit).await?;
        plant.refuses(&export, &["--trust-root", &format!("sha256:{}", "0".repeat(64))], "foreign").await?;
        plant.import(&export, &["--trust-root", pin]).await.map(drop)
    })
}
