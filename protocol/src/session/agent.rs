//! The agent side of a session. It reports the agent's generation, fetches the blobs that a delta needs, and then emits
//! one checkpoint.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{SessionError, assembly::Assembly};
use crate::{
    codec,
    handshake::{self, NegotiatedProtocol},
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, ReceiptSeq},
    message::{
        AgentControl, Assignment, BlobReply, BlobRequest, BundleIndex, Delta, Dismissal, GoAway, Hello, HubControl,
        ReceiptReply, Retry, Tombstone, WANT_MAX,
    },
    rules::{RULES_BYTES_MAX, RulesDocument},
    time::Millis,
};

/// The delay before the agent requests a new delta, after the last one was outdated or referenced an unavailable blob.
const UNAVAILABLE_WAIT: Millis = Millis(2_000);
/// The maximum number of assignments in one delta. A cluster has at most 1,000, so this leaves room to replace them
/// all.
const DELTA_ASSIGNMENTS_MAX: usize = 4_000;

/// An action that the caller of [`AgentSession::poll`] must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentAction {
    /// Send this message on the control stream.
    Control(AgentControl),
    /// Send this request on the blob stream.
    Blobs(BlobRequest),
    /// The hub has admitted this agent.
    Connected {
        /// The node ID of the hub.
        hub: u64,
        /// The negotiated protocol version and capabilities.
        agreed: NegotiatedProtocol,
    },
    /// Read this blob from disk and pass it to [`AgentSession::handle_loaded`].
    Load(Digest),
    /// Check which of these blobs are missing from disk and pass them to [`AgentSession::handle_missing`].
    Lookup(Vec<Digest>),
    /// Write this blob to disk. It does not need to be durable until the next [`Self::Checkpoint`].
    Store { digest: Digest, content: Vec<u8> },
    /// Make this change and all stored blobs durable, then call [`AgentSession::handle_checkpointed`].
    Checkpoint(DesiredChange),
    /// Compare an Application with the live state again.
    Refresh {
        application: NamespacedName,
        /// Whether to also clear the API discovery cache.
        hard: bool,
    },
    /// Store this renewed certificate chain (PEM).
    Certificate(String),
    /// Replace the trusted root certificates and the hub addresses.
    Trust {
        /// The root certificates, in PEM format.
        roots: String,
        /// The hub addresses, as `host:port`.
        hubs: Vec<String>,
    },
    /// Store these rules durably and apply them before performing any later action.
    Rules(RulesDocument),
    /// The hub reported its wall-clock time.
    Time(Millis),
    /// Discard the status reports up to this number, because the hub has committed them.
    Committed(ReceiptSeq),
    /// The hub could not commit the status reports. Resend them later.
    Busy,
    /// Disconnect and connect to another hub.
    Leave(GoAway),
    /// The hub refused or closed the session, with a typed reason.
    Dismissed(Dismissal),
    /// The hub refused to admit this agent.
    Refused {
        reason: String,
        /// Whether a retry can succeed.
        retry: Retry,
    },
}

/// A change of the desired state for which the agent has fetched all required blobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredChange {
    /// The epoch that generation `to` belongs to.
    pub epoch: Epoch,
    /// The agent's generation after the change.
    pub to: Generation,
    /// New and changed assignments.
    pub assignments: BTreeMap<NamespacedName, Assignment>,
    /// The assignments to delete.
    pub tombstones: Vec<Tombstone>,
    /// The names of all assignments in this epoch, or `None` for an incremental change.
    pub known: Option<BTreeSet<NamespacedName>>,
    /// The digests of the indexes and manifests that the change needs, except for bundles that this session has already
    /// checkpointed.
    pub content: BTreeSet<Digest>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    AwaitHello,
    Ready,
    Ended,
}

/// The state machine for the agent side of a session.
#[derive(Debug)]
pub struct AgentSession {
    hello: Hello,
    phase: Phase,
    have: (Epoch, Generation),
    /// The merged parts of a delta that is still being received.
    parts: Option<Delta>,
    /// A complete delta whose content is being fetched.
    pending: Option<Fetch>,
    checkpointing: bool,
    /// The bundles that this session has checkpointed for each Application. They stay on disk while the assignment
    /// references them. If one turns out to be corrupted, the agent starts a new session.
    held: BTreeMap<NamespacedName, BTreeSet<Digest>>,
    assembly: Assembly,
    /// The rules document that is being received.
    rules: Assembly,
    /// The number of outstanding blob responses for an abandoned delta. They arrive before any others and are
    /// discarded.
    abandoned: usize,
    retry_at: Option<Millis>,
    now: Millis,
    actions: VecDeque<AgentAction>,
}

