//! The hub side of connections. It drives [`HubSession`] and sends frames over ordered links that can break at any
//! time.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use serde::{Serialize, de::DeserializeOwned};
use windlass_decide::agents::desired;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Effect,
    command::{ReceiptBatch, SessionChange},
};
use windlass_model::ids::{Digest, Epoch, Generation, Incarnation, ReceiptSeq};
use windlass_protocol::{
    codec, handshake,
    history::HistoryClaim,
    message::{
        AssignmentReceipt, BlobEncoding, BlobReply, BlobRequest, BundleIndex, Dismissal, FetchRequest, GoAway,
        HubControl, Receipt, ReceiptReply, ResumeOffset, Retry, WantedBlob,
    },
    session::{BLOB_BYTES_MAX, HubAction, HubSession},
};

use super::{
    World,
    event::{Event, Frame, Stream},
};
use crate::Plant;

/// The largest frame that either side accepts, the same as in the real hub and agent.
const FRAME_BYTES_MAX: usize = 1024 * 1024;
/// The interval at which a hub reconciles its sessions with the replicated state.
const REVIEW: Millis = Millis(3_000);
/// The number of unapplied log entries from which a hub counts as replaying its log.
const REPLAY_LAG: usize = 10;

/// The hub's state for one agent connection.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) hub: u64,
    pub(crate) agent: String,
    /// The Cluster UID from the agent's certificate.
    pub(crate) cluster: String,
    pub(crate) serial: [u8; 16],
    incarnation: Incarnation,
    pub(super) session: HubSession,
    pub(crate) admitted: bool,
    /// The history in the agent's hello. Agents present one only in runs with a backup.
    pub(super) claim: Option<HistoryClaim>,
    /// The latest (epoch, generation) that the agent acknowledged.
    acknowledged: (Epoch, Generation),
    /// Whether the connection still delivers frames. A hub keeps the session until it detects the loss.
    pub(crate) open: bool,
    /// The arrival time of the latest frame on each stream, which keeps frames in order.
    last: BTreeMap<Stream, Millis>,
    /// Batches of status reports that wait for the previous batch to commit. They must commit in order, because
    /// acknowledgements are cumulative.
    uploads: VecDeque<Vec<(ReceiptSeq, Receipt)>>,
    committing: bool,
}

pub(crate) fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    // Simulated messages stay far below the limit. If encoding failed anyway, the receiver would reject the empty
    // frame.
    codec::Layout::Named.encode(message, FRAME_BYTES_MAX).unwrap_or_default()
}

/// Returns the request for these blobs, without bases for deltas.
pub(crate) fn fetch_request(
    blobs: impl Iterator<Item = (Digest, Option<ResumeOffset>)>,
    bytes_max: u64,
) -> BlobRequest {
    let blobs = blobs.map(|(digest, resume)| WantedBlob { digest, base: None, resume }).collect();
    BlobRequest::Fetch(FetchRequest { blobs, bytes_max })
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    codec::decode_payload(bytes).map_err(|error| error.to_string())
}

impl World {
    /// Opens a connection from an agent to a hub and returns its ID, or `None` if the hub is down.
    pub(crate) fn connect(
        &mut self,
        agent: &str,
        hub: u64,
        (cluster, serial): (String, [u8; 16]),
        incarnation: Incarnation,
    ) -> Option<u64> {
        let node = self.hubs.get(&hub).filter(|node| node.up)?;
        let generation = node.state.cluster(&cluster).map(|record| record.generation).unwrap_or_default();
        let session =
            HubSession::new(handshake::hello(handshake::HUB_SOFTWARE), hub, node.state.meta().epoch, generation);
        self.next_link += 1;
        let link = Link {
            hub,
            agent: agent.to_owned(),
            cluster,
            serial,
            incarnation,
            session,
            admitted: false,
            claim: None,
            acknowledged: (Epoch::ZERO, Generation::ZERO),
            open: true,
            last: BTreeMap::new(),
            uploads: VecDeque::new(),
            committing: false,
        };
        self.links.insert(self.next_link, link);
        Some(self.next_link)
    }

