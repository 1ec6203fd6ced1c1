//! Tests of the versions that follow a rollback.

use windlass_rollout::{Block, BlockCause};

use super::*;
use crate::rollouts::RolloutView;

/// A policy without approvals that updates `a`, and then the other Applications together.
const TWO_STEPS: &str = r#"{"minReady": "0s", "steps": [
    {"name": "staging", "applications": {"matchLabels": {"ring": "canary"}}}, {"name": "production"}]}"#;

impl Site {
    /// Lets `b` fail with the version that it is getting, and waits for the rollback.
    fn fail_on_b(&mut self) {
        self.report("b", Degraded);
        self.wait(40);
        self.work(50);
    }

    fn needs_override(&self) -> bool {
        RolloutView::find(self.state(), &self.newest()).unwrap().approval_needs_override()
    }
}

#[test]
fn a_fix_in_another_object_is_tried_and_the_failed_manifests_stay_out() {
    let mut site = site(TWO_STEPS);
    site.roll_out("v1+1");
    site.commit("bad+1");
    site.work(100);
    site.commit("bad+2");
    assert_eq!(site.runs(), "bad+2 v1+1 v1+1 v1+1");
    site.work(100);
    site.commit("bad+1");
    site.work(100);
    assert_eq!(site.runs(), ["v1+1"; 4].join(" "));
    assert!(site.sync("a").is_some_and(|refusal| refusal.contains("--override")));
}

#[test]
fn a_change_that_failed_in_a_later_step_is_tried_there_first_after_an_approval() {
    let mut site = site(TWO_STEPS);
    site.roll_out("v1+1");
    site.commit("v2+1");
    site.report("a", Healthy);
    site.fail_on_b();
    site.commit("v2+2");
    site.work(100);
    assert_eq!(site.runs(), "v2+2 v1+1 v1+1 v1+1");
    assert!(site.message().contains("argocd/b would get the whole change that failed"), "{}", site.message());
    assert!(!site.needs_override());
    assert_eq!(site.recommendation("b"), "fix or revert the change that failed");
    site.decide("approve");
    assert_eq!(site.runs(), "v2+2 v2+2 v1+1 v1+1");
    site.work(100);
    site.commit("v2+3");
    site.work(100);
    assert_eq!(site.runs(), ["v2+3"; 4].join(" "));
}

#[test]
fn an_application_that_its_own_change_breaks_delays_no_other() {
    let mut site = site(TWO_STEPS);
    site.roll_out("v1+1");
    site.push(&["b"], "bad+1");
    site.work(100);
    site.push(&["a", "c", "d"], "v1+2");
    site.push(&["b"], "bad+2");
    site.work(100);
    assert_eq!(site.runs(), "v1+2 v1+1 v1+2 v1+2");
    assert_eq!(site.phase(), "Paused", "{}", site.message());
    let phases = RolloutView::all(site.state()).map(|view| site.object(view.name)["status"]["phase"].clone());
    assert_eq!(Vec::from_iter(phases).iter().nth_back(1), Some(&json!("Degraded")));
    site.decide("approve");
    assert_eq!(site.runs(), "v1+2 bad+2 v1+2 v1+2");

    site.work(100);
    site.push(&["a", "c", "d"], "v1+3");
    site.push(&["b"], "bad+3");
    site.work(200);
    assert_eq!(site.runs(), "v1+3 v1+1 v1+3 v1+3");
    assert_eq!(site.phase(), "Paused", "the first failure is still not fixed: {}", site.message());
}

#[test]
fn a_kept_part_of_a_users_rollback_needs_a_new_approval_that_names_it() {
    let mut site = site(TWO_STEPS);
    site.roll_out("v1,one");
    let rollout = site.roll_out("v2,two");
    site.decide_about(&rollout, "rollback-step=production");
    site.work(50);
    site.commit("v3,two");
    site.work(50);
    site.decide("promote");
    site.restart_from_snapshot();
    site.work(50);
    assert_eq!(site.runs(), "v3,two v1,one v1,one v1,one");
    assert!(site.message().contains("(0 data.1)") && site.needs_override(), "{}", site.message());
    assert!(site.condition("b", "RolloutPending").contains("windlass rollout approve"));
    assert!(site.sync("b").is_some_and(|refusal| refusal.contains("--override")));
    site.decide("approve");
    site.work(50);
    assert_eq!((site.runs(), site.phase().as_str()), (["v3,two"; 4].join(" "), "Succeeded"));
}

