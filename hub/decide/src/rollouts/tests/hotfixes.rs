//! Tests of how rollouts describe a hotfix.

use windlass_model::status::blocker::Reason;

use super::{scopes::both_scopes, *};
use crate::{
    rollouts::RolloutView,
    status::{ComputedConditions as _, explain::StepState},
};

fn sync_revision(site: &mut Site, names: &[&str], content: &str) {
    for name in names {
        assert_eq!(site.operate(name, Site::operation(Some(content), false)), None);
    }
    site.work(50);
}

#[test]
fn a_hotfix_is_no_failure_and_the_approval_that_overwrites_it_names_it() {
    for mut site in both_scopes(APPROVAL) {
        site.commit("v2");
        site.work(50);
        sync_revision(&mut site, &["b"], "hasty");
        sync_revision(&mut site, &["b", "c", "d"], "urgent");
        for view in RolloutView::all(site.state()).filter(|view| view.rollout.revision == "commit-of-v2") {
            let explanation = site.explain(view.name);
            assert_eq!(
                explanation.rollout.why,
                "a user has synced the hotfix commit-of-urgent to argocd/b and 2 more in place of this change"
            );
            assert_ne!(explanation.steps[1].state, StepState::Done);
            assert_eq!(explanation.members.iter().filter(|it| it.wait.why.contains("hotfix")).count(), 3);
            assert!(view.outlook().advice.unwrap().starts_with("merge the hotfix"));
        }
        assert!(site.message().contains("hotfix"), "{}", site.message());

        site.commit("v3");
        site.work(50);
        let warning = "overwrites the hotfix commit-of-urgent";
        assert!(site.phase() == "Paused" && site.message().contains(warning), "{}", site.message());
        assert!(site.condition("b", "RolloutPending").contains(warning));
        site.decide("approve");
        assert!(site.message().contains(warning), "{}", site.message());
        site.work(100);
        assert_eq!(site.runs(), "v3 v3 v3 v3");
        site.commit("v4");
        site.work(50);
        assert!(!site.message().contains("hotfix"), "{}", site.message());
    }
}

#[test]
fn a_hotfix_of_the_newest_commit_is_no_rollback_and_its_merge_needs_no_warning() {
    let mut site = site(APPROVAL);
    sync_revision(&mut site, &["b"], "urgent");
    assert!(site.condition("b", "Quarantined").contains("the hotfix"), "{}", site.condition("b", "Quarantined"));
    site.commit("urgent");
    site.work(50);
    assert!(!site.message().contains("hotfix"), "{}", site.message());
}

#[test]
fn a_rollback_and_an_early_sync_are_no_hotfixes() {
    let mut site = site(APPROVAL);
    site.roll_out("v2");
    sync_revision(&mut site, &["b"], "v1");
    site.commit("v3");
    assert_eq!(site.sync("c"), None);
    site.commit("v4");
    site.work(100);
    assert!(site.phase() == "Paused" && !site.message().contains("hotfix"), "{}", site.message());
}

#[test]
fn one_command_returns_from_a_hotfix_to_the_release_of_the_step() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(60);
    sync_revision(&mut site, &["b"], "urgent");
    let blockers = site.state().status_inputs(&app("b"), "b").findings(site.hub.clock).blockers;
    let hotfix = blockers.iter().find(|blocker| blocker.reason == Reason::Hotfix).unwrap();
    assert_eq!(hotfix.command.as_deref(), Some("windlass app rollback argocd/b commit-of-v1"));
    sync_revision(&mut site, &["b"], "v1");
    assert_eq!((site.runs().as_str(), site.condition("b", "Quarantined").as_str()), ("v2 v1 v1 v1", ""));
    site.decide("approve");
    site.work(200);
    if site.phase() == "Paused" {
        site.decide("approve");
        site.work(200);
    }
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_hotfix_that_waits_for_its_cluster_is_dropped_when_a_newer_release_passes_the_step() {
    let mut site = site(CANARY);
    site.set_reachable("b", false);
    site.start_sync("b", Site::operation(Some("urgent"), false)).unwrap();
    site.work(200);
    assert_ne!(site.content("b"), "v1");
    site.commit("v2");
    site.work(200);
    assert_eq!(site.runs(), "v2 v1 v2 v2");
    site.set_reachable("b", true);
    site.work(60);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}
