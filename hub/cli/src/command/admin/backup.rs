//! `windlass admin backup`: downloads a backup, verifies a backup, or lists the scheduled backups.

use std::{
    fs::{self, File},
    io::{self, BufReader, IsTerminal as _, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use http_body_util::BodyExt as _;
use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    backup::{BackupError, BackupFileInfo, Header, INCOMPLETE_SUFFIX, PREFIX_BYTES, check, file_name},
    resource::Kind,
};

use super::hub_binary;
use crate::{
    args::Global,
    client::{Client, path},
    failure::Failure,
    output::{Document, Output},
    private,
};

/// The API path from which a backup is downloaded.
const BACKUP: &str = "/apis/windlass.io/v1alpha1/hubbackup";
/// The name of the ConfigMap in which the hub reports the status of scheduled backups.
const STATUS: &str = "windlass-backup";
/// The file name suffix of a download that is in progress.
const PARTIAL: &str = ".partial";
/// The maximum number of incomplete backups that are stored for one file name.
const INCOMPLETE_FILES_MAX: usize = 1_000;
/// The interval between updates of the download progress.
const PROGRESS: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Backup {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    /// File or directory to write to, or - for standard output; in a directory, the file is named
    /// YYYYMMDD-HHMMSS.windlass-backup
    #[arg(value_name = "FILE|DIR|-", default_value = ".")]
    to: PathBuf,
    /// Overwrite the file if it exists, unless the new backup is incomplete
    #[arg(long)]
    force: bool,
}

/// The subcommands that inspect existing backups.
#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Check that a backup file is complete and intact
    ///
    /// With --operator-key-file, the command also decrypts the backup and verifies its contents. Exits with 1 if the
    /// backup is damaged or incomplete.
    Verify(Verify),
    /// List the scheduled backups and show the result of the latest one
    ///
    /// Exits with 1 if the latest scheduled backup failed or is incomplete.
    List(ListBackups),
}

#[derive(Args, Debug)]
struct Verify {
    /// Backup file; with --operator-key-file, this can also be s3://BUCKET/PREFIX/NAME
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Decrypt the backup with the operator key in this file and verify its state hash (runs `windlass-hub
    /// verify-backup`)
    #[arg(long, value_name = "FILE")]
    operator_key_file: Option<PathBuf>,
    /// Additional flags for `windlass-hub verify-backup`, such as --s3-endpoint URL
    #[arg(value_name = "FLAG", last = true, requires = "operator_key_file")]
    flags: Vec<String>,
}

#[derive(Args, Debug)]
struct ListBackups {
    /// Print the backup status ConfigMap as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

pub(super) async fn run(global: &Global, options: Backup, output: &mut Output) -> Result<()> {
    match options.command {
        None => fetch(&Client::new(global).await?, &options.to, options.force, output).await,
        Some(BackupCommand::List(options)) => list(&Client::new(global).await?, &options, output).await,
        Some(BackupCommand::Verify(options)) => verify(options, output),
    }
}

async fn fetch(client: &Client, to: &Path, force: bool, output: &mut Output) -> Result<()> {
    if to == Path::new("-") {
        ensure!(
            !io::stdout().is_terminal(),
            Failure::usage("cannot write a binary backup to a terminal: specify a file, or redirect the output")
        );
        let (bytes, header) = download(client, &mut io::stdout()).await?;
        output.print_message(format!("{bytes} bytes written to standard output"));
        return header.as_ref().map_or(Ok(()), require_complete);
    }
    let named = !to.is_dir();
    if named {
        check_overwrite(to, force)?;
    }
    let folder = if named { to.parent().filter(|parent| !parent.as_os_str().is_empty()) } else { Some(to) };
    let folder = folder.unwrap_or_else(|| Path::new("."));
    let name = if named { to.file_name().unwrap_or_default().to_string_lossy() } else { "backup".into() };
    if !folder.is_dir() || (named && to.to_string_lossy().ends_with('/')) {
        let folder = if folder.is_dir() { to } else { folder };
        return Err(
            Failure::usage(format!("{} is not a directory: create the directory first", folder.display())).into()
        );
    }
    // Download into the target directory, so that the last step is an atomic rename.
    let partial = folder.join(format!(".{name}.{}{PARTIAL}", std::process::id()));
    let saved = save(client, &partial).await.and_then(|(file, outside)| {
        let path = if named { to.to_owned() } else { folder.join(file_name(outside.header.created_at)) };
        let path = if outside.header.is_incomplete() { incomplete_path(&path)? } else { path };
        check_overwrite(&path, force)?;
        file.sync_all().with_context(|| format!("cannot sync {}", partial.display()))?;
        fs::rename(&partial, &path).with_context(|| format!("cannot rename {}", partial.display()))?;
        File::open(folder)
            .and_then(|folder| folder.sync_all())
            .context("cannot sync the backup's directory to disk")?;
        Ok((path, outside))
    });
    if saved.is_err() {
        // Remove the unfinished download.
        let _ = fs::remove_file(&partial);
    }
    let (path, outside) = saved?;
    output.field("Path", &path.display().to_string())?;
    output.field("Size", &format!("{} ({} bytes)", size(outside.bytes), outside.bytes))?;
    print(&outside.header, output)?;
    require_complete(&outside.header)
}

/// Returns an unused path for an incomplete backup that was meant for `path`, so that it replaces no older backup.
fn incomplete_path(path: &Path) -> Result<PathBuf> {
    let numbers = std::iter::once(String::new()).chain((2..=INCOMPLETE_FILES_MAX).map(|number| format!(".{number}")));
    let mut candidates = numbers.map(|number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!("{number}{INCOMPLETE_SUFFIX}"));
        PathBuf::from(name)
    });
    candidates.find(|candidate| !candidate.exists()).with_context(|| {
        format!("{} already has {INCOMPLETE_FILES_MAX} incomplete backups: delete some of them", path.display())
    })
}

