//! A manifest and one version of its object: their differences, and what a baseline learns from them.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{kinds, manifest, secrets};

use crate::{
    applied::{Fingerprint, RecordKey},
    customizations::Customizations,
    diff::{self, DifferenceKind, FieldDifference, IgnoreRules, IgnoredFields, KnownTypeFields, Precision},
    extension::Extension,
    options::{self, SyncOptions},
    packed::{self, Packed},
    resume::{Baseline, RevealedEdits},
    scope::ResolvedManifest,
    sync::inputs::live_objects::Live,
    takeover::{self, EarlierFields},
};

/// The settings that affect a comparison.
pub(crate) struct Criteria<'a> {
    pub(crate) ignore: &'a IgnoreRules,
    pub(crate) extension: &'a dyn Extension,
    pub(crate) customizations: &'a Customizations,
    pub(crate) options: SyncOptions,
    pub(crate) record_key: Option<RecordKey>,
    /// The label with which `argocd-cm` tracks resources, if it has one.
    pub(crate) instance_label: Option<&'a str>,
    pub(crate) is_observed: bool,
}

/// A manifest and a version of its object, without their ignored fields.
pub(crate) struct Pair {
    pub(crate) desired: Value,
    /// The manifest before `desired` got the selector keys of other writers, if it can have got any.
    from_git: Option<Value>,
    pub(crate) live: Value,
    pub(crate) ignored: IgnoredFields,
    known_types: KnownTypeFields,
    pub(crate) manifest: Fingerprint,
    /// The manifest that the object's record names.
    pub(crate) recorded: Option<Fingerprint>,
    pub(crate) is_written_by_us: bool,
    /// Whether the resource has `Validate=false`. Otherwise the API server rejects a field that it does not know.
    may_drop_fields: bool,
    /// The fields of the other deployment tools, until Windlass writes the object.
    deployed: Option<Value>,
    /// The evidence of earlier commits, if the object has other writers.
    earlier: Option<EarlierFields>,
    key: RecordKey,
    is_secret: bool,
    /// Whether `key` is secret. Otherwise the fingerprint of a Secret's value would reveal it.
    has_key: bool,
    manual_selector_keys: Vec<FieldDifference>,
    null_labels: Box<[String]>,
}

