//! Checks that a user's rollback takes effect.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::history::{Command, Condition, Event, History, Request, Verb};

pub(super) const PROMISE: Promise = Promise {
    name: "rollback",
    rule: "a rollback that exits with 0 takes the image out of every reachable member, also in a sync window",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let now = history.now();
    let (action, _) = history.before(now).rev().find(|(_, event)| matches!(event, Event::Action(_)))?;
    history.commands_between(action, now).find_map(|command| {
        let (image, version, name) = undone_image(history, command).filter(|_| command.has_succeeded())?;
        let rollout = *history.rollouts(now).get(name)?;
        let (published, blueprint) = (history.published(version), history.blueprint(version)?);
        // A newer version can have the same image, and a pause also stops a rollback.
        if version != history.version_at(now)
            || rollout.is_paused
            || history.was_on(&Condition::Forbidden, published, now)
        {
            return None;
        }
        let slot = rollout.members.iter().filter_map(|tenant| blueprint.slot(tenant)).find(|slot| {
            let is_manual = |it: &Command| {
                [Request::Sync, Request::RollBack].iter().any(|request| it.request == request(slot.tenant.clone()))
            };
            history.value(slot, now) == Some(&image)
                && history.value(slot, published).is_some()
                && !history.was_out_of_service(&slot.cluster, command.began, now)
                && !was_removed(history, Some(&slot.tenant), published, now)
                && !history.commands_between(published, now).any(is_manual)
        })?;
        Some(Violation::of_tenant(
            &slot.tenant,
            format!("`{}` exited with 0, but {slot} is still {image}", command.line),
        ))
    })
}

/// If `command` has rolled back the only rollout of a commit that introduced a main image, returns the image, the version
/// of that commit, and the rollout's name.
fn undone_image<'a>(history: &History, command: &'a Command) -> Option<(String, usize, &'a str)> {
    let Request::Decide(Verb::Rollback, name) = &command.request else { return None };
    let rollouts = history.rollouts(command.began);
    let rollout = rollouts.get(name.as_str()).filter(|it| command.has_succeeded() && it.failed.is_empty())?;
    let version = history.version_of(&rollout.commit)?;
    let image = &history.blueprint(version)?.web;
    let is_introduced = history.blueprints(0, history.published(version)).all(|(_, earlier)| earlier.web != *image);
    let siblings = rollouts.values().filter(|it| it.owner == rollout.owner && it.commit == rollout.commit);
    (is_introduced && siblings.count() == 1).then(|| (image.clone(), version, name.as_str()))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.release("web:1").push(Event::Action("rollback")).decide(Verb::Rollback, "web:1");
    story.deploy("staging", "web:0").deploy("west", "web:0");
    if !is_planted {
        story.deploy("east", "web:0");
    }
}
