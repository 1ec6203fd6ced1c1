//! Sets up structured logging to stderr, filtered by `RUST_LOG`.

use std::io::IsTerminal as _;

use tracing_subscriber::{EnvFilter, fmt, layer::SubscriberExt as _, util::SubscriberInitExt as _};

use crate::config::LogFormat;

/// Installs the global log subscriber. Does nothing if one is already installed.
pub fn install(format: LogFormat) {
    let filter = EnvFilter::try_from_default_env()
        // openraft logs an unreachable peer ten times per second. The hub logs membership changes and failures itself.
        .unwrap_or_else(|_| EnvFilter::new("info,openraft=off,gix=warn,quinn=warn,h2=warn,hyper=warn"));
    let registry = tracing_subscriber::registry().with(filter);
    let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let result = match format {
        LogFormat::Text => registry.with(fmt::layer().with_writer(std::io::stderr).with_ansi(colour)).try_init(),
        // The fields are at the top level, as in the agent's log, so that one query finds the lines of both.
        LogFormat::Json => {
            registry.with(fmt::layer().json().flatten_event(true).with_writer(std::io::stderr)).try_init()
        }
    };
    // This fails only if a test or the demo has already installed a subscriber.
    drop(result);
}
