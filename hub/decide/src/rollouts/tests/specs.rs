//! Tests of spec edits under a policy, and of the sources in `status.history`.

use serde_json::{Value, json};
use windlass_formats::{json::Json, time::Millis};
use windlass_hub_core::{
    Command, ObjectKey, STATE_VERSION,
    command::{Part, TargetChange, Write},
    dependencies::agent_rules,
};
use windlass_model::{
    application_status::{ApplicationStatus, has_unverified_source},
    resource::{APPROVE_PRUNE_OPTION, ApplicationOperation, DELETION_APPROVED_ANNOTATION, HISTORY_ID_INFO, Kind},
    status::{HealthStatus, OperationPhase},
    windows::Moment,
};
use windlass_protocol::{
    dependencies::DEPENDS_ON_ANNOTATION,
    message::{AssignmentPolicy, Automated, BundleRef, Operation, Receipt},
};

use super::{APPROVAL, Site, app, site};
use crate::{
    planner::{
        ApplicationRender, change_to_propose,
        requests::{admit, restore_release},
    },
    projects::windows::tests::Hours,
    rollouts::{RolloutView, rule_states},
    tests::apply::{bundle, change},
};

impl Site {
    /// Edits the sync policy of every Application, as an edit of the template does.
    fn edit_policy(&mut self, edit: impl Fn(&mut AssignmentPolicy)) {
        self.git.values_mut().for_each(|change| edit(&mut change.policy));
        self.plan();
        self.run();
    }

    fn set_prune(&mut self, prune: bool) {
        self.edit_policy(|policy| policy.automated = Some(Automated { prune, self_heal: true, allow_empty: false }));
    }

    /// Returns the Applications whose agent has a policy that satisfies `has`.
    fn agents_with(&self, has: impl Fn(&AssignmentPolicy) -> bool) -> String {
        let found = self.state().assignments().filter(|(_, record)| has(&record.policy));
        found.map(|(name, _)| name.name.as_str()).collect()
    }

    fn pruning(&self) -> String {
        self.agents_with(|policy| policy.automated.is_some_and(|it| it.prune))
    }

    fn rollout_count(&self) -> usize {
        RolloutView::all(self.state()).filter(|view| view.is_listed()).count()
    }

    fn approve_and_finish(&mut self) {
        self.work(100);
        self.decide("approve");
        self.work(300);
    }

    fn set_values(&mut self, name: &str, values: &str) {
        self.edit(Kind::Application, name, |value| value["spec"]["source"] = json!({"helm": {"values": values}}));
    }

    /// Plans `b` with this setting while its source cannot be rendered.
    fn set_prune_without_render(&mut self, prune: bool) {
        let key = ObjectKey::application(&app("b"));
        let change = self.git.get_mut("b").unwrap();
        change.policy.automated = Some(Automated { prune, self_heal: true, allow_empty: false });
        let change = TargetChange { target: None, ..change.clone() };
        self.hub.activate(app(&format!("r{}", self.hub.requests)), key.clone(), change).unwrap();
        let record = self.hub.state.object(&key).unwrap();
        self.renders.record(&app("b"), record, ApplicationRender::failed(record));
        self.run();
    }

    /// Returns the bundle that a rollback of `b` to a history entry deploys, if the entry's source renders `rendered`.
    fn restored(&self, entry: &Value, rendered: Option<BundleRef>) -> Result<Option<BundleRef>, String> {
        let sync = json!({"revision": entry["revision"], "source": entry["source"]});
        let asked = json!({"sync": sync, "info": [{"name": HISTORY_ID_INFO, "value": entry["id"].to_string()}]});
        let asked: ApplicationOperation = serde_json::from_value(asked).unwrap();
        let operation = Operation { bundle: rendered, ..Self::operation(None, false) };
        let record = self.state().object(&ObjectKey::application(&app("b"))).unwrap();
        restore_release(self.state(), (&app("b"), record), &asked, operation).map(|operation| operation.bundle)
    }

