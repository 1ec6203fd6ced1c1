//! Runs one agent session, connecting the protocol state machine to its three QUIC streams, the state and the blob
//! store.
//!
//! One task reads all three streams, which keeps idle sessions cheap. Blobs are sent by a temporary second task, so
//! that a large blob delays nothing else. While status reports are being committed, the session reads a limited number
//! of further reports and then stops reading, which applies backpressure to the agent.

mod admission;
mod blobs;
mod compression;
mod facts;
mod history;
mod report_queue;
mod site_actions;

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use windlass_decide::{
    agents::{agent_upgrade, desired, report_batches, rules::deletion_waits::UnknownReceivers},
    planner,
};
use windlass_hub_core::{Command, State, command::ReceiptBatch};
use windlass_hub_state::blobs::BundleError;
use windlass_model::{
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, ReceiptSeq},
    version::ProductVersion,
};
use windlass_protocol::{
    codec::Layout,
    handshake,
    history::HistoryClaim,
    message::{AgentControl, BlobRequest, GoAway, HubControl, Receipt, ReceiptUpload, StreamOpen},
    rules::RulesDocument,
    session::{HubAction, HubSession},
};
use windlass_store::blobs::BlobLease;
use windlass_transport::{
    endpoint::Connection,
    identity::{PeerIdentity, SubjectKey},
    stream::{FrameReceiver, FrameSender},
};

pub(super) use self::admission::is_probe;
use self::{admission::refused, blobs::BlobStream, compression::Histories, report_queue::ReportQueue};
use super::{
    CLOSE_TIMEOUT, Gateway, SessionCommand,
    ask::AgentClient,
    bandwidth,
    enrol::positive,
    outbox::{CommitOutcome, RECEIPTS_BYTES_MAX},
    registry::Registration,
};

/// The maximum number of status reports from one session in one log entry.
const RECEIPTS_MAX: usize = 500;
/// The maximum number of status detail blobs that a session protects from garbage collection. Far fewer arrive between
/// two status reports.
const DETAILS_LEASED_MAX: usize = 2_000;
/// The same limit for each Application of a small cluster. Without it, every session of a fleet would reach the other one.
const DETAILS_LEASED_PER_APPLICATION: usize = 64;
/// The number of leases that a session takes between two checks of these limits. A check reads the cluster's
/// Applications from the state.
const DETAILS_LEASED_PER_CHECK: usize = 16;
/// The time limit for an agent to open its control, blob and status report streams.
const OPEN_DEADLINE: Duration = Duration::from_secs(10);
/// How long an agent has to disconnect after it was asked to move to another hub.
const LEAVE_DEADLINE: Duration = Duration::from_secs(5);
/// The interval at which the agent's rules are recomputed, to pick up changes that depend only on time.
const RULES_EVERY: Duration = Duration::from_secs(3600);
/// The interval at which the hub sends its time to the agent. The agent follows a clock correction within two
/// intervals.
const TIME_EVERY: Duration = Duration::from_secs(30);
/// The upper bound for timers, which exceeds the lifetime of any certificate.
const FOREVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

struct Streams {
    control: FrameSender,
    receipts: FrameSender,
    from_control: FrameReceiver,
    from_blobs: FrameReceiver,
    from_receipts: FrameReceiver,
}

/// The outbox's result for a session's admission or status reports.
enum OutboxResult {
    Admitted(CommitOutcome),
    Committed(ReceiptSeq, CommitOutcome),
}

