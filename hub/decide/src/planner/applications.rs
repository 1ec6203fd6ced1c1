//! Turns an Application into an assignment: checks its project, destination and sources, then adds the rendering
//! result.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_formats::json::{self, Json};
use windlass_generate::ClusterView;
use windlass_hub_core::{
    app_of_apps::{self, ApplyTargets, Routing},
    command::{PlannedChange, TargetChange},
    feature::Feature,
    gating::Rolling,
    state::{ObjectKey, ObjectRecord, State},
};
use windlass_hub_core::{
    applications::{has_no_status, source_parameters},
    operations::retry,
    status::{agent_features, planned_conditions, verified_bundles},
};
use windlass_model::{
    application_status::ApplicationStatus,
    cluster_values::{PublishedValues, ValueProblem},
    ids::{Digest, NamespacedName},
    kinds::ManifestKind,
    permitted::Permitted,
    renderer::RendererVersion,
    resource::{
        self, ALLOW_UNRESOLVED_SECRETS_ANNOTATION, AppProjectSpec, ApplicationSource, ApplicationSpec, Destination,
        Kind, SETTINGS_CONFIG_MAP, SyncOperation, parse,
    },
    status::{ComparisonReason, Condition, conditions},
};
use windlass_protocol::{
    agent_feature::AgentFeature,
    message::{AssignmentPolicy, Automated, BundleRef, tracking_name},
};

use super::{
    Admission, AdmissionResult,
    cluster_values::{self, ValueSources},
    denials::{denied_kinds, tenant_parent_rule},
    receivers::Reach,
    rerendering::upgrade::{keep_waiting, renderer_version},
    routes::ApplicationRoutes,
};
use crate::{
    agents::rules::older_agents::has_agent_before_04,
    projects::{self, SourceRules, verification::Requirement},
};

/// The maximum length of a condition message. It is enough for files and line numbers, and keeps log entries small.
const CONDITION_CHARS_MAX: usize = 4_000;
/// The number of characters that are kept from the end of a longer message.
const CONDITION_END_CHARS: usize = 500;

/// The length from which a destination namespace is refused. No valid name comes close.
const NAMESPACE_BYTES_MAX: usize = 253;
/// The maximum size of one Application's change. A larger one fits neither into a log entry nor into a message to an agent,
/// and would fail together with the changes of other projects.
const CHANGE_BYTES_MAX: usize = 900 * 1024;

/// The projects and clusters that are needed to plan Applications, read once per planning pass.
#[derive(Debug)]
pub struct Applications {
    admission: Admission,
    uids: BTreeMap<String, String>,
    /// The names of the Clusters, by UID.
    names: BTreeMap<String, String>,
    rules: BTreeMap<String, Arc<SourceRules>>,
    /// The digest of the signature requirement of each project whose verifications are recorded.
    requirements: BTreeMap<String, Digest>,
    /// For each project that has any, the other projects in which its Applications may create child Applications.
    child_projects: BTreeMap<String, Vec<String>>,
    /// For each project that has any, the ConfigMaps and Secrets that it may write on the hub.
    hub_objects: BTreeMap<String, Vec<String>>,
    routing: Arc<Routing>,
    /// The app-of-apps parents, which the hub syncs itself.
    by_hub: BTreeSet<NamespacedName>,
    /// The UIDs of the ApplicationSets that use RollingSync.
    rolling: BTreeSet<String>,
    build_options: Arc<str>,
    /// The state version.
    version: u32,
    renderer: RendererVersion,
    /// The UIDs of the Clusters whose agents are from before 0.4.0.
    older_agents: BTreeSet<String>,
    control_namespace: String,
    values: ValueSources,
}

/// The result of checking an Application before it is rendered.
#[derive(Clone, Debug)]
pub enum PreparedApplication {
    /// The Application cannot be rendered. The change's conditions give the reasons.
    Blocked(Box<TargetChange>),
    /// The caller should resolve and render the sources, then call [`RenderableApplication::finish`].
    Render(Box<RenderableApplication>),
}

