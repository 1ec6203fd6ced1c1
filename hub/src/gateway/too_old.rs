//! Logs the refusals of agents that are too old. Each of them retries every few seconds until it is upgraded.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;
use windlass_protocol::handshake::PeerTooOld;

/// The minimum time between two warnings, for all agents together.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The time of the last warning about a refused agent.
#[derive(Debug, Default)]
pub(super) struct TooOldLog(Mutex<Option<Instant>>);

impl TooOldLog {
    /// Logs one refusal. `agent` is the name of its Cluster, or its address if it has not enrolled.
    pub(super) fn record(&self, agent: &str, reason: &PeerTooOld) {
        if self.take_turn(Instant::now()) {
            tracing::warn!(agent, %reason, "refused an agent that is too old; `windlass cluster list` shows the others");
        } else {
            tracing::debug!(agent, %reason, "refused an agent that is too old");
        }
    }

    /// Returns whether a warning is due, and then starts the next interval.
    fn take_turn(&self, now: Instant) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| now.saturating_duration_since(last) >= WARNING_INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuous_refusals_cause_one_warning_per_interval() {
        let (log, start) = (TooOldLog::default(), Instant::now());
        let seconds = 0..3 * WARNING_INTERVAL.as_secs();
        assert_eq!(seconds.filter(|second| log.take_turn(start + Duration::from_secs(*second))).count(), 3);
    }
}
