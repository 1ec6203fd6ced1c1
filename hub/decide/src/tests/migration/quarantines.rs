//! Tests that every quarantine of state version 6 still blocks after the upgrade, and can still be lifted.

use super::*;

fn after_a_failure() -> Site {
    let mut site = Site::new(6, CANARY);
    site.commit("bad");
    site.work(50);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
    site
}

#[test]
fn a_failed_change_and_its_repetitions_stay_quarantined_until_they_are_fixed() {
    for newest in ["bad", "bad+1"] {
        let mut site = after_a_failure();
        site.commit(newest);
        site.upgrade();
        assert!(site.sync("b").unwrap().contains("--override"), "the leader need not have run");
        for content in [newest, "bad+2", "bad"] {
            site.commit(content);
            site.work(20);
            // Other manifests are tried in the first step, where they fail.
            site.work(60);
            assert_eq!(site.runs(), "v1 v1 v1 v1", "{content}");
        }
        assert!(site.try_suggestions() > 0);
        site.commit("fixed");
        site.work(100);
        assert_eq!(site.runs(), "fixed fixed fixed fixed");
    }
}

#[test]
fn a_failure_whose_bundle_is_deleted_blocks_only_its_exact_return() {
    let mut site = after_a_failure();
    site.commit("v2");
    site.work(100);
    site.upgrade_and_run();
    site.commit("bad");
    assert_eq!(site.runs(), "v2 v2 v2 v2");
    site.commit("v3");
    assert_eq!(site.runs(), "v3 v2 v2 v2");
}

#[test]
fn an_aborted_change_stays_away_from_the_remaining_applications() {
    let mut site = Site::new(6, CANARY);
    site.commit("v2");
    site.work(10);
    site.decide("abort");
    site.upgrade_and_run();
    site.work(100);
    assert_eq!((site.runs().as_str(), site.rules("a").keeps_data), ("v2 v1 v1 v1", true));
    site.decide("retry");
    site.work(100);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_new_application_does_not_get_a_commit_that_was_rolled_back() {
    for by_user in [false, true] {
        let mut site = Site::new(6, CANARY);
        site.commit("bad");
        by_user.then(|| site.decide("rollback"));
        site.work(50);
        // The commit renders other manifests for the new Application.
        site.add("e");
        site.push(&["e"], "bad+e");
        site.git.get_mut("e").unwrap().target.as_mut().unwrap().revision = bundle("bad").revision;
        let mut record = (**site.state().assignment(&app("e")).unwrap()).clone();
        record.target.clone_from(&site.git["e"].target);
        site.hub.state.force_assignment(app("e"), record);
        site.work(20);
        site.upgrade_and_run();
        site.add("f");
        site.push(&["f"], "bad");
        site.work(200);
        assert_eq!(site.runs(), "v1 v1 v1 v1 - -");
        site.commit("bad+more");
        site.work(100);
        assert_eq!(site.runs(), "v1 v1 v1 v1 - -");
        site.commit("fixed");
        site.work(100);
        assert_eq!(site.runs(), "fixed fixed fixed fixed fixed fixed");
    }
}

#[test]
fn a_step_whose_canary_is_quarantined_still_blocks_another_change() {
    let mut site = after_a_failure();
    site.push(&["c"], "other");
    site.work(20);
    site.upgrade_and_run();
    site.work(100);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    assert!(site.message().contains("argocd/a is quarantined"), "{}", site.message());
    site.decide("skip");
    assert_eq!(site.runs(), "v1 v1 other v1");
}

#[test]
fn a_quarantine_outlives_its_rollout_and_its_policy() {
    for removes_policy in [false, true] {
        let mut site = after_a_failure();
        site.commit("bad+1");
        match removes_policy {
            true => site.follow(Kind::ApplicationSet, "fleet", None),
            false => site.delete(Kind::Rollout, &site.newest().name),
        }
        site.upgrade_and_run();
        site.work(100);
        assert_eq!(site.runs(), "v1 v1 v1 v1");
        assert!(site.condition("b", "Quarantined").contains("commit-of-bad+1"));
        site.commit("fixed");
        site.work(100);
        assert_eq!(site.runs(), "fixed fixed fixed fixed");
    }
}

#[test]
fn a_users_quarantine_is_kept_whatever_the_user_is_called() {
    let mut site = Site::new(6, CANARY);
    site.commit("v2");
    site.work(100);
    let operation = Site::operation(Some("v1"), false);
    site.operate("b", windlass_protocol::message::Operation { initiated_by: "rollout bot".to_owned(), ..operation });
    site.upgrade_and_run();
    site.work(100);
    assert_eq!((site.runs().as_str(), site.state().internals().quarantined.size()), ("v2 v1 v2 v2", 1));
}
