//! Queries the Windlass binaries for the commands and settings that they accept.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Command as Process, Stdio},
};

use anyhow::{Context as _, Result};
use clap::{Command, CommandFactory as _, error::ErrorKind};
use windlass_agent::limits::Limits;
use windlass_tests::Binaries;

use super::configuration::{SupportedSettings, keys};

/// Returns the parse error for a command, or `None` if it is valid. The command is not run, because `--help` is
/// appended.
pub(in super::super) fn command_error(program: &str, arguments: &[String]) -> Option<String> {
    let command = match program {
        "windlass-hub" => windlass_hub::command::Cli::command(),
        "windlass-agent" => windlass_agent::Flags::command(),
        "windlass-chaos" => windlass_chaos::cli::Arguments::command(),
        _ => return ask(program, arguments).unwrap_or_else(|error| Some(format!("{error:#}"))),
    };
    let words = [program].into_iter().chain(arguments.iter().map(String::as_str)).chain(["--help"]);
    match command.try_get_matches_from(words) {
        Err(error) if error.kind() == ErrorKind::DisplayHelp => None,
        Err(error) => Some(first_line(&error.to_string())),
        Ok(_) => Some("--help was parsed as the value of an argument".to_owned()),
    }
}

/// Parses a command by running the binary with `--help` and no configured hub. This is needed because the CLI is not a
/// library.
fn ask(program: &str, arguments: &[String]) -> Result<Option<String>> {
    let home = tempfile::tempdir()?;
    let mut process = Process::new(Binaries::locate()?.path(program)?);
    process.args(arguments).arg("--help").env_clear().env("HOME", home.path()).current_dir(home.path());
    let output = process.stdin(Stdio::null()).output().with_context(|| format!("run {program}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    Ok((!output.status.success()).then(|| first_line(&said)))
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().to_owned()
}

/// Returns the settings that the hub and the agent support.
pub(in super::super) fn known() -> Result<[SupportedSettings; 2]> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("file.toml");
    let limits = Limits::NAMES.iter().map(|name| format!("limits.{name}"));
    let agent = keys(&|text| refusal(&file, text, load_agent)).into_iter().chain(limits).collect();
    let serve = windlass_hub::command::Cli::command();
    let serve = serve.find_subcommand("serve").context("windlass-hub has no serve command")?.clone();
    Ok([
        SupportedSettings {
            program: "windlass-hub",
            keys: keys(&|text| refusal(&file, text, load_hub)),
            flags: flags(&serve),
        },
        SupportedSettings { program: "windlass-agent", keys: agent, flags: flags(&windlass_agent::Flags::command()) },
    ])
}

/// Returns the hub's error for a configuration that both hub and agent reject, or `None` if either accepts it.
pub(in super::super) fn configuration_error(text: &str) -> Option<String> {
    let folder = match tempfile::tempdir() {
        Ok(folder) => folder,
        Err(error) => return Some(error.to_string()),
    };
    let file = folder.path().join("file.toml");
    let refused = refusal(&file, text, load_hub);
    (!refused.is_empty() && !refusal(&file, text, load_agent).is_empty()).then_some(refused)
}

type Load = fn(&Path) -> Result<()>;

fn load_hub(file: &Path) -> Result<()> {
    let flags =
        windlass_hub::config::Flags { config: Some(file.to_owned()), data: Some("/data".into()), ..Default::default() };
    windlass_hub::config::Config::load(&flags)?;
    Ok(())
}

fn load_agent(file: &Path) -> Result<()> {
    windlass_agent::Config::load(windlass_agent::Flags { config: Some(file.to_owned()), ..Default::default() })?;
    Ok(())
}

/// Returns the error from loading `text` as a configuration file, or an empty string if it is valid.
fn refusal(file: &Path, text: &str, load: Load) -> String {
    let loaded = fs::write(file, text).map_err(anyhow::Error::from).and_then(|()| load(file));
    loaded.err().map(|error| format!("{error:#}")).unwrap_or_default()
}

fn flags(command: &Command) -> BTreeSet<String> {
    // Hidden flags exist only to bind an environment variable or for compatibility, so they need no documentation.
    let shown = command.get_arguments().filter(|it| !it.is_hide_set());
    let long = shown.filter_map(|it| it.get_long()).map(|name| format!("--{name}"));
    let variables =
        command.get_arguments().filter_map(|it| it.get_env()).map(|name| name.to_string_lossy().into_owned());
    long.chain(variables).collect()
}
