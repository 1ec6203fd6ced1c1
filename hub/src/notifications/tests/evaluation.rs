//! Tests of which changes of the replicated state are announced, across leader changes and an upgrade.

mod incidents;

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_decide::{
    hubs::fitness::{HubFacts, LocalFacts},
    rollouts::PendingChange,
    status::ComputedConditions as _,
};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Effect, Envelope, ObjectKey, ObjectRecord, STATE_VERSION, State,
    command::{HubAnnouncement, Part, Write},
    notifications::{NOTIFICATION_WARNING, NotificationWrite},
};
use windlass_hub_state::{events::EventRing, sealing::Sealer};
use windlass_model::{
    ids::{Digest, NamespacedName, RequestId},
    resource::Kind,
};
use windlass_notify::{AppDetails, CONFIG_MAP, CommitMetadata, FleetEvent, LookupError, NoRepository, Repository};

use crate::notifications::{
    NotificationCounters,
    evaluator::{Evaluator, Inputs, RecentChanges},
    fleet::{Signal, backup_key, event_subject, rollout},
    hubs::{HubIncidents, HubWatch},
    outbox::Outbox,
    sources::Sources,
};

const WALL: Millis = Millis::from_secs(1_800_000_000);
const SUBSCRIBE: &str = "notifications.argoproj.io/subscribe";

struct StoredOnly(Sealer);

impl Repository for StoredOnly {
    fn commit_metadata(&self, application: &Value, revision: &str) -> Result<CommitMetadata, LookupError> {
        NoRepository.commit_metadata(application, revision)
    }

    fn app_details(&self, application: &Value) -> Result<AppDetails, LookupError> {
        NoRepository.app_details(application)
    }
}

impl Sources for StoredOnly {
    fn sealer(&self) -> &Sealer {
        &self.0
    }

    /// Returns the stored object, with the health that its label `health` names.
    fn application(&self, _: &State, _: &ObjectKey, record: &ObjectRecord) -> Value {
        let mut object = record.value();
        if let Some(health) = record.labels.get("health") {
            object["status"] = json!({"health": {"status": health}});
        }
        object
    }

    fn summarize(&self, _: &[PendingChange]) -> String {
        String::new()
    }

    fn finished_lookups(&self) -> u64 {
        0
    }
}

/// A replicated state and a leader that evaluates it on request.
#[derive(Default)]
struct Hub {
    state: State,
    ring: EventRing,
    evaluator: Option<Evaluator>,
    incidents: HubIncidents,
    requests: u128,
    now: Millis,
}

/// Returns settings whose trigger `red` is true while an Application has the label `color: red`.
fn settings(subscriptions: &[&str]) -> Value {
    let mut data = json!({
        "service.webhook.hook": "url: http://127.0.0.1:1/",
        "template.plain": "message: text",
        "trigger.red": "- when: app.metadata.labels.color == 'red'\n  send: [plain]",
        "trigger.synced": "- when: app.status?.operationState?.phase == 'Succeeded'\n  send: [plain]",
    });
    if !subscriptions.is_empty() {
        data["subscriptions"] = json!(json!([{"recipients": ["hook"], "triggers": subscriptions}]).to_string());
    }
    json!({"data": data})
}

impl Hub {
    fn new() -> Self {
        Self::at_version(STATE_VERSION)
    }

