//! Runs the generators of an ApplicationSet for an API request, without storing anything.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_decide::{
    access::sets::{own_clusters, without_private_clusters},
    hubs::recovery::{self, ObjectChange},
    planner::Applications,
    projects::PrivateClusters,
};
use windlass_formats::json;
use windlass_generate::GeneratorRun;
use windlass_hub_api::BackendError;
use windlass_hub_core::ObjectKey;
use windlass_hub_planner::{
    generator_trees::{self, Trees},
    previews::Reservation,
};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{
    ids::NamespacedName,
    resource::{ApplicationSetSpec, parse},
};

use super::{NodeBackend, preview_error};

/// A run of an ApplicationSet's generators, with the memory that it has reserved.
pub(super) struct GeneratorPreview {
    spec: Arc<ApplicationSetSpec>,
    pub(super) run: GeneratorRun,
    pub(super) reservation: Arc<Reservation>,
}

impl NodeBackend {
    pub(super) async fn run_generators(&self, namespace: &str, set: &Value) -> Result<GeneratorPreview, BackendError> {
        let state = self.replica.state();
        let invalid = |error: &dyn std::fmt::Display| BackendError::Invalid(error.to_string());
        let spec = parse::<ApplicationSetSpec>("spec", set.get("spec").unwrap_or(&Value::Null));
        let spec = spec.map_err(|error| invalid(&error))?.value;
        let repositories = Repositories::new(&state, &self.sealer);
        let name = NamespacedName::new(namespace, json::text(set, &["metadata", "name"]));
        let spec = Arc::new(spec);
        let trees = Trees::new(Arc::clone(&state), self.providers.clone());
        // This future is dropped when the client disconnects, and the guard then stops the generators' thread.
        let (reservation, _guard) = self.previews.begin();
        let trees = trees.map_err(|error| BackendError::Unavailable(error.to_string()))?;
        let mut trees = trees.for_preview(Arc::clone(&reservation));
        let clusters = Applications::cluster_views(&state);
        let clusters = own_clusters(&state, set, &clusters).unwrap_or(clusters);
        let visible = without_private_clusters(&state, set, &clusters);
        let (has_hidden, clusters) = (visible.is_some(), Arc::new(visible.unwrap_or(clusters)));
        let reader = repositories.reader_for_set(&self.sources, &state, set);
        let project = json::text(set, &["spec", "template", "spec", "project"]);
        let mut run = loop {
            let (name, spec, clusters) = (name.clone(), Arc::clone(&spec), Arc::clone(&clusters));
            let (limits, turn) = (self.previews.limits, self.previews.turn(project).await);
            let generating = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                (windlass_generate::generate_again(&name, &spec, &clusters, &trees, &limits, &BTreeMap::new()), trees)
            });
            let (run, back) = generating.await.map_err(|error| BackendError::Internal(error.to_string()))?;
            trees = back;
            let asked = trees.take_requested();
            // The loop ends because each round adds Git trees, and their number is limited.
            let missing = trees.missing(&asked);
            if missing.is_empty() {
                break run;
            }
            for reference in missing {
                let repository = reader.repository(&reference.0);
                let revision = generator_trees::reference(&reference.1);
                let tree = match self.sources.resolve(&repository, revision).await {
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
