//! Decides which removed resources wait for a receiver: an Application with unknown manifests, to which they may have moved.
//!
//! Invariant: [`kept`] is the only rule. [Prunes](crate::planner::receivers) and
//! [deleted Applications](crate::agents::rules::deletion_waits) collect its facts. Later rollout steps inherit its result, and an
//! agent enforces it.

use windlass_protocol::rules::KeptResources;

/// A way in which resources can reach a receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    /// The resources are in its destination namespace.
    Namespace,
    /// The resources have no namespace, and its project permits them.
    ClusterScope,
    /// One change can reach both Applications, as through a shared repository.
    Source,
    /// Only its project permits the resources.
    Permission,
}

/// The reason why a receiver's manifests are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// They are being rendered or delivered.
    Arriving,
    /// The change that removed the resources has also broken or declared the receiver.
    SameChange,
    /// The receiver is new, and has an error.
    Refused,
    /// The agent has never had any.
    NeverLoaded,
    /// Any other cause, which may be much older than the removal.
    Standing,
}

/// Whether the previous owner and the receiver are previews of pull requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Previews {
    pub(crate) owner: bool,
    pub(crate) receiver: bool,
}

/// Returns the resources that wait, of those with this link to a receiver.
pub(crate) const fn kept(link: Link, doubt: Doubt, previews: Previews) -> Option<KeptResources> {
    use Doubt::{Arriving, NeverLoaded, Refused, SameChange, Standing};

    // Previews share their repository with many Applications and are often broken, so only a namespace counts.
    if previews.owner || previews.receiver {
        let is_linked = previews.owner != previews.receiver && matches!(link, Link::Namespace);
        return if is_linked { Some(KeptResources::Data) } else { None };
    }
    match (link, doubt) {
        (Link::Namespace | Link::ClusterScope, Arriving | Refused) => Some(KeptResources::All),
        (Link::Namespace, SameChange | NeverLoaded) | (Link::Source, Arriving | SameChange) => {
            Some(KeptResources::AllForAnHour)
        }
        (Link::Namespace, Standing)
        | (Link::Source, Refused | NeverLoaded | Standing)
        | (Link::ClusterScope, SameChange)
        | (Link::Permission, Arriving | SameChange) => Some(KeptResources::Data),
        // Something is always broken in a fleet, and it must not stop the prunes of all others.
        (Link::ClusterScope, NeverLoaded | Standing) | (Link::Permission, Refused | NeverLoaded | Standing) => None,
    }
}
