//! Evaluates the sync windows of projects, following Argo CD's rules.
//!
//! | Active windows | Allowed syncs |
//! |---|---|
//! | a `deny` window | only manual syncs, and only if every active `deny` window has `manualSync` |
//! | none, but `allow` windows exist | only manual syncs, and only if every `allow` window has `manualSync` |
//! | any other case | all |
//!
//! The caller supplies a [`Calendar`], which evaluates cron schedules and time zones.

use serde::Deserialize as _;
use serde_json::Value;
use windlass_protocol::{
    application,
    glob::{self, Dialect},
    json,
    resource::{AppProjectSpec, CONTROL_NAMESPACE, Destination, Kind, SyncWindow},
    rules::{BlockedPeriod, SyncWindowSchedule},
    time::Millis,
};

use crate::state::{ObjectKey, ObjectRecord, State};

/// The kind of window that blocks syncs while it is inactive.
const ALLOW: &str = "allow";
/// The kind of window that blocks syncs while it is active.
const DENY: &str = "deny";

/// How far ahead sync windows are computed. A disconnected agent can follow them for this long.
pub const HORIZON: Millis = Millis::from_secs(7 * 86_400);
/// The maximum number of window openings and closings in a timetable. The timetable ends early if there are more.
pub const CHANGES_MAX: usize = 1_000;
/// The maximum number of active periods that are computed for one window.
const SPANS_MAX: usize = 1_000;

/// An evaluator of the cron schedules and time zones of sync windows.
pub trait Calendar {
    /// Returns the first time after `after` at which the window opens.
    ///
    /// # Errors
    /// Returns a message if the schedule or the time zone is invalid.
    fn next(&self, window: &SyncWindow, after: Millis) -> Result<Option<Millis>, String>;

    /// Returns the last time before `before` at which the window opened.
    ///
    /// # Errors
    /// Returns a message if the schedule or the time zone is invalid.
    fn last(&self, window: &SyncWindow, before: Millis) -> Result<Option<Millis>, String>;
}

/// The sync windows of a project that apply to one Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Windows(Vec<SyncWindow>);

/// The current time and the calendar that are needed to evaluate sync windows.
#[derive(Clone, Copy)]
pub struct Moment<'a> {
    pub calendar: &'a dyn Calendar,
    pub now: Millis,
}

impl std::fmt::Debug for Moment<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Moment").field("now", &self.now).finish_non_exhaustive()
    }
}

/// An invalid sync window. It blocks all syncs of the matching Applications, because its intent is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the project's sync window {kind} {schedule:?} with duration {duration:?} is invalid: {problem}")]
pub struct InvalidWindow {
    kind: String,
    schedule: String,
    duration: String,
    problem: String,
}

impl Windows {
    /// Selects the project's windows that match an Application's name, or the namespace or cluster as written in its
    /// destination.
    #[must_use]
    pub fn of(project: &AppProjectSpec, application: &str, destination: &Destination) -> Self {
        let is_one = |patterns: &[String], texts: &[&str]| {
            let texts = texts.iter().filter(|text| !text.is_empty());
            texts.into_iter().any(|text| patterns.iter().any(|pattern| glob::matches(pattern, text, Dialect::Text)))
        };
        let concerns = |window: &SyncWindow| {
            let selectors = [
                (&window.applications, is_one(&window.applications, &[application])),
                (&window.namespaces, is_one(&window.namespaces, &[&destination.namespace])),
                (&window.clusters, is_one(&window.clusters, &[&destination.name, &destination.server])),
            ];
            let given: Vec<bool> =
                selectors.iter().filter(|(patterns, _)| !patterns.is_empty()).map(|(_, matches)| *matches).collect();
            let all = window.and_operator && !given.is_empty() && given.iter().all(|matches| *matches);
            all || !window.and_operator && given.contains(&true)
        };
        Self(project.sync_windows.iter().map(|window| read(window)).filter(concerns).collect())
    }

