//! Reads and parses the YAML and JSON files of a repository, keeping the position of every node.

use serde_json::Value;
use windlass_formats::{
    json,
    yaml::{self, Outline, SourceRange},
};
use windlass_render::{EntryKind, Tree, TreeError, decode_manifest_file, list_items, parse_yaml_manifests};

use crate::{Limits, patches::KustomizeUse, sizes};

/// Directories that are skipped because they contain no manifests.
const SKIPPED_DIRECTORIES: [&str; 2] = [".git", "node_modules"];
/// The marker that makes Argo CD and the hub skip a file.
const SKIP_MARKER: &str = "+argocd:skip-file-rendering";
/// The comment that suppresses rules on its own line, or on the next line if the comment is alone on its line.
const IGNORE_COMMENT: &str = "windlass:ignore";
/// The comment that suppresses rules in the whole file.
const IGNORE_FILE_COMMENT: &str = "windlass:ignore-file";

/// The parsed files of the repository being linted.
pub(crate) struct Repository<'t> {
    pub(crate) tree: &'t dyn Tree,
    pub(crate) files: Vec<File>,
    pub(crate) kustomize: KustomizeUse,
    /// The path of each file that was too large to lint and that the hub would refuse, with the reason.
    pub(crate) oversized: Vec<(String, String)>,
}

/// A parsed YAML or JSON file.
#[derive(Debug)]
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) text: String,
    /// The node positions of each document in `values`, in the same order.
    pub(crate) outlines: Vec<Outline>,
    /// The parsed documents, excluding empty ones.
    pub(crate) values: Vec<Value>,
    /// The parse error, if the file is invalid.
    pub(crate) error: Option<yaml::Error>,
    /// Whether the file contains the marker that makes Argo CD skip it.
    pub(crate) skipped: bool,
    silences: Vec<Suppression>,
}

#[derive(Debug)]
struct Suppression {
    /// The line on which the rules are suppressed, or `None` for the whole file.
    line: Option<u32>,
    /// The IDs of the suppressed rules. An empty list suppresses every rule.
    rules: Vec<String>,
}

/// One YAML document and the file that contains it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Document<'r> {
    pub(crate) file: &'r File,
    pub(crate) outline: &'r Outline,
    pub(crate) value: &'r Value,
}

impl<'t> Repository<'t> {
    /// Reads and parses the YAML and JSON files of `tree`. Files that exceed `limits` are skipped and reported in
    /// `notes`.
    pub(crate) fn read(tree: &'t dyn Tree, limits: &Limits, notes: &mut Vec<String>) -> Self {
        let (mut files, mut entries, mut bytes) = (Vec::new(), 0_usize, 0_usize);
        let (mut open, mut oversized) = (vec![String::new()], Vec::new());
        while let Some(directory) = open.pop() {
            let listed = match tree.list(&directory) {
                Ok(listed) => listed.unwrap_or_default(),
                Err(error) => {
                    notes.push(error.to_string());
                    continue;
                }
            };
            entries = entries.saturating_add(listed.len());
            if entries > limits.entries {
                notes.push(format!(
                    "the repository was only partly checked: it has more than {} files and directories",
                    limits.entries
                ));
                break;
            }
            for entry in listed {
                let path = join(&directory, &entry.name);
                match entry.kind {
                    EntryKind::Directory if !SKIPPED_DIRECTORIES.contains(&entry.name.as_str()) => open.push(path),
                    EntryKind::File if is_wanted(&path) => match tree.read(&path) {
                        Ok(Some(content)) if content.len() > limits.file_bytes => {
                            notes.push(format!("{path} was skipped: it is larger than {} bytes", limits.file_bytes));
                            oversized.extend(sizes::file_refusal(&content).map(|reason| (path, reason)));
                        }
                        Ok(Some(content)) => {
                            bytes = bytes.saturating_add(content.len());
                            files.extend(File::read(path, &content));
                        }
                        Ok(None) => {}
                        // A JSON file that cannot be read may belong to another tool.
                        Err(TreeError::TooLarge { .. }) if !path.ends_with(".json") => {
                            oversized.push((path, sizes::oversized_file()));
                        }
                        Err(error) => notes.push(error.to_string()),
                    },
                    _ => {}
                }
            }
            if bytes > limits.bytes {
                notes.push(format!(
                    "the repository was only partly checked: its YAML and JSON files exceed {} bytes",
                    limits.bytes
                ));
                break;
            }
        }
        files.sort_by(|one, other| one.path.cmp(&other.path));
        let charts: Vec<String> =
            files.iter().filter_map(|file| file.path.strip_suffix("Chart.yaml")).map(str::to_owned).collect();
        files.retain(|file| !charts.iter().any(|chart| file.path.starts_with(&format!("{chart}templates/"))));
        Self { tree, kustomize: KustomizeUse::of(&files), files, oversized }
    }

