//! Determines which live objects the reconciler needs, and requests those that have not been read.
//!
//! A *scan* compares the [`NeededObjects`] with the cache, and requests one kind at a time. A complete scan is not
//! repeated until the needed objects may have changed, or a failed request may be retried.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_model::{ids::Digest, manifest::ResourceKey};

use super::{compare::Comparison, namespace, view::View};
use crate::{
    action::{Action, Work},
    discovery::{GroupKind, Kinds},
    metadata::Metadata as _,
    order::Phase,
    retries,
    scope::{ResolvedManifest, SharedKey},
    sync::inputs::{
        Inputs,
        live_cache::{AssessmentContext, CacheLookup, LiveCache},
        record::Record,
        schedule::{Purpose, Schedule},
    },
};

/// The hooks whose live objects are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DueHooks {
    Sync,
    /// The `PreDelete` and `PostDelete` hooks.
    Deletion,
}

impl DueHooks {
    pub(crate) const fn of(record: &Record) -> Self {
        if record.is_deleting() { Self::Deletion } else { Self::Sync }
    }

    /// Returns the due hooks of a bundle. Hooks with `generateName` are excluded, because each run uses a new name.
    fn select(self, comparison: &Comparison) -> impl Iterator<Item = &ResolvedManifest> {
        let is_due = move |phase: &Phase| phase.is_of_sync() == (self == Self::Sync);
        let hooks = comparison.placed.hooks.iter();
        hooks.filter(move |(hook, phases)| !hook.key.name.is_empty() && phases.iter().any(is_due)).map(|(hook, _)| hook)
    }
}

/// The objects that a reconciler must know, by kind.
#[derive(Debug, Default)]
pub(crate) struct NeededObjects(BTreeMap<GroupKind, NeededKind>);

#[derive(Debug, Default)]
struct NeededKind {
    /// The API version of the first manifest of this kind, if there is one. The released bundle comes first.
    version: Option<String>,
    /// The keys, in any order and with repetitions.
    keys: Vec<SharedKey>,
}

impl NeededObjects {
    /// Returns the inventory, the resources and due hooks of all loaded bundles, the objects of the running operation's
    /// `tasks` with their API versions, and the namespace to create.
    pub(crate) fn collect<'a>(
        view: View<'_>,
        hooks: DueHooks,
        tasks: impl Iterator<Item = (&'a SharedKey, &'a str)>,
    ) -> Self {
        let mut needed = Self::default();
        needed.add(view.cache.inventory().keys().map(|key| (key, "")));
        let released = view.inputs.assignment.released.as_ref().and_then(|it| view.bundles.comparison(it.digest));
        let others =
            view.bundles.comparisons().filter(|it| released.is_none_or(|released| !std::ptr::eq(*it, released)));
        for comparison in released.into_iter().chain(others) {
            let manifests = comparison.placed.items.values().map(|item| &**item).chain(hooks.select(comparison));
            needed.add(manifests.map(|manifest| (&manifest.key, &*manifest.version)));
        }
        needed.add(tasks);
        let namespace = namespace_to_create(view.inputs).map(Arc::new);
        needed.add(namespace.iter().map(|key| (key, "v1")));
        needed
    }

    /// Adds objects with their API versions, of which an empty one is unknown.
    fn add<'a>(&mut self, objects: impl Iterator<Item = (&'a SharedKey, &'a str)>) {
        let mut objects = objects.peekable();
        // Objects of one kind usually follow each other.
        while let Some(kind) = objects.peek().map(|(key, _)| GroupKind::of(key)) {
            let needed = self.0.entry(kind.clone()).or_default();
            while let Some((key, version)) = objects.next_if(|(key, _)| kind.is_kind_of(key)) {
                if !version.is_empty() && needed.version.is_none() {
                    needed.version = Some(version.to_owned());
                }
                needed.keys.push(Arc::clone(key));
            }
        }
    }

    /// Adds kinds of which no particular object is needed, so that any with the owner label is found.
    pub(crate) fn add_kinds<'a>(&mut self, kinds: impl Iterator<Item = &'a GroupKind>) {
        for kind in kinds {
            self.0.entry(kind.clone()).or_default();
        }
    }

    /// Returns whether every needed object of a kind exists and has the owner label.
    pub(crate) fn are_labelled(&self, kind: &GroupKind, cache: &LiveCache) -> bool {
        let is_labelled = |key: &SharedKey| cache.object(key).is_some_and(|live| live.owner_label().is_some());
        self.0.get(kind).is_none_or(|needed| needed.keys.iter().all(is_labelled))
    }
}

