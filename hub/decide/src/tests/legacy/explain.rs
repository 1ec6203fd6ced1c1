//! Tests of the explanation of a Rollout.

use windlass_hub_core::state::{TriedOutcome, TriedRecord};
use windlass_model::windows::Moment;
use windlass_protocol::checks::CheckResult;

use super::*;
use crate::status::explain::{CheckState, Explanation, MemberProgress, explain};

impl Hub {
    pub(super) fn explained(&self) -> Explanation {
        explain(&self.state, &self.newest().0, Moment { calendar: &Hours, now: self.clock }).unwrap()
    }

    /// Returns the state of one member, and its message with the suggested commands.
    pub(super) fn why(&self, name: &str) -> (MemberProgress, String) {
        let member = self.explained().members.into_iter().find(|member| member.application == format!("argocd/{name}"));
        let member = member.unwrap_or_else(|| panic!("{name} is not in the explanation: {:?}", self.explained()));
        (member.state, member.wait.to_string())
    }

    pub(super) fn report_degraded(&mut self, name: &str, message: &str) {
        self.report_health(name, HealthStatus::Degraded);
        let record = self.state.assignment(&app(name)).unwrap().clone();
        let receipt = AssignmentReceipt { message: message.to_owned(), ..record.receipt.clone().unwrap() };
        self.receipts(self.requests + 1, Receipt::V1(receipt)).unwrap();
    }
}

#[test]
fn each_member_reports_why_it_is_waiting() {
    let mut hub =
        fleet(r#"{"steps": [{"name": "canary", "take": 1}, {"name": "fleet", "approval": true, "soak": "90s"}]}"#);
    hub.commit("v2");
    let name = hub.newest().0;
    let (state, why) = hub.why("a");
    assert_eq!(state, MemberProgress::Progressing);
    assert!(why.contains("fails at 1970-01-01T00:26:40Z") && why.contains("windlass rollout rollback"), "{why}");
    assert_eq!(hub.why("b"), (MemberProgress::Waiting, "waiting for step canary to complete".to_owned()));

    hub.report_health("a", HealthStatus::Healthy);
    let approve = format!("step fleet waits for an approval: windlass rollout approve {name}");
    assert_eq!(hub.why("b"), (MemberProgress::Waiting, approve.clone()));
    let all = hub.explained();
    assert_eq!((all.phase, all.rollout.to_string()), ("Paused", approve));
    let last = all.members.last().map(|member| (member.application.as_str(), member.state));
    assert_eq!(last, Some(("argocd/a", MemberProgress::Proven)), "verified members come last");
    let steps: Vec<_> = all.steps.iter().map(|step| (step.members, step.proven, step.gates.as_str())).collect();
    assert_eq!(steps, [(1, 1, ""), (3, 0, "approval, soak 1m30s")]);
    let said = hub.condition("b", "RolloutPending").unwrap();
    assert!(said.ends_with(&format!("which waits for an approval: run `windlass rollout approve {name}`")), "{said}");

    hub.decide("pause").unwrap();
    assert_eq!(hub.why("b").1, format!("paused by test: windlass rollout resume {name}"));
}

#[test]
fn an_absent_agent_is_named() {
    let mut hub = fleet(r#"{"steps": [{"name": "all", "unreachable": "wait"}]}"#);
    hub.commit("v2");
    hub.disconnect(1);
    assert!(hub.why("c").1.starts_with("the agent of cluster east is not connected: windlass rollout rollback"));
    let silent = vec![ReachabilityChange::Begins { cluster: CLUSTER.to_owned(), since: Millis(1) }];
    hub.apply(Command::Silence { changes: silent }).unwrap();
    let (_, why) = hub.why("c");
    assert!(why.starts_with("no word from the agent of cluster east since 1970-01-01T00:00:00"), "{why}");
}

#[test]
fn a_failed_member_is_listed_first_even_after_its_rollback() {
    let mut hub = fleet(CANARY);
    hub.commit("bad");
    hub.report_degraded("a", "Deployment web: the image cannot be pulled");
    hub.wait(30);
    hub.report_health("a", HealthStatus::Healthy);
    let (name, stage, message) = hub.newest();
    assert_eq!(stage, Stage::RolledBack);
    assert_eq!(
        message,
        format!(
            "went back to what ran before: step canary failed on argocd/a (Degraded: Deployment web: the image cannot be pulled): \
             windlass rollout retry {name} tries it again"
        )
    );
    let first = hub.explained().members.remove(0);
    assert_eq!((first.application.as_str(), first.state), ("argocd/a", MemberProgress::Failed));
    assert_eq!(
        first.wait.why,
        "Degraded: Deployment web: the image cannot be pulled; rolled back to the previous revision"
    );
    let object = hub.state.object(&ObjectKey { kind: Kind::Rollout, name }).unwrap().value();
    assert_eq!(object["status"]["failed"], json!(["argocd/a"]));
    assert_eq!(object["status"]["stepNames"], json!(["canary", "fleet"]));
}

#[test]
fn a_closed_sync_window_is_named() {
    let mut hub = fleet(CANARY);
    let windows = json!([{"kind": "allow", "schedule": "9", "duration": "1h", "applications": ["*"]}]);
    hub.project(&windows);
    hub.commit("v2");
    let (_, why) = hub.why("a");
    let expected = "blocked by sync window until 1970-01-01T09:00:00Z; the deadline of the rollout step does not run during this time: windlass proj windows list default";
    assert!(why.starts_with(expected), "{why}");
}

#[test]
fn an_unrenderable_commit_is_reported_on_the_running_rollout() {
    let mut hub = fleet(CANARY);
    hub.commit("v2");
    let uid = hub.state.assignment(&app("b")).unwrap().uid.clone();
    let tried = TriedRecord { uid, revision: "commit-of-v3".to_owned(), outcome: TriedOutcome::Failed };
    hub.apply(Command::Tried { tried: vec![(app("b"), tried)] }).unwrap();
    let why = hub.explained().rollout.to_string();
    let words = "commit commit-of-v3 cannot be rendered for 1 of the rollout's Applications";
    assert!(why.contains(words) && why.contains("windlass app get argocd/b"), "{why}");
}

#[test]
fn the_result_and_the_limits_of_a_check_are_shown() {
    let mut hub = fleet(CANARY);
    hub.policy_becomes(
        &CANARY.replace(r#""60s""#, r#""60s", "checks": [{"name": "errors", "query": "rate", "max": 0.01}]"#),
    );
    hub.commit("v2");
    hub.report_health("a", HealthStatus::Healthy);
    let (ordinal, answer) = (
        hub.state.assignment(&app("a")).unwrap().ordinal,
        CheckResult::Values { lowest: "0.001".to_owned(), highest: "0.001".to_owned() },
    );
    let receipt =
        Receipt::Checked { application: app("a"), uid: "a".to_owned(), ordinal, check: "errors".to_owned(), answer };
    hub.receipts(hub.requests + 1, receipt).unwrap();
    let Explanation { checks, steps, .. } = hub.explained();
    assert_eq!((checks[0].value.as_str(), checks[0].limits.as_str()), ("0.001", "at most 0.01"));
    assert_eq!((checks[0].state, steps[0].gates.as_str()), (CheckState::Within, "soak 1m, checks errors"));
}
