//! `windlass demo`: runs three hubs, six agents and a Git repository on the local machine.
//!
//! Only the clusters are simulated. The code and the protocol are the same as in production, on free loopback ports.
//! Each hub is a separate process, and everything else runs in this process.
//!
//! The demo deploys an ApplicationSet to every cluster, commits a change and kills the leader hub, and the change still
//! arrives. It then commits a broken image, which reaches one cluster and is rolled back automatically. Finally it
//! keeps running, so that the user can explore it with `windlass` and `kubectl`.

mod fleet;
mod hubs;
mod repository;
mod screen;

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use clap::Args;
use windlass_formats::command;

pub(crate) use self::hubs::{DemoHubArgs, serve};

use self::{fleet::Fleet, repository::Repository, screen::Screen};

/// The time limit for all scripted steps of the demo.
const DEADLINE: Duration = Duration::from_secs(180);
/// The interval at which the Applications are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args, Clone, Debug)]
pub(crate) struct DemoArgs {
    /// Exit after the scripted steps instead of running until Ctrl-C
    #[arg(long)]
    once: bool,
    /// Number of simulated clusters
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u16).range(1..=200))]
    clusters: u16,
    /// Empty directory for the demo's data and logs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

/// Runs the demo.
///
/// # Errors
/// A component failed to start, or the Applications did not become Healthy in time.
pub(crate) async fn run(args: &DemoArgs) -> anyhow::Result<()> {
    let (folder, _temporary) = folder(args.data.as_deref())?;
    fleet::log_to(&folder.join("demo.log"))?;
    let mut screen = Screen::new();
    screen.print_step(&format!("logs and data are in {}", folder.display()));
    let repository = Repository::create(&folder.join("repository"))?;
    screen.print_step("created a Git repository with one application in three environments");
    let mut fleet = Fleet::start(&folder, repository.url()).await?;
    screen.print_step(&format!("started three hubs in one Raft cluster: {}", fleet.hubs.addresses().join(", ")));
    let stopped = tokio::select! {
        result = run_scenario(args, &repository, &mut fleet, &mut screen) => result.map(|()| false),
        result = tokio::signal::ctrl_c() => result.context("cannot wait for Ctrl-C").map(|()| true),
    };
    fleet.stop().await;
    if stopped? {
        screen.print_step("stopped");
    }
    Ok(())
}

async fn run_scenario(
    args: &DemoArgs,
    repository: &Repository,
    fleet: &mut Fleet,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let began = Instant::now();
    fleet.join(args.clusters).await?;
    screen.print_step(&format!("{} agents have joined, each with a simulated cluster", args.clusters));
    fleet.deploy().await?;
    let first = repository.head()?;
    screen.print_step("an ApplicationSet deploys the application to every cluster");
    follow(fleet, screen, &first, usize::from(args.clusters), began).await?;

    let committed = Instant::now();
    let second = repository.change()?;
    screen.print_step(&format!("committed a change: {}", repository::short(&second)));
    let killed = fleet.hubs.kill_leader().await?;
    screen.print_step(&format!("killed hub {killed}, the Raft leader, while the commit is being rolled out"));
    follow(fleet, screen, &second, usize::from(args.clusters), began).await?;
    let seconds = committed.elapsed().as_secs_f64();
    if let Some(leader) = fleet.hubs.leader().await {
        screen.print_step(&format!("hub {leader} is the new leader"));
    }
    screen.print_step(&format!(
        "the commit is Synced and Healthy on all {} clusters after {seconds:.1} s",
        args.clusters
    ));
    fleet.hubs.restart(killed).await?;
    screen.print_step(&format!("hub {killed} has restarted and caught up"));

    fleet.add_rollout_policy().await?;
    screen.print_step(
        "added a RolloutPolicy: one cluster gets each change first, and the rest follow when it is healthy",
    );
    let mistake = repository.commit_broken_image()?;
    screen.print_step(&format!(
        "committed a broken change (an image that does not exist): {}",
        repository::short(&mistake)
    ));
    let explanation = wait_for_rollback(fleet, screen, &mistake, began).await?;
    screen.print_step(
        "the commit was rolled back automatically after reaching only one cluster; `windlass rollout explain \
             shop` reports:",
    );
    explanation.iter().for_each(|line| screen.command(line));
    if args.once {
        return Ok(());
    }
    explain(fleet, repository, screen)?;
    std::future::pending().await
}

