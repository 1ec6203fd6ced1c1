//! A local Git server and work trees that push to it. Both use the real `git` and ignore the user's Git configuration.

use std::{
    fs,
    io::{BufWriter, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use windlass_formats::percent;

use crate::{Process, START_DEADLINE, Tools, Workdir, free_port};

/// The authentication that a Git server requires for both fetch and push.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Access {
    /// No authentication.
    #[default]
    Anonymous,
    /// HTTP basic authentication.
    Basic { user: String, password: String },
    /// A token in `Authorization: Bearer`.
    Bearer { token: String },
}

/// A Git server process that serves the bare repositories in one directory over smart HTTP.
#[derive(Debug)]
pub struct GitServer {
    process: Process,
    root: PathBuf,
    url: String,
    access: Access,
    /// The directory `root`, if the server owns it.
    _directory: Option<Workdir>,
}

/// A temporary Git work tree on branch `main`, whose commits have a fixed author.
#[derive(Debug)]
pub struct GitRepo {
    dir: Workdir,
    remote: String,
    url: String,
}

impl GitServer {
    /// Starts a server without authentication in a temporary directory, which is deleted with the server.
    pub async fn temporary() -> Result<Self> {
        Self::temporary_with(Access::Anonymous).await
    }

    /// As [`Self::temporary`], with the given authentication.
    pub async fn temporary_with(access: Access) -> Result<Self> {
        let directory = Workdir::new("repositories")?;
        let mut server = Self::start_with(directory.path(), access).await?;
        server._directory = Some(directory);
        Ok(server)
    }

    /// Starts a server without authentication for the repositories in the existing directory `root`.
    pub async fn start(root: &Path) -> Result<Self> {
        Self::start_with(root, Access::Anonymous).await
    }

    /// Starts a server for the repositories in `root` that requires the given authentication.
    pub async fn start_with(root: &Path, access: Access) -> Result<Self> {
        let mut command = Command::new(Tools::locate()?.path("githttp")?);
        // Use a fixed port, so that the URL stays the same after a restart.
        command.arg("-dir").arg(root).arg("-listen").arg(format!("127.0.0.1:{}", free_port()?));
        match &access {
            Access::Anonymous => {}
            Access::Basic { user, password } => {
                command.arg("-basic").arg(format!("{user}:{password}"));
            }
            Access::Bearer { token } => {
                command.arg("-bearer").arg(token);
            }
        }
        let mut process = Process::start_with_open_stdin("githttp", root, command)?;
        let url = process.wait_for_line("http://127.0.0.1:", START_DEADLINE).await?;
        let root = root.to_path_buf();
        Ok(Self { process, root, url, access, _directory: None })
    }

    /// Returns `http://127.0.0.1:PORT`, without credentials.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the directory of the bare repositories.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the URL of the repository `name`, without credentials.
    #[must_use]
    pub fn repository_url(&self, name: &str) -> String {
        format!("{}/{name}.git", self.url)
    }

    /// Creates an empty bare repository `name.git`, and returns a work tree that pushes to it.
    pub fn create(&self, name: &str) -> Result<GitRepo> {
        let bare = self.root.join(format!("{name}.git"));
        git(&self.root, &["init", "--quiet", "--bare", "--initial-branch=main", &path_text(&bare)?])?;
        let url = self.repository_url(name);
        let remote = match &self.access {
            Access::Basic { user, password } => {
                let (user, password) = (percent::encode(user), percent::encode(password));
                url.replacen("http://", &format!("http://{user}:{password}@"), 1)
            }
            Access::Anonymous | Access::Bearer { .. } => url.clone(),
        };
        let repo = GitRepo::init(&remote, url)?;
        if let Access::Bearer { token } = &self.access {
            repo.git(&["config", "http.extraHeader", &format!("Authorization: Bearer {token}")])?;
        }
        Ok(repo)
    }

    /// Commits files to a branch of the repository `name`, creating it if needed, and returns the commit SHA.
    ///
    /// Uses `git fast-import` instead of a work tree, which is fast enough for thousands of files or repositories.
    pub fn import(
        &self,
        name: &str,
        branch: &str,
        files: impl IntoIterator<Item = (String, Vec<u8>)>,
    ) -> Result<String> {
        let bare = self.root.join(format!("{name}.git"));
        if !bare.exists() {
            git(
                &self.root,
                &["init", "--quiet", "--bare", "--template=", "--initial-branch=main", &path_text(&bare)?],
            )?;
        }
        let reference = format!("refs/heads/{branch}");
        let parent = ["HEAD", reference.as_str()].into_iter().rev().find_map(|from| {
            let found = git(&bare, &["rev-parse", "--verify", "--quiet", from]).ok()?;
            Some(found.trim().to_owned())
        });
        let mut import = Command::new("git")
            .current_dir(&bare)
            // Test data is often random, so compressing it would only waste time.
            .args(["-c", "core.compression=0", "-c", "pack.compression=0", "fast-import", "--quiet", "--force"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .context("run git")?;
        let mut stream = BufWriter::new(import.stdin.take().context("its standard input")?);
        write!(stream, "commit {reference}\ncommitter tests <tests@windlass.invalid> 1700000000 +0000\ndata 0\n")?;
        if let Some(parent) = parent {
            writeln!(stream, "from {parent}")?;
        }
        for (path, content) in files {
            write!(stream, "M 100644 inline {path}\ndata {}\n", content.len())?;
            stream.write_all(&content)?;
            writeln!(stream)?;
        }
        stream.flush()?;
        drop(stream);
        ensure!(import.wait()?.success(), "git fast-import failed");
        Ok(git(&bare, &["rev-parse", &reference])?.trim().to_owned())
    }

    /// Returns one line for each request so far: `ok` or `401`, the method and the path.
    pub fn requests(&self) -> Result<Vec<String>> {
        let log = self.process.log()?;
        Ok(log.lines().filter_map(|line| line.strip_prefix("githttp: ")).map(str::to_owned).collect())
    }

    /// Returns the server process, for pausing, killing or restarting it. The URL survives a restart.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }
}

impl GitRepo {
    /// Creates an empty work tree that pushes to `remote`, which may contain credentials. `url` is the same URL without
    /// them.
    pub fn init(remote: &str, url: String) -> Result<Self> {
        let dir = Workdir::new("work-tree")?;
        git(dir.path(), &["init", "--quiet", "--initial-branch=main"])?;
        git(dir.path(), &["remote", "add", "origin", remote])?;
        let remote = remote.to_owned();
        Ok(Self { dir, remote, url })
    }

    /// Returns the URL of the repository, without credentials.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the push URL, including any credentials.
    #[must_use]
    pub fn remote(&self) -> &str {
        &self.remote
    }

    /// Returns the path of the work tree.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a file in the work tree, creating its parent directories.
    pub fn write(&self, path: &str, content: &str) -> Result<()> {
        self.dir.write(path, content).map(drop)
    }

    /// Removes a file or a directory of the work tree.
    pub fn remove(&self, path: &str) -> Result<()> {
        let path = self.dir.join(path);
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.with_context(|| format!("remove {}", path.display()))
    }

    /// Copies the directory `source` to the path `into` in the work tree.
    pub fn copy_from(&self, source: &Path, into: &str) -> Result<()> {
        let target = self.dir.join(into);
        copy(source, &target).with_context(|| format!("copy {} into the work tree", source.display()))
    }

    /// Commits the whole work tree, even if nothing changed, and returns the commit SHA.
    pub fn commit(&self, message: &str) -> Result<String> {
        self.git(&["add", "--all"])?;
        self.git(&["commit", "--quiet", "--allow-empty", "--message", message])?;
        self.head()
    }

    /// Commits and pushes the work tree, and returns the commit SHA.
    pub fn commit_and_push(&self, message: &str) -> Result<String> {
        let sha = self.commit(message)?;
        self.push()?;
        Ok(sha)
    }

    /// Force-pushes the current branch and all tags.
    pub fn push(&self) -> Result<()> {
        self.git(&["push", "--quiet", "--force", "--tags", "origin", "HEAD"]).map(drop)
    }

    /// Returns the SHA of the current commit.
    pub fn head(&self) -> Result<String> {
        Ok(self.git(&["rev-parse", "HEAD"])?.trim().to_owned())
    }

    /// Runs git in the work tree, and returns its stdout.
    pub fn git(&self, arguments: &[&str]) -> Result<String> {
        git(self.dir.path(), arguments)
    }
}

/// Runs git in a directory without the system and user configuration, and returns its stdout.
pub(crate) fn git(directory: &Path, arguments: &[&str]) -> Result<String> {
    const FIXED: [(&str, &str); 4] = [
        ("http.proxy", ""),
        ("gc.auto", "0"), // a background process would outlive the test
        ("maintenance.auto", "false"),
        ("advice.detachedHead", "false"),
    ];
    let mut command = Command::new("git");
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "PATH"));
    for (name, value) in FIXED {
        command.arg("-c").arg(format!("{name}={value}"));
    }
    let output = command
        .current_dir(directory)
        .args(arguments)
        .envs([
            ("HOME", "/nonexistent"),
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_CONFIG_GLOBAL", "/dev/null"),
            ("GIT_TERMINAL_PROMPT", "0"),
            ("GIT_AUTHOR_NAME", "Windlass Tests"),
            ("GIT_AUTHOR_EMAIL", "tests@windlass.invalid"),
            ("GIT_COMMITTER_NAME", "Windlass Tests"),
            ("GIT_COMMITTER_EMAIL", "tests@windlass.invalid"),
        ])
        .stdin(Stdio::null())
        .output()
        .context("run git")?;
    ensure!(
        output.status.success(),
        "git {} failed: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    String::from_utf8(output.stdout).context("git's output is not UTF-8")
}

fn path_text(path: &Path) -> Result<String> {
    path.to_str().map(str::to_owned).context("a path that is not UTF-8")
}

fn copy(source: &Path, target: &Path) -> std::io::Result<()> {
    if source.is_symlink() {
        return std::os::unix::fs::symlink(fs::read_link(source)?, target);
    }
    if !source.is_dir() {
        return fs::copy(source, target).map(drop);
    }
    fs::create_dir_all(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        copy(&entry.path(), &target.join(entry.file_name()))?;
    }
    Ok(())
}
