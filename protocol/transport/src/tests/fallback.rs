//! Tests for the TCP fallback over loopback sockets: the choice of the transport, authentication, streams and limits.

use std::{error::Error, sync::Arc};

use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream, UdpSocket},
};

use super::{keep_alive::carry, *};
use crate::{
    endpoint::{CloseCode, Closed, Peer, RestartKey, TcpFallback, Transport, Trust},
    https::{HttpsLimits, HttpsListener},
    stream::StreamError,
};

/// A hub behind an address that drops UDP and accepts TCP.
struct FilteredHub {
    world: World,
    listener: Listener,
    address: SocketAddr,
    /// The UDP socket at `address`, which is not read.
    udp: UdpSocket,
}

/// Returns a UDP socket and the result of `bind_tcp` for the same port number.
async fn same_port<T>(mut bind_tcp: impl FnMut(SocketAddr) -> Option<T>) -> (UdpSocket, T) {
    loop {
        let udp = UdpSocket::bind(loopback()).await.unwrap();
        if let Some(tcp) = bind_tcp(udp.local_addr().unwrap()) {
            return (udp, tcp);
        }
    }
}

impl FilteredHub {
    async fn start() -> Self {
        let world = World::new("fleet.example");
        let mut listener = world.listen(ListenerLimits::default());
        let (udp, address) = same_port(|address| listener.listen_tcp(address).ok()).await;
        Self { world, listener, address, udp }
    }

    async fn connect(&mut self, tls: &ClientTls) -> (Connection, Connection) {
        let client = soon(hasty().dial(&self.address.to_string(), tls)).await.unwrap();
        let server = soon(self.listener.accept()).await.unwrap();
        assert_eq!([client.transport(), server.transport()], [Transport::Tcp; 2]);
        (client, server)
    }
}

/// Returns a dialer that starts TCP at once, and does not try to return to QUIC during a test.
fn hasty() -> Dialer {
    let return_interval = Duration::from_secs(3600);
    dialer().with_tcp_fallback(TcpFallback { head_start: Duration::ZERO, return_interval, proxy: None })
}

