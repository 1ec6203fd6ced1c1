//! `airgap status`: shows which file has to be carried next for each air-gapped cluster.

use anyhow::Result;
use clap::Args;
use windlass_airgap::report::{
    AGENT_STOPPED_FACT,
    problems::{self, CREDENTIAL_EXPIRY_FACT},
};
use windlass_formats::{json, time::Millis};
use windlass_model::{
    resource::{ClusterPhase, Kind},
    site::LocalHold,
    views::{ClusterRef, ClusterStatusRef},
};

use crate::{
    client::{Client, Query},
    command::{
        cluster::too_old,
        list::{self, Columns},
        now,
    },
    output::{ListFormat, Output},
    view,
};

#[derive(Args, Debug)]
pub(crate) struct Status {
    /// List only clusters that match this label selector, such as ring=plants
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// List only clusters that need an export
    #[arg(long)]
    needs_export: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table", hide_default_value = true)]
    output: ListFormat,
}

pub(super) async fn run(client: &Client, options: Status, output: &mut Output) -> Result<()> {
    let mut clusters = client.list(Kind::Cluster, None, &Query { selector: options.selector }).await?;
    clusters.retain(|object| {
        let cluster = ClusterRef::new(object);
        cluster.spec().is_air_gapped() && (!options.needs_export || cluster.status().air_gap().needs_export())
    });
    clusters.sort_by_cached_key(list::plain_name);
    let columns = Columns {
        narrow: &["NAME", "STATE", "LAST EXPORT", "LAST REPORT", "MESSAGE"],
        wide: &["DEADLINE", "LABELS", "CREDENTIAL EXPIRES"],
    };
    let now = now();
    list::print(output, options.output, &columns, clusters, list::plain_name, |object| {
        row(ClusterRef::new(object), now)
    })
}

/// Returns the next step of a site's round trip. The web UI shows the same steps.
fn state(status: ClusterStatusRef<'_>) -> &'static str {
    match status.phase() {
        phase if phase == ClusterPhase::Revoked => "Revoked",
        phase if phase == ClusterPhase::Pending => "AwaitsEnrolment",
        _ if status.air_gap().needs_export() => "NeedsExport",
        _ if status.air_gap().awaits_report() => "AwaitsReport",
        _ => "UpToDate",
    }
}

fn row(cluster: ClusterRef<'_>, now: Millis) -> Vec<String> {
    let air_gap = cluster.status().air_gap();
    let age = |time: &str| {
        Millis::parse_rfc3339(time)
            .map_or_else(|| "never".to_owned(), |at| format!("{} ago", now.since(at).human_duration()))
    };
    let hold = LocalHold::of_cluster(cluster.as_json()).map(|hold| hold.message()).unwrap_or_default();
    // A needed export comes first, and replaces the one that a report is awaited for.
    let awaited = if air_gap.needs_export() { air_gap.needs_export_reason() } else { air_gap.awaits_report_reason() };
    let was_stopped = json::at(cluster.as_json(), &["status", "facts", AGENT_STOPPED_FACT]).is_some();
    let stopped = if was_stopped { "the agent was not running, so the last report has older statuses" } else { "" };
    let facts = cluster.status().facts().as_json();
    let problems = problems::of_facts(facts, now).join("; ");
    let too_old = too_old::note(cluster).unwrap_or_default();
    // An empty cell means that the credential never expires, but a too old agent may not report the expiry.
    let expiry = match json::text(facts, &[CREDENTIAL_EXPIRY_FACT]) {
        "" if cluster.too_old_agent().is_some() => "unknown",
        expiry => expiry,
    };
    let messages = [
        too_old.as_str(),
        problems.as_str(),
        air_gap.transit_warning(),
        hold.as_str(),
        stopped,
        air_gap.report_warning(),
        awaited,
        air_gap.problem(),
    ];
    vec![
        cluster.metadata().name().to_owned(),
        state(cluster.status()).to_owned(),
        age(air_gap.last_export_at()),
        age(air_gap.last_report_at()),
        messages.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join("; "),
        air_gap.report_deadline().to_owned(),
        view::labels(cluster.metadata().labels()),
        expiry.to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_needed_export_is_shown_before_an_awaited_report() {
        let cluster = |phase: &str, needs_export: bool, awaits_report: bool| {
            let air_gap = json!({"needsExport": needs_export, "awaitsReport": awaits_report, "lastReportAt": "1970-01-02T00:00:00Z"});
            json!({"metadata": {"name": "plant"}, "status": {"phase": phase, "airGap": air_gap}})
        };
        let cells = row(ClusterRef::new(&cluster("AirGapped", true, true)), Millis::from_secs(10 * 86_400));
        assert_eq!(cells[..4], ["plant", "NeedsExport", "never", "9d ago"]);
        assert_eq!(state(ClusterRef::new(&cluster("AirGapped", false, true)).status()), "AwaitsReport");
        assert_eq!(state(ClusterRef::new(&cluster("AirGapped", false, false)).status()), "UpToDate");
        assert_eq!(state(ClusterRef::new(&cluster("Pending", false, false)).status()), "AwaitsEnrolment");
    }

    #[test]
    fn a_too_old_agent_is_not_shown_with_a_credential_that_never_expires() {
        let expiry = |version: &str| {
            row(
                ClusterRef::new(&json!({"status": {"phase": "AirGapped", "facts": {"agentVersion": version}}})),
                Millis(0),
            )
            .pop()
            .unwrap()
        };
        assert_eq!([expiry("0.2.0"), expiry("0.4.0")], ["unknown", ""]);
    }

    #[test]
    fn the_message_has_the_warning_and_the_reason_for_the_wait() {
        let air_gap = json!({"awaitsReport": true, "awaitsReportReason": "soaking", "reportWarning": "restored"});
        let cluster = json!({"metadata": {"name": "plant"}, "status": {"phase": "AirGapped", "airGap": air_gap}});
        assert_eq!(row(ClusterRef::new(&cluster), Millis(0))[4], "restored; soaking");
    }
}
