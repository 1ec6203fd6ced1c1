//! Healthy changes: the order of steps, approvals, canaries, and clusters that join or return.

use windlass_formats::time::Millis;
use windlass_model::resource::Decision;
use windlass_rollout::{MemberState, OnFailure, Outcome, Rules, Share, Stage, Wait};

use super::{BASE, approval, canary, fleet, staged, tenant};
use crate::{
    git::{Fault, Kind},
    policy::{Policy, ScopeKind, defaults},
    random::Choices,
    world::name,
};

#[test]
fn a_new_version_waits_for_the_render_of_staging() {
    let mut hub = staged(defaults(), defaults());
    hub.commit(&[((Kind::Chart, 0), None)]);
    [1, 2].into_iter().for_each(|cluster| hub.world.render(&name(cluster, 0)));
    hub.wait(300);
    hub.expect(1, "");
    hub.render_all();
    hub.settle();
    hub.expect(1, "c0e0");
    hub.wait(60);
    hub.expect(1, "c0e0 c1e0 c2e0");
}

#[test]
fn a_stale_render_of_staging_does_not_let_production_go_first() {
    let mut hub = staged(defaults(), defaults());
    hub.commit(&[(BASE, None)]);
    [1, 2].into_iter().for_each(|cluster| hub.world.render(&name(cluster, 0)));
    hub.wait(300);
    hub.expect(1, "");
}

#[test]
fn a_commit_to_a_chart_and_its_set_is_one_rollout() {
    let mut hub = staged(defaults(), defaults());
    hub.commit_to_app_of_apps(&mut Choices::new(0));
    hub.render_all();
    hub.wait(60);
    hub.expect(2, "c0e0 c1e0 c2e0");
    assert_eq!(hub.named_rollouts().len(), 1);
}

#[test]
fn a_destination_and_namespace_metadata_wait_for_the_approval_and_keep_data() {
    for kind in [Kind::Namespace, Kind::Metadata] {
        let mut hub = staged(defaults(), approval());
        let value = hub.push(&[((kind, 0), None)]);
        hub.wait(60);
        hub.expect(value, "c0e0");
        let keeps_data = |hub: &crate::hub::Hub| hub.scope().track(&name(0, 0)).is_some_and(|it| it.guard.keeps_data);
        assert!(keeps_data(&hub));
        hub.command(Decision::Approve);
        hub.wait(30);
        hub.expect(value, "c0e0 c1e0 c2e0");
        assert!(!keeps_data(&hub));
    }
}

#[test]
fn the_applications_of_a_new_matrix_element_follow_the_steps() {
    let mut hub = staged(defaults(), approval());
    let value = hub.push(&[((Kind::Element, 1), None)]);
    hub.wait(60);
    hub.expect(value, "c0e1");
}

#[test]
fn an_approval_stays_with_its_rollout_while_commits_arrive() {
    let mut hub = staged(Rules { soak: Millis::from_secs(20), ..defaults() }, approval());
    let first = hub.push(&[(BASE, None)]);
    hub.wait(15);
    hub.push(&[(BASE, None)]);
    hub.wait(15);
    hub.push(&[(BASE, None)]);
    hub.command(Decision::Approve);
    hub.expect(first, "c1e0 c2e0");
}

#[test]
fn a_step_takes_the_newest_rollout_and_loses_no_change() {
    let mut hub = staged(defaults(), approval());
    let first = hub.push(&[(BASE, None)]);
    let older = hub.newest_id();
    hub.wait(30);
    hub.push(&[((Kind::Template, 0), None)]);
    hub.wait(30);
    hub.command(Decision::Approve);
    hub.expect(first, "c0e0 c1e0 c2e0");
    assert_eq!(hub.scope().rollout(older).map(|it| it.stage.clone()), Some(Stage::Ended(Outcome::Superseded)));
}

#[test]
fn rollouts_without_a_common_application_run_at_once() {
    let mut hub = staged(defaults(), Rules { soak: Millis::from_secs(600), ..defaults() });
    hub.push(&[(tenant(1), None)]);
    let second = hub.push(&[(tenant(2), None)]);
    hub.expect(second, "c2e0");
}

