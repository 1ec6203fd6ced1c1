//! Binds the sockets of all listeners, so that an address means the same for each of them.
//!
//! The wildcard `[::]` means every address that the machine has. It also accepts IPv4, whatever `net.ipv6.bindv6only`
//! is set to, and becomes `0.0.0.0` on a kernel without IPv6.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use rustix::io::Errno;
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};

/// The number of connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;

/// The delay after a failed `accept`. The usual cause is a temporary shortage of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The idle time before the kernel sends TCP keep-alive probes. These detect dead clients on long-running watches.
const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// Returns a listening TCP socket. Must be called inside a tokio runtime.
pub fn tcp_listener(address: SocketAddr) -> io::Result<TcpListener> {
    let (socket, address) = open(address, |domain| Socket::new(domain, Type::STREAM, None))?;
    // A restarted process gets its port back although old connections linger in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Waits for the next TCP connection. Cancel-safe.
pub async fn accept_tcp(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((tcp, remote)) => return (tune(tcp), canonical(remote)),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a TCP connection; retrying");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Enables TCP_NODELAY, so small responses are sent immediately, and keep-alive, so dead clients are detected. A
/// failure is only logged.
fn tune(tcp: TcpStream) -> TcpStream {
    let keepalive = TcpKeepalive::new().with_time(TCP_KEEPALIVE);
    let tuned = tcp.set_nodelay(true).and_then(|()| SockRef::from(&tcp).set_tcp_keepalive(&keepalive));
    if let Err(error) = tuned {
        tracing::debug!(%error, "cannot enable TCP_NODELAY and keep-alive on a connection");
    }
    tcp
}

/// Returns a bound, non-blocking UDP socket.
pub fn udp_socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let (socket, address) = open(address, |domain| Socket::new(domain, Type::DGRAM, None))?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Converts a peer address such as `[::ffff:10.0.0.1]:1`, which a dual-stack socket reports, to its IPv4 form.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Returns a non-blocking socket from `create`, and the address to bind it to.
fn open(address: SocketAddr, create: impl Fn(Domain) -> io::Result<Socket>) -> io::Result<(Socket, SocketAddr)> {
    let is_dual_stack = address.is_ipv6() && address.ip().is_unspecified();
    let socket = match create(Domain::for_address(address)) {
        Err(error) if is_dual_stack && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {
            return open((Ipv4Addr::UNSPECIFIED, address.port()).into(), create);
        }
        created => created?,
    };
    if is_dual_stack {
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_wildcard_falls_back_to_ipv4() {
        let without_ipv6 = |domain: Domain| {
            if domain == Domain::IPV6 { Err(Errno::AFNOSUPPORT.into()) } else { Socket::new(domain, Type::DGRAM, None) }
        };
        let (_, address) = open("[::]:7443".parse().unwrap(), without_ipv6).unwrap();
        assert_eq!(address.to_string(), "0.0.0.0:7443");
        assert!(open("[::1]:7443".parse().unwrap(), without_ipv6).is_err());
    }

    #[test]
    fn mapped_addresses_become_ipv4() {
        for (given, expected) in [("[::ffff:10.0.0.1]:1", "10.0.0.1:1"), ("[fe80::1%2]:1", "[fe80::1%2]:1")] {
            assert_eq!(canonical(given.parse().unwrap()).to_string(), expected);
        }
    }
}
