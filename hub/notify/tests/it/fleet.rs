//! Fleet events, their subscribers and their built-in templates.

use windlass_notify::{
    EventSubject, FleetEvent, Notification, RolloutInfo, Rules, Scope, Secrets, Settings, services::IncidentAction,
};

use crate::harness::{NOTE, NOTHING, NOW, Timeline, deliveries, healthy, map, render, settings};

const SLACK: (&str, &str) = ("service.slack", "token: t");

fn rollout() -> RolloutInfo {
    let [namespace, name, owner, revision] = ["team", "shop-7", "shop", "c2"].map(str::to_owned);
    RolloutInfo { namespace, name, owner, revision, applications: 2000, clusters: 1000 }
}

fn events() -> [FleetEvent; 15] {
    [
        FleetEvent::ApprovalNeeded { rollout: rollout(), step: "live".into(), changes: "1 Deployment\n".into() },
        FleetEvent::RolloutSucceeded { rollout: rollout() },
        FleetEvent::RolloutRolledBack { rollout: rollout(), cause: "shop-oslo is degraded".into() },
        FleetEvent::DecisionNeeded { rollout: rollout(), cause: "shop-oslo is degraded".into() },
        FleetEvent::DeletionAwaitingApproval {
            namespace: "team".into(),
            name: "shop".into(),
            reason: "9 of 10".into(),
        },
        FleetEvent::ClusterDisconnected { cluster: "oslo".into() },
        FleetEvent::ClusterReconnected { cluster: "oslo".into(), removed: false, air_gapped: false },
        FleetEvent::HubDown { hub: "b".into() },
        FleetEvent::HubRecovered { hub: "b".into(), removed: true },
        FleetEvent::BackupFailed { error: "disk full".into() },
        FleetEvent::BackupRecovered,
        FleetEvent::HubProblem { hub: "b".into(), reason: "DiskSpace".into(), message: "free some space".into() },
        FleetEvent::HubProblemResolved { hub: "b".into(), reason: "DiskSpace".into(), removed: false },
        FleetEvent::FreezeStarted {
            id: "f1".into(),
            freeze: windlass_notify::FreezeInfo { unconfirmed: vec!["oslo".into()], ..Default::default() },
        },
        FleetEvent::FreezeEnded { id: "f1".into() },
    ]
}

fn subscription(triggers: &[&str]) -> String {
    format!("[{{recipients: ['slack:ops'], triggers: {triggers:?}}}]")
}

fn announce(central: &Settings, event: &FleetEvent, subject: &EventSubject) -> Vec<Notification> {
    Rules { central, tenant: None }.announce(event, subject, NOW).notifications
}

#[test]
fn every_event_is_one_message_with_a_link() {
    let all = subscription(&events().map(|event| event.trigger()));
    let settings = settings(&[SLACK, ("subscriptions", &all), ("context", "argocdUrl: https://hub.example.com")]);
    assert_eq!(settings.problems(), []);
    let texts = events().map(|event| {
        let sent = announce(&settings, &event, &EventSubject::default());
        assert_eq!(deliveries(&sent), [format!("{} slack:ops", event.trigger())]);
        render(&settings, &sent[0])
    });
    assert!(
        texts.iter().all(|text| text.contains("\nhttps://hub.example.com/") && !text.contains("<no value>")),
        "{texts:?}"
    );
    assert_eq!(
        texts[0],
        "Rollout shop-7 is waiting for approval of step live.\nApplications: 2000, clusters: 1000\nRevision: c2\n\
         Changes:\n1 Deployment\nTo approve it, run: windlass rollout approve team/shop-7\n\
         https://hub.example.com/rollouts/team/shop-7"
    );
    assert!(texts[2].contains("Cause: shop-oslo is degraded"));
    assert!(
        texts[3]
            .contains("Cause: shop-oslo is degraded\nTo see your options, run: windlass rollout explain team/shop-7")
    );
    assert!(texts[6].contains("oslo is connected again.") && texts[8].contains("hub b was removed."));
    assert_eq!(Timeline::new(settings).triggers(healthy()), NOTHING);
}

#[test]
fn a_cluster_that_became_air_gapped_is_not_called_connected() {
    let settings = settings(&[SLACK, ("subscriptions", &subscription(&["on-cluster-disconnected"]))]);
    let event = FleetEvent::ClusterReconnected { cluster: "oslo".into(), removed: false, air_gapped: true };
    let sent = announce(&settings, &event, &EventSubject::default());
    assert_eq!(render(&settings, &sent[0]), "Resolved: cluster oslo is now air-gapped.");
}

#[test]
fn subscribers_of_an_incident_receive_its_recovery() {
    for pair in events()[5..].chunks(2) {
        let settings = settings(&[SLACK, ("subscriptions", &subscription(&[pair[0].trigger()]))]);
        let sent: Vec<_> =
            events().iter().flat_map(|event| announce(&settings, event, &EventSubject::default())).collect();
        let incidents: Vec<_> = sent.into_iter().filter_map(|notification| notification.incident).collect();
        assert_eq!(
            Vec::from_iter(incidents.iter().map(|one| one.action)),
            [IncidentAction::Open, IncidentAction::Resolve]
        );
        assert_eq!(incidents[0].key, incidents[1].key);
    }
}

#[test]
fn selectors_annotations_and_conditions_filter_events() {
    let global = "[{recipients: ['slack:ops'], triggers: [on-rollout-succeeded], selector: stage=live}]";
    let trigger = ("trigger.on-rollout-succeeded", "[{when: event.rollout.clusters > 10, send: [rollout-succeeded]}]");
    let settings = settings(&[SLACK, ("subscriptions", global), trigger]);
    let annotations = vec![map(&[("notifications.argoproj.io/subscribe.on-rollout-succeeded.slack", "team")])];
    let mut subject = EventSubject { annotations, ..EventSubject::default() };
    let large = FleetEvent::RolloutSucceeded { rollout: rollout() };
    assert_eq!(deliveries(&announce(&settings, &large, &subject)), ["on-rollout-succeeded slack:team"]);
    subject.labels = map(&[("stage", "live")]);
    assert_eq!(announce(&settings, &large, &subject).len(), 2);
    let small = FleetEvent::RolloutSucceeded { rollout: RolloutInfo { clusters: 1, ..rollout() } };
    assert_eq!(announce(&settings, &small, &subject), []);
}

#[test]
fn a_trigger_that_reads_the_application_stays_an_application_trigger() {
    let trigger = ("trigger.on-rollout-succeeded", "[{when: app != nil, send: [note]}]");
    let settings = settings(&[SLACK, NOTE, trigger, ("subscriptions", &subscription(&["on-rollout-succeeded"]))]);
    assert_eq!(announce(&settings, &events()[1], &EventSubject::default()), []);
    assert_eq!(Timeline::new(settings).triggers(healthy()), ["on-rollout-succeeded"]);
}

#[test]
fn tenants_receive_only_the_events_of_their_namespace() {
    let data = map(&[SLACK, ("subscriptions", &subscription(&events().map(|event| event.trigger())))]);
    let central = settings(&[]);
    for (namespace, count) in [("team", 5), ("other", 0), ("", 0)] {
        let tenant = Settings::parse(Scope::Tenant { namespace: namespace.to_owned() }, &data, &Secrets::new());
        let rules = Rules { central: &central, tenant: Some(&tenant) };
        let sent = events().map(|event| rules.announce(&event, &EventSubject::default(), NOW).notifications);
        assert_eq!(sent.concat().len(), count, "{namespace}");
    }
}
