//! What an [`ApiServer`](crate::ApiServer) is made of, and its bounds.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use windlass_hub_core::validate::OBJECT_BYTES_MAX;
use windlass_hub_state::{replica::Replica, sealing::Sealer};
use windlass_source::Addresses;

use super::backend::Backend;

/// Everything that an [`ApiServer`](crate::ApiServer) is made of.
#[derive(Clone)]
pub struct ApiContext {
    /// The state, and the way to change it.
    pub replica: Replica,
    /// Opens and seals Secrets.
    pub sealer: Arc<Sealer>,
    /// The file that its keys come from.
    pub operator_key_file: PathBuf,
    pub backend: Arc<dyn Backend>,
    /// How much is done at a time, and for how long.
    pub limits: ApiLimits,
    /// Where the identity provider may be.
    pub addresses: Addresses,
}

impl fmt::Debug for ApiContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiContext").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// Bounds of the API of one hub.
#[derive(Clone, Debug)]
pub struct ApiLimits {
    /// Requests at a time, watches aside. 400 as a Kubernetes API server; more get 429.
    pub in_flight: usize,
    /// Requests of one account at a time: nobody takes all places.
    pub in_flight_per_account: usize,
    /// Watches at a time, 2,000: each holds a task and its place in the stream of changes, idle or not.
    pub watches: usize,
    /// Watches of one account at a time.
    pub watches_per_account: usize,
    /// Longest request, watches and logs aside; a client may ask for less with `timeout`. 60 seconds, as Kubernetes.
    pub request_timeout: Duration,
    /// Bytes of a request body: an object of 1 MiB, and room for the blanks and escapes of its text.
    pub body_bytes: usize,
    /// Bytes of an object with what is sealed of it, at most [`OBJECT_BYTES_MAX`]: an entry of the log.
    pub object_bytes: usize,
    /// Webhook deliveries at a time: each may hold 25 MiB.
    pub webhooks: usize,
    /// A request body must be here within this time.
    pub body_timeout: Duration,
    /// An idle watch that asked for bookmarks gets one this often.
    pub bookmark_every: Duration,
    /// Longest watch, whatever was asked for.
    pub watch_time_max: Duration,
    /// Wrong tokens from one address within a minute before it gets 429.
    pub failures_per_minute: u32,
}

impl Default for ApiLimits {
    fn default() -> Self {
        Self {
            in_flight: 400,
            in_flight_per_account: 300,
            watches: 2_000,
            watches_per_account: 1_800,
            request_timeout: Duration::from_secs(60),
            body_bytes: (1 << 20) + (1 << 19),
            object_bytes: OBJECT_BYTES_MAX,
            webhooks: 4,
            body_timeout: Duration::from_secs(30),
            bookmark_every: Duration::from_secs(30),
            watch_time_max: Duration::from_secs(3_600),
            failures_per_minute: 60,
        }
    }
}
