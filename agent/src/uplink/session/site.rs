//! The part of a session that finishes the air-gapped operation of a site that has got a link.

use windlass_protocol::{
    message::AgentControl,
    site_status::{PART_ACTIONS_MAX, SiteAction},
};

use super::Session;
use crate::{checkpoint::Checkpoint, kit_keys};

impl Session<'_> {
    /// Sends the actions of the site's users that the hub has not audited.
    pub(super) async fn list_site_actions(&mut self, after: Option<u64>) -> anyhow::Result<()> {
        let actions = self.uplink.checkpoint.run(Checkpoint::site_actions).await?;
        for part in SiteAction::after(&actions, after).chunks(PART_ACTIONS_MAX) {
            self.control.send(&AgentControl::SiteActions(part.to_vec())).await?;
        }
        Ok(())
    }

    /// Deletes the kit's age keys if they are unused. Call it only when the hub has had time to send its desired state.
    pub(super) async fn retire_kit_keys(&mut self) -> anyhow::Result<()> {
        // The manifests that are still arriving may need them.
        if self.machine.download_progress().is_some() {
            return Ok(());
        }
        match kit_keys::retire_unused_keys(&self.uplink.identity_storage, &self.uplink.checkpoint).await {
            Ok(false) => Ok(()),
            Ok(true) => {
                tracing::info!("deleted the kit's age key");
                self.send_facts().await
            }
            Err(reason) => {
                tracing::warn!(reason = format!("{reason:#}"), "the agent keeps the kit's age key");
                Ok(())
            }
        }
    }
}