struct Session {
    gateway: Gateway,
    registration: Registration,
    cluster: String,
    serial: [u8; 16],
    key: Digest,
    source: String,
    machine: HubSession,
    incarnation: Incarnation,
    /// The version in the agent's hello.
    version: ProductVersion,
    admitted: bool,
    connection: Connection,
    layout: Layout,
    /// The blob with the cluster's APIs in the facts that this session has last queued.
    queued_apis: Option<Digest>,
    /// The history in the agent's hello.
    claim: HistoryClaim,
    /// Whether the next delta is the full state, because the agent has shown no history to compare.
    needs_full_state: bool,
    /// The number of parts that the agent's list of releases may still have.
    awaited_reports: usize,
    /// The number of parts that the list of its site's actions may still have.
    awaited_actions: usize,
    /// The admission or commit that the outbox is processing for this session. There is at most one at a time.
    waiting: Option<BoxFuture<'static, OutboxResult>>,
    reports: ReportQueue<(ReceiptSeq, Receipt), Result<BlobLease, BundleError>>,
    blobs: BlobStream,
    /// Leases that protect status detail blobs from garbage collection until the reports that reference them are
    /// committed.
    details: VecDeque<BlobLease>,
    histories: Histories,
    /// The time at which the agent's certificate expires and the session must end. A renewal in this session extends
    /// it.
    expiry: Instant,
    /// The receivers for which the rules that the agent has last received make deletions wait.
    receivers: UnknownReceivers,
    /// The Applications that are withheld until the agent reports the cluster values of their releases.
    awaiting_values: BTreeSet<NamespacedName>,
    rules_at: Instant,
    time_at: Instant,
    leave: Option<(Instant, GoAway)>,
    gone_by: Option<Instant>,
}

/// Serves one agent until either side closes the session or `force` is cancelled.
pub(super) async fn serve(
    gateway: &Gateway,
    connection: &Connection,
    cluster: &str,
    identity: &PeerIdentity,
    force: CancellationToken,
) -> anyhow::Result<()> {
    let registration = gateway.registry.register(cluster);
    let (mut streams, blobs) = tokio::time::timeout(connection.scaled_timeout(OPEN_DEADLINE), open(connection))
        .await
        .context("timed out waiting for the agent to open its streams")??;
    let left = Duration::from_secs(identity.not_after_unix.saturating_sub(gateway.replica.time_of_day().as_secs()))
        .min(FOREVER);
    let mut session = Session {
        machine: machine(gateway, cluster),
        gateway: gateway.clone(),
        registration,
        cluster: cluster.to_owned(),
        serial: identity.serial.to_be_bytes(),
        key: Digest(identity.key_digest),
        source: connection.remote_address().to_string(),
        incarnation: Incarnation::ZERO,
        version: ProductVersion::UNKNOWN,
        admitted: false,
        connection: connection.clone(),
        layout: Layout::Positional,
        queued_apis: None,
        claim: HistoryClaim::default(),
        needs_full_state: false,
        awaited_reports: 0,
        awaited_actions: 0,
        waiting: None,
        reports: ReportQueue::new(),
        blobs: BlobStream::new(blobs),
        details: VecDeque::new(),
        histories: Histories::default(),
        expiry: Instant::now() + left,
        receivers: UnknownReceivers::default(),
        awaiting_values: BTreeSet::new(),
        rules_at: Instant::now() + RULES_EVERY,
        time_at: Instant::now() + TIME_EVERY,
        leave: None,
        gone_by: None,
    };
    let result = session.drive(&mut streams, &force).await;
    if let Some(frame) = result.as_ref().err().and_then(|error| session.last_frame(error)) {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, streams.control.send(&frame)).await;
    }
    let (admitted, incarnation) = (session.admitted, session.incarnation);
    drop(session);
    if admitted && !gateway.registry.is_connected(cluster) {
        gateway.outbox.disconnected(cluster, incarnation);
    }
    let _ = streams.control.finish().await;
    let _ = tokio::time::timeout(connection.scaled_timeout(CLOSE_TIMEOUT), streams.control.delivered()).await;
    result
}

fn machine(gateway: &Gateway, cluster: &str) -> HubSession {
    let state = gateway.replica.state();
    let generation = state.cluster(cluster).map(|record| record.generation).unwrap_or_default();
    HubSession::new(handshake::hello(handshake::HUB_SOFTWARE), gateway.node, state.meta().epoch, generation)
}

