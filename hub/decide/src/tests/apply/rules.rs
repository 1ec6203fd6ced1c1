//! Tests of the rules that agents receive in addition to their assignments.

mod deletion_waits;

use std::collections::BTreeSet;

use windlass_model::{
    resource::{DELETION_APPROVED_ANNOTATION, SKIP_RECONCILE_ANNOTATION, SyncWindow},
    status::Condition,
    windows::{Calendar, Moment},
};
use windlass_protocol::rules::{ApplicationRules, ClusterRules, RulesDocument};

use super::*;
use crate::agents::rules::{AffectedClusters, CommonRules, affected_clusters};

/// A calendar in which every schedule opens on the hour.
pub(super) struct Hourly;

impl Calendar for Hourly {
    fn next(&self, _: &SyncWindow, after: Millis) -> Result<Option<Millis>, String> {
        Ok(Some(Millis((after.0 / HOUR + 1) * HOUR)))
    }

    fn last(&self, _: &SyncWindow, before: Millis) -> Result<Option<Millis>, String> {
        Ok(before.0.checked_sub(1).map(|before| Millis(before / HOUR * HOUR)))
    }
}

const HOUR: u64 = 3_600_000;

fn at(now: Millis) -> Moment<'static> {
    Moment { calendar: &Hourly, now }
}

fn rules(hub: &Hub) -> ClusterRules {
    CommonRules::new(&hub.state).document(&hub.state, CLUSTER, at(Millis(0))).unwrap().rules().unwrap()
}

fn annotate(hub: &mut Hub, name: &str, annotation: &str, value: &str) {
    let key = ObjectKey::new(Kind::Application, "argocd", name);
    let mut body = hub.state.object(&key).unwrap().value();
    body["metadata"]["annotations"] = json!({annotation: value});
    let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
}

/// Returns the clusters whose rules are affected by the last command.
fn told(hub: &Hub) -> BTreeSet<String> {
    let changes = hub.effects.iter().filter_map(|effect| match effect {
        Effect::Object(change) => Some(affected_clusters(&hub.state, change)),
        _ => None,
    });
    changes.fold(BTreeSet::new(), |mut all, concerned| {
        match concerned {
            AffectedClusters::All => all.insert("all".to_owned()),
            AffectedClusters::These(clusters) => {
                all.extend(clusters);
                false
            }
        };
        all
    })
}

#[test]
fn settings_of_clusters_reach_their_agents() {
    let mut hub = Hub::new();
    assert_eq!(CommonRules::new(&hub.state).document(&hub.state, CLUSTER, at(Millis(0))), Ok(RulesDocument::default()));
    let common = CommonRules::new(&hub.state);
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": {
        "url": "https://hub.example.com", "resource.customizations.health.Lease": "return {}", "installationID": "one",
    }});
    hub.create(Kind::ConfigMap, "argocd", "argocd-cm", "cm", map).unwrap();
    assert!(!common.is_current(&hub.state));
    assert_eq!(told(&hub), BTreeSet::from(["all".to_owned()]));
    let settings: Vec<String> = rules(&hub).settings.into_keys().collect();
    assert_eq!(settings, ["installationID", "resource.customizations.health.Lease"]);
}

#[test]
fn the_sync_timeout_reaches_every_agent() {
    let mut hub = Hub::new();
    let (common, name) = (CommonRules::new(&hub.state), crate::settings::parameters::PARAMETERS_CONFIG_MAP);
    let data = json!({"controller.sync.timeout.seconds": "90"});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
    hub.create(Kind::ConfigMap, "argocd", name, "cm", map).unwrap();
    assert!(!common.is_current(&hub.state));
    assert_eq!(told(&hub), BTreeSet::from(["all".to_owned()]));
    assert_eq!(rules(&hub).of(&NamespacedName::new("argocd", "shop"), "shop").sync_timeout, Some(Millis(90_000)));
}

