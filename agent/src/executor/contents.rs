//! Looks for the data that Kubernetes would delete with a Namespace, CRD or volume, and that its deletion does not cover.
//!
//! Invariant: a kind that cannot be listed counts as such data.

use std::sync::Arc;

use serde_json::Value;
use windlass_engine::{
    Customizations, Failure, FailureReason, Metadata as _, Packed, claims::ClaimSeries, options::SyncOptions, prune,
    tracking,
};
use windlass_formats::json;
use windlass_model::{
    data_kinds::{is_claim, is_volume},
    manifest::{ResourceKey, kinds::is_custom_group},
};

use super::perform::failure;
use crate::cluster::{ClusterError, ClusterPort, Discovery, Freshness, ResourceType, Target};

/// The longest chain of owners that is followed. A Pod's claim is three steps from its CronJob.
const OWNERS_MAX: usize = 8;

/// The data that one deletion may take with a Namespace.
#[derive(Debug)]
pub(super) struct ContentsCheck {
    /// The tracking name of the Application, if it is deleted with all its resources. A prune covers none of them.
    pub(super) deleted_application: Option<String>,
    /// The claims of a deleted preview's StatefulSets.
    pub(super) own_claims: Vec<ClaimSeries>,
    pub(super) customizations: Arc<Customizations>,
}

impl ContentsCheck {
    /// Describes the first kind of data in `container` that must stay.
    ///
    /// # Errors
    /// Fails while the API server is unavailable.
    pub(super) async fn find_foreign(
        &self,
        port: &dyn ClusterPort,
        container: &ResourceKey,
        freshness: Freshness,
    ) -> Result<Option<String>, Failure> {
        let discovery = match port.discovery(freshness).await {
            Ok(discovery) => discovery,
            Err(error) => return unchecked("data", &error),
        };
        if is_volume(container) {
            return match bound_claim(port, &discovery, container).await {
                Ok(claim) => claim.map_or(Ok(None), |claim| self.describe_claim(&claim)),
                Err(error) => unchecked("the data of a claim", &error),
            };
        }
        for resource in self.kinds_in(&discovery, container) {
            match self.has_foreign(port, &discovery, container, resource).await {
                Ok(false) => {}
                // The objects are not named, because they may be another tenant's.
                Ok(true) => return Ok(Some(format!("its deletion would also delete other {}", resource.plural))),
                Err(error) if error.is_not_found() => {}
                Err(error) => return unchecked(&resource.plural, &error),
            }
        }
        Ok(None)
    }

    /// Describes a volume's claim, which stays. Fails while the same deletion has yet to delete the claim or to hand it over.
    fn describe_claim(&self, claim: &Value) -> Result<Option<String>, Failure> {
        let may_go = prune::delete_permission(claim, &SyncOptions::default()) != prune::DeletionPermission::Kept;
        if may_go && self.is_deleted(claim) {
            return Err(Failure::new(FailureReason::NotYet, ""));
        }
        Ok(Some("a claim that stays is bound to the volume".to_owned()))
    }

