//! Tests that the current binaries can read the data of released versions: hub logs and snapshots, backups, and agent
//! checkpoints.
//!
//! `tests/data/released/README.md` describes the archives.

mod archives;
mod fixture;
mod permissions;
mod resuming;
mod safeguards;
mod upgrade_by_drive;
mod waits;

use std::{fs, path::Path, process::Command, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use windlass_agent::{Config, cluster::EmbeddedCluster, run_with_cluster};
use windlass_hub_core::{Envelope, STATE_VERSION, State, snapshot};
use windlass_protocol::codec::Layout;
use windlass_tests::{Binaries, WAIT_DEADLINE, Workdir, wait_until};

use self::archives::{for_each_archive, for_each_archive_after, unpack};
use crate::fleet::{Hub, same};

/// JSON pointers to the fields that an upgrade must not change: user-written content and object identity.
const KEPT: [&str; 7] = [
    "/metadata/uid",
    "/metadata/labels",
    "/metadata/ownerReferences",
    "/metadata/creationTimestamp",
    "/spec",
    "/data",
    "/type",
];
/// The fields of a freeze that do not depend on the agents.
const KEPT_IN_FREEZE: [&str; 7] = ["id", "at", "by", "reason", "selector", "applications", "coversNewApplications"];

/// The archive whose hub sent agents the sync windows of one week, without the definitions to compute later weeks.
const EXPIRED_WINDOWS: &str = "2688384.tar.gz";

/// Selects every archive.
const ALL: fn(&Workdir) -> bool = |_| true;

/// Returns whether an archive is from Windlass 0.3.0 or later, and so has a tenant, a waiting prune and verified images.
fn has_tenant(archive: &Workdir) -> bool {
    archive.join("tenant.token").exists()
}

/// Returns whether an archive is from Windlass 0.4.0 or later, and so has a swap of data, a waiting sync and a lost cluster.
fn has_waits(archive: &Workdir) -> bool {
    archive.join("kiosks").exists()
}

/// Returns whether an archive is from state version 8 or later, and so has a freeze, holds, a Job check and a kit.
fn has_safeguards(archive: &Workdir) -> bool {
    archive.join("held").exists()
}

#[test]
fn released_hub_data_opens_without_loss() -> Result<()> {
    for_each_archive(ALL, async {
        let archive = unpack()?;
        for (data, objects) in [("hub", "objects"), ("restored", "objects"), ("held/hub", "held/objects")] {
            if data == "held/hub" && !has_safeguards(&archive) {
                continue;
            }
            let hub = Hub::start_with(|_, folder| take_over(&archive, data, folder)).await?;
            holds_everything(&hub, &archive, objects).await.with_context(|| format!("the folder {data}"))?;
        }
        Ok(())
    })
}

#[test]
fn released_backups_restore_without_loss() -> Result<()> {
    for_each_archive(ALL, async {
        let archive = unpack()?;
        let (backup, key) = (archive.join("group.windlass-backup"), archive.join("hub/operator.key"));
        let hub = Hub::start_with(|config, folder| {
            fs::create_dir_all(folder)?;
            fs::copy(&key, folder.join("operator.key"))?;
            let mut restore = Command::new(Binaries::locate()?.path("windlass")?);
            restore.args(["admin", "restore"]).arg(&backup).arg("--config").arg(config);
            let output = restore.output()?;
            let advice = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "{advice}");
            // From state version 8 on, an incident names its installation, so the warning is not needed.
            ensure!(advice.contains("cannot resolve the incidents") != has_safeguards(&archive), "{advice}");
            fs::copy(archive.join("hub/admin.kubeconfig"), folder.join("admin.kubeconfig"))?;
            Ok(())
        })
        .await?;
        holds_everything(&hub, &archive, "objects").await?;
        Ok(())
    })
}

