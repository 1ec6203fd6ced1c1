//! `windlass-agent sync` and `windlass-agent confirm-prune`, with which a user at an air-gapped site deploys a release.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, sleep};
use windlass_engine::sync::SiteRequest;
use windlass_formats::command;
use windlass_model::{
    ids::NamespacedName,
    manifest::ResourceKey,
    status::{OperationPhase, OperationReason},
};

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
  windlass-agent sync shop --data ./agent --prune --approve-prune

  # Approve the deletion or replacement of a claim
  windlass-agent sync shop --data ./agent --prune --approve-prune --resource :PersistentVolumeClaim:shop/orders";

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
    /// Approve the prunes that wait for an approval, except data that --resource does not name
    #[arg(long)]
    approve_prune: bool,
    /// Sync only this resource, and approve its prune even if it contains data (repeatable)
    #[arg(long = "resource", value_name = "GROUP:KIND:NAME", value_parser = parse_resource)]
    #[arg(requires = "prune", requires = "approve_prune")]
    resources: Vec<ResourceKey>,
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

/// Parses `GROUP:KIND:NAME`, where the name may be `NAMESPACE/NAME`.
fn parse_resource(text: &str) -> Result<ResourceKey, String> {
    ResourceKey::from_selector(text).ok_or_else(|| {
        "expected GROUP:KIND:NAME without wildcards, such as :PersistentVolumeClaim:shop/orders".to_owned()
    })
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
    let SyncArgs { application, prune, approve_prune, resources, timeout } = args;
    let (sync, result) = if resources.is_empty() {
        (SiteRequest::Sync { prune, approve_prune }, "synced")
    } else {
        (SiteRequest::ApproveByName(resources), "synced only the named resources")
    };
    let (name, revision) = request(control, &application, sync).await?;
    let started = Instant::now();
    loop {
        let site: SiteSummary = control.call(Request::Status).await?;
        let found =
            site.applications.iter().filter(|it| it.name == name).find_map(|it| Some((it, it.site_sync.as_ref()?)));
        let (summary, operation) = found
            .with_context(|| format!("the result of the sync of {name} is unknown; see `windlass-agent status`"))?;
        let message = &operation.message;
        if operation.phase == OperationPhase::Succeeded {
            let lines = std::iter::once(format!("{name}: {result} to {revision}")).chain(notes(summary));
            return Ok(lines.collect::<Vec<_>>().join("\n"));
        } else if operation.phase.is_final() {
            bail!("the sync of {name} to {revision} failed: {message}");
        } else if operation.reason() == OperationReason::PruneConfirmation {
            bail!(
                "the sync of {name} has not finished ({message}); run `{}`",
                command!("windlass-agent confirm-prune {}", name)
            );
        } else if started.elapsed() >= timeout {
            bail!("the sync of {name} has not finished within {} s, and continues: {message}", timeout.as_secs());
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_named_exactly() {
        let parsed = |text| parse_resource(text).map(|key| key.to_string());
        assert_eq!(parsed(":PersistentVolumeClaim:shop/orders").unwrap(), "PersistentVolumeClaim shop/orders");
        assert_eq!(parsed("apps:StatefulSet:db").unwrap(), "apps/StatefulSet db");
        for text in ["orders", "PersistentVolumeClaim:orders", ":PersistentVolumeClaim:*", "!:Namespace:shop"] {
            assert!(parsed(text).is_err(), "{text}");
        }
    }
}
