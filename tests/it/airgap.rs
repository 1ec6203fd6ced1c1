//! A hub and air-gapped sites that exchange only files, all with the real binaries.

mod installed;
mod refusals;
mod rollback;
mod round_trip;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use windlass_airgap::export::SiteIndex;
use windlass_tests::{Binaries, GitRepo, GitServer, Process, WAIT_DEADLINE, Workdir, wait_until};

use crate::fleet::{Hub, automated};

/// The value in the Secret of [`Centre::commit`].
pub(crate) const PASSWORD: &str = "hunter2-of-the-plant";

/// Returns the key in the output of `windlass-agent report`.
pub(crate) fn agent_key(printed: &str) -> Result<&str> {
    printed.lines().find_map(|line| line.strip_prefix("Agent key: ")).context("the report names no key")
}

/// The hub, with a Git repository and a directory for the files that are carried.
pub(crate) struct Centre {
    pub(crate) hub: Hub,
    pub(crate) repository: GitRepo,
    pub(crate) files: Workdir,
    _git: GitServer,
}

/// An air-gapped site. Its agent runs only after [`Plant::start`].
pub(crate) struct Plant {
    pub(crate) name: String,
    pub(crate) agent: Option<Process>,
    pub(crate) folder: Workdir,
}

/// Runs a command, and returns its output, or an error with its standard error.
pub(crate) async fn output(mut command: tokio::process::Command) -> Result<String> {
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(WAIT_DEADLINE, command.output()).await;
    let output = output.with_context(|| format!("{:?} hangs", command.as_std()))??;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

pub(crate) fn text(path: &Path) -> Result<&str> {
    path.to_str().context("the path is not UTF-8")
}

impl Centre {
    pub(crate) async fn start() -> Result<Self> {
        let git = GitServer::temporary().await?;
        let (hub, repository) = (Hub::start().await?, git.create("plants")?);
        Ok(Self { hub, repository, files: Workdir::new("carried")?, _git: git })
    }

    /// Runs `windlass` in the directory of the carried files.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<String> {
        let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        command.args(arguments).env("WINDLASS_KUBECONFIG", &self.hub.kubeconfig).current_dir(self.files.path());
        command.env("XDG_STATE_HOME", self.files.join("state"));
        output(command).await.with_context(|| format!("windlass {arguments:?}"))
    }

    /// Adds a Cluster, and imports the first report of its site. The Application `name` deploys `web/` to it.
    pub(crate) async fn enrol(&self, name: &str) -> Result<Plant> {
        let plant = self.register(name).await?;
        self.deploy(name).await.map(|()| plant)
    }

    /// Does the same as [`Self::enrol`], without an Application.
    pub(crate) async fn register(&self, name: &str) -> Result<Plant> {
        let printed = self.add_cluster(name).await?;
        let pin = printed.split_whitespace().find(|word| word.starts_with("sha256:")).context("no root pin")?;
        let plant = Plant { name: name.to_owned(), agent: None, folder: Workdir::new(name)? };
        self.carry_report(&plant, &["--cluster", name, "--root-pin", pin]).await.map(|_| plant)
    }

    pub(crate) async fn add_cluster(&self, name: &str) -> Result<String> {
        self.run(&["cluster", "add", name, "--air-gapped", "--label", "ring=plants"]).await
    }

    /// Creates the Application `name`, which deploys `web/` to the Cluster with that name.
    pub(crate) async fn deploy(&self, name: &str) -> Result<()> {
        let source = json!({"repoURL": self.repository.url(), "path": "web", "targetRevision": "main"});
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "namespace": "argocd", "finalizers": ["resources-finalizer.argocd.argoproj.io"]},
            "spec": {
                "project": "default", "source": source,
                "destination": {"name": name, "namespace": "web"}, "syncPolicy": automated(true, true),
            },
        });
        self.hub.apply(&application).await
    }

    /// Commits the ConfigMap `web` with this version, and the Secret `db`, which never changes.
    pub(crate) fn commit(&self, version: &str) -> Result<String> {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"v": version}});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"p": PASSWORD}});
        self.repository.write("web/map.yaml", &map.to_string())?;
        self.repository.write("web/secret.yaml", &secret.to_string())?;
        self.repository.commit_and_push(version)
    }

    /// Exports a site until the index passes `check`, and returns the directory `name` with its index.
    pub(crate) async fn export_when(
        &self,
        plant: &Plant,
        name: &str,
        flags: &[&str],
        check: impl Fn(&SiteIndex) -> bool,
    ) -> Result<(PathBuf, SiteIndex)> {
        let directory = self.files.join(name);
        wait_until(WAIT_DEADLINE, format!("the export {name}"), async || {
            if directory.exists() {
                fs::remove_dir_all(&directory)?;
            }
            self.run(&[&["airgap", "export", "--cluster", plant.name.as_str(), "-o", name][..], flags].concat())
                .await?;
            let index = fs::read_to_string(directory.join(format!("sites/{}.index", plant.name)))?;
            let index = SiteIndex::unverified(&index)?;
            Ok(check(&index).then(|| (directory.clone(), index)))
        })
        .await
    }

    /// Exports a site once its Application is released at `commit`.
    pub(crate) async fn export(&self, plant: &Plant, name: &str, commit: &str) -> Result<(PathBuf, SiteIndex)> {
        self.export_when(plant, name, &[], |index| is_released(index, commit)).await
    }

    /// Writes a report at the site, and imports it at the hub.
    pub(crate) async fn carry_report(&self, plant: &Plant, flags: &[&str]) -> Result<String> {
        let file = self.files.join(format!("{}.report", plant.name));
        let printed = plant.run(&[&["report", "-o", text(&file)?][..], flags].concat()).await?;
        self.run(&["airgap", "import", text(&file)?, "--key", agent_key(&printed)?]).await
    }

    /// Carries reports until the hub shows the site's Application as Synced to `commit` and Healthy.
    pub(crate) async fn await_synced(&self, plant: &Plant, commit: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, "a report of the sync", async || {
            self.carry_report(plant, &[]).await?;
            let status = &self.hub.look.get("applications", "argocd", &plant.name).await?["status"];
            let (sync, operation) = (&status["sync"], &status["operationState"]["phase"]);
            let is_synced = sync["revision"] == commit && sync["status"] == "Synced" && operation == "Succeeded";
            ensure!(is_synced && status["health"]["status"] == "Healthy", "{status}");
            Ok(Some(()))
        })
        .await
    }
}