    fn at_version(version: u32) -> Self {
        let (mut hub, uids) = (Self::default(), ["1", "2", "3"].map(str::to_owned).to_vec());
        hub.apply(Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids });
        hub.apply(Command::RaiseVersion { version });
        hub
    }

    fn apply(&mut self, command: Command) {
        self.requests += 1;
        let (request, subject, source) = (RequestId(self.requests.to_le_bytes()), "hub".to_owned(), String::new());
        let envelope = Envelope { request, subject, source, proposed_at: WALL, preconditions: Vec::new(), command };
        let applied = self.state.apply(&envelope);
        applied.result.unwrap();
        for effect in applied.effects {
            if let Effect::Object(change) = effect {
                self.ring.push(change);
            }
        }
    }

    fn put(&mut self, key: ObjectKey, part: Part, mut object: Value) {
        let (info, NamespacedName { namespace, name }) = (key.kind.info(), &key.name);
        (object["apiVersion"], object["kind"]) = (json!(info.api_version()), json!(info.name));
        (object["metadata"]["namespace"], object["metadata"]["name"]) = (json!(namespace), json!(name));
        let body = object.to_string();
        let write = match self.state.object(&key) {
            Some(_) => Write::Replace { key, part, body, sealed: None },
            None => Write::Create { key, uid: format!("uid-{}", self.requests), body, sealed: None },
        };
        self.apply(Command::Write { writes: vec![write] });
    }

    fn configure(&mut self, namespace: &str, settings: Value) {
        self.put(ObjectKey::new(Kind::ConfigMap, namespace, CONFIG_MAP), Part::Main, settings);
    }

    fn put_application(&mut self, (namespace, name): (&str, &str), part: Part, mut object: Value) {
        let source = json!({"repoURL": "https://git.example/shop", "path": "."});
        object["spec"] = json!({"project": "default", "source": source, "destination": {"name": "east"}});
        self.put(ObjectKey::new(Kind::Application, namespace, name), part, object);
    }

    fn paint(&mut self, name: &str, color: &str) {
        self.put_application(("argocd", name), Part::Main, json!({"metadata": {"labels": {"color": color}}}));
    }

    /// Runs one pass, and stores its batch unless the leader fails first.
    fn pass(&mut self, is_stored: bool) {
        let state = &self.state;
        let mut evaluator =
            self.evaluator.take().unwrap_or_else(|| Evaluator::new(state, NotificationCounters::default()));
        let inputs = Inputs {
            changes: RecentChanges::read(&self.ring, evaluator.cursor(), state),
            state: Arc::new(state.clone()),
            sources: Arc::new(StoredOnly(Sealer::new(&[7; 32]).unwrap())),
            hubs: self.incidents.clone(),
            now: self.now,
        };
        let mut outbox = Outbox::new(state.notifications(), self.now, WALL);
        evaluator.run(&inputs, &mut outbox);
        if is_stored {
            outbox.into_command().into_iter().for_each(|command| self.apply(command));
            self.evaluator = Some(evaluator);
        }
    }

    /// Evaluates everything, and returns the trigger and subject of each queued message.
    fn queued(&mut self) -> Vec<String> {
        self.pass(true);
        while self.evaluator.as_ref().unwrap().is_behind() {
            self.pass(true);
        }
        let records = self.state.notifications();
        let messages = records.destinations().flat_map(|(to, _)| records.queue(to));
        messages.map(|(_, message)| format!("{} {}", message.header.trigger, message.header.subject)).collect()
    }
}

proptest! {
    #[test]
    fn each_rising_edge_is_queued_once_whenever_the_leader_changes(steps in prop::collection::vec((0..7_u8, 0..2_usize), 1..40)) {
        let mut hub = Hub::new();
        hub.configure("argocd", settings(&["red"]));
        hub.queued();
        let (mut is_red, mut expected) = ([false; 2], Vec::new());
        for (step, index) in steps {
            match step {
                0..=2 => {
                    is_red[index] ^= true;
                    hub.paint(&format!("a{index}"), if is_red[index] { "red" } else { "green" });
                    expected.extend(is_red[index].then(|| format!("red Application argocd/a{index}")));
                }
                3 | 4 => hub.pass(step == 3),
                5 => hub.evaluator = None,
                _ => hub.now = hub.now.plus(Millis::from_secs(700)),
            }
        }
        prop_assert_eq!(hub.queued(), expected);
    }
}

