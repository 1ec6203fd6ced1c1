//! Checks that data outlives a rollout, so that a rollback finds it.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::{blueprint::Field, history::Event};

pub(super) const PROMISE: Promise = Promise {
    name: "data",
    rule: "a claim is pruned only after a rollout without it has succeeded",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut prunes = record.gated_moves().filter(|(it, _)| it.slot.field == Field::Claim && it.to.is_none());
    let (found, _) = prunes.find(|(it, version)| {
        let published = history.published(*version);
        // An edit of `prune` can need no rollout, for example if it restores the setting that last passed the gates.
        let is_removal = version.checked_sub(1).and_then(|before| history.blueprint(before)?.wanted(&it.slot)).is_some();
        let has_succeeded = history.between(published, history.now()).any(|event| {
            matches!(event, Event::Rollout(name, Some(view)) if view.has_succeeded() && history.first_seen(name) > published)
        });
        is_removal && !has_succeeded && !was_removed(history, Some(&it.slot.tenant), published, it.moment)
    })?;
    Some(found.violation(history, "before its rollout had succeeded"))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let phase = if is_planted { "Progressing" } else { "Succeeded" };
    story.commit(|next| next.has_claim = false).rollout("removal", |view| view.phase = phase.to_owned());
    story.write("staging", Field::Claim, None);
}
