//! Tests of the queue and its schedule, with generated orders of events, failures and leader changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use proptest::prelude::*;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, ObjectKey,
    command::ENVELOPE_BYTES_MAX,
    notifications::{Destination, MessageHeader, Notifications, Subject},
};
use windlass_model::resource::Kind;
use windlass_notify::services::{Incident, IncidentAction, Service, StateChange};
use windlass_protocol::codec;

use crate::notifications::{outbox::*, pacing::*};

const SENT: AttemptResult = AttemptResult::Sent { thread: None };

/// The replicated records and a leader. A service named `chat` is read by people.
#[derive(Default)]
struct Model {
    records: Notifications,
    pacer: Pacer,
    now: Millis,
    events: u64,
}

fn to(service: &str, recipient: &str) -> Destination {
    Destination { tenant: None, service: service.to_owned(), recipient: recipient.to_owned() }
}

fn shop() -> Subject {
    Subject::Object(ObjectKey::new(Kind::Application, "argocd", "shop"))
}

fn header(subject: Subject) -> MessageHeader {
    let (uid, project, trigger) = ("u".to_owned(), "default".to_owned(), "on-test".to_owned());
    MessageHeader { subject, uid, project, trigger, created_at: Millis(0), attempts: 0, error: String::new() }
}

fn unavailable() -> AttemptResult {
    AttemptResult::Unavailable { reason: "status 503".to_owned(), retry_after: None }
}

impl Model {
    fn batch<T>(&mut self, decide: impl FnOnce(&mut Outbox) -> T) -> T {
        let mut outbox = Outbox::new(&self.records, self.now, self.now);
        let result = decide(&mut outbox);
        let command = outbox.into_command();
        codec::to_bytes(&command, ENVELOPE_BYTES_MAX).unwrap();
        if let Some(Command::Notifications { writes, .. }) = command {
            writes.into_iter().for_each(|write| self.records.write(write));
        }
        result
    }

    /// Queues a message whose content is the number of its event.
    fn event(&mut self, destination: &Destination) -> Result<(), NoRoom> {
        self.events += 1;
        let content = self.events.to_string();
        self.batch(|outbox| outbox.enqueue(destination.clone(), header(shop()), &content))
    }

    fn start(&mut self) -> Vec<Attempt> {
        let audience = |to: &Destination| match to.service.as_str() {
            "chat" => Some(Audience::People),
            "github" => Some(Audience::Github),
            _ => Some(Audience::Programs),
        };
        self.pacer.start(&self.records, self.now, audience)
    }

    fn contents(&self, attempt: &Attempt) -> Vec<u64> {
        attempt.queued(&self.records).map(|(_, it)| it.content.parse().unwrap()).collect()
    }

    fn finish(&mut self, attempt: &Attempt, result: &AttemptResult) {
        self.batch(|outbox| outbox.finish(attempt, result, &|_, _| true));
        self.pacer.release(attempt, result, self.now);
    }

    /// Answers every attempt with `result` until the queue is empty, and returns the time and size of each.
    fn drain(&mut self, result: &AttemptResult) -> Vec<(Millis, usize)> {
        let mut sent = Vec::new();
        while self.records.pending() > 0 {
            let attempts = self.start();
            if attempts.is_empty() {
                self.now = self.now.plus(Millis(100));
            }
            for attempt in attempts {
                sent.push((self.now, attempt.messages));
                self.finish(&attempt, result);
            }
        }
        sent
    }

    fn warnings(&self) -> Vec<&String> {
        self.records.subject(&shop()).into_iter().flat_map(|record| record.warnings()).collect()
    }
}

#[derive(Clone, Debug)]
enum Step {
    Events(usize, usize),
    Start,
    /// A running attempt reaches its service, which accepts it or not.
    Answer(usize, bool),
    /// The leader stores the answers. It stores them twice if it cannot tell whether the first command was applied.
    Store(bool),
    Wait(u64),
    NewLeader,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..3_usize, prop_oneof![4 => Just(1), 1 => 1..30_usize]).prop_map(|(to, count)| Step::Events(to, count)),
        4 => Just(Step::Start),
        4 => (0..3_usize, prop::bool::weighted(0.8)).prop_map(|(index, accepts)| Step::Answer(index, accepts)),
        4 => any::<bool>().prop_map(Step::Store),
        2 => (0..5_000_u64).prop_map(Step::Wait),
        1 => Just(Step::NewLeader),
    ]
}

