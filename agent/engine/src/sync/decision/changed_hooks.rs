//! Finds the hooks that a bundle has changed. Hooks are not compared with the cluster, so a commit that changes only a migration
//! would otherwise never run it.

use std::collections::BTreeSet;

use windlass_model::{ids::Digest, manifest::ResourceKey};
use windlass_protocol::rules::LastReportedStatus;

use crate::{
    helm::hooks::HelmEvent,
    resume::AppliedHooks,
    sync::{comparison::view::View, inputs::record::Record},
};

/// Notes that the hub's last report had a bundle which was not synced. Until the applied one is loaded, every hook may have changed.
pub(crate) fn recall(record: &mut Record, last: &LastReportedStatus) {
    if let Some(bundle) = last.applied.filter(|applied| last.target.is_some_and(|target| target != *applied)) {
        record.edit().applied_hooks = Some(AppliedHooks { bundle, hooks: BTreeSet::new(), is_of_release: false });
    }
}

/// Records the hooks of the applied bundle.
pub(crate) fn update(view: View<'_>, record: &mut Record) {
    let Some(bundle) = record.applied.as_ref().map(|applied| applied.digest) else { return };
    let Some(comparison) = view.bundles.comparison(bundle) else { return };
    let is_current = |known: &AppliedHooks| {
        known.bundle == bundle && (!known.hooks.is_empty() || comparison.hook_fingerprints.is_empty())
    };
    if !record.applied_hooks.as_ref().is_some_and(is_current) {
        let hooks = comparison.hook_fingerprints.iter().map(|(_, fingerprint)| *fingerprint).collect();
        record.edit_lazily().applied_hooks =
            Some(AppliedHooks { bundle, hooks, is_of_release: view.bundles.chart(bundle).is_some() });
    }
}

/// Returns the hooks of a bundle that the applied one lacks, with their API versions.
pub(crate) fn of<'a>(view: View<'a>, record: &Record, bundle: Digest) -> Vec<(&'a ResourceKey, &'a str)> {
    let applied = record.applied.as_ref().map(|applied| applied.digest);
    // In observe mode, another tool runs the hooks.
    let is_due = applied != Some(bundle) && !view.inputs.rules.observes;
    let Some(comparison) = view.bundles.comparison(bundle).filter(|_| is_due) else { return Vec::new() };
    let known =
        record.applied_hooks.as_ref().filter(|known| applied.map_or(known.bundle != bundle, |it| it == known.bundle));
    // Without `HelmLifecycle=true`, the same hooks have another form.
    let known = known.filter(|known| !known.is_of_release || view.bundles.chart(bundle).is_some());
    let changed = comparison.hook_fingerprints.iter().filter_map(|(index, fingerprint)| {
        let (hook, _) = comparison.placed.hooks.get(*index)?;
        let is_new = HelmEvent::of(&hook.manifest) == Some(HelmEvent::Record)
            || known.is_some_and(|known| !known.hooks.contains(fingerprint));
        is_new.then_some((&*hook.key, &*hook.version))
    });
    changed.collect()
}
