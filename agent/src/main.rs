//! The `windlass-agent` binary, which runs a subcommand, or the agent until it receives SIGINT or SIGTERM.

use std::{io::Write as _, process::ExitCode};

use anyhow::Context as _;
use clap::Parser as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use windlass_agent::{Config, Flags, commands, is_hung, is_ready, run, telemetry};

/// The number of tokio worker threads. One can work while the other waits for I/O; more would only use more memory.
const THREADS: usize = 2;

fn main() -> ExitCode {
    if let Some(code) = windlass_interpreter::serve_if_child().or_else(windlass_interpreter::serve_chart_if_child) {
        return code;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
    match runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(agent())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ =
                writeln!(std::io::stderr(), "error: {}", windlass_formats::printable::message(&format!("{error:#}")));
            ExitCode::FAILURE
        }
    }
}

async fn agent() -> anyhow::Result<()> {
    let mut flags = Flags::parse();
    let (command, via) = (flags.command.take(), flags.via.take());
    anyhow::ensure!(via.is_none() || command.is_some(), "--via needs a subcommand, such as `import` or `report`");
    let (checks_ready, checks_alive) = (flags.check_ready, flags.check_alive);
    let config = Config::load(flags).context("invalid configuration")?;
    if checks_alive {
        let data = config.data.display();
        anyhow::ensure!(
            !is_hung(&config.data),
            "the agent with data directory {data} has stopped responding; restart it"
        );
        return Ok(());
    }
    if checks_ready {
        let reason = "it is not running, has not had a session with a hub yet, cannot write to its disk, or its \
                      identity is revoked; see its log";
        anyhow::ensure!(
            is_ready(&config.data),
            "the agent with data directory {} is not ready: {reason}",
            config.data.display()
        );
        return Ok(());
    }
    telemetry::install(config.log_format);
    windlass_transport::install_crypto_provider();
    if let Some(command) = command {
        let text = Box::pin(commands::run(command, config, via.as_deref())).await?;
        if !text.is_empty() {
            // A redirected report is signed, so it must keep its bytes.
            let is_shown = std::io::IsTerminal::is_terminal(&std::io::stdout());
            let text = if is_shown { windlass_formats::printable::lines(&text) } else { text };
            writeln!(std::io::stdout(), "{}", text.trim_end())?;
        }
        return Ok(());
    }
    let shutdown = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = shutdown.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
        }
        stop.cancel();
    });
    run(config, shutdown).await
}
