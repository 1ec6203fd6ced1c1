//! Turns message text into codes. This is the only file that may match on these phrases.
//!
//! Agents of 0.4.0 send some reasons only as text, and earlier hubs have stored them so. Argo CD's status has no field for
//! others. The phrases therefore cannot be reworded.

use crate::{
    manifest::ResourceKey,
    permitted::NotPermitted,
    status::{
        API_SERVER_UNREACHABLE, CONNECTION_AWAITED, CONSENT_AWAITED, Condition, DRY_RUN, HOOK_AWAITED, HOOK_STUCK,
        MAY_HAVE_MOVED, OperationReason, PRUNE_AWAITED, SUPERSEDED, TERMINATED, UNDONE_WITHOUT_HUB, UNFINISHED, UNREAD,
        UNVERIFIED, WRITE_WITHHELD,
        blocker::{Blocker, BlockingObject, Reason},
        conditions,
    },
};

/// Reads the message of an operation that has no code. `State::apply` uses the result.
#[must_use]
pub fn operation_reason(message: &str) -> OperationReason {
    match message {
        TERMINATED => OperationReason::Terminated,
        SUPERSEDED => OperationReason::Superseded,
        _ if message.starts_with(CONSENT_AWAITED) => OperationReason::PruneConfirmation,
        _ if message.starts_with(UNDONE_WITHOUT_HUB) => OperationReason::UndoneWithoutHub,
        _ if message.starts_with("the resources were applied, but") => OperationReason::WithoutHooks,
        _ if message.contains(HOOK_AWAITED) && message.contains(HOOK_STUCK) => OperationReason::StuckHook,
        _ if message.contains(HOOK_AWAITED) => OperationReason::Hook,
        _ if message.contains(PRUNE_AWAITED) => OperationReason::BlockedPrune,
        _ if message.contains(API_SERVER_UNREACHABLE) || message.contains(WRITE_WITHHELD) => OperationReason::ApiServer,
        _ if awaited_move(message).is_some() => OperationReason::Receiver,
        _ => OperationReason::Other,
    }
}

/// Returns the blocker that a stored condition without one stands for, or `None` if it blocks nothing. `code` is the
/// condition's field `reason`.
pub(crate) fn stored_blocker(kind: &str, code: &str, message: &str) -> Option<Blocker> {
    let reason = match Reason::of_condition(kind)? {
        Reason::ComparisonFailed if code == Reason::UnverifiedSignature.as_str() => Reason::UnverifiedSignature,
        Reason::ComparisonFailed if code.is_empty() && may_be_unverified(message) => Reason::UnverifiedSignature,
        reason => reason,
    };
    // The message of any other type can start with text from a repository.
    let carried = reason.awaits_receiver().then(|| serde_json::from_str(message).ok()).flatten();
    Some(carried.unwrap_or_else(|| Blocker::new(reason, message)))
}

/// Leaves only the warnings in the `conditions` of an agent's report, and adds the others to its `blockers`. Agents of 0.4.0
/// send most waits in both lists, and failures only as conditions.
pub fn separate_blockers(blockers: &mut Vec<Blocker>, conditions: &mut Vec<Condition>) {
    let sent = blockers.len();
    conditions.retain(|condition| {
        let Some(reason) = Reason::of_condition(&condition.kind) else { return true };
        let stops_sync = matches!(condition.kind.as_str(), conditions::SYNC_PENDING | conditions::SYNC_ERROR);
        let is_shown = |it: &&mut Blocker| match it.reason {
            Reason::SyncRetrying => false,
            _ if stops_sync => it.message == condition.message,
            _ => shows_blocker(&condition.message, it),
        };
        match blockers.iter_mut().take(sent).filter(is_shown).last() {
            Some(blocker) => blocker.stops_sync |= stops_sync,
            None => blockers.push(Blocker {
                stops_sync: reason == Reason::SyncPending,
                ..Blocker::new(reason, &condition.message)
            }),
        }
        false
    });
}

