//! Follows "Handle an incomplete backup" on a hub that has lost its stored manifests and cannot read Git.

use std::{fs, os::unix::fs::FileExt as _, path::Path};

use anyhow::{Result, ensure};
use windlass_chaos::cluster::{
    fleet::{Delivery, Site},
    group::Group,
};
use windlass_tests::{WAIT_DEADLINE, free_port, scenario, wait_until};

use super::{
    restart_with_schedule, run,
    runbook::Runbook,
    scheduled::{backup_names, wait_for_backup_status},
    text,
};
use crate::fleet::group;

#[test]
fn an_incomplete_backup_is_marked_and_replaces_nothing() -> Result<()> {
    scenario(async {
        let mut group = group(1).await?;
        let site = Site::join(&group, "shop").await?;
        Delivery::new(&group, "green")?.deliver(&group, &site, "green").await?;
        let mut runbook = Runbook::read("backup-and-restore.md", "## Handle an incomplete backup", &group)?;
        let (backups, data) = (runbook.home.join("backups"), runbook.home.join("restored"));
        fs::create_dir(&backups)?;
        runbook.replace("/backups", text(&backups)?)?;
        runbook.replace("/var/lib/windlass", text(&data)?)?;
        let metrics = format!("127.0.0.1:{}", free_port()?);
        group.set_environment(0, vec![("WINDLASS_HUB_LISTEN_METRICS".to_owned(), metrics.clone().into())])?;
        restart_with_schedule(&mut group, &format!("[backup]\nevery_seconds = 1\nkeep = 1\ndirectory = {backups:?}\n"))
            .await?;
        wait_for_backup_status(&group, "lastBackup", |name| !name.is_empty()).await?;
        runbook.step(0, 0).await?;
        let complete = fs::read(backups.join("hub.windlass-backup"))?;

        group.terminate(0).await?;
        let scheduled = backup_names(&backups);
        let (repository, hidden) = (group.folder().join("repository"), group.folder().join("hidden"));
        fs::rename(&repository, &hidden)?;
        for cache in ["blobs", "git"] {
            fs::remove_dir_all(group.data(0).join(cache))?;
        }
        group.restart(0)?;
        group.ready(0).await?;

        runbook.expect_shown(&runbook.step(0, 1).await?)?;
        ensure!(runbook.step(0, 1).await?.contains("hub.windlass-backup.2.incomplete"));
        ensure!(fs::read(backups.join("hub.windlass-backup"))? == complete, "the older backup was replaced");
        check_marks(&runbook).await?;
        let incomplete = check_schedule(&group, &runbook, &metrics).await?;
        ensure!(backup_names(&backups) == scheduled, "the complete scheduled backups changed");

        fs::rename(&hidden, &repository)?;
        runbook.step(1, 0).await?;
        runbook.step(2, 0).await?;
        wait_for_backup_status(&group, "lastError", str::is_empty).await?;
        runbook.step(3, 0).await?;
        ensure!(!Path::new(&incomplete).exists(), "retention kept {incomplete}");

        let refused = runbook.shell(&runbook.block("sh", 4)?.replace("--allow-incomplete", ""), 1).await?;
        ensure!(refused.contains("--allow-incomplete") && !data.exists(), "{refused}");
        ensure!(runbook.step(4, 0).await?.contains("The backup is missing 1"));
        site.stop().await
    })
}

#[test]
fn a_running_hub_renders_damaged_manifests_again_and_deploys_nothing() -> Result<()> {
    scenario(async {
        let group = group(1).await?;
        let site = Site::join(&group, "shop").await?;
        let delivery = Delivery::new(&group, "green")?;
        delivery.deliver(&group, &site, "green").await?;
        let kubeconfig = group.data(0).join("admin.kubeconfig");
        let windlass = |arguments: &[&str]| run("windlass", &kubeconfig, arguments);
        // The planner renders only the target, so only the repair can restore the revision that stays deployed.
        windlass(&["app", "set", "shop", "--sync-policy", "none"])?.expect_success()?;
        delivery.commit("blue")?;
        windlass(&["app", "get", "shop", "--refresh"])?.expect_success()?;
        let mut is_damaged = false;
        for entry in fs::read_dir(group.data(0).join("blobs"))? {
            let path = entry?.path();
            let Ok(content) = fs::read(&path) else { continue };
            if let Some(at) = content.windows(7).position(|part| part == b"\"green\"") {
                fs::OpenOptions::new().write(true).open(&path)?.write_all_at(b"-", u64::try_from(at)?)?;
                is_damaged = true;
            }
        }
        ensure!(is_damaged, "no stored manifest was found");

        let file = group.folder().join("hub.windlass-backup");
        let backup = ["admin", "backup", text(&file)?];
        // The first backup finds the damage.
        wait_until(WAIT_DEADLINE, "a complete backup", async || windlass(&backup)?.expect_success().map(|_| Some(())))
            .await?;
        site.has_color("green").await?;
        site.stop().await
    })
}

/// Checks that the mark is inside the file, by verifying a backup that has an ordinary name.
async fn check_marks(runbook: &Runbook) -> Result<()> {
    for command in ["- > piped", "verify piped", "verify piped --operator-key-file operator.key"] {
        let output = runbook.shell(&format!("windlass admin backup {command}"), 1).await?;
        ensure!(output.contains("the backup is incomplete: it lacks 1 "), "{command}: {output}");
    }
    Ok(())
}

/// Checks the status and the metrics after two incomplete scheduled backups, and returns the path of the first.
async fn check_schedule(group: &Group, runbook: &Runbook, metrics: &str) -> Result<String> {
    let first = wait_for_backup_status(group, "incompleteAddresses", |path| path.ends_with(".incomplete")).await?;
    let success = wait_for_backup_status(group, "lastSuccess", |_| true).await?;
    wait_for_backup_status(group, "incompleteAddresses", |path| path != first).await?;
    ensure!(Path::new(&first).exists(), "an incomplete backup replaced {first}");
    let listed = runbook.shell("windlass admin backup list", 1).await?;
    ensure!(listed.contains(&success) && listed.contains("the last scheduled backup is incomplete"), "{listed}");
    ensure!(listed.contains("argocd/shop"), "the Application is not named: {listed}");
    wait_until(WAIT_DEADLINE, "the backup metrics", async || {
        let text = reqwest::get(format!("http://{metrics}/metrics")).await?.text().await?;
        ensure!(text.contains("\nwindlass_backup_missing_blobs 1\n"), "no missing blobs are reported");
        ensure!(!text.contains("\nwindlass_backup_consecutive_failures 0\n"), "no failure is reported");
        Ok(Some(()))
    })
    .await?;
    Ok(first)
}
