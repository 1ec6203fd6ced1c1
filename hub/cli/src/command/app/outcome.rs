//! Waits for requested sync operations and turns their results into messages and an exit code.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;
use serde_json::Value;
use tokio::time::Instant;
use windlass_protocol::{
    application_status::{ApplicationStatus, SyncResultView},
    json,
    older_peers::ConditionCause,
    status::PruneSkipReason,
};

use super::{
    is_operating, key,
    wait::{WaitResult, limit, print, until},
};
use crate::{
    client::Client,
    failure::Failure,
    follow::Key,
    output::{Document, Output},
    view,
};

/// Waits for the requested operations, prints their results, and fails unless all of them succeeded.
///
/// `again` starts the advice to repeat the command with a prune flag, such as "sync again with". It is `None` for
/// partial syncs and dry runs.
pub(super) async fn follow(
    client: &Client,
    mut before: BTreeMap<Key, OperationTracker>,
    timeout: u64,
    format: Option<Document>,
    again: Option<&str>,
    output: &mut Output,
) -> Result<()> {
    let keys: Vec<Key> = before.keys().cloned().collect();
    let asked = before.clone();
    let rows = |app: &Value| {
        let is_ours = asked.get(&key(app)).is_some_and(|before| before.has_new_results(app));
        if is_ours { view::operation_rows(app) } else { Vec::new() }
    };
    let done = |app: Option<&Value>| match app {
        None => Err(Failure::new("the Application was deleted during the sync")),
        Some(app) => Ok(before
            .get_mut(&key(app))
            .is_some_and(|before| before.is_done(app) && (again.is_none() || before.is_settled(app)))),
    };
    let WaitResult { last, ended } = until(client, keys, limit(timeout), output, rows, done).await;
    print(&last, format, view::operation_rows, output)?;
    ended?;
    last.values().flatten().filter_map(protected_resources_notice).for_each(|line| output.print_message(line));
    let overtaken = last.iter().filter(|(key, app)| {
        let before = before.get(*key);
        app.as_ref().zip(before).is_some_and(|(app, before)| before.is_superseded(app))
    });
    let overtaken: BTreeSet<&Key> = overtaken.map(|(key, _)| key).collect();
    check_results(last.values().flatten(), &overtaken, again)
}

/// Tracks one requested operation. It records the Application's operation state before the request, to tell the new
/// operation from older ones.
#[derive(Clone, Debug)]
pub(super) struct OperationTracker {
    number: u64,
    started: String,
    results: Vec<Value>,
    /// The number that the hub assigned to the requested operation, once it has been seen.
    requested_number: Option<u64>,
    /// The time at which the requested operation was first seen as finished.
    ended: Option<Instant>,
}

impl OperationTracker {
    /// Records the operation state of an Application that was read before the request.
    pub(super) fn of(app: &Value) -> Self {
        let (number, started) = (number(app).unwrap_or_default(), started(app).to_owned());
        Self { number, started, results: results(app).to_vec(), requested_number: None, ended: None }
    }

    /// Returns whether the requested operation has finished.
    ///
    /// The hub numbers requested operations, so a higher number belongs to this request or a later one. A rejected
    /// request may have no number; it is recognised by a new start time and by not being automated.
    fn is_done(&mut self, app: &Value) -> bool {
        self.requested_number = self.requested_number.or_else(|| number(app).filter(|number| *number > self.number));
        if is_operating(app) || started(app).is_empty() {
            return false;
        }
        // An automated sync that starts right after the requested one has no number and replaces it in the status.
        self.is_newer(app) || (self.requested_number.is_some() && number(app).is_none())
    }

    /// Returns whether the sync status reflects the finished operation, or `SETTLE_TIMEOUT` has passed. Pruned resources
    /// disappear shortly after the operation ends.
    fn is_settled(&mut self, app: &Value) -> bool {
        let ended = *self.ended.get_or_insert_with(Instant::now);
        let synced = ApplicationStatus::of(app).operation_state().sync_result().revision();
        let is_due = failed(app).is_none()
            && view::sync_status(app) != "Synced"
            && synced == ApplicationStatus::of(app).sync().revision()
            && skipped_prunes(app).next().is_none();
        !is_due || ended.elapsed() >= SETTLE_TIMEOUT
    }

