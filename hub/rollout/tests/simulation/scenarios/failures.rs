//! Bad changes: which Applications are rolled back, and what the quarantine blocks.

use windlass_formats::time::Millis;
use windlass_model::resource::Decision;
use windlass_rollout::{Cause, Halt, OnFailure, Outcome, Rules, Stage, Write, decide};

use super::{BASE, canary, fleet, staged, tenant};
use crate::{
    git::{Fault, Kind},
    policy::{Policy, ScopeKind, check, defaults},
    world::name,
};

const BAD: Option<Fault> = Some(Fault::Degraded);

#[test]
fn a_shared_failure_rolls_back_earlier_steps_too() {
    let mut hub = staged(defaults(), defaults());
    let value = hub.push(&[(BASE, Some(Fault::DegradedOn(2)))]);
    hub.wait(120);
    hub.expect(value, "");
    assert_eq!(hub.newest().stage, Stage::Ended(Outcome::RolledBack(Cause::SharedFailure)));
}

#[test]
fn a_tenant_rolls_back_alone_and_its_fix_is_released() {
    let mut hub = staged(defaults(), defaults());
    let first = hub.push(&[(tenant(0), None), (tenant(1), None), (tenant(2), BAD)]);
    hub.wait(120);
    hub.expect(first + 1, "c1e0");
    hub.expect(first + 2, "");
    assert_eq!(hub.newest().stage, Stage::Ended(Outcome::RolledBack(Cause::PrivateFailure)));
    let fix = hub.push(&[(tenant(2), None)]);
    hub.wait(60);
    hub.expect(fix, "c2e0");
    assert!(hub.newest().has_succeeded());
}

#[test]
fn a_private_failure_holds_the_later_steps_of_its_commit_until_it_is_fixed() {
    let mut hub = staged(defaults(), defaults());
    let first = hub.push(&[(tenant(0), BAD), (tenant(1), None)]);
    hub.wait(120);
    hub.expect(first + 1, "");
    hub.push(&[(tenant(0), None)]);
    hub.wait(60);
    hub.expect(first + 1, "c1e0");
}

#[test]
fn a_quarantined_application_blocks_no_unrelated_change() {
    let policy = Policy::new(ScopeKind::Project).step(Some(0), None, defaults()).step(None, None, defaults());
    let mut hub = fleet(policy, &[0, 1], 2);
    let bad = hub.push(&[((Kind::Chart, 0), BAD)]);
    hub.wait(120);
    let other = hub.push(&[((Kind::Chart, 1), None)]);
    hub.wait(60);
    hub.expect(other, "c0e1 c1e1");
    hub.expect(bad, "");
}

#[test]
fn a_commit_that_keeps_the_failed_objects_stays_blocked() {
    let mut hub = staged(defaults(), defaults());
    hub.push(&[(BASE, BAD)]);
    hub.wait(120);
    let later = hub.push(&[((Kind::Template, 0), None)]);
    hub.wait(60);
    hub.expect(later, "");
    hub.push(&[(BASE, None)]);
    hub.wait(60);
    hub.expect(later, "c0e0 c1e0 c2e0");
}

#[test]
fn a_partial_fix_goes_to_the_failed_application_first() {
    let mut hub = fleet(Policy::new(ScopeKind::ApplicationSet).step(None, None, defaults()), &[0, 0, 0], 1);
    hub.push(&[(BASE, Some(Fault::DegradedOn(1))), ((Kind::Template, 0), None)]);
    hub.wait(120);
    let fix = hub.push(&[(BASE, None)]);
    hub.expect(fix, "c1e0");
    hub.wait(60);
    hub.expect(fix, "c0e0 c1e0 c2e0");
}

#[test]
fn a_crash_within_min_ready_fails_the_step() {
    let mut hub = staged(defaults(), defaults());
    let value = hub.push(&[(BASE, Some(Fault::After(3)))]);
    hub.wait(30);
    hub.expect(value, "c0e0");
    hub.wait(60);
    hub.expect(value, "");
}

#[test]
fn a_failed_check_rolls_back() {
    let mut hub = staged(Rules { checks: vec![check()], ..defaults() }, defaults());
    let value = hub.push(&[(BASE, Some(Fault::Check))]);
    hub.wait(60);
    hub.expect(value, "");
}

#[test]
fn a_check_without_a_result_halts_at_the_deadline_until_a_user_skips() {
    let mut hub = staged(Rules { checks: vec![check()], ..defaults() }, defaults());
    hub.world.has_metrics = false;
    let value = hub.push(&[(BASE, None)]);
    hub.wait(150);
    assert_eq!(hub.newest().stage, Stage::Halted(Halt::ChecksStalled));
    hub.expect(value, "c0e0");
    hub.command(Decision::Skip);
    hub.expect(value, "c0e0 c1e0 c2e0");
}

#[test]
fn a_failure_that_also_hits_other_applications_halts_without_a_rollback() {
    let mut hub = staged(Rules { soak: Millis::from_secs(300), ..defaults() }, defaults());
    let value = hub.push(&[(BASE, None)]);
    hub.wait(10);
    let now = hub.world.now;
    hub.world.clusters.iter_mut().for_each(|cluster| cluster.outage_since = Some(now));
    hub.wait(60);
    assert_eq!(hub.newest().stage, Stage::Halted(Halt::Unrelated { failing: 2, of: 2 }));
    hub.expect(value, "c0e0");
}

