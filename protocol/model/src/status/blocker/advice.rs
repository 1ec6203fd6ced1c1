//! Separates the remedy of a blocker from its override.
//!
//! Invariant: after [`advise`], every blocker has a remedy, and no remedy has a command that defeats a safeguard. That
//! includes the blockers that have only [`Blocker::command`].

use std::fmt;

use serde::{Deserialize, Serialize};
use windlass_formats::command_line;

use super::{
    Blocker, Reason,
    remedies::{self, CommandRole},
};

/// The safe way to end a wait. It has a message, a command, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Remedy {
    /// An instruction such as "fix or revert the commit". The user follows it before running the command.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// A command that ends a wait by defeating its safeguard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockerOverride {
    pub command: String,
    /// The possible damage. It continues a sentence that starts with "This command".
    pub risk: String,
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.command {
            None => f.write_str(&self.message),
            Some(command) if self.message.is_empty() => f.write_str(command),
            Some(command) => write!(f, "{}, then run `{command}`", self.message),
        }
    }
}

/// Completes the remedies and overrides of all blockers of one Application. A second call changes nothing.
pub fn advise(blockers: &mut [Blocker]) {
    for blocker in blockers.iter_mut() {
        complete(blocker);
    }
    // A sync is the remedy for a waiting prune, but it would also deploy a commit that waits for its approval.
    let guards: Vec<Reason> = blockers.iter().filter(|it| own_sync(it).is_none()).map(|it| it.reason).collect();
    for blocker in blockers {
        let Some(sync) = own_sync(blocker) else { continue };
        let Some(guard) = guards.iter().find(|guard| is_passed_by(**guard, sync)) else { continue };
        let name = guard.as_str();
        let risk = match (guard, remedies::of(*guard).1) {
            (
                Reason::Quarantined | Reason::Aborted | Reason::Hotfix | Reason::RolledBackAtSite,
                CommandRole::Overrides(risk),
            ) => format!("also overrides the blocker {name}, and so {risk}"),
            _ => format!("also overrides the blocker {name}: {}", guard.summary()),
        };
        demote(blocker, format!("resolve the blocker {name} first"), risk);
    }
}

/// Fills in the parts that the blocker's author has left to the table.
fn complete(blocker: &mut Blocker) {
    let (instruction, role) = remedies::of(blocker.reason);
    let mut usual = Remedy { message: instruction.to_owned(), command: None };
    if let Some(command) = blocker.command.clone()
        && blocker.r#override.as_ref().is_none_or(|it| it.command != command)
        && blocker.remedy.as_ref().is_none_or(|it| it.command.as_ref() != Some(&command))
    {
        match (role, inherent_risk(&command)) {
            (CommandRole::Overrides(risk), _) | (_, Some(risk)) => {
                blocker.r#override.get_or_insert_with(|| BlockerOverride { command, risk: risk.to_owned() });
            }
            (CommandRole::Suffices, None) => usual = Remedy { message: String::new(), command: Some(command) },
            (CommandRole::Follows, None) => usual.command = Some(command),
        }
    }
    blocker.remedy.take_if(|remedy| *remedy == Remedy::default());
    let remedy = blocker.remedy.get_or_insert(usual);
    if let Some(risk) = remedy.command.as_deref().and_then(inherent_risk) {
        let message = if remedy.message.is_empty() { instruction.to_owned() } else { remedy.message.clone() };
        demote(blocker, message, risk.to_owned());
    }
}

/// Replaces the remedy with an instruction. Its command becomes the override, unless the blocker has one.
fn demote(blocker: &mut Blocker, message: String, risk: String) {
    let replaced = blocker.remedy.replace(Remedy { message, command: None });
    if let Some(command) = replaced.and_then(|remedy| remedy.command) {
        blocker.r#override.get_or_insert(BlockerOverride { command, risk });
    }
}

/// Returns the risk of a command that defeats a safeguard, whichever blocker offers it.
fn inherent_risk(command: &str) -> Option<&'static str> {
    // An agent of 0.4.0 does not quote names, so its command can have an unclosed quote.
    let words = command_line::split(command).unwrap_or_else(|| command.split_whitespace().map(str::to_owned).collect());
    let words: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
    match words.as_slice() {
        ["app", "delete" | "delete-resource", ..] => Some(remedies::DELETES),
        ["appset", "approve", ..] => Some("deletes the Applications that the deletion safeguard has kept"),
        ["rollout", "retry", ..] => Some("deploys a change again that has failed or was stopped"),
        ["rollout", "skip" | "promote" | "emergency", ..] => Some(remedies::SKIPS_GATES),
        ["unfreeze", ..] => Some(remedies::UNFREEZES),
        _ if words.contains(&"--override") => Some(remedies::SKIPS_GATES),
        _ if words.contains(&"--approve-prune") || words.contains(&"--force") => Some(remedies::DELETES),
        _ => None,
    }
}

