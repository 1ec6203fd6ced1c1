//! Returns the state of the running agent for `windlass-agent status`. It changes nothing, and uses no report number.

use serde::{Deserialize, Serialize};
use windlass_airgap::export::ExportOrder;
use windlass_model::site::LocalHold;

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
}

pub(crate) async fn read(site: &Site) -> anyhow::Result<SiteSummary> {
    let applications = site.ask_executor(|reply| Command::Site(SiteCommand::Status(reply))).await?;
    let shared = site.active_term().await?.shared;
    let hold = shared.hold.borrow().clone();
    let outage = shared.cluster_outage.borrow().clone();
    let disk_error = site.checkpoint.disk_error().borrow().clone();
    let behind = site.running.as_ref().and_then(|running| running.writer.behind_message());
    // The status is most needed when something is wrong, so a failing disk only hides the export.
    let import = site.checkpoint.run(Checkpoint::last_import).await.ok().flatten();
    Ok(SiteSummary {
        export: import.filter(|_| site.config.air_gapped).map(|import| import.order),
        hold,
        problems: outage.into_iter().chain(disk_error).chain(behind).collect(),
        applications,
    })
}
