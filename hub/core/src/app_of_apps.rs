//! App-of-apps rules: which manifests for `in-cluster` are applied to the hub's own API, and when a child Application
//! is healthy.
//!
//! The hub syncs these objects with the same engine that agents use. Its assignments belong to the pseudo-cluster
//! [`CLUSTER`], which has a record in the state but no Cluster object.

mod cycles;
mod installation;
mod ownership;
mod references;
mod route;
mod routing;
mod settings;
mod trust;
mod wave;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_model::{
    application::is_skipped,
    application_status::ApplicationStatus,
    ids::NamespacedName,
    manifest::{self, TRACKING_ANNOTATION},
    resource::{ApplicationSpec, Kind, parse},
    status::{Health, HealthStatus, OperationPhase},
};

pub use self::{
    cycles::{encloses, is_back_edge, lineage},
    installation::installs_argo_cd,
    ownership::{
        AUTHOR_ANNOTATION, Author, BOUND_KINDS, HUB_DATA_PREFIX, HUB_SETTINGS, KEPT_SETTINGS, PARENT_ANNOTATION,
        PARENT_PROJECT_ANNOTATION, binding, binding_of, bound_parent, is_hub_setting, limiting_project,
    },
    route::{Route, Shares},
    routing::{Placement, Routing, SETTINGS_SECRETS, hub_object_grants},
    settings::{
        AwaitedChildren, MIRROR_SETTING, MIRRORED_NAMES_SETTING, PARENT_DEFAULTS_ANNOTATION, ROUTING_SETTING,
        SKIP_ARGO_CD_SETTING, WAIT_SETTING, imported_settings,
    },
    trust::{TRUSTED_PROJECTS, UNTRUSTED_PROJECTS, is_revoked, is_trusted, trusted_in},
    wave::{REPEATED_AFTER_OPTION, RUNS_HOOKS_OPTION, WaveState},
};
use crate::{
    applications::{has_automated_sync, parameters},
    cluster_modes::observe::ObservedCluster,
    state::{AssignmentRecord, ObjectKey, ObjectRecord, State},
    status,
};

/// The AppProject annotation that lists, as comma-separated globs, the other projects in which its Applications may
/// create child Applications.
pub const CHILD_PROJECTS: &str = "windlass.io/child-projects";

/// The AppProject annotation that lists, as comma-separated globs, the protected ConfigMaps and Secrets that its
/// Applications may write. Protected objects are those that affect the whole hub or that the project did not create.
pub const HUB_OBJECTS: &str = "windlass.io/hub-objects";

/// The placeholder that replaces the Cluster UID in assignments that the hub syncs itself.
pub const CLUSTER: &str = "hub";
/// The maximum nesting depth of Applications, including the innermost one.
pub const DEPTH_MAX: usize = 5;
/// The maximum number of steps when searching for ancestors. It allows for an ApplicationSet between any two
/// Applications.
const STEPS_MAX: usize = 2 * DEPTH_MAX + 2;

/// The stored sync state of an app-of-apps parent, which the hub syncs itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentRecord {
    /// The UID of the Application.
    pub uid: String,
    /// The sync engine's resume point, as JSON. This crate does not interpret it.
    pub resume: String,
    /// The assignment for the parent's resources that the agent of `in-cluster` applies.
    pub part: Option<AssignmentRecord>,
}

/// The content of [`Command::FollowPart`](crate::Command::FollowPart). It is stored by position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartUpdate {
    pub application: NamespacedName,
    pub uid: String,
    /// Identifies the leader that proposed the command.
    pub incarnation: windlass_model::ids::Incarnation,
    /// The UID of the Cluster.
    pub cluster: String,
    /// The bundle with which the agent compares the cluster.
    pub target: windlass_protocol::message::BundleRef,
    pub policy: windlass_protocol::message::AssignmentPolicy,
    /// Set if a sync releases `target` as its next wave.
    pub release: Option<PartRelease>,
}

/// The release of one wave to the agent. It is stored by position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRelease {
    /// The operation that applies the wave, or `None` if automated sync does. `apply` assigns its ID.
    pub operation: Option<windlass_protocol::message::Operation>,
    /// The parent's last operation that the sync has seen. A later termination rejects the wave.
    pub seen: windlass_model::ids::OperationId,
}

/// Whether the hub, the agent or both apply the manifests of an Application whose destination is `in-cluster`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyTargets {
    /// Whether any manifest is applied to the hub's own API.
    pub hub: bool,
    /// Whether any manifest is applied by the agent.
    pub agent: bool,
}

