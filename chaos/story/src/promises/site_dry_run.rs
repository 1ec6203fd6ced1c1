//! Compares the dry run at the air-gapped site with the import that follows it.

use super::{Promise, Record, Timing, Violation};
use crate::history::{PlantEvent, SiteState};

pub(super) const PROMISE: Promise = Promise {
    name: "site-dry-run",
    rule: "the dry run of an import has the import's result, and names exactly the changes at the site",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    record.history.find_at_plant(|state, event| {
        let PlantEvent::Offered { drive, preview, result } = event else { return None };
        let problem = if preview.as_deref().map(summary) == result.as_deref().map(summary) {
            misstated(preview.as_ref()?, &state.site, &state.site.with(drive))?.to_owned()
        } else {
            format!("the import, which printed {result:?}")
        };
        Some(Violation::of_all(format!("the dry run of {drive:?} is wrong about {problem}; it printed {preview:?}")))
    })
}

/// Returns the list of changes with which both commands start.
fn summary(output: &str) -> &str {
    output.split("\n\n").next().unwrap_or_default()
}

/// Returns the first subject that the dry run names although it does not change, or the reverse.
fn misstated(preview: &str, before: &SiteState, after: &SiteState) -> Option<&'static str> {
    let new_image = after.running().filter(|it| before.running() != Some(it)).map(|it| it.image.as_str());
    let named = preview.lines().filter(|line| line.starts_with('+')).find_map(|line| line.split_once("image: "));
    if named.map(|(_, image)| image.trim_matches(['"', '\''])) != new_image {
        return Some("the image");
    }
    let (old, new) = (before.desired()?, after.desired()?);
    let changes = [
        ("ends the rollback", before.restored != after.restored),
        ("Key group", old.group_keys != new.group_keys),
        ("SOPS keys", old.project_keys != new.project_keys),
        ("root certificates", old.roots != new.roots),
    ];
    changes.into_iter().find(|(words, is_changed)| preview.contains(words) != *is_changed).map(|(words, _)| words)
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    story.up_to_date_plant().declare(|desired| desired.group_keys += 1);
    story.carry_drive(if is_planted { "No Application changes." } else { "Key group plant: changed" });
}
