//! `migrate check`: prints which objects of an Argo CD installation work with Windlass. It writes to no server.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::Result;
use clap::Args;
use serde_json::json;
use windlass_migrate::findings::{self, ObjectReport, Support};

use super::live::ArgoCdFlags;
use crate::{
    args::Global,
    failure::Failure,
    output::{Colour, Document, Output, clean},
};

/// The exit code of a check that could not run. Code 1 means that something is unsupported.
const NOT_CHECKED: u8 = 20;

#[derive(Args, Debug)]
pub(crate) struct Check {
    /// File that `argocd admin export` wrote, or - for standard input [default: read the running Argo CD]
    #[arg(value_name = "FILE", conflicts_with_all = ["argocd_context", "argocd_kubeconfig"])]
    file: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Document>,
    /// Fetch and render Helm charts with Argo CD's credentials, and list those that need HelmLifecycle=true
    #[arg(long)]
    render_charts: bool,
    #[command(flatten)]
    argocd: ArgoCdFlags,
}

pub(super) async fn run(global: &Global, options: &Check, output: &mut Output) -> Result<()> {
    let installation = super::read(global, options.file.as_deref(), &options.argocd, output).await;
    let mut installation = installation.map_err(|error| Failure::with_code(NOT_CHECKED, format!("{error:#}")))?;
    installation.assume_argo_cd();
    let charts =
        if options.render_charts { Box::pin(super::charts::check(&installation)).await } else { Ok(BTreeMap::new()) };
    let charts = charts.map_err(|error| Failure::with_code(NOT_CHECKED, format!("{error:#}")))?;
    let mut reports = findings::assess_with(&installation, &charts);
    // The objects that need attention come last, where a terminal shows them.
    reports.sort_by_key(|report| report.result);
    let count = |result| reports.iter().filter(|report| report.result == result).count();
    let [works, actions, unsupported] = [Support::Works, Support::NeedsAction, Support::Unsupported].map(count);
    match options.output {
        Some(format) => output.document(format, &json!({ "objects": reports }))?,
        None => reports.iter().try_for_each(|report| print(report, output))?,
    }
    output.flush()?;
    let unrendered = reports.iter().filter(|it| it.result == Support::Works && it.is_unrendered).count();
    if reports.iter().any(|report| report.is_unrendered) {
        output.print_message(
            "This check renders only Helm charts, and only with --render-charts. To check the manifests, run `windlass lint` in each \
             repository, and `windlass migrate compare` after the import.",
        );
    }
    let works = works - unrendered;
    output.print_message(format!(
        "works: {works}, needs action: {actions}, unsupported: {unsupported}, not rendered: {unrendered}"
    ));
    if unsupported > 0 { Err(Failure::quiet(1).into()) } else { Ok(()) }
}

fn print(report: &ObjectReport, output: &mut Output) -> Result<()> {
    let (word, colour) = match report.result {
        Support::Works if report.is_unrendered => ("not rendered", Colour::Yellow),
        Support::Works => ("works", Colour::Green),
        Support::NeedsAction => ("needs action", Colour::Yellow),
        Support::Unsupported => ("unsupported", Colour::Red),
    };
    let word = output.tint(&format!("{word:<12}"), colour);
    output.coloured_line(format!("{word}  {} {}", clean(&report.kind), clean(&report.name)))?;
    for finding in &report.findings {
        let word = match finding.result {
            Support::Works => "note",
            Support::NeedsAction => "action",
            Support::Unsupported => "unsupported",
        };
        output.line(format!("{:16}{word}: {}", "", clean(&finding.message)))?;
    }
    for resource in &report.not_in_git {
        output.line(format!("{:16}not in Git: {}", "", clean(&resource.to_string())))?;
    }
    Ok(())
}