#[derive(Debug, Default)]
struct Fetch {
    change: DesiredChange,
    indexes_open: BTreeSet<Digest>,
    indexes_done: BTreeSet<Digest>,
    sealed: BTreeSet<Digest>,
    lookups: usize,
    want: VecDeque<Digest>,
    asked: BTreeSet<Digest>,
}

impl AgentSession {
    /// Creates a session for a new connection. `epoch` and `generation` identify the desired state on the agent's disk.
    #[must_use]
    pub fn new(hello: Hello, incarnation: Incarnation, epoch: Epoch, generation: Generation) -> Self {
        let actions = VecDeque::from([AgentAction::Control(AgentControl::Hello { hello: hello.clone(), incarnation })]);
        Self {
            hello,
            phase: Phase::AwaitHello,
            have: (epoch, generation),
            parts: None,
            pending: None,
            checkpointing: false,
            held: BTreeMap::new(),
            assembly: Assembly::default(),
            rules: Assembly::default(),
            abandoned: 0,
            retry_at: None,
            now: Millis::default(),
            actions,
        }
    }

    /// Returns the next action to perform, or `None` if there is none.
    pub fn poll(&mut self) -> Option<AgentAction> {
        self.actions.pop_front()
    }

    /// Returns the time at which [`Self::handle_timeout`] must be called, if a timer is running.
    #[must_use]
    pub const fn poll_timeout(&self) -> Option<Millis> {
        self.retry_at
    }

    /// Advances the session's clock, and requests a new delta if the retry timer has expired.
    pub fn handle_timeout(&mut self, now: Millis) {
        self.now = self.now.max(now);
        if self.retry_at.is_some_and(|at| at <= self.now) {
            self.retry_at = None;
            self.send_have();
        }
    }

    /// Handles a message from the hub on the control stream.
    ///
    /// # Errors
    /// Fails if the hub violates the protocol.
    pub fn handle_control(&mut self, message: HubControl) -> Result<(), SessionError> {
        if let HubControl::Refused { reason, retry } = message {
            self.phase = Phase::Ended;
            self.actions.push_back(AgentAction::Refused { reason, retry });
            return Ok(());
        }
        if let HubControl::Dismissed(dismissal) = message {
            self.phase = Phase::Ended;
            self.actions.push_back(AgentAction::Dismissed(dismissal));
            return Ok(());
        }
        if self.phase == Phase::AwaitHello {
            let HubControl::Hello { hello, hub, epoch: _ } = message else {
                return Err(SessionError::Unexpected {
                    message: "control message",
                    phase: "waiting for the hub's handshake message",
                });
            };
            let agreed = handshake::negotiate_protocol(&self.hello, &hello)?;
            self.phase = Phase::Ready;
            self.actions.push_back(AgentAction::Connected { hub, agreed });
            self.send_have();
            return Ok(());
        }
        if self.phase == Phase::Ended {
            return Ok(());
        }
        match message {
            HubControl::Hello { .. } | HubControl::Refused { .. } | HubControl::Dismissed(_) => {
                Err(SessionError::Unexpected { message: "hello", phase: "the session is already established" })
            }
            HubControl::Desired(delta) => self.handle_delta(delta),
            HubControl::GoAway { reason } => {
                self.actions.push_back(AgentAction::Leave(reason));
                Ok(())
            }
            HubControl::Certificate { chain } => {
                self.actions.push_back(AgentAction::Certificate(chain));
                Ok(())
            }
            HubControl::Trust { roots, hubs } => {
                self.actions.push_back(AgentAction::Trust { roots, hubs });
                Ok(())
            }
            HubControl::Refresh { application, hard } => {
                self.actions.push_back(AgentAction::Refresh { application, hard });
                Ok(())
            }
            HubControl::Rules { digest, offset, total, content } => self.handle_rules(digest, offset, total, content),
            HubControl::Compressed { .. } | HubControl::Bandwidth(_) => Err(super::NOT_NEGOTIATED),
            HubControl::Time { now } => {
                self.actions.push_back(AgentAction::Time(now));
                Ok(())
            }
        }
    }

    fn handle_rules(&mut self, digest: Digest, offset: u64, total: u64, content: Vec<u8>) -> Result<(), SessionError> {
        let limit = RULES_BYTES_MAX as u64;
        if total > limit {
            return Err(SessionError::TooLarge { what: "rules", size: total, limit });
        }
        let Some((digest, content)) = self.rules.add(digest, offset, total, content)? else { return Ok(()) };
        let rules = RulesDocument::new(content);
        if rules.digest != digest {
            return Err(SessionError::WrongContent(digest));
        }
        self.actions.push_back(AgentAction::Rules(rules));
        Ok(())
    }

