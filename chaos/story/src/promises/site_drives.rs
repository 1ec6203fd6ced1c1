//! Checks that lost drives block nothing at the air-gapped site, and that old ones move nothing backwards.

use super::{Promise, Record, Timing, Violation};
use crate::history::PlantEvent;

pub(super) const PROMISE: Promise = Promise {
    name: "site-drives",
    rule: "a site imports and runs exactly the drives that are for its agent and newer than its own",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    record.history.find_at_plant(|state, event| {
        let (site, running) = (&state.site, state.site.running());
        let is_expected = |image| running.into_iter().chain(&state.detour).any(|it| Some(&it.image) == image);
        let message = match event {
            PlantEvent::Offered { drive, result, .. } if result.is_some() != site.must_accept(drive) => {
                format!("the site with {site:?} {} {drive:?}", if result.is_some() { "imported" } else { "refused" })
            }
            PlantEvent::Wrote(image) if site.restored.is_none() && !is_expected(image.as_ref()) => {
                format!("the site must run {running:?}, but its agent wrote {image:?}")
            }
            PlantEvent::Stalled(status) => format!("the site must run {running:?}, but did not settle there: {status}"),
            _ => return None,
        };
        Some(Violation::of_all(message))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let drive = story.up_to_date_plant().history.plant().site.drive.unwrap();
    let result = is_planted.then(String::new);
    story.at_plant(PlantEvent::Offered { drive, preview: result.clone(), result });
}
