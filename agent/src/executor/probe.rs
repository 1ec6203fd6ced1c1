//! Probes the API server periodically. Watches alone cannot detect a server that accepts connections but never
//! responds. The probe also detects APIs that were installed or removed.

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};
use windlass_formats::time::Millis;

use super::{Executor, TaskResult};
use crate::cluster::{ClusterError, Freshness};

/// The interval between probes of the API server.
const INTERVAL: Duration = Duration::from_secs(15);
/// The timeout for one probe.
const DEADLINE: Duration = Duration::from_secs(10);

/// The result of one probe of the API server.
#[derive(Debug)]
pub(super) struct ProbeResult {
    asked_at: Millis,
    /// Whether discovery must be repeated.
    response: Result<bool, ClusterError>,
}

impl Executor {
    /// Schedules the next probe of the API server. Its result arrives as a task result in the executor's loop.
    pub(super) fn schedule_probe(&mut self) {
        let (port, clock) = (Arc::clone(&self.port), self.clock);
        self.tasks.spawn(async move {
            sleep(INTERVAL).await;
            let asked_at = clock.now();
            let response = timeout(DEADLINE, port.probe()).await;
            let response = response.unwrap_or(Err(ClusterError::Timeout(DEADLINE.as_secs())));
            TaskResult::Pulse(ProbeResult { asked_at, response })
        });
    }

    pub(super) fn handle_probe(&mut self, pulse: ProbeResult) {
        match pulse.response {
            Err(error @ (ClusterError::Unreachable(_) | ClusterError::Timeout(_))) => {
                self.watches.record_no_response(&error, pulse.asked_at);
            }
            Err(error) if error.is_unauthorized() => self.watches.rejected(&error, pulse.asked_at),
            // Any other error shows that the API server is up and has authenticated the agent.
            response => {
                self.watches.accepted();
                self.scan_for_orphans();
                if response == Ok(true) || self.slots.values().any(|slot| slot.reconciler.awaits_kind()) {
                    self.discover(Freshness::Fresh, None, Duration::ZERO);
                }
            }
        }
        self.schedule_probe();
    }
}
