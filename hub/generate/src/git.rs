//! The Git generator, which produces one parameter set per directory, per file, or per list entry in a file.
//!
//! With the default template syntax, the parameters include `path`, `path.basename` and `path[0]`. With Go templates,
//! `path` is a map with `path`, `basename` and `segments`.
//!
//! `files` patterns are Git pathspecs, as in Argo CD by default: `*` matches `/`, and a plain path also matches
//! everything below it. `directories` patterns follow Go's `path.Match`, in which `*` does not match `/`. An `exclude`
//! item applies regardless of its position in the list.
//!
//! Pathspecs are normalized, so `./clusters/*` and `clusters//*` equal `clusters/*`. Directory patterns are not, so
//! `./apps/*` neither matches nor excludes anything.

use std::{borrow::Cow, sync::Arc};

use serde_json::{Map, Value, json};
use windlass_formats::{
    glob::{Dialect, Glob, GlobError},
    yaml::{self, ValueDocument},
};
use windlass_model::resource::{GitGenerator, GitItem};

use super::{
    Engine, Fingerprint, GO_YAML, GenerateCause, GenerateLimits, Inputs, ParameterSets, Size, SourceFile, normalize,
};

/// The maximum directory depth that a Git generator searches.
const DEPTH_MAX: usize = 64;

/// The size limit for all parameter files of one generator. It fits 100,000 files of about 1.3 KB.
const FILES_BYTES_MAX: usize = 128 << 20;

/// The compiled `files` or `directories` patterns of a Git generator. If a pattern is invalid, nothing is selected.
#[derive(Clone, Debug)]
pub struct Selection {
    what: PathType,
    globs: Vec<(Glob, bool)>,
    /// The literal prefix of each pattern, up to its first wildcard. Directories outside these prefixes are skipped.
    prefixes: Vec<String>,
    /// The maximum number of path segments that a selected path can have.
    names_max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathType {
    Files,
    Directories,
}

impl Selection {
    /// Compiles the patterns of `git.files`.
    #[must_use]
    pub fn files(items: &[GitItem]) -> Self {
        Self::new(items, PathType::Files)
    }

    /// Compiles the patterns of `git.directories`. As in Argo CD, hidden directories are never selected.
    #[must_use]
    pub fn directories(items: &[GitItem]) -> Self {
        Self::new(items, PathType::Directories)
    }

    fn new(items: &[GitItem], what: PathType) -> Self {
        let dialect = if what == PathType::Files { Dialect::Pathspec } else { Dialect::GoPath };
        let literal = |item: &GitItem| {
            let path = match what {
                PathType::Files => pathspec(&item.path).unwrap_or_default(),
                PathType::Directories => Cow::Borrowed(item.path.as_str()),
            };
            path.split(['*', '?', '[', '\\']).next().unwrap_or_default().to_owned()
        };
        let wanted = || items.iter().filter(|item| !item.exclude);
        // `*` can match several path segments in file patterns, but only one in directory patterns.
        let names = |item: &GitItem| if what == PathType::Files { DEPTH_MAX + 1 } else { item.path.split('/').count() };
        let names_max = wanted().map(names).max().unwrap_or_default();
        Self {
            what,
            globs: compile(items, dialect).unwrap_or_default(),
            prefixes: wanted().map(literal).collect(),
            names_max,
        }
    }

    /// Returns whether `path` is selected.
    #[must_use]
    pub fn has(&self, path: &str) -> bool {
        (self.what == PathType::Files || is_visible(path)) && is_selected(&self.globs, path)
    }

    /// Walks a tree and returns the selected paths, grouped by directory. `list` returns the entries of a directory,
    /// each with whether it is a directory.
    ///
    /// # Errors
    /// Fails if `list` fails or the tree is too deep.
    pub fn find(
        &self,
        mut list: impl FnMut(&str) -> Result<Vec<(String, bool)>, String>,
    ) -> Result<Vec<String>, String> {
        let (mut found, mut open) = (Vec::new(), vec![String::new()]);
        while let Some(directory) = open.pop() {
            for (name, is_directory) in list(&directory)? {
                let path = if directory.is_empty() { name } else { format!("{directory}/{name}") };
                if is_directory == (self.what == PathType::Directories) && self.has(&path) {
                    found.push(path.clone());
                }
                if is_directory && self.may_be_in(&path)? {
                    open.push(path);
                }
            }
        }
        Ok(found)
    }

