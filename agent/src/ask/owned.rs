//! Checks whether an object belongs to an Application, directly or through a chain of `ownerReferences`.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::manifest::{self, ResourceKey, Scope};
use windlass_protocol::ask::{AskError, AskFailure};

use super::{ManagedObjects, RequestHandler, failure};
use crate::cluster::Target;

/// The maximum number of owner references to follow. Going from a Pod to its Deployment or CronJob takes two.
const LEVELS_MAX: usize = 5;

impl RequestHandler {
    /// Returns the live object if the Application manages it or one of its owners. Otherwise fails with `NotFound`.
    pub(super) async fn owned(&self, view: &ManagedObjects, key: &ResourceKey) -> Result<Value, AskError> {
        let live = self.fetch(key, None).await?.ok_or_else(|| not_ours(key))?;
        let (mut object, mut levels) = (live.clone(), 0);
        loop {
            if is_managed(view, &object) {
                return Ok(live);
            }
            let Some((owner, version)) = controller(&object).filter(|_| levels < LEVELS_MAX) else {
                return Err(not_ours(key));
            };
            let uid = owner_uids(&object);
            let Some(above) = self.fetch(&owner, Some(&version)).await? else { return Err(not_ours(key)) };
            if !uid.contains(json::text(&above, &["metadata", "uid"])) {
                return Err(not_ours(key));
            }
            (object, levels) = (above, levels + 1);
        }
    }

    /// Reads the live object with this key, or returns `None` if it does not exist.
    pub(super) async fn fetch(&self, key: &ResourceKey, version: Option<&str>) -> Result<Option<Value>, AskError> {
        let target = self.target(key, version).await?;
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

    /// Returns the objects of a kind in a namespace that the project permits; none if the kind is not served.
    pub(super) async fn list(
        &self,
        group: &str,
        kind: &str,
        namespace: &str,
        selector: &str,
    ) -> Result<Vec<Value>, AskError> {
        let discovery = self.discovery().await?;
        let Ok(resource) = discovery.find(group, kind, None) else { return Ok(Vec::new()) };
        let mut objects = self.port.list(resource, namespace, selector).await.map_err(|error| failure(&error))?;
        objects.retain(|object| self.scope.permitted.check_key(&ResourceKey::of(object)).is_ok());
        Ok(objects)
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

/// Returns the uids in an object's `ownerReferences`.
pub(super) fn owner_uids(object: &Value) -> BTreeSet<&str> {
    let owners = json::at(object, &["metadata", "ownerReferences"]).and_then(Value::as_array);
    owners.into_iter().flatten().map(|owner| json::text(owner, &["uid"])).filter(|uid| !uid.is_empty()).collect()
}

/// Returns the key and API version of an object's controlling owner, or else of its first owner.
fn controller(object: &Value) -> Option<(ResourceKey, String)> {
    let owners = json::at(object, &["metadata", "ownerReferences"])?.as_array()?;
    let controls = |owner: &&Value| owner.get("controller") == Some(&Value::Bool(true));
    let owner = owners.iter().find(controls).or_else(|| owners.first())?;
    let (group, version) = manifest::group_version(owner);
    let key = ResourceKey {
        group: group.to_owned(),
        kind: manifest::kind(owner).to_owned(),
        namespace: manifest::namespace(object).to_owned(),
        name: json::text(owner, &["name"]).to_owned(),
    };
    Some((key, version.to_owned()))
}

pub(super) fn not_ours(key: &ResourceKey) -> AskError {
    AskError::new(AskFailure::NotFound, format!("{key} does not exist or does not belong to this Application"))
}
