//! The life of a site from a kit: its nodes' settings, its credential, an outage of its API server, and upgrades.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::{Context as _, Result, ensure};
use windlass_tests::{Binaries, ControlPlane, WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::{Centre, Plant, output, text};

struct InstalledSite {
    centre: Centre,
    plane: ControlPlane,
    plant: Plant,
    commit: String,
}

fn field<'a>(printed: &'a str, name: &str) -> Result<&'a str> {
    let value = printed.lines().find_map(|line| line.trim().strip_prefix(name));
    value.map(str::trim).with_context(|| format!("no {name} in {printed}"))
}

impl InstalledSite {
    /// Installs a kit with a copy of a credential that lasts one hour.
    async fn install() -> Result<Self> {
        let (plane, centre) = tokio::try_join!(Box::pin(ControlPlane::start("north")), Box::pin(Centre::start()))?;
        let plant = Plant { name: "north".to_owned(), agent: None, folder: Workdir::new("host")? };
        let mut site = Self { commit: centre.commit("1")?, centre, plane, plant };
        let Self { centre, plane, .. } = &site;
        centre.add_cluster("north").await?;
        centre.deploy("north").await?;
        wait_until(WAIT_DEADLINE, "the rendered commit", async || {
            Ok(centre.run(&["app", "manifests", "north"]).await?.contains("ConfigMap").then_some(()))
        })
        .await?;
        site.write_binary(b"\x7fELF")?;
        let kit = "airgap kit --cluster north --agent-binary binary --listen-registry 127.0.0.1:0 -o drive";
        let kit = centre.run(&Vec::from_iter(kit.split(' '))).await?;
        let passphrase = centre.files.write("passphrase", field(&kit, "Passphrase:")?)?;
        let binding = "create clusterrolebinding brief --clusterrole cluster-admin --serviceaccount default:default";
        plane.kubectl(&Vec::from_iter(binding.split(' '))).await?;
        let (brief, drive) =
            (plane.service_account_kubeconfig("default", "default").await?, centre.files.join("drive"));
        let flags = ["--kubeconfig", text(&brief)?, "--copy-kubeconfig", "--passphrase-file", text(&passphrase)?];
        let installed = site.on_host(&[&["install", text(&drive)?][..], &flags].concat()).await?;
        site.start().await?;
        let settings = site.plant.run(&["registry"]).await?;
        ensure!(field(&settings, "authorization")? == field(&kit, "authorization")?, "the kit has another password");
        site.plant.run(&["report", "-o", text(&site.centre.files.join("report"))?]).await?;
        site.centre.run(&["airgap", "import", "report", "--key", field(&installed, "Agent key:")?]).await?;
        site.centre.await_synced(&site.plant, &site.commit).await.map(|()| site)
    }

    /// Writes an executable that the CLI takes for an agent.
    fn write_binary(&self, content: &[u8]) -> Result<()> {
        let markers = b" WINDLASS_AGENT_LISTEN_REGISTRY _default/hosts.toml";
        Ok(fs::write(self.centre.files.join("binary"), [content, markers].concat())?)
    }

    async fn start(&mut self) -> Result<()> {
        self.plant.start(&["--config", text(&self.plant.folder.join("etc/windlass/agent.toml"))?]).await
    }

    async fn on_host(&self, arguments: &[&str]) -> Result<String> {
        self.plant.run(&[arguments, &["--prefix", text(self.plant.folder.path())?]].concat()).await
    }

    /// Checks whether the site's status, the import of its report and the hub's status all contain a phrase.
    async fn shows(&self, phrase: &str, is_expected: bool) -> Result<()> {
        let (status, import) = (self.plant.run(&["status"]).await?, self.centre.carry_report(&self.plant, &[]).await?);
        let printed = [status, import, self.centre.run(&["airgap", "status"]).await?];
        ensure!(printed.iter().all(|text| text.contains(phrase) == is_expected), "{phrase}: {printed:?}");
        Ok(())
    }

    async fn upgrade(&self) -> Result<String> {
        self.on_host(&["upgrade", text(&self.centre.files.join("update"))?, "--trial-seconds", "3"]).await
    }

    /// Checks that a rollback installs the earlier binary once, and keeps an export that the new agent has imported.
    async fn rolls_back_to(&mut self, earlier: &str) -> Result<()> {
        let commit = self.centre.commit("2")?;
        let (export, _) = self.centre.export(&self.plant, "second", &commit).await?;
        self.plant.import(&export, &[]).await?;
        self.centre.await_synced(&self.plant, &commit).await?;
        self.plant.stop().await?;
        let rollback = ["upgrade", "--rollback", "--trial-seconds", "1"];
        self.on_host(&rollback).await?;
        ensure!(fs::read(self.plant.folder.join("usr/local/bin/windlass-agent"))? == earlier.as_bytes());
        let again = self.on_host(&rollback).await.map_err(|error| format!("{error:#}"));
        ensure!(again.as_ref().is_err_and(|error| error.contains("no earlier agent")), "{again:?}");
        fs::remove_file(self.plant.folder.join("data/control.sock"))?;
        self.start().await?;
        self.centre.await_synced(&self.plant, &commit).await
    }

