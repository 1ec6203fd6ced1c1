//! Generates the CLI reference in `deploy/docs/reference` from the command tree, and tests that it is current.
//!
//! The pages are built from the definitions of commands and flags instead of clap's help output, so they do not depend
//! on the terminal width or on environment variables.

use std::{collections::BTreeMap, fs, path::Path};

use clap::{Arg, ArgAction, Command, CommandFactory as _, builder::PossibleValue};

use super::{
    sections,
    tests::{visible_commands, visible_subcommands},
};
use crate::args::Arguments;

/// The command that regenerates the pages.
const UPDATE_COMMAND: &str = "WINDLASS_UPDATE_DOCS=1 cargo test -p windlass reference_is_current";

/// Returns the text of every page, by its path relative to `deploy/docs/reference`.
fn pages() -> BTreeMap<String, String> {
    let mut root = Arguments::command();
    root.build();
    let mut pages = BTreeMap::from([("cli.md".to_owned(), index_page(&root))]);
    for command in visible_subcommands(&root) {
        pages.insert(format!("cli/{}.md", command.get_name()), command_page(command));
    }
    pages
}

/// Joins the blocks of a page, and marks the page as generated.
fn page(blocks: &[String]) -> String {
    let notice = format!("<!-- Generated from the help text in hub/cli/src. To update, run: {UPDATE_COMMAND} -->");
    format!("{}\n\n{notice}\n", blocks.join("\n\n"))
}

/// Returns the page that lists the top-level commands and the global flags.
fn index_page(root: &Command) -> String {
    let mut blocks = vec!["# CLI reference".to_owned(), description(root)];
    blocks.push("Run any command with `--help` to see the same text in your terminal.".to_owned());
    blocks.extend(examples("windlass"));
    blocks.push("## Commands".to_owned());
    blocks.extend(subcommand_table(root, "windlass", |name| format!("cli/{name}.md")));
    blocks.extend(["## Global flags".to_owned(), "Every command accepts these flags.".to_owned()]);
    blocks.extend(table("Flag", documented_arguments(root).map(argument_row).collect()));
    page(&blocks)
}

/// Returns the page of a top-level command, with one section for each of its subcommands.
fn command_page(top: &Command) -> String {
    let mut blocks = Vec::new();
    for (path, command) in visible_commands(top, &format!("windlass {}", top.get_name())) {
        let is_title = blocks.is_empty();
        blocks.push(format!("{} {path}", if is_title { "#" } else { "##" }));
        blocks.push(description(command));
        if is_title {
            blocks.push("See the [CLI reference](../cli.md) for other commands and for the global flags.".to_owned());
        }
        blocks.push(usage(command));
        let aliases: Vec<String> = command.get_visible_aliases().map(|alias| format!("`{alias}`")).collect();
        blocks.extend((!aliases.is_empty()).then(|| format!("Alias: {}", aliases.join(", "))));
        blocks.extend(examples(&path));
        blocks.extend(subcommand_table(command, &path, |name| format!("#{}-{name}", path.replace(' ', "-"))));
        blocks.extend(argument_tables(command));
    }
    page(&blocks)
}

/// Returns the summary and the details of a command as Markdown paragraphs.
fn description(command: &Command) -> String {
    let text = command.get_long_about().or_else(|| command.get_about()).map(ToString::to_string).unwrap_or_default();
    text.split("\n\n").map(|paragraph| escape(&sentence(paragraph))).collect::<Vec<_>>().join("\n\n")
}

/// Returns the usage lines in a `text` block, which the manual's checks do not parse as commands.
fn usage(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    let lines: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    format!("```text\n{}\n```", lines.join("\n"))
}

/// Returns the examples of a command in a `shell` block.
///
/// The manual's checks would start a process for each line of an `sh` block. The tests of this module's parent already
/// parse every example, more strictly.
fn examples(path: &str) -> Option<String> {
    let (_, text) = sections().find(|(section, _)| *section == path)?;
    Some(format!("```shell\n{text}\n```"))
}

/// Returns a table of the subcommands. `link` returns the link target for the name of a subcommand.
fn subcommand_table(command: &Command, path: &str, link: impl Fn(&str) -> String) -> Option<String> {
    let row = |subcommand: &Command| {
        let name = subcommand.get_name();
        let summary = subcommand.get_about().map(ToString::to_string).unwrap_or_default();
        [format!("[{path} {name}]({})", link(name)), escape(&summary)]
    };
    table("Command", visible_subcommands(command).map(row).collect())
}

/// Returns one table for the positional arguments of a command, and one for each group of its flags.
fn argument_tables(command: &Command) -> Vec<String> {
    let mut groups: Vec<(&str, Vec<[String; 2]>)> = vec![("Argument", Vec::new()), ("Flag", Vec::new())];
    for argument in documented_arguments(command).filter(|argument| !argument.is_global_set()) {
        let title = if argument.is_positional() { "Argument" } else { argument.get_help_heading().unwrap_or("Flag") };
        match groups.iter_mut().find(|(known, _)| *known == title) {
            Some((_, rows)) => rows.push(argument_row(argument)),
            None => groups.push((title, vec![argument_row(argument)])),
        }
    }
    groups.into_iter().filter_map(|(title, rows)| table(title, rows)).collect()
}

/// Returns the visible arguments of a command, without `--help` and `--version`.
fn documented_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_built_in = |argument: &Arg| matches!(argument.get_action(), ArgAction::Help | ArgAction::Version);
    command.get_arguments().filter(move |argument| !argument.is_hide_set() && !is_built_in(argument))
}

