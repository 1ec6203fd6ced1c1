//! Resolves and renders the sources that an API request specifies, without changing the replicated state.

use serde_json::{Value, json};
use windlass_decide::planner::{PreparedApplication, RenderableApplication};
use windlass_hub_api::{BackendError, HelmValue};
use windlass_hub_core::ObjectRecord;
use windlass_hub_planner::rendering::{OpenedSource, SourceRef};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{ids::NamespacedName, sources};
use windlass_render::{ChartDetails, EffectiveValue};
use windlass_source::SourceError;

use super::{NodeBackend, browsing::source_error};

impl NodeBackend {
    /// Checks an Application against its project and destination, for a render that is never deployed.
    pub(super) fn prepare(
        &self,
        name: &NamespacedName,
        application: &Value,
    ) -> Result<(Box<RenderableApplication>, Repositories), BackendError> {
        let state = self.replica.state();
        let repositories = Repositories::new(&state, &self.sealer);
        let prepared = repositories.applications(&state).prepare(name, &ObjectRecord::unstored(application));
        match prepared {
            PreparedApplication::Render(mut render) => {
                render.is_preview = true;
                Ok((render, repositories))
            }
            PreparedApplication::Blocked(change) => {
                Err(BackendError::Invalid(windlass_decide::planner::requests::reasons(&change.blockers)))
            }
        }
    }

    /// Returns the commit of each source. An error that a later attempt may not have is `Unavailable`.
    pub(super) async fn resolve_revisions(
        &self,
        name: &NamespacedName,
        application: &Value,
        revision: &str,
    ) -> Result<Vec<String>, BackendError> {
        let (render, repositories) = self.prepare(name, application)?;
        let asked = sources::requested_revisions(render.sources.len(), revision, &[]);
        let asked = asked.map_err(|error| BackendError::Invalid(error.to_string()))?;
        let mut commits = Vec::new();
        for SourceRef { repository, reference } in SourceRef::with_revisions(&render, &asked, &repositories) {
            let resolved = match self.sources.cached_revision(&repository, &reference).await {
                Some(commit) => Ok(commit),
                None => self.sources.resolve(&repository, &reference).await,
            };
            match resolved {
                Ok(commit) => commits.push(commit.to_string()),
                Err(error) if error.is_transient() && !error.is_definitive() => {
                    return Err(BackendError::Unavailable(error.to_string()));
                }
                Err(error) => return Err(BackendError::Invalid(format!("unable to resolve '{reference}': {error}"))),
            }
        }
        Ok(commits)
    }

    /// Returns the values of the chart that is an Application's first source, at `revision` or else at its target revision.
    pub(crate) async fn chart_details(
        &self,
        name: &NamespacedName,
        application: &Value,
        revision: &str,
    ) -> Result<ChartDetails, BackendError> {
        let (render, repositories) = self.prepare(name, application)?;
        // The status can still have the revisions of earlier sources.
        let asked = sources::requested_revisions(render.sources.len(), revision, &[]);
        let asked = asked.unwrap_or_else(|_| vec![""; render.sources.len()]);
        let unavailable = |error: SourceError| BackendError::Unavailable(error.to_string());
        let (named, mut commits) = (SourceRef::with_revisions(&render, &asked, &repositories), Vec::new());
        for SourceRef { repository, reference } in &named {
            commits.push(self.sources.resolve(repository, reference).await.map_err(unavailable)?);
        }
        let reader = repositories.reader(&self.sources, &render.rules);
        let opened =
            OpenedSource::all(&reader, &named, SourceRef::unify(&named, &commits)).await.map_err(unavailable)?;
        let read = tokio::task::spawn_blocking(move || OpenedSource::chart_details(&opened, &render.sources)).await;
        read.map_err(|error| BackendError::Unavailable(error.to_string()))?
            .map_err(|error| BackendError::Invalid(error.to_string()))
    }

    /// Returns the resolved target revision and the Helm values of the source with this index.
    pub(super) async fn list_helm_values(
        &self,
        name: &NamespacedName,
        application: &Value,
        index: usize,
    ) -> Result<(String, Vec<HelmValue>), BackendError> {
        let (render, repositories) = self.prepare(name, application)?;
        let failed = |error: SourceError| source_error(&error);
        let (named, mut commits) = (SourceRef::with_revisions(&render, &[], &repositories), Vec::new());
        for SourceRef { repository, reference } in &named {
            commits.push(match self.sources.cached_revision(repository, reference).await {
                Some(commit) => commit,
                None => self.sources.resolve(repository, reference).await.map_err(failed)?,
            });
        }
        let commits = SourceRef::unify(&named, &commits);
        let revision = commits.get(index).map(ToString::to_string).unwrap_or_default();
        let reader = repositories.reader(&self.sources, &render.rules);
        let opened = OpenedSource::all(&reader, &named, commits).await.map_err(failed)?;
        let values = Box::pin(self.renderer.helm_values(&render, &opened, &repositories, index)).await;
        let values =
            values.map_err(|refused| BackendError::Invalid(refused.problems.join("; ")))?.ok_or_else(|| {
                BackendError::Invalid(format!("source {index} of Application {name} is not rendered with Helm"))
            })?;
        let convert = |EffectiveValue { name, value, origin }| HelmValue {
            name,
            origin: json!({"kind": origin.kind, "name": origin.name}),
            value,
        };
        Ok((revision, values.into_iter().map(convert).collect()))
    }

    /// Renders an Application with one source from an uploaded archive. The result is never deployed.
    pub(super) async fn render_upload(
        &self,
        name: &NamespacedName,
        application: &Value,
        archive: Vec<u8>,
        checksum: &str,
    ) -> Result<Vec<Value>, BackendError> {
        let (render, repositories) = self.prepare(name, application)?;
        if render.sources.len() > 1 || render.rules.requires_signed_commits() {
            return Err(BackendError::Invalid(format!(
                "cannot render uploaded files for Application {name}, because it has several sources or its project \
                 requires signed commits: push the change and compare that revision"
            )));
        }
        let (commit, tree) = self.sources.unpack_upload(archive, checksum).await.map_err(BackendError::Invalid)?;
        let opened = [OpenedSource::uploaded(commit, tree)];
        let rendering = self.renderer.render(&render, &opened, &repositories).await;
        // `rendering` has a lease that protects the bundle from garbage collection until it is read.
        let rendering = rendering.map_err(|refused| BackendError::Invalid(refused.problems.join("; ")))?;
        let read = self.bundles.manifests(&rendering.observed.bundle.digest).await;
        read.map_err(|error| BackendError::Unavailable(error.to_string()))
    }
}
