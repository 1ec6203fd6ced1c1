//! Tests upgrading from the latest released version: hubs are replaced one by one under load, and released agents work
//! with the new hub.

mod charts;
mod cli;
mod lost_edits;
mod named_resources;
mod no_writes;
mod parents;
mod rendering;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_chaos::cluster::{
    fixture::ScenarioFixture,
    group::{GroupOptions, Network},
};
use windlass_chaos::host::Programs;
use windlass_tests::{Binaries, scenario, skip};

use crate::fleet::{AgentOptions, Fleet, automated};

const SEED: u64 = 1;
/// How long the workload runs for each mix of hub versions.
const WORK: Duration = Duration::from_millis(1_500);

/// Returns the hub binary of the released version. Returns `None` and reports a skip if it is unavailable.
pub(crate) fn released_hub() -> Option<PathBuf> {
    skip::peer("WINDLASS_RELEASED_HUB")
}

/// As [`released_hub`], for the tests that need the faults of Windlass 0.2.
pub(crate) fn hub_of_0_2() -> Option<PathBuf> {
    skip::peer("WINDLASS_0_2_HUB")
}

#[test]
fn an_agent_of_the_release_syncs_prunes_and_heals() -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    let options = AgentOptions { binary: Some(released.with_file_name("windlass-agent")), ..AgentOptions::default() };
    scenario(async {
        let fleet = Fleet::start_with(["east"], options).await?;
        let (site, repository) = (fleet.first()?, fleet.repository("shop")?);
        let map = |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}).to_string();
        repository.write("kept.json", &map("kept"))?;
        repository.write("pruned.json", &map("pruned"))?;
        let first = repository.commit_and_push("two objects")?;
        fleet.hub.apply(&fleet.application("shop", &repository, ".", automated(true, true))?).await?;
        fleet.hub.settled("shop", &first).await?;

        repository.remove("pruned.json")?;
        let second = repository.commit_and_push("one object")?;
        fleet.hub.push_event(repository.url(), &second).await?;
        fleet.hub.settled("shop", &second).await?;
        site.look.until_gone("configmaps", "shop", "pruned").await?;

        site.plane.kubectl(&["-n", "shop", "delete", "configmap", "kept"]).await?;
        site.look.until("configmaps", "shop", "kept", |_| Ok(())).await?;

        let facts = &fleet.hub.look.get("clusters", "", "east").await?["status"]["facts"];
        ensure!(facts["agentVersion"].is_string(), "{facts}");
        Ok(())
    })
}

#[test]
fn hubs_of_two_releases_run_mixed() -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    let current = Binaries::locate()?.path("windlass-hub")?;
    scenario(async {
        let folder = released.parent().context("the hub binary has no parent directory")?.to_path_buf();
        let programs = Programs::within(folder);
        let options = GroupOptions { programs, size: 3, seed: SEED, network: Network::Direct, environment: Vec::new() };
        let mut stage = ScenarioFixture::start(&options).await?;
        for hub in 0..3 {
            stage.work_for(WORK).await?;
            stage.group.terminate(hub).await?;
            stage.group.set_program(hub, current.clone())?;
            stage.group.restart(hub)?;
            stage.group.all_ready().await?;
            // Force a leader change, to test both versions as leader.
            let leader = stage.leader().await?;
            stage.group.kill(leader)?;
            stage.group.leader_other_than(Some(leader), Duration::from_secs(10)).await?;
            stage.work_for(WORK).await?;
            stage.group.restart(leader)?;
            stage.group.all_ready().await?;
        }
        let summary = stage.run_final_checks().await?;
        let status = stage.group.api().status(0).await?;
        let (version, newest) = (status.pointer("/stateVersion"), status.pointer("/hubs/0/stateVersion"));
        ensure!(
            version.is_some() && version == newest,
            "the state version is {version:?}, but the hubs support {newest:?}"
        );
        println!("measured: upgraded one by one under load: {summary}");
        Ok(())
    })
}
