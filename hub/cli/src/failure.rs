//! Exit codes and error reporting.
//!
//! - 0: success.
//! - 1: the command failed, or an awaited condition was not reached.
//! - 2: the command line is invalid (the same code as clap's).
//! - 20: an error in a command that uses 1 to report a difference.

use std::{
    fmt,
    io::{self, Write as _},
    process::ExitCode,
};

/// An error with a specific exit code. All other errors exit with 1.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    message: String,
}

impl Failure {
    /// Creates an error with exit code 1.
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { code: FAILED, message: message.into() }
    }

    /// Creates an error with a command-specific exit code.
    pub(crate) fn with_code(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Creates an error that only sets the exit code and prints nothing.
    pub(crate) fn quiet(code: u8) -> Self {
        Self { code, message: String::new() }
    }

    /// Creates an error for an invalid command line, with exit code 2.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self { code: USAGE, message: message.into() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Returns the exit code for an error, or `None` for a broken pipe, which is not treated as a failure.
pub(crate) fn code(error: &anyhow::Error) -> Option<u8> {
    let io = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    if io.into_iter().any(|error| error.kind() == io::ErrorKind::BrokenPipe) {
        return None;
    }
    Some(error.downcast_ref::<Failure>().map_or(FAILED, |failure| failure.code))
}

/// Prints an error to stderr and returns its exit code.
pub(crate) fn report(error: &anyhow::Error) -> ExitCode {
    let Some(code) = code(error) else { return ExitCode::SUCCESS };
    if error.downcast_ref::<Failure>().is_some_and(|failure| failure.message.is_empty()) {
        return ExitCode::from(code);
    }
    // If stderr is closed, there is nowhere to report the failure.
    let message = format!("{error:#}");
    let message = windlass_model::repository_url::mask_passwords(&message);
    let _ = writeln!(io::stderr(), "error: {}", windlass_formats::printable::message(&message));
    ExitCode::from(code)
}

const FAILED: u8 = 1;
const USAGE: u8 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_survive_context_and_a_closed_pipe_is_quiet() {
        assert_eq!(code(&anyhow::anyhow!("x")), Some(1));
        assert_eq!(code(&anyhow::Error::new(Failure::usage("x"))), Some(2));
        assert_eq!(code(&anyhow::Error::new(Failure::usage("x")).context("while y")), Some(2));
        let pipe = io::Error::from(io::ErrorKind::BrokenPipe);
        assert_eq!(code(&anyhow::Error::new(pipe).context("cannot write")), None);
    }
}
