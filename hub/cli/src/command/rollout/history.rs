//! `rollout history`: lists finished rollouts and the decisions that were made about them.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use windlass_model::views::RolloutRef;

use super::{choice::is_numbered, of_name, owner_and_applications};
use crate::{
    client::Client,
    command::audit,
    failure::Failure,
    output::{Document, Output, Table},
    view,
};

#[derive(Args, Debug)]
pub(crate) struct History {
    /// ApplicationSet, Application or AppProject, as NAME or NAMESPACE/NAME
    name: String,
    /// Print the finished rollouts as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
    /// Show all recorded decisions, instead of the latest 20
    #[arg(long)]
    all: bool,
}

/// The number of most recent decisions to show, unless `--all` is set.
const DECISIONS_SHOWN: usize = 20;

pub(super) async fn run(client: &Client, options: History, output: &mut Output) -> Result<()> {
    let (namespace, name) = client.qualified(&options.name);
    let mut finished = of_name(client, &namespace, &name).await?;
    let names: BTreeSet<String> = finished.iter().map(view::qualified).collect();
    let owner = |object: &Value| RolloutRef::new(object).spec().owner().qualified();
    let mut owners: BTreeSet<String> = finished.iter().map(owner).collect();
    let own = format!("{namespace}/{name}");
    owners.remove(&own);
    finished.retain(|object| RolloutRef::new(object).is_finished());
    finished.sort_by_cached_key(|object| {
        let rollout = RolloutRef::new(object);
        std::cmp::Reverse((finish_time(rollout), rollout.status().number()))
    });
    if let Some(format) = options.output {
        return output.document(format, &json!(finished));
    }
    let mut decisions = audit::decisions_of_owner(client, &own).await?;
    for owner in owners {
        // Add the decisions about Rollouts of the ApplicationSet or project that include this Application.
        let others = audit::decisions_of_owner(client, &owner).await?.into_iter();
        decisions.extend(others.filter(|link| names.contains(&link.decision.rollout.to_string())));
    }
    decisions.sort_by_key(|link| link.number);
    if finished.is_empty() && decisions.is_empty() {
        let (set, applications) = owner_and_applications(client, &namespace, &name).await?;
        if set.is_none() && applications.is_empty() {
            return Err(Failure::new(format!(
                "no ApplicationSet, Application or AppProject is named {namespace}/{name}"
            ))
            .into());
        }
        output.print_message(format!(
            "{namespace}/{name} has no finished rollout; `windlass rollout list` shows rollouts in progress"
        ));
        return Ok(());
    }
    let mut table = Table::new(&["FINISHED", "NAME", "CAUSE", "REVISION", "PHASE", "DECIDED BY", "WHY"]);
    for rollout in finished.iter().map(RolloutRef::new) {
        table.row([
            finish_time(rollout),
            rollout.qualified_name(),
            rollout.spec().cause().as_str().to_owned(),
            view::brief(rollout.spec().revision()),
            rollout.status().phase().as_str().to_owned(),
            deciders(rollout),
            reason(rollout).to_owned(),
        ]);
    }
    if !finished.is_empty() {
        output.table(&table)?;
    }
    if !finished.is_empty() && !decisions.is_empty() {
        output.line("")?;
    }
    let left = if options.all { 0 } else { decisions.len().saturating_sub(DECISIONS_SHOWN) };
    if !decisions.is_empty() {
        output.table(&audit::table(decisions.iter().skip(left).rev()))?;
    }
    if left > 0 {
        output.line(format!("and {left} older decisions; pass --all to list them"))?;
    }
    Ok(())
}

/// Returns the time at which a Rollout finished, or its creation time if the stored Rollout lacks that time.
fn finish_time(rollout: RolloutRef<'_>) -> String {
    let finished = rollout.status().finished_at();
    let created = rollout.metadata().creation_timestamp();
    if finished.is_empty() { created } else { finished }.to_owned()
}

/// Formats the users who made decisions about a Rollout, such as `admin (approve), ann (promote)`.
fn deciders(rollout: RolloutRef<'_>) -> String {
    let decisions = rollout.status().decisions().into_iter();
    let decisions = decisions.map(|one| format!("{} ({})", one.by(), one.decision()));
    decisions.collect::<Vec<_>>().join(", ")
}

/// Returns why a rollout has ended. The message of a rollout with steps also has commands, which a finished one does not need.
fn reason(rollout: RolloutRef<'_>) -> &str {
    if is_numbered(rollout) { rollout.status().why() } else { rollout.status().message() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_reason_is_shown_whole() {
        let why = "the hook failed: windlass is not installed";
        assert_eq!(reason(RolloutRef::new(&json!({"status": {"number": 1, "why": why, "message": "other"}}))), why);
    }
}
