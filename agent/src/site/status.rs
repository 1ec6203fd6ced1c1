//! Returns the state of the running agent for `windlass-agent status`. It changes nothing, and uses no report number.

use serde::{Deserialize, Serialize};
use windlass_airgap::export::ExportOrder;
use windlass_formats::time::Millis;
use windlass_model::{
    site::LocalHold,
    status::{HealthStatus, SyncStatus},
};

use super::Site;
use crate::{
    checkpoint::Checkpoint,
    executor::{
        Command,
        site_commands::{ApplicationSummary, SiteCommand},
    },
};

/// The state of a site.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SiteSummary {
    /// The last export that the site imported, if the agent is air-gapped.
    pub(crate) export: Option<ExportOrder>,
    pub(crate) hold: Option<LocalHold>,
    /// The failures of the API server and of the disk, and an outdated desired state.
    pub(crate) problems: Vec<String>,
    pub(crate) applications: Vec<ApplicationSummary>,
    #[serde(default)]
    pub(crate) credential_expiry: Option<Millis>,
}

pub(crate) async fn read(site: &Site) -> anyhow::Result<SiteSummary> {
    let (term, outage) = site.observe().await?;
    let (mut applications, hold) = match term {
        Some(_) => {
            let applications = site.ask_executor(|reply| Command::Site(SiteCommand::Status(reply))).await?;
            (applications, site.hold.current.borrow().clone())
        }
        // The hold of an agent in a Pod is in the cluster.
        None => (unobserved_applications(site).await?, site.hold.load().await.ok().flatten()),
    };
    // The term outlasts the start of an outage.
    if outage.is_some() {
        for application in &mut applications {
            (application.sync, application.health) = (SyncStatus::Unknown, HealthStatus::Unknown);
        }
    }
    let disk_error = site.checkpoint.disk_error().borrow().clone();
    let behind = site.running.as_ref().and_then(|running| running.writer.behind_message());
    // The status is most needed when something is wrong, so a failing disk only hides the export.
    let import = site.checkpoint.run(Checkpoint::last_import).await.ok().flatten();
    Ok(SiteSummary {
        export: import.filter(|_| site.config.air_gapped).map(|import| import.order),
        hold,
        problems: outage.into_iter().chain(disk_error).chain(behind).collect(),
        applications,
        credential_expiry: site.running.as_ref().and_then(|running| running.credential_expiry),
    })
}

/// Returns the Applications in the checkpoint, whose state in the cluster is unknown.
async fn unobserved_applications(site: &Site) -> anyhow::Result<Vec<ApplicationSummary>> {
    let stored = site.checkpoint.run(Checkpoint::restore).await?;
    let summaries = stored.assignments.into_iter().map(|record| ApplicationSummary {
        name: record.assignment.application,
        sync: SyncStatus::Unknown,
        health: HealthStatus::Unknown,
        applied: None,
        released: record.assignment.released.map(|bundle| bundle.revision),
        notes: Vec::new(),
        site_sync: None,
    });
    Ok(summaries.collect())
}
