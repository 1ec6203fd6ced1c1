//! `windlass completion`: prints shell completion scripts.

use anyhow::Result;
use clap::{Args, CommandFactory as _, ValueEnum};
use clap_complete::{Shell as Script, generate};

use crate::{args::Arguments, output::Output};

#[derive(Args, Debug)]
pub(crate) struct Completion {
    /// Shell to generate the script for
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
    Powershell,
}

pub(crate) fn run(options: &Completion, output: &mut Output) -> Result<()> {
    let script = match options.shell {
        Shell::Bash => Script::Bash,
        Shell::Zsh => Script::Zsh,
        Shell::Fish => Script::Fish,
        Shell::Powershell => Script::PowerShell,
    };
    let mut bytes = Vec::new();
    generate(script, &mut Arguments::command(), "windlass", &mut bytes);
    output.raw(&bytes)
}
