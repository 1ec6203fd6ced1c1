//! Virtual time: the event queue, the random number generator and the event trace.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
};

use windlass_formats::time::Millis;
use windlass_test_support::Random;

use super::{event::Event, profile::Profile};

/// The number of recent trace lines that a failure report shows.
const REMEMBERED: usize = 60;

/// The virtual clock, event queue, random number generator and trace of a run.
#[derive(Debug)]
pub(crate) struct Timeline {
    pub(crate) now: Millis,
    pub(crate) seed: u64,
    pub(crate) random: Random,
    pub(crate) profile: Profile,
    /// Whether faults are injected. This is `false` in the liveness phase.
    pub(crate) faults: bool,
    queue: BTreeMap<(Millis, u64), Event>,
    order: u64,
    trace: u64,
    last: VecDeque<String>,
    print: bool,
}

impl Timeline {
    pub(crate) fn new(seed: u64, print: bool) -> Self {
        let mut random = Random::new(seed);
        let profile = Profile::new(&mut random);
        Self {
            now: Millis(0),
            seed,
            random,
            profile,
            faults: true,
            queue: BTreeMap::new(),
            order: 0,
            // FNV-1a, 64 bits: offset basis.
            trace: 0xcbf2_9ce4_8422_2325,
            last: VecDeque::new(),
            print,
        }
    }

    /// Schedules an event after `delay`. Events with the same time run in the order in which they were scheduled.
    pub(crate) fn after(&mut self, delay: Millis, event: Event) {
        self.at(self.now.plus(delay), event);
    }

    /// Schedules an event at `time`, or now if that is in the past.
    pub(crate) fn at(&mut self, time: Millis, event: Event) {
        self.order += 1;
        self.queue.insert((time.max(self.now), self.order), event);
    }

    /// Removes the next event from the queue and advances the clock to its time.
    pub(crate) fn next(&mut self) -> Option<Event> {
        let ((time, _), event) = self.queue.pop_first()?;
        self.now = time;
        Some(event)
    }

    /// Returns `true` with a probability of `per_mille` in 1,000, or always `false` while faults are disabled.
    pub(crate) fn fault(&mut self, per_mille: u64) -> bool {
        self.faults && self.random.chance_per_mille(per_mille)
    }

    /// Returns a random duration between zero and twice `mean`.
    pub(crate) fn around(&mut self, mean: Millis) -> Millis {
        Millis(self.random.below_u64(mean.0.saturating_mul(2).saturating_add(1)))
    }

    /// Appends a line to the trace.
    pub(crate) fn note(&mut self, line: fmt::Arguments<'_>) {
        let line = format!("{:>7} {line}", self.now.0);
        for byte in line.bytes().chain(*b"\n") {
            self.trace = (self.trace ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        if self.print {
            show(&line);
        }
        if self.last.len() == REMEMBERED {
            self.last.pop_front();
        }
        self.last.push_back(line);
    }

    /// Returns the hash of all trace lines so far.
    pub(crate) const fn trace(&self) -> u64 {
        self.trace
    }

    pub(crate) fn last(&self) -> Vec<String> {
        self.last.iter().cloned().collect()
    }
}

/// Prints a trace line for `--verbose`.
#[allow(clippy::print_stdout, reason = "output of the program's -v")]
fn show(line: &str) {
    println!("{line}");
}
