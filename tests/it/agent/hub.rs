//! A fake hub for agent tests, which enrols agents, serves desired state from a map and records every status report.
//!
//! It uses the real transport and the hub side of the session state machine, but has no planning or rollout logic.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use tokio::{sync::watch, task::JoinSet, time::timeout};
use windlass_agent::{Config, cluster::EmbeddedCluster};
use windlass_compression::{MessageHistory, compress, decompress_delta};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, Epoch, Generation, NamespacedName, Ordinal},
    manifest::{self, ResourceKey},
};
use windlass_protocol::{
    codec, handshake,
    message::{
        AgentControl, AgentEnrolment, Assignment, AssignmentPolicy, AssignmentReceipt, BlobEncoding, BlobReply,
        BlobRequest, BundleIndex, BundleRef, Delta, Detail, EnrolReply, EnrolRequest, FetchRequest, Receipt,
        ReceiptUpload, ResourceRef, Retry, StreamOpen, Tombstone,
    },
    rules::RulesDocument,
    session::{BLOB_BYTES_MAX, HubAction, HubSession},
};
use windlass_transport::{
    endpoint::{CloseCode, Connection, Listener, ListenerLimits, Peer, PeerAdmission, ServerTls},
    identity::{HubNames, Identity, IssuingAuthority, KeyMaterial, SubjectKey, TrustDomain, TrustDomainName, Validity},
    stream::{FrameReceiver, FrameSender},
};

use crate::fleet::{AgentTask, Join};

/// The timeout for each wait on the agent.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The only join token that the fake hub accepts.
pub(super) const TOKEN: &str = "join.me";

/// A running fake hub. Dropping it disconnects all agents.
pub(super) struct FakeHub {
    pub(super) address: SocketAddr,
    pub(super) pin: String,
    world: Arc<FakeHubState>,
    _serving: JoinSet<()>,
}

/// The certificate authority and the state of a fake hub, which survive its restarts.
pub(super) struct FakeHubState {
    root: TrustDomain,
    issuer: IssuingAuthority,
    state: Mutex<State>,
    /// A counter that is incremented on every state change, to wake up waiting tasks.
    changed: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    generation: u64,
    assignments: BTreeMap<NamespacedName, (u64, Assignment)>,
    tombstones: Vec<(u64, Tombstone)>,
    /// The last assignments of deleted Applications, for agents that have lost their checkpoint.
    endings: Vec<Assignment>,
    blobs: BTreeMap<Digest, Vec<u8>>,
    /// The number of blobs sent to agents.
    served: usize,
    /// The number of successful enrolments.
    enrolments: usize,
    /// The latest generation that the agent has acknowledged.
    acknowledged: Generation,
    receipts: Vec<Receipt>,
    details: BTreeMap<Digest, Vec<u8>>,
    facts: Option<Value>,
    /// The `software` of a hub of another version.
    software: Option<&'static str>,
    /// The number of sessions that the hub has admitted.
    admissions: usize,
    /// The hub time and the cluster rules to send when an agent connects.
    schedule: Option<(Millis, RulesDocument)>,
}

