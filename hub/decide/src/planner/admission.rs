//! Decides whether an Application may be deployed: resolves its destination and its project, and checks its spec.
//!
//! Invariant: this is the only implementation. The planner and `windlass plan` build it from the state. `windlass lint`,
//! `migrate check` and `proj lint` build it from manifests.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest,
    permitted::{NotPermitted, Permitted},
    resource::{
        AppProjectSpec, ApplicationSpec, ClusterPrivacy, ClusterSecret, Destination, Kind, SECRET_TYPE_LABEL,
        SETTINGS_CONFIG_MAP, parse,
    },
};

use super::cluster_secrets;
use crate::{
    projects::{
        self, ClusterEntry, ClusterLimit, Denial, DestinationError, Destinations, GLOBAL_PROJECTS, GlobalProjects,
        ProjectRule, ResolvedDestination, WithheldSecrets, WithholdingCause,
    },
    settings::{
        decode, kind_of,
        parameters::{PARAMETERS_CONFIG_MAP, Parameters},
    },
};

/// The maximum size of the selectors in `ignoreDifferences`, counted once for each field, as a version copies them.
const IGNORE_SELECTOR_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The clusters, projects and settings that decide which Applications are deployed.
#[derive(Clone, Debug)]
pub struct Admission {
    pub(super) destinations: Destinations,
    /// The limits of the Clusters that have one, by name.
    limits: BTreeMap<String, ClusterLimit>,
    pub(super) projects: BTreeMap<String, Result<AppProjectSpec, String>>,
    parameters: Parameters,
    control_namespace: String,
    /// The privacy of each private Cluster, by name.
    private: BTreeMap<String, ClusterPrivacy>,
    /// The Applications on those Clusters, with the Cluster's name and the bundles that it has. Without a hub this is unknown, and
    /// every Application is taken to run there.
    running: Option<BTreeMap<NamespacedName, (String, Vec<Digest>)>>,
}

/// The result of checking one Application.
#[derive(Clone, Debug)]
pub struct AdmissionResult {
    pub destination: ResolvedDestination,
    /// The reasons why the Application is not deployed. It is deployed if there is none.
    pub denials: Vec<Denial>,
    /// The kinds and namespaces that the project and the Cluster permit, or `None` without a valid project.
    pub permitted: Option<Permitted>,
    /// The error for manifests that need an agent, if the destination is `in-cluster` and that is not registered.
    pub no_agent: Option<String>,
    /// Whether the destination is permitted only if its unknown Cluster has a name or URL that the project lists.
    pub is_assumed: bool,
    /// Set if the destination is a private cluster, and is permitted only because the Application already runs there.
    pub withheld: Option<WithheldSecrets>,
}

