//! The API's access to this hub's settings and metrics, for `windlass support-bundle`.

use std::{
    fmt,
    sync::{Arc, OnceLock, Weak},
};

use serde_json::Value;
use windlass_hub_api::BackendError;

/// The component that collects the settings and metrics.
pub(crate) trait DiagnosticsSource: Send + Sync {
    /// Returns an object with the fields `settings` and `metrics`. It may block.
    fn read(self: Arc<Self>) -> Result<Value, fmt::Error>;
}

/// A link to the [`DiagnosticsSource`]. It is weak and set late, because the source reads the backend that owns the link.
#[derive(Debug, Default)]
pub(crate) struct DiagnosticsLink(OnceLock<Weak<dyn DiagnosticsSource>>);

impl DiagnosticsLink {
    pub(crate) fn connect(&self, source: &Arc<dyn DiagnosticsSource>) {
        self.0.get_or_init(|| Arc::downgrade(source));
    }

    pub(super) async fn read(&self) -> Result<Value, BackendError> {
        let Some(source) = self.0.get().and_then(Weak::upgrade) else {
            return Err(BackendError::Unavailable("the hub is starting or stopping; try again".to_owned()));
        };
        match tokio::task::spawn_blocking(move || source.read()).await {
            Ok(Ok(diagnostics)) => Ok(diagnostics),
            Ok(Err(fmt::Error)) | Err(_) => Err(BackendError::Internal("failed to write the metrics".to_owned())),
        }
    }
}