/// Checks that replaying released logs gives the same state hashes.
///
/// During an upgrade, hubs of two versions apply the same entries, and a hub whose state differs stops.
#[test]
fn replaying_released_logs_gives_the_same_state() -> Result<()> {
    for_each_archive(ALL, async {
        let archive = unpack()?;
        for entry in fs::read_dir(archive.join("logs"))? {
            let (path, mut state) = (entry?.path(), State::default());
            let (log, mut at, mut applied, mut compared) = (fs::read(&path)?, 0, 0, 0);
            let mut take = |length: usize| {
                let taken = log.get(at..at + length).context("the log is truncated");
                at += length;
                taken.map(<[u8]>::to_vec).map(|bytes| (bytes, at < log.len()))
            };
            loop {
                let (length, _) = take(4)?;
                let length = u32::from_le_bytes(length.as_slice().try_into()?) as usize;
                let more = if length == 0 {
                    let (expected, more) = take(32)?;
                    let found = snapshot::hash(&state);
                    ensure!(
                        found.0 == *expected,
                        "{}: the state hash differs after {applied} commands",
                        path.display()
                    );
                    compared += 1;
                    more
                } else {
                    let (bytes, more) = take(length)?;
                    let envelope = Envelope::decode(&bytes)?;
                    // An upgraded hub forwards such commands to a leader of the release, and later names their fields.
                    ensure!(envelope.encode(state.layout())? == bytes, "{envelope:?} has other bytes");
                    ensure!(
                        Envelope::decode(&envelope.encode(Layout::Named)?)? == envelope,
                        "{envelope:?} has changed"
                    );
                    state.apply(&envelope);
                    applied += 1;
                    more
                };
                if !more {
                    break;
                }
            }
            ensure!(compared > 40, "only {compared} states were compared");
            survives_named_snapshot(state).with_context(|| path.display().to_string())?;
        }
        Ok(())
    })
}

/// Checks that a state has the same bytes in its own layout after it was stored with named fields.
fn survives_named_snapshot(mut state: State) -> Result<()> {
    let (version, expected) = (state.meta().version, snapshot::hash(&state));
    state.meta_mut().version = STATE_VERSION;
    let mut records = Vec::new();
    snapshot::write::<snapshot::SnapshotError>(&state, |record| {
        records.push(record);
        Ok(())
    })?;
    ensure!(records.iter().skip(1).all(|record| Layout::of(record) == Layout::Named), "a record is positional");
    let mut restored = snapshot::read(records.iter().map(Vec::as_slice))?;
    restored.meta_mut().version = version;
    ensure!(snapshot::hash(&restored) == expected, "the named snapshot has lost something");
    Ok(())
}

#[test]
fn an_agent_resumes_from_a_released_checkpoint() -> Result<()> {
    for_each_archive(
        ALL,
        with_offline_agent(async |_, site, is_deployed| {
            ensure!(is_deployed, "the Deployment of {site} is missing");
            Ok(())
        }),
    )
}

#[test]
fn an_agent_stops_healing_when_its_released_sync_windows_have_expired() -> Result<()> {
    let test = with_offline_agent(async |archive, site, is_deployed| {
        ensure!(!is_deployed, "the Deployment of {site} was created");
        reports_expired_windows(archive, site).await
    });
    for_each_archive_after(Duration::from_hours(30 * 24), |path, _| path.ends_with(EXPIRED_WINDOWS), test)
}

/// Runs the archive's agent until each Application of `shop` passes `check`, which learns whether its Deployment exists.
async fn with_offline_agent(check: impl AsyncFn(&Workdir, &str, bool) -> Result<()>) -> Result<()> {
    let archive = unpack()?;
    // No hub listens on this port and the cluster is empty, so all resources must come from the checkpoint.
    let config = Config::embedded(archive.join("agent"), vec!["127.0.0.1:1".to_owned()], None, None);
    let (cluster, shutdown) = (EmbeddedCluster::new(1), CancellationToken::new());
    let agent = tokio::spawn(run_with_cluster(config, Arc::new(cluster.clone()), shutdown.clone()));
    wait_until(WAIT_DEADLINE, "the resources from the checkpoint", async || {
        // shop-west is in its undelete period, during which the agent does not self-heal it.
        for site in ["shop-east", "shop-north"] {
            check(&archive, site, fixture::find(&cluster, "Deployment", site).is_some()).await?;
        }
        Ok(Some(()))
    })
    .await?;
    shutdown.cancel();
    agent.await??;
    Ok(())
}

