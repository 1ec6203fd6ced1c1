//! The rows of the slow link benchmark. Each row starts its own hub and agent.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::ValueEnum;
use serde_json::Value;
use tokio::time::sleep;

use super::{
    relay::{Shape, Traffic},
    site::{RemoteSite, SiteOptions, price_list, workload},
};
use crate::host::START_DEADLINE;

/// How long traffic is still counted after a sync. It exceeds the delay of a postponed per-resource status.
const SETTLE: Duration = Duration::from_secs(12);
/// The time after which a transfer is given up.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(600);
/// The number of changes of which the median is reported.
const CHANGES: usize = 3;

/// A row of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// Bytes for one image tag in an Application of 100 objects
    ImageTag,
    /// Bytes for one line in a 200 KB ConfigMap
    OneLine,
    /// Bytes for an idle day with the default pings
    Idle,
    /// Bytes for an idle day with pings every 15 s
    IdleRarePings,
    /// Bytes for a day with the hub unreachable
    Unreachable,
    /// Bytes for a reconnection
    Reconnection,
    /// Time for 3 × 200 KB of text at 16 kbit/s
    Slow,
    /// Time for 800 KB of text at 64 kbit/s with 30 % loss
    Lossy,
    /// Time for a small change behind a large one at 64 kbit/s
    Overtaking,
    /// Rate of a transfer with `windlass.io/bandwidth: 64k`
    Capped,
}

impl Row {
    /// Returns the description and the target.
    #[must_use]
    pub const fn labels(self) -> (&'static str, &'static str) {
        match self {
            Self::ImageTag => ("one image tag in an Application of 100 objects", "4 KB"),
            Self::OneLine => ("one line in a 200 KB ConfigMap", "4 KB"),
            Self::Idle => ("an idle day, with default pings", "2.4 MB"),
            Self::IdleRarePings => ("an idle day, with pings every 15 s", "0.9 MB"),
            Self::Unreachable => ("a day with the hub unreachable", "2 MB"),
            Self::Reconnection => ("a reconnection", ""),
            Self::Slow => ("3 × 200 KB of text at 16 kbit/s", "180 s"),
            Self::Lossy => ("800 KB of text at 64 kbit/s, 30 % loss", "300 s"),
            Self::Overtaking => ("a small change behind a large one, at 64 kbit/s", "8 s"),
            Self::Capped => ("download rate with `windlass.io/bandwidth: 64k`", "64 kbit/s"),
        }
    }

    /// Runs the measurement and returns the result with its unit. A day is extrapolated from `period`.
    pub async fn measure(self, options: &SiteOptions, period: Duration) -> Result<String> {
        let keep_alive_seconds = (self == Self::IdleRarePings).then_some(15);
        let site = RemoteSite::start(&SiteOptions { keep_alive_seconds, ..options.clone() }).await?;
        site.deploy("shop", &workload("shop", 0, if self == Self::ImageTag { 100 } else { 3 })).await?;
        sleep(SETTLE).await;
        match self {
            Self::ImageTag => median_change(&site, |tag| workload("shop", tag, 1)).await,
            Self::OneLine => {
                traffic_of_change(&site, &[price_list(0, 0)], SETTLE).await?;
                median_change(&site, |version| vec![price_list(0, version)]).await
            }
            Self::Idle | Self::IdleRarePings => Ok(daily_traffic(&site, period).await),
            Self::Unreachable => {
                site.relay.set_shape(Shape::DOWN);
                // The delay between attempts grows at first.
                sleep(period).await;
                Ok(daily_traffic(&site, period).await)
            }
            Self::Reconnection => reconnection(&site).await,
            Self::Slow => transfer(&site, Shape::satellite(16_000), 3).await,
            Self::Lossy => transfer(&site, Shape { loss_percent: 30, ..Shape::satellite(64_000) }, 4).await,
            Self::Overtaking => overtaking(&site).await,
            Self::Capped => capped(&site).await,
        }
    }
}

