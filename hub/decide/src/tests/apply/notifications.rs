//! Tests of the stored notification records.

use crate::status::ComputedConditions as _;
use windlass_hub_core::notifications::{
    Destination, MessageHeader, NOTIFICATION_WARNING, NOTIFICATIONS_CONFIG_MAP, NotificationWrite, QueueSize,
    QueuedMessage, Subject, SubjectRecord,
};

use super::*;

fn shop() -> Subject {
    Subject::Object(ObjectKey::new(Kind::Application, "argocd", "shop"))
}

fn message(number: u64, content: Option<&str>) -> NotificationWrite {
    let header = MessageHeader {
        subject: shop(),
        uid: "u1".to_owned(),
        project: "default".to_owned(),
        trigger: "on-deployed".to_owned(),
        created_at: Millis(1),
        attempts: 0,
        error: String::new(),
    };
    let message = content.map(|content| QueuedMessage { header, queued_at: Millis(0), content: content.into() });
    NotificationWrite::Message(Destination::default(), number, message)
}

#[test]
fn a_batch_of_an_earlier_leader_is_rejected_and_a_snapshot_keeps_the_queue() {
    let mut hub = Hub::new();
    let writes = vec![message(1, Some("one")), message(2, Some("two")), message(2, Some("second")), message(1, None)];
    hub.apply(Command::Notifications { serial: 0, writes }).unwrap();
    let late = hub.apply(Command::Notifications { serial: 0, writes: vec![message(3, Some("late"))] });
    assert!(matches!(late, Err(Rejection::Precondition(_))));

    let mut records = Vec::new();
    snapshot::write::<snapshot::SnapshotError>(&hub.state, |record| {
        records.push(record);
        Ok(())
    })
    .unwrap();
    let restored = snapshot::read(records.iter().map(Vec::as_slice)).unwrap();
    let sizes: Vec<_> = restored.notifications().destinations().map(|(_, size)| size).collect();
    assert_eq!(sizes, [QueueSize { messages: 1, bytes: 6 }]);
    assert_eq!(restored.notifications().progress().serial, 1);
}

#[test]
fn only_a_changed_warning_raises_the_resource_version() {
    let mut hub = Hub::new();
    hub.application("shop", "u1", &[]);
    let mut store = |serial, record| {
        let before = hub.state.meta().revision;
        hub.apply(Command::Notifications { serial, writes: vec![NotificationWrite::Subject(shop(), record)] }).unwrap();
        let conditions =
            hub.state.status_inputs(&NamespacedName::new("argocd", "shop"), "u1").findings(Millis(0)).conditions;
        (hub.state.meta().revision > before, conditions.iter().any(|it| it.kind == NOTIFICATION_WARNING))
    };
    let quiet = SubjectRecord { uid: "u1".to_owned(), keys: [("k".to_owned(), 1)].into(), ..Default::default() };
    assert_eq!(store(0, Some(quiet.clone())), (false, false));
    assert_eq!(store(1, Some(SubjectRecord { problems: vec!["no such service".to_owned()], ..quiet })), (true, true));
    assert_eq!(store(2, None), (true, false));
}

#[test]
fn an_upgrade_sets_a_baseline_only_if_settings_are_stored() {
    for has_settings in [false, true] {
        let mut hub = Hub::at_version(6);
        if has_settings {
            let metadata = json!({"name": NOTIFICATIONS_CONFIG_MAP, "namespace": "argocd"});
            let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
            hub.create(Kind::ConfigMap, "argocd", NOTIFICATIONS_CONFIG_MAP, "cm", settings).unwrap();
        }
        assert!(hub.apply(Command::Notifications { serial: 0, writes: Vec::new() }).is_err());
        hub.apply(Command::RaiseVersion { version: 7 }).unwrap();
        assert_eq!(hub.state.notifications().progress().baseline, has_settings.then_some(hub.state.meta().revision));
    }
}
