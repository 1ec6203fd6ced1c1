//! Creates the record of a Helm release again after another client has deleted it. A new agent Pod would otherwise take the
//! release for a new installation.
//!
//! Invariant: only the last readable content that the cluster had is written, and no existing Secret is replaced.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_model::manifest::ResourceKey;

use crate::{
    action::{Action, Apply, ApplyMode, DryRun, Failure, FailureReason, Outcome, Validation, Work},
    helm::ReleaseRecord,
    metadata::Metadata as _,
    packed::Packed,
    retries,
    sync::{
        comparison::view::View,
        decision::permits::{Intent, PermitRequest},
        inputs::{
            live_cache::{AssessmentContext, LiveCache},
            record::Record,
            schedule::{Purpose, Schedule},
        },
    },
    tracking::Owner,
};

/// The copies of an Application's release records.
#[derive(Default)]
pub(crate) struct ReleaseRecords {
    copies: BTreeMap<ResourceKey, RecordCopy>,
}

struct RecordCopy {
    secret: Packed,
    attempts: u32,
    retry_at: Millis,
}

impl ReleaseRecords {
    /// Copies the live records of the rendered charts.
    pub(crate) fn update(&mut self, view: View<'_>) {
        for key in view.bundles.release_records() {
            let Some(live) = view.cache.get(key).filter(|live| live.owner == Owner::Ours) else { continue };
            let is_known = |copy: &RecordCopy| copy.secret.resource_version() == live.object.resource_version();
            if !self.copies.get(key).is_some_and(is_known) && ReleaseRecord::of(&live.object.parse(), &key.name).is_ok()
            {
                self.copies
                    .insert(key.clone(), RecordCopy { secret: live.object.clone(), attempts: 0, retry_at: Millis(0) });
            }
        }
        // A chart that is being rendered, or that fails to render, may still need its record.
        let released = view.inputs.assignment.released.as_ref();
        if released.is_some_and(|bundle| view.bundles.is_loaded(bundle.digest)) {
            self.copies.retain(|key, _| view.bundles.release_records().any(|known| known == key));
        }
    }

    /// Returns the request that creates a deleted record. The guards of self-heal apply, but not the sync policy.
    pub(crate) fn poll(
        &mut self,
        view: View<'_>,
        record: &Record,
        schedule: &mut Schedule,
        now: Millis,
    ) -> Option<Action> {
        if record.running.is_some() || record.is_deleting() {
            return None;
        }
        for (key, copy) in &mut self.copies {
            if view.cache.get(key).is_some() || view.cache.inventory().contains_key(key) {
                continue;
            }
            let purpose = Purpose::ReleaseRecord(key.clone());
            if schedule.is_in_flight(&purpose)
                || view.inputs.assignment.policy.permitted.check_key(key).is_err()
                || PermitRequest::new(view, record, Intent::SelfHeal, now).decide().is_err()
            {
                continue;
            }
            if now < copy.retry_at {
                schedule.wake(copy.retry_at);
                continue;
            }
            copy.retry_at = now.plus(retries::WRITE.delay(copy.attempts));
            copy.attempts = copy.attempts.saturating_add(1);
            return Some(schedule.start(creation(key, &copy.secret), purpose));
        }
        None
    }
}

/// Processes the outcome of a creation.
pub(crate) fn settle(
    key: ResourceKey,
    outcome: Outcome<Packed>,
    cache: &mut LiveCache,
    context: &AssessmentContext<'_>,
) {
    match outcome {
        Outcome::Applied(object) => {
            cache.intend([key]);
            cache.insert(object, context);
        }
        Outcome::Failed(Failure { reason: FailureReason::AlreadyExists, .. }) => {
            cache.invalidate(&key);
            cache.intend([key]);
        }
        Outcome::Failed(_) | Outcome::Done | Outcome::Deleting | Outcome::Gone | Outcome::Observed(_) => {}
    }
}

fn creation(key: &ResourceKey, secret: &Packed) -> Work {
    let mut secret = secret.parse();
    if let Some(metadata) = secret.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| matches!(field.as_str(), "name" | "namespace" | "labels" | "annotations"));
    }
    Work::Apply(Apply {
        key: key.clone(),
        manifest: Arc::new(secret),
        mode: ApplyMode::Create,
        dry_run: DryRun::No,
        validation: Validation::Strict,
        may_merge: false,
        may_be_scaled: false,
        takes_over: false,
        reclaimed: None,
    })
}