    fn handle_delta(&mut self, delta: Delta) -> Result<(), SessionError> {
        if self.pending.is_some() {
            return Err(SessionError::Unexpected {
                message: "delta",
                phase: "the manifests of the previous update are still being fetched",
            });
        }
        let whole = match self.parts.take() {
            None => delta,
            Some(mut whole) => {
                if (whole.epoch, whole.from, whole.to) != (delta.epoch, delta.from, delta.to) {
                    return Err(SessionError::OutOfOrder { what: "delta" });
                }
                whole.assignments.extend(delta.assignments);
                whole.tombstones.extend(delta.tombstones);
                if let Some(known) = delta.known {
                    whole.known.get_or_insert_default().extend(known);
                }
                whole.complete = delta.complete;
                whole
            }
        };
        let size = whole.assignments.len();
        if size > DELTA_ASSIGNMENTS_MAX {
            let limit = DELTA_ASSIGNMENTS_MAX as u64;
            return Err(SessionError::TooLarge { what: "delta's assignment list", size: size as u64, limit });
        }
        if !whole.complete {
            self.parts = Some(whole);
            return Ok(());
        }
        let older = (whole.epoch, whole.to) < self.have;
        let applies_here = whole.known.is_some() || (whole.epoch, whole.from) == self.have;
        if older || !applies_here {
            // The delta is a late response to an earlier `Have`, or the hub lags behind. Resend `Have` after a delay,
            // to avoid a tight loop.
            self.retry_at = Some(self.now.plus(UNAVAILABLE_WAIT));
            return Ok(());
        }
        self.begin(whole);
        Ok(())
    }

    fn begin(&mut self, delta: Delta) {
        let mut fetch = Fetch {
            change: DesiredChange {
                epoch: delta.epoch,
                to: delta.to,
                assignments: BTreeMap::new(),
                tombstones: delta.tombstones,
                known: delta.known.map(|known| known.into_iter().collect()),
                content: BTreeSet::new(),
            },
            ..Fetch::default()
        };
        for assignment in delta.assignments {
            let held = self.held.get(&assignment.application);
            for bundle in bundles(&assignment) {
                let is_held = held.is_some_and(|held| held.contains(&bundle));
                if !is_held && fetch.indexes_open.insert(bundle) {
                    self.actions.push_back(AgentAction::Load(bundle));
                }
            }
            fetch.change.assignments.insert(assignment.application.clone(), assignment);
        }
        self.pending = Some(fetch);
        self.advance();
    }

    /// Handles the result of [`AgentAction::Load`]. `None` means that the blob is not on disk.
    ///
    /// # Errors
    /// Fails if the blob is not a valid bundle index. The caller should then delete it.
    pub fn handle_loaded(&mut self, digest: Digest, content: Option<&[u8]>) -> Result<(), SessionError> {
        let Some(fetch) = &mut self.pending else { return Ok(()) };
        match content {
            Some(content) => self.index(digest, content)?,
            None => fetch.want.push_back(digest),
        }
        self.advance();
        Ok(())
    }

    /// Handles the result of [`AgentAction::Lookup`]: the blobs that are not on disk.
    pub fn handle_missing(&mut self, missing: Vec<Digest>) {
        let Some(fetch) = &mut self.pending else { return };
        fetch.lookups = fetch.lookups.saturating_sub(1);
        fetch.want.extend(missing);
        self.advance();
    }

    /// Handles a frame on the blob stream.
    ///
    /// # Errors
    /// Fails if the blob was not requested, is too large, or does not match its digest.
    pub fn handle_blob(&mut self, reply: BlobReply) -> Result<(), SessionError> {
        if self.abandoned > 0 {
            let is_last = match &reply {
                BlobReply::Chunk { offset, total, content, .. } => {
                    offset.saturating_add(content.len() as u64) >= *total
                }
                BlobReply::Unavailable { .. } => true,
            };
            self.abandoned -= usize::from(is_last);
            return Ok(());
        }
        let (digest, offset, total, content) = match reply {
            BlobReply::Chunk { digest, offset, total, content } => (digest, offset, total, content),
            BlobReply::Unavailable { digest } => {
                return self.unavailable(digest);
            }
        };
        let asked = self.pending.as_ref().is_some_and(|fetch| fetch.asked.contains(&digest));
        if !asked {
            return Err(SessionError::Unexpected {
                message: "blob",
                phase: "the agent has not requested that manifest",
            });
        }
        let Some((digest, content)) = self.assembly.add(digest, offset, total, content)? else { return Ok(()) };
        let Some(fetch) = &mut self.pending else { return Ok(()) };
        fetch.asked.remove(&digest);
        // Only the hub has the key to verify a Secret's digest. The frame checksum still protects the transfer.
        if !fetch.sealed.contains(&digest) && Digest::of(&content) != digest {
            return Err(SessionError::WrongContent(digest));
        }
        if fetch.indexes_open.contains(&digest) {
            self.index(digest, &content)?;
        }
        self.actions.push_back(AgentAction::Store { digest, content });
        self.advance();
        Ok(())
    }

