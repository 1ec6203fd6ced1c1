//! Tests that work which needs an agent feature is not sent to an agent without it, and is sent after the upgrade.

use std::collections::{BTreeMap, BTreeSet};

use crate::status::ComputedConditions as _;
use windlass_formats::json::Json;
use windlass_model::resource::SKIP_RECONCILE_ANNOTATION;
use windlass_protocol::agent_feature::AgentFeature;

use super::*;
use crate::agents::agent_upgrade::withhold;

const OLD: &[AgentFeature] = &[AgentFeature::ApplicationRules];

/// The desired state that an agent has stored.
#[derive(Default)]
struct AgentModel {
    generation: Generation,
    targets: BTreeMap<String, Option<BundleRef>>,
}

impl AgentModel {
    /// Takes one delta and returns the names of the Applications in it.
    fn pull(&mut self, hub: &Hub, missing: &[AgentFeature]) -> Vec<String> {
        let mut parts = desired::delta(&hub.state, CLUSTER, hub.state.meta().epoch, self.generation);
        withhold(&hub.state, CLUSTER, missing, &mut parts);
        let mut names = Vec::new();
        for part in parts {
            assert!(part.to >= self.generation, "the agent would drop this delta");
            self.generation = part.to;
            for assignment in part.assignments {
                names.push(assignment.application.name.clone());
                self.targets.insert(assignment.application.name, assignment.target);
            }
            names.extend(part.tombstones.into_iter().map(|tombstone| tombstone.application.name));
        }
        names
    }
}

fn set_skipped(hub: &mut Hub, name: &str, is_skipped: bool) {
    let key = ObjectKey::new(Kind::Application, "argocd", name);
    let mut body = hub.object(name).unwrap();
    body["metadata"]["annotations"] = json!({SKIP_RECONCILE_ANNOTATION: is_skipped.to_string()});
    let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
}

fn report_missing(hub: &mut Hub, missing: &[AgentFeature]) {
    let mut facts = json!({"agentVersion": "0.1.0"});
    AgentFeature::record_missing(missing, &mut facts);
    let sessions = vec![SessionChange::Facts { cluster: CLUSTER.to_owned(), facts: Json(facts) }];
    hub.apply(Command::Batch { hub: 1, sessions, receipts: Vec::new() }).unwrap();
}

fn upgrade_messages(hub: &Hub, name: &str) -> Vec<String> {
    let conditions = hub.state.status_inputs(&NamespacedName::new("argocd", name), name).findings(Millis(0)).conditions;
    let conditions = conditions.into_iter().filter(|it| json!(it)["type"] == "AgentUpgradeRequired");
    conditions.map(|it| it.message).collect()
}

#[test]
fn a_deletion_under_impersonation_waits_for_the_upgrade() {
    let (mut hub, mut agent) = (Hub::new(), AgentModel::default());
    hub.application("shop", "shop", &[RESOURCES_FINALIZER]);
    hub.target("shop", "shop", "v1", true).unwrap();
    report_missing(&mut hub, OLD);
    assert_eq!(agent.pull(&hub, OLD), ["shop"]);
    assert_eq!(upgrade_messages(&hub, "shop"), [""; 0]);

    let data = json!({"application.sync.impersonation.enabled": "true"});
    let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": data});
    hub.create(Kind::ConfigMap, "argocd", "argocd-cm", "settings", settings).unwrap();
    let messages = upgrade_messages(&hub, "shop");
    assert!(messages[0].contains("cluster east does not support impersonation"), "{messages:?}");
    report_missing(&mut hub, &[]);
    assert_eq!(upgrade_messages(&hub, "shop"), [""; 0]);

    report_missing(&mut hub, OLD);
    hub.delete("shop");
    assert_eq!(agent.pull(&hub, OLD), [""; 0]);
    assert_eq!(upgrade_messages(&hub, "shop").len(), 1, "the deletion is explained, too");
    assert_eq!(agent.pull(&hub, &[]), ["shop"]);
    assert_eq!(agent.generation, hub.generation());
}

