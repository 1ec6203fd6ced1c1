//! Stops a sync that would swap data for an empty copy, as after a new `namePrefix`.
//!
//! Invariant: such a sync writes nothing until an approval has named the old resources. Otherwise the workload would start
//! on the empty copy, and a revert would lose what it wrote there. The wait is stored, so that it does not end when a user
//! creates the new claim in order to copy the data.

use std::collections::BTreeSet;

use windlass_formats::command;
use windlass_model::{
    data_kinds::is_claim,
    ids::Digest,
    manifest::ResourceKey,
    status::blocker::{Blocker, Reason},
};
use windlass_protocol::{
    message::{BundleRef, Operation},
    rules::SWAP_BYTES_MAX,
};

use super::{
    large_prune::{approves_prune, names},
    prune_blockers, rollback,
};
use crate::{
    prune::{self, PruneScope},
    resume::{Cause, RunningPoint, SwapStage},
    sync::{
        comparison::{compare::Comparison, findings::ResourceComparison, observe, placement, view::View},
        inputs::{
            facts,
            record::{Record, is_of_site},
        },
    },
    tracking,
};

/// The part of the guard that is not stored.
#[derive(Debug, Default)]
pub(crate) struct DataSwaps {
    /// The resources that the applied bundle lacks already, such as a claim with `Prune=false`. No new resource replaces
    /// them. After a restart, the set is empty until the released bundle is applied.
    left_behind: BTreeSet<ResourceKey>,
    wait: Option<Blocker>,
    /// The old resources that no approval has named, while the sync waits.
    unapproved: BTreeSet<ResourceKey>,
}

impl DataSwaps {
    /// Finds the data that the released bundle would swap, before any sync of it starts.
    pub(crate) fn update(&mut self, view: View<'_>, record: &mut Record) {
        if let Some(released) = &view.inputs.assignment.released
            && let Some(comparison) = view.bundles.comparison(released.digest)
        {
            let is_syncing = record.running.as_ref().is_some_and(|it| it.bundle.digest == released.digest);
            if is_deployed(view, record, released) {
                self.left_behind = view.cache.orphans(comparison).map(|(key, _)| key.clone()).collect();
            } else if !is_syncing {
                self.note(view, record, released);
            }
        }
        let released = rollback::digest(view.inputs.assignment.released.as_ref());
        self.unapproved = without_approved(view, released, waiting(record));
        let since = self.wait.take().and_then(|wait| wait.since);
        if record.resources.awaits_swap_approval() {
            let now = || view.inputs.time.offset.apply(view.inputs.polled_at).rfc3339();
            self.wait = Some(Blocker { since: Some(since.unwrap_or_else(now)), ..blocker(view, &self.unapproved) });
        }
    }

    pub(crate) const fn wait(&self) -> Option<&Blocker> {
        self.wait.as_ref()
    }

    /// Returns the selectors of as many unapproved resources as one approval can name, while the sync waits.
    pub(crate) fn unapproved_selectors(&self) -> Option<Vec<String>> {
        let mut bytes = 0;
        let selectors = self.unapproved.iter().map(ResourceKey::selector).take_while(|selector| {
            bytes += selector.len();
            bytes <= SWAP_BYTES_MAX
        });
        self.wait.is_some().then(|| selectors.collect())
    }

