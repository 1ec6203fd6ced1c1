//! Joins the status of a parent's objects on the hub with the agent's report on its part.

use windlass_engine::{Reconciler, StatusView, health, may_delete::Override};
use windlass_hub_core::{State, app_of_apps::WaveState, state::AssignmentRecord};
use windlass_model::status::{
    Condition, HealthStatus, OperationPhase, OperationReason, ResourceStatus, SyncStatus, blocker::Blocker,
};
use windlass_protocol::message::{Assignment, AssignmentReceipt, Detail, OperationReport};

use super::{
    AgentWaves, GROUP, KIND, is_part,
    phase::{self, AgentLink, OperationHistory},
    selection_error,
};
use crate::app_of_apps::port::HubApiAdapter;

/// Changes the operation in `view` so that it does not end before the agent's wave.
fn merge_operation(view: &mut StatusView, state: &State, part: Option<(&AssignmentRecord, WaveState<'_>)>) {
    let has_sent = phase::has_sent_wave(view);
    let Some(operation) = view.operation.as_mut() else { return };
    let identify = |it: &OperationReport| (it.id, it.started_at, it.bundle);
    let shown = state.assignment(&view.application).and_then(|record| record.receipt.as_ref()?.operation.as_ref());
    let history = OperationHistory { has_sent, shown: shown.filter(|it| identify(it) == identify(operation)) };
    match part.filter(|(part, _)| part.released.is_some()) {
        Some((part, wave)) => {
            let reason = match wave {
                WaveState::Running(theirs) => theirs.message.as_str(),
                WaveState::Applied => part.receipt.as_ref().map_or("", |it| &it.message),
                WaveState::Waiting | WaveState::Idle => "its agent has not reported a sync",
                WaveState::Failed(_) | WaveState::Stopping | WaveState::Terminated => "",
            };
            if !operation.phase.is_final() {
                operation.message = phase::explain_wait(&operation.message, reason);
                // A user confirms the agent's prune only once the hub's own objects are synced.
                if let WaveState::Running(theirs) = wave
                    && operation.reason() == OperationReason::Other
                    && theirs.reason() != OperationReason::PruneConfirmation
                {
                    operation.code = Some(theirs.reason());
                }
            }
            phase::follow_wave(operation, (part, wave, AgentLink::of(state, part)), history);
            // Rollouts and dependants wait for the applied bundle.
            let lacks_hooks = phase::keep_missing_hooks(operation, history);
            view.applied.take_if(|_| lacks_hooks);
        }
        None => {
            phase::follow_removal(operation, history);
            view.applied
                .take_if(|_| has_sent && matches!(operation.phase, OperationPhase::Failed | OperationPhase::Error));
        }
    }
}

/// Returns whether an agent that is OutOfSync has nothing to apply, and no sync that is blocked.
fn has_nothing_to_apply(detail: &Detail) -> bool {
    detail.resources.iter().all(|line| line.status != SyncStatus::OutOfSync || line.requires_pruning || line.hook)
        && !detail.blockers.iter().any(Blocker::delays_sync)
}

async fn read_detail(port: &HubApiAdapter, receipt: Option<&AssignmentReceipt>) -> Option<Detail> {
    let (bundles, digest) = (port.bundles.clone(), receipt?.detail?);
    let detail = tokio::task::spawn_blocking(move || bundles.detail(&digest)).await.ok()??;
    serde_json::from_value(detail).ok().map(Detail::separated)
}

/// Changes `view` so that it claims no more than the agent's last status report.
fn merge_report(view: &mut StatusView, part: &AssignmentRecord, wave: WaveState<'_>) {
    view.applied.take_if(|_| wave != WaveState::Applied);
    if view.sync == SyncStatus::Synced {
        // The agent's last report may still describe an earlier bundle.
        view.sync = windlass_hub_core::status::sync_status(part);
    }
}

/// Adds the agent's blockers and warnings. A parent's sync cannot select the agent's resources, so an approval by name
/// becomes a deletion.
fn merge_blockers(view: &mut StatusView, mut blockers: Vec<Blocker>, warnings: Vec<Condition>) {
    for blocker in blockers.iter_mut().filter(|it| Override::of(it.reason) == Override::Approval) {
        let Some(resource) = blocker.resources.first() else { continue };
        blocker.command = Some(windlass_decide::status::blockers::deletion_command(&view.application, resource));
    }
    blockers.retain(|blocker| !view.blockers.contains(blocker));
    view.blockers.extend(blockers);
    view.warnings.extend(warnings);
}

/// Corrects a status that only counts the waves that were not sent as missing. `receipt` is the agent's comparison of them.
fn merge_comparison(view: &mut StatusView, receipt: &AssignmentReceipt) {
    if view.sync == SyncStatus::OutOfSync && view.resources.iter().all(|line| line.status == SyncStatus::Synced) {
        view.sync = receipt.sync;
    }
    if view.health == HealthStatus::Missing {
        let own = view.resources.iter().filter_map(|line| Some(line.health.as_ref()?.status));
        view.health = health::worst(own.chain([receipt.health]));
    }
}

impl AgentWaves {
    /// Records that the agent has applied its wave, if its reports show that. Returns whether the wave's state has changed by that.
    pub(in crate::app_of_apps) async fn confirm(&mut self, port: &HubApiAdapter, parent: &Assignment) -> bool {
        self.lacks_detail = false;
        let state = port.replica.state();
        let record = state.parent(&parent.application).filter(|record| record.uid == parent.uid);
        let Some(part) = record.and_then(|record| record.part.as_ref()) else { return false };
        let wave = self.wave_state(part);
        let needs_detail = wave == WaveState::Idle;
        let detail = read_detail(port, part.receipt.as_ref().filter(|_| needs_detail)).await;
        self.lacks_detail = needs_detail && detail.is_none();
        let is_settled = wave == WaveState::Idle && detail.as_ref().is_some_and(has_nothing_to_apply);
        if !is_settled && wave != WaveState::Applied {
            return false;
        }
        self.confirmed = Some((part.ordinal, part.policy.parameters));
        needs_detail
    }

    /// Replaces the synthetic `Part` objects in `view` with the resources and status that the agent reported.
    pub(in crate::app_of_apps) async fn merge(
        &mut self,
        view: &mut StatusView,
        machine: &Reconciler,
        port: &HubApiAdapter,
    ) {
        let (is_dry, state) = (self.explain_request(view, machine), port.replica.state());
        let record = state.parent(&view.application).filter(|record| record.uid == view.uid);
        let part = record.and_then(|record| record.part.as_ref()).map(|part| (part, self.wave_state(part)));
        if !is_dry {
            merge_operation(view, &state, part);
        }
        let Some((part, wave)) = part else { return };
        merge_report(view, part, wave);
        for key in view.resources.iter().map(ResourceStatus::key).filter(is_part) {
            view.message = view.message.replace(&format!("{key} "), "a sync wave for the Cluster named in-cluster ");
        }
        view.resources.retain(|line| !is_part(&line.key()));
        view.blockers.retain_mut(|blocker| {
            blocker.resources.extract_if(.., |key| is_part(key)).count() == 0 || !blocker.resources.is_empty()
        });
        view.sync_result.retain(|line| line.group != GROUP || line.kind != KIND);
        let Some(receipt) = part.receipt.clone() else { return };
        let share = view.target.and_then(|whole| Some(self.last_wave(&whole)?.bundle));
        // An automated sync that is about to start must not look complete.
        let is_idle = !machine.is_operating() && machine.assignment().policy.automated.is_none();
        if is_idle && share.is_some() && receipt.target == share {
            merge_comparison(view, &receipt);
        }
        let Some(detail) = read_detail(port, Some(&receipt)).await else { return };
        if let Some((operation, long)) = view.operation.as_mut().zip(detail.sync_message) {
            // The parent's message quotes the agent's short status report.
            operation.message = operation.message.replacen(&long.short, &long.whole, 1);
        }
        view.resources.extend(detail.resources);
        view.resource_facts.extend(detail.resource_facts);
        // Of an object on the hub and in the cluster, a copy that is not in sync is shown.
        view.resources.sort_by_key(|line| (line.key(), line.status == SyncStatus::Synced));
        view.resources.dedup_by_key(|line| line.key());
        view.sync_result.extend(detail.sync_result.into_iter().filter(|_| !is_dry));
        merge_blockers(view, detail.blockers, detail.conditions);
        view.warnings.sort();
        view.warnings.dedup();
        view.images.extend(detail.images.unwrap_or_default());
        view.images.sort();
        view.images.dedup();
    }

    /// Says in the result of a dry run or of a selection that it omits the agent's resources. Returns whether it is a dry run.
    fn explain_request(&mut self, view: &mut StatusView, machine: &Reconciler) -> bool {
        self.asked = machine.assignment().operation.clone().or_else(|| self.asked.take());
        let is_current = |id| view.operation.as_ref().is_some_and(|report| report.id == Some(id));
        let is_dry = self.asked.as_ref().is_some_and(|asked| asked.dry_run && is_current(asked.id));
        let has_parts = view.resources.iter().any(|line| is_part(&line.key()));
        let refusal = selection_error(self.asked.as_ref(), view);
        if let Some(operation) = view.operation.as_mut().filter(|it| has_parts && it.phase.is_final()) {
            match refusal {
                Some(message) => (operation.phase, operation.message) = (OperationPhase::Failed, message),
                None if is_dry => operation.message.push_str("; the dry run covers only the objects on the hub"),
                None => {}
            }
        }
        is_dry
    }
}

#[cfg(test)]
mod tests {
    use windlass_formats::time::Millis;
    use windlass_model::ids::{Digest, NamespacedName};

    use super::*;

    /// An agent that waits to prune has not reported on the bundle that lacks the resource, or reports OutOfSync.
    #[test]
    fn a_parent_is_synced_only_if_the_agent_is_synced_to_its_current_bundle() {
        let (old, new) = (Digest::of(b"with the claim"), Digest::of(b"without it"));
        let part = phase::tests::part(new);
        let blank = StatusView::unattended(&part.assignment(&NamespacedName::new("argocd", "root")), "");
        for (report, expected) in [
            (None, SyncStatus::OutOfSync),
            (Some((old, SyncStatus::Synced)), SyncStatus::OutOfSync),
            (Some((new, SyncStatus::OutOfSync)), SyncStatus::OutOfSync),
            (Some((new, SyncStatus::Synced)), SyncStatus::Synced),
        ] {
            let receipt = report.and_then(|(target, sync)| {
                let agent = StatusView { target: Some(target), sync, ..blank.clone() };
                agent.receipt(Millis(0), None).assignment().cloned()
            });
            let mut view = StatusView { sync: SyncStatus::Synced, ..blank.clone() };
            merge_report(&mut view, &AssignmentRecord { receipt, ..part.clone() }, WaveState::Waiting);
            assert_eq!(view.sync, expected, "{report:?}");
        }
    }
}