    /// Returns the selected files of a tree with their contents. `list` is as for [`Self::find`].
    ///
    /// # Errors
    /// Stops at the first error of `list` or `read`, or when the files exceed their total size limit.
    pub fn read_files(
        &self,
        list: impl FnMut(&str) -> Result<Vec<(String, bool)>, String>,
        mut read: impl FnMut(&str) -> Result<Option<Arc<[u8]>>, String>,
    ) -> Result<Vec<SourceFile>, String> {
        let (mut files, mut bytes) = (Vec::new(), 0);
        for path in self.find(list)? {
            let Some(content) = read(&path)? else { continue };
            bytes += content.len();
            if bytes > FILES_BYTES_MAX {
                return Err(format!(
                    "the selected parameter files together exceed the limit of {FILES_BYTES_MAX} bytes: select fewer files"
                ));
            }
            files.push(SourceFile { path, content });
        }
        Ok(files)
    }

    /// Returns whether `directory` can contain a selected path. Fails if it is nested too deeply.
    fn may_be_in(&self, directory: &str) -> Result<bool, String> {
        let inside = format!("{directory}/");
        let begins = |prefix: &String| inside.as_bytes().iter().zip(prefix.as_bytes()).all(|(a, b)| a == b);
        let names = directory.split('/').count();
        if names > DEPTH_MAX {
            return Err(format!("{directory} is nested more than {DEPTH_MAX} directories deep"));
        }
        Ok(names < self.names_max && self.prefixes.iter().any(begins))
    }
}

pub(super) fn sets<'a>(generator: &GitGenerator, inputs: &Inputs<'a>) -> Result<ParameterSets<'a>, GenerateCause> {
    if !generator.directories.is_empty() {
        sets_of_directories(generator, inputs)
    } else if !generator.files.is_empty() {
        let globs = compile(&generator.files, Dialect::Pathspec)?;
        sets_of_files(generator, &generator.files, &|path| is_selected(&globs, path), inputs)
    } else {
        Err(GenerateCause::NoPaths)
    }
}

/// Returns the revision that a generator reads, and charges the budget for it.
fn charge_revision<'g>(generator: &'g GitGenerator, inputs: &Inputs<'_>) -> Result<&'g str, GenerateCause> {
    let revision = if generator.revision.is_empty() { "HEAD" } else { generator.revision.as_str() };
    // The caller keeps every Git reference that a run reads, so this charge is never released.
    inputs.budget.charge(Size::of_bytes(generator.repo_url.len() + revision.len()))?;
    Ok(revision)
}

fn sets_of_directories<'a>(generator: &GitGenerator, inputs: &Inputs<'a>) -> Result<ParameterSets<'a>, GenerateCause> {
    let Inputs { sources, engine, limits, budget, .. } = inputs;
    let revision = charge_revision(generator, inputs)?;
    let mut result = ParameterSets::new(budget);
    let globs = compile(&generator.directories, Dialect::GoPath)?;
    for item in generator.directories.iter().filter(|item| clean(&item.path).as_deref() != Some(item.path.as_str())) {
        let effect = if item.exclude { "excludes" } else { "matches" };
        inputs.warn(format!("directories: the path {:?} {effect} nothing: remove any ./, // or trailing /", item.path));
    }
    let mut paths = sources.directories(&generator.repo_url, revision, &generator.directories)?;
    paths.retain(|path| is_visible(path) && is_selected(&globs, path));
    paths.sort();
    paths.dedup();
    check_count(paths.len(), limits)?;
    for path in &paths {
        let mut set = Map::new();
        insert_path(engine, &generator.path_param_prefix, path, None, &mut set);
        engine.append_values(&generator.values, &mut set, budget)?;
        // The generator reads only the name of a directory. Its files are inputs of the render.
        result.push(set, vec![Fingerprint::of(&[b"directory", generator.repo_url.as_bytes(), path.as_bytes()])])?;
    }
    Ok(result)
}

