//! One assignment in the executor: its machine, and what the shell has to remember about it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_engine::{
    ActionId, Environment, GroupKind, LiveChange, Metadata as _, Outcome, Packed, Reconciler, ResumePoint,
    hook::{self, Role},
    pair::names_itself,
};
use windlass_protocol::{
    ids::Digest,
    manifest::{ResourceKey, TRACKING_ANNOTATION},
    message::Assignment,
    rules::ApplicationRules,
    time::Millis,
};

use crate::cluster::ResourceType;

/// After a change, its report waits this long for others: one status is made of a burst.
const REPORT_DELAY: Millis = Millis(50);
/// Between two reports of a running operation: each looks at all objects.
const PROGRESS_INTERVAL: Millis = Millis(500);
/// Reports take at most one part in so many of the time of an operation, however many objects it has.
const REPORT_SHARE: u64 = 50;

/// An assignment at work.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) reconciler: Reconciler,
    /// In which version each kind is observed.
    observed: BTreeMap<GroupKind, ResourceType>,
    /// Observations under way: changes wait for their answer, which may be older.
    observing: BTreeMap<ActionId, (GroupKind, Vec<LiveChange<Packed>>)>,
    /// Bundles being read from the disk.
    pub(super) loading: BTreeSet<Digest>,
    /// Bundles that could not be read; given again after the next change of the assignment.
    pub(super) failed: BTreeSet<Digest>,
    /// How often the hub was asked for each of them.
    pub(super) repairs: BTreeMap<Digest, u8>,
    /// The parsed size of the largest manifest of each bundle that did not fit into memory, or zero where it was not read.
    pub(super) refused_trees: BTreeMap<Digest, u64>,
    /// A whole bundle has fitted into memory, so there is room for the live objects.
    pub(super) is_admitted: bool,
    /// When the status is to be reported.
    pub(super) report_at: Option<Millis>,
    pub(super) reported_at: Millis,
    /// How long its last status took to make.
    pub(super) report_took: Millis,
    /// Its place among those that wake the executor.
    pub(super) wakes_at: Option<Millis>,
    /// When everything is compared again.
    resync_at: Millis,
    resync: Millis,
    /// When `skip-reconcile` was taken off, or its source was mended, until the hub tells what it is to have.
    pub(super) told_at: Option<Millis>,
    /// Nobody knows what it is to have by now.
    is_unknown: bool,
    is_left_alone: bool,
    /// The last Application of its repository that nobody could read: that is known a moment before what it wants.
    pub(super) beside: String,
    /// When its assignment last changed.
    pub(super) assigned_at: Millis,
    /// A tombstone is being carried out.
    pub(super) ending: bool,
    /// Since when.
    pub(super) ending_since: Option<Millis>,
    /// The end is being noted on the disk.
    pub(super) forgetting: bool,
}

/// An application whose `skip-reconcile` was taken off gets what is in Git; without news after this, it has it.
const PLANNED: Millis = Millis::from_secs(60);
/// What a mended commit gives was planned before the hub says that it can be read, and arrives a moment later.
const TOLD: Millis = Millis::from_secs(10);

impl Slot {
    pub(super) fn new(
        assignment: Assignment,
        resume: Option<ResumePoint>,
        environment: Arc<Environment>,
        now: Millis,
        resync: Millis,
    ) -> Self {
        // Spread over the interval by name, so that the comparisons of many assignments do not fall together.
        let name = Digest::of(assignment.application.to_string().as_bytes());
        let spread = u64::from_le_bytes(*name.0.first_chunk::<8>().unwrap_or(&[0; 8])) % resync.0.max(1);
        Self {
            reconciler: Reconciler::new(assignment, resume, environment),
            observed: BTreeMap::new(),
            observing: BTreeMap::new(),
            loading: BTreeSet::new(),
            failed: BTreeSet::new(),
            repairs: BTreeMap::new(),
            refused_trees: BTreeMap::new(),
            is_admitted: false,
            report_at: None,
            reported_at: Millis(0),
            report_took: Millis(0),
            wakes_at: None,
            resync_at: now.plus(resync).plus(Millis(spread)),
            resync,
            told_at: None,
            is_unknown: false,
            is_left_alone: false,
            beside: String::new(),
            assigned_at: now,
            ending: false,
            ending_since: None,
            forgetting: false,
        }
    }

    /// When a change of this moment is reported at the latest.
    pub(super) fn report_due(&self, now: Millis) -> Millis {
        if self.reconciler.has_answer() {
            return now;
        }
        let soon = now.plus(REPORT_DELAY);
        let interval = PROGRESS_INTERVAL.max(Millis(self.report_took.0.saturating_mul(REPORT_SHARE)));
        if self.reconciler.is_operating() { soon.max(self.reported_at.plus(interval)) } else { soon }
    }

