//! Stops the real API server of an agent's cluster, and checks which alerts fire.

use anyhow::Result;
use windlass_test_support::short_or_long;
use windlass_tests::{START_DEADLINE, free_port, scenario, skip, wait_until};

use super::prometheus::{Programs, Prometheus};
use crate::fleet::{AgentOptions, Fleet, automated};

#[test]
fn a_stopped_api_server_fires_the_alert_of_its_agent() -> Result<()> {
    if short_or_long(true, false) {
        skip::skipped("the agent reports an outage only after a grace period, so this test needs WINDLASS_LONG=1");
        return Ok(());
    }
    let Some(programs) = Programs::locate() else { return Ok(()) };
    scenario(async {
        let target = format!("127.0.0.1:{}", free_port()?);
        let options = AgentOptions { flags: vec![format!("--listen-metrics={target}")], ..AgentOptions::default() };
        let mut fleet = Fleet::start_with(["edge"], options).await?;
        let repository = fleet.repository("shop")?;
        repository.write("map.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}}")?;
        let commit = repository.commit_and_push("shop")?;
        fleet.hub.apply(&fleet.application("shop", &repository, ".", automated(true, true))?).await?;
        fleet.hub.settled("shop", &commit).await?;

        // Like the Prometheus of a managed cluster, this one scrapes no hub.
        let mut prometheus = Prometheus::start(&programs, &[], &[target], Vec::new()).await?;
        prometheus.expect(&["WindlassHubMetricsAbsent"], &[]).await?;
        fleet.sites[0].plane.stop_api_server()?;
        wait_until(START_DEADLINE, "the end of the grace period", async || {
            Ok(prometheus.has_data("windlass_agent_cluster_reachable == 0").await?.then_some(()))
        })
        .await?;
        prometheus.expect(&["WindlassAgentCannotReachCluster"], &[]).await
    })
}
