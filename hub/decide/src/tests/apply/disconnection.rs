//! Tests of the heartbeat timeout: the last report of a disconnected cluster is not shown as its current status.

use crate::status::add_computed_conditions;

use super::*;
use crate::planner::ReachabilityMonitor;

const LIMIT: Millis = Millis::from_secs(90);

impl Hub {
    pub(crate) fn connect(&mut self, incarnation: u64) {
        let (cluster, incarnation) = (CLUSTER.to_owned(), Incarnation(incarnation));
        let connected = SessionChange::Connected { cluster, incarnation, serial: [9; 16] };
        self.apply(Command::Batch { hub: 1, sessions: vec![connected], receipts: Vec::new() }).unwrap();
    }

    pub(crate) fn disconnect(&mut self, incarnation: u64) {
        let (cluster, incarnation) = (CLUSTER.to_owned(), Incarnation(incarnation));
        let gone = SessionChange::Disconnected { cluster, incarnation };
        self.apply(Command::Batch { hub: 1, sessions: vec![gone], receipts: Vec::new() }).unwrap();
    }

    /// Runs the leader's heartbeat check once a second, and returns the second at which it first changed something.
    pub(super) fn listen(&mut self, listener: &mut ReachabilityMonitor, seconds: std::ops::Range<u64>) -> Option<u64> {
        for second in seconds {
            let commands = listener.poll(&self.state, &rules::Hourly, Millis::from_secs(second));
            let is_news = !commands.is_empty();
            commands.into_iter().for_each(|command| drop(self.apply(command).unwrap()));
            if is_news {
                return Some(second);
            }
        }
        None
    }
}

#[test]
fn applications_of_a_disconnected_cluster_are_unknown_until_it_reconnects() {
    let mut hub = Hub::running(true);
    hub.connect(1);
    let mut listener = ReachabilityMonitor::new(LIMIT);
    assert_eq!(hub.listen(&mut listener, 0..1_000), None, "a connected agent need not send reports");
    hub.disconnect(1);
    // A lost session is detected 16 s after the last contact.
    assert_eq!(hub.listen(&mut listener, 1_000..2_000), Some(1_074));
    let changes = hub.effects.iter().filter(|effect| matches!(effect, Effect::Object(_))).count();
    assert_eq!(changes, 2, "the Application and its cluster, in one entry");
    assert_eq!((hub.status("/sync/status"), hub.status("/health/status")), (json!("Unknown"), json!("Unknown")));
    let since = "no word from the agent of cluster east since 1970-01-01T00:16:40Z";
    assert_eq!(hub.status("/health/message"), since);
    let name = NamespacedName::new("argocd", "web");
    let mut read = hub.object("web").unwrap();
    add_computed_conditions(&mut read, &hub.state.status_inputs(&name, "u1"), Millis::from_secs(1_240));
    let message = at(&read, "/status/conditions/0/message");
    assert!(message.starts_with(since) && message.contains("4 min"), "{message}");
    assert_eq!(read["status"]["conditions"][0]["type"], "ComparisonError");
    let cluster = hub.state.object(&ObjectKey::new(Kind::Cluster, "", "east")).unwrap().value();
    assert_eq!(cluster["status"]["silentSince"], "1970-01-01T00:16:40Z");

    // An ApplicationSet's status shows the same health for its Applications.
    assert_eq!(hub.state.status_inputs(&name, "u1").health(), HealthStatus::Unknown);
    hub.operate(json!({"sync": {}}));
    assert_eq!(hub.status("/operationState/message"), format!("waiting for the agent of cluster east: {since}"));

    hub.connect(1);
    assert_eq!(hub.status("/sync/status"), "Unknown", "the agent's reports have not arrived yet");
    hub.receipt(2, "web", "v1", HealthStatus::Degraded).unwrap();
    assert_eq!(hub.status("/health/status"), "Unknown");
    assert_eq!(hub.listen(&mut listener, 2_000..2_100), Some(2_001));
    assert_eq!((hub.status("/sync/status"), hub.status("/health/status")), (json!("Synced"), json!("Degraded")));
    assert_eq!(hub.status("/operationState/message"), "waiting for the agent of cluster east");
}

#[test]
fn a_new_agent_process_must_report_every_application_again() {
    let mut hub = Hub::running(true);
    hub.application("shop", "u2", &[]);
    hub.target("shop", "u2", "v1", true).unwrap();
    hub.receipt(2, "shop", "v1", HealthStatus::Healthy).unwrap();
    let mut listener = ReachabilityMonitor::new(LIMIT);
    hub.listen(&mut listener, 0..100).unwrap();
    hub.connect(2);
    let name = NamespacedName::new("argocd", "web");
    let known = hub.state.assignment(&name).unwrap().receipt.clone().unwrap();
    let fresh = AssignmentReceipt { sync: SyncStatus::Synced, health: HealthStatus::Healthy, ..known };
    let (incarnation, up_to) = (Incarnation(2), ReceiptSeq(1));
    let receipts = vec![Receipt::V1(fresh)];
    hub.apply(Command::Receipts { cluster: CLUSTER.to_owned(), incarnation, up_to, receipts }).unwrap();
    hub.listen(&mut listener, 100..200).unwrap();
    assert_eq!(hub.status("/health/status"), "Healthy");
    let shop = hub.object("shop").unwrap();
    assert_eq!((at(&shop, "/status/sync/status"), at(&shop, "/status/health/status")), ("Unknown", "Unknown"));
}

