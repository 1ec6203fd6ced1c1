//! Finds the hooks that a bundle has changed. Hooks are not compared with the cluster, so a commit that changes only a migration
//! would otherwise never run it.

use windlass_model::{ids::Digest, manifest::ResourceKey};

use crate::{
    helm::hooks::HelmEvent,
    resume::AppliedHooks,
    sync::{comparison::view::View, inputs::record::Record},
};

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

/// Returns the hooks of a bundle that the applied one lacks or that its sync has skipped, with their API versions.
pub(crate) fn of<'a>(view: View<'a>, record: &Record, bundle: Digest) -> Vec<(&'a ResourceKey, &'a str)> {
    let applied = record.applied.as_ref().map(|applied| applied.digest);
    // In observe mode, another tool runs the hooks.
    let Some(comparison) = view.bundles.comparison(bundle).filter(|_| !view.inputs.rules.observes) else {
        return Vec::new();
    };
    let known =
        record.applied_hooks.as_ref().filter(|known| applied.map_or(known.bundle != bundle, |it| it == known.bundle));
    // Without `HelmLifecycle=true`, the same hooks have another form.
    let known = known.filter(|known| !known.is_of_release || view.bundles.chart(bundle).is_some());
    let changed = comparison.hook_fingerprints.iter().filter_map(|(index, fingerprint)| {
        let (hook, _) = comparison.placed.hooks.get(*index)?;
        let is_new = applied != Some(bundle)
            && (HelmEvent::of(&hook.manifest) == Some(HelmEvent::Record)
                || known.is_some_and(|known| !known.hooks.contains(fingerprint)));
        (is_new || record.skipped_hooks.contains(&*hook.key)).then_some((&*hook.key, &*hook.version))
    });
    changed.collect()
}

/// Records that the running sync of a whole bundle runs no hook, so that the changed ones stay due.
pub(crate) fn note_skipped(view: View<'_>, record: &mut Record, bundle: Digest) {
    let is_record = |key: &ResourceKey| view.bundles.release_records().any(|it| it == key);
    let changed = of(view, record, bundle).into_iter().map(|(key, _)| key).filter(|key| !is_record(key));
    record.update(|point| {
        let count = point.skipped_hooks.len();
        point.skipped_hooks.extend(changed.cloned());
        if let Some(running) = &mut point.running {
            running.skips_hooks = true;
        }
        point.skipped_hooks.len() != count
    });
}
