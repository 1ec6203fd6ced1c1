//! Plays one episode: it installs the fleet, plays the actions, checks the promises after each, and ends with a repair.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use windlass_test_support::Random;

use crate::{
    Options, actions,
    blueprint::Blueprint,
    history::{Condition, Event, REPAIR},
    manifests::Policy,
    promises::{PROMISES, Record, Timing, is_converged},
    script::Script,
    world::World,
};

/// The time that the system has to keep a promise of the kind [`Timing::Eventually`]. It covers an agent's longest
/// delay between two attempts to reconnect, on a busy machine.
const OBLIGATION_DEADLINE: Duration = Duration::from_secs(90);
/// The time that the fleet has to converge, at the start and at the end of an episode.
const CONVERGENCE_DEADLINE: Duration = Duration::from_secs(240);
/// The longest waits after an action, in seconds. Short waits let actions overlap, and long ones let rollouts fail.
const REST_SECONDS: [u64; 8] = [0, 0, 3, 8, 8, 20, 20, 20];
/// The step deadline during the actions. No promise relies on a healthy change meeting it.
const DEADLINE_SECONDS: u64 = 12;

/// The result of an episode.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The kinds of the actions that could be played.
    pub(crate) played: Vec<&'static str>,
    /// The description of a broken promise, and the history of the affected Applications.
    pub(crate) failure: Option<(String, String)>,
}

/// Plays `script`, but starts no action after `end`.
pub(crate) fn play(options: &Options, script: &Script, end: Option<Instant>) -> Result<Outcome> {
    let mut random = Random::new(script.seed);
    let mut first = Blueprint::first();
    (first.spec.prunes, first.spec.heals) = (random.chance(70), random.chance(80));
    first.spec.ignores_replicas = random.chance(20);
    let mut world = World::start(&options.programs, script.layout, first, options.is_verbose)?;
    let mut played = Vec::new();
    let result = install(&mut world, &mut random).and_then(|()| act(options, script, end, &mut world, &mut played));
    if result.is_err() {
        eprintln!("{}", world.history.describe(&[]));
    }
    Ok(Outcome { played, failure: result? })
}

fn install(world: &mut World, random: &mut Random) -> Result<()> {
    let start = Instant::now();
    while !is_converged(&world.history, world.history.now()) {
        ensure!(start.elapsed() < CONVERGENCE_DEADLINE, "the first version was not deployed");
        world.tick()?;
    }
    let (needs_approval, has_canary) = (random.chance(80), random.chance(15));
    actions::set_policy(
        world,
        Policy { needs_approval, has_canary, deadline_seconds: DEADLINE_SECONDS, ..Policy::patient() },
    )
    .map(drop)
}

fn act(
    options: &Options,
    script: &Script,
    end: Option<Instant>,
    world: &mut World,
    played: &mut Vec<&'static str>,
) -> Result<Option<(String, String)>> {
    for (kind, seed) in script.actions.iter().take_while(|_| end.is_none_or(|end| Instant::now() < end)) {
        let mut random = Random::new(*seed);
        let (rest, explains) = (Duration::from_secs(*random.pick(&REST_SECONDS)), random.chance(15));
        world.plans_commits = random.chance(50);
        world.restore_sets()?;
        world.record(Event::Action(kind.name));
        if !(kind.play)(world, &mut random)? {
            continue;
        }
        played.push(kind.name);
        world.rest(rest)?;
        if explains {
            actions::explain_newest(world)?;
        }
        // An action without a rest overlaps with the next one, which may cancel what the system owes.
        let deadline = (!rest.is_zero()).then_some(OBLIGATION_DEADLINE);
        if let Some(failure) = check(options, world, deadline, World::tick)? {
            return Ok(Some(failure));
        }
    }
    world.record(Event::Action(REPAIR));
    actions::repair(world)?;
    check(options, world, Some(CONVERGENCE_DEADLINE), actions::continue_repair)
}

/// Returns the first broken promise. While the system owes something, calls `wait` until `deadline` has elapsed.
fn check(
    options: &Options,
    world: &mut World,
    deadline: Option<Duration>,
    wait: fn(&mut World) -> Result<()>,
) -> Result<Option<(String, String)>> {
    let start = Instant::now();
    loop {
        ensure_running(world)?;
        let record = Record::new(&world.history);
        let first_broken = |timing: Timing| {
            let checked =
                PROMISES.iter().filter(|it| it.timing == timing && !options.ignored.iter().any(|name| name == it.name));
            checked.into_iter().find_map(|promise| Some((promise, (promise.check)(&record)?)))
        };
        let broken = match (first_broken(Timing::Always), deadline.zip(first_broken(Timing::Eventually))) {
            (Some(broken), _) => broken,
            (None, Some((deadline, broken))) if start.elapsed() >= deadline => broken,
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                wait(world)?;
                continue;
            }
        };
        let (promise, violation) = broken;
        let summary = format!("{}: {}\n  promise: {}", promise.name, violation.message, promise.rule);
        return Ok(Some((summary, world.history.describe(&violation.tenants))));
    }
}

fn ensure_running(world: &mut World) -> Result<()> {
    let is_connected =
        |name: &String| !world.history.is_on(&Condition::Disconnected(name.clone()), world.history.now());
    world
        .sites
        .iter_mut()
        .filter(|(name, _)| is_connected(name))
        .try_for_each(|(_, site)| site.agent.ensure_running())?;
    world.hub.process.ensure_running()
}
