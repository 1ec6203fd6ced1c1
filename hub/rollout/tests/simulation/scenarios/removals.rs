//! The deletion of an Application that Git no longer generates.

use windlass_model::resource::{Decision, StepWindow};
use windlass_rollout::{Outcome, Rules, Stage, Wait};

use super::{BASE, approval, staged};
use crate::{git::Fault, hub::Hub, policy::defaults, world::name};

impl Hub {
    fn has(&self, cluster: usize) -> bool {
        self.world.applications.contains_key(&name(cluster, 0))
    }

    fn remove(&mut self, cluster: usize) {
        self.drop_application(&name(cluster, 0));
        self.wait(5);
    }
}

#[test]
fn a_deletion_waits_for_the_approval_the_window_and_the_end_of_a_pause() {
    let mut hub = staged(defaults(), Rules { window: Some(StepWindow::default()), ..approval() });
    hub.world.is_window_open = false;
    hub.remove(2);
    assert_eq!(hub.newest().wait, Wait::Approval);
    hub.command(Decision::Approve);
    assert_eq!(hub.newest().wait, Wait::Window);
    hub.command(Decision::Pause);
    hub.world.is_window_open = true;
    hub.change_leader();
    hub.wait(20);
    assert!(hub.has(2));
    hub.command(Decision::Resume);
    assert!(!hub.has(2) && hub.newest().has_succeeded());
}

#[test]
fn a_deletion_needs_only_the_gates_of_its_own_step() {
    let mut hub = staged(approval(), defaults());
    hub.remove(2);
    assert!(!hub.has(2));
}

#[test]
fn an_approval_does_not_outlive_the_deletion_that_it_was_for() {
    let mut hub = staged(defaults(), approval());
    hub.world.dropped.is_over_budget = true;
    hub.remove(2);
    hub.command(Decision::Approve);
    hub.restore_application(&name(2, 0));
    hub.wait(5);
    hub.world.dropped.is_over_budget = false;
    hub.remove(2);
    assert!(hub.has(2) && hub.newest().wait == Wait::Approval);
    hub.restore_application(&name(2, 0));
    hub.wait(5);
    assert_eq!(hub.newest().stage, Stage::Ended(Outcome::Superseded));
}

#[test]
fn a_deletion_shares_the_rollout_of_its_commit_and_of_the_fix() {
    let mut hub = staged(defaults(), approval());
    hub.drop_application(&name(2, 0));
    hub.push(&[(BASE, Some(Fault::Degraded))]);
    hub.wait(120);
    assert!(hub.has(2) && hub.named_rollouts().len() == 1 && hub.newest().rollback_cause().is_some());
    let fix = hub.push(&[(BASE, None)]);
    hub.wait(30);
    assert!(hub.has(2));
    hub.command(Decision::Approve);
    hub.expect(fix, "c0e0 c1e0");
    assert!(!hub.has(2));
}

#[test]
fn a_deletion_that_a_user_has_stopped_stays_out_of_later_rollouts_until_a_retry() {
    for decision in [Decision::Abort, Decision::Rollback] {
        let mut hub = staged(defaults(), approval());
        hub.remove(2);
        hub.command(decision);
        hub.push(&[(BASE, None)]);
        hub.wait(30);
        hub.command(Decision::Approve);
        hub.wait(30);
        assert!(hub.has(2) && hub.newest().has_succeeded());
        hub.command(Decision::Retry);
        assert!(hub.has(2));
        hub.command(Decision::Approve);
        assert!(!hub.has(2));
    }
}

#[test]
fn an_emergency_does_not_take_an_earlier_deletion_along() {
    let mut hub = staged(defaults(), approval());
    hub.drop_application(&name(2, 0));
    hub.push(&[(BASE, None)]);
    hub.wait(30);
    let urgent = hub.push(&[(BASE, None)]);
    hub.command(Decision::Emergency);
    hub.wait(30);
    hub.expect(urgent, "c0e0 c1e0");
    assert!(hub.has(2) && hub.newest().wait == Wait::Approval);
}

#[test]
fn the_rollouts_of_a_scope_without_applications_expire() {
    let mut hub = staged(defaults(), defaults());
    hub.push(&[(BASE, None)]);
    hub.wait(200);
    hub.world.clusters.iter_mut().for_each(|cluster| cluster.has_left = true);
    hub.world.generate();
    for (days, count) in [(6, 1), (2, 0)] {
        hub.tick(days * 24 * 3600, || true);
        assert_eq!(hub.scope().rollouts().count(), count);
    }
}
