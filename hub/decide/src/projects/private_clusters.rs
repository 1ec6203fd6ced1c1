//! Private clusters: those that a tenant has or has had, unless an administrator shares them.
//!
//! A tenant chooses the names, URLs and labels of its clusters, so it could match any pattern and receive another project's
//! manifests. Another project therefore reaches a private cluster only by its exact name or URL, or if it opts in.
//!
//! Cluster generators do not read such a cluster: see [`HiddenClusters`](super::set_projects::HiddenClusters). The result of
//! the other generators is filtered here.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::Value;
use windlass_formats::glob::{self, Dialect};
use windlass_generate::GeneratorRun;
use windlass_hub_core::state::{ObjectKey, ObjectRecord, State};
use windlass_model::{
    application::project_or_default,
    resource::{AppProjectSpec, ClusterPrivacy, Destination, FORMER_TENANT_ANNOTATION, Kind},
};

use super::{ClusterEntry, Destinations, ResolvedDestination, effective_spec, is_cluster_permitted, is_project_scoped};

/// Returns whether the clusters of an AppProject are private.
#[must_use]
pub fn has_private_clusters(project: &Value) -> bool {
    ClusterPrivacy::of_project(project).is_private()
}

/// Returns the privacy of the clusters of the project with this name.
///
/// A missing project may be a tenant that an earlier Windlass version has deleted, or one that is about to be created. If the
/// hub has recorded the deletion, it has also marked the private clusters.
pub(crate) fn project_privacy(state: &State, name: &str) -> ClusterPrivacy {
    if name.is_empty() {
        return ClusterPrivacy::Shared;
    }
    match state.object(&state.control_key(Kind::AppProject, name)) {
        Some(project) => {
            ClusterPrivacy::of_annotations(|key, value| project.has_annotation_where(key, |it| it == value))
        }
        None if state.project_removal(name).is_some() => ClusterPrivacy::Shared,
        None => ClusterPrivacy::Assumed,
    }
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
        && !has_opted_in(project, cluster.tenant())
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

/// The private clusters of a hub.
#[derive(Debug)]
pub struct PrivateClusters<'a> {
    state: &'a State,
    clusters: Vec<ClusterEntry>,
    index: Destinations,
}

impl<'a> PrivateClusters<'a> {
    /// Reads the hub's state. It parses only the Clusters that may be private.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let (mut clusters, mut by_project) = (Vec::new(), BTreeMap::new());
        for (key, record) in state.objects(Kind::Cluster, None) {
            let project = record.project();
            let privacy = *by_project.entry(project).or_insert_with(|| project_privacy(state, project));
            if privacy.is_private() || record.has_annotation(FORMER_TENANT_ANNOTATION) {
                clusters.push(ClusterEntry::stored(state, &key.name.name));
            }
        }
        clusters.retain(|cluster| cluster.privacy.is_private());
        Self { state, index: Destinations::new(clusters.iter().cloned()), clusters }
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
