//! Runs the code blocks of one section of a how-to page, with the page's example paths and addresses replaced.

use std::{env, ffi::OsString, fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result, ensure};
use windlass_chaos::cluster::group::Group;
use windlass_tests::{Binaries, Process, WAIT_DEADLINE, Workdir, workspace_root};

/// The code blocks of a section, and the directory in which its commands run.
pub(super) struct Runbook {
    /// The language and the text of each block.
    blocks: Vec<(String, String)>,
    /// The home and working directory. It contains `admin.kubeconfig` and `operator.key`.
    pub(super) home: Workdir,
    pub(super) environment: Vec<(String, OsString)>,
    /// The directories in `PATH`, before those of the test's own `PATH`.
    pub(super) programs: Vec<PathBuf>,
}

impl Runbook {
    /// Reads the section of a page in `deploy/docs/how-to` that starts with the line `heading`.
    pub(super) fn read(page: &str, heading: &str, group: &Group) -> Result<Self> {
        let text = fs::read_to_string(workspace_root().join("deploy/docs/how-to").join(page))?;
        let (_, section) =
            text.split_once(&format!("\n{heading}\n")).with_context(|| format!("no {heading} in {page}"))?;
        let section = section.split("\n##").next().unwrap_or_default();
        let blocks = section.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        let blocks = blocks.map(|(language, text)| (language.to_owned(), text.to_owned())).collect();
        let home = Workdir::new("runbook")?;
        fs::copy(group.data(0).join("admin.kubeconfig"), home.join("admin.kubeconfig"))?;
        fs::copy(group.folder().join("operator.key"), home.join("operator.key"))?;
        Ok(Self { blocks, home, environment: Vec::new(), programs: vec![Binaries::locate()?.dir().to_owned()] })
    }

    /// Replaces an example value, which must occur in the section.
    pub(super) fn replace(&mut self, shown: &str, actual: &str) -> Result<()> {
        ensure!(self.blocks.iter().any(|(_, text)| text.contains(shown)), "the section does not contain {shown}");
        self.blocks.iter_mut().for_each(|(_, text)| *text = text.replace(shown, actual));
        Ok(())
    }

    /// Returns the text of a block, by its position among the blocks of the same language.
    pub(super) fn block(&self, language: &str, index: usize) -> Result<&str> {
        let mut texts = self.blocks.iter().filter(|(known, _)| known == language).map(|(_, text)| text.as_str());
        texts.nth(index).with_context(|| format!("the section has no {language} block {index}"))
    }

    /// Runs an `sh` block, checks its exit code, and returns its output.
    pub(super) async fn step(&self, index: usize, code: i32) -> Result<String> {
        self.shell(self.block("sh", index)?, code).await
    }

    /// Runs commands as [`Self::step`] does.
    pub(super) async fn shell(&self, commands: &str, code: i32) -> Result<String> {
        let inherited = env::var_os("PATH").context("PATH is not set")?;
        let path = env::join_paths(self.programs.iter().cloned().chain(env::split_paths(&inherited)))?;
        let mut bash = Command::new("bash");
        bash.args(["-e", "-c", commands]).current_dir(self.home.path()).env_clear();
        bash.env("HOME", self.home.path()).env("PATH", path).env("KUBECONFIG", self.home.join("admin.kubeconfig"));
        bash.envs(self.environment.iter().cloned());
        let logs = Workdir::new("step")?;
        let mut process = Process::start("step", logs.path(), bash)?;
        let (status, output) = (process.wait_for_exit(WAIT_DEADLINE).await?, process.log()?);
        ensure!(status.code() == Some(code), "expected exit code {code}, got {status}:\n{commands}\n{output}");
        Ok(output)
    }

    /// Checks that `output` contains each line of the section's first `text` block.
    pub(super) fn expect_shown(&self, output: &str) -> Result<()> {
        for line in self.block("text", 0)?.lines().map(str::trim) {
            ensure!(output.contains(line), "the page shows {line:?}, but the output is:\n{output}");
        }
        Ok(())
    }
}
