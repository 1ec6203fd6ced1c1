//! The agent side of a session. It reports the agent's generation, fetches the blobs that a delta needs, and emits
//! checkpoints.

mod fetch;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, ReceiptSeq};

pub use self::fetch::DownloadStart;
use super::{
    SessionError,
    assembly::Assembly,
    downloads::{DownloadingApplication, Downloads},
    transfer::{TransferAction, Transfers},
};
use crate::{
    handshake::{self, NegotiatedProtocol, PeerRole},
    message::{
        AgentControl, Assignment, AttachedBlob, Delta, Dismissal, GoAway, Hello, HubControl, ReceiptReply, Retry,
        Tombstone,
    },
    rules::{RULES_BYTES_MAX, RulesDocument},
};

/// The delay before the agent requests a new delta, after the last one was outdated or referenced an unavailable blob.
const UNAVAILABLE_WAIT: Millis = Millis(2_000);
/// The maximum number of assignments in one delta. A cluster has at most 1,000, so this leaves room to replace them
/// all.
const DELTA_ASSIGNMENTS_MAX: usize = 4_000;
/// The error for a blob that the agent has not requested.
pub(super) const UNREQUESTED_BLOB: SessionError =
    SessionError::Unexpected { message: "blob", phase: "the agent has not requested that manifest" };

/// An action that the caller of [`AgentSession::poll`] must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentAction {
    /// Send this message on the control stream.
    Control(AgentControl),
    /// Perform this step of a resumable transfer.
    Transfer(TransferAction),
    /// The hub has admitted this agent.
    Connected {
        /// The node ID of the hub.
        hub: u64,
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
    /// The generation that the change comes from. It is the agent's new generation if `downloading` is empty.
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
    /// The Applications whose changes up to generation `to` follow later, because their blobs have not arrived.
    pub downloading: BTreeMap<NamespacedName, DownloadingApplication>,
    /// Whether this is a later part of a full state, whose first part had `known`.
    pub continues_full_state: bool,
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
    /// The position of the last delta that was accepted. The next delta must continue it.
    received: (Epoch, Generation),
    /// The newest position of which any assignment may be stored.
    newest: (Epoch, Generation),
    /// Whether the changes after `received` have been requested.
    has_requested_delta: bool,
    is_all_or_nothing: bool,
    /// Whether part of a received delta has not been passed to a checkpoint yet.
    is_downloading: bool,
    downloads: Downloads,
    transfers: Transfers,
    /// The unused blobs of the last [`HubControl::Attached`]. They came in one frame, which limits their size.
    attached: Vec<AttachedBlob>,
    /// The number of actions whose result from the disk is outstanding.
    disk_requests: usize,
    /// The blobs that are being decoded and have saved parts.
    decoding_saved: BTreeSet<Digest>,
    /// The blobs that the hub could not send. They are requested again at `fetch_again_at`.
    unavailable: BTreeSet<Digest>,
    fetch_again_at: Option<Millis>,
    /// The agent's position once the checkpoint in progress is durable.
    checkpointing: Option<(Epoch, Generation)>,
    /// The time of the last checkpoint, or of the start of the download.
    saved_at: Millis,
    has_unsaved_blobs: bool,
    /// Whether the waiting Applications or their known resources have changed since the caller was last told.
    is_protection_outdated: bool,
    /// The rules document that is being received.
    rules: Assembly,
    retry_at: Option<Millis>,
    now: Millis,
    actions: VecDeque<AgentAction>,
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
            received: (epoch, generation),
            newest: (epoch, generation),
            has_requested_delta: false,
            is_all_or_nothing: false,
            is_downloading: false,
            downloads: Downloads::default(),
            transfers: Transfers::new(),
            attached: Vec::new(),
            disk_requests: 0,
            decoding_saved: BTreeSet::new(),
            unavailable: BTreeSet::new(),
            fetch_again_at: None,
            checkpointing: None,
            saved_at: Millis::default(),
            has_unsaved_blobs: false,
            is_protection_outdated: false,
            rules: Assembly::default(),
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
    pub fn poll_timeout(&self) -> Option<Millis> {
        self.retry_at.into_iter().chain(self.fetch_again_at).min()
    }

    /// Advances the session's clock, and repeats the requests whose retry timers have expired. Also call this before
    /// each frame is handled, so that the session can measure the link's rate.
    pub fn handle_timeout(&mut self, now: Millis) {
        self.now = self.now.max(now);
        if self.retry_at.is_some_and(|at| at <= self.now) {
            self.retry_at = None;
            self.request_delta();
        }
        if self.fetch_again_at.is_some_and(|at| at <= self.now) {
            self.fetch_again_at = None;
            self.unavailable.clear();
            self.advance();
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
            let agreed = handshake::negotiate_protocol(&self.hello, &hello, PeerRole::Hub)?;
            self.phase = Phase::Ready;
            self.actions.push_back(AgentAction::Connected { hub, agreed });
            self.request_delta();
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
            HubControl::Attached(blobs) => {
                self.attached = blobs;
                Ok(())
            }
            HubControl::Compressed { .. }
            | HubControl::Bandwidth(_)
            | HubControl::Mark(_)
            | HubControl::ListReleases
            | HubControl::ListSiteActions { .. } => Err(super::UNSUPPORTED),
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
        let older = (whole.epoch, whole.to) < self.newest;
        let applies_here = whole.known.is_some() || (whole.epoch, whole.from) == self.received;
        if older || !applies_here {
            // The delta is a late response to an earlier `Have`, or the hub lags behind. Resend `Have` after a delay,
            // to avoid a tight loop.
            self.retry_at = Some(self.now.plus(UNAVAILABLE_WAIT));
            return Ok(());
        }
        self.begin(whole);
        Ok(())
    }

    /// Handles a frame on the status report stream.
    pub fn handle_receipt_reply(&mut self, reply: &ReceiptReply) {
        self.actions.push_back(match reply {
            ReceiptReply::Committed { up_to } => AgentAction::Committed(*up_to),
            ReceiptReply::Busy => AgentAction::Busy,
        });
    }
}
