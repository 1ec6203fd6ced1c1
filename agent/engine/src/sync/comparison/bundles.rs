//! The manifests of the bundles that a reconciler needs, and their comparison with the cluster.
//!
//! Invariant: a bundle has a comparison only while its manifests are loaded, and the comparison is for those manifests.
//!
//! A bundle that exceeds the agent's memory limit, or cannot be decrypted, is reported like an unreadable one, but the
//! keys of its resources are known. Other Applications can therefore still prune, which they may not do while another
//! Application's resources are unknown.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_model::{ids::Digest, manifest::ResourceKey};
use windlass_protocol::message::BundleRef;

use super::{
    baselines::Baselines,
    compare::{Comparer, Comparison},
    findings::{Acceptance, BundleStage, Remark},
    finished_jobs, generated,
    pair::Criteria,
};
use crate::{
    applied::{Fingerprint, RecordKey},
    diff::IgnoreRules,
    discovery::{GroupKind, Kinds, Scope},
    helm::hooks::HelmEvent,
    options::SyncOptions,
    order::Phase,
    packed::Packed,
    scope::{self, ResolvedBundle, ResolvedManifest, SharedKey},
    site::NOT_INSTALLED,
    sync::inputs::{Inputs, live_cache::LiveCache, record::Record},
};

/// The bundles of one Application.
pub(crate) struct Bundles {
    /// The manifests of each supplied bundle, or the error from loading them.
    manifests: BTreeMap<Digest, Result<Vec<Packed>, String>>,
    /// The resource keys of the bundles that exceed the memory limit or cannot be decrypted.
    oversized: BTreeMap<Digest, Vec<ResourceKey>>,
    /// The bundles whose last load failed because their SOPS values could not be decrypted.
    undecryptable: BTreeSet<Digest>,
    comparisons: BTreeMap<Digest, Comparison>,
    /// The comparison of a replaced bundle, until its successor is loaded and has reused it.
    replaced: Option<Comparison>,
    ignore: IgnoreRules,
    /// The bundles whose charts the agent has rendered.
    charts: BTreeMap<Digest, RenderedChart>,
}

/// The circumstances in which the agent has rendered the charts of a bundle.
#[derive(Clone, Debug)]
pub(crate) struct RenderedChart {
    /// The bundle of the last full sync at that time. The chart is the revision that follows it.
    pub(crate) follows: Option<Digest>,
    pub(crate) warnings: Vec<String>,
    /// The Secrets in which the releases are recorded.
    pub(crate) records: Vec<ResourceKey>,
    /// Whether a sync has succeeded with these manifests. Helm's hooks run once for each revision.
    pub(crate) is_deployed: bool,
}

impl Bundles {
    pub(crate) fn new(inputs: &Inputs) -> Self {
        Self {
            manifests: BTreeMap::new(),
            oversized: BTreeMap::new(),
            undecryptable: BTreeSet::new(),
            comparisons: BTreeMap::new(),
            replaced: None,
            ignore: ignore_rules(inputs),
            charts: BTreeMap::new(),
        }
    }

    /// Returns the digests of the bundles whose manifests the reconciler needs.
    pub(crate) fn needed(&self, inputs: &Inputs, record: &Record) -> BTreeSet<Digest> {
        let bundles = [
            inputs.assignment.target.as_ref(),
            inputs.assignment.released.as_ref(),
            inputs.pending_request(record).and_then(|requested| requested.bundle.as_ref()),
            record.running.as_ref().map(|running| &running.bundle),
            record.delete_hook_bundle.as_ref().filter(|_| record.is_deleting()),
            self.kept_while_waiting(inputs, record),
            record.applied.as_ref().filter(|_| owes_assumption(inputs, record)),
        ];
        bundles.into_iter().flatten().map(|bundle| bundle.digest).collect()
    }

