//! Chooses the rollout that a command applies to. An owner can have several unfinished rollouts at once.
//!
//! Rollouts without `status.number` have no steps.

use serde_json::Value;
use windlass_decide::rollouts::images::ImageNotes;
use windlass_model::{
    resource::{Decision, RolloutCause, RolloutPhase, WaitingFor},
    sources,
    views::RolloutRef,
};

use super::owner_text;
use crate::{failure::Failure, output::clean, view};

/// The minimum length of an abbreviated commit ID, as in Git.
const PREFIX_MIN: usize = 4;
/// The waits for which `promote` prefers a rollout.
const GATES: [WaitingFor; 5] =
    [WaitingFor::Approval, WaitingFor::Window, WaitingFor::Soak, WaitingFor::Checks, WaitingFor::Verification];

/// The rollouts that a name refers to, newest first.
#[derive(Debug)]
pub(super) struct Candidates(Vec<Value>);

/// A rollout that a decision may apply to.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    pub(super) rollout: RolloutRef<'a>,
    /// Whether the rollout is chosen only if its explanation lists the decision.
    pub(super) must_accept: bool,
}

impl Candidates {
    pub(super) fn new(mut rollouts: Vec<Value>) -> Self {
        let scope = |rollout: RolloutRef<'_>| (owner_text(rollout), rollout.status().repository().to_owned());
        let first = rollouts.first().map(RolloutRef::new).map(scope);
        // Numbers are exact within one scope. Timestamps come from the clocks of different leaders.
        let is_one_scope = rollouts.iter().map(RolloutRef::new).all(|it| is_numbered(it) && Some(scope(it)) == first);
        rollouts.sort_by_cached_key(|rollout| {
            let (metadata, status) = (RolloutRef::new(rollout).metadata(), RolloutRef::new(rollout).status());
            let created = if is_one_scope { "" } else { metadata.creation_timestamp() };
            let version: u64 = metadata.resource_version().parse().unwrap_or_default();
            std::cmp::Reverse((created.to_owned(), status.number(), version))
        });
        Self(rollouts)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = RolloutRef<'_>> {
        self.0.iter().map(RolloutRef::new)
    }

