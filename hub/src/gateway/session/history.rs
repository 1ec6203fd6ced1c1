//! Compares an agent's history with the hub's, and records the releases of an agent whose Applications are held.
//!
//! Invariant: an agent gets no rules and no desired state before that comparison.

use anyhow::Context as _;
use windlass_hub_core::holds::HoldCommand;
use windlass_protocol::{history::RunningReport, message::HubControl};

use super::Session;

/// The maximum number of parts in one list of releases. It allows 1,000 Applications of the largest size.
const REPORTS_MAX: usize = 350;

impl Session {
    /// Holds the cluster's Applications if its agent has a desired state that the hubs have no record of.
    pub(super) async fn compare_history(&mut self) -> anyhow::Result<()> {
        let claim = self.claim;
        if self.gateway.replica.state().knows_history(&self.cluster, &claim) {
            return Ok(());
        }
        // The agent may come from a hub that has applied more of the log.
        self.catch_up().await?;
        if self.gateway.replica.state().knows_history(&self.cluster, &claim) {
            return Ok(());
        }
        tracing::warn!(
            cluster = self.cluster,
            "the agent has a desired state that this hub has no record of, as after a reverted data directory; its \
             Applications are held: run `windlass recovery review`"
        );
        // This comes first, because the hold makes the history known. An agent of a later epoch diverges at each connection.
        if claim.epoch == self.gateway.replica.state().meta().epoch {
            self.gateway.revert.note(&self.gateway.replica, &self.cluster).await?;
        }
        self.propose_hold(HoldCommand::Diverged { cluster: self.cluster.clone(), claim }).await
    }

    /// Sends the full state to an agent without a mark, such as one that was just upgraded. After a reverted data
    /// directory, its generation may name another state than the hub's, and a delta would then skip changes.
    pub(super) fn distrust_unmarked_history(&mut self) {
        if self.gateway.replica.state().needs_full_state(&self.cluster, Some(&self.claim)) {
            self.needs_full_state = true;
            self.machine.request_delta();
        }
    }

    /// Requests the agent's releases if the hub needs them. An agent of a later epoch would ignore any result.
    pub(super) fn request_releases(&mut self) {
        let state = self.gateway.replica.state();
        let can_list = self.awaited_reports == 0 && self.claim.epoch <= state.meta().epoch;
        if can_list && state.awaits_releases(&self.cluster) {
            self.awaited_reports = REPORTS_MAX;
            self.machine.send_control(HubControl::ListReleases);
        }
    }

    /// Requests the agent's releases for a hold that has begun during the session.
    pub(super) fn request_new_releases(&mut self) {
        let is_unlisted = self.gateway.replica.state().cluster_history(&self.cluster).is_some_and(|it| it.is_unlisted);
        if self.admitted && is_unlisted {
            self.request_releases();
        }
    }

    pub(super) async fn store_releases(&mut self, report: RunningReport) -> anyhow::Result<()> {
        let left = self.awaited_reports.checked_sub(1);
        let left = left.context("protocol error: the agent listed releases that the hub has not requested")?;
        self.awaited_reports = if matches!(report, RunningReport::Complete(_)) { 0 } else { left };
        self.propose_hold(HoldCommand::Report { cluster: self.cluster.clone(), report }).await
    }

    async fn propose_hold(&mut self, command: HoldCommand) -> anyhow::Result<()> {
        let (replica, subject) = (self.gateway.replica.clone(), format!("cluster:{}", self.cluster));
        replica.propose(&subject, &self.source, Vec::new(), command.into()).await?;
        Ok(())
    }
}
