//! Chooses the layout and the actions of each episode from the seed, and counts the pairs of kinds that have met.
//!
//! An episode uses only a few kinds, so that they meet often and in many orders. It prefers kinds that have not met in
//! earlier episodes. The choice does not depend on what happened in them, so that an episode can be repeated alone.

use std::{collections::BTreeSet, fmt};

use windlass_test_support::Random;

use crate::{
    actions::{self, Kind, Role},
    blueprint::{Layout, Shape},
};

/// The number of actions in an episode.
const ACTIONS: usize = 25;
/// Two actions have met if they are at most this many actions apart.
const DISTANCE: usize = 5;
/// The roles of the kinds that every episode adds to the ordinary work.
const ROLES: [Role; 5] = [Role::Change, Role::Obstacle, Role::Intervention, Role::Change, Role::Obstacle];
/// The numbers of further kinds, of any role, that an episode can have.
const FURTHER_KINDS: [usize; 4] = [1, 2, 3, 8];
/// The share of ordinary work in an episode's actions, in percent.
const ORDINARY_PERCENT: usize = 35;

const SHAPES: [Shape; 5] =
    [Shape::TenantFiles, Shape::Clusters, Shape::Children, Shape::SetPerEnvironment, Shape::RollingSync];

/// The plan of one episode.
#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) layout: Layout,
    /// The seed of the first version and of the policy.
    pub(crate) seed: u64,
    /// The actions, each with the seed of its own choices.
    pub(crate) actions: Vec<(&'static Kind, u64)>,
}

/// The endless series of a seed's episodes.
#[derive(Debug)]
pub(crate) struct Scripts {
    random: Random,
    planned: Coverage,
    shape: usize,
    /// The kinds that the user has chosen. If there are any, no other kinds are added to the ordinary work.
    chosen: Vec<String>,
}

impl Scripts {
    pub(crate) fn new(seed: u64, chosen: Vec<String>) -> Self {
        let mut random = Random::new(seed);
        Self { shape: random.below(SHAPES.len()), random, planned: Coverage::default(), chosen }
    }

    /// Returns the kinds that an episode adds to the ordinary work.
    fn choose_kinds(&mut self, layout: Layout) -> Vec<&'static Kind> {
        let mut candidates: Vec<&Kind> = actions::kinds().filter(|kind| (kind.fits)(layout)).collect();
        if !self.chosen.is_empty() {
            candidates.retain(|kind| self.chosen.iter().any(|name| name == kind.name));
            return candidates;
        }
        let mut focus = Vec::new();
        let further = std::iter::repeat_n(None, *self.random.pick(&FURTHER_KINDS));
        for role in ROLES.into_iter().map(Some).chain(further) {
            let suitable = candidates.iter().copied().filter(|kind| role.is_none_or(|role| kind.role == role));
            focus.extend(self.least_met(&Vec::from_iter(suitable), &focus));
            candidates.retain(|kind| focus.iter().all(|it| it.name != kind.name));
        }
        focus
    }

    /// Returns the candidate that has not met most of `others`. Ties are broken randomly.
    fn least_met(&mut self, candidates: &[&'static Kind], others: &[&'static Kind]) -> Option<&'static Kind> {
        let scored = candidates.iter().map(|kind| {
            let unmet = others.iter().filter(|other| !self.planned.has_met(kind.name, other.name)).count();
            ((unmet, self.random.next_u64()), *kind)
        });
        scored.max_by_key(|(score, _)| *score).map(|(_, kind)| kind)
    }
}

impl Iterator for Scripts {
    type Item = Script;

