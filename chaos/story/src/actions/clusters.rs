//! Changes of clusters, drift in them, and failures of hubs and agents.

use anyhow::{Context as _, Result};
use serde_json::json;
use windlass_test_support::Random;

use super::Kind;
use crate::{
    blueprint::{EAST, STAGING, Tenant},
    history::{Condition, Event},
    world::World,
};

/// The cluster that joins during an episode.
const NEW_CLUSTER: &str = "north";
/// A number of replicas that no version has.
const DRIFTED_REPLICAS: u64 = 1_000;

/// A function that returns a condition of the named cluster.
type OfCluster = fn(String) -> Condition;
/// A function that starts or ends a condition of the named cluster.
type Setter = fn(&mut World, &str, bool) -> Result<bool>;

pub(super) const KINDS: &[Kind] = &[
    Kind::obstacle("pause-cluster", |world, random| switch(world, random, Condition::Paused, set_paused)),
    Kind::obstacle("observe-cluster", |world, random| switch(world, random, Condition::Observed, set_observed)),
    Kind::obstacle("disconnect", |world, random| switch(world, random, Condition::Disconnected, set_disconnected)),
    Kind::new("new-cluster", add_cluster),
    Kind::new("relabel-cluster", relabel),
    Kind::new("drift", drift),
    Kind::new("restart-agent", restart_agent),
    Kind::new("restart-hub", restart_hub),
];

/// Ends the condition where it is on, or starts it in a random cluster.
fn switch(world: &mut World, random: &mut Random, condition: OfCluster, set: Setter) -> Result<bool> {
    let names: Vec<String> = world.sites.keys().cloned().collect();
    match names.iter().find(|name| world.is_on(&condition((*name).clone()))) {
        Some(name) => set(world, name, false),
        None => {
            // Staging and production take turns. Staging has only one cluster, so its conditions affect a whole step.
            let starts = world.history.between(0, world.history.now());
            let last = starts
                .filter_map(|event| {
                    names
                        .iter()
                        .find(|name| matches!(event, Event::Switched(it, true) if *it == condition((*name).clone())))
                })
                .last();
            let is_staging = last.map_or_else(|| random.chance(50), |last| last != STAGING);
            let candidates = Vec::from_iter(names.iter().filter(|name| (*name == STAGING) == is_staging));
            set(world, random.pick::<&String>(&candidates), true)
        }
    }
}

/// Returns every cluster to normal service.
pub(super) fn restore_all(world: &mut World) -> Result<()> {
    let conditions: [(OfCluster, Setter); 3] = [
        (Condition::Paused, set_paused),
        (Condition::Observed, set_observed),
        (Condition::Disconnected, set_disconnected),
    ];
    for name in Vec::from_iter(world.sites.keys().cloned()) {
        for (condition, set) in conditions {
            if world.is_on(&condition(name.clone())) {
                set(world, &name, false)?;
            }
        }
    }
    Ok(())
}

pub(super) fn set_paused(world: &mut World, name: &str, is_on: bool) -> Result<bool> {
    let patch = json!({"metadata": {"annotations": {"argocd.argoproj.io/skip-reconcile": is_on.then_some("true")}}});
    world.change(&[(Condition::Paused(name.to_owned()), is_on)], |world| world.patch_cluster(name, &patch))
}

pub(super) fn set_observed(world: &mut World, name: &str, is_on: bool) -> Result<bool> {
    let patch = json!({"spec": {"mode": is_on.then_some("Observe")}});
    world.change(&[(Condition::Observed(name.to_owned()), is_on)], |world| world.patch_cluster(name, &patch))
}

/// Stops or starts the agent. The cluster keeps its objects.
fn set_disconnected(world: &mut World, name: &str, is_on: bool) -> Result<bool> {
    world.change(&[(Condition::Disconnected(name.to_owned()), is_on)], |world| {
        let agent = &mut world.sites.get_mut(name).context("unknown cluster")?.agent;
        if is_on {
            world.runtime.block_on(agent.terminate())?;
        } else {
            agent.restart()?;
        }
        // An agent that starts on a full disk may wait for space.
        if world.is_on(&Condition::DiskFull(name.to_owned())) {
            Ok(())
        } else {
            world.wait_for_connection(name, !is_on)
        }
    })
}

fn add_cluster(world: &mut World, _: &mut Random) -> Result<bool> {
    if world.sites.contains_key(NEW_CLUSTER) {
        return Ok(false);
    }
    world.add_cluster(NEW_CLUSTER)?;
    world.wait_for_connection(NEW_CLUSTER, true)?;
    let tenant = Tenant { cluster: NEW_CLUSTER.to_owned(), own: "own:0".to_owned() };
    world.edit(|next, _| {
        next.tenants.insert(NEW_CLUSTER.to_owned(), tenant);
        format!("the new cluster {NEW_CLUSTER}")
    })
}

/// Moves a production cluster to the first step, or back.
fn relabel(world: &mut World, random: &mut Random) -> Result<bool> {
    let names: Vec<String> = world.sites.keys().filter(|name| *name != STAGING && *name != EAST).cloned().collect();
    let Some(name) = random.try_pick(&names) else { return Ok(false) };
    let condition = Condition::Relabelled(name.clone());
    let ring = if world.is_on(&condition) && random.chance(60) { "production" } else { "staging" };
    world.switch(condition, true);
    world.patch_cluster(name, &json!({"metadata": {"labels": {"ring": ring}}})).map(|()| true)
}

/// Scales a Deployment of any Application, including one whose deletion waits for its gates.
fn drift(world: &mut World, random: &mut Random) -> Result<bool> {
    let replicas = DRIFTED_REPLICAS + world.next_number();
    let applications = Vec::from_iter(world.history.tenants(world.history.now()).into_values());
    let Some(application) = random.try_pick(&applications) else { return Ok(false) };
    let Some(site) = world.sites.get(&application.cluster) else { return Ok(false) };
    Ok(world.runtime.block_on(site.cluster.scale(&application.namespace, replicas)))
}

fn restart_agent(world: &mut World, random: &mut Random) -> Result<bool> {
    let name = (*random.pick(&Vec::from_iter(world.sites.keys()))).clone();
    if world.is_on(&Condition::Disconnected(name.clone())) {
        return Ok(false);
    }
    world.record(Event::Restarted(format!("the agent of {name}")));
    world.sites.get_mut(&name).context("unknown cluster")?.agent.restart().map(|()| true)
}

fn restart_hub(world: &mut World, _: &mut Random) -> Result<bool> {
    world.record(Event::Restarted("the leading hub".to_owned()));
    world.runtime.block_on(world.hub.restart_leader()).map(|()| true)
}
