//! The objects of an Argo CD installation, from an export or from its cluster, and the facts that follow from them.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::Result;
use serde_json::Value;
use windlass_decide::settings::kind_of;
use windlass_formats::{json, yaml::Limits};
use windlass_model::{
    application, manifest,
    resource::{CONTROL_NAMESPACE, ClusterSecret, IN_CLUSTER_NAME, IN_CLUSTER_SERVER, Kind, SETTINGS_CONFIG_MAP},
};

use crate::{
    command::admin::tokens::ArgoTokens,
    failure::Failure,
    manifest::{Depth, Manifest, read_within},
    output::Output,
    view,
};

/// The objects with fixed names that `argocd admin export` writes.
pub(super) const ALWAYS_EXPORTED: [(Kind, &str); 5] = [
    (Kind::ConfigMap, SETTINGS_CONFIG_MAP),
    (Kind::ConfigMap, "argocd-rbac-cm"),
    (Kind::ConfigMap, "argocd-ssh-known-hosts-cm"),
    (Kind::ConfigMap, "argocd-tls-certs-cm"),
    (Kind::Secret, "argocd-secret"),
];
/// The settings that `argocd admin export` omits.
pub(super) const NEVER_EXPORTED: [(Kind, &str); 4] = [
    (Kind::ConfigMap, "argocd-cmd-params-cm"),
    (Kind::ConfigMap, "argocd-gpg-keys-cm"),
    (Kind::ConfigMap, "argocd-notifications-cm"),
    (Kind::Secret, "argocd-notifications-secret"),
];
/// The maximum size of an export file. An export contains the status of every Application.
const EXPORT_BYTES_MAX: usize = 512 << 20;
const EXPORT_OBJECTS_MAX: usize = 200_000;

/// The kind, namespace and name of an object. The namespace is empty for Argo CD's own.
pub(super) type Reference = (Kind, String, String);

/// A set of objects to check or import. An object in Argo CD's own namespace has no `metadata.namespace`.
#[derive(Debug, Default)]
pub(crate) struct Installation {
    pub(crate) manifests: Vec<Manifest>,
    /// The namespace in which Argo CD runs, if it is known.
    pub(crate) namespace: Option<String>,
    /// Whether the objects were read from a cluster instead of a file.
    pub(crate) is_live: bool,
    /// The ImageUpdater objects of the cluster, which are not imported.
    pub(crate) image_updaters: Vec<Value>,
}

impl Installation {
    /// Creates an installation. The objects of Argo CD get the form of its export, however they were saved.
    pub(crate) fn new(manifests: Vec<Manifest>, namespace: Option<&str>) -> Self {
        let objects = || manifests.iter().map(|it| &it.object);
        let reported = objects().map(|it| json::text(it, &["status", "controllerNamespace"]));
        let settings = objects().filter(|it| manifest::name(it) == SETTINGS_CONFIG_MAP).map(manifest::namespace);
        let namespace = namespace.or_else(|| reported.chain(settings).find(|it| !it.is_empty())).map(str::to_owned);
        let mut installation = Self { manifests, namespace, ..Self::default() };
        if installation.is_argo_cd() {
            let own = installation.control_namespace().to_owned();
            for Manifest { object, .. } in &mut installation.manifests {
                if manifest::namespace(object) == own {
                    json::remove(object, &["metadata", "namespace"]);
                }
            }
        }
        installation
    }