/// Returns whether an export releases its first Application at `commit`.
pub(crate) fn is_released(index: &SiteIndex, commit: &str) -> bool {
    let released = index.desired.assignments.first().and_then(|assignment| assignment.released.as_ref());
    released.is_some_and(|bundle| bundle.revision == commit)
}

impl Plant {
    fn command(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(Binaries::locate()?.path("windlass-agent")?);
        command.args(arguments).arg("--data").arg(self.folder.join("data"));
        Ok(command)
    }

    /// Starts or restarts the agent, and waits until it accepts commands.
    pub(crate) async fn start(&mut self, flags: &[&str]) -> Result<()> {
        self.start_with(flags, &[]).await
    }

    /// Does the same as [`Self::start`], with these environment variables.
    pub(crate) async fn start_with(&mut self, flags: &[&str], variables: &[(&str, &str)]) -> Result<()> {
        self.stop().await?;
        let mut command = self.command(flags)?;
        command.env("RUST_LOG", "warn,windlass=debug").envs(variables.iter().copied());
        let agent = self.agent.insert(Process::start(&format!("agent-{}", self.name), self.folder.path(), command)?);
        let socket = self.folder.join("data/control.sock");
        wait_until(WAIT_DEADLINE, "the agent's socket", async || {
            agent.ensure_running()?;
            Ok(socket.exists().then_some(()))
        })
        .await
    }

    pub(crate) async fn stop(&mut self) -> Result<()> {
        if let Some(mut agent) = self.agent.take() {
            agent.terminate().await?;
            fs::remove_file(self.folder.join("data/control.sock"))?;
        }
        Ok(())
    }

    /// Runs a subcommand of `windlass-agent`.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<String> {
        output(self.command(arguments)?.into()).await.with_context(|| format!("windlass-agent {arguments:?}"))
    }

    pub(crate) async fn import(&self, export: &Path, flags: &[&str]) -> Result<String> {
        self.run(&[&["import", text(export)?][..], flags].concat()).await
    }

    /// Checks that an import fails with a message that contains `reason`.
    pub(crate) async fn refuses(&self, export: &Path, flags: &[&str], reason: &str) -> Result<()> {
        let message = self.import(export, flags).await.map_err(|error| error.root_cause().to_string());
        ensure!(message.as_ref().is_err_and(|message| message.contains(reason)), "expected {reason:?}: {message:?}");
        Ok(())
    }
}
