//! Deletes and restores the Applications that an ApplicationSet no longer generates. A deletion must fit the deletion
//! budget or be approved, and can be undone for a while.
//!
//! ```text
//! Withdraw ─► Terminating: held, then unsent ──► tombstone: the agent deletes what runs ──► gone
//!                  │ Undelete                                                                │ Undelete
//!                  ▼                                                                         ▼
//!             as it was                                                   made again, released from its blobs
//! ```

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest,
    resource::{APPROVED_ANNOTATION, HELD_FINALIZER, Kind, RolloutCause, UNDELETED_ANNOTATION},
};

use crate::{
    apply::{Transaction, not_found, objects::json_of, within_limit},
    command::{BundleNotes, ENVELOPE_OBJECTS_MAX, Part, Rejection, TargetChange, Undeletion, Withdrawal, Write},
    deletion_safeguard::{self, SafeguardSettings},
    feature::Feature,
    legacy::MemberEvent,
    ownership::by_set,
    state::{ObjectKey, ObjectRecord, SetRecord, WITHDRAWAL_MEMORY, WithdrawnRecord},
};

/// The position of one command within a batch of deletions and moves that is approved as a whole.
pub(in crate::apply) struct WithdrawalScope<'a> {
    pub(in crate::apply) parts: &'a [Digest],
    pub(in crate::apply) part: u32,
    pub(in crate::apply) total: u64,
}

impl Transaction {
    pub(in crate::apply) fn withdraw(
        &mut self,
        key: &ObjectKey,
        uid: &str,
        scope: &WithdrawalScope<'_>,
        changes: &[Withdrawal],
    ) -> Result<(), Rejection> {
        within_limit(changes.len())?;
        let set = self.living_set(key, uid)?;
        let named = usize::try_from(scope.part).ok().and_then(|part| scope.parts.get(part));
        if named != Some(&deletion_safeguard::part(changes)) {
            return Err(Rejection::Invalid("the changes are not those that the part names".to_owned()));
        }
        // Skip Applications that a user has deleted, restored or detached since the planner read them.
        let owned = |change: &&Withdrawal| {
            let record =
                self.state.object(&application_key_in(key, &change.name)).filter(|record| record.uid == change.uid);
            record.is_some_and(|record| {
                let kept = change.body.is_none() && deletion_safeguard::is_undeleted(record);
                record.owners.contains(&set.uid) && !record.deleting && !kept
            })
        };
        let current: Vec<Withdrawal> = changes.iter().filter(owned).cloned().collect();
        if let Some(pause) = deletion_safeguard::pause(&self.state, key, &current) {
            return Err(Rejection::Precondition(format!("{key}: {pause}")));
        }
        let value = set.value();
        let approved = json::text(&value, &["metadata", "annotations", APPROVED_ANNOTATION])
            == deletion_safeguard::approval(scope.parts);
        if !approved {
            let objections = deletion_safeguard::approval_reasons(&self.state, key, &set, &current, scope.total);
            if !objections.is_empty() {
                let reasons = objections.join("; ");
                return Err(Rejection::Precondition(format!("{key} needs an approval: {reasons}")));
            }
        }
        let hold = SafeguardSettings::of(&self.state, &value).hold;
        let mut spent = 0;
        for change in &current {
            let runs = self.state.assignment(&application_key_in(key, &change.name).name).is_some();
            let counted = runs && !approved;
            spent += u64::from(counted);
            match &change.body {
                Some(body) => self.write(&replace(&application_key_in(key, &change.name), body.clone()))?,
                None => self.start_withdrawal(&application_key_in(key, &change.name), uid, counted, hold)?,
            }
        }
        if spent > 0 {
            let now = self.state.meta.now;
            self.edit_set(uid, |record| record.spend(now, spent));
        }
        Ok(())
    }

