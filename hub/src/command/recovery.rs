//! The disaster recovery commands `windlass-hub restore` and `windlass-hub verify-backup`.

use std::{io::Write as _, path::PathBuf};

use clap::Args;
use windlass_hub_state::trust::{keys_in_file, operator_key};
use windlass_transport::clock::system_time;

use crate::{
    admin_access::printable_token,
    backup::{AdminAccess, BackupTokens, RestoreOptions, open_source, refuse_incomplete, restore, verify},
    config::{Config, Flags, S3Credentials, S3Settings},
};

/// The advice that follows the list of valid credentials.
const REVOCATION_ADVICE: &str = "If the admin token has leaked or was replaced after the backup, run `windlass account \
    generate-token --account admin --replace-primary`. If you have lost it, restore again with --new-admin-token. To \
    revoke an agent, run `windlass cluster rm NAME`. To revoke a project's access to the hub, run `windlass proj untrust \
    NAME` before you resume its Applications.";

/// The first state version whose incidents name their installation.
const NAMED_INCIDENTS_VERSION: u32 = 8;
/// The warning for a backup whose lost history has opened incidents without the name of the installation.
const INCIDENT_ADVICE: &str = "Warning: the hubs cannot resolve the incidents that an earlier Windlass version opened \
    after this backup. They alert you to those with a default key. If your templates set dedupKey, alias or labels, close \
    the outdated incidents in PagerDuty, Opsgenie or Alertmanager.";

/// The last step of a restore or a recovery.
pub(super) const REVIEW_ADVICE: &str = "Applications are held, so nothing changes in any cluster. Those that already \
    run the manifests in Git continue automatically. When the agents have connected, review the others:\n  \
    windlass recovery review";

/// The flags of `windlass-hub restore`.
#[derive(Args, Debug)]
pub(super) struct RestoreFlags {
    #[command(flatten)]
    pub(super) hub: Flags,
    #[command(flatten)]
    source: SourceFlags,
    /// Replace the token of the `admin` account and write a new kubeconfig. By default the old token stays valid.
    #[arg(long)]
    new_admin_token: bool,
    /// Revoke the backup's API, fleet and join tokens, and the primary tokens of all accounts but `admin`. By default they
    /// are suspended until you confirm them.
    #[arg(long)]
    revoke_tokens: bool,
    /// Remove all notification settings, queued messages and incidents. Use it for a copy that gets its own settings.
    #[arg(long)]
    without_notifications: bool,
    /// Restore a backup that is marked as incomplete. The hub renders the missing manifests again from Git.
    #[arg(long)]
    allow_incomplete: bool,
}

/// The flags of `windlass-hub verify-backup`.
#[derive(Args, Debug)]
pub(super) struct VerifyFlags {
    #[command(flatten)]
    pub(super) hub: Flags,
    #[command(flatten)]
    source: SourceFlags,
}

/// The flags that specify the location of a backup.
#[derive(Args, Debug)]
struct SourceFlags {
    /// Backup to read: a file, `-` for standard input, or s3://BUCKET/PREFIX/NAME.
    #[arg(long, value_name = "BACKUP")]
    backup: String,
    /// URL of the S3 service [default: backup.s3.endpoint, or AWS].
    #[arg(long, env = "AWS_ENDPOINT_URL", value_name = "URL")]
    s3_endpoint: Option<String>,
    /// Region of the S3 bucket.
    #[arg(long, value_name = "REGION")]
    s3_region: Option<String>,
    /// Use path-style S3 URLs, which have the bucket in the path instead of the host name.
    #[arg(long)]
    s3_path_style: bool,
    /// Use virtual-hosted S3 URLs, which have the bucket in the host name.
    #[arg(long, conflicts_with = "s3_path_style")]
    s3_virtual_hosted: bool,
    /// PEM file with the CA certificates that verify the S3 service.
    #[arg(long, value_name = "FILE")]
    s3_ca_file: Option<PathBuf>,
    /// File that contains the S3 access key ID [default: AWS_ACCESS_KEY_ID].
    #[arg(long, value_name = "FILE", requires = "s3_secret_key_file")]
    s3_access_key_file: Option<PathBuf>,
    /// File that contains the S3 secret access key [default: AWS_SECRET_ACCESS_KEY].
    #[arg(long, value_name = "FILE", requires = "s3_access_key_file")]
    s3_secret_key_file: Option<PathBuf>,
    /// Source of the S3 credentials [default: backup.s3.credentials, or auto].
    #[arg(long, value_enum, value_name = "SOURCE", conflicts_with = "s3_access_key_file")]
    s3_credentials: Option<S3Credentials>,
}

impl SourceFlags {
    /// Returns the `[backup.s3]` settings with any values overridden by flags.
    fn s3(&self, config: &Config) -> S3Settings {
        let mut known = config.backup_s3.clone();
        // Credentials from flags replace the configured credentials of either kind.
        if self.s3_access_key_file.is_some() {
            known.credentials = S3Credentials::Auto;
        } else if let Some(credentials) = self.s3_credentials {
            known = S3Settings { credentials, access_key_file: None, secret_key_file: None, ..known };
        }
        S3Settings {
            endpoint: self.s3_endpoint.clone().or(known.endpoint),
            region: self.s3_region.clone().or(known.region),
            path_style: self.s3_path_style || (known.path_style && !self.s3_virtual_hosted),
            virtual_hosted: self.s3_virtual_hosted || (known.virtual_hosted && !self.s3_path_style),
            ca_file: self.s3_ca_file.clone().or(known.ca_file),
            access_key_file: self.s3_access_key_file.clone().or(known.access_key_file),
            secret_key_file: self.s3_secret_key_file.clone().or(known.secret_key_file),
            ..known
        }
    }
}