#[test]
fn an_upgrade_deploys_no_version_that_was_quarantined() {
    let mut site = site(TWO_STEPS);
    site.roll_out("v1+1");
    site.commit("bad+1");
    site.work(100);
    // Windlass 0.2.0 stores the target with this block, and starts no rollout.
    site.decide("pause");
    site.commit("bad+2");
    let failed = RolloutView::find(site.state(), &site.newest()).unwrap().id;
    let (id, scope, track) = site.state().ledger().track(&app("a")).unwrap();
    let block = Some(Block { rollout: failed, cause: BlockCause::Repeats });
    let track = std::sync::Arc::new(windlass_rollout::Track { block, ..track.clone() });
    let writes = vec![windlass_rollout::Write::Track(app("a"), track, None)];
    let part = windlass_hub_core::rollouts::TransitionPart { writes, ..Default::default() };
    let command =
        Command::Transition { scope: id.clone(), serial: scope.serial(), attempt: "old".into(), staged: 0, part };
    site.hub.apply(command).unwrap();
    site.decide("resume");
    site.wait(100);
    assert_eq!(site.runs(), ["v1+1"; 4].join(" "));
    site.commit("bad+3");
    assert_eq!(site.content("a"), "bad+3");
}

impl Site {
    /// Commits `content` to the base, with an overlay that turns it into `patched` for some Applications.
    fn commit_with_overlay(&mut self, content: &str, names: &[&str], patched: &str) {
        self.push(&[], content);
        self.push(names, patched);
        self.work(200);
    }
}

#[test]
fn a_failed_change_that_staging_only_avoids_needs_an_approval() {
    for (base, staging) in [("bad,two+1", "v1,one+1"), ("bad,two+1", "v1,two+1"), ("bad,two+2", "v3,two+2")] {
        let mut site = site(TWO_STEPS);
        site.roll_out("v1,one+1");
        site.commit("bad,two+1");
        site.work(100);
        site.commit_with_overlay(base, &["a"], staging);
        assert_eq!((site.content("a"), site.content("b"), site.phase().as_str()), (staging, "v1,one+1", "Paused"));
        assert!(site.message().contains("would get the whole change that failed"), "{}", site.message());

        let mut fixed = site.copy();
        fixed.commit("v4,two+1");
        fixed.work(200);
        assert_eq!(fixed.runs(), ["v4,two+1"; 4].join(" "));
        site.decide("approve");
        assert_eq!(site.content("b"), base);
    }
}

#[test]
fn a_fix_for_production_alone_needs_only_the_approval_after_a_users_rollback() {
    let mut site = site(TWO_STEPS);
    site.roll_out("v1+1");
    site.roll_out("v2+1");
    site.decide("rollback");
    site.work(50);
    site.commit_with_overlay("v2+1", &["b", "c", "d"], "v2+2");
    assert!(site.needs_override(), "{}", site.message());
    site.annotate(&site.newest(), "skip").unwrap();
    site.work(50);
    assert_eq!(site.runs(), ["v1+1"; 4].join(" "));
    site.decide("approve");
    site.work(50);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1+1 v2+2 v2+2 v2+2", "Degraded"));
}

#[test]
fn skipping_a_step_that_never_passed_keeps_the_approval_after_a_users_rollback() {
    let mut site = site(TWO_STEPS);
    site.roll_out("v1+1");
    site.commit("v2+1");
    site.decide("rollback");
    site.work(50);
    site.commit_with_overlay("v2+1", &["b", "c", "d"], "v2+2");
    site.decide("skip");
    site.work(50);
    assert_eq!(site.runs(), ["v1+1"; 4].join(" "));
    assert!(site.needs_override(), "{}", site.message());
}

#[test]
fn a_rollout_has_not_succeeded_while_a_hotfix_keeps_its_commit_from_an_application() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(50);
    let rollout = site.newest();
    assert_eq!(site.operate("b", Site::operation(Some("hotfix"), false)), None);
    site.work(20);
    assert!(site.message().contains("approval; a user has synced the hotfix"), "{}", site.message());
    site.decide("approve");
    site.work(200);
    assert_eq!((site.content("d"), site.phase().as_str()), ("v2", "Degraded"));
    assert!(site.message().contains("hotfix commit-of-hotfix to argocd/b"), "{}", site.message());
    assert_eq!(site.sync("b"), None);
    site.work(100);
    assert_eq!(site.object(&rollout)["status"]["phase"], "Succeeded");
}
