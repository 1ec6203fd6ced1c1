//! `windlass-agent status`: shows the state of the site without writing a report.

use windlass_airgap::report::problems::expiry_warning;

use crate::{
    clock,
    control::{Client, Request},
    executor::site_commands::ApplicationSummary,
    site::status::SiteSummary,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  # Show the state of all Applications
  windlass-agent status --data ./agent";

const HEADER: [&str; 5] = ["APPLICATION", "SYNC", "HEALTH", "SYNCED TO", "RELEASED"];
/// The length of a commit's full SHA-1, and the length to which the table shortens it.
const COMMIT_CHARS: (usize, usize) = (40, 7);

pub(super) async fn run(control: &mut Client) -> anyhow::Result<String> {
    let SiteSummary { export, hold, problems, applications, credential_expiry } = control.call(Request::Status).await?;
    let mut lines = Vec::from_iter(export.map(|export| format!("Last import: export {export}")));
    lines.extend(hold.map(|hold| format!("Hold: {}", hold.message())));
    lines.extend(problems.iter().map(|problem| format!("Problem: {problem}")));
    lines.extend(credential_expiry.map(|expiry| match expiry_warning(expiry, clock::wall()) {
        Some(warning) => format!("Warning: {warning}"),
        None => format!("Kubernetes credential: valid until {}", expiry.rfc3339()),
    }));
    if applications.is_empty() {
        lines.push("This agent has no Applications.".to_owned());
    } else {
        lines.extend(table(&applications));
    }
    for application in applications.iter().filter(|application| !application.notes.is_empty()) {
        lines.extend([String::new(), format!("{}:", application.name)]);
        lines.extend(notes(application));
    }
    Ok(lines.join("\n"))
}

/// Returns the notes of an Application as indented lines. They quote the cluster, so each must stay on its line.
pub(super) fn notes(application: &ApplicationSummary) -> impl Iterator<Item = String> {
    application.notes.iter().map(|note| format!("  {}", note.replace(char::is_control, " ")))
}

fn table(applications: &[ApplicationSummary]) -> Vec<String> {
    let row = |it: &ApplicationSummary| {
        let (applied, released) = (short(it.applied.as_deref()), short(it.released.as_deref()));
        [it.name.to_string().as_str(), it.sync.as_str(), it.health.as_str(), applied, released].map(str::to_owned)
    };
    let rows: Vec<[String; 5]> =
        std::iter::once(HEADER.map(str::to_owned)).chain(applications.iter().map(row)).collect();
    let mut widths = [0_usize; 5];
    for (column, cell) in rows.iter().flat_map(|row| row.iter().enumerate()) {
        if let Some(width) = widths.get_mut(column) {
            *width = cell.chars().count().max(*width);
        }
    }
    let line = |row: &[String; 5]| {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

fn short(revision: Option<&str>) -> &str {
    let revision = revision.unwrap_or("-");
    let is_commit = revision.len() == COMMIT_CHARS.0 && revision.bytes().all(|byte| byte.is_ascii_hexdigit());
    revision.get(..COMMIT_CHARS.1).filter(|_| is_commit).unwrap_or(revision)
}
