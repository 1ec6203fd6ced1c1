//! Checks that only the state reads the JSON of a stored object as text.
//!
//! `Body::serialized` is the only way to get that text. A search of it would mistake any matching string for a field.

use super::source::{SourceFile, within, without_tests};

const CALLS: [&str; 2] = [".serialized()", "Body::serialized"];

/// This check, the state, and the modules that copy the text unchanged into a response or another record.
const ALLOWED: [&str; 5] = [
    "tests/it/tidy",
    "hub/core/src/state",
    "hub/core/src/apply/applications/sets",
    "hub/core/src/apply/idempotency",
    "hub/decide/src/status/wording/objects",
];

/// Returns one violation for each line that reads the text in another module.
pub(super) fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in without_tests(files).filter(|file| !ALLOWED.iter().any(|place| within(&file.path, place))) {
        let lines = (1..).zip(file.text.lines()).filter(|(_, line)| CALLS.iter().any(|call| line.contains(call)));
        violations.extend(lines.map(|(number, _)| {
            format!(
                "{}:{number}: stored JSON is read as text: add a lookup to hub/core/src/state/lookups.rs",
                file.path
            )
        }));
    }
    violations
}

#[test]
fn finds_stored_json_that_is_read_as_text() {
    let count = |path: &str, text: &str| check(&[SourceFile::new(path, format!("fn f() {{ {text} }}"))]).len();
    let search = format!("record.body{}.contains(name)", CALLS[0]);
    assert_eq!(count("hub/src/a.rs", &search), 1);
    assert_eq!(count("hub/core/src/state/a.rs", &search), 0);
    assert_eq!(count("hub/src/a.rs", "record.has_annotation(name)"), 0);
}