#[test]
fn the_initial_status_of_a_skipped_application_never_replaces_that_of_a_client() {
    let name = NamespacedName::new("argocd", "frozen");
    let key = ObjectKey::application(&name);
    let written = json!({"sync": {"status": "Synced", "revision": "abc"}});
    // The planner proposes two commands from a state without a status. The client writes before, between or after them.
    for position in 0..=2 {
        let mut hub = Hub::new();
        hub.application("frozen", "frozen", &[]);
        annotate(&mut hub, "frozen", SKIP_RECONCILE_ANNOTATION, "true");
        let change =
            crate::planner::initial_skipped_status(&hub.state, &name, hub.state.object(&key).unwrap()).unwrap();
        let tried = crate::planner::tried(&hub.state, &change, &crate::planner::SourceResolution::Nothing).unwrap();
        let activate = Command::Activate {
            rollout: NamespacedName::new("argocd", "first"),
            rollout_uid: "first".to_owned(),
            owner: key.clone(),
            cause: RolloutCause::Commit,
            parts: 0,
            changes: vec![hub.planned(change)],
        };
        let mut commands = vec![activate, Command::Tried { tried: vec![(name.clone(), tried)] }];
        let mut body = hub.object("frozen").unwrap();
        body["status"] = written.clone();
        let body = body.to_string();
        let write = Write::Replace { key: key.clone(), part: Part::Status, body, sealed: None };
        commands.insert(position, Command::Write { writes: vec![write] });
        for command in commands {
            hub.apply(command).unwrap();
            assert!(hub.object("frozen").unwrap()["status"]["sync"]["status"].is_string());
        }
        assert_eq!(hub.object("frozen").unwrap()["status"], written, "written at position {position}");
    }
}

#[test]
fn only_special_applications_are_named() {
    let mut hub = Hub::new();
    for name in ["plain", "frozen", "approved", "thawed"] {
        hub.application(name, name, &[RESOURCES_FINALIZER]);
        hub.target(name, name, "v1", true).unwrap();
    }
    assert_eq!(told(&hub), BTreeSet::new());
    annotate(&mut hub, "frozen", SKIP_RECONCILE_ANNOTATION, "true");
    assert_eq!(told(&hub), BTreeSet::from([CLUSTER.to_owned()]));
    let mut read = hub.object("frozen").unwrap();
    crate::status::add_computed_conditions(
        &mut read,
        &hub.state.status_inputs(&NamespacedName::new("argocd", "frozen"), "frozen"),
        Millis(0),
    );
    let said: Vec<Value> =
        read["status"]["conditions"].as_array().unwrap().iter().map(|it| it["type"].clone()).collect();
    assert_eq!(said, ["ReconcileSkipped"], "the condition is added on read");
    annotate(&mut hub, "thawed", SKIP_RECONCILE_ANNOTATION, "false");
    annotate(&mut hub, "approved", DELETION_APPROVED_ANNOTATION, "1970-01-01T01:00:00+01:00");
    let frozen = ApplicationRules { uid: "frozen".to_owned(), skip_reconcile: true, ..ApplicationRules::default() };
    let approved = ApplicationRules {
        uid: "approved".to_owned(),
        deletion_approved: Some(Millis(0)),
        ..ApplicationRules::default()
    };
    let expected = [("argocd/approved".to_owned(), approved), ("argocd/frozen".to_owned(), frozen)];
    assert_eq!(rules(&hub).applications.into_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn applications_that_share_a_repository_with_a_broken_one_are_marked() {
    let mut hub = Hub::new();
    for (name, url) in [("broken", "https://git/one.git"), ("near", "https://git/one"), ("far", "https://git/two")] {
        let spec = json!({"destination": {"name": "east"}, "source": {"repoURL": url}});
        let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name}, "spec": spec});
        hub.create(Kind::Application, "argocd", name, name, body).unwrap();
        hub.target(name, name, "v1", true).unwrap();
    }
    assert!(rules(&hub).applications.is_empty());
    let tried = windlass_hub_core::state::TriedRecord {
        uid: "broken".to_owned(),
        revision: "c2".to_owned(),
        outcome: windlass_hub_core::state::TriedOutcome::Failed,
    };
    hub.apply(Command::Tried { tried: vec![(NamespacedName::new("argocd", "broken"), tried)] }).unwrap();
    let said = rules(&hub).applications;
    assert_eq!(said.keys().collect::<Vec<_>>(), ["argocd/broken"]);
    assert!(said["argocd/broken"].has_render_failure);
}

/// Creates an Application with these repositories, and renders it.
fn add_with_repositories(hub: &mut Hub, name: &str, urls: &[&str]) {
    let sources: Vec<_> = urls.iter().map(|url| json!({"repoURL": url})).collect();
    let spec = json!({"destination": {"name": "east"}, "sources": sources});
    let metadata = json!({"name": name, "finalizers": [RESOURCES_FINALIZER]});
    let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": metadata, "spec": spec});
    hub.create(Kind::Application, "argocd", name, name, body).unwrap();
    hub.target(name, name, "v1", true).unwrap();
}

