//! Builds an Application's status: per-resource results, overall sync and health, conditions and messages.

use std::collections::BTreeMap;

use windlass_model::{
    manifest::ResourceKey,
    resource::SKIP_RECONCILE_ANNOTATION,
    secrets,
    status::{Condition, HealthStatus, OperationPhase, ResourceStatus, SyncStatus, conditions},
};
use windlass_protocol::message::{OperationReport, SyncResultResource};

use super::{
    baseline_health,
    compare::{Comparison, ResourceComparison},
    decide::{Decisions, ON_HOLD},
    deletion::Deletion,
    facts,
    health_history::HealthHistory,
    live_cache::Live,
    lost_takeovers, namespace,
    operation::{self, Operations},
    placement,
    record::Record,
    rollback,
    schedule::Schedule,
    site_rollback::{self, SiteRollbacks, SyncProgress},
    view::{View, unhealthy_message},
};
use crate::{
    discovery::GroupKind,
    health,
    hook::{self, Role},
    metadata::Metadata as _,
    order, prune,
    status::{DeletionProgress, StatusView},
    tracking,
};

const UNMANAGED_SECRET: &str = "the Secret exists in the cluster, but this Application does not manage it yet, so it \
     is reported as different";

/// The parts from which a status is built. All are only read.
pub(super) struct Reporter<'a> {
    pub(super) view: View<'a>,
    pub(super) record: &'a Record,
    pub(super) schedule: &'a Schedule,
    pub(super) history: &'a HealthHistory,
    pub(super) decisions: &'a Decisions,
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
        super::postponed::mark_cancelled(self.view, self.record, &mut results);
        let resources = comparison.map(|comparison| self.resources(comparison, &results)).unwrap_or_default();
        let sync = comparison.map_or(SyncStatus::Unknown, |comparison| self.sync_status(comparison, &resources));
        let current = self.view.health();
        let health = current.unwrap_or(HealthStatus::Unknown);
        let mut conditions = self.conditions(comparison);
        if let Some(reason) =
            self.decisions.blocked_reason().filter(|_| sync == SyncStatus::OutOfSync || self.view.inputs.rules.observes)
        {
            conditions.push(Condition::new(conditions::SYNC_PENDING, reason));
        }
        conditions.extend(site_rollback::condition(self.view.inputs, self.record, self.sync_progress()));
        conditions.sort();
        conditions.dedup();
        StatusView {
            application: self.view.inputs.assignment.application.clone(),
            uid: self.view.inputs.assignment.uid.clone(),
            ordinal: self.view.inputs.assignment.ordinal,
            target: comparison.and(target).map(|target| target.digest),
            applied: placement::reported_applied(self.view.inputs, self.record),
            sync,
            health,
            worst_health: self.history.worst_with(health),
            message: self.message(comparison, &resources, &conditions, health),
            release: self.history.release_health(self.view, self.record),
            operation: self.site.report(self.record).or_else(|| self.operation_report()),
            is_retrying: self.operations.is_retrying(self.record),
            ended: self.operations.unreported().to_vec(),
            resources,
            sync_result: results,
            conditions,
            images: facts::images(self.permitted_objects().map(|(_, live)| &live.facts)),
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
                    if super::freeze::blocks_deletion(self.view.inputs, self.record) =>
                {
                    DeletionProgress::Failing(format!("deletion is paused because {}", super::freeze::FROZEN))
                }
                state @ (DeletionProgress::Pending(_) | DeletionProgress::Failing(_)) => {
                    self.record.disk_wait().map_or_else(|| state.clone(), DeletionProgress::Failing)
                }
                DeletionProgress::Done => DeletionProgress::Done,
            }),
        }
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
        self.operations.report(self.view.inputs, self.record, self.schedule)
    }

    /// Returns the managed objects that the project permits.
    fn permitted_objects(&self) -> impl Iterator<Item = (&ResourceKey, &Live)> {
        self.view.cache.ours().filter(|(key, _)| self.view.inputs.assignment.policy.permitted.check_key(key).is_ok())
    }

    fn resources(&self, comparison: &Comparison, results: &[SyncResultResource]) -> Vec<ResourceStatus> {
        let failed = by_key(results.iter().filter(|result| result.status == "SyncFailed"));
        let mut lines = Vec::with_capacity(comparison.placed.items.len());
        let known = self.view.cache.find_all(comparison.placed.items.keys());
        for ((item, verdict), known) in comparison.items().zip(known) {
            let key = &item.key;
            let status = match verdict {
                ResourceComparison::Synced => SyncStatus::Synced,
                ResourceComparison::Missing | ResourceComparison::Different(_) | ResourceComparison::Shared(_) => {
                    SyncStatus::OutOfSync
                }
                ResourceComparison::Unknown(..) => SyncStatus::Unknown,
            };
            let message = match (failed.get(&key_parts(key)), verdict) {
                (Some(result), _) => result.message.clone(),
                (None, _) if item.is_forbidden => item.denied.clone().unwrap_or_default(),
                // The differing keys would confirm a guess at the values.
                (None, ResourceComparison::Different(_)) if self.is_unmanaged_secret(key) => {
                    UNMANAGED_SECRET.to_owned()
                }
                (None, ResourceComparison::Different(difference)) => format!("differs: {}", difference.describe()),
                (None, ResourceComparison::Shared(other)) => format!("part of application {other}"),
                (None, ResourceComparison::Unknown(_, reason)) => reason.clone(),
                (None, ResourceComparison::Synced | ResourceComparison::Missing) => String::new(),
            };
            let mut line = line(key, &item.version, status, message);
            line.health = self.view.health_of(item, known);
            line.was_unhealthy = line
                .health
                .as_ref()
                .is_some_and(|health| baseline_health::was_unhealthy(self.record, key, health.status));
            line.origin = lost_takeovers::origin(self.record, key);
            line.sync_wave = order::wave(&item.manifest);
            lines.push(line);
        }
        // There are usually no extra resources, so avoid indexing thousands of results.
        let mut extra = self.view.cache.owned_outside_bundle(comparison).peekable();
        let messages = if extra.peek().is_some() { by_key(results.iter()) } else { BTreeMap::new() };
        for (key, live) in extra {
            if comparison.placed.skipped.contains(key) || comparison.excludes(key) {
                continue;
            }
            let is_hook = hook::role(&live.object) != Role::Resource;
            if is_hook && tracking::is_terminating(&live.object) {
                // The hook has finished and is being deleted.
                continue;
            }
            let (_, version) = live.object.group_version();
            let message = messages.get(&key_parts(key)).map(|result| result.message.clone()).unwrap_or_default();
            let status = if is_hook { SyncStatus::Synced } else { SyncStatus::OutOfSync };
            let mut line = line(key, version, status, message);
            let health = live.health.as_ref().filter(|_| !self.operations.is_recreating_hook(key));
            line.health = health.map(|(health, _)| self.view.pods.with_cause(key, health.clone()));
            line.sync_wave = order::wave(&live.object);
            line.origin = lost_takeovers::origin(self.record, key).filter(|_| !is_hook);
            line.hook = is_hook;
            line.requires_pruning = !is_hook;
            lines.push(line);
        }
        if namespace::differs(self.view, comparison) {
            let key = namespace::key(&self.view.inputs.assignment.namespace);
            let message = "differs from managedNamespaceMetadata".to_owned();
            lines.push(line(&key, "v1", SyncStatus::OutOfSync, message));
        }
        self.mark_pending_rollback(&mut lines);
        lines.sort_by(|left, right| line_key(left).cmp(&line_key(right)));
        lines
    }

    /// Marks the resources as OutOfSync that match the latest commit only because its rollback has not changed them yet.
    fn mark_pending_rollback(&self, lines: &mut [ResourceStatus]) {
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
        for line in lines.iter_mut().filter(|line| line.status == SyncStatus::Synced && !line.hook) {
            let key = line.key();
            if matches!(restored.verdict(&key), Some(ResourceComparison::Different(_)))
                || (!restored.desires(&key) && rollback::undoes(self.view, self.record, released.digest, &key))
            {
                line.status = SyncStatus::OutOfSync;
                line.message = format!("not rolled back to revision {} yet", released.revision);
            }
        }
    }

    fn is_unmanaged_secret(&self, key: &ResourceKey) -> bool {
        secrets::is_secret_key(key) && self.view.cache.get(key).is_some_and(|live| live.owner != tracking::Owner::Ours)
    }

    fn sync_status(&self, comparison: &Comparison, resources: &[ResourceStatus]) -> SyncStatus {
        if !comparison.is_known() || !comparison.placed.complete {
            return SyncStatus::Unknown;
        }
        let differs = resources.iter().any(|line| {
            let ignored =
                || line.requires_pruning && self.view.cache.object(&line.key()).is_some_and(prune::ignores_extraneous);
            line.status == SyncStatus::OutOfSync && !ignored()
        });
        if differs { SyncStatus::OutOfSync } else { SyncStatus::Synced }
    }

    fn conditions(&self, comparison: Option<&Comparison>) -> Vec<Condition> {
        let mut conditions: Vec<Condition> = self.decisions.safeguard().into_iter().cloned().collect();
        for digest in self.view.bundles.needed(self.view.inputs, self.record) {
            if let Some(error) = self.view.bundles.load_error(digest) {
                conditions.push(Condition::new(conditions::COMPARISON_ERROR, error));
            }
        }
        let report = self.record.report.as_ref().filter(|_| operation::reported_operation(self.record).is_none());
        let released = self.view.inputs.assignment.released.as_ref();
        if let (Some(report), Some(released)) =
            (report, released.filter(|_| self.view.inputs.assignment.policy.automated.is_some()))
            && report.bundle == released.digest
            && report.phase != OperationPhase::Succeeded
        {
            let text = format!("Failed last sync attempt to {}: {}", released.revision, report.message);
            conditions.push(Condition::new(conditions::SYNC_ERROR, text));
        }
        let problems = self.view.inputs.environment.customizations.problems().iter();
        conditions.extend(problems.map(|problem| Condition::new(conditions::SETTINGS_WARNING, problem.clone())));
        let Some(comparison) = comparison else { return conditions };
        conditions.extend(comparison.placed.conditions.iter().cloned());
        for item in comparison.placed.items.values() {
            if let Some(denied) = &item.denied {
                conditions.push(Condition::new(conditions::INVALID_SPEC_ERROR, denied.clone()));
            }
        }
        for (key, verdict) in comparison.verdicts() {
            match verdict {
                ResourceComparison::Shared(other) => {
                    let text = format!(
                        "{}/{} is part of applications {} and {other}",
                        key.kind, key.name, self.view.inputs.assignment.tracking_name
                    );
                    conditions.push(Condition::new(conditions::SHARED_RESOURCE_WARNING, text));
                }
                ResourceComparison::Unknown(_, reason) if self.view.cache.error(&GroupKind::of(key)).is_some() => {
                    conditions.push(Condition::new(conditions::COMPARISON_ERROR, format!("{}: {reason}", key.kind)));
                }
                ResourceComparison::Unknown(_, reason) if self.view.cache.knows(key) => {
                    conditions.push(Condition::new(conditions::COMPARISON_ERROR, format!("{key}: {reason}")));
                }
                ResourceComparison::Unknown(..)
                | ResourceComparison::Synced
                | ResourceComparison::Missing
                | ResourceComparison::Different(_) => {}
            }
        }
        conditions
    }

    /// Returns a one-sentence explanation of the Application's health, or "" if none is needed. During a deletion, it
    /// returns the deletion's progress instead.
    fn message(
        &self,
        comparison: Option<&Comparison>,
        resources: &[ResourceStatus],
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
                let guard = self.decisions.safeguard().filter(|_| self.view.inputs.rules.way_back.is_some());
                return guard.map(|guard| guard.message.clone()).unwrap_or_default();
            }
            // Resources are missing because their sync failed or is blocked, so report that cause.
            HealthStatus::Missing => {
                let refused = resources.iter().filter(|line| !line.message.is_empty()).find(known);
                let refused = refused.map(|line| format!("{}: {}", line.key(), line.message));
                if let Some(why) = refused.or_else(|| self.decisions.blocked_reason().map(str::to_owned)) {
                    return why;
                }
            }
            HealthStatus::Unknown => {
                if let Some(line) = resources.iter().find(unknown) {
                    return format!("{}: {}", line.key(), line.message);
                }
            }
            HealthStatus::Suspended | HealthStatus::Progressing | HealthStatus::Degraded => {}
        }
        let worst = resources.iter().find(known).and_then(|line| Some((line.key(), &line.health.as_ref()?.message)));
        match worst {
            Some((key, words)) => unhealthy_message(&key, health, words),
            None => conditions.first().map(|condition| condition.message.clone()).unwrap_or_default(),
        }
    }
}

fn line(key: &ResourceKey, version: &str, status: SyncStatus, message: String) -> ResourceStatus {
    ResourceStatus {
        group: key.group.clone(),
        version: version.to_owned(),
        kind: key.kind.clone(),
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        status,
        message,
        ..ResourceStatus::default()
    }
}

/// Returns a [`ResourceKey`]'s fields in sort order, borrowed to avoid copying every name several times per report.
fn key_parts(ResourceKey { group, kind, namespace, name }: &ResourceKey) -> [&str; 4] {
    [group, kind, namespace, name]
}

fn by_key<'a>(results: impl Iterator<Item = &'a SyncResultResource>) -> BTreeMap<[&'a str; 4], &'a SyncResultResource> {
    results.map(|result| (result_key(result), result)).collect()
}

fn result_key(SyncResultResource { group, kind, namespace, name, .. }: &SyncResultResource) -> [&str; 4] {
    [group, kind, namespace, name]
}

fn line_key(ResourceStatus { group, kind, namespace, name, .. }: &ResourceStatus) -> [&str; 4] {
    [group, kind, namespace, name]
}
