//! Parses the `index.yaml` of a Helm repository to find a chart's versions and their URLs. Does no I/O.
//!
//! A large repository's index has tens of megabytes, and one chart is a small part of it. In the format that Helm
//! writes, that part can be extracted by indentation: every line that belongs to a key is indented further than the
//! key, or is an item of its list. Only that part is parsed. An index in any other format is parsed in full.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;
use windlass_formats::yaml;

use super::archive::ArchiveDigest;

/// One published version of a chart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChartVersion {
    pub(super) version: String,
    /// The location of the archive: an absolute URL, or a path relative to the repository's URL.
    pub(super) location: String,
    pub(super) digest: Option<ArchiveDigest>,
}

/// The fields that Windlass uses from one version entry in `index.yaml`.
#[derive(Deserialize)]
struct IndexEntry {
    version: String,
    urls: Option<Vec<String>>,
    digest: Option<String>,
}

/// An `index.yaml` in JSON format.
#[derive(Deserialize)]
struct JsonIndex<'i> {
    #[serde(borrow, default)]
    entries: BTreeMap<String, &'i RawValue>,
}

/// Returns the versions of `chart` that have a download URL, or `None` if the index does not list the chart.
///
/// # Errors
/// Returns a message if the index cannot be parsed.
pub(super) fn releases(index: &[u8], chart: &str) -> Result<Option<Vec<ChartVersion>>, String> {
    let text = std::str::from_utf8(index).map_err(|_| "index.yaml is not UTF-8".to_owned())?;
    let text = text.trim_start_matches('\u{feff}');
    if text.trim_start().starts_with('{') {
        let index: JsonIndex<'_> = serde_json::from_str(text).map_err(|error| unreadable(&error))?;
        let Some(entries) = index.entries.get(chart) else { return Ok(None) };
        let entries: Vec<serde_json::Value> =
            serde_json::from_str(entries.get()).map_err(|error| unreadable(&error))?;
        return Ok(Some(valid_versions(entries)));
    }
    let (text, inside) = match extract_chart(text, chart) {
        Extraction::Absent => return Ok(None),
        Extraction::Part(part) => (part, false),
        Extraction::Unknown => (text.to_owned(), true),
    };
    let mut documents = yaml::values(text.as_bytes(), &OPTIONS).map_err(|error| unreadable(&error))?;
    let mut value = documents.drain(..).next().map(|document| document.value).unwrap_or_default();
    if inside {
        let entries = value.get_mut("entries").map(serde_json::Value::take);
        value = entries.ok_or("index.yaml has no entries field; check that the URL points to a Helm repository")?;
    }
    let Some(entries) = value.get_mut(chart).map(serde_json::Value::take) else { return Ok(None) };
    match entries {
        serde_json::Value::Array(entries) => Ok(Some(valid_versions(entries))),
        _ => Err(format!("index.yaml cannot be read: the entry for chart {chart:?} is not a list")),
    }
}

/// Returns the versions of all charts, by chart name.
///
/// # Errors
/// Returns a message if the index cannot be parsed.
pub(super) fn catalogue(index: &[u8]) -> Result<BTreeMap<String, Vec<String>>, String> {
    let text = std::str::from_utf8(index).map_err(|_| "index.yaml is not UTF-8".to_owned())?;
    let (text, mut charts) = (text.trim_start_matches('\u{feff}'), BTreeMap::new());
    let mut add = |name: String, entries: serde_json::Value| {
        if let serde_json::Value::Array(entries) = entries {
            charts.insert(name, valid_versions(entries).into_iter().map(|release| release.version).collect());
        }
    };
    if text.trim_start().starts_with('{') {
        let index: JsonIndex<'_> = serde_json::from_str(text).map_err(|error| unreadable(&error))?;
        for (name, entries) in index.entries {
            add(name, serde_json::from_str(entries.get()).map_err(|error| unreadable(&error))?);
        }
        return Ok(charts);
    }
    for part in split_by_chart(text).unwrap_or_else(|| vec![text.to_owned()]) {
        let documents = yaml::values(part.as_bytes(), &OPTIONS).map_err(|error| unreadable(&error))?;
        let mut value = documents.into_iter().next().map(|document| document.value).unwrap_or_default();
        if let Some(serde_json::Value::Object(entries)) = value.get_mut("entries").map(serde_json::Value::take) {
            entries.into_iter().for_each(|(name, entries)| add(name, entries));
        }
    }
    Ok(charts)
}

