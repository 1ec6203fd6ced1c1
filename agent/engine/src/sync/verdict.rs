//! Decides whether one resource is in sync. The first rule that applies gives the result:
//!
//! 1. The object's record names another manifest: it is OutOfSync, unless only ignored fields can have changed.
//! 2. The object has no difference that its baseline does not accept: it is Synced.
//! 3. The cluster is in observe mode: the comparison is approximate.
//! 4. The baseline may be incomplete: `managedFields` or a dry run complete it.
//! 5. The object has no record, and its manifest counts as applied: the differences are unapplied edits or drift.
//! 6. The object is OutOfSync.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{manifest, secrets};

use super::{
    baselines::Baselines,
    compare::{BundleStage, Difference, Doubt, Remark, ResourceComparison, UnknownReason},
    live_cache::Live,
};
use crate::{
    action::ApplyMode,
    applied::{Fingerprint, RecordKey},
    diff::{self, DifferenceKind, FieldDifference, IgnoreRules, IgnoredFields, Precision},
    extension::Extension,
    metadata::Metadata as _,
    options::{self, SyncOptions},
    packed::{self, Packed},
    resume::Baseline,
    scope::ResolvedManifest,
    takeover, tracking,
};

/// The settings that affect a comparison.
pub(super) struct Criteria<'a> {
    pub(super) ignore: &'a IgnoreRules,
    pub(super) extension: &'a dyn Extension,
    pub(super) options: SyncOptions,
    pub(super) record_key: Option<RecordKey>,
    /// The label with which `argocd-cm` tracks resources, if it has one.
    pub(super) instance_label: Option<&'a str>,
    pub(super) is_observed: bool,
}

/// A manifest and a version of its object, without their ignored fields.
pub(super) struct Pair {
    desired: Value,
    live: Value,
    inherited: Option<Value>,
    ignored: IgnoredFields,
    key: RecordKey,
    is_secret: bool,
    /// Whether `key` is secret. Otherwise the fingerprint of a Secret's value would reveal it.
    has_key: bool,
    pub(super) manifest: Fingerprint,
    /// The manifest that the object's record names.
    recorded: Option<Fingerprint>,
    manual_selector_keys: Vec<FieldDifference>,
    is_written_by_us: bool,
}

impl Criteria<'_> {
    pub(super) fn fingerprint(&self, manifest: &Packed) -> Fingerprint {
        self.record_key.unwrap_or_default().fingerprint(manifest.text().as_bytes())
    }

    /// Pairs a manifest with `object`, which is the `live` one or the result of a write to it.
    ///
    /// # Errors
    /// Returns a message if a jq expression fails.
    pub(super) fn pair(
        &self,
        item: &ResolvedManifest,
        is_autoscaled: bool,
        object: &Packed,
        live: Option<&Live>,
    ) -> Result<Pair, String> {
        let mut ignored = self.ignore.of(&item.key);
        ignored.pointers.extend(is_autoscaled.then(|| diff::REPLICAS.to_owned()));
        let (mut desired, mut parsed) =
            match ignored.is_empty() && live.is_none_or(|live| !live.facts.has_manual_fields) {
                true => packed::parse_for_comparison(&item.manifest, object),
                false => (item.manifest.parse(), object.parse()),
            };
        let record = self.record_key.and_then(|key| key.record(&parsed));
        let is_written_by_us = takeover::entries(&parsed).any(takeover::is_ours);
        ignored.strip(&mut desired, &mut parsed, self.extension)?;
        if let Some(label) =
            self.instance_label.filter(|it| !is_written_by_us && manifest::label(&parsed, it).is_none())
        {
            json::remove(&mut desired, &["metadata", "labels", label]);
        }
        let history = live.filter(|_| self.record_key.is_some()).map(|live| &live.selectors);
        let inherits = options::migrates(&item.manifest, &self.options);
        Ok(Pair {
            manual_selector_keys: history
                .map(|it| it.compare(&mut desired, &parsed, record.as_ref()))
                .unwrap_or_default(),
            inherited: inherits.then(|| takeover::inherited(&parsed, &desired)).flatten(),
            key: self.record_key.unwrap_or_default(),
            is_secret: secrets::is_secret_key(&item.key),
            has_key: self.record_key.is_some(),
            manifest: self.fingerprint(&item.manifest),
            recorded: record.map(|record| record.manifest),
            desired,
            live: parsed,
            ignored,
            is_written_by_us,
        })
    }
}

impl Pair {
    fn differences(&self, precision: Precision) -> Vec<FieldDifference> {
        let mut found = diff::compare(&self.desired, &self.live, self.inherited.as_ref(), precision);
        found.extend(self.manual_selector_keys.iter().cloned());
        found
    }

