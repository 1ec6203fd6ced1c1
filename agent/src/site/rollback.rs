//! Handles the requests of `windlass-agent rollback` in the running agent.

use std::collections::BTreeSet;

use windlass_engine::sync::{SiteRefusal, SiteRollbackProgress, SiteRollbackView};
use windlass_model::ids::NamespacedName;
use windlass_protocol::site_status::SiteActionKind;

use super::{Site, actions};
use crate::{
    checkpoint::Checkpoint,
    executor::{Command, site_rollback::RollbackCommand},
};

type Views = Vec<(NamespacedName, SiteRollbackView)>;

/// Records a request and passes it to the executor. Returns the state of all Applications.
pub(crate) async fn handle(
    site: &Site,
    applications: BTreeSet<NamespacedName>,
    cancels: bool,
) -> anyhow::Result<Views> {
    let mut views = send(site, BTreeSet::new(), false).await?;
    if applications.is_empty() {
        // A failing disk must not hide the progress of a rollback.
        let deployed = site.checkpoint.run(Checkpoint::last_deployed).await.ok().flatten();
        for (name, view) in &mut views {
            view.is_in_last_import = deployed.as_ref().map(|names| names.contains(name));
        }
        return Ok(views);
    }
    if let Some((name, _)) = views.iter().find(|(name, view)| cancels && view.is_held && applications.contains(name)) {
        anyhow::bail!("cannot cancel the rollback of {name}: {}", SiteRefusal::Held);
    }
    let changed = views.into_iter().filter(|(name, _)| applications.contains(name)).filter_map(|(name, view)| {
        let revision = match (cancels, view.progress) {
            (true, Some(_)) => view.released,
            (false, None | Some(SiteRollbackProgress::Pending(_))) => view.previous?,
            (true, None) | (false, Some(SiteRollbackProgress::Applied | SiteRollbackProgress::Failed(_))) => {
                return None;
            }
        };
        Some((name, revision))
    });
    let changed: Vec<_> = changed.collect();
    let kind = if cancels { SiteActionKind::CancelRollback } else { SiteActionKind::Rollback };
    actions::record(site, kind, changed, Box::pin(send(site, applications, cancels))).await
}

async fn send(site: &Site, applications: BTreeSet<NamespacedName>, cancels: bool) -> anyhow::Result<Views> {
    let command = |reply| Command::SiteRollback(RollbackCommand { applications, cancels, reply });
    Ok(site.ask_executor(command).await?.into_iter().collect())
}