    /// Edits `b` as a user, an ApplicationSet or a parent.
    fn write_as(&mut self, subject: &str, edit: impl FnOnce(&mut Value)) {
        let key = ObjectKey::application(&app("b"));
        let mut value = self.state().object(&key).unwrap().value();
        edit(&mut value);
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        let mut envelope = self.hub.envelope(Command::Write { writes: vec![write] }, Vec::new());
        envelope.subject = subject.to_owned();
        self.hub.state.apply(&envelope).result.unwrap();
    }

    /// Returns whether a reader of `b` learns that the source of its newest history entry is unknown.
    fn has_unverified_deployment(&self) -> bool {
        let mut read = self.hub.object("b").unwrap();
        crate::status::add_computed_conditions(&mut read, &self.state().status_inputs(&app("b"), "b"), self.hub.clock);
        has_unverified_source(&self.last_deployment("b"), ApplicationStatus::of(&read).unverified_sources_until())
    }

    fn last_deployment(&self, name: &str) -> Value {
        self.hub.object(name).unwrap()["status"]["history"].as_array().unwrap().last().unwrap().clone()
    }
}

#[test]
fn prune_is_switched_off_at_once_and_on_only_through_the_gates() {
    let mut site = site(APPROVAL);
    site.set_prune(false);
    assert_eq!((site.pruning().as_str(), site.rollout_count()), ("", 0));
    site.set_prune(true);
    site.work(100);
    site.restart_from_snapshot();
    assert_eq!((site.pruning().as_str(), site.rollout_count()), ("a", 1));
    let changes = RolloutView::find(site.state(), &site.newest()).unwrap().pending_changes();
    let states = rule_states(&changes[0]).unwrap();
    assert_eq!([states.before, states.after].map(|it| it["syncPolicy"]["automated"]["prune"].clone()), [false, true]);
    site.approve_and_finish();
    assert_eq!((site.pruning().as_str(), site.phase().as_str()), ("abcd", "Succeeded"));
}

#[test]
fn a_pause_blocks_an_edit_that_permits_more_but_not_one_that_permits_less() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.decide("pause");
    let ignored = Json(json!({"kind": "Deployment", "jsonPointers": ["/spec/replicas"]}));
    site.edit_policy(|policy| policy.ignore_differences = vec![ignored.clone()]);
    assert_eq!(site.agents_with(|policy| policy.ignore_differences.contains(&ignored)), "abcd");
    site.edit_policy(|policy| (policy.ignore_differences, policy.sync_options) = (vec![], vec!["Replace=true".into()]));
    site.work(100);
    assert_eq!(site.agents_with(|it| it.ignore_differences.contains(&ignored) && it.sync_options.is_empty()), "abcd");
}

#[test]
fn a_restriction_neither_restarts_a_rollout_nor_ends_with_its_rollback() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(100);
    site.set_prune(false);
    site.decide("rollback");
    site.work(100);
    assert_eq!((site.runs().as_str(), site.pruning().as_str(), site.rollout_count()), ("v1 v1 v1 v1", "", 1));
}

#[test]
fn withdrawing_an_edit_reverts_its_rollout() {
    let mut site = site(APPROVAL);
    site.set_prune(false);
    site.set_prune(true);
    site.work(100);
    site.set_prune(false);
    site.work(100);
    assert_eq!((site.pruning().as_str(), site.phase().as_str(), site.rollout_count()), ("", "RolledBack", 1));
}

#[test]
fn the_revert_of_a_commit_that_also_permitted_less_restores_only_its_manifests_at_once() {
    let mut site = site(APPROVAL);
    site.push(&[], "v2");
    site.set_prune(false);
    site.work(100);
    let first = site.newest();
    site.push(&[], "v1");
    site.set_prune(true);
    site.work(100);
    assert_eq!(site.object(&first)["status"]["phase"], "RolledBack");
    assert_eq!((site.runs().as_str(), site.pruning().as_str()), ("v1 v1 v1 v1", "a"));
}

#[test]
fn an_edit_does_not_end_the_quarantine_of_unhealthy_manifests() {
    let mut site = super::after_a_failure();
    site.edit_policy(|policy| policy.sync_options = vec!["Replace=true".to_owned()]);
    assert_eq!((site.runs().as_str(), site.rollout_count()), ("v1 v1 v1 v1", 1));
}

