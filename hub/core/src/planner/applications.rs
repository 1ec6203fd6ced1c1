//! From an Application to its assignment: project, destination, source, policy; then what rendering found.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_generate::ClusterView;
use windlass_protocol::{
    application_status::ApplicationStatus,
    ids::{Digest, NamespacedName},
    json::{self, Json},
    manifest,
    message::{AssignmentPolicy, Automated, BundleRef, RetryPolicy, tracking_name},
    resource::{
        self, ALLOW_UNRESOLVED_SECRETS_ANNOTATION, AppProjectSpec, ApplicationSource, ApplicationSpec,
        CLUSTER_ALIAS_ANNOTATION, CONTROL_NAMESPACE, ClusterSpec, Destination, Kind, RetryStrategy,
        SETTINGS_CONFIG_MAP, SyncOperation, parse,
    },
    status::{Condition, conditions},
    time::Millis,
};

use crate::{
    app_of_apps::{self, Shares},
    command::{Planned, TargetChange},
    feature::Feature,
    gating::Rolling,
    projects::{self, ClusterEntry, DestinationError, Destinations, ResolvedDestination, SourceRules},
    state::{ObjectKey, ObjectRecord, State},
};

/// Characters of one condition: enough for every file and line, short enough for an entry.
const CONDITION_CHARS_MAX: usize = 4_000;

/// What planning needs to know of projects and clusters, read once per pass.
#[derive(Debug)]
pub struct Applications {
    destinations: Destinations,
    uids: BTreeMap<String, String>,
    projects: BTreeMap<String, Result<AppProjectSpec, String>>,
    rules: BTreeMap<String, Arc<SourceRules>>,
    /// Other projects that Applications of a project may make Applications in; only where there are any.
    child_projects: BTreeMap<String, Vec<String>>,
    /// What the hub syncs itself.
    by_hub: BTreeSet<NamespacedName>,
    /// ApplicationSets, by uid, whose steps sync what they made.
    rolling: BTreeSet<String>,
    build_options: Arc<str>,
    /// Of the state.
    version: u32,
}

/// What planning found before rendering.
#[derive(Clone, Debug)]
pub enum Prepared {
    /// Nothing can be rendered; the conditions say why.
    Blocked(Box<TargetChange>),
    /// Resolve and render the source, then [`ToRender::finish`].
    Render(Box<ToRender>),
}

/// An Application that is allowed where it wants to go.
#[derive(Clone, Debug)]
pub struct ToRender {
    /// At least one.
    pub sources: Vec<ApplicationSource>,
    /// Name of the project.
    pub project: String,
    /// How Argo CD would call `kustomize build`: see [`build_options`].
    pub build_options: Arc<str>,
    /// What the project says of repositories and signatures.
    pub rules: Arc<SourceRules>,
    /// The state version, which selects the rendering corrections.
    pub state_version: u32,
    /// Whether the sources are written as `spec.sources`.
    pub has_listed_sources: bool,
    /// Whether the Application has the annotation that permits ciphertext and placeholders.
    pub allows_unresolved_secrets: bool,
    change: TargetChange,
    /// Set when the hub's own API is part of the destination.
    in_cluster: Option<InCluster>,
}

/// What decides whether the hub takes part in a sync to `in-cluster`.
#[derive(Clone, Debug)]
struct InCluster {
    /// Why there is no agent to share with.
    no_agent: Option<String>,
    /// `policy.parameters` of a sync by the hub.
    parameters: u64,
}

/// What rendering found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The bundle, already stored as blobs.
    pub bundle: BundleRef,
    /// `Directory`, `Kustomize`, ...; of several sources joined as their revisions are.
    pub source_type: String,
    /// Images of the bundle, sorted.
    pub images: Vec<String>,
    /// Group, kind and namespace of each manifest.
    pub kinds: Vec<(String, String, String)>,
    /// Who applies them where they go to `in-cluster`.
    pub shares: Shares,
    /// What was accepted but its author should know.
    pub warnings: Vec<String>,
}

