//! Runs one session with a hub over three streams: control, blobs and status reports.
//!
//! The protocol's state machine determines the order of events, and this module performs its network and disk actions.
//! Status reports are sent by a separate task, so a large report never delays the hub's messages.

mod apis;
mod disk_failure;
mod download;
mod site;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use windlass_compression::MessageHistory;
use windlass_formats::{
    json::{self, Json},
    time::Millis,
};
use windlass_metrics::GaugeGuard;
use windlass_model::{
    ids::ReceiptSeq,
    resource::CAN_WRITE_FACT,
    status::{API_SERVER_ERROR, DISK_ERROR, TRANSPORT_FACT},
};
use windlass_protocol::{
    handshake,
    history::{HistoryClaim, HistoryMark, RunningReport},
    message::{AgentControl, BlobReply, DOWNLOAD_FACT, HubControl, ReceiptReply, StreamOpen},
    rules::RulesDocument,
    session::{AgentAction, AgentSession, DesiredChange, rules_capability, trust_capability},
};
use windlass_transport::{
    endpoint::{CloseCode, Connection},
    stream::{FrameReceiver, FrameSender},
};

use self::{apis::SentApis, download::ProgressReport};
use super::{
    AGENT_SOFTWARE, HELLO_DEADLINE, SessionEnd, Uplink, is_disk_failure, renew::RenewalTerms, uploads::Uploads,
};
use crate::{
    ask::RequestHandler,
    checkpoint::{Checkpoint, CheckpointError, Position},
    clock::{Clock, SessionTime},
    cluster::read_facts_in_mode,
    cluster_values::{self, ValuesFollower},
    executor::Command,
    identity::IdentityRecord,
};

/// The interval for checking whether the certificate is due for renewal. It is polled instead of using one long timer,
/// because the clock may be changed.
const RENEWAL_CHECK: Duration = Duration::from_secs(10);
/// The interval at which the cluster facts, such as the Kubernetes version, are read again.
const FACTS_PERIOD: Duration = Duration::from_secs(300);
/// The interval at which a read-only agent in observe mode checks its permissions, because a cutover waits for them.
const PERMISSIONS_PERIOD: Duration = Duration::from_secs(10);
/// The interval at which unchanged cluster facts are sent again. The hub does not acknowledge them, so this repairs a loss.
const FACTS_REPEAT: Duration = Duration::from_secs(3600);
/// The period over which agents randomly spread their certificate renewals after receiving new roots.
const RENEWAL_SPREAD: Duration = Duration::from_secs(3);
/// The timeout for reading the cluster facts from the API server.
const FACTS_DEADLINE: Duration = Duration::from_secs(10);
/// How long to wait after a session fails for the hub's message with the reason.
const LAST_FRAME_WAIT: Duration = Duration::from_millis(500);

struct Session<'a> {
    uplink: &'a mut Uplink,
    record: &'a mut IdentityRecord,
    hub: &'a str,
    machine: AgentSession,
    control: FrameSender,
    blobs: FrameSender,
    /// The stream for status reports. It is handed to the upload task once the hub has accepted the session.
    receipts: Option<FrameSender>,
    uploads: Option<Uploads>,
    /// The history of the control messages from the hub.
    received: MessageHistory,
    /// The history of the control messages to the hub.
    sent: MessageHistory,
    /// The cluster facts that were last sent in this session, and the time at which they were sent.
    sent_facts: Option<(serde_json::Value, Instant)>,
    sent_apis: SentApis,
    connected: bool,
    /// Keeps the session in the metrics, from the moment that the hub accepts it.
    counted: Option<GaugeGuard<0>>,
    connection: Connection,
    /// The task that handles the hub's requests. It starts when the hub accepts the session, and stops with the
    /// session.
    answers: Option<AbortOnDropHandle<()>>,
    renewal_asked: bool,
    /// Whether a renewal was already requested because of a new root certificate.
    root_asked: bool,
    /// The result of the last check that has parsed the certificate and the roots, unless one of them has changed since.
    renewal_terms: Option<RenewalTerms>,
    /// The time of the next check for certificate renewal.
    renewal: Instant,
    time: SessionTime,
    progress: ProgressReport,
    /// The newest mark of the hub's history that this session has received.
    mark: Option<HistoryMark>,
    /// Whether this session has stored a complete desired state.
    has_desired_state: bool,
    /// The time of the next check whether the kit's age keys are still needed.
    kit_check: Instant,
    follower: ValuesFollower,
}

