//! One Application's cache of live objects, with its inventory and the watch state of each kind.
//!
//! Invariants: a list replaces every object that was cached before it began, whatever the resource versions are. A lookup
//! returns no object of a kind that has neither a working watch nor a fresh list.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_model::{argo_cd::Component, manifest::ResourceKey, status::HealthStatus};

use super::{
    facts::LiveFacts,
    live_objects::{Live, LiveObjects},
    walk::{lookup_sorted, seeker},
};
use crate::{
    action::{ActionId, Failure, FailureReason},
    diff::SelectorHistory,
    discovery::GroupKind,
    extension::Extension,
    health, hook,
    metadata::Metadata as _,
    packed::Packed,
    resume::{InventoryItem, InventoryMap, JobEnd, SavedInventory},
    retries,
    scope::{ResolvedManifest, SharedKey},
    tracking::{self, Owner},
};

/// The cached live objects, inventory and watch state of one Application.
#[derive(Debug, Default)]
pub(crate) struct LiveCache {
    live: LiveObjects,
    kinds: BTreeMap<GroupKind, Watch>,
    /// The UID of each resource that the Application manages. The UID is empty if the resource has not been created
    /// yet.
    inventory: InventoryMap,
    inventory_changed: bool,
    /// A counter that is incremented whenever the set of objects to observe may have changed.
    version: u64,
    /// The keys of the objects that changed since the comparisons were last updated.
    changed: BTreeSet<ResourceKey>,
    /// The hooks that have a hook finalizer.
    held: BTreeSet<ResourceKey>,
    /// The UIDs of recently deleted objects, so that a late response to an earlier write does not restore them in the
    /// cache.
    gone: BTreeMap<ResourceKey, String>,
    /// The last state of the Jobs that have been removed.
    removed_jobs: BTreeMap<ResourceKey, JobEnd>,
    /// The objects whose last event was discarded as outdated. A restored API server sends such events too.
    contradicted: BTreeSet<ResourceKey>,
    /// The kinds whose cached objects may be outdated, each with the cause.
    lost: BTreeMap<GroupKind, String>,
    /// The owned objects that have appeared without a write by this Application.
    appeared: BTreeSet<ResourceKey>,
    /// Whether an owned object has lacked the owner label, as those do that Argo CD deployed.
    has_inherited: bool,
    /// The namespace of the Argo CD whose components must not be deleted.
    argo_cd_namespace: Option<String>,
}

/// The maximum number of deleted UIDs to remember. More deletions are not expected between a write and its response.
const GONE_MAX: usize = 1_000;

pub(crate) fn is_job(key: &ResourceKey) -> bool {
    (key.group.as_str(), key.kind.as_str()) == ("batch", "Job")
}

/// The result of looking up an object in the cache.
#[derive(Debug)]
pub(crate) enum CacheLookup<'a> {
    Live(&'a Live),
    /// The object is known not to exist.
    Absent,
    /// The object has not been read yet, or could not be read.
    Unknown,
}

/// The state of listing and watching one kind.
#[derive(Debug, Default)]
struct Watch {
    requested: BTreeSet<SharedKey>,
    /// The API version of the last request, unless it was left to the caller.
    version: Option<String>,
    pending: Option<Request>,
    complete: bool,
    error: Option<String>,
    attempts: u32,
    retry_at: Millis,
    stale: bool,
    /// The API server does not serve the kind.
    nonexistent: bool,
}

#[derive(Debug)]
struct Request {
    action: ActionId,
    keys: BTreeSet<SharedKey>,
    /// The keys that changed while the request was in flight, for which its response may be outdated.
    touched: BTreeSet<ResourceKey>,
    /// Whether a fresh read was demanded after the request had started.
    is_outdated: bool,
}

impl LiveCache {
    pub(crate) fn new(inventory: &[InventoryItem]) -> Self {
        Self { inventory: InventoryMap::new(inventory), ..Self::default() }
    }

    /// Returns the inventory as a resume point stores it.
    pub(crate) fn to_saved(&self) -> SavedInventory {
        self.inventory.to_saved()
    }

    pub(crate) fn set_argo_cd_namespace(&mut self, namespace: Option<String>) {
        self.argo_cd_namespace = namespace;
    }