    /// Returns whether the Application shows an operation that was requested after this snapshot was taken.
    fn is_newer(&self, app: &Value) -> bool {
        let is_automated = ApplicationStatus::of(app).operation_state().is_automated();
        match number(app) {
            // The number of a rejected operation is reused once an automated sync has replaced it in the status.
            Some(number) => number > self.number || !is_operating(app) && started(app) > self.started.as_str(),
            None => !is_automated && started(app) != self.started,
        }
    }

    /// Returns whether the per-resource results belong to the new operation. Until it has planned its tasks, the agent
    /// still reports the previous results.
    fn has_new_results(&self, app: &Value) -> bool {
        self.is_newer(app) && (!is_operating(app) || results(app) != self.results.as_slice())
    }

    /// Returns whether a later operation has replaced the requested one, which happens when one of its hooks cannot
    /// start.
    fn is_superseded(&self, app: &Value) -> bool {
        self.requested_number.is_some_and(|ours| number(app).is_some_and(|shown| shown > ours))
    }
}

/// How long to wait for the sync status to catch up after an operation has finished.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

fn results(app: &Value) -> &[Value] {
    ApplicationStatus::of(app).operation_state().sync_result().resources()
}

/// Returns the number that the hub assigned to the Application's current operation. Automated syncs have none.
fn number(app: &Value) -> Option<u64> {
    ApplicationStatus::of(app).operation_state().number()
}

fn started(app: &Value) -> &str {
    ApplicationStatus::of(app).operation_state().started_at()
}

/// Fails with exit code 1 if an operation did not succeed, or if a full sync left resources that require pruning.
fn check_results<'a>(
    apps: impl Iterator<Item = &'a Value>,
    overtaken: &BTreeSet<&Key>,
    again: Option<&str>,
) -> Result<()> {
    let mut problems = Vec::new();
    for app in apps {
        let name = view::qualified(app);
        if overtaken.contains(&key(app)) {
            let phase = ApplicationStatus::of(app).operation_state().phase_text();
            problems.push(format!(
                "{name}: a later operation replaced this sync before it finished; the phase of the later \
                 operation is {phase}"
            ));
        } else if let Some(failure) = failed(app) {
            problems.push(format!("{name}: {failure}"));
        } else if let Some(again) = again
            && view::sync_status(app) != "Synced"
        {
            problems.extend(pending_prune_message(app, again).map(|left| format!("{name}: {left}")));
        } else if again.is_none() && skipped_prunes(app).any(|(_, reason)| reason == PruneSkipReason::NeedsApproval) {
            // The selected resources were to be pruned, but the deletion safeguard requires approval.
            problems.extend(
                pending_prune_message(app, "sync these resources again with").map(|left| format!("{name}: {left}")),
            );
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::new(problems.join("\n")).into()) }
}

/// Returns an error message if the last operation failed. Returns `None` if it succeeded, is still running or does not
/// exist.
pub(super) fn failed(app: &Value) -> Option<String> {
    let state = ApplicationStatus::of(app).operation_state();
    let (phase, message) = (state.phase_text(), state.message());
    let colon = if message.is_empty() { "" } else { ": " };
    let has_failed = !is_operating(app) && matches!(phase, "Failed" | "Error");
    has_failed.then(|| {
        let whole = if message.contains('…') { failed_resource_lines(app) } else { String::new() };
        format!("operation has completed with phase {phase}{colon}{message}{whole}")
    })
}

/// Returns an error message if the last real sync of the current manifests failed. A later dry run does not hide the
/// failure, and the failure of a commit that has since been reverted is ignored.
pub(super) fn sync_failed(app: &Value) -> Option<String> {
    if is_operating(app) {
        return None;
    }
    let state = ApplicationStatus::of(app).operation_state();
    let tried = state.sync_result().revision();
    // An operation without a revision was rejected because the latest commit could not be rendered at that time. That
    // no longer applies, unless the user requested a specific revision.
    let is_outdated = tried.is_empty() && state.requested_revision().is_empty() && !state.has_requested_revisions();
    let is_other = is_outdated || !tried.is_empty() && tried != ApplicationStatus::of(app).sync().revision();
    let tells_nothing = state.is_dry_run() || is_other && view::sync_status(app) == "Synced";
    if !tells_nothing {
        return failed(app);
    }
    let mut conditions = ApplicationStatus::of(app).conditions();
    let unfinished = conditions.find(|condition| condition.cause() == Some(ConditionCause::UnfinishedSync));
    unfinished.map(|condition| condition.message().to_owned())
}