async fn open(connection: &Connection) -> anyhow::Result<(Streams, FrameSender)> {
    let (mut control, mut receipts, mut blobs) = (None, None, None);
    while control.is_none() || receipts.is_none() || blobs.is_none() {
        let (sender, mut receiver) = connection.accept_bi().await?;
        match receiver
            .recv::<StreamOpen>()
            .await?
            .context("protocol error: the agent closed a QUIC stream before it announced the stream's purpose")?
        {
            StreamOpen::Control if control.is_none() => control = Some((sender, receiver)),
            StreamOpen::Blobs if blobs.is_none() => blobs = Some((sender, receiver)),
            StreamOpen::Receipts if receipts.is_none() => receipts = Some((sender, receiver)),
            _ => bail!(
                "protocol error: the agent opened a duplicate QUIC stream, or one of a type that is not \
                 allowed here"
            ),
        }
    }
    let (Some((control, from_control)), Some((receipts, from_receipts)), Some((blobs, from_blobs))) =
        (control, receipts, blobs)
    else {
        bail!(
            "protocol error: the agent did not open all three QUIC streams (control, manifests and status \
             reports)"
        );
    };
    Ok((Streams { control, receipts, from_control, from_blobs, from_receipts }, blobs))
}

impl Session {
    async fn drive(&mut self, streams: &mut Streams, force: &CancellationToken) -> anyhow::Result<()> {
        loop {
            self.act(streams).await?;
            let timer = self.timer();
            tokio::select! {
                biased;
                () = force.cancelled() => {
                    if !self.admitted {
                        return Err(refused("the hub is shutting down"));
                    }
                    streams.control.send(&HubControl::GoAway { reason: GoAway::Drain }).await?;
                    return Ok(());
                }
                () = sleep_until(timer) => self.time_passed()?,
                command = self.registration.next() => {
                    self.command(command.context("closing the agent's session: too many messages for the agent are waiting to be sent")?)?;
                }
                answer = answer(&mut self.waiting), if self.waiting.is_some() => {
                    self.waiting = None;
                    self.handle_outbox_result(answer).await?;
                    self.commit_ready();
                }
                stored = self.reports.stored(), if self.reports.is_storing() => {
                    for lease in stored {
                        self.keep_detail(lease.context("the agent's per-resource status could not be stored")?);
                    }
                    self.commit_ready();
                }
                sent = self.blobs.sent(), if self.blobs.is_sending() => sent.context("failed to send manifests to the agent")?,
                frame = streams.from_control.recv::<AgentControl>() => {
                    // This is also how an agent that was asked to move ends its session.
                    let Some(frame) = frame? else { bail!("the agent closed the control stream of its connection") };
                    self.receive_control(frame).await?;
                }
                frame = streams.from_blobs.recv::<BlobRequest>(), if self.blobs.has_room() => {
                    self.machine.handle_blob_request(frame?.context("the agent closed the stream on which it receives manifests")?)?;
                }
                frame = streams.from_receipts.recv::<ReceiptUpload>(), if self.reads_reports() => {
                    self.receive_upload(frame?.context("the agent closed the stream on which it sends status reports")?).await?;
                }
            }
        }
    }

    fn timer(&self) -> Instant {
        let leave = self.leave.map(|(at, _)| at);
        [leave, self.gone_by].into_iter().flatten().fold(self.expiry.min(self.rules_at).min(self.time_at), Instant::min)
    }

    fn time_passed(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        if self.expiry <= now {
            bail!("the agent's certificate has expired");
        }
        if self.gone_by.is_some_and(|by| by <= now) {
            bail!("the agent did not disconnect in time after it was asked to move to another hub");
        }
        if self.time_at <= now {
            self.send_time();
            // This hub may apply a status report only after the leader has confirmed it.
            self.update_receivers();
            self.reconsider_values();
        }
        if self.rules_at <= now {
            self.send_rules(&self.gateway.replica.state());
        }
        if let Some((_, reason)) = self.leave.take_if(|(at, _)| *at <= now) {
            if !self.admitted {
                return Err(refused("this hub is moving its agents to other hubs"));
            }
            self.machine.handle_leave(reason);
            self.gone_by = Some(now + LEAVE_DEADLINE);
        }
        Ok(())
    }