/// An Application that has passed the project and destination checks and is ready to be rendered.
#[derive(Clone, Debug)]
pub struct RenderableApplication {
    /// The Application's sources; never empty.
    pub sources: Vec<ApplicationSource>,
    /// The name of the Application's project.
    pub project: String,
    /// The `kustomize.buildOptions` setting; see [`build_options`].
    pub build_options: Arc<str>,
    /// The project's rules for repositories and commit signatures.
    pub rules: Arc<SourceRules>,
    /// The digest of the signatures that `rules` require, if verifications are recorded.
    pub requirement: Option<Digest>,
    /// The state version, which selects the rendering corrections.
    pub state_version: u32,
    /// The renderer version, which selects the corrections that came without a state version.
    pub renderer: RendererVersion,
    /// Whether the sources are written as `spec.sources`.
    pub has_listed_sources: bool,
    /// Whether the Application has the annotation that permits ciphertext and placeholders.
    pub allows_unresolved_secrets: bool,
    /// Whether the result is only shown to the user who chose its revision or files. It then gets no SOPS keys.
    pub is_preview: bool,
    /// The values of the destination cluster that the sources refer to, if they refer to any.
    pub cluster_values: Option<PublishedValues>,
    /// Whether the destination is an air-gapped site that publishes values. They may then choose no image.
    pub has_site_values: bool,
    /// The state version of the hubs. A rollback lowers only `state_version`.
    hub_version: u32,
    change: TargetChange,
    /// Set if the destination is `in-cluster`, where some manifests may be for the hub's own API.
    in_cluster: Option<InCluster>,
}

/// The extra planning inputs for an Application whose destination is `in-cluster`.
#[derive(Clone, Debug)]
struct InCluster {
    /// The error to report if a manifest needs an agent and `in-cluster` is not registered.
    no_agent: Option<String>,
    /// The value of `policy.parameters` if the hub syncs the Application itself.
    parameters: u64,
    routes: ApplicationRoutes,
}

/// The result of successfully rendering an Application's sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderedSources {
    /// The rendered manifests, already stored as blobs.
    pub bundle: BundleRef,
    /// The source type, such as `Directory` or `Kustomize`. The types of multiple sources are joined with commas.
    pub source_type: String,
    /// The container images in the manifests, sorted.
    pub images: Vec<String>,
    pub kinds: Vec<ManifestKind>,
    /// Whether the hub or the agent applies the manifests, if the destination is `in-cluster`.
    pub shares: ApplyTargets,
    /// The agent features that the manifests use.
    pub features: Vec<AgentFeature>,
    /// Problems that did not prevent rendering. They become `SourceWarning` conditions.
    pub warnings: Vec<String>,
}

impl Applications {
    /// Reads the projects and clusters from the state.
    #[must_use]
    pub fn new(state: &State) -> Self {
        let admission = Admission::of(state);
        let clusters = state.objects(Kind::Cluster, None);
        let uids: BTreeMap<_, _> = clusters.map(|(key, record)| (key.name.name.clone(), record.uid.clone())).collect();
        let rules = state.objects(Kind::AppProject, Some(state.control_namespace()));
        let rules =
            rules.map(|(key, record)| (key.name.name.clone(), Arc::new(SourceRules::of(&record.value())))).collect();
        let children = admission.projects.keys().map(|name| (name.clone(), app_of_apps::child_projects(state, name)));
        let child_projects = children.filter(|(_, allowed)| !allowed.is_empty()).collect();
        let grants = admission.projects.keys().map(|name| (name.clone(), app_of_apps::hub_object_grants(state, name)));
        let hub_objects = grants.filter(|(_, grants)| !grants.is_empty()).collect();
        let by_hub = state.assignments_of(app_of_apps::CLUSTER).map(|(name, _)| name.clone()).collect();
        let rolling = state.objects(Kind::ApplicationSet, None).filter(|(_, set)| Rolling::governs(state, set));
        let rolling = rolling.map(|(_, set)| set.uid.clone()).collect();
        let requirement = |name: &String| Some((name.clone(), Requirement::named(state, name).digest()?));
        let requirements = admission.projects.keys().filter_map(requirement).collect();
        let build_options = build_options(state).into();
        let older_agents = state.objects(Kind::Cluster, None).filter(|(_, record)| has_agent_before_04(record));
        Self {
            admission,
            names: uids.iter().map(|(name, uid)| (uid.clone(), name.clone())).collect(),
            uids,
            rules,
            requirements,
            child_projects,
            hub_objects,
            routing: Arc::new(Routing::of(state)),
            by_hub,
            rolling,
            build_options,
            version: state.meta().version,
            renderer: renderer_version(state),
            older_agents: older_agents.map(|(_, record)| record.uid.clone()).collect(),
            control_namespace: state.control_namespace().to_owned(),
            values: ValueSources::of(state),
        }
    }