impl Admission {
    /// Reads the hub's state.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let globals = GlobalProjects::of(state);
        let projects = state.objects(Kind::AppProject, Some(state.control_namespace()));
        let projects = projects.map(|(key, record)| (key.name.name.clone(), globals.stored_spec(state, record)));
        let clusters = state.objects(Kind::Cluster, None);
        let clusters = clusters.map(|(key, record)| (key.name.name.clone(), record.value_without_status()));
        let privacy = |project: &str| projects::project_privacy(state, project);
        let admission = Self::new(state.control_namespace(), clusters, projects, privacy, Parameters::of(state));
        let mut running = BTreeMap::new();
        for cluster in admission.private.keys() {
            let Some(record) = state.object(&ObjectKey::new(Kind::Cluster, "", cluster.as_str())) else { continue };
            for (name, assignment) in state.assignments_of(&record.uid) {
                let delivered = projects::delivered_bundles(assignment);
                if !delivered.is_empty() {
                    running.insert(name.clone(), (cluster.clone(), delivered));
                }
            }
        }
        Self { running: Some(running), ..admission }
    }

    /// Returns the rules of a new hub to which `objects` have been applied, in this order. An object without a namespace is in
    /// the control namespace.
    #[must_use]
    pub fn of_objects(control_namespace: &str, objects: &[&Value]) -> Self {
        let own = |kind: Kind| {
            let all = objects.iter().copied().filter(move |object| kind_of(object) == Some(kind));
            all.filter(move |object| ["", control_namespace].contains(&manifest::namespace(object)))
        };
        // Several patches can each have some keys of one ConfigMap.
        let settings = |name: &str| {
            let maps = own(Kind::ConfigMap).filter(|it| manifest::name(it) == name);
            let data = maps.filter_map(|it| it.get("data")?.as_object()).flatten();
            json!({"data": Value::Object(data.map(|(key, value)| (key.clone(), value.clone())).collect())})
        };
        let globals = GlobalProjects::parse(json::text(&settings(SETTINGS_CONFIG_MAP), &["data", GLOBAL_PROJECTS]));
        let globals = globals.unwrap_or_default();
        let default = json!({"metadata": {"name": "default"}, "spec": AppProjectSpec::allow_all()});
        let mut written: BTreeMap<&str, &Value> = BTreeMap::from([("default", &default)]);
        for project in own(Kind::AppProject) {
            written.insert(manifest::name(project), project);
        }
        let find = |name: &str| written.get(name).map(|project| (*project).clone());
        let projects = written.iter().map(|(name, project)| ((*name).to_owned(), globals.merged_spec(project, find)));
        let parameters = Parameters::parse(control_namespace, &settings(PARAMETERS_CONFIG_MAP));
        let privacy =
            |name: &str| written.get(name).map_or(ClusterPrivacy::Shared, |it| ClusterPrivacy::of_project(it));
        let clusters = Self::clusters_in(control_namespace, objects);
        let mut admission = Self::new(control_namespace, clusters, projects, privacy, parameters);
        for secret in own(Kind::Secret).filter(|it| manifest::label(it, SECRET_TYPE_LABEL) == Some("repository")) {
            let field = |name: &str| match json::text(secret, &["stringData", name]) {
                "" => json::at(secret, &["data", name]).map(decode).unwrap_or_default(),
                text => text.to_owned(),
            };
            admission.permit(field("project").trim(), field("url").trim());
        }
        admission
    }

    /// Returns the Clusters among `objects` and those that a hub creates from their cluster Secrets, by name.
    #[must_use]
    pub fn clusters_in(control_namespace: &str, objects: &[&Value]) -> BTreeMap<String, Value> {
        let of_kind = |kind: Kind| objects.iter().copied().filter(move |object| kind_of(object) == Some(kind));
        let mut clusters: BTreeMap<String, Value> =
            of_kind(Kind::Cluster).map(|cluster| (manifest::name(cluster).to_owned(), cluster.clone())).collect();
        let plain = |server: &str| server.trim_end_matches('/').to_owned();
        let listed = clusters.values().flat_map(|cluster| ClusterEntry::of_object(cluster).servers);
        let mut servers: BTreeSet<String> = listed.map(|server| plain(&server)).collect();
        let secrets = of_kind(Kind::Secret).filter(|it| ["", control_namespace].contains(&manifest::namespace(it)));
        for secret in secrets.filter_map(ClusterSecret::read) {
            let name = cluster_secrets::object_name(&secret);
            if let Some(claimed) = clusters.get(&name).and_then(|it| cluster_secrets::claimed_cluster(it, &secret)) {
                clusters.insert(name, claimed);
            } else if !clusters.contains_key(&name) && servers.insert(plain(&secret.server)) {
                clusters.insert(name, cluster_secrets::new_cluster(&secret));
            }
        }
        clusters
    }

    fn new(
        control_namespace: &str,
        clusters: impl IntoIterator<Item = (String, Value)>,
        projects: impl Iterator<Item = (String, Value)>,
        project_privacy: impl Fn(&str) -> ClusterPrivacy,
        parameters: Parameters,
    ) -> Self {
        let (mut entries, mut limits) = (Vec::new(), BTreeMap::new());
        for (name, cluster) in clusters {
            if json::at(&cluster, &["spec", "namespaces"]).is_some() {
                limits.insert(name.clone(), ClusterLimit::of_object(&cluster));
            }
            entries.push(ClusterEntry { name, ..ClusterEntry::of_object(&cluster) }.with_privacy(&project_privacy));
        }
        let private = entries.iter().filter(|entry| entry.privacy.is_private());
        let private = private.map(|entry| (entry.name.clone(), entry.privacy)).collect();
        let read = |spec: &Value| parse::<AppProjectSpec>("spec", spec).map(|it| it.value).map_err(|it| it.to_string());
        Self {
            destinations: Destinations::new(entries),
            limits,
            projects: projects.map(|(name, spec)| (name, read(&spec))).collect(),
            parameters,
            control_namespace: control_namespace.to_owned(),
            private,
            running: None,
        }
    }

    /// Adds a project-scoped repository to the project's permitted sources. This does not grant access to shared
    /// credentials.
    pub fn permit(&mut self, project: &str, url: &str) {
        // Patterns are matched without the query of a Helm repository.
        let url = url.split_once('?').filter(|_| url.starts_with("http")).map_or(url, |(place, _)| place);
        if let Some(Ok(project)) = self.projects.get_mut(project).filter(|_| !url.contains(['*', '?', '{', '!'])) {
            project.source_repos.push(url.to_owned());
        }
    }

    /// Treats a project as one that permits everything, for input that leaves the projects out.
    pub fn assume_project(&mut self, name: &str) {
        let spec = AppProjectSpec { source_namespaces: vec!["*".to_owned()], ..AppProjectSpec::allow_all() };
        self.projects.insert(name.to_owned(), Ok(spec));
    }

    /// Returns a project's spec with the rules that it inherits, unless it is missing or invalid.
    #[must_use]
    pub fn project(&self, name: &str) -> Option<&AppProjectSpec> {
        self.projects.get(name)?.as_ref().ok()
    }

    /// Resolves a destination. Also returns an error that blocks the Application, or one that applies only if it needs
    /// an agent.
    #[must_use]
    pub fn resolve(&self, written: &Destination) -> (ResolvedDestination, Option<DestinationError>, Option<String>) {
        let error = match self.destinations.resolve(written) {
            Ok(destination) => return (destination, None, None),
            Err(error) => error,
        };
        let destination = ResolvedDestination::as_written(written);
        if error.is_unknown_cluster() && destination.is_in_cluster() {
            // The hub's own API is available without an agent.
            let message = format!(
                "{error}. Windlass does not register in-cluster automatically: run `windlass cluster add in-cluster` and start an \
                 agent in that cluster"
            );
            return (ResolvedDestination::in_cluster(), None, Some(message));
        }
        (destination, Some(error), None)
    }

    /// Returns whether an Application's destination is a private cluster that [excludes](projects::is_excluded) its project.
    #[must_use]
    pub fn is_excluded(&self, spec: &ApplicationSpec) -> bool {
        let (name, (cluster, ..)) = (spec.project_name(), self.resolve(&spec.destination));
        self.project(name).is_some_and(|project| projects::is_excluded(name, project, &cluster))
    }

    /// Checks an Application's spec, project and destination.
    #[must_use]
    pub fn check(&self, name: &NamespacedName, spec: &ApplicationSpec) -> AdmissionResult {
        let (destination, unresolved, no_agent) = self.resolve(&spec.destination);
        let withheld = self.withheld_secrets(name, spec, &destination);
        let is_private = destination.is_private && withheld.is_none();
        let destination = ResolvedDestination { is_private, ..destination };
        AdmissionResult { no_agent, withheld, ..self.check_at(name, spec, destination, unresolved) }
    }

    /// Returns the limit of an Application that already runs on a private cluster, and [may stay](projects::may_stay).
    fn withheld_secrets(
        &self,
        name: &NamespacedName,
        spec: &ApplicationSpec,
        cluster: &ResolvedDestination,
    ) -> Option<WithheldSecrets> {
        let (project, privacy) = (spec.project_name(), *self.private.get(&cluster.name)?);
        let rules = self.project(project)?;
        if !projects::is_excluded(project, rules, cluster) || !projects::may_stay(rules, cluster, privacy) {
            return None;
        }
        let delivered = match &self.running {
            Some(running) => running.get(name).filter(|(assigned, _)| *assigned == cluster.name)?.1.clone(),
            None => Vec::new(),
        };
        let cause =
            WithholdingCause::PrivateCluster { project: project.to_owned(), tenant: cluster.tenant().to_owned() };
        Some(WithheldSecrets { cluster: cluster.name.clone(), cause, delivered })
    }

    /// Like [`Self::check`], for input that need not have every Cluster. An unknown Cluster is assumed to exist. A destination
    /// has only its name or its URL, so the project may permit it by the other one.
    #[must_use]
    pub fn check_assuming_cluster(&self, name: &NamespacedName, spec: &ApplicationSpec) -> AdmissionResult {
        let (written, unresolved, _) = self.resolve(&spec.destination);
        if !unresolved.is_some_and(|error| error.is_unknown_cluster()) {
            return self.check(name, spec);
        }
        let is_permitted =
            |result: &AdmissionResult| result.denials.iter().all(|it| it.rule != ProjectRule::Destination);
        let as_written = self.check_at(name, spec, written.clone(), None);
        if is_permitted(&as_written) {
            return as_written;
        }
        let entries = self.project(spec.project_name()).into_iter().flat_map(|project| &project.destinations);
        let halves = entries.map(|entry| match written.name.as_str() {
            "" => Destination { name: entry.name.clone(), ..Destination::default() },
            _ => Destination { server: entry.server.clone(), ..Destination::default() },
        });
        // The name or URL of a known Cluster cannot belong to the unknown one.
        let free = halves.filter(|half| self.resolve(half).1.is_some_and(|error| error.is_unknown_cluster()));
        let mut results = free.map(|half| {
            let (server, cluster) = (half.server + &written.server, half.name + &written.name);
            self.check_at(
                name,
                spec,
                ResolvedDestination { server, name: cluster, ..ResolvedDestination::default() },
                None,
            )
        });
        results.find(is_permitted).map_or(as_written, |it| AdmissionResult {
            is_assumed: true,
            destination: written.clone(),
            ..it
        })
    }

    fn check_at(
        &self,
        name: &NamespacedName,
        spec: &ApplicationSpec,
        destination: ResolvedDestination,
        unresolved: Option<DestinationError>,
    ) -> AdmissionResult {
        let disabled = self.parameters.application_denial(&name.namespace);
        let mut denials = Vec::from_iter(disabled.map(|message| Denial::new(ProjectRule::EnabledNamespace, message)));
        let project_name = spec.project_name();
        if let Some(Err(error)) = self.projects.get(project_name) {
            denials.push(Denial::new(ProjectRule::Project, format!("project {project_name}: {error}")));
        }
        let project = self.project(project_name);
        if project.is_some() || denials.is_empty() {
            let control = &self.control_namespace;
            denials.extend(projects::check_application(project_name, project, name, control, spec, &destination));
        }
        denials.extend(unresolved.map(Denial::from));
        denials.extend(oversized_ignore_rules(spec));
        if spec.all_sources().is_empty() {
            denials.push(Denial::new(ProjectRule::Source, "spec.source: a source is required"));
        }
        let limit = self.limits.get(&destination.name).cloned().unwrap_or_default();
        let permitted = project.map(|project| limit.restrict(projects::permitted(project_name, project, &destination)));
        AdmissionResult { destination, denials, permitted, no_agent: None, is_assumed: false, withheld: None }
    }
}

