//! `windlass-agent rollback`: restores earlier versions at an air-gapped site, and waits until they are applied.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write as _,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};
use windlass_engine::sync::{SiteRollbackProgress, SiteRollbackView};
use windlass_formats::{command, time::Millis};
use windlass_model::{ids::NamespacedName, resource::CONTROL_NAMESPACE};

use crate::control::{Client, Request};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

const EXAMPLES: &str = "\
Examples:
  # Roll back every Application that the last import changed
  windlass-agent rollback --data ./agent

  # Show the revision that a rollback of \"shop\" would restore
  windlass-agent rollback shop --data ./agent --dry-run

  # Deploy the imported revision again
  windlass-agent rollback shop --data ./agent --cancel";

/// The arguments of `windlass-agent rollback`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct RollbackArgs {
    /// Applications to roll back, as NAME or NAMESPACE/NAME [default: those that the last import changed]
    #[arg(value_name = "APPLICATION")]
    applications: Vec<String>,
    /// End earlier rollbacks, and deploy the imported revisions again
    #[arg(long)]
    cancel: bool,
    /// Print the revisions without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Time to wait until the earlier revisions are applied
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_timeout)]
    timeout: Duration,
}

pub(super) fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    Millis::parse_duration(text)
        .map(|time| Duration::from_millis(time.0))
        .ok_or("expected a duration such as 90s or 5m")
}

type Views = BTreeMap<NamespacedName, SiteRollbackView>;

async fn request(control: &mut Client, applications: BTreeSet<NamespacedName>, cancels: bool) -> anyhow::Result<Views> {
    let views: Vec<(NamespacedName, SiteRollbackView)> =
        control.call(Request::Rollback { applications, cancels }).await?;
    Ok(views.into_iter().collect())
}

pub(super) async fn run(args: RollbackArgs, control: &mut Client) -> anyhow::Result<String> {
    let before = request(control, BTreeSet::new(), false).await?;
    let (selected, mut lines) = select(&args, &before)?;
    let after = if args.dry_run { Views::new() } else { request(control, selected.clone(), args.cancel).await? };
    if !args.dry_run && !args.cancel {
        let _ = writeln!(std::io::stderr(), "waiting up to {} s for the rollback", args.timeout.as_secs());
        wait(control, &selected, args.timeout).await?;
    }
    for (name, view) in before.iter().filter(|(name, _)| selected.contains(name)) {
        let (released, previous) = (&view.released, view.previous.as_deref().unwrap_or_default());
        lines.push(match (args.cancel, &view.progress) {
            (true, _) if args.dry_run => format!("{name}: would cancel the rollback from {released}"),
            (true, _) if after.get(name).is_some_and(|view| view.needs_sync) => {
                format!("{name}: rollback cancelled; run `{}` to deploy {released} again", command!("windlass-agent sync {}", name))
            }
            (true, _) => format!("{name}: rollback cancelled. The agent will deploy {released} again; follow it with `windlass-agent status`"),
            (false, Some(SiteRollbackProgress::Applied)) => format!("{name}: already rolled back to {previous}"),
            (false, _) if view.is_undeployed => {
                let verb = if args.dry_run { "would block" } else { "blocked" };
                format!("{name}: {verb} {released}, which was not deployed; the site's version is {previous}")
            }
            (false, _) if args.dry_run => format!("{name}: would roll back from {released} to {previous}"),
            (false, _) => format!("{name}: rolled back from {released} to {previous}"),
        });
    }
    Ok(lines.join("\n"))
}

/// Returns the Applications to act on, and a line for each one that the last import added.
fn select(args: &RollbackArgs, views: &Views) -> anyhow::Result<(BTreeSet<NamespacedName>, Vec<String>)> {
    ensure!(
        !views.is_empty(),
        "this agent has no imported Applications; for a connected cluster, run `windlass app rollback` instead"
    );
    let mut selected = BTreeSet::new();
    for text in &args.applications {
        let (name, view) = find(views.iter(), text)?;
        ensure!(!args.cancel || view.progress.is_some(), "{name} is not rolled back");
        ensure!(view.previous.is_some(), "cannot roll back {name}: {NO_EARLIER_VERSION}");
        selected.insert(name.clone());
    }
    let mut skipped = Vec::new();
    if args.applications.is_empty() && args.cancel {
        selected.extend(views.iter().filter(|(_, view)| view.progress.is_some()).map(|(name, _)| name.clone()));
        ensure!(!selected.is_empty(), "no Application is rolled back");
    } else if args.applications.is_empty() {
        let last = views.values().map(|view| view.import).max();
        let is_changed = |view: &SiteRollbackView| {
            let is_newest = Some(view.import) == last;
            view.is_in_last_import.unwrap_or(is_newest) || (is_newest && view.progress.is_some())
        };
        ensure!(
            views.values().any(is_changed),
            "the last import deployed no revision; name the Applications to roll back, which `windlass-agent status` lists"
        );
        for (name, view) in views.iter().filter(|(_, view)| is_changed(view)) {
            if view.previous.is_some() {
                selected.insert(name.clone());
            } else {
                skipped.push(format!("{name}: not rolled back, because {NO_EARLIER_VERSION}"));
            }
        }
        ensure!(!selected.is_empty(), "cannot roll back the last import: {NO_EARLIER_VERSION}");
    }
    Ok((selected, skipped))
}

/// Returns the Application that a user has named as NAME or NAMESPACE/NAME.
pub(super) fn find<'a, T>(
    mut known: impl Iterator<Item = (&'a NamespacedName, T)> + Clone,
    text: &str,
) -> anyhow::Result<(&'a NamespacedName, T)> {
    let names: BTreeSet<&NamespacedName> = known.clone().map(|(name, _)| name).collect();
    // The agent does not know the hub's control namespace, so a unique name is enough.
    let namesakes: Vec<_> = names.iter().filter(|known| known.name == text).collect();
    let default = if let [only] = namesakes.as_slice() { only.namespace.as_str() } else { CONTROL_NAMESPACE };
    let (namespace, name) = text.split_once('/').unwrap_or((default, text));
    let name = NamespacedName::new(namespace, name);
    known.find(|(known, _)| **known == name).with_context(|| {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        format!("this agent has no Application {name}; it has {names}")
    })
}

const NO_EARLIER_VERSION: &str = "this site has no earlier healthy version to restore";

async fn wait(control: &mut Client, selected: &BTreeSet<NamespacedName>, limit: Duration) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let views = request(control, BTreeSet::new(), false).await?;
        let (mut problems, mut is_pending) = (Vec::new(), false);
        for name in selected {
            match views.get(name).and_then(|view| view.progress.as_ref()) {
                Some(SiteRollbackProgress::Applied) => {}
                Some(SiteRollbackProgress::Failed(message)) => problems.push(format!("{name}: failed: {message}")),
                Some(SiteRollbackProgress::Pending(reason)) => {
                    is_pending = true;
                    let reason = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
                    problems.push(format!("{name}: not applied yet{reason}; the agent keeps trying"));
                }
                None => problems.push(format!("{name}: a new import or another user has ended the rollback")),
            }
        }
        if !is_pending || started.elapsed() >= limit {
            ensure!(problems.is_empty(), "the rollback is incomplete:\n{}", problems.join("\n"));
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
