//! Checks that the Rust files which module comments and Markdown pages name in code spans exist.
//!
//! The map in a crate's `lib.rs` or `main.rs` must give each path from its own directory, or from the root of the
//! repository. Everywhere else, the end of a path is enough.

/// Returns one violation for each missing file that `text`, the content of the file at `path`, names. `files` has the
/// paths of all Rust files.
pub(super) fn check(path: &str, text: &str, files: &[&str]) -> Vec<String> {
    let crate_folder = path.strip_suffix("/lib.rs").or_else(|| path.strip_suffix("/main.rs"));
    let exists = |name: &str| {
        let mut prefixes = files.iter().filter_map(|file| file.strip_suffix(name));
        prefixes.any(|prefix| match prefix.strip_suffix('/') {
            Some(folder) => crate_folder.is_none_or(|own| own == folder),
            None => prefix.is_empty(),
        })
    };
    let mut violations = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        if path.ends_with(".rs") && !line.starts_with("//!") {
            continue;
        }
        for name in line.split('`').skip(1).step_by(2).filter(|span| is_rust_path(span) && !exists(span)) {
            violations.push(format!("{path}:{number}: {name} does not exist"));
        }
    }
    violations
}

/// Returns whether a code span is the path of one Rust file, as opposed to a pattern or a command.
fn is_rust_path(span: &str) -> bool {
    let is_plain =
        |stem: &str| stem.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || "_-/".contains(it));
    span.strip_suffix(".rs").is_some_and(|stem| !stem.is_empty() && is_plain(stem))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 3] = ["hub/src/lib.rs", "hub/src/plan/sets.rs", "agent/src/uplink.rs"];

    #[test]
    fn a_crate_map_gives_paths_from_its_directory_or_from_the_root() {
        let text = "//! | `plan/sets.rs`, `agent/src/uplink.rs` |\n//! | `sets.rs` | `uplink.rs` |\n// `other.rs`";
        let expected = ["hub/src/lib.rs:2: sets.rs does not exist", "hub/src/lib.rs:2: uplink.rs does not exist"];
        assert_eq!(check("hub/src/lib.rs", text, &FILES), expected);
    }

    #[test]
    fn a_page_may_give_the_end_of_a_path() {
        let text = "`sets.rs`, `plan/sets.rs`, `*.rs`, `NAME.rs` and `rustfmt a.rs`\n`link.rs`, `gone/sets.rs`";
        let expected = ["README.md:2: link.rs does not exist", "README.md:2: gone/sets.rs does not exist"];
        assert_eq!(check("README.md", text, &FILES), expected);
    }
}
