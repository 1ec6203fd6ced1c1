//! Keeps back a status that is Unknown only because the agent is still loading manifests or reading the cluster.
//!
//! That happens at every start and for every new resource. A report would trigger notifications and alerts, although
//! nothing is wrong. The hub meanwhile shows the last health, and OutOfSync for a target without a report.

use windlass_formats::time::Millis;

/// The longest time for which a report is kept back. It is shorter than the default timeout of a request, so an API
/// server that does not respond is still noticed.
const WAIT_MAX: Millis = Millis::from_secs(20);

/// The progress of one Application's status from known to Unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum UnknownStatus {
    #[default]
    Known,
    KeptBackUntil(Millis),
    /// The hub has been told, so further reports need not wait.
    Reported,
}

impl UnknownStatus {
    /// Returns the time until which the current status must wait, or `None` if it can be reported. `is_reading` is
    /// whether the agent awaits a result that may make the status known.
    pub(super) fn wait(&mut self, is_unknown: bool, is_reading: bool, now: Millis) -> Option<Millis> {
        let until = match *self {
            Self::Known => now.plus(WAIT_MAX),
            Self::KeptBackUntil(until) => until,
            Self::Reported => now,
        };
        if is_unknown && is_reading && now < until {
            *self = Self::KeptBackUntil(until);
            return Some(until);
        }
        *self = if is_unknown { Self::Reported } else { Self::Known };
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_status_waits_once_and_only_while_the_agent_reads() {
        let mut status = UnknownStatus::default();
        assert_eq!(status.wait(true, true, Millis(0)), Some(WAIT_MAX));
        assert_eq!(status.wait(true, true, Millis(5)), Some(WAIT_MAX), "further reads do not extend the wait");
        assert_eq!(status.wait(true, true, WAIT_MAX), None);
        assert_eq!(status.wait(true, true, WAIT_MAX), None, "the hub already shows Unknown");
        assert_eq!(status.wait(false, true, WAIT_MAX), None);
        assert_eq!(status.wait(true, true, WAIT_MAX), Some(WAIT_MAX.plus(WAIT_MAX)));
        assert_eq!(status.wait(true, false, WAIT_MAX), None, "the read has failed");
    }
}