/// Returns the parameter sets of the files that are wanted, among those that `pathspecs` find.
pub(super) fn sets_of_files<'a>(
    generator: &GitGenerator,
    pathspecs: &[GitItem],
    is_wanted: &dyn Fn(&str) -> bool,
    inputs: &Inputs<'a>,
) -> Result<ParameterSets<'a>, GenerateCause> {
    let Inputs { sources, limits, budget, .. } = inputs;
    let revision = charge_revision(generator, inputs)?;
    let mut result = ParameterSets::new(budget);
    let mut files = sources.files(&generator.repo_url, revision, pathspecs)?;
    files.retain(|file| is_wanted(&file.path));
    files.sort_by(|left, right| left.path.cmp(&right.path));
    files.dedup_by(|left, right| left.path == right.path);
    check_count(files.len(), limits)?;
    budget.charge(files.iter().map(|file| Size::of_bytes(file.content.len())).sum())?;
    for file in files {
        budget.release(Size::of_bytes(file.content.len()));
        file_sets(generator, &file, inputs, &mut result)?;
    }
    Ok(result)
}

fn check_count(count: usize, limits: &GenerateLimits) -> Result<(), GenerateCause> {
    if count > limits.paths { Err(GenerateCause::Limit { name: "paths", limit: limits.paths }) } else { Ok(()) }
}

/// Compiles the pattern of each item, and pairs it with the item's `exclude` flag.
fn compile(items: &[GitItem], dialect: Dialect) -> Result<Vec<(Glob, bool)>, GenerateCause> {
    let glob = |item: &GitItem| match dialect {
        Dialect::Pathspec => Glob::new(&pathspec(&item.path)?, dialect),
        Dialect::Text | Dialect::Url | Dialect::GoPath => Glob::new(&item.path, dialect),
    };
    items.iter().map(|item| Ok((glob(item)?, item.exclude))).collect()
}

/// Normalizes a pathspec as Git does, relative to the repository root.
fn pathspec(path: &str) -> Result<Cow<'_, str>, GlobError> {
    let refuse = |problem| GlobError { pattern: path.chars().take(80).collect(), problem };
    match path.strip_prefix(':') {
        _ if path.is_empty() => return Err(refuse("is empty; write `.` to match all files")),
        Some("/") => return Ok(Cow::Borrowed("*")),
        Some(top) if top.starts_with('/') => return pathspec(top.trim_start_matches('/')),
        Some(_) => {
            return Err(refuse(
                "starts with a special Git pathspec prefix that is not supported; only the prefix `:/` is supported",
            ));
        }
        None => {}
    }
    let cleaned = clean(path).ok_or_else(|| refuse("leads out of the repository"))?;
    if cleaned.is_empty() {
        return Ok(Cow::Borrowed("*"));
    }
    // Keep a trailing slash, because it matches only the contents of a directory.
    Ok(if path.ends_with('/') { Cow::Owned(format!("{cleaned}/")) } else { cleaned })
}

/// Resolves `.`, `..` and repeated slashes in a path. Returns `None` if the path leaves the repository.
fn clean(path: &str) -> Option<Cow<'_, str>> {
    if path.split('/').all(|part| !matches!(part, "" | "." | "..")) {
        return Some(Cow::Borrowed(path));
    }
    if path.starts_with('/') {
        return None;
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    Some(Cow::Owned(parts.join("/")))
}

fn is_selected(items: &[(Glob, bool)], path: &str) -> bool {
    let is_match = |wanted: bool| items.iter().any(|(glob, exclude)| *exclude == wanted && glob.matches(path));
    is_match(false) && !is_match(true)
}