    /// Schedules the delivery of a frame. Order is preserved within each stream.
    pub(crate) fn send(&mut self, id: u64, stream: Stream, bytes: Vec<u8>) {
        let delay = self.delay();
        let Some(link) = self.links.get_mut(&id).filter(|link| link.open) else { return };
        let earliest = link.last.get(&stream).copied().unwrap_or_default();
        let at = self.time.now.plus(delay).max(earliest);
        link.last.insert(stream, at);
        self.time.at(at, Event::Deliver { link: id, frame: Frame { stream, bytes } });
    }

    /// Breaks a connection. The agent notices immediately, the hub after a delay.
    pub(crate) fn break_link(&mut self, id: u64) {
        let Some(link) = self.links.get_mut(&id).filter(|link| link.open) else { return };
        link.open = false;
        let agent = link.agent.clone();
        let delay = if self.time.faults { self.time.random.below_u64(4_000) } else { 10 };
        self.time.after(Millis(delay), Event::NoticeLoss(id));
        self.connection_lost(&agent, id);
    }

    /// Removes a lost connection at the hub and reports the agent as disconnected.
    pub(crate) fn notice_loss(&mut self, id: u64) {
        let Some(link) = self.links.remove(&id) else { return };
        let Link { hub, cluster, incarnation, admitted, agent, open, .. } = link;
        if open {
            self.connection_lost(&agent, id);
        }
        // The agent may already have reconnected to the same hub.
        if admitted && self.links_of(hub, &cluster).is_empty() {
            self.session_change(hub, SessionChange::Disconnected { cluster, incarnation });
        }
    }

    /// Compares a hub's sessions with the replicated state and proposes again any session changes that were lost.
    pub(crate) fn review_sessions(&mut self, hub: u64) {
        let Some(node) = self.hubs.get(&hub).filter(|node| node.up) else { return };
        // If the certificate was replaced twice during a session, the state no longer accepts it and the agent must
        // reconnect.
        let current = |link: &Link| node.state.admit(&link.cluster, &link.serial, link.incarnation).is_ok();
        let is_stale = |link: &Link| link.hub == hub && link.admitted && link.open && !current(link);
        let caught_up = node.applied == self.log.len();
        let stale: Vec<u64> =
            self.links.iter().filter(|(_, link)| caught_up && is_stale(link)).map(|(id, _)| *id).collect();
        let mut changes = Vec::new();
        for (uid, record) in node.state.clusters() {
            let mut links = self.links.values().filter(|link| link.hub == hub && link.admitted && link.cluster == *uid);
            let cluster = uid.clone();
            match links.next_back() {
                Some(link) if record.session != Some(hub) && link.open => {
                    let (incarnation, serial) = (link.incarnation, link.serial);
                    changes.push(SessionChange::Connected { cluster, incarnation, serial });
                }
                Some(link) if link.acknowledged > (node.state.meta().epoch, record.acknowledged) => {
                    let (epoch, generation) = link.acknowledged;
                    changes.push(SessionChange::Acknowledged { cluster, epoch, generation });
                }
                None if record.session == Some(hub) => {
                    changes.push(SessionChange::Disconnected { cluster, incarnation: record.incarnation });
                }
                Some(_) | None => {}
            }
        }
        for change in changes {
            self.session_change(hub, change);
        }
        for link in stale {
            self.break_link(link);
        }
        self.request_releases(hub);
        self.time.after(REVIEW, Event::Review(hub));
    }

    /// Delivers a frame from the agent to the hub.
    pub(crate) fn hub_receives(&mut self, id: u64, frame: &Frame) {
        if frame.stream == Stream::AgentControl
            && self.has_restores()
            && decode(&frame.bytes).is_ok_and(|message| self.receive_history(id, message))
        {
            return;
        }
        let Some(link) = self.links.get_mut(&id).filter(|link| link.open) else { return };
        let session = &mut link.session;
        let handled = match frame.stream {
            Stream::AgentControl => decode(&frame.bytes)
                .and_then(|message| session.handle_control(message).map_err(|error| error.to_string())),
            Stream::AgentBlobs => decode(&frame.bytes)
                .and_then(|message| session.handle_blob_request(message).map_err(|error| error.to_string())),
            Stream::AgentReceipts => decode(&frame.bytes)
                .and_then(|message| session.handle_receipts(message).map_err(|error| error.to_string())),
            Stream::HubControl | Stream::HubBlobs | Stream::HubReceipts => return,
        };
        if let Err(error) = handled {
            if self.links.get(&id).is_some_and(|link| self.is_bad(&link.agent)) {
                self.time.note(format_args!("link {id}: the hub ends the session: {error}"));
                self.break_link(id);
                return;
            }
            self.refuse(format!("link {id}: the hub rejected a frame from the agent: {error}"));
            return;
        }
        self.drive_hub(id);
    }

