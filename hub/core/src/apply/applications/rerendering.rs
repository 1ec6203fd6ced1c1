//! Maintains the records of targets that an earlier Windlass version rendered. See [`crate::state::RenderingRecord`].

use std::sync::Arc;

use windlass_model::{
    application_status::ApplicationStatus,
    ids::{Digest, NamespacedName},
    resource::Kind,
    status::conditions::RENDERING_CHANGED,
};

use crate::{
    apply::{Transaction, within_limit},
    command::Rejection,
    feature::Feature,
    state::{AssignmentRecord, ObjectRecord, RenderingRecord, Rerendered},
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
        if self.state.has(Feature::WiderRenderingChecks) {
            self.mark_applications_outdated(previous);
        }
    }

    /// Marks the Applications without a target too, because the new version may render a commit that has failed. Records
    /// the manifests that only a condition has kept back.
    fn mark_applications_outdated(&mut self, previous: u32) {
        let mut records = Vec::new();
        for (key, object) in self.state.objects(Kind::Application, None) {
            let unmarked = RenderingRecord { uid: object.uid.clone(), version: previous, held: None };
            let mut record = self.state.rendering(&key.name, &object.uid).cloned().unwrap_or(unmarked);
            if !self.state.has_deferred_target(&key.name) {
                record.held = kept_back_bundle(object).or(record.held);
            }
            records.push((key.name.clone(), record));
        }
        for (application, record) in records {
            self.state.renderings.insert_mut(application, Arc::new(record));
        }
    }

    /// Returns whether an Application's record must stay outdated, whatever happens to its target.
    fn stays_outdated(&self, record: &RenderingRecord, assignment: &AssignmentRecord) -> bool {
        self.state.has(Feature::WiderRenderingChecks)
            && record.version < self.state.meta.version
            && self.state.awaits_agent_upgrade(&assignment.cluster)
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
        let is_deferred = assignment.target.as_ref().is_some_and(|target| record.held == Some(target.digest));
        if self.stays_outdated(&record, assignment) {
            let held = if is_deferred { record.held } else { None };
            self.state.renderings.insert_mut(application.clone(), Arc::new(RenderingRecord { held, ..record }));
        } else if is_deferred {
            self.state.renderings.insert_mut(application.clone(), Arc::new(RenderingRecord { version, ..record }));
        } else if record.version == version {
            self.state.renderings.remove_mut(application);
        }
    }

    /// Unblocks a target that only an upgrade had changed. Returns whether it was blocked.
    pub(in crate::apply) fn end_deferral(&mut self, application: &NamespacedName) -> bool {
        let Some(assignment) = self.state.assignment(application) else { return false };
        let record = self.state.rendering(application, &assignment.uid).cloned();
        let Some(record) = record.filter(|_| self.state.is_target_deferred(application, assignment)) else {
            return false;
        };
        if self.stays_outdated(&record, assignment) {
            self.state.renderings.insert_mut(application.clone(), Arc::new(RenderingRecord { held: None, ..record }));
        } else {
            self.state.renderings.remove_mut(application);
        }
        true
    }
}

/// Returns the manifests that wait since an upgrade to 0.3.0 or 0.4.0. Those releases stored them only in a condition.
fn kept_back_bundle(application: &ObjectRecord) -> Option<Digest> {
    if !application.status_flags().has_changed_rendering {
        return None;
    }
    let status = application.brief_status();
    let condition = ApplicationStatus::of(&status).conditions().find(|it| it.kind() == RENDERING_CHANGED)?;
    condition.message().rsplit_once("(bundle ")?.1.strip_suffix(')')?.parse().ok()
}
