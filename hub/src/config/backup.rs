//! The `[backup]` section of the configuration: schedule, destinations and retention.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use windlass_formats::time::Millis;

use super::{ConfigError, schedule::Schedule};

/// The default number of backups to keep, which is a month of nightly backups.
const KEEP: usize = 30;
/// The largest allowed value of `backup.every_seconds`: one year.
const PERIOD_SECONDS_MAX: u64 = 31_536_000;

/// The subdirectory of the data directory with the backups of a hub that has no schedule.
pub(crate) const AUTOMATIC_BACKUPS: &str = "automatic-backups";
/// The number of automatic backups to keep. It is small, because they share the disk with the hub's data.
const AUTOMATIC_KEEP: usize = 3;
const AUTOMATIC_PERIOD: Millis = Millis::from_secs(86_400);

/// The validated schedule, destinations and retention of scheduled backups.
#[derive(Clone, Debug)]
pub struct BackupSettings {
    pub schedule: Schedule,
    /// The directory to write backups to. Unless all hubs share it, each backup stays on the hub that was the leader.
    pub directory: Option<PathBuf>,
    /// The S3 bucket to write backups to, in addition to or instead of the directory.
    pub s3: Option<S3Settings>,
    /// The number of most recent backups to keep.
    pub keep: usize,
    /// Whether these are the settings of a hub that has no configured schedule.
    pub is_automatic: bool,
}

/// The location and credentials of an S3 bucket for backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Settings {
    /// The URL of the S3 service. `None` means AWS.
    pub endpoint: Option<String>,
    /// The bucket name, without a prefix.
    pub bucket: String,
    /// The prefix of the object keys, such as `argocd`. May be empty.
    pub prefix: String,
    /// The region of the bucket. Defaults to `us-east-1`.
    pub region: Option<String>,
    /// The file with the access key ID. If unset, `AWS_ACCESS_KEY_ID` is used.
    pub access_key_file: Option<PathBuf>,
    /// The file with the secret access key. If unset, `AWS_SECRET_ACCESS_KEY` is used.
    pub secret_key_file: Option<PathBuf>,
    /// Whether to put the bucket in the URL path instead of the host name, as most services other than AWS require.
    pub path_style: bool,
    /// Whether to put the bucket in the host name, whatever the service is.
    pub virtual_hosted: bool,
    /// The PEM file with the CA certificates that verify the S3 service.
    pub ca_file: Option<PathBuf>,
    pub credentials: S3Credentials,
}

/// The source of the credentials for S3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum S3Credentials {
    /// The key files, otherwise the access key, web identity or container identity in the environment.
    #[default]
    Auto,
    /// A web identity token, as with IAM roles for service accounts (IRSA).
    WebIdentity,
    /// The identity of the container, as with EKS Pod Identity or an ECS task role.
    Container,
    /// The EC2 instance profile, read from the instance metadata service.
    Instance,
}

/// The `[backup]` section of the configuration file, before validation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct BackupFile {
    schedule: Option<String>,
    every_seconds: Option<u64>,
    directory: Option<PathBuf>,
    keep: Option<usize>,
    s3: Option<S3File>,
    automatic: Option<bool>,
}

impl BackupFile {
    /// Returns the settings that apply unless a schedule is configured, or `None` if they are turned off.
    pub(super) fn automatic(&self, data: &Path) -> Option<BackupSettings> {
        self.automatic.unwrap_or(true).then(|| BackupSettings {
            schedule: Schedule::Every(AUTOMATIC_PERIOD),
            directory: Some(data.join(AUTOMATIC_BACKUPS)),
            s3: None,
            keep: AUTOMATIC_KEEP,
            is_automatic: true,
        })
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct S3File {
    endpoint: Option<String>,
    bucket: String,
    prefix: String,
    region: Option<String>,
    access_key_file: Option<PathBuf>,
    secret_key_file: Option<PathBuf>,
    path_style: bool,
    virtual_hosted: bool,
    ca_file: Option<PathBuf>,
    credentials: S3Credentials,
}

/// Validates the `[backup]` section. The S3 settings are also returned separately, because a restore needs them without
/// a schedule.
pub(super) fn resolve(file: BackupFile) -> Result<(Option<BackupSettings>, S3Settings), ConfigError> {
    let bad = |name: &'static str, message: String| ConfigError::Value { name, message };
    let s3 = file.s3.map(s3).transpose()?;
    let settings_s3 = s3.clone().unwrap_or_default();
    let schedule = match (file.schedule, file.every_seconds) {
        (Some(_), Some(_)) => {
            return Err(bad(
                "backup.schedule",
                "set either backup.schedule or backup.every_seconds, not both".to_owned(),
            ));
        }
        (Some(pattern), None) => Schedule::cron(&pattern).map_err(|error| bad("backup.schedule", error.to_string()))?,
        (None, Some(seconds @ 1..=PERIOD_SECONDS_MAX)) => Schedule::Every(Millis::from_secs(seconds)),
        (None, Some(seconds)) => {
            let message = format!("{seconds} is out of range: use a value from 1 to {PERIOD_SECONDS_MAX} (one year)");
            return Err(bad("backup.every_seconds", message));
        }
        (None, None) if file.directory.is_some() => {
            let message = "backup.directory needs a schedule: set a cron expression such as \"0 3 * * *\", or set \
                 backup.every_seconds"
                .to_owned();
            return Err(bad("backup.schedule", message));
        }
        (None, None) => return Ok((None, settings_s3)),
    };
    if file.directory.is_none() && s3.is_none() {
        return Err(bad(
            "backup.directory",
            "scheduled backups need a destination: set backup.directory, [backup.s3], or both".to_owned(),
        ));
    }
    let keep = file.keep.unwrap_or(KEEP);
    if keep == 0 {
        return Err(bad("backup.keep", "must be at least 1, because 0 would delete each new backup".to_owned()));
    }
    Ok((Some(BackupSettings { schedule, directory: file.directory, s3, keep, is_automatic: false }), settings_s3))
}

fn s3(file: S3File) -> Result<S3Settings, ConfigError> {
    let bad = |name: &'static str, message: &str| ConfigError::Value { name, message: message.to_owned() };
    if file.bucket.is_empty() || file.bucket.contains('/') {
        return Err(bad("backup.s3.bucket", "must be a bucket name without slashes; put any path in backup.s3.prefix"));
    }
    if file.endpoint.as_ref().is_some_and(|url| !url.starts_with("https://") && !url.starts_with("http://")) {
        return Err(bad("backup.s3.endpoint", "must be an http or https URL, such as https://s3.example.com"));
    }
    if file.path_style && file.virtual_hosted {
        return Err(bad("backup.s3.virtual_hosted", "set either this key or backup.s3.path_style, not both"));
    }
    if file.access_key_file.is_some() != file.secret_key_file.is_some() {
        return Err(bad("backup.s3.access_key_file", "set both this key and backup.s3.secret_key_file, or neither"));
    }
    if file.access_key_file.is_some() && file.credentials != S3Credentials::Auto {
        return Err(bad(
            "backup.s3.credentials",
            "an AWS identity needs no access key: remove this key or the key files",
        ));
    }
    Ok(S3Settings {
        credentials: file.credentials,
        endpoint: file.endpoint,
        bucket: file.bucket,
        prefix: file.prefix.trim_matches('/').to_owned(),
        region: file.region,
        access_key_file: file.access_key_file,
        secret_key_file: file.secret_key_file,
        path_style: file.path_style,
        virtual_hosted: file.virtual_hosted,
        ca_file: file.ca_file,
    })
}