proptest! {
    #[test]
    fn every_message_arrives_in_order_and_only_a_leader_change_repeats_it(steps in prop::collection::vec(step(), 1..80)) {
        let destinations = [to("chat", "a"), to("chat", "b"), to("hook", "")];
        let mut model = Model::default();
        let (mut running, mut answered) = (Vec::<Attempt>::new(), Vec::new());
        let (mut queued, mut received) = (BTreeMap::<_, Vec<u64>>::new(), BTreeMap::<_, Vec<u64>>::new());
        let mut unrecorded = 0;
        let ending = [Step::Wait(300_000), Step::Start, Step::Answer(0, true), Step::Store(false)];
        let count = steps.len();
        for (index, step) in steps.into_iter().chain(ending.into_iter().cycle()).enumerate() {
            if index >= count && model.records.pending() == 0 {
                break;
            }
            prop_assert!(index < 20_000, "the queue does not drain");
            match step {
                Step::Events(index, count) => for _ in 0..count {
                    model.event(&destinations[index]).unwrap();
                    queued.entry(destinations[index].clone()).or_default().push(model.events);
                },
                Step::Start => running.extend(model.start()),
                Step::Answer(_, _) if running.is_empty() => {}
                Step::Answer(index, accepts) => {
                    let attempt = running.remove(index % running.len());
                    // The last attempt succeeds, so that no message is given up.
                    let accepts = accepts || attempt.earlier + 1 == ATTEMPTS_MAX;
                    if accepts {
                        received.entry(attempt.destination.clone()).or_default().extend(model.contents(&attempt));
                    }
                    answered.push((attempt, if accepts { SENT } else { unavailable() }));
                }
                Step::Store(twice) => for (attempt, result) in answered.drain(..) {
                    (0..=usize::from(twice)).for_each(|_| model.finish(&attempt, &result));
                },
                Step::Wait(time) => model.now = model.now.plus(Millis(time)),
                Step::NewLeader => {
                    unrecorded += answered.drain(..).filter(|it| it.1 == SENT).map(|it| it.0.messages).sum::<usize>();
                    running.clear();
                    model.pacer = Pacer::default();
                }
            }
        }
        let total = |lists: &BTreeMap<Destination, Vec<u64>>| lists.values().map(Vec::len).sum::<usize>();
        prop_assert_eq!(total(&received), total(&queued) + unrecorded);
        let mut seen = BTreeSet::new();
        received.values_mut().for_each(|list| list.retain(|event| seen.insert(*event)));
        prop_assert_eq!(received, queued);
    }
}

#[test]
fn a_failing_message_backs_off_and_sets_a_condition_until_the_next_success() {
    let mut model = Model::default();
    model.event(&to("hook", "")).unwrap();
    let seconds: Vec<u64> = model.drain(&unavailable()).iter().map(|(at, _)| at.as_secs()).collect();
    assert_eq!(seconds, [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 811, 1_111]);
    assert!(matches!(model.warnings()[..], [only] if only.contains("on-test was not delivered to hook: status 503")));

    model.event(&to("hook", "")).unwrap();
    let rejected = model.drain(&AttemptResult::Rejected { reason: "status 404".to_owned() });
    assert_eq!(u32::try_from(rejected.len()), Ok(REJECTED_ATTEMPTS_MAX));

    model.event(&to("hook", "")).unwrap();
    model.drain(&SENT);
    assert!(model.warnings().is_empty());
    assert_eq!(model.records.deliveries().map(|(_, it)| it.has_failed()).collect::<Vec<_>>(), [true, true, false]);
}

#[test]
fn an_adjusted_message_is_delivered_once_and_keeps_its_warning() {
    let mut model = Model::default();
    model.event(&to("hook", "")).unwrap();
    let adjusted = AttemptResult::Adjusted { warning: "another label".to_owned(), thread: None };
    assert_eq!(model.drain(&adjusted).len(), 1);
    let (number, delivery) = model.records.deliveries().next().unwrap();
    // Released hubs list a delivery with any error as failed.
    assert_eq!(delivery.header.error, "");
    assert_eq!(model.records.delivery_warning(&to("hook", ""), number), Some("another label"));
    for _ in 0..DELIVERIES_MAX {
        model.event(&to("hook", "")).unwrap();
        model.drain(&SENT);
    }
    assert_eq!(model.records.threads().len(), 0);
    assert!(model.warnings().is_empty());
}

