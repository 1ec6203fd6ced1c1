//! A bounded buffer of recent object changes for API watches, which never read the Raft log. A watch that starts before
//! the oldest buffered change gets [`Gone`].
//!
//! The newest changes are kept whole, because every watch reads them. In older ones, a replaced revision shares its unchanged
//! parts with the revision before it, or with the next one if the buffer does not reach back that far.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_hub_core::{Change, ChangeType, ObjectKey, ObjectRecord, state::KeptRevision};
use windlass_model::{ids::StateRevision, resource::Kind};

/// Maximum number of buffered changes per kind. Every Application of the largest supported fleet can change once before
/// a slow watch has to relist.
pub const EVENTS_PER_KIND_MAX: usize = 100_000;
/// Maximum total size of the buffered objects per kind. It limits memory use when objects are large.
pub const EVENT_BYTES_PER_KIND_MAX: usize = 64 * 1024 * 1024;
/// How long a change is kept, as in Kubernetes. With only the limits above, a small hub would grow to the size of the largest.
const HISTORY_TIME: Millis = Millis::from_secs(300);
/// The size per kind below which no change expires, so that a client can resume the watch of a quiet kind at any time.
const HISTORY_BYTES_MIN: usize = 4 * 1024 * 1024;
/// The resolution with which the age of a change is known.
const MARK_INTERVAL: Millis = Millis::from_secs(10);
/// Maximum total size of the objects in the changes that are kept whole, per kind.
const WHOLE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A bounded buffer of recent object changes for each kind, ordered by revision.
#[derive(Debug, Default)]
pub struct EventRing {
    kinds: BTreeMap<Kind, Ring>,
    /// The revision at which the buffer was last reset. Changes up to this revision are not available.
    started: StateRevision,
    /// The state's revision at recent times, oldest first.
    marks: VecDeque<(Millis, StateRevision)>,
}

#[derive(Debug, Default)]
struct Ring {
    older: VecDeque<OlderChange>,
    newest: VecDeque<Arc<Change>>,
    /// The size of all changes, as if they were whole.
    bytes: usize,
    newest_bytes: usize,
    /// Revision of the newest change that was evicted from the buffer.
    dropped: StateRevision,
}

#[derive(Debug)]
struct OlderChange {
    change: ChangeType,
    key: ObjectKey,
    revision: StateRevision,
    object: KeptRevision,
    previous: Option<KeptRevision>,
    bytes: usize,
}

impl OlderChange {
    fn restore(&self) -> Option<Arc<Change>> {
        let previous = match &self.previous {
            Some(previous) => Some(previous.restore()?),
            None => None,
        };
        let (key, object) = (self.key.clone(), self.object.restore()?);
        Some(Arc::new(Change { change: self.change, key, revision: self.revision, object, previous }))
    }
}

impl Ring {
    /// Evicts the oldest changes for as long as `is_surplus` accepts the ring and the revision of its oldest change.
    fn evict(&mut self, is_surplus: impl Fn(&Self, StateRevision) -> bool) {
        while self.older.front().is_some_and(|oldest| is_surplus(self, oldest.revision))
            && let Some(oldest) = self.older.pop_front()
        {
            self.bytes -= oldest.bytes;
            self.dropped = oldest.revision;
        }
    }

    fn push_older(&mut self, change: &Change) {
        let (key, object) = (change.key.clone(), Arc::clone(&change.object).into());
        let previous = change.previous.as_ref().map(|previous| self.share_replaced(previous, &object));
        let (revision, bytes) = (change.revision, size(change));
        self.older.push_back(OlderChange { change: change.change, key, revision, object, previous, bytes });
    }

    /// Shrinks a replaced revision in the change that created it, and returns it. A current revision is never shrunk,
    /// because the state keeps it whole anyway.
    fn share_replaced(&mut self, replaced: &Arc<ObjectRecord>, next: &KeptRevision) -> KeptRevision {
        let whole = KeptRevision::from(Arc::clone(replaced));
        let position = self.older.partition_point(|change| change.revision < replaced.revision);
        let Some(origin) = self.older.get_mut(position).filter(|origin| origin.object.is(replaced)) else {
            return whole.sharing_with(next).unwrap_or(whole);
        };
        origin.object = origin.previous.as_ref().and_then(|earlier| whole.sharing_with(earlier)).unwrap_or(whole);
        origin.object.clone()
    }
}

