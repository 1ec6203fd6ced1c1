//! The events of the air-gapped site, and the state that the site and the hub must be in after them.

use serde_json::Value;

use super::{Event, History};
use crate::{
    blueprint::BROKEN,
    views::{items, number, text},
};

/// A commit of the site's Application. No two have the same image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) commit: String,
    pub(crate) image: String,
}

impl Release {
    /// Returns the health that the release settles at.
    pub(crate) fn health(&self) -> &'static str {
        if self.image.ends_with(BROKEN) { "Degraded" } else { "Healthy" }
    }
}

/// Everything that users have declared for the site. Keys and root certificates are identified by the number of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Desired {
    pub(crate) release: Release,
    /// The last rollback that a user has requested at the hub, with a number that is unique to the request.
    pub(crate) requested: Option<(u64, Release)>,
    pub(crate) group_keys: usize,
    pub(crate) project_keys: usize,
    pub(crate) roots: usize,
}

/// An export. Agents are numbered in the order of their installation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Drive {
    pub(crate) number: usize,
    pub(crate) agent: usize,
    pub(crate) desired: Desired,
}

/// A report, with the state that the site had settled in when its agent wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SiteReport {
    pub(crate) number: u64,
    pub(crate) site: SiteState,
}

/// The state that the site must be in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SiteState {
    pub(crate) agent: usize,
    /// The newest drive that the agent has imported.
    pub(crate) drive: Option<Drive>,
    /// The release that a rollback at the site has restored.
    pub(crate) restored: Option<Release>,
    /// Whether the agent was killed after its last deployment. It stores its list of syncs only once a second.
    pub(crate) was_killed: bool,
}

impl SiteState {
    pub(crate) fn desired(&self) -> Option<&Desired> {
        self.drive.as_ref().map(|drive| &drive.desired)
    }

    pub(crate) fn running(&self) -> Option<&Release> {
        self.restored.as_ref().or_else(|| self.desired().map(|desired| &desired.release))
    }

    /// Returns whether the drive is for this agent, and newer than all that it has imported.
    pub(crate) fn must_accept(&self, drive: &Drive) -> bool {
        drive.agent == self.agent && self.drive.as_ref().is_none_or(|own| own.number < drive.number)
    }

    /// Returns the state after an import of `drive`.
    pub(crate) fn with(&self, drive: &Drive) -> Self {
        let is_same_release = self.desired().is_some_and(|old| old.release == drive.desired.release);
        let restored = self.restored.clone().filter(|_| is_same_release);
        Self { drive: Some(drive.clone()), restored, ..self.clone() }
    }
}

/// The hub's view of the site and of its Application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SiteView {
    pub(crate) needs_export: bool,
    pub(crate) awaits_report: bool,
    pub(crate) reason: String,
    pub(crate) report: u64,
    pub(crate) sync: String,
    pub(crate) health: String,
    /// The commit that the sync status refers to.
    pub(crate) commit: String,
    /// The commits that conditions name as running at the site in place of the released one.
    pub(crate) running: Vec<String>,
    /// The commits in the Application's history, oldest first.
    pub(crate) deployed: Vec<String>,
}

impl SiteView {
    pub(crate) fn of(cluster: &Value, application: &Value) -> Self {
        let air_gap = cluster.pointer("/status/airGap").unwrap_or(&Value::Null);
        let is_set = |name| air_gap.get(name) == Some(&Value::Bool(true));
        let field = |pointer| text(application, pointer).to_owned();
        let running = |condition: &Value| {
            let message = text(condition, "/message");
            let (_, rest) =
                message.split_once("running revision ").or_else(|| message.split_once("rolled back to "))?;
            Some(rest.chars().take_while(char::is_ascii_hexdigit).collect::<String>()).filter(|it| !it.is_empty())
        };
        Self {
            needs_export: is_set("needsExport"),
            awaits_report: is_set("awaitsReport"),
            reason: text(air_gap, if is_set("needsExport") { "/needsExportReason" } else { "/awaitsReportReason" })
                .to_owned(),
            report: number(air_gap, "/reportNumber"),
            sync: field("/status/sync/status"),
            health: field("/status/health/status"),
            commit: field("/status/sync/revision"),
            running: items(application, "/status/conditions").iter().filter_map(running).collect(),
            deployed: items(application, "/status/history").iter().map(|it| text(it, "/revision").to_owned()).collect(),
        }
    }
}

