//! The executor's state for one assignment: its reconciler, timers, and pending reads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_engine::{
    ActionId, Environment, GroupKind, Kinds, LiveChange, Metadata as _, Outcome, Packed, Reconciler, ResumePoint,
    hook::{self, Role},
    tracking::application_of_tracking_id,
};
use windlass_formats::time::Millis;
use windlass_interpreter::ScheduledScripts;
use windlass_model::{
    ids::Digest,
    manifest::{ResourceKey, TRACKING_ANNOTATION},
};
use windlass_protocol::message::{Assignment, Cascade, RECEIPT_MESSAGE_MAX};

use super::{
    charts::FollowedCharts, decryption::EncryptedBundles, secret_references::FollowedReferences,
    unknown_status::UnknownStatus,
};
use crate::cluster::ResourceType;

/// The delay between a change and its status report, so that a burst of changes produces one report.
const REPORT_DELAY: Millis = Millis(50);
/// The minimum interval between status reports during a sync operation. Each report scans all of the Application's
/// objects.
const PROGRESS_INTERVAL: Millis = Millis(500);
/// The minimum ratio of the report interval to the time that building a report takes. It limits reporting to 2 % of a
/// sync's duration.
const REPORT_SHARE: u64 = 50;
/// The maximum of that interval. On a busy machine, the time for a report includes waiting for a CPU.
const PROGRESS_INTERVAL_MAX: Millis = Millis::from_secs(10);

/// The executor's state for one assignment.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) reconciler: Reconciler,
    pub(super) scripts: Arc<ScheduledScripts>,
    /// The resource type, including its API version, that is watched for each kind.
    observed: BTreeMap<GroupKind, ResourceType>,
    /// The reads of live objects in progress, with the watch events buffered during each. The events are delivered
    /// afterwards, because the read's result may be older.
    observing: BTreeMap<ActionId, (GroupKind, Vec<LiveChange<Packed>>)>,
    /// The bundles that are being loaded from the checkpoint.
    pub(super) loading: BTreeSet<Digest>,
    /// The bundles that failed to load. They are retried after the assignment next changes.
    pub(super) failed: BTreeSet<Digest>,
    pub(super) encrypted: EncryptedBundles,
    pub(super) references: FollowedReferences,
    pub(super) charts: FollowedCharts,
    /// The number of times that each missing or damaged bundle was requested from the hub again.
    pub(super) repairs: BTreeMap<Digest, u8>,
    /// The parsed size of the largest manifest of each bundle that did not fit into memory, or zero where it was not read.
    pub(super) refused_trees: BTreeMap<Digest, u64>,
    /// Whether a complete bundle has fitted into memory, which means that there is room for the live objects too.
    pub(super) is_admitted: bool,
    /// The time at which the next status report is due.
    pub(super) report_at: Option<Millis>,
    pub(super) reported_at: Millis,
    pub(super) unknown: UnknownStatus,
    /// The time that building the last status report took.
    pub(super) report_took: Millis,
    /// The time of this assignment's entry in the executor's timer queue.
    pub(super) wakes_at: Option<Millis>,
    /// The time at which the blockers of its prunes are checked again.
    pub(super) review_at: Option<Millis>,
    /// The last time that such a check listed the contents of a Namespace or CRD.
    pub(super) contents_listed_at: Option<Millis>,
    /// The Namespaces and volumes that the deletion of the Application has kept because of their contents.
    pub(super) kept: BTreeSet<ResourceKey>,
    /// The description of the resources that a deletion without cascading leaves in the cluster.
    left: String,
    /// Whether the search for resources that Argo CD has left has started.
    pub(super) has_searched_leftovers: bool,
    /// The time of the next periodic full comparison.
    resync_at: Millis,
    resync: Millis,
    /// The last logged state of a rollback at the site, or an empty string.
    pub(super) logged_rollback: String,
    /// Whether the last status report showed the current rollback at the site as applied.
    pub(super) has_reported_rollback: bool,
    /// Whether the Application is being deleted.
    pub(super) ending: bool,
    /// The time at which the deletion started.
    pub(super) ending_since: Option<Millis>,
    /// Whether the deleted Application is being removed from the checkpoint.
    pub(super) forgetting: bool,
}

