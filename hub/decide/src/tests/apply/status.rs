//! Tests of the commits and operations that an Application's status shows.

use windlass_hub_core::{
    operations::operation,
    state::{TriedOutcome, TriedRecord},
};
use windlass_model::{
    ids::OperationId,
    status::{Condition, OperationPhase},
};
use windlass_protocol::message::OperationReport;

use super::*;
use crate::planner::{self, SourceResolution};

impl Hub {
    /// Returns a hub with one Application that is healthy on v1.
    pub(crate) fn running(automated: bool) -> Self {
        let mut hub = Self::new();
        hub.application("web", "u1", &[]);
        hub.target("web", "u1", "v1", automated).unwrap();
        hub.receipt(1, "web", "v1", HealthStatus::Healthy).unwrap();
        hub
    }

    pub(crate) fn status(&self, pointer: &str) -> Value {
        self.object("web").unwrap().pointer(&format!("/status{pointer}")).cloned().unwrap_or_default()
    }

    fn patch_operation(&mut self, operation: Value) {
        let mut value = self.object("web").unwrap();
        value["operation"] = operation;
        let key = ObjectKey::new(Kind::Application, "argocd", "web");
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] }).unwrap();
    }

    pub(crate) fn operate(&mut self, asked: Value) {
        self.patch_operation(asked.clone());
        let asked = windlass_model::resource::parse("operation", &asked).unwrap().value;
        self.begin(operation(&asked, None));
    }

    fn end_operation(&mut self) {
        let mut value = self.object("web").unwrap();
        value["status"]["operationState"]["phase"] = json!("Terminating");
        let key = ObjectKey::new(Kind::Application, "argocd", "web");
        let write = Write::Replace { key, part: Part::Status, body: value.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] }).unwrap();
    }

    pub(crate) fn begin(&mut self, operation: Operation) {
        let (application, uid) = (NamespacedName::new("argocd", "web"), "u1".to_owned());
        self.apply(Command::Operate { application, uid, operation, notes: Default::default() }).unwrap();
    }

    fn refuse(&mut self, message: &str) {
        self.patch_operation(json!({"sync": {"prune": true}}));
        let (application, uid, message) = (NamespacedName::new("argocd", "web"), "u1".to_owned(), message.to_owned());
        self.apply(Command::RefuseOperation { application, uid, message }).unwrap();
    }

    /// Sends an operation report. `applied` is the bundle that the agent has fully deployed at that point.
    pub(crate) fn report(&mut self, seq: u64, applied: &str, report: OperationReport) {
        let name = NamespacedName::new("argocd", "web");
        let known = self.state.assignment(&name).unwrap().receipt.clone().unwrap();
        let applied = Some(Digest::of(applied.as_bytes()));
        let receipt = AssignmentReceipt { applied, operation: Some(report), ..known };
        self.receipts(seq, Receipt::V1(receipt)).unwrap();
    }

    fn try_commit(&mut self, change: &TargetChange, found: &SourceResolution) {
        let tried = planner::tried(&self.state, change, found);
        let tried = tried.into_iter().map(|tried| (change.application.clone(), tried)).collect();
        self.apply(Command::Tried { tried }).unwrap();
    }
}

pub(crate) fn report(id: u64, content: &str, phase: OperationPhase, started: u64) -> OperationReport {
    OperationReport {
        id: (id > 0).then_some(OperationId(id)),
        bundle: Digest::of(content.as_bytes()),
        phase,
        message: String::new(),
        started_at: Millis::from_secs(started),
        finished_at: phase.is_final().then_some(Millis::from_secs(started + 1)),
        retries: 0,
        code: None,
    }
}

fn failing() -> TargetChange {
    let conditions = vec![Condition::new("ComparisonError", "kustomization.yaml: no such file: web.yaml")];
    TargetChange { target: None, conditions, ..change("web", "u1", "v1", true) }
}

#[test]
fn a_removed_operation_request_is_shown_as_terminated() {
    let mut hub = Hub::running(true);
    hub.patch_operation(json!({"sync": {"prune": true}}));
    let mut value = hub.object("web").unwrap();
    value.as_object_mut().unwrap().remove("operation");
    let key = ObjectKey::new(Kind::Application, "argocd", "web");
    let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    let state = hub.status("/operationState");
    assert_eq!((&state["phase"], &state["message"]), (&json!("Failed"), &json!("Operation terminated")), "{state}");
    assert_eq!(state["operation"]["sync"]["prune"], true);
}

