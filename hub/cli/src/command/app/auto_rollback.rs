//! `app wait --rollback-on-failure`: waits for a deployment and rolls it back if it fails, for unattended CI pipelines.

use std::{cell::RefCell, time::Duration};

use anyhow::Result;
use serde_json::Value;
use tokio::time::Instant;
use windlass_protocol::{
    application_status::ApplicationStatus,
    json,
    status::{DRY_RUN, OperationPhase, conditions},
};

use super::{
    app_path,
    diff::blocking_conditions,
    history::{self, Rollback},
    is_operating,
    outcome::sync_failed,
    wait::{self, Wait},
};
use crate::{
    client::Client,
    failure::Failure,
    output::{Document, Output},
    view,
};

/// The exit code when the deployment failed and the Application was rolled back.
const ROLLED_BACK: u8 = 1;
/// The exit code when the deployment failed and there is no earlier deployment to roll back to.
const NO_EARLIER_DEPLOYMENT: u8 = 2;
const TIMED_OUT: u8 = 3;
/// The exit code when the deployment failed before changing the cluster, such as on a render error. No rollback is
/// needed.
const UNCHANGED: u8 = 4;
/// The exit code when the Application's state cannot be determined or the rollback failed.
const UNKNOWN: u8 = 20;

/// The default for `--timeout`, and the time limit for the rollback. A disconnected agent must not block a pipeline
/// forever.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an Application must stay Degraded or Missing before it is rolled back. A single container restart must not
/// trigger a rollback.
const DEGRADED_GRACE: Duration = Duration::from_secs(10);

/// The result of the deployment that the command waited for.
#[derive(Debug)]
enum DeploymentResult {
    Healthy,
    Unchanged(String),
    Failed(String),
    /// The revision is already quarantined, so no further rollback is started. Contains the exit code and the reason.
    Quarantined(u8, String),
}

/// Waits for one Application's deployment and rolls it back if it fails.
pub(super) async fn run(client: &Client, options: Wait, output: &mut Output) -> Result<()> {
    match perform(client, options, output).await {
        Ok(None) => Ok(()),
        Ok(Some(failure)) => Err(failure.into()),
        Err(error) => Err(Failure::with_code(UNKNOWN, format!("{error:#}")).into()),
    }
}

/// Waits and, if necessary, rolls back. Returns the failure to exit with, or `None` if the deployment succeeded.
async fn perform(client: &Client, options: Wait, output: &mut Output) -> Result<Option<Failure>> {
    let keys = options.targets.keys(client).await?;
    let [only] = keys.as_slice() else {
        return Ok(Some(Failure::usage("--rollback-on-failure requires exactly one Application")));
    };
    let name = format!("{}/{}", only.0, only.1);
    let (limit, begun) = (wait::limit(options.timeout).unwrap_or(DEFAULT_TIMEOUT), Instant::now());
    wait::request_refresh(client, &keys, Some(limit), output).await;
    let (verdict, mut degraded, mut looked) = (RefCell::new(None), None, Instant::now());
    let done = |app: Option<&Value>| {
        // After a gap without updates from the hub, the Application may have recovered in between, so restart the
        // timer.
        if std::mem::replace(&mut looked, Instant::now()).elapsed() >= DEGRADED_GRACE {
            degraded = None;
        }
        let app = app.ok_or_else(|| Failure::new("the Application does not exist"))?;
        let found = evaluate_deployment(app, &mut degraded);
        let is_over = found.is_some();
        *verdict.borrow_mut() = found;
        Ok(is_over)
    };
    let left = limit.saturating_sub(Duration::from_secs(begun.elapsed().as_secs()));
    let waited = wait::until(client, keys.clone(), Some(left), output, view::resource_rows, done).await;
    let verdict = verdict.take();
    if let (Ok(()), Some(DeploymentResult::Failed(why))) = (&waited.ended, &verdict) {
        return roll_back(client, &name, why, options.output, output).await.map(Some);
    }
    wait::print(&waited.last, options.output, view::resource_rows, output)?;
    match (waited.ended, verdict) {
        (Err(error), _) if begun.elapsed() >= limit => Ok(Some(Failure::with_code(TIMED_OUT, format!("{error:#}")))),
        (Err(error), _) => Err(error),
        (Ok(()), Some(DeploymentResult::Unchanged(why))) => {
            Ok(Some(Failure::with_code(UNCHANGED, format!("{name}: {why}; nothing was changed"))))
        }
        (Ok(()), Some(DeploymentResult::Quarantined(code, why))) => {
            Ok(Some(Failure::with_code(code, format!("{name}: {why}"))))
        }
        (Ok(()), _) => Ok(None),
    }
}