/// Returns one index for each chart, because a whole index can exceed the parser's limits. Returns `None` if the index is
/// not in the format that Helm writes.
fn split_by_chart(text: &str) -> Option<Vec<String>> {
    let (mut own, mut parts) = (None, Vec::new());
    for line in text.split_inclusive('\n').skip_while(|line| line.trim_end() != "entries:").skip(1) {
        let (content, column) = (line.trim_start(), line.len() - line.trim_start_matches(' ').len());
        if !content.is_empty() && !content.starts_with('#') {
            if column == 0 {
                break;
            }
            let is_key = column <= *own.get_or_insert(column) && !content.starts_with('-');
            if is_key && content.starts_with(['&', '*', '!', '?', '{']) {
                return None;
            }
            parts.extend(is_key.then(|| "entries:\n".to_owned()));
        }
        if let Some(part) = parts.last_mut() {
            part.push_str(line);
        }
    }
    own.map(|_| parts)
}

fn unreadable(error: &dyn std::fmt::Display) -> String {
    format!("index.yaml cannot be read: {error}")
}

/// The YAML options for an index. As in Helm, the last of two duplicate keys wins.
const OPTIONS: yaml::Options = yaml::Options {
    dialect: yaml::Dialect::Sigs,
    duplicates: yaml::DuplicateKeys::LastWins,
    limits: yaml::Limits { bytes: 16 << 20, depth: 128, documents: 1, nodes: 4_000_000, copied_bytes: 64 << 20 },
};

/// Converts index entries to chart versions. As in Helm, invalid entries are skipped so that they do not block the
/// valid ones.
fn valid_versions(entries: Vec<serde_json::Value>) -> Vec<ChartVersion> {
    let read = entries.into_iter().filter_map(|entry| serde_json::from_value::<IndexEntry>(entry).ok());
    let release = |entry: IndexEntry| {
        let location = entry.urls?.into_iter().next()?;
        let digest = entry.digest.as_deref().and_then(ArchiveDigest::parse);
        Some(ChartVersion { version: entry.version, location, digest })
    };
    read.filter_map(release).collect()
}

/// The result of extracting one chart's entries from an index by indentation.
#[derive(Debug, PartialEq, Eq)]
enum Extraction {
    /// A YAML mapping that contains only the chart's key.
    Part(String),
    /// The chart is not in the index.
    Absent,
    /// The index is not in the format that Helm writes, so it must be parsed in full.
    Unknown,
}

