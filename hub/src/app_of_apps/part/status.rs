//! Joins the status of a parent's objects on the hub with the agent's report on its part.

use windlass_engine::{Reconciler, StatusView, health, resume::StopReason};
use windlass_hub_core::state::AssignmentRecord;
use windlass_model::status::{HealthStatus, OperationPhase, SyncStatus};
use windlass_protocol::message::{AssignmentReceipt, Detail};

use super::{AgentWaves, GROUP, KIND, is_part, selection_error, wave_report};
use crate::app_of_apps::port::HubApiAdapter;

/// Changes `view` so that the operation is not reported as succeeded until the agent has applied its last wave.
fn wait_for(view: &mut StatusView, part: &AssignmentRecord) {
    let has_sent = view.sync_result.iter().any(|line| line.group == GROUP && line.kind == KIND);
    view.applied.take_if(|_| !part.is_part_applied());
    if part.released.is_none() || part.is_part_applied() {
        return;
    }
    // A success that has not applied the part belongs to an earlier sync of the same bundle.
    let theirs = wave_report(part).filter(|it| it.phase != OperationPhase::Succeeded);
    let is_stopping = part.is_part_terminated() && theirs.is_some_and(|it| !it.phase.is_final());
    let waits = |phase: OperationPhase| phase == OperationPhase::Succeeded || (is_stopping && phase.is_final());
    let Some(operation) = view.operation.as_mut().filter(|it| waits(it.phase)) else { return };
    match theirs {
        Some(theirs) => {
            operation.phase = theirs.phase;
            operation.message.clone_from(&theirs.message);
            operation.finished_at = theirs.finished_at;
        }
        None if part.is_part_terminated() => {
            operation.phase = OperationPhase::Failed;
            StopReason::Terminated.as_str().clone_into(&mut operation.message);
        }
        None if part.policy.automated.is_some() || part.part_request().is_some() => {
            operation.phase = OperationPhase::Running;
            "waiting for the agent of the Cluster named in-cluster".clone_into(&mut operation.message);
            operation.finished_at = None;
        }
        None if has_sent => {
            operation.phase = OperationPhase::Failed;
            "the agent of the Cluster named in-cluster has not applied its resources, and automated sync is off: sync again"
                .clone_into(&mut operation.message);
        }
        None => {}
    }
}

/// Changes `view` so that it claims no more than the agent's last status report.
fn merge_report(view: &mut StatusView, part: &AssignmentRecord) {
    wait_for(view, part);
    if view.sync == SyncStatus::Synced {
        // The agent's last report may still describe an earlier bundle.
        view.sync = windlass_hub_core::status::sync_status(part);
    }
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
    /// Replaces the synthetic `Part` objects in `view` with the resources and status that the agent reported.
    pub(in crate::app_of_apps) async fn merge(
        &mut self,
        view: &mut StatusView,
        machine: &Reconciler,
        port: &HubApiAdapter,
    ) {
        let (is_dry, state) = (self.explain_request(view, machine), port.replica.state());
        let record = state.parent(&view.application).filter(|record| record.uid == view.uid);
        let Some(part) = record.and_then(|record| record.part.as_ref()) else { return };
        let dry_run = view.operation.clone().filter(|_| is_dry);
        merge_report(view, part);
        view.operation = dry_run.or_else(|| view.operation.take());
        view.resources.retain(|line| !is_part(&line.key()));
        view.sync_result.retain(|line| line.group != GROUP || line.kind != KIND);
        let Some(receipt) = part.receipt.clone() else { return };
        let share = view.target.and_then(|whole| Some(self.last_wave(&whole)?.bundle));
        // An automated sync that is about to start must not look complete.
        let is_idle = !machine.is_operating() && machine.assignment().policy.automated.is_none();
        if is_idle && share.is_some() && receipt.target == share {
            merge_comparison(view, &receipt);
        }
        let bundles = port.bundles.clone();
        let reading = tokio::task::spawn_blocking(move || bundles.detail(&receipt.detail?));
        let Some(detail) = reading.await.ok().flatten() else { return };
        let Ok(detail) = serde_json::from_value::<Detail>(detail) else { return };
        view.resources.extend(detail.resources);
        // Of an object on the hub and in the cluster, a copy that is not in sync is shown.
        view.resources.sort_by_key(|line| (line.key(), line.status == SyncStatus::Synced));
        view.resources.dedup_by_key(|line| line.key());
        view.sync_result.extend(detail.sync_result.into_iter().filter(|_| !is_dry));
        view.conditions.extend(detail.conditions);
        view.conditions.sort();
        view.conditions.dedup();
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
    use windlass_model::ids::{Digest, Generation, NamespacedName, OperationId, Ordinal};
    use windlass_protocol::message::{AssignmentPolicy, BundleRef};

    use super::*;

    /// An agent that waits to prune has not reported on the bundle that lacks the resource, or reports OutOfSync.
    #[test]
    fn a_parent_is_synced_only_if_the_agent_is_synced_to_its_current_bundle() {
        let (old, new) = (Digest::of(b"with the claim"), Digest::of(b"without it"));
        let bundle = Some(BundleRef { digest: new, revision: "r2".to_owned() });
        let part = AssignmentRecord {
            uid: "u".to_owned(),
            cluster: "c".to_owned(),
            tracking_name: "root".to_owned(),
            namespace: String::new(),
            target: bundle.clone(),
            released: bundle,
            last_good: None,
            ordinal: Ordinal(2),
            policy: AssignmentPolicy::default(),
            operation: None,
            last_operation: OperationId(0),
            changed_at: Generation::ZERO,
            receipt: None,
            rollout: None,
        };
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
            merge_report(&mut view, &AssignmentRecord { receipt, ..part.clone() });
            assert_eq!(view.sync, expected, "{report:?}");
        }
    }
}
