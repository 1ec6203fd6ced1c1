//! Checks the status of the air-gapped site's Application.

use super::{Promise, Record, Timing, Violation};

pub(super) const PROMISE: Promise = Promise {
    name: "site-status",
    rule: "the hub shows the health and the revision from the newest report of the site's current agent",
    timing: Timing::Eventually,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let state = record.history.plant();
    let (report, shown) = (state.reported?, state.shown);
    let is_right = match report.site.running() {
        Some(release) => {
            let is_released = *release == state.desired.release;
            shown.health == release.health()
                && shown.running.iter().all(|commit| *commit == release.commit)
                && (is_released || !shown.running.is_empty())
                && (shown.sync == "Synced") == (is_released && shown.commit == release.commit)
        }
        None => shown.sync != "Synced" && matches!(shown.health.as_str(), "" | "Unknown" | "Missing"),
    };
    let message = format!("the site has reported {report:?}, but the hub shows {shown:?}");
    (!is_right || shown.report != report.number).then(|| Violation::of_all(message))
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.up_to_date_plant().at_plant(crate::history::PlantEvent::Reinstalled).carry_report(1).show(|view| {
        view.report = 1;
        if !is_planted {
            (view.sync, view.health) = ("Unknown".to_owned(), "Unknown".to_owned());
        }
    });
}