impl Applications {
    /// Reads projects and clusters of a state.
    #[must_use]
    pub fn new(state: &State) -> Self {
        let mut uids = BTreeMap::new();
        let mut entries = Vec::new();
        for (key, record) in state.objects(Kind::Cluster, None) {
            let value = record.value();
            let spec: ClusterSpec =
                serde_json::from_value(value.get("spec").cloned().unwrap_or_default()).unwrap_or_default();
            let name = key.name.name.clone();
            uids.insert(name.clone(), record.uid.clone());
            let alias = json::text(&value, &["metadata", "annotations", CLUSTER_ALIAS_ANNOTATION]).to_owned();
            entries.push(ClusterEntry { name, servers: spec.servers, project: spec.project, alias });
        }
        let projects = state.objects(Kind::AppProject, Some(CONTROL_NAMESPACE)).map(|(key, record)| {
            let spec = record.value().get("spec").cloned().unwrap_or_default();
            let spec = parse::<AppProjectSpec>("spec", &spec).map(|parsed| parsed.value);
            (key.name.name.clone(), spec.map_err(|error| error.to_string()))
        });
        let projects: BTreeMap<_, _> = projects.collect();
        let rules = state.objects(Kind::AppProject, Some(CONTROL_NAMESPACE));
        let rules =
            rules.map(|(key, record)| (key.name.name.clone(), Arc::new(SourceRules::of(&record.value())))).collect();
        let children = projects.keys().map(|name| (name.clone(), app_of_apps::child_projects(state, name)));
        let child_projects = children.filter(|(_, allowed)| !allowed.is_empty()).collect();
        let by_hub = state.assignments_of(app_of_apps::CLUSTER).map(|(name, _)| name.clone()).collect();
        let rolling = state.objects(Kind::ApplicationSet, None).filter(|(_, set)| Rolling::governs(state, set));
        let rolling = rolling.map(|(_, set)| set.uid.clone()).collect();
        let (destinations, build_options) = (Destinations::new(entries), build_options(state).into());
        Self {
            destinations,
            uids,
            projects,
            rules,
            child_projects,
            by_hub,
            rolling,
            build_options,
            version: state.meta().version,
        }
    }

    /// Makes a repository of its own a source of a project. Only its name is permitted so: it gets no common credentials by that.
    pub fn permit(&mut self, project: &str, url: &str) {
        if let Some(Ok(project)) = self.projects.get_mut(project).filter(|_| !url.contains(['*', '?', '{', '!'])) {
            project.source_repos.push(url.to_owned());
        }
    }

