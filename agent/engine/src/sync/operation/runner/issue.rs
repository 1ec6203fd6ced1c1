//! Converts a task into the request that it needs now, or makes the task wait.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_model::{ids::Digest, manifest::ResourceKey, status::OperationReason};

use super::{
    Runner,
    task::{Task, TaskState, TaskWork},
};
use crate::{
    action::{Apply, ApplyMode, DryRun, Validation, Work},
    applied,
    diff::{self, WriteMethod},
    discovery::{GroupKind, Kinds},
    metadata::Metadata as _,
    options::{self, SyncOptions},
    packed::Packed,
    prepare,
    resume::RevealedEdits,
    status::resource_name,
    sync::inputs::{live_cache::CacheLookup, live_objects::Live, schedule::Purpose},
    takeover, tracking,
};

impl Runner<'_> {
    /// Returns the request that a task needs now, or `None` if the task must wait or needs no request.
    pub(super) fn issue(&mut self, task: &mut Task, now: Millis) -> Option<Work> {
        if self.record.is_dry_run() {
            return self.issue_dry(task);
        }
        let kind = GroupKind::of(&task.key);
        if !task.is_prune() && !self.is_served(task, &kind, now) {
            return None;
        }
        let live = match self.cache.find(&task.key) {
            CacheLookup::Live(live) => Some(live),
            CacheLookup::Unknown if self.cache.error(&kind).is_none() => return None,
            CacheLookup::Absent | CacheLookup::Unknown => None,
        };
        let is_there = live.is_some();
        if self.record.has_unsaved_operation()
            && !matches!(task.work, TaskWork::Apply { in_sync: true, .. } if is_there)
        {
            // The resource was in sync when the operation started but has been deleted since, so the operation must be
            // saved first.
            self.record.save_if(true);
            return None;
        }
        if task.key.kind == "Namespace" && live.is_some_and(|live| tracking::is_terminating(&live.object)) {
            // Anything created in a terminating namespace would be deleted with it.
            self.cache.forget(Some(&kind));
            self.wait(task, "the namespace is being terminated", now);
            return None;
        }
        match task.work.clone() {
            TaskWork::Namespace(manifest) => Some(Work::Apply(new_apply(
                &task.key,
                Arc::new(manifest.parse()),
                ApplyMode::ServerSide,
                Validation::Strict,
            ))),
            TaskWork::Apply { in_sync: true, .. } if let Some(live) = live => {
                task.note_unchanged(live.health.is_some());
                None
            }
            TaskWork::Apply { manifest, .. } => Some(Work::Apply(self.issue_apply(task, &manifest))),
            TaskWork::Hook { manifest, run } => self.issue_hook(task, &manifest, &run, now),
            TaskWork::Prune => self.issue_prune(task, now),
        }
    }

    /// Schedules a retry of a task after a temporary failure, or fails the task once `crd_timeout` has passed.
    pub(super) fn wait(&mut self, task: &mut Task, message: &str, now: Millis) {
        let since = *task.waiting_since.get_or_insert(now);
        let timeout = self.inputs.environment.settings.crd_timeout;
        message.clone_into(&mut task.message);
        task.wait = OperationReason::Other;
        if now.since(since) >= timeout {
            task.state = TaskState::Failed;
            task.message = format!("{}: {message} (waited for {} s)", task.key, timeout.as_secs());
            return;
        }
        task.state = TaskState::Pending;
        task.not_before = now.plus(NOT_YET_RETRY);
        self.schedule.wake(task.not_before);
    }

    fn issue_dry(&self, task: &mut Task) -> Option<Work> {
        let kind = GroupKind::of(&task.key);
        let is_served = self.observer.serves(&kind, &task.version);
        if !is_served && !task.is_hook() && (task.may_get_new_schema || self.is_being_defined(&kind)) {
            // As in Argo CD, a custom resource cannot be validated before its CRD exists.
            task.state = TaskState::Done;
            task.message = format!("{} created (dry run)", resource_name(&task.key));
            return None;
        }
        match task.work.clone() {
            TaskWork::Apply { manifest, .. } | TaskWork::Namespace(manifest) => {
                Some(Work::Apply(Apply { dry_run: DryRun::Server, ..self.issue_apply(task, &manifest) }))
            }
            TaskWork::Prune => {
                task.state = TaskState::Done;
                "pruned (dry run)".clone_into(&mut task.message);
                None
            }
            TaskWork::Hook { .. } => {
                task.state = TaskState::Skipped;
                None
            }
        }
    }

    /// Returns whether the API server serves the task's kind. If it does not, discovery is repeated until a timeout
    /// fails the task. The timeout is longer if the bundle contains the CRD, an earlier wave may install it, or the
    /// resource has `SkipDryRunOnMissingResource=true`.
    pub(super) fn is_served(&mut self, task: &mut Task, kind: &GroupKind, now: Millis) -> bool {
        let served = self.observer.serves(kind, &task.version);
        if served {
            return true;
        }
        let since = *task.waiting_since.get_or_insert(now);
        let digest = self.record.running.as_ref().map(|running| running.bundle.digest);
        let comparison = digest.and_then(|digest| self.bundles.comparison(digest));
        let comes = match &task.work {
            TaskWork::Apply { manifest, .. } | TaskWork::Hook { manifest, .. } => {
                self.inputs.sync_options(self.record).is(manifest, "SkipDryRunOnMissingResource", "true")
            }
            TaskWork::Namespace(_) | TaskWork::Prune => false,
        };
        let defined = comes
            || task.may_get_new_schema
            || comparison.is_some_and(|comparison| comparison.placed.defines.contains_key(kind));
        let waited = now.since(since);
        // An older discovery may predate the CRD, and a new one can take seconds in a large cluster.
        let may_exist = defined || !self.observer.has_discovered_since(since);
        let timeout = if may_exist { self.inputs.environment.settings.crd_timeout } else { LOOK_UP_TIMEOUT };
        if waited >= timeout {
            task.state = TaskState::Failed;
            task.message = unserved_message(task, kind, self.observer.kinds());
            return false;
        }
        let due = self.observer.rediscover_with_backoff(now);
        let deadline = since.plus(timeout);
        let is_asking = self.schedule.is_in_flight(&Purpose::Refresh);
        self.schedule.wake(if is_asking { deadline } else { due.max(now.plus(Millis(1))).min(deadline) });
        false
    }

    /// Builds the write request for a task from the resource's and the operation's sync options.
    pub(super) fn issue_apply(&self, task: &Task, manifest: &Packed) -> Apply {
        let options = self.inputs.sync_options(self.record);
        let bundle = self.record.running.as_ref().map(|running| running.bundle.digest);
        self.build_apply(task, manifest, (self.mode(task, manifest, &options), &options), bundle)
    }

    /// Builds a write request. `bundle` is the one that is being synced, or `None` for the dry run of a comparison.
    pub(super) fn build_apply(
        &self,
        task: &Task,
        manifest: &Packed,
        (mode, options): (ApplyMode, &SyncOptions),
        bundle: Option<Digest>,
    ) -> Apply {
        // A hook is written as its manifest has it, and inherits nothing from the previous object.
        let known = self.cache.get(&task.key).filter(|_| !task.is_hook());
        let validation =
            if options.is(manifest, "Validate", "false") { Validation::Ignore } else { Validation::Strict };
        let parsed = manifest.parse();
        let is_doubled = !diff::duplicate_keys(&parsed).is_empty();
        let writing = match mode {
            // The caller falls back to a client-side merge if server-side apply fails.
            ApplyMode::ServerSide if is_doubled || validation == Validation::Ignore => WriteMethod::Merge,
            ApplyMode::ServerSide => WriteMethod::Apply,
            ApplyMode::ClientSide => WriteMethod::Merge,
            ApplyMode::Replace | ApplyMode::Recreate(_) | ApplyMode::Create => WriteMethod::Whole,
        };
        let assignment = &self.inputs.assignment;
        let mut object = prepare::into_prepared(parsed, &task.key, &assignment.tracking_name, &assignment.namespace);
        let respects = options.is(manifest, "RespectIgnoreDifferences", "true");
        let comparison = bundle.and_then(|digest| self.bundles.comparison(digest));
        let is_autoscaled = comparison.is_some_and(|comparison| comparison.is_autoscaled(&task.key, self.cache));
        // Most writes take no value from the live object, and do not parse it.
        let reads_live = respects
            || is_autoscaled
            || task.keeps_unapplied_edits
            || mode == ApplyMode::Replace
            || diff::has_claim_labels(&task.key)
            || task.key.kind == "PersistentVolumeClaim";
        let live = known.filter(|live| reads_live || live.facts.has_replicas || live.facts.has_selector);
        let live = live.map(|live| live.object.parse());
        let live = live.as_ref();
        if let Some(live) = live.filter(|_| !matches!(mode, ApplyMode::Recreate(_))) {
            diff::keep_immutable_labels(&task.key, &mut object, live);
        }
        let has_kept_keys = self.finish_content(task, manifest, &mut object, live, (writing, respects));
        if let Some(live) = live.filter(|_| bundle.is_some()) {
            self.keep_size(&task.key, &mut object, live);
        }
        if let Some(live) = live.filter(|_| is_autoscaled) {
            diff::leave_replicas(&mut object, live, writing);
        }
        match (&mode, live) {
            (ApplyMode::ClientSide, _) => prepare::clear_rolling_update(&mut object),
            (ApplyMode::Replace, Some(live)) => prepare::keep_cluster_assigned_fields(&mut object, live),
            _ => {}
        }
        let may_merge = !options.is(manifest, "ServerSideApply", "true");
        let may_be_scaled = !is_autoscaled && live.is_some_and(|live| diff::changes_replicas(&object, live, writing));
        let migrates = mode == ApplyMode::ServerSide && !is_doubled;
        let mut apply = Apply { may_merge, may_be_scaled, ..new_apply(&task.key, Arc::new(object), mode, validation) };
        let Some(known) = known else { return apply };
        let keeps_removals = self.kept_edits(task).is_some_and(|edits| edits.has_removals);
        if writing != WriteMethod::Whole && options::migrates(manifest, options) && !keeps_removals {
            self.reclaim(&mut apply, known, is_autoscaled, migrates);
        }
        if has_kept_keys && !apply.takes_over {
            // The write must not undo a controller's newer change of those keys.
            let version = Value::from(known.object.resource_version());
            json::set(Arc::make_mut(&mut apply.manifest), &["metadata", "resourceVersion"], version);
        }
        apply
    }

    /// Adds the record to the object of a write, and the live values that the write must keep. Returns whether those
    /// include selector keys.
    fn finish_content(
        &self,
        task: &Task,
        manifest: &Packed,
        object: &mut Value,
        live: Option<&Value>,
        (writing, respects): (WriteMethod, bool),
    ) -> bool {
        let environment = &self.inputs.environment;
        let mut content = manifest.text();
        if let Some(live) = live.filter(|_| respects) {
            let whole = object.clone();
            self.bundles.ignore_rules().of(&task.key).respect(object, live, writing, &*environment.extension);
            if *object != whole {
                // The record must not claim the ignored values, which count once their rule is removed.
                content = object.to_string().into();
            }
        }
        if !matches!(task.work, TaskWork::Apply { .. }) {
            return false;
        }
        let partial = live.filter(|live| {
            task.keeps_unapplied_edits && writing != WriteMethod::Whole && diff::can_omit_edits(object, live)
        });
        match (partial.map(|live| diff::without_unapplied_edits(object, live)), environment.record_key) {
            (Some(partial), _) => *object = partial,
            (None, Some(key)) if applied::is_recorded(manifest) => {
                let selector_keys = diff::selector_keys(object);
                key.stamp(object, key.fingerprint(content.as_bytes()), &selector_keys);
            }
            (None, _) => {}
        }
        if let Some(live) = live
            && let Some(replicas) = self.kept_edits(task).and_then(|edits| edits.replicas)
            && live.pointer(diff::REPLICAS).and_then(Value::as_i64) == Some(replicas)
        {
            diff::keep_replicas(object, live);
        }
        let applied =
            live.filter(|_| writing == WriteMethod::Apply).zip(self.cache.get(&task.key)).zip(environment.record_key);
        applied.is_some_and(|((live, known), key)| known.selectors.keep(object, live, key.record(live).as_ref()))
    }

    /// Adds the takeover of the fields that have left Git to a write. `migrates` is whether the write is a server-side apply.
    fn reclaim(&self, apply: &mut Apply, live: &Live, is_autoscaled: bool, migrates: bool) {
        let displaced = self.baselines.get(&apply.key).and_then(|baseline| baseline.displaced.as_deref());
        if live.facts.has_other_writers || displaced.is_some() {
            let mut ignored = self.bundles.ignore_rules().of(&apply.key);
            if is_autoscaled {
                ignored.pointers.push(diff::REPLICAS.to_owned());
            }
            let extension = &*self.inputs.environment.extension;
            let evidence = (displaced, self.inputs.environment.record_key.is_some());
            apply.reclaimed =
                ignored.fields_to_reclaim(live.object.parse(), &apply.manifest, evidence, extension).map(Arc::new);
        }
        apply.may_be_scaled |= apply.reclaimed.as_deref().is_some_and(takeover::has_replicas);
        apply.takes_over = migrates && (live.facts.can_be_taken_over || apply.reclaimed.is_some());
    }

    /// Returns the edits that an upgrade has revealed, if the task's write must leave them out.
    fn kept_edits(&self, task: &Task) -> Option<&RevealedEdits> {
        if task.keeps_unapplied_edits { self.baselines.get(&task.key)?.revealed.as_deref() } else { None }
    }
}

