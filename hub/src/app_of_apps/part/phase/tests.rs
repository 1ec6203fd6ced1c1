//! Tests of the phase of a parent's operation, on generated reports of its agent.

use proptest::prelude::*;
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, Generation, NamespacedName, OperationId, Ordinal},
    status::{
        OperationPhase::{Error, Failed, Running, Succeeded, Terminating},
        SyncStatus,
    },
};
use windlass_protocol::message::{AssignmentPolicy, AssignmentReceipt, Automated, BundleRef};

use super::*;

const SENT: OperationHistory<'static> = OperationHistory { has_sent: true, shown: None };

fn wave() -> Digest {
    Digest::of(b"wave")
}

fn report(phase: OperationPhase, at: u64) -> OperationReport {
    let (started_at, finished_at) = (Millis(at), phase.is_final().then_some(Millis(at + 1)));
    OperationReport {
        id: None,
        bundle: wave(),
        phase,
        message: String::new(),
        started_at,
        finished_at,
        retries: 0,
        code: Some(OperationReason::Other),
    }
}

/// Returns a part with the ordinal 2, to which `digest` has been released.
pub(in crate::app_of_apps::part) fn part(digest: Digest) -> AssignmentRecord {
    let bundle = Some(BundleRef::new(digest, "r2".to_owned()));
    AssignmentRecord {
        displaced: None,
        uid: "u".to_owned(),
        cluster: "c".to_owned(),
        tracking_name: "root".to_owned(),
        namespace: String::new(),
        target: bundle.clone(),
        released: bundle,
        last_good: None,
        ordinal: Ordinal(2),
        policy: AssignmentPolicy::default().into(),
        operation: None,
        last_operation: OperationId(0),
        changed_at: Generation::ZERO,
        receipt: None,
        rollout: None,
        left_behind: Default::default(),
        marks: None,
    }
}

/// Returns the report of an older agent, which names a repeated bundle as applied whatever happens to its sync.
fn receipt(ordinal: u64, sync: SyncStatus, operation: Option<OperationReport>) -> Option<AssignmentReceipt> {
    let blank = StatusView::unattended(&part(wave()).assignment(&NamespacedName::new("argocd", "root")), "");
    let (ordinal, target, applied) = (Ordinal(ordinal), Some(wave()), Some(wave()));
    StatusView { ordinal, target, applied, sync, operation, ..blank }.receipt(Millis(0), None).assignment().cloned()
}

/// Returns a part whose bundle has been released again, after the agent's operation `earlier`.
fn repeated(earlier: Option<OperationReport>) -> AssignmentRecord {
    let mut part = AssignmentRecord { receipt: receipt(1, SyncStatus::Synced, earlier), ..part(wave()) };
    part.policy_mut().sync_options = part.repetition_option(wave()).into_iter().collect();
    part.policy_mut().automated = Some(Automated::default());
    part
}

fn terminated() -> OperationReport {
    OperationReport {
        message: StopReason::Terminated.as_str().to_owned(),
        code: Some(StopReason::Terminated.code()),
        ..report(Failed, 50)
    }
}

fn shown(mut own: OperationReport, part: &AssignmentRecord, link: AgentLink) -> OperationReport {
    follow_wave(&mut own, (part, part.wave_state(false), link), SENT);
    own
}

proptest! {
    #[test]
    fn only_a_report_from_after_the_request_ends_an_operation(
        earlier in prop::option::of(prop::sample::select(vec![Succeeded, Failed])),
        later in prop::option::of(prop::sample::select(vec![Running, Terminating, Succeeded, Failed, Error])),
        sync in prop::sample::select(vec![SyncStatus::Synced, SyncStatus::OutOfSync, SyncStatus::Unknown]),
        is_current in any::<bool>(),
        is_terminated in any::<bool>(),
    ) {
        let earlier = earlier.map(|phase| report(phase, 20));
        let mut part = repeated(earlier.clone());
        // The agent's clock may have gone back.
        part.receipt = receipt(1 + u64::from(is_current), sync, later.map(|phase| report(phase, 10)).or(earlier));
        if is_terminated {
            (part.operation, part.policy_mut().automated) = (Some(windlass_decide::planner::termination().into()), None);
        }
        let is_applied = is_current && later.map_or(sync == SyncStatus::Synced, |phase| phase == Succeeded);
        let has_stopped = is_current && later.is_none_or(OperationPhase::is_final);
        let expected = match later.filter(|_| is_current) {
            _ if is_applied => Succeeded,
            _ if is_terminated && has_stopped => Failed,
            _ if is_terminated => Terminating,
            Some(phase) => phase,
            None => Running,
        };
        let last = shown(report(Succeeded, 50), &part, AgentLink::Disconnected);
        prop_assert_eq!((last.phase, last.finished_at.is_some()), (expected, expected.is_final()));
        let expected = if is_terminated && !expected.is_final() { Terminating } else { Failed };
        prop_assert_eq!(shown(terminated(), &part, AgentLink::Disconnected).phase, expected);
    }
}

#[test]
fn a_termination_names_its_obstacle_and_does_not_wait_for_an_agent_that_never_joined() {
    let part = AssignmentRecord { operation: Some(windlass_decide::planner::termination().into()), ..part(wave()) };
    for own in [report(Succeeded, 50), terminated()] {
        assert!(shown(own.clone(), &part, AgentLink::Disconnected).message.contains("not connected"));
        assert!(shown(own.clone(), &part, AgentLink::AirGapped).message.contains("needs an export"));
        assert_eq!(shown(own, &part, AgentLink::NeverJoined), terminated());
    }
}

#[test]
fn resources_that_only_need_pruning_do_not_block_a_confirmed_wave() {
    let part = AssignmentRecord { receipt: receipt(2, SyncStatus::OutOfSync, None), ..repeated(None) };
    assert_eq!((part.wave_state(false), part.wave_state(true)), (WaveState::Idle, WaveState::Applied));
}

#[test]
fn a_stored_sync_whose_hooks_were_skipped_stays_failed() {
    let message = "the resources were applied, but without the hook Job/migrate".to_owned();
    let (stored, mut own) = (OperationReport { message, code: None, ..report(Error, 1) }, report(Succeeded, 1));
    assert!(!keep_missing_hooks(&mut own, SENT) && own.phase == Succeeded);
    assert!(keep_missing_hooks(&mut own, OperationHistory { shown: Some(&stored), ..SENT }));
    assert_eq!(own, OperationReport { code: Some(stored.reason()), ..stored });
}

#[test]
fn removing_the_cluster_fails_only_an_operation_that_waits_for_its_agent() {
    let after = |own: &OperationReport, shown: &OperationReport| {
        let mut own = own.clone();
        follow_removal(&mut own, OperationHistory { shown: Some(shown), ..SENT });
        own
    };
    let succeeded = report(Succeeded, 50);
    assert_eq!(after(&succeeded, &succeeded), succeeded);
    for (own, phase) in [(&succeeded, Running), (&succeeded, Terminating), (&terminated(), Terminating)] {
        let ended = after(own, &report(phase, 50));
        assert_eq!((ended.phase, ended.message.as_str()), (Failed, REMOVED));
        assert_eq!(after(own, &ended), ended);
    }
}

#[test]
fn a_wave_from_after_a_termination_does_not_keep_the_operation_terminating() {
    let part =
        AssignmentRecord { receipt: receipt(2, SyncStatus::OutOfSync, Some(report(Running, 60))), ..repeated(None) };
    let (mut own, history) = (terminated(), SENT);
    follow_wave(&mut own, (&part, part.wave_state(false), AgentLink::Connected), history);
    assert_eq!(own, terminated());
}
