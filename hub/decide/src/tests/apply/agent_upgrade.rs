//! Tests that work which needs a newer agent is not sent to an older one, and is sent after the upgrade.

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::json::Json;
use windlass_model::{resource::SKIP_RECONCILE_ANNOTATION, status::blocker::Reason, version::ProductVersion};
use windlass_protocol::rules::ClusterRules;

use super::*;
use crate::{
    agents::{
        agent_upgrade::{self, Delivery},
        rules::CommonRules,
        version_table::{FeatureUsage, VersionRow, VersionTable},
    },
    status::ComputedConditions as _,
};

const OLD: ProductVersion = ProductVersion::OLDEST_PEER;
const NEWER: ProductVersion = ProductVersion::new(7, 0, 0);
const NEWEST: ProductVersion = ProductVersion::new(7, 1, 0);
const TABLE: VersionTable = VersionTable(&[
    VersionRow { version: NEWER, feature: "skipping", usage: FeatureUsage::Setting(is_skipped) },
    VersionRow { version: NEWER, feature: "a Comet", usage: FeatureUsage::Manifest(|it| it["kind"] == "Comet") },
    VersionRow { version: NEWEST, feature: "a Moon", usage: FeatureUsage::Manifest(|it| it["kind"] == "Moon") },
]);

fn is_skipped(state: &State, _cluster: &str, name: &NamespacedName) -> bool {
    state.object(&ObjectKey::application(name)).is_some_and(|it| windlass_hub_core::applications::is_skipped(it))
}

/// The desired state that an agent has stored.
#[derive(Default)]
struct AgentModel {
    generation: Generation,
    targets: BTreeMap<String, Option<BundleRef>>,
}

