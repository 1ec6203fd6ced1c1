//! Tests that connect the two session state machines in memory, passing frames through the codec.

mod downloads;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, de::DeserializeOwned};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Epoch, Generation, Incarnation, NamespacedName, Ordinal, ReceiptSeq},
    manifest::ResourceKey,
};

use super::*;
use crate::{
    codec,
    handshake::{self, AGENT_SOFTWARE, HUB_SOFTWARE, IncompatibleVersions},
    message::*,
    rules::ClusterRules,
};

fn over_the_wire<T: Serialize + DeserializeOwned>(value: &T) -> T {
    codec::from_bytes(&codec::to_bytes(value, 1 << 20).unwrap(), 1 << 20).unwrap()
}

/// A fake of the hub's blob store and state.
#[derive(Default)]
struct Hub {
    blobs: BTreeMap<Digest, Vec<u8>>,
    delta: Vec<Delta>,
    acknowledged: Option<(Epoch, Generation)>,
    committed: Vec<(ReceiptSeq, Receipt)>,
    details: BTreeSet<Digest>,
}

/// A fake of the agent's disk.
#[derive(Default)]
struct Disk {
    blobs: BTreeMap<Digest, Vec<u8>>,
    checkpoints: Vec<DesiredChange>,
    requests: usize,
    acknowledged: Option<ReceiptSeq>,
}

/// Runs both machines until neither has anything to do.
fn drive(agent: &mut AgentSession, disk: &mut Disk, hub: &mut HubSession, state: &mut Hub) -> Result<(), SessionError> {
    for _ in 0..10_000 {
        let mut idle = true;
        while let Some(action) = agent.poll() {
            idle = false;
            match action {
                AgentAction::Control(message) => hub.handle_control(over_the_wire(&message))?,
                AgentAction::Transfer(TransferAction::Fetch { blobs, bytes_max }) => {
                    disk.requests += 1;
                    let blobs = blobs.iter().map(|it| WantedBlob { digest: it.digest, base: None, resume: it.resume });
                    let request = BlobRequest::Fetch(FetchRequest { blobs: blobs.collect(), bytes_max });
                    hub.handle_blob_request(over_the_wire(&request))?;
                }
                AgentAction::Transfer(TransferAction::Decode { digest, frame, .. }) => {
                    agent.handle_decoded(digest, Some(frame))?
                }
                AgentAction::Load(digest) => agent.handle_loaded(digest, disk.blobs.get(&digest).map(Vec::as_slice))?,
                AgentAction::Lookup(digests) => {
                    agent.handle_missing(
                        digests.into_iter().filter(|digest| !disk.blobs.contains_key(digest)).collect(),
                    );
                }
                AgentAction::Store { digest, content } => {
                    disk.blobs.insert(digest, content);
                }
                AgentAction::Checkpoint(change) => {
                    assert!(
                        change.content.iter().all(|digest| disk.blobs.contains_key(digest)),
                        "content before checkpoint"
                    );
                    disk.checkpoints.push(change);
                    agent.handle_checkpointed();
                }
                AgentAction::Committed(up_to) => disk.acknowledged = Some(up_to),
                _ => {}
            }
        }
        while let Some(action) = hub.poll() {
            idle = false;
            match action {
                HubAction::Control(message) => agent.handle_control(over_the_wire(&message))?,
                HubAction::ReceiptReply(reply) => agent.handle_receipt_reply(&reply),
                HubAction::Admit { .. } => hub.handle_admitted(),
                HubAction::Acknowledged { epoch, generation } => state.acknowledged = Some((epoch, generation)),
                HubAction::Delta { .. } => hub.handle_delta(state.delta.clone()),
                HubAction::Fetch(request) => {
                    for reply in replies(&request, &state.blobs) {
                        agent.handle_blob(over_the_wire(&reply))?;
                    }
                }
                HubAction::Commit(receipts) => {
                    let last = receipts.last().map(|(seq, _)| *seq).unwrap_or_default();
                    state.committed.extend(receipts);
                    hub.handle_committed(last);
                }
                HubAction::StoreDetail { digest, .. } => {
                    state.details.insert(digest);
                }
                HubAction::Facts(_) | HubAction::Renew(_) => {}
            }
        }
        if idle {
            return Ok(());
        }
    }
    panic!("the session never becomes idle");
}