    /// Returns the applied bundle if a newer one may have to wait. Its manifests stay loaded for self-heal.
    pub(crate) fn kept_while_waiting<'a>(&self, inputs: &Inputs, record: &'a Record) -> Option<&'a BundleRef> {
        let has_freeze = inputs.rules.freeze.is_some() || !inputs.rules.frozen_owners.is_empty();
        let may_wait = has_freeze
            || record.resources.awaits_swap_approval()
            || self.is_release_undecryptable(inputs)
            || inputs.is_release_unverified(record);
        if !may_wait {
            inputs.dependant_rules()?;
        }
        let (applied, released) = (record.applied.as_ref()?, inputs.assignment.released.as_ref()?);
        // After a failed sync of another bundle, or a change of the destination, self-heal would be an update.
        let is_intact = record.placement_change.is_none()
            && record.attempt.as_ref().is_some_and(|it| it.succeeded && it.digest == applied.digest);
        (applied.digest != released.digest && is_intact).then_some(applied)
    }

    /// Returns the needed bundles that have not been supplied.
    pub(crate) fn missing(&self, inputs: &Inputs, record: &Record) -> Vec<Digest> {
        let is_missing = |digest: &Digest| !self.manifests.contains_key(digest) && *digest != *NOT_INSTALLED;
        self.needed(inputs, record).into_iter().filter(is_missing).collect()
    }

    /// Stores the manifests of a bundle, or the error from loading them. Returns false if the bundle is not needed.
    pub(crate) fn supply(
        &mut self,
        inputs: &Inputs,
        record: &Record,
        digest: Digest,
        manifests: Result<Vec<Packed>, String>,
    ) -> bool {
        let is_needed = self.needed(inputs, record).contains(&digest);
        if is_needed {
            self.unload(digest);
            self.manifests.insert(digest, manifests);
        }
        is_needed
    }

    /// Stores only the resource keys of a needed bundle, and the reason why it is not loaded.
    pub(crate) fn supply_keys(
        &mut self,
        inputs: &Inputs,
        record: &Record,
        digest: Digest,
        keys: Vec<ResourceKey>,
        message: String,
    ) {
        if self.supply(inputs, record, digest, Err(message)) {
            self.oversized.insert(digest, keys);
        }
    }

    /// Records that a bundle has only keys because it cannot be decrypted.
    pub(crate) fn mark_undecryptable(&mut self, digest: Digest) {
        self.undecryptable.insert(digest);
        self.undecryptable.retain(|known| self.oversized.contains_key(known));
    }

    pub(crate) fn mark_rendered(&mut self, digest: Digest, chart: RenderedChart) {
        self.charts.insert(digest, chart);
        self.charts.retain(|known, _| self.manifests.contains_key(known));
    }

    pub(crate) fn chart(&self, digest: Digest) -> Option<&RenderedChart> {
        self.charts.get(&digest)
    }

    /// Returns the Secrets in which the releases of the loaded charts are recorded.
    pub(crate) fn release_records(&self) -> impl Iterator<Item = &ResourceKey> {
        let loaded = self.charts.iter().filter(|(digest, _)| self.is_loaded(**digest));
        loaded.flat_map(|(_, chart)| &chart.records)
    }

    /// Unloads the charts whose revision another bundle has taken since they were rendered.
    fn unload_outdated_charts(&mut self, record: &Record) {
        let last = record.last_synced.map(|(digest, _)| digest);
        if let Some(chart) = last.and_then(|digest| self.charts.get_mut(&digest)) {
            chart.follows = last;
            chart.is_deployed |=
                record.last_synced.is_some_and(|(_, has_succeeded)| has_succeeded) && record.skipped_hooks.is_empty();
        }
        let outdated: Vec<Digest> = self.charts.extract_if(.., |_, it| it.follows != last).map(|(it, _)| it).collect();
        outdated.into_iter().for_each(|digest| self.unload(digest));
    }

    /// Discards the comparisons whose manifests depend on a live object that has changed.
    fn discard_outdated_comparisons(&mut self, record: &Record, cache: &LiveCache, changed: &BTreeSet<ResourceKey>) {
        let is_outdated = |digest: &Digest, it: &mut Comparison| {
            it.generated.secrets.iter().chain(&it.jobs.keys).any(|key| changed.contains(key))
                || it.jobs.is_outdated(record, cache, *digest)
        };
        let outdated = self.comparisons.extract_if(.., is_outdated).last();
        self.replaced = outdated.map(|(_, comparison)| comparison).or_else(|| self.replaced.take());
    }

    pub(crate) fn unload(&mut self, digest: Digest) {
        self.charts.remove(&digest);
        self.manifests.remove(&digest);
        self.oversized.remove(&digest);
        self.comparisons.remove(&digest);
    }

    /// Unloads the bundles that are no longer needed.
    pub(crate) fn unload_unneeded(&mut self, inputs: &Inputs, record: &Record) {
        let needed = self.needed(inputs, record);
        self.manifests.retain(|digest, _| needed.contains(digest));
        self.oversized.retain(|digest, _| needed.contains(digest));
        let replaced = self.comparisons.extract_if(.., |digest, _| !needed.contains(digest)).last();
        self.replaced = replaced.map(|(_, comparison)| comparison).or_else(|| self.replaced.take());
    }

    /// Frees the comparison of a replaced bundle. Its successor is then compared in full.
    pub(crate) fn forget_replaced(&mut self) {
        self.replaced = None;
    }

    /// Marks the bundles that failed to load as missing again, unless their keys are known.
    pub(crate) fn retry_failed(&mut self) {
        self.manifests.retain(|digest, manifests| manifests.is_ok() || self.oversized.contains_key(digest));
    }

    pub(crate) fn is_loaded(&self, digest: Digest) -> bool {
        self.manifests.get(&digest).is_some_and(Result::is_ok)
    }

    /// Returns the error that was supplied instead of a bundle's manifests.
    pub(crate) fn load_error(&self, digest: Digest) -> Option<&str> {
        self.manifests.get(&digest)?.as_ref().err().map(String::as_str)
    }

    pub(crate) fn has_failed_to_load(&self, digest: Digest) -> bool {
        self.load_error(digest).is_some()
    }

    pub(crate) fn is_release_undecryptable(&self, inputs: &Inputs) -> bool {
        let released = inputs.assignment.released.as_ref().map(|released| released.digest);
        released.is_some_and(|digest| self.undecryptable.contains(&digest) && self.has_failed_to_load(digest))
    }

    /// Returns the bundles of which only the resource keys are known.
    pub(crate) fn oversized(&self) -> impl Iterator<Item = Digest> {
        self.oversized.keys().copied()
    }

    /// Returns the comparison of a bundle, once the bundle is loaded and compared.
    pub(crate) fn comparison(&self, digest: Digest) -> Option<&Comparison> {
        self.comparisons.get(&digest)
    }

    /// Returns the rules for the fields that comparisons ignore.
    pub(crate) const fn ignore_rules(&self) -> &IgnoreRules {
        &self.ignore
    }

    /// Reads the rules for ignored fields again, after the assignment or the environment has changed.
    pub(crate) fn reload_ignore_rules(&mut self, inputs: &Inputs) {
        self.ignore = ignore_rules(inputs);
    }

    /// Discards all comparisons, so that [`Self::compare`] resolves and compares every manifest again.
    pub(crate) fn discard_comparisons(&mut self) {
        self.comparisons.clear();
        self.replaced = None;
    }

    /// Compares the `changed` resources again, and compares the needed bundles that have no comparison yet. Returns
    /// whether there was such a bundle.
    pub(crate) fn compare(
        &mut self,
        inputs: &Inputs,
        record: &mut Record,
        kinds: &Kinds,
        (cache, baselines): (&LiveCache, &mut Baselines),
        changed: &BTreeSet<ResourceKey>,
    ) -> bool {
        let Inputs { assignment, environment, .. } = inputs;
        self.unload_outdated_charts(record);
        let assumed = self.bundle_to_assume(inputs, record);
        let needed = self.needed(inputs, record);
        if needed.contains(&NOT_INSTALLED) {
            self.manifests.insert(*NOT_INSTALLED, Ok(Vec::new()));
        }
        self.discard_outdated_comparisons(record, cache, changed);
        let criteria = criteria(&self.ignore, inputs);
        let mut comparer = Comparer {
            cache,
            baselines,
            criteria: &criteria,
            stage: BundleStage::Unreleased,
            is_takeover: record.applied.is_none() && record.report.is_none(),
        };
        let [released, applied] = [&assignment.released, &record.applied].map(|it| it.as_ref().map(|it| it.digest));
        let stage_of = |digest: Digest| match (Some(digest) == released, Some(digest) == applied) {
            (false, _) => BundleStage::Unreleased,
            (true, false) => BundleStage::Released,
            (true, true) => BundleStage::Applied,
        };
        let current = self.comparisons.iter_mut().map(|(digest, comparison)| (stage_of(*digest), comparison));
        for (stage, comparison) in current.chain(self.replaced.iter_mut().map(|it| (BundleStage::Unreleased, it))) {
            comparer.stage = stage;
            comparison.update(changed, &mut comparer);
        }
        // Other bundles share manifests with the applied one, which must count as applied before they are compared.
        if assumed.is_some_and(|digest| !self.manifests.contains_key(&digest)) {
            return false;
        }
        let destination = scope::ResolveContext {
            namespace: &assignment.namespace,
            tracking_name: &assignment.tracking_name,
            permitted: &assignment.policy.permitted,
            kinds,
            customizations: &environment.customizations,
        };
        let (mut has_new_bundle, record_key) = (false, environment.record_key.unwrap_or_default());
        for digest in assumed.into_iter().chain(needed.iter().copied()) {
            if self.comparisons.contains_key(&digest) {
                continue;
            }
            let Some(Ok(manifests)) = self.manifests.get(&digest) else { continue };
            let earlier = self.replaced.as_ref().or_else(|| self.comparisons.values().next());
            let share = |key: ResourceKey| cache.share_key(key);
            let mut resolved =
                scope::resolve_packed_bundle(manifests, &destination, earlier.map(|it| &it.placed), &share);
            let hook_fingerprints = hook_fingerprints(&resolved, record_key);
            let generated = generated::keep((digest, &mut resolved), inputs, cache, &self.ignore);
            let jobs = finished_jobs::skip(&mut resolved, (digest, record_key), cache, record);
            comparer.baselines.assume(
                (digest, &resolved),
                assumed == Some(digest),
                record.is_upgrade_checked,
                &criteria,
            );
            record.edit_lazily().has_assumed_manifests |= assumed == Some(digest);
            let customizations = Arc::clone(&environment.customizations);
            comparer.stage = stage_of(digest);
            let mut comparison = Comparison::new(resolved, customizations, earlier, &mut comparer);
            (comparison.generated, comparison.jobs, comparison.hook_fingerprints) =
                (generated, jobs, hook_fingerprints);
            self.comparisons.insert(digest, comparison);
            has_new_bundle = true;
        }
        if assumed.is_some() {
            self.unload_unneeded(inputs, record);
        }
        self.replaced.take_if(|_| needed.iter().all(|digest| self.manifests.contains_key(digest)));
        has_new_bundle
    }

    /// Returns the applied bundle, if its manifests have yet to be recorded as applied to the objects without a record.
    fn bundle_to_assume(&self, inputs: &Inputs, record: &mut Record) -> Option<Digest> {
        if !owes_assumption(inputs, record) {
            return None;
        }
        let current = [&inputs.assignment.target, &inputs.assignment.released];
        let is_retried = |digest: Digest| current.into_iter().flatten().any(|bundle| bundle.digest == digest);
        let applied = record.applied.as_ref().map(|applied| applied.digest);
        let applied = applied.filter(|digest| !self.has_failed_to_load(*digest) || is_retried(*digest));
        record.edit_lazily().has_assumed_manifests = applied.is_none();
        applied
    }

    pub(crate) fn criteria<'a>(&'a self, inputs: &'a Inputs) -> Criteria<'a> {
        criteria(&self.ignore, inputs)
    }

    pub(crate) fn needs_dry_runs(&self) -> bool {
        self.dry_runs(true).next().is_some()
    }

    /// Returns the manifests that need a dry run, with their bundle and whether a sync waits for it.
    pub(crate) fn dry_runs(&self, with_queued: bool) -> impl Iterator<Item = (Digest, &ResolvedManifest, bool)> {
        self.comparisons.iter().flat_map(move |(digest, comparison)| {
            let needed = comparison.dry_runs().take_while(move |(_, is_urgent)| *is_urgent || with_queued);
            needed.map(|(item, is_urgent)| (*digest, item, is_urgent))
        })
    }

    /// Returns the resources with an accepted replica count or a dropped field, each with the first such bundle.
    pub(crate) fn acceptances(&self) -> BTreeMap<&SharedKey, (Digest, Acceptance)> {
        let mut found = BTreeMap::new();
        for (digest, comparison) in &self.comparisons {
            for (key, remark) in comparison.remarks() {
                if let Remark::Accepted(acceptance, _) = remark
                    && (acceptance.replicas.is_some() || acceptance.has_dropped_field)
                {
                    found.entry(key).or_insert((*digest, *acceptance));
                }
            }
        }
        found
    }

    /// Returns the comparisons of all loaded bundles.
    pub(crate) fn comparisons(&self) -> impl Iterator<Item = &Comparison> {
        self.comparisons.values()
    }

    /// Returns whether a bundle has a resource that matches, or `None` if its resources are unknown.
    pub(crate) fn has_match(
        &self,
        digest: Digest,
        default_namespace: &str,
        kinds: Option<&Kinds>,
        is_match: &dyn Fn(&ResourceKey) -> bool,
    ) -> Option<bool> {
        if let Some(comparison) = self.comparison(digest) {
            // A hook takes over existing data, like a resource.
            let hooks = comparison.placed.hooks.iter().map(|(item, _)| &*item.key);
            let with_data = hooks.filter(|key| windlass_model::data_kinds::may_own_data(key));
            return Some(comparison.placed.keys().chain(with_data).any(is_match));
        }
        let (keys, kinds) = self.oversized.get(&digest).zip(kinds)?;
        Some(keys.iter().any(|key| {
            let namespace = match kinds.scope(&GroupKind::of(key)) {
                Some(Scope::Cluster) => "",
                Some(Scope::Namespaced) | None if key.namespace.is_empty() => default_namespace,
                Some(Scope::Namespaced) | None => &key.namespace,
            };
            is_match(&ResourceKey { namespace: namespace.to_owned(), ..key.clone() })
        }))
    }
}

