//! The projects that an ApplicationSet deploys to, and the clusters that they let its generators see.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_generate::ClusterView;
use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::{
    ids::NamespacedName,
    resource::{AppProjectSpec, CLUSTER_ALIAS_ANNOTATION, Kind},
    secrets,
};

use crate::projects::{self, ClusterEntry, PrivateClusters, ResolvedDestination};

/// The annotation that requests a new run of an ApplicationSet's generators, as Argo CD's webhook server sets it. The
/// hub removes it afterwards.
pub const REFRESH_ANNOTATION: &str = "argocd.argoproj.io/application-set-refresh";
/// The path of the annotation that limits an ApplicationSet's generators to the clusters that its project may deploy
/// to.
pub const OWN_CLUSTERS: [&str; 3] = ["metadata", "annotations", "windlass.io/project-clusters-only"];

/// Returns the projects in an ApplicationSet's template and in the templates of its generators.
#[must_use]
pub fn projects(set: &Value) -> Vec<String> {
    let named = |owner| json::text(owner, &["template", "spec", "project"]);
    let whole = Some(set.get("spec").map_or("", named)).filter(|name| !name.is_empty()).unwrap_or("default");
    let of_generators =
        generators(set).into_iter().map(|(_, generator)| named(generator)).filter(|name| !name.is_empty());
    let mut all: Vec<String> = of_generators.chain([whole]).map(str::to_owned).collect();
    all.sort();
    all.dedup();
    all
}

/// Returns the clusters that an ApplicationSet with [`OWN_CLUSTERS`] may see, or `None` if it may see all. Masked
/// annotations keep their values only on the clusters that belong to its projects.
#[must_use]
pub fn own_clusters(state: &State, set: &Value, all: &[ClusterView]) -> Option<Vec<ClusterView>> {
    if json::text(set, &OWN_CLUSTERS) != "true" {
        return None;
    }
    let spec = |name: String| {
        let project = projects::effective_spec(state, &name)?;
        Some((name, AppProjectSpec::from_json(&project)?))
    };
    let own: Vec<_> = projects(set).into_iter().filter_map(spec).collect();
    // A view has only the name that Applications use, and a project may list the Cluster's own.
    let aliased = state.objects(Kind::Cluster, None).filter(|(_, it)| it.has_annotation(CLUSTER_ALIAS_ANNOTATION));
    let entries = aliased.map(|(key, _)| ClusterEntry::stored(state, &key.name.name));
    let own_names: BTreeMap<String, String> = entries.map(|entry| (entry.alias, entry.name)).collect();
    let is_own = |cluster: &&ClusterView| {
        let (server, alias, project) = (cluster.server.clone(), cluster.name.clone(), cluster.project.clone());
        let name = own_names.get(&alias).unwrap_or(&alias).clone();
        // `without_private_clusters` decides whether a private cluster can be hidden.
        let destination = ResolvedDestination { server, name, project, alias, is_private: false };
        own.iter().any(|(name, spec)| projects::is_cluster_permitted(name, spec, &destination))
    };
    let masked = masked_names(state);
    let shown = |cluster: &ClusterView| {
        let mut cluster = cluster.clone();
        if own.iter().all(|(name, _)| *name != cluster.project) {
            for (_, value) in cluster.annotations.iter_mut().filter(|(name, _)| masked.contains(name)) {
                secrets::MASK.clone_into(value);
            }
        }
        cluster
    };
    Some(all.iter().filter(is_own).map(shown).collect())
}

/// Returns `clusters` without the private ones that the ApplicationSet `name` may not deploy to, or `None` if it sees all.
/// A tenant's labels could otherwise fail its generators, or produce the name of another cluster's Application.
///
/// A cluster stays if the ApplicationSet has an Application there, or if its Applications might have another destination.
/// Hiding it could then delete them.
#[must_use]
pub fn without_private_clusters(
    state: &State,
    name: &NamespacedName,
    set: &Value,
    clusters: &[ClusterView],
) -> Option<Vec<ClusterView>> {
    let (field, names) = (destination_parameter(set)?, projects(set));
    // A templated project is not known before the run.
    if names.iter().any(|project| state.object(&state.control_key(Kind::AppProject, project)).is_none()) {
        return None;
    }
    let private = PrivateClusters::of(state);
    let used = LazyCell::new(|| {
        let stored = state.object(&ObjectKey::new(Kind::ApplicationSet, name.namespace.as_str(), name.name.as_str()));
        let owned = stored.into_iter().flat_map(|it| state.applications_owned_by(&it.uid, &name.namespace));
        owned.filter_map(|(_, it)| Some(private.destination(&it.spec()?)?.name)).collect::<BTreeSet<_>>()
    });
    let is_hidden = |cluster: &ClusterView| {
        let target = if field == "name" { &cluster.name } else { &cluster.server };
        let is_excluded = |project: &String| {
            let spec = json!({"project": project, "destination": {field: target}});
            private.exclude(&spec) && private.destination(&spec).is_some_and(|it| !used.contains(&it.name))
        };
        !cluster.project.is_empty() && names.iter().all(is_excluded)
    };
    clusters.iter().any(is_hidden).then(|| clusters.iter().filter(|it| !is_hidden(it)).cloned().collect())
}

/// Returns the parameter of the cluster generator, `name` or `server`, that is the destination of every Application.
fn destination_parameter(set: &Value) -> Option<&'static str> {
    const FIELDS: [&str; 2] = ["name", "server"];
    fn written<'a>(owner: &'a Value, field: &str) -> &'a str {
        json::text(owner, &["template", "spec", "destination", field])
    }
    let (spec, all) = (set.get("spec")?, generators(set));
    let is_overridden = json::text(spec, &["templatePatch"]).contains("destination")
        || all.iter().any(|(_, generator)| FIELDS.iter().any(|field| !written(generator, field).is_empty()));
    if is_overridden || all.iter().all(|(kind, _)| *kind != "clusters") {
        return None;
    }
    FIELDS.into_iter().find(|field| {
        let action = written(spec, field).strip_prefix("{{").and_then(|it| it.strip_suffix("}}"));
        action.is_some_and(|it| it.trim_matches([' ', '.', '-']) == *field)
    })
}

/// Returns the names of the annotations that only those who may update a Cluster can read.
pub(crate) fn masked_names(state: &State) -> Vec<String> {
    secrets::annotation_names(&state.argo_setting(secrets::MASKED_ANNOTATIONS_KEY).unwrap_or_default())
}

/// Returns every generator of an ApplicationSet with its kind, including nested ones.
pub(crate) fn generators(set: &Value) -> Vec<(&str, &Value)> {
    let (mut found, mut rest) = (Vec::new(), Vec::from_iter(set.get("spec")));
    while let Some(owner) = rest.pop() {
        let fields = owner
            .get("generators")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_object)
            .flatten();
        for (kind, generator) in fields.filter(|(_, generator)| !generator.is_null()) {
            found.push((kind.as_str(), generator));
            rest.push(generator);
        }
    }
    found
}
