//! `windlass admin`: backup, restore, export, import, and local tests of settings.
//!
//! A backup is downloaded through the hub's API. Restoring or decrypting a backup needs the operator key, so those
//! commands run the `windlass-hub` binary.

mod backup;
mod export;
mod hub_binary;
mod import;
mod notifications;
mod rbac;
mod settings;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::{args::Global, client::Client, output::Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Admin {
    /// Download an encrypted backup of the hub's data
    ///
    /// The backup is encrypted with the operator key, the key with which hubs encrypt stored data. You need that key to
    /// restore the backup.
    ///
    /// If the rendered manifests of some Applications are missing from the hub's storage, the backup is incomplete. The
    /// command then adds .incomplete to the file name, replaces no existing file, and exits with 1.
    Backup(backup::Backup),
    /// Export the hub's objects as YAML
    ///
    /// An export is not a backup: it omits status, accounts and agent reports. Secrets are included only with
    /// --with-secrets.
    Export(export::Export),
    /// Create or update objects from an export of a hub or of Argo CD, or from a running Argo CD
    ///
    /// An import from Argo CD also carries over sync histories and tokens, creates the Namespaces of Applications and the
    /// Cluster in-cluster, and names the projects that need --trust to manage projects or settings. It prints a warning
    /// for everything that needs an action. To see those first, run `windlass migrate check`.
    ///
    /// A repeated import from Argo CD applies only what has changed there, and leaves cut-over clusters alone.
    Import(import::Import),
    /// Show and test notification triggers and templates
    ///
    /// With --config-map and a file that contains the Application, these commands need no hub. They cannot read Git, so
    /// repo.GetCommitMetadata fails.
    Notifications(notifications::Notifications),
    /// Test resource customizations and RBAC policies before you apply them
    #[command(subcommand)]
    Settings(settings::Settings),
    /// Restore a backup as the first hub of a new hub cluster
    ///
    /// This command runs `windlass-hub restore` with the flags that follow BACKUP. The windlass-hub binary must be in
    /// the same directory as windlass, or in PATH.
    Restore(Restore),
}

#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// Backup to restore: a file, - for standard input, or s3://BUCKET/PREFIX/NAME
    #[arg(value_name = "BACKUP")]
    backup: String,
    /// Flags for `windlass-hub restore`, such as --data DIR --operator-key-file FILE --advertise HOST:PORT
    /// --new-admin-token
    #[arg(value_name = "FLAG", trailing_var_arg = true, allow_hyphen_values = true, required = true)]
    flags: Vec<String>,
}

pub(crate) async fn run(global: &Global, command: Admin, output: &mut Output) -> Result<()> {
    match command {
        Admin::Backup(options) => backup::run(global, options, output).await,
        Admin::Export(options) => export::export(&Client::new(global).await?, options, output).await,
        Admin::Import(options) => Box::pin(import::run(global, &options, output)).await,
        Admin::Notifications(options) => Box::pin(notifications::run(global, options, output)).await,
        Admin::Settings(settings::Settings::ResourceOverrides(command)) => settings::run(&command, output),
        Admin::Settings(settings::Settings::Rbac(command)) => rbac::run(global, &command, output).await,
        Admin::Restore(options) => {
            let mut words = vec!["restore".to_owned(), "--backup".to_owned(), options.backup];
            words.extend(options.flags);
            Err(hub_binary::exec_hub_binary(&words))
        }
    }
}
