//! The implementations of the commands, with one module for each top-level command.

pub(crate) mod account;
pub(crate) mod admin;
pub(crate) mod airgap;
pub(crate) mod app;
pub(crate) mod apply;
pub(crate) mod appset;
pub(crate) mod audit;
pub(crate) mod cert;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod context;
pub(crate) mod freeze;
pub(crate) mod gpg;
pub(crate) mod helm;
pub(crate) mod hub;
pub(crate) mod image;
pub(crate) mod key_group;
pub(crate) mod lint;
pub(crate) mod login;
pub(crate) mod migrate;
pub(crate) mod notifications;
pub(crate) mod plan;
pub(crate) mod proj;
pub(crate) mod recovery;
pub(crate) mod render;
pub(crate) mod repo;
pub(crate) mod repocreds;
pub(crate) mod rollout;
pub(crate) mod support_bundle;
pub(crate) mod version;

mod list;
mod repository;
mod revocations;
mod tokens;
mod trusted;

use anyhow::Result;
use windlass_formats::time::Millis;

use crate::{
    args::{Arguments, Command},
    client::Client,
    forecast::Stop,
    kubeconfig,
    output::Output,
};

/// Runs a command and flushes its output, even if the command fails.
pub(crate) async fn run(arguments: Arguments, output: &mut Output) -> Result<()> {
    let result = dispatch(arguments, output).await;
    output.flush()?;
    match result {
        Err(error) if matches!(error.downcast_ref(), Some(Stop::DryRun)) => Ok(()),
        result => result,
    }
}

async fn dispatch(Arguments { global, command }: Arguments, output: &mut Output) -> Result<()> {
    let client = || Client::new(&global);
    match command {
        Command::Login(login) => login::run(&global, login, output).await,
        Command::Relogin(relogin) => login::relogin(&global, relogin, output).await,
        Command::Logout(logout) => context::logout(&global, &logout, output).await,
        Command::Context(command) => context::run(&global, &command, output).await,
        Command::Credential(options) => login::credential(&global, options, output).await,
        Command::Account(account::Account::Bcrypt(options)) => account::hash(options, output),
        Command::Account(command) => account::run(&client().await?, command, output).await,
        Command::Repo(command) => repo::run(&client().await?, command, output).await,
        Command::Repocreds(command) => repocreds::run(&client().await?, command, output).await,
        Command::Cert(command) => cert::run(&client().await?, command, output).await,
        Command::Gpg(command) => gpg::run(&client().await?, command, output).await,
        Command::App(command) => app::run(&client().await?, command, output).await,
        Command::Appset(appset::Appset::Generate(options))
            if options.is_offline() || !kubeconfig::names_hub(&global) =>
        {
            appset::generate_offline(options, output).await
        }
        Command::Appset(command) => appset::run(&client().await?, command, output).await,
        Command::Proj(command) => proj::run(&global, &client().await?, command, output).await,
        Command::Cluster(command) => cluster::run(&client().await?, command, output).await,
        Command::KeyGroup(command) => Box::pin(key_group::run(&client().await?, command, output)).await,
        Command::Airgap(command) => Box::pin(airgap::run(&client().await?, command, output)).await,
        Command::Rollout(command) => rollout::run(&client().await?, command, output).await,
        Command::Image(command) => Box::pin(image::run(&client().await?, command, output)).await,
        Command::Freeze(options) => Box::pin(freeze::run(&client().await?, options, output)).await,
        Command::Unfreeze(options) => Box::pin(freeze::unfreeze(&client().await?, options, output)).await,
        Command::Audit(command) => audit::run(&global, command, output).await,
        Command::Notifications(command) => notifications::run(&client().await?, command, output).await,
        Command::Admin(command) => admin::run(&global, command, output).await,
        Command::Recovery(command) => recovery::run(&global, command, output).await,
        Command::Migrate(command) => Box::pin(migrate::run(&global, command, output)).await,
        Command::Hub(hub::Hub::UpdateKubeconfig) => Box::pin(hub::update_kubeconfig(&global, output)).await,
        Command::Hub(command) => hub::run(&client().await?, command, output).await,
        Command::Apply(command) => apply::run(&client().await?, command, output).await,
        Command::Plan(command) => Box::pin(plan::run(&global, command, output)).await,
        Command::Lint(command) => lint::run(&command, output),
        Command::Render(command) => render::run(&command, output).await,
        Command::Helm(command) => helm::run(&command, &global, output),
        Command::Completion(command) => completion::run(&command, output),
        #[cfg(feature = "demo")]
        Command::Demo(command) => crate::demo::run(&command).await,
        #[cfg(feature = "demo")]
        Command::DemoHub(_) => {
            Err(anyhow::anyhow!("internal error: the hidden command `demo-hub` was started after the async runtime"))
        }
        Command::SupportBundle(options) => Box::pin(support_bundle::run(&client().await?, options, output)).await,
        Command::Version(command) => version::run(&global, &command, output).await,
    }
}

pub(crate) fn now() -> Millis {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Millis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