#[test]
fn a_paused_cluster_gets_no_work_that_its_agent_would_apply() {
    let (mut hub, mut agent) = (Hub::new(), AgentModel::default());
    let key = ObjectKey::new(Kind::Cluster, "", "east");
    let mut body = hub.state.object(&key).unwrap().value();
    body["metadata"]["annotations"] = json!({SKIP_RECONCILE_ANNOTATION: "true"});
    hub.application("shop", "shop", &[]);
    hub.target("shop", "shop", "v1", true).unwrap();
    let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    assert_eq!(agent.pull(&hub, OLD), [""; 0]);
    assert_eq!(agent.pull(&hub, &[]), ["shop"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn restricted_work_is_withheld_and_none_is_lost(events in prop::collection::vec((0..3_usize, 0..3_u8), 1..24)) {
        let (mut hub, mut agent) = (Hub::new(), AgentModel::default());
        let (names, mut skipped) = (["a", "b", "c"], [false; 3]);
        let target = |hub: &Hub, name: &str| {
            hub.state.assignment(&NamespacedName::new("argocd", name)).map(|record| record.target.clone())
        };
        for name in names {
            hub.application(name, name, &[]);
        }
        for (number, (index, event)) in events.into_iter().enumerate() {
            match event {
                0 => drop(hub.target(names[index], names[index], &format!("v{number}"), true)),
                1 => {
                    skipped[index] = !skipped[index];
                    set_skipped(&mut hub, names[index], skipped[index]);
                }
                _ => {
                    let received = agent.pull(&hub, OLD);
                    for (name, is_skipped) in names.into_iter().zip(skipped) {
                        if is_skipped {
                            prop_assert!(!received.iter().any(|it| it == name));
                        } else {
                            prop_assert_eq!(agent.targets.get(name).cloned(), target(&hub, name));
                        }
                    }
                }
            }
        }
        agent.pull(&hub, &[]);
        prop_assert_eq!(agent.generation, hub.generation());
        for name in names {
            prop_assert_eq!(agent.targets.get(name).cloned(), target(&hub, name));
        }
    }
}

#[test]
fn observe_mode_stops_an_older_agent_and_lets_a_current_one_compare() {
    let (mut hub, mut agent) = (Hub::new(), AgentModel::default());
    hub.application("shop", "shop", &[]);
    hub.target("shop", "shop", "v1", true).unwrap();
    let key = ObjectKey::new(Kind::Cluster, "", "east");
    let mut body = hub.state.object(&key).unwrap().value();
    body["spec"]["mode"] = json!("Observe");
    let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    assert_eq!(agent.pull(&hub, &[AgentFeature::ObserveMode]), [""; 0]);
    assert_eq!(agent.pull(&hub, &[]), ["shop"]);

    let mut applications = BTreeMap::new();
    crate::agents::rules::older_agents::skip_observed(&hub.state, CLUSTER, &mut applications);
    assert!(applications["argocd/shop"].skip_reconcile, "an older agent reads only this field");
    let rules = windlass_protocol::rules::ClusterRules { applications, observes: true, ..Default::default() };
    let current = rules.of(&NamespacedName::new("argocd", "shop"), "shop");
    assert!(current.observes && !current.skip_reconcile);
}

#[test]
fn a_deletion_in_observe_mode_keeps_the_resources_after_the_mode_ends() {
    let mut hub = Hub::new();
    let set_mode = |hub: &mut Hub, spec: Value| {
        let key = ObjectKey::new(Kind::Cluster, "", "east");
        let mut body = hub.state.object(&key).unwrap().value();
        body["spec"] = spec;
        let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
        hub.apply(Command::Write { writes: vec![write] }).unwrap();
    };
    for name in ["cart", "shop"] {
        hub.application(name, name, &[RESOURCES_FINALIZER]);
        hub.target(name, name, "v1", true).unwrap();
    }
    set_mode(&mut hub, json!({"mode": "Observe"}));
    hub.delete("cart");
    set_mode(&mut hub, json!({}));
    hub.delete("shop");

    let tombstones = hub.state.cluster(CLUSTER).unwrap().tombstones.values();
    let orphans: Vec<_> = tombstones.map(|it| (it.uid.as_str(), it.cascade == Cascade::Orphan)).collect();
    assert_eq!(orphans, [("cart", true), ("shop", false)]);
}

#[test]
fn a_project_with_sops_keys_waits_for_the_upgrade() {
    let (mut hub, mut agent, old) = (Hub::new(), AgentModel::default(), &[AgentFeature::Sops]);
    hub.application("shop", "shop", &[]);
    hub.target("shop", "shop", "v1", true).unwrap();
    report_missing(&mut hub, old);
    assert_eq!(agent.pull(&hub, old), ["shop"]);

    let metadata = json!({"name": "default", "annotations": {"windlass.io/sops-keys": "cluster"}});
    let project = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": metadata, "spec": {}});
    let key = ObjectKey::new(Kind::AppProject, "argocd", "default");
    let write = Write::Replace { key, part: Part::Main, body: project.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    hub.target("shop", "shop", "v2", true).unwrap();
    assert_eq!(agent.pull(&hub, old), [""; 0]);
    assert_eq!(upgrade_messages(&hub, "shop").len(), 1);
    assert_eq!(agent.pull(&hub, &[]), ["shop"]);
}

#[test]
fn encrypted_manifests_are_withheld_even_if_the_project_has_no_keys() {
    let mut hub = Hub::new();
    hub.application("shop", "shop", &[]);
    hub.target("shop", "shop", "v1", true).unwrap();
    let mut parts = desired::delta(&hub.state, CLUSTER, hub.state.meta().epoch, Generation::ZERO);
    let encrypted = [NamespacedName::new("argocd", "shop")].into();
    assert!(crate::agents::agent_upgrade::withhold_with(
        &hub.state,
        CLUSTER,
        &[AgentFeature::Sops],
        &encrypted,
        &mut parts
    ));
    assert!(parts.iter().all(|part| part.assignments.is_empty()));
}

fn make_in_cluster(hub: &mut Hub, is_air_gapped: bool) {
    let key = ObjectKey::new(Kind::Cluster, "", "east");
    let mut cluster = hub.state.object(&key).unwrap().value();
    cluster["spec"] = json!({"servers": [windlass_model::resource::IN_CLUSTER_SERVER], "airGapped": is_air_gapped});
    let write = Write::Replace { key, part: Part::Main, body: cluster.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
}

fn report_current_agent(hub: &mut Hub) {
    let facts = json!({"agentVersion": "0.2.0", "supportsVerifiedReleases": true});
    let sessions = vec![SessionChange::Facts { cluster: CLUSTER.to_owned(), facts: Json(facts) }];
    hub.apply(Command::Batch { hub: 1, sessions, receipts: Vec::new() }).unwrap();
}

#[test]
fn argo_cd_can_be_skipped_only_when_the_hubs_and_its_agent_are_known_to_obey() {
    use crate::agents::rules::argo_cd::{SkipObstacle, skip_obstacle};

    assert_eq!(skip_obstacle(&Hub::at_version(7).state), Some(SkipObstacle::OlderHub));
    let (mut hub, older) = (Hub::new(), Some(SkipObstacle::OlderAgent("east".to_owned())));
    assert_eq!(skip_obstacle(&hub.state), None);
    make_in_cluster(&mut hub, false);
    assert_eq!(skip_obstacle(&hub.state), older);
    // An older hub has recorded these facts.
    report_missing(&mut hub, &[]);
    assert_eq!(skip_obstacle(&hub.state), older);
    report_current_agent(&mut hub);
    assert_eq!(skip_obstacle(&hub.state), None);
}

#[test]
fn no_write_makes_the_cluster_of_an_older_agent_that_of_a_skipped_argo_cd() {
    use crate::{agents::rules::argo_cd::write_obstacle, planner::cluster_secrets::object_name};
    use windlass_model::resource::{ClusterSecret, IN_CLUSTER_NAME, IN_CLUSTER_SERVER};

    let server = format!("{IN_CLUSTER_SERVER}/");
    let moved = json!({"spec": {"servers": [server]}});
    let is_refused = |hub: &Hub, name: &str, cluster: &Value| {
        write_obstacle(&hub.state, &ObjectKey::new(Kind::Cluster, "", name), cluster).is_some()
    };
    let mut hub = Hub::new();
    assert!(!is_refused(&hub, "east", &moved));
    let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"},
        "data": {"windlass.skipArgoCDComponents": "true"}});
    hub.create(Kind::ConfigMap, "argocd", "argocd-cm", "cm", settings).unwrap();
    assert!(is_refused(&hub, "east", &moved));
    assert!(!is_refused(&hub, "east", &json!({})) && !is_refused(&hub, "new", &moved));
    report_current_agent(&mut hub);
    assert!(!is_refused(&hub, "east", &moved));
    // A Secret with this URL never names another Cluster.
    let secret = json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "east", "labels": {"argocd.argoproj.io/secret-type": "cluster"}},
        "stringData": {"name": "east", "server": server}});
    assert_eq!(object_name(&ClusterSecret::read(&secret).unwrap()), IN_CLUSTER_NAME);
}