#[test]
fn nothing_is_written_without_a_subscription() {
    let mut hub = Hub::new();
    hub.configure("argocd", settings(&[]));
    hub.queued();
    hub.paint("shop", "red");
    hub.now = Millis::from_secs(700);
    hub.queued();
    assert_eq!(hub.state.notifications().records().count(), 0);

    hub.configure("argocd", settings(&["red"]));
    assert_eq!(hub.queued(), ["red Application argocd/shop"]);
}

#[test]
fn an_upgrade_announces_only_what_happens_after_it() {
    let mut hub = Hub::at_version(6);
    hub.configure("argocd", settings(&["red", "on-backup-failed"]));
    hub.put(backup_key(&State::default()), Part::Main, json!({"data": {"lastError": "the disk is full"}}));
    for (name, color) in [("old", "red"), ("touched", "red"), ("new", "green")] {
        hub.paint(name, color);
    }
    hub.apply(Command::RaiseVersion { version: STATE_VERSION });
    hub.paint("new", "red");
    hub.put_application(("argocd", "touched"), Part::Main, json!({"metadata": {"labels": {"color": "red", "a": "b"}}}));
    assert_eq!(hub.queued(), ["red Application argocd/new"]);
    assert_eq!(hub.state.notifications().progress().baseline, None);
    hub.evaluator = None;
    assert_eq!(hub.queued().len(), 1);
}

#[test]
fn changes_that_are_no_longer_buffered_are_replaced_by_the_current_state() {
    let mut hub = Hub::new();
    hub.configure("argocd", settings(&["red"]));
    hub.queued();
    (0..1_200).for_each(|number| hub.paint(&format!("a{number}"), "red"));
    hub.ring.restart(hub.state.meta().revision);
    assert_eq!(hub.queued().len(), 1_200);
}

#[test]
fn a_sync_that_is_reported_only_when_it_has_finished_fires_again() {
    let mut hub = Hub::new();
    hub.configure("argocd", settings(&["synced"]));
    hub.paint("shop", "green");
    hub.queued();
    for (revision, message) in [("one", "a"), ("one", "b"), ("two", "c")] {
        let (time, result) = (WALL.rfc3339(), json!({"revision": revision}));
        let state = json!({"phase": "Succeeded", "message": message, "startedAt": time, "finishedAt": time, "syncResult": result});
        hub.put_application(("argocd", "shop"), Part::Status, json!({"status": {"operationState": state}}));
    }
    assert_eq!(hub.queued(), ["synced Application argocd/shop"; 2]);
}

#[test]
fn a_new_application_is_not_announced_as_unknown_and_its_removal_is_announced() {
    let mut hub = Hub::new();
    hub.configure("argocd", settings(&["on-sync-status-unknown", "on-deleted"]));
    hub.queued();
    hub.paint("shop", "green");
    hub.apply(Command::Write {
        writes: vec![Write::Delete { key: ObjectKey::new(Kind::Application, "argocd", "shop") }],
    });
    assert_eq!(hub.queued(), ["on-deleted Application argocd/shop"]);
    assert_eq!(hub.state.notifications().subjects().count(), 0);
}

#[test]
fn a_freeze_is_announced_once_its_agents_have_had_time_to_confirm_it() {
    use windlass_hub_core::freeze::{Freeze, FreezeCommand};

    let mut hub = Hub::new();
    hub.configure("argocd", settings(&["on-freeze-started"]));
    hub.queued();
    hub.apply(FreezeCommand::begin("f1".to_owned(), Freeze { reason: "sale".to_owned(), ..Freeze::default() }).into());
    assert_eq!(hub.queued(), [""; 0]);
    let (request, proposed_at) = (RequestId([9; 16]), WALL.plus(Millis::from_secs(5)));
    let (subject, command) = ("hub".to_owned(), Command::Tick { elapsed: Millis::from_secs(5) });
    let tick = Envelope { request, subject, source: String::new(), proposed_at, preconditions: Vec::new(), command };
    hub.state.apply(&tick).result.unwrap();
    hub.queued();
    hub.evaluator = None;
    hub.queued();
    hub.apply(FreezeCommand::End { id: "f1".to_owned() }.into());
    assert_eq!(hub.queued(), ["on-freeze-started Freeze f1", "on-freeze-ended Freeze f1"]);
}

