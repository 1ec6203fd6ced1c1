//! The agent side of a connection. It enrols, connects, drives [`AgentSession`] and resends status reports until they
//! are committed.

use std::collections::BTreeSet;

use windlass_formats::time::Millis;
use windlass_hub_core::{Command, Rejection, Reply};
use windlass_model::ids::{Incarnation, NamespacedName, ReceiptSeq};
use windlass_protocol::{
    handshake,
    history::{HistoryClaim, HistoryMark},
    message::{HubControl, ReceiptReply, ReceiptUpload},
    session::{AgentAction, AgentSession, DesiredChange, DownloadStart, TransferAction, rules_capability},
};

use crate::{
    Plant,
    sim::{
        World,
        event::{Event, Frame, Stream},
        gateway::{decode, encode, fetch_request},
        hub::Waiter,
    },
};

/// The agent's state for one connection to a hub.
#[derive(Debug)]
pub(super) struct Uplink {
    pub(super) link: u64,
    pub(super) session: AgentSession,
    connected: bool,
    cursor: ReceiptSeq,
    mark: Option<HistoryMark>,
}

impl World {
    /// Redeems the agent's join token at a random running hub, retrying until a hub responds.
    pub(crate) fn enrol(&mut self, name: &str) {
        let hubs: Vec<u64> = self.hubs.iter().filter(|(_, node)| node.up).map(|(id, _)| *id).collect();
        let again = Millis(self.time.random.between(500, 3_000));
        let Some(agent) = self.agents.get_mut(name) else { return };
        let Some(hash) = agent.token else { return };
        let (key, serial) = (agent.key, self.time.random.bytes16());
        agent.enrolling = Some(serial);
        let waiter = Waiter::Enrol { agent: name.to_owned(), serial };
        match self.time.random.try_pick(&hubs).copied() {
            Some(hub) => {
                let command = Command::RedeemToken { hash, key, serial };
                self.propose(hub, ("enrolment", command), Vec::new(), waiter);
            }
            None => self.time.after(again, Event::Enrol(name.to_owned())),
        }
    }

    pub(crate) fn enrolled(
        &mut self,
        name: &str,
        (hub, serial): (u64, [u8; 16]),
        result: Option<Result<Reply, Rejection>>,
    ) {
        let again = Millis(self.time.random.between(500, 3_000));
        self.check_enrolment(name, hub, result.as_ref());
        let certificate = self.certificate(hub);
        let Some(agent) = self.agents.get_mut(name).filter(|agent| agent.enrolling == Some(serial)) else { return };
        let uid = match result {
            Some(Ok(Reply { cluster: Some((_, uid)), .. })) => uid,
            Some(_) => {
                // The token was rejected, so a user must create a new one.
                agent.token = None;
                return;
            }
            None => {
                self.time.after(again, Event::Enrol(name.to_owned()));
                return;
            }
        };
        agent.token = None;
        let mut outdated_link = None;
        if agent.cluster_uid().is_some_and(|known| known != uid) {
            // A real agent has no session while it enrols. A hub that lags would go on sending the old generations.
            outdated_link = agent.process.as_ref().and_then(|process| process.link());
            // The cluster was registered again and its generations restart, so the old position on disk must not
            // outrank them.
            (agent.disk.position, agent.disk.mark) = Default::default();
        }
        agent.identity = Some((serial, uid.clone()));
        agent.certificate = certificate;
        self.time.note(format_args!("agent {name} enrolled as {uid}"));
        let incarnation = agent.incarnation;
        if let Some(process) = &mut agent.process {
            process.refused = false;
        }
        if let Some(link) = outdated_link {
            self.break_link(link);
        }
        self.time.after(Millis(5), Event::Dial { agent: name.to_owned(), incarnation });
    }