fn fail_to_render(hub: &mut Hub, name: &str) {
    use windlass_hub_core::state::{TriedOutcome, TriedRecord};

    let tried = TriedRecord { uid: name.to_owned(), revision: "c2".to_owned(), outcome: TriedOutcome::Failed };
    hub.apply(Command::Tried { tried: vec![(NamespacedName::new("argocd", name), tried)] }).unwrap();
}

/// Deletes an Application, and returns whether it keeps all its data for an Application of the same repository.
fn deletion_awaits_sibling(hub: &mut Hub, name: &str) -> bool {
    hub.delete(name);
    rules(hub).deletion_waits.unwrap().siblings.contains(name)
}

#[test]
fn a_deletion_waits_for_a_broken_application_in_every_spelling_of_the_repository() {
    let mut hub = Hub::new();
    add_with_repositories(&mut hub, "broken", &["https://git/Org/one.git"]);
    fail_to_render(&mut hub, "broken");
    for (name, url, expected) in [
        ("longer", "https://git/Org/one-config", true),
        ("other", "https://git/Org/two", false),
        ("case", "https://git/org/one", true),
        ("ssh", "git@git:Org/one.git", true),
        ("user", "https://ci@git:443/Org/one/", true),
    ] {
        add_with_repositories(&mut hub, name, &[url]);
        assert_eq!(deletion_awaits_sibling(&mut hub, name), expected, "{url}");
    }
}

#[test]
fn an_application_that_moves_to_another_cluster_waits_for_receivers_too() {
    let mut hub = Hub::new();
    for name in ["broken", "moved"] {
        add_with_repositories(&mut hub, name, &["https://git/one"]);
    }
    fail_to_render(&mut hub, "broken");
    assert_eq!(rules(&hub).deletion_waits, None);
    hub.create(Kind::Cluster, "", "west", "west", json!({"metadata": {"name": "west"}})).unwrap();
    let moved = TargetChange { cluster: Some("west".to_owned()), ..change("moved", "moved", "v2", true) };
    hub.activate(NamespacedName::new("argocd", "move"), ObjectKey::application(&moved.application), moved).unwrap();
    let waits = rules(&hub).deletion_waits.unwrap();
    assert!(waits.siblings.contains("moved") && waits.namespaces.contains_key("shop"), "{waits:?}");
}

/// Creates the project `tenant` with one namespace, and its Application `stranger`, which names any repository.
fn add_stranger(hub: &mut Hub, namespace: &str, url: &str) {
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "tenant"},
        "spec": {"sourceRepos": ["*"], "destinations": [{"name": "east", "namespace": namespace}]},
    });
    hub.create(Kind::AppProject, "argocd", "tenant", "tenant-uid", project).unwrap();
    let spec = json!({"project": "tenant", "destination": {"name": "east"}, "source": {"repoURL": url}});
    let body = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "stranger"}, "spec": spec,
    });
    hub.create(Kind::Application, "argocd", "stranger", "stranger", body).unwrap();
    hub.target("stranger", "stranger", "v1", true).unwrap();
}

#[test]
fn another_project_postpones_a_deletion_only_where_it_may_deploy() {
    for (namespace, expected) in [("*", true), ("elsewhere", false)] {
        let mut hub = Hub::new();
        add_stranger(&mut hub, namespace, "https://git/one");
        add_with_repositories(&mut hub, "shop", &["https://git/one"]);
        fail_to_render(&mut hub, "stranger");
        assert_eq!(deletion_awaits_sibling(&mut hub, "shop"), expected);
    }
}

#[test]
fn a_new_application_holds_only_resources_that_its_project_may_deploy() {
    let mut hub = Hub::new();
    hub.application("old", "o", &[RESOURCES_FINALIZER]);
    hub.target("old", "o", "v1", true).unwrap();
    hub.receipt(1, "old", "v1", HealthStatus::Healthy).unwrap();
    add_stranger(&mut hub, "tenant", "https://git/one");
    hub.delete("old");
    let holds = |kind: &str, namespace: &str| {
        let (kind, namespace) = (kind.to_owned(), namespace.to_owned());
        let key = windlass_model::manifest::ResourceKey { kind, namespace, ..Default::default() };
        let rules = rules(&hub);
        rules.deletion_waits.unwrap().find("o", &key, &rules.projects).is_some()
    };
    assert!(holds("PersistentVolumeClaim", "shop"), "its destination");
    assert!(!holds("PersistentVolumeClaim", "other") && !holds("PersistentVolume", ""));
}

