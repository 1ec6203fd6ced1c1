//! Checks that enabling self-heal, or removing `ignoreDifferences`, is a gated change.

use super::approval::approved_version;
use super::{Promise, Record, Timing, Violation};
use crate::{
    blueprint::Field,
    history::{Condition, Event, Request},
};

pub(super) const PROMISE: Promise = Promise {
    name: "gated-healing",
    rule: "an edit that lets the agent overwrite drift passes the gates",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.before(history.now()).find_map(|(moment, event)| {
        let Event::Wrote { slot, value: Some(_), is_sync: true } = event else { return None };
        let is_same_slot = |event: &Event| matches!(event, Event::Wrote { slot: it, .. } if it == slot);
        let (drift, _) = (slot.field == Field::Replicas)
            .then(|| history.before(moment).rev().find(|(_, event)| is_same_slot(event)))?
            .filter(|(_, event)| matches!(event, Event::Wrote { is_sync: false, .. }))?;
        let approved = approved_version(history, moment).filter(|_| history.is_production(&slot.cluster, moment))?;
        let may_heal =
            history.blueprints(0, moment).take(approved + 1).any(|(_, it)| it.spec.heals && !it.spec.ignores_replicas);
        // Any sync overwrites the drift, so none may have been possible since the fleet had converged.
        let calm = history.last_converged(history.published(approved + 1).min(drift))?;
        let may_sync = history.version_at(calm) < approved
            || history
                .commands_between(calm, moment)
                .any(|it| !matches!(it.request, Request::Plan | Request::Explain(_) | Request::Diff(_)))
            || history
                .between(calm, moment)
                .any(|it| matches!(it, Event::Switched(condition, _) if *condition != Condition::ApprovalRequired));
        (!may_heal && !may_sync).then(|| {
            Violation::of_tenant(&slot.tenant, format!("the drift of {slot} was overwritten without an approval"))
        })
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.history.versions[0].1.blueprint.spec.heals = false;
    story.switch(Condition::ApprovalRequired, is_planted).drift("east").commit(|next| next.spec.heals = true);
    story.write("east", Field::Replicas, Some("1"));
}