/// Returns one line per failed resource with its error, for use when the operation's message was truncated.
fn failed_resource_lines(app: &Value) -> String {
    let text = |resource: &Value, field: &str| json::text(resource, &[field]).to_owned();
    let has_failed =
        |resource: &&Value| text(resource, "status") == "SyncFailed" || text(resource, "hookPhase") == "Failed";
    let line = |resource: &Value| {
        let words: String = text(resource, "message").chars().take(MESSAGE_CHARS_MAX).collect();
        format!("\n  {}/{}: {words}", text(resource, "kind"), text(resource, "name"))
    };
    let resources = results(app).iter().filter(has_failed);
    resources.take(FAILED_RESOURCES_MAX).map(line).collect()
}

/// The maximum number of failed resources listed in an error message. The resource table shows all of them.
const FAILED_RESOURCES_MAX: usize = 5;
/// The maximum number of characters of each failed resource's message in an error message.
const MESSAGE_CHARS_MAX: usize = 400;

/// Returns a message with the number of resources that still require pruning and the next step, or `None` if there are
/// none.
fn pending_prune_message(app: &Value, again: &str) -> Option<String> {
    let reasons = skipped_prunes(app).map(|(_, reason)| reason);
    let reasons: Vec<PruneSkipReason> = reasons.filter(|reason| *reason != PruneSkipReason::Protected).collect();
    let count = reasons.len();
    // Large deletions need --approve-prune, and no flag helps while the desired manifests are incomplete.
    let what = match () {
        () if reasons.is_empty() => return None,
        () if reasons.contains(&PruneSkipReason::NeedsApproval) => format!("require pruning: {again} --approve-prune"),
        () if reasons.contains(&PruneSkipReason::IncompleteBundle) => {
            let name = view::qualified(app);
            format!(
                "were not pruned because a manifest in Git is invalid: run `windlass app get {name}` to see the \
                 error"
            )
        }
        () => format!("require pruning: {again} --prune"),
    };
    Some(format!("{count} resources {what}"))
}

/// Returns a notice about resources that were removed from Git but are protected from pruning, or `None` if there are
/// none.
fn protected_resources_notice(app: &Value) -> Option<String> {
    let kept: Vec<&Value> =
        skipped_prunes(app).filter(|(_, reason)| *reason == PruneSkipReason::Protected).map(|(it, _)| it).collect();
    let name = |it: &&Value| format!("{} {}", json::text(it, &["kind"]), json::text(it, &["name"]));
    let names: Vec<String> = kept.iter().take(PROTECTED_RESOURCES_MAX).map(name).collect();
    let more = match kept.len().saturating_sub(PROTECTED_RESOURCES_MAX) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!kept.is_empty()).then(|| {
        format!(
            "{}: no longer in Git, but kept: {}{more} (Prune=false, helm.sh/resource-policy: keep, or another object controls it)",
            view::qualified(app),
            names.join(", ")
        )
    })
}

/// Returns each resource that the operation did not prune, with the reason.
fn skipped_prunes(app: &Value) -> impl Iterator<Item = (&Value, PruneSkipReason)> {
    results(app).iter().filter_map(|result| Some((result, SyncResultView::skip_reason(result)?)))
}

