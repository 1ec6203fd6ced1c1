//! `windlass plan`: shows what merging a branch, or the files in a local checkout, would do to the fleet.

pub(super) mod local;
mod markdown;
mod outline;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use clap::{ArgGroup, Args, ValueEnum};
use http_body_util::{BodyExt as _, Limited};
use serde::Deserialize as _;
use serde_json::{Value, json};
use windlass_decide::change_plan::{ChangePlan, PlanRequest};

use self::outline::Outline;
use crate::{
    args::Global,
    client::{ApiError, Client},
    command::app::diff::{self, Change, ExitCodes},
    forecast::wording::{Line, count},
    output::{Document, Output, clean},
};

const PLANS: &str = "/apis/windlass.io/v1alpha1/plans";
/// The maximum size of a response. It is several times the size that the hub's limits permit.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("change").args(["revision", "local"]).required(true)))]
pub(crate) struct Plan {
    /// URL of the changed Git repository [default: the remote "origin" of the local checkout]
    #[arg(long, value_name = "URL")]
    repo: Option<String>,
    /// Branch, tag, commit or reference that contains the change
    #[arg(long, value_name = "REVISION", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    revision: Option<String>,
    /// Git checkout whose changes to plan, including uncommitted and untracked files
    #[arg(long, value_name = "DIR")]
    local: Option<PathBuf>,
    /// Branch that the change will be merged into [default: the repository's default branch]
    #[arg(long, value_name = "BRANCH")]
    base: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    /// Maximum size of the Markdown output; the default fits a GitHub comment
    #[arg(long, value_name = "BYTES", default_value_t = 65_000, value_parser = clap::value_parser!(u32).range(4_000..))]
    max_bytes: u32,
    #[command(flatten)]
    exit: ExitCodes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Text with unified diffs
    Text,
    /// Markdown for a pull request comment
    Markdown,
    /// JSON for policy tools
    Json,
}

pub(crate) async fn run(global: &Global, options: Plan, output: &mut Output) -> Result<()> {
    let plan = show(global, &options, output).await.map_err(|error| ExitCodes::failure(&error))?;
    if plan.summary.errors > 0 {
        let error = anyhow!("the change causes {}", count(plan.summary.errors, "error"));
        return Err(ExitCodes::failure(&error).into());
    }
    options.exit.finish(plan.summary.may_change(), output)
}

async fn show(global: &Global, options: &Plan, output: &mut Output) -> Result<ChangePlan> {
    let response = request(&Client::new(global).await?, &spec(options)?).await?;
    let plan = parse(&response)?;
    match options.output {
        Format::Json => output.document(Document::Json, &response)?,
        Format::Markdown => output.file(&markdown::render(&plan, usize::try_from(options.max_bytes)?))?,
        Format::Text => print_text(&plan, output)?,
    }
    Ok(plan)
}

pub(super) fn parse(response: &Value) -> Result<ChangePlan> {
    ChangePlan::deserialize(response.get("status").unwrap_or(&Value::Null)).context("cannot read the hub's plan")
}

fn spec(options: &Plan) -> Result<PlanRequest> {
    let directory = options.local.as_deref().unwrap_or_else(|| Path::new("."));
    let mut spec = PlanRequest {
        repo_url: options.repo.clone().map_or_else(|| local::origin_url(directory), Ok)?,
        base: options.base.clone().unwrap_or_default(),
        revision: options.revision.clone().unwrap_or_default(),
        ..PlanRequest::default()
    };
    if options.local.is_some() {
        spec.files = local::changed_files(directory, options.base.as_deref())?;
    }
    Ok(spec)
}

pub(super) async fn request(client: &Client, spec: &PlanRequest) -> Result<Value> {
    let object = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Plan", "spec": spec});
    let body = client.create_stream(PLANS, &object).await.map_err(|error| explain_size(error, spec))?;
    let bytes = client.with_timeout(Limited::new(body, RESPONSE_BYTES_MAX).collect()).await?;
    let bytes = bytes.map_err(|error| anyhow!("cannot receive the plan: {error}"))?.to_bytes();
    serde_json::from_slice(&bytes).context("cannot read the hub's plan")
}

/// Adds the largest uploaded file and the next step to the error for a request that is too large.
fn explain_size(error: ApiError, spec: &PlanRequest) -> anyhow::Error {
    let largest = spec.files.iter().max_by_key(|(_, content)| content.as_ref().map_or(0, String::len));
    match largest {
        Some((path, _)) if matches!(error, ApiError::Refused { code: 413, .. }) => anyhow!(
            "{error}. The largest changed file is {path}: commit and push it separately, or add it to .gitignore"
        ),
        _ => error.into(),
    }
}

fn print_text(plan: &ChangePlan, output: &mut Output) -> Result<()> {
    let plain = |line: &Line| line.render(clean);
    let Outline { subject, verdict, notes, sections, groups } = Outline::of(plan);
    output.line(plain(&subject))?;
    for (group, (title, members)) in plan.groups.iter().zip(&groups) {
        output.line(format!("\n{title}\n  {}", plain(members)))?;
        let changes = group.diffs.iter().map(|it| Change::between(&json!(it.key), it.before.clone(), it.after.clone()));
        diff::show(&changes.collect::<Vec<_>>(), output)?;
    }
    // The most important sections come last, where a terminal shows them.
    for section in sections.iter().rev() {
        output.line(format!("\n{}:", section.title))?;
        section.lines.iter().try_for_each(|line| output.line(format!("  {}", plain(line))))?;
    }
    output.line("")?;
    notes.iter().chain([&verdict]).try_for_each(|line| output.line(line))
}
