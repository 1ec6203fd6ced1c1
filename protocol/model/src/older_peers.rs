//! Recovers typed reasons from message text. This is the only file that may match on these phrases.
//!
//! Each match is here because released peers send only the text, or because a released bincode type has no room for a
//! field. The phrases therefore cannot be reworded.

use crate::{
    manifest::ResourceKey,
    permitted::NotPermitted,
    status::{
        API_SERVER_UNREACHABLE, CONNECTION_AWAITED, CONSENT_AWAITED, ComparisonReason, Condition, DRY_RUN,
        HOOK_AWAITED, HOOK_STUCK, MAY_HAVE_MOVED, PRUNE_AWAITED, PruneSkipReason, UNDONE_WITHOUT_HUB, UNFINISHED,
        UNREAD, UNVERIFIED, WRITE_WITHHELD,
        blocker::{Blocker, BlockingObject},
        conditions,
    },
};

/// The event that a running operation is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationWait {
    /// The completion of a hook that is running or may still start.
    Hook,
    /// The completion of a hook that cannot start. A new sync may replace the operation.
    StuckHook,
    /// A user's confirmation of a prune (`Prune=confirm`).
    PruneConfirmation,
}

impl OperationWait {
    /// Reads an operation's message. `OperationReport` is a released bincode type. `State::apply` uses the result.
    #[must_use]
    pub fn from_message(message: &str) -> Option<Self> {
        if message.starts_with(CONSENT_AWAITED) {
            return Some(Self::PruneConfirmation);
        }
        let hook = if message.contains(HOOK_STUCK) { Self::StuckHook } else { Self::Hook };
        message.contains(HOOK_AWAITED).then_some(hook)
    }
}

/// Returns whether a running operation with this message waits for a blocked prune. `OperationReport` is a released
/// bincode type.
#[must_use]
pub fn awaits_prune(message: &str) -> bool {
    message.contains(PRUNE_AWAITED)
}

/// Returns the resource for whose receiver a sync or a deletion with this message waits. Both report their progress in
/// released bincode types.
#[must_use]
pub fn awaited_move(message: &str) -> Option<ResourceKey> {
    let mut words = message.split_once(MAY_HAVE_MOVED)?.0.rsplit(' ');
    let mut pair = || words.next().map(|word| word.split_once('/').unwrap_or(("", word)));
    let ((namespace, name), (group, kind)) = (pair()?, pair()?);
    Some(ResourceKey { group: group.into(), kind: kind.into(), namespace: namespace.into(), name: name.into() })
}

/// Returns the objects that the text of a wait names as `KIND NAMESPACE/NAME`. The progress of a deletion and the
/// conditions of an ApplicationSet have no field for them.
#[must_use]
pub fn named_objects(message: &str) -> Vec<BlockingObject> {
    let mut objects = Vec::new();
    for (kind, name) in message.split(' ').zip(message.split(' ').skip(1)) {
        if let Some((namespace, name)) = name.trim_end_matches([',', ';', ':', '.']).split_once('/') {
            objects.push(BlockingObject { kind: kind.into(), namespace: namespace.into(), name: name.into() });
        }
    }
    objects
}

/// Returns the objects for whose repair or sync a stored wait for a receiver was waiting. The receiver comes last.
#[must_use]
pub fn stopped_receivers(message: &str) -> Vec<BlockingObject> {
    match message.split_once(", to which the resources may have moved") {
        Some((cause, _)) if !cause.contains("has evaluated") => named_objects(cause),
        Some(_) | None => Vec::new(),
    }
}

/// Returns whether a condition with this message only shows `blocker`. `Condition` is a released bincode type, so it
/// cannot refer to its blocker.
#[must_use]
pub fn shows_blocker(message: &str, blocker: &Blocker) -> bool {
    message.contains(&blocker.message)
}

/// Returns whether the hub and an agent report the same error. Both send it as a [`Condition`], which has only text.
#[must_use]
pub fn is_same_error(one: &Blocker, other: &Blocker) -> bool {
    one.message == other.message
}

/// Returns whether a condition is an agent's report that its deletion waits for a receiver.
#[must_use]
pub fn is_deletion_for_move(condition: &Condition) -> bool {
    condition.kind == conditions::DELETION_ERROR && awaited_move(&condition.message).is_some()
}

/// Returns whether a condition reports the disconnected agent of an Application whose health is Unknown. It shares its
/// type with the errors of the source, and repeats the `health` message.
#[must_use]
pub fn is_disconnection(condition: &str, health: &str) -> bool {
    !health.is_empty() && condition.starts_with(health)
}

/// Returns whether a blocker's message suggests a command. Released agents put it there.
pub(crate) fn suggests_command(message: &str) -> bool {
    message.contains('`')
}

/// Splits a condition's message into the cause and the last command that it suggests.
pub(crate) fn split_command(message: &str) -> Option<(&str, &str)> {
    message.rsplit_once(": run `")
}

