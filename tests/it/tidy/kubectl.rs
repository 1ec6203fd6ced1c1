//! Checks that no kubectl command for the hub's objects, in a message or in the manual, uses the reader's current context.
//!
//! The hub has Namespaces and Secrets too, so a kind does not show the target. Every command must therefore name its
//! context, unless it is known to be for a Kubernetes cluster.

use super::source::{SourceFile, without_tests};

const VERBS: [&str; 13] = [
    "annotate", "apply", "auth", "create", "delete", "describe", "diff", "edit", "explain", "get", "label", "patch",
    "replace",
];

/// The arguments that select a server, need none, or name something that exists only in a Kubernetes cluster.
const SAFE_ARGUMENTS: [&str; 6] =
    ["--context", "--kubeconfig", "--dry-run=client", "windlass", "windlass-system", "pod"];

const EXEMPT_FILES: [&str; 5] = [
    // These commands are for the cluster in which the hubs or Prometheus run.
    "deploy/docs/how-to/monitor.md",
    "hub/src/formation/installation.rs",
    // These are stored, so `wording` adds the context when they are read.
    "hub/core/src/gating/endpoints.rs",
    "hub/core/src/gating/governed.rs",
    "hub/decide/src/status/wording/rollouts.rs",
];

/// Returns one violation for each such command in the product's code, outside comments.
pub(super) fn check_sources(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in without_tests(files).filter(|it| !it.path.starts_with("tests/") && !it.path.starts_with("chaos/")) {
        let code = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines: Vec<&str> = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        violations.extend(check_text(&file.path, &lines.join("\n")));
    }
    violations
}

/// Returns one violation for each such command in a file.
pub(super) fn check_text(path: &str, text: &str) -> Vec<String> {
    let mut violations = Vec::new();
    if EXEMPT_FILES.contains(&path) {
        return violations;
    }
    for rest in text.replace("\\\n", " ").split("kubectl ").skip(1) {
        let command = rest.split(['`', '"', '\n', '|', '#']).next().unwrap_or_default();
        let words: Vec<&str> = command.split_whitespace().collect();
        let Some(verb) = words.iter().position(|word| VERBS.contains(word)) else { continue };
        let is_command = verb == 0 || command.trim_start().starts_with('-');
        // Without an object, as in "like `kubectl apply`", the text only mentions a command.
        let has_object = words.iter().skip(verb + 1).any(|word| !word.starts_with('-'));
        if is_command && has_object && !words.iter().any(|word| SAFE_ARGUMENTS.contains(word)) {
            violations.push(format!(
                "{path}: `kubectl {command}` uses the current context: for the hub, add --context windlass"
            ));
        }
    }
    violations
}

#[test]
fn finds_commands_without_a_context() {
    for (text, count) in [
        ("format!(\"kubectl delete namespace {name}\")", 1),
        ("run `kubectl \\\n  -n argocd annotate secret a b-`", 1),
        ("kubectl get app | windlass apply -f -", 1),
        ("kubectl --context windlass delete namespace a", 0),
        ("kubectl -n windlass-system get leases", 0),
        ("like `kubectl apply --server-side`, and kubectl can get objects", 0),
    ] {
        assert_eq!(check_text("a.md", text).len(), count, "{text}");
    }
}
