//! The examples that `--help` and `-h` print for each command.
//!
//! They are stored in `help/*.txt`. A line `== windlass COMMAND` starts the section of a command. Each example in a
//! section is a `#` comment followed by a command line, and blank lines separate the examples.

#[cfg(test)]
#[cfg(feature = "demo")]
mod reference;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use clap::Command;

/// The contents of the example files.
const FILES: [&str; 12] = [
    include_str!("help/access.txt"),
    include_str!("help/admin.txt"),
    include_str!("help/airgap.txt"),
    include_str!("help/app.txt"),
    include_str!("help/appset.txt"),
    include_str!("help/cluster.txt"),
    include_str!("help/general.txt"),
    include_str!("help/key_group.txt"),
    include_str!("help/migrate.txt"),
    include_str!("help/proj.txt"),
    include_str!("help/repo.txt"),
    include_str!("help/rollout.txt"),
];

/// Returns the command tree with an `Examples:` section at the end of each command's help.
pub(crate) fn with_examples(root: Command) -> Command {
    let path = root.get_name().to_owned();
    attach(root, &path, &sections().collect())
}

/// Returns each command path in the example files, such as `windlass app sync`, with the text of its examples.
fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    let sections = FILES.into_iter().flat_map(|file| file.split("== "));
    sections.filter_map(|section| section.split_once('\n')).map(|(path, text)| (path.trim(), text.trim()))
}

fn attach(command: Command, path: &str, examples: &BTreeMap<&str, &str>) -> Command {
    let command = command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        attach(subcommand, &path, examples)
    });
    let Some(text) = examples.get(path) else { return command };
    let lines: Vec<String> = text.lines().map(|line| format!("  {line}").trim_end().to_owned()).collect();
    command.after_help(format!("Examples:\n{}", lines.join("\n")))
}
