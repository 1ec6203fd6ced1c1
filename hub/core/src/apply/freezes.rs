//! Begins and ends freezes, and records what users permit during one. [`crate::freeze`] states the invariants.

use std::sync::Arc;

use windlass_formats::fair::tenant_of;
use windlass_model::{
    ids::{Generation, NamespacedName, OperationId, Ordinal},
    resource::Kind,
};

use super::Transaction;
use crate::{
    app_of_apps,
    audit::{AuditEvent, AuditOutcome},
    changes::sync_request::is_rollback,
    command::{Command, ENVELOPE_OBJECTS_MAX, Rejection},
    feature::Feature,
    state::{
        ObjectKey, ObjectRecord,
        freeze::{
            FREEZES_MAX, FREEZES_PER_USER_MAX, Freeze, FreezeCommand, FrozenApplication, TEXT_CHARS_MAX,
            restores_history,
        },
        restraint::{PLAN_SUBJECT, Restraint},
    },
};

impl Transaction {
    pub(super) fn freeze_command(&mut self, command: &FreezeCommand) -> Result<(), Rejection> {
        match command {
            FreezeCommand::Begin { id, freeze } => self.begin_freeze(id, freeze),
            FreezeCommand::End { id } if self.state.freeze(id).is_none() => {
                Err(Rejection::NotFound { kind: "freezes.windlass.io".to_owned(), name: id.clone() })
            }
            FreezeCommand::End { id } => {
                self.end_freeze(id);
                Ok(())
            }
        }
    }

    fn begin_freeze(&mut self, id: &str, freeze: &Freeze) -> Result<(), Rejection> {
        let by = self.subject.strip_prefix("user:").unwrap_or(&self.subject).to_owned();
        let freeze = Freeze { by, at: self.wall, ..freeze.clone() };
        self.check_freeze(id, &freeze)?;
        let invalid = || Rejection::Invalid(format!("selector: {:?} is not a label selector", freeze.selector));
        let matches = freeze.filter().ok_or_else(invalid)?;
        self.state.freezes.by_id.insert_mut(id.to_owned(), Arc::new(freeze.clone()));
        let state = self.state.clone();
        for (key, record) in state.objects(Kind::Application, None) {
            let is_match = freeze.reaches(&record.uid, record.project()) && matches(&record.labels, record.project());
            if is_match && state.selects_cluster(&freeze, state.running_cluster(&key.name, record)) {
                self.join_freeze(&key.name, record, id);
            }
        }
        Ok(())
    }

    fn check_freeze(&self, id: &str, freeze: &Freeze) -> Result<(), Rejection> {
        for (field, text) in [("reason", &freeze.reason), ("selector", &freeze.selector), ("project", &freeze.project)]
        {
            if text.chars().count() > TEXT_CHARS_MAX || text.chars().any(char::is_control) {
                return Err(Rejection::Invalid(format!(
                    "{field}: must be one line of at most {TEXT_CHARS_MAX} characters"
                )));
            }
        }
        if freeze.reason.trim().is_empty() {
            return Err(Rejection::Invalid("reason: must not be empty".to_owned()));
        }
        if let Some(until) = freeze.until.filter(|until| *until <= self.wall) {
            let (until, now) = (until.rfc3339(), self.wall.rfc3339());
            return Err(Rejection::Invalid(format!("until: {until} has passed; the hub's time is {now}")));
        }
        if self.state.freeze(id).is_some() {
            return Err(Rejection::AlreadyExists { kind: "freezes.windlass.io".to_owned(), name: id.to_owned() });
        }
        let own = self.state.freezes().filter(|(_, other)| tenant_of(&other.by) == tenant_of(&freeze.by)).count();
        let is_full = self.state.freezes.by_id.size() >= FREEZES_MAX && !freeze.reach.is_everywhere;
        if own >= FREEZES_PER_USER_MAX || is_full {
            return Err(Rejection::Forbidden(format!(
                "there can be at most {FREEZES_PER_USER_MAX} freezes of one user or project, and {FREEZES_MAX} in total: \
                 end some with `windlass unfreeze`"
            )));
        }
        Ok(())
    }

    fn join_freeze(&mut self, name: &NamespacedName, object: &ObjectRecord, id: &str) {
        let FrozenApplication { freezes, ordinal, operation, .. } =
            self.state.frozen(name).cloned().unwrap_or_default();
        if freezes.contains_key(id) {
            return;
        }
        // A permission covers only the freezes that existed when it was given.
        let mut frozen = FrozenApplication { freezes, ..self.new_frozen_record(name, object) };
        (frozen.ordinal, frozen.operation) = (frozen.ordinal.max(ordinal), frozen.operation.max(operation));
        frozen.freezes.insert(id.to_owned(), object.project().to_owned());
        self.state.freezes.applications.insert_mut(name.clone(), Arc::new(frozen));
        self.state.freezes.unannounced.insert_mut(name.clone(), Arc::new(()));
    }

