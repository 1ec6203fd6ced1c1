//! Tests how much traffic an agent causes, through the relay of `windlass-chaos links`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_chaos::{
    host::{Programs, WAIT_DEADLINE, wait_until},
    slow_links::{
        measure::traffic_of_change,
        site::{RemoteSite, SiteOptions, price_list, workload},
    },
};
use windlass_tests::{Binaries, scenario};

fn options() -> Result<SiteOptions> {
    Ok(SiteOptions::new(Programs::within(Binaries::locate()?.dir().to_path_buf())))
}

/// Waits until the per-resource status at the hub has all objects and the image tag.
async fn shows_image(site: &RemoteSite, tag: usize, objects: usize) -> Result<()> {
    wait_until(WAIT_DEADLINE, "the per-resource status", async || {
        let application = site.wait_for_sync("shop", WAIT_DEADLINE).await?;
        let status = &application["status"];
        ensure!(status["summary"]["images"] == json!([format!("registry.example.com/shop:1.{tag}")]), "{status}");
        ensure!(status["resources"].as_array().map(Vec::len) == Some(objects), "{status}");
        Ok(Some(()))
    })
    .await
}

#[test]
fn the_status_report_of_a_change_does_not_grow_with_the_application() -> Result<()> {
    scenario(async {
        let site = RemoteSite::start(&options()?).await?;
        site.deploy("shop", &workload("shop", 0, 100)).await?;
        let mut sent = Vec::new();
        for tag in 1..=3 {
            sent.push(traffic_of_change(&site, &workload("shop", tag, 1), Duration::ZERO).await?.sent);
        }
        println!("measured: the agent sent {sent:?} bytes for an image tag");
        // One uncompressed status has over 10 KB. The margin and the minimum allow for pings and retransmissions.
        ensure!(sent.iter().any(|bytes| *bytes < 6_000), "{sent:?}");
        shows_image(&site, 3, 100).await?;
        ensure!(site.agent.log()?.matches("connected to the hub").count() < 3, "deltas have ended sessions");
        Ok(())
    })
}

#[test]
fn the_bandwidth_annotation_is_validated_and_slows_a_running_session() -> Result<()> {
    scenario(async {
        let site = RemoteSite::start(&options()?).await?;
        site.deploy("shop", &workload("shop", 0, 1)).await?;
        let refusal = site.set_bandwidth("64kB").await.unwrap_err().to_string();
        ensure!(refusal.contains("windlass.io/bandwidth") && refusal.contains("such as 64k"), "{refusal}");
        site.set_bandwidth("48k").await?;
        let started = Instant::now();
        traffic_of_change(&site, &[price_list(0, 0)], Duration::ZERO).await?;
        // The list has 29 KB of random numbers. This is a lower bound, which a slow machine cannot break.
        ensure!(started.elapsed() > Duration::from_secs(4), "the transfer took {:?}", started.elapsed());
        Ok(())
    })
}

#[test]
fn a_hub_of_the_release_receives_the_reports_of_this_agent() -> Result<()> {
    let Some(released) = crate::upgrade::released_hub() else { return Ok(()) };
    scenario(async {
        let hub = Programs::within(released.parent().unwrap().to_owned());
        let site = RemoteSite::start(&SiteOptions { hub, ..options()? }).await?;
        site.deploy("shop", &workload("shop", 0, 3)).await?;
        site.commit("shop", &workload("shop", 1, 1))?;
        shows_image(&site, 1, 3).await
    })
}