/// The result of API discovery, and the progress of reading the needed objects.
#[derive(Default)]
pub(crate) struct Observer {
    kinds: Option<Arc<Kinds>>,
    rediscovery: Rediscovery,
    /// Whether the caller has paused all reading to save memory.
    is_deferred: bool,
    /// The version of the cache at the last complete scan.
    scanned_version: Option<u64>,
    /// The earliest time at which a failed request of the last scan may be retried.
    retry_at: Option<Millis>,
}

/// The backoff state for repeating API discovery.
#[derive(Debug, Default)]
struct Rediscovery {
    is_wanted: bool,
    attempts: u32,
    not_before: Millis,
    /// The start of the latest request, and of the latest one that has ended.
    started_at: Option<Millis>,
    ended_start: Option<Millis>,
}

/// The result of [`Observer::scan`].
pub(crate) enum Scan {
    /// The request for the first kind with unread objects.
    Request(Action),
    /// No request can start now. The caller must call [`Observer::finish_scan`].
    Complete {
        /// Whether the scan has recorded a kind as not served for the first time, which changes comparisons.
        has_new_absent_kind: bool,
    },
}

impl Observer {
    /// Returns the result of the last API discovery.
    pub(crate) fn kinds(&self) -> Option<&Kinds> {
        self.kinds.as_deref()
    }

    /// Stores the result of API discovery, and returns whether it differs from the previous one.
    pub(crate) fn discover(&mut self, kinds: Arc<Kinds>) -> bool {
        let is_changed = self.kinds.as_ref() != Some(&kinds);
        self.kinds = Some(kinds);
        self.rescan();
        is_changed
    }

    /// Returns whether the API server served this version of a kind at the last discovery.
    pub(crate) fn serves(&self, kind: &GroupKind, version: &str) -> bool {
        self.kinds().is_some_and(|kinds| kinds.serves(kind, version))
    }

    /// Repeats API discovery as soon as the current backoff allows it.
    pub(crate) const fn rediscover(&mut self) {
        self.rediscovery.is_wanted = true;
    }

    /// Repeats API discovery, later with each attempt, and returns the time at which it is due.
    pub(crate) fn rediscover_with_backoff(&mut self, now: Millis) -> Millis {
        if !self.rediscovery.is_wanted {
            self.rediscovery.is_wanted = true;
            let wait = retries::DISCOVERY.delay(self.rediscovery.attempts);
            self.rediscovery.not_before = if self.rediscovery.attempts == 0 { now } else { now.plus(wait) };
            self.rediscovery.attempts = self.rediscovery.attempts.saturating_add(1);
        }
        self.rediscovery.not_before
    }

    /// Records that the latest request for API discovery has ended.
    pub(crate) const fn end_discovery(&mut self) {
        self.rediscovery.ended_start = self.rediscovery.started_at;
    }

    /// Returns whether an API discovery that started at or after `time` has ended.
    pub(crate) fn has_discovered_since(&self, time: Millis) -> bool {
        self.rediscovery.ended_start.is_some_and(|start| start >= time)
    }

    /// Pauses or resumes all requests.
    pub(crate) const fn defer(&mut self, is_deferred: bool) {
        self.is_deferred = is_deferred;
    }

    /// Returns whether requests may start: the kinds are known, and reading is not paused.
    pub(crate) const fn is_active(&self) -> bool {
        self.kinds.is_some() && !self.is_deferred
    }

    /// Makes the next poll scan again, because other objects may be needed.
    pub(crate) const fn rescan(&mut self) {
        self.scanned_version = None;
    }

    /// Returns a request for API discovery, if one is wanted and due.
    pub(crate) fn poll_discovery(&mut self, schedule: &mut Schedule, now: Millis) -> Option<Action> {
        if !self.rediscovery.is_wanted || schedule.is_in_flight(&Purpose::Refresh) {
            return None;
        }
        if now < self.rediscovery.not_before {
            schedule.wake(self.rediscovery.not_before);
            return None;
        }
        self.rediscovery.is_wanted = false;
        self.rediscovery.started_at = Some(now);
        Some(schedule.start(Work::RefreshKinds, Purpose::Refresh))
    }

    /// Returns whether a scan could find something to request. If not, requests a poll for the next retry.
    pub(crate) fn is_scan_due(&self, cache: &LiveCache, schedule: &mut Schedule, now: Millis) -> bool {
        let is_due = self.scanned_version != Some(cache.version()) || self.retry_at.is_some_and(|at| at <= now);
        if !is_due {
            self.wake_for_retry(schedule);
        }
        is_due
    }

