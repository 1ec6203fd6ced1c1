//! Tests of resumable downloads, with both state machines connected by queues that deliver one frame at a time.

use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, Ordinal},
    manifest::ResourceKey,
};

use super::{Hub, assignment, over_the_wire};
use crate::{codec, handshake, message::*, session::*};

type Assignments = BTreeMap<NamespacedName, Assignment>;

/// An agent with its disk, a hub with its state, and the frames between them.
struct Link {
    agent: AgentSession,
    hub: HubSession,
    store: Hub,
    /// The desired state of each generation.
    history: Vec<Assignments>,
    /// The first byte of each frame. It stands for the differences between the encodings of two hubs.
    hub_version: u8,
    control: VecDeque<HubControl>,
    replies: VecDeque<BlobReply>,
    blobs: BTreeMap<Digest, Vec<u8>>,
    prefixes: BTreeMap<Digest, BlobPart>,
    stored: Assignments,
    position: Generation,
    newest: Generation,
    is_all_or_nothing: bool,
    /// The Applications in the order in which their assignments were stored.
    order: Vec<String>,
    /// The Applications whose resources must not be deleted.
    protected: BTreeMap<NamespacedName, DownloadingApplication>,
    received_bytes: usize,
    now: Millis,
}

fn sessions(position: Generation, current: usize) -> (AgentSession, HubSession) {
    let hello = handshake::hello(handshake::AGENT_SOFTWARE);
    let agent = AgentSession::new(hello.clone(), Incarnation(1), Epoch(1), position);
    (agent, HubSession::new(hello, 1, Epoch(1), Generation(current as u64)))
}

impl Link {
    fn new() -> Self {
        let (agent, hub) = sessions(Generation::ZERO, 0);
        Self {
            agent,
            hub,
            store: Hub::default(),
            history: vec![Assignments::new()],
            hub_version: 0,
            control: VecDeque::new(),
            replies: VecDeque::new(),
            blobs: BTreeMap::new(),
            prefixes: BTreeMap::new(),
            stored: Assignments::new(),
            position: Generation::ZERO,
            newest: Generation::ZERO,
            is_all_or_nothing: false,
            order: Vec::new(),
            protected: BTreeMap::new(),
            received_bytes: 0,
            now: Millis(0),
        }
    }

    /// Stores a bundle at the hub. Manifests of equal size are equal.
    fn bundle(&mut self, sizes: &[u32]) -> BundleRef {
        let mut resources = Vec::new();
        for size in sizes {
            let content: Vec<u8> = (0..*size).map(|number| (number % 251).to_le_bytes()[0]).collect();
            let key = ResourceKey { name: size.to_string(), ..ResourceKey::default() };
            resources.push(ResourceRef { key, digest: Digest::of(&content), size: *size, sealed: false });
            self.store.blobs.insert(Digest::of(&content), content);
        }
        let index = codec::to_bytes(&BundleIndex::V1 { resources }, BLOB_BYTES_MAX).unwrap();
        let digest = Digest::of(&index);
        self.store.blobs.insert(digest, index);
        BundleRef::new(digest, String::new())
    }

    fn commit(&mut self, name: &str, sizes: &[u32]) {
        let bundle = self.bundle(sizes);
        self.assign(assignment(name, &bundle));
    }

    fn assign(&mut self, mut assignment: Assignment) {
        let generation = self.history.len() as u64;
        assignment.ordinal = Ordinal(generation);
        let mut state = self.history.last().unwrap().clone();
        state.insert(assignment.application.clone(), assignment);
        self.history.push(state);
        self.hub.handle_changed(Epoch(1), Generation(generation));
    }

    /// Sends the hub's small blobs without a request. The agent lacks the `base`, if there is one.
    fn attach(&mut self, base: Option<Digest>) {
        let blobs = self.store.blobs.iter().filter(|(_, content)| content.len() < 20_000).map(|(digest, content)| {
            let frame = [&[0], content.as_slice()].concat();
            AttachedBlob { digest: *digest, encoding: BlobEncoding::new(&frame, base), frame }
        });
        self.hub.send_control(HubControl::Attached(blobs.collect()));
    }

