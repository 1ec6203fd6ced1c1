//! One session: three streams, the session machine of the protocol, and the disk.
//!
//! The machine owns the order of things; this file performs its actions. Receipts have a task of their own, so that a large
//! detail never delays what the hub wants.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow};
use tokio::{
    sync::Notify,
    task::AbortHandle,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use windlass_protocol::{
    handshake,
    ids::ReceiptSeq,
    json::{self, Json},
    message::{AgentControl, BlobReply, HubControl, ReceiptReply, StreamOpen},
    rules::RulesDocument,
    session::{AgentAction, AgentSession, DesiredChange, rules_capability, trust_capability},
    status::{API_SERVER_ERROR, DISK_ERROR},
    time::Millis,
};
use windlass_transport::{
    endpoint::{CloseCode, Connection},
    stream::{FrameReceiver, FrameSender},
};

use super::{Ended, HELLO_DEADLINE, SOFTWARE, Uplink};
use crate::{
    ask::Answers,
    checkpoint::{Checkpoint, CheckpointError, Position},
    clock::{Clock, SessionTime},
    executor::{Command, Shared},
    identity::IdentityRecord,
    reporter::Cursor,
};

/// After the hub could not commit receipts.
const BUSY_WAIT: Duration = Duration::from_secs(2);
/// Between two looks at the age of the certificate: the clock may be set, so it is never slept through.
const RENEWAL_CHECK: Duration = Duration::from_secs(10);
/// How often the cluster is asked for its facts while nothing else tells of a change.
const FACTS_PERIOD: Duration = Duration::from_secs(300);
/// After new roots, agents renew within this time.
const RENEWAL_SPREAD: Duration = Duration::from_secs(3);
/// The cluster has this long to tell its facts.
const FACTS_DEADLINE: Duration = Duration::from_secs(10);
/// After a session has failed, the hub's reason may still arrive within this time.
const LAST_FRAME_WAIT: Duration = Duration::from_millis(500);

struct Session<'a> {
    uplink: &'a mut Uplink,
    record: &'a mut IdentityRecord,
    hub: &'a str,
    machine: AgentSession,
    control: FrameSender,
    blobs: FrameSender,
    /// Present until the hub has admitted us: receipts are not sent before.
    receipts: Option<FrameSender>,
    uploads: Option<Uploads>,
    connected: bool,
    connection: Connection,
    /// Answers the hub's questions once it has admitted us; ends with the session.
    answers: Option<AbortOnDropHandle<()>>,
    renewal_asked: bool,
    /// A renewal was asked for the sake of a new root.
    root_asked: bool,
    /// When to look at the certificate.
    renewal: Instant,
    time: SessionTime,
}

/// The task that sends receipts; ends with the session.
struct Uploads {
    task: AbortHandle,
    again: Arc<Notify>,
}

impl Drop for Uploads {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Runs a session over a fresh connection until it ends.
pub(super) async fn run(uplink: &mut Uplink, connection: &Connection, hub: &str, record: &mut IdentityRecord) -> Ended {
    let opened = async {
        let control = open(connection, StreamOpen::Control).await?;
        let blobs = open(connection, StreamOpen::Blobs).await?;
        let receipts = open(connection, StreamOpen::Receipts).await?;
        anyhow::Ok((control, blobs, receipts))
    };
    let (mut control, blobs, receipts) = match opened.await {
        Ok(streams) => streams,
        Err(error) => return Ended::Failed { error, connected: false },
    };
    let Position { epoch, generation } = uplink.position;
    let mut hello = handshake::hello(SOFTWARE);
    if let Some(enrolled) = &record.enrolled {
        hello.capabilities.push(trust_capability(&enrolled.roots, &enrolled.hubs));
    }
    let rules = uplink.checkpoint.run(Checkpoint::rules).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "the hub is asked for the rules again");
        RulesDocument::default()
    });
    hello.capabilities.push(rules_capability(&rules));
    let mut session = Session {
        machine: AgentSession::new(hello, record.incarnation(), epoch, generation),
        time: SessionTime::new(&uplink.shared.time),
        uplink,
        record,
        hub,
        control: control.0,
        blobs: blobs.0,
        receipts: Some(receipts.0),
        uploads: None,
        connected: false,
        connection: connection.clone(),
        answers: None,
        renewal_asked: false,
        root_asked: false,
        renewal: Instant::now(),
    };
    let ended = match session.drive(&mut control.1, blobs.1, receipts.1).await {
        Ok(ended) => ended,
        Err(error) => {
            let refusal = timeout(LAST_FRAME_WAIT, last_frame(&mut control.1)).await.ok().flatten();
            refusal.unwrap_or(Ended::Failed { error, connected: session.connected })
        }
    };
    connection.close(CloseCode::DONE, "session ended");
    ended
}

