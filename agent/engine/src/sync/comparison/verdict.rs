//! Decides whether one resource is in sync. The first rule that applies gives the result:
//!
//! 1. The object's record names another manifest: it is OutOfSync, unless only ignored fields can have changed.
//! 2. The object has no difference that its baseline does not accept: it is Synced.
//! 3. The cluster is in observe mode: the comparison is approximate, and Unknown if a difference may or may not be an edit.
//! 4. The baseline may be incomplete: `managedFields` or a dry run complete it. A failed dry run proves no drift.
//! 5. The manifest has counted as applied since before an upgrade or a cutover: the differences are unapplied edits or drift.
//! 6. The object is OutOfSync.

use serde_json::Value;
use windlass_model::{manifest, secrets};

use super::{
    baselines::{Baselines, DryRunFailure},
    findings::{Acceptance, BundleStage, Difference, Doubt, Remark, ResourceComparison, UnknownReason},
    pair::{Criteria, Pair},
};
use crate::{
    action::ApplyMode,
    diff::{self, DifferenceKind, FieldDifference, Precision},
    metadata::Metadata as _,
    options,
    resume::Baseline,
    scope::ResolvedManifest,
    sync::inputs::live_objects::Live,
    takeover, tracking,
};

/// The comparison of one manifest with a live object that no other Application tracks.
pub(crate) struct ResourceCheck<'a> {
    pub(crate) item: &'a ResolvedManifest,
    pub(crate) live: &'a Live,
    pub(crate) criteria: &'a Criteria<'a>,
    pub(crate) baselines: &'a mut Baselines,
    pub(crate) pair: Pair,
    pub(crate) stage: BundleStage,
    /// Whether the Application has never been in sync.
    pub(crate) is_takeover: bool,
}

/// The difference in content of one resource, and a remark about it.
struct Finding(Option<Difference>, Option<Remark>);

