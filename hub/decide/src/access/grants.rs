//! The rights of the writers that are not users: app-of-apps parents, ApplicationSets, fleet tokens and the Secret mirror.
//!
//! A parent has the RBAC permissions for the Applications, ApplicationSets and AppProjects that its project may contain.
//! Everything else is a [`ProjectGrant`], which a rule offers as an alternative to the permission that a user needs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::{
    command,
    glob::{self, Dialect},
};
use windlass_hub_core::{
    app_of_apps::{
        AUTHOR_ANNOTATION, Author, CHILD_PROJECTS, HUB_OBJECTS, KEPT_SETTINGS, annotation_patterns, binding,
        binding_of, is_hub_setting, is_trusted, limiting_project,
    },
    state::{ObjectKey, State},
};
use windlass_model::{
    ids::NamespacedName,
    manifest,
    permitted::{KindPattern, Permitted},
    resource::{AppProjectSpec, IN_CLUSTER_NAME, own_server},
    sops::{KEYS_ANNOTATION, SHARED_KEYS_ANNOTATION},
};

use super::{
    need::{Need, Resource},
    objects::scoped,
    sets,
};
use crate::{
    planner::adoption,
    projects::{self, ClusterEntry, ResolvedDestination},
};

/// The AppProject annotations that grant access outside the project.
pub const GRANT_ANNOTATIONS: [&str; 5] =
    [CHILD_PROJECTS, HUB_OBJECTS, KEPT_SETTINGS, KEYS_ANNOTATION, SHARED_KEYS_ANNOTATION];

/// The entry of an ApplicationSet's [`AUTHOR_ANNOTATION`] if a possible author could not adopt Applications.
pub(super) const NO_ADOPTION: &str = "no-adoption";
/// The start of the entry that names the project whose rights limit an ApplicationSet with an unknown author.
pub(super) const ASSUMED_PROJECT: &str = "project=";

/// Returns the entries of an ApplicationSet's [`AUTHOR_ANNOTATION`].
pub(super) fn author_limits(set: &Value) -> impl Iterator<Item = &str> {
    manifest::annotation(set, AUTHOR_ANNOTATION).unwrap_or_default().split(',')
}

/// Returns the project that limits an ApplicationSet, because one of its parents could have written it before the upgrade.
#[must_use]
pub fn assumed_project(set: &Value) -> Option<&str> {
    author_limits(set).find_map(|limit| limit.strip_prefix(ASSUMED_PROJECT))
}

/// Returns whether the audit log has not shown if a parent wrote an ApplicationSet.
pub(super) fn has_unknown_author(set: &Value) -> bool {
    Author::of(set) == Some(Author::Unknown) || assumed_project(set).is_some()
}

/// Returns whether an ApplicationSet itself shows that an administrator wrote its spec.
pub(super) fn has_administrators_spec(state: &State, set: &Value) -> bool {
    // Only an administrator can write a templated project.
    sets::projects(set).iter().any(|it| sets::is_template(it)) || adoption::is_by_administrator(state, set)
}

/// Returns the command with which an administrator lifts the limits of an older ApplicationSet.
pub(super) fn approval_command(key: &ObjectKey) -> String {
    command!(
        "kubectl --context windlass -n {} annotate applicationset {} {}-",
        key.name.namespace,
        key.name.name,
        AUTHOR_ANNOTATION
    )
    .to_string()
}

/// A right that a parent has through its project. No RBAC policy grants one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProjectGrant {
    /// Every parent has it, and so does the Secret mirror.
    Always,
    /// This project is the parent's own, or is listed in its `child-projects`.
    Project(String),
    /// This project is listed in the parent's `child-projects`.
    ChildProject(String),
    /// This name is listed in the parent's `hub-objects` or `kept-settings`.
    HubObject(String),
    /// The parent belongs to this project, whose Application has created the object.
    Creator(String),
    /// The parent's project has this entry in one of the [`GRANT_ANNOTATIONS`].
    Annotation(&'static str, String),
    /// The parent's project may deploy to every namespace of the hub that matches this pattern.
    Namespace(String),
    /// The parent's project does not restrict namespaced kinds.
    AllKinds,
    /// This parent tracks the object, or none does.
    Tracker(Option<NamespacedName>),
}

