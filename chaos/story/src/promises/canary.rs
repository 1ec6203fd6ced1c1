//! Checks that a canary step protects the rest of production.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::{
    blueprint::Field,
    history::{Condition, Event, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "canary",
    rule: "a shared image reaches a second production cluster only after it was healthy on a canary",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let (found, _) = record.gated_moves().find(|(second, version)| {
        let Some(image) = second.to.as_deref().filter(|_| second.is_new && second.slot.field == Field::Web) else {
            return false;
        };
        let (published, now) = (history.published(*version), second.moment);
        let calm = history.last_converged(published).unwrap_or_default();
        // A canary that may have become unreachable or unsuitable is replaced, and a new tenant is an extra canary.
        let is_disturbed =
            history.between(calm, now).any(|event| matches!(event, Event::Switched(..) | Event::Restarted(_)))
                || history
                    .blueprints(history.version_at(calm), now)
                    .any(|(_, it)| Some(&it.tenants) != history.blueprint(*version).map(|it| &it.tenants));
        let is_first = |(first, _): (&super::Move, usize)| {
            first.moment < now
                && first.to == second.to
                && history.is_production(&first.slot.cluster, now)
                && first.slot.tenant != second.slot.tenant
                && !was_removed(history, Some(&first.slot.tenant), published, now)
        };
        history.on_since(&Condition::Canary, now).is_some_and(|since| since < published)
            && history.is_production(&second.slot.cluster, now)
            && record.gated_moves().any(is_first)
            && history.ready_slots(image, now).all(|slot| slot.cluster == crate::blueprint::STAGING)
            && history.decided_version(now, Verb::bypasses_gates) < Some(*version)
            && !is_disturbed
    })?;
    Some(found.violation(history, "before any canary was healthy with it"))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let image = if is_planted { "web:1-broken-in-production" } else { "web:1" };
    story.switch(Condition::Canary, true).push(Event::Converged).commit(|next| next.web = image.to_owned());
    story.deploy("staging", image).deploy("east", image).deploy("west", image);
}
