//! Tests that every command has a summary and examples, and that the real parser accepts the examples.

use std::{collections::BTreeSet, ffi::OsString};

use clap::{ArgMatches, Command, CommandFactory as _, FromArgMatches as _, builder::StyledStr, error::ErrorKind};

use super::{sections, with_examples};
use crate::{
    args::{self, Arguments},
    switches,
};

/// The maximum length of a command's summary.
const SUMMARY_CHARS_MAX: usize = 100;
/// The maximum length of a line in an example. With its indentation, such a line has 96 columns. `--help` wraps at
/// 100 columns, and a wrapped command does not work when it is copied.
const EXAMPLE_CHARS_MAX: usize = 94;

/// Returns every visible command with its path, each followed by its subcommands.
fn visible_commands<'a>(command: &'a Command, path: &str) -> Vec<(String, &'a Command)> {
    let mut found = vec![(path.to_owned(), command)];
    for subcommand in visible_subcommands(command) {
        found.extend(visible_commands(subcommand, &format!("{path} {}", subcommand.get_name())));
    }
    found
}

/// Returns the subcommands that the help lists, without the `help` command that clap adds.
pub(super) fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set() && subcommand.get_name() != "help")
}

/// Returns the command tree without environment variables, which could conflict with the flags of an example.
fn parser() -> Command {
    with_examples(Arguments::command()).mut_args(|argument| argument.env(None::<&'static str>))
}

/// Returns the arguments of the `windlass` call in a shell pipeline, without redirections.
fn windlass_call(line: &str) -> Vec<String> {
    let hash = "ab".repeat(32);
    let line = line.replace("\\\n", " ").replace("$ROOT_PIN", &format!("sha256:{hash}"));
    let words = shlex::split(&line.replace("$CHECKPOINT", &format!("7:{hash}"))).unwrap_or_default();
    let call = words.into_iter().skip_while(|word| word != "windlass");
    call.take_while(|word| !matches!(word.as_str(), "|" | "<" | ">")).collect()
}

/// Parses arguments as `main` does, and returns the path of the command that they invoke.
fn invoked_command(parser: &Command, words: Vec<String>) -> Result<String, String> {
    let words = switches::normalize_boolean_flags(|| parser.clone(), words.into_iter().map(OsString::from));
    let matches = parser.clone().try_get_matches_from(words).map_err(|error| error.to_string())?;
    Arguments::from_arg_matches(&matches).map_err(|error| error.to_string())?;
    if args::is_namespace_flag_misused(&matches) {
        return Err("--namespace is used for the namespace of a resource".to_owned());
    }
    let mut names = vec!["windlass"];
    let mut current: &ArgMatches = &matches;
    while let Some((name, next)) = current.subcommand() {
        names.push(name);
        current = next;
    }
    Ok(names.join(" "))
}

/// Returns the reason why `example` is not a valid example for the command at `path`, if there is one.
fn example_problem(parser: &Command, path: &str, example: &str) -> Option<String> {
    let Some((_, line)) = example.split_once('\n').filter(|(comment, _)| comment.starts_with("# ")) else {
        return Some("expected a comment and a command line".to_owned());
    };
    if example.lines().any(|line| line.chars().count() > EXAMPLE_CHARS_MAX) {
        return Some(format!("a line is longer than {EXAMPLE_CHARS_MAX} characters"));
    }
    match invoked_command(parser, windlass_call(line)) {
        // The example of a command group invokes one of its subcommands.
        Ok(invoked) if invoked == path || invoked.starts_with(&format!("{path} ")) => None,
        Ok(invoked) => Some(format!("invokes `{invoked}`")),
        Err(error) => Some(error),
    }
}

#[test]
fn every_command_has_a_one_line_summary_and_an_example() {
    let mut problems = Vec::new();
    for (path, command) in visible_commands(&args::command(), "windlass") {
        let summary = command.get_about().map(ToString::to_string).unwrap_or_default();
        let is_one_line = !summary.contains('\n') && summary.chars().count() <= SUMMARY_CHARS_MAX;
        if !is_one_line || !summary.starts_with(char::is_uppercase) {
            problems.push(format!("{path}: {summary:?} is not a summary of up to {SUMMARY_CHARS_MAX} characters"));
        }
        if !command.get_after_help().is_some_and(|text| text.to_string().starts_with("Examples:\n  # ")) {
            problems.push(format!("{path}: add an example to hub/cli/src/help/*.txt"));
        }
        for argument in command.get_arguments().filter(|it| !it.is_hide_set() && it.get_help().is_none()) {
            problems.push(format!("{path}: {} has no help text", argument.get_id()));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[cfg_attr(not(feature = "demo"), ignore = "some examples are for commands that this build lacks")]
#[test]
fn every_example_parses_and_invokes_its_command() {
    let parser = parser();
    let mut problems = Vec::new();
    for (path, text) in sections() {
        for example in text.split("\n\n") {
            problems.extend(example_problem(&parser, path, example).map(|why| format!("{path}: {why}\n{example}")));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}

#[cfg_attr(not(feature = "demo"), ignore = "some examples are for commands that this build lacks")]
#[test]
fn every_section_belongs_to_a_different_existing_command() {
    let mut paths: BTreeSet<String> =
        visible_commands(&parser(), "windlass").into_iter().map(|(path, _)| path).collect();
    for (path, _) in sections() {
        assert!(paths.remove(path), "`{path}` is not a command, or has two sections");
    }
}

#[test]
fn invalid_examples_are_detected() {
    let parser = parser();
    let problem = |example: &str| example_problem(&parser, "windlass app get", example);
    assert_eq!(problem("# Show it\nwindlass app get shop \\\n  -o json | jq . > shop.json"), None);
    for example in [
        "windlass app get shop",
        "# Unknown flag\nwindlass app get shop --no-such-flag",
        "# Missing argument\nwindlass app get",
        "# Another command\nwindlass app get-resource shop --kind Pod",
        "# Another tool\nkubectl get applications",
    ] {
        assert!(problem(example).is_some(), "{example}");
    }
}

#[test]
fn short_and_long_help_end_with_the_examples() {
    for flag in ["-h", "--help"] {
        let command = parser().term_width(110);
        let help = command.try_get_matches_from(["windlass", "rollout", "pause", flag]).unwrap_err().to_string();
        let (_, examples) = help.split_once("\nExamples:\n  # ").unwrap();
        assert!(examples.trim_end().ends_with("\n  windlass rollout pause shop"), "{help}");
    }
}

#[test]
fn commands_that_the_help_quotes_exist() {
    let parser = parser();
    let mut quoted = BTreeSet::new();
    for (_, command) in visible_commands(&parser, "windlass") {
        let flags = command.get_arguments().flat_map(|argument| [argument.get_help(), argument.get_long_help()]);
        let texts = flags.chain([command.get_about(), command.get_long_about()]).flatten();
        for text in texts.map(StyledStr::to_string) {
            let spans = text.split('`').skip(1).step_by(2);
            quoted.extend(spans.filter(|span| span.starts_with("windlass ")).map(str::to_owned));
        }
    }
    for line in quoted {
        let words = windlass_call(&format!("{line} --help"));
        let kind = parser.clone().try_get_matches_from(words).err().map(|error| error.kind());
        assert_eq!(kind, Some(ErrorKind::DisplayHelp), "{line}");
    }
}