    /// Requests the first kind with unread objects. The objects of kinds that are not served are recorded as absent.
    pub(crate) fn scan(
        &mut self,
        needed: NeededObjects,
        cache: &mut LiveCache,
        context: &AssessmentContext<'_>,
        schedule: &mut Schedule,
        now: Millis,
    ) -> Scan {
        let mut has_new_absent_kind = false;
        let Some(kinds) = &self.kinds else { return Scan::Complete { has_new_absent_kind } };
        self.retry_at = None;
        for (kind, NeededKind { version, keys }) in needed.0 {
            let keys: BTreeSet<SharedKey> = keys.into_iter().collect();
            if kinds.is_absent(&kind) {
                has_new_absent_kind |= !cache.knows_kind(&kind);
                cache.absent(&kind, &keys, context);
            } else if kinds.contains(&kind) {
                let id = schedule.reserve_id();
                let version = version.filter(|version| kinds.serves(&kind, version));
                if let Some(keys) = cache.request(&kind, (version.as_deref(), &keys), id, now) {
                    let purpose = Purpose::Observe(kind.clone());
                    return Scan::Request(schedule.start_reserved(id, Work::Observe { kind, version, keys }, purpose));
                }
                self.retry_at = self.retry_at.into_iter().chain(cache.retry_at(&kind)).min();
            } else {
                cache.note_unavailable(&kind);
            }
        }
        Scan::Complete { has_new_absent_kind }
    }

    /// Records that all needed objects have been requested, so that later polls can skip the scan.
    pub(crate) fn finish_scan(&mut self, cache: &LiveCache, schedule: &mut Schedule) {
        self.scanned_version = Some(cache.version());
        self.wake_for_retry(schedule);
    }

    fn wake_for_retry(&self, schedule: &mut Schedule) {
        if let Some(at) = self.retry_at {
            schedule.wake(at);
        }
    }

    /// Returns whether the cluster did not serve a needed kind at the last discovery.
    pub(crate) fn lacks_kind(&self, needed: &NeededObjects) -> bool {
        self.kinds().is_some_and(|kinds| needed.0.keys().any(|kind| kinds.is_absent(kind)))
    }

    /// Returns whether every needed object has been read, or has failed to be read.
    pub(crate) fn has_read(&self, needed: &NeededObjects, cache: &LiveCache) -> bool {
        self.kinds.is_some() && needed.0.values().flat_map(|kind| &kind.keys).all(|key| is_read(cache, key))
    }
}

/// Returns whether all live objects needed to sync this bundle have been read and compared. Kinds that cannot be read do not block
/// the sync.
pub(crate) fn is_ready(view: View<'_>, record: &Record, digest: Digest) -> bool {
    let Some(comparison) = view.bundles.comparison(digest) else { return false };
    (record.is_deleting() || comparison.dry_runs().next().is_none_or(|(_, is_awaited)| !is_awaited))
        && (view.cache.has_all(comparison) || are_read(view.cache, comparison.placed.keys()))
        && are_read(view.cache, view.cache.inventory_keys())
        && DueHooks::of(record).select(comparison).all(|hook| is_read(view.cache, &hook.key))
        && namespace_to_create(view.inputs).is_none_or(|key| is_read(view.cache, &key))
        && (record.is_deleting() || rebuild_check_object(record).is_none_or(|key| is_read(view.cache, &key)))
}

/// Returns a kind that awaits a demanded list, among those of a bundle and of the resources that it may prune.
pub(crate) fn awaited_kind(view: View<'_>, digest: Digest) -> Option<&GroupKind> {
    let desired = view.bundles.comparison(digest).into_iter().flat_map(|comparison| comparison.placed.keys());
    view.cache.awaited_kind(desired.chain(view.cache.inventory_keys()))
}

/// Returns the key of the object that shows the cluster's age, while the check for a rebuilt cluster needs it.
pub(crate) fn rebuild_check_object(record: &Record) -> Option<ResourceKey> {
    record.rebuild_check.as_ref().filter(|check| check.needs_cluster_age).map(|_| system_namespace())
}

pub(crate) fn system_namespace() -> ResourceKey {
    namespace::key("kube-system")
}

fn namespace_to_create(inputs: &Inputs) -> Option<ResourceKey> {
    inputs.creates_namespace().then(|| namespace::key(&inputs.assignment.namespace))
}

/// Returns whether an object has been read, or has failed to be read.
fn is_read(cache: &LiveCache, key: &ResourceKey) -> bool {
    cache.knows(key) || cache.error(&GroupKind::of(key)).is_some()
}

/// Returns whether [`is_read`] is true for each key, in one pass over the cache. The keys must be sorted.
fn are_read<'a>(cache: &'a LiveCache, keys: impl Iterator<Item = &'a ResourceKey>) -> bool {
    cache
        .find_each(keys)
        .all(|(key, lookup)| !matches!(lookup, CacheLookup::Unknown) || cache.error(&GroupKind::of(key)).is_some())
}