/// Runs `windlass-hub restore`, and prints a summary and the next steps.
pub(super) async fn restore_group(config: Config, flags: RestoreFlags) -> anyhow::Result<()> {
    let access = if flags.new_admin_token { AdminAccess::NewToken } else { AdminAccess::Keep };
    let tokens = if flags.revoke_tokens { BackupTokens::Revoke } else { BackupTokens::Suspend };
    let options = RestoreOptions { access, tokens, omits_notifications: flags.without_notifications };
    let (settings, source) = (flags.source.s3(&config), flags.source.backup);
    let serve = super::serve_command(&config);
    let restoring = tokio::task::spawn_blocking(move || -> anyhow::Result<_> {
        let sealer = operator_key(&config.trust(), None)?;
        let input = open_source(&source, &settings)?;
        let input = if flags.allow_incomplete { input } else { refuse_incomplete(input)? };
        Ok(restore(&config, &sealer, input, options, system_time())?)
    });
    let made = restoring.await??;
    let mut out = std::io::stdout().lock();
    writeln!(out, "backup         {} of hub cluster {}", made.header.created_at, made.header.cluster_id)?;
    writeln!(out, "hub cluster    {}", made.cluster_id)?;
    writeln!(out, "trust domain   {}", made.header.trust_domain)?;
    writeln!(out, "root pin       {}", made.pin)?;
    writeln!(out, "epoch          {} (was {})", made.epoch, made.header.epoch)?;
    writeln!(out, "revision       {} (was {})", made.revision, made.header.revision)?;
    writeln!(out, "blobs          {}", made.blobs)?;
    if let Some((token, kubeconfig)) = &made.admin {
        writeln!(out, "admin token    {}", printable_token(token))?;
        writeln!(out, "kubeconfig     {}", kubeconfig.display())?;
    }
    let mut talk = std::io::stderr().lock();
    if made.missing > 0 {
        writeln!(
            talk,
            "\nThe backup is missing {} stored files. The hub will render the affected manifests again from \
                 Git.",
            made.missing
        )?;
    }
    if !options.omits_notifications && made.header.state_version < NAMED_INCIDENTS_VERSION {
        writeln!(talk, "\n{INCIDENT_ADVICE}")?;
    }
    writeln!(talk, "\nThese credentials from the backup are valid:\n{}\n{REVOCATION_ADVICE}", made.credentials)?;
    if let Some(suspended) = made.credentials.describe_suspended() {
        writeln!(talk, "\n{suspended}")?;
    }
    writeln!(talk, "\nDo not start any hub of the old hub cluster again.")?;
    if std::env::var_os(crate::formation::STATEFUL_SET_VARIABLE).is_some() {
        writeln!(talk, "This Pod's hub starts automatically, or its log shows the command that starts it.")?;
    } else {
        writeln!(talk, "Start this hub at an address that the agents already use:\n  {serve}")?;
    }
    writeln!(talk, "\n{REVIEW_ADVICE}")?;
    Ok(())
}

impl VerifyFlags {
    /// Returns the flags for loading the configuration. Verification needs no data directory, so it defaults to the
    /// current one.
    pub(super) fn config_flags(&self) -> Flags {
        let data = self.hub.data.clone().or_else(|| self.hub.config.is_none().then(|| PathBuf::from(".")));
        Flags { data, ..self.hub.clone() }
    }
}

/// Runs `windlass-hub verify-backup` and prints a summary of the backup.
pub(super) async fn verify_backup(config: Config, flags: VerifyFlags) -> anyhow::Result<()> {
    let (settings, source) = (flags.source.s3(&config), flags.source.backup);
    let verifying = tokio::task::spawn_blocking(move || -> anyhow::Result<_> {
        // A restore has only the key file, so the verification must not use other keys of this hub.
        let sealer = keys_in_file(&config.operator_key_file)?;
        Ok(verify(open_source(&source, &settings)?, &sealer)?)
    });
    let found = verifying.await??;
    let mut out = std::io::stdout().lock();
    let header = &found.header;
    writeln!(out, "created        {}", header.created_at)?;
    writeln!(out, "hub cluster    {}", header.cluster_id)?;
    writeln!(out, "trust domain   {}", header.trust_domain)?;
    writeln!(out, "epoch          {}", header.epoch)?;
    writeln!(out, "revision       {}", header.revision)?;
    writeln!(out, "version        {} (state version {})", header.software, header.state_version)?;
    writeln!(out, "state hash     {}", header.state_hash)?;
    writeln!(out, "bytes          {}", found.bytes)?;
    writeln!(out, "state records  {}", found.records)?;
    writeln!(out, "blobs          {}", found.blobs)?;
    writeln!(out, "missing blobs  {}", found.missing)?;
    if found.missing > 0 {
        return Err(windlass_model::backup::BackupError::Incomplete { missing: found.missing }.into());
    }
    writeln!(
        out,
        "The backup is valid: it is complete, decrypts with this operator key, and matches the state hash in its \
         header."
    )?;
    Ok(())
}
