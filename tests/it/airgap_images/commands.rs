//! Carries images to a site with the real commands, and checks their memory use.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_test_support::short_or_long;
use windlass_tests::{Binaries, GitRepo, GitServer, Process, WAIT_DEADLINE, scenario, wait_until};

use super::{FIRST, Layer, Registries, SECOND};
use crate::fleet::{Hub, automated};

const MEMORY_KIB_MAX: u64 = 100 << 10;

fn command_deadline() -> Duration {
    short_or_long(WAIT_DEADLINE, Duration::from_secs(300))
}

/// Returns the resident memory of a process without its mapped files, which are most of the memory of a debug build.
fn anonymous_kib(process: &Process) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid()?)).ok()?;
    status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?.parse().ok()
}

struct RoundTrip {
    hub: Hub,
    both: Registries,
}

impl RoundTrip {
    /// Runs a command, and returns whether it succeeded, with its output.
    async fn try_run(&self, line: &str) -> Result<(bool, String)> {
        let (program, arguments) = line.split_once(' ').context("no arguments")?;
        let files = &self.both.files;
        let mut command = Command::new(Binaries::locate()?.path(program)?);
        command.args(arguments.split(' ')).current_dir(files.path());
        command.env("WINDLASS_KUBECONFIG", &self.hub.kubeconfig).env("DOCKER_CONFIG", files.join("docker"));
        let logs = tempfile::tempdir_in(files.path())?;
        let (mut process, mut peak, mut resident) = (Process::start(program, logs.path(), command)?, 0, 0);
        wait_until(command_deadline(), line, async || {
            resident = process.memory_kib().map_or(resident, |(_, highest)| highest);
            peak = anonymous_kib(&process).unwrap_or(0).max(peak);
            Ok((!process.is_running()?).then_some(()))
        })
        .await?;
        println!("{line}: at most {resident} KiB resident, and {peak} KiB without mapped files");
        ensure!(peak <= MEMORY_KIB_MAX, "{line} used {peak} KiB of memory");
        Ok((process.wait_for_exit(WAIT_DEADLINE).await?.success(), process.log()?))
    }

    async fn run(&self, line: &str) -> Result<String> {
        let (succeeded, printed) = self.try_run(line).await?;
        ensure!(succeeded, "{line}: {printed}");
        Ok(printed)
    }

    async fn refuses(&self, line: &str, reason: &str) -> Result<()> {
        let (succeeded, printed) = self.try_run(line).await?;
        ensure!(!succeeded && printed.contains(reason), "{line}: {printed}");
        Ok(())
    }

    /// Enrols a site, and assigns it an Application with the manifests in `path`.
    async fn enrol(&self, repository: &GitRepo, site: &str, path: &str) -> Result<()> {
        let printed = self.run(&format!("windlass cluster add {site} --air-gapped")).await?;
        let command = printed.lines().find(|line| line.starts_with("windlass-agent ")).context("no command")?;
        let printed = self.run(&command.replace("/var/lib/windlass-agent", &format!("windlass-agent-{site}"))).await?;
        self.run(&format!("windlass airgap import {site}.report --key {}", crate::airgap::agent_key(&printed)?))
            .await?;
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": path, "namespace": "argocd"},
            "spec": {
                "project": "default", "source": {"repoURL": repository.url(), "path": path, "targetRevision": "main"},
                "destination": {"name": site, "namespace": "web"}, "syncPolicy": automated(true, true),
            },
        });
        self.hub.apply(&application).await
    }

    /// Checks that a site whose image does not exist is omitted from an export, which the other site can import.
    async fn omits_a_site_without_its_image(&self, repository: &GitRepo) -> Result<()> {
        let address = &self.both.central.address;
        let spec = json!({"containers": [{"name": "lost", "image": format!("{address}/lost:1")}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "lost"}, "spec": spec});
        repository.write("lost/pod.yaml", &pod.to_string())?;
        repository.commit_and_push("lost")?;
        self.enrol(repository, "mill", "lost").await?;
        wait_until(WAIT_DEADLINE, "the manifests of the second site", async || {
            Ok(self.run("windlass app manifests lost").await?.contains("lost:1").then_some(()))
        })
        .await?;
        let export = format!(
            "windlass airgap export --cluster mill --cluster plant -o both --images --skip-image registry.invalid/* \
             --plain-http {address}"
        );
        self.refuses(&export, "omits these clusters, because of the errors above: mill").await?;
        self.run("windlass-agent import both --data windlass-agent-plant --skip-images --dry-run").await?;
        self.refuses("windlass-agent import both --data windlass-agent-mill --skip-images", "foreign").await
    }

    fn commit(&self, repository: &GitRepo, tag: &str) -> Result<String> {
        let image = format!("{}/web:{tag}", self.both.central.address);
        let containers = json!([{"name": "web", "image": image}, {"name": "proxy", "image": "registry.invalid/proxy"}]);
        let pod =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": containers}});
        repository.write("web/pod.yaml", &pod.to_string())?;
        repository.commit_and_push(tag)
    }

    /// Exports the site until the export contains the image with this tag.
    async fn export(&self, directory: &str, tag: &str, flags: &str) -> Result<()> {
        let line = format!(
            "windlass airgap export --cluster plant -o {directory} --images --skip-image registry.invalid/* \
             --plain-http {}{flags}",
            self.both.central.address
        );
        wait_until(command_deadline(), "an export with the image", async || {
            if self.both.files.join(directory).exists() {
                fs::remove_dir_all(self.both.files.join(directory))?;
            }
            Ok(self.run(&line).await?.contains(&format!("/web:{tag}")).then_some(()))
        })
        .await
    }
}

