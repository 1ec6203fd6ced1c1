//! `rollout watch`: shows the live progress of a rollout until it finishes.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use tokio::time::Instant;
use windlass_formats::time::Millis;
use windlass_model::{
    application_status::{ApplicationStatus, ConditionView},
    older_peers::ConditionCause,
    resource::{MemberProgress, RolloutPhase, StepState},
    status::conditions,
    views::{ExplanationRef, RolloutRef},
};

use super::{
    candidates, candidates_or_fail,
    choice::is_numbered,
    deployment::{SourceReads, Verdict, progress},
    explain,
    goal::{Goal, verdict_for_unaffected},
    no_rollout, owner_and_applications,
};
use crate::{
    client::{ApiError, Client},
    command::{app::wait::is_refreshing, now},
    failure::Failure,
    follow::{RETRY_TIME_MIN, RetryBudget},
    output::{Output, clean},
    view,
};

/// The polling interval. An explanation cannot be watched, because it also changes with time and with other objects.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time to wait for the hub to read a new commit and start its rollout.
const ROLLOUT_START_TIMEOUT: Duration = Duration::from_secs(15);
/// Two reported end times that differ by at most this much are treated as equal. The hubs' logical clock drifts from
/// wall-clock time between ticks.
const SAME_END: Millis = Millis::from_secs(10);
/// The maximum number of Applications to list for each waiting reason.
const SAME_MAX: usize = 3;

#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Name of the rollout, or of an ApplicationSet, Application or AppProject to select its latest rollout; may be
    /// NAMESPACE/NAME
    name: String,
    /// Fail if the rollout has not finished after this many seconds; 0 waits indefinitely
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    timeout: u64,
    #[command(flatten)]
    goal: Goal,
}

/// The maximum number of exceptions that are named.
const EXCEPTIONS_MAX: usize = 20;

