//! Chooses the layout and the actions of each episode from the seed, and counts the pairs of kinds that have met.
//!
//! An episode uses only a few kinds, so that they meet often and in many orders. Most episodes take them from a theme,
//! and all add kinds that have not met in earlier episodes. The choice does not depend on what happened in those, so that
//! an episode can be repeated alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use windlass_test_support::Random;

use crate::{
    actions::{self, Kind, Need, Role},
    blueprint::{Layout, Shape},
};

/// The number of actions after which an episode ends.
const ACTIONS: usize = 25;
/// Two actions have met if they are at most this many actions apart.
const DISTANCE: usize = 5;
/// The groups of kinds that act on the same things, which episodes use in turn. A kind that is listed twice is played
/// more often. The number of themes has no divisor in common with that of the shapes, so that each meets each.
const THEMES: [&[&str]; 4] = [
    &["rollback", "rollback", "other-edit", "old-version", "helm-value", "sync-window", "sync-window"],
    &["broken-image", "add-tenant", "add-tenant", "pause-cluster", "observe-cluster"],
    &[
        "remove-file",
        "prune-switch",
        "remove-tenant",
        "disconnect",
        "pause",
        "move-volume",
        "move-application",
        "ordinary-change",
        "waiting-prune",
    ],
    &[],
];
/// The themes with incidents, which replace the theme of every third episode. Their number has no divisor in common
/// with that of the shapes either.
const INCIDENT_THEMES: [&[&str]; 6] = [
    &["backup", "restore", "restore", "freeze", "remove-file", "lose-checkpoint"],
    &["trespass", "trespass-by-object", "trespass-by-parent", "trespass-by-parent", "trespass-by-reference", "freeze"],
    &["site-release", "late-drive", "late-report", "rollback-at-site", "rollback-for-site"],
    &["full-hub-disk", "full-agent-disk", "clock-jump", "failover", "failover"],
    &["snapshot", "revert-data", "revert-data", "restore", "remove-tenant", "helm-value"],
    &["site-release", "late-drive", "late-report", "reinstall-site", "rotate-site-key", "rotate-root"],
];
/// The number of episodes before each one with a theme of incidents. The first ones have no incidents at all.
const CALM_EPISODES: usize = 2;
/// The roles of the kinds in an episode without a theme.
const ROLES: [Role; 8] = [
    Role::Change,
    Role::Obstacle,
    Role::Intervention,
    Role::Other,
    Role::Change,
    Role::Obstacle,
    Role::Intervention,
    Role::Other,
];
/// The largest number of further kinds in an episode. The number starts at one, and grows with each round of the themes.
const FURTHER_KINDS_MAX: usize = 8;
/// The numbers of actions for which an obstacle can last. Most are short, because little else happens meanwhile.
const OBSTACLE_LENGTHS: [usize; 6] = [1, 1, 1, 2, 2, 6];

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
    /// The number of actions that are played even if the story's time is over.
    pub(crate) required: usize,
}

impl Script {
    pub(crate) fn needs(&self, need: Need) -> bool {
        self.actions.iter().any(|(kind, _)| kind.need == Some(need))
    }

    pub(crate) fn has_incidents(&self) -> bool {
        self.actions.iter().any(|(kind, _)| kind.is_incident())
    }
}

/// The endless series of a seed's episodes.
#[derive(Debug)]
pub(crate) struct Scripts {
    random: Random,
    planned: Coverage,
    /// The number of times that the second kind has directly followed the first.
    successions: BTreeMap<(&'static str, &'static str), usize>,
    episodes: usize,
    /// The index of the first episode's shape and theme.
    offset: usize,
    /// The kinds that the user has chosen. If there are any, no other kinds are added to the ordinary work.
    chosen: Vec<String>,
}

impl Scripts {
    pub(crate) fn new(seed: u64, chosen: Vec<String>) -> Self {
        let mut random = Random::new(seed);
        let offset = random.below(SHAPES.len() * THEMES.len());
        Self { random, planned: Coverage::default(), successions: BTreeMap::new(), episodes: 0, offset, chosen }
    }

