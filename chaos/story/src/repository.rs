//! The Git repository of an episode: a checkout, and the bare repository that the hub polls.

mod server;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use serde_json::Value;
use windlass_test_host::Workdir;

pub(crate) use self::server::USER;
use crate::machines::run;

#[derive(Debug)]
pub(crate) struct Repository {
    pub(crate) checkout: PathBuf,
    pub(crate) url: String,
    bare: PathBuf,
    files: BTreeMap<String, String>,
}

impl Repository {
    pub(crate) fn create(directory: &Workdir, name: &str) -> Result<Self> {
        let (checkout, bare) = (directory.join(format!("{name}-checkout")), directory.join(format!("{name}.git")));
        git(directory.path(), &["init", "-q", "-b", "main", &checkout.display().to_string()])?;
        git(directory.path(), &["init", "-q", "--bare", "-b", "main", &bare.display().to_string()])?;
        let url = format!("file://{}", bare.display());
        git(&checkout, &["remote", "add", "origin", &url])?;
        Ok(Self { checkout, bare, url, files: BTreeMap::new() })
    }

    /// Commits and pushes further files.
    pub(crate) fn add(&mut self, files: impl IntoIterator<Item = (String, String)>) -> Result<()> {
        self.write(self.files.clone().into_iter().chain(files).collect())?;
        self.commit("more files")?;
        self.push()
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
        self.push_to("main")
    }

    pub(crate) fn push_to(&self, branch: &str) -> Result<()> {
        git(&self.checkout, &["push", "-q", &self.bare.display().to_string(), &format!("HEAD:refs/heads/{branch}")])
            .map(drop)
    }

    /// Moves the bare repository away from its URL, or back. Pushes still succeed.
    pub(crate) fn set_reachable(&mut self, is_reachable: bool) -> Result<()> {
        let moved = self.bare.with_extension(if is_reachable { "git" } else { "hidden" });
        Ok(fs::rename(std::mem::replace(&mut self.bare, moved.clone()), moved)?)
    }

    /// Reads the files of a commit, which must be JSON.
    pub(crate) fn manifests(&self, commit: &str) -> Result<Vec<Value>> {
        let read = |path| Ok(serde_json::from_str(&git(&self.checkout, &["show", &format!("{commit}:{path}")])?)?);
        git(&self.checkout, &["ls-tree", "-r", "--name-only", commit])?.lines().map(read).collect()
    }
}

fn git(directory: &Path, arguments: &[&str]) -> Result<String> {
    Ok(run(git_command(directory).args(arguments))?.trim().to_owned())
}

fn git_command(directory: &Path) -> Command {
    let mut command = Command::new("git");
    // A Git hook that runs the tests sets variables that would select the developer's repository.
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).env("GIT_CONFIG_NOSYSTEM", "1");
    command.current_dir(directory);
    command
}