fn is_visible(path: &str) -> bool {
    !path.is_empty() && !path.split('/').any(|part| part.starts_with('.'))
}

/// Parses one parameter file and adds its parameter sets to `result`.
///
/// An object or an empty file produces one set. A list produces one set per entry, including empty entries.
fn file_sets(
    generator: &GitGenerator,
    file: &SourceFile,
    inputs: &Inputs<'_>,
    result: &mut ParameterSets<'_>,
) -> Result<(), GenerateCause> {
    let Inputs { engine, limits, budget, .. } = inputs;
    let bad = |line: Option<u32>, message: String| GenerateCause::File { path: file.path.clone(), line, message };
    if file.content.len() > limits.file_bytes {
        let message = format!(
            "the file has {} bytes, which exceeds the limit of {} for a parameter file",
            file.content.len(),
            limits.file_bytes
        );
        return Err(bad(None, message));
    }
    let ValueDocument { value, line, warnings } = yaml::first_value(&file.content, &GO_YAML)
        .map_err(|error| bad(Some(error.line), format!("unable to parse file: {}", error.kind)))?;
    for warning in warnings {
        inputs.warn(format!("{}:{}: {}", file.path, warning.line, warning.message));
    }
    let objects = match value {
        Value::Null => vec![Value::Object(Map::new())],
        Value::Object(_) => vec![value],
        Value::Array(items) => items,
        other => {
            let message = format!("unable to parse file: expected an object or a list of objects, found {other}");
            return Err(bad(Some(line), message));
        }
    };
    let empty = Map::new();
    let element = Fingerprint::of(&[b"file", generator.repo_url.as_bytes(), file.path.as_bytes(), &file.content]);
    for (index, object) in objects.iter().enumerate() {
        let map = match object {
            Value::Object(map) => map,
            Value::Null => &empty,
            _ => {
                return Err(bad(
                    Some(line),
                    format!("unable to parse file: entry {index} of the list is not an object"),
                ));
            }
        };
        if result.len() == limits.applications {
            return Err(GenerateCause::Limit { name: "Applications", limit: limits.applications });
        }
        let mut set = engine.set_of(map, budget)?;
        let (directory, name) = file.path.rsplit_once('/').unwrap_or((".", &file.path));
        insert_path(engine, &generator.path_param_prefix, directory, Some(name), &mut set);
        engine.append_values(&generator.values, &mut set, budget)?;
        result.push(set, vec![element])?;
    }
    Ok(())
}

/// Adds the `path` parameters, such as `path.basename`. They override parameters of the same name from the file.
fn insert_path(engine: &Engine, prefix: &str, directory: &str, file: Option<&str>, set: &mut Map<String, Value>) {
    let basename = directory.rsplit('/').next().unwrap_or(directory);
    let mut parts = vec![("basename", basename.to_owned()), ("basenameNormalized", normalize(basename))];
    if let Some(name) = file {
        parts.extend([("filename", name.to_owned()), ("filenameNormalized", normalize(name))]);
    }
    if engine.is_go() {
        let mut path: Map<String, Value> = parts.into_iter().map(|(key, text)| (key.to_owned(), json!(text))).collect();
        path.insert("path".to_owned(), json!(directory));
        path.insert("segments".to_owned(), directory.split('/').collect());
        // This replaces the file's own value of that name instead of merging with it.
        let (name, value) = if prefix.is_empty() { ("path", json!(path)) } else { (prefix, json!({ "path": path })) };
        set.insert(name.to_owned(), value);
        return;
    }
    let path = if prefix.is_empty() { "path".to_owned() } else { format!("{prefix}.path") };
    for (index, segment) in directory.split('/').enumerate().filter(|(_, segment)| !segment.is_empty()) {
        set.insert(format!("{path}[{index}]"), json!(segment));
    }
    for (part, text) in parts {
        set.insert(format!("{path}.{part}"), json!(text));
    }
    set.insert(path, json!(directory));
}
