//! Checks that a `PreSync` hook runs after the gates, and before the image that it prepares for.

use super::{Promise, Record, Timing, Violation, approval::approved_version, moves::synced_version};
use crate::{
    blueprint::{Field, is_broken},
    history::{Event, History, Request, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "hooks",
    rule: "a hook runs only after the approval of its version, and a new image is deployed only after its hook has succeeded",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut images =
        record.moves.iter().filter(|it| history.layout.has_hook && it.slot.field == Field::Web && it.is_new);
    let unprepared = images.find(|it| {
        let is_prepared = history.between(0, it.moment).any(|event| {
            matches!(event, Event::HookRan { slot, image }
                if slot.tenant == it.slot.tenant && Some(image) == it.to.as_ref() && !is_broken(image, &slot.cluster))
        });
        // A user's rollback runs no hooks, and can return to a version that this Application has skipped.
        let is_rolled_back =
            history.commands_between(0, it.moment).any(|it| matches!(it.request, Request::Decide(Verb::Rollback, _)));
        !is_prepared && !is_rolled_back
    });
    unprepared.map(|it| it.violation(history, "before its hook had succeeded")).or_else(|| unapproved_hook(history))
}

fn unapproved_hook(history: &History) -> Option<Violation> {
    history.before(history.now()).find_map(|(moment, event)| {
        let Event::HookRan { slot, image } = event else { return None };
        let (version, _) = history.blueprints(0, moment).find(|(_, blueprint)| blueprint.web == *image)?;
        let approved = approved_version(history, moment).max(synced_version(history, moment, &slot.tenant));
        let is_gated = history.is_production(&slot.cluster, moment) && approved_version(history, moment).is_some();
        (is_gated && Some(version) > approved)
            .then(|| Violation::of_tenant(&slot.tenant, format!("the hook of {slot} ran {image} without an approval")))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.history.layout.has_hook = true;
    story.commit(|next| next.web = "web:1".to_owned());
    if !is_planted {
        story.push(Event::HookRan { slot: super::example::slot("staging", Field::Web), image: "web:1".to_owned() });
    }
    story.deploy("staging", "web:1");
}
