//! Chooses between QUIC and TCP when dialling, and returns to QUIC once it works.
//!
//! QUIC starts first. If it has no response after its head start, TCP starts too, and the first connection wins. A hub
//! that responds over QUIC with a refusal is not dialled again over TCP.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http::Uri;
use tokio::time::{Instant, sleep, timeout};

use windlass_formats::backoff::Backoff;

use super::{
    ClientTls, CloseCode, Closed, Connection, DialError, Dialer, Transport, TunnelError,
    dialer::Target,
    link::Link,
    outage::{Outage, responds},
    tcp::{SharedMux, TcpConnections, connect},
};

/// QUIC's head start while the most recent connection used TCP. QUIC needs fewer round trips, so it still wins if it
/// works.
const SHORT_HEAD_START: Duration = Duration::from_millis(300);
/// The longest interval between attempts to return to QUIC.
const RETURN_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// The maximum number of addresses whose outages are remembered.
const OUTAGES_MAX: usize = 64;

/// The settings for falling back from QUIC to TLS over TCP.
#[derive(Debug, Clone)]
pub struct TcpFallback {
    /// The time that QUIC has for its first response before TCP starts.
    pub head_start: Duration,
    /// The time until the first attempt to return to QUIC. It doubles with each attempt, up to an hour.
    pub return_interval: Duration,
    /// The URL of an HTTP proxy. If it is `None`, `HTTPS_PROXY` and `NO_PROXY` apply.
    pub proxy: Option<Uri>,
}

impl Default for TcpFallback {
    fn default() -> Self {
        Self { head_start: Duration::from_secs(3), return_interval: Duration::from_secs(15), proxy: None }
    }
}

/// The fallback of one dialer and its clones.
#[derive(Debug)]
pub(super) struct Fallback {
    pub(super) connections: TcpConnections,
    settings: TcpFallback,
    history: Mutex<DialHistory>,
}

#[derive(Debug, Default)]
struct DialHistory {
    is_quic_blocked: bool,
    /// The number of attempts to return to QUIC since a dial last used it. It outlasts a TCP connection, so that a link
    /// on which QUIC works only sometimes is not interrupted again and again.
    return_attempts: u32,
    outages: BTreeMap<String, Outage>,
    /// The proxy and its status, if it rejected the password in the last attempt to open a tunnel.
    rejected_password: Option<(String, u16)>,
}

impl Fallback {
    pub(super) fn new(settings: TcpFallback) -> Self {
        Self { connections: TcpConnections::default(), settings, history: Mutex::default() }
    }