#[test]
fn a_failed_backup_and_its_recovery_are_each_announced_once() {
    let mut hub = Hub::new();
    hub.configure("argocd", settings(&["on-backup-failed"]));
    for error in ["", "the disk is full", "the disk is still full", "", ""] {
        hub.put(backup_key(&State::default()), Part::Main, json!({"data": {"lastError": error}}));
        hub.evaluator = None;
        hub.queued();
    }
    assert_eq!(hub.queued(), ["on-backup-failed Backup", "on-backup-recovered Backup"]);
}

#[test]
fn a_tenant_has_its_own_services_only_with_self_service() {
    let mut hub = Hub::new();
    hub.put(ObjectKey::new(Kind::Namespace, "", "team"), Part::Main, json!({}));
    hub.configure("team", settings(&[]));
    let metadata = json!({"labels": {"color": "red"}, "annotations": {format!("{SUBSCRIBE}.red.hook"): ""}});
    hub.put_application(("team", "shop"), Part::Main, json!({"metadata": metadata}));
    let has_warning = |hub: &Hub| {
        let key = ObjectKey::new(Kind::Application, "team", "shop");
        let inputs = hub.state.status_inputs(&key.name, &hub.state.object(&key).unwrap().uid);
        inputs.findings(WALL).conditions.iter().any(|condition| condition.kind == NOTIFICATION_WARNING)
    };
    assert!(hub.queued().is_empty() && has_warning(&hub));

    let parameters = json!({"data": {"notificationscontroller.selfservice.enabled": "true"}});
    hub.put(ObjectKey::new(Kind::ConfigMap, "argocd", "argocd-cmd-params-cm"), Part::Main, parameters);
    assert_eq!(hub.queued(), ["red Application team/shop"]);
    let tenants: Vec<_> = hub.state.notifications().destinations().map(|(to, _)| to.tenant.as_deref()).collect();
    assert_eq!(tenants, [Some("team")]);
    assert!(!has_warning(&hub));
}

#[test]
fn an_event_without_room_in_the_queue_stays_unannounced_for_that_destination_only() {
    let mut hub = Hub::new();
    let mut settings = settings(&[]);
    let recipients: Vec<String> = (0..50).map(|number| format!("hook:{number}")).chain(["other".to_owned()]).collect();
    settings["data"]["subscriptions"] = json!(json!([{"recipients": recipients, "triggers": ["red"]}]).to_string());
    settings["data"]["service.webhook.other"] = settings["data"]["service.webhook.hook"].clone();
    hub.configure("argocd", settings);
    (0..81).for_each(|number| hub.paint(&format!("a{number}"), "red"));
    assert_eq!(hub.queued().len(), 4_000 + 81);
    let keys: usize = hub.state.notifications().subjects().map(|(_, record)| record.keys.len()).sum();
    assert_eq!(keys, 4_000 + 81);
}

#[test]
fn a_stopped_rollout_needs_a_decision() {
    let (state, name) = (State::default(), NamespacedName::new("argocd", "shop-7"));
    let signal = |wait: &str| {
        let status = json!({"phase": "Degraded", "waitingFor": wait, "stepName": "canary", "message": "it failed"});
        rollout(&state, &name, &json!({"status": status}), false)
    };
    let Signal::Active { event, .. } = signal("Decision") else { panic!("no event") };
    assert!(matches!(event, FleetEvent::DecisionNeeded { cause, .. } if cause == "it failed"));
    assert_eq!(signal("Health"), Signal::Unchanged);
}

