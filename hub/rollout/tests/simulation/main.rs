//! A seeded simulation of a fleet under the rollout rules. An oracle checks every invariant after every event.
//!
//! `SIM_FIRST` and `SIM_SEEDS` select the first seed and the number of seeds. Every failing seed is printed, followed
//! by the trace of the shortest run for each broken invariant.
#![cfg(test)]

mod events;
mod git;
mod hub;
mod oracle;
mod planted;
mod policy;
mod progress;
mod random;
mod removals;
mod scenarios;
mod sites;
mod specs;
mod world;

use std::collections::BTreeMap;

use crate::{
    events::Mix,
    hub::{Counters, Hub},
    oracle::Rule,
    planted::Bug,
    policy::{ENVIRONMENTS, Policy},
    random::Choices,
    world::World,
};

const SEEDS_DEFAULT: u64 = 1000;

/// The events that a sample of the default size must contain.
const EXPECTED: &str = "abort, approve, awaits approval, blocked, cluster: deny window starts, cluster: disconnects, \
    cluster: joins, cluster: joins again, cluster: leaves, cluster: returns, commit: app-of-apps, \
    commit: chart version, commit: destination, commit: fix, commit: generator file, commit: hook, \
    commit: namespace metadata, commit: new matrix element, commit: no effect, commit: old version, \
    commit: private file, commit: revert, \
    commit: shared file, commit: tag, commit: template, emergency, halted: failed, halted: nothing to restore, \
    commit: broken tenant, mode: observed, mode: paused, mode: stuck, \
    removal: deleted, removal: dropped, removal: restored, removal: retried, \
    leader change, manual rollback, manual sync, outage, override, pause, policy removed, promote, release, resume, \
    retry, rollback, rollback-step, \
    rollback-to, rolled back, rolled back alone, site: automatic rollback, site: export lost, \
    site: export overtaken, site: failed, site: manual rollback, site: release skipped, site: report lost, \
    site: report overdue, site: report overtaken, site: verified, skip, stale transition, step passed, \
    stream of commits, succeeded, superseded, synced in a rollout, undoing: private failure, undoing: revert, \
    undoing: shared failure, window opened";

fn run(seed: u64, bug: Option<Bug>, is_traced: bool) -> Hub {
    let mut random = Choices::new(seed.wrapping_mul(0x2545_f491_4f6c_dd1d));
    let policy = Policy::random(&mut random);
    let environments: Vec<usize> = (0..2 + random.below(3)).map(|_| random.below(ENVIRONMENTS)).collect();
    let mut world = World::new(policy, &environments, random.pick(&[1, 1, 2]), bug);
    world.max_lost = [None, Some(0), Some(0), Some(1)][usize::try_from(seed % 4).expect("the index is small")];
    let mut sites = Choices::new(!seed);
    world.site_draws = (sites.pick(&[0, 0, 0, 30, 70]), sites);
    (0..environments.len()).for_each(|cluster| world.draw_site(cluster));
    let (mut hub, mix) = (Hub::new(world, is_traced), Mix::random(&mut random));
    let mut removals = Choices::new(seed.rotate_left(32) ^ 0x9e37_79b9);
    let removal_chance = removals.pick(&[0, 0, 0, 15]);
    for _ in 0..random.pick(&[10, 15, 20, 30, 50]) {
        if hub.violation.is_none() {
            hub.count("events");
            if removals.chance(removal_chance) {
                hub.random_removal(&mut removals);
            }
            hub.random_event(&mut random, mix);
        }
    }
    if hub.violation.is_none() {
        hub.converge();
    }
    if hub.violation.is_none() && random.chance(3) {
        hub.stream(&mut random);
    }
    hub
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("the setting is a number"))
}

#[test]
fn invariants_hold_for_every_seed() {
    let (first, seeds) = (setting("SIM_FIRST", 0), setting("SIM_SEEDS", SEEDS_DEFAULT));
    let mut counters = Counters::new();
    let mut failures: BTreeMap<Rule, Vec<(u64, u64)>> = BTreeMap::new();
    for seed in first..first + seeds {
        let hub = run(seed, None, false);
        hub.counters.iter().for_each(|(name, count)| *counters.entry(name).or_default() += count);
        if let Some(violation) = &hub.violation {
            println!("seed {seed} breaks {:?}: {}", violation.rule, violation.message);
            failures.entry(violation.rule).or_default().push((hub.scope().serial(), seed));
        }
    }
    println!("{seeds} seeds: {counters:?}");
    for (rule, runs) in &mut failures {
        runs.sort();
        println!("\n== {rule:?} is broken in {} runs", runs.len());
        println!("== seed {}", runs[0].1);
        println!("{}", run(runs[0].1, None, true).trace.unwrap_or_default());
    }
    assert!(failures.is_empty(), "broken invariants: {:?}", failures.keys());
    let missing: Vec<&str> = EXPECTED.split(", ").filter(|name| !counters.contains_key(name)).collect();
    assert!(missing.is_empty() || seeds < SEEDS_DEFAULT, "these events never happened: {missing:?}");
}
