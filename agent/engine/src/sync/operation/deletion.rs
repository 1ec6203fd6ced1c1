//! Deletes an Application's resources: runs the `PreDelete` hooks, deletes the resources from the highest wave to the
//! lowest, and runs the `PostDelete` hooks. A non-cascading deletion only removes the tracking metadata.
//!
//! Only an explicit tombstone from the hub starts a deletion. An Application that is merely missing from the desired
//! state is never deleted.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
};

use windlass_formats::{command, time::Millis};
use windlass_model::{
    data_kinds::{is_claim, is_volume},
    manifest::ResourceKey,
    status::blocker::{Blocker, Reason},
};
use windlass_protocol::message::Cascade;

use super::runner::Operations;
use crate::{
    action::{Action, FailureReason, Outcome, Propagation, Work},
    claims::ClaimSeries,
    discovery::GroupKind,
    may_delete::{Consent, DeleteAction, DeletePermit, may_delete},
    metadata::Metadata as _,
    order::{self, Phase},
    packed::Packed,
    resume::{Cause, DeletionStage},
    retries,
    status::DeletionProgress,
    sync::{
        comparison::{
            bundles::Bundles,
            observe::{DueHooks, NeededObjects, Observer},
            pods::PodChecks,
            view::view_of,
        },
        decision::{
            delete_facts::{self, Occasion},
            deletion_cause, dependencies,
            pruning::PruneGuard,
        },
        inputs::{
            Inputs,
            live_cache::LiveCache,
            record::Record,
            schedule::{Purpose, Schedule},
        },
    },
    tracking,
};

/// The in-memory state of an Application's deletion.
#[derive(Debug)]
pub(crate) struct Deletion {
    cascade: Cascade,
    /// The UID of each resource whose deletion the API server has accepted.
    requested: BTreeMap<ResourceKey, String>,
    /// The resources that must not be deleted, for example because of `Delete=false`.
    kept: BTreeSet<ResourceKey>,
    /// The attempt count, the next retry time and the last error of each resource whose request has failed.
    failures: BTreeMap<ResourceKey, (u32, Millis, String)>,
    /// The claims of the StatefulSets, which may be gone by the time at which their Namespace is deleted.
    claim_series: BTreeSet<ClaimSeries>,
    /// The resources of the current wave that have yet to get a request. Finding the wave visits all resources.
    due: VecDeque<ResourceKey>,
    progress: DeletionProgress,
    /// Whether `progress` names the dependants that must be deleted first.
    awaits_dependants: bool,
}

/// The parts that a deletion reads and changes.
pub(crate) struct Deleter<'a> {
    pub(crate) inputs: &'a Inputs,
    pub(crate) bundles: &'a Bundles,
    pub(crate) pods: &'a PodChecks,
    pub(crate) pruning: &'a PruneGuard,
    pub(crate) observer: &'a Observer,
    pub(crate) deletion: &'a mut Deletion,
    pub(crate) operations: &'a mut Operations,
    pub(crate) record: &'a mut Record,
    pub(crate) cache: &'a mut LiveCache,
    pub(crate) schedule: &'a mut Schedule,
}

/// The next step in deleting an Application.
pub(crate) enum DeletionStep {
    Act(Action),
    /// Advance the operation that runs the delete hooks.
    Operate,
    /// Nothing can be done until the next event.
    Wait,
}

impl Deletion {
    /// Starts a deletion, or restarts it with another cascade mode. Returns `None` if it already runs in this mode.
    pub(crate) fn start(record: &mut Record, cascade: Cascade) -> Option<Self> {
        if record.ending == Some(cascade) {
            return None;
        }
        let point = record.edit();
        if point.ending.replace(cascade).is_none() {
            point.end_stage = DeletionStage::PreDelete;
            point.deletion_follows_hub = true;
        }
        Some(Self::new(cascade))
    }

    /// Returns the deletion that was running before a restart.
    pub(crate) fn resume(record: &Record) -> Option<Self> {
        record.ending.map(Self::new)
    }

    fn new(cascade: Cascade) -> Self {
        Self {
            cascade,
            requested: BTreeMap::new(),
            kept: BTreeSet::new(),
            failures: BTreeMap::new(),
            claim_series: BTreeSet::new(),
            due: VecDeque::new(),
            awaits_dependants: false,
            progress: DeletionProgress::Pending(
                "waiting for the live resources to be read from the cluster".to_owned(),
            ),
        }
    }

