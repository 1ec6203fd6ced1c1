//! Audits the actions at a formerly air-gapped site that no report has delivered.

use anyhow::{Context as _, ensure};
use windlass_hub_core::air_gap::DeliveryChange;
use windlass_protocol::{
    message::HubControl,
    site_status::{PART_ACTIONS_MAX, SITE_ACTIONS_MAX, SiteAction},
};

use super::Session;

impl Session {
    /// Requests the actions after the last audited one, if the cluster is or was air-gapped.
    pub(super) fn request_site_actions(&mut self) {
        let state = self.gateway.replica.state();
        if let Some(delivery) = state.site_delivery(&self.cluster) {
            self.awaited_actions = SITE_ACTIONS_MAX.div_ceil(PART_ACTIONS_MAX);
            self.machine.send_control(HubControl::ListSiteActions { after: delivery.last_audited() });
        }
    }

    pub(super) async fn audit_site_actions(&mut self, actions: Vec<SiteAction>) -> anyhow::Result<()> {
        let left = self.awaited_actions.checked_sub(1);
        self.awaited_actions =
            left.context("protocol error: the agent listed actions that the hub has not requested")?;
        ensure!(
            actions.len() <= PART_ACTIONS_MAX && actions.iter().all(SiteAction::is_within_limits),
            "protocol error: the agent's list of actions exceeds its limits"
        );
        let (replica, subject) = (self.gateway.replica.clone(), format!("cluster:{}", self.cluster));
        let command = DeliveryChange::Connected { actions }.command(&self.cluster);
        replica.propose(&subject, &self.source, Vec::new(), command).await?;
        Ok(())
    }
}