#[test]
fn images_reach_the_site_in_bounded_memory_and_are_not_sent_twice() -> Result<()> {
    scenario(Box::pin(async {
        let Some(both) = Registries::start().await? else { return Ok(()) };
        let trip = RoundTrip { hub: Hub::start().await?, both };
        let both = &trip.both;
        let base = Layer { fill: 1, bytes: short_or_long(3 << 20, 2 << 30) };
        let first = both.central.push_image("web", "1", &[base, FIRST]).await?;
        let second = both.central.push_image("web", "2", &[base, SECOND]).await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("plants")?;
        trip.commit(&repository, "1")?;
        trip.enrol(&repository, "plant", "web").await?;
        let web = both.mirrored("web");
        let import = |export: &str| format!("windlass-agent import {export} --data windlass-agent-plant");
        let push_all = |export: &str| format!("{} --registry {}", import(export), both.site_url());
        let push = |export: &str| format!("{} --skip-image registry.invalid/*", push_all(export));

        trip.export("one", "1", "").await?;
        trip.refuses(&import("one"), "--registry").await?;
        trip.refuses(&push_all("one"), "nor in the site's registry: registry.invalid/proxy").await?;
        trip.run(&format!("{} --dry-run", push("one"))).await?;
        ensure!(both.site.pull(&web, "1").await.is_err(), "a dry run has pushed the image");
        ensure!(trip.run(&push("one")).await?.contains("hosts.toml"));
        ensure!(both.site.pull(&web, "1").await? == first);
        trip.run("windlass-agent report --data windlass-agent-plant -o plant.report").await?;
        trip.run("windlass airgap import plant.report").await?;

        trip.commit(&repository, "2")?;
        wait_until(WAIT_DEADLINE, "the site to need an export", async || {
            Ok(trip.run("windlass airgap status --needs-export").await?.contains("NeedsExport").then_some(()))
        })
        .await?;
        trip.export("two", "2", "").await?;
        ensure!(trip.run("windlass airgap status").await?.contains("AwaitsReport"));
        ensure!(!both.layer_file("two", base).exists());
        let layer = both.layer_file("two", SECOND);
        let content = fs::read(&layer)?;
        fs::write(&layer, "damaged")?;
        trip.refuses(&push("two"), "is damaged").await?;
        // The refusal has not used up the export's place in the order.
        fs::write(&layer, content)?;
        trip.run(&push("two")).await?;
        ensure!(both.site.pull(&web, "2").await? == second);

        trip.export("full", "2", " --full").await?;
        ensure!(both.layer_file("full", base).exists());
        Box::pin(trip.omits_a_site_without_its_image(&repository)).await
    }))
}
