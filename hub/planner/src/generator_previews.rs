//! Runs the generators of an ApplicationSet for an API request, without storing anything.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_decide::{
    access::sets::{own_clusters, without_private_clusters},
    planner::Applications,
    projects::PrivateClusters,
};
use windlass_formats::json;
use windlass_generate::GeneratorRun;
use windlass_hub_core::State;
use windlass_hub_state::{repositories::Repositories, sealing::Sealer};
use windlass_model::{
    ids::NamespacedName,
    resource::{ApplicationSetSpec, parse},
};
use windlass_source::Sources;

use crate::{
    generator_trees::{self, Trees},
    previews::{Previews, Reservation},
    providers::Providers,
};

/// The services through which generators read their inputs.
#[derive(Clone, Copy)]
pub struct GeneratorServices<'a> {
    pub sources: &'a Sources,
    pub providers: &'a Providers,
    pub sealer: &'a Arc<Sealer>,
}

impl std::fmt::Debug for GeneratorServices<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GeneratorServices").finish_non_exhaustive()
    }
}

/// A run of an ApplicationSet's generators, with the memory that it has reserved.
#[derive(Debug)]
pub struct GeneratorPreview {
    pub spec: Arc<ApplicationSetSpec>,
    pub run: GeneratorRun,
    pub reservation: Arc<Reservation>,
}

/// The reason why the generators did not run.
#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    #[error("{0}")]
    Invalid(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
}

impl Previews {
    /// Runs the generators of `set` with the clusters and credentials of `state`. Dropping the future stops them.
    ///
    /// # Errors
    /// Returns [`PreviewError`] if the spec is invalid or the hub lacks its operator key. A generator's own error is in the run.
    pub async fn run(
        &self,
        GeneratorServices { sources, providers, sealer }: GeneratorServices<'_>,
        state: Arc<State>,
        namespace: &str,
        set: &Value,
    ) -> Result<GeneratorPreview, PreviewError> {
        let spec = parse::<ApplicationSetSpec>("spec", set.get("spec").unwrap_or(&Value::Null));
        let spec = Arc::new(spec.map_err(|error| PreviewError::Invalid(error.to_string()))?.value);
        let repositories = Repositories::new(&state, sealer);
        let name = NamespacedName::new(namespace, json::text(set, &["metadata", "name"]));
        let trees = Trees::new(Arc::clone(&state), providers.clone());
        let (reservation, _guard) = self.begin();
        let trees = trees.map_err(|error| PreviewError::Unavailable(error.to_string()))?;
        let mut trees = trees.for_preview(Arc::clone(&reservation));
        let clusters = Applications::cluster_views(&state);
        let clusters = own_clusters(&state, set, &clusters).unwrap_or(clusters);
        let visible = without_private_clusters(&state, set, &clusters);
        let (has_hidden, clusters) = (visible.is_some(), Arc::new(visible.unwrap_or(clusters)));
        let reader = repositories.reader_for_set(sources, &state, set);
        let project = json::text(set, &["spec", "template", "spec", "project"]);
        let mut run = loop {
            let (name, spec, clusters) = (name.clone(), Arc::clone(&spec), Arc::clone(&clusters));
            let (limits, turn) = (self.limits, self.turn(project).await);
            let generating = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                (windlass_generate::generate_again(&name, &spec, &clusters, &trees, &limits, &BTreeMap::new()), trees)
            });
            let run;
            (run, trees) = generating.await?;
            let asked = trees.take_requested();
            // The loop ends because each round adds Git trees, and their number is limited.
            let missing = trees.missing(&asked);
            if missing.is_empty() {
                break run;
            }
            for reference in missing {
                let repository = reader.repository(&reference.0);
                let revision = generator_trees::reference(&reference.1);
                let tree = match sources.resolve(&repository, revision).await {
                    Ok(commit) => reader.tree(&repository, revision, &commit).await,
                    Err(error) => Err(error),
                };
                trees.insert(reference, tree.map_err(|error| error.to_string()));
            }
        };
        if PrivateClusters::of(&state).leave_out(&mut run) > 0 || has_hidden {
            let warning =
                "the Applications for tenants' private clusters are left out: `windlass cluster get` shows why";
            run.warnings.push(warning.to_owned());
        }
        Ok(GeneratorPreview { spec, run, reservation })
    }
}
