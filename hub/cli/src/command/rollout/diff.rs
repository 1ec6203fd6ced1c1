//! `rollout diff`: shows the changes that an approval would deploy, once for each group of Applications.

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use windlass_formats::{unified, yaml};
use windlass_model::views::{ChangeRef, DiffGroupRef, RolloutDiffRef};

use super::{RolloutName, address, candidates_or_fail, choice::label, no_rollout};
use crate::{
    client::Client,
    command::app::diff::{self, Change, ExitCodes},
    output::{Document, Output, Table, clean},
};

/// The maximum number of Applications to list for each diff, unless `--all` is set.
const LISTED_MAX: usize = 20;

#[derive(Args, Debug)]
pub(crate) struct Diff {
    #[command(flatten)]
    of: RolloutName,
    /// Show the rollout with this commit ID, revision or name, instead of the newest that waits for an approval
    #[arg(long)]
    revision: Option<String>,
    /// List every Application, instead of the first 20 for each diff
    #[arg(long)]
    all: bool,
    /// Print the diff as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
    #[command(flatten)]
    exit: ExitCodes,
}

pub(super) async fn run(client: &Client, options: Diff, output: &mut Output) -> Result<()> {
    let differs = compare(client, &options, output).await.map_err(|error| ExitCodes::failure(&error))?;
    options.exit.finish(differs, output)
}

/// Prints the diff, and returns whether an approval would change anything.
async fn compare(client: &Client, options: &Diff, output: &mut Output) -> Result<bool> {
    let name = &options.of.name;
    let mut candidates = candidates_or_fail(client, name).await?;
    if let Some(revision) = &options.revision {
        candidates = candidates.with_revision(name, revision)?;
    }
    let rollout = candidates.next_to_approve().ok_or_else(|| no_rollout(client, name))?;
    let found = client.get(&format!("{}/diff", address(rollout))).await?;
    let (groups, omitted) = (RolloutDiffRef::of(&found).groups(), RolloutDiffRef::of(&found).omitted());
    let total = groups.iter().map(|group| group.size()).fold(omitted, usize::saturating_add);
    if let Some(format) = options.output {
        output.document(format, &found)?;
    } else if total == 0 {
        output.print_message(clean(&format!("rollout {} has no change left to deploy", label(rollout))));
    } else {
        output.line(clean(&format!("Rollout {} changes {}", label(rollout), applications(total))))?;
        for (number, group) in (1_usize..).zip(&groups) {
            output.line(format!("\nDiff {number} of {}: {}", groups.len(), applications(group.size())))?;
            print_group(*group, if options.all { usize::MAX } else { LISTED_MAX }, output)?;
        }
    }
    warn_incomplete(omitted, &groups, output);
    Ok(total > 0)
}

fn print_group(group: DiffGroupRef<'_>, most: usize, output: &mut Output) -> Result<()> {
    let mut table = Table::new(&["APPLICATION", "STEP", "CLUSTER", "NAMESPACE"]);
    let listed: Vec<_> = group.applications().into_iter().take(most).collect();
    for member in &listed {
        table.row([member.application(), member.step(), member.cluster(), member.namespace()]);
    }
    output.table(&table)?;
    let left = group.size().saturating_sub(listed.len());
    if left > 0 {
        output.line(format!("and {left} more{}", if most < usize::MAX { " (--all)" } else { "" }))?;
    }
    if group.size() > 1 {
        output.line(clean(&format!(
            "These Applications have the same change. The diff uses the resource names and unchanged lines of {} as \
             an example.",
            group.example()
        )))?;
    }
    print_changes(group, "The rollout deletes these Applications.", output)
}

/// Prints the changes of a group's example. `deleted` is the line for Applications that are deleted.
pub(crate) fn print_changes(group: DiffGroupRef<'_>, deleted: &str, output: &mut Output) -> Result<()> {
    let states =
        |change: ChangeRef<'_>| [change.before(), change.after()].map(|side| side.cloned().unwrap_or_default());
    for (title, change) in [("destination", group.destination()), ("spec", group.spec())] {
        let Some(change) = change else { continue };
        let text = |state: Value| if state.is_null() { String::new() } else { yaml::to_yaml(&state) };
        let [before, after] = states(change).map(text);
        if after.is_empty() && title == "destination" {
            output.line(deleted)?;
        }
        output.line(format!("\n===== {title} ======"))?;
        unified::diff(&before, &after).iter().try_for_each(|line| output.diff_line(line))?;
    }
    let changes = group.resources().into_iter().map(|resource| {
        let [before, after] = states(resource);
        Change::between(resource.as_json(), before, after)
    });
    diff::show(&changes.collect::<Vec<_>>(), output)
}

/// Warns about the changes that the hub left out, because an approval deploys them too.
pub(crate) fn warn_incomplete(omitted: usize, groups: &[DiffGroupRef<'_>], output: &mut Output) {
    if omitted > 0 {
        output.print_message(format!(
            "Warning: the diff is too large, so it omits {}; use `windlass app diff` for single Applications",
            applications(omitted)
        ));
    }
    for group in groups.iter().filter(|group| group.omitted_resources() > 0) {
        output.print_message(format!(
            "Warning: the diff is too large, so it omits {} of the changed resources of {}",
            group.omitted_resources(),
            clean(group.example())
        ));
    }
}

fn applications(count: usize) -> String {
    format!("{count} Application{}", if count == 1 { "" } else { "s" })
}
