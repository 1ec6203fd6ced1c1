//! `windlass image`: shows the versions of images in each rollout step, and promotes them to the next step.

mod applications;
mod chart_lock;
mod checkout;
mod comments;
mod edits;
mod layout;
mod overrides;
mod promote;
mod selection;
mod tags;
#[cfg(test)]
mod tests;
mod trials;
mod yaml_edit;

use std::{cmp::Reverse, collections::BTreeSet};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use serde::Deserialize as _;
use serde_json::{Value, json};
use windlass_decide::rollouts::images::{ImageReport, StepImage, StepImages};
use windlass_formats::percent;

use crate::{
    client::{ApiError, Client},
    output::{Document, Output, Table},
};

const IMAGES: &str = "/apis/windlass.io/v1alpha1/images";
/// The maximum number of entries of a list in a table cell or a message.
const LISTED_MAX: usize = 3;
/// The length to which a table shortens a digest: `sha256:` and twelve digits.
const DIGEST_CHARS: usize = 19;

#[derive(Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// List the versions of each image and chart by rollout step
    ///
    /// Each version is followed by its state in the step, and by the number of clusters that run it.
    #[command(visible_alias = "ls")]
    List(Subject),
    /// Edit a checkout so that the next step gets the versions that a step has verified
    ///
    /// Each service gets its newest verified version. A version that the next step has rolled back or reverted is left
    /// out, and a hotfix stays, unless you name the new version with --image.
    ///
    /// The hub renders the edited files, which needs the permission `applications, plan`. A version is left out if its
    /// edit would change another Application or image. The command prints the diff, and does not commit.
    Promote(promote::Promote),
}

#[derive(Args, Debug)]
pub(crate) struct Subject {
    /// Name of an ApplicationSet, or else of a project; may be NAMESPACE/NAME
    name: String,
    /// Treat NAME as a project, even if an ApplicationSet has that name
    #[arg(long)]
    project: bool,
    /// Print the result as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

impl Subject {
    async fn report(&self, client: &Client) -> Result<ImageReport> {
        let (namespace, name) = client.qualified(&self.name);
        let set = format!("{IMAGES}?applicationSet={}", percent::encode(&format!("{namespace}/{name}")));
        let project = format!("{IMAGES}?project={}", percent::encode(&name));
        let response = match client.get(if self.project { &project } else { &set }).await {
            Err(ApiError::NotFound { .. }) if !self.project => client.get(&project).await,
            other => other,
        };
        ImageReport::deserialize(response?.get("status").unwrap_or(&Value::Null))
            .context("cannot read the hub's images")
    }
}

pub(crate) async fn run(client: &Client, command: ImageCommand, output: &mut Output) -> Result<()> {
    let subject = match command {
        ImageCommand::Promote(options) => return Box::pin(promote::run(&client.strict(), &options, output)).await,
        ImageCommand::List(subject) => subject,
    };
    let report = subject.report(client).await?;
    if let Some(format) = subject.output {
        return output.document(format, &json!(report));
    }
    let all = report.steps.iter().flat_map(current);
    let rows: BTreeSet<(bool, &String)> = all.map(|it| (it.image.chart, &it.image.repository)).collect();
    if rows.is_empty() {
        output.print_message("No images found.");
        return Ok(());
    }
    let mut table = Table::new(&["IMAGE"]).columns(&Vec::from_iter(report.steps.iter().map(|it| it.name.as_str())));
    for (chart, repository) in rows {
        let cells = report.steps.iter().map(|step| {
            cell(current(step).filter(|it| it.image.chart == chart && it.image.repository == *repository).collect())
        });
        table.row([format!("{repository}{}", if chart { " (chart)" } else { "" })].into_iter().chain(cells));
    }
    output.table(&table)
}

/// Returns the versions that a step runs or that Git specifies for it.
fn current(step: &StepImages) -> impl Iterator<Item = &StepImage> {
    step.images.iter().filter(|it| it.clusters > 0 || !it.desired_by.is_empty())
}

fn cell(mut versions: Vec<&StepImage>) -> String {
    if versions.is_empty() {
        return "-".to_owned();
    }
    versions.sort_by_key(|it| Reverse((it.state, it.clusters)));
    listed(versions.into_iter().map(|it| {
        let mut image = it.image.clone();
        image.digest = image.digest.chars().take(DIGEST_CHARS).collect();
        let state = if it.starting { "Starting".to_owned() } else { format!("{:?}", it.state) };
        let notes = [(it.not_run, ", not run"), (it.not_checked, ", not checked"), (it.hotfix, ", hotfix")];
        let notes = String::from_iter(notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)));
        format!("{} {state} ({}{notes})", image.version(), it.clusters)
    }))
}

/// Joins the first items, and counts the others.
fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = items.into_iter();
    let first = Vec::from_iter(items.by_ref().take(LISTED_MAX).map(|it| it.to_string())).join(", ");
    match items.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
