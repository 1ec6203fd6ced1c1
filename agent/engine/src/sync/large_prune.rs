//! Finds the prunes that need an approval, because they would remove most of an Application.
//!
//! The share is measured before a sync creates anything, and the result is kept. For example, a new `namePrefix` replaces
//! all 7 resources, although the old ones are only 7 of 14 once the new ones exist.

use std::collections::BTreeSet;

use windlass_model::{data_kinds::is_claim, manifest::ResourceKey, resource::APPROVE_PRUNE_OPTION};
use windlass_protocol::message::{BundleRef, Operation};

use super::{
    hub_restore,
    inputs::Inputs,
    lost_takeovers,
    record::Record,
    rollback::{self, is_of_release},
    view::View,
};
use crate::{
    options::SyncOptions,
    prune::{self, DeletionPermission},
    resume::Cause,
    tracking,
};

/// The resources that a sync prunes only with an approval.
#[derive(Clone, Debug, Default)]
pub(super) struct LargePrune {
    pub(super) resources: BTreeSet<ResourceKey>,
    /// The number of the Application's resources, including `resources`.
    pub(super) managed: usize,
}

impl LargePrune {
    /// Returns the large prune of a sync of `bundle`. It is empty if there is none, or a user has approved it.
    pub(super) fn unapproved(view: View<'_>, record: &Record, bundle: &BundleRef) -> Self {
        let is_approved = view.inputs.is_prune_approved(bundle)
            && record.partial_approval != view.inputs.assignment.policy.prune_approval;
        if is_approved { Self::default() } else { Self::measure(view, record, bundle) }
    }

    /// Returns the claims that a large prune of `bundle` would replace with empty ones. A pipeline that approves every
    /// prune must not delete them.
    pub(super) fn replaced_claims(view: View<'_>, record: &Record, bundle: &BundleRef) -> BTreeSet<ResourceKey> {
        let is_new = |key: &ResourceKey| is_claim(key) && view.cache.get(key).is_none();
        let creates_claim = view.bundles.comparison(bundle.digest).is_some_and(|it| it.placed.keys().any(is_new));
        let large = if creates_claim { Self::measure(view, record, bundle).resources } else { BTreeSet::new() };
        large.into_iter().filter(is_claim).collect()
    }

    fn measure(view: View<'_>, record: &Record, bundle: &BundleRef) -> Self {
        let comparison = view.bundles.comparison(bundle.digest);
        let Some(comparison) = comparison.filter(|it| view.cache.orphans(it).next().is_some()) else {
            return Self::default();
        };
        let options = SyncOptions::new(&view.inputs.assignment.policy.sync_options);
        let generated: BTreeSet<_> = comparison.placed.keys().filter_map(prune::generated_stem).collect();
        let (mut resources, mut new, mut managed) = (BTreeSet::new(), BTreeSet::new(), view.cache.ours().count());
        let is_automatic = record
            .running
            .as_ref()
            .is_none_or(|running| is_of_release(&running.cause) || !matches!(running.cause, Cause::Requested(_)));
        for (key, live) in view.cache.orphans(comparison) {
            let is_exempt = prune::prune_permission(&live.object, &options) == DeletionPermission::Kept
                || tracking::is_terminating(&live.object)
                || prune::generated_stem(key).is_some_and(|stem| generated.contains(&stem))
                || rollback::undoes(view, record, bundle.digest, key)
                || (is_automatic && (hub_restore::is_kept(view, record, key) || lost_takeovers::is_kept(record, key)));
            if is_exempt {
                managed = managed.saturating_sub(1);
            } else if record.large_prune.contains(key) {
                resources.insert(key.clone());
            } else {
                new.insert(key.clone());
            }
        }
        // The rest of a large prune is an ordinary one, for example after another Application has taken over the claim.
        // That does not apply to data, or to the resources that a user's approval has left out.
        let is_harmless = record.partial_approval.is_none() && !resources.iter().any(|key| view.may_contain_data(key));
        if is_harmless && !prune::is_over_budget(&view.inputs.environment.settings, &resources, 0) {
            new.append(&mut resources);
        }
        // An approval that nobody gives does not stop the small prunes of later commits.
        if prune::is_over_budget(&view.inputs.environment.settings, &new, managed.saturating_sub(resources.len())) {
            resources.append(&mut new);
        }
        Self { resources, managed }
    }

    /// Returns the size of the prune for a message. The share is left out once new resources have lowered it.
    pub(super) fn size(&self) -> String {
        match (self.resources.len(), self.managed) {
            (count, managed) if count.saturating_mul(2) > managed => format!("{count} of {managed} objects"),
            (1, _) => "1 object".to_owned(),
            (count, _) => format!("{count} objects"),
        }
    }

    /// Records whether the latest approval was for selected resources. The hub stores it for the whole bundle.
    pub(super) fn note_approval(inputs: &Inputs, record: &mut Record) {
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
    pub(super) fn note(view: View<'_>, record: &mut Record, bundle: &BundleRef) {
        let found = Self::unapproved(view, record, bundle).resources;
        if !found.is_subset(&record.large_prune) {
            record.edit().large_prune.extend(found);
        }
        let replaced = Self::replaced_claims(view, record, bundle);
        if !replaced.is_subset(&record.replaced_claims) {
            record.edit().replaced_claims.extend(replaced);
        }
    }
}

/// Returns whether a user has requested an operation with `--approve-prune`.
pub(super) fn approves_prune(requested: &Operation) -> bool {
    requested.sync_options.iter().any(|option| option == APPROVE_PRUNE_OPTION)
}
