//! Tests that the state accepts the Events that the leader writes, and of their expiry.

use std::sync::Arc;

use windlass_hub_core::{Envelope, Rejection, names::is_subdomain};
use windlass_model::ids::{RequestId, StateRevision};

use super::{
    queue::{CHANGE_WINDOW, SMALL_CHANGE_MAX},
    *,
};

const NOW: Millis = Millis::from_secs(2_000_000_000);

fn apply(state: &mut State, command: Command) -> Result<(), Rejection> {
    let request = RequestId(u128::from(state.meta().applied).to_be_bytes());
    let (subject, source) = ("hub".to_owned(), "events".to_owned());
    let envelope = Envelope { request, subject, source, proposed_at: NOW, preconditions: Vec::new(), command };
    state.apply(&envelope).result.map(drop)
}

fn new_state() -> State {
    let (mut state, uids) = (State::default(), ["1", "2", "3"].map(str::to_owned).to_vec());
    apply(&mut state, Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids }).unwrap();
    state
}

fn event(key: &ObjectKey, uid: &str, message: &str, at: Millis) -> EventDraft {
    let content = EventContent { reason: "Updated".to_owned(), message: message.to_owned(), warning: false };
    EventDraft::new(key, uid, StateRevision(1), content, at)
}

fn application(name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Application, "argocd", name)
}

fn store(state: &mut State, events: impl IntoIterator<Item = EventDraft>) -> Result<(), Rejection> {
    let write = |event: EventDraft| {
        let uid = format!("uid-{}", event.name);
        write(state, event, uid)
    };
    let writes = events.into_iter().map(write).collect();
    apply(state, Command::Write { writes })
}

fn stored(state: &State) -> Vec<Value> {
    state.objects(Kind::Event, None).map(|(_, record)| record.value()).collect()
}

#[test]
fn a_repeated_event_is_counted_unless_its_object_or_message_differs() {
    let (mut state, shop, later) = (new_state(), application("shop"), NOW.plus(Millis::from_secs(60)));
    store(&mut state, [event(&shop, "uid", "synced", NOW)]).unwrap();
    store(&mut state, [EventDraft { count: 2, ..event(&shop, "uid", "synced", later) }]).unwrap();
    let summary = |event: &Value| json!([event["count"], event["firstTimestamp"], event["lastTimestamp"]]);
    assert_eq!(stored(&state).iter().map(summary).collect::<Vec<_>>(), [json!([3, NOW.rfc3339(), later.rfc3339()])]);
    store(&mut state, [event(&shop, "recreated", "synced", NOW), event(&shop, "uid", "failed", NOW)]).unwrap();
    assert_eq!(stored(&state).len(), 3);
}

#[test]
fn an_event_about_a_cluster_is_in_the_default_namespace() {
    let mut state = new_state();
    store(&mut state, [event(&ObjectKey::new(Kind::Cluster, "", "east"), "uid", "connected", NOW)]).unwrap();
    let event = &stored(&state)[0];
    assert_eq!((&event["metadata"]["namespace"], event["involvedObject"].get("namespace")), (&json!("default"), None));
}

#[test]
fn a_truncated_object_name_gives_a_valid_event_name() {
    for separator in [".", "-", "---"] {
        for position in 195..205 {
            let object = format!("{}{separator}{}", "a".repeat(position), "b".repeat(40));
            let name = event(&application(&object), "uid", "synced", NOW).name;
            assert!(is_subdomain(&name) && name.len() <= 253, "{name}");
        }
    }
}

#[test]
fn events_expire_after_an_hour_and_an_excess_removes_the_oldest() {
    let (mut state, shop) = (new_state(), application("shop"));
    let at = |second: usize| NOW.plus(Millis::from_secs(second as u64));
    let numbered = |second: usize| event(&shop, "uid", &second.to_string(), at(second));
    for first in (0..EVENTS_MAX).step_by(BATCH_EVENTS) {
        store(&mut state, (first..first + BATCH_EVENTS).map(numbered)).unwrap();
    }
    let oldest = |count: usize| (0..count).map(|second| numbered(second).name).collect::<Vec<_>>();
    let names = |keys: Vec<ObjectKey>| keys.into_iter().map(|key| key.name.name).collect::<Vec<_>>();
    assert_eq!(names(expired(&state, NOW.plus(EVENT_TTL))), oldest(0));
    assert_eq!(names(expired(&state, at(2).plus(EVENT_TTL))), oldest(2));
    store(&mut state, [numbered(EVENTS_MAX)]).unwrap();
    assert_eq!(names(expired(&state, NOW)), oldest(EVENTS_MAX + 1 - EVENTS_LEFT));
}

