//! Tests of `windlass.io/depends-on` through `State::apply` and the rollout controller. The dependant of `a` is `0a`, which
//! sorts first, so that name order never produces the right order by chance.

use proptest::prelude::*;
use serde_json::json;
use windlass_hub_core::{
    Command, ObjectKey, STATE_VERSION,
    applications::parameters,
    command::{Part, TargetChange, Write},
    dependencies::resolver::DependencyResolver,
    state::{TriedOutcome, TriedRecord},
};
use windlass_model::{
    resource::{ApplicationSpec, Kind, RESOURCES_FINALIZER, ROLLOUT_POLICY_ANNOTATION, parse},
    status::{
        HealthStatus::{Degraded, Healthy},
        conditions::DEPENDENCY_ERROR,
    },
};
use windlass_protocol::dependencies::{ALLOW_DEPENDANTS_ANNOTATION, DEPENDS_ON_ANNOTATION, satisfies};

use super::{CANARY, Site, app, site};
use crate::{
    change_plan::dependency_findings,
    tests::apply::{at, bundle, change},
};

const DEPENDANTS: [&str; 2] = ["0a", "0b"];

impl Site {
    /// Adds dependants of `a` and `b`, which belong to the ApplicationSet with this name, and deploys `v1` to them.
    pub(super) fn add_dependants(&mut self, set: &str, canary: &str) {
        if set != "fleet" {
            let metadata = json!({"name": set, "annotations": {ROLLOUT_POLICY_ANNOTATION: "careful"}});
            let body =
                json!({"kind": "ApplicationSet", "metadata": metadata, "spec": {"generators": [], "template": {}}});
            self.hub.create(Kind::ApplicationSet, "argocd", set, set, body).unwrap();
        }
        for (name, cluster) in DEPENDANTS.into_iter().zip(["a", "b"]) {
            let owner = json!({"kind": "ApplicationSet", "name": set, "uid": if set == "fleet" { "set" } else { set }});
            let metadata = json!({
                "name": name, "labels": {"ring": if name == canary { "canary" } else { "prod" }},
                "annotations": {DEPENDS_ON_ANNOTATION: cluster}, "ownerReferences": [owner], "finalizers": [RESOURCES_FINALIZER],
            });
            let spec = json!({"destination": {"name": cluster}, "syncPolicy": {"automated": {}}});
            let body = json!({"kind": "Application", "metadata": metadata, "spec": spec});
            self.hub.create(Kind::Application, "argocd", name, name, body).unwrap();
            let change = TargetChange { cluster: Some(cluster.to_owned()), ..change(name, name, "v1", true) };
            self.git.insert(name.to_owned(), change);
        }
        self.commit("v1");
        self.work(200);
        assert_eq!(self.runs(), "v1 v1 v1 v1 v1 v1");
    }

    /// Returns whether the agent's rules allow `0a` to sync its released bundle while `a` runs this content.
    fn accepts(&self, content: &str) -> bool {
        let [own, other] = ["0a", "a"].map(|name| self.rules_on("a", name).unwrap());
        let position = own.position_of(bundle(self.content("0a")).digest);
        position.is_some_and(|position| satisfies(&other.targets, bundle(content).digest, position))
    }

    fn rules_on(&self, cluster: &str, name: &str) -> Option<Box<windlass_protocol::dependencies::DependencyRules>> {
        windlass_hub_core::dependencies::agent_rules(self.state(), cluster, &app(name))
    }

    /// Returns the phase and `waitingFor` of the newest rollout of an Application.
    fn progress_of(&self, name: &str) -> String {
        let (_, scope, track) = self.state().ledger().track(&app(name)).unwrap();
        let object = self.object(scope.rollout(track.last).unwrap().name.as_ref().unwrap());
        format!("{} {}", at(&object, "/status/phase"), at(&object, "/status/waitingFor")).trim().to_owned()
    }

    fn follow_repository(&mut self, name: &str, url: &str) {
        let source = json!({"repoURL": url, "path": name});
        self.edit(Kind::Application, name, |value| value["spec"]["source"] = source.clone());
        let spec = parse::<ApplicationSpec>("spec", &json!({"source": source})).unwrap().value;
        self.git.get_mut(name).unwrap().policy.parameters = parameters(self.state(), &spec, false).unwrap();
        self.plan();
    }