    /// Starts deleting an Application. Its resources keep running for the undelete period `hold`.
    fn start_withdrawal(&mut self, key: &ObjectKey, set: &str, counted: bool, hold: Millis) -> Result<(), Rejection> {
        let object = self.state.object(key).cloned().ok_or_else(|| not_found(key))?;
        let assignment = self.state.assignment(&key.name).map(|record| Box::new((**record).clone()));
        let at = self.state.meta.now;
        // An observed cluster keeps the resources anyway, and a hold could postpone the deletion until the mode has ended.
        let is_managed = assignment.as_ref().is_some_and(|record| !self.is_observed(&record.cluster));
        let held_until = (is_managed && hold > Millis(0)).then(|| at.plus(hold));
        let record = WithdrawnRecord {
            set: set.to_owned(),
            uid: object.uid.clone(),
            at,
            held_until,
            counted,
            body: object.body.serialized().to_owned(),
            assignment,
        };
        self.state.withdrawn.insert_mut(key.name.clone(), Arc::new(record));
        if held_until.is_some() {
            let mut value = object.value();
            let list = manifest::finalizers(&value).into_iter().chain([HELD_FINALIZER]).map(str::to_owned).collect();
            manifest::set_finalizers(&mut value, list);
            self.put(key, value, object.sealed.clone());
        }
        self.write(&Write::Delete { key: key.clone() })
    }

    /// Returns whether a deleted Application is in its undelete period, during which its resources keep running.
    pub(in crate::apply) fn is_held(&self, value: &Value) -> bool {
        manifest::finalizers(value).contains(&HELD_FINALIZER)
    }

    /// Returns the length of an Application's undelete period.
    pub(in crate::apply) fn held_for(&self, application: &NamespacedName) -> Millis {
        let record = self.state.withdrawn(application);
        record.map_or(Millis(0), |record| record.held_until.unwrap_or(record.at).since(record.at))
    }

    /// Continues the deletions whose undelete period has expired, and drops the records of Applications that are too
    /// old to restore.
    pub(in crate::apply) fn end_holds(&mut self) {
        let now = self.state.meta.now;
        let is_unsent = |name| self.state.has(Feature::DeletionRecords) && self.state.is_cancellable(name);
        let due = self.state.withdrawn.iter().filter(|&(name, record)| match record.held_until {
            Some(until) => until <= now && !self.state.is_deletion_restrained(name),
            None => record.at.plus(WITHDRAWAL_MEMORY) <= now && !is_unsent(name),
        });
        let due = due.take(ENVELOPE_OBJECTS_MAX);
        let due: Vec<_> = due.map(|(name, record)| (name.clone(), Arc::clone(record))).collect();
        for (name, record) in due {
            if record.held_until.is_none() {
                self.state.withdrawn.remove_mut(&name);
                continue;
            }
            self.state
                .withdrawn
                .insert_mut(name.clone(), Arc::new(WithdrawnRecord { held_until: None, ..(*record).clone() }));
            let object = self.state.object(&ObjectKey::application(&name)).filter(|object| object.uid == record.uid);
            if let Some(object) = object.cloned() {
                self.end_undelete_period(&ObjectKey::application(&name), &object);
            }
        }
    }

    /// Ends an Application's undelete period, so that its deletion continues normally.
    pub(in crate::apply) fn end_undelete_period(&mut self, key: &ObjectKey, object: &ObjectRecord) {
        let mut value = object.value();
        without_hold(&mut value);
        // This cannot be rejected: the object exists, and its JSON was produced here.
        let _ = self.write(&replace(key, value.to_string()));
    }

