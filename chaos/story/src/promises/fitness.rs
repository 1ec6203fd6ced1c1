//! Checks `hub status --strict`. The story runs it once the hubs have had time to notice a change.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "fitness",
    rule: "`hub status --strict` names a full disk, a wrong clock and held Applications, and exits with 0 after the repair",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    history.commands_between(record.start, usize::MAX).find_map(|command| {
        let Request::HubStatus(problem) = command.request else { return None };
        let message = match problem {
            Some(problem) if command.code != Some(1) || !command.output.contains(problem) => {
                format!("does not fail with the problem {problem}")
            }
            None if !command.has_succeeded() => format!("fails after the repair: {}", command.errors.trim()),
            _ => return None,
        };
        let seconds = history.time(command.began).as_secs_f64();
        Some(Violation::of_all(format!("at {seconds:.1} s, `{}` {message}", command.line)))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.begin(Request::HubStatus(Some("DiskSpace"))).end((!is_planted).into(), r#"{"reason": "DiskSpace"}"#);
}
