//! The parameter `fields` of lists and streams: which fields an answer keeps, or (with `-` before them) leaves out.

use serde_json::{Map, Value};

/// Paths that are honoured; more ask for everything.
const PATHS_MAX: usize = 100;

/// Which fields are wanted.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields {
    paths: Vec<Vec<String>>,
    exclude: bool,
}

impl Fields {
    /// From the parameter; `within` is taken off the front of each path.
    pub(super) fn parse(text: &str, within: &[&str]) -> Self {
        let exclude = text.starts_with('-');
        let paths = text.trim_start_matches('-').split(',').filter(|path| !path.is_empty()).take(PATHS_MAX);
        let paths = paths.filter_map(|path| {
            let parts: Vec<&str> = path.trim_start_matches('-').split('.').collect();
            let rest = parts.as_slice().strip_prefix(within)?;
            Some(rest.iter().map(|part| (*part).to_owned()).collect())
        });
        Self { paths: paths.collect(), exclude }
    }

    pub(super) fn apply(&self, value: Value) -> Value {
        if self.paths.is_empty() {
            return value;
        }
        let paths: Vec<&[String]> = self.paths.iter().map(Vec::as_slice).collect();
        if self.exclude { without(value, &paths) } else { only(value, &paths) }
    }
}

/// Keeps the fields at these paths; a path goes into every element of a list.
fn only(value: Value, paths: &[&[String]]) -> Value {
    if paths.iter().any(|path| path.is_empty()) {
        return value;
    }
    match value {
        Value::Array(list) => list.into_iter().map(|one| only(one, paths)).collect(),
        Value::Object(map) => {
            let mut kept = Map::new();
            for (key, value) in map {
                let below = below(&key, paths);
                if !below.is_empty() {
                    kept.insert(key, only(value, &below));
                }
            }
            Value::Object(kept)
        }
        other => other,
    }
}

fn without(value: Value, paths: &[&[String]]) -> Value {
    match value {
        Value::Array(list) => list.into_iter().map(|one| without(one, paths)).collect(),
        Value::Object(map) => {
            let mut kept = Map::new();
            for (key, value) in map {
                let below = below(&key, paths);
                if !below.iter().any(|path| path.is_empty()) {
                    kept.insert(key, without(value, &below));
                }
            }
            Value::Object(kept)
        }
        other => other,
    }
}

fn below<'a>(key: &str, paths: &[&'a [String]]) -> Vec<&'a [String]> {
    let under = paths.iter().filter_map(|path| path.split_first().filter(|(first, _)| *first == key));
    under.map(|(_, rest)| rest).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_are_kept_or_left_out() {
        let list = || json!({"metadata": {"a": 1}, "items": [{"metadata": {"name": "x", "uid": "u"}, "status": {"b": [{"c": 1, "d": 2}]}}]});
        let check = |text: &str, expect: Value| assert_eq!(Fields::parse(text, &[]).apply(list()), expect, "{text}");
        check("items.metadata.name", json!({"items": [{"metadata": {"name": "x"}}]}));
        check("metadata,items.status.b.c", json!({"metadata": {"a": 1}, "items": [{"status": {"b": [{"c": 1}]}}]}));
        check(
            "-items.status,items.metadata.uid",
            json!({"metadata": {"a": 1}, "items": [{"metadata": {"name": "x"}}]}),
        );
        check("", list());
        let within = Fields::parse("result.type,result.application.metadata.name", &["result", "application"]);
        assert_eq!(within.apply(json!({"metadata": {"name": "x"}, "spec": {}})), json!({"metadata": {"name": "x"}}));
    }
}
