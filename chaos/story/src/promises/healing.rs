//! Checks self-heal.

use super::{Promise, Record, Timing, Violation};
use crate::history::{Condition, Event};

pub(super) const PROMISE: Promise = Promise {
    name: "healing",
    rule: "drift is corrected, also while a change or a deletion waits for its gates",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

/// The number of times that a slot can drift before the agent's growing delay can exceed the story's deadline.
const DRIFTS_MAX: usize = 2;

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let now = history.now();
    let drifts = || {
        history.before(now).filter_map(|(_, event)| match event {
            Event::Wrote { slot, value: Some(value), is_sync: false } => Some((slot, value)),
            _ => None,
        })
    };
    let (slot, _) = drifts().next_back().filter(|(slot, value)| history.value(slot, now) == Some(value))?;
    let has_always_healed = history
        .blueprints(0, now)
        .all(|(_, it)| it.spec.heals && !it.spec.ignores_replicas && it.spec.namespace == slot.namespace);
    let is_managed =
        history.tenants(now).get(slot.tenant.as_str()).is_some_and(|it| !it.is_deleting && it.operation == "Succeeded");
    // A restored hub has nothing that it may send to an agent without a checkpoint.
    let has_no_manifests = history.was_restored(0, now)
        && history.between(0, now).any(|event| matches!(event, Event::LostCheckpoint(it) if *it == slot.cluster));
    let is_blocked = has_no_manifests
        || history.was_out_of_service(&slot.cluster, now, now)
        || history.is_on(&Condition::Denied(slot.tenant.clone()), now)
        || history.is_on(&Condition::Forbidden, now);
    let is_owed =
        has_always_healed && is_managed && !is_blocked && drifts().filter(|(it, _)| *it == slot).count() <= DRIFTS_MAX;
    is_owed.then(|| Violation::of_tenant(&slot.tenant, format!("the drift of {slot} was not corrected")))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.drift("east");
    if !is_planted {
        story.write("east", crate::blueprint::Field::Replicas, Some("1"));
    }
}
