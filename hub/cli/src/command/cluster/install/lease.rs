//! Decides whether the Lease of an agent indicates that the agent is running.
//!
//! An agent cannot release its Lease if it crashes, or if Helm deletes its permissions together with its Pod.

use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use tokio::time::sleep;
use windlass_formats::{json, time::Millis};

/// The age after which a Lease no longer indicates a running agent. It allows for clocks that differ.
pub(super) const LEASE_AGE_MAX: Millis = Millis::from_secs(300);
/// The interval at which a Lease is read while it is observed.
pub(super) const READ_INTERVAL: Duration = Duration::from_secs(1);
/// The number of reads without a renewal after which a Lease has expired. It lasts 13 s, and is renewed every 2 s.
const UNCHANGED_READS: u32 = 15;

pub(super) fn holder(lease: &Value) -> &str {
    json::text(lease, &["spec", "holderIdentity"])
}

fn renew_time(lease: &Value) -> &str {
    json::text(lease, &["spec", "renewTime"])
}

/// Returns whether a Lease has a holder that renewed it recently.
pub(super) fn is_current(lease: &Value, now: Millis) -> bool {
    let renewed = Millis::parse_rfc3339(renew_time(lease));
    !holder(lease).is_empty() && renewed.is_none_or(|renewed| now.since(renewed) < LEASE_AGE_MAX)
}

/// Observes a Lease until it expires, as a standby agent does, and returns whether an agent renewed it meanwhile. The
/// result does not depend on any agent's clock.
pub(super) async fn is_being_renewed<F: Future<Output = Result<Option<Value>>>>(
    lease: &Value,
    interval: Duration,
    mut read: impl FnMut() -> F,
) -> Result<bool> {
    for _ in 0..UNCHANGED_READS {
        sleep(interval).await;
        // A standby may still take over a Lease that was released or deleted.
        if let Some(now) = read().await?
            && !holder(&now).is_empty()
            && renew_time(&now) != renew_time(lease)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use serde_json::json;

    use super::*;

    fn lease(holder: &str, renewed: &str) -> Value {
        json!({"spec": {"holderIdentity": holder, "renewTime": renewed}})
    }

    #[tokio::test]
    async fn only_a_renewal_shows_a_running_agent() {
        let first = lease("one", "early");
        // Each case has the Lease before the last read, the Lease at the last read, and the result.
        for (before, last, expected) in [
            (Some(first.clone()), Some(first.clone()), false),
            (Some(first.clone()), Some(lease("one", "late")), true),
            (Some(first.clone()), Some(lease("", "late")), false),
            (None, None, false),
            (None, Some(lease("two", "late")), true),
        ] {
            let mut reads = 0;
            let read = || {
                reads += 1;
                ready(Ok(if reads < UNCHANGED_READS { before.clone() } else { last.clone() }))
            };
            assert_eq!(is_being_renewed(&first, Duration::ZERO, read).await.unwrap(), expected, "{last:?}");
        }
        let unreadable = || ready(Err(anyhow::anyhow!("forbidden")));
        assert!(is_being_renewed(&first, Duration::ZERO, unreadable).await.is_err());
    }
}
