//! Tests of failovers between checkpoints that have the same position.

use super::*;

impl World {
    /// Stops one process, and gives the Lease to another one that reaches no hub.
    fn fail_over(&mut self, from: usize, to: usize) {
        let found = self.lease.clone().unwrap();
        self.lease = self.writer(from).plan_release(&found);
        self.version += 1;
        self.restart(from);
        self.renew(to);
        self.renew(to);
    }
}

/// Returns a world in which process 0 is active at generation 1.
fn running() -> World {
    let mut world = World::new();
    world.activate(0);
    world
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    /// Unlike the schedules with all faults, these have many failovers between working checkpoints.
    #[test]
    fn no_failover_returns_to_older_content(steps in prop::collection::vec((0..PROCESSES, 0..9_u8), 0..60)) {
        let (mut world, mut active) = (running(), 0);
        for (next, step) in steps {
            match step {
                0 => world.generation += 1,
                1 => world.rules += 1,
                2 => world.download(active, false),
                3 | 4 => world.fetch(active),
                5 | 6 => world.renew(active),
                _ => world.fail_over(std::mem::replace(&mut active, next), next),
            }
            world.check_invariants();
        }
        world.activate(active);
        prop_assert_eq!(world.writers(), [active]);
    }
}

#[test]
fn a_partial_download_is_not_continued_after_another_process_has_completed_it() {
    for predates_stamps in [false, true] {
        let mut world = running();
        world.generation = 2;
        world.download(0, false);
        world.renew(0);
        assert_eq!(world.writers(), [0]);
        world.fail_over(0, 1);
        world.activate(1);
        world.lease.as_mut().unwrap().stamp.take_if(|_| predates_stamps);
        world.fail_over(1, 0);
        assert_eq!((world.writers(), world.processes[0].checkpoint), (vec![], None));
    }
}

#[test]
fn a_checkpoint_is_used_after_a_failover_only_if_it_has_the_same_rules() {
    for (changes, writers) in [(0, vec![0]), (1, vec![]), (2, vec![0])] {
        let mut world = running();
        world.fail_over(0, 1);
        world.rules += changes;
        world.activate(1);
        world.fail_over(1, 0);
        assert_eq!(world.writers(), writers, "{changes} changes");
    }
}

#[test]
fn a_process_continues_its_own_unrecorded_download() {
    let mut world = running();
    (world.generation, world.rules) = (2, 1);
    world.download(0, false);
    world.fail_over(0, 1);
    world.fail_over(1, 0);
    assert_eq!(world.writers(), [0]);
}

#[test]
fn new_rules_are_recorded_before_they_are_written_from() {
    let mut world = running();
    world.rules = 1;
    world.fetch(0);
    assert_eq!(world.permit(0), Err(WriteBlock::NotRecorded));
    assert!(world.writer(0).is_lease_outdated());
    world.renew(0);
    assert!(world.writers() == [0] && !world.writer(0).is_lease_outdated());
}

#[test]
fn an_upgraded_process_keeps_its_checkpoint() {
    let mut world = running();
    world.lease.as_mut().unwrap().stamp = None;
    world.processes[0] = Process::start(0, Some(at(1)));
    world.renew(0);
    assert_eq!((world.writers(), world.processes[0].checkpoint), (vec![0], Some(at(1))));
}
