//! Tests of what users see and can do: statuses, messages, conditions, decisions and audit records.

use windlass_hub_core::{command::Write, rollouts::Action};
use windlass_protocol::message::{AssignmentReceipt, Operation, Receipt};

use super::*;
use crate::{
    rollouts::{RequestOutcome, RolloutView},
    status::explain::MemberProgress,
};

#[test]
fn every_situation_has_a_message_whose_commands_are_accepted() {
    let pausing = CANARY.replace(r#""soak": "60s""#, r#""onFailure": "pause""#);
    let window = r#"{"window": {"schedule": "9", "duration": "1h"}}"#;
    for (policy, content, seconds, decision, phase, message) in [
        (CANARY, "v2", 0, None, "Progressing", "step canary waits for argocd/a to be healthy"),
        (CANARY, "v2", 10, None, "Progressing", "step canary is healthy and soaks until"),
        (CANARY, "v2", 10, Some("pause"), "Paused", "paused by test: windlass rollout resume NAME"),
        (CANARY, "v2", 10, Some("abort"), "Aborted", "test aborted the rollout"),
        (CANARY, "v2", 10, Some("rollback"), "Degraded", "test requested a rollback"),
        (CANARY, "bad", 30, None, "Degraded", "step canary failed on argocd/a"),
        (CANARY, "bad", 50, None, "RolledBack", "rolled back to the previous revision"),
        (CANARY, "bad", 50, Some("pause"), "RolledBack", "no new rollout starts"),
        (&pausing, "bad", 50, None, "Degraded", "onFailure: pause"),
        (APPROVAL, "v2", 20, None, "Paused", "step fleet waits for an approval: windlass rollout approve NAME"),
        (window, "v2", 0, None, "Paused", "which opens at 1970-01-01T09:00:00Z"),
        (r#"{"maxUpdate": 0}"#, "v2", 0, None, "Progressing", "windlass app sync argocd/a"),
    ] {
        let mut site = site(policy);
        site.commit(content);
        site.work(seconds);
        decision.into_iter().for_each(|decision| site.decide(decision));
        assert!(site.message().contains(message), "{message}: {}", site.message());
        assert_eq!((site.phase().as_str(), site.explain(&site.newest()).phase), (phase, phase), "{message}");
        site.try_suggestions();
    }
}

#[test]
fn a_rollout_whose_applications_were_deleted_blames_no_newer_change() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    for name in ["d", "c", "b", "a"] {
        site.git.remove(name);
        site.delete(Kind::Application, name);
    }
    assert_eq!(site.phase(), "Superseded");
    assert_eq!(site.object(&site.newest())["status"]["message"], "all Applications of the rollout were deleted");
}

#[test]
fn the_status_and_the_explanation_follow_the_members() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(20);
    let (object, explanation) = (site.object(&site.newest()), site.explain(&site.newest()));
    let fields = ["step", "steps", "stepName", "members", "proven", "waitingFor"].map(|it| &object["status"][it]);
    assert_eq!(json!(fields), json!([2, 2, "fleet", 4, 1, "Approval"]));
    assert_eq!(object["spec"]["revision"], "commit-of-v2");
    let waiting = explanation.members.iter().filter(|member| member.state == MemberProgress::Waiting);
    assert_eq!((waiting.count(), explanation.pipeline[1].running[0].revision.as_str()), (3, "commit-of-v1"));
    site.decide("approve");
    site.work(60);
    assert!(site.object(&site.newest())["status"]["finishedAt"].is_string());
    let records = site.state().decisions_after(0).filter(|link| link.decision.rollout == site.newest());
    let records: Vec<String> = records.map(|link| format!("{} {}", link.decision.verdict, link.decision.by)).collect();
    assert_eq!(records, ["Started hub", "StepDone hub", "Waiting hub", "approve test", "Succeeded hub"]);
}

