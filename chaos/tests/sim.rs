//! Runs the simulation as a test: fixed seeds pass, the same seed produces the same trace, and every planted bug is
//! detected.

#![allow(clippy::print_stdout, reason = "each test prints its seed's coverage")]

use std::ops::RangeInclusive;

use windlass_chaos::{Coverage, Options, Plant, Trouble, recording, sim::cli, simulate};
use windlass_test_support::short_or_long;

/// The number of events with faults per run. It is low enough to finish in a minute in a debug build, and high enough
/// to inject every kind of fault.
const STEPS: u64 = 2_000;

/// Returns all of these seeds in a long run, and only the first one otherwise.
fn sample(seeds: RangeInclusive<u64>) -> impl Iterator<Item = u64> {
    seeds.take(short_or_long(1, usize::MAX))
}

fn run(seeds: RangeInclusive<u64>) {
    for seed in sample(seeds) {
        let options = Options { steps: STEPS, ..Options::new(seed) };
        let outcome = simulate(&options);
        assert!(outcome.failure.is_none(), "{}", cli::describe(&options, &outcome));
        println!("{}", cli::describe(&options, &outcome));
    }
}

// The seeds are split into four tests so that they run in parallel.

#[test]
fn seeds_1_to_5_hold() {
    run(1..=5);
}

#[test]
fn seeds_6_to_10_hold() {
    run(6..=10);
}

#[test]
fn seeds_11_to_15_hold() {
    run(11..=15);
}

#[test]
fn seeds_16_to_20_hold() {
    run(16..=20);
}

/// Regression test with seeds that have detected bugs.
#[test]
fn seeds_of_old_bugs_hold() {
    // Seeds 3 and 4: status reports of a restarted agent reach the log before its session does. Seed 1029: an
    // Application that is restored after deletion must not count twice against its ApplicationSet's deletion budget.
    for seed in [3, 4, 1029] {
        let options = Options::new(seed);
        let outcome = simulate(&options);
        assert!(outcome.failure.is_none(), "{}", cli::describe(&options, &outcome));
    }
}

#[test]
fn seeds_of_old_bugs_of_the_simulation_hold() {
    // An Application returns during its deletion, a swap needs an approval, an agent enrols during a session, and an earlier
    // enrolment is answered late.
    for (seed, trouble) in
        [(50_001, Some(Trouble::Tenants)), (50_025, Some(Trouble::Tenants)), (50_111, None), (60_081, None)]
    {
        holds(&Options { trouble, ..Options::new(seed) });
    }
}

fn holds(options: &Options) -> Coverage {
    let outcome = simulate(options);
    println!("{}", cli::describe(options, &outcome));
    assert!(outcome.failure.is_none(), "{}", cli::describe(options, &outcome));
    outcome.coverage
}

#[test]
fn a_misbehaving_agent_does_not_affect_the_others() {
    holds(&Options { steps: STEPS, trouble: Some(Trouble::BadAgent), ..Options::new(1) });
}

#[test]
fn a_clock_that_is_a_year_ahead_has_no_effect() {
    // Each seed makes a different hub's clock wrong.
    for seed in sample(1..=3) {
        holds(&Options { trouble: Some(Trouble::WrongClock), ..Options::new(seed) });
    }
}

#[test]
fn rollouts_converge_and_verify_no_crashing_commit() {
    let has_rollout = |seed| {
        let coverage = holds(&Options { trouble: Some(Trouble::BadCommits), ..Options::new(seed) });
        coverage.succeeded > 0 && coverage.releases > 0
    };
    let rollouts = sample(1..=3).filter(|seed| has_rollout(*seed)).count();
    // Any change to the agent's actions changes the trace of a seed.
    assert!(rollouts > 0 || (2..=6).any(has_rollout), "no seed tests rollouts");
}

#[test]
fn new_clusters_get_the_verified_revision() {
    let run = |seed| holds(&Options { trouble: Some(Trouble::Newcomers), ..Options::new(seed) });
    let joins: u64 = sample(1..=4).map(|seed| run(seed).joins).sum();
    // Any change to the agent's actions changes the trace of a seed.
    assert!(joins > 0 || (2..=12).any(|seed| run(seed).joins > 0), "no cluster joined while a rollout was in progress");
}

#[test]
fn dependants_sync_after_their_dependencies() {
    // The dependants have their own rollouts, share those of the fleet, and have no policy.
    for seed in 1..=short_or_long(3, 24) {
        let coverage = holds(&Options { trouble: Some(Trouble::Dependencies), ..Options::new(seed) });
        assert!(coverage.ordered > 0, "seed {seed} does not test dependencies: {coverage}");
    }
    is_found_at_length(Some(Trouble::Dependencies), Plant::AcceptsAnyCommit, 3..=6);
}

