//! Makes a parent the only owner of the fields that Git has, but that an import or a user wrote.
//!
//! Such an object is Synced, so no sync writes it, and a sync would only share its fields. A field that is removed from Git would
//! then stay. Invariant: a claim changes no value of a manifest.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use windlass_engine::{
    hook::{self, Role},
    prepare::prepare,
};
use windlass_formats::json as fields;
use windlass_hub_core::{ObjectKey, State, app_of_apps};
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::{self, FIELD_MANAGER},
    resource::Kind,
};
use windlass_protocol::message::Assignment;

use super::port::{self, HubApiAdapter};

/// The maximum number of objects that one parent claims before other Applications get a turn.
const CLAIMS_PER_TURN: usize = 64;

/// The objects of one parent that have fields of other writers.
#[derive(Debug, Default)]
pub(super) struct FieldClaims {
    /// For each object, a digest of the fields of its other writers.
    known: BTreeMap<ObjectKey, Digest>,
    /// The objects that have not been compared with `bundle` since those fields changed.
    due: BTreeSet<ObjectKey>,
    bundle: Option<Digest>,
    /// The objects whose claim has failed. They are due again in the parent's next turn.
    failed: BTreeSet<ObjectKey>,
}

impl FieldClaims {
    /// Notes the current version of an object.
    pub(super) fn note(&mut self, state: &State, parent: &NamespacedName, key: &ObjectKey, live: &Value) {
        let entries = fields::at(live, &["metadata", "managedFields"]).and_then(Value::as_array).into_iter().flatten();
        let is_foreign = |entry: &&Value| {
            let text = |field| fields::text(entry, &[field]);
            text("operation") == "Update" && text("manager") != FIELD_MANAGER && text("subresource").is_empty()
        };
        let foreign: Vec<&Value> = entries.filter(is_foreign).filter_map(|entry| entry.get("fieldsV1")).collect();
        if foreign.is_empty() || app_of_apps::tracker(state.control_namespace(), live).as_ref() != Some(parent) {
            return self.forget(key);
        }
        let digest = Digest::of(json!(foreign).to_string().as_bytes());
        if self.known.insert(key.clone(), digest) != Some(digest) {
            self.due.insert(key.clone());
        }
    }

    pub(super) fn forget(&mut self, key: &ObjectKey) {
        self.known.remove(key);
        self.due.remove(key);
        self.failed.remove(key);
    }

    /// Claims the fields that have the values of the parent's target. Returns whether more objects are due.
    pub(super) async fn run(&mut self, port: &HubApiAdapter, parent: &Assignment) -> bool {
        let Some(bundle) = parent.target.as_ref().map(|bundle| bundle.digest) else { return false };
        if self.bundle.replace(bundle) != Some(bundle) {
            self.due = self.known.keys().cloned().collect();
        }
        if self.due.is_empty() {
            self.due = std::iter::from_fn(|| self.failed.pop_first()).take(CLAIMS_PER_TURN).collect();
        }
        if self.due.is_empty() {
            return false;
        }
        // The reconciler reports and retries a bundle that cannot be read.
        let Ok(manifests) = port.bundles.manifests(&bundle).await else { return false };
        let turn: BTreeSet<ObjectKey> = std::iter::from_fn(|| self.due.pop_first()).take(CLAIMS_PER_TURN).collect();
        let state = port.replica.state();
        for object in manifests.iter().filter(|it| hook::role(*it) == Role::Resource) {
            let Some(kind) = Kind::of(manifest::api_version(object), manifest::kind(object)) else { continue };
            let namespace = Some(manifest::namespace(object)).filter(|own| !own.is_empty());
            let key = ObjectKey::new(kind, namespace.unwrap_or(&parent.namespace), manifest::name(object));
            if !turn.contains(&key) || !app_of_apps::is_hub_object(object, &parent.namespace, state.control_namespace())
            {
                continue;
            }
            let Some(live) = port::live(&port.sealer, &port.replica.state(), &key) else { continue };
            let wanted = prepare(object, &port::resource_key(&key), &parent.tracking_name);
            if let Err(failure) = port.api.claim_for(&parent.application, &key, &live.object, &wanted).await {
                tracing::debug!(parent = %parent.application, object = %key, error = failure.message, "failed to claim fields; retrying");
                self.failed.insert(key);
            }
        }
        !self.due.is_empty()
    }
}