/// The error for a watch whose start revision is no longer buffered. The client must relist (HTTP 410).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too old resource version: {asked} ({oldest})")]
pub struct Gone {
    pub asked: StateRevision,
    /// The oldest revision from which a watch can start.
    pub oldest: StateRevision,
}

impl EventRing {
    pub fn push(&mut self, change: Change) {
        let ring = self.kinds.entry(change.kind()).or_default();
        ring.bytes += size(&change);
        ring.newest_bytes += size(&change);
        ring.newest.push_back(Arc::new(change));
        while ring.newest_bytes > WHOLE_BYTES_MAX {
            let Some(change) = ring.newest.pop_front() else { break };
            ring.newest_bytes -= size(&change);
            ring.push_older(&change);
        }
        ring.evict(|ring, _| {
            ring.older.len() + ring.newest.len() > EVENTS_PER_KIND_MAX || ring.bytes > EVENT_BYTES_PER_KIND_MAX
        });
    }

    /// Notes that the state has `revision` at the time `now`, and evicts the changes that have expired.
    pub fn advance(&mut self, now: Millis, revision: StateRevision) {
        if self.marks.back().is_none_or(|(time, _)| now.since(*time) >= MARK_INTERVAL) {
            self.marks.push_back((now, revision));
        }
        while let Some((_, expired)) = self.marks.pop_front_if(|(time, _)| now.since(*time) >= HISTORY_TIME) {
            for ring in self.kinds.values_mut() {
                ring.evict(|ring, oldest| oldest <= expired && ring.bytes > HISTORY_BYTES_MIN);
            }
        }
    }

    /// Clears the buffer after the state has been replaced by a snapshot at `revision`.
    pub fn restart(&mut self, revision: StateRevision) {
        self.kinds.clear();
        self.marks.clear();
        self.started = revision;
    }

    /// Returns up to `limit` changes of `kind` after `revision`, oldest first.
    ///
    /// # Errors
    /// Returns [`Gone`] if some of those changes have already been evicted.
    pub fn after(&self, kind: Kind, revision: StateRevision, limit: usize) -> Result<Vec<Arc<Change>>, Gone> {
        let oldest = self.kinds.get(&kind).map_or(self.started, |ring| ring.dropped.max(self.started));
        if revision < oldest {
            return Err(Gone { asked: revision, oldest });
        }
        let Some(ring) = self.kinds.get(&kind) else { return Ok(Vec::new()) };
        let older = ring.older.range(ring.older.partition_point(|change| change.revision <= revision)..);
        let newest = ring.newest.range(ring.newest.partition_point(|change| change.revision <= revision)..);
        let changes = older.map(OlderChange::restore).chain(newest.cloned().map(Some));
        changes.take(limit).collect::<Option<_>>().ok_or(Gone { asked: revision, oldest })
    }
}

