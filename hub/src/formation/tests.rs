//! Checks the invariants of formation in a model of a StatefulSet, with generated orders of steps and faults.
//!
//! A Pod decides on one observation and acts later, so other events come in between. A write of the record fails if
//! the record has changed since.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{
    record::{FoundingRecord, Invitation, Roster, ordinal_of},
    rules::{LeaderStep, Member, Pod, PodStep, Volume, WaitReason, next_change, next_step},
};

const PODS: u32 = 5;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The Pod decides, or acts on its earlier decision.
    Step(u32),
    /// The Pod acts as the leader, if it can be one.
    Lead(u32),
    Crash(u32),
    LoseVolume(u32),
    Scale(u32),
    /// An operator chooses the Pod to recover from.
    Choose(u32),
    DeleteRecord,
}

struct ModelPod {
    volume: Volume,
    store: String,
    next_store: String,
    is_up: bool,
    /// A decision that is not carried out yet, with the version of the record that it is based on.
    pending: Option<(PodStep, u64)>,
}

#[derive(Default)]
struct ModelCluster {
    members: BTreeMap<u64, Member>,
    last_node: u64,
}

#[derive(Default)]
struct World {
    record: FoundingRecord,
    version: u64,
    replicas: u32,
    pods: BTreeMap<u32, ModelPod>,
    clusters: BTreeMap<String, ModelCluster>,
    /// The hub clusters that were founded, and not recovered from another one.
    founded: BTreeSet<String>,
    /// The hub cluster that each unused token admits to.
    tokens: BTreeMap<String, String>,
    ids: u64,
}

impl World {
    fn new(replicas: u32) -> Self {
        let mut world = Self { replicas, ..Self::default() };
        for ordinal in 0..PODS {
            let (store, next_store) = (String::new(), world.new_id());
            world
                .pods
                .insert(ordinal, ModelPod { volume: Volume::Empty, store, next_store, is_up: false, pending: None });
        }
        world
    }

    fn new_id(&mut self) -> String {
        self.ids += 1;
        self.ids.to_string()
    }

    fn pod(&mut self, ordinal: u32) -> &mut ModelPod {
        self.pods.get_mut(&ordinal).unwrap()
    }

    fn write(&mut self, version: u64, change: impl FnOnce(&mut FoundingRecord)) {
        if version == self.version {
            let before = self.record.clone();
            change(&mut self.record);
            self.version += u64::from(self.record != before);
        }
    }

    fn members(&self, cluster: &str) -> Vec<Member> {
        let runs = |member: &Member| {
            let volume = Volume::Member { cluster: cluster.to_owned(), node: member.node };
            self.pods.values().any(|pod| pod.is_up && pod.volume == volume && pod.store == member.store)
        };
        self.clusters[cluster].members.values().map(|it| Member { responds: runs(it), ..it.clone() }).collect()
    }

    fn has_majority(&self, cluster: &str) -> bool {
        let voters: Vec<Member> = self.members(cluster).into_iter().filter(|member| member.is_voter).collect();
        voters.iter().filter(|member| member.responds).count() * 2 > voters.len()
    }

