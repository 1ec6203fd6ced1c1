//! Tests of connection schedules and of the version label.

use crate::status::ComputedConditions as _;
use windlass_model::resource::{AUTO_LABEL_CLUSTER_INFO_LABEL, KUBERNETES_VERSION_LABEL};

use super::*;
use crate::planner::ReachabilityMonitor;

fn east() -> ObjectKey {
    ObjectKey::new(Kind::Cluster, "", "east")
}

fn cluster(hub: &Hub) -> Value {
    hub.state.object(&east()).unwrap().value()
}

fn set_metadata(hub: &mut Hub, field: &str, value: Value) {
    let mut body = cluster(hub);
    body["metadata"][field] = value;
    let write = Write::Replace { key: east(), part: Part::Main, body: body.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
}

/// Moves the hub's clock to `seconds`, lets the heartbeat timeout expire, and returns the cluster's phase.
fn phase_at(hub: &mut Hub, monitor: &mut ReachabilityMonitor, seconds: u64) -> String {
    hub.clock = Millis::from_secs(seconds);
    hub.apply(Command::Tick { elapsed: Millis(1) }).unwrap();
    hub.listen(monitor, seconds * 10..seconds * 10 + 10);
    at(&cluster(hub), "/status/phase").to_owned()
}

fn monitor() -> ReachabilityMonitor {
    ReachabilityMonitor::new(Millis::from_secs(10))
}

#[test]
fn a_scheduled_cluster_is_disconnected_only_after_a_missed_connection() {
    let window = json!({"windlass.io/connect-schedule": "0 * * * *", "windlass.io/connect-duration": "10m"});
    // The last contact is at 1,000 s.
    for (annotations, due) in [(json!({"windlass.io/connect-every": "1h"}), 5_500), (window, 4_200)] {
        let (mut hub, mut monitor) = (Hub::running(true), monitor());
        set_metadata(&mut hub, "annotations", annotations);
        assert_eq!(phase_at(&mut hub, &mut monitor, due - 1), "Scheduled");
        assert_eq!((hub.status("/sync/status"), hub.status("/health/status")), (json!("Synced"), json!("Healthy")));
        let name = NamespacedName::new("argocd", "web");
        let conditions = hub.state.status_inputs(&name, "u1").findings(Millis::from_secs(3_400)).conditions;
        assert_eq!(conditions[0].kind, "StatusOutdated");
        assert!(
            conditions[0].message.starts_with("the status is 40 min old: cluster east connects "),
            "{conditions:?}"
        );

        assert_eq!(phase_at(&mut hub, &mut monitor, due), "Disconnected");
        assert_eq!(hub.status("/health/status"), "Unknown");
        assert_eq!(cluster(&hub)["status"]["silentSince"], "1970-01-01T00:16:40Z");

        hub.connect(1);
        assert_eq!(phase_at(&mut hub, &mut monitor, due + 1), "Connected");
        assert!(hub.state.status_inputs(&name, "u1").findings(hub.clock).conditions.is_empty());
        hub.disconnect(1);
        assert_eq!(phase_at(&mut hub, &mut monitor, due + 1_000), "Scheduled");
    }
}

#[test]
fn a_last_contact_in_the_future_allows_no_absence() {
    let (mut hub, mut monitor) = (Hub::running(true), monitor());
    set_metadata(&mut hub, "annotations", json!({"windlass.io/connect-every": "1h"}));
    assert_eq!(phase_at(&mut hub, &mut monitor, 1_001), "Scheduled");
    // The hub's clock is set back to before the last contact, which was at 1,000 s.
    hub.state.meta_mut().wall = Millis(0);
    hub.clock = Millis::from_secs(100);
    hub.listen(&mut monitor, 20_000..20_010);
    assert_eq!(at(&cluster(&hub), "/status/phase"), "Disconnected");
}

#[test]
fn a_changed_schedule_applies_to_the_current_absence() {
    let (mut hub, mut monitor) = (Hub::running(true), monitor());
    assert_eq!(phase_at(&mut hub, &mut monitor, 2_000), "Disconnected");
    for (second, every, expected) in
        [(2_001, "1h", "Scheduled"), (2_002, "5m", "Disconnected"), (2_003, "24h", "Scheduled")]
    {
        set_metadata(&mut hub, "annotations", json!({"windlass.io/connect-every": every}));
        assert_eq!(phase_at(&mut hub, &mut monitor, second), expected, "{every}");
        assert_eq!(cluster(&hub)["status"]["lastTransitionTime"], "1970-01-01T00:16:40Z");
    }
    set_metadata(&mut hub, "annotations", json!({"windlass.io/connect-every": "daily"}));
    assert_eq!(phase_at(&mut hub, &mut monitor, 2_004), "Disconnected");
    assert!(at(&cluster(&hub), "/status/scheduleError").contains("connect-every"));
}

fn report_version(hub: &mut Hub, version: &str) {
    let facts = windlass_formats::json::Json(json!({"kubernetesVersion": version}));
    let sessions = vec![SessionChange::Facts { cluster: CLUSTER.to_owned(), facts }];
    hub.apply(Command::Batch { hub: 1, sessions, receipts: Vec::new() }).unwrap();
}

fn version_label(hub: &Hub) -> Option<&str> {
    hub.state.object(&east()).unwrap().labels.get(KUBERNETES_VERSION_LABEL).map(String::as_str)
}

#[test]
fn the_version_label_follows_the_agent_and_survives_writes() {
    let mut hub = Hub::new();
    report_version(&mut hub, "v1.31.2+k3s1");
    assert_eq!(version_label(&hub), None, "the label must be requested");
    let request = json!({AUTO_LABEL_CLUSTER_INFO_LABEL: "true"});
    for (reported, expected) in
        [("v1.31.2+k3s1", "v1.31.2"), ("v1.32.0-eks-7f9249a", "v1.32.0"), ("", "v1.32.0"), ("not a label", "v1.32.0")]
    {
        report_version(&mut hub, reported);
        set_metadata(&mut hub, "labels", request.clone());
        assert_eq!(version_label(&hub), Some(expected), "{reported}");
    }
    report_version(&mut hub, "v1.33.1");
    assert_eq!(version_label(&hub), Some("v1.33.1"));
}

#[test]
fn schedules_and_version_labels_take_effect_with_state_version_7() {
    let mut hub = Hub::at_version(6);
    set_metadata(&mut hub, "labels", json!({AUTO_LABEL_CLUSTER_INFO_LABEL: "true"}));
    set_metadata(&mut hub, "annotations", json!({"windlass.io/connect-every": "1h"}));
    report_version(&mut hub, "v1.31.2");
    assert_eq!((version_label(&hub), at(&cluster(&hub), "/status/phase")), (None, "Disconnected"));
    hub.apply(Command::RaiseVersion { version: 7 }).unwrap();
    assert_eq!((version_label(&hub), at(&cluster(&hub), "/status/phase")), (Some("v1.31.2"), "Scheduled"));
}
