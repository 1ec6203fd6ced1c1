//! Selects the sync windows of an Application from the state. [`windlass_model::windows`] evaluates them.

use windlass_formats::{json, time::Millis};
use windlass_hub_core::state::{ObjectRecord, State};
use windlass_model::{
    ids::NamespacedName,
    resource::{AppProjectSpec, Kind},
    windows::{CHANGES_MAX, Moment, Windows},
};
use windlass_rollout::Track;

use crate::projects::GlobalProjects;

/// Returns the sync windows that apply to an Application, based on its project and destination.
#[must_use]
pub fn of_application(state: &State, application: &ObjectRecord, name: &str) -> Windows {
    project_spec(state, application.project()).map(|spec| in_project(&spec, application, name)).unwrap_or_default()
}

/// Returns the spec of a project with that of its global projects, unless it can have no sync windows.
pub(crate) fn project_spec(state: &State, project: &str) -> Option<AppProjectSpec> {
    let globals = GlobalProjects::of(state);
    let project = state.object(&state.control_key(Kind::AppProject, project));
    let project = project.filter(|project| has_any(project) || !globals.is_empty())?;
    AppProjectSpec::from_json(&globals.stored_spec(state, project))
}

/// Returns the sync windows in the spec of an Application's project that apply to it.
pub(crate) fn in_project(project: &AppProjectSpec, application: &ObjectRecord, name: &str) -> Windows {
    let destination = json::remove(&mut application.spec().unwrap_or_default(), &["destination"]).unwrap_or_default();
    Windows::of(project, name, &serde_json::from_value(destination).unwrap_or_default())
}

/// Returns whether sync windows keep an Application's agent from applying its rollback now. A user's rollback counts as
/// a manual sync, if the hubs and the agent support that.
pub(crate) fn block_rollback(
    state: &State,
    name: &NamespacedName,
    application: &ObjectRecord,
    track: &Track,
    Moment { calendar, now }: Moment<'_>,
) -> bool {
    let windows = of_application(state, application, &name.name);
    let until = now.plus(Millis::from_secs(60));
    let table = (!windows.is_empty()).then(|| windows.timetable(calendar, now, until, CHANGES_MAX));
    let is_manual = || track.user_rollback().is_some();
    table.and_then(|table| table.at(now)).is_some_and(|closed| !(closed.by_hand && is_manual()))
}

/// Returns whether a project has the field `spec.syncWindows`.
#[must_use]
pub fn has_any(project: &ObjectRecord) -> bool {
    project.spec_flags().has_sync_windows
}

#[cfg(test)]
pub(crate) mod tests {
    use windlass_model::{
        resource::{Destination, SyncWindow},
        windows::{BlockedPeriod, Calendar, HORIZON},
    };

    use super::*;

    /// A test calendar whose schedules list hours of the day, such as `9,17`.
    pub(crate) struct Hours;

    const HOUR: u64 = 3_600_000;

    impl Hours {
        fn all(window: &SyncWindow) -> Result<Vec<Millis>, String> {
            let hours = window.schedule.split(',').map(|hour| hour.parse::<u64>().map_err(|error| error.to_string()));
            let hours = hours.collect::<Result<Vec<u64>, String>>()?;
            Ok((0..20).flat_map(|day| hours.iter().map(move |hour| Millis((day * 24 + hour) * HOUR))).collect())
        }
    }

    impl Calendar for Hours {
        fn next(&self, window: &SyncWindow, after: Millis) -> Result<Option<Millis>, String> {
            Ok(Self::all(window)?.into_iter().find(|at| *at > after))
        }

        fn last(&self, window: &SyncWindow, before: Millis) -> Result<Option<Millis>, String> {
            Ok(Self::all(window)?.into_iter().rfind(|at| *at < before))
        }
    }

    fn window(text: &str) -> SyncWindow {
        let mut words = text.split_whitespace();
        let kind = words.next().unwrap().to_owned();
        let (schedule, duration) = (words.next().unwrap().to_owned(), words.next().unwrap().to_owned());
        let rest: Vec<&str> = words.collect();
        let has = |word: &str| rest.contains(&word);
        let (manual_sync, sync_overrun) = (has("manual"), has("overrun"));
        let applications = vec!["*".to_owned()];
        SyncWindow { kind, schedule, duration, manual_sync, sync_overrun, applications, ..SyncWindow::default() }
    }

    fn written(window: &SyncWindow) -> json::Json {
        json::Json(serde_json::to_value(window).unwrap())
    }

