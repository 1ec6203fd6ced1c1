//! Warns about frequent leader elections, which indicate that a machine, disk or network is too slow for the Raft
//! heartbeat.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use windlass_hub_state::replica::Replica;

/// The number of elections within [`WINDOW`] that triggers a warning.
const WARNING_THRESHOLD: usize = 4;
const WINDOW: Duration = Duration::from_secs(60);
/// The minimum interval between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Logs a warning whenever leader elections are too frequent, until shutdown.
pub async fn watch_elections(replica: Replica, heartbeat: Duration, shutdown: CancellationToken) {
    let mut leadership = replica.raft().leadership();
    let mut unrest = RecentElections::new(leadership.borrow_and_update().term);
    while let Some(Ok(())) = shutdown.run_until_cancelled(leadership.changed()).await {
        let term = leadership.borrow_and_update().term;
        if unrest.should_warn(term) {
            tracing::warn!(
                elections = unrest.elections.len(),
                seconds = WINDOW.as_secs(),
                milliseconds = heartbeat.as_millis(),
                "leader elections are unusually frequent, because a machine, disk or network is too slow for the \
                 heartbeat. If this continues, raise raft.heartbeat_milliseconds on all hubs"
            );
        }
    }
}

/// The times of recent leader elections and of the last warning about them.
struct RecentElections {
    term: u64,
    elections: VecDeque<Instant>,
    warned: Option<Instant>,
}

impl RecentElections {
    const fn new(term: u64) -> Self {
        Self { term, elections: VecDeque::new(), warned: None }
    }

    /// Records the current Raft term, and returns whether a warning about frequent elections is due.
    fn should_warn(&mut self, term: u64) -> bool {
        if std::mem::replace(&mut self.term, term) == term {
            return false;
        }
        let now = Instant::now();
        self.elections.push_back(now);
        self.elections.retain(|at| now - *at < WINDOW);
        let is_due = self.elections.len() >= WARNING_THRESHOLD
            && self.warned.is_none_or(|warned| now - warned >= WARNING_INTERVAL);
        if is_due {
            self.warned = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_frequent_elections_cause_a_warning() {
        let mut unrest = RecentElections::new(1);
        let mut term = 1;
        // Each case is the seconds between elections, the number of elections and the expected warnings.
        for (pause, count, expect) in [(30, 20, 0), (5, 20, 1), (600, 1, 0), (5, 4, 1)] {
            let mut warnings = 0;
            for _ in 0..count {
                tokio::time::advance(Duration::from_secs(pause)).await;
                term += 1;
                warnings += usize::from(unrest.should_warn(term));
                assert!(!unrest.should_warn(term), "an unchanged term is not an election");
            }
            assert_eq!(warnings, expect, "each {pause} s");
        }
    }
}