#[test]
fn a_lasting_problem_is_announced_once() {
    let both = ["on-hub-problem Hub 1 (DiskSpace)", "on-hub-problem-resolved Hub 1 (DiskSpace)"];
    for (seconds_full, expected) in [(100, &both[..]), (20, &[])] {
        let mut hub = Hub::new();
        let (name, address, software) = <(String, String, String)>::default();
        let record = HubAnnouncement { name, address, agents: Vec::new(), software, state_version: STATE_VERSION };
        hub.apply(Command::AnnounceHub { node: 1, store: [1; 16], key: Digest::of(b"key"), hub: record });
        hub.configure("argocd", settings(&["on-hub-problem"]));
        let mut watch = HubWatch::new(Millis::from_secs(30));
        for second in 0..130 {
            if second == 50 {
                // A new leader.
                (watch, hub.evaluator) = (HubWatch::new(Millis::from_secs(30)), None);
            }
            let local = LocalFacts { disk_available: (second < seconds_full).then_some(0), ..LocalFacts::default() };
            watch.update(Millis::from_secs(second), &hub.state, &HubFacts { node: 1, local, ..HubFacts::default() });
            hub.incidents = watch.incidents();
            hub.queued();
        }
        assert_eq!(hub.queued(), expected, "full for {seconds_full} s");
    }
}

#[test]
fn the_triggers_of_a_namespace_have_a_total_and_postpone_only_themselves() {
    let mut hub = Hub::new();
    let parameters = json!({"data": {"notificationscontroller.selfservice.enabled": "true"}});
    hub.put(ObjectKey::new(Kind::ConfigMap, "argocd", "argocd-cmd-params-cm"), Part::Main, parameters);
    hub.put(ObjectKey::new(Kind::Namespace, "", "team"), Part::Main, json!({}));
    hub.configure("argocd", settings(&["red"]));
    let mut costly = settings(&["red", "slow"]);
    let condition = json!({"when": "any(1..300, any(1..300, # < 0))", "send": ["plain"]});
    costly["data"]["trigger.slow"] = json!(json!(vec![condition; 32]).to_string());
    hub.configure("team", costly);
    hub.queued();
    for name in ["a", "b", "c"] {
        hub.put_application(("team", name), Part::Main, json!({"metadata": {"labels": {"color": "red"}}}));
    }
    let counts = |hub: &mut Hub| {
        hub.queued();
        let queues = || hub.state.notifications().destinations();
        [false, true]
            .map(|own| queues().filter(|(to, _)| to.tenant.is_some() == own).map(|it| it.1.messages).sum::<usize>())
    };
    assert_eq!(counts(&mut hub), [3, 1]);
    let mut records = hub.state.notifications().subjects();
    assert!(records.all(|(_, record)| !record.problems.is_empty()));
    drop(records);
    for _ in 0..8 {
        hub.now = hub.now.plus(Millis::from_secs(10));
        hub.queued();
    }
    assert_eq!(counts(&mut hub), [3, 3]);
}

#[test]
fn a_project_that_floods_a_central_service_leaves_room_for_another() {
    let mut hub = Hub::new();
    hub.put(ObjectKey::new(Kind::AppProject, "argocd", "bank"), Part::Main, json!({"spec": {}}));
    let mut settings = settings(&[]);
    let recipients: Vec<String> = (0..50).map(|number| format!("hook:{number}")).collect();
    settings["data"]["subscriptions"] = json!(json!([{"recipients": recipients, "triggers": ["red"]}]).to_string());
    hub.configure("argocd", settings);
    (0..81).for_each(|number| hub.paint(&format!("a{number}"), "red"));
    assert_eq!(hub.queued().len(), 3_000);
    let object = json!({"metadata": {"labels": {"color": "red"}}, "spec": {"project": "bank"}});
    hub.put(ObjectKey::new(Kind::Application, "argocd", "bank"), Part::Main, object);
    assert_eq!(hub.queued().len(), 3_050);
}