fn size(change: &Change) -> usize {
    change.object.body.size() + change.previous.as_ref().map_or(0, |previous| previous.body.size()) + 256
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_formats::json::Json;
    use windlass_hub_core::{
        Command, Effect, Envelope, State,
        command::{SessionChange, Write},
    };
    use windlass_model::ids::RequestId;

    use super::*;

    fn change(revision: u64, bytes: usize) -> Change {
        let record = ObjectRecord {
            known: windlass_hub_core::state::ParsedFields::default(),
            uid: String::new(),
            revision: StateRevision(revision),
            generation: 1,
            labels: Arc::default(),
            owners: Arc::default(),
            deleting: false,
            body: "x".repeat(bytes).into(),
            sealed: None,
        };
        Change {
            change: ChangeType::Added,
            key: ObjectKey::new(Kind::ConfigMap, "default", "a"),
            revision: StateRevision(revision),
            object: Arc::new(record),
            previous: None,
        }
    }

    #[test]
    fn changes_are_ordered_and_old_ones_are_evicted() {
        let mut ring = EventRing::default();
        for revision in 1..=5 {
            ring.push(change(revision, EVENT_BYTES_PER_KIND_MAX / 3));
        }
        let after = |revision| ring.after(Kind::ConfigMap, StateRevision(revision), 10);
        assert_eq!(after(1), Err(Gone { asked: StateRevision(1), oldest: StateRevision(3) }));
        let revisions: Vec<u64> = after(3).unwrap().iter().map(|change| change.revision.0).collect();
        assert_eq!(revisions, [4, 5]);
        assert!(after(5).unwrap().is_empty());
    }

    #[test]
    fn changes_expire_after_five_minutes_except_for_the_newest() {
        const BYTES: usize = 100_000;
        let mut ring = EventRing::default();
        let kept = |ring: &EventRing| ring.kinds[&Kind::ConfigMap].bytes / (BYTES + 256);
        for second in 1..=600 {
            ring.push(change(second, BYTES));
            ring.advance(Millis::from_secs(second), StateRevision(second));
        }
        assert!((300..=310).contains(&kept(&ring)), "{} changes", kept(&ring));
        assert_eq!(ring.after(Kind::ConfigMap, StateRevision(300), usize::MAX).unwrap().len(), 300);
        assert!(ring.after(Kind::ConfigMap, StateRevision(280), 1).is_err());

        (601..=2_000).for_each(|second| ring.advance(Millis::from_secs(second), StateRevision(600)));
        assert_eq!(kept(&ring), HISTORY_BYTES_MIN / (BYTES + 256));
    }

    #[test]
    fn older_changes_share_their_unchanged_parts_and_are_read_as_they_were() {
        let (mut state, mut ring, mut changes) = (State::default(), EventRing::default(), Vec::new());
        let mut apply = |number: u128, command: Command| {
            let (request, subject, source) = (RequestId(number.to_be_bytes()), "hub".to_owned(), "test".to_owned());
            let envelope =
                Envelope { request, subject, source, proposed_at: Millis(1), preconditions: Vec::new(), command };
            let applied = state.apply(&envelope);
            applied.result.unwrap();
            for effect in applied.effects {
                match effect {
                    Effect::Object(change) if change.kind() == Kind::Cluster => changes.push(change),
                    _ => {}
                }
            }
        };
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        apply(0, Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids });
        let metadata = json!({"name": "east", "annotations": {"note": "n".repeat(10_000)}});
        let body = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata}).to_string();
        let key = ObjectKey::new(Kind::Cluster, "", "east");
        apply(1, Command::Write { writes: vec![Write::Create { key, uid: "east".to_owned(), body, sealed: None }] });
        for number in 2..300_u128 {
            let facts = Json(json!({"apiVersions": "v".repeat(10_000), "nodes": number.to_string()}));
            let sessions = vec![SessionChange::Facts { cluster: "east".to_owned(), facts }];
            apply(number, Command::Batch { hub: 1, sessions, receipts: Vec::new() });
        }
        changes.iter().for_each(|change| ring.push(change.clone()));
        let read = ring.after(Kind::Cluster, StateRevision::ZERO, usize::MAX).unwrap();
        assert!(read.iter().map(|change| &**change).eq(&changes));
        let older = &ring.kinds[&Kind::Cluster].older;
        let bytes: usize = older.iter().map(|change| change.object.own_bytes()).sum();
        assert!(older.len() > 200 && bytes < older.len() * 1_000, "{} revisions keep {bytes} bytes", older.len());

        // In a large fleet, the buffer has only one change of most objects.
        let (mut ring, single) = (EventRing::default(), || changes.iter().step_by(2));
        single().for_each(|change| ring.push(change.clone()));
        let read = ring.after(Kind::Cluster, StateRevision::ZERO, usize::MAX).unwrap();
        assert!(read.iter().map(|change| &**change).eq(single()));
        let older = &ring.kinds[&Kind::Cluster].older;
        let bytes: usize =
            older.iter().filter_map(|change| change.previous.as_ref()).map(KeptRevision::own_bytes).sum();
        assert!(older.len() > 50 && bytes < older.len() * 1_000, "{} revisions keep {bytes} bytes", older.len());

        // The chain of revisions starts with one that is not in the buffer.
        let mut ring = EventRing::default();
        changes[9..].iter().for_each(|change| ring.push(change.clone()));
        let read = ring.after(Kind::Cluster, StateRevision::ZERO, usize::MAX).unwrap();
        assert!(read.iter().map(|change| &**change).eq(&changes[9..]));
    }

    #[test]
    fn a_restored_state_starts_a_new_ring() {
        let mut ring = EventRing::default();
        ring.push(change(1, 1));
        ring.restart(StateRevision(10));
        assert!(ring.after(Kind::ConfigMap, StateRevision(9), 1).is_err());
        assert!(ring.after(Kind::ConfigMap, StateRevision(10), 1).unwrap().is_empty());
    }
}
