//! Tests that an upgrade neither redeploys nor prunes an Application that the new version renders differently.
//!
//! These sources render differently since state version 7.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_model::{resource::ALLOW_UNRESOLVED_SECRETS_ANNOTATION, status::conditions};
use windlass_tests::{GitRepo, scenario};

use super::older_hub::OlderHub;
use crate::fleet::{Fleet, automated, same};

const CHART: &str = "apiVersion: v2\nname: shop\nversion: 1.0.0\n";
/// The Applications whose rendering changes with the upgrade. One is then synced manually, and the other gets a commit.
const CORRECTED: [&str; 2] = ["synced", "edited"];

fn config_map(name: &str, value: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {{value: '{value}'}}\n")
}

fn has_condition(application: &Value, kind: &str) -> bool {
    let conditions = application.pointer("/status/conditions").and_then(Value::as_array);
    conditions.into_iter().flatten().any(|condition| condition.get("type").is_some_and(|found| found == kind))
}

/// Writes a directory that state version 6 renders as a Helm chart, and later versions as a kustomization.
fn write_ambiguous(repository: &GitRepo, path: &str) -> Result<()> {
    repository.write(&format!("{path}/Chart.yaml"), CHART)?;
    repository.write(&format!("{path}/templates/a.yaml"), &config_map("from-chart", "1"))?;
    repository.write(&format!("{path}/kustomization.yaml"), "resources: [a.yaml]\n")?;
    repository.write(&format!("{path}/a.yaml"), &config_map("from-kustomization", "1"))
}

async fn deploys(fleet: &Fleet, name: &str, config_map: &str) -> Result<()> {
    let look = &fleet.first()?.look;
    ensure!(look.find("configmaps", name, config_map).await?.is_some(), "{name} has lost {config_map}");
    ensure!(look.list("configmaps", name).await?.iter().filter(|it| it.pointer("/data/value").is_some()).count() == 1);
    Ok(())
}

/// Waits until the hub and the agent have compared the newest commit, and checks that nothing was deployed.
async fn stays_held(fleet: &Fleet) -> Result<()> {
    for name in CORRECTED {
        let (code, _) = fleet.hub.windlass(&["app", "get", name, "--refresh"]).await?;
        ensure!(code == 0, "the refresh of {name} exits with {code}");
        let is_held = |application: &Value| {
            ensure!(has_condition(application, conditions::RENDERING_CHANGED), "no condition");
            same(application, "/status/resources/1/status", "OutOfSync")
        };
        fleet.hub.until(name, is_held).await?;
        deploys(fleet, name, "from-chart").await?;
    }
    Ok(())
}

async fn follows_the_kustomization(fleet: &Fleet, name: &str) -> Result<()> {
    fleet.first()?.look.until_gone("configmaps", name, "from-chart").await?;
    let application = fleet.hub.until(name, |it| same(it, "/status/sync/status", "Synced")).await?;
    ensure!(!has_condition(&application, conditions::RENDERING_CHANGED), "{name} keeps its condition");
    deploys(fleet, name, "from-kustomization").await
}

#[test]
fn corrected_manifests_wait_for_a_sync_or_a_commit() -> Result<()> {
    scenario(async {
        let older = OlderHub::new()?;
        let mut fleet = Fleet::start_around(older.start_peer(), ["east"], Default::default()).await?;
        let repository = fleet.repository("upgrade")?;
        CORRECTED.iter().try_for_each(|name| write_ambiguous(&repository, name))?;
        repository.write("later/Chart.yaml", CHART)?;
        repository.write("later/templates/a.yaml", &config_map("from-chart", "1"))?;
        repository.write("vault/a.yaml", &config_map("login", "<path:kv/data/shop#password>"))?;
        let first = repository.commit_and_push("first")?;
        // The release with state version 6 deployed placeholders. This build needs the annotation at every state version.
        let allow = |value: Value| json!({"metadata": {"annotations": {ALLOW_UNRESOLVED_SECRETS_ANNOTATION: value}}});
        for name in ["synced", "edited", "later", "vault"] {
            fleet.hub.apply(&fleet.application(name, &repository, name, automated(true, true))?).await?;
            if name == "vault" {
                fleet.hub.patch(name, &allow(json!("true"))).await?;
            }
            fleet.hub.settled(name, &first).await?;
        }

        fleet.hub.process.kill()?;
        fleet.hub.restart().await?;
        fleet.hub.patch("vault", &allow(Value::Null)).await?;
        older.remove(&fleet.hub).await?;
        stays_held(&fleet).await?;

        // Fix this Application first, because no Application of a repository prunes while another one fails to render.
        let is_refused = |application: &Value| has_condition(application, conditions::COMPARISON_ERROR);
        fleet
            .hub
            .until("vault", |it| is_refused(it).then_some(()).ok_or_else(|| anyhow::anyhow!("not refused")))
            .await?;
        deploys(&fleet, "vault", "login").await?;
        fleet.hub.patch("vault", &allow(json!("true"))).await?;
        fleet.hub.until("vault", |it| same(it, "/status/sync/status", "Synced")).await?;

        repository.write("README.md", "An unrelated commit\n")?;
        repository.commit_and_push("unrelated")?;
        fleet.hub.process.kill()?;
        fleet.hub.restart().await?;
        stays_held(&fleet).await?;

        // These directories now change because of a commit, so their new rendering is deployed.
        repository.write("edited/a.yaml", &config_map("from-kustomization", "2"))?;
        write_ambiguous(&repository, "later")?;
        repository.commit_and_push("edit")?;
        follows_the_kustomization(&fleet, "edited").await?;
        follows_the_kustomization(&fleet, "later").await?;
        deploys(&fleet, "synced", "from-chart").await?;
        let (code, _) = fleet.hub.windlass(&["app", "sync", "synced", "--prune"]).await?;
        ensure!(code == 0, "the sync exits with {code}");
        follows_the_kustomization(&fleet, "synced").await?;

        let (code, _) = fleet.hub.windlass(&["app", "rollback", "synced", "0", "--prune"]).await?;
        ensure!(code == 0, "the rollback exits with {code}");
        fleet.first()?.look.until_gone("configmaps", "synced", "from-kustomization").await?;
        deploys(&fleet, "synced", "from-chart").await
    })
}
