//! Decides which objects the deletion of data must wait for, because the data may have moved to them.
//!
//! A resource reaches a cluster through one of its Applications, or through an Application that a parent or an
//! ApplicationSet has yet to create or change. Each of these is a [`Receiver`] until the hub knows its newest manifests.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde_json::Value;
use windlass_formats::{
    glob::{self, Dialect},
    json,
    time::Millis,
};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps};
use windlass_model::{
    application::project_or_default,
    application_status::ApplicationStatus,
    ids::NamespacedName,
    manifest,
    repository_url::RepositoryUrl,
    resource::{ApplicationSetSpec, ApplicationSource, ApplicationSpec, Destination, Kind, parse},
    sources,
    status::conditions::DELETION_PENDING,
};

use super::Applications;
use crate::projects::is_source_permitted;

/// The longest wait for a receiver that has another repository and may not deploy to the namespace of the data. Without
/// this limit, one tenant's slow repository would stop the prunes of all others.
const FOREIGN_WAIT_MAX: Duration = Duration::from_secs(15);
/// The longest time between the two halves of a move across repositories and destination namespaces. An object that was
/// already failing in the same way before that holds no data, or one abandoned Application would stop all prunes.
const MOVE_WINDOW: Duration = Duration::from_secs(24 * 3_600);

/// The location of data that is about to be deleted, and the repository of its manifest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The UID of the Cluster.
    pub cluster: String,
    /// The identity of the repository.
    pub repository: String,
    /// The destination namespace, or empty for the objects of the hub.
    pub namespace: String,
    /// The project of the Application that has the data.
    pub project: String,
    /// False for the objects of the hub, and for a child that its parent removes although it has no data.
    pub has_data: bool,
}

/// The clusters to which a receiver can deploy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// The receiver may create Applications.
    AnyCluster,
    /// The UID of its Cluster.
    Cluster(String),
    /// Its destination is not registered.
    Nowhere,
}

/// The reason why the manifests of a receiver are unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delay {
    /// A poll or a render is in progress.
    Evaluating,
    /// It is being evaluated for an edit that came after the removal. On a busy hub, such edits never end.
    EditedLater,
    /// It cannot be read or rendered, or is paused. Only a user or an outside service can end that.
    Stopped,
    /// Its newest commit cannot be rendered. Its agent knows that, and keeps the data of its repository and namespaces.
    Unrendered,
    /// This parent has yet to create or change it.
    UnsyncedBy(NamespacedName),
}

/// An Application or ApplicationSet whose newest manifests the hub does not know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receiver {
    pub key: ObjectKey,
    pub delay: Delay,
    pub reach: Reach,
    pub claim: Claim,
    /// The time for which it has been stopped in the same way, or zero.
    pub unchanged_for: Duration,
}

/// The places from which a receiver can take resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// The identities of its repositories.
    pub repositories: Vec<String>,
    /// The destination namespace, or empty if it is unknown.
    pub namespace: String,
    /// Patterns for the projects in which it, or an Application that it creates, deploys.
    pub projects: Vec<String>,
    /// Its project, if that forbids one of its repositories. It then holds only the data of that project, so that no
    /// tenant can stop another's prunes by naming their repository.
    pub denied_by: Option<String>,
}

impl Claim {
    /// Returns the claim of an Application's spec or template that has not passed the checks of `project`.
    #[must_use]
    pub fn of_spec(applications: &Applications, project: &str, spec: &Value) -> Self {
        let urls = sources::of(spec).iter().map(|source| json::text(source, &["repoURL"]));
        let namespace = json::text(spec, &["destination", "namespace"]).to_owned();
        let projects = vec![if is_literal(project) { project } else { "*" }.to_owned()];
        let mut claim = Self { namespace, projects, ..Self::default() };
        urls.for_each(|url| claim.add_repository(applications, project, url));
        claim
    }

    /// Turns the claim of an Application of `project` into that of a parent.
    pub fn extend_to_children(&mut self, state: &State, project: &str) {
        // All parents have the same namespace.
        self.namespace.clear();
        self.projects.extend(app_of_apps::child_projects(state, project));
    }