    fn history(&self) -> MutexGuard<'_, DialHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn dial(
        self: &Arc<Self>,
        dialer: &Dialer,
        target: &Target<'_>,
        tls: &ClientTls,
    ) -> Result<Connection, DialError> {
        let result = match (target.resolve().await, self.proxy(target)) {
            (Ok(remotes), proxy) => self.race(dialer, target, tls, &remotes, proxy).await,
            (Err(unresolved), Ok(None)) => return Err(unresolved),
            // Behind a proxy, external names often do not resolve.
            (Err(unresolved), proxy) => {
                self.dial_tcp(dialer, target, tls, &[], proxy).await.map_err(|tcp| unreachable(&unresolved, tcp))
            }
        };
        self.record(target.address, &result);
        if let Ok(Link::Tcp(link)) = result.as_ref().map(Connection::link) {
            let (address, shared) = (target.address.to_owned(), Arc::clone(&link.shared));
            // Without a certificate, the hub does not mistake the handshake for the start of a session.
            let anonymous = ClientTls { identity: None, ..tls.clone() };
            tokio::spawn(Arc::clone(self).return_to_quic(dialer.clone(), address, anonymous, shared));
        }
        result.map_err(|error| self.explain(target, error))
    }

    /// Returns a rejected proxy password in place of QUIC's timeout, which is expected behind a proxy. During an outage,
    /// most attempts do not use TCP.
    fn explain(&self, target: &Target<'_>, error: DialError) -> DialError {
        let is_timeout = matches!(error, DialError::Unreachable { .. } | DialError::NoResponse { .. });
        let rejected = self.history().rejected_password.clone();
        match rejected.filter(|_| is_timeout && matches!(self.proxy(target), Ok(Some(_)))) {
            Some((proxy, status)) => DialError::Tunnel {
                address: target.address.to_owned(),
                source: TunnelError::Password { proxy, status },
            },
            None => error,
        }
    }

    fn record(&self, address: &str, result: &Result<Connection, DialError>) {
        let mut history = self.history();
        match result.as_ref().map(Connection::transport) {
            Ok(Transport::Quic) => (history.is_quic_blocked, history.return_attempts) = (false, 0),
            Ok(Transport::Tcp) => history.is_quic_blocked = true,
            Err(DialError::Unreachable { .. } | DialError::NoResponse { .. }) => {
                if history.outages.len() >= OUTAGES_MAX {
                    history.outages.clear();
                }
                let outage = history.outages.entry(address.to_owned());
                outage.or_insert_with(|| Outage::new(Instant::now())).record_failure();
                return;
            }
            Err(_) => {}
        }
        history.outages.remove(address);
    }

    fn plan(&self, address: &str) -> AttemptPlan {
        let mut history = self.history();
        let is_quic_blocked = history.is_quic_blocked;
        let head_start = self.settings.head_start.min(if is_quic_blocked { SHORT_HEAD_START } else { Duration::MAX });
        let Some(outage) = history.outages.get_mut(address) else {
            return AttemptPlan { is_handshake_due: true, tcp_after: Some(head_start) };
        };
        AttemptPlan {
            is_handshake_due: outage.take_handshake(Instant::now()),
            tcp_after: (is_quic_blocked || outage.is_tcp_due()).then_some(head_start),
        }
    }

    async fn race(
        &self,
        dialer: &Dialer,
        target: &Target<'_>,
        tls: &ClientTls,
        remotes: &[SocketAddr],
        proxy: Result<Option<Proxy>, TunnelError>,
    ) -> Result<Connection, DialError> {
        let AttemptPlan { is_handshake_due, tcp_after } = self.plan(target.address);
        let has_response = AtomicBool::new(false);
        let mut quic = pin!(async {
            if is_handshake_due || responds(remotes).await {
                dialer.dial_quic(target, tls, remotes, &has_response).await
            } else {
                Err(DialError::NoResponse { address: target.address.to_owned() })
            }
        });
        let Some(head_start) = tcp_after else { return quic.await };
        let mut tcp = Box::pin(self.dial_tcp(dialer, target, tls, remotes, proxy));
        let over_quic = match timeout(head_start, &mut quic).await {
            Ok(result) => result,
            Err(_) if has_response.load(Ordering::Relaxed) => quic.await,
            Err(_) => tokio::select! {
                biased;
                result = &mut quic => result,
                result = &mut tcp => return match result {
                    Ok(connection) => Ok(connection),
                    Err(failure) => match quic.await {
                        Err(error) if is_unanswered(&error) => Err(unreachable(&error, failure)),
                        other => other,
                    },
                },
            },
        };
        match over_quic {
            Err(error) if is_unanswered(&error) => tcp.await.map_err(|failure| unreachable(&error, failure)),
            other => other,
        }
    }

    fn proxy(&self, target: &Target<'_>) -> Result<Option<Proxy>, TunnelError> {
        let server: Uri = format!("https://{}", target.authority()).parse().map_err(|_| TunnelError::Url)?;
        let configured = self.settings.proxy.as_ref().map(Uri::to_string).unwrap_or_default();
        let url = crate::proxy::to(&server, &configured).map_err(|_| TunnelError::Url)?;
        Ok(url.map(|url| Proxy { url, server }))
    }

    async fn dial_tcp(
        &self,
        dialer: &Dialer,
        target: &Target<'_>,
        tls: &ClientTls,
        remotes: &[SocketAddr],
        proxy: Result<Option<Proxy>, TunnelError>,
    ) -> Result<Connection, DialError> {
        let address = || target.address.to_owned();
        let no_tunnel = |source| DialError::Tunnel { address: address(), source };
        let route = match proxy.map_err(no_tunnel)? {
            Some(Proxy { url, server }) => {
                let tunnel = connect::tunnel(&url, &server).await;
                self.history().rejected_password = match &tunnel {
                    Err(TunnelError::Password { proxy, status }) => Some((proxy.clone(), *status)),
                    _ => None,
                };
                tunnel.map_err(no_tunnel)?
            }
            None => connect::direct(remotes).await.map_err(|source| DialError::Tcp { address: address(), source })?,
        };
        let (link, identity) = route.secure(target, tls, dialer.tuning(), &self.connections).await?;
        Ok(Connection::dialed(Link::Tcp(link), identity, dialer.tuning()))
    }

    /// Closes a TCP connection with [`Closed::QuicAvailable`] once a QUIC handshake with the same address succeeds.
    async fn return_to_quic(self: Arc<Self>, dialer: Dialer, address: String, tls: ClientTls, link: Arc<SharedMux>) {
        let Ok(target) = Target::parse(&address, tls.protocol.port()) else { return };
        let until_available = async {
            loop {
                let attempts = self.history().return_attempts;
                sleep(Backoff::doubling(self.settings.return_interval, RETURN_INTERVAL_MAX).delay(attempts)).await;
                self.history().return_attempts = attempts.saturating_add(1);
                let Ok(remotes) = target.resolve().await else { continue };
                if let Ok(connection) = dialer.dial_quic(&target, &tls, &remotes, &AtomicBool::new(false)).await {
                    return connection.close(CloseCode::DONE, "done");
                }
            }
        };
        tokio::select! {
            _ = link.closed() => {}
            () = until_available => {
                self.history().is_quic_blocked = false;
                link.close(Closed::QuicAvailable, CloseCode::DONE, "the agent is switching from TCP to QUIC");
            }
        }
    }
}

/// The steps of one attempt to connect.
struct AttemptPlan {
    /// Whether to start a QUIC handshake without probing first.
    is_handshake_due: bool,
    /// QUIC's head start, or `None` if this attempt does not use TCP.
    tcp_after: Option<Duration>,
}

/// The proxy that was selected for a server.
struct Proxy {
    url: Uri,
    server: Uri,
}

/// Returns whether a QUIC attempt failed without a decision by the hub.
fn is_unanswered(error: &DialError) -> bool {
    matches!(error, DialError::NoResponse { .. } | DialError::Setup { .. })
}

fn unreachable(quic: &DialError, tcp: DialError) -> DialError {
    DialError::Unreachable { quic: quic.to_string(), tcp: Box::new(tcp) }
}