/// Returns a write request with the default options.
pub(super) fn new_apply(key: &ResourceKey, manifest: Arc<Value>, mode: ApplyMode, validation: Validation) -> Apply {
    Apply {
        key: key.clone(),
        manifest,
        mode,
        dry_run: DryRun::No,
        validation,
        may_merge: true,
        may_be_scaled: false,
        takes_over: false,
        reclaimed: None,
    }
}

/// How long discovery is retried, at least, for an unknown kind whose CRD is not expected.
const LOOK_UP_TIMEOUT: Millis = Millis(1_500);
/// The retry interval after a temporary failure.
const NOT_YET_RETRY: Millis = Millis(500);

/// Returns Argo CD's message for a resource whose API version is not served. It names a served version of the kind, if
/// necessary from another API group.
fn unserved_message(task: &Task, kind: &GroupKind, kinds: Option<&Kinds>) -> String {
    let installed = kinds.and_then(|kinds| {
        let namesakes = kinds.iter().map(|(other, _)| other).filter(|other| other.kind == kind.kind);
        std::iter::once(kind).chain(namesakes).find_map(|other| Some((&other.group, kinds.versions(other).next()?)))
    });
    let (GroupKind { group, kind }, wanted) = (kind, &task.version);
    let subject = format!("{group}/{kind} for requested resource {}/{}", task.key.namespace, task.key.name);
    match installed {
        Some((other, version)) => format!(
            "The Kubernetes API could not find version \"{wanted}\" of {subject}. Version \"{version}\" of {other}/{kind} is \
             installed on the destination cluster."
        ),
        None => format!(
            "The Kubernetes API could not find {subject}. Make sure the \"{kind}\" CRD is installed on the destination cluster."
        ),
    }
}
