//! Compares the output lines that a tutorial shows with real output.
//!
//! Hashes, times, durations and column padding are ignored. In a shown line, `...` matches any text.

use std::sync::LazyLock;

use regex::Regex;

/// Matches the values that differ between runs.
static VARYING: LazyLock<Regex> = LazyLock::new(|| {
    let time = r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d\S*";
    let hash = r"\b[0-9a-f]{7,}\b";
    let duration = r"\b(?:\d+(?:\.\d+)? ?(?:ms|s|min|m)\b|\d+m\d+s)";
    Regex::new(&[time, hash, duration].join("|")).unwrap()
});

fn mask(line: &str) -> String {
    VARYING.replace_all(line, "#").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns whether a line of `output` matches the line `shown`.
pub(super) fn contains_line(output: &str, shown: &str) -> bool {
    let parts: Vec<String> = mask(shown).split("...").map(|part| regex::escape(part.trim())).collect();
    let pattern = Regex::new(&format!("^{}$", parts.join(".*"))).unwrap();
    output.lines().any(|line| pattern.is_match(&mask(line)))
}

/// Returns the line of `output` that shares the most words with `shown`, or `None` if no line shares any.
pub(super) fn most_similar_line(output: &str, shown: &str) -> Option<String> {
    let shown = mask(shown);
    let shared_words = |line: &&str| {
        let line = mask(line);
        shown.split(' ').filter(|word| line.split(' ').any(|other| other == *word)).count()
    };
    output.lines().max_by_key(shared_words).filter(|line| shared_words(line) > 0).map(|line| line.trim_end().to_owned())
}

#[test]
fn only_varying_values_and_omitted_text_are_ignored() {
    let output = "shop-438a969404   Healthy  3f2a1c9  2026-01-02T03:04:05Z  5 s\n2 of 3 Applications are healthy\n";
    for shown in ["shop-ae383791cc Healthy 0b1d2e3 2027-11-12T13:14:15Z 20 s", "2 of 3 ... healthy", "..."] {
        assert!(contains_line(output, shown), "{shown}");
    }
    for shown in
        ["shop-ae383791cc Degraded ...", "3 of 3 Applications are healthy", "2 of 3 Applications", "2.of.3 ..."]
    {
        assert!(!contains_line(output, shown), "{shown}");
    }
}

#[test]
fn a_reworded_line_is_found() {
    let output = "cluster added\nrollout shop-7 has succeeded\n";
    assert_eq!(most_similar_line(output, "rollout shop-3 is over").unwrap(), "rollout shop-7 has succeeded");
    assert_eq!(most_similar_line(output, "something else"), None);
}