    fn unavailable(&mut self, digest: Digest) -> Result<(), SessionError> {
        let Some(fetch) = &self.pending else { return Ok(()) };
        if !fetch.asked.contains(&digest) {
            return Err(SessionError::Unexpected {
                message: "blob response",
                phase: "the agent has not requested that manifest",
            });
        }
        // The hub's desired state changed while this delta was in transit, so start again from the state on disk.
        self.abandoned = fetch.asked.len().saturating_sub(1);
        self.pending = None;
        self.assembly = Assembly::default();
        self.retry_at = Some(self.now.plus(UNAVAILABLE_WAIT));
        Ok(())
    }

    fn index(&mut self, digest: Digest, content: &[u8]) -> Result<(), SessionError> {
        let Some(fetch) = &mut self.pending else { return Ok(()) };
        if !fetch.indexes_open.remove(&digest) {
            return Ok(());
        }
        fetch.indexes_done.insert(digest);
        let decoded = codec::from_bytes::<BundleIndex>(content, super::BLOB_BYTES_MAX);
        let BundleIndex::V1 { resources } =
            decoded.map_err(|error| SessionError::BadIndex { digest, message: error.to_string() })?;
        let mut lookup = Vec::new();
        for resource in resources {
            if resource.sealed {
                fetch.sealed.insert(resource.digest);
            }
            if fetch.change.content.insert(resource.digest) {
                lookup.push(resource.digest);
            }
        }
        if !lookup.is_empty() {
            fetch.lookups += 1;
            self.actions.push_back(AgentAction::Lookup(lookup));
        }
        Ok(())
    }

    /// Requests the next batch of blobs, or emits the checkpoint if none is missing.
    fn advance(&mut self) {
        let Some(fetch) = &mut self.pending else { return };
        if self.checkpointing || !fetch.asked.is_empty() {
            return;
        }
        if !fetch.want.is_empty() {
            let count = fetch.want.len().min(WANT_MAX);
            let digests: Vec<Digest> = fetch.want.drain(..count).collect();
            fetch.asked.extend(digests.iter().copied());
            self.actions.push_back(AgentAction::Blobs(BlobRequest::Want { digests }));
            return;
        }
        if fetch.indexes_open.is_empty() && fetch.lookups == 0 {
            fetch.change.content.extend(fetch.indexes_done.iter().copied());
            self.checkpointing = true;
            self.actions.push_back(AgentAction::Checkpoint(fetch.change.clone()));
        }
    }

    /// Acknowledges the new generation to the hub. Call this once the change in [`AgentAction::Checkpoint`] is durable.
    pub fn handle_checkpointed(&mut self) {
        let Some(fetch) = self.pending.take() else { return };
        self.checkpointing = false;
        self.have = (fetch.change.epoch, fetch.change.to);
        for tombstone in &fetch.change.tombstones {
            self.held.remove(&tombstone.application);
        }
        let assignments = fetch.change.assignments.into_iter();
        self.held.extend(assignments.map(|(application, assignment)| (application, bundles(&assignment).collect())));
        self.send_have();
    }

    /// Handles a frame on the status report stream.
    pub fn handle_receipt_reply(&mut self, reply: &ReceiptReply) {
        self.actions.push_back(match reply {
            ReceiptReply::Committed { up_to } => AgentAction::Committed(*up_to),
            ReceiptReply::Busy => AgentAction::Busy,
        });
    }

    fn send_have(&mut self) {
        let (epoch, generation) = self.have;
        self.actions.push_back(AgentAction::Control(AgentControl::Have { epoch, generation }));
    }
}

/// Returns the digests of the bundles that an assignment needs on disk.
fn bundles(assignment: &Assignment) -> impl Iterator<Item = Digest> {
    let operation = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
    let named = [assignment.target.as_ref(), assignment.released.as_ref(), operation];
    named.into_iter().flatten().map(|bundle| bundle.digest)
}
