//! Tests of freezes, through the planner, the rollout controller and `State::apply`.

use proptest::prelude::*;
use windlass_formats::{json::Json, time::Millis};
use windlass_hub_core::{
    Envelope,
    command::{Part, SessionChange, TargetChange, Write},
    freeze::{Freeze, FreezeCommand, FreezeReach},
};
use windlass_model::{
    manifest::TRACKING_ANNOTATION,
    resource::{APPROVE_PRUNE_OPTION, RESOURCES_FINALIZER},
    status::conditions::{FROZEN, ROLLBACK_INCOMPLETE},
    windows::Moment,
};

use super::*;
use crate::{
    planner::{
        owners,
        removal_gate::{Dependents, RemovalGate},
        requests,
    },
    projects::windows::tests::Hours,
    rollouts::freezes::{self, UnconfirmedReason},
};

pub(super) fn freeze_of(selector: &str) -> Freeze {
    let reach = FreezeReach { is_everywhere: true, ..FreezeReach::default() };
    Freeze { reason: "sale".to_owned(), selector: selector.to_owned(), reach, ..Freeze::default() }
}

impl Site {
    pub(super) fn freeze(&mut self, freeze: Freeze) {
        self.hub.apply(FreezeCommand::begin("f1".to_owned(), freeze).into()).unwrap();
        self.run();
    }

    fn unfreeze(&mut self) {
        self.hub.apply(FreezeCommand::End { id: "f1".to_owned() }.into()).unwrap();
        self.plan();
        self.run();
    }

    fn propose_as(&mut self, subject: &str, write: Write) -> Result<(), Rejection> {
        let envelope = self.hub.envelope(Command::Write { writes: vec![write] }, Vec::new());
        self.hub.state.apply(&Envelope { subject: subject.to_owned(), ..envelope }).result.map(drop)
    }

    /// Returns everything that tells an agent what to run.
    fn deployment(&self, name: &str) -> String {
        let record = self.state().assignment(&app(name)).unwrap();
        let (cluster, namespace, policy) = (&record.cluster, &record.namespace, &record.policy);
        format!("{} on {cluster} in {namespace} with {policy:?}", self.content(name))
    }

    /// Returns whether an Application's agent may start its current release.
    fn may_start(&self, name: &str) -> bool {
        self.rules(name).freeze.is_none_or(|it| self.state().assignment(&app(name)).unwrap().ordinal > it.ordinal)
    }

    fn change_a(&mut self, step: u8) {
        let change = self.git.get_mut("a").unwrap();
        match step {
            0..=2 => self.set_target("a", ["v1", "v2", "v3"][usize::from(step)], "commit"),
            3 => change.namespace.push('x'),
            4 => change.cluster = Some("b".to_owned()),
            5 => change.policy.parameters += 1,
            6 => change.policy.automated.as_mut().unwrap().allow_empty = true,
            7 => self.edit(Kind::Application, "a", |it| it["metadata"]["labels"] = json!({})),
            8 => self.edit(Kind::Application, "a", |it| it["spec"]["project"] = json!("other")),
            _ => self.restart_from_snapshot(),
        }
        self.plan();
        self.work(10);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_freeze_only_postpones_changes(steps in proptest::collection::vec(0_u8..10, 1..8)) {
        let mut frozen = Site::without_policy(STATE_VERSION);
        let (mut twin, before) = (frozen.copy(), frozen.deployment("a"));
        frozen.freeze(Freeze { project: "default".to_owned(), ..freeze_of("ring=canary") });
        for step in steps {
            frozen.change_a(step);
            twin.change_a(step);
            prop_assert_eq!(&frozen.deployment("a"), &before);
            let requests = frozen.hub.requests;
            frozen.plan();
            prop_assert_eq!(frozen.hub.requests, requests, "a stored change is not proposed again");
        }
        frozen.unfreeze();
        prop_assert_eq!(frozen.deployment("a"), twin.deployment("a"));
        prop_assert!(!frozen.state().has_due_change(&app("a")));
    }
}

#[test]
fn a_freeze_needs_state_version_8() {
    let command = FreezeCommand::begin("f1".to_owned(), freeze_of(""));
    assert!(matches!(Site::without_policy(7).hub.apply(command.into()), Err(Rejection::Precondition(_))));
}

#[test]
fn new_and_relabelled_applications_join_a_freeze_until_its_time_ends() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.freeze(Freeze { until: Some(site.hub.clock.plus(Millis::from_secs(30))), ..freeze_of("ring=prod") });
    site.add("e");
    site.commit("v2");
    assert_eq!(site.runs(), "v2 v1 v1 v1 -");
    site.edit(Kind::Application, "a", |it| it["metadata"]["labels"]["ring"] = json!("prod"));
    site.commit("v3");
    site.wait(20);
    assert_eq!(site.runs(), "v2 v1 v1 v1 -");
    assert!(site.condition("a", FROZEN).contains("by test until") && site.condition("a", FROZEN).contains("(sale)"));
    site.wait(10);
    site.plan();
    assert_eq!((site.runs().as_str(), site.condition("a", FROZEN).as_str()), ("v3 v3 v3 v3 v3", ""));
}