    /// Adds a project-scoped repository to the project's permitted sources. This does not grant access to shared
    /// credentials.
    pub fn permit(&mut self, project: &str, url: &str) {
        self.admission.permit(project, url);
    }

    /// Keeps renders from being recorded as verified, because they use other OpenPGP keys than the state has.
    pub fn record_no_verifications(&mut self) {
        self.requirements.clear();
    }

    /// Returns the newest renderer version whose manifests the agent of the Cluster with this UID can apply.
    fn renderer_for(&self, cluster: Option<&String>) -> RendererVersion {
        if cluster.is_some_and(|uid| self.older_agents.contains(uid)) {
            self.renderer.min(RendererVersion::FOR_AGENTS_BEFORE_04)
        } else {
            self.renderer
        }
    }

    /// Checks an Application's spec, project and destination before its sources are fetched.
    #[must_use]
    pub fn prepare(&self, name: &NamespacedName, record: &ObjectRecord) -> PreparedApplication {
        let value: Value = record.spec().map(|spec| ("spec", spec)).into_iter().collect();
        let mut change = unplanned(&self.control_namespace, name, record, &value);
        let mut spec = match parse_spec(&value, &mut change) {
            Ok(spec) => spec,
            Err(message) => return blocked(change, vec![invalid(message)]),
        };
        if record.owners.iter().any(|owner| self.rolling.contains(owner)) {
            enable_automation_for_steps(&mut spec);
        }
        let AdmissionResult { destination, denials, permitted, no_agent, .. } = self.admission.check(name, &spec);
        let denials = denials.iter().map(projects::Denial::condition);
        let mut problems: Vec<Condition> = denials.map(|denial| condition(&denial.kind, denial.message)).collect();
        let shares = destination.is_in_cluster();
        let project_name = spec.project_name();
        let sources = spec.all_sources().to_vec();
        if sources.len() > 1 && !Feature::SeveralSources.is_in(self.version) {
            problems.push(invalid(
                "spec.sources: multiple sources are not supported until every hub is upgraded".to_owned(),
            ));
        }
        problems.extend(cluster_values::excess_message(&sources).map(invalid));
        let (Some(permitted), true) = (permitted, problems.is_empty()) else {
            return blocked(change, problems);
        };
        if spec.project.is_empty() {
            let message = "spec.project is missing: the project \"default\" is used";
            change.conditions.push(Condition::new(conditions::INVALID_SPEC_ERROR, message));
        }
        change.cluster = self.uids.get(&destination.name).cloned();
        change.policy = assignment_policy(&spec, permitted);
        let children = self.child_projects.get(project_name).map(Vec::as_slice).unwrap_or_default();
        let in_cluster = shares.then(|| {
            let routes = self.routes(project_name, &change.namespace, no_agent.is_none());
            InCluster { no_agent, parameters: source_parameters(&sources, children), routes }
        });
        let Some(rules) = self.rules.get(project_name).cloned() else { return blocked(change, problems) };
        let (project, build_options) = (project_name.to_owned(), Arc::clone(&self.build_options));
        let mut render = RenderableApplication {
            cluster_values: self.values.select(&sources, change.cluster.as_ref()),
            has_site_values: self.values.is_air_gapped(change.cluster.as_ref()),
            sources,
            requirement: self.requirements.get(&project).copied(),
            project,
            build_options,
            rules,
            state_version: self.version,
            renderer: self.renderer_for(change.cluster.as_ref()),
            hub_version: self.version,
            has_listed_sources: !spec.sources.is_empty(),
            allows_unresolved_secrets: allows_unresolved_secrets(record),
            is_preview: false,
            change,
            in_cluster,
        };
        // A tenant without a destination in the hub's cluster must not render that cluster's values.
        if self.by_hub.contains(name) || render.change.policy.permitted.namespaces.is_empty() {
            // The hub keeps syncing it even if no child is left in Git, because the last child must be pruned.
            render.by_hub();
        }
        PreparedApplication::Render(Box::new(render))
    }

