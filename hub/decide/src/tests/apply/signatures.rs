//! Tests of the rule that stops an agent from applying new bundles after a signature verification has failed.

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, ObjectKey, STATE_VERSION_MIN,
    command::{Part, TargetChange, Write},
    effect::Effect,
};
use windlass_model::{
    ids::NamespacedName,
    resource::Kind,
    status::{
        Condition,
        conditions::{COMPARISON_ERROR, UNVERIFIED_SIGNATURE},
    },
    windows::Moment,
};

use super::{CLUSTER, Hub, bundle};
use crate::{
    agents::rules::{AffectedClusters, CommonRules, affected_clusters},
    planner::{self, Applications, PreparedApplication, RenderableApplication},
    projects::windows::tests::Hours,
    rollouts::tests::app,
    status,
};

/// The first state version that stores the reason of a `ComparisonError`.
const WITH_REASONS: u32 = 8;
/// The message that a hub of state version 7 has stored for a commit without a signature.
const UNSIGNED: &str = "repository https://git/shop cannot be verified: commit 1 is not signed";

/// Returns a hub whose Application `shop` has a released bundle, in a project that requires no signatures.
fn hub(version: u32) -> Hub {
    hub_with_keys(version, &[])
}

fn hub_with_keys(version: u32, keys: &[Value]) -> Hub {
    let mut hub = Hub::at_version(version);
    let spec = json!({"sourceRepos": ["*"], "destinations": [{"name": "*", "server": "*", "namespace": "*"}], "signatureKeys": keys});
    let body =
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "team"}, "spec": spec});
    hub.create(Kind::AppProject, "argocd", "team", "team", body).unwrap();
    let spec = json!({"project": "team", "destination": {"name": "east"}, "source": {"repoURL": "https://git/shop", "path": "."}});
    let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "shop"}, "spec": spec});
    hub.create(Kind::Application, "argocd", "shop", "shop", body).unwrap();
    hub.target("shop", "shop", "v1", true).unwrap();
    hub
}

fn key() -> ObjectKey {
    ObjectKey::application(&app("shop"))
}

fn render(hub: &Hub) -> RenderableApplication {
    match Applications::new(&hub.state).prepare(&app("shop"), hub.state.object(&key()).unwrap()) {
        PreparedApplication::Render(render) => *render,
        PreparedApplication::Blocked(change) => panic!("{change:?}"),
    }
}

fn unverified(hub: &Hub, message: &str) -> TargetChange {
    render(hub).finish_unverified(message.to_owned())
}

fn failed(hub: &Hub, message: &str) -> TargetChange {
    render(hub).finish(Err(vec![message.to_owned()]))
}

fn refused(hub: &Hub, message: &str) -> TargetChange {
    render(hub).refuse(message.to_owned())
}

/// Returns the change for a revision that has passed the verification.
fn verified(hub: &Hub, content: &str) -> TargetChange {
    let render = render(hub);
    let requirement = render.requirement;
    let mut change = TargetChange { target: Some(bundle(content)), ..render.finish(Err(Vec::new())) };
    change.policy.automated = super::change("shop", "shop", content, true).policy.automated;
    change.notes.requirement = requirement;
    change
}

