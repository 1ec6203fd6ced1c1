//! Formats the blockers of an Application.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::Value;
use windlass_model::{
    application_status::{ApplicationStatus, ConditionView},
    status::blocker::{Blocker, Ending, Reason},
};

use crate::output::Output;

/// Prints one paragraph for each blocker.
pub(crate) fn blockers(output: &mut Output, app: &Value) -> Result<()> {
    for blocker in ApplicationStatus::of(app).blockers() {
        output.line("")?;
        output.field(if blocker.error { "Error" } else { "Waiting" }, blocker.reason.as_str())?;
        output.field("  Message", &blocker.message)?;
        let more = (blocker.more_resources > 0).then(|| format!("and {} more", blocker.more_resources));
        let resources = blocker.resources.iter().map(ToString::to_string).chain(more).collect::<Vec<_>>().join(", ");
        let ends = match (blocker.ends, &blocker.until) {
            (Ending::AtTime, Some(until)) => format!("at {until} at the latest"),
            (Ending::Automatically | Ending::AtTime, _) => "automatically, when the cause has ended".to_owned(),
            (Ending::Manually, _) => String::new(),
        };
        // Scripts search this output for the types of conditions.
        let is_set = |kind: &&str| ApplicationStatus::of(app).conditions().any(|it| it.kind() == *kind);
        let condition = blocker.reason.condition().filter(|kind| *kind != blocker.reason.as_str()).filter(is_set);
        let stops = match blocker.reason {
            // That depends on who rolled back, and on whether the sync would bring the change back.
            Reason::Quarantined | Reason::Aborted | Reason::Hotfix | Reason::RolloutDecision => {
                "automatic syncs; a manual sync may need --override".to_owned()
            }
            reason => Vec::from_iter(reason.stopped_actions().iter().map(|it| it.as_str())).join(", "),
        };
        let bypass = blocker.r#override.unwrap_or_default();
        let fields = [
            ("  Condition", condition.unwrap_or_default().to_owned()),
            ("  Stops", stops),
            ("  Resources", resources),
            (
                "  Caused by",
                blocker.object.map(|it| format!("{} {}", it.kind, it.qualified_name())).unwrap_or_default(),
            ),
            ("  Since", blocker.since.unwrap_or_default()),
            ("  Ends", ends),
            ("  Next step", blocker.remedy.unwrap_or_default().to_string()),
            ("  To override", bypass.command),
            ("  Risk", bypass.risk),
        ];
        fields.iter().filter(|(_, text)| !text.is_empty()).try_for_each(|(name, text)| output.field(name, text))?;
    }
    Ok(())
}

/// The columns of `app list --waiting`.
pub(crate) const WAITING_COLUMNS: &[&str] = &["NAME", "STATUS", "HEALTH", "WAITING", "SINCE"];

/// Returns an Application's row for `app list --waiting`, including the wide column.
pub(crate) fn waiting_row(app: &Value) -> Vec<String> {
    let blockers = ApplicationStatus::of(app).blockers();
    let since = blockers.iter().filter_map(|blocker| blocker.since.clone()).min().unwrap_or_default();
    let remedy = blockers.into_iter().find_map(|blocker| blocker.remedy).unwrap_or_default();
    let (sync, health) = (super::sync_status(app).to_owned(), super::health(app).to_owned());
    vec![super::qualified(app), sync, health, summary(app), since, remedy.to_string()]
}

/// Returns the reasons for the column WAITING, or `<none>`.
pub(super) fn summary(app: &Value) -> String {
    let mut reasons: Vec<&str> = ApplicationStatus::of(app).blockers().iter().map(|it| it.reason.as_str()).collect();
    reasons.dedup();
    if reasons.is_empty() { "<none>".to_owned() } else { reasons.join(",") }
}

/// Returns the names for the column CONDITIONS of `app list`. An error has the name of its condition, as in Argo CD, and a
/// wait has the name of its blocker. Waits that the other columns imply, such as for a manual sync, are omitted.
pub(super) fn conditions_and_waits(app: &Value) -> Vec<&str> {
    let status = ApplicationStatus::of(app);
    let mut names: Vec<&str> = status.conditions().map(|condition| condition.kind()).collect();
    let (blockers, mut waits) = (status.blockers(), BTreeSet::new());
    for &Blocker { reason, error, .. } in &blockers {
        let mirror = reason.condition().filter(|kind| status.conditions().any(|it| it.kind() == *kind));
        let is_shown = match mirror {
            Some(_) => !error,
            None => {
                reason.stops_only_prunes()
                    || reason.outdates_spec()
                    || reason == Reason::OwnerPaused
                    || reason == Reason::AgentDisconnected
            }
        };
        if is_shown && waits.insert(reason.as_str()) {
            // An error can have a condition of the same type.
            let is_also_error = blockers.iter().any(|other| other.error && other.reason.condition() == mirror);
            names.retain(|name| is_also_error || Some(*name) != mirror);
        }
    }
    names.extend(waits);
    names
}

/// Returns whether an Application has a condition or a blocker with this name.
pub(crate) fn has_condition_or_blocker(app: &Value, name: &str) -> bool {
    let status = ApplicationStatus::of(app);
    status.conditions().any(|it| it.kind() == name) || status.blockers().iter().any(|it| it.reason.as_str() == name)
}

/// Returns the conditions whose cause no blocker shows.
pub(crate) fn other_conditions(app: &Value) -> impl Iterator<Item = ConditionView<'_>> {
    let blockers = ApplicationStatus::of(app).blockers();
    let shows = |blocker: &Blocker, condition: &ConditionView<'_>| {
        windlass_model::older_peers::shows_blocker(condition.message(), blocker)
            || blocker.reason.condition() == Some(condition.kind())
            // The agent's view of a freeze, a signature or observe mode repeats the hub's.
            || condition.kind() == windlass_model::status::conditions::SYNC_PENDING
    };
    ApplicationStatus::of(app).conditions().filter(move |it| !blockers.iter().any(|blocker| shows(blocker, it)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_list_names_a_wait_by_its_blocker_and_an_error_by_its_condition() {
        for (conditions, reasons, expected) in [
            (&["RolloutPending"][..], &[Reason::RolloutDecision][..], &["RolloutDecision"][..]),
            (&["SyncPending", "SourceWarning"], &[Reason::SyncWindow], &["SourceWarning", "SyncWindow"]),
            (&["SyncError"], &[Reason::LargePrune], &["LargePrune"]),
            (&["SyncError"], &[Reason::SyncFailed, Reason::LargePrune], &["SyncError", "LargePrune"]),
            (&["ComparisonError"], &[Reason::ComparisonFailed], &["ComparisonError"]),
            (&[], &[Reason::PruneDisabled, Reason::OwnerPending], &["OwnerPending", "PruneDisabled"]),
            (&[], &[Reason::ManualSync], &[]),
        ] {
            let conditions = Vec::from_iter(conditions.iter().map(|kind| json!({"type": kind})));
            let blockers = Vec::from_iter(reasons.iter().map(|reason| Blocker::new(*reason, "")));
            let app = json!({"status": {"conditions": conditions, "blockers": blockers}});
            assert_eq!(conditions_and_waits(&app), expected, "{reasons:?}");
            assert!(
                expected.iter().all(|name| has_condition_or_blocker(&app, name)),
                "--condition accepts each of {expected:?}"
            );
            assert!(!has_condition_or_blocker(&app, "Paused"));
        }
    }
}