/// One observation. A command's event precedes the writes that it causes, and the site settles before the next command.
#[derive(Clone, Debug)]
pub(crate) enum PlantEvent {
    /// The hub has accepted a change.
    Declared(Desired),
    Exported(Drive),
    /// The site has run a dry run and an import. Each has its output if it succeeded.
    Offered {
        drive: Drive,
        preview: Option<String>,
        result: Option<String>,
    },
    /// A user at the site has restored a release, or has cancelled that.
    RolledBack(Option<Release>),
    /// The agent is about to be killed and started again.
    Killed,
    /// The site has a new agent and an empty cluster.
    Reinstalled,
    /// The image in the cluster has changed. `None` is a deleted Deployment.
    Wrote(Option<String>),
    /// The site did not reach its state by the deadline, and has this output of `windlass-agent status`.
    Stalled(String),
    /// The hub has run an import of a report.
    Reported {
        report: SiteReport,
        is_accepted: bool,
    },
    Shown(SiteView),
}

impl From<PlantEvent> for Event {
    fn from(event: PlantEvent) -> Self {
        Self::Plant(Box::new(event))
    }
}

/// The result of a series of events.
#[derive(Clone, Debug, Default)]
pub(crate) struct PlantState {
    pub(crate) desired: Desired,
    pub(crate) site: SiteState,
    /// The target of a requested rollback that the last drive has brought. It may precede a newer release in that drive.
    pub(crate) detour: Option<Release>,
    /// The newest export.
    pub(crate) exported: Option<Drive>,
    /// The newest report of the newest agent that the hub has imported.
    pub(crate) reported: Option<SiteReport>,
    pub(crate) shown: SiteView,
}

impl PlantState {
    /// Returns whether the report is of a newer agent than the hub knows, or a newer one of the same agent.
    pub(crate) fn is_news(&self, report: &SiteReport) -> bool {
        self.reported.as_ref().is_none_or(|known| (known.site.agent, known.number) < (report.site.agent, report.number))
    }

    fn apply(&mut self, event: &PlantEvent) {
        match event {
            PlantEvent::Declared(desired) => self.desired = desired.clone(),
            PlantEvent::Exported(drive) => self.exported = Some(drive.clone()),
            PlantEvent::Offered { drive, result: Some(_), .. } if self.site.must_accept(drive) => {
                let known = self.site.desired().and_then(|it| it.requested.as_ref());
                self.detour = drive.desired.requested.clone().filter(|it| Some(it) != known).map(|(_, target)| target);
                self.site = self.site.with(drive);
            }
            PlantEvent::Wrote(_) => (self.detour, self.site.was_killed) = (None, false),
            PlantEvent::Killed => self.site.was_killed = true,
            PlantEvent::RolledBack(release) => self.site.restored.clone_from(release),
            PlantEvent::Reinstalled => self.site = SiteState { agent: self.site.agent + 1, ..SiteState::default() },
            PlantEvent::Reported { report, is_accepted: true } if self.is_news(report) => {
                self.reported = Some(report.clone());
            }
            PlantEvent::Shown(view) => self.shown = view.clone(),
            _ => {}
        }
    }
}

impl History {
    pub(crate) fn plant_events(&self) -> impl Iterator<Item = &PlantEvent> {
        self.entries.iter().filter_map(|entry| match &entry.event {
            Event::Plant(event) => Some(&**event),
            _ => None,
        })
    }

    /// Returns the state after all events.
    pub(crate) fn plant(&self) -> PlantState {
        let mut state = PlantState::default();
        self.plant_events().for_each(|event| state.apply(event));
        state
    }

    /// Returns the first result of `check`, which gets each event with the state before it.
    pub(crate) fn find_at_plant<T>(&self, check: impl Fn(&PlantState, &PlantEvent) -> Option<T>) -> Option<T> {
        let mut state = PlantState::default();
        self.plant_events().find_map(|event| {
            let found = check(&state, event);
            state.apply(event);
            found
        })
    }
}
