//! Keeps a chart's lock file in sync with its dependencies, without contacting their repositories.
//!
//! The hub ignores an outdated entry of a lock file, but `helm dependency build` rejects the whole chart.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, anyhow, ensure};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::{
    command, hex,
    semver::{Constraint, Version},
};

use super::{
    checkout::{Checkout, Files},
    layout::join,
    yaml_edit::{self, PathPart, content},
};
use crate::view;

/// An entry of `dependencies`. Helm hashes its JSON, so the fields have Helm's order and omissions.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "kebab-case")]
struct ChartEntry {
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    version: String,
    repository: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    condition: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    enabled: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    import_values: Vec<Value>,
    #[serde(skip_serializing_if = "String::is_empty")]
    alias: String,
}

/// Updates the lock files of the charts whose dependencies were edited after `before`. Returns the error of each chart
/// for which that is not possible, by the path of its `Chart.yaml`.
pub(super) fn update_locks(checkout: &mut Checkout, before: &Files) -> BTreeMap<String, anyhow::Error> {
    let mut errors = BTreeMap::new();
    for (path, old, new) in checkout.changes_since(before) {
        let (directory, name) = path.rsplit_once('/').unwrap_or((".", &path));
        if !matches!(name, "Chart.yaml" | "requirements.yaml")
            || content(&old).get("dependencies") == content(&new).get("dependencies")
        {
            continue;
        }
        for lock in ["Chart.lock", "requirements.lock"].into_iter().filter_map(|name| join(directory, name)) {
            if !checkout.has(&lock) {
                continue;
            }
            match checkout.load(&lock).context("it is not a text file").and_then(|text| synchronize(&new, &text)) {
                Ok(text) => _ = checkout.edited.insert(lock, text),
                Err(error) => {
                    let error = anyhow!(
                        "cannot update {lock}, because {error}. Run `{}`, and commit the result",
                        command!("helm dependency update {}", directory)
                    );
                    errors.insert(join(directory, "Chart.yaml").unwrap_or_default(), error);
                }
            }
        }
    }
    errors
}

/// Returns a lock file with another version for one dependency, or `None` if the chart does not permit that version.
pub(super) fn with_version(chart: &str, lock: &str, index: usize, version: &str) -> Option<String> {
    let is_permitted = allows(&entries(chart).ok()?.get(index)?.version, version);
    synchronize(chart, &set_version(lock, index, version).filter(|_| is_permitted)?).ok()
}

/// Returns the lock file with the chart's exact versions, and with the digest that Helm expects.
///
/// The time in `generated` stays, so that a repeated promotion produces the same diff.
fn synchronize(chart: &str, lock: &str) -> Result<String> {
    let (mut declared, mut locked, mut text) = (entries(chart)?, entries(lock)?, lock.to_owned());
    ensure!(declared.len() == locked.len(), "it lists other dependencies than the chart");
    for (index, (wanted, entry)) in declared.iter_mut().zip(&mut locked).enumerate() {
        // Helm hashes the URL that the name of a repository stands for.
        if wanted.repository.starts_with('@') || wanted.repository.starts_with("alias:") {
            wanted.repository.clone_from(&entry.repository);
        }
        let has_repository = wanted.repository.trim_end_matches('/') == entry.repository.trim_end_matches('/');
        ensure!(wanted.name == entry.name && has_repository, "it lists other dependencies than the chart");
        if wanted.version != entry.version && !allows(&wanted.version, &entry.version) {
            ensure!(is_exact(&wanted.version), "it has no version of {} that matches {}", wanted.name, wanted.version);
            entry.version.clone_from(&wanted.version);
            text = set_version(&text, index, &entry.version).context("its YAML cannot be edited")?;
        }
    }
    // Go escapes these characters, which are common in version ranges.
    let json = serde_json::to_string(&[declared, locked])?;
    let json = json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    let sum = format!("sha256:{}", hex::encode(digest(&SHA256, json.as_bytes()).as_ref()));
    yaml_edit::set(&text, &[PathPart::key("digest")], &sum).context("its YAML cannot be edited")
}

fn entries(text: &str) -> Result<Vec<ChartEntry>> {
    let read = |entry: &Value| {
        let mut entry = entry.clone();
        if let Some(fields) = entry.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        serde_json::from_value(entry).map_err(|error| anyhow!("a dependency is invalid ({error})"))
    };
    view::items(&content(text), &["dependencies"]).map(read).collect()
}

/// Returns a chart or a lock file with another version for one dependency.
pub(super) fn set_version(text: &str, index: usize, version: &str) -> Option<String> {
    yaml_edit::set(text, &[PathPart::key("dependencies"), PathPart::Index(index), PathPart::key("version")], version)
}

fn allows(range: &str, version: &str) -> bool {
    matches!((Constraint::parse(range), Version::parse(version)), (Ok(range), Ok(version)) if range.allows(&version))
}

/// Returns whether a dependency's version is not a range. Helm reads `1.2` as `1.2.x`.
pub(super) fn is_exact(version: &str) -> bool {
    Version::parse(version).is_ok() && version.split(['-', '+']).next().is_some_and(|it| it.split('.').count() == 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHART: &str = "dependencies:
- {name: cache, version: '>=1.0.0 <1.2.0', repository: '@own', alias: store, tags: [a&b], enabled: true}
- name: queue
  version: 1.2.0
  repository: http://127.0.0.1:18879
  condition: queue.enabled
  import-values: [data, {parent: p, child: c}]
";
    /// The digests that `helm dependency update` of Helm 4.3 writes for the chart, with `queue` 1.1.0 and 1.2.0.
    const DIGESTS: [&str; 2] = [
        "18beaafd8a5a4acdcb9fe0032860238c41d9d63e923ff80f86b43c6d3525a079",
        "1cd199800bd5c6b8fe7099c8eb5aa04807f4741209332535b57a9f85a9d083ac",
    ];

    fn lock(queue: &str, digest: &str) -> String {
        let entry =
            |name, version| format!("- name: {name}\n  repository: http://127.0.0.1:18879\n  version: {version}\n");
        let entries = [entry("cache", "1.1.0"), entry("queue", queue)].concat();
        format!("dependencies:\n{entries}digest: sha256:{digest}\ngenerated: \"2027-01-04T13:15:46Z\"\n")
    }

    #[test]
    fn a_lock_file_gets_the_version_and_the_digest_that_helm_writes() {
        assert_eq!(synchronize(CHART, &lock("1.1.0", DIGESTS[0])).unwrap(), lock("1.2.0", DIGESTS[1]));
    }

    #[test]
    fn a_lock_file_that_needs_the_repository_is_refused() {
        for (old, new) in [
            ("version: 1.2.0", "version: '1.2'"),
            (">=1.0.0", ">1.1.0"),
            ("name: cache", "name: other"),
            ("18879", "18880"),
            ("- {name: cache", "# {name: cache"),
        ] {
            assert!(synchronize(&CHART.replace(old, new), &lock("1.1.0", DIGESTS[0])).is_err(), "{new}");
        }
    }

    #[test]
    fn a_locked_version_stays_within_its_range() {
        let lock = lock("1.2.0", DIGESTS[1]);
        assert!(with_version(CHART, &lock, 0, "1.1.5").unwrap().contains("version: 1.1.5"));
        assert_eq!(with_version(CHART, &lock, 0, "1.2.0"), None);
    }
}
