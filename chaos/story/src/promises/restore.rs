//! Checks that a restored backup or a reverted data directory changes nothing by itself.

use super::{
    Promise, Record, Timing, Violation,
    moves::{Move, may_roll_back},
};
use crate::{
    blueprint::{Field, Slot},
    history::{Condition, Event, History, Request, Restore, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "restore",
    rule: "after a restore, an Application changes only if a user resumes it, or if it ran what Git has and Git changes",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    record.moves.iter().filter(|it| it.moment >= record.start).find_map(|it| {
        let (restored, restore) = protecting_restore(history, &it.slot, it.moment)?;
        if held_tenants(history, it.moment).contains(&it.slot.tenant) {
            return Some(it.violation(history, "after a restore, although no user had resumed it"));
        }
        // An agent can still finish what it received before the restore.
        let start = if was_idle(history, &it.slot, restored, restore) {
            restored
        } else {
            history.last_converged(restored).filter(|_| !may_roll_back(history, restored, it.moment))?
        };
        let is_earlier = |other: &Move| other.slot == it.slot && (restored..it.moment).contains(&other.moment);
        (!record.moves.iter().any(is_earlier) && !is_in_git(history, it, start))
            .then(|| it.violation(history, "after a restore, although Git does not have that state"))
    })
}

/// Returns whether any version since `start` has the result of the change.
fn is_in_git(history: &History, change: &Move, start: usize) -> bool {
    history.blueprints(history.version_at(start), change.moment).any(|(_, it)| match (&change.from, &change.to) {
        (_, None) => it.wanted(&change.slot).is_none(),
        (Some(_), to) => it.rendered(&change.slot) == *to,
        (None, to) => it.rendered(&change.slot) == *to && it.has_application(&change.slot.tenant),
    })
}

/// Returns the tenants that certainly wait for a user at `moment`, because Git has never had their image since the restore.
pub(crate) fn held_tenants(history: &History, moment: usize) -> Vec<String> {
    let Some((restored, restore)) = history.restores(moment).last() else { return Vec::new() };
    let is_held = |slot: &Slot| {
        let mut versions = history.blueprints(history.version_at(restored), moment);
        protecting_restore(history, slot, moment).is_some()
            && was_idle(history, slot, restored, restore)
            && history
                .tenants(restore.backup)
                .get(&*slot.tenant)
                .is_some_and(|it| it.cluster == slot.cluster && !it.is_deleting)
            && history.value(slot, restored).is_some_and(|image| versions.all(|(_, it)| it.web != image))
    };
    let slots =
        history.tenants(restored).into_values().filter_map(|it| Slot::within(&it.cluster, &it.namespace, Field::Web));
    slots.filter(is_held).map(|slot| slot.tenant).collect()
}

/// Returns the unreviewed restore before `moment`, unless a user can explain a change of the slot.
fn protecting_restore<'a>(history: &'a History, slot: &Slot, moment: usize) -> Option<(usize, &'a Restore)> {
    let (restored, restore) = history.restores(moment).last()?;
    let is_requested = history.commands_between(restored, moment).any(|command| match &command.request {
        Request::Sync(tenant) | Request::RollBack(tenant) | Request::Delete(Some(tenant)) => *tenant == slot.tenant,
        request => matches!(request, Request::Decide(Verb::Rollback, _) | Request::Delete(None)),
    });
    // A reverted hub learns of the gap only from an agent that has received something in it.
    let is_noticed = !restore.is_revert
        || history.between(restore.backup, restored).any(|event| {
            matches!(event, Event::Wrote { slot: it, value: Some(image), .. } if it.cluster == slot.cluster
                && it.field == Field::Web && history.blueprints(0, restore.backup).all(|(_, old)| old.web != *image))
        });
    let is_protected = history.is_on(&Condition::Unreviewed, moment) && is_noticed && !is_requested;
    is_protected.then_some((restored, restore))
}

/// Returns whether the agent had nothing left to do for the slot's Application at the restore.
fn was_idle(history: &History, slot: &Slot, moment: usize, restore: &Restore) -> bool {
    let calm = history.last_converged(moment).unwrap_or_default();
    let application = history.tenants(moment).get(&*slot.tenant).copied();
    let obstacles = [Condition::Denied(slot.tenant.clone()), Condition::Forbidden, Condition::FreezeRequested];
    restore.was_quiet
        && application.is_none_or(|it| it.operation != "Running" && !it.is_deleting && !it.waits_for_dependency)
        && history.rollouts(moment).values().all(|it| !it.is_moving())
        && !history.was_out_of_service(&slot.cluster, calm, moment)
        && !obstacles.iter().any(|it| history.was_on(it, calm, moment))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let backup = story.history.now();
    story.release("web:1").restore(backup).commit(|next| next.web = "web:2".to_owned());
    story.deploy("staging", if is_planted { "web:0" } else { "web:2" });
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};

    #[test]
    fn a_held_application_gets_the_newest_version_only_after_the_review() {
        for is_reviewed in [false, true] {
            let mut story = Example::converged();
            let backup = story.history.now();
            story.commit(|next| next.web = "web:1".to_owned()).restore(backup);
            story.switch(Condition::Unreviewed, !is_reviewed).deploy("staging", "web:1");
            assert_eq!(check(&Record::new(&story.history, 0)).is_none(), is_reviewed);
        }
    }
}
