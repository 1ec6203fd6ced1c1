//! `windlass image promote`: waits for the verification, edits the checkout and prints the diff.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;
use tokio::time::Instant;
use windlass_decide::{
    change_plan::PlanRequest,
    rollouts::images::{ImageState, VersionWait},
};
use windlass_formats::unified;

use super::{
    Subject,
    applications::StepApplications,
    checkout::{Checkout, FILE_BYTES_MAX},
    edits::edit_files,
    listed,
    selection::{Promotion, Selection, desired_images},
    tags::is_moving,
    trials::Trials,
};
use crate::{
    client::{ApiError, Client},
    command::plan::local,
    follow::{RETRY_TIME_MIN, RetryBudget},
    output::Output,
};

/// The interval at which `--wait` reads the states of the versions.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub(crate) struct Promote {
    #[command(flatten)]
    subject: Subject,
    #[command(flatten)]
    selection: Selection,
    /// Promote versions even if they are not verified
    #[arg(long, conflicts_with = "wait")]
    force: bool,
    /// Wait until the earlier step has verified or rejected each service's newest version, or a later one
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this many seconds, and fail if nothing can be promoted; 0 waits indefinitely
    #[arg(long, value_name = "SECONDS", default_value_t = 0, requires = "wait")]
    timeout: u64,
    /// Print the diff without writing any file
    #[arg(long)]
    dry_run: bool,
    /// Git checkout to edit
    #[arg(long, value_name = "DIR", default_value = ".")]
    local: PathBuf,
    /// URL of the Git repository [default: the remote "origin" of the checkout]
    #[arg(long, value_name = "URL")]
    repo: Option<String>,
    /// Branch that the target step deploys [default: the repository's default branch]
    #[arg(long, value_name = "BRANCH")]
    base: Option<String>,
}

pub(super) async fn run(client: &Client, options: &Promote, output: &mut Output) -> Result<()> {
    let checkout = Checkout::open(&options.local)?;
    let mut files = local::changed_files(&options.local, options.base.as_deref())?;
    // A larger file is usually a tool that a CI job has downloaded, and every trial would upload it.
    files.retain(|_, base64| base64.as_ref().is_none_or(|it| it.len() / 4 * 3 <= FILE_BYTES_MAX));
    let request = PlanRequest {
        repo_url: options.repo.clone().map_or_else(|| local::origin_url(&options.local), Ok)?,
        base: options.base.clone().unwrap_or_default(),
        files,
        ..PlanRequest::default()
    };
    let applications = refreshed_applications(client, options, &request.repo_url, output).await?;
    let mut trials = Trials::start(client, request, checkout).await?;
    for (name, error) in applications.broken() {
        output.print_message(format!(
            "Warning: the newest commit of {name} is left out, because it cannot be rendered: {error}"
        ));
        trials.left_out.insert(name.clone());
    }
    let candidates = verified_promotions(client, options, &mut trials, output).await?;
    if let Some(warning) = trials.lag_warning().await? {
        output.print_message(warning);
    }
    let is_target = |name: &String| trials.stored.contains_key(name) || trials.left_out.contains(name);
    trials.layout = applications.layout(&trials.checkout, is_target);
    let are_named = !options.selection.image.is_empty();
    let (promotions, failures) = edit_files(candidates, are_named, &applications, &mut trials, output).await?;
    warn_before_writing(&promotions, &trials, output);
    if !options.dry_run {
        trials.checkout.write()?;
    }
    print(options, &promotions, &trials.checkout, output)?;
    ensure!(failures.is_empty(), "the promotion is incomplete:\n{}", failures.join("\n"));
    Ok(())
}

fn warn_before_writing(promotions: &[Promotion], trials: &Trials<'_>, output: &mut Output) {
    if trials.plan.partial && !promotions.is_empty() {
        output.print_message("Warning: Applications that you may not read were not checked for changes.");
    }
    for image in BTreeSet::from_iter(promotions.iter().map(|it| &it.to).filter(|it| is_moving(it))) {
        output.print_message(format!(
            "Warning: {image} has a moving tag, so the target step may get an image that was never verified. Pin a \
             version or a digest in the earlier step."
        ));
    }
}