/// Returns the resource for whose receiver a sync or a deletion with this message waits.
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

/// Returns whether a condition with this message only shows `blocker`. Argo CD's conditions cannot refer to one.
#[must_use]
pub fn shows_blocker(message: &str, blocker: &Blocker) -> bool {
    message.contains(&blocker.message)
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

/// Returns whether a part of an operation's message was left out.
#[must_use]
pub fn is_shortened(message: &str) -> bool {
    message.contains('…')
}

/// Returns whether a release with this health message waits for its agent's new connection to a hub.
#[must_use]
pub fn awaits_connection(message: &str) -> bool {
    message == CONNECTION_AWAITED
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
    /// Reads an operation's message.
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
    /// Reads the message of a condition with the type `kind`.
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

/// Returns whether a `ComparisonError` that was stored without a code, below state version 8, may be a failed verification.
///
/// The message starts with a repository URL, which a user chooses, so the result errs towards a failed verification.
/// That includes a message that was cut, possibly before the phrase.
fn may_be_unverified(message: &str) -> bool {
    let is_cut = || message.ends_with('…') && message.chars().count() > CUT_AFTER_CHARS;
    message.starts_with("repository ") && (message.contains(UNVERIFIED) || is_cut())
}

/// Returns whether the message of a `RolloutPending` condition names the rollout `namespace/name`.
pub(crate) fn names_rollout(message: &str, rollout: &str) -> bool {
    message.split([' ', ':', ',']).any(|word| word == rollout)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_messages_of_released_agents_are_understood() {
        for (message, wait) in [
            ("waiting for completion of hook batch/Job/a", OperationReason::Hook),
            ("waiting for completion of hook batch/Job/a, which cannot start", OperationReason::StuckHook),
            ("Waiting for pruning confirmation of v1/ConfigMap/a", OperationReason::PruneConfirmation),
            ("waiting for healthy state of apps/Deployment/a", OperationReason::Other),
        ] {
            assert_eq!(operation_reason(message), wait, "{message}");
        }
    }

    #[test]
    fn the_report_of_a_released_agent_shows_the_same_conditions() {
        let kept = Blocker { resources: vec![ResourceKey::default()], ..Blocker::of(Reason::ForeignContents) };
        let sent = vec![
            Condition::new("ComparisonError", "unreadable"),
            Condition::new("PruneBlocked", kept.describe()),
            Condition::new("SourceWarning", "ignored"),
            Condition::new("SyncPending", "frozen"),
        ];
        let (mut blockers, mut warnings) = (vec![kept, Blocker::new(Reason::Frozen, "frozen")], sent.clone());
        separate_blockers(&mut blockers, &mut warnings);
        let reasons: Vec<Reason> = blockers.iter().map(|it| it.reason).collect();
        assert_eq!(reasons, [Reason::ForeignContents, Reason::Frozen, Reason::ComparisonFailed]);
        assert_eq!(warnings, [Condition::new("SourceWarning", "ignored")]);
        assert_eq!(crate::status::blocker::reported_conditions(&blockers, &warnings), sent);
    }

    #[test]
    fn only_the_wait_for_a_receiver_can_carry_a_blocker_in_its_message() {
        let blocker = Blocker::of(Reason::EarlierStep).until(Some(windlass_formats::time::Millis(1_000)));
        let text = json!(blocker).to_string();
        assert_eq!(stored_blocker("PruneDelayed", "", &text), Some(blocker));
        assert_eq!(stored_blocker("PrunePending", "", "text"), Some(Blocker::new(Reason::UnknownReceiver, "text")));
        assert_eq!(stored_blocker("ComparisonError", "", &text), Some(Blocker::new(Reason::ComparisonFailed, &text)));
        assert_eq!(stored_blocker("SourceWarning", "", "text"), None);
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
}