/// Displays the Applications until every cluster is Synced and Healthy at `commit`.
async fn follow(
    fleet: &Fleet,
    screen: &mut Screen,
    commit: &str,
    clusters: usize,
    began: Instant,
) -> anyhow::Result<()> {
    loop {
        let rows = fleet.application_rows().await?;
        screen.show(&rows);
        let there = rows.iter().filter(|row| row.runs(commit)).count();
        if there == clusters {
            return Ok(());
        }
        if began.elapsed() > DEADLINE {
            let seconds = DEADLINE.as_secs();
            bail!(
                "only {there} of {clusters} clusters are Synced and Healthy at {commit} after {seconds} s; see \
                 demo.log"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Displays the Applications until `commit` has been rolled back. Returns the explanation of its Rollout.
async fn wait_for_rollback(
    fleet: &Fleet,
    screen: &mut Screen,
    commit: &str,
    began: Instant,
) -> anyhow::Result<Vec<String>> {
    loop {
        screen.show(&fleet.application_rows().await?);
        if let Some(explanation) = fleet.rollback_explanation(commit).await? {
            return Ok(explanation);
        }
        if began.elapsed() > DEADLINE {
            bail!("the broken commit was not rolled back within {} s; see demo.log", DEADLINE.as_secs());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn explain(fleet: &Fleet, repository: &Repository, screen: &mut Screen) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("cannot determine the path of the windlass binary")?;
    let (program, kubeconfig) = (program.display(), fleet.hubs.kubeconfig().display());
    let address = fleet.hubs.api_address().context("no hub is running")?;
    screen.print_step(&format!(
        "open https://{address}, accept the hub's self-signed certificate, and sign in with the token from:"
    ));
    screen.command(&command!("grep token: {}", kubeconfig).to_string());
    screen.print_step("or explore the demo in another terminal:");
    screen.command(&command!("export KUBECONFIG={}", kubeconfig).to_string());
    screen.command(&command!("{} hub members", program).to_string());
    screen.command(&command!("{} app list", program).to_string());
    screen.command(&command!("{} app get shop-cluster-1", program).to_string());
    screen.command(&command!("{} rollout explain shop", program).to_string());
    screen.command("kubectl --context windlass get clusters.windlass.io,applications.argoproj.io -A");
    let folder = repository.folder().display();
    screen.command(
        &command!(
            "cd {} && sed -i 's/blue/green/; s/:bad/:1.0/' base/deployment.yaml && git commit -qam green",
            folder
        )
        .to_string(),
    );
    screen.print_step("press Ctrl-C to stop the demo");
    Ok(())
}

/// Returns the demo's data directory. If none is specified, creates a temporary one that is removed when the returned
/// guard is dropped.
fn folder(wanted: Option<&Path>) -> anyhow::Result<(PathBuf, Option<tempfile::TempDir>)> {
    let Some(wanted) = wanted else {
        let temporary = tempfile::Builder::new().prefix("windlass-demo-").tempdir()?;
        return Ok((temporary.path().to_owned(), Some(temporary)));
    };
    std::fs::create_dir_all(wanted).with_context(|| format!("cannot create {}", wanted.display()))?;
    let mut entries = std::fs::read_dir(wanted).with_context(|| format!("cannot read {}", wanted.display()))?;
    if entries.next().is_some() {
        bail!("{} is not empty: pass an empty directory with --data", wanted.display());
    }
    Ok((wanted.canonicalize()?, None))
}