    fn routes(&self, project: &str, namespace: &str, has_agent: bool) -> ApplicationRoutes {
        let grants = self.hub_objects.get(project).cloned().unwrap_or_default();
        ApplicationRoutes { routing: Arc::clone(&self.routing), namespace: namespace.to_owned(), grants, has_agent }
    }

    /// Returns whether an Application still has the permissions with which an earlier change was computed.
    #[must_use]
    pub fn still_permits(&self, record: &ObjectRecord, change: &TargetChange) -> bool {
        let has_same =
            |render: &RenderableApplication| render.change.policy.permitted.has_same_rules(&change.policy.permitted);
        change.cluster.is_none()
            || matches!(self.prepare(&change.application, record), PreparedApplication::Render(it) if has_same(&it))
    }

    /// Returns the UID of an Application's destination Cluster.
    #[must_use]
    pub fn cluster_of(&self, application: &ObjectRecord) -> Option<String> {
        self.uids.get(&self.admission.destinations.resolve(&Self::destination_of(application)).ok()?.name).cloned()
    }

    /// Returns a project's spec, unless it is missing or invalid.
    pub(super) fn project(&self, name: &str) -> Option<&AppProjectSpec> {
        self.admission.project(name)
    }

    /// Returns what each selected project permits in the Cluster with this UID, if it may deploy there.
    pub(super) fn permissions(&self, is_selected: impl Fn(&str) -> bool, cluster: &str) -> Vec<Permitted> {
        let Some(name) = self.names.get(cluster).cloned() else { return Vec::new() };
        let Ok(resolved) = self.admission.destinations.resolve(&Destination { name, ..Destination::default() }) else {
            return Vec::new();
        };
        let selected = self.admission.projects.iter().filter(|(name, _)| is_selected(name));
        let valid = selected.filter_map(|(name, project)| Some((name, project.as_ref().ok()?)));
        let present = valid.filter(|(name, project)| projects::is_cluster_permitted(name, project, &resolved));
        present.map(|(name, project)| projects::permitted(name, project, &resolved)).collect()
    }

    /// Returns an Application's destination, which is empty if its spec is invalid.
    #[must_use]
    pub fn destination_of(application: &ObjectRecord) -> Destination {
        let spec = application.spec().unwrap_or_default();
        parse::<ApplicationSpec>("spec", &spec).map(|parsed| parsed.value.destination).unwrap_or_default()
    }

    /// Returns the clusters that an Application with this destination can deploy to. One for `in-cluster` may be a parent.
    #[must_use]
    pub fn reach(&self, destination: &Destination) -> Reach {
        match self.admission.resolve(destination) {
            (resolved, None, _) if resolved.is_in_cluster() => Reach::AnyCluster,
            (resolved, None, _) => self.uids.get(&resolved.name).cloned().map_or(Reach::Nowhere, Reach::Cluster),
            (_, Some(_), _) => Reach::Nowhere,
        }
    }

    /// Returns whether an Application is assigned to a paused cluster and still has that destination. Its assignment
    /// then stays as it is. An Application that moves to or from a paused cluster is planned once,
    /// to move its assignment.
    #[must_use]
    pub fn stays_paused(&self, state: &State, name: &NamespacedName, record: &ObjectRecord) -> bool {
        let paused = windlass_hub_core::cluster_modes::pause::PausedCluster::of_application(state, name);
        paused.is_some_and(|paused| self.cluster_of(record).is_some_and(|destination| destination == paused.uid))
    }

    /// Returns the registered clusters as input for the cluster generator.
    #[must_use]
    pub fn cluster_views(state: &State) -> Vec<ClusterView> {
        state.objects(Kind::Cluster, None).map(|(_, record)| ClusterView::of_cluster(&record.value())).collect()
    }
}

impl RenderableApplication {
    /// Returns the Application's namespace and name.
    #[must_use]
    pub const fn application(&self) -> &NamespacedName {
        &self.change.application
    }