/// Returns the response to a request, with uncompressed frames.
fn replies(request: &FetchRequest, blobs: &BTreeMap<Digest, Vec<u8>>) -> Vec<BlobReply> {
    let (mut replies, mut room) = (Vec::new(), request.bytes_max);
    for wanted in &request.blobs {
        match blobs.get(&wanted.digest) {
            Some(frame) => replies.extend(
                wanted.parts(BlobEncoding::new(frame, None), frame, &mut room).into_iter().map(BlobReply::Part),
            ),
            None => replies.push(BlobReply::Unavailable { digest: wanted.digest }),
        }
    }
    replies.push(BlobReply::End);
    replies
}

fn bundle(hub: &mut Hub, manifests: &[&str]) -> BundleRef {
    let mut resources = Vec::new();
    for manifest in manifests {
        let content = manifest.as_bytes().to_vec();
        let digest = Digest::of(&content);
        let key = ResourceKey { name: (*manifest).to_owned(), ..ResourceKey::default() };
        resources.push(ResourceRef { key, digest, size: 1, sealed: false });
        hub.blobs.insert(digest, content);
    }
    let index = codec::to_bytes(&BundleIndex::V1 { resources }, BLOB_BYTES_MAX).unwrap();
    let digest = Digest::of(&index);
    hub.blobs.insert(digest, index);
    BundleRef::new(digest, "abc".to_owned())
}

fn assignment(name: &str, target: &BundleRef) -> Assignment {
    Assignment {
        application: NamespacedName::new("argocd", name),
        uid: "u".to_owned(),
        tracking_name: name.to_owned(),
        namespace: String::new(),
        target: Some(target.clone()),
        released: Some(target.clone()),
        last_good: None,
        ordinal: Ordinal(1),
        policy: AssignmentPolicy::default(),
        operation: None,
    }
}

fn pair(generation: u64) -> (AgentSession, HubSession) {
    let agent = AgentSession::new(handshake::hello(AGENT_SOFTWARE), Incarnation(1), Epoch::ZERO, Generation::ZERO);
    (agent, HubSession::new(handshake::hello(HUB_SOFTWARE), 1, Epoch(1), Generation(generation)))
}

fn full(to: u64, assignments: Vec<Assignment>) -> Delta {
    let known = Some(assignments.iter().map(|assignment| assignment.application.clone()).collect());
    Delta { epoch: Epoch(1), to: Generation(to), assignments, known, complete: true, ..Delta::default() }
}

#[test]
fn a_delta_is_fetched_checkpointed_and_acknowledged() {
    let (mut agent, mut hub) = pair(3);
    let (mut disk, mut state) = (Disk::default(), Hub::default());
    let target = bundle(&mut state, &["a", "b"]);
    state.delta = vec![full(3, vec![assignment("web", &target)])];
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    assert_eq!(state.acknowledged, Some((Epoch(1), Generation(3))));
    assert_eq!(disk.checkpoints.len(), 1);
    assert_eq!(disk.requests, 2, "the index, then both manifests in one request");

    // A change that shares all content but one manifest costs the new index and that manifest only.
    let before = disk.blobs.len();
    let changed = bundle(&mut state, &["a", "c"]);
    let mut delta = full(4, vec![assignment("web", &changed)]);
    (delta.from, delta.known) = (Generation(3), None);
    state.delta = vec![delta];
    hub.handle_changed(Epoch(1), Generation(4));
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    assert_eq!(state.acknowledged, Some((Epoch(1), Generation(4))));
    assert_eq!(disk.blobs.len(), before + 2);
}

