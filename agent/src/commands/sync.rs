//! `windlass-agent sync` and `windlass-agent confirm-prune`, with which a user at an air-gapped site deploys a release.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, sleep};
use windlass_engine::sync::SiteRequest;
use windlass_model::{ids::NamespacedName, older_peers::OperationWait, status::OperationPhase};

use super::{
    rollback::{find, parse_timeout},
    status::notes,
};
use crate::{
    control::{Client, Request},
    site::status::SiteSummary,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

const SYNC_EXAMPLES: &str = "\
Examples:
  # Deploy the imported revision of \"shop\"
  windlass-agent sync shop --data ./agent

  # Also delete the resources that it no longer has, however many they are
  windlass-agent sync shop --data ./agent --prune --approve-prune";

const CONFIRM_EXAMPLES: &str = "\
Examples:
  # Let the running sync of \"shop\" delete the resources that need a confirmation
  windlass-agent confirm-prune shop --data ./agent";

/// The arguments of `windlass-agent sync`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = SYNC_EXAMPLES)]
pub struct SyncArgs {
    /// Application to sync, as NAME or NAMESPACE/NAME
    application: String,
    /// Delete the resources that the revision does not contain, including those with data
    #[arg(long)]
    prune: bool,
    /// Let this sync prune more resources than the deletion safeguard allows
    #[arg(long)]
    approve_prune: bool,
    /// Time to wait until the sync has finished
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_timeout)]
    timeout: Duration,
}

/// The arguments of `windlass-agent confirm-prune`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = CONFIRM_EXAMPLES)]
pub struct ConfirmArgs {
    /// Application whose sync waits, as NAME or NAMESPACE/NAME
    application: String,
}

/// Sends a request for the Application that a user has named. Returns its full name and the revision.
async fn request(control: &mut Client, text: &str, request: SiteRequest) -> Result<(NamespacedName, String)> {
    let site: SiteSummary = control.call(Request::Status).await?;
    let name = find(site.applications.iter().map(|it| (&it.name, ())), text)?.0.clone();
    let revision = control.call(Request::Act { application: name.clone(), request }).await?;
    Ok((name, revision))
}

pub(super) async fn confirm(args: ConfirmArgs, control: &mut Client) -> Result<String> {
    let (name, revision) = request(control, &args.application, SiteRequest::ConfirmPrune).await?;
    Ok(format!("{name}: prunes confirmed; the sync to {revision} continues"))
}

pub(super) async fn sync(args: SyncArgs, control: &mut Client) -> Result<String> {
    let SyncArgs { application, prune, approve_prune, timeout } = args;
    let (name, revision) = request(control, &application, SiteRequest::Sync { prune, approve_prune }).await?;
    let started = Instant::now();
    loop {
        let site: SiteSummary = control.call(Request::Status).await?;
        let found =
            site.applications.iter().filter(|it| it.name == name).find_map(|it| Some((it, it.site_sync.as_ref()?)));
        let (summary, operation) = found
            .with_context(|| format!("the result of the sync of {name} is unknown; see `windlass-agent status`"))?;
        let message = &operation.message;
        if operation.phase == OperationPhase::Succeeded {
            let lines = std::iter::once(format!("{name}: synced to {revision}")).chain(notes(summary));
            return Ok(lines.collect::<Vec<_>>().join("\n"));
        } else if operation.phase.is_final() {
            bail!("the sync of {name} to {revision} failed: {message}");
        } else if operation.awaited() == Some(OperationWait::PruneConfirmation) {
            bail!("the sync of {name} has not finished ({message}); run `windlass-agent confirm-prune {name}`");
        } else if started.elapsed() >= timeout {
            bail!("the sync of {name} has not finished within {} s, and continues: {message}", timeout.as_secs());
        }
        sleep(POLL_INTERVAL).await;
    }
}