#[test]
fn a_cluster_selector_follows_labelled_clusters_and_new_applications() {
    fn label(site: &mut Site, cluster: &str, region: &str) {
        let key = ObjectKey::new(Kind::Cluster, "", cluster);
        let mut value = site.state().object(&key).unwrap().value();
        value["metadata"]["labels"] = json!({"region": region});
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        site.propose_as("user:alice", write).unwrap();
    }
    let mut site = Site::without_policy(STATE_VERSION);
    label(&mut site, "b", "eu");
    site.freeze(Freeze { cluster_selector: "region=eu".to_owned(), ..freeze_of("") });
    site.add("e");
    label(&mut site, "e", "eu");
    site.commit("v2");
    assert_eq!(site.runs(), "v2 v1 v2 v2 -");
    label(&mut site, "b", "us");
    label(&mut site, "c", "eu");
    assert!(site.state().frozen(&app("c")).is_some());
    site.restart_from_snapshot();
    site.git.get_mut("d").unwrap().cluster = Some("e".to_owned());
    site.commit("v3");
    assert!(site.deployment("d").starts_with("v2 on d"), "{}", site.deployment("d"));
    assert_eq!(site.runs(), "v3 v1 v2 v2 -");
    site.unfreeze();
    assert_eq!(site.runs(), "v3 v3 v3 v3 v3");
}

#[test]
fn a_cluster_selector_is_refused_while_an_older_hub_would_ignore_it() {
    let freeze = Freeze { cluster_selector: "region=eu".to_owned(), ..freeze_of("") };
    let mut site = Site::without_policy(8);
    let envelope = site.hub.envelope(FreezeCommand::begin("f1".to_owned(), freeze).into(), Vec::new());
    assert!(envelope.encode(site.state().layout()).is_err());
}

#[test]
fn a_manual_sync_deploys_the_postponed_change_and_a_manual_rollback_outlasts_the_freeze() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.commit("v2");
    site.freeze(freeze_of(""));
    site.git.get_mut("a").unwrap().namespace = "moved".to_owned();
    site.commit("v3");
    assert_eq!((site.sync("a"), site.operate("b", Site::operation(Some("v1"), false))), (None, None));
    assert!(site.deployment("a").starts_with("v3 on a in moved"), "{}", site.deployment("a"));
    assert_eq!(["a", "b", "c"].map(|name| site.may_start(name)), [true, true, false]);
    site.unfreeze();
    assert_eq!(site.runs(), "v3 v1 v3 v3");
}

#[test]
fn only_a_user_can_request_a_sync_during_a_freeze() {
    for (subject, is_before, is_admitted) in
        [("user:ops", false, true), ("user:ops", true, false), ("application:argocd/root", false, false)]
    {
        let (mut site, key) = (Site::without_policy(STATE_VERSION), ObjectKey::application(&app("a")));
        if !is_before {
            site.freeze(freeze_of(""));
        }
        let mut value = site.state().object(&key).unwrap().value();
        value["operation"] = json!({"sync": {}});
        let write = Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None };
        site.propose_as(subject, write).unwrap();
        if is_before {
            site.freeze(freeze_of(""));
        }
        let (state, moment) = (site.state(), Moment { calendar: &Hours, now: site.hub.clock });
        let result = requests::admit(state, (&key.name, state.object(&key).unwrap()), Ok(Box::default()), moment);
        assert_eq!(result.is_ok(), is_admitted, "{subject}: {result:?}");
    }
}

#[test]
fn a_rollback_does_not_deploy_an_edit_that_the_freeze_has_postponed() {
    let (mut site, key) = (Site::without_policy(STATE_VERSION), ObjectKey::application(&app("a")));
    site.freeze(freeze_of(""));
    let (mut value, source) = (site.state().object(&key).unwrap().value(), json!({"path": "a"}));
    value["status"]["history"] = json!([{"id": 1, "revision": "r", "source": source}]);
    site.propose_as("hub", Write::Replace { key, part: Part::Status, body: value.to_string(), sealed: None }).unwrap();
    site.edit(Kind::Application, "a", |it| it["operation"] = json!({"sync": {"revision": "r", "source": source}}));
    let mut other_namespace = site.copy();
    other_namespace.change_a(3);
    assert!(other_namespace.state().is_sync_restrained(&app("a")));
    site.change_a(4);
    assert!(!site.state().is_sync_restrained(&app("a")));
    let (mut forced, record) = (Site::operation(None, false), site.state().object(&ObjectKey::application(&app("a"))));
    forced.sync_options.push("Force=true".to_owned());
    let restored = requests::restore_release(site.state(), (&app("a"), record.unwrap()), &Default::default(), forced);
    assert_eq!(restored.unwrap().sync_options, [""; 0]);
    site.sync("a");
    assert!(site.deployment("a").starts_with("v1 on a in shop"), "{}", site.deployment("a"));
}