#[test]
fn an_event_from_a_clock_that_was_far_ahead_expires() {
    let (mut state, shop) = (new_state(), application("shop"));
    let ahead = event(&shop, "uid", "ahead", NOW.plus(EVENT_SKEW_MAX).plus(EVENT_TTL));
    let name = ahead.name.clone();
    store(&mut state, [ahead, event(&shop, "uid", "current", NOW)]).unwrap();
    assert_eq!(expired(&state, NOW).into_iter().map(|key| key.name.name).collect::<Vec<_>>(), [name]);
}

fn warning(message: &str, at: Millis) -> EventDraft {
    let content = EventContent { reason: "Failed".to_owned(), message: message.to_owned(), warning: true };
    EventDraft::new(&application("shop"), "uid", StateRevision(1), content, at)
}

#[test]
fn routine_events_never_displace_warnings() {
    let later = NOW.plus(Millis::from_secs(60));
    let routine = |number: usize| event(&application("shop"), "uid", &number.to_string(), later);
    let mut queue = EventQueue::default();
    queue.push(warning("first", NOW));
    (0..PENDING_MAX * 2).for_each(|number| queue.push(routine(number)));
    queue.push(warning("last", later));
    let queued: Vec<bool> = std::iter::from_fn(|| queue.pop()).map(|event| event.note.warning).collect();
    assert_eq!((queued.len(), &queued[..3]), (PENDING_MAX, [true, true, false].as_slice()));

    let mut state = new_state();
    store(&mut state, [warning("first", NOW)]).unwrap();
    for first in (0..EVENTS_MAX).step_by(BATCH_EVENTS) {
        store(&mut state, (first..first + BATCH_EVENTS).map(routine)).unwrap();
    }
    let is_deleted = |now| expired(&state, now).iter().any(|key| key.name.name == warning("first", NOW).name);
    assert_eq!(expired(&state, later).len(), EVENTS_MAX + 1 - EVENTS_LEFT);
    assert!(!is_deleted(later) && is_deleted(later.plus(EVENT_TTL)));
}

/// Returns the change by which the sync of an Application ends with `phase`.
fn finished_sync(number: usize, phase: &str) -> Effect {
    let record =
        |phase: &str| Arc::new(ObjectRecord::unstored(&json!({"status": {"operationState": {"phase": phase}}})));
    let (key, revision) = (application(&format!("app{number}")), StateRevision(2));
    let (object, previous) = (record(phase), Some(record("Running")));
    Effect::Object(Change { change: ChangeType::Modified, key, revision, object, previous })
}

#[test]
fn a_large_change_queues_only_its_warnings() {
    for (applications, normal) in [(SMALL_CHANGE_MAX, SMALL_CHANGE_MAX - 1), (SMALL_CHANGE_MAX + 1, 0), (5_000, 0)] {
        let (state, mut backlog) = (new_state(), Backlog::default());
        for number in 1..=applications {
            let phase = if number == applications { "Failed" } else { "Succeeded" };
            backlog.note(&state, None, &finished_sync(number, phase), NOW);
        }
        let queued: Vec<bool> = std::iter::from_fn(|| backlog.events.pop()).map(|event| event.note.warning).collect();
        assert_eq!(queued, [vec![true], vec![false; normal]].concat(), "{applications} Applications");
    }
}

#[test]
fn a_large_change_ends_after_a_window_with_few_changes() {
    let (mut queue, start) = (EventQueue::default(), Instant::now());
    let mut is_large = |number: usize, windows: u32| {
        queue.count_change(&application(&number.to_string()).name, start + CHANGE_WINDOW * windows)
    };
    assert_eq!((0..=SMALL_CHANGE_MAX).filter(|number| is_large(*number, 0)).count(), 1);
    assert_eq!([1, 2].map(|windows| is_large(0, windows)), [true, false]);
}

#[test]
fn many_rollouts_store_no_routine_events() {
    let (mut queue, now) = (EventQueue::default(), Instant::now());
    let mut push = |number: usize, reason: &str| {
        let key = ObjectKey::new(Kind::Rollout, "argocd", number.to_string());
        let content = EventContent { reason: reason.to_owned(), message: String::new(), warning: false };
        queue.count_rollout(&key.name, now);
        queue.push(EventDraft::new(&key, "uid", StateRevision(1), content, NOW));
        !queue.is_empty()
    };
    assert!((0..SMALL_CHANGE_MAX).all(|number| push(number, "RolloutSucceeded")));
    assert!(!push(SMALL_CHANGE_MAX, "RolloutSucceeded"));
    assert!(push(0, "RolloutPaused"));
}