    /// The hub has sent something: what could not be read may be on the disk now.
    pub(super) fn retry_bundles(&mut self) {
        self.failed.clear();
        self.reconciler.retry_bundles();
    }

    /// What else the hub says of it.
    pub(super) fn tell(&mut self, rules: ApplicationRules, now: Millis) {
        if !rules.unread_beside.is_empty() {
            self.beside.clone_from(&rules.unread_beside);
        }
        let (was_unknown, was_left_alone) = (self.is_unknown, self.is_left_alone);
        self.is_unknown = rules.skip_reconcile || rules.unread;
        self.is_left_alone = rules.skip_reconcile;
        self.reconciler.handle_rules(rules);
        if was_unknown && !self.is_unknown {
            self.told_at = Some(now.plus(if was_left_alone { PLANNED } else { TOLD }));
        }
    }

    /// Types that have to be watched for it.
    pub(super) fn observed(&self) -> impl Iterator<Item = &ResourceType> {
        self.observed.values()
    }

    /// Returns the function that reduces a live object to the part that this assignment keeps. An Application that never fitted into
    /// memory can still be deleted, because that needs only the metadata of its resources.
    pub(super) fn reducer(&self) -> fn(Packed) -> Packed {
        if self.ending && !self.is_admitted { reduce_for_deletion } else { std::convert::identity }
    }

    /// Notes that an observation of a kind, in this version, is under way.
    pub(super) fn observe(&mut self, action: ActionId, kind: GroupKind, resource: ResourceType) {
        self.observed.insert(kind.clone(), resource);
        self.observing.insert(action, (kind, Vec::new()));
    }

    /// Brings an outcome to the machine, then the changes that had to wait for it.
    pub(super) fn finish(&mut self, action: ActionId, outcome: Outcome<Packed>, now: Millis) {
        self.reconciler.handle_packed_outcome(action, outcome, now);
        if let Some((_, waiting)) = self.observing.remove(&action) {
            for change in waiting {
                self.reconciler.handle_packed_live(change);
            }
        }
    }

    /// Brings a change of an object to the machine, if it concerns it.
    pub(super) fn route(&mut self, news: &News<'_>) -> bool {
        let News { resource, kind, key, tracking, change } = news;
        if self.observed.get(kind) != Some(*resource) || !self.reconciler.wants(key, *tracking) {
            return false;
        }
        let change = match *change {
            LiveChange::Present(object) => LiveChange::Present(self.reducer()(object.clone())),
            gone @ LiveChange::Gone { .. } => gone.clone(),
        };
        match self.observing.values_mut().find(|(observing, _)| observing == kind) {
            Some((_, waiting)) => waiting.push(change),
            None => self.reconciler.handle_packed_live(change),
        }
        true
    }

    /// Compares everything again when that is due.
    pub(super) fn resync(&mut self, now: Millis) -> bool {
        let due = self.resync_at <= now;
        if due {
            self.resync_at = now.plus(self.resync);
            self.reconciler.handle_refresh();
        }
        due
    }

    /// When something is due.
    pub(super) fn next_wake(&self) -> Option<Millis> {
        let timers = [self.reconciler.poll_timeout(), self.report_at, Some(self.resync_at)];
        timers.into_iter().flatten().min()
    }
}

/// Hooks keep their content, because their status decides when the deletion continues.
fn reduce_for_deletion(object: Packed) -> Packed {
    if hook::role(&object) == Role::Resource { object.without_content() } else { object }
}

/// A change of an object as all machines are asked about it: what each of them looks at is taken out once.
pub(super) struct News<'a> {
    resource: &'a ResourceType,
    kind: GroupKind,
    key: ResourceKey,
    tracking: Option<&'a str>,
    change: &'a LiveChange<Packed>,
}

impl<'a> News<'a> {
    pub(super) fn new(resource: &'a ResourceType, change: &'a LiveChange<Packed>) -> Self {
        let (key, tracking) = match change {
            LiveChange::Present(object) => (object.key(), object.control_annotation(TRACKING_ANNOTATION)),
            LiveChange::Gone { key, .. } => (key.clone(), None),
        };
        Self { resource, kind: GroupKind::new(&*resource.group, &*resource.kind), key, tracking, change }
    }

    pub(super) const fn key(&self) -> &ResourceKey {
        &self.key
    }

    /// The application that the object says it is of.
    pub(super) fn tracked_by(&self) -> Option<&str> {
        names_itself(self.tracking?, &self.key)
    }
}
