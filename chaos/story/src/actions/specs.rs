//! Edits of the Applications' fields, which are commits in an app-of-apps and API requests otherwise.

use anyhow::Result;
use windlass_test_support::Random;

use super::Kind;
use crate::{
    blueprint::{BROKEN, Spec},
    world::World,
};

const SYNC_OPTIONS: [&str; 6] = [
    "Validate=true",
    "Validate=false",
    "PruneLast=true",
    "ApplyOutOfSyncOnly=true",
    "ServerSideApply=true",
    "PrunePropagationPolicy=background",
];

pub(super) const KINDS: &[Kind] = &[
    Kind::change("helm-value", |world, random| {
        edit(world, |spec, number| spec.side = format!("side:{number}{}", if random.chance(15) { BROKEN } else { "" }))
    }),
    Kind::change("destination", |world, _| edit(world, |spec, number| spec.namespace = number)),
    Kind::obstacle("prune-switch", |world, _| edit(world, |spec, _| spec.prunes = !spec.prunes)),
    Kind::change("heal-switch", switch_healing),
    Kind::new("other-field", edit_other_field),
];

fn edit(world: &mut World, change: impl FnOnce(&mut Spec, u64)) -> Result<bool> {
    world.edit(|next, number| {
        change(&mut next.spec, number);
        format!("{:?}", next.spec)
    })
}

/// Switches `selfHeal` or `ignoreDifferences`.
fn switch_healing(world: &mut World, random: &mut Random) -> Result<bool> {
    edit(world, |spec, _| {
        if !spec.heals || spec.ignores_replicas {
            (spec.heals, spec.ignores_replicas) = (true, false);
        } else if random.chance(50) {
            spec.heals = false;
        } else {
            spec.ignores_replicas = true;
        }
    })
}

/// Edits a field that changes no value that the story follows.
fn edit_other_field(world: &mut World, random: &mut Random) -> Result<bool> {
    edit(world, |spec, number| match random.below(5) {
        0 => spec.target_revision = if spec.target_revision == "main" { "HEAD" } else { "main" },
        1 => spec.sync_option = random.pick::<&str>(&SYNC_OPTIONS),
        2 => spec.retries = number,
        3 => spec.history_limit = 10 + number,
        _ => spec.namespace_label = number,
    })
}
