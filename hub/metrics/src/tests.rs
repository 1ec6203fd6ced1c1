//! Tests the series that a state produces.

mod fleet;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use serde_json::json;
use windlass_decide::{agents::report_facts::ReportFacts, status::ComputedConditions as _};
use windlass_hub_core::{
    Command,
    command::{ReachabilityChange, SessionChange},
};
use windlass_model::{
    ids::{Digest, Incarnation, NamespacedName},
    resource::{Kind, SKIP_RECONCILE_ANNOTATION},
    status::OperationPhase,
};

use self::fleet::{Fleet, Leader};
use super::*;
use crate::fields::ApplicationFields;

/// One Prometheus server that scrapes one hub.
#[derive(Default)]
struct Prometheus {
    settings: FleetSettings,
    history: SyncHistory,
}

impl Prometheus {
    fn scrape(&mut self, fleet: &Fleet) -> String {
        let (leader, mut text) =
            (Arc::new(Leader(Arc::new(fleet.state.clone()), self.settings.clone())), String::new());
        self.history =
            windlass_metrics::encode(&leader, Some((Instant::now(), self.history.clone())), &mut text).unwrap();
        text
    }

    /// Returns the failed syncs in the next scrape: the sum of the Applications, and the total.
    fn failures(&mut self, fleet: &Fleet) -> [u64; 2] {
        let text = self.scrape(fleet);
        ["argocd_app_sync_total", "windlass_syncs_total"].map(|name| sum(&text, name, r#"phase="Failed""#))
    }
}

fn sum(text: &str, name: &str, labels: &str) -> u64 {
    let samples = text.lines().filter(|line| line.starts_with(&format!("{name}{{")) && line.contains(labels));
    samples.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

/// Returns ten Applications, of which one has a new revision and nine wait for it.
fn rolling_out() -> Fleet {
    let mut fleet = Fleet::new(10);
    fleet.deploy("shop");
    fleet.commit("shop", "v2");
    fleet
}

#[test]
fn only_applications_that_wait_for_their_step_are_held() {
    let text = Prometheus::default().scrape(&rolling_out());
    assert_eq!(sum(&text, "argocd_app_info", r#"sync_status="OutOfSync""#), 10, "{text}");
    for name in ["argocd_app_info", "windlass_applications", "windlass_cluster_applications"] {
        assert_eq!([r#"held="rollout""#, r#"held="""#].map(|held| sum(&text, name, held)), [9, 1], "{name}");
    }
    let labels = concat!(
        r#"{namespace="argocd",name="shop-c3",project="default",autosync_enabled="true","#,
        r#"repo="https://git.example.org/platform/fleet",dest_server="windlass://c3",dest_name="c3",dest_namespace="shop","#,
    );
    assert_eq!(sum(&text, "argocd_app_info", labels), 1, "{text}");
    assert_eq!(sum(&text, "argocd_cluster_connection_status", r#"server="windlass://c3""#), 1);
    assert_eq!(sum(&text, "argocd_appset_owned_applications", r#"name="shop""#), 10);
    assert_eq!(sum(&text, "argocd_app_reconcile_timestamp", "shop-c3"), fleet::SCRAPE_TIME.as_secs());
    assert_eq!(sum(&text, "windlass_rollout_info", r#"owner="shop",phase="Progressing""#), 1, "{text}");
}

#[test]
fn the_settings_select_the_series() {
    let (fleet, keys) = (rolling_out(), |key: &str| LabelKeys::new(&[key.to_owned()]).unwrap());
    let settings = FleetSettings {
        aggregates_only: false,
        application_labels: keys("app.kubernetes.io/name"),
        applicationset_labels: keys("team"),
    };
    let text = Prometheus { settings, ..Prometheus::default() }.scrape(&fleet);
    assert_eq!(sum(&text, "argocd_app_labels", r#"label_app_kubernetes_io_name="shop""#), 10);
    assert_eq!(sum(&text, "argocd_appset_labels", r#"label_team="shop""#), 1);

    let settings = FleetSettings { aggregates_only: true, ..FleetSettings::default() };
    let text = Prometheus { settings, ..Prometheus::default() }.scrape(&fleet);
    assert!(!text.contains("shop-c"), "{text}");
    assert_eq!(sum(&text, "windlass_applications", r#"appset="shop""#), 10);
    assert_eq!(sum(&text, "windlass_syncs_total", "Succeeded"), 10);
}

#[test]
fn the_counters_of_an_application_that_is_new_to_prometheus_start_at_zero() {
    let (mut fleet, mut prometheus) = (Fleet::new(10), Prometheus::default());
    assert_eq!(prometheus.failures(&fleet), [0, 0]);
    fleet.deploy("shop");
    fleet.commit("shop", "v2");
    fleet.report("shop", OperationPhase::Failed);
    assert_eq!([prometheus.failures(&fleet), prometheus.failures(&fleet)], [[0, 1], [1, 1]]);
    fleet.report("shop", OperationPhase::Failed);
    assert_eq!(prometheus.failures(&fleet), [2, 2], "later failures are not delayed");
}

#[test]
fn a_new_leader_starts_before_the_failures_that_the_old_leader_may_not_have_exported() {
    let (mut fleet, mut prometheus) = (rolling_out(), Prometheus::default());
    for _ in 0..3 {
        fleet.report("shop", OperationPhase::Failed);
        prometheus.history.skip(Some(fleet.state.sync_counters()));
    }
    (0..5).for_each(|_| prometheus.history.skip(None));
    assert_eq!([prometheus.failures(&fleet), prometheus.failures(&fleet)], [[2, 2], [3, 3]]);

    prometheus.history.skip(None);
    assert_eq!(prometheus.failures(&fleet), [3, 3], "a decrease on the same hub would look like a reset");
}

#[test]
fn an_unassigned_application_has_the_labels_of_its_spec() {
    let mut fleet = Fleet::new(0);
    let spec = json!({
        "sources": [{"repoURL": "https://user:secret@example.org/a"}, {"repoURL": "b"}],
        "destination": {"server": "https://\"odd\""}, "syncPolicy": {"automated": {"enabled": false}},
    });
    let metadata = json!({"annotations": {SKIP_RECONCILE_ANNOTATION: "True"}});
    fleet.create(Kind::Application, "lost", json!({"metadata": metadata, "operation": {"sync": {}}, "spec": spec}));
    let text = Prometheus::default().scrape(&fleet);
    let labels = concat!(
        r#"project="default",autosync_enabled="false",repo="https://example.org/a",dest_server="https://\"odd\"","#,
        r#"dest_name="",dest_namespace="",sync_status="Unknown",health_status="Unknown",operation="sync",held="""#,
    );
    assert_eq!(sum(&text, "argocd_app_info", labels), 1, "{text}");
    assert_eq!(sum(&text, "argocd_app_reconcile_timestamp", "lost"), 1_000);
    let (_, object) = fleet.state.objects(Kind::Application, None).next().unwrap();
    assert!(ApplicationFields::of(object).unwrap().is_skipped);
}

#[test]
fn conditions_are_counted_by_type() {
    let mut fleet = Fleet::new(2);
    fleet.deploy("shop");
    let held =
        |fleet: &Fleet| sum(&Prometheus::default().scrape(fleet), "windlass_application_conditions", r#"type="Held""#);
    assert_eq!(held(&fleet), 0);
    fleet.apply(windlass_hub_core::holds::HoldCommand::Begin.into());
    assert_eq!(held(&fleet), 2);
}

/// Asserts that the counted conditions are those of a full evaluation. Returns their number, and the number of
/// Applications that were evaluated.
fn check_conditions(state: &State) -> (usize, usize) {
    let compute = |name: &NamespacedName, uid: &str| state.status_inputs(name, uid).findings(fleet::SCRAPE_TIME);
    let mut evaluated = 0;
    let counts = waiting::count(state, &windlass_decide::settings::quotas::Unmeasured, |name, uid| {
        evaluated += 1;
        compute(name, uid)
    });
    let mut expected = 0;
    for (key, record) in state.objects(Kind::Application, None) {
        let stored = ApplicationFields::of(record).unwrap().conditions(record).iter().cloned();
        expected += compute(&key.name, &record.uid)
            .conditions
            .into_iter()
            .map(|it| it.kind)
            .chain(stored)
            .collect::<BTreeSet<_>>()
            .len();
    }
    assert_eq!(usize::try_from(counts.conditions.values().sum::<u64>()).unwrap(), expected);
    (expected, evaluated)
}

#[test]
fn a_scrape_computes_only_the_conditions_that_may_have_changed() {
    let mut fleet = Fleet::new(10);
    fleet.deploy("shop");
    let tick = || Command::Tick { elapsed: Millis(0) };
    fleet.apply(tick());
    assert_eq!([check_conditions(&fleet.state), check_conditions(&fleet.state)], [(0, 10), (0, 0)]);

    let ended = SessionChange::Disconnected { cluster: "c3".to_owned(), incarnation: Incarnation(1) };
    fleet.apply(Command::Batch { hub: 1, sessions: vec![ended], receipts: Vec::new() });
    let changes = vec![ReachabilityChange::Begins { cluster: "c3".to_owned(), since: Millis(0) }];
    fleet.apply(Command::Silence { changes });
    assert_eq!(check_conditions(&fleet.state), (1, 1));

    // The conditions are current before and after the tick that raises the resource versions.
    fleet.commit("shop", "v2");
    assert!(check_conditions(&fleet.state).0 > 1);
    fleet.apply(tick());
    assert!(check_conditions(&fleet.state).0 > 1);
}

/// An exporter of conditions, whose agents report a shared resource for the ApplicationSet `shop`.
struct SharedResources(State);

impl windlass_decide::settings::quotas::StoredContent for SharedResources {
    fn bundle_bytes(&self, _: &Digest) -> usize {
        0
    }

    fn secret_project(&self, _: &windlass_hub_core::ObjectRecord) -> String {
        String::new()
    }

    fn reports(&self, details: &BTreeSet<Digest>) -> BTreeMap<Digest, Arc<ReportFacts>> {
        let reasons = vec![windlass_model::status::blocker::Reason::SyncWindow];
        let facts =
            Arc::new(ReportFacts { conditions: vec!["SharedResourceWarning"], reasons, ..ReportFacts::default() });
        details.get(&Digest::of(b"shop")).map(|detail| (*detail, facts)).into_iter().collect()
    }
}

impl windlass_metrics::Exporter for SharedResources {
    type Memory = SyncHistory;

    fn write(&self, out: &mut Exposition<'_>, _: &mut SyncHistory) -> fmt::Result {
        waiting::write_conditions(out, &self.0, self, fleet::SCRAPE_TIME)
    }
}

#[test]
fn the_conditions_that_agents_report_are_counted() {
    let (mut fleet, mut text) = (Fleet::new(2), String::new());
    fleet.deploy("shop");
    fleet.deploy("cart");
    let exporter = Arc::new(SharedResources(fleet.state));
    windlass_metrics::encode(&exporter, Some((Instant::now(), SyncHistory::default())), &mut text).unwrap();
    assert_eq!(sum(&text, "windlass_application_conditions", r#"type="SharedResourceWarning""#), 2);
    assert_eq!(sum(&text, "windlass_application_blockers", r#"reason="SyncWindow""#), 2);
}