/// Checks that the running agent of an archive explains why it does not heal an Application.
async fn reports_expired_windows(archive: &Workdir, application: &str) -> Result<()> {
    let mut status = tokio::process::Command::new(Binaries::locate()?.path("windlass-agent")?);
    let output = status.args(["status", "--data"]).arg(archive.join("agent")).output().await?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let note = printed.lines().skip_while(|line| *line != format!("argocd/{application}:")).nth(1);
    ensure!(note.is_some_and(|note| note.contains("sync window schedule has expired")), "{output:?}");
    Ok(())
}

/// Copies an archived data directory to `folder`, and adds the operator key and kubeconfig, which a restored directory
/// lacks.
fn take_over(archive: &Workdir, data: &str, folder: &Path) -> Result<()> {
    copy_directory(&archive.join(data), folder)?;
    for file in ["operator.key", "admin.kubeconfig"] {
        fs::copy(archive.join("hub").join(file), folder.join(file)).with_context(|| format!("copy {file}"))?;
    }
    Ok(())
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status()?;
    ensure!(copied.success(), "cannot copy {}", from.display());
    Ok(())
}

/// Checks that the hub still has every object that the released version listed in the directory `objects`, with
/// unchanged `KEPT` fields, and every freeze.
async fn holds_everything(hub: &Hub, archive: &Workdir, objects: &str) -> Result<()> {
    let mut compared = 0;
    for entry in fs::read_dir(archive.join(objects))? {
        let path = entry?.path();
        let resource = path.file_stem().and_then(|stem| stem.to_str()).context("a resource")?.to_owned();
        let before: Value = serde_json::from_slice(&fs::read(&path)?)?;
        let (version, plural) = (text(&before, "/items/0/apiVersion"), resource.split('.').next().unwrap_or_default());
        let prefix = if version == "v1" { "api" } else { "apis" };
        let now = fixture::read(hub, &format!("/{prefix}/{version}/{plural}")).await?;
        let items = |list: &Value| list.pointer("/items").and_then(Value::as_array).cloned().unwrap_or_default();
        let now = items(&now);
        for object in items(&before) {
            let name = |object: &Value| (text(object, "/metadata/namespace"), text(object, "/metadata/name"));
            let found = now.iter().find(|other| name(other) == name(&object));
            let found = found.with_context(|| format!("{resource} {:?} is gone", name(&object)))?;
            for pointer in KEPT {
                let expected = with_bound_members(object.pointer(pointer).cloned().unwrap_or_default(), found);
                same(found, pointer, expected).with_context(|| format!("{resource} {:?}", name(&object)))?;
            }
            compared += 1;
        }
    }
    ensure!(compared > 20, "only {compared} objects were compared");
    // Also check that blobs are readable, both plain manifests and an encrypted Secret.
    let (code, manifests) = hub.windlass(&["app", "manifests", "shop-east"]).await?;
    ensure!(code == 0 && manifests.contains("kind: Deployment") && manifests.contains("kind: Secret"), "{manifests}");
    if has_safeguards(archive) {
        let before: Value = serde_json::from_slice(&fs::read(archive.join("freezes.json"))?)?;
        let now: Value = serde_json::from_str(&hub.windlass(&["freeze", "list", "-o", "json"]).await?.1)?;
        for field in KEPT_IN_FREEZE {
            same(&now, &format!("/0/{field}"), before[0].get(field).context(field)?.clone())?;
        }
    }
    Ok(())
}

/// Returns a released field with the entries that the upgrade has completed for the members of a key group.
fn with_bound_members(mut field: Value, upgraded: &Value) -> Value {
    for (key, entry) in field.as_object_mut().into_iter().flatten() {
        if key.starts_with("holder.") && entry.as_str() == Some("") {
            *entry = text(upgraded, &format!("/data/{key}")).into();
        }
    }
    field
}

fn text(object: &Value, pointer: &str) -> String {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned()
}