    /// Reads an export from a file, or from standard input for `-`.
    pub(super) fn of_file(file: &Path, namespace: Option<&str>, output: &mut Output) -> Result<Self> {
        let limits = Limits {
            bytes: EXPORT_BYTES_MAX,
            documents: EXPORT_OBJECTS_MAX,
            nodes: EXPORT_BYTES_MAX / 4,
            ..Limits::default()
        };
        let read = read_within(&[PathBuf::from(file)], Depth::Flat, limits, output)?;
        if !read.problems.is_empty() {
            return Err(Failure::new(read.problems.join("\nerror: ")).into());
        }
        if read.manifests.is_empty() {
            return Err(Failure::new("the file contains no objects").into());
        }
        // `argocd admin export` starts with these ConfigMaps, and writes a separator after every object.
        let names = read.manifests.iter().map(|it| (manifest::namespace(&it.object), manifest::name(&it.object)));
        let first = ALWAYS_EXPORTED.iter().filter(|(kind, _)| *kind == Kind::ConfigMap).map(|(_, name)| ("", *name));
        if names.take(first.clone().count()).eq(first) && !read.ends_with_separator {
            let message = format!(
                "the export {} is cut off, because it does not end with the line `---`: run `argocd admin export` again. \
                 If you have edited the file, add that line",
                file.display()
            );
            return Err(Failure::new(message).into());
        }
        Ok(Self::new(read.manifests, namespace))
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = &Value> {
        self.manifests.iter().map(|manifest| &manifest.object)
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Value> {
        self.objects().filter(move |object| kind_of(object) == Some(kind))
    }

    /// Returns the object with this name in Argo CD's own namespace.
    pub(crate) fn find(&self, kind: Kind, name: &str) -> Option<&Value> {
        self.of_kind(kind).find(|object| manifest::name(object) == name && self.is_own(manifest::namespace(object)))
    }

    /// Returns whether the objects come from Argo CD. A hub's export specifies the namespace of every object, contains
    /// its Namespaces, and has no field that a server manages.
    pub(crate) fn is_argo_cd(&self) -> bool {
        let is_namespaced = |object: &Value| kind_of(object).is_some_and(|kind| kind.info().namespaced);
        let is_native = |object: &Value| kind_of(object).is_some_and(|kind| kind.info().group == "windlass.io");
        let is_served = |it: &Value| it.get("status").is_some() || json::at(it, &["metadata", "uid"]).is_some();
        let has_secret = || self.find(Kind::Secret, "argocd-secret").is_some();
        self.objects().any(|object| is_namespaced(object) && manifest::namespace(object).is_empty())
            || (!self.objects().any(is_native)
                && (self.objects().any(is_served) || (has_secret() && self.of_kind(Kind::Namespace).next().is_none())))
    }

    pub(crate) fn control_namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or(CONTROL_NAMESPACE)
    }

    fn is_own(&self, namespace: &str) -> bool {
        namespace.is_empty() || namespace == self.control_namespace()
    }

    pub(crate) fn tokens(&self) -> ArgoTokens {
        let holders = self.of_kind(Kind::AppProject).chain(self.find(Kind::Secret, "argocd-secret"));
        ArgoTokens::of(&holders.cloned().collect::<Vec<_>>())
    }

    pub(crate) fn clusters(&self) -> Vec<ClusterSecret> {
        let own = self.of_kind(Kind::Secret).filter(|secret| self.is_own(manifest::namespace(secret)));
        own.filter_map(ClusterSecret::read).collect()
    }

    /// Returns whether an Application deploys to Argo CD's own cluster, and no cluster Secret describes that cluster.
    pub(crate) fn has_implicit_in_cluster(&self) -> bool {
        let is_described = |cluster: &ClusterSecret| is_own_server(&cluster.server) || cluster.name == IN_CLUSTER_NAME;
        !self.clusters().iter().any(is_described) && self.of_kind(Kind::Application).any(targets_in_cluster)
    }

    /// Returns whether an Application of Argo CD's own namespace manages projects, settings or Applications of other
    /// projects. The hub permits that only for a trusted project.
    pub(crate) fn needs_trust(&self, parent: &Value) -> bool {
        let is_privileged = |resource: &Value| {
            let text = |field| json::text(resource, &[field]);
            let is_own = text("namespace") == self.control_namespace();
            match (text("group"), text("kind")) {
                ("argoproj.io", "AppProject") => true,
                ("", "ConfigMap") => is_own && text("name").starts_with("argocd-"),
                ("argoproj.io", kind @ ("Application" | "ApplicationSet")) => {
                    let namespace = if is_own { "" } else { text("namespace") };
                    let mut children = self.objects().filter(|child| {
                        manifest::name(child) == text("name")
                            && manifest::kind(child) == kind
                            && manifest::namespace(child) == namespace
                    });
                    let is_parent = |it: &Value| {
                        json::text(it, &["kind"]) == "Application"
                            && json::text(it, &["name"]) == manifest::name(parent)
                    };
                    // A parent that contains itself, directly or through its child, needs trust too.
                    children.any(|child| {
                        projects_of(child) != [application::project(parent)] || resources(child).any(is_parent)
                    })
                }
                _ => false,
            }
        };
        self.is_own(manifest::namespace(parent))
            && self.deploys_next_to_argo_cd(parent)
            && resources(parent).any(is_privileged)
    }

    /// Returns the projects of the Applications for which [`Self::needs_trust`] is true.
    pub(crate) fn projects_to_trust(&self) -> BTreeSet<String> {
        let parents = self.of_kind(Kind::Application).filter(|parent| self.needs_trust(parent));
        parents.map(|parent| application::project(parent).to_owned()).collect()
    }

    /// Returns whether an Application deploys to the cluster in which Argo CD runs, under any name.
    pub(super) fn deploys_next_to_argo_cd(&self, application: &Value) -> bool {
        let name = json::text(application, &["spec", "destination", "name"]);
        let is_named = |secret: &Value| {
            ClusterSecret::read(secret).is_some_and(|cluster| cluster.name == name && is_own_server(&cluster.server))
        };
        targets_in_cluster(application) || (!name.is_empty() && self.of_kind(Kind::Secret).any(is_named))
    }

    /// Returns the Secrets and ConfigMaps that an object refers to and that are not among the objects.
    pub(super) fn missing_references_of(&self, object: &Value) -> BTreeSet<Reference> {
        let mut found = references(object);
        found.retain(|(kind, namespace, name)| {
            !self.of_kind(*kind).any(|known| manifest::name(known) == name && manifest::namespace(known) == namespace)
        });
        found
    }

    pub(super) fn missing_references(&self) -> BTreeSet<Reference> {
        self.objects().flat_map(|object| self.missing_references_of(object)).collect()
    }
}

/// Returns the resources that Argo CD lists in an Application's status.
pub(crate) fn resources(application: &Value) -> impl Iterator<Item = &Value> {
    view::items(application, &["status", "resources"])
}

fn projects_of(object: &Value) -> Vec<String> {
    match kind_of(object) {
        Some(Kind::ApplicationSet) => windlass_decide::access::sets::projects(object),
        _ => vec![application::project(object).to_owned()],
    }
}

fn is_own_server(server: &str) -> bool {
    server.trim_end_matches('/') == IN_CLUSTER_SERVER
}

pub(super) fn targets_in_cluster(application: &Value) -> bool {
    let text = |field| json::text(application, &["spec", "destination", field]);
    is_own_server(text("server")) || text("name") == IN_CLUSTER_NAME
}

/// Returns the Secrets and ConfigMaps that an ApplicationSet's generators name, or a setting names as `$SECRET:KEY`.
fn references(object: &Value) -> BTreeSet<Reference> {
    let mut found = BTreeSet::new();
    match kind_of(object) {
        Some(Kind::ApplicationSet) => {
            let own = manifest::namespace(object);
            for (field, value) in generator_fields(object) {
                let name = value.as_str().unwrap_or_else(|| json::text(value, &["name"]));
                let (kind, namespace) = match field {
                    "secretName" => (Kind::Secret, own),
                    "appSecretName" => (Kind::Secret, ""),
                    "configMapName" => (Kind::ConfigMap, own),
                    "configMapRef" => (Kind::ConfigMap, ""),
                    _ => continue,
                };
                found.insert((kind, namespace.to_owned(), name.to_owned()));
            }
        }
        Some(Kind::ConfigMap) => {
            let texts = ["oidc.config", "dex.config", "token"].map(|key| json::text(object, &["data", key]));
            let names = texts.into_iter().flat_map(|text| text.split('$').skip(1)).filter_map(|it| it.split_once(':'));
            found.extend(names.map(|(name, _)| (Kind::Secret, String::new(), name.to_owned())));
        }
        _ => {}
    }
    found.retain(|(_, _, name)| windlass_hub_core::names::is_subdomain(name));
    found
}

/// Returns every field of an ApplicationSet's generators, at any depth, except for the user's own data.
pub(super) fn generator_fields(set: &Value) -> Vec<(&str, &Value)> {
    let (mut found, mut rest) = (Vec::new(), Vec::from_iter(json::at(set, &["spec", "generators"])));
    while let Some(value) = rest.pop() {
        rest.extend(value.as_array().into_iter().flatten());
        for (field, value) in value.as_object().into_iter().flatten() {
            if !matches!(field.as_str(), "template" | "values" | "elements" | "input") {
                found.push((field.as_str(), value));
                rest.push(value);
            }
        }
    }
    found
}
