//! Ends holds. The release that the agent runs becomes the Application's only version.

use std::sync::Arc;

use windlass_ledger::{Entry, Guard, RolloutId, SyncRules, Track, Version, Write};
use windlass_model::{
    ids::{NamespacedName, OperationId, Ordinal},
    resource::Kind,
    status::HealthStatus,
};
use windlass_protocol::message::BundleRef;

use crate::{
    app_of_apps::{self, ParentRecord},
    apply::Transaction,
    rollouts,
    state::{
        AssignmentRecord, ObjectKey,
        holds::{AgentReport, Continuation, Hold, HoldCause, Resumption},
    },
};

/// The number of operation IDs that are skipped for an agent that cannot report those that it has seen.
const LOST_OPERATIONS_MAX: u64 = 1 << 20;

/// The release that an Application keeps when its hold ends.
struct Baseline {
    bundle: BundleRef,
    /// Whether its data may be pruned and it may be rolled back to, as after a rollout that has succeeded.
    is_settled: bool,
}

impl Transaction {
    pub(super) fn continue_held(&mut self, Continuation { object, uid, bundle }: &Continuation) {
        let Some(hold) = self.state.hold(object).filter(|hold| hold.uid == *uid).cloned() else { return };
        if self.state.needs_deletion_confirmation(object) {
            return;
        }
        if object.kind != Kind::Application {
            return self.end_hold(object, &hold, None);
        }
        let Some(record) = self.state.assignment(&object.name).cloned() else { return };
        let target = record.target.as_ref().filter(|target| Some(target.digest) == *bundle);
        let running = hold.running_bundle().filter(|running| Some(running.digest) == *bundle);
        let kept = if record.cluster == app_of_apps::CLUSTER { target } else { target.and(running) };
        let Some(bundle) = kept.cloned() else { return };
        // The agent has received the target, so nothing of the lost history still blocks it.
        self.forget_quarantine(object);
        self.end_deferral(&object.name);
        self.end_hold(object, &hold, Some(&Baseline { bundle, is_settled: true }));
    }

    pub(super) fn resume_held(&mut self, resumption: &Resumption) {
        let object = &resumption.object;
        let Some(hold) = self.state.hold(object).filter(|_| self.state.may_resume(resumption)).cloned() else { return };
        let has_agent = self.state.assignment(&object.name).is_some_and(|it| it.cluster != app_of_apps::CLUSTER);
        let is_known = has_agent && (resumption.has_manifests || hold.has_manifests());
        let baseline = match &hold.agent {
            AgentReport::Runs(running) if is_known && running.assignment.uid == hold.uid => {
                let bundle = running.assignment.released.clone();
                bundle.map(|bundle| Baseline {
                    is_settled: !running.keeps_data && running.applied == Some(bundle.digest),
                    bundle,
                })
            }
            AgentReport::Runs(_) | AgentReport::Unknown | AgentReport::Absent => None,
        };
        if object.kind != Kind::Application {
            return self.end_hold(object, &hold, None);
        }
        self.forget_outdated_target(object);
        self.end_hold(object, &hold, baseline.as_ref());
        let is_rolled_back = self.recover_rollback(object, &hold);
        // This makes the planner render the Application again, and release the result unless it has gates.
        self.postpone_change(&object.name, !is_rolled_back, None);
    }

    /// Drops a target that may be from the backup, so that no sync deploys it. A quarantined one is blocked anyway.
    fn forget_outdated_target(&mut self, key: &ObjectKey) {
        let record = self.state.assignment(&key.name).filter(|_| !self.state.has_fresh_target(&key.name)).cloned();
        let is_blocked =
            |it: &AssignmentRecord| it.target.iter().any(|it| self.state.quarantine(key, &it.digest).is_some());
        if let Some(record) = record.filter(|record| !is_blocked(record)) {
            self.keep_assignment(&key.name, AssignmentRecord { target: None, ..(*record).clone() });
        }
    }

    fn end_hold(&mut self, key: &ObjectKey, hold: &Hold, baseline: Option<&Baseline>) {
        let name = &key.name;
        if key.kind != Kind::Application {
            self.state.holds.objects.remove_mut(key);
            return self.touch_held(key);
        }
        self.finish_transition_of(name);
        self.state.holds.objects.remove_mut(key);
        self.touch_held(key);
        if let Some(mut record) = self.state.assignment(name).map(|record| (**record).clone()) {
            if record.cluster == app_of_apps::CLUSTER {
                record.ordinal = record.ordinal.next();
                self.follow_part_counters(name, hold);
            } else {
                follow_counters(&mut record, hold);
            }
            if let Some(baseline) = baseline {
                self.adopt_release(name, &mut record, hold, baseline);
            }
            self.restart_track(name, &record, baseline);
            self.put_assignment(name, record);
            self.forget_postponed_change(name, &hold.uid);
            self.freeze_current_release(name);
        }
        self.edit_track(name, |track| track.extension.is_held = false);
        // An assignment without a release would stop the agent from healing the one that it has.
        let is_unreleased = self.state.on_agent(name).is_some_and(|record| record.released.is_none());
        if is_unreleased && hold.agent != AgentReport::Absent {
            self.state.holds.unreleased.insert_mut(name.clone(), Arc::new(()));
        }
        self.mark_rules_changed(name);
        if self.state.object(key).is_some_and(|object| object.deleting) {
            self.begin_deletion(name);
        }
        // The agent has skipped the generation of a withheld tombstone, and may need the assignment that goes with it.
        let clusters = self.state.clusters_deleting(name);
        let ending = clusters.filter(|(_, record)| record.tombstones.values().any(|it| it.uid == hold.uid));
        for cluster in ending.map(|(cluster, _)| cluster.clone()).collect::<Vec<_>>() {
            self.send_full_state(&cluster);
        }
    }

