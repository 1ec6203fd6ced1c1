//! The command line of `windlass-hub`. Results go to stdout, and logs and hints go to stderr.

mod examples;
mod recovery;
mod survivor;

use std::{io::Write as _, net::Ipv4Addr, process::ExitCode, time::Duration};

use clap::{Args, Parser, Subcommand};
use windlass_formats::{command, command_line::CommandLine};
use windlass_hub_state::trust::ADMIN_KUBECONFIG;

use self::recovery::{RestoreFlags, VerifyFlags, restore_group, verify_backup};
use self::survivor::{RecoverFlags, recover_hub};
use crate::{
    admin_access::printable_token,
    config::{Config, DEFAULT_PEER_PORT, DEFAULT_PORT, Flags},
    formation::{self, StatefulSetFlags},
    group::join::join,
    init::init,
    node::Node,
    recovery::swap,
    stop::Stopper,
    telemetry,
};

/// The time that background work may delay the exit of the process.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Run a Windlass hub, which computes each cluster's desired state and sends it to the agents.
#[derive(Debug, Parser)]
#[command(name = "windlass-hub", version, after_help = examples::ROOT)]
pub struct Cli {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Create a new hub cluster with its certificate authority, keys and admin account.
    #[command(after_help = examples::INIT)]
    Init(Flags),
    /// Start the hub and serve agents and API clients.
    #[command(after_help = examples::SERVE)]
    Serve(Serve),
    /// Create a join token for another hub, using the admin kubeconfig in the data directory.
    #[command(after_help = examples::TOKEN)]
    Token(Token),
    /// Make this hub the only member of a new hub cluster, after most hubs are lost for good.
    #[command(after_help = examples::RECOVER)]
    Recover(RecoverFlags),
    /// Restore a backup into an empty directory as the first hub of a new hub cluster.
    #[command(after_help = examples::RESTORE)]
    Restore(RestoreFlags),
    /// Check that a backup is complete and can be decrypted with the operator key.
    #[command(after_help = examples::VERIFY_BACKUP)]
    VerifyBackup(VerifyFlags),
}

#[derive(Args, Debug)]
struct Serve {
    #[command(flatten)]
    flags: Flags,
    /// Join the hub cluster through the hub at this peer address (UDP). Ignored if this hub has already joined.
    #[arg(long, env = "WINDLASS_HUB_JOIN", value_name = "HOST:PORT", requires = "token")]
    join: Option<String>,
    /// Join token, created with `windlass hub token`.
    #[arg(long, env = "WINDLASS_HUB_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Stop trying to join after this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    join_seconds: u64,
    #[command(flatten)]
    kubernetes: StatefulSetFlags,
}

#[derive(Args, Debug)]
struct Token {
    #[command(flatten)]
    flags: Flags,
    /// Number of seconds until the token expires.
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600)]
    expires: u64,
}

/// Runs the parsed command and returns the exit code of the process.
pub fn run(cli: Cli) -> ExitCode {
    let flags = match &cli.command {
        Subcommands::Init(flags) => flags.clone(),
        Subcommands::Serve(serve) => serve.flags.clone(),
        Subcommands::Token(token) => token.flags.clone(),
        Subcommands::Recover(recover) => recover.hub.clone(),
        Subcommands::Restore(restore) => restore.hub.clone(),
        Subcommands::VerifyBackup(verify) => verify.config_flags(),
    };
    let result = Config::load(&flags).map_err(anyhow::Error::from).and_then(|config| {
        telemetry::install(config.log_format);
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        crate::node::priority::lower_in_large_fleet(&mut runtime);
        let runtime = runtime.enable_all().thread_stack_size(windlass_render::STACK_BYTES).build()?;
        let done = runtime.block_on(async {
            match cli.command {
                Subcommands::Init(_) => initialize(&config).await,
                Subcommands::Serve(options) => serve(&config, &options).await,
                Subcommands::Token(token) => print_token(&config, token.expires).await,
                Subcommands::Recover(flags) => recover_hub(config, flags).await,
                Subcommands::Restore(flags) => restore_group(config, flags).await,
                Subcommands::VerifyBackup(flags) => verify_backup(config, flags).await,
            }
        });
        // Do not wait for renders or Git fetches that are still running. Their results are no longer needed.
        runtime.shutdown_timeout(EXIT_TIMEOUT);
        done
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ =
                writeln!(std::io::stderr(), "error: {}", windlass_formats::printable::message(&format!("{error:#}")));
            ExitCode::FAILURE
        }
    }
}

async fn initialize(config: &Config) -> anyhow::Result<()> {
    let made = init(config).await?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "trust domain   {}", made.trust_domain)?;
    writeln!(out, "root pin       {}", made.pin)?;
    writeln!(out, "admin token    {}", printable_token(&made.admin_token))?;
    writeln!(out, "kubeconfig     {}", made.kubeconfig.display())?;
    let mut talk = std::io::stderr().lock();
    if let Some(key) = made.operator_key {
        let key = key.display();
        writeln!(
            talk,
            "\nCreated the operator key {key}. Keep a copy in a safe place: Secrets and backups cannot be \
             decrypted without it."
        )?;
    }
    writeln!(
        talk,
        "\nThe admin token is shown only once. To start the hub and check its status, run:\n  {}",
        serve_command(config)
    )?;
    let export = command!("export WINDLASS_KUBECONFIG={}", made.kubeconfig.display());
    writeln!(talk, "  {export}\n  windlass hub status")?;
    Ok(())
}

/// Returns the `windlass-hub serve` command line for `config`, omitting flags that have their default value.
fn serve_command(config: &Config) -> CommandLine {
    let mut flags = Vec::new();
    for (flag, address, port) in [
        ("--listen-agents", config.listen_agents, DEFAULT_PORT),
        ("--listen-api", config.listen_api, DEFAULT_PORT),
        ("--listen-peers", config.listen_peers, DEFAULT_PEER_PORT),
    ] {
        if address != (Ipv4Addr::UNSPECIFIED, port).into() {
            flags.push(CommandLine::new(flag, &[]).operands([address]));
        }
    }
    flags.extend(config.advertise.iter().map(|address| command!("--advertise {}", address)));
    if config.api.advertise != config.advertise {
        flags.extend(config.api.advertise.iter().map(|address| command!("--advertise-api {}", address)));
    }
    if config.operator_key_file != config.data.join("operator.key") {
        flags.push(command!("--operator-key-file {}", config.operator_key_file.display()));
    }
    command!("windlass-hub serve --data {}", config.data.display()).with(flags)
}

async fn print_token(config: &Config, seconds: u64) -> anyhow::Result<()> {
    let token = crate::token::hub_token(&config.data.join(ADMIN_KUBECONFIG), seconds).await?;
    writeln!(std::io::stdout().lock(), "{token}")?;
    Ok(())
}

async fn serve(config: &Config, options: &Serve) -> anyhow::Result<()> {
    let stopper = Stopper::start()?;
    if let Some(stateful_set) = &options.kubernetes.stateful_set {
        return Box::pin(formation::serve(config, stateful_set, &options.kubernetes, &stopper)).await;
    }
    swap::resume(&config.data)?;
    stopper.run(Box::pin(start(config, options))).await
}

async fn start(config: &Config, options: &Serve) -> anyhow::Result<Node> {
    if let (Some(address), Some(token)) = (&options.join, &options.token) {
        join(config, address, token, Duration::from_secs(options.join_seconds)).await?;
    }
    Node::start(config).await
}
