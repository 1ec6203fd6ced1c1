//! Tests rollout checks against the real Thanos, which reports notes and missing stores in the same list.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use reqwest::{Client, Url};
use serde_json::{Value, json};
use windlass_tests::{Process, START_DEADLINE, Workdir, built, free_port, scenario, skip, wait_until};

use super::CheckedFleet;

/// The engine notes that this metric may not be a counter, because its name lacks `_total`.
const QUERY: &str = "sum(rate(up[1m]))";

/// A Prometheus that scrapes itself, its sidecar, and the queriers in front of that.
struct Thanos {
    dir: Workdir,
    sidecar: String,
    processes: Vec<Process>,
}

fn free_address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", free_port()?))
}

impl Thanos {
    fn start(programs: &Path) -> Result<Self> {
        let (dir, address, sidecar) = (Workdir::new("thanos")?, free_address()?, free_address()?);
        let config = json!({
            "global": {"scrape_interval": "1s", "external_labels": {"site": "east"}},
            "scrape_configs": [{"job_name": "self", "static_configs": [{"targets": [address]}]}],
        });
        let mut prometheus = Command::new(programs.join("prometheus"));
        prometheus.arg("--config.file").arg(dir.write("prometheus.json", config.to_string())?);
        prometheus.arg("--storage.tsdb.path").arg(dir.join("data")).args(["--web.listen-address", &address]);
        let mut thanos = Command::new(built("thanos", "thanos")?);
        thanos.args(["sidecar", "--grpc-address", &sidecar, "--http-address", &free_address()?]);
        thanos.args(["--prometheus.url", &format!("http://{address}"), "--tsdb.path"]).arg(dir.join("data"));
        let processes = vec![
            Process::start("prometheus", dir.path(), prometheus)?.into_peer(),
            Process::start("sidecar", dir.path(), thanos)?.into_peer(),
        ];
        Ok(Self { dir, sidecar, processes })
    }

    /// Starts a querier that also expects the stores `others`. Returns its URL and its warnings, once it has a value.
    async fn querier(&mut self, others: &[String]) -> Result<(String, Vec<String>)> {
        let stores = others.iter().chain([&self.sidecar]).map(|address| json!({"address": address, "strict": true}));
        let (stores, address) = (json!({"endpoints": Vec::from_iter(stores)}), free_address()?);
        let mut thanos = Command::new(built("thanos", "thanos")?);
        thanos.args(["query", "--grpc-address", &free_address()?, "--http-address", &address]);
        thanos.args(["--endpoint.sd-config", &stores.to_string()]);
        let name = format!("query-{}", self.processes.len());
        self.processes.push(Process::start(&name, self.dir.path(), thanos)?.into_peer());
        windlass_transport::install_crypto_provider();
        let (client, url) = (Client::builder().no_proxy().build()?, format!("http://{address}"));
        let query = Url::parse_with_params(&format!("{url}/api/v1/query"), [("query", QUERY)])?;
        let warnings = wait_until(START_DEADLINE, "a value from Thanos", async || {
            self.processes.iter_mut().try_for_each(Process::ensure_running)?;
            let mut response: Value = serde_json::from_slice(&client.get(query.clone()).send().await?.bytes().await?)?;
            ensure!(response["data"]["result"][0].is_object(), "{response}");
            Ok(Some(serde_json::from_value(response["warnings"].take())?))
        })
        .await?;
        Ok((url, warnings))
    }
}

#[test]
fn a_note_passes_a_check_and_a_missing_store_does_not() -> Result<()> {
    let Some(programs) = skip::peer("WINDLASS_PROMETHEUS") else { return Ok(()) };
    scenario(async {
        let (mut thanos, check) = (Thanos::start(&programs)?, json!({"name": "restarts", "query": QUERY, "max": 1}));
        let (url, warnings) = thanos.querier(&[]).await?;
        ensure!(warnings.len() == 1 && warnings[0].contains("might not be a counter"), "{warnings:?}");
        let shop = CheckedFleet::start(url, check.clone()).await?;
        shop.runs(["one", "one"]).await?;
        shop.fleet.stop().await;

        let (url, warnings) = thanos.querier(&[free_address()?]).await?;
        ensure!(warnings.len() == 2, "{warnings:?}");
        let shop = CheckedFleet::start(url, check).await?;
        shop.explains(&["restarts", "may be incomplete"]).await?;
        shop.runs(["one", ""]).await?;
        shop.fleet.stop().await;
        Ok(())
    })
}
