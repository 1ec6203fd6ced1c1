//! A TCP load balancer for a hub cluster, which forwards each connection to a reachable hub.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// A running load balancer. Dropping it stops accepting connections.
pub(crate) struct LoadBalancer {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl LoadBalancer {
    /// Starts a load balancer that distributes connections round-robin over `hubs`.
    pub(crate) async fn start(hubs: Vec<String>) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("listen")?;
        let address = listener.local_addr()?;
        let task = tokio::spawn(async move {
            for turn in 0.. {
                let Ok((mut client, _)) = listener.accept().await else { break };
                let hubs = hubs.clone();
                tokio::spawn(async move {
                    for hub in hubs.iter().cycle().skip(turn % hubs.len().max(1)).take(hubs.len()) {
                        if let Ok(mut server) = TcpStream::connect(hub).await {
                            // When either side disconnects, the other connection is closed too.
                            let _ = copy_bidirectional(&mut client, &mut server).await;
                            return;
                        }
                    }
                });
            }
        });
        Ok(Self { address, task })
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for LoadBalancer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