    /// Returns the UID of the Application.
    #[must_use]
    pub fn uid(&self) -> &str {
        &self.change.uid
    }

    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.change.namespace
    }

    /// Returns the UID of the destination Cluster.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.change.cluster.as_deref()
    }

    /// Returns the inputs for routing the manifests, if the destination is `in-cluster`.
    #[must_use]
    pub fn routes(&self) -> Option<&ApplicationRoutes> {
        self.in_cluster.as_ref().map(|in_cluster| &in_cluster.routes)
    }

    /// Returns a copy that is rendered at another version.
    #[must_use]
    pub fn with_renderer(&self, renderer: RendererVersion) -> Self {
        Self { renderer, ..self.clone() }
    }

    pub(crate) const fn change(&self) -> &TargetChange {
        &self.change
    }

    fn by_hub(&mut self) {
        if let Some(in_cluster) = &self.in_cluster {
            self.change.cluster = Some(app_of_apps::CLUSTER.to_owned());
            self.change.policy.parameters = in_cluster.parameters;
            self.cluster_values.iter_mut().for_each(|it| *it = PublishedValues::unavailable(ValueProblem::HubObjects));
        }
    }

    /// Builds the change to propose from the rendering result. Errors become `ComparisonError` conditions, and the
    /// current target is kept.
    #[must_use]
    pub fn finish(mut self, outcome: Result<RenderedSources, Vec<String>>) -> TargetChange {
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
                let rule = tenant_parent_rule(&change.policy, &change.namespace);
                change.conditions.push(invalid(rule.unwrap_or(error)));
            }
            Ok(observed) if let Some(problem) = unrecordable_feature(&observed.features, self.hub_version) => {
                change.conditions.push(condition(conditions::COMPARISON_ERROR, problem.to_owned()));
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

    /// Builds the change to propose for an Application that must not be assigned to its cluster.
    #[must_use]
    pub fn refuse(self, message: String) -> TargetChange {
        TargetChange { cluster: None, conditions: vec![condition(conditions::SYNC_ERROR, message)], ..self.change }
    }

    /// Builds the change to propose for a commit that is not signed as the project requires. The current target is
    /// kept.
    #[must_use]
    pub fn finish_unverified(self, error: String) -> TargetChange {
        let mut change = self.change;
        change.conditions.push(condition(ComparisonReason::UnverifiedSignature.code(), error));
        change
    }

    /// Does the same as [`Self::finish_unverified`], but a refused chart or artifact blocks only its own `revision`. A
    /// refusal that may be about a commit blocks every new bundle. `has_git` is whether a source is a Git repository.
    #[must_use]
    pub fn finish_unverified_at(self, error: String, revision: &str, has_git: bool) -> TargetChange {
        let may_be_commit = has_git && self.rules.requires_signed_commits();
        let is_limited = self.requirement.is_some() && !may_be_commit;
        let mut change = self.finish_unverified(error);
        if is_limited {
            verified_bundles::limit_refusal(&mut change, revision);
        }
        change
    }
}

/// Returns why manifests with these features cannot be released at a state version. Without a record of the features, an
/// older agent would get no bundle, and the Application no condition.
#[must_use]
pub fn unrecordable_feature(features: &[AgentFeature], state_version: u32) -> Option<&'static str> {
    (features.contains(&AgentFeature::SecretReferences) && !Feature::NeededAgentFeatures.is_in(state_version)).then_some(
        "the manifests have Secret references, which an older hub does not support: upgrade every hub, or remove the \
         annotation windlass.io/secret-references",
    )
}

/// Returns whether an Application has the annotation that permits ciphertext and placeholders. It affects rendering although it is not
/// part of the spec.
#[must_use]
pub fn allows_unresolved_secrets(record: &ObjectRecord) -> bool {
    record.has_annotation(ALLOW_UNRESOLVED_SECRETS_ANNOTATION) && resource::allows_unresolved_secrets(&record.value())
}

