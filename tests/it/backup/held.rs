//! Follows the runbook "Restore a backup" with an app-of-apps, while the cluster is ahead of the backup.

use std::fs;

use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::{
    fleet::{APPLICATIONS, Delivery, Site},
    group::Group,
};
use windlass_model::manifest::ResourceKey;
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{runbook::Runbook, text};
use crate::fleet::group;

#[test]
fn a_restore_changes_nothing_until_the_parent_and_then_its_child_are_resumed() -> Result<()> {
    scenario(async {
        let mut group = group(1).await?;
        let (site, delivery) = (Site::join(&group, "in-cluster").await?, Delivery::new(&group, "green")?);
        let (repository, hidden) = (group.folder().join("repository"), group.folder().join("hidden"));
        fs::create_dir(repository.join("apps"))?;
        let mut child = application(&group, "shop", ".", "default");
        delivery.add_manifest("apps/shop", &child)?;
        delivery.commit("green")?;
        let root = application(&group, "root", "apps", "argocd");
        group.request_until_accepted(Method::POST, APPLICATIONS, Some(&root)).await?;
        site.has_color("green").await?;
        let mut runbook = Runbook::read("backup-and-restore.md", "## Restore a backup", &group)?;
        runbook.replace("/etc/windlass/hub.toml", text(group.config(0)?)?)?;
        runbook.replace("/backups/20260102-030000", "hub")?;
        runbook.shell("windlass admin backup hub.windlass-backup", 0).await?;

        let later =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "later", "namespace": "default"}});
        let has_later = || site.cluster().with(|cluster| cluster.get(&ResourceKey::of(&later)).is_some());
        delivery.add_manifest("later", &later)?;
        delivery.commit("blue")?;
        site.has_color("blue").await?;
        wait_until(WAIT_DEADLINE, "the later ConfigMap", async || Ok(has_later().then_some(()))).await?;
        group.kill(0)?;
        fs::remove_dir_all(group.data(0))?;
        child["metadata"]["labels"] = json!({"team": "sales"});
        delivery.add_manifest("apps/shop", &child)?;
        delivery.commit("red")?;
        fs::rename(&repository, &hidden)?;

        ensure!(runbook.step(0, 0).await?.contains("windlass recovery review"));
        group.restart(0)?;
        group.ready(0).await?;
        site.connected(&group, None).await?;
        let review = runbook.shell("windlass recovery review 2>&1", 1).await?;
        ensure!(review.contains("primary tokens  admin"), "the review lists no credentials: {review}");
        ensure!(runbook.step(1, 1).await?.contains("has not read its source"));
        ensure!(!runbook.step(2, 1).await?.contains(" resumed"));
        ensure!(runbook.shell("windlass hub status --strict", 1).await?.contains("are held (2)"));

        fs::rename(&hidden, &repository)?;
        runbook.shell("for app in root shop; do windlass app get $app --refresh; done", 0).await?;
        wait_until(WAIT_DEADLINE, "the diffs of the parent and the child", async || {
            let review = runbook.step(1, 1).await?;
            let lines = ["team: sales", "color: blue", "color: red", "parent first"];
            ensure!(lines.iter().all(|line| review.contains(line)), "{review}");
            Ok(Some(()))
        })
        .await?;
        ensure!(runbook.step(2, 1).await?.contains("argocd/root resumed"));
        ensure!(site.settings().is_some_and(|(color, _)| color == "blue") && has_later(), "the cluster has changed");
        wait_until(WAIT_DEADLINE, "the child to be resumed", async || runbook.step(2, 0).await.map(Some)).await?;
        site.has_color("red").await?;
        ensure!(has_later(), "a resource that Git has was pruned");
        runbook.step(1, 0).await?;
        site.stop().await
    })
}

#[test]
fn an_application_that_was_deleted_since_the_backup_is_installed_only_when_git_has_it_again() -> Result<()> {
    scenario(async {
        let mut group = group(1).await?;
        let (site, delivery) = (Site::join(&group, "in-cluster").await?, Delivery::new(&group, "green")?);
        let apps = group.folder().join("repository/apps");
        fs::create_dir(&apps)?;
        fs::write(apps.join("README.md"), "Git has no empty directories.")?;
        let mut child = application(&group, "shop", ".", "default");
        child["metadata"]["finalizers"] = json!(["resources-finalizer.argocd.argoproj.io"]);
        // The confirmation is lost with the restore, so the second deletion waits.
        child["metadata"]["annotations"] = json!({"argocd.argoproj.io/sync-options": "Prune=confirm"});
        delivery.add_manifest("apps/shop", &child)?;
        delivery.commit("green")?;
        let mut root = application(&group, "root", "apps", "argocd");
        root["spec"]["syncPolicy"]["automated"]["allowEmpty"] = json!(true);
        group.request_until_accepted(Method::POST, APPLICATIONS, Some(&root)).await?;
        site.has_color("green").await?;
        let mut runbook = Runbook::read("backup-and-restore.md", "## Restore a backup", &group)?;
        runbook.replace("/etc/windlass/hub.toml", text(group.config(0)?)?)?;
        runbook.replace("/backups/20260102-030000", "hub")?;
        let until = async |commands: &str| {
            wait_until(WAIT_DEADLINE, commands, async || runbook.shell(commands, 0).await.map(Some)).await
        };
        until("windlass admin backup hub.windlass-backup").await?;
        fs::remove_file(apps.join("shop.yaml"))?;
        delivery.commit("green")?;
        let waits = until("windlass app get root --refresh | grep -C 99 confirm-deletion").await?;
        ensure!(!waits.contains("UnknownReceiver"), "the search for a receiver has ended: {waits}");
        until("windlass app confirm-deletion root").await?;
        until("! windlass app get shop").await?;

        group.kill(0)?;
        fs::remove_dir_all(group.data(0))?;
        runbook.step(0, 0).await?;
        group.restart(0)?;
        group.ready(0).await?;
        site.connected(&group, None).await?;
        until("windlass recovery resume --all --confirm-deletions").await?;
        let shown = until("windlass app get shop --refresh | grep -C 99 RemovedFromGit").await?;
        runbook.shell("! windlass app wait shop --health --timeout 3", 0).await?;
        ensure!(site.settings().is_none(), "the Application was installed again: {shown}");
        ensure!(!shown.contains("RolloutStep"), "{shown}");

        delivery.add_manifest("apps/shop", &child)?;
        delivery.commit("blue")?;
        site.has_color("blue").await?;
        site.stop().await
    })
}

fn application(group: &Group, name: &str, path: &str, namespace: &str) -> Value {
    let url = format!("file://{}", group.folder().join("repository").display());
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name, "namespace": "argocd"},
        "spec": {
            "project": "default", "source": {"repoURL": url, "path": path, "targetRevision": "main"},
            "destination": {"name": "in-cluster", "namespace": namespace},
            "syncPolicy": {"automated": {"prune": true, "selfHeal": true}},
        },
    })
}
