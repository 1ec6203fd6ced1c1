//! Checks that Succeeded is true.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::history::Event;

pub(super) const PROMISE: Promise = Promise {
    name: "succeeded",
    rule: "a rollout that has succeeded names each member that was never healthy with its commit",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.before(history.now()).find_map(|(moment, event)| {
        let Event::Rollout(name, Some(view)) = event else { return None };
        let version = history.version_of(&view.commit).filter(|_| view.has_succeeded() && view.passed_over == 0)?;
        let image = &history.blueprint(version)?.web;
        let tenant = view.members.iter().filter(|tenant| !view.exceptions.contains(tenant)).find(|tenant| {
            history.ready_slots(image, moment).all(|slot| slot.tenant != **tenant)
                && !was_removed(history, Some(tenant), history.published(version), moment)
        })?;
        Some(Violation::of_tenant(tenant, format!("{name} has succeeded, but {tenant} was never healthy with {image}")))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.commit(|next| next.web = "web:1".to_owned()).deploy("staging", "web:1").deploy("east", "web:1");
    story.rollout("new", |view| {
        view.phase = "Succeeded".to_owned();
        view.exceptions.extend((!is_planted).then(|| "west".to_owned()));
    });
}
