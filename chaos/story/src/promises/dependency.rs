//! Checks that dependants wait for their dependencies.

use super::{Promise, Record, Timing, Violation};
use crate::blueprint::{Field, Slot};

pub(super) const PROMISE: Promise = Promise {
    name: "dependency",
    rule: "an Application gets a commit only after its dependency is healthy with that commit or a later one",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut moves = record.gated_moves().filter(|(it, _)| history.layout.has_database && it.slot.field == Field::Web);
    let (found, _) = moves.find(|(it, version)| {
        let database = Slot::database(&it.slot.cluster);
        let is_ready = |image: &str| history.ready_slots(image, it.moment).any(|slot| *slot == database);
        it.to.is_some()
            && it.is_new
            && !history.blueprints(*version, it.moment).any(|(_, blueprint)| is_ready(&blueprint.database))
    })?;
    Some(found.violation(history, "before its database was healthy with the same commit"))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.history.layout.has_database = true;
    story.commit(|next| (next.web, next.database) = ("web:1".to_owned(), "database:1".to_owned()));
    if !is_planted {
        story.push(crate::history::Event::Ready { slot: Slot::database("staging"), image: "database:1".to_owned() });
    }
    story.deploy("staging", "web:1");
}
