//! The settings and metrics of this hub in a support bundle. They do not need `listen_metrics`.

use std::{fmt, sync::Arc};

use serde_json::{Value, json};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use windlass_hub_metrics::FleetSettings;

use super::{HubComponents, HubExporter};
use crate::{api_backend::DiagnosticsSource, config::Config};

struct HubDiagnostics {
    settings: String,
    exporter: Arc<HubExporter>,
}

/// Lets the API read the settings and metrics until the hub stops.
pub(super) fn spawn(config: &Config, hub: &HubComponents, tasks: &TaskTracker, shutdown: &CancellationToken) {
    // The series of single Applications would make the response grow with the fleet.
    let metrics = FleetSettings { aggregates_only: true, ..FleetSettings::default() };
    let exporter = Arc::new(HubExporter::new(hub.clone(), Config { metrics, ..config.clone() }));
    let source: Arc<dyn DiagnosticsSource> = Arc::new(HubDiagnostics { settings: describe(config), exporter });
    hub.backend.diagnostics.connect(&source);
    let stopped = shutdown.clone().cancelled_owned();
    tasks.spawn(async move {
        stopped.await;
        drop(source);
    });
}

impl DiagnosticsSource for HubDiagnostics {
    fn read(self: Arc<Self>) -> Result<Value, fmt::Error> {
        let mut metrics = String::new();
        windlass_metrics::encode(&self.exporter, None, &mut metrics)?;
        Ok(json!({"settings": self.settings, "metrics": metrics}))
    }
}

/// Returns the settings that cannot contain a credential. They are listed, so that a new setting is left out by default.
fn describe(config: &Config) -> String {
    macro_rules! lines {
        ($($field:ident),+) => { [$(format!("{}: {:#?}\n", stringify!($field), config.$field)),+].concat() };
    }
    let network = lines!(listen_agents, listen_agents_tcp, listen_api, listen_peers, listen_metrics, advertise, api);
    let hub = lines!(data, name, control_namespace, anonymous_access, confirm_key_groups, heartbeat, limits, metrics);
    let sources = lines!(git_poll, git_jitter, git_wait, git_local, plugins, agent_certificate, agent_silence);
    let (has_backups, has_webhooks) = (config.backup.is_some(), config.webhook_secret_file.is_some());
    format!("{network}{hub}{sources}scheduled backups: {has_backups}\nwebhook_secret_file is set: {has_webhooks}\n")
}
