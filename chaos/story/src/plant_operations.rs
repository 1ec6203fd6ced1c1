//! Sets up the air-gapped site, and runs its users' commands at the site and at the hub.

mod files;

use std::{
    process::{Output, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_test_host::{Process, START_DEADLINE, wait_until};

use crate::{
    history::{Desired, Event, PlantEvent, Recorder, Release, Request},
    hub::{CLUSTERS, HANG_DEADLINE},
    kubernetes::Kubernetes,
    manifests::{ARGO, deployment, merged, open_project},
    plant::{Installation, PLANT, Plant},
    promises::OBLIGATION_DEADLINE,
    repository::Repository,
    teams::object,
    views::items,
    world::World,
};

/// The name of the agent's data directory on its disk.
const DATA: &str = "data";

impl Installation {
    fn start(world: &World, number: usize) -> Result<Self> {
        let (name, writes) = (format!("agent-{PLANT}-{number}"), Recorder::new());
        let cluster = world.runtime.block_on(Kubernetes::start(PLANT, writes.clone()))?;
        let machine = world.machines.add(&name)?;
        let mut command = machine.command(&world.programs.path("windlass-agent")?)?;
        command.arg("--air-gapped").arg("--data").arg(machine.path(DATA));
        command.arg("--kubeconfig").arg(world.directory.write(format!("{name}.kubeconfig"), cluster.kubeconfig())?);
        let mut installation = Self { agent: Process::start(&name, world.directory.path(), command)?, machine, writes };
        installation.wait_for_socket(world)?;
        Ok(installation)
    }

    /// Waits until the agent accepts commands. An earlier command would open the data directory, and lock the agent out.
    fn wait_for_socket(&mut self, world: &World) -> Result<()> {
        let socket = self.machine.outside_path(DATA).join("control.sock");
        world.runtime.block_on(wait_until(START_DEADLINE, "the socket of the plant's agent", async || {
            self.agent.ensure_running()?;
            Ok(std::os::unix::net::UnixStream::connect(&socket).ok().map(drop))
        }))
    }
}

impl Plant {
    /// Enrols the site, and delivers two releases, so that there is one to roll back to.
    pub(crate) fn start(world: &mut World) -> Result<Self> {
        let (installation, repository) = (Installation::start(world, 0)?, Repository::create(&world.directory, PLANT)?);
        let mut plant =
            Self { installation, repository, releases: Vec::new(), drives: Vec::new(), reports: Vec::new() };
        plant.enrol(world)?;
        change_key_group(world, &["create", PLANT, PLANT])?;
        replace_project_key(world)?;
        let first = plant.commit(world, "")?;
        let spec = json!({"project": PLANT,
            "source": {"repoURL": plant.repository.url, "targetRevision": "main", "path": "web"},
            "destination": {"name": PLANT, "namespace": "plant-0"},
            "syncPolicy": {"automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"]}});
        world.apply(&merged(object(ARGO, "Application", "argocd", PLANT), &json!({"spec": spec})))?;
        wait_for_release(world, first)?;
        plant.deliver(world)?;
        plant.release(world, "")?;
        plant.make_round_trip(world)?;
        Ok(plant)
    }

    /// Commits a new image with `suffix`, and waits until the hub has released it.
    pub(crate) fn release(&mut self, world: &mut World, suffix: &str) -> Result<()> {
        let release = self.commit(world, suffix)?;
        wait_for_release(world, release)
    }

    fn commit(&mut self, world: &mut World, suffix: &str) -> Result<Release> {
        let image = format!("{PLANT}:{}{suffix}", world.next_number());
        self.repository.write([("web/web.yaml".to_owned(), deployment("web", &image, 1).to_string())].into())?;
        let release = Release { commit: self.repository.commit(&image)?, image };
        self.repository.push()?;
        self.releases.push(release.clone());
        Ok(release)
    }

    /// Replaces the machine and its cluster, and enrols the new agent as the manual describes.
    pub(crate) fn reinstall(&mut self, world: &mut World) -> Result<()> {
        self.installation.agent.kill()?;
        self.collect_writes(world);
        self.installation = Installation::start(world, world.history.plant().site.agent + 1)?;
        record(world, PlantEvent::Reinstalled);
        self.enrol(world)?;
        change_key_group(world, &["add", PLANT, PLANT])
    }

    pub(crate) fn restart(&mut self, world: &mut World) -> Result<()> {
        record(world, PlantEvent::Killed);
        self.installation.agent.restart()?;
        self.installation.wait_for_socket(world)?;
        self.settle(world)
    }

    /// Runs a subcommand of `windlass-agent`, and returns its output if it succeeds.
    pub(crate) fn run_at_site(&mut self, world: &mut World, arguments: &[&str]) -> Result<Option<String>> {
        self.collect_writes(world);
        world.record(Event::Began { request: Request::Other, line: format!("# at the site: {}", arguments.join(" ")) });
        let result = self.run_unrecorded(world, arguments)?;
        Ok(record_end(world, result))
    }

    /// Returns `None` if the command hangs.
    fn run_unrecorded(&mut self, world: &World, arguments: &[&str]) -> Result<Option<Output>> {
        let Installation { agent, machine, .. } = &mut self.installation;
        agent.ensure_running()?;
        let mut command = tokio::process::Command::from(machine.command(&world.programs.path("windlass-agent")?)?);
        command.args(arguments).arg("--data").arg(machine.path(DATA)).stdin(Stdio::null()).kill_on_drop(true);
        let output = world.runtime.block_on(async { tokio::time::timeout(HANG_DEADLINE, command.output()).await });
        output.ok().transpose().context("failed to run windlass-agent")
    }

    /// Waits until the cluster has the release that it must run, and the agent shows its final health.
    pub(crate) fn settle(&mut self, world: &mut World) -> Result<()> {
        let Some(release) = world.history.plant().site.running().cloned() else { return Ok(()) };
        let (start, mut was_settled) = (Instant::now(), false);
        loop {
            world.tick()?;
            self.collect_writes(world);
            let image = world.history.plant_events().fold(None, |image, event| match event {
                PlantEvent::Wrote(written) => written.as_deref(),
                PlantEvent::Reinstalled => None,
                _ => image,
            });
            let (is_written, is_late) = (image == Some(&release.image), start.elapsed() >= OBLIGATION_DEADLINE);
            if !is_written && !is_late {
                continue;
            }
            let status = self.run_unrecorded(world, &["status"])?.map(|output| output.stdout).unwrap_or_default();
            let status = String::from_utf8_lossy(&status);
            let is_settled = |line: &str| match Vec::from_iter(line.split_whitespace()).as_slice() {
                [_, _, health, applied, _] => *health == release.health() && release.commit.starts_with(applied),
                _ => false,
            };
            // A report that directly follows the first such status can still have the previous health.
            let is_settled = is_written && status.lines().any(is_settled);
            if is_settled && std::mem::replace(&mut was_settled, true) {
                return Ok(());
            } else if is_late && !is_settled {
                record(world, PlantEvent::Stalled(status.into_owned()));
                return Ok(());
            }
        }
    }

    /// Adds the writes in the cluster to the history.
    pub(crate) fn collect_writes(&self, world: &mut World) {
        self.drain_writes().into_iter().for_each(|event| world.record(event));
    }
}

pub(crate) fn record(world: &mut World, event: PlantEvent) {
    world.record(event.into());
}

/// Records a change that the hub has accepted.
pub(crate) fn declare(world: &mut World, change: impl FnOnce(&mut Desired)) {
    let mut desired = world.history.plant().desired;
    change(&mut desired);
    record(world, PlantEvent::Declared(desired));
}

/// Runs the CLI, and returns its output if it succeeds. Unlike [`World::run`], it does not read the API.
pub(crate) fn run_at_hub(world: &mut World, arguments: &[&str]) -> Result<Option<String>> {
    world.record(Event::Began { request: Request::Other, line: arguments.join(" ") });
    let result = world.runtime.block_on(world.hub.run_cli(arguments))?;
    Ok(record_end(world, result))
}

fn record_end(world: &mut World, result: Option<Output>) -> Option<String> {
    world.record(Event::ended(result));
    world.history.commands.last().filter(|it| it.has_succeeded()).map(|it| it.output.clone())
}

/// Waits until an export would deploy `release`.
pub(crate) fn wait_for_release(world: &mut World, release: Release) -> Result<()> {
    let start = Instant::now();
    loop {
        let export = world.runtime.block_on(world.hub.get(&format!("{CLUSTERS}/{PLANT}/export")))?;
        if items(&export, "/images").contains(&json!(release.image)) {
            declare(world, |desired| desired.release = release);
            return Ok(());
        }
        ensure!(start.elapsed() < OBLIGATION_DEADLINE, "the hub did not release {}: {export}", release.image);
        world.tick()?;
    }
}

/// Runs a subcommand of `windlass key-group` that changes the site's keys.
pub(crate) fn change_key_group(world: &mut World, arguments: &[&str]) -> Result<()> {
    let file = world.directory.join("plant.agekey").display().to_string();
    run_at_hub(world, &[&["key-group"], arguments, &["--key-file", &file]].concat())?
        .context("failed to change the key group")?;
    declare(world, |desired| desired.group_keys += 1);
    Ok(())
}

/// Revokes a SOPS key of the site's project, and lists another one.
pub(crate) fn replace_project_key(world: &mut World) -> Result<()> {
    let keys = format!("group:{PLANT},secret:keys/key-{}", world.next_number());
    world
        .apply(&merged(open_project(PLANT), &json!({"metadata": {"annotations": {"windlass.io/sops-keys": keys}}})))?;
    declare(world, |desired| desired.project_keys += 1);
    Ok(())
}
