//! Fills in the variables of Prometheus checks, so that one policy serves many Applications.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{State, changes::sync_request::items};
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::checks::{AssignedChecks, CheckDefinition};

const NAMES: [&str; 3] = ["application", "namespace", "cluster"];

/// Returns a warning for each check of a RolloutPolicy's spec that seems to have a misspelt variable.
pub(crate) fn warnings(spec: &Value) -> Vec<String> {
    let checks = [spec].into_iter().chain(items(spec.get("steps"))).flat_map(|it| items(it.get("checks")));
    let warnings = checks.filter_map(|check| {
        let (name, unknown) = (json::text(check, &["name"]), unknown_variable(json::text(check, &["query"]))?);
        Some(format!(
            "check {name}: ${unknown} is not a variable, so Prometheus gets it as text; use ${}",
            NAMES.join(", $")
        ))
    });
    warnings.collect()
}

fn unknown_variable(query: &str) -> Option<&str> {
    let words =
        query.split('$').skip(1).filter_map(|part| part.trim_start_matches('{').split(|it| !is_word(it)).next());
    words
        .filter(|word| word.starts_with(char::is_alphabetic))
        .find(|word| !NAMES.contains(word) && !is_group(query, word))
}

const fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// In `label_replace`, the syntax of a variable refers to a named group of the regular expression.
fn is_group(query: &str, name: &str) -> bool {
    query.contains(&format!("<{name}>"))
}

/// Expands the queries for an Application. Its list then gets a key of its own, which ends with the shared one.
pub(super) fn expand(
    state: &State,
    name: &NamespacedName,
    (mut asked, mut checks): (AssignedChecks, Vec<CheckDefinition>),
) -> (AssignedChecks, Vec<CheckDefinition>) {
    let Some(record) = state.assignment(name) else { return (asked, checks) };
    let cluster = state.cluster(&record.cluster).map_or("", |cluster| cluster.name.as_str());
    let values: Vec<(&str, &str)> = NAMES.into_iter().zip([name.name.as_str(), &record.namespace, cluster]).collect();
    let mut changed = String::new();
    for check in checks.iter_mut().filter(|check| check.query.contains('$')) {
        let query = substitute(&check.query, &values);
        if query != check.query {
            changed.push_str(&query);
            check.query = query;
        }
    }
    if !changed.is_empty() {
        asked.questions = format!("{}.{}", Digest::of(changed.as_bytes()).short(), asked.questions);
    }
    (asked, checks)
}

fn substitute(query: &str, values: &[(&str, &str)]) -> String {
    let fill = |part: &str| {
        let mut variables = values.iter().filter(|(name, _)| !is_group(query, name));
        let filled = variables.find_map(|(name, value)| {
            let plain = part.strip_prefix(name).filter(|rest| !rest.starts_with(is_word));
            let rest = plain.or_else(|| part.strip_prefix(&format!("{{{name}}}")))?;
            Some(escape(value) + rest)
        });
        filled.unwrap_or_else(|| format!("${part}"))
    };
    let mut parts = query.split('$');
    parts.next().map(str::to_owned).into_iter().chain(parts.map(fill)).collect()
}

/// Returns a value that cannot end the string around it, whichever quotes that has.
fn escape(value: &str) -> String {
    let is_special = |it: char| matches!(it, '"' | '\'' | '`' | '\\') || it.is_ascii_control();
    value.chars().map(|it| if is_special(it) { format!("\\x{:02x}", u32::from(it)) } else { it.to_string() }).collect()
}

#[cfg(test)]
mod tests {
    use super::{substitute, warnings};

    #[test]
    fn only_a_misspelt_variable_gets_a_warning() {
        let queries =
            [r#"up{a="${namespce}"}"#, r#"up{a=~"$cluster$"}"#, r#"label_replace(up, "a", "$1$x", "b", "(?P<x>.*)")"#];
        let checks = queries.map(|query| serde_json::json!({"name": "up", "query": query}));
        let found = warnings(&serde_json::json!({"steps": [{"checks": checks}]}));
        assert!(matches!(&found[..], [only] if only.starts_with("check up: $namespce is not a variable")), "{found:?}");
    }

    #[test]
    fn only_whole_variables_are_replaced_and_values_stay_inside_their_quotes() {
        let values = [("namespace", "shop"), ("cluster", "a\"} or up{$namespace")];
        let check = |query, expected| assert_eq!(substitute(query, &values), expected);
        check(
            r#"up{a="$namespace",b=~"${namespace}_db$",c="$namespaces"}"#,
            r#"up{a="shop",b=~"shop_db$",c="$namespaces"}"#,
        );
        check(r#"up{a="$cluster"}"#, r#"up{a="a\x22} or up{$namespace"}"#);
        let replace = r#"label_replace(up, "a", "$namespace", "b", "(?P<namespace>.*)")"#;
        check(replace, replace);
    }
}