impl AgentModel {
    /// Takes one delta as an agent of this version, and returns the names of the Applications in it.
    fn pull(&mut self, hub: &Hub, agent: ProductVersion) -> Vec<String> {
        let mut parts = desired::delta(&hub.state, CLUSTER, hub.state.meta().epoch, self.generation);
        Delivery { table: TABLE, cluster: CLUSTER, agent, awaiting_values: &BTreeSet::new() }
            .withhold(&hub.state, &mut parts);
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

fn report_version(hub: &mut Hub, version: impl ToString) {
    let facts = Json(json!({"agentVersion": version.to_string()}));
    let sessions = vec![SessionChange::Facts { cluster: CLUSTER.to_owned(), facts }];
    hub.apply(Command::Batch { hub: 1, sessions, receipts: Vec::new() }).unwrap();
}

fn disconnect(hub: &mut Hub) {
    let cluster = hub.state.cluster(CLUSTER).unwrap();
    let (node, incarnation) = (cluster.session.unwrap_or_default(), cluster.incarnation);
    let sessions = vec![SessionChange::Disconnected { cluster: CLUSTER.to_owned(), incarnation }];
    hub.apply(Command::Batch { hub: node, sessions, receipts: Vec::new() }).unwrap();
}

fn app(name: &str) -> NamespacedName {
    NamespacedName::new("argocd", name)
}

/// Returns the message of an Application's blocker `AgentTooOld`, or "" if it has none.
fn blocker(hub: &Hub, name: &str) -> String {
    let found = hub.state.status_inputs(&app(name), name).findings(Millis(0));
    let blocker = found.blockers.into_iter().find(|it| it.reason == Reason::AgentTooOld);
    assert_eq!(blocker.is_some(), found.conditions.iter().any(|it| it.kind == "AgentUpgradeRequired"));
    blocker.map(|it| it.message).unwrap_or_default()
}

fn needing(content: &str, version: ProductVersion) -> BundleRef {
    BundleRef { min_agent_version: Some(version), ..bundle(content) }
}

fn with_shop() -> Hub {
    let mut hub = Hub::new();
    hub.application("shop", "shop", &[RESOURCES_FINALIZER]);
    hub.target("shop", "shop", "v1", true).unwrap();
    hub
}

#[test]
fn manifests_need_the_newest_version_of_the_rows_that_they_use() {
    let needed = |kinds: &[&str]| TABLE.of_manifests(&Vec::from_iter(kinds.iter().map(|kind| json!({"kind": kind}))));
    assert_eq!(
        [needed(&["Pod"]), needed(&["Pod", "Comet"]), needed(&["Moon", "Comet"])],
        [None, Some(NEWER), Some(NEWEST)]
    );
}

#[test]
fn a_target_waits_for_its_version_or_for_other_manifests() {
    let (mut hub, mut agent) = (with_shop(), AgentModel::default());
    report_version(&mut hub, NEWER);
    assert_eq!((agent.pull(&hub, NEWER), blocker(&hub, "shop")), (vec!["shop".to_owned()], String::new()));
    let planned = TargetChange { target: Some(needing("v2", NEWEST)), ..change("shop", "shop", "v2", true) };
    hub.activate(app("second"), ObjectKey::application(&app("shop")), planned).unwrap();
    assert_eq!(agent.pull(&hub, NEWER), [""; 0]);
    assert_eq!(AgentModel::default().pull(&hub, NEWEST), ["shop"]);
    let (_, message) = agent_upgrade::wait(TABLE, &hub.state, &app("shop")).unwrap();
    assert!(message.contains("has version 7.0.0, but a Moon needs 7.1.0 or newer"), "{message}");
    assert!(blocker(&hub, "shop").ends_with("Upgrade the agent."));
    assert!(agent_upgrade::release_block(&hub.state, &app("shop")).is_some());
    hub.target("shop", "shop", "v3", true).unwrap();
    assert_eq!((agent.pull(&hub, NEWER), blocker(&hub, "shop")), (vec!["shop".to_owned()], String::new()));
}

#[test]
fn a_setting_withholds_the_deletion_too_but_manifests_do_not() {
    for is_setting in [true, false] {
        let (mut hub, mut agent) = (with_shop(), AgentModel::default());
        report_version(&mut hub, OLD);
        agent.pull(&hub, OLD);
        let planned = TargetChange { target: Some(needing("v2", NEWER)), ..change("shop", "shop", "v2", true) };
        hub.activate(app("second"), ObjectKey::application(&app("shop")), planned).unwrap();
        hub.delete("shop");
        set_skipped(&mut hub, "shop", is_setting);
        assert_eq!(agent.pull(&hub, OLD).is_empty(), is_setting);
        let wait = agent_upgrade::wait(TABLE, &hub.state, &app("shop"));
        assert_eq!(wait.is_some_and(|(_, message)| message.contains("skipping needs 7.0.0")), is_setting);
        assert_eq!(agent.pull(&hub, NEWER).is_empty(), !is_setting);
        assert_eq!(agent.generation, hub.generation());
    }
}

#[test]
fn a_sync_of_another_bundle_is_refused_or_withheld_after_a_downgrade() {
    let (mut hub, mut agent) = (with_shop(), AgentModel::default());
    let operation = windlass_hub_core::operations::operation(&Default::default(), Some(needing("v0", NEWER)));
    report_version(&mut hub, OLD);
    let rejection = agent_upgrade::sync_rejection(&hub.state, &app("shop"), &operation).unwrap();
    assert!(rejection.contains("0.4.0") && rejection.contains("7.0.0"), "{rejection}");
    report_version(&mut hub, NEWER);
    assert_eq!(agent_upgrade::sync_rejection(&hub.state, &app("shop"), &operation), None);
    hub.apply(Command::Operate {
        application: app("shop"),
        uid: "shop".to_owned(),
        operation,
        notes: Default::default(),
    })
    .unwrap();
    report_version(&mut hub, OLD);
    assert!(agent.pull(&hub, OLD).is_empty() && !blocker(&hub, "shop").is_empty());
    assert_eq!(agent.pull(&hub, NEWER), ["shop"]);
}

#[test]
fn only_the_agents_share_of_a_parent_needs_a_version() {
    for (whole, share) in [(NEWER, OLD), (OLD, NEWER)] {
        let mut hub = Hub::new();
        hub.application("all", "all", &[]);
        let (on_hub, incarnation) = (windlass_hub_core::app_of_apps::CLUSTER.to_owned(), Incarnation(1));
        let (cluster, target) = (Some(on_hub.clone()), Some(needing("whole", whole)));
        let planned = TargetChange { cluster, target, ..change("all", "all", "whole", true) };
        hub.activate(app("first"), ObjectKey::application(&app("all")), planned).unwrap();
        hub.apply(Command::Receipts { cluster: on_hub, incarnation, up_to: ReceiptSeq(1), receipts: Vec::new() })
            .unwrap();
        let (uid, cluster, bundle) = ("all".to_owned(), CLUSTER.to_owned(), needing("share", share));
        hub.apply(Command::AssignPart {
            application: app("all"),
            uid,
            incarnation,
            cluster,
            bundle,
            policy: Box::default(),
        })
        .unwrap();
        report_version(&mut hub, OLD);
        assert_eq!(AgentModel::default().pull(&hub, OLD).is_empty(), share == NEWER);
        assert_eq!(blocker(&hub, "all").is_empty(), share == OLD);
    }
}

#[test]
fn the_applications_of_a_refused_agent_show_both_versions() {
    let mut hub = with_shop();
    disconnect(&mut hub);
    assert_eq!(blocker(&hub, "shop"), "", "no version is known");
    for (reported, shown) in [("0.3.0", "version 0.3.0"), ("custom", "an unknown version")] {
        report_version(&mut hub, reported);
        assert!(hub.state.unannounced_applications().is_none_or(|names| names.contains(&app("shop"))));
        let message = blocker(&hub, "shop");
        assert!(message.contains(shown) && message.contains(&ProductVersion::CURRENT.to_string()), "{message}");
    }
    report_version(&mut hub, OLD);
    assert_eq!(blocker(&hub, "shop"), "");
}

#[test]
fn an_unsupported_site_gets_no_work_and_keeps_its_own_rules() {
    let mut hub = with_shop();
    hub.application("retired", "retired", &[RESOURCES_FINALIZER]);
    hub.target("retired", "retired", "v1", true).unwrap();
    hub.delete("retired");
    disconnect(&mut hub);
    let key = ObjectKey::new(Kind::Cluster, "", "east");
    let mut body = hub.state.object(&key).unwrap().value();
    body["spec"]["airGapped"] = json!(true);
    let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
    let own =
        json!({"settings": {"a": "b"}, "applications": {"argocd/shop": {"uid": "shop", "hasPendingPrune": true}}});
    let own: ClusterRules = serde_json::from_value(own).unwrap();
    let running = ["shop", "retired"].map(|name| (app(name), name.to_owned()));
    for (version, is_supported) in [("0.3.0", false), ("0.4.0", true)] {
        report_version(&mut hub, version);
        let mut parts = desired::delta(&hub.state, CLUSTER, Default::default(), Generation::ZERO);
        agent_upgrade::withhold_from_export(&hub.state, CLUSTER, &BTreeSet::new(), &mut parts);
        let [part] = parts.as_slice() else { panic!("{parts:?}") };
        assert_eq!([part.assignments.is_empty(), part.tombstones.is_empty()], [!is_supported; 2]);
        assert_eq!(part.known.as_ref().unwrap().contains(&app("retired")), !is_supported);
        let warnings = agent_upgrade::export_warnings(&hub.state, CLUSTER).concat();
        assert_eq!(warnings.contains("argocd/retired, argocd/shop, because"), !is_supported, "{warnings}");

        let moment =
            windlass_model::windows::Moment { calendar: &crate::projects::windows::tests::Hours, now: Millis(0) };
        let sent = CommonRules::new(&hub.state).document(&hub.state, CLUSTER, moment).unwrap().rules().unwrap();
        assert_eq!(sent.of(&app("shop"), "shop").keeps_data, !is_supported, "an agent of 0.1.0 reads this entry");
        let stored = sent.keeping(&own, &running);
        let (shop, retired) = (stored.of(&app("shop"), "shop"), stored.of(&app("retired"), "retired"));
        assert_eq!(
            [shop.has_pending_prune, stored.settings == own.settings, retired.skip_reconcile],
            [!is_supported; 3]
        );
        assert!(!shop.skip_reconcile, "the site goes on healing");
    }
}

#[test]
fn a_sync_of_an_unreadable_bundle_is_rejected_unless_the_bundle_is_assigned() {
    let hub = with_shop();
    let check = |content: &str| agent_upgrade::assigned_bundle(&hub.state, &app("shop"), &bundle(content));
    assert!(check("v1").is_ok() && check("v0").is_err());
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
        agent.pull(&hub, NEWER);
        prop_assert_eq!(agent.generation, hub.generation());
        for name in names {
            prop_assert_eq!(agent.targets.get(name).cloned(), target(&hub, name));
        }
    }
}
