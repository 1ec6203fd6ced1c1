//! Checks `windlass freeze`.

use super::{Promise, Record, Timing, Violation, moves::may_roll_back};
use crate::history::Condition;

pub(super) const PROMISE: Promise = Promise {
    name: "freeze",
    rule: "nothing of a frozen Application is released, pruned or deleted automatically once its agent has confirmed the freeze",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let found = record.moves.iter().filter(|it| it.moment >= record.start && !it.is_manual).find(|it| {
        let Some(since) = history.on_since(&Condition::Frozen(it.slot.tenant.clone()), it.moment) else { return false };
        // A sync that has started finishes its applies.
        let was_running = history.tenants(since).get(&*it.slot.tenant).is_some_and(|view| view.operation == "Running");
        let is_finishing = was_running && it.to.is_some() && it.version <= Some(history.version_at(since));
        let is_rollback = it.is_return && may_roll_back(history, since, it.moment);
        !is_finishing && !is_rollback
    })?;
    Some(found.violation(history, "during a freeze that its agent had confirmed"))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let frozen = Condition::Frozen("east".to_owned());
    story.commit(|next| next.settings = None).switch(frozen.clone(), true);
    story.switch(frozen, is_planted).write("east", crate::blueprint::Field::Settings, None);
}
