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
    /// The time of the previous probe's result. An API server that hangs may have done so since then.
    silent_since: Millis,
    /// Whether discovery must be repeated.
    response: Result<bool, ClusterError>,
}

impl Executor {
    /// Schedules the next probe of the API server. Its result arrives as a task result in the executor's loop.
    pub(super) fn schedule_probe(&mut self) {
        self.probe_after(INTERVAL);
    }

    fn probe_after(&mut self, delay: Duration) {
        let (port, silent_since) = (Arc::clone(&self.port), self.clock.now());
        self.tasks.spawn(async move {
            sleep(delay).await;
            let response = timeout(DEADLINE, port.probe()).await;
            let response = response.unwrap_or(Err(ClusterError::Timeout(DEADLINE.as_secs())));
            TaskResult::Pulse(ProbeResult { silent_since, response })
        });
    }

    pub(super) fn handle_probe(&mut self, pulse: ProbeResult) {
        match pulse.response {
            Err(error @ (ClusterError::Unreachable(_) | ClusterError::Timeout(_))) => {
                self.watches.record_no_response(&error, pulse.silent_since);
                // One slow response must not make all Applications Unknown.
                if matches!(error, ClusterError::Timeout(_)) {
                    return self.probe_after(Duration::ZERO);
                }
            }
            Err(error) if error.is_unauthorized() => self.watches.rejected(&error, self.clock.now()),
            // Any other error shows that the API server is up and has authenticated the agent.
            response => {
                self.watches.accepted();
                self.scan_for_orphans();
                self.search_leftovers();
                if response == Ok(true) || self.slots.values().any(|slot| slot.reconciler.awaits_kind()) {
                    self.discover(Freshness::Fresh, None, Duration::ZERO);
                }
            }
        }
        self.schedule_probe();
    }
}
