//! Commits to the chart, to the list of tenants and to the stores.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use windlass_test_support::Random;

use super::{Kind, pick_tenant};
use crate::{
    blueprint::{
        BROKEN, BROKEN_FOR_USERS, BROKEN_IN_PRODUCTION, BROKEN_IN_WEST, Blueprint, EAST, Layout, STAGING, Store, Tenant,
    },
    history::{Event, Version},
    world::World,
};

/// The number of tenants beyond which none is added.
const TENANTS_MAX: usize = 5;

pub(super) const GOOD_IMAGE: Kind = Kind::new("good-image", set_good_image);
pub(super) const FIELD_EDIT: Kind = Kind::change("field-edit", edit_field);

pub(super) const KINDS: &[Kind] = &[
    GOOD_IMAGE,
    FIELD_EDIT,
    Kind::change("broken-image", set_broken_image),
    Kind::change("other-edit", edit_other_part),
    Kind::change("remove-file", remove_file),
    Kind::change("revert", revert),
    Kind::change("old-version", restore_old_version),
    Kind::new("harmless-commit", commit_nothing_deployable),
    Kind::change("tenant-image", set_tenant_image).only_if(Layout::lists_tenants),
    Kind::change("add-tenant", add_tenant).only_if(Layout::lists_tenants),
    Kind::change("remove-tenant", remove_tenant),
    Kind::change("prune-sets", prune_sets).only_if(|layout| layout.has_parent),
    Kind::change("database-image", set_database_image).only_if(|layout| layout.has_database),
    Kind::change("move-volume", move_volume).only_if(|layout| layout.has_stores),
    Kind::change("move-application", move_store).only_if(|layout| layout.has_stores && !layout.has_parent),
];

/// Changes the main image, and fixes a broken Helm value.
/// Without `prune`, the commit often also removes or adds the ConfigMap, which leaves it behind.
fn set_good_image(world: &mut World, random: &mut Random) -> Result<bool> {
    world.edit(|next, number| {
        next.web = format!("web:{number}");
        if next.spec.side.contains(BROKEN) {
            next.spec.side = format!("side:{number}");
        }
        if !next.spec.prunes && random.chance(60) {
            next.settings = next.settings.is_none().then(|| format!("settings:{number}"));
        }
        format!("{} with the settings {:?}", next.web, next.settings)
    })
}

/// Commits a broken image, preferably one that only the policy's check or `maxFailures` can deal with.
fn set_broken_image(world: &mut World, random: &mut Random) -> Result<bool> {
    let mut suffixes = vec![BROKEN, BROKEN_IN_PRODUCTION, BROKEN_IN_WEST];
    suffixes.extend([BROKEN_FOR_USERS; 3].into_iter().filter(|_| world.policy.has_check));
    suffixes.extend([BROKEN_IN_WEST; 2].into_iter().filter(|_| world.policy.max_failures > 0));
    world.edit(|next, number| {
        next.web = format!("web:{number}{}", random.pick(&suffixes));
        next.web.clone()
    })
}

/// Commits one generated edit of the worker. The repair leaves the worker unchanged, so a lost edit stays visible.
fn edit_field(world: &mut World, random: &mut Random) -> Result<bool> {
    let earlier = Vec::from_iter(world.history.versions.iter().map(|(_, version)| &version.blueprint.worker));
    let Some(edit) = world.blueprint.worker.pick_edit(&earlier, random) else { return Ok(false) };
    world.edit(|next, _| {
        next.worker.0.clone_from(&edit.after);
        format!("{}: {edit}", next.worker.version())
    })
}

/// Changes the chart without changing an image.
fn edit_other_part(world: &mut World, random: &mut Random) -> Result<bool> {
    world.edit(|next, number| {
        if random.chance(70) {
            next.replicas = number + 1;
            return format!("{} replicas", next.replicas);
        }
        next.settings.insert(format!("settings:{number}")).clone()
    })
}

/// Removes the claim or the ConfigMap from the chart, or adds it again.
fn remove_file(world: &mut World, random: &mut Random) -> Result<bool> {
    world.edit(|next, number| {
        if random.chance(60) {
            next.has_claim = !next.has_claim;
            return format!("the chart has the claim: {}", next.has_claim);
        }
        next.settings = next.settings.is_none().then(|| format!("settings:{number}"));
        format!("the chart has the settings {:?}", next.settings)
    })
}

/// Restores the files of the commit before the newest one.
fn revert(world: &mut World, _: &mut Random) -> Result<bool> {
    let mut versions = world.history.versions.iter().rev().map(|(_, version)| version);
    let head = versions.next().map(|version| &version.commit);
    let old = versions.find(|version| Some(&version.commit) != head).cloned();
    old.map_or(Ok(false), |old| restore(world, old))
}