#[test]
fn applications_of_the_same_name_have_their_own_commit_status() {
    let mut hub = Hub::new();
    let data = json!({
        "service.github": "{appID: 1, installationID: 2, privateKey: first}",
        "subscriptions": "[{recipients: [github], triggers: [on-health-degraded]}]",
        "context": "statusPrefix: live",
        // A trigger that reads the details makes the leader request each Application from the sources.
        "trigger.details": "[{when: 'app.status.conditions != nil', send: [app-created]}]",
    });
    hub.configure("argocd", json!({"data": data}));
    hub.queued();
    for namespace in ["a", "b"] {
        hub.put(ObjectKey::new(Kind::Namespace, "", namespace), Part::Main, json!({}));
        hub.put_application((namespace, "shop"), Part::Main, json!({"metadata": {"labels": {"health": "Degraded"}}}));
    }
    hub.queued();
    let records = hub.state.notifications();
    let (to, _) = records.destinations().next().unwrap();
    let settings = hub.evaluator.as_ref().unwrap().settings().of(to).unwrap();
    let label = |content: &str| {
        let prepared = settings.prepare(&serde_json::from_str(content).unwrap(), WALL, Arc::new(NoRepository)).unwrap();
        prepared.message.part["status"]["label"].clone()
    };
    let labels: Vec<Value> = records.queue(to).map(|(_, message)| label(&message.content)).collect();
    assert_eq!(labels, ["live/shop", "live/b/shop"]);
}

#[test]
fn a_templated_project_is_the_one_that_all_applications_share() {
    let (mut hub, key) = (Hub::new(), ObjectKey::new(Kind::ApplicationSet, "argocd", "shop"));
    hub.put(key.clone(), Part::Main, json!({"spec": {"template": {"spec": {"project": "{{project}}"}}}}));
    let set = hub.state.object(&key).unwrap().value();
    let owner =
        json!({"apiVersion": set["apiVersion"], "kind": set["kind"], "name": "shop", "uid": set["metadata"]["uid"]});
    assert_eq!(event_subject(&hub.state, &key, &set).project, "");
    for (project, expected) in [("team", "team"), ("bank", "")] {
        let object = json!({"metadata": {"ownerReferences": [owner]}, "spec": {"project": project}});
        hub.put(ObjectKey::new(Kind::Application, "argocd", project), Part::Main, object);
        assert_eq!(event_subject(&hub.state, &key, &set).project, expected);
    }
}

#[test]
fn commit_statuses_are_repeated_once_after_an_upgrade_and_leave_room_for_new_ones() {
    let mut hub = Hub::new();
    let data = json!({
        "service.github": "{appID: 1, installationID: 2, privateKey: first}",
        "subscriptions": "[{recipients: [github], triggers: [on-health-degraded]}]",
        "trigger.details": "[{when: 'app.status.conditions != nil', send: [app-created]}]",
    });
    hub.configure("argocd", json!({"data": data}));
    hub.queued();
    for number in 0..100 {
        let object = json!({"metadata": {"labels": {"health": "Degraded"}}});
        hub.put_application(("argocd", &format!("a{number}")), Part::Main, object);
    }
    let mut counts = Vec::new();
    for is_upgrade in [true, false, false, false] {
        counts.push(hub.queued().len());
        // The messages are delivered. At the upgrade, the keys have the form of the previous Windlass version.
        let (records, mut writes) = (hub.state.notifications().clone(), Vec::new());
        for (to, _) in records.destinations() {
            writes.extend(records.queue(to).map(|(number, _)| NotificationWrite::Message(to.clone(), number, None)));
        }
        for (subject, record) in records.subjects().filter(|_| is_upgrade) {
            let mut old = record.clone();
            old.keys = record.keys.iter().map(|(key, time)| (key.replace("ranked:", ""), *time)).collect();
            writes.push(NotificationWrite::Subject(subject.clone(), Some(old)));
        }
        hub.apply(Command::Notifications { serial: records.progress().serial, writes });
        hub.now = hub.now.plus(Millis::from_secs(700));
    }
    assert_eq!(counts, [100, 80, 20, 0]);
}
