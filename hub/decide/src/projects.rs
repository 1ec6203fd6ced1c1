//! Enforces AppProjects: the sources, destinations and kinds that an Application may use.
//!
//! Denials use Argo CD's messages. All violations are reported together, so that they can be fixed at once. A missing
//! project denies everything and never falls back to `default`.
//!
//! Globs follow [`windlass_formats::glob`]. `sourceNamespaces` may also contain `/regular expressions/`.
//!
//! [`windows`] selects the sync windows of an Application.

mod cluster_limit;
mod destination;
mod global;
mod inheritance;
mod integrity;
mod multi_source;
mod plugins;
mod private_clusters;
mod remedies;
mod repository;
pub(crate) mod set_projects;
mod suspended_agents;
mod tenant_limits;
pub(crate) mod verification;
pub mod windows;
mod withheld_secrets;

use std::fmt;

use windlass_formats::glob::{self, Dialect};
use windlass_hub_core::State;
pub use windlass_model::repository_url::{MASKED_QUERY, without_password};
use windlass_model::{
    ids::NamespacedName,
    permitted::{ClusterResourcePattern, Permitted},
    resource::{AppProjectSpec, ApplicationSpec, Destination, Kind, TENANT_ANNOTATION},
};

pub use self::cluster_limit::ClusterLimit;
pub use self::destination::{ClusterEntry, DestinationError, Destinations, ResolvedDestination};
pub(crate) use self::global::GLOBAL_PROJECTS;
pub use self::global::{GlobalProjects, effective_spec};
pub use self::inheritance::inheritance_error;
pub use self::integrity::{IntegrityError, SourceRules};
pub use self::plugins::{PLAN_PLUGINS_ANNOTATION, PLUGINS_ANNOTATION, PermittedPlugins};
pub(crate) use self::private_clusters::project_privacy;
pub use self::private_clusters::{
    PrivateClusters, closed_destinations, has_opted_in, has_private_clusters, is_excluded, may_stay,
};
pub use self::repository::is_source_permitted;
pub use self::set_projects::REFRESH_ANNOTATION as SET_REFRESH_ANNOTATION;
pub use self::suspended_agents::{SUSPENDED, SUSPENSIONS_CONFIG_MAP, SuspendedAgents, agent_fingerprint};
pub(crate) use self::tenant_limits::mark_restricted_tenant;
pub use self::tenant_limits::{
    PRIVATE_HOSTS_ANNOTATION, RESTRICTED_TENANT_ANNOTATION, limiting_list, private_hosts_of_namespace,
};
pub use self::withheld_secrets::WithheldSecrets;
pub(crate) use self::withheld_secrets::{WithholdingCause, delivered_bundles, has_secret};
pub use windlass_model::chart_signatures::key_id;

/// A project rule that an Application violates. Individual resources are checked by [`Permitted::check`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    pub rule: ProjectRule,
    /// The error message, in Argo CD's wording.
    pub message: String,
    /// The rule that denies the Application and the way to permit it, if the message does not imply them.
    pub remedy: Option<String>,
}

/// The project rules that an Application can violate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProjectRule {
    /// The project must exist.
    Project,
    /// The Application's namespace must be enabled in `argocd-cmd-params-cm`.
    EnabledNamespace,
    /// The Application's namespace must be in `sourceNamespaces`.
    SourceNamespace,
    /// Each source must have the required fields.
    Source,
    /// Each repository must be in `sourceRepos`.
    SourceRepo,
    /// The destination must be a registered cluster.
    Cluster,
    /// The destination must satisfy `destinations` and `permitOnlyProjectScopedClusters`.
    Destination,
}

impl Denial {
    pub(crate) fn new(rule: ProjectRule, message: impl Into<String>) -> Self {
        Self { rule, message: message.into(), remedy: None }
    }

    fn with_remedy(self, remedy: String) -> Self {
        Self { remedy: Some(remedy), ..self }
    }