/// Returns the `kustomize.buildOptions` setting from `argocd-cm`.
#[must_use]
pub fn build_options(state: &State) -> String {
    const KEY: &str = "kustomize.buildOptions";
    let settings = state.object(&ObjectKey::new(Kind::ConfigMap, state.control_namespace(), SETTINGS_CONFIG_MAP));
    // Avoid parsing the ConfigMap, which can be large and usually lacks this key.
    let settings = settings.filter(|record| record.has_data_key(KEY)).map(|record| record.value());
    settings.map(|settings| json::text(&settings, &["data", KEY]).to_owned()).unwrap_or_default()
}

/// Returns a change that initializes the status of an Application with `skip-reconcile`, or `None` if it already has a
/// status.
#[must_use]
pub fn initial_skipped_status(state: &State, name: &NamespacedName, record: &ObjectRecord) -> Option<TargetChange> {
    let value = record.value();
    has_no_status(value.get("status")).then(|| unplanned(state.control_namespace(), name, record, &value))
}

fn unplanned(control_namespace: &str, name: &NamespacedName, record: &ObjectRecord, value: &Value) -> TargetChange {
    TargetChange {
        application: name.clone(),
        uid: record.uid.clone(),
        cluster: None,
        tracking_name: tracking_name(name, control_namespace),
        namespace: json::text(value, &["spec", "destination", "namespace"]).to_owned(),
        target: None,
        policy: AssignmentPolicy::default(),
        conditions: Vec::new(),
        source_type: String::new(),
        images: Vec::new(),
    }
}

/// Returns a copy of an Application with the sources from a sync operation, for checking and rendering that operation.
/// Returns `None` if the operation does not override the sources.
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
    Some(ObjectRecord { body: value.to_string().into(), ..record.clone() })
}

/// Wraps a change for proposal, or returns `None` if the state already reflects it. Unchanged Applications therefore
/// cause no Raft entries.
#[must_use]
pub fn change_to_propose(state: &State, record: &ObjectRecord, mut change: TargetChange) -> Option<PlannedChange> {
    let stored = state.assignment(&change.application);
    if let Some(stored) = stored.filter(|it| it.uid == change.uid && Some(&it.cluster) == change.cluster.as_ref()) {
        change.policy.permitted.keep_tracked_namespaces(&stored.policy.permitted);
    }
    if change.policy.permitted.has_names() && crate::agents::rules::older_agents::defers_names(state, record, &change) {
        change.policy.permitted.defer_names();
    }
    if let Some(message) = crate::rollouts::oversized_rules_message(state, &change) {
        change = TargetChange { cluster: None, target: None, conditions: vec![invalid(message)], ..change };
    }
    if windlass_protocol::codec::encoded_len(&change, CHANGE_BYTES_MAX).is_err() {
        let message = format!(
            "the sync policy, project permissions, images and messages of the Application exceed {CHANGE_BYTES_MAX} bytes: \
             shorten them"
        );
        let (conditions, policy, images) = (vec![invalid(message)], AssignmentPolicy::default(), Vec::new());
        change = TargetChange { cluster: None, target: None, conditions, policy, images, ..change };
    }
    projects::verification::widen_refusal_of_known_revision(state, &mut change);
    keep_failed_verification(state, record, &mut change);
    keep_waiting(record, &mut change);
    encode_comparison_errors(state, &mut change.conditions);
    if state.is_tracked(&change.application) {
        windlass_hub_core::rollouts::keep_placement(state, &mut change);
    }
    let was_manual = || state.assignment(&change.application).is_some_and(|known| known.policy.automated.is_none());
    if change.target.is_none()
        && change.policy.automated.is_some()
        && was_manual()
        && SourceRules::named(state, json::text(&record.value(), &["spec", "project"])).requires_signatures()
    {
        // Enabling automated sync would deploy the existing target, which may predate the project's signature keys.
        change.policy.automated = None;
    }
    keep_namespace(state, &mut change);
    let target = state.assignment(&change.application).and_then(|assignment| assignment.target.as_ref());
    let (generation, replaces) = (record.generation, target.map(|bundle| bundle.digest));
    differs_from_state(state, &change).then_some(PlannedChange { generation, replaces, change })
}

/// Keeps the namespace of an automated Application until its sources render. Self-heal would otherwise install the old
/// manifests, which may be refused, in the new namespace, and prune the old one.
fn keep_namespace(state: &State, change: &mut TargetChange) {
    let Some(record) = state.assignment(&change.application) else { return };
    let is_moving = change.cluster.as_ref() == Some(&record.cluster) && change.namespace != record.namespace;
    if is_moving && change.target.is_none() && change.policy.automated.is_some() {
        windlass_hub_core::rollouts::keep_placement(state, change);
    }
}

