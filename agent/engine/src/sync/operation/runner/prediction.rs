//! Learns the baselines of resources from the responses to writes, and from dry runs that a comparison needs.

use std::sync::Arc;

use windlass_formats::{json, time::Millis};
use windlass_model::{ids::Digest, manifest::ResourceKey};

use super::{
    Runner,
    task::{Task, TaskWork},
};
use crate::{
    action::{Action, ApplyMode, DryRun, Failure, FailureReason, Outcome, Work},
    discovery::GroupKind,
    options::SyncOptions,
    order::Phase,
    packed::Packed,
    scope::{ResolvedManifest, SharedKey},
    sync::{
        comparison::{baselines::DryRunFailure, pair::Pair},
        inputs::schedule::Purpose,
    },
};

/// The delay before a dry run that was refused is repeated. A sync of the resource makes it unnecessary.
const REFUSED_RETRY: Millis = Millis::from_secs(300);

impl Runner<'_> {
    /// Returns the next dry run that a comparison needs. Those that no sync waits for run one at a time.
    pub(in crate::sync) fn poll_prediction(&mut self, now: Millis) -> Option<Action> {
        // A watch can report a write before its response, which has the baseline, arrives.
        if self.record.is_deleting() || !self.bundles.needs_dry_runs() || self.operations.is_in_flight() {
            return None;
        }
        let running = |purpose: &Purpose| match purpose {
            Purpose::Prediction { key, is_urgent, .. } => Some((Arc::clone(key), *is_urgent)),
            _ => None,
        };
        let running: Vec<(SharedKey, bool)> = self.schedule.in_flight().filter_map(running).collect();
        let has_background = running.iter().any(|(_, is_urgent)| !is_urgent);
        let (bundle, item, is_urgent) = self.bundles.dry_runs(!has_background).find(|(_, item, _)| {
            let retry_at = self.baselines.failure(&item.key).map(|failure| failure.retry_at).filter(|at| now < *at);
            retry_at.inspect(|at| self.schedule.wake(*at)).is_none() && !running.iter().any(|(key, _)| *key == item.key)
        })?;
        self.start_prediction(bundle, item, if is_urgent { DryRun::Server } else { DryRun::Background })
    }

    /// Returns the next dry run that shows whether the cause of an accepted difference has ended. They run one at a time.
    pub(in crate::sync) fn poll_recheck(&mut self, now: Millis) -> Option<Action> {
        let is_busy = self.operations.is_in_flight()
            || self.schedule.in_flight().any(|purpose| matches!(purpose, Purpose::Prediction { .. }));
        if is_busy || self.record.is_deleting() || self.inputs.environment.record_key.is_none() {
            return None;
        }
        let acceptances = self.bundles.acceptances();
        self.rechecks.retain(|key| acceptances.contains_key(key));
        let (due, key, bundle) = acceptances
            .into_iter()
            .map(|(key, (bundle, acceptance))| (self.rechecks.due(key, acceptance, now), key, bundle))
            .min()?;
        if now < due {
            self.schedule.wake(due);
            return None;
        }
        let item = self.manifest_in(bundle, key)?;
        let action = self.start_prediction(bundle, &item, DryRun::Background)?;
        self.rechecks.start(key, now);
        Some(action)
    }

    fn start_prediction(&mut self, bundle: Digest, item: &ResolvedManifest, dry_run: DryRun) -> Option<Action> {
        let work = TaskWork::Apply { manifest: item.manifest.clone(), in_sync: false };
        let task = Task::new(Arc::clone(&item.key), Arc::clone(&item.version), Phase::Sync, 0, work);
        let options = SyncOptions::new(&self.inputs.assignment.policy.sync_options);
        let mode = ApplyMode::of(&item.manifest, &options);
        let mut apply = self.build_apply(&task, &item.manifest, (mode, &options), None);
        if self.inputs.awaits_scripts() {
            return None;
        }
        apply.dry_run = dry_run;
        // The result describes the manifest, whichever version of the object it was merged into.
        if apply.mode == ApplyMode::ServerSide {
            json::remove(Arc::make_mut(&mut apply.manifest), &["metadata", "resourceVersion"]);
        }
        let purpose = Purpose::Prediction { key: Arc::clone(&item.key), bundle, is_urgent: dry_run == DryRun::Server };
        Some(self.schedule.start(Work::Apply(apply), purpose))
    }

    /// Processes the outcome of a dry run for the manifest with this key in `bundle`.
    pub(in crate::sync) fn settle_prediction(
        &mut self,
        key: &SharedKey,
        bundle: Digest,
        outcome: Outcome<Packed>,
        now: Millis,
    ) {
        let Some(item) = self.manifest_in(bundle, key) else { return };
        let manifest = self.bundles.criteria(self.inputs).fingerprint(&item.manifest);
        self.cache.mark_changed(key);
        match outcome {
            Outcome::Applied(predicted) => {
                // With the live owners, a field that the write would remove is looked up in the result too.
                let mut object = predicted.parse();
                let live = self.cache.object(key).map(|live| live.parse_fields(&["metadata"])).unwrap_or_default();
                let owners = json::at(&live, MANAGED_FIELDS).cloned().unwrap_or_default();
                json::set(&mut object, MANAGED_FIELDS, owners);
                let Some(predicted) = self.pair(bundle, &item, &Packed::of(&object)) else { return };
                let Some(live) = self.cache.object(key).and_then(|live| self.pair(bundle, &item, live)) else { return };
                self.baselines.note_dry_run(key, manifest, |baseline| live.learn(&predicted, baseline));
            }
            // The general backoff delays the next attempt.
            Outcome::Failed(Failure { reason: FailureReason::Unavailable, .. }) => {}
            Outcome::Failed(Failure { reason, message, .. }) => {
                let is_forbidden = reason == FailureReason::Forbidden;
                let failure = DryRunFailure { is_forbidden, message, retry_at: now.plus(REFUSED_RETRY) };
                self.baselines.note_failure(key, failure.clone());
                // The webhook that hangs may intercept the other dry runs too, and the next sync may repair it.
                let awaited = self.bundles.dry_runs(false).filter(|_| reason == FailureReason::TimedOut);
                for (_, item, _) in awaited.filter(|(_, item, _)| GroupKind::of(key).is_kind_of(&item.key)) {
                    self.baselines.note_failure(&item.key, failure.clone());
                    self.cache.mark_changed(&item.key);
                }
            }
            Outcome::Done | Outcome::Deleting | Outcome::Gone | Outcome::Observed(_) => {
                self.baselines.note_dry_run(key, manifest, Pair::forget_confirmed);
            }
        }
    }

    /// Records the baselines that follow from the responses to writes. Call this before comparing their resources.
    pub(in crate::sync) fn note_responses(&mut self) {
        for (key, response) in std::mem::take(&mut self.operations.responses) {
            let Some(item) = self.manifest_in(response.bundle, &key) else { continue };
            match self.pair(response.bundle, &item, &response.object) {
                Some(pair) if response.is_partial && pair.recorded.is_none() => {
                    self.baselines.edit(&key, |it| pair.note_partial_write(it))
                }
                Some(pair) => self.baselines.note_write(&key, pair.manifest, pair.written_baseline()),
                None if self.inputs.awaits_scripts() => drop(self.operations.responses.insert(key, response)),
                None => {}
            }
        }
    }

    fn manifest_in(&self, bundle: Digest, key: &ResourceKey) -> Option<Arc<ResolvedManifest>> {
        self.bundles.comparison(bundle)?.placed.items.get(key).cloned()
    }

    /// Returns `None` if a jq expression fails, which the comparison reports, or if its result is not ready.
    fn pair(&self, bundle: Digest, item: &ResolvedManifest, object: &Packed) -> Option<Pair> {
        let is_autoscaled = self.bundles.comparison(bundle)?.is_autoscaled(&item.key, self.cache);
        self.bundles.criteria(self.inputs).pair(item, is_autoscaled, object, self.cache.get(&item.key)).ok()
    }
}

const MANAGED_FIELDS: &[&str] = &["metadata", "managedFields"];
