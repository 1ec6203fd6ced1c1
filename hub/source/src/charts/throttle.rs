//! Obeys `Retry-After`: after a server has asked for a pause, it gets no request with the same credentials until the
//! pause has ended, whether from a poll, a refresh or a connection test.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use http::{HeaderMap, StatusCode, header};
use reqwest::Url;
use tokio::time::Instant;
use windlass_formats::time::Millis;
use windlass_transport::clock::system_time;

use crate::credentials::repository::Fingerprint;

/// The longest pause that is obeyed. It is the length of Docker Hub's rate limit window.
const PAUSE_MAX: Duration = Duration::from_secs(6 * 3600);
/// The maximum number of pauses that are remembered at one time.
const PAUSES_MAX: usize = 10_000;
const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// The end of each pause on the monotonic clock and as a time of day, by server and credentials.
type Pauses = BTreeMap<(String, Fingerprint), (Instant, Millis)>;

/// The pauses that servers have asked for. Rate limits apply per account, so other credentials are not affected.
#[derive(Debug, Default)]
pub(super) struct Throttle(Mutex<Pauses>);

impl Throttle {
    /// Fails with a message if the server of `url` must not be contacted yet.
    pub(super) fn check(&self, url: &Url, credentials: Fingerprint) -> Result<(), String> {
        match self.current().get(&(url.origin().ascii_serialization(), credentials)) {
            Some((_, end)) => Err(format!(
                "the server limits the rate of requests (Retry-After); the hub sends the next one after {}",
                end.rfc3339()
            )),
            None => Ok(()),
        }
    }

    /// Records the pause that a response asks for, if any, and then fails like [`Self::check`].
    pub(super) fn record(
        &self,
        url: &Url,
        credentials: Fingerprint,
        (status, headers): (StatusCode, &HeaderMap),
    ) -> Result<(), String> {
        if !matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            return Ok(());
        }
        let now = system_time();
        let value = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
        let Some(pause) = value.and_then(|value| parse_pause(value, now)) else { return Ok(()) };
        {
            let mut pauses = self.current();
            if pauses.len() >= PAUSES_MAX {
                pauses.pop_first();
            }
            let end = (Instant::now() + pause, now.plus(Millis::from_secs(pause.as_secs())));
            pauses.insert((url.origin().ascii_serialization(), credentials), end);
        }
        self.check(url, credentials)
    }

    fn current(&self) -> MutexGuard<'_, Pauses> {
        let mut pauses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        pauses.retain(|_, (end, _)| *end > now);
        pauses
    }
}

/// Parses a `Retry-After` value: a number of seconds, or a date such as `Wed, 21 Oct 2026 07:28:00 GMT`.
fn parse_pause(value: &str, now: Millis) -> Option<Duration> {
    let seconds = match value.split_whitespace().collect::<Vec<_>>().as_slice() {
        [seconds] => seconds.parse().ok()?,
        [_, day, month, year, time, "GMT"] => {
            let month = MONTHS.iter().position(|name| name == month)? + 1;
            Millis::parse_rfc3339(&format!("{year}-{month:02}-{day}T{time}Z"))?.since(now).0.div_ceil(1_000)
        }
        _ => return None,
    };
    Some(Duration::from_secs(seconds).min(PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_seconds_or_a_date_and_is_limited() {
        let now = Millis::parse_rfc3339("2026-10-21T07:28:00Z").unwrap();
        let seconds = |value: &str| parse_pause(value, now).map(|pause| pause.as_secs());
        assert_eq!(seconds(" 120"), Some(120));
        assert_eq!(seconds("Wed, 21 Oct 2026 07:30:05 GMT"), Some(125));
        assert_eq!(seconds("Tue, 20 Oct 2026 07:30:05 GMT"), Some(0));
        assert_eq!(seconds(&u64::MAX.to_string()), Some(PAUSE_MAX.as_secs()));
        let date = "Wed, 21 Oct 2026 07:30:05 GMT";
        for length in 0..date.len() {
            assert_eq!(seconds(&date[..length]), None, "{length}");
        }
    }
}
