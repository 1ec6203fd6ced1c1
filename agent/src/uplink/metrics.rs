//! The metrics of the hub connection and of the agent's certificate.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering},
};

use windlass_metrics::{Exposition, GaugeGuard, Gauges};
use windlass_transport::subjects::earliest_expiry;

use crate::identity::IdentityRecord;

#[derive(Debug, Default)]
pub(crate) struct UplinkMetrics {
    sessions: Gauges<0>,
    opened: AtomicU64,
    /// The expiry of the certificate chain in Unix seconds, or zero before the enrolment.
    expiry: AtomicU64,
}

impl UplinkMetrics {
    /// Records a session that a hub has accepted. It ends when the result is dropped.
    pub(super) fn open_session(&self) -> GaugeGuard<0> {
        self.opened.fetch_add(1, Ordering::Relaxed);
        self.sessions.enter([])
    }

    pub(super) fn observe_certificate(&self, record: &IdentityRecord) {
        let expiry = record.enrolled.as_ref().and_then(|enrolled| earliest_expiry(&enrolled.chain));
        self.expiry.store(expiry.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn write(&self, out: &mut Exposition<'_>) -> fmt::Result {
        out.gauge(
            "windlass_agent_connected",
            "Whether the agent has a session with a hub.",
            self.sessions.total() > 0,
        )?;
        let mut samples = out.counters("windlass_agent_connections_total", "The sessions that this process opened.")?;
        samples.add(&[], self.opened.load(Ordering::Relaxed))?;
        out.certificates(&[("agent", Some(self.expiry.load(Ordering::Relaxed)).filter(|expiry| *expiry > 0))])
    }
}
