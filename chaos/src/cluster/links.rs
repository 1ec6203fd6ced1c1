//! Network faults between hubs: a UDP proxy in front of each hub's peer port drops, delays, duplicates, reorders,
//! rate-limits and blocks datagrams per (sender, receiver).
//!
//! ```text
//! hub 1 ──► front of hub 2 ──► back (one per flow) ──► peer port of hub 2
//!       ◄──                ◄──                     ◄──
//! ```
//! Hubs know only each other's proxy addresses (fronts). The sender of a datagram is identified by its source port,
//! which is either a peer port or a socket of a hub process. Datagrams from unknown senders are dropped, so that
//! nothing leaks through a partition; QUIC retransmits them. The proxy never inspects payloads. Its queues and flows
//! are bounded, and it drops the excess as a real link does.

pub(crate) mod delay;
mod owner;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use tokio::{net::UdpSocket, time::Instant};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use windlass_test_support::Random;

use self::{
    delay::{DelayLine, DelayedDatagram},
    owner::PortOwners,
};

/// The maximum number of flows per proxy. Each peer restart adds a few, and the least recently used is evicted.
const FLOWS_MAX: usize = 64;
/// The receive buffer size, which fits the largest UDP datagram.
const DATAGRAM_BYTES_MAX: usize = 65_536;
/// The size of the IPv4 and UDP headers of a datagram.
const HEADER_BYTES: u64 = 28;
/// The length of a rate-limited link's queue, above which datagrams are dropped. Routers with deep buffers reach it.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(2);

/// The faults applied to datagrams in one direction of a link. The default forwards everything immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFaults {
    pub blocked: bool,
    /// The share of datagrams to drop, per 1,000.
    pub lost: u64,
    /// The share of datagrams to duplicate, per 1,000.
    pub doubled: u64,
    /// The share of datagrams to delay so that later ones overtake them, per 1,000.
    pub reordered: u64,
    /// The minimum delay of a datagram.
    pub delay_min: Duration,
    /// The maximum delay of a datagram. Varying delays also reorder datagrams.
    pub delay_max: Duration,
    /// The rate of the link, or `None` for no limit.
    pub bits_per_second: Option<u64>,
}

impl LinkFaults {
    pub const BLOCKED: Self = Self {
        blocked: true,
        lost: 0,
        doubled: 0,
        reordered: 0,
        delay_min: Duration::ZERO,
        delay_max: Duration::ZERO,
        bits_per_second: None,
    };
}

/// Datagram counters, summed over all proxies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub received: u64,
    /// The number of forwarded datagrams, including duplicates.
    pub forwarded: u64,
    /// The number of datagrams that were dropped or blocked.
    pub dropped: u64,
    /// The number of datagrams that were dropped because the sending hub could not be identified.
    pub unknown_senders: u64,
}

/// The proxies in front of all hubs. Dropping this value stops them.
#[derive(Debug)]
pub struct Links {
    shared: Arc<ProxyState>,
    fronts: Vec<SocketAddr>,
    _tasks: DropGuard,
}

#[derive(Debug)]
struct ProxyState {
    /// The faults of each link, keyed by the zero-based (sender, receiver) hub indices.
    faults: Mutex<BTreeMap<(usize, usize), LinkFaults>>,
    /// The time at which each rate-limited link has sent its queue.
    free_at: Mutex<BTreeMap<(usize, usize), Instant>>,
    random: Mutex<Random>,
    owners: Mutex<PortOwners>,
    delays: DelayLine,
    stop: CancellationToken,
    tracker: TaskTracker,
    received: AtomicU64,
    forwarded: AtomicU64,
    dropped: AtomicU64,
    unknown_senders: AtomicU64,
}

impl Links {
    /// Starts one proxy for each of the given peer ports.
    ///
    /// # Errors
    /// Fails if a socket cannot be bound.
    pub async fn start(peer_ports: &[u16], seed: u64) -> Result<Self> {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let tracker = TaskTracker::new();
        let delays = DelayLine::start(&tracker, stop.clone());
        let shared = Arc::new(ProxyState {
            faults: Mutex::default(),
            free_at: Mutex::default(),
            random: Mutex::new(Random::new(seed)),
            owners: Mutex::new(PortOwners::new(peer_ports)),
            delays,
            stop,
            tracker: tracker.clone(),
            received: AtomicU64::new(0),
            forwarded: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            unknown_senders: AtomicU64::new(0),
        });
        let mut fronts = Vec::new();
        for (number, port) in peer_ports.iter().enumerate() {
            let front = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.context("failed to bind a proxy socket")?;
            front.writable().await.context("the proxy socket did not become writable")?;
            fronts.push(front.local_addr().context("failed to read the address of a proxy socket")?);
            let target = SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
            tracker.spawn(HubProxy::new(Arc::clone(&shared), number, target, front).run());
        }
        Ok(Self { shared, fronts, _tasks: guard })
    }