    /// Fails the run because one side of a session rejected a frame from the other.
    pub(crate) fn refuse(&mut self, message: String) {
        let rule = "neither side may send a frame that the other must reject, even after lost or duplicated messages";
        self.fail("sessions follow the protocol", rule, message);
    }

    /// Performs the pending actions of a hub session.
    pub(crate) fn drive_hub(&mut self, id: u64) {
        // The bound is a safeguard: each action results from one input.
        for _ in 0..10_000 {
            let Some(link) = self.links.get_mut(&id) else { return };
            let (hub, cluster) = (link.hub, link.cluster.clone());
            let Some(action) = link.session.poll() else { return };
            match action {
                HubAction::Control(message) => self.send(id, Stream::HubControl, encode(&message)),
                HubAction::ReceiptReply(reply) => self.send(id, Stream::HubReceipts, encode(&reply)),
                HubAction::Admit { incarnation, .. } => self.admit(id, incarnation),
                HubAction::Acknowledged { epoch, generation } => {
                    link.acknowledged = (epoch, generation);
                    self.session_change(hub, SessionChange::Acknowledged { cluster, epoch, generation });
                }
                HubAction::Delta { epoch, generation } => {
                    if generation == Generation::ZERO {
                        self.send_last_reports(id);
                    } else if self.has_dependants() {
                        self.send_rules(id);
                    }
                    let Some(node) = self.hubs.get(&hub) else { return };
                    let state = node.older.as_ref().unwrap_or(&node.state);
                    let mut parts = desired::delta(state, &cluster, epoch, generation);
                    if self.links.get(&id).is_some_and(|link| !link.session.has_sent_delta()) {
                        desired::repeat_deletions(state, &cluster, &mut parts);
                    }
                    if node.older.is_some() {
                        let newest = node.state.cluster(&cluster).map(|record| record.generation).unwrap_or_default();
                        parts.iter_mut().for_each(|part| part.to = newest);
                    }
                    let mark = state.history_mark(&cluster);
                    if let Some(link) = self.links.get_mut(&id) {
                        if let Some(mark) = mark.filter(|_| link.claim.is_some()) {
                            link.session.send_control(HubControl::Mark(mark));
                        }
                        link.session.handle_delta(parts);
                    }
                }
                HubAction::Fetch(request) => self.serve(id, hub, &cluster, &request),
                HubAction::Commit(receipts) => self.commit(id, receipts),
                HubAction::Facts(facts) => self.session_change(hub, SessionChange::Facts { cluster, facts }),
                HubAction::StoreDetail { .. } | HubAction::Renew(_) => {}
            }
        }
    }