    /// Returns whether the object is a component or the Namespace of an Argo CD that the hub skips. It is never pruned or
    /// deleted, whatever the bundles contain, because the Application may have applied it before it was skipped.
    pub(crate) fn is_of_argo_cd(&self, key: &ResourceKey) -> bool {
        let Some(namespace) = self.argo_cd_namespace.as_deref() else { return false };
        if key.group.is_empty() && key.kind == "Namespace" {
            return key.name == namespace;
        }
        let Some(component) = self.get(key).and_then(|live| live.component) else { return false };
        // A workload that could not be read may be the controller.
        let may_be_controller = |other: &ResourceKey| match self.get(other) {
            Some(live) => live.component == Some(Component::Controller),
            None => matches!(other.kind.as_str(), "Deployment" | "StatefulSet"),
        };
        let has_controller =
            self.inventory_keys().any(|other| other.namespace == namespace && may_be_controller(other));
        component.is_installed(&key.kind, key.namespace == namespace, has_controller)
    }

    pub(crate) const fn objects(&self) -> &LiveObjects {
        &self.live
    }

    pub(crate) fn get(&self, key: &ResourceKey) -> Option<&Live> {
        self.live.get(key)
    }

    pub(crate) fn object(&self, key: &ResourceKey) -> Option<&Packed> {
        self.live.get(key).map(|live| &live.object)
    }

    pub(crate) fn end_of_removed_job(&self, key: &ResourceKey) -> Option<JobEnd> {
        self.removed_jobs.get(key).copied()
    }

    /// Returns whether another Application tracks the object.
    pub(crate) fn is_others(&self, key: &ResourceKey) -> bool {
        self.live.get(key).is_some_and(|live| matches!(live.owner, Owner::Other(_)))
    }

