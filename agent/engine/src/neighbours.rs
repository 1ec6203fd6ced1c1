//! Finds the other resources and Applications of a cluster that need a resource, as facts for [`crate::may_delete`].
//!
//! A moved resource must not be deleted and recreated, and a Namespace or CRD must not take other resources with it.
//! Whether a prune waits for an Application with unknown manifests is the hub's decision, which arrives in the rules.

use windlass_formats::time::Millis;
use windlass_model::{
    ids::NamespacedName,
    manifest::ResourceKey,
    resource::Kind,
    status::blocker::{Blocker, Reason},
};

/// The delay before a deleted Application's resources are deleted. Renaming an Application deletes one and creates
/// another, in either order.
const RENAME_GRACE: Millis = Millis::from_secs(2);
/// The delay before a resource that may contain data is pruned. If a commit moves it to a new Application, the agent
/// learns of the removal first.
pub(crate) const DATA_MOVE_GRACE: Millis = Millis::from_secs(5);
/// The delay before any other prune, in which the assignments and rules of the same commit arrive.
const MOVE_GRACE: Millis = Millis::from_secs(1);
/// The longest time for which a deleted Application keeps a resource without data for one that has never rendered.
const STATELESS_WAIT_MAX: Millis = Millis::from_secs(3600);

/// The state of the Application that is about to delete a resource.
#[derive(Clone, Copy, Debug)]
pub struct DeletingApplication {
    /// The time since the Application's desired state last changed.
    pub unchanged_for: Millis,
    /// The time since the deletion of the Application began, or `None` if it is not being deleted.
    pub deleting_for: Option<Millis>,
    /// Whether the resource may contain data.
    pub deletes_data: bool,
}

/// An Application on the same cluster that may need the resource.
#[derive(Clone, Copy, Debug)]
pub struct Neighbour<'a> {
    pub name: &'a NamespacedName,
    /// Whether this Application deploys to the resource's namespace or has resources there.
    pub is_near: bool,
    /// Whether both Applications use the same repository, so that one commit can move the resource between them.
    pub is_sibling: bool,
    /// Whether this Application's manifests contain the resource, or one that would be deleted with it. `None` while
    /// the manifests are loading.
    pub wants: Option<bool>,
    /// A resource of this Application that is no longer in Git, still exists, and would be deleted with the resource.
    pub keeps: Option<&'a ResourceKey>,
    /// The reason why this Application's current manifests are unknown, if they are.
    pub unknown_reason: Option<UnknownManifestsReason>,
}

/// The reason why an Application's current manifests are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownManifestsReason {
    // Keep the messages short: a status report truncates a long one in the middle, where the Application's name is.
    #[error("which has never rendered successfully")]
    NeverRendered,
    #[error("whose latest commit fails to render")]
    RenderFailure,
    /// The Application was skipped or failed to render until a moment ago.
    #[error("whose manifests have not arrived yet")]
    Resumed,
}

/// The way in which an Application gives up a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    Delete,
    /// The resource stays without its tracking metadata, because manifests in Git still need it.
    Untrack,
}

/// The reason why a resource cannot be deleted yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The other changes of the same commit may still arrive. This short delay is not worth a message.
    #[error("")]
    Grace,
    #[error("the resource is not deleted yet: checking whether it has moved to Application {0}")]
    Loading(NamespacedName),
    #[error("the resource may have moved to Application {0}, whose manifests are still downloading")]
    Downloading(NamespacedName),
    #[error("the resource may have moved to Application {0}, {1}")]
    UnknownManifests(NamespacedName, UnknownManifestsReason),
    #[error(
        "the resource may have moved to the new Application {0}, which is not rendered yet; fix or delete that Application"
    )]
    NewApplication(String),
    #[error("its deletion would also delete {1}, which Application {0} has not pruned; prune or delete that resource")]
    KeptResource(NamespacedName, Box<ResourceKey>),
}

impl Obstacle {
    pub(crate) const fn is_content(&self) -> bool {
        matches!(self, Self::KeptResource(..))
    }

    pub(crate) fn blocker(&self, reason: Reason) -> Blocker {
        let blocker = Blocker::new(reason, self.to_string());
        match self {
            Self::Loading(name)
            | Self::Downloading(name)
            | Self::UnknownManifests(name, _)
            | Self::KeptResource(name, _) => blocker.caused_by(Kind::Application.info().name, name),
            Self::Grace | Self::NewApplication(_) => blocker,
        }
    }
}

/// Returns whether this Application and `other` use the same repository.
///
/// The hub sends each Application the name of one other Application in its repository whose manifests are unknown:
/// `sibling` to this one, and `others_sibling` to `other`. If several are unknown, all Applications get the same name,
/// except that Application itself.
#[must_use]
pub fn are_siblings(sibling: &str, other: &str, others_sibling: &str) -> bool {
    !sibling.is_empty() && (sibling == other || sibling == others_sibling)
}

/// Returns how an Application may give up `object`. `newcomers` lists the name and namespace of each new Application
/// that has not been rendered for this cluster yet.
///
/// # Errors
/// Returns the first reason why the resource must stay as it is for now.
pub fn inspect<'a>(
    object: &ResourceKey,
    owner: DeletingApplication,
    neighbours: impl Iterator<Item = Neighbour<'a>>,
    mut newcomers: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<Disposal, Obstacle> {
    let (waited, grace) = match owner.deleting_for {
        Some(deleting_for) => (deleting_for, RENAME_GRACE),
        None => (owner.unchanged_for, if owner.deletes_data { DATA_MOVE_GRACE } else { MOVE_GRACE }),
    };
    if waited < grace {
        return Err(Obstacle::Grace);
    }
    let is_near = |namespace: &str| object.namespace.is_empty() || namespace == object.namespace;
    if let Some((name, _)) = newcomers.find(|(_, namespace)| owner.deleting_for.is_some() && is_near(namespace)) {
        return Err(Obstacle::NewApplication(name.to_owned()));
    }
    let mut obstacle = None;
    for other in neighbours {
        match other.wants {
            Some(true) => return Ok(Disposal::Untrack),
            None => obstacle = Some(Obstacle::Loading(other.name.clone())),
            Some(false) => obstacle = obstacle.or_else(|| other.obstacle(object, owner)),
        }
    }
    obstacle.map_or(Ok(Disposal::Delete), Err)
}

impl Neighbour<'_> {
    /// Returns why `object` must stay, although the known manifests of this Application do not need it.
    fn obstacle(&self, object: &ResourceKey, owner: DeletingApplication) -> Option<Obstacle> {
        if owner.deleting_for.is_none() || self.keeps.is_some() {
            return self.keeps.map(|kept| Obstacle::KeptResource(self.name.clone(), Box::new(kept.clone())));
        }
        // The hub searches no receiver for a user's deletion. The Application's directory may have been renamed, which
        // moves all its resources to an Application that has never rendered.
        let (reason, is_near) = (self.unknown_reason?, self.is_near && !object.namespace.is_empty());
        let may_receive = (owner.deletes_data && (is_near || self.is_sibling))
            || (is_near
                && reason == UnknownManifestsReason::NeverRendered
                && owner.deleting_for < Some(STATELESS_WAIT_MAX));
        may_receive.then(|| Obstacle::UnknownManifests(self.name.clone(), reason))
    }
}

#[cfg(test)]
mod tests;
