//! Sends one request on a stream of its own, and receives the response.
//!
//! The caller's timeout is the time that the peer may take to respond. It excludes the transfer of a large request or
//! response, which takes as long as the link needs. The connection's idle timeout detects a peer that is gone.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};
use windlass_transport::endpoint::Connection;

use super::{ResetOnDrop, answer, failed};
use crate::{
    LinkError,
    peers::{limits::SMALL_MESSAGE_BYTES, wire::StreamClass},
};

/// Returns the response, or `None` if it has not begun by `deadline` or within `limit` after a large request arrived.
pub(super) async fn exchange(
    connection: &Connection,
    class: StreamClass,
    request: &[u8],
    mut deadline: Instant,
    limit: Duration,
) -> Result<Option<Bytes>, LinkError> {
    let Ok(opened) = timeout_at(deadline, connection.open_bi()).await else { return Ok(None) };
    let (send, mut receive) = opened.map_err(failed)?;
    // A cancelled request must not continue to occupy the link.
    let mut unsent = ResetOnDrop(Some(send));
    if let Some(send) = unsent.0.as_mut() {
        send.set_priority(class.priority(request.len()));
        send.send(&class.request(request)).await.map_err(failed)?;
        send.finish().await.map_err(failed)?;
        if request.len() > SMALL_MESSAGE_BYTES {
            tokio::select! {
                answered = answer(&mut receive) => return answered.map(Some),
                // The receiving half reports any error.
                _ = send.delivered() => deadline = Instant::now() + limit,
            }
        }
    }
    unsent.0 = None;
    let answered = timeout_at(deadline, answer(&mut receive)).await;
    match answered {
        Ok(answered) => answered.map(Some),
        Err(_) if receive.is_within_frame() => answer(&mut receive).await.map(Some),
        Err(_) => Ok(None),
    }
}