    /// Returns whether no sync window applies.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &SyncWindow> {
        self.0.iter()
    }

    /// Returns the periods between `from` and `until` in which syncs are blocked, with at most `changes` boundaries. An
    /// invalid window blocks all syncs.
    #[must_use]
    pub fn timetable(
        &self,
        calendar: &dyn Calendar,
        from: Millis,
        until: Millis,
        changes: usize,
    ) -> SyncWindowSchedule {
        let table = self.try_timetable(calendar, from, until, changes);
        table.unwrap_or_else(|bad| SyncWindowSchedule { problem: bad.to_string(), ..SyncWindowSchedule::default() })
    }

    fn try_timetable(
        &self,
        calendar: &dyn Calendar,
        from: Millis,
        until: Millis,
        changes: usize,
    ) -> Result<SyncWindowSchedule, InvalidWindow> {
        let mut open = Vec::new();
        for window in &self.0 {
            open.push((window, spans(window, calendar, from, until)?));
        }
        let edges = open.iter().flat_map(|(_, spans)| spans.iter().flat_map(|(from, until)| [*from, *until]));
        let mut edges: Vec<Millis> = edges.chain([from, until]).filter(|at| (from..=until).contains(at)).collect();
        edges.sort();
        edges.dedup();
        edges.truncate(changes.max(2));
        let mut closed: Vec<BlockedPeriod> = Vec::new();
        for (from, until) in edges.iter().zip(edges.iter().skip(1)) {
            let is_open = |spans: &[(Millis, Millis)]| spans.iter().any(|(begins, ends)| begins <= from && from < ends);
            let active = open.iter().filter(|(_, spans)| is_open(spans)).map(|(window, _)| *window);
            let Some(holding) = self.blocking_windows(&active.collect::<Vec<_>>()) else { continue };
            let by_hand = holding.iter().all(|window| window.manual_sync);
            let may_end = holding.iter().all(|window| window.sync_overrun);
            match closed.last_mut() {
                Some(last) if last.until == *from && (last.by_hand, last.may_end) == (by_hand, may_end) => {
                    last.until = *until;
                }
                _ => closed.push(BlockedPeriod { from: *from, until: *until, by_hand, may_end }),
            }
        }
        Ok(SyncWindowSchedule { closed, until: edges.last().copied().unwrap_or(until), problem: String::new() })
    }

    /// Returns the windows that block syncs while `active` are open: the active `deny` windows, or all `allow` windows
    /// if none is active. Returns `None` if syncs are allowed.
    fn blocking_windows<'a>(&'a self, active: &[&'a SyncWindow]) -> Option<Vec<&'a SyncWindow>> {
        let of_kind = |windows: &[&'a SyncWindow], kind: &str| -> Vec<&'a SyncWindow> {
            windows.iter().copied().filter(|window| window.kind == kind).collect()
        };
        let denies = of_kind(active, DENY);
        if !denies.is_empty() {
            return Some(denies);
        }
        let allows = of_kind(&self.0.iter().collect::<Vec<_>>(), ALLOW);
        (!allows.is_empty() && of_kind(active, ALLOW).is_empty()).then_some(allows)
    }
}

/// Returns the sync windows that apply to an Application, based on its project and destination.
#[must_use]
pub fn of_application(state: &State, application: &ObjectRecord, name: &str) -> Windows {
    let value = application.value();
    let project = application::project(&value);
    let key = ObjectKey::new(Kind::AppProject, CONTROL_NAMESPACE, project);
    let Some(project) = state.object(&key).filter(|project| has_any(project)) else { return Windows::default() };
    let spec = project.value().get("spec").cloned().unwrap_or_default();
    let Ok(spec) = serde_json::from_value::<AppProjectSpec>(spec) else { return Windows::default() };
    let destination = json::at(&value, &["spec", "destination"]).cloned().unwrap_or_default();
    Windows::of(&spec, name, &serde_json::from_value(destination).unwrap_or_default())
}

/// Returns whether a project may have sync windows. It is a substring search that avoids parsing the object.
#[must_use]
pub fn has_any(project: &ObjectRecord) -> bool {
    project.body.contains("syncWindows")
}

/// Parses a sync window. A malformed window becomes the default value, whose empty kind is later reported as invalid.
#[must_use]
pub fn read(window: &Value) -> SyncWindow {
    let mut window = window.clone();
    if let Some(fields) = window.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    SyncWindow::deserialize(window).unwrap_or_default()
}

/// Returns whether a window is active at the given moment.
///
/// # Errors
/// Returns [`InvalidWindow`] if the window is invalid.
pub fn is_open(window: &SyncWindow, moment: Moment<'_>) -> Result<bool, InvalidWindow> {
    let spans = spans(window, moment.calendar, moment.now, moment.now.plus(Millis(1)))?;
    Ok(spans.iter().any(|(begins, ends)| *begins <= moment.now && moment.now < *ends))
}

/// Returns the periods between `from` and `until` in which a window is active. Overlapping periods are merged.
fn spans(
    window: &SyncWindow,
    calendar: &dyn Calendar,
    from: Millis,
    until: Millis,
) -> Result<Vec<(Millis, Millis)>, InvalidWindow> {
    let bad = |problem: String| InvalidWindow {
        kind: window.kind.clone(),
        schedule: window.schedule.clone(),
        duration: window.duration.clone(),
        problem,
    };
    if ![ALLOW, DENY].contains(&window.kind.as_str()) {
        return Err(bad(format!("kind must be {ALLOW} or {DENY}")));
    }
    let duration = Millis::parse_duration(&window.duration).filter(|duration| duration.0 > 0);
    let duration = duration.ok_or_else(|| bad("duration must be a positive duration such as 1h30m".to_owned()))?;
    let mut spans = Vec::new();
    let mut after = Millis(from.0.saturating_sub(duration.0));
    while spans.len() < SPANS_MAX {
        let Some(begins) = calendar.next(window, after).map_err(bad)?.filter(|begins| *begins < until) else { break };
        let (mut newest, mut ends) = (begins, begins.plus(duration));
        // The window may open again before it closes.
        while ends < until
            && let Some(again) = calendar.last(window, ends).map_err(bad)?.filter(|again| *again > newest)
        {
            (newest, ends) = (again, again.plus(duration));
        }
        spans.push((begins, ends));
        after = Millis(ends.0.saturating_sub(1));
    }
    Ok(spans)
}

#[cfg(test)]
pub(crate) mod tests {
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
