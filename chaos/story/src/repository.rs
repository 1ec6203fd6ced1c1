//! The Git repository of an episode: a checkout, and the bare repository that the hub polls.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use windlass_test_host::Workdir;

#[derive(Debug)]
pub(crate) struct Repository {
    pub(crate) checkout: PathBuf,
    pub(crate) url: String,
    files: BTreeMap<String, String>,
}

impl Repository {
    pub(crate) fn create(directory: &Workdir) -> Result<Self> {
        git(directory.path(), &["init", "-q", "-b", "main", "checkout"])?;
        git(directory.path(), &["init", "-q", "--bare", "-b", "main", "fleet.git"])?;
        let url = format!("file://{}", directory.join("fleet.git").display());
        git(&directory.join("checkout"), &["remote", "add", "origin", &url])?;
        Ok(Self { checkout: directory.join("checkout"), url, files: BTreeMap::new() })
    }

    /// Replaces the files of the checkout. Returns whether any has changed.
    pub(crate) fn write(&mut self, files: BTreeMap<String, String>) -> Result<bool> {
        for path in self.files.keys().filter(|path| !files.contains_key(*path)) {
            fs::remove_file(self.checkout.join(path))?;
        }
        for (path, content) in files.iter().filter(|(path, content)| self.files.get(*path) != Some(content)) {
            let path = self.checkout.join(path);
            fs::create_dir_all(path.parent().unwrap_or(&self.checkout))?;
            fs::write(&path, content).with_context(|| format!("failed to write {}", path.display()))?;
        }
        Ok(std::mem::replace(&mut self.files, files) != self.files)
    }

    /// Commits the checkout and returns the commit's ID.
    pub(crate) fn commit(&self, message: &str) -> Result<String> {
        git(&self.checkout, &["add", "-A"])?;
        git(
            &self.checkout,
            &["-c", "user.name=story", "-c", "user.email=story@example.invalid", "commit", "-qm", message],
        )?;
        git(&self.checkout, &["rev-parse", "HEAD"])
    }

    pub(crate) fn push(&self) -> Result<()> {
        git(&self.checkout, &["push", "-q", "origin", "HEAD:main"]).map(drop)
    }
}

fn git(directory: &Path, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new("git");
    // A Git hook that runs the tests sets variables that would select the developer's repository.
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).env("GIT_CONFIG_NOSYSTEM", "1");
    let output = command.current_dir(directory).args(arguments).output().context("failed to run git")?;
    ensure!(output.status.success(), "git {} failed: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
