//! Checks that every deletion of a claim has a cause, whichever sync, rollback or cascade has made it.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::{
    blueprint::{Field, Slot},
    history::{Event, History, Request},
};

pub(super) const PROMISE: Promise = Promise {
    name: "named-data",
    rule: "a claim is deleted only if a version has removed it, or a user has deleted or rolled back its Application",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.before(history.now()).skip(record.start).find_map(|(moment, event)| {
        let Event::Wrote { slot, value: None, .. } = event else { return None };
        if slot.field != Field::Claim || is_named(history, slot, moment) {
            return None;
        }
        let seconds = history.time(moment).as_secs_f64();
        let message = format!("at {seconds:.1} s, {slot} was deleted although every recent version has it");
        Some(Violation::of_tenant(&slot.tenant, message))
    })
}

/// Returns whether a version or a user has asked for the deletion since the fleet last converged.
fn is_named(history: &History, slot: &Slot, moment: usize) -> bool {
    let calm = history.last_converged(moment).unwrap_or_default();
    let is_rollback = |request: &Request| matches!(request, Request::RollBack(tenant) if *tenant == slot.tenant);
    history.blueprints(history.version_at(calm), moment).any(|(_, version)| version.wanted(slot).is_none())
        || was_removed(history, Some(&slot.tenant), moment, moment)
        || history.commands_between(calm, moment).any(|command| is_rollback(&command.request))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.commit(|next| next.has_claim = is_planted).write("east", Field::Claim, None);
}