#[test]
fn a_deletion_approval_must_follow_the_deletion_request() {
    let mut hub = Hub::new();
    hub.application("shop", "u", &[RESOURCES_FINALIZER]);
    hub.target("shop", "u", "v1", true).unwrap();
    let approved = |hub: &Hub| rules(hub).applications.get("argocd/shop").and_then(|rules| rules.deletion_approved);
    annotate(&mut hub, "shop", DELETION_APPROVED_ANNOTATION, &Millis::from_secs(1_000).rfc3339());
    assert_eq!(approved(&hub), Some(Millis::from_secs(1_000)));
    // The hub's time is 1,000 s. After the deletion, the agent has a tombstone in place of the assignment.
    hub.delete("shop");
    assert_eq!(approved(&hub), None, "an earlier approval from the same second does not apply");
    annotate(&mut hub, "shop", DELETION_APPROVED_ANNOTATION, &Millis::from_secs(1_000).rfc3339());
    assert_eq!(told(&hub), BTreeSet::from([CLUSTER.to_owned()]));
    assert_eq!(approved(&hub), Some(Millis::from_secs(1_000)));
}

#[test]
fn a_time_in_the_future_neither_delays_nor_anticipates_a_deletion_approval() {
    let mut hub = Hub::new();
    hub.application("shop", "u", &[RESOURCES_FINALIZER]);
    hub.target("shop", "u", "v1", true).unwrap();
    let (now, key) = (hub.clock, ObjectKey::new(Kind::Application, "argocd", "shop"));
    hub.clock = Millis::from_secs(90_000);
    hub.delete("shop");
    hub.clock = now;
    hub.state.meta_mut().wall = now;
    let mut is_approved = |subject: &str, time: Millis| {
        let mut value = hub.state.object(&key).unwrap().value();
        value["metadata"]["annotations"] = json!({DELETION_APPROVED_ANNOTATION: time.rfc3339()});
        let write = Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None };
        let mut envelope = hub.envelope(Command::Write { writes: vec![write] }, Vec::new());
        envelope.subject = subject.to_owned();
        hub.state.apply(&envelope).result.unwrap();
        rules(&hub).applications.get("argocd/shop").is_some_and(|rules| rules.deletion_approved.is_some())
    };
    assert!(!is_approved("user:test", Millis::from_secs(10)), "an old approval that is applied again");
    assert!(!is_approved("application:argocd/root", Millis::from_secs(99_000)));
    assert!(is_approved("user:test", now));
}

