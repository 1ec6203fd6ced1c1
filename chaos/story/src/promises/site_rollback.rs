//! Checks that a rollback at the air-gapped site lasts.

use super::{Promise, Record, Timing, Violation};
use crate::history::PlantEvent;

pub(super) const PROMISE: Promise = Promise {
    name: "site-rollback",
    rule: "a rollback at a site lasts until a drive brings another release, or a user cancels it",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    record.history.find_at_plant(|state, event| {
        let (PlantEvent::Wrote(image), Some(restored)) = (event, &state.site.restored) else { return None };
        let message = format!("the site was rolled back to {}, but its agent wrote {image:?}", restored.image);
        (image.as_ref() != Some(&restored.image)).then(|| Violation::of_all(message))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let restored = crate::history::Release { commit: "0".to_owned(), image: "plant:0".to_owned() };
    story.up_to_date_plant().at_plant(PlantEvent::RolledBack(Some(restored)));
    story.declare(|desired| if is_planted { desired.roots += 1 } else { desired.release.image = "plant:2".to_owned() });
    let image = story.carry_drive("").history.plant().desired.release.image;
    story.at_plant(PlantEvent::Wrote(Some(image)));
}
