//! Checks the exit codes of the CLI.

use super::{Promise, Record, Timing, Violation};

pub(super) const PROMISE: Promise = Promise {
    name: "commands",
    rule: "no command crashes or hangs",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

/// The exit code of a Rust binary that has panicked.
const PANIC: i32 = 101;

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let command = history.commands.iter().find(|command| command.code.is_none_or(|code| code == PANIC))?;
    Some(Violation::of_all(format!("`windlass {}` crashed or hung: {}", command.line, command.errors.trim())))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.begin(crate::history::Request::Other).end(if is_planted { PANIC } else { 1 }, "");
}
