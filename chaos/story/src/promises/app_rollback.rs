//! Checks that `app rollback` deploys nothing new.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "app-rollback",
    rule: "`app rollback` restores only images that the Application has run",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.commands.iter().filter(|command| command.has_succeeded()).find_map(|command| {
        let Request::RollBack(tenant) = &command.request else { return None };
        // A rollout that is about to start or that has not finished can deploy its own images at the same time.
        let rollouts = history.rollouts(command.began);
        let unfinished = rollouts.values().filter(|it| !it.is_finished() && !it.awaits_approval());
        let oldest = unfinished.filter_map(|it| history.version_of(&it.commit)).chain([history.version_at(command.began)]).min()?;
        let found = record.moves.iter().find(|it| {
            let is_due = history.blueprints(oldest, it.moment).any(|(_, blueprint)| blueprint.rendered(&it.slot) == it.to);
            let has_run = history.before(it.moment).any(|(_, event)| {
                matches!(event, crate::history::Event::Wrote { slot, value, .. } if slot.tenant == *tenant && *value == it.to)
            });
            (command.began..command.ended).contains(&it.moment) && it.slot.tenant == *tenant && it.slot.field.is_image() && it.to.is_some() && !has_run && !is_due
        })?;
        Some(found.violation(history, "in a rollback, although the Application has never run it"))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.commit(|next| next.web = "web:1".to_owned()).release("web:2").begin(Request::RollBack("east".to_owned()));
    story.deploy("east", if is_planted { "web:1" } else { "web:0" }).end(0, "");
}
