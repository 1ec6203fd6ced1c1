//! Checks that rollouts deliver good releases and fixes. A release that is rolled back stays out, so it never arrives.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "arrival",
    rule: "a good release is never rolled back, and a fix arrives with no command other than approvals",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let wait = record.history.commands.iter().find(|it| it.request == Request::Arrival { is_overdue: true })?;
    Some(Violation::of_all(format!("`{}` has timed out: {}", wait.line, wait.output)))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.run(Request::Arrival { is_overdue: is_planted }, "");
}
