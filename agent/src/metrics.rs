//! The agent's `/metrics`. They describe the agent's own view, so they also work while no hub is reachable.

use std::{fmt, future::pending, sync::Arc};

use tokio::sync::watch;
use windlass_metrics::{Exporter, Exposition, LimitUse, MetricsListener};

use crate::{cluster::ClusterPort, executor::ExecutorShared, limits::Limits, term::Term, uplink::UplinkMetrics};

/// The components that the metrics are read from.
#[derive(Clone, Debug)]
pub(crate) struct AgentExporter {
    pub(crate) limits: Limits,
    /// The client for the executor's requests.
    pub(crate) port: Arc<dyn ClusterPort>,
    /// `None` for an air-gapped agent, for which a missing connection is no problem.
    pub(crate) uplink: Option<Arc<UplinkMetrics>>,
    pub(crate) term: watch::Receiver<Option<Term>>,
    pub(crate) disk_error: watch::Receiver<Option<String>>,
}

impl AgentExporter {
    /// Serves the metrics on `listener`, if there is one, until the caller drops the future.
    pub(crate) async fn serve(self, listener: Option<MetricsListener>) -> ! {
        match listener {
            Some(listener) => listener.serve(self).await,
            None => pending().await,
        }
    }

    fn write_executor(&self, out: &mut Exposition<'_>, executor: &ExecutorShared) -> fmt::Result {
        let is_reachable = executor.cluster_outage.borrow().is_none();
        out.gauge("windlass_agent_cluster_reachable", "Whether the agent can read its cluster.", is_reachable)?;
        let (reports, used) = (executor.reporter().summary(), *executor.usage.borrow());
        let mut samples = out.gauges("windlass_agent_applications", "The number of Applications on this agent.")?;
        for ((sync, health), count) in reports.statuses {
            samples.add(&[("sync_status", sync.as_str()), ("health_status", health.as_str())], count)?;
        }
        let (limits, memory) = (&self.limits, used.memory);
        let mut uses = vec![
            LimitUse::new("assignments", used.assignments, limits.assignments),
            LimitUse::new("event_queue", used.queued_events, limits.event_queue),
            LimitUse::new("receipt_queue", reports.queued, limits.receipt_queue),
            LimitUse::new("receipt_queue_bytes", reports.queued_bytes, limits.receipt_queue_bytes),
            LimitUse::new("bundle_resources", memory.largest.objects, limits.bundle_resources),
            LimitUse::new("bundle_bytes", memory.largest.bytes, limits.bundle_bytes),
            LimitUse::new("manifest_bytes", memory.largest.largest_manifest, limits.manifest_bytes),
        ];
        uses.extend(memory.limit.map(|limit| LimitUse::new("memory_bytes", memory.bytes, limit)));
        let requests =
            self.port.free_request_slots().map(|free| Limits::count(limits.api_requests).saturating_sub(free));
        uses.extend(requests.map(|requests| LimitUse::new("api_requests", requests, limits.api_requests)));
        out.limits(&uses)
    }
}

impl Exporter for AgentExporter {
    type Memory = ();

    fn write(&self, out: &mut Exposition<'_>, (): &mut ()) -> fmt::Result {
        let executor = self.term.borrow().as_ref().map(|term| Arc::clone(&term.shared));
        let version = [("version", env!("CARGO_PKG_VERSION"))];
        out.gauges("windlass_agent_info", "Information about this agent.")?.add(&version, true)?;
        out.gauge("windlass_agent_active", "Whether this process is the active agent.", executor.is_some())?;
        let is_writable = self.disk_error.borrow().is_none();
        out.gauge("windlass_agent_checkpoint_writable", "Whether the agent can write its checkpoint.", is_writable)?;
        self.uplink.iter().try_for_each(|uplink| uplink.write(out))?;
        executor.map_or(Ok(()), |executor| self.write_executor(out, &executor))
    }
}
