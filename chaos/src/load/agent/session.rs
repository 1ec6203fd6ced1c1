//! One session of a light agent, which performs the actions of the protocol's state machine in memory.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use windlass_agent::reporter::{Cursor, encode_frames};
use windlass_compression::MessageHistory;
use windlass_formats::{json::Json, time::Millis};
use windlass_model::ids::Incarnation;
use windlass_protocol::{
    ask::{AskFailure, AskReply, AskRequest},
    handshake,
    history::HistoryClaim,
    message::{AgentControl, BlobReply, BlobRequest, FetchRequest, HubControl, ReceiptReply, StreamOpen},
    session::{AgentAction, AgentSession, TransferAction, rules_capability, trust_capability},
};
use windlass_transport::{
    endpoint::Connection,
    stream::{FrameReceiver, FrameSender},
};

use super::{HELLO_TIMEOUT, LightAgent};
use crate::load::agent_pool::AgentStatistics;

/// The way in which an established session ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum SessionEnd {
    /// The hub requested that the agent connect to another hub.
    Redirected,
    /// The connection failed.
    Lost,
}

struct Session<'a> {
    agent: &'a mut LightAgent,
    machine: AgentSession,
    control: (FrameSender, FrameReceiver),
    blobs: (FrameSender, FrameReceiver),
    reports: (FrameSender, FrameReceiver),
    received: MessageHistory,
    sent_reports: MessageHistory,
    /// The position in the queue of status reports, once the hub has admitted the agent.
    cursor: Option<Cursor>,
    is_redirected: bool,
}

/// Runs a session until it ends. Fails if the hub does not admit the agent.
pub(super) async fn run(
    agent: &mut LightAgent,
    connection: &Connection,
    statistics: &AgentStatistics,
) -> Result<SessionEnd> {
    let open = async |kind: StreamOpen| {
        let (mut send, receive) = connection.open_bi().await?;
        send.send(&kind).await?;
        anyhow::Ok((send, receive))
    };
    let mut hello = handshake::hello(handshake::AGENT_SOFTWARE);
    hello.capabilities.push(trust_capability(&agent.enrolled.roots, &agent.enrolled.hubs));
    hello.capabilities.push(rules_capability(&agent.cluster.rules));
    hello.capabilities.push(HistoryClaim::new(agent.position, agent.mark).capability());
    let (index, (epoch, generation)) = (agent.index, agent.position);
    let mut session = Session {
        agent,
        machine: AgentSession::new(hello, Incarnation(1), epoch, generation),
        control: open(StreamOpen::Control).await?,
        blobs: open(StreamOpen::Blobs).await?,
        reports: open(StreamOpen::Receipts).await?,
        received: MessageHistory::default(),
        sent_reports: MessageHistory::default(),
        cursor: None,
        is_redirected: false,
    };
    let admission = session.drive_until(|session| session.cursor.is_some());
    timeout(HELLO_TIMEOUT, admission).await.context("timed out waiting for the hub's hello")??;
    let _counted = statistics.record_session(index, connection);
    let end = tokio::select! {
        end = session.drive_until(|session| session.is_redirected) => end,
        end = answer_requests(connection) => end,
    };
    Ok(match end {
        Ok(()) => SessionEnd::Redirected,
        Err(error) => {
            statistics.record_failure(&error);
            SessionEnd::Lost
        }
    })
}

/// Answers each request of the hub as an agent without resources does. A rollout asks whether its agents are still there.
async fn answer_requests(connection: &Connection) -> Result<()> {
    loop {
        let (mut send, mut receive) = connection.accept_bi().await?;
        while let Ok(Some(AskRequest::Scope { .. })) = receive.recv::<AskRequest>().await {}
        let reply = AskReply::Failed { reason: AskFailure::NotFound, message: String::new() };
        // The hub may have cancelled its request.
        if send.send(&reply).await.is_ok() {
            let _ = send.finish().await;
        }
    }
}

/// Returns cluster facts of the size that a Kubernetes cluster with a few CRDs reports.
fn facts() -> Value {
    let kinds = json!(["FirstResourceKind", "SecondResourceKind", "ThirdResourceKind"]);
    let versions: Value = (0..30).map(|group| (format!("group-{group}.example.com/v1"), kinds.clone())).collect();
    let mut facts = json!({
        "apiVersions": versions, "endpoints": [],
        "kubernetesVersion": "v1.36.0", "platform": "linux/amd64", "transport": "QUIC",
    });
    handshake::add_version_facts(&mut facts);
    facts
}