    /// Checks an Application before its source is read.
    #[must_use]
    pub fn prepare(&self, name: &NamespacedName, record: &ObjectRecord) -> Prepared {
        let value = record.value();
        let mut change = unplanned(name, record, &value);
        let spec = value.get("spec").cloned().unwrap_or_default();
        let mut spec = match parse::<ApplicationSpec>("spec", &spec) {
            Ok(parsed) => parsed.value,
            Err(error) => return blocked(change, vec![invalid(error.to_string())]),
        };
        if record.owners.iter().any(|owner| self.rolling.contains(owner)) {
            heal_what_steps_release(&mut spec);
        }
        let mut problems = Vec::new();
        let (destination, unresolved, no_agent) = self.place(&spec.destination);
        let shares = destination.is_in_cluster();
        let project_name = spec.project_name();
        let project = match self.projects.get(project_name) {
            Some(Ok(project)) => Some(project),
            Some(Err(error)) => {
                problems.push(invalid(format!("project {project_name}: {error}")));
                None
            }
            None => None,
        };
        if project.is_some() || problems.is_empty() {
            let denials =
                projects::check_application(project_name, project, name, CONTROL_NAMESPACE, &spec, &destination);
            problems.extend(denials.iter().map(projects::Denial::condition));
        }
        problems.extend(unresolved.map(|error| invalid(error.to_string())));
        let sources = spec.all_sources().to_vec();
        if sources.is_empty() {
            problems.push(invalid("spec.source: a source is required".to_owned()));
        } else if sources.len() > 1 && !Feature::SeveralSources.is_in(self.version) {
            problems.push(invalid("spec.sources: several sources are rendered once every hub is upgraded".to_owned()));
        }
        let (Some(project), true) = (project, problems.is_empty()) else {
            return blocked(change, problems);
        };
        if spec.project.is_empty() {
            let message = "spec.project is missing: the project \"default\" is used";
            change.conditions.push(Condition::new(conditions::INVALID_SPEC_ERROR, message));
        }
        change.cluster = self.uids.get(&destination.name).cloned();
        change.policy = assignment_policy(&spec, projects::permitted(project_name, project, &destination));
        let children = self.child_projects.get(project_name).map(Vec::as_slice).unwrap_or_default();
        let in_cluster = shares.then(|| InCluster { no_agent, parameters: source_parameters(&sources, children) });
        let Some(rules) = self.rules.get(project_name).cloned() else { return blocked(change, problems) };
        let (project, build_options) = (project_name.to_owned(), Arc::clone(&self.build_options));
        let mut render = ToRender {
            sources,
            project,
            build_options,
            rules,
            state_version: self.version,
            has_listed_sources: !spec.sources.is_empty(),
            allows_unresolved_secrets: resource::allows_unresolved_secrets(&value),
            change,
            in_cluster,
        };
        if self.by_hub.contains(name) {
            // Once the hub syncs it, it goes on: somebody has to prune the last child.
            render.by_hub();
        }
        Prepared::Render(Box::new(render))
    }

    /// Where a destination is, and what is wrong with it: altogether, or only for what needs an agent there.
    fn place(&self, written: &Destination) -> (ResolvedDestination, Option<DestinationError>, Option<String>) {
        let error = match self.destinations.resolve(written) {
            Ok(destination) => return (destination, None, None),
            Err(error) => error,
        };
        let destination = ResolvedDestination::as_written(written);
        let unknown = matches!(error, DestinationError::UnknownName(_) | DestinationError::UnknownServer(_));
        if unknown && destination.is_in_cluster() {
            // The hub's own API is there without an agent.
            let message = format!(
                "{error}. Windlass does not register in-cluster automatically: run `windlass cluster add in-cluster` and start an \
                 agent in that cluster"
            );
            return (ResolvedDestination::in_cluster(), None, Some(message));
        }
        (destination, Some(error), None)
    }

    /// The Cluster that an Application's destination names, by uid.
    #[must_use]
    pub fn cluster_of(&self, application: &ObjectRecord) -> Option<String> {
        let spec = application.value().get("spec").cloned().unwrap_or_default();
        let spec = parse::<ApplicationSpec>("spec", &spec).ok()?.value;
        self.uids.get(&self.destinations.resolve(&spec.destination).ok()?.name).cloned()
    }

    /// Returns whether an Application is assigned to a paused cluster and still has that destination. It is not planned then, so that
    /// no rollout waits for it. An Application that moves to or from a paused cluster is planned once, to move its assignment.
    #[must_use]
    pub fn stays_paused(&self, state: &State, name: &NamespacedName, record: &ObjectRecord) -> bool {
        let paused = crate::rules::pause::PausedCluster::of_application(state, name);
        paused.is_some_and(|paused| self.cluster_of(record).is_some_and(|destination| destination == paused.uid))
    }

    /// The clusters, as the cluster generator sees them.
    #[must_use]
    pub fn cluster_views(state: &State) -> Vec<ClusterView> {
        state.objects(Kind::Cluster, None).map(|(_, record)| ClusterView::of_cluster(&record.value())).collect()
    }
}