/// Returns the result of the deployment, or `None` while it is in progress. `degraded` tracks since when the
/// Application has been unhealthy.
fn evaluate_deployment(app: &Value, degraded: &mut Option<Instant>) -> Option<DeploymentResult> {
    if wait::is_refreshing(app) {
        return None;
    }
    if let Some(problems) = wait::render_errors(app) {
        return Some(DeploymentResult::Unchanged(problems));
    }
    // While the hub cannot read Git, the deployed manifests may belong to an older commit.
    if blocking_conditions(app, &[conditions::COMPARISON_ERROR]).next().is_some() || is_operating(app) {
        return None;
    }
    if let Some(held) = blocking_conditions(app, &[conditions::QUARANTINED]).next() {
        return evaluate_quarantined(app, held.message());
    }
    if wait::has_pending_auto_sync(app) {
        return None;
    }
    if let Some(failure) = sync_failed(app) {
        return Some(if has_changed(app) {
            DeploymentResult::Failed(failure)
        } else {
            DeploymentResult::Unchanged(failure)
        });
    }
    let health = view::health(app);
    if !matches!(health, "Degraded" | "Missing") {
        *degraded = None;
        return (view::sync_status(app) == "Synced" && health == "Healthy").then_some(DeploymentResult::Healthy);
    }
    let why = ApplicationStatus::of(app).health().message();
    let why = if why.is_empty() { health.to_owned() } else { format!("{health}: {why}") };
    (degraded.get_or_insert_with(Instant::now).elapsed() >= DEGRADED_GRACE).then_some(DeploymentResult::Failed(why))
}

/// Returns the result for an Application whose latest revision is quarantined, or `None` while its rollback is in
/// progress.
fn evaluate_quarantined(app: &Value, why: &str) -> Option<DeploymentResult> {
    let last = ApplicationStatus::of(app).operation_state().sync_result().revision();
    let is_of_held = last == ApplicationStatus::of(app).sync().revision();
    if is_of_held && view::sync_status(app) == "Synced" {
        return None;
    }
    match sync_failed(app).filter(|_| !is_of_held) {
        Some(failure) => {
            Some(DeploymentResult::Quarantined(UNKNOWN, format!("{why}; the last sync failed: {failure}")))
        }
        None => (view::health(app) == "Healthy").then(|| DeploymentResult::Quarantined(ROLLED_BACK, why.to_owned())),
    }
}

/// Returns whether the failed sync may have changed the cluster, which is not the case if it was rejected or failed in
/// its own dry run.
fn has_changed(app: &Value) -> bool {
    let state = ApplicationStatus::of(app).operation_state();
    state.is_dry_run() || state.phase() == Some(OperationPhase::Failed) && !state.message().contains(DRY_RUN)
}

/// Rolls back to the previous deployment and returns the message and exit code for the command.
async fn roll_back(
    client: &Client,
    name: &str,
    why: &str,
    format: Option<Document>,
    output: &mut Output,
) -> Result<Failure> {
    let path = app_path(&client.qualified(name));
    let app = client.get(&path).await?;
    let Ok(entry) = history::find(&app, None) else {
        return Ok(Failure::with_code(
            NO_EARLIER_DEPLOYMENT,
            format!("{name}: {why}; there is no earlier deployment to roll back to"),
        ));
    };
    let revision = json::text(entry, &["revision"]);
    output.print_message(format!("{name}: {why}; rolling back to {revision}"));
    let back = Rollback::to(name, history::id(entry), DEFAULT_TIMEOUT.as_secs(), format);
    let ended = history::rollback(client, back, output).await;
    let more = ended.as_ref().err().map(|error| format!("; {error:#}")).unwrap_or_default();
    // The rollback also fails if resources of the newer commit still require pruning. That is reported, but the old
    // revision is running.
    let is_back = ended.is_ok() || has_synced_revision(&client.get(&path).await?, revision);
    Ok(if is_back {
        Failure::with_code(ROLLED_BACK, format!("{name}: {why}; rolled back to {revision}{more}"))
    } else {
        Failure::with_code(UNKNOWN, format!("{name}: {why}; the rollback to {revision} did not succeed{more}"))
    })
}

/// Returns whether the last operation successfully synced this revision.
fn has_synced_revision(app: &Value, revision: &str) -> bool {
    let state = ApplicationStatus::of(app).operation_state();
    state.phase() == Some(OperationPhase::Succeeded) && state.sync_result().revision() == revision
}
