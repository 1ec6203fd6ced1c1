//! `airgap import`: sends the reports of air-gapped sites to the hub.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde_json::{Value, json};
use windlass_airgap::report::{REPORT_BYTES_MAX, ReportError, SiteReport, problems};
use windlass_formats::{command, json};
use windlass_model::resource::Kind;

use crate::{
    client::{self, Client},
    command::{cluster::approve::fingerprint, now},
    failure::Failure,
    output::Output,
};

#[derive(Args, Debug)]
pub(crate) struct Import {
    /// Files that `windlass-agent report` wrote
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Fail unless the report is signed by the agent key with this fingerprint; required to enrol an agent
    #[arg(long, value_name = "FINGERPRINT", value_parser = fingerprint)]
    key: Option<String>,
    /// Enrol the report's agent in place of the cluster's current agent, whose reports are then refused
    #[arg(long)]
    replace_agent: bool,
}

/// Imports each file. A refused file does not keep the others from being imported.
pub(super) async fn run(client: &Client, options: &Import, output: &mut Output) -> Result<()> {
    let mut failed = 0_usize;
    for file in &options.files {
        match import(client, file, options).await {
            Ok(message) => output.line(message)?,
            Err(error) if options.files.len() == 1 => {
                return Err(error.context(format!("cannot import {}", file.display())));
            }
            Err(error) => {
                failed += 1;
                output.print_message(format!("cannot import {}: {error:#}", file.display()));
            }
        }
    }
    if failed > 0 {
        return Err(Failure::new(format!("{failed} of {} reports were not imported", options.files.len())).into());
    }
    Ok(())
}

async fn import(client: &Client, file: &Path, options: &Import) -> Result<String> {
    ensure!(!file.is_dir(), "it is a directory; to import an export, run `windlass-agent import` at the site");
    let mut bytes = Vec::new();
    let limit = u64::try_from(REPORT_BYTES_MAX).unwrap_or(u64::MAX).saturating_add(1);
    File::open(file).and_then(|opened| opened.take(limit).read_to_end(&mut bytes)).context("cannot read the file")?;
    let text = String::from_utf8_lossy(&bytes);
    let (report, key) = SiteReport::verify(&text)?;
    if let Some(expected) = &options.key {
        ensure!(key.to_string().starts_with(expected), "the report is signed by the key {key}, not by {expected}");
    }
    let cluster = report.cluster;
    ensure!(
        !cluster.contains(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '.'),
        ReportError::Invalid("cluster")
    );
    let path = format!("{}/report", client::path(Kind::Cluster, None, Some(&cluster)));
    let mut request = json!({"report": text, "replaceAgent": options.replace_agent});
    // The key approves the enrolment of a new agent.
    if options.key.is_some() {
        json::set(&mut request, &["key"], json!(key));
    }
    let answer = client.create(&path, &request).await?;
    let number = report.number;
    let newest = json::at(&answer, &["status", "newestNumber"]).and_then(Value::as_u64).unwrap_or(number);
    let mut message = describe(&answer, &cluster, (number, newest), &key.short());
    message.extend(problems::of_facts(&report.facts, now()).iter().map(|problem| format!("; warning: {problem}")));
    if report.is_agent_running || report.applications.is_empty() {
        return Ok(message);
    }
    Ok(format!("{message}; warning: the agent was not running, so the report has the statuses from before it stopped"))
}

/// Returns the message for the hub's response to a report.
fn describe(answer: &Value, cluster: &str, (number, newest): (u64, u64), key: &str) -> String {
    let outcome = match json::text(answer, &["status", "outcome"]) {
        "Known" if newest == number => {
            format!("cluster {cluster}: report {number} is already imported; nothing changed")
        }
        "Known" => {
            format!("cluster {cluster}: report {number} is older than the imported report {newest}; nothing changed")
        }
        "Enrolled" => format!(
            "cluster {cluster}: enrolled the agent with the key {key}; next, run `{}`",
            command!("windlass airgap export --cluster {} -o DIR", cluster)
        ),
        _ => format!("cluster {cluster}: imported report {number}"),
    };
    match json::text(answer, &["status", "warning"]) {
        "" => outcome,
        warning => format!("{outcome}; warning: {warning}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_from_the_hub_follows_the_outcome() {
        let message = |warning: Value| {
            describe(&json!({"status": {"outcome": "Imported", "warning": warning}}), "plant", (3, 3), "key")
        };
        assert_eq!(message(Value::Null), "cluster plant: imported report 3");
        assert_eq!(message(json!("restored")), "cluster plant: imported report 3; warning: restored");
    }
}