    /// Loses the frames in transit, and starts a session from the agent's disk.
    fn reconnect(&mut self) {
        (self.agent, self.hub) = sessions(self.position, self.history.len() - 1);
        self.control.clear();
        self.replies.clear();
        self.agent.resume_download(DownloadStart {
            newest: (Epoch(1), self.newest),
            assignments: self.stored.values().cloned().collect(),
            prefixes: self.prefixes.values().cloned().collect(),
            is_all_or_nothing: self.is_all_or_nothing,
        });
    }

    /// Delivers one frame after `delay` milliseconds. Returns whether there was one.
    fn deliver(&mut self, prefers_control: bool, delay: u64) -> bool {
        self.now = self.now.plus(Millis(delay));
        self.agent.handle_timeout(self.now);
        self.perform();
        if !self.control.is_empty() && (prefers_control || self.replies.is_empty()) {
            self.agent.handle_control(over_the_wire(&self.control.pop_front().unwrap())).unwrap();
        } else if let Some(reply) = self.replies.pop_front() {
            if let BlobReply::Part(part) = &reply {
                self.received_bytes += part.content.len();
            }
            self.agent.handle_blob(over_the_wire(&reply)).unwrap();
        } else {
            return false;
        }
        self.perform();
        true
    }

    /// Delivers up to `frames` frames on a link that is slow enough to keep the window at its minimum.
    fn run(&mut self, frames: usize) {
        for _ in 0..frames {
            if !self.deliver(true, 1_000) {
                return;
            }
        }
    }

    fn perform(&mut self) {
        while let Some(action) = self.agent.poll() {
            match action {
                AgentAction::Control(message) => self.hub.handle_control(over_the_wire(&message)).unwrap(),
                AgentAction::Load(digest) => {
                    self.agent.handle_loaded(digest, self.blobs.get(&digest).map(Vec::as_slice)).unwrap();
                }
                AgentAction::Lookup(mut digests) => {
                    digests.retain(|digest| !self.blobs.contains_key(digest));
                    self.agent.handle_missing(digests);
                }
                AgentAction::Store { digest, content } => drop(self.blobs.insert(digest, content)),
                AgentAction::Checkpoint(change) => self.checkpoint(change),
                AgentAction::Transfer(action) => self.transfer(action),
                _ => {}
            }
        }
        while let Some(action) = self.hub.poll() {
            match action {
                HubAction::Control(message) => self.control.push_back(message),
                HubAction::Admit { .. } => self.hub.handle_admitted(),
                HubAction::Acknowledged { generation, .. } => assert!(generation <= self.position, "not on disk"),
                HubAction::Delta { generation, .. } => {
                    let state = self.history.last().unwrap();
                    let assignments = state.values().filter(|it| it.ordinal.0 > generation.0).cloned().collect();
                    let known = (generation == Generation::ZERO).then(|| state.keys().cloned().collect());
                    let (epoch, to) = (Epoch(1), Generation(self.history.len() as u64 - 1));
                    let tombstones = Vec::new();
                    let delta = Delta { epoch, from: generation, to, assignments, tombstones, known, complete: true };
                    self.hub.handle_delta(vec![delta]);
                }
                HubAction::Fetch(request) => self.respond(&request),
                _ => {}
            }
        }
    }

    fn respond(&mut self, request: &FetchRequest) {
        let mut room = request.bytes_max;
        for wanted in &request.blobs {
            let Some(content) = self.store.blobs.get(&wanted.digest) else {
                self.replies.push_back(BlobReply::Unavailable { digest: wanted.digest });
                continue;
            };
            let mut frame = vec![self.hub_version];
            frame.extend(content.iter().map(|byte| byte ^ self.hub_version));
            let parts = wanted.parts(BlobEncoding::new(&frame, None), &frame, &mut room);
            self.replies.extend(parts.into_iter().map(BlobReply::Part));
        }
        self.replies.push_back(BlobReply::End);
    }

