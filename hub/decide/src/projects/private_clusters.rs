//! Private clusters: those that a tenant has or has had, unless an administrator shares them.
//!
//! A tenant chooses the names, URLs and labels of its clusters, so it could match any destination and receive another project's
//! manifests. Another project therefore reaches a private cluster only with an opt-in, which names the tenant.
//!
//! Cluster generators do not read such a cluster: see [`HiddenClusters`](super::set_projects::HiddenClusters). The result of
//! the other generators is filtered here.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::Value;
use windlass_formats::{
    glob::{self, Dialect},
    json::Json,
};
use windlass_generate::GeneratorRun;
use windlass_hub_core::state::{ObjectKey, ObjectRecord, State};
use windlass_model::{
    application::project_or_default,
    manifest,
    resource::{
        AppProjectSpec, ClusterPrivacy, Destination, FORMER_TENANT_ANNOTATION, Kind, TENANT_CLUSTERS_ANNOTATION,
    },
};

use super::{ClusterEntry, Destinations, ResolvedDestination, effective_spec, is_project_scoped, remedies};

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

/// Returns whether a project lets its destinations match a private cluster.
#[must_use]
pub fn has_opted_in(project: &AppProjectSpec, cluster: &ResolvedDestination) -> bool {
    lists_cluster(project.tenant_clusters.as_ref().and_then(|it| it.0.as_str()).unwrap_or_default(), cluster)
}

/// Returns whether one of the comma-separated `patterns` matches a private cluster as `TENANT` or `TENANT/CLUSTER`.
pub(super) fn lists_cluster(patterns: &str, cluster: &ResolvedDestination) -> bool {
    patterns.split(',').map(str::trim).filter(|it| !it.is_empty()).any(|pattern| {
        let (tenant, name) = pattern.split_once('/').unwrap_or((pattern, "*"));
        glob::matches(tenant, cluster.tenant(), Dialect::Text) && glob::matches(name, &cluster.name, Dialect::Text)
    })
}

/// Returns whether a cluster is private, and neither belongs to the project nor has its opt-in.
#[must_use]
pub fn is_excluded(name: &str, project: &AppProjectSpec, cluster: &ResolvedDestination) -> bool {
    cluster.is_private
        && !cluster.is_in_cluster()
        && !is_project_scoped(name, cluster)
        && !has_opted_in(project, cluster)
}

/// Returns whether the Applications of an excluded project that already run on a cluster keep deploying, without new Secrets.
/// Windlass 0.4.0 took an exact destination for an opt-in, and no administrator has closed a cluster whose privacy is assumed.
#[must_use]
pub fn may_stay(project: &AppProjectSpec, cluster: &ResolvedDestination, privacy: ClusterPrivacy) -> bool {
    privacy == ClusterPrivacy::Assumed || project.destinations.iter().any(|entry| is_exact_entry(entry, cluster))
}

/// Returns a warning for each private cluster that a destination of an AppProject names without an opt-in.
#[must_use]
pub fn closed_destinations(state: &State, key: &ObjectKey, project: &Value) -> Vec<String> {
    if key.kind != Kind::AppProject || key.name.namespace != state.control_namespace() {
        return Vec::new();
    }
    let Some(mut spec) = project.get("spec").and_then(AppProjectSpec::from_json) else { return Vec::new() };
    spec.tenant_clusters = manifest::annotation(project, TENANT_CLUSTERS_ANNOTATION).map(|it| Json(it.into()));
    let (name, private) = (key.name.name.as_str(), PrivateClusters::of(state));
    let mut warnings = Vec::new();
    for cluster in private.clusters.iter().map(ClusterEntry::destination).filter(|it| is_excluded(name, &spec, it)) {
        let Some(entry) = spec.destinations.iter().find(|entry| is_exact_entry(entry, &cluster)) else { continue };
        let written = if entry.name == cluster.name { &entry.name } else { &entry.server };
        warnings.push(format!(
            "the destination {written} is a tenant's private cluster, so it permits no new Application: {}",
            remedies::opt_in(name, &entry.name, &cluster)
        ));
    }
    warnings
}

/// Returns whether an entry of `destinations` has the cluster's own name or URL.
fn is_exact_entry(entry: &Destination, cluster: &ResolvedDestination) -> bool {
    // A tenant could give its cluster the text of a pattern as its URL.
    let is_exact =
        |pattern: &str, text: &str| !text.is_empty() && pattern == text && !pattern.contains(['*', '?', '[', '{', '!']);
    is_exact(&entry.name, &cluster.name)
        || is_exact(&entry.name, &cluster.alias)
        || is_exact(&entry.server, &cluster.server)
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
