//! The one way in which the hub's loops wait: for a signal, for their next deadline, or for a slow fallback.
//!
//! Invariant: a loop that reads the state after [`Wakeup::new`] or [`Wakeup::wait`] misses no change. Whatever is applied
//! after that call ends the next wait. The fallback covers an input that a loop has failed to declare.
//!
//! Periodic timers expire at multiples of their period since the hub started, so that they share one wake-up.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use windlass_raft::Leadership;

pub use crate::activity::Input;
use crate::{activity::Activity, replica::Replica};

/// The longest time for which a loop waits.
pub const FALLBACK: Duration = Duration::from_secs(10);
/// The time without a change after which a hub that has no peers is dormant.
pub const DORMANT_AFTER: Duration = Duration::from_secs(30);

/// One loop's subscription to applied commands and to changes of the leadership. All its waits are cancel-safe.
#[derive(Debug)]
pub struct Wakeup {
    activity: watch::Receiver<Activity>,
    leadership: watch::Receiver<Leadership>,
    seen: Activity,
}

impl Wakeup {
    /// Subscribes to everything that happens from now on.
    #[must_use]
    pub fn new(replica: &Replica) -> Self {
        Self::from_channels(replica.live().activity(), replica.raft().leadership())
    }

    fn from_channels(activity: watch::Receiver<Activity>, mut leadership: watch::Receiver<Leadership>) -> Self {
        leadership.mark_unchanged();
        let seen = *activity.borrow();
        Self { activity, leadership, seen }
    }

    /// Waits for a command of the class `input`, a change of the leadership, `deadline` or the [`FALLBACK`].
    ///
    /// Returns the narrowest class of the commands since the previous wait, or `None` if the loop must run regardless of
    /// them.
    pub async fn wait(&mut self, input: Input, deadline: Option<Instant>) -> Option<Input> {
        let fallback = self.next_beat(FALLBACK);
        let (due, seen) = (deadline.map_or(fallback, |deadline| deadline.min(fallback)), self.seen);
        let activity = &mut self.activity;
        let applied = async move { activity.wait_for(|now| now.since(&seen) >= Some(input)).await.is_ok() };
        let is_signalled = tokio::select! {
            biased;
            Ok(()) = self.leadership.changed() => false,
            () = sleep_until(due) => false,
            true = applied => true,
        };
        self.seen = *self.activity.borrow();
        self.seen.since(&seen).filter(|_| is_signalled)
    }

