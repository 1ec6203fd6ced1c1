//! A local S3-compatible server (versitygw over a directory) that checks the signature of every request.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::digest::{SHA256, digest};
use windlass_chaos::host::{Process, START_DEADLINE, free_port, wait_until};

use crate::tools;

/// The only access key ID that the server accepts.
const ACCESS_KEY: &str = "windlass-tests";
/// The secret access key for signing requests.
const SECRET_KEY: &str = "secret of the tests";

/// A running S3 server. Dropping it stops the process and leaves the stored objects on disk.
#[derive(Debug)]
pub struct S3Server {
    process: Process,
    root: PathBuf,
    url: String,
}

impl S3Server {
    /// Starts a server with one bucket, `backups`. Each directory in `folder/buckets/` is a bucket.
    ///
    /// # Errors
    /// Fails if the server cannot be built or does not start.
    pub async fn start(folder: &Path) -> Result<Self> {
        Self::start_with(folder, &[]).await
    }

    /// Starts a server that keeps the versions of objects in a bucket with Object Lock, as Amazon S3 does.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_versioned(folder: &Path) -> Result<Self> {
        let versions = folder.join("versions");
        std::fs::create_dir_all(&versions).context("make the directory of versions")?;
        Self::start_with(folder, &["--versioning-dir".as_ref(), versions.as_os_str()]).await
    }

    async fn start_with(folder: &Path, flags: &[&OsStr]) -> Result<Self> {
        let (root, meta) = (folder.join("buckets"), folder.join("meta"));
        std::fs::create_dir_all(root.join("backups")).context("make the bucket")?;
        std::fs::create_dir_all(&meta).context("make the server's directory")?;
        let address = format!("127.0.0.1:{}", free_port()?);
        tools::require_programs(&["curl"])?;
        let mut command = Command::new(tools::built("s3", "versitygw")?);
        command.args(["--quiet", "--access", ACCESS_KEY, "--secret", SECRET_KEY, "--port", &address, "posix"]);
        // Store metadata in a sidecar directory, because not every file system supports extended attributes.
        command.arg("--sidecar").arg(meta).args(flags).arg(&root).current_dir(folder);
        let process = Process::start("versitygw", folder, command)?.into_peer();
        let mut server = Self { process, root, url: format!("http://{address}") };
        server.ready().await?;
        Ok(server)
    }

    /// Returns the server's endpoint URL.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the access key ID and the secret access key.
    #[must_use]
    pub const fn keys(&self) -> (&'static str, &'static str) {
        (ACCESS_KEY, SECRET_KEY)
    }

    /// Returns the directory in which a bucket's objects are stored as files.
    #[must_use]
    pub fn bucket(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Sends a signed request with curl, and returns the body of the response whatever its status.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub fn request(&self, method: &str, path: &str, headers: &[&str], body: &str) -> Result<String> {
        let hash = digest(&SHA256, body.as_bytes());
        let hex: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", "60", "--request", method]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
        curl.args(["--header", &format!("x-amz-content-sha256: {hex}")]);
        if !body.is_empty() {
            let checksum = format!("x-amz-checksum-sha256: {}", STANDARD.encode(hash));
            curl.args(["--header", &checksum, "--header", "content-type: application/xml", "--data-binary", body]);
        }
        curl.args(headers.iter().flat_map(|header| ["--header", header])).arg(format!("{}/{path}", self.url));
        let output = curl.output().context("run curl")?;
        ensure!(output.status.success(), "curl failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Kills the server.
    ///
    /// # Errors
    /// Fails if the process cannot be killed.
    pub fn kill(&mut self) -> Result<()> {
        self.process.kill()
    }

    /// Restarts the server on the same address and waits until it is ready.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub async fn restart(&mut self) -> Result<()> {
        self.process.restart()?;
        self.ready().await
    }

    async fn ready(&mut self) -> Result<()> {
        windlass_transport::install_crypto_provider();
        let (client, url) = (reqwest::Client::new(), self.url.clone());
        wait_until(START_DEADLINE, "the S3 server", async || {
            self.process.ensure_running()?;
            // A ready server rejects this unsigned request with 403.
            let answer = client.get(&url).send().await?;
            ensure!(
                answer.status().as_u16() == 403,
                "the server did not reject an unsigned request: {}",
                answer.status()
            );
            Ok(Some(()))
        })
        .await
    }
}