/// The maximum number of protected resources named in the notice. The resource table shows all of them.
const PROTECTED_RESOURCES_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_protocol::resource::OPERATION_INFO;

    use super::*;

    #[test]
    fn the_requested_operation_is_distinguished_from_older_ones() {
        let app = |state: Value| json!({"status": {"operationState": state}});
        let numbered = |number: u64, phase: &str| {
            let info = json!([{"name": OPERATION_INFO, "value": number.to_string()}]);
            app(json!({"phase": phase, "startedAt": "t1", "operation": {"info": info}}))
        };
        let mut before = OperationTracker::of(&numbered(7, "Succeeded"));
        assert!(!before.is_done(&numbered(7, "Succeeded")));
        assert!(!before.is_done(&numbered(8, "Running")));
        assert!(before.is_done(&numbered(8, "Failed")), "even if it starts in the same second as the previous one");
        assert!(!before.is_superseded(&numbered(8, "Failed")));
        assert!(before.is_done(&numbered(9, "Succeeded")) && before.is_superseded(&numbered(9, "Succeeded")));
        let mut waiting = numbered(8, "Succeeded");
        json::set(&mut waiting, &["operation"], json!({"sync": {}}));
        assert!(!before.is_done(&waiting));
        let refused = |time: &str, automated: bool| {
            let operation = json!({"sync": {}, "initiatedBy": {"automated": automated}});
            app(json!({"phase": "Error", "startedAt": time, "operation": operation}))
        };
        assert!(before.is_done(&refused("t2", false)));
        assert!(before.is_done(&refused("t2", true)), "an automated sync replaced the requested one");
        let mut before = OperationTracker::of(&numbered(7, "Succeeded"));
        assert!(!before.is_done(&refused("t2", true)), "a self-heal sync is not the result of the request");
        assert!(!before.is_done(&refused("t1", false)));
        assert!(!OperationTracker::of(&json!({})).is_done(&json!({})));
    }

    #[test]
    fn skipped_pruning_fails_only_a_full_sync() {
        let result = json!({"resources": [{"status": "PruneSkipped"}, {"status": "Synced"}]});
        let mut app = json!({"metadata": {"namespace": "argocd", "name": "a"}, "status": {"sync": {"status": "OutOfSync"},
            "operationState": {"phase": "Succeeded", "syncResult": result}}});
        let error = check_results(std::iter::once(&app), &BTreeSet::new(), Some("sync again with")).unwrap_err();
        assert_eq!(error.to_string(), "argocd/a: 1 resources require pruning: sync again with --prune");
        let own = key(&app);
        let error = check_results(std::iter::once(&app), &BTreeSet::from([&own]), None).unwrap_err();
        assert!(error.to_string().contains("a later operation"), "{error}");
        assert!(check_results(std::iter::once(&app), &BTreeSet::new(), None).is_ok());
        let message = "ignored (pruning 28 of 30 objects at once needs --approve-prune)";
        json::set(
            &mut app,
            &["status", "operationState", "syncResult", "resources"],
            json!([{"status": "PruneSkipped", "message": message}]),
        );
        let error = check_results(std::iter::once(&app), &BTreeSet::new(), Some("sync again with")).unwrap_err();
        assert!(error.to_string().ends_with("sync again with --approve-prune"), "{error}");
    }

    #[test]
    fn resources_protected_from_pruning_do_not_fail_the_sync() {
        let skipped = |name: &str, message: &str| json!({"kind": "ConfigMap", "name": name, "status": "PruneSkipped", "message": message});
        let app = |results: Value| {
            json!({"metadata": {"namespace": "argocd", "name": "a"}, "status": {"sync": {"status": "OutOfSync"},
                "operationState": {"phase": "Succeeded", "syncResult": {"resources": results}}}})
        };
        let end = |app: &Value| check_results(std::iter::once(app), &BTreeSet::new(), Some("sync again with"));
        let only_kept = app(json!([skipped("old", "ignored (no prune)")]));
        assert!(end(&only_kept).is_ok());
        let said = protected_resources_notice(&only_kept).unwrap();
        assert!(said.starts_with("argocd/a: no longer in Git, but kept: ConfigMap old (Prune=false"), "{said}");
        let both = app(json!([skipped("old", "ignored (no prune)"), skipped("b", "ignored (requires pruning)")]));
        assert_eq!(
            end(&both).unwrap_err().to_string(),
            "argocd/a: 1 resources require pruning: sync again with --prune"
        );
        let unplaced = app(json!([skipped("b", "ignored (bundle is incomplete)")]));
        assert!(!end(&unplaced).unwrap_err().to_string().contains("--prune"), "--prune would not help");
        assert_eq!(protected_resources_notice(&unplaced), None);
    }
}