#[test]
fn a_hook_only_commit_is_called_unverified() {
    let mut hub = staged(defaults(), defaults());
    hub.push(&[((Kind::Hook, 0), None)]);
    hub.wait(60);
    assert!(hub.newest().has_succeeded());
    assert!(hub.scope().members(hub.newest_id()).all(|(_, member)| member.has_unverified_hooks));
}

#[test]
fn a_disconnected_cluster_is_no_canary() {
    let mut hub = canary(1);
    hub.disconnect(0);
    let value = hub.push(&[(BASE, None)]);
    hub.expect(value, "c1e0");
}

#[test]
fn a_canary_that_disconnects_before_its_sync_is_replaced() {
    let mut hub = canary(1);
    let value = hub.push(&[(BASE, None)]);
    hub.disconnect(0);
    hub.expect(value, "c0e0 c1e0");
    hub.wait(150);
    assert!(hub.newest().has_succeeded());
}

#[test]
fn the_canaries_exercise_every_shared_input_on_one_cluster() {
    let mut hub = canary(2);
    let first = hub.push(&[((Kind::Chart, 0), None), ((Kind::Chart, 1), Some(Fault::Degraded))]);
    hub.expect(first, "c0e0");
    hub.expect(first + 1, "c0e1");
    hub.wait(90);
    hub.expect(first + 1, "");
}

#[test]
fn the_steps_of_one_group_by_share_their_canary() {
    let one = Some(Share::Count(1));
    let policy = Policy::new(ScopeKind::ApplicationSet).step(Some(0), one, defaults()).step(Some(1), one, defaults());
    let mut policy = policy.step(None, None, defaults());
    policy.steps[1].origin = 0;
    let mut hub = fleet(policy, &[0, 1], 1);
    let first = hub.push(&[(tenant(0), None), (tenant(1), None)]);
    hub.wait(60);
    hub.expect(first + 1, "c1e0");
}

#[test]
fn a_returning_cluster_needs_no_second_approval() {
    let mut hub = staged(defaults(), approval());
    hub.disconnect(2);
    let value = hub.push(&[(BASE, None)]);
    hub.wait(100);
    hub.command(Decision::Approve);
    hub.wait(30);
    assert_eq!((hub.newest().has_succeeded(), hub.state(2)), (true, Some(MemberState::Deferred)));
    hub.reconnect(2);
    hub.wait(5);
    hub.expect(value, "c0e0 c1e0 c2e0");
    assert_eq!(hub.named_rollouts().len(), 1);
}

#[test]
fn a_new_cluster_gets_what_its_step_has_passed() {
    let mut hub = staged(defaults(), approval());
    let passed = hub.push(&[((Kind::Template, 0), None)]);
    hub.wait(30);
    hub.command(Decision::Approve);
    hub.wait(30);
    let failed = hub.push(&[((Kind::Template, 0), Some(Fault::Degraded))]);
    hub.wait(90);
    hub.join(3, 1);
    hub.render_all();
    hub.wait(60);
    hub.expect(passed, "c0e0 c1e0 c2e0 c3e0");
    hub.expect(failed, "");
}

#[test]
fn a_change_whose_successor_is_reverted_is_completed() {
    let mut hub = staged(defaults(), approval());
    hub.push(&[(tenant(0), None), (tenant(1), None)]);
    hub.wait(30);
    hub.push(&[(BASE, None)]);
    hub.wait(30);
    hub.command(Decision::Approve);
    hub.revert(2);
    hub.render_all();
    hub.converge();
    hub.expect(2, "c1e0");
}

#[test]
fn a_closed_window_blocks_only_the_start_of_a_step() {
    let window = Rules { window: Some(Default::default()), max_update: Some(Share::Count(1)), ..defaults() };
    let mut hub = staged(defaults(), window);
    hub.world.is_window_open = false;
    let value = hub.push(&[(BASE, None)]);
    hub.wait(60);
    assert_eq!(hub.newest().wait, Wait::Window);
    hub.world.is_window_open = true;
    hub.settle();
    hub.world.is_window_open = false;
    hub.expect(value, "c0e0 c1e0");
    hub.wait(30);
    hub.expect(value, "c0e0 c1e0 c2e0");
}

