//! Checks that the agent and the hub each collect an Application's guards in one place, so that no caller can omit one.

use super::source::{SourceFile, without_tests};

/// The two collectors, and `may_release`, which selects from their result.
const CALLERS: [&str; 3] =
    ["agent/engine/src/guards.rs", "hub/decide/src/rollouts/guards.rs", "protocol/model/src/status/blocker/release.rs"];

/// Returns one violation for each further call of `Guards::collect` outside tests.
pub(super) fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in without_tests(files) {
        let calls = file.names.iter().filter(|name| {
            !name.in_test
                && matches!(name.segments(), [.., owner, function] if owner == "Guards" && function == "collect")
        });
        let allowed = usize::from(CALLERS.contains(&file.path.as_str()));
        for call in calls.skip(allowed) {
            violations.push(format!(
                "{}:{}: `Guards::collect` starts another list of guards: use the collector in guards.rs",
                file.path, call.line
            ));
        }
    }
    violations
}

#[test]
fn finds_further_collectors() {
    let count = |path: &str, text: &str| check(&[SourceFile::new(path, text.to_owned())]).len();
    let call = "fn f() { Guards::collect(|_| false); }\n";
    assert_eq!(count("hub/rollout/src/pass.rs", call), 1);
    assert_eq!(count("hub/rollout/src/pass.rs", &format!("#[cfg(test)]\nmod tests {{ {call} }}")), 0);
    assert_eq!(count("hub/decide/src/rollouts/guards.rs", call), 0);
    assert_eq!(count("hub/decide/src/rollouts/guards.rs", &call.repeat(2)), 1);
}
