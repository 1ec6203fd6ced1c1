//! A reason why an Application lacks a change, with the way in which the wait ends.
//!
//! Invariant: only blockers travel from a decision to the API. Agents send them in their detailed reports, the planner in its
//! changes, and the hub serves all of them as `status.blockers`. The conditions of waits are derived from them.

mod advice;
mod guards;
mod reason;
mod release;
mod remedies;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;

pub use self::{
    advice::{BlockerOverride, Remedy, advise},
    guards::{Guards, Stopped},
    reason::{Guard, Reason},
    release::{ReleaseAction, ReleasePermit, may_release},
};
use super::{Condition, conditions};
use crate::{ids::NamespacedName, manifest::ResourceKey, older_peers};

/// The maximum number of resources that one blocker lists, which keeps its command short enough to paste.
const RESOURCES_MAX: usize = 20;
/// The text that replaces the name of an object that the reader may not see.
const HIDDEN: &str = "(name hidden)";

/// An entry of an Application's `status.blockers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Blocker {
    pub reason: Reason,
    pub message: String,
    /// Whether something has failed, as opposed to an intended wait.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub error: bool,
    /// The object of the hub that causes the wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<BlockingObject>,
    /// The first resources whose prune waits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<ResourceKey>,
    /// The number of further resources whose prune waits.
    #[serde(skip_serializing_if = "windlass_formats::added::is_default")]
    pub more_resources: usize,
    /// The start of the wait in RFC 3339 format, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    pub ends: Ending,
    /// The time of [`Ending::AtTime`] in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The command that ends the wait, for scripts. It may override a safeguard, so no view displays it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The safe way to end the wait. [`advise`] gives every blocker one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<Remedy>,
    /// The way to end the wait by defeating its safeguard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#override: Option<BlockerOverride>,
    /// Whether the agent does not start a due sync for this reason. The API shows it only as a condition.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stops_sync: bool,
    /// The length of the message's last clause, if the hub has yet to put the state of the rollout in `object` before it.
    #[serde(skip)]
    pub bytes_after_rollout_state: Option<usize>,
}

/// The way in which a wait ends if no user runs its command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// The wait ends together with its cause.
    Automatically,
    /// The wait ends at [`Blocker::until`] at the latest.
    AtTime,
    /// A user must act.
    #[default]
    #[serde(other)]
    Manually,
}

/// The kind and name of the object that causes a [`Blocker`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockingObject {
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub name: String,
}

impl BlockingObject {
    /// Returns `NAMESPACE/NAME`, or only the name of an object without a namespace.
    #[must_use]
    pub fn qualified_name(&self) -> String {
        if self.namespace.is_empty() { self.name.clone() } else { format!("{}/{}", self.namespace, self.name) }
    }

    /// Returns `text` without the name of this object. Longer names that start with it stay.
    #[must_use]
    pub fn hide_in(&self, text: &str) -> String {
        let (name, is_separator) = (self.qualified_name(), |it: char| !it.is_alphanumeric() && !"-./".contains(it));
        let hide = |word: &str| {
            let bare = word.trim_end_matches(|it| is_separator(it) || it == '.');
            if bare == name { word.replacen(bare, HIDDEN, 1) } else { word.to_owned() }
        };
        let hidden: String = text.split_inclusive(is_separator).map(hide).collect();
        match older_peers::split_command(&hidden) {
            Some((cause, command)) if command.contains(HIDDEN) => format!("{cause}: ask an administrator"),
            _ => hidden,
        }
    }
}