/// A principal that is not a user.
#[derive(Debug, PartialEq)]
pub(super) enum Delegate {
    Parent(Box<ParentGrants>),
    /// The mirror of the repository and cluster Secrets in the namespace that an administrator has chosen, and of the
    /// Secrets with these names.
    Mirror(BTreeSet<String>),
    /// An ApplicationSet. Its author had the permission to generate Applications in these projects and this namespace.
    Set {
        projects: Vec<String>,
        namespace: String,
        may_adopt: bool,
    },
    /// An agent with a fleet token for Clusters of this project whose names match this glob.
    FleetToken {
        project: String,
        name_pattern: String,
    },
}

/// A parent with the grants of its project.
#[derive(Debug, PartialEq)]
pub(super) struct ParentGrants {
    pub(super) name: NamespacedName,
    /// The parent's project, or `None` if the parent no longer exists.
    pub(super) project: Option<String>,
    /// The value that binds an object to this parent, if the parent exists.
    pub(super) binding: Option<String>,
    annotations: BTreeMap<&'static str, Vec<String>>,
    at_hub: Option<Permitted>,
    /// The grants that any writer of an ApplicationSet with an unknown author must have had.
    implied: Vec<ProjectGrant>,
}

impl ParentGrants {
    pub(super) fn of(state: &State, name: &NamespacedName) -> Self {
        let record = state.object(&ObjectKey::application(name));
        let (project, bound) = record.map(|record| (record.project(), binding(name, &record.uid))).unzip();
        Self { binding: bound, ..Self::of_project(state, name.clone(), project) }
    }

    /// Returns the grants that limit an ApplicationSet, if a parent wrote it or may have.
    ///
    /// The current grants cannot show that no parent could, because they may have been revoked since.
    pub(super) fn of_set(state: &State, set: &Value) -> Option<Self> {
        let name = binding_of(set).map_or_else(|| NamespacedName::new(state.control_namespace(), ""), |(name, _)| name);
        if let Some(project) = limiting_project(state, set) {
            return Some(Self::of_project(state, name, Some(project)));
        }
        if !has_unknown_author(set) || has_administrators_spec(state, set) {
            return None;
        }
        let own = sets::projects(set);
        let project = own.iter().find(|project| !is_trusted(state, project))?;
        let namespace = ProjectGrant::Namespace(manifest::namespace(set).to_owned());
        let implied = own.iter().cloned().map(ProjectGrant::Project).chain([namespace]).collect();
        Some(Self { implied, ..Self::of_project(state, name, Some(project.as_str())) })
    }

    fn of_project(state: &State, name: NamespacedName, project: Option<&str>) -> Self {
        let listed = |project| GRANT_ANNOTATIONS.map(|it| (it, annotation_patterns(state, project, it)));
        Self {
            name,
            project: project.map(str::to_owned),
            binding: None,
            annotations: project.into_iter().flat_map(listed).collect(),
            at_hub: project.and_then(|project| permitted_at_hub(state, project)),
            implied: Vec::new(),
        }
    }

    pub(super) fn is_of_tenant(&self) -> bool {
        self.at_hub.as_ref().is_some_and(|permitted| permitted.hub_namespace().is_some())
    }