    /// Returns the differences that the baseline accepts, and the others.
    fn split(&self, precision: Precision, baseline: Option<&Baseline>) -> (Vec<FieldDifference>, Vec<FieldDifference>) {
        let mut found = self.differences(precision);
        let reclaimed = baseline.and_then(|baseline| baseline.reclaimed.as_deref());
        found.extend(
            reclaimed.into_iter().flat_map(|fields| diff::leftovers(&self.desired, &self.live, fields, precision)),
        );
        found.into_iter().partition(|difference| {
            baseline.is_some_and(|baseline| {
                (baseline.is_scaled && difference.pointer == diff::REPLICAS)
                    || baseline.accepted.binary_search(&self.key.fingerprint(difference.digest.0)).is_ok()
            })
        })
    }

    fn accept(&self, differences: &[FieldDifference], baseline: &mut Baseline) {
        baseline.is_scaled |= differences.iter().any(|difference| difference.pointer == diff::REPLICAS);
        let storable =
            differences.iter().filter(|it| it.pointer != diff::REPLICAS && (self.has_key || !self.is_secret_data(it)));
        baseline.accepted.extend(storable.map(|difference| self.key.fingerprint(difference.digest.0)));
        baseline.accepted.sort_unstable();
        baseline.accepted.dedup();
    }

    /// Returns one fingerprint for a set of differences from this manifest.
    fn summary(&self, differences: &[FieldDifference]) -> Fingerprint {
        let digests = differences.iter().flat_map(|difference| difference.digest.0);
        self.key.fingerprint(digests.chain(self.manifest.to_string().into_bytes()).collect::<Vec<u8>>())
    }

    /// Returns the baseline that follows from the response to a write of the manifest.
    pub(super) fn written_baseline(&self) -> Baseline {
        // The API server cannot merge a list with duplicate keys, so a wrong value in it is not its own change.
        let mut unmerged = diff::duplicate_keys(&self.desired);
        let evident = if unmerged.is_empty() { Vec::new() } else { self.differences(Precision::Approximate) };
        unmerged.retain(|list| evident.iter().any(|difference| list.contains_pointer(&difference.pointer)));
        let (lasting, stored): (Vec<_>, Vec<_>) = self.differences(Precision::Exact).into_iter().partition(|it| {
            it.kind == DifferenceKind::ManualSelectorKey
                || unmerged.iter().any(|list| list.contains_pointer(&it.pointer))
        });
        let mut baseline = Baseline {
            lasting: (!lasting.is_empty()).then(|| self.summary(&lasting)),
            is_derived: lasting.is_empty() && self.is_explained_by_ownership(&stored),
            ..Baseline::default()
        };
        self.accept(&stored, &mut baseline);
        baseline
    }

    pub(super) const fn has_record(&self) -> bool {
        self.recorded.is_some()
    }

    /// Notes the drift that a write without the unapplied edits has left.
    pub(super) fn note_partial_write(&self, baseline: &mut Baseline) {
        let (_, drift) = self.split(Precision::Approximate, Some(baseline));
        baseline.lasting = (!drift.is_empty()).then(|| self.summary(&drift));
    }

    /// Accepts the differences in the result of a dry run, except those that only a takeover or a user removes.
    pub(super) fn accept_prediction(&self, baseline: &mut Baseline) {
        for precision in [Precision::Exact, Precision::Approximate] {
            let mut stored = self.differences(precision);
            stored.retain(|it| !matches!(it.kind, DifferenceKind::Inherited | DifferenceKind::ManualSelectorKey));
            self.accept(&stored, baseline);
        }
    }

    /// Returns whether only the API server can have caused the differences: Windlass applied this manifest, and a manager
    /// that had changed a field since would own it. A Secret's `data` can also be changed through `stringData`.
    fn is_explained_by_ownership(&self, differences: &[FieldDifference]) -> bool {
        let is_owned = |it: &FieldDifference| it.kind == DifferenceKind::Owned && !self.is_secret_data(it);
        self.recorded == Some(self.manifest) && differences.iter().all(is_owned)
    }

    fn is_secret_data(&self, difference: &FieldDifference) -> bool {
        self.is_secret && difference.pointer.starts_with("/data")
    }
}

/// The comparison of one manifest with a live object that no other Application tracks.
pub(super) struct ResourceCheck<'a> {
    pub(super) item: &'a ResolvedManifest,
    pub(super) live: &'a Live,
    pub(super) criteria: &'a Criteria<'a>,
    pub(super) baselines: &'a mut Baselines,
    pub(super) pair: Pair,
    pub(super) stage: BundleStage,
}