    fn record_tried(&mut self, name: &str, content: &str, outcome: TriedOutcome) {
        let record = TriedRecord { uid: name.to_owned(), revision: bundle(content).revision, outcome };
        self.hub.apply(Command::Tried { tried: vec![(app(name), record)] }).unwrap();
    }
}

/// Returns a site without a policy, where `a` and `0a` follow the same repository.
fn ungated() -> Site {
    following(STATE_VERSION, "https://git.example.com/fleet", "https://git.example.com/fleet.git")
}

#[test]
fn a_bundle_that_is_rendered_first_waits_for_the_dependency_at_its_commit() {
    let mut site = ungated();
    site.push(&["0a"], "v2");
    assert!(!site.accepts("v1"));
    site.record_tried("a", "v2", TriedOutcome::Failed);
    assert!(!site.accepts("v1"));
    site.push(&["a"], "v2");
    assert_eq!([site.accepts("v1"), site.accepts("v2")], [false, true]);
    // The dependency may move on, but not back.
    site.push(&["a"], "v3");
    site.restart_from_snapshot();
    assert_eq!([site.accepts("v1"), site.accepts("v2"), site.accepts("v3")], [false, true, true]);
}

/// Returns a site without a policy, where `a` and its dependant `0a` follow these repositories.
fn following(version: u32, dependency: &str, dependant: &str) -> Site {
    let mut site = Site::without_policy(version);
    site.add_dependants("fleet", "0a");
    site.follow_repository("a", dependency);
    site.follow_repository("0a", dependant);
    site
}

#[test]
fn a_bundle_waits_for_a_dependency_that_reads_the_repository_over_another_protocol() {
    let mut site = following(STATE_VERSION, "git@git.example.com:fleet.git", "https://git.example.com/fleet");
    site.push(&["0a"], "v2");
    assert!(!site.accepts("v1"));
    site.push(&["a"], "v2");
    assert_eq!([site.accepts("v1"), site.accepts("v2")], [false, true]);
}

#[test]
fn an_oci_artifact_has_other_revisions_than_the_git_repository_at_its_path() {
    let mut site = following(STATE_VERSION, "oci://git.example.com/fleet", "https://git.example.com/fleet");
    site.push(&["0a"], "v2");
    assert!(site.accepts("v1"));
}

#[test]
fn protocols_are_equated_from_state_version_8_and_only_for_later_bundles() {
    let mut site = following(7, "git@git.example.com:fleet.git", "https://git.example.com/fleet");
    site.push(&["0a"], "v2");
    assert!(site.accepts("v1"));
    let before = site.rules_on("a", "0a");
    site.hub.apply(Command::RaiseVersion { version: 8 }).unwrap();
    assert_eq!(site.rules_on("a", "0a"), before);
    site.push(&["0a"], "v3");
    assert!(!site.accepts("v1"));
}

#[test]
fn a_bundle_waits_for_the_parent_that_writes_the_spec_of_its_dependency() {
    let mut site = ungated();
    let spec = json!({"source": {"repoURL": "https://git.example.com/fleet", "path": "root"}});
    let body = json!({"kind": "Application", "metadata": {"name": "root"}, "spec": spec});
    site.hub.create(Kind::Application, "argocd", "root", "root", body).unwrap();
    let mut root = TargetChange {
        cluster: Some(windlass_hub_core::app_of_apps::CLUSTER.to_owned()),
        ..change("root", "root", "v1", true)
    };
    let spec = parse::<ApplicationSpec>("spec", &spec).unwrap().value;
    root.policy.parameters = parameters(site.state(), &spec, true).unwrap();
    site.git.insert("root".to_owned(), root);
    site.plan();
    site.report("root", Healthy);
    let tracking = json!({windlass_model::manifest::TRACKING_ANNOTATION: "root:argoproj.io/Application:argocd/a"});
    site.edit(Kind::Application, "a", |value| value["metadata"]["annotations"] = tracking);

    site.push(&["0a"], "v2");
    site.record_tried("a", "v2", TriedOutcome::Same);
    assert!(!site.accepts("v1"), "the parent is not rendered yet");
    site.push(&["root"], "v2");
    assert!(!site.accepts("v1"), "the parent has not synced yet");
    site.report("root", Healthy);
    assert!(site.accepts("v1"));
}

#[test]
fn a_manual_sync_that_waits_does_not_blame_the_agent() {
    let mut site = ungated();
    let message = |site: &Site| site.state().status_inputs(&app("0a"), "0a").pending_operation_message();
    site.commit("v2");
    assert!(message(&site).contains("dependencies"), "{}", message(&site));
    site.report("a", Healthy);
    assert!(message(&site).contains("agent"), "{}", message(&site));
}