    /// Makes an assignment equal to the agent's, as far as the current spec permits.
    fn adopt_release(&mut self, name: &NamespacedName, record: &mut AssignmentRecord, hold: &Hold, kept: &Baseline) {
        record.released = Some(kept.bundle.clone());
        record.last_good = record.released.clone().filter(|_| kept.is_settled);
        let Some(running) = hold.running().filter(|_| record.cluster != app_of_apps::CLUSTER) else { return };
        self.adopt_settings(name, record, &running.policy);
        record.namespace.clone_from(&running.namespace);
        record.policy_mut().namespace_labels.clone_from(&running.policy.namespace_labels);
        record.policy_mut().namespace_annotations.clone_from(&running.policy.namespace_annotations);
        // The agent syncs again if its approval changes.
        record.policy_mut().prune_approval.clone_from(&running.policy.prune_approval);
    }

    fn follow_part_counters(&mut self, name: &NamespacedName, hold: &Hold) {
        let Some(mut parent) = self.state.parent(name).map(|parent| ParentRecord::clone(parent)) else { return };
        parent.part.iter_mut().for_each(|part| follow_counters(part, hold));
        self.put_parent(name, parent);
    }

    /// Starts the history of a gated Application again. Git's version then differs from it like any new change.
    fn restart_track(&mut self, name: &NamespacedName, record: &AssignmentRecord, baseline: Option<&Baseline>) {
        let object = self.state.object(&ObjectKey::application(name));
        let rules = SyncRules::of(&record.policy, object.map_or("", |object| object.depends_on()));
        let is_healthy = record.receipt.as_ref().is_some_and(|receipt| receipt.health == HealthStatus::Healthy);
        let entry = baseline.map(|Baseline { bundle, is_settled }| Entry {
            version: Arc::new(Version::new(bundle.clone(), rollouts::placement(record)).with_rules(rules)),
            rollout: RolloutId::default(),
            is_healthy: *is_settled || is_healthy,
            is_settled: *is_settled,
            is_manual: false,
        });
        let is_unfinished = baseline.is_some_and(|baseline| !baseline.is_settled);
        self.edit_track(name, |track| {
            // Without a target, the leader gives the inputs of the next render to a version that equals it.
            (track.ordinal, track.history, track.target) = (record.ordinal, Vec::from_iter(entry), None);
            track.guard = Guard { last_good: record.last_good.clone(), keeps_data: is_unfinished, ..Guard::default() };
            track.extension.has_moved = is_unfinished;
        });
    }

    fn edit_track(&mut self, name: &NamespacedName, edit: impl FnOnce(&mut Track)) {
        let Some((id, _, known)) = self.state.ledger().track(name) else { return };
        let (id, mut track) = (id.clone(), known.clone());
        edit(&mut track);
        self.state.gated_rollouts.ledger.store(&id, &[Write::Track(name.clone(), Arc::new(track), None)]);
    }

    /// Raises the ordinal of a withheld assignment to that of a status report, so that its next release is a new one.
    pub(in crate::apply) fn follow_ordinal(
        &mut self,
        name: &NamespacedName,
        record: &mut AssignmentRecord,
        reported: Ordinal,
    ) {
        record.ordinal = Ordinal(reported.0.min(record.ordinal.0.saturating_add(super::CATCH_UP_MAX)));
        let ordinal = record.ordinal;
        self.edit_track(name, |track| track.ordinal = ordinal);
    }

    /// Sends a resumed Application's assignment from the moment that it gives the agent something to apply.
    pub(in crate::apply) fn end_withholding(&mut self, name: &NamespacedName, record: &AssignmentRecord) {
        let has_work = record.released.is_some() || record.operation.is_some();
        if has_work && record.cluster != app_of_apps::CLUSTER && self.state.holds.unreleased.remove_mut(name) {
            self.touched.insert(ObjectKey::application(name));
            self.clusters_with_new_rules.insert(record.cluster.clone());
        }
    }
}

/// Raises the counters of an assignment to those that its agent has seen in the lost history.
fn follow_counters(record: &mut AssignmentRecord, hold: &Hold) {
    let reported = record.receipt.as_ref().map(|receipt| receipt.ordinal);
    record.ordinal = reported.into_iter().chain(hold.running().map(|it| it.ordinal)).fold(record.ordinal, Ord::max);
    record.last_operation = match &hold.agent {
        AgentReport::Runs(running) => record.last_operation.max(running.last_operation),
        AgentReport::Unknown if hold.cause == HoldCause::UnknownHistory => {
            OperationId(record.last_operation.0.saturating_add(LOST_OPERATIONS_MAX))
        }
        AgentReport::Unknown | AgentReport::Absent => record.last_operation,
    };
}
