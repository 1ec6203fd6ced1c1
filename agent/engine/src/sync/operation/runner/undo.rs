//! Records the changes that a rollback must undo, and adjusts the writes of a rollback.

use std::{collections::BTreeSet, mem};

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{ids::Digest, manifest::ResourceKey};

use super::{
    Runner,
    task::{Task, TaskWork},
};
use crate::{
    hook, quantity,
    resume::{Origin, RollbackChanges},
    sync::{comparison::placement, decision::rollback, inputs::live_cache::CacheLookup},
    tracking::Owner,
};

/// The path to the requested size of a PersistentVolumeClaim.
const SIZE: &[&str] = &["spec", "resources", "requests", "storage"];

impl Runner<'_> {
    /// Records the resources that a sync of an unverified bundle will create or take over, so that a rollback can undo
    /// this.
    pub(super) fn note_undo(&mut self, bundle: Digest, tasks: &[Task]) {
        let Some(to) = self.inputs.rules.rollback_target else { return };
        // A release that changes only the namespace has the same digest as its rollback target.
        let namespace = placement::namespace_being_left(self.inputs, self.record)
            .filter(|_| to == bundle && self.inputs.rules.keeps_data)
            .map(str::to_owned);
        if rollback::is_target(self.inputs, self.record, bundle) && (namespace.is_none() || self.record.undo.is_some())
        {
            return;
        }
        let new = RollbackChanges { to, created: BTreeSet::new(), has_hooks: false, namespace };
        self.record.update(|point| {
            let undo = point.undo.get_or_insert(new);
            let mut is_changed = false;
            for task in tasks {
                match &task.work {
                    TaskWork::Apply { .. } if matches!(self.cache.find(&task.key), CacheLookup::Absent) => {
                        is_changed |= undo.created.insert(ResourceKey::clone(&task.key));
                    }
                    TaskWork::Apply { .. }
                        if self.cache.get(&task.key).is_some_and(|live| live.owner != Owner::Ours) =>
                    {
                        point.adopted_after = Some(to);
                        is_changed |= point.resources.update(&task.key, |it| it.raise_origin(Origin::TakenOver));
                    }
                    TaskWork::Hook { manifest, .. } if hook::is_configuration_only(manifest) => {
                        is_changed |= !mem::replace(&mut undo.has_hooks, true);
                    }
                    TaskWork::Apply { .. } | TaskWork::Hook { .. } | TaskWork::Namespace(_) | TaskWork::Prune => {}
                }
            }
            is_changed
        });
    }

    /// Keeps the live size of a PersistentVolumeClaim during a rollback. A claim cannot shrink, and the API server's
    /// rejection would block the whole rollback.
    pub(super) fn keep_size(&self, key: &ResourceKey, object: &mut Value, live: &Value) {
        let bundle = rollback::digest(self.record.running.as_ref().map(|running| &running.bundle));
        let is_rollback = bundle == self.inputs.rules.rollback_target
            || bundle != rollback::digest(self.inputs.assignment.target.as_ref());
        if !is_rollback || !key.group.is_empty() || key.kind != "PersistentVolumeClaim" {
            return;
        }
        let wanted = json::at(object, SIZE).and_then(quantity::value);
        if let Some(size) = json::at(live, SIZE).filter(|size| quantity::value(size) > wanted) {
            json::set(object, SIZE, size.clone());
        }
    }
}
