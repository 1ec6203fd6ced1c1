//! Selects the planned Applications that are rendered again in the background, and evaluates the results.
//!
//! Nothing signals a change of a remote resource or of the time. An Application that reads one of them, or its
//! cluster's APIs, is *volatile*. Such a change can move a resource between Applications, and belongs in one rollout. So a review
//! never proposes anything: if one volatile Application differs, the next pass plans all volatile ones together.

use std::{collections::BTreeSet, ops::Bound, time::Duration};

use windlass_hub_core::state::{ObjectKey, ObjectRecord, State};
use windlass_model::ids::{Digest, NamespacedName};
use windlass_rollout::Render;

use super::{PlanOutcome, Tracker, outcomes::hash_path};
use crate::planner::{change_to_propose, references::SourceTypes, tried};

/// The maximum number of Applications that one pass visits. It covers 100,000 in a round of 30 passes.
const SLICE_MAX: usize = 4_000;
/// The approximate number of Applications per round that are reviewed only in case a change was missed.
const STABLE_PER_ROUND: usize = 5_000;

/// The position of the review, which visits every planned Application once per round.
#[derive(Debug, Default)]
pub struct ReviewRound {
    number: u64,
    visited: usize,
    last: Option<NamespacedName>,
}

impl ReviewRound {
    /// Returns the number of completed rounds.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }
}

/// The planning that the result of a review calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewFinding {
    Current,
    /// Plan this Application again.
    PlanOne,
    /// Plan all volatile Applications again.
    PlanVolatile,
    /// Plan every Application again, because manifests have changed for an unknown reason.
    PlanAll,
}

impl<S: SourceTypes> Tracker<S> {
    /// Returns the Applications that are due for a review, `elapsed` after the start of a round that takes `length`.
    pub fn next_to_review(
        &self,
        state: &State,
        round: &mut ReviewRound,
        (elapsed, length): (Duration, Duration),
    ) -> Vec<NamespacedName> {
        let total = self.planned.len();
        let share = u128::try_from(total).unwrap_or_default() * elapsed.as_millis() / length.as_millis().max(1);
        let due = usize::try_from(share).unwrap_or(usize::MAX).saturating_sub(round.visited);
        let count = if elapsed >= length { SLICE_MAX } else { due.min(SLICE_MAX) };
        let start = round.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let slice: Vec<_> = self.planned.range::<NamespacedName, _>((start, Bound::Unbounded)).take(count).collect();
        let stride = u64::try_from(total.div_ceil(STABLE_PER_ROUND)).unwrap_or(1).max(1);
        let selected = slice.iter().filter_map(|&(name, seen)| {
            let record = state.object(&ObjectKey::application(name)).filter(|it| !it.deleting && seen.is_of(it))?;
            let is_settled = seen.stable_head == Some(record.head_id()) && self.is_target(state, name, record);
            let has_turn = hash_path(&name.name) % stride == round.number % stride;
            (!self.is_incomplete(name) && (has_turn || !is_settled)).then(|| name.clone())
        });
        let selected = selected.collect();
        if elapsed >= length && slice.len() < SLICE_MAX {
            *round = ReviewRound { number: round.number + 1, ..ReviewRound::default() };
        } else if let Some(&(last, _)) = slice.last() {
            round.visited += slice.len();
            round.last = Some(last.clone());
        }
        selected
    }

    /// Returns whether the Applications were last planned with these projects, destinations and settings.
    #[must_use]
    pub fn has_context(&self, context: Digest) -> bool {
        self.context == Some(context)
    }

    /// Compares the result of a review with the planned one. `has_other_news` forces the Application to be planned.
    /// A result for a spec or commit other than the planned one is ignored, since the tracker follows those itself.
    #[must_use]
    pub fn assess_review(&self, state: &State, outcome: PlanOutcome<S>, has_other_news: bool) -> ReviewFinding {
        let PlanOutcome { name, record, change, seen, result } = outcome;
        let Some(planned) = self.planned.get(&name).filter(|it| it.is_of(&record) && !self.is_incomplete(&name)) else {
            return ReviewFinding::Current;
        };
        let is_moved = seen.as_ref().is_some_and(|seen| {
            !seen.sources.is_empty()
                && seen.sources.iter().zip(&planned.sources).any(|(new, old)| new.state != old.state)
        });
        if is_moved {
            return ReviewFinding::Current;
        }
        let is_paused = self.is_paused(&name);
        let is_stored = change.is_some_and(|(change, found)| {
            is_paused
                || (tried(state, &change, &found).is_none() && change_to_propose(state, &record, change).is_none())
        });
        let is_same = seen.is_some() && result.as_ref().is_some_and(|result| self.renders.confirms(&name, result));
        let rendered = result.as_ref().and_then(|result| result.version()).map(|version| version.bundle.digest);
        if is_stored && is_same && !has_other_news {
            ReviewFinding::Current
        } else if planned.stable_head.is_none() {
            ReviewFinding::PlanVolatile
        } else if rendered.is_some() && rendered != self.rendered_bundle(&name, &record) {
            ReviewFinding::PlanAll
        } else {
            ReviewFinding::PlanOne
        }
    }

    /// Makes the next pass plan all volatile Applications.
    pub fn plan_volatile(&mut self) {
        let volatile = self.planned.iter().filter(|(_, seen)| seen.stable_head.is_none());
        let volatile: Vec<NamespacedName> = volatile.map(|(name, _)| name.clone()).collect();
        self.retry(volatile);
    }

    /// Makes the next pass plan the volatile Applications of the Clusters with these UIDs.
    pub fn plan_volatile_of(&mut self, state: &State, clusters: &BTreeSet<String>) {
        let names = clusters.iter().flat_map(|uid| state.assignments_of(uid)).map(|(name, _)| name);
        let volatile = names.filter(|name| self.planned.get(*name).is_some_and(|seen| seen.stable_head.is_none()));
        let volatile: Vec<NamespacedName> = volatile.cloned().collect();
        self.retry(volatile);
    }

    pub(super) fn rendered_bundle(&self, name: &NamespacedName, record: &ObjectRecord) -> Option<Digest> {
        let Render::Done(version) = self.renders.render(name, record) else { return None };
        Some(version.bundle.digest)
    }

    fn is_target(&self, state: &State, name: &NamespacedName, record: &ObjectRecord) -> bool {
        let target = state.assignment(name).and_then(|assignment| assignment.target.as_ref());
        target.map(|bundle| bundle.digest) == self.rendered_bundle(name, record)
    }
}