    pub(in crate::apply) fn undelete(
        &mut self,
        key: &ObjectKey,
        uid: &str,
        applications: &[Undeletion],
        (rollout, rollout_uid): (&NamespacedName, &str),
    ) -> Result<(), Rejection> {
        within_limit(applications.len())?;
        self.living_set(key, uid)?;
        let mut changes = Vec::new();
        for one in applications {
            let application = application_key_in(key, &one.name);
            let by_person = !one.uid.is_empty();
            let moves = !by_person && self.state.has(Feature::MovesBetweenSets);
            let record = self.state.withdrawn(&application.name).filter(|record| record.set == uid || moves).cloned();
            match (self.state.object(&application).cloned(), record) {
                (Some(object), Some(record)) if object.uid == record.uid && self.is_held(&object.value()) => {
                    self.restore(&application, &object, (record.set != uid).then(|| by_set(key, uid)), by_person);
                }
                (Some(object), _) if self.state.has(Feature::DeletionRecords) => {
                    let is_own = object.owners.iter().any(|owner| owner == uid);
                    let may_cancel = match by_person {
                        true => is_own && self.state.cancel_refusal(&application.name).is_none(),
                        false => self.state.may_set_cancel(&application.name),
                    };
                    if may_cancel {
                        self.restore(&application, &object, (!is_own).then(|| by_set(key, uid)), by_person);
                    }
                }
                (None, Some(record)) if by_person => {
                    changes.extend(self.recreate_application(&application, &record, &one.uid)?)
                }
                // Its resources are already being deleted, or another Application has taken its name.
                _ => {}
            }
        }
        if !changes.is_empty() {
            self.targets(rollout, rollout_uid, key, RolloutCause::Rollback, &changes)?;
        }
        self.settle();
        Ok(())
    }

    /// Cancels the deletion of a generated Application. `owners` are its new owner references, if they change.
    fn restore(&mut self, key: &ObjectKey, object: &ObjectRecord, owners: Option<Value>, by_person: bool) {
        let now = self.wall.rfc3339();
        self.cancel_deletion(key, object, |value| {
            if let Some(owners) = owners {
                json::set(value, &["metadata", "ownerReferences"], owners);
            }
            if by_person {
                json::set(value, &["metadata", "annotations", UNDELETED_ANNOTATION], json!(now));
            }
        });
    }

    /// Cancels a deletion that has not been sent, and applies `edit` to the object. Its assignment has not been touched.
    pub(super) fn cancel_deletion(&mut self, key: &ObjectKey, object: &ObjectRecord, edit: impl FnOnce(&mut Value)) {
        let mut value = object.value();
        without_hold(&mut value);
        for field in ["deletionTimestamp", "deletionGracePeriodSeconds"] {
            json::remove(&mut value, &["metadata", field]);
        }
        json::remove(&mut value, &["status", "conditions"]);
        self.forget_deletion(key, &object.uid, &mut value);
        edit(&mut value);
        self.put(key, value, object.sealed.clone());
        self.review_deletion(&object.uid);
        if let Some(record) = self.state.withdrawn(&key.name).filter(|it| it.uid == object.uid).cloned() {
            self.forget_withdrawal(&key.name, &record);
        }
        self.legacy_member(&key.name, MemberEvent::Returned);
        self.dirty_applications.insert(key.name.clone());
    }

    /// Recreates a deleted Application, and returns the change that deploys the bundle that it last ran.
    fn recreate_application(
        &mut self,
        key: &ObjectKey,
        record: &WithdrawnRecord,
        uid: &str,
    ) -> Result<Option<TargetChange>, Rejection> {
        let mut value = json_of(key, &record.body)?;
        let status = json::remove(&mut value, &["status"]).unwrap_or_default();
        json::set(&mut value, &["metadata", "annotations", UNDELETED_ANNOTATION], json!(self.wall.rfc3339()));
        self.write(&Write::Create { key: key.clone(), uid: uid.to_owned(), body: value.to_string(), sealed: None })?;
        self.forget_withdrawal(&key.name, record);
        let images = json::at(&status, &["summary", "images"]).cloned().unwrap_or_default();
        Ok(record.assignment.as_deref().map(|assignment| TargetChange {
            application: key.name.clone(),
            uid: uid.to_owned(),
            cluster: Some(assignment.cluster.clone()),
            tracking_name: assignment.tracking_name.clone(),
            namespace: assignment.namespace.clone(),
            target: assignment.released.clone().or_else(|| assignment.target.clone()),
            policy: (*assignment.policy).clone(),
            conditions: Vec::new(),
            source_type: json::text(&status, &["sourceType"]).to_owned(),
            images: serde_json::from_value(images).unwrap_or_default(),
            blockers: Vec::new(),
            notes: BundleNotes::default(),
        }))
    }