    /// Decides whether a requested sync may write, and records its approval.
    ///
    /// # Errors
    /// Returns the message with which the sync fails.
    pub(crate) fn admit(&self, view: View<'_>, record: &mut Record, running: &RunningPoint) -> Result<(), String> {
        let Cause::Requested(requested) = &running.cause else { return Ok(()) };
        // An earlier attempt was admitted, and may have changed the cluster.
        if !running.changes.is_empty() {
            return Ok(());
        }
        let is_released = rollback::digest(view.inputs.assignment.released.as_ref()) == Some(running.bundle.digest);
        let old = if is_released {
            if !is_deployed(view, record, &running.bundle) {
                self.note(view, record, &running.bundle);
            }
            waiting(record)
        } else {
            self.find(view, record, &running.bundle)
        };
        let old = without_approved(view, Some(running.bundle.digest), old);
        if old.is_empty() {
            return early_approval(view, requested, &running.bundle).map_or(Ok(()), Err);
        }
        if approves_prune(requested) && old.iter().all(|key| names(requested, key)) {
            if is_released && !requested.dry_run {
                approve(record);
            }
            return Ok(());
        }
        if only_prunes(view, requested, &running.bundle) {
            return Ok(());
        }
        let Blocker { message, command, .. } = blocker(view, &old);
        let command = if is_of_site(&running.cause) {
            prune_blockers::approval_at_site(view, &Vec::from_iter(old))
        } else {
            command.unwrap_or_default()
        };
        Err(format!("nothing was synced: {message}. Restore the old names in Git, or run `{command}`"))
    }

    fn note(&self, view: View<'_>, record: &mut Record, released: &BundleRef) {
        let found = self.find(view, record, released);
        if found.iter().any(|key| record.resources.get(key).swap.is_none()) {
            let records = &mut record.edit().resources;
            records.set_swap_stage(SwapStage::Waiting);
            for key in &found {
                records.update(key, |it| it.swap = Some(SwapStage::Waiting));
            }
        }
        if record.resources.awaits_swap_approval()
            && without_approved(view, Some(released.digest), waiting(record)).is_empty()
        {
            approve(record);
        }
    }

    /// Returns the old resources for which a sync of `bundle` would create empty copies.
    fn find(&self, view: View<'_>, record: &Record, bundle: &BundleRef) -> BTreeSet<ResourceKey> {
        let Some(comparison) = view.bundles.comparison(bundle.digest) else { return BTreeSet::new() };
        let mut removed = BTreeSet::new();
        for (key, live) in view.cache.orphans(comparison) {
            let stays = self.left_behind.contains(key) || tracking::is_controlled(&live.object);
            if !stays && !tracking::is_terminating(&live.object) {
                removed.insert(key.clone());
            }
        }
        // A rollback must not wait, and prunes no data.
        let is_rollback = record.is_rolled_back_at_site()
            || (rollback::is_target(view.inputs, record, bundle.digest) && !view.inputs.rules.keeps_data);
        if removed.is_empty() || is_rollback || !observe::is_ready(view, record, bundle.digest) {
            return BTreeSet::new();
        }
        let missing = comparison.unsynced().filter(|(_, verdict)| **verdict == ResourceComparison::Missing);
        let created: Vec<&ResourceKey> = missing.map(|(key, _)| key).collect();
        let scope = PruneScope {
            removed: &removed,
            created: &created,
            managed: view
                .cache
                .ours()
                .filter(|(key, _)| !self.left_behind.contains(*key) || comparison.desires(key))
                .count(),
            is_data: &|key| view.may_contain_data(key),
        };
        let has_volumes = |key: &ResourceKey| match view.cache.get(key) {
            Some(live) => is_claim(key) || live.facts.has_claim_templates,
            None => creates_volumes(comparison, key),
        };
        let mut found = scope.swapped_data(&view.inputs.environment.settings, &has_volumes);
        found.retain(|key| !view.is_disposable(key));
        found
    }
}

fn approve(record: &mut Record) {
    let point = record.edit();
    point.resources.set_swap_stage(SwapStage::Approved);
    // A sync that failed for the lack of this approval must not stop automated sync.
    point.attempt = None;
}

/// Removes the old resources that a rollout's approval or an annotation in `bundle` names.
fn without_approved(view: View<'_>, bundle: Option<Digest>, mut old: BTreeSet<ResourceKey>) -> BTreeSet<ResourceKey> {
    let Some(bundle) = bundle.filter(|_| !old.is_empty()) else { return old };
    let unsynced = view.bundles.comparison(bundle).into_iter().flat_map(|comparison| {
        comparison.unsynced().filter_map(|(new, _)| Some((new, &comparison.placed.items.get(new)?.manifest)))
    });
    prune::remove_approved_swaps(&mut old, &view.inputs.rules, bundle, unsynced);
    old
}

