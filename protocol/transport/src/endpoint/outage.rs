//! Decides when an unreachable hub is worth a QUIC handshake, and probes it cheaply in between.
//!
//! An unanswered handshake costs several packets of 1,200 bytes. A probe is a small packet of an unknown connection, to
//! which a hub responds with a stateless reset. The response only triggers a handshake, so it needs no authentication.
//! A network may drop probes, so handshakes continue at growing intervals. The transport that worked last is tried in
//! every attempt, so an agent is back as soon as it would be after a short outage.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    net::UdpSocket,
    time::{Instant, timeout},
};

/// The number of consecutive failures after which probes replace most handshakes.
const FAILURES_BEFORE_PROBING: u32 = 4;
/// The longest interval between handshakes with a hub that responds to no probe.
const HANDSHAKE_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// The number of attempts per TCP attempt, unless the most recent connection used TCP.
const ATTEMPTS_PER_TCP: u32 = 4;
/// The time to wait for the response to a probe.
const PROBE_WAIT: Duration = Duration::from_secs(2);
/// A QUIC packet with a short header. It is longer than the shortest stateless reset, or it would get no response.
const PROBE: [u8; 48] = [0x40; 48];

/// The consecutive failures to reach one hub address.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    since: Instant,
    last_handshake: Instant,
    failures: u32,
}

impl Outage {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, last_handshake: now, failures: 0 }
    }

    pub(super) fn record_failure(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    /// Returns whether to try TCP in this attempt, although the most recent connection did not use it.
    pub(super) fn is_tcp_due(&self) -> bool {
        self.failures < FAILURES_BEFORE_PROBING || self.failures.is_multiple_of(ATTEMPTS_PER_TCP)
    }

    /// Returns whether to attempt a handshake without a response to a probe, and records it if so.
    pub(super) fn take_handshake(&mut self, now: Instant) -> bool {
        let interval = self.last_handshake.duration_since(self.since).min(HANDSHAKE_INTERVAL_MAX);
        let is_due = self.failures < FAILURES_BEFORE_PROBING || now.duration_since(self.last_handshake) >= interval;
        if is_due {
            self.last_handshake = now;
        }
        is_due
    }
}

/// Returns whether any of `remotes` responds to a probe.
pub(super) async fn responds(remotes: &[SocketAddr]) -> bool {
    for &remote in remotes {
        if probe(remote).await.is_ok() {
            return true;
        }
    }
    false
}

async fn probe(remote: SocketAddr) -> io::Result<usize> {
    let local: SocketAddr =
        if remote.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(remote).await?;
    let mut response = PROBE;
    socket.send(&PROBE).await?;
    timeout(PROBE_WAIT, socket.recv(&mut response)).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshakes_become_rare_but_never_stop() {
        let start = Instant::now();
        let mut outage = Outage::new(start);
        let (mut handshakes, mut over_tcp) = (Vec::new(), 0);
        for seconds in (0..86_400).step_by(30) {
            if outage.take_handshake(start + Duration::from_secs(seconds)) {
                handshakes.push(seconds);
            }
            over_tcp += u32::from(outage.is_tcp_due());
            outage.record_failure();
        }
        assert_eq!(handshakes[..7], [0, 30, 60, 90, 180, 360, 720]);
        assert_eq!(over_tcp, 2880 / 4 + 3);
        assert!(handshakes.len() <= 35, "{handshakes:?}");
        assert!(handshakes.windows(2).all(|pair| pair[1] - pair[0] <= 3600) && handshakes.last() > Some(&82_000));
    }
}
