//! Tests of the decisions about a gated rollout, and of its diff. The tests store the leader's transitions themselves.

use std::sync::Arc;

use axum::body::Body;
use http::{Request, header};
use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command,
    rollouts::{RolloutObject, TransitionPart},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{DECISION_ANNOTATION, Decision},
    views::RolloutRef,
};
use windlass_protocol::message::BundleRef;
use windlass_rollout::{
    Action, DecisionRecord, Entry, Member, Placement, Refusal, Rollout, RolloutId, ScopeId, Track, Version, Wait, Write,
};

use super::fixture::*;

const ROLLOUT: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts/shop-1";
const ID: RolloutId = RolloutId(1);

fn named(name: &str) -> NamespacedName {
    NamespacedName::new("argocd", name)
}

fn scope() -> ScopeId {
    ScopeId { kind: "ApplicationSet".to_owned(), name: named("shop"), repository: String::new() }
}

fn version(revision: &str) -> Arc<Version> {
    let bundle = BundleRef::new(Digest::of(revision.as_bytes()), revision.to_owned());
    Arc::new(Version::new(bundle, Placement::default()))
}

fn waiting() -> Rollout {
    Rollout { wait: Wait::Approval, ..Rollout::new(Some(named("shop-1")), "new".to_owned(), Vec::new()) }
}

fn decision(text: &str) -> Value {
    json!({"metadata": {"annotations": {DECISION_ANNOTATION: text}}})
}

impl Hub {
    /// Starts a hub on which a rollout of two Applications waits for an approval.
    async fn with_rollout() -> Self {
        let hub = Self::start().await;
        let mut writes = vec![Write::Rollout(ID, Arc::new(waiting()))];
        for name in ["east", "west"] {
            hub.create(APPLICATIONS, &application(name)).await;
            let (version, rollout) = (version("old"), RolloutId(0));
            let entry = Entry { version, rollout, is_healthy: true, is_settled: true, is_manual: false };
            let track = Track { history: vec![entry], last: ID, ..Track::default() };
            writes.push(Write::Track(named(name), Arc::new(track), None));
            writes.push(Write::Member(ID, named(name), Arc::new(Member::new(Some(self::version("new")), ID, vec![0]))));
        }
        hub.store(writes, Some(("uid".to_owned(), "default".to_owned())), "Paused").await;
        hub
    }

    async fn store(&self, writes: Vec<Write>, new: Option<(String, String)>, phase: &str) {
        let status = json!({"phase": phase, "number": 1}).to_string();
        let objects = vec![RolloutObject { name: named("shop-1"), new, spec: None, status }];
        let serial = self.replica.state().ledger().scope(&scope()).map_or(0, |scope| scope.serial());
        let part = TransitionPart { writes, objects, audit: Vec::new() };
        let command = Command::Transition { scope: scope(), serial, attempt: "a".to_owned(), staged: 0, part };
        self.replica.propose("hub", "", Vec::new(), command).await.unwrap();
    }

    fn queued(&self) -> usize {
        self.replica.state().ledger().scope(&scope()).unwrap().requests().len()
    }

