//! `rollout list` and `rollout get`, with optional watching for changes.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use futures::StreamExt as _;
use kube::api::{WatchEvent, WatchParams};
use serde_json::Value;
use windlass_model::{
    resource::Kind,
    views::{ClusterRef, ExplanationRef, MemberReportRef, RolloutRef, WaitingRevisionRef},
};

use super::{candidates_or_fail, explain, labels, mention_others, no_rollout, owner_text};
use crate::{
    client::{Client, Query},
    command::list::{self, Columns, GetOptions, ListOptions},
    follow::{self, Change},
    output::{Document, ListFormat, Output, Table, clean},
    view,
};

const COLUMNS: Columns = Columns {
    narrow: &["NAME", "OWNER", "PHASE", "STEP", "VERIFIED", "CAUSE", "REVISION"],
    wide: &["CREATED", "MANUAL", "SUPERSEDED", "FAILED"],
};

#[derive(Args, Debug)]
pub(crate) struct ListRollouts {
    #[command(flatten)]
    options: ListOptions,
    /// After listing the rollouts, watch them and print a row for each change
    #[arg(short, long)]
    watch: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Get {
    #[command(flatten)]
    options: GetOptions,
    /// Print the rollout as a table row, then watch it and print a row for each change
    #[arg(short, long)]
    watch: bool,
}

pub(super) async fn list(
    client: &Client,
    ListRollouts { options, watch }: ListRollouts,
    output: &mut Output,
) -> Result<()> {
    let mut rollouts = options.fetch(client, Kind::Rollout).await?;
    rollouts.sort_by_cached_key(|object| {
        let rollout = RolloutRef::new(object);
        (rollout.metadata().creation_timestamp().to_owned(), rollout.qualified_name())
    });
    if !watch {
        return list::print(output, options.output, &COLUMNS, rollouts, view::qualified, |object| {
            row(RolloutRef::new(object))
        });
    }
    let which = WatchParams { label_selector: options.selector.clone(), ..WatchParams::default() };
    let namespace = (!options.all_namespaces).then_some(client.namespace());
    changes(client, (namespace, which), rollouts, options.output, output).await
}

pub(super) async fn get(client: &Client, Get { options, watch }: Get, output: &mut Output) -> Result<()> {
    let candidates = candidates_or_fail(client, &options.name).await?;
    let rollout = candidates.current().ok_or_else(|| no_rollout(client, &options.name))?;
    mention_others(&candidates, rollout, output);
    if watch {
        let format = match options.output {
            None => ListFormat::Table,
            Some(Document::Json) => ListFormat::Json,
            Some(Document::Yaml) => ListFormat::Yaml,
        };
        let namespace = rollout.metadata().namespace();
        let name = rollout.metadata().name();
        let which = WatchParams::default().fields(&format!("metadata.name={name}"));
        return changes(client, (Some(namespace), which), vec![rollout.as_json().clone()], format, output).await;
    }
    if let Some(format) = options.output {
        return output.document(format, rollout.as_json());
    }
    page(client, rollout, output).await
}

/// Prints the given Rollouts, then prints each Rollout again when it changes, like `kubectl get --watch`.
async fn changes(
    client: &Client,
    (namespace, which): (Option<&str>, WatchParams),
    rollouts: Vec<Value>,
    format: ListFormat,
    output: &mut Output,
) -> Result<()> {
    let mut table = Table::new(COLUMNS.narrow);
    if format == ListFormat::Wide {
        table = table.columns(COLUMNS.wide);
    }
    let (mut known, mut newest) = (BTreeMap::<String, Value>::new(), BTreeMap::<String, u64>::new());
    for rollout in rollouts.iter().map(RolloutRef::new) {
        newest.insert(rollout.qualified_name(), version(rollout));
        known.insert(rollout.qualified_name(), shown(rollout, format));
        table.row(row(rollout));
    }
    match format {
        ListFormat::Table | ListFormat::Wide => output.table(&table)?,
        ListFormat::Json | ListFormat::Yaml | ListFormat::Name => {
            rollouts.iter().map(RolloutRef::new).try_for_each(|rollout| one(output, format, &mut table, rollout))?;
        }
    }
    output.flush()?;
    // A restarted watch sends every object again, so print only objects that differ from the last output.
    let mut events = follow::changes(client, (Kind::Rollout, namespace), which);
    while let Some(change) = events.next().await {
        let object = match change {
            Change::Event(WatchEvent::Added(object) | WatchEvent::Modified(object)) => object,
            Change::Event(_) => continue,
            Change::Moved(text) => {
                output.print_message(format!("Warning: {text}"));
                continue;
            }
        };
        let rollout = RolloutRef::new(&object);
        // After a failover, the new hub may briefly return older versions.
        let last = newest.entry(rollout.qualified_name()).or_default();
        if version(rollout) < *last {
            continue;
        }
        *last = version(rollout);
        let now = shown(rollout, format);
        // A Rollout has no status immediately after it is created.
        let has_phase = !rollout.status().phase().is_missing();
        if has_phase && known.insert(rollout.qualified_name(), now.clone()) != Some(now) {
            one(output, format, &mut table, rollout)?;
            output.flush()?;
        }
    }
    Ok(())
}

fn version(rollout: RolloutRef<'_>) -> u64 {
    rollout.metadata().resource_version().parse().unwrap_or_default()
}

/// Returns the part of a Rollout that is compared to decide whether a change must be printed in this format.
fn shown(rollout: RolloutRef<'_>, format: ListFormat) -> Value {
    match format {
        ListFormat::Name => Value::Null,
        ListFormat::Table => row(rollout).into_iter().take(COLUMNS.narrow.len()).collect(),
        ListFormat::Wide => row(rollout).into_iter().collect(),
        ListFormat::Json | ListFormat::Yaml => rollout.status().as_json().clone(),
    }
}

fn one(output: &mut Output, format: ListFormat, table: &mut Table, rollout: RolloutRef<'_>) -> Result<()> {
    match format {
        ListFormat::Json => output.document(Document::Json, rollout.as_json()),
        ListFormat::Yaml => {
            output.line("---")?;
            output.document(Document::Yaml, rollout.as_json())
        }
        ListFormat::Name => output.line(rollout.qualified_name()),
        ListFormat::Table | ListFormat::Wide => {
            table.row(row(rollout));
            output.last_row(table)
        }
    }
}

fn row(rollout: RolloutRef<'_>) -> Vec<String> {
    let (spec, status) = (rollout.spec(), rollout.status());
    vec![
        rollout.qualified_name(),
        owner_text(rollout),
        status.phase().to_string(),
        format!("{}/{}", status.step().unwrap_or_default(), status.steps().unwrap_or_default()),
        format!("{}/{}", status.verified().unwrap_or_default(), status.members()),
        spec.cause().to_string(),
        view::brief(spec.revision()),
        rollout.metadata().creation_timestamp().to_owned(),
        status.manual().to_string(),
        status.superseded().to_string(),
        status.failed().len().to_string(),
    ]
}

async fn page(client: &Client, rollout: RolloutRef<'_>, output: &mut Output) -> Result<()> {
    output.field("Name", &rollout.qualified_name())?;
    output.field("Owner", &owner_text(rollout))?;
    output.field("Cause", rollout.spec().cause().as_str())?;
    output.field("Revision", rollout.spec().revision())?;
    output.field("Created", rollout.metadata().creation_timestamp())?;
    let status = rollout.status();
    output.field("Phase", status.phase().as_str())?;
    let name = status.step_name().unwrap_or_default();
    let place = format!("{} of {}", status.step().unwrap_or_default(), status.steps().unwrap_or_default());
    output.field("Step", &if name.is_empty() { place } else { format!("{name} ({place})") })?;
    let message = status.message();
    if !message.is_empty() {
        output.field("Message", message)?;
    }
    output.field("Verified", &format!("{} of {}", status.verified().unwrap_or_default(), status.members()))?;
    output.field("Manual sync", &status.manual().to_string())?;
    output.field("Superseded", &status.superseded().to_string())?;
    let failed = status.failed();
    output.field("Failed", if failed.is_empty() { "<none>" } else { "" })?;
    for name in &failed {
        output.line(format!("- {}", clean(name)))?;
    }
    let exceptions = status.exceptions();
    if !exceptions.is_empty() {
        output.field("Not verified", "")?;
        exceptions.iter().try_for_each(|name| output.line(format!("- {}", clean(name))))?;
    }
    // Without an explanation, the STATE column stays empty.
    let document = explain::find(client, rollout).await?.unwrap_or_default();
    let explanation = ExplanationRef::of(&document);
    explain::warn_unverified_steps(explanation, output);
    if let Some(pipeline) = pipeline(explanation) {
        output.line("")?;
        output.table(&pipeline)?;
    }
    if let Some(evidence) = evidence(rollout) {
        output.line("")?;
        output.table(&evidence)?;
    }
    members(client, rollout, explanation, output).await?;
    super::jobs::print_logs(client, explanation, output).await
}

/// Returns a table of the steps that have passed, with the evidence for each.
fn evidence(rollout: RolloutRef<'_>) -> Option<Table> {
    let (passed, mut table) = (rollout.status().evidence(), Table::new(&["PASSED STEP", "RESULT", "TIME", "EVIDENCE"]));
    for step in &passed {
        table.row([step.step(), step.result(), step.at(), step.summary()].map(str::to_owned));
    }
    if passed.is_empty() { None } else { Some(table) }
}

/// Returns a table of the revisions that run in each step, that are being rolled out to it, and that wait for it.
fn pipeline(explanation: ExplanationRef<'_>) -> Option<Table> {
    let mut table = Table::new(&["STEP", "RUNNING", "IN PROGRESS", "WAITING"]);
    let cell = |parts: Vec<String>| if parts.is_empty() { "-".to_owned() } else { parts.join(", ") };
    let steps = explanation.pipeline();
    for step in &steps {
        let running =
            step.running().into_iter().map(|one| format!("{} ({})", view::brief(one.revision()), one.applications()));
        let rollouts = |has_started: bool| {
            let found = step.rollouts().into_iter().filter(|one| one.has_started() == Some(has_started));
            let describe = |one: WaitingRevisionRef<'_>| {
                let (revision, awaited) = (view::brief(one.revision()), labels::awaited(one.waiting_for()));
                format!("{revision} ({}, waits for {awaited})", one.rollout())
            };
            cell(found.map(describe).collect())
        };
        table.row([step.name().to_owned(), cell(running.collect()), rollouts(true), rollouts(false)]);
    }
    (!steps.is_empty()).then_some(table)
}

