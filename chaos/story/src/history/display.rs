//! Formats a history for the report of a failure.

use super::{Entry, Event, History, PlantEvent};
use crate::blueprint::{Field, tenant_of};

/// The number of characters to print of a message or of a command's output.
const TEXT_MAX: usize = 300;

impl History {
    /// Returns one line for each event, except those that only concern tenants other than `tenants`. An empty list
    /// selects all tenants.
    pub(crate) fn describe(&self, tenants: &[String]) -> String {
        let is_selected = |tenant: &str| tenants.is_empty() || tenants.iter().any(|it| it == tenant);
        let is_shown = |entry: &&Entry| match &entry.event {
            // The main image of every tenant shows how far a rollout has come.
            Event::Wrote { slot, .. } | Event::Ready { slot, .. } => {
                is_selected(&slot.tenant) || matches!(slot.field, Field::Web | Field::Database)
            }
            Event::Application(name, _) => tenant_of(name).is_none_or(is_selected),
            _ => true,
        };
        self.entries.iter().filter(is_shown).map(|entry| entry.describe() + "\n").collect()
    }
}

impl Entry {
    pub(crate) fn describe(&self) -> String {
        let text = match &self.event {
            Event::Action(kind) => format!("== {kind}"),
            Event::Published(version) => format!("published {:.7}: {}", version.commit, version.summary),
            Event::Began { line, .. } => format!("$ windlass {line}"),
            Event::Ended { code, output, errors } => {
                let code = code.map_or_else(|| "killed".to_owned(), |code| format!("exit {code}"));
                // The CLI prints its error last, after any progress.
                let errors = errors.rfind("error:").and_then(|start| errors.get(start..)).unwrap_or(errors);
                let output = if output.starts_with('{') { "(JSON)" } else { output };
                format!("  {code}: {} {}", shorten(output), shorten(errors))
            }
            Event::Switched(condition, is_on) => format!("{condition:?} {}", if *is_on { "starts" } else { "ends" }),
            Event::Wrote { slot, value, is_sync } => {
                let suffix = if *is_sync { "" } else { " (drift)" };
                format!("    cluster {slot} = {}{suffix}", value.as_deref().unwrap_or("deleted"))
            }
            Event::Ready { slot, image } => format!("    cluster {slot} is ready with {image}"),
            Event::HookRan { slot, image } => format!("    cluster {slot} ran its hook with {image}"),
            Event::SecretArrived(cluster) => format!("    cluster {cluster} has the platform's Secret"),
            Event::Application(name, Some(view)) => format!(
                "    app {name}: {} at {:.7}, {}, sync {}{} {}",
                view.sync,
                view.commit,
                view.health,
                view.operation,
                if view.is_deleting { ", Terminating" } else { "" },
                shorten(&view.conditions.join("; "))
            ),
            Event::Rollout(name, Some(view)) => format!(
                "    rollout {name} (#{}, {:.7}, {}): {} {} {}",
                view.number,
                view.commit,
                view.members.join(" "),
                view.phase,
                view.waiting_for,
                shorten(&view.message)
            ),
            Event::Application(name, None) => format!("    app {name} is gone"),
            Event::Rollout(name, None) => format!("    rollout {name} is gone"),
            Event::Converged => "    converged".to_owned(),
            Event::Restarted(process) => format!("{process} restarts"),
            Event::Restored(restore) if restore.is_revert => "the hubs start from their snapshots".to_owned(),
            Event::Restored(_) => "the hubs start from the backup".to_owned(),
            Event::LostCheckpoint(cluster) => format!("the agent of {cluster} loses its checkpoint"),
            Event::Inspected(state) => format!("    inspected {} objects", state.len()),
            Event::Plant(event) => format!("    plant: {}", event.describe()),
            Event::Noted(text) => text.clone(),
        };
        format!("{:6.1} s  {}", self.time.as_secs_f64(), text.trim_end())
    }
}

impl PlantEvent {
    fn describe(&self) -> String {
        match self {
            // The commands before these events have printed the rest.
            Self::Offered { drive, .. } => format!("drive {} has arrived", drive.number),
            Self::Reported { report, .. } => {
                format!("report {} of agent {} has arrived", report.number, report.site.agent)
            }
            Self::Shown(view) => format!(
                "the hub shows report {}: {} at {:.7}, {}, history {:.7}, conditions {:.7}; {}",
                view.report,
                view.sync,
                view.commit,
                view.health,
                view.deployed.last().map_or("-", String::as_str),
                view.running.first().map_or("-", String::as_str),
                if view.needs_export || view.awaits_report { &view.reason } else { "UpToDate" }
            ),
            _ => format!("{self:?}"),
        }
    }
}

fn shorten(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(TEXT_MAX).collect()
}