/// Commits `manifests` to the Application `shop`, and returns the traffic until `settle` after its sync.
pub async fn traffic_of_change(site: &RemoteSite, manifests: &[Value], settle: Duration) -> Result<Traffic> {
    let before = site.relay.traffic();
    site.commit("shop", manifests)?;
    site.wait_for_sync("shop", START_DEADLINE).await?;
    sleep(settle).await;
    let traffic = site.relay.traffic().since(before);
    ensure!(traffic.sent > 0 && traffic.received > 0, "the agent has bypassed the relay");
    Ok(traffic)
}

async fn median_change(site: &RemoteSite, manifests: impl Fn(usize) -> Vec<Value>) -> Result<String> {
    let mut changes = Vec::new();
    for version in 1..=CHANGES {
        changes.push(traffic_of_change(site, &manifests(version), SETTLE).await?);
    }
    changes.sort_by_key(|traffic| traffic.total());
    Ok(describe(changes.get(CHANGES / 2).copied().unwrap_or_default()))
}

async fn daily_traffic(site: &RemoteSite, period: Duration) -> String {
    let before = site.relay.traffic();
    sleep(period).await;
    let bytes = site.relay.traffic().since(before).total() * 86_400 / period.as_secs().max(1);
    format!("{} MB", in_thousands(bytes / 1000))
}

async fn reconnection(site: &RemoteSite) -> Result<String> {
    site.relay.set_shape(Shape::DOWN);
    site.wait_for_phase("Disconnected", TRANSFER_DEADLINE).await?;
    let before = site.relay.traffic();
    site.relay.set_shape(Shape::default());
    site.wait_for_phase("Connected", TRANSFER_DEADLINE).await?;
    sleep(SETTLE).await;
    Ok(describe(site.relay.traffic().since(before)))
}

async fn transfer(site: &RemoteSite, shape: Shape, lists: u64) -> Result<String> {
    site.relay.set_shape(shape);
    // The pings let QUIC learn the new round-trip time.
    sleep(SETTLE).await;
    site.commit("shop", &price_lists(lists))?;
    Ok(time_to_sync(site, "shop").await)
}

async fn overtaking(site: &RemoteSite) -> Result<String> {
    site.deploy("till", &workload("till", 0, 3)).await?;
    site.relay.set_shape(Shape::satellite(64_000));
    sleep(SETTLE).await;
    site.commit("shop", &price_lists(3))?;
    // The large transfer is in progress by then, even if it is compressed.
    sleep(Duration::from_secs(5)).await;
    site.commit("till", &workload("till", 1, 1))?;
    Ok(time_to_sync(site, "till").await)
}

async fn capped(site: &RemoteSite) -> Result<String> {
    site.set_bandwidth("64k").await?;
    let started = Instant::now();
    let traffic = traffic_of_change(site, &price_lists(6), Duration::ZERO).await?;
    Ok(format!("{} kbit/s", u128::from(traffic.received) * 8 / started.elapsed().as_millis().max(1)))
}

async fn time_to_sync(site: &RemoteSite, application: &str) -> String {
    let started = Instant::now();
    match site.wait_for_sync(application, TRANSFER_DEADLINE).await {
        Ok(_) => format!("{:.1} s", started.elapsed().as_secs_f64()),
        Err(_) => format!("not within {} s", TRANSFER_DEADLINE.as_secs()),
    }
}

fn price_lists(count: u64) -> Vec<Value> {
    (0..count).map(|number| price_list(number, 0)).collect()
}

fn describe(traffic: Traffic) -> String {
    format!("{} KB ({} KB sent)", in_thousands(traffic.total()), in_thousands(traffic.sent))
}

/// Formats a thousandth of `number` with two decimal places.
fn in_thousands(number: u64) -> String {
    format!("{}.{:02}", number / 1000, number % 1000 / 10)
}
