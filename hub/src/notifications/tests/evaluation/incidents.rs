//! Tests that an incident is open for exactly as long as its problem lasts, whatever happens to leaders and services.

mod restores;
mod statuses;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    task::{Context, Poll, Waker},
};

use windlass_hub_core::notifications::{Destination, NotificationWrite, ThreadRecord};
use windlass_hub_core::state::holds::{HoldCommand, Resumption, Succession};
use windlass_notify::{
    Notification,
    services::{self, DeliveredParts, Failure, GithubApp, Mail, MailServer, Request, Response, Transport},
};

use super::*;
use crate::notifications::{
    courier::{conclude, hide_restored_names, identify, render_alerts, stored_state},
    pacing::Pacer,
    repetitions::Repetitions,
    searches::{Search, SearchResult},
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Behaviour {
    #[default]
    Works,
    IsDown,
    /// The request takes effect, but its response is lost.
    LosesResponses,
    RefusesCredentials,
}

/// Alertmanager, PagerDuty and GitHub.
#[derive(Default)]
struct Services {
    behaviour: Behaviour,
    /// The labels of the alerts that fire.
    alerts: BTreeSet<String>,
    /// The keys of PagerDuty's open incidents.
    pages: BTreeSet<String>,
    /// The origin of each alert and incident.
    origins: BTreeMap<String, Value>,
    /// The number of requests to list incidents, and to resolve one in PagerDuty.
    listings: usize,
    page_ends: usize,
    github: statuses::Github,
    parts: DeliveredParts,
}

impl Services {
    fn respond(&mut self, request: &Request) -> Value {
        if request.url.starts_with(statuses::API) {
            return self.github.respond(request);
        }
        if request.method == "GET" {
            return self.list(&request.url);
        }
        let body: Value = serde_json::from_str(&request.body).unwrap();
        let mut set = |open: &mut BTreeSet<String>, key: &Value, details: &Value, is_open: bool| {
            if is_open {
                self.origins.insert(key.to_string(), details["windlass_incident"].clone());
                open.insert(key.to_string());
            } else {
                open.remove(&key.to_string());
            }
        };
        if let Some(alerts) = body.as_array() {
            for it in alerts {
                set(&mut self.alerts, &it["labels"], &it["annotations"], it["endsAt"] != WALL.rfc3339());
            }
        } else {
            let is_open = body["event_action"] == "trigger";
            set(&mut self.pages, &body["dedup_key"], &body["payload"]["custom_details"], is_open);
            self.page_ends += usize::from(!is_open);
        }
        Value::Null
    }

    /// Returns Alertmanager's alerts, or PagerDuty's, which are all in one incident.
    fn list(&mut self, url: &str) -> Value {
        self.listings += 1;
        let parse = |key: &String| serde_json::from_str::<Value>(key).unwrap();
        let details = |key: &String| json!({"windlass_incident": self.origins.get(key)});
        if url.contains("/api/v2/alerts") {
            return self.alerts.iter().map(|it| json!({"labels": parse(it), "annotations": details(it)})).collect();
        }
        let alert = |it: &String| json!({"alert_key": parse(it), "body": {"details": details(it)}});
        json!({"incidents": [{"id": "P1"}], "alerts": self.pages.iter().map(alert).collect::<Value>(), "more": false})
    }
}

impl Transport for Services {
    async fn request(&mut self, request: Request) -> Result<Response, Failure> {
        let has_effect = matches!(self.behaviour, Behaviour::Works | Behaviour::LosesResponses);
        let body = if has_effect { self.respond(&request) } else { Value::Null };
        let status = match self.behaviour {
            Behaviour::Works => 200,
            Behaviour::IsDown | Behaviour::LosesResponses => 504,
            Behaviour::RefusesCredentials => 401,
        };
        Ok(Response { status, body: body.to_string().into_bytes(), ..Response::default() })
    }

    async fn send_mail(&mut self, _: &MailServer, _: &Mail) -> Result<Vec<(String, Failure)>, Failure> {
        unreachable!()
    }

    fn now(&self) -> Millis {
        WALL
    }

    async fn github_token(&mut self, _: &GithubApp) -> Result<String, Failure> {
        Ok("token".to_owned())
    }

    fn forget_github_token(&mut self, _: &GithubApp) {}

    fn delivered_parts(&mut self) -> &mut DeliveredParts {
        &mut self.parts
    }
}

fn finish<T>(future: impl Future<Output = T>) -> T {
    let Poll::Ready(output) = pin!(future).poll(&mut Context::from_waker(Waker::noop())) else { panic!("it waits") };
    output
}

/// The hubs, a leader's schedule, and the services.
struct World {
    hub: Hub,
    pacer: Pacer,
    repetitions: Repetitions,
    services: Services,
    /// The name of the installation, if it is not the default.
    installation: Option<String>,
    /// The keys of PagerDuty's recipients.
    recipients: &'static str,
    /// The key of PagerDuty's REST API.
    token: &'static str,
    /// Further entries of the ConfigMap.
    entries: Value,
}

impl World {
    fn new() -> Self {
        let (pacer, repetitions, services) = Default::default();
        let mut world = Self {
            hub: Hub::new(),
            pacer,
            repetitions,
            services,
            installation: None,
            recipients: "ops: key",
            token: "",
            entries: json!({}),
        };
        world.subscribe(true);
        world.run(true);
        world
    }

    fn subscribe(&mut self, is_subscribed: bool) {
        let Self { token, recipients, .. } = self;
        let pagerduty = format!("{{apiURL: 'https://pages.test', apiToken: '{token}', serviceKeys: {{{recipients}}}}}");
        let mut data = json!({
            "service.alertmanager": "targets: [alerts.test]",
            "service.pagerdutyv2": pagerduty,
            // A trigger that reads the details makes the leader request each Application from the sources.
            "trigger.details": "[{when: 'app.status.conditions != nil', send: [app-created]}]",
        });
        if let Some(name) = &self.installation {
            data["context"] = json!(format!("installation: {name}"));
        }
        if is_subscribed {
            let triggers = ["on-health-degraded", "on-health-recovered", "on-backup-failed", "on-freeze-started"];
            let subscription = json!({"recipients": ["alertmanager", "pagerdutyv2:ops"], "triggers": triggers});
            data["subscriptions"] = json!(json!([subscription]).to_string());
        }
        data.as_object_mut().unwrap().extend(self.entries.as_object().unwrap().clone());
        self.hub.configure("argocd", json!({"data": data}));
    }

    /// Starts or ends a problem. The last one is that of the backups.
    fn set_problem(&mut self, index: usize, lasts: bool) {
        if index == BACKUP {
            let data = json!({"lastError": if lasts { "the disk is full" } else { "" }});
            return self.hub.put(backup_key(&State::default()), Part::Main, json!({"data": data}));
        }
        let metadata = json!({"labels": {"health": if lasts { "Degraded" } else { "Healthy" }}});
        self.hub.put_application(("argocd", &format!("a{index}")), Part::Main, json!({"metadata": metadata}));
    }

    fn delete(&mut self, index: usize) {
        let key = ObjectKey::new(Kind::Application, "argocd", format!("a{index}"));
        if let Some(uid) = self.hub.state.hold(&key).map(|hold| hold.uid.clone()) {
            let resumption = Resumption { object: key.clone(), uid, confirms_deletion: true, has_manifests: false };
            self.hub.apply(HoldCommand::Resume { objects: vec![resumption] }.into());
        }
        if self.hub.state.object(&key).is_some() {
            self.hub.apply(Command::Write { writes: vec![Write::Delete { key }] });
        }
    }

    /// Leaves the open incidents as state version 7 has stored them, to a new leader.
    fn store_incidents_as_threads(&mut self) {
        let records = self.hub.state.notifications().clone();
        let mut writes = Vec::new();
        for ((subject, to), record) in records.incidents() {
            writes.push(NotificationWrite::incident(subject.clone(), to.clone(), None));
            let thread = record.identity.clone().map(|value| ThreadRecord { value, used_at: record.since });
            writes.push(NotificationWrite::Thread(to.clone(), format!("{:?}/{}", to.recipient, record.key), thread));
        }
        self.hub.apply(Command::Notifications { serial: records.progress().serial, writes });
        self.change_leader();
    }

    fn change_leader(&mut self) {
        (self.hub.evaluator, self.pacer, self.repetitions) = Default::default();
    }

    /// Evaluates everything and makes the attempts that are due. The leader fails if their results are not stored.
    fn run(&mut self, is_stored: bool) {
        while self.attempt(is_stored) {}
    }

    /// Returns whether an identity was stored, so that its message can be sent at once.
    fn attempt(&mut self, is_stored: bool) -> bool {
        self.hub.queued();
        let (now, records) = (self.hub.now, self.hub.state.notifications().clone());
        let evaluator = self.hub.evaluator.as_mut().unwrap();
        self.repetitions.add(evaluator.take_due_alerts());
        for Search { id, service, mut listing, .. } in evaluator.start_searches(&records, now) {
            let failure = finish(services::list_incidents(&service, &mut listing, &mut self.services)).err();
            evaluator.finish_search(SearchResult { id, found: listing.into_found(), failure });
        }
        let (settings, repository) = (evaluator.settings(), Arc::new(NoRepository) as Arc<dyn Repository>);
        for repetition in self.repetitions.start(&records, now, |to| self.pacer.is_idle(to, now)) {
            let to = repetition.destination.clone();
            let own = settings.of(&to).unwrap();
            let alerts = render_alerts(own, repetition, WALL, &repository);
            finish(services::repeat(own.service(&to.service).unwrap(), &alerts, &mut self.services));
            self.repetitions.finish(&to, now);
        }
        let mut outbox = Outbox::new(&records, now, WALL);
        outbox.expire(|_, _| false, |_| false, &|_, _| false);
        let records = outbox.records().clone();
        let (mut is_identified, mut is_sent) = (false, false);
        for attempt in self.pacer.start(&records, now, |to| Some(settings.audience(to))) {
            let notification: Notification =
                serde_json::from_str(&attempt.queued(&records).next().unwrap().1.content).unwrap();
            let own = settings.of(&attempt.destination).unwrap();
            let prepared = own.prepare(&notification, WALL, Arc::clone(&repository)).unwrap();
            let mut records = records.clone();
            if self.hub.state.succession() != Succession::Confirmed {
                hide_restored_names(&mut records, &attempt, &prepared);
            }
            if let Some((result, effects)) = identify(&records, &attempt, &prepared) {
                outbox.note(&attempt, &effects);
                outbox.finish(&attempt, &result, &|_, _| false);
                self.pacer.release(&attempt, &result, now);
                is_identified = true;
                continue;
            }
            is_sent = true;
            let stored = stored_state(&records, &attempt, &prepared);
            self.services.parts = attempt.delivered_parts(&records);
            let outcome = finish(services::deliver(&prepared.delivery(stored.as_deref()), &mut self.services));
            let (result, effects) = conclude(&prepared, outcome, std::mem::take(&mut self.services.parts));
            outbox.note(&attempt, &effects);
            outbox.finish(&attempt, &result, &|_, _| false);
            self.pacer.release(&attempt, &result, now);
        }
        if !is_stored && (is_sent || !is_identified) {
            self.change_leader();
            return false;
        }
        outbox.into_command().into_iter().for_each(|command| self.hub.apply(command));
        is_identified
    }

    /// Runs the leader a number of times, with a pause before each.
    fn work(&mut self, times: usize, pause_seconds: u64) {
        for _ in 0..times {
            self.hub.now = self.hub.now.plus(Millis::from_secs(pause_seconds));
            self.run(true);
        }
    }

    /// Lets the services work until every retry has succeeded.
    fn settle(&mut self, times: usize) {
        self.services.behaviour = Behaviour::Works;
        for _ in 0..times {
            self.work(1, 300);
            self.work(self.hub.state.notifications().pending(), 0);
        }
    }

    /// Causes an event. `problems` has the state of each problem.
    fn cause(&mut self, event: &Event, problems: &mut [bool; 3]) {
        match *event {
            Event::Problem(index, lasts) => {
                problems[index] = lasts;
                self.set_problem(index, lasts);
            }
            Event::Deletion(index) => {
                problems[index] = false;
                self.delete(index);
            }
            Event::Subscription(is_subscribed) => self.subscribe(is_subscribed),
            Event::Service(behaviour) => self.services.behaviour = behaviour,
            Event::AlertmanagerRestart => self.services.alerts.clear(),
            Event::Installation(number) => {
                self.installation = Some(format!("site{number}"));
                self.subscribe(true);
            }
            Event::NewLeader => self.change_leader(),
            Event::UnstoredResults => self.run(false),
            Event::Work(times, pause) => self.work(times, pause),
        }
    }

    /// Returns the number of alerts and of PagerDuty's incidents for each problem.
    fn open(&self) -> [[usize; 2]; 3] {
        let count = |key: &str| {
            [&self.services.alerts, &self.services.pages].map(|all| all.iter().filter(|it| it.contains(key)).count())
        };
        ["argocd/a0", "argocd/a1", "backup-failed"].map(count)
    }
}

/// The index of the problem of the backups. Those before it belong to Applications.
const BACKUP: usize = 2;

#[derive(Clone, Debug)]
enum Event {
    Problem(usize, bool),
    Deletion(usize),
    Subscription(bool),
    Service(Behaviour),
    /// A new name for the installation, which changes the identity of new alerts.
    Installation(u8),
    AlertmanagerRestart,
    NewLeader,
    /// The leader fails after its requests.
    UnstoredResults,
    Work(usize, u64),
}

fn event() -> impl Strategy<Value = Event> {
    let behaviours =
        vec![Behaviour::Works, Behaviour::IsDown, Behaviour::LosesResponses, Behaviour::RefusesCredentials];
    prop_oneof![
        6 => (0..=BACKUP, any::<bool>()).prop_map(|(index, lasts)| Event::Problem(index, lasts)),
        1 => (0..BACKUP).prop_map(Event::Deletion),
        1 => any::<bool>().prop_map(Event::Subscription),
        3 => prop::sample::select(behaviours).prop_map(Event::Service),
        1 => Just(Event::AlertmanagerRestart),
        1 => Just(Event::NewLeader),
        2 => (0..3_u8).prop_map(Event::Installation),
        1 => Just(Event::UnstoredResults),
        5 => (1..5_usize, prop::sample::select(vec![0_u64, 5, 70, 4_000])).prop_map(|(times, pause)| Event::Work(times, pause)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_services_end_up_with_exactly_the_problems_that_last(
        before_upgrade in any::<[bool; 3]>(),
        events in prop::collection::vec(event(), 1..30),
    ) {
        let (mut world, mut problems) = (World::new(), before_upgrade);
        problems.iter().enumerate().for_each(|(index, lasts)| world.set_problem(index, *lasts));
        world.work(3, 1);
        world.store_incidents_as_threads();
        events.iter().for_each(|event| world.cause(event, &mut problems));
        world.subscribe(true);
        world.settle(6);
        prop_assert_eq!(world.open(), problems.map(|lasts| [usize::from(lasts); 2]));
        let lasting = problems.iter().filter(|lasts| **lasts).count();
        prop_assert_eq!(world.hub.state.notifications().incidents().len(), 2 * lasting);
    }
}

#[test]
fn an_alert_is_repeated_only_to_a_subscriber_and_is_resolved_without_one() {
    let mut world = World::new();
    world.set_problem(0, true);
    world.run(true);
    world.services.alerts.clear();
    world.work(1, 60);
    assert_eq!(world.open()[0], [1, 1]);
    assert!(world.services.pages.iter().all(|key| key.starts_with("\"t-1/")), "{:?}", world.services.pages);

    world.subscribe(false);
    world.services.alerts.clear();
    world.work(2, 60);
    assert_eq!(world.open()[0], [0, 1]);
    world.set_problem(0, false);
    world.work(1, 60);
    assert_eq!(world.open()[0], [0, 0]);
}

#[test]
fn an_upgrade_sends_no_new_alert_and_resolves_the_old_ones() {
    for (age_seconds, is_firing) in [(60, true), (100_000, false)] {
        let mut world = World::new();
        world.set_problem(BACKUP, true);
        world.run(true);
        world.store_incidents_as_threads();
        // The previous Windlass version has sent the alert without the installation.
        let labels =
            json!({"alertname": "backup-failed", "incident": "backup-failed", "severity": "error"}).to_string();
        let to = Destination { service: "alertmanager".to_owned(), ..Destination::default() };
        let thread = ThreadRecord { value: labels.clone(), used_at: Millis(0) };
        let writes = vec![NotificationWrite::Thread(to, "\"\"/backup-failed".to_owned(), Some(thread))];
        let serial = world.hub.state.notifications().progress().serial;
        world.hub.apply(Command::Notifications { serial, writes });
        let firing: BTreeSet<String> = is_firing.then_some(labels).into_iter().collect();
        world.services.alerts.clone_from(&firing);

        world.work(3, age_seconds);
        assert_eq!((&world.services.alerts, world.hub.state.notifications().deliveries().count()), (&firing, 2));
        world.set_problem(BACKUP, false);
        world.run(true);
        assert_eq!(world.open()[BACKUP], [0, 0]);
    }
}

#[test]
fn deleting_the_status_of_the_backups_ends_their_incident() {
    let mut world = World::new();
    for _ in 0..2 {
        world.set_problem(BACKUP, true);
        world.work(1, 60);
        assert_eq!(world.open()[BACKUP], [1, 1]);
        world.hub.apply(Command::Write { writes: vec![Write::Delete { key: backup_key(&State::default()) }] });
        world.work(2, 60);
        assert_eq!(world.open()[BACKUP], [0, 0]);
    }
}

#[test]
fn an_unacknowledged_alert_keeps_its_identity() {
    let mut world = World::new();
    world.set_problem(0, true);
    world.run(false);
    world.installation = Some("other".to_owned());
    world.subscribe(true);
    world.work(2, 60);
    assert_eq!(world.open()[0], [1, 1]);
    world.set_problem(0, false);
    world.work(2, 60);
    assert_eq!(world.open()[0], [0, 0]);
}

#[test]
fn an_incident_follows_a_renamed_recipient_and_is_reported_after_a_removal() {
    for (recipients, is_removed) in [("platform: key", false), ("platform: other", true)] {
        let mut world = World::new();
        world.set_problem(0, true);
        world.run(true);
        world.recipients = recipients;
        world.subscribe(false);
        world.set_problem(0, false);
        world.work(4, 60);
        assert_eq!(world.open()[0], [0, usize::from(is_removed)]);
        let deliveries = world.hub.state.notifications().deliveries();
        let reports =
            deliveries.filter(|(_, it)| it.header.error.contains("argocd/a0 may still be open in pagerdutyv2:ops"));
        assert_eq!(reports.count(), usize::from(is_removed));
    }
}

#[test]
fn a_new_key_gets_the_open_incident_and_the_old_one_is_reported() {
    let mut world = World::new();
    world.set_problem(0, true);
    world.run(true);
    world.recipients = "ops: other";
    world.services.pages.clear();
    world.subscribe(true);
    world.run(true);
    assert_eq!(world.open()[0], [1, 1]);
    world.set_problem(0, false);
    world.work(2, 60);
    assert_eq!(world.open()[0], [0, 0]);
    let failed = world.hub.state.notifications().deliveries().filter(|(_, it)| it.has_failed());
    assert_eq!(failed.map(|(_, it)| it.header.trigger.as_str()).collect::<Vec<_>>(), ["incident-moved"]);
}

#[test]
fn the_end_of_an_earlier_alert_is_repeated_during_the_next_outage() {
    let mut world = World::new();
    world.set_problem(0, true);
    world.run(true);
    let earlier = json!({"incident": "argocd/a0", "project": "earlier"}).to_string();
    let ((subject, to), record) = world.hub.state.notifications().incidents().next().unwrap();
    let mut record = record.clone();
    record.earlier_alerts.insert(earlier.clone(), Millis(0));
    let writes = vec![NotificationWrite::incident(subject.clone(), to.clone(), Some(record))];
    let serial = world.hub.state.notifications().progress().serial;
    world.hub.apply(Command::Notifications { serial, writes });
    world.services.alerts.insert(earlier);
    world.change_leader();
    world.work(1, 60);
    assert_eq!(world.open()[0], [1, 1]);
}

#[test]
fn a_subscription_to_the_recovery_opens_the_incident_of_a_lasting_outage() {
    let redefined = "[{when: \"app.status.health.status == 'Degraded'\", send: [app-health-degraded]}]";
    for name in ["trigger.other", "trigger.on-health-degraded"] {
        let mut world = World::new();
        let subscribe = |world: &mut World, triggers: &str| {
            let mut data = json!({
                "service.pagerdutyv2": "{apiURL: 'https://pages.test', serviceKeys: {ops: key}}",
                "trigger.details": "[{when: 'app.status.conditions != nil', send: [app-created]}]",
                "subscriptions": format!("[{{recipients: ['pagerdutyv2:ops'], triggers: [{triggers}]}}]"),
            });
            data[name] = json!(redefined);
            world.hub.configure("argocd", json!({"data": data}));
        };
        subscribe(&mut world, "on-health-degraded");
        world.set_problem(0, true);
        world.work(2, 1);
        assert_eq!((world.services.pages.len(), world.open()[0]), (1, [0, 0]));
        subscribe(&mut world, "on-health-degraded, on-health-recovered");
        world.work(3, 700);
        assert_eq!((world.open()[0], world.hub.state.notifications().deliveries().count()), ([0, 1], 2));
        world.set_problem(0, false);
        world.work(2, 60);
        assert_eq!(world.open()[0], [0, 0]);
    }
}