    /// Returns one character for each hour of the second day: `.` if syncs are allowed, `x` if they are blocked, `m` if
    /// only manual syncs are allowed, and `e` if running syncs may finish.
    fn day(windows: &[&str]) -> String {
        let sync_windows = windows.iter().map(|text| written(&window(text))).collect();
        let project = AppProjectSpec { sync_windows, ..AppProjectSpec::default() };
        let windows = Windows::of(&project, "web", &Destination::default());
        let table = windows.timetable(&Hours, Millis(24 * HOUR), Millis(48 * HOUR), CHANGES_MAX);
        let hour = |hour: u64| match table.at(Millis((24 + hour) * HOUR + 1)) {
            None => '.',
            Some(BlockedPeriod { by_hand: true, .. }) => 'm',
            Some(BlockedPeriod { may_end: true, .. }) => 'e',
            Some(_) => 'x',
        };
        (0..24).map(hour).collect()
    }

    #[test]
    fn windows_block_syncs_as_in_argo_cd() {
        for (windows, expected) in [
            (&[][..], "........................"),
            (&["deny 22 4h"], "xx....................xx"),
            (&["allow 9 2h"], "xxxxxxxxx..xxxxxxxxxxxxx"),
            (&["allow 9 2h manual"], "mmmmmmmmm..mmmmmmmmmmmmm"),
            // An active deny window wins, and an exception applies only if every blocking window permits it.
            (&["allow 9 4h", "deny 10 1h manual"], "xxxxxxxxx.m..xxxxxxxxxxx"),
            (&["deny 1 3h manual", "deny 2 1h"], ".mxm...................."),
            (&["allow 1 1h manual", "allow 3 1h"], "x.x.xxxxxxxxxxxxxxxxxxxx"),
            (&["deny 1 1h overrun", "deny 4 1h"], ".e..x..................."),
            // Overlapping periods are merged.
            (&["deny 1,2,3 90m"], ".xxxx..................."),
            (&["deny 0 240h"], "xxxxxxxxxxxxxxxxxxxxxxxx"),
        ] {
            assert_eq!(day(windows), expected, "{windows:?}");
        }
    }

    #[test]
    fn windows_apply_to_the_applications_they_select() {
        let destination =
            Destination { server: "https://eu".to_owned(), namespace: "shop-1".to_owned(), ..Destination::default() };
        let list = |text: &str| -> Vec<String> { text.split_whitespace().map(str::to_owned).collect() };
        for (applications, namespaces, clusters, and, expected) in [
            ("", "", "", false, false),
            ("", "", "", true, false),
            ("we*", "", "", false, true),
            ("other", "shop-*", "", false, true),
            ("other", "shop-*", "", true, false),
            ("web", "", "https://e?", true, true),
            ("", "", "in-cluster", false, false),
        ] {
            let (applications, namespaces, clusters) = (list(applications), list(namespaces), list(clusters));
            let window = SyncWindow { applications, namespaces, clusters, and_operator: and, ..window("deny 1 1h") };
            let project = AppProjectSpec { sync_windows: vec![written(&window)], ..AppProjectSpec::default() };
            assert_eq!(!Windows::of(&project, "web", &destination).is_empty(), expected, "{window:?}");
        }
    }

    #[test]
    fn the_next_opening_is_known_only_within_the_timetable() {
        let sync_windows = ["deny 1 1h", "deny 2 1h manual", "deny 23 1h"].map(|text| written(&window(text))).to_vec();
        let project = AppProjectSpec { sync_windows, ..AppProjectSpec::default() };
        let windows = Windows::of(&project, "web", &Destination::default());
        let table = windows.timetable(&Hours, Millis(0), Millis(24 * HOUR), CHANGES_MAX);
        assert_eq!(table.opens_at(Millis(HOUR + 5)), Some(Millis(3 * HOUR)));
        assert_eq!(table.opens_at(Millis(5 * HOUR)), Some(Millis(5 * HOUR)));
        assert_eq!(table.opens_at(Millis(23 * HOUR)), None);
        assert_eq!(
            table.at(Millis(24 * HOUR)).map(|closed| closed.by_hand),
            Some(false),
            "syncs are blocked after the timetable ends"
        );

        let sync_windows = vec![written(&window("deny soon 1h"))];
        let project = AppProjectSpec { sync_windows, ..AppProjectSpec::default() };
        let windows = Windows::of(&project, "web", &Destination::default());
        let table = windows.timetable(&Hours, Millis(0), HORIZON, CHANGES_MAX);
        assert!(table.blocked_message(Millis(1)).contains("deny \"soon\""), "{table:?}");
        assert!(table.at(Millis(1)).is_some(), "an invalid window blocks all syncs");
    }
}
