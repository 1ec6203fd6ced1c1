//! Checks that log lines name Applications, ApplicationSets, clusters and Rollouts in the fields that the manual lists.

use super::source::{
    SourceFile,
    tokens::{Token, tokens},
    without_tests,
};

/// The macros of `tracing` that write a log line.
const MACROS: [&str; 5] = ["trace", "debug", "info", "warn", "error"];

/// Each standard field, with the other spellings that must not be used for it.
const SYNONYMS: [(&str, &[&str]); 4] = [
    ("application", &["app", "app_name", "application_name", "member"]),
    ("applicationset", &["set", "appset", "application_set", "set_name"]),
    ("cluster", &["site", "cluster_name", "destination"]),
    ("rollout", &["rollout_name", "rollout_id"]),
];

/// Field names that do not identify the kind of their value.
const AMBIGUOUS: [&str; 4] = ["name", "key", "id", "owner"];

/// The keys that the JSON format writes itself. A field of that name would appear twice in a line.
const RESERVED: [&str; 6] = ["timestamp", "level", "target", "message", "span", "spans"];

/// Returns one violation for each field of a log line in product code that has a forbidden name.
pub(super) fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in without_tests(files).filter(|file| !file.path.starts_with("tests/")) {
        let tokens = tokens(&file.text);
        for Token { line, text } in fields(&tokens) {
            if let Some(advice) = advice(text) {
                violations.push(format!("{}:{line}: the log field `{text}` {advice}", file.path));
            }
        }
    }
    violations
}

fn advice(field: &str) -> Option<String> {
    if RESERVED.contains(&field) {
        return Some("is a key of the JSON format: rename it".to_owned());
    }
    if AMBIGUOUS.contains(&field) {
        return Some("is ambiguous: name it after the kind of object, such as `application` or `cluster`".to_owned());
    }
    let (standard, _) = SYNONYMS.iter().find(|(_, synonyms)| synonyms.contains(&field))?;
    Some(format!("must be named `{standard}`"))
}

/// Returns the tokens that name a field in a call of a logging macro. For the shorthand `a.b`, that is `b`.
fn fields(tokens: &[Token]) -> Vec<&Token> {
    let mut found = Vec::new();
    for (at, call) in tokens.windows(3).enumerate() {
        if !(MACROS.contains(&call[0].text.as_str()) && call[1].text == "!" && call[2].text == "(") {
            continue;
        }
        // The message ends the fields. It has no tokens, because it is a string literal.
        for argument in arguments(&tokens[at + 3..]).into_iter().take_while(|argument| !argument.is_empty()) {
            let is_directive = argument.get(1).is_some_and(|token| token.text == ":");
            found.extend(argument.iter().take_while(|token| token.text != "=").last().filter(|_| !is_directive));
        }
    }
    found
}

/// Splits the tokens after an opening parenthesis into the arguments of the call.
fn arguments(tokens: &[Token]) -> Vec<&[Token]> {
    let (mut arguments, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (at, token) in tokens.iter().enumerate() {
        match (token.text.as_str(), depth) {
            (",", 0) => arguments.push(&tokens[std::mem::replace(&mut start, at + 1)..at]),
            (")", 0) => {
                arguments.push(&tokens[start..at]);
                break;
            }
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", _) => depth -= 1,
            _ => {}
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(text: &str) -> Vec<String> {
        check(&[SourceFile::new("hub/src/a.rs", text.to_owned())])
    }

    #[test]
    fn accepts_standard_fields_with_any_value() {
        let text = r#"tracing::info!(target: "a", application = %key.name, cluster = join(name, key), "{}", name);"#;
        assert!(violations(text).is_empty());
    }

    #[test]
    fn finds_synonyms_and_ambiguous_and_reserved_fields() {
        let text =
            "warn!(app = %a, \"failed\");\ntracing::debug!(%error, ?key, \"failed\");\nerror!(self.message, \"a\");";
        let found = violations(text);
        assert_eq!(found.len(), 3, "{found:?}");
        assert_eq!(found[0], "hub/src/a.rs:1: the log field `app` must be named `application`");
        assert!(found[1].starts_with("hub/src/a.rs:2: the log field `key` is ambiguous"));
        assert!(found[2].starts_with("hub/src/a.rs:3: the log field `message` is a key"));
    }
}