    /// Returns the reason why a manifest must not be applied.
    pub(crate) fn denial<'a>(&self, item: &'a ResolvedManifest) -> Option<&'a str> {
        let is_tracked = || self.get(&item.key).is_some_and(|live| live.owner == Owner::Ours);
        item.denied.as_deref().filter(|_| !item.is_permitted_if_tracked || !is_tracked())
    }

    pub(crate) fn inventory(&self) -> &BTreeMap<SharedKey, Arc<str>> {
        &self.inventory
    }

    /// Returns the sorted keys of the inventory.
    pub(crate) fn inventory_keys(&self) -> impl Iterator<Item = &ResourceKey> + Clone {
        self.inventory.keys().map(|key| &**key)
    }

    /// Returns the copy of a key that the cache has, or else a new one.
    pub(crate) fn share_key(&self, key: ResourceKey) -> SharedKey {
        let managed = self.inventory.get_key_value(&key).map(|(shared, _)| shared);
        let known = managed.or_else(|| self.watches(&key).find_map(|watch| watch.requested.get(&key))).cloned();
        known.unwrap_or_else(|| Arc::new(key))
    }

    /// Returns a counter that changes whenever the set of objects to observe may have changed.
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Returns whether the inventory has changed and must be saved, and resets that flag.
    pub(crate) const fn take_inventory_changed(&mut self) -> bool {
        std::mem::replace(&mut self.inventory_changed, false)
    }

    /// Adds resources to the inventory before they are created.
    pub(crate) fn intend(&mut self, keys: impl IntoIterator<Item = ResourceKey>) {
        for key in keys {
            if !self.inventory.contains_key(&key) {
                let key = self.share_key(key);
                self.inventory.insert(key, Arc::default());
                self.version += 1;
                self.inventory_changed = true;
            }
        }
    }

    /// Makes the next comparison include a resource whose object has not changed.
    pub(crate) fn mark_changed(&mut self, key: &ResourceKey) {
        self.changed.insert(key.clone());
    }

    pub(crate) fn take_changed(&mut self) -> BTreeSet<ResourceKey> {
        std::mem::take(&mut self.changed)
    }

    /// Returns the owned objects that have appeared since the last call, although no sync was going to create them.
    pub(crate) fn take_appeared(&mut self) -> BTreeSet<ResourceKey> {
        std::mem::take(&mut self.appeared)
    }

    pub(crate) const fn has_inherited(&self) -> bool {
        self.has_inherited
    }

    /// Returns the live objects that this Application owns, sorted by key.
    pub(crate) fn ours(&self) -> impl Iterator<Item = (&ResourceKey, &Live)> {
        self.live.iter().filter(|(_, live)| live.owner == Owner::Ours).map(|(key, live)| (&**key, live))
    }

    /// Returns the owned objects of one kind, without visiting the others.
    pub(crate) fn ours_of_kind(
        &self,
        group: &'static str,
        kind: &'static str,
    ) -> impl Iterator<Item = (&ResourceKey, &Live)> {
        let first = Arc::new(ResourceKey { group: group.to_owned(), kind: kind.to_owned(), ..ResourceKey::default() });
        let objects = self.live.range::<SharedKey, _>(first..).map(|(key, live)| (&**key, live));
        let objects = objects.take_while(move |(key, _)| key.kind == kind && key.group == group);
        objects.filter(|(_, live)| live.owner == Owner::Ours)
    }

    /// Returns the keys of this Application's hooks that still have a hook finalizer.
    pub(crate) const fn held(&self) -> &BTreeSet<ResourceKey> {
        &self.held
    }

    /// Returns whether an object exists, is absent, or has not been read yet.
    pub(crate) fn find(&self, key: &ResourceKey) -> CacheLookup<'_> {
        self.known(key, self.live.get(key))
    }

    /// Looks up many objects like [`Self::find`], in one pass. The keys must be sorted.
    pub(crate) fn find_all<'a>(
        &'a self,
        keys: impl Iterator<Item = &'a ResourceKey>,
    ) -> impl Iterator<Item = CacheLookup<'a>> {
        self.find_each(keys).map(|(_, lookup)| lookup)
    }

    /// Returns each of the sorted keys with the result of [`Self::find`].
    pub(crate) fn find_each<'a>(
        &'a self,
        keys: impl Iterator<Item = &'a ResourceKey>,
    ) -> impl Iterator<Item = (&'a ResourceKey, CacheLookup<'a>)> {
        let mut seek = seeker(&self.live);
        keys.map(move |key| (key, self.known(key, seek(key))))
    }

    /// Returns the health of each owned object that has one.
    pub(crate) fn our_health(&self) -> impl Iterator<Item = HealthStatus> {
        let assessed = lookup_sorted(&self.live, self.live.keys_with_health()).flatten();
        assessed.filter(|live| live.owner == Owner::Ours).filter_map(|live| Some(live.health.as_ref()?.0.status))
    }

    fn known<'a>(&self, key: &ResourceKey, live: Option<&'a Live>) -> CacheLookup<'a> {
        if self.lost.keys().any(|kind| kind.is_kind_of(key)) {
            return CacheLookup::Unknown;
        }
        if let Some(live) = live {
            return CacheLookup::Live(live);
        }
        let is_absent = self.watches(key).any(|watch| watch.complete && watch.requested.contains(key));
        if is_absent { CacheLookup::Absent } else { CacheLookup::Unknown }
    }

    /// Returns whether the object is known to exist or known to be absent.
    pub(crate) fn knows(&self, key: &ResourceKey) -> bool {
        !matches!(self.find(key), CacheLookup::Unknown)
    }

    /// Returns the watch state of the object's kind. This is called very often, so it avoids allocating a lookup key.
    fn watches(&self, key: &ResourceKey) -> impl Iterator<Item = &Watch> {
        self.kinds.iter().filter(move |(kind, _)| kind.is_kind_of(key)).map(|(_, watch)| watch)
    }

    /// Returns whether the kind has been listed successfully.
    pub(crate) fn knows_kind(&self, kind: &GroupKind) -> bool {
        self.kinds.get(kind).is_some_and(|watch| watch.complete)
    }

    /// Returns the error from the last attempt to list a kind, if it failed.
    pub(crate) fn error(&self, kind: &GroupKind) -> Option<&str> {
        self.kinds.get(kind)?.error.as_deref()
    }

    /// Returns the reason why the objects of a kind are unknown, unless they only await their first list.
    pub(crate) fn unknown_cause(&self, kind: &GroupKind) -> Option<&str> {
        self.error(kind).or_else(|| self.lost.get(kind).map(String::as_str))
    }

    pub(crate) fn has_lost_kind(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Returns a kind of these objects that awaits a demanded list. A lost kind awaits none.
    pub(crate) fn awaited_kind<'a>(&self, mut keys: impl Iterator<Item = &'a ResourceKey>) -> Option<&GroupKind> {
        let is_awaited = |(kind, watch): &(&GroupKind, &Watch)| {
            watch.stale && watch.complete && !watch.nonexistent && !self.lost.contains_key(*kind)
        };
        let awaited: Vec<&GroupKind> = self.kinds.iter().filter(is_awaited).map(|(kind, _)| kind).collect();
        awaited.first()?;
        keys.find_map(|key| awaited.iter().copied().find(|kind| kind.is_kind_of(key)))
    }

    /// Returns whether this object was included in a completed or pending list request.
    pub(crate) fn was_requested(&self, key: &ResourceKey) -> bool {
        self.watches(key).any(|watch| {
            watch.requested.contains(key) || watch.pending.as_ref().is_some_and(|request| request.keys.contains(key))
        })
    }

    /// Registers a list request for a kind and returns its keys. Returns `None` if all `keys` are known, a request is
    /// pending, or the retry is not due.
    pub(crate) fn request(
        &mut self,
        kind: &GroupKind,
        (version, keys): (Option<&str>, &BTreeSet<SharedKey>),
        action: ActionId,
        now: Millis,
    ) -> Option<Vec<ResourceKey>> {
        let watch = self.kinds.entry(kind.clone()).or_default();
        if watch.nonexistent {
            *watch = Watch::default();
        }
        // Another version of a kind can have other fields.
        watch.stale |= watch.pending.is_none() && version.is_some() && version != watch.version.as_deref();
        if watch.complete && !watch.stale && keys.is_subset(&watch.requested) {
            // The objects that could not be read are no longer needed.
            watch.error = None;
            return None;
        }
        if watch.pending.is_some() || now < watch.retry_at {
            return None;
        }
        watch.version = version.map(str::to_owned);
        watch.pending = Some(Request { action, keys: keys.clone(), touched: BTreeSet::new(), is_outdated: false });
        Some(owned_keys(keys).collect())
    }

    /// Returns whether a kind that is or was needed is recorded as not served.
    pub(crate) fn has_absent_kind(&self) -> bool {
        self.kinds.values().any(|watch| watch.nonexistent)
    }

    /// Returns the time at which a failed list request for the kind may be retried.
    pub(crate) fn retry_at(&self, kind: &GroupKind) -> Option<Millis> {
        self.kinds
            .get(kind)
            .filter(|watch| watch.pending.is_none() && watch.error.is_some())
            .map(|watch| watch.retry_at)
    }

    /// Marks one kind, or all kinds, to be listed again. Cached objects stay available until the response arrives.
    pub(crate) fn forget(&mut self, kind: Option<&GroupKind>) {
        self.version += 1;
        for (name, watch) in &mut self.kinds {
            if kind.is_none_or(|kind| kind == name) {
                watch.stale = true;
                watch.retry_at = Millis(0);
            }
        }
    }

    /// Lists all kinds again. Unlike after [`Self::forget`], a list that has already started is not enough.
    pub(crate) fn read_afresh(&mut self) {
        self.forget(None);
        for request in self.kinds.values_mut().filter_map(|watch| watch.pending.as_mut()) {
            request.is_outdated = true;
        }
    }

    /// Lists a kind in place of its watch. If no list has succeeded since the last call, its objects become unknown. They stay
    /// cached, so that a running sync does not take them for deleted.
    pub(crate) fn note_watch_failure(&mut self, kind: &GroupKind, cause: &str) {
        let Some(watch) = self.kinds.get_mut(kind).filter(|watch| !watch.nonexistent) else { return };
        self.version += 1;
        if std::mem::replace(&mut watch.stale, true) && self.lost.insert(kind.clone(), cause.to_owned()).is_none() {
            self.changed.extend(owned_keys(&watch.requested));
            self.changed.extend(owned_keys(self.live.keys().filter(|key| kind.is_kind_of(key))));
        }
    }

    /// Records that a kind which was read before cannot be requested now. No sync then waits for its list.
    pub(crate) fn note_unavailable(&mut self, kind: &GroupKind) {
        if let Some((watch, cause)) = self.kinds.get_mut(kind).zip(self.lost.get(kind)) {
            watch.error.get_or_insert_with(|| cause.clone());
        }
    }

    /// Lists a kind again if it is lost or its list has failed, or if the list of its restarted watch had older objects than the cache.
    pub(crate) fn note_watch_restart(&mut self, kind: &GroupKind) {
        if self.unknown_cause(kind).is_some() || self.contradicted.iter().any(|key| kind.is_kind_of(key)) {
            self.observe_again(kind);
        }
    }

    /// Ends the backoff of the kinds that could not be listed.
    pub(crate) fn retry_failed(&mut self) {
        for watch in self.kinds.values_mut().filter(|watch| watch.error.is_some()) {
            watch.retry_at = Millis(0);
            self.version += 1;
        }
    }

    /// Requests a kind again. The response to a request in progress is discarded, because it may be outdated already.
    pub(crate) fn observe_again(&mut self, kind: &GroupKind) {
        self.forget(Some(kind));
        if let Some(watch) = self.kinds.get_mut(kind) {
            watch.pending = None;
        }
    }

    /// Removes an object from the cache, so that it is read again before it is used.
    pub(crate) fn invalidate(&mut self, key: &ResourceKey) {
        self.version += 1;
        self.live.remove(key);
        if let Some(watch) = self.kinds.get_mut(&GroupKind::of(key)) {
            watch.requested.remove(key);
        }
    }

    /// Replaces the cached objects of a kind with the response to a list request.
    pub(crate) fn observed(
        &mut self,
        kind: &GroupKind,
        action: ActionId,
        objects: Vec<Packed>,
        context: &AssessmentContext<'_>,
    ) {
        let Some(watch) = self.kinds.get_mut(kind) else { return };
        if watch.pending.as_ref().is_none_or(|request| request.action != action) {
            return;
        }
        let Some(mut request) = watch.pending.take() else { return };
        self.version += 1;
        // Unlike `extend`, this leaves the nodes of the set full.
        watch.requested.append(&mut request.keys);
        watch.complete = true;
        watch.stale = request.is_outdated;
        watch.error = None;
        watch.attempts = 0;
        self.lost.remove(kind);
        self.contradicted.retain(|key| !kind.is_kind_of(key));
        let present: BTreeSet<ResourceKey> = objects.iter().map(Packed::key).collect();
        let lost: Vec<ResourceKey> = self
            .live
            .keys()
            .map(|key| &**key)
            .chain(self.inventory_keys())
            .filter(|key| kind.is_kind_of(key) && !present.contains(*key) && !request.touched.contains(*key))
            .cloned()
            .collect();
        self.changed.extend(self.kinds.get(kind).into_iter().flat_map(|watch| owned_keys(&watch.requested)));
        for key in lost {
            self.remove(&key, context);
        }
        for object in objects {
            let key = object.key();
            if !request.touched.contains(&key) || !self.is_outdated(&key, &object) {
                self.store(key, object, context);
            }
        }
    }

    /// Records that listing a kind failed. It is retried with a backoff that doubles from 1 s to 60 s.
    pub(crate) fn failed(&mut self, kind: &GroupKind, action: ActionId, failure: Failure, now: Millis) {
        let Some(watch) = self.kinds.get_mut(kind) else { return };
        if watch.pending.as_ref().is_none_or(|request| request.action != action) {
            return;
        }
        self.version += 1;
        // Mark the requested objects as changed, so that their status shows the error.
        self.changed.extend(watch.pending.take().iter().flat_map(|request| owned_keys(&request.keys)));
        // The watch still works after a single failure, and the caller reports an outage of the whole API server.
        if watch.stale && watch.attempts > 0 && failure.reason != FailureReason::Unavailable {
            self.lost.insert(kind.clone(), failure.message.clone());
        }
        watch.error = Some(failure.message);
        watch.retry_at = now.plus(retries::LIST.delay(watch.attempts));
        watch.attempts = watch.attempts.saturating_add(1);
        self.changed.extend(owned_keys(self.live.keys().filter(|key| kind.is_kind_of(key))));
    }

    /// Records that the API server does not serve a kind, so that its objects are absent.
    pub(crate) fn absent(&mut self, kind: &GroupKind, keys: &BTreeSet<SharedKey>, context: &AssessmentContext<'_>) {
        let watch = self.kinds.entry(kind.clone()).or_default();
        if watch.nonexistent && keys.is_subset(&watch.requested) {
            return;
        }
        *watch = Watch { requested: keys.clone(), complete: true, nonexistent: true, ..Watch::default() };
        self.lost.remove(kind);
        self.changed.extend(owned_keys(keys));
        for key in keys {
            self.remove(key, context);
        }
    }

    /// Returns whether inserting `object` would change nothing. While its kind is being listed, every event counts.
    pub(crate) fn is_current(&self, key: &ResourceKey, object: &Packed) -> bool {
        let is_same = |known: &Live| {
            known.owner == Owner::Ours
                && known.object.resource_version() == object.resource_version()
                && known.object == *object
        };
        self.live.get(key).is_some_and(is_same)
            && !self.contradicted.contains(key)
            && self.watches(key).all(|watch| watch.pending.is_none())
    }

    /// Adds or updates a live object, unless a newer version is cached.
    pub(crate) fn insert(&mut self, object: Packed, context: &AssessmentContext<'_>) {
        let key = object.key();
        if self.is_outdated(&key, &object) {
            self.contradicted.insert(key);
        } else {
            self.touch(&key);
            self.store(key, object, context);
        }
    }

    /// Returns whether the cache has a newer version of the object, or has seen its deletion.
    fn is_outdated(&self, key: &ResourceKey, object: &Packed) -> bool {
        self.gone.get(key).is_some_and(|uid| uid == tracking::uid(object))
            || self.live.get(key).is_some_and(|known| is_older(object, &known.object))
    }

    /// Records a change that the response to a pending list may lack.
    fn touch(&mut self, key: &ResourceKey) {
        self.contradicted.remove(key);
        if let Some(request) = self.kinds.get_mut(&GroupKind::of(key)).and_then(|watch| watch.pending.as_mut()) {
            request.touched.insert(key.clone());
        }
    }

    fn store(&mut self, key: ResourceKey, object: Packed, context: &AssessmentContext<'_>) {
        self.gone.remove(&key);
        self.removed_jobs.remove(&key);
        let owner = tracking::owner(&object, context.tracking_name);
        let parsed = object.parse();
        let (health, facts) = (health::assess(&parsed, context.extension), LiveFacts::of(&parsed));
        let ready = health.as_ref().is_some_and(|(health, _)| health.status == HealthStatus::Healthy);
        let previous = self.live.get(&key);
        let was_ready = ready || previous.is_some_and(|known| known.was_ready);
        let selectors = SelectorHistory::of(&parsed, previous.map(|known| (&known.selectors, || known.object.parse())));
        let shared = self.share_key(key.clone());
        match &owner {
            Owner::Ours => {
                let uid = tracking::uid(&object);
                if !object.is_terminating() && !self.inventory.contains_key(&key) {
                    self.appeared.insert(key.clone());
                }
                self.has_inherited |= object.owner_label().is_none();
                if self.inventory.get(&key).is_none_or(|known| **known != *uid) {
                    // A new inventory key changes the set of objects to observe.
                    self.version += u64::from(self.inventory.insert(Arc::clone(&shared), uid.into()).is_none());
                    self.inventory_changed = true;
                }
            }
            Owner::Other(_) => self.drop_from_inventory(&key),
            Owner::Nobody => {}
        }
        self.changed.insert(key.clone());
        if owner == Owner::Ours && hook::has_hook_finalizer(&object) {
            self.held.insert(key);
        } else {
            self.held.remove(&key);
        }
        self.live.insert(
            shared,
            Live { object, facts, selectors, health, owner, was_ready, component: Component::of(&parsed) },
        );
    }

    /// Assesses the health of all cached objects again, after the health checks have changed.
    pub(crate) fn assess_again(&mut self, context: &AssessmentContext<'_>) {
        self.live.assess_again(|object| health::assess(&object.parse(), context.extension));
    }

    /// Removes a deleted object from the cache, unless `uid` shows that the cached object is a different one.
    pub(crate) fn gone(&mut self, key: &ResourceKey, uid: Option<&str>, context: &AssessmentContext<'_>) {
        let same = self.live.get(key).is_none_or(|live| uid.is_none_or(|uid| tracking::uid(&live.object) == uid));
        if same {
            self.touch(key);
            if self.gone.len() >= GONE_MAX {
                self.gone.clear();
                self.removed_jobs.clear();
            }
            let job = self.live.get(key).filter(|_| is_job(key));
            self.removed_jobs
                .extend(job.map(|job| (key.clone(), JobEnd::of(&job.object).unwrap_or(JobEnd::Interrupted))));
            self.gone.extend(uid.map(|uid| (key.clone(), uid.to_owned())));
            self.remove(key, context);
        }
    }

    /// Removes an object whose last changes no watch has reported. A Job may have finished meanwhile.
    pub(crate) fn vanished(&mut self, key: &ResourceKey, uid: &str, context: &AssessmentContext<'_>) {
        self.gone(key, Some(uid), context);
        if self.end_of_removed_job(key) == Some(JobEnd::Interrupted) {
            self.removed_jobs.remove(key);
        }
    }

    fn remove(&mut self, key: &ResourceKey, context: &AssessmentContext<'_>) {
        self.live.remove(key);
        self.held.remove(key);
        self.changed.insert(key.clone());
        if !context.planned.intends(key) {
            self.drop_from_inventory(key);
        } else if let Some(uid) = self.inventory.get_mut(key) {
            *uid = Arc::default();
        }
    }

    /// Records that this Application no longer manages the object.
    pub(crate) fn drop_from_inventory(&mut self, key: &ResourceKey) {
        if self.inventory.remove(key).is_some() {
            self.inventory_changed = true;
        }
        self.live.disown(key);
    }

    /// Removes the cached objects that are neither owned by this Application nor `needed`.
    pub(crate) fn retain(&mut self, needed: impl Fn(&ResourceKey) -> bool) {
        self.live.retain(|key, live| live.owner == Owner::Ours || needed(key));
    }
}