    /// Returns the proxy address through which peers reach `hub`.
    #[must_use]
    pub fn front(&self, hub: usize) -> Option<SocketAddr> {
        self.fronts.get(hub).copied()
    }

    /// Records a hub's new process ID, so that datagrams from that process are attributed to the hub.
    pub fn started(&self, hub: usize, process: u32) {
        lock(&self.shared.owners).started(hub, process);
    }

    /// Sets the faults for datagrams from one hub to another.
    pub fn set(&self, from: usize, to: usize, weather: LinkFaults) {
        lock(&self.shared.faults).insert((from, to), weather);
    }

    pub fn set_all(&self, weather: LinkFaults) {
        for from in 0..self.fronts.len() {
            for to in (0..self.fronts.len()).filter(|to| *to != from) {
                self.set(from, to, weather);
            }
        }
    }

    /// Blocks all traffic between `hub` and the other hubs, in both directions.
    pub fn isolate(&self, hub: usize) {
        for other in (0..self.fronts.len()).filter(|other| *other != hub) {
            self.set(hub, other, LinkFaults::BLOCKED);
            self.set(other, hub, LinkFaults::BLOCKED);
        }
    }

    /// Removes all network faults.
    pub fn heal(&self) {
        lock(&self.shared.faults).clear();
    }

    #[must_use]
    pub fn traffic(&self) -> Traffic {
        let load = |counter: &AtomicU64| counter.load(Ordering::Acquire);
        let shared = &self.shared;
        Traffic {
            received: load(&shared.received),
            forwarded: load(&shared.forwarded),
            dropped: load(&shared.dropped),
            unknown_senders: load(&shared.unknown_senders),
        }
    }
}

/// The proxy in front of one hub.
struct HubProxy {
    shared: Arc<ProxyState>,
    hub: usize,
    target: SocketAddr,
    socket: Arc<UdpSocket>,
    flows: BTreeMap<SocketAddr, Flow>,
    /// A datagram counter that serves as a logical clock, to find the least recently used flow.
    clock: u64,
}

/// The two-way traffic between one peer socket and the proxied hub.
struct Flow {
    sender: usize,
    /// The start count of the sending hub. It detects a restarted process that reuses the port.
    generation: u64,
    back: Arc<UdpSocket>,
    used: u64,
    _answers: DropGuard,
}

impl HubProxy {
    fn new(shared: Arc<ProxyState>, hub: usize, target: SocketAddr, socket: UdpSocket) -> Self {
        Self { shared, hub, target, socket: Arc::new(socket), flows: BTreeMap::new(), clock: 0 }
    }

    async fn run(mut self) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        let stop = self.shared.stop.clone();
        loop {
            let received = tokio::select! {
                () = stop.cancelled() => return,
                received = self.socket.recv_from(&mut buffer) => received,
            };
            // A receive error refers to an earlier datagram whose receiver had exited.
            let Ok((length, source)) = received else { continue };
            let Some(datagram) = buffer.get(..length) else { continue };
            self.clock += 1;
            match self.flow(source).await {
                Some((sender, back)) => self.shared.forward((sender, self.hub), &back, None, datagram),
                None => drop(self.shared.unknown_senders.fetch_add(1, Ordering::Relaxed)),
            }
            self.shared.received.fetch_add(1, Ordering::Release);
        }
    }

    /// Returns the sending hub and the forwarding socket for `source`, creating the flow if needed. Returns `None` if
    /// `source` belongs to no hub.
    async fn flow(&mut self, source: SocketAddr) -> Option<(usize, Arc<UdpSocket>)> {
        let clock = self.clock;
        if let Some(flow) = self.flows.get_mut(&source) {
            if lock(&self.shared.owners).generation(flow.sender) == flow.generation {
                flow.used = clock;
                return Some((flow.sender, Arc::clone(&flow.back)));
            }
            self.flows.remove(&source);
        }
        let (sender, generation) = lock(&self.shared.owners).of(source.port())?;
        let back = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.ok()?;
        back.connect(self.target).await.ok()?;
        // Tokio treats a new socket as not writable until it has been polled once.
        back.writable().await.ok()?;
        let back = Arc::new(back);
        if self.flows.len() >= FLOWS_MAX {
            let oldest = self.flows.iter().min_by_key(|(_, flow)| flow.used).map(|(source, _)| *source);
            oldest.and_then(|source| self.flows.remove(&source));
        }
        let end = self.shared.stop.child_token();
        let answers = ResponseForwarder {
            shared: Arc::clone(&self.shared),
            pair: (self.hub, sender),
            back: Arc::clone(&back),
            front: Arc::clone(&self.socket),
            source,
            end: end.clone(),
        };
        self.shared.tracker.spawn(answers.run());
        let flow = Flow { sender, generation, back: Arc::clone(&back), used: clock, _answers: end.drop_guard() };
        self.flows.insert(source, flow);
        Some((sender, back))
    }
}

