//! Applies the workload with `kubectl apply --server-side`, to show how much of a step's time the API servers need.
//!
//! The manifests are rendered before the clock starts, and one kubectl process runs per cluster.

use std::{process::Command, time::Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use windlass_tests::{ControlPlane, Tools};

use crate::{
    clusters::{Clusters, cluster_of, cpu_time_of, wait_for_quiet_planes},
    report::{BaselineCosts, Cost},
    repository::{CHANGING_OBJECTS, Repository, application_name},
    rounds::Rounds,
};

/// The manifests that one kubectl process applies.
type Input<'a> = (&'a ControlPlane, String);

pub(crate) async fn measure(clusters: &Clusters, repository: &mut Repository) -> Result<BaselineCosts> {
    eprintln!("applying the workload with kubectl");
    let count = repository.applications;
    let inputs = render_clusters(clusters, repository)?;
    let creation = apply(clusters, &inputs, "", clusters.wait_for_all(count)).await?;

    let mut base = Rounds::of_kubernetes();
    while base.next_round().is_some() {
        let change = repository.change_base()?;
        let inputs = render_clusters(clusters, repository)?;
        base.record(apply(clusters, &inputs, CHANGING_OBJECTS, clusters.wait_for_base(count, &change)).await?);
    }
    let mut overlay = Rounds::of_kubernetes();
    while overlay.next_round().is_some() {
        let change = repository.change_overlay(0)?;
        let inputs = [(clusters.plane_of(0)?, render(repository, &format!("overlays/{}", application_name(0)))?)];
        overlay.record(apply(clusters, &inputs, CHANGING_OBJECTS, clusters.wait_for_overlay(&change)).await?);
    }
    repository.git.push()?;
    Ok(BaselineCosts { creation, base: base.mean(), overlay: overlay.mean() })
}

/// Applies the objects that match `selector`. `applied` returns the time at which the last object changed.
async fn apply(
    clusters: &Clusters,
    inputs: &[Input<'_>],
    selector: &str,
    applied: impl Future<Output = Result<Instant>>,
) -> Result<Cost> {
    wait_for_quiet_planes(&clusters.planes).await?;
    let arguments = ["apply", "--server-side", "--selector", selector, "--filename", "-"];
    let (before, begun) = (cpu_time_of(&clusters.planes)?, Instant::now());
    try_join_all(inputs.iter().map(|(plane, manifests)| plane.kubectl_with_input(&arguments, manifests))).await?;
    let time = applied.await?.saturating_duration_since(begun);
    Ok(Cost { time, kubernetes_cpu: cpu_time_of(&clusters.planes)?.saturating_sub(before), ..Cost::default() })
}

fn render_clusters<'a>(clusters: &'a Clusters, repository: &Repository) -> Result<Vec<Input<'a>>> {
    let render_cluster = |plane: &'a ControlPlane| {
        let numbers = (0..repository.applications).filter(|number| cluster_of(*number) == plane.name());
        let namespace =
            |number| format!("apiVersion: v1\nkind: Namespace\nmetadata:\n  name: {}\n---\n", application_name(number));
        let namespaces: String = numbers.map(namespace).collect();
        Ok((plane, namespaces + &render(repository, &format!("clusters/{}", plane.name()))?))
    };
    clusters.planes.iter().map(render_cluster).collect()
}

fn render(repository: &Repository, directory: &str) -> Result<String> {
    let mut command = Command::new(Tools::locate()?.path("kustomize")?);
    let output = command.arg("build").arg(repository.git.path().join(directory)).output();
    let output = output.context("failed to run kustomize")?;
    ensure!(output.status.success(), "kustomize build failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