#[test]
fn a_service_that_hangs_neither_delays_nor_displaces_another() {
    let mut model = Model::default();
    let mut recipients = (0..).map(|number: u32| to("slow", &(number % 50).to_string()));
    let mut fill = |outbox: &mut Outbox| {
        recipients.by_ref().find_map(|to| outbox.enqueue(to, header(shop()), "0").err()) == Some(NoRoom::Batch)
    };
    while model.batch(&mut fill) {}
    assert_eq!(model.event(&to("slow", "0")), Err(NoRoom::Queue));
    model.batch(|outbox| outbox.enqueue(to("slow", "0"), header(Subject::Backup), "0")).unwrap();
    assert_eq!(model.start().len(), CONCURRENT_MAX);

    model.event(&to("hook", "")).unwrap();
    assert_eq!(model.start().into_iter().map(|it| it.destination).collect::<Vec<_>>(), [to("hook", "")]);
}

#[test]
fn a_storm_is_summarized_for_people_and_rate_limited_for_programs() {
    let storm = |service| {
        let mut model = Model::default();
        (0..1_000).for_each(|_| model.event(&to(service, "")).unwrap());
        let sent = model.drain(&SENT);
        assert_eq!(model.records.deliveries().count(), sent.len().min(DELIVERIES_MAX));
        sent
    };
    assert_eq!(storm("chat"), [SUMMARY_MAX, SUMMARY_MAX, 200].map(|messages| (Millis(0), messages)));
    let (sent, (burst, interval)) = (storm("hook"), Audience::Programs.rate());
    assert_eq!((sent.len(), sent.last()), (1_000, Some(&(Millis((1_000 - burst) * interval.0), 1))));
}

#[test]
fn a_steady_flood_is_summarized_once_the_burst_is_spent() {
    let (mut model, mut requests) = (Model::default(), 0);
    for _ in 0..600 {
        model.event(&to("chat", "")).unwrap();
        for attempt in model.start() {
            requests += 1;
            model.finish(&attempt, &SENT);
        }
        model.now = model.now.plus(Millis(100));
    }
    assert_eq!(requests, 49);
    assert!(model.records.pending() <= SUMMARY_ABOVE);
}

#[test]
fn an_old_message_is_given_up_unless_it_is_being_sent() {
    let mut model = Model::default();
    model.event(&to("hook", "")).unwrap();
    model.now = MESSAGE_AGE_MAX.plus(Millis(1));
    model.batch(|outbox| outbox.expire(|_, _| true, |_| false, &|_, _| true));
    assert_eq!(model.records.pending(), 1);
    model.batch(|outbox| outbox.expire(|_, _| false, |_| false, &|_, _| true));
    assert_eq!((model.records.pending(), model.warnings().len()), (0, 1));
}

#[test]
fn a_fleet_stays_within_the_limits_of_github_and_keeps_its_newest_statuses() {
    let (mut model, mut sent) = (Model::default(), Vec::new());
    for (round, number) in (0..2).flat_map(|round| (0..600).map(move |number| (round, number))) {
        let subject = Subject::Object(ObjectKey::new(Kind::Application, "argocd", format!("a{number}")));
        model.batch(|outbox| outbox.enqueue(to("github", ""), header(subject), &round.to_string())).unwrap();
    }
    while model.records.pending() > 0 {
        model.batch(|outbox| outbox.expire(|_, _| false, |_| true, &|_, _| true));
        let Some(attempt) = model.start().pop() else {
            model.now = model.now.plus(Millis::from_secs(20));
            continue;
        };
        sent.push((model.now, model.contents(&attempt)[0]));
        model.finish(&attempt, &SENT);
    }
    for (count, seconds) in [(80, 60), (500, 3_600)] {
        assert!(
            sent.windows(count + 1).all(|run| run[count].0.since(run[0].0) > Millis::from_secs(seconds)),
            "{count}"
        );
    }
    assert_eq!(sent.iter().filter(|(_, round)| *round == 1).count(), 600);
    assert!(model.records.deliveries().all(|(_, delivery)| !delivery.has_failed()));
}

