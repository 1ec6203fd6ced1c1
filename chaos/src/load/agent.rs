//! A lightweight agent without a cluster. It enrols, connects and keeps a session using the real protocol state
//! machine.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::timeout;
use windlass_protocol::{
    handshake,
    ids::{Epoch, Generation, Incarnation},
    message::{AgentEnrolment, BlobReply, EnrolReply, EnrolRequest, HubControl, ReceiptReply, StreamOpen},
    session::{AgentAction, AgentSession, trust_capability},
};
use windlass_transport::{
    backoff::{Backoff, BackoffLimits},
    endpoint::{ClientTls, CloseCode, Connection, Dialer},
    identity::{Identity, KeyMaterial, RootPin, TrustBundle},
    stream::{FrameReceiver, FrameSender},
};

use super::agent_pool::AgentStatistics;

/// The software version that the agent reports to hubs.
const SOFTWARE: &str = "windlass-chaos/load";
/// The handshake timeout in the first round of attempts, while there are other hubs to try.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(40);
/// The timeout for the hub's hello or enrolment response after the handshake.
const HELLO_TIMEOUT: Duration = Duration::from_secs(15);

/// An enrolled agent that is ready to connect.
#[derive(Debug)]
pub struct Agent {
    key: KeyMaterial,
    enrolled: AgentEnrolment,
    hubs: Vec<String>,
    epoch: Epoch,
    generation: Generation,
    incarnation: Incarnation,
    /// The revision of the last bundle that the agent received.
    commit: String,
    /// The agent's index, under which its sessions are recorded.
    index: u64,
    random: u64,
}

struct Streams {
    control: (FrameSender, FrameReceiver),
    blobs: (FrameSender, FrameReceiver),
    receipts: (FrameSender, FrameReceiver),
}

impl Agent {
    /// Enrols a new agent with a join token.
    ///
    /// # Errors
    /// Fails if the hub is unreachable or rejects the token.
    pub async fn enrol(dialer: &Dialer, hubs: Vec<String>, token: &str, pin: RootPin, number: u64) -> Result<Self> {
        let key = KeyMaterial::generate()?;
        let request = EnrolRequest::V1 {
            token: token.to_owned(),
            signing_request: key.signing_request()?,
            software: SOFTWARE.to_owned(),
        };
        let hub = hubs.first().context("no hub address was given")?;
        let connection = dialer.dial(hub, &ClientTls::pinned(pin)).await?;
        let (mut send, mut receive) = connection.open_bi().await?;
        send.send(&StreamOpen::Enrol).await?;
        send.send(&request).await?;
        let reply = receive
            .recv_within::<EnrolReply>(HELLO_TIMEOUT)
            .await?
            .context("the hub closed the enrolment stream without a response")?;
        connection.close(CloseCode::DONE, "enrolled");
        let EnrolReply::Accepted(enrolled) = reply else { bail!("{reply:?}") };
        let random = number.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
        Ok(Self {
            key,
            enrolled,
            hubs,
            epoch: Epoch::ZERO,
            generation: Generation::ZERO,
            incarnation: Incarnation(1),
            commit: String::new(),
            index: number,
            random,
        })
    }

    /// Keeps a session with one of the hubs, reconnecting with backoff, until the future is dropped.
    pub async fn run(mut self, dialer: Dialer, seen: AgentStatistics) {
        let mut backoff = Backoff::new(BackoffLimits::default());
        loop {
            let mut hubs = self.hubs.clone();
            let mut left_at_once = false;
            while !hubs.is_empty() {
                let count = u64::try_from(hubs.len()).unwrap_or(1);
                let index = usize::try_from(self.number() % count).unwrap_or_default();
                let hub = hubs.swap_remove(index);
                match self.session(&dialer, &hub, &seen, &mut backoff).await {
                    Ok(()) => left_at_once = !hubs.is_empty(),
                    Err(error) => seen.failed(&error),
                }
            }
            if !left_at_once {
                let delay = backoff.next_delay(self.number());
                tokio::time::sleep(delay).await;
            }
        }
    }

