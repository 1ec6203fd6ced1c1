//! Says what to do where the hubs elect a leader again and again: a machine or its disk is too slow for their heartbeat.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use windlass_hub_state::replica::Replica;

/// So many elections within [`WINDOW`] are no accident.
const MANY: usize = 4;
const WINDOW: Duration = Duration::from_secs(60);
/// Between two warnings.
const QUIET: Duration = Duration::from_secs(600);

/// Watches elections until shutdown.
pub async fn watch_elections(replica: Replica, heartbeat: Duration, shutdown: CancellationToken) {
    let mut status = replica.raft().status();
    let mut unrest = Unrest::new(status.borrow_and_update().term);
    while let Some(Ok(())) = shutdown.run_until_cancelled(status.changed()).await {
        let term = status.borrow_and_update().term;
        if unrest.is_notable(term) {
            tracing::warn!(
                elections = unrest.elections.len(),
                seconds = WINDOW.as_secs(),
                milliseconds = heartbeat.as_millis(),
                "the hubs elect a leader again and again: machines, disks or network are slower than the heartbeat allows. Raise \
                 raft.heartbeat_milliseconds on all hubs if that goes on"
            );
        }
    }
}

/// The elections of the last while.
struct Unrest {
    term: u64,
    elections: VecDeque<Instant>,
    warned: Option<Instant>,
}

impl Unrest {
    const fn new(term: u64) -> Self {
        Self { term, elections: VecDeque::new(), warned: None }
    }

    /// Notes the present term; whether a person should know of the elections until now.
    fn is_notable(&mut self, term: u64) -> bool {
        if std::mem::replace(&mut self.term, term) == term {
            return false;
        }
        let now = Instant::now();
        self.elections.push_back(now);
        self.elections.retain(|at| now - *at < WINDOW);
        let is_due = self.elections.len() >= MANY && self.warned.is_none_or(|warned| now - warned >= QUIET);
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
    async fn elections_count_only_while_they_come_together() {
        let mut unrest = Unrest::new(1);
        let mut term = 1;
        // Seconds between elections, how many of them, and the warnings that follow.
        for (pause, count, expect) in [(30, 20, 0), (5, 20, 1), (600, 1, 0), (5, 4, 1)] {
            let mut warnings = 0;
            for _ in 0..count {
                tokio::time::advance(Duration::from_secs(pause)).await;
                term += 1;
                warnings += usize::from(unrest.is_notable(term));
                assert!(!unrest.is_notable(term), "nothing new");
            }
            assert_eq!(warnings, expect, "each {pause} s");
        }
    }
}