impl Slot {
    pub(super) fn new(
        assignment: Assignment,
        resume: Option<ResumePoint>,
        (scripts, environment): (Arc<ScheduledScripts>, Arc<Environment>),
        now: Millis,
        resync: Millis,
    ) -> Self {
        // Offset each Application by a hash of its name, so that their full comparisons do not run at the same time.
        let name = Digest::of(assignment.application.to_string().as_bytes());
        let spread = u64::from_le_bytes(*name.0.first_chunk::<8>().unwrap_or(&[0; 8])) % resync.0.max(1);
        Self {
            reconciler: Reconciler::new(assignment, resume, environment),
            scripts,
            observed: BTreeMap::new(),
            observing: BTreeMap::new(),
            loading: BTreeSet::new(),
            failed: BTreeSet::new(),
            encrypted: EncryptedBundles::default(),
            references: FollowedReferences::default(),
            charts: FollowedCharts::default(),
            repairs: BTreeMap::new(),
            refused_trees: BTreeMap::new(),
            is_admitted: false,
            report_at: None,
            reported_at: Millis(0),
            unknown: UnknownStatus::default(),
            report_took: Millis(0),
            wakes_at: None,
            review_at: None,
            contents_listed_at: None,
            kept: BTreeSet::new(),
            left: String::new(),
            has_searched_leftovers: false,
            resync_at: now.plus(resync).plus(Millis(spread)),
            resync,
            logged_rollback: String::new(),
            has_reported_rollback: false,
            ending: false,
            ending_since: None,
            forgetting: false,
        }
    }

    /// Starts the deletion of the Application, or changes its cascade.
    pub(super) fn end(&mut self, cascade: Cascade) {
        let count = self.reconciler.deployed_resources().count();
        if cascade == Cascade::Orphan && self.left.is_empty() && count > 0 {
            let names = describe(self.reconciler.deployed_resources());
            self.left = if count == 1 { names } else { format!("{count} resources: {names}") };
        }
        self.reconciler.end(cascade);
    }

    /// Describes the resources that outlast the Application's deletion.
    pub(super) fn describe_kept(&self) -> String {
        if self.left.is_empty() { describe(self.kept.iter()) } else { self.left.clone() }
    }

    /// Returns the latest time at which a change that happens at `now` should be reported.
    pub(super) fn report_due(&self, now: Millis) -> Millis {
        if self.reconciler.has_finished_request() {
            return now;
        }
        let soon = now.plus(REPORT_DELAY);
        let interval =
            Millis(self.report_took.0.saturating_mul(REPORT_SHARE)).clamp(PROGRESS_INTERVAL, PROGRESS_INTERVAL_MAX);
        if self.reconciler.is_operating() { soon.max(self.reported_at.plus(interval)) } else { soon }
    }

    /// Allows the bundles that failed to load to be tried again. Call it when the hub has sent an update, which may
    /// have included them.
    pub(super) fn retry_bundles(&mut self) {
        self.failed.clear();
        self.reconciler.retry_bundles();
    }

    pub(super) fn handle_environment(&mut self, (scripts, environment): (Arc<ScheduledScripts>, Arc<Environment>)) {
        self.scripts = scripts;
        self.reconciler.handle_environment(environment);
    }

    /// Returns the resource types that must be watched for this assignment.
    pub(super) fn observed(&self) -> impl Iterator<Item = &ResourceType> {
        self.observed.values()
    }

    /// Returns the function that reduces a live object to the part that this assignment keeps. An Application that never fitted into
    /// memory can still be deleted, because that needs only the metadata of its resources.
    pub(super) fn reducer(&self) -> fn(Packed) -> Packed {
        if self.ending && !self.is_admitted { reduce_for_deletion } else { std::convert::identity }
    }

    /// Records that a read of the live objects of `kind` has started, using the API version in `resource`. Returns whether that
    /// replaces another version.
    pub(super) fn observe(&mut self, action: ActionId, kind: GroupKind, resource: &ResourceType) -> bool {
        let earlier = self.observed.insert(kind.clone(), resource.clone());
        self.observing.insert(action, (kind, Vec::new()));
        earlier.is_some_and(|earlier| earlier != *resource)
    }

