//! The life of an air-gapped site: files that are late, lost or repeated, rollbacks, reinstallations and new keys.

use anyhow::{Context as _, Result};
use windlass_test_support::Random;

use super::{Kind, Need};
use crate::{
    blueprint::BROKEN,
    history::PlantEvent,
    plant::{PLANT, Plant},
    plant_operations::{change_key_group, declare, record, replace_project_key, run_at_hub, wait_for_release},
    world::World,
};

pub(super) const KINDS: &[Kind] = &[
    Kind::new("site-release", |world, random| play(world, random, release)).needing(Need::Plant),
    Kind::new("late-drive", |world, random| play(world, random, import_any_drive)).needing(Need::Plant),
    Kind::new("late-report", |world, random| play(world, random, import_any_report)).needing(Need::Plant),
    Kind::new("rollback-at-site", |world, random| play(world, random, roll_back_at_site)).needing(Need::Plant),
    Kind::new("rollback-for-site", |world, random| play(world, random, roll_back_at_hub)).needing(Need::Plant),
    Kind::new("reinstall-site", |world, random| play(world, random, reinstall)).needing(Need::Plant),
    Kind::new("rotate-site-key", |world, random| play(world, random, rotate_key)).needing(Need::Plant),
    Kind::new("rotate-root", |world, random| play(world, random, rotate_root)).needing(Need::Plant),
];

type Step = fn(&mut World, &mut Plant, &mut Random) -> Result<bool>;

fn play(world: &mut World, random: &mut Random, step: Step) -> Result<bool> {
    let mut plant = world.plant.take().context("the episode has no air-gapped site")?;
    let is_played = step(world, &mut plant, random)?;
    plant.collect_writes(world);
    world.plant = Some(plant);
    Ok(is_played)
}

/// Makes a last round trip, after which the site must be up to date.
pub(super) fn repair(world: &mut World) -> Result<()> {
    let step: Step = |world, plant, _| {
        plant.release(world, "")?;
        plant.make_round_trip(world).map(|()| true)
    };
    if world.plant.is_some() { play(world, &mut Random::new(0), step).map(drop) } else { Ok(()) }
}

/// Commits an image, and stops at a random point of the round trip. The file that was written last stays in transit.
fn release(world: &mut World, plant: &mut Plant, random: &mut Random) -> Result<bool> {
    plant.release(world, if random.chance(25) { BROKEN } else { "" })?;
    match random.below(5) {
        0 => {}
        1 => drop(plant.export(world)?),
        2 => {
            plant.deliver(world)?;
            plant.write_report(world, &[])?;
        }
        _ => plant.make_round_trip(world)?,
    }
    Ok(true)
}

/// Imports the newest drive or any other, which the site may have imported, skipped or never seen.
fn import_any_drive(world: &mut World, plant: &mut Plant, random: &mut Random) -> Result<bool> {
    let newest = plant.drives.last().filter(|_| random.chance(40));
    let Some(drive) = newest.or_else(|| random.try_pick(&plant.drives)).cloned() else { return Ok(false) };
    // The hub then waits for a newer drive than the one that arrives.
    if random.chance(50) {
        plant.export(world)?;
    }
    plant.import_drive(world, drive)?;
    if random.chance(70) { plant.report(world) } else { plant.write_report(world, &[]).map(drop) }.map(|()| true)
}

/// Imports the newest report or any other, which may be of an agent that no longer exists.
fn import_any_report(world: &mut World, plant: &mut Plant, random: &mut Random) -> Result<bool> {
    let newest = plant.reports.last().filter(|_| random.chance(30));
    let Some(report) = newest.or_else(|| random.try_pick(&plant.reports)) else { return Ok(false) };
    Plant::import_report(world, report, random.chance(50)).map(|()| true)
}

/// Rolls back at the site, and tests whether that lasts. Sometimes cancels an earlier rollback instead.
fn roll_back_at_site(world: &mut World, plant: &mut Plant, random: &mut Random) -> Result<bool> {
    if world.history.plant().site.restored.is_none() {
        let Some(output) = plant.run_at_site(world, &["rollback", PLANT])? else { return Ok(false) };
        let restored = plant.releases.iter().find(|it| output.trim().ends_with(&it.commit));
        record(world, PlantEvent::RolledBack(Some(restored.context("the rollback names no release")?.clone())));
    } else if random.chance(50) {
        plant.run_at_site(world, &["rollback", PLANT, "--cancel"])?.context("failed to cancel the rollback")?;
        record(world, PlantEvent::RolledBack(None));
    }
    plant.settle(world)?;
    if random.chance(40) {
        plant.restart(world)?;
    }
    if random.chance(50) {
        plant.report(world)?;
    }
    if random.chance(70) {
        plant.deliver(world)?;
    }
    Ok(true)
}

/// Rolls back at the hub, which the site does not know until its next drive.
fn roll_back_at_hub(world: &mut World, plant: &mut Plant, random: &mut Random) -> Result<bool> {
    // The site gets the newest release first. Otherwise, the rollback could return to a release that the site has rejected.
    plant.catch_up(world)?;
    world.tick()?;
    let state = world.history.plant();
    let earlier = plant.releases.iter().take_while(|it| **it != state.desired.release);
    let Some(target) = earlier.filter(|it| state.shown.deployed.contains(&it.commit)).last().cloned() else {
        return Ok(false);
    };
    run_at_hub(world, &["app", "rollback", PLANT, &target.commit, "--timeout", "1"])?;
    // An accepted rollback times out, because it finishes only with a round trip.
    if !world.history.commands.last().is_some_and(|command| command.errors.contains("timed out")) {
        return Ok(false);
    }
    wait_for_release(world, target.clone())?;
    let number = world.next_number();
    declare(world, |desired| desired.requested = Some((number, target)));
    if random.chance(50) {
        plant.report(world)?;
    }
    Ok(true)
}

/// Replaces the machine. The last report of the dead one often arrives afterwards.
fn reinstall(world: &mut World, plant: &mut Plant, random: &mut Random) -> Result<bool> {
    let last = plant.write_report(world, &[])?;
    plant.reinstall(world)?;
    if random.chance(70) {
        Plant::import_report(world, &last, random.chance(70))?;
    }
    Ok(true)
}

/// Changes a key. The site is usually up to date before, so that nothing else needs an export.
fn rotate_key(world: &mut World, plant: &mut Plant, random: &mut Random) -> Result<bool> {
    if random.chance(70) {
        plant.catch_up(world)?;
    }
    if random.chance(50) {
        change_key_group(world, &["rotate", PLANT, "--confirm-members", PLANT])
    } else {
        replace_project_key(world)
    }
    .map(|()| true)
}

/// Starts a rotation of the root certificate, or finishes it if the connected agents allow that.
fn rotate_root(world: &mut World, plant: &mut Plant, random: &mut Random) -> Result<bool> {
    if random.chance(70) {
        plant.catch_up(world)?;
    }
    let is_started = world.history.plant().desired.roots % 2 == 1;
    let arguments = ["hub", "rotate-root"].into_iter().chain(is_started.then_some("--finish"));
    if run_at_hub(world, &Vec::from_iter(arguments))?.is_none() {
        return Ok(false);
    }
    world.runtime.block_on(world.hub.reload_roots())?;
    declare(world, |desired| desired.roots += 1);
    Ok(true)
}