    fn command(&mut self, command: SessionCommand) -> anyhow::Result<()> {
        match command {
            SessionCommand::Disconnect { keep_serial, reason } => {
                if keep_serial != Some(self.serial) {
                    bail!("{reason}");
                }
            }
            SessionCommand::StateChanged => {
                self.ensure_current()?;
                let state = self.gateway.replica.state();
                if let Some(record) = state.cluster(&self.cluster) {
                    self.machine.handle_changed(state.meta().epoch, record.generation);
                }
            }
            SessionCommand::Trust => self.send_trust(),
            SessionCommand::Rules => {
                self.send_rules(&self.gateway.replica.state());
                self.request_new_releases();
            }
            SessionCommand::Refresh { application, hard } => self.machine.handle_refresh(application, hard),
            SessionCommand::Leave { reason, after } => {
                self.leave.get_or_insert_with(|| (Instant::now() + after, reason));
            }
        }
        Ok(())
    }

    /// Requests a new delta if cluster values have arrived. Unchanged values lead to no new generation.
    fn reconsider_values(&mut self) {
        if self.awaiting_values.is_empty() {
            return;
        }
        let awaiting = planner::awaiting_agent_values(&self.gateway.replica.state(), &self.cluster);
        if awaiting != self.awaiting_values {
            self.awaiting_values = awaiting;
            self.machine.reconsider_withheld();
        }
    }

    fn send_time(&mut self) {
        self.time_at = Instant::now() + TIME_EVERY;
        self.machine.handle_time(self.gateway.replica.time_of_day());
    }

    fn send_trust(&mut self) {
        let (roots, hubs) = self.gateway.trusted(&self.gateway.replica.state());
        self.machine.handle_trust(&roots, &hubs);
    }

    fn send_rules(&mut self, state: &State) {
        self.rules_at = Instant::now() + RULES_EVERY;
        let limit = bandwidth::limit_of(state, &self.cluster);
        self.connection.set_send_rate(limit);
        self.machine.handle_bandwidth(limit);
        self.machine.reconsider_withheld();
        self.gateway.registry.rules_documents.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        if let Some(rules) = self.gateway.rules.document(state, &self.cluster) {
            self.send_document(state, &rules);
        }
    }

    /// Sends a rules document that was computed from `state`.
    fn send_document(&mut self, state: &State, rules: &RulesDocument) {
        self.receivers = UnknownReceivers::assigned(state, &self.cluster);
        self.machine.handle_rules(rules);
    }

    /// Sends the rules again if the agent's progress has changed the waits of a deletion.
    fn update_receivers(&mut self) {
        let state = self.gateway.replica.state();
        let receivers = UnknownReceivers::assigned(&state, &self.cluster);
        if self.admitted && receivers != self.receivers {
            self.receivers = receivers;
            self.send_rules(&state);
        }
    }

    async fn handle_outbox_result(&mut self, answer: OutboxResult) -> anyhow::Result<()> {
        match answer {
            OutboxResult::Admitted(CommitOutcome::Committed) => {
                self.admitted = true;
                self.registration.set_agent_client(AgentClient::new(self.connection.clone(), self.layout));
                self.registration.admitted(self.incarnation);
                self.machine.handle_admitted();
                self.send_time();
                self.send_trust();
                self.send_rules(&self.gateway.replica.state());
                self.request_releases();
                self.request_site_actions();
                self.distrust_unmarked_history();
                // Pick up any changes since the session started.
                self.command(SessionCommand::StateChanged)
            }
            OutboxResult::Admitted(CommitOutcome::Refused(_)) => Box::pin(self.admissible()).await,
            OutboxResult::Admitted(CommitOutcome::Unknown(reason)) => Err(refused(&reason)),
            OutboxResult::Committed(up_to, CommitOutcome::Committed) => {
                self.machine.handle_committed(up_to);
                self.update_receivers();
                self.reconsider_values();
                Ok(())
            }
            OutboxResult::Committed(_, CommitOutcome::Refused(reason) | CommitOutcome::Unknown(reason)) => {
                // Later reports are already in flight, and committing them would also acknowledge these. End the
                // session, so that the agent resends all unacknowledged reports.
                bail!("failed to commit the agent's status reports: {reason}")
            }
        }
    }