/// Follows a rollout until it finishes. Returns `Ok` only if the newest commit [is deployed](super::deployment).
pub(super) async fn run(client: &Client, options: Watch, output: &mut Output) -> Result<()> {
    // Reject stale reads, so that outdated data from a hub without a leader cannot end the watch.
    let client = &client.strict();
    let limit = Some(Duration::from_secs(options.timeout)).filter(|limit| !limit.is_zero());
    let (begun, mut retries) = (Instant::now(), RetryBudget::new(limit.unwrap_or(RETRY_TIME_MIN).min(RETRY_TIME_MIN)));
    let mut watcher = Watcher { named: &options.name, goal: options.goal, ..Watcher::default() };
    loop {
        match Box::pin(watcher.poll(client, output)).await {
            Ok(true) => return Ok(()),
            Ok(false) => retries.reset(),
            Err(error) => match error.downcast_ref() {
                Some(refused) if retries.should_retry(client, refused, output).await => watcher.screen.leave(),
                _ => return Err(error),
            },
        }
        if limit.is_some_and(|limit| begun.elapsed() >= limit) {
            let seconds = options.timeout;
            let message = match (&watcher.cause, &watcher.rollout) {
                (None, Some(rollout)) => {
                    format!(
                        "timed out: rollout {} has not finished after {seconds} s",
                        RolloutRef::new(rollout).qualified_name()
                    )
                }
                (cause, _) => {
                    format!("timed out after {seconds} s: {}", cause.as_deref().unwrap_or("the hub did not respond"))
                }
            };
            return Err(Failure::new(message).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The progress of one watch.
#[derive(Debug, Default)]
struct Watcher<'a> {
    /// The name that the user gave.
    named: &'a str,
    goal: Goal,
    reads: SourceReads,
    /// The Rollout, once the hub has read Git.
    rollout: Option<Value>,
    screen: Screen,
    /// The time at which the Rollout was first seen as finished.
    finished_at: Option<Instant>,
    /// The reason for the current wait, if that is not the rollout.
    cause: Option<String>,
}

impl Watcher<'_> {
    /// Reads the current state, and returns whether the watch has succeeded.
    async fn poll(&mut self, client: &Client, output: &mut Output) -> Result<bool> {
        let (namespace, name) = client.qualified(self.named);
        if self.rollout.is_none() {
            let (owner, applications) = owner_and_applications(client, &namespace, &name).await?;
            if let Some(cause) = self.reads.update(client, (owner.as_ref(), &applications), output).await? {
                return self.wait_for(cause, output);
            }
            (self.rollout, self.cause) = (Some(started(client, self.named).await?), None);
        }
        let object = self.rollout.clone().unwrap_or_default();
        let (rollout, document) = (RolloutRef::new(&object), explain::fetch(client, RolloutRef::new(&object)).await?);
        let explanation = ExplanationRef::of(&document);
        self.screen.show(rollout, explanation, output)?;
        // If the user named a specific Rollout, Git and the newer Rollouts of its owner are ignored.
        let has_owner = rollout.qualified_name() != format!("{namespace}/{name}");
        let phase = explanation.phase();
        if let Some(step) = self.goal.unaffected_step(rollout)
            && explanation.blocked_commit().is_none()
        {
            let (_, applications) = owner_and_applications(client, &namespace, &name).await?;
            let verdict = verdict_for_unaffected(step, &candidates(client, self.named).await?, &applications);
            return self.conclude(verdict, output);
        }
        // A later step may still wait, but one that fails rolls this step back too.
        let has_passed = self.goal.has_step_passed(explanation)?
            && (phase == RolloutPhase::Progressing || phase == RolloutPhase::Paused);
        if !has_passed && !phase.known().is_some_and(RolloutPhase::is_final) && !explanation.is_incomplete() {
            return Ok(false);
        }
        if has_owner && explanation.blocked_commit().is_some() {
            return Err(blocked(rollout, explanation, explanation).into());
        }
        if !has_passed && phase != RolloutPhase::Succeeded {
            let (_, applications) = owner_and_applications(client, &namespace, &name).await?;
            let is_reverted = has_owner && self.reads.is_reverted(rollout, &applications);
            return if is_reverted { Ok(true) } else { Err(Failure::quiet(1).into()) };
        }
        let verdict = match has_owner {
            true => self.verdict_for_owner(client, (rollout, explanation), output).await?,
            false => match self.reads.verdict(rollout, explanation, &[]) {
                // A finished Rollout gains no evidence.
                Verdict::Waiting(cause) => Some(Verdict::Failed(cause)),
                verdict => Some(verdict),
            },
        };
        verdict.map_or(Ok(false), |verdict| self.conclude(verdict, output))
    }

    /// Prints a verdict, and returns whether the watch has succeeded.
    fn conclude(&mut self, verdict: Verdict, output: &mut Output) -> Result<bool> {
        match self.goal.tighten(verdict) {
            Verdict::Waiting(cause) => self.wait_for(cause, output),
            Verdict::Failed(cause) => Err(Failure::new(cause).into()),
            Verdict::Deployed(exceptions) => {
                exceptions
                    .iter()
                    .take(EXCEPTIONS_MAX)
                    .for_each(|it| output.print_message(format!("Not updated: {it}")));
                if exceptions.len() > EXCEPTIONS_MAX {
                    output.print_message(format!("Not updated: {} more", exceptions.len() - EXCEPTIONS_MAX));
                }
                Ok(true)
            }
        }
    }

    /// Checks the newest commit of the owner whose rollout has succeeded. Returns `None` if another rollout may deploy it.
    async fn verdict_for_owner(
        &mut self,
        client: &Client,
        (rollout, explanation): (RolloutRef<'_>, ExplanationRef<'_>),
        output: &mut Output,
    ) -> Result<Option<Verdict>> {
        let all = candidates(client, self.named).await?;
        let (namespace, name) = client.qualified(self.named);
        if let Some(newer) = all.latest().filter(|latest| latest.qualified_name() != rollout.qualified_name()) {
            let document = explain::fetch(client, newer).await?;
            let next = ExplanationRef::of(&document);
            let verdict = self.reads.verdict(rollout, explanation, &[]);
            if self.reads.is_earlier(rollout) || !matches!(verdict, Verdict::Deployed(_)) {
                (self.rollout, self.finished_at, self.cause) = (Some(newer.as_json().clone()), None, None);
                return Ok(None);
            }
            // A pause with an end time is a closed window, which opens without user action.
            if next.phase() == RolloutPhase::Paused && next.wait().until().is_empty() {
                return Err(blocked(rollout, explanation, next).into());
            }
            // The status of the Applications now describes the newer commit.
            return Ok(Some(verdict));
        }
        let (owner, mut applications) = owner_and_applications(client, &namespace, &name).await?;
        self.goal.select(explanation, &mut applications);
        // A newer commit that was waiting for this Rollout to finish is about to start its own.
        if is_newer_starting(explanation, &applications)
            && self.finished_at.get_or_insert_with(Instant::now).elapsed() < ROLLOUT_START_TIMEOUT
        {
            return Ok(None);
        }
        Ok(Some(match self.reads.update(client, (owner.as_ref(), &applications), output).await? {
            Some(cause) => Verdict::Waiting(cause),
            None => self.reads.verdict(rollout, explanation, &applications),
        }))
    }

    /// Prints a cause that has lasted for two polls, once. Returns `Ok(false)`.
    fn wait_for(&mut self, cause: String, output: &mut Output) -> Result<bool> {
        if self.cause.as_ref() == Some(&cause) && self.screen.cause != cause {
            output.print_message(format!("Waiting: {cause}"));
            output.flush()?;
            self.screen.leave();
            self.screen.cause.clone_from(&cause);
        }
        self.cause = Some(cause);
        Ok(false)
    }
}

fn blocked(rollout: RolloutRef<'_>, own: ExplanationRef<'_>, newer: ExplanationRef<'_>) -> Failure {
    let (name, phase) = (rollout.qualified_name(), own.phase());
    Failure::new(format!(
        "rollout {name} is {phase}, but a newer commit is blocked and needs your attention: {}",
        why(newer)
    ))
}

/// The output that was last printed, used to redraw it or to avoid repeating it.
#[derive(Debug, Default)]
struct Screen {
    /// The last status line, without the time at which the current wait ends.
    line: String,
    until: Option<Millis>,
    drawn: usize,
    /// The last cause of a wait for something other than the rollout.
    cause: String,
}

impl Screen {
    fn show(&mut self, rollout: RolloutRef<'_>, explanation: ExplanationRef<'_>, output: &mut Output) -> Result<()> {
        if output.is_live() {
            return output.redraw(&picture(rollout, explanation), &mut self.drawn);
        }
        // Without a terminal, print one line for each change.
        let line = line(&rollout.qualified_name(), explanation);
        let end = explanation.wait().until();
        let (rest, until) = match Millis::parse_rfc3339(end) {
            Some(until) => (line.replace(end, ""), Some(until)),
            None => (line.clone(), None),
        };
        if rest != self.line || !is_same_end(until, self.until) {
            output.line(&line)?;
            output.flush()?;
            (self.line, self.until) = (rest, until);
        }
        Ok(())
    }

    /// Makes the next redraw start on a new line, so that it does not overwrite a warning that was printed in between.
    const fn leave(&mut self) {
        self.drawn = 0;
    }
}

fn is_same_end(one: Option<Millis>, other: Option<Millis>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => one.since(other).max(other.since(one)) <= SAME_END,
        (one, other) => one == other,
    }
}

/// Returns whether a newer commit is about to start a rollout.
fn is_newer_starting(explanation: ExplanationRef<'_>, applications: &[Value]) -> bool {
    explanation.is_newer_starting().unwrap_or_else(|| applications.iter().any(is_rollout_due))
}

/// Returns whether a rollout is about to start for an Application, for a Rollout without steps, which has no
/// `newerStarting`. This excludes unreachable Applications and those that need a manual sync.
fn is_rollout_due(app: &Value) -> bool {
    let is_due = |condition: ConditionView<'_>| {
        condition.kind() == conditions::ROLLOUT_PENDING && condition.cause() != Some(ConditionCause::ManualSync)
    };
    view::health(app) != "Unknown" && ApplicationStatus::of(app).conditions().any(is_due)
}