    /// Adds a repository, unless its URL is missing or templated.
    pub fn add_repository(&mut self, applications: &Applications, project: &str, url: &str) {
        if is_literal(url) {
            self.repositories.push(RepositoryUrl::new(url).identity());
            if applications.project(project).is_some_and(|own| !is_source_permitted(&own.source_repos, url)) {
                self.denied_by = Some(project.to_owned());
            }
        }
    }

    /// Returns whether the receiver has the repository or the namespace of the data.
    fn is_related(&self, applications: &Applications, place: &Place) -> bool {
        // The same commit may create the project.
        let lacks_project = || self.projects.iter().all(|project| applications.project(project).is_none());
        let is_near = !self.namespace.is_empty()
            && self.namespace == place.namespace
            && (self.may_deploy_to(applications, place) || lacks_project());
        (is_near || self.repositories.contains(&place.repository))
            && self.denied_by.as_ref().is_none_or(|project| *project == place.project)
    }

    /// Returns whether the receiver may deploy to the namespace of the data. It could then delete the data itself, so
    /// holding the data gives it no new power.
    fn may_deploy_to(&self, applications: &Applications, place: &Place) -> bool {
        let is_own = |project: &str| self.projects.iter().any(|it| glob::matches(it, project, Dialect::Text));
        is_own(&place.project) || applications.may_deploy(is_own, &place.cluster, &place.namespace)
    }
}

fn is_literal(url: &str) -> bool {
    !url.is_empty() && !url.contains("{{")
}

/// Returns the project that an Application's spec or template names.
#[must_use]
pub fn project_of(spec: &Value) -> &str {
    project_or_default(json::text(spec, &["project"]))
}

/// The event that a deletion waits for. It is displayed as a clause that follows "until".
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    Sync {
        parent: NamespacedName,
        child: ObjectKey,
    },
    Repair(ObjectKey),
    Evaluation(ObjectKey),
    /// The evaluation of objects that are not named, because they may belong to another tenant.
    Others,
}

impl fmt::Display for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sync { parent, child } => {
                write!(f, "Application {parent} has synced {child}, to which the resources may have moved")
            }
            Self::Repair(key) => {
                write!(f, "{key}, to which the resources may have moved, no longer fails or waits for a user")
            }
            Self::Evaluation(key) => {
                write!(f, "the hub has evaluated the newest commit for {key}, to which the resources may have moved")
            }
            Self::Others => f.write_str("the hub has checked whether the resources have moved to another Application"),
        }
    }
}

/// The duration of a deletion's wait so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waited {
    /// The time since the newest removal was found.
    pub newest: Duration,
    /// The time since the first removal that still waits was found, unless an earlier leader found it.
    pub first: Option<Duration>,
}

impl Receiver {
    /// Returns the event that data in `place` must still wait for.
    #[must_use]
    pub fn awaited_in(&self, applications: &Applications, place: &Place, waited: Waited) -> Option<Awaited> {
        match &self.reach {
            Reach::AnyCluster => {}
            Reach::Cluster(cluster) if *cluster == place.cluster => {}
            Reach::Cluster(_) | Reach::Nowhere => return None,
        }
        let event = match &self.delay {
            Delay::UnsyncedBy(parent) => Awaited::Sync { parent: parent.clone(), child: self.key.clone() },
            Delay::Stopped | Delay::Unrendered => Awaited::Repair(self.key.clone()),
            Delay::Evaluating | Delay::EditedLater => Awaited::Evaluation(self.key.clone()),
        };
        if self.claim.is_related(applications, place) {
            return Some(event).filter(|_| self.delay != Delay::Unrendered);
        }
        let before_removal = waited.first.map_or(Duration::ZERO, |first| self.unchanged_for.saturating_sub(first));
        let is_concurrent = self.delay != Delay::EditedLater && before_removal <= MOVE_WINDOW;
        if place.has_data && is_concurrent && self.claim.may_deploy_to(applications, place) {
            return Some(event);
        }
        (self.delay == Delay::Evaluating && waited.newest < FOREIGN_WAIT_MAX).then_some(Awaited::Others)
    }
}

/// Returns the time since a condition of an Application or ApplicationSet last changed, or zero if that is unknown.
#[must_use]
pub fn unchanged_for(record: &ObjectRecord, now: Millis) -> Duration {
    let object = record.value();
    let conditions = ApplicationStatus::of(&object).parse_conditions();
    let changed = conditions.iter().filter_map(|it| Millis::parse_rfc3339(it.last_transition_time.as_deref()?)).max();
    changed.map_or(Duration::ZERO, |at| Duration::from_secs(now.since(at).as_secs()))
}