    fn transfer(&mut self, action: TransferAction) {
        match action {
            TransferAction::Fetch { blobs, bytes_max } => {
                let blobs = blobs.iter().map(|it| WantedBlob { digest: it.digest, base: None, resume: it.resume });
                let request = BlobRequest::Fetch(FetchRequest { blobs: blobs.collect(), bytes_max });
                self.hub.handle_blob_request(over_the_wire(&request)).unwrap();
            }
            TransferAction::SavePart(part) if part.offset == 0 => drop(self.prefixes.insert(part.digest, part)),
            TransferAction::SavePart(part) => {
                let prefix = self.prefixes.get_mut(&part.digest).unwrap();
                assert_eq!((prefix.encoding, prefix.content.len() as u64), (part.encoding, part.offset));
                prefix.content.extend(part.content);
            }
            TransferAction::Protect(waiting) => self.protected = waiting,
            TransferAction::RemoveParts(digest) => drop(self.prefixes.remove(&digest)),
            TransferAction::Decode { digest, encoding, .. } if encoding.base.is_some() => {
                self.agent.handle_decoded(digest, None).unwrap();
            }
            TransferAction::Decode { digest, encoding, frame } => {
                assert_eq!(BlobEncoding::new(&frame, None), encoding);
                let content = frame[1..].iter().map(|byte| byte ^ frame[0]).collect();
                self.agent.handle_decoded(digest, Some(content)).unwrap();
            }
        }
    }

    /// Stores a change, and checks that its blobs are on disk and that it names every waiting Application.
    fn checkpoint(&mut self, change: DesiredChange) {
        for (name, assignment) in change.assignments {
            for bundle in assignment.target.iter().chain(&assignment.released) {
                let BundleIndex::V1 { resources } = codec::from_bytes(&self.blobs[&bundle.digest], 1 << 20).unwrap();
                assert!(resources.iter().all(|resource| self.blobs.contains_key(&resource.digest)));
            }
            assert!(self.stored.get(&name).is_none_or(|stored| stored.ordinal <= assignment.ordinal));
            self.order.push(name.name.clone());
            self.stored.insert(name, assignment);
        }
        for (name, assignment) in &self.history[usize::try_from(change.to.0).unwrap()] {
            assert!(self.stored.get(name) == Some(assignment) || change.downloading.contains_key(name), "{name}");
        }
        assert!(!self.is_all_or_nothing || change.downloading.is_empty());
        self.newest = change.to;
        if change.downloading.is_empty() {
            self.position = change.to;
        }
        self.protected = change.downloading;
        self.agent.handle_checkpointed();
    }

    fn finish(&mut self) {
        self.run(20_000);
        assert_eq!(&self.stored, self.history.last().unwrap());
        assert_eq!(self.position.0, self.history.len() as u64 - 1);
        assert_eq!((self.prefixes.len(), self.agent.download_progress()), (0, None));
    }
}

#[test]
fn a_blob_arrives_once_although_every_session_breaks() {
    let mut link = Link::new();
    link.commit("large", &[200_000]);
    for _ in 0..30 {
        link.run(8);
        link.reconnect();
    }
    assert_eq!(link.position, Generation(1));
    assert!(link.received_bytes < 200_100, "{}", link.received_bytes);
}