    /// Returns a record that permits only the rollbacks that have begun, and sends new rules to its agent.
    fn new_frozen_record(&mut self, name: &NamespacedName, object: &ObjectRecord) -> FrozenApplication {
        let mut frozen = FrozenApplication { sent_with: self.resend_rules(name, object), ..Default::default() };
        frozen.has_rollback_request = has_rollback_request(object);
        frozen.has_permitted_operation = frozen.has_rollback_request;
        let Some(record) = self.state.assignment(name) else { return frozen };
        // A rollback that the agent has not started yet is still carried out.
        let target = record.target.as_ref().map(|target| target.digest);
        let requested = record.operation.as_ref().filter(|it| !it.dry_run).and_then(|it| it.bundle.as_ref());
        // A sync of another revision can look like a rollback, because it also differs from the target.
        let is_update = !record.has_ended()
            && requested.is_some_and(|bundle| record.last_good.as_ref() != Some(bundle))
            && !shows_rollback(object);
        let is_quarantined =
            target.is_some_and(|target| self.state.quarantine(&ObjectKey::application(name), &target).is_some());
        let is_rolled_back = self.state.ledger().track(name).is_some_and(|(.., track)| track.is_rolled_back)
            || (is_quarantined && !is_update);
        let is_requested = is_rolled_back || (!is_update && requested.is_some_and(|it| Some(it.digest) != target));
        frozen.ordinal = Ordinal(record.ordinal.0.saturating_sub(u64::from(is_rolled_back)));
        frozen.operation = OperationId(record.last_operation.0.saturating_sub(u64::from(is_requested)));
        frozen
    }

    /// Gives the cluster of an Application a new generation. Rules travel with it, so the agent's acknowledgement confirms
    /// them, and an air-gapped cluster shows that it needs an export. Returns the cluster and the generation.
    fn resend_rules(&mut self, name: &NamespacedName, object: &ObjectRecord) -> Option<(String, Generation)> {
        if self.state.cluster(app_of_apps::CLUSTER).is_some() {
            self.clusters_with_new_rules.insert(app_of_apps::CLUSTER.to_owned());
        }
        let cluster = self.state.running_cluster(name, object)?.to_owned();
        let generation = match self.desired.get(&cluster) {
            Some(generation) => *generation,
            None => self.next_generation(&cluster),
        };
        self.clusters_with_new_rules.insert(cluster.clone());
        Some((cluster, generation))
    }

    fn end_freeze(&mut self, id: &str) {
        self.state.freezes.by_id.remove_mut(id);
        let state = self.state.clone();
        for (name, frozen) in state.frozen_applications().filter(|(_, it)| it.freezes.contains_key(id)) {
            self.state.freezes.unannounced.insert_mut(name.clone(), Arc::new(()));
            if frozen.freezes.len() > 1 {
                self.edit_frozen(name, |frozen| _ = frozen.freezes.remove(id));
                continue;
            }
            self.state.freezes.applications.remove_mut(name);
            if let Some(object) = state.object(&ObjectKey::application(name)) {
                self.resend_rules(name, object);
            }
        }
    }

