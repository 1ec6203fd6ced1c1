//! Serves HTTP/1.1 and HTTP/2 on a listener of the API, with connection limits, timeouts and graceful shutdown.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::Router;
use http::Request;
use hyper::{body::Incoming, service::Service as _};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use tokio::{sync::Notify, task::JoinSet};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use windlass_transport::https::{ApiListener, ApiStream, ClientCertificate};

use super::proxies::{ClientAddress, TrustedProxies};

/// The time limit for receiving a request's headers. It also closes idle HTTP/1.1 connections.
const HEAD_TIME_MAX: Duration = Duration::from_secs(60);
/// A connection that starts no request for this long is closed after its running requests have finished.
const IDLE_TIME_MAX: Duration = Duration::from_secs(300);
/// The maximum number of concurrent streams per HTTP/2 connection. A client-go process with informers for every kind
/// uses a few dozen.
const STREAMS_PER_CONNECTION: u32 = 250;
/// The maximum total size of a request's headers.
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// The maximum number of bytes buffered per HTTP/2 stream, which limits the memory that a slow watch client can use.
const SEND_BUFFER_BYTES: usize = 256 * 1024;
const PING_EVERY: Duration = Duration::from_secs(30);
const PING_TIME_MAX: Duration = Duration::from_secs(15);
/// How long requests in progress may continue after shutdown has started.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(10);

/// Information about the client's connection. [`serve`] adds it to every request as an extension.
#[derive(Clone, Debug)]
pub struct Remote {
    /// The client's address, as reported by a trusted proxy if the request came through one.
    pub address: ClientAddress,
    /// The client certificate from the TLS handshake, if the client presented one.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// Cancelled when the server shuts down, which ends watches.
    pub stopping: CancellationToken,
}

/// Serves `router` until `shutdown` is cancelled, then gives requests in progress ten seconds to finish.
pub async fn serve(mut listener: ApiListener, router: Router, proxies: TrustedProxies, shutdown: CancellationToken) {
    let proxies = match listener {
        ApiListener::Plain(_) => proxies.for_plain_listener(),
        ApiListener::Tls(_) => proxies,
    };
    let mut connections = JoinSet::new();
    // A terminal outlives its HTTP connection, and needs time to audit its end.
    let upgraded = TaskTracker::new();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => match accepted {
                Some((stream, address)) => {
                    connections.spawn(handle_connection(stream, address, router.clone(), proxies.clone(), upgraded.clone(), shutdown.clone()));
                }
                None => {
                    tracing::error!("the API listener has stopped and no longer accepts connections");
                    break;
                }
            },
            // Reap finished connections. The listener limits the number of open ones.
            Some(_) = connections.join_next() => {}
        }
    }
    drop(listener);
    // Each connection watches the same token and shuts down gracefully on its own.
    let drained = async {
        while connections.join_next().await.is_some() {}
        upgraded.close();
        upgraded.wait().await;
    };
    if tokio::time::timeout(DRAIN_TIME_MAX, drained).await.is_err() {
        tracing::warn!("aborted API requests that did not finish within the shutdown grace period");
    }
}

async fn handle_connection(
    stream: ApiStream,
    address: SocketAddr,
    router: Router,
    proxies: TrustedProxies,
    upgraded: TaskTracker,
    stopping: CancellationToken,
) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIME_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_PER_CONNECTION)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIME_MAX);
    let peer =
        Remote { address: address.ip().into(), certificate: stream.client_certificate(), stopping: stopping.clone() };
    let router = TowerToHyperService::new(router);
    let activity = Arc::new(Notify::new());
    let notifier = Arc::clone(&activity);
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        notifier.notify_one();
        let address = proxies.client(address.ip(), request.headers_mut());
        request.extensions_mut().insert(Remote { address, ..peer.clone() });
        request.extensions_mut().insert(upgraded.clone());
        router.call(request)
    });
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        had_request = stopping.run_until_cancelled(wait_until_idle(&activity)) => {
            if had_request == Some(false) {
                return;
            }
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%address, error, "an API connection ended with an error");
    }
}

/// Waits until a connection is idle. Returns whether it received any request.
async fn wait_until_idle(activity: &Notify) -> bool {
    let had_request = tokio::time::timeout(HEAD_TIME_MAX, activity.notified()).await.is_ok();
    if had_request {
        while tokio::time::timeout(IDLE_TIME_MAX, activity.notified()).await.is_ok() {}
    }
    had_request
}