#[test]
fn the_setting_and_a_concurrent_move_of_an_older_agent_never_both_commit() {
    use crate::agents::rules::argo_cd::SkipGuard;

    let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"},
        "data": {"windlass.skipArgoCDComponents": "true"}});
    let east = ObjectKey::new(Kind::Cluster, "", "east");
    let replace = |cluster: &Value| Write::Replace {
        key: east.clone(),
        part: Part::Main,
        body: cluster.to_string(),
        sealed: None,
    };
    for is_setting_first in [true, false] {
        let mut hub = Hub::new();
        let mut cluster = hub.state.object(&east).unwrap().value();
        assert!(SkipGuard::of(&hub.state, &[], &[replace(&cluster)]).unwrap().is_none(), "an ordinary write");
        cluster["spec"] = json!({"servers": [windlass_model::resource::IN_CLUSTER_SERVER]});
        let key = ObjectKey::new(Kind::ConfigMap, "argocd", "argocd-cm");
        let skip = Write::Create { key, uid: "cm".to_owned(), body: settings.to_string(), sealed: None };
        let writes = if is_setting_first { [skip, replace(&cluster)] } else { [replace(&cluster), skip] };
        let guarded = writes.map(|write| {
            let guard = SkipGuard::of(&hub.state, &[], std::slice::from_ref(&write)).unwrap().unwrap();
            (guard, write)
        });
        for ((guard, write), is_first) in guarded.into_iter().zip([true, false]) {
            assert_eq!(guard.is_outdated(&hub.state), !is_first);
            assert_eq!(SkipGuard::of(&hub.state, &[], std::slice::from_ref(&write)).is_ok(), is_first);
            let envelope = hub.envelope(Command::Write { writes: vec![guard.write, write] }, guard.preconditions);
            assert_eq!(hub.state.apply(&envelope).result.is_ok(), is_first, "{is_setting_first}");
        }
    }
}