/// Refreshes an owner's Applications from Git, and waits briefly for the latest commit's Rollout to start.
pub(crate) async fn newest(client: &Client, named: &str, output: &mut Output) -> Result<Value> {
    let (namespace, name) = client.qualified(named);
    let (_, applications) = owner_and_applications(client, &namespace, &name).await?;
    SourceReads::default().update(client, (None, &applications), output).await?;
    started(client, named).await
}

/// Returns the Rollout to watch. If the name is an owner, waits briefly for the latest commit's Rollout to start.
async fn started(client: &Client, named: &str) -> Result<Value> {
    let ((namespace, name), begun) = (client.qualified(named), Instant::now());
    loop {
        // After the hub has read a commit, its rollout takes a moment to start.
        let (_, applications) = owner_and_applications(client, &namespace, &name).await?;
        if applications.is_empty() {
            return latest_or_fail(client, named).await;
        }
        let found = candidates(client, named).await?.latest().map(|rollout| rollout.as_json().clone());
        let is_begun = match found.as_ref().map(RolloutRef::new) {
            // An unfinished rollout can be that of an earlier commit, because several run at once.
            Some(rollout) if is_numbered(rollout) => is_latest(client, named, rollout).await?,
            Some(rollout) if rollout.is_finished() && applications.iter().any(is_rollout_due) => {
                let document = explain::fetch(client, rollout).await;
                document.is_ok_and(|document| ExplanationRef::of(&document).blocked_commit().is_some())
            }
            found => found.is_some(),
        };
        if (!applications.iter().any(is_refreshing) && is_begun) || begun.elapsed() > ROLLOUT_START_TIMEOUT {
            return match found {
                Some(rollout) => Ok(rollout),
                None => latest_or_fail(client, named).await,
            };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether no newer rollout is about to start, or has started since `rollout` was listed.
async fn is_latest(client: &Client, named: &str, rollout: RolloutRef<'_>) -> Result<bool, ApiError> {
    let explanation = explain::find(client, rollout).await?;
    if explanation.is_none_or(|explanation| is_newer_starting(ExplanationRef::of(&explanation), &[])) {
        return Ok(false);
    }
    Ok(candidates(client, named).await?.latest().map(RolloutRef::qualified_name) == Some(rollout.qualified_name()))
}

async fn latest_or_fail(client: &Client, named: &str) -> Result<Value> {
    Ok(candidates_or_fail(client, named).await?.latest().ok_or_else(|| no_rollout(client, named))?.as_json().clone())
}

/// Returns the lines to draw on a terminal: the explanation and a countdown for the current wait.
fn picture(rollout: RolloutRef<'_>, explanation: ExplanationRef<'_>) -> Vec<String> {
    let mut lines = explain::lines(rollout, explanation, SAME_MAX);
    let until = Millis::parse_rfc3339(explanation.wait().until());
    if let Some(left) = until.map(|until| until.since(now())).filter(|left| left.as_secs() > 0) {
        lines.push(String::new());
        lines.push(format!("{} remaining{}", clock(left.as_secs()), next(explanation)));
    }
    lines
}

/// Returns a `, then step NAME` suffix for the next step, or an empty string if there is none.
fn next(explanation: ExplanationRef<'_>) -> String {
    let step = explanation.steps().into_iter().find(|step| step.state() == StepState::Later);
    let Some(step) = step else { return String::new() };
    let gates = if step.gates().is_empty() { String::new() } else { format!(" ({})", clean(step.gates())) };
    format!(", then step {}{gates}", clean(step.name()))
}

/// Formats seconds as `M:SS` or `H:MM:SS`.
fn clock(seconds: u64) -> String {
    let (hours, minutes, seconds) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
    if hours > 0 { format!("{hours}:{minutes:02}:{seconds:02}") } else { format!("{minutes}:{seconds:02}") }
}

/// Returns a one-line summary of a rollout: its phase, step, progress, first failed Application and waiting reason.
fn line(name: &str, explanation: ExplanationRef<'_>) -> String {
    let current = explanation.steps().into_iter().find(|step| step.state() == StepState::Current);
    let step = current.map(|step| format!(", step {}", step.name())).unwrap_or_default();
    let (verified, members) = progress(explanation);
    let mut line = format!("{name} {}{step}, {verified} of {members} verified", explanation.phase());
    let mut failed = explanation.members().into_iter().filter(|member| member.state() == MemberProgress::Failed);
    if let Some(first) = failed.next() {
        let more = failed.count();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        line.push_str(&format!(", {}{more} failed", first.application()));
    }
    let why = why(explanation);
    if !why.is_empty() {
        line.push_str(&format!(": {why}"));
    }
    clean(&line)
}

/// Returns the reason why a rollout is waiting, followed by the commands that resolve it.
fn why(explanation: ExplanationRef<'_>) -> String {
    let commands = explanation.wait().commands().into_iter().filter(|_| !explanation.is_automatic());
    let commands = commands.map(|suggested| match (suggested.command(), suggested.effect()) {
        (command, "") => format!("run `{command}`"),
        (command, effect) => format!("`{command}` {effect}"),
    });
    let why = [Some(explanation.wait().why()), explanation.advice()].into_iter().flatten().collect::<Vec<_>>();
    let parts = [why.join("; "), commands.collect::<Vec<_>>().join(", ")];
    clean(&parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::captured;

    #[test]
    fn a_soak_is_printed_again_only_when_it_restarts() {
        let (mut output, data, _) = captured();
        let (mut screen, rollout) = (Screen::default(), json!({"metadata": {"namespace": "argocd", "name": "r1"}}));
        for second in ["10", "11", "09", "10", "40", "41"] {
            let until = format!("2026-01-01T00:10:{second}Z");
            let why = format!("step canary is healthy and soaks until {until}");
            let explanation = json!({"status": {"phase": "Progressing", "rollout": {"why": why, "until": until}}});
            screen.show(RolloutRef::new(&rollout), ExplanationRef::of(&explanation), &mut output).unwrap();
        }
        let text = data.text();
        let printed: Vec<&str> =
            text.lines().filter_map(|line| line.split_once("until 2026-01-01T00:10:")).map(|it| it.1).collect();
        assert_eq!(printed, ["10Z", "40Z"], "{text}");
    }

    #[test]
    fn the_watch_does_not_wait_for_a_rollout_that_cannot_start() {
        let app = |health: &str, message: &str| json!({"status": {"health": {"status": health}, "conditions": [{"type": "RolloutPending", "message": message}]}});
        assert!(is_rollout_due(&app("Healthy", "commit 1 waits for its rollout to begin")));
        assert!(!is_rollout_due(&app("Unknown", "commit 1 waits for its rollout to begin")));
        assert!(!is_rollout_due(&app("Healthy", "commit 1 waits for a sync by hand: `windlass app sync a`")));
        let (due, typed) = (app("Healthy", "commit 1 waits"), |it: bool| json!({"status": {"newerStarting": it}}));
        assert!(
            !is_newer_starting(ExplanationRef::of(&typed(false)), &[due])
                && is_newer_starting(ExplanationRef::of(&typed(true)), &[])
        );
    }

    #[test]
    fn the_countdown_shows_hours_only_when_needed() {
        assert_eq!([59, 61, 3_909].map(clock), ["0:59", "1:01", "1:05:09"]);
    }
}
