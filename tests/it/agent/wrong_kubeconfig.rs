//! Tests an agent that is given a hub's kubeconfig instead of a cluster's.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use windlass_agent::{
    Config,
    cluster::EmbeddedCluster,
    config::{ClusterConfig, Token},
    run, run_with_cluster,
};
use windlass_chaos::cluster::{
    group::{Group, GroupOptions, Network},
    programs::Programs,
};
use windlass_tests::{Binaries, WAIT_DEADLINE, scenario, wait_until};

const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

#[test]
fn a_hubs_kubeconfig_is_rejected_without_using_up_the_join_token() -> Result<()> {
    scenario(async {
        let programs = Programs::within(Binaries::locate()?.dir().to_path_buf());
        let options = GroupOptions { programs, size: 1, seed: 1, network: Network::Direct, environment: Vec::new() };
        let group = Group::start(options).await?;
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "east"}});
        group.request_until_accepted(Method::POST, CLUSTERS, Some(&cluster)).await?;
        let answer =
            group.request_until_accepted(Method::POST, &format!("{CLUSTERS}/east/token"), Some(&json!({}))).await?;
        let text = |pointer: &str| answer.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
        let (token, pin) = (text("/status/token").context("no token")?, text("/status/rootPin"));
        let config = |folder: &str| {
            let token = Some(Token::new(token.as_str()));
            Config::embedded(group.folder().join(folder), group.agents(), token, pin.clone())
        };

        let mut mistaken = config("mistaken");
        let path = Some(group.data(0).join("admin.kubeconfig"));
        mistaken.cluster = ClusterConfig::Kubeconfig { path, context: None };
        let ended = timeout(WAIT_DEADLINE, run(mistaken, CancellationToken::new()))
            .await
            .context("the agent is still running")?;
        let error = format!("{:#}", ended.err().context("the agent exited without an error")?);
        ensure!(error.contains("Windlass hub") && error.contains("--kubeconfig"), "{error}");

        let stop = CancellationToken::new();
        let agent = tokio::spawn(run_with_cluster(config("right"), Arc::new(EmbeddedCluster::new(1)), stop.clone()));
        wait_until(WAIT_DEADLINE, "a session with the same token", async || {
            ensure!(!agent.is_finished(), "the agent has exited");
            let cluster = group.api().get(0, &format!("{CLUSTERS}/east")).await?;
            Ok((cluster.pointer("/status/phase") == Some(&json!("Connected"))).then_some(()))
        })
        .await?;
        stop.cancel();
        timeout(WAIT_DEADLINE, agent).await.context("the agent did not stop")??
    })
}