#[test]
fn an_export_for_an_older_agent_next_to_a_skipped_argo_cd_has_no_work() {
    for (is_skipped, is_current) in [(false, false), (true, false), (true, true)] {
        let mut hub = Hub::new();
        hub.application("shop", "shop", &[]);
        hub.target("shop", "shop", "v1", true).unwrap();
        if is_current {
            report_current_agent(&mut hub);
        } else {
            report_missing(&mut hub, &[]);
        }
        make_in_cluster(&mut hub, true);
        let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"},
            "data": {"windlass.skipArgoCDComponents": is_skipped.to_string()}});
        hub.create(Kind::ConfigMap, "argocd", "argocd-cm", "cm", settings).unwrap();
        let mut parts = desired::delta(&hub.state, CLUSTER, hub.state.meta().epoch, Generation::ZERO);
        let missing = crate::agents::agent_upgrade::missing_for_manifests(&hub.state, "east");
        crate::agents::agent_upgrade::withhold_from_export(&hub.state, CLUSTER, &missing, &BTreeSet::new(), &mut parts);
        let is_withheld = is_skipped && !is_current;
        assert_eq!(parts.iter().all(|part| part.assignments.is_empty()), is_withheld, "{is_skipped} {is_current}");
        assert_eq!(upgrade_messages(&hub, "shop").len(), usize::from(is_withheld), "{is_skipped} {is_current}");
    }
}

#[test]
fn only_an_agent_that_spares_argo_cd_gets_work_next_to_a_skipped_argo_cd() {
    let (mut hub, mut agent, old) = (Hub::new(), AgentModel::default(), &[AgentFeature::ArgoCdComponents]);
    let spared = |hub: &Hub| {
        let moment = windlass_model::windows::Moment { calendar: &rules::Hourly, now: Millis(0) };
        let document =
            crate::agents::rules::CommonRules::new(&hub.state).document(&hub.state, CLUSTER, moment).unwrap();
        document.rules().unwrap().of(&NamespacedName::new("argocd", "shop"), "shop").argo_cd_namespace
    };
    let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"},
        "data": {"windlass.skipArgoCDComponents": "true"}});
    hub.create(Kind::ConfigMap, "argocd", "argocd-cm", "cm", settings).unwrap();
    hub.application("shop", "shop", &[]);
    hub.target("shop", "shop", "v1", true).unwrap();
    report_missing(&mut hub, old);
    assert_eq!(agent.pull(&hub, old), ["shop"]);
    assert_eq!(spared(&hub), None);

    let key = ObjectKey::new(Kind::Cluster, "", hub.state.cluster(CLUSTER).unwrap().name.as_str());
    let mut cluster = hub.state.object(&key).unwrap().value();
    cluster["spec"]["servers"] = json!([windlass_model::resource::IN_CLUSTER_SERVER]);
    let write = Write::Replace { key, part: Part::Main, body: cluster.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    hub.target("shop", "shop", "v2", true).unwrap();
    assert_eq!(spared(&hub).as_deref(), Some("argocd"));
    assert_eq!(agent.pull(&hub, old), [""; 0]);
    assert_eq!(upgrade_messages(&hub, "shop").len(), 1);
    assert_eq!(agent.pull(&hub, &[]), ["shop"]);
}

