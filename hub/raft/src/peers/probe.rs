//! Checks whether a hub is running at a peer address, without sending it a request.

use std::time::Duration;

use tokio::time::timeout;
use windlass_transport::{
    endpoint::{ClientTls, CloseCode, Closed, DialError, Dialer, EndpointError, Protocol},
    identity::RootPin,
};

use super::limits;

/// How long a hub may take to complete the handshake. It allows for a slow name lookup and for lost packets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether a hub whose certificate chains to the root `pin` responds at `address` (`host:port`). Must be called
/// inside a tokio runtime.
///
/// # Errors
/// Returns [`EndpointError`] if no socket can be opened, in which case nothing is known about the hub.
pub async fn is_hub_running(address: &str, pin: RootPin) -> Result<bool, EndpointError> {
    let dialer = Dialer::bind(limits::tuning())?;
    let tls = ClientTls::pinned(pin).with_protocol(Protocol::Peers);
    Ok(match timeout(PROBE_TIMEOUT, dialer.dial(address, &tls)).await {
        Ok(Ok(connection)) => {
            connection.close(CloseCode::DONE, "done");
            true
        }
        // A hub that is at its limit of connections refuses the handshake.
        Ok(Err(DialError::Handshake { source: Closed::Refused | Closed::Peer { .. }, .. })) => true,
        Ok(Err(_)) | Err(_) => false,
    })
}
