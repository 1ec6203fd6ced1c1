//! The summary of a report, for the user who writes it and for whoever must clear the file.

use windlass_formats::{json, time::Millis};
use windlass_model::{ids::Digest, status::OperationPhase};
use windlass_protocol::{message::Receipt, site_status::SiteStatus};

use super::{SiteReport, problems};

/// The number of the newest actions that the summary shows.
const SHOWN_ACTIONS_MAX: usize = 5;

impl SiteReport {
    /// Returns a few lines that describe the report. `key` is the fingerprint of the agent's key.
    #[must_use]
    pub fn summary(&self, key: &Digest) -> String {
        let mut lines = vec![
            format!("Report {} of cluster {}, written at {}", self.number, self.cluster, self.created_at.rfc3339()),
            format!("Agent key: {key}"),
        ];
        if self.cluster_uid.is_none() {
            lines.push("The agent requests enrolment.".to_owned());
            if !self.is_agent_running {
                lines.push(
                    "No agent is running with this data directory. Start the agent with the same --data.".to_owned(),
                );
            }
        } else {
            let (blobs, layers) = (self.inventory.blobs.len(), self.inventory.layers.len());
            lines.push(format!("Desired state: generation {}; {blobs} blobs, {layers} image layers", self.generation));
            if !self.is_agent_running {
                lines.push("The agent is not running, so these are the statuses that it saw last.".to_owned());
            }
        }
        if json::at(&self.facts, &[windlass_model::site::LOCAL_HOLD]).is_some() {
            lines.push("Updates are on hold at the site.".to_owned());
        }
        lines.extend(problems::of_facts(&self.facts, self.created_at).iter().map(|it| format!("Warning: {it}")));
        lines.extend(self.applications.iter().filter_map(describe));
        let latest = self.actions.iter().skip(self.actions.len().saturating_sub(SHOWN_ACTIONS_MAX));
        lines.extend(latest.map(|action| format!("Action at the site: {} {}", action.kind.verb(), action.detail())));
        // Messages come from the cluster, and must not start a line of their own or control a terminal.
        lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
    }
}

fn describe(status: &SiteStatus) -> Option<String> {
    let receipt = match &status.current {
        Receipt::V1(receipt) | Receipt::V2(receipt, _) => receipt,
        Receipt::Ended { application, kept, .. } if kept.is_empty() => return Some(format!("{application}: deleted")),
        Receipt::Ended { application, kept, .. } => return Some(format!("{application}: deleted, except for {kept}")),
        Receipt::EndFailed { application, message, .. } => {
            return Some(format!("{application}: the deletion fails: {message}"));
        }
        Receipt::Orphaned { application, .. } => return Some(format!("{application}: no longer listed by the hub")),
        Receipt::Checked { .. } => return None,
    };
    let healthy_for = status.evidence.as_ref().map(|evidence| evidence.healthy_for).filter(|time| *time > Millis(0));
    let duration = healthy_for.map(|time| format!(" for {}", time.human_duration())).unwrap_or_default();
    let unfinished = receipt.operation.as_ref().filter(|operation| operation.phase != OperationPhase::Succeeded);
    let message = match unfinished {
        Some(operation) => format!(" (sync {}: {})", operation.phase.as_str(), operation.message),
        None if receipt.message.is_empty() => String::new(),
        None => format!(" ({})", receipt.message),
    };
    Some(format!("{}: {}, {}{duration}{message}", receipt.application, receipt.sync.as_str(), receipt.health.as_str()))
}