    fn next(&mut self) -> Option<Script> {
        self.shape = (self.shape + 1) % SHAPES.len();
        let shape = *SHAPES.get(self.shape)?;
        let has_parent = self.random.chance(50) || shape == Shape::Children;
        let layout = Layout { shape, has_parent, has_database: self.random.chance(20) };
        let focus = self.choose_kinds(layout);
        let mut kinds: Vec<&'static Kind> = Vec::new();
        for _ in 0..ACTIONS {
            let recent = kinds.get(kinds.len().saturating_sub(DISTANCE)..)?;
            let kind = if recent.last().is_some_and(|last| last.role == Role::Obstacle) {
                // An obstacle that the next action ends again would obstruct nothing.
                let obstructed =
                    focus.iter().copied().filter(|it| matches!(it.role, Role::Change | Role::Intervention));
                *self.random.pick(&Vec::from_iter(obstructed.chain([actions::RELEASE])))
            } else if focus.is_empty() || self.random.chance(ORDINARY_PERCENT) {
                *self.random.pick(&actions::ORDINARY)
            } else if self.random.chance(50) {
                self.least_met(&focus, recent)?
            } else {
                *self.random.pick(&focus)
            };
            self.planned.add_pairs(kind.name, recent.iter().map(|other| other.name));
            kinds.push(kind);
        }
        let actions = kinds.into_iter().map(|kind| (kind, self.random.next_u64())).collect();
        Some(Script { layout, seed: self.random.next_u64(), actions })
    }
}

/// The pairs of different kinds that have met, in either order.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    pairs: BTreeSet<(&'static str, &'static str)>,
    actions: usize,
}

impl Coverage {
    /// Adds the kinds of one episode's actions.
    pub(crate) fn add(&mut self, played: &[&'static str]) {
        for (index, kind) in played.iter().enumerate() {
            self.add_pairs(kind, played.iter().take(index).rev().take(DISTANCE).copied());
        }
    }

    fn add_pairs(&mut self, kind: &'static str, recent: impl Iterator<Item = &'static str>) {
        self.actions += 1;
        self.pairs.extend(recent.filter(|other| *other != kind).map(|other| (kind.min(other), kind.max(other))));
    }

    fn has_met(&self, one: &'static str, other: &'static str) -> bool {
        one == other || self.pairs.contains(&(one.min(other), one.max(other)))
    }

    /// Returns each kind with the later kinds that it has not met, although one layout allows both.
    fn missing(&self) -> Vec<(&'static str, Vec<&'static str>)> {
        let can_meet = |one: &Kind, other: &Kind| {
            let layout = |shape: Shape, has_parent: bool| Layout { shape, has_parent, has_database: true };
            let mut layouts = SHAPES.into_iter().flat_map(|shape| [layout(shape, true), layout(shape, false)]);
            layouts.any(|layout| (one.fits)(layout) && (other.fits)(layout))
        };
        let rows = actions::kinds().enumerate().map(|(index, kind)| {
            let later = actions::kinds().skip(index + 1);
            let unmet = later.filter(|other| can_meet(kind, other) && !self.has_met(kind.name, other.name));
            (kind.name, unmet.map(|other| other.name).collect::<Vec<_>>())
        });
        rows.filter(|(_, unmet)| !unmet.is_empty()).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing = self.missing();
        for (kind, unmet) in &missing {
            writeln!(formatter, "not covered: {kind} with {}", unmet.join(" "))?;
        }
        let all = self.pairs.len() + missing.iter().map(|(_, unmet)| unmet.len()).sum::<usize>();
        writeln!(formatter, "{} actions covered {} of {all} pairs of kinds", self.actions, self.pairs.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_its_episodes() {
        let episode = |seed| {
            let script = Scripts::new(seed, Vec::new()).nth(3).unwrap();
            Vec::from_iter(script.actions.iter().map(|(kind, seed)| (kind.name, *seed)))
        };
        assert_eq!(episode(7), episode(7));
        assert_ne!(episode(7), episode(8));
    }

    #[test]
    fn a_long_story_plans_every_pair() {
        let mut scripts = Scripts::new(1, Vec::new());
        scripts.nth(500);
        assert_eq!(scripts.planned.missing(), []);
    }

    #[test]
    fn distant_actions_have_not_met() {
        let mut coverage = Coverage::default();
        coverage.add(&[&["drift"][..], &["approve"; DISTANCE], &["revert"]].concat());
        assert!(coverage.has_met("approve", "drift") && coverage.has_met("revert", "approve"));
        assert!(!coverage.has_met("drift", "revert"));
        assert!(coverage.to_string().contains("covered 2 of"), "{coverage}");
    }
}
