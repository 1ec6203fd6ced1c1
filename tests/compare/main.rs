//! Compares Windlass with Argo CD and Flux on the same Git repository and the same two Kubernetes API servers.
//!
//! `tests/compare/run` installs the peers, builds the binaries and starts this program. kubectl and the products take
//! turns, and each turn starts on empty clusters.

mod argocd;
mod baseline;
mod clusters;
mod flux;
mod observer;
mod one_cluster;
mod platform;
mod product;
mod report;
mod repository;
mod rounds;
mod status;
mod steps;
mod windlass;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    slice,
    time::Duration,
};

use anyhow::Result;
use clap::Parser;
use windlass_tests::{Binaries, ControlPlane, built, scenario};

use crate::{
    clusters::Clusters,
    product::{Control, Product},
    report::Report,
    repository::Repository,
};

/// Run Argo CD and Windlass in turn on the same workload, and print the ratios of their times, CPU times and memory
#[derive(Debug, Parser)]
#[command(
    bin_name = "tests/compare/run",
    after_help = "Examples:\n  # Run a short comparison\n  tests/compare/run --applications 20 --idle-seconds 10"
)]
struct Arguments {
    /// Number of Applications, each with five objects
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(2..=1_000))]
    applications: u16,
    /// Duration of the idle measurement. The default includes one Git poll of each product
    #[arg(long, default_value_t = 180, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    idle_seconds: u64,
    /// Also run Flux, whose controllers are built from source the first time
    #[arg(long)]
    flux: bool,
    /// Deploy 15 public Helm charts instead, from subdirectories such as DIR/dexidp__dex/chart
    #[arg(long, value_name = "DIR", conflicts_with_all = ["applications", "flux"])]
    platform: Option<PathBuf>,
    /// Measure only how soon Windlass shows the status, with one ConfigMap per Application on one cluster
    #[arg(long, conflicts_with_all = ["flux", "platform", "idle_seconds"])]
    one_cluster: bool,
    /// Path of the argocd binary
    #[arg(long, env = "WINDLASS_ARGOCD")]
    argocd: PathBuf,
    /// Path of the redis-server binary
    #[arg(long, env = "WINDLASS_REDIS")]
    redis: PathBuf,
}

#[allow(clippy::print_stdout, reason = "the output of the program")]
fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // `scenario` prints the error and the logs.
    scenario(async {
        match &arguments.platform {
            Some(charts) => println!("{}", Box::pin(compare_platform(&arguments, charts)).await?),
            None if arguments.one_cluster => println!("{}", Box::pin(measure_one_cluster(&arguments)).await?),
            None => println!("{}", Box::pin(compare(&arguments)).await?),
        }
        Ok(())
    })
    .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn compare(arguments: &Arguments) -> Result<Report> {
    let (applications, idle) = (usize::from(arguments.applications), Duration::from_secs(arguments.idle_seconds));
    // A missing binary is reported now, and not after the turn of Argo CD.
    let binaries = Binaries::locate()?;
    let (hub, agent) = (binaries.path("windlass-hub")?, binaries.path("windlass-agent")?);
    let version = argocd::version(&arguments.argocd)?;
    let flux = arguments.flux.then(|| built("flux", "")).transpose()?;
    eprintln!("starting two Kubernetes control planes");
    let clusters = Clusters::start().await?;
    let mut repository = Repository::create(applications).await?;

    let kubectl = baseline::measure(&clusters, &mut repository).await?;
    clusters.clear().await?;

    eprintln!("starting Argo CD and its own control plane");
    let home = ControlPlane::start("argocd").await?;
    let product = argocd::start(arguments, &home, &clusters.planes).await?;
    let argocd = steps::measure(product, &clusters, &mut repository, idle).await?;
    drop(home);
    clusters.clear().await?;

    eprintln!("starting Windlass");
    let product = windlass::start(&hub, &agent, &clusters.planes).await?;
    let windlass = steps::measure(product, &clusters, &mut repository, idle).await?;

    // Flux is last, because its CRDs and Events stay in the clusters.
    let mut report = Report { version, applications, kubectl, argocd, flux: None, windlass };
    if let Some(programs) = flux {
        clusters.clear().await?;
        eprintln!("starting Flux");
        let (flux, processes, directory) = flux::start(&programs, &clusters.planes, repository.git.url()).await?;
        let product = Product { name: "Flux", control: Control::Flux(flux), processes, _directory: directory };
        report.flux = Some(steps::measure(product, &clusters, &mut repository, idle).await?);
    }
    Ok(report)
}

async fn measure_one_cluster(arguments: &Arguments) -> Result<String> {
    let binaries = Binaries::locate()?;
    let (hub, agent) = (binaries.path("windlass-hub")?, binaries.path("windlass-agent")?);
    eprintln!("starting Windlass and a cluster");
    let plane = ControlPlane::start("east").await?;
    let product = windlass::start(&hub, &agent, slice::from_ref(&plane)).await?;
    one_cluster::measure(&product, &plane, usize::from(arguments.applications)).await
}

/// Gives each product a new cluster, because the charts leave CRDs and other cluster resources behind.
async fn compare_platform(arguments: &Arguments, charts: &Path) -> Result<String> {
    let (binaries, idle) = (Binaries::locate()?, Duration::from_secs(arguments.idle_seconds));
    let (hub, agent) = (binaries.path("windlass-hub")?, binaries.path("windlass-agent")?);
    let version = argocd::version(&arguments.argocd)?;
    let windlass = {
        eprintln!("starting Windlass and a cluster");
        let plane = ControlPlane::start("east").await?;
        let product = windlass::start(&hub, &agent, slice::from_ref(&plane)).await?;
        platform::measure(product, &plane, charts, idle).await?
    };
    eprintln!("starting Argo CD, its own control plane and a cluster");
    let (home, plane) = (ControlPlane::start("argocd").await?, ControlPlane::start("east").await?);
    let product = argocd::start(arguments, &home, slice::from_ref(&plane)).await?;
    Ok(platform::report(&version, &platform::measure(product, &plane, charts, idle).await?, &windlass))
}
