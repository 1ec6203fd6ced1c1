//! Runs an OpenSSH server and GnuPG for tests, each with its own keys in a temporary directory.
//!
//! The hub's tests include this file with `#[path]`.

#![allow(dead_code, unreachable_pub, reason = "each test binary that includes this file uses only part of it")]

use std::{
    fs,
    os::{fd::OwnedFd, unix::fs::PermissionsExt as _},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;
use tokio::{net::TcpListener, task::JoinSet};

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs `ssh-keygen -f FILE` and returns the private key. The key has no passphrase unless `options` sets one.
pub fn keygen(file: &Path, options: &str) -> Result<String> {
    output(Command::new("ssh-keygen").args(["-q", "-N", "", "-f"]).arg(file).args(options.split(' ')))?;
    Ok(fs::read_to_string(file)?)
}

/// A local SSH server that runs `sshd -i` for each connection, and accepts logins as the current user.
#[derive(Debug)]
pub struct Sshd {
    pub dir: TempDir,
    port: u16,
    user: String,
    _serving: JoinSet<Result<()>>,
}

impl Sshd {
    /// Starts the server, with `settings` added to its `sshd_config`.
    pub async fn start(program: PathBuf, settings: &str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let (config, home) = (dir.path().join("config"), dir.path().display());
        let mut text = format!(
            "{settings}\nAuthorizedKeysFile {home}/user.pub\nAuthenticationMethods publickey\nStrictModes no\nLogLevel ERROR\n\
             PermitUserRC no\nSetEnv HOME={home} \"PATH={home}:{}\"\n",
            std::env::var("PATH")?
        );
        for (kind, bits) in [("ed25519", 256), ("ecdsa", 256), ("rsa", 2048)] {
            keygen(&dir.path().join(kind), &format!("-t {kind} -b {bits}"))?;
            text.push_str(&format!("HostKey {home}/{kind}\n"));
        }
        fs::write(&config, text)?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (port, mut serving) = (listener.local_addr()?.port(), JoinSet::new());
        serving.spawn(async move {
            let mut children = Vec::new();
            loop {
                let socket = OwnedFd::from(listener.accept().await?.0.into_std()?);
                let mut sshd = tokio::process::Command::new(&program);
                sshd.args(["-i", "-e", "-f"]).arg(&config).stdin(socket.try_clone()?).stdout(socket);
                children.push(sshd.kill_on_drop(true).spawn()?);
            }
        });
        Ok(Self { dir, port, user: output(Command::new("id").arg("-un"))?.trim().to_owned(), _serving: serving })
    }

    pub fn url(&self, repository: &Path) -> String {
        format!("ssh://{}@127.0.0.1:{}{}", self.user, self.port, repository.display())
    }

    /// Returns the server's `known_hosts` line for the key type `ed25519`, `ecdsa` or `rsa`.
    pub fn known(&self, kind: &str) -> Result<String> {
        Ok(format!("[127.0.0.1]:{} {}", self.port, fs::read_to_string(self.dir.path().join(format!("{kind}.pub")))?))
    }

    /// Generates a key pair, makes it the only authorized key, and returns the private key.
    pub fn admit(&self, options: &str) -> Result<String> {
        let file = self.dir.path().join("user");
        let key = keygen(&file, options)?;
        fs::remove_file(file)?;
        Ok(key)
    }
}

/// A temporary GnuPG home directory.
#[derive(Debug)]
pub struct Gpg {
    pub home: TempDir,
}

impl Gpg {
    pub fn new() -> Result<Self> {
        Ok(Self { home: tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir()? })
    }

    pub fn run(&self, line: &str) -> Result<String> {
        output(
            Command::new("gpg")
                .env("GNUPGHOME", self.home.path())
                .args(["--batch", "--passphrase", ""])
                .args(line.split(' ')),
        )
    }

    /// Generates a key and returns its fingerprint. `how` is the algorithm, usage and expiry for
    /// `--quick-generate-key`.
    pub fn key(&self, name: &str, how: &str) -> Result<String> {
        let said = self.run(&format!("--status-fd 1 --quick-generate-key {name} {how}"))?;
        let created = said.lines().find(|line| line.contains("KEY_CREATED"));
        Ok(created.and_then(|line| line.split(' ').nth(3)).context("gpg did not create a key")?.to_owned())
    }

    /// Returns the path of a script that runs gpg with this home directory, for Git's `gpg.program`.
    pub fn program(&self) -> Result<String> {
        let file = self.home.path().join("program");
        script(&file, &format!("exec gpg --homedir '{}' \"$@\"", self.home.path().display()))?;
        Ok(file.display().to_string())
    }
}

impl Drop for Gpg {
    fn drop(&mut self) {
        // Errors are ignored, because gpg-agent also exits when its home directory is deleted.
        let _ = Command::new("gpgconf").env("GNUPGHOME", self.home.path()).args(["--kill", "gpg-agent"]).output();
    }
}

/// Creates an executable shell script that runs `line`.
///
/// A subprocess writes the file. If this process did, another thread's child could inherit the open file and make it
/// fail to execute.
pub fn script(file: &Path, line: &str) -> Result<()> {
    output(
        Command::new("sh").args(["-c", r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0""#]).arg(file).arg(line),
    )
    .map(drop)
}