impl ToRender {
    /// Which Application this is.
    #[must_use]
    pub const fn application(&self) -> &NamespacedName {
        &self.change.application
    }

    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.change.namespace
    }

    /// The destination's Cluster, by uid.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.change.cluster.as_deref()
    }

    pub(super) const fn change(&self) -> &TargetChange {
        &self.change
    }

    fn by_hub(&mut self) {
        if let Some(in_cluster) = &self.in_cluster {
            self.change.cluster = Some(app_of_apps::CLUSTER.to_owned());
            self.change.policy.parameters = in_cluster.parameters;
        }
    }

    /// What to propose after rendering; `Err` holds what is wrong with the source, and what there is stays.
    #[must_use]
    pub fn finish(mut self, outcome: Result<Observed, Vec<String>>) -> TargetChange {
        if outcome.as_ref().is_ok_and(|observed| observed.shares.hub) {
            self.by_hub();
        }
        let mut change = self.change;
        let no_agent = self.in_cluster.and_then(|in_cluster| in_cluster.no_agent);
        match outcome {
            Ok(observed)
                if observed.shares.agent
                    && let Some(error) = no_agent =>
            {
                change.conditions.push(invalid(error));
            }
            Ok(observed) => {
                let denied = denied_kinds(&change.policy, &change.namespace, &observed.kinds);
                if !denied.is_empty() {
                    change.conditions.push(condition(conditions::SYNC_ERROR, denied.join("; ")));
                }
                let warnings = observed.warnings.into_iter();
                change.conditions.extend(warnings.map(|text| condition(conditions::SOURCE_WARNING, text)));
                change.source_type = observed.source_type;
                change.images = observed.images;
                change.target = Some(observed.bundle);
            }
            Err(problems) => {
                change
                    .conditions
                    .extend(problems.into_iter().map(|text| condition(conditions::COMPARISON_ERROR, text)));
            }
        }
        change
    }
}

/// Returns whether an Application has the annotation that permits ciphertext and placeholders. It affects rendering although it is not
/// part of the spec.
#[must_use]
pub fn allows_unresolved_secrets(record: &ObjectRecord) -> bool {
    record.body.contains(ALLOW_UNRESOLVED_SECRETS_ANNOTATION) && resource::allows_unresolved_secrets(&record.value())
}

/// `kustomize.buildOptions` of the ConfigMap `argocd-cm`.
#[must_use]
pub fn build_options(state: &State) -> String {
    const KEY: &str = "kustomize.buildOptions";
    let settings = state.object(&ObjectKey::new(Kind::ConfigMap, CONTROL_NAMESPACE, SETTINGS_CONFIG_MAP));
    // Most do not have it, and some are large.
    let settings = settings.filter(|record| record.body.contains(KEY)).map(|record| record.value());
    settings.map(|settings| json::text(&settings, &["data", KEY]).to_owned()).unwrap_or_default()
}

/// What to propose for an Application that is left alone: where it has no status yet, that nothing is known of it.
#[must_use]
pub fn left_alone(name: &NamespacedName, record: &ObjectRecord) -> Option<TargetChange> {
    let value = record.value();
    has_no_status(value.get("status")).then(|| unplanned(name, record, &value))
}

fn has_no_status(status: Option<&Value>) -> bool {
    status.is_none_or(|status| ApplicationStatus::new(status).sync().status_text().is_empty())
}

fn unplanned(name: &NamespacedName, record: &ObjectRecord, value: &Value) -> TargetChange {
    TargetChange {
        application: name.clone(),
        uid: record.uid.clone(),
        cluster: None,
        tracking_name: tracking_name(name),
        namespace: json::text(value, &["spec", "destination", "namespace"]).to_owned(),
        target: None,
        policy: AssignmentPolicy::default(),
        conditions: Vec::new(),
        source_type: String::new(),
        images: Vec::new(),
    }
}

/// An Application as if its spec had the sources that an operation names: what that is checked and rendered by. `None` when it names
/// none, or those that it has.
#[must_use]
pub fn with_sources(record: &ObjectRecord, sync: &SyncOperation) -> Option<ObjectRecord> {
    let sources =
        |value: &Value| Some(parse::<ApplicationSpec>("spec", value.get("spec")?).ok()?.value.all_sources().to_vec());
    let mut value = record.value();
    let own = sources(&value)?;
    match sync.sources.as_ref().filter(|listed| !listed.0.as_array().is_some_and(Vec::is_empty)) {
        Some(listed) => json::set(&mut value, &["spec", "sources"], listed.0.clone()),
        None => {
            json::set(&mut value, &["spec", "source"], serde_json::to_value(sync.source.as_ref()?).ok()?);
            json::remove(&mut value, &["spec", "sources"]);
        }
    }
    if sources(&value) == Some(own) {
        return None;
    }
    Some(ObjectRecord { body: value.to_string(), ..record.clone() })
}