fn edit_project(hub: &mut Hub, path: &[&str], value: Value) {
    let key = ObjectKey::new(Kind::AppProject, "argocd", "team");
    let mut project = hub.state.object(&key).unwrap().value();
    windlass_formats::json::set(&mut project, path, value);
    let write = Write::Replace { key, part: Part::Main, body: project.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
}

/// Returns the Application as clients get it.
fn shown(hub: &Hub) -> Value {
    let mut application = hub.object("shop").unwrap();
    status::add_computed_conditions(&mut application, &hub.state.status_inputs(&app("shop"), "shop"), Millis(0));
    application
}

/// Returns the message of the condition `UnverifiedSignature`, or an empty string.
fn shown_block(hub: &Hub) -> String {
    let application = shown(hub);
    let mut all = application["status"]["conditions"].as_array().into_iter().flatten();
    all.find(|it| it["type"] == UNVERIFIED_SIGNATURE).map(|it| it["message"].to_string()).unwrap_or_default()
}

fn to_propose(hub: &Hub, change: TargetChange) -> Option<TargetChange> {
    planner::change_to_propose(&hub.state, hub.state.object(&key()).unwrap(), change).map(|planned| planned.change)
}

fn store(hub: &mut Hub, change: TargetChange) {
    hub.activate(NamespacedName::new("argocd", format!("r{}", hub.requests)), key(), change).unwrap();
}

/// Stores the result of a render as the planner does, which must then have nothing more to propose.
fn plan(hub: &mut Hub, finish: fn(&Hub, &str) -> TargetChange, message: &str) {
    let proposed = to_propose(hub, finish(hub, message)).unwrap();
    store(hub, proposed);
    assert_eq!(to_propose(hub, finish(hub, message)), None);
}

fn is_blocked(hub: &Hub) -> bool {
    let moment = Moment { calendar: &Hours, now: hub.clock };
    let rules = CommonRules::new(&hub.state).document(&hub.state, CLUSTER, moment).unwrap().rules().unwrap();
    rules.applications.get("argocd/shop").is_some_and(|rules| rules.unverified)
}

/// Returns whether the last command makes the hub send new rules to the agent.
fn updates_agent(hub: &Hub) -> bool {
    hub.effects.iter().any(|effect| {
        let Effect::Object(change) = effect else { return false };
        matches!(affected_clusters(&hub.state, change), AffectedClusters::These(clusters) if clusters.contains(CLUSTER))
    })
}

fn fields(application: &Value) -> Vec<&str> {
    application["status"]["conditions"][0].as_object().unwrap().keys().map(String::as_str).collect()
}

/// Stores a failed verification in the form of the hub's state version, and raises that version.
fn fail_and_upgrade(hub: &mut Hub, message: &str) {
    if hub.state.meta().version < WITH_REASONS {
        let cut = message.get(..4_000).filter(|start| start.len() < message.len()).map(|start| format!("{start}…"));
        let conditions = vec![Condition::new(COMPARISON_ERROR, cut.as_deref().unwrap_or(message))];
        let change = TargetChange { conditions, blockers: Vec::new(), ..failed(hub, "") };
        store(hub, change);
    } else {
        plan(hub, unverified, message);
    }
    assert!(updates_agent(hub));
    hub.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION }).unwrap();
}

#[test]
fn a_failed_verification_of_any_state_version_blocks_the_agent() {
    for version in STATE_VERSION_MIN..=WITH_REASONS {
        let mut hub = hub(version);
        assert!(!is_blocked(&hub));
        fail_and_upgrade(&mut hub, UNSIGNED);
        assert!(is_blocked(&hub), "version {version}");
        // The project no longer requires signatures, so any other result lifts the block.
        plan(&mut hub, failed, "app path does not exist");
        assert!(!is_blocked(&hub) && updates_agent(&hub), "version {version}");
    }
}

#[test]
fn only_a_verified_revision_lifts_the_block_while_signatures_are_required() {
    let mut hub = hub_with_keys(windlass_hub_core::STATE_VERSION, &[json!({"keyID": "4AEE18F83AFDEB23"})]);
    let first = verified(&hub, "v1");
    store(&mut hub, first);
    plan(&mut hub, failed, "connection refused");
    assert!(!is_blocked(&hub));
    plan(&mut hub, unverified, UNSIGNED);
    for message in ["connection refused", "app path does not exist"] {
        plan(&mut hub, failed, message);
        assert!(is_blocked(&hub), "{message}");
        let conditions = hub.object("shop").unwrap()["status"]["conditions"].take();
        let messages: Vec<_> = conditions.as_array().unwrap().iter().map(|it| it["message"].clone()).collect();
        assert_eq!(messages, [message, UNSIGNED]);
    }
    plan(&mut hub, refused, "the project has no room");
    assert!(is_blocked(&hub));
    let proposed = to_propose(&hub, verified(&hub, "v2")).unwrap();
    store(&mut hub, proposed);
    assert!(!is_blocked(&hub));
}

