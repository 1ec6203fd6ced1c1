//! QUIC stateless resets, which let peers notice immediately that a listener has restarted.
//!
//! A killed process does not close its connections, so its peers keep sending until their idle timeout. The new process
//! does not know those connections and would drop the packets. If both processes use the same key, the new one responds
//! with the stateless reset token (RFC 9000 section 10.3) that the old one announced, and the peers reconnect
//! immediately.

use std::{fmt, sync::Arc, time::Duration};

use quinn::{ConnectionId, ConnectionIdGenerator, EndpointConfig};
use ring::{
    hmac,
    rand::{SecureRandom, SystemRandom},
};

/// The length of a QUIC connection id in bytes; the usual default of QUIC libraries.
const ID_LEN: usize = 8;

/// The minimum interval between stateless resets. At this rate, a restarted hub notifies 10,000 agents within 5 s.
const RESET_INTERVAL: Duration = Duration::from_micros(500);

/// The key for a listener's QUIC stateless resets. It must stay the same across restarts, and must be secret because it
/// allows closing the listener's connections.
#[derive(Clone, PartialEq, Eq)]
pub struct RestartKey([u8; 32]);

impl RestartKey {
    /// Creates a key from secret bytes.
    #[must_use]
    pub const fn new(key: [u8; 32]) -> Self {
        Self(key)
    }
}

impl fmt::Debug for RestartKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RestartKey(..)")
    }
}

/// Returns the endpoint configuration. With a `key`, its stateless resets remain valid across restarts.
pub(super) fn endpoint_config(key: Option<&RestartKey>) -> EndpointConfig {
    let Some(RestartKey(key)) = key else { return EndpointConfig::default() };
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, key)));
    // quinn's default generator discards connection ids from another process as invalid, and never sends a reset for
    // them.
    config
        .cid_generator(|| Box::new(RandomIds { random: SystemRandom::new(), counter: 0 }))
        .min_reset_interval(RESET_INTERVAL);
    config
}

struct RandomIds {
    random: SystemRandom,
    counter: u64,
}

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = [0; ID_LEN];
        self.counter = self.counter.wrapping_add(1);
        if self.random.fill(&mut id).is_err() {
            // A counter is predictable but unique. Without random numbers, no handshake can succeed anyway.
            id = self.counter.to_be_bytes();
        }
        ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        ID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