impl ApplyTargets {
    /// Classifies `manifests`. `namespace` is the default for those without a namespace.
    #[must_use]
    pub fn of(manifests: &[Value], namespace: &str, control_namespace: &str) -> Self {
        let mut routes = manifests.iter().map(|manifest| Route::of(manifest, namespace, control_namespace));
        let hub = routes.clone().any(Route::reaches_hub);
        Self { hub, agent: routes.any(|route| route.reaches_cluster() || !hub) }
    }
}

/// Returns whether a manifest of a bundle for `in-cluster` is applied to the hub's own API.
#[must_use]
pub fn is_hub_object(object: &Value, namespace: &str, control_namespace: &str) -> bool {
    Route::of(object, namespace, control_namespace).reaches_hub()
}

/// Returns the parent Applications of an Application, nearest first. The search continues through ApplicationSets.
#[must_use]
pub fn ancestors(state: &State, application: &NamespacedName) -> Vec<NamespacedName> {
    let mut above = Vec::new();
    let mut at = ObjectKey::application(application);
    for _ in 0..STEPS_MAX {
        let Some(record) = state.object(&at) else { break };
        at = match tracker(state.control_namespace(), &record.value()) {
            Some(parent) => {
                if parent == *application || above.contains(&parent) {
                    break;
                }
                above.push(parent.clone());
                ObjectKey::application(&parent)
            }
            None => {
                let owner = owner(state, &at);
                if owner == at {
                    break;
                }
                owner
            }
        };
    }
    above
}

/// Returns the ApplicationSet that owns an Application, or the Application itself if there is none.
#[must_use]
pub fn owner(state: &State, application: &ObjectKey) -> ObjectKey {
    let owners = state.object(application).map(|record| std::sync::Arc::clone(&record.owners)).unwrap_or_default();
    let mut sets = state.objects(Kind::ApplicationSet, Some(&application.name.namespace));
    sets.find(|(_, set)| owners.contains(&set.uid)).map_or_else(|| application.clone(), |(key, _)| key.clone())
}

/// Returns the Application in an object's tracking annotation, where it is written as `<name>` or `<namespace>_<name>`.
pub fn tracker(control_namespace: &str, object: &Value) -> Option<NamespacedName> {
    let tracking = manifest::annotation(object, TRACKING_ANNOTATION)?;
    let name = tracking.split(':').next().filter(|name| !name.is_empty())?;
    Some(match name.split_once('_') {
        Some((namespace, name)) => NamespacedName::new(namespace, name),
        None => NamespacedName::new(control_namespace, name),
    })
}

/// Returns whether every Application of an ApplicationSet has been planned. Until then, none of them may adopt
/// resources.
#[must_use]
pub fn is_planned(state: &State, set: &ObjectKey) -> bool {
    let is_new = |name: &NamespacedName| {
        let record = state.object(&ObjectKey::application(name)).filter(|record| !record.deleting);
        let told = |record: &ObjectRecord| {
            let throttled = windlass_model::status::conditions::THROTTLED;
            ApplicationStatus::of(&record.value()).conditions().any(|condition| condition.kind() != throttled)
        };
        record.is_some_and(|record| state.assignment(name).is_none() && !told(record))
    };
    !state.members_of(&set.clone().into()).iter().any(is_new)
}

/// Returns whether a child Application is waiting for a Rollout or is part of one. The parent cannot be healthy until
/// that ends.
#[must_use]
pub fn awaits_children(state: &State, parent: &NamespacedName) -> bool {
    awaited_children(state, parent).next().is_some()
}

/// Returns the child Applications that are waiting for a Rollout or are part of one.
pub fn awaited_children<'a>(state: &'a State, parent: &'a NamespacedName) -> impl Iterator<Item = &'a NamespacedName> {
    let is_child = move |name: &&NamespacedName| {
        let names_parent = |tracking: &str| tracking.contains(&parent.name);
        let record = state.object(&ObjectKey::application(name));
        let record = record.filter(|record| record.has_annotation_where(TRACKING_ANNOTATION, names_parent));
        record.is_some_and(|record| tracker(state.control_namespace(), &record.value()).as_ref() == Some(parent))
            && !is_back_edge(state, parent, &ObjectKey::application(name))
    };
    let members = state.gated().flat_map(|(_, _, rollout)| rollout.spec.steps.iter().flat_map(|step| &step.members));
    let tracks =
        state.ledger().scopes().flat_map(|(_, scope)| scope.tracks().map(move |(name, track)| (scope, name, track)));
    let rolling =
        tracks.filter(|(scope, _, track)| crate::rollouts::is_rolling_out(scope, track)).map(|(_, name, _)| name);
    state
        .candidates()
        .map(|(name, _)| name)
        .chain(members.map(|member| &member.application))
        .chain(rolling)
        .filter(is_child)
}

