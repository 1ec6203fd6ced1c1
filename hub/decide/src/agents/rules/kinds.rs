//! Selects the entries of `resource.exclusions` and `resource.inclusions` in `argocd-cm` that apply to one cluster.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_formats::{
    glob::{self, Dialect},
    yaml,
};

const INCLUSIONS: &str = "resource.inclusions";
const FILTERS: [&str; 2] = ["resource.exclusions", INCLUSIONS];

/// Returns whether any entry is limited to certain clusters.
pub(super) fn name_clusters(settings: &BTreeMap<String, String>) -> bool {
    entries(settings).any(|(_, entries)| entries.iter().any(|entry| !clusters(entry).all(|pattern| pattern == "*")))
}

/// Keeps only the entries for a cluster with these names. An unparsable setting is kept, so that the agent reports it.
pub(super) fn choose(settings: &mut BTreeMap<String, String>, names: &[String]) {
    let chosen: Vec<(&str, String)> = entries(settings)
        .map(|(key, entries)| {
            let kept = entries.into_iter().filter_map(|entry| match concerns(&entry, names) {
                true => Some(entry),
                // Replace an inclusion for other clusters with one that matches nothing, because an empty list would
                // include everything.
                false => (key == INCLUSIONS).then(|| json!({"kinds": [""]})),
            });
            (key, Value::Array(kept.collect()).to_string())
        })
        .collect();
    for (key, text) in chosen {
        settings.insert(key.to_owned(), text);
    }
}

fn entries(settings: &BTreeMap<String, String>) -> impl Iterator<Item = (&'static str, Vec<Value>)> {
    FILTERS.into_iter().filter_map(|key| match yaml::value(settings.get(key)?) {
        Ok(Value::Array(entries)) => Some((key, entries)),
        _ => None,
    })
}

fn clusters(entry: &Value) -> impl Iterator<Item = &str> {
    entry.get("clusters").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn concerns(entry: &Value, names: &[String]) -> bool {
    let mut patterns = clusters(entry).peekable();
    let fits = |pattern: &str| names.iter().any(|name| glob::matches(pattern, name, Dialect::Text));
    patterns.peek().is_none() || patterns.any(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(exclusions: &str, inclusions: &str) -> BTreeMap<String, String> {
        [("resource.exclusions", exclusions), (INCLUSIONS, inclusions), ("installationID", "x")]
            .map(|(key, text)| (key.to_owned(), text.to_owned()))
            .into()
    }

    #[test]
    fn entries_for_other_clusters_are_removed() {
        let mut read = settings(
            "- {kinds: [Event], clusters: [\"https://east*\"]}\n- {kinds: [Lease]}",
            "[{kinds: [Pod], clusters: [west]}]",
        );
        assert!(name_clusters(&read));
        choose(&mut read, &["https://east.example.com".to_owned(), "east".to_owned()]);
        assert_eq!(
            read["resource.exclusions"],
            r#"[{"clusters":["https://east*"],"kinds":["Event"]},{"kinds":["Lease"]}]"#
        );
        assert_eq!(read[INCLUSIONS], r#"[{"kinds":[""]}]"#);
        assert!(!name_clusters(&settings("- {kinds: [Event], clusters: [\"*\"]}", "- [")));
    }
}