#[test]
fn a_new_sync_option_gives_a_failed_sync_another_attempt() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    let mut receipt = site.receipt("a", HealthStatus::Healthy);
    receipt.applied = Some(bundle("v1").digest);
    receipt.operation.iter_mut().for_each(|operation| operation.phase = OperationPhase::Failed);
    site.send("a", Receipt::V1(receipt));
    site.run();
    site.work(100);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    site.edit_policy(|policy| policy.sync_options = vec!["CreateNamespace=true".to_owned()]);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
}

#[test]
fn only_a_manual_sync_of_the_target_releases_a_waiting_edit() {
    let mut site = site(APPROVAL);
    site.set_prune(false);
    site.set_prune(true);
    assert_eq!(site.operate("c", Site::operation(Some("v1"), false)), None);
    assert_eq!(site.sync("b"), None);
    site.work(100);
    assert_eq!(site.pruning(), "ab");
}

#[test]
fn a_removed_dependency_applies_until_the_edit_is_released() {
    let mut site = site(APPROVAL);
    site.hub.application("db", "db", &[]);
    site.git.insert("db".to_owned(), TargetChange { cluster: Some("b".to_owned()), ..change("db", "db", "v1", true) });
    site.commit("v1");
    let depend = |site: &mut Site, on: &str| {
        site.edit(Kind::Application, "b", |value| {
            value["metadata"]["annotations"] = json!({DEPENDS_ON_ANNOTATION: on})
        });
        site.work(100);
    };
    let requires = |site: &Site| agent_rules(site.state(), "b", &app("b")).map_or(0, |rules| rules.requires.len());
    depend(&mut site, "db");
    assert_eq!((requires(&site), site.rollout_count()), (1, 0));
    depend(&mut site, "");
    assert_eq!((requires(&site), site.rollout_count()), (1, 1));
    site.approve_and_finish();
    assert_eq!(requires(&site), 0);
    depend(&mut site, "misspelt");
    depend(&mut site, "");
    assert!(agent_rules(site.state(), "b", &app("b")).is_none(), "a corrected typo must not block syncs");
}

