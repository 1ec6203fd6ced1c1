//! An API server that is away: for a while what was seen last still counts, then nobody can call anything Synced or Healthy.

use windlass_protocol::{
    status::{Condition, HealthStatus, SyncStatus, conditions},
    time::Millis,
};

use crate::status::StatusView;

/// How long what was seen last counts; a restart of an API server takes less.
pub const TRUSTED: Millis = Millis(45_000);

/// Since when nothing reaches the API server, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage(Option<(Millis, String)>);

impl Outage {
    /// A request did not reach it. The first error of an outage stays.
    pub fn begin(&mut self, error: &str, now: Millis) {
        self.0.get_or_insert_with(|| (now, error.to_owned()));
    }

    /// It answers.
    pub fn end(&mut self) {
        self.0 = None;
    }

    /// Returns its error from its start on; `None` without an outage.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.0.as_ref().map(|(_, error)| &**error)
    }

    /// When it is too long; `None` without an outage.
    #[must_use]
    pub fn due(&self) -> Option<Millis> {
        self.0.as_ref().map(|(since, _)| since.plus(TRUSTED))
    }

    /// Its error, once it is too long.
    #[must_use]
    pub fn error(&self, now: Millis) -> Option<&str> {
        self.0.as_ref().filter(|(since, _)| since.plus(TRUSTED) <= now).map(|(_, error)| &**error)
    }
}

/// What is left to say of an assignment whose objects nobody sees.
pub fn blind(view: &mut StatusView, error: &str) {
    (view.sync, view.health) = (SyncStatus::Unknown, HealthStatus::Unknown);
    error.clone_into(&mut view.message);
    view.conditions.push(Condition::new(conditions::COMPARISON_ERROR, error));
    view.conditions.sort();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_no_outage_and_the_first_error_stays() {
        let mut outage = Outage::default();
        assert_eq!((outage.due(), outage.error(Millis(u64::MAX))), (None, None));
        outage.begin("connection refused", Millis(1_000));
        outage.begin("timeout", Millis(40_000));
        assert_eq!(outage.error(Millis(45_999)), None);
        assert_eq!(outage.due(), Some(Millis(46_000)));
        assert_eq!(outage.error(Millis(46_000)), Some("connection refused"));
        outage.end();
        assert_eq!(outage.error(Millis(99_000)), None);
    }
}