/// The context needed to determine a live object's owner and health.
pub(crate) struct AssessmentContext<'a> {
    pub(crate) tracking_name: &'a str,
    pub(crate) extension: &'a dyn Extension,
    pub(crate) planned: &'a dyn PlannedWrites,
}

/// The writes that the running operation has planned.
pub(crate) trait PlannedWrites {
    /// Returns whether a task will create this resource, which keeps it in the inventory although it does not exist
    /// yet.
    fn intends(&self, key: &ResourceKey) -> bool;
}

fn owned_keys<'a>(keys: impl IntoIterator<Item = &'a SharedKey>) -> impl Iterator<Item = ResourceKey> {
    keys.into_iter().map(|key| ResourceKey::clone(key))
}

/// Returns whether `object` is an older version of `known`. A `resourceVersion` that is not a number is treated as
/// newer.
fn is_older(object: &Packed, known: &Packed) -> bool {
    let version = |object: &Packed| object.resource_version().parse::<u64>().ok();
    tracking::uid(object) == tracking::uid(known)
        && version(object).zip(version(known)).is_some_and(|(new, old)| new < old)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{extension::NoExtension, prepare::prepare};

    struct NoWrites;

    impl PlannedWrites for NoWrites {
        fn intends(&self, _: &ResourceKey) -> bool {
            false
        }
    }

    #[test]
    fn the_objects_of_a_kind_are_found_among_their_neighbours() {
        let context = AssessmentContext { tracking_name: "shop", extension: &NoExtension, planned: &NoWrites };
        let mut cache = LiveCache::default();
        for api in ["v1", "apps/v1", "apps.example.com/v1"] {
            for kind in ["Secret", "Service", "ServiceAccount"] {
                for (namespace, owner) in [("", "shop"), ("a", "other"), ("b", "shop")] {
                    let object =
                        json!({"apiVersion": api, "kind": kind, "metadata": {"name": "x", "namespace": namespace}});
                    cache.insert(Packed::of(&prepare(&object, &ResourceKey::of(&object), owner)), &context);
                }
            }
        }
        for (group, kind, count) in [("", "Service", 2), ("apps", "Secret", 2), ("apps", "Job", 0)] {
            let found: Vec<&ResourceKey> = cache.ours_of_kind(group, kind).map(|(key, _)| key).collect();
            let expected = cache.ours().map(|(key, _)| key).filter(|key| key.group == group && key.kind == kind);
            assert_eq!(found, expected.collect::<Vec<_>>());
            assert_eq!(found.len(), count);
        }
    }
}