/// Runs a session on a new connection, and returns the reason why it ended.
pub(super) async fn run(
    uplink: &mut Uplink,
    connection: &Connection,
    hub: &str,
    record: &mut IdentityRecord,
) -> SessionEnd {
    let opened = async {
        let control = open(connection, StreamOpen::Control).await?;
        let blobs = open(connection, StreamOpen::Blobs).await?;
        let receipts = open(connection, StreamOpen::Receipts).await?;
        anyhow::Ok((control, blobs, receipts))
    };
    let (mut control, blobs, receipts) = match opened.await {
        Ok(streams) => streams,
        Err(error) => return SessionEnd::Failed { error, connected: false },
    };
    let Position { epoch, generation } = uplink.position;
    let mut hello = handshake::hello(AGENT_SOFTWARE);
    if let Some(enrolled) = &record.enrolled {
        hello.capabilities.push(trust_capability(&enrolled.roots, &enrolled.hubs));
    }
    let rules = uplink.checkpoint.run(Checkpoint::rules).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the cluster's settings from the agent's disk; requesting them from the hub");
        RulesDocument::default()
    });
    hello.capabilities.push(rules_capability(&rules));
    let position = uplink.position;
    let claim = uplink.checkpoint.run(move |disk| disk.history_claim(position)).await;
    let claim = claim.unwrap_or_else(|_| HistoryClaim::new((epoch, generation), None));
    hello.capabilities.push(uplink.writer.history.borrow().newest_claim(claim).capability());
    let mut session = Session {
        machine: AgentSession::new(hello, record.incarnation(), epoch, generation),
        time: SessionTime::new(&uplink.shared.time),
        follower: uplink.follow_values(),
        uplink,
        record,
        hub,
        control: control.0,
        blobs: blobs.0,
        receipts: Some(receipts.0),
        uploads: None,
        received: MessageHistory::default(),
        sent: MessageHistory::default(),
        sent_facts: None,
        sent_apis: SentApis::default(),
        connected: false,
        counted: None,
        connection: connection.clone(),
        answers: None,
        renewal_asked: false,
        root_asked: false,
        renewal_terms: None,
        renewal: Instant::now(),
        progress: ProgressReport::default(),
        mark: None,
        has_desired_state: false,
        kit_check: Instant::now() + FACTS_PERIOD,
    };
    let ended = session.run_to_end(&mut control.1, blobs.1, receipts.1).await;
    connection.close(CloseCode::DONE, "session ended");
    ended
}

/// Returns the hub's reason for ending the session, if the rest of the control stream has one.
///
/// Streams are not ordered among each other, so the end of another stream can overtake the reason.
async fn last_frame(control: &mut FrameReceiver) -> Option<SessionEnd> {
    loop {
        match control.recv::<HubControl>().await.ok()?? {
            HubControl::Dismissed(dismissal) => return Some(SessionEnd::Dismissed(dismissal)),
            HubControl::Refused { reason, .. } => return Some(SessionEnd::Refused(reason)),
            _ => {}
        }
    }
}

pub(super) async fn open(connection: &Connection, kind: StreamOpen) -> anyhow::Result<(FrameSender, FrameReceiver)> {
    let (mut send, receive) = connection.open_bi().await?;
    send.send(&kind).await?;
    if kind == StreamOpen::Control {
        send.set_priority(1);
    }
    Ok((send, receive))
}