impl Blocker {
    #[must_use]
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), error: reason.is_error(), ends: reason.ending(), ..Self::default() }
    }

    /// Returns a blocker whose message is the summary of its reason.
    #[must_use]
    pub fn of(reason: Reason) -> Self {
        Self::new(reason, reason.summary())
    }

    #[must_use]
    pub fn caused_by(self, kind: &str, name: &NamespacedName) -> Self {
        let object =
            BlockingObject { kind: kind.to_owned(), namespace: name.namespace.clone(), name: name.name.clone() };
        Self { object: Some(object), ..self }
    }

    #[must_use]
    pub fn since(self, time: Option<Millis>) -> Self {
        Self { since: time.map(Millis::rfc3339), ..self }
    }

    #[must_use]
    pub fn until(self, time: Option<Millis>) -> Self {
        Self { ends: time.map_or(self.ends, |_| Ending::AtTime), until: time.map(Millis::rfc3339), ..self }
    }

    /// Lists the first of these resources, and counts the others.
    #[must_use]
    pub fn with_resources(self, mut resources: Vec<ResourceKey>) -> Self {
        let more_resources = resources.len().saturating_sub(RESOURCES_MAX);
        resources.truncate(RESOURCES_MAX);
        Self { resources, more_resources, ..self }
    }

    /// Sets the command for scripts. [`advise`] decides whether it is the remedy or the override.
    #[must_use]
    pub fn ended_by(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }

    /// Replaces the usual remedy of the reason with an instruction, such as "revert the edit".
    #[must_use]
    pub fn with_remedy(mut self, instruction: impl Into<String>) -> Self {
        self.remedy.get_or_insert_default().message = instruction.into();
        self
    }

    /// Replaces the usual remedy of the reason with a safe command, which follows any [`Self::with_remedy`].
    #[must_use]
    pub fn with_remedy_command(mut self, command: impl Into<String>) -> Self {
        self.remedy.get_or_insert_default().command = Some(command.into());
        self
    }

    /// Replaces the usual override of the reason. `risk` continues a sentence that starts with "This command".
    #[must_use]
    pub fn with_override(self, command: impl Into<String>, risk: impl Into<String>) -> Self {
        Self { r#override: Some(BlockerOverride { command: command.into(), risk: risk.into() }), ..self }
    }

    /// Removes the name of an object that the reader may not see, and every command that contains it.
    pub fn hide(&mut self, hidden: &BlockingObject) {
        let is_named_in = |text: &str| hidden.hide_in(text) != text;
        self.message = hidden.hide_in(&self.message);
        self.object.take_if(|object| object == hidden);
        self.command.take_if(|command| is_named_in(command));
        self.r#override.take_if(|it| is_named_in(&it.command));
        if let Some(it) = &mut self.r#override {
            it.risk = hidden.hide_in(&it.risk);
        }
        if self.remedy.as_ref().is_some_and(|remedy| is_named_in(&remedy.to_string())) {
            self.remedy = Some(Remedy { message: "ask an administrator".to_owned(), command: None });
        }
    }

    /// Returns the message with the waiting resources, and with the command of a prune.
    #[must_use]
    pub fn describe(&self) -> String {
        let Some((first, others)) = self.resources.split_first() else { return self.message.clone() };
        let others = if others.is_empty() { "" } else { " and others" };
        let command = self.command.as_ref().filter(|_| !older_peers::suggests_command(&self.message));
        let command = command.map(|command| format!(". To prune now, run `{command}`")).unwrap_or_default();
        format!("{first}{others}: {}{command}", self.message)
    }

    /// Returns the condition that shows this blocker, if its reason has one.
    #[must_use]
    pub fn condition(&self) -> Option<Condition> {
        let condition = Condition::new(self.reason.condition()?, self.describe());
        Some(Condition { last_transition_time: self.since.clone(), ..condition })
    }

    /// Returns whether a due sync waits for this blocker's end, as opposed to being refused by a safeguard.
    #[must_use]
    pub fn delays_sync(&self) -> bool {
        self.stops_sync && self.reason.condition() != Some(conditions::SYNC_ERROR)
    }

    /// Returns the condition that shows a blocker from an agent's report. The hub adds the conditions of its own guards.
    fn reported_condition(&self) -> Option<Condition> {
        let kind = self.reason.condition();
        if self.stops_sync {
            let kind = if self.delays_sync() { conditions::SYNC_PENDING } else { conditions::SYNC_ERROR };
            Some(Condition::new(kind, &self.message))
        } else if self.resources.is_empty() || kind == Some(conditions::PRUNE_BLOCKED) {
            Some(Condition::new(kind?, self.describe()))
        } else {
            None
        }
    }

    /// Returns the condition type under which the state stores a blocker of the planner.
    #[must_use]
    pub fn stored_type(&self) -> &'static str {
        match self.reason {
            // The source's error is Argo CD's condition. The hub computes a second one, which explains the effect.
            Reason::UnverifiedSignature => conditions::COMPARISON_ERROR,
            // A wait with an end delays every prune, and one without an end only those of data.
            reason if reason.awaits_receiver() && self.until.is_some() => conditions::PRUNE_DELAYED,
            Reason::EarlierStep => conditions::PRUNE_PENDING,
            reason => reason.condition().unwrap_or(reason.as_str()),
        }
    }
}