/// Returns the syntax and the description of an argument.
fn argument_row(argument: &Arg) -> [String; 2] {
    let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let help = argument.get_long_help().or_else(|| argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut parts: Vec<String> = help.split("\n\n").map(|paragraph| escape(&sentence(paragraph))).collect();
    let mut add = |label: &str, items: Vec<String>| {
        if !items.is_empty() {
            parts.push(format!("{label}: {}.", items.join(", ")));
        }
    };
    if argument.get_action().takes_values() {
        if !argument.is_hide_possible_values_set() {
            let values = argument.get_possible_values();
            add("Values", values.iter().filter(|value| !value.is_hide_set()).map(possible_value).collect());
        }
        if !argument.is_hide_default_value_set() {
            let defaults = argument.get_default_values().iter().filter(|value| !value.is_empty());
            add("Default", defaults.map(|value| format!("`{}`", value.to_string_lossy())).collect());
        }
    }
    add("Alias", argument.get_visible_aliases().into_iter().flatten().map(|alias| format!("`--{alias}`")).collect());
    let variable = argument.get_env().map(|name| format!("`{}`", name.to_string_lossy()));
    add("Environment variable", variable.into_iter().collect());
    [format!("{short}`{argument}`"), parts.join(" ")]
}

fn possible_value(value: &PossibleValue) -> String {
    let help = value.get_help().map(|help| format!(" ({})", escape(&help.to_string()))).unwrap_or_default();
    format!("`{}`{help}", value.get_name())
}

/// Returns a table with two columns, or `None` if there are no rows.
fn table(title: &str, rows: Vec<[String; 2]>) -> Option<String> {
    let cell = |text: String| text.replace('|', "\\|").replace('\n', " ");
    let rows: Vec<String> = rows.into_iter().map(|row| format!("| {} |", row.map(cell).join(" | "))).collect();
    (!rows.is_empty()).then(|| format!("| {title} | Description |\n|---|---|\n{}", rows.join("\n")))
}

/// Adds the full stop that help texts omit.
fn sentence(text: &str) -> String {
    let text = text.trim();
    if text.ends_with(['.', ':']) { text.to_owned() } else { format!("{text}.") }
}

/// Escapes the characters that Markdown would interpret as emphasis or HTML, except in code spans.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for character in text.chars() {
        is_code ^= character == '`';
        if !is_code && matches!(character, '*' | '<' | '\\') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Returns the paths of the pages that differ from the files in `directory`, and of pages for removed commands.
fn outdated_pages(directory: &Path, pages: &BTreeMap<String, String>) -> Vec<String> {
    let differs = |name: &&String| fs::read_to_string(directory.join(name)).ok().as_ref() != pages.get(*name);
    let files = fs::read_dir(directory.join("cli")).into_iter().flatten().flatten();
    let names = files.map(|file| format!("cli/{}", file.file_name().to_string_lossy()));
    let obsolete = names.filter(|name| name.ends_with(".md") && !pages.contains_key(name));
    pages.keys().filter(differs).cloned().chain(obsolete).collect()
}

/// Writes the outdated pages to `directory`, and deletes the pages of removed commands.
fn update_pages(directory: &Path, pages: &BTreeMap<String, String>) {
    fs::create_dir_all(directory.join("cli")).unwrap();
    for name in outdated_pages(directory, pages) {
        match pages.get(&name) {
            Some(text) => fs::write(directory.join(&name), text).unwrap(),
            None => fs::remove_file(directory.join(&name)).unwrap(),
        }
    }
}

#[test]
fn the_cli_reference_is_current() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/docs/reference");
    let pages = pages();
    if std::env::var_os("WINDLASS_UPDATE_DOCS").is_some_and(|value| value == "1") {
        update_pages(&directory, &pages);
    }
    let outdated = outdated_pages(&directory, &pages).join(", ");
    assert!(outdated.is_empty(), "outdated pages in deploy/docs/reference: {outdated}; run `{UPDATE_COMMAND}`");
}

#[test]
fn changed_missing_and_obsolete_pages_are_detected_and_updated() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, pages) = (directory.path(), pages());
    update_pages(directory, &pages);
    fs::write(directory.join("cli.md"), "edited").unwrap();
    fs::rename(directory.join("cli/app.md"), directory.join("cli/removed.md")).unwrap();
    assert_eq!(outdated_pages(directory, &pages), ["cli.md", "cli/app.md", "cli/removed.md"]);
    update_pages(directory, &pages);
    assert!(outdated_pages(directory, &pages).is_empty());
}

#[test]
fn pages_show_usage_flags_and_examples() {
    let pages = pages();
    let rollout = &pages["cli/rollout.md"];
    for expected in [
        "[windlass rollout watch](#windlass-rollout-watch)",
        "\n## windlass rollout watch\n",
        "```text\nwindlass rollout watch [OPTIONS] <NAME>\n```",
        "\nwindlass rollout watch shop\n",
        "| `--timeout <SECONDS>` | ",
    ] {
        assert!(rollout.contains(expected), "{expected:?} is missing in {rollout}");
    }
    assert!(!rollout.contains("--kubeconfig") && pages["cli.md"].contains("`WINDLASS_KUBECONFIG`"));
    assert!(!pages.contains_key("cli/demo-hub.md") && !pages.contains_key("cli/help.md"));
    assert_eq!(escape("* or `*` in <dir>"), "\\* or `*` in \\<dir>");
}
