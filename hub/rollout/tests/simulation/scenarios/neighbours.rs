//! The effect of one Application's failure on later shared changes, and on other changes of the same poll.

use windlass_model::resource::Decision;
use windlass_rollout::{FINISHED_MAX, MemberState, Share, Wait};

use super::{BASE, approval, fleet, staged, tenant};
use crate::{
    git::{Fault, Kind},
    policy::{Policy, ScopeKind, defaults},
};

const STUCK: Option<Fault> = Some(Fault::NeverReady);
const SCOPES: [ScopeKind; 2] = [ScopeKind::ApplicationSet, ScopeKind::Project];

fn two_steps(kind: ScopeKind) -> Policy {
    Policy::new(kind).step(Some(0), None, defaults()).step(None, None, defaults())
}

#[test]
fn shared_changes_leave_out_a_tenant_whose_own_change_has_failed() {
    for (kind, own) in SCOPES.into_iter().flat_map(|kind| [(kind, tenant(0)), (kind, (Kind::Generator, 0))]) {
        let canary = Policy::new(kind).step(None, Some(Share::Count(1)), defaults()).step(None, None, defaults());
        for policy in [Policy::new(kind).step(None, None, defaults()), two_steps(kind), canary] {
            let mut hub = fleet(policy, &[0, 0, 1], 1);
            let bad = hub.push(&[(own, STUCK)]);
            hub.wait(150);
            for _ in 0..FINISHED_MAX {
                let chart = hub.push(&[(BASE, None)]);
                hub.wait(50);
                hub.expect(chart, "c1e0 c2e0");
            }
            hub.expect(bad, "");
            hub.command(Decision::Approve);
            hub.expect(bad, "c0e0");
        }
    }
}

#[test]
fn a_shared_change_does_not_release_the_copy_of_a_failed_change_in_a_later_step() {
    for kind in SCOPES {
        let mut hub = fleet(two_steps(kind), &[0, 0, 1, 1], 1);
        let bad = hub.push(&[(tenant(0), STUCK), (tenant(2), STUCK)]);
        hub.wait(150);
        let chart = hub.push(&[(BASE, None)]);
        hub.wait(50);
        hub.expect(chart, "c1e0 c3e0");
        hub.expect(bad, "");
        hub.push(&[(tenant(0), None), (tenant(2), None)]);
        hub.wait(50);
        hub.expect(chart, "c0e0 c1e0 c2e0 c3e0");
    }
}

#[test]
fn the_routine_approval_of_a_shared_change_does_not_break_the_tenant_again() {
    let mut hub = staged(defaults(), approval());
    hub.push(&[(tenant(1), STUCK)]);
    hub.command(Decision::Approve);
    hub.wait(150);
    let chart = hub.push(&[(BASE, None)]);
    hub.wait(30);
    hub.command(Decision::Approve);
    hub.wait(30);
    hub.expect(chart, "c0e0 c2e0");
    assert_eq!(hub.newest().wait, Wait::Approval);
}

#[test]
fn a_shared_change_keeps_its_approval_when_a_tenant_fails() {
    let mut hub = staged(defaults(), approval());
    let bad = hub.push(&[(tenant(1), STUCK)]);
    hub.command(Decision::Approve);
    let chart = hub.push(&[(BASE, None)]);
    hub.wait(30);
    hub.command(Decision::Approve);
    hub.wait(180);
    hub.expect(chart, "c0e0 c2e0");
    hub.expect(bad, "");
}

#[test]
fn a_step_asks_for_the_approval_if_only_the_failed_tenant_can_test_the_change() {
    let mut hub = staged(defaults(), defaults());
    hub.push(&[(tenant(0), STUCK)]);
    hub.wait(150);
    let chart = hub.push(&[(BASE, None)]);
    hub.wait(50);
    hub.expect(chart, "");
    hub.command(Decision::Approve);
    hub.expect(chart, "c0e0");
}

#[test]
fn the_fix_of_one_tenant_does_not_wait_for_another_that_is_still_broken() {
    let mut hub = fleet(two_steps(ScopeKind::ApplicationSet), &[0, 0, 1, 1], 1);
    for cluster in [0, 2] {
        hub.push(&[(tenant(cluster), STUCK)]);
        hub.wait(150);
    }
    let chart = hub.push(&[(BASE, None)]);
    hub.wait(50);
    hub.expect(chart, "c1e0 c3e0");
    hub.push(&[(tenant(2), None)]);
    hub.wait(50);
    hub.expect(chart, "c1e0 c2e0 c3e0");
}

#[test]
fn a_shared_change_does_not_wait_for_the_deadline_of_a_tenant_that_was_never_healthy() {
    let mut hub = fleet(two_steps(ScopeKind::Project), &[0, 1], 1);
    hub.add_broken_tenant(0);
    hub.push(&[(tenant(2), STUCK)]);
    hub.wait(300);
    let chart = hub.push(&[(BASE, None)]);
    hub.expect(chart, "c0e0 c2e0");
    hub.wait(60);
    assert!(hub.newest().has_succeeded() && hub.state(2) == Some(MemberState::Failed), "{}", hub.describe());
}

#[test]
fn a_failure_does_not_quarantine_another_service_of_the_same_poll() {
    for kind in SCOPES {
        let mut hub = fleet(two_steps(kind), &[0, 1], 2);
        hub.commit(&[((Kind::Chart, 0), Some(Fault::Degraded))]);
        let other = hub.push(&[((Kind::Chart, 1), None)]);
        hub.wait(120);
        hub.expect(other, "c0e1 c1e1");
        hub.expect(other - 1, "");
    }
}