/// Returns whether the status of an ApplicationSet says that a deletion waits.
#[must_use]
pub fn has_pending_deletion(set: &ObjectRecord) -> bool {
    let object = set.value();
    let conditions = ApplicationStatus::of(&object).conditions_json();
    conditions.iter().any(|it| json::text(it, &["reason"]) == DELETION_PENDING)
}

/// The part of a child's spec that determines which resources it deploys, and where.
#[derive(Debug, PartialEq, Eq)]
enum Deployed {
    Application(Vec<ApplicationSource>, Destination),
    Set(Box<ApplicationSetSpec>),
    Invalid(Value),
}

impl Deployed {
    fn of(kind: Kind, object: &Value) -> Self {
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let parsed = if kind == Kind::Application {
            let spec = parse::<ApplicationSpec>("spec", spec).ok().map(|parsed| parsed.value);
            spec.map(|spec| Self::Application(spec.all_sources().to_vec(), spec.destination))
        } else {
            parse::<ApplicationSetSpec>("spec", spec).ok().map(|parsed| Self::Set(Box::new(parsed.value)))
        };
        parsed.unwrap_or_else(|| Self::Invalid(spec.clone()))
    }
}

/// Returns the children that a parent creates, or whose sources or destination it changes, if it syncs `target`. `applied`
/// are the manifests of its last sync: a live child that differs from both has drifted, and receives nothing from a commit.
#[must_use]
pub fn unsynced_children(
    state: &State,
    applications: &Applications,
    parent: &NamespacedName,
    applied: &[Value],
    target: &[Value],
) -> Vec<Receiver> {
    let destination = state.assignment(parent).map_or("", |known| known.namespace.as_str());
    let key_of = |object: &Value| {
        let kind = Kind::of(manifest::api_version(object), manifest::kind(object))?;
        let namespace = Some(manifest::namespace(object)).filter(|own| !own.is_empty()).unwrap_or(destination);
        matches!(kind, Kind::Application | Kind::ApplicationSet)
            .then(|| ObjectKey::new(kind, namespace, manifest::name(object)))
    };
    let applied: BTreeMap<ObjectKey, &Value> = applied.iter().filter_map(|it| Some((key_of(it)?, it))).collect();
    let Some(own) = state.object(&ObjectKey::application(parent)) else { return Vec::new() };
    let own_project = project_or_default(own.project());
    let others = app_of_apps::child_projects(state, own_project);
    let receiver = |object: &Value| {
        let key = key_of(object)?;
        let wanted = Deployed::of(key.kind, object);
        let is_wanted = |other: &Value| Deployed::of(key.kind, other) == wanted;
        let live = state.object(&key).filter(|record| !record.deleting);
        if applied.get(&key).is_some_and(|it| is_wanted(it)) || live.is_some_and(|it| is_wanted(&it.value())) {
            return None;
        }
        let spec = if key.kind == Kind::Application { &["spec"][..] } else { &["spec", "template", "spec"] };
        let spec = json::at(object, spec).unwrap_or(&Value::Null);
        let reach = match &wanted {
            Deployed::Application(_, destination) => applications.reach(destination),
            Deployed::Set(_) | Deployed::Invalid(_) => Reach::AnyCluster,
        };
        // The parent's project limits a child that it may not create in another project.
        let is_allowed = |project: &&str| others.iter().any(|pattern| glob::matches(pattern, project, Dialect::Text));
        let project = Some(project_of(spec)).filter(is_allowed).unwrap_or(own_project);
        let mut claim = Claim::of_spec(applications, project, spec);
        if claim.repositories.len() < sources::of(spec).len().max(1) {
            claim.repositories.extend_from_slice(own.repository_identities());
        }
        if key.kind == Kind::Application && reach == Reach::AnyCluster {
            claim.extend_to_children(state, project);
        }
        Some(Receiver { key, delay: Delay::UnsyncedBy(parent.clone()), reach, claim, unchanged_for: Duration::ZERO })
    };
    target.iter().filter_map(receiver).collect()
}

#[cfg(test)]
mod tests;