/// A change as it is proposed: of the Application `record`, which was planned in `state`. `None` where it says nothing that the
/// state does not hold: what is unchanged causes no Raft entry.
#[must_use]
pub fn news(state: &State, record: &ObjectRecord, mut change: TargetChange) -> Option<Planned> {
    let was_manual = || state.assignment(&change.application).is_some_and(|known| known.policy.automated.is_none());
    if change.target.is_none()
        && change.policy.automated.is_some()
        && was_manual()
        && SourceRules::named(state, json::text(&record.value(), &["spec", "project"])).has_demands()
    {
        // It would deploy the target that it has, which may be older than the project's keys.
        change.policy.automated = None;
    }
    let target = state.assignment(&change.application).and_then(|assignment| assignment.target.as_ref());
    let (generation, replaces) = (record.generation, target.map(|bundle| bundle.digest));
    is_news(state, &change).then_some(Planned { generation, replaces, change })
}

fn is_news(state: &State, change: &TargetChange) -> bool {
    let key = ObjectKey::application(&change.application);
    let Some(record) = state.object(&key).filter(|record| record.uid == change.uid && !record.deleting) else {
        return false;
    };
    if let Some(cluster) = &change.cluster {
        let Some(assignment) = state.assignment(&change.application) else { return true };
        let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
        // An approval belongs to the assignment, no plan gives or takes it.
        let policy = AssignmentPolicy { prune_approval: None, ..assignment.policy.clone() };
        if assignment.cluster != *cluster
            || assignment.uid != change.uid
            || policy != change.policy
            || assignment.namespace != change.namespace
            || assignment.tracking_name != change.tracking_name
            || (change.target.is_some() && digest(&change.target) != digest(&assignment.target))
        {
            return true;
        }
    }
    let status = record.value().get("status").cloned().unwrap_or_default();
    if has_no_status(Some(&status)) {
        return true;
    }
    let known = ApplicationStatus::new(&status).parse_conditions();
    let known = known.iter().map(|condition| (&condition.kind, &condition.message));
    if !known.eq(change.conditions.iter().map(|condition| (&condition.kind, &condition.message))) {
        return true;
    }
    let source_type = crate::status::sources::types(&status);
    if !change.source_type.is_empty() && source_type != change.source_type {
        return true;
    }
    let images = json::at(&status, &["summary", "images"]).cloned().unwrap_or_default();
    let images: Vec<String> = serde_json::from_value(images).unwrap_or_default();
    change.target.is_some() && images != change.images
}

/// Applications that steps sync are shown as if they did not sync themselves. What is released to them is healed and pruned all the same,
/// as the template of their set says.
fn heal_what_steps_release(spec: &mut ApplicationSpec) {
    let automated = spec.sync_policy.as_mut().and_then(|policy| policy.automated.as_mut());
    if let Some(automated) = automated.filter(|it| it.prune || it.self_heal || it.allow_empty) {
        automated.enabled = None;
    }
}

fn blocked(mut change: TargetChange, problems: Vec<Condition>) -> Prepared {
    change.conditions = problems;
    Prepared::Blocked(Box::new(change))
}

fn invalid(message: String) -> Condition {
    condition(conditions::INVALID_SPEC_ERROR, message)
}

fn condition(kind: &str, message: String) -> Condition {
    let message = match message.char_indices().nth(CONDITION_CHARS_MAX) {
        Some((cut, _)) => format!("{}…", message.get(..cut).unwrap_or_default()),
        None => message,
    };
    Condition::new(kind, message)
}

