//! Sends the join request of a new hub, which has no certificate yet.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use windlass_transport::{
    endpoint::{ClientTls, CloseCode, Closed, DialError, Dialer, EndpointError, Protocol},
    identity::RootPin,
    stream::StreamError,
};

use super::limits::{self, JOIN_LIFETIME, JOIN_REQUEST_BYTES_MAX};

/// An error from sending a join request. The request may still have taken effect, so retry with the same issuing key.
#[derive(Debug, thiserror::Error)]
pub enum JoinCallError {
    #[error("cannot open a socket to connect to other hubs")]
    Socket(#[from] EndpointError),
    /// The address is unreachable, or the server's certificate does not chain to the pinned root.
    #[error("cannot connect to the existing hub to join its hub cluster")]
    Dial(#[from] DialError),
    /// The request exceeds the size limit.
    #[error("the join request is {size} bytes, which exceeds the limit of {JOIN_REQUEST_BYTES_MAX}")]
    TooLarge { size: usize },
    /// The hub rejected the request, permanently or temporarily.
    #[error("the hub at {address} rejected the join request: {reason}")]
    Refused { address: String, reason: String },
    /// The connection or the stream broke.
    #[error("the hub at {address} did not respond to the join request")]
    Stream {
        address: String,
        #[source]
        source: StreamError,
    },
    #[error("the hub at {address} did not respond to the join request within {after:?}")]
    Timeout { address: String, after: Duration },
}

/// Sends a join request to the hub at `address` (`host:port`) and returns its response. The hub's certificate must
/// chain to the root identified by `pin`. Must be called inside a tokio runtime.
///
/// # Errors
/// Returns [`JoinCallError`]. The request may or may not have taken effect.
pub async fn join_call(address: &str, pin: RootPin, request: Bytes) -> Result<Bytes, JoinCallError> {
    if request.len() > JOIN_REQUEST_BYTES_MAX {
        return Err(JoinCallError::TooLarge { size: request.len() });
    }
    let dialer = Dialer::bind(limits::tuning())?;
    let tls = ClientTls::pinned(pin).with_protocol(Protocol::Peers);
    let connection = dialer.dial(address, &tls).await?;
    let exchange = async {
        let (mut send, mut receive) = connection.open_bi().await?;
        send.send_payload(&request).await?;
        send.finish().await?;
        receive.recv_payload().await
    };
    let answer = timeout(JOIN_LIFETIME, exchange).await;
    let address = address.to_owned();
    let answer = match answer {
        Err(_) => Err(JoinCallError::Timeout { address, after: JOIN_LIFETIME }),
        Ok(Ok(Some(answer))) => Ok(answer.into()),
        // The hub rejects a request by closing the connection, with the reason in the close frame.
        Ok(Ok(None)) => Err(refused(address, timeout(limits::CLOSE_TIMEOUT, connection.closed()).await.ok())),
        Ok(Err(StreamError::Connection(closed @ Closed::Peer { .. }))) => Err(refused(address, Some(closed))),
        Ok(Err(source)) => Err(JoinCallError::Stream { address, source }),
    };
    connection.close(CloseCode::DONE, "done");
    answer
}

fn refused(address: String, closed: Option<Closed>) -> JoinCallError {
    let reason = match closed {
        Some(Closed::Peer { reason, .. }) => reason,
        Some(other) => other.to_string(),
        None => "the hub closed the stream without responding to the join request".to_owned(),
    };
    JoinCallError::Refused { address, reason }
}
