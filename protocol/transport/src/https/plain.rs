//! The API listener without TLS, for a proxy that terminates TLS in front of the hub.

use std::{io, net::SocketAddr, sync::Arc};

use tokio::{net::TcpListener, sync::Semaphore};

use super::{ApiStream, HttpsLimits};
use crate::sockets::{accept_tcp, tcp_listener};

/// A bound TCP socket that accepts unencrypted connections.
#[derive(Debug)]
pub struct PlainListener {
    socket: TcpListener,
    places: Arc<Semaphore>,
}

impl PlainListener {
    /// Binds `address`. To be called inside a tokio runtime.
    pub fn bind(address: SocketAddr, limits: &HttpsLimits) -> io::Result<Self> {
        Ok(Self { socket: tcp_listener(address)?, places: Arc::new(Semaphore::new(limits.connections.max(1))) })
    }

    /// Returns the next connection, once fewer than [`HttpsLimits::connections`] are open. Cancel-safe.
    pub async fn accept(&self) -> Option<(ApiStream, SocketAddr)> {
        let place = Arc::clone(&self.places).acquire_owned().await.ok()?;
        let (tcp, remote) = accept_tcp(&self.socket).await;
        Some((ApiStream { stream: Box::new(tcp), certificate: None, _place: place }, remote))
    }
}
