//! `windlass image promote`: waits for the verification, edits the checkout and prints the diff.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use anyhow::{Result, bail, ensure};
use clap::Args;
use serde_json::json;
use tokio::time::Instant;
use windlass_decide::{
    change_plan::PlanRequest,
    rollouts::images::{Image, ImageState, VersionWait},
};
use windlass_formats::unified;

use super::{
    Subject,
    applications::StepApplications,
    checkout::{Checkout, FILE_BYTES_MAX},
    layout::join,
    listed,
    selection::{ApplicationImages, Promotion, Selection, desired_images},
    tags::is_moving,
    trials::{Trials, VersionNotFound},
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
    // The hub accepts no such file, which is usually a tool that a CI job has downloaded.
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
    let before = trials.images();
    let promotions = edit_files(options, candidates, &applications, &mut trials, output).await?;
    let (before, after) = trials.compared_with(before);
    if let Some(effect) = side_effect(&promotions, &before, &after) {
        let files = listed(trials.checkout.edited.keys());
        bail!(
            "no file was written, because a version in {files} is shared or ambiguous: {effect}. Promote the images together, or give each a value of its own"
        );
    }
    warn_before_writing(&promotions, &trials, output);
    if !options.dry_run {
        trials.checkout.write()?;
    }
    print(options, &promotions, &trials.checkout, output)
}

/// Makes the edits, and returns the promotions that they achieve.
///
/// An Application with a version that cannot be edited gets none of its images, and delays no other Application. That is
/// an error only if `--image` names the images, or if no promotion remains.
async fn edit_files(
    options: &Promote,
    mut candidates: Vec<Promotion>,
    applications: &StepApplications,
    trials: &mut Trials<'_>,
    output: &mut Output,
) -> Result<Vec<Promotion>> {
    let failure = |image: &Image| format!("cannot promote {image}, so no file was written");
    let (unedited, mut refusals) = (trials.plan.clone(), Vec::new());
    // Each further pass has fewer candidates.
    let promotions = loop {
        let (mut promotions, mut refused) = (Vec::new(), BTreeSet::new());
        for it in candidates {
            match trials.promote(&it).await {
                Ok(()) => promotions.push(it),
                Err(error) if error.is::<VersionNotFound>() && applications.are_elsewhere(&it.applications) => {
                    let (to, names) = (&it.to, listed(&it.applications));
                    output.print_message(format!(
                        "Warning: {to} is left out. Promote it in a checkout of the repository of {names}."
                    ));
                }
                Err(error) if error.is::<ApiError>() || !options.selection.image.is_empty() => {
                    return Err(error.context(failure(&it.to)));
                }
                Err(error) => {
                    refused.extend(it.applications.iter().cloned());
                    refusals.push((it, error));
                }
            }
        }
        if refused.is_empty() {
            break promotions;
        }
        trials.checkout.edited.clear();
        trials.plan.clone_from(&unedited);
        for it in &mut promotions {
            it.applications.retain(|name| !refused.contains(name));
        }
        promotions.retain(|it| !it.applications.is_empty());
        candidates = promotions;
    };
    let mut refusals = refusals.into_iter();
    let fatal = if promotions.is_empty() { refusals.next() } else { None };
    for (it, error) in refusals {
        let (to, names) = (&it.to, listed(&it.applications));
        output.print_message(format!("Warning: no image is promoted for {names}: cannot promote {to}: {error:#}."));
    }
    match fatal {
        Some((it, error)) => Err(error.context(failure(&it.to))),
        None => Ok(promotions),
    }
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
    let charts = trials.checkout.edited.keys().filter(|path| path.rsplit('/').next() == Some("Chart.yaml"));
    for lock in charts.filter_map(|path| join(path, "../Chart.lock")).filter(|it| trials.checkout.has(it)) {
        output.print_message(format!("Warning: {lock} may be outdated now. Run `helm dependency update` there."));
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

/// Describes the first change of an image that is not one of the promotions. A new chart brings its own images.
pub(super) fn side_effect(
    promotions: &[Promotion],
    before: &ApplicationImages,
    after: &ApplicationImages,
) -> Option<String> {
    before.iter().find_map(|(name, old)| {
        let new = after.get(name)?;
        let own = || promotions.iter().filter(|it| it.applications.contains(name));
        let is_expected =
            |image: &Image| own().any(|it| it.from == *image || it.to == *image || (it.to.chart && !image.chart));
        let other = new.symmetric_difference(old).find(|image| !is_expected(image));
        let missing = own().find(|it| !new.contains(&it.to)).map(|it| format!("{name} would not get {}", it.to));
        other.map(|it| format!("{} would change too in {name}", it.repository)).or(missing)
    })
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
