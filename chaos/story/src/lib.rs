//! A test of the whole system: it plays what users and failures do to real processes, and checks what users can see.
//!
//! A story is a series of *episodes*. Each starts a hub, agents, simulated clusters and a Git repository, plays a seeded
//! list of actions, and ends by fixing Git and giving all approvals. The promises read only the episode's history: the
//! writes in each cluster, the API's objects, and the CLI's output. This crate uses no code of the product.
//!
//! | to add | where |
//! |---|---|
//! | a kind of action | a function in a file of `actions`, listed in that file's `KINDS` |
//! | a promise | a file in `promises`, listed in `PROMISES`, with a history that breaks it |
//! | a repository layout | `Shape` in `blueprint.rs`, and its files in `manifests.rs` |
//! | a fault on a real API server | `Fault` in `audit/faults.rs` |

mod actions;
mod audit;
mod blueprint;
mod cli;
mod episode;
mod fortnight;
mod history;
mod hub;
mod kubernetes;
mod lodger;
mod machines;
mod manifests;
mod plant;
mod plant_operations;
mod promises;
mod repository;
mod script;
mod site;
mod team_setup;
mod teams;
mod views;
mod worker;
mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use windlass_test_host::Programs;

use self::script::{Coverage, Scripts};
pub use self::{
    audit::{RealCluster, audit},
    cli::{Arguments, run},
    fortnight::fortnight,
};

/// The settings of a story.
#[derive(Clone, Debug)]
pub struct Options {
    /// The hub, agent and CLI to test.
    pub programs: Programs,
    pub seed: u64,
    /// The time after which no further action starts. The last episode must still converge.
    pub duration: Duration,
    /// The only episode to play, to its end.
    pub episode: Option<usize>,
    pub hubs: usize,
    /// Whether the story continues after a broken promise.
    pub keeps_going: bool,
    /// The names of the only kinds of actions to add to the ordinary work. An empty list allows all. Each of
    /// them gets a turn, even after `duration`.
    pub kinds: Vec<String>,
    /// The names of promises that are not checked.
    pub ignored: Vec<String>,
    /// Whether to print every event.
    pub is_verbose: bool,
}

/// The result of a story.
#[derive(Debug, Default)]
pub struct Report {
    /// One line for each broken promise, with the command that repeats its episode.
    pub failures: Vec<String>,
    /// The kinds of actions that were played at least once.
    pub played: BTreeSet<&'static str>,
    /// The kinds of actions that this machine or these binaries could not play, each with the reason.
    pub unplayed: BTreeMap<&'static str, String>,
    episodes: usize,
    coverage: Coverage,
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.coverage)?;
        self.unplayed.iter().try_for_each(|(kind, reason)| writeln!(formatter, "not played: {kind}: {reason}"))?;
        self.failures.iter().try_for_each(|failure| writeln!(formatter, "{failure}"))?;
        write!(formatter, "{} episodes, {} broken promises", self.episodes, self.failures.len())
    }
}

/// Plays a story. Prints each episode's result, and the history of each failure, to standard error.
///
/// # Errors
/// Fails if an episode cannot be set up or played, for example because a binary is missing.
pub fn play(options: &Options) -> Result<Report> {
    let end = options.episode.is_none().then(|| Instant::now() + options.duration);
    let mut report = Report::default();
    let lists = [("kinds", &options.kinds), ("ignore", &options.ignored)].into_iter().filter(|(_, it)| !it.is_empty());
    let mut flags: String = lists.map(|(flag, names)| format!(" --{flag} {}", names.join(","))).collect();
    flags.extend((options.hubs > 1).then(|| format!(" --hubs {}", options.hubs)));
    flags.extend(options.keeps_going.then_some(" --keep-going"));
    for (number, script) in
        Scripts::new(options.seed, options.kinds.clone()).enumerate().skip(options.episode.unwrap_or_default())
    {
        let repeat = format!("windlass-chaos story --seed {} --episode {number}{flags}", options.seed);
        let outcome = episode::play(options, &script, end).with_context(|| format!("failed to play `{repeat}`"))?;
        report.episodes += 1;
        report.unplayed.extend(outcome.unplayed);
        report.played.extend(&outcome.played);
        report.coverage.add(&outcome.played);
        eprintln!("episode {number}: {:?}: {} actions", script.layout, outcome.played.len());
        eprint!("{}", outcome.history);
        for summary in outcome.failures {
            let failure = format!("FAILED: {summary}\n  repeat: {repeat}");
            eprintln!("{failure}");
            report.failures.push(failure);
        }
        if end.is_none_or(|end| Instant::now() >= end) || !(options.keeps_going || report.failures.is_empty()) {
            break;
        }
    }
    Ok(report)
}