impl Session<'_> {
    async fn run_to_end(
        &mut self,
        control: &mut FrameReceiver,
        mut blobs: FrameReceiver,
        mut receipts: FrameReceiver,
    ) -> SessionEnd {
        let driven = match self.resume_download().await {
            Ok(()) => self.drive(control, &mut blobs, &mut receipts).await,
            Err(error) => Err(error),
        };
        let error = match driven {
            Ok(ended) => return ended,
            Err(error) => error,
        };
        if is_disk_failure(&error)
            && let Ok(Some(ended)) = Box::pin(self.report_disk_failure(control)).await
        {
            return ended;
        }
        let refusal = timeout(LAST_FRAME_WAIT, last_frame(control)).await.ok().flatten();
        refusal.unwrap_or(SessionEnd::Failed { error, connected: self.connected })
    }

    async fn drive(
        &mut self,
        control: &mut FrameReceiver,
        blobs: &mut FrameReceiver,
        receipts: &mut FrameReceiver,
    ) -> anyhow::Result<SessionEnd> {
        let (clock, mut disk_error) = (Clock::start(), self.uplink.checkpoint.disk_error());
        let shared = Arc::clone(&self.uplink.shared);
        let hello_timeout = self.connection.scaled_timeout(HELLO_DEADLINE);
        let (hello_by, port) = (Instant::now() + hello_timeout, Arc::clone(&self.uplink.port));
        let ask =
            async || timeout(FACTS_DEADLINE, read_facts_in_mode(port.as_ref(), shared.observes.subscribe())).await;
        let facts = ask();
        tokio::pin!(facts);
        let (mut unseen, mut notice) = (shared.cluster_outage.subscribe(), self.uplink.writer.notice.subscribe());
        let (mut holds, mut modes) = (shared.hold.subscribe(), shared.observes.subscribe());
        let mut apis = port.reported_apis();
        let (mut asked, mut facts_known, mut values) = (Instant::now(), false, self.follower.values.clone());
        loop {
            if let Some(ended) = self.perform().await? {
                return Ok(ended);
            }
            let timer = self.machine.poll_timeout().map(|at| clock.instant(at));
            tokio::select! {
                Ok(()) = notice.changed(), if facts_known => self.send_facts().await?,
                Ok(()) = holds.changed(), if facts_known => self.send_facts().await?,
                Ok(()) = disk_error.changed(), if facts_known => self.send_facts().await?,
                Ok(()) = modes.changed(), if facts_known => self.send_facts().await?,
                Ok(()) = values.changed(), if facts_known => self.send_facts().await?,
                Ok(()) = apis.changed(), if facts_known => self.send_facts().await?,
                () = shared.repair.notified() => return self.end_for_repair().await,
                frame = control.recv::<HubControl>() => {
                    let frame = frame?.context("the hub closed the control stream of the agent's connection")?;
                    self.machine.handle_timeout(clock.now());
                    self.receive_control(frame).await?;
                }
                frame = blobs.recv::<BlobReply>() => {
                    let frame = frame?.context("the hub closed the stream on which it sends manifests to the agent")?;
                    self.machine.handle_timeout(clock.now());
                    self.machine.handle_blob(frame)?;
                }
                () = sleep_until(self.progress.due.unwrap_or(hello_by)), if self.progress.due.is_some() => self.report_progress().await?,
                frame = receipts.recv::<ReceiptReply>() => {
                    let frame = frame?.context("the hub closed the stream on which the agent sends status reports")?;
                    self.machine.handle_receipt_reply(&frame);
                }
                () = sleep_until(timer.unwrap_or(hello_by)), if timer.is_some() => {
                    self.machine.handle_timeout(clock.now());
                }
                () = sleep_until(hello_by), if !self.connected => {
                    return Err(anyhow!("the hub completed the TLS handshake but did not start the session within {} s", hello_timeout.as_secs()));
                }
                answer = &mut facts, if self.connected && !facts_known => {
                    facts_known = true;
                    let known = answer.ok().and_then(Result::ok).or_else(|| self.uplink.facts.take());
                    self.uplink.facts = Some(known.unwrap_or_else(|| serde_json::json!({})));
                    self.send_facts().await?;
                }
                Ok(()) = unseen.changed(), if facts_known => {
                    if unseen.borrow_and_update().is_none() {
                        // The API server is reachable again, and may have been upgraded.
                        facts.set(ask());
                        facts_known = false;
                    }
                    self.send_facts().await?;
                }
                () = sleep_until(asked + self.facts_period()), if facts_known => {
                    (asked, facts_known) = (Instant::now(), false);
                    facts.set(ask());
                }
                () = sleep_until(self.renewal), if self.connected => self.check_periodically().await?,
            }
        }
    }

    /// Returns the interval at which the facts are read, which is short while a cutover may be waiting for permissions.
    fn facts_period(&self) -> Duration {
        let is_restricted = self.uplink.facts.as_ref().is_none_or(|it| it.get(CAN_WRITE_FACT).is_none());
        if is_restricted && *self.uplink.shared.observes.borrow() { PERMISSIONS_PERIOD } else { FACTS_PERIOD }
    }

    /// Forgets the position, so that the next session fetches the full desired state.
    async fn end_for_repair(&mut self) -> anyhow::Result<SessionEnd> {
        self.uplink.checkpoint.run(Checkpoint::reset_position).await?;
        self.uplink.position = Position::default();
        Ok(SessionEnd::Repair)
    }

    /// Deletes a kit's unused keys, updates the cluster facts and renews the certificate if necessary.
    async fn check_periodically(&mut self) -> anyhow::Result<()> {
        self.renewal = Instant::now() + RENEWAL_CHECK;
        if self.kit_check <= Instant::now() {
            self.kit_check = Instant::now() + FACTS_PERIOD;
            Box::pin(self.retire_kit_keys()).await?;
        }
        self.update_facts().await?;
        self.renew_when_due().await
    }

    async fn receive_control(&mut self, message: HubControl) -> anyhow::Result<()> {
        self.warn_about_older_epoch(&message);
        match self.received.unpack(message)? {
            HubControl::Bandwidth(limit) => self.connection.set_send_rate(limit),
            HubControl::Mark(mark) => self.mark = self.mark.max(Some(mark)),
            HubControl::ListReleases => Box::pin(self.list_releases()).await?,
            HubControl::ListSiteActions { after } => Box::pin(self.list_site_actions(after)).await?,
            message => self.machine.handle_control(message)?,
        }
        Ok(())
    }

    /// Tells a hub that holds Applications which releases the checkpoint has.
    async fn list_releases(&mut self) -> anyhow::Result<()> {
        let releases = self.uplink.checkpoint.run(|disk| Ok(disk.restore()?.releases())).await?;
        for part in RunningReport::parts(releases) {
            self.control.send(&AgentControl::Releases(part)).await?;
        }
        Ok(())
    }

    fn warn_about_older_epoch(&self, message: &HubControl) {
        if matches!(message, HubControl::Hello { epoch, .. } if *epoch < self.uplink.position.epoch) {
            tracing::error!(
                hub = self.hub,
                "this hub belongs to a hub cluster that a restore or recovery has replaced, so the agent ignores its \
                 desired state; stop that hub"
            );
        }
    }

    /// Performs the pending actions of the session state machine. Returns the reason if one of them ends the session.
    async fn perform(&mut self) -> anyhow::Result<Option<SessionEnd>> {
        while let Some(action) = self.machine.poll() {
            match action {
                AgentAction::Control(message) => self.control.send(&message).await?,
                AgentAction::Connected { hub, agreed } => {
                    tracing::info!(hub = self.hub, node = hub, version = %agreed.peer, "connected to the hub");
                    self.connected = true;
                    let layout = agreed.layout();
                    self.control.set_layout(layout);
                    self.sent = MessageHistory::new(layout);
                    self.counted = Some(self.uplink.metrics.open_session());
                    self.uplink.has_proven_key = false;
                    self.uplink.writer.update(|writer, _| writer.handle_admitted());
                    let Uplink { port, commands, shared, config, .. } = &self.uplink;
                    let answers =
                        RequestHandler::new(Arc::clone(port), commands.clone(), Arc::clone(shared), config.allow_exec);
                    let answers = answers.serve(self.connection.clone(), layout);
                    self.answers = Some(AbortOnDropHandle::new(tokio::spawn(answers)));
                    if let Some(sender) = self.receipts.take() {
                        self.uploads = Some(Uploads::start(sender, layout, Arc::clone(&self.uplink.shared)));
                    }
                }
                AgentAction::Load(digest) => self.load_index(digest).await?,
                AgentAction::Transfer(action) => self.transfer(action).await?,
                AgentAction::Lookup(digests) => {
                    let missing = self.uplink.checkpoint.find_missing(digests).await?;
                    self.machine.handle_missing(missing);
                }
                AgentAction::Store { digest, content } => {
                    self.uplink.checkpoint.run(move |disk| disk.put_blob(digest, &content)).await?;
                }
                AgentAction::Checkpoint(change) => self.accept(change).await?,
                AgentAction::Refresh { application, hard } => {
                    self.command(Command::Refresh { application, hard }).await?;
                }
                AgentAction::Certificate(chain) => {
                    self.record.renew(chain)?;
                    self.renewal_terms = None;
                    self.uplink.publish_identity(self.record);
                    self.uplink.identity_storage.write(self.record).await?;
                    self.renewal_asked = false;
                    tracing::info!("certificate renewed");
                    self.send_facts().await?;
                }
                AgentAction::Trust { roots, hubs } => {
                    self.record.trust(roots, hubs)?;
                    self.renewal_terms = None;
                    self.uplink.publish_identity(self.record);
                    self.uplink.identity_storage.write(self.record).await?;
                    tracing::info!("received updated root certificates and hub addresses");
                    // A new root requires new certificates. Add jitter so that agents do not all renew at once.
                    self.renewal = Instant::now() + RENEWAL_SPREAD.mul_f64(fraction(self.uplink.number()));
                    self.send_facts().await?;
                }
                AgentAction::Rules(document) => self.follow(document).await?,
                AgentAction::Time(now) => self.follow_time(now).await?,
                AgentAction::Committed(up_to) => self.committed(up_to).await?,
                AgentAction::Busy => {
                    if let Some(uploads) = &self.uploads {
                        uploads.resend();
                    }
                }
                AgentAction::Leave(reason) => return Ok(Some(SessionEnd::Away(reason))),
                AgentAction::Dismissed(dismissal) => return Ok(Some(SessionEnd::Dismissed(dismissal))),
                AgentAction::Refused { reason, .. } => return Ok(Some(SessionEnd::Refused(reason))),
            }
        }
        Ok(None)
    }

    /// Stores a change of desired state, passes it to the executor, and only then acknowledges it to the hub.
    async fn accept(&mut self, change: DesiredChange) -> anyhow::Result<()> {
        let position = Position { epoch: change.epoch, generation: change.to };
        let mark = self.mark;
        let accept = move |disk: &Checkpoint| disk.accept_marked(&change, mark).map(|orphaned| (change, orphaned));
        let (change, orphaned) = self.uplink.checkpoint.run(accept).await?;
        let is_complete = change.downloading.is_empty();
        if is_complete {
            self.uplink.position = position;
        }
        self.uplink.writer.history.send_modify(|history| history.note_accepted(mark));
        self.uplink.writer.note_accepted((position.epoch, position.generation), self.uplink.checkpoint.stamp());
        tracing::info!(
            epoch = position.epoch.0,
            generation = position.generation.0,
            assignments = change.assignments.len(),
            tombstones = change.tombstones.len(),
            downloading = change.downloading.len(),
            "stored new desired state from the hub"
        );
        self.command(Command::Desired(Box::new(change), orphaned)).await?;
        self.machine.handle_checkpointed();
        if is_complete {
            self.report_progress().await?;
            if !std::mem::replace(&mut self.has_desired_state, true) {
                self.command(Command::HubAsked).await?;
                Box::pin(self.retire_kit_keys()).await?;
            }
        }
        Ok(())
    }

    /// Stores new cluster rules and then passes them to the executor. Rules that this version cannot parse are ignored.
    async fn follow(&self, document: RulesDocument) -> anyhow::Result<()> {
        match self.uplink.checkpoint.run(move |disk| disk.save_rules(&document)).await {
            Ok(rules) => {
                let stamp = self.uplink.checkpoint.stamp();
                self.uplink.writer.update(|writer, _| writer.handle_stamp(stamp));
                self.command(Command::Rules(Box::new(rules))).await
            }
            Err(error @ CheckpointError::Damaged { .. }) => {
                tracing::error!(%error, "cannot parse the cluster's settings from the hub, so the previous settings remain in \
                     effect; upgrade the agent");
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn command(&self, command: Command) -> anyhow::Result<()> {
        self.uplink.commands.send(command).await.map_err(|_| anyhow!("the agent's sync task has stopped"))
    }

    async fn committed(&self, up_to: ReceiptSeq) -> anyhow::Result<()> {
        let ended = self.uplink.shared.reporter().committed(up_to);
        if !ended.is_empty() {
            self.uplink.checkpoint.run(move |disk| disk.forget_tombstones(&ended)).await?;
        }
        Ok(())
    }

    async fn follow_time(&mut self, now: Millis) -> anyhow::Result<()> {
        self.time.record(now);
        self.update_facts().await
    }

    /// Resends the cluster facts if the clock skew has changed.
    async fn update_facts(&mut self) -> anyhow::Result<()> {
        if self.time.has_new_skew() { self.send_facts().await } else { Ok(()) }
    }

    /// Sends the cluster facts to the hub, with the agent's version, errors and trusted roots. The hub uses the roots
    /// to determine when an old root can be removed.
    async fn send_facts(&mut self) -> anyhow::Result<()> {
        let Some(mut facts) = self.uplink.facts.clone() else { return Ok(()) };
        json::set(&mut facts, &[TRANSPORT_FACT], self.connection.transport().to_string().into());
        handshake::add_version_facts(&mut facts);
        json::set(&mut facts, &[windlass_model::status::HUB_ADDRESSES_FACT], self.uplink.hubs(self.record).into());
        // Send the list even if it is empty, because its presence shows that this agent supports checks.
        let endpoints: Vec<&str> = self.uplink.config.endpoints.keys().map(String::as_str).collect();
        json::set(&mut facts, &["endpoints"], endpoints.into());
        if let Some(error) = &*self.uplink.shared.cluster_outage.borrow() {
            json::set(&mut facts, &[API_SERVER_ERROR], error.as_str().into());
        }
        self.time.add_skew(&mut facts);
        if let Some(hold) = &*self.uplink.shared.hold.borrow() {
            json::set(&mut facts, &[windlass_model::site::LOCAL_HOLD], serde_json::json!(hold));
        }
        if *self.uplink.shared.observes.borrow() {
            json::set(&mut facts, &[windlass_model::resource::OBSERVING_FACT], true.into());
        }
        if let Some(progress) = &self.progress.reported {
            json::set(&mut facts, &[DOWNLOAD_FACT], serde_json::to_value(progress)?);
        }
        if let Some((name, message)) = &*self.uplink.writer.notice.borrow() {
            json::set(&mut facts, &[*name], message.as_str().into());
        }
        if let Some(error) = &*self.uplink.checkpoint.disk_error().borrow() {
            json::set(&mut facts, &[DISK_ERROR], error.as_str().into());
        }
        if let Some((identity, bundle)) = self.record.identity()? {
            let pins: Vec<String> = bundle.pins()?.iter().map(ToString::to_string).collect();
            json::set(&mut facts, &["trust", "roots"], pins.into());
            if let Some(root) = identity.root_among(&bundle) {
                json::set(&mut facts, &["trust", "issuedBelow"], root.to_string().into());
            }
        }
        self.uplink.add_recipient(&mut facts).await;
        cluster_values::add_to_facts(self.follower.values.borrow().as_ref(), &mut facts);
        let is_sent = self.sent_facts.as_ref().is_some_and(|(sent, at)| *sent == facts && at.elapsed() < FACTS_REPEAT);
        if is_sent && !self.are_apis_due() {
            return Ok(());
        }
        self.sent_facts = Some((facts.clone(), Instant::now()));
        self.add_api_report(&mut facts);
        self.control.send(&self.sent.pack(AgentControl::Facts { facts: Json(facts) })).await?;
        Ok(())
    }

    async fn renew_when_due(&mut self) -> anyhow::Result<()> {
        if self.renewal_terms.is_none() {
            self.renewal_terms = RenewalTerms::of(self.record)?;
        }
        let Some(RenewalTerms { due, is_outdated }) = self.renewal_terms else { return Ok(()) };
        if self.renewal_asked || (self.uplink.shared.time.now() < due && (!is_outdated || self.root_asked)) {
            return Ok(());
        }
        let Some((identity, _)) = self.record.identity()? else { return Ok(()) };
        self.renewal_asked = true;
        // Request this only once per session, because the hub may not have the new root yet.
        self.root_asked |= is_outdated;
        let signing_request = identity.key().signing_request()?;
        self.control.send(&AgentControl::Renew { signing_request }).await?;
        Ok(())
    }
}

/// Maps a random `u64` to a number between 0 and 1.
fn fraction(random: u64) -> f64 {
    f64::from(u32::try_from(random >> 32).unwrap_or_default()) / f64::from(u32::MAX)
}
