//! Detects when this hub has lost contact with the Raft leader.
//!
//! Such a hub must disconnect its agents, because it cannot deliver new revisions or revocations to them.

use std::time::Duration;

use tokio::time::Instant;

/// How long a hub can be without a leader before it disconnects its agents. It is longer than an election, so a leader
/// change moves no agents.
pub(super) const CONTACT_LOST: Duration = Duration::from_secs(5);

/// Tracks when this hub last had contact with the Raft leader.
#[derive(Debug)]
pub(super) struct LeaderContact {
    last: Instant,
    is_lost: bool,
}

/// A change in this hub's contact with the Raft leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContactChange {
    Lost,
    Found,
}

impl LeaderContact {
    /// Starts tracking at `now`, which gives a starting hub `CONTACT_LOST` to find the leader.
    pub(super) const fn new(now: Instant) -> Self {
        Self { last: now, is_lost: false }
    }

    /// Records the last contact, and returns whether contact was just lost or regained.
    ///
    /// `age` is the time since the last contact with a leader that has a quorum, or `None` if no leader is known.
    pub(super) fn update(&mut self, now: Instant, age: Option<Duration>) -> Option<ContactChange> {
        if let Some(heard) = age.and_then(|age| now.checked_sub(age)) {
            self.last = self.last.max(heard);
        }
        let is_lost = now.saturating_duration_since(self.last) >= CONTACT_LOST;
        let turned = is_lost != self.is_lost;
        self.is_lost = is_lost;
        turned.then_some(if is_lost { ContactChange::Lost } else { ContactChange::Found })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn contact_is_lost_after_five_seconds_and_found_at_once() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut contact = LeaderContact::new(start);
        assert_eq!(contact.update(at(1), Some(Duration::ZERO)), None);
        assert_eq!(contact.update(at(4), None), None);
        // An isolated leader reports the time since it last had a quorum.
        assert_eq!(contact.update(at(5), Some(Duration::from_secs(4))), None);
        assert_eq!(contact.update(at(6), Some(Duration::from_secs(5))), Some(ContactChange::Lost));
        assert_eq!(contact.update(at(7), None), None);
        assert_eq!(contact.update(at(8), Some(Duration::from_millis(100))), Some(ContactChange::Found));
        assert_eq!(contact.update(at(12), None), None);
        assert_eq!(contact.update(at(13), None), Some(ContactChange::Lost));
    }
}
