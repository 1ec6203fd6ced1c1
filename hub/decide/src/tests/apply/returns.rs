//! Tests of an Application that returns to a cluster before the agent has reported its departure.

use windlass_protocol::message::Delta;

use super::*;

fn ended() -> Receipt {
    Receipt::Ended { application: NamespacedName::new("argocd", "web"), uid: "u1".to_owned(), kept: String::new() }
}

/// Returns a hub whose Application `web` has moved to another cluster.
fn moved() -> Hub {
    let mut hub = Hub::new();
    let west = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "west"}});
    hub.create(Kind::Cluster, "", "west", "west-uid", west).unwrap();
    hub.application("web", "u1", &[RESOURCES_FINALIZER]);
    hub.target("web", "u1", "v1", true).unwrap();
    let away = TargetChange { cluster: Some("west-uid".to_owned()), ..change("web", "u1", "v1", true) };
    hub.activate(NamespacedName::new("argocd", "away"), ObjectKey::application(&away.application), away).unwrap();
    hub
}

/// Returns a hub whose Application `web` has moved to another cluster and back.
fn returned() -> Hub {
    let mut hub = moved();
    hub.target("web", "u1", "v1", true).unwrap();
    let (incarnation, up_to) = (Incarnation(1), ReceiptSeq(1));
    hub.apply(Command::Receipts { cluster: "west-uid".to_owned(), incarnation, up_to, receipts: vec![ended()] })
        .unwrap();
    assert_eq!(hub.state.cluster(CLUSTER).unwrap().tombstones.len(), 1);
    hub
}

/// Reports a finished deletion for an agent that has received everything, and returns the hub's next message.
fn report_end(hub: &mut Hub, seq: u64) -> Delta {
    let received = hub.generation();
    hub.receipts(seq, ended()).unwrap();
    desired::delta(&hub.state, CLUSTER, hub.state.meta().epoch, received).remove(0)
}

#[test]
fn the_report_of_a_departure_does_not_end_a_later_deletion() {
    let mut hub = returned();
    hub.delete("web");
    let cascades = Vec::from_iter(report_end(&mut hub, 1).tombstones.iter().map(|it| it.cascade));
    assert_eq!(cascades, [Cascade::Background], "the agent gets the deletion again");
    assert!(hub.object("web").is_some(), "the deletion waits for its own report");
    assert_eq!(hub.state.endings_of(CLUSTER).count(), 1, "the deletion keeps its hooks");

    assert_eq!(report_end(&mut hub, 2).known, None, "nothing is left to send again");
    assert!(hub.state.cluster(CLUSTER).unwrap().tombstones.is_empty());
    assert_eq!(hub.state.endings_of(CLUSTER).count(), 0);
}

#[test]
fn an_application_that_returns_during_its_departure_is_sent_again() {
    let next = report_end(&mut returned(), 1);
    assert_eq!((next.assignments.len(), next.tombstones.len()), (1, 0));
}

#[test]
fn an_application_lists_the_resources_in_its_former_cluster_until_it_returns() {
    use crate::status::ComputedConditions as _;

    let warnings = |hub: &Hub, now: Millis| {
        let found = hub.state.status_inputs(&NamespacedName::new("argocd", "web"), "u1").findings(now).conditions;
        let is_former = |kind: &str| kind == windlass_model::status::conditions::FORMER_CLUSTER_WARNING;
        Vec::from_iter(found.into_iter().filter(|it| is_former(&it.kind)).map(|it| it.message))
    };
    let mut hub = moved();
    assert_eq!(warnings(&hub, Millis(0)).len(), 1, "the former agent may never respond");
    let application = NamespacedName::new("argocd", "web");
    hub.receipts(1, Receipt::Ended { application, uid: "u1".to_owned(), kept: "Service a/b".to_owned() }).unwrap();
    assert!(warnings(&hub, Millis(0))[0].contains("Service a/b"));
    assert!(warnings(&hub, Millis(u64::MAX)).is_empty());
    hub.target("web", "u1", "v1", true).unwrap();
    assert!(!warnings(&hub, Millis(0)).concat().contains("Service a/b"));
}
