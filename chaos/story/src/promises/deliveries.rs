//! Checks that the safeguards of a team's project do not stop what they allow.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "deliveries",
    rule: "a signed chart and the value of an allowed Secret reference reach their cluster",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let read = record.history.commands.iter().find(|it| it.request == Request::Delivery { is_overdue: true })?;
    Some(Violation::of_all(format!("`{}` has timed out: {}", read.line.trim(), read.output)))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.run(Request::Delivery { is_overdue: is_planted }, "");
}