impl FakeHubState {
    pub(super) fn new() -> Result<Arc<Self>> {
        let name = TrustDomainName::new("test.windlass")?;
        let root = TrustDomain::create(&name, KeyMaterial::generate()?, 1, validity()?)?;
        let key = KeyMaterial::generate()?;
        let chain = root.sign_issuer(&key.public(), "n1", 2, validity()?)?;
        let issuer = IssuingAuthority::from_pem(&chain, key)?;
        Ok(Arc::new(Self { root, issuer, state: Mutex::default(), changed: watch::Sender::new(0) }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the state mutex is poisoned")
    }

    fn raise(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    /// Assigns an Application with these manifests to the agent, and allows it to apply them.
    pub(super) fn assign(&self, name: &str, manifests: &[Value], policy: AssignmentPolicy) -> BundleRef {
        let mut state = self.state();
        let bundle = put_bundle(&mut state, manifests);
        state.generation += 1;
        let application = NamespacedName::new("argocd", name);
        let ordinal = state.assignments.get(&application).map_or(Ordinal(1), |(_, before)| before.ordinal.next());
        let assignment = Assignment {
            application: application.clone(),
            uid: format!("uid-{name}"),
            tracking_name: name.to_owned(),
            namespace: "default".to_owned(),
            target: Some(bundle.clone()),
            released: Some(bundle.clone()),
            last_good: None,
            ordinal,
            policy,
            operation: None,
        };
        let generation = state.generation;
        state.assignments.insert(application, (generation, assignment));
        drop(state);
        self.raise();
        bundle
    }

    /// Modifies the assignment of an Application and sends the change to the agent.
    pub(super) fn change(&self, name: &str, change: impl FnOnce(&mut Assignment)) {
        let mut state = self.state();
        state.generation += 1;
        let generation = state.generation;
        if let Some((changed, assignment)) = state.assignments.get_mut(&NamespacedName::new("argocd", name)) {
            *changed = generation;
            change(assignment);
        }
        drop(state);
        self.raise();
    }

    /// Deletes an Application by replacing its assignment with a tombstone.
    pub(super) fn end(&self, name: &str, cascade: windlass_protocol::message::Cascade) {
        let mut state = self.state();
        state.generation += 1;
        let generation = state.generation;
        let application = NamespacedName::new("argocd", name);
        let ended = state.assignments.remove(&application);
        state.endings.extend(ended.map(|(_, assignment)| Assignment { target: None, ..assignment }));
        state.tombstones.push((generation, Tombstone { application, uid: format!("uid-{name}"), cascade }));
        drop(state);
        self.raise();
    }

    /// Sets the hub time and the cluster rules to send in future sessions.
    pub(super) fn set_schedule(&self, now: Millis, rules: RulesDocument) {
        self.state().schedule = Some((now, rules));
    }

    /// Waits until the agent reports the numeric cluster fact `name`, and returns its value.
    pub(super) async fn numeric_fact(&self, name: &str) -> Result<i64> {
        self.wait(name, |state| state.facts.as_ref()?.get(name)?.as_i64()).await
    }

    pub(super) fn set_software(&self, software: &'static str) {
        self.state().software = Some(software);
    }

    pub(super) fn admissions(&self) -> usize {
        self.state().admissions
    }

    pub(super) fn served(&self) -> usize {
        self.state().served
    }

    pub(super) fn enrolments(&self) -> usize {
        self.state().enrolments
    }

    pub(super) fn generation(&self) -> u64 {
        self.state().generation
    }

    /// Waits until the agent acknowledges that it has stored this generation on disk.
    pub(super) async fn acknowledged(&self, generation: u64) -> Result<()> {
        self.wait("the acknowledgement", |state| (state.acknowledged.0 >= generation).then_some(())).await
    }

    /// Waits until the latest status report of an Application satisfies `condition`, and returns the report.
    pub(super) async fn receipt(
        &self,
        name: &str,
        what: &str,
        condition: impl Fn(&AssignmentReceipt) -> bool,
    ) -> Result<AssignmentReceipt> {
        self.wait(what, |state| {
            let newest = state.receipts.iter().rev().find_map(|receipt| match receipt {
                Receipt::V1(receipt) if receipt.application.name == name => Some(receipt),
                _ => None,
            });
            newest.filter(|receipt| condition(receipt)).cloned()
        })
        .await
    }

    /// Waits until the agent reports that it has finished deleting an Application, and returns what it kept.
    pub(super) async fn ended(&self, name: &str) -> Result<String> {
        self.wait("the deletion of the Application", |state| {
            state.receipts.iter().find_map(|receipt| match receipt {
                Receipt::Ended { application, kept, .. } if application.name == name => Some(kept.clone()),
                _ => None,
            })
        })
        .await
    }

    pub(super) async fn facts(&self) -> Result<Value> {
        self.wait("facts", |state| state.facts.clone()).await
    }

    /// Waits until the cluster fact `name` contains `error`, or until the fact is absent if `error` is `None`.
    pub(super) async fn wait_for_error_fact(&self, name: &str, error: Option<&str>) -> Result<()> {
        self.wait(name, |state| {
            let told = state.facts.as_ref()?.get(name).and_then(Value::as_str);
            let fits = error.map_or_else(|| told.is_none(), |error| told.is_some_and(|told| told.contains(error)));
            fits.then_some(())
        })
        .await
    }

    /// Waits until the latest resource details of an Application contain `text`. Agents send details at most every ten
    /// seconds.
    pub(super) async fn wait_for_detail(&self, name: &str, text: &str) -> Result<()> {
        self.wait(text, |state| {
            let newest = state.receipts.iter().rev().find_map(|receipt| match receipt {
                Receipt::V1(receipt) if receipt.application.name == name => receipt.detail,
                _ => None,
            });
            let content = state.details.get(&newest?)?;
            String::from_utf8_lossy(content).contains(text).then_some(())
        })
        .await
    }

    /// Waits for the resource details that a status report refers to, and returns them.
    pub(super) async fn detail(&self, receipt: &AssignmentReceipt) -> Result<Detail> {
        let digest = receipt.detail.context("the status report refers to no details")?;
        let content = self.wait("the detail", |state| state.details.get(&digest).cloned()).await?;
        Ok(serde_json::from_slice(&content)?)
    }

    async fn wait<T>(&self, what: &str, look: impl Fn(&State) -> Option<T>) -> Result<T> {
        let mut changed = self.changed.subscribe();
        let waiting = async {
            loop {
                if let Some(found) = look(&self.state()) {
                    return found;
                }
                if changed.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        match timeout(WAIT_TIMEOUT, waiting).await {
            Ok(found) => Ok(found),
            Err(_) => {
                let last: Vec<String> =
                    self.state().receipts.iter().rev().take(3).map(|receipt| format!("{receipt:?}")).collect();
                bail!("timed out waiting for {what}; last status reports: {last:#?}")
            }
        }
    }
}

impl FakeHub {
    /// Returns the configuration of an agent that enrols with this hub.
    pub(super) fn agent_config(&self, data: &Path) -> Config {
        Join { token: TOKEN.to_owned(), pin: self.pin.clone(), hubs: vec![self.address.to_string()] }.agent_config(data)
    }

    /// Starts an agent on a simulated cluster.
    pub(super) fn start_agent(&self, data: &Path, cluster: &EmbeddedCluster) -> AgentTask {
        AgentTask::start_on(self.agent_config(data), cluster)
    }

    pub(super) fn start(world: &Arc<FakeHubState>) -> Result<Self> {
        Self::start_at(world, SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
    }

    pub(super) fn start_at(world: &Arc<FakeHubState>, address: SocketAddr) -> Result<Self> {
        let key = KeyMaterial::generate()?;
        let names = HubNames::new(&["localhost"])?;
        let chain = world.issuer.issue_hub(&key.public(), "n1", &names, 10, validity()?)?;
        let tls = ServerTls::new(Identity::new(&chain, key)?, world.root.bundle()?, PeerAdmission::Enrolment)?;
        let mut listener = Listener::bind(address, &tls, ListenerLimits::default())?;
        let address = listener.local_address()?;
        let mut serving = JoinSet::new();
        let served = Arc::clone(world);
        serving.spawn(async move {
            let mut connections = JoinSet::new();
            while let Some(connection) = listener.accept().await {
                let world = Arc::clone(&served);
                connections.spawn(async move {
                    let result = match connection.peer() {
                        Peer::Unauthenticated => enrol(&world, &connection, address).await,
                        Peer::Authenticated(_) => session(&world, &connection).await,
                    };
                    if let Err(error) = result {
                        eprintln!("fake hub: {error:#}");
                    }
                    connection.close(CloseCode::DONE, "done");
                });
            }
        });
        Ok(Self { address, pin: world.root.pin().to_string(), world: Arc::clone(world), _serving: serving })
    }

    pub(super) fn world(&self) -> &FakeHubState {
        &self.world
    }
}

async fn enrol(world: &FakeHubState, connection: &Connection, address: SocketAddr) -> Result<()> {
    let (mut send, mut receive) = connection.accept_bi().await?;
    anyhow::ensure!(receive.recv::<StreamOpen>().await? == Some(StreamOpen::Enrol), "not an enrolment");
    let request = receive.recv::<EnrolRequest>().await?.context("no request")?;
    let EnrolRequest::V1 { token, signing_request, .. } = request else { anyhow::bail!("not an enrolment") };
    let reply = if token == TOKEN {
        let key = SubjectKey::from_signing_request(&signing_request)?;
        world.state().enrolments += 1;
        EnrolReply::Accepted(AgentEnrolment {
            cluster: "east".to_owned(),
            cluster_uid: "uid-east".to_owned(),
            chain: world.issuer.issue_agent(&key, "east", "uid-east", 77, validity()?)?,
            roots: world.root.certificate_pem().to_owned(),
            hubs: vec![address.to_string()],
        })
    } else {
        EnrolReply::Refused { reason: "the join token is not valid".to_owned(), retry: Retry::Never }
    };
    send.send(&reply).await?;
    send.finish().await?;
    send.delivered().await?;
    Ok(())
}

async fn accept(connection: &Connection, kind: StreamOpen) -> Result<(FrameSender, FrameReceiver)> {
    let (send, mut receive) = connection.accept_bi().await?;
    let opened = receive.recv::<StreamOpen>().await?;
    anyhow::ensure!(opened == Some(kind), "{opened:?} instead of {kind:?}");
    Ok((send, receive))
}

async fn session(world: &FakeHubState, connection: &Connection) -> Result<()> {
    let (mut control, mut from_control) = accept(connection, StreamOpen::Control).await?;
    let (mut blobs, mut from_blobs) = accept(connection, StreamOpen::Blobs).await?;
    let (mut receipts, mut from_receipts) = accept(connection, StreamOpen::Receipts).await?;
    let (mut control_history, mut receipt_history) = (MessageHistory::default(), MessageHistory::default());
    let mut changed = world.changed.subscribe();
    let generation = Generation(world.state().generation);
    let software = world.state().software.unwrap_or(handshake::HUB_SOFTWARE);
    let mut machine = HubSession::new(handshake::hello(software), 1, Epoch(1), generation);
    loop {
        while let Some(action) = machine.poll() {
            match action {
                HubAction::Control(message) => control.send(&message).await?,
                HubAction::ReceiptReply(reply) => receipts.send(&reply).await?,
                HubAction::Admit { .. } => admit(world, &mut machine),
                HubAction::Acknowledged { generation, .. } => {
                    world.state().acknowledged = generation;
                    world.raise();
                }
                HubAction::Delta { generation, .. } => {
                    let delta = delta(&world.state(), generation);
                    machine.handle_delta(vec![delta]);
                }
                HubAction::Fetch(request) => {
                    let replies = respond(&mut world.state(), &request)?;
                    blobs.send_all(&replies).await?;
                }
                HubAction::Commit(new) => {
                    let last = new.last().map(|(seq, _)| *seq);
                    world.state().receipts.extend(new.into_iter().map(|(_, receipt)| receipt));
                    world.raise();
                    if let Some(last) = last {
                        machine.handle_committed(last);
                    }
                }
                HubAction::StoreDetail { digest, content } => {
                    world.state().details.insert(digest, content);
                    world.raise();
                }
                HubAction::Facts(facts) => {
                    world.state().facts = Some(facts.0);
                    world.raise();
                }
                HubAction::Renew(_) => {}
            }
        }
        tokio::select! {
            frame = from_control.recv::<AgentControl>() => match frame? {
                Some(frame) => machine.handle_control(control_history.unpack(frame)?)?,
                None => return Ok(()),
            },
            frame = from_blobs.recv::<BlobRequest>() => match frame? {
                Some(frame) => machine.handle_blob_request(frame)?,
                None => return Ok(()),
            },
            frame = from_receipts.recv::<ReceiptUpload>() => match frame? {
                Some(frame) => {
                    let upload = expand_detail(&world.state(), receipt_history.unpack(frame)?)?;
                    machine.handle_receipts(upload)?;
                }
                None => return Ok(()),
            },
            _ = changed.changed() => {
                let generation = Generation(world.state().generation);
                machine.handle_changed(Epoch(1), generation);
            }
        }
    }
}

fn admit(world: &FakeHubState, machine: &mut HubSession) {
    machine.handle_admitted();
    world.state().admissions += 1;
    if let Some((now, rules)) = &world.state().schedule {
        machine.handle_time(*now);
        machine.handle_rules(rules);
    }
}

fn respond(state: &mut State, request: &FetchRequest) -> Result<Vec<BlobReply>> {
    let (mut replies, mut room) = (Vec::new(), request.bytes_max);
    for wanted in &request.blobs {
        state.served += 1;
        let Some(content) = state.blobs.get(&wanted.digest) else {
            replies.push(BlobReply::Unavailable { digest: wanted.digest });
            continue;
        };
        let frame = compress(content)?;
        replies
            .extend(wanted.parts(BlobEncoding::new(&frame, None), &frame, &mut room).into_iter().map(BlobReply::Part));
    }
    replies.push(BlobReply::End);
    Ok(replies)
}

fn expand_detail(state: &State, upload: ReceiptUpload) -> Result<ReceiptUpload> {
    let ReceiptUpload::CompressedDetail { base, frame } = upload else { return Ok(upload) };
    let earlier = match base {
        Some(base) => state.details.get(&base.digest).context("the base of a detail is unknown")?.as_slice(),
        None => &[],
    };
    let content = decompress_delta(earlier, &frame, BLOB_BYTES_MAX)?;
    Ok(ReceiptUpload::Detail { digest: Digest::of(&content), offset: 0, total: content.len().try_into()?, content })
}

fn delta(state: &State, have: Generation) -> Delta {
    let newer = |generation: &u64| *generation > have.0;
    let assigned = state.assignments.values().filter(|entry| newer(&entry.0)).map(|entry| &entry.1);
    // An agent at generation zero may have lost its checkpoint, and needs these assignments to finish deletions.
    let endings = state.endings.iter().filter(|_| have == Generation::ZERO);
    Delta {
        epoch: Epoch(1),
        from: have,
        to: Generation(state.generation),
        assignments: assigned.chain(endings).cloned().collect(),
        tombstones: state.tombstones.iter().filter(|entry| newer(&entry.0)).map(|entry| entry.1.clone()).collect(),
        known: (have == Generation::ZERO).then(|| state.assignments.keys().cloned().collect()),
        complete: true,
    }
}

fn put_bundle(state: &mut State, manifests: &[Value]) -> BundleRef {
    let mut resources = Vec::new();
    for object in manifests {
        let content = manifest::canonical(object);
        let digest = Digest::of(&content);
        let size = u32::try_from(content.len()).expect("manifests of tests are small");
        resources.push(ResourceRef { key: ResourceKey::of(object), digest, size, sealed: false });
        state.blobs.insert(digest, content);
    }
    let index = codec::to_bytes(&BundleIndex::V1 { resources }, BLOB_BYTES_MAX).expect("indexes of tests are small");
    let digest = Digest::of(&index);
    state.blobs.insert(digest, index);
    BundleRef::new(digest, digest.short())
}

fn validity() -> Result<Validity> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    Ok(Validity::new(now - 3600, now + 86_400)?)
}
