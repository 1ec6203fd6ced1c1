//! The parameters that a seed determines before the first event: fleet size and fault rates.

use windlass_formats::time::Millis;
use windlass_test_support::Random;

use crate::{Plant, Trouble};

/// The parameters of one run. Probabilities are per 1,000.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    pub(crate) hubs: u64,
    pub(crate) clusters: u64,
    /// The maximum number of Applications that users create directly.
    pub(crate) applications: u64,
    /// The average interval between user actions.
    pub(crate) client_pause: Millis,
    /// Average time between two faults.
    pub(crate) fault_pause: Millis,
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    pub(crate) delayed: u64,
    /// The probability that a replica applies new log entries only after a delay of up to four seconds.
    pub(crate) behind: u64,
    pub(crate) api_error: u64,
    pub(crate) api_reply_lost: u64,
    /// The probability that a rollout check has no result.
    pub(crate) unanswered: u64,
    /// Longest delay of a delayed proposal or frame.
    pub(crate) delay_max: Millis,
}

impl Profile {
    pub(crate) fn new(random: &mut Random) -> Self {
        // Each fault is disabled in about a third of the seeds, because faults can mask each other's bugs.
        let mut some = |high: u64| if random.chance_per_mille(300) { 0 } else { random.between(1, high) };
        let (lost, duplicated, delayed) = (some(120), some(120), some(200));
        let (api_error, api_reply_lost) = (some(60), some(30));
        Self {
            hubs: 3,
            clusters: random.between(2, 4),
            applications: random.between(3, 6),
            client_pause: Millis(random.between(300, 1_500)),
            fault_pause: Millis(random.between(500, 4_000)),
            lost,
            duplicated,
            delayed,
            behind: 30,
            api_error,
            api_reply_lost,
            unanswered: 120,
            delay_max: Millis(random.between(500, 6_000)),
        }
    }

    /// Adjusts the fleet size for the selected `--trouble`.
    pub(crate) fn adjust_for_trouble(&mut self, trouble: Trouble) {
        match trouble {
            // One of these hundred agents misbehaves.
            Trouble::BadAgent => (self.clusters, self.applications) = (100, 40),
            Trouble::BadCommits | Trouble::Newcomers => self.clusters = 6,
            Trouble::WrongClock | Trouble::Restores => {}
            Trouble::Dependencies | Trouble::RestoredRollouts | Trouble::Tenants => self.clusters = 4,
        }
    }

    /// Raises the fault rates that expose a planted bug, so that a few seeds reliably detect it.
    pub(crate) fn adjust_for_plant(&mut self, plant: Plant) {
        match plant {
            Plant::PipelinesReceipts => (self.lost, self.delayed) = (300, 100),
            Plant::RefusesFromMemory => self.behind = 300,
            Plant::TakesSilenceForGood => self.unanswered = 600,
            _ => {}
        }
    }
}