/// Returns the Applications of both steps, after the hub has read the commits that were just pushed.
async fn refreshed_applications(
    client: &Client,
    options: &Promote,
    repo_url: &str,
    output: &mut Output,
) -> Result<StepApplications> {
    let report = options.subject.report(client).await?;
    let (source, mut steps) = options.selection.steps(&report)?;
    steps.push(source);
    StepApplications::read(client, &steps, repo_url).await?.refresh(client, output).await;
    StepApplications::read(client, &steps, repo_url).await
}

/// Returns the promotions to the newest verified versions, and warns of the newer ones.
async fn verified_promotions(
    client: &Client,
    options: &Promote,
    trials: &mut Trials<'_>,
    output: &mut Output,
) -> Result<Vec<Promotion>> {
    let (began, mut shown, mut retries) = (Instant::now(), String::new(), RetryBudget::new(RETRY_TIME_MIN));
    let mut wait = None;
    let (choice, unchecked) = loop {
        let report = match options.subject.report(client).await {
            Ok(report) => report,
            Err(error) => match error.downcast_ref::<ApiError>() {
                Some(refused) if options.wait && retries.should_retry(client, refused, output).await => continue,
                _ => return Err(error),
            },
        };
        retries.reset();
        let (source, targets) = options.selection.steps(&report)?;
        trials.stored = desired_images(&targets);
        trials.stored.retain(|name, _| !trials.left_out.contains(name));
        let choice = options.selection.choose(&report, &trials.images(), options.force)?;
        let unchecked =
            targets.iter().flat_map(|step| &step.images).filter(|it| it.not_checked && !it.desired_by.is_empty());
        let unchecked = BTreeSet::from_iter(unchecked.map(|it| it.image.repository.clone()));
        let wait = wait.get_or_insert_with(|| VersionWait::begin(&choice));
        let Some(awaited) = wait.remaining(&choice).filter(|_| options.wait) else { break (choice, unchecked) };
        let why = format!("{} {} in step {}", awaited.image, awaited.state.predicate(), source.name);
        let timeout = options.timeout;
        if timeout > 0 && began.elapsed().as_secs() >= timeout {
            ensure!(!choice.promotions.is_empty(), "timed out after {timeout} s: {why}");
            output.print_message(format!("Warning: timed out after {timeout} s: {why}."));
            break (choice, unchecked);
        }
        if why != shown {
            output.print_message(format!("Waiting: {why}."));
            shown = why;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    options.selection.require_named(&choice)?;
    choice.omissions.iter().for_each(|omission| output.print_message(format!("Warning: {omission}")));
    for it in choice.promotions.iter().filter(|it| it.state != ImageState::Verified) {
        output.print_message(format!(
            "Warning: {} {} in step {}.",
            it.to,
            it.state.predicate(),
            options.selection.from
        ));
    }
    if choice.promotions.is_empty() && !unchecked.is_empty() {
        output
            .print_message(format!("Not checked, because no earlier step uses the repository: {}", listed(unchecked)));
    }
    Ok(choice.promotions)
}

fn print(options: &Promote, promotions: &[Promotion], checkout: &Checkout, output: &mut Output) -> Result<()> {
    let diffs = checkout.edited.iter().filter_map(|(path, new)| {
        let header = vec![format!("--- a/{path}"), format!("+++ b/{path}")];
        Some((path, [header, unified::diff(checkout.original.get(path)?, new)].concat()))
    });
    if let Some(format) = options.subject.output {
        let files = Vec::from_iter(diffs.map(|(path, lines)| json!({"path": path, "diff": lines.join("\n") + "\n"})));
        return output.document(format, &json!({"dryRun": options.dry_run, "promotions": promotions, "files": files}));
    }
    diffs.flat_map(|(_, lines)| lines).try_for_each(|line| output.diff_line(&line))?;
    output.flush()?;
    for Promotion { from, to, applications, .. } in promotions {
        let note = if options.dry_run { " (dry run)" } else { "" };
        output.print_message(format!("{from} -> {} for {}{note}", to.version(), listed(applications)));
    }
    if promotions.is_empty() {
        output.print_message(format!("Nothing to promote from step {}. No file was changed.", options.selection.from));
    }
    Ok(())
}