/// `destination`: the namespace of objects that name none.
fn denied_kinds(policy: &AssignmentPolicy, destination: &str, kinds: &[(String, String, String)]) -> Vec<String> {
    let mut denied: Vec<String> = kinds
        .iter()
        .filter_map(|(group, kind, namespace)| {
            // Whether an unknown kind is cluster-scoped only its cluster knows: the agent enforces it there.
            let scope = manifest::scope(group, kind)?;
            let namespace = if namespace.is_empty() { destination } else { namespace };
            let checked = policy.permitted.check(group, kind, scope, namespace);
            checked.err().map(|denied| denied.to_string())
        })
        .collect();
    denied.sort();
    denied.dedup();
    denied
}

fn assignment_policy(spec: &ApplicationSpec, permitted: windlass_protocol::message::Permitted) -> AssignmentPolicy {
    let sync = spec.sync_policy.clone().unwrap_or_default();
    let automated = spec.automated().map(|automated| Automated {
        prune: automated.prune,
        self_heal: automated.self_heal,
        allow_empty: automated.allow_empty,
    });
    let metadata = sync.managed_namespace_metadata.unwrap_or_default();
    let ignored = spec.ignore_differences.iter();
    AssignmentPolicy {
        automated,
        sync_options: sync.sync_options,
        retry: retry(sync.retry.as_ref()),
        ignore_differences: ignored.filter_map(|one| serde_json::to_value(one).ok()).map(Json).collect(),
        namespace_labels: metadata.labels.into_iter().collect(),
        namespace_annotations: metadata.annotations.into_iter().collect(),
        permitted,
        held: None,
        prune_approval: None,
        parameters: source_parameters(spec.all_sources(), &[]),
    }
}

/// Tells one source from another, and for what the hub syncs itself what its project allows.
fn source_parameters(sources: &[ApplicationSource], child_projects: &[String]) -> u64 {
    let mut text: Vec<u8> = sources.iter().flat_map(|source| serde_json::to_vec(source).unwrap_or_default()).collect();
    child_projects.iter().for_each(|project| text.extend_from_slice(project.as_bytes()));
    Digest::of(&text).0.first_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// What `policy.parameters` of an assignment is once this spec is planned; `by_hub`: the hub syncs it itself.
#[must_use]
pub fn parameters(state: &State, spec: &ApplicationSpec, by_hub: bool) -> Option<u64> {
    let sources = Some(spec.all_sources()).filter(|sources| !sources.is_empty())?;
    let children = if by_hub { app_of_apps::child_projects(state, spec.project_name()) } else { Vec::new() };
    Some(source_parameters(sources, &children))
}

/// `syncPolicy.retry` in numbers; Argo CD's defaults where nothing is said.
pub(super) fn retry(strategy: Option<&RetryStrategy>) -> RetryPolicy {
    let default = RetryPolicy::default();
    let Some(strategy) = strategy else { return default };
    let backoff = strategy.backoff.clone().unwrap_or_default();
    RetryPolicy {
        limit: strategy.limit.unwrap_or(default.limit),
        initial: Millis::parse_duration(&backoff.duration).unwrap_or(default.initial),
        factor_percent: backoff.factor.map_or(default.factor_percent, |factor| factor.saturating_mul(100)),
        max: Millis::parse_duration(&backoff.max_duration).unwrap_or(default.max),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The value is stored with every assignment: with another one for the same source, every Application would count as changed.
    #[test]
    fn the_parameters_of_a_source_hold_still() {
        let source = json!({
            "repoURL": "https://git.example/r", "path": "a", "targetRevision": "main",
            "kustomize": {
                "namePrefix": "b-", "replicas": [{"name": "web", "count": 2}],
                "patches": [{"patch": "c", "target": {"kind": "Service"}}],
            },
            "directory": {"recurse": true},
        });
        let source: ApplicationSource = serde_json::from_value(source).unwrap();
        assert_eq!(source_parameters(&[source], &[]), 12_696_726_014_119_440_244);
    }
}
