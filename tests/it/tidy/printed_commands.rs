//! Checks that no format string puts a value into a command, where a shell would interpret it.

use anyhow::Result;
use regex::Regex;

use super::source::{SourceFile, within, without_tests};

/// Matches a comment, a character or a string. It has no groups, because capturing is slow without optimisation.
const LITERAL: &str = r##"(?s)//[^\n]*|'(?:\\.|[^'\\])'|r#".*?"#|"(?:\\.|[^"\\])*""##;

/// The programs whose commands Windlass prints.
const PROGRAMS: &str = concat!(
    r"windlass(-hub|-agent)?|kubectl|helm|git|argocd|sops|curl|docker|systemctl|journalctl|cd|",
    r"\{(program|binary|kubectl|windlass)\}",
);

/// The replay of old logs, which must store the same bytes. The leader translates this text before a user sees it.
const FROZEN: &str = "hub/core/src/legacy";

/// The patterns that recognize and translate that text.
const TRANSLATIONS: &str = "hub/decide/src/status/wording";

/// The beginnings of the strings that only resemble a command for the user.
const EXEMPT: [&str; 9] = [
    // These report a command that has run.
    "git {}: {}",
    "`git {command}` ",
    "git timed out ",
    // This repeats a command that is already quoted.
    "run `windlass {arguments}`",
    // These are prose, a heading, a file's content and the inputs of digests.
    "windlass uses this context ",
    "windlass {}",
    "windlass store format ",
    "windlass key group membership ",
    "windlass registry",
];

/// Returns one violation for each string in product code that has a command with a placeholder, outside `command!`.
pub(super) fn check(files: &[SourceFile]) -> Result<Vec<String>> {
    let (literal, continuation) = (Regex::new(LITERAL)?, Regex::new(r"\\\n\s*")?);
    let command =
        Regex::new(&format!(r"(^|`|: |  )(({PROGRAMS}) |export [A-Z_]+=)[^`]*\{{\w*(:[^{{}}]*)?\}}|--resource \{{"))?;
    let is_checked = |file: &&SourceFile| {
        ["hub", "agent", "protocol"].iter().any(|place| within(&file.path, place))
            && ![FROZEN, TRANSLATIONS].iter().any(|place| within(&file.path, place))
    };
    let mut violations = Vec::new();
    for file in without_tests(files).filter(is_checked) {
        let code = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for string in literal.find_iter(code).filter(|it| it.as_str().contains('{')) {
            let Some(("" | "r#", quoted)) = string.as_str().split_once('"') else { continue };
            let before = &code[..string.start()];
            if before.trim_end().ends_with("command!(") {
                continue;
            }
            let text = continuation.replace_all(quoted, "");
            if command.is_match(&text) && !EXEMPT.iter().any(|start| text.starts_with(start)) {
                let line = before.lines().count();
                violations.push(format!("{}:{line}: build this command with `command!`: {text}", file.path));
            }
        }
    }
    Ok(violations)
}

#[test]
fn finds_values_in_commands() -> Result<()> {
    for (code, count) in [
        (r#"format!("windlass app sync {name}")"#, 1),
        ("bail!(\"failed: run `helm dependency \\\n    update {}`\", path)", 1),
        (r#"#[error("log in with `docker login {0}`")]"#, 1),
        (r#"f('"'); format!("{sync} --resource {name}")"#, 1),
        (r#"format!("{program} app list -p {project:?}")"#, 1),
        (r#"format!("run `{}`", command!("windlass app sync {}", name))"#, 0),
        (r#"format!("{name}: run `windlass app list`, and see {page}") // "git pull {base}""#, 0),
    ] {
        assert_eq!(check(&[SourceFile::new("hub/src/a.rs", code.to_owned())])?.len(), count, "{code}");
    }
    Ok(())
}
