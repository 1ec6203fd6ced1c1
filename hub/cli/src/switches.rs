//! Support for `--flag=true` and `--flag=false`. Go tools accept a value for every boolean flag, and scripts write
//! `--prune=$PRUNE`.

use std::ffi::OsString;

use clap::{ArgAction, Command};

/// Rewrites the arguments for clap: for boolean flags, `--flag=true` becomes `--flag`, and `--flag=false` is removed.
pub(crate) fn normalize_boolean_flags(
    command: impl FnOnce() -> Command,
    arguments: impl Iterator<Item = OsString>,
) -> Vec<OsString> {
    let arguments: Vec<OsString> = arguments.collect();
    // Building every subcommand takes a large part of the CLI's start, and few calls need it.
    if !arguments.iter().filter_map(|it| it.to_str()).any(|it| it.ends_with("=true") || it.ends_with("=false")) {
        return arguments;
    }
    let mut command = command();
    command.build();
    let mut at = &command;
    let mut plain: Vec<OsString> = Vec::new();
    let mut is_over = false;
    for argument in arguments {
        let Some(text) = argument.to_str().filter(|_| !is_over) else {
            plain.push(argument);
            continue;
        };
        is_over = text == "--";
        if let Some(below) = at.find_subcommand(text) {
            at = below;
        }
        match text.strip_prefix("--").and_then(|text| text.split_once('=')).filter(|(name, _)| is_switch(at, name)) {
            Some((name, "true")) => plain.push(format!("--{name}").into()),
            Some((_, "false")) => {}
            _ => plain.push(argument),
        }
    }
    plain
}

fn is_switch(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|argument| {
        let mut names = argument.get_all_aliases().unwrap_or_default();
        names.extend(argument.get_long());
        matches!(argument.get_action(), ArgAction::SetTrue) && names.contains(&name)
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Arguments;

    fn check(line: &str, expected: &str) {
        let given = line.split(' ').map(OsString::from);
        let found: Vec<String> = normalize_boolean_flags(Arguments::command, given)
            .into_iter()
            .map(|it| it.into_string().unwrap())
            .collect();
        assert_eq!(found.join(" "), expected);
    }

    #[test]
    fn boolean_flags_accept_values_as_in_go() {
        check("windlass app sync web --prune=false --force=true", "windlass app sync web --force");
        check("windlass app sync web --prune --revision=false", "windlass app sync web --prune --revision=false");
        check("windlass app diff web --exit-code=false", "windlass app diff web --exit-code=false");
        check("windlass app sync web -- --prune=false", "windlass app sync web -- --prune=false");
    }
}
