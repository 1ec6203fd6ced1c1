//! This hub's in-memory copy of the replicated state. It applies committed Raft commands and notifies subscribers of
//! their effects.
//!
//! Readers get a cheap immutable snapshot of the state and need no lock while they use it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use tokio::sync::{broadcast, watch};
use windlass_decide::access::Policy;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Change, Command, Effect, Envelope, Rejection, Reply, State,
    command::ENVELOPE_BYTES_MAX,
    snapshot::{self, SnapshotError},
};
use windlass_model::{
    ids::{Digest, StateRevision},
    resource::{KINDS, Kind},
};
use windlass_protocol::codec;
use windlass_raft::{Replicated, RestoreError, SnapshotSource};

use crate::{
    activity::{Activity, Input},
    events::EventRing,
    recent_writes::RecentWrites,
};

/// Number of applied commands between comparisons of the hubs' state hashes. It must be the same on every hub, so that
/// all of them hash the same state.
pub(crate) const COMPARE_EVERY: u64 = 10_000;
/// Number of effect batches that a subscriber may lag behind. A slower subscriber misses effects and must reread the
/// state.
const EFFECTS_BEHIND_MAX: usize = 4_096;
/// Maximum size of an encoded command result. The bodies of [`windlass_hub_core::command::ENVELOPE_OBJECTS_MAX`]
/// objects need at most twice the maximum command size.
const REPLY_BYTES_MAX: usize = 4 * ENVELOPE_BYTES_MAX;

/// This hub's in-memory copy of the replicated state, which Raft updates.
#[derive(Debug)]
pub struct LiveState {
    /// It has no lock, because a reader with a low CPU priority could otherwise delay Raft and all other readers.
    state: ArcSwap<State>,
    events: Mutex<EventRing>,
    recent_writes: Mutex<RecentWrites>,
    effects: broadcast::Sender<Arc<Vec<Effect>>>,
    revision: watch::Sender<StateRevision>,
    activity: watch::Sender<Activity>,
    /// One notification channel per kind, so that a change wakes only the watches of that kind.
    kinds: BTreeMap<Kind, watch::Sender<()>>,
    /// The newest state that has been selected for the hash comparison between hubs.
    picked: watch::Sender<Option<Arc<State>>>,
    /// The number of applied commands at the last hashed state, and that state's hash.
    hashed: Mutex<Option<(u64, Digest)>>,
    changes_since_snapshot: AtomicU64,
    /// Whether the state version has been raised since the last snapshot.
    has_raised_version: AtomicBool,
    /// Whether this is the private copy of a rehearsal, which only its own commands change.
    is_private: bool,
}

impl Default for LiveState {
    fn default() -> Self {
        Self {
            state: ArcSwap::default(),
            events: Mutex::default(),
            recent_writes: Mutex::default(),
            effects: broadcast::channel(EFFECTS_BEHIND_MAX).0,
            revision: watch::channel(StateRevision::ZERO).0,
            activity: watch::Sender::new(Activity::new()),
            kinds: KINDS.iter().map(|info| (info.kind, watch::channel(()).0)).collect(),
            picked: watch::channel(None).0,
            hashed: Mutex::default(),
            changes_since_snapshot: AtomicU64::new(0),
            has_raised_version: AtomicBool::new(false),
            is_private: false,
        }
    }
}

impl LiveState {
    pub(crate) fn private_copy(state: &Arc<State>) -> Self {
        Self { state: ArcSwap::new(Arc::clone(state)), is_private: true, ..Self::default() }
    }

    /// Replaces the state of a private copy.
    pub(crate) fn replace(&self, state: State) {
        self.state.store(Arc::new(state));
    }

