//! Tests that the agent of the last release, which lacks observe mode, does not write to an observed cluster.

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::{scenario, skip};

use crate::fleet::{AgentOptions, Fleet, automated, same};

#[test]
fn an_older_agent_gets_no_work_while_its_cluster_is_observed() -> Result<()> {
    let Some(hub) = skip::peer("WINDLASS_RELEASED_HUB") else { return Ok(()) };
    scenario(async {
        let options = AgentOptions { binary: Some(hub.with_file_name("windlass-agent")), ..AgentOptions::default() };
        let fleet = Fleet::start_with(["east"], options).await?;
        let (hub, site, repository) = (&fleet.hub, fleet.first()?, fleet.repository("shop")?);
        let commit = |price: &str| {
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "prices"}, "data": {"bread": price}});
            repository.write("prices.yaml", &map.to_string())?;
            repository.commit_and_push(price)
        };
        let first = commit("1")?;
        hub.apply(&fleet.application("old", &repository, ".", automated(true, true))?).await?;
        hub.settled("old", &first).await?;

        super::succeed(hub, &["cluster", "set", "east", "--observe"]).await?;
        let second = commit("2")?;
        hub.apply(&fleet.application("new", &repository, ".", automated(true, true))?).await?;
        for name in ["old", "new"] {
            hub.until(name, |application| {
                ensure!(application["status"].to_string().contains("does not support observe mode"), "no condition");
                same(application, "/status/sync/revision", second.as_str())
            })
            .await?;
        }
        // The response shows that the agent is connected, and has had the chance to receive both Applications.
        super::succeed(hub, &["app", "manifests", "old", "--source", "live"]).await?;
        same(&site.look.get("configmaps", "old", "prices").await?, "/data/bread", "1")?;
        ensure!(site.look.find("namespaces", "", "new").await?.is_none(), "the agent has deployed a new Application");

        super::succeed(hub, &["cluster", "set", "east", "--observe=false"]).await?;
        hub.settled("old", &second).await?;
        hub.settled("new", &second).await.map(drop)
    })
}