#[test]
fn a_deleting_application_on_a_disconnected_cluster_is_unknown() {
    let mut hub = Hub::running(true);
    hub.application("old", "o", &[RESOURCES_FINALIZER]);
    hub.target("old", "o", "v1", true).unwrap();
    hub.connect(1);
    hub.receipt(2, "old", "v1", HealthStatus::Healthy).unwrap();
    let mut listener = ReachabilityMonitor::new(LIMIT);
    hub.listen(&mut listener, 0..10);
    hub.delete("old");
    let health = |hub: &Hub| hub.object("old").unwrap()["status"]["health"]["status"].clone();
    assert_eq!(health(&hub), "Healthy");
    hub.disconnect(1);
    hub.listen(&mut listener, 10..200).unwrap();
    assert_eq!(health(&hub), "Unknown");
    let conditions = hub.object("old").unwrap()["status"]["conditions"].to_string();
    assert!(conditions.contains("AgentUnreachable"), "{conditions}");
}

#[test]
fn a_deletion_on_an_air_gapped_cluster_waits_for_a_report() {
    let mut hub = Hub::running(true);
    hub.application("old", "o", &[RESOURCES_FINALIZER]);
    hub.target("old", "o", "v1", true).unwrap();
    hub.connect(1);
    hub.receipt(2, "old", "v1", HealthStatus::Healthy).unwrap();
    hub.disconnect(1);
    hub.delete("old");
    for (is_air_gapped, reason) in [(true, "AwaitingReport"), (false, "AgentUnreachable")] {
        let key = ObjectKey::new(Kind::Cluster, "", "east");
        let mut cluster = hub.state.object(&key).unwrap().value();
        cluster["spec"] = json!({"airGapped": is_air_gapped});
        let write = Write::Replace { key, part: Part::Main, body: cluster.to_string(), sealed: None };
        hub.apply(Command::Write { writes: vec![write] }).unwrap();
        let application = hub.object("old").unwrap();
        assert!(at(&application, "/status/conditions/0/message").starts_with(reason), "{application}");
    }
}

#[test]
fn a_new_leader_starts_the_heartbeat_timeout_at_its_first_check() {
    let mut hub = Hub::running(true);
    let mut first = ReachabilityMonitor::new(LIMIT);
    assert_eq!(hub.listen(&mut first, 0..70), None);
    assert_eq!(hub.listen(&mut ReachabilityMonitor::new(LIMIT), 70..144), None);
    // A reconnection also restarts the timeout.
    hub.connect(1);
    hub.listen(&mut first, 70..71);
    hub.disconnect(1);
    assert_eq!(hub.listen(&mut first, 71..200), Some(145));
    // A cluster that was never enrolled has no heartbeat timeout.
    let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "new"}});
    hub.create(Kind::Cluster, "", "new", "new-uid", cluster).unwrap();
    assert_eq!(hub.listen(&mut first, 200..1_000), None);
    let mut short = ReachabilityMonitor::new(Millis::from_secs(10));
    hub.connect(2);
    hub.listen(&mut first, 1_000..1_010).unwrap();
    hub.disconnect(2);
    assert_eq!(hub.listen(&mut short, 0..100), Some(5));
}

#[test]
fn polls_of_changed_clusters_at_deadlines_equal_continuous_full_polls() {
    // Each bit tells whether the agent is connected in one period of 40 s.
    for (sessions, has_schedule) in (0..64_u64).flat_map(|sessions| [(sessions, false), (sessions, true)]) {
        let mut hub = Hub::running(true);
        if has_schedule {
            let key = ObjectKey::new(Kind::Cluster, "", "east");
            let mut body = hub.state.object(&key).unwrap().value();
            body["metadata"]["annotations"] = json!({windlass_model::site::CONNECT_EVERY_ANNOTATION: "1m"});
            let (part, body) = (Part::Main, body.to_string());
            hub.apply(Command::Write { writes: vec![Write::Replace { key, part, body, sealed: None }] }).unwrap();
        }
        hub.connect(1);
        let (mut full, mut indexed) = (ReachabilityMonitor::new(LIMIT), ReachabilityMonitor::new(LIMIT));
        let mut changed = std::collections::BTreeSet::new();
        for second in 0..240 {
            let mut commands = Vec::new();
            let now = Millis::from_secs(second);
            let is_connected = (sessions >> (second / 40)) & 1 == 1;
            if is_connected == hub.state.has_no_session(CLUSTER) {
                if is_connected {
                    hub.connect(1)
                } else {
                    hub.disconnect(1)
                }
                changed.extend(hub.effects.iter().filter_map(|effect| match effect {
                    Effect::Object(change) if change.kind() == Kind::Cluster => Some(change.object.uid.clone()),
                    _ => None,
                }));
            }
            // Other commands also start polls, and only commands advance the time of a schedule.
            if second % 7 == 0 {
                hub.clock = hub.clock.plus(Millis::from_secs(7));
                hub.apply(Command::Tick { elapsed: Millis::from_secs(7) }).unwrap();
            }
            if second % 7 == 0 || !changed.is_empty() || indexed.next_deadline().is_some_and(|due| due <= now) {
                commands = indexed.poll_changed(&hub.state, &rules::Hourly, now, std::mem::take(&mut changed));
            }
            assert_eq!(commands, full.poll(&hub.state, &rules::Hourly, now), "{sessions:06b} at {second} s");
            commands.into_iter().for_each(|command| drop(hub.apply(command).unwrap()));
            // The agent has left at 40 s, and its schedule allows 75 s before the timeout starts.
            if sessions == 1 && matches!(second, 150 | 230) {
                assert_eq!(hub.state.silent(CLUSTER).is_some(), second == 230 || !has_schedule, "at {second} s");
            }
        }
    }
}