/// Returns the remedy's command if it syncs the blocked Application, as opposed to its parent.
fn own_sync(blocker: &Blocker) -> Option<&str> {
    let command = blocker.remedy.as_ref()?.command.as_deref()?;
    if command.starts_with("windlass app sync ") && !blocker.reason.outdates_spec() { Some(command) } else { None }
}

/// Returns whether an administrator's `sync` command can pass a safeguard without a further flag.
fn is_passed_by(guard: Reason, sync: &str) -> bool {
    match guard {
        Reason::Quarantined
        | Reason::Aborted
        | Reason::Hotfix
        | Reason::RolledBackAtSite
        | Reason::Frozen
        | Reason::SyncWindow
        | Reason::RolloutStep
        | Reason::RolloutDecision
        | Reason::UnverifiedImage => true,
        Reason::EmptyManifests
        | Reason::KeptAfterRestore
        | Reason::LeftByArgoCd
        | Reason::MayBeTakenOver
        | Reason::KeptForRollback
        | Reason::KeptSinceUpgrade => sync.split_whitespace().any(|word| word == "--prune"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: &str = "windlass app sync argocd/shop";

    /// Returns the commands of the first blocker's remedy and override.
    fn commands(blockers: &[Blocker]) -> (Option<String>, Option<String>) {
        let mut advised = blockers.to_vec();
        advise(&mut advised);
        let mut again = advised.clone();
        advise(&mut again);
        assert_eq!(again, advised);
        let first = advised.remove(0);
        assert_eq!(first.command, blockers[0].command);
        let remedy = first.remedy.unwrap();
        assert_ne!(remedy.to_string(), "", "{:?}", first.reason);
        (remedy.command, first.r#override.map(|it| it.command))
    }

    #[test]
    fn every_reason_has_a_remedy_that_defeats_no_safeguard() {
        for reason in Reason::ALL.iter().copied().chain([Reason::Unknown]) {
            assert_eq!(commands(&[Blocker::of(reason)]), (None, None));
            for command in ["app sync a --override", "app sync a --approve-prune", "appset approve a", "rollout skip a"]
            {
                let command = format!("windlass {command}");
                let expected = (None, Some(command.clone()));
                assert_eq!(commands(&[Blocker::of(reason).ended_by(&command)]), expected);
                assert_eq!(commands(&[Blocker::of(reason).with_remedy_command(&command)]), expected);
            }
        }
    }

    #[test]
    fn the_reason_decides_whether_a_plain_command_is_safe() {
        let approve = "windlass rollout approve argocd/shop-2";
        let of = |reason| Blocker::of(reason).ended_by(approve);
        assert_eq!(commands(&[of(Reason::RolloutDecision)]), (Some(approve.into()), None));
        let marked = of(Reason::RolloutDecision).with_override(approve, "overwrites a hotfix");
        for blocker in [of(Reason::UnverifiedImage), of(Reason::Unknown), marked] {
            assert_eq!(commands(&[blocker]), (None, Some(approve.into())));
        }
    }

    #[test]
    fn a_sync_that_would_pass_another_blocker_is_an_override() {
        let prune = format!("{SYNC} --prune");
        let with = |other| commands(&[Blocker::of(Reason::PruneDisabled).ended_by(&prune), other]);
        for guard in [Reason::RolloutDecision, Reason::Quarantined, Reason::Frozen, Reason::KeptAfterRestore] {
            assert_eq!(with(Blocker::of(guard)), (None, Some(prune.clone())));
        }
        let mut rolled_back = [Blocker::of(Reason::PruneDisabled).ended_by(&prune), Blocker::of(Reason::Quarantined)];
        advise(&mut rolled_back);
        assert!(rolled_back[0].r#override.as_ref().unwrap().risk.contains("deploys a revision that has failed"));
        assert_eq!(with(Blocker::of(Reason::Protected)), (Some(prune.clone()), None));
        assert_eq!(with(Blocker::of(Reason::RolloutDecision).ended_by(SYNC)), (Some(prune.clone()), None));
    }
}
