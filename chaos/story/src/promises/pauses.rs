//! Checks pauses, step windows, sync windows, paused clusters and observe mode.

use super::{Promise, Record, Timing, Violation};
use crate::history::{Condition, Verb};

pub(super) const PROMISE: Promise = Promise {
    name: "pauses",
    rule: "a version that is published during a pause, a closed window or observe mode is not deployed until that ends",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    record.gated_moves().find_map(|(it, version)| {
        let cluster = &it.slot.cluster;
        let mut conditions =
            vec![Condition::RolloutsPaused, Condition::Paused(cluster.clone()), Condition::Observed(cluster.clone())];
        // Sync windows do not apply to the deletion of an Application.
        if history.blueprints(version, it.moment).all(|(_, blueprint)| blueprint.has_application(&it.slot.tenant)) {
            conditions.push(Condition::Denied(it.slot.tenant.clone()));
        }
        if history.is_production(cluster, it.moment)
            && history.decided_version(it.moment, Verb::bypasses_gates) < Some(version)
        {
            conditions.push(Condition::WindowClosed);
        }
        let is_older = |condition: &&Condition| {
            history.on_since(condition, it.moment).is_some_and(|since| since < history.published(version))
        };
        let condition = conditions.iter().find(is_older)?;
        Some(it.violation(history, &format!("during {condition:?}")))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.switch(Condition::RolloutsPaused, true).commit(|next| drop(next.tenants.remove("west")));
    story.switch(Condition::RolloutsPaused, is_planted).write("west", crate::blueprint::Field::Claim, None);
}
