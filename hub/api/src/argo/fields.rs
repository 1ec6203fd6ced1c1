//! Argo CD's `fields` parameter, which lists the fields that a response includes. With a leading `-`, it lists the
//! fields to exclude.

use serde_json::{Map, Value};

/// The maximum number of paths in the `fields` parameter. Further paths are ignored.
const PATHS_MAX: usize = 100;

/// A parsed `fields` parameter: the paths to include in a response, or to exclude from it.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields {
    paths: Vec<Vec<String>>,
    exclude: bool,
}

impl Fields {
    /// Parses the `fields` parameter. The prefix `within` is removed from each path, and paths without that prefix are
    /// ignored.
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

/// Returns `value` with only the fields at these paths. A path that crosses a list applies to each of its elements.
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