/// Fills in the Application of the command in a stored message about its deletion. `State::apply` writes no name there.
#[must_use]
pub fn with_deleted_application(message: &str, application: &dyn std::fmt::Display) -> String {
    message.replace("app delete NAME ", &format!("app delete {application} "))
}

/// Returns whether a part of an operation's message was left out. `OperationReport` is a released bincode type.
#[must_use]
pub fn is_shortened(message: &str) -> bool {
    message.contains('…')
}

/// A reason for the end of an operation that its phase does not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationEnd {
    Terminated,
    /// Newer manifests were released.
    Superseded,
    /// A parent has applied its resources without some hooks.
    WithoutHooks,
}

impl OperationEnd {
    /// Returns the start of the operation's message.
    #[must_use]
    pub const fn phrase(self) -> &'static str {
        match self {
            Self::Terminated => "Operation terminated",
            Self::Superseded => "superseded by newer manifests",
            Self::WithoutHooks => "the resources were applied, but",
        }
    }

    /// Reads an operation's message. `OperationReport` is a released bincode type.
    #[must_use]
    pub fn is_in(self, message: &str) -> bool {
        match self {
            Self::Terminated | Self::Superseded => message == self.phrase(),
            Self::WithoutHooks => message.starts_with(self.phrase()),
        }
    }
}

/// Returns whether a running operation with this message cannot reach the API server. An error that the server returns
/// does not count, because the release may have caused it, for example with a broken webhook.
#[must_use]
pub fn awaits_api_server(message: &str) -> bool {
    message.contains(API_SERVER_UNREACHABLE) || message.contains(WRITE_WITHHELD)
}

/// Returns whether a release with this health message waits for its agent's new connection to a hub. `ReleaseHealth` is a
/// released bincode type.
#[must_use]
pub fn awaits_connection(message: &str) -> bool {
    message == CONNECTION_AWAITED
}

/// Returns whether a failed operation with this message stands for a release that the agent has undone, because it reached
/// no hub. `OperationReport` is a released bincode type.
#[must_use]
pub fn is_undone_without_hub(message: &str) -> bool {
    message.starts_with(UNDONE_WITHOUT_HUB)
}

/// A cause of an operation's failure. One message can report several, because it lists the errors of all resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationFailure<'a> {
    /// The dry run that precedes a sync has failed, so the sync has not changed the cluster.
    DryRun,
    /// The project does not permit this resource.
    NotPermitted(&'a NotPermitted),
}

impl OperationFailure<'_> {
    /// Reads an operation's message. `OperationReport` is a released bincode type.
    pub(crate) fn is_in(self, message: &str) -> bool {
        match self {
            Self::DryRun => message.contains(DRY_RUN),
            Self::NotPermitted(error) => message.contains(&error.to_string()),
        }
    }
}

/// Returns whether the API server's message about an invalid object blames an immutable field.
#[must_use]
pub fn names_immutable_field(message: &str) -> bool {
    ["immutable", "updates to ", "may not change", "may not be changed", "cannot change", "cannot be changed"]
        .iter()
        .any(|phrase| message.contains(phrase))
}

/// Returns whether the API server's own validation has rejected a change of an immutable field. A webhook can use the
/// same words, but recreating the resource does not help then.
#[must_use]
pub fn is_immutable_change(message: &str) -> bool {
    message.contains(" is invalid") && names_immutable_field(message)
}

/// Returns whether a resource's sync result reports that only a sync of that resource alone may recreate it. Released
/// agents send only the message.
#[must_use]
pub fn needs_named_recreation(message: &str) -> bool {
    message.contains("sync it alone with --resource and --force")
}

/// Returns whether the message of a resource's sync result comes from a dry run.
pub(crate) fn is_dry_run_result(message: &str) -> bool {
    message.ends_with(DRY_RUN)
}

/// The cause of a condition, where its type is not specific enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionCause {
    /// The last sync of the current manifests has not succeeded, and the displayed operation is another one.
    UnfinishedSync,
    /// The hub cannot read the source and keeps trying. The manifests in it may be valid.
    UnreachableSource,
    /// The deletion of a resource waits for a user's confirmation (`Delete=confirm`).
    DeleteConfirmation,
    /// A pending rollout waits for a user to sync the Application.
    ManualSync,
    /// The project does not permit a source, a destination, a plugin or a resource.
    ProjectDenial,
}

impl ConditionCause {
    /// Reads the message of a condition with the type `kind`. `Condition` is a released bincode type.
    pub(crate) fn from_message(kind: &str, message: &str) -> Option<Self> {
        if kind == conditions::ROLLOUT_PENDING && message.contains("windlass app sync") {
            return Some(Self::ManualSync);
        }
        if message.starts_with(UNFINISHED) {
            return Some(Self::UnfinishedSync);
        }
        if message.contains(" needs confirmation") {
            return Some(Self::DeleteConfirmation);
        }
        if message.contains(UNREAD) {
            return Some(Self::UnreachableSource);
        }
        message.contains(" in project ").then_some(Self::ProjectDenial)
    }
}