/// Carries a stored failure of the signature verification over to a change that keeps the old target.
///
/// That condition is all that stops the agent from applying a released bundle whose key has been removed. Another failure,
/// such as an unreachable repository, verifies nothing and must not lift it.
fn keep_failed_verification(state: &State, record: &ObjectRecord, change: &mut TargetChange) {
    let reason = ComparisonReason::UnverifiedSignature;
    let has = |kind: &str| change.conditions.iter().any(|condition| condition.kind == kind);
    let has_applied_release = || {
        state.assignment(&change.application).is_none_or(|it| {
            it.released.as_ref().map(|bundle| bundle.digest) == it.receipt.as_ref().and_then(|receipt| receipt.applied)
        })
    };
    // Manifests that wait since an upgrade have passed the verification, but an earlier release may not have.
    if change.target.is_some() || has(reason.code()) || (has(conditions::RENDERING_CHANGED) && has_applied_release()) {
        return;
    }
    let stored = state.object(&ObjectKey::application(&change.application));
    let Some(stored) = stored.filter(|it| it.uid == change.uid && it.status_flags().has_comparison_error) else {
        return;
    };
    let status = stored.brief_status();
    let failure = ApplicationStatus::of(&status).conditions().find(|it| it.comparison_reason() == Some(reason));
    let Some(failure) = failure else { return };
    // A change without a cluster may have a missing or invalid project, which waives no signature.
    if change.cluster.is_none() || SourceRules::named(state, record.project()).requires_signatures() {
        change.conditions.push(Condition::new(reason.code(), failure.message()));
        if stored.verified_bundles().is_some() {
            verified_bundles::limit_refusal(change, "");
        }
    }
}

/// Gives each comparison error the type that the state version expects: the code of its reason, or `ComparisonError`.
fn encode_comparison_errors(state: &State, all: &mut [Condition]) {
    for condition in all {
        let other = (condition.kind == conditions::COMPARISON_ERROR).then_some(ComparisonReason::SourceFailure);
        if let Some(reason) = ComparisonReason::from_code(&condition.kind).or(other) {
            let kind = if state.has(Feature::ComparisonReasons) { reason.code() } else { conditions::COMPARISON_ERROR };
            kind.clone_into(&mut condition.kind);
        }
    }
}

fn differs_from_state(state: &State, change: &TargetChange) -> bool {
    let key = ObjectKey::application(&change.application);
    let Some(record) = state.object(&key).filter(|record| record.uid == change.uid && !record.deleting) else {
        return false;
    };
    if let Some(cluster) = &change.cluster {
        let Some(assignment) = state.assignment(&change.application) else { return true };
        let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
        if change.target.is_some() && state.has_due_change(&change.application) {
            return true;
        }
        let postponed =
            state.restraint(&change.application).and_then(|_| state.postponed_placement(&change.application));
        let policy = match state.is_tracked(&change.application) || postponed.is_some() {
            true => state.requested_policy(&change.application, assignment),
            false => (*assignment.policy).clone(),
        };
        // The planner neither grants nor revokes prune approvals, so ignore them here.
        let mut policy = AssignmentPolicy { prune_approval: None, ..policy };
        let mut destination = (&assignment.cluster, &assignment.namespace);
        if let Some(placement) = postponed.filter(|_| !state.is_tracked(&change.application)) {
            destination = (&placement.cluster, &placement.namespace);
            policy.namespace_labels.clone_from(&placement.labels);
            policy.namespace_annotations.clone_from(&placement.annotations);
        }
        if destination != (cluster, &change.namespace)
            || assignment.uid != change.uid
            || policy != change.policy
            || assignment.tracking_name != change.tracking_name
            || (change.target.is_some() && digest(&change.target) != digest(&assignment.target))
        {
            return true;
        }
    }
    if windlass_hub_core::status::cluster_values::clears_images(change, || record.value()) {
        return true;
    }
    let status = json::remove(&mut record.brief_status(), &["status"]).unwrap_or_default();
    if has_no_status(Some(&status)) {
        return true;
    }
    let known = ApplicationStatus::new(&status).conditions();
    let known = known.map(|it| (it.stored_reason().map_or_else(|| it.kind(), |reason| reason.code()), it.message()));
    if !known.eq(planned_conditions(change).map(|condition| (condition.kind.as_str(), condition.message.as_str()))) {
        return true;
    }
    let source_type = windlass_hub_core::status::sources::types(&status);
    if !change.source_type.is_empty() && source_type != change.source_type {
        return true;
    }
    let images = json::at(&status, &["summary", "images"]).cloned().unwrap_or_default();
    let images: Vec<String> = serde_json::from_value(images).unwrap_or_default();
    let is_recorded = agent_features::is_current(&status, change) && verified_bundles::is_current(&status, change);
    change.target.is_some() && (images != change.images || !is_recorded)
}