#[test]
fn a_decision_is_validated_queued_and_removed_from_the_object() {
    let mut site = site(CANARY);
    site.commit("v2");
    let name = site.newest();
    assert!(matches!(site.annotate(&name, "go on"), Err(Rejection::Invalid(_))));
    let key = ObjectKey { kind: Kind::Rollout, name: name.clone() };
    assert!(matches!(
        site.hub.apply(Command::Write { writes: vec![Write::Delete { key }] }),
        Err(Rejection::Forbidden(_))
    ));
    site.annotate(&name, "approve").unwrap();
    let outcome =
        |site: &Site| RolloutView::find(site.state(), &name).unwrap().outcome(Action::parse("approve").unwrap());
    assert_eq!(outcome(&site), RequestOutcome::Pending);
    assert!(!site.object(&name).to_string().contains("windlass.io/decision"));
    site.run();
    assert!(matches!(outcome(&site), RequestOutcome::Refused(why) if why.contains("not waiting for an approval")));
}

#[test]
fn a_manual_sync_of_a_failed_change_needs_an_override() {
    let mut site = after_a_failure();
    for name in ["a", "b"] {
        assert!(site.condition(name, "Quarantined").contains("Fix or revert the commit"));
        assert!(site.sync(name).unwrap().contains("--override"));
        assert_eq!(site.operate(name, Operation { dry_run: true, ..Site::operation(None, false) }), None);
    }
    assert_eq!(site.operate("b", Site::operation(None, true)), None);
    site.run();
    assert_eq!((site.runs().as_str(), site.condition("b", "Quarantined").as_str()), ("v1 bad v1 v1", ""));
    site.commit("v2");
    assert!(site.operate("a", Site::operation(Some("bad"), false)).is_some());
}

#[test]
fn the_name_of_a_user_does_not_turn_a_manual_rollback_into_a_rollouts() {
    let outcome = |user: &str| {
        let mut site = site(CANARY);
        site.commit("v2");
        site.work(100);
        site.operate("b", Operation { initiated_by: user.to_owned(), ..Site::operation(Some("v1"), false) });
        site.work(20);
        (site.condition("b", "Quarantined").replace(user, "USER"), site.runs(), site.sync("b"), site.runs())
    };
    assert!(outcome("alice").0.contains("USER"));
    assert_eq!(outcome("rollout bot"), outcome("alice"));
    assert_eq!(outcome("rollout team/bot"), outcome("alice"));
}

#[test]
fn a_manual_rollback_that_has_failed_is_not_reported_as_done() {
    let mut site = site(CANARY);
    site.commit("v2");
    site.work(100);
    let applied = site.receipt("b", Healthy).applied;
    site.operate("b", Site::operation(Some("v1"), false));
    let mut receipt = AssignmentReceipt { applied, ..site.receipt("b", Healthy) };
    receipt.operation.as_mut().unwrap().phase = windlass_model::status::OperationPhase::Failed;
    site.send("b", Receipt::V1(receipt));
    let condition = site.condition("b", "Quarantined");
    assert!(condition.contains("has failed, so that revision may still run"), "{condition}");
}

#[test]
fn a_manual_rollback_lasts_until_the_render_of_the_next_commit_is_published() {
    let mut site = site(CANARY);
    for content in ["v2", "v3"] {
        site.commit(content);
        site.work(120);
    }
    assert_eq!(site.operate("a", Site::operation(Some("v2"), false)), None);
    site.work(20);
    assert_eq!(site.runs(), "v2 v3 v3 v3");

    let published = site.renders.clone();
    site.push(&[], "v1");
    let unpublished = std::mem::replace(&mut site.renders, published);
    site.run();
    assert_eq!(site.runs(), "v2 v3 v3 v3", "the version that the user rolled back is not released again");

    site.renders = unpublished;
    site.work(30);
    assert_eq!(site.runs(), "v1 v3 v3 v3", "the commit soaks in the first step");
    site.work(120);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "Succeeded"));
}