#[test]
fn the_upgrade_changes_no_assignment_and_rollouts_continue() {
    let mut old = Site::new(6, APPROVAL);
    old.commit("v2");
    old.work(100);
    old.set_prune(false);
    old.edit_policy(|policy| policy.sync_options = vec!["Replace=true".to_owned()]);
    assert_eq!(old.agents_with(|policy| !policy.sync_options.is_empty()), "abcd");
    let assignments =
        |site: &Site| site.state().assignments().map(|(name, it)| it.assignment(name)).collect::<Vec<_>>();
    let mut site = old.copy();
    site.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    site.plan();
    site.wait(100);
    assert_eq!((assignments(&site), site.rollout_count()), (assignments(&old), 1));
    let mut reverted = site.copy();
    reverted.commit("v1");
    reverted.work(100);
    assert_eq!((reverted.runs().as_str(), reverted.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
    site.approve_and_finish();
    assert_eq!((site.runs().as_str(), site.rollout_count()), ("v2 v2 v2 v2", 1));
    site.set_prune(true);
    assert_eq!(site.pruning(), "a");
}

#[test]
fn history_and_rollback_have_the_release_and_not_the_edit_that_waits_behind_it() {
    let mut site = site(APPROVAL);
    site.set_values("b", "side: 1");
    site.commit("v2");
    site.work(100);
    let approved = site.newest();
    site.set_values("b", "side: 2");
    site.edit(Kind::Application, "b", |value| value["spec"]["syncPolicy"]["syncOptions"] = json!(["Force=true"]));
    site.commit("v2+side");
    site.decide_about(&approved, "approve");
    site.work(300);
    let entry = site.last_deployment("b");
    assert_eq!((site.content("b"), &entry["source"]["helm"]["values"]), ("v2", &json!("side: 1")));

    let sync = json!({"revision": entry["revision"], "source": entry["source"]});
    let asked = json!({"sync": sync, "info": [{"name": HISTORY_ID_INFO, "value": entry["id"].to_string()}]});
    let asked: ApplicationOperation = serde_json::from_value(asked).unwrap();
    let rendered = BundleRef { revision: bundle("v2").revision, ..bundle("v2 for a waiting namespace") };
    let operation = Operation {
        bundle: Some(rendered),
        sync_options: vec!["Force=true".to_owned()],
        ..Site::operation(None, false)
    };
    let record = site.state().object(&ObjectKey::application(&app("b"))).unwrap();
    let restored = restore_release(site.state(), (&app("b"), record), &asked, operation).unwrap();
    assert_eq!((restored.bundle, restored.sync_options), (Some(bundle("v2")), Vec::new()));
}

#[test]
fn history_has_the_deployed_source_without_a_policy() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.set_values("b", "side: 1");
    site.commit("v2");
    site.set_values("b", "not rendered yet");
    site.restart_from_snapshot();
    site.agents_report();
    assert_eq!(site.last_deployment("b")["source"]["helm"]["values"], "side: 1");
    site.commit("v3");
    site.agents_report();
    assert_eq!(site.last_deployment("b")["source"]["helm"]["values"], "not rendered yet");
}

#[test]
fn a_sync_that_is_shown_at_a_later_commit_keeps_the_sources_of_its_version() {
    let mut site = Site::new(STATE_VERSION, APPROVAL);
    site.set_values("b", "side: 1");
    site.commit("v2");
    site.work(100);
    site.set_values("b", "side: 2");
    site.commit("v2+side");
    let sources = site.state().sources_of((&app("b"), "b"), bundle("v2").digest, "a revert").unwrap();
    assert_eq!(sources.to_value()["source"]["helm"]["values"], "side: 1");
}

#[test]
fn a_rollback_does_not_deploy_a_source_edit_that_was_waiting_at_the_upgrade() {
    for is_synced_before_upgrade in [true, false] {
        let mut site = Site::new(6, APPROVAL);
        let upgrade = |site: &mut Site| {
            site.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
            site.plan();
            site.run();
        };
        site.set_values("b", "side: 1");
        site.commit("v2");
        site.work(100);
        site.decide("approve");
        site.set_values("b", "side: 2");
        site.commit("v2+side");
        if !is_synced_before_upgrade {
            upgrade(&mut site);
        }
        site.hub.clock = site.hub.clock.plus(Millis::from_secs(5));
        site.work(300);
        if is_synced_before_upgrade {
            upgrade(&mut site);
        }
        let entry = site.last_deployment("b");
        assert_eq!((site.content("b"), &entry["source"]["helm"]["values"]), ("v2", &json!("side: 2")));
        let edited = BundleRef { revision: bundle("v2").revision, ..bundle("v2+side") };
        // If the edit is of the same commit, its render is the target.
        for rendered in [Some(edited.clone()), None] {
            assert_eq!(site.restored(&entry, rendered), Ok(Some(bundle("v2"))));
        }
        let unrecorded = BundleRef { revision: "a followed commit".to_owned(), ..edited };
        assert!(site.restored(&entry, Some(unrecorded)).is_err());

        assert!(site.has_unverified_deployment());
        site.hub.clock = site.hub.clock.plus(Millis::from_secs(5));
        site.approve_and_finish();
        assert!(site.content("b") == "v2+side" && !site.has_unverified_deployment());
    }
}

#[test]
fn a_rollback_does_not_deploy_a_replaced_edit_from_state_version_6() {
    let mut site = Site::new(6, APPROVAL);
    site.set_values("b", "side: 1");
    site.commit("v2");
    site.work(100);
    site.decide("approve");
    site.set_values("b", "side: 2");
    site.work(300);
    site.commit("v2+side");
    site.set_values("b", "side: 3");
    site.commit("v2+other");
    site.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    site.plan();
    site.run();
    let entry = site.last_deployment("b");
    assert_eq!((site.content("b"), &entry["source"]["helm"]["values"]), ("v2", &json!("side: 2")));
    let edited = BundleRef { revision: bundle("v2").revision, ..bundle("v2+side") };
    assert_eq!(site.restored(&entry, Some(edited.clone())), Ok(Some(bundle("v2"))));
    assert!(site.restored(&entry, Some(BundleRef { revision: "a followed commit".to_owned(), ..edited })).is_err());
}

#[test]
fn a_rollback_to_the_manifests_of_the_target_releases_no_waiting_setting_or_namespace() {
    let mut site = site(APPROVAL);
    site.set_values("b", "side: 1");
    site.commit("v2");
    site.approve_and_finish();
    site.set_prune(false);
    site.git.get_mut("b").unwrap().namespace = "new".to_owned();
    site.set_prune(true);
    let entry = site.last_deployment("b");
    let bundle = site.restored(&entry, None).unwrap();
    site.write_as("user:admin", |value| value["operation"] = json!({"sync": {"source": entry["source"]}}));
    assert_eq!(site.operate("b", Operation { bundle, ..Site::operation(None, false) }), None);
    site.plan();
    site.work(100);
    assert_eq!(
        (site.pruning().as_str(), site.state().assignment(&app("b")).unwrap().namespace.as_str()),
        ("a", "shop")
    );
}

#[test]
fn under_a_policy_a_parent_cannot_request_a_sync() {
    let is_admitted = |site: &mut Site, subject: &str| {
        site.write_as(subject, |value| value["operation"] = json!({"sync": {}, "initiatedBy": {"username": subject}}));
        let record = site.state().object(&ObjectKey::application(&app("b"))).unwrap();
        let moment = Moment { calendar: &Hours, now: site.hub.clock };
        admit(site.state(), (&app("b"), record), Ok(Box::default()), moment).is_ok()
    };
    let mut site = site(APPROVAL);
    assert!(!is_admitted(&mut site, "application:argocd/root"));
    assert!(is_admitted(&mut site, "user:admin"));
    assert!(is_admitted(&mut Site::without_policy(STATE_VERSION), "application:argocd/root"));
}

#[test]
fn switching_prune_off_and_on_while_the_render_fails_passes_the_gates() {
    let mut site = site(APPROVAL);
    site.set_prune_without_render(false);
    site.set_prune_without_render(true);
    assert_eq!(site.pruning(), "acd");
    site.plan();
    site.work(100);
    assert_eq!(site.pruning(), "acd");
    site.approve_and_finish();
    assert_eq!(site.pruning(), "abcd");
}

#[test]
fn the_hash_of_an_edited_source_reaches_an_agent_with_its_manifests() {
    let mut site = site(APPROVAL);
    site.push(&[], "v2");
    site.edit_policy(|policy| policy.parameters = 7);
    site.work(100);
    site.restart_from_snapshot();
    assert_eq!((site.runs().as_str(), site.agents_with(|it| it.parameters != 0).as_str()), ("v2 v1 v1 v1", "a"));
    let record = site.state().object(&ObjectKey::application(&app("b"))).unwrap();
    assert!(change_to_propose(site.state(), record, site.git["b"].clone()).is_none(), "the edit is planned");
    site.approve_and_finish();
    assert_eq!(site.agents_with(|policy| policy.parameters == 7), "abcd");
}

#[test]
fn under_a_policy_only_a_user_confirms_a_deletion() {
    let is_confirmed = |site: &mut Site, subject: &str, second: u8| {
        let annotations = json!({DELETION_APPROVED_ANNOTATION: format!("2026-01-01T00:00:0{second}Z")});
        site.write_as(subject, |value| value["metadata"]["annotations"] = annotations);
        site.restart_from_snapshot();
        site.rules("b").deletion_approved.is_some()
    };
    for owner in ["hub", "application:argocd/root"] {
        let mut site = site(APPROVAL);
        assert!(!is_confirmed(&mut site, owner, 1));
        assert!(!is_confirmed(&mut site, "user:admin", 1), "an edit that keeps the value confirms nothing");
        assert!(is_confirmed(&mut site, "user:admin", 2));
        assert!(is_confirmed(&mut site, owner, 2));
        assert!(is_confirmed(&mut Site::without_policy(STATE_VERSION), owner, 1));
    }
}

#[test]
fn ignore_rules_that_do_not_fit_into_the_record_block_only_their_application() {
    let mut site = site(APPROVAL);
    let ignore = |site: &mut Site, first: usize| {
        let pointers: Vec<String> = (first..first + 250).map(|number| format!("/{number:0>900}")).collect();
        let entry = Json(json!({"kind": "ConfigMap", "jsonPointers": pointers}));
        site.git.get_mut("b").unwrap().policy.ignore_differences = vec![entry.clone()];
        site.plan();
        site.run();
        let conditions = site.hub.object("b").unwrap()["status"]["conditions"].clone();
        let is_invalid = conditions.as_array().is_some_and(|all| all.iter().any(|it| it["type"] == "InvalidSpecError"));
        (site.agents_with(|policy| policy.ignore_differences.contains(&entry)), is_invalid)
    };
    assert_eq!(ignore(&mut site, 0), ("b".to_owned(), false));
    // The running version would need both sets.
    assert_eq!(ignore(&mut site, 1_000), (String::new(), true));
    site.commit("v2");
    assert_eq!(site.content("a"), "v2");
    assert_eq!(ignore(&mut site, 0), ("b".to_owned(), false));
}

#[test]
fn the_approval_of_a_prune_neither_deploys_nor_rejects_a_waiting_change() {
    for (content, namespace) in [("v1", "new"), ("v2", "shop")] {
        let mut site = site(APPROVAL);
        site.git.get_mut("b").unwrap().namespace = namespace.to_owned();
        site.commit(content);
        site.work(100);
        let deployed =
            |site: &Site| (site.content("b").to_owned(), site.state().assignment(&app("b")).unwrap().namespace.clone());
        let bundle = site.state().assignment(&app("b")).unwrap().released.clone();
        let sync_options = vec![APPROVE_PRUNE_OPTION.to_owned()];
        assert_eq!(site.operate("b", Operation { bundle, sync_options, ..Site::operation(None, false) }), None);
        site.work(100);
        assert_eq!(deployed(&site), ("v1".to_owned(), "shop".to_owned()));
        site.approve_and_finish();
        assert_eq!(deployed(&site), (content.to_owned(), namespace.to_owned()));
    }
}

#[test]
fn a_dry_run_is_refused_if_the_sync_would_also_deploy_a_waiting_namespace() {
    let mut site = site(APPROVAL);
    let dry_run = || Operation { dry_run: true, ..Site::operation(None, false) };
    site.commit("v2");
    site.work(100);
    assert_eq!(site.operate("b", dry_run()), None);
    site.git.get_mut("b").unwrap().namespace = "new".to_owned();
    site.commit("v2");
    assert!(site.operate("b", dry_run()).unwrap().contains("its new destination"));
}

#[test]
fn the_info_of_a_request_limits_its_operation_and_a_malformed_entry_refuses_it() {
    use windlass_model::{
        confirmed_deletions::ConfirmedDeletions,
        manifest::ResourceKey,
        resource::{KEEP_RESOURCES_INFO, TERMINATE_OPERATION_INFO},
    };

    let one = ConfirmedDeletions::of(&ResourceKey::from_selector(":ConfigMap:shop/a"));
    let (confirmed, none) = ((ConfirmedDeletions::INFO, one.to_info_value()), ConfirmedDeletions::default());
    let flag = |name, value: &str| (name, value.to_owned());
    for (info, expected) in [
        (vec![], Some((None, false))),
        (vec![confirmed.clone()], Some((Some(one), false))),
        (vec![confirmed, flag(KEEP_RESOURCES_INFO, "true")], Some((Some(none), false))),
        (vec![flag(TERMINATE_OPERATION_INFO, "true")], Some((None, true))),
        (vec![flag(ConfirmedDeletions::INFO, "all")], None),
        (vec![flag(KEEP_RESOURCES_INFO, "yes")], None),
    ] {
        let mut site = site(APPROVAL);
        let info = Vec::from_iter(info.iter().map(|(name, value)| json!({"name": name, "value": value})));
        site.write_as("user", |it| it["operation"] = json!({"sync": {}, "info": info}));
        let started = site.start_sync("b", Site::operation(None, false)).ok();
        let operation = started.and_then(|()| site.state().assignment(&app("b"))?.operation.clone());
        assert_eq!(operation.map(|it| (it.confirmed_deletions, it.ends_running)), expected, "{info:?}");
    }
}