    /// Returns the message with its remedy.
    #[must_use]
    pub fn describe(&self) -> String {
        let remedy = self.remedy.as_ref().map(|remedy| format!(": {remedy}")).unwrap_or_default();
        format!("{}{remedy}", self.message)
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<DestinationError> for Denial {
    fn from(error: DestinationError) -> Self {
        Self::new(ProjectRule::Cluster, error.to_string())
    }
}

/// Returns every project rule that the Application violates, or an empty list if it may be deployed.
///
/// If [`Destinations::resolve`] fails, pass [`ResolvedDestination::as_written`], so that the project's own denial is
/// reported too.
#[must_use]
pub fn check_application(
    project_name: &str,
    project: Option<&AppProjectSpec>,
    app: &NamespacedName,
    control_namespace: &str,
    spec: &ApplicationSpec,
    destination: &ResolvedDestination,
) -> Vec<Denial> {
    let mut denials = check_sources_complete(spec);
    let Some(project) = project else {
        let message = format!("Application referencing project {project_name} which does not exist");
        denials.insert(0, Denial::new(ProjectRule::Project, message));
        return denials;
    };
    if !is_app_namespace_permitted(project, &app.namespace, control_namespace) {
        let NamespacedName { namespace, name } = app;
        let message =
            format!("application '{name}' in namespace '{namespace}' is not allowed to use project '{project_name}'");
        let remedy = remedies::for_source_namespace(project_name, namespace);
        denials.push(Denial::new(ProjectRule::SourceNamespace, message).with_remedy(remedy));
    }
    for source in spec.all_sources() {
        if !source.repo_url.is_empty() && !is_source_permitted(&project.source_repos, &source.repo_url) {
            let message = format!(
                "application repo {} is not permitted in project '{project_name}'",
                without_password(&source.repo_url)
            );
            let remedy = remedies::for_source(project_name, project, &source.repo_url);
            denials.push(Denial::new(ProjectRule::SourceRepo, message).with_remedy(remedy));
        }
    }
    let namespace = &spec.destination.namespace;
    let is_named = !destination.server.is_empty() || !destination.name.is_empty();
    if is_named && !is_destination_permitted(project_name, project, destination, namespace) {
        // Do not reveal the URL of another tenant's cluster.
        let is_others = !destination.tenant().is_empty() && !is_project_scoped(project_name, destination);
        let is_by_name = destination.server.is_empty() || (is_others && spec.destination.server.is_empty());
        let server = if is_by_name { &destination.name } else { &destination.server };
        let message = format!(
            "application destination server '{server}' and namespace '{namespace}' do not match any of the allowed destinations in project \
             '{project_name}'"
        );
        let remedy = remedies::for_destination(project_name, project, destination, &spec.destination);
        denials.push(Denial::new(ProjectRule::Destination, message).with_remedy(remedy));
    }
    denials
}

fn check_sources_complete(spec: &ApplicationSpec) -> Vec<Denial> {
    // A hydrated Application defines its sources in `sourceHydrator`.
    if spec.source_hydrator.is_some() {
        return Vec::new();
    }
    let several = !spec.sources.is_empty();
    let mut denials = Vec::new();
    if spec.all_sources().is_empty() {
        denials.push(Denial::new(ProjectRule::Source, SOURCE_INCOMPLETE));
    }
    for source in spec.all_sources() {
        let is_ref = several && !source.reference.is_empty();
        if source.repo_url.is_empty() || (source.path.is_empty() && source.chart.is_empty() && !is_ref) {
            let message = if several {
                let name =
                    if source.name.is_empty() { without_password(&source.repo_url) } else { source.name.clone() };
                format!(
                    "spec.source.repoURL and either source.path, source.chart, or source.ref are required for source {name}"
                )
            } else {
                SOURCE_INCOMPLETE.to_owned()
            };
            denials.push(Denial::new(ProjectRule::Source, message));
        } else if !source.chart.is_empty() && source.target_revision.is_empty() {
            let message = "spec.source.targetRevision is required if the manifest source is a helm chart";
            denials.push(Denial::new(ProjectRule::Source, message));
        }
    }
    denials.extend(
        multi_source::problems(&spec.sources).into_iter().map(|problem| Denial::new(ProjectRule::Source, problem)),
    );
    denials
}

const SOURCE_INCOMPLETE: &str = "spec.source.repoURL and either spec.source.path or spec.source.chart are required";

/// Returns the kinds and namespaces that a project permits on one cluster. The hub checks them after rendering, and the
/// agent before applying.
///
/// A namespace is permitted if a pattern matches it and no `!` pattern does. This differs from Argo CD only for an
/// entry whose name allows a cluster while its server denies it: such an entry denies.
#[must_use]
pub fn permitted(project_name: &str, project: &AppProjectSpec, destination: &ResolvedDestination) -> Permitted {
    let mut permitted = Permitted {
        project: project_name.to_owned(),
        namespace_allow: project.namespace_resource_whitelist.clone(),
        namespace_deny: project.namespace_resource_blacklist.clone(),
        namespaces: namespaces(project_name, project, destination),
        ..Permitted::default()
    };
    let mut allowed = project.cluster_resource_whitelist.clone();
    let is_own = is_project_scoped(project_name, destination) && !destination.is_in_cluster();
    let own = project.own_cluster_resources.as_ref().filter(|_| is_own).and_then(|it| it.0.as_str());
    for entry in own.unwrap_or_default().split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let (group, kind) = entry.split_once('/').unwrap_or(("", entry));
        // Only one entry is lifted, so that the same denial of a global project remains.
        match permitted.namespace_deny.iter().position(|it| it.group == group && it.kind == kind) {
            Some(index) => drop(permitted.namespace_deny.remove(index)),
            None => {
                allowed.push(ClusterResourcePattern { group: group.into(), kind: kind.into(), name: String::new() })
            }
        }
    }
    let is_on_hub = project.is_tenant && destination.is_in_cluster();
    // A tenant's namespace on the hub gives it nothing in the hub's cluster.
    if !is_on_hub || is_cluster_permitted(project_name, project, destination) {
        permitted.set_cluster_resources(&allowed, &project.cluster_resource_blacklist);
    }
    if is_on_hub {
        permitted.set_hub_namespace(project_name);
    }
    permitted
}

/// Returns whether an administrator has made this project a tenant, which owns the hub namespace with its name.
#[must_use]
pub fn is_tenant(state: &State, project: &str) -> bool {
    let record = state.object(&state.control_key(Kind::AppProject, project));
    record.is_some_and(|it| it.has_annotation(TENANT_ANNOTATION) && windlass_model::resource::is_tenant(&it.value()))
}

/// Returns whether the project may deploy to at least one namespace of a cluster.
#[must_use]
pub fn is_cluster_permitted(project_name: &str, project: &AppProjectSpec, destination: &ResolvedDestination) -> bool {
    let patterns = namespaces(project_name, project, destination);
    patterns.iter().any(|pattern| !is_deny(pattern)) && !patterns.iter().any(|pattern| pattern == "!*")
}

fn namespaces(project_name: &str, project: &AppProjectSpec, destination: &ResolvedDestination) -> Vec<String> {
    let is_scoped = is_project_scoped(project_name, destination);
    let mut patterns = Vec::new();
    let mut add = |pattern: &str| {
        if !patterns.iter().any(|known| known == pattern) {
            patterns.push(pattern.to_owned());
        }
    };
    if project.permit_only_project_scoped_clusters && !is_scoped {
        return Vec::new();
    }
    if is_scoped {
        add("*");
    }
    for (item, cluster) in ClusterMatch::of_all(project_name, project, destination) {
        if cluster.denied {
            add("!*");
        }
        match item.namespace.strip_prefix('!') {
            // An entry that excludes a namespace allows all others on the clusters that it matches.
            Some(_) if cluster.matched => {
                add("*");
                add(&item.namespace);
            }
            Some(_) => add(&item.namespace),
            None if cluster.matched => add(&item.namespace),
            None => {}
        }
    }
    patterns
}

/// Returns whether the cluster is scoped to this project, which permits it even if `destinations` does not list it.
fn is_project_scoped(project_name: &str, destination: &ResolvedDestination) -> bool {
    !destination.project.is_empty() && destination.project == project_name
}

/// Whether one entry of a project's `destinations` matches or denies a cluster.
struct ClusterMatch {
    matched: bool,
    denied: bool,
}

impl ClusterMatch {
    /// Returns each entry of a project's `destinations` with its result.
    fn of_all<'a>(
        project_name: &str,
        project: &'a AppProjectSpec,
        destination: &ResolvedDestination,
    ) -> impl Iterator<Item = (&'a Destination, Self)> {
        let is_closed = is_excluded(project_name, project, destination);
        project.destinations.iter().map(move |item| {
            let Self { matched, denied } = Self::of(item, destination);
            (item, Self { matched: matched && !is_closed, denied })
        })
    }

