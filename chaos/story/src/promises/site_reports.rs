//! Checks which reports of the air-gapped site the hub accepts.

use super::{Promise, Record, Timing, Violation};
use crate::history::PlantEvent;

pub(super) const PROMISE: Promise = Promise {
    name: "site-reports",
    rule: "the hub accepts a newer report, and refuses every report of an agent that was replaced",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    record.history.find_at_plant(|state, event| {
        let PlantEvent::Reported { report, is_accepted } = event else { return None };
        let is_replaced = state.reported.as_ref().is_some_and(|known| report.site.agent < known.site.agent);
        let problem = match is_accepted {
            true if is_replaced => "accepted a report of a replaced agent",
            false if state.is_news(report) => "refused a newer report",
            _ => return None,
        };
        Some(Violation::of_all(format!("the hub {problem}: {report:?}")))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let report = crate::history::SiteReport { number: 3, site: story.up_to_date_plant().history.plant().site };
    story.at_plant(PlantEvent::Reinstalled).carry_report(1);
    story.at_plant(PlantEvent::Reported { report, is_accepted: is_planted });
}
