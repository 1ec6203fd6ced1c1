//! The steps of one product's turn.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::{
    clusters::{CLUSTER_NAMES, Clusters},
    product::{Control, Product},
    report::{Cost, ProductCosts},
    repository::Repository,
};

/// The number of commits to single overlays. Their mean is reported, because CPU time has a resolution of 10 ms.
pub(crate) const OVERLAY_COMMITS: usize = 5;
/// The number of manual edits, unless there are fewer Applications.
const EDITS_MAX: usize = 20;

/// Runs all steps with a product, and then stops it.
pub(crate) async fn measure(
    mut product: Product,
    clusters: &Clusters,
    repository: &mut Repository,
    idle: Duration,
) -> Result<ProductCosts> {
    product.warm_up(repository).await?;
    let count = repository.applications;
    let turn = Turn { product: &product, clusters, applications: count + CLUSTER_NAMES.len() };

    let creation = turn
        .measure("new ApplicationSet", async {
            product.deploy(repository).await?;
            clusters.wait_for_all(count).await
        })
        .await?;
    let change = repository.change_base()?;
    let base = turn
        .measure("shared base changed", async {
            product.publish(&repository.git, &change).await?;
            clusters.wait_for_base(count, &change).await
        })
        .await?;
    let mut overlays = Vec::new();
    for number in 0..OVERLAY_COMMITS {
        let change = repository.change_overlay(number % count)?;
        let step = async {
            product.publish(&repository.git, &change).await?;
            clusters.wait_for_overlay(&change).await
        };
        overlays.push(turn.measure("one overlay changed", step).await?);
    }
    let edits = count.min(EDITS_MAX);
    let healing = async {
        let begun = Instant::now();
        clusters.edit(edits).await?;
        if let Control::Flux(flux) = &product.control {
            flux.heal(edits).await?;
        }
        clusters.wait_for_healing(edits, begun).await
    };
    let healing = turn.measure("manual edits healed", healing).await?;

    let idle_cpu = product.measure_idle(idle).await?;
    let (memory_kib, anonymous_kib) = (product.memory_kib()?, product.anonymous_kib()?);
    Ok(ProductCosts {
        creation,
        base,
        overlay: Cost::mean(&overlays),
        edits,
        healing,
        idle,
        idle_cpu,
        memory_kib,
        anonymous_kib,
    })
}

/// A product with the clusters to which it deploys.
struct Turn<'a> {
    product: &'a Product,
    clusters: &'a Clusters,
    /// The number of Applications that are Synced and Healthy after each step.
    applications: usize,
}

impl Turn<'_> {
    /// Runs a step, which returns the time at which its last object was applied. The product's CPU time also includes
    /// the work that follows, until all Applications are Synced and Healthy.
    async fn measure(&self, name: &str, step: impl Future<Output = Result<Instant>>) -> Result<Cost> {
        self.clusters.wait_for_quiet().await?;
        let (cpu, kubernetes_cpu, begun) = (self.product.cpu_time()?, self.clusters.cpu_time()?, Instant::now());
        let time = Box::pin(step).await?.saturating_duration_since(begun);
        let kubernetes_cpu = self.clusters.cpu_time()?.saturating_sub(kubernetes_cpu);
        let cpu = self.product.wait_until_settled(self.applications).await?.saturating_sub(cpu);
        eprintln!("{}: {name}: {time:.2?}, CPU time {cpu:.2?}", self.product.name);
        Ok(Cost { time, cpu, kubernetes_cpu })
    }
}
