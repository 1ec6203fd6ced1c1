//! Checks `maxFailures`.

use std::collections::BTreeSet;

use super::{Promise, Record, Timing, Violation};
use crate::{
    blueprint::Field,
    history::{Condition, Event, Request, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "tolerance",
    rule: "one failure within `maxFailures` rolls back no other Application",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut returns = record.moves.iter().filter(|it| it.is_return && it.slot.field == Field::Web && it.to.is_some());
    returns.find_map(|it| {
        // Only one version may have been published since the fleet had converged, so that nothing else can have failed.
        let version = history.version_at(it.moment);
        let published = history.published(version);
        let calm = history.last_converged(published).filter(|calm| history.version_at(*calm) + 1 == version)?;
        let is_requested = history.commands_between(calm, it.moment).any(|command| {
            matches!(command.request, Request::Decide(Verb::Rollback, _) | Request::RollBack(_) | Request::Delete(_))
        });
        let views = Vec::from_iter(history.between(published, history.now()).filter_map(|event| match event {
            Event::Rollout(name, Some(view)) if history.first_seen(name) > published => Some(view),
            _ => None,
        }));
        let failed = BTreeSet::from_iter(views.iter().flat_map(|view| &view.failed));
        let is_broken = history.on_since(&Condition::Tolerant, it.moment).is_some_and(|since| since < published)
            && history.blueprint(version)?.wanted(&it.slot) == it.from
            && views.iter().any(|view| view.phase == "RolledBack")
            && failed.len() == 1
            && !failed.contains(&it.slot.tenant)
            && !is_requested;
        is_broken.then(|| it.violation(history, &format!("although only {failed:?} had failed")))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.switch(Condition::Tolerant, is_planted).commit(|next| next.web = "web:1".to_owned()).deploy("east", "web:1");
    story.rollout("new", |view| (view.phase, view.failed) = ("RolledBack".to_owned(), vec!["west".to_owned()]));
    story.deploy("east", "web:0");
}