/// Returns whether a sync wave waits for the health of a child Application.
#[must_use]
pub fn is_awaited(state: &State, awaited: AwaitedChildren, name: &NamespacedName, record: &ObjectRecord) -> bool {
    if awaited != AwaitedChildren::Automated {
        return awaited == AwaitedChildren::All;
    }
    let value = record.value();
    let has_target = state.assignment(name).is_some_and(|it| it.uid == record.uid && it.target.is_some());
    let throttled = windlass_model::status::conditions::THROTTLED;
    let is_blocked = !has_target && ApplicationStatus::of(&value).conditions().any(|it| it.kind() != throttled);
    let is_left_to_others = is_skipped(&value) || ObservedCluster::of_application(state, name).is_some();
    !is_blocked && !is_left_to_others && (has_automated_sync(&value) || record.has_operation())
}

/// Returns the health of a child Application as its parent should see it. An automated child is Progressing until it
/// has synced its current spec, so that the next sync wave does not start on outdated health.
#[must_use]
pub fn readiness(state: &State, name: &NamespacedName, record: &ObjectRecord) -> Health {
    let value = record.value();
    let (status, inputs) = (ApplicationStatus::of(&value), state.status_inputs(name, &record.uid));
    let health = inputs.health_of_existing().map_or_else(|| status.health().status(), |_| Some(HealthStatus::Missing));
    let shown = Health::new(health.unwrap_or(HealthStatus::Progressing), status.health().message());
    let waits = |why: String| Health::new(HealthStatus::Progressing, why);
    let Some(assignment) = state.assignment(name).filter(|assignment| assignment.uid == record.uid) else {
        let problem = status.conditions_json().first().and_then(|condition| condition.get("message")?.as_str());
        return waits(problem.unwrap_or("waiting for the hub to process the Application").to_owned());
    };
    let Ok(spec) = parse::<ApplicationSpec>("spec", value.get("spec").unwrap_or(&Value::Null)) else { return shown };
    let (spec, by_hub) = (spec.value, assignment.cluster == CLUSTER);
    let is_planned = parameters(state, &spec, by_hub) == Some(state.requested_parameters(name, assignment))
        && spec.destination.namespace == assignment.namespace;
    if !is_planned || assignment.target.is_none() {
        return waits("waiting for the Application's source to be rendered".to_owned());
    }
    // The parent does not wait for a child with manual sync to be synced.
    if assignment.policy.automated.is_none() {
        return shown;
    }
    let digest = |bundle: &Option<windlass_protocol::message::BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
    let released = digest(&assignment.released);
    let receipt = assignment.receipt.as_ref().filter(|receipt| receipt.ordinal == assignment.ordinal);
    match receipt {
        Some(receipt) if receipt.applied == released && digest(&assignment.target) == released => shown,
        Some(receipt) => {
            let operation = receipt.operation.as_ref().filter(|operation| Some(operation.bundle) == released);
            waits(match operation {
                Some(it) if matches!(it.phase, OperationPhase::Failed | OperationPhase::Error) => {
                    format!("sync failed: {}", it.message)
                }
                Some(it) if !it.message.is_empty() => it.message.clone(),
                _ => format!("is {}", status::sync_status(assignment).as_str()),
            })
        }
        None => waits("waiting for a status report from the Application's cluster".to_owned()),
    }
}

/// Returns the glob patterns in a project's [`CHILD_PROJECTS`] annotation.
#[must_use]
pub fn child_projects(state: &State, project: &str) -> Vec<String> {
    annotation_patterns(state, project, CHILD_PROJECTS)
}

/// Returns the comma-separated glob patterns in an annotation of a project. A trusted project has the pattern `*`.
pub fn annotation_patterns(state: &State, project: &str, annotation: &str) -> Vec<String> {
    if is_trusted(state, project) {
        return vec!["*".to_owned()];
    }
    let key = state.control_key(Kind::AppProject, project);
    let Some(record) = state.object(&key).filter(|record| record.has_annotation(annotation)) else {
        return Vec::new();
    };
    patterns(&record.value(), annotation)
}

/// Returns the comma-separated glob patterns in an annotation of an AppProject manifest.
#[must_use]
pub fn patterns(project: &Value, annotation: &str) -> Vec<String> {
    let list = manifest::annotation(project, annotation).unwrap_or_default();
    list.split(',').map(str::trim).filter(|pattern| !pattern.is_empty()).map(str::to_owned).collect()
}
