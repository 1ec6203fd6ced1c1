//! The steps of one product's turn.

use std::time::{Duration, Instant};

use anyhow::Result;
use windlass_tests::ControlPlane;

use crate::{
    clusters::{CLUSTER_NAMES, Clusters, cpu_time_of, wait_for_quiet_planes},
    product::{Control, Product},
    report::{Cost, ProductCosts},
    repository::{Repository, application_name},
    rounds::{ROUNDS_MAX, Rounds},
    status::{ExpectedStatus, StatusObserver},
};

/// The minimum number of commits to single overlays, whose times vary more than those of the other steps.
const OVERLAY_COMMITS_MIN: usize = 5;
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
    let all: Vec<String> = (0..count).map(application_name).collect();
    let turn = Turn::start(&product, &clusters.planes, count + CLUSTER_NAMES.len());

    let step = async {
        product.deploy(repository).await?;
        clusters.wait_for_all(count).await
    };
    let creation =
        turn.measure("new ApplicationSet", &ExpectedStatus { applications: &all, commit: None }, step).await?;
    let mut base = Rounds::new(1..=ROUNDS_MAX);
    while base.next_round().is_some() {
        let change = repository.change_base()?;
        let step = async {
            product.publish(&repository.git, &change).await?;
            clusters.wait_for_base(count, &change).await
        };
        let expected = ExpectedStatus { applications: &all, commit: Some(&change.after) };
        base.record(turn.measure("shared base changed", &expected, step).await?);
    }
    let mut overlay = Rounds::new(OVERLAY_COMMITS_MIN..=ROUNDS_MAX);
    while let Some(round) = overlay.next_round() {
        let (change, changed) = (repository.change_overlay(round % count)?, [application_name(round % count)]);
        let step = async {
            product.publish(&repository.git, &change).await?;
            clusters.wait_for_overlay(&change).await
        };
        let expected = ExpectedStatus { applications: &changed, commit: Some(&change.after) };
        overlay.record(turn.measure("one overlay changed", &expected, step).await?);
    }
    let edits = count.min(EDITS_MAX);
    let healing = Box::pin(measure_healing(&turn, clusters, count, edits)).await?;
    // The watch of the status must not count towards the idle use.
    drop(turn);

    let idle_cpu = product.measure_idle(idle).await?;
    let (memory_kib, anonymous_kib) = (product.memory_kib()?, product.anonymous_kib()?);
    let (base, overlay) = (base.mean(), overlay.mean());
    Ok(ProductCosts { creation, base, overlay, edits, healing, idle, idle_cpu, memory_kib, anonymous_kib })
}

/// Edits other Applications in each round, because a product delays the second self-heal of an object.
async fn measure_healing(turn: &Turn<'_>, clusters: &Clusters, count: usize, edits: usize) -> Result<Cost> {
    let mut rounds = Rounds::new(1..=ROUNDS_MAX.min(count / edits));
    while let Some(round) = rounds.next_round() {
        let numbers = round * edits..(round + 1) * edits;
        let edited: Vec<String> = numbers.clone().map(application_name).collect();
        let step = async {
            let begun = Instant::now();
            clusters.edit(numbers.clone()).await?;
            if let Control::Flux(flux) = &turn.product.control {
                flux.heal(numbers.clone()).await?;
            }
            clusters.wait_for_healing(edits, begun).await
        };
        let expected = ExpectedStatus { applications: &edited, commit: None };
        rounds.record(turn.measure("manual edits healed", &expected, step).await?);
    }
    Ok(rounds.mean())
}

/// A product with the clusters to which it deploys, and the watch of its statuses.
pub(crate) struct Turn<'a> {
    product: &'a Product,
    planes: &'a [ControlPlane],
    statuses: StatusObserver,
    /// The number of Applications that are Synced and Healthy after each step.
    applications: usize,
}

impl<'a> Turn<'a> {
    pub(crate) fn start(product: &'a Product, planes: &'a [ControlPlane], applications: usize) -> Self {
        Self { product, planes, statuses: product.watch_statuses(), applications }
    }

    /// Runs a step, which returns the time at which its last object was applied. The product's CPU time also includes
    /// the work that follows, until all Applications are Synced and Healthy.
    pub(crate) async fn measure(
        &self,
        name: &str,
        expected: &ExpectedStatus<'_>,
        step: impl Future<Output = Result<Instant>>,
    ) -> Result<Cost> {
        wait_for_quiet_planes(self.planes).await?;
        let (cpu, kubernetes_cpu, begun) = (self.product.cpu_time()?, cpu_time_of(self.planes)?, Instant::now());
        let applied = Box::pin(step).await?;
        let kubernetes_cpu = cpu_time_of(self.planes)?.saturating_sub(kubernetes_cpu);
        self.statuses.wait_for(expected, applied).await?;
        let cpu = self.product.wait_until_settled(self.applications).await?.saturating_sub(cpu);
        // An Application can be Healthy for a moment before its controllers react, so only the last change counts.
        let shown = self.statuses.wait_for(expected, applied).await?;
        let [time, status] = [applied, shown].map(|end| end.saturating_duration_since(begun));
        eprintln!("{}: {name}: until the status {status:.2?}, CPU time {cpu:.2?}", self.product.name);
        Ok(Cost { time, status, cpu, kubernetes_cpu })
    }
}
