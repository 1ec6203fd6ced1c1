//! Tests of the one action that a rollout recommends.

use windlass_model::{
    resource::{Kind, MemberProgress},
    status::{CONSENT_AWAITED, HealthStatus, OperationPhase},
};
use windlass_protocol::{checks::CheckResult, message::Receipt};

use super::{APPROVAL, CANARY, Site, after_a_failure, site};
use crate::{rollouts::RolloutView, tests::apply::bundle};

impl Site {
    /// Returns the action that clients recommend for the newest rollout of an Application.
    pub(super) fn recommendation(&self, name: &str) -> String {
        let (_, scope, track) = self.state().ledger().track(&super::app(name)).unwrap();
        let rollout = scope.rollout(track.last).unwrap().name.clone().unwrap();
        let outlook = RolloutView::find(self.state(), &rollout).unwrap().outlook();
        let command = self.explain(&rollout).rollout.ways.first().map(|way| way.command.clone());
        let action = outlook.advice.or(command).filter(|_| !outlook.automatic);
        action.unwrap_or_default().replace(&rollout.to_string(), "NAME")
    }
}

#[test]
fn no_situation_recommends_to_bypass_a_gate() {
    let typo = r#"{"steps": [{"name": "canary", "clusters": {"matchLabels": {"rign": "1"}}}, {"name": "fleet"}]}"#;
    let checked = r#""soak": "60s", "deadline": "60s", "checks": [{"name": "errors", "query": "rate", "max": 0.01}]"#;
    let checked = CANARY.replace(r#""soak": "60s""#, checked);
    let pausing = CANARY.replace(r#""soak": "60s""#, r#""onFailure": "pause""#);
    for (policy, content, unreachable, seconds, expected) in [
        (CANARY, "v2", None, 10, ""),
        (r#"{"window": {"schedule": "9", "duration": "1h"}}"#, "v2", None, 0, ""),
        (APPROVAL, "v2", None, 20, "windlass rollout approve NAME"),
        (typo, "v2", None, 10, "windlass rollout retry NAME"),
        (&pausing, "bad", None, 50, "windlass rollout rollback NAME"),
        (CANARY, "bad", None, 50, "fix or revert the commit"),
        (&checked, "v2", None, 600, "repair the check"),
        (CANARY, "v2", Some("a"), 200, "make an Application of the step available"),
    ] {
        let mut site = site(policy);
        unreachable.into_iter().for_each(|name| site.set_reachable(name, false));
        site.commit(content);
        site.work(seconds);
        let found = site.recommendation("b");
        assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{policy}: {found}");
    }
}

#[test]
fn a_check_that_returns_an_error_recommends_repairing_its_endpoint() {
    let checked = r#""soak": "60s", "checks": [{"name": "errors", "query": "rate", "max": 0.01}]"#;
    for seconds in [20, 100] {
        let mut site = site(&CANARY.replace(r#""soak": "60s""#, checked));
        site.commit("v2");
        site.work(seconds);
        assert_eq!(site.recommendation("a"), "");
        let (application, uid, check) = (super::app("a"), "a".to_owned(), "errors".to_owned());
        let (ordinal, answer) = (site.state().assignment(&application).unwrap().ordinal, CheckResult::unanswered("x"));
        site.send("a", Receipt::Checked { application, uid, ordinal, check, answer });
        site.run();
        let found = site.recommendation("a");
        assert!(found.starts_with("repair the endpoint prometheus of the agent on cluster"), "{seconds}: {found}");
        site.report_check("a", "0");
        assert_eq!(site.recommendation("a"), "");
    }
}

#[test]
fn a_finished_rollout_has_no_waiting_member_and_advises_once() {
    let site = after_a_failure();
    let explanation = site.explain(&site.newest());
    let count = |state| explanation.members.iter().filter(|member| member.state == state).count();
    assert_eq!((count(MemberProgress::Waiting), count(MemberProgress::NotUpdated)), (0, 3));
    assert!(!explanation.rollout.why.contains(&site.recommendation("a")), "{}", explanation.rollout.why);
}

#[test]
fn a_rollback_that_may_not_prune_yet_recommends_the_confirmation() {
    for is_revert in [true, false] {
        let mut site = site(APPROVAL);
        site.commit("v2");
        site.work(20);
        if is_revert {
            site.commit("v1");
        } else {
            site.decide("rollback");
        }
        let mut receipt = site.receipt("a", HealthStatus::Healthy);
        receipt.applied = Some(bundle("v2").digest);
        let operation = receipt.operation.as_mut().unwrap();
        (operation.phase, operation.finished_at) = (OperationPhase::Running, None);
        operation.message = format!("{CONSENT_AWAITED} v1/ConfigMap/extra");
        site.send("a", Receipt::V1(receipt));
        site.wait(30);
        assert_eq!(site.recommendation("a"), "windlass app confirm-deletion argocd/a");
    }
}

#[test]
fn a_missing_policy_recommends_neither_its_removal_nor_a_promotion() {
    for seconds in [10, 300] {
        let mut site = site(CANARY);
        site.commit("v2");
        site.work(seconds);
        site.follow(Kind::ApplicationSet, "fleet", Some("missing"));
        site.commit("v3");
        assert_eq!(site.recommendation("b"), "fix the commit or the rollout policy that the message names");
        let ways = site.explain(&site.newest()).translated().rollout.ways;
        assert!(ways.iter().any(|way| way.command.starts_with("kubectl --context windlass annotate ")), "{ways:?}");
    }
}
