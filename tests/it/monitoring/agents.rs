//! Stops the real API server of an agent's cluster, and checks which alerts fire.

use anyhow::Result;
use windlass_tests::{free_port, scenario};

use super::prometheus::{Programs, Prometheus};
use crate::fleet::{AgentOptions, Fleet, automated};

#[test]
fn a_stopped_api_server_fires_the_alert_of_its_agent() -> Result<()> {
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
        prometheus.expect(&["WindlassAgentCannotReachCluster"], &[]).await
    })
}
