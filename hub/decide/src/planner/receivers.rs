//! Decides which objects the deletion of data must wait for, because the data may have moved to them.
//!
//! A resource reaches a cluster through one of its Applications, or through an Application that a parent or an
//! ApplicationSet has yet to create or change. Each of these is a [`Receiver`] until the hub knows its newest manifests.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    ids::NamespacedName,
    manifest,
    repository_url::RepositoryUrl,
    resource::{ApplicationSetSpec, ApplicationSource, ApplicationSpec, Destination, Kind, parse},
    sources,
};

use super::Applications;

/// The longest wait for a receiver that shares neither a repository nor a namespace with the data. Without this limit,
/// one tenant's slow repository would stop the prunes of all others.
const UNRELATED_WAIT_MAX: Duration = Duration::from_secs(15);

/// The location of data that is about to be deleted, and the repository of its manifest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The UID of the Cluster.
    pub cluster: String,
    /// The identity of the repository.
    pub repository: String,
    /// The destination namespace, or empty for the objects of the hub.
    pub namespace: String,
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
    /// This parent has yet to create or change it.
    UnsyncedBy(NamespacedName),
}

/// An Application or ApplicationSet whose newest manifests the hub does not know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receiver {
    pub key: ObjectKey,
    pub delay: Delay,
    pub reach: Reach,
    /// The identities of its repositories.
    pub repositories: Vec<String>,
    /// The destination namespace, or empty if it is unknown.
    pub namespace: String,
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

impl Receiver {
    /// Returns the event that data in `place` must still wait for, after it has already `waited`.
    #[must_use]
    pub fn awaited_in(&self, place: &Place, waited: Duration) -> Option<Awaited> {
        match &self.reach {
            Reach::AnyCluster => {}
            Reach::Cluster(cluster) if *cluster == place.cluster => {}
            Reach::Cluster(_) | Reach::Nowhere => return None,
        }
        let is_near = !self.namespace.is_empty() && self.namespace == place.namespace;
        if !is_near && !self.repositories.contains(&place.repository) {
            return (self.delay == Delay::Evaluating && waited < UNRELATED_WAIT_MAX).then_some(Awaited::Others);
        }
        Some(match &self.delay {
            Delay::UnsyncedBy(parent) => Awaited::Sync { parent: parent.clone(), child: self.key.clone() },
            Delay::Stopped => Awaited::Repair(self.key.clone()),
            Delay::Evaluating | Delay::EditedLater => Awaited::Evaluation(self.key.clone()),
        })
    }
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
    let inherited = state.object(&ObjectKey::application(parent)).map(|record| record.repository_identities());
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
        let repositories = literal_repositories(spec).unwrap_or_else(|| inherited.unwrap_or_default().to_vec());
        let namespace = json::text(spec, &["destination", "namespace"]).to_owned();
        Some(Receiver { key, delay: Delay::UnsyncedBy(parent.clone()), reach, repositories, namespace })
    };
    target.iter().filter_map(receiver).collect()
}

/// Returns the identities of the repositories in an Application's spec or template, or `None` if one is missing or templated.
#[must_use]
pub fn literal_repositories(spec: &Value) -> Option<Vec<String>> {
    let identity = |source: &Value| {
        let url = json::text(source, &["repoURL"]);
        (!url.is_empty() && !url.contains("{{")).then(|| RepositoryUrl::new(url).identity())
    };
    sources::of(spec).iter().map(identity).collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())
}

#[cfg(test)]
mod tests;