#[test]
fn a_requested_delta_replaces_another_history_with_the_same_generation() {
    let (mut agent, mut hub) = pair(3);
    let (mut disk, mut state) = (Disk::default(), Hub::default());
    let (lost, current) = (bundle(&mut state, &["a"]), bundle(&mut state, &["b"]));
    state.delta = vec![full(3, vec![assignment("web", &lost)])];
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    state.delta = vec![full(3, vec![assignment("web", &current)])];
    hub.request_delta();
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    let released: Vec<_> =
        disk.checkpoints.iter().flat_map(|change| change.assignments.values()).map(|it| it.released.clone()).collect();
    assert_eq!(released, [Some(lost), Some(current)]);
}

#[test]
fn a_checkpointed_bundle_is_not_looked_up_again() {
    let (mut agent, mut hub) = pair(1);
    let (mut disk, mut state) = (Disk::default(), Hub::default());
    let target = bundle(&mut state, &["a", "b"]);
    state.delta = vec![full(1, vec![assignment("web", &target)])];
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    let mut looks_for = |name: &str, generation: u64, tombstones: Vec<Tombstone>| {
        let mut delta = full(generation, vec![assignment(name, &target)]);
        (delta.from, delta.known, delta.tombstones) = (Generation(generation - 1), None, tombstones);
        state.delta = vec![delta];
        hub.handle_changed(Epoch(1), Generation(generation));
        drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
        disk.checkpoints.last().unwrap().content.len()
    };
    assert_eq!(looks_for("web", 2, Vec::new()), 0);
    assert_eq!(looks_for("other", 3, Vec::new()), 3, "the disk is checked once per assignment");
    let end =
        Tombstone { application: NamespacedName::new("argocd", "web"), uid: "u".to_owned(), cascade: Cascade::Orphan };
    assert_eq!(looks_for("other", 4, vec![end]), 0);
    assert_eq!(looks_for("web", 5, Vec::new()), 3, "a deleted assignment's bundle must be looked up again");
}

#[test]
fn parts_become_one_change() {
    let (mut agent, mut hub) = pair(1);
    let (mut disk, mut state) = (Disk::default(), Hub::default());
    let target = bundle(&mut state, &["a"]);
    let mut first = full(1, vec![assignment("one", &target)]);
    first.complete = false;
    state.delta = vec![first, full(1, vec![assignment("two", &target)])];
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    assert_eq!(disk.checkpoints.len(), 1);
    let change = &disk.checkpoints[0];
    assert_eq!(change.assignments.len(), 2);
    assert_eq!(change.known.as_ref().map(BTreeSet::len), Some(2));
}

#[test]
fn unavailable_content_waits_and_asks_again() {
    let (mut agent, mut hub) = pair(1);
    let (mut disk, mut state) = (Disk::default(), Hub::default());
    let target = bundle(&mut state, &["a"]);
    let lost = state.blobs.remove(&Digest::of(b"a")).unwrap();
    state.delta = vec![full(1, vec![assignment("web", &target)])];
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    assert!(disk.checkpoints.is_empty());
    let at = agent.poll_timeout().expect("asks again later");
    agent.handle_timeout(Millis(at.0 - 1));
    assert_eq!(agent.poll(), None);
    state.blobs.insert(Digest::of(b"a"), lost);
    agent.handle_timeout(at);
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    assert_eq!(disk.checkpoints.len(), 1);
}

#[test]
fn a_peer_that_is_too_old_gets_no_session() {
    let is_refused = |result| matches!(result, Err(SessionError::Incompatible(IncompatibleVersions::TooOld(_))));
    let ((mut agent, mut hub), hello) = (pair(1), handshake::hello("windlass/0.3.0"));
    assert!(is_refused(hub.handle_control(AgentControl::Hello { hello: hello.clone(), incarnation: Incarnation(1) })));
    assert_eq!(hub.poll(), None);
    assert!(matches!(agent.poll(), Some(AgentAction::Control(AgentControl::Hello { .. }))));
    assert!(is_refused(agent.handle_control(HubControl::Hello { hello, hub: 1, epoch: Epoch(1) })));
    assert_eq!(agent.poll(), None);
}

