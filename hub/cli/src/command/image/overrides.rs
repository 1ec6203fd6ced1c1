//! Proposes edits of the target step's own files, for a version that the step inherits from a base or a chart.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::Value;
use windlass_decide::rollouts::images::Image;
use windlass_formats::{json, semver::Version};

use super::{
    chart_lock,
    checkout::Checkout,
    layout::{Layout, SourceFiles, Tool, join},
    tags::written_forms,
    yaml_edit::{self, PathPart, content, keyed_scalars},
};
use crate::view;

/// The ways to write the start of a repository on Docker Hub. Kustomize compares names as text.
const DOCKER_HUB_PREFIXES: [&str; 3] = ["docker.io/", "docker.io/library/", "library/"];
/// The maximum number of the earlier step's charts whose history is read.
const CHARTS_MAX: usize = 8;

/// Helm values, each with the keys that lead to it.
pub(super) type HelmValues = BTreeMap<Vec<String>, String>;

/// An edit that may give an Application a version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Override {
    pub(super) path: String,
    pub(super) setting: Setting,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    /// An entry of a kustomization's `images`.
    Image {
        name: String,
    },
    Values(HelmValues),
    /// The version of an entry of a chart's `dependencies`.
    Dependency {
        index: usize,
        version: String,
    },
    /// The whole text of a `Chart.lock`, which sets the version of a dependency with a range.
    Lock(String),
}

impl Override {
    /// Returns the chart's directory and the archive in it, if the edit is of a dependency whose archive is committed.
    pub(super) fn committed_archive(&self, checkout: &Checkout) -> Option<(String, String)> {
        let Setting::Dependency { index, .. } = self.setting else { return None };
        let (name, version) = dependencies(&content(&checkout.text(&self.path)?)).into_iter().nth(index)?;
        let directory = self.path.rsplit_once('/').map_or(".", |(directory, _)| directory);
        let archive = join(directory, &format!("charts/{name}-{version}.tgz")).filter(|it| checkout.has(it))?;
        Some((directory.to_owned(), archive))
    }
}

impl Setting {
    /// Returns the edited text of a file, or `None` if its structure does not permit the edit.
    pub(super) fn apply(&self, text: &str, to: &Image) -> Option<String> {
        let field =
            |list: &str, index: usize, key: &str| [PathPart::key(list), PathPart::Index(index), PathPart::key(key)];
        match self {
            Self::Image { name } => {
                let parsed = content(text);
                let entries = Vec::from_iter(view::items(&parsed, &["images"]));
                let known = entries
                    .iter()
                    .rposition(|it| it.get("newName").or_else(|| it.get("name")).is_some_and(|it| it == name));
                let name = if known.is_some() { "" } else { name.as_str() };
                let mut text = text.to_owned();
                for (key, value) in [("name", name), ("newTag", to.tag.as_str()), ("digest", to.digest.as_str())] {
                    if !value.is_empty() {
                        text = yaml_edit::set(&text, &field("images", known.unwrap_or(entries.len()), key), value)?;
                    }
                }
                Some(text)
            }
            Self::Values(values) => values.iter().try_fold(text.to_owned(), |text, (keys, value)| {
                yaml_edit::set(&text, &Vec::from_iter(keys.iter().cloned().map(PathPart::Key)), value)
            }),
            Self::Dependency { index, version } => chart_lock::set_version(text, *index, version),
            Self::Lock(new) => Some(new.clone()),
        }
    }
}

/// The inputs from which the overrides of one image are proposed.
pub(super) struct OverrideSearch<'a> {
    pub(super) checkout: &'a Checkout,
    pub(super) layout: &'a Layout,
    pub(super) from: &'a Image,
    pub(super) to: &'a Image,
    /// The files from which the version is inherited, with the values that would replace it there.
    pub(super) inherited: &'a BTreeMap<String, HelmValues>,
}

