//! Returns the parts of a support bundle that only the agent's process has. It changes nothing, and needs no hub.

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::Site;
use crate::{config::Config, telemetry};

/// The version, settings, log records and metrics of a running agent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Diagnostics {
    pub(crate) version: String,
    pub(crate) settings: String,
    pub(crate) events: Vec<String>,
    pub(crate) metrics: String,
}

pub(crate) fn read(site: &Site) -> anyhow::Result<Diagnostics> {
    let running = site.running.as_ref().context("no agent is running")?;
    let mut metrics = String::new();
    windlass_metrics::encode(&running.metrics, None, &mut metrics).context("failed to write the metrics")?;
    Ok(Diagnostics {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        settings: describe_settings(&site.config),
        events: telemetry::recent_records(),
        metrics,
    })
}

/// Returns the settings. The `Debug` output of a token or an endpoint has no credentials.
pub(crate) fn describe_settings(config: &Config) -> String {
    format!("{config:#?}\n")
}
