//! Checks whether an object belongs to an Application, directly or through a chain of `ownerReferences`.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::manifest::{ResourceKey, Scope};
use windlass_protocol::ask::{AskError, AskFailure, RequestedApplication, ResourceSelection};

use super::{ManagedObjects, RequestHandler, failure};
use crate::cluster::{Dependent, Target};

/// The maximum number of owners that are read for one object. Going from a Pod to an operator's resource usually takes three.
const OWNERS_MAX: usize = 32;

/// The source of the objects that an Application manages.
#[derive(Clone, Copy)]
pub(super) enum Inventory<'a> {
    /// A view with all of them.
    Complete(&'a ManagedObjects),
    /// The executor, which is queried for each object.
    Executor(&'a RequestedApplication),
}

impl RequestHandler {
    /// Returns the live object if the Application manages it or one of its owners. Otherwise fails with `NotFound`, or with the
    /// reason why an owner cannot be read.
    pub(super) async fn owned(&self, view: &ManagedObjects, key: &ResourceKey) -> Result<Value, AskError> {
        self.owned_in(Inventory::Complete(view), key).await
    }

    /// Like [`Self::owned`], with any source of the managed objects.
    pub(super) async fn owned_in(&self, inventory: Inventory<'_>, key: &ResourceKey) -> Result<Value, AskError> {
        let live = self.fetch(key).await?.ok_or_else(|| not_ours(key))?;
        if self.is_in(inventory, &live).await? {
            return Ok(live);
        }
        let (mut pending, mut seen, mut first_error) = (owners(&live), BTreeSet::new(), None);
        while let Some((owner, owner_uid)) = pending.pop().filter(|_| seen.len() < OWNERS_MAX) {
            if !seen.insert(owner_uid.clone()) {
                continue;
            }
            match self.fetch(&owner).await.map(|found| found.filter(|found| uid(found) == owner_uid)) {
                Ok(Some(found)) => {
                    if self.is_in(inventory, &found).await? {
                        return Ok(live);
                    }
                    pending.extend(owners(&found));
                }
                Ok(None) => {}
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| not_ours(key)))
    }

    async fn is_in(&self, inventory: Inventory<'_>, object: &Value) -> Result<bool, AskError> {
        Ok(match inventory {
            Inventory::Complete(view) => is_managed(view, object),
            Inventory::Executor(of) => {
                is_managed(&self.view(of, ResourceSelection::of_keys([ResourceKey::of(object)])).await?, object)
            }
        })
    }

    /// Reads the live object with this key, or returns `None` if it does not exist.
    async fn fetch(&self, key: &ResourceKey) -> Result<Option<Value>, AskError> {
        let target = self.target(key, None).await?;
        self.port.get(&target).await.map_err(|error| failure(&error))
    }

    /// Returns the address of an object that the project permits. Every read and write of a single object starts here.
    pub(super) async fn target(&self, key: &ResourceKey, version: Option<&str>) -> Result<Target, AskError> {
        let discovery = self.discovery().await?;
        let resource = discovery.find(&key.group, &key.kind, version).map_err(|error| failure(&error))?.clone();
        let namespace = if resource.namespaced { key.namespace.clone() } else { String::new() };
        let scope = if resource.namespaced { Scope::Namespaced } else { Scope::Cluster };
        let (group, kind) = (resource.group.clone(), resource.kind.clone());
        let found = ResourceKey { group, kind, namespace: namespace.clone(), name: key.name.clone() };
        let checked = self.scope.permitted.check_object(&found, scope);
        checked.map_err(|denied| AskError::new(AskFailure::Forbidden, denied.to_string()))?;
        Ok(Target { resource, namespace, name: key.name.clone() })
    }
}

/// Returns whether the Application directly manages this live object, matched by key and uid.
pub(super) fn is_managed(view: &ManagedObjects, object: &Value) -> bool {
    let managed = view.get(&ResourceKey::of(object)).filter(|managed| managed.ours);
    let known = managed.and_then(|managed| managed.live.as_ref());
    known.is_some_and(|known| windlass_engine::tracking::uid(known) == uid(object))
}

pub(super) fn uid(object: &Value) -> &str {
    json::text(object, &["metadata", "uid"])
}

/// Returns the key and uid of each owner of an object. The controller comes last, so that a stack yields it first.
fn owners(object: &Value) -> Vec<(ResourceKey, String)> {
    let Dependent { namespace, mut owner_references, .. } = Dependent::of(object).unwrap_or_default();
    owner_references.sort_by_key(|owner| owner.controller);
    let owners = owner_references.into_iter().map(|owner| {
        let group = owner.group().to_owned();
        (ResourceKey { group, kind: owner.kind, namespace: namespace.clone(), name: owner.name }, owner.uid)
    });
    owners.collect()
}

pub(super) fn not_ours(key: &ResourceKey) -> AskError {
    AskError::new(AskFailure::NotFound, format!("{key} does not exist or does not belong to this Application"))
}
