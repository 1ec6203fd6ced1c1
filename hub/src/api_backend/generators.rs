//! Runs the generators of an ApplicationSet for an API request, without storing anything.

use serde_json::Value;
use windlass_decide::hubs::recovery::{self, ObjectChange};
use windlass_hub_api::BackendError;
use windlass_hub_core::ObjectKey;
use windlass_hub_planner::generator_previews::{GeneratorPreview, GeneratorServices, PreviewError};

use super::{NodeBackend, preview_error};

impl NodeBackend {
    pub(super) async fn run_generators(&self, namespace: &str, set: &Value) -> Result<GeneratorPreview, BackendError> {
        let services = GeneratorServices { sources: &self.sources, providers: &self.providers, sealer: &self.sealer };
        self.previews.run(services, self.replica.state(), namespace, set).await.map_err(|error| match error {
            PreviewError::Invalid(message) => BackendError::Invalid(message),
            PreviewError::Unavailable(message) => BackendError::Unavailable(message),
            PreviewError::Aborted(error) => BackendError::Internal(error.to_string()),
        })
    }

    /// Returns the changes that a stored ApplicationSet would make to its Applications.
    pub(super) async fn compare_generated(&self, key: &ObjectKey) -> Result<Vec<ObjectChange>, BackendError> {
        let state = self.replica.state();
        let set = state.object(key).ok_or_else(|| BackendError::NotFound(format!("{key} does not exist")))?.value();
        let GeneratorPreview { spec, run, reservation } = self.run_generators(&key.name.namespace, &set).await?;
        run.result.as_ref().map_err(preview_error)?;
        let key = key.clone();
        let comparing = tokio::task::spawn_blocking(move || {
            let _memory = reservation;
            recovery::set_changes(&state, &key, &spec, &run)
        });
        comparing.await.map_err(|error| BackendError::Internal(error.to_string()))
    }
}