#[test]
fn a_rollback_names_the_applications_that_have_no_earlier_revision() {
    let mut site = site(CANARY);
    site.add("e");
    site.commit("v2");
    site.work(120);
    site.decide("rollback");
    site.work(30);
    assert_eq!((site.phase().as_str(), site.content("a"), site.content("e")), ("RolledBack", "v1", "v2"));
    assert!(site.message().contains("the change stays on argocd/e, where"), "{}", site.message());
}

#[test]
fn a_step_that_the_commit_has_broken_needs_a_fix_instead_of_a_skip() {
    let mut site = site(&CANARY.replace(r#""soak": "60s""#, r#""maxFailures": 1"#));
    site.commit("bad");
    site.work(60);
    assert!(
        site.message().contains("no Application is verified as healthy at the new revision; argocd/a failed"),
        "{}",
        site.message()
    );
    assert!(RolloutView::find(site.state(), &site.newest()).unwrap().outlook().needs_fix);
}

#[test]
fn the_status_message_quotes_its_commands() {
    let mut site = site(CANARY);
    site.commit("v2");
    let command = format!(": `windlass rollout rollback {}` rolls back", site.newest());
    let object = site.object(&site.newest());
    assert!(object["status"]["message"].as_str().unwrap().contains(&command), "{object}");
}

#[test]
fn a_revision_is_running_once_the_agent_has_applied_it() {
    let mut site = site(CANARY);
    let running = |site: &Site| site.explain(&site.newest()).pipeline[0].running[0].revision.clone();
    site.commit("v2");
    assert_eq!((site.content("a"), running(&site).as_str()), ("v2", "commit-of-v1"));
    site.agents_report();
    assert_eq!(running(&site), "commit-of-v2");
    site.decide("rollback");
    assert_eq!((site.content("a"), running(&site).as_str()), ("v1", "commit-of-v2"));
}

#[test]
fn a_change_without_a_new_revision_is_reported_as_an_edit() {
    let committed = after_a_failure();
    assert_eq!(committed.object(&committed.newest())["spec"]["cause"], "Commit");
    let mut site = site(CANARY);
    site.git.values_mut().for_each(|change| change.namespace = "moved".to_owned());
    site.plan();
    site.run();
    site.decide("rollback");
    site.work(30);
    assert_eq!(site.object(&site.newest())["spec"]["cause"], "Spec");
    assert!(site.recommendation("a").starts_with("fix or revert the edit"), "{}", site.recommendation("a"));
}

#[test]
fn a_first_deployment_that_recovers_late_can_be_continued() {
    let mut site = site(CANARY);
    ["e", "f"].into_iter().for_each(|name| site.add(name));
    site.edit(Kind::Application, "e", |value| value["metadata"]["labels"]["ring"] = json!("canary"));
    site.push(&["e", "f"], "bad");
    site.run();
    site.work(60);
    let needs_fix = |site: &Site| RolloutView::find(site.state(), &site.newest()).unwrap().outlook().needs_fix;
    assert!(site.message().contains("no earlier revision") && needs_fix(&site), "{}", site.message());
    site.report("e", Healthy);
    assert!(site.message().contains("were deleted: windlass rollout retry NAME"), "{}", site.message());
    assert!(!needs_fix(&site));
    site.try_suggestions();
}

#[test]
fn an_application_that_is_being_deleted_is_not_advised_to_sync() {
    let mut site = after_a_failure();
    site.edit(Kind::Application, "a", |value| value["metadata"]["finalizers"] = json!(["example.com/keep"]));
    site.delete(Kind::Application, "a");
    assert_eq!(crate::rollouts::blocker(site.state(), &app("a")), None);
}

#[test]
fn hooks_that_have_not_run_are_reported_before_the_approval() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    let receipt = AssignmentReceipt { operation: None, ..site.receipt("a", Healthy) };
    site.send("a", Receipt::V1(receipt));
    site.run();
    site.wait(20);
    assert!(site.message().contains("an approval; no sync was needed on argocd/a"), "{}", site.message());
}