impl OverrideSearch<'_> {
    /// Returns the edits to try for each of these Applications, best first.
    pub(super) fn propose(&self, applications: &BTreeSet<String>) -> BTreeMap<String, Vec<Override>> {
        let sources = Vec::from_iter(self.layout.targets.iter().filter(|it| applications.contains(&it.application)));
        // The best file is one that no other Application reads, and then the one that saves the most edits.
        let mut ranks: BTreeMap<&String, (bool, Reverse<usize>)> = BTreeMap::new();
        for source in &self.layout.targets {
            for path in &source.overriding {
                let (has_other_readers, Reverse(readers)) = ranks.entry(path).or_default();
                *has_other_readers |= !applications.contains(&source.application);
                *readers += 1;
            }
        }
        let (mirrored, versions) = (self.earlier_values(), self.dependency_versions(&sources));
        let mut all: BTreeMap<String, Vec<Override>> = BTreeMap::new();
        for source in sources {
            let mut files = Vec::from_iter(&source.overriding);
            files.sort_by_key(|path| ranks.get(path));
            let proposed = all.entry(source.application.clone()).or_default();
            if source.tool == Tool::Kustomize {
                for name in self.image_names() {
                    let setting = Setting::Image { name };
                    proposed
                        .extend(files.iter().map(|&path| Override { path: path.clone(), setting: setting.clone() }));
                }
                continue;
            }
            let inherited = self.inherited.iter().filter(|(path, _)| source.reads(path));
            let inherited = HelmValues::from_iter(inherited.flat_map(|(_, values)| values.clone()));
            for values in [&inherited].into_iter().chain(&mirrored).filter(|it| !it.is_empty()) {
                proposed.extend(self.value_overrides(&files, &ranks, values));
            }
            proposed.extend(self.dependency_overrides(source, &versions));
            // The key of a chart that `helm create` has made, or the usual one for a digest.
            let key = if self.to.tag.is_empty() { "digest" } else { "tag" };
            let usual = HelmValues::from([(vec!["image".to_owned(), key.to_owned()], self.to.version())]);
            proposed.extend(self.value_overrides(&files, &ranks, &usual));
        }
        all
    }

    fn image_names(&self) -> Vec<String> {
        let repository = &self.from.repository;
        let has_registry = repository.split_once('/').is_some_and(|(host, _)| host.contains(['.', ':']));
        let prefixes = [""].into_iter().chain(DOCKER_HUB_PREFIXES.into_iter().filter(|_| !has_registry));
        prefixes.map(|prefix| format!("{prefix}{repository}")).collect()
    }

    /// Returns an edit for each unencrypted file. Among files of one rank, one that has related keys comes first.
    fn value_overrides(
        &self,
        files: &[&String],
        ranks: &BTreeMap<&String, (bool, Reverse<usize>)>,
        values: &HelmValues,
    ) -> Vec<Override> {
        let mut files = Vec::from_iter(files.iter().map(|&path| (path, self.parsed(path))));
        files.retain(|(_, parsed)| parsed.get("sops").is_none());
        let is_related =
            |parsed: &Value| values.keys().filter_map(|it| it.first()).any(|key| parsed.get(key).is_some());
        files.sort_by_key(|(path, parsed)| (ranks.get(path).copied(), !is_related(parsed)));
        files
            .into_iter()
            .map(|(path, _)| Override { path: path.clone(), setting: Setting::Values(values.clone()) })
            .collect()
    }

    /// Returns the values with which the earlier step may set the image. A tag and a digest next to it are one set.
    fn earlier_values(&self) -> BTreeSet<HelmValues> {
        let helm = self.layout.earlier.iter().filter(|it| it.tool == Tool::Helm);
        let mut found = BTreeSet::new();
        let forms = written_forms(&self.from.tag, &self.to.tag);
        for path in BTreeSet::from_iter(helm.flat_map(|it| &it.overriding)) {
            let mut by_parent: BTreeMap<Vec<String>, HelmValues> = BTreeMap::new();
            for scalar in keyed_scalars(&self.checkout.text(path).unwrap_or_default()) {
                let parent = scalar.keys.split_last().map(|(_, parent)| parent.to_vec()).unwrap_or_default();
                let is_version = [&self.to.digest, &self.to.version()].contains(&&scalar.text);
                if !scalar.text.is_empty() && (is_version || forms.iter().any(|(_, new)| *new == scalar.text)) {
                    by_parent.entry(parent).or_default().insert(scalar.keys, scalar.text);
                } else if scalar.text.ends_with(&format!(":{}", self.to.version())) {
                    // The earlier step may have another registry.
                    found.insert(HelmValues::from([(scalar.keys, self.to.to_string())]));
                } else if self.to.digest.is_empty() && self.may_be_key(&scalar.keys, "tag") {
                    // The earlier step may have moved on to a newer version.
                    found.extend(forms.iter().map(|(_, new)| HelmValues::from([(scalar.keys.clone(), new.clone())])));
                } else if self.to.tag.is_empty() && self.may_be_key(&scalar.keys, "digest") {
                    found.insert(HelmValues::from([(scalar.keys, self.to.digest.clone())]));
                }
            }
            found.extend(by_parent.into_values());
        }
        found
    }

    /// Returns whether keys such as `web.image.tag` name the image's repository, and end with `field`.
    fn may_be_key(&self, keys: &[String], field: &str) -> bool {
        let name = self.from.repository.rsplit('/').next().unwrap_or_default();
        keys.last().is_some_and(|key| key.to_lowercase().ends_with(field))
            && keys.iter().any(|key| key.eq_ignore_ascii_case(name))
    }

    /// Returns the versions that the earlier step has had of each dependency, newest first, without those that it has
    /// reverted.
    fn dependency_versions(&self, targets: &[&SourceFiles]) -> BTreeMap<String, Vec<String>> {
        let names = |path: &String| BTreeSet::from_iter(dependencies(&self.parsed(path)).into_iter().map(|it| it.0));
        let wanted = BTreeSet::from_iter(targets.iter().filter_map(|it| it.chart.as_ref()).flat_map(names));
        let charts = BTreeSet::from_iter(self.layout.earlier.iter().filter_map(|it| it.chart.as_ref()));
        let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let charts = charts.into_iter().filter(|it| !names(it).is_disjoint(&wanted)).take(CHARTS_MAX);
        for file in charts.flat_map(|chart| [Some(chart.clone()), self.lock_of(chart)]).flatten() {
            let mut lowest: BTreeMap<String, String> = BTreeMap::new();
            for (name, version) in self.checkout.history(&file).iter().flat_map(|text| dependencies(&content(text))) {
                if lowest.get(&name).is_none_or(|later| is_lower(&version, later)) {
                    lowest.insert(name.clone(), version.clone());
                    let known = all.entry(name).or_default();
                    known.extend((!known.contains(&version)).then_some(version));
                }
            }
        }
        all
    }

    fn dependency_overrides(&self, source: &SourceFiles, versions: &BTreeMap<String, Vec<String>>) -> Vec<Override> {
        let Some(path) = &source.chart else { return Vec::new() };
        let mut all = Vec::new();
        for (index, (name, current)) in dependencies(&self.parsed(path)).into_iter().enumerate() {
            for version in versions.get(&name).into_iter().flatten() {
                let is_locked = !chart_lock::is_exact(&current) && chart_lock::is_exact(version);
                if is_locked && let Some(edit) = self.lock_override(path, index, version) {
                    all.push(edit);
                } else if is_lower(&current, version) {
                    let setting = Setting::Dependency { index, version: version.clone() };
                    all.push(Override { path: path.clone(), setting });
                }
            }
        }
        all
    }

    /// Returns the edit that raises the locked version of a dependency within its range.
    fn lock_override(&self, chart: &str, index: usize, version: &str) -> Option<Override> {
        let path = self.lock_of(chart)?;
        let lock = self.checkout.text(&path)?;
        dependencies(&content(&lock)).get(index).filter(|(_, locked)| is_lower(locked, version))?;
        let text = chart_lock::with_version(&self.checkout.text(chart)?, &lock, index, version)?;
        Some(Override { path, setting: Setting::Lock(text) })
    }

    fn lock_of(&self, chart: &str) -> Option<String> {
        join(chart, "../Chart.lock").filter(|it| self.checkout.has(it))
    }

    fn parsed(&self, path: &str) -> Value {
        content(&self.checkout.text(path).unwrap_or_default())
    }
}

/// Returns the name and version of each dependency of a chart.
fn dependencies(chart: &Value) -> Vec<(String, String)> {
    let field = |entry: &Value, name: &str| json::text(entry, &[name]).to_owned();
    view::items(chart, &["dependencies"]).map(|it| (field(it, "name"), field(it, "version"))).collect()
}

/// Returns false if one of the versions is a range.
fn is_lower(one: &str, other: &str) -> bool {
    matches!((Version::parse(one), Version::parse(other)), (Ok(one), Ok(other)) if one.precedence(&other).is_lt())
}
