//! Renders manifests again that no reachable hub has. Runs on the leader.
//!
//! It proposes no command. Blobs are stored by digest, so only a render with the same content restores a blob, and any
//! other result is garbage-collected.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use windlass_decide::planner::{LostBundle, LostBundles, RenderableApplication};
use windlass_formats::backoff::Backoff;
use windlass_hub_core::State;
use windlass_hub_state::{blobs::Bundles, replica::Replica, repositories::Repositories, sealing::Sealer, wake};
use windlass_model::{ids::Digest, sources};
use windlass_protocol::message::BundleRef;
use windlass_source::Sources;

use super::PAUSE;
use crate::rendering::{OpenedSource, Renderer, SourceRef};

/// The delays before manifests that are still missing are rendered again, as after an outage of Git.
const RETRY: Backoff<Duration> = Backoff::doubling(Duration::from_secs(5), Duration::from_secs(300));
/// The maximum number of bundles that are rendered at one time. It leaves workers for new commits.
const IN_FLIGHT: usize = 2;

/// The loop that restores missing manifests from their sources.
pub struct RepairRenderer {
    pub(crate) replica: Replica,
    pub(crate) bundles: Bundles,
    pub(crate) sources: Sources,
    pub(crate) renderer: Renderer,
    pub(crate) sealer: Arc<Sealer>,
}

impl std::fmt::Debug for RepairRenderer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RepairRenderer").finish_non_exhaustive()
    }
}

impl RepairRenderer {
    /// Renders the manifests that a repair could not fetch, until shutdown.
    pub async fn run(self, shutdown: CancellationToken) {
        let (mut tried, mut retries, mut retry_at) = (BTreeSet::new(), 0_u32, Instant::now());
        while shutdown.run_until_cancelled(wake::pause(&self.replica, PAUSE)).await.is_some() {
            let missing = self.bundles.unrepaired();
            if missing.is_empty() || !self.replica.is_leader() {
                tried.clear();
                continue;
            }
            if !missing.is_subset(&tried) {
                retries = 0;
            } else if Instant::now() < retry_at {
                continue;
            }
            shutdown.run_until_cancelled(Box::pin(self.restore_all())).await;
            (tried, retry_at) = (self.bundles.unrepaired(), Instant::now() + RETRY.delay(retries));
            retries = retries.saturating_add(1);
        }
    }

    async fn restore_all(&self) {
        let state = self.replica.state();
        let repositories = Repositories::new(&state, &self.sealer);
        let (lost, applications) = (self.find_lost(&state).await, repositories.applications(&state));
        let (state, applications, repositories) = (&state, &applications, &repositories);
        let restore = |lost: LostBundle| async move {
            Box::pin(self.restore(&lost, lost.candidates(state, applications), repositories)).await;
        };
        let all: Vec<LostBundle> = lost.bundles().cloned().collect();
        stream::iter(all).for_each_concurrent(IN_FLIGHT, restore).await;
        let left = self.find_lost(state).await;
        if !left.is_empty() {
            tracing::error!(
                applications = %left,
                "stored manifests are missing, and could not be rendered again; check that all hubs are running and \
                 can read Git"
            );
        }
    }

    async fn find_lost(&self, state: &Arc<State>) -> LostBundles {
        let (state, bundles) = (Arc::clone(state), self.bundles.clone());
        let find = move || LostBundles::find(&state, &bundles.bundles_with(&state, &bundles.unrepaired()));
        tokio::task::spawn_blocking(find).await.unwrap_or_default()
    }

    async fn restore(&self, lost: &LostBundle, candidates: Vec<RenderableApplication>, repositories: &Repositories) {
        let (application, revision) = (&lost.application, lost.bundle.revision.as_str());
        for render in candidates {
            // The planner, or the render of another Application, may have restored the bundle in the meantime.
            if self.is_complete(lost.bundle.digest).await {
                return;
            }
            match Box::pin(self.render(&render, &lost.bundle, repositories)).await {
                Ok(()) => return tracing::info!(%application, revision, "rendered missing manifests again"),
                Err(reason) => tracing::info!(%application, revision, reason, "failed to render missing manifests"),
            }
        }
    }

    async fn is_complete(&self, digest: Digest) -> bool {
        let bundles = self.bundles.clone();
        let check = move || matches!(bundles.lease(&digest), Ok(Some(_)));
        tokio::task::spawn_blocking(check).await.unwrap_or_default()
    }

    /// Renders an Application at the revision of `bundle`. Returns the reason unless the result is that bundle.
    async fn render(
        &self,
        render: &RenderableApplication,
        bundle: &BundleRef,
        repositories: &Repositories,
    ) -> Result<(), String> {
        let (named, revisions) = (SourceRef::followed(render, repositories), sources::split(&bundle.revision));
        if named.len() != revisions.len() {
            return Err("the revision has a different number of sources".to_owned());
        }
        let mut commits = Vec::with_capacity(named.len());
        for (source, revision) in named.iter().zip(revisions) {
            let commit = self.sources.resolve_pinned(&source.repository, revision).await;
            commits.push(commit.map_err(|error| error.to_string())?);
        }
        let reader = repositories.reader(&self.sources, &render.rules);
        let opened = OpenedSource::all(&reader, &named, commits).await.map_err(|error| error.to_string())?;
        let rendered = self.renderer.render_again(render, &opened, repositories).await;
        let rendering = rendered.map_err(|refused| refused.problems.join("; "))?;
        if rendering.observed.bundle.digest != bundle.digest {
            return Err("the sources now produce different manifests".to_owned());
        }
        if let Err(error) = self.renderer.replicate(&rendering.lease).await {
            tracing::debug!(%error, "failed to replicate restored manifests; the other hubs fetch them later");
        }
        Ok(())
    }
}
