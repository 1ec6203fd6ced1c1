//! The kinds of things that users and failures do. Each file lists its own kinds.

mod air_gap;
mod applications;
mod bakery;
mod cluster_values;
mod clusters;
mod commits;
mod deliveries;
mod freezes;
mod kiosk;
mod outages;
mod policies;
mod recovery;
mod repair;
mod rollouts;
mod signed_charts;
mod specs;
mod trespasses;

use anyhow::Result;
use windlass_test_support::Random;

pub(crate) use self::{
    policies::{set_policy, with_safeguards},
    recovery::{back_up, take_snapshot},
    repair::{continue_repair, inspect_after_repair, repair},
    rollouts::explain_newest,
};
pub(crate) use crate::world::Need;
use crate::{blueprint::Layout, world::World};

/// The ordinary work of every episode, without which no rollout would start or finish.
/// A kind that is listed several times is played more often.
pub(crate) static ORDINARY: [&Kind; 5] =
    [&commits::GOOD_IMAGE, &commits::FIELD_EDIT, &rollouts::APPROVE, RELEASE, RELEASE];
/// The kind that takes a change all the way to production.
pub(crate) const RELEASE: &Kind = &rollouts::RELEASE;

/// A kind of action.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    pub(crate) role: Role,
    /// Returns whether the action is possible in a layout.
    pub(crate) fits: fn(Layout) -> bool,
    pub(crate) need: Option<Need>,
    /// Performs the action. Returns `false` if there is nothing to do, such as an approval that no rollout waits for.
    pub(crate) play: Play,
}

/// The part that a kind has in a fault. Most faults need a change that meets an obstacle or an intervention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The kind changes what the clusters must run.
    Change,
    /// The kind starts a condition that stops deployments or deletions, and ends it when it is played again.
    Obstacle,
    /// The kind deploys, undoes or deletes at a user's request.
    Intervention,
    Other,
}

type Play = fn(&mut World, &mut Random) -> Result<bool>;

impl Kind {
    const fn new(name: &'static str, play: Play) -> Self {
        Self { name, role: Role::Other, fits: |_| true, need: None, play }
    }

    const fn change(name: &'static str, play: Play) -> Self {
        Self { role: Role::Change, ..Self::new(name, play) }
    }

    const fn obstacle(name: &'static str, play: Play) -> Self {
        Self { role: Role::Obstacle, ..Self::new(name, play) }
    }

    const fn intervention(name: &'static str, play: Play) -> Self {
        Self { role: Role::Intervention, ..Self::new(name, play) }
    }

    const fn only_if(self, fits: fn(Layout) -> bool) -> Self {
        Self { fits, ..self }
    }

    const fn needing(self, need: Need) -> Self {
        Self { need: Some(need), ..self }
    }

    /// Returns whether the kind is a failure of a machine, a response to one, a trespass, or about the air-gapped site.
    pub(crate) fn is_incident(&self) -> bool {
        INCIDENTS.into_iter().flatten().any(|kind| kind.name == self.name)
    }

    /// Returns whether one episode can have both kinds. The promises about the air-gapped site, the kiosk and the bakery assume
    /// that the hubs keep their state, accept every change and freeze nothing.
    pub(crate) fn goes_with(&self, other: &Self) -> bool {
        let disturbs = |kind: &Self| DISTURBANCES.into_iter().flatten().any(|it| it.name == kind.name);
        [(self, other), (other, self)]
            .into_iter()
            .all(|(one, two)| !matches!(one.need, Some(Need::Plant | Need::Kiosk | Need::Bakery)) || !disturbs(two))
    }
}

const DISTURBANCES: [&[Kind]; 3] = [recovery::KINDS, freezes::KINDS, outages::KINDS];
const INCIDENTS: [&[Kind]; 5] = [recovery::KINDS, freezes::KINDS, outages::KINDS, trespasses::KINDS, air_gap::KINDS];

pub(crate) fn kinds() -> impl Iterator<Item = &'static Kind> {
    [commits::KINDS, specs::KINDS, rollouts::KINDS, applications::KINDS, policies::KINDS, clusters::KINDS]
        .into_iter()
        .chain([cluster_values::KINDS, kiosk::KINDS, bakery::KINDS])
        .chain(INCIDENTS)
        .flatten()
}

/// Returns a random tenant that has an Application.
fn pick_tenant(world: &World, random: &mut Random) -> Option<String> {
    let tenants: Vec<&String> = world.blueprint.tenants.keys().filter(|_| world.blueprint.has_sets).collect();
    random.try_pick(&tenants).map(|name| (*name).clone())
}