#[test]
fn a_resource_that_was_already_unhealthy_blocks_no_step() {
    let mut hub = staged(defaults(), defaults());
    hub.world.clusters[0].outage_since = Some(hub.world.now);
    hub.wait(60);
    hub.push(&[(BASE, None)]);
    hub.wait(60);
    assert!(hub.newest().has_succeeded());
}

#[test]
fn a_shared_failure_within_max_failures_is_tolerated() {
    let mut hub = staged(defaults(), Rules { max_failures: 1, ..defaults() });
    let value = hub.push(&[(BASE, Some(Fault::DegradedOn(2)))]);
    hub.wait(120);
    hub.expect(value, "c0e0 c1e0 c2e0");
    assert_eq!((hub.newest().has_succeeded(), hub.state(2)), (true, Some(windlass_rollout::MemberState::Failed)));
}

#[test]
fn a_failed_first_install_halts() {
    let mut hub = staged(defaults(), defaults());
    let value = hub.push(&[((Kind::Element, 1), BAD)]);
    hub.wait(120);
    hub.expect(value, "c0e1");
    assert_eq!(hub.newest().stage, Stage::Halted(Halt::NothingToRestore));
}

#[test]
fn a_returning_cluster_that_fails_rolls_back_alone() {
    let mut hub = staged(defaults(), defaults());
    hub.disconnect(2);
    let value = hub.push(&[(BASE, Some(Fault::DegradedOn(2)))]);
    hub.wait(200);
    hub.reconnect(2);
    hub.wait(120);
    hub.expect(value, "c0e0 c1e0");
}

#[test]
fn a_revert_frees_a_halted_step_without_a_quarantine() {
    let mut hub = staged(Rules { on_failure: OnFailure::Pause, ..defaults() }, defaults());
    let value = hub.push(&[(BASE, BAD)]);
    hub.wait(60);
    assert_eq!(hub.newest().stage, Stage::Halted(Halt::Failed));
    hub.revert(1);
    hub.render_all();
    hub.settle();
    hub.expect(value, "");
}

#[test]
fn a_healthy_tenant_is_completed_although_the_fix_of_another_started_without_its_render() {
    let mut hub = staged(defaults(), defaults());
    hub.push(&[(tenant(1), None), (tenant(2), BAD)]);
    hub.wait(120);
    hub.commit(&[(tenant(2), None)]);
    [0, 2].into_iter().for_each(|cluster| hub.world.render(&name(cluster, 0)));
    hub.wait(200);
    hub.render_all();
    hub.wait(60);
    assert_eq!(hub.scope().track(&name(1, 0)).map(|track| track.guard.keeps_data), Some(false));
}

#[test]
fn an_override_does_not_lift_the_quarantine_of_a_later_failure() {
    let mut hub = canary(1);
    hub.push(&[(tenant(1), BAD)]);
    hub.wait(120);
    let value = hub.push(&[(BASE, Some(Fault::NeverReady))]);
    let failing = hub.newest_id();
    hub.sync(&name(1, 0));
    hub.wait(5);
    hub.push(&[(tenant(1), None)]);
    hub.wait(150);
    hub.expect(value, "");
    assert_eq!(hub.scope().track(&name(1, 0)).and_then(|track| track.block).map(|it| it.rollout), Some(failing));
}

#[test]
fn a_rollout_ends_when_its_only_member_fails_within_max_failures() {
    let mut hub = staged(defaults(), Rules { max_failures: 2, ..defaults() });
    let value = hub.push(&[(tenant(1), Some(Fault::Degraded))]);
    hub.wait(120);
    hub.expect(value, "");
    assert!(hub.newest().is_finished() && hub.newest().rollback_cause().is_some(), "{}", hub.describe());
}

#[test]
fn a_member_that_the_fix_missed_is_completed_unless_the_failure_is_from_before_the_upgrade() {
    let mut hub = staged(defaults(), defaults());
    hub.push(&[(tenant(0), None), (tenant(1), None), (tenant(2), BAD)]);
    hub.wait(120);
    let (failed, bystander) = (hub.newest_id(), name(1, 0));
    let (mut rollout, track) = (hub.newest().clone(), hub.scope().track(&bystander).unwrap().clone());
    hub.push(&[(tenant(2), None)]);
    hub.wait(60);
    // The fix has not taken the Application along, so its agent still keeps data.
    assert!(track.guard.keeps_data);
    hub.ledger.store(&hub.id, &[Write::Track(bystander, track, None)]);
    let starts = |hub: &crate::hub::Hub| {
        decide(hub.scope(), &hub.world).transition.is_some_and(|it| it.scope.header().newest > hub.newest_id())
    };
    assert!(starts(&hub));
    // State version 7 stores no extension.
    rollout.extension = windlass_rollout::RolloutExtension::default();
    hub.ledger.store(&hub.id, &[Write::Rollout(failed, rollout.into())]);
    assert!(!starts(&hub));
}