#[test]
fn a_requested_pause_is_kept_in_full_and_uses_up_no_attempt() {
    let (mut model, pause) = (Model::default(), Millis::from_secs(1_000));
    model.event(&to("hook", "")).unwrap();
    for _ in 0..2 * ATTEMPTS_MAX {
        let attempt = model.start().pop().unwrap();
        model.finish(
            &attempt,
            &AttemptResult::Unavailable { reason: "status 429".to_owned(), retry_after: Some(pause) },
        );
        model.now = model.now.plus(Millis(pause.0 - 1));
        assert_eq!(model.start(), []);
        model.now = model.now.plus(Millis(1));
    }
}

#[test]
fn delivered_parts_are_stored_until_their_message_leaves_the_queue() {
    let mut model = Model::default();
    model.event(&to("chat", "a")).unwrap();
    let (attempt, parts) = (model.start().pop().unwrap(), BTreeSet::from(["reply".to_owned()]));
    model.batch(|outbox| outbox.note(&attempt, &AttemptEffects { parts: parts.clone(), ..AttemptEffects::default() }));
    model.finish(&attempt, &unavailable());
    assert_eq!(attempt.delivered_parts(&model.records), parts);
    assert!(Attempt { messages: 2, ..attempt }.delivered_parts(&model.records).is_empty());
    model.drain(&SENT);
    assert_eq!(model.records.threads().len(), 0);
}

#[test]
fn later_mail_passes_a_mail_that_only_some_recipients_have_refused() {
    for count in [1, SUMMARY_ABOVE + 1] {
        let (mut model, parts) = (Model::default(), BTreeSet::from(["oncall".to_owned()]));
        (0..count).for_each(|_| model.event(&to("chat", "a")).unwrap());
        let refused = model.start().pop().unwrap();
        let effects = AttemptEffects { parts: parts.clone(), is_set_aside: true, github_writes: 0 };
        model.batch(|outbox| outbox.note(&refused, &effects));
        model.finish(&refused, &unavailable());

        model.event(&to("chat", "a")).unwrap();
        let later = model.start().pop().unwrap();
        assert_eq!(model.contents(&later), [model.events]);
        model.finish(&later, &SENT);
        assert_eq!(model.start(), []);

        model.now = Millis::from_secs(1);
        let retry = model.start().pop().unwrap();
        assert_eq!((retry.first, retry.messages), (refused.first, count));
        assert_eq!(retry.delivered_parts(&model.records), parts);
    }
}

#[test]
fn a_thread_is_stored_with_its_delivery_and_removed_on_request() {
    let mut model = Model::default();
    for (change, expected) in [
        (StateChange::Set("1.5".to_owned()), Some("1.5")),
        (StateChange::Keep, Some("1.5")),
        (StateChange::Remove, None),
    ] {
        model.event(&to("chat", "a")).unwrap();
        model.drain(&AttemptResult::Sent { thread: Some(("key".to_owned(), change)) });
        assert_eq!(model.records.thread(&to("chat", "a"), "key").map(|it| it.value.as_str()), expected);
    }
}

#[test]
fn no_project_delays_another_at_a_shared_destination() {
    // The flood's attempts succeed, fail or hang, at one recipient or at many.
    for (result, recipients) in
        [Some(SENT), Some(unavailable()), None].into_iter().flat_map(|it| [(it.clone(), 1), (it, 30)])
    {
        let (mut model, shared) = (Model::default(), to("hook", "0"));
        (0..200).for_each(|number| model.event(&to("hook", &(number % recipients).to_string())).unwrap());
        let answer = |model: &mut Model| {
            let attempts = model.start();
            attempts.iter().for_each(|attempt| result.iter().for_each(|result| model.finish(attempt, result)));
            attempts
        };
        while model.records.pending() > 50 && !answer(&mut model).is_empty() {}
        let subject = Subject::Object(ObjectKey::new(Kind::Application, "argocd", "bank"));
        let bank = MessageHeader { project: "bank".to_owned(), ..header(subject) };
        model.batch(|outbox| outbox.enqueue(shared.clone(), bank, "0")).unwrap();
        model.now = model.now.plus(Audience::Programs.rate().1);
        let started = model.start();
        let own = started.iter().find(|attempt| attempt.project == "bank").unwrap();
        assert_eq!(model.contents(own), [0]);
    }
}