#[test]
fn a_verification_frees_only_its_own_bundle_under_its_own_keys() {
    let mut hub = hub_with_keys(WITH_REASONS, &[json!({"keyID": "4AEE18F83AFDEB23"})]);
    assert!(is_blocked(&hub));
    plan(&mut hub, verified, "v1");
    assert!(!is_blocked(&hub) && updates_agent(&hub) && shown_block(&hub).is_empty());
    assert!(shown(&hub)["status"]["verifiedBundles"].is_null());

    edit_project(&mut hub, &["spec", "signatureKeys"], json!([{"keyID": "0123456789ABCDEF"}]));
    assert!(is_blocked(&hub), "the block must not wait for the next render");
    plan(&mut hub, verified, "v2");
    assert!(!is_blocked(&hub));
    // This releases the older bundle next to a verified target, as a step does that an older rollout has reached.
    let operation = windlass_hub_core::operations::operation(&Default::default(), Some(bundle("v1")));
    hub.apply(Command::Operate {
        application: app("shop"),
        uid: "shop".to_owned(),
        operation,
        notes: Default::default(),
    })
    .unwrap();
    assert_eq!(hub.state.assignment(&app("shop")).unwrap().released, Some(bundle("v1")));
    assert!(is_blocked(&hub) && shown_block(&hub).contains("commit-of-v1 is not applied"));

    let approval = json!({"sync": {"syncOptions": [windlass_model::resource::APPROVE_PRUNE_OPTION]}});
    let (name, record) = (app("shop"), hub.state.object(&key()).unwrap());
    let moment = Moment { calendar: &Hours, now: Millis(0) };
    let admitted =
        planner::requests::admit(&hub.state, (&name, record), Ok(serde_json::from_value(approval).unwrap()), moment);
    assert!(admitted.is_err_and(|message| message.starts_with(UNVERIFIED_SIGNATURE)));
}

fn unverified_at(hub: &Hub, revision: &str) -> TargetChange {
    render(hub).finish_unverified_at(format!("{UNSIGNED} at {revision}"), revision, true)
}

#[test]
fn a_refused_chart_blocks_a_verified_release_only_if_it_has_its_revision() {
    let mut hub = hub(WITH_REASONS);
    let annotations = json!({"windlass.io/chart-signatures": "[{repos: [h], unsigned: true}]"});
    edit_project(&mut hub, &["metadata", "annotations"], annotations);
    plan(&mut hub, verified, "v1");
    plan(&mut hub, unverified_at, "commit-of-v2");
    assert!(!is_blocked(&hub) && shown_block(&hub).contains("the newest revision is not deployed"));
    plan(&mut hub, failed, "connection refused");
    assert!(!is_blocked(&hub));
    plan(&mut hub, unverified_at, "commit-of-v1");
    assert!(is_blocked(&hub) && updates_agent(&hub));
    plan(&mut hub, unverified_at, "commit-of-v3");
    assert!(is_blocked(&hub), "another refusal verifies nothing");
}

#[test]
fn an_automated_application_moves_to_another_namespace_only_with_a_rendered_revision() {
    let hub = hub(WITH_REASONS);
    let namespace = |mut change: TargetChange| {
        change.policy.automated = super::change("shop", "shop", "v1", true).policy.automated;
        to_propose(&hub, TargetChange { namespace: "other".to_owned(), ..change }).unwrap().namespace
    };
    assert_eq!(namespace(unverified(&hub, UNSIGNED)), "shop");
    assert_eq!(namespace(failed(&hub, "app path does not exist")), "shop");
    assert_eq!(namespace(verified(&hub, "v2")), "other");
}

#[test]
fn a_refused_commit_blocks_every_release() {
    let mut hub = hub_with_keys(WITH_REASONS, &[json!({"keyID": "4AEE18F83AFDEB23"})]);
    plan(&mut hub, verified, "v1");
    plan(&mut hub, unverified_at, "commit-of-v2");
    assert!(is_blocked(&hub));
}

#[test]
fn a_waiting_sync_of_another_revision_loses_its_verification_with_the_keys() {
    let mut hub = hub_with_keys(WITH_REASONS, &[json!({"keyID": "4AEE18F83AFDEB23"})]);
    let may_start = |hub: &Hub| {
        let rules =
            crate::agents::rules::of_application(&hub.state, &app("shop"), Moment { calendar: &Hours, now: hub.clock });
        rules.first_verified_operation.unwrap() <= hub.state.assignment(&app("shop")).unwrap().last_operation
    };
    let asked = windlass_model::resource::ApplicationOperation::default();
    let operation = windlass_hub_core::operations::operation(&asked, Some(bundle("v0")));
    let notes = windlass_hub_core::command::BundleNotes { requirement: render(&hub).requirement, ..Default::default() };
    hub.apply(Command::Operate { application: app("shop"), uid: "shop".to_owned(), operation, notes }).unwrap();
    assert!(may_start(&hub));
    edit_project(&mut hub, &["spec", "signatureKeys"], json!([{"keyID": "0123456789ABCDEF"}]));
    assert!(!may_start(&hub));
}

