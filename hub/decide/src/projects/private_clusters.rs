//! Private clusters: those of a project with [`PRIVATE_CLUSTERS_ANNOTATION`].
//!
//! A tenant chooses the names, URLs and labels of its clusters, so it could match any pattern and receive another project's
//! manifests. Another project therefore reaches a private cluster only by its exact name or URL, or if it opts in.
//!
//! Cluster generators do not read such a cluster: see [`HiddenClusters`](super::set_projects::HiddenClusters). The result of
//! the other generators is filtered here.

use serde::Deserialize as _;
use serde_json::Value;
use windlass_formats::glob::{self, Dialect};
use windlass_generate::GeneratorRun;
use windlass_hub_core::state::{ObjectKey, ObjectRecord, State};
use windlass_model::{
    application::project_or_default,
    manifest,
    resource::{AppProjectSpec, Destination, Kind, PRIVATE_CLUSTERS_ANNOTATION},
};

use super::{ClusterEntry, Destinations, ResolvedDestination, effective_spec, is_cluster_permitted, is_project_scoped};

/// Returns whether the clusters of an AppProject are private.
#[must_use]
pub fn has_private_clusters(project: &Value) -> bool {
    manifest::annotation(project, PRIVATE_CLUSTERS_ANNOTATION) == Some("true")
}

/// Like [`has_private_clusters`], for the stored project with this name.
pub(crate) fn is_private_project(state: &State, name: &str) -> bool {
    state.object(&state.control_key(Kind::AppProject, name)).is_some_and(|it| is_private_record(it))
}

fn is_private_record(project: &ObjectRecord) -> bool {
    project.has_annotation_where(PRIVATE_CLUSTERS_ANNOTATION, |value| value == "true")
}

/// Returns whether a project lets its wildcard destinations match the private clusters of `tenant`.
#[must_use]
pub fn has_opted_in(project: &AppProjectSpec, tenant: &str) -> bool {
    lists_tenant(project.tenant_clusters.as_ref().and_then(|it| it.0.as_str()).unwrap_or_default(), tenant)
}

/// Returns whether one of the comma-separated `patterns` matches `tenant`.
pub(super) fn lists_tenant(patterns: &str, tenant: &str) -> bool {
    patterns.split(',').map(str::trim).any(|it| !it.is_empty() && glob::matches(it, tenant, Dialect::Text))
}

/// Returns whether only an exact name or URL in the project's destinations matches the cluster.
pub(super) fn needs_exact_entry(name: &str, project: &AppProjectSpec, cluster: &ResolvedDestination) -> bool {
    cluster.is_private
        && !cluster.is_in_cluster()
        && !is_project_scoped(name, cluster)
        && !has_opted_in(project, &cluster.project)
}

/// Returns whether an entry of `destinations` has the cluster's own name or URL.
pub(super) fn is_exact_entry(entry: &Destination, cluster: &ResolvedDestination) -> bool {
    // A tenant could give its cluster the text of a pattern as its URL.
    let is_exact =
        |pattern: &str, text: &str| !text.is_empty() && pattern == text && !pattern.contains(['*', '?', '[', '{', '!']);
    is_exact(&entry.name, &cluster.name)
        || is_exact(&entry.name, &cluster.alias)
        || is_exact(&entry.server, &cluster.server)
}

/// Returns whether a cluster is private, and the project has neither named it nor opted in.
#[must_use]
pub fn is_excluded(name: &str, project: &AppProjectSpec, cluster: &ResolvedDestination) -> bool {
    needs_exact_entry(name, project, cluster) && !is_cluster_permitted(name, project, cluster)
}

/// Returns the reason why a project cannot be deleted while it has a private cluster.
#[must_use]
pub fn deletion_refusal(project: &str, cluster: &str) -> String {
    format!(
        "cannot delete project {project}, because its private cluster {cluster} would then receive the manifests and Secrets \
         of other projects: run `windlass cluster rm {cluster}` first"
    )
}

/// The private clusters of a hub.
#[derive(Debug)]
pub struct PrivateClusters<'a> {
    state: &'a State,
    clusters: Vec<ClusterEntry>,
    index: Destinations,
}

impl<'a> PrivateClusters<'a> {
    /// Reads the hub's state. It reads no Cluster unless a project has private clusters.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let mut clusters = Vec::new();
        if state.objects(Kind::AppProject, Some(state.control_namespace())).any(|(_, it)| is_private_record(it)) {
            let owned = state.objects(Kind::Cluster, None).filter(|(_, it)| is_private_project(state, it.project()));
            clusters.extend(owned.map(|(key, _)| ClusterEntry::stored(state, &key.name.name)));
            clusters.retain(|cluster| cluster.is_private);
        }
        Self { state, index: Destinations::new(clusters.iter().cloned()), clusters }
    }

    /// Returns the names of a project's private clusters.
    #[must_use]
    pub fn names_in(&self, project: &str) -> Vec<&str> {
        self.clusters.iter().filter(|it| it.project == project).map(|it| it.name.as_str()).collect()
    }

    pub(super) fn entries(&self) -> &[ClusterEntry] {
        &self.clusters
    }

    /// Returns the destination in an Application's spec, if it is a private cluster.
    pub(super) fn destination(&self, spec: &Value) -> Option<ResolvedDestination> {
        self.index.resolve(&Destination::deserialize(spec.get("destination")?).ok()?).ok()
    }

    /// Returns whether the destination in an Application's spec [is excluded](is_excluded) for its project.
    fn exclude(&self, spec: &Value) -> bool {
        let Some(cluster) = self.destination(spec) else { return false };
        let name = project_or_default(spec.get("project").and_then(Value::as_str).unwrap_or_default());
        let project = effective_spec(self.state, name).and_then(|it| AppProjectSpec::from_json(&it));
        is_excluded(name, &project.unwrap_or_default(), &cluster)
    }

    /// Returns whether a stored Application has lost its cluster, because that is private.
    pub(super) fn has_lost_cluster(&self, application: &ObjectRecord) -> bool {
        !self.clusters.is_empty() && application.spec().is_some_and(|spec| self.exclude(&spec))
    }

    /// Removes the new Applications for excluded clusters from a run, and returns how many. Those that exist stay in the
    /// run, and their project denies them.
    pub fn leave_out(&self, run: &mut GeneratorRun) -> usize {
        let Ok(generated) = &mut run.result else { return 0 };
        if self.clusters.is_empty() {
            return 0;
        }
        let before = generated.len();
        generated.retain(|one| {
            let key = ObjectKey::new(Kind::Application, one.namespace.as_str(), one.name.as_str());
            let is_kept = self.state.object(&key).is_some() || !self.exclude(&one.spec);
            if !is_kept {
                run.inputs.remove(&one.name);
            }
            is_kept
        });
        before - generated.len()
    }
}