/// Prints the Applications of a Rollout, and the checks of its current step.
async fn members(
    client: &Client,
    rollout: RolloutRef<'_>,
    explanation: ExplanationRef<'_>,
    output: &mut Output,
) -> Result<()> {
    let clusters = super::empty_if_forbidden(client.list(Kind::Cluster, None, &Query::default()).await)?;
    let cluster = |uid: &str, explained: MemberReportRef<'_>| {
        let known = clusters.iter().find(|cluster| ClusterRef::new(cluster).metadata().uid() == uid);
        let explained = || Some(labels::cluster(rollout, explained)).filter(|name| !name.is_empty());
        known.map_or_else(|| explained().unwrap_or(uid).to_owned(), list::plain_name)
    };
    let names = rollout.status().step_names();
    let explained: BTreeMap<&str, MemberReportRef<'_>> =
        explanation.members().into_iter().map(|member| (member.application(), member)).collect();
    let mut table = Table::new(&["STEP", "APPLICATION", "CLUSTER", "STATE", "DIGEST", "PREVIOUS"]);
    for (index, step) in rollout.spec().steps().into_iter().enumerate() {
        // Prefer the step names from the policy or ApplicationSet. Positions differ, because a rollout omits empty
        // steps.
        let name = names.get(index).map_or_else(|| index.saturating_add(1).to_string(), |name| (*name).to_owned());
        for member in step.members() {
            let short = |digest: &str| digest.chars().take(19).collect::<String>();
            let application = member.application().qualified();
            let explained = explained.get(application.as_str()).copied().unwrap_or_default();
            table.row([
                name.clone(),
                application,
                cluster(member.cluster(), explained),
                labels::member_state(explained.state()).to_owned(),
                short(member.digest()),
                short(member.previous()),
            ]);
        }
    }
    output.line("")?;
    output.table(&table)?;
    let (checks, _) = explain::checks(explanation, usize::MAX);
    checks.map_or(Ok(()), |checks| {
        output.line("")?;
        output.table(&checks)
    })
}
