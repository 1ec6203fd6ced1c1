//! Reads secrets from standard input or from an interactive prompt, without displaying them.

use std::io::{self, BufRead as _, Read as _};

use anyhow::{Context as _, Result};

use crate::output::Output;

/// The size limit for a secret, which is larger than any real password or key.
const BYTES_MAX: u64 = 64 * 1024;

/// Reads all of standard input and removes the trailing newline, as for `--password-stdin`.
pub(crate) fn from_stdin(what: &str) -> Result<String> {
    let mut text = String::new();
    io::stdin().take(BYTES_MAX).read_to_string(&mut text).with_context(|| format!("cannot read the {what}"))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Prompts for a secret without echoing the input. Returns `None` if the session is not interactive.
pub(crate) fn prompt(output: &mut Output, what: &str) -> Result<Option<String>> {
    if !output.is_interactive() {
        return Ok(None);
    }
    output.prompt(&format!("{what}: "));
    let hidden = EchoGuard::start();
    let mut text = String::new();
    let read = io::stdin().lock().take(BYTES_MAX).read_line(&mut text);
    drop(hidden);
    output.print_message("");
    read.with_context(|| format!("cannot read the {what}"))?;
    Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()))
}

/// A guard that disables terminal echo until it is dropped.
struct EchoGuard(bool);

impl EchoGuard {
    fn start() -> Self {
        Self(echo("-echo"))
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        if self.0 {
            echo("echo");
        }
    }
}

/// Changes terminal echo with `stty`, and returns whether that succeeded. Without `stty`, typed text stays visible.
fn echo(setting: &str) -> bool {
    std::process::Command::new("stty").arg(setting).status().is_ok_and(|status| status.success())
}
