//! Tests of the writer: single rules, and the invariants under generated schedules of several processes.

mod stamp;
mod trial;

use proptest::prelude::*;
use windlass_model::ids::Digest;

use super::{
    lease::{LEASE_DURATION, LeaseRecord, PERMIT_DURATION},
    *,
};

const PROCESSES: usize = 3;

fn at(generation: u64) -> Position {
    (Epoch(1), Generation(generation))
}

/// The desired state in a checkpoint, as the test sees it. Each part is a counter of the hub's changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Content {
    /// The generation of a large Application, whose download can lag behind the position.
    large: u64,
    /// The number of times that a pause was started or ended. Two versions with the same parity are equal.
    rules: u64,
}

/// A simulated agent process, with its in-memory and on-disk state.
struct Process {
    writer: Writer,
    /// The difference between its clock and that of the test.
    offset: u64,
    checkpoint: Option<Position>,
    content: Content,
    stamp: CheckpointStamp,
    /// The newest position that the checkpoint had while it had missed no other process.
    worked_to: Option<Position>,
    /// A write in progress: the content, the version that it is bound to, and the time of the plan.
    planned: Option<(LeaseRecord, u64, Millis)>,
    is_revoked: bool,
    template: Option<&'static str>,
}

/// Processes that share one Lease.
struct World {
    processes: Vec<Process>,
    lease: Option<LeaseRecord>,
    version: u64,
    now: u64,
    generation: u64,
    /// The newest position that any process had a permit for.
    written: Position,
    rules: u64,
    /// The newest content that any process had a permit for.
    written_content: Content,
}

impl Process {
    fn start(index: usize, checkpoint: Option<Position>) -> Self {
        let mut writer = Writer::new(Some(format!("agent-{index}")), checkpoint);
        writer.handle_identity("uid", "east");
        let offset = u64::try_from(index).unwrap() * 3_600_000;
        let stamp = CheckpointStamp { lineage: offset, ..CheckpointStamp::default() };
        writer.handle_stamp(stamp);
        Self {
            writer,
            offset,
            checkpoint,
            content: Content::default(),
            stamp,
            worked_to: checkpoint,
            planned: None,
            is_revoked: false,
            template: None,
        }
    }

    fn with_template(mut self, template: Option<&'static str>) -> Self {
        if let Some(template) = template {
            self.writer = self.writer.with_pod_template(template.to_owned());
        }
        Self { template, ..self }
    }
}

impl World {
    fn new() -> Self {
        Self::with_templates([None; PROCESSES])
    }