    /// Returns the kind that a CRD defines, or the kinds with data that a Namespace can contain.
    fn kinds_in<'a>(&self, discovery: &'a Discovery, container: &ResourceKey) -> Vec<&'a ResourceType> {
        if !container.group.is_empty() {
            let defined = container.name.split_once('.');
            return discovery.preferred().filter(|it| defined == Some((&*it.plural, &*it.group))).collect();
        }
        let is_data = |resource: &&ResourceType| {
            let key =
                ResourceKey { group: resource.group.clone(), kind: resource.kind.clone(), ..ResourceKey::default() };
            // A kind that cannot be watched, such as metrics, stores nothing.
            let is_stored = resource.watchable && is_custom_group(&key.group);
            resource.namespaced && (is_claim(&key) || (is_stored && self.customizations.data_kinds().contains(&key)))
        };
        discovery.preferred().filter(is_data).collect()
    }

    async fn has_foreign(
        &self,
        port: &dyn ClusterPort,
        discovery: &Discovery,
        container: &ResourceKey,
        resource: &ResourceType,
    ) -> Result<bool, ClusterError> {
        let is_namespace = container.group.is_empty();
        let namespace = if is_namespace { &*container.name } else { "" };
        let reduce = |object: Packed| if is_claim(&object.key()) { object } else { object.without_content() };
        let objects = port.list_packed(resource, namespace, "", reduce).await?;
        for object in objects.iter().filter(|object| !object.is_terminating()) {
            if !is_namespace || prune::outlives_application(object, &SyncOptions::default()) {
                return Ok(true);
            }
            let parsed = object.parse();
            let is_covered = if is_claim(&object.key()) {
                self.own_claims.iter().any(|series| series.contains(&parsed))
            } else {
                // Controllers create such objects for every Pod. A custom owner in the Namespace is checked itself.
                let owner =
                    first_owner(&parsed).and_then(|it| discovery.find(it.group_version().0, it.kind(), None).ok());
                owner.is_some_and(|owner| owner.namespaced && (owner.kind == "Pod" || is_custom_group(&owner.group)))
            };
            if !is_covered && !self.goes_anyway(port, discovery, parsed).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_deleted(&self, object: &impl windlass_engine::Metadata) -> bool {
        self.deleted_application.as_deref().is_some_and(|name| tracking::tracked_by(object) == Some(name))
    }

    /// Returns whether an object, or an owner above it, is gone or is being deleted.
    async fn goes_anyway(
        &self,
        port: &dyn ClusterPort,
        discovery: &Discovery,
        mut object: Value,
    ) -> Result<bool, ClusterError> {
        for _ in 0..OWNERS_MAX {
            if object.is_terminating() || self.is_deleted(&object) {
                return Ok(true);
            }
            let Some(owner) = first_owner(&object) else { return Ok(false) };
            let Ok(resource) = discovery.find(owner.group_version().0, owner.kind(), None) else { return Ok(false) };
            let namespace = if resource.namespaced { object.namespace() } else { "" }.to_owned();
            let (name, uid) = (json::text(owner, &["name"]).to_owned(), json::text(owner, &["uid"]).to_owned());
            match port.get(&Target { resource: resource.clone(), namespace, name }).await? {
                Some(found) if found.uid() == uid => object = found,
                Some(_) | None => return Ok(true),
            }
        }
        Ok(false)
    }
}

/// Returns the claim that is bound to a volume, unless it is gone or is being deleted.
async fn bound_claim(
    port: &dyn ClusterPort,
    discovery: &Discovery,
    volume: &ResourceKey,
) -> Result<Option<Value>, ClusterError> {
    let target = |kind: &str, namespace: &str, name: &str| {
        let resource = discovery.find("", kind, None)?.clone();
        Ok::<_, ClusterError>(Target { resource, namespace: namespace.to_owned(), name: name.to_owned() })
    };
    let live = port.get(&target(&volume.kind, "", &volume.name)?).await?.unwrap_or_default();
    let [namespace, name, uid] =
        ["namespace", "name", "uid"].map(|field| json::text(&live, &["spec", "claimRef", field]));
    if name.is_empty() {
        return Ok(None);
    }
    let claim = port.get(&target("PersistentVolumeClaim", namespace, name)?).await?;
    Ok(claim.filter(|claim| !claim.is_terminating() && (uid.is_empty() || claim.uid() == uid)))
}

fn first_owner(object: &Value) -> Option<&Value> {
    json::at(object, &["metadata", "ownerReferences"])?.as_array()?.first()
}

fn unchecked(plural: &str, error: &ClusterError) -> Result<Option<String>, Failure> {
    let outage = failure(error);
    if outage.reason == FailureReason::Unavailable {
        return Err(outage);
    }
    Ok(Some(format!("failed to check whether its deletion would also delete {plural}: {error}")))
}
