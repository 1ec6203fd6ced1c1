//! Failures of machines: full disks, wrong clocks, lost checkpoints, and failovers between the replicas of an agent.

use std::{thread::sleep, time::Duration};

use anyhow::{Context as _, Result};
use windlass_test_support::Random;

use super::{Kind, Need, recovery::check_hubs};
use crate::{
    history::{Condition, Event},
    machines::{Machine, Space},
    world::World,
};

/// The time for which a hub's disk stays full after a commit, and for which a new replica finds no hub.
const OUTAGE: Duration = Duration::from_secs(3);
/// The errors of clocks in minutes. The story's own clock stays true, and must accept the hubs' certificates.
const HUB_CLOCK_ERRORS: [i64; 2] = [20, 120];
const AGENT_CLOCK_ERRORS: [i64; 4] = [-400 * DAY, -DAY, DAY, 400 * DAY];
const DAY: i64 = 24 * 60;

pub(super) const KINDS: &[Kind] = &[
    Kind::new("full-hub-disk", fill_hub_disk).needing(Need::Disks),
    Kind::obstacle("full-agent-disk", switch_agent_disk).needing(Need::Disks),
    Kind::obstacle("clock-jump", switch_clock).needing(Need::Clocks),
    Kind::new("lose-checkpoint", lose_checkpoint),
    Kind::new("failover", fail_over),
];

/// Frees all disks and corrects all clocks.
pub(super) fn end_all(world: &mut World) -> Result<()> {
    free_agent_disk(world)?;
    correct_clocks(world).map(drop)
}

/// Commits while the leader's disk has only the reserved space, or none. Restarts a hub that exits, as systemd would.
fn fill_hub_disk(world: &mut World, random: &mut Random) -> Result<bool> {
    let (leader, space) =
        (world.runtime.block_on(world.hub.wait_for_leader())?, *random.pick(&[Space::Low, Space::Nothing]));
    world.record(Event::Noted(format!("the free space of the leading hub is {space:?}")));
    world.record(Event::Restarted("any hub that exits".to_owned()));
    world.hub.machine(leader)?.set_space(Space::Low)?;
    check_hubs(world, Some("DiskSpace"))?;
    world.hub.machine(leader)?.set_space(space)?;
    world.commit_offline()?;
    sleep(OUTAGE);
    world.hub.machine(leader)?.set_space(Space::Plenty)?;
    world.runtime.block_on(world.hub.start_stopped()).map(|()| true)
}

fn switch_agent_disk(world: &mut World, random: &mut Random) -> Result<bool> {
    if free_agent_disk(world)? {
        return Ok(true);
    }
    let name = (*random.pick(&Vec::from_iter(world.sites.keys()))).clone();
    world.switch(Condition::DiskFull(name.clone()), true);
    world.site(&name)?.machine.set_space(Space::Nothing).map(|()| true)
}

/// Returns whether a disk was full.
fn free_agent_disk(world: &mut World) -> Result<bool> {
    let full = world.sites.keys().find(|name| world.is_on(&Condition::DiskFull((*name).clone()))).cloned();
    let Some(name) = full else { return Ok(false) };
    world.site(&name)?.machine.set_space(Space::Plenty)?;
    world.switch(Condition::DiskFull(name), false);
    Ok(true)
}

/// Sets the clock of the leader or of an agent wrong, or corrects it.
fn switch_clock(world: &mut World, random: &mut Random) -> Result<bool> {
    if correct_clocks(world)? {
        return Ok(true);
    }
    world.switch(Condition::WrongClock, true);
    if random.chance(50) {
        let (name, error) =
            ((*random.pick(&Vec::from_iter(world.sites.keys()))).clone(), *random.pick(&AGENT_CLOCK_ERRORS));
        world.record(Event::Noted(format!("the clock of {name} is off by {error} minutes")));
        return world.site(&name)?.machine.set_clock(error).map(|()| true);
    }
    let (leader, error) = (world.runtime.block_on(world.hub.wait_for_leader())?, *random.pick(&HUB_CLOCK_ERRORS));
    world.record(Event::Noted(format!("the clock of the leading hub is off by {error} minutes")));
    world.hub.machine(leader)?.set_clock(error)?;
    // A single hub has no other clock to compare its own with.
    if world.hub.members.len() > 1 {
        check_hubs(world, Some("Clock"))?;
    }
    Ok(true)
}

/// Returns whether a clock was wrong.
fn correct_clocks(world: &mut World) -> Result<bool> {
    if !world.is_on(&Condition::WrongClock) {
        return Ok(false);
    }
    world.switch(Condition::WrongClock, false);
    let hubs = (0..world.hub.members.len()).map(|index| world.hub.machine(index)).collect::<Result<Vec<&Machine>>>()?;
    let mut machines = hubs.into_iter().chain(world.sites.values().map(|site| &site.machine));
    machines.try_for_each(|machine| machine.set_clock(0)).map(|()| true)
}

/// Records that a running agent is about to lose its checkpoint, and returns its cluster.
fn pick_agent(world: &mut World, random: &mut Random) -> Option<String> {
    let name = (*random.pick(&Vec::from_iter(world.sites.keys()))).clone();
    // Only an agent's checkpoint can show a hub that its data directory was reverted.
    let is_needed = world.history.restores(world.history.now()).last().is_some_and(|(moment, restore)| {
        restore.is_revert && !world.history.has_deployed(&name, moment, world.history.now())
    });
    if is_needed || !world.is_running(&name) {
        return None;
    }
    world.record(Event::Restarted(format!("the agent of {name}")));
    world.record(Event::LostCheckpoint(name.clone()));
    Some(name)
}

fn lose_checkpoint(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(name) = pick_agent(world, random) else { return Ok(false) };
    world.runtime.block_on(world.sites.get_mut(&name).context("unknown cluster")?.lose_checkpoint()).map(|()| true)
}

/// Starts the other replica, whose checkpoint is older, and stops or kills the active one. Sometimes no hub is running.
fn fail_over(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(name) = pick_agent(world, random) else { return Ok(false) };
    let (is_offline, is_killed) = (random.chance(30), random.chance(25));
    world.record(Event::Noted(format!("the other replica takes over; no hub: {is_offline}, killed: {is_killed}")));
    if is_offline {
        world.runtime.block_on(world.hub.stop())?;
    }
    let mut old = world.sites.get_mut(&name).context("unknown cluster")?.start_other_replica(&world.directory)?;
    if is_killed {
        old.kill()?;
    } else {
        world.runtime.block_on(old.terminate())?;
    }
    if is_offline {
        sleep(OUTAGE);
        world.runtime.block_on(world.hub.start_stopped())?;
    }
    Ok(true)
}
