//! Decides whether a resource that one Application is about to delete has moved to another Application on the same
//! cluster.
//!
//! A moved resource must not be deleted and recreated, even if the other Application is new and its manifests have not
//! been rendered yet.

use windlass_formats::time::Millis;
use windlass_model::{ids::NamespacedName, manifest::ResourceKey};

use crate::action::{Failure, FailureReason};

/// The delay before a deleted Application's resources are deleted. Renaming an Application deletes one and creates
/// another, in either order.
const RENAME_GRACE: Millis = Millis::from_secs(2);
/// The delay before a resource that may contain data is pruned. If a commit moves it to a new Application, the agent
/// learns of the removal first.
pub(crate) const DATA_MOVE_GRACE: Millis = Millis::from_secs(5);
/// The delay before an automatic prune. The agent learns that another Application cannot be rendered shortly after the
/// commit that broke it.
const RENDER_ERROR_GRACE: Millis = Millis::from_secs(1);

/// The state of the Application that is about to delete a resource.
#[derive(Clone, Copy, Debug)]
pub struct DeletingApplication {
    /// The time since the Application's desired state last changed.
    pub unchanged_for: Millis,
    /// The time since the deletion of the Application began, or `None` if it is not being deleted.
    pub deleting_for: Option<Millis>,
    /// Whether a user requested the sync or the deletion of the Application.
    pub is_requested: bool,
    /// Whether a user approved pruning for these manifests (`--approve-prune`).
    pub is_approved: bool,
    /// Whether the resource is a StatefulSet that deletes its claims with it.
    pub deletes_claims: bool,
}

impl DeletingApplication {
    fn deletes_data(self, object: &ResourceKey) -> bool {
        self.deletes_claims || may_hold_data(object)
    }
}

/// Another Application on the same cluster, to which the resource may have moved.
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
    /// The reason why this Application's current manifests are unknown, if they are.
    pub unknown_reason: Option<UnknownManifestsReason>,
}

/// The reason why an Application's current manifests are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownManifestsReason {
    /// The Application has never been rendered successfully.
    NeverRead,
    /// The Application's latest commit fails to render.
    Unreadable,
    /// The Application has the `skip-reconcile` annotation.
    LeftAlone,
    /// The Application was skipped or failed to render until a moment ago, and the hub may not have sent its new
    /// manifests yet.
    Resumed,
}

impl UnknownManifestsReason {
    // Keep these short: a status report truncates a long message in the middle, where the Application's name is.
    const fn as_str(self) -> &'static str {
        match self {
            Self::NeverRead => "which has never rendered successfully",
            Self::Unreadable => "whose latest commit fails to render",
            Self::LeftAlone => "which has the skip-reconcile annotation",
            Self::Resumed => "whose manifests have not arrived yet",
        }
    }
}

/// Whether another Application's manifests contain a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveCheck {
    Yes,
    No,
    /// Not known yet, for a temporary reason. Contains the message for the user.
    Unknown(String),
    /// Not known until a user fixes or resumes the other Application. Contains the message for the user.
    Perhaps(String),
}

impl MoveCheck {
    /// Returns the failure that blocks the deletion while the result is unknown. A manual sync fails if a user must
    /// intervene; every other deletion is retried.
    #[must_use]
    pub fn failure(self, leaver: DeletingApplication) -> Option<Failure> {
        match self {
            Self::Yes | Self::No => None,
            Self::Perhaps(message) if leaver.is_requested && leaver.deleting_for.is_none() => {
                Some(Failure::new(FailureReason::Rejected, message))
            }
            Self::Perhaps(message) | Self::Unknown(message) => Some(Failure::new(FailureReason::NotYet, message)),
        }
    }
}

/// Returns whether this Application and `other` use the same repository.
///
/// The hub sends each Application the name of one other Application in its repository whose manifests are unknown:
/// `told` for this one, and `other_was_told` for `other`. If several are unknown, all Applications get the same name,
/// except that Application itself.
#[must_use]
pub fn are_siblings(told: &str, other: &str, other_was_told: &str) -> bool {
    !told.is_empty() && (told == other || told == other_was_told)
}

