//! Maintains the records of targets that an earlier Windlass version rendered. See [`crate::state::RenderingRecord`].

use std::sync::Arc;

use windlass_model::ids::NamespacedName;

use crate::{
    apply::{Transaction, within_limit},
    command::Rejection,
    feature::Feature,
    state::{AssignmentRecord, RenderingRecord, Rerendered},
};

impl Transaction {
    /// Records that every existing target was rendered at state version `previous`. Called after the state version is
    /// raised.
    pub(in crate::apply) fn mark_targets_outdated(&mut self, previous: u32) {
        if previous >= self.state.meta.version || !self.state.has(Feature::DeferredRenderings) {
            return;
        }
        if self.state.assignments().any(|(_, record)| record.target.is_some()) {
            self.state.version_ends.insert_mut(previous, Arc::new(self.wall));
        }
        let unrecorded = self.state.assignments().filter(|(application, record)| {
            record.target.is_some() && self.state.rendering(application, &record.uid).is_none()
        });
        let unrecorded: Vec<_> = unrecorded.map(|(application, it)| (application.clone(), it.uid.clone())).collect();
        for (application, uid) in unrecorded {
            let record = RenderingRecord { uid, version: previous, held: None };
            self.state.renderings.insert_mut(application, Arc::new(record));
        }
    }

    /// Stores the planner's results. They arrive before the plans that carry the new targets.
    pub(in crate::apply) fn record_rerendered(&mut self, results: &[Rerendered]) -> Result<(), Rejection> {
        within_limit(results.len())?;
        for Rerendered { application, uid, version, held } in results {
            let is_outdated =
                |record: &&RenderingRecord| *version == self.state.meta.version && record.version < *version;
            let Some(record) = self.state.rendering(application, uid).filter(is_outdated).cloned() else { continue };
            let record = if held.is_some() {
                Some(RenderingRecord { held: *held, ..record })
            } else {
                // A target that an earlier upgrade blocked stays blocked.
                self.state.has_deferred_target(application).then_some(RenderingRecord { version: *version, ..record })
            };
            match record {
                Some(record) => self.state.renderings.insert_mut(application.clone(), Arc::new(record)),
                None => drop(self.state.renderings.remove_mut(application)),
            }
        }
        Ok(())
    }

    /// Blocks or unblocks automatic deployment when an Application that was rendered by an earlier version gets a new
    /// target.
    pub(in crate::apply) fn update_rendering(&mut self, application: &NamespacedName, assignment: &AssignmentRecord) {
        let Some(record) = self.state.rendering(application, &assignment.uid).cloned() else { return };
        let version = self.state.meta.version;
        if assignment.target.as_ref().is_some_and(|target| record.held == Some(target.digest)) {
            self.state.renderings.insert_mut(application.clone(), Arc::new(RenderingRecord { version, ..record }));
        } else if record.version == version {
            self.state.renderings.remove_mut(application);
        }
    }

    /// Unblocks a target that only an upgrade had changed. Returns whether it was blocked.
    pub(in crate::apply) fn end_deferral(&mut self, application: &NamespacedName) -> bool {
        self.state.has_deferred_target(application) && self.state.renderings.remove_mut(application)
    }
}
