//! Tests how an agent downloads manifests on a slow link, through the relay of `windlass-chaos links`.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_chaos::{
    cluster::fleet::{APPLICATIONS, CLUSTERS},
    host::{Programs, START_DEADLINE, wait_until},
    slow_links::{
        measure::traffic_of_change,
        relay::Shape,
        site::{RemoteSite, SiteOptions, price_list, workload},
    },
};
use windlass_formats::json;
use windlass_tests::{Binaries, scenario};

async fn start_site() -> Result<RemoteSite> {
    RemoteSite::start(&SiteOptions::new(Programs::within(Binaries::locate()?.dir().to_path_buf()))).await
}

/// Returns a ConfigMap of 800 KB, which takes most of a minute at 32 kbit/s.
fn large_config_map() -> Value {
    let lists = (0..4).map(|number| json::text(&price_list(number, 0), &["data", "content"]).to_owned());
    let content: String = lists.collect();
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": {"content": content}})
}

/// Waits until the object at `path` in the hub's API is accepted by `is_expected`, and returns it.
async fn wait_for(site: &RemoteSite, path: &str, what: &str, is_expected: fn(&Value) -> bool) -> Result<Value> {
    wait_until(START_DEADLINE, what, async || {
        let object = site.group.api().get(0, path).await?;
        ensure!(is_expected(&object), "{}", object["status"]);
        Ok(Some(object))
    })
    .await
}

/// Returns the sorted names of an Application's resources.
fn resources(application: &Value) -> Vec<&str> {
    let listed = application["status"]["resources"].as_array().into_iter().flatten();
    let mut names: Vec<&str> = listed.map(|resource| json::text(resource, &["name"])).collect();
    names.sort_unstable();
    names
}

/// Returns the file with the saved parts of the one blob that the agent has partly received.
fn saved_parts(agent_folder: &Path) -> Result<Vec<u8>> {
    let file = fs::read_dir(agent_folder.join("partial"))?.next().context("no blob is partly received")??;
    Ok(fs::read(file.path())?)
}

#[test]
fn a_changed_line_is_sent_as_a_delta() -> Result<()> {
    scenario(async {
        let site = start_site().await?;
        site.deploy("shop", &[price_list(0, 0)]).await?;
        let mut received = Vec::new();
        for version in 1..=2 {
            received.push(traffic_of_change(&site, &[price_list(0, version)], Duration::ZERO).await?.received);
        }
        println!("measured: the agent received {received:?} bytes for one line");
        // The compressed list has over 29 KB. The margin and the minimum allow for pings and retransmissions.
        ensure!(received.iter().any(|bytes| *bytes < 8_000), "{received:?}");
        Ok(())
    })
}

#[test]
fn a_large_download_delays_only_the_pruning_of_its_resources_and_outlives_a_restart() -> Result<()> {
    scenario(async {
        let mut site = start_site().await?;
        let (till, cluster) = (format!("{APPLICATIONS}/till"), format!("{CLUSTERS}/site"));
        site.deploy("shop", &workload("shop", 0, 1)).await?;
        site.deploy("till", &workload("till", 0, 3)).await?;
        site.relay.set_shape(Shape { rate: Some(32_000), ..Shape::default() });
        site.commit("shop", &[large_config_map(), workload("till", 0, 2).remove(1)])?;
        wait_for(&site, &cluster, "the download's progress", |cluster| {
            cluster["status"]["facts"]["download"]["names"] == json!(["argocd/shop"])
        })
        .await?;

        // The ConfigMap till-1 has moved to the downloading Application, and till-2 is obsolete.
        for name in ["till-1", "till-2"] {
            fs::remove_file(site.group.folder().join(format!("repository/till/ConfigMap-{name}.json")))?;
        }
        site.commit("till", &workload("till", 1, 1))?;
        wait_for(&site, &till, "the small change, with one prune postponed", |application| {
            let status = &application["status"];
            let message = json::text(status, &["operationState", "message"]);
            message.contains("still downloading")
                && resources(application) == ["till", "till-1"]
                && status["summary"]["images"] == json!(["registry.example.com/till:1.1"])
        })
        .await?;

        site.agent.kill()?;
        let agent_folder = site.group.folder().join("agent");
        let saved = saved_parts(&agent_folder)?;
        site.agent.restart()?;
        let continued = wait_until(START_DEADLINE, "the download to continue", async || {
            Ok(Some(saved_parts(&agent_folder)?).filter(|parts| parts.len() > saved.len()))
        })
        .await?;
        // Each record has a random nonce, so parts that were fetched again would differ.
        ensure!(continued.get(..1_000) == saved.get(..1_000), "the download has started again");

        site.relay.set_shape(Shape::default());
        wait_for(&site, &format!("{APPLICATIONS}/shop"), "the large change", |application| {
            application["status"]["sync"]["status"] == "Synced" && resources(application) == ["large", "shop", "till-1"]
        })
        .await?;
        site.wait_for_sync("till", START_DEADLINE).await?;
        wait_for(&site, &cluster, "the end of the download", |it| it["status"]["facts"]["download"].is_null()).await?;
        ensure!(saved_parts(&agent_folder).is_err(), "the saved parts remain");
        Ok(())
    })
}