/// Returns whether a hub of 0.2 has written this condition message for a server whose CA it did not trust. Such a hub
/// stores nothing else about a source that it cannot reach.
#[must_use]
pub fn is_unknown_ca_of_release_02(message: &str) -> bool {
    message.contains("; if you trust that CA, add it with `windlass cert add-tls ")
}

/// The number of characters after which a hub below state version 8 cuts a condition's message.
const CUT_AFTER_CHARS: usize = 4_000;

/// Reads the message of a `ComparisonError` that was stored without a code, below state version 8.
///
/// The message starts with a repository URL, which a user chooses, so the result errs towards a failed verification.
/// That includes a message that was cut, possibly before the phrase.
pub(crate) fn comparison_reason(message: &str) -> ComparisonReason {
    let is_cut = || message.ends_with('…') && message.chars().count() > CUT_AFTER_CHARS;
    if message.starts_with("repository ") && (message.contains(UNVERIFIED) || is_cut()) {
        ComparisonReason::UnverifiedSignature
    } else {
        ComparisonReason::SourceFailure
    }
}

/// Returns whether the message of a `RolloutPending` condition names the rollout `namespace/name`.
pub(crate) fn names_rollout(message: &str, rollout: &str) -> bool {
    message.split([' ', ':', ',']).any(|word| word == rollout)
}

/// Reads the message of a `PruneSkipped` result from an agent that sends no `skipReason`.
#[must_use]
pub fn prune_skip_reason(message: &str) -> PruneSkipReason {
    let phrases = [
        ("no prune", PruneSkipReason::Protected),
        ("--approve-prune", PruneSkipReason::NeedsApproval),
        ("bundle is incomplete", PruneSkipReason::IncompleteBundle),
    ];
    let found = phrases.into_iter().find(|(phrase, _)| message.contains(phrase));
    found.map_or(PruneSkipReason::NotRequested, |(_, reason)| reason)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::application_status::SyncResultView;

    #[test]
    fn the_messages_of_released_agents_are_understood() {
        for (message, wait) in [
            ("waiting for completion of hook batch/Job/a", Some(OperationWait::Hook)),
            ("waiting for completion of hook batch/Job/a, which cannot start", Some(OperationWait::StuckHook)),
            ("Waiting for pruning confirmation of v1/ConfigMap/a", Some(OperationWait::PruneConfirmation)),
            ("waiting for healthy state of apps/Deployment/a", None),
        ] {
            assert_eq!(OperationWait::from_message(message), wait, "{message}");
        }
    }

    #[test]
    fn the_conditions_of_released_hubs_are_understood() {
        let manual = "commit 1 waits for a sync by hand: `windlass app sync a`";
        for (kind, message, cause) in [
            ("RolloutPending", manual, Some(ConditionCause::ManualSync)),
            ("Quarantined", manual, None),
            ("RolloutPending", "commit 1 waits for its rollout to begin", None),
            ("SyncError", "resource :Pod is not permitted in project p", Some(ConditionCause::ProjectDenial)),
        ] {
            assert_eq!(ConditionCause::from_message(kind, message), cause, "{message}");
        }
        let message = "commit 1 waits for rollout argocd/shop-12: it is paused";
        assert!(names_rollout(message, "argocd/shop-12") && !names_rollout(message, "argocd/shop-1"));
    }

    #[test]
    fn an_operation_can_fail_for_several_reasons() {
        let denied = NotPermitted::Namespace { namespace: "n".to_owned(), project: "p".to_owned() };
        let failures = [OperationFailure::DryRun, OperationFailure::NotPermitted(&denied)];
        for (message, expected) in [
            ("failed to apply (dry run), reason: the field is unknown", [true, false]),
            ("failed to apply, reason: namespace n is not permitted in project 'p'", [false, true]),
        ] {
            assert_eq!(failures.map(|failure| failure.is_in(message)), expected, "{message}");
        }
    }

    #[test]
    fn a_skip_reason_takes_precedence_over_the_message() {
        let mut result = json!({"status": "PruneSkipped", "message": "ignored (no prune)"});
        assert_eq!(SyncResultView::skip_reason(&result), Some(PruneSkipReason::Protected));
        for (sent, read) in [("NeedsApproval", PruneSkipReason::NeedsApproval), ("Newer", PruneSkipReason::Unknown)] {
            windlass_formats::json::set(&mut result, &["skipReason"], json!(sent));
            assert_eq!(SyncResultView::skip_reason(&result), Some(read));
        }
        assert_eq!(SyncResultView::skip_reason(&json!({"status": "Pruned"})), None);
    }
}
