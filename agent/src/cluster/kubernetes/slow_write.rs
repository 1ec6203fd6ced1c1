//! Sends writes, which admission webhooks can delay for as long as the API server permits.

use std::{pin::pin, time::Duration};

use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::{Instant, timeout, timeout_at};

use super::{BuiltRequest, KubernetesCluster, parse_body};
use crate::cluster::{ClusterError, Target};

/// The shortest timeout for a write. The API server ends a write after 34 s, however many webhooks it calls, and any
/// request after 60 s by default. Only its own error names the webhook.
const WRITE_DEADLINE_MIN: Duration = Duration::from_secs(65);
/// The time after which a write gives up its request slot, so that hanging writes do not block other Applications. Each
/// slot starts at most one such write in this time, which limits their number.
const SLOT_TIME_MAX: Duration = Duration::from_secs(2);
/// The duration from which a failed write counts as having run out of time. It lies between the timeout of etcd's
/// requests (7 s) and the default timeout of a webhook (10 s).
const STALLED_FROM: Duration = Duration::from_secs(8);

impl KubernetesCluster {
    /// Sends a request that writes or deletes `target`, and parses its JSON response.
    pub(super) async fn send_write<T: DeserializeOwned>(
        &self,
        target: &Target,
        request: BuiltRequest,
    ) -> Result<T, ClusterError> {
        let slot = self.shared.requests.acquire().await;
        let (started, deadline) = (Instant::now(), self.shared.request_deadline.max(WRITE_DEADLINE_MIN));
        let mut exchange = pin!(async { parse_body(self.open(request).await?).await });
        let early = timeout(SLOT_TIME_MAX, &mut exchange).await;
        drop(slot);
        let response = match early {
            Ok(response) => Ok(response),
            Err(_) => timeout_at(started + deadline, exchange).await,
        };
        let error = match response {
            Ok(Ok(written)) => return Ok(written),
            Ok(Err(error)) => error,
            Err(_) => ClusterError::Timeout(deadline.as_secs()),
        };
        if has_run_out_of_time(&error, started.elapsed()) && Box::pin(self.responds_for(target)).await {
            tracing::warn!(object = %target.key(), "a write ran out of time; check the cluster's admission webhooks");
            return Err(ClusterError::Stalled(error.to_string()));
        }
        Err(error)
    }

    /// Returns whether the API server responds to a read of `target`, which passes no admission webhook.
    async fn responds_for(&self, target: &Target) -> bool {
        let name = if target.name.is_empty() { "unnamed" } else { &target.name };
        let target = Target { name: name.to_owned(), ..target.clone() };
        !self.get_untrimmed::<IgnoredAny>(&target).await.is_err_and(|error| error.is_transient())
    }
}

/// Returns whether the API server, a proxy or the agent has given up on a write. An overloaded API server has not.
fn has_run_out_of_time(error: &ClusterError, elapsed: Duration) -> bool {
    let is_overloaded = matches!(error, ClusterError::Busy { .. }) || error.code() == 429;
    error.code() == 504 || (error.is_transient() && !is_overloaded && elapsed >= STALLED_FROM)
}