    fn of(item: &Destination, destination: &ResolvedDestination) -> Self {
        // Unlike in Argo CD, a Cluster may have no URL, and `*` must still match it.
        let is_half = |pattern: &str, text: &str| pattern == "*" || (!text.is_empty() && is_match(pattern, text));
        // A pattern applies to a Cluster if it matches either of its names.
        let name = match (is_half(&item.name, &destination.name), destination.alias.as_str()) {
            (by_name, "") => by_name,
            (by_name, alias) if is_deny(&item.name) => by_name && is_half(&item.name, alias),
            (by_name, alias) => by_name || is_half(&item.name, alias),
        };
        let server = is_half(&item.server, &destination.server);
        // An unknown name or URL does not trigger a `!` pattern.
        let denied = (!destination.name.is_empty() && !name && is_deny(&item.name))
            || (!destination.server.is_empty() && !server && is_deny(&item.server));
        Self { matched: name || server, denied }
    }
}

/// Returns whether an entry of `destinations` matches and none denies, as Argo CD's `isDestinationMatched` does.
pub(crate) fn is_destination_permitted(
    project_name: &str,
    project: &AppProjectSpec,
    destination: &ResolvedDestination,
    namespace: &str,
) -> bool {
    if project.is_tenant && destination.is_in_cluster() && namespace == project_name {
        return true;
    }
    let is_scoped = is_project_scoped(project_name, destination);
    if project.permit_only_project_scoped_clusters && !is_scoped {
        return false;
    }
    let mut any = is_scoped;
    for (item, cluster) in ClusterMatch::of_all(project_name, project, destination) {
        let is_namespace = is_match(&item.namespace, namespace);
        if cluster.matched && is_namespace {
            any = true;
        } else if cluster.denied || (!is_namespace && is_deny(&item.namespace)) {
            return false;
        }
    }
    any
}

