//! The last stage: builds an Application's status, with per-resource results, sync and health, conditions and messages.
//!
//! | module | responsibility |
//! |---|---|
//! | `remarks` | the messages and conditions that explain a comparison |
//! | `resource_facts` | the facts with which the hub forecasts deletions |
//! | `managed`, `diff_view` | desired and live objects for diffs |

mod diff_view;
pub(super) mod managed;
mod remarks;
mod resource_facts;

use std::{collections::BTreeMap, sync::Arc};

use windlass_model::{
    manifest::ResourceKey,
    resource::SKIP_RECONCILE_ANNOTATION,
    secret_references::REFERENCES_ANNOTATION,
    secrets,
    status::{
        Condition, Health, HealthStatus, OperationPhase, OperationReason, ResourceStatus, SyncStatus,
        blocker::{Blocker, Ending, Reason, reported_conditions},
        conditions,
    },
};
use windlass_protocol::message::{ComparisonState, OperationReport, ReleaseHealth, SyncResultResource};

use super::{
    comparison::{
        baselines::Baselines,
        compare::Comparison,
        findings::{Remark, ResourceComparison, UnknownReason},
        namespace, placement,
        view::{View, unhealthy_message},
    },
    decision::{
        baseline_health, changed_hooks, freeze,
        health_history::HealthHistory,
        lost_takeovers,
        permits::ON_HOLD,
        postponed,
        pruning::PruneGuard,
        rollback, run_history,
        site_rollback::{self, SiteRollbacks, SyncProgress},
        strays, suspension,
    },
    inputs::{facts, live_cache::CacheLookup, record::Record, schedule::Schedule},
    operation::{
        deletion::Deletion,
        runner::{self, Operations},
        start::Decisions,
    },
};
use crate::{
    discovery::GroupKind,
    health,
    hook::{self, Role},
    metadata::Metadata as _,
    order,
    packed::Packed,
    prune,
    scope::ResolvedManifest,
    status::{DeletionProgress, ListEntry, ResourceEntry as _, ResourceList, StatusView},
    tracking,
};

/// The maximum number of characters in the blocker of a retried sync, whose message lists the error of each resource.
const RETRY_MESSAGE_MAX: usize = 2_000;

const HOOK_CHANGED: &str = "the hook has changed, and runs with the next sync";
const UNMANAGED_SECRET: &str = "the Secret exists in the cluster, but this Application does not manage it yet, so it \
     is reported as different";

/// An entry of `status.resources`, with the key by which it is sorted.
type KeyedLine<'k> = (&'k ResourceKey, ListEntry<ResourceStatus>);

/// The parts from which a status is built. All are only read.
pub(super) struct Reporter<'a> {
    pub(super) view: View<'a>,
    pub(super) record: &'a Record,
    pub(super) baselines: &'a Baselines,
    pub(super) schedule: &'a Schedule,
    pub(super) history: &'a HealthHistory,
    pub(super) decisions: &'a Decisions,
    pub(super) pruning: &'a PruneGuard,
    pub(super) operations: &'a Operations,
    pub(super) deletion: Option<&'a Deletion>,
    pub(super) site: &'a SiteRollbacks,
}

