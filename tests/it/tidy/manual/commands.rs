//! Checks the Windlass commands in the documentation.
//!
//! Each command is parsed with `--help` appended, so that clap rejects unknown subcommands, flags and values without
//! running anything.

use super::page::Page;

/// The names of the workspace's binaries.
const PROGRAMS: [&str; 4] = ["windlass", "windlass-hub", "windlass-agent", "windlass-chaos"];

/// Returns one violation for each invalid command in the pages. `ask` parses a command and returns its error, if any.
pub(in super::super) fn check_commands(pages: &[Page], ask: &dyn Fn(&str, &[String]) -> Option<String>) -> Vec<String> {
    let mut violations = Vec::new();
    for page in pages {
        for (line, words) in commands(page) {
            let Some((program, arguments)) = program(&words) else { continue };
            if let Some(objection) = ask(program, arguments) {
                violations.push(format!("{}:{line}: {program} {}: {objection}", page.path, arguments.join(" ")));
            }
        }
    }
    violations
}

/// Returns the line number and words of every command in a page's `sh` blocks and inline code.
fn commands(page: &Page) -> Vec<(usize, Vec<String>)> {
    let mut found = Vec::new();
    for block in page.blocks.iter().filter(|block| block.language == "sh") {
        let mut lines = (block.line..).zip(block.text.lines());
        while let Some((line, text)) = lines.next() {
            let mut whole = text.to_owned();
            while let Some(begun) = whole.strip_suffix('\\') {
                whole = format!("{begun}{}", lines.next().map_or("", |(_, text)| text));
            }
            let words = shlex::split(&whole).unwrap_or_default();
            // Skip the body of a here-document.
            if let Some(end) = words.iter().find_map(|word| word.strip_prefix("<<")) {
                lines.by_ref().find(|(_, text)| *text == end);
            }
            found.extend(split(words).into_iter().map(|words| (line, words)));
        }
    }
    for span in &page.spans {
        found.push((span.line, shlex::split(&span.text).unwrap_or_default()));
    }
    found
}

/// Splits a shell line into commands, dropping leading variable assignments and redirections.
fn split(words: Vec<String>) -> Vec<Vec<String>> {
    let mut commands = vec![Vec::new()];
    let mut is_redirected = false;
    for word in words {
        if matches!(word.as_str(), "|" | "||" | "&&" | ";") {
            commands.push(Vec::new());
            is_redirected = false;
        } else if word.starts_with(['<', '>']) || word.starts_with("2>") {
            is_redirected = true;
        } else if let Some(command) = commands.last_mut().filter(|_| !is_redirected)
            && !(command.is_empty() && word.contains('='))
        {
            command.push(word);
        }
    }
    commands
}

/// Returns the workspace binary that a command runs, and its arguments. `cargo run` runs `windlass` unless `-p` selects
/// another package.
fn program(words: &[String]) -> Option<(&str, &[String])> {
    let (first, rest) = words.split_first()?;
    if let Some(program) = PROGRAMS.into_iter().find(|program| program == first) {
        // A binary name without arguments is a mention, not a command.
        return (!rest.is_empty()).then_some((program, rest));
    }
    let end = rest.iter().position(|word| word == "--")?;
    let (cargo, arguments) = rest.split_at_checked(end)?;
    let package = cargo.iter().skip_while(|word| *word != "-p").nth(1).map_or("windlass", String::as_str);
    let runs = first == "cargo" && cargo.first().is_some_and(|word| word == "run");
    let program = PROGRAMS.into_iter().find(|program| runs && *program == package)?;
    Some((program, arguments.get(1..).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    fn asked(text: &str) -> Vec<String> {
        let asked = RefCell::new(Vec::new());
        let ask = |program: &str, arguments: &[String]| {
            asked.borrow_mut().push(format!("{program} {}", arguments.join(" ")));
            arguments.contains(&"--wrong".to_owned()).then(|| "no".to_owned())
        };
        let violations = check_commands(&[Page::read("a.md", text)], &ask);
        assert_eq!(violations.is_empty(), !text.contains("--wrong"), "{violations:?}");
        asked.into_inner()
    }

    #[test]
    fn finds_commands_in_blocks_and_inline_code() {
        for (text, wanted) in [
            ("Say `windlass app list --wrong`, not `windlass`.", &["windlass app list --wrong"][..]),
            ("```sh\nA=b windlass a 'b c' # d\n```", &["windlass a b c"]),
            ("```sh\nwindlass a | kubectl b && windlass-hub c > d\n```", &["windlass a", "windlass-hub c"]),
            ("```sh\nwindlass a \\\n  --b\n```", &["windlass a   --b"]),
            ("```sh\nwindlass a -f - <<'EOF'\nwindlass b\nEOF\nwindlass c\n```", &["windlass a -f -", "windlass c"]),
            ("```sh\ncargo run --release -- demo\n```", &["windlass demo"]),
            ("```sh\ncargo run -p windlass-chaos -- sim\n```", &["windlass-chaos sim"]),
            ("```sh\ncargo test -p windlass-hub -- a\nkubectl get app\n```\n```yaml\nwindlass a\n```", &[]),
        ] {
            let asked: Vec<String> =
                asked(text).iter().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
            let wanted: Vec<String> =
                wanted.iter().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
            assert_eq!(asked, wanted, "{text}");
        }
    }
}
