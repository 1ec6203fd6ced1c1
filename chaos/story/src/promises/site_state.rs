//! Checks `needsExport` and `awaitsReport` of the air-gapped site.

use super::{Promise, Record, Timing, Violation};

pub(super) const PROMISE: Promise = Promise {
    name: "site-state",
    rule: "a site needs an export until one has all that it must have, and is UpToDate exactly if it has reported that",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let state = record.history.plant();
    let (reported, shown) = (&state.reported.as_ref()?.site, &state.shown);
    let is_exported =
        state.exported.as_ref().is_some_and(|it| it.agent == reported.agent && it.desired == state.desired);
    let is_confirmed = reported.desired() == Some(&state.desired) && reported.restored.is_none();
    let is_up_to_date = !shown.needs_export && !shown.awaits_report;
    let problem = if !is_exported && !shown.needs_export {
        "needs no export, although no drive has everything for its agent".to_owned()
    } else if is_up_to_date && !is_confirmed {
        format!("is UpToDate, although it has reported {reported:?}")
    } else if is_confirmed && !is_up_to_date {
        format!("is not UpToDate, although it has reported everything: {}", shown.reason)
    } else {
        return None;
    };
    Some(Violation::of_all(format!("the site must have {:?}, and {problem}", state.desired)))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.up_to_date_plant().declare(|desired| desired.group_keys += 1).show(|view| view.needs_export = !is_planted);
}
