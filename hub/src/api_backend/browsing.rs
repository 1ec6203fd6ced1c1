//! Lists the contents of a repository with the credentials of a project, in the format of Argo CD's API.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use windlass_decide::projects::SourceRules;
use windlass_hub_api::{BackendError, RepositoryListing};
use windlass_hub_state::repositories::Repositories;
use windlass_model::resource::ApplicationSource;
use windlass_render::{Limits, RenderError, SourceType, Tree};
use windlass_source::{Origin, SourceError};

use super::NodeBackend;

pub(super) fn source_error(error: &SourceError) -> BackendError {
    if error.is_transient() && !error.is_definitive() {
        BackendError::Unavailable(error.to_string())
    } else {
        BackendError::Invalid(error.to_string())
    }
}

impl NodeBackend {
    pub(super) async fn list_repository(
        &self,
        project: &str,
        source: ApplicationSource,
        listing: RepositoryListing,
    ) -> Result<Value, BackendError> {
        let state = self.replica.state();
        let (repositories, rules) = (Repositories::new(&state, &self.sealer), SourceRules::named(&state, project));
        let (repository, failed) = (repositories.source(&source, &rules), |error: SourceError| source_error(&error));
        let describe = match listing {
            RepositoryListing::Directories => directories,
            RepositoryListing::Details => details,
            RepositoryListing::References => {
                let references = self.sources.references(&repository).await.map_err(failed)?;
                return Ok(json!({"branches": references.branches, "tags": references.tags}));
            }
            RepositoryListing::Tags => {
                return Ok(json!({"tags": self.sources.versions(&repository).await.map_err(failed)?}));
            }
            RepositoryListing::Charts => {
                let charts = if source.chart.is_empty() {
                    // Without the name of a chart, the URL would get the settings of a Git repository.
                    let origin = Origin { chart: "index".to_owned(), ..Origin::of(&source) };
                    self.sources.charts(&repositories.for_project(origin, &rules)).await.map_err(failed)?
                } else {
                    BTreeMap::from([(source.chart, self.sources.versions(&repository).await.map_err(failed)?)])
                };
                let item = |(name, versions): (String, Vec<String>)| json!({"name": name, "versions": versions});
                return Ok(json!({"items": Vec::from_iter(charts.into_iter().map(item))}));
            }
        };
        let revision = if source.target_revision.is_empty() { "HEAD" } else { &source.target_revision };
        let commit = self.sources.resolve(&repository, revision).await.map_err(failed)?;
        let reader = repositories.reader(&self.sources, &Arc::new(rules));
        let tree = reader.tree(&repository, revision, &commit).await.map_err(failed)?;
        let described = tokio::task::spawn_blocking(move || describe(&*tree, source)).await;
        described
            .map_err(|error| BackendError::Internal(error.to_string()))?
            .map_err(|error| BackendError::Invalid(error.to_string()))
    }
}

fn directories(tree: &dyn Tree, _: ApplicationSource) -> Result<Value, RenderError> {
    let found = windlass_render::deployable_directories(tree, &Limits::default())?;
    let item = |(path, tool): (String, SourceType)| json!({"path": path, "type": tool.name()});
    Ok(json!({"items": Vec::from_iter(found.into_iter().map(item))}))
}

fn details(tree: &dyn Tree, mut source: ApplicationSource) -> Result<Value, RenderError> {
    if !source.chart.is_empty() {
        source.path.clear();
    }
    let limits = Limits::default();
    Ok(match windlass_render::detect_source_type(tree, &source, &limits)? {
        SourceType::Directory => json!({"type": "Directory", "directory": {}}),
        SourceType::Kustomize => json!({"type": "Kustomize", "kustomize": {}}),
        SourceType::Plugin => json!({"type": "Plugin", "plugin": {}}),
        SourceType::Helm => {
            let listed = source.helm.as_ref().and_then(|helm| helm.0.get("valueFiles")?.as_array());
            let files = Vec::from_iter(listed.into_iter().flatten().filter_map(|it| Some(it.as_str()?.to_owned())));
            let chart = windlass_render::chart_details((tree, &source.path), &files, &BTreeMap::new(), &limits)?;
            let parameter = |(name, value): (String, String)| json!({"name": name, "value": value});
            let parameters = Vec::from_iter(chart.parameters.into_iter().map(parameter));
            let helm = json!({"valueFiles": chart.value_files, "values": chart.values, "parameters": parameters});
            json!({"type": "Helm", "helm": helm})
        }
    })
}