#[test]
fn a_restore_or_a_reverted_hub_changes_nothing_until_a_user_resumes() {
    // Seed 2 of `Restores` reverts the data directories.
    for (trouble, seeds) in [(Trouble::Restores, 2), (Trouble::RestoredRollouts, 1)] {
        let run = |seed| holds(&Options { trouble: Some(trouble), ..Options::new(seed) });
        let restores: u64 = (1..=short_or_long(seeds, 24)).map(|seed| run(seed).restores).sum();
        assert!(restores > 0, "{} restores no backup", trouble.name());
    }
    is_found_with(Some(Trouble::Restores), Plant::TrustsBackups, 1..=6);
}

#[test]
fn only_named_data_is_deleted_and_a_tenant_gets_no_secret() {
    let options = |seed| Options { trouble: Some(Trouble::Tenants), ..Options::new(seed) };
    let runs = Vec::from_iter((1..=8).map(|seed| holds(&options(seed))));
    assert!(runs.iter().all(|it| it.secrets_applied > 0 && it.tenant_checkpoints > 0), "a seed does not test Secrets");
    let is_thorough = |it: &Coverage| it.claims_deleted > 0 && it.tenants_deleted > 0;
    assert!(runs.iter().any(is_thorough), "no seed deletes a claim and the tenant");

    let plants =
        [(Plant::SkipsBrokenFiles, "deleted data was named"), (Plant::ForgetsOwners, "tenants get no platform Secret")];
    for (plant, invariant) in plants {
        let found = (1..=12).find_map(|seed| simulate(&Options { plant: Some(plant), ..options(seed) }).failure);
        assert_eq!(found.map(|failure| failure.invariant), Some(invariant), "{}", plant.name());
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let options = Options { steps: STEPS, ..Options::new(42) };
    let (first, second) = (simulate(&options), simulate(&options));
    assert_eq!(first.trace, second.trace);
    assert_eq!(first.coverage, second.coverage);
    assert_eq!(recording(&first.log).unwrap(), recording(&second.log).unwrap());
    let other = simulate(&Options { seed: 43, ..options });
    assert_ne!(first.trace, other.trace);
}

fn is_found(plant: Plant, seeds: RangeInclusive<u64>) {
    is_found_with(None, plant, seeds);
}

/// Searches for a bug that takes many seeds to find, and therefore only in a long run.
fn is_found_at_length(trouble: Option<Trouble>, plant: Plant, seeds: RangeInclusive<u64>) {
    if short_or_long(false, true) {
        is_found_with(trouble, plant, seeds);
    }
}

fn is_found_with(trouble: Option<Trouble>, plant: Plant, seeds: RangeInclusive<u64>) {
    let options = |seed| Options { plant: Some(plant), trouble, ..Options::new(seed) };
    let found = seeds.clone().find_map(|seed| Some((seed, simulate(&options(seed)).failure?)));
    let (seed, failure) = found.unwrap_or_else(|| panic!("{} is not found with seeds {seeds:?}", plant.name()));
    println!("{}, seed {seed}: {}: {}", plant.name(), failure.invariant, failure.message);
}

#[test]
fn planted_bugs_of_replicas_are_found() {
    for plant in [Plant::OwnTime, Plant::SkipsEntry, Plant::NoPreconditions, Plant::BorrowsNames] {
        is_found(plant, 1..=6);
    }
}

#[test]
fn planted_bugs_of_agents_are_found() {
    for plant in [Plant::AbsenceDeletes, Plant::DiskRollsBack, Plant::ForgetsOperations] {
        is_found(plant, 1..=12);
    }
    // This needs a manifest to be removed from an Application without pruning, which few seeds do.
    is_found_at_length(None, Plant::PrunesAlways, 29..=56);
}

#[test]
fn planted_bugs_of_gateways_are_found() {
    is_found(Plant::OlderGeneration, 1..=6);
    // About one seed in seven loses a report that no later one replaces.
    is_found(Plant::AcknowledgesEarly, 7..=46);
    is_found_at_length(None, Plant::PipelinesReceipts, 1..=12);
    is_found_at_length(None, Plant::RefusesFromMemory, 5..=24);
}

#[test]
fn planted_bugs_of_misplaced_trust_are_found() {
    is_found_with(Some(Trouble::BadAgent), Plant::BelievesReceipts, 1..=2);
    is_found_with(Some(Trouble::BadCommits), Plant::CountsOldHealth, 9..=30);
    is_found_with(Some(Trouble::BadCommits), Plant::TakesSilenceForGood, 1..=12);
    is_found_at_length(Some(Trouble::BadCommits), Plant::ForgetsBadAnswers, 1..=6);
    for plant in [Plant::TrustsAnyClock, Plant::IssuesByOwnClock] {
        is_found_with(Some(Trouble::WrongClock), plant, 1..=3);
    }
}