    /// Ends the freezes whose time has come, and sends some of the watch events that are due. A freeze can cover more
    /// Applications than one command may write.
    pub(super) fn settle_freezes(&mut self, command: &Command) {
        if !matches!(command, Command::Tick { .. } | Command::Freeze { .. }) {
            return;
        }
        let expired = self.state.freezes().filter(|(_, freeze)| freeze.until.is_some_and(|until| until <= self.wall));
        for id in expired.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.end_freeze(&id);
            let event = AuditEvent {
                subject: "hub".to_owned(),
                address: String::new(),
                verb: "unfreeze".to_owned(),
                object: format!("Freeze {id}"),
                verdict: AuditOutcome::Allowed,
                detail: "until".to_owned(),
            };
            self.append(event.into_record(self.wall));
        }
        let due: Vec<_> = self.state.freezes.unannounced.keys().take(ENVELOPE_OBJECTS_MAX).cloned().collect();
        for name in due {
            self.state.freezes.unannounced.remove_mut(&name);
            if self.state.is_deletion_due(&name) {
                self.begin_deletion(&name);
            }
            self.touched.insert(ObjectKey::application(&name));
            self.dirty_applications.insert(name);
        }
    }

    /// Adds an Application that was just written to the freezes that it matches, and records who requested its operation.
    pub(super) fn follow_freezes(&mut self, key: &ObjectKey, has_new_operation: bool) {
        if key.kind != Kind::Application || self.state.freezes.by_id.is_empty() || !self.state.has(Feature::Freezes) {
            return;
        }
        let Some(object) = self.state.object(key).cloned() else { return };
        self.join_matching_freezes(&key.name, &object, None);
        if has_new_operation {
            let is_permitted = self.is_by_user() && object.has_operation();
            self.edit_frozen(&key.name, |frozen| {
                (frozen.has_permitted_operation, frozen.has_rollback_request) =
                    (is_permitted, has_rollback_request(&object));
            });
        }
    }

    /// Adds an Application to the freezes that select a cluster, on which it runs or for which it is planned.
    pub(super) fn follow_cluster_freezes(&mut self, name: &NamespacedName, cluster: Option<&str>) {
        if self.state.freezes().any(|(_, freeze)| !freeze.cluster_selector.is_empty())
            && let Some(object) = self.state.object(&ObjectKey::application(name)).cloned()
        {
            self.join_matching_freezes(name, &object, cluster);
        }
    }

    fn join_matching_freezes(&mut self, name: &NamespacedName, object: &ObjectRecord, planned: Option<&str>) {
        let state = self.state.clone();
        let cluster = planned.or_else(|| state.running_cluster(name, object));
        for id in state.matching_freezes((&object.uid, &object.labels, object.project()), cluster) {
            self.join_freeze(name, object, id);
        }
    }

    /// Rejects the deletion of a restrained Application, unless a user deletes a frozen one. The API has then checked the
    /// permission `override`.
    pub(super) fn check_restrained_delete(&mut self, key: &ObjectKey, object: &ObjectRecord) -> Result<(), Rejection> {
        match self.state.restraint(&key.name).filter(|_| key.kind == Kind::Application) {
            None => Ok(()),
            Some(Restraint::Frozen) if self.is_by_user() => {
                self.edit_frozen(&key.name, |frozen| frozen.has_permitted_deletion = true);
                self.resend_rules(&key.name, object);
                Ok(())
            }
            Some(_) if object.deleting || self.subject == PLAN_SUBJECT => Ok(()),
            Some(_) => {
                let why = self.state.restraint_message(&key.name).unwrap_or_default();
                Err(Rejection::Forbidden(format!("cannot delete {key}: {why}")))
            }
        }
    }

    /// Keeps the agent from starting the current release and operation, as if they were from before the freeze.
    pub(super) fn freeze_current_release(&mut self, name: &NamespacedName) {
        let Some(record) = self.state.assignment(name).cloned() else { return };
        self.edit_frozen(name, |frozen| (frozen.ordinal, frozen.operation) = (record.ordinal, record.last_operation));
    }

    /// Keeps a dry run or a termination, which needs no `override`, from looking like a permitted sync. `previous` is the
    /// operation before it.
    pub(super) fn skip_frozen_operation(&mut self, name: &NamespacedName, previous: OperationId, id: OperationId) {
        if self.state.frozen(name).is_some_and(|frozen| frozen.operation >= previous) {
            self.edit_frozen(name, |frozen| frozen.operation = id);
        }
    }

    /// Returns whether a freeze keeps the deletion of a Terminating Application from being sent.
    pub(super) fn is_deletion_frozen(&self, name: &NamespacedName) -> bool {
        self.state.restraint(name) == Some(Restraint::Frozen)
            && self.state.is_deletion_restrained(name)
            && self.state.assignment(name).is_some()
    }

    fn is_by_user(&self) -> bool {
        self.subject.starts_with("user:")
    }

    fn edit_frozen(&mut self, name: &NamespacedName, edit: impl FnOnce(&mut FrozenApplication)) {
        let Some(mut frozen) = self.state.frozen(name).cloned() else { return };
        edit(&mut frozen);
        self.state.freezes.applications.insert_mut(name.clone(), Arc::new(frozen));
    }
}

fn has_rollback_request(object: &ObjectRecord) -> bool {
    let value = object.has_operation().then(|| object.value());
    value.is_some_and(|value| value.pointer("/operation/sync").is_some_and(|sync| restores_history(&value, sync)))
}

/// Returns whether the last sync that was passed on for an Application is a rollback.
fn shows_rollback(object: &ObjectRecord) -> bool {
    let value = object.value();
    value.pointer("/status/operationState/operation/sync").is_some_and(|sync| is_rollback(&value, sync))
}
