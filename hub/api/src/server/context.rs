//! The dependencies and limits of an [`ApiServer`](crate::ApiServer).

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use windlass_decide::settings::validate::OBJECT_BYTES_MAX;
use windlass_hub_state::{fitness::Fitness, replica::Replica, sealing::Sealer};
use windlass_source::Addresses;

use super::backend::Backend;

/// The dependencies and settings from which an [`ApiServer`](crate::ApiServer) is built.
#[derive(Clone)]
pub struct ApiContext {
    /// This hub's copy of the replicated state, through which changes are also proposed.
    pub replica: Replica,
    /// Encrypts and decrypts the data of Secrets.
    pub sealer: Arc<Sealer>,
    /// The file that contains the operator keys, with which Secrets are encrypted.
    pub operator_key_file: PathBuf,
    /// The problems of this hub and the other hubs.
    pub fitness: Fitness,
    pub backend: Arc<dyn Backend>,
    /// The concurrency, size and time limits of the API.
    pub limits: ApiLimits,
    /// The network addresses that the hub may connect to when it contacts the identity provider.
    pub addresses: Addresses,
    /// The URL of the Dex server that the hub serves at `/api/dex`.
    pub dex_server: Option<String>,
    /// Whether only a user's confirmation verifies a member of a key group after the hub's start.
    pub confirm_key_groups: bool,
    /// Whether `argocd-cm` may enable anonymous reading.
    pub anonymous_access: bool,
    /// The `windlass` binary that the hub serves for download, if that file exists.
    pub cli_file: Option<PathBuf>,
}

impl fmt::Debug for ApiContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiContext").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// The concurrency, size and time limits of one hub's API.
#[derive(Clone, Debug)]
pub struct ApiLimits {
    /// The maximum number of concurrent requests, excluding watches. Further requests get HTTP 429. The default is 400,
    /// as in Kubernetes.
    pub in_flight: usize,
    /// The maximum number of concurrent requests per account, so that one account cannot starve the others.
    pub in_flight_per_account: usize,
    /// The maximum number of concurrent watches (default 2,000). Even an idle watch costs a task and a subscription to
    /// changes.
    pub watches: usize,
    /// The maximum number of concurrent watches per account.
    pub watches_per_account: usize,
    /// The time limit of a request, excluding watches and logs. A client can lower it with the `timeout` parameter. The
    /// default is 60 seconds, as in Kubernetes.
    pub request_timeout: Duration,
    /// The maximum size of a request body. The default fits a 1 MiB object plus whitespace and escapes.
    pub body_bytes: usize,
    /// The maximum size of a stored object, including its encrypted data. It may not exceed [`OBJECT_BYTES_MAX`], so
    /// that the object fits into one Raft log entry.
    pub object_bytes: usize,
    /// The maximum number of concurrent webhook requests. Each may buffer 25 MiB.
    pub webhooks: usize,
    /// The time limit for receiving a request body.
    pub body_timeout: Duration,
    /// The interval between bookmark events on an idle watch that has requested them.
    pub bookmark_every: Duration,
    /// The maximum duration of a watch, even if the client requests a longer one.
    pub watch_time_max: Duration,
    /// The number of invalid tokens that one address may send per minute before it gets HTTP 429.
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
