//! Tracks API server outages. The last observed status is reported for a short time, after which sync and health become
//! Unknown.

use windlass_formats::time::Millis;
use windlass_model::status::{
    HealthStatus, SyncStatus,
    blocker::{Blocker, Reason},
};

use crate::status::StatusView;

/// How long the last observed status is still reported during an outage. An API server normally restarts faster than
/// this, and the hub has the report within 30 seconds.
pub const STATUS_GRACE: Millis = Millis(27_000);

/// The start time and first error of the current outage of an API server or of one watch, if there is one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage(Option<(Millis, String)>);

impl Outage {
    /// Records that a request did not reach the API server. Only the first error of an outage is kept.
    pub fn begin(&mut self, error: &str, now: Millis) {
        self.0.get_or_insert_with(|| (now, error.to_owned()));
    }

    /// Records that the API server is reachable again.
    pub fn end(&mut self) {
        self.0 = None;
    }

    /// Returns the error of the current outage, however short, or `None` if there is no outage.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.0.as_ref().map(|(_, error)| &**error)
    }

    /// Returns the time at which the last observed status expires, or `None` if there is no outage.
    #[must_use]
    pub fn due(&self) -> Option<Millis> {
        self.0.as_ref().map(|(since, _)| since.plus(STATUS_GRACE))
    }

    /// Returns the error of the current outage once it has lasted for [`STATUS_GRACE`].
    #[must_use]
    pub fn error(&self, now: Millis) -> Option<&str> {
        self.0.as_ref().filter(|(since, _)| since.plus(STATUS_GRACE) <= now).map(|(_, error)| &**error)
    }
}

/// Sets the sync and health status to Unknown and adds `error` as a blocker, because the cluster cannot be observed.
pub fn mark_unobservable(view: &mut StatusView, error: &str) {
    (view.sync, view.health) = (SyncStatus::Unknown, HealthStatus::Unknown);
    error.clone_into(&mut view.message);
    view.blockers.push(Blocker::new(Reason::ComparisonFailed, error));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_no_outage_and_the_first_error_stays() {
        let mut outage = Outage::default();
        assert_eq!((outage.due(), outage.error(Millis(u64::MAX))), (None, None));
        outage.begin("connection refused", Millis(1_000));
        outage.begin("timeout", Millis(20_000));
        assert_eq!(outage.error(Millis(27_999)), None);
        assert_eq!(outage.due(), Some(Millis(28_000)));
        assert_eq!(outage.error(Millis(28_000)), Some("connection refused"));
        outage.end();
        assert_eq!(outage.error(Millis(99_000)), None);
    }
}