    fn admit(&mut self, id: u64, incarnation: Incarnation) {
        // A real hub waits until the hold is committed. Here the agent connects again.
        if !self.compare_history(id) {
            let message = HubControl::Refused { reason: "unknown history".to_owned(), retry: Retry::Later };
            return self.send(id, Stream::HubControl, encode(&message));
        }
        let has_dependants = self.has_dependants();
        let Some(link) = self.links.get_mut(&id) else { return };
        let Some(node) = self.hubs.get(&link.hub) else { return };
        // A real hub sends rules only after the admission is committed. This one sends them at once, so it must not
        // admit an agent while it replays the log, or the agent would lose its dependency rules.
        if has_dependants && node.applied + REPLAY_LAG < self.log.len() {
            let message =
                HubControl::Refused { reason: "the hub is replaying its log".to_owned(), retry: Retry::Later };
            return self.send(id, Stream::HubControl, encode(&message));
        }
        let (hub, cluster, serial) = (link.hub, link.cluster.clone(), link.serial);
        match node.state.admit(&cluster, &serial, incarnation) {
            Ok(()) => {
                link.session.handle_admitted();
                link.admitted = true;
                self.send_rules(id);
                self.session_change(hub, SessionChange::Connected { cluster, incarnation, serial });
            }
            Err(refusal) => {
                // A dismissal is final for the agent, so it requires a linearizable read. A lagging replica may not
                // know a certificate that another hub issued.
                let is_behind = node.applied < self.log.len() && self.plant != Some(Plant::RefusesFromMemory);
                let newest =
                    node.state.cluster(&cluster).map(|record| record.incarnation).filter(|it| *it > incarnation);
                let message = match newest {
                    _ if is_behind => HubControl::Refused { reason: refusal.to_string(), retry: Retry::Later },
                    Some(newest) => HubControl::Dismissed(Dismissal::Superseded { newest }),
                    None => HubControl::Dismissed(Dismissal::Revoked),
                };
                self.send(id, Stream::HubControl, encode(&message));
            }
        }
    }

    /// Sends the requested blobs, but only those that the cluster's assignments reference.
    fn serve(&mut self, id: u64, hub: u64, cluster: &str, request: &FetchRequest) {
        let Some(node) = self.hubs.get(&hub) else { return };
        let mut allowed: Vec<Digest> = Vec::new();
        for (_, record) in node.state.assignments_of(cluster).chain(node.state.endings_of(cluster)) {
            for bundle in record.bundles() {
                allowed.push(bundle.digest);
                allowed.extend(self.resources(bundle.digest).into_iter().map(|resource| resource.digest));
            }
        }
        let mut room = request.bytes_max;
        for wanted in &request.blobs {
            let digest = wanted.digest;
            let content = self.blobs.get(&digest).filter(|_| allowed.contains(&digest)).map(Arc::clone);
            let Some(content) = content else {
                self.send(id, Stream::HubBlobs, encode(&BlobReply::Unavailable { digest }));
                continue;
            };
            for part in wanted.parts(BlobEncoding::new(&content, None), &content, &mut room) {
                self.send(id, Stream::HubBlobs, encode(&BlobReply::Part(part)));
            }
        }
        self.send(id, Stream::HubBlobs, encode(&BlobReply::End));
    }

    /// Returns the resources of a rendered bundle.
    pub(crate) fn resources(&self, bundle: Digest) -> Vec<windlass_protocol::message::ResourceRef> {
        let index = self.blobs.get(&bundle).and_then(|index| codec::from_bytes(index, BLOB_BYTES_MAX).ok());
        index.map(|BundleIndex::V1 { resources }| resources).unwrap_or_default()
    }

    /// Queues a session's status reports for commit, one batch at a time.
    fn commit(&mut self, id: u64, receipts: Vec<(ReceiptSeq, Receipt)>) {
        let Some(link) = self.links.get_mut(&id) else { return };
        if let Some((up_to, _)) = receipts.last().filter(|_| self.plant == Some(Plant::AcknowledgesEarly)) {
            link.session.handle_committed(*up_to);
        }
        link.uploads.push_back(receipts);
        self.commit_next(id);
    }

    fn commit_next(&mut self, id: u64) {
        let pipelined = self.plant == Some(Plant::PipelinesReceipts);
        let Some(link) = self.links.get_mut(&id).filter(|link| !link.committing || pipelined) else { return };
        let Some(receipts) = link.uploads.pop_front() else { return };
        let Some(up_to) = receipts.last().map(|(seq, _)| *seq) else { return };
        link.committing = true;
        let (hub, cluster, incarnation) = (link.hub, link.cluster.clone(), link.incarnation);
        let receipts = receipts.into_iter().map(|(_, receipt)| self.renewed(hub, receipt));
        let receipts: Vec<Receipt> = receipts.collect();
        let believed = self.believed(hub, &receipts);
        let cluster = believed.unwrap_or(cluster);
        self.propose_receipts(hub, id, ReceiptBatch { cluster, incarnation, up_to, receipts });
    }

