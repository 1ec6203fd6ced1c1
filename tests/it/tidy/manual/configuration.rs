//! Checks that the configuration reference lists exactly the keys, flags and environment variables that each binary
//! supports.

use std::collections::BTreeSet;

use super::page::Page;

/// The settings that one binary supports.
#[derive(Debug)]
pub(in super::super) struct SupportedSettings {
    /// The binary's name, which is also the heading of its section in the reference.
    pub(in super::super) program: &'static str,
    /// The configuration file keys, including their sections, such as `git.local`.
    pub(in super::super) keys: BTreeSet<String>,
    /// The command-line flags and environment variables.
    pub(in super::super) flags: BTreeSet<String>,
}

/// Returns one violation for each setting that is undocumented, or documented but unsupported.
pub(in super::super) fn check_configuration(page: &Page, programs: &[SupportedSettings]) -> Vec<String> {
    let mut violations = Vec::new();
    for SupportedSettings { program, keys, flags } in programs {
        let spans = || page.spans.iter().filter(|span| span.chapter == *program);
        let is_flag = |text: &str| text.starts_with("--") || text.starts_with("WINDLASS_");
        let written = spans().filter(|span| span.column == Some(0)).map(|span| span.text.clone());
        let mut compare = |known: &BTreeSet<String>, written: BTreeSet<String>| {
            let tell = |name: &String, wrong: &str| format!("{}: {program}: {name} {wrong}", page.path);
            violations.extend(known.difference(&written).map(|name| tell(name, "is not documented")));
            violations.extend(written.difference(known).map(|name| tell(name, "does not exist")));
        };
        compare(keys, written.collect());
        compare(flags, spans().map(|span| span.text.clone()).filter(|text| is_flag(text)).collect());
    }
    violations
}

/// Returns one violation for each invalid TOML example in the pages. `object` returns the error for an example, if any.
pub(in super::super) fn check_examples(pages: &[Page], object: &dyn Fn(&str) -> Option<String>) -> Vec<String> {
    let mut violations = Vec::new();
    for page in pages {
        for block in page.blocks.iter().filter(|block| block.language == "toml") {
            violations.extend(object(&block.text).map(|wrong| format!("{}:{}: {wrong}", page.path, block.line)));
        }
    }
    violations
}

/// Discovers all configuration keys from the "unknown field" errors of a binary. `refusal` returns its error for a
/// configuration.
pub(in super::super) fn keys(refusal: &dyn Fn(&str) -> String) -> BTreeSet<String> {
    below("", refusal).unwrap_or_default()
}

/// Returns all keys below a section, or `None` if `section` is a plain key.
fn below(section: &str, refusal: &dyn Fn(&str) -> String) -> Option<BTreeSet<String>> {
    let head = if section.is_empty() { String::new() } else { format!("[{section}]\n") };
    let refused = refusal(&format!("{head}nonsense = 1\n"));
    let (_, expected) = refused.split_once("unknown field `nonsense`, expected ")?;
    let mut keys = BTreeSet::new();
    for name in expected.split('`').skip(1).step_by(2) {
        let key = if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") };
        match below(&key, refusal) {
            Some(more) => keys.extend(more),
            None => drop(keys.insert(key)),
        }
    }
    Some(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn finds_undocumented_and_unsupported_settings() {
        let text = "## `hub`\nOnly `serve` has `--join`.\n\n| key | flag |\n|---|---|\n| `data`, `git.poll` | `--data`, `WINDLASS_DATA` |\n";
        let page = Page::read("a.md", text);
        let known =
            |keys: &[&str], flags: &[&str]| [SupportedSettings { program: "hub", keys: set(keys), flags: set(flags) }];
        let flags = ["--data", "--join", "WINDLASS_DATA"];
        assert_eq!(check_configuration(&page, &known(&["data", "git.poll"], &flags)), [""; 0]);
        assert_eq!(
            check_configuration(&page, &known(&["data", "name"], &["--data", "--join"])),
            [
                "a.md: hub: name is not documented",
                "a.md: hub: git.poll does not exist",
                "a.md: hub: WINDLASS_DATA does not exist"
            ]
        );
    }

    #[test]
    fn finds_invalid_examples() {
        let pages = [Page::read("a.md", "```toml\ndata = 1\n```\n```toml\ndata = ''\n```\n```sh\ndata = 1\n```\n")];
        let object = |text: &str| text.contains('1').then(|| "data is a text".to_owned());
        assert_eq!(check_examples(&pages, &object), ["a.md:2: data is a text"]);
    }

    #[test]
    fn discovers_the_keys_from_errors() {
        let refusal = |text: &str| match text {
            "nonsense = 1\n" => "unknown field `nonsense`, expected one of `data`, `git`".to_owned(),
            "[git]\nnonsense = 1\n" => "line 2: unknown field `nonsense`, expected `poll`".to_owned(),
            _ => "invalid type: map, expected a string".to_owned(),
        };
        assert_eq!(keys(&refusal), set(&["data", "git.poll"]));
    }
}
