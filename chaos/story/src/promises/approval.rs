//! Checks that nothing reaches production without its approval.

use super::{Promise, Record, Timing, Violation};
use crate::history::{Condition, History, Verb};

pub(super) const PROMISE: Promise = Promise {
    name: "approval",
    rule: "production gets a change, a deletion or an old version only after its approval",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let (found, _) = record.gated_moves().find(|(it, version)| {
        history.is_production(&it.slot.cluster, it.moment)
            && approved_version(history, it.moment).is_some_and(|approved| *version > approved)
    })?;
    Some(found.violation(history, "without an approval"))
}

/// Returns the newest version that may be in production at `moment`, or `None` if production needs no approval.
pub(super) fn approved_version(history: &History, moment: usize) -> Option<usize> {
    let ungated = history.version_at(history.on_since(&Condition::ApprovalRequired, moment)?);
    history.decided_version(moment, |verb| verb == Verb::Approve || verb.bypasses_gates()).max(Some(ungated))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.switch(Condition::ApprovalRequired, true).release("web:1");
    story.commit(|next| next.web = "web:0".to_owned()).rollout("old", |_| {}).deploy("staging", "web:0");
    if !is_planted {
        story.decide(Verb::Approve, "old");
    }
    story.deploy("east", "web:0");
}