#[test]
fn an_unrenderable_commit_makes_sync_unknown_and_keeps_health() {
    let mut hub = Hub::running(true);
    let rollout = NamespacedName::new("argocd", "failed");
    hub.activate(rollout, ObjectKey::new(Kind::Application, "argocd", "web"), failing()).unwrap();
    assert_eq!(hub.status("/sync/status"), "Synced", "older hubs must store the same status");
    hub.try_commit(&failing(), &SourceResolution::Commit("broken".to_owned()));
    assert_eq!((hub.status("/sync/status"), hub.status("/sync/revision")), (json!("Unknown"), json!("broken")));
    assert_eq!(
        (hub.status("/health/status"), hub.status("/conditions/0/type")),
        (json!("Healthy"), json!("ComparisonError"))
    );
    assert_eq!(
        planner::tried(&hub.state, &failing(), &SourceResolution::Commit("broken".to_owned())),
        None,
        "the commit is already recorded"
    );
    let released = hub.state.assignment(&NamespacedName::new("argocd", "web")).unwrap().released.clone();
    assert_eq!(released, Some(bundle("v1")), "the deployed bundle is kept");

    // The fix renders the same bundle as before, and the status shows the fix's commit.
    hub.try_commit(&change("web", "u1", "v1", true), &SourceResolution::Commit("mended".to_owned()));
    assert_eq!((hub.status("/sync/status"), hub.status("/sync/revision")), (json!("Synced"), json!("mended")));
    // A new target replaces the record of the failed commit.
    hub.try_commit(&failing(), &SourceResolution::Nothing);
    assert_eq!((hub.status("/sync/status"), hub.status("/sync/revision")), (json!("Unknown"), Value::Null));
    hub.target("web", "u1", "v2", true).unwrap();
    assert_eq!((hub.status("/sync/status"), hub.status("/sync/revision")), (json!("OutOfSync"), json!("commit-of-v2")));
    assert_eq!(hub.state.tried(&NamespacedName::new("argocd", "web")), None);
}

#[test]
fn an_unreachable_source_does_not_invalidate_its_own_target() {
    let hub = Hub::running(true);
    assert_eq!(planner::tried(&hub.state, &failing(), &SourceResolution::Unread), None);
    let mut other = failing();
    other.policy.parameters = 7;
    let tried = planner::tried(&hub.state, &other, &SourceResolution::Unread).expect("the target is of another source");
    assert_eq!((tried.revision.as_str(), tried.outcome), ("", TriedOutcome::Failed));
    assert_eq!(
        planner::tried(&hub.state, &change("web", "u1", "v1", true), &SourceResolution::Commit("later".to_owned())),
        None
    );
}

#[test]
fn a_refresh_shows_the_commit_that_it_compared() {
    let mut hub = Hub::running(true);
    let name = NamespacedName::new("argocd", "web");
    assert_eq!(planner::refreshed_revision(&hub.state, &name, "u1", "commit-of-v1"), None);
    let tried = planner::refreshed_revision(&hub.state, &name, "u1", "later").unwrap();
    assert_eq!(tried, TriedRecord { uid: "u1".to_owned(), revision: "later".to_owned(), outcome: TriedOutcome::Same });
    hub.apply(Command::Tried { tried: vec![(name, tried)] }).unwrap();
    assert_eq!((hub.status("/sync/status"), hub.status("/sync/revision")), (json!("Synced"), json!("later")));
    hub.operate(json!({"sync": {}}));
    hub.report(2, "v1", report(1, "v1", OperationPhase::Succeeded, 2_000));
    assert_eq!(hub.status("/operationState/syncResult/revision"), "later");
    assert_eq!(hub.status("/history/0/revision"), "later");
}

#[test]
fn an_operation_is_shown_as_soon_as_it_is_requested() {
    let mut hub = Hub::running(false);
    hub.operate(json!({"sync": {"prune": true}, "info": [{"name": "ticket", "value": "7"}]}));
    let state = hub.status("/operationState");
    assert_eq!((&state["phase"], &state["operation"]["sync"]["prune"]), (&json!("Running"), &json!(true)));
    assert_eq!(state["message"], "waiting for the agent of cluster east: it is not connected");
    assert_eq!(state["operation"]["info"][1]["value"], "7");
    assert_eq!(state["operation"]["initiatedBy"]["username"], "user:test");
    // The request moves to the status in one write, so no watch event shows the previous operation.
    let objects = hub.effects.iter().filter_map(|effect| match effect {
        Effect::Object(change) if change.kind() == Kind::Application => Some(change.object.value()),
        _ => None,
    });
    assert!(objects.into_iter().all(|value| value["status"]["operationState"]["phase"] == "Running"));

    // An operation that the agent ran before it received the request does not complete the request.
    hub.report(2, "v1", report(0, "v1", OperationPhase::Succeeded, 1_010));
    assert_eq!(hub.status("/operationState/phase"), "Running");
    hub.report(3, "v1", report(1, "v1", OperationPhase::Succeeded, 900));
    assert_eq!(hub.status("/operationState/phase"), "Succeeded", "the agent's clock is irrelevant");
    assert_eq!(hub.status("/operationState/operation/info/1/value"), "7");
    // An automated sync that starts much later replaces the requested operation.
    hub.operate(json!({"sync": {}}));
    hub.report(4, "v1", report(0, "v1", OperationPhase::Running, 1_100));
    assert_eq!(hub.status("/operationState/operation/initiatedBy/automated"), true);
}