impl ResourceCheck<'_> {
    pub(super) fn run(mut self) -> (ResourceComparison, Option<Remark>) {
        let Some((difference, remark)) = self.compare() else {
            return (ResourceComparison::Unknown(UnknownReason::DryRun, AWAITS_DRY_RUN.to_owned()), None);
        };
        let is_deployed = match self.stage {
            BundleStage::Unreleased => false,
            BundleStage::Released => difference.is_none() || self.pair.recorded == Some(self.pair.manifest),
            BundleStage::Applied => true,
        };
        if is_deployed {
            self.note_manual_fields();
        }
        let marks = self.missing_marks();
        let verdict = match difference {
            Some(difference) => ResourceComparison::Different(difference),
            None if marks.is_empty() => ResourceComparison::Synced,
            None => ResourceComparison::Different(Difference {
                is_only_tracking: true,
                keeps_unapplied_edits: remark.as_ref().is_some_and(Remark::needs_manual_sync),
                ..Difference::of(marks.iter().map(String::as_str))
            }),
        };
        (verdict, remark)
    }

    /// Returns the difference in content and a remark, or `None` until a dry run has finished.
    fn compare(&mut self) -> Option<(Option<Difference>, Option<Remark>)> {
        let (key, pair) = (&self.item.key, &self.pair);
        if pair.recorded.is_some() && self.baselines.get(key).is_some_and(|baseline| baseline.assumed.is_some()) {
            self.baselines.edit(key, |baseline| baseline.assumed = None);
        }
        let (accepted, exact) = pair.split(Precision::Exact, self.baselines.get(key));
        let is_edited = pair.recorded.is_some_and(|recorded| recorded != pair.manifest);
        if is_edited && pair.ignored.is_empty() && !self.criteria.is_observed {
            return Some((Some(self.difference(&exact)), None));
        }
        if is_edited && self.baselines.get(key).is_some_and(|baseline| baseline.is_derived) {
            // After a restart, the record of another manifest explains no difference.
            self.baselines.edit(key, |baseline| baseline.is_derived = false);
        }
        let is_explained = self.baselines.explains(key, pair.manifest);
        if !exact.is_empty() && !is_explained && pair.is_explained_by_ownership(&exact) {
            self.baselines.edit(key, |baseline| {
                baseline.is_derived |= *baseline == Baseline::default();
                pair.accept(&exact, baseline);
            });
            return Some(self.in_sync(true));
        }
        if exact.is_empty() {
            return Some(self.in_sync(!accepted.is_empty()));
        }
        if self.criteria.is_observed {
            return Some((self.approximate(exact), Some(Remark::Approximate(Doubt::Observed))));
        }
        let is_assumed = self.baselines.get(key).is_some_and(|baseline| baseline.assumed == Some(pair.manifest));
        let failure = self.baselines.failure(key).filter(|_| !is_explained);
        let failed = failure.map(|failure| {
            Remark::Approximate(Doubt::Failed(failure.message.clone(), is_assumed.then_some(pair.manifest)))
        });
        if !is_assumed {
            return match failure {
                Some(failure) if failure.is_forbidden => Some((self.approximate(exact), failed)),
                None if !is_explained => None,
                Some(_) | None => Some((Some(self.difference(&exact)), failed)),
            };
        }
        self.compare_assumed(&exact, is_explained, failed)
    }

    /// Separates drift from unapplied edits, for a manifest that counts as applied. An earlier agent would have written
    /// every difference that an approximate comparison finds.
    fn compare_assumed(
        &self,
        exact: &[FieldDifference],
        is_explained: bool,
        failed: Option<Remark>,
    ) -> Option<(Option<Difference>, Option<Remark>)> {
        let (_, drift) = self.pair.split(Precision::Approximate, self.baselines.get(&self.item.key));
        if !is_explained && failed.is_none() {
            return drift.is_empty().then_some((None, Some(Remark::Approximate(Doubt::Queued))));
        }
        // A value that Windlass still owns is an older version, such as that of a failed sync, and needs the manifest.
        let is_outdated = drift.iter().any(|it| matches!(it.kind, DifferenceKind::Owned | DifferenceKind::Leftover));
        let mut edits = exact.iter().filter(|edit| !drift.iter().any(|it| it.overlaps(edit))).peekable();
        if is_outdated || edits.peek().is_none() {
            return Some((Some(self.difference(&drift)), failed));
        }
        let remark = |fields: &mut dyn Iterator<Item = &FieldDifference>| {
            let fields = Difference::of(fields.map(|difference| difference.pointer.as_str()));
            Some(failed.unwrap_or(Remark::Unapplied(self.pair.manifest, fields)))
        };
        let Pair { desired, live, .. } = &self.pair;
        let can_heal = options::apply_mode(&self.item.manifest, &self.criteria.options) == ApplyMode::ServerSide
            && diff::can_omit_edits(desired, live);
        if drift.is_empty() || (is_explained && !can_heal) {
            return Some((None, remark(&mut exact.iter())));
        }
        Some((Some(Difference { keeps_unapplied_edits: true, ..self.difference(&drift) }), remark(&mut edits)))
    }

    /// Returns the result for an object that has its manifest. `has_accepted` is whether the API server changed anything.
    fn in_sync(&mut self, has_accepted: bool) -> (Option<Difference>, Option<Remark>) {
        if !self.criteria.is_observed {
            self.baselines.confirm(&self.item.key, self.pair.manifest);
        }
        let mut altered = if has_accepted { self.pair.differences(Precision::Approximate) } else { Vec::new() };
        altered.retain(|it| {
            it.pointer != diff::REPLICAS && matches!(it.kind, DifferenceKind::Owned | DifferenceKind::Unowned)
        });
        let fields = altered.iter().map(|difference| difference.pointer.as_str());
        (None, (!altered.is_empty()).then(|| Remark::Altered(Difference::of(fields))))
    }

    /// Remembers the fields of the deployed manifest that users have set too. Server-side apply would keep those when they
    /// are removed from Git.
    fn note_manual_fields(&mut self) {
        let applies = self.criteria.record_key.is_some() && !self.criteria.is_observed;
        if applies
            && self.live.facts.has_manual_fields
            && options::migrates(&self.item.manifest, &self.criteria.options)
        {
            let Pair { desired, live, .. } = &self.pair;
            self.baselines.edit(&self.item.key, |baseline| {
                baseline.reclaimed =
                    takeover::manual_fields(live, desired, baseline.reclaimed.as_deref()).map(Arc::new);
                baseline.is_derived &= baseline.reclaimed.is_none();
            });
        }
    }

    fn difference(&self, fields: &[FieldDifference]) -> Difference {
        let lasting = self.baselines.get(&self.item.key).and_then(|baseline| baseline.lasting);
        Difference {
            has_survived_write: lasting.is_some_and(|lasting| lasting == self.pair.summary(fields)),
            ..Difference::of(fields.iter().map(|difference| difference.pointer.as_str()))
        }
    }

    /// Returns the differences that need no dry run: evident ones, and those from what the other tool last applied.
    fn approximate(&self, mut exact: Vec<FieldDifference>) -> Option<Difference> {
        let (_, evident) = self.pair.split(Precision::Approximate, self.baselines.get(&self.item.key));
        let live = self.live.object.parse();
        let comparable = |mut manifest: Value| {
            // The jq expressions have already succeeded for this resource.
            let _ = self.pair.ignored.strip(&mut manifest, &mut live.clone(), self.criteria.extension);
            takeover::without_tracking(manifest, self.criteria.instance_label)
        };
        if !evident.is_empty() {
            exact = evident;
        } else if let Some(last) = takeover::last_applied(&live) {
            let is_edited = comparable(last) != comparable(self.item.manifest.parse());
            exact.retain(|_| is_edited);
        } else {
            // A field set from server-side apply lists even the fields whose values the API server has dropped.
            let lists_all_fields = takeover::is_applied_server_side(&live);
            exact.retain(|difference| lists_all_fields && difference.kind != DifferenceKind::Owned);
        }
        (!exact.is_empty()).then(|| self.difference(&exact))
    }

    /// Returns the JSON pointers of the tracking metadata that the object must have and lacks. The label finds an object
    /// after the checkpoint is lost. Argo CD marks no CRD, so an object that Windlass never wrote needs neither.
    fn missing_marks(&self) -> Vec<String> {
        let (object, is_ours) = (&self.live.object, self.pair.is_written_by_us);
        // Otherwise the status would confirm a guess at the values of another team's Secret.
        let is_untracked =
            (is_ours || secrets::is_secret_key(&self.item.key)) && tracking::tracked_by(object).is_none();
        let marks = [
            (is_untracked, "annotations", manifest::TRACKING_ANNOTATION),
            (is_ours && object.owner_label().is_none(), "labels", manifest::OWNER_LABEL),
        ];
        let missing = marks.into_iter().filter(|(is_missing, ..)| *is_missing);
        missing.map(|(_, field, key)| format!("/metadata/{field}/{}", key.replace('/', "~1"))).collect()
    }
}

const AWAITS_DRY_RUN: &str = "waiting for a dry run, which shows how the API server stores the manifest";
