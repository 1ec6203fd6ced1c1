//! Tests of rolling updates: which Pod is active, and which is Ready.

use super::*;
use crate::writer::{lease::RESERVATION, trial::RETRY_MIN};

const OLD: usize = 0;
const REPLICA: usize = 1;
const NEW: usize = 2;

/// Returns a world in which `OLD` is active, and the other processes have not run yet.
fn running(replica: &'static str) -> World {
    let mut world = World::with_templates([Some("old"), Some(replica), Some("new")]);
    world.probe(OLD, Occupancy::Vacant);
    world.activate(OLD);
    assert!(world.writers() == [OLD] && world.writer(OLD).is_ready());
    world
}

/// Runs these processes for some seconds with a reachable hub. Only those in `working` get a session.
fn run(world: &mut World, seconds: u64, processes: &[usize], working: &[usize]) {
    for _ in 0..seconds {
        world.now += 1_000;
        for &index in processes {
            let has_session = world.writers().iter().any(|writer| working.contains(writer));
            world.probe(index, if has_session { Occupancy::Active } else { Occupancy::Vacant });
            if working.contains(&index) {
                world.activate(index)
            } else {
                world.renew(index)
            }
            world.check_invariants();
        }
    }
}

fn holder(world: &World) -> Option<usize> {
    (0..PROCESSES).find(|index| world.processes[*index].writer.is_lease_holder())
}

#[test]
fn a_new_pod_is_ready_only_with_a_session_and_the_desired_state() {
    let mut world = running("old");
    run(&mut world, 2, &[OLD, NEW], &[OLD]);
    assert_eq!(holder(&world), Some(NEW));
    world.writer(NEW).handle_admitted();
    assert!(!world.writer(NEW).is_ready());
    run(&mut world, 600, &[OLD, NEW], &[OLD, NEW]);
    assert_eq!(world.writers(), [NEW], "the old Pod does not take the Lease back");
    assert!(world.writer(NEW).is_ready() && world.writer(OLD).is_ready());
}

#[test]
fn a_new_pod_that_reaches_no_hub_leaves_the_old_pod_alone() {
    let mut world = running("old");
    for _ in 0..600 {
        world.now += 1_000;
        world.renew(NEW);
        world.renew(OLD);
        assert!(world.writers() == [OLD] && !world.writer(NEW).is_ready());
    }
}

#[test]
fn a_new_pod_without_a_session_returns_the_lease_and_retries_less_often() {
    let mut world = running("old");
    let mut trials = Vec::new();
    for second in 0..4 * RETRY_MIN.as_secs() {
        let before = holder(&world);
        run(&mut world, 1, &[OLD, NEW], &[OLD]);
        assert!(!world.writer(NEW).is_ready());
        if before != Some(NEW) && holder(&world) == Some(NEW) {
            trials.push(second / RETRY_MIN.as_secs());
        }
    }
    assert_eq!((trials, world.writers()), (vec![0, 1, 3], vec![OLD]));
}

#[test]
fn a_pod_that_crashed_after_its_trial_is_not_ready_as_a_standby() {
    let mut world = running("old");
    run(&mut world, 3, &[OLD, NEW], &[OLD, NEW]);
    world.restart(NEW);
    world.renew(NEW);
    run(&mut world, 20, &[OLD], &[OLD]);
    world.probe(NEW, Occupancy::Active);
    world.renew(NEW);
    assert!(world.writers() == [OLD] && !world.writer(NEW).is_ready());
}

#[test]
fn a_replica_is_ready_without_a_handover_once_its_template_has_passed() {
    let mut world = running("new");
    run(&mut world, 2, &[OLD, NEW], &[OLD]);
    run(&mut world, 3, &[REPLICA, NEW], &[]);
    assert!(!world.writer(REPLICA).is_ready());
    run(&mut world, 30, &[NEW, REPLICA], &[NEW, REPLICA]);
    assert!(world.writers() == [NEW] && world.writer(REPLICA).is_ready());
}

#[test]
fn an_old_standby_leaves_the_lease_to_its_successor_for_a_limited_time() {
    for (processes, expected) in [(&[REPLICA, NEW][..], NEW), (&[REPLICA][..], REPLICA)] {
        let mut world = running("old");
        run(&mut world, 1, &[REPLICA, NEW, OLD], &[OLD]);
        assert_eq!(holder(&world), None);
        run(&mut world, 1, &[REPLICA], &[REPLICA]);
        assert_eq!(holder(&world), None);
        run(&mut world, RESERVATION.as_secs() + 1, processes, processes);
        assert_eq!(world.writers(), [expected]);
    }
}

#[test]
fn the_replacement_of_an_agent_without_a_lease_is_ready_and_waits_for_its_end() {
    let mut world = World::with_templates([Some("new"); PROCESSES]);
    world.activate(NEW);
    assert!(world.lease.is_none() && !world.writer(NEW).is_ready());
    world.probe(NEW, Occupancy::Active);
    world.activate(NEW);
    assert!(world.lease.is_none() && world.writer(NEW).is_ready());

    let now = world.clock(NEW);
    world.writer(NEW).handle_hubs_unreachable(now);
    world.probe(NEW, Occupancy::Vacant);
    world.activate(NEW);
    assert!(world.lease.is_none(), "the old agent may be reconnecting");
    world.now += RECONNECT_GRACE.0;
    run(&mut world, 1, &[NEW], &[NEW]);
    assert_eq!(world.writers(), [NEW]);
}

#[test]
fn a_restarted_pod_self_heals_and_is_ready_without_a_hub() {
    for is_lease_deleted in [false, true] {
        let mut world = running("old");
        world.restart(OLD);
        world.lease.take_if(|_| is_lease_deleted);
        world.renew(OLD);
        assert!(world.writers() == [OLD] && world.writer(OLD).is_ready());
    }
}
