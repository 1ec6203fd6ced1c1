//! The hub side of a session. It admits the agent, sends it one delta at a time, and receives its status reports.

use std::collections::VecDeque;

use windlass_formats::{json::Json, time::Millis};
use windlass_model::ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, ReceiptSeq};

use super::{SessionError, assembly::Assembly};
use crate::{
    bandwidth::Bandwidth,
    handshake::{self, NegotiatedProtocol, PeerRole},
    message::{
        AgentControl, BlobRequest, CHUNK_BYTES, Delta, FetchRequest, GoAway, Hello, HubControl, RECEIPT_BYTES_MAX,
        Receipt, ReceiptReply, ReceiptUpload, WANT_MAX,
    },
    rules::RulesDocument,
};

/// The maximum number of status reports in one upload, which is also the limit for one Raft log entry.
const RECEIPTS_MAX: usize = 500;

/// An action that the caller of [`HubSession::poll`] must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubAction {
    /// Send this message on the control stream.
    Control(HubControl),
    /// Send this reply on the status report stream.
    ReceiptReply(ReceiptReply),
    /// Check the agent's identity against the hub state, then call [`HubSession::handle_admitted`] or close the
    /// connection.
    Admit {
        /// The incarnation number of the agent process.
        incarnation: Incarnation,
        agreed: NegotiatedProtocol,
    },
    /// Record that the agent has this epoch and generation on disk.
    Acknowledged { epoch: Epoch, generation: Generation },
    /// Compute the delta since this epoch and generation, and pass it to [`HubSession::handle_delta`].
    Delta {
        /// The epoch on the agent's disk.
        epoch: Epoch,
        /// The generation on the agent's disk.
        generation: Generation,
    },
    /// Respond to this request on the blob stream, but only with blobs that the agent's assignments reference.
    Fetch(FetchRequest),
    /// Propose these status reports to Raft, then call [`HubSession::handle_committed`].
    Commit(Vec<(ReceiptSeq, Receipt)>),
    /// Store this per-resource status blob, whose digest has been verified.
    StoreDetail {
        digest: Digest,
        /// A [`crate::message::Detail`], encoded as JSON.
        content: Vec<u8>,
    },
    /// Store this cluster information in the Cluster's `status.facts`.
    Facts(Json),
    /// Issue a certificate for this signing request (DER), if its key is still the agent's enrolled key.
    Renew(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    AwaitHello,
    Admitting,
    Ready,
}

/// The state machine for the hub side of a session.
#[derive(Debug)]
pub struct HubSession {
    hello: Hello,
    hub: u64,
    phase: Phase,
    /// The (epoch, generation) after which the agent last requested changes.
    have: Option<(Epoch, Generation)>,
    /// The latest (epoch, generation) of this cluster in the hub state.
    current: (Epoch, Generation),
    /// Whether a delta is being computed or is awaiting acknowledgement.
    in_flight: bool,
    /// Whether the agent gets a delta even if it has the latest generation.
    is_delta_due: bool,
    has_sent_delta: bool,
    detail: Assembly,
    /// The digest of the roots and hub addresses that the agent is known to have.
    trust: Option<Digest>,
    /// The digest of the rules that the agent is known to have.
    rules: Option<Digest>,
    /// The latest (epoch, generation) that was sent incompletely because the agent cannot run some of it. The agent
    /// cannot acknowledge it, so it is not computed again.
    withheld_from: Option<(Epoch, Generation)>,
    /// The rate limit that the agent has received in this session.
    bandwidth: Option<Bandwidth>,
    actions: VecDeque<HubAction>,
}

impl HubSession {
    /// Creates a session for a new connection to hub node `hub`. `epoch` and `generation` identify the cluster's latest
    /// desired state.
    #[must_use]
    pub const fn new(hello: Hello, hub: u64, epoch: Epoch, generation: Generation) -> Self {
        Self {
            hello,
            hub,
            phase: Phase::AwaitHello,
            have: None,
            current: (epoch, generation),
            in_flight: false,
            is_delta_due: false,
            has_sent_delta: false,
            detail: Assembly::new(),
            trust: None,
            rules: None,
            withheld_from: None,
            bandwidth: None,
            actions: VecDeque::new(),
        }
    }

    /// Returns the next action to perform, or `None` if there is none.
    pub fn poll(&mut self) -> Option<HubAction> {
        self.actions.pop_front()
    }