    pub(crate) fn file(&self, path: &str) -> Option<&File> {
        let found = self.files.binary_search_by(|file| file.path.as_str().cmp(path)).ok()?;
        self.files.get(found)
    }

    /// Returns all documents, except those in files marked with `+argocd:skip-file-rendering`.
    pub(crate) fn documents(&self) -> impl Iterator<Item = Document<'_>> {
        self.files.iter().filter(|file| !file.skipped).flat_map(File::documents)
    }

    /// Returns the documents with the given API group and kind. A patch is omitted unless its kind is in the core group,
    /// in which each key is a setting of its own.
    pub(crate) fn of_kind(&self, group: &str, kind: &str) -> impl Iterator<Item = Document<'_>> {
        self.documents().filter(move |document| {
            document.is_kind(group, kind) && (group.is_empty() || !self.kustomize.is_patch(&document.file.path))
        })
    }
}

impl File {
    /// Creates a file without parsing it, so that findings can refer to positions in its text.
    pub(crate) fn unparsed(path: String, content: &[u8]) -> Self {
        let text = String::from_utf8_lossy(content).into_owned();
        let skipped = text.contains(SKIP_MARKER);
        let silences = silences(&text);
        Self { path, text, outlines: Vec::new(), values: Vec::new(), error: None, skipped, silences }
    }

    /// Parses a file. Returns `None` for files that are not manifests, such as another tool's templates or JSON.
    fn read(path: String, content: &[u8]) -> Option<Self> {
        let decoded = decode_manifest_file(content);
        let mut file = Self::unparsed(path, decoded.as_deref().unwrap_or_default());
        // JSON files of other tools may contain comments and are not linted.
        if file.path.ends_with(".json") && !file.text.contains("\"apiVersion\"") {
            return None;
        }
        let not_text =
            |advice: &str| yaml::Error { line: 1, column: 1, kind: yaml::ErrorKind::Syntax(advice.to_owned()) };
        if let Err(error) = decoded.map_err(not_text).and_then(|text| file.parse(&text)) {
            // Templates of other tools are often invalid YAML until they are rendered.
            if (file.text.contains("{{") && !file.text.contains("argoproj.io/")) || file.text.contains("{%") {
                return None;
            }
            file.outlines.clear();
            file.values.clear();
            file.error = Some(error);
        }
        Some(file)
    }

    fn parse(&mut self, content: &[u8]) -> Result<(), yaml::Error> {
        let outlines = yaml::outline(&self.text, &yaml::Limits::default())?;
        let documents = parse_yaml_manifests(content)?;
        self.outlines = outlines.into_iter().filter(|outline| !is_null(outline)).collect();
        self.values = documents.into_iter().map(|document| document.value).collect();
        Ok(())
    }

    /// Returns the objects of the file. As in the hub, a list stands for its items.
    pub(crate) fn documents(&self) -> impl Iterator<Item = Document<'_>> {
        let mut open: Vec<Document<'_>> = self.roots().collect();
        open.reverse();
        std::iter::from_fn(move || {
            loop {
                let document = open.pop()?;
                // The items of an encrypted list can be checked only together with its `sops` field.
                let items = list_items(document.value).filter(|_| document.value.get("sops").is_none());
                let Some(items) = items else { return Some(document) };
                let outlines = document.at(&["items"]).value.items();
                open.extend(items.iter().enumerate().rev().map(|(index, value)| {
                    // The items behind an alias have no positions of their own.
                    Document { outline: outlines.get(index).unwrap_or(document.outline), value, ..document }
                }));
            }
        })
    }

    /// Returns the YAML documents of the file as they are written.
    pub(crate) fn roots(&self) -> impl Iterator<Item = Document<'_>> {
        let pairs = self.outlines.iter().zip(&self.values);
        pairs.map(|(outline, value)| Document { file: self, outline, value })
    }

    /// Returns the line with the given 1-based number, without its line ending.
    pub(crate) fn line(&self, number: u32) -> &str {
        let index = usize::try_from(number).unwrap_or(usize::MAX).saturating_sub(1);
        self.text.lines().nth(index).unwrap_or_default()
    }

    /// Returns the position of the first occurrence of `text` at or after line `from`, or the start of that line if
    /// there is none.
    pub(crate) fn find(&self, text: &str, from: u32) -> SourceRange {
        let mut lines = (1_u32..).zip(self.text.lines()).skip_while(|(number, _)| *number < from);
        let found = lines.find_map(|(number, line)| Some((number, line, line.find(text)?)));
        let Some((line, content, at)) = found else {
            return SourceRange { line: from, column: 1, end_line: from, end_column: 1 };
        };
        let count = |text: &str| u32::try_from(text.chars().count()).unwrap_or(u32::MAX);
        let column = count(content.get(..at).unwrap_or_default()).saturating_add(1);
        SourceRange { line, column, end_line: line, end_column: column.saturating_add(count(text)) }
    }

    /// Returns whether a `windlass:ignore` comment suppresses `rule` on `line`.
    pub(crate) fn suppresses(&self, rule: &str, line: u32) -> bool {
        self.silences.iter().any(|silence| {
            silence.line.is_none_or(|silenced| silenced == line)
                && (silence.rules.is_empty() || silence.rules.iter().any(|known| known == rule))
        })
    }
}

