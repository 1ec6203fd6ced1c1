//! Checks that a failing check stops a rollout.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::{
    blueprint::{BROKEN_FOR_USERS, STAGING},
    history::{Condition, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "checks",
    rule: "production never gets an image that fails its check in staging, unless a user skips that step",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let (found, _) = record.gated_moves().find(|(it, version)| {
        let published = history.published(*version);
        it.to.as_ref().is_some_and(|image| it.is_new && image.ends_with(BROKEN_FOR_USERS))
            && history.on_since(&Condition::Checked, it.moment).is_some_and(|since| since < published)
            && history.is_production(&it.slot.cluster, it.moment)
            && history.decided_version(it.moment, Verb::bypasses_gates) < Some(*version)
            && !was_removed(history, Some(STAGING), published, it.moment)
    })?;
    Some(found.violation(history, "although that image fails its check"))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let image = "web:1-broken-for-users";
    story.switch(Condition::Checked, is_planted).commit(|next| next.web = image.to_owned());
    story.deploy("staging", image).deploy("east", image);
}