    /// Returns the status report unchanged, or relabelled with the latest bundle if [`Plant::CountsOldHealth`] is
    /// active.
    fn renewed(&self, hub: u64, receipt: Receipt) -> Receipt {
        let node = self.hubs.get(&hub).filter(|_| self.plant == Some(Plant::CountsOldHealth));
        match (node, receipt) {
            (Some(node), Receipt::V1(old)) => {
                let record = node.state.assignment(&old.application);
                let released = record.and_then(|record| record.released.as_ref()).map(|bundle| bundle.digest);
                let ordinal = record.map_or(old.ordinal, |record| record.ordinal);
                Receipt::V1(AssignmentReceipt { ordinal, target: released, applied: released, ..old })
            }
            (_, receipt) => receipt,
        }
    }

    /// Returns the cluster of the reported Applications if [`Plant::BelievesReceipts`] is active, otherwise `None`.
    fn believed(&self, hub: u64, receipts: &[Receipt]) -> Option<String> {
        let state = &self.hubs.get(&hub).filter(|_| self.plant == Some(Plant::BelievesReceipts))?.state;
        receipts.iter().find_map(|receipt| Some(state.assignment(&receipt.assignment()?.application)?.cluster.clone()))
    }

    pub(crate) fn receipts_answered(&mut self, id: u64, up_to: ReceiptSeq, is_taken: bool) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.committing = false;
        match is_taken {
            true => link.session.handle_committed(up_to),
            false if self.plant == Some(Plant::AcknowledgesEarly) => {}
            false if self.plant == Some(Plant::PipelinesReceipts) => {
                self.send(id, Stream::HubReceipts, encode(&ReceiptReply::Busy));
            }
            // Later reports are already in flight, and committing them would acknowledge the failed ones. Only a new
            // connection makes the agent resend everything.
            false => {
                self.break_link(id);
                return;
            }
        }
        self.drive_hub(id);
        self.commit_next(id);
    }

    /// Performs a side effect that resulted from applying a log entry on `hub`.
    pub(crate) fn effect(&mut self, hub: u64, effect: Effect) {
        match effect {
            // Membership, trust and hash effects are not simulated. A simulated agent has one process at a time, so an
            // admission never replaces a live session.
            Effect::Admitted { .. } => {}
            Effect::Object(_) | Effect::Hubs | Effect::Trust { .. } | Effect::Hashes(_) => {}
            Effect::Rules { clusters } => {
                for id in clusters.iter().flat_map(|cluster| self.links_of(hub, cluster)).collect::<Vec<_>>() {
                    self.send_rules(id);
                    self.drive_hub(id);
                }
            }
            Effect::Desired { cluster, epoch, generation } => {
                // Include sessions that are not admitted yet, because they started with the generation at connect time.
                let here = self.links.iter().filter(|(_, link)| link.hub == hub && link.cluster == cluster);
                let here: Vec<u64> = here.map(|(id, _)| *id).collect();
                for id in here {
                    if let Some(link) = self.links.get_mut(&id) {
                        link.session.handle_changed(epoch, generation);
                    }
                    self.drive_hub(id);
                }
            }
            Effect::Disconnect { cluster, keep_serial, reason } => {
                for id in self.links_of(hub, &cluster) {
                    if self.links.get(&id).is_some_and(|link| Some(link.serial) != keep_serial) {
                        self.time.note(format_args!("hub {hub} cuts off link {id}: {reason}"));
                        self.break_link(id);
                    }
                }
            }
            Effect::Refresh { cluster, application, hard } => {
                for id in self.links_of(hub, &cluster) {
                    let message = HubControl::Refresh { application: application.clone(), hard };
                    self.send(id, Stream::HubControl, encode(&message));
                }
            }
        }
    }

    /// Sends GoAway to the agent on link `id`.
    pub(crate) fn send_away(&mut self, id: u64) {
        self.send(id, Stream::HubControl, encode(&HubControl::GoAway { reason: GoAway::Drain }));
    }

    fn links_of(&self, hub: u64, cluster: &str) -> Vec<u64> {
        let links = self.links.iter().filter(|(_, link)| link.hub == hub && link.admitted && link.cluster == cluster);
        links.map(|(id, _)| *id).collect()
    }
}