    /// Performs all pending actions of the protocol state machine.
    async fn act(&mut self, streams: &mut Streams) -> anyhow::Result<()> {
        while let Some(action) = self.machine.poll() {
            match action {
                HubAction::Control(message) => streams.control.send(&self.pack(message)).await?,
                HubAction::ReceiptReply(reply) => streams.receipts.send(&reply).await?,
                HubAction::Admit { incarnation, agreed } => {
                    self.set_layout(streams, agreed.layout());
                    self.version = agreed.peer;
                    Box::pin(self.admit(incarnation)).await?;
                }
                HubAction::Acknowledged { epoch, generation } => {
                    self.gateway.outbox.acknowledged(&self.cluster, epoch, generation);
                }
                HubAction::Delta { epoch, generation } => Box::pin(self.send_delta(epoch, generation)).await,
                HubAction::Fetch(request) => self.blobs.serve(&self.gateway, &self.cluster, request),
                HubAction::Commit(receipts) => {
                    self.reports.push_reports(receipts);
                    self.commit_ready();
                }
                HubAction::StoreDetail { digest, content } => {
                    let (bundles, copy) = (self.gateway.bundles.clone(), Bytes::copy_from_slice(&content));
                    let store = Box::pin(async move { bundles.put_detail(digest, content).await });
                    self.reports.push_detail(digest, copy, store);
                }
                HubAction::Facts(facts) => Box::pin(self.record_facts(facts.0)).await?,
                HubAction::Renew(signing_request) => {
                    let chain = Box::pin(self.renew(&signing_request)).await?;
                    streams.control.send(&HubControl::Certificate { chain }).await?;
                    self.expiry = Instant::now() + self.gateway.trust.agent_life().min(FOREVER);
                }
            }
        }
        Ok(())
    }

    /// Sends the desired state changes since `generation`, omitting those that need a newer agent.
    async fn send_delta(&mut self, epoch: Epoch, generation: Generation) {
        let state = self.gateway.replica.state();
        // Rules go first and come from the same state, so that the agent never starts an Application that they restrict.
        if generation == Generation::ZERO {
            if let Some(rules) = self.gateway.rules.recalling(&self.gateway.bundles, &state, &self.cluster).await {
                self.send_document(&state, &rules);
            }
        } else {
            self.send_rules(&state);
        }
        let from = if std::mem::take(&mut self.needs_full_state) { Generation::ZERO } else { generation };
        let mut parts = desired::delta(&state, &self.cluster, epoch, from);
        if !self.machine.has_sent_delta() {
            desired::repeat_deletions(&state, &self.cluster, &mut parts);
        }
        let newest = parts.last().map(|part| (part.epoch, part.to));
        self.awaiting_values = planner::awaiting_agent_values(&state, &self.cluster);
        if agent_upgrade::withhold_with(&state, &self.cluster, self.version, &self.awaiting_values, &mut parts)
            && let Some((epoch, generation)) = newest
        {
            self.machine.handle_withheld(epoch, generation);
        }
        if let Some(mark) = state.history_mark(&self.cluster) {
            self.machine.send_control(HubControl::Mark(mark));
        }
        let attached = blobs::attached::for_delta(&self.gateway, &state, &parts);
        if !attached.is_empty() {
            self.machine.send_control(HubControl::Attached(attached));
        }
        self.machine.handle_delta(parts);
    }

    fn keep_detail(&mut self, lease: BlobLease) {
        let has_uncommitted_reports = self.waiting.is_some() || self.reports.report_count() > 0;
        push_lease(&mut self.details, lease, || {
            let state = self.gateway.replica.state();
            let applications = state.assignments_of(&self.cluster).chain(state.endings_of(&self.cluster));
            leased_details_max(applications, has_uncommitted_reports)
        });
    }

    /// Returns whether the session reads further status reports. Not reading them applies backpressure.
    fn reads_reports(&self) -> bool {
        (self.admitted || self.waiting.is_none()) && self.reports.has_room()
    }

