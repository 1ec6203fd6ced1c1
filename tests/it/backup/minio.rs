//! Tests the addressing of a bucket against a real MinIO.

use std::process::Command;

use anyhow::{Result, ensure};
use windlass_chaos::host::{Process, free_port};
use windlass_tests::{START_DEADLINE, Workdir, built, scenario, wait_until};

use super::{
    restart_with_schedule,
    scheduled::{backup_names, wait_for_backup_status},
};
use crate::fleet::group;

/// The bucket `127` at `127.0.0.1` stands for the bucket `backups` at `backups.example.com`.
#[test]
fn a_host_that_starts_with_the_name_of_the_bucket_does_not_select_it() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("minio")?;
        let (intended, like_prefix) = (folder.join("data/127"), folder.join("data/fleet"));
        for bucket in [&intended, &like_prefix] {
            std::fs::create_dir_all(bucket)?;
        }
        let (address, key) = (format!("127.0.0.1:{}", free_port()?), "windlass-tests");
        let mut command = Command::new(built("minio", "minio")?);
        command.args(["server", "--quiet", "--address", &address, "--certs-dir", "certs", "data"]);
        command.envs([("MINIO_ROOT_USER", key), ("MINIO_ROOT_PASSWORD", key)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]).current_dir(folder.path());
        let _minio = Process::start("minio", folder.path(), command)?.into_peer();
        // While MinIO starts, it responds with `Retry-After: 60`, and the hub waits for that long.
        windlass_transport::install_crypto_provider();
        let client = reqwest::Client::builder().no_proxy().build()?;
        wait_until(START_DEADLINE, "MinIO", async || {
            Ok(Some(client.get(format!("http://{address}/minio/health/cluster")).send().await?.error_for_status()?))
        })
        .await?;

        let (mut group, key) = (group(1).await?, folder.write("key", key)?);
        let section = format!(
            "[backup]\nevery_seconds = 1\nkeep = 1\n[backup.s3]\nendpoint = \"http://{address}\"\nbucket = \"127\"\n\
             prefix = \"fleet\"\naccess_key_file = {key:?}\nsecret_key_file = {key:?}\n"
        );
        restart_with_schedule(&mut group, &section).await?;
        let first = wait_for_backup_status(&group, "backups", |names| names.lines().count() == 1).await?;
        wait_for_backup_status(&group, "backups", |names| !names.is_empty() && !names.contains(&first)).await?;
        ensure!(!backup_names(&intended.join("fleet")).is_empty(), "the bucket has no backup");
        ensure!(backup_names(&like_prefix).is_empty(), "a backup went to the bucket that is named like the prefix");
        Ok(())
    })
}
