//! The subcommands of `windlass app`, and a user's deletion of the ApplicationSets.

use anyhow::Result;
use windlass_test_support::Random;

use super::{Kind, pick_tenant};
use crate::{
    blueprint::{EAST, application},
    history::{Condition, Request},
    world::World,
};

/// The flags that limit how long a command waits for a sync.
const TIMEOUT: [&str; 2] = ["--timeout", "20"];

pub(super) const KINDS: &[Kind] = &[
    Kind::intervention("app-sync", sync),
    Kind::new("app-dry-run", |world, random| {
        reachable_tenant(world, random).map_or(Ok(false), |it| dry_run(world, &it, &[]))
    }),
    Kind::intervention("app-rollback", roll_back),
    Kind::intervention("app-delete", delete),
    Kind::new("app-resource", change_resource),
    Kind::new("app-edit", edit),
    Kind::new("inspect-app", inspect),
    Kind::intervention("delete-sets", delete_sets).only_if(|layout| !layout.has_parent),
];

/// Returns a tenant whose agent can respond to a command.
fn reachable_tenant(world: &World, random: &mut Random) -> Option<String> {
    let tenant = pick_tenant(world, random)?;
    let cluster = world.blueprint.slot(&tenant)?.cluster;
    let is_blocked = !world.is_running(&cluster) || world.is_on(&Condition::Paused(cluster));
    (!is_blocked).then_some(tenant)
}

fn dry_run(world: &mut World, tenant: &str, flags: &[&str]) -> Result<bool> {
    let arguments = ["app", "sync", &application(tenant), "--dry-run", "-o", "json"];
    world.run(Request::DryRun(tenant.to_owned()), &[&arguments[..], flags, &TIMEOUT].concat()).map(|_| true)
}

fn sync(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(tenant) = reachable_tenant(world, random) else { return Ok(false) };
    let flags = *random.pick::<&[&str]>(&[&[], &[], &["--prune"], &["--override"]]);
    if random.chance(50) {
        dry_run(world, &tenant, flags)?;
    }
    let arguments = ["app", "sync", &application(&tenant)];
    world.run(Request::Sync(tenant), &[&arguments[..], flags, &TIMEOUT].concat()).map(|_| true)
}

fn roll_back(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(tenant) = reachable_tenant(world, random) else { return Ok(false) };
    let arguments = ["app", "rollback", &application(&tenant)];
    world.run(Request::RollBack(tenant), &[&arguments[..], &TIMEOUT].concat()).map(|_| true)
}

/// Deletes an Application, which its ApplicationSet or parent then creates again. Sometimes cancels the deletion.
fn delete(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(tenant) = pick_tenant(world, random) else { return Ok(false) };
    let cascade = format!("--cascade={}", random.chance(70));
    let name = application(&tenant);
    let is_deleted = world.run(Request::Delete(Some(tenant)), &["app", "delete", &name, "--yes", &cascade])?;
    if random.chance(25) {
        world.run(Request::Other, &["app", "undelete", &name])?;
    }
    Ok(is_deleted)
}

/// Deletes the ApplicationSets, or applies them again.
fn delete_sets(world: &mut World, _: &mut Random) -> Result<bool> {
    let sets = world.manifests.specs(&world.blueprint);
    world.switch(Condition::RolloutsPaused, false);
    world.edit(|next, _| {
        next.has_sets = sets.is_empty();
        format!("the ApplicationSets exist: {}", next.has_sets)
    })?;
    if !sets.is_empty() {
        let arguments = ["appset", "delete", "--yes"].into_iter().chain(sets.keys().map(String::as_str));
        world.run(Request::Delete(None), &Vec::from_iter(arguments))?;
    }
    Ok(true)
}

/// Deletes, patches or restarts a live Deployment through the hub.
fn change_resource(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(tenant) = reachable_tenant(world, random) else { return Ok(false) };
    let name = application(&tenant);
    let (request, arguments): (Request, &[&str]) = match random.below(3) {
        0 => (Request::DeleteResource(tenant), &["app", "delete-resource", &name]),
        1 => {
            (Request::Other, &["app", "patch-resource", &name, "--patch", r#"{"metadata":{"labels":{"seen":"yes"}}}"#])
        }
        _ => (Request::Other, &["app", "actions", "run", &name, "restart"]),
    };
    world.run(request, &[arguments, &["--kind", "Deployment", "--resource-name", "side"]].concat())
}

/// Interferes with a generated Application, or edits an Application that is never synced.
fn edit(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(name) = pick_tenant(world, random).map(|tenant| application(&tenant)) else { return Ok(false) };
    let url = world.manifests.url.clone();
    let source = ["--repo", &url, "--path", "database"];
    let create = [&["create", "draft", "--dest-name", EAST, "--dest-namespace", "draft"][..], &source].concat();
    let add_source = [&["add-source", "draft"][..], &source].concat();
    let delete = ["delete", "draft", "--yes", "--cascade=false"];
    let sequences: [&[&[&str]]; 6] = [
        &[&["set", &name, "--revision-history-limit", "9"]],
        &[&["patch", &name, "--type", "merge", "--patch", r#"{"metadata":{"labels":{"seen":"yes"}}}"#]],
        &[&["terminate-op", &name]],
        &[&["confirm-deletion", &name]],
        &[&create, &["unset", "draft", "--nameprefix"], &["edit", "draft"], &delete],
        &[&create, &add_source, &["remove-source", "draft", "--source-position", "2", "--yes"], &delete],
    ];
    for arguments in *random.pick(&sequences) {
        world.run(Request::Other, &[&["app"], *arguments].concat())?;
    }
    Ok(true)
}

fn inspect(world: &mut World, random: &mut Random) -> Result<bool> {
    let Some(name) = reachable_tenant(world, random).map(|tenant| application(&tenant)) else { return Ok(false) };
    let commands: [&[&str]; 9] = [
        &["list"],
        &["get", &name],
        &["diff", &name],
        &["history", &name],
        &["manifests", &name],
        &["resources", &name],
        &["get-resource", &name, "--kind", "Deployment"],
        &["logs", &name, "--tail", "1"],
        &["wait", &name, "--timeout", "2"],
    ];
    for _ in 0..2 {
        world.run(Request::Other, &[&["app"], *random.pick(&commands)].concat())?;
    }
    Ok(true)
}
