//! Tests what a hub withholds after a restore or a revert, until an administrator confirms it.

use std::fs;

use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::{
    fleet::{Delivery, Site},
    group::Group,
};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{runbook::Runbook, text};
use crate::{fleet::group, notifications::mock::MockService};

const CONFIG_MAPS: &str = "/api/v1/namespaces/argocd/configmaps";

fn runbook(group: &Group) -> Result<Runbook> {
    let mut runbook = Runbook::read("backup-and-restore.md", "## Restore a backup", group)?;
    runbook.replace("/etc/windlass/hub.toml", text(group.config(0)?)?)?;
    runbook.replace("/backups/20260102-030000", "hub")?;
    Ok(runbook)
}

/// Replaces the hub with its backup.
async fn restore(group: &mut Group, runbook: &Runbook) -> Result<()> {
    group.kill(0)?;
    fs::remove_dir_all(group.data(0))?;
    runbook.step(0, 0).await?;
    group.restart(0)?;
    group.ready(0).await
}

async fn until(runbook: &Runbook, commands: &str) -> Result<String> {
    wait_until(WAIT_DEADLINE, commands, async || runbook.shell(commands, 0).await.map(Some)).await
}

fn secret(password: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"password": password}})
}

#[test]
fn a_restored_agent_gets_no_new_secret_until_it_is_confirmed() -> Result<()> {
    scenario(async {
        let mut group = group(1).await?;
        let (site, delivery) = (Site::join(&group, "sold").await?, Delivery::new(&group, "green")?);
        delivery.add_manifest("login", &secret("first"))?;
        delivery.commit("green")?;
        delivery.deliver(&group, &site, "green").await?;
        let runbook = runbook(&group)?;
        runbook.shell("windlass admin backup hub.windlass-backup", 0).await?;

        // The cluster runs the manifests in Git, so its Application resumes by itself.
        restore(&mut group, &runbook).await?;
        until(&runbook, "windlass recovery review").await?;
        delivery.add_manifest("login", &secret("second"))?;
        delivery.commit("blue")?;
        until(&runbook, "windlass app get sold --refresh | grep -- '--credential agent/sold'").await?;
        runbook.shell("windlass app sync sold --revision main --timeout 20", 1).await?;
        site.heals().await?;
        site.has_color("green").await?;

        // Now Git is ahead of the cluster, so the Application stays held.
        restore(&mut group, &runbook).await?;
        until(&runbook, "windlass recovery review | grep 'contain a Secret'").await?;
        until(&runbook, "windlass recovery review | grep 'color: blue'").await?;
        runbook.shell("windlass recovery resume --all --force --confirm-deletions", 1).await?;
        runbook.shell("windlass recovery resume --all --credential agent/sold", 0).await?;
        site.has_color("blue").await?;
        site.stop().await
    })
}

#[test]
fn a_reverted_data_directory_revives_no_token() -> Result<()> {
    scenario(async {
        let mut group = group(1).await?;
        let (site, delivery) = (Site::join(&group, "east").await?, Delivery::new(&group, "green")?);
        delivery.deliver(&group, &site, "green").await?;
        let settings = json!({"metadata": {"name": "argocd-cm"}, "data": {"accounts.ci": "apiKey"}});
        group.request_until_accepted(Method::POST, CONFIG_MAPS, Some(&settings)).await?;
        let (runbook, data) = (runbook(&group)?, group.data(0));
        runbook.shell("windlass account generate-token --account ci --id leaked >token", 0).await?;
        let login = "windlass --token \"$(tail -n 1 token)\" account get-user-info | grep 'Logged In: *true'";
        group.terminate(0).await?;
        runbook.shell(&format!("cp -a '{}' snapshot", text(&data)?), 0).await?;
        group.restart(0)?;
        group.ready(0).await?;
        delivery.commit("blue")?;
        site.has_color("blue").await?;
        runbook.shell(login, 0).await?;

        group.kill(0)?;
        fs::remove_dir_all(&data)?;
        runbook.shell(&format!("cp -a snapshot '{}'", text(&data)?), 0).await?;
        group.restart(0)?;
        group.ready(0).await?;
        until(&runbook, "windlass recovery review 2>&1 | grep token/ci/leaked").await?;
        runbook.shell(login, 1).await?;
        runbook.shell("windlass recovery resume --confirm-credentials", 0).await?;
        runbook.shell(login, 0).await?;
        site.stop().await
    })
}

#[test]
fn a_restored_hub_without_its_agents_sends_no_notification() -> Result<()> {
    scenario(async {
        let (mut group, service) = (group(1).await?, MockService::start().await?);
        let (site, delivery) = (Site::join(&group, "east").await?, Delivery::new(&group, "green")?);
        delivery.deliver(&group, &site, "green").await?;
        let data = json!({
            "service.webhook.pager": format!("url: {}/page", service.url),
            "subscriptions": "[{recipients: [pager], triggers: [on-unknown]}]",
            "trigger.on-unknown": "[{when: \"app.status.sync.status == 'Unknown'\", send: [page]}]",
            "template.page": "webhook: {pager: {method: POST, body: unknown}}",
        });
        let settings = json!({"metadata": {"name": "argocd-notifications-cm"}, "data": data});
        group.request_until_accepted(Method::POST, CONFIG_MAPS, Some(&settings)).await?;
        let runbook = runbook(&group)?;
        runbook.shell("windlass admin backup hub.windlass-backup", 0).await?;
        site.stop().await?;

        restore(&mut group, &runbook).await?;
        let left = runbook.shell("windlass recovery resume --all --force --confirm-deletions --confirm-credentials", 0);
        ensure!(left.await?.contains("sends no notifications"));
        ensure!(service.accepted("/page").is_empty(), "the copy has sent a notification");
        runbook.shell("windlass recovery resume --credential notifications", 0).await?;
        wait_until(WAIT_DEADLINE, "the notification", async || Ok(service.accepted("/page").pop().map(drop))).await
    })
}
