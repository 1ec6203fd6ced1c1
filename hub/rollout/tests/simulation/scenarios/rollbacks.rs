//! Reverts, and the rollbacks of users.

use windlass_model::resource::Decision;
use windlass_rollout::{Action, FINISHED_MAX, Wait};

use super::{BASE, approval, staged, tenant};
use crate::{git::Kind, hub::Hub, policy::defaults, world::name};

const ALL: &str = "c0e0 c1e0 c2e0";

impl Hub {
    /// Pushes a change of the shared file, and approves it. Returns its value.
    fn complete(&mut self) -> usize {
        let value = self.push(&[(BASE, None)]);
        self.wait(30);
        self.command(Decision::Approve);
        self.wait(30);
        self.expect(value, ALL);
        value
    }
}

#[test]
fn an_old_version_is_a_new_change() {
    let mut hub = staged(defaults(), approval());
    let (first, second) = (hub.complete(), hub.complete());
    hub.push(&[(BASE, None)]);
    hub.wait(30);
    hub.restore(1);
    hub.render_all();
    hub.wait(60);
    hub.expect(second, "c1e0 c2e0");
    assert_eq!(hub.newest().wait, Wait::Approval);
    hub.command(Decision::Approve);
    hub.expect(first, ALL);
}

#[test]
fn one_commit_reverts_several_unfinished_rollouts_at_once() {
    let mut hub = staged(defaults(), approval());
    let first = hub.complete();
    for _ in 0..2 {
        hub.push(&[(BASE, None)]);
        hub.wait(30);
    }
    let newest = hub.newest_id();
    hub.restore(1);
    hub.render_all();
    hub.wait(30);
    hub.expect(first, ALL);
    assert_eq!(hub.newest_id(), newest);
}

#[test]
fn a_part_of_a_rolled_back_change_stays_out_until_a_retry() {
    let mut hub = staged(defaults(), defaults());
    let value = hub.push(&[(BASE, None), ((Kind::Template, 0), None)]);
    hub.wait(60);
    hub.command(Decision::Rollback);
    hub.push(&[((Kind::Template, 0), None)]);
    hub.join(3, 1);
    hub.render_all();
    hub.wait(200);
    hub.expect(value, "");
    hub.command(Decision::Retry);
    hub.wait(120);
    hub.expect(value, "c0e0 c1e0 c2e0 c3e0");
}

#[test]
fn a_waiting_rollout_does_not_bring_back_what_was_rolled_back_in_a_step() {
    let mut hub = staged(defaults(), approval());
    let (bad, id) = (hub.complete(), hub.newest_id());
    let other = hub.push(&[((Kind::Template, 0), None)]);
    hub.wait(30);
    assert!(!hub.request(hub.newest_id(), Action::RollBackStep(1)));
    assert!(hub.request(id, Action::RollBackStep(1)));
    hub.wait(30);
    hub.request_newest(Decision::Promote);
    hub.wait(60);
    hub.expect(bad, "c0e0");
    hub.expect(other, "c0e0");
    hub.command(Decision::Approve);
    hub.expect(other, "c0e0 c1e0 c2e0");
}

#[test]
fn a_manual_rollback_outlasts_the_record_of_its_rollout() {
    let mut hub = staged(defaults(), defaults());
    let bad = hub.push(&[(tenant(1), None)]);
    for round in 0..2 * (FINISHED_MAX + 2) {
        hub.wait(30);
        if round == FINISHED_MAX + 2 {
            hub.roll_back_manually(&name(1, 0));
            hub.settle();
        }
        hub.push(&[(tenant(2), None)]);
    }
    hub.push(&[(BASE, None)]);
    hub.wait(60);
    hub.expect(bad, "");
    hub.command(Decision::Retry);
    hub.wait(60);
    hub.expect(bad, "c1e0");
}