    async fn refuses_upgrade(&self, reason: &str) -> Result<()> {
        let binary = || fs::read(self.plant.folder.join("usr/local/bin/windlass-agent"));
        let (before, result) = (binary()?, self.upgrade().await.map_err(|error| format!("{error:#}")));
        ensure!(result.as_ref().is_err_and(|error| error.contains(reason)), "expected {reason:?}: {result:?}");
        ensure!(binary()? == before, "the binary has changed");
        Ok(())
    }
}

#[test]
fn a_site_reports_an_expiry_and_an_outage_and_recovers_from_both() -> Result<()> {
    scenario(async {
        let mut site = Box::pin(InstalledSite::install()).await?;
        site.shows("windlass-agent service-account", true).await?;
        site.on_host(&["service-account", "--kubeconfig", text(&site.plane.kubeconfig())?]).await?;
        site.plane.kubectl(&["delete", "clusterrolebinding", "brief"]).await?;
        site.plant.stop().await?;
        site.plane.stop_api_server()?;
        site.start().await?;
        site.shows("API server", true).await?;
        let status = &site.centre.hub.look.get("applications", "argocd", "north").await?["status"];
        ensure!(status["health"]["status"] == "Unknown", "{status}");
        site.plane.start_api_server().await?;
        site.centre.await_synced(&site.plant, &site.commit).await?;
        site.shows("credential", false).await
    })
}

#[test]
fn a_running_agent_shows_no_earlier_health_at_the_start_of_an_outage() -> Result<()> {
    scenario(async {
        let mut site = Box::pin(InstalledSite::install()).await?;
        site.plane.stop_api_server()?;
        let printed = site.plant.run(&["status"]).await?;
        ensure!(printed.contains("Unknown") && !printed.contains("Healthy"), "{printed}");
        site.centre.carry_report(&site.plant, &[]).await?;
        let status = &site.centre.hub.look.get("applications", "argocd", "north").await?["status"];
        ensure!(status["sync"]["status"] == "Unknown" && status["health"]["status"] == "Unknown", "{status}");
        Ok(())
    })
}

#[test]
fn only_a_signed_agent_that_starts_replaces_the_installed_one_until_a_rollback() -> Result<()> {
    scenario(async {
        let mut site = Box::pin(InstalledSite::install()).await?;
        let flags = ["--agent-binary", "binary"];
        let (update, _) = site.centre.export_when(&site.plant, "update", &flags, |_| true).await?;
        fs::write(update.join("windlass-agent"), "changed")?;
        site.refuses_upgrade("was changed").await?;

        // A debug build takes long to hash, so the export carries a small executable that runs it.
        let agent = Binaries::locate()?.path("windlass-agent")?;
        let source =
            format!("#include <unistd.h>\nint main(int n, char **words) {{ return execv({agent:?}, words); }}");
        let mut compile = tokio::process::Command::new("cc");
        compile.arg(site.centre.files.write("agent.c", source)?).current_dir(site.centre.files.path());
        output(compile).await?;
        site.write_binary(&fs::read(site.centre.files.join("a.out"))?)?;
        site.centre.export_when(&site.plant, "update", &flags, |_| true).await?;
        site.refuses_upgrade("stop it").await?;
        site.plant.stop().await?;
        let installed = site.plant.folder.join("usr/local/bin/windlass-agent");
        fs::write(&installed, "#!/bin/sh\necho windlass-agent 99.0.0\n")?;
        fs::set_permissions(&installed, fs::Permissions::from_mode(0o755))?;
        site.refuses_upgrade("older than the installed").await?;
        let earlier =
            format!("#!/bin/sh\n[ $1 = --version ] && exec echo windlass-agent 0.1.0\nexec {agent:?} \"$@\"\n");
        fs::write(&installed, &earlier)?;

        // The new agent opens the checkpoint and rewrites this file, and then fails to load a certificate.
        let (settings, record) =
            ("etc/windlass/agent.toml", site.plant.folder.write("data/key-locations.json", "old")?);
        let valid = fs::read_to_string(site.plant.folder.join(settings))?;
        site.plant
            .folder
            .write(settings, format!("{valid}registry_certificate_file = 'x'\nregistry_key_file = 'x'"))?;
        site.refuses_upgrade("were restored").await?;
        ensure!(fs::read_to_string(record)? == "old", "the data is not the earlier agent's");
        site.plant.folder.write(settings, valid)?;

        site.upgrade().await?;
        ensure!(fs::read(&installed)? == fs::read(update.join("windlass-agent"))?);
        ensure!(!site.plant.folder.join("data/before-upgrade").exists(), "the copy of the keys was kept");
        fs::remove_file(site.plant.folder.join("data/control.sock"))?;
        site.start().await?;
        site.centre.await_synced(&site.plant, &site.commit).await?;
        Box::pin(site.rolls_back_to(&earlier)).await
    })
}