fn require_complete(header: &Header) -> Result<()> {
    match header.missing_blobs {
        Some(missing @ 1..) => Err(BackupError::Incomplete { missing }.into()),
        _ => Ok(()),
    }
}

/// Downloads the backup to the file `partial`, then reads the file back to verify it.
async fn save(client: &Client, partial: &Path) -> Result<(File, BackupFileInfo)> {
    let cannot = || format!("cannot write {}", partial.display());
    let mut file = private::create_draft(partial).with_context(cannot)?;
    let (received, _) = download(client, &mut file).await?;
    let written = File::open(partial).with_context(cannot)?;
    let outside = check(BufReader::new(written)).context("the downloaded backup is truncated or corrupt")?;
    ensure!(
        outside.bytes == received,
        "{} contains {} bytes, but {received} bytes were downloaded",
        partial.display(),
        outside.bytes
    );
    Ok((file, outside))
}

/// Streams the backup from the hub to `out` and returns its size and header. Shows progress if stderr is a terminal.
async fn download(client: &Client, out: &mut (impl Write + Send)) -> Result<(u64, Option<Header>)> {
    let mut body = client.stream(BACKUP).await?;
    let watched = io::stderr().is_terminal();
    let (mut bytes, mut shown, mut prefix) = (0_u64, Instant::now(), Vec::<u8>::new());
    while let Some(frame) = client.with_timeout(body.frame()).await? {
        let frame = frame.with_context(|| {
            format!("the backup download from {} was interrupted after {bytes} bytes", client.server())
        })?;
        let Ok(piece) = frame.into_data() else { continue };
        out.write_all(&piece).context("cannot write the backup")?;
        prefix.extend(piece.iter().take(PREFIX_BYTES - prefix.len()));
        bytes += piece.len() as u64;
        if watched && shown.elapsed() >= PROGRESS {
            shown = Instant::now();
            let _ = write!(io::stderr(), "\r{} ", size(bytes));
        }
    }
    if watched {
        let _ = write!(io::stderr(), "\r          \r");
    }
    out.flush().context("cannot write the backup")?;
    Ok((bytes, Header::from_prefix(&prefix)))
}

fn check_overwrite(path: &Path, force: bool) -> Result<()> {
    if path.exists() && !force {
        let message = format!("{} already exists: specify another file, or overwrite it with --force", path.display());
        return Err(Failure::usage(message).into());
    }
    Ok(())
}