/// Re-enables the automated sync policy of a RollingSync Application for planning. Its spec shows `enabled: false`, but
/// the revision that a step rolls out is still pruned and self-healed as the template specifies.
fn enable_automation_for_steps(spec: &mut ApplicationSpec) {
    let automated = spec.sync_policy.as_mut().and_then(|policy| policy.automated.as_mut());
    if let Some(automated) = automated.filter(|it| it.prune || it.self_heal || it.allow_empty) {
        automated.enabled = None;
    }
}

/// Parses an Application's spec. A destination namespace that is too long is removed from `change`.
fn parse_spec(application: &Value, change: &mut TargetChange) -> Result<ApplicationSpec, String> {
    if change.namespace.len() > NAMESPACE_BYTES_MAX {
        change.namespace.clear();
        return Err("spec.destination.namespace: the name is too long for a namespace".to_owned());
    }
    let parsed = parse::<ApplicationSpec>("spec", application.get("spec").unwrap_or(&Value::Null));
    parsed.map(|parsed| parsed.value).map_err(|error| error.to_string())
}

fn blocked(mut change: TargetChange, problems: Vec<Condition>) -> PreparedApplication {
    change.conditions = problems;
    PreparedApplication::Blocked(Box::new(change))
}

fn invalid(message: String) -> Condition {
    condition(conditions::INVALID_SPEC_ERROR, message)
}

/// Returns a condition. A long message loses its middle, because its start names the object and its end the remedy.
fn condition(kind: &str, message: String) -> Condition {
    let Some((cut, _)) = message.char_indices().nth(CONDITION_CHARS_MAX) else { return Condition::new(kind, message) };
    // Below state version 8, only the final ellipsis shows that a failed verification may have lost its phrase.
    if kind == ComparisonReason::UnverifiedSignature.code() {
        return Condition::new(kind, format!("{}…", message.get(..cut).unwrap_or_default()));
    }
    let start: String = message.chars().take(CONDITION_CHARS_MAX - CONDITION_END_CHARS).collect();
    let end: String = message.chars().skip(message.chars().count() - CONDITION_END_CHARS).collect();
    Condition::new(kind, format!("{start}…{end}"))
}

/// Returns why the project does not permit the manifests of a rollback. The agent would refuse them only after the hub has
/// quarantined the running revision.
#[must_use]
pub fn rollback_denial(render: &RenderableApplication, manifests: &[Value]) -> Option<String> {
    let kinds = ManifestKind::of_all(manifests);
    let denied = denied_kinds(&render.change().policy, &render.change().namespace, &kinds);
    (!denied.is_empty()).then(|| format!("cannot roll back: {}", denied.join("; ")))
}

fn assignment_policy(spec: &ApplicationSpec, permitted: Permitted) -> AssignmentPolicy {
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_long_condition_keeps_its_object_and_its_remedy() {
        let message = invalid(format!("web/app.yaml: {}: rename the file", "é".repeat(CONDITION_CHARS_MAX))).message;
        assert!(message.starts_with("web/app.yaml: ") && message.ends_with(": rename the file"));
        assert_eq!(message.chars().count(), CONDITION_CHARS_MAX + 1);
    }

    /// The hash is stored in every assignment. If it changed for the same source, every Application would appear
    /// modified.
    #[test]
    fn the_source_hash_is_stable() {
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