    fn has(&self, grant: &ProjectGrant) -> bool {
        if self.implied.contains(grant) {
            return true;
        }
        let listed = |annotation: &str| self.annotations.get(annotation).into_iter().flatten();
        let lists = |annotation: &str, name: &str| {
            listed(annotation).any(|pattern| glob::matches(pattern, name, Dialect::Text))
        };
        match grant {
            ProjectGrant::Always => self.project.is_some(),
            ProjectGrant::Project(name) => {
                self.project.as_ref() == Some(name) || (!name.is_empty() && lists(CHILD_PROJECTS, name))
            }
            ProjectGrant::ChildProject(name) => lists(CHILD_PROJECTS, name),
            ProjectGrant::HubObject(name) => lists(HUB_OBJECTS, name) || lists(KEPT_SETTINGS, name),
            ProjectGrant::Creator(project) => self.project.as_ref() == Some(project),
            ProjectGrant::Annotation(annotation, pattern) => listed(annotation).any(|own| covers(own, pattern)),
            ProjectGrant::Namespace(pattern) => self.at_hub.as_ref().is_some_and(|own| {
                if is_literal(pattern) {
                    return own.permits_namespace(pattern) || own.hub_namespace() == Some(pattern.as_str());
                }
                own.namespaces.iter().any(|own| covers(own, pattern))
                    && !own.namespaces.iter().any(|own| own.starts_with('!'))
            }),
            ProjectGrant::AllKinds => self.at_hub.as_ref().is_some_and(|own| {
                let allows_all = |list: &[KindPattern]| list.iter().any(|it| it.group == "*" && it.kind == "*");
                own.namespace_allow.as_deref().is_none_or(allows_all) && own.namespace_deny.is_empty()
            }),
            ProjectGrant::Tracker(tracker) => tracker.as_ref().is_none_or(|tracker| *tracker == self.name),
        }
    }
}

impl Delegate {
    pub(super) fn has(&self, grant: &ProjectGrant) -> bool {
        match (self, grant) {
            (Self::Parent(parent), _) => parent.has(grant),
            (Self::Mirror(listed), ProjectGrant::HubObject(name)) => !is_hub_setting(name) || listed.contains(name),
            (Self::Mirror(_), _) => *grant == ProjectGrant::Always,
            (Self::Set { namespace, .. }, _) => matches!(grant, ProjectGrant::Namespace(name) if name == namespace),
            (Self::FleetToken { .. }, _) => false,
        }
    }

    pub(super) fn allows(&self, need: &Need) -> bool {
        let Need { resource, action, object } = need;
        match self {
            Self::Parent(parent) => {
                (*resource == Resource::Namespaces && action == "get" && *object == parent.name.namespace)
                    || grant_for(need).is_some_and(|grant| parent.has(&grant))
            }
            Self::Mirror(_) => false,
            Self::Set { projects, may_adopt, .. } => {
                *resource == Resource::Applications
                    && (action == "create" || (*may_adopt && (action == "update" || action == "delete")))
                    && resource.project_of(object).is_some_and(|project| projects.iter().any(|own| own == project))
            }
            Self::FleetToken { project, name_pattern } => {
                let name = object.rsplit('/').next().unwrap_or_default();
                *resource == Resource::Clusters
                    && action == "create"
                    && *object == scoped(project, &own_server(name))
                    && glob::matches(name_pattern, name, Dialect::Text)
            }
        }
    }
}

/// Returns the grant that gives a parent an RBAC permission. None lets it pass the gates of a rollout policy.
pub(super) fn grant_for(need: &Need) -> Option<ProjectGrant> {
    let project = || need.resource.project_of(&need.object).map(str::to_owned);
    match (need.resource, need.action.as_str()) {
        (_, "override" | "approve") => None,
        (Resource::Applications | Resource::ApplicationSets, _) => project().map(ProjectGrant::Project),
        (Resource::Projects, _) => project().map(ProjectGrant::ChildProject),
        (Resource::Namespaces, "get") => Some(ProjectGrant::Namespace(need.object.clone())),
        _ => None,
    }
}

fn permitted_at_hub(state: &State, project: &str) -> Option<Permitted> {
    let spec = AppProjectSpec::from_json(&projects::effective_spec(state, project)?)?;
    let ClusterEntry { project: scope, alias, .. } = ClusterEntry::stored(state, IN_CLUSTER_NAME);
    let destination = ResolvedDestination { project: scope, alias, ..ResolvedDestination::in_cluster() };
    Some(projects::permitted(project, &spec, &destination))
}

/// Returns whether the glob `own` certainly matches every name that `pattern` matches.
fn covers(own: &str, pattern: &str) -> bool {
    own == pattern
        || (is_literal(pattern) && glob::matches(own, pattern, Dialect::Text))
        || own.strip_suffix('*').is_some_and(|start| is_literal(start) && pattern.starts_with(start))
}

/// Returns whether a pattern is neither a glob nor a `/regular expression/`.
fn is_literal(pattern: &str) -> bool {
    !pattern.starts_with('/') && !pattern.contains(['*', '?', '[', '{', '\\'])
}