fn is_deny(pattern: &str) -> bool {
    pattern.starts_with('!')
}

/// Matches a glob that may be negated with `!`, as Argo CD's `globMatch` does.
fn is_match(pattern: &str, text: &str) -> bool {
    match pattern.strip_prefix('!') {
        Some(denied) => !glob::matches(denied, text, Dialect::Text),
        None => pattern == "*" || glob::matches(pattern, text, Dialect::Text),
    }
}

/// Returns whether Applications in `namespace` may use the project, as Argo CD's `IsAppNamespacePermitted` does. The
/// control namespace always may.
pub(crate) fn is_app_namespace_permitted(project: &AppProjectSpec, namespace: &str, control_namespace: &str) -> bool {
    namespace == control_namespace
        || project.source_namespaces.iter().any(|pattern| matches_namespace(pattern, namespace))
}

/// Returns whether a namespace matches a glob or a `/regular expression/`.
#[must_use]
pub fn matches_namespace(pattern: &str, namespace: &str) -> bool {
    match pattern.strip_prefix('/').and_then(|pattern| pattern.strip_suffix('/')) {
        // An invalid regular expression matches nothing, as in Argo CD.
        Some(expression) => regex::Regex::new(expression).is_ok_and(|regex| regex.is_match(namespace)),
        None => glob::matches(pattern, namespace, Dialect::Text),
    }
}
