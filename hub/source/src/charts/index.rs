//! `index.yaml` of a Helm repository: which versions of a chart there are, and where. Pure.
//!
//! The index of a large repository has tens of megabytes, of which one chart is a small part. As Helm writes it, that part can be cut
//! out by its indentation: in a block mapping whatever belongs to a key stands further right than the key, or is an item of its list.
//! Only the part is parsed; an index of another form is parsed as a whole.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;
use windlass_protocol::yaml;

use super::archive::ArchiveDigest;

/// A version of a chart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) version: String,
    /// Where its archive is: a URL, or a path from the repository on.
    pub(super) location: String,
    pub(super) digest: Option<ArchiveDigest>,
}

/// An entry of a chart, as far as it matters here.
#[derive(Deserialize)]
struct Entry {
    version: String,
    urls: Option<Vec<String>>,
    digest: Option<String>,
}

/// An index that is written as JSON.
#[derive(Deserialize)]
struct JsonIndex<'i> {
    #[serde(borrow, default)]
    entries: BTreeMap<String, &'i RawValue>,
}

/// The versions of a chart that can be fetched; `None` when the index does not have the chart.
///
/// # Errors
/// What keeps the index from being read.
pub(super) fn releases(index: &[u8], chart: &str) -> Result<Option<Vec<Release>>, String> {
    let text = std::str::from_utf8(index).map_err(|_| "index.yaml is not UTF-8".to_owned())?;
    let text = text.trim_start_matches('\u{feff}');
    if text.trim_start().starts_with('{') {
        let index: JsonIndex<'_> = serde_json::from_str(text).map_err(|error| unreadable(&error))?;
        let Some(entries) = index.entries.get(chart) else { return Ok(None) };
        let entries: Vec<serde_json::Value> =
            serde_json::from_str(entries.get()).map_err(|error| unreadable(&error))?;
        return Ok(Some(listed(entries)));
    }
    let (text, inside) = match cut(text, chart) {
        Cut::Absent => return Ok(None),
        Cut::Part(part) => (part, false),
        Cut::Unknown => (text.to_owned(), true),
    };
    let mut documents = yaml::values(text.as_bytes(), &OPTIONS).map_err(|error| unreadable(&error))?;
    let mut value = documents.drain(..).next().map(|document| document.value).unwrap_or_default();
    if inside {
        let entries = value.get_mut("entries").map(serde_json::Value::take);
        value = entries.ok_or("index.yaml has no entries: this is no Helm repository")?;
    }
    let Some(entries) = value.get_mut(chart).map(serde_json::Value::take) else { return Ok(None) };
    match entries {
        serde_json::Value::Array(entries) => Ok(Some(listed(entries))),
        _ => Err(format!("index.yaml cannot be read: its entry {chart:?} is no list")),
    }
}

fn unreadable(error: &dyn std::fmt::Display) -> String {
    format!("index.yaml cannot be read: {error}")
}

/// Helm takes a key that stands twice from its later place.
const OPTIONS: yaml::Options = yaml::Options {
    dialect: yaml::Dialect::Sigs,
    duplicates: yaml::DuplicateKeys::LastWins,
    limits: yaml::Limits { bytes: 16 << 20, depth: 128, documents: 1, nodes: 4_000_000, copied_bytes: 64 << 20 },
};

/// As Helm does, entries that are none are passed over: one of them must not hold up all others.
fn listed(entries: Vec<serde_json::Value>) -> Vec<Release> {
    let read = entries.into_iter().filter_map(|entry| serde_json::from_value::<Entry>(entry).ok());
    let release = |entry: Entry| {
        let location = entry.urls?.into_iter().next()?;
        let digest = entry.digest.as_deref().and_then(ArchiveDigest::parse);
        Some(Release { version: entry.version, location, digest })
    };
    read.filter_map(release).collect()
}

/// The part of an index that is about one chart.
#[derive(Debug, PartialEq, Eq)]
enum Cut {
    /// A mapping with the chart's key alone.
    Part(String),
    /// The chart is not in the index.
    Absent,
    /// The index has another form than Helm's.
    Unknown,
}

fn cut(text: &str, chart: &str) -> Cut {
    let mut lines = text.split_inclusive('\n').skip_while(|line| line.trim_end() != "entries:").skip(1).peekable();
    if lines.peek().is_none() {
        return Cut::Unknown;
    }
    let says_something = |line: &str| !matches!(line.trim_start().as_bytes().first(), None | Some(b'#'));
    let indent = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let (mut own, mut part) = (None, String::new());
    for line in lines {
        let column = indent(line);
        if !says_something(line) {
            // It may be a line of a text.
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
            return Cut::Unknown;
        }
        if column == own && !inner.starts_with('-') {
            if !part.is_empty() {
                break;
            }
            let Some((key, _)) = inner.split_once(':') else { return Cut::Unknown };
            if key.starts_with(['&', '*', '!', '?', '{']) {
                return Cut::Unknown;
            }
            if key.trim_matches(['"', '\'']) == chart {
                part.push_str(inner);
            }
        } else if !part.is_empty() {
            part.push_str(inner);
        }
    }
    if part.is_empty() { Cut::Absent } else { Cut::Part(part) }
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

    /// As `helm repo index` writes it, with what may mislead a reader of lines.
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
        assert!(matches!(cut(&index(), "redis"), Cut::Part(_)));
        assert_eq!(found(&index(), "redis-cluster"), pairs(&[("3.0.0", "c.tgz")]));
        assert_eq!(releases(index().as_bytes(), "red"), Ok(None));
        let first = releases(index().as_bytes(), "redis").unwrap().unwrap().remove(0);
        assert_eq!(first.digest, ArchiveDigest::parse(DIGEST));
    }

    #[test]
    fn other_forms_of_an_index_are_read_as_a_whole() {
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
    fn what_is_no_index_says_so() {
        for (index, words) in [
            ("<!DOCTYPE html>\n<html></html>\n", "index.yaml"),
            ("apiVersion: v1\n", "no entries"),
            ("entries:\n  redis:\n  - version: \"1.0.0\n", "cannot be read"),
            ("entries:\n  redis: 7\n", "is no list"),
            ("{\"entries\": ", "cannot be read"),
        ] {
            let error = releases(index.as_bytes(), "redis").unwrap_err();
            assert!(error.contains(words), "{error}");
        }
        assert_eq!(releases(b"entries: {}\n", "redis"), Ok(None));
    }
}
