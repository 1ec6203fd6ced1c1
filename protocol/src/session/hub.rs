//! The hub's side: admits, answers what the agent has with what it lacks, takes receipts. One delta is in flight at a time.

use std::collections::VecDeque;

use super::{SessionError, assembly::Assembly};
use crate::{
    agent_feature::AgentFeature,
    clock::TIME_CAPABILITY,
    handshake::{self, Agreed},
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, ReceiptSeq},
    json::Json,
    message::{
        AgentControl, BlobRequest, CHUNK_BYTES, Delta, GoAway, Hello, HubControl, RECEIPT_BYTES_MAX, Receipt,
        ReceiptReply, ReceiptUpload, WANT_MAX,
    },
    rules::RulesDocument,
    time::Millis,
};

/// Receipts in one upload: one entry of the hubs' log takes no more.
const RECEIPTS_MAX: usize = 500;

/// What the shell does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubAction {
    /// Send on the control stream.
    Control(HubControl),
    /// Send on the receipts stream.
    ReceiptReply(ReceiptReply),
    /// The agent has said hello; check its identity against the state, then call [`HubSession::handle_admitted`] or close.
    Admit {
        /// Of this process of the agent.
        incarnation: Incarnation,
        /// What both speak.
        agreed: Agreed,
    },
    /// The agent has this on its disk.
    Acknowledged { epoch: Epoch, generation: Generation },
    /// Compute the delta from here and answer with [`HubSession::handle_delta`].
    Delta {
        /// What the agent has.
        epoch: Epoch,
        /// What the agent has.
        generation: Generation,
    },
    /// Send these blobs, in this order, on the blobs stream: only what the agent's assignments reference.
    Serve(Vec<Digest>),
    /// Propose these; answer with [`HubSession::handle_committed`].
    Commit(Vec<(ReceiptSeq, Receipt)>),
    /// Store a detail whose content has its address.
    StoreDetail {
        digest: Digest,
        /// JSON of [`crate::message::Detail`].
        content: Vec<u8>,
    },
    /// What the agent says about its cluster.
    Facts(Json),
    /// Sign a new certificate for this request (DER), if the key is still the agent's.
    Renew(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    AwaitHello,
    Admitting,
    Ready,
}

/// The hub's half of a session.
#[derive(Debug)]
pub struct HubSession {
    hello: Hello,
    hub: u64,
    phase: Phase,
    /// What the agent last said it has.
    have: Option<(Epoch, Generation)>,
    /// The newest that the state has for this cluster.
    current: (Epoch, Generation),
    /// A delta is being computed or is on its way.
    in_flight: bool,
    detail: Assembly,
    /// Of the roots and hubs that the agent has, as far as this session knows.
    trust: Option<Digest>,
    /// Of the rules that the agent has, as far as this session knows; `None` for an agent that takes none.
    rules: Option<Digest>,
    missing_features: Vec<AgentFeature>,
    /// The desired state from which work was withheld last. The agent cannot acknowledge it, so it is not computed again.
    withheld_from: Option<(Epoch, Generation)>,
    /// The agent knows [`HubControl::Time`].
    takes_time: bool,
    actions: VecDeque<HubAction>,
}

impl HubSession {
    /// A session over fresh streams of hub node `hub`; `current` is the newest desired state of the cluster.
    #[must_use]
    pub const fn new(hello: Hello, hub: u64, epoch: Epoch, generation: Generation) -> Self {
        Self {
            hello,
            hub,
            phase: Phase::AwaitHello,
            have: None,
            current: (epoch, generation),
            in_flight: false,
            detail: Assembly::new(),
            trust: None,
            rules: None,
            missing_features: Vec::new(),
            withheld_from: None,
            takes_time: false,
            actions: VecDeque::new(),
        }
    }

    /// The next thing to do.
    pub fn poll(&mut self) -> Option<HubAction> {
        self.actions.pop_front()
    }

    /// A control message of the agent.
    ///
    /// # Errors
    /// [`SessionError`] when the agent breaks the protocol.
    pub fn handle_control(&mut self, message: AgentControl) -> Result<(), SessionError> {
        match (self.phase, message) {
            (Phase::AwaitHello, AgentControl::Hello { hello, incarnation }) => {
                let agreed = handshake::agree(&self.hello, &hello)?;
                self.trust = super::stated(&hello, super::TRUST_CAPABILITY);
                self.rules = super::stated(&hello, super::RULES_CAPABILITY);
                self.missing_features = AgentFeature::missing_from(&hello);
                self.takes_time = agreed.knows(TIME_CAPABILITY);
                self.phase = Phase::Admitting;
                self.actions.push_back(HubAction::Admit { incarnation, agreed });
                Ok(())
            }
            (Phase::AwaitHello | Phase::Admitting, _) => {
                Err(SessionError::Unexpected { message: "control message", phase: "waiting for the hello" })
            }
            (Phase::Ready, AgentControl::Hello { .. }) => {
                Err(SessionError::Unexpected { message: "hello", phase: "in session" })
            }
            (Phase::Ready, AgentControl::Have { epoch, generation }) => {
                self.have = Some((epoch, generation));
                self.in_flight = false;
                self.actions.push_back(HubAction::Acknowledged { epoch, generation });
                self.advance();
                Ok(())
            }
            (Phase::Ready, AgentControl::Facts { mut facts }) => {
                AgentFeature::record_missing(&self.missing_features, &mut facts.0);
                self.actions.push_back(HubAction::Facts(facts));
                Ok(())
            }
            (Phase::Ready, AgentControl::Renew { signing_request }) => {
                self.actions.push_back(HubAction::Renew(signing_request));
                Ok(())
            }
        }
    }

