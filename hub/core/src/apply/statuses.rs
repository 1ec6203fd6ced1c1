//! Stores a new status of an object, without parsing or serializing its metadata and spec.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::resource::AUTO_LABEL_CLUSTER_INFO_LABEL;

use super::Transaction;
use crate::{
    effect::{Change, ChangeType, Effect},
    state::{ObjectKey, ObjectRecord, PartialStatus, StatusBasis},
};

/// Returns the whole status of an object, or an empty one.
pub(super) fn whole_status(record: &ObjectRecord) -> Value {
    record.parsed_status().or_else(|| json::remove(&mut record.value(), &["status"])).unwrap_or_else(|| json!({}))
}

/// Returns the status of an object for an edit that needs neither its history nor its facts.
pub(super) fn partial_status(record: &ObjectRecord) -> PartialStatus<'_> {
    record.partial_status().unwrap_or_else(|| PartialStatus::complete(whole_status(record)))
}

impl Transaction {
    /// Edits the `status` of an object, if the object exists.
    pub(super) fn edit_status(&mut self, key: &ObjectKey, edit: impl FnOnce(&mut Value)) {
        let Some(record) = self.state.object(key).cloned() else { return };
        let mut status = PartialStatus::complete(whole_status(&record));
        edit(&mut status.value);
        self.put_status(key, &record, &status);
    }

    /// Stores `previous` with another status. The result is the same as that of [`Self::put`].
    pub(super) fn put_status(&mut self, key: &ObjectKey, previous: &Arc<ObjectRecord>, status: &PartialStatus<'_>) {
        self.put_status_text(key, previous, &status.to_text(), None);
    }

    /// Stores `previous` with a serialized status, which was built from `basis`.
    pub(super) fn put_status_text(
        &mut self,
        key: &ObjectKey,
        previous: &Arc<ObjectRecord>,
        text: &str,
        basis: Option<StatusBasis>,
    ) {
        let revision = self.state.meta.revision.next();
        // The version label of a Cluster follows its status.
        let keeps_head = !previous.labels.contains_key(AUTO_LABEL_CLUSTER_INFO_LABEL) && !self.unfinished.contains(key);
        if keeps_head && previous.status_text() == Some(text) && !self.touched.contains(key) {
            return previous.set_status_basis(basis);
        }
        let Some(object) = previous.with_status(text, revision).filter(|_| keeps_head).map(Arc::new) else {
            let mut value = previous.value();
            json::set(&mut value, &["status"], serde_json::from_str(text).unwrap_or_default());
            return self.put(key, value, previous.sealed.clone());
        };
        object.set_status_basis(basis);
        self.put_revision(key, previous, object);
    }

    /// Sends a watch event for an object of which only the computed status has changed.
    pub(super) fn raise_resource_version(&mut self, key: &ObjectKey, previous: &Arc<ObjectRecord>) {
        if let Some(object) = previous.with_revision(self.state.meta.revision.next()) {
            self.put_revision(key, previous, Arc::new(object));
        } else {
            self.touched.insert(key.clone());
            self.put(key, previous.value(), previous.sealed.clone());
        }
    }

    fn put_revision(&mut self, key: &ObjectKey, previous: &Arc<ObjectRecord>, object: Arc<ObjectRecord>) {
        let revision = object.revision;
        self.touched.remove(key);
        self.state.meta.revision = revision;
        self.state.insert_object(key.clone(), Arc::clone(&object));
        let (change, previous) = (ChangeType::Modified, Some(Arc::clone(previous)));
        self.effects.push(Effect::Object(Change { change, key: key.clone(), revision, object, previous }));
    }
}