/// Returns the hub's reason for ending the session, if the rest of the control stream has one.
///
/// Streams are not ordered among each other, so the end of another stream can overtake the reason.
async fn last_frame(control: &mut FrameReceiver) -> Option<Ended> {
    loop {
        match control.recv::<HubControl>().await.ok()?? {
            HubControl::Dismissed(dismissal) => return Some(Ended::Dismissed(dismissal)),
            HubControl::Refused { reason, retry } => return Some(Ended::Refused { reason, retry }),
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
    async fn drive(
        &mut self,
        control: &mut FrameReceiver,
        mut blobs: FrameReceiver,
        mut receipts: FrameReceiver,
    ) -> anyhow::Result<Ended> {
        let clock = Clock::start();
        let shared = Arc::clone(&self.uplink.shared);
        let hello_by = Instant::now() + HELLO_DEADLINE;
        let port = Arc::clone(&self.uplink.port);
        let ask = || {
            let port = Arc::clone(&port);
            async move { timeout(FACTS_DEADLINE, port.facts()).await }
        };
        let facts = ask();
        tokio::pin!(facts);
        let (mut unseen, mut notice) = (shared.unseen.subscribe(), self.uplink.writer.notice.subscribe());
        let (mut asked, mut facts_known) = (Instant::now(), false);
        loop {
            if let Some(ended) = self.perform().await? {
                return Ok(ended);
            }
            let timer = self.machine.poll_timeout().map(|at| clock.instant(at));
            tokio::select! {
                Ok(()) = notice.changed(), if facts_known => self.tell_facts().await?,
                () = shared.repair.notified() => {
                    self.uplink.checkpoint.run(Checkpoint::reset_position).await?;
                    self.uplink.position = Position::default();
                    return Ok(Ended::Repair);
                }
                frame = control.recv::<HubControl>() => {
                    let frame = frame?.context("the hub ended the control stream")?;
                    self.machine.handle_control(frame)?;
                }
                frame = blobs.recv::<BlobReply>() => {
                    let frame = frame?.context("the hub ended the blobs stream")?;
                    self.machine.handle_blob(frame)?;
                }
                frame = receipts.recv::<ReceiptReply>() => {
                    let frame = frame?.context("the hub ended the receipts stream")?;
                    self.machine.handle_receipt_reply(&frame);
                }
                () = sleep_until(timer.unwrap_or(hello_by)), if timer.is_some() => {
                    self.machine.handle_timeout(clock.now());
                }
                () = sleep_until(hello_by), if !self.connected => {
                    return Err(anyhow!("the hub did not say hello within {} s", HELLO_DEADLINE.as_secs()));
                }
                answer = &mut facts, if self.connected && !facts_known => {
                    facts_known = true;
                    let known = answer.ok().and_then(Result::ok).or_else(|| self.uplink.facts.take());
                    self.uplink.facts = Some(known.unwrap_or_else(|| serde_json::json!({})));
                    self.tell_facts().await?;
                }
                Ok(()) = unseen.changed(), if facts_known => {
                    if unseen.borrow_and_update().is_none() {
                        // It may be another version now.
                        facts.set(ask());
                        facts_known = false;
                    }
                    self.tell_facts().await?;
                }
                () = sleep_until(self.renewal), if self.connected => {
                    self.renewal = Instant::now() + RENEWAL_CHECK;
                    // What had to be kept has been by now: else this session had ended.
                    let has_recovered = asked.elapsed() >= RENEWAL_CHECK && self.uplink.disk_error.take().is_some();
                    self.update_facts(has_recovered).await?;
                    self.renew_when_due().await?;
                    if facts_known && asked.elapsed() >= FACTS_PERIOD {
                        // Kinds may have come.
                        (asked, facts_known) = (Instant::now(), false);
                        facts.set(ask());
                    }
                }
            }
        }
    }

    /// Performs what the machine wants; gives how the session ends, if it does.
    async fn perform(&mut self) -> anyhow::Result<Option<Ended>> {
        while let Some(action) = self.machine.poll() {
            match action {
                AgentAction::Control(message) => self.control.send(&message).await?,
                AgentAction::Blobs(request) => self.blobs.send(&request).await?,
                AgentAction::Connected { hub, agreed } => {
                    let cursor = Cursor::new(|capability| agreed.knows(capability));
                    tracing::info!(hub = self.hub, node = hub, version = agreed.version, "connected");
                    self.connected = true;
                    self.time.connected(&agreed);
                    self.uplink.has_proven_key = false;
                    self.uplink.writer.update(|writer, _| writer.handle_admitted());
                    if self.uplink.disk_error.is_some() {
                        // This session may end as the last one did.
                        self.tell_facts().await?;
                    }
                    let Uplink { port, commands, shared, .. } = &self.uplink;
                    let answers = Answers::new(Arc::clone(port), commands.clone(), Arc::clone(shared));
                    self.answers = Some(AbortOnDropHandle::new(tokio::spawn(answers.serve(self.connection.clone()))));
                    if let Some(sender) = self.receipts.take() {
                        self.uploads = Some(Uploads::start(sender, Arc::clone(&self.uplink.shared), cursor));
                    }
                }
                AgentAction::Load(digest) => {
                    let content = self.uplink.checkpoint.run(move |disk| disk.blob(digest)).await?;
                    self.machine.handle_loaded(digest, content.as_deref())?;
                }
                AgentAction::Lookup(digests) => {
                    let missing = self.uplink.checkpoint.run(move |disk| Ok(disk.missing(&digests))).await?;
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
                    self.uplink.place.write(self.record).await?;
                    self.renewal_asked = false;
                    tracing::info!("certificate renewed");
                    self.tell_facts().await?;
                }
                AgentAction::Trust { roots, hubs } => {
                    self.record.trust(roots, hubs)?;
                    self.uplink.place.write(self.record).await?;
                    tracing::info!("roots and hubs updated");
                    // A new root wants new certificates, but not of all agents in one instant.
                    self.renewal = Instant::now() + RENEWAL_SPREAD.mul_f64(fraction(self.uplink.number()));
                    self.tell_facts().await?;
                }
                AgentAction::Rules(document) => self.follow(document).await?,
                AgentAction::Time(now) => self.follow_time(now).await?,
                AgentAction::Committed(up_to) => self.committed(up_to).await?,
                AgentAction::Busy => {
                    if let Some(uploads) = &self.uploads {
                        uploads.again.notify_one();
                    }
                }
                AgentAction::Leave(reason) => return Ok(Some(Ended::Away(reason))),
                AgentAction::Dismissed(dismissal) => return Ok(Some(Ended::Dismissed(dismissal))),
                AgentAction::Refused { reason, retry } => return Ok(Some(Ended::Refused { reason, retry })),
            }
        }
        Ok(None)
    }

    /// Disk first, then the executor, then the hub may know.
    async fn accept(&mut self, change: DesiredChange) -> anyhow::Result<()> {
        let position = Position { epoch: change.epoch, generation: change.to };
        let (change, orphaned) =
            self.uplink.checkpoint.run(move |disk| disk.accept(&change).map(|orphaned| (change, orphaned))).await?;
        self.uplink.position = position;
        self.uplink.writer.update(|writer, _| writer.handle_accepted((position.epoch, position.generation)));
        tracing::info!(
            epoch = position.epoch.0,
            generation = position.generation.0,
            assignments = change.assignments.len(),
            tombstones = change.tombstones.len(),
            "desired state accepted"
        );
        self.command(Command::Desired(Box::new(change), orphaned)).await?;
        self.machine.handle_checkpointed();
        if self.uplink.disk_error.take().is_some() {
            self.tell_facts().await?;
        }
        Ok(())
    }

    /// Disk first, as with desired state. Rules that this release cannot read change nothing.
    async fn follow(&self, document: RulesDocument) -> anyhow::Result<()> {
        match self.uplink.checkpoint.run(move |disk| disk.save_rules(&document)).await {
            Ok(rules) => self.command(Command::Rules(Box::new(rules))).await,
            Err(error @ CheckpointError::Damaged { .. }) => {
                tracing::error!(%error, "the former rules hold on: this agent is too old for those of the hub");
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn command(&self, command: Command) -> anyhow::Result<()> {
        self.uplink.commands.send(command).await.map_err(|_| anyhow!("the executor has stopped"))
    }

    async fn committed(&self, up_to: ReceiptSeq) -> anyhow::Result<()> {
        let ended = self.uplink.shared.reporter().committed(up_to);
        for (application, uid) in ended {
            self.uplink.checkpoint.run(move |disk| disk.forget_tombstone(&application, &uid)).await?;
        }
        Ok(())
    }

    async fn follow_time(&mut self, now: Millis) -> anyhow::Result<()> {
        self.time.record(now);
        self.update_facts(false).await
    }

    /// Sends the facts again if the caller has changed one, or the skew of the system clock has changed.
    async fn update_facts(&mut self, has_changed: bool) -> anyhow::Result<()> {
        if has_changed || self.time.has_new_skew() { self.tell_facts().await } else { Ok(()) }
    }

    /// What the hub may know of the cluster, and what this agent trusts: whether a root may be dropped depends on it.
    async fn tell_facts(&mut self) -> anyhow::Result<()> {
        let Some(mut facts) = self.uplink.facts.clone() else { return Ok(()) };
        json::set(&mut facts, &["agentVersion"], env!("CARGO_PKG_VERSION").into());
        // Also without any: that tells the hub that this agent asks checks.
        let endpoints: Vec<&str> = self.uplink.config.endpoints.keys().map(String::as_str).collect();
        json::set(&mut facts, &["endpoints"], endpoints.into());
        if let Some(error) = &*self.uplink.shared.unseen.borrow() {
            json::set(&mut facts, &[API_SERVER_ERROR], error.as_str().into());
        }
        self.time.add_skew(&mut facts);
        if let Some((name, message)) = &*self.uplink.writer.notice.borrow() {
            json::set(&mut facts, &[*name], message.as_str().into());
        }
        if let Some(error) = &self.uplink.disk_error {
            json::set(&mut facts, &[DISK_ERROR], error.as_str().into());
        }
        if let Some((identity, bundle)) = self.record.identity()? {
            let pins: Vec<String> = bundle.pins()?.iter().map(ToString::to_string).collect();
            json::set(&mut facts, &["trust", "roots"], pins.into());
            if let Some(root) = identity.root_among(&bundle) {
                json::set(&mut facts, &["trust", "issuedBelow"], root.to_string().into());
            }
        }
        self.control.send(&AgentControl::Facts { facts: Json(facts) }).await?;
        Ok(())
    }

    async fn renew_when_due(&mut self) -> anyhow::Result<()> {
        let Some((identity, bundle)) = self.record.identity()? else { return Ok(()) };
        let due = Millis::from_secs(identity.describe().renew_at_unix());
        // The first root is the one that signs; certificates below another one will not be accepted for ever.
        let outdated = identity.root_among(&bundle) != bundle.pins()?.first().copied();
        if self.renewal_asked || (self.uplink.shared.time.now() < due && (!outdated || self.root_asked)) {
            return Ok(());
        }
        self.renewal_asked = true;
        // Once: a hub that has not got the new root itself must not be asked again and again.
        self.root_asked |= outdated;
        let signing_request = identity.key().signing_request()?;
        self.control.send(&AgentControl::Renew { signing_request }).await?;
        Ok(())
    }
}

/// A number between 0 and 1.
fn fraction(random: u64) -> f64 {
    f64::from(u32::try_from(random >> 32).unwrap_or_default()) / f64::from(u32::MAX)
}

impl Uploads {
    fn start(mut sender: FrameSender, shared: Arc<Shared>, beginning: Cursor) -> Self {
        let again = Arc::new(Notify::new());
        let restart = Arc::clone(&again);
        let task = tokio::spawn(async move {
            let mut cursor = beginning;
            loop {
                let uploads = shared.reporter().next_stamped_upload(&mut cursor, shared.time.clock().now());
                if let Some(uploads) = uploads {
                    for upload in uploads {
                        if let Err(error) = sender.send(&upload).await {
                            tracing::debug!(%error, "receipts not sent");
                            return;
                        }
                    }
                    continue;
                }
                tokio::select! {
                    () = shared.reports.notified() => {}
                    () = restart.notified() => {
                        sleep(BUSY_WAIT).await;
                        cursor = beginning;
                    }
                }
            }
        });
        Self { task: task.abort_handle(), again }
    }
}