    /// Handles a message from the agent on the control stream.
    ///
    /// # Errors
    /// Fails if the agent violates the protocol.
    pub fn handle_control(&mut self, message: AgentControl) -> Result<(), SessionError> {
        match (self.phase, message) {
            (Phase::AwaitHello, AgentControl::Hello { hello, incarnation }) => {
                let agreed = handshake::negotiate_protocol(&self.hello, &hello, PeerRole::Agent)?;
                self.trust = super::announced_digest(&hello, super::TRUST_CAPABILITY);
                self.rules = super::announced_digest(&hello, super::RULES_CAPABILITY);
                self.phase = Phase::Admitting;
                self.actions.push_back(HubAction::Admit { incarnation, agreed });
                Ok(())
            }
            (Phase::AwaitHello | Phase::Admitting, _) => Err(SessionError::Unexpected {
                message: "control message",
                phase: "waiting for the agent's handshake to complete",
            }),
            (Phase::Ready, AgentControl::Hello { .. }) => {
                Err(SessionError::Unexpected { message: "hello", phase: "the session is already established" })
            }
            (Phase::Ready, AgentControl::Have { epoch, generation }) => {
                self.have = Some((epoch, generation));
                self.in_flight = false;
                self.actions.push_back(HubAction::Acknowledged { epoch, generation });
                self.advance();
                Ok(())
            }
            (Phase::Ready, AgentControl::Received { epoch, generation }) => {
                self.have = Some((epoch, generation));
                self.in_flight = false;
                self.advance();
                Ok(())
            }
            (Phase::Ready, AgentControl::Stored { epoch, generation }) => {
                self.actions.push_back(HubAction::Acknowledged { epoch, generation });
                Ok(())
            }
            (Phase::Ready, AgentControl::Facts { facts }) => {
                self.actions.push_back(HubAction::Facts(facts));
                Ok(())
            }
            (
                Phase::Ready,
                AgentControl::Compressed { .. } | AgentControl::Releases(_) | AgentControl::SiteActions(_),
            ) => Err(super::UNSUPPORTED),
            (Phase::Ready, AgentControl::Renew { signing_request }) => {
                self.actions.push_back(HubAction::Renew(signing_request));
                Ok(())
            }
        }
    }

    /// Sends the hub's hello. Call this once the agent's identity has been accepted.
    pub fn handle_admitted(&mut self) {
        if self.phase == Phase::Admitting {
            self.phase = Phase::Ready;
            let hello = HubControl::Hello { hello: self.hello.clone(), hub: self.hub, epoch: self.current.0 };
            self.actions.push_back(HubAction::Control(hello));
        }
    }

    /// Records that the cluster's desired state has changed, and requests a delta if none is in flight.
    pub fn handle_changed(&mut self, epoch: Epoch, generation: Generation) {
        self.current = self.current.max((epoch, generation));
        self.advance();
    }

    /// Requests one delta even if the agent has the latest generation, whose number may come from another history.
    pub fn request_delta(&mut self) {
        self.is_delta_due = true;
        self.advance();
    }

    /// Sends the trusted roots and hub addresses, unless the agent already has them. Ignored before admission.
    pub fn handle_trust(&mut self, roots: &str, hubs: &[String]) {
        let digest = super::trust_digest(roots, hubs);
        if self.phase == Phase::Ready && self.trust != Some(digest) {
            self.trust = Some(digest);
            let trust = HubControl::Trust { roots: roots.to_owned(), hubs: hubs.to_vec() };
            self.actions.push_back(HubAction::Control(trust));
        }
    }

    /// Sends the rules document, unless the agent already has it. Call this before sending the delta from the same
    /// state, so that the agent never acts against a rule. Ignored before admission.
    pub fn handle_rules(&mut self, rules: &RulesDocument) {
        if self.phase != Phase::Ready || self.rules == Some(rules.digest) {
            return;
        }
        self.rules = Some(rules.digest);
        let (digest, total) = (rules.digest, rules.content.len() as u64);
        let mut offset = 0;
        for part in rules.content.chunks(CHUNK_BYTES) {
            let part = HubControl::Rules { digest, offset, total, content: part.to_vec() };
            self.actions.push_back(HubAction::Control(part));
            offset += CHUNK_BYTES as u64;
        }
    }

    /// Sends the hub's wall-clock time. Ignored before admission.
    pub fn handle_time(&mut self, now: Millis) {
        if self.phase == Phase::Ready {
            self.actions.push_back(HubAction::Control(HubControl::Time { now }));
        }
    }

    /// Sends the rate limit if it has changed. Ignored before admission.
    pub fn handle_bandwidth(&mut self, limit: Option<Bandwidth>) {
        if self.phase == Phase::Ready && self.bandwidth != limit {
            self.bandwidth = limit;
            self.actions.push_back(HubAction::Control(HubControl::Bandwidth(limit)));
        }
    }

    /// Tells the agent to reconnect to another hub. Ignored before admission, when the caller refuses the agent
    /// instead.
    pub fn handle_leave(&mut self, reason: GoAway) {
        if self.phase == Phase::Ready {
            self.actions.push_back(HubAction::Control(HubControl::GoAway { reason }));
        }
    }

