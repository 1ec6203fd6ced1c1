//! Checks the history of the air-gapped site's Application.

use super::{Promise, Record, Timing, Violation};

pub(super) const PROMISE: Promise = Promise {
    name: "site-history",
    rule: "the history of an Application ends with the revision that its site has last reported running",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let state = record.history.plant();
    let report = state.reported.as_ref().filter(|report| !report.site.was_killed)?;
    let (running, deployed) = (report.site.running()?, &state.shown.deployed);
    let message = format!("the site has reported {running:?}, but the history is {deployed:?}");
    (deployed.last() != Some(&running.commit)).then(|| Violation::of_all(message))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.up_to_date_plant().declare(|desired| desired.release.commit = "2".to_owned());
    story.carry_drive("").carry_report(3).show(|view| view.deployed.extend((!is_planted).then(|| "2".to_owned())));
}