/// Returns whether another Application's manifests contain the resource. `newcomers` lists the name and namespace of
/// each new Application that has not been rendered for this cluster yet.
#[must_use]
pub fn check_moved<'a>(
    object: &ResourceKey,
    leaver: DeletingApplication,
    neighbours: impl Iterator<Item = Neighbour<'a>>,
    newcomers: impl Iterator<Item = (&'a str, &'a str)>,
) -> MoveCheck {
    if let Some(why) = wait_for_new_application(object, leaver, newcomers) {
        return MoveCheck::Unknown(why);
    }
    let holds_data = leaver.deletes_data(object);
    let is_held = |ignorance: &UnknownManifestsReason, is_here: bool| match (ignorance, leaver.deleting_for) {
        // The Application's directory may have been renamed, which moves all its resources.
        (UnknownManifestsReason::NeverRead, Some(_)) => is_here || holds_data,
        (UnknownManifestsReason::NeverRead, None) => !leaver.is_approved || holds_data,
        (_, None) => !leaver.is_requested || holds_data,
        // The user chose to delete everything. Only data waits, because it may have moved to the Application that fails
        // to render.
        (UnknownManifestsReason::Unreadable | UnknownManifestsReason::Resumed, Some(_)) => holds_data,
        (UnknownManifestsReason::LeftAlone, Some(_)) => false,
    };
    let mut wanted = MoveCheck::No;
    for other in neighbours {
        match other.wants {
            Some(true) => return MoveCheck::Yes,
            None => {
                wanted = MoveCheck::Unknown(format!(
                    "the resource is not deleted yet: checking whether it has moved to Application {}",
                    other.name
                ))
            }
            Some(false) => {
                let is_here = !object.namespace.is_empty() && other.is_near;
                // An Application can stay skipped indefinitely, so only resources that may contain data wait for it.
                let moves = |why: &UnknownManifestsReason| {
                    other.is_sibling && (*why != UnknownManifestsReason::LeftAlone || holds_data)
                };
                let holds = |why: &UnknownManifestsReason| (is_here || moves(why)) && is_held(why, is_here);
                if let Some(why) = other.unknown_reason.filter(|why| wanted == MoveCheck::No && holds(why)) {
                    let mut message =
                        format!("the resource may have moved to Application {}, {}", other.name, why.as_str());
                    if leaver.is_requested && leaver.deleting_for.is_none() && !holds_data {
                        message.push_str(". To prune it anyway, sync with --approve-prune");
                    }
                    let passes = why == UnknownManifestsReason::Resumed;
                    wanted = if passes { MoveCheck::Unknown(message) } else { MoveCheck::Perhaps(message) };
                }
            }
        }
    }
    wanted
}

/// Returns a message if the deletion must wait because the resource may belong to a new Application.
fn wait_for_new_application<'a>(
    object: &ResourceKey,
    leaver: DeletingApplication,
    mut newcomers: impl Iterator<Item = (&'a str, &'a str)>,
) -> Option<String> {
    let is_early = match leaver.deleting_for {
        Some(ended) => ended < RENAME_GRACE,
        None if leaver.deletes_data(object) => leaver.unchanged_for < DATA_MOVE_GRACE,
        None => !leaver.is_requested && leaver.unchanged_for < RENDER_ERROR_GRACE,
    };
    if is_early {
        // The message is empty because this short delay is not worth reporting.
        return Some(String::new());
    }
    let is_near = |namespace: &str| object.namespace.is_empty() || namespace == object.namespace;
    let is_held = leaver.deleting_for.is_some() || leaver.deletes_data(object);
    let (name, _) = newcomers.find(|(_, namespace)| is_held && is_near(namespace))?;
    Some(format!(
        "the resource may have moved to the new Application {name}, which is not rendered yet; fix or delete \
             that Application"
    ))
}

/// Returns whether deleting the resource may destroy data that Git cannot restore. This applies to volumes, Namespaces,
/// CRDs and all custom resources.
#[must_use]
pub fn may_hold_data(object: &ResourceKey) -> bool {
    let is_built_in = !object.group.contains('.') || object.group.ends_with(".k8s.io");
    let is_listed = matches!(
        (object.group.as_str(), object.kind.as_str()),
        ("", "Namespace" | "PersistentVolume" | "PersistentVolumeClaim")
            | ("apiextensions.k8s.io", "CustomResourceDefinition")
    );
    is_listed || !is_built_in
}

/// Returns whether deleting the resource may destroy data, if only its key is known. A StatefulSet can delete its claims.
#[must_use]
pub fn may_own_data(object: &ResourceKey) -> bool {
    may_hold_data(object) || object.kind == "StatefulSet"
}

#[cfg(test)]
mod tests;
