//! Rate-limits failed authentication attempts per key, such as an address or an account, within a time window.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use crate::server::{error::ApiError, proxies::ClientAddress};

/// The maximum number of tracked keys. Beyond it, the key with the fewest failures is evicted.
const KEYS_MAX: usize = 10_000;

pub(super) struct Throttle<K> {
    failures_max: u32,
    window: Duration,
    failures: Mutex<BTreeMap<K, Failures>>,
}

struct Failures {
    until: Instant,
    count: u32,
}

impl<K: Ord + Copy> Throttle<K> {
    pub(super) fn new(failures_max: u32, window: Duration) -> Self {
        Self { failures_max, window, failures: Mutex::default() }
    }

    /// Fails with HTTP 429 if `key` has reached its failure limit. Does not count a failure.
    pub(super) fn admit(&self, key: &K, now: Instant) -> Result<(), ApiError> {
        let all = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(key).map_or(Ok(()), |failures| self.check_limit(failures, now))
    }

    /// Counts a failure for `key`, or fails with HTTP 429 if its limit is already reached.
    pub(super) fn count(&self, key: K, now: Instant) -> Result<(), ApiError> {
        let mut all = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= KEYS_MAX && !all.contains_key(&key) {
            all.retain(|_, failures| now < failures.until);
            let least = all.iter().min_by_key(|(_, failures)| failures.count).map(|(key, _)| *key);
            if let Some(least) = least.filter(|_| all.len() >= KEYS_MAX) {
                all.remove(&least);
            }
        }
        let failures = all.entry(key).or_insert(Failures { until: now, count: 0 });
        if failures.until <= now {
            *failures = Failures { until: now + self.window, count: 0 };
        }
        self.check_limit(failures, now)?;
        failures.count += 1;
        Ok(())
    }

    /// Uncounts an attempt that was counted in advance and then succeeded.
    pub(super) fn uncount(&self, key: &K) {
        if let Some(failures) = self.failures.lock().unwrap_or_else(PoisonError::into_inner).get_mut(key) {
            failures.count = failures.count.saturating_sub(1);
        }
    }

    fn check_limit(&self, failures: &Failures, now: Instant) -> Result<(), ApiError> {
        if failures.count < self.failures_max || failures.until <= now {
            return Ok(());
        }
        let seconds = u32::try_from(failures.until.duration_since(now).as_secs()).unwrap_or(u32::MAX).max(1);
        let message = format!("too many requests with wrong credentials: try again in {seconds} s");
        Err(ApiError::too_many_requests(message).retry_after(seconds))
    }
}

/// Returns the address by which a client is rate-limited. IPv6 addresses are reduced to their /64 prefix, because one
/// machine can use a whole /64.
pub(crate) fn network(client: ClientAddress) -> IpAddr {
    match client.limited.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_secs(60);

    #[test]
    fn failures_are_bounded_by_network_and_window() {
        let (throttle, start) = (Throttle::new(3, WINDOW), Instant::now());
        let passes =
            |address: &str, now| throttle.count(network(address.parse::<IpAddr>().unwrap().into()), now).is_ok();
        assert_eq!([1, 2, 3, 4].map(|host| passes(&format!("2001:db8::{host}"), start)), [true, true, true, false]);
        assert!(passes("2001:db8:1::1", start));
        assert!(passes("2001:db8::1", start + WINDOW));
    }

    #[test]
    fn a_flood_of_new_keys_does_not_evict_a_blocked_key() {
        let (throttle, now) = (Throttle::new(2, WINDOW), Instant::now());
        for key in std::iter::once(0).chain(0..KEYS_MAX + 5) {
            throttle.count(key, now).unwrap();
        }
        assert!(throttle.admit(&0, now).is_err());
        assert_eq!(throttle.failures.lock().unwrap().len(), KEYS_MAX);
    }
}