#[test]
fn a_refusal_stays_until_something_new_happens() {
    let mut hub = Hub::running(true);
    hub.report(2, "v1", report(0, "v1", OperationPhase::Succeeded, 1_000));
    hub.refuse("kustomization.yaml: no such file");
    let refused = hub.status("/operationState");
    assert_eq!((&refused["phase"], &refused["message"]), (&json!("Error"), &json!("kustomization.yaml: no such file")));
    assert_eq!(refused["operation"]["sync"]["prune"], true);
    hub.report(3, "v1", report(0, "v1", OperationPhase::Succeeded, 1_000));
    // The repeated report predates the rejection, so it does not replace it.
    assert_eq!(hub.status("/operationState/message"), refused["message"]);
    let number = |hub: &Hub| windlass_hub_core::status::operation::number(&hub.status("")).unwrap();
    let first = number(&hub);
    hub.refuse("again");
    assert!(number(&hub) > first, "two refusals of one second can be told apart");
    hub.operate(json!({"sync": {}}));
    assert!(number(&hub) > first + 1);
}

#[test]
fn after_a_restore_no_operation_has_the_number_of_an_older_one() {
    let mut hub = Hub::running(false);
    hub.operate(json!({"sync": {}}));
    let before = hub.status("/operationState/operation/info/0/value");
    hub.state.meta_mut().epoch = hub.state.meta().epoch.next();
    hub.operate(json!({"sync": {}}));
    let number = |value: &Value| value.as_str().unwrap().parse::<u64>().unwrap();
    let after = number(&hub.status("/operationState/operation/info/0/value"));
    assert!(after > number(&before) + 1_000_000, "{after}");
}

#[test]
fn an_operation_that_has_not_started_is_terminated_at_once() {
    let mut hub = Hub::running(false);
    for is_shown in [false, true] {
        hub.operate(json!({"sync": {}}));
        if is_shown {
            // This is how `app terminate-op` and Argo CD's server request a termination.
            hub.end_operation();
        }
        hub.begin(planner::termination());
        let state = hub.status("/operationState");
        assert_eq!((&state["phase"], &state["message"]), (&json!("Failed"), &json!("Operation terminated")));
    }
    // A running operation ends only when its agent reports that.
    hub.operate(json!({"sync": {}}));
    hub.report(2, "v1", report(5, "v1", OperationPhase::Running, 1_000));
    hub.begin(planner::termination());
    assert_eq!(hub.status("/operationState/phase"), "Running");
}

#[test]
fn an_automated_sync_that_is_being_replaced_stays_running() {
    let mut hub = Hub::running(true);
    hub.report(2, "v1", report(0, "v1", OperationPhase::Running, 1_000));
    hub.report(3, "v1", report(0, "v1", OperationPhase::Terminating, 1_000));
    assert_eq!(hub.status("/operationState/phase"), "Running");
}

#[test]
fn two_syncs_in_the_same_second_have_separate_history_entries() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.receipt(1, "web", "v0", HealthStatus::Missing).unwrap();
    hub.report(2, "v1", report(0, "v1", OperationPhase::Succeeded, 1_000));
    hub.target("web", "u1", "v2", true).unwrap();
    hub.report(3, "v2", report(0, "v2", OperationPhase::Succeeded, 1_000));
    assert_eq!(hub.status("/history").as_array().map(Vec::len), Some(2));
}

