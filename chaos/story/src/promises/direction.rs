//! Checks that every change in a cluster has a cause.

use super::{Promise, Record, Timing, Violation};

pub(super) const PROMISE: Promise = Promise {
    name: "direction",
    rule: "a cluster gets only values from a newer version, unless a rollback restores the previous ones",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let unexplained = record.moves.iter().find(|it| it.version.is_none() && !it.is_return && !it.is_manual)?;
    Some(unexplained.violation(history, "although no newer version and no rollback explains it"))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.release("web:1");
    story.commit(|next| next.web = "web:2".to_owned()).deploy("east", "web:2");
    story.deploy("east", if is_planted { "web:0" } else { "web:1" });
}
