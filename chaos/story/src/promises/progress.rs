//! Checks that broken Applications do not stop a healthy one.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "progress",
    rule: "an ordinary change to a healthy Application completes within 90 seconds, without any command",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let wait = record.history.commands.iter().find(|it| it.request == Request::Progress { is_overdue: true })?;
    Some(Violation::of_all(format!("`{}` has timed out: {}", wait.line, wait.output)))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.run(Request::Progress { is_overdue: is_planted }, "");
}