/// The task that forwards the hub's responses back to the sender of one flow.
struct ResponseForwarder {
    shared: Arc<ProxyState>,
    pair: (usize, usize),
    back: Arc<UdpSocket>,
    front: Arc<UdpSocket>,
    source: SocketAddr,
    end: CancellationToken,
}

impl ResponseForwarder {
    async fn run(self) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let received = tokio::select! {
                () = self.end.cancelled() => return,
                received = self.back.recv(&mut buffer) => received,
            };
            // While the hub is down, the kernel reports an error for each datagram sent to it.
            let Ok(length) = received else { continue };
            let Some(datagram) = buffer.get(..length) else { continue };
            self.shared.forward(self.pair, &self.front, Some(self.source), datagram);
            self.shared.received.fetch_add(1, Ordering::Release);
        }
    }
}

impl ProxyState {
    /// Forwards a datagram, applying the faults that are configured for this pair of hubs.
    fn forward(&self, pair: (usize, usize), socket: &Arc<UdpSocket>, to: Option<SocketAddr>, datagram: &[u8]) {
        let weather = lock(&self.faults).get(&pair).copied().unwrap_or_default();
        let (lost, copies, delays) = {
            let mut random = lock(&self.random);
            let lost = weather.blocked || random.chance_per_mille(weather.lost);
            let copies = if random.chance_per_mille(weather.doubled) { 2 } else { 1 };
            (lost, copies, [delay(&weather, &mut random), delay(&weather, &mut random)])
        };
        let now = Instant::now();
        let queued =
            weather.bits_per_second.map_or(Some(Duration::ZERO), |rate| self.enqueue(pair, rate, datagram, now));
        let (Some(queued), false) = (queued, lost) else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };
        for delay in delays.into_iter().take(copies).map(|delay| delay + queued) {
            let sent = if delay.is_zero() {
                let sent = match to {
                    Some(to) => socket.try_send_to(datagram, to),
                    None => socket.try_send(datagram),
                };
                sent.is_ok()
            } else {
                let bytes = datagram.to_vec();
                self.delays.push(DelayedDatagram { due: now + delay, socket: Arc::clone(socket), to, bytes })
            };
            let counter = if sent { &self.forwarded } else { &self.dropped };
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the time until a link with this rate has sent the datagram, or `None` if its queue is full.
    fn enqueue(&self, pair: (usize, usize), bits_per_second: u64, datagram: &[u8], now: Instant) -> Option<Duration> {
        let mut links = lock(&self.free_at);
        let free_at = links.entry(pair).or_insert(now);
        if *free_at > now + QUEUE_TIME_MAX {
            return None;
        }
        let bits = (u64::try_from(datagram.len()).ok()? + HEADER_BYTES) * 8;
        *free_at = now.max(*free_at) + Duration::from_micros(bits * 1_000_000 / bits_per_second.max(1));
        Some(*free_at - now)
    }
}

fn delay(weather: &LinkFaults, random: &mut Random) -> Duration {
    let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let most = weather.delay_max.max(weather.delay_min);
    let held = if random.chance_per_mille(weather.reordered) { REORDER_DELAY } else { Duration::ZERO };
    Duration::from_micros(random.between(micros(weather.delay_min), micros(most))) + held
}

/// The extra delay of a reordered datagram. It is much longer than the gap between datagrams in a burst, so later ones
/// overtake it.
const REORDER_DELAY: Duration = Duration::from_millis(20);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
