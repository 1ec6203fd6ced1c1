//! Tests of a restore that leaves out the notifications.

use windlass_hub_core::{
    command::ENVELOPE_OBJECTS_MAX,
    notifications::{
        Destination, IncidentRecord, MessageHeader, NOTIFICATIONS_CONFIG_MAP, NotificationWrite, QueuedMessage,
        Subject, ThreadRecord,
    },
};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_without_notifications_has_no_service_and_nothing_to_send_or_resolve() {
    let mut world = World::new();
    world.apply(Command::RaiseVersion { version: windlass_hub_core::STATE_VERSION });
    for namespace in ["argocd", "default"] {
        let metadata = json!({"name": NOTIFICATIONS_CONFIG_MAP, "namespace": namespace});
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"service.alertmanager": "{}"}});
        world.create(Kind::ConfigMap, namespace, NOTIFICATIONS_CONFIG_MAP, namespace, &body);
    }
    let (to, text) = (Destination::default, String::new);
    let (subject, created_at) = (Subject::Backup, NOW);
    let header = MessageHeader {
        subject,
        uid: text(),
        project: text(),
        trigger: text(),
        created_at,
        attempts: 0,
        error: text(),
    };
    let writes = vec![
        NotificationWrite::Message(to(), 0, Some(QueuedMessage { header, queued_at: NOW, content: "".into() })),
        NotificationWrite::incident(Subject::Backup, to(), Some(IncidentRecord::default())),
    ];
    world.apply(Command::Notifications { serial: 0, writes });
    let thread = |key: usize| {
        NotificationWrite::Thread(to(), key.to_string(), Some(ThreadRecord { value: text(), used_at: NOW }))
    };
    world.apply(Command::Notifications { serial: 1, writes: (0..ENVELOPE_OBJECTS_MAX).map(thread).collect() });

    let file = world.file().0;
    for (name, omits_notifications, expected) in
        [("same", false, [2, 1, 1, ENVELOPE_OBJECTS_MAX, 1]), ("copy", true, [0; 5])]
    {
        let (config, options) =
            (world.target(name), RestoreOptions { omits_notifications, ..RestoreOptions::default() });
        restore(&config, &world.sealer, file.as_slice(), options, NOW).unwrap();
        let (state, raft) = started(&config).await;
        let services = state
            .objects(Kind::ConfigMap, None)
            .filter(|(_, it)| it.value()["data"]["service.alertmanager"].is_string());
        let records = state.notifications();
        let (incidents, threads) = (records.incidents().len(), records.threads().len());
        assert_eq!([services.count(), records.pending(), incidents, threads, records.review().iter().len()], expected);
        raft.shutdown().await;
    }
}
