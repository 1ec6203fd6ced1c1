//! The Applications and AppProjects as charts and kustomizations build them, which is how the hub receives them.

use std::collections::BTreeMap;

use serde_json::Value;
use windlass_decide::{planner::Admission, settings::kind_of};
use windlass_model::{manifest, resource::Kind};
use windlass_render::{KustomizeFlags, kustomize_build};

use crate::{
    Limits,
    fleet::{self, Fleet},
    repository::{Document, Repository, is_kustomization, parent},
};

/// An Application or AppProject that is built from other files.
pub(crate) struct BuiltObject<'r> {
    /// The kustomization or the parent Application that builds the object.
    pub(crate) document: Document<'r>,
    /// The directory from which it is built.
    pub(crate) directory: String,
    pub(crate) value: Value,
}

/// Returns the outermost kustomizations, each with the objects that it builds.
pub(crate) fn kustomizations<'r>(repository: &'r Repository<'_>, limits: &Limits) -> Vec<(Document<'r>, Vec<Value>)> {
    let is_outermost = |path: &str| is_kustomization(path) && !repository.kustomize.is_included(parent(path));
    let (flags, render_limits) = (KustomizeFlags::default(), windlass_render::Limits::default());
    let outermost = repository.documents().filter(|document| is_outermost(&document.file.path)).take(limits.probes);
    let build = |document: Document<'r>| {
        let built = kustomize_build(repository.tree, parent(&document.file.path), &flags, &render_limits);
        let mut objects = built.map(|built| built.manifests).unwrap_or_default();
        objects.retain(|object| kind_of(object).is_some_and(|kind| !kind.info().group.is_empty()));
        (document, objects)
    };
    outermost.map(build).collect()
}

/// Returns the objects that the outermost kustomizations and the parents for `in-cluster` build.
pub(crate) fn objects<'r>(repository: &'r Repository<'_>, fleet: &Fleet<'r>, limits: &Limits) -> Vec<BuiltObject<'r>> {
    let is_wanted = |object: &Value| matches!(kind_of(object), Some(Kind::Application | Kind::AppProject));
    let mut found = Vec::new();
    if repository.documents().any(|it| is_wanted(it.value) && repository.kustomize.is_included(&it.file.path)) {
        for (document, objects) in kustomizations(repository, limits) {
            let directory = parent(&document.file.path);
            let objects = objects.into_iter().filter(is_wanted);
            found.extend(objects.map(|value| BuiltObject { document, directory: directory.to_owned(), value }));
        }
    }
    for application in fleet.applications.iter().filter(|it| it.destination.is_in_cluster()) {
        for (key, object, source) in application.objects().filter(|(_, object, _)| is_wanted(object)) {
            let mut value = object.clone();
            windlass_formats::json::set(&mut value, &["metadata", "namespace"], key.namespace.into());
            let is_known = |it: &BuiltObject<'_>| it.directory == source.path && it.value == value;
            if !found.iter().any(is_known) {
                found.push(BuiltObject { document: application.document, directory: source.path.clone(), value });
            }
        }
    }
    found
}

/// Every definition of the repository's projects. A repository can describe several hubs, so the nearest one applies.
pub(crate) struct ProjectVersions<'a> {
    control_namespace: &'a str,
    objects: Vec<&'a Value>,
    /// The definitions of each project with their directories. The built ones come last.
    versions: BTreeMap<&'a str, Vec<(&'a str, &'a Value)>>,
    /// The rules for a project's definition with this index.
    rules: BTreeMap<(&'a str, usize), Admission>,
}

impl<'a> ProjectVersions<'a> {
    pub(crate) fn new(repository: &'a Repository<'_>, fleet: &'a Fleet<'_>, built: &'a [BuiltObject<'_>]) -> Self {
        let written = repository.of_kind("argoproj.io", "AppProject").map(|it| (parent(&it.file.path), it.value));
        let built = built.iter().filter(|it| kind_of(&it.value) == Some(Kind::AppProject));
        let mut versions: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (directory, value) in written.chain(built.map(|it| (it.directory.as_str(), &it.value))) {
            if ["", fleet.control_namespace].contains(&manifest::namespace(value)) {
                versions.entry(manifest::name(value)).or_default().push((directory, value));
            }
        }
        let objects = fleet::hub_objects(repository);
        Self { control_namespace: fleet.control_namespace, objects, versions, rules: BTreeMap::new() }
    }

    /// Returns the rules for an Application of `project` in `directory`, or `None` if those of the fleet apply.
    pub(crate) fn nearest(&mut self, fleet: &Fleet<'_>, project: &str, directory: &str) -> Option<&Admission> {
        let (name, versions) = self.versions.get_key_value(project)?;
        let shared =
            |other: &str| other.split('/').zip(directory.split('/')).take_while(|(one, two)| one == two).count();
        let (index, (_, value)) = versions.iter().enumerate().max_by_key(|(_, (other, _))| shared(other))?;
        if fleet.projects.get(project).is_some_and(|last| last.document.value.get("spec") == value.get("spec")) {
            return None;
        }
        let (control, objects) = (self.control_namespace, &self.objects);
        let rules = || Admission::of_objects(control, &[objects.as_slice(), &[*value]].concat());
        Some(&*self.rules.entry((*name, index)).or_insert_with(rules))
    }
}