    /// Connects an agent to a random running hub.
    pub(crate) fn dial(&mut self, name: &str, incarnation: Incarnation) {
        let hubs: Vec<u64> = self.hubs.iter().filter(|(_, node)| node.up).map(|(id, _)| *id).collect();
        let hub = self.time.random.try_pick(&hubs).copied();
        let again = Millis(self.time.random.between(200, 3_000));
        let Some(agent) = self.agents.get_mut(name) else { return };
        let (identity, position) = (agent.identity.clone(), agent.disk.position);
        let claim = HistoryClaim::new(position, agent.disk.mark);
        let ready = agent.process(incarnation).filter(|it| it.uplink.is_none() && !it.refused);
        let Some(rules) = ready.map(|process| rules_capability(&process.check_runner.rules)) else { return };
        let Some((serial, uid)) = identity else { return };
        let hub = hub.filter(|hub| self.accepts_certificate(*hub, name));
        let link = hub.and_then(|hub| self.connect(name, hub, (uid, serial), incarnation));
        let Some(link) = link else {
            self.time.after(again, Event::Dial { agent: name.to_owned(), incarnation });
            return;
        };
        self.time.note(format_args!("agent {name} connects to hub {} on link {link}", hub.unwrap_or_default()));
        let mut hello = handshake::hello(handshake::AGENT_SOFTWARE);
        hello.capabilities.push(rules);
        hello.capabilities.extend(self.has_restores().then(|| claim.capability()));
        let mut session = AgentSession::new(hello, incarnation, position.0, position.1);
        // The simulated disk stores only whole changes.
        session.resume_download(DownloadStart { is_all_or_nothing: true, ..DownloadStart::default() });
        let uplink = Uplink { link, session, connected: false, cursor: ReceiptSeq::ZERO, mark: None };
        if let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process(incarnation)) {
            process.uplink = Some(uplink);
        }
        self.drive_agent(name);
    }

    /// Clears the agent's lost connection and schedules a reconnect.
    pub(crate) fn connection_lost(&mut self, name: &str, link: u64) {
        let again = Millis(self.time.random.between(20, 2_000));
        let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process.as_mut()) else { return };
        if process.link() != Some(link) {
            return;
        }
        process.uplink = None;
        let incarnation = process.incarnation;
        self.time.after(again, Event::Dial { agent: name.to_owned(), incarnation });
    }

    /// Delivers a frame from the hub to the agent.
    pub(crate) fn agent_receives(&mut self, name: &str, link: u64, frame: &Frame) {
        let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process.as_mut()) else { return };
        let Some(uplink) = process.uplink.as_mut().filter(|uplink| uplink.link == link) else { return };
        let session = &mut uplink.session;
        let handled = match frame.stream {
            Stream::HubControl => match decode(&frame.bytes) {
                Ok(HubControl::Mark(mark)) => {
                    uplink.mark = uplink.mark.max(Some(mark));
                    Ok(())
                }
                Ok(HubControl::ListReleases) => {
                    for message in self.list_releases(name) {
                        self.send(link, Stream::AgentControl, encode(&message));
                    }
                    Ok(())
                }
                other => other.and_then(|message| session.handle_control(message).map_err(|error| error.to_string())),
            },
            Stream::HubBlobs => {
                decode(&frame.bytes).and_then(|message| session.handle_blob(message).map_err(|error| error.to_string()))
            }
            Stream::HubReceipts => {
                decode::<ReceiptReply>(&frame.bytes).map(|reply| session.handle_receipt_reply(&reply))
            }
            Stream::AgentControl | Stream::AgentBlobs | Stream::AgentReceipts => return,
        };
        if let Err(error) = handled {
            if self.is_bad(name) {
                // The misbehaving agent can receive invalid frames in response to its own.
                self.break_link(link);
                return;
            }
            self.refuse(format!("link {link}: agent {name} rejected a frame from the hub: {error}"));
            return;
        }
        self.drive_agent(name);
        self.pump(name);
    }

    /// Performs the pending actions of the agent's session.
    pub(crate) fn drive_agent(&mut self, name: &str) {
        // The bound is a safeguard: each action results from one input.
        for _ in 0..10_000 {
            let Some(agent) = self.agents.get_mut(name) else { return };
            let Some(process) = agent.process.as_mut() else { return };
            let Some(uplink) = process.uplink.as_mut() else { return };
            let link = uplink.link;
            let Some(action) = uplink.session.poll() else { return };
            match action {
                AgentAction::Control(message) => self.send(link, Stream::AgentControl, encode(&message)),
                AgentAction::Transfer(TransferAction::Fetch { blobs, bytes_max }) => {
                    let request = fetch_request(blobs.iter().map(|blob| (blob.digest, blob.resume)), bytes_max);
                    self.send(link, Stream::AgentBlobs, encode(&request));
                }
                // Simulated frames are not compressed.
                AgentAction::Transfer(TransferAction::Decode { digest, frame, .. }) => {
                    if let Err(error) = uplink.session.handle_decoded(digest, Some(frame)) {
                        return self.refuse(format!("link {link}: agent {name} rejected a blob from the hub: {error}"));
                    }
                }
                AgentAction::Connected { .. } => uplink.connected = true,
                AgentAction::Load(digest) => {
                    let content = agent.disk.blob(digest).cloned();
                    let content = content.as_ref().map(|content| content.as_slice());
                    if let Err(error) = uplink.session.handle_loaded(digest, content) {
                        let rule = "an agent must be able to read its own checkpoint, because it depends on it when no \
                             hub is reachable";
                        self.fail("checkpoint content is intact", rule, error.to_string());
                        return;
                    }
                }
                AgentAction::Lookup(digests) => {
                    let missing = digests.into_iter().filter(|digest| agent.disk.blob(*digest).is_none()).collect();
                    uplink.session.handle_missing(missing);
                }
                AgentAction::Store { digest, content } => agent.disk.stage(digest, content),
                AgentAction::Checkpoint(change) => self.checkpoint(name, change),
                AgentAction::Refresh { application, .. } => process.refresh(&application),
                AgentAction::Committed(up_to) => {
                    for key in process.reports.committed(up_to) {
                        agent.disk.tombstones.remove(&key);
                    }
                }
                AgentAction::Busy => uplink.cursor = ReceiptSeq::ZERO,
                AgentAction::Leave(_) => {
                    self.break_link(link);
                    return;
                }
                AgentAction::Refused { reason, .. } => {
                    self.time.note(format_args!("agent {name} is refused: {reason}"));
                    return self.break_link(link);
                }
                AgentAction::Dismissed(dismissal) => {
                    // Ignore a refusal of an identity that has since been replaced.
                    let identity = agent.identity.as_ref().map(|(serial, uid)| (uid, serial));
                    let of_link = self.links.get(&link).map(|link| (&link.cluster, &link.serial));
                    process.refused = identity == of_link;
                    self.time.note(format_args!("agent {name} is dismissed: {dismissal:?}"));
                    self.break_link(link);
                    return;
                }
                AgentAction::Rules(document) => self.follow_rules(name, document),
                AgentAction::Transfer(_)
                | AgentAction::Certificate(_)
                | AgentAction::Trust { .. }
                | AgentAction::Time(_) => {}
            }
        }
    }

    /// Writes a desired-state change to disk, passes it to the reconcilers, and only then acknowledges it to the hub.
    fn checkpoint(&mut self, name: &str, mut change: DesiredChange) {
        // The simulated agent finishes a deletion from its tombstone alone, without the hooks of the last assignment.
        change.assignments.retain(|_, assignment| !change.tombstones.iter().any(|it| it.uid == assignment.uid));
        self.check_received_content(name, &change.content);
        let plant = self.plant;
        let Some(agent) = self.agents.get_mut(name) else { return };
        let uid = agent.cluster_uid().unwrap_or_default().to_owned();
        if plant == Some(Plant::DiskRollsBack) {
            agent.older = Some(agent.disk.clone());
        }
        let orphaned = match agent.disk.accept(&change) {
            Ok(orphaned) => orphaned,
            Err(error) => {
                let rule = "a checkpoint may reference only manifests that are already on disk";
                self.fail("content is durable before its checkpoint", rule, error);
                return;
            }
        };
        let position = (change.epoch, change.to);
        let mut findings =
            vec![self.invariants.generations.on_disk(&uid, position), self.invariants.restores.stored(name, &change)];
        for assignment in change.assignments.values() {
            findings.push(self.invariants.releases.on_disk(&uid, &assignment.uid, assignment.ordinal));
        }
        // An Application can return to the cluster before its deletion there has finished.
        for tombstone in &change.tombstones {
            self.invariants.releases.forget(&uid, Some(&tombstone.uid));
        }
        let Some(process) = agent.process.as_mut() else { return };
        let known: Option<BTreeSet<_>> = change.known.clone().filter(|_| plant == Some(Plant::AbsenceDeletes));
        let short = |name: &NamespacedName, uid: &str| format!("{}/{}", name.name, uid.get(..4).unwrap_or_default());
        let assigned: Vec<String> = change.assignments.values().map(|it| short(&it.application, &it.uid)).collect();
        let ends: Vec<String> = change.tombstones.iter().map(|it| short(&it.application, &it.uid)).collect();
        let (assigned, ends) = (assigned.join(" "), ends.join(" "));
        process.handle_desired(change, &orphaned);
        if let Some(known) = known {
            process.delete_unlisted(&known);
        }
        if let Some(uplink) = &mut process.uplink {
            agent.disk.mark = uplink.mark.or(agent.disk.mark);
            uplink.session.handle_checkpointed();
        }
        self.coverage.checkpoints += 1;
        self.coverage.orphaned += orphaned.len() as u64;
        self.time.note(format_args!(
            "agent {name} checkpointed epoch {} generation {}: assigned [{assigned}], to delete [{ends}], {} orphaned",
            position.0,
            position.1,
            orphaned.len()
        ));
        for finding in findings {
            self.record_check(finding);
        }
    }

    /// Sends the agent's queued status reports to the hub.
    pub(crate) fn upload(&mut self, name: &str) {
        let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process.as_mut()) else { return };
        let Some(uplink) = process.uplink.as_mut().filter(|uplink| uplink.connected) else { return };
        let receipts = process.reports.upload(&mut uplink.cursor);
        if !receipts.is_empty() {
            let link = uplink.link;
            self.send(link, Stream::AgentReceipts, encode(&ReceiptUpload::Receipts { receipts }));
        }
    }
}