#[test]
fn rolling_sync_rolls_nothing_back_and_a_newer_commit_takes_over() {
    let rules = Rules { on_failure: OnFailure::Wait, min_ready: Millis(0), ..defaults() };
    let policy = Policy::new(ScopeKind::RollingSync).step(Some(0), None, rules.clone()).step(None, None, rules);
    let mut hub = fleet(policy, &[0, 1], 1);
    let bad = hub.push(&[(BASE, Some(Fault::Degraded))]);
    hub.wait(200);
    hub.expect(bad, "c0e0");
    let next = hub.push(&[((Kind::Template, 0), None)]);
    hub.expect(next, "c0e0");
}

#[test]
fn a_removed_policy_lets_its_rollout_finish_and_gates_nothing_more() {
    let mut hub = staged(defaults(), approval());
    let first = hub.push(&[(BASE, None)]);
    hub.wait(30);
    hub.world.is_governed = false;
    hub.wait(30);
    hub.expect(first, "c0e0");
    let second = hub.push(&[(BASE, None)]);
    hub.expect(second, "c0e0 c1e0 c2e0");
    assert_eq!(hub.scope().tracks().count(), 0);
}

#[test]
fn a_step_whose_readers_have_no_render_requests_no_approval_and_offers_a_new_cluster_nothing() {
    let policy = Policy::new(ScopeKind::ApplicationSet).step(Some(0), None, defaults()).step(None, None, approval());
    let mut hub = fleet(policy, &[0, 1], 1);
    let value = hub.push(&[(BASE, Some(Fault::RenderOn(1)))]);
    hub.wait(60);
    assert!(hub.newest().has_succeeded());
    hub.join(2, 1);
    hub.render_all();
    hub.wait(60);
    hub.expect(value, "c0e0");
}

#[test]
fn a_step_whose_readers_keep_a_failed_change_is_approved_before_a_new_cluster_gets_the_change() {
    let policy = Policy::new(ScopeKind::ApplicationSet).step(Some(0), None, defaults()).step(None, None, approval());
    let mut hub = fleet(policy, &[0, 1], 1);
    hub.push(&[(tenant(1), Some(Fault::Degraded))]);
    hub.command(Decision::Approve);
    hub.wait(120);
    let value = hub.push(&[(BASE, None)]);
    hub.wait(60);
    assert_eq!((hub.state(1), &hub.newest().wait), (Some(MemberState::Waiting), &Wait::Approval));
    hub.join(2, 1);
    hub.render_all();
    hub.wait(60);
    hub.expect(value, "c0e0");
    hub.command(Decision::Approve);
    hub.wait(200);
    // The Application fails again with its own change, which is no evidence against the shared one.
    hub.expect(value, "c0e0 c2e0");
}

#[test]
fn a_new_cluster_joins_a_revert_that_started_before_the_reverted_rollout_succeeded() {
    let mut hub = staged(approval(), Rules { soak: Millis::from_secs(60), ..defaults() });
    let value = hub.push(&[(BASE, None)]);
    hub.command(Decision::Approve);
    hub.wait(20);
    // A cluster without an earlier version turns the revert into an ordinary rollout.
    hub.join(3, 1);
    hub.render_all();
    hub.wait(10);
    hub.revert(1);
    hub.render_all();
    hub.wait(120);
    hub.join(4, 1);
    hub.render_all();
    hub.wait(30);
    assert_eq!(hub.named_rollouts().len(), 2);
    hub.command(Decision::Approve);
    hub.wait(120);
    hub.expect(value, "");
}

#[test]
fn a_cluster_that_is_catching_up_does_not_delay_a_new_cluster_of_a_later_step() {
    let policy = Policy::new(ScopeKind::ApplicationSet).step(Some(0), None, defaults()).step(None, None, approval());
    let mut hub = fleet(policy, &[1], 1);
    let value = hub.push(&[(BASE, None)]);
    hub.command(Decision::Approve);
    hub.wait(30);
    for (cluster, environment) in [(1, 0), (2, 1)] {
        hub.join(cluster, environment);
        hub.render_all();
        hub.settle();
    }
    hub.expect(value, "c0e0 c1e0 c2e0");
    assert_eq!(hub.named_rollouts().len(), 1);
}
