//! Patches or deletes a single object for `windlass app patch-resource` and `windlass app delete-resource`.

use serde_json::{Value, json};
use windlass_engine::Propagation;
use windlass_protocol::{
    ask::{AskError, AskFailure, ObjectChange},
    json,
    manifest::ResourceKey,
};

use super::{ManagedObjects, RequestHandler, failure, redacted};
use crate::cluster::{DeleteOptions, Write, WriteOptions};

impl RequestHandler {
    /// Patches or deletes an object of the Application. The write is conditional on the uid whose ownership was
    /// checked.
    pub(super) async fn change(
        &self,
        view: &ManagedObjects,
        key: &ResourceKey,
        change: &ObjectChange,
    ) -> Result<(), AskError> {
        let live = self.owned(view, key).await?;
        let uid = json::text(&live, &["metadata", "uid"]);
        let target = self.target(key, None).await?;
        let read = |patch: &str| -> Result<Value, AskError> {
            let invalid = |error: serde_json::Error| {
                AskError::new(AskFailure::Invalid, format!("the patch is not valid JSON: {error}"))
            };
            serde_json::from_str(patch).map_err(invalid)
        };
        let bound = |patch: &str| -> Result<Value, AskError> {
            let mut patch = read(patch)?;
            json::set(&mut patch, &["metadata", "uid"], Value::from(uid));
            Ok(patch)
        };
        let options = WriteOptions::default();
        let done = match change {
            ObjectChange::Delete { orphan, force } => {
                let propagation = match (orphan, force) {
                    (true, _) => Propagation::Orphan,
                    (false, true) => Propagation::Background,
                    (false, false) => Propagation::Foreground,
                };
                let options = DeleteOptions { propagation, uid: Some(uid.to_owned()), at_once: *force };
                self.port.delete(&target, &options).await.map(drop)
            }
            ObjectChange::Merge { patch } => {
                self.port.write(&target, Write::Merge(&bound(patch)?), options).await.map(drop)
            }
            ObjectChange::Strategic { patch } => {
                self.port.write(&target, Write::Strategic(&bound(patch)?), options).await.map(drop)
            }
            ObjectChange::Operations { patch } => {
                let mut operations = vec![json!({"op": "test", "path": "/metadata/uid", "value": uid})];
                match read(patch)? {
                    Value::Array(given) => operations.extend(given),
                    _ => {
                        return Err(AskError::new(
                            AskFailure::Invalid,
                            "invalid JSON patch: expected an array of operations",
                        ));
                    }
                }
                self.port.write(&target, Write::Operations(&Value::Array(operations)), options).await.map(drop)
            }
        };
        let patch = match change {
            ObjectChange::Delete { .. } => Value::Null,
            ObjectChange::Merge { patch } | ObjectChange::Strategic { patch } | ObjectChange::Operations { patch } => {
                read(patch)?
            }
        };
        done.map_err(|error| redacted(failure(&error), key, &[&live, &patch]))
    }
}