/// Returns the message that refuses the approval of a swap whose revision still waits for its rollout step. It would sync the
/// running revision, and approve nothing.
fn early_approval(view: View<'_>, requested: &Operation, bundle: &BundleRef) -> Option<String> {
    let target = view.inputs.assignment.target.as_ref().filter(|_| approves_prune(requested))?;
    let (running, newer) = view.bundles.comparison(bundle.digest).zip(view.bundles.comparison(target.digest))?;
    let is_early = |key: &&ResourceKey| names(requested, key) && !newer.desires(key) && view.may_contain_data(key);
    let early = running.placed.keys().find(is_early)?;
    Some(format!(
        "nothing was approved: revision {}, which removes {early}, has not been released to this Application yet. To \
         approve its swap in advance, run `{}`",
        target.revision,
        command!("windlass rollout approve {} --resource {}", view.inputs.assignment.application, early.selector())
    ))
}

/// Returns the old resources of a swap that waits.
fn waiting(record: &Record) -> BTreeSet<ResourceKey> {
    record.resources.keys(|it| it.swap == Some(SwapStage::Waiting)).cloned().collect()
}

/// Returns whether the cluster has a bundle in its destination. Without a rollout, a new namespace is no new release, and
/// shows only in the resources that have yet to move.
fn is_deployed(view: View<'_>, record: &Record, bundle: &BundleRef) -> bool {
    let Some(comparison) = view.bundles.comparison(bundle.digest) else { return false };
    let has_to_move = |key: &ResourceKey| {
        let moved = ResourceKey { namespace: view.inputs.assignment.namespace.clone(), ..key.clone() };
        comparison.desires(&moved) && view.cache.get(&moved).is_none()
    };
    placement::reported_applied(view.inputs, record) == Some(bundle.digest)
        && !view.cache.orphans(comparison).any(|(key, _)| has_to_move(key))
}

/// Returns whether a resource is a claim, or a workload with claim templates.
fn creates_volumes(comparison: &Comparison, key: &ResourceKey) -> bool {
    let item = comparison.placed.items.get(key);
    is_claim(key)
        || (key.kind == "StatefulSet" && item.is_some_and(|it| facts::has_claim_templates(&it.manifest.parse())))
}

/// Returns whether a request selects only resources that the bundle lacks, so that it writes nothing.
fn only_prunes(view: View<'_>, requested: &Operation, bundle: &BundleRef) -> bool {
    let comparison = view.bundles.comparison(bundle.digest);
    !requested.resources.is_empty() && comparison.is_some_and(|it| !it.placed.keys().any(|key| names(requested, key)))
}

/// Returns whether the running operation is the approval of a swap. It leaves the prunes to the sync that creates the
/// copies, so that the data survives a manifest that is rejected. While a rollback may need the data, repeating it prunes nothing.
pub(crate) fn is_approving(view: View<'_>, record: &Record, running: &RunningPoint) -> bool {
    let is_selective = matches!(&running.cause, Cause::Requested(it) if approves_prune(it) && !it.resources.is_empty());
    is_selective
        && record.resources.is_swap_approved()
        && (view.inputs.rules.keeps_data || !is_deployed(view, record, &running.bundle))
}

fn blocker(view: View<'_>, old: &BTreeSet<ResourceKey>) -> Blocker {
    let resources: Vec<ResourceKey> = old.iter().cloned().collect();
    let command = prune_blockers::approval_by_name(view, &resources);
    let what = match resources.as_slice() {
        [] => "data".to_owned(),
        [only] => only.to_string(),
        [first, others @ ..] => format!("{first} and {} more", others.len()),
    };
    let message = format!("the sync would replace {what} with an empty copy, so it needs an approval");
    Blocker { command, ..Blocker::new(Reason::DataSwap, message) }.with_resources(resources)
}