    /// Gives the Pod a new store as a member of `cluster`, and returns its node ID.
    fn admit(&mut self, cluster: &str, ordinal: u32) -> u64 {
        let next_store = self.new_id();
        let store = std::mem::replace(&mut self.pod(ordinal).next_store, next_store);
        self.pod(ordinal).store.clone_from(&store);
        let cluster = self.clusters.entry(cluster.to_owned()).or_default();
        cluster.last_node += 1;
        let node = cluster.last_node;
        cluster
            .members
            .insert(node, Member { node, ordinal: Some(ordinal), store, is_voter: node == 1, responds: false });
        node
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Step(ordinal) if ordinal < self.replicas || self.pods[&ordinal].is_up => self.step(ordinal),
            Event::Step(_) => {}
            Event::Lead(ordinal) => self.lead(ordinal),
            Event::Crash(ordinal) => {
                let next_store = self.new_id();
                let pod = self.pod(ordinal);
                (pod.is_up, pod.pending, pod.next_store) = (false, None, next_store);
            }
            Event::LoseVolume(ordinal) => {
                self.apply(Event::Crash(ordinal));
                self.pod(ordinal).volume = Volume::Empty;
            }
            Event::Scale(replicas) => self.replicas = replicas,
            Event::Choose(ordinal) => self.write(self.version, |it| it.recover_from = Some(ordinal.to_string())),
            Event::DeleteRecord => self.write(self.version, |record| *record = FoundingRecord::default()),
        }
    }

    fn decide(&self, ordinal: u32) -> PodStep {
        let pod = &self.pods[&ordinal];
        let is_led = self.record.cluster.as_ref().is_some_and(|roster| self.has_majority(&roster.id));
        let is_chosen = self.record.recover_from == Some(ordinal.to_string()) && !is_led;
        let pod =
            Pod { ordinal, volume: pod.volume.clone(), next_store: pod.next_store.clone(), may_found: true, is_chosen };
        next_step(&pod, &self.record, self.replicas)
    }

    fn step(&mut self, ordinal: u32) {
        let Some((step, version)) = self.pod(ordinal).pending.take() else {
            self.pod(ordinal).pending = Some((self.decide(ordinal), self.version));
            return;
        };
        let (volume, store) = (self.pods[&ordinal].volume.clone(), self.pods[&ordinal].next_store.clone());
        if step != PodStep::Withdraw {
            self.pod(ordinal).is_up = step == PodStep::Serve;
        }
        match step {
            PodStep::Serve | PodStep::Wait(_) => {}
            PodStep::Request => self.write(version, |record| record.request(ordinal, &store)),
            PodStep::Withdraw => self.write(version, |record| drop(record.requests.remove(&ordinal))),
            PodStep::Install(cluster) => self.write(version, |record| record.install(&cluster)),
            PodStep::Found => {
                let cluster = self.new_id();
                self.admit(&cluster, ordinal);
                self.pod(ordinal).volume = Volume::Founding { cluster };
            }
            PodStep::FinishFounding => {
                let Volume::Founding { cluster } = volume else { panic!("{volume:?}") };
                self.founded.insert(cluster.clone());
                self.pod(ordinal).volume = Volume::Member { cluster, node: 1 };
            }
            PodStep::Discard | PodStep::Retire => {
                if let (Volume::Member { cluster, node }, PodStep::Discard) = (&volume, step) {
                    assert!(!self.clusters[cluster].members.contains_key(node), "a member's data was deleted");
                }
                self.pod(ordinal).volume = Volume::Empty;
            }
            PodStep::Join(invitation) => self.join(ordinal, &invitation),
            PodStep::Recover => {
                let cluster = self.new_id();
                let node = self.admit(&cluster, ordinal);
                self.pod(ordinal).volume = Volume::Member { cluster, node };
            }
        }
    }

    fn join(&mut self, ordinal: u32, invitation: &Invitation) {
        assert_eq!(self.pods[&ordinal].volume, Volume::Empty);
        let is_vacant = |cluster: &String| self.members(cluster).iter().all(|member| member.ordinal != Some(ordinal));
        match self.tokens.get(&invitation.token).filter(|it| self.has_majority(it) && is_vacant(it)).cloned() {
            Some(cluster) => {
                self.tokens.remove(&invitation.token);
                let node = self.admit(&cluster, ordinal);
                self.pod(ordinal).volume = Volume::Member { cluster, node };
            }
            None => self.pod(ordinal).next_store = self.new_id(),
        }
    }

    fn lead(&mut self, ordinal: u32) {
        let Volume::Member { cluster: id, node } = self.pods[&ordinal].volume.clone() else { return };
        let members = self.members(&id);
        let is_voter = members.iter().any(|member| member.node == node && member.is_voter && member.responds);
        if !is_voter || !self.has_majority(&id) || self.decide(ordinal) != PodStep::Serve {
            return;
        }
        let (replicas, last_node) = (self.replicas, self.clusters[&id].last_node);
        let roster = Roster { id: id.clone(), members: members.iter().map(|member| member.node).collect(), last_node };
        self.write(self.version, |record| record.publish(roster, replicas));
        match next_change(&members, node, &self.record, replicas) {
            Some(LeaderStep::Remove(removed)) => {
                let member = self.clusters.get_mut(&id).unwrap().members.remove(&removed).unwrap();
                let responded = members.iter().any(|it| it.node == removed && it.responds);
                assert!(!responded || member.ordinal >= Some(replicas), "a healthy member was removed");
                assert!(self.has_majority(&id), "a removal cost the majority");
            }
            Some(LeaderStep::Invite(invited)) => {
                let token = self.new_id();
                self.tokens.insert(token.clone(), id.clone());
                let invitation = Some(Invitation { address: String::new(), token });
                self.write(self.version, |record| record.requests.get_mut(&invited).unwrap().invitation = invitation);
            }
            Some(LeaderStep::Transfer(_) | LeaderStep::Blocked(_)) | None => {}
        }
        for learner in members.iter().filter(|member| member.responds) {
            self.clusters.get_mut(&id).unwrap().members.entry(learner.node).and_modify(|it| it.is_voter = true);
        }
    }

    /// Lets all Pods run without faults.
    fn settle(&mut self) {
        for ordinal in (0..30).flat_map(|_| 0..PODS) {
            self.apply(Event::Step(ordinal));
            if self.pods[&ordinal].pending.is_some() {
                self.apply(Event::Step(ordinal));
            }
            self.apply(Event::Lead(ordinal));
        }
    }

    fn is_formed(&self) -> bool {
        let Some(roster) = &self.record.cluster else { return false };
        let members = self.members(&roster.id);
        let mut ordinals: Vec<u32> = members.iter().filter_map(|member| member.ordinal).collect();
        ordinals.sort_unstable();
        members.iter().all(|member| member.is_voter && member.responds) && ordinals.into_iter().eq(0..self.replicas)
    }
}