#[test]
fn manifests_with_secret_references_ask_for_an_upgrade_of_an_older_agent() {
    let mut hub = Hub::new();
    hub.application("shop", "shop", &[]);
    let needed = [AgentFeature::SecretReferences];
    let mut planned = change("shop", "shop", "v1", true);
    windlass_hub_core::status::agent_features::add(&mut planned, &needed, hub.state.meta().version);
    hub.activate(NamespacedName::new("argocd", "first"), ObjectKey::new(Kind::Application, "argocd", "shop"), planned)
        .unwrap();
    assert!(!hub.object("shop").unwrap()["status"]["conditions"].to_string().contains("secret-references"));
    assert_eq!(upgrade_messages(&hub, "shop").len(), 0);
    report_missing(&mut hub, &needed);
    assert_eq!(upgrade_messages(&hub, "shop").len(), 1);
    hub.target("shop", "shop", "v2", true).unwrap();
    assert_eq!(upgrade_messages(&hub, "shop").len(), 0);
}

#[test]
fn a_secret_reference_outside_the_target_is_both_withheld_and_reported() {
    let (mut hub, mut agent) = (Hub::new(), AgentModel::default());
    hub.application("shop", "shop", &[]);
    hub.target("shop", "shop", "v2", true).unwrap();
    let (needed, application) = ([AgentFeature::SecretReferences], NamespacedName::new("argocd", "shop"));
    let mut operation = windlass_hub_core::operations::operation(&Default::default(), Some(bundle("v1")));
    windlass_hub_core::status::agent_features::add_to_operation(&mut operation, &needed, hub.state.meta().version);
    hub.apply(Command::Operate { application: application.clone(), uid: "shop".to_owned(), operation }).unwrap();
    report_missing(&mut hub, &needed);
    assert_eq!(upgrade_messages(&hub, "shop").len(), 1);
    assert_eq!(agent.pull(&hub, &needed), [""; 0]);

    report_missing(&mut hub, &[]);
    assert_eq!(upgrade_messages(&hub, "shop").len(), 0);
    assert_eq!(agent.pull(&hub, &[]), ["shop"]);
    let mut shown = hub.object("shop").unwrap();
    crate::status::add_computed_conditions(&mut shown, &hub.state.status_inputs(&application, "shop"), Millis(0));
    assert!(!shown.to_string().contains("secret-references"));
}

#[test]
fn a_secret_reference_of_a_parent_is_both_withheld_and_reported() {
    let (mut hub, mut agent, needed) = (Hub::new(), AgentModel::default(), [AgentFeature::SecretReferences]);
    hub.application("all", "all", &[]);
    let on_hub = windlass_hub_core::app_of_apps::CLUSTER.to_owned();
    let mut planned = TargetChange { cluster: Some(on_hub.clone()), ..change("all", "all", "whole", true) };
    windlass_hub_core::status::agent_features::add(&mut planned, &needed, hub.state.meta().version);
    let (application, incarnation) = (NamespacedName::new("argocd", "all"), Incarnation(1));
    hub.activate(NamespacedName::new("argocd", "first"), ObjectKey::application(&application), planned).unwrap();
    hub.apply(Command::Receipts { cluster: on_hub, incarnation, up_to: ReceiptSeq(1), receipts: Vec::new() }).unwrap();
    let (uid, cluster, policy) = ("all".to_owned(), CLUSTER.to_owned(), Box::default());
    hub.apply(Command::AssignPart { application, uid, incarnation, cluster, bundle: bundle("share"), policy }).unwrap();

    report_missing(&mut hub, &needed);
    assert_eq!(upgrade_messages(&hub, "all").len(), 1);
    assert_eq!(agent.pull(&hub, &needed), [""; 0]);
    report_missing(&mut hub, &[]);
    assert_eq!(upgrade_messages(&hub, "all").len(), 0);
    assert_eq!(agent.pull(&hub, &[]), ["all"]);
}

#[test]
fn a_sync_of_an_unreadable_bundle_is_rejected_unless_the_bundle_is_assigned() {
    let mut hub = Hub::new();
    hub.application("shop", "shop", &[]);
    hub.target("shop", "shop", "v2", true).unwrap();
    let name = NamespacedName::new("argocd", "shop");
    let check =
        |content: &str| crate::agents::agent_upgrade::check_unreadable_sync(&hub.state, &name, bundle(content).digest);
    assert!(check("v2").is_ok() && check("v1").is_err());
}
