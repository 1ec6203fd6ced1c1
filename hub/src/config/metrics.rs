//! The `[metrics]` section of the configuration, which selects the series to export.

use serde::Deserialize;
use windlass_hub_metrics::{FleetSettings, LabelKeys};

use super::ConfigError;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct MetricsFile {
    aggregates_only: bool,
    application_labels: Vec<String>,
    applicationset_labels: Vec<String>,
}

impl MetricsFile {
    pub(super) fn resolve(&self) -> Result<FleetSettings, ConfigError> {
        const APPLICATION_LABELS: &str = "metrics.application_labels";
        if self.aggregates_only && !self.application_labels.is_empty() {
            let message =
                "needs per-Application metrics, which metrics.aggregates_only disables: remove one of the keys";
            return Err(ConfigError::Value { name: APPLICATION_LABELS, message: message.to_owned() });
        }
        let keys = |name, keys: &[String]| {
            LabelKeys::new(keys).map_err(|error| ConfigError::Value { name, message: error.to_string() })
        };
        Ok(FleetSettings {
            aggregates_only: self.aggregates_only,
            application_labels: keys(APPLICATION_LABELS, &self.application_labels)?,
            applicationset_labels: keys("metrics.applicationset_labels", &self.applicationset_labels)?,
        })
    }
}