fn events(fault: impl Strategy<Value = Event>) -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        40 => (0..PODS).prop_map(Event::Step),
        10 => (0..PODS).prop_map(Event::Lead),
        2 => (0..PODS).prop_map(Event::Crash),
        1 => fault,
    ];
    prop::collection::vec(event, 0..600)
}

fn faults() -> impl Strategy<Value = Event> {
    prop_oneof![(0..PODS).prop_map(Event::LoseVolume), (0..=PODS).prop_map(Event::Scale)]
}

proptest! {
    #[test]
    fn no_order_of_faults_founds_a_second_hub_cluster(
        replicas in 1..=PODS,
        events in events(prop_oneof![3 => faults(), 1 => (0..PODS).prop_map(Event::Choose)]),
    ) {
        let mut world = World::new(replicas);
        events.into_iter().for_each(|event| world.apply(event));
        world.settle();
        prop_assert!(world.founded.len() <= 1, "{:?}", world.founded);
    }

    #[test]
    fn a_deleted_record_founds_nothing_while_one_volume_has_data(
        survivor in 0..3_u32,
        events in events(prop_oneof![Just(Event::DeleteRecord), (0..3_u32).prop_map(Event::LoseVolume)]),
    ) {
        let mut world = World::new(3);
        world.settle();
        for event in events.into_iter().filter(|event| !matches!(event, Event::LoseVolume(pod) if *pod == survivor)) {
            world.apply(event);
        }
        world.settle();
        prop_assert_eq!(world.founded.len(), 1);
    }

    #[test]
    fn the_pods_form_one_hub_cluster_after_at_most_one_recovery(replicas in 1..=PODS, events in events(faults())) {
        let mut world = World::new(replicas);
        events.into_iter().for_each(|event| world.apply(event));
        world.apply(Event::Scale(PODS));
        world.settle();
        let survivor = world.pods.iter().find(|(_, pod)| matches!(pod.volume, Volume::Member { .. })).map(|(at, _)| *at);
        if let Some(survivor) = survivor {
            if !world.has_majority(&world.record.cluster.clone().unwrap().id) {
                world.apply(Event::Choose(survivor));
                world.settle();
            }
            prop_assert!(world.is_formed(), "{:?}", world.record);
            world.apply(Event::Scale(replicas));
            world.settle();
            prop_assert!(world.is_formed(), "{:?}", world.record);
        } else {
            prop_assert_eq!(world.decide(0), PodStep::Wait(WaitReason::Leader));
        }
    }

    #[test]
    fn any_text_is_a_record_or_an_error(text in r#"\{("(cluster|retired|requests|x)":(null|\[\]|\{\}|\{"1":\{"store":"s"\}\}|.{0,8}),?){0,3}\}"#) {
        if let Ok(record) = serde_json::from_str::<FoundingRecord>(&text) {
            prop_assert_eq!(serde_json::from_str::<FoundingRecord>(&serde_json::to_string(&record)?)?, record);
        }
    }
}

#[test]
fn a_single_hub_that_lost_its_volume_waits_until_the_record_is_deleted() {
    let mut world = World::new(1);
    world.settle();
    assert!(world.is_formed());
    world.apply(Event::LoseVolume(0));
    world.settle();
    assert_eq!(world.decide(0), PodStep::Wait(WaitReason::Leader));
    world.apply(Event::DeleteRecord);
    world.settle();
    assert!(world.is_formed() && world.founded.len() == 2);
}

#[test]
fn only_pods_of_the_stateful_set_have_an_ordinal() {
    assert_eq!(ordinal_of("a-hub", "a-hub-12"), Some(12));
    for pod in ["a-hub", "a-hub-", "a-hub-01", "a-hub-+1", "a-hub-x-1", "a-hub1", "b-hub-1"] {
        assert_eq!(ordinal_of("a-hub", pod), None, "{pod}");
    }
}
