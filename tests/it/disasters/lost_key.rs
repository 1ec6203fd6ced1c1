//! Follows the runbook "The operator key is lost", restarts the hubs at once, and then follows "All hubs are lost".

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_chaos::cluster::{
    fleet::{Delivery, Site},
    group::Group,
};
use windlass_formats::json;
use windlass_tests::{WAIT_DEADLINE, require_programs, scenario, wait_until};

use super::{Runbook, create_secret, expect_secret};
use crate::{
    backup::{run, text},
    fleet::group,
};

const KEYS: &str = "/apis/windlass.io/v1alpha1/hubkeys";
/// The timeout for re-encrypting a disk. A hub first waits for pending writes, and takes two snapshots.
const REENCRYPTION_TIME_MAX: Duration = Duration::from_secs(180);

#[test]
fn hubs_restart_right_after_the_rotation_and_end_up_without_the_lost_key() -> Result<()> {
    scenario(async {
        require_programs(&["openssl"])?;
        let mut group = group(2).await?;
        let delivery = Delivery::new(&group, "green")?;
        // A rendered Secret is stored as an encrypted blob.
        let rendered = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "rendered", "namespace": "default"},
            "stringData": {"password": "hunter2"},
        });
        fs::write(group.folder().join("repository/secret.yaml"), rendered.to_string())?;
        delivery.commit("green")?;
        let site = Site::join(&group, "edge").await?;
        delivery.deliver(&group, &site, "green").await?;
        create_secret(&group, "stored").await?;
        let lost = json::text(&group.api().get(0, KEYS).await?, &["status", "keyId"]).to_owned();
        ensure!(files_encrypted_with(&group, &lost)?.iter().any(|file| file.contains("blobs")), "no encrypted blob");

        let (kubeconfig, backups) = (group.folder().join("admin.kubeconfig"), group.folder().join("backups"));
        fs::copy(group.data(0).join("admin.kubeconfig"), &kubeconfig)?;
        fs::create_dir(&backups)?;
        let mut runbook = Runbook::read("The operator key is lost", &group, 0, &kubeconfig)?;
        runbook.set("/backups/", &format!("{}/", text(&backups)?));
        let (key_file, old_backup) = (group.folder().join("operator.key"), group.folder().join("old.windlass-backup"));
        run("windlass", &kubeconfig, &["admin", "backup", text(&old_backup)?])?.expect_success()?;
        fs::remove_file(&key_file)?;
        runbook.run(1, "").await?.succeeded("")?;
        // A slow hub may not have reported the new key yet, which the command's error says.
        wait_until(WAIT_DEADLINE, "the rotation", async || runbook.run(2, "").await?.succeeded("").map(Some)).await?;
        restart_and_read(&mut group, &delivery, &site).await?;
        runbook.run(3, "").await?.succeeded("")?;
        // The hub still has the lost key on its disk, but a restore would not.
        let data = group.data(0);
        let verify = [
            "verify-backup",
            "--data",
            text(&data)?,
            "--operator-key-file",
            text(&key_file)?,
            "--backup",
            text(&old_backup)?,
        ];
        run("windlass-hub", &kubeconfig, &verify)?.expect_failure(&[&lost])?;

        wait_until(REENCRYPTION_TIME_MAX, "the end of the re-encryption", async || {
            Ok((group.api().get(0, KEYS).await?["status"]["done"] == true).then_some(()))
        })
        .await?;
        let files = files_encrypted_with(&group, &lost)?;
        ensure!(files.is_empty(), "these files still need the lost key: {files:?}");
        for hub in 0..group.size() {
            ensure!(!group.data(hub).join("trust/previous-keys.sealed").exists(), "a hub still has the lost key");
        }
        restart_and_read(&mut group, &delivery, &site).await?;

        for hub in 0..group.size() {
            group.kill(hub)?;
            fs::remove_dir_all(group.data(hub))?;
        }
        let mut runbook = Runbook::read("All hubs are lost", &group, 0, &kubeconfig)?;
        runbook.set("BACKUP_FILE", text(&fs::read_dir(&backups)?.next().context("no backup")??.path())?);
        runbook.run(1, "").await?.succeeded("epoch")?;
        group.restart(0)?;
        group.ready(0).await?;
        runbook.run(2, "").await?.succeeded("Leader")?;
        expect_secret(&group, 0, "stored").await?;
        site.connected(&group, None).await?;
        site.stop().await
    })
}

/// Kills all hubs, so that no process remembers the lost key, and reads the encrypted data from each restarted hub.
async fn restart_and_read(group: &mut Group, delivery: &Delivery, site: &Site) -> Result<()> {
    (0..group.size()).try_for_each(|hub| group.kill(hub))?;
    (0..group.size()).try_for_each(|hub| group.restart(hub))?;
    group.all_ready().await?;
    for hub in 0..group.size() {
        expect_secret(group, hub, "stored").await?;
        wait_until(WAIT_DEADLINE, "the manifests", async || delivery.manifests(group, site, hub).await.map(Some))
            .await?;
    }
    Ok(())
}

/// Returns the blob and key files that contain the ID of a key, with which every encrypted value starts.
fn files_encrypted_with(group: &Group, key: &str) -> Result<Vec<String>> {
    let id = u64::from_str_radix(key, 16)?.to_be_bytes();
    let mut found = Vec::new();
    for folder in (0..group.size()).flat_map(|hub| ["blobs", "trust"].map(|name| group.data(hub).join(name))) {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            // A running hub may have deleted the file since it was listed.
            if fs::read(&path).unwrap_or_default().windows(id.len()).any(|bytes| bytes == id) {
                found.push(path.display().to_string());
            }
        }
    }
    Ok(found)
}