    /// Returns the kinds that an episode adds to the ordinary work.
    fn choose_kinds(&mut self, layout: Layout, theme: &[&str]) -> Vec<&'static Kind> {
        let allows_incidents = self.episodes >= CALM_EPISODES || !self.chosen.is_empty();
        let is_possible = |kind: &&Kind| (kind.fits)(layout) && (allows_incidents || !kind.is_incident());
        let candidates: Vec<&Kind> = actions::kinds().filter(is_possible).collect();
        let named = |name: &str| candidates.iter().copied().find(|kind| kind.name == name);
        if !self.chosen.is_empty() {
            // Kinds that exclude each other take turns.
            let mut chosen = Vec::from_iter(self.chosen.iter().filter_map(|name| named(name)));
            let first = chosen.get(self.episodes % chosen.len().max(1)).copied();
            chosen.retain(|kind| first.is_none_or(|first| first.goes_with(kind)));
            let of_plant =
                chosen.iter().copied().find(|kind| matches!(kind.need, Some(Need::Plant | Need::Kiosk | Need::Bakery)));
            chosen.retain(|kind| of_plant.is_none_or(|it| it.goes_with(kind)));
            return chosen;
        }
        let mut focus = Vec::from_iter(theme.iter().filter_map(|name| named(name)));
        let further = std::iter::repeat_n(None, FURTHER_KINDS_MAX.min(1 + self.episodes / THEMES.len()));
        for role in ROLES.into_iter().filter(|_| theme.is_empty()).map(Some).chain(further) {
            let is_new = |kind: &&Kind| focus.iter().all(|it| it.name != kind.name && it.goes_with(kind));
            let suitable =
                candidates.iter().copied().filter(is_new).filter(|it| role.is_none_or(|role| it.role == role));
            let kind = self.least_met(&Vec::from_iter(suitable), &focus);
            focus.extend(kind);
        }
        focus
    }

    /// Returns the actions of an episode. The first is a release, so that there is something to roll back.
    fn arrange(&mut self, focus: &[&'static Kind]) -> Vec<&'static Kind> {
        let (mut kinds, mut previous) = (vec![actions::RELEASE], actions::RELEASE.name);
        // The obstacles that have started, each with the index of the action that ends it.
        let mut obstacles: Vec<(&Kind, usize)> = Vec::new();
        while kinds.len() < ACTIONS {
            if let Some(due) = obstacles.iter().position(|(_, end)| *end <= kinds.len()) {
                // Without approvals, few changes would get as far as the obstacle.
                let is_released = kinds.last().is_some_and(|last| last.name == actions::RELEASE.name);
                kinds.extend((!is_released && self.random.chance(70)).then_some(actions::RELEASE));
                kinds.push(obstacles.remove(due).0);
                previous = "";
                continue;
            }
            let is_obstructed = obstacles.last().is_some_and(|(started, _)| started.name == previous);
            let is_useful = |kind: &&Kind| match (kind.role, kind.name == actions::RELEASE.name) {
                (_, true) => previous != kind.name,
                (Role::Change | Role::Intervention, _) => true,
                (Role::Obstacle | Role::Other, _) => {
                    !is_obstructed && obstacles.iter().all(|(started, _)| started.name != kind.name)
                }
            };
            let candidates = Vec::from_iter(focus.iter().chain(&actions::ORDINARY).copied().filter(is_useful));
            let kind = self.rarest_successor(previous, &candidates, &kinds);
            kinds.push(kind);
            previous = kind.name;
            if kind.role == Role::Obstacle {
                obstacles.push((kind, kinds.len() + self.random.pick(&OBSTACLE_LENGTHS)));
            }
        }
        kinds
    }

    /// Returns the candidate that has followed `previous` least often, and then the one that is rarest in `played`. Both
    /// counts are relative to the number of times that the candidate is listed.
    fn rarest_successor(
        &mut self,
        previous: &'static str,
        candidates: &[&'static Kind],
        played: &[&Kind],
    ) -> &'static Kind {
        let scored = candidates.iter().map(|kind| {
            let count = |kinds: &[&Kind]| kinds.iter().filter(|it| it.name == kind.name).count();
            let followed = self.successions.get(&(previous, kind.name)).copied().unwrap_or_default();
            let starts = count(played) / if kind.role == Role::Obstacle { 2 } else { 1 };
            let counts = [followed, starts].map(|it| it / count(candidates));
            ((counts, self.random.next_u64()), *kind)
        });
        let kind = scored.min_by_key(|(score, _)| *score).map_or(actions::RELEASE, |(_, kind)| kind);
        *self.successions.entry((previous, kind.name)).or_default() += 1;
        kind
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
        let turn = self.offset + self.episodes;
        let theme = if self.episodes % (CALM_EPISODES + 1) == CALM_EPISODES {
            INCIDENT_THEMES.get((self.offset + self.episodes / (CALM_EPISODES + 1)) % INCIDENT_THEMES.len())?
        } else {
            THEMES.get(turn % THEMES.len())?
        };
        let shape = *SHAPES.get(turn % SHAPES.len())?;
        let has_parent = self.random.chance(50) || shape == Shape::Children;
        let (has_database, has_hook) = (self.random.chance(20), self.random.chance(20));
        let layout = Layout { shape, has_parent, has_database, has_hook, has_stores: false };
        let focus = self.choose_kinds(Layout { has_stores: true, ..layout }, theme);
        let layout = Layout { has_stores: focus.iter().any(|kind| !(kind.fits)(layout)), ..layout };
        let kinds = self.arrange(&focus);
        self.planned.add(&Vec::from_iter(kinds.iter().map(|kind| kind.name)));
        let turns = self.chosen.iter().filter_map(|name| kinds.iter().position(|kind| kind.name == name));
        let required = turns.max().filter(|_| self.episodes == 0).map_or(0, |last| last + 1);
        self.episodes += 1;
        let actions = kinds.into_iter().map(|kind| (kind, self.random.next_u64())).collect();
        Some(Script { layout, seed: self.random.next_u64(), actions, required })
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
            let mut layouts = SHAPES.into_iter().flat_map(|shape| [true, false].map(|it| Layout::complete(shape, it)));
            one.goes_with(other) && layouts.any(|layout| (one.fits)(layout) && (other.fits)(layout))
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
    fn chosen_kinds_get_a_turn_and_exclusive_ones_their_own_episodes() {
        let names = |script: &Script, count| BTreeSet::from_iter(script.actions.iter().take(count).map(|it| it.0.name));
        let mut scripts = Scripts::new(1, ["late-drive", "freeze", "trespass"].map(str::to_owned).into());
        let (first, second) = (scripts.next().unwrap(), scripts.next().unwrap());
        assert!(names(&first, first.required).is_superset(&["late-drive", "trespass"].into()));
        assert!(!names(&first, ACTIONS).contains("freeze"));
        assert!(names(&second, ACTIONS).contains("freeze") && !names(&second, ACTIONS).contains("late-drive"));
    }

    #[test]
    fn themes_name_existing_kinds() {
        let unknown = [&THEMES[..], &INCIDENT_THEMES]
            .concat()
            .concat()
            .into_iter()
            .filter(|name| actions::kinds().all(|kind| kind.name != *name));
        assert_eq!(Vec::from_iter(unknown), [""; 0]);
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