    /// Returns the rollouts that have steps remaining. An unfinished Rollout without steps may never finish.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = RolloutRef<'_>> {
        self.iter().filter(|it| !it.is_finished() && it.status().step_name().is_some())
    }

    /// Returns the rollout of the latest change.
    pub(super) fn latest(&self) -> Option<RolloutRef<'_>> {
        let newest = self.iter().next()?;
        if is_numbered(newest) { Some(newest) } else { self.unfinished().next().or(Some(newest)) }
    }

    /// Returns the rollout to show: the latest one, unless it has succeeded and an earlier one is still unfinished.
    pub(super) fn current(&self) -> Option<RolloutRef<'_>> {
        let latest = self.latest()?;
        self.unfinished().next().filter(|_| latest.status().phase() == RolloutPhase::Succeeded).or(Some(latest))
    }

    /// Returns the rollout that `approve` and `diff` apply to.
    pub(super) fn next_to_approve(&self) -> Option<RolloutRef<'_>> {
        self.iter().find(|it| awaits_approval(*it)).or_else(|| self.unfinished().next()).or_else(|| self.latest())
    }

    /// Returns the rollout in which `approve --resource` approves a swap.
    pub(super) fn next_to_swap(&self) -> Option<RolloutRef<'_>> {
        self.unfinished().find(|it| it.status().waiting_for() == WaitingFor::Decision).or_else(|| self.current())
    }

    /// Returns the rollout that `rollback --to` returns to, among those of one revision.
    pub(super) fn rollback_target(&self) -> Option<RolloutRef<'_>> {
        self.iter()
            .find(|it| it.status().phase() != RolloutPhase::RolledBack && !is_rolling_back(*it))
            .or_else(|| self.latest())
    }

    /// Returns the rollouts to try for a decision, in order of preference.
    pub(super) fn for_decision(&self, decision: Decision) -> Vec<Candidate<'_>> {
        let numbered = || self.iter().filter(|rollout| is_numbered(*rollout));
        let unfinished = || numbered().filter(|rollout| !rollout.is_finished());
        let rollouts: Vec<RolloutRef<'_>> = match decision {
            Decision::Approve => numbered().filter(|rollout| awaits_approval(*rollout)).collect(),
            Decision::Rollback => numbered().filter(|rollout| rollout.status().is_released()).collect(),
            Decision::Promote => {
                let is_gated =
                    |rollout: &RolloutRef<'_>| GATES.into_iter().any(|gate| rollout.status().waiting_for() == gate);
                unfinished().filter(is_gated).chain(unfinished().filter(|rollout| !is_gated(rollout))).collect()
            }
            Decision::Skip | Decision::Abort | Decision::Emergency | Decision::Pause => unfinished().collect(),
            Decision::Resume => numbered().filter(|rollout| !rollout.status().paused_by().is_empty()).collect(),
            Decision::Retry => numbered().collect(),
        };
        // If the newest released change cannot be rolled back, or already is, passing over it would undo an older change that
        // the user did not mean.
        let must_accept = decision != Decision::Rollback;
        rollouts.into_iter().map(|rollout| Candidate { rollout, must_accept }).collect()
    }

    /// Returns the chosen rollout, unless it changes one cluster's values and the decision also fits another change. Any
    /// cluster can start such a rollout at any time, so the user may not know of it.
    pub(super) fn unambiguous<'a>(
        &self,
        chosen: RolloutRef<'a>,
        decision: Decision,
    ) -> Result<RolloutRef<'a>, Failure> {
        // These apply to all rollouts of the owner.
        if !is_for_values(chosen) || matches!(decision, Decision::Pause | Decision::Resume | Decision::Abort) {
            return Ok(chosen);
        }
        let mut others = self.for_decision(decision).into_iter().map(|candidate| candidate.rollout);
        let Some(other) = others.find(|rollout| !is_for_values(*rollout)) else { return Ok(chosen) };
        Err(Failure::new(format!(
            "cannot choose between the rollouts {} and {}: pass the name of one of them",
            label(chosen),
            label(other)
        )))
    }

    /// Fails if a decision for an owner would deploy an image that the user may not have meant: one that has failed, or an
    /// unverified one while another rollout waits for an approval too.
    pub(super) fn require_name_for_images(&self, chosen: RolloutRef<'_>, decision: Decision) -> Result<(), Failure> {
        let notes = ImageNotes::of(chosen.as_json());
        let waiting = Vec::from_iter(self.iter().filter(|it| awaits_approval(*it)));
        let is_doubtful = decision == Decision::Approve && waiting.len() > 1 && !notes.warnings().is_empty();
        let passes_gate = matches!(decision, Decision::Approve | Decision::Promote | Decision::Emergency);
        if !passes_gate || !awaits_approval(chosen) || !(notes.needs_override || is_doubtful) {
            return Ok(());
        }
        let lines = waiting.into_iter().map(|rollout| {
            let warnings = ImageNotes::of(rollout.as_json()).warnings().join(", and ");
            clean(&format!("  {}{}{warnings}", label(rollout), if warnings.is_empty() { "" } else { ": " }))
        });
        Err(Failure::new(format!(
            "no rollout of {} was chosen, because the newest that waits has an image that is not verified. Pass the name \
             of one of these:\n{}",
            owner_text(chosen),
            Vec::from_iter(lines).join("\n")
        )))
    }

    /// Keeps the rollouts that `wanted` selects: a rollout name, a revision or an abbreviated commit ID. `named` is the
    /// name that the user gave for all candidates.
    pub(super) fn with_revision(&self, named: &str, wanted: &str) -> Result<Self, Failure> {
        let is_abbreviation = wanted.len() >= PREFIX_MIN && wanted.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_meant = |part: &&str| {
            *part == wanted || (is_abbreviation && part.trim_start_matches("sha256:").starts_with(wanted))
        };
        let is_named = |it: &RolloutRef<'_>| it.metadata().name() == wanted || it.qualified_name() == wanted;
        if let Some(rollout) = self.iter().find(is_named) {
            return Ok(Self(vec![rollout.as_json().clone()]));
        }
        let has_it = |it: &RolloutRef<'_>| {
            !wanted.is_empty()
                && (it.spec().revision() == wanted || sources::split(it.spec().revision()).iter().any(is_meant))
        };
        let found: Vec<RolloutRef<'_>> = self.iter().filter(has_it).collect();
        let Some(first) = found.first() else {
            return Err(Failure::new(format!(
                "{named} has no rollout with the name or revision {wanted:?}: see `windlass rollout list`"
            )));
        };
        if found.iter().any(|other| other.spec().revision() != first.spec().revision()) {
            let names: Vec<String> = found.iter().map(|rollout| label(*rollout)).collect();
            return Err(Failure::new(format!(
                "revision {wanted} matches several rollouts of {named}: {}. Pass the name of one of them",
                names.join(", ")
            )));
        }
        Ok(Self(found.into_iter().map(|rollout| rollout.as_json().clone()).collect()))
    }
}

/// Returns a rollout's name and abbreviated revision.
pub(super) fn label(rollout: RolloutRef<'_>) -> String {
    let change = if is_for_values(rollout) { "cluster values at commit" } else { "commit" };
    format!("{} ({change} {})", rollout.qualified_name(), view::brief(rollout.spec().revision()))
}

fn is_for_values(rollout: RolloutRef<'_>) -> bool {
    rollout.spec().cause() == RolloutCause::ClusterValues
}

pub(super) fn is_numbered(rollout: RolloutRef<'_>) -> bool {
    rollout.status().number().is_some()
}

fn awaits_approval(rollout: RolloutRef<'_>) -> bool {
    rollout.status().waiting_for() == WaitingFor::Approval
}

/// Returns whether a rollback is in progress. Every other unfinished rollout reports what it is waiting for.
fn is_rolling_back(rollout: RolloutRef<'_>) -> bool {
    is_numbered(rollout) && !rollout.is_finished() && rollout.status().waiting_for().is_missing()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rollout_of_cluster_values_is_not_chosen_in_place_of_a_commit() {
        let rollout = |number: u64, cause: &str| {
            let metadata = json!({"namespace": "argocd", "name": format!("shop-{number}")});
            let status = json!({"number": number, "phase": "Succeeded", "released": true});
            json!({"metadata": metadata, "spec": {"cause": cause, "revision": "v2"}, "status": status})
        };
        let is_chosen = |all: Vec<Value>| {
            let all = Candidates::new(all);
            all.unambiguous(all.latest().unwrap(), Decision::Rollback).is_ok()
        };
        assert!(!is_chosen(vec![rollout(1, "Commit"), rollout(2, "ClusterValues")]));
        assert!(is_chosen(vec![rollout(1, "ClusterValues"), rollout(2, "Commit")]));
        assert!(is_chosen(vec![rollout(2, "ClusterValues")]));
    }
}