#[test]
fn a_second_freeze_stops_what_was_permitted_during_the_first() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.edit(Kind::Application, "b", |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
    site.freeze(freeze_of(""));
    site.commit("v2");
    site.sync("a");
    site.delete(Kind::Application, "b");
    let permitted = |site: &Site| (site.may_start("a"), !site.state().is_deletion_restrained(&app("b")));
    let generation = |site: &Site| site.state().frozen(&app("c")).unwrap().sent_with.clone();
    let first = generation(&site);
    assert_eq!(permitted(&site), (true, true));
    site.hub.apply(FreezeCommand::begin("f2".to_owned(), freeze_of("")).into()).unwrap();
    assert_eq!(permitted(&site), (false, false));
    assert!(site.state().status_inputs(&app("a"), "a").pending_operation_message().contains("freeze"));
    assert!(generation(&site) > first, "the agent must confirm again");
}

#[test]
fn a_sync_of_another_revision_is_no_rollback() {
    let mut site = Site::without_policy(STATE_VERSION);
    assert_eq!(site.operate("a", Site::operation(Some("v2"), false)), None);
    site.freeze(freeze_of(""));
    let requested = site.state().assignment(&app("a")).unwrap().last_operation;
    assert_eq!((site.state().frozen(&app("a")).unwrap().operation, site.may_start("a")), (requested, false));
}

#[test]
fn the_rollback_of_a_parent_names_the_frozen_children_that_it_leaves() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.hub.application("root", "root", &[]);
    for content in ["r1", "r2"] {
        let cluster = Some(windlass_hub_core::app_of_apps::CLUSTER.to_owned());
        let change = TargetChange { cluster, ..crate::tests::apply::change("root", "root", content, true) };
        site.hub.activate(app(content), ObjectKey::application(&app("root")), change).unwrap();
    }
    site.edit(Kind::Application, "a", |it| {
        it["metadata"]["annotations"][TRACKING_ANNOTATION] = json!("root:argoproj.io/Application:argocd/a");
    });
    site.commit("v2");
    site.freeze(freeze_of(""));
    site.commit("v1");
    assert_eq!(site.condition("root", ROLLBACK_INCOMPLETE), "");
    assert_eq!(site.operate("root", Site::operation(Some("r1"), false)), None);
    assert!(site.condition("root", ROLLBACK_INCOMPLETE).contains("frozen children: argocd/a. "));
    site.sync("a");
    assert_eq!(site.condition("root", ROLLBACK_INCOMPLETE), "");
}

#[test]
fn a_dry_run_approves_no_prune() {
    for dry_run in [true, false] {
        let (mut site, mut operation) = (Site::without_policy(STATE_VERSION), Site::operation(None, false));
        (operation.dry_run, operation.sync_options) = (dry_run, vec![APPROVE_PRUNE_OPTION.to_owned()]);
        site.operate("a", operation);
        assert_eq!(site.state().assignment(&app("a")).unwrap().policy.prune_approval.is_none(), dry_run);
    }
}

#[test]
fn a_prune_approval_does_not_reach_an_application_that_shares_the_policy() {
    let (mut site, mut operation) = (Site::without_policy(STATE_VERSION), Site::operation(None, false));
    let policies = |site: &Site| ["a", "b"].map(|name| site.state().assignment(&app(name)).unwrap().policy.clone());
    let [first, second] = policies(&site);
    assert!(std::sync::Arc::ptr_eq(&first, &second));
    operation.sync_options = vec![APPROVE_PRUNE_OPTION.to_owned()];
    site.operate("a", operation);
    assert_eq!(policies(&site).map(|policy| policy.prune_approval.is_some()), [true, false]);
}

#[test]
fn a_frozen_member_is_left_out_and_catches_up() {
    let mut site = site(CANARY);
    site.edit(Kind::Application, "d", |it| it["metadata"]["labels"]["sale"] = json!("yes"));
    site.freeze(freeze_of("sale"));
    site.commit("v2");
    site.work(200);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v1", "Succeeded"));
    site.unfreeze();
    site.work(30);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_frozen_canary_blocks_the_later_steps() {
    let mut site = site(CANARY);
    site.freeze(freeze_of("ring=canary"));
    site.commit("v2");
    site.work(200);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "Paused"));
    assert!(site.message().contains("frozen by test (sale)"), "{}", site.message());
    site.unfreeze();
    site.work(200);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
}

