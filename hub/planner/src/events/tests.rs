//! Tests that the state accepts the Events that the leader writes, and of their expiry.

use windlass_hub_core::{Envelope, Rejection, names::is_subdomain};
use windlass_model::ids::RequestId;

use super::*;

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

fn event(key: &ObjectKey, uid: &str, message: &str, at: Millis) -> PendingEvent {
    let content = EventContent { reason: "Updated".to_owned(), message: message.to_owned(), warning: false };
    PendingEvent::new(key, uid, StateRevision(1), content, at)
}

fn application(name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Application, "argocd", name)
}

fn store(state: &mut State, events: impl IntoIterator<Item = PendingEvent>) -> Result<(), Rejection> {
    let write = |event: PendingEvent| {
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
    store(&mut state, [PendingEvent { count: 2, ..event(&shop, "uid", "synced", later) }]).unwrap();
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