impl<'r> Document<'r> {
    pub(crate) fn is_kind(&self, group: &str, kind: &str) -> bool {
        let version = self.text(&["apiVersion"]);
        self.text(&["kind"]) == kind && version.split_once('/').map_or("", |(group, _)| group) == group
    }

    pub(crate) fn text(&self, path: &[&str]) -> &'r str {
        json::text(self.value, path)
    }

    pub(crate) fn name(&self) -> &'r str {
        self.text(&["metadata", "name"])
    }

    /// Returns the node at `path`, in which numbers index lists. If the path does not exist, returns its deepest
    /// existing ancestor.
    pub(crate) fn at(&self, path: &[&str]) -> YamlEntry<'r> {
        let mut spot = YamlEntry { key: None, value: self.outline };
        for part in path {
            let item = part.parse::<usize>().ok().and_then(|index| spot.value.items().get(index));
            let next = match item {
                Some(value) => Some(YamlEntry { key: None, value }),
                None => spot.value.entry(part).map(|(key, value)| YamlEntry { key: Some(key), value }),
            };
            match next {
                Some(next) => spot = next,
                None => break,
            }
        }
        spot
    }

    /// Like [`Self::at`], but takes a field path such as `spec.sources[0].path`.
    pub(crate) fn at_field(&self, field: &str) -> YamlEntry<'r> {
        let (mut found, mut rest) = (self.at(&[]), field);
        while !rest.is_empty() {
            let Some(next) = step(found.value, rest) else { break };
            (found, rest) = next;
        }
        found
    }
}

/// Resolves the first segment of a field path and returns its node and the remaining path. Keys may contain dots, so
/// the longest matching key is used.
fn step<'r, 'p>(value: &'r Outline, path: &'p str) -> Option<(YamlEntry<'r>, &'p str)> {
    if let Some((number, rest)) = path.strip_prefix('[').and_then(|path| path.split_once(']')) {
        let value = value.items().get(number.parse::<usize>().ok()?)?;
        return Some((YamlEntry { key: None, value }, rest.trim_start_matches('.')));
    }
    let fits = |key: &str| {
        let rest = path.strip_prefix(key)?;
        (rest.is_empty() || rest.starts_with(['.', '['])).then(|| rest.trim_start_matches('.'))
    };
    let entries = value.entries().iter().filter_map(|(key, value)| Some((key, value, fits(key.text())?)));
    let (key, value, rest) = entries.max_by_key(|(key, ..)| key.text().len())?;
    Some((YamlEntry { key: Some(key), value }, rest))
}

/// A YAML value and, if it belongs to a mapping, its key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct YamlEntry<'r> {
    pub(crate) key: Option<&'r Outline>,
    pub(crate) value: &'r Outline,
}

impl YamlEntry<'_> {
    /// Returns the range that a finding should highlight: the key if there is one, otherwise the value.
    pub(crate) fn place(&self) -> SourceRange {
        let place = self.key.unwrap_or(self.value).place;
        // For a multi-line node, highlight only its start.
        if place.end_line == place.line {
            place
        } else {
            SourceRange { end_line: place.line, end_column: place.column, ..place }
        }
    }
}

pub(crate) fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

/// Returns the directory part of `path`.
pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// Returns whether the file name is one that Kustomize reads as a kustomization.
pub(crate) fn is_kustomization(path: &str) -> bool {
    matches!(path.rsplit('/').next(), Some("kustomization.yaml" | "kustomization.yml" | "Kustomization"))
}

fn is_wanted(path: &str) -> bool {
    [".yaml", ".yml", ".json"].iter().any(|end| path.ends_with(end)) || is_kustomization(path)
}

fn is_null(outline: &Outline) -> bool {
    let nothing = ["", "~", "null", "Null", "NULL"];
    matches!(&outline.content, yaml::OutlineContent::Scalar { text, .. } if nothing.contains(&text.as_str()))
}

fn silences(text: &str) -> Vec<Suppression> {
    let mut found = Vec::new();
    for (number, line) in (1_u32..).zip(text.lines()) {
        let Some((before, names)) = line.split_once(IGNORE_COMMENT) else { continue };
        let Some(before) = before.trim_end().strip_suffix('#') else { continue };
        let whole_file = line.contains(IGNORE_FILE_COMMENT);
        let names = names.strip_prefix("-file").unwrap_or(names);
        let names = names.split([',', ' ']).map(str::trim).filter(|name| name.contains('/'));
        let alone = before.trim().is_empty();
        let line = if whole_file { None } else { Some(if alone { number.saturating_add(1) } else { number }) };
        found.push(Suppression { line, rules: names.map(str::to_owned).collect() });
    }
    found
}