#[test]
fn a_dependency_that_the_commit_does_not_change_is_enough() {
    let mut site = ungated();
    site.push(&["0a"], "v2");
    site.record_tried("a", "v2", TriedOutcome::Same);
    assert!(site.accepts("v1"));

    site.follow_repository("a", "https://git.example.com/other");
    site.push(&["0a"], "v3");
    assert!(site.accepts("v1"));
}

#[test]
fn a_revert_of_the_dependency_counts_once_the_dependant_is_rendered_from_it() {
    let mut site = ungated();
    site.commit("v2");
    site.push(&["a"], "v1");
    assert!(!site.accepts("v1"));
    site.record_tried("0a", "v1", TriedOutcome::Same);
    assert!(site.accepts("v1"));
}

#[test]
fn waiting_for_a_dependency_does_not_use_up_the_deadline() {
    let mut site = site(CANARY);
    site.add_dependants("apps", "0a");
    site.push(&["a", "b", "c", "d"], "v1.1");
    site.work(200);
    site.decide_for("a", "pause");
    site.push(&["a", "b", "c", "d"], "v2");
    site.commit("v2");
    site.wait(3_600);
    assert_eq!(
        (site.runs().as_str(), site.progress_of("0a").as_str()),
        ("v2 v1 v1.1 v1.1 v1.1 v1.1", "Progressing Health")
    );
    site.decide_for("a", "resume");
    site.work(200);
    assert_eq!((site.runs().as_str(), site.progress_of("0a").as_str()), ("v2 v2 v2 v2 v2 v2", "Succeeded"));
}

impl Site {
    fn decide_for(&mut self, name: &str, decision: &str) {
        let (_, scope, _) = self.state().ledger().track(&app(name)).unwrap();
        let rollout = scope.rollouts().rev().find_map(|(_, rollout)| rollout.name.clone()).unwrap();
        self.decide_about(&rollout, decision);
    }
}

/// Returns a site whose dependants have passed their canary, whose dependency was rolled back afterwards.
fn after_the_dependency_was_rolled_back() -> Site {
    let mut site = site(CANARY);
    site.add_dependants("apps", "0a");
    // These Applications share no repository, so the dependency must change first.
    site.push(&["a", "b", "c", "d"], "v2");
    site.commit("v2");
    site.work(20);
    site.decide_for("a", "rollback");
    site.work(600);
    assert_eq!((site.runs().as_str(), site.progress_of("0a").as_str()), ("v2 v1 v1 v1 v1 v1", "Degraded Dependency"));
    site
}

#[test]
fn a_rollback_of_the_dependency_stops_the_rollout_until_it_is_fixed() {
    let mut site = after_the_dependency_was_rolled_back();
    site.push(&["a", "b", "c", "d"], "v3");
    site.work(300);
    assert_eq!((site.runs().as_str(), site.progress_of("0a").as_str()), ("v2 v2 v3 v3 v3 v3", "Succeeded"));
}

#[test]
fn a_dependant_that_a_user_syncs_with_an_override_no_longer_stops_its_rollout() {
    let mut site = after_the_dependency_was_rolled_back();
    assert_eq!(site.operate("0a", Site::operation(None, true)), None);
    site.run();
    site.work(200);
    assert_eq!(site.content("0b"), "v2", "the first step has passed");
    assert_eq!(site.operate("0b", Site::operation(None, true)), None);
    site.run();
    site.work(60);
    assert_eq!(site.progress_of("0a"), "Succeeded");
}

#[test]
fn a_stopped_rollout_can_be_rolled_back() {
    let mut site = after_the_dependency_was_rolled_back();
    site.decide_for("0a", "rollback");
    site.work(30);
    assert_eq!((site.runs().as_str(), site.progress_of("0a").as_str()), ("v1 v1 v1 v1 v1 v1", "RolledBack"));
}