/// Returns the reason of a failed handshake among the sources of `error`.
fn close_reason(error: &DialError) -> Option<Closed> {
    let first: &(dyn Error + 'static) = error;
    std::iter::successors(Some(first), |&error| error.source()).find_map(|error| error.downcast_ref().cloned())
}

#[tokio::test]
async fn quic_is_preferred_where_both_work() {
    let world = World::new("fleet.example");
    let mut listener = world.listen(ListenerLimits::default());
    // If another test has this port number on TCP, QUIC must win too.
    let _ = listener.listen_tcp(listener.local_address().unwrap());
    let (client, _server) =
        soon(connect(&dialer().with_tcp_fallback(TcpFallback::default()), &mut listener, &world.enrolled())).await;
    assert_eq!(client.transport(), Transport::Quic);
}

#[tokio::test]
async fn frames_content_and_close_codes_cross_tcp() {
    let mut hub = FilteredHub::start().await;
    let (client, server) = hub.connect(&hub.world.enrolled()).await;
    assert!(matches!(server.peer(), Peer::Authenticated(agent) if agent.serial == 77));
    assert!(matches!(client.peer(), Peer::Authenticated(own) if own.serial == 10));
    assert_eq!(hub.listener.control().stats().open, 1);

    let (mut send, _replies) = soon(server.open_bi()).await.unwrap();
    let content: Vec<u8> = (0..=250_u8).cycle().take(3_000_000).collect();
    let sending = async {
        send.send("header").await.unwrap();
        send.send_content(&mut content.as_slice()).await.unwrap();
        send.delivered().await.unwrap();
    };
    let receiving = async {
        let (_reply, mut receive) = client.accept_bi().await.unwrap();
        assert_eq!(receive.recv::<String>().await, Ok(Some("header".to_owned())));
        let mut received = Vec::new();
        receive.content().read_to_end(&mut received).await.unwrap();
        assert!(received == content);
    };
    soon(async { tokio::join!(sending, receiving) }).await;

    let mut unwanted = soon(client.open_uni()).await.unwrap();
    soon(server.accept_uni()).await.unwrap().stop(CloseCode(71));
    assert_eq!(soon(unwanted.delivered()).await, Err(StreamError::Stopped { code: CloseCode(71) }));

    hub.listener.control().close(CloseCode(70), "drain");
    assert_eq!(soon(client.closed()).await, Closed::Peer { code: CloseCode(70), reason: "drain".into() });
    soon(hub.listener.control().wait_idle()).await;
}

#[tokio::test]
async fn dropping_the_last_handle_closes_a_tcp_connection() {
    let mut hub = FilteredHub::start().await;
    let (client, server) = hub.connect(&hub.world.enrolled()).await;
    drop(client);
    assert!(matches!(soon(server.closed()).await, Closed::Peer { code: CloseCode::DONE, .. }));
}

#[tokio::test]
async fn both_sides_verify_certificates_over_tcp() {
    let hub = FilteredHub::start().await;
    let (other, address) = (World::new("fleet.example"), hub.address.to_string());
    let foreign_agent = ClientTls { trust: Trust::Bundle(hub.world.bundle()), ..other.enrolled() };
    let foreign_root = ClientTls { trust: Trust::Bundle(other.bundle()), ..hub.world.enrolled() };
    let wrong_pin = ClientTls::pinned(other.root.pin());
    let is_refused = async |tls: &ClientTls| {
        let error = soon(hasty().dial(&address, tls)).await.unwrap_err();
        assert!(matches!(close_reason(&error), Some(Closed::Untrusted { .. })), "{error:?}");
    };
    tokio::join!(is_refused(&foreign_agent), is_refused(&foreign_root), is_refused(&wrong_pin));
    assert_eq!(hub.listener.control().stats().accepted, 0);
}

#[tokio::test]
async fn an_unauthenticated_peer_is_limited_over_tcp() {
    let mut hub = FilteredHub::start().await;
    let (client, server) = hub.connect(&ClientTls::pinned(hub.world.root.pin())).await;
    assert_eq!(server.peer(), &Peer::Unauthenticated);
    assert_eq!(hub.listener.control().stats().unauthenticated, 1);
    let (mut send, _receive) = soon(client.open_bi()).await.unwrap();
    for _ in 0..20 {
        soon(send.send(&vec![0_u8; 1000])).await.unwrap();
    }
    let (_answer, mut ask) = soon(server.accept_bi()).await.unwrap();
    let read_all = async { while ask.recv::<Vec<u8>>().await.is_ok() {} };
    let (second_stream, ()) = soon(async { tokio::join!(client.open_bi(), read_all) }).await;
    assert!(matches!(second_stream, Err(StreamError::Connection(Closed::Peer { code: CloseCode::LIMIT, .. }))));
}

#[tokio::test]
async fn agents_share_the_port_of_the_api_only_at_their_own_address() {
    let world = World::new("fleet.example");
    let mut listener = world.listen(ListenerLimits::default());
    let bind = |address| HttpsListener::bind(address, &world.server(), HttpsLimits::default()).ok();
    let ((_udp, shared), (_other_udp, private)) = (same_port(bind).await, same_port(bind).await);
    shared.control().share_with(listener.control(), Ipv4Addr::LOCALHOST.into());
    private.control().share_with(listener.control(), Ipv4Addr::new(127, 0, 0, 2).into());

    let _client = soon(hasty().dial(&shared.local_address().to_string(), &world.enrolled())).await.unwrap();
    assert!(matches!(soon(listener.accept()).await.unwrap().peer(), Peer::Authenticated(_)));
    let error = soon(hasty().dial(&private.local_address().to_string(), &world.enrolled())).await.unwrap_err();
    assert_eq!(close_reason(&error), Some(Closed::NoTcpFallback), "{error:?}");
}

#[tokio::test]
async fn a_tcp_connection_ends_when_quic_works_again() {
    let FilteredHub { world, listener, address, udp } = FilteredHub::start().await;
    let settings = TcpFallback { return_interval: Duration::from_millis(10), ..TcpFallback::default() };
    let (dialer, address) = (dialer().with_tcp_fallback(settings), address.to_string());
    let client = soon(dialer.dial(&address, &world.enrolled())).await.unwrap();
    assert_eq!(client.transport(), Transport::Tcp);

    let back = UdpSocket::bind(loopback()).await.unwrap();
    back.connect(listener.local_address().unwrap()).await.unwrap();
    tokio::spawn(carry(udp, back, Arc::default()));
    assert_eq!(soon(client.closed()).await, Closed::QuicAvailable);
    assert_eq!(soon(dialer.dial(&address, &world.enrolled())).await.unwrap().transport(), Transport::Quic);
}

#[tokio::test]
async fn a_tcp_connection_without_input_times_out_on_both_sides() {
    let mut hub = FilteredHub::start().await;
    let (_udp, front) = same_port(|address| crate::sockets::tcp_listener(address).ok()).await;
    let address = TcpListener::local_addr(&front).unwrap().to_string();
    let (dialer, tls) = (hasty(), hub.world.enrolled());
    let mut sockets = None;
    let relay = async {
        let pair = (front.accept().await.unwrap().0, TcpStream::connect(hub.address).await.unwrap());
        let (near, far) = sockets.insert(pair);
        tokio::io::copy_bidirectional(near, far).await
    };
    // Once the relay is dropped, its sockets stay open but carry nothing.
    let client = tokio::select! {
        ended = relay => panic!("the relay ended: {ended:?}"),
        client = soon(dialer.dial(&address, &tls)) => client.unwrap(),
    };
    let server = soon(hub.listener.accept()).await.unwrap();
    tokio::time::pause();
    assert_eq!([client.closed().await, server.closed().await], [Closed::TimedOut, Closed::TimedOut]);
}

#[tokio::test]
async fn pings_keep_an_idle_tcp_connection_open() {
    let mut hub = FilteredHub::start().await;
    let (client, server) = hub.connect(&hub.world.enrolled()).await;
    tokio::time::pause();
    // Small steps let the sockets deliver before the paused clock reaches a timeout.
    for _ in 0..3000 {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!([client.close_reason(), server.close_reason()], [None, None]);
    let (sent, received) = client.traffic();
    assert!((39 * 9..=42 * 9).contains(&sent) && received <= sent, "{sent} and {received} bytes in ten minutes");
}

#[tokio::test]
async fn after_a_long_outage_a_probe_finds_the_hub() {
    let world = World::new("fleet.example");
    let udp = UdpSocket::bind(loopback()).await.unwrap();
    let (address, tls) = (udp.local_addr().unwrap(), world.enrolled());
    let dialer = dialer().with_tcp_fallback(TcpFallback::default());
    let mut packet = [0; 1500];
    tokio::time::pause();
    let mut sizes = Vec::new();
    for _ in 0..5 {
        dialer.dial(&address.to_string(), &tls).await.unwrap_err();
        tokio::time::sleep(Duration::from_secs(30)).await;
        sizes.push(std::iter::from_fn(|| udp.try_recv(&mut packet).ok()).sum::<usize>());
    }
    assert!(sizes[0] >= 1200 && sizes[4] == 48, "{sizes:?}");
    tokio::time::resume();

    drop(udp);
    let limits = ListenerLimits { restart_key: Some(RestartKey::new([7; 32])), ..ListenerLimits::default() };
    let _listener = Listener::bind(address, &world.server(), limits).unwrap();
    assert_eq!(soon(dialer.dial(&address.to_string(), &tls)).await.unwrap().transport(), Transport::Quic);
}

#[tokio::test]
async fn a_frame_that_keeps_arriving_outlasts_the_timeout() {
    let mut hub = FilteredHub::start().await;
    let (client, server) = hub.connect(&hub.world.enrolled()).await;
    let frame = windlass_protocol::codec::encode(&vec![7_u8; 100], 1000).unwrap();
    let mut send = soon(client.open_uni()).await.unwrap();
    let mut receive = soon(server.accept_uni()).await.unwrap();
    tokio::time::pause();
    let trickle = async {
        for byte in &frame {
            send.send_frame(vec![*byte].into()).await.unwrap();
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    };
    let ((), received) = tokio::join!(trickle, receive.recv::<Vec<u8>>());
    assert_eq!(received, Ok(Some(vec![7; 100])));
}