impl Reporter<'_> {
    /// Returns the Application's current status.
    pub(super) fn status(&self) -> StatusView {
        let target = self.view.inputs.assignment.target.as_ref();
        let comparison = target.and_then(|target| self.view.bundles.comparison(target.digest));
        let mut results = self.operations.current_results(self.record);
        postponed::mark_cancelled(self.view, self.record, &mut results);
        let resources = comparison.map(|comparison| self.resources(comparison, &results)).unwrap_or_default();
        // The other resources are in sync, and have no health and no message.
        let notable: Vec<&ResourceStatus> = resources.iter().filter_map(ListEntry::as_full).collect();
        let sync = comparison.map_or(SyncStatus::Unknown, |comparison| self.sync_status(comparison, &notable));
        let current = self.view.health();
        let health = current.unwrap_or(HealthStatus::Unknown);
        let wait = self.decisions.wait().or_else(|| self.pruning.swaps.wait());
        let wait = wait.filter(|_| sync == SyncStatus::OutOfSync || self.view.inputs.rules.observes);
        let (mut blockers, warnings) = (self.waits(wait, comparison), self.warnings(comparison));
        blockers.extend(self.failures(comparison));
        let conditions = reported_conditions(&blockers, &warnings);
        StatusView {
            application: self.view.inputs.assignment.application.clone(),
            uid: self.view.inputs.assignment.uid.clone(),
            ordinal: self.view.inputs.assignment.ordinal,
            target: comparison.and(target).map(|target| target.digest),
            applied: placement::reported_applied(self.view.inputs, self.record),
            sync,
            health,
            worst_health: self.history.worst_with(health),
            message: self.message(comparison, &notable, &conditions, health),
            release: self.release_health(health),
            operation: self.site.report(self.record).or_else(|| self.operation_report()),
            is_retrying: self.operations.is_retrying(self.record),
            ended: self.operations.unreported().to_vec(),
            resources: ResourceList::new(resources),
            sync_result: ResourceList::new(results),
            warnings,
            blockers,
            images: self.images(),
            resource_facts: comparison.map(|comparison| self.resource_facts(comparison)).unwrap_or_default(),
            comparison: ComparisonState {
                is_upgrade_checked: self.record.is_upgrade_checked,
                displaced: self.baselines.displaced_to_report(self.view.cache),
                removed_kinds: self.record.removed_kinds.iter().map(|it| (it.group.clone(), it.kind.clone())).collect(),
                runs: run_history::report(self.record),
            },
            end: self.deletion.map(|deletion| match deletion.progress() {
                DeletionProgress::Pending(_) | DeletionProgress::Failing(_)
                    if self.view.inputs.rules.skip_reconcile =>
                {
                    DeletionProgress::Failing(format!(
                        "deletion is paused because the Application has the annotation {SKIP_RECONCILE_ANNOTATION}; \
                     remove the annotation to continue"
                    ))
                }
                DeletionProgress::Pending(_) | DeletionProgress::Failing(_) if self.view.inputs.is_on_hold => {
                    DeletionProgress::Failing(format!("deletion is paused because {ON_HOLD}"))
                }
                DeletionProgress::Pending(_) | DeletionProgress::Failing(_)
                    if freeze::blocks_deletion(self.view.inputs, self.record) =>
                {
                    DeletionProgress::Failing(format!("deletion is paused because {}", freeze::FROZEN))
                }
                state @ (DeletionProgress::Pending(_) | DeletionProgress::Failing(_)) => {
                    self.record.disk_wait().map_or_else(|| state.clone(), DeletionProgress::Failing)
                }
                DeletionProgress::Done => DeletionProgress::Done,
            }),
        }
    }

    /// Returns the blockers of the next sync and of the prunes.
    fn waits(&self, wait: Option<&Blocker>, comparison: Option<&Comparison>) -> Vec<Blocker> {
        let mut blockers = if self.view.inputs.rules.observes { Vec::new() } else { self.pruning.blockers().to_vec() };
        let stopping = |blocker: &Blocker| Blocker { stops_sync: true, ..blocker.clone() };
        if let Some(guard) = self.decisions.safeguard() {
            match blockers.iter_mut().find(|it| it.reason == guard.reason) {
                Some(same) => (same.message, same.stops_sync) = (guard.message.clone(), true),
                None => blockers.push(stopping(guard)),
            }
        }
        blockers.extend(wait.map(stopping));
        blockers.extend(comparison.and_then(remarks::lasting_difference));
        // Unlike the operation's message, a blocker is not shortened in the middle.
        let retried = self.operations.is_retrying(self.record).then(|| self.operation_report()).flatten();
        blockers.extend(retried.map(|operation| {
            let message: String = operation.message.chars().take(RETRY_MESSAGE_MAX).collect();
            Blocker { ends: Ending::Automatically, ..Blocker::new(Reason::SyncRetrying, message) }
        }));
        if self.deletion.is_some() {
            // The deletion takes the place of the prunes.
            blockers.retain(|it| it.stops_sync);
        }
        blockers
    }

    /// Returns the progress of the sync, for rollbacks at the site.
    pub(super) fn sync_progress(&self) -> SyncProgress {
        SyncProgress {
            operation: self.operation_report(),
            blocked_reason: self.decisions.blocked_reason().map(str::to_owned),
            is_saved: self.record.is_saved(self.schedule),
        }
    }

    fn operation_report(&self) -> Option<OperationReport> {
        let mut report = self.operations.report(self.view.inputs, self.record, self.schedule)?;
        let assignment = &self.view.inputs.assignment;
        // A bundle that is released again gets a new sync, so a rollout must not count its earlier failure.
        let is_due_again = assignment.policy.automated.is_some()
            && assignment.released.as_ref().is_some_and(|released| released.digest == report.bundle)
            && self.record.attempt.as_ref().is_none_or(|attempt| attempt.digest != report.bundle);
        if is_due_again && matches!(report.phase, OperationPhase::Failed | OperationPhase::Error) {
            report.code = Some(OperationReason::Superseded);
        }
        Some(report)
    }

    /// Returns the health that a rollout evaluates, with the confirmation of a suspended release and any wait for a swap.
    fn release_health(&self, health: HealthStatus) -> Option<ReleaseHealth> {
        let release = self.history.release_health(self.view, self.record);
        let is_suspended = suspension::is_confirmed(self.view.inputs, self.record);
        let unapproved_swap = self.pruning.swaps.unapproved_selectors();
        if !is_suspended && unapproved_swap.is_none() {
            return release;
        }
        let (worst_health, message) = (self.history.worst_with(health), String::new());
        let own = ReleaseHealth {
            health,
            worst_health,
            new_health: health,
            message,
            is_unconfirmed: false,
            is_suspended: false,
            unapproved_swap: None,
        };
        Some(ReleaseHealth { is_suspended, unapproved_swap, ..release.unwrap_or(own) })
    }

    /// Returns the images of the managed objects that the project permits.
    fn images(&self) -> Vec<String> {
        let permitted = &self.view.inputs.assignment.policy.permitted;
        let workloads =
            self.view.cache.ours().filter(|(key, live)| live.facts.has_images() && permitted.check_key(key).is_ok());
        facts::images(workloads.map(|(_, live)| &live.facts))
    }

    fn resources(
        &self,
        comparison: &Comparison,
        results: &[ListEntry<SyncResultResource>],
    ) -> Vec<ListEntry<ResourceStatus>> {
        let failed = results.iter().filter_map(ListEntry::as_full).filter(|result| result.status == "SyncFailed");
        let failed: BTreeMap<ResourceKey, &str> = failed.map(|it| (it.resource_key(), it.message.as_str())).collect();
        let namespace_key = namespace::key(&self.view.inputs.assignment.namespace);
        let mut lines: Vec<KeyedLine<'_>> = Vec::with_capacity(comparison.placed.items.len());
        for ((item, verdict), known) in comparison.items().zip(self.view.cache.find_all(comparison.placed.keys())) {
            let (remark, failure) = (comparison.remarks().get(&item.key), failed.get(&*item.key).copied());
            let failure = failure.or_else(|| comparison.jobs.removed.get(&*item.key).map(|end| end.describe()));
            lines.push((&*item.key, self.desired_line(item, (verdict, remark), known, failure)));
        }
        for (key, extra) in self.extra_lines(comparison, results) {
            lines.push((key, ListEntry::full(extra)));
        }
        if namespace::differs(self.view, comparison) {
            let message = "differs from managedNamespaceMetadata".to_owned();
            lines.push((&namespace_key, ListEntry::full(line(&namespace_key, "v1", SyncStatus::OutOfSync, message))));
        }
        self.mark_pending_rollback(&mut lines);
        if lines.len() > comparison.placed.items.len() {
            lines.sort_by_key(|(key, _)| *key);
        }
        lines.into_iter().map(|(_, line)| line).collect()
    }

    /// Returns the status of a resource of the bundle. `failure` is the error of its last sync.
    fn desired_line(
        &self,
        item: &ResolvedManifest,
        (verdict, remark): (&ResourceComparison, Option<&Remark>),
        known: CacheLookup<'_>,
        failure: Option<&str>,
    ) -> ListEntry<ResourceStatus> {
        let key: &ResourceKey = &item.key;
        let unapplied = remark.and_then(remarks::unapplied_manifest);
        let status = match verdict {
            ResourceComparison::Synced if remark.is_some_and(Remark::is_out_of_sync) => SyncStatus::OutOfSync,
            ResourceComparison::Synced if matches!(remark, Some(Remark::Approximate(_))) => SyncStatus::Unknown,
            ResourceComparison::Synced => SyncStatus::Synced,
            ResourceComparison::Missing | ResourceComparison::Different(_) | ResourceComparison::Shared(_) => {
                SyncStatus::OutOfSync
            }
            ResourceComparison::Unknown(..) => SyncStatus::Unknown,
        };
        let message = match (failure, verdict) {
            (Some(failure), _) => failure.to_owned(),
            (None, _) if item.is_forbidden => item.denied.clone().unwrap_or_default(),
            // The differing keys would confirm a guess at the values.
            (None, ResourceComparison::Different(_)) if self.is_unmanaged_secret(key) => UNMANAGED_SECRET.to_owned(),
            (None, ResourceComparison::Different(difference)) => remarks::describe_difference(difference),
            (None, ResourceComparison::Shared(other)) => format!("part of application {other}"),
            (None, ResourceComparison::Unknown(_, reason)) => reason.clone(),
            (None, ResourceComparison::Synced | ResourceComparison::Missing) => {
                remark.map(remarks::describe).unwrap_or_default()
            }
        };
        let health = self.view.health_of(item, known);
        let (origin, sync_wave) = (lost_takeovers::origin(self.record, key), item.wave);
        if status == SyncStatus::Synced
            && message.is_empty()
            && health.is_none()
            && origin.is_none()
            && unapplied.is_none()
            && sync_wave == 0
        {
            return ListEntry::Unchanged { key: Arc::clone(&item.key), version: Arc::clone(&item.version) };
        }
        let was_unhealthy =
            health.as_ref().is_some_and(|health| baseline_health::was_unhealthy(self.record, key, health.status));
        let line = line(key, &item.version, status, message);
        let is_health_ignored = is_health_ignored(health.as_ref(), &item.manifest);
        ListEntry::full(ResourceStatus {
            health,
            was_unhealthy,
            is_health_ignored,
            origin,
            unapplied,
            sync_wave,
            ..line
        })
    }

    /// Returns the statuses of the hooks and of the resources to prune, with the messages of their last sync.
    fn extra_lines<'k>(
        &'k self,
        comparison: &'k Comparison,
        results: &[ListEntry<SyncResultResource>],
    ) -> BTreeMap<&'k ResourceKey, ResourceStatus> {
        let mut lines: BTreeMap<&ResourceKey, ResourceStatus> = BTreeMap::new();
        for (key, live) in self.view.cache.owned_outside_bundle(comparison) {
            if comparison.placed.skipped.contains(key) || comparison.excludes(key) {
                continue;
            }
            let is_hook = hook::role(&live.object) != Role::Resource;
            if is_hook && tracking::is_terminating(&live.object) {
                // The hook has finished and is being deleted.
                continue;
            }
            let (_, version) = live.object.group_version();
            let status = if is_hook { SyncStatus::Synced } else { SyncStatus::OutOfSync };
            let mut line = line(key, version, status, String::new());
            let health = live.health.as_ref().filter(|_| !self.operations.is_recreating_hook(key));
            line.health = health.map(|(health, _)| self.view.pods.with_cause(key, health.clone()));
            line.is_health_ignored = is_health_ignored(line.health.as_ref(), &live.object);
            line.sync_wave = order::wave(&live.object);
            line.origin = lost_takeovers::origin(self.record, key).filter(|_| !is_hook);
            line.hook = is_hook;
            line.requires_pruning = !is_hook;
            lines.insert(key, line);
        }
        for result in results.iter().filter(|_| !lines.is_empty()).collect::<Vec<_>>() {
            if let Some(line) = lines.get_mut::<ResourceKey>(&result.key()) {
                line.message = result.expand().message;
            }
        }
        // After a failed sync, the hooks have run, and the hub reports that failure.
        let target = rollback::digest(self.view.inputs.assignment.target.as_ref());
        let is_tried = self.record.last_synced.map(|(digest, _)| digest) == target;
        let changed = target.into_iter().flat_map(|target| changed_hooks::of(self.view, self.record, target));
        for (key, version) in changed.filter(|(key, _)| !is_tried || self.record.skipped_hooks.contains(*key)) {
            let hook = lines
                .entry(key)
                .or_insert_with(|| ResourceStatus { hook: true, ..ResourceStatus::unchanged(key, version) });
            (hook.status, hook.message) = (SyncStatus::OutOfSync, HOOK_CHANGED.to_owned());
        }
        let expired = comparison.jobs.skipped();
        lines.extend(expired.map(|(key, message)| (key, line(key, "v1", SyncStatus::Synced, message.to_owned()))));
        lines
    }

    /// Marks the resources as OutOfSync that match the latest commit only because its rollback has not changed them yet.
    fn mark_pending_rollback(&self, lines: &mut [KeyedLine<'_>]) {
        let inputs = self.view.inputs;
        let released = inputs.assignment.released.as_ref().filter(|released| {
            rollback::digest(inputs.assignment.target.as_ref()) != Some(released.digest)
                && rollback::is_target(inputs, self.record, released.digest)
                && !inputs.rules.observes
        });
        let Some((released, restored)) = released.and_then(|it| Some((it, self.view.bundles.comparison(it.digest)?)))
        else {
            return;
        };
        for (key, line) in lines {
            let is_synced = line.as_full().is_none_or(|line| line.status == SyncStatus::Synced && !line.hook);
            if is_synced
                && (matches!(restored.verdict(key), Some(ResourceComparison::Different(_)))
                    || (!restored.desires(key) && rollback::undoes(self.view, self.record, released.digest, key)))
            {
                let message = format!("not rolled back to revision {} yet", released.revision);
                *line = ListEntry::full(ResourceStatus { status: SyncStatus::OutOfSync, message, ..line.expand() });
            }
        }
    }

    fn is_unmanaged_secret(&self, key: &ResourceKey) -> bool {
        secrets::is_secret_key(key) && self.view.cache.get(key).is_some_and(|live| live.owner != tracking::Owner::Ours)
    }

    fn sync_status(&self, comparison: &Comparison, resources: &[&ResourceStatus]) -> SyncStatus {
        if !comparison.is_known()
            || !comparison.placed.complete
            || PruneGuard::unread_prune(self.view, comparison).is_some()
        {
            return SyncStatus::Unknown;
        }
        let waiting = self.pruning.awaiting_receiver(self.view, self.record, comparison);
        let is_ignored = |key: &ResourceKey| {
            waiting.contains(key)
                || strays::is_leftover(self.view, self.record, key)
                || self.view.cache.object(key).is_some_and(prune::ignores_extraneous)
        };
        let differs = resources
            .iter()
            .any(|line| line.status == SyncStatus::OutOfSync && !(line.requires_pruning && is_ignored(&line.key())));
        if differs {
            SyncStatus::OutOfSync
        } else if resources.iter().any(|line| line.status == SyncStatus::Unknown) {
            SyncStatus::Unknown
        } else {
            SyncStatus::Synced
        }
    }

    /// Returns a warning for each Secret with references that a failed sync has left behind. Updating it would apply a part
    /// of the failed revision, so its values stay as they are.
    fn unfollowed_secrets(&self) -> Vec<Condition> {
        let assignment = &self.view.inputs.assignment;
        let failed = self.record.attempt.as_ref().filter(|attempt| {
            !attempt.succeeded
                && assignment.policy.automated.is_some()
                && assignment.released.as_ref().is_some_and(|released| released.digest == attempt.digest)
        });
        let Some(comparison) = failed.and_then(|attempt| self.view.bundles.comparison(attempt.digest)) else {
            return Vec::new();
        };
        let mut warnings = Vec::new();
        for (key, verdict) in comparison.unsynced() {
            let item = comparison.placed.items.get(key);
            if matches!(verdict, ResourceComparison::Different(_))
                && !self.decisions.is_settled(key)
                && item.is_some_and(|item| item.manifest.control_annotation(REFERENCES_ANNOTATION).is_some())
            {
                let text = format!(
                    "Secret '{0}/{1}' gets no new values from its sources, because the last sync failed: fix or revert the \
                     revision, or sync with `--resource :Secret:{0}/{1}`",
                    key.namespace, key.name
                );
                warnings.push(Condition::new(conditions::SECRET_REFERENCE_WARNING, text));
            }
        }
        warnings
    }

    /// Returns the failures of the comparison and of the last sync, sorted.
    fn failures(&self, comparison: Option<&Comparison>) -> Vec<Blocker> {
        let failed = |error: String| Blocker::new(Reason::ComparisonFailed, error);
        let mut found = Vec::from_iter(site_rollback::blocker(self.view.inputs, self.record, self.sync_progress()));
        for digest in self.view.bundles.needed(self.view.inputs, self.record) {
            found.extend(self.view.bundles.load_error(digest).map(|error| failed(error.to_owned())));
        }
        let report = self.record.report.as_ref().filter(|_| runner::reported_operation(self.record).is_none());
        let released = self.view.inputs.assignment.released.as_ref();
        if let (Some(report), Some(released)) =
            (report, released.filter(|_| self.view.inputs.assignment.policy.automated.is_some()))
            && report.bundle == released.digest
            && report.phase != OperationPhase::Succeeded
            // Every sync is refused until the swap is approved, and its blocker names the only command that helps.
            && self.pruning.swaps.wait().is_none()
        {
            let text = format!("Failed last sync attempt to {}: {}", released.revision, report.message);
            found.push(Blocker::new(Reason::SyncFailed, text));
        }
        if let Some(comparison) = comparison {
            found.extend(comparison.placed.blockers.iter().cloned());
            found.extend(remarks::unapplied_edits(comparison, &self.view.inputs.assignment.application.name));
            let denied = comparison.placed.items.values().filter_map(|item| Some((item, item.denied.as_ref()?)));
            let refused = denied.filter(|(item, _)| self.view.cache.denial(item).is_some());
            found.extend(refused.map(|(_, denial)| Blocker::new(Reason::InvalidSpec, denial)));
            if let Some(key) = PruneGuard::unread_prune(self.view, comparison)
                && let Some(cause) = self.view.cache.unknown_cause(&GroupKind::of(key))
            {
                found.push(failed(format!("{}: {cause}", key.kind)));
            }
            for (key, verdict) in comparison.unsynced() {
                match verdict {
                    ResourceComparison::Unknown(UnknownReason::DryRun, _) => {}
                    ResourceComparison::Unknown(_, reason)
                        if self.view.cache.unknown_cause(&GroupKind::of(key)).is_some() =>
                    {
                        found.push(failed(format!("{}: {reason}", key.kind)));
                    }
                    ResourceComparison::Unknown(_, reason) if self.view.cache.knows(key) => {
                        found.push(failed(format!("{key}: {reason}")));
                    }
                    _ => {}
                }
            }
        }
        found.sort_by(|one, other| (one.reason, &one.message).cmp(&(other.reason, &other.message)));
        found.dedup();
        found
    }

    /// Returns the findings that block nothing, sorted.
    fn warnings(&self, comparison: Option<&Comparison>) -> Vec<Condition> {
        let problems = self.view.inputs.environment.customizations.problems().iter();
        let mut found = Vec::from_iter(problems.map(|it| Condition::new(conditions::SETTINGS_WARNING, it.clone())));
        let kept = self.view.inputs.reference_warnings.iter();
        found.extend(kept.map(|text| Condition::new(conditions::SECRET_REFERENCE_WARNING, text.clone())));
        found.extend(self.unfollowed_secrets());
        let chart = self.view.inputs.assignment.released.as_ref().and_then(|it| self.view.bundles.chart(it.digest));
        let of_charts = chart.into_iter().flat_map(|chart| &chart.warnings);
        found.extend(of_charts.map(|text| Condition::new(conditions::SOURCE_WARNING, text.clone())));
        if let Some(comparison) = comparison {
            found.extend(comparison.placed.conditions.iter().cloned());
            found.extend(remarks::approximation(comparison));
            for item in comparison.placed.items.values() {
                if let Some(denied) = item.denied.as_ref().filter(|_| self.view.cache.denial(item).is_none()) {
                    let text = format!("{denied}. It is synced, but never deleted");
                    found.push(Condition::new(conditions::SOURCE_WARNING, text));
                }
            }
            for (key, verdict) in comparison.unsynced() {
                if let ResourceComparison::Shared(other) = verdict {
                    let own = &self.view.inputs.assignment.tracking_name;
                    let text = format!("{}/{} is part of applications {own} and {other}", key.kind, key.name);
                    found.push(Condition::new(conditions::SHARED_RESOURCE_WARNING, text));
                }
            }
        }
        found.sort();
        found.dedup();
        found
    }

    /// Returns a one-sentence explanation of the Application's health, or "" if none is needed. During a deletion, it
    /// returns the deletion's progress instead.
    fn message(
        &self,
        comparison: Option<&Comparison>,
        resources: &[&ResourceStatus],
        conditions: &[Condition],
        health: HealthStatus,
    ) -> String {
        if let Some(deletion) = self.deletion
            && let DeletionProgress::Pending(text) | DeletionProgress::Failing(text) = deletion.progress()
        {
            return text.clone();
        }
        let counts = |line: &ResourceStatus| {
            let item = comparison.and_then(|comparison| comparison.placed.items.get(&line.key()));
            item.is_some_and(|item| health::affects_application_health(&item.manifest))
        };
        let known = |line: &&ResourceStatus| line.health.as_ref().is_some_and(|it| it.status == health) && counts(line);
        let unknown = |line: &&ResourceStatus| line.status == SyncStatus::Unknown && !line.message.is_empty();
        match health {
            // During a rollout, the old revision can be healthy while a safeguard blocks the new one.
            HealthStatus::Healthy => {
                let guard = self.decisions.safeguard().filter(|_| self.view.inputs.rules.rollback_target.is_some());
                return guard.map(|guard| guard.message.clone()).unwrap_or_default();
            }
            // Resources are missing because their sync failed or is blocked, so report that cause.
            HealthStatus::Missing => {
                let refused = resources.iter().copied().filter(|line| !line.message.is_empty()).find(known);
                let refused = refused.map(|line| format!("{}: {}", line.key(), line.message));
                let wait = self.decisions.wait().or_else(|| self.pruning.swaps.wait());
                if let Some(why) = refused.or_else(|| wait.map(|wait| wait.message.clone())) {
                    return why;
                }
            }
            HealthStatus::Unknown => {
                if let Some(line) = resources.iter().copied().find(unknown) {
                    return format!("{}: {}", line.key(), line.message);
                }
            }
            HealthStatus::Suspended | HealthStatus::Progressing | HealthStatus::Degraded => {}
        }
        let worst =
            resources.iter().copied().find(known).and_then(|line| Some((line.key(), &line.health.as_ref()?.message)));
        match worst {
            Some((key, words)) => unhealthy_message(&key, health, words),
            None => conditions.first().map(|condition| condition.message.clone()).unwrap_or_default(),
        }
    }
}

fn is_health_ignored(health: Option<&Health>, object: &Packed) -> bool {
    health.is_some_and(|health| health.status != HealthStatus::Healthy) && !health::affects_application_health(object)
}

fn line(key: &ResourceKey, version: &str, status: SyncStatus, message: String) -> ResourceStatus {
    ResourceStatus { status, message, ..ResourceStatus::unchanged(key, version) }
}