#[test]
fn a_small_change_overtakes_a_large_one() {
    let mut link = Link::new();
    link.commit("large", &[500_000]);
    link.run(20);
    let progress = link.agent.download_progress().unwrap();
    assert_eq!((progress.names, progress.total_bytes), (vec!["argocd/large".to_owned()], 500_000));
    assert!((16_000..100_000).contains(&progress.received_bytes));
    let before = link.received_bytes;
    link.commit("small", &[100]);
    while link.order.is_empty() {
        assert!(link.deliver(true, 1_000));
    }
    assert_eq!(link.order, ["small"]);
    assert!(link.received_bytes - before < 20_000, "only the window was in the way");
    assert_eq!(link.position, Generation::ZERO, "the large Application is not acknowledged");
    link.finish();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn earlier_fast_responses_do_not_put_a_large_change_in_the_way(
        earlier in prop::collection::vec(1_u32..200_000, 0..4),
    ) {
        let mut link = Link::new();
        for size in earlier {
            link.commit("earlier", &[size]);
            while link.deliver(true, 0) {}
        }
        link.commit("large", &[500_000]);
        // The index fits into the burst that a rate limiter allows.
        while link.agent.download_progress().is_none_or(|progress| progress.total_bytes != 500_000) {
            prop_assert!(link.deliver(true, 0));
        }
        link.deliver(false, 0);
        let before = link.received_bytes;
        link.commit("small", &[100]);
        while link.order.last().is_none_or(|name| name != "small") {
            prop_assert!(link.deliver(true, 1_000));
        }
        prop_assert!(link.received_bytes - before < 40_000, "{} bytes came first", link.received_bytes - before);
    }
}

#[test]
fn resources_are_protected_as_soon_as_a_delta_arrives() {
    let mut link = Link::new();
    link.commit("large", &[500_000]);
    let is_protected = |link: &Link, name: &str| link.protected.values().any(|it| it.may_want(&|key| key.name == name));
    link.run(2);
    assert!(is_protected(&link, "other"), "the index has not arrived");
    link.run(2);
    assert!(is_protected(&link, "500000") && !is_protected(&link, "other"));
    link.finish();
    assert!(!is_protected(&link, "500000"));
}

#[test]
fn attached_blobs_replace_requests_if_they_are_needed_and_their_base_exists() {
    for base in [None, Some(Digest([9; 32]))] {
        let mut link = Link::new();
        link.commit("web", &[10]);
        link.finish();
        let (before, unneeded) = (link.received_bytes, link.bundle(&[40]));
        link.commit("web", &[10, 20, 30]);
        link.attach(base);
        link.finish();
        assert_eq!(link.received_bytes > before, base.is_some());
        assert!(!link.blobs.contains_key(&unneeded.digest));
    }
}

#[test]
fn a_rollback_precedes_a_smaller_change() {
    let mut link = Link::new();
    link.commit("broken", &[10]);
    link.finish();
    let (target, earlier) = (link.bundle(&[10]), link.bundle(&[300_000]));
    link.assign(Assignment { released: Some(earlier), ..assignment("broken", &target) });
    link.commit("another", &[100_000]);
    link.finish();
    assert_eq!(link.order, ["broken", "broken", "another"]);
}

#[test]
fn a_superseded_blob_is_not_downloaded_further() {
    let mut link = Link::new();
    link.commit("web", &[900_000]);
    link.run(10);
    link.commit("web", &[100]);
    link.finish();
    assert!(link.received_bytes < 100_000, "{}", link.received_bytes);
}

#[test]
fn an_unavailable_blob_delays_only_its_application() {
    let mut link = Link::new();
    link.commit("lost", &[10]);
    let (digest, content) = link.store.blobs.extract_if(.., |_, content| content.len() == 10).next().unwrap();
    link.commit("web", &[50_000]);
    link.run(200);
    assert_eq!(link.order, ["web"]);
    link.store.blobs.insert(digest, content);
    link.deliver(true, 2_000);
    link.finish();
}

#[test]
fn a_lagging_hub_cannot_undo_an_application_that_went_ahead() {
    let mut link = Link::new();
    link.commit("large", &[500_000]);
    link.commit("small", &[1]);
    link.commit("small", &[2]);
    link.run(20);
    assert_eq!(link.order, ["small"]);
    let newest = link.history.pop().unwrap();
    link.reconnect();
    link.run(200);
    assert_eq!(link.order, ["small"]);
    link.history.push(newest);
    link.hub.handle_changed(Epoch(1), Generation(3));
    link.deliver(true, 2_000);
    link.finish();
}

#[test]
fn a_fast_link_needs_few_requests() {
    let mut link = Link::new();
    link.commit("large", &[3_000_000]);
    let frames = std::iter::from_fn(|| link.deliver(true, 1).then_some(())).count();
    assert_eq!(link.position, Generation(1));
    assert!(frames < 80, "{frames}");
}