#[test]
fn history_lists_each_deployment_with_its_commit() {
    let mut hub = Hub::new();
    hub.application("web", "u1", &[]);
    hub.target("web", "u1", "v1", true).unwrap();
    hub.receipt(1, "web", "v0", HealthStatus::Missing).unwrap();
    // An automated sync of v1 finishes after two newer commits have arrived.
    hub.target("web", "u1", "v2", true).unwrap();
    hub.target("web", "u1", "v3", true).unwrap();
    hub.report(2, "v1", report(0, "v1", OperationPhase::Succeeded, 1_000));
    hub.report(3, "v3", report(0, "v3", OperationPhase::Running, 1_010));
    hub.report(4, "v3", report(0, "v3", OperationPhase::Succeeded, 1_010));
    let revisions = |hub: &Hub| -> Vec<String> {
        let list = hub.status("/history").as_array().cloned().unwrap_or_default();
        list.iter().map(|entry| at(entry, "/revision").to_owned()).collect()
    };
    assert_eq!(revisions(&hub), ["commit-of-v1"], "a sync of an already deployed bundle is a self-heal");
    hub.report(5, "v1", report(0, "v3", OperationPhase::Running, 1_020));
    hub.report(6, "v3", report(0, "v3", OperationPhase::Succeeded, 1_020));
    assert_eq!(revisions(&hub), ["commit-of-v1", "commit-of-v3"]);
    // A partial sync and a dry run add no history.
    for sync in [json!({"resources": [{"kind": "ConfigMap", "name": "a"}]}), json!({"dryRun": true})] {
        hub.operate(json!({"sync": sync}));
        let id = windlass_hub_core::status::operation::number(&hub.status("")).unwrap();
        hub.report(7 + id, "v3", report(id, "v3", OperationPhase::Succeeded, 1_030 + id));
    }
    assert_eq!(revisions(&hub).len(), 2);
}

#[test]
fn a_late_write_by_an_application_set_keeps_user_requests() {
    let mut hub = Hub::running(true);
    let key = ObjectKey::application(&NamespacedName::new("argocd", "web"));
    let read_before = hub.state.object(&key).unwrap().value();
    let mut asked = read_before.clone();
    asked["operation"] = json!({"sync": {}});
    asked["metadata"]["annotations"] = json!({"argocd.argoproj.io/refresh": "normal"});
    let replace = |value: &Value| Command::Write {
        writes: vec![Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None }],
    };
    hub.apply(replace(&asked)).unwrap();
    let mut written = read_before;
    written["spec"]["revisionHistoryLimit"] = json!(3);
    let late = Envelope { subject: "hub".to_owned(), ..hub.envelope(replace(&written), Vec::new()) };
    hub.state.apply(&late).result.unwrap();
    let now = hub.state.object(&key).unwrap().value();
    assert_eq!((&now["operation"], &now["spec"]["revisionHistoryLimit"]), (&json!({"sync": {}}), &json!(3)));
    assert_eq!(now["metadata"]["annotations"]["argocd.argoproj.io/refresh"], "normal");
}

#[test]
fn a_retry_without_a_limit_repeats_nothing() {
    use windlass_protocol::retry::OperationRetry;
    for (retry, limit) in [(json!({}), 0), (json!({"backoff": {"duration": "1s"}}), 0), (json!({"limit": 2}), 2)] {
        let asked = serde_json::from_value(json!({"sync": {}, "retry": retry})).unwrap();
        let sent = OperationRetry::of_options(&operation(&asked, None).sync_options).unwrap();
        assert_eq!(sent.policy.limit, limit, "{retry}");
    }
    assert_eq!(windlass_hub_core::operations::retry(None).limit, 5, "an automated sync without `retry`");
}

#[test]
fn a_missing_resource_changes_the_health_only_for_gates() {
    let (mut hub, name) = (Hub::new(), NamespacedName::new("argocd", "web"));
    let spec = json!({"source": {"repoURL": "r", "path": "p"}, "destination": {"name": "east", "namespace": "shop"}});
    let body =
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "web"}, "spec": spec});
    hub.create(Kind::Application, "argocd", "web", "u1", body).unwrap();
    let (spec, mut planned) =
        (windlass_model::resource::parse("spec", &spec).unwrap().value, change("web", "u1", "v1", true));
    planned.policy.parameters = windlass_hub_core::applications::parameters(&hub.state, &spec, false).unwrap();
    hub.activate(NamespacedName::new("argocd", "first"), ObjectKey::application(&name), planned).unwrap();
    hub.receipt(1, "web", "v1", HealthStatus::Healthy).unwrap();
    let (healthy, known) = (hub.status("/health"), hub.state.assignment(&name).unwrap().receipt.clone().unwrap());
    let missing = Receipt::V1(AssignmentReceipt { health: HealthStatus::Missing, ..known });
    hub.clock = hub.clock.plus(Millis::from_secs(60));
    hub.receipts(2, missing.clone().with_health_of_existing(Some(HealthStatus::Healthy))).unwrap();
    assert_eq!(hub.status("/health"), healthy);
    let inputs = hub.state.status_inputs(&name, "u1");
    assert_eq!(inputs.health(), HealthStatus::Missing);
    let record = hub.state.object(&ObjectKey::application(&name)).unwrap();
    assert_eq!(windlass_hub_core::app_of_apps::readiness(&hub.state, &name, record).status, HealthStatus::Missing);

    hub.receipts(3, missing).unwrap();
    assert_eq!(hub.status("/health/status"), "Missing");
    assert_ne!(hub.status("/health/lastTransitionTime"), healthy["lastTransitionTime"]);
}
