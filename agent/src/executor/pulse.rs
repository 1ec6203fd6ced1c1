//! Asks the API server for a sign of life: one that takes connections and never answers interrupts no watch.

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};
use windlass_protocol::time::Millis;

use super::{Done, Executor};
use crate::cluster::{ClusterError, Freshness};

/// Between two signs.
const INTERVAL: Duration = Duration::from_secs(15);
/// A sign that takes longer counts for none.
const DEADLINE: Duration = Duration::from_secs(10);

/// What came of one question.
#[derive(Debug)]
pub(super) struct Pulse {
    asked_at: Millis,
    error: Option<ClusterError>,
}

impl Executor {
    /// Asks after a while; the answer comes back through the loop.
    pub(super) fn feel_pulse(&mut self) {
        let (port, clock) = (Arc::clone(&self.port), self.clock);
        self.tasks.spawn(async move {
            sleep(INTERVAL).await;
            let asked_at = clock.now();
            let error = match timeout(DEADLINE, port.facts()).await {
                Ok(facts) => facts.err(),
                Err(_) => Some(ClusterError::Timeout(DEADLINE.as_secs())),
            };
            Done::Pulse(Pulse { asked_at, error })
        });
    }

    pub(super) fn handle_pulse(&mut self, pulse: Pulse) {
        match pulse.error {
            Some(error @ (ClusterError::Unreachable(_) | ClusterError::Timeout(_))) => {
                self.watches.silent(&error, pulse.asked_at);
            }
            Some(error) if error.is_unauthorized() => self.watches.rejected(&error, pulse.asked_at),
            // Any other refusal comes from an API server that knows the agent.
            Some(_) | None => {
                self.watches.accepted();
                if self.slots.values().any(|slot| slot.reconciler.awaits_kind()) {
                    self.discover(Freshness::Fresh, None, Duration::ZERO);
                }
            }
        }
        self.feel_pulse();
    }
}
