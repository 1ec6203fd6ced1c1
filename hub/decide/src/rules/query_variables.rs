//! Fills in the variables of Prometheus checks, so that one policy serves many Applications.

use windlass_hub_core::State;
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::checks::{AssignedChecks, CheckDefinition};

/// Expands the queries for an Application. Its list then gets a key of its own, which ends with the shared one.
pub(super) fn expand(
    state: &State,
    name: &NamespacedName,
    (mut asked, mut checks): (AssignedChecks, Vec<CheckDefinition>),
) -> (AssignedChecks, Vec<CheckDefinition>) {
    let Some(record) = state.assignment(name) else { return (asked, checks) };
    let cluster = state.cluster(&record.cluster).map_or("", |cluster| cluster.name.as_str());
    let values = [("application", name.name.as_str()), ("namespace", &record.namespace), ("cluster", cluster)];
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
    let is_word = |it: char| it.is_ascii_alphanumeric() || it == '_';
    let fill = |part: &str| {
        // In `label_replace`, the same syntax refers to a named group of the regular expression.
        let mut variables = values.iter().filter(|(name, _)| !query.contains(&format!("<{name}>")));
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
    use super::substitute;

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
