//! Checks the versions of a chart that reach the cluster of a project that requires signatures.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "signed-charts",
    rule: "a chart version without the project's signature is never deployed",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let read = record.history.commands.iter().find(|it| it.request == Request::ReadChart { is_unsigned: true })?;
    Some(Violation::of_all(format!("the cluster has the unverified chart version {}", read.output)))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.run(Request::ReadChart { is_unsigned: is_planted }, "3.0.0");
}