    /// Sends a message after those that are queued. Ignored before admission.
    pub fn send_control(&mut self, message: HubControl) {
        if self.phase == Phase::Ready {
            self.actions.push_back(HubAction::Control(message));
        }
    }

    /// Tells the agent to compare an Application with the live state again.
    pub fn handle_refresh(&mut self, application: NamespacedName, hard: bool) {
        if self.phase == Phase::Ready {
            self.actions.push_back(HubAction::Control(HubControl::Refresh { application, hard }));
        }
    }

    /// Returns whether this session has sent a delta.
    #[must_use]
    pub const fn has_sent_delta(&self) -> bool {
        self.has_sent_delta
    }

    /// Sends the parts of the delta that [`HubAction::Delta`] requested. The last part must be marked complete.
    pub fn handle_delta(&mut self, parts: Vec<Delta>) {
        self.has_sent_delta = true;
        if parts.is_empty() {
            self.in_flight = false;
        }
        self.actions.extend(parts.into_iter().map(|part| HubAction::Control(HubControl::Desired(part))));
    }

    /// Records that the delta in flight omits some changes of this generation, because the agent cannot run them.
    pub const fn handle_withheld(&mut self, epoch: Epoch, generation: Generation) {
        self.withheld_from = Some((epoch, generation));
    }

    /// Requests a new delta if the last one omitted changes, because the agent may be able to run them now.
    pub fn reconsider_withheld(&mut self) {
        if self.withheld_from.take().is_some() {
            self.advance();
        }
    }

    /// Handles a frame on the blob stream.
    ///
    /// # Errors
    /// Fails before admission, or if the request has too many digests.
    pub fn handle_blob_request(&mut self, request: BlobRequest) -> Result<(), SessionError> {
        self.admitted("blob request")?;
        let BlobRequest::Fetch(request) = request else { return Err(super::UNSUPPORTED) };
        if request.blobs.len() > WANT_MAX {
            let (size, limit) = (request.blobs.len() as u64, WANT_MAX as u64);
            return Err(SessionError::TooLarge { what: "blob request", size, limit });
        }
        self.actions.push_back(HubAction::Fetch(request));
        Ok(())
    }

    /// Handles a frame on the status report stream.
    ///
    /// # Errors
    /// Fails before admission, if a limit is exceeded, or if a detail blob does not match its digest.
    pub fn handle_receipts(&mut self, upload: ReceiptUpload) -> Result<(), SessionError> {
        self.admitted("receipts")?;
        match upload {
            ReceiptUpload::Receipts { receipts } => {
                if receipts.len() > RECEIPTS_MAX {
                    let (size, limit) = (receipts.len() as u64, RECEIPTS_MAX as u64);
                    return Err(SessionError::TooLarge { what: "receipts", size, limit });
                }
                if receipts.iter().any(|(_, receipt)| receipt.encoded_len() > RECEIPT_BYTES_MAX) {
                    let limit = RECEIPT_BYTES_MAX as u64;
                    return Err(SessionError::TooLarge { what: "receipt", size: limit + 1, limit });
                }
                self.actions.push_back(HubAction::Commit(receipts));
            }
            ReceiptUpload::Compressed { .. } | ReceiptUpload::CompressedDetail { .. } => {
                return Err(super::UNSUPPORTED);
            }
            ReceiptUpload::Detail { digest, offset, total, content } => {
                if let Some((digest, content)) = self.detail.add(digest, offset, total, content)? {
                    if Digest::of(&content) != digest {
                        return Err(SessionError::WrongContent(digest));
                    }
                    self.actions.push_back(HubAction::StoreDetail { digest, content });
                }
            }
        }
        Ok(())
    }

    /// Acknowledges to the agent that its status reports up to `up_to` are committed.
    pub fn handle_committed(&mut self, up_to: ReceiptSeq) {
        self.actions.push_back(HubAction::ReceiptReply(ReceiptReply::Committed { up_to }));
    }

    const fn admitted(&self, message: &'static str) -> Result<(), SessionError> {
        match self.phase {
            Phase::Ready => Ok(()),
            _ => Err(SessionError::Unexpected { message, phase: "the hub has not accepted the agent yet" }),
        }
    }

    fn advance(&mut self) {
        let Some((epoch, generation)) = self.have else { return };
        let is_delivered = (epoch, generation) == self.current || self.withheld_from >= Some(self.current);
        if self.phase == Phase::Ready && !self.in_flight && (self.is_delta_due || !is_delivered) {
            (self.in_flight, self.is_delta_due) = (true, false);
            self.actions.push_back(HubAction::Delta { epoch, generation });
        }
    }
}