#[test]
fn sync_windows_are_sent_days_in_advance() {
    let mut hub = Hub::new();
    let window = |applications: &[&str]| json!({"kind": "deny", "schedule": "0 * * * *", "duration": "30m", "applications": applications});
    let spec = json!({"sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}],
        "syncWindows": [window(&["web", "shop"])]});
    let key = ObjectKey::new(Kind::AppProject, "argocd", "default");
    let mut project = hub.state.object(&key).unwrap().value();
    project["spec"] = spec;
    let write = Write::Replace { key, part: Part::Main, body: project.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    for name in ["web", "api"] {
        hub.application(name, &format!("u-{name}"), &[]);
        hub.target(name, &format!("u-{name}"), "v1", true).unwrap();
    }
    let told = |now: u64| CommonRules::new(&hub.state).document(&hub.state, CLUSTER, at(Millis(now))).unwrap();
    let (noon, evening) = (told(12 * HOUR), told(20 * HOUR));
    assert_eq!(noon, evening, "once a day at most");
    assert_ne!(noon, told(30 * HOUR));
    let rules = noon.rules().unwrap();
    assert_eq!(rules.applications.keys().collect::<Vec<_>>(), ["argocd/web"]);
    let windows = rules.applications["argocd/web"].windows.as_ref().unwrap();
    assert!(windows.at(Millis(12 * HOUR + 1)).is_some() && windows.at(Millis(12 * HOUR + HOUR / 2)).is_none());
    assert!(windows.at(Millis((7 * 24 + 12) * HOUR + HOUR / 2)).is_none(), "a week is known");
}

#[test]
fn new_applications_are_listed_until_their_agent_has_them() {
    let mut hub = Hub::new();
    hub.application("old", "o", &[RESOURCES_FINALIZER]);
    hub.target("old", "o", "v1", true).unwrap();
    hub.receipt(1, "old", "v1", HealthStatus::Healthy).unwrap();
    hub.application("renamed", "n", &[]);
    let newcomers = |hub: &Hub| {
        crate::agents::rules::deletions::incoming_applications(&hub.state, CLUSTER).into_keys().collect::<Vec<_>>()
    };
    assert_eq!(newcomers(&hub), [""; 0], "nothing is being deleted");
    hub.delete("old");
    assert_eq!(newcomers(&hub), ["argocd/renamed"]);
    hub.target("renamed", "n", "v1", true).unwrap();
    assert_eq!(newcomers(&hub), ["argocd/renamed"], "the agent has not reported the assignment yet");
    hub.receipt(2, "renamed", "v1", HealthStatus::Healthy).unwrap();
    assert_eq!(newcomers(&hub), [""; 0]);
    // A folder was renamed together with a broken file.
    hub.application("broken", "b", &[]);
    let unread = TargetChange {
        conditions: vec![Condition::new("ComparisonError", "tabs.yaml")],
        target: None,
        cluster: None,
        ..change("broken", "b", "v1", true)
    };
    let _ =
        hub.activate(NamespacedName::new("argocd", "r"), ObjectKey::new(Kind::Application, "argocd", "broken"), unread);
    assert_eq!(newcomers(&hub), ["argocd/broken"], "the Application's resources are unknown");
    hub.delete("broken");
    assert_eq!((newcomers(&hub), told(&hub)), (Vec::new(), BTreeSet::from([CLUSTER.to_owned()])));
}

/// Checks every pair of a cluster's modes: an Application gets a watch event exactly if its computed conditions change.
#[test]
fn watches_see_every_change_of_a_clusters_mode() {
    let modes = [("false", "Manage"), ("true", "Manage"), ("false", "Observe"), ("true", "Observe")];
    let set = |hub: &mut Hub, (paused, mode): (&str, &str)| {
        let key = ObjectKey::new(Kind::Cluster, "", "east");
        let mut body = hub.state.object(&key).unwrap().value();
        body["metadata"]["annotations"] = json!({SKIP_RECONCILE_ANNOTATION: paused});
        body["spec"]["mode"] = json!(mode);
        let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
        hub.apply(Command::Write { writes: vec![write] }).unwrap();
    };
    for (before, after) in modes.into_iter().flat_map(|before| modes.map(|after| (before, after))) {
        let mut hub = Hub::new();
        for name in ["deleted", "frozen", "running"] {
            hub.application(name, name, &[RESOURCES_FINALIZER]);
            hub.target(name, name, "v1", true).unwrap();
        }
        annotate(&mut hub, "frozen", SKIP_RECONCILE_ANNOTATION, "true");
        hub.delete("deleted");
        set(&mut hub, before);
        let read = |hub: &Hub, name: &str| {
            let name = NamespacedName::new("argocd", name);
            let paused =
                windlass_hub_core::cluster_modes::pause::PausedCluster::of_application(&hub.state, &name).is_some();
            let observed =
                windlass_hub_core::cluster_modes::observe::ObservedCluster::of_application(&hub.state, &name).is_some();
            let record = hub.state.object(&ObjectKey::application(&name)).unwrap();
            ((paused, observed), record.revision, record.generation)
        };
        let old = ["deleted", "frozen", "running"].map(|name| (name, read(&hub, name)));
        set(&mut hub, after);
        for (name, old) in old {
            let new = read(&hub, name);
            assert_eq!(new.1 != old.1, new.0 != old.0, "{name}: {before:?} to {after:?}");
            assert_eq!(new.2, old.2, "the generation of {name} is unchanged");
        }
    }
}

#[test]
fn a_paused_cluster_skips_every_application_until_it_is_resumed() {
    let mut hub = Hub::new();
    for name in ["running", "deleted", "gone"] {
        hub.application(name, name, if name == "gone" { &[] } else { &[RESOURCES_FINALIZER] });
        hub.target(name, name, "v1", true).unwrap();
    }
    hub.delete("deleted");
    hub.delete("gone");
    let set = |hub: &mut Hub, value: &str| {
        let key = ObjectKey::new(Kind::Cluster, "", "east");
        let mut body = hub.state.object(&key).unwrap().value();
        body["metadata"]["annotations"] = json!({SKIP_RECONCILE_ANNOTATION: value});
        let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
        hub.apply(Command::Write { writes: vec![write] }).unwrap();
    };
    let skipped = |hub: &Hub| {
        ["running", "deleted", "gone"]
            .map(|name| rules(hub).of(&NamespacedName::new("argocd", name), name).skip_reconcile)
    };
    let running = NamespacedName::new("argocd", "running");
    for (value, is_paused, is_toggled) in
        [("false", false, false), ("true", true, true), ("1", true, false), ("", false, true)]
    {
        set(&mut hub, value);
        assert_eq!(told(&hub).contains(CLUSTER), is_toggled, "{value}");
        assert_eq!(skipped(&hub), [is_paused; 3], "{value}");
        let paused = windlass_hub_core::cluster_modes::pause::PausedCluster::of_application(&hub.state, &running);
        assert_eq!(paused.map(|cluster| cluster.name), is_paused.then_some("east"));
    }
}

#[test]
fn a_deletion_waits_for_a_broken_application_whose_url_is_in_any_field() {
    let mut hub = Hub::new();
    add_with_repositories(&mut hub, "broken", &["https://git/one.git"]);
    fail_to_render(&mut hub, "broken");
    add_with_repositories(&mut hub, "linked", &["https://git/two"]);
    assert!(!deletion_awaits_sibling(&mut hub, "linked"));
    annotate(&mut hub, "linked", "link.argocd.argoproj.io/source", "https://git/one/tree/main");
    assert!(rules(&hub).deletion_waits.unwrap().siblings.contains("linked"));
}

#[test]
fn a_pending_prune_reaches_the_agent() {
    let mut hub = Hub::new();
    hub.application("shop", "u", &[]);
    let name = NamespacedName::new("argocd", "shop");
    for (number, is_pending) in [false, true, false].into_iter().enumerate() {
        let mut change = change("shop", "u", "v1", true);
        change.conditions.extend(is_pending.then(|| Condition::new("PrunePending", "")));
        let rollout = NamespacedName::new("argocd", format!("r{number}"));
        hub.effects.clear();
        hub.activate(rollout, ObjectKey::application(&name), change).unwrap();
        assert!(number == 0 || told(&hub).contains(CLUSTER));
        let rules = rules(&hub);
        let current = rules.of(&name, "u");
        assert_eq!((current.has_pending_prune, current.keeps_data), (is_pending, false));
    }
}

#[test]
fn an_agent_learns_when_a_pending_prune_starts_to_wait_for_a_repair() {
    use crate::planner::receivers::Awaited;
    let mut hub = Hub::new();
    hub.application("shop", "u", &[]);
    let (name, blog) = (NamespacedName::new("argocd", "shop"), ObjectKey::new(Kind::Application, "argocd", "blog"));
    for (rollout, awaited, is_repair) in [
        ("first", Awaited::Evaluation(blog.clone()), false),
        ("second", Awaited::Repair(blog.clone()), true),
        ("third", Awaited::Others, false),
        ("fourth", Awaited::EarlierStep(blog.name), true),
    ] {
        let mut change = change("shop", "u", "v1", true);
        change.blockers.push(awaited.blocker("Resources"));
        hub.effects.clear();
        hub.activate(NamespacedName::new("argocd", rollout), ObjectKey::application(&name), change).unwrap();
        assert!(told(&hub).contains(CLUSTER) || rollout == "first");
        assert_eq!(rules(&hub).of(&name, "u").awaits_repair, is_repair, "{rollout}");
    }
}

#[test]
fn an_agent_learns_which_user_deleted_an_application() {
    let mut hub = Hub::new();
    hub.application("shop", "u", &[RESOURCES_FINALIZER]);
    hub.target("shop", "u", "v1", true).unwrap();
    hub.effects.clear();
    hub.delete("shop");
    assert!(told(&hub).contains(CLUSTER));
    let origin = rules(&hub).of(&NamespacedName::new("argocd", "shop"), "u").deletion_origin.unwrap();
    assert_eq!((origin.user.as_str(), origin.owner.as_str()), ("test", ""));
}
