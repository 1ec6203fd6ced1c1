//! Checks that a user's rollback lasts.

use super::{Promise, Record, Timing, Violation, moves::Move, was_removed};
use crate::{
    blueprint::Field,
    history::{Event, Request, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "quarantine",
    rule: "an image that a user has rolled back stays out until Git replaces it or a user says otherwise",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.commands.iter().find_map(|command| {
        let Request::Decide(Verb::Rollback, name) = &command.request else { return None };
        let rollout = *history.rollouts(command.began).get(name.as_str()).filter(|_| command.has_succeeded())?;
        let version = history.version_of(&rollout.commit)?;
        let image = &history.blueprint(version)?.web;
        // An automatic rollback has another quarantine, which a change of the same object ends.
        let has_failed = history.between(history.last_converged(command.began)?, history.now()).any(
            |event| matches!(event, Event::Rollout(_, Some(view)) if !view.failed.is_empty() && !view.has_succeeded()),
        );
        let is_web = |it: &&Move| it.slot.field == Field::Web && it.moment > command.began && it.to.is_some();
        let undone = record.moves.iter().filter(is_web).filter(|it| it.from.as_ref() == Some(image) && !has_failed);
        let again = undone.filter_map(|left| {
            record
                .moves
                .iter()
                .find(|it| it.moment > left.moment && it.slot.tenant == left.slot.tenant && it.to == left.from)
        });
        let found = again.min_by_key(|it| it.moment)?;
        let is_lifted = history.commands_between(command.ended, found.moment).any(|later| match &later.request {
            Request::Decide(verb, _) => matches!(verb, Verb::Retry | Verb::Rollback | Verb::Approve),
            Request::Sync(tenant) => *tenant == found.slot.tenant && later.line.contains("--override"),
            Request::RollBack(tenant) => *tenant == found.slot.tenant,
            _ => false,
        });
        let is_still_in_git = history.blueprints(version, found.moment).all(|(_, blueprint)| blueprint.web == *image);
        let is_same_application = !was_removed(history, Some(&found.slot.tenant), command.began, found.moment);
        // A restore loses the decisions since its backup.
        (is_still_in_git && is_same_application && !is_lifted && !history.was_restored(command.began, found.moment))
            .then(|| found.violation(history, "although a user had rolled it back"))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.release("web:1").decide(Verb::Rollback, "web:1").deploy("staging", "web:0");
    if !is_planted {
        story.decide(Verb::Retry, "web:1");
    }
    story.commit(|next| next.replicas = 3).deploy("staging", "web:1");
}