#[test]
fn the_events_of_rollouts_leave_room_for_applications_and_other_projects() {
    let (mut model, subject) = (Model::default(), Subject::Object(ObjectKey::new(Kind::Rollout, "argocd", "shop")));
    let event = MessageHeader { project: "shop/events".to_owned(), ..header(subject) };
    let fill = |outbox: &mut Outbox| {
        outbox.contention = windlass_formats::fair::Contention::Shared;
        (0..10_000).find_map(|_| outbox.enqueue(to("hook", ""), event.clone(), "0").err()) == Some(NoRoom::Batch)
    };
    while model.batch(fill) {}
    assert_eq!(model.event(&to("hook", "")), Ok(()));
    let subject = Subject::Object(ObjectKey::new(Kind::Rollout, "argocd", "bank"));
    let other = MessageHeader { project: "bank/events".to_owned(), ..header(subject) };
    assert!(model.batch(|outbox: &mut Outbox| {
        outbox.contention = windlass_formats::fair::Contention::Shared;
        outbox.enqueue(to("hook", ""), other.clone(), "0").is_ok()
    }));
}

#[test]
fn an_outage_does_not_continue_the_alert_of_another_project() {
    let (mut model, alerts) = (Model::default(), to("alertmanager", ""));
    let successor = MessageHeader { uid: "v".to_owned(), project: "bank".to_owned(), ..header(shop()) };
    let announce = |model: &mut Model, header: &MessageHeader, action: IncidentAction| {
        let incident = Incident { key: "key".to_owned(), action };
        model.batch(|outbox| outbox.enqueue_incident(&alerts, header.clone(), "0", (&incident, "key")))
    };
    for (action, change) in
        [(IncidentAction::Open, StateChange::Set("old".to_owned())), (IncidentAction::Resolve, StateChange::Remove)]
    {
        announce(&mut model, &header(shop()), action).unwrap();
        assert_eq!(announce(&mut model, &successor, IncidentAction::Open), Err(NoRoom::Incident));
        model.drain(&AttemptResult::Sent { thread: Some(("key".to_owned(), change)) });
    }
    announce(&mut model, &successor, IncidentAction::Open).unwrap();
    assert_eq!(model.records.incident(&shop(), &alerts).unwrap().identity, None);
}

#[test]
fn the_messages_of_an_application_stay_in_order_across_projects() {
    let mut model = Model::default();
    model.event(&to("github", "")).unwrap();
    let moved = MessageHeader { project: "bank".to_owned(), ..header(shop()) };
    model.batch(|outbox| outbox.enqueue(to("github", ""), moved, "2")).unwrap();
    for (result, expected) in [(unavailable(), 1), (SENT, 1), (SENT, 2)] {
        let attempts = model.start();
        assert_eq!(attempts.iter().flat_map(|it| model.contents(it)).collect::<Vec<_>>(), [expected]);
        model.finish(&attempts[0], &result);
        model.now = model.now.plus(Millis::from_secs(1));
    }
}

#[test]
fn new_settings_of_a_service_end_its_pause() {
    let mut model = Model::default();
    model.event(&to("hook", "")).unwrap();
    let attempt = model.start().pop().unwrap();
    let retry_after = Some(Millis::from_secs(3_000));
    model.finish(&attempt, &AttemptResult::Unavailable { reason: "status 503".to_owned(), retry_after });
    model.now = Millis::from_secs(1);
    for (url, attempts) in [("https://old.test", 0), ("https://old.test", 0), ("https://new.test", 1)] {
        let service = Arc::new(Service::parse("webhook", "hook", &serde_json::json!({"url": url})).unwrap().value);
        model.pacer.follow_settings(|_| Some(Arc::clone(&service)));
        assert_eq!(model.start().len(), attempts);
    }
}

#[test]
fn the_pause_after_a_repetition_applies_to_later_messages() {
    let (mut model, alerts, end) = (Model::default(), to("alertmanager", ""), Millis::from_secs(600));
    model.pacer.pause(&alerts, end);
    assert_eq!(model.start(), []);
    assert!(!model.pacer.is_idle(&alerts, model.now));
    model.event(&alerts).unwrap();
    assert_eq!(model.start(), []);
    model.now = end;
    assert_eq!(model.start().len(), 1);
}