#[test]
fn a_step_that_the_end_of_its_freeze_would_not_verify_is_degraded() {
    let mut site = site(CANARY);
    site.freeze(freeze_of("ring=canary"));
    site.commit("v2");
    site.work(200);
    let paused = json!({"argocd.argoproj.io/skip-reconcile": "true"});
    site.edit(Kind::Application, "a", |it| it["metadata"]["annotations"] = paused.clone());
    site.work(30);
    assert_eq!(site.phase(), "Degraded");
}

#[test]
fn a_canary_that_fails_during_a_freeze_is_rolled_back() {
    for has_reported in [true, false] {
        let mut site = site(CANARY);
        site.commit("bad");
        if has_reported {
            site.report("a", Healthy);
        }
        site.freeze(freeze_of(""));
        assert!(!site.may_start("a"));
        site.report("a", Degraded);
        site.work(60);
        assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
        assert!(site.may_start("a"));
    }
}

#[test]
fn a_transition_from_before_the_freeze_is_rejected() {
    let mut site = site(CANARY);
    site.push(&[], "v2");
    let commands: Vec<Command> = site.pass().commands.into_iter().flatten().collect();
    let mut twin = site.copy();
    site.hub.apply(FreezeCommand::begin("f1".to_owned(), freeze_of("")).into()).unwrap();
    for command in commands {
        twin.hub.apply(command.clone()).unwrap();
        site.hub.apply(command).unwrap_err();
    }
    assert_eq!((twin.content("a"), site.content("a")), ("v2", "v1"));
}

#[test]
fn only_a_user_deletes_a_frozen_application() {
    let mut site = Site::without_policy(STATE_VERSION);
    let key = |name: &str| ObjectKey::application(&app(name));
    for name in ["a", "b"] {
        site.edit(Kind::Application, name, |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
    }
    let set = ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet");
    for name in ["c", "d"] {
        let references = windlass_hub_core::ownership::by_set(&set, "set");
        site.edit(Kind::Application, name, |it| it["metadata"]["ownerReferences"] = references);
    }
    site.set_reachable("a", false);
    site.delete(Kind::Application, "a");
    site.freeze(freeze_of(""));
    site.set_reachable("a", true);
    site.wait(20);
    let tombstones = |site: &Site, cluster: &str| site.state().cluster(cluster).unwrap().tombstones.len();
    assert_eq!(tombstones(&site, "a"), 0, "the deletion from before the freeze was not sent yet");
    site.report("a", Healthy);
    assert_eq!(site.state().object(&key("a")).unwrap().value()["status"]["health"]["status"], "Healthy");

    assert!(RemovalGate::new(site.state()).obstacle(&set, Dependents::Deleted).is_some());
    site.propose_as("application:argocd/root", Write::Delete { key: key("b") }).unwrap_err();
    site.delete(Kind::ApplicationSet, "fleet");
    assert_eq!(owners::collect(site.state()), []);
    assert!(freezes::blocker(site.state(), &app("b")).unwrap().message.contains("Its deletion waits"));
    let view = freezes::views(site.state(), |_| true).remove(0);
    assert_eq!(view.deletion_count, view.application_count);
    site.delete(Kind::Application, "b");
    assert_eq!(tombstones(&site, "b"), 1);

    site.unfreeze();
    assert_eq!((tombstones(&site, "a"), owners::collect(site.state()).len()), (1, 2));
}

#[test]
fn an_agent_confirms_a_freeze_by_acknowledging_its_generation() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.commit("v2");
    site.freeze(freeze_of("ring=canary"));
    let reason = |site: &Site| freezes::views(site.state(), |_| true)[0].unconfirmed.first().map(|agent| agent.reason);
    assert_eq!(reason(&site), Some(UnconfirmedReason::Pending));
    site.report("a", Healthy);

    let (epoch, generation) = (site.state().meta().epoch, site.state().cluster("a").unwrap().generation);
    let acknowledged = SessionChange::Acknowledged { cluster: "a".to_owned(), epoch, generation };
    let facts = SessionChange::Facts { cluster: "a".to_owned(), facts: Json(json!({"agentVersion": "0.1.0"})) };
    for (change, expected) in [(acknowledged, None), (facts, Some(UnconfirmedReason::OldAgent))] {
        site.hub.apply(Command::Batch { hub: 1, sessions: vec![change], receipts: Vec::new() }).unwrap();
        assert_eq!(reason(&site), expected);
    }
}