    /// The state as of the newest applied entry.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.state.load_full()
    }

    /// Subscribes to the effects of each applied command. A subscriber that lags behind must reread the state.
    #[must_use]
    pub fn effects(&self) -> broadcast::Receiver<Arc<Vec<Effect>>> {
        self.effects.subscribe()
    }

    /// Returns a receiver for the state's current revision and its changes.
    #[must_use]
    pub fn revision(&self) -> watch::Receiver<StateRevision> {
        if self.is_private {
            // The channel is closed, so that no handler waits for a planner or an agent that the copy does not have.
            return watch::channel(self.state().meta().revision).1;
        }
        self.revision.subscribe()
    }

    pub(crate) fn activity(&self) -> watch::Receiver<Activity> {
        self.activity.subscribe()
    }

    /// Returns a receiver that is notified when objects of `kind` change, or when a change may affect permissions to
    /// read them.
    pub fn changes_of(&self, kind: Kind) -> watch::Receiver<()> {
        self.kinds.get(&kind).map_or_else(|| watch::channel(()).1, watch::Sender::subscribe)
    }

    /// Returns a receiver that is notified whenever a state is selected for the hash comparison between hubs.
    pub fn states_to_hash(&self) -> watch::Receiver<Option<Arc<State>>> {
        self.picked.subscribe()
    }

    /// Removes and returns the state that was last selected for hashing. Removing it frees memory, because an old state
    /// retains the old version of every object that has changed since.
    pub fn take_state_to_hash(&self) -> Option<Arc<State>> {
        let mut taken = None;
        self.picked.send_if_modified(|picked| {
            taken = picked.take();
            false
        });
        taken
    }

    /// Returns the number of applied commands at the last hashed state, and that state's hash.
    #[must_use]
    pub fn hashed(&self) -> Option<(u64, Digest)> {
        *self.hashed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_hashed(&self, applied: u64, hash: Digest) {
        *self.hashed.lock().unwrap_or_else(PoisonError::into_inner) = Some((applied, hash));
    }

    /// Calls `read` with the buffer of recent object changes, which is locked during the call.
    pub fn with_events<T>(&self, read: impl FnOnce(&EventRing) -> T) -> T {
        read(&self.events.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the writes whose Events the leader may not have stored yet, each with its time of day, oldest first.
    #[must_use]
    pub fn recent_writes(&self, now: Millis) -> Vec<(Millis, Change)> {
        self.recent_writes.lock().unwrap_or_else(PoisonError::into_inner).list(now)
    }

    fn publish(&self, state: State, effects: Vec<Effect>) {
        let revision = state.meta().revision;
        let (mut changed, mut concerns_all) = (BTreeSet::new(), false);
        let replaced = {
            let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
            for effect in &effects {
                if let Effect::Object(change) = effect {
                    changed.insert(change.kind());
                    concerns_all |= Policy::is_read_from(&state, &change.key);
                    events.push(change.clone());
                }
            }
            events.advance(state.meta().now, revision);
            // Update the state while the buffer is locked, so that a watch can always start from the revision of a
            // list.
            self.state.swap(Arc::new(state))
        };
        if !effects.is_empty() {
            // Sending only fails if there are no subscribers.
            let _ = self.effects.send(Arc::new(effects));
        }
        self.revision.send_if_modified(|current| std::mem::replace(current, revision) != revision);
        self.wake(|kind| concerns_all || changed.contains(&kind));
        // Freeing the replaced records takes time, for which no reader needs to wait.
        drop(replaced);
    }

    fn wake(&self, is_concerned: impl Fn(Kind) -> bool) {
        self.kinds.iter().filter(|(kind, _)| is_concerned(**kind)).for_each(|(_, watches)| watches.send_replace(()));
    }
}

impl Replicated for LiveState {
    fn apply(&self, index: u64, _term: u64, command: &[u8]) -> Vec<u8> {
        let result = match Envelope::decode(command) {
            Ok(envelope) => {
                let mut state = (*self.state()).clone();
                let applied = state.apply(&envelope);
                if let Err(rejection) = &applied.result {
                    tracing::debug!(index, %rejection, subject = envelope.subject, "command rejected");
                }
                if matches!(envelope.command, Command::RaiseVersion { .. }) && applied.result.is_ok() {
                    self.has_raised_version.store(true, Ordering::Relaxed);
                }
                let compare = state.meta().applied.is_multiple_of(COMPARE_EVERY);
                let input = Input::of(matches!(envelope.command, Command::Tick { .. }), &applied.effects);
                let changes = applied.effects.iter().filter(|effect| matches!(effect, Effect::Object(_))).count();
                self.changes_since_snapshot.fetch_add(u64::try_from(changes).unwrap_or_default(), Ordering::Relaxed);
                let recent_writes = self.recent_writes.lock();
                recent_writes.unwrap_or_else(PoisonError::into_inner).record(&applied.effects, envelope.proposed_at);
                self.publish(state, applied.effects);
                self.activity.send_modify(|activity| activity.record(input));
                if compare {
                    self.picked.send_replace(Some(self.state()));
                }
                applied.result
            }
            // An undecodable command is skipped, so it leaves the state unchanged on every hub.
            Err(error) => {
                tracing::error!(index, %error, "skipping a Raft log entry that cannot be decoded");
                Err(Rejection::Invalid(format!("entry {index} cannot be read: {error}")))
            }
        };
        encode_reply(&result)
    }

    fn is_slow(&self, command: &[u8]) -> bool {
        Envelope::decode(command).is_ok_and(|envelope| match envelope.command {
            // These are frequent, and change only the objects that they name.
            Command::Batch { .. } | Command::Write { .. } | Command::Clock { .. } => false,
            Command::Tick { .. } => self.state().has_unannounced_statuses(),
            _ => true,
        })
    }

    fn changes_since_snapshot(&self) -> u64 {
        self.changes_since_snapshot.load(Ordering::Relaxed)
    }

    fn has_new_rules(&self) -> bool {
        self.has_raised_version.load(Ordering::Relaxed)
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.changes_since_snapshot.store(0, Ordering::Relaxed);
        self.has_raised_version.store(false, Ordering::Relaxed);
        snapshot_source(self.state())
    }

    fn restore(&self, input: &mut dyn Read) -> Result<(), RestoreError> {
        let mut reader = snapshot::Reader::default();
        while let Some(record) = read_record(input)? {
            reader.record(&record).map_err(restore_error)?;
        }
        let state = reader.finish().map_err(restore_error)?;
        self.events.lock().unwrap_or_else(PoisonError::into_inner).restart(state.meta().revision);
        self.changes_since_snapshot.store(0, Ordering::Relaxed);
        self.has_raised_version.store(false, Ordering::Relaxed);
        self.publish(state, Vec::new());
        self.wake(|_| true);
        self.activity.send_modify(|activity| activity.record(Input::Definitions));
        Ok(())
    }
}

/// Returns the digests of the bundles that a snapshot references, without building the state. Blocks while reading
/// `input`.
///
/// # Errors
/// Returns [`RestoreError`] if the snapshot cannot be read.
pub(crate) fn bundles_of_snapshot(input: &mut dyn Read) -> Result<BTreeSet<Digest>, RestoreError> {
    let mut bundles = BTreeSet::new();
    while let Some(record) = read_record(input)? {
        bundles.extend(snapshot::bundles_in(&record).map_err(restore_error)?);
    }
    Ok(bundles)
}

/// Encodes the result of a command for its proposer.
pub(crate) fn encode_reply(result: &Result<Reply, Rejection>) -> Vec<u8> {
    codec::to_bytes(result, REPLY_BYTES_MAX).unwrap_or_else(|_| {
        // Only object bodies can exceed the limit. The write has succeeded, so report it without them.
        let short = result.as_ref().map(|reply| Reply { bodies: Vec::new(), ..reply.clone() }).map_err(Clone::clone);
        codec::to_bytes(&short, REPLY_BYTES_MAX).unwrap_or_default()
    })
}

/// Decodes the result of a command.
///
/// # Errors
/// Returns an error message if `bytes` is not a valid result.
pub(crate) fn decode_reply(bytes: &[u8]) -> Result<Result<Reply, Rejection>, String> {
    codec::from_bytes(bytes, REPLY_BYTES_MAX).map_err(|error| error.to_string())
}

/// Wraps `state` so that it can be written as a Raft snapshot.
pub fn snapshot_source(state: Arc<State>) -> Box<dyn SnapshotSource> {
    Box::new(StateSnapshot(state))
}

struct StateSnapshot(Arc<State>);

impl SnapshotSource for StateSnapshot {
    fn write(self: Box<Self>, out: &mut dyn Write) -> std::io::Result<()> {
        snapshot::write_releasing::<WriteError>(Arc::unwrap_or_clone(self.0), |record| {
            let length = u32::try_from(record.len()).map_err(std::io::Error::other)?;
            out.write_all(&length.to_le_bytes())?;
            out.write_all(&record)?;
            Ok(())
        })
        .map_err(|WriteError(error)| error)
    }
}

struct WriteError(std::io::Error);

impl From<SnapshotError> for WriteError {
    fn from(error: SnapshotError) -> Self {
        Self(std::io::Error::other(error))
    }
}

impl From<std::io::Error> for WriteError {
    fn from(error: std::io::Error) -> Self {
        Self(error)
    }
}

/// Reads the next length-prefixed record of a snapshot. Returns `None` at the end of the input.
fn read_record(input: &mut dyn Read) -> Result<Option<Vec<u8>>, RestoreError> {
    let mut length = [0; 4];
    match input.read(&mut length[..1])? {
        0 => return Ok(None),
        _ => input.read_exact(&mut length[1..])?,
    }
    let length = u32::from_le_bytes(length) as usize;
    if length > snapshot::RECORD_BYTES_MAX {
        let limit = snapshot::RECORD_BYTES_MAX;
        return Err(RestoreError::Malformed(format!(
            "a record of the hub's state is {length} bytes, which exceeds the limit of {limit}"
        )));
    }
    let mut record = vec![0; length];
    input.read_exact(&mut record)?;
    Ok(Some(record))
}

fn restore_error(error: SnapshotError) -> RestoreError {
    match error {
        SnapshotError::TooNew { found, known } => RestoreError::Newer { found, supported: known },
        other => RestoreError::Malformed(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use windlass_formats::time::Millis;
    use windlass_model::{ids::RequestId, resource::Kind};

    use super::*;

    fn envelope(request: u8, command: Command) -> Vec<u8> {
        let envelope = Envelope {
            request: RequestId([request; 16]),
            subject: "test".to_owned(),
            source: "test".to_owned(),
            proposed_at: Millis::from_secs(1),
            preconditions: Vec::new(),
            command,
        };
        codec::to_bytes(&envelope, ENVELOPE_BYTES_MAX).unwrap()
    }

    fn bootstrap() -> Command {
        let uids = ["a", "b", "c"].map(str::to_owned).to_vec();
        Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids }
    }

    #[test]
    fn a_snapshot_restores_to_the_same_state() {
        let live = LiveState::default();
        decode_reply(&live.apply(1, 1, &envelope(1, bootstrap()))).unwrap().unwrap();
        let mut file = Vec::new();
        live.snapshot().write(&mut file).unwrap();

        let other = LiveState::default();
        other.restore(&mut file.as_slice()).unwrap();
        assert_eq!(snapshot::hash(&live.state()), snapshot::hash(&other.state()));
        assert_eq!(other.state().objects(Kind::Namespace, None).count(), 2);

        let cut = file.len() - 3;
        assert!(LiveState::default().restore(&mut &file[..cut]).is_err());
    }

    #[test]
    fn an_unreadable_entry_is_rejected_and_changes_nothing() {
        let live = LiveState::default();
        let before = snapshot::hash(&live.state());
        assert!(decode_reply(&live.apply(1, 1, b"poison")).unwrap().is_err());
        assert_eq!(snapshot::hash(&live.state()), before);
    }
}
