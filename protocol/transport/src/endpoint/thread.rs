//! Serves a listener's packets on one thread of its own.
//!
//! On a shared runtime, each ping wakes several threads, and other work delays acknowledgements until clients resend
//! their packets.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock, Weak, mpsc},
    thread,
    time::Duration,
};

use tokio::{runtime::Builder, sync::oneshot};

use super::{EndpointError, Listener, ListenerLimits, ServerTls, listener::ListenerState};

/// The number of connections from which the thread collects packets before it handles them. With fewer, most pauses
/// would collect a single ping.
const COLLECT_FROM: usize = 1_000;
/// The pause in which packets are collected. A wake-up costs several times as much as the ping that causes it.
const COLLECT_TIME: Duration = Duration::from_millis(4);

impl Listener {
    /// Binds `address` as [`Self::bind`] does, and serves it on a new thread. The thread ends once the listener has been
    /// dropped and its connections have closed.
    pub fn bind_on_own_thread(
        address: SocketAddr,
        tls: &ServerTls,
        limits: ListenerLimits,
    ) -> Result<Self, EndpointError> {
        let failed = |source| EndpointError::Bind { address, source };
        let (tls, (bound, result)) = (tls.clone(), mpsc::sync_channel(1));
        let run = move || {
            if let Err(error) = serve(address, &tls, limits, &bound) {
                let _ = bound.send(Err(error));
            }
        };
        thread::Builder::new().name("windlass-quic".to_owned()).spawn(run).map_err(failed)?;
        result.recv().map_err(|error| failed(io::Error::other(error)))?
    }
}

/// Binds the listener, sends it to `bound`, and serves it.
fn serve(
    address: SocketAddr,
    tls: &ServerTls,
    limits: ListenerLimits,
    bound: &mpsc::SyncSender<Result<Listener, EndpointError>>,
) -> Result<(), EndpointError> {
    let state = Arc::new(OnceLock::<Weak<ListenerState>>::new());
    let observed = Arc::clone(&state);
    // The runtime calls this only when no task has work, so the pause never lowers the throughput.
    let collect = move || {
        let open = observed.get().and_then(Weak::upgrade).map_or(0, |state| state.open_connections());
        if open >= COLLECT_FROM {
            thread::sleep(COLLECT_TIME);
        }
    };
    let runtime = Builder::new_current_thread().enable_all().on_thread_park(collect).build();
    runtime.map_err(|source| EndpointError::Bind { address, source })?.block_on(async {
        let mut listener = Listener::bind(address, tls, limits)?;
        let (control, (alive, dropped)) = (listener.control(), oneshot::channel());
        listener.thread = Some(alive);
        let _ = state.set(Arc::downgrade(&control.shared));
        let _ = bound.send(Ok(listener));
        let _ = dropped.await;
        control.shared.endpoint.wait_idle().await;
        Ok(())
    })
}
