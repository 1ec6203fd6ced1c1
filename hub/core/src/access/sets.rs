//! What the author of an ApplicationSet needs. Generators read with the hub's rights, and templates print what they have read: a set may
//! name only what its author could read without it.

use serde_json::{Value, json};
use windlass_generate::ClusterView;
use windlass_protocol::{
    ids::NamespacedName,
    json,
    resource::{AppProjectSpec, CONTROL_NAMESPACE, Kind, SECRET_TYPE_LABEL},
};

use super::{
    Identity, Policy, Rights,
    need::{Permission, Resource},
    objects::{Guarded, Verb, items},
};
use crate::{
    ObjectKey, ObjectRecord, State,
    projects::{self, ResolvedDestination, normalize_url},
};

/// Asks for a fresh run of the generators of a set; removed once done. Argo CD's webhook server sets it.
pub const REFRESH_ANNOTATION: &str = "argocd.argoproj.io/application-set-refresh";
/// With `true`, the generators of a set see only clusters that its project may deploy to.
pub const OWN_CLUSTERS: [&str; 3] = ["metadata", "annotations", "windlass.io/project-clusters-only"];
/// With `true`, they have only the credentials that its project has.
pub const OWN_REPOSITORIES: [&str; 3] = ["metadata", "annotations", "windlass.io/project-repositories-only"];
/// What confines the set of a tenant.
pub const MARKS: [[&str; 3]; 2] = [OWN_CLUSTERS, OWN_REPOSITORIES];

/// The projects that the templates of a set name.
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

/// Whether it has a generator of this kind, however deep.
#[must_use]
pub fn has_generator(set: &Value, kind: &str) -> bool {
    generators(set).iter().any(|(known, _)| *known == kind)
}

/// Which of [`MARKS`] it has.
#[must_use]
pub fn marks(set: &Value) -> [bool; 2] {
    MARKS.map(|mark| json::text(set, &mark) == "true")
}

/// The clusters that a set with [`OWN_CLUSTERS`] sees; `None` for one that sees all.
#[must_use]
pub fn own_clusters(state: &State, set: &Value, all: &[ClusterView]) -> Option<Vec<ClusterView>> {
    if json::text(set, &OWN_CLUSTERS) != "true" {
        return None;
    }
    let spec = |name: String| {
        let project = state.object(&ObjectKey::new(Kind::AppProject, CONTROL_NAMESPACE, name.as_str()))?.value();
        Some((name, serde_json::from_value::<AppProjectSpec>(project.get("spec")?.clone()).ok()?))
    };
    let own: Vec<_> = projects(set).into_iter().filter_map(spec).collect();
    let is_own = |cluster: &&ClusterView| {
        let (server, name, project) = (cluster.server.clone(), cluster.name.clone(), cluster.project.clone());
        let destination = ResolvedDestination { server, name, project };
        own.iter().any(|(name, spec)| projects::is_cluster_permitted(name, spec, &destination))
    };
    Some(all.iter().filter(is_own).cloned().collect())
}

/// What a change of a set needs that somebody lacks who has nothing but a namespace.
pub(crate) fn beyond_tenant(
    state: &State,
    namespace: &str,
    name: &NamespacedName,
    (old, new): (&Value, &Value),
) -> Option<String> {
    let config = json!({"data": {"policy.csv": format!("p, tenant, namespaces, get, {namespace}, allow")}});
    let policy = Policy::new(&config, []);
    let permission = Guarded { state, policy: &policy, unseal: &ObjectRecord::value }.on_generators(name, old, new);
    Rights::new(policy.into(), &Identity::account("tenant")).lack(&permission)
}

impl Guarded<'_> {
    pub(super) fn on_generators(&self, name: &NamespacedName, old: &Value, new: &Value) -> Permission {
        if old.get("spec") == new.get("spec") && marks(old) == marks(new) {
            return Permission::NONE;
        }
        let projects = projects(new);
        if projects.iter().any(|project| is_template(project)) {
            return Permission::administrators().because("the project is a template, and could come out as any");
        }
        let each = generators(new).into_iter().map(|(kind, generator)| match kind {
            "list" | "matrix" | "merge" | "selector" => Permission::NONE,
            "clusters" if json::text(new, &OWN_CLUSTERS) == "true" => Permission::NONE,
            "clusters" => Permission::Everywhere(Resource::Clusters, "get").because(
                "the generator sees all clusters without the annotation windlass.io/project-clusters-only: \"true\"",
            ),
            "git" if json::text(new, &OWN_REPOSITORIES) == "true" => Permission::NONE,
            "git" => Permission::administrators().because("the generator reads any repository without the annotation windlass.io/project-repositories-only: \"true\""),
            "scmProvider" | "pullRequest" => self.on_references(&name.namespace, generator),
            _ => Permission::administrators().because(format!("the generator {kind} reads settings of the hub")),
        });
        Permission::All(each.collect())
    }

    pub(super) fn is_registered_for(&self, project: &str, url: &str) -> bool {
        let secrets = self.state.objects(Kind::Secret, Some(CONTROL_NAMESPACE));
        let repositories =
            secrets.filter(|(_, record)| record.labels.get(SECRET_TYPE_LABEL).is_some_and(|kind| kind == "repository"));
        repositories.map(|(_, record)| (self.unseal)(record)).any(|secret| {
            let text = |key| json::text(&secret, &["stringData", key]).trim();
            text("project") == project && normalize_url(text("url")) == normalize_url(url)
        })
    }

    /// For the Secrets and ConfigMaps that a generator names: it sends them to a server of its author's choice.
    fn on_references(&self, namespace: &str, generator: &Value) -> Permission {
        let secret = |namespace: &str, name: &str| {
            let key = ObjectKey::new(Kind::Secret, namespace, name);
            // It may be made later, by anybody.
            let absent = || self.on(Verb::Get, &ObjectKey::new(Kind::Secret, namespace, ""), &Value::Null);
            self.state
                .object(&key)
                .map_or_else(absent, |record| self.on_values(&key, record))
                .concealed(format!("a generator names {key}, whose values its author may not read"))
        };
        let (mut all, mut rest) = (Vec::new(), vec![generator]);
        while let Some(value) = rest.pop() {
            for (field, value) in value.as_object().into_iter().flatten() {
                match (field.as_str(), value.as_str().filter(|name| !name.is_empty())) {
                    ("template" | "values", _) => {}
                    ("secretName", Some(name)) => all.push(secret(namespace, name)),
                    ("appSecretName", Some(name)) => all.push(secret(CONTROL_NAMESPACE, name)),
                    ("configMapName", Some(name)) => {
                        all.push(self.on_name(Verb::Get, &ObjectKey::new(Kind::ConfigMap, namespace, name)))
                    }
                    _ if is_template(field) => {
                        all.push(Permission::administrators().because("the name of a field is a template"))
                    }
                    _ => rest.push(value),
                }
            }
        }
        Permission::All(all)
    }
}

/// Every generator with its kind, nested ones included.
fn generators(set: &Value) -> Vec<(&str, &Value)> {
    let (mut found, mut rest) = (Vec::new(), Vec::from_iter(set.get("spec")));
    while let Some(owner) = rest.pop() {
        let fields = items(owner.get("generators")).filter_map(Value::as_object).flatten();
        for (kind, generator) in fields.filter(|(_, generator)| !generator.is_null()) {
            found.push((kind.as_str(), generator));
            rest.push(generator);
        }
    }
    found
}

fn is_template(text: &str) -> bool {
    text.contains("{{")
}