impl ResourceCheck<'_> {
    pub(crate) fn run(mut self) -> (ResourceComparison, Option<Remark>) {
        let (accepted, exact) = self.pair.split(Precision::Exact, self.baseline());
        let may_displace = self.live.facts.has_other_writers
            || accepted.iter().chain(&exact).any(FieldDifference::is_replica_count)
            || exact.iter().any(|it| it.kind == DifferenceKind::Leftover);
        let finding = self.compare(accepted, exact);
        if may_displace {
            self.note_displaced(matches!(finding, Some(Finding(None, _))));
        }
        let Some(Finding(difference, remark)) = finding else {
            return (ResourceComparison::Unknown(UnknownReason::DryRun, AWAITS_DRY_RUN.to_owned()), None);
        };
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

    /// Returns `None` until a dry run has finished.
    fn compare(&mut self, mut accepted: Vec<FieldDifference>, mut exact: Vec<FieldDifference>) -> Option<Finding> {
        let key = &self.item.key;
        self.drop_outdated_assumption();
        if self.is_edited() && self.pair.ignored.is_empty() && !self.criteria.is_observed {
            return Some(Finding(Some(self.difference(&exact)), None));
        }
        if self.is_edited() && self.baseline().is_some_and(|baseline| baseline.is_derived) {
            // After a restart, the record of another manifest explains no difference.
            self.baselines.edit(key, |baseline| baseline.is_derived = false);
        }
        let is_explained = self.baselines.explains(key, self.pair.manifest);
        if !exact.is_empty() && !is_explained && self.is_last_written() {
            let mut stored: Vec<_> = exact.extract_if(.., |it| self.pair.is_explained_by_ownership(it)).collect();
            self.baselines.edit(key, |baseline| {
                baseline.is_derived |= *baseline == Baseline { assumed: baseline.assumed, ..Baseline::default() };
                self.pair.accept(&stored, baseline);
            });
            accepted.append(&mut stored);
        }
        self.note_revealed(&accepted, &exact);
        if exact.is_empty() {
            return self.in_sync(&accepted);
        }
        if self.criteria.is_observed {
            return Some(self.approximate(exact, Some(Remark::Approximate(Doubt::Observed))));
        }
        if self.may_have_unapplied_edits() {
            return self.compare_assumed(&exact, is_explained);
        }
        if is_explained {
            return Some(Finding(Some(self.difference(&exact)), self.suspected_autoscaler(&exact)));
        }
        match self.baselines.failure(key) {
            Some(failure) => Some(self.without_dry_run(exact, failure)),
            None if self.is_assumed() && self.evident().is_empty() => Some(QUEUED),
            None => None,
        }
    }

    fn baseline(&self) -> Option<&Baseline> {
        self.baselines.get(&self.item.key)
    }

    fn is_edited(&self) -> bool {
        self.pair.recorded.is_some_and(|recorded| recorded != self.pair.manifest)
    }

    fn is_assumed(&self) -> bool {
        self.baseline().is_some_and(|baseline| baseline.assumed == Some(self.pair.manifest))
    }

    fn is_deployed(&self) -> bool {
        self.pair.recorded == Some(self.pair.manifest) || self.stage == BundleStage::Applied || self.is_assumed()
    }

    fn may_have_unapplied_edits(&self) -> bool {
        self.is_assumed() && self.baseline().is_some_and(|baseline| !baseline.is_checked)
    }

    /// Returns whether the last write was of this manifest. After a re-enrolment, only the last status report shows that.
    fn is_last_written(&self) -> bool {
        match self.pair.recorded {
            Some(recorded) => recorded == self.pair.manifest,
            None => self.is_assumed() && self.baseline().is_some_and(|baseline| baseline.was_synced),
        }
    }

    /// Returns the differences that need no dry run to be seen, and that the baseline does not accept.
    fn evident(&self) -> Vec<FieldDifference> {
        self.pair.split(Precision::Approximate, self.baseline()).1
    }

    /// An object with a record needs an assumption only to find the edits that an upgrade reveals.
    fn drop_outdated_assumption(&mut self) {
        let Some((baseline, recorded)) = self.baseline().zip(self.pair.recorded) else { return };
        let Some(assumed) = baseline.assumed else { return };
        if baseline.is_checked || (assumed != recorded && self.pair.ignored.is_empty()) {
            self.baselines.edit(&self.item.key, Baseline::end_assumption);
        }
    }

    /// Records at the first comparison after an upgrade which differences the earlier agent may not have seen.
    fn note_revealed(&mut self, accepted: &[FieldDifference], exact: &[FieldDifference]) {
        let is_first = self.may_have_unapplied_edits() && self.baseline().is_some_and(|it| it.revealed.is_none());
        if is_first && self.criteria.writes_to_cluster() && !(accepted.is_empty() && exact.is_empty()) {
            let revealed = self.pair.revealed(accepted, exact);
            self.baselines.edit(&self.item.key, |baseline| baseline.revealed = Some(Box::new(revealed)));
        }
    }

    fn is_revealed(&self, difference: &FieldDifference) -> bool {
        let revealed = self.baseline().and_then(|baseline| baseline.revealed.as_deref());
        self.is_assumed() && revealed.is_some_and(|revealed| self.pair.is_revealed(difference, revealed))
    }

    /// Returns the remark that schedules the search for a new autoscaler. Without self-heal, no write would find it.
    fn suspected_autoscaler(&self, drift: &[FieldDifference]) -> Option<Remark> {
        if !self.is_deployed() || !drift.iter().any(FieldDifference::is_replica_count) {
            return None;
        }
        let acceptance =
            Acceptance { replicas: Some(self.pair.replicas()?), has_dropped_field: false, lacks_value: false };
        Some(Remark::Accepted(acceptance, Difference::default()))
    }

    fn failed_dry_run(&self) -> Option<Remark> {
        let message = self.baselines.failure(&self.item.key)?.message.clone();
        let unapplied = if self.may_have_unapplied_edits() { Some(self.pair.manifest) } else { None };
        Some(Remark::Approximate(Doubt::Failed(message, unapplied)))
    }

    /// Returns the result after the dry run has failed.
    fn without_dry_run(&self, exact: Vec<FieldDifference>, failure: &DryRunFailure) -> Finding {
        let doubt = self.failed_dry_run();
        if failure.is_forbidden {
            self.approximate(exact, doubt)
        } else if self.is_deployed() {
            let drift = self.proven_drift();
            Finding(if drift.is_empty() { None } else { Some(self.difference(&drift)) }, doubt)
        } else if self.is_takeover && !self.is_edited() {
            self.approximate(exact, doubt)
        } else {
            Finding(Some(self.difference(&exact)), doubt)
        }
    }

    /// Returns the drift that the object itself proves. Any other difference may come from a webhook that is down now, and
    /// healing it could run a Job again.
    fn proven_drift(&self) -> Vec<FieldDifference> {
        let mut drift = self.evident();
        drift.retain(|difference| self.is_edited() || !difference.is_owned());
        drift
    }

    /// Separates drift from unapplied edits. The earlier agent would have written every difference that an approximate comparison
    /// finds, or an exact one if it left a record, except for the revealed edits.
    fn compare_assumed(&self, exact: &[FieldDifference], is_explained: bool) -> Option<Finding> {
        let failed = if is_explained { None } else { self.failed_dry_run() };
        let mut drift = match (&failed, self.pair.recorded) {
            (Some(_), _) => self.proven_drift(),
            (None, Some(_)) => exact.to_vec(),
            (None, None) => self.evident(),
        };
        drift.retain(|drift| !exact.iter().any(|edit| edit.overlaps(drift) && self.is_revealed(edit)));
        if !is_explained && failed.is_none() {
            return if drift.is_empty() { Some(QUEUED) } else { None };
        }
        // A value that Windlass still owns is an older version, such as that of a failed sync, and needs the manifest.
        let is_outdated = drift.iter().any(FieldDifference::is_owned);
        let mut edits = exact.iter().filter(|edit| !drift.iter().any(|it| it.overlaps(edit))).peekable();
        if is_outdated || edits.peek().is_none() {
            return Some(Finding(Some(self.difference(&drift)), failed));
        }
        let remark = |fields: &mut dyn Iterator<Item = &FieldDifference>| {
            let fields = Difference::of(fields.map(|difference| difference.pointer.as_str()));
            Some(failed.unwrap_or(Remark::Unapplied(self.pair.manifest, fields)))
        };
        let can_heal = ApplyMode::of(&self.item.manifest, &self.criteria.options) == ApplyMode::ServerSide
            && !exact.iter().any(|edit| self.pair.is_dropped(edit) && self.is_revealed(edit))
            && diff::can_omit_edits(&self.pair.desired, &self.pair.live);
        if drift.is_empty() || (is_explained && !can_heal) {
            return Some(Finding(None, remark(&mut exact.iter())));
        }
        Some(Finding(Some(Difference { keeps_unapplied_edits: true, ..self.difference(&drift) }), remark(&mut edits)))
    }

    /// Returns the result for an object whose differences are all `accepted`.
    fn in_sync(&mut self, accepted: &[FieldDifference]) -> Option<Finding> {
        if accepted.iter().any(|it| it.kind != DifferenceKind::Inherited && self.is_revealed(it)) {
            // The cause may have ended before the upgrade.
            return Some(self.failed_dry_run().map_or(QUEUED, |failed| Finding(None, Some(failed))));
        }
        let mut overridden = if accepted.is_empty() { Vec::new() } else { self.pair.overridden() };
        let is_scaled = overridden.iter().any(FieldDifference::is_replica_count);
        let is_tested = self.baseline().is_some_and(|baseline| baseline.tested.contains(&self.pair.manifest));
        if is_scaled && self.criteria.writes_to_cluster() && !self.is_deployed() && !is_tested {
            // The commit may set a new replica count for a workload whose autoscaler is gone.
            return Some(Finding(None, Some(self.failed_dry_run()?)));
        }
        let is_headless = self.pair.stays_headless();
        if is_headless && self.may_have_unapplied_edits() {
            let fields = Difference::of(["/spec/clusterIP"].into_iter());
            return Some(Finding(None, Some(Remark::Unapplied(self.pair.manifest, fields))));
        }
        if !self.criteria.is_observed {
            self.baselines.confirm(&self.item.key, self.pair.manifest);
        }
        if is_headless {
            return Some(Finding(None, Some(Remark::Headless)));
        }
        if overridden.is_empty() {
            return Some(Finding(None, None));
        }
        overridden.retain(|difference| !difference.is_replica_count());
        let has_dropped_field = overridden.iter().any(|it| self.pair.is_dropped(it));
        // The API server clears this field only while it has no effect.
        let lacks_value = overridden.iter().any(|it| it.is_missing && it.pointer != "/spec/sessionAffinityConfig");
        overridden.retain(|difference| difference.is_missing || !lacks_value);
        let replicas = if is_scaled { self.pair.replicas() } else { None };
        let fields = Difference::of(overridden.iter().map(|difference| difference.pointer.as_str()));
        Some(Finding(None, Some(Remark::Accepted(Acceptance { replicas, has_dropped_field, lacks_value }, fields))))
    }

    /// Remembers the fields from Git that other writers have changed or may change, so that a later commit can remove them.
    fn note_displaced(&mut self, is_in_sync: bool) {
        if self.criteria.writes_to_cluster() && options::migrates(&self.item.manifest, &self.criteria.options) {
            let is_deployed = self.is_deployed() || (is_in_sync && self.stage == BundleStage::Released);
            self.baselines.edit(&self.item.key, |baseline| self.pair.note_displaced(is_deployed, baseline));
        }
    }

    fn difference(&self, fields: &[FieldDifference]) -> Difference {
        let lasting = self.baselines.get(&self.item.key).and_then(|baseline| baseline.lasting);
        Difference {
            has_survived_write: lasting.is_some_and(|lasting| lasting == self.pair.summary(fields)),
            ..Difference::of(fields.iter().map(|difference| difference.pointer.as_str()))
        }
    }

    /// Returns the differences that need no dry run: evident ones, and those from what the other tool last applied. The `doubt`
    /// is left out if the other tool's records explain all differences.
    fn approximate(&self, mut exact: Vec<FieldDifference>, doubt: Option<Remark>) -> Finding {
        let mut is_explained = true;
        let evident = self.evident();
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
            is_explained = exact.iter().all(|it| {
                let is_dropped = lists_all_fields && self.pair.live.pointer(&it.pointer).is_none();
                is_dropped || diff::is_without_effect(&it.pointer, &self.pair.desired, &self.pair.live)
            });
            exact.retain(|difference| lists_all_fields && difference.kind != DifferenceKind::Owned);
        }
        if exact.is_empty() {
            Finding(None, doubt.filter(|_| !is_explained))
        } else {
            Finding(Some(self.difference(&exact)), doubt)
        }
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

const QUEUED: Finding = Finding(None, Some(Remark::Approximate(Doubt::Queued)));
const AWAITS_DRY_RUN: &str = "waiting for a dry run, which shows how the API server stores the manifest";
