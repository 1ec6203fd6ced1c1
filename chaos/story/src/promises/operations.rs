//! Checks that a sync that a user has requested does not hang.

use super::{Promise, Record, Timing, Violation};
use crate::history::Request;

pub(super) const PROMISE: Promise = Promise {
    name: "operations",
    rule: "a dry run on a cluster that is in service finishes",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let (history, now) = (record.history, record.history.now());
    let command = history.commands.iter().rfind(|command| !matches!(command.request, Request::Explain(_)))?;
    let Request::DryRun(tenant) = &command.request else { return None };
    // The dry run waits for an earlier sync, which can be retried for minutes.
    let was_idle = history.tenants(command.began).get(tenant.as_str()).is_some_and(|it| it.operation != "Running");
    let view = *history.tenants(now).get(tenant.as_str())?;
    let is_stuck = !command.has_succeeded() && view.operation == "Running" && view.is_dry_run;
    (was_idle && is_stuck && !history.was_out_of_service(&view.cluster, command.began, now))
        .then(|| Violation::of_tenant(tenant, format!("`{}` never finished: {}", command.line, command.errors.trim())))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let operation = if is_planted { "Running" } else { "Failed" }.to_owned();
    let view = crate::views::ApplicationView { operation, is_dry_run: true, ..Default::default() };
    story.begin(Request::DryRun("east".to_owned())).end(1, "");
    story.push(crate::history::Event::Application("shop-east".to_owned(), Some(view)));
}
