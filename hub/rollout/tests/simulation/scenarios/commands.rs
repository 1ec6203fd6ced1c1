//! The commands of users.

use windlass_formats::time::Millis;
use windlass_model::resource::Decision;
use windlass_rollout::{Action, MemberState, OnFailure, Rules, Share};

use super::{BASE, approval, staged, tenant};
use crate::{
    git::{Fault, Kind},
    policy::defaults,
    world::name,
};

const ALL: &str = "c0e0 c1e0 c2e0";

#[test]
fn skip_continues_without_a_failed_application() {
    let mut hub = staged(Rules { on_failure: OnFailure::Pause, ..defaults() }, defaults());
    let value = hub.push(&[(BASE, Some(Fault::DegradedOn(0)))]);
    hub.wait(60);
    hub.command(Decision::Skip);
    hub.wait(30);
    hub.expect(value, ALL);
    assert_eq!((hub.newest().has_succeeded(), hub.state(0)), (true, Some(MemberState::Skipped)));
}

#[test]
fn an_aborted_change_is_deployed_only_with_a_later_one_and_an_approval() {
    let mut hub = staged(defaults(), defaults());
    let value = hub.push(&[(BASE, None)]);
    hub.command(Decision::Abort);
    hub.wait(60);
    hub.expect(value, "c0e0");
    hub.push(&[((Kind::Template, 0), None)]);
    hub.wait(60);
    hub.expect(value, "c0e0");
    hub.command(Decision::Approve);
    hub.wait(60);
    hub.expect(value, ALL);
}

#[test]
fn a_cluster_that_joins_does_not_restart_an_aborted_change() {
    let mut hub = staged(Rules { soak: Millis::from_secs(20), ..defaults() }, defaults());
    let value = hub.push(&[(BASE, None)]);
    hub.command(Decision::Abort);
    hub.join(3, 1);
    hub.render_all();
    hub.wait(120);
    hub.expect(value, "c0e0");
    assert_eq!(hub.named_rollouts().len(), 1);
    assert_eq!(hub.world.applications[&name(3, 0)].released, Some(Default::default()));
    hub.command(Decision::Retry);
    hub.wait(120);
    hub.expect(value, "c0e0 c1e0 c2e0 c3e0");
}

#[test]
fn an_emergency_updates_all_once_one_application_is_healthy() {
    let mut hub = staged(Rules { soak: Millis::from_secs(600), ..approval() }, approval());
    let value = hub.push(&[(BASE, None)]);
    hub.command(Decision::Emergency);
    hub.expect(value, "c0e0");
    hub.wait(5);
    hub.expect(value, ALL);
}

#[test]
fn promote_ends_the_soak() {
    let mut hub = staged(Rules { soak: Millis::from_secs(600), ..defaults() }, defaults());
    let value = hub.push(&[(BASE, None)]);
    hub.wait(30);
    hub.command(Decision::Promote);
    hub.expect(value, ALL);
}

#[test]
fn a_pause_stops_updates_and_rollbacks() {
    let mut hub = staged(defaults(), defaults());
    let bad = hub.push(&[(BASE, Some(Fault::Degraded))]);
    hub.command(Decision::Pause);
    let other = hub.push(&[(tenant(1), None)]);
    hub.wait(300);
    hub.expect(bad, "c0e0");
    hub.expect(other, "");
    hub.command(Decision::Resume);
    hub.wait(60);
    hub.expect(bad, "");
}

#[test]
fn a_rollback_after_success_undoes_the_whole_fleet_until_a_retry() {
    let mut hub = staged(defaults(), defaults());
    hub.disconnect(2);
    let value = hub.push(&[(BASE, None)]);
    hub.wait(200);
    hub.reconnect(2);
    hub.wait(5);
    hub.expect(value, ALL);
    hub.command(Decision::Rollback);
    hub.expect(value, "");
    hub.wait(300);
    hub.expect(value, "");
    hub.command(Decision::Retry);
    hub.wait(60);
    hub.expect(value, ALL);
    assert!(!hub.accepts(Decision::Retry));
}

#[test]
fn a_rolled_back_destination_does_not_return_with_an_unrelated_commit() {
    let mut hub = staged(defaults(), defaults());
    let value = hub.push(&[((Kind::Namespace, 0), None)]);
    hub.wait(60);
    hub.command(Decision::Rollback);
    hub.push(&[(BASE, None)]);
    hub.wait(60);
    hub.expect(value, "");
}

#[test]
fn a_cluster_that_joins_after_a_rollback_does_not_get_the_change() {
    let mut hub = staged(defaults(), defaults());
    let value = hub.push(&[((Kind::Tag, 1), None)]);
    hub.wait(60);
    hub.command(Decision::Rollback);
    hub.join(3, 1);
    hub.render_all();
    hub.wait(120);
    hub.expect(value, "");
    assert_eq!(hub.world.applications[&name(3, 0)].released, Some(Default::default()));
}

#[test]
fn rollback_to_undoes_all_later_rollouts() {
    let mut hub = staged(defaults(), defaults());
    let first = hub.push(&[(BASE, None)]);
    let wanted = hub.newest_id();
    for _ in 0..2 {
        hub.wait(60);
        hub.push(&[(BASE, None)]);
    }
    assert!(hub.request(wanted, Action::RollBackTo));
    hub.wait(120);
    hub.expect(first, ALL);
}

#[test]
fn a_manual_sync_bypasses_the_approval() {
    let mut hub = staged(defaults(), approval());
    let value = hub.push(&[(BASE, None)]);
    hub.sync(&name(1, 0));
    hub.wait(60);
    hub.expect(value, "c0e0 c1e0");
    hub.command(Decision::Approve);
    hub.wait(30);
    assert_eq!((hub.newest().has_succeeded(), hub.state(1)), (true, Some(MemberState::Verified)));
}

#[test]
fn a_step_with_max_update_zero_waits_for_manual_syncs() {
    let mut hub = staged(Rules { max_update: Some(Share::Count(0)), ..defaults() }, defaults());
    let value = hub.push(&[(BASE, None)]);
    hub.wait(300);
    hub.expect(value, "");
    hub.sync(&name(0, 0));
    hub.wait(30);
    hub.expect(value, ALL);
}

#[test]
fn a_manual_rollback_fails_the_application() {
    let mut hub = staged(defaults(), defaults());
    let value = hub.push(&[(BASE, None)]);
    hub.wait(5);
    hub.roll_back_manually(&name(0, 0));
    hub.wait(120);
    hub.expect(value, "");
    assert!(hub.newest().rollback_cause().is_some());
}

#[test]
fn a_rollback_is_refused_if_the_only_earlier_version_was_undone() {
    let mut hub = staged(defaults(), approval());
    let baseline = hub.newest_id();
    hub.push(&[((Kind::Element, 1), None)]);
    hub.wait(30);
    let value = hub.push(&[(BASE, None)]);
    hub.wait(30);
    assert!(hub.request(baseline, Action::RollBackTo));
    hub.wait(60);
    hub.expect(value, "c0e1");
    assert!(!hub.accepts(Decision::Rollback));
}