fn verify(options: Verify, output: &mut Output) -> Result<()> {
    if let Some(key) = options.operator_key_file {
        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let mut words = vec!["verify-backup".to_owned(), "--backup".to_owned(), text(options.file)];
        words.extend(["--operator-key-file".to_owned(), text(key)]);
        words.extend(options.flags);
        return Err(hub_binary::exec_hub_binary(&words));
    }
    let path = options.file;
    let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
    let outside = check(BufReader::with_capacity(1 << 20, file)).with_context(|| path.display().to_string())?;
    output.field("Path", &path.display().to_string())?;
    output.field("Size", &format!("{} ({} bytes)", size(outside.bytes), outside.bytes))?;
    print(&outside.header, output)?;
    require_complete(&outside.header)?;
    output.print_message(
        "The backup file is intact. Pass --operator-key-file to also decrypt it and verify its contents.",
    );
    Ok(())
}

fn print(header: &Header, output: &mut Output) -> Result<()> {
    output.field("Revision", &header.revision.to_string())?;
    output.field("Epoch", &header.epoch.to_string())?;
    output.field("Created", &header.created_at.rfc3339())?;
    output.field("Cluster ID", &header.cluster_id)?;
    output.field("Trust Domain", &header.trust_domain)?;
    output.field("Windlass Version", &format!("{} (state version {})", header.software, header.state_version))?;
    let unknown = || "unknown (only verification with the operator key can tell)".to_owned();
    output.field("Missing Blobs", &header.missing_blobs.map_or_else(unknown, |missing| missing.to_string()))?;
    output.field("Operator Key", &header.key_id)
}

async fn list(client: &Client, options: &ListBackups, output: &mut Output) -> Result<()> {
    let Some(object) =
        client.find(&path(Kind::ConfigMap, Some(client.control_namespace().await?), Some(STATUS))).await?
    else {
        let message = "no scheduled backup has run yet: to store backups outside of the data directory, set `schedule` and either `directory` \
             or `s3` in the [backup] section of the hub's configuration";
        return Err(Failure::new(message).into());
    };
    let text = |name: &str| json::at(&object, &["data", name]).and_then(Value::as_str).unwrap_or_default();
    if let Some(format) = options.output {
        output.document(format, &object)?;
    } else {
        for (key, name) in [
            ("Last Success", "lastSuccess"),
            ("Size", "lastBytes"),
            ("Revision", "lastRevision"),
            ("Missing Blobs", "lastMissing"),
            ("Next Due", "nextDue"),
            ("Last Failure", "lastFailure"),
            ("Error", "lastError"),
            ("Failed Attempts", "attempts"),
            ("Next Attempt", "nextAttempt"),
            ("Stored Only At", "partialAddresses"),
            ("Incomplete Backup", "incompleteAddresses"),
            ("Not Deleted", "undeleted"),
        ] {
            if !text(name).is_empty() {
                output.field(key, text(name))?;
            }
        }
        for address in text("lastAddresses").lines() {
            output.field("Address", address)?;
        }
        output.line("")?;
        for name in text("backups").lines() {
            output.line(name)?;
        }
        if text("lastAddresses").lines().all(|address| !address.starts_with("s3://")) && !text("backups").is_empty() {
            output.print_message(
                "Note: these files were in the leader's backup directory at the last backup. If a hub has lost its disk \
                 since, check that they still exist",
            );
        }
    }
    if !text("retentionError").is_empty() {
        output.print_message(format!("Warning: old backups were not deleted: {}", text("retentionError")));
    }
    if !text("lastMissing").is_empty() {
        return Err(Failure::new("the last scheduled backup is incomplete").into());
    }
    if !text("lastError").is_empty() {
        return Err(Failure::new("the last scheduled backup failed").into());
    }
    Ok(())
}

/// Formats a byte count with a binary unit, such as `12.3 MiB`.
fn size(bytes: u64) -> String {
    let mut tenths = u128::from(bytes) * 10;
    let mut units = ["B", "KiB", "MiB", "GiB", "TiB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    while tenths >= 10_240
        && let Some(next) = units.next()
    {
        tenths /= 1_024;
        unit = next;
    }
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_formatted_with_binary_units() {
        assert_eq!(size(0), "0.0 B");
        assert_eq!(size(1_536), "1.5 KiB");
        assert_eq!(size(12_900_000), "12.3 MiB");
    }
}