impl Criteria<'_> {
    pub(crate) fn fingerprint(&self, manifest: &Packed) -> Fingerprint {
        self.record_key.unwrap_or_default().fingerprint(manifest.text().as_bytes())
    }

    /// Returns the manifest that a record names. One without the item's null labels stands for the item, so that an upgrade does
    /// not take them for a commit.
    fn recorded(&self, item: &ResolvedManifest, recorded: Fingerprint) -> Fingerprint {
        if item.null_labels.is_empty() {
            return recorded;
        }
        let mut earlier = item.manifest.parse();
        item.null_labels.iter().for_each(|pointer| diff::remove_pointer(&mut earlier, pointer));
        if self.fingerprint(&Packed::of(&earlier)) == recorded { self.fingerprint(&item.manifest) } else { recorded }
    }

    /// Returns whether the objects are those of a cluster to which Windlass writes. The hub's own objects have no records.
    pub(crate) const fn writes_to_cluster(&self) -> bool {
        self.record_key.is_some() && !self.is_observed
    }

    /// Pairs a manifest with `object`, which is the `live` one or the result of a write to it.
    ///
    /// # Errors
    /// Returns a message if a jq expression fails.
    pub(crate) fn pair(
        &self,
        item: &ResolvedManifest,
        is_autoscaled: bool,
        object: &Packed,
        live: Option<&Live>,
    ) -> Result<Pair, String> {
        let mut ignored = self.ignore.of(&item.key);
        if is_autoscaled {
            ignored.pointers.push(diff::REPLICAS.to_owned());
        }
        let has_other_writers = live.is_some_and(|live| live.facts.has_other_writers);
        // A CRD is large, and has its schemas in one atomic list, so its placeholders hide no owner.
        let needs_all_fields =
            (has_other_writers && item.manifest.defined_kind().is_none()) || diff::has_claim_labels(&item.key);
        let (mut desired, mut parsed) = if ignored.is_empty() && !needs_all_fields {
            packed::parse_for_comparison(&item.manifest, object)
        } else {
            (item.manifest.parse(), object.parse())
        };
        let record = self.record_key.and_then(|key| key.record(&parsed));
        let is_written_by_us = takeover::entries(&parsed).any(takeover::is_ours);
        diff::keep_immutable_labels(&item.key, &mut desired, &parsed);
        ignored.strip(&mut desired, &mut parsed, self.extension)?;
        if let Some(label) = self.instance_label
            && !is_written_by_us
            && manifest::label(&parsed, label).is_none()
        {
            json::remove(&mut desired, &["metadata", "labels", label]);
        }
        let has_selector = live.is_some_and(|live| live.facts.has_selector);
        let from_git = if has_other_writers && has_selector { Some(desired.clone()) } else { None };
        let manual_selector_keys = match live {
            Some(live) if self.record_key.is_some() => live.selectors.compare(&mut desired, &parsed, record.as_ref()),
            Some(_) | None => Vec::new(),
        };
        let reclaims = has_other_writers && options::migrates(&item.manifest, &self.options);
        Ok(Pair {
            deployed: if is_written_by_us { None } else { Some(takeover::deployed_fields(&parsed)) },
            earlier: if reclaims {
                Some(EarlierFields::of(&parsed, &desired, self.record_key.is_some()))
            } else {
                None
            },
            key: self.record_key.unwrap_or_default(),
            may_drop_fields: self.writes_to_cluster() && self.options.is(&item.manifest, "Validate", "false"),
            is_secret: secrets::is_secret_key(&item.key),
            has_key: self.record_key.is_some(),
            manifest: self.fingerprint(&item.manifest),
            recorded: record.map(|record| self.recorded(item, record.manifest)),
            null_labels: item.null_labels.clone(),
            desired,
            from_git,
            live: parsed,
            ignored,
            known_types: self.customizations.known_types(&item.key.group, &item.key.kind),
            manual_selector_keys,
            is_written_by_us,
        })
    }
}

impl Pair {
    fn compare(&self, precision: Precision) -> Vec<FieldDifference> {
        diff::compare(&self.desired, &self.live, self.deployed.as_ref(), precision, &self.known_types)
    }

    fn differences(&self, precision: Precision) -> Vec<FieldDifference> {
        let mut found = self.compare(precision);
        // Windlass owns a selector as a whole, even if it never sent the label.
        found.iter_mut().filter(|it| self.is_null_label(it)).for_each(|it| it.kind = DifferenceKind::Unowned);
        if let Some(shared) = self.earlier.as_ref().and_then(|earlier| earlier.shared(&self.live)) {
            found.extend(diff::leftovers(&self.desired, &self.live, &shared, precision));
        }
        found.extend(self.manual_selector_keys.iter().cloned());
        found
    }