fn hook_fingerprints(bundle: &ResolvedBundle, key: RecordKey) -> Vec<(usize, Fingerprint)> {
    let runs = |(_, (hook, phases)): &(usize, &(ResolvedManifest, Vec<Phase>))| {
        phases.iter().any(|phase| *phase <= Phase::PostSync)
            && HelmEvent::of(&hook.manifest) != Some(HelmEvent::Rollback)
    };
    let hooks = bundle.hooks.iter().enumerate().filter(runs);
    hooks.map(|(index, (hook, _))| (index, key.fingerprint(&*hook.manifest.text()))).collect()
}

/// Returns whether the applied bundle may have been deployed without records, by an earlier version or another tool.
fn owes_assumption(inputs: &Inputs, record: &Record) -> bool {
    !inputs.rules.observes && !record.has_assumed_manifests && !record.is_deleting()
}

fn criteria<'a>(ignore: &'a IgnoreRules, inputs: &'a Inputs) -> Criteria<'a> {
    Criteria {
        ignore,
        extension: &*inputs.environment.extension,
        customizations: &inputs.environment.customizations,
        options: SyncOptions::new(&inputs.assignment.policy.sync_options),
        record_key: inputs.environment.record_key,
        instance_label: inputs.environment.customizations.instance_label(),
        is_observed: inputs.rules.observes,
    }
}

fn ignore_rules(inputs: &Inputs) -> IgnoreRules {
    let own = inputs.assignment.policy.ignore_differences.iter().map(|json| &json.0);
    IgnoreRules::new(own.chain(inputs.environment.customizations.ignored()))
}
