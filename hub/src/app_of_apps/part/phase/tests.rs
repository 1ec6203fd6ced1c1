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
use windlass_protocol::message::{
    AssignmentPolicy, AssignmentReceipt, Automated, BundleRef, Detail, SyncResultResource,
};

use super::*;
use crate::older_agents::hooks::{self, HookRecord};

const SENT: OperationHistory<'static> = OperationHistory { has_sent: true, can_stop_wave: false, shown: None };

fn wave() -> Digest {
    Digest::of(b"wave")
}

fn report(phase: OperationPhase, at: u64) -> OperationReport {
    let (started_at, finished_at) = (Millis(at), phase.is_final().then_some(Millis(at + 1)));
    OperationReport { id: None, bundle: wave(), phase, message: String::new(), started_at, finished_at, retries: 0 }
}

/// Returns a part with the ordinal 2, to which `digest` has been released.
pub(in crate::app_of_apps::part) fn part(digest: Digest) -> AssignmentRecord {
    let bundle = Some(BundleRef::new(digest, "r2".to_owned()));
    AssignmentRecord {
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
    OperationReport { message: StopReason::Terminated.as_str().to_owned(), ..report(Failed, 50) }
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
        // Without `is_terminated`, the termination has not reached the agent, as before state version 8.
        let expected = if expected.is_final() { Failed } else { Terminating };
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
fn only_a_successful_sync_shows_that_an_older_agent_has_run_its_hooks() {
    let earlier = report(Succeeded, 20);
    let mut part = repeated(Some(earlier.clone()));
    let options = AssignmentRecord::hook_options(Some(&part));
    part.policy_mut().sync_options = options.to_vec();
    for (theirs, expected) in
        [(earlier.clone(), Running), (report(Failed, 30), Failed), (report(Succeeded, 30), Succeeded)]
    {
        part.receipt = receipt(2, SyncStatus::Synced, Some(theirs));
        assert_eq!(shown(report(Succeeded, 50), &part, AgentLink::Connected).phase, expected);
    }
    part.receipt = receipt(2, SyncStatus::Synced, Some(earlier));
    part.operation = Some(windlass_decide::planner::termination().into());
    assert_eq!(shown(report(Succeeded, 50), &part, AgentLink::Connected), terminated());
}

#[test]
fn a_sync_ends_as_error_and_names_the_hooks_of_each_wave_without_a_reported_sync() {
    let hook = serde_json::json!({"kind": "Job", "metadata": {"generateName": "migrate-"}});
    let names = hooks::list_names(std::iter::once(&hook));
    let earlier = report(Succeeded, 20);
    let other_wave = OperationReport { bundle: Digest::of(b"other"), ..report(Succeeded, 30) };
    let failed_request = OperationReport { id: Some(OperationId(1)), ..report(Failed, 30) };
    for (theirs, has_run) in [
        (None, false),
        (Some(earlier.clone()), false),
        (Some(other_wave), false),
        (Some(failed_request), false),
        (Some(report(Succeeded, 30)), true),
    ] {
        let mut part = repeated(Some(earlier.clone()));
        let released = HookRecord::default().start_wave(Some(&part), &names, &[]);
        released.write(&mut part.policy_mut().sync_options);
        assert_eq!(HookRecord::of(&part), released);
        assert_eq!(released.warning(), None);
        part.receipt = receipt(2, SyncStatus::Synced, theirs);
        let finished = HookRecord::of(&part).finish_wave(hooks::have_run(&part, false, None).unwrap());
        // The next sync starts a new record, but the next wave does not.
        assert_eq!(finished.clone().start_wave(Some(&part), "", &[]), HookRecord::default());
        finished.start_wave(Some(&part), "", &[names.as_str()]).write(&mut part.policy_mut().sync_options);
        let mut own = report(Succeeded, 50);
        let skipped = HookRecord::of(&part).warning();
        assert_eq!(require_hooks(&mut own, skipped.as_deref(), SENT), !has_run);
        assert_eq!(own.phase, if has_run { Succeeded } else { Error });
        // A self-heal of the hub's own objects does not make the bundle count as applied.
        let healing = OperationHistory { has_sent: false, ..SENT };
        assert_eq!(require_hooks(&mut report(Succeeded, 60), skipped.as_deref(), healing), !has_run);
        assert_eq!(own.message.contains("no run of the hooks Job/migrate-, so they may not have run"), !has_run);
        let mut later = report(Succeeded, 50);
        let changed = has_run.then_some("a later report hides the sync");
        assert_eq!(require_hooks(&mut later, changed, OperationHistory { shown: Some(&own), ..SENT }), !has_run);
        assert_eq!(later, own);
    }
}

#[test]
fn an_older_agent_heals_only_after_the_hub_has_read_the_result_of_its_hooks() {
    let heals = |record: &HookRecord| {
        let automated = Automated { self_heal: true, prune: true, allow_empty: true };
        let mut policy = (*part(wave()).policy).clone();
        policy.automated = Some(automated);
        record.suspend_self_heal(&mut policy);
        assert!(policy.automated.unwrap().prune);
        policy.automated.unwrap().self_heal
    };
    for (names, is_older) in [("Job/migrate", true), ("Job/migrate", false), ("", true), ("", false)] {
        let record = HookRecord::default().start_wave(None, names, &[]).for_agent(is_older);
        assert_eq!(heals(&record), names.is_empty() || !is_older, "{names} {is_older}");
        assert!(heals(&record.clone().finish_wave(true)) && heals(&record.finish_wave(false)));
    }
}

#[test]
fn an_older_agent_has_run_its_hooks_only_if_the_result_of_its_sync_lists_them() {
    let detail = |status: &str, at: u64| {
        let line = SyncResultResource {
            status: status.to_owned(),
            hook_phase: "Succeeded".to_owned(),
            ..SyncResultResource::default()
        };
        Some(Detail { sync_result: vec![line], sync_started_at: Millis(at).rfc3339(), ..Detail::default() })
    };
    let mut typed = detail("Synced", 9_000);
    typed.iter_mut().flat_map(|it| &mut it.sync_result).for_each(|line| line.hook_type.push_str("PreSync"));
    for (phase, result, expected) in [
        (Succeeded, detail("", 9_000), Some(true)),
        (Succeeded, typed, Some(true)),
        (Succeeded, detail("Synced", 9_000), Some(false)),
        (Succeeded, detail("", 1_000), None),
        (Succeeded, None, None),
        (Running, detail("", 9_000), None),
        (Failed, detail("", 9_000), Some(false)),
    ] {
        for (was_older, is_older) in [(true, true), (true, false), (false, true), (false, false)] {
            let mut part = part(wave());
            let record = HookRecord::default().start_wave(None, "Job/migrate", &[]).for_agent(was_older);
            record.write(&mut part.policy_mut().sync_options);
            assert_eq!(HookRecord::of(&part), record);
            part.receipt = receipt(2, SyncStatus::Synced, Some(report(phase, 9_000)));
            let expected = if was_older || is_older { expected } else { Some(true) };
            assert_eq!(hooks::have_run(&part, is_older, result.as_ref()), expected, "{phase:?} {result:?}");
        }
    }
    let (mut own, committed) = (report(Succeeded, 50), report(Succeeded, 50));
    assert!(!await_hooks(&mut own, OperationHistory { shown: Some(&committed), ..SENT }));
    assert_eq!(own, committed);
    assert!(await_hooks(&mut own, SENT));
    assert_eq!((own.phase, own.finished_at), (Running, None));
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
    let (mut own, history) = (terminated(), OperationHistory { can_stop_wave: true, ..SENT });
    follow_wave(&mut own, (&part, part.wave_state(false), AgentLink::Connected), history);
    assert_eq!(own, terminated());
}