    /// Drops the deletion record of a restored Application and refunds the deletion budget.
    fn forget_withdrawal(&mut self, application: &NamespacedName, record: &WithdrawnRecord) {
        self.state.withdrawn.remove_mut(application);
        if record.counted {
            self.edit_set(&record.set, |set| set.refund(record.at));
        }
    }

    fn edit_set(&mut self, uid: &str, edit: impl FnOnce(&mut SetRecord)) {
        let mut record = self.state.sets.get(uid).map(|record| (**record).clone()).unwrap_or_default();
        edit(&mut record);
        if record == SetRecord::default() {
            self.state.sets.remove_mut(uid);
        } else {
            self.state.sets.insert_mut(uid.to_owned(), Arc::new(record));
        }
    }

    fn living_set(&self, key: &ObjectKey, uid: &str) -> Result<Arc<ObjectRecord>, Rejection> {
        let set =
            self.state.object(key).filter(|set| set.uid == uid && !set.deleting && key.kind == Kind::ApplicationSet);
        set.cloned().ok_or_else(|| not_found(key))
    }

    /// Rejects a direct deletion of a generated Application by one of the hub's own tasks. They must use
    /// [`crate::Command::Withdraw`], which enforces the deletion budget.
    pub(in crate::apply) fn check_own_delete(&self, key: &ObjectKey) -> Result<(), Rejection> {
        if !self.is_hub_write || !self.belongs_to_set(key) {
            return Ok(());
        }
        Err(Rejection::Forbidden(format!("{key} belongs to an ApplicationSet: only a withdrawal may delete it")))
    }

    /// Rejects a write by one of the hub's own tasks that changes the destination or project of a generated
    /// Application, or that approves pending deletions.
    pub(in crate::apply) fn check_own_replace(
        &self,
        key: &ObjectKey,
        old: &Value,
        new: &Value,
    ) -> Result<(), Rejection> {
        let approval = |value: &Value| json::text(value, &["metadata", "annotations", APPROVED_ANNOTATION]).to_owned();
        let refused = match key.kind {
            _ if !self.is_hub_write => false,
            Kind::Application => deletion_safeguard::changes_placement(old, new) && self.belongs_to_set(key),
            Kind::ApplicationSet => !approval(new).is_empty() && approval(new) != approval(old),
            _ => false,
        };
        if !refused {
            return Ok(());
        }
        Err(Rejection::Forbidden(format!("{key}: neither a move nor an approval is for the hub itself to write")))
    }

    /// Returns whether an object is an Application of an ApplicationSet, and neither they nor their namespace are being
    /// deleted.
    fn belongs_to_set(&self, key: &ObjectKey) -> bool {
        let namespace = key.name.namespace.as_str();
        let Some(record) = self.state.object(key).filter(|record| key.kind == Kind::Application && !record.deleting)
        else {
            return false;
        };
        let ends = self.state.object(&ObjectKey::new(Kind::Namespace, "", namespace)).is_none_or(|it| it.deleting);
        let mut sets = self.state.objects(Kind::ApplicationSet, Some(namespace));
        !record.owners.is_empty() && !ends && sets.any(|(_, set)| record.owners.contains(&set.uid) && !set.deleting)
    }
}

/// Returns the key of the Application `name` in the namespace of an ApplicationSet.
pub(in crate::apply) fn application_key_in(set: &ObjectKey, name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Application, set.name.namespace.as_str(), name)
}

fn replace(key: &ObjectKey, body: String) -> Write {
    Write::Replace { key: key.clone(), part: Part::Main, body, sealed: None }
}

fn without_hold(value: &mut Value) {
    let kept =
        manifest::finalizers(value).into_iter().filter(|name| *name != HELD_FINALIZER).map(str::to_owned).collect();
    manifest::set_finalizers(value, kept);
}