#[test]
fn the_release_of_a_hub_that_ignored_chart_rules_is_blocked_until_it_is_verified() {
    let mut hub = hub(WITH_REASONS - 1);
    let annotations = json!({"windlass.io/chart-signatures": "[{repos: [h], unsigned: true}]"});
    edit_project(&mut hub, &["metadata", "annotations"], annotations);
    hub.apply(Command::RaiseVersion { version: WITH_REASONS }).unwrap();
    assert!(is_blocked(&hub) && shown_block(&hub).contains("was not verified"));
    plan(&mut hub, verified, "v1");
    assert!(!is_blocked(&hub) && shown_block(&hub).is_empty());
}

#[test]
fn the_reason_is_stored_and_is_shown_as_a_condition_type() {
    let mut hub = hub(WITH_REASONS);
    plan(&mut hub, unverified, UNSIGNED);
    let mut application = hub.object("shop").unwrap();
    assert_eq!(application["status"]["conditions"][0]["type"], COMPARISON_ERROR);
    assert_eq!(application["status"]["conditions"][0]["blocker"]["reason"], "UnverifiedSignature");
    status::add_computed_conditions(&mut application, &hub.state.status_inputs(&app("shop"), "shop"), Millis(0));
    assert!(!application["status"]["conditions"].to_string().contains("reason"), "{application}");
    assert!(shown_block(&hub).contains(UNSIGNED), "{application}");
}

#[test]
fn a_condition_without_a_reason_blocks_the_agent_after_an_upgrade() {
    // The entry of an earlier leader can be applied before or after the version is raised.
    for version in [WITH_REASONS - 1, WITH_REASONS] {
        let mut hub = hub(version);
        let conditions = vec![Condition::new(COMPARISON_ERROR, UNSIGNED)];
        let change = TargetChange { conditions, blockers: Vec::new(), ..failed(&hub, "") };
        store(&mut hub, change);
        if version < WITH_REASONS {
            hub.apply(Command::RaiseVersion { version: WITH_REASONS }).unwrap();
        }
        assert!(is_blocked(&hub) && !fields(&hub.object("shop").unwrap()).contains(&"reason"));
        assert_eq!(to_propose(&hub, unverified(&hub, UNSIGNED)), None);
    }
}

#[test]
fn the_text_of_a_chart_or_url_cannot_fake_a_failed_verification() {
    for message in [UNSIGNED, "UnverifiedSignature", r#"","reason":"UnverifiedSignature"#] {
        let mut hub = hub(WITH_REASONS);
        plan(&mut hub, failed, message);
        assert!(!is_blocked(&hub), "{message}");
    }
    // Without a stored reason, only the start of the message tells a repository's error from a chart's.
    let mut hub = hub(WITH_REASONS - 1);
    let message = format!("execution error at (shop/templates/a.yaml:1:3): {UNSIGNED}");
    let change = TargetChange {
        conditions: vec![Condition::new(COMPARISON_ERROR, message)],
        blockers: Vec::new(),
        ..failed(&hub, "")
    };
    store(&mut hub, change);
    hub.apply(Command::RaiseVersion { version: WITH_REASONS }).unwrap();
    assert!(!is_blocked(&hub));
}

#[test]
fn the_text_of_a_url_cannot_hide_a_failed_verification() {
    // A condition's message is cut after 4,000 characters, which removes everything after such a URL.
    let long = format!("https://git/{}shop", "./".repeat(2_000));
    for version in [WITH_REASONS - 1, WITH_REASONS] {
        for url in [long.as_str(), "git@git:a; the hub goes on trying", r#"git@git:","reason":"SourceFailure"#] {
            let mut hub = hub(version);
            fail_and_upgrade(&mut hub, &UNSIGNED.replace("https://git/shop", url));
            assert!(is_blocked(&hub), "version {version}: {url}");
        }
    }
}
