//! Checks that observe mode decides about a deletion when the deletion is requested.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::{
    blueprint::Field,
    history::{Condition, Request},
};

pub(super) const PROMISE: Promise = Promise {
    name: "observed-deletion",
    rule: "a deletion that was requested in observe mode never deletes resources",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut deletions = record.moves.iter().filter(|it| it.slot.field == Field::Web && it.to.is_none());
    let found = deletions.find(|it| {
        let tenant = &it.slot.tenant;
        let covers = |request: &Request| matches!(request, Request::Delete(name) if name.as_ref().is_none_or(|name| name == tenant));
        let Some(command) = history.commands_between(0, it.moment).rfind(|command| covers(&command.request)) else { return false };
        // The story publishes a version without the ApplicationSets just before it deletes them.
        let own_version = (command.request == Request::Delete(None)).then(|| history.version_at(command.began));
        let start = own_version.map_or(command.began, |version| history.published(version));
        let first = history.version_at(history.last_converged(start).unwrap_or_default());
        history.is_on(&Condition::Observed(it.slot.cluster.clone()), command.began)
            && !was_removed(history, Some(tenant), start, start)
            && history.blueprints(first, it.moment).all(|(version, blueprint)| Some(version) == own_version || blueprint.wanted(&it.slot).is_some())
    })?;
    Some(found.violation(history, "for a deletion that was requested in observe mode"))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let condition = Condition::Observed("west".to_owned());
    story.switch(condition.clone(), is_planted).run(Request::Delete(Some("west".to_owned())), "");
    story.switch(condition, false).write("west", Field::Web, None);
}
