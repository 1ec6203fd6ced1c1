//! Carries out the syncs and confirmations that users request at the site, and records each action for the reports.
//!
//! Invariant: an action is on the disk before it takes effect, so that a crash cannot hide it from the hub's audit log.

use anyhow::{Context as _, ensure};
use windlass_engine::sync::SiteRequest;
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::site_status::{SITE_ACTIONS_MAX, SiteAction, SiteActionKind};

use super::Site;
use crate::{
    checkpoint::Checkpoint,
    executor::{Command, site_commands::SiteCommand},
};

/// The maximum number of characters of a revision in an action, which keeps it within the limits of a report.
const REVISION_CHARS_MAX: usize = 200;

/// Records an action for each Application and revision, and then performs it. An action that fails is removed again.
pub(super) async fn record<T>(
    site: &Site,
    kind: SiteActionKind,
    revisions: Vec<(NamespacedName, String)>,
    perform: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let at = site.active_term().await?.shared.time.now();
    let earlier = site.checkpoint.run(Checkpoint::site_actions).await?;
    let mut actions = earlier.clone();
    for (application, revision) in revisions {
        // The preceding identifier keeps actions apart if the clock stands still or is set back.
        let seed = format!("{:?} {} {kind:?} {application}", actions.last().map(|last| last.id), at.0);
        let id = u64::from_be_bytes(Digest::of(seed.as_bytes()).0.first_chunk::<8>().copied().unwrap_or_default());
        let revision = revision.chars().take(REVISION_CHARS_MAX).collect();
        actions.push(SiteAction { id, at, kind, application, revision });
    }
    actions.drain(..actions.len().saturating_sub(SITE_ACTIONS_MAX));
    let stored = site.checkpoint.run(move |disk| disk.save_site_actions(&actions)).await;
    stored.context("cannot record the action for the next report, so nothing was changed")?;
    let result = perform.await;
    if result.is_err() {
        site.checkpoint.run(move |disk| disk.save_site_actions(&earlier)).await?;
    }
    result
}

/// Starts a sync or confirms its prunes, and returns the revision.
pub(crate) async fn handle(site: &Site, application: NamespacedName, request: SiteRequest) -> anyhow::Result<String> {
    ensure!(
        site.running.is_none() || site.config.air_gapped,
        "the running agent reports to a hub; use `windlass app sync` or `windlass app confirm-deletion` there"
    );
    let revision = send(site, &application, request.clone(), true).await?;
    let kind = match request {
        SiteRequest::Sync { prune, approve_prune } => SiteActionKind::Sync { prune, approve_prune },
        SiteRequest::ApproveByName(_) => SiteActionKind::Sync { prune: true, approve_prune: true },
        SiteRequest::ConfirmPrune => SiteActionKind::ConfirmPrune,
    };
    record(site, kind, vec![(application.clone(), revision)], Box::pin(send(site, &application, request, false))).await
}

async fn send(site: &Site, name: &NamespacedName, request: SiteRequest, only_checks: bool) -> anyhow::Result<String> {
    let action = if request == SiteRequest::ConfirmPrune { "confirm the prunes of" } else { "sync" };
    let application = name.clone();
    let command = move |reply| Command::Site(SiteCommand::Request { application, request, only_checks, reply });
    let result = site.ask_executor(command).await?.with_context(|| format!("this agent has no Application {name}"))?;
    result.with_context(|| format!("cannot {action} {name}"))
}