    /// Waits until the leadership satisfies `is_met`. Never returns if Raft stops before that.
    pub async fn until(&mut self, is_met: impl Fn(&Leadership) -> bool + Send) {
        if self.leadership.wait_for(is_met).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for the next multiple of `period`.
    pub async fn beat(&self, period: Duration) {
        sleep_until(self.next_beat(period)).await;
    }

    /// Waits between two polls of something that sends no signal. That is until the next multiple of `period` or, on a
    /// dormant hub, until the next change or the [`FALLBACK`].
    pub async fn pause(&mut self, period: Duration) {
        self.seen = *self.activity.borrow();
        if self.is_dormant() {
            self.wait(Input::Changes, None).await;
        } else {
            self.beat(period).await;
        }
    }

    /// Returns whether this hub has no peers, and has applied only clock ticks for [`DORMANT_AFTER`].
    #[must_use]
    pub fn is_dormant(&self) -> bool {
        let is_alone = self.leadership.borrow().is_alone;
        is_alone && self.changed_at().elapsed() >= DORMANT_AFTER
    }

    /// Returns the time of the newest command of the class [`Input::Changes`].
    #[must_use]
    pub fn changed_at(&self) -> Instant {
        self.activity.borrow().changed_at
    }

    /// Returns the next multiple of `period` since the hub started.
    #[must_use]
    pub fn next_beat(&self, period: Duration) -> Instant {
        let now = Instant::now();
        let late = now.saturating_duration_since(self.seen.started_at).as_nanos().checked_rem(period.as_nanos());
        let late = late.and_then(|nanos| u64::try_from(nanos).ok()).unwrap_or_default();
        now + period.saturating_sub(Duration::from_nanos(late))
    }
}

/// Waits as [`Wakeup::pause`] does, for a loop that needs no subscription.
pub async fn pause(replica: &Replica, period: Duration) {
    Wakeup::new(replica).pause(period).await;
}

/// Waits as [`Wakeup::beat`] does, for a loop that needs no subscription.
pub async fn beat(replica: &Replica, period: Duration) {
    sleep_until(Wakeup::new(replica).next_beat(period)).await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::time::advance;

    use super::*;

    const INPUTS: [Input; 3] = [Input::Ticks, Input::Changes, Input::Definitions];
    const SECOND: Duration = Duration::from_secs(1);

    fn subscribe(is_alone: bool) -> (watch::Sender<Activity>, watch::Sender<Leadership>, Wakeup) {
        let activity = watch::Sender::new(Activity::new());
        let leadership = watch::Sender::new(Leadership { is_alone, ..Leadership::default() });
        let wakeup = Wakeup::from_channels(activity.subscribe(), leadership.subscribe());
        (activity, leadership, wakeup)
    }

    #[tokio::test(start_paused = true)]
    async fn commands_end_exactly_one_wait_of_each_class_that_contains_one_of_them() {
        let pairs = || INPUTS.into_iter().flat_map(|first| INPUTS.map(|second| [first, second]));
        for (awaited, applied) in INPUTS.into_iter().flat_map(|awaited| pairs().map(move |pair| (awaited, pair))) {
            let (activity, _leadership, mut wakeup) = subscribe(false);
            // A cancelled wait loses nothing.
            assert_eq!(wakeup.wait(awaited, None).now_or_never(), None);
            applied.into_iter().for_each(|input| activity.send_modify(|it| it.record(input)));
            let expected = applied.into_iter().max().filter(|narrowest| *narrowest >= awaited);
            assert_eq!(wakeup.wait(awaited, None).now_or_never(), expected.map(Some), "{awaited:?}, {applied:?}");
            assert_eq!(wakeup.wait(awaited, None).now_or_never(), None, "{awaited:?}, {applied:?}");
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_with_the_leadership_the_deadline_or_the_fallback() {
        let (activity, leadership, mut wakeup) = subscribe(false);
        let start = Instant::now();
        activity.send_modify(|it| it.record(Input::Changes));
        leadership.send_modify(|it| it.term += 1);
        assert_eq!(wakeup.wait(Input::Changes, None).now_or_never(), Some(None));
        assert_eq!(wakeup.wait(Input::Ticks, Some(start + 3 * SECOND)).await, None);
        assert_eq!(start.elapsed().as_secs(), 3);
        // Closed channels do not make the loop spin.
        drop((activity, leadership));
        assert_eq!(wakeup.wait(Input::Ticks, Some(start + 3 * FALLBACK)).await, None);
        assert_eq!(start.elapsed().as_secs(), FALLBACK.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn polls_slow_down_only_on_an_unchanged_hub_without_peers() {
        for (is_alone, applied, expected) in
            [(true, Input::Ticks, FALLBACK), (true, Input::Changes, SECOND), (false, Input::Ticks, SECOND)]
        {
            let (activity, _leadership, mut wakeup) = subscribe(is_alone);
            advance(DORMANT_AFTER).await;
            activity.send_modify(|it| it.record(applied));
            let start = Instant::now();
            wakeup.pause(SECOND).await;
            assert_eq!(start.elapsed().as_secs(), expected.as_secs(), "{is_alone}, {applied:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_ends_the_pause_of_a_dormant_hub() {
        let (activity, _leadership, mut wakeup) = subscribe(true);
        advance(DORMANT_AFTER).await;
        let mut pause = Box::pin(wakeup.pause(SECOND));
        assert_eq!((&mut pause).now_or_never(), None);
        activity.send_modify(|it| it.record(Input::Changes));
        assert_eq!(pause.now_or_never(), Some(()));
    }
}