#[test]
fn wrong_content_ends_the_session() {
    let (mut agent, mut hub) = pair(1);
    let (mut disk, mut state) = (Disk::default(), Hub::default());
    let target = bundle(&mut state, &["a"]);
    state.blobs.insert(Digest::of(b"a"), b"evil".to_vec());
    state.delta = vec![full(1, vec![assignment("web", &target)])];
    let error = drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap_err();
    assert_eq!(error, SessionError::WrongContent(Digest::of(b"a")));
    assert!(disk.checkpoints.is_empty());
}

#[test]
fn receipts_are_acknowledged_after_commit() {
    let (mut agent, mut hub) = pair(0);
    let (mut disk, mut state) = (Disk::default(), Hub::default());
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    let receipt =
        Receipt::Ended { application: NamespacedName::new("argocd", "web"), uid: "u".to_owned(), kept: String::new() };
    hub.handle_receipts(ReceiptUpload::Receipts { receipts: vec![(ReceiptSeq(7), receipt)] }).unwrap();
    let content = b"{}".to_vec();
    let (digest, total) = (Digest::of(&content), content.len() as u64);
    hub.handle_receipts(ReceiptUpload::Detail { digest, offset: 0, total, content }).unwrap();
    drive(&mut agent, &mut disk, &mut hub, &mut state).unwrap();
    assert_eq!(disk.acknowledged, Some(ReceiptSeq(7)));
    assert_eq!(state.details.len(), 1);
}

#[test]
fn nothing_is_taken_before_admission() {
    let (_, mut hub) = pair(0);
    assert!(hub.handle_receipts(ReceiptUpload::Receipts { receipts: vec![] }).is_err());
    assert!(hub.handle_blob_request(BlobRequest::Fetch(FetchRequest { blobs: vec![], bytes_max: 1 })).is_err());
    assert!(hub.handle_control(AgentControl::Have { epoch: Epoch(1), generation: Generation(1) }).is_err());
}

#[test]
fn announced_sizes_are_limited() {
    let mut assembly = assembly::Assembly::new();
    let error = assembly.add(Digest::of(b""), 0, u64::MAX, vec![1]).unwrap_err();
    assert!(matches!(error, SessionError::TooLarge { size: u64::MAX, .. }), "{error}");
    assert!(assembly.add(Digest::of(b""), 5, 10, vec![1]).is_err());
}

/// Connects `agent` to a hub that has `rules`, and returns the kinds of update that the agent receives, in order.
fn told(agent: &mut AgentSession, rules: &RulesDocument) -> Vec<&'static str> {
    let mut hub = HubSession::new(handshake::hello(HUB_SOFTWARE), 1, Epoch(1), Generation(1));
    let mut order = Vec::new();
    loop {
        let mut idle = true;
        while let Some(action) = agent.poll() {
            idle = false;
            match action {
                AgentAction::Control(message) => hub.handle_control(over_the_wire(&message)).unwrap(),
                AgentAction::Rules(told) => {
                    assert_eq!(told, *rules);
                    order.push("rules");
                }
                AgentAction::Checkpoint(_) => order.push("desired state"),
                _ => {}
            }
        }
        while let Some(action) = hub.poll() {
            idle = false;
            match action {
                HubAction::Control(message) => agent.handle_control(over_the_wire(&message)).unwrap(),
                HubAction::Admit { .. } => hub.handle_admitted(),
                HubAction::Delta { .. } => {
                    // Call it twice to check that unchanged rules are not resent.
                    hub.handle_rules(rules);
                    hub.handle_rules(rules);
                    hub.handle_delta(vec![full(1, Vec::new())]);
                }
                _ => {}
            }
        }
        if idle {
            return order;
        }
    }
}