#[test]
fn a_canary_takes_its_dependency_along_and_lets_it_go_first() {
    let mut site =
        site(r#"{"steps": [{"name": "canary", "take": 1, "maxUpdate": 1, "soak": "60s"}, {"name": "fleet"}]}"#);
    site.add_dependants("fleet", "");
    site.commit("v2");
    assert_eq!(site.runs(), "v1 v1 v2 v1 v1 v1");
    site.report("a", Healthy);
    assert_eq!(site.runs(), "v2 v1 v2 v1 v1 v1");
}

#[test]
fn a_rollout_that_waits_lets_the_fix_of_its_dependency_pass() {
    let mut site = site(CANARY);
    site.add_dependants("fleet", "0a");
    // The dependant's rollout starts with a dependency whose next version belongs to a later rollout.
    site.follow_repository("a", "https://git.example.com/fleet");
    site.follow_repository("0a", "https://git.example.com/fleet");
    site.push(&["0a"], "v2");
    site.run();
    site.record_tried("0a", "v3", TriedOutcome::Same);
    site.push(&["a"], "v3");
    site.wait(60);
    assert_eq!(site.runs(), "v2 v1 v3 v1 v1 v1");
}

#[test]
fn a_rollout_that_waits_for_an_unhealthy_dependency_lets_its_fix_pass() {
    let mut site = site(CANARY);
    site.add_dependants("fleet", "0a");
    site.report("a", Degraded);
    site.push(&["0a"], "v2");
    site.wait(60);
    assert_eq!(site.runs(), "v2 v1 v1 v1 v1 v1");
    site.push(&["0a", "a"], "v3");
    site.wait(60);
    assert_eq!(site.content("a"), "v3");
    site.work(200);
    assert_eq!((site.runs().as_str(), site.progress_of("0a").as_str()), ("v3 v1 v3 v1 v1 v1", "Succeeded"));
}

#[test]
fn steps_that_contradict_the_dependencies_are_reported() {
    let mut site = site(CANARY);
    site.add_dependants("fleet", "0b");
    site.commit("v2");
    site.report("a", Healthy);
    site.wait(3_600);
    assert_eq!((site.runs().as_str(), site.progress_of("0b").as_str()), ("v1 v2 v2 v1 v1 v1", "Degraded Dependency"));
    assert!(site.message().contains("windlass app sync argocd/b"), "{}", site.message());
    assert_eq!(site.sync("b"), None);
    site.work(200);
    assert_eq!(site.runs(), "v2 v2 v2 v2 v2 v2");
}

#[test]
fn the_condition_follows_annotations_and_projects() {
    let mut site = ungated();
    let has_error = |site: &Site| ["a", "0a"].map(|name| !site.condition(name, DEPENDENCY_ERROR).is_empty());
    site.edit(Kind::Application, "a", |value| value["metadata"]["annotations"] = json!({DEPENDS_ON_ANNOTATION: "0a"}));
    assert_eq!(has_error(&site), [true, true]);
    site.edit(Kind::Application, "a", |value| value["metadata"]["annotations"] = json!({}));
    assert_eq!(has_error(&site), [false, false]);
    site.edit(Kind::Application, "0a", |value| value["spec"]["project"] = json!("team"));
    assert_eq!(has_error(&site), [false, true]);
    site.edit(Kind::AppProject, "default", |it| {
        it["metadata"]["annotations"] = json!({ALLOW_DEPENDANTS_ANNOTATION: "te*"})
    });
    assert_eq!(has_error(&site), [false, false]);
}

#[test]
fn a_broken_annotation_keeps_no_dependency_that_its_project_has_lost() {
    let mut site = ungated();
    let allow = |site: &mut Site, projects: &str| {
        site.edit(Kind::AppProject, "default", |it| {
            it["metadata"]["annotations"] = json!({ALLOW_DEPENDANTS_ANNOTATION: projects})
        });
    };
    let awaited = |site: &Site| site.rules_on("a", "a").map(|it| it.deleted_after).unwrap_or_default();
    allow(&mut site, "team");
    site.edit(Kind::Application, "a", |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
    site.edit(Kind::Application, "0a", |it| it["spec"]["project"] = json!("team"));
    site.edit(Kind::Application, "0a", |it| it["metadata"]["annotations"][DEPENDS_ON_ANNOTATION] = json!("a, tier=x"));
    site.delete(Kind::Application, "a");
    assert_eq!(awaited(&site), [app("0a")]);
    allow(&mut site, "");
    assert_eq!(awaited(&site), []);
}

#[test]
fn a_project_that_only_names_a_cluster_has_no_part_in_its_dependencies() {
    let mut site = ungated();
    site.edit(Kind::Application, "0a", |it| {
        it["metadata"]["annotations"][DEPENDS_ON_ANNOTATION] = json!("ring=canary")
    });
    let metadata = json!({"name": "stranger", "annotations": {DEPENDS_ON_ANNOTATION: "tier=x"}});
    let body =
        json!({"kind": "Application", "metadata": metadata, "spec": {"project": "team", "destination": {"name": "a"}}});
    site.hub.create(Kind::Application, "argocd", "stranger", "stranger", body).unwrap();
    assert!(!site.state().has_dependency_record("a", &app("stranger")));
}

#[test]
fn a_selector_includes_a_match_that_is_not_rendered_yet() {
    let mut site = ungated();
    let metadata = json!({"name": "late", "labels": {"ring": "canary"}});
    let body = json!({"kind": "Application", "metadata": metadata, "spec": {"destination": {"name": "a"}}});
    site.hub.create(Kind::Application, "argocd", "late", "late", body).unwrap();
    site.edit(Kind::Application, "0a", |it| {
        it["metadata"]["annotations"][DEPENDS_ON_ANNOTATION] = json!("ring=canary")
    });
    assert_eq!(site.rules_on("a", "0a").unwrap().requires, [app("a"), app("late")]);
    site.delete(Kind::Application, "late");
    assert_eq!(site.rules_on("a", "0a").unwrap().requires, [app("a")]);
}

#[test]
fn a_broken_annotation_keeps_the_deletion_order_until_it_is_corrected() {
    let annotate = |site: &mut Site, name: &str, text: &str| {
        site.edit(Kind::Application, name, |value| {
            value["metadata"]["annotations"][DEPENDS_ON_ANNOTATION] = json!(text);
            value["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]);
        });
    };
    let awaited = |site: &Site, name: &str| site.rules_on("a", name).map(|it| it.deleted_after).unwrap_or_default();
    for broken in ["a, tier=infra", "a, 0a"] {
        let mut site = ungated();
        annotate(&mut site, "a", "");
        annotate(&mut site, "0a", broken);
        site.delete(Kind::Application, "a");
        assert_eq!(awaited(&site, "a"), [app("0a")], "{broken}");
        annotate(&mut site, "0a", "");
        assert_eq!(awaited(&site, "a"), [], "{broken}");
    }

    let mut site = ungated();
    annotate(&mut site, "0a", "a, tier=infra");
    annotate(&mut site, "a", "0a");
    site.delete(Kind::Application, "a");
    site.delete(Kind::Application, "0a");
    assert_eq!((awaited(&site, "a"), awaited(&site, "0a")), (Vec::new(), vec![app("a")]));
}

#[test]
fn the_annotation_takes_effect_when_every_hub_is_upgraded() {
    let mut site = Site::without_policy(6);
    site.add_dependants("fleet", "0a");
    assert!(!site.state().has_dependency_records());
    site.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    assert!(site.accepts("v1") && site.condition("0a", DEPENDENCY_ERROR).is_empty());
}

#[test]
fn a_plan_reports_the_dependency_problems_that_a_change_causes() {
    let mut site = ungated();
    let live = site.state().clone();
    site.edit(Kind::Application, "0a", |value| {
        value["metadata"]["annotations"][DEPENDS_ON_ANNOTATION] = json!("0a, a, typo");
    });
    let findings = dependency_findings(&live, site.state());
    assert_eq!(findings.keys().collect::<Vec<_>>(), [&app("0a")]);
    let messages: Vec<&str> = findings[&app("0a")].iter().map(|it| it.message.as_str()).collect();
    assert!(matches!(messages[..], [a, b] if a.contains("cycle") && b.contains("argocd/typo")), "{messages:?}");
    assert!(dependency_findings(site.state(), site.state()).is_empty());
}

#[test]
fn a_dependant_recommends_the_approval_that_its_dependency_waits_for() {
    let mut site = site(CANARY);
    site.add_dependants("apps", "0a");
    site.create_policy("approved", super::APPROVAL);
    site.follow(Kind::ApplicationSet, "fleet", Some("approved"));
    site.push(&["a", "b", "c", "d"], "v2");
    site.commit("v2");
    ["a", "0a"].into_iter().for_each(|name| site.report(name, Healthy));
    site.wait(200);
    assert_eq!((site.runs().as_str(), site.progress_of("0b").as_str()), ("v2 v2 v2 v1 v1 v1", "Progressing Health"));
    assert!(site.recommendation("0b").starts_with("windlass rollout approve argocd/fleet-"));

    site.edit(Kind::AppProject, "default", |it| {
        it["metadata"]["annotations"] = json!({ALLOW_DEPENDANTS_ANNOTATION: "team"});
    });
    site.edit(Kind::Application, "0b", |value| value["spec"]["project"] = json!("team"));
    assert_eq!(site.recommendation("0b"), "windlass rollout explain argocd/b");
}

#[test]
fn a_dependant_refers_to_the_rollout_of_a_dependency_that_was_rolled_back() {
    let site = after_the_dependency_was_rolled_back();
    assert!(site.recommendation("0a").starts_with("windlass rollout explain argocd/fleet-"));
}

#[test]
fn the_rollback_of_a_dependency_names_the_dependants_that_stay() {
    for (set, names) in [("apps", json!(["argocd/0a", "argocd/0b"])), ("fleet", json!([]))] {
        let mut site = site(CANARY);
        site.add_dependants(set, "0a");
        site.commit("v2");
        site.work(300);
        let (_, scope, track) = site.state().ledger().track(&app("a")).unwrap();
        let rollout = scope.rollout(track.last).unwrap().name.as_ref().unwrap();
        assert_eq!(site.rollback_status(rollout, Some("rollback"))["preview"]["dependants"]["names"], names);
    }
}

impl Site {
    /// Edits an Application while the leader resolves nothing.
    fn edit_unresolved(&mut self, name: &str, edit: impl FnOnce(&mut serde_json::Value)) {
        let key = ObjectKey::application(&app(name));
        let mut value = self.state().object(&key).unwrap().value();
        edit(&mut value);
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        self.hub.apply_alone(Command::Write { writes: vec![write] }).unwrap();
    }

    fn resolution(&self) -> Vec<Command> {
        DependencyResolver::new(self.state()).all_commands()
    }
}

#[test]
fn a_write_matches_no_selector() {
    let mut site = ungated();
    site.edit(Kind::Application, "0a", |it| {
        it["metadata"]["annotations"][DEPENDS_ON_ANNOTATION] = json!("ring=canary")
    });
    site.edit_unresolved("a", |it| it["metadata"]["labels"]["ring"] = json!("prod"));
    assert!(site.condition("0a", DEPENDENCY_ERROR).is_empty());
    site.tick();
    assert!(site.condition("0a", DEPENDENCY_ERROR).contains("matches no Application"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The leader reads the state and proposes its results at arbitrary times, between edits, commits and a deletion.
    #[test]
    fn nothing_overtakes_a_late_resolution(steps in prop::collection::vec(0..9_usize, 1..16)) {
        let mut site = ungated();
        site.edit(Kind::Application, "a", |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
        let (mut proposed, mut is_dependant, mut must_wait) = (Vec::new(), true, None);
        let mut is_ahead = false;
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                0..=2 => {
                    let text = ["", "a", "ring=canary"][step];
                    site.edit_unresolved("0a", |it| it["metadata"]["annotations"][DEPENDS_ON_ANNOTATION] = json!(text));
                    is_dependant = step > 0;
                    must_wait = must_wait.map(|must_wait: bool| must_wait && is_dependant);
                }
                3 | 4 => proposed.extend(site.resolution()),
                5 if !proposed.is_empty() => drop(site.hub.apply_alone(proposed.remove(0)).unwrap()),
                6 if !proposed.is_empty() => drop(site.hub.apply_alone(proposed.pop().unwrap()).unwrap()),
                7 => {
                    // Only the dependant is rendered from this commit.
                    site.hub.is_resolver_stopped = true;
                    site.push(&["0a"], &format!("next{number}"));
                    is_ahead = true;
                }
                8 if must_wait.is_none() => {
                    let writes = vec![Write::Delete { key: ObjectKey::application(&app("a")) }];
                    site.hub.apply_alone(Command::Write { writes }).unwrap();
                    must_wait = Some(is_dependant);
                }
                _ => {}
            }
            let [own, other] = ["0a", "a"].map(|name| site.rules_on("a", name).unwrap_or_default());
            let has_position = own.position_of(bundle(site.content("0a")).digest).is_some();
            prop_assert!(!is_dependant || !own.blocked.is_empty() || own.requires == [app("a")]);
            prop_assert!(!is_dependant || !is_ahead || !own.blocked.is_empty() || !has_position);
            prop_assert!(must_wait != Some(true) || other.deleted_after == [app("0a")]);
        }
        site.resolution().into_iter().for_each(|command| drop(site.hub.apply_alone(command).unwrap()));
        prop_assert_eq!(site.resolution(), []);
        prop_assert!(!site.rules_on("a", "0a").unwrap_or_default().blocked.contains("not resolved"));
    }
}
