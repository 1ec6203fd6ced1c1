//! Finds the prunes that need an approval, because they would remove most of an Application.
//!
//! The share is measured before a sync creates anything, and the result is kept. For example, a misspelt namespace replaces
//! all 7 resources, although the old ones are only 7 of 14 once the new ones exist.

use std::collections::BTreeSet;

use windlass_model::{manifest::ResourceKey, resource::APPROVE_PRUNE_OPTION};
use windlass_protocol::message::{BundleRef, Operation};

use super::{
    hub_restore, lost_takeovers,
    rollback::{self, is_of_release},
    strays,
};
use crate::{
    prune::{self, DeletionPermission, PruneScope},
    resume::{Cause, PruneHold},
    sync::{
        comparison::{compare::Comparison, findings::ResourceComparison, view::View},
        inputs::{Inputs, record::Record},
    },
    tracking,
};

/// The resources that a sync prunes only with an approval.
#[derive(Clone, Debug, Default)]
pub(crate) struct LargePrune {
    pub(crate) resources: BTreeSet<ResourceKey>,
    /// The number of the Application's resources, including `resources`.
    pub(crate) managed: usize,
}

impl LargePrune {
    /// Returns the part of the large prune of `bundle` that no stored approval covers.
    pub(crate) fn unapproved(view: View<'_>, record: &Record, bundle: &BundleRef) -> Self {
        let mut large = Self::measure(view, record, bundle);
        let is_swap_approved = record.resources.is_swap_approved();
        let is_whole = is_swap_approved || record.partial_approval != view.inputs.assignment.policy.prune_approval;
        if is_whole && view.inputs.is_prune_approved(bundle) {
            // Pipelines approve every prune, so data must be named.
            large.resources.retain(|key| view.may_contain_data(key));
        }
        if is_swap_approved {
            large.resources.retain(|key| record.resources.get(key).swap.is_none());
        }
        large
    }

    fn measure(view: View<'_>, record: &Record, bundle: &BundleRef) -> Self {
        let comparison = view.bundles.comparison(bundle.digest);
        let Some(comparison) = comparison.filter(|it| view.cache.orphans(it).next().is_some()) else {
            return Self::default();
        };
        let options = view.inputs.sync_options(record);
        let generated: BTreeSet<_> = comparison.placed.keys().filter_map(prune::generated_stem).collect();
        let mut resources = BTreeSet::new();
        let mut new = BTreeSet::new();
        let mut managed = view.cache.ours().count();
        let is_automatic = record
            .running
            .as_ref()
            .is_none_or(|running| is_of_release(&running.cause) || !matches!(running.cause, Cause::Requested(_)));
        for (key, live) in view.cache.orphans(comparison) {
            let is_exempt = prune::prune_permission(&live.object, &options) == DeletionPermission::Kept
                || tracking::is_terminating(&live.object)
                || view.is_disposable(key)
                || prune::generated_stem(key).is_some_and(|stem| generated.contains(&stem))
                || rollback::undoes(view, record, bundle.digest, key)
                || (is_automatic && (hub_restore::is_kept(view, record, key) || lost_takeovers::is_kept(record, key)))
                || (is_automatic && strays::is_leftover(view, record, key));
            if is_exempt {
                managed = managed.saturating_sub(1);
            } else if record.resources.get(key).has(PruneHold::LargePrune) {
                resources.insert(key.clone());
            } else if !was_measured(record, key) {
                new.insert(key.clone());
            }
        }
        let scope = PruneScope {
            removed: &new,
            created: &created(comparison, record),
            managed,
            is_data: &|key| view.may_contain_data(key),
        };
        let resources =
            scope.large_prune_after(resources, record.partial_approval.is_some(), &view.inputs.environment.settings);
        Self { resources, managed }
    }

    /// Keeps only the resources that a user has selected, and none if they are few.
    pub(crate) fn select(&mut self, view: View<'_>, is_selected: impl Fn(&ResourceKey) -> bool) {
        self.resources.retain(is_selected);
        let is_data = |key: &ResourceKey| view.may_contain_data(key);
        let scope = PruneScope { removed: &self.resources, created: &[], managed: self.managed, is_data: &is_data };
        self.resources = scope.large_prune(&view.inputs.environment.settings);
    }

    /// Returns the size of the prune for a message. The share is left out once new resources have lowered it.
    pub(crate) fn size(&self) -> String {
        match (self.resources.len(), self.managed) {
            (count, managed) if count.saturating_mul(2) > managed => format!("{count} of {managed} objects"),
            (1, _) => "1 object".to_owned(),
            (count, _) => format!("{count} objects"),
        }
    }

    /// Records whether the latest approval was for selected resources. The hub stores it for the whole bundle.
    pub(crate) fn note_approval(inputs: &Inputs, record: &mut Record) {
        let Some(requested) = inputs.assignment.operation.as_ref().filter(|it| !it.dry_run && approves_prune(it))
        else {
            return;
        };
        let partial = inputs.assignment.policy.prune_approval.as_ref().filter(|_| !requested.resources.is_empty());
        if record.partial_approval.as_ref() != partial {
            record.edit().partial_approval = partial.cloned();
        }
    }

    /// Records the large prune of a sync that is about to create resources.
    pub(crate) fn note(view: View<'_>, record: &mut Record, bundle: &BundleRef) {
        let found = Self::unapproved(view, record, bundle).resources;
        record.update(|point| point.resources.hold(PruneHold::LargePrune, &found));
    }
}

/// Returns whether an earlier sync has found a prune to be small, and left it out for another reason. That sync has since
/// created the successor of a renamed resource.
fn was_measured(record: &Record, key: &ResourceKey) -> bool {
    let cause = record.running.as_ref().map(|running| &running.cause);
    record.resources.get(key).has(PruneHold::LeftOut) || matches!(cause, Some(Cause::Heal(keys)) if keys.contains(key))
}

/// Returns the resources that a sync creates, including those that its earlier attempts may have created.
fn created<'a>(comparison: &'a Comparison, record: &'a Record) -> Vec<&'a ResourceKey> {
    let missing = comparison.unsynced().filter(|(_, verdict)| **verdict == ResourceComparison::Missing);
    let mut keys: BTreeSet<&ResourceKey> = missing.map(|(key, _)| key).collect();
    if let Some(running) = &record.running {
        keys.extend(running.changes.iter().filter(|key| comparison.desires(key)));
    }
    keys.into_iter().collect()
}

/// Returns whether a user has requested an operation with `--approve-prune`.
pub(crate) fn approves_prune(requested: &Operation) -> bool {
    requested.sync_options.iter().any(|option| option == APPROVE_PRUNE_OPTION)
}

/// Returns whether an operation names a resource with `--resource`.
pub(crate) fn names(requested: &Operation, key: &ResourceKey) -> bool {
    requested.resources.iter().any(|named| named.selects(key))
}