    /// Sends an approval, and evaluates it with this result once it is queued.
    async fn approve(&self, refusal: Option<Refusal>, phase: &str) -> TestResponse {
        let lead = async {
            self.live.revision().wait_for(|_| self.queued() > 0).await.map(drop).unwrap();
            let (action, by) = (Action::Decide(Decision::Approve), "admin".to_owned());
            let decisions = vec![DecisionRecord { action, by, at: Millis(0), refusal }];
            let rollout = Rollout { wait: Wait::Updating, decisions, ..waiting() };
            self.store(vec![Write::Consumed(1), Write::Rollout(ID, Arc::new(rollout))], None, phase).await;
        };
        let approval = decision("approve");
        let both = async { tokio::join!(self.merge(ROLLOUT, &approval), lead).0 };
        tokio::time::timeout(TIMEOUT, both).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_without_effect_is_rejected_before_it_is_queued() {
    let hub = Hub::with_rollout().await;
    for path in [ROLLOUT.to_owned(), format!("{ROLLOUT}?dryRun=All")] {
        for (text, why) in [("resume", "is not paused"), ("aprove", "emergency, rollback-to")] {
            let answer = hub.merge(&path, &decision(text)).await;
            assert!(answer.code == 422 && answer.failure().contains(why), "{answer:?}");
        }
    }
    assert_eq!(hub.merge(&format!("{ROLLOUT}?dryRun=All"), &decision("approve")).await.code, 200);
    assert_eq!(hub.queued(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_back_a_step_needs_the_rollback_permission_on_every_member() {
    const SETTINGS: &str = "/api/v1/namespaces/argocd/configmaps";
    let hub = Hub::with_rollout().await;
    hub.create(SETTINGS, &json!({"metadata": {"name": "argocd-rbac-cm"}})).await;
    // An authorized request gets as far as the check of the step's name.
    for (granted, code) in [("override, */*", 403), ("rollback, default/east", 403), ("rollback, */*", 422)] {
        let policy = format!("p, guest, applications, get, */*, allow\np, guest, applications, {granted}, allow");
        let settings = json!({"data": {"policy.csv": policy}});
        assert_eq!(hub.merge(&format!("{SETTINGS}/argocd-rbac-cm"), &settings).await.code, 200);
        let request = Request::patch(ROLLOUT)
            .header(header::AUTHORIZATION, "Bearer guest-token")
            .header(header::CONTENT_TYPE, "application/merge-patch+json");
        let body = Body::from(decision(&Action::text_for_step("production")).to_string());
        let answer = read(hub.send(request.body(body).unwrap()).await).await;
        assert_eq!(answer.code, code, "{granted}: {answer:?}");
        assert!(code != 403 || answer.failure().contains("applications, rollback"), "{answer:?}");
    }
    assert_eq!(hub.queued(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_action_approve_allows_approvals_and_no_other_decision() {
    const SETTINGS: &str = "/api/v1/namespaces/argocd/configmaps";
    let hub = Hub::with_rollout().await;
    hub.create(SETTINGS, &json!({"metadata": {"name": "argocd-rbac-cm"}})).await;
    for (lines, text, code) in [
        (["get, */*, allow", "approve, */*, allow"], "approve", 200),
        (["get, */*, allow", "override, */*, allow"], "approve", 200),
        (["get, */*, allow", "approve, */*, allow"], "promote", 403),
        (["get, */*, allow", "approve, default/east, allow"], "approve", 403),
        (["*, */*, allow", "override, */*, deny"], "approve", 403),
    ] {
        let policy = lines.map(|line| format!("p, guest, applications, {line}")).join("\n");
        let settings = json!({"data": {"policy.csv": policy}});
        assert_eq!(hub.merge(&format!("{SETTINGS}/argocd-rbac-cm"), &settings).await.code, 200);
        let request = Request::patch(format!("{ROLLOUT}?dryRun=All"))
            .header(header::AUTHORIZATION, "Bearer guest-token")
            .header(header::CONTENT_TYPE, "application/merge-patch+json");
        let answer = read(hub.send(request.body(Body::from(decision(text).to_string())).unwrap()).await).await;
        assert_eq!(answer.code, code, "{lines:?} {text}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_response_shows_the_rollout_after_the_decision() {
    let answer = Hub::with_rollout().await.approve(None, "Progressing").await;
    assert_eq!((answer.code, &answer.body["status"]["phase"]), (200, &json!("Progressing")), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_by_the_leader_is_returned_as_an_error() {
    let answer = Hub::with_rollout().await.approve(Some(Refusal::Finished), "Superseded").await;
    assert!(answer.code == 422 && answer.failure().contains("it has finished with the phase "), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_that_no_leader_evaluates_is_reported_as_queued() {
    let hub = Hub::with_rollout().await;
    let answer = hub.merge(ROLLOUT, &decision("approve")).await;
    assert!(answer.code == 504 && answer.failure().contains("is queued"), "{answer:?}");
    assert_eq!((answer.headers.get(header::RETRY_AFTER), hub.queued()), (None, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_typed_fields_instead_of_messages() {
    let hub = Hub::with_rollout().await;
    let rollout = hub.get(ROLLOUT).await.body;
    let (message, why) = (RolloutRef::new(&rollout).status().message(), RolloutRef::new(&rollout).status().why());
    assert_eq!(message, format!("{why}: run `windlass rollout approve argocd/shop-1`"));
    let status = hub.get(&format!("{ROLLOUT}/explanation")).await.body["status"].clone();
    let typed = ["waitingFor", "newerStarting", "needsFix", "undone"].map(|field| status[field].clone());
    assert_eq!(typed, [json!("Approval"), json!(false), json!(false), json!(0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_is_grouped_and_masked() {
    let answer = Hub::with_rollout().await.get(&format!("{ROLLOUT}/diff")).await;
    let groups = answer.body["status"]["groups"].as_array().unwrap();
    assert_eq!((groups.len(), groups[0]["applications"].as_array().unwrap().len()), (1, 2), "{answer:?}");
    let secret = &groups[0]["resources"][0];
    assert_eq!(secret["kind"], "Secret");
    assert_eq!([&secret["before"]["data"]["a"], &secret["after"]["data"]["a"]], ["++++++++", "++++++++++++"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_requires_access_to_every_application() {
    let hub = Hub::with_rollout().await;
    let settings = "/api/v1/namespaces/argocd/configmaps";
    hub.create(settings, &json!({"metadata": {"name": "argocd-rbac-cm"}})).await;
    for (pattern, code) in [("default/east", 403), ("default/*", 200)] {
        let policy = json!({"data": {"policy.csv": format!("p, guest, applications, get, {pattern}, allow")}});
        assert_eq!(hub.merge(&format!("{settings}/argocd-rbac-cm"), &policy).await.code, 200);
        let request = Request::get(format!("{ROLLOUT}/diff")).header(header::AUTHORIZATION, "Bearer guest-token");
        let answer = read(hub.send(request.body(Body::empty()).unwrap()).await).await;
        assert_eq!(answer.code, code, "{answer:?}");
    }
}