    fn with_templates(templates: [Option<&'static str>; PROCESSES]) -> Self {
        let processes =
            (0..PROCESSES).map(|index| Process::start(index, None).with_template(templates[index])).collect();
        Self {
            processes,
            lease: None,
            version: 0,
            now: 0,
            generation: 1,
            written: Position::default(),
            rules: 0,
            written_content: Content::default(),
        }
    }

    fn clock(&self, index: usize) -> Millis {
        Millis(self.now + self.processes[index].offset)
    }

    fn writer(&mut self, index: usize) -> &mut Writer {
        &mut self.processes[index].writer
    }

    fn plan(&mut self, index: usize) {
        self.now += 1;
        let (now, process) = (self.clock(index), &mut self.processes[index]);
        let planned = process.writer.plan_lease(self.lease.as_ref(), &now.0.to_string(), now);
        process.planned = planned.map(|record| (record, self.version, now));
    }

    fn write(&mut self, index: usize, is_response_lost: bool) {
        let Some((record, version, planned_at)) = self.processes[index].planned.take() else { return };
        if version != self.version {
            return;
        }
        (self.lease, self.version) = (Some(record.clone()), version + 1);
        if is_response_lost {
            self.writer(index).handle_lease_unreachable();
        } else {
            self.writer(index).handle_lease_written(&record, planned_at);
        }
    }

    fn discard(&mut self, index: usize) {
        let process = &mut self.processes[index];
        if process.writer.must_discard() {
            (process.checkpoint, process.worked_to) = (None, None);
            (process.content, process.stamp.lineage) = (Content::default(), process.stamp.lineage + 1);
            process.writer.handle_discarded();
        }
    }

    fn renew(&mut self, index: usize) {
        self.plan(index);
        self.write(index, false);
        self.discard(index);
    }

    /// Simulates a hub that accepts an active process and sends it the current desired state.
    fn fetch(&mut self, index: usize) {
        self.download(index, true);
    }

    /// Stores the current rules and generation. The large Application is left out unless the download `is_complete`.
    fn download(&mut self, index: usize, is_complete: bool) {
        let (position, process) = (at(self.generation), &mut self.processes[index]);
        if process.writer.role() == Role::Active {
            // An empty checkpoint has no older version of the large Application to write.
            let large =
                if is_complete || process.checkpoint.is_none() { self.generation } else { process.content.large };
            let content = Content { large, rules: self.rules };
            if (process.checkpoint, process.content) != (Some(position), content) {
                process.stamp.revision += 1;
            }
            process.content = content;
            process.stamp.content = (large == self.generation).then(|| Digest::of(&(self.rules % 2).to_le_bytes()));
            process.writer.handle_stamp(process.stamp);
            process.writer.handle_admitted();
            process.writer.handle_accepted(position);
            process.checkpoint = Some(position);
            process.worked_to.get_or_insert(position);
        }
    }

    fn activate(&mut self, index: usize) {
        self.renew(index);
        self.fetch(index);
        self.renew(index);
    }

    fn permit(&self, index: usize) -> Result<Option<Millis>, WriteBlock> {
        let writer = &self.processes[index].writer;
        writer.permit(writer.version(), self.clock(index))
    }

    fn writers(&self) -> Vec<usize> {
        (0..PROCESSES).filter(|index| self.permit(*index).is_ok()).collect()
    }

    fn probe(&mut self, index: usize, occupancy: Occupancy) {
        let now = self.clock(index);
        self.writer(index).handle_probed(occupancy, now);
    }

    fn supersede(&mut self, index: usize) {
        let now = self.clock(index);
        self.writer(index).handle_superseded(now);
    }

    fn restart(&mut self, index: usize) {
        let Process { checkpoint, content, stamp, worked_to, is_revoked, template, .. } = self.processes[index];
        // A checkpoint does not store that it fetched ahead of the Lease, so that knowledge ends with the process.
        let worked_to = worked_to.max(checkpoint);
        self.processes[index] = Process {
            content,
            stamp,
            worked_to,
            is_revoked,
            ..Process::start(index, checkpoint).with_template(template)
        };
        self.writer(index).handle_stamp(stamp);
        if is_revoked {
            self.writer(index).handle_revoked();
        }
    }

    fn step(&mut self, index: usize, step: u8, millis: u64) {
        match step {
            0..=5 => self.renew(index),
            6 | 7 => self.plan(index),
            8 | 9 => self.write(index, false),
            10 => self.write(index, true),
            11 => self.writer(index).handle_lease_unreachable(),
            12..=16 => self.now += millis,
            17 | 18 => self.generation += 1,
            19..=22 => self.fetch(index),
            23 => self.probe(index, Occupancy::Vacant),
            24 => self.probe(index, Occupancy::Blocked),
            25 => self.supersede(index),
            26 => self.restart(index),
            27 => self.discard(index),
            28 => {
                let (now, process) = (self.clock(index), &mut self.processes[index]);
                let released = self.lease.as_ref().and_then(|found| process.writer.plan_release(found));
                process.planned = released.map(|record| (record, self.version, now));
                self.write(index, false);
                self.restart(index);
            }
            29..=31 => self.download(index, false),
            32 | 33 => self.rules += 1,
            _ if index > 0 => {
                self.processes[index].is_revoked = true;
                self.writer(index).handle_revoked();
            }
            _ => {}
        }
    }

    fn check_invariants(&mut self) {
        let writers = self.writers();
        assert!(writers.len() <= 1, "several writers: {writers:?}");
        for index in writers {
            let process = &mut self.processes[index];
            assert!(!process.is_revoked, "a revoked process writes");
            let Some(position) = process.checkpoint else { continue };
            assert!(position >= self.written, "a write from {position:?} follows one from {:?}", self.written);
            assert!(process.worked_to >= Some(self.written), "the checkpoint has missed another process's work");
            let (own, written) = (process.content, self.written_content);
            assert!(own.large >= written.large, "a write from {own:?} follows one from {written:?}");
            assert!(own.rules >= written.rules || own.rules % 2 == written.rules % 2, "{own:?} follows {written:?}");
            self.written_content = own;
            (self.written, process.worked_to) = (position, Some(position));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn one_process_writes_and_never_from_older_state(
        steps in prop::collection::vec((0..PROCESSES, 0..35_u8, 0..15_000_u64), 0..200),
        templates in prop::array::uniform3(prop::sample::select(vec![None, Some("old"), Some("new")])),
    ) {
        let mut world = World::with_templates(templates);
        for (index, step, millis) in steps {
            world.step(index, step, millis);
            world.check_invariants();
        }
        // When the faults end and only one process is left, that process writes again.
        for _ in 0..30 {
            world.now += 1_000;
            world.probe(0, Occupancy::Vacant);
            world.activate(0);
            world.check_invariants();
        }
        prop_assert_eq!(world.writers(), [0]);
    }
}

#[test]
fn a_holder_that_cannot_renew_stops_before_the_standby_starts() {
    let mut world = World::new();
    world.activate(0);
    world.renew(1);
    world.now += PERMIT_DURATION.0;
    world.activate(1);
    assert_eq!((world.permit(0), world.permit(1)), (Err(WriteBlock::LeaseUnconfirmed), Err(WriteBlock::NotActive)));
    world.now += LEASE_DURATION.0 - PERMIT_DURATION.0;
    world.activate(1);
    assert_eq!(world.writers(), [1]);
}

#[test]
fn a_deleted_lease_does_not_admit_the_standby() {
    let mut world = World::new();
    world.activate(0);
    world.renew(1);
    world.lease = None;
    world.activate(1);
    world.renew(0);
    assert_eq!(world.writers(), [0]);
    assert_eq!(world.lease.unwrap().position, at(1));
}

#[test]
fn a_position_is_recorded_before_it_is_written_from() {
    let mut world = World::new();
    world.activate(0);
    let before = world.writer(0).version();
    world.generation = 2;
    world.fetch(0);
    assert_eq!(world.permit(0), Err(WriteBlock::NotRecorded));
    assert!(world.processes[0].writer.permit(before, world.clock(0)).is_ok(), "a write in flight continues");
    assert!(world.writer(0).is_lease_outdated());
    world.renew(0);
    assert_eq!(world.writers(), [0]);
}

#[test]
fn a_holder_that_is_behind_hands_over_to_a_current_checkpoint() {
    let mut world = World::new();
    world.activate(0);
    world.renew(1);
    world.now += LEASE_DURATION.0;
    world.renew(1);
    world.renew(1);
    assert_eq!(world.permit(1), Err(WriteBlock::Behind { checkpoint: Position::default(), lease: at(1) }));
    for index in [0, 1, 1, 0] {
        world.renew(index);
    }
    assert_eq!(world.writers(), [0]);
}

#[test]
fn a_holder_without_a_hub_hands_over_to_a_standby_that_reaches_one() {
    let mut world = World::new();
    world.activate(0);
    let mut seconds = 0;
    while world.writers() != [1] {
        assert!(seconds < 15, "no handover");
        seconds += 1;
        world.now += 1_000;
        world.renew(0);
        world.probe(1, Occupancy::Vacant);
        world.activate(1);
    }
    assert!(seconds > 10, "a short interruption of the session causes no handover");
}

#[test]
fn a_superseded_process_waits_until_a_hub_reports_the_other_gone() {
    for has_lease in [true, false] {
        let mut world = World::new();
        if has_lease {
            world.activate(0);
        } else {
            world.writer(0).handle_lease_denied(Millis(0));
            world.fetch(0);
        }
        assert_eq!(world.writers(), [0]);
        world.supersede(0);
        assert!(world.writer(0).must_discard());
        world.discard(0);
        world.probe(0, Occupancy::Active);
        assert_eq!(world.writer(0).role(), Role::Standby);
        world.writer(0).handle_hubs_unreachable(Millis(0));
        world.probe(0, Occupancy::Vacant);
        assert_eq!(world.writer(0).role(), Role::Standby, "the other process may be reconnecting");
        world.now += RECONNECT_GRACE.0;
        world.probe(0, Occupancy::Vacant);
        assert_eq!(world.writer(0).role(), Role::Active);
    }
}

#[test]
fn an_expired_lease_that_cannot_be_updated_interrupts_the_agent_only_once() {
    let mut world = World::new();
    world.activate(1);
    world.plan(0);
    let now = world.clock(0);
    world.writer(0).handle_lease_denied(now);
    world.now += LEASE_DURATION.0;
    for is_first in [true, false] {
        world.plan(0);
        let now = world.clock(0);
        world.writer(0).handle_lease_denied(now);
        assert_eq!(world.writer(0).must_discard(), is_first);
        world.discard(0);
        world.probe(0, Occupancy::Vacant);
        world.fetch(0);
        assert_eq!(world.writers(), [0]);
    }
}

#[test]
fn a_holder_works_without_the_lease_only_after_a_lasting_denial() {
    let mut world = World::new();
    world.activate(0);
    world.now += PERMIT_DURATION.0;
    for expected in [Err(WriteBlock::LeaseUnconfirmed), Ok(None)] {
        let now = world.clock(0);
        world.writer(0).handle_lease_denied(now);
        assert_eq!(world.permit(0), expected);
        world.now += LEASE_DURATION.0;
    }
}

#[test]
fn a_new_holder_is_not_stopped_by_the_incarnation_of_its_predecessor() {
    let mut world = World::new();
    world.renew(0);
    world.supersede(0);
    assert_eq!(world.writer(0).role(), Role::Active);
}

#[test]
fn a_process_without_an_api_server_displaces_no_other() {
    let mut world = World::new();
    world.writer(0).handle_lease_unreachable();
    for occupancy in [Occupancy::Active, Occupancy::Blocked] {
        world.probe(0, occupancy);
        assert_eq!(world.writer(0).role(), Role::Standby);
    }
    world.probe(0, Occupancy::Vacant);
    assert_eq!(world.permit(0), Err(WriteBlock::LeaseUnconfirmed));
}

#[test]
fn a_revoked_process_releases_the_lease_and_is_not_ready() {
    let mut world = World::new();
    world.activate(0);
    assert!(world.writer(0).is_ready() && !world.writer(1).is_ready());
    world.writer(0).handle_revoked();
    world.renew(0);
    world.activate(1);
    assert_eq!(world.writers(), [1]);
    assert!(!world.writer(0).is_ready());
}

#[test]
fn enrolment_for_another_cluster_discards_the_checkpoint() {
    let mut world = World::new();
    world.activate(0);
    world.writer(0).handle_identity("uid", "east");
    assert_eq!(world.writers(), [0]);
    world.writer(0).handle_identity("other", "east");
    assert!(world.writer(0).must_discard() && world.writers().is_empty());
}

#[test]
fn the_agent_of_a_removed_cluster_never_writes_after_its_replacement() {
    for is_replacement_running in [true, false] {
        let mut world = World::new();
        world.generation = 40;
        world.activate(0);

        // The first process fails. The Cluster is removed and added again, so its generations restart.
        world.generation = 1;
        world.processes[1].writer = Writer::new(Some("agent-1".to_owned()), None);
        world.writer(1).handle_identity("new-uid", "east");
        world.renew(1);
        world.now += LEASE_DURATION.0;
        world.renew(1);
        assert!(world.writers().is_empty(), "no hub has accepted the new identity yet");
        world.probe(1, Occupancy::Vacant);
        world.activate(1);
        assert_eq!(world.writers(), [1]);

        // The first process returns with its checkpoint and reaches no hub.
        world.processes[0] = Process::start(0, Some(at(40)));
        for _ in 0..10 {
            world.now += 2_000;
            if is_replacement_running {
                world.renew(1);
            }
            world.renew(0);
            assert!(!world.writers().contains(&0));
        }
        assert_eq!(world.processes[0].checkpoint, None);
        assert_eq!(world.writers().contains(&1), is_replacement_running);
    }
}