fn extract_chart(text: &str, chart: &str) -> Extraction {
    let mut lines = text.split_inclusive('\n').skip_while(|line| line.trim_end() != "entries:").skip(1).peekable();
    if lines.peek().is_none() {
        return Extraction::Unknown;
    }
    let says_something = |line: &str| !matches!(line.trim_start().as_bytes().first(), None | Some(b'#'));
    let indent = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let (mut own, mut part) = (None, String::new());
    for line in lines {
        let column = indent(line);
        if !says_something(line) {
            // A blank line or a line that starts with `#` can be part of a block scalar, so keep it.
            if !part.is_empty() {
                part.push_str(line.get(column.min(own.unwrap_or_default())..).unwrap_or_default());
            }
            continue;
        }
        if column == 0 {
            break;
        }
        let own = *own.get_or_insert(column);
        let inner = line.get(own..).unwrap_or_default();
        if column < own {
            return Extraction::Unknown;
        }
        if column == own && !inner.starts_with('-') {
            if !part.is_empty() {
                break;
            }
            let Some((key, _)) = inner.split_once(':') else { return Extraction::Unknown };
            if key.starts_with(['&', '*', '!', '?', '{']) {
                return Extraction::Unknown;
            }
            if key.trim_matches(['"', '\'']) == chart {
                part.push_str(inner);
            }
        } else if !part.is_empty() {
            part.push_str(inner);
        }
    }
    if part.is_empty() { Extraction::Absent } else { Extraction::Part(part) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    fn found(index: &str, chart: &str) -> Vec<(String, String)> {
        let releases = releases(index.as_bytes(), chart).unwrap().unwrap();
        releases.into_iter().map(|release| (release.version, release.location)).collect()
    }

    fn pairs(expect: &[(&str, &str)]) -> Vec<(String, String)> {
        expect.iter().map(|(version, location)| ((*version).to_owned(), (*location).to_owned())).collect()
    }

    /// Returns an index in the format of `helm repo index`, with lines that could mislead a line-based parser.
    fn index() -> String {
        format!(
            "apiVersion: v1\nentries:\n  nginx:\n  - version: 9.9.9\n    urls: [n.tgz]\n  redis:\n  - apiVersion: v2\n    \
             description: |\n      # entries:\n\n      nginx:\n    digest: {DIGEST}\n    name: redis\n    urls:\n    - \
             https://e.example/redis-1.2.0.tgz\n    version: 1.2.0\n  # old\n  - digest: \"\"\n    urls:\n    - charts/redis-1.1.0.tgz\n    \
             version: 1.1.0\n  redis-cluster:\n  - version: 3.0.0\n    urls: [c.tgz]\ngenerated: \"2024-01-01T00:00:00Z\"\n"
        )
    }

    #[test]
    fn a_chart_is_cut_out_of_a_large_index() {
        let expect = pairs(&[("1.2.0", "https://e.example/redis-1.2.0.tgz"), ("1.1.0", "charts/redis-1.1.0.tgz")]);
        assert_eq!(found(&index(), "redis"), expect);
        assert!(matches!(extract_chart(&index(), "redis"), Extraction::Part(_)));
        assert_eq!(found(&index(), "redis-cluster"), pairs(&[("3.0.0", "c.tgz")]));
        assert_eq!(releases(index().as_bytes(), "red"), Ok(None));
        let first = releases(index().as_bytes(), "redis").unwrap().unwrap().remove(0);
        assert_eq!(first.digest, ArchiveDigest::parse(DIGEST));
    }

    #[test]
    fn the_catalogue_has_every_chart_with_its_versions() {
        let listed = |index: &str| {
            let charts = catalogue(index.as_bytes()).unwrap();
            Vec::from_iter(charts.iter().map(|(name, versions)| format!("{name} {}", versions.join(" "))))
        };
        assert_eq!(listed(&index()), ["nginx 9.9.9", "redis 1.2.0 1.1.0", "redis-cluster 3.0.0"]);
        assert_eq!(split_by_chart(&index()).unwrap().len(), 3);
        for index in [
            "entries: {redis: [{version: 1.0.0, urls: [r.tgz]}]}",
            r#"{"entries": {"redis": [{"version": "1.0.0", "urls": ["r.tgz"]}], "other": 7}}"#,
        ] {
            assert_eq!(listed(index), ["redis 1.0.0"]);
        }
    }

    #[test]
    fn an_index_in_another_format_is_parsed_in_full() {
        let expect = pairs(&[("1.0.0", "r.tgz")]);
        for index in [
            "entries: {redis: [{version: 1.0.0, urls: [r.tgz]}]}",
            "{\"entries\": {\"redis\": [{\"version\": \"1.0.0\", \"urls\": [\"r.tgz\"]}], \"other\": 7}}",
            "entries:\n    'redis':\n        - version: 1.0.0\n          urls: [r.tgz]\n",
            "entries:\n  &a redis:\n  - {version: 1.0.0, urls: [r.tgz]}\n",
            "entries:\n  redis:\n  - {version: 1.0.0, urls: [r.tgz]}\n  - {version: [no], urls: [r.tgz]}\n  - {version: 2.0.0}\n",
        ] {
            assert_eq!(found(index, "redis"), expect, "{index}");
        }
    }

    #[test]
    fn an_invalid_index_is_an_error() {
        for (index, words) in [
            ("<!DOCTYPE html>\n<html></html>\n", "index.yaml"),
            ("apiVersion: v1\n", "no entries"),
            ("entries:\n  redis:\n  - version: \"1.0.0\n", "cannot be read"),
            ("entries:\n  redis: 7\n", "is not a list"),
            ("{\"entries\": ", "cannot be read"),
        ] {
            let error = releases(index.as_bytes(), "redis").unwrap_err();
            assert!(error.contains(words), "{error}");
        }
        assert_eq!(releases(b"entries: {}\n", "redis"), Ok(None));
    }
}
