//! The hub's `/metrics`.
//!
//! Every hub exports its own work. Only the leader exports the metrics of the replicated state, so that a sum over all hubs
//! counts each object once.

mod backups;
mod diagnostics;
mod limits;
mod notifications;
mod problems;
mod raft;
mod work;

use std::{fmt, sync::Arc};

use tokio_util::{sync::CancellationToken, task::TaskTracker};
use windlass_hub_api::ApiLoad;
use windlass_hub_metrics::{FleetSettings, SyncHistory, server_of, write_fleet};
use windlass_metrics::{Exporter, Exposition, MetricsListener};
use windlass_transport::endpoint::ListenerControl;

use self::{
    notifications::NotificationMetrics,
    raft::{Leadership, StateRole},
};
use crate::{
    api_backend::NodeBackend, config::Config, custom_certificate::CertificateKeeper,
    notifications::NotificationCounters,
};

/// The components that the metrics are read from.
#[derive(Clone)]
pub(crate) struct HubComponents {
    pub(crate) backend: Arc<NodeBackend>,
    pub(crate) api: ApiLoad,
    pub(crate) notifications: NotificationCounters,
    pub(crate) agents: ListenerControl,
}

struct HubExporter {
    hub: HubComponents,
    config: Config,
    leadership: Leadership,
    notifications: NotificationMetrics,
}

impl HubExporter {
    fn new(hub: HubComponents, config: Config) -> Self {
        let leadership = Leadership::new(hub.backend.replica.clone(), config.heartbeat);
        Self { hub, config, leadership, notifications: NotificationMetrics::default() }
    }
}

/// Offers the metrics to support bundles, and starts the listener if `listen_metrics` is set.
pub(crate) fn spawn(
    config: &Config,
    hub: HubComponents,
    tasks: &TaskTracker,
    shutdown: &CancellationToken,
) -> std::io::Result<()> {
    diagnostics::spawn(config, &hub, tasks, shutdown);
    let Some(address) = config.listen_metrics else {
        if config.metrics != FleetSettings::default() {
            tracing::warn!("the [metrics] settings have no effect, because listen_metrics is not set");
        }
        return Ok(());
    };
    let serving = MetricsListener::bind(address)?.serve(HubExporter::new(hub, config.clone()));
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(serving));
    Ok(())
}

impl Exporter for HubExporter {
    type Memory = SyncHistory;

    fn write(&self, out: &mut Exposition<'_>, history: &mut SyncHistory) -> fmt::Result {
        let (backend, settings) = (&self.hub.backend, &self.config.metrics);
        // Determine the role first, because that waits until the state is current.
        let role = self.leadership.role();
        let state = backend.replica.state();
        let usage = if role == StateRole::Leader {
            backups::write(out, &state, self.config.backup.is_some())?;
            Some(write_fleet(out, &state, &backend.bundles, settings, history, backend.replica.time_of_day())?)
        } else {
            history.skip((role == StateRole::Current).then(|| state.sync_counters()));
            None
        };
        raft::write(out, &backend.replica, &state, role)?;
        work::write(out, &backend.bundles)?;
        problems::write(out, &state, &backend.fitness.facts())?;
        out.gauge("windlass_agent_sessions", "The agents that are connected to this hub.", backend.registry.count())?;
        let help = "The sessions that agents opened on this hub.";
        out.counters("windlass_agent_sessions_opened_total", help)?.add(&[], backend.registry.opened())?;
        let help = "The documents with project and hub settings that this hub computed for its agents.";
        let documents = backend.registry.rules_documents.load(std::sync::atomic::Ordering::Relaxed);
        out.counters("windlass_rules_documents_total", help)?.add(&[], documents)?;
        backend.sources.metrics().write(out)?;
        backend.renderer.metrics().write(out, &state, |cluster| {
            if settings.aggregates_only { Some(String::new()) } else { server_of(&state, cluster).map(str::to_owned) }
        })?;
        let pending = (role == StateRole::Leader).then(|| state.notifications().pending());
        self.notifications.write(out, &self.hub.notifications, pending)?;
        let help = "Whether the operator key file has the key that this hub needs for its next start.";
        out.gauge("windlass_operator_key_file_ok", help, backend.sealer.require_in_file().is_ok())?;
        let certificate = backend.certificate.as_deref();
        let help = "Whether the files of the API's custom certificate are usable and the certificate has not expired.";
        out.gauge(
            "windlass_tls_certificate_files_ok",
            help,
            certificate.and_then(CertificateKeeper::problem).is_none(),
        )?;
        let custom = [("api", certificate.map(CertificateKeeper::expiry))];
        out.certificates(&[backend.trust.expiries().as_slice(), &custom].concat())?;
        out.limits(&limits::of(&self.hub, &self.config.limits, usage))
    }
}
