//! Checks that no shared change passes staging untested.

use super::{Promise, Record, Timing, Violation, was_removed};
use crate::{
    blueprint::{Field, STAGING, Shape},
    history::{History, Verb},
};

pub(super) const PROMISE: Promise = Promise {
    name: "evidence",
    rule: "production gets a shared image only after it was healthy in staging, unless a user skips that step",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let (found, _) = record.gated_moves().find(|(it, version)| {
        let Some(image) = it.to.as_deref().filter(|_| it.is_new && is_ordered(history, it.slot.field)) else {
            return false;
        };
        history.is_production(&it.slot.cluster, it.moment)
            && history.ready_slots(image, it.moment).all(|slot| history.is_production(&slot.cluster, it.moment))
            && history.decided_version(it.moment, Verb::bypasses_gates) < Some(*version)
            && !was_removed(history, Some(STAGING), history.published(*version), it.moment)
    })?;
    Some(found.violation(history, "although that image was never healthy in staging"))
}

/// Returns whether the field's changes are shared images that pass all steps in order. Two ApplicationSets that a user
/// edits through the API have no commit in common.
fn is_ordered(history: &History, field: Field) -> bool {
    field == Field::Web
        || (field == Field::Side && (history.layout.has_parent || history.layout.shape != Shape::SetPerEnvironment))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.commit(|next| next.web = "web:1".to_owned());
    if !is_planted {
        story.deploy("staging", "web:1");
    }
    story.deploy("east", "web:1");
}