    /// Starts to commit the reports whose details are stored, unless a commit is in progress.
    fn commit_ready(&mut self) {
        if self.waiting.is_some() {
            return;
        }
        let receipts = self.reports.take_ready(|ready| fitting(ready).min(report_batches::lossless_prefix(ready)));
        let Some(up_to) = receipts.iter().map(|(seq, _)| *seq).max() else { return };
        let batch = ReceiptBatch {
            cluster: self.cluster.clone(),
            incarnation: self.incarnation,
            up_to,
            receipts: receipts.into_iter().map(|(_, receipt)| receipt).collect(),
        };
        let outbox = self.gateway.outbox.clone();
        self.waiting = Some(Box::pin(async move { OutboxResult::Committed(up_to, outbox.receipts(batch).await) }));
    }

    async fn renew(&mut self, signing_request: &[u8]) -> anyhow::Result<String> {
        let key = SubjectKey::from_signing_request(signing_request)?;
        let serial = positive(self.gateway.replica.random_bytes()?);
        let (cluster, subject) = (self.cluster.clone(), format!("cluster:{}", self.cluster));
        let command = Command::RenewCertificate { cluster, key: Digest(key.digest()), serial };
        let reply = self.gateway.replica.propose(&subject, &self.source, Vec::new(), command).await?;
        let (name, uid) = reply.cluster.context("internal error: the renewal result does not identify a cluster")?;
        Ok(self.gateway.trust.agent_certificate(&key, &name, &uid, serial, self.gateway.replica.time_of_day())?)
    }
}

/// Adds a lease, and from time to time drops the oldest ones above the limit. By then their blobs are either referenced
/// by a committed report or never will be.
fn push_lease<T>(leases: &mut VecDeque<T>, lease: T, limit: impl FnOnce() -> usize) {
    leases.push_back(lease);
    if leases.len().is_multiple_of(DETAILS_LEASED_PER_CHECK) {
        let excess = leases.len().saturating_sub(limit());
        leases.drain(..excess);
    }
}

/// Returns how many status detail blobs a session protects. While a commit is slow, any number of one Application's
/// details can follow that of another's uncommitted report.
fn leased_details_max(applications: impl Iterator, has_uncommitted_reports: bool) -> usize {
    if has_uncommitted_reports {
        return DETAILS_LEASED_MAX;
    }
    let count = applications.take(DETAILS_LEASED_MAX / DETAILS_LEASED_PER_APPLICATION).count();
    ((count + 1) * DETAILS_LEASED_PER_APPLICATION).min(DETAILS_LEASED_MAX)
}

/// Returns how many of the leading status reports fit into one log entry, and at least one.
fn fitting(receipts: &[(ReceiptSeq, Receipt)]) -> usize {
    let mut bytes = 0_usize;
    let fits = |(_, receipt): &&(ReceiptSeq, Receipt)| {
        bytes = bytes.saturating_add(receipt.encoded_len());
        bytes <= RECEIPTS_BYTES_MAX
    };
    receipts.iter().take(RECEIPTS_MAX).take_while(fits).count().max(1)
}

async fn answer(waiting: &mut Option<BoxFuture<'static, OutboxResult>>) -> OutboxResult {
    match waiting {
        Some(waiting) => waiting.await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_leases_are_kept_and_the_limit_is_rarely_computed() {
        for limit in [DETAILS_LEASED_PER_APPLICATION, DETAILS_LEASED_MAX] {
            let (mut leases, mut checks) = (VecDeque::new(), 0);
            for count in 1..=2 * limit {
                push_lease(&mut leases, count, || {
                    checks += 1;
                    limit
                });
                assert!((count.min(limit)..limit + DETAILS_LEASED_PER_CHECK).contains(&leases.len()));
                assert_eq!(leases.back(), Some(&count));
            }
            assert_eq!(checks, 2 * limit / DETAILS_LEASED_PER_CHECK);
        }
    }

    #[test]
    fn a_small_cluster_protects_few_details_unless_reports_are_uncommitted() {
        assert_eq!(leased_details_max(0..1, false), 2 * DETAILS_LEASED_PER_APPLICATION);
        assert_eq!(leased_details_max(0..1_000, false), DETAILS_LEASED_MAX);
        assert!(leased_details_max(0..1, true) > RECEIPTS_MAX + report_queue::QUEUED_REPORTS_MAX);
    }
}