    pub(crate) const fn progress(&self) -> &DeletionProgress {
        &self.progress
    }

    pub(crate) fn claim_series(&self) -> impl Iterator<Item = &ClaimSeries> {
        self.claim_series.iter()
    }

    /// Completes the deletion without touching a resource, as observe mode requires.
    pub(crate) fn skip(&mut self) {
        self.progress = DeletionProgress::Done;
    }
}

impl Deleter<'_> {
    /// Returns the next step of the deletion: `PreDelete` hooks, then resources, then `PostDelete` hooks.
    pub(crate) fn poll(&mut self, now: Millis) -> DeletionStep {
        let running = self.record.running.as_ref().map(|running| &running.cause);
        let stage = self.record.end_stage;
        let hooks = match stage {
            DeletionStage::PreDelete => Some(Phase::PreDelete),
            DeletionStage::PostDelete => Some(Phase::PostDelete),
            DeletionStage::Objects | DeletionStage::Over => None,
        };
        if running.is_some() && running != hooks.map(Cause::End).as_ref() {
            // The deletion cancels a running sync.
            self.operations.cancel(self.record);
            return DeletionStep::Operate;
        }
        // An apply that is still in flight could recreate a deleted resource.
        let may_create = |purpose: &Purpose| {
            matches!(purpose, Purpose::Task { .. } | Purpose::CheckJob(..) | Purpose::ReleaseRecord(_))
        };
        if running.is_none() && self.schedule.in_flight().any(may_create) {
            return DeletionStep::Wait;
        }
        if let Some(obstacle) = dependencies::deletion_obstacle(self.inputs, self.record).filter(|_| running.is_none())
        {
            (self.deletion.progress, self.deletion.awaits_dependants) = (DeletionProgress::Failing(obstacle), true);
            return DeletionStep::Wait;
        }
        if mem::take(&mut self.deletion.awaits_dependants) {
            self.deletion.progress = DeletionProgress::Pending(String::new());
        }
        if let Some(phase) = hooks {
            self.run_delete_hooks(phase, now);
            return DeletionStep::Operate;
        }
        match self.next_removal(now) {
            Some((work, key)) => DeletionStep::Act(self.schedule.start(work, Purpose::Deletion(key))),
            None if self.record.is_changed() => DeletionStep::Operate,
            None => DeletionStep::Wait,
        }
    }

    /// Runs the delete hooks of the last applied bundle as a separate operation. A non-cascading deletion skips them.
    fn run_delete_hooks(&mut self, phase: Phase, now: Millis) {
        let keeps = self.deletion.cascade == Cascade::Orphan;
        let Some(bundle) = self.record.delete_hook_bundle.clone().filter(|_| !keeps) else {
            self.operations.cancel(self.record);
            self.record.advance_deletion();
            return;
        };
        if self.record.running.is_none() {
            self.operations.begin(self.inputs, self.record, Cause::End(phase), bundle, now);
        }
        let message = self.operations.progress();
        let running = self.record.running.as_ref();
        let failure = running.and_then(|running| running.failure.clone()).or_else(|| {
            let error = running.and_then(|running| self.bundles.load_error(running.bundle.digest));
            error.map(|error| format!("cannot load the hook manifests: {error}"))
        });
        self.deletion.progress = match failure {
            Some(failure) => {
                DeletionProgress::Failing(format!("deletion is blocked in the {} phase: {failure}", phase.as_str()))
            }
            None if self.operations.is_stuck() => {
                DeletionProgress::Failing(format!("deletion is blocked in the {} phase: {message}", phase.as_str()))
            }
            None => DeletionProgress::Pending(format!("{}: {message}", phase.as_str())),
        };
    }

    /// Returns the next request that deletes or untracks a resource of the highest remaining wave.
    fn next_removal(&mut self, now: Millis) -> Option<(Work, ResourceKey)> {
        if let Some(request) = self.next_due(now) {
            return Some(request);
        }
        let needed = NeededObjects::collect(view_of!(self), DueHooks::of(self.record), self.operations.task_objects());
        if !self.observer.has_read(&needed, self.cache) {
            return None;
        }
        self.select_resources();
        if let Some(state) = self.unconfirmed() {
            self.deletion.progress = state;
            return None;
        }
        let rest = self.remaining_waves();
        let Some(wave) = rest.iter().map(|(_, wave)| *wave).max() else {
            if self.record.end_stage == DeletionStage::Objects {
                self.record.advance_deletion();
                return None;
            }
            let forbidden = self.cache.inventory_keys().find_map(|key| self.cache.error(&GroupKind::of(key)));
            self.deletion.progress = match forbidden {
                Some(error) => DeletionProgress::Failing(error.to_owned()),
                None => DeletionProgress::Done,
            };
            return None;
        };
        let mut stage: Vec<ResourceKey> = rest
            .into_iter()
            .filter(|(_, it)| *it == wave || self.deletion.cascade == Cascade::Orphan)
            .map(|(key, _)| key)
            .collect();
        stage.sort_by(|a, b| order::rank(b).cmp(&order::rank(a)));
        self.deletion.due = stage.iter().cloned().collect();
        if let Some(request) = self.next_due(now) {
            return Some(request);
        }
        // A user may have deleted a resource whose request has failed, or another Application may have taken it over.
        let is_orphaning = self.deletion.cascade == Cascade::Orphan || self.record.end_stage == DeletionStage::Over;
        self.deletion.failures.retain(|key, _| {
            self.cache.get(key).is_some_and(|live| {
                live.owner == tracking::Owner::Ours && (is_orphaning || !tracking::is_terminating(&live.object))
            })
        });
        self.deletion.progress = self.wave_progress(&stage);
        None
    }

    /// Returns the next request of the current wave. Each one is decided on the resource's newest state.
    fn next_due(&mut self, now: Millis) -> Option<(Work, ResourceKey)> {
        while let Some(key) = self.deletion.due.pop_front() {
            let is_busy = self.schedule.in_flight().any(|it| matches!(it, Purpose::Deletion(other) if *other == key));
            if is_busy || self.cache.get(&key).is_none_or(|live| live.owner != tracking::Owner::Ours) {
                continue;
            }
            match self.deletion.failures.get(&key) {
                Some((_, until, _)) if now < *until => self.schedule.wake(*until),
                _ if let Some(work) = self.removal_request(&key) => return Some((work, key)),
                _ => {}
            }
        }
        None
    }

    /// Returns the resources that have yet to go, each with its wave. A volume waits for its claim, so it precedes none.
    fn remaining_waves(&self) -> Vec<(ResourceKey, i64)> {
        let rest = self.cache.ours().filter(|(key, _)| !self.deletion.kept.contains(*key));
        let mut waves: Vec<_> = rest.map(|(key, live)| (key.clone(), order::wave(&live.object))).collect();
        let last_claim = waves.iter().filter(|(key, _)| is_claim(key)).map(|(_, wave)| *wave).min();
        for (_, wave) in waves.iter_mut().filter(|(key, _)| is_volume(key)) {
            *wave = last_claim.unwrap_or(*wave).min(*wave);
        }
        waves
    }

    /// Determines which resources must be kept, and removes inventory entries whose resource does not exist.
    fn select_resources(&mut self) {
        let missing: Vec<ResourceKey> = self
            .cache
            .inventory_keys()
            .filter(|key| self.cache.knows(key) && self.cache.get(key).is_none())
            .cloned()
            .collect();
        for key in missing {
            self.cache.drop_from_inventory(&key);
        }
        if self.deletion.cascade == Cascade::Orphan {
            return;
        }
        let kept = self.cache.ours().filter(|(key, _)| self.has_blocker(key, Reason::Protected));
        self.deletion.kept = kept.map(|(key, _)| key.clone()).collect();
        // This function runs after each event, so a StatefulSet is parsed only until the first request is accepted.
        if self.deletion.requested.is_empty() {
            for (_, live) in self.cache.ours().filter(|(_, live)| live.facts.has_claim_templates) {
                self.deletion.claim_series.extend(ClaimSeries::of(&live.object.parse()));
            }
        }
    }

    fn decide(&self, key: &ResourceKey) -> Result<DeletePermit, Vec<Blocker>> {
        let facts = delete_facts::collect(view_of!(self), self.record, &self.pruning.grace, key, Occasion::Cascade);
        may_delete(&facts, DeleteAction::Cascade, Consent::default())
    }

    fn has_blocker(&self, key: &ResourceKey, reason: Reason) -> bool {
        self.decide(key).is_err_and(|blockers| blockers.iter().any(|blocker| blocker.reason == reason))
    }

    /// Returns the request that deletes or untracks one resource, or `None` if it is already being deleted.
    fn removal_request(&self, key: &ResourceKey) -> Option<Work> {
        let live = &self.cache.get(key)?.object;
        let uid = tracking::uid(live).to_owned();
        let propagation = match self.deletion.cascade {
            // Delete hooks that their policy keeps are untracked instead of deleted.
            _ if self.record.end_stage == DeletionStage::Over => {
                return Some(Work::Untrack { key: key.clone(), uid: Some(uid) });
            }
            Cascade::Orphan => return Some(Work::Untrack { key: key.clone(), uid: Some(uid) }),
            Cascade::Background => Propagation::Background,
            Cascade::Foreground => Propagation::Foreground,
        };
        if tracking::is_terminating(live) || self.deletion.requested.get(key) == Some(&uid) {
            return None;
        }
        let (_, version) = live.group_version();
        let cause = deletion_cause::of_cascade(self.inputs, self.record, live);
        let (version, permit) = (Some(version.to_owned()), self.decide(key).ok()?);
        Some(Work::Delete { key: key.clone(), version, uid: Some(uid), propagation, cause, permit })
    }

    /// Returns a blocked state if a resource has `Delete=confirm` and neither it nor the Application has a
    /// confirmation. As in Argo CD, nothing is deleted until then.
    fn unconfirmed(&self) -> Option<DeletionProgress> {
        if self.deletion.cascade == Cascade::Orphan {
            return None;
        }
        let mut unconfirmed = self.cache.ours().filter(|(key, _)| self.has_blocker(key, Reason::Confirmation));
        let (first, _) = unconfirmed.next()?;
        let more = match unconfirmed.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let name = &self.inputs.assignment.application;
        Some(DeletionProgress::Failing(format!(
            "deletion of {first}{more} needs confirmation: run `{}`",
            command!("windlass app confirm-deletion {}", name)
        )))
    }

    fn wave_progress(&self, stage: &[ResourceKey]) -> DeletionProgress {
        // A failure without a message is only a short delay.
        if let Some((key, (_, _, message))) =
            self.deletion.failures.iter().find(|(_, (_, _, message))| !message.is_empty())
        {
            return DeletionProgress::Failing(format!("{key}: {message}"));
        }
        let Some(first) = stage.first() else { return DeletionProgress::Pending(String::new()) };
        let live = self.cache.object(first);
        let finalizers = live.map(Packed::finalizers).unwrap_or_default();
        let reason =
            if finalizers.is_empty() { String::new() } else { format!(" (finalizers: {})", finalizers.join(", ")) };
        let more = if stage.len() > 1 { format!(" and {} more", stage.len() - 1) } else { String::new() };
        DeletionProgress::Pending(format!("waiting for deletion of {first}{more}{reason}"))
    }

    /// Processes the outcome of deleting or untracking one resource.
    pub(crate) fn settle(&mut self, key: &ResourceKey, outcome: Outcome<Packed>, now: Millis) {
        match outcome {
            Outcome::Deleting => {
                self.deletion.failures.remove(key);
                if let Some(live) = self.cache.object(key) {
                    self.deletion.requested.insert(key.clone(), tracking::uid(live).to_owned());
                }
            }
            Outcome::Gone => {
                self.deletion.failures.remove(key);
                self.cache.gone(key, None, &self.inputs.assessment(&*self.operations));
                self.cache.drop_from_inventory(key);
            }
            Outcome::Applied(object) => {
                self.deletion.failures.remove(key);
                self.cache.insert(object, &self.inputs.assessment(&*self.operations));
                self.cache.drop_from_inventory(key);
            }
            Outcome::Failed(failure) => {
                let known = self.deletion.failures.get(key).map_or(0, |(attempts, _, _)| *attempts);
                // A temporary failure is retried without backoff.
                let attempts = if failure.reason == FailureReason::NotYet { 0 } else { known };
                let wait = retries::DELETION.delay(attempts);
                self.deletion
                    .failures
                    .insert(key.clone(), (attempts.saturating_add(1), now.plus(wait), failure.message));
                self.cache.forget(Some(&GroupKind::of(key)));
                self.deletion.due.clear();
            }
            Outcome::Done | Outcome::Observed(_) => {}
        }
    }
}
