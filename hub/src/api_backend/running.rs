//! Finds the manifests that the agent of a held Application runs. They may be newer than the hub's backup.

use std::fmt::Display;

use serde_json::Value;
use windlass_hub_api::{BackendError, RunningManifests};
use windlass_hub_core::{ObjectKey, State, app_of_apps::CLUSTER};
use windlass_hub_planner::rendering::{OpenedSource, Rendering, SourceRef};
use windlass_hub_state::blobs::BundleError;
use windlass_model::{ids::NamespacedName, sources};
use windlass_protocol::message::BundleRef;

use super::NodeBackend;
use crate::app_of_apps::store_share;

impl NodeBackend {
    /// Returns the stored manifests, or else renders their revision again.
    pub(super) async fn find_running(&self, name: &NamespacedName) -> Option<RunningManifests> {
        let state = self.replica.state();
        let hold = state.application_hold(name)?;
        let running = hold.running_bundle()?;
        // The agent names the digest, so only a bundle of this Application may be read.
        if hold.has_manifests()
            && let Ok(manifests) = self.bundles.manifests(&running.digest).await
        {
            return Some(RunningManifests { manifests, lease: None });
        }
        if !state.has_fresh_target(name) {
            return None;
        }
        let rendered = self.render_running(&state, name, running).await;
        rendered
            .inspect_err(|error| tracing::info!(application = %name, %error, "failed to render the running revision"))
            .ok()?
    }

    async fn render_revision(
        &self,
        name: &NamespacedName,
        application: &Value,
        revision: &str,
    ) -> Result<Rendering, BackendError> {
        let invalid = |error: &dyn Display| BackendError::Invalid(error.to_string());
        let (render, repositories) = self.prepare(name, application)?;
        let asked = sources::requested_revisions(render.sources.len(), revision, &[]).map_err(|it| invalid(&it))?;
        let named = SourceRef::with_revisions(&render, &asked, &repositories);
        let mut commits = Vec::new();
        for SourceRef { repository, reference } in &named {
            commits.push(self.sources.resolve(repository, reference).await.map_err(|it| invalid(&it))?);
        }
        let reader = repositories.reader(&self.sources, &render.rules);
        let opened = OpenedSource::all(&reader, &named, SourceRef::unify(&named, &commits)).await;
        let opened = opened.map_err(|it| invalid(&it))?;
        let rendering = self.renderer.render(&render, &opened, &repositories).await;
        rendering.map_err(|refused| BackendError::Invalid(refused.problems.join("; ")))
    }

    /// Returns `None` if the revision renders to other manifests with the Application's current spec.
    async fn render_running(
        &self,
        state: &State,
        name: &NamespacedName,
        running: &BundleRef,
    ) -> Result<Option<RunningManifests>, BackendError> {
        let unavailable = |error: BundleError| BackendError::Unavailable(error.to_string());
        let Some((record, assignment)) = state.object(&ObjectKey::application(name)).zip(state.assignment(name)) else {
            return Ok(None);
        };
        let rendering = self.render_revision(name, &record.value(), &running.revision).await?;
        let mut digest = rendering.observed.bundle.digest;
        let mut lease = rendering.lease;
        if assignment.cluster == CLUSTER {
            let whole = self.bundles.manifests(&digest).await.map_err(unavailable)?;
            let namespaces = (assignment.namespace.as_str(), state.control_namespace());
            let share = store_share(&self.bundles, whole, namespaces, Some(running.digest)).await;
            (digest, lease) = share.map(|(digest, lease)| (digest, Some(lease))).map_err(unavailable)?;
        }
        if digest != running.digest {
            return Ok(None);
        }
        self.bundles.replicate(&lease).await.map_err(unavailable)?;
        let manifests = self.bundles.manifests(&digest).await.map_err(unavailable)?;
        let lease = lease.map(|lease| -> Box<dyn Send + Sync> { Box::new(lease) });
        Ok(Some(RunningManifests { manifests, lease }))
    }
}
