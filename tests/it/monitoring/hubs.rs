//! Causes faults of hubs and backups, and checks which alerts fire.

use std::fs;

use anyhow::Result;
use reqwest::Method;
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{
    installation::{HUBS, Installation, WINDLASS},
    prometheus::{Programs, Prometheus},
};

#[test]
fn faults_of_hubs_fire_their_alerts() -> Result<()> {
    let Some(programs) = Programs::locate() else { return Ok(()) };
    scenario(async {
        let mut installation = Installation::start(&["edge"]).await?;
        let (hubs, agents) = (&installation.hub_targets, &installation.agent_targets);
        let mut prometheus = Prometheus::start(&programs, hubs, agents, Vec::new()).await?;
        prometheus.expect(&["WindlassBackupsDisabled"], &[]).await?;

        let (directory, table) = installation.backups();
        installation.restart_hubs(&table).await?;
        prometheus.expect(&["WindlassBackupFailing"], &["WindlassBackupsDisabled"]).await?;
        fs::create_dir(directory)?;
        prometheus.expect(&[], &["WindlassBackupFailing"]).await?;

        let group = &mut installation.group;
        let (key, moved) = (group.folder().join("operator.key"), group.folder().join("moved.key"));
        fs::rename(&key, &moved)?;
        prometheus.expect(&["WindlassOperatorKeyFileUnusable"], &[]).await?;
        fs::rename(&moved, &key)?;
        prometheus.expect(&[], &["WindlassOperatorKeyFileUnusable"]).await?;

        wait_until(WAIT_DEADLINE, "an alert for the elections", async || {
            let leader = group.leader_other_than(None, WAIT_DEADLINE).await?;
            let path = format!("{WINDLASS}/hubs/{}/lead", (leader + 1) % HUBS + 1);
            group.api().send(leader, Method::POST, &path, None).await.ok()?;
            Ok(prometheus.has_data(r#"ALERTS{alertname="WindlassFrequentElections"}"#).await?.then_some(()))
        })
        .await?;
        prometheus.expect(&["WindlassFrequentElections"], &[]).await?;

        let leader = group.leader_other_than(None, WAIT_DEADLINE).await?;
        group.terminate(leader).await?;
        prometheus.expect(&["WindlassHubDown", "WindlassHubUnreachable"], &[]).await?;
        prometheus.until("sum(windlass_clusters) == 1").await?;

        // Without a leader, the metrics of the other hubs are absent. The last hub disconnects the agent.
        group.kill(group.leader_other_than(None, WAIT_DEADLINE).await?)?;
        prometheus.expect(&["WindlassHubNoLeader", "WindlassAgentDisconnected"], &["WindlassHubUnreachable"]).await?;

        for hub in 0..HUBS {
            group.kill(hub)?;
        }
        prometheus.expect(&["WindlassHubMetricsAbsent"], &["WindlassHubNoLeader"]).await
    })
}
