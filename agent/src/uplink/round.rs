//! Chooses the order in which hubs are tried. The caller supplies the random numbers.

use std::time::Duration;

use tokio::time::Instant;

/// The minimum time between redirects for an immediate reconnect. An agent that is redirected sooner waits first, so
/// that hubs cannot cause a reconnection storm.
const REDIRECT_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Returns the hubs in random order, with `prefer` first and `avoid` last.
pub(super) fn round(hubs: &[String], mut random: u64, prefer: Option<&str>, avoid: Option<&str>) -> Vec<String> {
    let mut left: Vec<&String> = hubs.iter().collect();
    let mut order = Vec::with_capacity(left.len());
    while !left.is_empty() {
        // xorshift is random enough to spread agents, and is deterministic in tests.
        random = (random | 1) ^ (random << 13);
        random ^= random >> 7;
        random ^= random << 17;
        let count = u64::try_from(left.len()).unwrap_or(1);
        let index = usize::try_from(random % count).unwrap_or_default();
        order.push(left.swap_remove(index).clone());
    }
    order.sort_by_key(|hub| match () {
        () if prefer == Some(hub) => 0,
        () if avoid == Some(hub) => 2,
        () => 1,
    });
    order
}

/// The time at which the agent last left a hub, used to rate-limit reconnections.
#[derive(Debug, Default)]
pub(super) struct ReconnectLimiter {
    last: Option<Instant>,
}

impl ReconnectLimiter {
    /// Records that the agent is leaving a hub, and returns whether it may connect to the next one immediately.
    pub(super) fn may_reconnect_now(&mut self, now: Instant) -> bool {
        let last = self.last.replace(now);
        last.is_none_or(|last| now.saturating_duration_since(last) >= REDIRECT_INTERVAL_MIN)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn hubs() -> Vec<String> {
        ["a", "b", "c"].map(str::to_owned).to_vec()
    }

    #[test]
    fn every_hub_comes_once_and_any_may_be_the_first() {
        let mut firsts = BTreeSet::new();
        for random in 0..200 {
            let order = round(&hubs(), 0x9E37_79B9_7F4A_7C15_u64.wrapping_mul(random), None, None);
            assert_eq!(order.iter().collect::<BTreeSet<_>>().len(), 3);
            firsts.insert(order[0].clone());
        }
        assert_eq!(firsts.len(), 3);
    }

    #[test]
    fn the_avoided_hub_is_last_and_the_preferred_hub_is_first() {
        for random in 0..50 {
            assert_eq!(round(&hubs(), random << 20, None, Some("b"))[2], "b");
            assert_eq!(round(&hubs(), random << 20, Some("c"), None)[0], "c");
        }
        assert_eq!(round(&["b".to_owned()], 1, None, Some("b")), ["b"]);
    }

    #[tokio::test]
    async fn an_agent_that_is_redirected_repeatedly_waits() {
        let start = Instant::now();
        let mut leaving = ReconnectLimiter::default();
        assert!(leaving.may_reconnect_now(start));
        assert!(!leaving.may_reconnect_now(start + Duration::from_secs(2)));
        assert!(leaving.may_reconnect_now(start + Duration::from_secs(13)));
    }
}
