//! The permissions for writing an ApplicationSet. Generators read with the hub's access and templates can reveal the
//! result, so an ApplicationSet may refer only to data that its author could read directly.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, app_of_apps::PARENT_PROJECT_ANNOTATION};
use windlass_model::{
    ids::NamespacedName,
    manifest,
    repository_url::{RepositoryUrl, without_password},
    resource::{Kind, SECRET_TYPE_LABEL},
};

use super::{
    grants::ProjectGrant,
    need::{Permission, Resource},
    objects::{Authorizer, Verb},
};
pub(super) use crate::projects::set_projects::is_template;
pub use crate::projects::set_projects::{
    OWN_CLUSTERS, REFRESH_ANNOTATION, own_clusters, projects, without_private_clusters,
};
use crate::projects::set_projects::{generators, masked_names};

/// The path of the annotation that limits an ApplicationSet's generators to its project's repository credentials.
pub const OWN_REPOSITORIES: [&str; 3] = ["metadata", "annotations", "windlass.io/project-repositories-only"];
/// The paths of the annotations that restrict a tenant's ApplicationSet.
pub const MARKS: [[&str; 3]; 2] = [OWN_CLUSTERS, OWN_REPOSITORIES];

/// Returns whether a generator of this kind reads its `repoURL` with the hub's repository credentials.
pub(super) fn reads_repository(kind: &str) -> bool {
    matches!(kind, "git" | "oci")
}

/// Returns whether an ApplicationSet has a generator of this kind, at any nesting depth.
#[must_use]
pub fn has_generator(set: &Value, kind: &str) -> bool {
    generators(set).iter().any(|(known, _)| *known == kind)
}

/// Returns whether each annotation in [`MARKS`] is set to `true`.
#[must_use]
pub fn marks(set: &Value) -> [bool; 2] {
    MARKS.map(|mark| json::text(set, &mark) == "true")
}

impl Authorizer<'_> {
    pub(super) fn on_generators(&self, name: &NamespacedName, old: &Value, new: &Value) -> Permission {
        if old.get("spec") == new.get("spec") && marks(old) == marks(new) {
            return Permission::NONE;
        }
        let projects = projects(new);
        if projects.iter().any(|project| is_template(project)) {
            return Permission::administrators()
                .because("the ApplicationSet's project is templated, so it could resolve to any project");
        }
        let each = generators(new).into_iter().map(|(kind, generator)| match kind {
            "list" | "matrix" | "merge" | "selector" => Permission::NONE,
            "clusters" if json::text(new, &OWN_CLUSTERS) == "true" => Permission::NONE,
            "clusters" if !masked_names(self.state).is_empty() => Permission::Everywhere(Resource::Clusters, "get")
                .and(Permission::Everywhere(Resource::Clusters, "update"))
                .because(
                    "the generator can read the masked annotations of all clusters unless the annotation \
                     windlass.io/project-clusters-only is \"true\"",
                ),
            "clusters" => Permission::Everywhere(Resource::Clusters, "get").because(
                "the generator can list all clusters unless the annotation windlass.io/project-clusters-only is \
                 \"true\"",
            ),
            "git" | "oci" if json::text(new, &OWN_REPOSITORIES) == "true" => Permission::NONE,
            "git" | "oci" => Permission::administrators().because(
                "the generator can read any repository unless the annotation \
                 windlass.io/project-repositories-only is \"true\"",
            ),
            "scmProvider" | "pullRequest" => self.on_references(&name.namespace, generator),
            _ => Permission::administrators().because(format!("the {kind} generator reads the hub's own settings")),
        });
        // The rights of a parent limit these generators on each run.
        let is_limited = manifest::annotation(new, PARENT_PROJECT_ANNOTATION).is_some();
        let each = each.zip(generators(new)).map(|(own, (kind, _))| match kind {
            "clusters" | "git" | "oci" if is_limited => own.or(Permission::Granted(ProjectGrant::Always)),
            _ => own,
        });
        Permission::All(each.collect())
    }

    pub(super) fn is_registered_for(&self, project: &str, url: &str) -> bool {
        let secrets = self.state.objects(Kind::Secret, Some(self.state.control_namespace()));
        let repositories =
            secrets.filter(|(_, record)| record.labels.get(SECRET_TYPE_LABEL).is_some_and(|kind| kind == "repository"));
        repositories.map(|(_, record)| (self.unseal)(record)).any(|secret| {
            let text = |key| json::text(&secret, &["stringData", key]).trim();
            let is_same = |known: &str| RepositoryUrl::new(known).normalized() == RepositoryUrl::new(url).normalized();
            // A reader sees the URL without its credentials.
            text("project") == project && (is_same(text("url")) || is_same(&without_password(text("url"))))
        })
    }

    /// Returns the permission to read the Secrets and ConfigMaps that a generator refers to, because it sends them to a
    /// server that its author chooses.
    fn on_references(&self, namespace: &str, generator: &Value) -> Permission {
        let secret = |namespace: &str, name: &str| {
            let key = ObjectKey::new(Kind::Secret, namespace, name);
            // Another user could create the Secret later.
            let absent = || {
                let any = self.on_by_role(Verb::Get, &ObjectKey::new(Kind::Secret, namespace, ""), &Value::Null);
                let is_listable = namespace == self.state.control_namespace();
                let listed = is_listable.then(|| Permission::Granted(ProjectGrant::HubObject(name.to_owned())));
                Permission::Any(std::iter::once(any).chain(listed).collect())
            };
            self.state
                .object(&key)
                .map_or_else(absent, |record| self.on_values(&key, record))
                .concealed(format!("a generator refers to {key}, and you may not read its values"))
        };
        let (mut all, mut rest) = (Vec::new(), vec![generator]);
        while let Some(value) = rest.pop() {
            for (field, value) in value.as_object().into_iter().flatten() {
                match (field.as_str(), value.as_str().filter(|name| !name.is_empty())) {
                    ("template" | "values", _) => {}
                    ("secretName", Some(name)) => all.push(secret(namespace, name)),
                    ("appSecretName", Some(name)) => all.push(secret(self.state.control_namespace(), name)),
                    ("configMapName", Some(name)) => {
                        all.push(self.on_name(Verb::Get, &ObjectKey::new(Kind::ConfigMap, namespace, name)))
                    }
                    _ if is_template(field) => all.push(Permission::administrators().because(
                        "a key in the generator contains a template, which can hide the Secrets that it reads",
                    )),
                    _ => rest.push(value),
                }
            }
        }
        Permission::All(all)
    }
}