/// Returns the conditions that show an agent's report, sorted.
#[must_use]
pub fn reported_conditions(blockers: &[Blocker], warnings: &[Condition]) -> Vec<Condition> {
    let mut all =
        Vec::from_iter(blockers.iter().filter_map(Blocker::reported_condition).chain(warnings.iter().cloned()));
    all.sort();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_blocker_has_a_condition_unless_the_hub_adds_it() {
        let kept = |reason| Blocker { resources: vec![ResourceKey::default()], ..Blocker::of(reason) };
        let stopping = |blocker| Blocker { stops_sync: true, ..blocker };
        for (blocker, expected) in [
            (Blocker::of(Reason::ComparisonFailed), Some("ComparisonError")),
            (Blocker::of(Reason::SyncRetrying), None),
            (stopping(Blocker::of(Reason::Frozen)), Some("SyncPending")),
            (kept(Reason::Frozen), None),
            (stopping(kept(Reason::LargePrune)), Some("SyncError")),
            (kept(Reason::LargePrune), None),
            (kept(Reason::ForeignContents), Some("PruneBlocked")),
        ] {
            let found = reported_conditions(std::slice::from_ref(&blocker), &[]);
            assert_eq!(found.first().map(|it| it.kind.as_str()), expected, "{blocker:?}");
        }
    }

    #[test]
    fn resources_beyond_the_limit_are_counted() {
        let blocker = Blocker::of(Reason::LargePrune).with_resources(vec![ResourceKey::default(); RESOURCES_MAX + 3]);
        assert_eq!((blocker.resources.len(), blocker.more_resources), (RESOURCES_MAX, 3));
    }

    #[test]
    fn the_blocker_of_a_newer_version_can_be_read() {
        let blocker: Blocker = serde_json::from_str(r#"{"reason":"Later","ends":"Soon","message":"m","x":1}"#).unwrap();
        assert_eq!(blocker, Blocker::new(Reason::Unknown, "m"));
    }

    #[test]
    fn a_hidden_name_is_in_no_field() {
        let blocker = Blocker::new(Reason::RolloutDecision, "waits for argocd/secret")
            .caused_by("Rollout", &NamespacedName::new("argocd", "secret"));
        for mut blocker in [
            blocker.clone().with_remedy("fix argocd/secret").with_override("sync", "skips argocd/secret"),
            blocker.clone().with_remedy_command("approve argocd/secret").with_override("skip argocd/secret", "skips"),
            blocker.ended_by("approve argocd/secret"),
        ] {
            advise(std::slice::from_mut(&mut blocker));
            blocker.hide(&blocker.object.clone().unwrap());
            assert!(!format!("{blocker:?}").contains("secret"), "{blocker:?}");
            assert_eq!(blocker.remedy.unwrap().to_string(), "ask an administrator");
        }
    }

    #[test]
    fn only_the_whole_name_is_hidden() {
        let shop = BlockingObject { kind: "Application".into(), namespace: "argocd".into(), name: "shop".into() };
        assert_eq!(
            shop.hide_in("argocd/shop, `sync argocd/shop-east`, argocd/shop.x and argocd/shop."),
            "(name hidden), `sync argocd/shop-east`, argocd/shop.x and (name hidden)."
        );
        assert_eq!(shop.hide_in("it waits: run `sync argocd/shop`"), "it waits: ask an administrator");
    }
}
