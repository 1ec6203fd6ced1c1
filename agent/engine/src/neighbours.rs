//! Finds the other resources and Applications of a cluster that need a resource, as facts for [`crate::may_delete`].
//!
//! A moved resource must not be deleted and recreated, and a Namespace or CRD must not take other resources with it.
//! This module reads only the agent's own bundles. The hub alone decides whether a receiver is unknown.

use windlass_model::{
    ids::NamespacedName,
    manifest::ResourceKey,
    resource::Kind,
    status::blocker::{Blocker, Reason},
};

/// An Application on the same cluster that may need the resource.
#[derive(Clone, Copy, Debug)]
pub struct Neighbour<'a> {
    pub name: &'a NamespacedName,
    /// Whether this Application's manifests contain the resource, or one that would be deleted with it. `None` while
    /// the manifests are loading.
    pub wants: Option<bool>,
    /// A resource of this Application that is no longer in Git, still exists, and would be deleted with the resource.
    pub keeps: Option<&'a ResourceKey>,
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
    #[error("the resource is not deleted yet: checking whether it has moved to Application {0}")]
    Loading(NamespacedName),
    #[error("the resource may have moved to Application {0}, whose manifests are still downloading")]
    Downloading(NamespacedName),
    #[error("its deletion would also delete {1}, which Application {0} has not pruned; prune or delete that resource")]
    KeptResource(NamespacedName, Box<ResourceKey>),
}

impl Obstacle {
    pub(crate) const fn is_content(&self) -> bool {
        matches!(self, Self::KeptResource(..))
    }

    pub(crate) fn blocker(&self, reason: Reason) -> Blocker {
        let (Self::Loading(name) | Self::Downloading(name) | Self::KeptResource(name, _)) = self;
        Blocker::new(reason, self.to_string()).caused_by(Kind::Application.info().name, name)
    }
}

/// Returns how an Application may give up a resource.
///
/// # Errors
/// Returns a reason why the resource must stay as it is for now.
pub fn inspect<'a>(neighbours: impl Iterator<Item = Neighbour<'a>>) -> Result<Disposal, Obstacle> {
    let mut found = Ok(Disposal::Delete);
    for other in neighbours {
        match (other.wants, other.keeps) {
            (Some(true), _) => return Ok(Disposal::Untrack),
            (None, _) => found = Err(Obstacle::Loading(other.name.clone())),
            (Some(false), Some(kept)) if found.is_ok() => {
                found = Err(Obstacle::KeptResource(other.name.clone(), Box::new(kept.clone())));
            }
            (Some(false), _) => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_manifests_take_precedence_over_loading_ones_and_over_kept_contents() {
        let name = NamespacedName::new("argocd", "other");
        let kept = ResourceKey::default();
        let with = |wants| Neighbour { name: &name, wants, keeps: None };
        let keeping = Neighbour { keeps: Some(&kept), ..with(Some(false)) };
        for (neighbours, expected) in [
            ([with(None), with(Some(true))], Ok(Disposal::Untrack)),
            ([keeping, with(Some(true))], Ok(Disposal::Untrack)),
            ([with(None), keeping], Err(Obstacle::Loading(name.clone()))),
            ([keeping, with(Some(false))], Err(Obstacle::KeptResource(name.clone(), kept.clone().into()))),
            ([with(Some(false)); 2], Ok(Disposal::Delete)),
        ] {
            assert_eq!(inspect(neighbours.into_iter()), expected);
        }
    }
}
