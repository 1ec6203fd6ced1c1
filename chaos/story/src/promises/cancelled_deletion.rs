//! Checks that a deletion that was undone during a disconnection never happens.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::{
    blueprint::Field,
    history::{Condition, Event, History},
};
use std::time::Duration;

pub(super) const PROMISE: Promise = Promise {
    name: "cancelled-deletion",
    rule: "a deletion that no agent was given is cancelled when the Application is generated again",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

/// The time that the hub has to notice that Git generates the Application again, before its agent returns.
const NOTICE_DEADLINE: Duration = Duration::from_secs(10);

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut deletions = record.moves.iter().filter(|it| it.slot.field == Field::Web && it.to.is_none());
    let found = deletions.find(|it| {
        let Some((stopped, started)) = last_disconnection(history, &it.slot.cluster, it.moment) else { return false };
        let is_wanted_since = |moment| {
            history
                .blueprints(history.version_at(moment), it.moment)
                .all(|(_, version)| version.wanted(&it.slot).is_some())
        };
        let restored = history.published(history.version_at(started));
        let is_disturbed = history.between(stopped, it.moment).any(|event| matches!(event, Event::Restarted(_)))
            || history
                .commands_between(stopped, it.moment)
                .any(|it| matches!(it.request, crate::history::Request::Delete(_)));
        was_removed(history, Some(&it.slot.tenant), stopped, started)
            && !was_removed(history, Some(&it.slot.tenant), stopped, stopped)
            && history.blueprints(0, it.moment).all(|(_, version)| version.spec.namespace == it.slot.namespace)
            && is_wanted_since(started)
            && history.time(restored) + NOTICE_DEADLINE <= history.time(started)
            && !is_disturbed
    })?;
    Some(found.violation(history, "although the Application was generated again before its agent reconnected"))
}

/// Returns the start and the end of the cluster's last disconnection before `moment`.
fn last_disconnection(history: &History, cluster: &str, moment: usize) -> Option<(usize, usize)> {
    let condition = Condition::Disconnected(cluster.to_owned());
    let (end, _) = history
        .before(moment)
        .rev()
        .find(|(_, event)| matches!(event, Event::Switched(it, false) if *it == condition))?;
    Some((history.on_since(&condition, end)?, end))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let condition = Condition::Disconnected("west".to_owned());
    story.switch(condition.clone(), true).commit(|next| next.has_sets = false);
    story.commit(|next| next.has_sets = is_planted).wait(NOTICE_DEADLINE).switch(condition, false);
    story.write("west", Field::Web, None);
}