    /// Returns whether the object lacks a label that is null in Git, or the map that has it.
    fn is_null_label(&self, difference: &FieldDifference) -> bool {
        let contains = |label: &String| {
            label.strip_prefix(&difference.pointer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        difference.is_missing && self.null_labels.iter().any(contains)
    }

    /// Returns whether the object is a headless Service, although its manifest asks for an address. No write changes that.
    pub(crate) fn stays_headless(&self) -> bool {
        let has = |field: &str| json::at(&self.desired, &["spec", field]).is_some();
        manifest::kind(&self.live) == "Service"
            && json::text(&self.live, &["spec", "clusterIP"]) == "None"
            && !has("clusterIP")
            && !has("clusterIPs")
    }

    /// Returns the differences that the baseline accepts, and the others.
    pub(crate) fn split(
        &self,
        precision: Precision,
        baseline: Option<&Baseline>,
    ) -> (Vec<FieldDifference>, Vec<FieldDifference>) {
        let mut found = self.differences(precision);
        let Some(baseline) = baseline else { return (Vec::new(), found) };
        if let Some(displaced) = &baseline.displaced {
            found.extend(diff::leftovers(&self.desired, &self.live, displaced, precision));
        }
        found.into_iter().partition(|difference| {
            (baseline.is_scaled && difference.is_replica_count())
                || baseline.accepted.binary_search(&self.fingerprint(difference)).is_ok()
        })
    }

    /// A field that Windlass shares with another writer is both a leftover and inherited. A dry run keeps it, so accepting the
    /// leftover must not accept the other difference.
    fn fingerprint(&self, difference: &FieldDifference) -> Fingerprint {
        if self.has_key && difference.kind == DifferenceKind::Inherited {
            self.key.fingerprint([difference.digest.0.as_slice(), b"inherited"].concat())
        } else {
            self.key.fingerprint(difference.digest.0)
        }
    }

    pub(crate) fn accept(&self, differences: &[FieldDifference], baseline: &mut Baseline) {
        for difference in differences {
            if difference.is_replica_count() {
                baseline.is_scaled = true;
            } else if self.has_key || !self.is_secret_data(difference) {
                baseline.accepted.push(self.fingerprint(difference));
            }
        }
        baseline.accepted.sort_unstable();
        baseline.accepted.dedup();
    }

    /// Returns one fingerprint for a set of differences from this manifest.
    pub(crate) fn summary(&self, differences: &[FieldDifference]) -> Fingerprint {
        let digests = differences.iter().flat_map(|difference| difference.digest.0);
        self.key.fingerprint(digests.chain(self.manifest.to_string().into_bytes()).collect::<Vec<u8>>())
    }

    /// Returns the baseline that follows from the response to a write of the manifest.
    pub(crate) fn written_baseline(&self) -> Baseline {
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
            is_derived: lasting.is_empty()
                && self.recorded == Some(self.manifest)
                && stored.iter().all(|it| self.is_explained_by_ownership(it)),
            ..Baseline::default()
        };
        self.accept(&stored, &mut baseline);
        baseline
    }

    /// Notes the drift that a write without the unapplied edits has left.
    pub(crate) fn note_partial_write(&self, baseline: &mut Baseline) {
        let (_, drift) = self.split(Precision::Approximate, Some(baseline));
        baseline.lasting = (!drift.is_empty()).then(|| self.summary(&drift));
    }

    /// Updates the baseline of this live object from the `predicted` result of a dry run.
    pub(crate) fn learn(&self, predicted: &Self, baseline: &mut Baseline) {
        self.revoke_ended(predicted, baseline);
        // A webhook can return a new value in each periodic check, and the baseline must not grow with those.
        let is_repeated = baseline.tested.contains(&self.manifest);
        for precision in [Precision::Exact, Precision::Approximate] {
            let mut stored = predicted.differences(precision);
            // Only a takeover or a user removes these, so a dry run proves nothing about them.
            stored.retain(|it| !matches!(it.kind, DifferenceKind::Inherited | DifferenceKind::ManualSelectorKey));
            if is_repeated {
                let live = self.differences(precision);
                stored.retain(|difference| live.contains(difference));
            }
            self.accept(&stored, baseline);
        }
        Self::forget_confirmed(baseline);
    }

    /// Returns the values of the manifest that the object evidently lacks.
    pub(crate) fn overridden(&self) -> Vec<FieldDifference> {
        let mut found = self.compare(Precision::Approximate);
        found.retain(|it| matches!(it.kind, DifferenceKind::Owned | DifferenceKind::Unowned));
        let (group, _) = manifest::group_version(&self.live);
        if self.may_drop_fields && kinds::is_custom_group(group) {
            // Unlike a built-in kind, a custom resource stores `false`, `0` and `""` if its CRD has the field.
            let exact = self.compare(Precision::Exact);
            found.extend(exact.into_iter().filter(|it| it.is_missing && it.kind == DifferenceKind::Unowned));
        }
        found
    }

    pub(crate) const fn is_dropped(&self, difference: &FieldDifference) -> bool {
        self.may_drop_fields && difference.is_missing
    }

    /// Stops accepting the replica count and the dropped fields that the `predicted` result of a dry run has restored.
    ///
    /// The value of a webhook stays accepted until the next write. A dry run also restores it while an optional webhook is down, or
    /// if the webhook acts only on creation, and self-heal would then restart workloads without their mirror or sidecar settings.
    fn revoke_ended(&self, predicted: &Self, baseline: &mut Baseline) {
        let lasting = predicted.overridden();
        let mut ended = self.overridden();
        ended.retain(|difference| difference.is_replica_count() || self.is_dropped(difference));
        ended.retain(|difference| !lasting.iter().any(|it| it.overlaps(difference)));
        if ended.iter().any(FieldDifference::is_replica_count) {
            baseline.is_scaled = false;
        }
        let exact = self.differences(Precision::Exact);
        for difference in exact.iter().chain(&ended).filter(|it| ended.iter().any(|ended| ended.overlaps(it))) {
            let revoked = self.fingerprint(difference);
            baseline.accepted.retain(|accepted| *accepted != revoked);
        }
    }

    /// Returns the differences that an earlier agent may have shown as Synced.
    pub(crate) fn revealed(&self, accepted: &[FieldDifference], others: &[FieldDifference]) -> RevealedEdits {
        let overridden = self.overridden();
        // A client-side merge kept the keys that had left a Secret.
        let kept =
            others.iter().filter(|it| it.kind == DifferenceKind::Leftover && self.recorded == Some(self.manifest));
        let values =
            accepted.iter().chain(others).filter(|it| self.is_dropped(it) || self.is_null_label(it)).chain(kept);
        RevealedEdits {
            has_removals: others.iter().any(|it| it.kind == DifferenceKind::Inherited),
            replicas: if overridden.iter().any(FieldDifference::is_replica_count) { self.replicas() } else { None },
            values: values.filter(|it| !it.is_replica_count()).map(|it| self.fingerprint(it)).collect(),
        }
    }

    pub(crate) fn is_revealed(&self, difference: &FieldDifference, revealed: &RevealedEdits) -> bool {
        if difference.kind == DifferenceKind::Inherited {
            revealed.has_removals
        } else if difference.is_replica_count() {
            revealed.replicas.is_some() && revealed.replicas == self.replicas()
        } else {
            revealed.values.contains(&self.fingerprint(difference))
        }
    }

    /// Forgets the revealed edits that are still accepted after a dry run. Their cause has outlasted the upgrade, so its end is
    /// ordinary drift.
    pub(crate) fn forget_confirmed(baseline: &mut Baseline) {
        let Some(revealed) = &mut baseline.revealed else { return };
        revealed.values.retain(|value| !baseline.accepted.contains(value));
        if baseline.is_scaled {
            revealed.replicas = None;
        }
    }

    pub(crate) fn replicas(&self) -> Option<i64> {
        self.live.pointer(diff::REPLICAS)?.as_i64()
    }

    /// Updates the fields of earlier commits that the object cannot be relied on to show. `is_deployed` is whether the manifest
    /// is one of those commits.
    pub(crate) fn note_displaced(&mut self, is_deployed: bool, baseline: &mut Baseline) {
        let earlier = self.earlier.get_or_insert_with(|| EarlierFields::of(&self.live, &self.desired, self.has_key));
        let known = baseline.displaced.as_deref();
        let displaced = if is_deployed {
            earlier.displaced(&self.live, self.from_git.as_ref().unwrap_or(&self.desired), known)
        } else {
            earlier.pending(&self.live, &self.desired, known)
        };
        baseline.is_derived &= displaced.is_none();
        baseline.displaced = displaced.map(Arc::new);
    }

    /// Returns whether only the API server can have caused a difference, provided that Windlass wrote this manifest. A manager that
    /// had changed the field since would own it. A Secret's `data` can also be changed through `stringData`.
    pub(crate) fn is_explained_by_ownership(&self, difference: &FieldDifference) -> bool {
        self.is_written_by_us && difference.is_owned() && !self.is_secret_data(difference)
    }

    fn is_secret_data(&self, difference: &FieldDifference) -> bool {
        self.is_secret && difference.pointer.starts_with("/data")
    }
}