/// Returns the reason why a resource is not permitted. `destination` is the namespace of a resource that has none.
///
/// Without its CRD, only the cluster knows the `scope` of a custom kind. Such a resource is denied here only if it would be in
/// both scopes.
#[must_use]
pub fn resource_denial(
    permitted: &Permitted,
    destination: &str,
    [group, kind, namespace]: [&str; 3],
    scope: Option<manifest::Scope>,
) -> Option<NotPermitted> {
    let namespace = if namespace.is_empty() { destination } else { namespace };
    let denial = |scope| permitted.check(group, kind, scope, namespace).err();
    match scope.or_else(|| manifest::scope(group, kind)) {
        Some(scope) => denial(scope),
        None => denial(manifest::Scope::Cluster).and_then(|_| denial(manifest::Scope::Namespaced)),
    }
}

fn oversized_ignore_rules(spec: &ApplicationSpec) -> Option<Denial> {
    let selectors = spec.ignore_differences.iter().map(|it| {
        let fields = it.json_pointers.len() + it.jq_path_expressions.len() + it.managed_fields_managers.len();
        fields.saturating_mul(it.group.len() + it.kind.len() + it.namespace.len() + it.name.len())
    });
    let bytes = selectors.fold(0, usize::saturating_add);
    (bytes > IGNORE_SELECTOR_BYTES_MAX).then(|| {
        let message = format!(
            "spec.ignoreDifferences: the group, kind, namespace and name of all ignored fields take {bytes} bytes, and \
             the limit is {IGNORE_SELECTOR_BYTES_MAX} bytes: ignore fewer fields"
        );
        Denial::new(ProjectRule::Source, message)
    })
}