    /// The state admits the agent.
    pub fn handle_admitted(&mut self) {
        if self.phase == Phase::Admitting {
            self.phase = Phase::Ready;
            let hello = HubControl::Hello { hello: self.hello.clone(), hub: self.hub, epoch: self.current.0 };
            self.actions.push_back(HubAction::Control(hello));
        }
    }

    /// The state has a newer desired state for the cluster.
    pub fn handle_changed(&mut self, epoch: Epoch, generation: Generation) {
        self.current = self.current.max((epoch, generation));
        self.advance();
    }

    /// What everybody trusts, and where the hubs are: told unless the agent has exactly this. Ignored before admission.
    pub fn handle_trust(&mut self, roots: &str, hubs: &[String]) {
        let digest = super::trust_digest(roots, hubs);
        if self.phase == Phase::Ready && self.trust != Some(digest) {
            self.trust = Some(digest);
            let trust = HubControl::Trust { roots: roots.to_owned(), hubs: hubs.to_vec() };
            self.actions.push_back(HubAction::Control(trust));
        }
    }

    /// What the agent has to know beyond its assignments: told unless it has exactly this. Comes before the delta that was computed
    /// from the same state, so that nothing is done that a rule forbids. Ignored before admission.
    pub fn handle_rules(&mut self, rules: &RulesDocument) {
        if self.phase != Phase::Ready || self.rules.is_none_or(|known| known == rules.digest) {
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

    /// Sends the hub's time of day to an agent that knows the message. Ignored before admission.
    pub fn handle_time(&mut self, now: Millis) {
        if self.phase == Phase::Ready && self.takes_time {
            self.actions.push_back(HubAction::Control(HubControl::Time { now }));
        }
    }

    /// The agent should leave for another hub. Ignored before admission: such an agent is refused instead.
    pub fn handle_leave(&mut self, reason: GoAway) {
        if self.phase == Phase::Ready {
            self.actions.push_back(HubAction::Control(HubControl::GoAway { reason }));
        }
    }

    /// Somebody asked that the agent compares an application again.
    pub fn handle_refresh(&mut self, application: NamespacedName, hard: bool) {
        if self.phase == Phase::Ready {
            self.actions.push_back(HubAction::Control(HubControl::Refresh { application, hard }));
        }
    }

    /// Answer to [`HubAction::Delta`]: the parts, the last one complete.
    pub fn handle_delta(&mut self, parts: Vec<Delta>) {
        if parts.is_empty() {
            self.in_flight = false;
        }
        self.actions.extend(parts.into_iter().map(|part| HubAction::Control(HubControl::Desired(part))));
    }

    /// Returns the features that the agent lacks.
    #[must_use]
    pub fn missing_features(&self) -> &[AgentFeature] {
        &self.missing_features
    }

    /// Records that the delta in flight omits work of this desired state, because the agent lacks a feature.
    pub const fn handle_withheld(&mut self, epoch: Epoch, generation: Generation) {
        self.withheld_from = Some((epoch, generation));
    }

    /// Computes the delta again if work was withheld, because the setting that needed the feature may be gone.
    pub fn reconsider_withheld(&mut self) {
        if self.withheld_from.take().is_some() {
            self.advance();
        }
    }

    /// A frame of the blobs stream.
    ///
    /// # Errors
    /// [`SessionError`] before admission, or when too much is asked at once.
    pub fn handle_blob_request(&mut self, request: BlobRequest) -> Result<(), SessionError> {
        self.admitted("blob request")?;
        let BlobRequest::Want { digests } = request;
        if digests.len() > WANT_MAX {
            let (size, limit) = (digests.len() as u64, WANT_MAX as u64);
            return Err(SessionError::TooLarge { what: "blob request", size, limit });
        }
        self.actions.push_back(HubAction::Serve(digests));
        Ok(())
    }

    /// A frame of the receipts stream.
    ///
    /// # Errors
    /// [`SessionError`] before admission, when too much comes at once, or when a detail does not match its address.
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

    /// Receipts up to this number are committed.
    pub fn handle_committed(&mut self, up_to: ReceiptSeq) {
        self.actions.push_back(HubAction::ReceiptReply(ReceiptReply::Committed { up_to }));
    }

    const fn admitted(&self, message: &'static str) -> Result<(), SessionError> {
        match self.phase {
            Phase::Ready => Ok(()),
            _ => Err(SessionError::Unexpected { message, phase: "not admitted" }),
        }
    }

    fn advance(&mut self) {
        let Some((epoch, generation)) = self.have else { return };
        let is_delivered = (epoch, generation) == self.current || self.withheld_from >= Some(self.current);
        if self.phase == Phase::Ready && !self.in_flight && !is_delivered {
            self.in_flight = true;
            self.actions.push_back(HubAction::Delta { epoch, generation });
        }
    }
}