#[test]
fn replies_that_do_not_fit_the_request_end_the_session() {
    let reply = |change: fn(&mut BlobPart)| {
        let mut link = Link::new();
        link.commit("web", &[1]);
        link.run(2);
        let Some(BlobReply::Part(mut part)) = link.replies.pop_front() else { panic!("the index was requested") };
        change(&mut part);
        link.agent.handle_blob(BlobReply::Part(part))
    };
    assert_eq!(reply(|_| {}), Ok(()));
    assert!(matches!(reply(|part| part.digest = Digest([0; 32])), Err(SessionError::Unexpected { .. })));
    assert!(matches!(reply(|part| part.encoding.size = u64::MAX), Err(SessionError::TooLarge { .. })));
    assert!(matches!(reply(|part| part.content = vec![0; 20_000]), Err(SessionError::TooLarge { .. })));
    assert!(matches!(reply(|part| part.offset = u64::MAX), Err(SessionError::OutOfOrder { .. })));
    assert!(Link::new().agent.handle_blob(BlobReply::End).is_err());
}

#[test]
fn a_downloading_application_may_want_its_resources_in_either_scope() {
    let key = |namespace: &str, name: &str| ResourceKey {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..ResourceKey::default()
    };
    let resource = |key| ResourceRef { key, digest: Digest([0; 32]), size: 1, sealed: false };
    let resources = std::sync::Arc::new(vec![resource(key("", "a")), resource(key("other", "b"))]);
    let bundles = BTreeMap::from([(Digest([1; 32]), Some(resources))]);
    let mut application = DownloadingApplication { namespace: "shop".to_owned(), bundles };
    let asked = [key("shop", "a"), key("", "a"), key("other", "b"), key("", "b"), key("other", "a"), key("shop", "c")];
    let wanted =
        |application: &DownloadingApplication| asked.each_ref().map(|it| application.may_want(&|key| key == it));
    assert_eq!(wanted(&application), [true, true, true, true, false, false]);
    application.bundles.insert(Digest([2; 32]), None);
    assert_eq!(wanted(&application), [true; 6]);
}

#[derive(Clone, Debug)]
enum Event {
    Commit(u8, Vec<u32>),
    Attach { lacks_base: bool },
    Deliver { frames: u8, prefers_control: bool, delay: u64 },
    Reconnect { hub_version: u8, is_all_or_nothing: bool },
}

fn event() -> impl Strategy<Value = Event> {
    let sizes = prop::collection::vec(prop::sample::select(vec![0, 7, 900, 16_383, 17_000, 30_000, 45_000]), 0..4);
    prop_oneof![
        2 => (0..4_u8, sizes).prop_map(|(application, sizes)| Event::Commit(application, sizes)),
        1 => prop::bool::weighted(0.2).prop_map(|lacks_base| Event::Attach { lacks_base }),
        4 => (1..8_u8, any::<bool>(), 0..3_000_u64)
            .prop_map(|(frames, prefers_control, delay)| Event::Deliver { frames, prefers_control, delay }),
        1 => (0..2_u8, prop::bool::weighted(0.2))
            .prop_map(|(hub_version, is_all_or_nothing)| Event::Reconnect { hub_version, is_all_or_nothing }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_order_of_commits_frames_and_broken_sessions_ends_in_the_newest_state(
        events in prop::collection::vec(event(), 0..40),
    ) {
        let mut link = Link::new();
        for event in events {
            match event {
                Event::Commit(application, sizes) => link.commit(&application.to_string(), &sizes),
                Event::Attach { lacks_base } => link.attach(lacks_base.then_some(Digest([9; 32]))),
                Event::Deliver { frames, prefers_control, delay } => {
                    for _ in 0..frames {
                        link.deliver(prefers_control, delay);
                    }
                }
                Event::Reconnect { hub_version, is_all_or_nothing } => {
                    (link.hub_version, link.is_all_or_nothing) = (hub_version, is_all_or_nothing);
                    link.reconnect();
                }
            }
        }
        link.finish();
    }
}
