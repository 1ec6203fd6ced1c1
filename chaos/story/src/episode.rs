//! Plays one episode: it installs the fleet, plays the actions, checks the promises after each, and ends with a repair.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_test_support::Random;

use crate::{
    Options,
    actions::{self, Need},
    blueprint::Blueprint,
    history::{Condition, Event, REPAIR},
    manifests::Policy,
    plant::Plant,
    promises::{OBLIGATION_DEADLINE, PROMISES, Promise, Record, Timing, Violation, is_converged},
    script::Script,
    teams::Teams,
    world::World,
    world::{bakery::Bakery, untidy::Kiosk},
};

/// The time that the fleet has to converge, at the start and at the end of an episode.
const CONVERGENCE_DEADLINE: Duration = Duration::from_secs(240);
/// The longest waits after an action, in seconds. Short waits let actions overlap, and long ones let rollouts fail.
const REST_SECONDS: [u64; 8] = [0, 0, 3, 8, 8, 20, 20, 20];
/// The step deadline during the actions. No promise relies on a healthy change meeting it.
const DEADLINE_SECONDS: u64 = 8;

/// The result of an episode.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The kinds of the actions that could be played.
    pub(crate) played: Vec<&'static str>,
    /// The kinds that were impossible to play, each with the reason.
    pub(crate) unplayed: BTreeMap<&'static str, String>,
    /// The description of each broken promise.
    pub(crate) failures: Vec<String>,
    /// The history of the Applications that the failures affect.
    pub(crate) history: String,
}

/// The promises that an episode has broken so far.
#[derive(Debug, Default)]
struct Failures {
    found: Vec<(&'static Promise, Violation)>,
    /// The moment of the last failure. No earlier change in a cluster is reported again.
    moment: usize,
}

/// Plays `script`, but starts no optional action after `end`.
pub(crate) fn play(options: &Options, script: &Script, end: Option<Instant>) -> Result<Outcome> {
    let mut random = Random::new(script.seed);
    let mut first = Blueprint::first();
    (first.spec.prunes, first.spec.heals) = (random.chance(70), random.chance(80));
    first.spec.ignores_replicas = random.chance(20);
    let needing = |need| script.actions.iter().filter(|it| it.0.need == Some(need)).map(|it| it.0.name).collect();
    let mut world = World::start(options, script.layout, needing, first)?;
    let mut played = Vec::new();
    let result =
        install(&mut world, script, &mut random).and_then(|()| act(options, script, end, &mut world, &mut played));
    let found = result.inspect_err(|_| eprintln!("{}", world.history.describe(&[])))?.found;
    let history = match found.as_slice() {
        [] => String::new(),
        [(_, violation)] => world.history.describe(&violation.tenants),
        _ => world.history.describe(&[]),
    };
    let failures =
        found.iter().map(|(promise, it)| format!("{}: {}\n  promise: {}", promise.name, it.message, promise.rule));
    Ok(Outcome { played, unplayed: std::mem::take(&mut world.unplayed), failures: failures.collect(), history })
}

fn install(world: &mut World, script: &Script, random: &mut Random) -> Result<()> {
    let start = Instant::now();
    while !is_converged(&world.history, world.history.now()) {
        ensure!(start.elapsed() < CONVERGENCE_DEADLINE, "the first version was not deployed");
        world.tick()?;
    }
    let defaults = json!({"minReady": random.pick(&["0s", "0s", "1s"])});
    let policy =
        Policy { defaults, needs_approval: random.chance(80), deadline_seconds: DEADLINE_SECONDS, ..Policy::patient() };
    actions::set_policy(world, actions::with_safeguards(policy, random, 20))?;
    if script.needs(Need::Teams) {
        let teams = Teams::start(world)?;
        world.record(teams.inspect(world)?);
        world.teams = Some(teams);
    }
    if script.needs(Need::Plant) {
        world.plant = Some(Plant::start(world)?);
    }
    if script.needs(Need::Kiosk) {
        world.kiosk = Some(Kiosk::start(world)?);
    }
    if script.needs(Need::Bakery) {
        world.bakery = Some(Bakery::start(world)?);
    }
    if script.needs(Need::Snapshot) {
        actions::take_snapshot(world)?;
    }
    if script.needs(Need::Backup) {
        ensure!(actions::back_up(world)?, "the first backup failed");
    }
    Ok(())
}

fn act(
    options: &Options,
    script: &Script,
    end: Option<Instant>,
    world: &mut World,
    played: &mut Vec<&'static str>,
) -> Result<Failures> {
    let mut failures = Failures::default();
    let is_due = |index| index < script.required || end.is_none_or(|end| Instant::now() < end);
    for (_, (kind, seed)) in script.actions.iter().enumerate().take_while(|(index, _)| is_due(*index)) {
        if world.unplayed.contains_key(kind.name) {
            continue;
        }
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
        failures.check(options, world, deadline, World::tick)?;
        if !options.keeps_going && !failures.found.is_empty() {
            break;
        }
    }
    if failures.found.is_empty() {
        world.record(Event::Action(REPAIR));
        actions::repair(world)?;
        failures.check(options, world, Some(CONVERGENCE_DEADLINE), actions::continue_repair)?;
    }
    if failures.found.is_empty() && script.has_incidents() {
        actions::inspect_after_repair(world)?;
        failures.check(options, world, None, World::tick)?;
    }
    Ok(failures)
}

impl Failures {
    /// Adds the first new violation. While the system owes something, calls `wait` until `deadline` has elapsed.
    fn check(
        &mut self,
        options: &Options,
        world: &mut World,
        deadline: Option<Duration>,
        wait: fn(&mut World) -> Result<()>,
    ) -> Result<()> {
        let start = Instant::now();
        loop {
            ensure_running(world)?;
            let record = Record::new(&world.history, self.moment);
            let first_broken = |timing: Timing| {
                let checked = PROMISES
                    .iter()
                    .filter(|it| it.timing == timing && !options.ignored.iter().any(|name| name == it.name));
                let mut broken = checked.filter_map(|promise| Some((promise, (promise.check)(&record)?)));
                broken.find(|(_, violation)| self.found.iter().all(|(_, known)| known.message != violation.message))
            };
            match (first_broken(Timing::Always), deadline.zip(first_broken(Timing::Eventually))) {
                (Some(broken), _) => self.found.push(broken),
                (None, Some((deadline, broken))) if start.elapsed() >= deadline => self.found.push(broken),
                (None, None) => return Ok(()),
                (None, Some(_)) => {
                    wait(world)?;
                    continue;
                }
            }
            self.moment = world.history.now();
            return Ok(());
        }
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
    world.hub.members.iter_mut().try_for_each(|member| member.process.ensure_running())
}