/// Restores the files of any earlier version, preferably one that the whole fleet has run and then replaced.
fn restore_old_version(world: &mut World, random: &mut Random) -> Result<bool> {
    let history = &world.history;
    let calm = history.before(history.now()).filter(|(_, event)| matches!(event, Event::Converged));
    let mut completed = BTreeSet::from_iter(calm.map(|(moment, _)| history.version_at(moment)));
    completed.pop_last();
    let completed = random.try_pick(&Vec::from_iter(completed)).copied().filter(|_| random.chance(70));
    let old = history.versions.get(completed.unwrap_or_else(|| random.below(history.versions.len()))).cloned();
    old.map_or(Ok(false), |(_, old)| restore(world, old))
}

fn restore(world: &mut World, old: Version) -> Result<bool> {
    let layout = world.layout();
    world.edit(|next, _| {
        let Blueprint { spec, tenants, has_sets, .. } = std::mem::replace(next, old.blueprint);
        if !layout.has_parent {
            (next.spec, next.has_sets) = (spec, has_sets);
        }
        if !layout.lists_tenants() {
            next.tenants = tenants;
        }
        format!("the files of {:.7}", old.commit)
    })
}

/// Commits a file that no Application reads, or a chart that cannot be rendered.
fn commit_nothing_deployable(world: &mut World, random: &mut Random) -> Result<bool> {
    world.edit(|next, number| {
        (next.notes, next.is_renderable) = (number, random.chance(40));
        format!("notes; the chart can be rendered: {}", next.is_renderable)
    })
}

fn own_image(random: &mut Random, number: u64) -> String {
    format!("own:{number}{}", if random.chance(50) { BROKEN } else { "" })
}

fn set_tenant_image(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(name) = pick_tenant(world, random) else { return Ok(false) };
    world.edit(|next, number| {
        let own = own_image(random, number);
        next.tenants.entry(name.clone()).and_modify(|tenant| tenant.own.clone_from(&own));
        format!("{own} for {name}")
    })
}

fn add_tenant(world: &mut World, random: &mut Random) -> Result<bool> {
    if world.blueprint.tenants.len() >= TENANTS_MAX {
        return Ok(false);
    }
    let cluster = (*random.pick(&Vec::from_iter(world.sites.keys()))).clone();
    world.edit(|next, number| {
        let own = own_image(random, number);
        let summary = format!("the new tenant t{number} in {cluster}, with {own}");
        next.tenants.insert(format!("t{number}"), Tenant { cluster, own });
        summary
    })
}

/// Removes a tenant's file or its cluster's label, or brings a removed tenant back.
fn remove_tenant(world: &mut World, random: &mut Random) -> Result<bool> {
    let mut known = BTreeMap::new();
    known.extend(world.history.versions.iter().flat_map(|(_, version)| version.blueprint.tenants.clone()));
    known.retain(|name, _| name != STAGING && name != EAST);
    let Some((name, tenant)) = random.try_pick(&Vec::from_iter(known)).cloned() else { return Ok(false) };
    world.edit(|next, _| {
        if next.tenants.remove(&name).is_some() {
            return format!("remove the tenant {name}");
        }
        next.tenants.insert(name.clone(), tenant);
        format!("add the tenant {name} again")
    })
}

/// Removes all ApplicationSets or children from the parent. The next edit adds them again.
fn prune_sets(world: &mut World, _: &mut Random) -> Result<bool> {
    let had_sets = world.blueprint.has_sets;
    world.edit(|next, _| {
        next.has_sets = !had_sets;
        format!("the parent has the shop: {}", next.has_sets)
    })
}

/// Changes the database together with its dependants.
fn set_database_image(world: &mut World, random: &mut Random) -> Result<bool> {
    world.edit(|next, number| {
        next.database = format!("database:{number}{}", if random.chance(25) { BROKEN } else { "" });
        next.web = format!("web:{number}");
        format!("{} and {}", next.database, next.web)
    })
}

/// Moves the volume to a permanent store or to a new one. The commit also removes an old owner that is not permanent.
fn move_volume(world: &mut World, random: &mut Random) -> Result<bool> {
    world.edit(|next, number| {
        let new = [0, 1].map(|group| Store { number: Store::FIRST_OWNER.number + number, group });
        let others = Vec::from_iter(Store::PERMANENT.into_iter().chain(new).filter(|it| *it != next.volume_owner));
        next.volume_owner = *random.pick(&others);
        format!("move the volume to {:?}", next.volume_owner)
    })
}

/// Moves the volume's owner to the other ApplicationSet. A permanent store passes the volume on instead.
fn move_store(world: &mut World, random: &mut Random) -> Result<bool> {
    if Store::PERMANENT.contains(&world.blueprint.volume_owner) {
        return move_volume(world, random);
    }
    world.edit(|next, _| {
        next.volume_owner.group ^= 1;
        format!("move the Application of {:?}", next.volume_owner)
    })
}
