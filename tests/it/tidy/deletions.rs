//! Checks that every deletion in a cluster, and every deletion by an app-of-apps, passes the function that requires and
//! logs its cause.

use super::source::{SourceFile, tokens::tokens, within, without_tests};

/// A method that deletes, the code in which it is restricted, and the modules that may call it.
struct Restriction {
    method: &'static str,
    scope: &'static str,
    callers: &'static [&'static str],
}

const RESTRICTIONS: [Restriction; 2] = [
    // The other two modules implement `ClusterPort::delete`.
    Restriction {
        method: "delete",
        scope: "agent/src",
        callers: &["agent/src/deletion", "agent/src/cluster", "agent/src/writer/gate"],
    },
    Restriction { method: "delete_for", scope: "hub", callers: &["hub/src/app_of_apps/port"] },
];

/// Returns one violation for each call in another module.
pub(super) fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for Restriction { method, scope, callers } in RESTRICTIONS {
        let is_restricted = |path: &str| within(path, scope) && !callers.iter().any(|place| within(path, place));
        for file in without_tests(files).filter(|file| is_restricted(&file.path)) {
            let tokens = tokens(&file.text);
            let calls =
                tokens.windows(2).filter(|pair| [".", "::"].contains(&&*pair[0].text) && pair[1].text == method);
            violations.extend(calls.map(|pair| {
                format!(
                    "{}:{}: `{method}` bypasses the cause of the deletion: use {}",
                    file.path, pair[1].line, callers[0]
                )
            }));
        }
    }
    violations
}

#[test]
fn finds_deletions_without_a_cause() {
    let count = |path: &str, text: &str| check(&[SourceFile::new(path, format!("fn f() {{ {text} }}"))]).len();
    assert_eq!(count("agent/src/ask.rs", "port.delete(&target, &options)"), 1);
    assert_eq!(count("agent/src/ask.rs", "ClusterPort::delete(port, &target, &options)"), 1);
    assert_eq!(count("hub/src/app_of_apps/slot.rs", "api.delete_for(name)"), 1);
    assert_eq!(count("agent/src/deletion.rs", "port.delete(&target, &options)"), 0);
    assert_eq!(count("agent/src/ask.rs", "delete_resource(port, request)"), 0);
}