    /// Runs one session. Returns `Ok` when the hub sends GoAway.
    async fn session(
        &mut self,
        dialer: &Dialer,
        hub: &str,
        seen: &AgentStatistics,
        backoff: &mut Backoff,
    ) -> Result<()> {
        let identity = Identity::new(&self.enrolled.chain, self.key.clone())?;
        let tls = ClientTls::enrolled(TrustBundle::from_pem(&self.enrolled.roots)?, identity);
        let patience =
            if backoff.failures() == 0 && self.hubs.len() > 1 { FIRST_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        let connection =
            timeout(patience, dialer.dial(hub, &tls)).await.context("timed out connecting to the hub")??;
        let mut streams = open(&connection).await?;
        let mut hello = handshake::hello(SOFTWARE);
        hello.capabilities.push(trust_capability(&self.enrolled.roots, &self.enrolled.hubs));
        let mut machine = AgentSession::new(hello, self.incarnation, self.epoch, self.generation);
        let present = timeout(HELLO_TIMEOUT, self.greet(&mut machine, &mut streams, seen, &connection)).await;
        let _present = present.context("timed out waiting for the hub's hello")??;
        backoff.reset();
        let ended = self.stay(&mut machine, &mut streams, seen).await;
        connection.close(CloseCode::DONE, "session ended");
        ended
    }

    /// Drives the session until the hub has admitted the agent and has been sent the agent's current generation.
    async fn greet(
        &mut self,
        machine: &mut AgentSession,
        streams: &mut Streams,
        seen: &AgentStatistics,
        connection: &Connection,
    ) -> Result<super::agent_pool::SessionGuard> {
        loop {
            if self.perform(machine, streams).await? {
                return Ok(seen.connected(self.index, connection));
            }
            let frame = streams.control.1.recv::<HubControl>().await?.context("the hub closed the control stream")?;
            machine.handle_control(frame)?;
        }
    }

    async fn stay(&mut self, machine: &mut AgentSession, streams: &mut Streams, seen: &AgentStatistics) -> Result<()> {
        loop {
            seen.has(self.index, &self.commit);
            tokio::select! {
                frame = streams.control.1.recv::<HubControl>() => {
                    let frame = frame?.context("the hub closed the control stream")?;
                    if matches!(frame, HubControl::GoAway { .. }) {
                        return Ok(());
                    }
                    machine.handle_control(frame)?;
                }
                frame = streams.blobs.1.recv::<BlobReply>() => {
                    machine.handle_blob(frame?.context("the hub closed the blob stream")?)?;
                }
                frame = streams.receipts.1.recv::<ReceiptReply>() => {
                    machine.handle_receipt_reply(&frame?.context("the hub closed the status report stream")?);
                }
            }
            self.perform(machine, streams).await?;
        }
    }

    /// Performs the session's pending actions. Returns whether the session has just been established.
    async fn perform(&mut self, machine: &mut AgentSession, streams: &mut Streams) -> Result<bool> {
        let mut connected = false;
        while let Some(action) = machine.poll() {
            match action {
                AgentAction::Control(message) => streams.control.0.send(&message).await?,
                AgentAction::Blobs(request) => streams.blobs.0.send(&request).await?,
                AgentAction::Connected { .. } => connected = true,
                AgentAction::Load(digest) => machine.handle_loaded(digest, None)?,
                AgentAction::Lookup(digests) => machine.handle_missing(digests),
                AgentAction::Checkpoint(change) => {
                    (self.epoch, self.generation) = (change.epoch, change.to);
                    if let Some(released) = change.assignments.into_values().filter_map(|it| it.released).next_back() {
                        self.commit = released.revision;
                    }
                    machine.handle_checkpointed();
                }
                AgentAction::Trust { roots, hubs } => {
                    (self.enrolled.roots, self.enrolled.hubs) = (roots, hubs);
                }
                AgentAction::Dismissed(dismissal) => bail!("dismissed: {dismissal:?}"),
                AgentAction::Refused { reason, .. } => bail!("the hub refused the session: {reason}"),
                AgentAction::Store { .. }
                | AgentAction::Transfer(_)
                | AgentAction::Refresh { .. }
                | AgentAction::Certificate(_)
                | AgentAction::Rules(_)
                | AgentAction::Time(_)
                | AgentAction::Committed(_)
                | AgentAction::Busy
                | AgentAction::Leave(_) => {}
            }
        }
        Ok(connected)
    }

    fn number(&mut self) -> u64 {
        // xorshift64.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random
    }
}

async fn open(connection: &Connection) -> Result<Streams> {
    let one = async |kind: StreamOpen| {
        let (mut send, receive) = connection.open_bi().await?;
        send.send(&kind).await?;
        anyhow::Ok((send, receive))
    };
    Ok(Streams {
        control: one(StreamOpen::Control).await?,
        blobs: one(StreamOpen::Blobs).await?,
        receipts: one(StreamOpen::Receipts).await?,
    })
}