#[test]
fn withheld_work_is_not_offered_again_until_something_changes() {
    let mut hub = pair(3).1;
    hub.handle_control(AgentControl::Hello { hello: handshake::hello(AGENT_SOFTWARE), incarnation: Incarnation(1) })
        .unwrap();
    hub.handle_admitted();
    let acknowledge = |hub: &mut HubSession| {
        hub.handle_control(AgentControl::Have { epoch: Epoch(1), generation: Generation(1) }).unwrap();
    };
    let deltas = |hub: &mut HubSession| {
        std::iter::from_fn(|| hub.poll()).filter(|action| matches!(action, HubAction::Delta { .. })).count()
    };
    acknowledge(&mut hub);
    assert_eq!(deltas(&mut hub), 1);
    hub.handle_withheld(Epoch(1), Generation(3));
    acknowledge(&mut hub);
    assert_eq!(deltas(&mut hub), 0);
    hub.reconsider_withheld();
    assert_eq!(deltas(&mut hub), 1);
    hub.handle_withheld(Epoch(1), Generation(3));
    acknowledge(&mut hub);
    hub.handle_changed(Epoch(1), Generation(4));
    assert_eq!(deltas(&mut hub), 1);
}

#[test]
fn rules_arrive_before_the_desired_state() {
    let settings = BTreeMap::from([("resource.exclusions".to_owned(), "x".repeat(3 * CHUNK_BYTES))]);
    let rules = ClusterRules { settings, ..ClusterRules::default() }.document().unwrap();
    let agent = |capability: Option<String>| {
        let mut hello = handshake::hello(AGENT_SOFTWARE);
        hello.capabilities.extend(capability);
        AgentSession::new(hello, Incarnation(1), Epoch::ZERO, Generation::ZERO)
    };
    let mut new = agent(Some(rules_capability(&RulesDocument::default())));
    assert_eq!(told(&mut new, &rules), ["rules", "desired state"]);
    let mut back = agent(Some(rules_capability(&rules)));
    assert_eq!(told(&mut back, &rules), ["desired state"], "the agent already has these rules");
    assert_eq!(told(&mut agent(None), &rules), ["rules", "desired state"]);
}

#[test]
fn rules_that_are_too_large_or_other_than_announced_end_the_session() {
    let part = |total: u64, content: &[u8]| HubControl::Rules {
        digest: Digest::of(b"{}"),
        offset: 0,
        total,
        content: content.to_vec(),
    };
    let ready = || {
        let mut agent = pair(0).0;
        let hello = HubControl::Hello { hello: handshake::hello(HUB_SOFTWARE), hub: 1, epoch: Epoch(1) };
        agent.handle_control(hello).unwrap();
        agent
    };
    assert!(ready().handle_control(part(2, b"{}")).is_ok());
    assert_eq!(ready().handle_control(part(2, b"[]")), Err(SessionError::WrongContent(Digest::of(b"{}"))));
    let error = ready().handle_control(part(u64::MAX, b"{}")).unwrap_err();
    assert!(matches!(error, SessionError::TooLarge { limit: 4_194_304, .. }), "{error}");
}

#[test]
fn the_time_goes_only_to_admitted_agents() {
    let (hello, mut hub) = (handshake::hello(AGENT_SOFTWARE), pair(0).1);
    hub.handle_control(AgentControl::Hello { hello, incarnation: Incarnation(1) }).unwrap();
    hub.handle_time(Millis(1));
    hub.handle_admitted();
    hub.handle_time(Millis(2));
    let times = std::iter::from_fn(|| hub.poll()).filter_map(|action| match action {
        HubAction::Control(HubControl::Time { now }) => Some(now),
        _ => None,
    });
    assert_eq!(times.collect::<Vec<_>>(), [Millis(2)]);
}