    pub(super) fn forget_absent_kinds(&mut self, kinds: &Kinds) {
        self.observed.retain(|kind, _| !kinds.is_absent(kind));
    }

    /// Passes an action's outcome to the reconciler, followed by the watch events that were buffered during the action.
    pub(super) fn finish(&mut self, action: ActionId, outcome: Outcome<Packed>, now: Millis) {
        self.reconciler.handle_packed_outcome(action, outcome, now);
        if let Some((_, waiting)) = self.observing.remove(&action) {
            for change in waiting {
                self.reconciler.handle_packed_live(change);
            }
        }
    }

    /// Passes a watch event to the reconciler if it is relevant to this assignment, and returns whether it was.
    pub(super) fn route(&mut self, news: &RoutedChange<'_>) -> bool {
        let RoutedChange { resource, kind, key, tracking, change } = news;
        if self.observed.get(kind) != Some(*resource) || !self.reconciler.wants(key, *tracking) {
            return false;
        }
        let change = match *change {
            LiveChange::Present(object) => LiveChange::Present(self.reducer()(object.clone())),
            gone @ (LiveChange::Gone { .. } | LiveChange::Vanished { .. }) => gone.clone(),
        };
        match self.observing.values_mut().find(|(observing, _)| observing == kind) {
            Some((_, waiting)) => waiting.push(change),
            None => self.reconciler.handle_packed_live(change),
        }
        true
    }

    /// Starts the periodic full comparison if it is due, and returns whether it was.
    pub(super) fn resync(&mut self, now: Millis) -> bool {
        let due = self.resync_at <= now;
        if due {
            self.resync_at = now.plus(self.resync);
            self.reconciler.handle_refresh();
        }
        due
    }

    /// Returns the time of this assignment's earliest timer.
    pub(super) fn next_wake(&self) -> Option<Millis> {
        let timers = [self.reconciler.poll_timeout(), self.report_at, Some(self.resync_at), self.encrypted.retry_at];
        timers
            .into_iter()
            .flatten()
            .chain(self.references.check_at)
            .chain(self.charts.check_at)
            .chain(self.encrypted.check_at)
            .chain(self.review_at)
            .min()
    }
}

/// Names as many resources as fit into a status report.
fn describe<'a>(keys: impl Iterator<Item = &'a ResourceKey>) -> String {
    // This leaves room for the count and for the end.
    const LENGTH_MAX: usize = RECEIPT_MESSAGE_MAX - 30;
    let mut text = String::new();
    for ResourceKey { kind, namespace, name, .. } in keys {
        let slash = if namespace.is_empty() { "" } else { "/" };
        let next = format!("{}{kind} {namespace}{slash}{name}", if text.is_empty() { "" } else { ", " });
        if !text.is_empty() && text.len() + next.len() > LENGTH_MAX {
            return format!("{text} and more");
        }
        text.push_str(&next);
    }
    text
}

/// Reduces a live object to the metadata needed to delete it. Hooks keep their content, because their status determines
/// when the deletion continues.
fn reduce_for_deletion(object: Packed) -> Packed {
    if hook::role(&object) == Role::Resource { object.without_content() } else { object }
}

/// A watch event with its kind, key and tracking annotation extracted once, so that each reconciler can test it
/// cheaply.
pub(super) struct RoutedChange<'a> {
    resource: &'a ResourceType,
    kind: GroupKind,
    key: ResourceKey,
    tracking: Option<&'a str>,
    change: &'a LiveChange<Packed>,
}

impl<'a> RoutedChange<'a> {
    pub(super) fn new(resource: &'a ResourceType, change: &'a LiveChange<Packed>) -> Self {
        let (key, tracking) = match change {
            LiveChange::Present(object) => (object.key(), object.control_annotation(TRACKING_ANNOTATION)),
            LiveChange::Gone { key, .. } | LiveChange::Vanished { key, .. } => (key.clone(), None),
        };
        Self { resource, kind: GroupKind::new(&*resource.group, &*resource.kind), key, tracking, change }
    }

    pub(super) const fn key(&self) -> &ResourceKey {
        &self.key
    }

    /// Returns the Application named in the object's tracking annotation, if the annotation refers to this object.
    pub(super) fn tracked_by(&self) -> Option<&str> {
        application_of_tracking_id(self.tracking?, &self.key)
    }
}
