//! Checks that every wait is explained, and has a way out.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "blockers",
    rule: "an Application that stays OutOfSync has a blocker, and the command of a blocker ends its wait",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    if let Some(wait) = history.commands.iter().find(|it| it.request == Request::Unblock { is_overdue: true }) {
        return Some(Violation::of_all(format!("`{}` has timed out: {}", wait.line, wait.output)));
    }
    let mut applications = history.applications(history.now()).into_iter();
    let (name, view) =
        applications.find(|(_, it)| it.sync == "OutOfSync" && it.blockers.is_empty() && !it.is_deleting)?;
    Some(Violation::of_all(format!("{name} is OutOfSync from {:.7} without a blocker", view.commit)))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let blockers = Vec::from_iter((!is_planted).then(|| "RolloutStep".to_owned()));
    let view = crate::views::ApplicationView { sync: "OutOfSync".to_owned(), blockers, ..Default::default() };
    story.push(crate::history::Event::Application("shop-east".to_owned(), Some(view)));
}