fn wall_clock() -> Millis {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Millis(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

impl Session<'_> {
    async fn drive_until(&mut self, is_done: fn(&Self) -> bool) -> Result<()> {
        loop {
            while let Some(action) = self.machine.poll() {
                self.perform(action).await?;
            }
            self.send_reports().await?;
            if is_done(self) {
                return Ok(());
            }
            self.receive().await?;
        }
    }

    /// Waits for the next frame or timer, and handles it.
    async fn receive(&mut self) -> Result<()> {
        let timer = self.machine.poll_timeout().into_iter().chain(self.agent.cluster.next_report()).min();
        let delay = Duration::from_millis(timer.unwrap_or_default().since(wall_clock()).0);
        tokio::select! {
                    frame = self.control.1.recv::<HubControl>() => {
                        self.machine.handle_timeout(wall_clock());
                        match self.received.unpack(frame?.context("the hub closed the control stream")?)? {
                            HubControl::Bandwidth(_) => {}
        HubControl::Mark(mark) => self.agent.mark = self.agent.mark.max(Some(mark)),
                            message => self.machine.handle_control(message)?,
                        }
                    }
                    frame = self.blobs.1.recv::<BlobReply>() => {
                        self.machine.handle_timeout(wall_clock());
                        self.machine.handle_blob(frame?.context("the hub closed the blob stream")?)?;
                    }
                    frame = self.reports.1.recv::<ReceiptReply>() => {
                        self.machine.handle_receipt_reply(&frame?.context("the hub closed the status report stream")?);
                    }
                    () = sleep(delay), if timer.is_some() => self.machine.handle_timeout(wall_clock()),
                }
        Ok(())
    }

    async fn send_reports(&mut self) -> Result<()> {
        let Some(cursor) = &mut self.cursor else { return Ok(()) };
        let (cluster, now) = (&mut self.agent.cluster, wall_clock());
        cluster.queue_due_reports(now);
        while let Some(uploads) = cluster.reporter.next_stamped_upload(cursor, now) {
            self.reports.0.send_frame(encode_frames(uploads, &mut self.sent_reports)?.into()).await?;
        }
        Ok(())
    }

    async fn perform(&mut self, action: AgentAction) -> Result<()> {
        let cluster = &mut self.agent.cluster;
        match action {
            AgentAction::Control(message) => self.control.0.send(&message).await?,
            AgentAction::Connected { agreed, .. } => {
                self.control.0.set_layout(agreed.layout());
                self.sent_reports = MessageHistory::new(agreed.layout());
                self.cursor = Some(Cursor::default());
                self.control.0.send(&AgentControl::Facts { facts: Json(facts()) }).await?;
            }
            AgentAction::Load(digest) => self.machine.handle_loaded(digest, cluster.blob(digest))?,
            AgentAction::Lookup(mut digests) => {
                digests.retain(|digest| cluster.blob(*digest).is_none());
                self.machine.handle_missing(digests);
            }
            AgentAction::Transfer(TransferAction::Fetch { blobs, bytes_max }) => {
                let blobs = blobs.iter().map(|blob| cluster.offer_base(blob)).collect();
                self.blobs.0.send(&BlobRequest::Fetch(FetchRequest { blobs, bytes_max })).await?;
            }
            AgentAction::Transfer(TransferAction::Decode { digest, encoding, frame }) => {
                self.machine.handle_decoded(digest, cluster.decode(encoding.base, &frame)?)?;
            }
            AgentAction::Store { digest, content } => cluster.store(digest, content),
            AgentAction::Checkpoint(change) => {
                if change.downloading.is_empty() {
                    self.agent.position = (change.epoch, change.to);
                }
                cluster.accept(change, wall_clock());
                self.machine.handle_checkpointed();
            }
            AgentAction::Trust { roots, hubs } => (self.agent.enrolled.roots, self.agent.enrolled.hubs) = (roots, hubs),
            AgentAction::Rules(rules) => cluster.rules = rules,
            AgentAction::Committed(up_to) => drop(cluster.reporter.committed(up_to)),
            AgentAction::Leave(_) => self.is_redirected = true,
            AgentAction::Busy => bail!("the hub could not commit the status reports"),
            AgentAction::Dismissed(dismissal) => bail!("the hub dismissed the agent: {dismissal:?}"),
            AgentAction::Refused { reason, .. } => bail!("the hub refused the session: {reason}"),
            AgentAction::Transfer(_)
            | AgentAction::Refresh { .. }
            | AgentAction::Certificate(_)
            | AgentAction::Time(_) => {}
        }
        Ok(())
    }
}
